//! One core across restarts: its runtime, its disk, and what survives a crash.

use crate::archives::Archive;
use crate::cluster::{Core, CoreAddr, Outbox, Shape, Start};
use crate::coverage::Coverage;
use crate::disk_copies::DiskCopy;
use crate::swarm::RouteUpdates;
use crate::watch::PromiseChecker;
use evenkeel_host::Mutant;
use evenkeel_host::memory::{Append, MemoryDisk, Random, TestRuntime};
use evenkeel_node_service::NodeState;
use std::rc::Rc;

/// Shortest and longest time of an operation on a healthy disk.
const USUAL_NS: std::ops::Range<u64> = 60_000..400_000;
/// A slow disk is this much slower.
const SLOWNESS: u64 = 100;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Crash {
    /// Only the process ends: unsynced writes are still there.
    Kill,
    PowerCut,
}

/// A core's state across restarts.
pub(crate) struct Slot<C: Core> {
    pub place: CoreAddr,
    /// The core, while it lives.
    pub core: Option<C>,
    /// The start count, from 1. A disk completion belongs to the start that submitted it.
    pub boot: u32,
    /// Starts since its disk was empty.
    boots: u32,
    /// How often it was created empty on an existing node.
    pub epoch: u8,
    pub disk: MemoryDisk,
    /// The copy of the disk that may be restored later.
    pub copy: Option<DiskCopy>,
    /// The disk was restored from an older copy.
    pub is_old: bool,
    pub runtime: TestRuntime,
    pub outbox: Outbox<C::Message>,
    /// It does nothing before this time.
    pub stalled_until: u64,
    pub slow_until: u64,
    pub stuck_until: u64,
    /// What every operation of the disk takes in addition.
    pub added_latency_ns: u64,
    /// If not 0, the disk serves one read per interval, and is busy until `reads_done_ns`.
    pub read_interval_ns: u64,
    reads_done_ns: u64,
    /// When it will be woken for its next timer.
    pub wake_at: Option<u64>,
    /// The number of the next operation of the disk that has no time of completion yet.
    timed: u64,
    /// A silently corrupted append since the last start. Recovery can detect it only once later appends are durable.
    damaged: Option<usize>,
    seen: Coverage,
    watch: PromiseChecker,
}

pub(crate) struct BootParameters<'a> {
    pub shape: &'a Rc<Shape>,
    pub seed: u64,
    /// The incarnation of each node.
    pub incarnations: &'a [u32],
    /// The shard count of each node.
    pub shards: &'a [u16],
    /// Whether its node says which one it has replaced.
    pub announces: bool,
    /// Whether it must start without corrupt frames.
    pub salvages: bool,
    /// What all cores of its node share.
    pub node: &'a NodeState,
    /// The route updates that metadata servers receive.
    pub updates: RouteUpdates,
    pub archive: &'a Option<Archive>,
    /// The time on the machine's clocks.
    pub local_ns: u64,
    pub wall_ahead_ns: i64,
    pub mutants: &'static [Mutant],
}

impl<C: Core> Slot<C> {
    /// An unstarted core with an empty disk.
    pub fn new(place: CoreAddr, seen: &Coverage, watch: &PromiseChecker) -> Slot<C> {
        Slot {
            place,
            core: None,
            boot: 0,
            boots: 0,
            epoch: 0,
            disk: empty_disk(),
            copy: None,
            is_old: false,
            runtime: TestRuntime::new(0),
            outbox: Outbox::new(seen.clone(), watch.clone()),
            stalled_until: 0,
            slow_until: 0,
            read_interval_ns: 0,
            reads_done_ns: 0,
            stuck_until: 0,
            added_latency_ns: 0,
            wake_at: None,
            timed: 0,
            damaged: None,
            seen: seen.clone(),
            watch: watch.clone(),
        }
    }

    pub fn start(&mut self, birth: &BootParameters<'_>) {
        assert!(self.core.is_none(), "a core lives once at a time");
        (self.boot, self.boots) = (self.boot + 1, self.boots + 1);
        self.runtime = TestRuntime::new(birth.seed);
        self.runtime.set_mutants(birth.mutants);
        self.runtime.advance_to(birth.local_ns);
        self.runtime.jump_wall(birth.wall_ahead_ns);
        self.outbox = Outbox::new(self.seen.clone(), self.watch.clone());
        self.stalled_until = 0;
        self.wake_at = None;
        self.timed = 0;
        self.core = Some(C::start(Start {
            place: self.place,
            shape: Rc::clone(birth.shape),
            boot: self.boots,
            epoch: self.epoch,
            shards: birth.shards.to_vec(),
            incarnations: birth.incarnations.to_vec(),
            announces: birth.announces,
            salvages: birth.salvages,
            node: birth.node.clone(),
            updates: birth.updates,
            archive: birth.archive.clone(),
            disk: self.disk.clone(),
            is_old: self.is_old,
            runtime: self.runtime.clone(),
            outbox: self.outbox.clone(),
        }));
    }

