//! Exports a table as of one time from the archive to a bucket.

use super::changes::{Items, merge};
use super::job::{RetryingStore, RunningJob, retrying};
use crate::archive::report_hole;
use crate::response::error_text;
use evenkeel_archive_encryption::{EncryptedStore, ScratchStore};
use evenkeel_archive_format::names::Folder;
use evenkeel_archive_format::{Item, RebuildError, RebuildLimit, RebuildRequest, rebuild};
use evenkeel_client_core::{Client, KeyRange, TableRestorePoint};
use evenkeel_dynamodb::reply::{EpochMillis, ExportState, Failure};
use evenkeel_dynamodb::request::ExportFormat;
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::system_rows::is_item;
use evenkeel_model::{KeySchema, Part, Source, TableId, Timestamp, compact};
use evenkeel_objects::{Protection, Store};
use evenkeel_process::system::{now_ms, random};
use evenkeel_transfer::export::{Export, ExportInfo, ExportLocation, File, ItemChange};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use tempfile::TempDir;

const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const PARALLEL_PARTS: usize = 2;
/// Memory for each partition's newest items; the rest spills to disk.
const MEMORY_BYTES: usize = 32 * 1024 * 1024;

pub struct ExportJob {
    pub client: Client,
    pub table: String,
    pub id: TableId,
    /// The last included timestamp; `None` for now.
    pub time: Option<Timestamp>,
    /// For an incremental export: the last timestamp before its period, and whether to include old images.
    pub since: Option<(Timestamp, bool)>,
    pub bucket: String,
    pub protection: Protection,
    pub location: ExportLocation,
    pub format: ExportFormat,
    /// The summary manifest, except for the end time.
    pub about: ExportInfo,
}

enum Fault {
    /// An archive object turned out to be corrupt after output had begun. The next attempt avoids it.
    Corrupt(String),
    /// It cannot succeed.
    Failed(Failure),
}

pub(super) fn failure(code: &'static str, text: impl ToString) -> Failure {
    Failure { failure_code: code, failure_message: text.to_string() }
}

/// The job failure for a bucket read or write error.
pub(super) fn bucket_failure(error: ObjectError) -> Failure {
    if matches!(error, ObjectError::NoBucket(_)) { no_such_bucket() } else { failure("BucketFailed", error) }
}

pub(super) fn no_such_bucket() -> Failure {
    failure("S3NoSuchBucket", "The specified bucket does not exist")
}

impl From<RebuildError> for Fault {
    fn from(error: RebuildError) -> Fault {
        match error {
            RebuildError::Corrupt { name, .. } => Fault::Corrupt(name),
            error => Fault::Failed(failure("ArchiveFailed", error)),
        }
    }
}

struct Attempt<'a> {
    order: &'a ExportJob,
    schema: &'a KeySchema,
    /// The last included timestamp.
    time: Timestamp,
    archive: &'a RetryingStore<EncryptedStore<Store>>,
    bucket: &'a RetryingStore,
    /// Corrupt archive objects to avoid.
    without: &'a BTreeSet<String>,
    /// The spill directory, and its number of subdirectories.
    scratch: &'a TempDir,
    folders: Cell<u64>,
    export: RefCell<Export<fn() -> u64>>,
    written: RefCell<Vec<String>>,
    has_failed: Cell<bool>,
}

impl ExportJob {
    /// Writes the export.
    ///
    /// # Errors
    /// The failure. No file that references others is left behind.
    pub async fn run(mut self, running: &RunningJob<ExportState>) -> Result<(), Failure> {
        let TableRestorePoint { table, time, parts } = self.cut().await?;
        if self.time.is_none() {
            // Use the cluster's clock: incremental exports continue from here, and must miss nothing.
            self.about.time_ms = time.0 / 1_000_000;
            running.state.borrow_mut().export_time = EpochMillis(self.about.time_ms);
        }
        let bucket = running
            .archive
            .bucket(&self.bucket, &self.protection)
            .map_err(|error| failure("BucketFailed", error.message))?;
        let archive = retrying(running.archive.store.clone(), running.runtime);
        let bucket = retrying(bucket, running.runtime);
        let scratch = tempfile::tempdir().map_err(|error| failure("ScratchFailed", error))?;
        let mut without = BTreeSet::new();
        let (items, bytes) = loop {
            let (export, started) = Export::begin(self.location.clone(), self.format, random as fn() -> u64);
            put(&bucket, started).await.map_err(bucket_failure)?;
            let attempt = Attempt {
                order: &self,
                schema: &table.schema,
                time,
                archive: &archive,
                bucket: &bucket,
                without: &without,
                scratch: &scratch,
                folders: Cell::new(0),
                export: RefCell::new(export),
                written: RefCell::default(),
                has_failed: Cell::new(false),
            };
            match attempt.write(&parts).await {
                Ok(()) => break attempt.finish().await?,
                Err(Fault::Failed(failure)) => return Err(failure),
                Err(Fault::Corrupt(name)) => {
                    drop(attempt);
                    without.insert(name);
                }
            }
        };
        let mut state = running.state.borrow_mut();
        (state.item_count, state.billed_size_bytes) = (items, bytes);
        state.export_manifest = Some(self.location.summary());
        Ok(())
    }

    async fn cut(&self) -> Result<TableRestorePoint, Failure> {
        let cut = self.client.within(ARCHIVE_TIMEOUT).cut_table(&self.table, self.time).await;
        let cut = cut.map_err(|error| failure("ArchiveFailed", error_text(&error)))?;
        if cut.table.id == self.id { Ok(cut) } else { Err(failure("TableNotFound", "The table was deleted")) }
    }
}

