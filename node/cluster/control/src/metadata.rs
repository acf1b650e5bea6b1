//! Keeps the map of all tables and partitions current on each core that serves lookups or hosts the catalogue.
//!
//! | data | source | mechanism |
//! |---|---|---|
//! | tables, partitions, nodes and users | the catalogue | the local replica (`local_catalogue.rs`), or else remote ones (`remote_catalogue.rs`) |
//! | a partition's members and leader | its leader | each node is polled (`route_updates.rs`) for the groups its cores lead (`led_groups.rs`) |
//! | missed route updates | other maps | hash comparison (`route_updates.rs`) |
//!
//! All of this runs at a constant rate, whether or not anything changes. See `docs/internals/control-plane.md#metadata`.

mod led_groups;
mod local_catalogue;
mod remote_catalogue;
mod route_updates;

pub use led_groups::LedGroups;

use crate::members::{CallError, Reply};
use crate::nodes::Nodes;
use evenkeel_host::join::{all, unless};
use evenkeel_host::{Disk, Runtime};
use evenkeel_metadata::Map;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, ShardAddr, Slot};
use evenkeel_partition::Partition;
use evenkeel_wire::message::{
    AskLed, CompareMaps, LedResponse, MapPart, MapsCompared, NodeAddress, PartitionLocation,
};
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};

/// The RPC client for the maps and groups of other cores. Each call resolves or fails within a bounded time.
pub trait Sources {
    /// Requests the differences from a core's map. Fails if `at` is this core.
    fn compare<'a>(&'a self, at: ShardAddr, query: &'a CompareMaps) -> Reply<'a, Compared>;

    /// Polls a node for the groups it leads.
    fn led(&self, at: ShardAddr, query: AskLed) -> Reply<'_, LedResponse>;

    /// The catalogue leader's applied slot, from a strong one-row `Range` on partition 0. An implementation that had to
    /// search for the leader passes its address to [`Nodes::record_holder`].
    fn latest(&self) -> Reply<'_, Slot>;
}

/// A map's response to a comparison.
pub struct Compared {
    pub differences: MapsCompared,
    /// Whether that map does not follow a fresh local replica. Maps that could vouch for each other would stay fresh
    /// forever.
    pub is_stale: bool,
}

/// Map updates since startup, excluding catalogue rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MapUpdateCounts {
    /// Membership and leader changes reported by leaders.
    pub words: u64,
    /// Entries repaired by comparison with other maps.
    pub repaired: u64,
}

/// The position reached in a node's route updates.
#[derive(Clone, Copy, Default)]
struct NodeCursor {
    incarnation: u64,
    next: AskLed,
}

/// Owns a map and keeps it current.
pub struct MapUpdater<R: Runtime> {
    runtime: R,
    sources: Rc<dyn Sources>,
    nodes: Rc<Nodes>,
    map: RefCell<Map>,
    /// The catalogue slots that the map's rows and routes reflect; 0 while incomplete.
    as_of: Cell<[Slot; 2]>,
    /// Until when the local replica vouches for the map.
    local_until_ns: Cell<u64>,
    /// Until when a remote one does.
    remote_until_ns: Cell<u64>,
    /// The slot that a caller is waiting for the map to reach.
    wanted: Cell<Slot>,
    is_closed: Cell<bool>,
    /// Notified whenever a field above changes. Waiters wake in FIFO order, which keeps simulations deterministic.
    changes: Notify,
    /// The number of queries for the catalogue leader's applied slot.
    queries: Cell<u64>,
    /// The last response, with its sequence number.
    latest: Mutex<(u64, Result<Slot, CallError>)>,
    /// The catalogue's location, as reported by its leader.
    catalogue: RefCell<Option<PartitionLocation>>,
    /// Node addresses from the map's rows.
    addresses: RefCell<Vec<NodeAddress>>,
    cursors: RefCell<SortedMap<NodeId, NodeCursor>>,
    counts: Cell<MapUpdateCounts>,
}

impl<R: Runtime> MapUpdater<R> {
    /// Starts with an empty map; [`MapUpdater::run`] fills it.
    pub fn new(runtime: R, sources: Rc<dyn Sources>, nodes: Rc<Nodes>) -> MapUpdater<R> {
        MapUpdater {
            runtime,
            sources,
            nodes,
            map: RefCell::new(Map::new()),
            as_of: Cell::default(),
            local_until_ns: Cell::default(),
            remote_until_ns: Cell::default(),
            wanted: Cell::default(),
            is_closed: Cell::default(),
            changes: Notify::new(),
            queries: Cell::default(),
            latest: Mutex::new((0, Ok(Slot(0)))),
            catalogue: RefCell::default(),
            addresses: RefCell::default(),
            cursors: RefCell::default(),
            counts: Cell::default(),
        }
    }

