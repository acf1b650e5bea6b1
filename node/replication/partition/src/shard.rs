//! A shard: owns a core's replicas, dispatches their messages and runs their timers.

pub(crate) mod broken;
mod epoch;
pub(crate) mod failures;
pub(crate) mod load;
mod lost_quorum;
pub(crate) mod quarantine;
pub(crate) mod recovery;
pub(crate) mod replacement;
pub(crate) mod restore;

use crate::error::{CreateError, OpenError, Stopped};
use crate::format::membership::{BootstrapRecord, Membership};
use crate::health::Job;
use crate::hub::steps::Cost;
use crate::hub::witness::{WalReport, Witness};
use crate::hub::{CoreConfig, Hub};
use crate::message::{CoreMessage, GroupMessage};
use crate::mutants;
use crate::partition::Partition;
use crate::replication::journal::Journal;
use crate::scrub::repair::run_repairs;
use crate::shard::broken::BrokenState;
use crate::shard::recovery::parse_row;
use crate::shard::restore::Restores;
use crate::split::children::cut;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::{IndirectSort, SortedSet};
use evenkeel_model::{Generation, NodeId, PartitionId, ReplicaDescriptor, ShardAddr};
use evenkeel_paxos::{Member, MemberId, MemberKind, Time};
use evenkeel_storage::{
    Activity, AdoptError, Attribution, CheckpointError, Engine, EngineStatistics, FlushCounts, Fullness,
    PartitionError, RecoveredPartition, Recovery, ScrubCounts,
};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::Poll;
use std::time::Duration;

/// The member of a single-member group.
const SOLE_MEMBER: Member = Member { id: MemberId(1), kind: MemberKind::Storage };

/// Pause before checkpoints that failed are tried again.
const CHECKPOINT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Sleep between batches of group ticks.
const TURN_PAUSE: Duration = Duration::from_micros(20);

/// The partitions that share one engine, on one core.
pub struct Shard<D: Disk, R: Runtime> {
    pub(crate) core: Rc<Inner<D, R>>,
}

pub(crate) struct Inner<D: Disk, R: Runtime> {
    pub engine: Engine<D, R>,
    pub hub: Rc<Hub<R>>,
    pub journal: Rc<Journal<Partition<D, R>>>,
    pub partitions: RefCell<FxHashMap<PartitionId, Rc<Partition<D, R>>>>,
    /// Replicas that do not participate in their groups.
    pub broken: RefCell<FxHashMap<PartitionId, BrokenState>>,
    /// Partitions whose local replicas have rejected a new member, and may have missed their own replacement.
    pub doubted: RefCell<BTreeSet<PartitionId>>,
    /// Partitions from this id on were created after this start, if that is known.
    pub first_new: Cell<Option<PartitionId>>,
    /// Recently dropped partitions, whose create commands may still be in flight.
    pub dropped: RefCell<SortedSet<(PartitionId, Generation)>>,
    /// Restores in progress.
    pub restores: Restores,
    /// The last frame that became durable, and when this was first noticed.
    progress: Cell<(u64, Time)>,
}

