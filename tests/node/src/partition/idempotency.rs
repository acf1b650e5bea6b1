//! Writes retried with their token are applied once and return their first outcome.

use crate::harness::{SECOND, holds_unless};
use crate::partition::world::*;
use evenkeel_expression::ConditionView;
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::item::{ReturnContent, stored_item_bytes};
use evenkeel_model::{AttributeValue, Attributes, encode_item};
use evenkeel_partition::AttemptKind::{self, First, Retry, SharedFirst, Unnumbered};
use evenkeel_partition::{Change, Outcome, RequestToken, WriteError, WriteOptions, Written, mutants};
use std::cell::RefCell;
use std::rc::Rc;

fn token(sequence: u64) -> RequestToken {
    RequestToken { session: 9, sequence, lowest: 0 }
}

#[test]
fn a_repeated_write_is_applied_once_and_gives_the_first_outcome() {
    let mut world = World::new(5, 0);
    let first = world.leader();
    let repeat = |world: &mut World, core: usize, sequence| {
        let partition = world.partition(core);
        world.run(5 * SECOND, async move { count_up(&partition, &[11], token(sequence)).await })
    };
    let answers: Rc<RefCell<Vec<u64>>> = Rc::default();
    for _ in 0..3 {
        let (partition, answers) = (world.partition(first), answers.clone());
        world.runtime.spawn(async move {
            let count = count_up(&partition, &[11], token(1)).await.unwrap();
            answers.borrow_mut().push(count);
        });
    }
    assert!(world.until(SECOND, |_| answers.borrow().len() == 3));
    assert_eq!(*answers.borrow(), [1, 1, 1], "also while the first one is under way");
    assert_eq!(repeat(&mut world, first, 2).unwrap().unwrap(), 2);
    assert_eq!(repeat(&mut world, first, 1).unwrap().unwrap(), 1);
    // After a failover, and after one to a member that copied a snapshot.
    let behind = (first + 1) % 3;
    world.crash(behind);
    for sequence in 3..=5 {
        assert_eq!(repeat(&mut world, first, sequence).unwrap().unwrap(), sequence);
    }
    world.start(behind);
    world.settle(&[0, 1, 2]);
    assert!(world.network.snapshots.get() > 0);
    world.crash(first);
    let second = world.leader();
    for sequence in 1..=5 {
        assert_eq!(repeat(&mut world, second, sequence).unwrap().unwrap(), sequence);
    }
    world.start(first);
    world.settle(&[0, 1, 2]);
    let old = world.leader();
    world.partition(old).transfer(Some(descriptor(behind).member));
    world.pass(SECOND);
    let third = world.leader();
    assert_eq!(repeat(&mut world, third, 4).unwrap().unwrap(), 4);
    // And after all have crashed.
    (0..3).for_each(|core| world.crash(core));
    (0..3).for_each(|core| world.start(core));
    let last = world.leader();
    assert_eq!(repeat(&mut world, last, 3).unwrap().unwrap(), 3);
    assert_eq!(repeat(&mut world, last, 6).unwrap().unwrap(), 6);
}

/// Creates 64 items of 100 KiB, increments each with these options, and retries. Returns the retries' responses.
fn repeat_updates_of_large_items(
    world: &mut World,
    wanted: ReturnContent,
) -> Vec<Result<Written, WriteError>> {
    let leader = world.leader();
    let partition = world.partition(leader);
    let text = AttributeValue::S("x".repeat(100 << 10));
    let item = encode_item(&Attributes::from_iter([("count", AttributeValue::N(0.into())), ("text", text)]));
    let writes = async move {
        let options = |key: u8| {
            let token = RequestToken { session: 0xFEED, sequence: key.into(), lowest: 0 };
            WriteOptions {
                return_old: wanted,
                return_new: wanted,
                token: Some(token),
                ..WriteOptions::default()
            }
        };
        let mut answers = Vec::new();
        for key in 0..64 {
            partition.put(&[11, key], &item).await.unwrap();
            add_one(&partition, &[11, key], options(key)).await.unwrap();
        }
        for key in 0..64 {
            let options = WriteOptions { attempt: Retry, ..options(key) };
            answers.push(add_one(&partition, &[11, key], options).await);
            let stored = partition.get(&[11, key]).await.unwrap().unwrap();
            assert_eq!(count_of(&stored), 1, "added twice to item {key}");
        }
        answers
    };
    world.run(60 * SECOND, writes).unwrap()
}

