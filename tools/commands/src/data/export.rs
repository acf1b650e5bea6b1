//! `evenkeel export`: writes a table as DynamoDB JSON lines, like DynamoDB's own exports.
//!
//! The file is renamed into place when complete. Pages are read sequentially, so memory is bounded for any table size.

mod folder;

use super::display::write_json;
use crate::cluster::ClusterArguments;
use crate::encryption::RootKeyOptions;
use crate::error::{CommandError, Context, failure};
use crate::output::{Output, eprint, print, print_json, print_part};
use crate::recover::{self, Losses, Plan, Subject, Survivors};
use clap::Args;
use evenkeel_client_core::limits::RANGE_BYTES_MAX;
use evenkeel_client_core::{Client, Consistency, ItemPage, RangeRequest};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_transfer::export::GZIP_LEVEL;
use flate2::write::GzEncoder;
use folder::Folder;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Retry timeout per page; longer than an election.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_secs(1);
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Args, Clone, Debug)]
pub struct ExportArguments {
    /// The table to read.
    #[arg(long, value_name = "NAME")]
    table: String,
    /// The file to write, compressed if its name ends with `.gz`; `-` is standard output.
    #[arg(value_name = "FILE", default_value = "-")]
    file: PathBuf,
    /// Write a folder instead, with data and manifests as DynamoDB exports them to S3.
    #[arg(long, value_name = "FOLDER", conflicts_with = "file")]
    dynamodb: Option<PathBuf>,
    /// Read the data directory of a stopped node instead of a running cluster. Repeat for several nodes or drives.
    #[arg(long, value_name = "DIR", conflicts_with = "cluster")]
    data: Vec<PathBuf>,
    /// With --data: export what is readable, although partitions are missing or damaged.
    #[arg(long, requires = "data")]
    accept_loss: bool,
    /// With --accept-loss: export older values of the items that corrupt pages may hold, and name them as uncertain.
    #[arg(long, requires = "accept_loss")]
    salvage: bool,
    #[command(flatten)]
    cluster: ClusterArguments,
    #[command(flatten)]
    root_key: RootKeyOptions,
}

struct Export {
    sink: Sink,
    /// JSON lines that are not written yet.
    lines: Vec<u8>,
    /// Whether the reader of standard output has gone.
    is_closed: bool,
    items: u64,
    /// Counts bytes, by DynamoDB's item sizes.
    bar: ProgressBar,
    began: Instant,
}

enum Sink {
    Stdout,
    File(Box<NewFile>),
    Folder(Box<Folder>),
}

/// Exports the table.
///
/// # Errors
/// A failed export leaves no file, unless there was one before.
pub fn run(arguments: &ExportArguments) -> Result<(), CommandError> {
    if !arguments.data.is_empty() {
        return recover::block_on(Box::pin(export_offline(arguments)))?;
    }
    arguments.cluster.ask(async |client| export_online(arguments, client).await)
}

async fn export_online(arguments: &ExportArguments, client: &Client) -> Result<(), CommandError> {
    let table = client.table(&arguments.table).await?;
    let bytes = if arguments.is_to_stdout() { 0 } else { client.table_counts(&table).await?.1 };
    let mut export = Export::begin(arguments, &table, bytes)?;
    let mut rest = RangeRequest {
        lower: Vec::new(),
        upper: None,
        consistency: Consistency::Strong,
        reverse: false,
        items_max: u32::MAX,
        bytes_max: RANGE_BYTES_MAX,
        filter: None,
    };
    loop {
        let page = read_page(client, &table, &rest).await?;
        page.received_rows().try_for_each(|(_, item)| export.add(item))?;
        match page.last_key().filter(|_| page.more && !export.is_closed) {
            Some(last) => rest.lower = [last, &[0]].concat(),
            None => return export.finish(arguments.cluster.output, None),
        }
    }
}

