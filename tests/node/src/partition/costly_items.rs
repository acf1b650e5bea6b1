//! Work on items with very many elements is spread over steps, between which the core's timers run.
//!
//! Computing takes no virtual time. So whatever happens at one virtual instant would hold a real core without a pause.

use crate::harness::{SECOND, holds_unless};
use crate::partition::world::*;
use evenkeel_expression::{
    self as expression, Condition, ConditionView, Logic, Operand, Path, Test, Update, UpdateView,
};
use evenkeel_host::join::at_most;
use evenkeel_host::memory::{allocations, peak_bytes};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::changes::{self, Backfill, FeedPosition};
use evenkeel_model::compact::Format;
use evenkeel_model::index::Projection;
use evenkeel_model::key::encode_key;
use evenkeel_model::limits::{ATTRIBUTE_NAME_BYTES_MAX, ITEM_BYTES_MAX, NESTING_LEVELS_MAX};
use evenkeel_model::{AttributeValue, Attributes, KeyValue, Slot, StoredHeader, TableId, Timestamp};
use evenkeel_partition::{
    Action, Batch, Change, Outcome, Preparation, PrepareOutcome, RangeRequest, WriteOptions, mutants,
};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;

/// As many items at the size limit as a transaction can have.
const ITEMS: u64 = 10;
/// The digits in a list at that limit.
const DIGITS_MAX: usize = 136_000;
/// The id of `by_value`.
const LOCAL_INDEX: u8 = 2;
const GLOBAL_INDEX: TableId = TableId(9);

fn key(sort: u64) -> Vec<u8> {
    encode_key(&partition_key("a"), Some(&KeyValue::N(sort.into())))
}

/// The elements of the worst-case lists.
fn shapes() -> [(&'static str, AttributeValue); 5] {
    let nested =
        (1..NESTING_LEVELS_MAX).fold(AttributeValue::Null, |inner, _| AttributeValue::L(vec![inner]));
    let named = Attributes::from_iter([("n".repeat(ATTRIBUTE_NAME_BYTES_MAX), AttributeValue::Null)]);
    [
        ("numbers", number(1)),
        ("empty containers", AttributeValue::M(Vec::new())),
        ("deepest nesting", nested),
        ("tiny sets", AttributeValue::Ss(vec![String::new()])),
        ("longest names", AttributeValue::M(named.into_vec())),
    ]
}

/// An item with a list, which is in both indexes.
fn list_item(element: AttributeValue, length: usize) -> Vec<u8> {
    let (group, list) = (AttributeValue::S("g".to_owned()), AttributeValue::L(vec![element; length]));
    item_of(&[("group", group), ("value", number(1)), ("list", list)])
}

/// A stream, a local index, and a global index of all attributes.
fn all_features() -> TableFeatures {
    let mut global = by_group(GLOBAL_INDEX.0).global;
    global[0].projection = Projection::All;
    TableFeatures { global, local: by_value().local, ..stream(1) }
}

fn start(features: TableFeatures, mutants: &'static [Mutant]) -> (World, Rc<TestPartition>) {
    let mut world = World::new(5, 64 << 20);
    world.schedule.instant_disks = true;
    world.runtime.set_mutants(mutants);
    let leader = world.leader();
    renew(&mut world, leader, 1, features).unwrap();
    let partition = world.partition(leader);
    (world, partition)
}

/// A group with a stream, and ten items that each have a list of this length and are stored in this format.
fn with_lists(format: Format, length: usize, mutants: &'static [Mutant]) -> (World, Rc<TestPartition>) {
    let (mut world, partition) = start(TableFeatures::default(), writing(format));
    let (writer, item) = (partition.clone(), format.convert_owned(list_item(number(1), length)));
    let filling = async move {
        for sort in 0..ITEMS {
            writer.put(&key(sort), &item).await.unwrap();
        }
        writer.changelog().update_features(&table(2, stream(2))).await.unwrap();
    };
    world.run(20 * SECOND, filling).unwrap();
    world.runtime.set_mutants(mutants);
    (world, partition)
}

fn increment() -> Vec<u8> {
    let add = expression::Action::Add(Path::attribute("count"), number(1));
    Update { operands: Vec::new(), actions: vec![add] }.encode()
}

/// A two-phase transaction with the same action on each key.
fn transaction<'a>(
    partition: &TestPartition,
    keys: &'a [Vec<u8>],
    change: Option<Change<'a>>,
    condition: Option<ConditionView<'a>>,
) -> Preparation<'a> {
    Preparation {
        transaction: 1,
        time: Timestamp(partition.wall_ns()),
        is_alone: false,
        request: (1, 1),
        has_first: true,
        call: None,
        actions: keys
            .iter()
            .map(|key| Action { key, change, condition, return_old_on_failure: false })
            .collect(),
    }
}

