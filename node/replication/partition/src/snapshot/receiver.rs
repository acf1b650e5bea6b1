//! The receiving side of a snapshot transfer, for a replica that is too far behind or damaged.
//!
//! The receiver requests pieces in order, retries after a timeout, and announces a window within which the sender may
//! send ahead (`sender.rs`). Pieces go straight into free pages, so a snapshot of any size needs little memory and no
//! WAL. The last piece carries the membership, write outcomes, settings and table features. The replica then pauses
//! until the snapshot is durable, and only then notifies consensus: a crash leaves either the old data or the complete
//! snapshot.
//!
//! A replica with intact data requests only what has changed (`delta.rs`), and copies the rest from its old tree. If the
//! result differs from the sender's, it starts over with a full snapshot.
//!
//! A damaged replica already has the log for the snapshot and keeps accepting entries. It applies none until the
//! install, because applied state never moves backwards. It resumes applying if it becomes leader.
//!
//! If the disk lacks space, a member waits for it (`space.rs`). A replica that is not one yet is created on another node.
//!
//! This module knows nothing of how the sender stores its data.

use crate::Activity;
use crate::format::membership::Membership;
use crate::format::metadata::Metadata;
use crate::health::Job;
use crate::message::{Body, SnapshotEnd, SnapshotPiece};
use crate::mutants;
use crate::partition::{Partition, component};
use crate::replication::journal::Writes;
use crate::replication::{Group, position};
use crate::snapshot::delta::PieceMerge;
use crate::snapshot::sender::{WINDOW_ANNOUNCEMENT, WINDOW_PIECES_MAX};
use crate::snapshot::space::SnapshotSize;
use evenkeel_host::semaphore::Permit;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::{Anchor, Input, MemberId, ReplicaRole, Time};
use evenkeel_storage::space::SpaceError;
use evenkeel_storage::{
    CheckpointError, Engine, InstalledSnapshot, KeyAndImage, LoadError, Operation, Pinned, PreparedSnapshot,
};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt::Display;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

/// Timeout before a piece is requested again.
const PIECE_TIMEOUT: Duration = Duration::from_millis(300);
/// Attempts per piece before the transfer is aborted. Consensus then requests a new one.
const PIECE_ATTEMPTS: u32 = 10;
/// The same while the sender is known to keep the transfer open, so that a short outage does not restart it.
const PIECE_ATTEMPTS_CONFIRMED: u32 = 100;
const CHECKPOINT_RETRY_DELAY: Duration = Duration::from_millis(300);
/// A replica with no more data than this is replaced without waiting for others.
const SMALL_REPLICA_BYTES: u64 = 64 * 1024;
/// While skipping deleted items, the receiver contacts the sender after this many reads.
const KEEP_ALIVE_READS: u64 = 64;

/// An incoming transfer.
#[derive(Default)]
pub(crate) struct Fetch {
    from: MemberId,
    /// While the transfer waits for its turn, the slot that the replica must reach.
    queued_for: Option<Slot>,
    /// The slot of the local data, if the snapshot is incremental.
    since: Option<Slot>,
    base: Option<Anchor>,
    number: u64,
    /// Pieces from `number` on.
    arrived: SortedMap<u64, SnapshotPiece>,
    /// Whether the latest `Begin` came from the sender and asked for no more than this snapshot.
    is_confirmed: bool,
    waker: Option<Waker>,
    is_aborted: bool,
}

component! {
    /// Receives and installs a snapshot.
    pub(crate) struct SnapshotReceiver { fetching: RefCell<Option<Fetch>> }
}

