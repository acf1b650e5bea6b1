//! Messages between cores round-trip, and no input crashes the decoder.

use super::codec::*;
use super::message as wire;
use evenkeel_model::{
    Ballot, Generation, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId, Slot, Timestamp,
    hex::Hex, item,
};
use evenkeel_partition::{
    Body, ConsistencyDigest, CoreMessage, GroupMessage, Membership, SnapshotEnd, SnapshotPiece, WalReport,
};
use evenkeel_paxos::{Anchor, Answer, EntryKind, MemberId, MemberKind, Message, Support, Time, Vote};
use evenkeel_storage::space::{Extent, PageKind, PageReference, RootReference};
use evenkeel_storage::tree::{DividedRange, compare::KeyRange};
use evenkeel_storage::{ConsistencyPoint, DiskReport, Entry, Fullness, LogEnd, Operation};
use evenkeel_wire::message::Members;
use evenkeel_wire::{Frame, HEADER_BYTES, encode, frame};
use std::rc::Rc;

pub const BALLOT: Ballot = Ballot { round: 77, replica: 3 };

pub fn anchor(slot: u64) -> Anchor {
    Anchor { slot: Slot(slot), checksum: u128::from(slot) << 70 | 9 }
}

fn members() -> Membership {
    let descriptor = |id, kind, node| ReplicaDescriptor {
        member: MemberId(id),
        kind,
        place: ShardAddr { node: NodeId(node), shard: ShardId(2) },
    };
    let storage = MemberKind::Storage;
    Membership::first(&[
        descriptor(1, storage, 11),
        descriptor(2, storage, 12),
        descriptor(5, MemberKind::Log, 13),
    ])
}

pub fn put(key: &[u8], bytes: usize) -> Operation {
    Operation::Put { key: Rc::from(key), image: Rc::from(vec![7; item::HEADER_BYTES + bytes]) }
}

pub fn entry(slot: u64, operations: Vec<Operation>) -> Entry {
    Entry {
        slot: Slot(slot),
        ballot: BALLOT,
        timestamp: Timestamp(123 + slot),
        operations: operations.into(),
        metadata: vec![slot as u8; 3].into(),
        lasting: slot == 6,
        has_kind: slot == 5,
        chosen: Slot(slot - 1),
    }
}

pub fn group(body: Body) -> GroupMessage {
    let from = MemberId(1);
    let to = MemberId(2);
    GroupMessage { partition: PartitionId(7), generation: Generation(4), from, to, body }
}

pub fn plain(message: Message) -> Body {
    Body::Consensus { message, votes: Vec::new(), entries: Vec::new(), end: 0, members: None }
}

