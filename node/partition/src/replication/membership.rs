//! How new members come into the group: a number is reserved for each, it is made under that number
//! ([`Shard::create_member`](crate::Shard::create_member)), and the group takes it in.

use super::Surroundings;
use crate::error::WriteError;
use crate::mistakes;
use crate::partition::component;
use crate::partition::write::{NotProposed, Proposal};
use crate::replication::Group;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Seat, Slot};
use evenkeel_paxos::{Configuration, Input, MemberId, Message, Output, Refused, Replica, Time};
use std::cell::RefCell;

component! {
    /// Changes the members of the partition's group.
    pub struct Reconfiguration { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> Reconfiguration<'_, D, R> {
    /// Reserves a number for a new member. Nobody else gets it, whoever leads. A number that is reserved later and
    /// used earlier makes it void. Chosen when it returns.
    ///
    /// # Errors
    /// [`WriteError::NotLeader`], [`WriteError::Refused`] if another change is under way, or what a write may meet
    /// while it waits. There is no number then, and a new one must be asked for.
    pub async fn reserve_number(self) -> Result<MemberId, WriteError> {
        self.partition.check_open()?;
        let reign = self.partition.life.term();
        let reserved = self.change_members(&[], |replica, now, facts, out| {
            let number = replica.reserve(now, facts, out)?;
            Ok((number, replica.end().slot))
        });
        let refused = |refused| self.partition.not_proposed(NotProposed::Group(refused));
        let (number, slot) = reserved.map_err(refused)?;
        self.partition.life.chosen(Proposal { slot, reign }).await?;
        if self.errs(mistakes::NUMBER_REUSED) {
            let members = *self.group.borrow().replica.configuration();
            return Ok(MemberId(1 + members.ids().iter().map(|id| id.0).max().unwrap_or_default()));
        }
        Ok(number)
    }

    /// Begins to put a new member, made under a reserved number, in the place of another. It comes in once it holds
    /// what is chosen; [`crate::Partition::redirect`] then lists it.
    ///
    /// # Errors
    /// See [`Refused`]; [`Refused::Full`] also while its core is not known to read what this log says.
    pub fn swap(self, remove: MemberId, add: Seat) -> Result<(), Refused> {
        self.check_reads(&[add])?;
        self.change_members(&[add], |replica, now, facts, out| {
            replica.swap(now, remove, add.into(), facts, out)
        })?;
        if self.errs(mistakes::SWAP_BEFORE_LEARNED) {
            let (ballot, upto) = {
                let group = self.group.borrow();
                (group.replica.promised(), group.replica.end().slot)
            };
            let message = Message::Accepted { ballot, upto, epoch: 0 };
            self.partition.replication().tell(Input::Message { from: add.member, message, entries: &[] });
        }
        Ok(())
    }

    /// Up to which slot all members with trees hold the log durably, if this one leads and there is a log replica.
    pub fn held_by_trees(self) -> Option<Slot> {
        self.group.borrow().replica.held_by_trees()
    }

    /// Begins to grow a group with one member to three. The conditions are those of [`Self::swap`].
    ///
    /// # Errors
    /// See [`Refused`].
    pub fn grow(self, add: [Seat; 2]) -> Result<(), Refused> {
        self.check_reads(&add)?;
        self.change_members(&add, |replica, now, facts, out| {
            replica.grow(now, add.map(Into::into), facts, out)
        })?;
        // The only member of a group keeps nothing for others.
        self.engine().keep(self.id(), self.hub().config.tail_bytes_max);
        Ok(())
    }

    /// A member that does not know what the table has it do could come to lead, and would write without what follows.
    fn check_reads(self, add: &[Seat]) -> Result<(), Refused> {
        let (own, outbox) = (self.hub().config.place, &self.hub().config.outbox);
        let says_nothing = self.group.borrow().meta.kept.is_none() && !self.partition.work.is_any();
        let reads = |seat: &Seat| {
            // What a core reads is known once the two have spoken.
            self.hub().peers.core(seat.place);
            seat.place == own || outbox.reads_duties(seat.place)
        };
        if says_nothing || add.iter().all(reads) { Ok(()) } else { Err(Refused::Full) }
    }

    /// Takes in who the members of the group are, as one of them knows. If this one was replaced, it learns so, however
    /// much of the log it lacks.
    pub fn hear_members(self, configuration: Configuration) {
        let from = self.partition.member();
        if configuration.has_removed(from) {
            let (ballot, base) = Default::default();
            let message = Message::Begin { ballot, base, configuration };
            self.partition.replication().tell(Input::Message { from, message, entries: &[] });
        }
    }

    /// Gives up a change that waits for these new members, or for any if none are named. Otherwise they might come in after
    /// they were dropped.
    pub fn abandon(self, add: &[Seat]) {
        let added: Vec<MemberId> = add.iter().map(|seat| seat.member).collect();
        self.group.borrow_mut().replica.abandon(&added);
    }

    /// Asks consensus for a change that may bring these members in, and does what it asks.
    fn change_members<T>(
        self,
        add: &[Seat],
        change: impl FnOnce(&mut Replica, Time, &Surroundings<'_, R>, &mut Output) -> Result<T, Refused>,
    ) -> Result<T, Refused> {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        add.iter().for_each(|seat| group.places.learn(self.hub(), seat.member, seat.place));
        // The only member of a group needs no time, but others may be about to come.
        let now = self.hub().now();
        let facts = self.partition.surroundings(&group.places);
        let changed = change(&mut group.replica, now, &facts, &mut group.out)?;
        if !add.is_empty() {
            // What is said to a new member may be lost, and nobody asks for the change again: the leader must look after
            // it, even if nothing else happens in the group.
            group.replica.step(now, Input::Tick, &facts, &mut group.out);
        }
        self.partition.replication().perform(group);
        Ok(changed)
    }
}
