//! `evenkeel import`: loads item files into a table through the native client.
//!
//! A reader thread converts records and assigns them to lanes by key. Each lane writes one item at a time, so writes
//! are concurrent but ordered per key, and a rerun gives the same table. Memory is bounded by the in-flight bytes and
//! the longest record.
//!
//! Invalid lines are reported and skipped, and fail the import, as do doubtful files and conflicting items.
//! Losing the cluster or the table aborts the import. Only durably acknowledged
//! items are reported as imported.

pub mod lanes;
mod report;

use crate::cluster::client_file;
use crate::error::{CommandError, Context, failure};
use crate::output::eprint;
use encoding_rs::Encoding;
use evenkeel_client_core::{Client, ClientConfig, CreateTable};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_model::{KeyAttribute, KeySchema, KeyType};
use evenkeel_transfer::Feed;
use evenkeel_transfer::convert::Format;
use evenkeel_transfer::convert::cells::{CellType, Column};
use evenkeel_transfer::convert::decimal_mark::DecimalMark;
use evenkeel_transfer::input::{FolderError, Source, encoding_by_name};
use evenkeel_transfer::records::Notation;
use report::{List, Report};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// How long a new table may take to become ACTIVE.
const TABLE_ACTIVE_SECONDS_MAX: u64 = 30;

#[derive(clap::Args, Clone, Debug)]
pub struct ImportArguments {
    /// The table to write to.
    #[arg(long, value_name = "NAME")]
    pub table: String,
    /// Create the table first, unless it exists with the same keys.
    #[arg(long, requires = "partition_key")]
    pub create: bool,
    /// Partition key of the table to create; the default type is S.
    #[arg(long, value_name = "NAME[:S|N|B]", requires = "create", value_parser = key_attribute)]
    pub partition_key: Option<KeyAttribute>,
    /// Sort key of the table to create; the default type is S.
    #[arg(long, value_name = "NAME[:S|N|B]", requires = "create", value_parser = key_attribute)]
    pub sort_key: Option<KeyAttribute>,
    /// Client configuration file or its directory: the data directory of `evenkeel dev`, or `operator` from `evenkeel
    /// init`.
    #[arg(long, value_name = "FILE", default_value = "./evenkeel-data/client.toml", value_parser = client_file())]
    pub cluster: PathBuf,
    /// Input format; `auto` detects it per file.
    #[arg(long, value_enum, default_value_t = FormatChoice::Auto)]
    pub format: FormatChoice,
    /// Puts in flight.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// Type of a non-key CSV column: S, N, B (base64), BOOL, NULL, or JSON for L, M, SS, NS and BS; may be repeated.
    #[arg(long = "column", value_name = "NAME:TYPE", value_parser = column)]
    pub columns: Vec<Column>,
    /// Decimal mark of numbers in CSV. With `comma`, 1.250,5 is 1250.5 [default: point, unless that is ambiguous].
    #[arg(long, value_name = "point|comma", value_parser = decimal_mark)]
    pub decimal_mark: Option<DecimalMark>,
    /// Encoding of text without a byte order mark, such as windows-1252 [default: UTF-8].
    #[arg(long, value_name = "NAME", value_parser = encoding_by_name)]
    pub encoding: Option<&'static Encoding>,
    /// Also load items that the DynamoDB API rejects but an export may contain: with an empty or overlong name, or 32
    /// levels of nesting.
    #[arg(long)]
    pub allow_invalid_items: bool,
    /// Keep the last of several items with the same key. Otherwise it is an error if they differ.
    #[arg(long)]
    pub last_wins: bool,
    /// Write FILE:LINE of each acknowledged item to this file.
    #[arg(long, value_name = "FILE")]
    pub acknowledged: Option<PathBuf>,
    /// Write FILE:LINE and the reason of each bad line to this file; the first ten are shown.
    #[arg(long, value_name = "FILE")]
    pub bad_lines: Option<PathBuf>,
    /// Files, and folders of files; `-` is standard input.
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum FormatChoice {
    /// Detect from the start of each file.
    Auto,
    /// Plain JSON.
    Plain,
    /// DynamoDB's typed JSON, bare, under `Item`, or as incremental exports have it.
    Dynamodb,
    /// Amazon Ion, text or binary, with each item under `Item`.
    Ion,
    /// CSV with a header row.
    Csv,
}

/// Reads a key attribute of a table to create.
///
/// # Errors
/// What is wrong with its name or type.
pub fn key_attribute(text: &str) -> Result<KeyAttribute, String> {
    let (name, type_name) = text.rsplit_once(':').unwrap_or((text, "S"));
    let key_type = KeyType::from_name(type_name)
        .ok_or_else(|| format!("key type {type_name:?} is not one of S, N and B"))?;
    let bytes_max = evenkeel_model::limits::KEY_ATTRIBUTE_NAME_BYTES_MAX;
    if !(1..=bytes_max).contains(&name.len()) {
        return Err(format!("a key attribute name must have 1 to {bytes_max} bytes"));
    }
    Ok(KeyAttribute { name: name.to_owned(), key_type })
}

fn column(text: &str) -> Result<Column, String> {
    let (name, type_name) = text.rsplit_once(':').ok_or("the type is missing, as in price:N")?;
    let cell_type = CellType::from_name(type_name).ok_or_else(|| {
        format!("type {type_name:?} is not one of S, N, B, BOOL, NULL, L, M, SS, NS and BS")
    })?;
    Ok(Column { name: name.to_owned(), cell_type })
}

fn decimal_mark(text: &str) -> Result<DecimalMark, &'static str> {
    match text {
        "point" | "." => Ok(DecimalMark::Point),
        "comma" | "," => Ok(DecimalMark::Comma),
        _ => Err("it must be point or comma"),
    }
}