#[test]
fn unanswered_updates_of_large_items_are_made_once_however_many_there_are() {
    let mut world = World::new(7, 1 << 20);
    let answers = repeat_updates_of_large_items(&mut world, ReturnContent::Item);
    let is_forgotten = |answer: &Result<_, _>| matches!(answer, Err(WriteError::Forgotten));
    let forgotten = answers.iter().take_while(|answer| is_forgotten(answer)).count();
    assert!((1..64).contains(&forgotten), "{forgotten} get an unknown outcome");
    let (old, new) = (|answer: &Written| answer.old.clone(), |answer: &Written| answer.new.clone());
    for answer in &answers[forgotten..] {
        let reported = [old, new].map(|of| count_of(&of(answer.as_ref().unwrap()).unwrap()));
        assert_eq!(reported, [0, 1]);
    }
}

#[test]
fn size_only_outcomes_are_all_retained() {
    let mut world = World::new(8, 1 << 20);
    let answers = repeat_updates_of_large_items(&mut world, ReturnContent::Size);
    for answer in answers.into_iter().map(Result::unwrap) {
        for reported in [answer.old.unwrap(), answer.new.unwrap()] {
            assert!(
                reported.len() < 100 && stored_item_bytes(&reported) > 100 << 10,
                "{} bytes",
                reported.len()
            );
        }
    }
}

#[test]
fn a_leader_that_has_a_write_only_from_a_snapshot_does_not_repeat_it() {
    holds_unless(&[mutants::TOKENS_LOST_IN_SNAPSHOT], |mutants| {
        let mut world = World::new(5, 0);
        world.runtime.set_mutants(mutants);
        let increment = |world: &mut World, core, sequence| {
            let partition = world.partition(core);
            world
                .run(5 * SECOND, async move { count_up(&partition, &[11], token(sequence)).await })
                .unwrap()
                .unwrap()
        };
        let leader = world.leader();
        let behind = (leader + 1) % 3;
        world.crash(behind);
        (1..=3).for_each(|sequence| assert_eq!(increment(&mut world, leader, sequence), sequence));
        world.start(behind);
        world.settle(&[0, 1, 2]);
        world.pass(5 * SECOND);
        world.partition(leader).transfer(Some(descriptor(behind).member));
        assert!(world.until(5 * SECOND, |world| world.partition(behind).serves()));
        increment(&mut world, behind, 2) == 2
    });
}

fn attempt(sequence: u64, kind: AttemptKind) -> WriteOptions<'static> {
    WriteOptions { token: Some(token(sequence)), attempt: kind, ..WriteOptions::default() }
}

/// A group that keeps 16 outcomes.
fn evicting_world(mutants: &'static [evenkeel_host::Mutant]) -> World {
    let world = World::tuned(5, 0, None, |_, core| core.outcomes_bytes_max = 1024);
    world.runtime.set_mutants(mutants);
    world
}

fn increment(world: &mut World, sequence: u64, kind: AttemptKind) -> Result<Written, WriteError> {
    let leader = world.leader();
    let partition = world.partition(leader);
    world.run(5 * SECOND, async move { add_one(&partition, &[11], attempt(sequence, kind)).await }).unwrap()
}

