//! Executes partition splits.
//!
//! 1. The partition's row records the split key and the children's ids. The split is irrevocable from then on, so
//!    deletion and repair know which partitions may exist.
//! 2. The split command is resent to the group's leader until the children exist.
//! 3. One catalogue entry replaces the parent's row with the children's.
//! 4. Each core is queried for its child replicas. One that missed the split creates them now.
//! 5. Leadership of the right child moves to another member if its core is less loaded.
//!
//! Repair may run between attempts, because a lost replica must be replaced before its group can split. Each new
//! catalogue leader resumes all splits.

pub(crate) mod requests;

use crate::catalogue::Tenure;
use crate::commands::{self, Command};
use crate::control::controller;
use crate::error::{ControlError, StepError, waiting};
use crate::groups::reconfiguration::GroupGuard;
use crate::limits::{COMMAND_BACKOFF, COMMAND_BACKOFF_MAX, SPLIT_BLOCKED_AFTER};
use crate::members::CallError;
use crate::state::splits::Splits;
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit, TableRow, TableStatus};
use evenkeel_model::system_rows::split_key;
use evenkeel_model::{NodeStatus, PartitionId, ReplicaDescriptor};
use evenkeel_partition::{CreateError, Job};
use evenkeel_wire::message::{PassLead, SplitPartition, SplitResponse};
use std::rc::Rc;

controller! {
    /// Plans and runs partition splits.
    fn splits() -> SplitController { splits: Splits }
}

