//! Scenes in which clients must make progress while a fault lasts.

pub mod bandwidth;
pub mod clones;
pub mod isolation;
pub mod staleness;
pub mod writes;

use super::ScriptedCluster;
use crate::client::ClientEvent;
use crate::client::operation::Operation;
use crate::client::transactions::options;
use crate::client::transport::{Environment, Faults, SimTransport};
use crate::cluster::{CLIENTS_TABLE, CoreAddr, REPLICAS, Shape};
use crate::names::table_name;
use crate::network::End;
use crate::world::Occurrence;
use evenkeel_caller::{Caller, StageTimes};
use evenkeel_history::{Consistency, Outcome, Request};
use evenkeel_host::memory::{CERTAIN_PPM, Faults as DiskFaults, TestRuntime};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::NodeStatus;
use evenkeel_partition::Job;
use evenkeel_wire::message::Attempt;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Clients that send a request about every [`THINK_TIME`].
const QUIET_CLIENTS: u64 = 8;
const THINK_TIME: Duration = Duration::from_millis(100);
const ROUTER_TIMEOUT: Duration = Duration::from_secs(5);
/// Keys per partition, and their size: several times a core's memory.
const KEYS: usize = 60;
/// A write's outcome must be able to keep the old item, or a retry after any leader change would fail.
const PADDING_BYTES: usize = 1_700;

/// A lasting fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// Clients cannot reach it, but its peers can.
    BrokenPath,
    /// Its drive serves ten reads per second.
    SlowReads,
    /// All operations of its drive take a hundred times as long.
    SlowDrive,
    /// They take 300 ms, which is longer than an election round.
    FailingDrive,
    /// They take 1.6 s, as on a throttled cloud volume. A lease that is not renewed meanwhile ends.
    ThrottledDrive,
    /// Its drive completes nothing.
    HungDrive,
    /// Its drive fails every read.
    ReadErrors,
    /// It loses a fifth of its packets.
    PacketLoss,
    /// Nothing reaches or leaves it.
    Isolation,
}

/// What happened in a period.
#[derive(Debug, Default)]
pub struct Period {
    pub succeeded: u64,
    /// Operations that failed or timed out.
    pub failed: u64,
    /// Attempts that a node rejected, by the message without its figures.
    pub rejected: BTreeMap<String, u64>,
    /// The slowest operation.
    pub latency_max: Duration,
    /// The nodes that reported being slow at any time.
    pub slow: BTreeSet<usize>,
    /// The same for a broken path.
    pub unreachable: BTreeSet<usize>,
}

/// A cluster under a steady load from real clients.
pub struct Scene {
    cluster: ScriptedCluster,
    env: Rc<Environment>,
    clients: Vec<Rc<SimTransport>>,
    period: Rc<RefCell<Period>>,
    /// Those of new clients.
    faults: Faults,
}

fn large_shape() -> Shape {
    Shape { keys: KEYS, padding_bytes: PADDING_BYTES, ..super::shape(REPLICAS) }
}

impl Scene {
    /// Fills a table and starts the quiet clients.
    pub fn new(seed: u64, mutants: &'static [Mutant]) -> Scene {
        Scene::with_shape(large_shape(), seed, mutants)
    }

    /// The same with a small table, and a region per node.
    pub fn stretched(round_trips_ms: [u64; REPLICAS], seed: u64, mutants: &'static [Mutant]) -> Scene {
        Scene::with_shape(
            Shape { round_trips_ms: Some(round_trips_ms), ..super::shape(REPLICAS) },
            seed,
            mutants,
        )
    }

    /// The same with a small table, and clients that wait as long as a router does.
    pub fn patient(seed: u64, mutants: &'static [Mutant]) -> Scene {
        let mut scene = Scene::idle(seed, mutants);
        scene.faults = Faults { silence: ROUTER_TIMEOUT, patience: ROUTER_TIMEOUT, ..scene.faults };
        scene.with_quiet_clients()
    }

    /// A small table without any clients.
    pub fn idle(seed: u64, mutants: &'static [Mutant]) -> Scene {
        Scene::without_clients(super::shape(REPLICAS), seed, mutants)
    }

    /// The same with a table that exceeds memory.
    pub fn idle_on_disk(seed: u64, mutants: &'static [Mutant]) -> Scene {
        Scene::without_clients(large_shape(), seed, mutants)
    }

    fn without_clients(shape: Shape, seed: u64, mutants: &'static [Mutant]) -> Scene {
        let mut cluster = ScriptedCluster::with_shape(shape, seed, false, mutants);
        cluster.write_all(0);
        let (world, runtime) = (&cluster.world, TestRuntime::new(seed));
        let (shape, seen, watch) = (world.shape.clone(), world.seen.clone(), world.watch.clone());
        let env = Rc::new(Environment { runtime, shape, seen, watch, outgoing: RefCell::default() });
        let faults =
            Faults { silence: Duration::from_millis(1_200), remembers_losses: true, ..Faults::default() };
        Scene { cluster, env, clients: Vec::new(), period: Rc::default(), faults }
    }

