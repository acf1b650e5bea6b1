//! Memory use and speed of the route map, without a network.

use super::world::{World, name, table_id};
use crate::random::Random;
use crate::report::Goal;
use bytes::Bytes;
use evenkeel_load::Span;
use evenkeel_metadata::{Comparison, Map};
use evenkeel_model::Slot;
use evenkeel_wire::message::{LookUps, Lookup, LookupTarget, MapPart, PartitionLocation};
use evenkeel_wire::{Frame, decode, encode, frame};
use serde::Serialize;
use std::convert::Infallible;
use std::fmt;
use std::hint::black_box;
use std::time::{Duration, Instant};

/// Sizes of maps that are measured; a quick run measures the first ones.
const SIZES: [u64; 4] = [10_000, 100_000, 1_000_000, 10_000_000];
const QUICK_SIZES: usize = 2;
/// The size that the goals apply to.
const GOAL_SIZE: u64 = 1_000_000;
const BYTES_MAX: f64 = 64.0;
const OWNER_NS_MAX: f64 = 1_000.0;
const LOOKUPS_MIN: f64 = 1_000_000.0;
/// Lookups per frame.
pub const BATCH: usize = 16;
/// Distinct frames to cycle through.
const FRAMES: usize = 1_024;
/// Distinct keys to cycle through.
const KEYS: usize = 16_384;
const CHANGES: u64 = 10_000;
const DURATION: Duration = Duration::from_millis(500);
const SEED: u64 = 28;
/// Initial estimate of bytes per partition.
const BYTES_EXPECTED: f64 = 500.0;
/// Fraction of free memory that two maps may use.
const FREE_SHARE: f64 = 0.7;

/// Results for one map size.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figures {
    pub partitions: u64,
    /// Memory per partition.
    pub bytes_each: f64,
    /// Batched lookups per second on one core.
    pub lookups_per_second: f64,
    /// How long it takes to find the partition of a key, in nanoseconds.
    pub owner_ns: f64,
    /// Time to apply a leader update, in nanoseconds.
    pub change_ns: f64,
    /// Time to synchronize an empty map, in seconds.
    pub equal_seconds: f64,
}

/// Measures increasing map sizes while memory allows.
pub fn measure(is_quick: bool) -> Vec<Figures> {
    let sizes = if is_quick { &SIZES[..QUICK_SIZES] } else { &SIZES[..] };
    let (mut all, mut bytes_each) = (Vec::new(), BYTES_EXPECTED);
    for &size in sizes {
        let (needed, free) = (2.0 * bytes_each * size as f64, free_bytes().unwrap_or(f64::MAX) * FREE_SHARE);
        if needed > free {
            println!("skipping {size} partitions: two maps would need {:.1} GB", needed / 1e9);
            continue;
        }
        let figures = measure_one(World::of(size));
        println!("{figures}");
        bytes_each = figures.bytes_each;
        all.push(figures);
    }
    all
}

/// The goals, evaluated at a million partitions or else on the largest map.
pub fn aims(all: &[Figures]) -> Vec<Goal> {
    let result = all.iter().find(|figures| figures.partitions == GOAL_SIZE).or(all.last());
    let Some(figures) = result else { return Vec::new() };
    let of = format!("with {} partitions", figures.partitions);
    vec![
        Goal::at_most(format!("bytes a partition {of}, at most"), figures.bytes_each, BYTES_MAX),
        Goal::at_most(format!("ns to find a key's partition {of}, at most"), figures.owner_ns, OWNER_NS_MAX),
        Goal::at_least(
            format!("look-ups a second and core {of}, at least"),
            figures.lookups_per_second,
            LOOKUPS_MIN,
        ),
    ]
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Figures { partitions, bytes_each, lookups_per_second, owner_ns, change_ns, equal_seconds } = self;
        write!(
            f,
            "{partitions:>9} partitions: {bytes_each:.1} bytes each, {lookups_per_second:.0} lookups/s, a \
             key's partition found in {owner_ns:.0} ns, a change applied in {change_ns:.0} ns, another map \
             synchronized in {equal_seconds:.2} s"
        )
    }
}

fn measure_one(world: World) -> Figures {
    let mut map = world.map();
    let partitions = world.partitions();
    let bytes_each = map.partition_bytes() as f64 / partitions as f64;
    let (lookups_per_second, owner_ns) = (lookups_per_second(&map, world), owner_ns(&map, world));
    let equal_seconds = equal_seconds(&map);
    let change_ns = change_ns(&mut map, world);
    Figures { partitions, bytes_each, lookups_per_second, owner_ns, change_ns, equal_seconds }
}

