//! The part of a drive that background I/O may take.
//!
//! Each priority has a [`Timeline`] on which shards reserve consecutive turns, so their bursts reach the drive one at a time.
//! A turn also holds the timelines of all lower priorities. Requests never touch this state.

use super::meter::{MIB, Meter, PROBE_INTERVAL_NS};
use super::rates::BusyShards;
use super::timeline::Timeline;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const SECOND_NS: u64 = 1_000_000_000;
/// Background work that is neither urgent nor a copy takes 1/N of the drive's time.
const DRIVE_PART: u64 = 2;
/// Copies leave 1/N of the spare time unused, so that the drive's queue stays short.
const COPY_MARGIN_PART: u64 = 5;
/// Copies keep 1/N of their rate beside required work, and all lower work 1/N of a stated limit beside requests.
const FLOOR_PART: u64 = 16;
/// Optional work keeps less, because writers pay for it when flushes need the whole drive.
const OPTIONAL_FLOOR_PART: u64 = 64;
/// Without a stated limit on operations, a small one costs as much as this many bytes. On a default gp3 volume it is 43 KiB.
pub(super) const OPERATION_BYTES: u64 = 32 << 10;
/// Small operations share a turn of this size. A job that reads page by page would otherwise get a page per turn.
pub(super) const TURN_BYTES: u64 = 4 * OPERATION_BYTES;
/// Timers are too coarse for shorter waits. The budget is charged all the same.
pub(super) const WAIT_NS_MIN: u64 = 100_000;
/// The longest turn that an operation is charged afterwards.
const CHARGED_NS_MAX: u64 = 100_000_000;

/// What an operator has stated about a drive. A field that is 0 is not stated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DriveLimits {
    /// The reads and writes per second that the drive sustains.
    pub operations_per_second: u64,
    /// The bandwidth that the drive sustains. It replaces the measured one.
    pub bytes_per_second: u64,
    /// A cap on all background work, however urgent. It replaces the measured bandwidth too.
    pub background_bytes_per_second: u64,
}

/// The order in which work gets the drive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// Work that writers can end up waiting for.
    Required,
    /// Work that restores redundancy, or that loses its place in the WAL if it falls behind.
    Copy,
    /// Work that can wait.
    Optional,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Read,
    Write,
}

impl Direction {
    /// How far its meter's clock is ahead. Probes of both directions at once would double the bursts ahead of the WAL.
    fn meter_offset_ns(self) -> u64 {
        match self {
            Direction::Read => PROBE_INTERVAL_NS / 2,
            Direction::Write => 0,
        }
    }
}

/// An amount of I/O, or an amount per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IoAmount {
    pub(super) operations: u64,
    pub(super) bytes: u64,
}

/// A reserved turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    priority: Priority,
    direction: Direction,
    reserved_ns: u64,
    /// On the clock of the priority's timeline.
    start_ns: u64,
}

/// The background I/O budget that the shards of one drive share. By default it follows the measured bandwidth.
#[derive(Debug)]
pub struct DriveBudget {
    limits: DriveLimits,
    /// By [`Priority`].
    timelines: [Timeline; 3],
    /// By [`Direction`].
    meters: [Meter; 2],
    /// What the WALs and requests of all shards use.
    foreground_operations_per_second: AtomicU64,
    foreground_bytes_per_second: AtomicU64,
    scratch_bytes: AtomicU64,
    pub(super) busy_shards: BusyShards,
    /// The part of `scratch_bytes` that shards have added to their counts.
    claimed_scratch_bytes: AtomicU64,
}

impl Default for DriveBudget {
    fn default() -> Self {
        DriveBudget::new(DriveLimits::default())
    }
}

impl DriveBudget {
    /// The budget of a drive with these limits.
    pub fn new(limits: DriveLimits) -> Self {
        DriveBudget {
            limits,
            // Nothing holds the timeline of required work.
            timelines: [1, FLOOR_PART, OPTIONAL_FLOOR_PART].map(Timeline::new),
            meters: Default::default(),
            foreground_operations_per_second: AtomicU64::default(),
            foreground_bytes_per_second: AtomicU64::default(),
            scratch_bytes: AtomicU64::default(),
            busy_shards: BusyShards::default(),
            claimed_scratch_bytes: AtomicU64::default(),
        }
    }

