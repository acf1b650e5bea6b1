//! Keeps a map of all tables and partitions true, on each core that answers look-ups or holds the catalogue.
//!
//! | what | who knows | how the map learns it |
//! |---|---|---|
//! | which tables, partitions, nodes and users there are | the catalogue | from the copy on this core (`copy.rs`), or else from cores that have one (`holders.rs`) |
//! | where the members of a partition are, and who leads | its leader | each node is asked what it leads (`words.rs`), and says what all its cores have noted (`led.rs`) |
//! | what this core has missed of that | other maps | hashes are compared (`words.rs`) |
//!
//! All of this goes on at a constant rate, whether there are news or not. See `docs/internals/metadata.md`.

mod copy;
mod holders;
mod led;
mod words;

pub use led::LedGroups;

use crate::members::{CallError, Reply};
use crate::nodes::Nodes;
use evenkeel_host::together::{all, unless};
use evenkeel_host::{Disk, Runtime};
use evenkeel_metadata::Map;
use evenkeel_model::{NodeId, Place, Slot};
use evenkeel_partition::Partition;
use evenkeel_wire::message::{AskLed, CompareMaps, Led, MapPart, MapsCompared, NodeAddress, Whereabouts};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use words::Heard;

/// The way to the maps and groups of other cores. Each answer comes within a limited time, or is an error.
pub trait Sources {
    /// Asks a core what differs from its map. Nobody learns from himself: if `at` is this core, that is an error.
    fn compare<'a>(&'a self, at: Place, question: &'a CompareMaps) -> Reply<'a, MapsCompared>;

    /// Asks a node what it leads.
    fn led(&self, at: Place, question: AskLed) -> Reply<'_, Led>;

    /// The slot up to which the leader of the catalogue has applied it: a strong `Range` of one row of partition 0.
    /// Whoever had to look for the leader tells [`Nodes::hear_of_holder`] where it is.
    fn latest(&self) -> Reply<'_, Slot>;
}

/// What has come into a map since the start, beside the rows of the catalogue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeeperCounts {
    /// Changes of members and leaders that leaders have told.
    pub words: u64,
    /// Entries that differed from other maps and were put right.
    pub mended: u64,
}

/// A map, and what keeps it true.
pub struct Keeper<R: Runtime> {
    runtime: R,
    sources: Rc<dyn Sources>,
    nodes: Rc<Nodes>,
    map: RefCell<Map>,
    /// The slots of the catalogue as of which the rows and the routes of the map hold; 0 as long as some are missing.
    as_of: Cell<[Slot; 2]>,
    /// Somebody waits until the map holds as of this slot.
    wanted: Cell<Slot>,
    is_closed: Cell<bool>,
    /// Told whenever something has changed that stands above. Those who wait wake in the order in which they came, so
    /// that a simulated run repeats itself.
    changes: Notify,
    /// How often the leader of the catalogue was asked how far it is.
    asked: Cell<u64>,
    /// Its last answer, with its number.
    latest: Mutex<(u64, Result<Slot, CallError>)>,
    /// Where the catalogue is, by the word of its leader.
    catalogue: RefCell<Option<Whereabouts>>,
    /// Where nodes are, by the rows of the map.
    addresses: RefCell<Vec<NodeAddress>>,
    heard: RefCell<HashMap<NodeId, Heard>>,
    counts: Cell<KeeperCounts>,
}

impl<R: Runtime> Keeper<R> {
    /// A keeper with an empty map; [`Keeper::run`] fills it.
    pub fn new(runtime: R, sources: Rc<dyn Sources>, nodes: Rc<Nodes>) -> Keeper<R> {
        Keeper {
            runtime,
            sources,
            nodes,
            map: RefCell::new(Map::new()),
            as_of: Cell::default(),
            wanted: Cell::default(),
            is_closed: Cell::default(),
            changes: Notify::new(),
            asked: Cell::default(),
            latest: Mutex::new((0, Ok(Slot(0)))),
            catalogue: RefCell::default(),
            addresses: RefCell::default(),
            heard: RefCell::default(),
            counts: Cell::default(),
        }
    }