impl<D: Disk, R: Runtime> SnapshotReceiver<'_, D, R> {
    /// Starts the transfer that consensus requests. Uses an intact member if the given one is damaged or a log replica.
    pub(crate) fn fetch_snapshot(self, group: &Group, from: MemberId, base: Anchor) {
        if let Some(fetch) = self.fetching.borrow_mut().as_mut() {
            fetch.is_confirmed = fetch.from == from && fetch.base.is_some_and(|own| base.slot <= own.slot);
        }
        let named = Some(from).filter(|&from| group.may_have_tree(from));
        if let Some(from) = self.partition.repair().source(group, named).or(named) {
            self.queue_transfer(from, base.slot);
        }
    }

    /// Starts a transfer if the full disk keeps rejecting entries that were chosen without this replica. The leader
    /// would go on resending them, and later deletes would never arrive.
    pub(crate) fn skip_rejected(self, leader: MemberId, chosen: Slot) {
        let group = self.partition.group.borrow();
        let is_behind = !group.is_log_replica() && chosen > group.replica.end().slot;
        if is_behind
            && self.partition.space_wait().record_rejection()
            && let Some(from) = self.partition.repair().source(&group, Some(leader))
        {
            self.queue_transfer(from, chosen);
        }
    }

    /// Whether a snapshot would double a significant amount of data. The catalogue never waits for other partitions.
    fn is_large(self) -> bool {
        self.id() != PartitionId::CATALOGUE && self.engine().counts(self.id()).bytes > SMALL_REPLICA_BYTES
    }

    /// Starts a lagging replica's transfer, or queues it behind those of other large replicas.
    fn queue_transfer(self, from: MemberId, goal: Slot) {
        if let Some(fetch) = self.fetching.borrow_mut().as_mut() {
            if fetch.queued_for.is_some() {
                fetch.from = from;
                fetch.queued_for = Some(goal);
            }
            return;
        }
        if !self.partition.space_wait().may_transfer() {
            return;
        }
        if !self.is_large() {
            self.begin_transfer(from);
            return;
        }
        self.fetching.replace(Some(Fetch { from, queued_for: Some(goal), ..Fetch::default() }));
        let this = self.partition.weak();
        let hub = self.hub().clone();
        self.partition.spawn_as(Activity::Snapshots, async move {
            let admit = hub.transfers.lagging.acquire(1).await;
            let share = hub.transfers.active.acquire(1).await;
            copy(this, hub.runtime.clone(), (share, Some(admit))).await;
        });
    }

    /// Requests the first piece, unless the replica has caught up while it was queued.
    fn start(self, may_reuse: bool) -> Option<Source<D, R>> {
        let (from, goal) = self.fetching.borrow().as_ref().map(|fetch| (fetch.from, fetch.queued_for))?;
        if self.partition.lifecycle.is_stopped() || goal.is_some_and(|goal| goal <= self.partition.applied())
        {
            return None;
        }
        let is_incremental = may_reuse
            && self.engine().applied(self.id()).slot > Slot(0)
            && self.engine().damage().damage(self.id()).is_none()
            && !self.partition.is_damaged();
        let pinned = if is_incremental { self.engine().reader().pin(self.id()).ok() } else { None };
        self.fetching.replace(Some(Fetch {
            from,
            since: pinned.as_ref().map(Pinned::slot),
            ..Fetch::default()
        }));
        self.request_piece();
        Some(Source {
            partition: self.partition.weak(),
            runtime: self.hub().runtime.clone(),
            merge: PieceMerge::default(),
            local: pinned.map(|pinned| LocalItems {
                pinned,
                items: VecDeque::new(),
                lower: Vec::new(),
                reads: 0,
            }),
            last_key: None,
            copied: None,
            fault: None,
        })
    }

    /// Starts replacing damaged data with a snapshot, if any member can supply one.
    pub(crate) fn start_rebuild(self) {
        let from = {
            let group = self.partition.group.borrow();
            let ReplicaRole::Follower(leader) = group.replica.role() else { return };
            self.partition.repair().source(&group, leader)
        };
        if self.partition.space_wait().may_transfer() && from.is_some_and(|from| self.begin_transfer(from)) {
            self.partition.lifecycle.suspend_apply();
        }
    }

    /// Starts a transfer from a member. Does nothing if one is running or the core is at its limit; the caller must
    /// then retry.
    fn begin_transfer(self, from: MemberId) -> bool {
        let mut fetching = self.fetching.borrow_mut();
        let is_busy = self.hub().transfers.active.users() >= self.hub().config.transfers_max;
        if fetching.is_some() || is_busy && self.id() != PartitionId::CATALOGUE {
            return false;
        }
        let Some(share) = self.hub().transfers.active.try_acquire(1) else { return false };
        let admit = self.is_large().then(|| self.hub().transfers.damaged.try_acquire(1));
        if matches!(admit, Some(None)) {
            return false;
        }
        *fetching = Some(Fetch { from, ..Fetch::default() });
        let this = self.partition.weak();
        let runtime = self.hub().runtime.clone();
        self.partition.spawn_as(Activity::Snapshots, copy(this, runtime, (share, admit.flatten())));
        true
    }

    /// Aborts any transfer from this member.
    pub(crate) fn abort_from(self, from: MemberId) {
        if let Some(fetch) = self.fetching.borrow_mut().as_mut().filter(|fetch| fetch.from == from) {
            fetch.is_aborted = true;
            if let Some(waker) = fetch.waker.take() {
                waker.wake();
            }
        }
    }

    /// Requests the next piece, unless the transfer has ended.
    fn request_piece(self) {
        let fetching = self.fetching.borrow();
        let Some(Fetch { from, since, base, number, arrived, .. }) = fetching.as_ref() else { return };
        let body = match (base, *since) {
            (None, Some(since)) => Body::DeltaRequest { since },
            _ => Body::PieceRequest { base: base.map(|base| base.slot), number: *number },
        };
        // A repeated request makes the sender resend a piece that later ones have overtaken.
        let is_missing = arrived.keys().next().is_some_and(|first| first > number);
        for body in std::iter::repeat_n(body, 1 + usize::from(is_missing)) {
            self.partition.replication().send_body(&self.partition.group.borrow(), *from, body);
        }
        self.announce_window();
    }

    /// Announces the window, once the first piece is here. That also keeps the sender's snapshot pinned.
    fn announce_window(self) {
        if let Some(Fetch { from, base: Some(_), .. }) = *self.fetching.borrow() {
            let number = self.hub().transfers.window_bytes(self.hub().config.transfers_max);
            let body = Body::PieceRequest { base: Some(WINDOW_ANNOUNCEMENT), number };
            self.partition.replication().send_body(&self.partition.group.borrow(), from, body);
        }
    }

    /// Accepts a piece if it is within the window.
    pub(crate) fn accept_piece(self, from: MemberId, piece: SnapshotPiece) {
        let mut fetching = self.fetching.borrow_mut();
        let Some(fetch) = fetching.as_mut() else { return };
        let window = fetch.number..fetch.number + WINDOW_PIECES_MAX as u64;
        let is_expected = match fetch.base {
            Some(base) => base == piece.base && window.contains(&piece.number),
            None => piece.number == 0,
        };
        // A full and an incremental snapshot of the same slot are cut into different pieces.
        if fetch.from == from && is_expected && fetch.since == piece.delta.as_ref().map(|delta| delta.since) {
            // If the first request was repeated, the sender has only the later snapshot.
            fetch.arrived.insert(piece.number, piece);
            assert!(fetch.arrived.len() <= WINDOW_PIECES_MAX, "buffered pieces fit the window");
            if let Some(waker) = fetch.waker.take() {
                waker.wake();
            }
        }
    }

    /// Takes the next received piece, if the snapshot is still useful. The following one may then be requested.
    fn use_piece(self) -> Option<SnapshotPiece> {
        let mut fetching = self.fetching.borrow_mut();
        let fetch = fetching.as_mut()?;
        let piece = fetch.arrived.remove(&fetch.number)?;
        if !self.is_needed(piece.base) {
            return None;
        }
        fetch.base = Some(piece.base);
        fetch.number += 1;
        Some(piece)
    }

    /// Whether a snapshot as of `base` is still useful.
    fn is_needed(self, base: Anchor) -> bool {
        let group = self.partition.group.borrow();
        let is_ahead = if self.partition.lifecycle.is_suspended() {
            base.slot >= self.partition.applied()
        } else {
            base.slot > group.replica.chosen().slot && base.slot > self.partition.applied()
        };
        is_ahead && !group.leads() && !self.partition.lifecycle.is_stopped()
    }

    /// Installs the snapshot and pauses consensus.
    fn install_snapshot(
        self,
        copied: &TransferEnd,
        prepared: PreparedSnapshot<D, R>,
    ) -> Option<InstalledSnapshot<D, R>> {
        if !self.is_needed(copied.base) {
            return None;
        }
        let installed = prepared.install(position(copied.base), copied.end.timestamp).ok()?;
        self.partition.group.borrow_mut().pause();
        // Parked messages are obsolete now, and their task drops them.
        self.engine().wake_waiters();
        self.partition.watches.invalidate();
        // Reads see it from now on.
        self.partition.lifecycle.set_applied(copied.base.slot);
        Some(installed)
    }

    /// Records the outcome of a transfer, so that repeated failures show in `evenkeel status`.
    fn record_transfer(self, result: Result<(), &dyn Display>) {
        self.hub().health.record(Job::Snapshot, self.id(), &result);
    }

    /// Records whether the replica had enough space to catch up.
    pub(super) fn record_space(self, found_space: bool) {
        self.partition.observations.is_out_of_space.set(!found_space);
        self.hub().pacer.record_end(found_space, self.hub().runtime.now_ns());
    }

    /// Resumes consensus after a durable install. Reports the snapshot, unless consensus is already past it, and the
    /// writes that became durable meanwhile.
    fn resume(self, copied: TransferEnd) {
        let TransferEnd { base, end, membership, meta } = copied;
        assert!(base.slot <= self.partition.applied(), "consensus resumes after the snapshot is installed");
        self.record_space(true);
        self.partition.space_wait().end();
        self.record_transfer(Ok(()));
        let is_incremental = self.fetching.borrow().as_ref().is_some_and(|fetch| fetch.since.is_some());
        self.hub().transfers.count(|counts| {
            counts.installed += 1;
            counts.incremental += u64::from(is_incremental);
        });
        let (deferred, is_news) = {
            let mut group = self.partition.group.borrow_mut();
            let group = &mut *group;
            group.addresses.learn_all(self.hub(), &membership);
            let own = group.replica.member().id;
            if group.addresses.is_damaged(own, self.hub().now()) {
                group.addresses.mark_damaged(own, Time::default());
                self.hub().scrub.record_repair();
            }
            let is_news = base.slot > group.replica.chosen().slot;
            if is_news {
                group.set_installed(end);
            } else {
                self.partition.vectors().start(&meta.features);
                group.meta = meta;
                self.partition.transactions().update_reservation(group);
                self.partition.observe(end.timestamp);
            }
            (group.resume(), is_news)
        };
        if is_news {
            self.partition
                .replication()
                .handle_input(Input::Installed { base, configuration: membership.configuration });
        }
        if let Some(token) = deferred {
            self.partition.persisted(token);
        }
        self.partition.replication().handle_input(Input::Liveness);
    }

    pub(crate) fn is_receiving(self) -> bool {
        self.fetching.borrow().is_some()
    }
}

