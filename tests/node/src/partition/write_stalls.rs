//! Writers that are faster than the flushes are slowed evenly, and never stopped for long.
//!
//! Two cases run with all tests, and `EVENKEEL_LONG=1` runs all of them (`cargo xtask long write-stalls`).
//! `EVENKEEL_CASE=256MiB,3p,1r,no-runs` runs those whose names have all the given terms.

use super::world::{GENERATION, ID, TestPartition, World, descriptor, item_of, row, seeds};
use crate::harness::{SECOND, TestEngine};
use evenkeel_host::memory::{DriveProfile, MemoryDrive, Random, TestRuntime};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{AttributeValue, PartitionId, encode_item};
use evenkeel_partition::{CoreConfig, WriteDemand};
use evenkeel_storage::mutants::FLUSH_RATE_IGNORED;
use evenkeel_storage::{EngineConfig, Limits, PageSettings, RunLimits, WalConfig};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;

/// The bound on a partition's slowest write, as a multiple of its mean.
const RATIO_MAX: f64 = 20.0;
const WRITER_COUNT: usize = 64;
const ITEM_BYTES: usize = 1024;
/// Enough that a leaf rarely has the same value twice, which would compress.
const VALUE_COUNT: usize = 2048;
/// Too few to make a flush due, so they show the rate that the writers could reach.
const BURST_WRITES: u64 = 2000;
/// The CPU time of a flush per leaf, or per key that goes into a run. It is high because the trees are only twice the
/// size of the memtables, where real ones are ten times that or more.
const SLICE_COST: Duration = Duration::from_micros(140);
const GATE_CASES: [Case; 2] = [
    Case { memtable_mib: 16, partitions: 3, replicas: 1, has_runs: true },
    Case { memtable_mib: 16, partitions: 3, replicas: 3, has_runs: false },
];

#[derive(Clone, Copy)]
struct Case {
    memtable_mib: u64,
    partitions: usize,
    replicas: usize,
    has_runs: bool,
}

impl Case {
    fn name(self) -> String {
        let runs = if self.has_runs { "runs" } else { "no-runs" };
        format!("{}MiB,{}p,{}r,{runs}", self.memtable_mib, self.partitions, self.replicas)
    }

    /// A node's settings, scaled to the memtables.
    fn configure(self, engine: &mut EngineConfig, core: &mut CoreConfig) {
        *core = CoreConfig::new(core.place, core.outbox.clone());
        let bytes = self.memtable_mib << 20;
        let runs = if self.has_runs {
            // By default, trees this small get no runs.
            RunLimits { step_bytes: RunLimits::DEFAULT.step_bytes, ..RunLimits::EAGER }
        } else {
            RunLimits { base_bytes_min: u64::MAX, ..RunLimits::DEFAULT }
        };
        engine.memtable_bytes_max = bytes;
        engine.wal = WalConfig::new((bytes / 16).max(8 << 20), (4 * bytes).max(128 << 20));
        engine.pages = PageSettings {
            step_bytes: 16 << 20,
            bytes_max: 64 * bytes,
            cache_bytes: bytes.min(128 << 20),
            limits: Limits { runs, ..Limits::default() },
        };
    }
}

fn selected_cases() -> Vec<Case> {
    let filter = std::env::var("EVENKEEL_CASE").unwrap_or_default();
    if filter.is_empty() && std::env::var_os("EVENKEEL_LONG").is_none() {
        return GATE_CASES.to_vec();
    }
    let mut cases = Vec::new();
    for memtable_mib in [16, 64, 256, 1024] {
        for partitions in [1, 3, 48] {
            for replicas in [1, 3] {
                cases.extend([false, true].map(|has_runs| Case {
                    memtable_mib,
                    partitions,
                    replicas,
                    has_runs,
                }));
            }
        }
    }
    for term in filter.split_terminator(',') {
        cases.retain(|case| case.name().split(',').any(|own| own == term));
    }
    assert!(!cases.is_empty(), "EVENKEEL_CASE={filter} matches no case");
    cases
}

