//! Shared test requests: puts, reads, conditions, comparisons, counter updates, and lookup of child leaders.

use super::{ID, TestPartition, World, item, text};
use crate::harness::SECOND;
use evenkeel_expression::{Action, Comparator, Condition, Operand, Path, Test, Update, UpdateView};
use evenkeel_host::Runtime;
use evenkeel_model::Shortage;
use evenkeel_model::compact::Item;
use evenkeel_model::item::ReturnContent;
use evenkeel_model::{AttributeValue, Attributes, encode_item};
use evenkeel_partition::{Admission, WriteClass, WriteDemand};
use evenkeel_partition::{Change, Outcome, RequestToken, WriteError, WriteOptions, Written};
use std::rc::Rc;

/// Puts an item with this text at a core; `None` on timeout.
pub fn put(world: &mut World, core: usize, key: u8, value: &str) -> Option<Result<(), WriteError>> {
    let (partition, item) = (world.partition(core), item(value));
    world.run(5 * SECOND, async move { partition.put(&[key], &item).await })
}

/// The text from a strongly consistent read at a core; `None` on rejection or timeout.
pub fn get(world: &mut World, core: usize, key: u8) -> Option<Option<String>> {
    let partition = world.partition(core);
    let read = world.run(5 * SECOND, async move { partition.get(&[key]).await })?;
    Some(read.ok()?.as_deref().map(text))
}

/// Increments `count` and returns its new value.
pub async fn count_up(partition: &TestPartition, key: &[u8], token: RequestToken) -> Result<u64, WriteError> {
    let options =
        WriteOptions { return_new: ReturnContent::Item, token: Some(token), ..WriteOptions::default() };
    let written = add_one(partition, key, options).await?;
    Ok(count_of(&written.new.unwrap()))
}

/// Increments an item's `count`, creating the item if absent.
pub async fn add_one(
    partition: &TestPartition,
    key: &[u8],
    options: WriteOptions<'_>,
) -> Result<Written, WriteError> {
    let mut update = Update::default();
    update.actions.push(Action::Add(Path::attribute("count"), AttributeValue::N(1.into())));
    let program = update.encode();
    let key_item = encode_item(&Attributes::from_iter([("pk", AttributeValue::N(11.into()))]));
    let change = Change::Update { program: UpdateView::check(&program).unwrap(), key_item: &key_item };
    match partition.write(key, change, options).await? {
        Outcome::Written(written) => Ok(written),
        Outcome::ConditionFailed { .. } => panic!("there is no condition"),
    }
}

/// The condition `text = VALUE`.
pub fn text_is(value: &str) -> Vec<u8> {
    let mut condition = Condition::default();
    let value = Operand::Value(AttributeValue::S(value.to_owned()));
    condition.test(Test::Compare(Comparator::Equal, Operand::Path(Path::attribute("text")), value));
    condition.encode()
}

/// Starts a consistency check on a leader. Returns its number.
pub fn begin_comparison(world: &mut World, leader: usize) -> u64 {
    try_begin_comparison(world, leader).unwrap()
}

/// The same, or `None` if it no longer leads after the previous check.
pub fn try_begin_comparison(world: &mut World, leader: usize) -> Option<u64> {
    let is_idle = |world: &World| {
        let last = world.partition(leader).scrub().comparison();
        last.number == 0 || last.is_over
    };
    assert!(world.until(60 * SECOND, is_idle));
    world.partition(leader).scrub().compare()
}

pub fn count_of(image: &[u8]) -> u64 {
    match Item::check(image).unwrap().to_attributes().get("count") {
        Some(AttributeValue::N(count)) => count.to_string().parse().unwrap(),
        other => panic!("not an item of this test: {other:?}"),
    }
}

/// Waits for the leader of a child partition.
pub fn half(world: &mut World, at: usize) -> Rc<TestPartition> {
    let find = |world: &World| {
        let here = |core| world.shard(core).children(ID).get(at).filter(|half| half.serves()).cloned();
        (0..3).find_map(here)
    };
    assert!(world.until(20 * SECOND, |world| find(world).is_some()), "child {at} has no leader");
    find(world).unwrap()
}

/// What a write of this class and size would wait for now.
pub fn shortage(
    partition: &TestPartition,
    runtime: &impl Runtime,
    class: WriteClass,
    bytes: usize,
) -> Option<Shortage> {
    let demand = WriteDemand::new(class, bytes as u64, runtime.now_ns(), 2 * SECOND);
    match partition.admit(&demand, runtime.now_ns()) {
        Admission::Wait(shortage) => Some(shortage),
        Admission::Go | Admission::Reject(_) => None,
    }
}
