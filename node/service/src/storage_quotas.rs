//! Finds the tables that have reached their storage quota, so that a write only has to look its table up.
//!
//! A node's first shard asks the catalogue's leader for their sizes. Without a response, the last result stays.

use crate::context::ShardContext;
use crate::rounds::{REPORTS_PHASE, until_phase};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::quotas::quotas;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{ShardAddr, ShardId, TableId};
use evenkeel_wire::message::{MeasureTables, TableSizes};
use evenkeel_wire::{Kind, decode};
use std::collections::BTreeSet;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn follow_quotas<D: Disk, R: Runtime>(context: &ShardContext<D, R>) {
    let shared = &context.node.tables_over_quota;
    let mut leader = None;
    loop {
        until_phase(&context.runtime, INTERVAL, REPORTS_PHASE).await;
        if context.identity.place.shard == ShardId(0)
            && let Some(tables) = tables_over_quota(context, &mut leader).await
        {
            shared.send_replace(tables);
        }
        context.shard.set_tables_over_quota(&shared.borrow());
    }
}

async fn tables_over_quota<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    leader: &mut Option<ShardAddr>,
) -> Option<BTreeSet<TableId>> {
    let rows = context.security_rows()?;
    let (names, limits): (Vec<_>, Vec<_>) =
        quotas(&rows).map(|(name, bytes)| (name.to_owned(), bytes)).unzip();
    if names.is_empty() {
        return Some(BTreeSet::new());
    }
    let response = context.call_leader(leader, &MeasureTables { names }, Kind::TableSizes).await?;
    let sizes = TableSizes::from(decode::<TableSizes>(&response).ok()?).sizes.into_iter().zip(limits);
    Some(
        sizes
            .filter_map(|(size, limit)| Some(size.filter(|size| size.bytes >= limit)?.table))
            .collect_by_insert(),
    )
}
