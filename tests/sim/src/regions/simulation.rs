//! The regions of a run, kept in step on one true time, and the executor of its schedule.

use super::node::{RegionCore, Running};
use super::oracle::Oracle;
use super::wan::{Hop, Wan};
use super::{Checked, MS, NAMES, Setup};
use crate::client::ClientEvent;
use crate::client::transport::{Environment, Faults, SimTransport};
use crate::cluster::{CoreAddr, Shape, Throttle};
use crate::coverage::Coverage;
use crate::items::Items;
use crate::replicas::Local;
use crate::run::{Report, panic_text};
use crate::swarm::Swarm;
use crate::world::{Occurrence, World};
use evenkeel_host::memory::{Random, TestRuntime};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_wire::Cause;
use std::cell::{Cell, RefCell, RefMut};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};

/// How long anything that must happen may take, in virtual time.
const TIMEOUT_MS: u64 = 90_000;
const POLL_MS: u64 = 100;
/// The client ids of a region.
const APPLICATION: u64 = 1;
const OPERATOR: u64 = 3;

/// What happens in a run before its final checks.
pub type Schedule = for<'a> fn(&'a Rc<Simulation>) -> Pin<Box<dyn Future<Output = Checked> + 'a>>;

/// A cluster and its clients.
pub struct Region {
    world: RefCell<World<RegionCore>>,
    pub application: Rc<SimTransport>,
    /// Held while a random operation of the application runs.
    pub in_use: Mutex<()>,
    pub operator: Rc<SimTransport>,
    /// The oracle's number of the replica that applications use here.
    pub replica: Cell<Option<usize>>,
    /// Whether that replica has been reported ACTIVE.
    pub is_active: Cell<bool>,
    /// The least offset from true time that any of its wall clocks has had.
    pub slowest_ns: Cell<i64>,
    /// When it last restarted on old or empty disks.
    pub replaced_ns: Cell<u64>,
    /// The cause of the application's last error.
    pub last_cause: Cell<Option<Cause>>,
}

pub struct Simulation {
    pub setup: Rc<Setup>,
    pub regions: Vec<Region>,
    /// Runs the schedule and the clients, on true time.
    pub runtime: TestRuntime,
    pub items: Rc<Items>,
    pub wan: RefCell<Wan>,
    pub oracle: RefCell<Oracle>,
    pub seen: Coverage,
    /// The greatest offset from true time that any wall clock has had.
    pub fastest_ns: Cell<i64>,
    /// Whether the schedule has made the regions differ on purpose.
    pub has_planted: Cell<bool>,
    /// Whether the operator has discarded stream records.
    pub has_discarded: Cell<bool>,
    outcome: RefCell<Option<Checked>>,
    pub tracing: bool,
}

/// Runs a schedule and then the final checks.
pub fn run(
    seed: u64,
    setup: Setup,
    mutants: &'static [Mutant],
    tracing: bool,
    schedule: Schedule,
) -> Checked<Report> {
    let run = AssertUnwindSafe(|| {
        let sim = Rc::new(Simulation::new(seed, setup, mutants, tracing));
        sim.trace(0, format_args!("{:?}", sim.setup));
        let task = sim.clone();
        sim.runtime.spawn(async move {
            let outcome = match schedule(&task).await {
                Ok(()) => task.finish().await,
                failed => failed,
            };
            task.end(outcome);
        });
        let steps = sim.drive().map_err(|violation| match &sim.setup.disks {
            Some(_) => format!(
                "{violation}\nat {} ms with {:?}\n{}",
                sim.now_ns() / MS,
                sim.setup,
                sim.describe_shards()
            ),
            None => violation,
        });
        sim.runtime.stop();
        Ok(sim.report(seed, steps?))
    });
    catch_unwind(run).unwrap_or_else(|panic| Err(format!("panic: {}", panic_text(&*panic))))
}

