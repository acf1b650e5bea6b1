//! Delivers a global table's configuration to its partitions, and sums their reports.
//!
//! The partitions in the catalogue cover the key space, and children inherit what their parent acknowledged. Responses
//! are kept between rounds, because in a large table some partition is always electing a leader or splitting.

use super::ReplicaController;
use super::activity::{Activity, PAUSE_INTERVALS_MAX};
use super::progress::{self, LinkTotals};
use crate::error::{ControlError, StepError};
use crate::limits::GROUPS_AT_ONCE;
use crate::mutants;
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::global::{GlobalTableRow, Link, MemberState};
use evenkeel_model::catalogue::{PartitionRow, TableRow};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::global::ReplicationConfig;
use evenkeel_model::{PartitionId, Timestamp};
use evenkeel_wire::message::{AskPartitionReport, ConfigureReplication, PartitionReport};

/// The latest responses of a table's partitions.
#[derive(Default)]
pub(super) struct Responses {
    pub partitions: SortedMap<PartitionId, PartitionState>,
    /// Whether all of them responded in the last full round.
    is_complete: bool,
    activity: Activity,
    /// Whether the last round was skipped.
    pub is_idle: bool,
}

impl Responses {
    fn reports(&self) -> impl Iterator<Item = &PartitionReport> {
        self.partitions.values().filter_map(|state| state.report.as_ref())
    }
}

/// Whether the row shows nothing that waits for a watermark.
fn is_steady(row: &GlobalTableRow) -> bool {
    let is_current = |link: &Link| {
        link.fault.is_none()
            && link.error.is_none()
            && link.lag_ms == 0
            && link.backlog_bytes == 0
            && link.inbound.min(link.outbound).is_some()
    };
    row.delivered == row.version
        && row.tombstones == 0
        && row.descriptor.members.iter().all(|member| member.state == MemberState::Active)
        && row.links.iter().all(is_current)
}

#[derive(Default)]
pub(super) struct PartitionState {
    /// The version and the horizon that it has acknowledged.
    acknowledged: (u64, Timestamp),
    last_write: Timestamp,
    report: Option<PartitionReport>,
}

/// The state of all partitions, relative to one version of the row.
#[derive(Default)]
pub(super) struct Totals {
    version: u64,
    partition_count: usize,
    acknowledged_count: usize,
    last_write: Timestamp,
    tombstones: u64,
    /// Parallel to the row's links.
    links: Vec<LinkTotals>,
    /// Why some partition did not respond in this round.
    pub error: Option<StepError>,
}

impl Totals {
    fn add(&mut self, row: &GlobalTableRow, state: &PartitionState) {
        self.partition_count += 1;
        self.acknowledged_count += usize::from(state.acknowledged.0 == row.version);
        self.last_write = self.last_write.max(state.last_write);
        let Some(report) = &state.report else { return };
        self.tombstones += report.tombstones;
        for (link, totals) in row.links.iter().zip(&mut self.links) {
            let current = (row.descriptor.epoch, link.peer, link.round);
            if let Some(peer) =
                report.peers.iter().find(|peer| (report.epoch, peer.replica, peer.round) == current)
            {
                totals.add(peer);
            }
        }
    }

    /// Updates the row, unless its configuration has changed meanwhile.
    pub fn record(self, row: &mut GlobalTableRow, now_ms: u64) {
        if row.version != self.version || self.partition_count == 0 {
            return;
        }
        if self.acknowledged_count == self.partition_count {
            row.delivered = row.version;
            if row.local().state.is_leaving() {
                row.drain_to.get_or_insert(self.last_write);
            }
        }
        if self.error.is_none() {
            (row.tombstones, row.measured_ms) = (self.tombstones, now_ms);
        }
        for (link, totals) in row.links.iter_mut().zip(self.links) {
            totals.record(link, self.partition_count, now_ms);
        }
    }
}

