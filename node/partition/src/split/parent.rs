//! The end of a partition that is split: its leader proposes the last entry of the log, and every member stops once it
//! is chosen. `split/children.rs` has what takes its place.

use crate::changelog::Parting;
use crate::error::{ReadError, Redirect, WriteError};
use crate::format::membership::Membership;
use crate::format::note::Note;
use crate::mistakes;
use crate::partition::component;
use crate::partition::write::{NotProposed, Proposal};
use crate::replication::Group;
use crate::split::{Half, Split};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PlannedSplit;
use evenkeel_model::{Generation, MemberId, PartitionId, Place, Seat, Slot};
use evenkeel_paxos::{Input, Message};
use evenkeel_storage::{Entry, Refused, SPLITS_FROM};
use std::cell::RefCell;

component! {
    /// Ends the log of a partition that is split.
    pub struct Splitter { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> Splitter<'_, D, R> {
    /// Has the group agree that it goes on in two halves; resolves once they are here. The ids and the key of a
    /// partition's split never change, so this may be repeated, whoever leads.
    ///
    /// # Errors
    /// See [`WriteError`]; it may be repeated after any of them. With [`WriteError::Refused`] not all members can
    /// follow yet.
    pub async fn split(self, split: &PlannedSplit) -> Result<(), WriteError> {
        if !self.partition.is_split() {
            self.partition.lead().await?;
            // Transactions are not held up for a split that has to wait for something else.
            self.may_split(split)?;
            self.partition.transactions().until_free_of_transactions().await?;
            let parting = self.partition.changelog().ready_to_part().await?;
            let proposal = self.propose_split(split, &parting)?;
            drop(parting);
            self.partition.life.chosen(proposal).await?;
        }
        self.partition.life.until(|| self.partition.life.is_parted() || self.partition.is_closed()).await;
        if self.partition.life.is_parted() { Ok(()) } else { Err(WriteError::NotOwned(self.id())) }
    }

    /// Whether the logs of all members can have a last entry, as far as is known here.
    pub fn reads_splits(self) -> bool {
        let (own, outbox) = (self.hub().config.place, &self.hub().config.outbox);
        let reads = |&place: &Place| match place == own {
            true => self.engine().log_version() >= SPLITS_FROM,
            false => outbox.reads_splits(place),
        };
        self.partition.redirect().members.places.iter().all(reads)
    }

    /// The key that halves the bytes of its items; nothing if there is none inside its range.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn middle(self) -> Result<Option<Vec<u8>>, ReadError> {
        self.engine().middle(self.id()).await.map_err(|error| self.partition.repair().cannot_read(error))
    }

    /// Whether the last entry could be proposed now, or has been, whatever transactions are under way.
    fn may_split(self, split: &PlannedSplit) -> Result<(), WriteError> {
        self.partition.check_open()?;
        if self.partition.halves_in_log().is_some() {
            return Ok(());
        }
        if !self.partition.row.owns(&split.key) || split.key <= self.partition.row.lower {
            return Err(WriteError::NotOwned(self.id()));
        }
        if self.id() == PartitionId::CATALOGUE || !self.reads_splits() {
            return Err(Refused::Busy.into());
        }
        let group = self.group.borrow();
        let keeps_rows = !group.meta.kept.is_none() || self.partition.work.is_any();
        if keeps_rows && !self.partition.row.may_part_at(&split.key) {
            return Err(WriteError::NotOwned(self.id()));
        }
        let last = group
            .replica
            .may_end(self.partition.now(&group.replica), &self.partition.surroundings(&group.places));
        drop(group);
        last.map(drop).map_err(|refused| self.partition.not_proposed(NotProposed::Group(refused)))
    }

    /// Proposes the last entry, or finds it in the log, where an earlier order or a former leader has put it.
    fn propose_split(self, split: &PlannedSplit, parting: &Parting<'_>) -> Result<Proposal, WriteError> {
        self.may_split(split)?;
        let reign = self.partition.leader_term()?;
        if self.partition.halves_in_log().is_some() {
            return Ok(Proposal { slot: self.engine().end(self.id()).slot, reign });
        }
        if !self.partition.transactions().is_free_of_transactions() {
            return Err(WriteError::Conflict);
        }
        let proposed = self.propose_last(&mut self.group.borrow_mut(), split, parting);
        let slot = proposed.map_err(|refused| self.partition.not_proposed(refused))?;
        Ok(Proposal { slot, reign })
    }

    fn propose_last(
        self,
        group: &mut Group,
        split: &PlannedSplit,
        parting: &Parting<'_>,
    ) -> Result<Slot, NotProposed> {
        let now = self.partition.now(&group.replica);
        let last = group.replica.may_end(now, &self.partition.surroundings(&group.places));
        let members = group.places.membership(&last.map_err(NotProposed::Group)?);
        let (own, before) = (group.replica.member().id, group.replica.end().checksum);
        self.partition.propose_next(group, |slot, timestamp| {
            let rows = self.partition.changelog().last_rows(parting, split, slot, timestamp);
            let entry = Entry { slot, timestamp, operations: rows.into(), ..Entry::default() };
            self.last_entry(entry, before, own, &members, split)
        })
    }

    /// The last entry of the log, behind one with the checksum `before`. The leader is the first founder of the halves.
    /// `with` has its place, and the rows with which the halves begin.
    fn last_entry(
        self,
        with: Entry,
        before: u128,
        leader: MemberId,
        members: &Membership,
        split: &PlannedSplit,
    ) -> Entry {
        let mut seats: Vec<Seat> = members.seats().collect();
        seats.sort_by_key(|seat| seat.member != leader);
        let entry = |generation| {
            let halves = self.partition.row.halves(split, generation, &seats).map(Half::from);
            let note = Note::Split(Box::new(Split { members: members.clone(), halves }));
            let Entry { slot, timestamp, operations, .. } = with.clone();
            Entry { slot, timestamp, operations, ..note.entry() }
        };
        let checksum = entry(Generation(0)).checksum(self.id(), self.partition.row.generation, before);
        entry(Generation((checksum as u32).max(1)))
    }

    /// The last entry of the log is applied: from here on this member answers nobody and says nothing.
    pub(crate) fn end(self, group: &mut Group) {
        if group.leads() && self.errs(mistakes::SERVES_AFTER_SPLIT) {
            return;
        }
        if group.leads() {
            self.partition.replication().send_rest(group);
        }
        let members = group.places.membership(group.replica.configuration());
        assert!(group.split.is_some(), "a parent stops only after its split entry is applied");
        group.pause();
        self.partition.life.split();
        self.partition.leadership_changed(false);
        self.partition.life.halt_with(Redirect { leader: None, members }.into());
        self.partition.replication().set_alarm(group);
    }

    /// Somebody knows of a half that stands in the last entry of the log here: that entry is chosen.
    pub(super) fn hear_of_half(self) {
        let (from, chosen) = {
            let group = self.group.borrow();
            (group.replica.member().id, group.replica.end())
        };
        self.partition.replication().tell(Input::Message {
            from,
            message: Message::Commit { chosen },
            entries: &[],
        });
    }

    /// Whether the last entry of its log is chosen, applied or not.
    pub(crate) fn has_ended(self) -> bool {
        self.group.borrow().replica.configuration().is_last()
    }
}