#[test]
fn after_evictions_a_new_retry_succeeds_and_an_old_one_is_not_applied_again() {
    holds_unless(&[mutants::EVICTED_TOKENS_DROPPED], |mutants| {
        let mut world = evicting_world(mutants);
        let holds = |world: &mut World, unknown| {
            assert!(matches!(increment(world, 1, Retry), Err(WriteError::Forgotten)));
            increment(world, unknown, Retry).is_ok()
        };
        let first = world.leader();
        let behind = (first + 1) % 3;
        world.crash(behind);
        (1..=40).for_each(|sequence| drop(increment(&mut world, sequence, First).unwrap()));
        let on_leader = holds(&mut world, 101);
        world.start(behind);
        world.settle(&[0, 1, 2]);
        world.pass(5 * SECOND);
        assert!(world.network.snapshots.get() > 0);
        world.partition(first).transfer(Some(descriptor(behind).member));
        assert!(world.until(5 * SECOND, |world| world.partition(behind).serves()));
        let after_snapshot = holds(&mut world, 102);
        world.crash(behind);
        let after_failover = holds(&mut world, 103);
        world.start(behind);
        (0..3).for_each(|core| world.crash(core));
        (0..3).for_each(|core| world.start(core));
        on_leader && after_snapshot && after_failover && holds(&mut world, 104)
    });
}

#[test]
fn a_first_attempt_that_arrives_after_its_retry_was_evicted_is_not_applied() {
    fn holds(mutants: &'static [evenkeel_host::Mutant], lowest: u64, first: AttemptKind) -> bool {
        let mut world = evicting_world(mutants);
        let send = |world: &mut World, kind| {
            let (leader, token) = (world.leader(), RequestToken { session: 8, sequence: 1, lowest });
            let options = WriteOptions { token: Some(token), attempt: kind, ..WriteOptions::default() };
            let partition = world.partition(leader);
            world.run(5 * SECOND, async move { add_one(&partition, &[11], options).await }).unwrap()
        };
        let slot = send(&mut world, Retry).unwrap().slot;
        (2..=40).all(|sequence| {
            increment(&mut world, sequence, First).unwrap();
            match send(&mut world, first) {
                Ok(written) => written.slot == slot,
                Err(error) => matches!(error, WriteError::Forgotten),
            }
        })
    }
    // An SDK's request, and a native client's last write to this partition.
    holds_unless(&[mutants::RETRY_NOT_MARKED], |mutants| holds(mutants, 0, SharedFirst));
    holds_unless(&[mutants::MARKER_IGNORED], |mutants| holds(mutants, 0, SharedFirst));
    holds_unless(&[mutants::RETRY_NOT_MARKED], |mutants| holds(mutants, 1, First));
}

#[test]
fn a_rejected_retry_is_final_for_its_delayed_first_attempt() {
    holds_unless(&[mutants::RETRY_NOT_MARKED], |mutants| {
        let mut world = evicting_world(mutants);
        // Returns the holder that made the condition fail.
        let take_lock = |world: &mut World, core, kind| {
            let partition = world.partition(core);
            let write = async move {
                let program = text_is("free");
                let condition = Some(ConditionView::check(&program).unwrap());
                let options = WriteOptions { condition, return_old_on_failure: true, ..attempt(1, kind) };
                match partition.write(&[12], Change::Put(&item("mine")), options).await.unwrap() {
                    Outcome::ConditionFailed { old, .. } => Some(text(&old.unwrap())),
                    Outcome::Written(_) => None,
                }
            };
            world.run(5 * SECOND, write).unwrap()
        };
        let first = world.leader();
        put(&mut world, first, 12, "theirs").unwrap().unwrap();
        assert_eq!(take_lock(&mut world, first, Retry).as_deref(), Some("theirs"));
        let partition = world.partition(first);
        let not_a_number = encode_item(&Attributes::from_iter([("count", AttributeValue::Bool(true))]));
        world.run(5 * SECOND, async move { partition.put(&[11], &not_a_number).await }).unwrap().unwrap();
        for _ in 0..2 {
            assert!(matches!(increment(&mut world, 2, Retry), Err(WriteError::Update(_))));
        }
        world.crash(first);
        let second = world.leader();
        [11, 12].into_iter().for_each(|key| put(&mut world, second, key, "free").unwrap().unwrap());
        take_lock(&mut world, second, First).as_deref() == Some("theirs")
            && get(&mut world, second, 12).flatten().as_deref() == Some("free")
            && increment(&mut world, 2, First).is_err()
    });
}

