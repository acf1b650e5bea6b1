//! Starts the child partitions on each member's core, in the event loop turn in which it learns that the split is
//! chosen.
//!
//! ```text
//! leader      proposes the split entry ── chosen ── stops ── children start ── runs for election in both
//! followers   persist it ── learn it is chosen, or of a child ── stop ── children start ── wait for a leader
//! ```
//!
//! No follower can learn that the entry is chosen before the leader has stopped or its lease has expired. So no parent
//! lease is in use when a child elects its first leader, and the children start with new member ids and no promises or
//! bindings. They inherit the write outcomes, settings, clock and slot numbering.
//!
//! On disk both share the parent's tree until the shard splits it in the background.

use crate::error::CreateError;
use crate::format::membership::{BootstrapRecord, Membership};
use crate::format::metadata::Metadata;
use crate::health::Job;
use crate::mutants;
use crate::partition::Partition;
use crate::sessions::Sessions;
use crate::shard::recovery::RecoveredMember;
use crate::shard::{Inner, Shard};
use crate::split::ChildPartition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Generation, PartitionId, ReplicaDescriptor, Timestamp};
use evenkeel_paxos::Member;
use evenkeel_storage::{
    Activity, Attribution, Child, Engine, PartitionError, PendingTreeSplit, RecoveredPartition,
};
use std::rc::{Rc, Weak};