/// A partition's leader, with the queue and the latencies of its writes.
struct Leader {
    partition: Rc<TestPartition>,
    engine: TestEngine,
    queue: Mutex<()>,
    writes: Cell<u64>,
    total_ns: Cell<u64>,
    slowest_ns: Cell<u64>,
}

impl Leader {
    /// Creates the partition with this index. Consecutive ones are led by different cores.
    fn elect(world: &mut World, case: Case, index: usize) -> Leader {
        let id = PartitionId(ID.0 + index as u64);
        let stored_row = encode_item(&PartitionRow { id, ..row() }.to_attributes());
        let members: Vec<_> = (0..case.replicas).map(descriptor).collect();
        let mut replicas = Vec::new();
        for core in 0..case.replicas {
            let shard = world.shard(core);
            let created = shard.create_member(id, &stored_row, &members, descriptor(core).into());
            world.runtime.block_on(world.disk(core), created).unwrap();
            replicas.push(shard.serving(id, GENERATION).unwrap());
        }
        let core = index % case.replicas;
        assert!(world.until(10 * SECOND, |_| {
            replicas.iter().for_each(|replica| _ = replica.pass_lead(descriptor(core).member));
            replicas[core].serves()
        }));
        Leader {
            partition: replicas[core].clone(),
            engine: world.engine(core).clone(),
            queue: Mutex::new(()),
            writes: Cell::new(0),
            total_ns: Cell::new(0),
            slowest_ns: Cell::new(0),
        }
    }

    /// Waits for room as the service does, and then puts.
    async fn write(&self, runtime: &TestRuntime, key: &[u8], item: &[u8]) {
        let began_ns = runtime.now_ns();
        let demand = WriteDemand::Heavy(item.len() as u64);
        let turn = self.queue.lock().await;
        self.engine.until_space(|| !self.partition.is_congested(demand)).await;
        drop(turn);
        self.partition.put(key, item).await.unwrap();
        let took_ns = runtime.now_ns() - began_ns;
        self.writes.update(|count| count + 1);
        self.total_ns.update(|total_ns| total_ns + took_ns);
        self.slowest_ns.update(|slowest_ns| slowest_ns.max(took_ns));
    }

    fn mean_ns(&self) -> f64 {
        self.total_ns.get() as f64 / self.writes.get() as f64
    }

    fn ratio(&self) -> f64 {
        self.slowest_ns.get() as f64 / self.mean_ns()
    }
}

struct Load {
    leaders: Vec<Leader>,
    items: Vec<Vec<u8>>,
    key_count: u64,
}

impl Load {
    /// Clears the latencies, and runs the writers until `count` writes have ended. Returns the writes per second.
    fn run(self: &Rc<Self>, world: &World, count: u64) -> f64 {
        for leader in &self.leaders {
            leader.writes.set(0);
            leader.total_ns.set(0);
            leader.slowest_ns.set(0);
        }
        let remaining = Rc::new(Cell::new(count));
        for _ in 0..WRITER_COUNT {
            world.runtime.spawn(self.clone().write_in_loop(world.runtime.clone(), remaining.clone()));
        }
        let began_ns = world.runtime.now_ns();
        // Each writer holds a reference until it ends.
        while Rc::strong_count(&remaining) > 1 {
            // `World::pass` would complete appends ahead of the drives.
            world.runtime.pass(world.disk(0), Duration::from_millis(1));
            let allowed_ns = 10_000_000_000 + (count - remaining.get()) * 10_000_000;
            assert!(world.runtime.now_ns() - began_ns < allowed_ns, "fewer than 100 writes per second");
        }
        count as f64 * 1e9 / (world.runtime.now_ns() - began_ns) as f64
    }

    async fn write_in_loop(self: Rc<Self>, runtime: TestRuntime, remaining: Rc<Cell<u64>>) {
        let mut random = Random(runtime.random());
        while remaining.get() > 0 {
            remaining.update(|count| count - 1);
            let number = random.below(self.key_count);
            let key = [&[11][..], &number.to_be_bytes()].concat();
            let item = &self.items[random.index(self.items.len())];
            self.leaders[number as usize % self.leaders.len()].write(&runtime, &key, item).await;
        }
    }
}

