//! The messages, one struct for each kind. The sender writes them from borrowed data; the receiver reads them in place.
//!
//! A request's `generation` is that of the sender's route, which may be stale. The client re-exports the types that are
//! marked `#[warn(missing_docs)]`, so their names and fields are released.

use crate::encoder::FrameWriter;
use crate::frame::Frame;
use rkyv::api::high::{HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::{Archive, Portable, Serialize, rancor};

mod admission;
mod archive_repair;
mod archive_survey;
mod archive_timeline;
mod audit;
mod batch;
mod changes;
mod control;
mod encryption;
mod enrollment;
mod features;
mod forwarded_calls;
mod gateway;
mod global_tables;
mod handshake;
mod health;
mod index_capacity;
mod items;
mod metadata;
mod nodes;
mod paths;
mod recovery;
mod region_feed;
mod replication_config;
mod samples;
mod secrets;
mod security;
mod settings;
mod splits;
mod state;
mod steps;
mod streams;
mod system_backups;
mod trace;
mod transactions;
mod vectors;
mod versions;

pub use crate::encoder::encode;
pub use crate::kinds::Kind;
pub use admission::*;
pub use archive_repair::*;
pub use archive_survey::*;
pub use archive_timeline::*;
pub use audit::*;
pub use batch::*;
pub use changes::*;
pub use control::*;
pub use encryption::*;
pub use enrollment::*;
pub use features::*;
pub use forwarded_calls::*;
pub use gateway::*;
pub use global_tables::*;
pub use handshake::*;
pub use health::*;
pub use index_capacity::*;
pub use items::*;
pub use metadata::*;
pub use nodes::*;
pub use paths::*;
pub use recovery::*;
pub use region_feed::*;
pub use replication_config::*;
pub use samples::*;
pub use secrets::*;
pub use security::*;
pub use settings::*;
pub use splits::*;
pub use state::*;
pub use steps::*;
pub use streams::*;
pub use system_backups::*;
pub use trace::*;
pub use transactions::*;
pub use vectors::*;
pub use versions::*;

pub trait Message: for<'a> Serialize<HighSerializer<FrameWriter, ArenaHandle<'a>, rancor::Panic>> {
    const KIND: Kind;
    /// The number in the frame header.
    const NUMBER: u16 = Self::KIND as u16;
}

/// Why a frame's body is not the message wanted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("message of kind {found:#06x}, expected {expected:?}")]
    Kind { found: u16, expected: Kind },
    #[error("malformed message: {0}")]
    Malformed(String),
    /// A [tagged field](crate::tagged) that the receiver does not know for this kind.
    #[error("this node does not support field {0} of the request; upgrade the cluster")]
    UnknownField(u16),
}

/// The message in a frame, validated, read in place.
///
/// # Errors
/// Another kind, or an archive that is not valid.
pub fn decode<M>(frame: &Frame) -> Result<&M::Archived, DecodeError>
where
    M: Message + Archive,
    M::Archived: Portable + for<'a> CheckBytes<HighValidator<'a, rancor::Error>>,
{
    if frame.header.kind != M::NUMBER {
        return Err(DecodeError::Kind { found: frame.header.kind, expected: M::KIND });
    }
    match rkyv::access::<M::Archived, rancor::Error>(&frame.body) {
        Ok(message) => Ok(message),
        Err(error) => Err(malformed(error)),
    }
}

#[cold]
fn malformed(error: rancor::Error) -> DecodeError {
    DecodeError::Malformed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{self, HEADER_BYTES};
    use crate::refusal::{Refusal, RefusalCode};
    use bytes::Bytes;
    use evenkeel_model::item::ReturnContent;
    use evenkeel_model::{Generation, MemberId, MemberKind, NodeId, PartitionId, ShardAddr, ShardId, Slot};

    #[test]
    fn messages_of_version_2_are_frozen() {
        let get = Get { partition: PartitionId(7), generation: Generation(2), consistent: true, key: b"key" };
        let refusal = Refusal::without_cause(RefusalCode::Overloaded, "later");
        let attempt = Attempt::First(WriteToken { session: 0x21, sequence: 0x31, lowest: 0x11 });
        let options = WriteOptions { return_old: ReturnContent::Item, attempt, ..WriteOptions::default() };
        let delete = Delete { partition: PartitionId(7), generation: Generation(2), options, key: b"key" };
        let hex = |bytes: Bytes| evenkeel_model::hex::Hex(&bytes[HEADER_BYTES..]).to_string();
        assert_eq!(hex(encode(&get, 1, 0)), "6b657907000000000000000200000001f0ffffff03000000");
        assert_eq!(hex(encode(&refusal, 1, 0)), "02006c61746572ffffff");
        assert_eq!(
            hex(encode(&delete, 1, 0)),
            "6b657907000000000000000200000001000001\
             21000000000000000000000000000000\
             31000000000000001100000000000000\
             000000000000000000c4ffffff03000000",
            "as when a write was wanted back or not, and named or not"
        );
        let place = ShardAddr { node: NodeId(0x11), shard: ShardId(0x21) };
        assert_eq!(hex(encode(&Rejoin { place, incarnation: 5 }, 1, 0)), "1100000021000500000000000000");
        let partition = PartitionId(7);
        let generation = Generation(2);
        let lost = MemberId(3);
        let replace = ReplaceMember { partition, generation, lost, to: place, kind: MemberKind::Log };
        assert_eq!(hex(encode(&replace, 1, 0)), "0700000000000000020000000300000011000000210001");
    }

    #[test]
    fn a_truncated_or_flipped_archive_never_panics() {
        let rows = vec![Row { key: b"a", item: b"b" }, Row { key: b"c", item: b"d" }];
        let whole = frame::open(encode(
            &Page { applied: Slot(1), more: false, scanned: 2, scanned_bytes: 2, last: Some(b"c"), rows },
            1,
            0,
        ))
        .unwrap();
        for at in 0..whole.body.len() {
            for flip in [1u8, 0x80, 0xFF] {
                let mut body = whole.body.to_vec();
                body[at] ^= flip;
                let flipped = Frame { header: whole.header, body: body.into() };
                if let Ok(page) = decode::<Page>(&flipped) {
                    let _ = page.rows.iter().map(|row| row.item.len()).sum::<usize>();
                }
            }
            let cut = Frame { header: whole.header, body: whole.body.slice(..at) };
            let _ = decode::<Page>(&cut);
        }
    }
}
