//! Adding a member: an id is reserved, the replica is created with that id
//! ([`Shard::create_member`](crate::Shard::create_member)), and the group admits it.

use super::ReplicaEnvironment;
use crate::error::WriteError;
use crate::mutants;
use crate::partition::component;
use crate::partition::write::{Proposal, ProposalRejected};
use crate::replication::Group;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ReplicaDescriptor, Slot};
use evenkeel_paxos::{Configuration, Input, MemberId, Message, Output, ProposeError, Replica, Time};
use std::cell::RefCell;

component! {
    /// Changes the members of the partition's group.
    pub struct Reconfiguration { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> Reconfiguration<'_, D, R> {
    /// Reserves a member id that is unique across leaders. It becomes void if a later id is used first. Chosen on
    /// return.
    ///
    /// # Errors
    /// [`WriteError::NotLeader`], [`WriteError::NotReady`] if another change is in progress, or any error of a waiting
    /// write. The caller must then reserve a new id.
    pub async fn reserve_number(self) -> Result<MemberId, WriteError> {
        self.partition.check_open()?;
        let tenure = self.partition.lifecycle.tenure();
        let reserved = self.change_members(&[], |replica, now, environment, out| {
            let number = replica.reserve(now, environment, out)?;
            Ok((number, replica.end().slot))
        });
        let refused = |refused| self.partition.propose_error(ProposalRejected::Group(refused));
        let (number, slot) = reserved.map_err(refused)?;
        self.partition.lifecycle.chosen(Proposal { slot, tenure }).await?;
        if self.mutant_enabled(mutants::NUMBER_REUSED) {
            let members = *self.group.borrow().replica.configuration();
            return Ok(MemberId(1 + members.ids().iter().map(|id| id.0).max().unwrap_or_default()));
        }
        Ok(number)
    }

    /// Starts replacing a member with one created under a reserved id. It is admitted once it has all chosen entries;
    /// [`crate::Partition::redirect`] then lists it.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub fn swap(self, remove: MemberId, add: ReplicaDescriptor) -> Result<(), ProposeError> {
        self.change_members(&[add], |replica, now, environment, out| {
            replica.swap(now, remove, add.into(), environment, out)
        })?;
        if self.mutant_enabled(mutants::SWAP_BEFORE_LEARNED) {
            let (ballot, upto) = {
                let group = self.group.borrow();
                (group.replica.promised(), group.replica.end().slot)
            };
            let message = Message::Accepted { ballot, upto, epoch: 0 };
            self.partition.replication().handle_input(Input::Message {
                from: add.member,
                message,
                entries: &[],
            });
        }
        Ok(())
    }

    /// The slot that is durable on all storage replicas, if this member leads a group with a log replica.
    pub fn durable_on_storage_replicas(self) -> Option<Slot> {
        self.group.borrow().replica.durable_on_storage_replicas()
    }

    /// Whether this replica and a reachable third one are storage replicas that are not known to be damaged.
    pub fn has_two_intact_replicas_besides(self, member: MemberId) -> bool {
        let others = self.partition.repair().intact_members(&self.group.borrow());
        self.partition.is_intact() && others.iter().any(|&other| other != member)
    }

    /// Begins to grow a group with one member to three. The conditions are those of [`Self::swap`].
    pub fn grow(self, add: [ReplicaDescriptor; 2]) -> Result<(), ProposeError> {
        self.change_members(&add, |replica, now, environment, out| {
            replica.grow(now, add.map(Into::into), environment, out)
        })?;
        // The only member of a group keeps nothing for others.
        self.engine().set_entry_cache_bytes(self.id(), self.hub().config.tail_bytes_max);
        Ok(())
    }

    /// Applies the membership reported by a peer. A replaced member thus learns of its removal, however far it lags.
    pub fn learn_membership(self, configuration: Configuration) {
        let from = self.partition.member();
        if configuration.has_removed(from) {
            let (ballot, base) = Default::default();
            let message = Message::Begin { ballot, base, configuration };
            self.partition.replication().handle_input(Input::Message { from, message, entries: &[] });
        }
    }

    /// Aborts a change that is waiting for these new members, or for any if none are given. They might otherwise be
    /// admitted after being dropped.
    pub fn abandon(self, add: &[ReplicaDescriptor]) {
        let added: Vec<MemberId> = add.iter().map(|descriptor| descriptor.member).collect();
        self.group.borrow_mut().replica.abandon(&added);
    }

    /// Requests a change that may add these members, and executes the resulting consensus actions.
    fn change_members<T>(
        self,
        add: &[ReplicaDescriptor],
        change: impl FnOnce(
            &mut Replica,
            Time,
            &ReplicaEnvironment<'_, R>,
            &mut Output,
        ) -> Result<T, ProposeError>,
    ) -> Result<T, ProposeError> {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        for descriptor in add {
            group.addresses.learn(self.hub(), descriptor.member, descriptor.place);
        }
        // A sole member needs no clock, but others may be about to join.
        let now = self.hub().now();
        let environment = self.partition.environment(&group.addresses);
        let changed = change(&mut group.replica, now, &environment, &mut group.out)?;
        if !add.is_empty() {
            // Messages to a new member may be lost and the change is not requested again, so the leader must retry even
            // in an idle group.
            group.replica.step(now, Input::Tick, &environment, &mut group.out);
        }
        self.partition.replication().perform(group);
        Ok(changed)
    }
}