async fn put(bucket: &RetryingStore, file: File) -> Result<(), ObjectError> {
    bucket.put(&file.name, file.content.into()).await
}

impl Attempt<'_> {
    /// Writes all data files but the last. On failure, deletes those written.
    async fn write(&self, parts: &[Part]) -> Result<(), Fault> {
        let writing = parts.iter().map(|part| async move {
            if self.has_failed.get() {
                return Ok(());
            }
            let written = match self.order.since {
                Some((before, _)) => self.write_changes(part, before).await,
                None => self.write_items(part).await,
            };
            self.has_failed.set(self.has_failed.get() || written.is_err());
            written
        });
        let written: Result<(), Fault> = at_most(PARALLEL_PARTS, writing).await.into_iter().collect();
        if self.has_failed.get() {
            for name in self.written.take() {
                // No manifest references it.
                let _ = self.bucket.delete(&name).await;
            }
        }
        written
    }

    /// Selects a part of the table as of a time.
    fn wanted(&self, part: &Part, time: Timestamp) -> RebuildRequest {
        let source = Source { time, ..part.source };
        let without = self.without.clone();
        RebuildRequest { without, ..RebuildRequest::of(&source, &part.lower, part.upper.as_deref()) }
    }

    /// Emits a part's items until `take` stops.
    async fn read(
        &self,
        wanted: &RebuildRequest,
        take: impl AsyncFnMut(Vec<Item>) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let folder = self.folders.replace(self.folders.get() + 1).to_string();
        let scratch = Store::directory(&self.scratch.path().join(folder));
        let scratch = scratch.map_err(|error| Fault::Failed(failure("ScratchFailed", error)))?;
        let scratch = ScratchStore::new(scratch, self.archive.inner().keyring());
        let rebuilt = rebuild(self.archive, &scratch, wanted, MEMORY_BYTES, take).await;
        if let Err(RebuildError::Missing(_)) = rebuilt {
            self.report_hole(wanted).await;
        }
        rebuilt.map(drop).map_err(Fault::from)
    }

    async fn report_hole(&self, wanted: &RebuildRequest) {
        let Folder { cluster, table, partition } = wanted.folder;
        let time = if let RebuildLimit::Time(time) = wanted.until { time } else { Source::NEWEST };
        let mut corrupt = Vec::new();
        if !wanted.without.is_empty() {
            corrupt.push(KeyRange { lower: wanted.lower.clone(), upper: wanted.upper.clone() });
        }
        report_hole(&self.order.client, Source { cluster, table, partition, time }, corrupt).await;
    }

    async fn write_items(&self, part: &Part) -> Result<(), Fault> {
        let mut added = Ok(());
        let take = async |page: Vec<Item>| {
            added = self.add_items(&page).await;
            if added.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        self.read(&self.wanted(part, part.source.time), take).await?;
        added
    }

    async fn add_items(&self, page: &[Item]) -> Result<(), Fault> {
        for item in page.iter().filter(|item| is_item(&item.key)) {
            let full = self.export.borrow_mut().add_item(&view(&item.image)?);
            self.keep(full).await?;
        }
        Ok(())
    }

    async fn write_changes(&self, part: &Part, before: Timestamp) -> Result<(), Fault> {
        let (old, old_items) = Items::channel();
        let (new, new_items) = Items::channel();
        let wanted_old = self.wanted(part, before);
        let wanted_new = self.wanted(part, part.source.time);
        let merged = merge(old_items, new_items, async |old, new| self.add_change(old, new).await);
        // The diff needs both snapshots, so the first failure aborts everything.
        let reading_old = self.read(&wanted_old, old.forwarder());
        let reading_new = self.read(&wanted_new, new.forwarder());
        tokio::try_join!(reading_old, reading_new, merged).map(drop)
    }

    async fn add_change(&self, old: Option<Item>, new: Option<Item>) -> Result<(), Fault> {
        let [old, new] = [&old, &new].map(|item| item.as_ref().map(|item| &*item.image));
        let old = old.map(view).transpose()?;
        let new = new.map(view).transpose()?;
        let Some(keyed) = new.as_ref().or(old.as_ref()) else { return Ok(()) };
        // A deletion leaves no timestamp.
        let written = new.as_ref().map_or(self.time, |item| item.header().timestamp);
        let has_old = self.order.since.is_some_and(|(_, has_old)| has_old);
        let change = ItemChange {
            schema: self.schema,
            written_us: written.0 / 1000,
            old: old.as_ref().filter(|_| has_old),
            new: new.as_ref(),
            keyed,
        };
        let full = self.export.borrow_mut().add_change(&change);
        self.keep(full).await
    }

    /// Stores a data file that is full, if one is.
    async fn keep(&self, full: Option<File>) -> Result<(), Fault> {
        let Some(file) = full else { return Ok(()) };
        self.written.borrow_mut().push(file.name.clone());
        put(self.bucket, file).await.map_err(|error| Fault::Failed(bucket_failure(error)))
    }

    /// Writes the remaining files, and returns the item count and size.
    async fn finish(self) -> Result<(u64, u64), Failure> {
        let export = self.export.into_inner();
        let counts = (export.items(), export.bytes());
        let about = ExportInfo { ended_ms: now_ms(), ..self.order.about.clone() };
        for file in export.finish(&about) {
            put(self.bucket, file).await.map_err(bucket_failure)?;
        }
        Ok(counts)
    }
}

fn view(image: &[u8]) -> Result<compact::Item<'_>, Fault> {
    compact::Item::read(image).map_err(|error| Fault::Failed(failure("ArchiveFailed", error)))
}
