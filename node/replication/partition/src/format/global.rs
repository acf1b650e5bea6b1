//! The encoding of a global table's replication state, in entry metadata and after the feature state.
//!
//! ```text
//! state   global table u128; version, replica, epoch, closed time, floor and entry time, u64 each; u8 1 if it serves;
//!         peer count u32; peers
//! peer    replica u64; length u32 and region; round u64; acknowledged slot u64; length + 1 as u32 and resync key, or 0;
//!         length u32 and notes
//! ```

use super::bytes::{Reader, Writer};
use crate::global::state::{GlobalState, PeerProgress};
use evenkeel_model::global::{Peer, ReplicaId, ReplicationConfig};
use evenkeel_model::{Slot, Timestamp};

impl GlobalState {
    pub(crate) fn write(&self, to: &mut Writer) {
        let ReplicationConfig { version, global_table, replica, epoch, peers, is_serving, closed, horizon } =
            &self.config;
        assert_eq!(peers.len(), self.progress.len(), "each peer has its progress");
        to.u128(*global_table);
        for number in [*version, replica.0, *epoch, closed.0, horizon.0, self.logged.0] {
            to.u64(number);
        }
        to.u8((*is_serving).into());
        to.u32(u32::try_from(peers.len()).expect("the peers fit into a message"));
        for (peer, progress) in peers.iter().zip(&self.progress) {
            to.u64(peer.replica.0);
            to.prefixed(peer.region.as_bytes());
            to.u64(peer.round);
            to.u64(progress.sent.0);
            to.optional(progress.resync.as_deref());
            to.prefixed(&progress.notes);
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Option<GlobalState> {
        let global_table = from.u128()?;
        let version = from.u64()?;
        let replica = ReplicaId(from.u64()?);
        let epoch = from.u64()?;
        let closed = Timestamp(from.u64()?);
        let horizon = Timestamp(from.u64()?);
        let logged = Timestamp(from.u64()?);
        let is_serving = from.u8()? == 1;
        let mut peers = Vec::new();
        let mut progress = Vec::new();
        for _ in 0..from.u32()? {
            let replica = ReplicaId(from.u64()?);
            let region = str::from_utf8(from.prefixed()?).ok()?.to_owned();
            peers.push(Peer { replica, region, round: from.u64()? });
            progress.push(PeerProgress {
                sent: Slot(from.u64()?),
                resync: from.optional()?.map(<[u8]>::to_vec),
                notes: from.prefixed()?.to_vec(),
            });
        }
        let config =
            ReplicationConfig { version, global_table, replica, epoch, peers, is_serving, closed, horizon };
        Some(GlobalState { config, progress, logged })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_frozen_and_truncation_is_detected() {
        let config = ReplicationConfig {
            global_table: 1,
            version: 2,
            replica: ReplicaId(3),
            epoch: 4,
            closed: Timestamp(5),
            horizon: Timestamp(6),
            is_serving: true,
            peers: vec![Peer { replica: ReplicaId(8), region: "eu".to_owned(), round: 9 }],
        };
        let progress =
            vec![PeerProgress { sent: Slot(10), resync: Some(b"k".to_vec()), notes: b"n".to_vec() }];
        let state = GlobalState { config, progress, logged: Timestamp(7) };
        let mut to = Writer::default();
        state.write(&mut to);
        let mut frozen = [1, 0, 2, 3, 4, 5, 6, 7].map(u64::to_le_bytes).concat();
        frozen.extend(b"\x01\x01\0\0\0\x08\0\0\0\0\0\0\0\x02\0\0\0eu");
        frozen.extend(b"\x09\0\0\0\0\0\0\0\x0A\0\0\0\0\0\0\0\x02\0\0\0k\x01\0\0\0n");
        assert_eq!(to.bytes[..], frozen[..]);
        assert_eq!(GlobalState::read(&mut Reader::new(&frozen)), Some(state));
        assert!((0..frozen.len()).all(|end| GlobalState::read(&mut Reader::new(&frozen[..end])).is_none()));
    }
}
