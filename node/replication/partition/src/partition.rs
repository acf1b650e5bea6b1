//! One replica of a partition.
//!
//! It has the write path (`write.rs`) and the read path (`read.rs`). Everything else is a component (`components.rs`).

pub(crate) mod batch;
pub(crate) mod closed_time;
mod components;
pub(crate) mod encoding;
pub(crate) mod entry_size;
pub(crate) mod inline_write;
mod item_format;
pub(crate) mod key_watch;
pub(crate) mod latch;
pub(crate) mod lifecycle;
pub(crate) mod local_index;
pub(crate) mod multi_write;
mod observations;
mod preconditions;
pub(crate) mod read;
mod retry;
pub(crate) mod scan;
pub(crate) mod write;

pub(crate) use components::component;
pub use encoding::Change;
pub use read::{Counts, Page, RangeRequest};
pub(crate) use write::Proposal;
pub use write::{Outcome, Sizes, WriteOptions, Written};

use crate::changelog::cursors::Cursors;
use crate::changelog::features::{ActiveFeatures, FeaturePlan};
use crate::error::{Redirect, Stopped, WriteError};
use crate::format::entry_metadata::EntryMetadata;
use crate::global::ActiveReplication;
use crate::health::Health;
use crate::hub::Hub;
use crate::hub::registry::GroupStatus;
use crate::mutants;
use crate::partition::latch::Latches;
use crate::replication::freshness::Freshness;
use crate::replication::journal::Journal;
use crate::replication::{Backlogs, Group, MemberAddresses, ReplicaEnvironment};
use crate::scrub::ScrubState;
use crate::snapshot::receiver::Fetch;
use crate::snapshot::sender::Pins;
use crate::snapshot::space::ShortageState;
use crate::transactions::locks::Locks;
use crate::vectors::Codes;
use evenkeel_host::{Disk, Mutant, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::system_rows::SystemRange;
use evenkeel_model::{Ballot, Generation, HybridClock, PartitionId, ShardAddr, Slot, Timestamp};
use evenkeel_paxos::{Environment, Input, MemberId, MemberKind, Replica, ReplicaRole, Time, Token};
use evenkeel_storage::{self as storage, ConsistencyPoint, Engine};
use key_watch::KeyWatch;
use lifecycle::Lifecycle;
use observations::Observations;
use std::cell::{Cell, OnceCell, RefCell};
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::Poll;
use std::time::Duration;

/// A stored item's bytes.
pub(crate) type Image = Rc<[u8]>;

/// A replica's role and progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct State {
    pub member: MemberId,
    pub leads: bool,
    /// Whether it holds the lease, and so serves reads.
    pub leased: bool,
    /// The greatest ballot it has promised.
    pub ballot: Ballot,
    /// The last slot that is applied.
    pub applied: Slot,
    /// The last slot of its log.
    pub end: Slot,
    /// The greatest timestamp in its log.
    pub timestamp: Timestamp,
    /// The last consistency point at which a flush has ended here since startup.
    pub point: Option<ConsistencyPoint>,
}

