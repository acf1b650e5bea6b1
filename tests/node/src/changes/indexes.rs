//! A global index converges to its table under faults.

use crate::changes::world::*;
use evenkeel_changes::mutants::{FILLED_TOO_SOON, INDEX_BY_NAME};
use evenkeel_host::memory::seeds;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus, Stream, StreamView};
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::compact::{self, Item};
use evenkeel_model::index::Projection;
use evenkeel_model::vector::{Distance, VectorIndex};
use evenkeel_model::{AttributeValue, KeyType, TableId};
use std::time::Duration;

/// This many items, those with the lowest ids, are repeatedly written or deleted.
const BUSY: u64 = 30;

/// Writes or deletes a random item.
fn write_some(world: &mut World) {
    let id = world.random.below(BUSY);
    let item = (!world.random.once_in(4)).then(|| some_item(&mut world.random, id));
    world.write(id, item);
}

#[test]
fn an_index_follows_its_table_whatever_is_lost_late_or_restarted() {
    for seed in seeds(20) {
        let mut world = World::new(seed);
        world.renew(TABLES, with_index());
        world.network.faults.set(10);
        for _ in 0..150 {
            match world.random.below(50) {
                0 => world.restart(TABLES),
                1 => world.restart(INDEXES),
                2 => world.split(TABLES),
                3 => world.split(INDEXES),
                4..10 => world.pass(SECOND / 5),
                _ => write_some(&mut world),
            }
        }
        world.network.faults.set(0);
        world.wait_for("that the index has everything", World::is_filled);
        // By now the last duplicate batch has arrived.
        world.pass(6 * SECOND);
        assert_eq!(world.content(INDEXES), world.expected());
    }
}

#[test]
fn a_vector_index_holds_exactly_the_valid_items_under_every_stream_view() {
    let write = |world: &mut World, dimensions: usize| {
        let (id, random) = (world.random.below(BUSY), &mut world.random);
        let mut values = vec![
            ("v", AttributeValue::L(vec![number(random.below(2)); dimensions])),
            ("group", text(["a", "b"][random.below(2) as usize])),
            ("other", number(random.below(2))),
        ];
        values.retain(|_| !random.once_in(5));
        let item = (!random.once_in(6)).then(|| attributes(id, &values));
        world.write(id, item);
    };
    for seed in seeds(20) {
        let (mut world, mut index) = (World::new(seed), VectorIndex::new("near", "v", 2, Distance::Cosine));
        index.hash = (seed & 1 == 0).then(|| attribute("group", KeyType::S));
        index.projection = if seed & 2 == 0 { Projection::All } else { Projection::KeysOnly };
        let view = StreamView::ALL.get((seed % 5) as usize);
        let stream = view.map(|&view| Stream { view, since: 1, made_ms: 0, is_on: true });
        (0..60).for_each(|at| write(&mut world, 2 + at % 2));
        let global =
            vec![GlobalIndex { table: INDEX, status: IndexStatus::Backfilling, ..index.clone().into() }];
        world.renew(TABLES, TableFeatures { global, stream, ..TableFeatures::default() });
        for round in 0..4 {
            (0..25).for_each(|_| write(&mut world, 2));
            if round < 2 {
                world.split(round)
            } else {
                world.restart(round % 2)
            }
            world.wait_for("that the index has everything", World::is_filled);
            let expected = world.content(TABLES).into_iter().filter_map(|(key, item)| {
                let stored = compact::encode(&item);
                let item = Item::read(&stored).unwrap();
                let row = index.row(&schema(), &item)?;
                Some((index.row_key(&key, &item).unwrap(), Item::check(&row).unwrap().to_attributes()))
            });
            assert_eq!(world.content(INDEXES), expected.collect());
        }
    }
}

#[test]
fn an_interrupted_backfill_is_complete_when_reported() {
    for seed in seeds(10) {
        let mut world = World::new(seed);
        for id in 0..800 {
            let item = some_item(&mut world.random, id);
            world.write(id, Some(item));
        }
        world.renew(TABLES, with_index());
        for round in 0..8 {
            let pause = Duration::from_millis(world.random.below(1500));
            world.pass(pause);
            match round % 4 {
                3 => world.restart(INDEXES),
                1 => world.split(TABLES),
                _ => world.restart(TABLES),
            }
            (0..10).for_each(|_| write_some(&mut world));
        }
        world.wait_for("that the index is filled", World::is_filled);
        assert_eq!(world.content(INDEXES), world.expected());
        // Only the backfill delivers the others. A busy item may be deleted before the scan reaches it.
        let refilled = world.topic.counts.refilled.get();
        assert!(refilled >= 800 - BUSY, "{refilled}");
    }
}

