//! Which faults a seed has. Each kind is in only about half of the seeds (swarm testing, Groce and others, ISSTA
//! 2012): with all kinds at once, faults hide most of each other's interesting effects.

use crate::cluster::{REPLICAS, Shape};
use evenkeel_host::memory::Random;

/// Maximum clock drift, in ppm.
pub const DRIFT_PPM_MAX: i32 = 4_000;

/// One seed in this many enables table features.
const FEATURES_ONCE_IN: u64 = 12;

/// Which route updates reach a metadata server.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum RouteUpdates {
    /// All that no fault holds up.
    #[default]
    All,
    /// Only those that nodes report.
    Reported,
    /// Only those that it finds in the maps of others.
    Compared,
}

/// The faults of a seed. Rates are in ppm; 0 is off.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Swarm {
    /// Messages lost.
    pub drop: u64,
    /// Messages that arrive twice.
    pub duplicate: u64,
    /// Messages that take up to [`delay_ns_max`](Self::delay_ns_max).
    pub delay: u64,
    /// How long a delayed message takes at most.
    pub delay_ns_max: u64,
    /// Links that carry nothing, in one direction.
    pub cuts: bool,
    pub isolation: bool,
    /// Power cuts, besides killed processes.
    pub power_cuts: bool,
    /// Several nodes that crash at once.
    pub mass_crashes: bool,
    /// Cores that do nothing for a while.
    pub stalls: bool,
    /// Machines that stand still for a while, and their clocks with them.
    pub pauses: bool,
    /// Disks a hundred times slower.
    pub slow_disks: bool,
    /// All disks are that slow until the faults end.
    pub always_slow: bool,
    /// Disks that complete nothing for a while.
    pub stuck_disks: bool,
    /// Disks on which no file can be made.
    pub full_disks: bool,
    /// Pages of trees that rot.
    pub corrupt_pages: bool,
    /// Frames of logs that rot; their nodes start without them.
    pub corrupt_frames: bool,
    /// Bits that change on a disk.
    pub rot: bool,
    /// Writes that are reported as done but are not.
    pub lost_writes: bool,
    /// Writes that go elsewhere on the disk.
    pub misdirected_writes: bool,
    /// Appends to a log that fail.
    pub failed_appends: bool,
    /// Nodes that are replaced, and their disks gone.
    pub emptied_disks: bool,
    /// Single drives that are lost; their shards return empty.
    pub lost_drives: bool,
    /// Nodes that start with one shard and gain the others later.
    pub added_shards: bool,
    /// Some of these are just gone, and a new node joins.
    pub lost_nodes: bool,
    /// Nodes that are drained, and switched off once they are empty.
    pub drains: bool,
    /// Disks that are restored from older copies.
    pub old_copies: bool,
    /// Maximum clock drift, in ppm.
    pub drift_ppm: i32,
    pub wall_jumps: bool,
    /// Answers that half of the clients never get, while nodes crash.
    pub mutes: bool,
    /// Leaders that are asked to hand over.
    pub transfers: bool,
    /// Tables that are made and deleted.
    pub tables: bool,
    /// Orders to drop members that come late.
    pub late_drops: bool,
    /// Partitions that are split, and faults while they are.
    pub splits: bool,
    /// Clients whose caches are dropped, and metadata servers that end.
    pub metadata: bool,
    /// The route updates that metadata servers receive. Comparison-only applies to just one server.
    pub updates: RouteUpdates,
    /// Tables with indexes, a stream and expiry, and transactions. These take a run several times as long.
    pub features: bool,
    /// How long it takes on average until the next fault.
    pub fault_pause_ns: u64,
    /// Minimum duration of a temporary fault other than a crash.
    pub fault_ns_min: u64,
    /// Maximum downtime after a crash fault.
    pub down_ns_max: u64,
}

impl Swarm {
    /// No faults at all.
    pub fn calm() -> Swarm {
        Swarm {
            updates: RouteUpdates::All,
            fault_pause_ns: 1_000_000_000,
            down_ns_max: u64::MAX,
            ..Swarm::default()
        }
    }

    /// The faults that `random` draws. Crashes are in every seed.
    pub fn draw(random: &mut Random) -> Swarm {
        let mut rate = |most: u64| if random.once_in(2) { 1 + random.below(most) } else { 0 };
        let (drop, duplicate, delay) = (rate(50_000), rate(50_000), rate(100_000));
        let mut half = || random.once_in(2);
        let tables = half();
        let (rot, lost_writes) = (half(), half());
        let (misdirected_writes, emptied_disks) = (half(), half());
        let mut swarm = Swarm {
            drop,
            duplicate,
            delay,
            cuts: half(),
            isolation: half(),
            power_cuts: half(),
            mass_crashes: half(),
            stalls: half(),
            slow_disks: half(),
            stuck_disks: half(),
            full_disks: half(),
            rot,
            lost_writes,
            misdirected_writes,
            emptied_disks,
            failed_appends: half(),
            wall_jumps: half(),
            mutes: half(),
            transfers: half(),
            tables,
            drift_ppm: if half() { DRIFT_PPM_MAX } else { 0 },
            ..Swarm::calm()
        };
        swarm.delay_ns_max = 1_000_000 << random.below(10);
        swarm.fault_pause_ns = 100_000_000 << random.below(4);
        swarm.corrupt_pages = random.once_in(2);
        // A peer that shared only a deleted group may forget this core's WAL position.
        swarm.old_copies = random.once_in(2) && !tables;
        // Drawn from a copy, so that everything else in a seed stays as it was.
        let mut unseen = random.clone();
        swarm.corrupt_frames = unseen.once_in(2);
        swarm.pauses = unseen.once_in(2);
        swarm.late_drops = unseen.once_in(2);
        swarm.drains = unseen.once_in(3);
        // Whether a node has been down for long enough is a matter of wall clocks.
        swarm.lost_nodes = unseen.once_in(2) && !swarm.wall_jumps;
        swarm.splits = unseen.once_in(2);
        swarm.metadata = unseen.once_in(2);
        if swarm.metadata {
            let updates = [RouteUpdates::All, RouteUpdates::Reported, RouteUpdates::Compared];
            swarm.updates = updates[usize::try_from(unseen.below(3)).expect("it is below three")];
        }
        swarm.features = unseen.once_in(FEATURES_ONCE_IN);
        swarm
    }

    /// Leaves out what a cluster of this size could not stand.
    pub fn adapt(&mut self, shape: &Shape) {
        let has_spares = shape.nodes > REPLICAS;
        // With a spare node replicas move, and former peers may forget this core's WAL position.
        self.old_copies &= !has_spares;
        // Replicas of child partitions move too.
        self.splits &= !self.old_copies;
        self.drains &= has_spares;
        if self.drains {
            // With one core left in a zone, groups have two members while a replica moves there. No disk may fail then.
            (self.rot, self.lost_writes, self.misdirected_writes) = (false, false, false);
            (self.corrupt_frames, self.emptied_disks) = (false, false);
        }
    }
}
