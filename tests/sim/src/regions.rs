//! Global tables: two or three real clusters in one thread, from one seed.
//!
//! Each region is a [`World`](crate::world::World) of its own (`simulation`), whose cores run the production service
//! without the observers of single-cluster runs (`node`). Their gateways exchange frames over `wan`. A schedule is an
//! async function that acts as operator (`admin`) and as application (`client`): either drawn from the seed (`random`),
//! or written for one rule (`rules`). Every run ends with `checks`, which consult the `oracle`.

mod admin;
mod checks;
mod client;
mod coverage;
mod disks;
pub mod full_disks;
mod idle;
mod lost_drives;
mod node;
#[doc(hidden)]
pub mod oracle;
mod random;
mod rules;
mod simulation;
mod upgrade;
mod wan;

pub use idle::pause_and_resume;
pub use lost_drives::lose_two_drives;
pub use rules::{RULES, Rule};
pub use upgrade::upgrade_in_turn;

use crate::sweep::{Sweep, sweep_with};
use evenkeel_host::Mutant;
use std::ops::Range;

/// Region names, by number.
const NAMES: [&str; 3] = ["region-a", "region-b", "region-c"];
const TABLE: &str = "table-0";
const KEYS: usize = 32;
const MS: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MS;

/// An error describes a violated guarantee.
type Checked<T = ()> = Result<T, String>;

/// The clusters and the table of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setup {
    /// For each region, its nodes and the cores of each.
    sizes: Vec<(usize, usize)>,
    /// The number of keys that applications can use.
    keys: usize,
    /// The table's initial partitions.
    partitions: u64,
    has_indexes: bool,
    /// Whether the table has a stream before it becomes global.
    has_stream: bool,
    /// Whether transactions may span partitions.
    has_ledger: bool,
    /// The period of background work between regions, which takes most of the CPU time.
    interval_ms: u64,
    backlog_bytes_max: u64,
    backlog_ms_max: u64,
    batch_rows_max: usize,
    verifies_continuously: bool,
    resync_bytes_per_second: u64,
    /// `None` if disks never fill.
    disks: Option<disks::Disks>,
}

/// Runs the random schedules of a range of seeds.
pub fn sweep(seeds: Range<u64>, threads: usize, mutants: &'static [Mutant], tracing: bool) -> Sweep {
    sweep_with(seeds, threads, random::REQUIRED, &|seed| run(seed, mutants, tracing))
}

/// Runs the random schedule of one seed.
///
/// # Errors
/// The guarantee that was violated.
pub fn run(seed: u64, mutants: &'static [Mutant], tracing: bool) -> Result<crate::Report, String> {
    simulation::run(seed, random::setup(seed), mutants, tracing, |sim| Box::pin(random::schedule(sim)))
        .map_err(|violation| {
            format!("seed={seed}: {violation}\nrepeat: evenkeel-sim --regions --seed {seed} --trace")
        })
}
