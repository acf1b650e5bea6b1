//! `evenkeel stream forward`: the lease, the checkpoints, and the move from one stream to the next.

use super::delivery::{Handler, HandlerArguments, lambda_record};
use super::monitor::Monitor;
use super::{Locate, Source, parse_start};
use crate::api::stream_label;
use crate::checkpoints::{Checkpoints, TABLE_DEFAULT};
use crate::error::{Error, Result};
use crate::lease::{Lease, token};
use crate::pacing::Retrier;
use crate::reader::{Consumer, PAGE_RECORDS_MAX, Position, Reader, Start};
use serde_json::Value;
use std::net::{SocketAddr, ToSocketAddrs};
use tokio::sync::Semaphore;

const STREAM: &str = "stream";
const SHARDS: &str = "shard/";

#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    handler: HandlerArguments,
    /// Name of the checkpoints; set it to keep them when the URL changes [default: derived from the URL].
    #[arg(long)]
    name: Option<String>,
    /// Where to start without checkpoints: oldest, latest, or a UTC time such as 2026-08-01T12:00:00Z.
    #[arg(long, value_name = "POSITION", default_value = "oldest", value_parser = parse_start)]
    start: Start,
    /// Discard the checkpoints first.
    #[arg(long)]
    reset: bool,
    /// Maximum records per event.
    #[arg(long, value_name = "N", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(PAGE_RECORDS_MAX)))]
    batch_size: u16,
    /// Maximum events in flight. Each shard has at most one.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    /// Table for leases and checkpoints, created if missing.
    #[arg(long, value_name = "NAME", default_value = TABLE_DEFAULT)]
    checkpoint_table: String,
    /// Serve the forwarder's lag and failures at /metrics on this loopback address.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_admin)]
    pub(super) admin: Option<SocketAddr>,
}

/// The consumer of one stream.
struct Forwarder<'a> {
    arn: &'a str,
    handler: &'a Handler<'a>,
    checkpoints: &'a Checkpoints<'a>,
    lease: &'a Lease<'a>,
}

pub async fn run(arguments: &Arguments, locate: Locate, stop: impl Future<Output = ()>) -> Result {
    let table = &arguments.source.table;
    if *table == arguments.checkpoint_table {
        return Err(Error::Precondition(
            "a table cannot hold its own checkpoints; change --checkpoint-table".to_owned(),
        ));
    }
    let monitor = Monitor::new(table);
    let (api, handler) = (arguments.source.connect(locate)?, Handler::new(&arguments.handler, &monitor)?);
    let name = arguments.name.clone().unwrap_or_else(|| arguments.handler.name());
    let checkpoints =
        Checkpoints { api: &api, table: &arguments.checkpoint_table, job: format!("forward/{table}/{name}") };
    let mut stop = std::pin::pin!(stop);
    let lease = tokio::select! {
        lease = acquire(&arguments.source, &checkpoints) => lease?,
        () = &mut stop => return Ok(()),
    };
    let result = tokio::select! {
        result = forward(arguments, &handler, &checkpoints, &lease) => result,
        result = lease.renew() => result,
        never = monitor.run(&api) => match never {},
        () = stop => Ok(()),
    };
    lease.release().await;
    result.map_err(|error| match error {
        Error::Gap(reason) => {
            Error::Gap(format!("{reason}; to accept that and continue, run once with --reset"))
        }
        error => error,
    })
}

async fn acquire<'a>(source: &Source, checkpoints: &Checkpoints<'a>) -> Result<Lease<'a>> {
    if checkpoints.get::<String>(STREAM).await?.is_none() {
        source.stream(checkpoints.api).await?;
        checkpoints.create().await?;
    }
    tracing::info!("waiting for the lease of {}", checkpoints.job);
    loop {
        match Lease::acquire(checkpoints, token(), None).await {
            Err(Error::Lease(_)) => {}
            result => return result,
        }
    }
}