/// One replica of a partition. Its methods may run concurrently on one core.
pub struct Partition<D: Disk, R: Runtime> {
    pub(crate) row: PartitionRow,
    pub(crate) engine: Engine<D, R>,
    pub(crate) hub: Rc<Hub<R>>,
    pub(crate) journal: Rc<Journal<Partition<D, R>>>,
    /// The newest durable write not yet reported to consensus.
    pub(crate) unreported: Cell<Option<Token>>,
    this: Weak<Partition<D, R>>,
    pub(crate) group: RefCell<Group>,
    /// The group's status in the core's registry; `None` if it is not registered.
    pub(crate) status: Cell<Option<GroupStatus>>,
    clock: Cell<HybridClock>,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) observations: Observations,
    pub(crate) freshness: Freshness,
    pub(crate) latches: Latches,
    /// The key range of its system rows.
    pub(crate) system: SystemRange,
    /// The active table features, while it leads.
    pub(crate) features: ActiveFeatures,
    /// Replication to other regions, while it leads.
    pub(crate) regions: ActiveReplication,
    /// Its feed cursors, while it leads.
    pub(crate) cursors: Cursors,
    /// Transaction locks, while it leads.
    pub(crate) locks: Locks,
    fetching: RefCell<Option<Fetch>>,
    shortage: ShortageState,
    comparing: RefCell<ScrubState>,
    pins: Pins<D, R>,
    backlogs: Backlogs<D, R>,
    pub(crate) watches: KeyWatch,
    /// Set only in a vector index.
    codes: OnceCell<Rc<Codes>>,
    /// Requests for items, since it was opened.
    requests: Cell<u64>,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Opens a replica from its recovered log.
    pub(crate) fn open(
        row: PartitionRow,
        engine: Engine<D, R>,
        hub: Rc<Hub<R>>,
        journal: Rc<Journal<Partition<D, R>>>,
        group: Group,
        last_timestamp: Timestamp,
    ) -> Rc<Partition<D, R>> {
        let applied = group.replica.chosen().slot;
        let sole = group.replica.is_sole();
        if let Some(parent) = row.parent {
            hub.lineage.borrow_mut().add(parent, row.id);
        }
        if !sole && !group.is_log_replica() {
            engine.set_entry_cache_bytes(row.id, hub.config.tail_bytes_max);
        }
        let system = SystemRange::of(&row.lower);
        let partition = Rc::new_cyclic(|this| Partition {
            row,
            engine,
            hub,
            journal,
            unreported: Cell::default(),
            this: this.clone(),
            group: RefCell::new(group),
            status: Cell::default(),
            clock: Cell::new(HybridClock::after(last_timestamp)),
            lifecycle: Lifecycle::new(applied),
            observations: Observations::default(),
            freshness: Freshness::default(),
            latches: Latches::default(),
            system,
            features: ActiveFeatures::default(),
            regions: ActiveReplication::default(),
            cursors: Cursors::default(),
            locks: Locks::default(),
            fetching: RefCell::default(),
            shortage: ShortageState::default(),
            comparing: RefCell::default(),
            pins: Pins::default(),
            backlogs: Backlogs::default(),
            watches: KeyWatch::default(),
            codes: OnceCell::new(),
            requests: Cell::default(),
        });
        if partition.kind() == MemberKind::Storage {
            partition.vectors().start(&partition.group.borrow().meta.features);
            partition.transactions().update_reservation(&partition.group.borrow());
        }
        // A group with one member elects itself at once.
        partition.replication().handle_input(if sole { Input::Campaign } else { Input::Tick });
        partition
    }

    pub(crate) fn this(&self) -> Rc<Partition<D, R>> {
        self.this.upgrade().expect("the caller holds a strong reference")
    }

    /// What the partition is: its table, range and generation.
    pub fn row(&self) -> &PartitionRow {
        &self.row
    }

    /// The key range of its system rows.
    pub fn system(&self) -> &SystemRange {
        &self.system
    }

    /// Stops all writes, because the WAL is completely full or the partition was dropped.
    pub(crate) fn halt(&self, refused: &storage::Refused) {
        if !self.mutant_enabled(mutants::HALT_NOT_REPORTED) {
            self.hub.registry.borrow_mut().halted.insert(self.row.id);
        }
        self.lifecycle.halt(WriteError::Refused(refused.clone()));
    }

    pub(crate) fn halt_because(&self, reason: &storage::WalFailed) {
        self.lifecycle.halt(WriteError::Log(reason.clone()));
    }

    /// The error, if it halted because the engine rejected a consensus write.
    pub(crate) fn refused(&self) -> Option<Stopped> {
        match self.lifecycle.halted_by() {
            Some(WriteError::Refused(refused)) => Some(Stopped::Refused { partition: self.row.id, refused }),
            _ => None,
        }
    }

    /// Rejects new requests, and wakes those that wait.
    pub(crate) fn close(&self) {
        self.lifecycle.close();
        self.engine.wake_waiters();
    }

    /// Records whether this member leads now.
    pub(crate) fn leadership_changed(&self, leads: bool) {
        self.lifecycle.set_leading(leads);
        self.engine.wake_waiters();
        if self.status.get().is_some() {
            // The ballot has changed, even if this member was already the leader.
            self.hub.registry.borrow_mut().notify(self.row.id);
        }
    }

    /// Advances the hybrid clock past a timestamp in the log.
    pub(crate) fn observe(&self, timestamp: Timestamp) {
        let mut clock = self.clock.get();
        clock.observe(timestamp);
        self.clock.set(clock);
    }

    /// This member's current role.
    pub fn role(&self) -> ReplicaRole {
        self.group.borrow().replica.role()
    }

    pub fn member(&self) -> MemberId {
        self.group.borrow().replica.member().id
    }

    /// Whether this is a storage replica or a log replica.
    pub fn kind(&self) -> MemberKind {
        self.group.borrow().replica.member().kind
    }

    /// The encoded non-item state as of the last applied entry.
    pub(crate) fn state(&self) -> Rc<[u8]> {
        self.group.borrow().state(!self.mutant_enabled(mutants::TOKENS_LOST_IN_CHECKPOINT))
    }

    pub(crate) fn mutant_enabled(&self, mutant: Mutant) -> bool {
        self.hub.runtime.mutant_enabled(mutant)
    }

    /// Hands leadership over, if this member has it.
    pub fn transfer(&self, to: Option<MemberId>) {
        self.replication().handle_input(Input::Transfer { to });
    }

    /// Hands leadership over, if this member has it and there is another one that can take it; returns whether it did.
    pub fn hand_over(&self) -> bool {
        let to = {
            let group = self.group.borrow();
            group.replica.successor(self.hub.now(), &self.environment(&group.addresses))
        };
        if to.is_some() {
            self.transfer(to);
        }
        to.is_some()
    }

    /// If this member leads, notifies its followers that it is stepping down. They would otherwise wait for it as long
    /// as its core is alive.
    pub(crate) fn release_peers(&self) {
        // A sole member would immediately re-elect itself.
        if !self.group.borrow().replica.is_sole() {
            self.transfer(None);
        }
    }

    /// Hands leadership to a member, if this one has it and the other one could lead at once; returns whether it did.
    /// It declines while that would restart a snapshot transfer, or the other one alone has a full disk.
    pub fn pass_lead(&self, to: MemberId) -> bool {
        let may_lead = !self.catch_up().is_transferring() && {
            let group = self.group.borrow();
            let now = self.hub.now();
            let environment = self.environment(&group.addresses);
            // A member whose drive hangs is up to date in an idle group, but asks for no lease.
            environment.given(to).live(now)
                && group.replica.is_successor(to, now, &environment)
                && !self.is_too_full_to_lead(&group, to)
        };
        if may_lead {
            self.transfer(Some(to));
        }
        may_lead
    }

    /// Whether a member reports a slow drive. Its election would take several of its writes.
    pub fn has_slow_drive(&self, member: MemberId) -> bool {
        let core = self.group.borrow().addresses.core(member);
        core.is_some_and(|core| self.hub.peers.slow_drives.borrow().is_slow(core, self.hub.now()))
    }

    /// Stands for election.
    pub fn campaign(&self) {
        self.replication().handle_input(Input::Campaign);
    }

    /// Whether others have long reported that they reach a leader which this member cannot reach.
    pub fn is_blocked(&self) -> bool {
        self.observations.is_blocked.get()
    }

    /// Whether a chosen swap has removed this member: it may be dropped.
    pub fn is_removed(&self) -> bool {
        self.lifecycle.is_removed()
    }

    /// The known leader and the membership.
    pub fn redirect(&self) -> Redirect {
        let group = self.group.borrow();
        let environment = self.environment(&group.addresses);
        let leader = match group.replica.role() {
            // Its children serve its keys now.
            _ if self.lifecycle.is_split() => None,
            // A leader without a heartbeat for a lease duration is probably gone.
            ReplicaRole::Follower(leader) => leader.filter(|&id| environment.given(id).live(self.hub.now())),
            ReplicaRole::Candidate => None,
            ReplicaRole::Leader => Some(group.replica.member().id),
        };
        Redirect { leader, members: group.addresses.membership(group.replica.configuration()) }
    }

    /// The shard of the leader that last contacted this follower, even if the follower is too far behind to redirect to it.
    pub fn last_leader(&self) -> Option<ShardAddr> {
        let group = self.group.borrow();
        group.addresses.address(group.replica.last_leader()?)
    }

    /// Whether this member knows of an available leader.
    pub fn is_led(&self) -> bool {
        if self.lifecycle.leads() { self.may_read().is_some() } else { self.redirect().leader.is_some() }
    }

    /// The number of this replica's current tenure as leader, if it leads. It changes whenever leadership is lost. Unlike
    /// the [ballot](Self::ballot), it is local: it is not stored, and means nothing to other replicas.
    pub fn tenure(&self) -> Option<u64> {
        if self.lifecycle.leads() { Some(self.lifecycle.tenure()) } else { None }
    }

    /// Waits until this member's leadership equals `leads`. Returns false if the partition closes first.
    pub async fn until_leading(&self, leads: bool) -> bool {
        self.lifecycle.until(|| self.is_closed() || self.lifecycle.leads() == leads).await;
        !self.is_closed()
    }

    /// Waits up to `max_wait` until this member leads, knows the leader, or finds that only others reach it.
    pub async fn until_led(&self, max_wait: Duration) -> Redirect {
        let led = poll_fn(|context| {
            let redirect = self.redirect();
            // A replaced member never learns the leader.
            let has_ended = if self.is_split() {
                self.lifecycle.is_split_finished() || self.is_closed()
            } else {
                self.lifecycle.is_stopped() || self.lifecycle.is_removed()
            };
            if redirect.leader.is_some()
                || has_ended
                || self.group.borrow().leader_reports.is_led_elsewhere(self.hub.now())
            {
                return Poll::Ready(redirect);
            }
            self.lifecycle.await_leader(context.waker());
            Poll::Pending
        });
        self.hub
            .runtime
            .within(max_wait, self.hub.waits.during(crate::Wait::Leader, led))
            .await
            .unwrap_or_else(|| self.redirect())
    }

    /// This replica's role and progress.
    pub fn report(&self) -> State {
        let leased = self.may_read().is_some();
        let group = self.group.borrow();
        State {
            member: group.replica.member().id,
            leads: group.leads(),
            leased,
            ballot: group.replica.promised(),
            applied: self.applied(),
            end: group.replica.end().slot,
            timestamp: self.last_timestamp(),
            point: self.engine.trees().last_consistency_point(self.row.id),
        }
    }

    /// The same for another process, which may act on it: `leased` is [confirmed](Self::confirm_lease).
    pub async fn confirmed_report(&self) -> State {
        let is_confirmed = self.confirm_lease().await.is_ok();
        let state = self.report();
        State { leased: state.leased && is_confirmed, ..state }
    }

    /// Stops all writes after the engine has dropped its records. In-flight writes have an unknown outcome.
    pub(crate) fn retire(&self) {
        self.lifecycle.drain();
        let sole = self.redirect().members.addresses.len() == 1;
        if !sole {
            self.lifecycle.halt(WriteError::Unknown);
        }
    }

    pub fn last_timestamp(&self) -> Timestamp {
        self.engine.last_timestamp(self.row.id)
    }

    /// Whether the partition is about to be dropped.
    pub(crate) fn is_closed(&self) -> bool {
        self.lifecycle.is_closed()
    }

    /// Item requests received since this replica was opened.
    pub fn request_count(&self) -> u64 {
        self.requests.get()
    }

    /// Counts an item request. Only callers of [`Partition::try_get`] do so themselves.
    pub fn count_request(&self) {
        self.requests.set(self.requests.get() + 1);
        self.hub.requests.set(self.hub.requests.get() + 1);
    }

    pub fn applied(&self) -> Slot {
        self.lifecycle.applied()
    }

    pub(crate) fn weak(&self) -> Weak<Partition<D, R>> {
        self.this.clone()
    }

    /// Starts a task whose panics are attributed to this partition.
    #[track_caller]
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.hub.runtime.spawn(storage::attributed(self.row.id, storage::Activity::Replication, task));
    }

    /// The current tenure, or a redirect if this replica does not lead.
    pub(crate) fn leader_tenure(&self) -> Result<u64, Redirect> {
        self.tenure().ok_or_else(|| self.redirect())
    }

    /// Fails with a redirect unless this replica still leads in `tenure`.
    pub(crate) fn check_tenure(&self, tenure: u64) -> Result<(), Redirect> {
        if self.tenure() == Some(tenure) { Ok(()) } else { Err(self.redirect()) }
    }

    pub(crate) fn environment<'a>(&'a self, addresses: &'a MemberAddresses) -> ReplicaEnvironment<'a, R> {
        let row = self.row();
        ReplicaEnvironment {
            hub: &self.hub,
            addresses,
            table: row.table,
            id: row.id,
            generation: row.generation,
        }
    }

    /// The time, if this group needs it: a single-member group has no lease.
    pub(crate) fn now(&self, replica: &Replica) -> Time {
        if replica.is_sole() { Time(0) } else { self.hub.now() }
    }

    /// The known membership version, which increases with each change.
    pub fn members_version(&self) -> u32 {
        self.group.borrow().replica.configuration().version
    }

    /// The greatest ballot that this member has promised: its own while it leads.
    pub fn ballot(&self) -> Ballot {
        self.group.borrow().replica.promised()
    }

    /// Whether it has stopped because of a split. Its children take over shortly.
    pub fn is_split(&self) -> bool {
        self.lifecycle.is_split()
    }

    pub fn is_damaged(&self) -> bool {
        let group = self.group.borrow();
        group.addresses.is_damaged(group.replica.member().id, self.hub.now())
    }

    /// Whether the disk lacked space for the snapshot that this replica needs.
    pub fn is_out_of_space(&self) -> bool {
        self.observations.is_out_of_space.get()
    }

    /// The active table features, while this member leads.
    pub fn table(&self) -> Option<Rc<FeaturePlan>> {
        self.tenure()?;
        self.features.newest()
    }

    /// The problems of this replica's shard.
    pub fn health(&self) -> &Rc<Health> {
        &self.hub.health
    }

    /// The children in a split entry at the end of its log, chosen or not.
    pub fn children_in_log(&self) -> Option<[(PartitionId, Generation); 2]> {
        if let Some(split) = &self.group.borrow().split {
            return Some(split.ids());
        }
        let id = self.row.id;
        let (entry, _) = self.engine.entry(id, self.engine.end(id).slot)?;
        EntryMetadata::split(&entry).filter(|split| split.ends(id)).map(|split| split.ids())
    }

    /// Whether only one storage replica is up and the log replica is running out of space. Such a group is repaired
    /// first.
    pub fn needs_replica(&self) -> bool {
        self.retention().is_backlogged()
    }
}
