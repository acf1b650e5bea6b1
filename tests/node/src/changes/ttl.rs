//! Expiry of items and stream records.

use crate::changes::world::*;
use evenkeel_changes::handlers::read_changes;
use evenkeel_host::Runtime;
use evenkeel_model::AttributeValue;
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::{Expiry, Stream, StreamView};
use evenkeel_model::changes::FeedPosition;
use evenkeel_partition::mutants::FRACTIONAL_TTL_IGNORED;
use evenkeel_wire::message::ReadChanges;

#[test]
fn items_expire_when_their_time_has_come_unless_they_were_renewed() {
    let mut world = World::new(1);
    let expiry = Some(Expiry { attribute: "until".to_owned() });
    let now = world.runtime.wall_ns() / 1_000_000_000;
    let item = |id: u64, until: u64| {
        attributes(id, &[("group", text("a")), ("value", number(id)), ("until", number(until))])
    };
    // The table has these before anything expires.
    (1..=3).for_each(|id| world.write(id, Some(item(id, now + 30))));
    world.renew(TABLES, TableFeatures { expiry, ..with_index() });
    world.write(4, Some(item(4, now + 30)));
    world.write(5, Some(item(5, now + 9000)));
    world.write(2, Some(item(2, now + 9000)));
    world.wait_for("that the index has everything", World::is_filled);
    assert_eq!(world.content(TABLES).len(), 5, "it is too early");

    world.wait_for("that items expire", |world| world.topic.counts.expired.get() == 3);
    assert!(world.runtime.wall_ns() / 1_000_000_000 >= now + 30);
    let left: Vec<_> = world.content(TABLES).into_values().collect();
    let mut expected = vec![item(2, now + 9000), item(5, now + 9000)];
    expected.sort_by_key(key_of);
    assert_eq!(left, expected);
    world.wait_for("that the index has heard of it", World::is_filled);
    assert_eq!(world.content(INDEXES), world.expected());
}

#[test]
fn a_stream_keeps_its_records_for_a_day() {
    const STREAM: u64 = 5;
    let mut world = World::new(1);
    let stream = Stream { view: StreamView::KeysOnly, since: STREAM, made_ms: 0, is_on: true };
    // This is backfilled into an index. Such changes are trimmed early, and stream readers do not miss them.
    world.write(7, Some(attributes(7, &[("group", text("a")), ("value", number(7))])));
    world.renew(TABLES, TableFeatures { stream: Some(stream), ..with_index() });
    world.wait_for("that the index is filled", World::is_filled);
    world.pass(5 * SECOND);
    let partition = world.partitions(TABLES).remove(0);
    let records = |world: &World| {
        let row = partition.row();
        let request = ReadChanges {
            partition: row.id,
            generation: row.generation,
            stream: STREAM,
            from: FeedPosition::default(),
            before: None,
            records_max: 1000,
            bytes_max: 1 << 20,
        };
        let read = world.run(read_changes(&partition, &request)).unwrap();
        (read.rows.len(), read.oldest > FeedPosition::default())
    };
    world.write(1, Some(attributes(1, &[])));
    world.write(1, None);
    world.pass(5 * SECOND);
    assert_eq!(records(&world), (2, false));

    world.runtime.jump_wall(25 * 3600 * 1_000_000_000);
    // The cluster time follows a step only once it has lasted.
    world.pass(5 * SECOND);
    world.write(2, Some(attributes(2, &[])));
    world.pass(5 * SECOND);
    assert_eq!(records(&world), (1, true));
}

fn with_ttl() -> TableFeatures {
    TableFeatures { expiry: Some(Expiry { attribute: "until".to_owned() }), ..TableFeatures::default() }
}

/// Puts an item whose TTL is this many seconds and a quarter from now.
fn put_fractional(world: &World, id: u64, seconds: i64) {
    let whole = (world.runtime.wall_ns() / 1_000_000_000).saturating_add_signed(seconds);
    let until = format!("{whole}.25").parse().expect("it is a number");
    world.write(id, Some(attributes(id, &[("until", AttributeValue::N(until))])));
}

#[test]
fn fractional_ttls_expire_unless_they_are_over_five_years_old() {
    const YEAR: i64 = 365 * 24 * 3600;
    let mut world = World::new(1);
    let offsets = [-900, -4 * YEAR, -6 * YEAR, 9000];
    (0..).zip(offsets).for_each(|(id, seconds)| put_fractional(&world, id, seconds));
    world.renew(TABLES, with_ttl());
    world.pass(5 * SECOND);
    (4..).zip(offsets).for_each(|(id, seconds)| put_fractional(&world, id, seconds));
    world.pass(5 * SECOND);
    let mut expected = [2, 3, 6, 7].map(|id| key_of(&attributes(id, &[])));
    expected.sort();
    assert!(world.content(TABLES).into_keys().eq(expected));
}

#[test]
fn fractional_ttls_left_by_an_earlier_release_expire_after_each_upgrade() {
    let mut world = World::new(1);
    world.runtime.set_mutants(&[FRACTIONAL_TTL_IGNORED]);
    world.renew(TABLES, with_ttl());
    put_fractional(&world, 0, 9000);
    for upgrade in 0..3 {
        (1..=600).for_each(|id| put_fractional(&world, id, -900));
        world.pass(5 * SECOND);
        assert_eq!(world.content(TABLES).len(), 601);

        world.runtime.set_mutants(&[]);
        world.restart(TABLES);
        // The scan is interrupted after its first page.
        world.pass(SECOND / 10);
        if upgrade == 2 {
            world.split(TABLES)
        } else {
            world.restart(TABLES)
        }
        world.pass(10 * SECOND);
        assert_eq!(world.content(TABLES).len(), 1, "upgrade {upgrade}");

        world.runtime.set_mutants(&[FRACTIONAL_TTL_IGNORED]);
        world.restart(TABLES);
    }
}

#[test]
fn a_restart_does_not_repeat_the_ttl_backfill() {
    fn entries_per_restart(world: &mut World) -> u64 {
        world.pass(5 * SECOND);
        let before = world.partitions(TABLES)[0].applied();
        world.restart(TABLES);
        world.pass(5 * SECOND);
        world.partitions(TABLES)[0].applied().0 - before.0
    }
    let mut world = World::new(1);
    put_fractional(&world, 0, 9000);
    let without_ttl = entries_per_restart(&mut world);
    world.renew(TABLES, with_ttl());
    for _ in 0..3 {
        assert_eq!(entries_per_restart(&mut world), without_ttl + 1, "only the progress row is written");
    }
}

#[test]
fn a_late_sweeper_speeds_up_and_then_returns_to_its_rate() {
    const ITEMS: u64 = 600;
    let mut world = World::new(1);
    world.topic.expired_per_second.set(Some(4));
    world.renew(TABLES, with_ttl());
    for round in 0..2 {
        let until = world.runtime.wall_ns() / 1_000_000_000 + 30;
        (0..ITEMS).for_each(|id| world.write(id, Some(attributes(id, &[("until", number(until))]))));
        let expired = |world: &World| world.topic.counts.expired.get() - round * ITEMS;
        world.wait_for("that items expire", |world| expired(world) > 0);
        world.pass(10 * SECOND);
        assert!(expired(&world) <= 50, "{} expire at the configured rate", expired(&world));
        // At that rate, all would take 150 s.
        world.pass(60 * SECOND);
        assert_eq!(expired(&world), ITEMS);
    }
}