impl Region {
    fn new(shape: Shape, runtime: &TestRuntime, mutants: &'static [Mutant]) -> Region {
        let mut world = World::new(shape, None, Swarm::calm(), Random(runtime.random()), mutants, false);
        for node in 0..world.shape.nodes {
            world.jump_wall(node, -world.wall_error_ns(node));
        }
        let env = Rc::new(Environment {
            runtime: runtime.clone(),
            shape: world.shape.clone(),
            seen: world.seen.clone(),
            watch: world.watch.clone(),
            outgoing: RefCell::default(),
        });
        let client = |id, silence_ms| {
            SimTransport::new(
                id,
                &env,
                Faults { silence: Duration::from_millis(silence_ms), ..Faults::default() },
            )
        };
        Region {
            world: RefCell::new(world),
            application: client(APPLICATION, 600),
            operator: client(OPERATOR, 4_000),
            in_use: Mutex::default(),
            replica: Cell::default(),
            is_active: Cell::default(),
            slowest_ns: Cell::default(),
            replaced_ns: Cell::default(),
            last_cause: Cell::default(),
        }
    }
}

impl Simulation {
    fn new(seed: u64, setup: Setup, mutants: &'static [Mutant], tracing: bool) -> Simulation {
        let (runtime, setup) = (TestRuntime::new(seed), Rc::new(setup));
        let items = Rc::new(Items::find(2, setup.keys / 2, setup.has_indexes));
        let shape = |(number, &(nodes, cores))| Shape {
            nodes,
            cores,
            partitions: 2,
            keys: setup.keys / 2,
            segments: (128 * 1024, 12),
            cache_bytes: 256 * 1024,
            padding_bytes: 0,
            items: Some(items.clone()),
            throttle: Throttle::None,
            is_encrypted: false,
            hides_pauses: false,
            round_trips_ms: None,
            link_bytes_per_second: None,
            region: Some((number, setup.clone())),
        };
        let shapes = setup.sizes.iter().enumerate().map(shape);
        Simulation {
            regions: shapes.map(|shape| Region::new(shape, &runtime, mutants)).collect(),
            wan: RefCell::default(),
            oracle: RefCell::default(),
            seen: Coverage::default(),
            fastest_ns: Cell::default(),
            has_planted: Cell::default(),
            has_discarded: Cell::default(),
            outcome: RefCell::default(),
            setup,
            runtime,
            items,
            tracing,
        }
    }

    /// Runs events in time order until the run has an outcome. Returns their number.
    fn drive(self: &Rc<Self>) -> Checked<u64> {
        let mut steps = 0;
        loop {
            self.runtime.run_ready();
            if let Some(outcome) = self.outcome.take() {
                return outcome.map(|()| steps);
            }
            let mut next = (self.runtime.next_timer_ns().expect("the schedule has a timeout"), None);
            for (number, region) in self.regions.iter().enumerate() {
                let mut world = region.world.borrow_mut();
                for (client, to, request) in region.application.env.outgoing.take() {
                    world.call(client, to, request);
                }
                next = next.min((world.next_ns().unwrap_or(u64::MAX), Some(number)));
            }
            self.runtime.advance_to(next.0);
            self.regions.iter().for_each(|region| region.world.borrow_mut().advance_to(next.0));
            let Some(number) = next.1 else { continue };
            steps += 1;
            let occurrence = self.world(number).step();
            if let Some(Occurrence::Client(ClientEvent::Reply(client, frame))) = occurrence {
                match Hop::decode(client) {
                    Some(hop) => self.carry(hop, frame),
                    None if client == OPERATOR => self.regions[number].operator.receive(frame),
                    None => self.regions[number].application.receive(frame),
                }
            }
        }
    }

    fn report(&self, seed: u64, steps: u64) -> Report {
        let worlds = || self.regions.iter().map(|region| region.world.borrow());
        let seen = self.seen.counts();
        Report {
            seed,
            operations: self.oracle.borrow().writes.len() as u64,
            crashes: worlds().map(|world| world.crashes).sum(),
            faults: seen.of("fault"),
            steps,
            virtual_ns: self.now_ns(),
            digest: worlds().fold(0, |digest, world| digest ^ world.digest()),
            seen,
        }
    }

    /// Ends the run, unless it has an outcome already.
    pub fn end(&self, outcome: Checked) {
        self.outcome.borrow_mut().get_or_insert(outcome);
    }

