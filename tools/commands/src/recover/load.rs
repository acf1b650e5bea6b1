//! Writes a recovered table into the new cluster.
//!
//! The table starts on demand, with only its local indexes. Global indexes are backfilled afterwards, because they would
//! reject items that are older than the index and do not fit its key. Throughput limits, stream and TTL come last.

use super::NEW_CLUSTER;
use super::plan::{Plan, TablePlan};
use super::progress::{ProgressFile, TableProgress};
use super::ranges::KeyRange;
use super::report::item_name;
use super::scan::Subject;
use crate::error::{CommandError, Context};
use crate::output::eprint;
use crate::restore::{MONITORING_TABLES, definition, kept_features, missing_features, without_unknown_zone};
use evenkeel_client_core::{
    Client, CreateTable, Error, FeaturesChange, IndexChange, RecoveryChange, TableChange,
};
use evenkeel_host::join::all;
use evenkeel_model::catalogue::features::{IndexStatus, index_table};
use evenkeel_model::catalogue::{SettingsChange, TableFeatures, TableRow, TableStatus};
use evenkeel_tasks::TaskSet;
use indicatif::{ProgressBar, ProgressStyle};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinError;

/// Key ranges that are copied concurrently. Progress is saved after each batch.
const BATCH_RANGES: usize = 8;
/// Writes in flight per key range.
const WRITES_MAX: usize = 64;
/// How long a request is retried while the new cluster is busy or electing leaders.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A table that this recovery did not create.
#[derive(Debug, thiserror::Error)]
#[error(
    "the new cluster has a table of this name that is not known to come from these sources; it is unchanged, \
         and is replaced only if you delete it"
)]
struct ForeignTable;

pub struct Loader<'a> {
    pub client: &'a Client,
    pub plan: &'a Plan,
    pub progress: ProgressFile,
    /// Whether tables get their point-in-time recovery back.
    pub keeps_recovery: bool,
}

