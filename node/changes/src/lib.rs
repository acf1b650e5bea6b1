//! Background workers for locally led partitions: global index propagation, backfill, TTL and recovery of abandoned
//! transactions.
//!
//! - [`tend`] runs the workers of each partition that needs them, while it is led here.
//! - [`orders`] and [`transacting`] handle requests from other cores.
//! - [`routes`] sends requests to partitions of other tables.
//!
//! Only the clock monitor is periodic: other tasks wait for changes or for a known deadline.
//!
//! Remote calls go through the [`Way`] trait. This crate knows nothing of sockets, glommio or serialization.

mod behind;
mod filling;
mod followers;
pub mod ledger;
pub mod mistakes;
pub mod orders;
mod pacing;
mod progress;
pub mod routes;
mod seeing;
mod sweeping;
pub mod transacting;
mod trimming;
mod ttl_backfill;

use evenkeel_host::together::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Place, Slot, TableId};
use evenkeel_partition::Shard;
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::{AskFeed, Delete, FeedState, Finish, Get, TakeChanges, Update, Whereabouts};
use routes::Routes;
use seeing::{Shared, see_to};
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// The future of a response.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The transport to partitions on any core, including this one.
pub trait Way: 'static {
    /// Locates the partition of a table that owns an encoded key.
    fn find<'a>(&'a self, table: Named<'a>, key: &'a [u8]) -> Reply<'a, Owner>;

    /// Sends a request to a core. Returns [`Told::Silent`] after 2 s without a response.
    fn ask<'a>(&'a self, at: Place, asked: Asked<'a>) -> Reply<'a, Told>;
}

/// A table reference. With an id, it does not match a later table of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Named<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its id, if that is known.
    pub id: Option<TableId>,
}

/// The result of looking up a key's partition.
#[derive(Clone, Debug)]
pub enum Owner {
    /// The partition's location.
    At(Rc<Whereabouts>),
    /// The table definitely does not exist.
    NoTable,
    /// The owner cannot be determined now.
    Unknown,
}

/// A worker's request to a core.
#[derive(Clone, Debug)]
pub enum Asked<'a> {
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
pub enum Told {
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
    Elsewhere(Option<Box<Whereabouts>>),
    /// The table definitely does not exist.
    NoTable,
    /// The request was rejected.
    Refused(RefusalCode),
    /// Timeout: the outcome is unknown.
    Silent,
}

impl Told {
    /// Describes a response that the caller cannot use, as the predicate of a sentence. Never includes item data.
    fn failure(&self) -> String {
        match self {
            Told::Refused(code) => format!("rejects the request ({code:?})"),
            Told::Elsewhere(_) => "has no reachable leader".to_owned(),
            Told::Silent => "does not answer".to_owned(),
            _ => "gives an unexpected answer".to_owned(),
        }
    }
}

/// Rate limits. Read on each use, because they can change.
pub struct Pace {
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

/// Runs the workers of all locally led partitions that need them, for as long as it is polled.
pub async fn tend<D: Disk, R: Runtime, W: Way>(
    shard: Rc<Shard<D, R>>,
    way: Rc<W>,
    runtime: R,
    pace: Rc<Pace>,
    counts: Rc<Counts>,
) {
    let shared = Shared::new(Routes::new(way), runtime.clone(), pace, counts);
    let (shared, under_way) = (Rc::new(shared), Rc::new(RefCell::new(HashSet::new())));
    let mut clock = std::pin::pin!(async {
        shard.monitor_clock(async |peer| shared.routes.clock(peer).await).await;
        std::future::pending().await
    });
    loop {
        let Some(partition) = unless(&mut clock, shard.next_errand()).await else { return };
        let Some(reign) = partition.reign() else { continue };
        let version = partition.table().map_or(0, |task| task.table.version);
        // A partition may be queued twice, and its replica may have been replaced by another member.
        let errand = (Rc::as_ptr(&partition), reign, version);
        if !under_way.borrow_mut().insert(errand) {
            continue;
        }
        let (shared, under_way) = (Rc::clone(&shared), Rc::clone(&under_way));
        runtime.spawn(evenkeel_partition::attributed(partition.row().id, async move {
            see_to(&partition, reign, version, &shared).await;
            let was_running = under_way.borrow_mut().remove(&errand);
            assert!(was_running, "one worker runs per leader term and table version");
        }));
    }
}