fn incompressible_item(random: &mut Random) -> Vec<u8> {
    let words: Vec<[u8; 8]> = (0..ITEM_BYTES / 8).map(|_| random.bits().to_le_bytes()).collect();
    item_of(&[("value", AttributeValue::B(words.into_flattened()))])
}

/// From now on, I/O and background work take time. Each core's drive is a little slower than the one before.
fn model_hardware(world: &World, case: Case) {
    for core in 0..case.replicas {
        let mut profile = DriveProfile::NVME;
        profile.stream_bytes_per_second -= profile.stream_bytes_per_second / 10 * core as u64;
        profile.latency += profile.latency / 10 * core as u32;
        world.disk(core).attach(&MemoryDrive::new(&world.runtime, profile));
        world.engine(core).background().set_phase(core as u64);
    }
    // The cores share the executor's CPU, so it is that much faster.
    world.runtime.set_slice_cost(SLICE_COST / case.replicas as u32);
    // A core that takes any time per message receives them in order, as over a real link.
    world.network.work.set(Duration::from_nanos(1));
    world.runtime.pass(world.disk(0), SECOND);
}

/// Runs a case, and returns the highest ratio of a partition's slowest write to its mean.
fn worst_ratio(case: Case, seed: u64, mutants: &'static [Mutant]) -> f64 {
    let mut world = World::without_cores(seed, move |engine, core| case.configure(engine, core));
    world.runtime.set_mutants(mutants);
    (0..case.replicas).for_each(|core| world.start(core));
    let leaders = (0..case.partitions).map(|index| Leader::elect(&mut world, case, index)).collect();
    let items = (0..VALUE_COUNT).map(|_| incompressible_item(&mut world.random)).collect();
    let memtable_items = (case.memtable_mib << 20) / ITEM_BYTES as u64;
    let load = Rc::new(Load { leaders, items, key_count: 2 * memtable_items });
    model_hardware(&world, case);

    let burst_rate = load.run(&world, BURST_WRITES);
    // Not measured: writes into empty memtables wait for nothing, and would lower the mean.
    load.run(&world, memtable_items);
    let before = world.engine(0).flush_counts();
    let rate = load.run(&world, 2 * memtable_items);
    let after = world.engine(0).flush_counts();

    let name = case.name();
    let flushes = after.flushes - before.flushes;
    let runs = world.engine(0).pages().write_counts().runs;
    let worst = load.leaders.iter().max_by(|one, other| one.ratio().total_cmp(&other.ratio())).unwrap();
    println!(
        "{name} {mutants:?}: {rate:.0} writes per second ({burst_rate:.0} without flushes), {flushes} flushes, \
         {runs} runs; worst partition: mean {:.2} ms, slowest {:.2} ms, ratio {:.1}",
        worst.mean_ns() / 1e6,
        worst.slowest_ns.get() as f64 / 1e6,
        worst.ratio(),
    );
    let flushed_mib = (after.memtable_bytes - before.memtable_bytes) >> 20;
    assert!(flushes >= 3 && flushed_mib >= case.memtable_mib, "{name}: only {flushed_mib} MiB were flushed");
    assert_eq!(runs > 0, case.has_runs, "{name}: {runs} runs");
    assert!(burst_rate > 3.0 * rate, "{name}: flushes are not the bottleneck");
    worst.ratio()
}

#[test]
fn no_write_takes_more_than_20_times_the_mean() {
    let mut stalled = Vec::new();
    for seed in seeds(1) {
        for case in selected_cases() {
            if worst_ratio(case, seed, &[]) > RATIO_MAX {
                stalled.push(format!("EVENKEEL_SEED={seed} EVENKEEL_CASE={}", case.name()));
            }
        }
    }
    assert!(stalled.is_empty(), "writes stall with {stalled:#?}");
}

#[test]
fn writes_stall_without_the_throttle() {
    assert!(worst_ratio(GATE_CASES[0], 0, &[FLUSH_RATE_IGNORED]) > RATIO_MAX);
}
