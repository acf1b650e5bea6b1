//! Every valid write fits into an entry, also if it replaces an item that an earlier release has packed.

use crate::partition::world::*;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::LocalIndex;
use evenkeel_model::changes::{self, FeedPosition};
use evenkeel_model::compact::Format;
use evenkeel_model::index::Projection;
use evenkeel_model::item::packed::{is_packed, testing::pack};
use evenkeel_model::item::{HEADER_BYTES, ReturnContent, set_aside};
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, KeyValue, Timestamp};
use evenkeel_partition::testing::store_rows;
use evenkeel_partition::{
    Action, AttemptKind, Change, NotReady, Outcome, Preparation, PrepareOutcome, RequestToken, WriteError,
    WriteOptions,
};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

fn start() -> (World, usize) {
    let mut world = World::new(5, 1 << 20);
    world.schedule.instant_disks = true;
    let leader = world.leader();
    (world, leader)
}

fn key(sort: u64) -> Vec<u8> {
    encode_key(&partition_key("a"), Some(&KeyValue::N(sort.into())))
}

/// A valid item that takes 28 bytes per element in version 1.
fn zeros(count: usize) -> Vec<u8> {
    archive_of(&[("list", AttributeValue::L(vec![number(0); count]))])
}

/// A valid item that takes twice its size in the compact format.
fn tiny_sets(count: usize) -> Vec<u8> {
    item_of(&[(
        "list",
        AttributeValue::L(vec![AttributeValue::Ss(vec![String::new(), "a".to_owned()]); count]),
    )])
}

/// Prepares `count` puts of an item.
pub fn prepare(world: &mut World, core: usize, count: u64, item: Vec<u8>) -> Result<(), WriteError> {
    let (partition, time) = (world.partition(core), Timestamp(world.runtime.wall_ns()));
    let preparing = async move {
        let keys: Vec<_> = (0..count).map(key).collect();
        let change = Some(Change::Put(&item));
        let actions =
            keys.iter().map(|key| Action { key, change, condition: None, return_old_on_failure: false });
        let actions = actions.collect();
        let all = Preparation {
            transaction: 1,
            time,
            is_alone: false,
            request: (1, 1),
            has_first: true,
            call: None,
            actions,
        };
        partition.transactions().prepare(&all).await
    };
    let prepared = world.run(TIMEOUT, preparing).unwrap()?;
    assert!(matches!(prepared, PrepareOutcome::Ready(_)), "{prepared:?}");
    Ok(())
}

pub fn commit(world: &mut World, core: usize, count: u64) {
    let (partition, decided) = (world.partition(core), Timestamp(world.runtime.wall_ns()));
    let committing = async move {
        partition.transactions().finish(1, true, decided).await.unwrap();
        assert_eq!(partition.transactions().open_transactions(), []);
        for sort in 0..count {
            assert!(partition.get(&key(sort)).await.unwrap().is_some());
        }
    };
    world.run(TIMEOUT, committing).unwrap();
}

#[test]
fn a_commit_counts_the_rows_of_local_indexes() {
    let (mut world, leader) = start();
    let index = |id| LocalIndex { id, projection: Projection::All, ..by_value().local.remove(0) };
    renew(&mut world, leader, 2, TableFeatures { local: (1..=5).map(index).collect(), ..stream(2) }).unwrap();
    let item = item_of(&[("value", number(1)), ("bytes", AttributeValue::B(vec![0; 50_000]))]);
    prepare(&mut world, leader, 30, item).unwrap();
    commit(&mut world, leader, 30);
}

#[test]
fn a_stream_waits_for_a_commit_that_it_would_make_too_large() {
    for has_new_leader in [false, true] {
        let (mut world, mut leader) = start();
        prepare(&mut world, leader, 1, tiny_sets(204_000)).unwrap();
        if has_new_leader {
            world.crash(leader);
            leader = world.leader();
        }
        assert!(matches!(
            renew(&mut world, leader, 2, stream(2)),
            Err(WriteError::NotReady(NotReady::AwaitingTransactions))
        ));
        commit(&mut world, leader, 1);
        renew(&mut world, leader, 2, stream(2)).unwrap();
    }
}

#[test]
fn what_a_commit_would_reject_is_not_prepared() {
    let (mut world, leader) = start();
    let mut system_row = zeros(1);
    set_aside(&mut system_row);
    assert!(matches!(prepare(&mut world, leader, 1, system_row), Err(WriteError::Item(_))));
    assert_eq!(world.partition(leader).transactions().open_transactions(), []);
}

#[test]
fn the_largest_packed_item_is_replaced_streamed_and_returned_to_a_retry() {
    let (mut world, leader) = start();
    renew(&mut world, leader, 2, stream(2)).unwrap();
    let partition = world.partition(leader);
    let writing = async move {
        let items = [zeros(204_000), zeros(204_001)];
        let [old, new] = items.each_ref().map(|item| pack(item).unwrap());
        let expected = items.each_ref().map(|item| Format::Compact.convert(item));
        let check = |images: [Option<&[u8]>; 2]| {
            for (image, item) in images.into_iter().zip(&expected) {
                assert!(Format::Compact.convert(image.unwrap())[HEADER_BYTES..] == item[HEADER_BYTES..]);
                assert!(!is_packed(image.unwrap()));
            }
        };
        let token = |sequence| RequestToken { session: 7, sequence, lowest: 1 };
        let write = async |sequence, attempt| {
            let (token, all) = (Some(token(sequence)), ReturnContent::Item);
            let options =
                WriteOptions { return_old: all, return_new: all, token, attempt, ..WriteOptions::default() };
            let outcome = partition.write(&key(0), Change::Put(&items[1]), options).await.unwrap();
            let Outcome::Written(written) = outcome else { panic!("there is no condition") };
            check([written.old.as_deref(), written.new.as_deref()]);
        };
        // An earlier release has made the first attempt.
        store_rows(&partition, vec![(key(0), new)], Some((token(1), &old))).await;
        write(1, AttemptKind::Retry).await;

        store_rows(&partition, vec![(key(0), old.clone())], None).await;
        let position = FeedPosition::first_of(partition.applied().next());
        write(2, AttemptKind::First).await;
        write(2, AttemptKind::Retry).await;
        let page = partition.changelog().changes(position, 10, 1).await.unwrap();
        let (_, change) = changes::Change::parse(&page.rows[0].1).unwrap();
        check([change.old, change.new]);

        store_rows(&partition, vec![(key(0), old)], None).await;
        partition.delete(&key(0)).await.unwrap();
    };
    world.run(TIMEOUT, writing).unwrap();
}
