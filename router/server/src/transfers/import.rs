//! An import: the files in a bucket, written to a new table as `evenkeel import` does.
//!
//! The table opens to clients only once every record is written. After a failure it stays CREATING.

mod files;
mod tally;

use super::export::{failure, no_such_bucket};
use super::job::{RunningJob, retrying};
use super::remote::Remote;
use crate::buckets::{ARCHIVE_DENIED, is_missing_directory, reaches_archive};
use evenkeel_client_core::{Client, Error, LaneTimeouts, Lanes, TableRow, TableStatus};
use evenkeel_dynamodb::reply::{Failure, ImportState};
use evenkeel_dynamodb::request::ImportFormat;
use evenkeel_host::ObjectError;
use evenkeel_model::catalogue::ImportStage;
use evenkeel_model::compact;
use evenkeel_objects::{Protection, Store};
use evenkeel_transfer::convert::{Change, Format};
use evenkeel_transfer::input::selection::File;
use evenkeel_transfer::records::{CsvDialect, Notation};
use evenkeel_transfer::{Feed, LookAhead, Origin, READER_STACK_BYTES, Sink, input};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tally::{Event, Tally};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

/// Items that are written at the same time.
const WRITES_IN_FLIGHT: u16 = 64;
const EVENTS_MAX: usize = 1024;
/// How long the new table's partitions may take to be created.
const CREATION_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub struct ImportJob {
    pub client: Client,
    pub table: TableRow,
    pub bucket: String,
    pub protection: Protection,
    pub prefix: String,
    pub format: ImportFormat,
}

fn notation(format: &ImportFormat) -> Notation {
    match format {
        ImportFormat::Json => Notation::Json(Some(Format::Dynamodb)),
        ImportFormat::Ion => Notation::Ion,
        ImportFormat::Csv { delimiter, header } => {
            let header = header.clone().map(Arc::from);
            Notation::CsvAs(CsvDialect { delimiter: *delimiter, header })
        }
    }
}