    /// Keeps the map true until [`Keeper::close`]. `copy` yields the member of partition 0 on this core, if there is
    /// one now.
    pub async fn run<D: Disk>(&self, copy: impl Fn() -> Option<Rc<Partition<D, R>>>) {
        let work: [Pin<Box<dyn Future<Output = ()> + '_>>; 3] =
            [Box::pin(self.follow(&copy)), Box::pin(self.hear_leaders()), Box::pin(self.compare_words())];
        unless(self.until(|| self.is_closed.get()), all(work)).await;
    }

    /// Lets the map be as it is from now on.
    pub fn close(&self) {
        self.is_closed.set(true);
        self.changed();
    }

    /// Whether the map has every table and partition, as of some slot of the catalogue.
    pub fn is_whole(&self) -> bool {
        self.slot() > Slot(0)
    }

    /// The slot of the catalogue as of which the map holds; 0 as long as it is not whole.
    pub fn slot(&self) -> Slot {
        let [rows, routes] = self.as_of.get();
        rows.min(routes)
    }

    /// Reads the map; nothing may be awaited meanwhile.
    pub fn read<T>(&self, read: impl FnOnce(&Map) -> T) -> T {
        read(&self.map.borrow())
    }

    /// Waits until the map has all that the catalogue had when this was called. All who wait share one question. While
    /// nobody can tell, this does not end, so callers limit the time.
    ///
    /// # Errors
    /// The leader of the catalogue does not answer, or the keeper was closed.
    pub async fn until_sure(&self) -> Result<(), CallError> {
        let asked = self.asked.get();
        let mut latest = self.latest.lock().await;
        if latest.0 <= asked {
            // The question before this one may have been answered before the caller came.
            self.asked.set(self.asked.get() + 1);
            *latest = (self.asked.get(), self.sources.latest().await);
        }
        let slot = latest.1.clone()?;
        drop(latest);
        self.wanted.set(self.wanted.get().max(slot));
        self.changed();
        self.until(|| self.slot() >= slot || self.is_closed.get()).await;
        if self.slot() >= slot {
            return Ok(());
        }
        let place = self.holders().first().copied().unwrap_or_default();
        Err(CallError::Unreachable { place, reason: "this core no longer follows the catalogue".to_owned() })
    }

    /// Answers another keeper, who has given this much time for it. A question that waits is answered once something
    /// differs, or after half of that time. The slot is 0 as long as this map is not whole: then the answer means
    /// nothing.
    pub async fn compare(&self, question: &CompareMaps, patience: Duration) -> MapsCompared {
        let answer = || self.map.borrow().compare(question, self.slot());
        let differing = async {
            loop {
                let changed = self.changes.notified();
                let answer = answer();
                let differs = !answer.told.is_empty() || !answer.differing.is_empty();
                if !question.waits || differs || self.is_closed.get() {
                    return answer;
                }
                changed.await;
            }
        };
        self.runtime.within(patience / 2, differing).await.unwrap_or_else(answer)
    }

    /// What has come in since the start.
    pub fn counts(&self) -> KeeperCounts {
        self.counts.get()
    }

    /// Follows the copy of the catalogue on this core while it can be read, and others at all other times.
    async fn follow<D: Disk>(&self, copy: &impl Fn() -> Option<Rc<Partition<D, R>>>) {
        // A copy that is behind the map has nothing to tell.
        let readable = || copy().filter(|copy| copy.shows_content() && copy.applied() >= self.slot());
        loop {
            match readable() {
                Some(copy) => self.follow_copy(&copy).await,
                None => self.follow_holders(|| readable().is_some()).await,
            }
        }
    }

    /// Waits until something holds that depends on this keeper alone.
    async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.changes.notified();
            if holds() {
                return;
            }
            changed.await;
        }
    }

    fn changed(&self) {
        self.changes.notify_waiters();
    }

    /// The slot of the catalogue as of which a part of the map holds. The words of leaders depend on none.
    fn as_of(&self, part: MapPart) -> Slot {
        let [rows, routes] = self.as_of.get();
        match part {
            MapPart::Rows => rows,
            MapPart::Routes => routes,
            MapPart::Words => Slot(0),
        }
    }

    /// Takes note that a part of the map holds as of a slot.
    fn hold(&self, part: MapPart, slot: Slot) {
        let [rows, routes] = self.as_of.get();
        self.as_of.set(match part {
            MapPart::Rows => [slot, routes],
            MapPart::Routes => [rows, slot],
            MapPart::Words => [rows, routes],
        });
        self.changed();
    }
}
