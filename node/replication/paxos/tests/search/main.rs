//! Model search over the real replicas. It tries every interleaving of messages, writes, crashes and clocks
//! that a bound or a seed allows, and checks the invariants after every single move.
//!
//! `EVENKEEL_SEED=n` walks one seed and prints its moves; `EVENKEEL_SEEDS=a..b` and `EVENKEEL_LONG=1`
//! make the searches larger (`cargo xtask long search`).

mod bfs;
mod changes;
mod check;
mod mutation;
mod node;
mod scenarios;
mod walk;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use walk::{Plan, walk};

fn seeds(count: u64) -> Range<u64> {
    let long = if std::env::var_os("EVENKEEL_LONG").is_some() { 100 } else { 1 };
    evenkeel_host::memory::seeds(count * long)
}

/// Walks all seeds, and counts what happened.
fn walk_all(plan: &Plan, seeds: Range<u64>) -> BTreeMap<&'static str, u64> {
    let tracing = std::env::var_os("EVENKEEL_SEED").is_some();
    let mut seen: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in seeds.clone() {
        match walk(seed, plan, true, tracing) {
            Ok(world) => {
                for (event, count) in world.seen {
                    *seen.entry(event).or_default() += count;
                }
            }
            Err(found) => {
                for step in &found.moves {
                    println!("{step}");
                }
                panic!("seed={seed}: {}", found.violation.0);
            }
        }
    }
    println!("walks: {} seeds, events {seen:?}", seeds.end - seeds.start);
    seen
}

#[test]
fn no_random_walk_breaks_an_invariant_and_every_group_comes_back() {
    walk_all(&Plan::default(), seeds(3000));
}

/// A member is bound to a leader with corrupt data that has stepped down, and the candidate does not probe it. The
/// member is new in the first walk, the candidate in the second.
#[test]
fn walks_that_failed_once_pass() {
    for seed in [33_131, 141_575] {
        walk_all(&Plan::default(), seed..seed + 1);
    }
}

#[test]
fn no_random_walk_of_a_growing_group_breaks_an_invariant() {
    let seeds = seeds(1000);
    let is_one = seeds.end - seeds.start == 1;
    let seen = walk_all(&Plan { grows: true, ..Plan::default() }, seeds);
    for event in ["number reserved", "growth chosen", "swap chosen"] {
        assert!(is_one || seen.contains_key(event), "no seed has seen this: {event}");
    }
}

#[test]
fn no_random_walk_with_log_replicas_that_begin_behind_what_is_chosen_breaks_an_invariant() {
    let seeds = seeds(1000);
    let is_one = seeds.end - seeds.start == 1;
    let seen = walk_all(&Plan { skips: true, ..Plan::default() }, seeds);
    for event in ["log trimmed", "swap chosen"] {
        assert!(is_one || seen.contains_key(event), "no seed has seen this: {event}");
    }
}

#[test]
fn no_random_walk_of_a_log_that_ends_breaks_an_invariant() {
    let seeds = seeds(1000);
    let is_one = seeds.end - seeds.start == 1;
    let seen = walk_all(&Plan { ends: true, ..Plan::default() }, seeds);
    for event in ["log ended", "healed behind the end", "proposal refused for a swap"] {
        assert!(is_one || seen.contains_key(event), "no seed has seen this: {event}");
    }
}

#[test]
fn no_order_of_moves_within_the_bounds_breaks_an_invariant() {
    let states_max = if std::env::var_os("EVENKEEL_LONG").is_some() { 1_000_000 } else { 60_000 };
    for (name, world, bounds) in scenarios::all(None) {
        let report = bfs::search(world, bounds, states_max);
        println!(
            "{name}: {} states, depth {}, {}",
            report.states,
            report.depth,
            if report.complete { "complete" } else { "up to the limit" }
        );
        assert_eq!(report.violation, None, "{name}");
    }
}
