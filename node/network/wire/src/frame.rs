//! The frame around every message, on a stream or as a datagram.
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 4 | magic, `EVKQ` |
//! | 4 | 2 | protocol version |
//! | 6 | 2 | message kind |
//! | 8 | 8 | request id, chosen by the caller, unique on its stream |
//! | 16 | 8 | remaining timeout in microseconds; 0 = none. In a response, the [node's times](crate::node_times) |
//! | 24 | 4 | body length |
//! | 28 | 4 | flags, 0 |
//! | 32 | 8 | xxh3-64 of the body, seeded with that of the header with this field zero |
//! | 40 | 8 | reserved, 0 |
//! | 48 | … | body: an rkyv archive, its root at the end |
//!
//! All integers are little-endian. The timeout is a duration, not a deadline, because clocks differ between machines.
//! No part of a body is read before its checksum is verified.
//!
//! The handshake uses frames of [`HANDSHAKE_VERSION`], whose format never changes, and negotiates the highest common
//! version. So any two releases can report a mismatch to each other. Links between cores have [a version of their
//! own](LINKS), which clients never see.
//!
//! Senders do not adapt the frame version to the receiver: each release writes one version that the previous and the
//! next release also read ([`VersionSupport`]). `docs/internals/versions.md` describes how to change a format under these
//! rules.

use bytes::{Buf, Bytes};
use rkyv::{Archive, Deserialize, Serialize};
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub const HEADER_BYTES: usize = 48;
/// Largest body: a page of items at DynamoDB's page limit, in its worst archive, with keys.
pub const BODY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The versions of requests and responses.
pub const REQUESTS: VersionSupport = VersionSupport { lowest: 2, highest: 11, written: 2 };
/// The highest protocol version that this program speaks.
pub const PROTOCOL_VERSION: u16 = REQUESTS.highest;
/// A peer whose highest request version is lower is rejected in the handshake. This is not [`REQUESTS`]`.lowest`, because
/// frames are still stamped with version 2.
pub const PROTOCOL_VERSION_MIN: u16 = PREVIOUS[0].highest;
/// The version of handshake frames. It never changes.
pub const HANDSHAKE_VERSION: u16 = 1;
/// The versions of frames between the cores of nodes.
pub const LINKS: VersionSupport = VersionSupport { lowest: 3, highest: 3, written: 3 };

/// The previous release's [`REQUESTS`] and [`LINKS`]. Both releases must interoperate during an upgrade.
const PREVIOUS: [VersionSupport; 2] = [
    VersionSupport { lowest: 2, highest: 10, written: 2 },
    VersionSupport { lowest: 3, highest: 3, written: 3 },
];

/// The handshake frame kinds: hello, welcome and refusal.
const HANDSHAKE_KINDS: [u16; 3] = [0x0001, 0x8001, 0xFFFF];
/// The kinds of frames between cores, without the response bit.
const LINK_KINDS: RangeInclusive<u16> = 0x0040..=0x004F;

const MAGIC: u32 = u32::from_le_bytes(*b"EVKQ");
const CHECKSUM_AT: usize = 32;

const _: () = assert!(REQUESTS.works_with(REQUESTS) && LINKS.works_with(LINKS));
const _: () = assert!(REQUESTS.works_with(PREVIOUS[0]) && LINKS.works_with(PREVIOUS[1]));
const _: () = assert!(BODY_BYTES_MAX > 2 * evenkeel_model::limits::ENCODED_ITEM_BYTES_MAX + 64 * 1024);

/// The versions of a kind of frames that a program reads, and the one that it writes.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionSupport {
    /// The lowest version that it reads.
    pub lowest: u16,
    /// The highest version that it reads.
    pub highest: u16,
    /// The version that it writes.
    pub written: u16,
}

impl VersionSupport {
    /// Whether two programs read what the other one writes.
    pub const fn works_with(self, other: VersionSupport) -> bool {
        self.reads(other.written) && other.reads(self.written)
    }

    const fn reads(self, version: u16) -> bool {
        self.lowest <= version && version <= self.highest
    }
}

/// A peer whose release is too old to work with this one. Its text continues a sentence that names the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "runs release {} (request version {version}), but release {} works only with 0.5.0 (request version \
     {PROTOCOL_VERSION_MIN}) or later",
    self.release(),
    env!("CARGO_PKG_VERSION")
)]
pub struct OldPeer {
    /// Its highest request version.
    pub version: u16,
}

