//! The lifecycle of streams in a partition.

use crate::changes::world::*;
use evenkeel_changes::handlers;
use evenkeel_model::catalogue::features::{Stream, StreamView};
use evenkeel_model::catalogue::streams::remnant_name;
use evenkeel_model::catalogue::{TableFeatures, TableRow};
use evenkeel_model::changes::{FeedPosition, StreamShard};
use evenkeel_model::encode_item;
use evenkeel_partition::{RangeRequest, ReadError, WriteError};
use evenkeel_wire::message::ReadChanges;

fn with_stream(since: u64, is_on: bool) -> TableFeatures {
    let stream = Stream { view: StreamView::KeysOnly, since, made_ms: 0, is_on };
    TableFeatures { stream: Some(stream), ..TableFeatures::default() }
}

fn streaming(items: u64) -> World {
    let mut world = World::new(1);
    world.renew(TABLES, with_stream(5, true));
    (0..items).for_each(|id| put(&world, id));
    world
}

fn put(world: &World, id: u64) {
    world.write(id, Some(attributes(id, &[])));
}

/// Steps the clock, and changes the tenure.
fn skip_hours(world: &mut World, hours: i64) {
    world.runtime.jump_wall(hours * 3600 * 1_000_000_000);
    world.pass(5 * SECOND);
    world.restart(TABLES);
    world.pass(70 * SECOND);
}

fn shards(world: &World, stream: u64) -> Vec<StreamShard> {
    let partitions = world.partitions(TABLES);
    partitions.iter().flat_map(|one| world.run(one.changelog().stream_shards(stream)).unwrap().0).collect()
}

fn records(world: &World) -> Vec<FeedPosition> {
    let partition = world.partitions(TABLES).remove(0);
    let page = world.run(partition.changelog().changes(FeedPosition::default(), 9999, usize::MAX)).unwrap();
    page.rows.iter().map(|(position, _)| *position).collect()
}

#[test]
fn shards_rotate_and_expire_and_the_trim_point_survives_a_restart() {
    let mut world = streaming(9);
    let first = records(&world);
    skip_hours(&mut world, 3);
    assert_eq!(shards(&world, 5).len(), 1);
    skip_hours(&mut world, 1);
    let [parent, child] = shards(&world, 5)[..] else { panic!("the shard has one child") };
    assert_eq!((child.parent, parent.ends, child.ends), (Some(parent.partition), Some(child.begins), None));
    put(&world, 9);

    skip_hours(&mut world, 21);
    world.restart(TABLES);
    world.pass(SECOND);
    let point = world.run(world.partitions(TABLES)[0].changelog().trim_point()).unwrap();
    assert_eq!((point, records(&world).len()), (FeedPosition { ordinal: 1, ..first[8] }, 1));
    assert_eq!(shards(&world, 5)[0], parent, "it is listed for a day after its end");
    skip_hours(&mut world, 4);
    assert_eq!(shards(&world, 5)[0].partition, child.partition);

    let open = shards(&world, 5).pop().unwrap();
    world.split(TABLES);
    world.pass(SECOND);
    assert_eq!(shards(&world, 5).iter().filter(|shard| shard.parent == Some(open.partition)).count(), 2);
}

#[test]
fn a_replaced_stream_keeps_its_shards_and_records_for_a_day() {
    let mut world = streaming(3);
    // The partition misses the version that disabled the first stream.
    world.renew(TABLES, with_stream(6, true));
    let ([old], [new]) = (&shards(&world, 5)[..], &shards(&world, 6)[..]) else {
        panic!("each has one shard")
    };
    assert_eq!((old.ends, new.parent), (Some(new.begins), None));
    skip_hours(&mut world, 23);
    assert_eq!((shards(&world, 5), records(&world).len()), (vec![*old], 3));
    skip_hours(&mut world, 5);
    assert_eq!((shards(&world, 5), records(&world)), (vec![], vec![]));
}

