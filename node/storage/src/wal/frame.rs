//! WAL frames, one per device write: byte layout and checksum.
//!
//! ```text
//! offset  bytes  field
//!      0      4  magic                0x45_4B_57_46, "FWKE" on disk
//!      4      2  format version       9 or 10; 2 to 8 are only read
//!      6      2  flags                bit 0: first frame of a session; bit 1: the same within a segment; others 0
//!      8      4  key id               0: plain; otherwise each block ends in a seal, with this key or a later one
//!     12      4  shard
//!     16     16  cluster
//!     32      8  session              drawn at random by each start
//!     40      4  segment              position of the segment in the log's order, never used twice
//!     44      4  frame bytes          all of the frame, a multiple of 4096
//!     48      8  frame sequence       rises by one from frame to frame, over sessions too
//!     56      8  durable              highest sequence known durable when this frame was built
//!     64     16  previous checksum    of the frame with the sequence before; 0 before the first
//!     80      4  records bytes        behind the header; the rest of the frame is zero
//!     84      4  record count
//!     88      4  offset               of the frame in its segment
//!     92      4  oldest segment       those before it are released
//!     96      4  node
//!    100      4  reserved, zero
//!    104      8  checkpoint           last checkpoint of the page file known durable
//!    112     16  checksum             xxh3-128 of the whole frame with this field zero
//!    128         records
//! ```
//!
//! All integers are little-endian. The checksum uses a [`seed`] derived from session and segment, so a stale frame in a
//! recycled file is never mistaken for a current one. A later version may change everything except magic, version,
//! session, segment, frame bytes and checksum, which distinguish an unsupported frame from a torn one.
//!
//! A WAL of version 10 keeps it until explicitly upgraded, so that the previous release can still open it.

use crate::{
    bytes::{u16_at, u32_at, u64_at, u128_at},
    encryption::{BlockLayout, Cipher},
};
use evenkeel_cipher::KeyError;
use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::{ClusterId, NodeId};
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// Bytes of a frame before its records.
pub const FRAME_HEADER_BYTES: usize = 128;
/// The first four bytes of a frame.
pub const FRAME_MAGIC: u32 = 0x454B_5746;
/// The latest version, used for new WALs.
pub const FRAME_VERSION: u16 = 11;
/// The earliest version that this release writes. An older WAL continues in the latest version when it is opened.
pub const FRAME_VERSION_MIN: u16 = 10;
/// The version of the first release. Every version since is read.
pub const FRAME_VERSION_FIRST: u16 = 2;
/// Flag of the first frame of a session.
pub const FLAG_SESSION_START: u16 = 1;
/// Flag of the first frame of a session that resumes the segment of the session before.
const FLAG_RESUMES: u16 = 2;

pub(crate) const CHECKSUM_AT: usize = 112;
const _: () = assert!(CHECKSUM_AT + size_of::<u128>() == FRAME_HEADER_BYTES);
const _: () = assert!(FRAME_HEADER_BYTES < BLOCK_BYTES && BLOCK_BYTES.is_multiple_of(FRAME_HEADER_BYTES));

