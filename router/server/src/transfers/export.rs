//! An export: what the archive has of a table as of one time, written to files in a bucket.

use super::changes::{Items, merge};
use super::running::{Calm, Running, calm};
use crate::answer::told;
use crate::archive::now_ms;
use evenkeel_archive_format::{Item, RebuildError, Wanted, rebuild};
use evenkeel_client::{Client, TableCut};
use evenkeel_dynamodb::reply::{ExportState, Failure, Moment};
use evenkeel_dynamodb::request::ExportFormat;
use evenkeel_host::together::at_most;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::aside::is_item;
use evenkeel_model::{ItemView, KeySchema, Part, Source, TableId, Timestamp};
use evenkeel_objects::Store;
use evenkeel_transfer::export::{About, Export, ExportPlace, File, ItemChange};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use tempfile::TempDir;

/// How long the archive may take to get the last entries of the table.
const CUT_WITHIN: Duration = Duration::from_secs(15 * 60);
/// Partitions that are read at the same time.
const PARTS_AT_ONCE: usize = 2;
/// Memory for the newest items of each. What does not fit goes to the disk.
const MEMORY_BYTES: usize = 32 * 1024 * 1024;

/// A table to be exported.
pub struct ExportOrder {
    /// The way to the cluster.
    pub client: Client,
    /// The table's name.
    pub table: String,
    /// Its id.
    pub id: TableId,
    /// The last time that counts; nothing for now.
    pub time: Option<Timestamp>,
    /// Of an incremental export: the last time before it, and whether items are shown as they were then.
    pub since: Option<(Timestamp, bool)>,
    /// The bucket.
    pub bucket: String,
    /// Where its files are in there.
    pub place: ExportPlace,
    /// How items are written.
    pub format: ExportFormat,
    /// What the export says of itself, but for when it ended.
    pub about: About,
}

/// Why an export ends early.
enum Fault {
    /// An object of the archive is damaged, and that showed too late. The next attempt does without it.
    Spoilt(String),
    /// It cannot succeed.
    Failed(Failure),
}

/// Why an export or import was given up, with a code for programs.
pub(super) fn failure(code: &'static str, text: impl ToString) -> Failure {
    Failure { failure_code: code, failure_message: text.to_string() }
}

/// The same if the bucket does not take a file, or give one out.
pub(super) fn bucket_failure(error: ObjectError) -> Failure {
    failure("BucketFailed", error)
}

impl From<RebuildError> for Fault {
    fn from(error: RebuildError) -> Fault {
        match error {
            RebuildError::Spoilt { name, .. } => Fault::Spoilt(name),
            error => Fault::Failed(failure("ArchiveFailed", error)),
        }
    }
}

fn random() -> u64 {
    getrandom::u64().expect("the kernel's random source works on every supported kernel")
}

/// An attempt to write all files.
struct Attempt<'a> {
    order: &'a ExportOrder,
    schema: &'a KeySchema,
    /// The last time that counts.
    time: Timestamp,
    archive: &'a Calm,
    bucket: &'a Calm,
    /// Objects of the archive that are damaged.
    without: &'a BTreeSet<String>,
    /// For what does not fit into memory, and how many folders it has.
    scratch: &'a TempDir,
    folders: Cell<u64>,
    export: RefCell<Export<fn() -> u64>>,
    /// The data files that are there.
    written: RefCell<Vec<String>>,
    /// Whether nothing can come of it any more.
    is_void: Cell<bool>,
}

impl ExportOrder {
    /// Writes the export.
    ///
    /// # Errors
    /// Why it was given up. Only files are left then that name no others.
    pub async fn run(mut self, running: &Running<ExportState>) -> Result<(), Failure> {
        let TableCut { table, time, parts } = self.cut().await?;
        if self.time.is_none() {
            // By the cluster's clock. Incremental exports go on from there, and must miss nothing.
            self.about.time_ms = time.0 / 1_000_000;
            running.state.borrow_mut().export_time = Moment(self.about.time_ms);
        }
        let bucket =
            running.archive.bucket(&self.bucket).map_err(|error| failure("BucketFailed", error.message))?;
        let [archive, bucket] =
            [running.archive.store.clone(), bucket].map(|store| calm(store, running.runtime));
        let scratch = tempfile::tempdir().map_err(|error| failure("ScratchFailed", error))?;
        let mut without = BTreeSet::new();
        let (items, bytes) = loop {
            let (export, started) = Export::begin(self.place.clone(), self.format, random as fn() -> u64);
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
                is_void: Cell::new(false),
            };
            match attempt.write(&parts).await {
                Ok(()) => break attempt.finish().await?,
                Err(Fault::Failed(failure)) => return Err(failure),
                Err(Fault::Spoilt(name)) => {
                    drop(attempt);
                    without.insert(name);
                }
            }
        };
        let mut state = running.state.borrow_mut();
        (state.item_count, state.billed_size_bytes) = (items, bytes);
        state.export_manifest = Some(self.place.summary());
        Ok(())
    }

    /// Has the archive take all that counts.
    async fn cut(&self) -> Result<TableCut, Failure> {
        let cut = self.client.within(CUT_WITHIN).cut_table(&self.table, self.time).await;
        let cut = cut.map_err(|error| failure("ArchiveFailed", told(&error)))?;
        match cut.table.id == self.id {
            true => Ok(cut),
            false => Err(failure("TableNotFound", "The table was deleted")),
        }
    }
}