/// The result of a request, and the number of virtual instants at which it ran.
async fn count_steps<T>(partition: &TestPartition, request: impl Future<Output = T>) -> (T, usize) {
    let (mut request, mut instants) = (pin!(request), BTreeSet::new());
    let result = poll_fn(|context| {
        instants.insert(partition.wall_ns());
        request.as_mut().poll(context)
    })
    .await;
    (result, instants.len())
}

/// Queues a change of each key, as a batch does. Returns whether the stream shows a pause between any two of them.
async fn is_spaced(partition: &TestPartition, keys: &[Vec<u8>], change: Change<'_>) -> bool {
    let (options, mut from) = (WriteOptions::default(), partition.applied().next());
    assert!(partition.try_write(&keys[0], change, &options).is_none(), "it needs a task");
    let results = at_most(keys.len(), keys.iter().map(|key| partition.write(key, change, options))).await;
    let mut instants = BTreeSet::new();
    // All at once may also overfill the WAL's queue.
    for _ in results.iter().flatten() {
        let page = partition.changelog().changes(FeedPosition::first_of(from), 1, usize::MAX).await.unwrap();
        let (StoredHeader { slot, timestamp, .. }, _) = changes::Change::parse(&page.rows[0].1).unwrap();
        // At one instant, timestamps differ by a nanosecond.
        instants.insert(timestamp.0 / 100_000);
        from = slot.next();
    }
    instants.len() == keys.len()
}

async fn run_every_operation(partition: Rc<TestPartition>, keys: Vec<Vec<u8>>, item: Vec<u8>) {
    let (partition, program, key_item) = (&*partition, increment(), item_of(&[]));
    let update = Change::Update { program: UpdateView::check(&program).unwrap(), key_item: &key_item };
    assert!(is_spaced(partition, &keys, Change::Put(&item)).await, "puts");
    assert!(is_spaced(partition, &keys, update).await, "updates");

    let (transactions, preparation) =
        (partition.transactions(), transaction(partition, &keys, Some(update), None));
    let (prepared, steps) = count_steps(partition, transactions.prepare(&preparation)).await;
    assert!(matches!(prepared, Ok(PrepareOutcome::Ready(_))) && steps >= 2 * keys.len(), "prepare: {steps}");
    let (committed, steps) =
        count_steps(partition, transactions.finish(1, true, Timestamp(partition.wall_ns()))).await;
    assert!(committed.is_ok() && steps > keys.len(), "commit: {steps}");

    // Reads do not look at the elements, so they wait for no turn.
    let reads = async {
        let together = transactions.get_together(&Vec::from_iter(keys.iter().map(Vec::as_slice))).await;
        let scan = partition.range(RangeRequest::all()).await;
        let query = partition.range_of_index(LOCAL_INDEX, true, RangeRequest::all(), true).await;
        [together.unwrap().items.len(), scan.unwrap().items.len(), query.unwrap().items.len()]
    };
    assert_eq!(count_steps(partition, reads).await, ([keys.len(); 3], 1));
    assert_eq!(count_of(&partition.get(&keys[0]).await.unwrap().unwrap()), 2);

    let backfill = Backfill { index: GLOBAL_INDEX, from: keys[0].clone() };
    let walking = partition.changelog().walk(partition.tenure().unwrap(), &backfill, keys.len());
    let (walked, steps) = count_steps(partition, walking).await;
    assert!(steps >= walked.unwrap().rows, "backfill: {steps}");
    assert!(is_spaced(partition, &keys, Change::Delete).await, "deletes");
}

