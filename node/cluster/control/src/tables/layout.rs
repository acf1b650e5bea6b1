//! Places new tables on the available nodes. A group that loses its majority during table creation cannot elect a
//! leader to replace members, so the table is then placed again.

use crate::catalogue::Tenure;
use crate::error::{ControlError, StepError};
use crate::limits::GROUPS_AT_ONCE;
use crate::members::CallError;
use crate::placement::{self, NodeView};
use crate::table_spec::table_of;
use crate::tables::TableController;
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::catalogue::{PartitionRow, Rates, TableRow, TableStatus};
use evenkeel_model::{MemberId, NodeStatus, TableId};

impl TableController<'_> {
    /// Allocates a fresh id for a new table and writes its partition rows. The caller then writes the table row, and
    /// does both within [`Self::or_sweep`]. An on-demand index is sized like its `base` table, whose writes it receives.
    pub(crate) async fn lay_out(
        self,
        tenure: Tenure,
        table: TableRow,
        base: Option<&TableRow>,
    ) -> Result<(TableRow, Vec<PartitionRow>), ControlError> {
        let nodes = self.control.registry().nodes_to_place_on().await?;
        let sized_like = base.filter(|_| table.throughput.is_none()).unwrap_or(&table);
        let count_for = |table| placement::initial_partitions(table, placement::shard_count(&nodes));
        let count = if table.settings.warm == Rates::default() {
            count_for(sized_like)
        } else {
            count_for(sized_like).max(count_for(&table))
        };
        let copysets = self.control.repair().copysets(&nodes).await?;
        let first = self.catalogue.take_ids(tenure, count as u64 + 1).await?;
        let table = TableRow { id: TableId(first), ..table };
        let partitions = placement::place(&nodes, &copysets, table.id, first + 1, count);
        let written = partitions.iter().map(|partition| self.catalogue.put_partition(tenure, partition));
        at_most(GROUPS_AT_ONCE, written).await.into_iter().collect::<Result<(), _>>()?;
        Ok((table, partitions))
    }

    /// Runs placement writes. On failure, garbage-collects any partition rows left without a table row.
    pub(crate) async fn or_sweep<T>(
        self,
        tenure: Tenure,
        writes: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        writes.await.inspect_err(|_| self.control.cleanup().sweep_in_background(tenure))
    }

    /// Places a table again while it is being created and so has no data. Its old partitions are garbage-collected.
    /// Returns `None` if the table has since been replaced.
    pub(super) async fn lay_out_again(
        self,
        tenure: Tenure,
        table: &TableRow,
    ) -> Result<Option<(TableRow, Vec<PartitionRow>)>, ControlError> {
        let lock = self.catalogue.lock_table(&table.name).await?;
        let is_same = |now: &TableRow| now.id == table.id && now.status == TableStatus::Creating;
        let Some(now) = self.catalogue.table(&table.name).await?.filter(is_same) else { return Ok(None) };
        let writes = async {
            let base = match now.features.role {
                Role::Index => self.catalogue.table(table_of(&now.name)).await?,
                _ => None,
            };
            let (again, partitions) = self.lay_out(tenure, now, base.as_ref()).await?;
            let mut rows = vec![again.clone()];
            // The base table refers to an index by id.
            rows.extend(base.map(|base| with_other_id(base, table.id, again.id)));
            self.catalogue.put_tables(tenure, &rows).await?;
            Ok((again, partitions))
        };
        let (again, partitions) = self.or_sweep(tenure, writes).await?;
        drop(lock);
        tracing::info!("placing table {} again: nodes were lost during its creation", again.name);
        self.control.cleanup().sweep_in_background(tenure);
        Ok(Some((again, partitions)))
    }

    /// Whether a new group can never have a majority, given the errors of its uncreated members. A member is lost if
    /// its node is permanently gone or abandoned for another in its zone. It is also lost if its shard rejects it as
    /// possibly forgotten: that shard recovers only once the table is created, or placed under ids it cannot have seen.
    /// With one member lost, an unreachable node is not awaited, since it may never return.
    pub(crate) async fn is_lost(
        self,
        row: &PartitionRow,
        left: &[(MemberId, StepError)],
    ) -> Result<bool, ControlError> {
        let mut gone = self.control.cleanup().gone().await?;
        let nodes = self.control.repair().node_views();
        let has_successor = |lost: &&NodeView| {
            self.control.cleanup().is_abandoned(lost)
                && nodes.iter().any(|node| node.zone == lost.zone && node.status == NodeStatus::Up)
        };
        gone.extend(nodes.iter().filter(has_successor).map(|lost| lost.id));
        let is_gone = |member: MemberId| {
            row.replicas
                .iter()
                .any(|descriptor| descriptor.member == member && gone.contains(&descriptor.place.node))
        };
        let is_refused = |error: &StepError| {
            matches!(error, StepError::Call(CallError::Refused { .. }) | StepError::Local(_))
        };
        let is_forgotten = |member: MemberId| {
            let descriptor = row.replicas.iter().find(|descriptor| descriptor.member == member);
            descriptor
                .is_some_and(|descriptor| self.control.rejoins().may_be_forgotten(descriptor.place, row.id))
        };
        let is_lost = |(member, error): &&(MemberId, StepError)| {
            is_gone(*member)
                || is_refused(error)
                || matches!(error, StepError::Away(_))
                    && !self.runtime.mutant_enabled(crate::mutants::LAYOUT_AWAITS_ABSENT_NODE)
        };
        let lost = left.iter().filter(is_lost).count();
        // Otherwise another layout would fare no better.
        let is_outdated = |(member, error): &(MemberId, StepError)| {
            is_gone(*member) || is_refused(error) && is_forgotten(*member)
        };
        Ok(lost * 2 >= row.replicas.len() && left.iter().any(is_outdated))
    }
}

/// Points one of a table's indexes at a different hidden table.
fn with_other_id(mut table: TableRow, former: TableId, id: TableId) -> TableRow {
    let index = table.features.global.iter_mut().find(|index| index.table == former);
    if let Some(index) = index {
        index.table = id;
    }
    table
}
