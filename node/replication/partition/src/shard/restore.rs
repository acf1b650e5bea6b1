//! Creates groups from archived data.
//!
//! ```text
//! command ── items are written to pages ── a checkpoint commits the partition ── the replica opens
//!               └── dropped meanwhile: nothing remains                           └── dropped like any other
//! ```
//!
//! Such a partition is never created empty: its generation marks it as restored. Either a sole initial member loads the
//! data, or two of three do so independently. Later members and the third initial member receive snapshots. If the
//! archive has advanced meanwhile, one of the two starts at a later slot of the same log and the other catches up.

use crate::error::{CreateError, InvalidRow};
use crate::format::membership::{BootstrapRecord, Membership};
use crate::format::metadata::Metadata;
use crate::mutants;
use crate::shard::recovery::parse_row;
use crate::shard::{Inner, Shard};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::{PartitionRow, loaders};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Ballot, Generation, PartitionId, ReplicaDescriptor, Timestamp};
use evenkeel_paxos::{MEMBERS_MAX, Member, MemberId};
use evenkeel_storage::engine::Content;
use evenkeel_storage::{
    KeyAndImage, LoadError, NewPartition, PartitionError, Position, RecoveredPartition, WalFailed,
};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

const CHECKPOINT_RETRY_DELAY: Duration = Duration::from_millis(300);

/// The restores in progress on this shard.
pub(crate) type Restores = RefCell<SortedMap<PartitionId, Restore>>;

pub(crate) struct Restore {
    member: MemberId,
    /// The partition is to be dropped.
    is_aborted: bool,
    loader: Option<Waker>,
    /// Tasks that wait for the end of it.
    waiting: Vec<Waker>,
}

/// Marks a restore as in progress until dropped.
struct RestoreGuard<D: Disk, R: Runtime> {
    core: Rc<Inner<D, R>>,
    id: PartitionId,
}

impl<D: Disk, R: Runtime> Drop for RestoreGuard<D, R> {
    fn drop(&mut self) {
        let over = self.core.restores.borrow_mut().remove(&self.id);
        assert!(over.is_some(), "a restore stays registered until it ends");
        over.into_iter().flat_map(|founding| founding.waiting).for_each(Waker::wake);
    }
}