#[test]
fn a_time_leads_to_the_first_record_at_or_after_it() {
    let world = streaming(0);
    let (partition, mut times) = (world.partitions(TABLES).remove(0), Vec::new());
    for id in 0..20 {
        world.pass(SECOND / 10);
        put(&world, id);
        times.push(partition.last_timestamp().0 / 1_000_000);
    }
    let skipped = |at_ms| {
        let from = world.run(partition.changelog().seek(at_ms)).unwrap();
        records(&world).partition_point(|record| *record < from)
    };
    for (index, at_ms) in times.into_iter().enumerate() {
        assert_eq!([at_ms - 1, at_ms, at_ms + 1].map(skipped), [index, index, index + 1]);
    }
}

#[test]
fn a_deleted_table_loses_its_items_and_keeps_its_records() {
    let mut world = streaming(600);
    let partition = world.partitions(TABLES).remove(0);
    let table = partition.table().unwrap().table.clone();
    let (name, version) = (remnant_name(&table), table.version + 1);
    let remnant =
        TableRow { name, version, features: TableFeatures { version, ..with_stream(5, false) }, ..table };
    world.run(partition.changelog().update_features(&encode_item(&remnant.to_attributes()))).unwrap();
    let key = key_of(&attributes(1, &[]));
    assert!(matches!(world.run(partition.get_eventual(&key)), Err(ReadError::NotOwned(_))));
    assert!(matches!(world.run(partition.range(RangeRequest::all())), Err(ReadError::NotOwned(_))));
    assert!(matches!(world.run(partition.delete(&key)), Err(WriteError::NotOwned(_))));
    drop(partition);
    skip_hours(&mut world, 1);
    let left = world.run(async {
        let partition = world.partitions(TABLES).remove(0);
        partition.changelog().purge_items(partition.tenure().unwrap(), partition.system().end()).await
    });
    assert_eq!((left.unwrap(), records(&world).len()), ((0, None), 600));
    assert!(shards(&world, 5)[0].ends.is_some());
}

fn discard(world: &World) -> FeedPosition {
    world.run(world.partitions(TABLES)[0].changelog().discard_records()).unwrap()
}

/// What a reader of stream 5 gets from its beginning.
fn read_all(world: &World) -> handlers::Records {
    let partition = world.partitions(TABLES).remove(0);
    let request = ReadChanges {
        partition: partition.row().id,
        generation: partition.row().generation,
        stream: 5,
        from: FeedPosition::default(),
        before: None,
        records_max: 1000,
        bytes_max: 1 << 20,
    };
    world.run(handlers::read_changes(&partition, &request)).unwrap()
}

#[test]
fn a_discard_deletes_the_records_of_an_enabled_or_disabled_stream() {
    for is_on in [true, false] {
        let mut world = streaming(600);
        world.renew(TABLES, with_stream(5, is_on));
        world.pass(5 * SECOND);
        let last = records(&world).pop().unwrap();
        assert_eq!(discard(&world), last.successor(), "a reader that has every record has missed none");
        world.pass(5 * SECOND);
        assert_eq!(records(&world), [], "enabled: {is_on}");
        put(&world, 600);
        world.restart(TABLES);
        world.pass(5 * SECOND);
        let read = read_all(&world);
        assert_eq!((read.oldest, read.rows.len()), (last.successor(), usize::from(is_on)));
        assert_eq!(world.content(TABLES).len(), 601);
    }
}

#[test]
fn discarded_records_are_hidden_but_kept_until_the_index_has_them() {
    let mut world = World::new(1);
    world.renew(TABLES, TableFeatures { global: with_index().global, ..with_stream(5, true) });
    world.pass(5 * SECOND);
    world.network.faults.set(1);
    for id in 0..9 {
        world.write(id, Some(attributes(id, &[("group", text("a")), ("value", number(1))])));
    }
    let point = discard(&world);
    let progress =
        |world: &World| world.run(handlers::discard_progress(&world.partitions(TABLES)[0], point)).unwrap();
    world.pass(5 * SECOND);
    assert_eq!((read_all(&world).rows.len(), records(&world).len()), (0, 9));
    assert_eq!(progress(&world).needed_by.as_deref(), Some("index byGroup"));

    // The next leader finishes the work.
    world.restart(TABLES);
    world.network.faults.set(0);
    world.pass(20 * SECOND);
    assert_eq!((progress(&world).remaining, records(&world)), (None, vec![]));
    assert_eq!(world.content(INDEXES).len(), 9);
}
