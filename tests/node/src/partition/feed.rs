//! A partition's feed: read, trimmed, skipped by item reads, and inherited by children.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit, TableFeatures};
use evenkeel_model::changes::{Backfill, Cause, Change, FeedPosition, Head, Origin};
use evenkeel_model::system_rows::SystemRow;
use evenkeel_model::{PartitionId, Slot, TableId, Timestamp, encode_item};
use evenkeel_partition::{ChangePage, RangeRequest, ReadError, WriteError};
use std::rc::Rc;

/// All table features that need a feed.
fn all(since: u64) -> TableFeatures {
    TableFeatures { stream: stream(since).stream, expiry: expiry().expiry, ..by_group(9) }
}

fn changes(
    world: &mut World,
    partition: &Rc<TestPartition>,
    from: FeedPosition,
    rows_max: usize,
) -> ChangePage {
    let partition = partition.clone();
    let read = async move { partition.changelog().changes(from, rows_max, usize::MAX).await };
    world.run(5 * SECOND, read).unwrap().unwrap()
}

fn head(world: &mut World, partition: &Rc<TestPartition>) -> Option<Head> {
    let partition = partition.clone();
    let read = async move { partition.changelog().head(partition.tenure().unwrap()).await };
    world.run(5 * SECOND, read).unwrap().unwrap()
}

#[test]
fn changes_are_read_in_pages_and_gone_when_they_are_trimmed() {
    let (mut world, leader) = World::with_leader(1);
    renew(&mut world, leader, 5, all(5)).unwrap();
    for value in ["a", "b", "c"] {
        put(&mut world, leader, 11, value).unwrap().unwrap();
    }
    let partition = world.partition(leader);
    let whole = changes(&mut world, &partition, FeedPosition::default(), 10);
    let turns: Vec<FeedPosition> = whole.rows.iter().map(|(turn, _)| *turn).collect();
    assert!(turns.len() == 3 && whole.applied >= turns[2].slot);
    assert_eq!(partition.changelog().feed_end(), turns[2].slot);
    let first = changes(&mut world, &partition, FeedPosition::default(), 2);
    assert_eq!((first.rows.len(), first.applied), (2, turns[1].slot), "there is more behind it");
    let rest = changes(&mut world, &partition, FeedPosition::first_of(first.applied.next()), 2);
    assert!(rest.rows.len() == 1 && rest.applied >= turns[2].slot);

    let (trimmed, gone) = (partition.clone(), turns[..2].to_vec());
    let trim = async move { trimmed.changelog().trim(trimmed.tenure().unwrap(), gone).await };
    world.run(5 * SECOND, trim).unwrap().unwrap();
    let left = changes(&mut world, &partition, FeedPosition::default(), 10);
    assert_eq!(left.rows.iter().map(|(turn, _)| *turn).collect::<Vec<_>>(), [turns[2]]);
}

#[test]
fn a_leader_reports_index_progress_after_reading_the_head() {
    let (mut world, leader) = World::with_leader(2);
    let partition = world.partition(leader);
    assert_eq!(partition.changelog().feed_report().unwrap(), None);
    renew(&mut world, leader, 5, all(5)).unwrap();
    let begins = head(&mut world, &partition).unwrap().begins;
    let report = partition.changelog().feed_report().unwrap().unwrap();
    assert_eq!((report.feed, report.sent), (ID.0, vec![(TableId(9), begins, false)]));
    let changed = partition.clone();
    let fill = async move {
        let fill = |head: &mut Head| (head.sent[0].filled, head.walks) = (Slot(begins.0 + 1), Vec::new());
        changed.changelog().update_head(changed.tenure().unwrap(), fill).await
    };
    world.run(5 * SECOND, fill).unwrap().unwrap();
    partition.changelog().record_sent(TableId(9), begins.next(), 0);
    let report = partition.changelog().feed_report().unwrap().unwrap();
    assert_eq!(report.sent, [(TableId(9), begins.next(), true)]);

    world.crash(leader);
    let next = world.leader();
    let partition = world.partition(next);
    assert!(matches!(partition.changelog().feed_report(), Err(ReadError::NotCaughtUp)));
    assert!(head(&mut world, &partition).unwrap().walks.is_empty());
    assert_eq!(partition.changelog().feed_report().unwrap().unwrap().sent, [(TableId(9), begins, false)]);
}

#[test]
fn features_are_sent_once_and_only_by_the_leader() {
    let (mut world, leader) = World::with_leader(3);
    renew(&mut world, leader, 5, all(5)).unwrap();
    let end = world.partition(leader).report().end;
    for version in [4, 5] {
        renew(&mut world, leader, version, TableFeatures::default()).unwrap();
    }
    assert_eq!(world.partition(leader).report().end, end);
    let refused = renew(&mut world, (leader + 1) % 3, 6, TableFeatures::default());
    assert!(matches!(refused, Err(WriteError::NotLeader(_))), "{refused:?}");
}

