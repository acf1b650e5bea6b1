//! Order, shares and limits of a link's queue.

use super::*;
use crate::batcher::tests::{accept, vote};
use crate::chunks::{CHUNKS_IN_FLIGHT_BYTES_MAX, Incoming};
use crate::codec_tests::{anchor, group, put};
use crate::decode_frame;
use crate::message::Chunk;
use evenkeel_host::memory::allocations;
use evenkeel_partition::{CoreMessage, SnapshotPiece};
use evenkeel_wire::{FrameDecoder, decode, frame};

const SECOND_NS: u64 = 1_000_000_000;

/// A saturated link of 20 Mbit/s.
fn narrow() -> Scheduler {
    Scheduler { bytes_per_second: 2_500_000, is_blocked: true, ..Scheduler::default() }
}

fn fast() -> Scheduler {
    Scheduler { bytes_per_second: 1 << 30, ..Scheduler::default() }
}

fn offer(link: &mut Scheduler, table: u64, message: GroupMessage) -> Offer {
    link.offer(TableId(table), &message, || 0)
}

/// A piece of the snapshot of group 7.
fn piece(number: u64) -> GroupMessage {
    let items = vec![put(b"key", 100_000)];
    group(Body::Piece(SnapshotPiece { base: anchor(5), number, items, delta: None, last: None }))
}

/// Sends everything at one second. Returns each message's group and first slot, in the order of arrival.
fn drain(link: &mut Scheduler) -> Vec<(u64, u64)> {
    let mut incoming = Incoming::default();
    let mut bulk = FrameDecoder::default();
    let mut parts = Vec::new();
    let mut arrived = Vec::new();
    while link.turn(SECOND_NS, &mut parts) {
        for part in parts.drain(..) {
            let mut whole = None;
            match part {
                Part::Message(message) => arrived.push(CoreMessage::Group(message)),
                Part::Chunk(bytes) => {
                    whole = incoming.push(decode::<Chunk>(&frame::open(bytes).unwrap()).unwrap()).unwrap();
                }
                Part::Bulk(bytes) => bulk.push(bytes, |bytes| whole = frame::open(bytes).ok()).unwrap(),
            }
            if let Some(frame) = &whole {
                decode_frame(frame, &mut arrived).unwrap();
            }
        }
        link.window.ack(incoming.due_ack().unwrap_or(0), 0);
    }
    assert!(link.bytes() == 0 && link.queues.is_empty() && link.table_bytes.is_empty());
    let name = |message: &CoreMessage| match message {
        CoreMessage::Group(message) => (message.partition.0, slots(message).map_or(0, |all| all.start().0)),
        _ => unreachable!(),
    };
    arrived.iter().map(name).collect()
}

#[test]
fn a_link_with_room_passes_small_messages_without_allocating() {
    let mut link = fast();
    let message = accept(2, 1, 60_000);
    assert_eq!(offer(&mut link, 1, accept(1, 1, CHUNK_BYTES)), Offer::Queued);
    let before = allocations();
    assert_eq!(link.offer(TableId(1), &message, || unreachable!()), Offer::Immediate);
    assert_eq!(allocations(), before);
}

#[test]
fn votes_and_small_entries_get_ahead_of_other_groups_large_ones() {
    let mut link = narrow();
    let mut parts = Vec::new();
    offer(&mut link, 1, accept(1, 1, 100_000));
    link.turn(0, &mut parts);
    assert_eq!(offer(&mut link, 1, vote(2, 1)), Offer::Immediate);
    assert_eq!(offer(&mut link, 1, vote(1, 1)), Offer::Queued);
    assert_eq!(offer(&mut link, 1, accept(3, 1, 1000)), Offer::Queued);
    link.turn(0, &mut parts);
    assert!(matches!(&parts[..], [Part::Chunk(chunk), Part::Message(_)] if chunk.len() < 6000));
}

#[test]
fn messages_of_all_sizes_and_many_tables_arrive_in_their_groups_order() {
    for mut link in [narrow(), fast()] {
        let groups = 0..4 * CHUNKED_MESSAGES_MAX as u64;
        for (slot, bytes) in (1..).zip([70_000, 5, CHUNK_BYTES, 150_000, 6, 6000]) {
            for id in groups.clone() {
                assert_eq!(offer(&mut link, id / 2, accept(id, slot, bytes)), Offer::Queued);
            }
        }
        let arrived = drain(&mut link);
        for id in groups {
            assert!(arrived.iter().filter(|one| one.0 == id).map(|one| one.1).eq(1..=6));
        }
    }
}

#[test]
fn tables_and_snapshots_get_equal_shares_whatever_their_number_of_groups() {
    let mut link = narrow();
    for number in 1..=16 {
        offer(&mut link, 1, accept(100 + number, 1, 100_000));
        offer(&mut link, 2, accept(2, number, 100_000));
        offer(&mut link, 1, piece(number));
    }
    assert_eq!([1, 2, 3].map(|table| link.backlog(TableId(table)).as_millis() / 100), [19, 19, 0]);
    let first = &drain(&mut link)[..24];
    assert_eq!([2, 7].map(|id| first.iter().filter(|one| one.0 == id).count()), [8, 8]);
}

#[test]
fn an_entry_counts_as_delayed_until_it_has_left() {
    let mut link = narrow();
    let id = PartitionId(1);
    offer(&mut link, 1, accept(1, 2, 100_000));
    assert_eq!([1, 2, 3].map(|slot| link.has_delayed(id, Slot(slot), SECOND_NS)), [false, true, false]);
    drain(&mut link);
    assert!(link.has_delayed(id, Slot(2), SECOND_NS - 1) && !link.has_delayed(id, Slot(2), SECOND_NS));
}

#[test]
fn a_repeated_piece_is_dropped_only_while_the_original_is_queued() {
    let mut link = narrow();
    for _ in 0..2 {
        for number in [1, 2, 1, 2] {
            offer(&mut link, 1, piece(number));
        }
        assert_eq!(drain(&mut link).len(), 2);
    }
}

#[test]
fn unacknowledged_chunks_stay_within_the_window() {
    let mut link = fast();
    let window = CHUNKS_IN_FLIGHT_BYTES_MAX as usize;
    offer(&mut link, 1, accept(1, 1, 4 * window));
    // A receiver that claims too much gets no more than the window.
    for (acked_bytes, expected) in [(0, window), (CHUNK_BYTES as u64, CHUNK_BYTES), (u64::MAX, window)] {
        let mut parts = Vec::new();
        link.window.ack(acked_bytes, 0);
        while link.turn(0, &mut parts) {}
        assert_eq!(parts.len() * CHUNK_BYTES, expected);
    }
}

#[test]
fn a_full_queue_stays_bounded_and_still_takes_a_quiet_tables_entries() {
    let mut link = Scheduler { is_blocked: true, ..fast() };
    for message in [accept(1, 1, 1 << 20), accept(1, 2, 1000)] {
        while link.offer(TableId(1), &message, || 0) == Offer::Queued {
            assert!(link.bytes() <= QUEUE_BYTES_MAX);
        }
    }
    assert_eq!(offer(&mut link, 2, accept(2, 1, 1000)), Offer::Queued);
    assert!(link.backlog(TableId(1)) == Duration::MAX && link.backlog(TableId(2)).as_millis() == 0);
}
