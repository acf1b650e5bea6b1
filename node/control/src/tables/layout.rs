//! New tables are laid out on the nodes that are there. If a group loses its majority before the table is made, nobody
//! can lead it and have its members replaced. Then the table is laid out again.

use super::TableController;
use crate::catalogue::Reign;
use crate::limits::PARTITIONS_AT_CREATION_MAX;
use crate::members::CallError;
use crate::placement::NodeView;
use crate::tables::indexes::table_of;
use crate::{ControlError, StepError, placement};
use evenkeel_host::together::all;
use evenkeel_model::catalogue::duties::Role;
use evenkeel_model::catalogue::{PartitionRow, TableRow, TableStatus};
use evenkeel_model::{MemberId, NodeLife, TableId};

impl TableController<'_> {
    /// Gives a table that is to be made an id that was never used, and writes the rows of its partitions. The caller writes
    /// that of the table next, and does both within [`Self::or_sweep`].
    pub(super) async fn lay_out(
        self,
        reign: Reign,
        table: TableRow,
    ) -> Result<(TableRow, Vec<PartitionRow>), ControlError> {
        let nodes = self.control.registry().nodes_to_place_on().await?;
        let count = placement::shard_count(&nodes).min(PARTITIONS_AT_CREATION_MAX);
        let first = self.catalogue.take_ids(reign, count as u64 + 1).await?;
        let table = TableRow { id: TableId(first), ..table };
        let partitions = placement::place(&nodes, table.id, first + 1, count);
        let written = partitions.iter().map(|partition| self.catalogue.put_partition(reign, partition));
        all(written).await.into_iter().collect::<Result<(), _>>()?;
        Ok((table, partitions))
    }

    /// Does some of the writes by which tables are laid out. If they fail, rows of partitions may be there without that of
    /// their table, and are swept.
    pub(super) async fn or_sweep<T>(
        self,
        reign: Reign,
        writes: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        writes.await.inspect_err(|_| self.control.cleanup().sweep_in_background(reign))
    }

    /// Lays a table out again that is still being made, so nobody has written to it. Its former partitions then have no
    /// table, and are swept. Yields nothing if the table is another one by now.
    pub(super) async fn lay_out_again(
        self,
        reign: Reign,
        table: &TableRow,
    ) -> Result<Option<(TableRow, Vec<PartitionRow>)>, ControlError> {
        let turn = self.catalogue.turn_of(&table.name).await?;
        let is_same = |now: &TableRow| now.id == table.id && now.status == TableStatus::Creating;
        let Some(now) = self.catalogue.table(&table.name).await?.filter(is_same) else { return Ok(None) };
        let writes = async {
            let (again, partitions) = self.lay_out(reign, now).await?;
            let mut rows = vec![again.clone()];
            if again.duties.role == Role::Index {
                // Its table names it by its id.
                let indexed = self.catalogue.table(table_of(&again.name)).await?;
                rows.extend(indexed.map(|indexed| with_other_id(indexed, table.id, again.id)));
            }
            self.catalogue.put_tables(reign, &rows).await?;
            Ok((again, partitions))
        };
        let (again, partitions) = self.or_sweep(reign, writes).await?;
        drop(turn);
        tracing::info!("placing table {} again: nodes were lost during its creation", again.name);
        self.control.cleanup().sweep_in_background(reign);
        Ok(Some((again, partitions)))
    }

    /// Whether a new group will never have a majority, given why these members of it were not made. One is lost if its
    /// node is gone for good, or is given up for another one of its zone. So is one that its shard refuses, because it may
    /// have forgotten it: the shard is whole again only when the table is made, or laid out under numbers that it cannot
    /// have forgotten. Beside one of these, a node that is away is not waited for: it may never come back.
    pub(crate) async fn is_lost(
        self,
        row: &PartitionRow,
        left: &[(MemberId, StepError)],
    ) -> Result<bool, ControlError> {
        let mut gone = self.control.cleanup().gone().await?;
        let nodes = self.control.repair().node_views();
        let has_heir = |lost: &&NodeView| {
            self.control.cleanup().is_given_up(lost)
                && nodes.iter().any(|node| node.zone == lost.zone && node.life == NodeLife::Up)
        };
        gone.extend(nodes.iter().filter(has_heir).map(|lost| lost.id));
        let is_gone = |member: MemberId| {
            row.replicas.iter().any(|seat| seat.member == member && gone.contains(&seat.place.node))
        };
        let is_refused = |error: &StepError| {
            matches!(error, StepError::Call(CallError::Refused { .. }) | StepError::Local(_))
        };
        let is_forgotten = |member: MemberId| {
            let seat = row.replicas.iter().find(|seat| seat.member == member);
            seat.is_some_and(|seat| self.control.rejoins().may_be_forgotten(seat.place, row.id))
        };
        let is_lost = |(member, error): &&(MemberId, StepError)| {
            is_gone(*member) || is_refused(error) || matches!(error, StepError::Away(_))
        };
        let lost = left.iter().filter(is_lost).count();
        // Otherwise another layout would fare no better.
        let is_outdated = |(member, error): &(MemberId, StepError)| {
            is_gone(*member) || is_refused(error) && is_forgotten(*member)
        };
        Ok(lost * 2 >= row.replicas.len() && left.iter().any(is_outdated))
    }
}

/// The row of a table, one of whose indexes has got another hidden table.
fn with_other_id(mut table: TableRow, former: TableId, id: TableId) -> TableRow {
    let index = table.duties.global.iter_mut().find(|index| index.table == former);
    index.into_iter().for_each(|index| index.table = id);
    table
}