/// A member that lacks the split entry after this long will never get it: the others have stopped.
const MISSED_AFTER_NS: u64 = 5_000_000_000;
/// Delay before retrying to start children when the WAL is full.
const RETRY_DELAY_NS: u64 = 5_000_000;

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// A partition's local children, in key order. Excludes those that have split again, and their descendants.
    pub fn children(&self, parent: PartitionId) -> Vec<Rc<Partition<D, R>>> {
        let ids = self.core.hub.lineage.borrow().children(parent);
        let partitions = self.core.partitions.borrow();
        let here = ids.iter().filter_map(|id| partitions.get(id));
        let mut children: Vec<_> = here.filter(|partition| !partition.is_closed()).cloned().collect();
        children.sort_indirect_by(|one, other| one.row().lower.cmp(&other.row().lower));
        children
    }

    /// The local replica that serves a key: the partition's or, after a split, that of the child that owns the key.
    ///
    /// This is only for requests about keys. A request about a partition's own state, such as its feed or its cursors,
    /// needs [`serving`](Self::serving): the sender would take a child's state for that of both children.
    pub fn owner(&self, id: PartitionId, generation: Generation, key: &[u8]) -> Option<Rc<Partition<D, R>>> {
        let child = || self.children(id).into_iter().find(|child| child.row().owns(key));
        self.serving(id, generation).filter(|named| named.row().owns(key)).or_else(child)
    }

    /// Prepares the core for a child partition's replica, and starts it if the child is known here. A local parent
    /// without that split entry has missed it. The entry may still arrive, and after a timeout the parent replica is
    /// discarded. It was not in the quorum that chose the split, so nothing is lost.
    ///
    /// # Errors
    /// [`CreateError::Present`]: the parent must stay for now. [`CreateError::Forgotten`]: the parent has lost records,
    /// so the child may have existed here.
    pub(crate) async fn evict_conflicting(
        &self,
        row: &PartitionRow,
        initial_members: &[ReplicaDescriptor],
        member: Member,
    ) -> Result<(), CreateError> {
        let Some(parent) = row.parent else { return Ok(()) };
        if self.core.partition(row.id, row.generation).is_some() {
            return Ok(());
        }
        let is_initial_member = initial_members.iter().any(|initial| initial.member == member.id);
        if is_initial_member && self.core.broken.borrow().contains_key(&parent) {
            return Err(CreateError::Forgotten { partition: row.id, member: member.id });
        }
        let present = self.core.partitions.borrow().get(&parent).cloned();
        let Some(present) = present else { return Ok(()) };
        let names_it =
            |children: [(PartitionId, Generation); 2]| children.contains(&(row.id, row.generation));
        let since = present.observations.record_missed_split(self.core.hub.now());
        // A damaged replica is not worth the wait, and blocks WAL trimming.
        let is_intact = !present.is_damaged() || present.mutant_enabled(mutants::DAMAGED_PARENT_AWAITED);
        let may_come = is_intact && self.core.hub.now() < since.after(MISSED_AFTER_NS);
        // A sole replica is never discarded.
        if may_come || initial_members.len() == 1 || present.children_in_log().is_some_and(names_it) {
            let here = present.member();
            let asked = member.id;
            return Err(CreateError::Present { partition: parent, here, asked });
        }
        self.drop_partition(parent, present.row().generation, None).await
    }

    /// Splits on this shard since startup.
    pub fn split_count(&self) -> u64 {
        self.core.hub.lineage.borrow().split_count()
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// The local partition with this generation. Looking up a child may start it.
    pub fn partition(&self, id: PartitionId, generation: Generation) -> Option<Rc<Partition<D, R>>> {
        match self.present(id, generation) {
            Some(present) if present.is_split() => self.start_children(&present),
            None => self.handle_child_reference(id, generation),
            present => return present,
        }
        self.present(id, generation)
    }

    /// Handles a reference to an unknown partition. If a local log ends with the split that creates it, that split is
    /// chosen, because a child is never referenced earlier.
    fn handle_child_reference(&self, id: PartitionId, generation: Generation) {
        let parent = self.hub.lineage.borrow().parent(id);
        let parent = parent.and_then(|parent| self.partitions.borrow().get(&parent).cloned());
        let Some(parent) = parent.filter(|parent| !parent.is_closed()) else { return };
        if parent.children_in_log().is_some_and(|children| children.contains(&(id, generation))) {
            parent.splitter().handle_child_reference();
        }
        if parent.is_split() {
            self.start_children(&parent);
        }
    }

    /// The generation of a local replica, intact or not.
    pub fn generation(&self, id: PartitionId) -> Option<Generation> {
        let intact = self.partitions.borrow().get(&id).map(|partition| partition.row().generation);
        intact.or_else(|| self.broken.borrow().get(&id).map(|broken| broken.copy().generation))
    }

    /// Whether a descendant of this partition is here. A create command is then late and must not resurrect it empty.
    pub fn has_descendant(&self, row: &PartitionRow) -> bool {
        let comes_of_it = |here: &PartitionRow| here.table == row.table && row.owns(&here.lower);
        // Ids grow from parent to child.
        let later = self.hub.lineage.borrow().children_from(row.id);
        let partitions = self.partitions.borrow();
        later.iter().filter_map(|id| partitions.get(id)).any(|here| comes_of_it(here.row()))
    }

    fn present(&self, id: PartitionId, generation: Generation) -> Option<Rc<Partition<D, R>>> {
        let partitions = self.partitions.borrow();
        partitions.get(&id).filter(|partition| partition.row().generation == generation).cloned()
    }

    /// Registers a partition, or its children if its log has ended.
    pub fn admit(&self, partition: Rc<Partition<D, R>>) {
        self.enter(partition.clone());
        if partition.is_split() {
            self.start_children(&partition);
        }
    }

    /// Replaces a partition whose log has ended with its children. Retries soon if that is rejected.
    pub fn start_children(&self, parent: &Partition<D, R>) {
        assert!(parent.is_split(), "children start only after the split entry is applied");
        let _attribution = Attribution::enter(parent.row().id, Activity::Splits);
        match self.open_children(parent) {
            Ok(()) => parent.lifecycle.finish_split(),
            Err(_) => {
                let again = self.hub.now().after(RETRY_DELAY_NS);
                self.hub.timers.set_deadline(parent.row().id, None, Some(again));
            }
        }
    }

    fn open_children(&self, parent: &Partition<D, R>) -> Result<(), PartitionError> {
        let id = parent.row().id;
        let split = parent.group.borrow().split.clone();
        let Some(split) = split else { return Ok(()) };
        if self.engine.generation(id).is_none() {
            // It has just been dropped.
            return Ok(());
        }
        if let Some(reason) = self.engine.log_failure() {
            return Err(reason.into());
        }
        let [Some(left), Some(right)] = split.children.each_ref().map(|child| self.bootstrap_record(child))
        else {
            // It was never admitted, so it is not a member of the children either.
            parent.lifecycle.mark_removed();
            return Ok(());
        };
        let metas = [left.encode(), right.encode()];
        let child = |at: usize| {
            let row = &split.children[at].row;
            Child { id: row.id, generation: row.generation, meta: &metas[at] }
        };
        // The children continue the parent's clock, or a later write of an item could get an earlier timestamp.
        let last_timestamp = parent.last_timestamp();
        // The children's writes follow the split record in the WAL, so there is no need to wait for it.
        drop(self.engine.split(id, &split.children[1].row.lower, [child(0), child(1)])?);
        self.leave(id);
        self.hub.lineage.borrow_mut().record_split(parent.row().parent, id);
        let children = split.children.iter().zip([left, right]);
        let children = children.map(|(child, bootstrap_record)| {
            self.open_child(parent, child, bootstrap_record, last_timestamp)
        });
        let children: Vec<_> = children.collect();
        parent.vectors().hand_down(&children[0], &children[1]);
        for child in &children {
            self.admit(child.clone());
        }
        // Without this, the range would be unavailable for an election timeout.
        if parent.group.borrow().leads() {
            for child in &children {
                child.campaign();
            }
        }
        Ok(())
    }

    /// Opens a child with its parent's state.
    fn open_child(
        &self,
        parent: &Partition<D, R>,
        child: &ChildPartition,
        bootstrap_record: BootstrapRecord,
        last_timestamp: Timestamp,
    ) -> Rc<Partition<D, R>> {
        let PartitionRow { id, generation, .. } = child.row;
        let applied = self.engine.applied(id);
        let group = parent.group.borrow();
        let forgets = parent.mutant_enabled(mutants::OUTCOMES_LOST_IN_SPLIT);
        let is_late = parent.mutant_enabled(mutants::CLOCK_LOST_IN_SPLIT);
        let mut features = group.meta.features.for_child();
        if let Some(global) = &mut features.global
            && parent.mutant_enabled(mutants::FLOOR_LOST_IN_SPLIT)
        {
            Rc::make_mut(global).config.horizon = Timestamp(0);
        }
        let described = RecoveredMember {
            row: child.row.clone(),
            membership: bootstrap_record.initial_members.clone(),
            bootstrap_record,
            meta: Metadata {
                // The retry of a write that the parent applied goes to a child. Outcomes do not record their keys, so
                // both children get all of them.
                sessions: if forgets { Sessions::default() } else { group.meta.sessions.clone() },
                settings: group.meta.settings,
                features,
            },
            split: None,
        };
        let found = RecoveredPartition {
            id,
            generation,
            last_slot: applied.slot,
            last_timestamp: if is_late { Timestamp(0) } else { last_timestamp },
            applied,
            ..RecoveredPartition::default()
        };
        self.open(described, &found, false).expect("there are no entries that could be malformed")
    }

    /// The bootstrap record of a child's local replica; `None` if it has none here.
    fn bootstrap_record(&self, child: &ChildPartition) -> Option<BootstrapRecord> {
        let initial_members = Membership::first(&child.row.founders);
        let own =
            initial_members.descriptors().find(|descriptor| descriptor.place == self.hub.config.place)?;
        Some(BootstrapRecord { member: own.into(), initial_members, row: child.stored.clone() })
    }
}

/// Splits the trees that partitions still share. Returns whether any split failed.
pub(crate) async fn cut<D: Disk, R: Runtime>(core: &Weak<Inner<D, R>>, engine: &Engine<D, R>) -> bool {
    let mut tried = Vec::new();
    let mut failed = false;
    loop {
        // The children may have split again while other trees were being split.
        let next =
            engine.trees().pending_tree_splits().into_iter().find(|unsplit| !tried.contains(&unsplit.parent));
        let (Some(PendingTreeSplit { parent, parts }), Some(core)) = (next, core.upgrade()) else {
            return failed;
        };
        tried.push(parent);
        // Those that are being created, dropped or split are not ready.
        let states: Option<Vec<_>> = parts.iter().map(|&part| core.state_of(part)).collect();
        let health = core.hub.health.clone();
        drop(core);
        failed |= match states {
            Some(states) => {
                let result = engine.trees().split_tree(parent, &states).await;
                health.record(Job::Split, parent, &result);
                result.is_err()
            }
            None => true,
        };
    }
}
