//! Different writes with one token, as clones of a machine snapshot send them, through a core's service.

use super::splits::split;
use super::world::{Front, GENERATION, ID, World, count_of, half, item, number, place, text_is};
use crate::harness::{SECOND, holds_unless};
use evenkeel_expression::{Action, Path, Update};
use evenkeel_host::Mutant;
use evenkeel_partition::mutants;
use evenkeel_storage::LOG_VERSION_MIN;
use evenkeel_wire::message::{self as wire, Attempt, WriteOptions, WriteToken};
use evenkeel_wire::{Cause, Frame, Kind, Message, Refusal, decode};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot::Receiver;

const TIMEOUT: Duration = Duration::from_secs(5);
const TOKEN: WriteToken = WriteToken { session: 7, sequence: 3, lowest: 3 };
const KEY: &[u8] = &[11];

fn options(attempt: Attempt) -> WriteOptions<'static> {
    WriteOptions { attempt, ..WriteOptions::default() }
}

fn add(front: &Front, amount: u64, attempt: Attempt) -> Receiver<Frame> {
    let actions = vec![Action::Add(Path::attribute("count"), number(amount))];
    let update = wire::Update {
        partition: ID,
        generation: GENERATION,
        options: options(attempt),
        key: KEY,
        key_item: &item("key"),
        program: &Update { operands: Vec::new(), actions }.encode(),
    };
    front.send(&update, TIMEOUT)
}

fn wait(world: &mut World, response: Receiver<Frame>) -> Frame {
    world.run(TIMEOUT, response).unwrap().unwrap()
}

fn slot(world: &mut World, response: Receiver<Frame>) -> u64 {
    let response = wait(world, response);
    assert_eq!(response.header.kind, Kind::Written as u16, "{:?}", Refusal::read(&response));
    decode::<wire::Written>(&response).unwrap().slot.0.into()
}

/// Sends different writes with one token at once. Each differs from an earlier one in only one part.
fn send_different(front: &Front, attempt: Attempt) -> Vec<Receiver<Frame>> {
    let put = |key: &[u8], text: &str, options| {
        let put = wire::Put { partition: ID, generation: GENERATION, options, key, item: &item(text) };
        front.send(&put, TIMEOUT)
    };
    let plain = options(attempt);
    let condition = text_is("b");
    vec![
        put(&[12], "a", plain),
        put(&[13], "a", plain),
        put(&[13], "b", plain),
        put(&[13], "b", WriteOptions { condition: Some(&condition), ..plain }),
        put(&[13], "b", WriteOptions { return_old: true.into(), ..plain }),
        front.send(
            &wire::Delete { partition: ID, generation: GENERATION, options: plain, key: &[12] },
            TIMEOUT,
        ),
        add(front, 1, attempt),
        add(front, 10, attempt),
    ]
}

fn start(world: &mut World) -> (usize, Rc<Front>) {
    let leader = world.leader();
    (leader, Front::start(world, leader))
}

/// Has a member report the WAL version of the previous release, or else none.
fn set_old_member(world: &World, core: Option<usize>) {
    world.network.wal_version.set(core.map(|core| (place(core), LOG_VERSION_MIN)));
}

#[test]
fn different_writes_with_one_token_are_each_applied_once() {
    holds_unless(&[mutants::TOKEN_NOT_BOUND], |mutants| {
        let mut world = World::new(1, 1 << 20);
        world.runtime.set_mutants(mutants);
        let slots = |world: &mut World, front: &Front, attempt| {
            Vec::from_iter(send_different(front, attempt).into_iter().map(|response| slot(world, response)))
        };
        let (leader, front) = start(&mut world);
        let first = slots(&mut world, &front, Attempt::First(TOKEN));
        world.crash(leader);
        let (_, front) = start(&mut world);
        let retried = slots(&mut world, &front, Attempt::Again(TOKEN));
        BTreeSet::from_iter(&first).len() == first.len() && retried == first
    });
}

