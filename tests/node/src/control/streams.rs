//! Retired streams, and the remnants of deleted tables.

use crate::control::features::{TABLE, lose_control_in};
use crate::control::world::{TIMEOUT, World};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::features::{Stream, StreamView};
use evenkeel_model::catalogue::streams::{RetiredStream, remnant_name};
use evenkeel_model::catalogue::{TableFeatures, TableRow, security_key};
use evenkeel_wire::message::{StreamChange, UpdateFullTable};
use std::time::Duration;

fn create(world: &World) -> TableRow {
    let stream = Stream { view: StreamView::NewImage, since: 0, made_ms: 0, is_on: true };
    world.make(&TableFeatures { stream: Some(stream), ..TableFeatures::default() })
}

fn delete(world: &World, name: &str) {
    world.run(world.control.delete_table(name, TIMEOUT)).unwrap();
}

fn skip_hours(world: &World, hours: i64) {
    world.runtime.jump_wall(hours * 3600 * 1_000_000_000);
    world.pass(Duration::from_secs(70));
}

fn is_retired(world: &World, table: &TableRow) -> bool {
    let retired = RetiredStream::new(table, table.features.stream.unwrap(), 0);
    world.row(&security_key(&retired.to_row().name)).is_some()
}

/// The number of partitions besides the catalogue.
fn partitions(world: &World) -> usize {
    world.partition_counts().iter().sum::<usize>() - 1
}

#[test]
fn a_remnant_goes_with_its_last_stream_and_spares_the_next_table_of_its_name() {
    let world = World::new();
    let first = create(&world);
    let update = |change| {
        world.update(UpdateFullTable { stream: Some(change), ..UpdateFullTable::default() }).unwrap()
    };
    let [_, second] = [StreamChange::Off, StreamChange::On(StreamView::KeysOnly)].map(update);
    skip_hours(&world, 2);
    delete(&world, TABLE);
    let next = create(&world);
    for (hours, expected) in [(21, (true, true, 4)), (2, (false, true, 4)), (2, (false, false, 2))] {
        skip_hours(&world, hours);
        assert_eq!((is_retired(&world, &first), is_retired(&world, &second), partitions(&world)), expected);
    }
    assert_eq!((world.table(&remnant_name(&first)), world.table(TABLE)), (None, Some(next)));
}

#[test]
fn a_remnant_is_kept_and_expires_whenever_the_control_plane_is_lost() {
    let begin = |world: &World| {
        let control = world.control.clone();
        world.process.spawn(async move { drop(control.delete_table(TABLE, TIMEOUT).await.unwrap()) });
    };
    let expires = |world: &World| {
        assert_eq!((world.table(TABLE), partitions(world)), (None, 2));
        skip_hours(world, 25);
        assert_eq!(partitions(world), 0);
        true
    };
    lose_control_in(|world| drop(create(world)), begin, expires);
}

#[test]
fn streams_go_early_if_the_remnant_is_deleted_or_partitions_take_no_writes() {
    for takes_writes in [true, false] {
        let world = World::apart();
        let table = create(&world);
        world.node.groups.drop_updates.set(!takes_writes);
        delete(&world, TABLE);
        if takes_writes {
            delete(&world, &remnant_name(&table));
        }
        skip_hours(&world, 0);
        assert_eq!((world.table(TABLE), is_retired(&world, &table), partitions(&world)), (None, false, 0));
    }
}

#[test]
fn remnants_are_evicted_from_a_full_disk() {
    let world = World::new();
    let first = create(&world);
    delete(&world, TABLE);
    // Streams are named by their creation time, and this disk takes none.
    world.pass(Duration::from_millis(10));
    create(&world);
    assert!(is_retired(&world, &first));
    world.report_full_disks();
    delete(&world, TABLE);
    world.pass(Duration::from_secs(2));
    assert_eq!((is_retired(&world, &first), partitions(&world)), (false, 0));
}