impl ImportArguments {
    fn schema_to_create(&self) -> Option<KeySchema> {
        let partition = self.partition_key.clone().filter(|_| self.create)?;
        Some(KeySchema { partition, sort: self.sort_key.clone() })
    }

    fn notation(&self) -> Option<Notation> {
        match self.format {
            FormatChoice::Auto => None,
            FormatChoice::Plain => Some(Notation::Json(Some(Format::Plain))),
            FormatChoice::Dynamodb => Some(Notation::Json(Some(Format::Dynamodb))),
            FormatChoice::Ion => Some(Notation::Ion),
            FormatChoice::Csv => Some(Notation::Csv),
        }
    }

    fn sources(&self) -> Result<Vec<Source>, FolderError> {
        Source::all_named(&self.files, &mut |text| eprint(format_args!("warning: {text}")))
    }
}

/// Imports the files, reports bad lines on standard error, and prints one summary line.
///
/// # Errors
/// What stopped the import, or the number of bad lines.
pub fn run(arguments: ImportArguments) -> Result<(), CommandError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    evenkeel_tasks::block_on(&runtime, import(arguments))
}

async fn import(arguments: ImportArguments) -> Result<(), CommandError> {
    let config = ClientConfig::from_file(&arguments.cluster)?;
    let sources = arguments.sources()?;
    for list in [&arguments.acknowledged, &arguments.bad_lines].into_iter().flatten() {
        if sources.iter().any(|source| source.is_at(list)) {
            return Err(failure!(
                "{} is an input file and would be overwritten; choose another output file",
                list.display()
            ));
        }
    }
    let list = |what, path: &Option<PathBuf>| path.as_ref().map(|path| List::create(what, path)).transpose();
    let acknowledged = list("acknowledged", &arguments.acknowledged)?;
    let bad_lines = list("bad", &arguments.bad_lines)?;

    let client = Client::connect(config).await.context("cannot connect to the cluster")?;
    let table = open_table(&client, &arguments).await?;
    let mut report = Report::new(&sources, acknowledged, bad_lines);
    let feed = Feed {
        sources,
        notation: arguments.notation(),
        encoding: arguments.encoding,
        columns: arguments.columns.clone(),
        decimal_mark: arguments.decimal_mark,
        allows_invalid_items: arguments.allow_invalid_items,
        last_wins: arguments.last_wins,
        ..Feed::new(&table)
    };
    let mut events = lanes::start(client, feed, table, arguments.concurrency, report.bar.clone())
        .context("cannot start the reader")?;
    while let Some(event) = events.recv().await {
        if let Some(stop) = report.take(event) {
            // What other lanes had acknowledged by now is counted, nothing more is sent.
            events.close();
            while let Ok(event) = events.try_recv() {
                report.take(event);
            }
            report.stop.get_or_insert(stop);
        }
    }
    report.finish()
}