/// The metadata in a snapshot's last piece.
struct TransferEnd {
    base: Anchor,
    end: SnapshotEnd,
    membership: Membership,
    meta: Metadata,
}

/// A cursor over the replica's own items.
struct LocalItems<D: Disk, R: Runtime> {
    pinned: Pinned<D, R>,
    items: VecDeque<KeyAndImage>,
    lower: Vec<u8>,
    reads: u64,
}

/// Why the items of a snapshot ended early.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SourceFault {
    Aborted,
    /// The local items could not be read.
    Unreadable,
    /// The local items are not those that the sender assumes.
    Mismatch,
}

/// The stream of a snapshot's items.
struct Source<D: Disk, R: Runtime> {
    partition: Weak<Partition<D, R>>,
    runtime: R,
    merge: PieceMerge,
    /// `None` for a full snapshot.
    local: Option<LocalItems<D, R>>,
    last_key: Option<Rc<[u8]>>,
    /// Set once the last piece has arrived.
    copied: Option<TransferEnd>,
    fault: Option<SourceFault>,
}

impl<D: Disk, R: Runtime> Source<D, R> {
    async fn next(&mut self) -> Option<KeyAndImage> {
        let item = self.try_next().await.inspect_err(|fault| self.fault = Some(*fault)).ok()??;
        // A fingerprint collision can break the order before the piece's hash is checked.
        if self.local.is_some() && self.last_key.replace(item.0.clone()).is_some_and(|last| last >= item.0) {
            self.fault = Some(SourceFault::Mismatch);
            return None;
        }
        Some(item)
    }

