//! Replaces the replicas of a shard whose WAL lost records.
//!
//! The shard knows which of its replicas are incomplete, but not which it has lost entirely. So every replica that the
//! catalogue lists there is checked and, unless intact, replaced in place, group by group. A single-replica partition
//! is skipped, because no other replica has its data.

use crate::catalogue::Tenure;
use crate::control::controller;
use crate::error::{ControlError, StepError, waiting};
use crate::limits::GROUPS_AT_ONCE;
use crate::state::rejoins::RejoinProgress;
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::{PartitionRow, TableStatus};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, NodeId, PartitionId, ShardAddr, TableId};
use std::cell::{RefCell, RefMut};
use std::collections::HashSet;

/// The outcome for one member.
enum MemberOutcome {
    /// It is intact, or does not belong here.
    Intact,
    /// It was replaced.
    Replaced,
    /// No other replica has its missing data.
    Gone,
}

controller! {
    /// Replaces the replicas of shards that have lost WAL records.
    fn rejoins() -> RejoinController { rejoining: RefCell<SortedMap<ShardAddr, RejoinProgress>> }
}

impl<'a> RejoinController<'a> {
    /// See [`crate::Control::rejoin`].
    pub(crate) async fn rejoin(self, at: ShardAddr, incarnation: u64) -> Result<bool, ControlError> {
        let tenure = self.catalogue.tenure()?;
        if let Some(known) = self.rejoining(at, tenure, incarnation) {
            return Ok(known.is_done);
        }
        let begun = RejoinProgress {
            tenure,
            incarnation,
            fresh: None,
            is_done: false,
            since_ms: self.control.now_ms(),
            lost: HashSet::new(),
        };
        self.rejoining.borrow_mut().insert(at, begun);
        self.control.in_background(
            tenure,
            format!("replacing lost replicas on {at}"),
            move |control| async move {
                let known =
                    control.rejoins().rejoining(at, tenure, incarnation).and_then(|known| known.fresh);
                let fresh = match known {
                    Some(fresh) => fresh,
                    // If the catalogue has lost partitions, this also prevents reuse of their ids.
                    None => PartitionId(control.catalogue.take_ids(tenure, 1).await?),
                };
                if let Some(mut known) = control.rejoins().rejoining(at, tenure, incarnation) {
                    known.fresh = Some(fresh);
                }
                while control.rejoins().replace_lost(tenure, at, fresh).await? {}
                if let Some(mut known) = control.rejoins().rejoining(at, tenure, incarnation) {
                    (known.is_done, known.lost) = (true, HashSet::new());
                }
                Ok(())
            },
        );
        Ok(false)
    }

    /// See [`crate::Control::first_new_partition`].
    pub(crate) async fn first_new_partition(
        self,
        at: ShardAddr,
        incarnation: u64,
    ) -> Result<Option<PartitionId>, ControlError> {
        Ok(self.rejoining(at, self.catalogue.tenure()?, incarnation).and_then(|known| known.fresh))
    }

    /// The running nodes that are known to have lost their replica of a partition.
    pub(crate) fn lost_on(self, id: PartitionId) -> Vec<NodeId> {
        let rejoining = self.rejoining.borrow();
        let tenure = self.catalogue.tenure().ok();
        let lost =
            rejoining.iter().filter(|(_, known)| Some(known.tenure) == tenure && known.lost.contains(&id));
        lost.map(|(at, _)| at.node).filter(|&node| !self.control.is_offline(node)).collect()
    }

    /// Whether any of these shards has reported lost replicas since this time, in milliseconds since the Unix epoch.
    pub(crate) fn has_lost_since(self, includes: impl Fn(ShardAddr) -> bool, time_ms: u64) -> bool {
        self.rejoining.borrow().iter().any(|(at, known)| includes(*at) && known.since_ms >= time_ms)
    }

    fn set_lost(self, at: ShardAddr, id: PartitionId, is_lost: bool) {
        if let Some(known) = self.rejoining.borrow_mut().get_mut(&at) {
            if is_lost {
                known.lost.insert(id)
            } else {
                known.lost.remove(&id)
            };
        }
    }