/// The fields of a frame's header, without magic and checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub version: u16,
    /// First frame of a session: it chains to the last intact frame found by recovery.
    pub session_start: bool,
    /// Whether a session starts with this frame in the middle of a segment.
    pub resumes: bool,
    /// The oldest data key of its blocks; 0 if they are not encrypted.
    pub key_id: u32,
    pub shard: u32,
    pub cluster: ClusterId,
    /// The session id, chosen randomly at each start.
    pub session: u64,
    /// The segment sequence.
    pub segment: u32,
    /// Bytes of the frame, padding included.
    pub frame_bytes: u32,
    /// The frame sequence.
    pub sequence: u64,
    /// Highest sequence known durable when the frame was built.
    pub durable: u64,
    /// Checksum of the frame before.
    pub previous: u128,
    pub records_bytes: u32,
    pub record_count: u32,
    /// Offset of the frame in its segment.
    pub offset: u32,
    /// Oldest segment that is needed.
    pub oldest_segment: u32,
    pub node: NodeId,
    /// The last checkpoint known durable when the frame was built. A page file with an older one has lost it.
    pub checkpoint: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameFault {
    /// The magic number is missing or the length is impossible.
    Absent,
    /// The checksum is wrong: the frame is torn, corrupt or stale.
    Broken {
        /// The checksum in the header.
        expected: u128,
        /// The checksum of the bytes.
        found: u128,
    },
    /// The frame is intact but has an unsupported format.
    Unsupported { what: &'static str, found: u64 },
}

/// The seed of a frame's checksum.
pub fn seed(session: u64, segment: u32) -> u64 {
    session ^ u64::from(segment).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(17)
}

/// Writes the header into `frame` and returns the frame's checksum. `frame` is exactly as long as the
/// frame; its records and zeroed padding are already in place.
pub fn seal(header: &FrameHeader, frame: &mut [u8]) -> u128 {
    seal_with(None, header, frame)
}

/// Like [`seal`], but with a cipher it encrypts the frame before computing the checksum.
pub(crate) fn seal_with(cipher: Option<&Cipher>, header: &FrameHeader, frame: &mut [u8]) -> u128 {
    assert_eq!(frame.len(), header.frame_bytes as usize, "a frame is sealed as it is written");
    assert!(frame.len().is_multiple_of(BLOCK_BYTES), "frames are whole blocks");
    assert!(
        FRAME_HEADER_BYTES + header.records_bytes as usize
            <= BlockLayout::of(cipher.is_some()).content_bytes(frame.len()),
        "records lie inside the frame"
    );
    put(frame, 0, FRAME_MAGIC.to_le_bytes());
    put(frame, 4, header.version.to_le_bytes());
    let flags =
        (u16::from(header.session_start) * FLAG_SESSION_START) | (u16::from(header.resumes) * FLAG_RESUMES);
    put(frame, 6, flags.to_le_bytes());
    put(frame, 8, header.key_id.to_le_bytes());
    put(frame, 12, header.shard.to_le_bytes());
    put(frame, 16, header.cluster.0.to_le_bytes());
    put(frame, 32, header.session.to_le_bytes());
    put(frame, 40, header.segment.to_le_bytes());
    put(frame, 44, header.frame_bytes.to_le_bytes());
    put(frame, 48, header.sequence.to_le_bytes());
    put(frame, 56, header.durable.to_le_bytes());
    put(frame, 64, header.previous.to_le_bytes());
    put(frame, 80, header.records_bytes.to_le_bytes());
    put(frame, 84, header.record_count.to_le_bytes());
    put(frame, 88, header.offset.to_le_bytes());
    put(frame, 92, header.oldest_segment.to_le_bytes());
    put(frame, 96, header.node.0.to_le_bytes());
    put(frame, 100, [0; 4]);
    put(frame, 104, header.checkpoint.to_le_bytes());
    put(frame, CHECKSUM_AT, [0; 16]);
    if let Some(cipher) = cipher {
        cipher.encrypt_blocks(header.segment, header.offset.into(), FRAME_HEADER_BYTES, frame);
    }
    let checksum = xxh3_128_with_seed(frame, seed(header.session, header.segment));
    put(frame, CHECKSUM_AT, checksum.to_le_bytes());
    checksum
}

/// The records of an intact frame. With a cipher they are decrypted into `plaintext`.
pub(crate) fn records<'a>(
    cipher: Option<&Cipher>,
    header: &FrameHeader,
    mut frame: &'a [u8],
    plaintext: &'a mut Vec<u8>,
) -> Result<&'a [u8], KeyError> {
    if let Some(cipher) = cipher {
        frame.clone_into(plaintext);
        cipher.decrypt_blocks(header.segment, header.offset.into(), plaintext)?;
        frame = plaintext;
    }
    Ok(&frame[FRAME_HEADER_BYTES..][..header.records_bytes as usize])
}

/// Unverified header fields from a frame's first block: enough to read the whole frame, or to rule it out cheaply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Bytes of the whole frame.
    pub frame_bytes: usize,
    pub session: u64,
    pub segment: u32,
    /// The frame sequence.
    pub sequence: u64,
    /// Highest sequence known durable.
    pub durable: u64,
    /// Offset in the segment.
    pub offset: u32,
}