/// Operations per second, where each call of `work` does `at_once`.
fn rate(at_once: usize, mut work: impl FnMut()) -> f64 {
    let span = Span::new(DURATION);
    let Ok(calls) = span.repeat_blocking(|| {
        work();
        Ok::<(), Infallible>(())
    });
    calls as f64 * at_once as f64 / span.start.elapsed().as_secs_f64()
}

fn lookups_per_second(map: &Map, world: World) -> f64 {
    let mut random = Random(SEED);
    let frames: Vec<Frame> = (0..FRAMES).map(|_| queries(world, &mut random)).collect();
    let mut frames = frames.iter().cycle();
    rate(BATCH, || {
        let frame = frames.next().expect("it has no end");
        let asked = decode::<LookUps<'_>>(frame).expect("it was encoded here");
        black_box(map.look_up(asked));
    })
}

/// A lookup frame for random keys.
fn queries(world: World, random: &mut Random) -> Frame {
    let keys: Vec<(String, [u8; 8])> = (0..BATCH)
        .map(|_| {
            let (table, key) = world.key(random);
            (name(table), key)
        })
        .collect();
    let asked = keys.iter().map(|(table, key)| (table.as_str(), &key[..]));
    frame::open(request(asked, 1)).expect("it was sealed here")
}

/// Encodes a lookup request for these tables and keys.
pub fn request<'a>(keys: impl Iterator<Item = (&'a str, &'a [u8])>, request_id: u64) -> Bytes {
    let asked = keys.map(|(table, key)| Lookup { table, sought: LookupTarget::Owner, key }).collect();
    encode(&LookUps { is_sure: false, asked }, request_id, 0)
}

fn owner_ns(map: &Map, world: World) -> f64 {
    let mut random = Random(SEED);
    let keys: Vec<_> = (0..KEYS).map(|_| world.key(&mut random)).collect();
    let per_second = rate(KEYS, || {
        for (table, key) in &keys {
            black_box(map.owner(table_id(*table), key));
        }
    });
    1e9 / per_second
}

/// Times leader updates, as after elections in many groups.
fn change_ns(map: &mut Map, world: World) -> f64 {
    let (all, changes) = (world.partitions(), CHANGES.min(world.partitions()));
    let changed = |at: u64| -> PartitionLocation {
        let (table, lower) = world.partition(at * (all / changes));
        let mut location = map.owner(table, &lower).expect("each key has a partition");
        location.word.version += 1;
        location.copies.rotate_left(1);
        location
    };
    let location: Vec<PartitionLocation> = (0..changes).map(changed).collect();
    let began = Instant::now();
    let news = location.iter().filter(|location| map.merge_route(location)).count();
    let took = began.elapsed();
    assert_eq!(news, location.len(), "each of them is news");
    took.as_nanos() as f64 / location.len() as f64
}

/// Times synchronizing a second map, as at server startup.
fn equal_seconds(map: &Map) -> f64 {
    let (began, mut other) = (Instant::now(), Map::new());
    for part in [MapPart::Rows, MapPart::Routes, MapPart::Words] {
        let mut comparison = Comparison::new(part);
        while let Some(question) = comparison.question(&other, false) {
            comparison.take(&mut other, &map.compare(&question, Slot(1)));
        }
    }
    assert_eq!(other.partition_count(), map.partition_count(), "they are equal");
    began.elapsed().as_secs_f64()
}

/// Available memory, if the kernel reports it.
fn free_bytes() -> Option<f64> {
    crate::machine::proc_bytes("meminfo", "MemAvailable").map(|bytes| bytes as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_map_has_all_figures() {
        let figures = measure_one(World::of(500));
        assert_eq!(figures.partitions, 500);
        let Figures { bytes_each, lookups_per_second, owner_ns, change_ns, equal_seconds, .. } = figures;
        for figure in [bytes_each, lookups_per_second, owner_ns, change_ns, equal_seconds] {
            assert!(figure > 0.0 && figure.is_finite(), "{figures:?}");
        }
        assert!(free_bytes().is_some_and(|free| free > 1e6));
    }

    #[test]
    fn goals_apply_to_a_million_partitions_or_the_largest_map() {
        let of = |partitions, bytes_each| Figures {
            partitions,
            bytes_each,
            lookups_per_second: 2e6,
            owner_ns: 500.0,
            change_ns: 500.0,
            equal_seconds: 1.0,
        };
        let result = aims(&[of(100, 90.0), of(GOAL_SIZE, 60.0), of(10 * GOAL_SIZE, 70.0)]);
        assert!(result.iter().all(|aim| aim.met), "{result:?}");
        let result = aims(&[of(100, 60.0), of(1_000, 90.0)]);
        assert_eq!(result.iter().filter(|aim| !aim.met).count(), 1, "{result:?}");
        assert!(aims(&[]).is_empty());
    }
}