impl Loader<'_> {
    /// Loads a table, or resumes that. Returns a summary for the operator.
    pub async fn load(&mut self, table: &TablePlan) -> Result<String, CommandError> {
        let name = table.row.name.as_str();
        let mut progress = match self.create_or_resume(table).await {
            Err(error) if error.is::<ForeignTable>() && MONITORING_TABLES.contains(&name) => {
                return Ok("the new cluster keeps its own".to_owned());
            }
            progress => progress?,
        };
        if progress.is_done {
            return Ok(format!("already recovered{}", progress.losses.suffix()));
        }
        let target = Arc::new(self.wait_until_active(name).await.context(NEW_CLUSTER)?);
        progress.id = Some(target.id.0);
        self.progress.save(name, &progress)?;

        let style = ProgressStyle::with_template("{prefix}  {bar:30} {pos} of about {len} items, eta {eta}");
        let bar = ProgressBar::new(table.counts().items).with_style(style.expect("the template is valid"));
        let bar = bar.with_prefix(name.to_owned()).with_position(progress.items);
        let batches = table.ranges.len().div_ceil(BATCH_RANGES);
        while progress.batches < batches {
            // Distant ranges go to different partitions of the new table.
            let ranges = table.ranges.iter().skip(progress.batches).step_by(batches);
            let copied = all(ranges.map(|range| self.copy(range, &target, &bar))).await;
            progress.losses.append(self.plan.scanner.take_losses());
            copied.into_iter().collect::<Result<(), _>>()?;
            (progress.batches, progress.items) = (progress.batches + 1, bar.position());
            self.progress.save(name, &progress)?;
        }
        bar.finish_and_clear();

        retry(|| self.configure(&table.row)).await.context(NEW_CLUSTER)?;
        progress.is_done = true;
        self.progress.save(name, &progress)?;
        Ok(format!("{} items recovered{}", progress.items, progress.losses.suffix()))
    }

    async fn create_or_resume(&mut self, table: &TablePlan) -> Result<TableProgress, CommandError> {
        let (name, fingerprint) = (&table.row.name, fingerprint(table));
        match retry(|| self.client.describe_table(name)).await {
            Ok(existing) => {
                let is_same = |saved: &&TableProgress| {
                    saved.fingerprint == fingerprint && saved.id.is_none_or(|id| id == existing.id.0)
                };
                return self.progress.get(name).filter(is_same).cloned().ok_or_else(|| ForeignTable.into());
            }
            Err(Error::TableNotFound { .. }) => {}
            Err(error) => return Err(error).context(NEW_CLUSTER),
        }
        let progress = TableProgress { fingerprint, ..TableProgress::default() };
        self.progress.save(name, &progress)?;
        let (request, settings) = definition(&table.row, false);
        let request =
            retry(|| without_unknown_zone(self.client, request.clone())).await.context(NEW_CLUSTER)?;
        let request = CreateTable { throughput: None, deletion_protection: false, ..request };
        let settings = SettingsChange { on_demand_max: Default::default(), ..settings };
        let features = TableFeatures { local: table.row.features.local.clone(), ..TableFeatures::default() };
        match retry(|| self.client.create_full_table(request.clone(), settings, &features, Vec::new())).await
        {
            // An attempt with an unknown outcome may have created it.
            Ok(_) | Err(Error::TableExists { .. }) => Ok(progress),
            Err(error) => Err(error).context(NEW_CLUSTER),
        }
    }

    async fn copy(
        &self,
        range: &KeyRange,
        target: &Arc<TableRow>,
        bar: &ProgressBar,
    ) -> Result<(), CommandError> {
        let check = |joined: Result<(Result<(), Error>, Vec<u8>), JoinError>| match joined
            .map_err(std::io::Error::from)?
        {
            (Err(Error::Invalid { message, .. } | Error::IndexKey { message }), key) => {
                let item = item_name(&(target.name.clone(), key));
                self.plan.scanner.report_loss(format!("the new cluster rejects item {item}: {message}"))
            }
            (written, _) => written.map(|()| bar.inc(1)).context(NEW_CLUSTER),
        };
        let mut writes = TaskSet::default();
        let write = async |key: &[u8], image: &[u8]| {
            writes.spawn(put(self.client.clone(), Arc::clone(target), key.to_vec(), image.to_vec()));
            if writes.len() < WRITES_MAX { Ok(()) } else { writes.join_next().await.map_or(Ok(()), check) }
        };
        self.plan.scanner.items(Subject::Table(&target.name), range, write).await?;
        while let Some(joined) = writes.join_next().await {
            check(joined)?;
        }
        Ok(())
    }

    /// Gives a loaded table the global indexes and settings that it still lacks.
    async fn configure(&self, old: &TableRow) -> Result<(), Error> {
        let (client, catalogue, name) = (self.client, &self.plan.catalogue, &old.name);
        let (mut current, mut throughputs) = (self.wait_until_active(name).await?, Vec::new());
        let mut index_settings = Vec::new();
        for index in kept_features(old).global {
            if !current.features.global.iter().any(|existing| existing.name == index.name) {
                eprint(format_args!("table {name}: rebuilding index {}", index.name));
                let change = FeaturesChange {
                    index: Some(IndexChange::Create(index.encode())),
                    ..FeaturesChange::default()
                };
                client
                    .update_full_table(name, TableChange::default(), SettingsChange::default(), change)
                    .await?;
                current = self.wait_until_active(name).await?;
            }
            let hidden = catalogue.tables.iter().find(|row| row.name == index_table(name, &index.name));
            // A vector index has no capacity of its own.
            let hidden = hidden.filter(|_| !index.is_vector());
            let own =
                hidden.map(|row| definition(row, false).1).filter(|own| *own != SettingsChange::default());
            index_settings.extend(own.map(|own| (index.name.clone(), own)));
            throughputs.extend(hidden.map(|row| (index.name, row.throughput)));
        }
        let change = TableChange {
            throughput: old.throughput.map(Some),
            deletion_protection: Some(old.deletion_protection),
            ..TableChange::default()
        };
        let features = FeaturesChange {
            throughputs,
            ..missing_features(&current.features, &old.features).unwrap_or_default()
        };
        // Leaving on-demand mode raises the warm throughput, and zero resets it.
        let (_, mut settings) = definition(old, false);
        settings.warm.read_units.get_or_insert(0);
        settings.warm.write_units.get_or_insert(0);
        client.update_table_and_indexes(name, change, settings, features, index_settings).await?;

        let recovery = catalogue.recoveries.iter().find(|row| row.table == old.id);
        if let Some(recovery) = recovery.filter(|_| self.keeps_recovery) {
            client.admin().recovery(name, Some(RecoveryChange::On(Some(recovery.days)))).await?;
        }
        Ok(())
    }

    /// Waits for a table and all its indexes.
    async fn wait_until_active(&self, name: &str) -> Result<TableRow, Error> {
        loop {
            let row = retry(|| self.client.describe_table(name)).await?;
            if row.status == TableStatus::Active
                && row.features.global.iter().all(|index| index.status == IndexStatus::Active)
            {
                return Ok(row);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Changes when other sources give the table other items. An entry's checksum covers the whole log before it.
fn fingerprint(table: &TablePlan) -> String {
    let logs = table.sources().fold(0u128, |sum, source| sum.wrapping_add(source.end.checksum));
    let committed: usize = table.ranges.iter().map(|range| range.committed.len()).sum();
    format!("{logs:032x}-{}-{committed}", table.ranges.len())
}

/// Writes an item. Returns the key too, for error messages.
async fn put(
    client: Client,
    table: Arc<TableRow>,
    key: Vec<u8>,
    image: Vec<u8>,
) -> (Result<(), Error>, Vec<u8>) {
    (retry(|| client.put_encoded(&table, &key, &image, false)).await.map(drop), key)
}

/// Retries an idempotent request after transient errors.
async fn retry<T, F: Future<Output = Result<T, Error>>>(request: impl Fn() -> F) -> Result<T, Error> {
    let is_transient = |error: &Error| error.is_retry_safe() || matches!(error, Error::OutcomeUnknown { .. });
    let started = Instant::now();
    loop {
        match request().await {
            Err(error) if is_transient(&error) && started.elapsed() < RETRY_TIMEOUT => {}
            result => return result,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