#[test]
fn a_split_leaves_the_feed_to_the_left_half_and_begins_another_one() {
    for seed in seeds(6) {
        let (mut world, leader) = World::with_leader(seed);
        renew(&mut world, leader, 5, all(5)).unwrap();
        for key in [11, 18] {
            put(&mut world, leader, key, "whole").unwrap().unwrap();
        }
        let whole = world.partition(leader);
        let before = head(&mut world, &whole).unwrap();
        let split = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
        let is_split = (0..50).any(|_| {
            // Rejected until all members are ready.
            let (splitting, planned) = (whole.clone(), split.clone());
            world.run(5 * SECOND, async move { splitting.splitter().split(&planned).await });
            world.pass(SECOND / 10);
            whole.is_split()
        });
        assert!(is_split, "not all members get ready");
        let (end, children) = (whole.applied(), [0, 1].map(|at| half(&mut world, at)));
        for (half, key) in children.iter().zip([11, 18]) {
            let (half, item) = (half.clone(), item("half"));
            world.run(5 * SECOND, async move { half.put(&[key], &item).await }).unwrap().unwrap();
        }

        let [left, right] = [0, 1].map(|at| head(&mut world, &children[at]).unwrap());
        assert_eq!((left.feed, left.sent, left.walks), (before.feed, before.sent, before.walks));
        assert_eq!(left.shards[0].ends, Some(end));
        assert_eq!((right.feed, right.begins), (12, end));
        assert_eq!(right.parent, Some(Origin { feed: ID.0, lower: vec![10] }));
        let from = |index| Backfill { index: TableId(index), from: split.key.clone() };
        assert_eq!(right.walks, [from(9), from(0)]);
        for (half, expected) in children.iter().zip([&[11, 18, 11][..], &[18][..]]) {
            let page = changes(&mut world, half, FeedPosition::default(), 10);
            let keys = page.rows.iter().map(|(_, image)| Change::parse(image).unwrap().1.key[0]);
            assert_eq!(keys.collect::<Vec<_>>(), expected);
        }
    }
}

#[test]
fn readers_of_items_pass_over_a_hundred_thousand_changes_without_reading_them() {
    const CHANGES: u64 = 100_000;
    let mut world = World::new(4, 1 << 20);
    world.schedule.instant_disks = true;
    let single = PartitionId(8);
    let (shard, engine) = (world.shard(0), world.engine(0).clone());
    let stored = encode_item(&PartitionRow { id: single, ..row() }.to_attributes());
    let here = shard.clone();
    world.run(5 * SECOND, async move { here.create(single, &stored).await }).unwrap().unwrap();
    let partition = shard.serving(single, GENERATION).unwrap();
    let updated = partition.clone();
    let table = table(5, stream(5));
    world.run(5 * SECOND, async move { updated.changelog().update_features(&table).await }).unwrap().unwrap();

    let change = Change {
        cause: Cause::Request,
        stream: 5,
        index: TableId(0),
        key: &[11],
        old: None,
        old_is_whole: true,
        new: None,
        new_is_whole: true,
    };
    let (change, margin) = (change.encode(), margin());
    let changes = (1..=CHANGES).map(move |slot| {
        let key = margin.key(SystemRow::Change, &FeedPosition::first_of(Slot(slot)).to_bytes());
        (key, change.clone())
    });
    let items = (11..19).map(|key| (vec![key], item("a")));
    let loaded = (engine.clone(), partition.clone());
    let load = async move {
        let (engine, partition) = loaded;
        let mut rows = changes.chain(items).map(|(key, image)| (Rc::from(key), Rc::from(image)));
        let content = engine.trees().load_content(single, async || rows.next()).await.unwrap();
        let prepared = engine.trees().prepare(single, content, &[]).await.unwrap();
        let base = engine.position(single, partition.applied()).unwrap();
        prepared.install(base, Timestamp(0)).unwrap().until_durable().await.unwrap();
    };
    world.run(600 * SECOND, load).expect("the changes are there");

    for reverse in [false, true] {
        let leaves = || {
            let counts = engine.pages().cache_counts();
            counts.leaf_hits + counts.leaf_misses
        };
        let (before, read) = (leaves(), partition.clone());
        let all = async move {
            let (items_max, bytes_max) = (1000, usize::MAX);
            let all = RangeRequest { lower: &[], upper: None, reverse, items_max, bytes_max, filter: None };
            read.range(all).await
        };
        let page = world.run(5 * SECOND, all).unwrap().unwrap();
        assert_eq!((page.items.len(), page.scanned, page.more), (8, 8, false));
        assert!(leaves() - before <= 8, "{} leaves were read", leaves() - before);
    }
}