impl ReplicaController<'_> {
    /// If a table that is being created is a replica, makes its partitions reject writes until it is backfilled.
    pub(crate) async fn configure_new(self, table: &TableRow) -> Result<(), StepError> {
        let Some(row) = self.row_of(table).await? else { return Ok(()) };
        let config = progress::config(&row);
        let partitions = self.catalogue.partitions_of(table).await?;
        let sent =
            at_most(GROUPS_AT_ONCE, partitions.iter().map(|partition| self.configure(partition, &config)));
        sent.await.into_iter().try_for_each(|result| result.map(drop))
    }

    /// Brings every partition up to date and collects its report. The totals of an idle table are empty.
    pub(super) async fn poll_partitions(
        self,
        table: &TableRow,
        row: &GlobalTableRow,
        responses: &mut Responses,
    ) -> Result<Totals, ControlError> {
        let mut config = progress::config(row);
        if self.runtime.mutant_enabled(mutants::FIRST_WATERMARK_NOT_CLOSED) {
            config.closed = Timestamp(0);
        }
        let config = &config;
        let partitions = self.catalogue.partitions_of(table).await?;
        let is_unchanged =
            responses.is_complete && is_steady(row) && self.are_unchanged(&partitions, responses).await;
        let floor = responses.reports().map(|report| report.floor).min().unwrap_or_default();
        let pause_ms_max = (self.regions()?.interval() * PAUSE_INTERVALS_MAX).as_millis() as u64;
        responses.is_idle = is_unchanged
            && responses.activity.may_skip(floor, row.links.iter().map(|link| link.inbound).collect())
            && self.control.now_ms().abs_diff(row.measured_ms) < pause_ms_max;
        if responses.is_idle {
            return Ok(Totals::default());
        }
        let mut previous = std::mem::take(&mut responses.partitions);
        let polls = partitions.iter().map(|partition| {
            let mut state = previous.remove(&partition.id).unwrap_or_default();
            async move { (partition.id, self.poll(partition, config, &mut state).await, state) }
        });
        let links = row.links.iter().map(|_| LinkTotals::default()).collect();
        let mut totals = Totals { version: row.version, links, ..Totals::default() };
        for (id, result, state) in at_most(GROUPS_AT_ONCE, polls).await {
            totals.add(row, &state);
            totals.error = totals.error.or(result.err());
            responses.partitions.insert(id, state);
            self.runtime.yield_if_due().await;
        }
        responses.is_complete = totals.error.is_none();
        if !is_unchanged {
            let newest =
                responses.reports().flat_map(|report| &report.peers).filter_map(|peer| peer.watermark).max();
            responses.activity.changed(newest.unwrap_or_default());
        }
        Ok(totals)
    }

    /// Whether every partition repeats its last report when it is not asked to log anything.
    async fn are_unchanged(self, partitions: &[PartitionRow], responses: &Responses) -> bool {
        let is_unchanged = async |partition: &PartitionRow| {
            let last = responses.partitions.get(&partition.id).and_then(|state| state.report.as_ref());
            last.is_some() && self.report(partition, u64::MAX).await.ok().as_ref() == last
        };
        for group in partitions.chunks(GROUPS_AT_ONCE) {
            if at_most(GROUPS_AT_ONCE, group.iter().map(&is_unchanged)).await.contains(&false) {
                return false;
            }
        }
        true
    }

    async fn poll(
        self,
        partition: &PartitionRow,
        config: &ReplicationConfig,
        state: &mut PartitionState,
    ) -> Result<(), StepError> {
        let wanted = (config.version, config.horizon);
        let mut result = Ok(());
        if state.acknowledged != wanted {
            let sent = self.configure(partition, config).await;
            result = sent.map(|last_write| (state.acknowledged, state.last_write) = (wanted, last_write));
        }
        if config.peers.is_empty() {
            state.report = None;
            return result;
        }
        // A partition with a full log takes no configuration, but must still report its backlog.
        state.report =
            Some(self.report(partition, self.regions()?.interval().as_millis() as u64 / 10).await?);
        result
    }

    async fn report(
        self,
        partition: &PartitionRow,
        close_after_ms: u64,
    ) -> Result<PartitionReport, StepError> {
        let regions = self.regions()?;
        let request =
            AskPartitionReport { partition: partition.id, generation: partition.generation, close_after_ms };
        let call = async |at| Ok(regions.report(at, &request).await?);
        self.control.groups().call_leader(partition, call).await
    }

    async fn configure(self, row: &PartitionRow, config: &ReplicationConfig) -> Result<Timestamp, StepError> {
        let regions = self.regions()?;
        let request =
            ConfigureReplication { partition: row.id, generation: row.generation, config: config.clone() };
        self.control.groups().call_leader(row, async |at| Ok(regions.configure(at, &request).await?)).await
    }
}