    pub fn world(&self, region: usize) -> RefMut<'_, World<RegionCore>> {
        self.regions[region].world.borrow_mut()
    }

    /// The regions that have a replica.
    pub fn members(&self) -> Vec<usize> {
        (0..self.regions.len()).filter(|&region| self.regions[region].replica.get().is_some()).collect()
    }

    /// The partitions of a region that have a leader, with its core.
    pub fn leaders(&self, region: usize) -> Vec<(CoreAddr, Rc<Local>)> {
        let world = self.world(region);
        let running = world.cores().filter_map(|(place, core)| Some((place, core.running()?)));
        running.flat_map(|(place, core)| core.led().map(move |partition| (place, partition))).collect()
    }

    /// Runs a task on a core. Returns `None` if the core is down, or the task takes too long.
    pub async fn on_core<F: Future + 'static>(
        &self,
        region: usize,
        place: CoreAddr,
        task: impl FnOnce(Running) -> F,
    ) -> Option<F::Output> {
        let (sender, result) = oneshot::channel();
        self.world(region).visit(place, |core| {
            let Some(running) = core.running() else { return };
            let task = task(running.clone());
            running.service.context.runtime.spawn(async move { drop(sender.send(task.await)) });
        });
        self.runtime.within(Duration::from_secs(2), result).await?.ok()
    }

    /// Sets a node's wall clock to an offset from true time.
    pub fn set_clock(&self, region: usize, node: usize, offset_ns: i64) {
        let mut world = self.world(region);
        let by_ns = offset_ns - world.wall_error_ns(node);
        world.jump_wall(node, by_ns);
        self.fastest_ns.update(|fastest| fastest.max(offset_ns));
        self.regions[region].slowest_ns.update(|slowest| slowest.min(offset_ns));
    }

    /// Sets all wall clocks of a region. A running cluster adopts a step after two or three seconds.
    pub fn skew(&self, region: usize, offset_ms: i64) {
        self.trace(region, format_args!("clocks set to {offset_ms:+} ms"));
        (0..self.setup.sizes[region].0)
            .for_each(|node| self.set_clock(region, node, offset_ms * MS.cast_signed()));
    }

    /// An upper bound on every timestamp so far.
    pub fn latest_ns(&self) -> u64 {
        self.runtime.wall_ns().saturating_add_signed(self.fastest_ns.get()) + MS
    }

    /// Polls until `check` succeeds. After a timeout, fails with its last error.
    pub async fn until<T>(&self, what: &str, check: impl AsyncFnMut() -> Checked<T>) -> Checked<T> {
        self.until_delayed(what, 0, check).await
    }

    /// Like [`Simulation::until`], for something that the protocol may first delay by `delay_ns`.
    pub async fn until_delayed<T>(
        &self,
        what: &str,
        delay_ns: u64,
        mut check: impl AsyncFnMut() -> Checked<T>,
    ) -> Checked<T> {
        let deadline_ns = self.now_ns() + delay_ns + TIMEOUT_MS * MS;
        loop {
            match check().await {
                Ok(value) => return Ok(value),
                Err(error) if self.now_ns() > deadline_ns => {
                    return Err(format!("timed out waiting for {what}: {error}"));
                }
                Err(_) => self.sleep(POLL_MS).await,
            }
        }
    }

    pub async fn sleep(&self, ms: u64) {
        self.runtime.sleep(Duration::from_millis(ms)).await;
    }

    pub fn now_ns(&self) -> u64 {
        self.runtime.now_ns()
    }

    pub fn below(&self, end: u64) -> u64 {
        self.runtime.random() % end
    }

    /// Never true for 0.
    pub fn once_in(&self, count: u64) -> bool {
        count > 0 && self.below(count) == 0
    }

    pub fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }

    pub fn trace(&self, region: usize, what: fmt::Arguments<'_>) {
        if self.tracing {
            println!("{:>7} ms  {}: {what}", self.now_ns() / MS, NAMES[region]);
        }
    }

    /// Counts and traces an event.
    pub fn note(&self, region: usize, event: &'static str) {
        self.trace(region, format_args!("{event}"));
        self.seen.note(event);
    }
}