    /// Updates the map until [`MapUpdater::close`]. `copy` returns this core's current replica of partition 0, if any.
    pub async fn run<D: Disk>(&self, copy: impl Fn() -> Option<Rc<Partition<D, R>>>) {
        let work: [Pin<Box<dyn Future<Output = ()> + '_>>; 3] = [
            Box::pin(self.follow(&copy)),
            Box::pin(self.poll_leaders()),
            Box::pin(self.compare_route_versions()),
        ];
        unless(self.until(|| self.is_closed.get()), all(work)).await;
    }

    /// Stops updating the map.
    pub fn close(&self) {
        self.is_closed.set(true);
        self.changed();
    }

    /// Whether the map has every table and partition, as of some slot of the catalogue.
    pub fn is_whole(&self) -> bool {
        self.slot() > Slot(0)
    }

    /// The catalogue slot that the map reflects; 0 while it is incomplete.
    pub fn slot(&self) -> Slot {
        let [rows, routes] = self.as_of.get();
        rows.min(routes)
    }

    /// Whether no fresh catalogue replica has recently vouched for the map.
    #[inline]
    pub fn is_stale(&self, now_ns: u64) -> bool {
        now_ns >= self.local_until_ns.get().max(self.remote_until_ns.get())
    }

    /// Reads the map; nothing may be awaited meanwhile.
    pub fn read<T>(&self, read: impl FnOnce(&Map) -> T) -> T {
        read(&self.map.borrow())
    }

    /// Waits until the map has everything that the catalogue had at the time of the call. Concurrent waiters share one
    /// query. Blocks while no source is available, so callers need a timeout.
    ///
    /// # Errors
    /// The catalogue leader does not respond, or the updater was closed.
    pub async fn until_current(&self) -> Result<(), CallError> {
        let queries = self.queries.get();
        let mut latest = self.latest.lock().await;
        if latest.0 <= queries {
            // The previous query may have been answered before this call began.
            self.queries.set(self.queries.get() + 1);
            *latest = (self.queries.get(), self.sources.latest().await);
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

    /// Serves another updater's comparison within its timeout. A long poll returns on the first difference or after
    /// half the timeout. While this map is incomplete, the slot is 0 and the response must be ignored.
    pub async fn compare(&self, query: &CompareMaps, max_wait: Duration) -> Compared {
        let reply = || self.map.borrow().compare(query, self.slot());
        let differing = async {
            loop {
                let changed = self.changes.notified();
                let reply = reply();
                let differs = !reply.told.is_empty() || !reply.differing.is_empty();
                if !query.waits || differs || self.is_closed.get() {
                    return reply;
                }
                changed.await;
            }
        };
        let differences = self.runtime.within(max_wait / 2, differing).await.unwrap_or_else(reply);
        Compared { differences, is_stale: self.runtime.now_ns() >= self.local_until_ns.get() }
    }

    /// The update counts since startup.
    pub fn counts(&self) -> MapUpdateCounts {
        self.counts.get()
    }

    /// Follows the local catalogue replica while it is fresh, and remote ones otherwise. A map that stayed with a stale
    /// replica would miss new tables and revoked permissions.
    async fn follow<D: Disk>(&self, copy: &impl Fn() -> Option<Rc<Partition<D, R>>>) {
        let has_followed = Cell::new(false);
        let is_useful = |copy: &Rc<Partition<D, R>>| {
            // A stale replica is the only source of a node that starts in isolation. An empty one is about to be written.
            let is_first_source = !self.is_whole() && (copy.applied() > Slot(0) || !has_followed.get());
            // A replica that lags the map is of no use.
            copy.serves_eventual()
                && copy.applied() >= self.slot()
                && (is_first_source || !copy.is_stale(self.runtime.now_ns()))
        };
        let readable = || copy().filter(is_useful);
        loop {
            match readable() {
                Some(copy) => {
                    has_followed.set(true);
                    self.follow_local(&copy).await;
                }
                None => self.follow_remote(|| readable().is_some()).await,
            }
        }
    }

    /// Waits for a condition that depends only on this updater.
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

    /// The catalogue slot that a part of the map reflects. Route updates from leaders have none.
    fn as_of(&self, part: MapPart) -> Slot {
        let [rows, routes] = self.as_of.get();
        match part {
            MapPart::Rows => rows,
            MapPart::Routes => routes,
            MapPart::Words => Slot(0),
        }
    }

    /// Records that a part of the map reflects a slot.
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