/// Peeks at the header in `block`, if it looks like a frame of at most `frame_bytes_max`. Untrusted until [`open`].
pub fn claim(block: &[u8], frame_bytes_max: usize) -> Option<Claim> {
    if block.len() < FRAME_HEADER_BYTES || u32_at(block, 0) != FRAME_MAGIC {
        return None;
    }
    let frame_bytes = u32_at(block, 44) as usize;
    let possible =
        frame_bytes != 0 && frame_bytes.is_multiple_of(BLOCK_BYTES) && frame_bytes <= frame_bytes_max;
    possible.then(|| Claim {
        frame_bytes,
        session: u64_at(block, 32),
        segment: u32_at(block, 40),
        sequence: u64_at(block, 48),
        durable: u64_at(block, 56),
        offset: u32_at(block, 88),
    })
}

/// Verifies that `frame` is exactly one intact frame of a supported version; returns its header and checksum.
pub fn open(frame: &[u8]) -> Result<(FrameHeader, u128), FrameFault> {
    let claimed = claim(frame, frame.len()).ok_or(FrameFault::Absent)?;
    if claimed.frame_bytes != frame.len() {
        return Err(FrameFault::Absent);
    }
    let expected = u128_at(frame, CHECKSUM_AT);
    let found = checksum(frame, seed(claimed.session, claimed.segment));
    if expected != found {
        return Err(FrameFault::Broken { expected, found });
    }
    let version = u16_at(frame, 4);
    let flags = u16_at(frame, 6);
    let key_id = u32_at(frame, 8);
    let records_bytes = u32_at(frame, 80);
    let records_bytes_max =
        (BlockLayout::of(key_id != 0).content_bytes(frame.len()) - FRAME_HEADER_BYTES) as u64;
    for (what, value, known) in [
        ("format version", u64::from(version), u64::from(version.clamp(FRAME_VERSION_FIRST, FRAME_VERSION))),
        ("flag", u64::from(flags & !(FLAG_SESSION_START | FLAG_RESUMES)), 0),
        ("records length", u64::from(records_bytes), u64::from(records_bytes).min(records_bytes_max)),
    ] {
        if value != known {
            return Err(FrameFault::Unsupported { what, found: value });
        }
    }
    let header = FrameHeader {
        version,
        session_start: flags & FLAG_SESSION_START != 0,
        resumes: flags & FLAG_RESUMES != 0,
        key_id,
        shard: u32_at(frame, 12),
        cluster: ClusterId(u128_at(frame, 16)),
        session: claimed.session,
        segment: claimed.segment,
        frame_bytes: u32_at(frame, 44),
        sequence: claimed.sequence,
        durable: claimed.durable,
        previous: u128_at(frame, 64),
        records_bytes,
        record_count: u32_at(frame, 84),
        offset: claimed.offset,
        oldest_segment: u32_at(frame, 92),
        node: NodeId(u32_at(frame, 96)),
        checkpoint: u64_at(frame, 104),
    };
    Ok((header, found))
}

/// The checksum of a stored frame, with its checksum field taken as zero. The first block is copied to
/// blank the field, so only frames of one block are hashed in one piece.
fn checksum(frame: &[u8], seed: u64) -> u128 {
    let mut first = [0; BLOCK_BYTES];
    first.copy_from_slice(&frame[..BLOCK_BYTES]);
    first[CHECKSUM_AT..FRAME_HEADER_BYTES].fill(0);
    if frame.len() == BLOCK_BYTES {
        return xxh3_128_with_seed(&first, seed);
    }
    let mut hasher = xxhash_rust::xxh3::Xxh3::with_seed(seed);
    hasher.update(&first);
    hasher.update(&frame[BLOCK_BYTES..]);
    hasher.digest128()
}

