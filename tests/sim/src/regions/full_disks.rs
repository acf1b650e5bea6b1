//! Fills disks of unequal sizes, and then follows the advice in the errors.
//!
//! Memtables must stay within their budget throughout. In the end the cluster must accept puts again, and have three equal
//! replicas of every partition. The usual final checks then find lost writes, rejected ones that had an effect, and wrong
//! indexes.

mod advice;
mod workload;

use super::disks::{Disks, MEMTABLE_BYTES, MIB};
use super::simulation::{self, Simulation};
use super::{Checked, MS, NAMES, Setup, rules};
use crate::cluster::{CoreAddr, REPLICAS};
use crate::machine::Crash;
use crate::names::core_of;
use crate::sweep::{Sweep, sweep_with};
use crate::tables::Tables;
use clap::ValueEnum;
use evenkeel_host::memory::Random;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::TableId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

/// The region in which the application writes.
const HOME: usize = 0;
/// Deletes and decided transactions may exceed the budget a little.
const MEMTABLE_BYTES_MAX: u64 = MEMTABLE_BYTES + MEMTABLE_BYTES / 8;
const SMALL_DISK_BYTES: u64 = 8 * MIB;

/// What fills up first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Case {
    /// A table whose deletes copy the items into its stream
    Stream,
    /// The shards of a global index
    Index,
    /// One follower, which leads nothing
    Follower,
    /// Both followers
    Quorum,
    /// A cluster that has yet to run its first transaction
    FirstTransaction,
    /// The other region of a global table
    Region,
    /// A global table that has no stream records left to discard
    GlobalStream,
    /// The seed chooses the disks, the table's features and the way out
    Random,
}

/// Runs a case with a range of seeds.
pub fn sweep(
    case: Case,
    seeds: Range<u64>,
    threads: usize,
    mutants: &'static [Mutant],
    tracing: bool,
) -> Sweep {
    sweep_with(seeds, threads, &[], &|seed| {
        simulation::run(seed, setup(case, seed), mutants, tracing, |sim| Box::pin(schedule(sim))).map_err(
            |violation| {
                let name = case.to_possible_value().expect("every case has a name");
                let name = name.get_name();
                format!(
                    "seed={seed}: {violation}\nrepeat: evenkeel-sim --full-disks {name} --seed {seed} --trace"
                )
            },
        )
    })
}

/// Odd seeds have crashes. Every second pair of seeds fills file systems.
fn setup(case: Case, seed: u64) -> Setup {
    let mut random = Random(!seed);
    let is_random = case == Case::Random;
    let regions = if matches!(case, Case::Region | Case::GlobalStream) || is_random && random.once_in(3) {
        2
    } else {
        1
    };
    let cores = match case {
        // One each for the catalogue, the table and the index.
        Case::Index => 3,
        Case::Random if regions == 1 && random.once_in(3) => 2,
        _ => 1,
    };
    let mut page_bytes = BTreeMap::new();
    for region in 0..regions {
        for place in (0..REPLICAS).flat_map(|node| (0..cores).map(move |core| CoreAddr { node, core })) {
            let extra_mib = match (case, place.node) {
                // The table takes twice the space of its global index, because of the local one.
                (Case::Index, _) => 16,
                (Case::Follower, 1..) => 8,
                (Case::Quorum, 2) => 4,
                (Case::Region, _) if region == HOME => 8,
                (Case::GlobalStream, _) if region != HOME => 16,
                (Case::Random, _) => 2 * random.below(5),
                _ => 0,
            };
            page_bytes.insert((region, place), SMALL_DISK_BYTES + extra_mib * MIB);
        }
    }
    let padding_bytes = if is_random { 6_000 + random.below(24_000) as usize } else { 24_000 };
    let disks = Disks {
        case,
        page_bytes: RefCell::new(page_bytes),
        is_file_system: seed % 4 >= 2,
        padding_bytes,
        has_crashes: seed % 2 == 1,
    };
    Setup {
        sizes: vec![(REPLICAS, cores); regions],
        // More than the largest disks can hold.
        keys: 6 * SMALL_DISK_BYTES as usize / padding_bytes,
        partitions: match case {
            // A transaction within one partition needs no ledger.
            Case::FirstTransaction => 2,
            Case::Random => 1 + random.below(2),
            _ => 1,
        },
        has_indexes: case == Case::Index || is_random && !random.once_in(3),
        has_stream: case == Case::Stream || regions > 1 || is_random && random.once_in(2),
        has_ledger: is_random && !random.once_in(4),
        backlog_bytes_max: 2 * MIB,
        batch_rows_max: 16,
        resync_bytes_per_second: 4 * MIB,
        disks: Some(disks),
        ..rules::setup()
    }
}

/// The state of a schedule.
struct Run {
    sim: Rc<Simulation>,
    disks: Disks,
    /// The keys that the application has tried to write.
    used_keys: Cell<usize>,
    /// Whether crashes and leader transfers have stopped.
    is_calm: Cell<bool>,
}

