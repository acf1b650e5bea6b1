//! A sweep over item sizes, which shows that none falls off a cliff in space, writes or reads.
//!
//! `cargo xtask long engine` runs it with more sizes and more data, and prints the figures.

use crate::common::{table::*, *};

/// What a leaf needs per item beyond its random bytes: key, size and directory entry.
const OVERHEAD_BYTES: usize = 32;

/// The size of a run of the sweep.
struct Scale {
    data_bytes: usize,
    items_max: usize,
    /// Each flush overwrites 1/N of the items.
    flushes: usize,
    /// The bound on [`Costs::allocated`]. The file also holds the margin, and both copies of what one flush rewrites.
    allocated_max: f64,
}

/// Like a shard with 10 times its memory, and with 100 times.
const SMALL: Scale = Scale { data_bytes: 3 << 20, items_max: 25_000, flushes: 32, allocated_max: 2.7 };
const LONG: Scale = Scale { data_bytes: 32 << 20, items_max: 250_000, flushes: 256, allocated_max: 2.0 };

/// Amplifications, as multiples of the bytes that no compression can remove.
#[derive(Debug)]
struct Costs {
    /// The pages after a load.
    loaded: f64,
    /// The pages and the whole file, after every item was overwritten twice.
    used: f64,
    allocated: f64,
    /// Pages per overwrite.
    written: f64,
    /// Device reads of a scan.
    scanned: f64,
    /// What a cold get reads beyond the item, in KiB.
    get_kib: f64,
}

fn measure(shapes: &[Shape], scale: &Scale) -> Costs {
    let item_bytes = shapes.iter().map(|shape| shape.1 + OVERHEAD_BYTES).sum::<usize>() / shapes.len();
    let items =
        (scale.data_bytes / item_bytes).min(scale.items_max).next_multiple_of(32 * shapes.len()) as u64;
    let least = (items * item_bytes as u64) as f64;
    let mut table = Table::mixed(0, shapes, hashed_key, 66 * 4096);
    let engine = table.shard.engine.clone();
    let mut numbers = Vec::from_iter(0..items);
    let pass = |table: &mut Table, numbers: &[u64]| {
        numbers
            .chunks(numbers.len().div_ceil(scale.flushes))
            .for_each(|some| table.write(some.to_vec(), false));
    };
    numbers.sort_by_cached_key(|&number| hashed_key(number));
    pass(&mut table, &numbers);
    let loaded = table.stored_bytes();
    let written = engine.pages().write_counts().bytes;
    for _ in 0..2 {
        numbers.sort_by_cached_key(|_| table.random.bits());
        pass(&mut table, &numbers);
    }
    let read = || engine.pages().cache_counts().device_read_bytes as f64;
    let before_scan = read();
    assert_eq!(table.scan().0, items);
    let before_gets = read();
    let gets = items.min(400);
    for number in 0..gets {
        assert!(matches!(table.shard.run(engine.reader().get(P1, &hashed_key(number))), Ok(Some(_))));
    }
    Costs {
        loaded: loaded as f64 / least,
        used: table.stored_bytes() as f64 / least,
        allocated: table.allocated_bytes() as f64 / least,
        written: (engine.pages().write_counts().bytes - written) as f64 / least / 2.0,
        scanned: (before_gets - before_scan) / least,
        get_kib: ((read() - before_gets) / gets as f64 - item_bytes as f64) / 1024.0,
    }
}

fn sweep(shapes_of: fn(usize) -> Vec<Shape>) {
    let is_long = std::env::var_os("EVENKEEL_LONG").is_some();
    let scale = if is_long { &LONG } else { &SMALL };
    let mut sizes = vec![50, 335, 2100, 4100, 8300, 59_000, 400_000];
    if is_long {
        sizes.extend([740, 1650, 6200, 16_500]);
    }
    let mut failed = Vec::new();
    for shapes in sizes.into_iter().map(shapes_of) {
        let costs = measure(&shapes, scale);
        println!("{shapes:?}: {costs:.2?}");
        let Costs { loaded, used, allocated, written, scanned, get_kib } = costs;
        if loaded > 1.4
            || used > 1.75
            || allocated > scale.allocated_max
            || written > 12.0
            || scanned > 2.2
            || get_kib > 28.0
        {
            failed.push(shapes);
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn incompressible_items() {
    sweep(|bytes| vec![(bytes, bytes)]);
}

#[test]
fn compressible_items() {
    sweep(|bytes| vec![(bytes, bytes / 4)]);
}

#[test]
fn both_kinds_between_tiny_items() {
    sweep(|bytes| vec![(bytes, bytes), (40, 16), (bytes, bytes / 4), (40, 16)]);
}

#[test]
fn a_tiny_item_beside_each_document_takes_little_space() {
    let stored =
        |shapes: &[Shape]| Table::mixed(80 * shapes.len() as u64, shapes, sorted_key, 1 << 20).stored_bytes();
    let alone = stored(&[(59_000, 11_000)]);
    let mixed = stored(&[(59_000, 11_000), (20, 8)]);
    assert!(alone < 1_020_000 && mixed <= alone * 21 / 20, "{alone} alone, {mixed} mixed");
}

#[test]
fn a_scan_of_very_compressible_items_reads_each_leaf_once() {
    let table = Table::loaded(100, (390_000, 3000), sorted_key);
    assert_eq!(table.scan().0, 100);
    let read = table.shard.engine.pages().cache_counts().device_read_bytes;
    assert!(read <= table.stored_bytes() * 3 / 2, "{read} of {} bytes", table.stored_bytes());
}