    async fn try_next(&mut self) -> Result<Option<KeyAndImage>, SourceFault> {
        loop {
            while self.merge.needs_local() {
                let item = self.next_local().await?;
                self.merge.offer(item);
            }
            if let Some(item) = self.merge.take() {
                return Ok(Some(item));
            }
            if !self.merge.is_verified() {
                return Err(SourceFault::Mismatch);
            }
            if self.copied.is_some() {
                return Ok(self.resurrected().await);
            }
            self.open_piece().await.ok_or(SourceFault::Aborted)?;
        }
    }

    /// Local items past the sender's last have been deleted. Only a mutant returns them.
    async fn resurrected(&mut self) -> Option<KeyAndImage> {
        while self.runtime.mutant_enabled(mutants::DELTA_KEEPS_DELETED) {
            let item = self.next_local().await.ok()?;
            if Some(&item.0) > self.last_key.as_ref() {
                return Some(item);
            }
        }
        None
    }

    async fn next_local(&mut self) -> Result<KeyAndImage, SourceFault> {
        let local = self.local.as_mut().ok_or(SourceFault::Mismatch)?;
        if local.items.is_empty() {
            let this = self
                .partition
                .upgrade()
                .filter(|this| !this.lifecycle.is_stopped())
                .ok_or(SourceFault::Aborted)?;
            local.reads += 1;
            if local.reads.is_multiple_of(KEEP_ALIVE_READS) {
                this.receiver().announce_window();
            }
            let page = local.pinned.items_from(&local.lower, this.hub.config.piece_bytes).await;
            local.items = page.map_err(|_| SourceFault::Unreadable)?.items.into();
            if let Some((key, _)) = local.items.back() {
                local.lower = [key, &[0][..]].concat();
            }
        }
        local.items.pop_front().ok_or(SourceFault::Mismatch)
    }

