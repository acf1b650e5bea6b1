//! What follows a partition that is led here, besides answering: its changes go to global indexes, new indexes are filled,
//! items expire, and transactions are finished that their coordinators have left.
//!
//! - [`tend`] hears of each partition that has something to see to, and sees to it for as long as it is led.
//! - [`orders`] and [`transacting`] do what other cores ask of partitions here.
//! - [`routes`] reach partitions of other tables, wherever they are.
//!
//! Only the clock monitor is periodic: other tasks wait for changes, or for a time that they know.
//!
//! This crate reaches others by the trait [`Way`]. It knows no socket, no glommio, and not how messages become bytes.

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

/// What somebody else says, once that is there.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The way to partitions on other cores, and on this one.
pub trait Way: 'static {
    /// Where the partition of a table is that owns an encoded key.
    fn find<'a>(&'a self, table: Named<'a>, key: &'a [u8]) -> Reply<'a, Owner>;

    /// Asks a core. The answer comes within 2 s, or it is [`Told::Silent`].
    fn ask<'a>(&'a self, at: Place, asked: Asked<'a>) -> Reply<'a, Told>;
}

/// A table. With an id it is only the one that has that id, and no later one of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Named<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its id, if that is known.
    pub id: Option<TableId>,
}

/// Who owns a key.
#[derive(Clone, Debug)]
pub enum Owner {
    /// The partition that is there.
    At(Rc<Whereabouts>),
    /// Nobody: there is no such table, and that is sure.
    NoTable,
    /// Nobody can say so now.
    Unknown,
}

/// What a core is asked.
#[derive(Clone, Debug)]
pub enum Asked<'a> {
    /// To take rows of an index.
    Take(TakeChanges<'a>),
    /// About a feed.
    Feed(AskFeed),
    /// To carry out a decision.
    Finish(Finish<'a>),
    /// For an item.
    Get(Get<'a>),
    /// To change an item.
    Update(Update<'a>),
    /// To delete an item.
    Delete(Delete<'a>),
    /// What time it is.
    Clock,
}

/// What a core has answered.
#[derive(Clone, Debug)]
pub enum Told {
    /// An index has a feed up to this slot.
    Taken(Slot),
    /// What there is to say of a feed.
    Feed(FeedState),
    /// It is done.
    Done,
    /// The stored item, if there is one.
    Found(Option<Vec<u8>>),
    /// An item was written.
    Written {
        /// The item before, if it was asked for and there was one.
        old: Option<Vec<u8>>,
    },
    /// An item was not written, because its condition does not hold.
    ConditionFailed {
        /// The item that is there, if it was asked for and there is one.
        old: Option<Vec<u8>>,
    },
    /// Its wall clock, in nanoseconds since the Unix epoch.
    Clock(u64),
    /// Another core has to be asked: this one, if it is known.
    Elsewhere(Option<Box<Whereabouts>>),
    /// There is no such table, and that is sure.
    NoTable,
    /// It is not done.
    Refused(RefusalCode),
    /// There was no answer in time: it may be done or not.
    Silent,
}

impl Told {
    /// Describes an answer that the caller cannot use, as the predicate of a sentence. It never includes item data.
    fn failure(&self) -> String {
        match self {
            Told::Refused(code) => format!("rejects the request ({code:?})"),
            Told::Elsewhere(_) => "has no reachable leader".to_owned(),
            Told::Silent => "does not answer".to_owned(),
            _ => "gives an unexpected answer".to_owned(),
        }
    }
}

/// How fast things may go; asked each time, because it may change.
pub struct Pace {
    /// Bytes of items that this core reads in a second to fill new indexes.
    pub refill_bytes_per_second: Box<dyn Fn() -> u64>,
    /// Items that expire in a second on this core.
    pub expired_per_second: Box<dyn Fn() -> u32>,
    /// How long after its time an item is deleted.
    pub expiry_delay: Box<dyn Fn() -> Duration>,
}

/// What a core has done of all this since it started, and how far it is.
#[derive(Debug, Default)]
pub struct Counts {
    /// Changes that global indexes have taken.
    pub sent: Cell<u64>,
    /// How old the oldest change is that an index lacks, in milliseconds.
    pub lag_ms: Cell<u64>,
    /// Bytes of changes that are kept for indexes that lack them.
    pub unsent_bytes: Cell<u64>,
    /// Items that have expired.
    pub expired: Cell<u64>,
    /// Items that were read for new indexes.
    pub refilled: Cell<u64>,
    /// Transactions that were finished in the place of their coordinators.
    pub recovered: Cell<u64>,
}

/// Sees to all partitions that are led here and have something to see to, for as long as it is polled.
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
        // A partition may be named again, and another member of its group may have taken its place.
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
