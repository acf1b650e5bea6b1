//! Writes over links that are the bottleneck, in virtual time.

use evenkeel_host::Mutant;
use evenkeel_partition::mutants::{LINK_BACKLOG_IGNORED, PACED_BY_ANY_FOLLOWER, QUEUED_ENTRIES_RESENT};
use evenkeel_sim::scripted::progress::Impairment;
use evenkeel_sim::scripted::progress::bandwidth::{ITEM_BYTES, NarrowScene, Puts, Traffic};
use std::time::Duration;

const SEED: u64 = 1;
const ITEMS_PER_SECOND: usize = 10;
const RATE: usize = ITEMS_PER_SECOND * ITEM_BYTES;
const SECONDS: u64 = 8;
/// What one link carries in a measurement.
const CAPACITY: usize = ITEMS_PER_SECOND * SECONDS as usize;

fn median(puts: &Puts) -> Duration {
    let mut latencies = puts.latencies.clone();
    latencies.sort_unstable();
    latencies.get(latencies.len() / 2).copied().unwrap_or(Duration::MAX)
}

fn measure(scene: &mut NarrowScene) -> Traffic {
    scene.run(2);
    let traffic = scene.run(SECONDS);
    let [bulk, quiet] = [&traffic.bulk, &traffic.quiet]
        .map(|puts| (puts.latencies.len(), puts.rejected, puts.unknown, median(puts)));
    println!("seed={SEED} bulk {bulk:?}, quiet {quiet:?}, {} % duplicates", traffic.duplicate_percent);
    traffic
}

/// Writers on the partition that node 0 leads.
fn loaded(rates: [usize; 3], writers: usize, mutants: &'static [Mutant]) -> NarrowScene {
    let mut scene = NarrowScene::new(rates, SEED, mutants);
    scene.add_bulk_writers(&[0], writers);
    scene
}

#[test]
fn many_writers_fill_all_links_and_barely_delay_a_quiet_table() {
    let mut scene = NarrowScene::new([RATE; 3], SEED, &[]);
    let (alone, leaders) = (median(&scene.run(2).quiet), scene.scene.leaders());
    scene.add_bulk_writers(&[0, 1, 2], 2 * ITEMS_PER_SECOND);
    let Traffic { bulk, quiet, duplicate_percent } = measure(&mut scene);
    assert_eq!(
        (bulk.rejected, bulk.unknown, quiet.rejected, quiet.unknown, duplicate_percent),
        (0, 0, 0, 0, 0)
    );
    assert!(bulk.latencies.len() >= 3 * CAPACITY * 85 / 100 && median(&quiet) <= alone * 3 / 2);
    assert_eq!(scene.scene.leaders(), leaders);
}

#[test]
fn excess_writes_are_rejected_before_they_are_written() {
    let overload = |mutants| measure(&mut loaded([RATE; 3], 8 * ITEMS_PER_SECOND, mutants)).bulk;
    let puts = overload(&[]);
    assert!(puts.unknown == 0 && puts.rejected > 0 && puts.latencies.len() >= CAPACITY * 85 / 100);
    assert!(overload(&[LINK_BACKLOG_IGNORED]).unknown > 0);
}

#[test]
fn an_entry_that_takes_longer_than_the_resend_timeout_is_sent_once() {
    let duplicates = |mutants| measure(&mut loaded([ITEM_BYTES; 3], 2, mutants)).duplicate_percent;
    assert_eq!(duplicates(&[]), 0);
    assert!(duplicates(&[QUEUED_ENTRIES_RESENT]) >= 25);
}

#[test]
fn a_narrow_follower_slows_writers_only_if_the_quorum_needs_it() {
    let start = |mutants| loaded([RATE, RATE, RATE / 4], 4, mutants);
    assert!(measure(&mut start(&[])).bulk.latencies.len() >= CAPACITY * 85 / 100);
    assert!(measure(&mut start(&[PACED_BY_ANY_FOLLOWER])).bulk.latencies.len() < CAPACITY / 2);
    let mut scene = loaded([RATE, RATE, RATE / 4], 0, &[]);
    scene.scene.impair(1, Impairment::Isolation);
    scene.run(3);
    scene.add_bulk_writers(&[0], 16);
    let puts = measure(&mut scene).bulk;
    assert!(puts.unknown == 0 && puts.latencies.len() >= CAPACITY / 8);
}