const _: () = assert!(PROTOCOL_VERSION_MIN == 10, "update the releases that `OldPeer` names");

impl OldPeer {
    /// What to do about an old node.
    pub const NODE_ADVICE: &str = "use the programs of that release, or upgrade the cluster: stop all its nodes, then \
                                   start them with this release (see docs/upgrades.md)";

    /// Checks a peer's highest request version.
    ///
    /// # Errors
    /// It is below [`PROTOCOL_VERSION_MIN`].
    pub fn check(version: u16) -> Result<(), OldPeer> {
        if version < PROTOCOL_VERSION_MIN { Err(OldPeer { version }) } else { Ok(()) }
    }

    /// The release that has this request version.
    pub fn release(self) -> &'static str {
        match self.version {
            ..=5 => "0.1",
            6 | 7 => "0.2.0",
            8 => "0.3.0",
            9.. => "0.4.0",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    /// Kind of message; see [`crate::Kind::from_number`].
    pub kind: u16,
    /// Chosen by the caller and echoed in the response.
    pub request_id: u64,
    /// Time left for the request in microseconds; 0 if none was given.
    pub timeout_us: u64,
    pub body_bytes: u32,
    /// Checksum of header and body.
    pub checksum: u64,
}

/// A frame whose checksum has been verified.
#[derive(Clone, Debug)]
pub struct Frame {
    pub header: FrameHeader,
    /// Its body, to be validated before it is read.
    pub body: Bytes,
}

/// Why bytes are not a frame. Nothing more can be read from their stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Not this protocol.
    #[error("frame begins with {found:#010x}, not with the magic {MAGIC:#010x}")]
    Magic {
        /// The first four bytes.
        found: u32,
    },
    /// A version this program does not speak.
    #[error("frame of protocol version {found}; this program speaks versions {lowest} to {highest}")]
    Version {
        found: u16,
        /// The lowest version in which such a frame may come.
        lowest: u16,
        /// The highest one.
        highest: u16,
    },
    #[error("frame body of {found} bytes exceeds {BODY_BYTES_MAX} bytes")]
    TooLarge { found: u32 },
    /// Not exactly one frame.
    #[error("{found} bytes are not exactly one frame")]
    Length { found: usize },
    /// A reserved field that is not zero.
    #[error("frame with reserved bits set; the sender speaks a later version")]
    Reserved,
    /// The frame was corrupted in transit.
    #[error("frame checksum is {found:#018x}, expected {expected:#018x}")]
    Checksum {
        found: u64,
        /// The checksum of what arrived.
        expected: u64,
    },
}

/// The highest version that both sides speak, if there is one.
pub fn common_version(own: RangeInclusive<u16>, theirs: RangeInclusive<u16>) -> Option<u16> {
    let highest = *own.end().min(theirs.end());
    (highest >= *own.start().max(theirs.start())).then_some(highest)
}

/// The versions that this program speaks.
pub fn versions() -> RangeInclusive<u16> {
    PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION
}

/// The versions of a frame of this kind.
fn supported(kind: u16) -> VersionSupport {
    if HANDSHAKE_KINDS.contains(&kind) {
        VersionSupport { lowest: HANDSHAKE_VERSION, highest: HANDSHAKE_VERSION, written: HANDSHAKE_VERSION }
    } else if LINK_KINDS.contains(&(kind & 0x7FFF)) {
        LINKS
    } else {
        REQUESTS
    }
}

fn checksum(header: &[u8; HEADER_BYTES], body: &[u8]) -> u64 {
    let mut cleared = *header;
    cleared[CHECKSUM_AT..CHECKSUM_AT + 8].fill(0);
    xxh3_64_with_seed(body, xxh3_64(&cleared))
}

/// Writes the header into the first [`HEADER_BYTES`] of `frame`, whose rest is the body.
///
/// # Panics
/// If the body exceeds [`BODY_BYTES_MAX`]: senders keep their own limits.
pub fn seal(frame: &mut [u8], kind: u16, request_id: u64, timeout_us: u64) {
    let (head, body) = frame.split_at_mut(HEADER_BYTES);
    let mut header = unsealed_header(kind, request_id, timeout_us, body.len());
    let sum = checksum(&header, body);
    header[CHECKSUM_AT..CHECKSUM_AT + 8].copy_from_slice(&sum.to_le_bytes());
    head.copy_from_slice(&header);
}

