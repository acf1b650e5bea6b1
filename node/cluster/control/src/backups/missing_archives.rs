//! Finds the nodes that run without an archive although tables have point-in-time recovery.
//!
//! A node does not know that its partitions need one, so the catalogue's leader polls the nodes.

use super::BackupController;
use crate::error::ControlError;
use crate::limits::GROUPS_AT_ONCE;
use crate::members::CallError;
use crate::state::recoveries::MissingArchives;
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{NodeId, NodeStatus, ShardAddr, ShardId};
use evenkeel_wire::phrase::lacks_archive;
use std::time::Duration;

pub(super) const NOT_ALL_NODES: &str = "not all nodes have an [archive] section";
/// A node that has just failed must not hold up a request.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
const NAMED_MAX: usize = 5;

impl BackupController<'_> {
    /// Returns the running nodes without an archive. Starts an on-demand archive, because every caller needs it.
    pub(super) async fn poll_archives(self) -> Vec<NodeId> {
        let nodes = self.reports.nodes(self.runtime.now_ns()).into_iter();
        let running = nodes.filter(|node| !matches!(node.status, NodeStatus::Down | NodeStatus::Gone));
        let own = self.control.own;
        let others =
            running.map(|node| node.row.id).filter(|&id| id != own.node && !self.control.is_offline(id));
        let places: Vec<_> = others.map(|node| ShardAddr { node, shard: ShardId(0) }).chain([own]).collect();
        let query =
            |&at: &ShardAddr| self.runtime.within(QUERY_TIMEOUT, self.control.members.query_archive(at));
        let states = at_most(GROUPS_AT_ONCE, places.iter().map(query)).await;
        // If another node archives, this node's empty store is the wrong one.
        if states.iter().all(|state| matches!(state, Some(Ok(state)) if !state.is_on)) {
            self.control.members.start_archive();
        }
        let lacking = places.iter().zip(states).filter(|(_, state)| {
            matches!(state, Some(Err(CallError::Refused { message, .. })) if lacks_archive(message))
        });
        let mut lacking: Vec<NodeId> = lacking.map(|(at, _)| at.node).collect();
        lacking.sort_indirect();
        lacking
    }

    /// Rejects the deletion of a table whose system backup lacks an archive.
    pub(crate) async fn check_deletion(self, table: &TableRow) -> Result<(), ControlError> {
        if self.catalogue.recovery(table.id).await?.is_none() || self.poll_archives().await.is_empty() {
            return Ok(());
        }
        let name = &table.name;
        Err(ControlError::Invalid(format!(
            "table {name} has point-in-time recovery, but cannot be backed up before it is deleted: {NOT_ALL_NODES}. Add \
             the section, or disable point-in-time recovery to delete the table without a backup"
        )))
    }

    /// Brings [`Self::missing_archives`] up to date, unless it is younger than `age_max`.
    pub(crate) async fn survey_archives(self, age_max: Duration) -> Result<(), ControlError> {
        let tenure = self.catalogue.tenure()?;
        let now_ns = self.runtime.now_ns();
        let is_recent = |known: &MissingArchives| {
            known.tenure == tenure
                && known.polled_ns.is_some_and(|at_ns| Duration::from_nanos(now_ns - at_ns) < age_max)
        };
        if self.recoveries.missing_archives.borrow().as_ref().is_some_and(is_recent) {
            return Ok(());
        }
        let nodes =
            if self.catalogue.has_recoveries().await? { self.poll_archives().await } else { Vec::new() };
        let line = if nodes.is_empty() { None } else { self.describe_missing(&nodes).await? };
        self.recoveries.missing_archives.replace(Some(MissingArchives {
            tenure,
            polled_ns: Some(now_ns),
            line,
        }));
        Ok(())
    }

    /// The status line of the last survey, if it found such nodes.
    pub(crate) fn missing_archives(self) -> Option<String> {
        let known = self.recoveries.missing_archives.borrow();
        known.as_ref().filter(|known| self.catalogue.check(known.tenure).is_ok())?.line.clone()
    }

    async fn describe_missing(self, nodes: &[NodeId]) -> Result<Option<String>, ControlError> {
        let rows = self.catalogue.recoveries().await?;
        let view = self.catalogue.view().await?;
        let tables: Vec<&String> = rows.iter().filter_map(|row| Some(&view.table(row.table)?.name)).collect();
        Ok((!tables.is_empty()).then(|| {
            format!(
                "point-in-time recovery is enabled for {}, but there is no [archive] section on {}; add it, or run \
                 `evenkeel table recovery TABLE --off`",
                list("table", &tables),
                list("node", nodes)
            )
        }))
    }
}

/// As in "node 1, node 2 and 3 more".
fn list(noun: &str, all: &[impl std::fmt::Display]) -> String {
    let named: Vec<String> = all.iter().take(NAMED_MAX).map(|one| format!("{noun} {one}")).collect();
    match all.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
