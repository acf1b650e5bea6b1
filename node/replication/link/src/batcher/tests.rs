//! The window, and the records of a frame.

use super::*;
use crate::codec_tests::{BALLOT, anchor, commit, entry, group, plain, put};
use crate::decode_frame;
use evenkeel_host::memory::allocations;
use evenkeel_model::Generation;
use evenkeel_partition::CoreMessage;
use evenkeel_storage::Entry;
use evenkeel_wire::Frame;

pub fn accept(partition: u64, slot: u64, bytes: usize) -> GroupMessage {
    let generation = Generation(4);
    let chosen = Slot(slot - 1);
    let message = Message::Accept { ballot: BALLOT, generation, after: anchor(slot - 1), chosen };
    let entries = vec![Entry { ballot: BALLOT, chosen, ..entry(slot, vec![put(b"key", bytes)]) }];
    let body = Body::Consensus { message, votes: Vec::new(), entries, end: 9, members: None };
    GroupMessage { partition: PartitionId(partition), ..group(body) }
}

pub fn vote(partition: u64, slot: u64) -> GroupMessage {
    let message = Message::Accepted { ballot: BALLOT, upto: Slot(slot), epoch: 3 };
    GroupMessage { partition: PartitionId(partition), ..group(plain(message)) }
}

fn frame_of(messages: &[GroupMessage]) -> Frame {
    let mut batcher = Batcher::default();
    for message in messages {
        assert!(batcher.push(message));
    }
    frame::open(batcher.take(0).unwrap()).unwrap()
}

/// A batcher whose window is full of frames for partition 1, with an accept waiting.
fn blocked() -> Batcher {
    let mut batcher = Batcher::default();
    for slot in 0..WINDOW_FRAMES as u64 {
        batcher.push(&accept(1, 7 + slot, 100));
        assert_eq!(batcher.due_ns(), Some(0));
        batcher.take(5).unwrap();
    }
    assert_eq!(batcher.due_ns(), None);
    batcher.push(&accept(2, 7, 100));
    assert_eq!(batcher.due_ns(), Some(5 + HOLD_NS));
    batcher
}

#[test]
fn the_messages_of_many_groups_share_a_frame_in_order() {
    let sent: Vec<_> = (1..=48).flat_map(|id| [accept(id, 7, 100), vote(id, 4), commit(id)]).collect();
    let mut received = Vec::new();
    decode_frame(&frame_of(&sent), &mut received).unwrap();
    let sent: Vec<_> = sent.into_iter().map(CoreMessage::Group).collect();
    assert_eq!(format!("{received:?}"), format!("{sent:?}"));
    assert_eq!([vote(1, 1), commit(1)].map(|message| frame_of(&[message]).body.len()), [49, 45]);
}

#[test]
fn only_a_vote_for_the_last_entry_of_a_frame_opens_the_window() {
    let mut batcher = blocked();
    for (vote, is_open) in [(vote(1, 6), false), (vote(3, 9), false), (vote(1, 7), true)] {
        batcher.observe(&vote);
        assert_eq!(batcher.due_ns() == Some(0), is_open, "{vote:?}");
    }
}

#[test]
fn a_vote_never_waits_for_the_window() {
    let mut batcher = blocked();
    batcher.push(&vote(5, 1));
    assert_eq!(batcher.due_ns(), Some(0));
}

#[test]
fn frames_without_a_vote_leave_the_window_with_a_later_one() {
    let mut batcher = blocked();
    batcher.take(5 + HOLD_NS).unwrap();
    batcher.observe(&vote(2, 7));
    assert!(batcher.unacknowledged.is_empty());
}

#[test]
fn a_commit_notice_waits_only_on_a_busy_link() {
    let mut batcher = Batcher::default();
    batcher.push(&commit(1));
    assert_eq!(batcher.due_ns(), Some(0));
    batcher.take(5).unwrap();
    batcher.push(&commit(2));
    assert_eq!(batcher.due_ns(), Some(5 + HOLD_NS));
    batcher.push(&accept(3, 7, 100));
    assert_eq!(batcher.due_ns(), Some(0));
}

#[test]
fn large_and_rare_messages_need_their_own_frames() {
    let mut batcher = Batcher::default();
    for message in
        [accept(1, 7, 70_000), group(Body::Damaged), group(plain(Message::Probe { ballot: BALLOT }))]
    {
        assert!(!batcher.push(&message));
    }
    assert_eq!(batcher.take(0), None);
}

#[test]
fn a_truncated_record_is_rejected_and_a_corrupt_one_causes_no_panic() {
    for message in [accept(1, 7, 40), vote(1, 7), commit(1)] {
        let Frame { header, body } = frame_of(&[message]);
        for at in 1..body.len() {
            assert!(decode_frame(&Frame { header, body: body.slice(..at) }, &mut Vec::new()).is_err());
            let mut corrupt = body.to_vec();
            corrupt[at] ^= 0xFF;
            let _ = decode_frame(&Frame { header, body: corrupt.into() }, &mut Vec::new());
        }
    }
}

#[test]
fn a_put_allocates_only_its_entry_list_key_and_item_from_core_to_core() {
    let message = accept(1, 7, 1000);
    let mut batcher = Batcher::default();
    let mut received = Vec::with_capacity(2);
    // The first round allocates reusable buffers.
    let [_, count] = [0, 1].map(|now_ns| {
        let before = allocations();
        batcher.push(&message);
        decode_frame(&frame::open(batcher.take(now_ns).unwrap()).unwrap(), &mut received).unwrap();
        allocations() - before
    });
    assert_eq!(count, 3);
}
