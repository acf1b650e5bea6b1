//! The parent's side of a split: its leader proposes the final log entry, and every member stops once that is chosen.
//! See `split/children.rs` for the children.

use crate::changelog::SplitFeedHead;
use crate::error::{NotReady, ReadError, Redirect, WriteError};
use crate::format::entry_metadata::EntryMetadata;
use crate::format::membership::Membership;
use crate::mutants;
use crate::partition::component;
use crate::partition::write::{Proposal, ProposalRejected};
use crate::replication::Group;
use crate::split::{ChildPartition, Split};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PlannedSplit;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Generation, MemberId, PartitionId, ReplicaDescriptor, Slot};
use evenkeel_paxos::{Input, Message};
use evenkeel_storage::Entry;
use std::cell::RefCell;

component! {
    /// Ends the log of a partition that is split.
    pub struct Splitter { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> Splitter<'_, D, R> {
    /// Splits the partition, and resolves once both children exist locally. A split's ids and key never change, so this
    /// is idempotent across leaders.
    ///
    /// # Errors
    /// See [`WriteError`]; all are retryable. [`WriteError::NotReady`] means that not all members are ready yet.
    pub async fn split(self, split: &PlannedSplit) -> Result<(), WriteError> {
        if !self.partition.is_split() {
            self.partition.lead().await?;
            // Do not block transactions for a split that cannot proceed anyway.
            self.may_split(split)?;
            // Prepared rows lie in the parent's margin, which only the left child gets. The right child would not know
            // that its items are locked.
            self.partition.transactions().until_free_of_transactions().await?;
            let feed_head = self.partition.changelog().prepare_split().await?;
            // The split is an entry of the same log as the writes. Those before it are in the state that the children
            // inherit, and consensus rejects any after it, so no write can fall between parent and children.
            let proposal = self.propose_split(split, &feed_head)?;
            drop(feed_head);
            self.partition.lifecycle.chosen(proposal).await?;
        }
        self.partition
            .lifecycle
            .until(|| self.partition.lifecycle.is_split_finished() || self.partition.is_closed())
            .await;
        if self.partition.lifecycle.is_split_finished() {
            Ok(())
        } else {
            Err(WriteError::NotOwned(self.id()))
        }
    }

    /// The median key by item bytes; `None` if there is none inside the range.
    pub async fn middle(self) -> Result<Option<Vec<u8>>, ReadError> {
        self.engine()
            .reader()
            .split_key(self.id())
            .await
            .map_err(|error| self.partition.repair().read_error(error))
    }

    /// Checks that the split entry has been or could be proposed, ignoring open transactions.
    fn may_split(self, split: &PlannedSplit) -> Result<(), WriteError> {
        self.partition.check_open()?;
        if self.partition.children_in_log().is_some() {
            return Ok(());
        }
        if !self.partition.row.owns(&split.key) || split.key <= self.partition.row.lower {
            return Err(WriteError::NotOwned(self.id()));
        }
        if self.id() == PartitionId::CATALOGUE {
            return Err(NotReady::CatalogueSplit.into());
        }
        let group = self.group.borrow();
        let keeps_rows = !group.meta.features.is_none() || self.partition.features.is_any();
        if keeps_rows && !self.partition.row.may_part_at(&split.key) {
            return Err(WriteError::NotOwned(self.id()));
        }
        let last = group
            .replica
            .may_seal(self.partition.now(&group.replica), &self.partition.environment(&group.addresses));
        drop(group);
        match last.map_err(|refused| self.partition.propose_error(ProposalRejected::Group(refused))) {
            Err(WriteError::NotReady(_)) => Err(NotReady::SplitMustWait.into()),
            result => result.map(drop),
        }
    }

    /// Proposes the split entry, or finds one from an earlier command or leader.
    fn propose_split(
        self,
        split: &PlannedSplit,
        feed_head: &SplitFeedHead<'_>,
    ) -> Result<Proposal, WriteError> {
        self.may_split(split)?;
        let tenure = self.partition.leader_tenure()?;
        if self.partition.children_in_log().is_some() {
            return Ok(Proposal { slot: self.engine().end(self.id()).slot, tenure });
        }
        // Checked again, because the caller has awaited something since it saw none.
        if !self.partition.transactions().is_free_of_transactions() {
            return Err(WriteError::Conflict);
        }
        let proposed = self.propose_last(&mut self.group.borrow_mut(), split, feed_head);
        let slot = proposed.map_err(|refused| self.partition.propose_error(refused))?;
        Ok(Proposal { slot, tenure })
    }

    fn propose_last(
        self,
        group: &mut Group,
        split: &PlannedSplit,
        feed_head: &SplitFeedHead<'_>,
    ) -> Result<Slot, ProposalRejected> {
        let now = self.partition.now(&group.replica);
        let last = group.replica.may_seal(now, &self.partition.environment(&group.addresses));
        let members = group.addresses.membership(&last.map_err(ProposalRejected::Group)?);
        let own = group.replica.member().id;
        let before = group.replica.end().checksum;
        self.partition.propose_next(group, |slot, timestamp| {
            let rows = self.partition.changelog().split_rows(feed_head, split, slot, timestamp);
            let entry = Entry { slot, timestamp, operations: rows.into(), ..Entry::default() };
            self.last_entry(entry, before, own, &members, split)
        })
    }

    /// Builds the split entry after the checksum `before`. The leader is the children's first initial member. `with`
    /// has the entry's position and the children's initial rows.
    fn last_entry(
        self,
        with: Entry,
        before: u128,
        leader: MemberId,
        members: &Membership,
        split: &PlannedSplit,
    ) -> Entry {
        let mut descriptors: Vec<ReplicaDescriptor> = members.descriptors().collect();
        descriptors.sort_indirect_by_key(|descriptor| descriptor.member != leader);
        let entry = |generation| {
            let children =
                self.partition.row.halves(split, generation, &descriptors).map(ChildPartition::from);
            let metadata = EntryMetadata::Split(Box::new(Split { members: members.clone(), children }));
            let Entry { slot, timestamp, operations, .. } = with.clone();
            Entry { slot, timestamp, operations, ..metadata.entry() }
        };
        // Successive leaders may propose the same split after different entries. Deriving the children's generation
        // from the log tells those proposals apart, so that a message for a child confirms only the chosen one.
        let checksum = entry(Generation(0)).checksum(self.id(), self.partition.row.generation, before);
        entry(Generation((checksum as u32).max(1)))
    }

    /// Stops this replica once the split entry is applied.
    pub(crate) fn end(self, group: &mut Group) {
        if group.leads() && self.mutant_enabled(mutants::SERVES_AFTER_SPLIT) {
            return;
        }
        if group.leads() {
            // This replica is about to stop, and will retransmit nothing afterwards.
            self.partition.replication().send_tail(group);
        }
        let members = group.addresses.membership(group.replica.configuration());
        assert!(group.split.is_some(), "a parent stops only after its split entry is applied");
        group.pause();
        self.partition.lifecycle.begin_split();
        self.partition.leadership_changed(false);
        self.partition.lifecycle.halt(Redirect { leader: None, members }.into());
        self.partition.replication().set_deadline(group);
    }

    /// Handles a reference to a child in the local split entry, which proves that entry chosen.
    pub(super) fn handle_child_reference(self) {
        let (from, chosen) = {
            let group = self.group.borrow();
            (group.replica.member().id, group.replica.end())
        };
        self.partition.replication().handle_input(Input::Message {
            from,
            message: Message::Commit { chosen },
            entries: &[],
        });
    }

    /// Whether its split entry is chosen, applied or not.
    pub(crate) fn has_ended(self) -> bool {
        self.group.borrow().replica.configuration().is_last()
    }
}