#[test]
fn the_rejection_of_one_write_does_not_reject_another() {
    let mut world = World::new(2, 1 << 20);
    let (_, front) = start(&mut world);
    let condition = text_is("never");
    let options = WriteOptions { condition: Some(&condition), ..options(Attempt::Again(TOKEN)) };
    let failed =
        front.send(&wire::Delete { partition: ID, generation: GENERATION, options, key: KEY }, TIMEOUT);
    assert_eq!(wait(&mut world, failed).header.kind, Kind::ConditionFailed as u16);
    slot(&mut world, add(&front, 1, Attempt::Again(TOKEN)));
}

/// Whether an increment is applied once if it is retried while it is pending, and again after a split. Only its first
/// attempt, or only its retries, find a leader that binds tokens.
fn is_applied_once(binds_first: bool, mutants: &'static [Mutant]) -> bool {
    let mut world = World::new(3, 1 << 20);
    world.runtime.set_mutants(mutants);
    let (leader, front) = start(&mut world);
    world.pass(SECOND);
    let old_member = (leader + 1) % 3;
    set_old_member(&world, (!binds_first).then_some(old_member));
    let first = add(&front, 1, Attempt::First(TOKEN));
    set_old_member(&world, binds_first.then_some(old_member));
    let while_pending = add(&front, 1, Attempt::Again(TOKEN));
    let is_same = slot(&mut world, first) == slot(&mut world, while_pending);
    split(&mut world, leader);
    let child = half(&mut world, 0);
    let leads_child =
        |core: &usize| world.shard(*core).children(ID).first().is_some_and(|child| child.serves());
    let front = Front::start(&world, (0..3).find(leads_child).unwrap());
    slot(&mut world, add(&front, 1, Attempt::Again(TOKEN)));
    let stored = world.run(SECOND, async move { child.get(KEY).await }).unwrap();
    is_same && count_of(&stored.unwrap().unwrap()) == 1
}

#[test]
fn a_retry_finds_its_first_attempt_under_either_form_of_its_token() {
    holds_unless(&[mutants::ONE_TOKEN_FORM_SEARCHED], |mutants| is_applied_once(false, mutants));
    holds_unless(&[mutants::ONE_TOKEN_FORM_SEARCHED], |mutants| is_applied_once(true, mutants));
}

#[test]
fn a_token_is_logged_unchanged_while_a_member_may_run_the_previous_release() {
    let mut world = World::new(4, 1 << 20);
    let (leader, front) = start(&mut world);
    set_old_member(&world, Some((leader + 1) % 3));
    let written = slot(&mut world, add(&front, 1, Attempt::First(TOKEN)));
    // Without `lowest`, a token is looked up as that release does.
    let unbound = Attempt::Again(WriteToken { lowest: 0, ..TOKEN });
    assert_eq!(slot(&mut world, add(&front, 1, unbound)), written);
}

#[test]
fn a_bound_token_is_rejected_when_it_is_acknowledged_or_comes_without_its_write() {
    fn assert_invalid(world: &mut World, front: &Front, request: &impl Message) {
        let response = wait(world, front.send(request, TIMEOUT));
        assert_eq!(Refusal::read(&response).unwrap().cause(), Some(Cause::Invalid));
    }
    let mut world = World::new(5, 1 << 20);
    let (_, front) = start(&mut world);
    slot(&mut world, add(&front, 1, Attempt::First(TOKEN)));
    let late = options(Attempt::First(WriteToken { sequence: 2, lowest: 2, ..TOKEN }));
    assert_invalid(
        &mut world,
        &front,
        &wire::Delete { partition: ID, generation: GENERATION, options: late, key: KEY },
    );
    let options = options(Attempt::Again(TOKEN));
    assert_invalid(
        &mut world,
        &front,
        &wire::CancelWrite { partition: ID, generation: GENERATION, options, key: KEY },
    );
    assert_invalid(
        &mut world,
        &front,
        &wire::FindWrite { partition: ID, generation: GENERATION, options, key: KEY },
    );
}