fn bodies() -> Vec<Body> {
    let ballot = BALLOT;
    let generation = Generation(4);
    let chosen = anchor(5);
    let after = anchor(6);
    let configuration = members().configuration;
    let small = [
        Message::Prepare { ballot, generation, chosen },
        Message::Accept { ballot, generation, after, chosen: Slot(5) },
        Message::Accepted { ballot, upto: Slot(9), epoch: 1 << 40 },
        Message::Behind { ballot, chosen: Slot(5) },
        Message::Nack { ballot, promised: Ballot { round: 78, replica: 1 } },
        Message::Commit { chosen },
        Message::Probe { ballot },
        Message::ProbeReply { ballot, leader: Ballot::default() },
        Message::Relinquish { ballot, to: Some(MemberId(2)) },
        Message::Relinquish { ballot, to: None },
        Message::Fetch { ballot, after, upto: Slot(12) },
        Message::Entries { ballot, after },
    ];
    let entries = vec![
        entry(6, vec![put(b"a", 10), Operation::Delete { key: Rc::from(*b"b") }]),
        entry(7, Vec::new()),
        entry(8, vec![put(b"c", 0)]),
    ];
    let vote = |kind| Vote { ballot, checksum: 3 << 100, kind };
    let votes =
        vec![vote(EntryKind::Command), vote(EntryKind::Noop), vote(EntryKind::Swap(members().configuration))];
    let accept = Message::Accept { ballot, generation, after, chosen: Slot(5) };
    let end = SnapshotEnd { timestamp: Timestamp(5), state: Rc::from(*b"state") };
    let piece = |last| SnapshotPiece {
        base: chosen,
        number: 3,
        items: vec![put(b"a", 40), put(b"b", 0)],
        delta: None,
        last,
    };
    let page = PageReference { extent: Extent { first_block: 99, blocks: 4 }, checksum: 7 << 50 };
    let point = ConsistencyPoint { slot: Slot(44), content_hash: Some(5 << 100) };
    let root = RootReference {
        page,
        height: 2,
        key_id: 0,
        item_count: 1000,
        item_bytes: 1 << 33,
        hash_sum: 5 << 100,
    };
    let mut all: Vec<Body> = small.into_iter().map(plain).collect();
    all.extend([
        Body::Consensus {
            message: Message::Promise { ballot, chosen, configuration, after },
            votes,
            entries: Vec::new(),
            end: 0,
            members: Some(members()),
        },
        Body::Consensus {
            message: Message::Begin { ballot, base: chosen, configuration },
            votes: Vec::new(),
            entries: Vec::new(),
            end: 0,
            members: Some(members()),
        },
        Body::Consensus { message: accept, votes: Vec::new(), entries, end: 8 << 90, members: None },
        Body::PieceRequest { base: None, number: 0 },
        Body::PieceRequest { base: Some(Slot(5)), number: 2 },
        Body::Piece(piece(None)),
        Body::Piece(piece(Some(end))),
        Body::Damaged,
        Body::Differs,
        Body::Digest(ConsistencyDigest {
            point: ConsistencyPoint { content_hash: None, ..point },
            root: None,
            passed: Slot(45),
        }),
        Body::HashRequest {
            point: Slot(44),
            range: Rc::new(DividedRange {
                range: KeyRange { lower: vec![1], upper: Some(vec![9]) },
                cuts: vec![vec![2, 3]],
            }),
        },
        Body::Hashes { point: Slot(44), hashes: Some([3 << 100, 4].into()) },
        Body::Hashes { point: Slot(44), hashes: None },
        Body::DigestRequest { keep: true },
        Body::Digest(ConsistencyDigest { point, root: None, passed: Slot(99) }),
        Body::Digest(ConsistencyDigest { point, root: Some(root), passed: point.slot }),
        Body::PageWanted { page, kind: PageKind::Inner },
        Body::PageWanted { page, kind: PageKind::Leaf },
        Body::Page(Rc::from(vec![3; 20_000])),
        Body::Held { upto: Slot(1 << 33) },
        Body::Crowded { behind: Slot(9), bytes: 1 << 20, bytes_max: 1 << 24 },
    ]);
    all
}

fn support() -> Support {
    let answer = Answer { incarnation: 4, asked: Time(99), epoch: 7 << 32 };
    Support { incarnation: 3, request: Some(Time(1 << 50)), answer: Some(answer) }
}

pub fn commit(partition: u64) -> GroupMessage {
    let message = group(plain(Message::Commit { chosen: anchor(partition) }));
    GroupMessage { partition: PartitionId(partition), ..message }
}

#[test]
fn every_group_message_round_trips() {
    let since = Slot(4);
    let delta =
        Some(evenkeel_partition::PieceDelta { since, unchanged: vec![1, u32::MAX], content_hash: 1 << 100 });
    let piece = SnapshotPiece { base: anchor(9), number: 3, items: vec![put(b"a", 40)], delta, last: None };
    let rooms = [None, Some(0), Some(1 << 33)].map(|bytes| Body::Space { bytes });
    for body in bodies().into_iter().chain([Body::DeltaRequest { since }, Body::Piece(piece)]).chain(rooms) {
        let message = group(body);
        let frame = frame::open(encode_group(&message)).unwrap();
        let CoreMessage::Group(found) = decode_message(&frame).unwrap() else { panic!("{message:?}") };
        assert_eq!(format!("{found:?}"), format!("{message:?}"));
    }
}

#[test]
fn wal_reports_round_trip() {
    let end = LogEnd { session: 1 << 60, frame: 9 };
    for report in [
        WalReport::Question { session: 7 },
        WalReport::Answer { session: 7, known: None },
        WalReport::Answer { session: 7, known: Some(end) },
        WalReport::Report(end),
    ] {
        let frame = frame::open(encode_wal_report(report)).unwrap();
        let CoreMessage::Log(found) = decode_message(&frame).unwrap() else { panic!("{report:?}") };
        assert_eq!(found, report);
    }
}

