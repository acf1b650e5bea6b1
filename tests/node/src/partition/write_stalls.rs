//! Writers that are faster than the flushes are slowed evenly, and never stopped for long. Slower ones are never rejected.
//!
//! Two cases run with all tests, and `EVENKEEL_LONG=1` runs all of them (`cargo xtask long write-stalls`).
//! `EVENKEEL_CASE=256MiB,3p,1r,no-runs` runs those whose names have all the given terms.

use super::world::{Front, GENERATION, ID, World, descriptor, item_of, row, seeds};
use crate::harness::SECOND;
use evenkeel_host::memory::{DriveProfile, MemoryDrive, Random, TestRuntime};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{AttributeValue, PartitionId, encode_item};
use evenkeel_partition::CoreConfig;
use evenkeel_storage::mutants::FLUSH_RATE_IGNORED;
use evenkeel_storage::{EngineConfig, Limits, PageSettings, RunLimits, WalConfig};
use evenkeel_wire::Refusal;
use evenkeel_wire::message::{Put, WriteOptions};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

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
const SLICE_COST: Duration = Duration::from_micros(200);
/// The CPU time of a request on its leader.
const REQUEST_COST: Duration = Duration::from_micros(10);
/// The disks are in memory. With these limits, three replicas of the largest case fit into 24 GiB.
const WAL_BYTES_MAX: u64 = 2 << 30;
const KEY_COUNT_MAX: u64 = 1_500_000;
/// A router's default.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The rate of the open loop, as a share of the closed loop's.
const OPEN_LOOP_SHARE: f64 = 0.85;
/// By default, trees this small get no runs. With these limits, the work per flush varies widely.
const UNEVEN_RUNS: RunLimits = RunLimits { step_bytes: RunLimits::DEFAULT.step_bytes, ..RunLimits::EAGER };
/// With these, runs are folded as often as on a node.
const STEADY_RUNS: RunLimits = RunLimits {
    fan_in: RunLimits::DEFAULT.fan_in,
    fold_percent: RunLimits::DEFAULT.fold_percent,
    sample_interval: RunLimits::DEFAULT.sample_interval,
    ..UNEVEN_RUNS
};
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
    fn configure(self, runs: RunLimits, engine: &mut EngineConfig, core: &mut CoreConfig) {
        *core = CoreConfig::new(core.place, core.outbox.clone());
        let bytes = self.memtable_mib << 20;
        let runs =
            if self.has_runs { runs } else { RunLimits { base_bytes_min: u64::MAX, ..RunLimits::DEFAULT } };
        engine.memtable_bytes_max = bytes;
        engine.wal = WalConfig::new((bytes / 16).max(8 << 20), (4 * bytes).clamp(128 << 20, WAL_BYTES_MAX));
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
    for memtable_mib in [16, 32, 256, 1024] {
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

/// A partition's leader, with the latencies of its writes.
struct Leader {
    id: PartitionId,
    front: Rc<Front>,
    writes: Cell<u64>,
    total_ns: Cell<u64>,
    slowest_ns: Cell<u64>,
}

impl Leader {
    /// Creates the partition with this index. Consecutive ones are led by different cores.
    fn elect(world: &mut World, fronts: &[Rc<Front>], case: Case, index: usize) -> Leader {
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
            id,
            front: fronts[core].clone(),
            writes: Cell::new(0),
            total_ns: Cell::new(0),
            slowest_ns: Cell::new(0),
        }
    }

    async fn write(&self, runtime: &TestRuntime, key: &[u8], item: &[u8]) {
        let began_ns = runtime.now_ns();
        runtime.advance_to(began_ns + REQUEST_COST.as_nanos() as u64);
        let put =
            Put { partition: self.id, generation: GENERATION, options: WriteOptions::default(), key, item };
        let response = self.front.send(&put, TIMEOUT).await.unwrap();
        assert!(Refusal::read(&response).is_err(), "{:?}", Refusal::read(&response));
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
    /// The keys below this have no item yet, and are written first.
    unwritten: Cell<u64>,
    /// When each flush of the last closed loop has ended on the first core, and how many writes had begun by then.
    flush_ends: RefCell<Vec<(u64, u64)>>,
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
        let mut flushes = world.engine(0).flush_counts().flushes;
        self.flush_ends.take();
        // Each writer holds a reference until it ends.
        while Rc::strong_count(&remaining) > 1 {
            // `World::pass` would complete appends ahead of the drives.
            world.runtime.pass(world.disk(0), Duration::from_millis(1));
            let flushes_before = std::mem::replace(&mut flushes, world.engine(0).flush_counts().flushes);
            if flushes > flushes_before {
                self.flush_ends.borrow_mut().push((world.runtime.now_ns(), count - remaining.get()));
            }
            let allowed_ns = 10_000_000_000 + (count - remaining.get()) * 10_000_000;
            assert!(world.runtime.now_ns() - began_ns < allowed_ns, "fewer than 100 writes per second");
        }
        count as f64 * 1e9 / (world.runtime.now_ns() - began_ns) as f64
    }

    /// The writes per second of the last closed loop, over whole flushes. What only fills the memtables is no capacity.
    fn sustained_rate(&self) -> f64 {
        let [(first_ns, first), .., (last_ns, last)] = self.flush_ends.borrow()[..] else {
            panic!("too few flushes")
        };
        (last - first) as f64 * 1e9 / (last_ns - first_ns) as f64
    }

    async fn write_in_loop(self: Rc<Self>, runtime: TestRuntime, remaining: Rc<Cell<u64>>) {
        while remaining.get() > 0 {
            remaining.update(|count| count - 1);
            self.write(&runtime).await;
        }
    }

    async fn write(&self, runtime: &TestRuntime) {
        let unwritten = self.unwritten.replace(self.unwritten.get().saturating_sub(1));
        let mut random = Random(runtime.random());
        let number = unwritten.checked_sub(1).unwrap_or_else(|| random.below(self.key_count));
        let key = [&[11][..], &number.to_be_bytes()].concat();
        let item = &self.items[random.index(self.items.len())];
        self.leaders[number as usize % self.leaders.len()].write(runtime, &key, item).await;
    }

    /// Sends `count` writes at random times, however long the earlier ones take, and waits for them.
    fn run_open(self: &Rc<Self>, world: &World, count: u64, per_second: f64) {
        self.leaders.iter().for_each(|leader| leader.slowest_ns.set(0));
        let in_flight = Rc::new(());
        let mut due_ns = world.runtime.now_ns();
        for _ in 0..count {
            let uniform = (world.runtime.random() >> 11) as f64 / (1u64 << 53) as f64;
            due_ns += (-(1.0 - uniform).ln() * 1e9 / per_second) as u64;
            if let Some(early_ns) = due_ns.checked_sub(world.runtime.now_ns()) {
                world.runtime.pass(world.disk(0), Duration::from_nanos(early_ns));
            }
            let (load, runtime, in_flight) = (self.clone(), world.runtime.clone(), in_flight.clone());
            world.runtime.spawn(async move {
                load.write(&runtime).await;
                drop(in_flight);
            });
        }
        world.runtime.pass(world.disk(0), TIMEOUT);
        let slowest_ns = self.leaders.iter().map(|leader| leader.slowest_ns.get()).max().unwrap();
        println!("open loop: slowest {:.2} ms", slowest_ns as f64 / 1e6);
        assert_eq!(Rc::strong_count(&in_flight), 1, "some writes have timed out");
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

impl Case {
    /// The writes of a measurement.
    fn writes(self) -> u64 {
        2 * (self.memtable_mib << 20) / ITEM_BYTES as u64
    }
}

/// A cluster without items, and the rate of its first writes.
fn start(case: Case, runs: RunLimits, seed: u64, mutants: &'static [Mutant]) -> (World, Rc<Load>, f64) {
    let mut world = World::without_cores(seed, move |engine, core| case.configure(runs, engine, core));
    world.runtime.set_mutants(mutants);
    (0..case.replicas).for_each(|core| world.start(core));
    let fronts: Vec<_> = (0..case.replicas).map(|core| Front::start(&world, core)).collect();
    let leaders = (0..case.partitions).map(|index| Leader::elect(&mut world, &fronts, case, index)).collect();
    let items = (0..VALUE_COUNT).map(|_| incompressible_item(&mut world.random)).collect();
    let load = Rc::new(Load {
        leaders,
        items,
        key_count: case.writes().min(KEY_COUNT_MAX),
        unwritten: Cell::new(0),
        flush_ends: RefCell::default(),
    });
    model_hardware(&world, case);

    let burst_rate = load.run(&world, BURST_WRITES);
    (world, load, burst_rate)
}

/// Runs a closed loop, and returns the highest ratio of a partition's slowest write to its mean.
fn worst_ratio(case: Case, seed: u64, mutants: &'static [Mutant]) -> f64 {
    let (world, load, burst_rate) = start(case, UNEVEN_RUNS, seed, mutants);
    // Not measured: writes into empty memtables wait for nothing, and would lower the mean.
    load.run(&world, case.writes() / 2);
    let before = world.engine(0).flush_counts();
    let rate = load.run(&world, case.writes());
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

#[test]
fn an_open_loop_below_capacity_has_no_rejection() {
    for seed in seeds(1) {
        for case in selected_cases() {
            let (world, load, _) = start(case, STEADY_RUNS, seed, &[]);
            let folds = || world.engine(0).pages().write_counts().folds;
            // The capacity falls until the trees have stopped growing, and each has been folded.
            load.unwritten.set(load.key_count);
            load.run(&world, load.key_count + case.writes() / 4);
            for turn in (0..).take_while(|_| case.has_runs && folds() < case.partitions as u64) {
                assert!(turn < 40, "{}: only {} folds", case.name(), folds());
                load.run(&world, case.writes() / 8);
            }
            load.run(&world, case.writes());
            let rate = load.sustained_rate();
            println!("{}: {rate:.0} writes per second", case.name());
            // The open loop must not inherit the backlog of the closed one.
            world.runtime.pass(world.disk(0), Duration::from_secs_f64(case.writes() as f64 / 4.0 / rate));
            load.run_open(&world, case.writes(), OPEN_LOOP_SHARE * rate);
        }
    }
}