async fn forward(
    arguments: &Arguments,
    handler: &Handler<'_>,
    checkpoints: &Checkpoints<'_>,
    lease: &Lease<'_>,
) -> Result {
    let (api, pages) = (checkpoints.api, Semaphore::new(arguments.concurrency.into()));
    let begin = async |arn: &str, start: Start| {
        let reader = Reader::start(api, arn, &pages, start).await?;
        for (shard, position) in reader.positions() {
            checkpoints.put(&(prefix(arn) + &shard), &position).await?;
        }
        checkpoints.put(STREAM, &arn).await.map(|()| reader)
    };
    let stored = checkpoints.get::<String>(STREAM).await?.filter(|_| !arguments.reset);
    let (mut reader, mut arn) = if let Some(arn) = stored {
        let positions = checkpoints.list(&prefix(&arn)).await?.into_iter().collect();
        (Reader::resume(api, &arn, &pages, positions), arn)
    } else {
        let arn = arguments.source.stream(api).await?;
        checkpoints.delete(STREAM).await?;
        delete_positions(checkpoints, SHARDS).await?;
        (begin(&arn, arguments.start).await?, arn)
    };
    loop {
        tracing::info!("forwarding {arn}");
        reader.run(&Forwarder { arn: &arn, handler, checkpoints, lease }, arguments.batch_size).await?;
        tracing::warn!("stream {arn} has ended; waiting for a new one");
        let mut backoff = Retrier::default();
        let next = loop {
            match arguments.source.successor(api, &arn).await? {
                Some(next) => break next,
                None => backoff.wait().await,
            }
        };
        lease.valid().await;
        reader = begin(&next, Start::Oldest).await?;
        delete_positions(checkpoints, &prefix(&arn)).await?;
        arn = next;
    }
}

/// Beyond loopback, admin endpoints authenticate the cluster's users, which the DynamoDB API does not reveal.
fn parse_admin(text: &str) -> std::result::Result<SocketAddr, String> {
    let addresses = text.to_socket_addrs().map_err(|error| format!("{error}; expected HOST:PORT"))?;
    // IPv4 is preferred, as by servers and their scrapers.
    let loopback = addresses.filter(|address| address.ip().is_loopback()).min_by_key(SocketAddr::is_ipv6);
    loopback.ok_or_else(|| {
        "the endpoint has no authentication; use a loopback address such as 127.0.0.1".to_owned()
    })
}

fn prefix(arn: &str) -> String {
    format!("{SHARDS}{}/", stream_label(arn))
}

async fn delete_positions(checkpoints: &Checkpoints<'_>, prefix: &str) -> Result {
    for (rest, _) in checkpoints.list::<Value>(prefix).await? {
        checkpoints.delete(&format!("{prefix}{rest}")).await?;
    }
    Ok(())
}

impl Consumer for Forwarder<'_> {
    async fn consume(&self, records: Vec<Value>) -> Result {
        let records: Vec<Value> = records.into_iter().map(|record| lambda_record(record, self.arn)).collect();
        self.handler.deliver(&records, async || self.lease.valid().await).await
    }

    async fn save(&self, shard: &str, position: Option<&Position>) -> Result {
        let (entry, mut backoff) = (prefix(self.arn) + shard, Retrier::default());
        let Some(position) = position else { return self.checkpoints.delete(&entry).await };
        // A retry after the lease has ended could move a successor's checkpoint back.
        loop {
            self.lease.valid().await;
            match self.checkpoints.put_once(&entry, position).await {
                Err(error) if error.is_transient() => backoff.retry(error).await,
                result => return result,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_admin_address_must_be_loopback() {
        for text in ["127.0.0.1:9100", "[::1]:0"] {
            assert_eq!(parse_admin(text).unwrap().to_string(), text);
        }
        for text in ["0.0.0.0:9100", "[::]:9100", "9100"] {
            assert!(parse_admin(text).is_err(), "{text}");
        }
    }
}