#[test]
fn disk_reports_round_trip() {
    for (fullness, available_bytes) in [
        (Fullness::HasSpace, None),
        (Fullness::HasSpace, Some(1 << 33)),
        (Fullness::Full, Some(4096)),
        (Fullness::RejectsUpstream, Some(0)),
        (Fullness::RejectsStreamKeys, Some(0)),
    ] {
        let sent = DiskReport { fullness, available_bytes };
        let found = decode_message(&frame::open(encode_disk_space(sent)).unwrap()).unwrap();
        assert!(matches!(found, CoreMessage::DiskSpace(report) if report == sent), "{found:?}");
    }
}

#[test]
fn support_round_trips_with_the_announcements_that_fit() {
    for (count, bytes_max, fitting) in [(0, 1200, 0), (3, 1200, 3), (100, 1200, 20), (3, 0, 0)] {
        let chosen: Vec<GroupMessage> = (1..=count).map(commit).collect();
        let (bytes, rest) = encode_support(&support(), chosen, bytes_max);
        assert!(bytes.len() <= bytes_max.max(200), "{} bytes of {bytes_max}", bytes.len());
        let CoreMessage::Support { support: found, chosen } =
            decode_message(&frame::open(bytes).unwrap()).unwrap()
        else {
            panic!("support is what was sent")
        };
        assert_eq!(found, support());
        assert!(chosen.len() >= fitting.min(count as usize), "{} of {count}", chosen.len());
        assert_eq!(chosen.len() + rest.len(), count as usize);
        let all: Vec<String> = chosen.iter().chain(&rest).map(|message| format!("{message:?}")).collect();
        let expected: Vec<String> = (1..=count).map(|id| format!("{:?}", commit(id))).collect();
        assert_eq!(all, expected);
    }
}

#[test]
fn the_bytes_of_version_3_are_frozen() {
    let message =
        Message::Accept { ballot: BALLOT, generation: Generation(4), after: anchor(6), chosen: Slot(5) };
    let entries = vec![entry(7, vec![put(b"key", 1)])];
    let end = 0x0123_4567_89ab_cdef;
    let body = Body::Consensus { message, votes: Vec::new(), entries, end, members: None };
    let accept = GroupMessage { to: MemberId(2), ..group(body) };
    let bytes = encode_group(&accept);
    let image = "07".repeat(33);
    let hex = Hex(&bytes[HEADER_BYTES..]).to_string();
    assert!(hex.contains(&image));
    assert_eq!(hex.replace(&image, "<image>"), GOLDEN_ACCEPT);
    let configuration = members().configuration;
    let promise = Body::Consensus {
        message: Message::Promise { ballot: BALLOT, chosen: anchor(5), configuration, after: anchor(6) },
        votes: vec![Vote { ballot: BALLOT, checksum: 9, kind: EntryKind::Swap(configuration) }],
        entries: Vec::new(),
        end: 0,
        members: Some(members()),
    };
    assert_eq!(Hex(&encode_group(&group(promise))[HEADER_BYTES..]).to_string(), GOLDEN_PROMISE);
    let (bytes, _) = encode_support(&support(), vec![commit(1)], 1200);
    assert_eq!(Hex(&bytes[HEADER_BYTES..]).to_string(), GOLDEN_SUPPORT);
}

const GOLDEN_ACCEPT: &str = "07070707000000000000004d00000000000000030000008200000000000000060000000000000001\
    00000000d4ffffff030000006b6579<image>dcffffff0300000001d6ffffff210000000700000000000000040000000100000002\
    00000000024d000000000000000300000004000000060000000000000009000000000000008001000000000000050000000000000\
    00000000000000000000000000000000000000000000000000000000000000000000000002dffffff0000000028ffffff01000000\
    75ffffff01000000efcdab896745230100000000000000000000000000000000000000000000000000";
const GOLDEN_PROMISE: &str = "4d00000000000000030000000900000000000000000000000000000002000000000500000001000\
    00002000000050000000000010301000000000b000000020002000000000c000000020005000000010d0000000200070000000000\
    000004000000010000000200000000014d00000000000000030000000500000000000000090000000000000040010000000000000\
    0000000050000000100000002000000050000000000010306000000000000000900000000000000800100000000000040ffffff01\
    0000006dffffff0000000065ffffff000000000000000000000000000000000000000001000000000500000044ffffff03000000";
