//! Keeps retired streams for a day ([`evenkeel_model::catalogue::streams`]).
//!
//! A stream is retired in the catalogue write that replaces it or marks its table DELETING. A table with retired streams
//! is not dropped. Its partitions stop serving items, and one write then renames it to its remnant, which frees the name.
//! The remnant is repaired like any table, and deleted when its last stream expires, or earlier to bound resources.

use crate::catalogue::view::Subset;
use crate::catalogue::{Tenure, put_setting};
use crate::control::{Control, controller};
use crate::error::{ControlError, StepError};
use crate::limits::RETRY_PAUSE;
use crate::placement::shard_count;
use crate::state::background_task::BackgroundTask;
use crate::tables::full_shards::FullShards;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::features::Stream;
use evenkeel_model::catalogue::streams::{
    RETIRED_PREFIX, RetiredStream, remnant_name, remnant_of, retired_prefix, split_stream_security_name,
    stream_security_name,
};
use evenkeel_model::catalogue::{
    FIRST_VERSION, SecurityRow, TableFeatures, TableRow, TableStatus, recovery_key, security_key, table_key,
    table_security_name,
};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::encode_item;
use evenkeel_model::limits::STREAM_KEPT_MS;
use evenkeel_policy::{Holder, INHERITED_POLICY, RETIRED_POLICY};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How often expiry is checked while there are retired streams.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// A stream's rows outlast it by this long, so that its policies apply until its last records are trimmed.
const GRACE_MS: u64 = 15 * 60 * 1000;
/// If its partitions take no writes for this long, as on full disks, a table is deleted together with its streams.
const SEAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The most remnants. Each costs memory on every node and router, and slows the next deletion.
const REMNANTS_MAX: usize = 256;
/// The most partitions of remnants, per shard of the cluster.
const PARTITIONS_PER_SHARD_MAX: usize = 256;

/// A key, and its new row unless it is deleted.
type RowChange = (Vec<u8>, Option<Vec<u8>>);

fn put_table(row: &TableRow) -> RowChange {
    (table_key(&row.name), Some(encode_item(&row.to_attributes())))
}

/// What is left for remnants, which are admitted newest first.
struct Budget {
    tables: usize,
    partitions: usize,
}

impl Budget {
    fn new(shards: usize) -> Budget {
        Budget { tables: REMNANTS_MAX, partitions: shards * PARTITIONS_PER_SHARD_MAX }
    }

    /// Whether the next remnant stays. The last one may overdraw, so that no table is too large to keep its stream.
    fn admit(&mut self, partitions: usize) -> bool {
        let is_admitted = self.tables > 0 && self.partitions > 0;
        self.tables = self.tables.saturating_sub(1);
        self.partitions = self.partitions.saturating_sub(partitions);
        is_admitted
    }
}

controller! {
    /// Retires streams, and deletes them when they expire.
    fn streams() -> StreamController { stream_expiry: BackgroundTask }
}