    async fn open_piece(&mut self) -> Option<()> {
        let SnapshotPiece { base, items, delta, last, .. } = self.piece().await?;
        self.merge = PieceMerge::new(items.into_iter().map(put).collect::<Option<_>>()?, delta);
        if let Some(end) = last {
            let (membership, meta) = Metadata::decode(&end.state)?;
            self.copied = Some(TransferEnd { base, end, membership, meta });
        }
        Some(())
    }

    /// Waits for the requested piece.
    async fn piece(&self) -> Option<SnapshotPiece> {
        for attempt in 1..=PIECE_ATTEMPTS_CONFIRMED {
            if arrived(&self.partition, &self.runtime).await {
                let piece = self.partition.upgrade()?.receiver().use_piece()?;
                let hub = self.partition.upgrade()?.hub.clone();
                hub.pacer
                    .rate
                    .charge(&self.runtime, piece.bytes(), || (hub.config.snapshot_bytes_per_second)())
                    .await;
                if piece.last.is_none() {
                    self.partition.upgrade()?.receiver().request_piece();
                }
                return Some(piece);
            }
            let this = self.partition.upgrade()?;
            let is_confirmed =
                this.receiver().fetching.borrow().as_ref()?.is_confirmed && !this.lifecycle.is_stopped();
            if attempt >= PIECE_ATTEMPTS && !is_confirmed {
                break;
            }
            this.receiver().request_piece();
        }
        self.partition.upgrade()?.receiver().record_transfer(Err(&"the sending replica does not answer"));
        None
    }
}

/// Runs a transfer until it completes or is aborted.
async fn copy<D: Disk, R: Runtime>(
    partition: Weak<Partition<D, R>>,
    runtime: R,
    permits: (Permit, Option<Permit>),
) {
    transfer(&partition, runtime).await;
    drop(permits);
    if let Some(this) = partition.upgrade() {
        *this.receiver().fetching.borrow_mut() = None;
        this.replication().resume_apply(&mut this.group.borrow_mut());
    }
}

/// Installs a snapshot, or records why that failed.
async fn transfer<D: Disk, R: Runtime>(partition: &Weak<Partition<D, R>>, runtime: R) -> Option<()> {
    let (engine, id) = partition.upgrade().map(|this| (this.engine.clone(), this.row.id))?;
    let inherited_bytes = partition.upgrade()?.space_wait().inherited_bytes();
    let attempt = partition.upgrade()?.space_wait().start_attempt();
    let loaded = if let Some(bytes) = inherited_bytes {
        let hub = partition.upgrade()?.hub.clone();
        hub.transfers.replacements.is_rebuilding.set(true);
        engine.trees().until_free(bytes).await;
        let loaded = load(partition, &engine, id, bytes).await;
        hub.transfers.replacements.is_rebuilding.set(false);
        // Other replicas may append the entries that they have held back.
        engine.wake_waiters();
        loaded
    } else {
        load(partition, &engine, id, engine.trees().snapshot_allowance(id).await).await
    };
    match loaded? {
        Ok((prepared, copied)) => return install(partition, &engine, runtime, prepared, copied).await,
        Err(LoadError::Checkpoint(CheckpointError::Space(SpaceError::Full { .. }))) => {
            partition.upgrade()?.receiver().record_space(false);
            let is_replaceable = partition.upgrade()?.space_wait().is_replaceable();
            let size = if is_replaceable { measure(partition, &engine, id).await } else { None };
            partition.upgrade()?.space_wait().record_failure(attempt, size);
        }
        Err(fault) => partition.upgrade()?.receiver().record_transfer(Err(&fault)),
    }
    None
}