const GOLDEN_SUPPORT: &str = "010000000000000004000000010000000200000001000000000000000900000000000000400000000000000003000000\
    010000000000000400010400000063000000000000000000000007000000b2ffffff01000000";

#[test]
fn truncated_and_corrupt_messages_never_panic() {
    let mut frames: Vec<Frame> =
        bodies().into_iter().map(|body| frame::open(encode_group(&group(body))).unwrap()).collect();
    frames.push(frame::open(encode_support(&support(), vec![commit(1)], 1200).0).unwrap());
    for whole in frames {
        for at in 0..whole.body.len() {
            for flip in [1u8, 2, 0x80, 0xFF] {
                let mut body = whole.body.to_vec();
                body[at] ^= flip;
                let _ = decode_message(&Frame { header: whole.header, body: body.into() });
            }
            let _ = decode_message(&Frame { header: whole.header, body: whole.body.slice(..at) });
        }
    }
}

#[test]
fn invalid_group_messages_are_rejected() {
    let place = ShardAddr { node: NodeId(1), shard: ShardId(0) };
    let descriptor =
        |member| ReplicaDescriptor { member: MemberId(member), kind: MemberKind::Storage, place };
    let of = |id_max, ids: &[u32]| Members {
        version: 1,
        id_max,
        descriptors: ids.iter().map(|&id| descriptor(id)).collect(),
    };
    let plain = wire::ConsensusMessage {
        message: Message::Probe { ballot: BALLOT },
        votes: &[],
        entries: &[],
        operations: &[],
        end: 0,
        members: None,
    };
    let chosen = anchor(5);
    let after = anchor(6);
    let configuration = members().configuration;
    let promise = Message::Promise { ballot: BALLOT, chosen, configuration, after };
    let mut impossible = configuration;
    impossible.id_max = MemberId(1);
    let swap = [Vote { ballot: BALLOT, checksum: 1, kind: EntryKind::Swap(impossible) }];
    let operation = |key| wire::Operation { key, image: None };
    let with = |members| wire::ConsensusMessage { members: Some(members), ..plain.clone() };
    let short = wire::Operation { key: b"key", image: Some(b"short") };
    let long = [1; 100_000];
    let entry = |operations| wire::Entry {
        slot: Slot(1),
        ballot: BALLOT,
        timestamp: Timestamp(1),
        chosen: Slot(0),
        operations,
        meta_flags: 0,
        note: b"",
    };
    let entries = |count, operations: Vec<_>| wire::ConsensusMessage {
        entries: vec![entry(count)].leak(),
        operations: operations.leak(),
        ..plain.clone()
    };
    let unknown =
        wire::ConsensusMessage { entries: &[wire::Entry { meta_flags: 4, ..entry(0) }], ..plain.clone() };
    let cases = [
        ("a promise without members", wire::ConsensusMessage { message: promise, ..plain.clone() }),
        (
            "a promise with other members",
            wire::ConsensusMessage { message: promise, ..with(of(5, &[1, 2, 5])) },
        ),
        ("a swap to members that cannot be", wire::ConsensusMessage { votes: &swap, ..plain.clone() }),
        ("no members", with(of(3, &[]))),
        ("four members", with(of(9, &[1, 2, 3, 4]))),
        ("a member twice", with(of(9, &[1, 1]))),
        ("a number above the greatest", with(of(1, &[1, 2]))),
        ("an operation of no entry", entries(0, vec![operation(b"key")])),
        ("an entry without its operations", entries(u32::MAX, vec![])),
        ("a note of a later version", unknown),
        ("an empty key", entries(1, vec![operation(b"")])),
        ("a long key", entries(1, vec![operation(&long)])),
        ("an item shorter than its header", entries(1, vec![short])),
    ];
    let head = wire::GroupHead {
        partition: PartitionId(1),
        generation: Generation(1),
        from: MemberId(1),
        to: MemberId(2),
    };
    for (name, agreement) in cases {
        let message = wire::Group { head, body: wire::GroupBody::Consensus(agreement) };
        let frame = frame::open(encode(&message, 0, 0)).unwrap();
        assert!(decode_message(&frame).is_err(), "{name}");
    }
}

#[global_allocator]
static ALLOCATOR: evenkeel_host::memory::CountingAllocator = evenkeel_host::memory::CountingAllocator;
