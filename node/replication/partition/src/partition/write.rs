//! The write path: evaluate the condition on the newest proposed image, propose the write, and wait until it is chosen.
//!
//! The key's latch is held from the read to the proposal, where leadership is checked again. A response that
//! reveals an unchosen write waits until it is chosen. This module knows nothing of messages or WAL records.

use super::encoding::{Change, apply_change};
use super::entry_size::check_item;
use super::preconditions::{Precondition, SizeLimit};
use super::{Image, Partition};
use crate::changelog::derived_rows::DerivedRows;
use crate::error::{NotReady, ReadError, WriteError};
use crate::format::entry_metadata::EntryMetadata;
use crate::global::versions::Versioning;
use crate::hub::steps::Cost;
use crate::hub::waits::Wait;
use crate::mutants;
use crate::replication::Group;
use crate::sessions::{AttemptKind, RequestToken, TokenMetadata, size_only};
use evenkeel_expression::ConditionView;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::changes::Cause;
use evenkeel_model::item::{ReturnContent, stored_item_bytes};
use evenkeel_model::limits::ENCODED_KEY_BYTES_MAX;
use evenkeel_model::{ItemError, Shortage, Slot, StoredHeader, Timestamp, stamp_item};
use evenkeel_paxos as paxos;
use evenkeel_storage::{self as storage, Entry, LatestImage, Operation, Operations, Purpose, Source};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

#[derive(Clone, Copy)]
pub(crate) struct Proposal {
    pub slot: Slot,
    pub tenure: u64,
}

/// What a write has read of the item that it replaces.
#[derive(Clone, Copy)]
pub(crate) struct PreviousItem<'a> {
    /// The newest image, if there is one.
    pub image: Option<&'a Image>,
    /// The write's versioning in a global table.
    pub versioning: Option<&'a Versioning>,
    /// Set if there is no space for a larger item.
    pub limit: Option<SizeLimit>,
}

impl Change<'_> {
    /// Whether this error depends on the item that the write has read. It then reveals that item, as a failed condition
    /// does, and only [`Partition::write`] may report it.
    pub fn is_rejected_for_item(self, error: &WriteError) -> bool {
        let is_invalid =
            matches!(error, WriteError::Update(_) | WriteError::Item(_) | WriteError::IndexKey(_));
        matches!(error, WriteError::CollectionFull | WriteError::OverQuota)
            || is_invalid && matches!(self, Change::Update { .. })
    }
}

/// The billable sizes of the old and new item in bytes, by DynamoDB's rules. An absent item has size 0; the size is
/// unknown if the write did not have to read the item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    pub old: Option<u64>,
    pub new: Option<u64>,
}

/// A durable write.
#[derive(Clone, Debug)]
pub struct Written {
    pub slot: Slot,
    /// The old item or its size-only header, if requested and present.
    pub old: Option<Image>,
    /// The new item or its size-only header, if requested and present.
    pub new: Option<Image>,
    /// The sizes of both; unknown for a replay.
    pub sizes: Sizes,
}

impl Written {
    /// `old` is `None` if the write has not read the item.
    #[inline]
    pub(super) fn new(
        slot: Slot,
        old: Option<Option<Image>>,
        new: Option<Image>,
        options: &WriteOptions<'_>,
    ) -> Written {
        let sizes = Sizes { old: old.as_ref().map(size), new: Some(size(&new)) };
        Written {
            slot,
            old: returned(old.flatten(), options.return_old),
            new: returned(new, options.return_new),
            sizes,
        }
    }
}

/// The outcome of a possibly conditional write.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// It is durable.
    Written(Written),
    /// The condition does not hold; nothing was written.
    ConditionFailed {
        /// The item it was evaluated on, if requested and present.
        old: Option<Image>,
        /// The size of that item.
        sizes: Sizes,
    },
}

impl Outcome {
    /// The sizes that determine the write's cost.
    pub fn sizes(&self) -> Sizes {
        match self {
            Outcome::Written(Written { sizes, .. }) | Outcome::ConditionFailed { sizes, .. } => *sizes,
        }
    }
}

