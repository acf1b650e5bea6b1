//! Timelines: the separate histories of one cluster id. Each is a complete archive of its own, and reads nothing of
//! another. Backups, jobs, data keys and the marker belong to the cluster, and a backup names the timeline of its items.

use crate::gaps::{Span, gap_spans};
use crate::names::{timeline_in, timelines};
use crate::plan::Archive;
use evenkeel_host::{ObjectError, ObjectListing, Objects};
use evenkeel_model::catalogue::timelines::{Lineage, Timeline};
use evenkeel_model::{ClusterId, TableId};

/// All timelines of a cluster, oldest first.
pub async fn timelines_of(store: &impl Objects, cluster: ClusterId) -> Result<Vec<Timeline>, ObjectError> {
    let objects = Archive::of(store).list(&timelines(cluster), "").await?;
    let later = objects.iter().filter_map(|object| timeline_in(&object.name));
    Ok([Timeline::first(cluster)].into_iter().chain(later).collect())
}

/// A table's gaps as a running cluster has them: those of each of its timelines, for the period of that one.
pub async fn lineage_gaps(
    lineage: &Lineage,
    table: TableId,
    list: impl AsyncFn(String, String) -> Result<ObjectListing, ObjectError>,
) -> Result<Vec<Span>, ObjectError> {
    let mut spans = Vec::new();
    for (timeline, left_ms) in lineage.periods() {
        for (from_ms, to_ms) in gap_spans((timeline.id, table), &list).await? {
            let from_ms = from_ms.max(timeline.began_ms);
            let to_ms = to_ms.min(left_ms.unwrap_or(u64::MAX));
            if from_ms < to_ms {
                spans.push((from_ms, to_ms));
            }
        }
    }
    Ok(spans)
}