#[test]
fn no_operation_works_on_two_worst_case_items_in_one_step() {
    let keys: Vec<_> = (0..4).map(key).collect();
    for (shape, element) in shapes() {
        println!("{shape}");
        // The rest is for the other attributes, and for the row in the local index.
        let length = (ITEM_BYTES_MAX - 200) / (element.size_bytes() + 1);
        let item = list_item(element, length);
        let (mut world, partition) = start(all_features(), &[]);
        world.run(20 * SECOND, run_every_operation(partition, keys.clone(), item.clone())).unwrap();
        world.settle(&[0, 1, 2]);

        let features = TableFeatures { role: Role::Index, ..TableFeatures::default() };
        let ((mut world, index), keys) = (start(features, &[]), keys.clone());
        let indexing = async move {
            let rows = keys.iter().map(|key| (&key[..], Some(&item[..]))).collect();
            let batch = Batch { feed: 7, after: Slot(0), upto: Slot(5), rows };
            let (cursor, steps) = count_steps(&index, index.index_writer().apply_changes(&batch)).await;
            assert!(cursor.unwrap() == Slot(5) && steps >= keys.len(), "index rows: {steps}");
        };
        world.run(20 * SECOND, indexing).unwrap();
        world.settle(&[0, 1, 2]);
    }
}

/// The allocations and peak bytes, summed over the steps in which a follower catches up on two puts of an item.
fn work_of_follower(item: Vec<u8>) -> (u64, usize) {
    let (mut world, leader) = start(all_features(), &[]);
    let (behind, writer) = ((world.leader() + 1) % 3, leader.clone());
    world.settle(&[0, 1, 2]);
    world.cut_off(behind, true);
    let writing = async move {
        for sort in 0..2 {
            writer.put(&key(sort), &item).await.unwrap();
        }
    };
    world.run(5 * SECOND, writing).unwrap();
    world.pass(SECOND / 10);
    world.heal();
    let (mut count, mut bytes) = (0, 0);
    while world.partition(behind).applied() < leader.applied() {
        let before = allocations();
        bytes += peak_bytes(|| world.runtime.run_ready()).1;
        count += allocations() - before;
        world.turn();
    }
    assert_eq!(world.network.snapshots.get(), 0);
    (count, bytes)
}

/// A follower takes no turns, so its work must not depend on the elements. Decoding or converting them would allocate.
#[test]
fn a_follower_applies_a_worst_case_item_like_one_string() {
    for (shape, element) in shapes() {
        // A string must have space for as many stored bytes.
        let length = ITEM_BYTES_MAX / 4 / (element.size_bytes() + 1);
        let item = list_item(element, length);
        let stored_bytes = item.len();
        let string = list_item(AttributeValue::S("x".repeat(stored_bytes)), 1);
        let [(count, bytes), (usual_count, usual_bytes)] = [item, string].map(work_of_follower);
        println!("{shape}: {count} of {usual_count} allocations, {bytes} of {usual_bytes} bytes");
        assert!(count <= usual_count + 100 && bytes <= usual_bytes + stored_bytes);
    }
}

#[test]
fn puts_that_have_waited_for_the_same_transaction_are_proposed_one_at_a_time() {
    let (mut world, partition) = start(stream(1), &[]);
    let runtime = world.runtime.clone();
    let run = async move {
        let (keys, aborter, timer) = ([0, 1, 2].map(key), partition.clone(), runtime.clone());
        let preparation = transaction(&partition, &keys, Some(Change::Delete), None);
        assert!(matches!(partition.transactions().prepare(&preparation).await, Ok(PrepareOutcome::Ready(_))));
        runtime.spawn(async move {
            timer.sleep(SECOND / 500).await;
            aborter.transactions().finish(1, false, Timestamp(0)).await.unwrap();
        });
        is_spaced(&partition, &keys, Change::Put(&list_item(number(1), 40_000))).await
    };
    assert!(world.run(5 * SECOND, run).unwrap());
}

