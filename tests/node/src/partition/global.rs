//! A partition of a global table. Tests play the control plane and the other regions.

mod merges;
mod tombstones;
mod watermarks;

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_expression::ConditionView;
use evenkeel_host::Mutant;
use evenkeel_model::catalogue::{PlannedSplit, TableFeatures};
use evenkeel_model::global::{Peer, ReplicaId, ReplicationConfig, Version};
use evenkeel_model::key::encode_key;
use evenkeel_model::{KeyValue, PartitionId, Slot, Timestamp};
use evenkeel_partition::{
    Action, Change, Link, MergeError, Merged, Preparation, PrepareOutcome, RangeRequest, ReadError,
    RemoteBatch, RemoteRow, VersionedRow, WriteError, WriteOptions,
};
use std::rc::Rc;

const OWN: ReplicaId = ReplicaId(2);
const LINK: Link = Link { peer: ReplicaId(3), epoch: 1, round: 0 };
const HOUR_NS: u64 = 3_600_000_000_000;
const NEVER: Timestamp = Timestamp(u64::MAX);

fn config() -> ReplicationConfig {
    let peers = vec![Peer { replica: LINK.peer, region: "eu-west-1".to_owned(), round: 0 }];
    ReplicationConfig {
        version: 1,
        global_table: 9,
        replica: OWN,
        epoch: 1,
        peers,
        is_serving: true,
        ..ReplicationConfig::default()
    }
}

/// A group of a global table with these features and a stream, and its leader's core.
fn start(features: TableFeatures, mutants: &'static [Mutant]) -> (World, usize) {
    let mut world = World::new(5, 0);
    world.schedule.instant_disks = true;
    world.runtime.set_mutants(mutants);
    let leader = world.leader();
    renew(&mut world, leader, 2, TableFeatures { stream: stream(2).stream, ..features }).unwrap();
    on_leader(&mut world, async |partition| partition.global().configure(&config()).await.unwrap());
    (world, leader)
}

fn run<T: 'static>(
    world: &mut World,
    partition: Rc<TestPartition>,
    act: impl AsyncFnOnce(&TestPartition) -> T + 'static,
) -> T {
    world.run(30 * SECOND, async move { act(&partition).await }).expect("it ends in time")
}

fn on_leader<T: 'static>(world: &mut World, act: impl AsyncFnOnce(&TestPartition) -> T + 'static) -> T {
    let leader = world.leader();
    run(world, world.partition(leader), act)
}

/// Checks that a rule holds, and that it fails with the mutant.
#[track_caller]
fn check_rule(mutant: &'static [Mutant], holds: impl AsyncFnOnce(&TestPartition) -> bool + Copy + 'static) {
    assert!(on_leader(&mut start(expiry(), &[]).0, holds));
    assert!(!on_leader(&mut start(expiry(), mutant).0, holds), "the mutant survives");
}

fn key(sort: u64) -> Vec<u8> {
    encode_key(&partition_key("a"), Some(&KeyValue::S(format!("{sort:04}"))))
}

fn tenure(partition: &TestPartition) -> u64 {
    partition.tenure().unwrap()
}

fn is_busy<T>(result: &Result<T, WriteError>) -> bool {
    matches!(result, Err(WriteError::NotReady(_)))
}

fn remote(time: u64) -> Version {
    Version { time: Timestamp(time), replica: LINK.peer }
}

