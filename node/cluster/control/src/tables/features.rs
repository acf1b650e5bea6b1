//! Table features (indexes, streams and TTL): turns requests into the table rows that partitions act on.
//!
//! Validation errors use DynamoDB's wording where it exists.

use crate::catalogue::Tenure;
use crate::error::ControlError;
use crate::limits::RETRY_PAUSE;
use crate::table_spec::features::{change_expiry, change_indexes, change_stream, first_features, malformed};
use crate::table_spec::index_capacity::IndexCapacity;
use crate::table_spec::validation::features::check_features;
use crate::tables::{TableController, TableSecurity};
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::catalogue::features::GlobalIndex;
use evenkeel_model::catalogue::{TableFeatures, TableRow, removed_nodes};
use evenkeel_model::{ShardAddr, ShardId, encode_item};
use evenkeel_policy::{Holder, StoredPolicy};
use evenkeel_wire::message::{
    ArchivedCreateTable, ArchivedIndexChange, ArchivedUpdateFullTable, ArchivedUpdateTable,
};
use evenkeel_wire::phrase::DURING_UPGRADE;
use evenkeel_wire::table_command::TableCommand;
use std::time::Duration;

/// The WAL version from which a node maintains vector indexes, and cannot return to a release that ignores them.
const VECTOR_INDEXES_FROM: u16 = 8;
const VERSION_QUERY_TIMEOUT: Duration = Duration::from_millis(500);

impl TableController<'_> {
    fn requested_security(
        self,
        command: &TableCommand<'_>,
        table: &str,
    ) -> Result<Option<TableSecurity>, ControlError> {
        if command.policy.is_empty() && command.sse_key.is_none() {
            return Ok(None);
        }
        let holder = Holder::Table(table.to_owned());
        let policy = StoredPolicy::decode(command.policy).filter(|policy| policy.holder == holder);
        if policy.is_none() && !command.policy.is_empty() {
            return Err(ControlError::Invalid(format!("{holder} is malformed")));
        }
        self.catalogue.require_version_5(if policy.is_some() { "policies" } else { "SSESpecification" })?;
        Ok(Some(TableSecurity { policy, sse_key: command.sse_key.map(|key| key.as_bytes().to_vec()) }))
    }

    pub(super) async fn create_table(
        self,
        command: &TableCommand<'_>,
        request: &ArchivedCreateTable,
        features: Option<&[u8]>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let security = self.requested_security(command, &request.name)?;
        let mut table = self.requested_table(request, command.settings)?;
        if let Some(features) = features {
            table.features =
                first_features(TableFeatures::decode(features).map_err(malformed)?, table.created_ms);
            check_features(&table)?;
        }
        if command.is_import() {
            self.begin_import(&mut table)?;
        }
        let capacity = IndexCapacity::of(command);
        capacity.check(&table)?;
        if !table.features.is_none() {
            self.await_feature_support(max_wait).await?;
        }
        self.add_table(table, &capacity, None, security.as_ref(), max_wait).await
    }

    pub(super) async fn update_table(
        self,
        command: &TableCommand<'_>,
        change: &ArchivedUpdateTable,
        features: Option<&ArchivedUpdateFullTable>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let (began_ns, capacity) = (self.runtime.now_ns(), IndexCapacity::of(command));
        if features.is_some_and(|full| full.index.is_some() || full.stream.is_some() || full.expiry.is_some())
        {
            self.await_feature_support(max_wait).await?;
        }
        if let Some(ArchivedIndexChange::Create(index)) = features.and_then(|full| full.index.as_ref())
            && GlobalIndex::decode(index).is_ok_and(|index| index.is_vector())
        {
            self.require_vector_support().await?;
        }
        let (mut table, propagated) =
            self.change_table(change, command.settings, features, &capacity).await?;
        if features.is_some()
            && table.features.told < table.features.version
            && let Some(propagated) = propagated
            && self.is_finished(propagated, began_ns, max_wait).await
        {
            table.features.told = table.features.version;
        }
        Ok(encode_item(&table.to_attributes()))
    }

    /// Waits until all catalogue replicas support table features, which an older leader would lose. An unreachable
    /// replica is soon replaced.
    pub(crate) async fn await_feature_support(self, max_wait: Duration) -> Result<(), ControlError> {
        let began_ns = self.runtime.now_ns();
        while !self.catalogue.partition().reads_features() {
            self.catalogue.tenure()?;
            if self.runtime.now_ns() - began_ns >= max_wait.as_nanos() as u64 {
                let text = "indexes, streams, TTL and transactions require all nodes to be up on this version; \
                     upgrade them, then run `evenkeel rollout --finish`";
                return Err(ControlError::Invalid(text.to_owned()));
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Fails if a node has not adopted the WAL version of vector indexes. One that does not respond is not awaited: the
    /// others adopt a version only once all nodes run its release, and each partition checks its own members again.
    pub(crate) async fn require_vector_support(self) -> Result<(), ControlError> {
        let (control, nodes) = (self.control, self.catalogue.nodes().await?);
        let removed = removed_nodes(&nodes);
        let others = nodes.iter().filter(|node| node.id != control.own.node && !removed.contains(&node.id));
        let queries = others.filter(|node| !control.is_offline(node.id)).map(|node| {
            let query = control.members.query_log_version(ShardAddr { node: node.id, shard: ShardId(0) });
            self.runtime.within(VERSION_QUERY_TIMEOUT, query)
        });
        let versions = all(queries).await.into_iter().flatten().flatten();
        if versions.fold(control.shard.log_version(), u16::min) >= VECTOR_INDEXES_FROM {
            return Ok(());
        }
        Err(ControlError::UpgradeUnfinished(format!(
            "vector indexes: {DURING_UPGRADE}; upgrade all nodes, then run `evenkeel rollout --finish`"
        )))
    }

    /// Updates the features in a table's row. Returns the index rows that change with it.
    pub(super) async fn change_features(
        self,
        tenure: Tenure,
        table: &mut TableRow,
        wanted: Option<&ArchivedUpdateFullTable>,
        capacity: &IndexCapacity,
    ) -> Result<Vec<TableRow>, ControlError> {
        let now_ms = self.control.now_ms();
        let Some(wanted) = wanted else {
            // Vector indexes restrict the billing mode.
            check_features(table)?;
            return self.control.indexes().apply_billing(table, capacity).await;
        };
        if let Some(change) = wanted.stream.as_ref() {
            change_stream(table, change, now_ms)?;
        }
        if let Some(change) = wanted.expiry.as_ref() {
            change_expiry(table, change)?;
        }
        if let Some(change) = wanted.index.as_ref() {
            let blocks_deletions = self.control.indexes().blocks_deletions(table).await?;
            change_indexes(table, change, blocks_deletions, now_ms)?;
        }
        check_features(table)?;
        capacity.check(table)?;
        let mut rows = self.control.indexes().apply_billing(table, capacity).await?;
        rows.extend(
            self.or_sweep(tenure, self.control.indexes().lay_out_indexes(tenure, table, capacity)).await?,
        );
        Ok(rows)
    }
}