/// The initial non-item state of a restored replica.
struct InitialState {
    id: PartitionId,
    bootstrap_record: BootstrapRecord,
    base: Position,
    time: Timestamp,
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Creates an initial member from the items that `next` returns in ascending order, as of `base`. `time` is the
    /// highest timestamp up to there. Durable on return. Does nothing if the partition or a descendant already exists.
    /// A concurrent drop cancels it.
    ///
    /// If items are unavailable, `next` must not signal the end. Drop the future instead, which leaves nothing behind.
    ///
    /// # Errors
    /// See [`CreateError`]. [`CreateError::Restoring`] if the partition is already being created.
    pub async fn begin_with_content(
        &self,
        stored_row: &[u8],
        base: Position,
        time: Timestamp,
        next: impl AsyncFnMut() -> Option<KeyAndImage>,
    ) -> Result<(), CreateError> {
        let row =
            parse_row(stored_row).map_err(|fault| CreateError::from((PartitionId::default(), fault)))?;
        let id = row.id;
        let generation = row.generation;
        let member = self.core.local_initial_member(&row).map_err(|fault| CreateError::from((id, fault)))?;
        if self.core.is_here(&row, member)? || self.core.has_descendant(&row) {
            return Ok(());
        }
        if self.core.may_have_existed(id, generation) {
            return Err(CreateError::Forgotten { partition: id, member: member.id });
        }
        let in_flight = self.core.begin_restore(id, member.id)?;
        let loading = self.core.engine.trees().load_content(id, next);
        let Some(content) = self.core.unless_aborted(id, loading).await else {
            return Err(PartitionError::Unknown { id, generation }.into());
        };
        let content = content?;
        let bootstrap_record = BootstrapRecord {
            member,
            initial_members: Membership::first(&row.founders),
            row: stored_row.to_vec(),
        };
        // From here on it completes even if the caller is gone: a checkpoint cannot be cancelled.
        let closed = PartitionError::from(WalFailed::Closed);
        let ended: Rc<Cell<Result<(), CreateError>>> = Rc::new(Cell::new(Err(closed.into())));
        let sender = ended.clone();
        self.core.hub.runtime.spawn(async move {
            let initial = InitialState { id, bootstrap_record, base, time };
            sender.set(in_flight.core.found(initial, generation, content).await);
            drop(in_flight);
        });
        self.core.until_restored(id).await;
        ended.replace(Ok(()))
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// The local initial member of a restored group.
    fn local_initial_member(&self, row: &PartitionRow) -> Result<Member, InvalidRow> {
        let fault = |what: &str| InvalidRow(what.to_owned());
        if row.generation != Generation::WITH_CONTENT {
            return Err(fault("its generation takes no initial data"));
        }
        if ![1, MEMBERS_MAX].contains(&row.founders.len()) {
            return Err(fault("a group must start with one or three members"));
        }
        let own = loaders(&row.founders).iter().find(|initial| initial.place == self.hub.config.place);
        own.map(|initial| (*initial).into())
            .ok_or_else(|| fault("its initial data is assigned to other cores"))
    }

    /// Whether a replica of this partition may have existed here and been replaced. Its group must not be restored
    /// twice.
    fn may_have_existed(&self, id: PartitionId, generation: Generation) -> bool {
        self.may_have_lost(id)
            || self.broken.borrow().contains_key(&id)
            || self.dropped.borrow().contains(&(id, generation))
    }

    /// Whether a new member must be restored from the archive.
    pub fn needs_content(
        &self,
        row: &PartitionRow,
        initial_members: &[ReplicaDescriptor],
        member: Member,
    ) -> bool {
        let is_loader = loaders(initial_members).iter().any(|initial| initial.member == member.id);
        let begins_with_it = row.generation == Generation::WITH_CONTENT && row.parent.is_none();
        begins_with_it && is_loader && !self.hub.runtime.mutant_enabled(mutants::CREATED_EMPTY)
    }

    fn begin_restore(
        self: &Rc<Self>,
        id: PartitionId,
        member: MemberId,
    ) -> Result<RestoreGuard<D, R>, CreateError> {
        let mut restores = self.restores.borrow_mut();
        if restores.contains_key(&id) {
            return Err(CreateError::Restoring { partition: id });
        }
        restores.insert(id, Restore { member, is_aborted: false, loader: None, waiting: Vec::new() });
        Ok(RestoreGuard { core: self.clone(), id })
    }

    /// Runs a step of a restore, unless the restore is cancelled first.
    async fn unless_aborted<T>(&self, id: PartitionId, part: impl Future<Output = T>) -> Option<T> {
        let mut part = pin!(part);
        poll_fn(|context| {
            match self.restores.borrow_mut().get_mut(&id) {
                Some(founding) if !founding.is_aborted => founding.loader = Some(context.waker().clone()),
                _ => return Poll::Ready(None),
            }
            part.as_mut().poll(context).map(Some)
        })
        .await
    }

    /// Commits the loaded data as a partition and opens its replica.
    async fn found(
        &self,
        initial: InitialState,
        generation: Generation,
        content: Content<D, R>,
    ) -> Result<(), CreateError> {
        let InitialState { id, bootstrap_record, base, time } = initial;

        let meta = bootstrap_record.encode();
        let state = Metadata::default().encode(&bootstrap_record.initial_members);
        let promised = Ballot::default();
        let new =
            NewPartition { id, generation, meta: &meta, state: &state, base, timestamp: time, promised };
        let mut created = self.engine.trees().create_loaded(new, content).await;
        while let Err(LoadError::NotDurable { .. }) = created
            && self.engine.log_failure().is_none()
        {
            self.hub.runtime.sleep(CHECKPOINT_RETRY_DELAY).await;
            created = self
                .engine
                .committer()
                .commit_checkpoint()
                .await
                .map_err(|reason| LoadError::NotDurable { id, reason });
        }
        created?;
        let found = RecoveredPartition {
            id,
            generation,
            meta,
            last_slot: base.slot,
            last_timestamp: time,
            applied: base,
            begun: Some(state.to_vec()),
            ..RecoveredPartition::default()
        };
        let partition = self.reopen(&found, false).map_err(|fault| CreateError::from((id, fault)))?;
        self.enter(partition);
        Ok(())
    }

    /// Cancels a group's restore if it is for the member being dropped. Resolves once it is cleaned up or its replica
    /// is open.
    pub async fn abort_restore(&self, id: PartitionId, is_meant: impl Fn(Option<MemberId>) -> bool) {
        {
            let mut restores = self.restores.borrow_mut();
            let Some(founding) = restores.get_mut(&id).filter(|one| is_meant(Some(one.member))) else {
                return;
            };
            founding.is_aborted = true;
            if let Some(waker) = founding.loader.take() {
                waker.wake();
            }
        }
        self.until_restored(id).await;
        // A create command may arrive late.
        self.record_drop(id, Generation::WITH_CONTENT);
    }

    /// Resolves when this group has no restore in progress.
    async fn until_restored(&self, id: PartitionId) {
        poll_fn(|context| match self.restores.borrow_mut().get_mut(&id) {
            Some(founding) => {
                founding.waiting.push(context.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }
}