async fn schedule(sim: &Rc<Simulation>) -> Checked {
    let disks = sim.setup.disks.clone().expect("the run has small disks");
    let run = Rc::new(Run { sim: sim.clone(), disks, used_keys: Cell::default(), is_calm: Cell::default() });
    run.create_tables().await?;
    sim.runtime.spawn(run.clone().watch_memtables());
    if run.disks.has_crashes {
        sim.runtime.spawn(run.clone().crash_nodes());
    }
    if matches!(run.disks.case, Case::Follower | Case::Quorum) {
        sim.runtime.spawn(run.clone().lead_from_last_node());
    }

    let accepted = run.fill().await?;
    if accepted == 0 {
        return Err("an empty table rejects puts".to_owned());
    }
    if run.disks.case == Case::GlobalStream {
        run.replace_records_with_items().await?;
    }
    sim.note(HOME, "disks filled");
    run.check_items().await?;
    if !run.disks.has_crashes && sim.regions.len() == 1 {
        sim.until_content("the indexes and the stream of a full table", Tables::check_derived).await?;
    }

    run.free_space().await?;
    sim.note(HOME, "advice followed");
    run.is_calm.set(true);
    run.until_regions_converge().await?;
    // Without new writes, which could hide that a replica waits for them.
    run.until_replicas_equal().await?;
    run.refill(accepted / 16).await?;
    run.until_replicas_equal().await
}

impl Run {
    async fn create_tables(&self) -> Checked {
        let sim = &self.sim;
        sim.create_table().await?;
        for region in 1..sim.regions.len() {
            sim.wan.borrow_mut().delay_ms = 10;
            sim.add(HOME, region).await?;
        }
        match self.disks.case {
            Case::Stream => self.create_empty_table().await,
            Case::Index => self.shrink_index_disks().await,
            _ => Ok(()),
        }
    }

    /// Restarts the nodes with less space on the shards that hold the index.
    async fn shrink_index_disks(&self) -> Checked {
        let sim = &self.sim;
        // The control plane sees the table's shards as taken only after their heartbeats.
        let index_shards = sim
            .until("an index with shards of its own", async || {
                self.delete_index().await?;
                sim.sleep(2_000).await;
                self.create_index().await?;
                self.until_replicas_equal().await?;
                let table = sim.table(HOME).await?.ok_or("there is no table")?;
                let shards = self.shards_of(table.features.global[0].table);
                if shards.len() == REPLICAS && shards.is_disjoint(&self.shards_of(table.id)) {
                    Ok(shards)
                } else {
                    Err(format!("it is on {shards:?}"))
                }
            })
            .await?;
        let disks = sim.setup.disks.as_ref().expect("the run has small disks");
        for place in index_shards {
            disks.page_bytes.borrow_mut().insert((HOME, place), SMALL_DISK_BYTES);
        }
        (0..REPLICAS).for_each(|node| sim.world(HOME).crash(node, Crash::Kill, 100 * MS));
        sim.until("a read", async || sim.read(HOME, 0).await).await.map(drop)
    }

    fn shards_of(&self, table: TableId) -> BTreeSet<CoreAddr> {
        let leaders = self.sim.leaders(HOME).into_iter().filter(|(_, leader)| leader.row().table == table);
        leaders.flat_map(|(_, leader)| leader.redirect().members.addresses.to_vec()).map(core_of).collect()
    }

    async fn watch_memtables(self: Rc<Self>) {
        let sim = &self.sim;
        for round in 0_u64.. {
            sim.sleep(20).await;
            for (region, name) in NAMES.iter().enumerate().take(sim.regions.len()) {
                let world = sim.world(region);
                for (place, core) in world.cores() {
                    let bytes = core.running().map_or(0, |core| core.engine.statistics().memtable_bytes);
                    if bytes > MEMTABLE_BYTES_MAX {
                        sim.end(Err(format!(
                            "the memtables of {name} {place} exceed their budget: {bytes} bytes"
                        )));
                    }
                }
            }
            if sim.tracing && round.is_multiple_of(50) {
                sim.trace(HOME, format_args!("shards:\n{}", sim.describe_shards()));
            }
        }
    }

    /// Crashes one node at a time.
    async fn crash_nodes(self: Rc<Self>) {
        let sim = &self.sim;
        loop {
            sim.sleep(500 + sim.below(5_000)).await;
            if self.is_calm.get() {
                return;
            }
            let region = sim.below(sim.regions.len() as u64) as usize;
            let node = sim.below(REPLICAS as u64) as usize;
            let down_ms = 50 + sim.below(1_500);
            sim.seen.note("fault");
            sim.trace(region, format_args!("node {node} crashes for {down_ms} ms"));
            sim.world(region).crash(node, sim.pick(&[Crash::Kill, Crash::PowerCut]), down_ms * MS);
            sim.sleep(down_ms).await;
        }
    }

    /// Keeps the leaders on the node with the largest disk, against the control plane's balancing.
    async fn lead_from_last_node(self: Rc<Self>) {
        let sim = &self.sim;
        while !self.is_calm.get() {
            for (place, leader) in sim.leaders(HOME) {
                let members = leader.redirect().members;
                let last = members.descriptors().find(|member| core_of(member.place).node == REPLICAS - 1);
                if let Some(last) = last
                    && place.node != REPLICAS - 1
                {
                    sim.world(HOME).visit(place, |_| {
                        leader.pass_lead(last.member);
                    });
                }
            }
            sim.sleep(200).await;
        }
    }

    async fn until_replicas_equal(&self) -> Checked {
        let sim = &self.sim;
        for (region, name) in NAMES.iter().enumerate().take(sim.regions.len()) {
            let what = format!("three equal replicas in {name}");
            sim.until(&what, async || sim.compare_replicas(region).await).await?;
        }
        Ok(())
    }
}