    fn with_shape(shape: Shape, seed: u64, mutants: &'static [Mutant]) -> Scene {
        Scene::without_clients(shape, seed, mutants).with_quiet_clients()
    }

    fn with_quiet_clients(mut self) -> Scene {
        let [strong, eventual] =
            [Consistency::Strong, Consistency::Eventual].map(|consistency| Request::Get { consistency });
        for client in 0..QUIET_CLIENTS as usize {
            self.add_client(
                [strong, eventual, strong, Request::Put { value: 1 }][client % 4],
                THINK_TIME,
                u64::MAX,
            );
        }
        self.run(2);
        self
    }

    /// Adds writers that do not pause for this many seconds.
    pub fn overload(&mut self, writers: usize, seconds: u64) {
        let end_ns = self.cluster.world.now_ns() + seconds * 1_000_000_000;
        (0..writers).for_each(|_| self.add_client(Request::Put { value: 2 }, Duration::ZERO, end_ns));
    }

    fn new_client(&mut self) -> Rc<SimTransport> {
        let client = SimTransport::new(self.clients.len() as u64, &self.env, self.faults);
        self.clients.push(client.clone());
        client
    }

    /// Runs one operation on a new client in a node's zone, without hedging.
    pub fn perform(&mut self, node: usize, key: usize, request: Request) -> Outcome {
        let mut clients = std::iter::repeat_with(|| self.new_client());
        let client = clients.find(|client| client.id % 3 == node as u64 && client.id % 2 == 1);
        let (client, outcome) = (client.expect("ids rise by one"), Rc::new(Cell::new(None)));
        let result = outcome.clone();
        self.env.runtime.spawn(async move {
            result.set(Some(Operation::new(&client.env.shape, key, request, 0).run(&client, false).await));
        });
        loop {
            self.step();
            if let Some(outcome) = outcome.get() {
                return outcome;
            }
        }
    }

    /// Has one new client send this many puts of a key at once, and waits for them.
    pub fn burst(&mut self, key: usize, count: usize) {
        // The session of client 0 has filled the table.
        let client = std::iter::repeat_with(|| self.new_client()).find(|client| client.id > 0);
        let (client, running) = (client.expect("ids rise by one"), Rc::new(()));
        for _ in 0..count {
            let (client, running) = (client.clone(), running.clone());
            self.env.runtime.spawn(async move {
                let (put, options) =
                    (Operation::new(&client.env.shape, key, Request::Put { value: 3 }, 0), options(&client));
                let opened = client.open_table(&table_name(CLIENTS_TABLE), &put.key, options.deadline).await;
                let (table, _) = opened.expect("the table exists");
                Caller(&*client)
                    .write(put.as_write(&table, Attempt::Unnamed), options)
                    .await
                    .expect("it is written");
                drop(running);
            });
        }
        while Rc::strong_count(&running) > 1 {
            self.step();
        }
    }

    /// The stage times of the slowest request since the last call.
    pub fn take_slowest(&self) -> StageTimes {
        self.clients
            .iter()
            .map(|client| client.slowest.take())
            .max_by_key(StageTimes::total)
            .unwrap_or_default()
    }

    /// Pauses a node.
    pub fn pause(&mut self, node: usize, duration: Duration) {
        self.cluster.world.pause(node, duration.as_nanos() as u64);
    }

    /// The node that leads a key's partition.
    pub fn leader(&self, key: usize) -> Option<usize> {
        self.cluster.leader(key).map(|core| core.node)
    }

    /// Cuts the link between two nodes.
    pub fn cut_link(&mut self, one: usize, other: usize) {
        self.cluster.world.network.cut(End::Node(one), End::Node(other));
        self.cluster.world.network.cut(End::Node(other), End::Node(one));
    }

    fn add_client(&mut self, request: Request, think_time: Duration, end_ns: u64) {
        let (client, period) = (self.new_client(), self.period.clone());
        self.env.runtime.spawn(async move {
            let Environment { runtime, shape, .. } = &*client.env;
            for turn in (client.id as usize..).take_while(|_| runtime.now_ns() < end_ns) {
                let (mut key, began_ns) = (runtime.random() as usize % shape.key_count(), runtime.now_ns());
                // A client notices a lost node only by using it. With a few requests per second and random partitions,
                // chance would decide when that is.
                if shape.round_trips_ms.is_some() {
                    key = turn % shape.partitions * shape.keys + key % shape.keys;
                }
                let is_ok = matches!(
                    Operation::new(shape, key, request, 0).run(&client, false).await,
                    Outcome::Ok { .. }
                );
                {
                    let period = &mut *period.borrow_mut();
                    *(if is_ok { &mut period.succeeded } else { &mut period.failed }) += 1;
                    period.latency_max =
                        period.latency_max.max(Duration::from_nanos(runtime.now_ns() - began_ns));
                }
                runtime.sleep(think_time).await;
            }
        });
    }