    /// The bytes that the archive has read from and written to its own files since startup.
    pub fn scratch_bytes(&self) -> u64 {
        self.scratch_bytes.load(Relaxed)
    }

    pub(super) fn count_scratch(&self, bytes: u64) {
        self.scratch_bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn claim_scratch(&self) -> u64 {
        let total = self.scratch_bytes();
        total.saturating_sub(self.claimed_scratch_bytes.fetch_max(total, Relaxed))
    }

    /// The stated or measured bytes per second of reads; 0 if unknown.
    pub(super) fn bandwidth(&self) -> u64 {
        match self.limits.bytes_per_second {
            0 => (MIB * SECOND_NS).checked_div(self.measured_ns_per_mib(Direction::Read)).unwrap_or(0),
            stated => stated,
        }
    }

    /// Replaces one shard's part of the foreground I/O per second.
    pub(super) fn replace_foreground(&self, old: IoAmount, new: IoAmount) {
        self.foreground_operations_per_second.fetch_add(new.operations.wrapping_sub(old.operations), Relaxed);
        self.foreground_bytes_per_second.fetch_add(new.bytes.wrapping_sub(old.bytes), Relaxed);
    }

    /// Whether `amount` is enough for a turn of its own.
    pub(super) fn fills_turn(&self, priority: Priority, amount: IoAmount) -> bool {
        let counts_operations = self.limits.operations_per_second > 0;
        self.charged_bytes(priority, amount) >= TURN_BYTES
            || (counts_operations && amount.operations >= TURN_BYTES / OPERATION_BYTES)
    }

    /// The bytes that `amount` costs. Writers wait for required work, so it is not charged for operations by a guess.
    fn charged_bytes(&self, priority: Priority, amount: IoAmount) -> u64 {
        if priority == Priority::Required || self.limits.operations_per_second > 0 {
            return amount.bytes;
        }
        amount.bytes.max(amount.operations * OPERATION_BYTES)
    }

    /// Reserves a turn for `amount`. Only required work has an `urgency` above 0.
    pub(super) fn reserve(
        &self,
        now_ns: u64,
        priority: Priority,
        direction: Direction,
        amount: IoAmount,
        urgency: f64,
    ) -> Ticket {
        let stated_ns = self.stated_ns(priority, amount);
        let drive_ns = stated_ns.max(self.measured_ns(priority, direction, amount));
        let capped_ns = self.capped_ns(now_ns, priority, amount.bytes);
        let turn_ns = match priority {
            Priority::Required => {
                // The writes of one flush do not overlap, so they may hide most of a drive that copies can use.
                let least_ns =
                    stated_ns.max(self.measured_ns(priority, Direction::Read, amount)).min(drive_ns);
                self.timeline(Priority::Copy).hold(now_ns, least_ns.max(capped_ns));
                shorten(DRIVE_PART * drive_ns, urgency).max(stated_ns)
            }
            Priority::Copy => drive_ns * COPY_MARGIN_PART / (COPY_MARGIN_PART - 1),
            Priority::Optional => DRIVE_PART * drive_ns,
        };
        if priority != Priority::Optional {
            self.timeline(Priority::Optional).hold(now_ns, (DRIVE_PART * drive_ns).max(capped_ns));
        }
        let start_ns = self.timeline(priority).reserve(now_ns, turn_ns.max(capped_ns));
        Ticket { priority, direction, reserved_ns: now_ns, start_ns }
    }

    /// Reserves a turn for an optional operation that has ended, and returns the time until the turn ends.
    pub(super) fn reserve_time(&self, now_ns: u64, took_ns: u64) -> u64 {
        let timeline = self.timeline(Priority::Optional);
        let turn_ns = DRIVE_PART * took_ns;
        timeline.wait_ns(now_ns, timeline.reserve(now_ns, turn_ns.min(CHARGED_NS_MAX))) + turn_ns
    }

    /// The time until a turn starts. It grows if a higher priority reserves turns, and shrinks if `urgency` rises.
    pub(super) fn wait_ns(&self, now_ns: u64, ticket: Ticket, urgency: f64) -> u64 {
        let mut start_ns = now_ns + self.timeline(ticket.priority).wait_ns(now_ns, ticket.start_ns);
        if self.limits == DriveLimits::default() {
            start_ns = ticket.reserved_ns + shorten(start_ns.saturating_sub(ticket.reserved_ns), urgency);
        }
        if self.follows_meters() {
            let offset_ns = ticket.direction.meter_offset_ns();
            if let Some(probe_ns) = self.meter(ticket.direction).probe_start_ns(start_ns + offset_ns) {
                start_ns = probe_ns.saturating_sub(offset_ns);
            }
        }
        start_ns.saturating_sub(now_ns)
    }

    /// Records a large operation.
    pub(super) fn observe(&self, direction: Direction, bytes: u64, began_ns: u64, ended_ns: u64) {
        self.meter(direction).start_at(self.measured_ns_per_mib(direction));
        // An operation of a probe may begin a moment before the probe does.
        let offset_ns = direction.meter_offset_ns() + WAIT_NS_MIN;
        self.meter(direction).observe(bytes, began_ns + offset_ns, ended_ns + offset_ns);
    }

    fn timeline(&self, priority: Priority) -> &Timeline {
        &self.timelines[priority as usize]
    }

    fn meter(&self, direction: Direction) -> &Meter {
        &self.meters[direction as usize]
    }

    fn follows_meters(&self) -> bool {
        self.limits.bytes_per_second == 0 && self.limits.background_bytes_per_second == 0
    }

    /// Reads are charged like writes until they have been measured.
    fn measured_ns_per_mib(&self, direction: Direction) -> u64 {
        match self.meter(direction).ns_per_mib() {
            0 => self.meter(Direction::Write).ns_per_mib(),
            measured => measured,
        }
    }

    /// The drive's time for `amount`, by measurement.
    fn measured_ns(&self, priority: Priority, direction: Direction, amount: IoAmount) -> u64 {
        if !self.follows_meters() {
            return 0;
        }
        self.charged_bytes(priority, amount) * self.measured_ns_per_mib(direction) / MIB
    }

    /// The drive's time for `amount`, by the part of the stated limits that the foreground leaves.
    fn stated_ns(&self, priority: Priority, amount: IoAmount) -> u64 {
        // Reads that saturate the drive must not stop flushes.
        let least_part = if priority == Priority::Required { DRIVE_PART } else { FLOOR_PART };
        let time_ns = |amount: u64, limit: u64, used: &AtomicU64| {
            duration_ns(amount, limit.saturating_sub(used.load(Relaxed)).max(limit.div_ceil(least_part)))
        };
        let bytes = self.charged_bytes(priority, amount);
        let DriveLimits { operations_per_second, bytes_per_second, .. } = self.limits;
        time_ns(amount.operations, operations_per_second, &self.foreground_operations_per_second)
            .max(time_ns(bytes, bytes_per_second, &self.foreground_bytes_per_second))
    }

    /// The time for `bytes` under the cap. The floors of lower priorities come out of the cap while they are in use.
    fn capped_ns(&self, now_ns: u64, priority: Priority, bytes: u64) -> u64 {
        let lower = &self.timelines[priority as usize + 1..];
        let floors: f64 = lower.iter().map(|timeline| timeline.floor_in_use(now_ns)).sum();
        (duration_ns(bytes, self.limits.background_bytes_per_second) as f64 / (1.0 - floors)) as u64
    }
}

/// The time for `amount` at a rate; 0 if there is no rate.
fn duration_ns(amount: u64, per_second: u64) -> u64 {
    amount.saturating_mul(SECOND_NS).checked_div(per_second).unwrap_or(0)
}

/// Shortens a turn or a wait, from an urgency of a half down to nothing at 1. Stalled writers are worse than a busy drive.
fn shorten(duration_ns: u64, urgency: f64) -> u64 {
    (duration_ns as f64 * (2.0 - 2.0 * urgency).clamp(0.0, 1.0)) as u64
}