/// Why an entry was not proposed; nothing was done.
pub(crate) enum ProposalRejected {
    Engine(storage::Refused),
    /// The followers that a quorum needs have no disk space for it.
    QuorumFull,
    /// They may have none once the pending entries have arrived.
    FollowerDisk,
    Group(paxos::ProposeError),
    HeldBack(storage::Activity),
}

impl ProposalRejected {
    /// Names the stream as the cause if a new delete lacks disk space, because discarding its records is the way out.
    pub(crate) fn explain(self, source: Source, purpose: Purpose) -> ProposalRejected {
        let is_full = matches!(
            self,
            ProposalRejected::QuorumFull | ProposalRejected::Engine(storage::Refused::DiskFull)
        );
        if is_full && source == Source::Proposal && purpose.is_streamed_delete() {
            return ProposalRejected::Engine(storage::Refused::StreamFull);
        }
        self
    }
}

#[derive(Clone, Copy, Default)]
pub struct WriteOptions<'a> {
    /// The condition that the present item must meet.
    pub condition: Option<ConditionView<'a>>,
    pub return_old: ReturnContent,
    pub return_new: ReturnContent,
    /// Whether to return the current item if the condition fails.
    pub return_old_on_failure: bool,
    /// The idempotency token: a retry is applied once and returns the first outcome.
    pub token: Option<RequestToken>,
    /// A hash of the write, if its token does not depend on it. It must be the same in all attempts and releases.
    pub write_hash: Option<u32>,
    pub attempt: AttemptKind,
    /// Fences the write to this tenure ([`Partition::tenure`]), so that reads from that tenure are still valid.
    pub tenure: Option<u64>,
    /// Whether the caller has taken the write through the [gate](Partition::admit).
    pub is_admitted: bool,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Puts an item in either format. Durable on return.
    ///
    /// # Errors
    /// See [`WriteError`]. `WriteError::Unknown` and [`WriteError::Log`] leave the outcome unknown.
    pub async fn put(&self, key: &[u8], item: &[u8]) -> Result<(), WriteError> {
        self.write(key, Change::Put(item), WriteOptions::default()).await.map(drop)
    }

    /// Deletes the item of a key; there need not be one. Durable when it returns.
    ///
    /// # Errors
    /// As [`Partition::put`].
    pub async fn delete(&self, key: &[u8]) -> Result<(), WriteError> {
        self.write(key, Change::Delete, WriteOptions::default()).await.map(drop)
    }

    /// Writes the item of a key. Chosen when it returns. A failed condition is reported only once the image it was
    /// checked against is chosen.
    ///
    /// # Errors
    /// See [`WriteError`]; after [`WriteError::Unknown`] and [`WriteError::Log`] the write may be chosen or not.
    pub async fn write(
        &self,
        key: &[u8],
        change: Change<'_>,
        options: WriteOptions<'_>,
    ) -> Result<Outcome, WriteError> {
        self.count_request();
        self.await_preconditions(Precondition::BEFORE_TOKEN, key, &options).await?;
        let key: Rc<[u8]> = Rc::from(key);
        // The token comes before everything that can reject the write, because another attempt may have applied it.
        if !self.mutant_enabled(mutants::CONFLICT_NOT_FINAL)
            && let Some(outcome) = self.replay(&key, change, &options).await?
        {
            return Ok(outcome);
        }
        let result = self.attempt_write(&key, change, options).await;
        if !options.attempt.may_be_retry() {
            return result;
        }
        // Boxed, because retries are rare.
        Box::pin(self.conclude_retry(&key, change, &options, result)).await
    }

    /// Makes one attempt at a write. If that is rejected, other attempts can still succeed.
    async fn attempt_write(
        &self,
        key: &Rc<[u8]>,
        change: Change<'_>,
        options: WriteOptions<'_>,
    ) -> Result<Outcome, WriteError> {
        // The waits at the gate and for a lock precede the latch. A transaction needs that latch to release its
        // lock, so waiting for the lock while holding it would always time out.
        let limit = self.await_preconditions(Precondition::AFTER_TOKEN, key, &options).await?;
        let reads = self.reads_old(change, &options) || limit.is_some() && !matches!(change, Change::Delete);
        // A write that reads the item or has a token holds the latch until it is proposed. A blind write only waits for
        // the holder.
        let (old, new, proposal) = if reads || options.token.is_some() {
            let mut latch = Some(self.hub.waits.during(Wait::Queue, self.latches.hold(key)).await);
            if self.mutant_enabled(mutants::LATCH_NOT_HELD) {
                latch = None;
            }
            // The tenure is taken before the read, and `propose` compares it. A latch excludes only local writes, so
            // another leader could have changed the item in between.
            let tenure = options.tenure.unwrap_or(self.lifecycle.tenure());
            // Two attempts can both pass the check in `write` and then queue for the latch. The second finds the first
            // here.
            if let Some(outcome) = self.replay(key, change, &options).await? {
                return Ok(outcome);
            }
            // The newest image may not be chosen yet. Building on it is safe, because a later slot is chosen only with
            // all earlier ones.
            let before = if reads {
                self.newest(key).await.map_err(WriteError::from_read)?
            } else {
                LatestImage::default()
            };
            if !self.hub.holds(options.condition, before.image.as_deref()).await? {
                drop(latch);
                return self.condition_failed(before, change, options, tenure).await;
            }
            // A turn ends at the next wait, so it is taken after those for the lock, the latch and the disk. It
            // precedes the choice of a global version, which should not age while the write waits.
            self.hub.take_turn(change.cost()).await;
            let old = before.image;
            let versioning =
                self.global().versioning(key, old.as_ref(), matches!(change, Change::Delete)).await?;
            let known = PreviousItem { image: old.as_ref(), versioning: versioning.as_ref(), limit };
            match self.propose_change(key, change, reads.then_some(known), &options, tenure) {
                Ok((new, proposal)) => (old, new, proposal),
                Err(error) => {
                    drop(latch);
                    if change.is_rejected_for_item(&error) {
                        Box::pin(self.settled(before.pending, tenure)).await?;
                    }
                    return Err(error);
                }
            }
        } else {
            // This write holds no latch, so nothing may be awaited between finding it free and proposing.
            self.hub.take_turn(change.cost()).await;
            self.hub.waits.during(Wait::Queue, self.latches.wait_free(key)).await;
            let tenure = options.tenure.unwrap_or(self.lifecycle.tenure());
            let (new, proposal) = self.propose_change(key, change, None, &options, tenure)?;
            (None, new, proposal)
        };
        // The latch is free again, so the writes of a hot key share one round of replication.
        if !self.mutant_enabled(mutants::ANSWERED_BEFORE_CHOSEN) {
            self.committed(proposal).await?;
        }
        Ok(Outcome::Written(Written::new(proposal.slot, reads.then_some(old), new, &options)))
    }

    /// Whether a write reads the item that it replaces. That depends on the request and its table, never on what is in
    /// memory: equal requests do equal work.
    pub(super) fn reads_old(&self, change: Change<'_>, options: &WriteOptions<'_>) -> bool {
        options.return_old != ReturnContent::Nothing
            || options.condition.is_some()
            || matches!(change, Change::Update { .. })
            || self.features.derives_rows()
    }

    /// Waits until the entry just proposed is chosen, and records its commit latency. Nothing may be awaited in between,
    /// because this reuses the proposal's clock reading.
    pub(crate) async fn committed(&self, proposal: Proposal) -> Result<(), WriteError> {
        let proposed_ns = self.hub.proposed_ns.get();
        self.hub.waits.during(Wait::Commit { proposed_ns }, self.lifecycle.chosen(proposal)).await?;
        self.hub.commit_latency.record(self.hub.runtime.now_ns().saturating_sub(proposed_ns));
        Ok(())
    }

    /// Waits until an earlier entry is chosen.
    pub(super) async fn until_chosen(&self, proposal: Proposal) -> Result<(), WriteError> {
        // The time of its proposal is not kept, and that of the core's latest one is close.
        let wait = Wait::Commit { proposed_ns: self.hub.proposed_ns.get() };
        self.hub.waits.during(wait, self.lifecycle.chosen(proposal)).await
    }

    async fn condition_failed(
        &self,
        newest: LatestImage,
        change: Change<'_>,
        options: WriteOptions<'_>,
        tenure: u64,
    ) -> Result<Outcome, WriteError> {
        // A failed condition is a read without a log entry. Without this wait it could report a write that a failover
        // then discards, or come from a leader that has been replaced.
        if !self.mutant_enabled(mutants::UNCHOSEN_REVEALED) {
            self.settled(newest.pending, tenure).await?;
        }
        self.hub.take_turn(change.cost()).await;
        self.changelog().check_types(change, newest.image.as_ref())?;
        let sizes = Sizes { old: Some(size(&newest.image)), new: None };
        let old = if options.return_old_on_failure { newest.image } else { None };
        Ok(Outcome::ConditionFailed { old, sizes })
    }

    /// Waits until this member leads, if no other member can.
    pub(crate) async fn lead(&self) -> Result<(), WriteError> {
        if self.awaits_clock(&self.group.borrow()) {
            Box::pin(self.hub.clock.verify(&self.hub.runtime)).await;
        }
        poll_fn(|context| {
            let group = self.group.borrow();
            if group.leads() {
                return Poll::Ready(Ok(()));
            }
            if let Some(error) = self.lifecycle.halted_by() {
                return Poll::Ready(Err(error));
            }
            if self.is_closed() {
                return Poll::Ready(Err(WriteError::NotOwned(self.row.id)));
            }
            if group.replica.configuration().ids() != [group.replica.member().id] {
                drop(group);
                return Poll::Ready(Err(self.redirect().into()));
            }
            self.lifecycle.await_change(context.waker());
            Poll::Pending
        })
        .await
    }

    /// The last proposed image of a key, [for a write](Self::for_write), in a turn in which the caller can work on it.
    pub(crate) async fn newest(&self, key: &Rc<[u8]>) -> Result<LatestImage, ReadError> {
        if self.mutant_enabled(mutants::CONDITION_ON_APPLIED) {
            let image = self.engine.reader().get(self.row.id, key).await?;
            return Ok(LatestImage { image, pending: None });
        }
        let stored = self.stored_newest(key).await?;
        self.hub.take_turn(Cost::of_all(stored.image.as_deref())).await;
        Ok(LatestImage { image: stored.image.map(|row| self.for_write(row)), ..stored })
    }

    /// The same as it is stored, which may be packed.
    pub(crate) async fn stored_newest(&self, key: &[u8]) -> Result<LatestImage, ReadError> {
        let stored = self.read_pages(self.engine.reader().stored_newest(self.row.id, key)).await;
        stored.map_err(|error| self.repair().read_error(error))
    }

    pub(crate) fn try_newest(&self, key: &[u8]) -> Option<LatestImage> {
        let newest = self.engine.reader().try_newest(self.row.id, key)?;
        if Cost::of_all(newest.image.as_deref()).needs_turn()
            || self.mutant_enabled(mutants::CONDITION_ON_APPLIED)
        {
            return None;
        }
        Some(LatestImage { image: newest.image.map(|row| self.for_write(row)), ..newest })
    }

    /// Waits until this tenure's entry in a slot is applied and this member holds the lease. Every response that reveals
    /// the entry waits for this, because the entry could still be lost or already be stale.
    pub(crate) async fn settled(&self, pending: Option<Slot>, tenure: u64) -> Result<(), WriteError> {
        if let Some(slot) = pending {
            self.until_chosen(Proposal { slot, tenure }).await?;
        }
        self.readable().await.map_err(WriteError::from_read)?;
        if self.lifecycle.tenure() == tenure { Ok(()) } else { Err(self.redirect().into()) }
    }

    /// Makes the new image from the change and proposes it. `before` is `None` if the write has not read the item.
    pub(super) fn propose_change(
        &self,
        key: &Rc<[u8]>,
        change: Change<'_>,
        before: Option<PreviousItem<'_>>,
        options: &WriteOptions<'_>,
        tenure: u64,
    ) -> Result<(Option<Image>, Proposal), WriteError> {
        let old = before.and_then(|before| before.image);
        let encoded = apply_change(change, old, self.item_format())?;
        let item = encoded.as_ref().map(|(item, header)| (&item[..], *header));
        item.map_or(Ok(()), |(item, _)| check_item(item))?;
        if let (Some(limit), Some((_, header))) = (before.and_then(|before| before.limit), item)
            && u64::from(header.item_bytes) > old.map_or(0, |old| stored_item_bytes(old))
        {
            return Err(limit.into());
        }
        // If the response has the old item, so does the entry. Any later leader can then give a retry that response.
        let old = options.token.and_then(|_| returned(old.cloned(), options.return_old));
        let metadata = self.token_to_log(options).map(|token| TokenMetadata {
            token,
            new: options.return_new,
            old: old.as_deref(),
        });
        self.propose(key, item, before, metadata, options, tenure).map_err(|error| match (error, change) {
            (WriteError::IndexKey(fault), Change::Update { .. }) => fault.of_update().into(),
            (error, _) => error,
        })
    }

    /// Assigns a slot and passes the write to consensus, which persists and sends it concurrently. Nothing is awaited,
    /// so a latched read remains valid within the tenure.
    fn propose(
        &self,
        key: &Rc<[u8]>,
        item: Option<(&[u8], StoredHeader)>,
        before: Option<PreviousItem<'_>>,
        metadata: Option<TokenMetadata<'_>>,
        options: &WriteOptions<'_>,
        tenure: u64,
    ) -> Result<(Option<Image>, Proposal), WriteError> {
        self.check_open()?;
        if !self.group.borrow().leads() || self.lifecycle.tenure() != tenure {
            return Err(self.redirect().into());
        }
        // A transaction may have locked the key during the caller's waits. Its commit would overwrite this write.
        if self.locks.holds(key) {
            return Err(WriteError::Conflict);
        }
        self.global().check_serving()?;
        let mut versioning = None;
        let mut source = Source::Proposal;
        let derived = match (self.features.newest(), before) {
            (Some(plan), _) if plan.is_deleted => return Err(WriteError::NotOwned(self.row.id)),
            (Some(plan), _) if plan.is_index() => return Err(WriteError::NotForClients),
            (Some(plan), Some(PreviousItem { image: old, versioning: read, .. })) => {
                versioning = read.copied();
                // The ledger's rows were admitted when they were created. Locks are held until their decisions are written.
                if plan.table.features.role == Role::Ledger && old.is_some() {
                    source = Source::Decided;
                }
                self.global().check_versioning(versioning)?;
                self.changelog()
                    .derive_rows(&plan, key, old, item.map(|(bytes, _)| bytes), Cause::Request)?
                    .versioned(versioning)
            }
            // The table has gained a feature since this write began. The client retries.
            (Some(plan), None) if plan.has_derived_rows() => {
                return Err(NotReady::TableChanged.into());
            }
            _ => DerivedRows::default(),
        };
        self.engine.admits_new_write(self.row.id)?;
        self.mark_retry(options, tenure)?;
        let change_bytes = derived.change_bytes();
        let token = metadata.as_ref().map(|metadata| metadata.token);
        let mut group = self.group.borrow_mut();
        let mut image = None;
        let proposed = self.propose_next_as(source, &mut group, |slot, timestamp| {
            image = item.map(|(bytes, header)| stamped(bytes, header, slot, timestamp));
            if let (Some(versioning), Some(image)) = (versioning, &mut image) {
                versioning.stamp(image, timestamp);
            }
            let operation = match &image {
                Some(image) => Operation::Put { key: key.clone(), image: image.clone() },
                None => Operation::Delete { key: key.clone() },
            };
            let mut operations = Operations::from([operation]);
            if let (Some(versioning), None) = (versioning, &image) {
                versioning.add_tombstone(key, &self.system, slot, timestamp, &mut operations);
            }
            // Local index rows, the feed's change and the token share the item's entry, so no crash can separate them.
            derived.add_to(&self.system, slot, timestamp, &mut operations);
            let template =
                metadata.map_or_else(Entry::default, |metadata| EntryMetadata::Token(metadata).entry());
            Entry { slot, timestamp, operations, ..template }
        });
        // The session table learns the token only when the entry is applied. A retry that arrives earlier must wait for
        // this slot instead of writing again.
        if let (Some(token), &Ok(slot)) = (token, &proposed)
            && self.applied() < slot
        {
            group.pending_tokens.insert((token.session, token.sequence), slot);
        }
        drop(group);
        let slot = proposed.map_err(|refused| self.write_error(refused))?;
        if image.is_none() {
            self.locks.record_delete(slot);
        }
        if versioning.is_some() {
            self.global().record_outgoing(slot, key, image.as_deref());
        }
        if change_bytes > 0 {
            self.features.record_changes(slot, change_bytes, self.hub.runtime.now_ns());
        }
        Ok((image, Proposal { slot, tenure }))
    }

    /// Whether entries may still be proposed here.
    pub(crate) fn check_open(&self) -> Result<(), WriteError> {
        if self.is_closed() {
            return Err(WriteError::NotOwned(self.row.id));
        }
        self.lifecycle.halted_by().map_or(Ok(()), Err)
    }

    /// The error for an item write whose proposal was rejected.
    pub(super) fn write_error(&self, refused: ProposalRejected) -> WriteError {
        match refused {
            ProposalRejected::Group(paxos::ProposeError::SwapPending) => {
                WriteError::Shortage(Shortage::Membership)
            }
            ProposalRejected::Group(paxos::ProposeError::Full) => WriteError::Shortage(Shortage::Quorum),
            refused => self.propose_error(refused),
        }
    }

    /// The error for a command whose proposal was rejected.
    pub(crate) fn propose_error(&self, refused: ProposalRejected) -> WriteError {
        match refused {
            ProposalRejected::Engine(refused) => self.engine_error(refused),
            ProposalRejected::QuorumFull => WriteError::QuorumFull,
            ProposalRejected::HeldBack(activity) => WriteError::HeldBack(activity),
            ProposalRejected::FollowerDisk => WriteError::Shortage(Shortage::FollowerDisk),
            ProposalRejected::Group(paxos::ProposeError::SwapPending | paxos::ProposeError::Full) => {
                NotReady::AwaitingQuorum.into()
            }
            ProposalRejected::Group(paxos::ProposeError::NotLeader(_) | paxos::ProposeError::BadSwap) => {
                self.redirect().into()
            }
        }
    }

    /// The error for a write that storage rejected. The advice for a full stream depends on the table.
    pub(crate) fn engine_error(&self, refused: storage::Refused) -> WriteError {
        match (refused, self.features.newest()) {
            (storage::Refused::StreamFull, Some(plan)) => WriteError::StreamFull {
                table: plan.table.name.as_str().into(),
                is_global: self.global().has_peers(),
            },
            (refused, _) => refused.into(),
        }
    }

    /// Whether this replica leads others, and no other node has checked its clock yet.
    pub(super) fn awaits_clock(&self, group: &Group) -> bool {
        self.hub.clock.is_unverified() && group.leads() && group.replica.configuration().ids().len() > 1
    }

    /// Gives an entry its slot and timestamp and hands it to consensus.
    pub(crate) fn propose_next(
        &self,
        group: &mut Group,
        make: impl FnOnce(Slot, Timestamp) -> Entry,
    ) -> Result<Slot, ProposalRejected> {
        self.propose_next_as(Source::Proposal, group, make)
    }

    /// The same for an entry that may have been admitted before.
    pub(crate) fn propose_next_as(
        &self,
        source: Source,
        group: &mut Group,
        make: impl FnOnce(Slot, Timestamp) -> Entry,
    ) -> Result<Slot, ProposalRejected> {
        let end = group.replica.end();
        let slot = end.slot.next();
        let mut clock = self.clock.get();
        let local_ns = self.hub.runtime.wall_ns();
        let now_ns = self.hub.runtime.now_ns();
        self.hub.proposed_ns.set(now_ns);
        self.hub.waits.count_proposal();
        // Writes have waited for the clock in `lead`. Other entries only need to be in order.
        let wall_ns = if self.awaits_clock(group) { 0 } else { self.hub.clock.corrected(local_ns, now_ns) };
        let entry = make(slot, clock.tick(wall_ns));
        assert_eq!(entry.slot, slot, "an entry is built for the slot that it is given");
        if let Some(activity) = self.held_work_in(std::slice::from_ref(&entry), &group.meta) {
            return Err(ProposalRejected::HeldBack(activity));
        }
        // Storage must agree first: once consensus has assigned the slot, the entry cannot be withdrawn.
        self.admit_entry(source, group, &entry)?;
        let checksum = entry.checksum(self.row.id, self.row.generation, end.checksum);
        self.replication().propose_entry(group, entry, checksum, now_ns).map_err(ProposalRejected::Group)?;
        self.clock.set(clock);
        Ok(slot)
    }

    /// Checks that this replica and a quorum have space for an entry.
    #[inline]
    fn admit_entry(&self, source: Source, group: &Group, entry: &Entry) -> Result<(), ProposalRejected> {
        // A global table cannot disable its stream, and may have no records to discard. So its deletes may use a part of
        // the reserve, which moves items into records that can be discarded.
        let may_use_reserve = source == Source::Proposal
            && self.global().has_peers()
            && Purpose::of(entry) == Purpose::StreamCopy;
        let admitted_as = if may_use_reserve { Source::Upstream } else { source };
        let describe = || (Purpose::of(entry), crate::replication::payload_bytes(entry) as u64);
        self.engine
            .admits_from(admitted_as, self.row.id, [entry])
            .map_err(ProposalRejected::Engine)
            .and_then(|()| self.check_quorum_space(group, admitted_as, describe))
            .map_err(|rejected| rejected.explain(source, Purpose::of(entry)))
    }

    pub(crate) fn check_key(&self, key: &[u8]) -> Result<(), WriteError> {
        if key.is_empty() || key.len() > ENCODED_KEY_BYTES_MAX {
            return Err(WriteError::KeyBytes(key.len()));
        }
        if !self.serves_key(key) {
            return Err(WriteError::NotOwned(self.row.id));
        }
        if self.system.contains(key) {
            return Err(ItemError::Malformed("the key is reserved for a system row".to_owned()).into());
        }
        Ok(())
    }
}

/// Stamps an encoded item with its slot and timestamp.
pub(crate) fn stamped(item: &[u8], header: StoredHeader, slot: Slot, timestamp: Timestamp) -> Image {
    let mut image: Image = Rc::from(item);
    let unique = Rc::get_mut(&mut image).expect("made on the line above");
    stamp_item(unique, StoredHeader { timestamp, slot, ..header });
    image
}

/// The size of an item; 0 if there is none.
fn size(item: &Option<Image>) -> u64 {
    item.as_deref().map_or(0, stored_item_bytes)
}

/// The part of an item that a response contains.
fn returned(item: Option<Image>, wanted: ReturnContent) -> Option<Image> {
    match wanted {
        ReturnContent::Nothing => None,
        ReturnContent::Item => item,
        ReturnContent::Size => item.map(|item| Rc::from(size_only(&item))),
    }
}