    /// Starts a fault.
    pub fn impair(&mut self, node: usize, impairment: Impairment) {
        let (world, core) = (&mut self.cluster.world, CoreAddr { node, core: 0 });
        match impairment {
            Impairment::BrokenPath => world.network.cut(End::Clients, End::Node(node)),
            Impairment::SlowReads => world.slot_mut(core).read_interval_ns = 100_000_000,
            Impairment::SlowDrive => world.slot_mut(core).slow_until = u64::MAX,
            Impairment::FailingDrive => world.slot_mut(core).added_latency_ns = 300_000_000,
            Impairment::ThrottledDrive => world.slot_mut(core).added_latency_ns = 1_600_000_000,
            Impairment::HungDrive => world.degrade_disk(core, true, 3_600_000_000_000),
            Impairment::ReadErrors => {
                world
                    .slot_mut(core)
                    .disk
                    .set_faults(DiskFaults { read_error_ppm: CERTAIN_PPM, ..DiskFaults::default() });
            }
            Impairment::PacketLoss => world.network.lose_packets(node),
            Impairment::Isolation => {
                for other in (0..REPLICAS).filter(|other| *other != node).map(End::Node).chain([End::Clients])
                {
                    world.network.cut(other, End::Node(node));
                    world.network.cut(End::Node(node), other);
                }
            }
        }
    }

    /// The messages that nodes have sent to each other.
    pub fn node_messages(&self) -> u64 {
        self.cluster.world.network.node_messages.get()
    }

    /// The node that leads the catalogue, and how many nodes it takes to be up.
    pub fn nodes_up(&self) -> Option<(usize, u64)> {
        let up = NodeStatus::ALL.iter().position(|status| *status == NodeStatus::Up)?;
        let mut cores = self.cluster.world.cores();
        cores.find_map(|(at, core)| Some((at.node, core.overview()?.nodes[up])))
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.cluster.world.heal();
        for node in 0..REPLICAS {
            self.cluster.world.slot_mut(CoreAddr { node, core: 0 }).disk.set_faults(DiskFaults::default());
        }
        self.clients.iter().for_each(|client| drop(client.suspected.take()));
    }

    /// The number of groups that each node leads.
    pub fn leaders(&self) -> Vec<usize> {
        self.cluster
            .world
            .cores()
            .map(|(_, core)| core.shard().map_or(0, |shard| shard.leader_count()))
            .collect()
    }

    /// The number of replicas that count as damaged, and of snapshots that were installed.
    pub fn repairs(&self) -> (usize, u64) {
        let shards = || self.cluster.world.cores().filter_map(|(_, core)| core.shard());
        let damaged =
            shards().flat_map(|shard| shard.partitions()).filter(|replica| replica.is_damaged()).count();
        (damaged, shards().map(|shard| shard.transfer_counts().installed).sum())
    }

    /// Lets this many seconds pass.
    pub fn run(&mut self, seconds: u64) -> Period {
        for _ in 0..seconds {
            let end_ns = self.cluster.world.now_ns() + 1_000_000_000;
            while self.cluster.world.now_ns() < end_ns {
                self.step();
            }
            let period = &mut *self.period.borrow_mut();
            for (at, core) in self.cluster.world.cores() {
                for failure in core.shard().iter().flat_map(|shard| shard.health().failing_jobs()) {
                    period.slow.extend((failure.job == Job::Slow).then_some(at.node));
                    period.unreachable.extend((failure.job == Job::Path).then_some(at.node));
                }
            }
        }
        self.period.take()
    }

    fn step(&mut self) {
        let (world, runtime) = (&mut self.cluster.world, &self.env.runtime);
        if let Some(at_ns) = runtime.next_timer_ns().filter(|at_ns| Some(*at_ns) < world.next_ns()) {
            world.advance_to(at_ns.max(world.now_ns()));
        } else if let Some(Occurrence::Client(ClientEvent::Reply(client, reply))) = world.step() {
            if let Some((_, message)) = evenkeel_caller::refusal(&reply) {
                *self
                    .period
                    .borrow_mut()
                    .rejected
                    .entry(message.replace(char::is_numeric, ""))
                    .or_default() += 1;
            }
            // The replies to replayed requests have no client.
            self.clients.get(client as usize).into_iter().for_each(|client| client.receive(reply.clone()));
        }
        runtime.advance_to(world.now_ns());
        runtime.run_ready();
        self.env
            .outgoing
            .take()
            .into_iter()
            .for_each(|(client, to, request)| world.call(client, to, request));
    }
}

impl Drop for Scene {
    /// Breaks a cycle: tasks hold the environment, which holds their executor.
    fn drop(&mut self) {
        self.env.runtime.stop();
    }
}
