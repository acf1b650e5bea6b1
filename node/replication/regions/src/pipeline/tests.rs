//! The pipeline against a receiver at 80 ms round trip.

use super::*;
use evenkeel_host::join::all;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use std::collections::BTreeSet;

const CAPACITY: usize = 4 << 20;

/// Numbered batches of one size.
struct Numbers<'a> {
    world: &'a World,
    count: u8,
    bytes: usize,
    /// The outcome of sending a batch, given its number and the time in milliseconds.
    outcome: fn(u8, u64) -> Result<(), CallError>,
    received: RefCell<BTreeSet<u8>>,
    acknowledged: Cell<u8>,
    attempts: Cell<usize>,
    error: RefCell<Option<String>>,
}

struct World {
    runtime: TestRuntime,
    start_ns: u64,
    budget: Semaphore,
    probes: Semaphore,
}

impl Source for &Numbers<'_> {
    type Position = u8;

    fn acknowledged(&self) -> u8 {
        self.acknowledged.get()
    }

    fn acknowledge(&self, position: u8) {
        assert!((0..position).all(|number| self.received.borrow().contains(&number)));
        self.acknowledged.set(position);
    }

    async fn ready(&self, from: &u8) {
        if *from == self.count {
            std::future::pending::<()>().await;
        }
    }

    async fn read(&self, from: &u8, _: usize) -> Result<Batch<u8>, String> {
        Ok((vec![vec![*from; self.bytes].into()], from + 1))
    }

    async fn send(&self, request: Bytes) -> Result<(), CallError> {
        let World { runtime, start_ns, budget, probes } = self.world;
        assert!(budget.used() <= CAPACITY && probes.used() <= CAPACITY);
        assert!(budget.used() + probes.used() >= request.len());
        self.attempts.set(self.attempts.get() + 1);
        // Later batches overtake earlier ones.
        runtime.sleep(Duration::from_millis(80 - u64::from(request[0] % 4))).await;
        (self.outcome)(request[0], (runtime.now_ns() - start_ns) / 1_000_000)?;
        self.received.borrow_mut().insert(request[0]);
        Ok(())
    }
}

impl World {
    fn new() -> World {
        let runtime = TestRuntime::new(1);
        let [budget, probes] = [CAPACITY; 2].map(Semaphore::new);
        World { start_ns: runtime.now_ns(), runtime, budget, probes }
    }

    fn source(&self, count: u8, bytes: usize, outcome: fn(u8, u64) -> Result<(), CallError>) -> Numbers<'_> {
        let (received, acknowledged, attempts, error) = Default::default();
        Numbers { world: self, count, bytes, outcome, received, acknowledged, attempts, error }
    }

    fn run(&self, sources: &[&Numbers<'_>], duration_ms: u64) {
        let World { runtime, budget, probes, .. } = self;
        let backoff_max = Duration::from_secs(1);
        let pipelines = sources.iter().map(|&source| {
            Pipeline { source, runtime, budget, probes, backoff_max, error: &source.error }.run()
        });
        let running = runtime.within(Duration::from_millis(duration_ms), all(pipelines));
        runtime.block_on(&MemoryDisk::automatic(), running);
        assert_eq!(budget.used() + probes.used(), 0);
    }
}

fn fails_if(fails: bool) -> Result<(), CallError> {
    if fails { Err(CallError::Failed("cut".to_owned())) } else { Ok(()) }
}

#[test]
fn a_backlog_takes_few_round_trips() {
    let world = World::new();
    let source = world.source(200, 1000, |_, _| Ok(()));
    world.run(&[&source], 5 * 80 + 10);
    assert_eq!((source.acknowledged.get(), source.attempts.get()), (200, 200));
}

#[test]
fn nothing_after_a_failing_batch_is_acknowledged() {
    let world = World::new();
    let source = world.source(200, 1000, |number, _| fails_if(number == 7));
    world.run(&[&source], 5000);
    assert_eq!((source.acknowledged.get(), source.error.take().as_deref()), (7, Some("cut")));
}

#[test]
fn an_outage_costs_one_probe_per_second() {
    let world = World::new();
    let source = world.source(200, 1000, |_, now_ms| fails_if(now_ms < 100_000));
    world.run(&[&source], 102_000);
    assert_eq!((source.acknowledged.get(), source.error.take()), (200, None));
    assert!(source.attempts.get() <= 200 + WINDOW_INITIAL + 100);
}

#[test]
fn overload_repeats_only_the_rejected_batch() {
    let world = World::new();
    let source = world.source(50, 1000, |number, now_ms| {
        fails_if(number == 3 && now_ms < 2000).map_err(|_| CallError::Busy("full".to_owned()))
    });
    world.run(&[&source], 3000);
    // Nine retries outlast the two seconds.
    assert_eq!((source.acknowledged.get(), source.attempts.get()), (50, 59));
}

#[test]
fn large_failing_batches_stay_within_the_budget_and_block_no_other_source() {
    let world = World::new();
    let [one, two] = [(); 2].map(|()| world.source(200, 3 << 20, |_, _| fails_if(true)));
    let healthy = world.source(200, 1000, |_, _| Ok(()));
    world.run(&[&one, &two, &healthy], 1000);
    assert_eq!((one.acknowledged.get(), healthy.acknowledged.get()), (0, 200));
}

/// An endless backlog, and a receiver that merges 100 KB per second, also for calls that time out after two seconds.
struct SlowReceiver<'a> {
    runtime: &'a TestRuntime,
    busy_until_ns: Cell<u64>,
    acknowledged_bytes: Cell<usize>,
}

impl Source for &SlowReceiver<'_> {
    type Position = usize;

    fn acknowledged(&self) -> usize {
        self.acknowledged_bytes.get()
    }

    fn acknowledge(&self, position: usize) {
        self.acknowledged_bytes.set(position);
    }

    async fn ready(&self, _: &usize) {}

    async fn read(&self, from: &usize, bytes_max: usize) -> Result<Batch<usize>, String> {
        Ok((vec![vec![0; bytes_max].into()], from + bytes_max))
    }

    async fn send(&self, request: Bytes) -> Result<(), CallError> {
        let now_ns = self.runtime.now_ns();
        let timeout = Duration::from_secs(2);
        self.busy_until_ns.update(|until_ns| until_ns.max(now_ns) + request.len() as u64 * 10_000);
        let wait = Duration::from_nanos(self.busy_until_ns.get() - now_ns);
        self.runtime.sleep(wait.min(timeout)).await;
        fails_if(wait > timeout)
    }
}

#[test]
fn a_slow_receiver_spends_most_of_its_time_on_new_rows() {
    let World { runtime, budget, probes, .. } = &World::new();
    let source = &SlowReceiver { runtime, busy_until_ns: Cell::new(0), acknowledged_bytes: Cell::new(0) };
    let backoff_max = Duration::from_secs(1);
    let error = &RefCell::default();
    let sending = Pipeline { source, runtime, budget, probes, backoff_max, error }.run();
    runtime.block_on(&MemoryDisk::automatic(), runtime.within(Duration::from_secs(100), sending));
    assert!(source.acknowledged() > 6_000_000, "{} of 10 MB", source.acknowledged());
}