/// Exports the items that `evenkeel recover` would copy.
async fn export_offline(arguments: &ExportArguments) -> Result<(), CommandError> {
    let root = arguments.root_key.root_key()?;
    let survivors = Survivors::open(&arguments.data, root.as_ref()).await?;
    let plan = Plan::build(survivors, None, arguments.accept_loss, arguments.salvage).await?;
    let table = plan.table(&arguments.table)?;
    table.losses().into_iter().try_for_each(|loss| plan.scanner.report_loss(loss))?;
    for transaction in &plan.transactions {
        if transaction.may_involve(&arguments.table) {
            eprint(format_args!("open transaction {transaction}"));
        }
    }
    let mut export = Export::begin(arguments, &table.row, table.counts().bytes)?;
    for range in &table.ranges {
        if !export.is_closed {
            let subject = Subject::Table(&table.row.name);
            plan.scanner.items(subject, range, async |_, item| export.add(item)).await?;
        }
    }
    let mut losses = plan.unread.clone();
    losses.append(plan.scanner.take_losses());
    export.finish(arguments.cluster.output, Some(&losses))
}

impl ExportArguments {
    fn is_to_stdout(&self) -> bool {
        self.dynamodb.is_none() && self.file == Path::new("-")
    }
}

impl Export {
    fn begin(arguments: &ExportArguments, table: &TableRow, bytes: u64) -> Result<Export, CommandError> {
        let style = ProgressStyle::with_template("{bar:40} {bytes}/{total_bytes} eta {eta}");
        // Shown on a terminal only.
        let bar = ProgressBar::new(bytes).with_style(style.expect("the template is right"));
        let (sink, bar) = match &arguments.dynamodb {
            Some(folder) => (Sink::Folder(Box::new(Folder::begin(folder, table)?)), bar),
            None if arguments.is_to_stdout() => (Sink::Stdout, ProgressBar::hidden()),
            None => (Sink::File(Box::new(NewFile::create(&arguments.file)?)), bar),
        };
        Ok(Export { sink, lines: Vec::new(), is_closed: false, items: 0, bar, began: Instant::now() })
    }

