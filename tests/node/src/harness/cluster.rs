//! Starting, crashing and restarting cores, and their disks.

use super::network::{Delivery, Link, Network};
use super::schedule::{Ordered, Schedule};
use super::{TestEngine, TestShard};
use evenkeel_host::memory::{MemoryDisk, Random, TestRuntime};
use evenkeel_model::ShardAddr;
use evenkeel_partition::{CoreConfig, Shard};
use evenkeel_storage::{Engine, EngineConfig, OpenError, Recovery, testing};
use std::collections::BTreeMap;
use std::rc::Rc;

/// What a family of tests adds to the cluster: its settings, and the services that run beside each shard.
pub trait Topic {
    /// How the tests number their cores.
    type Id: Copy + Ord;
    const DELIVERY: Delivery = Delivery::Never;
    const IN_FLIGHT_WRITES: InFlight = InFlight::Lost;
    /// Whether a corrupt WAL is salvaged, instead of failing the test.
    const SALVAGES: bool = false;

    fn place(core: Self::Id) -> ShardAddr;

    fn configure(&self, config: &mut CoreConfig) -> EngineConfig;

    fn start(&mut self, _core: Self::Id, boot: Boot) -> Rc<TestShard> {
        boot.open_shard()
    }

    /// Drops what `start` has kept.
    fn stop(&mut self, _core: Self::Id) {}
}

/// What a crash does to the writes in flight.
pub enum InFlight {
    Lost,
    Kept,
    /// Each crash keeps none, all, or random sectors.
    Torn,
}

/// A starting core whose engine has recovered.
pub struct Boot {
    /// Its tasks end when the core crashes.
    pub process: TestRuntime,
    pub engine: TestEngine,
    pub config: CoreConfig,
    /// For the topic's own transports.
    pub link: Link,
    recovery: Recovery,
}

impl Boot {
    pub fn open_shard(self) -> Rc<TestShard> {
        Rc::new(Shard::open(self.engine, self.process, self.config, &self.recovery).unwrap())
    }
}

pub struct Cluster<T: Topic, S = Ordered> {
    pub runtime: TestRuntime,
    pub random: Random,
    pub network: Rc<Network>,
    pub topic: T,
    pub schedule: S,
    pub(super) disks: BTreeMap<T::Id, MemoryDisk>,
    running: BTreeMap<T::Id, (TestRuntime, TestEngine)>,
}

impl<T: Topic, S> Drop for Cluster<T, S> {
    /// Breaks the reference cycle between tasks and cores, which also holds the disks.
    fn drop(&mut self) {
        self.network.shards.take();
        std::mem::take(&mut self.running).into_keys().for_each(|core| self.topic.stop(core));
        self.runtime.stop();
    }
}

impl<T: Topic, S: Schedule> Cluster<T, S> {
    pub fn empty(seed: u64, schedule: S, topic: impl FnOnce(&TestRuntime) -> T) -> Self {
        println!("seed={seed}");
        let (runtime, network) = (TestRuntime::new(seed), Rc::new(Network::new(seed ^ 1)));
        let (topic, disks, running) = (topic(&runtime), BTreeMap::new(), BTreeMap::new());
        Cluster { runtime, random: Random(seed), network, topic, schedule, disks, running }
    }

    /// Starts a core on what its disk holds. A new core gets an empty disk.
    pub fn start(&mut self, core: T::Id) {
        let (from, process) = (T::place(core), self.runtime.begin_incarnation());
        let (runtime, network) = (self.runtime.clone(), self.network.clone());
        let link = Link { runtime, network, from, delivery: T::DELIVERY };
        let mut config = CoreConfig::new(from, Rc::new(link.clone()));
        let storage = self.topic.configure(&mut config);
        let disk = &*self.disks.entry(core).or_insert_with(S::new_disk);
        let (engine, recovery) = match testing::open(&process, disk, storage.clone()) {
            Err(OpenError::Corrupt { .. }) if T::SALVAGES => {
                process.block_on(disk, Engine::salvage(disk.clone(), process.clone(), storage)).unwrap()
            }
            opened => opened.unwrap(),
        };
        self.running.insert(core, (process.clone(), engine.clone()));
        let shard = self.topic.start(core, Boot { process, engine, config, link, recovery });
        self.network.shards.borrow_mut().insert(from, shard);
    }

    /// Cuts a core's power. No time passes.
    pub fn crash(&mut self, core: T::Id) {
        self.running.remove(&core).into_iter().for_each(|(process, _)| process.end_incarnation());
        self.topic.stop(core);
        self.network.shards.borrow_mut().remove(&T::place(core));
        let disk = match T::IN_FLIGHT_WRITES {
            InFlight::Lost => self.copy_disk(core),
            InFlight::Kept => self.disk(core).cut_power(|_, _, _| true),
            InFlight::Torn => {
                let (keeps, mut random) = (self.random.below(3), self.random.clone());
                self.random.bits();
                self.disk(core).cut_power(|_, _, _| keeps == 1 || keeps == 2 && random.once_in(2))
            }
        };
        self.restore_disk(core, disk);
    }

    pub fn restart(&mut self, core: T::Id) {
        self.crash(core);
        self.start(core);
    }

    pub fn is_up(&self, core: T::Id) -> bool {
        self.running.contains_key(&core)
    }

    pub fn shard(&self, core: T::Id) -> Rc<TestShard> {
        self.network.shard(T::place(core)).unwrap()
    }

    pub fn engine(&self, core: T::Id) -> &TestEngine {
        &self.running[&core].1
    }

    pub fn disk(&self, core: T::Id) -> &MemoryDisk {
        &self.disks[&core]
    }

    /// The disk of a core as it is now, without the writes in flight.
    pub fn copy_disk(&self, core: T::Id) -> MemoryDisk {
        self.disk(core).cut_power(|_, _, _| false)
    }

    pub fn restore_disk(&mut self, core: T::Id, copy: MemoryDisk) {
        assert!(!self.is_up(core));
        self.disks.insert(core, copy);
    }

    /// Cuts one direction of a link, or joins it again.
    pub fn cut(&self, from: T::Id, to: T::Id, cut: bool) {
        let (mut links, link) = (self.network.cut.borrow_mut(), (T::place(from), T::place(to)));
        if cut {
            links.insert(link);
        } else {
            links.remove(&link);
        }
    }

    /// Joins all cut links and ends the random faults.
    pub fn heal(&self) {
        self.network.cut.take();
        self.network.faults.set(0);
    }
}
