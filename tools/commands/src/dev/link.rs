//! `evenkeel dev link`: cuts and restores the links of a running `evenkeel dev --regions`.
//!
//! The command sends one line of JSON to a Unix socket in the data directory, and prints the response.

use super::DATA_DEFAULT;
use super::network::Link;
use crate::error::CommandError;
use crate::output::{announce, columns, eprint};
use clap::{Args, Subcommand};
use evenkeel_model::cold::{CollectByInsert, SortedMap};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

const SOCKET_FILE: &str = "links.sock";
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct LinkArguments {
    #[command(subcommand)]
    command: LinkCommand,
    /// Data directory of the running `evenkeel dev --regions`.
    #[arg(long, value_name = "DIR", default_value = DATA_DEFAULT, global = true)]
    data: PathBuf,
}

#[derive(Subcommand, Serialize, Deserialize)]
enum LinkCommand {
    /// Drop all traffic between two regions, or between one region and all others. Clients still reach every region.
    Cut {
        /// One or two regions.
        #[arg(value_name = "REGION", required = true, num_args = 1..=2)]
        regions: Vec<String>,
    },
    /// Restore the link between two regions, the links of one region, or all links.
    Restore {
        /// Up to two regions.
        #[arg(value_name = "REGION", num_args = 1..=2)]
        regions: Vec<String>,
    },
    /// Show which links are cut.
    Status,
}

/// The link of each pair of regions.
pub type Links = SortedMap<[String; 2], Arc<Link>>;

pub fn run(LinkArguments { command, data }: &LinkArguments) -> Result<(), CommandError> {
    let exchange = |path: &Path| -> io::Result<Result<String, String>> {
        let mut stream = std::os::unix::net::UnixStream::connect(path)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        writeln!(stream, "{}", serde_json::to_string(command)?)?;
        Ok(serde_json::from_reader(stream)?)
    };
    let response = with_socket_path(data, exchange).unwrap_or_else(|error| {
        Err(format!("no `evenkeel dev --regions` is running in {}: {error}; check --data", data.display()))
    });
    announce(response?.trim_end());
    Ok(())
}

/// Serves the command for as long as the runtime runs. The caller holds the directory's lock.
pub fn serve(data: &Path, links: Links) {
    let _ = std::fs::remove_file(data.join(SOCKET_FILE));
    let listener = match with_socket_path(data, |path| UnixListener::bind(path)) {
        Ok(listener) => listener,
        Err(error) => {
            return eprint(format_args!(
                "warning: `evenkeel dev link` is unavailable: no socket in {}: {error}",
                data.display()
            ));
        }
    };
    evenkeel_tasks::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // The command reports a missing response.
            let _ = tokio::time::timeout(TIMEOUT, respond(stream, &links)).await;
        }
    });
}

/// A socket's path is limited to 107 bytes, so it goes through a descriptor of the directory.
fn with_socket_path<T>(data: &Path, open: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let directory = File::open(data)?;
    open(Path::new(&format!("/proc/self/fd/{}/{SOCKET_FILE}", directory.as_raw_fd())))
}

async fn respond(mut stream: UnixStream, links: &Links) -> io::Result<()> {
    let mut line = String::new();
    BufReader::new(&mut stream).read_line(&mut line).await?;
    let response = apply(&serde_json::from_str(&line)?, links);
    stream.write_all(&serde_json::to_vec(&response)?).await
}

fn apply(command: &LinkCommand, links: &Links) -> Result<String, String> {
    if let LinkCommand::Cut { regions } | LinkCommand::Restore { regions } = command {
        let known: std::collections::BTreeSet<&str> =
            links.keys().flatten().map(String::as_str).collect_by_insert();
        if let Some(unknown) = regions.iter().find(|region| !known.contains(region.as_str())) {
            return Err(format!(
                "there is no region {unknown}; the regions are {}",
                Vec::from_iter(known).join(", ")
            ));
        }
        for (_, link) in links.iter().filter(|(ends, _)| regions.iter().all(|region| ends.contains(region))) {
            link.is_cut.store(matches!(command, LinkCommand::Cut { .. }), Ordering::Relaxed);
        }
    }
    let rows = links.iter().map(|([one, other], link)| {
        let state = if link.is_cut.load(Ordering::Relaxed) { "cut" } else { "up" };
        [one.clone(), other.clone(), state.to_owned()]
    });
    Ok(columns(["REGION", "REGION", "LINK"], &rows.collect::<Vec<_>>()))
}
