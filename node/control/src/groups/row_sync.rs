//! Syncs partition rows with their groups: a group's log is authoritative for its membership, which its leader reports.

use super::GroupController;
use crate::catalogue::Reign;
use crate::limits::GROUPS_AT_ONCE;
use crate::placement::NodeView;
use crate::registry::reports::lists;
use crate::{ControlError, StepError};
use evenkeel_host::Runtime;
use evenkeel_host::together::all;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, PartitionId, Seat};

impl GroupController<'_> {
    /// Updates the rows of all groups whose leaders have reported a different membership.
    pub(crate) async fn follow_reports(self, reign: Reign) -> Result<(), ControlError> {
        let mut changed = self.reports.changed();
        // An operation in progress updates the row itself when it ends.
        changed.retain(|group| !self.changes.is_busy(group.partition));
        for groups in changed.chunks(GROUPS_AT_ONCE) {
            let _turn = self.catalogue.turn().await?;
            self.catalogue.check(reign)?;
            let followed = groups.iter().map(|group| async move {
                self.list(reign, group.partition, group.generation, &group.seats).await?;
                self.reports.note_group(group, true);
                Ok::<(), ControlError>(())
            });
            all(followed).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Updates one partition row to its group's current membership.
    pub(crate) async fn follow(
        self,
        reign: Reign,
        row: &PartitionRow,
        seats: Vec<Seat>,
    ) -> Result<(), StepError> {
        let _turn = self.catalogue.turn().await?;
        self.catalogue.check(reign)?;
        Ok(self.list(reign, row.id, row.generation, &seats).await?)
    }

    /// Writes these members to a row, unless it lists newer ones. A missing row means that the table was deleted.
    async fn list(
        self,
        reign: Reign,
        id: PartitionId,
        generation: Generation,
        seats: &[Seat],
    ) -> Result<(), ControlError> {
        let row = self.catalogue.partition_row(id).await?.filter(|row| row.generation == generation);
        let Some(row) = row.filter(|row| !lists(row, seats) && is_newer(seats, &row.replicas)) else {
            return Ok(());
        };
        let node = |id| self.reports.node(id, self.runtime.now_ns()).map(NodeView::from);
        self.control.survey.note_members(&row, seats, node, self.control.now_ms());
        let is_member = |member: &_| seats.iter().any(|seat| seat.member == *member);
        let unmade = row.unmade.iter().copied().filter(is_member).collect();
        let row = PartitionRow { replicas: seats.to_vec(), unmade, ..row };
        self.catalogue.put_partition(reign, &row).await
    }
}

/// Whether the first membership is newer than the second. Member ids increase monotonically within a group.
pub(crate) fn is_newer(seats: &[Seat], others: &[Seat]) -> bool {
    let newest = |seats: &[Seat]| seats.iter().map(|seat| seat.member).max();
    newest(seats) > newest(others)
}

#[cfg(test)]
mod tests {
    use super::is_newer;
    use evenkeel_model::{MemberId, MemberKind, NodeId, Place, Seat, ShardId};

    #[test]
    fn a_deposed_leader_brings_back_no_former_members() {
        let seats = |numbers: &[u32]| {
            let seat = |&number: &u32| Seat {
                member: MemberId(number),
                kind: MemberKind::Storage,
                place: Place { node: NodeId(number), shard: ShardId(0) },
            };
            numbers.iter().map(seat).collect::<Vec<_>>()
        };
        assert!(is_newer(&seats(&[1, 2, 4]), &seats(&[1, 2, 3])));
        assert!(is_newer(&seats(&[1, 2, 3]), &seats(&[1])), "a group has grown");
        assert!(!is_newer(&seats(&[1, 2, 3]), &seats(&[1, 5, 3])));
    }
}
