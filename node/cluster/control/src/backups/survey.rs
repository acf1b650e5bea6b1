//! Surveys all shards' archivers. No shard knows by itself whether the archive is complete:
//!
//! - A table is restorable up to the oldest time that the leaders of its partitions report.
//! - A shard may be unable to upload because earlier entries are missing. The next survey asks all shards for them, and the
//!   one after that reports whether any had them. If none had, the partition's leader reseeds at once.
//! - A node without replicas may have the last copy of their entries. It counts as drained only when it has uploaded them.

use super::partition_times::PartitionTimes;
use super::timeline::TimelineChoice;
use super::{BackupController, earliest_ms};
use crate::catalogue::Tenure;
use crate::catalogue::view::Subset;
use crate::error::ControlError;
use crate::limits::{
    ARCHIVE_HOLES_MAX, ARCHIVE_POLL_INTERVAL, ARCHIVE_SURVEY_PAUSE_MIN, ARCHIVE_SURVEY_PAUSE_PER_SHARD,
    ARCHIVE_SURVEY_TIMEOUT, GROUPS_AT_ONCE, WAIT_REASON_TTL,
};
use crate::members::CallError;
use crate::state::recoveries::Findings;
use crate::state::reports::KnownNode;
use evenkeel_host::Runtime;
use evenkeel_host::join::{at_most, unless};
use evenkeel_model::catalogue::{TableRow, TableStatus, is_hidden};
use evenkeel_model::cold::{CollectByInsert, SortedMap, SortedSet};
use evenkeel_model::{NodeId, NodeStatus, PartitionId, ShardAddr, ShardId, TableId};
use evenkeel_wire::drain::archive_gap_setting;
use evenkeel_wire::message::{
    ArchiveHole, ArchiveProgress, HoleSearch, Restorable, RestorableTable, SurveyArchive,
};
use std::collections::BTreeSet;
use std::rc::Rc;

/// What one survey passes on to the next.
#[derive(Default)]
struct Surveyor {
    timeline: TimelineChoice,
    times: PartitionTimes,
    holes: Vec<(ArchiveHole, HoleSearch)>,
    flushed_drains: SortedSet<(NodeId, u64)>,
}

/// A shard's response to a survey.
enum Response {
    Progress(ArchiveProgress),
    /// It runs an earlier release, which reports only one time for all its partitions.
    Archived {
        until_ms: u64,
    },
    /// It does not archive, so it has nothing to upload.
    NoArchive,
    Silent,
}

/// The responses of all shards.
#[derive(Default)]
struct Responses {
    progress: Vec<(NodeId, ArchiveProgress)>,
    silent: BTreeSet<NodeId>,
    /// The oldest time of the shards of an earlier release.
    unreported_ms: Option<u64>,
}

impl Responses {
    fn all(&self) -> impl Iterator<Item = &ArchiveProgress> {
        self.progress.iter().map(|(_, progress)| progress)
    }

    /// The holes for the next survey, with what this one has found out about those in `searched`.
    fn holes(&self, searched: &[(ArchiveHole, HoleSearch)]) -> Vec<(ArchiveHole, HoleSearch)> {
        let searched: SortedSet<&ArchiveHole> = searched.iter().map(|(hole, _)| hole).collect();
        let held: SortedSet<&ArchiveHole> = self.all().flat_map(|progress| &progress.held).collect();
        let holes: SortedSet<&ArchiveHole> = self.all().flat_map(|progress| &progress.holes).collect();
        let is_complete = self.silent.is_empty() && self.unreported_ms.is_none();
        let result = |hole: &ArchiveHole| {
            if held.contains(hole) {
                HoleSearch::Held
            } else if is_complete && searched.contains(hole) {
                HoleSearch::Unheld
            } else {
                HoleSearch::Open
            }
        };
        holes.into_iter().take(ARCHIVE_HOLES_MAX).map(|hole| (*hole, result(hole))).collect()
    }
}