async fn put(bucket: &Calm, file: File) -> Result<(), ObjectError> {
    bucket.put(&file.name, file.content.into()).await
}

impl Attempt<'_> {
    /// Writes the data files, but for the last one. If that fails, those that are there are deleted.
    async fn write(&self, parts: &[Part]) -> Result<(), Fault> {
        let writing = parts.iter().map(|part| async move {
            if self.is_void.get() {
                return Ok(());
            }
            let written = match self.order.since {
                Some((before, _)) => self.write_changes(part, before).await,
                None => self.write_items(part).await,
            };
            self.is_void.set(self.is_void.get() || written.is_err());
            written
        });
        let written: Result<(), Fault> = at_most(PARTS_AT_ONCE, writing).await.into_iter().collect();
        if self.is_void.get() {
            for name in self.written.take() {
                // Nothing names it.
                let _ = self.bucket.delete(&name).await;
            }
        }
        written
    }

    /// What a part of the table held at a time.
    fn wanted(&self, part: &Part, time: Timestamp) -> Wanted {
        let source = Source { time, ..part.source };
        let without = self.without.clone();
        Wanted { without, ..Wanted::of(&source, &part.lower, part.upper.as_deref()) }
    }

    /// Gives the items of a part out, until `take` has enough.
    async fn read(
        &self,
        wanted: &Wanted,
        take: impl AsyncFnMut(Vec<Item>) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let folder = self.folders.replace(self.folders.get() + 1).to_string();
        let scratch = Store::directory(&self.scratch.path().join(folder));
        let scratch = scratch.map_err(|error| Fault::Failed(failure("ScratchFailed", error)))?;
        rebuild(self.archive, &scratch, wanted, MEMORY_BYTES, take).await.map(drop).map_err(Fault::from)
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
            let full = self.export.borrow_mut().add_item(&view(item)?);
            self.keep(full).await?;
        }
        Ok(())
    }

    async fn write_changes(&self, part: &Part, before: Timestamp) -> Result<(), Fault> {
        let (old, old_items) = Items::channel();
        let (new, new_items) = Items::channel();
        let (wanted_old, wanted_new) = (self.wanted(part, before), self.wanted(part, part.source.time));
        let merged = merge(old_items, new_items, async |old, new| self.add_change(old, new).await);
        // Without one of the times the lines would be wrong. So everything ends with the first failure.
        let (reading_old, reading_new) =
            (self.read(&wanted_old, old.taker()), self.read(&wanted_new, new.taker()));
        tokio::try_join!(reading_old, reading_new, merged).map(drop)
    }

    async fn add_change(&self, old: Option<Item>, new: Option<Item>) -> Result<(), Fault> {
        let old = old.as_ref().map(view).transpose()?;
        let new = new.as_ref().map(view).transpose()?;
        let Some(keyed) = new.as_ref().or(old.as_ref()) else { return Ok(()) };
        // Of a deletion nothing is left that says when it was.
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

    /// Writes the files that are missing; yields the number of items, and their size.
    async fn finish(self) -> Result<(u64, u64), Failure> {
        let export = self.export.into_inner();
        let counts = (export.items(), export.bytes());
        let about = About { ended_ms: now_ms(), ..self.order.about.clone() };
        for file in export.finish(&about) {
            put(self.bucket, file).await.map_err(bucket_failure)?;
        }
        Ok(counts)
    }
}

fn view(item: &Item) -> Result<ItemView<'_>, Fault> {
    ItemView::parse(&item.image).map_err(|error| Fault::Failed(failure("ArchiveFailed", error)))
}