    fn add(&mut self, item: &[u8]) -> Result<(), CommandError> {
        self.items += 1;
        self.bar.inc(stored_item_bytes(item));
        if let Sink::Folder(folder) = &mut self.sink {
            return folder.add(item);
        }
        self.lines.extend_from_slice(b"{\"Item\":");
        write_json(&mut self.lines, item)?;
        self.lines.extend_from_slice(b"}\n");
        if self.lines.len() < BUFFER_BYTES { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> Result<(), CommandError> {
        match &mut self.sink {
            Sink::Stdout => {
                self.is_closed |= !print_part(std::str::from_utf8(&self.lines).expect("JSON is UTF-8"))?
            }
            Sink::File(file) => file.write(&self.lines)?,
            Sink::Folder(_) => {}
        }
        self.lines.clear();
        Ok(())
    }

    /// Only an offline export has `losses`.
    fn finish(mut self, output: Output, losses: Option<&Losses>) -> Result<(), CommandError> {
        self.flush()?;
        let (items, bytes) = (self.items, self.bar.position());
        self.bar.finish_and_clear();
        match self.sink {
            Sink::Stdout => return Ok(()),
            Sink::File(file) => file.finish()?,
            Sink::Folder(folder) => eprint(format_args!("the export is in {}", folder.finish()?.display())),
        }
        let seconds = self.began.elapsed().as_secs_f64();
        match output {
            Output::Table => {
                let lost = losses.map(Losses::suffix).unwrap_or_default();
                print(&format!("exported {items} items, {bytes} bytes, {seconds:.1} s{lost}\n"))?;
            }
            Output::Json => {
                let mut result = json!({ "items": items, "bytes": bytes, "seconds": seconds });
                if let Some(losses) = losses {
                    losses.add_to(&mut result);
                }
                print_json(&result)?;
            }
        }
        Ok(())
    }
}

/// Reads the next page, retrying during elections and overload.
async fn read_page(client: &Client, table: &TableRow, rest: &RangeRequest) -> Result<ItemPage, CommandError> {
    let began = Instant::now();
    loop {
        match client.range_encoded(table, rest).await {
            Err(error) if error.is_retry_safe() && began.elapsed() < TIMEOUT => {}
            settled => return Ok(settled?),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A file that is renamed into place when complete.
struct NewFile {
    writer: Option<Writer>,
    path: PathBuf,
    /// The temporary path; the final one for special files such as pipes.
    partial: PathBuf,
}

enum Writer {
    Plain(BufWriter<File>),
    Gzip(Box<GzEncoder<BufWriter<File>>>),
}

impl NewFile {
    fn create(path: &Path) -> Result<NewFile, CommandError> {
        let is_special = fs::metadata(path).is_ok_and(|found| !found.is_file());
        let partial = if is_special {
            path.to_owned()
        } else {
            let mut name = path.as_os_str().to_owned();
            name.push(".part");
            PathBuf::from(name)
        };
        let fault = |source| failure!("{}: {source}", partial.display());
        let file =
            if is_special { File::create(path) } else { evenkeel_driver::create_replacement(&partial, path) };
        let file = BufWriter::new(file.map_err(fault)?);
        let writer = if path.extension().is_some_and(|extension| extension == "gz") {
            Writer::Gzip(Box::new(GzEncoder::new(file, GZIP_LEVEL)))
        } else {
            Writer::Plain(file)
        };
        Ok(NewFile { writer: Some(writer), path: path.to_owned(), partial })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), CommandError> {
        let written = match &mut self.writer {
            Some(Writer::Plain(file)) => file.write_all(bytes),
            Some(Writer::Gzip(file)) => file.write_all(bytes),
            None => Ok(()),
        };
        written.context(self.partial.display())
    }

    /// Syncs and renames the file.
    fn finish(mut self) -> Result<(), CommandError> {
        let finished = match self.writer.take() {
            Some(writer) => self.commit(writer),
            None => Ok(()),
        };
        finished.context(self.path.display())
    }

    fn commit(&self, writer: Writer) -> io::Result<()> {
        let buffered = match writer {
            Writer::Plain(file) => file,
            Writer::Gzip(file) => file.finish()?,
        };
        let file = buffered.into_inner().map_err(io::IntoInnerError::into_error)?;
        if self.partial == self.path {
            return Ok(());
        }
        file.sync_all()?;
        fs::rename(&self.partial, &self.path)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // Still there only if the export has failed.
        if self.partial != self.path {
            let _ = fs::remove_file(&self.partial);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn a_file_is_renamed_when_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("items.json");
        fs::write(&path, "before").unwrap();
        let entries = || fs::read_dir(directory.path()).unwrap().count();
        let mut file = NewFile::create(&path).unwrap();
        file.write(b"half").unwrap();
        drop(file);
        assert_eq!((fs::read_to_string(&path).unwrap().as_str(), entries()), ("before", 1));
        let mut file = NewFile::create(&path).unwrap();
        file.write(b"whole").unwrap();
        file.finish().unwrap();
        assert_eq!((fs::read_to_string(&path).unwrap().as_str(), entries()), ("whole", 1));
    }

    #[test]
    fn a_gz_suffix_enables_compression() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("items.json.gz");
        let mut file = NewFile::create(&path).unwrap();
        file.write(b"whole").unwrap();
        file.finish().unwrap();
        let mut text = String::new();
        flate2::read::GzDecoder::new(File::open(&path).unwrap()).read_to_string(&mut text).unwrap();
        assert_eq!(text, "whole");
    }

    #[test]
    fn a_create_error_includes_the_path() {
        let error = NewFile::create(Path::new("/nowhere/items.json")).err().unwrap().to_string();
        assert!(error.starts_with("/nowhere/items.json.part: "), "{error}");
    }
}