/// Writes a snapshot into free pages. `None` if the transfer was aborted.
async fn load<D: Disk, R: Runtime>(
    partition: &Weak<Partition<D, R>>,
    engine: &Engine<D, R>,
    id: PartitionId,
    allowance_bytes: u64,
) -> Option<Result<(PreparedSnapshot<D, R>, TransferEnd), LoadError>> {
    let write = async |source: &mut Source<D, R>| {
        engine.trees().load_content_with(id, allowance_bytes, async || source.next().await).await
    };
    let (content, copied) = match receive(partition, write).await? {
        Ok(received) => received,
        Err(fault) => return Some(Err(fault)),
    };
    let prepared = engine.trees().prepare(id, content, &copied.end.state).await;
    Some(prepared.map(|prepared| (prepared, copied)).map_err(LoadError::from))
}

/// Receives a snapshot without storing it. The sender cannot tell its size, which depends on how the pages compress.
async fn measure<D: Disk, R: Runtime>(
    partition: &Weak<Partition<D, R>>,
    engine: &Engine<D, R>,
    id: PartitionId,
) -> Option<SnapshotSize> {
    let count = async |source: &mut Source<D, R>| {
        engine.trees().measure_content(id, async || source.next().await).await
    };
    let (tree_bytes, copied) = receive(partition, count).await?.ok()?;
    let new_bytes = tree_bytes + copied.end.state.len() as u64;
    Some(SnapshotSize { new_bytes, old_bytes: engine.trees().tree_bytes(id).await })
}

/// Passes a snapshot's items to `consume`, and starts over with a full snapshot if an incremental one fails. `None` if
/// the transfer was aborted.
async fn receive<D: Disk, R: Runtime, T>(
    partition: &Weak<Partition<D, R>>,
    consume: impl AsyncFn(&mut Source<D, R>) -> Result<T, LoadError>,
) -> Option<Result<(T, TransferEnd), LoadError>> {
    let mut may_reuse = true;
    loop {
        let mut source = partition.upgrade()?.receiver().start(may_reuse)?;
        let content = match consume(&mut source).await {
            Ok(content) => content,
            Err(fault) => return Some(Err(fault)),
        };
        match source.fault {
            None => return Some(Ok((content, source.copied?))),
            Some(SourceFault::Aborted) => return None,
            Some(SourceFault::Unreadable) => {}
            Some(SourceFault::Mismatch) => {
                partition.upgrade()?.hub.transfers.count(|counts| counts.mismatches += 1)
            }
        }
        may_reuse = false;
    }
}

async fn install<D: Disk, R: Runtime>(
    partition: &Weak<Partition<D, R>>,
    engine: &Engine<D, R>,
    runtime: R,
    prepared: PreparedSnapshot<D, R>,
    copied: TransferEnd,
) -> Option<()> {
    let installed = partition.upgrade()?.receiver().install_snapshot(&copied, prepared)?;
    while let Err(error) = installed.until_durable().await {
        let this = partition.upgrade()?;
        this.receiver().record_transfer(Err(&error));
        if let Some(reason) = engine.log_failure() {
            this.halt_because(&reason);
            return None;
        }
        drop(this);
        runtime.sleep(CHECKPOINT_RETRY_DELAY).await;
    }
    // Before the partition may be checkpointed again.
    partition.upgrade()?.receiver().resume(copied);
    drop(installed);
    Some(())
}

fn put(operation: Operation) -> Option<KeyAndImage> {
    match operation {
        Operation::Put { key, image } => Some((key, image)),
        Operation::Delete { .. } => None,
    }
}

/// Waits for a piece or the retry timeout. Returns whether one arrived.
async fn arrived<D: Disk, R: Runtime>(partition: &Weak<Partition<D, R>>, runtime: &R) -> bool {
    let arrived = poll_fn(|context| {
        let Some(this) = partition.upgrade() else { return Poll::Ready(false) };
        let mut fetching = this.receiver().fetching.borrow_mut();
        match fetching.as_mut() {
            Some(fetch) if !fetch.arrived.contains_key(&fetch.number) && !fetch.is_aborted => {
                fetch.waker = Some(context.waker().clone());
                Poll::Pending
            }
            Some(_) => Poll::Ready(true),
            None => Poll::Ready(false),
        }
    });
    let path_ns = partition.upgrade().map_or(0, |this| 2 * this.receiver().hub().peers.round_trip_ns());
    runtime.within(PIECE_TIMEOUT + Duration::from_nanos(path_ns), arrived).await.unwrap_or(false)
}
