//! Records a gap for a partition whose timestamps are in the future. A restore to a time before them would lack writes
//! that had been acknowledged by then.

use super::{Watermark, Watermarks, folder};
use crate::context::ArchiveContext;
use crate::gaps::gap_spans;
use crate::names::{Folder, GapName};
use crate::{RebuildError, RebuildLimit, RebuildRequest};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{PartitionId, Timestamp};
use evenkeel_partition::FUTURE_AFTER_NS;

const NS_PER_MS: u64 = 1_000_000;

impl<D: Disk, R: Runtime> ArchiveContext<D, R> {
    /// Ensures that the table has a gap from now to the partition's hybrid clock.
    pub(super) async fn record_clock_gap(
        &self,
        row: &PartitionRow,
        to: Timestamp,
    ) -> Result<(), RebuildError> {
        let now = Timestamp(self.shard.wall_ns());
        let list = async |folder: String, after: String| self.store_proxy.list(folder, after).await;
        let covers = |&(from_ms, to_ms): &(u64, u64)| {
            (1..=now.0).contains(&(from_ms * NS_PER_MS)) && to_ms * NS_PER_MS + FUTURE_AFTER_NS >= to.0
        };
        if gap_spans((self.timeline(), row.table), list).await?.iter().any(covers) {
            return Ok(());
        }
        let folder = Folder { cluster: self.timeline(), table: row.table, partition: row.id };
        let mut times: Vec<_> =
            self.stored_watermarks(row.id).await?.iter().map(|watermark| watermark.time).collect();
        for until in [RebuildLimit::Time(now), RebuildLimit::End] {
            match self.store_proxy.plan(RebuildRequest::all(folder, until)).await {
                Ok(plan) => {
                    times.extend(plan.chain.iter().map(|(_, log)| log.time));
                    times.extend(plan.base.map(|(_, base)| base.time));
                }
                Err(RebuildError::Missing(_)) => {}
                Err(error) => return Err(error),
            }
        }
        // A gap from 0 would say that the archive begins at its end.
        let from = times.into_iter().filter(|time| *time <= now).fold(Timestamp(NS_PER_MS), Ord::max);
        let name = GapName { from, to, partition: row.id }.in_folder(folder);
        self.check_claim().await?;
        Ok(self.store_proxy.put(name, Default::default()).await?)
    }

    /// The partition's watermarks that any shard has written, except those in the future.
    pub(crate) async fn stored_watermarks(&self, id: PartitionId) -> Result<Vec<Watermark>, RebuildError> {
        let mut found = Vec::new();
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let listed = self.store_proxy.list(folder(self.timeline()), cursor).await?;
            after = listed.objects.last().filter(|_| listed.more).map(|last| last.name.clone());
            for object in listed.objects {
                let shard = Watermarks::decode(&self.store_proxy.get(object.name).await?).ok();
                let watermark = shard.and_then(|shard| shard.partitions.get(&id).copied());
                found.extend(watermark.filter(|watermark| !watermark.is_future));
            }
        }
        Ok(found)
    }
}