fn unsealed_header(kind: u16, request_id: u64, timeout_us: u64, body_bytes: usize) -> [u8; HEADER_BYTES] {
    assert!(body_bytes <= BODY_BYTES_MAX, "a body of {body_bytes} bytes exceeds the limit");
    let mut header = [0u8; HEADER_BYTES];
    header[0..4].copy_from_slice(&MAGIC.to_le_bytes());
    header[4..6].copy_from_slice(&supported(kind).written.to_le_bytes());
    header[6..8].copy_from_slice(&kind.to_le_bytes());
    header[8..16].copy_from_slice(&request_id.to_le_bytes());
    header[16..24].copy_from_slice(&timeout_us.to_le_bytes());
    header[24..28].copy_from_slice(&(body_bytes as u32).to_le_bytes());
    header
}

/// Reads a header, so that a reader knows how many bytes of body follow. The checksum is checked by
/// [`open`], when the body is there.
///
/// # Errors
/// Every fault that shows without the body.
pub fn parse_header(bytes: &[u8; HEADER_BYTES]) -> Result<FrameHeader, FrameError> {
    let u16_at = |at: usize| u16::from_le_bytes(bytes[at..at + 2].try_into().expect("two bytes"));
    let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
    let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
    if u32_at(0) != MAGIC {
        return Err(FrameError::Magic { found: u32_at(0) });
    }
    let found = u16_at(4);
    let supported = supported(u16_at(6));
    if !supported.reads(found) {
        return Err(FrameError::Version { found, lowest: supported.lowest, highest: supported.highest });
    }
    if u32_at(24) as usize > BODY_BYTES_MAX {
        return Err(FrameError::TooLarge { found: u32_at(24) });
    }
    if u32_at(28) != 0 || u64_at(40) != 0 {
        return Err(FrameError::Reserved);
    }
    Ok(FrameHeader {
        kind: u16_at(6),
        request_id: u64_at(8),
        timeout_us: u64_at(16),
        body_bytes: u32_at(24),
        checksum: u64_at(CHECKSUM_AT),
    })
}

/// Opens a whole frame, header and body, and checks it.
///
/// # Panics
/// If `bytes` is not exactly the header and the body it announces; the caller must ensure this.
pub fn open(mut bytes: Bytes) -> Result<Frame, FrameError> {
    let head: &[u8; HEADER_BYTES] = bytes[..HEADER_BYTES].try_into().expect("as many bytes as a header has");
    let header = parse_header(head)?;
    let body = &bytes[HEADER_BYTES..];
    assert_eq!(body.len(), header.body_bytes as usize, "the reader cut the frame by its header");
    let expected = checksum(head, body);
    if header.checksum != expected {
        return Err(FrameError::Checksum { found: header.checksum, expected });
    }
    bytes.advance(HEADER_BYTES);
    Ok(Frame { header, body: bytes })
}

/// Verifies a frame that arrived as a datagram. Also checks its length, which stream framing otherwise guarantees.
pub fn open_exact(bytes: Bytes) -> Result<Frame, FrameError> {
    let length = FrameError::Length { found: bytes.len() };
    let head = bytes.first_chunk::<HEADER_BYTES>().ok_or(length)?;
    if parse_header(head)?.body_bytes as usize != bytes.len() - HEADER_BYTES {
        return Err(length);
    }
    open(bytes)
}