    /// The shard's repair progress for this incarnation, if repair has started.
    fn rejoining(
        self,
        at: ShardAddr,
        tenure: Tenure,
        incarnation: u64,
    ) -> Option<RefMut<'a, RejoinProgress>> {
        let is_this =
            |known: &&mut RejoinProgress| (known.tenure, known.incarnation) == (tenure, incarnation);
        RefMut::filter_map(self.rejoining.borrow_mut(), |all| all.get_mut(&at).filter(is_this)).ok()
    }

    /// Whether a shard rejects an initial member of this partition because it may have lost an earlier one.
    pub(crate) fn may_be_forgotten(self, at: ShardAddr, id: PartitionId) -> bool {
        let rejoining = self.rejoining.borrow();
        let known = rejoining.get(&at).filter(|known| !known.is_done);
        known.and_then(|known| known.fresh).is_some_and(|fresh| id < fresh)
            && !self.runtime.mutant_enabled(crate::mutants::REJECTED_LAYOUT_KEPT)
    }

    /// Replaces a shard's damaged or missing replicas of partitions below `fresh`. Returns whether there were any.
    async fn replace_lost(
        self,
        tenure: Tenure,
        at: ShardAddr,
        fresh: PartitionId,
    ) -> Result<bool, StepError> {
        let orphans: HashSet<PartitionId> =
            self.control.cleanup().orphans().await?.iter().map(|row| row.id).collect();
        let tables = self.catalogue.tables().await?;
        let unfinished = tables.iter().filter(|table| table.status == TableStatus::Creating);
        let unfinished: HashSet<TableId> = unfinished.map(|table| table.id).collect();
        let mut rows = self.catalogue.partitions_on(at.node).await?;
        // Initial members of later partitions are created after this finishes.
        let is_later = |row: &PartitionRow| fresh <= row.id && unfinished.contains(&row.table);
        rows.retain(|row| !(orphans.contains(&row.id) || is_later(row)));
        if let Some(known) = self.rejoining.borrow_mut().get_mut(&at) {
            let is_here = |row: &&PartitionRow| row.replicas.iter().any(|member| member.place == at);
            known.lost =
                rows.iter().filter(is_here).map(|row| row.id).filter(|id| known.lost.contains(id)).collect();
        }
        let mut waits = Ok(());
        let mut replaced = false;
        let mut gone = Vec::new();
        let checks = rows.iter().map(|row| self.replace_member(tenure, row, at, &unfinished));
        for (row, found) in rows.iter().zip(at_most(GROUPS_AT_ONCE, checks).await) {
            match found {
                Ok(MemberOutcome::Intact) => {}
                Ok(MemberOutcome::Replaced) => replaced = true,
                Ok(MemberOutcome::Gone) => gone.push(row.id),
                Err(error @ StepError::Catalogue(_)) => return Err(error),
                // One blocked group delays no other.
                Err(error) => waits = Err(error),
            }
        }
        self.control.restores().restart_lost(&mut gone).await?;
        waits?;
        // Reported once, by the last round.
        for id in gone.iter().filter(|_| !replaced) {
            tracing::error!(
                "the only replica of partition {id}, on {at}, has lost data; run `evenkeel partition \
                 recover {id} --accept-loss` to continue without it"
            );
        }
        Ok(replaced)
    }

    /// Checks a group's replica on a shard, and replaces it unless it is intact.
    async fn replace_member(
        self,
        tenure: Tenure,
        row: &PartitionRow,
        at: ShardAddr,
        unfinished: &HashSet<TableId>,
    ) -> Result<MemberOutcome, StepError> {
        let lost = row.replicas.iter().copied().find(|descriptor| descriptor.place == at);
        let Some(lost) = lost else { return Ok(MemberOutcome::Intact) };
        self.catalogue.check(tenure)?;
        let found = self.control.groups().state_at(at, row).await?;
        let is_intact = found.is_some_and(|found| found.member == lost.member);
        self.set_lost(at, row.id, !is_intact && !unfinished.contains(&row.table));
        if is_intact {
            return Ok(MemberOutcome::Intact);
        }
        if row.replicas.len() == 1 {
            return Ok(MemberOutcome::Gone);
        }
        // A restored group that has grown has a leader, and restoring its table may take hours.
        if unfinished.contains(&row.table) && row.generation != Generation::WITH_CONTENT {
            return Err(waiting(row, "its table is being created"));
        }
        if self.lost_on(row.id).len() > 1 {
            // Without a majority the command cannot succeed, and its retries would hold up the other groups.
            self.control.groups().leader_of(row).await?;
        }
        let replaced = self.control.groups().replace(tenure, row, lost, at).await;
        if replaced.is_ok() {
            self.set_lost(at, row.id, false);
        }
        if replaced.is_err() && unfinished.contains(&row.table) && row.founders.len() > 1 {
            // Its data was to be restored here and on one other core, so the group may never elect a leader.
            self.control.restores().restart_lost(&mut vec![row.id]).await?;
        }
        replaced.map(|()| MemberOutcome::Replaced)
    }
}
