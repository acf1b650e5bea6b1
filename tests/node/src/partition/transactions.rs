//! Prepared writes are committed or discarded as decided, across leader changes.

mod full_disk;
mod retries;

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_expression::{Condition, ConditionView};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::streams::remnant_name;
use evenkeel_model::catalogue::{PlannedSplit, TableFeatures, TableRow};
use evenkeel_model::{AttributeValue, ItemView, PartitionId, Timestamp, encode_item};
use evenkeel_partition::{
    Action, Change, FaultKind, NotReady, Preparation, PrepareOutcome, ReadError, TransactionalRead,
    WriteError, mutants,
};
use std::cell::Cell;
use std::rc::Rc;

/// A transaction's action on the item with this key.
#[derive(Clone)]
enum Intent {
    Put(u8, String),
    Delete(u8),
    /// The item must have this text.
    Check(u8, &'static str),
}

use Intent::{Check, Delete, Put};

/// What a coordinator sends.
#[derive(Clone)]
struct Message {
    number: u128,
    time: u64,
    request: (u128, u64),
    is_alone: bool,
    has_first: bool,
    call: u64,
    intents: Vec<Intent>,
}

impl Message {
    /// The only one of a transaction, or one of several.
    fn new(world: &World, number: u128, is_alone: bool, intents: impl Into<Vec<Intent>>) -> Message {
        let (time, intents) = (world.runtime.wall_ns(), intents.into());
        Message { number, time, request: (number, 1), is_alone, has_first: is_alone, call: 1, intents }
    }
}

fn put_all(keys: impl Iterator<Item = u8>, text: &str) -> Vec<Intent> {
    keys.map(|key| Put(key, text.to_owned())).collect()
}

async fn send(partition: &TestPartition, message: &Message) -> Result<PrepareOutcome, WriteError> {
    let part = |intent: &Intent| match intent {
        Put(key, text) => ([*key], item(text)),
        Delete(key) => ([*key], Vec::new()),
        Check(key, text) => ([*key], Condition::equals("text", AttributeValue::S((*text).into())).encode()),
    };
    let parts: Vec<([u8; 1], Vec<u8>)> = message.intents.iter().map(part).collect();
    let actions = message.intents.iter().zip(&parts).map(|(intent, (key, bytes))| Action {
        key,
        change: match intent {
            Put(..) => Some(Change::Put(bytes)),
            Delete(_) => Some(Change::Delete),
            Check(..) => None,
        },
        condition: matches!(intent, Check(..)).then(|| ConditionView::check(bytes).unwrap()),
        return_old_on_failure: true,
    });
    let preparation = Preparation {
        transaction: message.number,
        time: Timestamp(message.time),
        is_alone: message.is_alone,
        request: message.request,
        has_first: message.has_first,
        call: Some(message.call),
        actions: actions.collect(),
    };
    partition.transactions().prepare(&preparation).await
}

fn prepare(world: &mut World, core: usize, message: &Message) -> Result<PrepareOutcome, WriteError> {
    let (partition, message) = (world.partition(core), message.clone());
    world.run(5 * SECOND, async move { send(&partition, &message).await }).expect("it is answered")
}

fn finish(world: &mut World, core: usize, number: u128, commits: bool) {
    let (partition, decided) = (world.partition(core), Timestamp(world.runtime.wall_ns()));
    let finished =
        world.run(5 * SECOND, async move { partition.transactions().finish(number, commits, decided).await });
    finished.expect("it is answered").unwrap();
}

fn read_together(
    world: &mut World,
    core: usize,
    keys: &'static [u8],
) -> Result<TransactionalRead, ReadError> {
    let partition = world.partition(core);
    let keys: Vec<&[u8]> = keys.chunks(1).collect();
    world
        .run(5 * SECOND, async move { partition.transactions().get_together(&keys).await })
        .expect("it is answered")
}

/// A group with these mutants enabled, and its leader.
fn with_mutants(mutants: &'static [Mutant]) -> (World, usize) {
    let mut world = World::new(11, 1 << 20);
    world.runtime.set_mutants(mutants);
    let leader = world.leader();
    world.settle(&[0, 1, 2]);
    (world, leader)
}

/// Splits the partition as soon as possible. The returned flag is set on completion.
fn begin_split(world: &World, leader: usize) -> Rc<Cell<bool>> {
    let (partition, is_split) = (world.partition(leader), Rc::new(Cell::new(false)));
    let (runtime, over) = (world.runtime.clone(), is_split.clone());
    world.runtime.spawn(async move {
        let plan = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
        while let Err(refused) = partition.splitter().split(&plan).await {
            assert!(matches!(refused, WriteError::Refused(_) | WriteError::NotReady(_)), "{refused:?}");
            runtime.sleep(SECOND / 10).await;
        }
        over.set(true);
    });
    is_split
}

/// Waits for a split to finish. Returns the children's leaders.
fn children(world: &mut World, is_split: &Cell<bool>) -> [Rc<TestPartition>; 2] {
    assert!(world.until(5 * SECOND, |_| is_split.get()));
    [0, 1].map(|at| half(world, at))
}

/// Each action's error, and the text of the item returned with it.
fn faults(refused: Result<PrepareOutcome, WriteError>) -> Vec<(FaultKind, Option<String>)> {
    match refused.unwrap() {
        PrepareOutcome::Refused(faults) => {
            faults.into_iter().map(|fault| (fault.kind, fault.old.as_deref().map(text))).collect()
        }
        other => panic!("it should be refused: {other:?}"),
    }
}

/// A key's value; `None` if there is no item.
fn found(world: &mut World, core: usize, key: u8) -> Option<String> {
    get(world, core, key).expect("a leader answers")
}

#[test]
fn a_transaction_in_one_partition_is_one_entry_and_is_made_once() {
    let (mut world, leader) = World::with_leader(3);
    let partition = world.partition(leader);
    let ten = Message::new(&world, 1, true, put_all(10..20, "a"));
    let end = partition.report().end;
    let done = prepare(&mut world, leader, &ten);
    assert!(matches!(&done, Ok(PrepareOutcome::Done(sizes)) if sizes.len() == 10), "{done:?}");
    assert_eq!(partition.report().end, end.next());
    assert!((10..20).all(|key| found(&mut world, leader, key).as_deref() == Some("a")));

    let again = prepare(&mut world, leader, &ten);
    assert!(matches!(again, Ok(PrepareOutcome::AlreadyCommitted)), "{again:?}");
    let other = prepare(&mut world, leader, &Message { request: (1, 2), ..ten });
    assert!(matches!(other, Ok(PrepareOutcome::OtherRequest)), "{other:?}");

    let unmet = Message::new(&world, 2, true, [Put(11, "b".into()), Check(12, "b"), Delete(13)]);
    let expected =
        [(FaultKind::None, None), (FaultKind::ConditionFailed, Some("a".into())), (FaultKind::None, None)];
    assert_eq!(faults(prepare(&mut world, leader, &unmet)), expected);
    assert_eq!(partition.report().end, end.next(), "nothing is written");
    let met = Message::new(&world, 3, true, [Put(11, "b".into()), Check(12, "a"), Delete(13)]);
    assert!(matches!(prepare(&mut world, leader, &met), Ok(PrepareOutcome::Done(_))));
    assert_eq!(
        [11, 12, 13].map(|key| found(&mut world, leader, key)),
        [Some("b".into()), Some("a".into()), None]
    );
    world.settle(&[0, 1, 2]);
}

#[test]
fn a_prepared_item_is_locked_and_unchanged_until_the_decision() {
    for (commits, expected) in [(true, [Some("new"), None]), (false, [Some("old"), Some("old")])] {
        let (mut world, leader) = World::with_leader(5);
        for key in [11, 12] {
            put(&mut world, leader, key, "old").unwrap().unwrap();
        }
        let message = Message::new(&world, 1, false, [Put(11, "new".into()), Delete(12), Check(13, "none")]);
        let refused = prepare(&mut world, leader, &message);
        assert_eq!(faults(refused)[2].0, FaultKind::ConditionFailed);
        let message = Message { intents: vec![Put(11, "new".into()), Delete(12)], ..message };
        for _ in 0..2 {
            let ready = prepare(&mut world, leader, &message);
            assert!(matches!(ready, Ok(PrepareOutcome::Ready(_))), "{ready:?}");
        }
        assert_eq!(
            [11, 12].map(|key| found(&mut world, leader, key)),
            [Some("old".into()), Some("old".into())]
        );
        assert!(matches!(put(&mut world, leader, 11, "x"), Some(Err(WriteError::Conflict))));
        assert!(matches!(read_together(&mut world, leader, &[13, 12]), Err(ReadError::Conflict)));
        let other = Message::new(&world, 2, true, [Put(13, "x".into()), Put(12, "x".into())]);
        let conflicts = [(FaultKind::None, None), (FaultKind::Conflict, None)];
        assert_eq!(faults(prepare(&mut world, leader, &other)), conflicts);

        finish(&mut world, leader, 1, commits);
        let together = read_together(&mut world, leader, &[11, 12]).unwrap();
        assert!(together.is_steady);
        let texts = together.items.iter().map(|(_, item)| item.as_deref().map(text));
        assert!(texts.eq(expected.map(|text| text.map(str::to_owned))));
        finish(&mut world, leader, 1, commits);
        assert!(matches!(prepare(&mut world, leader, &other), Ok(PrepareOutcome::Done(_))));
        world.settle(&[0, 1, 2]);
    }
}

#[test]
fn the_next_leader_knows_what_is_prepared() {
    for seed in seeds(6) {
        let mut world = World::new(seed, 1 << 20);
        let first = world.leader();
        put(&mut world, first, 11, "old").unwrap().unwrap();
        let message = Message::new(&world, 1, false, put_all(11..13, "new"));
        assert!(matches!(prepare(&mut world, first, &message), Ok(PrepareOutcome::Ready(_))));
        world.crash(first);
        let leader = world.leader();
        assert!(matches!(put(&mut world, leader, 12, "x"), Some(Err(WriteError::Conflict))));
        put(&mut world, leader, 13, "x").unwrap().unwrap();
        let partition = world.partition(leader);
        assert_eq!(
            partition
                .transactions()
                .open_transactions()
                .iter()
                .map(|(number, _)| *number)
                .collect::<Vec<_>>(),
            [1]
        );
        let waiting = partition.clone();
        let waited =
            world.run(10 * SECOND, async move { waiting.transactions().until_abandoned(5 * SECOND).await });
        waited.expect("five seconds are over").unwrap();
        assert!(partition.transactions().open_transactions()[0].1 >= 5_000_000_000);

        finish(&mut world, leader, 1, true);
        assert_eq!(
            [11, 12].map(|key| found(&mut world, leader, key)),
            [Some("new".into()), Some("new".into())]
        );
        assert!(partition.transactions().open_transactions().is_empty());
        world.start(first);
        world.settle(&[0, 1, 2]);
    }
}

#[test]
fn a_late_duplicate_prepares_nothing() {
    let mut world = World::new(7, 1 << 20);
    let mut leader = world.leader();
    let [committed, overtaken, slow] =
        [1, 2, 3].map(|number| Message::new(&world, number, false, put_all(11..13, "new")));
    assert!(matches!(prepare(&mut world, leader, &committed), Ok(PrepareOutcome::Ready(_))));
    finish(&mut world, leader, 1, true);
    finish(&mut world, leader, 2, false);
    put(&mut world, leader, 11, "newer").unwrap().unwrap();
    for late in [&committed, &overtaken] {
        let refused = prepare(&mut world, leader, late);
        assert!(matches!(refused, Ok(PrepareOutcome::OtherTime(_))), "{refused:?}");
    }
    // A merely slow prepare is not a late duplicate, whatever others have written meanwhile.
    assert!(matches!(prepare(&mut world, leader, &slow), Ok(PrepareOutcome::Ready(_))));
    finish(&mut world, leader, 3, false);

    world.crash(leader);
    leader = world.leader();
    let refused = prepare(&mut world, leader, &committed);
    let Ok(PrepareOutcome::OtherTime(above)) = refused else { panic!("{refused:?}") };
    let again = Message { number: 4, time: above.0 + 1, ..committed };
    assert!(matches!(prepare(&mut world, leader, &again), Ok(PrepareOutcome::Ready(_))));
    let ahead = Message { number: 5, time: again.time + 3_600_000_000_000, ..again };
    let ahead = Message { intents: put_all(14..15, "new"), request: (5, 1), ..ahead };
    assert!(
        matches!(prepare(&mut world, leader, &ahead), Ok(PrepareOutcome::OtherTime(_))),
        "by a wrong clock"
    );
}

#[test]
fn a_request_that_is_in_flight_is_not_begun_again() {
    let (mut world, leader) = World::with_leader(9);
    let first = Message { has_first: true, ..Message::new(&world, 1, false, put_all(11..12, "new")) };
    assert!(matches!(prepare(&mut world, leader, &first), Ok(PrepareOutcome::Ready(_))));
    let again = Message { number: 2, ..first };
    assert!(matches!(prepare(&mut world, leader, &again), Ok(PrepareOutcome::InProgress)));
    finish(&mut world, leader, 1, true);
    assert!(matches!(prepare(&mut world, leader, &again), Ok(PrepareOutcome::AlreadyCommitted)));
}

#[test]
fn a_partition_is_split_when_nothing_is_prepared() {
    let (mut world, leader) = with_mutants(&[]);
    let open = Message::new(&world, 2, false, put_all(11..12, "new"));
    assert!(matches!(prepare(&mut world, leader, &open), Ok(PrepareOutcome::Ready(_))));

    let is_split = begin_split(&world, leader);
    world.pass(SECOND);
    assert!(!is_split.get());
    let another = Message::new(&world, 3, false, put_all(12..13, "new"));
    let refused = prepare(&mut world, leader, &another);
    assert!(matches!(refused, Err(WriteError::NotReady(NotReady::ClosedToTransactions))), "{refused:?}");
    finish(&mut world, leader, 2, true);
    let [left, _] = children(&mut world, &is_split);
    let new = world.run(SECOND, async move { left.get(&[11]).await }).unwrap().unwrap();
    assert_eq!(new.as_deref().map(text).as_deref(), Some("new"));
}

#[test]
fn a_partition_becomes_a_remnant_when_nothing_is_prepared() {
    let (mut world, leader) = with_mutants(&[]);
    let open = Message::new(&world, 2, false, put_all(11..12, "new"));
    assert!(matches!(prepare(&mut world, leader, &open), Ok(PrepareOutcome::Ready(_))));

    let stored = table(3, TableFeatures::default());
    let live = TableRow::from_attributes(&ItemView::check(&stored).unwrap().to_attributes()).unwrap();
    let remnant = encode_item(&TableRow { name: remnant_name(&live), ..live }.to_attributes());
    let (sealing, partition) = (world.partition(leader), world.partition(leader));
    world.runtime.spawn(async move { sealing.changelog().update_features(&remnant).await.unwrap() });
    world.pass(SECOND);
    assert!(!partition.is_deleted());
    let another = Message::new(&world, 3, false, put_all(12..13, "new"));
    let refused = prepare(&mut world, leader, &another);
    assert!(matches!(refused, Err(WriteError::NotReady(NotReady::ClosedToTransactions))), "{refused:?}");
    finish(&mut world, leader, 2, true);
    assert!(world.until(SECOND, |_| partition.is_deleted()));
}

/// Commits a transaction prepared before a split request. Returns the item in the right child.
fn committed_around_a_split(mutants: &'static [Mutant]) -> Option<String> {
    let (mut world, leader) = with_mutants(mutants);
    let open = Message::new(&world, 1, false, put_all(16..17, "new"));
    assert!(matches!(prepare(&mut world, leader, &open), Ok(PrepareOutcome::Ready(_))));
    let is_split = begin_split(&world, leader);
    let is_early = world.until(3 * SECOND, |_| is_split.get());
    let owner = if is_early { half(&mut world, 1) } else { world.partition(leader) };
    let decided = Timestamp(world.runtime.wall_ns());
    world
        .run(5 * SECOND, async move { owner.transactions().finish(1, true, decided).await })
        .unwrap()
        .unwrap();
    let [_, right] = children(&mut world, &is_split);
    let found = world.run(SECOND, async move { right.get(&[16]).await }).unwrap().unwrap();
    found.as_deref().map(text)
}

#[test]
fn a_split_loses_nothing_that_is_prepared() {
    assert_eq!(committed_around_a_split(&[]).as_deref(), Some("new"));
    // The child reports success because it knows of no prepared writes.
    assert_eq!(committed_around_a_split(&[mutants::SPLIT_WHILE_PREPARED]), None);
}

/// Commits a request, splits the partition and retries the request. Returns the right child's response.
fn repeated_behind_a_split(mutants: &'static [Mutant]) -> PrepareOutcome {
    let (mut world, leader) = with_mutants(mutants);
    let first = Message::new(&world, 1, true, put_all(16..17, "a"));
    assert!(matches!(prepare(&mut world, leader, &first), Ok(PrepareOutcome::Done(_))));
    let is_split = begin_split(&world, leader);
    let [_, right] = children(&mut world, &is_split);
    // A client without a response retries with the same token and a new transaction id.
    let again = Message { number: 2, time: world.runtime.wall_ns(), ..first };
    world.run(5 * SECOND, async move { send(&right, &again).await }).unwrap().unwrap()
}

#[test]
fn a_child_inherits_the_request_tokens_of_its_items() {
    let result = repeated_behind_a_split(&[]);
    assert!(matches!(result, PrepareOutcome::AlreadyCommitted), "{result:?}");
    // It is written twice.
    let result = repeated_behind_a_split(&[mutants::TOKEN_LEFT_BEHIND]);
    assert!(matches!(result, PrepareOutcome::Done(_)), "{result:?}");
}

#[test]
fn transactions_go_on_while_a_split_waits_for_a_copy() {
    let mut world = World::new(12, 1 << 20);
    let away = (world.leader() + 1) % 3;
    world.settle(&[0, 1, 2]);
    world.crash(away);
    world.pass(3 * SECOND);
    let leader = world.leader();
    let partition = world.partition(leader);
    let plan = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
    let refused =
        world.run(SECOND, async move { partition.splitter().split(&plan).await }).expect("it is answered");
    assert!(matches!(refused, Err(WriteError::Refused(_) | WriteError::NotReady(_))), "{refused:?}");
    let message = Message::new(&world, 1, false, put_all(11..12, "new"));
    let ready = prepare(&mut world, leader, &message);
    assert!(matches!(ready, Ok(PrepareOutcome::Ready(_))), "{ready:?}");
}

#[test]
fn a_large_transaction_spans_several_entries() {
    let mut world = World::new(13, 16 << 20);
    let leader = world.leader();
    let partition = world.partition(leader);
    let large = Message::new(&world, 1, false, put_all(11..16, &"x".repeat(390_000)));
    assert!(matches!(prepare(&mut world, leader, &large), Ok(PrepareOutcome::Ready(_))));
    let end = partition.report().end;
    finish(&mut world, leader, 1, true);
    assert!(partition.report().end > end.next());
    let together = read_together(&mut world, leader, &[11, 12, 13, 14, 15]).unwrap();
    assert!(
        together.items.iter().all(|(_, item)| item.is_some())
            && partition.transactions().open_transactions().is_empty()
    );
}

/// Reads an item transactionally while its commit is proposed but not applied.
fn read_during_commit(mutants: &'static [Mutant]) -> Result<TransactionalRead, ReadError> {
    let (mut world, leader) = with_mutants(mutants);
    put(&mut world, leader, 11, "old").unwrap().unwrap();
    let message = Message::new(&world, 1, false, put_all(11..12, "new"));
    assert!(matches!(prepare(&mut world, leader, &message), Ok(PrepareOutcome::Ready(_))));
    // The commit reaches no follower.
    world.cut_off(leader, true);
    let (partition, decided) = (world.partition(leader), Timestamp(world.runtime.wall_ns()));
    let committing = partition.clone();
    world.runtime.spawn(async move { drop(committing.transactions().finish(1, true, decided).await) });
    assert!(world.until(SECOND, |_| partition.transactions().open_transactions().is_empty()));
    read_together(&mut world, leader, &[11])
}

#[test]
fn an_item_is_not_read_together_with_others_before_its_commit_is_applied() {
    let refused = read_during_commit(&[]);
    assert!(matches!(refused, Err(ReadError::Conflict)), "{refused:?}");
    // Another partition may show the new item of the same transaction by then.
    let shown = read_during_commit(&[mutants::LOCK_RELEASED_EARLY]).unwrap();
    assert_eq!(shown.items[0].1.as_deref().map(text).as_deref(), Some("old"));
}

/// Sends an unknowingly deposed leader the commit for a transaction that its successor prepared.
fn finish_at_deposed_leader(mutants: &'static [Mutant]) -> Result<(), WriteError> {
    let (mut world, deposed) = with_mutants(mutants);
    world.cut_off(deposed, true);
    let next = |world: &World| (0..3).find(|&core| core != deposed && world.partition(core).serves());
    assert!(world.until(5 * SECOND, |world| next(world).is_some()));
    let leader = next(&world).unwrap();
    let message = Message::new(&world, 1, false, put_all(11..12, "new"));
    assert!(matches!(prepare(&mut world, leader, &message), Ok(PrepareOutcome::Ready(_))));
    let (partition, decided) = (world.partition(deposed), Timestamp(world.runtime.wall_ns()));
    assert!(partition.tenure().is_some(), "it knows that it is deposed");
    world
        .run(5 * SECOND, async move { partition.transactions().finish(1, true, decided).await })
        .expect("it is answered")
}

#[test]
fn only_a_confirmed_leader_reports_nothing_prepared() {
    assert!(finish_at_deposed_leader(&[]).is_err());
    // After this response the coordinator deletes the ledger row, and the item is never written.
    finish_at_deposed_leader(&[mutants::NOTHING_PREPARED_UNSURE]).unwrap();
}

#[test]
fn late_messages_of_an_attempt_do_not_affect_the_next() {
    // With the same id the commit finds nothing here, while the other partitions write their part.
    for (next, expected) in [(2, "new"), (1, "old")] {
        let mut world = World::new(17, 1 << 20);
        let former = world.leader();
        put(&mut world, former, 11, "old").unwrap().unwrap();
        let first = Message::new(&world, 1, false, put_all(11..12, "new"));
        assert!(matches!(prepare(&mut world, former, &first), Ok(PrepareOutcome::Ready(_))));
        finish(&mut world, former, 1, false);
        // The next leader does not know the ids of finished transactions.
        world.crash(former);
        let leader = world.leader();
        let second = Message::new(&world, next, false, put_all(11..12, "new"));
        assert!(matches!(prepare(&mut world, leader, &second), Ok(PrepareOutcome::Ready(_))));
        finish(&mut world, leader, 1, false);
        finish(&mut world, leader, next, true);
        assert_eq!(found(&mut world, leader, 11).as_deref(), Some(expected));
    }
}

/// The version that a transactional read reports for key 11, which must be absent.
fn absent_version(world: &mut World, partition: &Rc<TestPartition>) -> u64 {
    let partition = partition.clone();
    let read = world.run(5 * SECOND, async move { partition.transactions().get_together(&[&[11]]).await });
    let (version, item) = read.unwrap().unwrap().items.remove(0);
    assert!(item.is_none());
    version
}

fn put_and_delete(world: &mut World, partition: &Rc<TestPartition>, key: u8) {
    let partition = partition.clone();
    let writes = async move {
        partition.put(&[key], &item("x")).await?;
        partition.delete(&[key]).await
    };
    world.run(5 * SECOND, writes).unwrap().unwrap();
}

#[test]
fn the_version_of_an_absent_key_changes_with_its_own_writes_only() {
    fn check(world: &mut World, partition: &Rc<TestPartition>, before: u64) -> u64 {
        put_and_delete(world, partition, 11);
        let version = absent_version(world, partition);
        assert!(version > before);
        put_and_delete(world, partition, 12);
        assert_eq!(absent_version(world, partition), version);
        version
    }
    let (mut world, mut leader) = with_mutants(&[]);
    let mut version = 0;
    for _ in 0..3 {
        let partition = world.partition(leader);
        version = check(&mut world, &partition, version);
        version = check(&mut world, &partition, version);
        put_and_delete(&mut world, &partition, 11);
        drop(partition);
        world.restart(leader);
        leader = world.leader();
        let partition = world.partition(leader);
        assert!(absent_version(&mut world, &partition) > version);
    }
    let is_split = begin_split(&world, leader);
    let [left, _] = children(&mut world, &is_split);
    assert!(absent_version(&mut world, &left) > version);
    check(&mut world, &left, version);
}

#[test]
fn writes_in_flight_during_the_first_round_change_the_version_of_an_absent_key() {
    let (mut world, leader) = with_mutants(&[]);
    let partition = world.partition(leader);
    world.cut_off(leader, true);
    for (number, intent) in [(1, Put(11, "x".into())), (2, Delete(11))] {
        let (partition, message) = (partition.clone(), Message::new(&world, number, true, [intent]));
        world.runtime.spawn(async move { drop(send(&partition, &message).await.unwrap()) });
        world.pass(SECOND / 100);
    }
    let first = absent_version(&mut world, &partition);
    world.heal();
    world.pass(2 * SECOND);
    assert!(absent_version(&mut world, &partition) > first);
}

#[test]
fn later_deletes_of_other_keys_do_not_cancel_a_write_transaction_on_absent_keys() {
    let (mut world, leader) = with_mutants(&[]);
    let message = Message::new(&world, 1, false, [Put(11, "x".into()), Delete(13)]);
    let partition = world.partition(leader);
    put_and_delete(&mut world, &partition, 12);
    assert!(matches!(prepare(&mut world, leader, &message), Ok(PrepareOutcome::Ready(_))));
}