impl BackupController<'_> {
    /// Surveys the archivers until the tenure ends.
    pub(crate) fn survey_in_background(self, tenure: Tenure) {
        let control = Rc::clone(self.control);
        self.runtime.spawn(async move {
            control.runtime.set_task_name("archive_survey");
            let _end = control.begin_work();
            let retry = control.retry();
            let backups = control.backups();
            let surveys = &backups.recoveries.surveys;
            let mut surveyor = Surveyor::default();
            while !control.is_closing() && control.catalogue.check(tenure).is_ok() {
                let number = surveys.begun_count.get() + 1;
                surveys.begun_count.set(number);
                let findings = backups.survey(tenure, number, &mut surveyor).await;
                let recorded = findings.map(|findings| drop(surveys.latest.replace(Some(Rc::new(findings)))));
                retry.record(&recorded.map_err(|error| format!("surveying the archive: {error}")));
                surveys.finished.notify_waiters();
                // Holes that only a failed node can fill would otherwise keep large clusters busy.
                let pause = ARCHIVE_SURVEY_PAUSE_PER_SHARD * backups.reports.shards_up() as u32;
                let pauses = async {
                    control.runtime.sleep(ARCHIVE_SURVEY_PAUSE_MIN.max(pause / 10)).await;
                    if surveyor.holes.is_empty() && !surveyor.timeline.is_in_progress() {
                        control
                            .runtime
                            .within(ARCHIVE_POLL_INTERVAL.max(pause), surveys.requested.notified())
                            .await;
                    }
                };
                unless(async { _ = control.catalogue.partition().until_leading(false).await }, pauses).await;
            }
        });
    }

    async fn survey(
        self,
        tenure: Tenure,
        number: u64,
        surveyor: &mut Surveyor,
    ) -> Result<Findings, ControlError> {
        let urgent_tables = Vec::from_iter(self.recoveries.surveys.urgent_tables.take());
        let own = self.control.members.query_archive(self.control.own).await;
        let is_on = own.is_ok_and(|state| state.is_on);
        let (restorable, flushed_drains, waiting_drains) = Default::default();
        let mut findings =
            Findings { tenure, number, is_on, restorable, handover: None, flushed_drains, waiting_drains };
        if !is_on {
            return Ok(findings);
        }
        if !self.choose_timeline(tenure, &mut surveyor.timeline).await? {
            // Those times were confirmed for a timeline that the cluster may have left.
            surveyor.times = PartitionTimes::default();
        }
        let leaving = self.leaving_nodes(surveyor).await?;
        let request =
            SurveyArchive { holes: std::mem::take(&mut surveyor.holes), urgent_tables, is_leaving: false };
        let responses = self.ask_shards(&request, &leaving).await;
        surveyor.holes = responses.holes(&request.holes);
        for (node, since_ms) in leaving.into_iter().filter(|(node, _)| !responses.silent.contains(node)) {
            match responses.progress.iter().find(|(id, progress)| *id == node && !progress.is_flushed) {
                Some((_, progress)) => findings.waiting_drains.push(drain_line(node, progress)),
                None => drop(surveyor.flushed_drains.insert((node, since_ms))),
            }
        }
        findings.flushed_drains.clone_from(&surveyor.flushed_drains);
        findings.handover = responses.all().find_map(|progress| progress.handovers.first().copied());
        findings.restorable = Rc::new(Restorable {
            tables: self.restorable_tables(&responses, surveyor).await?,
            handover_count: responses.all().map(|progress| progress.handovers.len() as u64).sum(),
            interval_ms: responses.all().map(|progress| progress.interval_ms).max().unwrap_or(0),
            now_ms: self.control.now_ms(),
        });
        Ok(findings)
    }

    /// The draining nodes that have no replica left, but may have entries to upload, each with the start of its drain.
    async fn leaving_nodes(self, surveyor: &mut Surveyor) -> Result<SortedMap<NodeId, u64>, ControlError> {
        let mut draining = self.reports.nodes(self.runtime.now_ns());
        draining.retain(|node| node.status == NodeStatus::Draining);
        let drains: BTreeSet<_> =
            draining.iter().map(|node| (node.row.id, node.row.since_ms)).collect_by_insert();
        surveyor.flushed_drains.retain(|drain| drains.contains(drain));
        let mut leaving = SortedMap::new();
        for drain @ (node, since_ms) in drains {
            if surveyor.flushed_drains.contains(&drain)
                || self.control.health().replicas_on(node).await?.all > 0
            {
                continue;
            }
            if self.catalogue.security(&archive_gap_setting(node)).await?.is_some() {
                surveyor.flushed_drains.insert(drain);
            } else {
                leaving.insert(node, since_ms);
            }
        }
        Ok(leaving)
    }

    /// The shards of all nodes that are not down.
    pub(super) fn running_shards(self) -> Vec<ShardAddr> {
        let mut nodes = self.reports.nodes(self.runtime.now_ns());
        nodes.retain(|node| {
            !matches!(node.status, NodeStatus::Down | NodeStatus::Gone) && !node.is_shut_down()
        });
        let places = nodes.iter().flat_map(|KnownNode { row, .. }| {
            (0..row.shards).map(|shard| ShardAddr { node: row.id, shard: ShardId(shard) })
        });
        places.collect()
    }

    /// Surveys them.
    async fn ask_shards(self, request: &SurveyArchive, leaving: &SortedMap<NodeId, u64>) -> Responses {
        let last_request = SurveyArchive { is_leaving: true, ..request.clone() };
        let places = self.running_shards().into_iter();
        let ask = async |at: ShardAddr| {
            (
                at.node,
                self.ask_shard(at, if leaving.contains_key(&at.node) { &last_request } else { request })
                    .await,
            )
        };
        let mut responses = Responses::default();
        for (node, response) in at_most(GROUPS_AT_ONCE, places.map(ask)).await {
            match response {
                Response::Progress(progress) => responses.progress.push((node, progress)),
                Response::Archived { until_ms } => {
                    responses.unreported_ms =
                        Some(responses.unreported_ms.map_or(until_ms, |ms| ms.min(until_ms)));
                }
                Response::NoArchive => {}
                Response::Silent => drop(responses.silent.insert(node)),
            }
        }
        responses
    }

    async fn ask_shard(self, at: ShardAddr, request: &SurveyArchive) -> Response {
        if at.node != self.control.own.node && self.control.is_offline(at.node) {
            return Response::Silent;
        }
        match self.control.members.survey_archive(at, request).await {
            Ok(progress) => Response::Progress(progress),
            Err(CallError::Refused { .. }) => match self.control.members.query_archive(at).await {
                Ok(state) if state.is_on => Response::Archived { until_ms: state.sent_ms },
                Ok(_) | Err(CallError::Refused { .. }) => Response::NoArchive,
                Err(_) => Response::Silent,
            },
            // This includes an on-demand archive that has not started there yet, whose WAL may still have entries.
            Err(_) => Response::Silent,
        }
    }

    /// Updates the partitions' restorable times, and returns those of the users' tables.
    async fn restorable_tables(
        self,
        responses: &Responses,
        surveyor: &mut Surveyor,
    ) -> Result<Vec<RestorableTable>, ControlError> {
        let now_ms = self.control.now_ms();
        for progress in responses.all() {
            self.runtime.yield_if_due().await;
            surveyor.times.add(progress);
        }
        let windows: SortedMap<TableId, u64> = self
            .catalogue
            .recoveries()
            .await?
            .iter()
            .filter_map(|row| Some((row.table, earliest_ms(row, now_ms)?)))
            .collect();
        let view = self.catalogue.view().await?;
        let mut tables = SortedMap::new();
        let earlier = std::mem::take(&mut surveyor.times);
        for row in view.rows(Subset::All) {
            self.runtime.yield_if_due().await;
            let Some(table) = view.table(row.table).filter(|table| is_users(table)) else { continue };
            let times = surveyor.times.carry_over(&earlier, row, now_ms);
            // No write precedes a table's creation.
            let unreported_ms =
                responses.unreported_ms.map(|until_ms| until_ms.max(table.created_ms).min(now_ms));
            let latest_ms = times.restorable_ms.max(unreported_ms);
            let shown = tables.entry(table.id).or_insert_with(|| RestorableTable {
                id: table.id,
                name: table.name.clone(),
                earliest_ms: windows.get(&table.id).copied(),
                latest_ms: now_ms,
                compared_ms: times.compared_ms,
                ..RestorableTable::default()
            });
            shown.latest_ms = shown.latest_ms.min(latest_ms.unwrap_or(0));
            // A time that stays unknown becomes overdue too.
            let since_ms = latest_ms.or(times.unknown_since_ms).unwrap_or(now_ms);
            shown.age_ms = shown.age_ms.max(now_ms.saturating_sub(since_ms));
            shown.compared_ms = shown.compared_ms.min(times.compared_ms);
            if times.is_damaged {
                shown.wait_reason = Some(format!(
                    "the store has lost an object of table {}; the leader of partition {} is repairing the archive",
                    table.name, row.id
                ));
            }
        }
        Ok(tables.into_values().collect())
    }

    /// The result of this tenure's last survey.
    pub(crate) fn findings(self) -> Option<Rc<Findings>> {
        self.recoveries
            .surveys
            .latest
            .borrow()
            .clone()
            .filter(|latest| self.catalogue.check(latest.tenure).is_ok())
    }

    pub(crate) fn request_survey(self) {
        self.recoveries.surveys.requested.notify_one();
    }

    /// The result of a survey that begins after this call, unless that takes too long.
    async fn fresh_findings(self) -> Option<Rc<Findings>> {
        let surveys = &self.recoveries.surveys;
        let earlier = surveys.begun_count.get();
        self.request_survey();
        let finished = async {
            while self.findings().is_none_or(|findings| findings.number <= earlier) {
                surveys.finished.notified().await;
            }
        };
        self.runtime.within(ARCHIVE_SURVEY_TIMEOUT, finished).await;
        self.findings()
    }

    /// A table's newest restorable time, after its pending writes have had a moment to be uploaded; `None` if it is unknown.
    pub(super) async fn latest_ms(self, table: TableId) -> Option<u64> {
        self.recoveries.surveys.urgent_tables.borrow_mut().insert(table);
        let findings = self.fresh_findings().await?;
        findings.restorable.tables.iter().find(|found| found.id == table)?.known_latest_ms()
    }

    /// See [`crate::Control::describe_restorable`].
    pub(crate) async fn describe_restorable(self, is_fresh: bool) -> Result<Restorable, ControlError> {
        self.control.registry().check_ready(self.catalogue.tenure()?)?;
        let is_on = self.control.members.query_archive(self.control.own).await.is_ok_and(|state| state.is_on);
        if !is_on {
            return Ok(Restorable::default());
        }
        let findings = match self.findings().filter(|findings| findings.is_on && !is_fresh) {
            Some(findings) => Some(findings),
            None => self.fresh_findings().await,
        };
        let findings = findings.ok_or_else(not_surveyed)?;
        let mut restorable = Restorable::clone(&findings.restorable);
        let now_ns = self.runtime.now_ns();
        let mut reasons = self.recoveries.wait_reasons.borrow_mut();
        reasons.retain(|_, (found_ns, _)| now_ns - *found_ns < WAIT_REASON_TTL.as_nanos() as u64);
        for table in &mut restorable.tables {
            if let Some((_, reason)) = reasons.get(&table.id) {
                table.wait_reason.get_or_insert_with(|| reason.clone());
            }
        }
        restorable.now_ms = self.control.now_ms();
        Ok(restorable)
    }

    /// Any partition whose archive is behind a membership change, as of the last survey.
    pub(crate) fn pending_handover(self) -> Result<Option<PartitionId>, ControlError> {
        self.findings().map(|findings| findings.handover).ok_or_else(not_surveyed)
    }

    /// Whether a draining node without replicas must keep running, because the archive may lack some of its entries.
    pub(crate) fn awaits_archive(self, node: &KnownNode) -> bool {
        // A node that has stopped uploads nothing any more.
        let is_running = !node.is_shut_down() && self.reports.has_reported(node.row.id, node.row.shards);
        if node.status != NodeStatus::Draining || !is_running {
            return false;
        }
        let drain = (node.row.id, node.row.since_ms);
        let awaits = self
            .findings()
            .is_none_or(|findings| findings.is_on && !findings.flushed_drains.contains(&drain));
        if awaits {
            self.request_survey();
        }
        awaits
    }
}

fn not_surveyed() -> ControlError {
    ControlError::InProgress("the archive is being surveyed".to_owned())
}

/// Whether a table holds a user's items. A restore rebuilds the others from those.
fn is_users(table: &TableRow) -> bool {
    table.status == TableStatus::Active && !is_hidden(&table.name)
}

fn drain_line(node: NodeId, progress: &ArchiveProgress) -> String {
    let reason = progress.failure.as_deref().unwrap_or("the upload is in progress");
    format!(
        "node {node} has writes that the archive lacks: {reason}; `evenkeel node drain {node} --accept-archive-gap` gives \
         them up"
    )
}
