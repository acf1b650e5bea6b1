//! Problems on a shard that operators must see: background jobs that keep failing, and quarantined replicas.
//!
//! Every retry loop records its attempts here. The shard's monitor reads the record once per second and turns it into log
//! lines, metrics and `evenkeel status`. Nothing here is durable, and nothing runs on the request path.

mod replicas;

pub use replicas::{FollowerProgress, ReplicaHealth};

use evenkeel_host::Runtime;
use evenkeel_model::PartitionId;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

/// A job is reported once its attempts have failed for this long. Elections and splits take less.
const REPORTED_AFTER: Duration = Duration::from_secs(10);
/// A failure from [`Health::record`] expires if the job is not attempted again within this time.
const EXPIRES_AFTER: Duration = Duration::from_secs(60);
/// The same two times for what is checked every second, such as a broken path. A client reconnects to a restarted node sooner.
const BRIEF_REPORTED_AFTER: Duration = Duration::from_secs(3);
const BRIEF_EXPIRES_AFTER: Duration = Duration::from_secs(5);
/// A flush can make room for a few more puts. The disk is still reported meanwhile, because clients are still rejected.
const DISK_FULL_EXPIRES_AFTER: Duration = Duration::from_secs(5);
/// Longer error messages are truncated, which bounds the size of reports.
const TEXT_BYTES_MAX: usize = 400;

/// A kind of background work that is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// Finishing transactions that their coordinators abandoned.
    Transaction,
    IndexPropagation,
    /// Scanning existing items for a new index or for TTL.
    Backfill,
    Ttl,
    /// Deleting changes that indexes and streams no longer need.
    Trim,
    Flush,
    Checkpoint,
    Snapshot,
    /// Archiving the WAL, restoring from the archive, or deleting from it.
    Archive,
    ArchiveSnapshot,
    Split,
    /// Adding, replacing or dropping a replica.
    Membership,
    /// Other work of the control plane, such as creating and deleting tables.
    Control,
    /// Checking the wall clock and the partitions' hybrid clocks against the cluster time.
    Clock,
    /// Comparing a partition of a global table with another region.
    RegionVerification,
    /// Comparing the shard's drive and network with its peers'.
    Slow,
    /// Checking that clients reach the shard directly.
    Path,
    /// Finding memory for the codes of a vector index.
    VectorMemory,
    /// Finding disk space for a replica that cannot catch up without it.
    DiskSpace,
    /// Checking that the shard has disk space for puts. The text of a failure is only its data directory.
    DiskFull,
    /// Checking that the drive writes at a usable speed, and completes its operations.
    SlowDrive,
    /// Repeating the reads that the drive has failed.
    Reread,
    /// Creating the next segment of the WAL, if something other than a full disk prevents that.
    WalSegment,
    /// Serving an operation that is rejected on a table, because it has crashed the node.
    QuarantinedOperation,
    /// Doing a kind of work that is held back for all tables, because it has crashed the node for two.
    HeldWork,
    /// The same for table settings, which the control plane then sends to no partition.
    HeldSettings,
}

impl Job {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Job; 26] = [
        Job::Transaction,
        Job::IndexPropagation,
        Job::Backfill,
        Job::Ttl,
        Job::Trim,
        Job::Flush,
        Job::Checkpoint,
        Job::Snapshot,
        Job::Archive,
        Job::ArchiveSnapshot,
        Job::Split,
        Job::Membership,
        Job::Control,
        Job::Clock,
        Job::RegionVerification,
        Job::Slow,
        Job::Path,
        Job::VectorMemory,
        Job::DiskSpace,
        Job::DiskFull,
        Job::SlowDrive,
        Job::Reread,
        Job::WalSegment,
        Job::QuarantinedOperation,
        Job::HeldWork,
        Job::HeldSettings,
    ];

    /// Whether it reports a condition of the shard, with a metric of its own, instead of failed work.
    pub fn is_condition(self) -> bool {
        matches!(self, Job::Slow | Job::Path | Job::VectorMemory | Job::DiskFull)
    }

    fn reported_after(self) -> Duration {
        match self {
            Job::Slow
            | Job::DiskFull
            | Job::Reread
            | Job::WalSegment
            | Job::QuarantinedOperation
            | Job::HeldWork
            | Job::HeldSettings => Duration::ZERO,
            Job::Path | Job::SlowDrive => BRIEF_REPORTED_AFTER,
            _ => REPORTED_AFTER,
        }
    }

    fn expires_after(self) -> Duration {
        match self {
            Job::Path
            | Job::SlowDrive
            | Job::Reread
            | Job::QuarantinedOperation
            | Job::HeldWork
            | Job::HeldSettings => BRIEF_EXPIRES_AFTER,
            Job::DiskFull => DISK_FULL_EXPIRES_AFTER,
            _ => EXPIRES_AFTER,
        }
    }

    /// The name in logs, metrics and `evenkeel status`.
    pub fn name(self) -> &'static str {
        match self {
            Job::Transaction => "transaction",
            Job::IndexPropagation => "index_propagation",
            Job::Backfill => "backfill",
            Job::Ttl => "ttl",
            Job::Trim => "trim",
            Job::Flush => "flush",
            Job::Checkpoint => "checkpoint",
            Job::Snapshot => "snapshot",
            Job::Archive => "archive",
            Job::ArchiveSnapshot => "archive_snapshot",
            Job::Split => "split",
            Job::Membership => "membership",
            Job::Control => "control",
            Job::Clock => "clock",
            Job::RegionVerification => "region_verification",
            Job::Slow => "slow",
            Job::Path => "path",
            Job::VectorMemory => "vector_memory",
            Job::DiskSpace => "disk_space",
            Job::DiskFull => "disk_full",
            Job::SlowDrive => "slow_drive",
            Job::Reread => "reread",
            Job::WalSegment => "wal_segment",
            Job::QuarantinedOperation => "quarantined_operation",
            Job::HeldWork => "held_work",
            Job::HeldSettings => "held_settings",
        }
    }
}

