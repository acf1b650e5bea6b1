//! The receiving side of a snapshot transfer, for a replica that is too far behind or damaged.
//!
//! The receiver requests pieces in order, retries after a timeout, and announces a window within which the sender may
//! send ahead (`sender.rs`). Pieces go straight into free pages, so a snapshot of any size needs little memory and no
//! WAL. The last piece carries the membership, write outcomes, settings and table features. The replica then pauses
//! until the snapshot is durable, and only then notifies consensus: a crash leaves either the old data or the complete
//! snapshot.
//!
//! A damaged replica already has the log for the snapshot and keeps accepting entries. It applies none until the
//! install, because applied state never moves backwards. It resumes applying if it becomes leader.
//!
//! If the disk lacks space, the replica records that, and a new one is created on another node.
//!
//! This module knows nothing of how the sender stores its data.

use crate::format::membership::Membership;
use crate::format::metadata::Metadata;
use crate::health::Job;
use crate::message::{Body, SnapshotEnd, SnapshotPiece};
use crate::partition::{Partition, component};
use crate::replication::journal::Writes;
use crate::replication::{Group, position};
use crate::snapshot::sender::{WINDOW_ANNOUNCEMENT, WINDOW_PIECES_MAX};
use evenkeel_host::{Disk, Runtime};
use evenkeel_paxos::{Anchor, Input, MemberId, ReplicaRole, Time};
use evenkeel_storage::space::SpaceError;
use evenkeel_storage::{
    CheckpointError, InstalledSnapshot, KeyAndImage, LoadError, Operation, PreparedSnapshot,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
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
/// Delay before retrying a failed checkpoint.
const CHECKPOINT_AGAIN_AFTER: Duration = Duration::from_millis(300);

/// An incoming transfer.
#[derive(Default)]
pub(crate) struct Fetch {
    from: MemberId,
    base: Option<Anchor>,
    number: u64,
    after: Option<Rc<[u8]>>,
    /// Pieces from `number` on.
    arrived: BTreeMap<u64, SnapshotPiece>,
    /// Whether the latest `Begin` came from the sender and asked for no more than this snapshot.
    is_confirmed: bool,
    waker: Option<Waker>,
    /// The transfer was aborted.
    is_given_up: bool,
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
            self.begin_copy(from);
        }
    }

    /// Starts replacing damaged data with a snapshot, if any member can supply one.
    pub(crate) fn copy_again(self) {
        let from = {
            let group = self.partition.group.borrow();
            let ReplicaRole::Follower(leader) = group.replica.standing() else { return };
            self.partition.repair().source(&group, leader)
        };
        if from.is_some_and(|from| self.begin_copy(from)) {
            self.partition.life.rest();
        }
    }

    /// Starts a transfer from a member. Does nothing if one is running or the core is at its limit; the caller must
    /// then retry.
    fn begin_copy(self, from: MemberId) -> bool {
        let mut fetching = self.fetching.borrow_mut();
        if fetching.is_some() {
            return false;
        }
        let Some(share) = self.hub().transfers.begin() else { return false };
        *fetching = Some(Fetch { from, ..Fetch::default() });
        let (this, runtime) = (self.partition.weak(), self.hub().runtime.clone());
        self.partition.spawn(copy(this, runtime, share));
        true
    }

    /// Aborts any transfer from this member.
    pub(crate) fn give_up_copy_of(self, from: MemberId) {
        if let Some(fetch) = self.fetching.borrow_mut().as_mut().filter(|fetch| fetch.from == from) {
            fetch.is_given_up = true;
            fetch.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Requests the next piece, unless the transfer has ended.
    fn ask_for_piece(self) {
        let fetching = self.fetching.borrow();
        let Some(Fetch { from, base, number, after, .. }) = fetching.as_ref() else { return };
        let base = base.map(|base| base.slot);
        let body = Body::PieceRequest { base, number: *number, after: after.clone() };
        self.partition.replication().send_body(&self.partition.group.borrow(), *from, body);
        if base.is_some() {
            let (base, number) = (Some(WINDOW_ANNOUNCEMENT), self.hub().transfers.window_bytes());
            self.partition.replication().send_body(
                &self.partition.group.borrow(),
                *from,
                Body::PieceRequest { base, number, after: None },
            );
        }
    }

    /// Accepts a piece if it is within the window.
    pub(crate) fn take_piece(self, from: MemberId, piece: SnapshotPiece) {
        let mut fetching = self.fetching.borrow_mut();
        let Some(fetch) = fetching.as_mut() else { return };
        let window = fetch.number..fetch.number + WINDOW_PIECES_MAX as u64;
        let is_expected = match fetch.base {
            Some(base) => base == piece.base && window.contains(&piece.number),
            None => piece.number == 0,
        };
        if fetch.from == from && is_expected {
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
        if !self.is_of_use(piece.base) {
            return None;
        }
        fetch.base = Some(piece.base);
        fetch.number += 1;
        fetch.after = piece.items.last().map(|item| match item {
            Operation::Put { key, .. } | Operation::Delete { key } => key.clone(),
        });
        Some(piece)
    }

    /// Whether a snapshot as of `base` is still useful.
    fn is_of_use(self, base: Anchor) -> bool {
        let group = self.partition.group.borrow();
        let is_ahead = match self.partition.life.rests() {
            true => base.slot >= self.partition.applied(),
            false => base.slot > group.replica.chosen().slot && base.slot > self.partition.applied(),
        };
        is_ahead && !group.leads() && !self.partition.life.is_over()
    }

    /// Installs the snapshot and pauses consensus.
    fn put_in_place(
        self,
        copied: &TransferEnd,
        prepared: PreparedSnapshot<D, R>,
    ) -> Option<InstalledSnapshot<D, R>> {
        if !self.is_of_use(copied.base) {
            return None;
        }
        let installed = prepared.install(position(copied.base), copied.end.timestamp).ok()?;
        self.partition.group.borrow_mut().pause();
        self.partition.noted.lose();
        // Reads see it from now on.
        self.partition.life.set_applied(copied.base.slot);
        Some(installed)
    }

    /// Records the outcome of a transfer, so that repeated failures show in `evenkeel status`.
    fn record_transfer(self, result: Result<(), &dyn Display>) {
        self.hub().health.record(Job::Snapshot, self.id(), &result);
    }

    /// Records whether a finished transfer had enough space.
    fn record_space(self, found_room: bool) {
        self.partition.life.set_out_of_space(!found_room);
        self.hub().pace.note_end(found_room, self.hub().runtime.now_ns());
    }

    /// Resumes consensus after a durable install. Reports the snapshot, unless consensus is already past it, and the
    /// writes that became durable meanwhile.
    fn go_on(self, copied: TransferEnd) {
        let TransferEnd { base, end, membership, meta } = copied;
        self.record_space(true);
        self.record_transfer(Ok(()));
        self.hub().transfers.record_install();
        let (deferred, is_news) = {
            let mut group = self.partition.group.borrow_mut();
            let group = &mut *group;
            group.places.learn_all(self.hub(), &membership);
            let own = group.replica.member().id;
            if group.places.is_damaged(own, self.hub().now()) {
                group.places.note_damage(own, Time::default());
                self.hub().scrub.record_repair();
            }
            let is_news = base.slot > group.replica.chosen().slot;
            if is_news {
                group.set_installed(end);
            } else {
                group.meta = meta;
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

/// The stream of a snapshot's items.
struct Source<D: Disk, R: Runtime> {
    partition: Weak<Partition<D, R>>,
    runtime: R,
    items: VecDeque<KeyAndImage>,
    /// Set once the last piece has arrived; `None` if the transfer was aborted.
    copied: Option<TransferEnd>,
}

impl<D: Disk, R: Runtime> Source<D, R> {
    async fn next(&mut self) -> Option<KeyAndImage> {
        while self.items.is_empty() && self.copied.is_none() {
            let SnapshotPiece { base, items, last, .. } = self.piece().await?;
            self.items = items.into_iter().map(put).collect::<Option<_>>()?;
            if let Some(end) = last {
                let (membership, meta) = Metadata::decode(&end.state)?;
                self.copied = Some(TransferEnd { base, end, membership, meta });
            }
        }
        self.items.pop_front()
    }

    /// Waits for the requested piece.
    async fn piece(&self) -> Option<SnapshotPiece> {
        for attempt in 1..=PIECE_ATTEMPTS_CONFIRMED {
            if arrived(&self.partition, &self.runtime).await {
                let piece = self.partition.upgrade()?.receiver().use_piece()?;
                if piece.last.is_none() {
                    let hub = self.partition.upgrade()?.hub.clone();
                    hub.pace.turn(&self.runtime).await;
                    self.partition.upgrade()?.receiver().ask_for_piece();
                }
                return Some(piece);
            }
            let this = self.partition.upgrade()?;
            let is_confirmed =
                this.receiver().fetching.borrow().as_ref()?.is_confirmed && !this.life.is_over();
            if attempt >= PIECE_ATTEMPTS && !is_confirmed {
                break;
            }
            this.receiver().ask_for_piece();
        }
        self.partition.upgrade()?.receiver().record_transfer(Err(&"the sending replica does not answer"));
        None
    }
}

/// Runs a transfer until it completes or is aborted.
async fn copy<D: Disk, R: Runtime>(partition: Weak<Partition<D, R>>, runtime: R, share: Rc<()>) {
    copy_content(&partition, runtime).await;
    drop(share);
    if let Some(this) = partition.upgrade() {
        *this.receiver().fetching.borrow_mut() = None;
        this.replication().end_rest(&mut this.group.borrow_mut());
    }
}

async fn copy_content<D: Disk, R: Runtime>(partition: &Weak<Partition<D, R>>, runtime: R) -> Option<()> {
    let (engine, id) = {
        let this = partition.upgrade()?;
        this.receiver().ask_for_piece();
        (this.engine.clone(), this.row.id)
    };
    let (items, copied) = (VecDeque::new(), None);
    let mut source = Source { partition: partition.clone(), runtime: runtime.clone(), items, copied };
    let loaded = engine.load_content(id, async || source.next().await).await;
    let content = loaded.inspect_err(|fault| note_fault(partition, fault)).ok()?;
    let copied = source.copied?;
    let prepared = engine.prepare(id, content, &copied.end.state).await.map_err(LoadError::from);
    let prepared = prepared.inspect_err(|fault| note_fault(partition, fault)).ok()?;
    let installed = partition.upgrade()?.receiver().put_in_place(&copied, prepared)?;
    while let Err(error) = installed.until_durable().await {
        let this = partition.upgrade()?;
        this.receiver().record_transfer(Err(&error));
        if let Some(reason) = engine.log_failure() {
            this.halt_because(&reason);
            return None;
        }
        drop(this);
        runtime.sleep(CHECKPOINT_AGAIN_AFTER).await;
    }
    // Before the partition may be checkpointed again.
    partition.upgrade()?.receiver().go_on(copied);
    drop(installed);
    Some(())
}

/// Records a failed transfer, and whether the disk was full.
fn note_fault<D: Disk, R: Runtime>(partition: &Weak<Partition<D, R>>, fault: &LoadError) {
    let Some(this) = partition.upgrade() else { return };
    this.receiver().record_transfer(Err(fault));
    if let LoadError::Checkpoint(CheckpointError::Space(SpaceError::Full { .. })) = fault {
        this.receiver().record_space(false);
    }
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
            Some(fetch) if !fetch.arrived.contains_key(&fetch.number) && !fetch.is_given_up => {
                fetch.waker = Some(context.waker().clone());
                Poll::Pending
            }
            Some(_) => Poll::Ready(true),
            None => Poll::Ready(false),
        }
    });
    runtime.within(PIECE_TIMEOUT, arrived).await.unwrap_or(false)
}