#[test]
fn a_cancellation_finds_an_applied_write_and_stops_any_other_for_good() {
    holds_unless(&[mutants::CONFLICT_NOT_FINAL], |mutants| {
        let mut world = World::new(5, 0);
        world.runtime.set_mutants(mutants);
        let cancel = |world: &mut World, sequence| {
            let leader = world.leader();
            let partition = world.partition(leader);
            let cancelling = async move { partition.cancel_write(&[11], token(sequence), Retry).await };
            world.run(5 * SECOND, cancelling).unwrap().unwrap().map(|written| written.slot)
        };
        let applied = increment(&mut world, 1, First).unwrap().slot;
        assert_eq!(cancel(&mut world, 2), None);
        let first = world.leader();
        world.crash(first);
        assert_eq!(cancel(&mut world, 2), None);
        cancel(&mut world, 1) == Some(applied)
            && [First, SharedFirst, Unnumbered, Retry]
                .into_iter()
                .all(|kind| matches!(increment(&mut world, 2, kind), Err(WriteError::Conflict)))
    });
}

/// Sends attempts with one token at once, so that each finds the earlier ones pending. Returns the slots of their outcomes.
fn race(world: &mut World, sequence: u64, kinds: &'static [AttemptKind]) -> Vec<u64> {
    let leader = world.leader();
    let partition = world.partition(leader);
    let racing = async move {
        let written =
            all(kinds.iter().map(|&kind| add_one(&partition, &[11], attempt(sequence, kind)))).await;
        written.into_iter().map(|written| written.unwrap().slot.0).collect()
    };
    world.run(5 * SECOND, racing).unwrap()
}

#[test]
fn calls_that_share_a_token_are_all_applied() {
    holds_unless(&[mutants::FIRST_ATTEMPT_DEDUPLICATED], |mutants| {
        let mut world = evicting_world(mutants);
        let mut slots = race(&mut world, 1, &[SharedFirst; 4]);
        slots.extend(race(&mut world, 1, &[SharedFirst]));
        assert_eq!(race(&mut world, 1, &[Retry]), slots[4..], "a retry gets the newest outcome");
        slots.sort_unstable();
        slots.dedup();
        slots.len() == 5
    });
}

#[test]
fn a_shared_first_attempt_obeys_a_pending_marker() {
    holds_unless(&[mutants::MARKER_IGNORED], |mutants| {
        let slots = race(&mut evicting_world(mutants), 1, &[Retry, SharedFirst]);
        slots[0] == slots[1]
    });
}

#[test]
fn an_unnumbered_attempt_is_deduplicated_and_not_suspected_of_a_dropped_fingerprint() {
    // Every retry with an unknown token is then told that it may have been applied.
    let mut world = evicting_world(&[mutants::EVICTED_TOKENS_DROPPED]);
    (1..=40).for_each(|sequence| drop(increment(&mut world, sequence, Unnumbered).unwrap()));
    assert!(matches!(increment(&mut world, 41, Retry), Err(WriteError::Forgotten)));
    let slots = race(&mut world, 42, &[Unnumbered; 2]);
    assert_eq!(race(&mut world, 42, &[Unnumbered; 2]), slots);
    assert_eq!(slots[0], slots[1]);
    let leader = world.leader();
    let partition = world.partition(leader);
    let cancelling = async move { partition.cancel_write(&[11], token(43), Unnumbered).await };
    assert!(world.run(5 * SECOND, cancelling).unwrap().unwrap().is_none());
}

#[test]
fn a_look_up_finds_an_applied_write_and_stops_no_other() {
    let mut world = World::new(5, 0);
    let leader = world.leader();
    let find = |world: &mut World, sequence| {
        let partition = world.partition(leader);
        let finding =
            async move { partition.find_write(&[11], Change::Delete, &attempt(sequence, Retry)).await };
        world.run(20 * SECOND, finding)
    };
    let slot = increment(&mut world, 1, SharedFirst).unwrap().slot;
    assert!(matches!(find(&mut world, 1), Some(Ok(Some(Outcome::Written(found)))) if found.slot == slot));
    assert!(matches!(find(&mut world, 2), Some(Ok(None))));
    increment(&mut world, 2, Retry).unwrap();
    world.cut_off(leader, true);
    world.pass(5 * SECOND);
    assert!(!matches!(find(&mut world, 3), Some(Ok(_))), "another leader may have applied it");
}