/// A job that keeps failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobFailure {
    pub job: Job,
    pub partition: Option<PartitionId>,
    /// Time since the first of the failed attempts.
    pub age: Duration,
    /// Consecutive failed attempts.
    pub attempts: u64,
    /// The latest error.
    pub error: Rc<str>,
}

/// The problems of one shard.
pub struct Health {
    now_ns: Box<dyn Fn() -> u64>,
    streaks: RefCell<SortedMap<Key, Streak>>,
    retry_count: Cell<u64>,
    failure_count: Cell<u64>,
    quarantined: RefCell<SortedMap<PartitionId, Rc<str>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    job: Job,
    partition: Option<PartitionId>,
    /// The number of the [`Retry`] that owns the entry. Entries without an owner expire.
    owner: Option<u64>,
}

/// Consecutive failures of one job.
struct Streak {
    first_ns: u64,
    last_ns: u64,
    attempts: u64,
    error: Rc<str>,
}

/// The record of one retry loop. Dropping it clears the record, so a cancelled loop leaves nothing behind.
pub struct Retry {
    health: Rc<Health>,
    key: Key,
}

impl Health {
    pub fn new(runtime: impl Runtime) -> Rc<Health> {
        let now_ns = Box::new(move || runtime.now_ns());
        Rc::new(Health {
            now_ns,
            streaks: RefCell::default(),
            retry_count: Cell::default(),
            failure_count: Cell::default(),
            quarantined: RefCell::default(),
        })
    }

    /// Starts the record of a retry loop.
    pub fn retry(self: &Rc<Self>, job: Job, partition: impl Into<Option<PartitionId>>) -> Retry {
        let owner = Some(self.retry_count.replace(self.retry_count.get() + 1));
        Retry { health: Rc::clone(self), key: Key { job, partition: partition.into(), owner } }
    }

    /// Records one attempt of a job whose attempts run in separate tasks. Success clears its failures.
    pub fn record<T>(
        &self,
        job: Job,
        partition: impl Into<Option<PartitionId>>,
        result: &Result<T, impl Display>,
    ) {
        let key = Key { job, partition: partition.into(), owner: None };
        match result {
            Ok(_) => self.clear(key),
            Err(error) => self.fail(key, error),
        }
    }

    /// The jobs that keep failing, the oldest failure first. A full disk precedes them, because it makes many fail, and
    /// reports list only a few.
    pub fn failing_jobs(&self) -> Vec<JobFailure> {
        let now_ns = (self.now_ns)();
        let mut streaks = self.streaks.borrow_mut();
        let span = |from_ns: u64, to_ns: u64| Duration::from_nanos(to_ns.saturating_sub(from_ns));
        streaks.retain(|key, streak| {
            key.owner.is_some() || span(streak.last_ns, now_ns) < key.job.expires_after()
        });
        let mut failing: Vec<JobFailure> = streaks
            .iter()
            .filter(|(key, streak)| span(streak.first_ns, streak.last_ns) >= key.job.reported_after())
            .map(|(key, streak)| JobFailure {
                job: key.job,
                partition: key.partition,
                age: span(streak.first_ns, now_ns),
                attempts: streak.attempts,
                error: Rc::clone(&streak.error),
            })
            .collect();
        failing
            .sort_indirect_by_key(|failure| (failure.job != Job::DiskFull, std::cmp::Reverse(failure.age)));
        failing
    }

    /// Failed attempts of all jobs since the start, transient ones included.
    pub fn failure_count(&self) -> u64 {
        self.failure_count.get()
    }

    /// Records why a replica is quarantined, or with `None` that it no longer is.
    pub fn set_quarantined(&self, partition: PartitionId, reason: Option<&str>) {
        let mut quarantined = self.quarantined.borrow_mut();
        match reason {
            Some(reason) => quarantined.insert(partition, one_line(reason)),
            None => quarantined.remove(&partition),
        };
    }

    /// The quarantined replicas, each with its reason.
    pub fn quarantined(&self) -> SortedMap<PartitionId, Rc<str>> {
        self.quarantined.borrow().clone()
    }

    fn fail(&self, key: Key, error: &dyn Display) {
        self.failure_count.update(|count| count + u64::from(!key.job.is_condition()));
        let last_ns = (self.now_ns)();
        let error = one_line(&error.to_string());
        let mut streaks = self.streaks.borrow_mut();
        let (first_ns, attempts) =
            streaks.get(&key).map_or((last_ns, 1), |old| (old.first_ns, old.attempts + 1));
        streaks.insert(key, Streak { first_ns, last_ns, attempts, error });
    }

    fn clear(&self, key: Key) {
        self.streaks.borrow_mut().remove(&key);
    }
}

impl Retry {
    pub fn failed(&self, error: impl Display) {
        self.health.fail(self.key, &error);
    }

    /// Clears the failures.
    pub fn succeeded(&self) {
        self.health.clear(self.key);
    }

    pub fn record<T>(&self, result: &Result<T, impl Display>) {
        match result {
            Ok(_) => self.succeeded(),
            Err(error) => self.failed(error),
        }
    }
}

impl Drop for Retry {
    fn drop(&mut self) {
        self.health.clear(self.key);
    }
}

/// Makes a message safe for a terminal and short enough for a report.
fn one_line(text: &str) -> Rc<str> {
    let kept = text.char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= TEXT_BYTES_MAX);
    kept.map(|(_, letter)| if letter.is_control() { ' ' } else { letter }).collect::<String>().into()
}