impl StreamController<'_> {
    /// Writes the rows of related tables atomically, of which the base table is the last. Retires the stream of its
    /// `previous` features if that is replaced, or the table is being deleted.
    pub(crate) async fn put_tables(
        self,
        tenure: Tenure,
        rows: &[TableRow],
        previous: &TableFeatures,
    ) -> Result<(), ControlError> {
        let retired = rows.last().and_then(|table| retired_by(table, previous, self.control.now_ms()));
        let Some(retired) = retired else {
            return self.catalogue.put_tables(tenure, rows).await;
        };
        let RetiredStream { table, stream, .. } = &retired;
        let mut changes = vec![put_setting(&retired.to_row())];
        let policy_name = Holder::Stream(table.name.clone(), stream.made_ms).row_name(table.id);
        if let Some(policy) = self.catalogue.security(&policy_name).await? {
            let name = stream_security_name(table.id, stream.made_ms, RETIRED_POLICY);
            changes
                .extend([put_setting(&SecurityRow { name, ..policy }), (security_key(&policy_name), None)]);
        }
        changes.extend(rows.iter().map(put_table));
        self.catalogue.write_all(tenure, &changes).await?;
        self.expire_in_background(tenure);
        Ok(())
    }

    /// The retired streams of a table or remnant.
    pub(crate) async fn retired(self, table: &TableRow) -> Result<Vec<RetiredStream>, ControlError> {
        if table.features.stream.is_none() {
            return Ok(Vec::new());
        }
        let prefix = retired_prefix(remnant_of(&table.name).unwrap_or(&table.name));
        let rows = self.catalogue.security_rows(&prefix).await?;
        Ok(rows.iter().filter_map(RetiredStream::from_row).filter(|one| one.table.id == table.id).collect())
    }

    /// Completes the deletion of a table that has retired streams. Returns false if its partitions are to be dropped.
    pub(super) async fn keep_remnant(self, tenure: Tenure, table: &TableRow) -> Result<bool, StepError> {
        if self.retired(table).await?.is_empty() {
            return Ok(false);
        }
        let remnant = remnant(table);
        let is_sealed = remnant_of(&table.name).is_none() && self.seal(tenure, &remnant).await?;
        let lock = self.catalogue.lock_table(&table.name).await?;
        if self.catalogue.table(&table.name).await?.is_none_or(|current| current.id != table.id) {
            return Ok(true);
        }
        let streams = self.retired(table).await?;
        if !is_sealed || streams.is_empty() {
            for stream in streams {
                self.catalogue.delete(tenure, security_key(&stream.to_row().name)).await?;
            }
            return Ok(false);
        }
        let mut settings = self.catalogue.security_rows(&table_security_name(table.id, "")).await?;
        settings.retain(|row| split_stream_security_name(&row.name).is_none());
        // The table's policy must not apply to the next table of this name, but what it denies stays denied.
        let policy_name = Holder::Table(table.name.clone()).row_name(table.id);
        if let Some(policy) = settings.iter().find(|row| row.name == policy_name) {
            for retired in &streams {
                let name = stream_security_name(table.id, retired.stream.made_ms, INHERITED_POLICY);
                self.catalogue.put_security(tenure, &SecurityRow { name, ..policy.clone() }).await?;
            }
        }
        let keys = settings.iter().map(|row| security_key(&row.name));
        let keys = keys.chain([recovery_key(table.id), table_key(&table.name)]);
        let changes: Vec<_> = keys.map(|key| (key, None)).chain([put_table(&remnant)]).collect();
        self.catalogue.write_all(tenure, &changes).await?;
        drop(lock);
        // The name is free, so this deletion must not run again. The expiry task retries.
        if let Err(error) = self.evict(tenure).await {
            tracing::debug!("evicting the streams of deleted tables: {error}");
        }
        Ok(true)
    }

    /// Deletes the remnants that exceed the limits or have a replica on a full disk.
    async fn evict(self, tenure: Tenure) -> Result<(), ControlError> {
        for (name, reason) in self.excess().await? {
            let _lock = self.catalogue.lock_table(&name).await?;
            let remnant = self.catalogue.table(&name).await?;
            let Some(remnant) = remnant.filter(|row| row.status == TableStatus::Active) else { continue };
            let remnant = self.control.tables().mark_deleting(tenure, remnant).await?;
            tracing::info!(table = name, reason, "discarding the streams of a deleted table early");
            self.control.tables().finish_in_background(tenure, remnant, Vec::new());
        }
        Ok(())
    }

    /// The names of the remnants to evict, each with the reason.
    async fn excess(self) -> Result<Vec<(String, &'static str)>, ControlError> {
        let rows = self.catalogue.security_rows(RETIRED_PREFIX).await?;
        let mut streams: Vec<_> = rows.iter().filter_map(RetiredStream::from_row).collect();
        streams.sort_indirect_by_key(|retired| Reverse((retired.retired_ms, retired.table.id)));
        let nodes = self.control.registry().nodes_to_place_on().await?;
        let full = FullShards::of(&nodes);
        let mut budget = Budget::new(shard_count(&nodes));
        let view = self.catalogue.view().await?;
        let mut seen = BTreeSet::new();
        let mut excess = Vec::new();
        let is_remnant =
            |row: &&TableRow| row.status == TableStatus::Active && remnant_of(&row.name).is_some();
        for id in streams.iter().map(|retired| retired.table.id).filter(|id| seen.insert(*id)) {
            let Some(remnant) = view.table(id).filter(is_remnant) else { continue };
            if full.hold_any(view.rows(Subset::Table(id))) {
                excess.push((remnant.name.clone(), "a disk is nearly full"));
            } else if !budget.admit(view.ids(Subset::Table(id)).len()) {
                excess.push((remnant.name.clone(), "too many tables or partitions were deleted since"));
            }
        }
        Ok(excess)
    }

    /// Sends a remnant's row to the partitions, which close their shards and stop serving items. Returns whether all did.
    async fn seal(self, tenure: Tenure, remnant: &TableRow) -> Result<bool, StepError> {
        let mut deadline_ns = None;
        loop {
            let sent = if self.catalogue.partitions_of(remnant).await?.iter().any(|row| row.split.is_some()) {
                Err(StepError::Waiting("a partition is being split".to_owned()))
            } else {
                self.control.tables().send_to_groups(remnant).await
            };
            let Err(error) = sent else { return Ok(true) };
            self.catalogue.check(tenure)?;
            if self.control.is_closing() {
                return Err(error);
            }
            let now_ns = self.runtime.now_ns();
            if now_ns >= *deadline_ns.get_or_insert(now_ns + SEAL_TIMEOUT.as_nanos() as u64) {
                let table = remnant_of(&remnant.name);
                tracing::warn!(
                    table,
                    "the stream is deleted with its table, because it cannot be closed: {error}"
                );
                return Ok(false);
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    /// Resumes expiry in a new tenure, if one of these tables may have retired streams.
    pub(crate) fn resume(self, tenure: Tenure, tables: &[TableRow]) {
        let may_have = |table: &TableRow| {
            let is_deleted = table.status == TableStatus::Deleting || remnant_of(&table.name).is_some();
            table.features.stream.is_some_and(|stream| is_deleted || stream.since > FIRST_VERSION)
        };
        if tables.iter().any(may_have) {
            self.expire_in_background(tenure);
        }
    }

    fn expire_in_background(self, tenure: Tenure) {
        let work = move |control: Rc<Control>| async move { control.streams().expire_all(tenure).await };
        self.control.background_task(
            tenure,
            |control| control.streams().stream_expiry,
            "deleting expired streams",
            work,
        );
    }

    /// Runs until no retired stream is left.
    async fn expire_all(self, tenure: Tenure) -> Result<(), StepError> {
        loop {
            self.catalogue.check(tenure)?;
            let rows = self.catalogue.security_rows(RETIRED_PREFIX).await?;
            for retired in rows.iter().filter_map(RetiredStream::from_row) {
                if retired.expires_ms() + GRACE_MS <= self.control.now_ms() {
                    self.expire(tenure, &retired).await?;
                }
                self.runtime.yield_if_due().await;
            }
            self.evict(tenure).await?;
            if rows.is_empty() || self.catalogue.sleep_while_leading(EXPIRY_INTERVAL).await {
                return Ok(());
            }
        }
    }

    /// Deletes a stream's rows, and the remnant with its last stream.
    async fn expire(self, tenure: Tenure, retired: &RetiredStream) -> Result<(), ControlError> {
        let RetiredStream { table, stream, .. } = retired;
        let _lock = self.catalogue.lock_table(&table.name).await?;
        let mut rows =
            self.catalogue.security_rows(&stream_security_name(table.id, stream.made_ms, "")).await?;
        rows.push(retired.to_row());
        let is_last = self.retired(table).await?.len() <= 1;
        let remnant = self.catalogue.table(&remnant_name(table)).await?;
        let remnant = remnant.filter(|row| is_last && row.status == TableStatus::Active);
        let remnant = remnant.map(|row| TableRow { status: TableStatus::Deleting, ..row });
        let deletes = rows.iter().map(|row| (security_key(&row.name), None));
        let changes: Vec<_> = deletes.chain(remnant.iter().map(put_table)).collect();
        self.catalogue.write_all(tenure, &changes).await?;
        if let Some(remnant) = remnant {
            self.control.tables().finish_in_background(tenure, remnant, Vec::new());
        }
        Ok(())
    }
}

/// The stream that a table's new row retires, unless it has been disabled for so long that it has no records.
fn retired_by(table: &TableRow, previous: &TableFeatures, now_ms: u64) -> Option<RetiredStream> {
    let stream = previous.stream.filter(|_| remnant_of(&table.name).is_none())?;
    let is_replaced = table.features.stream.is_some_and(|latest| latest.since != stream.since);
    // A version is the time of its change.
    let may_have_records = stream.is_on || now_ms < previous.version.saturating_add(STREAM_KEPT_MS);
    (is_replaced || table.status == TableStatus::Deleting && may_have_records)
        .then(|| RetiredStream::new(table, stream, now_ms))
}

/// The remnant of a table that is being deleted. It has no throughput, indexes or TTL.
fn remnant(table: &TableRow) -> TableRow {
    let version = table.version + 1;
    let stream = table.features.stream.map(|stream| Stream { is_on: false, ..stream });
    TableRow {
        version,
        created_ms: table.created_ms,
        is_split: table.is_split,
        features: TableFeatures { version, told: version, stream, ..TableFeatures::default() },
        ..TableRow::new(table.id, remnant_name(table), table.schema.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::Budget;

    #[test]
    fn remnants_are_limited_by_count_and_by_partitions() {
        for (partitions, expected) in [(1, 256), (64, 8), (10_000, 1)] {
            let mut budget = Budget::new(2);
            assert_eq!((0..1000).filter(|_| budget.admit(partitions)).count(), expected);
        }
    }
}