fn batch(rows: Vec<RemoteRow<'_>>) -> RemoteBatch<'_> {
    RemoteBatch { global_table: 9, epoch: 1, sender: LINK.peer, rows }
}

async fn merge(
    partition: &TestPartition,
    sort: u64,
    time: u64,
    item: Option<&[u8]>,
) -> Result<Merged, MergeError> {
    partition.global().merge(&batch(vec![RemoteRow { key: &key(sort), version: remote(time), item }])).await
}

async fn read(partition: &TestPartition, sort: u64) -> Option<String> {
    partition.get(&key(sort)).await.unwrap().as_deref().map(text)
}

async fn raise_floor(partition: &TestPartition, time: u64) {
    partition.global().configure(&ReplicationConfig { horizon: Timestamp(time), ..config() }).await.unwrap();
}

async fn outgoing(partition: &TestPartition) -> Vec<VersionedRow> {
    partition.global().outgoing(tenure(partition), Slot(0), 1000, usize::MAX).await.unwrap().rows
}

/// All items and tombstones, which must not depend on the page size.
async fn scan(partition: &TestPartition) -> Vec<VersionedRow> {
    let all = partition.global().scan(&[], None, 1000, usize::MAX).await.unwrap().rows;
    for rows_max in 1..4 {
        let (mut rows, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(from) = next {
            let page = partition.global().scan(&from, None, rows_max, usize::MAX).await.unwrap();
            rows.extend(page.rows);
            next = page.next;
        }
        assert_eq!(rows, all);
    }
    all
}

async fn purge(partition: &TestPartition) -> usize {
    let (mut count, mut next) = (0, Some(Vec::new()));
    while let Some(from) = next {
        let purged = partition.global().purge(tenure(partition), &from, NEVER, 2).await.unwrap();
        (count, next) = (count + purged.count, purged.next);
    }
    count
}

/// Prepares a transaction with the id `sort`, or commits it if it `is_alone`.
async fn prepare(
    partition: &TestPartition,
    sort: u64,
    change: Change<'_>,
    is_alone: bool,
) -> Result<(), WriteError> {
    let (key, transaction) = (key(sort), u128::from(sort));
    let time = Timestamp(partition.last_timestamp().0 + 1);
    let actions =
        vec![Action { key: &key, change: Some(change), condition: None, return_old_on_failure: false }];
    let preparation = Preparation {
        transaction,
        time,
        is_alone,
        request: (transaction, 1),
        has_first: true,
        call: None,
        actions,
    };
    let outcome = partition.transactions().prepare(&preparation).await?;
    assert!(matches!(outcome, PrepareOutcome::Ready(_) | PrepareOutcome::Done(_)), "{outcome:?}");
    Ok(())
}

async fn commit(partition: &TestPartition, sort: u64) {
    partition.transactions().finish(sort.into(), true, partition.last_timestamp()).await.unwrap();
}

fn restart_all(world: &mut World) {
    (0..3).for_each(|core| world.crash(core));
    (0..3).for_each(|core| world.start(core));
}

/// Splits exactly at an item's key, which puts its tombstone into the right child's margin.
fn split(world: &mut World, sort: u64) {
    world.pass(SECOND);
    let plan = PlannedSplit { key: key(sort), left: PartitionId(11), right: PartitionId(12) };
    on_leader(world, async move |partition| partition.splitter().split(&plan).await.unwrap());
}

#[test]
fn replication_requires_a_stream_and_covers_earlier_items() {
    let (mut world, leader) = World::with_leader(1);
    let configure = async |partition: &TestPartition| partition.global().configure(&config()).await;
    on_leader(&mut world, async |partition| partition.put(&key(1), &item("old")).await.unwrap());
    assert!(is_busy(&on_leader(&mut world, configure)));
    renew(&mut world, leader, 2, stream(2)).unwrap();
    on_leader(&mut world, configure).unwrap();
    assert!(is_busy(&renew(&mut world, leader, 3, TableFeatures::default())));
    on_leader(&mut world, async |partition| {
        let version = scan(partition).await[0].version;
        assert_eq!((version.replica, outgoing(partition).await), (ReplicaId(0), vec![]));
        assert_eq!(merge(partition, 1, version.time.0 - 1, None).await.unwrap().applied, 0);
        assert_eq!(merge(partition, 1, version.time.0 + 1, None).await.unwrap().applied, 1);
    });
}

#[test]
fn the_state_survives_snapshots_and_restarts_and_never_goes_back() {
    let (mut world, leader) = start(expiry(), &[]);
    let behind = (leader + 1) % 3;
    world.crash(behind);
    let state = on_leader(&mut world, async |partition| {
        raise_floor(partition, 7).await;
        partition
            .global()
            .save_progress(tenure(partition), LINK, |peer| peer.resync = Some(key(4)))
            .await
            .unwrap();
        partition.global().configure(&ReplicationConfig { version: 2, ..config() }).await.unwrap();
        raise_floor(partition, 8).await;
        for sort in 0..50 {
            partition.put(&key(sort), &item("a")).await.unwrap();
        }
        partition.global().state().unwrap()
    });
    assert_eq!((state.config.version, state.floor().0, &state.progress[0].resync), (2, 7, &Some(key(4))));
    world.pass(2 * MARK_INTERVAL);
    world.start(behind);
    world.settle(&[0, 1, 2]);
    assert!(world.network.snapshots.get() > 0);
    restart_all(&mut world);
    world.leader();
    world.settle(&[0, 1, 2]);
    (0..3).for_each(|core| assert_eq!(world.partition(core).global().state(), Some(state.clone())));
}

#[test]
fn a_joining_replica_merges_and_then_serves_after_the_closed_time() {
    check_rule(&[evenkeel_partition::mutants::SERVES_BEFORE_WATERMARKS], async |partition| {
        partition
            .global()
            .configure(&ReplicationConfig { version: 2, is_serving: false, ..config() })
            .await
            .unwrap();
        assert_eq!(merge(partition, 1, 5, None).await.unwrap().applied, 1);
        let condition = text_is("absent");
        let options = WriteOptions {
            condition: Some(ConditionView::check(&condition).unwrap()),
            ..WriteOptions::default()
        };
        let writes = [
            partition.write(&key(2), Change::Delete, options).await.err(),
            prepare(partition, 2, Change::Delete, true).await.err(),
        ];
        let reads = [
            partition.get_eventual(&key(2)).await.err(),
            partition.range(RangeRequest::all()).await.err(),
            partition.transactions().get_together(&[&key(2)]).await.err(),
        ];
        let rejects = writes.iter().all(|error| matches!(error, Some(WriteError::NotServing)))
            && reads.iter().all(|error| matches!(error, Some(ReadError::NotServing)))
            && partition.try_get(&key(2), true, |_| ()).is_none();
        assert_eq!(scan(partition).await[0].version, remote(5));
        let closed = Timestamp(partition.wall_ns() + HOUR_NS);
        partition.global().configure(&ReplicationConfig { version: 3, closed, ..config() }).await.unwrap();
        partition.delete(&key(3)).await.unwrap();
        rejects && outgoing(partition).await[0].version.time > closed
    });
}

#[test]
fn deleting_the_table_ends_its_replication() {
    use evenkeel_model::catalogue::{TableRow, streams::remnant_name};
    use evenkeel_model::{ItemView, encode_item};
    on_leader(&mut start(expiry(), &[]).0, async |partition| {
        let stored = table(3, TableFeatures::default());
        let row = TableRow::from_attributes(&ItemView::check(&stored).unwrap().to_attributes()).unwrap();
        let remnant = TableRow { name: remnant_name(&row), ..row };
        partition.changelog().update_features(&encode_item(&remnant.to_attributes())).await.unwrap();
        assert!(partition.global().configure(&config()).await.is_err());
        assert!(partition.global().scan(&[], None, 1, 1).await.is_err());
        assert!(merge(partition, 1, 1, None).await.is_err());
        assert_eq!(partition.global().state(), None);
    });
}
