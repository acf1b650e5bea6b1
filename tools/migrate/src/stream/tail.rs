//! `evenkeel stream tail`.

use super::{Locate, Print, Source, parse_start};
use crate::api::text;
use crate::error::{Error, Result};
use crate::reader::{Consumer, PAGE_RECORDS_MAX, Position, Reader, Start, created_ms};
use serde_json::Value;
use std::cell::Cell;
use tokio::sync::Semaphore;

const PAGES_MAX: usize = 16;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    source: Source,
    /// Where to start: latest, oldest, or a UTC time such as 2026-08-01T12:00:00Z.
    #[arg(long, value_name = "POSITION", default_value = "latest", value_parser = parse_start)]
    start: Start,
    /// Exit after this many changes.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Output {
    /// Time, event, key and images.
    Table,
    /// One GetRecords record per line.
    Json,
}

struct Printer {
    print: Print,
    output: Output,
    remaining: Cell<u64>,
}

pub async fn run(arguments: &Arguments, locate: Locate, print: Print) -> Result {
    let (api, pages) = (arguments.source.connect(locate)?, Semaphore::new(PAGES_MAX));
    let printer = Printer {
        print,
        output: arguments.output,
        remaining: Cell::new(arguments.limit.unwrap_or(u64::MAX)),
    };
    let (mut next, mut start) = (Some(arguments.source.stream(&api).await?), arguments.start);
    while let Some(arn) = next {
        let reader = Reader::start(&api, &arn, &pages, start).await?;
        tracing::info!("reading {arn}");
        match reader.run(&printer, PAGE_RECORDS_MAX).await {
            Err(Error::Interrupted) => return Ok(()),
            result => result?,
        }
        (next, start) = (arguments.source.successor(&api, &arn).await?, Start::Oldest);
    }
    tracing::info!("the stream has ended");
    Ok(())
}

impl Consumer for Printer {
    async fn consume(&self, records: Vec<Value>) -> Result {
        for record in records {
            let line = match self.output {
                Output::Table => summary(&record),
                Output::Json => record.to_string(),
            };
            let open =
                (self.print)(&(line + "\n")).map_err(|error| Error::Precondition(error.to_string()))?;
            self.remaining.set(self.remaining.get() - 1);
            if !open || self.remaining.get() == 0 {
                return Err(Error::Interrupted);
            }
        }
        Ok(())
    }

    async fn save(&self, _: &str, _: Option<&Position>) -> Result {
        Ok(())
    }
}

fn summary(record: &Value) -> String {
    let change = &record["dynamodb"];
    let time = evenkeel_model::text::date::rfc3339(created_ms(record) / 1000);
    let mut fields = vec![time, text(&record["eventName"]).to_owned(), change["Keys"].to_string()];
    for (label, member) in [("old", "OldImage"), ("new", "NewImage")] {
        fields.extend(change.get(member).map(|image| format!("{label}={image}")));
    }
    fields.extend(record["userIdentity"].is_object().then(|| "(TTL)".to_owned()));
    fields.join("  ")
}