    /// Crashes the core, losing its tasks and some sectors of in-flight writes.
    pub fn crash(&mut self, crash: Crash, random: &mut Random) {
        self.runtime.stop();
        (self.core, self.damaged) = (None, None);
        let mut tear = Tear { random, write: None, landing: PersistedSectors::All, seen: &self.seen };
        let lands = |append: &Append, sector, sectors| tear.lands(append, sector, sectors);
        self.disk = match crash {
            Crash::Kill => self.disk.kill_process(lands),
            Crash::PowerCut => self.disk.cut_power(lands),
        };
    }

    /// Stops the core and wipes its disk.
    pub fn empty(&mut self) {
        self.runtime.stop();
        (self.core, self.damaged, self.boots) = (None, None, 0);
        (self.copy, self.is_old) = (None, false);
        self.disk = empty_disk();
    }

    /// Gives a stopped core a disk that has been used.
    pub fn insert_disk(&mut self, disk: MemoryDisk) {
        self.disk = disk;
        self.boots = 1;
    }

    /// Records that the next append is damaged.
    pub fn damages_next_append(&mut self) {
        self.damaged = Some(self.disk.append_count());
    }

    /// Whether a start would find all the damage.
    pub fn is_detectable(&self) -> bool {
        self.damaged.is_none_or(|index| self.disk.is_covered(index))
    }

    /// Operations of the disk that were submitted since the last call, by number, with the time that each takes.
    pub fn operations(&mut self, now_ns: u64, random: &mut Random) -> Vec<(u64, u64)> {
        let mut delay_ns = |id| {
            if self.read_interval_ns > 0 && self.disk.is_read(id) {
                self.reads_done_ns = self.reads_done_ns.max(now_ns) + self.read_interval_ns;
                return self.reads_done_ns - now_ns;
            }
            let usual_ns = USUAL_NS.start + random.below(USUAL_NS.end - USUAL_NS.start);
            let slow = if now_ns < self.slow_until { SLOWNESS } else { 1 };
            usual_ns * slow + self.added_latency_ns + self.stuck_until.saturating_sub(now_ns)
        };
        let new = self.disk.operations_since(self.timed);
        self.timed = new.last().map_or(self.timed, |last| last + 1);
        new.into_iter().map(|id| (id, delay_ns(id))).collect()
    }
}

impl<C: Core> Drop for Slot<C> {
    /// Breaks a cycle: tasks hold the core, and the core holds the runtime of the tasks.
    fn drop(&mut self) {
        self.runtime.stop();
    }
}

fn empty_disk() -> MemoryDisk {
    let disk = MemoryDisk::held();
    disk.hold_all();
    disk
}

/// Which sectors of a write in progress have reached the disk.
#[derive(Clone, Copy)]
enum PersistedSectors {
    All,
    Nothing,
    Prefix(usize),
    Some,
}

struct Tear<'a> {
    random: &'a mut Random,
    write: Option<(evenkeel_host::FileId, u64)>,
    landing: PersistedSectors,
    seen: &'a Coverage,
}

impl Tear<'_> {
    fn lands(&mut self, append: &Append, sector: usize, sectors: usize) -> bool {
        let write = Some((append.file, append.offset));
        if self.write != write {
            self.write = write;
            self.draw(sectors);
        }
        match self.landing {
            PersistedSectors::All => true,
            PersistedSectors::Nothing => false,
            PersistedSectors::Prefix(count) => sector < count,
            PersistedSectors::Some => self.random.once_in(2),
        }
    }

    fn draw(&mut self, sectors: usize) {
        let (landing, event) = match self.random.below(4) {
            0 => (PersistedSectors::All, "write landed in a crash"),
            1 => (PersistedSectors::Nothing, "write lost in a crash"),
            2 => {
                (PersistedSectors::Prefix(self.random.below(sectors as u64) as usize), "write cut in a crash")
            }
            _ => (PersistedSectors::Some, "write torn in a crash"),
        };
        self.landing = landing;
        self.seen.note(event);
    }
}
