//! Every valid write fits into an entry. Without packed rows, one that is too large is rejected before it is proposed or
//! prepared, and a commit or delete never is.

use crate::partition::world::*;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::LocalIndex;
use evenkeel_model::changes::{self, FeedPosition};
use evenkeel_model::compact::Format;
use evenkeel_model::index::Projection;
use evenkeel_model::item::{HEADER_BYTES, ReturnContent, set_aside};
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, KeyValue, Timestamp};
use evenkeel_partition::{
    Action, AttemptKind, Change, NotReady, Outcome, Preparation, PrepareOutcome, RequestToken, WriteError,
    WriteOptions,
};
use evenkeel_storage::Refused;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

fn start(format: Format) -> (World, usize) {
    let mut world = World::new(5, 1 << 20);
    world.schedule.instant_disks = true;
    world.network.lacks_compact_items.set([format == Format::Archive; 4]);
    let leader = world.leader();
    (world, leader)
}

fn start_without_packed_rows() -> (World, usize) {
    let (world, leader) = start(Format::Archive);
    world.network.lacks_packed_rows.set(true);
    (world, leader)
}

fn key(sort: u64) -> Vec<u8> {
    encode_key(&partition_key("a"), Some(&KeyValue::N(sort.into())))
}

/// A valid item that takes 28 bytes per element in version 1.
fn zeros(count: usize) -> Vec<u8> {
    archive_of(&[("list", AttributeValue::L(vec![number(0); count]))])
}

fn write(world: &mut World, core: usize, item: Option<Vec<u8>>) -> Result<(), WriteError> {
    let partition = world.partition(core);
    let writing = async move {
        match item {
            Some(item) => partition.put(&key(0), &item).await,
            None => partition.delete(&key(0)).await,
        }
    };
    world.run(TIMEOUT, writing).unwrap()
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

fn is_too_large(result: Result<(), WriteError>) -> bool {
    matches!(result, Err(WriteError::Refused(Refused::TooLarge { .. })))
}

#[test]
fn a_commit_counts_the_rows_of_local_indexes() {
    let (mut world, leader) = start(Format::Compact);
    let index = |id| LocalIndex { id, projection: Projection::All, ..by_value().local.remove(0) };
    renew(&mut world, leader, 2, TableFeatures { local: (1..=5).map(index).collect(), ..stream(2) }).unwrap();
    let item = item_of(&[("value", number(1)), ("bytes", AttributeValue::B(vec![0; 50_000]))]);
    prepare(&mut world, leader, 30, item).unwrap();
    commit(&mut world, leader, 30);
}

#[test]
fn a_stream_waits_for_a_commit_that_it_would_make_too_large() {
    for has_new_leader in [false, true] {
        let (mut world, mut leader) = start_without_packed_rows();
        prepare(&mut world, leader, 1, zeros(120_000)).unwrap();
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
    let (mut world, leader) = start_without_packed_rows();
    assert!(is_too_large(prepare(&mut world, leader, 1, zeros(160_000))));
    let mut system_row = zeros(1);
    set_aside(&mut system_row);
    assert!(matches!(prepare(&mut world, leader, 1, system_row), Err(WriteError::Item(_))));
    assert_eq!(world.partition(leader).transactions().open_transactions(), []);
}

#[test]
fn no_put_makes_a_larger_row_than_followers_accept_and_the_largest_item_can_be_deleted() {
    let (mut world, leader) = start_without_packed_rows();
    assert!(is_too_large(write(&mut world, leader, Some(zeros(146_290)))));
    write(&mut world, leader, Some(zeros(146_283))).unwrap();
    renew(&mut world, leader, 2, stream(2)).unwrap();
    assert!(is_too_large(write(&mut world, leader, Some(zeros(5000)))), "its record has both items");
    write(&mut world, leader, None).unwrap();
}

#[test]
fn the_largest_packed_items_are_committed_streamed_and_returned_to_a_retry() {
    let (mut world, leader) = start(Format::Archive);
    renew(&mut world, leader, 2, stream(2)).unwrap();
    let (old, new) = (zeros(204_000), zeros(204_001));
    let padded = [&old[..HEADER_BYTES], &[0; 1_000_000], &old[HEADER_BYTES..]].concat();
    assert!(is_too_large(write(&mut world, leader, Some(padded))));
    prepare(&mut world, leader, 1, old.clone()).unwrap();
    world.crash(leader);
    let leader = world.leader();
    commit(&mut world, leader, 1);
    let partition = world.partition(leader);
    let writing = async move {
        let check = |images: [Option<&[u8]>; 2]| {
            assert!(
                images.map(|image| &image.unwrap()[HEADER_BYTES..])
                    == [&old, &new].map(|item| &item[HEADER_BYTES..])
            );
        };
        let position = FeedPosition::first_of(partition.applied().next());
        let (token, all) = (Some(RequestToken { session: 7, sequence: 1, lowest: 1 }), ReturnContent::Item);
        for attempt in [AttemptKind::First, AttemptKind::Retry] {
            let options =
                WriteOptions { return_old: all, return_new: all, token, attempt, ..WriteOptions::default() };
            let outcome = partition.write(&key(0), Change::Put(&new), options).await.unwrap();
            let Outcome::Written(written) = outcome else { panic!("there is no condition") };
            check([written.old.as_deref(), written.new.as_deref()]);
        }
        let page = partition.changelog().changes(position, 10, 1).await.unwrap();
        let (_, change) = changes::Change::parse(&page.rows[0].1).unwrap();
        check([change.old, change.new]);
        partition.delete(&key(0)).await.unwrap();
    };
    world.run(TIMEOUT, writing).unwrap();
}