/// Creates the table if requested, and waits until it is ACTIVE.
async fn open_table(client: &Client, arguments: &ImportArguments) -> Result<TableRow, CommandError> {
    use evenkeel_client_core::Error;

    let wanted = arguments.schema_to_create();
    if let Some(schema) = wanted.clone() {
        let request = CreateTable::new(&arguments.table, schema);
        match client.create_table(request).await {
            Ok(_) | Err(Error::TableExists { .. }) => {}
            Err(error) => return Err(error).context("cannot create the table"),
        }
    }
    let started = Instant::now();
    loop {
        let row = match client.describe_table(&arguments.table).await {
            Ok(row) => row,
            Err(Error::TableNotFound { .. }) => {
                return Err(failure!(
                    "table {} does not exist; add --create --partition-key NAME[:TYPE] to create it",
                    arguments.table
                ));
            }
            Err(error) => return Err(error).context("cannot look up the table"),
        };
        if let Some(wanted) = wanted.as_ref().filter(|wanted| **wanted != row.schema) {
            let (found, wanted) = (describe_keys(&row.schema), describe_keys(wanted));
            return Err(failure!("table {} exists with other keys: {found}, not {wanted}", row.name));
        }
        if row.status == TableStatus::Active {
            return Ok(row);
        }
        if row.is_importing() && row.status == TableStatus::Creating {
            return Err(failure!(
                "table {} belongs to an ImportTable that is running or has failed; wait for that, or delete the table",
                row.name
            ));
        }
        let seconds = started.elapsed().as_secs();
        if row.status == TableStatus::Deleting || seconds >= TABLE_ACTIVE_SECONDS_MAX {
            return Err(failure!("table {} is {} after {seconds} s", row.name, row.status.name()));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn describe_keys(schema: &KeySchema) -> String {
    let describe = |key: &KeyAttribute| format!("{}:{}", key.name, key.key_type.name());
    let sort = schema.sort.as_ref().map(|key| format!(", sort key {}", describe(key)));
    format!("partition key {}{}", describe(&schema.partition), sort.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        import: ImportArguments,
    }

    fn parse(line: &str) -> Result<ImportArguments, clap::Error> {
        Command::try_parse_from(line.split(' ')).map(|command| command.import)
    }

    #[test]
    fn keys_are_given_with_their_types() {
        let arguments = parse("import --table t --create --partition-key a:b --sort-key s:N f -");
        assert!(arguments.is_err(), "b is no type");
        let arguments = parse("import --table t --create --partition-key a --sort-key s:y:N f -").unwrap();
        let schema = arguments.schema_to_create().unwrap();
        assert_eq!(describe_keys(&schema), "partition key a:S, sort key s:y:N");
        assert_eq!(arguments.files, ["f", "-"]);
    }

    #[test]
    fn a_command_line_that_makes_no_sense_is_a_usage_error() {
        let cases = [
            "import f",
            "import --table t",
            "import --table t --create f",
            "import --table t --partition-key a f",
            "import --table t --create --partition-key :S f",
            "import --table t --concurrency 0 f",
            "import --table t --format xml f",
            "import --table t --column tags:SET f",
            "import --table t --decimal-mark dot f",
        ];
        for line in cases {
            assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }
}