impl ImportJob {
    /// Loads the table and opens it.
    ///
    /// # Errors
    /// Why not every record was imported.
    pub async fn run(self, running: &RunningJob<ImportState>) -> Result<(), Failure> {
        let table = self.until_writable().await?;
        self.load(running, table.clone()).await?;
        running.confirm_running().await?;
        loop {
            match self.client.complete_import(&table).await {
                Ok(()) => return Ok(()),
                Err(Error::TableNotFound { .. }) => return Err(table_deleted()),
                // An attempt may have opened the table, so the import can no longer fail.
                Err(error) => tracing::warn!(table = table.name, "retrying to complete an import: {error}"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Reads all files, and writes what is in them.
    async fn load(&self, running: &RunningJob<ImportState>, table: TableRow) -> Result<(), Failure> {
        let bucket = running.archive.bucket(&self.bucket, &self.protection);
        let bucket = bucket.map_err(|error| failure("BucketFailed", error.message))?;
        let (data, faults) = files::find(&retrying(bucket.clone(), running.runtime), &self.prefix).await?;
        let names: Vec<String> = data.iter().map(|file| file.name.clone()).collect();
        if reaches_archive(&running.archive, &self.bucket, names.clone()).await {
            return Err(failure("S3AccessDenied", ARCHIVE_DENIED));
        }
        if data.is_empty() && is_missing_directory(&running.archive, &self.bucket).await {
            return Err(no_such_bucket());
        }
        let mut tally = Tally::new(running.state.borrow().table_arn.clone(), names);
        for fault in faults {
            tally.add(Event::BadFile(Origin { source: 0, line: 0 }, fault));
        }
        let feed = Feed { notation: Some(notation(&self.format)), ..Feed::new(&table) };
        let (events, mut received) = mpsc::channel(EVENTS_MAX);
        let lanes = Lanes::start(
            self.client.clone(),
            Arc::new(table),
            WRITES_IN_FLIGHT,
            LaneTimeouts::UNATTENDED,
            events.clone(),
        );
        let (over, helper) = oneshot::channel();
        running.helper.replace(Some(helper));
        let shared = Arc::<Shared>::default();
        let reader =
            Reader { bucket, runtime: Handle::current(), lanes, events, shared: shared.clone(), records: 0 };
        let run = move || {
            reader.run(&feed, data);
            drop(over);
        };
        let thread = std::thread::Builder::new().name("import".to_owned()).stack_size(READER_STACK_BYTES);
        thread.spawn(run).map_err(|error| failure("InternalError", error))?;
        // After a failure too, writes in flight are awaited and counted.
        while let Some(event) = received.recv().await {
            tally.add(event);
            shared.is_stopped.store(tally.is_stopped(), Ordering::Relaxed);
            let mut state = running.state.borrow_mut();
            state.processed_size_bytes = shared.read_bytes.load(Ordering::Relaxed);
            tally.describe(&mut state);
        }
        tally.finish()
    }

    /// Waits for the table's partitions. Returns the row as servers have it, which lets writes pass.
    async fn until_writable(&self) -> Result<TableRow, Failure> {
        let name = &self.table.name;
        let began = Instant::now();
        loop {
            match self.client.describe_table(name).await {
                Ok(row) if row.id != self.table.id || row.status == TableStatus::Deleting => break,
                Ok(row) if row.settings.import == Some(ImportStage::Loading) => {
                    return Ok(TableRow { status: TableStatus::Active, ..row });
                }
                Err(Error::TableNotFound { .. }) => break,
                _ if began.elapsed() > CREATION_TIMEOUT => {
                    return Err(failure(
                        "TableNotActive",
                        format!("The partitions of table {name} were not created"),
                    ));
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
        Err(table_deleted())
    }
}

fn table_deleted() -> Failure {
    failure("TableNotFound", "The table was deleted")
}

/// What the reader shares with the task that counts.
#[derive(Default)]
struct Shared {
    read_bytes: AtomicU64,
    is_stopped: AtomicBool,
}

/// Reads files one after the other, on a thread of its own, and has their records written.
struct Reader {
    bucket: Store,
    runtime: Handle,
    lanes: Lanes<Origin>,
    events: mpsc::Sender<Event>,
    shared: Arc<Shared>,
    records: u64,
}

impl Reader {
    fn run(mut self, feed: &Feed, files: Vec<File>) {
        let remote = |file: &File| {
            Remote::new(self.bucket.clone(), self.runtime.clone(), file.name.clone(), file.bytes)
        };
        let objects: Vec<Remote> = files.iter().map(remote).collect();
        let names = files.iter().map(|file| file.name.clone()).collect();
        let mut ahead = LookAhead::new(names, |index| input::open(objects[index].clone(), None, |_| ()));
        for (index, (File { stated, .. }, object)) in files.into_iter().zip(&objects).enumerate() {
            let shared = self.shared.clone();
            let count = move |bytes| _ = shared.read_bytes.fetch_add(bytes, Ordering::Relaxed);
            let text = input::open(stated.verifying(object.clone()), None, count);
            let goes_on = match feed.read_text(index, text, &mut ahead, stated.item_count, &mut self) {
                Ok(flow) => flow.is_continue(),
                Err(fault) if fault.source.get_ref().is_some_and(|cause| cause.is::<ObjectError>()) => {
                    self.send(Event::Stopped(failure("BucketFailed", fault)));
                    false
                }
                Err(fault) => {
                    self.send(Event::BadFile(Origin { source: index, line: u64::MAX }, fault.to_string()))
                }
            };
            if !goes_on {
                return;
            }
        }
        if ahead.report_missing_pages(&mut self).is_continue() {
            self.send(Event::EndOfInput(self.records));
        }
    }

    /// Returns false if the import is over.
    fn send(&self, event: Event) -> bool {
        self.events.blocking_send(event).is_ok()
    }
}

impl Sink for Reader {
    fn record(&mut self, origin: Origin, change: Result<Change, String>) -> ControlFlow<()> {
        self.records += 1;
        let is_taken = match change {
            _ if self.shared.is_stopped.load(Ordering::Relaxed) => false,
            Ok(Change { key, item, .. }) => {
                self.lanes.deal(origin, key, item.as_ref().map(compact::encode)).is_ok()
            }
            Err(reason) => self.send(Event::Bad(origin, reason)),
        };
        if is_taken { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }

    fn fault(&mut self, origin: Origin, reason: String) -> ControlFlow<()> {
        if self.send(Event::Incomplete(origin, reason)) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    }

    fn warning(&mut self, name: &str, text: &str) {
        tracing::warn!("import of {name}: {text}");
    }
}
