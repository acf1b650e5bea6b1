//! Measures the partition map: memory per partition, and the time for a lookup, a route update and a sync with another
//! map.
//!
//! Run with `cargo bench -p evenkeel-metadata`. Other partition counts may follow `--`; ten million take a gigabyte.

use evenkeel_metadata::{Comparison, Map};
use evenkeel_model::catalogue::{TableRow, table_key};
use evenkeel_model::key::even_bound;
use evenkeel_model::{
    Ballot, Generation, KeyAttribute, KeySchema, KeyType, NodeId, PartitionId, ShardAddr, ShardId, Slot,
    TableId, encode_item,
};
use evenkeel_wire::message::{
    LookUps, Lookup, LookupTarget, MapPart, MapRange, MapsCompared, PartitionLocation, RouteVersion,
};
use evenkeel_wire::{Frame, decode, encode, frame};
use std::hint::black_box;
use std::time::Instant;

const TABLE_PARTITIONS: u64 = 64;
const NODES: u64 = 300;
const SHARDS: u64 = 8;
/// Partitions inserted per batch.
const PUT_AT_ONCE: usize = 1024;
/// Lookups per message.
const BATCH: u64 = 16;
/// Iterations per measurement.
const TIMES: u64 = 1 << 20;

/// A number that is spread evenly over all of its bits.
fn spread(number: u64) -> u64 {
    let mixed = (number ^ (number >> 32)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (mixed ^ (mixed >> 29)).wrapping_mul(0xBF58_476D_1CE4_E5B9)
}

fn table_of(partition: u64) -> u64 {
    partition / TABLE_PARTITIONS + 1
}

fn table_name(table: u64) -> String {
    format!("table-{table:07}")
}

/// A partition at this route version.
fn partition(number: u64, version: u32) -> PartitionLocation {
    let place = |zone: u64| {
        let core = spread(3 * number + zone);
        ShardAddr { node: NodeId((core % NODES) as u32), shard: ShardId((core >> 32) as u16 % SHARDS as u16) }
    };
    PartitionLocation {
        table: TableId(table_of(number)),
        lower: even_bound(number % TABLE_PARTITIONS, TABLE_PARTITIONS),
        upper: None,
        word: RouteVersion {
            partition: PartitionId(number + 1),
            generation: Generation(1),
            version,
            ballot: Ballot { round: 5, replica: 1 },
        },
        copies: (0..3).map(place).collect(),
        logs: Vec::new(),
    }
}

fn put_tables(map: &mut Map, count: u64) {
    for id in 1..=table_of(count - 1) {
        let partition = KeyAttribute { name: "id".to_owned(), key_type: KeyType::S };
        let row = TableRow::new(TableId(id), table_name(id), KeySchema { partition, sort: None });
        map.put(&table_key(&row.name), &encode_item(&row.to_attributes())).expect("it is a table's row");
    }
}

fn put_partitions(map: &mut Map, count: u64) {
    let mut comparison = Comparison::new(MapPart::Routes);
    for first in (0..count).step_by(PUT_AT_ONCE) {
        let routes: Vec<PartitionLocation> =
            (first..count.min(first + PUT_AT_ONCE as u64)).map(|number| partition(number, 1)).collect();
        let lower = [routes[0].table.0.to_be_bytes().as_slice(), &routes[0].lower].concat();
        let told = MapRange { lower, routes, ..MapRange::default() };
        comparison.take(map, &MapsCompared { told: vec![told], ..MapsCompared::default() });
    }
}

/// Syncs a part of a map with another. Returns the number of requests and the milliseconds taken.
fn follow(follower: &mut Map, leader: &Map, part: MapPart) -> (u64, f64) {
    let start = Instant::now();
    let mut queries = 0;
    let mut comparison = Comparison::new(part);
    while let Some(question) = comparison.question(follower, false) {
        comparison.take(follower, &leader.compare(&question, Slot(1)));
        queries += 1;
    }
    (queries, start.elapsed().as_secs_f64() * 1e3)
}

/// The mean time per call, in nanoseconds.
fn nanoseconds(times: u64, mut run: impl FnMut(u64)) -> f64 {
    let start = Instant::now();
    (0..times).for_each(&mut run);
    start.elapsed().as_secs_f64() * 1e9 / times as f64
}

/// Lookup messages for keys across all partitions.
fn look_ups(count: u64) -> Vec<Frame> {
    let message = |number: u64| {
        let asked = (0..BATCH).map(|at| {
            let random = spread(number * BATCH + at);
            (table_name(table_of(random % count)), spread(random).to_be_bytes())
        });
        let asked: Vec<(String, [u8; 8])> = asked.collect();
        let asked =
            asked.iter().map(|(table, key)| Lookup { table, sought: LookupTarget::Owner, key }).collect();
        frame::open(encode(&LookUps { is_sure: false, asked }, 1, 0)).expect("it was sealed just now")
    };
    (0..1 << 12).map(message).collect()
}

fn measure(count: u64) {
    let mut map = Map::new();
    put_tables(&mut map, count);
    put_partitions(&mut map, count);
    assert_eq!(map.partition_count() as u64, count);
    println!("{count} partitions: {:.1} bytes each", map.partition_bytes() as f64 / count as f64);

    let owner = nanoseconds(TIMES, |number| {
        let random = spread(number);
        let found = map.owner(TableId(table_of(random % count)), &spread(random).to_be_bytes());
        assert!(black_box(found).is_some());
    });
    let frames = look_ups(count);
    let batch = nanoseconds(TIMES / BATCH, |number| {
        let query = decode::<LookUps>(&frames[number as usize % frames.len()]).expect("it is such a message");
        black_box(map.look_up(query));
    });
    println!("  a partition is found in {owner:.0} ns, a look-up answered in {:.0} ns", batch / BATCH as f64);

    let mut follower = Map::new();
    let (queries, spent_ms) = follow(&mut follower, &map, MapPart::Routes);
    println!("  another map has all of them after {queries} questions and {spent_ms:.0} ms");
    let heard = nanoseconds(TIMES.min(count), |number| {
        let told = partition(spread(number) % count, number as u32 + 2);
        assert!(map.merge_route(&told));
    });
    let (queries, spent_ms) = follow(&mut follower, &map, MapPart::Words);
    println!(
        "  a leader is heard in {heard:.0} ns; another map has heard all after {spent_ms:.0} ms, {queries} questions"
    );
    assert!(map.merge_route(&partition(count / 3, u32::MAX)));
    let (queries, spent_ms) = follow(&mut follower, &map, MapPart::Words);
    println!("  a single difference is found after {queries} questions and {spent_ms:.3} ms");
}

fn main() {
    let named: Vec<u64> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    let counts = if named.is_empty() { vec![10_000, 100_000, 1_000_000] } else { named };
    counts.into_iter().filter(|count| *count > 0).for_each(measure);
}