impl SplitController<'_> {
    /// Resumes all planned splits.
    pub(crate) fn resume_splits(self, tenure: Tenure, tables: &[TableRow], partitions: &[PartitionRow]) {
        for row in partitions {
            let Some(split) = &row.split else { continue };
            // Deleting a table also drops the children, unless they remain for its streams.
            let is_open = |table: &&TableRow| {
                table.id == row.table
                    && (table.status == TableStatus::Active || table.features.stream.is_some())
            };
            if let Some(table) = tables.iter().find(is_open) {
                self.split_in_background(tenure, &table.name, row.id, split, None);
            }
        }
    }

    /// Starts a planned split. The caller may already hold the group lock.
    fn split_in_background(
        self,
        tenure: Tenure,
        table: &str,
        id: PartitionId,
        split: &PlannedSplit,
        hold: Option<GroupGuard>,
    ) {
        let control = Rc::clone(self.control);
        let table = table.to_owned();
        let children = [split.left, split.right];
        assert!(split.left != split.right && !children.contains(&id), "children have ids of their own");
        self.splits.begin(children);
        self.runtime.spawn(async move {
            let _end = (control.begin_work(), scopeguard::guard((), |()| control.splits.end(children)));
            control.splits().drive_split(tenure, &table, id, children, hold).await;
        });
    }

    /// Retries a planned split until it completes, or a new catalogue leader takes it over.
    async fn drive_split(
        self,
        tenure: Tenure,
        table: &str,
        id: PartitionId,
        children: [PartitionId; 2],
        mut hold: Option<GroupGuard>,
    ) {
        let mut failures = 0;
        let mut backoff = Backoff::new(COMMAND_BACKOFF, COMMAND_BACKOFF_MAX);
        let retry = self.control.shard.health().retry(Job::Split, id);
        while let Err(error) = self.try_split(tenure, table, id, hold.take()).await {
            if self.control.is_closing() || self.catalogue.check(tenure).is_err() {
                return;
            }
            retry.failed(&error);
            failures += 1;
            if failures == SPLIT_BLOCKED_AFTER {
                tracing::warn!("partition {id} is not split yet: {error}");
                self.splits.wait(children);
            }
            self.catalogue.back_off(backoff.next_delay()).await;
        }
    }

    /// Sends the split command once. If the children exist, writes their rows.
    async fn try_split(
        self,
        tenure: Tenure,
        table: &str,
        id: PartitionId,
        hold: Option<GroupGuard>,
    ) -> Result<(), StepError> {
        let Some((row, split)) = self.pending_split(table, id).await? else { return Ok(()) };
        // Block membership changes meanwhile.
        let hold = hold.or_else(|| self.control.groups().hold(id, None));
        let _hold = hold.ok_or_else(|| waiting(&row, "its membership is changing"))?;
        let children = self.send_split(&row, &split).await?;
        let lock = self.catalogue.lock_table(table).await?;
        self.catalogue.check(tenure)?;
        if self.pending_split(table, id).await?.is_none() {
            return Ok(());
        }
        assert!(self.control.changes.is_busy(id), "a split excludes healing, moves and deletion");
        self.catalogue.part(tenure, id, &children).await?;
        drop(lock);
        tracing::info!("partition {id} is split into {} and {}", split.left, split.right);
        self.settle_children_in_background(tenure, children);
        Ok(())
    }

    /// The row of a partition with an unfinished split. `None` if its table is being dropped, which also drops the
    /// children.
    async fn pending_split(
        self,
        table: &str,
        id: PartitionId,
    ) -> Result<Option<(PartitionRow, PlannedSplit)>, ControlError> {
        let Some(table) = self.catalogue.table(table).await? else { return Ok(None) };
        if table.status != TableStatus::Active && self.control.streams().retired(&table).await?.is_empty() {
            return Ok(None);
        }
        let row = self.catalogue.partition_row(id).await?.filter(|row| row.table == table.id);
        Ok(row.and_then(|row| {
            let PlannedSplit { key, left, right } = row.split.clone()?;
            // A key planned by an earlier release may separate an item from its derived rows. The children's ids are
            // the same whichever key the group receives first.
            let key = split_key(&key, !table.features.local.is_empty());
            Some((row, PlannedSplit { key, left, right }))
        }))
    }

    /// Tries a group's members in turn until the leader has split it. Returns the children's rows.
    async fn send_split(
        self,
        row: &PartitionRow,
        split: &PlannedSplit,
    ) -> Result<[PartitionRow; 2], StepError> {
        let PlannedSplit { key, left, right } = split.clone();
        let command = SplitPartition { partition: row.id, generation: row.generation, key, left, right };
        let mut last = waiting(row, "none of its nodes is up");
        for at in self.control.groups().may_lead(row) {
            let parted = if at == self.control.own {
                let parted = self.control.shard.split_partition(&command).await;
                parted.map_err(|unfinished| unfinished.at(at))
            } else {
                self.control.members.split_partition(at, &command).await
            };
            match parted {
                Ok(SplitResponse { rows: [one, other] }) => {
                    return Ok([decode_child(row, left, &one)?, decode_child(row, right, &other)?]);
                }
                // The leader has received the command.
                Err(error @ CallError::InProgress { .. }) => return Err(error.into()),
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }

    /// Ensures that each core has its replicas of both children, then separates their leaders.
    fn settle_children_in_background(self, tenure: Tenure, children: [PartitionRow; 2]) {
        let control = Rc::clone(self.control);
        self.runtime.spawn(async move {
            let _end = control.begin_work();
            let completed =
                all(children.iter().map(|half| control.groups().complete_group(tenure, half))).await;
            if completed.iter().any(Result::is_err) {
                control.groups().complete_in_background(tenure);
            }
            if let Err(error) = control.splits().move_leader(tenure, &children[1]).await {
                // Placement eventually balances leaders.
                tracing::debug!(%error, "both child partitions are led by the same core");
            }
        });
    }

    /// Transfers a new child's leadership to the member on the least loaded core. Until then both children are led
    /// where the parent was. With a leader zone, placement separates them within that zone instead.
    async fn move_leader(self, tenure: Tenure, child: &PartitionRow) -> Result<(), StepError> {
        if self.catalogue.view().await?.leader_zone(child.table, |_| true).is_some() {
            return Ok(());
        }
        let now_ns = self.runtime.now_ns();
        let traffic = |descriptor: &ReplicaDescriptor| {
            let node = self.reports.node(descriptor.place.node, now_ns)?;
            let shard = node.shards.get(usize::from(descriptor.place.shard.0))?;
            (node.status == NodeStatus::Up).then_some(shard.traffic)
        };
        let Some((first, others)) = child.replicas.split_first() else { return Ok(()) };
        let children = others.iter().filter_map(|descriptor| Some((traffic(descriptor)?, descriptor.member)));
        let Some((least, to)) = children.min() else { return Ok(()) };
        if traffic(first).is_some_and(|own| own < least) {
            return Ok(());
        }
        let hold = self.control.groups().hold(child.id, None);
        let hold = hold.ok_or_else(|| waiting(child, "its membership is changing"))?;
        let command = Command::Lead(PassLead { partition: child.id, generation: child.generation, to });
        self.control.groups().execute(tenure, child, &command, &hold).await
    }
}

/// Decodes a child's row as returned by its group.
fn decode_child(parent: &PartitionRow, id: PartitionId, stored: &[u8]) -> Result<PartitionRow, StepError> {
    let row = commands::partition_row(id, stored)?;
    if row.id == id && row.parent == Some(parent.id) {
        return Ok(row);
    }
    let reason = format!("it describes partition {}", row.id);
    Err(CreateError::Row { partition: id, reason }.into())
}