impl<D: Disk, R: Runtime> Drop for Shard<D, R> {
    fn drop(&mut self) {
        self.core.journal.close();
        self.core.hub.timers.close();
        self.core.engine.stop_checkpoints();
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Opens the partitions that recovery found.
    ///
    /// # Errors
    /// If the recorded description of a partition is malformed: the log is of another version, or wrong.
    pub fn open(
        engine: Engine<D, R>,
        runtime: R,
        config: CoreConfig,
        recovery: &Recovery,
    ) -> Result<Shard<D, R>, OpenError> {
        // With an empty WAL in its first epoch, the core has never granted a lease.
        let unclean = recovery.frames > 0 || config.epoch > 0;
        let incarnation = epoch::enter(&engine, &runtime, config.epoch, recovery.incarnation);
        let witness = Witness::new(engine.session(), !unclean, &engine.memo());
        let hub = Rc::new(Hub::new(runtime.clone(), config, incarnation, unclean, witness));
        let journal = Journal::new();
        let waits = Rc::clone(&hub.waits);
        let clock = runtime.clone();
        runtime
            .spawn(journal.clone().run(move |proposed_ns| waits.record_durable(proposed_ns, clock.now_ns())));
        let progress = Cell::new((0, hub.now()));
        let core = Inner {
            engine,
            hub,
            journal,
            partitions: RefCell::default(),
            broken: RefCell::default(),
            doubted: RefCell::default(),
            first_new: Cell::default(),
            dropped: RefCell::default(),
            restores: Restores::default(),
            progress,
        };
        let shard = Shard { core: Rc::new(core) };
        let due = shard.core.engine.finish_recovery(recovery);
        for found in &recovery.partitions {
            let _attribution = Attribution::enter(found.id, Activity::Replication);
            if shard.is_quarantined(found.id) {
                shard.core.isolate(found);
                continue;
            }
            if found.missing.is_some() && !runtime.mutant_enabled(mutants::LOST_RECORDS_IGNORED) {
                let broken = BrokenState::new(found.clone(), shard.core.describe(found));
                shard.core.broken.borrow_mut().insert(found.id, broken);
                continue;
            }
            let partition = shard.core.reopen(found, true);
            shard.core.admit(partition.map_err(|fault| OpenError::from((found.id, fault)))?);
        }
        runtime.spawn(run_timers(Rc::downgrade(&shard.core), shard.core.hub.clone()));
        let core = Rc::downgrade(&shard.core);
        let partition = move |id| core.upgrade()?.partitions.borrow().get(&id).cloned();
        runtime.spawn(run_repairs(shard.core.engine.clone(), partition));
        runtime.spawn(run_checkpoints(
            Rc::downgrade(&shard.core),
            shard.core.engine.clone(),
            runtime.clone(),
            due,
        ));
        Ok(shard)
    }

    fn partition(&self, id: PartitionId, generation: Generation) -> Option<Rc<Partition<D, R>>> {
        self.core.partition(id, generation)
    }

    /// The partition, if it is here under this generation and not being dropped.
    pub fn serving(&self, id: PartitionId, generation: Generation) -> Option<Rc<Partition<D, R>>> {
        self.partition(id, generation).filter(|partition| !partition.is_closed())
    }

    /// The partitions that are here and not being dropped, by id.
    pub fn partitions(&self) -> Vec<Rc<Partition<D, R>>> {
        let mut partitions = self.core.all();
        partitions.retain(|partition| !partition.is_closed());
        partitions
    }

    pub fn partition_count(&self) -> usize {
        self.core.partitions.borrow().len()
    }

    /// Whether the disk is so full that it takes only deletions.
    pub fn is_disk_full(&self) -> bool {
        self.core.engine.is_disk_full()
    }

    /// The format version of this core's WAL.
    pub fn log_version(&self) -> u16 {
        self.core.engine.log_version()
    }

    /// The oldest data key that this core's files need; `None` without encryption.
    pub fn oldest_key_id(&self) -> Option<u32> {
        self.core.engine.key_rotation().oldest_key_id()
    }

    /// Permanently upgrades the WAL to the latest format version.
    ///
    /// # Errors
    /// Those of [`Engine::adopt_log_version`].
    pub async fn adopt_log_version(&self) -> Result<(), AdoptError> {
        self.core.engine.adopt_log_version().await
    }

    /// Waits until conditions and updates of this length may be validated. The turn lasts until the next await.
    pub async fn take_turn_for_program(&self, bytes: usize) {
        self.core.hub.take_turn(Cost::of_program(bytes)).await;
    }

    pub fn statistics(&self) -> EngineStatistics {
        self.core.engine.statistics()
    }

    /// Flush and checkpoint counters.
    pub fn checkpoints(&self) -> FlushCounts {
        self.core.engine.flush_counts()
    }

    pub fn scrub_counts(&self) -> ScrubCounts {
        self.core.engine.scrubber().scrub_counts()
    }

    /// How often the clock of the leases was found to have missed time.
    pub fn pause_count(&self) -> u64 {
        self.core.hub.peers.pause_count()
    }

    /// How many requests to confirm its leases this core has sent.
    pub fn confirmation_count(&self) -> u64 {
        self.core.hub.peers.confirmation_count()
    }

    /// The elections that replicas here have won.
    pub fn leader_changes(&self) -> crate::LeaderChanges {
        *self.core.hub.leader_changes.borrow()
    }

    /// How many snapshots replicas here have received and installed.
    pub fn snapshots_installed(&self) -> u64 {
        self.transfer_counts().installed
    }

    /// The counters of catch-up and snapshot transfers.
    pub fn transfer_counts(&self) -> crate::TransferCounts {
        self.core.hub.transfers.counts()
    }

    pub fn receive(&self, from: ShardAddr, message: CoreMessage) {
        self.core.receive(from, message);
    }

    /// Creates a single-replica partition from its stored catalogue row; durable on return. Does nothing if this
    /// generation already exists.
    pub async fn create(&self, id: PartitionId, stored_row: &[u8]) -> Result<(), CreateError> {
        let Member { id: member, kind } = SOLE_MEMBER;
        let descriptor = ReplicaDescriptor { member, kind, place: self.core.hub.config.place };
        self.create_member(id, stored_row, &[descriptor], SOLE_MEMBER).await
    }

    /// Creates a replica: an initial member, or one that a later swap will admit. Durable on return. Does nothing if it
    /// already exists in this generation, or a later member or a descendant does. If the shard still has a replaced
    /// member's data, the new replica reuses it.
    pub async fn create_member(
        &self,
        id: PartitionId,
        stored_row: &[u8],
        initial_members: &[ReplicaDescriptor],
        member: Member,
    ) -> Result<(), CreateError> {
        let row = parse_row(stored_row).map_err(|fault| CreateError::from((id, fault)))?;
        if row.id != id {
            return Err(CreateError::Row {
                partition: id,
                reason: format!("it describes partition {}", row.id),
            });
        }
        if self.core.engine.is_held_back(id, Activity::Replication) {
            return Err(CreateError::Quarantined { partition: id });
        }
        self.evict_conflicting(&row, initial_members, member).await?;
        if self.core.is_here(&row, member)? || self.core.has_descendant(&row) {
            // A child exists before its split record is durable.
            self.core.engine.until_written().await.map_err(PartitionError::from)?;
            return Ok(());
        }
        if self.core.needs_content(&row, initial_members, member) {
            return Err(CreateError::NeedsContent { partition: id });
        }
        let bootstrap_record = BootstrapRecord {
            member,
            initial_members: Membership::first(initial_members),
            row: stored_row.to_vec(),
        };
        let generation = row.generation;
        let meta = bootstrap_record.encode();
        if let Some(left) = self.core.superseded(&row, member) {
            return self.core.take_over(&left, meta).await;
        }
        if let Some(former) = self.core.former(id, generation, member, initial_members)? {
            let found = RecoveredPartition { id, generation, meta, ..RecoveredPartition::default() };
            return self.core.replace(former, member.kind, &found).await;
        }
        let fresh = self.core.engine.generation(id).is_none();
        let created = self.core.engine.create_partition_of(member.kind, id, generation, &meta);
        let found = RecoveredPartition { id, generation, meta, ..RecoveredPartition::default() };
        // Its first writes may share the frame of its creation.
        let submitted = fresh && self.core.engine.generation(id).is_some();
        let taken = submitted.then(|| self.core.reopen(&found, false));
        created.await?;
        let partition = taken.expect("what was created was submitted");
        let partition = partition.map_err(|fault| CreateError::from((id, fault)))?;
        self.core.enter(partition);
        Ok(())
    }

    /// Drops a partition and its data, if present; durable on return. If a member is given, only that one is dropped,
    /// so a late command never harms a newer replica. Generation 0 matches any, because a caller deleting a splitting
    /// partition does not know the children's.
    ///
    /// # Errors
    /// As [`Shard::create`].
    pub async fn drop_partition(
        &self,
        id: PartitionId,
        generation: Generation,
        member: Option<MemberId>,
    ) -> Result<(), CreateError> {
        let mutant_enabled = self.core.hub.runtime.mutant_enabled(mutants::LATE_DROP_OBEYED);
        let is_meant = |here: Option<MemberId>| member.is_none() || member == here || mutant_enabled;
        if [Generation(0), Generation::WITH_CONTENT].contains(&generation) {
            self.core.abort_restore(id, is_meant).await;
        }
        let generation =
            if generation == Generation(0) { self.core.generation(id) } else { Some(generation) };
        let Some(generation) = generation else { return Ok(()) };
        let broken = self.broken_replica(id).filter(|broken| broken.generation == generation);
        if let Some(broken) = broken {
            if !is_meant(broken.member) {
                return Ok(());
            }
            self.core.engine.drop_partition(id, generation).await?;
            self.core.broken.borrow_mut().remove(&id);
            self.core.record_drop(id, generation);
            return Ok(());
        }
        let partition = self.partition(id, generation).filter(|here| is_meant(Some(here.member())));
        let Some(partition) = partition else { return Ok(()) };
        partition.release_peers();
        // From here on it serves nothing, and writes waiting for a latch are rejected. It stays in the map until the
        // drop is durable, so that a drop rejected by the WAL can be retried.
        partition.close();
        let dropped = self.core.engine.drop_partition(id, generation);
        if self.core.engine.generation(id).is_none() {
            partition.retire();
        }
        dropped.await?;
        self.core.leave(id);
        self.core.record_drop(id, generation);
        self.core.hub.lineage.borrow_mut().forget(partition.row().parent, id);
        Ok(())
    }

    /// Hands over leadership of every group that has another member to take it; returns how many those are.
    pub fn hand_over(&self) -> usize {
        self.led().iter().filter(|partition| partition.hand_over()).count()
    }

    /// Sets the tables whose leaders reject the writes that would grow them.
    pub fn set_tables_over_quota(&self, tables: &BTreeSet<evenkeel_model::TableId>) {
        self.core.hub.tables_over_quota.borrow_mut().clone_from(tables);
    }

    /// Whether a peer node has stopped sending heartbeats, because it is down or its WAL is stuck.
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.core.hub.peers.is_silent(node)
    }