evenkeel_model::from_archived!(ArchivedVersionSupport as VersionSupport);

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::hex::Hex;

    fn sealed() -> Vec<u8> {
        let mut frame = vec![0; HEADER_BYTES];
        frame.extend_from_slice(b"body");
        seal(&mut frame, 3, 77, 1_000_000);
        frame
    }

    #[test]
    fn the_frame_of_version_2_is_frozen() {
        assert_eq!(
            Hex(&sealed()).to_string(),
            "45564b51020003004d0000000000000040420f00000000000400000000000000bd8612eef76a59b00000000000000000626f6479"
        );
        let frame = open(sealed().into()).unwrap();
        assert_eq!((frame.header.kind, frame.header.request_id, frame.header.timeout_us), (3, 77, 1_000_000));
        assert_eq!(&frame.body[..], b"body");
    }

    #[test]
    fn only_handshake_frames_use_the_handshake_version() {
        for kind in HANDSHAKE_KINDS {
            let mut frame = vec![0; HEADER_BYTES];
            seal(&mut frame, kind, 1, 0);
            assert_eq!(frame[4..6], HANDSHAKE_VERSION.to_le_bytes(), "{kind:#x}");
            assert!(open(frame.into()).is_ok(), "{kind:#x}");
        }
        let mut frame = sealed();
        for (version, understood) in [(0, false), (1, false), (2, true), (3, true), (11, true), (12, false)] {
            frame[4..6].copy_from_slice(&u16::to_le_bytes(version));
            let header = parse_header(frame[..HEADER_BYTES].try_into().unwrap());
            assert_eq!(header.is_ok(), understood, "{version}");
            let error = header.err().map(|error| error.to_string()).unwrap_or_default();
            let expected =
                format!("frame of protocol version {version}; this program speaks versions 2 to 11");
            assert!(understood || error == expected, "{error}");
        }
    }

    #[test]
    fn frames_between_cores_come_in_their_own_version_only() {
        for kind in [0x0040, 0x0046, 0x8040] {
            let mut frame = vec![0; HEADER_BYTES];
            seal(&mut frame, kind, 1, 0);
            assert_eq!(frame[4..6], LINKS.written.to_le_bytes(), "{kind:#x}");
            assert!(open(frame.clone().into()).is_ok(), "{kind:#x}");
            frame[4..6].copy_from_slice(&REQUESTS.written.to_le_bytes());
            let refused = parse_header(frame[..HEADER_BYTES].try_into().unwrap()).err();
            assert_eq!(refused, Some(FrameError::Version { found: 2, lowest: 3, highest: 3 }), "{kind:#x}");
        }
    }

    #[test]
    fn a_format_is_changed_in_two_releases_and_neighbours_always_understand_each_other() {
        let [first, second, third, fourth] = [(2, 2, 2), (2, 3, 2), (2, 3, 3), (3, 3, 3)]
            .map(|(lowest, highest, written)| VersionSupport { lowest, highest, written });
        for (one, next) in [(first, second), (second, third), (third, fourth)] {
            assert!(one.works_with(next) && next.works_with(one), "{one:?} {next:?}");
        }
        assert!(!first.works_with(third), "the first one cannot read what the third one writes");
        assert!(!second.works_with(fourth), "the fourth one cannot read what the second one writes");
    }

    #[test]
    fn two_programs_settle_on_the_highest_version_both_speak() {
        let cases =
            [(2..=2, 2..=2, Some(2)), (2..=4, 1..=3, Some(3)), (2..=4, 4..=9, Some(4)), (5..=6, 2..=4, None)];
        for (own, theirs, common) in cases {
            assert_eq!(common_version(own.clone(), theirs.clone()), common, "{own:?} {theirs:?}");
            assert_eq!(common_version(theirs.clone(), own.clone()), common, "{theirs:?} {own:?}");
        }
    }

    #[test]
    fn a_datagram_is_exactly_one_frame() {
        let frame = sealed();
        assert_eq!(&open_exact(frame.clone().into()).unwrap().body[..], b"body");
        let longer = [&frame[..], b"x"].concat();
        for bytes in [&frame[..0], &frame[..HEADER_BYTES - 1], &frame[..frame.len() - 1], &longer[..]] {
            let refused = open_exact(Bytes::copy_from_slice(bytes)).err();
            assert_eq!(refused, Some(FrameError::Length { found: bytes.len() }));
        }
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let frame = sealed();
        for at in 0..frame.len() {
            for bit in 0..8 {
                let mut flipped = frame.clone();
                flipped[at] ^= 1 << bit;
                let head: &[u8; HEADER_BYTES] = flipped[..HEADER_BYTES].try_into().unwrap();
                match parse_header(head) {
                    Ok(header) if header.body_bytes == 4 => {
                        assert!(open(flipped.into()).is_err(), "byte {at}")
                    }
                    Ok(_) => assert!((24..28).contains(&at), "byte {at}"),
                    Err(_) => {}
                }
            }
        }
    }
}