#[test]
fn propagated_changes_are_trimmed_and_the_feed_goes_idle() {
    let mut world = World::new(1);
    world.renew(TABLES, with_index());
    (0..100).for_each(|_| write_some(&mut world));
    world.pass(20 * SECOND);
    let partition = world.partitions(TABLES).remove(0);
    let changes = world.run(partition.changelog().changes(FeedPosition::default(), 1, usize::MAX)).unwrap();
    assert!(changes.rows.is_empty(), "all of them are sent");
    let state = |world: &World| (partition.applied(), world.topic.batches.sent.get());
    let before = state(&world);
    world.pass(600 * SECOND);
    assert_eq!(state(&world), before);
    assert_eq!(world.topic.counts.lag_ms.get() + world.topic.counts.unsent_bytes.get(), 0);
}

#[test]
fn a_deleted_index_gets_no_changes() {
    let mut world = World::new(1);
    world.renew(TABLES, with_index());
    world.write(1, Some(attributes(1, &[("group", text("a")), ("value", number(1))])));
    world.wait_for("that the index has it", World::is_filled);
    world.renew(TABLES, TableFeatures::default());
    world.write(1, None);
    world.pass(10 * SECOND);
    assert_eq!(world.content(INDEXES).len(), 1);
}

/// Withholds the last changes from an index while its backfill scan ends, then delivers them one by one. Returns
/// whether the index is complete when first reported as backfilled.
fn backfill_is_complete(mutants: &'static [Mutant]) -> bool {
    let mut world = World::new(1);
    world.runtime.set_mutants(mutants);
    // One such change fills a page, and a backfill step finds three items.
    let large = |id: u64, value: u64| {
        let kept = text(&"x".repeat(300_000));
        Some(attributes(id, &[("group", text("a")), ("value", number(value)), ("kept", kept)]))
    };
    (1..=4).for_each(|id| world.write(id, large(id, 1)));
    world.renew(TABLES, with_index());
    world.wait_for("that the index has three items", |world| world.content(INDEXES).len() == 3);
    world.network.faults.set(1);
    (1..=2).for_each(|id| world.write(id, large(id, 2)));
    world.wait_for("that the walk comes to the last item", |world| world.topic.counts.refilled.get() > 4);
    world.pass(SECOND);
    world.network.faults.set(0);
    let end_ns = world.runtime.now_ns() + 60_000_000_000;
    while !world.is_filled() {
        assert!(world.runtime.now_ns() < end_ns, "it is never filled");
        // Less than one request takes.
        world.pass(Duration::from_micros(50));
    }
    world.content(INDEXES) == world.expected()
}

#[test]
fn a_backfill_ends_only_after_its_last_batch_is_applied() {
    assert!(backfill_is_complete(&[]));
    assert!(!backfill_is_complete(&[FILLED_TOO_SOON]));
}

/// Recreates an index while its table still propagates to the old one. Returns whether the new index of the same name
/// receives rows.
fn reaches_a_later_index(mutants: &'static [Mutant]) -> bool {
    let mut world = World::new(1);
    world.runtime.set_mutants(mutants);
    let former = GlobalIndex { table: TableId(INDEX.0 - 1), ..by_group(IndexStatus::Active) };
    world.renew(TABLES, TableFeatures { global: vec![former], ..TableFeatures::default() });
    world.write(1, Some(attributes(1, &[("group", text("a")), ("value", number(1))])));
    world.pass(5 * SECOND);
    !world.content(INDEXES).is_empty()
}

#[test]
fn a_recreated_index_gets_no_changes_of_its_predecessor() {
    assert!(!reaches_a_later_index(&[]));
    assert!(reaches_a_later_index(&[INDEX_BY_NAME]));
}

#[test]
fn an_unreachable_index_is_reported_until_it_takes_changes_again() {
    let mut world = World::new(1);
    world.renew(TABLES, with_index());
    world.network.faults.set(1);
    (0..20).for_each(|_| write_some(&mut world));
    world.pass(20 * SECOND);
    let failing = world.shard(TABLES).health().failing_jobs();
    let [failure] = &failing[..] else { panic!("{failing:?}") };
    assert_eq!(failure.job.name(), "index_propagation");
    assert!(failure.error.ends_with("does not answer"), "{failure:?}");
    world.network.faults.set(0);
    world.pass(10 * SECOND);
    assert_eq!(world.shard(TABLES).health().failing_jobs(), []);
}