#[test]
fn conditions_and_filters_pause_between_their_scans_of_a_long_list() {
    const SCANS: usize = 150;
    holds_unless(&[mutants::COSTLY_STEPS_NOT_SPACED], |mutants| {
        let mut condition = Condition::default();
        for at in 0..SCANS as u64 {
            condition
                .test(Test::Contains(Operand::Path(Path::attribute("list")), Operand::Value(number(2 + at))));
            if at > 0 {
                condition.combine(Logic::Or);
            }
        }
        let (mut world, partition) = start(by_value(), mutants);
        let run = async move {
            let (keys, program) = ([key(0)], condition.encode());
            partition.put(&keys[0], &list_item(number(1), DIGITS_MAX)).await.unwrap();
            let condition = Some(ConditionView::check(&program).unwrap());
            let options = WriteOptions { condition, ..WriteOptions::default() };
            let range = || RangeRequest { filter: condition, ..RangeRequest::all() };
            let write = async {
                assert!(partition.try_write(&keys[0], Change::Delete, &options).is_none());
                let outcome = partition.write(&keys[0], Change::Delete, options).await;
                assert!(matches!(outcome, Ok(Outcome::ConditionFailed { .. })));
            };
            let check = async {
                let outcome =
                    partition.transactions().prepare(&transaction(&partition, &keys, None, condition)).await;
                assert!(matches!(outcome, Ok(PrepareOutcome::Refused(_))));
            };
            let scan = async { assert_eq!(partition.range(range()).await.unwrap().items, []) };
            let query = async {
                assert_eq!(
                    partition.range_of_index(LOCAL_INDEX, true, range(), true).await.unwrap().items,
                    []
                )
            };
            // The first step may have two scans.
            let pauses = |((), steps)| steps >= SCANS - 1;
            pauses(count_steps(&partition, write).await)
                && pauses(count_steps(&partition, check).await)
                && pauses(count_steps(&partition, scan).await)
                && pauses(count_steps(&partition, query).await)
        };
        world.run(20 * SECOND, run).unwrap()
    });
}

#[test]
fn queued_updates_of_costly_items_are_proposed_one_at_a_time() {
    fn are_spaced(format: Format, length: usize, mutants: &'static [Mutant]) -> bool {
        let (mut world, partition) = with_lists(format, length, mutants);
        let run = async move {
            let (keys, program, key_item) = (Vec::from_iter((0..ITEMS).map(key)), increment(), item_of(&[]));
            let update =
                Change::Update { program: UpdateView::check(&program).unwrap(), key_item: &key_item };
            is_spaced(&partition, &keys, update).await
        };
        world.run(5 * SECOND, run).unwrap()
    }
    holds_unless(&[mutants::COSTLY_STEPS_NOT_SPACED], |mutants| are_spaced(Format::Archive, 6_000, mutants));
    holds_unless(&[mutants::COSTLY_STEPS_NOT_SPACED], |mutants| are_spaced(Format::Compact, 40_000, mutants));
}

#[test]
fn a_transaction_on_costly_items_runs_in_steps_and_is_read_whole() {
    // Each item pauses before its update, and a long compact one also before its rows are derived.
    check_transaction(Format::Archive, 19_000, 1);
    check_transaction(Format::Compact, DIGITS_MAX, 2);
}

/// Updates lists that are too long for one phase. Each must cause this many pauses of half a millisecond.
fn check_transaction(format: Format, length: usize, pauses: u64) {
    let (mut world, partition) = with_lists(format, length, &[]);
    let runtime = world.runtime.clone();
    let run = async move {
        let (keys, program, key_item): (Vec<_>, _, _) =
            ((0..ITEMS).map(key).collect(), increment(), item_of(&[]));
        let change =
            Some(Change::Update { program: UpdateView::check(&program).unwrap(), key_item: &key_item });
        let preparation = |is_alone| Preparation { is_alone, ..transaction(&partition, &keys, change, None) };
        let transactions = partition.transactions();
        assert!(matches!(transactions.prepare(&preparation(true)).await, Ok(PrepareOutcome::NeedsTwoPhases)));
        let began = runtime.wall_ns();
        assert!(matches!(transactions.prepare(&preparation(false)).await, Ok(PrepareOutcome::Ready(_))));
        assert!(partition.last_timestamp().0 - began > pauses * ITEMS * 450_000);
        let (committer, decided) = (partition.clone(), Timestamp(runtime.wall_ns()));
        runtime.spawn(async move { committer.transactions().finish(1, true, decided).await.unwrap() });
        let mut conflicts = 0;
        let read = loop {
            match transactions.get_together(&[&keys[0], &keys[9]]).await {
                Ok(read) => break read,
                Err(_) => conflicts += 1,
            }
            runtime.sleep(SECOND / 200).await;
        };
        assert!(conflicts > 1 && read.items.iter().all(|(_, item)| count_of(item.as_ref().unwrap()) == 1));
    };
    world.run(20 * SECOND, run).unwrap();
    world.settle(&[0, 1, 2]);
}
