//! Recovery from full disks. `EVENKEEL_LONG=1` runs many more seeds; `EVENKEEL_SEEDS=a..b` chooses others.

use evenkeel_host::memory::seeds;
use evenkeel_sim::regions::full_disks::{Case, sweep};
use std::time::Instant;

const SEEDS_LONG: u64 = 100;

/// Runs `count` seeds, in some of which each of the `events` must happen.
fn check(case: Case, count: u64, events: &[&str]) {
    let seeds = seeds(if std::env::var_os("EVENKEEL_LONG").is_some() { SEEDS_LONG } else { count });
    let covers_default = seeds.start == 0 && seeds.end >= count;
    let start = Instant::now();
    let sweep = sweep(case, seeds.clone(), std::thread::available_parallelism().unwrap().get(), &[], false);
    println!("{case:?}, seeds {seeds:?}: {}", sweep.summary(start.elapsed(), true));
    assert!(sweep.is_good(), "a seed failed");
    for event in events {
        assert!(!covers_default || sweep.seen.of(event) > 0, "never happened: {event}");
    }
}

#[test]
fn deletes_that_fill_a_stream_are_rejected_until_its_records_are_discarded() {
    check(Case::Stream, 2, &["rejected for a full stream", "fault"]);
}

#[test]
fn an_index_that_fills_first_gets_the_deletes() {
    check(Case::Index, 1, &["rejected for a full index"]);
}

#[test]
fn a_follower_that_was_full_catches_up() {
    check(Case::Follower, 1, &[]);
}

#[test]
fn two_followers_that_fill_before_their_leader_accept_deletes() {
    check(Case::Quorum, 1, &["rejected for a full quorum"]);
}

#[test]
fn the_first_transaction_deletes_on_a_full_disk() {
    check(Case::FirstTransaction, 1, &["transaction committed"]);
}

#[test]
fn a_global_table_recovers_in_whichever_region_fills() {
    check(Case::GlobalStream, 1, &["rejected for a full stream"]);
    // Two regions take much CPU time, so only the long run has both cases.
    check(Case::Region, 0, &[]);
}

#[test]
fn seeds_that_failed_once_pass() {
    for (case, seed) in [
        // A follower exceeded its memtable budget by a whole message.
        (Case::Index, 13),
        // A snapshot was retried for ever in fragmented free space.
        (Case::Random, 32),
        // A leader proposed an entry that was too large for both followers.
        (Case::Region, 57),
        // A full follower that had missed an election did not know whom to ask for its replacement.
        (Case::Follower, 21),
    ] {
        assert_eq!(sweep(case, seed..seed + 1, 1, &[], false).failure, None);
    }
}

#[test]
fn the_advice_in_the_errors_frees_disks_of_any_size() {
    check(Case::Random, 1, &["transaction committed"]);
}
