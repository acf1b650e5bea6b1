//! Wishes of leaders to have their partitions split, and which of them are granted.
//!
//! Nothing is kept of those that are not: whoever still wants a split says so again.

use super::SplitController;
use crate::ControlError;
use crate::DropGuard;
use crate::catalogue::Reign;
use crate::limits::{PARTITIONS_A_SHARD_MAX, SPLITS_AT_ONCE};
use crate::placement::shard_count;
use evenkeel_host::Runtime;
use evenkeel_model::aside::split_key;
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit, TableRow, TableStatus};
use evenkeel_model::limits::INDEX_KEY_BYTES_MAX;
use evenkeel_model::{MemberKind, PartitionId, Seat};
use evenkeel_partition::Job;
use evenkeel_wire::message::{ShardWishes, SplitReason, SplitWish};
use std::rc::Rc;

impl SplitController<'_> {
    /// See [`crate::Control::hear_wishes`].
    pub(crate) fn hear_wishes(self, wishes: &ShardWishes) -> Result<(), ControlError> {
        let reign = self.catalogue.reign()?;
        self.control.registry().is_heard_in(reign)?;
        // Shards have their turns: it may take reading the whole catalogue to decide on a wish.
        if self.control.is_closing() || self.splits.is_choosing.replace(true) {
            return Ok(());
        }
        let (control, wishes) = (Rc::clone(self.control), wishes.wishes.clone());
        self.runtime.spawn(async move {
            let _end = (control.begin_work(), DropGuard(|| control.splits.is_choosing.set(false)));
            let planned = control.splits().choose(reign, &wishes).await;
            control.shard.health().record(Job::Split, None, &planned);
        });
        Ok(())
    }

    /// Begins with the splits that are possible and of use, the first wishes first.
    async fn choose(self, reign: Reign, wishes: &[SplitWish]) -> Result<(), ControlError> {
        let tables = self.catalogue.tables().await?;
        for wish in wishes {
            if self.control.is_closing() || self.splits.count() >= SPLITS_AT_ONCE {
                return Ok(());
            }
            let Some(row) = self.catalogue.partition_row(wish.partition).await? else { continue };
            // That of the catalogue itself is not among them.
            let Some(table) = tables.iter().find(|table| table.id == row.table) else { continue };
            if self.split_at(table, &row, wish).is_none() {
                continue;
            }
            let Some(hold) = self.control.groups().hold(row.id, None) else { continue };
            if let Some(split) = self.plan_split(reign, &table.name, wish).await? {
                self.split_in_background(reign, &table.name, row.id, &split, Some(hold));
            }
        }
        Ok(())
    }

    /// Writes down how a partition is to be split, unless that is impossible or of no use.
    async fn plan_split(
        self,
        reign: Reign,
        table: &str,
        wish: &SplitWish,
    ) -> Result<Option<PlannedSplit>, ControlError> {
        if wish.reason == SplitReason::Traffic && !self.may_spread(table).await? {
            return Ok(None);
        }
        let _turn = self.catalogue.turn_of(table).await?;
        self.catalogue.check(reign)?;
        let table = self.catalogue.table(table).await?.filter(|table| table.status == TableStatus::Active);
        let row = self.catalogue.partition_row(wish.partition).await?;
        let Some((table, row)) = table.zip(row).filter(|(table, row)| table.id == row.table) else {
            return Ok(None);
        };
        let Some(key) = self.split_at(&table, &row, wish) else { return Ok(None) };
        if !table.is_split {
            // From now on the partitions of the table are looked for everywhere.
            self.catalogue.put_table(reign, &TableRow { is_split: true, ..table }).await?;
        }
        let left = self.catalogue.take_ids(reign, 2).await?;
        let (left, right) = (PartitionId(left), PartitionId(left + 1));
        let split = PlannedSplit { key, left, right };
        let planned = PartitionRow { split: Some(split.clone()), ..row };
        self.catalogue.put_partition(reign, &planned).await?;
        Ok(Some(split))
    }

    /// Whether more partitions would spread the traffic of a table further.
    async fn may_spread(self, table: &str) -> Result<bool, ControlError> {
        let Some(table) = self.catalogue.table(table).await? else { return Ok(false) };
        let rows = self.catalogue.partitions_of(&table).await?;
        let planned = rows.iter().filter(|row| row.split.is_some()).count();
        Ok(rows.len() + planned < PARTITIONS_A_SHARD_MAX * shard_count(&self.control.repair().node_views()))
    }

    /// Where a partition is split if it can be as it is wished, or nearly so. Its group would have to be healed first if it
    /// lacks a copy, and the key might be the wrong one by then.
    fn split_at(self, table: &TableRow, row: &PartitionRow, wish: &SplitWish) -> Option<Vec<u8>> {
        let is_there =
            |seat: &Seat| seat.kind == MemberKind::Storage && !self.control.is_away(seat.place.node);
        let may_split = row.generation == wish.generation
            && row.split.is_none()
            && row.unmade.is_empty()
            && row.replicas.iter().all(is_there)
            // A leader of the catalogue that knows nothing of splits would forget this one.
            && self.catalogue.partition().reads_splits();
        let key = split_key(&wish.key, !table.duties.local.is_empty());
        // The right half's own rows have longer keys than its lower bound.
        let is_possible = row.may_part_at(&key) && key.len() <= INDEX_KEY_BYTES_MAX;
        (may_split && is_possible).then_some(key)
    }
}