fn put<const N: usize>(bytes: &mut [u8], at: usize, value: [u8; N]) {
    bytes[at..at + N].copy_from_slice(&value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn header(frame_bytes: u32) -> FrameHeader {
        FrameHeader {
            version: FRAME_VERSION,
            session_start: true,
            resumes: false,
            key_id: 0,
            shard: 0x0102,
            cluster: ClusterId(0x000102030405060708090A0B0C0D0E0F),
            session: 0x1112131415161718,
            segment: 0x21222324,
            frame_bytes,
            sequence: 0x3132333435363738,
            durable: 0x3132333435363736,
            previous: 0x404142434445464748494A4B4C4D4E4F,
            records_bytes: 16,
            record_count: 1,
            offset: 0x5000,
            oldest_segment: 7,
            node: NodeId(0x61626364),
            checkpoint: 0x7172737475767778,
        }
    }

    #[test]
    fn the_bytes_of_every_version_are_frozen() {
        let mut frame = vec![0; BLOCK_BYTES];
        frame[128..144].copy_from_slice(b"sixteen bytes of");
        for (version, expected) in [
            (2, "69175dd278de5ba7eaee5a2585686840"),
            (3, "76ddb1075951fc4cf1c3853e9ef696a2"),
            (4, "6044c93cce3ca0af43dcca98de335361"),
            (5, "68ee6eab49776c492cb92e3fe6c79cb4"),
            (6, "38573e743b1921ec1b546d166a18ad21"),
            (7, "d5de60f153afa2b707bbe41c717f3f6d"),
            (8, "21e21428abcdc6ac52212621c80376fb"),
            (9, "312c28793c88884c3983c7b99ef243ac"),
            (10, "34b2e82427f1ac8c4a2d8d609bc16430"),
            (11, "a1924f5e5952e1171a5081a2787a65fa"),
        ] {
            let header = FrameHeader { version, ..header(4096) };
            let checksum = seal(&header, &mut frame);
            let golden = format!(
                "46574b45{version:02x}0001000000000002010000\
                 0f0e0d0c0b0a09080706050403020100\
                 18171615141312112423222100100000\
                 38373635343332313637363534333231\
                 4f4e4d4c4b4a49484746454443424140\
                 10000000010000000050000007000000\
                 64636261000000007877767574737271"
            );
            let hex: String = evenkeel_model::hex::Hex(&frame[..CHECKSUM_AT]).to_string();
            assert_eq!(hex, golden);
            assert_eq!(format!("{checksum:032x}"), expected, "version {version}");
            assert_eq!(open(&frame), Ok((header, checksum)));
        }
        assert_eq!(u16_at(&frame, 4), FRAME_VERSION, "the last one is the latest");
    }

    #[test]
    fn a_frame_of_many_blocks_opens_as_it_was_sealed() {
        let mut frame = vec![0xAB; 9 * BLOCK_BYTES];
        let checksum = seal(&header(9 * 4096), &mut frame);
        assert_eq!(open(&frame), Ok((header(9 * 4096), checksum)));
    }

    #[test]
    fn every_flipped_byte_is_noticed() {
        let mut frame = vec![0; BLOCK_BYTES];
        seal(&header(4096), &mut frame);
        for at in 0..frame.len() {
            frame[at] ^= 0x40;
            assert!(matches!(open(&frame), Err(FrameFault::Absent | FrameFault::Broken { .. })), "byte {at}");
            frame[at] ^= 0x40;
        }
    }

    #[test]
    fn an_intact_frame_of_another_format_is_unsupported_not_corrupt() {
        for (at, value, what) in [(4, 1, "format version"), (6, 4, "flag"), (82, 1, "records length")] {
            let mut frame = vec![0; BLOCK_BYTES];
            seal(&header(4096), &mut frame);
            frame[at] = value;
            let checksum = checksum(&frame, seed(header(4096).session, header(4096).segment));
            put(&mut frame, CHECKSUM_AT, checksum.to_le_bytes());
            assert!(
                matches!(open(&frame), Err(FrameFault::Unsupported { what: found, .. }) if found == what)
            );
        }
    }

    #[test]
    fn a_frame_of_another_session_or_segment_has_another_checksum() {
        let sums = [(1, 1), (1, 2), (2, 1), (2, 2)]
            .map(|(session, segment)| checksum(&[0; BLOCK_BYTES], seed(session, segment)));
        for (index, sum) in sums.iter().enumerate() {
            assert!(!sums[..index].contains(sum));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..9000), length in any::<u32>()) {
            let _ = open(&bytes);
            let mut like = bytes;
            if like.len() >= FRAME_HEADER_BYTES {
                like[..4].copy_from_slice(&FRAME_MAGIC.to_le_bytes());
                like[44..48].copy_from_slice(&length.to_le_bytes());
                let _ = open(&like);
                let aligned_bytes = like.len() / BLOCK_BYTES * BLOCK_BYTES;
                like[44..48].copy_from_slice(&(aligned_bytes as u32).to_le_bytes());
                let _ = open(&like[..aligned_bytes]);
            }
        }
    }
}
