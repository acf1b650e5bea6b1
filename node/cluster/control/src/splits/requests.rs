//! Decides which split requests from partition leaders are granted.
//!
//! Rejected requests are not stored: a leader that still wants a split requests it again.

use super::SplitController;
use crate::catalogue::Tenure;
use crate::catalogue::view::Subset;
use crate::error::ControlError;
use crate::limits::{SHARD_PARTITIONS_MAX, SHARDS_PER_SPLIT, SPLITS_AT_ONCE};
use crate::placement::{initial_partitions, shard_count};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::streams::remnant_of;
use evenkeel_model::catalogue::{PartitionRow, PlannedSplit, TableRow, TableStatus};
use evenkeel_model::limits::INDEX_KEY_BYTES_MAX;
use evenkeel_model::system_rows::split_key;
use evenkeel_model::{MemberKind, PartitionId, ReplicaDescriptor};
use evenkeel_partition::Job;
use evenkeel_wire::message::{ShardWishes, SplitReason, SplitRequest};
use std::rc::Rc;

impl SplitController<'_> {
    /// See [`crate::Control::handle_split_requests`].
    pub(crate) fn handle_split_requests(self, requests: &ShardWishes) -> Result<(), ControlError> {
        let tenure = self.catalogue.tenure()?;
        self.control.registry().check_ready(tenure)?;
        // Handle one shard at a time, so that the limit on splits holds.
        if self.control.is_closing() || self.splits.is_choosing.replace(true) {
            return Ok(());
        }
        let control = Rc::clone(self.control);
        let requests = requests.requests.clone();
        self.runtime.spawn(async move {
            let _end =
                (control.begin_work(), scopeguard::guard((), |()| control.splits.is_choosing.set(false)));
            let planned = control.splits().choose(tenure, &requests).await;
            control.shard.health().record(Job::Split, None, &planned);
        });
        Ok(())
    }

    /// Starts the splits that are possible and useful, in request order.
    async fn choose(self, tenure: Tenure, requests: &[SplitRequest]) -> Result<(), ControlError> {
        let most = SPLITS_AT_ONCE.max(self.reports.shards_up() / SHARDS_PER_SPLIT);
        for split_request in requests {
            if self.control.is_closing() || self.splits.count() >= most {
                return Ok(());
            }
            let Some(row) = self.catalogue.partition_row(split_request.partition).await? else { continue };
            // The catalogue's own table has no row.
            let Some(table) = self.catalogue.view().await?.table(row.table).cloned() else { continue };
            if self.split_at(&table, &row, split_request).is_none() {
                continue;
            }
            let Some(hold) = self.control.groups().hold(row.id, None) else { continue };
            if let Some(split) = self.plan_split(tenure, &table.name, split_request).await? {
                self.split_in_background(tenure, &table.name, row.id, &split, Some(hold));
            }
        }
        Ok(())
    }

    /// Persists a split plan, unless the split is impossible or useless.
    async fn plan_split(
        self,
        tenure: Tenure,
        table: &str,
        split_request: &SplitRequest,
    ) -> Result<Option<PlannedSplit>, ControlError> {
        if remnant_of(table).is_some() {
            return Ok(None);
        }
        if split_request.reason == SplitReason::Traffic && !self.may_spread(table).await? {
            return Ok(None);
        }
        let _lock = self.catalogue.lock_table(table).await?;
        self.catalogue.check(tenure)?;
        let table = self.catalogue.table(table).await?.filter(|table| table.status == TableStatus::Active);
        let row = self.catalogue.partition_row(split_request.partition).await?;
        let Some((table, row)) = table.zip(row).filter(|(table, row)| table.id == row.table) else {
            return Ok(None);
        };
        let Some(key) = self.split_at(&table, &row, split_request) else { return Ok(None) };
        if !table.is_split {
            // From now on the table's partition ids are not consecutive.
            self.catalogue.put_table(tenure, &TableRow { is_split: true, ..table }).await?;
        }
        let left = self.catalogue.take_ids(tenure, 2).await?;
        let right = PartitionId(left + 1);
        let left = PartitionId(left);
        let split = PlannedSplit { key, left, right };
        let planned = PartitionRow { split: Some(split.clone()), ..row };
        self.catalogue.put_partition(tenure, &planned).await?;
        Ok(Some(split))
    }

    /// Whether more partitions would spread the traffic of a table further.
    async fn may_spread(self, table: &str) -> Result<bool, ControlError> {
        let Some(table) = self.catalogue.table(table).await? else { return Ok(false) };
        let view = self.catalogue.view().await?;
        let shards = shard_count(&self.control.repair().node_views());
        // A table that starts with many partitions can still split a hot one.
        let most = SHARD_PARTITIONS_MAX * shards + initial_partitions(&table, shards).saturating_sub(shards);
        let planned = view.rows(Subset::Splitting).filter(|row| row.table == table.id).count();
        Ok(view.ids(Subset::Table(table.id)).len() + planned < most)
    }

    /// The split key, at or near the requested one, if the split is possible. An under-replicated group would need
    /// repair first, and the key might be stale by then.
    fn split_at(self, table: &TableRow, row: &PartitionRow, split_request: &SplitRequest) -> Option<Vec<u8>> {
        let is_there = |descriptor: &ReplicaDescriptor| {
            descriptor.kind == MemberKind::Storage && !self.control.is_offline(descriptor.place.node)
        };
        let may_split = row.generation == split_request.generation
            && row.split.is_none()
            && row.unmade.is_empty()
            && row.replicas.iter().all(is_there);
        let key = split_key(&split_request.key, !table.features.local.is_empty());
        // The right child's system rows have longer keys than its lower bound.
        let is_possible = row.may_part_at(&key) && key.len() <= INDEX_KEY_BYTES_MAX;
        (may_split && is_possible).then_some(key)
    }
}
