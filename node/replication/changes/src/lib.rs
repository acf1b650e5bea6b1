//! Background workers for locally led partitions: global index propagation, backfill, TTL and recovery of abandoned
//! transactions.
//!
//! - [`run_workers`] runs the workers of each partition that needs them, while it is led here.
//! - [`handlers`] and [`transactions`] handle requests from other cores.
//! - [`routes`] sends requests to partitions of other tables.
//!
//! Only the clock monitor is periodic: other tasks wait for changes or for a known deadline.
//!
//! Remote calls go through the [`Transport`] trait. This crate knows nothing of sockets, glommio or serialization.

mod backfill;
mod feed_trim;
pub mod handlers;
mod index_lag;
mod index_propagation;
pub mod ledger;
pub mod mutants;
mod progress;
mod rate_limit;
mod remnant;
pub mod routes;
mod stream_shards;
mod supervisor;
pub mod transactions;
mod ttl;
mod ttl_backfill;

use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ShardAddr, Slot, TableId};
use evenkeel_partition::{Partition, Shard};
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::{
    AskFeed, Delete, FeedState, Finish, Get, PartitionLocation, TakeChanges, Update,
};
use routes::Routes;
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use supervisor::{Shared, see_to};

/// The future of a response.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The transport to partitions on any core, including this one.
pub trait Transport: 'static {
    /// Locates the partition of a table that owns an encoded key.
    fn find<'a>(&'a self, table: TableRef<'a>, key: &'a [u8]) -> Reply<'a, Owner>;

    /// Sends a request to a core. Returns [`WorkerReply::Silent`] after 2 s without a response.
    fn ask<'a>(&'a self, at: ShardAddr, asked: WorkerRequest<'a>) -> Reply<'a, WorkerReply>;
}

/// A table reference. With an id, it does not match a later table of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableRef<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its id, if that is known.
    pub id: Option<TableId>,
}

/// The result of looking up a key's partition.
#[derive(Clone, Debug)]
pub enum Owner {
    /// The partition's location.
    At(Rc<PartitionLocation>),
    /// The table definitely does not exist.
    NoTable,
    /// The owner cannot be determined now.
    Unknown,
}

/// A worker's request to a core.
#[derive(Clone, Debug)]
pub enum WorkerRequest<'a> {
    /// Apply index rows.
    Take(TakeChanges<'a>),
    /// Return the state of a feed.
    Feed(AskFeed),
    /// Apply a transaction decision.
    Finish(Finish<'a>),
    /// Read an item.
    Get(Get<'a>),
    /// Update an item.
    Update(Update<'a>),
    /// Delete an item.
    Delete(Delete<'a>),
    /// Return the wall clock time.
    Clock,
}

/// A core's response.
#[derive(Clone, Debug)]
pub enum WorkerReply {
    /// The index's cursor in the feed.
    Taken(Slot),
    /// The state of a feed.
    Feed(FeedState),
    /// Success.
    Done,
    /// The stored item, if there is one.
    Found(Option<Vec<u8>>),
    /// An item was written.
    Written {
        /// The previous item, if requested and present.
        old: Option<Vec<u8>>,
    },
    /// An item was not written, because its condition does not hold.
    ConditionFailed {
        /// The current item, if requested and present.
        old: Option<Vec<u8>>,
    },
    /// Its wall clock, in nanoseconds since the Unix epoch.
    Clock(u64),
    /// Redirect to another core, with its location if known.
    Elsewhere(Option<Box<PartitionLocation>>),
    /// The table definitely does not exist.
    NoTable,
    /// The request was rejected.
    Refused(RefusalCode),
    /// Timeout: the outcome is unknown.
    Silent,
}

impl WorkerReply {
    /// Describes a response that the caller cannot use, as the predicate of a sentence. Never includes item data.
    fn failure(&self) -> String {
        match self {
            WorkerReply::Refused(code) => format!("rejects the request ({code:?})"),
            WorkerReply::Elsewhere(_) => "has no reachable leader".to_owned(),
            WorkerReply::Silent => "does not answer".to_owned(),
            _ => "gives an unexpected answer".to_owned(),
        }
    }
}

/// Rate limits. Read on each use, because they can change.
pub struct RateLimits {
    /// Item bytes per second that this core reads for index backfills.
    pub refill_bytes_per_second: Box<dyn Fn() -> u64>,
    /// Items per second that this core expires.
    pub expired_per_second: Box<dyn Fn() -> u32>,
    /// Delay between an item's expiry time and its deletion.
    pub expiry_delay: Box<dyn Fn() -> Duration>,
}

/// A core's worker counters since startup, and its current lag.
#[derive(Debug, Default)]
pub struct Counts {
    /// Changes acknowledged by global indexes.
    pub sent: Cell<u64>,
    /// Age of the oldest change not yet in an index, in milliseconds.
    pub lag_ms: Cell<u64>,
    /// Bytes of changes retained for lagging indexes.
    pub unsent_bytes: Cell<u64>,
    /// Items that have expired.
    pub expired: Cell<u64>,
    /// Items read by index backfills.
    pub refilled: Cell<u64>,
    /// Abandoned transactions recovered.
    pub recovered: Cell<u64>,
}

/// Runs the workers of all locally led partitions that need them, for as long as it is polled. `on_global` is
/// called at least once per leader term with each partition of a global table.
pub async fn run_workers<D: Disk, R: Runtime, W: Transport>(
    shard: Rc<Shard<D, R>>,
    client: Rc<W>,
    runtime: R,
    pace: Rc<RateLimits>,
    counts: Rc<Counts>,
    on_global: impl Fn(&Rc<Partition<D, R>>) + Clone + 'static,
) {
    let shared = Shared::new(Routes::new(client), runtime.clone(), pace, counts);
    let (shared, in_flight) = (Rc::new(shared), Rc::new(RefCell::new(HashSet::new())));
    let mut clock = std::pin::pin!(async {
        shard.monitor_clock(async |peer| shared.routes.clock(peer).await).await;
        std::future::pending().await
    });
    loop {
        runtime.yield_if_due().await;
        let Some(partition) = unless(&mut clock, shard.next_work_item()).await else { return };
        let Some(term) = partition.term() else { continue };
        let version = partition.table().map_or(0, |task| task.table.version);
        // A partition may be queued twice, and its replica may have been replaced by another member.
        let errand = (Rc::as_ptr(&partition), term, version);
        if !in_flight.borrow_mut().insert(errand) {
            continue;
        }
        let (shared, in_flight, on_global) = (Rc::clone(&shared), Rc::clone(&in_flight), on_global.clone());
        runtime.spawn(evenkeel_partition::attributed(partition.row().id, async move {
            let announce = async {
                progress::until(|| partition.global().state().is_some()).await;
                on_global(&partition);
                std::future::pending().await
            };
            unless(announce, see_to(&partition, term, version, &shared)).await;
            let was_running = in_flight.borrow_mut().remove(&errand);
            assert!(was_running, "one worker runs per leader term and table version");
        }));
    }
}
