//! A rejection that SDKs do not retry holds for all attempts of a request.

use super::*;
use crate::harness::holds_unless;
use evenkeel_partition::AttemptKind::{self, First, Retry};
use evenkeel_partition::{RequestToken, WriteOptions, Written};

fn increment(world: &mut World, sequence: u64, kind: AttemptKind) -> Result<Written, WriteError> {
    let token = Some(RequestToken { session: 9, sequence, lowest: 0 });
    let options = WriteOptions { token, attempt: kind, ..WriteOptions::default() };
    let leader = world.leader();
    let partition = world.partition(leader);
    world.run(5 * SECOND, async move { add_one(&partition, &[11], options).await }).unwrap()
}

fn lock(world: &mut World, leader: usize) {
    let message = Message::new(world, 1, false, [Put(11, "locked".into())]);
    assert!(matches!(prepare(world, leader, &message), Ok(PrepareOutcome::Ready(_))));
}

fn cancel(world: &mut World, message: &Message) -> PrepareOutcome {
    let leader = world.leader();
    let (partition, request, call) = (world.partition(leader), message.request, message.call);
    let cancelling = async move { partition.transactions().cancel_call(&[11], request, call).await };
    world.run(5 * SECOND, cancelling).unwrap().unwrap()
}

#[test]
fn the_retry_of_an_applied_write_succeeds_although_its_item_is_locked() {
    holds_unless(&[mutants::CONFLICT_NOT_FINAL], |mutants| {
        let (mut world, leader) = with_mutants(mutants);
        let slot = increment(&mut world, 1, First).unwrap().slot;
        lock(&mut world, leader);
        [Retry, First]
            .iter()
            .all(|&kind| increment(&mut world, 1, kind).is_ok_and(|written| written.slot == slot))
    });
}

#[test]
fn the_conflict_of_a_retry_is_final_and_that_of_a_first_attempt_logs_nothing() {
    holds_unless(&[mutants::CONFLICT_NOT_FINAL], |mutants| {
        let (mut world, leader) = with_mutants(mutants);
        lock(&mut world, leader);
        world.pass(SECOND);
        let end = world.partition(leader).report().end;
        assert!(matches!(increment(&mut world, 1, First), Err(WriteError::Conflict)));
        assert_eq!(world.partition(leader).report().end, end);
        assert!(matches!(increment(&mut world, 2, Retry), Err(WriteError::Conflict)));
        finish(&mut world, leader, 1, false);
        world.crash(leader);
        let is_final = matches!(increment(&mut world, 2, First), Err(WriteError::Conflict));
        increment(&mut world, 1, Retry).expect("its first attempt has left no marker");
        is_final
    });
}

#[test]
fn a_cancelled_call_never_commits_and_its_token_serves_a_new_call() {
    for is_alone in [true, false] {
        let (mut world, leader) = World::with_leader(3);
        let late = Message { has_first: true, ..Message::new(&world, 1, is_alone, [Put(11, "late".into())]) };
        for _ in 0..2 {
            assert!(matches!(cancel(&mut world, &late), PrepareOutcome::Refused(_)));
        }
        world.crash(leader);
        let leader = world.leader();
        assert_eq!(faults(prepare(&mut world, leader, &late)), [(FaultKind::None, None)]);
        assert_eq!(found(&mut world, leader, 11), None);
        let new = Message { call: 2, ..Message::new(&world, 1, true, [Put(11, "new".into())]) };
        assert!(matches!(prepare(&mut world, leader, &new), Ok(PrepareOutcome::Done(_))));
        assert_eq!(found(&mut world, leader, 11).as_deref(), Some("new"));
    }
}

#[test]
fn a_call_that_is_prepared_or_committed_cannot_be_cancelled() {
    let (mut world, leader) = World::with_leader(3);
    let first = Message { has_first: true, ..Message::new(&world, 1, false, [Put(11, "first".into())]) };
    assert!(matches!(prepare(&mut world, leader, &first), Ok(PrepareOutcome::Ready(_))));
    assert!(matches!(cancel(&mut world, &first), PrepareOutcome::InProgress));
    finish(&mut world, leader, 1, true);
    assert!(matches!(cancel(&mut world, &first), PrepareOutcome::AlreadyCommitted));
}

#[test]
fn a_split_keeps_the_cancellation_of_a_call() {
    let (mut world, leader) = World::with_leader(3);
    let late = Message::new(&world, 1, true, [Put(11, "late".into())]);
    assert!(matches!(cancel(&mut world, &late), PrepareOutcome::Refused(_)));
    let is_split = begin_split(&world, leader);
    for (child, key) in children(&mut world, &is_split).into_iter().zip([11, 16]) {
        let late = Message { intents: vec![Put(key, "late".into())], ..late.clone() };
        let outcome = world.run(5 * SECOND, async move { send(&child, &late).await }).unwrap();
        assert_eq!(faults(outcome), [(FaultKind::None, None)]);
    }
}
