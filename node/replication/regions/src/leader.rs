//! Supervises the workers of each global table's partition that is led on this core.

use crate::feed::Feed;
use crate::follower::Follower;
use crate::merges::Merges;
use crate::pipeline::Pipeline;
use crate::remote::{Environment, RegionLimits};
use crate::resync::Resync;
use crate::shared::Core;
use crate::signal::Signal;
use crate::{Counts, RequestError};
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use evenkeel_partition::{Activity, Partition, WriteError, attributed};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// One core's replication to other regions. It has no task or timer without global tables.
pub struct Replicator<D: Disk, R: Runtime> {
    core: Rc<Core<R>>,
    leaders: RefCell<SortedMap<PartitionId, Weak<Leader<D, R>>>>,
}

impl<D: Disk, R: Runtime> Replicator<D, R> {
    pub fn new(runtime: R, environment: Box<dyn Environment>) -> Self {
        let core = Core { runtime, environment, counts: Counts::default(), regions: RefCell::default() };
        Replicator { core: Rc::new(core), leaders: RefCell::default() }
    }

    pub fn counts(&self) -> &Counts {
        &self.core.counts
    }

    /// Memory reserved for batches and comparisons in flight.
    pub fn buffered_bytes(&self) -> u64 {
        let regions = self.core.regions.borrow();
        regions.values().filter_map(Weak::upgrade).map(|limits| limits.used_bytes() as u64).sum()
    }

    /// Starts the workers of a partition for the rest of its tenure, unless they are running.
    pub fn start(self: &Rc<Self>, partition: &Rc<Partition<D, R>>) {
        if partition.is_held_back(Activity::Regions) {
            return;
        }
        let Some(tenure) = partition.tenure().filter(|_| self.leader(partition).is_err()) else { return };
        let core = Rc::clone(&self.core);
        let id = partition.row().id;
        let partition = Rc::clone(partition);
        let (followers, merges, tombstones, applied) = Default::default();
        let leader = Rc::new(Leader { core, partition, tenure, followers, merges, tombstones, applied });
        self.leaders.borrow_mut().insert(id, Rc::downgrade(&leader));
        let replicator = Rc::clone(self);
        self.core.runtime.spawn(attributed(id, Activity::Regions, async move {
            unless(leader.partition.changelog().until_outdated(tenure, u64::MAX), leader.supervise()).await;
            let mut leaders = replicator.leaders.borrow_mut();
            if leaders.get(&id).is_some_and(|current| current.as_ptr() == Rc::as_ptr(&leader)) {
                leaders.remove(&id);
            }
        }));
    }

    /// The running workers of a partition.
    ///
    /// # Errors
    /// It is not led here, is not global, or its workers are about to start.
    pub fn leader(&self, partition: &Partition<D, R>) -> Result<Rc<Leader<D, R>>, RequestError> {
        let tenure = partition.tenure().ok_or_else(|| WriteError::from(partition.redirect()))?;
        partition.global().state().filter(|_| !partition.is_deleted()).ok_or(RequestError::NotGlobal)?;
        let leader = self.leaders.borrow().get(&partition.row().id).and_then(Weak::upgrade);
        let leader = leader.filter(|leader| {
            leader.tenure == tenure && std::ptr::eq(Rc::as_ptr(&leader.partition), partition)
        });
        leader.ok_or(RequestError::Starting)
    }
}

/// A global table's partition during one tenure.
pub struct Leader<D: Disk, R: Runtime> {
    pub(crate) core: Rc<Core<R>>,
    pub(crate) partition: Rc<Partition<D, R>>,
    pub(crate) tenure: u64,
    /// In the order of the configured peers.
    pub(crate) followers: RefCell<Vec<Rc<Follower<D, R>>>>,
    pub(crate) merges: Merges,
    /// The last count of tombstones.
    pub(crate) tombstones: Cell<u64>,
    /// Notified when entries are applied.
    pub(crate) applied: Signal,
}

impl<D: Disk, R: Runtime> Leader<D, R> {
    /// Runs the workers until the partition closes or its table is deleted.
    async fn supervise(&self) {
        let mut workers = FuturesUnordered::from_iter([self.purge().boxed_local()]);
        while !self.partition.is_deleted() {
            let applied = self.partition.applied();
            workers.extend(self.update_followers().into_iter().map(|new| run_workers(new).boxed_local()));
            self.applied.notify();
            for follower in self.followers.borrow().iter() {
                follower.applied.notify();
            }
            unless(self.partition.until_changed(applied), workers.by_ref().count()).await;
            if self.partition.applied() == applied {
                return;
            }
        }
    }

    /// Replaces the followers whose epoch or round has ended. Returns the new ones.
    fn update_followers(&self) -> Vec<Rc<Follower<D, R>>> {
        let mut followers = self.followers.borrow_mut();
        let mut new = Vec::new();
        let Some(state) = self.partition.global().state() else { return new };
        let is_same_table = followers.iter().all(|one| one.address.table == state.config.global_table);
        if is_same_table && state.links().eq(followers.iter().map(|follower| follower.link)) {
            return new;
        }
        let mut old = std::mem::take(&mut *followers);
        for (link, peer) in state.links().zip(&state.config.peers) {
            match old.iter().position(|follower| is_same_table && follower.link.peer == link.peer) {
                Some(index) if old[index].link == link => followers.push(old.remove(index)),
                previous => {
                    let follower =
                        Rc::new(Follower::new(&self.core, &self.partition, self.tenure, &state, peer));
                    if let Some(index) = previous {
                        follower.notes.swap(&old[index].notes);
                    }
                    followers.push(Rc::clone(&follower));
                    new.push(follower);
                }
            }
        }
        assert!(state.links().eq(followers.iter().map(|one| one.link)), "each link has one follower");
        for follower in &old {
            follower.stop();
        }
        new
    }
}

/// Runs the workers until [`Follower::stop`].
pub(crate) async fn run_workers<D: Disk, R: Runtime>(follower: Rc<Follower<D, R>>) {
    let runtime = &follower.core.runtime;
    let backoff_max = follower.core.settings().intervals(1);
    let RegionLimits { feed, resync, probes, .. } = &*follower.limits;
    let [error, other] = &follower.errors;
    let feed = Pipeline { source: Feed::new(&follower), runtime, budget: feed, probes, backoff_max, error };
    let resync =
        Pipeline { source: Resync(&follower), runtime, budget: resync, probes, backoff_max, error: other };
    let workers: [LocalBoxFuture<'_, ()>; 5] = [
        feed.run().boxed_local(),
        resync.run().boxed_local(),
        follower.send_tombstones_ahead().boxed_local(),
        follower.verify().boxed_local(),
        follower.save_progress().boxed_local(),
    ];
    let mut workers = FuturesUnordered::from_iter(workers);
    unless(follower.changed.until(|| follower.is_stopped.get()), workers.next()).await;
}
