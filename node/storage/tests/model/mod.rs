//! Random operations, power cuts, kills, errors, damage and restarts against a model, from a seed.
//!
//! A thousand seeds run with all tests, and a hundred thousand with `EVENKEEL_LONG=1`; `EVENKEEL_SEED` and
//! `EVENKEEL_SEEDS` choose others.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod consistency_points;
mod coverage;
mod durable_changes;
mod facts;
mod fault_profile;
mod key_rotation;
mod loads;
mod mutations;
mod rewrites;
mod salvages;
mod splits;
mod world;

use crate::common;
use coverage::Coverage;
use evenkeel_host::{Mutant, memory::seeds};
use fault_profile::FaultProfile;
use std::{
    ops::Range,
    panic,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};
use world::run;

const SEEDS: u64 = 1_000;
const SEEDS_LONG: u64 = 100_000;

/// Runs one seed, treating a panic as a failure.
fn caught(seed: u64, fault_profile: FaultProfile, mutants: &'static [Mutant]) -> Result<Coverage, String> {
    panic::catch_unwind(|| run(seed, fault_profile, mutants, None)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        Err(text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default())
    })
}

/// Runs the seeds on all cores; returns coverage counts and failures.
fn play(seeds: Range<u64>, is_encrypted: bool) -> (Coverage, Vec<String>) {
    let next = AtomicU64::new(seeds.start);
    let all = Mutex::new((Coverage::default(), Vec::new()));
    let worker = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let run = || caught(seed, FaultProfile::of(seed), &[]);
            let seen = if is_encrypted { common::encrypted(run) } else { run() };
            let mut all = all.lock().expect("nothing panics with it");
            match seen {
                Ok(mut seen) => {
                    seen.runs_with_everything = seen.saw_everything().into();
                    all.0 += seen;
                }
                Err(error) => all.1.push(format!("seed={seed}: {error}")),
            }
            if seed % 10_000 == 9_999 {
                println!("seed={seed} done, {} failed", all.1.len());
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(worker))));
    all.into_inner().expect("nothing panics with it")
}

fn seed_count() -> u64 {
    if std::env::var_os("EVENKEEL_LONG").is_some_and(|value| value == "1") { SEEDS_LONG } else { SEEDS }
}

#[test]
fn an_encrypted_engine_keeps_to_the_model_while_its_keys_rotate() {
    let (_, failed) = play(seeds(seed_count() / 5), true);
    assert!(failed.is_empty(), "{} failed: {:#?}", failed.len(), &failed[..failed.len().min(5)]);
    let retires = |seed| {
        caught(seed, FaultProfile::Calm, &[]).is_ok() && common::config().wal.keys.unwrap().ids()[0] > 1
    };
    assert!((0..10).any(|seed| common::encrypted(|| retires(seed))), "no run retires a key");
}

#[test]
fn random_operations_crashes_errors_and_damage_keep_to_the_model() {
    let seeds = seeds(seed_count());
    let (seen, failed) = play(seeds.clone(), false);
    println!("seeds {seeds:?}: {seen:?}");
    assert!(failed.is_empty(), "{} of {seeds:?} failed: {:#?}", failed.len(), &failed[..failed.len().min(5)]);
    if seeds.end - seeds.start >= 1_000 {
        assert_eq!(seen.missing(), [""; 0], "no run saw these");
    }
}
