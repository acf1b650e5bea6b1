//! Delivers a global table's configuration to its partitions, and sums their reports.
//!
//! The partitions in the catalogue cover the key space, and children inherit what their parent acknowledged. Responses
//! are kept between rounds, because in a large table some partition is always electing a leader or splitting.

use super::ReplicaController;
use super::progress::{self, LinkTotals};
use crate::limits::GROUPS_AT_ONCE;
use crate::{ControlError, StepError, mutants};
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::global::GlobalTableRow;
use evenkeel_model::catalogue::{PartitionRow, TableRow};
use evenkeel_model::global::ReplicationConfig;
use evenkeel_model::{PartitionId, Timestamp};
use evenkeel_wire::message::{AskPartitionReport, ConfigureReplication, PartitionReport};
use std::collections::BTreeMap;

/// The latest responses of a table's partitions.
pub(super) type Responses = BTreeMap<PartitionId, PartitionState>;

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
        let (config, partitions) = (progress::config(&row), self.catalogue.partitions_of(table).await?);
        let sent =
            at_most(GROUPS_AT_ONCE, partitions.iter().map(|partition| self.configure(partition, &config)));
        sent.await.into_iter().try_for_each(|result| result.map(drop))
    }

    /// Brings every partition up to date and collects its report.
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
        let (config, partitions) = (&config, self.catalogue.partitions_of(table).await?);
        let mut previous = std::mem::take(responses);
        let polls = partitions.iter().map(|partition| {
            let mut state = previous.remove(&partition.id).unwrap_or_default();
            async move { (partition.id, self.poll(partition, config, &mut state).await, state) }
        });
        let links = row.links.iter().map(|_| LinkTotals::default()).collect();
        let mut totals = Totals { version: row.version, links, ..Totals::default() };
        for (id, result, state) in at_most(GROUPS_AT_ONCE, polls).await {
            totals.add(row, &state);
            totals.error = totals.error.or(result.err());
            responses.insert(id, state);
            self.runtime.yield_if_due().await;
        }
        Ok(totals)
    }

    async fn poll(
        self,
        partition: &PartitionRow,
        config: &ReplicationConfig,
        state: &mut PartitionState,
    ) -> Result<(), StepError> {
        let (wanted, mut result) = ((config.version, config.horizon), Ok(()));
        if state.acknowledged != wanted {
            let sent = self.configure(partition, config).await;
            result = sent.map(|last_write| (state.acknowledged, state.last_write) = (wanted, last_write));
        }
        if config.peers.is_empty() {
            state.report = None;
            return result;
        }
        // A partition with a full log takes no configuration, but must still report its backlog.
        let regions = self.regions()?;
        let close_after_ms = regions.interval().as_millis() as u64 / 10;
        let request =
            AskPartitionReport { partition: partition.id, generation: partition.generation, close_after_ms };
        let ask = async |at| Ok(regions.report(at, &request).await?);
        state.report = Some(self.control.groups().ask_leader(partition, ask).await?);
        result
    }

    async fn configure(self, row: &PartitionRow, config: &ReplicationConfig) -> Result<Timestamp, StepError> {
        let regions = self.regions()?;
        let request =
            ConfigureReplication { partition: row.id, generation: row.generation, config: config.clone() };
        self.control.groups().ask_leader(row, async |at| Ok(regions.configure(at, &request).await?)).await
    }
}