    /// Rejects new requests and wakes all waiters, so that in-flight requests end.
    pub fn close(&self) {
        for partition in &self.core.all() {
            partition.close();
        }
    }

    /// The shard's fatal error, if any.
    pub fn failure(&self) -> Option<Stopped> {
        let engine = &self.core.engine;
        let log = engine.log_failure().map(Stopped::from);
        let pages = || engine.pages().failed().map(Stopped::from);
        let old_copy = || {
            let known_to = self.core.hub.peers.witness.borrow().newer_at()?;
            Some(Stopped::OldCopy { node: self.core.hub.config.place.node, known_to })
        };
        let refused = || self.core.listed(|registry| &registry.halted).iter().find_map(|one| one.refused());
        log.or_else(pages).or_else(old_copy).or_else(refused)
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// A partition's encoded non-item state, even if its replica is broken. `None` if its log has ended: recovery finds
    /// the children in the split entry, which must stay in the WAL until they exist.
    pub fn state_of(&self, id: PartitionId) -> Option<Rc<[u8]>> {
        match self.partitions.borrow().get(&id) {
            Some(partition) if partition.splitter().has_ended() => None,
            Some(partition) => Some(partition.state()),
            None => self.broken.borrow().get(&id).map(|broken| broken.state.clone()),
        }
    }

    /// Whether a partition can do without exact sums. The limit of an item collection cannot.
    fn allows_blind_runs(&self, id: PartitionId) -> bool {
        self.partitions.borrow().get(&id).is_some_and(|partition| !partition.changelog().has_local_indexes())
    }

    /// A copy of the partition list, safe to iterate while it changes.
    pub fn all(&self) -> Vec<Rc<Partition<D, R>>> {
        let mut all: Vec<_> = self.partitions.borrow().values().cloned().collect();
        all.sort_indirect_by_key(|partition| partition.row().id);
        all
    }

    fn receive(&self, from: ShardAddr, message: CoreMessage) {
        match message {
            CoreMessage::Group(message) => self.deliver(from, message),
            CoreMessage::Log(report) => self.handle_wal_report(from, report),
            CoreMessage::DiskSpace(report) => {
                self.hub.peers.handle_disk_report(from, report);
                self.engine.wake_waiters();
            }
            CoreMessage::SlowDrive { latency_ns } => self.hub.peers.handle_slow_drive(from, latency_ns),
            CoreMessage::Support { support, chosen } => {
                let began = self.hub.peers.supported(from, &support);
                if !self.hub.peers.full_disks.borrow().is_empty() {
                    // Heartbeats that come without a disk report end the last one.
                    self.engine.wake_waiters();
                }
                if let Some(core) = began {
                    self.liveness_changed(core);
                }
                for message in chosen {
                    self.deliver(from, message);
                }
            }
        }
    }

    /// Support with a core began or lapsed.
    fn liveness_changed(&self, core: usize) {
        for partition in &self.listed(|registry| registry.shared(core)) {
            partition.replication().on_liveness();
        }
    }

    fn handle_wal_report(&self, from: ShardAddr, report: WalReport) {
        let mutant_enabled = self.hub.runtime.mutant_enabled(mutants::OLD_COPY_TAKEN_IN);
        self.hub.peers.handle_wal_report(from, report, |known| mutant_enabled || self.has_reached(known));
        if self.hub.peers.witness.borrow().newer_at().is_some() {
            for partition in &self.all() {
                partition.close();
            }
        }
    }

    fn deliver(&self, address: ShardAddr, message: GroupMessage) {
        let GroupMessage { partition, generation, from, to, body } = message;
        let _attribution = Attribution::enter(partition, Activity::Replication);
        if let Some(partition) = self.partition(partition, generation) {
            partition.replication().record_chosen(&body);
            partition.replication().receive(address, from, to, body);
        }
    }

    /// Runs the timers that are due.
    fn tick(&self) {
        for core in self.hub.peers.lapsed() {
            self.hub.peers.witness.borrow_mut().persist_soon();
            self.liveness_changed(core);
        }
        self.hub.peers.check_confirmations();
        let due = self.hub.timers.due(self.hub.now());
        if due.is_empty() {
            // All candidates are queued by now, so elections start in priority order.
            self.tick_groups(self.hub.timers.due_elections(self.hub.now()), |_| true);
        }
        self.tick_groups(due, |partition| {
            partition
                .replication()
                .candidate()
                .is_none_or(|candidate| self.hub.timers.may_campaign(candidate))
        });
        for id in self.hub.timers.due_notices(self.hub.now()) {
            let partition = self.partitions.borrow().get(&id).cloned();
            if let Some(partition) = partition {
                partition.replication().send_notice();
            }
        }
        for id in self.hub.timers.due_checks(self.hub.now()) {
            let _attribution = Attribution::enter(id, Activity::Scrubs);
            let partition = self.partitions.borrow().get(&id).cloned();
            if let Some(partition) = partition.filter(|partition| !partition.is_held_back(Activity::Scrubs)) {
                partition.scrub().write_point();
            }
        }
        if self.hub.peers.support_due().is_some_and(|due| due <= self.hub.now()) {
            self.check_disk();
        }
        let sent = self.hub.peers.send_support(
            || self.wal_is_live(),
            |core| {
                let announcing = self.hub.announcing_to(core).into_iter();
                let here = announcing.filter_map(|id| self.partitions.borrow().get(&id).cloned());
                let each = |one: Rc<Partition<D, R>>| {
                    [one.replication().announcement(core), one.retention().trim_announcement(core)]
                };
                here.flat_map(each).flatten().collect()
            },
        );
        if sent {
            self.check_peers();
            self.hub.peers.drop_idle(|core| self.needs_peer(core));
            self.announced();
            self.hub.peers.send_wal_reports(self.wal_position());
            let memo = self.hub.peers.witness.borrow_mut().memo(self.hub.now());
            if let Some(memo) = memo {
                self.engine.write_memo(&memo);
            }
        }
    }

    /// Updates the disk state that the next heartbeats report, and moves leaders off a full disk.
    fn check_disk(&self) {
        self.hub.peers.slow_drives.borrow_mut().set_own(self.engine.wal_latency().expected_ns);
        let report = self.engine.disk_report();
        self.hub.peers.set_disk_report(report);
        self.hub.peers.full_disks.borrow_mut().expire(self.hub.now());
        if report.fullness != Fullness::HasSpace {
            for partition in &self.listed(|registry| &registry.led) {
                partition.leave_full_disk();
            }
        }
    }

    /// Ticks these groups, unless they must keep waiting.
    fn tick_groups(&self, ids: Vec<PartitionId>, may_proceed: impl Fn(&Partition<D, R>) -> bool) {
        for id in ids {
            let _attribution = Attribution::enter(id, Activity::Replication);
            let partition = self.partitions.borrow().get(&id).cloned();
            match partition {
                Some(partition) if partition.is_split() => self.start_children(&partition),
                Some(partition) if may_proceed(&partition) => partition.replication().on_deadline(),
                Some(_) => {}
                None => self.hub.timers.end_election(id, || self.hub.now()),
            }
        }
    }

    /// A round of announcements has been made.
    fn announced(&self) {
        for id in self.hub.announcing() {
            let partition = self.partitions.borrow().get(&id).cloned();
            if !partition.is_some_and(|partition| partition.replication().announced()) {
                self.hub.announced(id);
            }
        }
    }

    /// Whether this core's WAL is making progress. With a stuck disk it must not renew leases, unless its peers
    /// are no better off.
    fn wal_is_live(&self) -> bool {
        let statistics = self.engine.statistics();
        let now = self.hub.now();
        let (durable, since) = self.progress.get();
        let waits = statistics.writes_in_flight > 0 || statistics.frames_queued > 0;
        if !waits || statistics.frame_durable != durable {
            self.progress.set((statistics.frame_durable, now));
            return self.engine.log_failure().is_none();
        }
        now < since.after(self.hub.peers.wal_timeout_ns())
    }
}

/// The timer task. Runs until the shard is gone.
async fn run_timers<D: Disk, R: Runtime>(core: Weak<Inner<D, R>>, hub: Rc<Hub<R>>) {
    hub.runtime.set_task_name("replica_timers");
    while !hub.timers.is_closed() {
        let due = hub.timers.next_due(hub.now(), hub.peers.next_due());
        let pause_ns = due.0.saturating_sub(hub.now().0);
        if pause_ns == 0 {
            let Some(core) = core.upgrade() else { return };
            core.tick();
            drop(core);
            // Yield to other tasks, however many groups are due.
            hub.runtime.sleep(TURN_PAUSE).await;
            continue;
        }
        let mut sleep = pin!(hub.runtime.sleep(Duration::from_nanos(pause_ns)));
        poll_fn(|context| {
            hub.timers.set_waker(context);
            if hub.timers.is_before(due) { Poll::Ready(()) } else { sleep.as_mut().poll(context) }
        })
        .await;
    }
}

/// Checkpoints partitions under memtable or WAL pressure, until the shard is gone. `first` are due immediately.
async fn run_checkpoints<D: Disk, R: Runtime>(
    core: Weak<Inner<D, R>>,
    engine: Engine<D, R>,
    runtime: R,
    mut first: Vec<PartitionId>,
) {
    runtime.set_task_name("flush");
    let Some(health) = core.upgrade().map(|core| Rc::clone(&core.hub.health)) else { return };
    loop {
        let due = if first.is_empty() {
            engine.schedule().checkpoints_due().await
        } else {
            Some(std::mem::take(&mut first))
        };
        let Some(due) = due else { return };
        let mut failed = cut(&core, &engine).await;
        for id in due {
            let Some(core) = core.upgrade() else { return };
            let Some(state) = core.state_of(id) else {
                // A partition that is being created, dropped or split is tried again later.
                failed = true;
                continue;
            };
            engine.trees().allow_blind_runs(id, core.allows_blind_runs(id));
            let checkpoint = engine.trees().checkpoint(id, &state);
            drop(core);
            let flushed = checkpoint.await;
            failed |= flushed.is_err();
            if !matches!(flushed, Err(CheckpointError::Gone { .. } | CheckpointError::InProgress { .. })) {
                health.record(Job::Flush, id, &flushed);
            }
        }
        let committed = engine.committer().commit_checkpoint().await;
        health.record(Job::Checkpoint, None, &committed);
        failed |= committed.is_err() || engine.reclaimer().step().await.is_err();
        if failed {
            runtime.sleep(CHECKPOINT_RETRY_DELAY).await;
        }
    }
}
