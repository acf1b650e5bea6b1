//! Syncs partition rows with their groups: a group's log is authoritative for its membership, which its leader reports.

use super::{GroupController, is_newer};
use crate::catalogue::Tenure;
use crate::error::{ControlError, StepError};
use crate::limits::GROUPS_AT_ONCE;
use crate::placement::NodeView;
use crate::state::reports::lists;
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, PartitionId, ReplicaDescriptor};

impl GroupController<'_> {
    /// Updates the rows of all groups whose leaders have reported a different membership.
    pub(crate) async fn follow_reports(self, tenure: Tenure) -> Result<(), ControlError> {
        let mut changed = self.reports.changed();
        // An operation in progress updates the row itself when it ends.
        changed.retain(|group| !self.changes.is_busy(group.partition));
        for groups in changed.chunks(GROUPS_AT_ONCE) {
            let _lock = self.catalogue.lock().await?;
            self.catalogue.check(tenure)?;
            let followed = groups.iter().map(|group| async move {
                self.list(tenure, group.partition, group.generation, &group.descriptors).await?;
                self.reports.record_group(group, true);
                Ok::<(), ControlError>(())
            });
            all(followed).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Updates one partition row to its group's current membership.
    pub(crate) async fn follow(
        self,
        tenure: Tenure,
        row: &PartitionRow,
        descriptors: Vec<ReplicaDescriptor>,
    ) -> Result<(), StepError> {
        let waiting = &self.row_updates.waiting;
        let own = (tenure, row.generation, descriptors);
        waiting.borrow_mut().insert(row.id, own.clone());
        let _dequeue = scopeguard::guard((), |()| drop(waiting.borrow_mut().remove(&row.id)));
        let _writer = self.row_updates.writer.lock().await;
        self.runtime.yield_if_due().await;
        let _lock = self.catalogue.lock().await?;
        self.catalogue.check(tenure)?;
        // If an earlier batch had this row, it is only read here, unless that write failed.
        let mut batch = vec![(row.id, own)];
        if waiting.borrow_mut().remove(&row.id).is_some() {
            batch.extend((1..GROUPS_AT_ONCE).map_while(|_| waiting.borrow_mut().pop_first()));
        }
        let written = batch
            .iter()
            .map(|(id, (tenure, generation, members))| self.list(*tenure, *id, *generation, members));
        Ok(all(written).await.swap_remove(0)?)
    }

    /// Writes these members to a row, unless it lists newer ones. A missing row means that the table was deleted.
    async fn list(
        self,
        tenure: Tenure,
        id: PartitionId,
        generation: Generation,
        descriptors: &[ReplicaDescriptor],
    ) -> Result<(), ControlError> {
        let row = self.catalogue.partition_row(id).await?.filter(|row| row.generation == generation);
        let Some(row) = row.filter(|row| !lists(row, descriptors) && is_newer(descriptors, &row.replicas))
        else {
            return Ok(());
        };
        let node = |id| self.reports.node(id, self.runtime.now_ns()).map(NodeView::from);
        self.control.survey.record_members(&row, descriptors, node, self.control.now_ms());
        let is_member = |member: &_| descriptors.iter().any(|descriptor| descriptor.member == *member);
        let unmade = row.unmade.iter().copied().filter(is_member).collect();
        let row = PartitionRow { replicas: descriptors.to_vec(), unmade, ..row };
        self.catalogue.put_partition(tenure, &row).await
    }
}
