//! The load of `evenkeel bench cost --instructions`: the same requests in every run, in waves.
//!
//! All requests of a wave are sent at once, and the next wave waits for all of them, so batch sizes depend little on the
//! machine's speed. It runs in a process of its own, so that callgrind can count the native client too.

use crate::arguments::StepArguments;
use crate::error::{BenchError, InPhase};
use crate::harness::block_on;
use crate::random::mix;
use crate::target::http::Http;
use crate::target::native::Native;
use crate::templates::ITEM_BYTES;
use evenkeel_http::Endpoint;
use evenkeel_load::steady::TRANSACTION_ITEMS;
use evenkeel_load::{Dataset, Kind, Operation, Session, Target, ThreadIndex};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;
use tokio::task::{coop::unconstrained, spawn_blocking};

const PHASE: &str = "requests";
/// The items of a partition key, and those of a query, scan or batch.
pub const GROUP_ITEMS: u32 = 25;
/// A prime, which scatters consecutive numbers over the table without repeating an item.
const STRIDE: u64 = 2_654_435_761;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub struct Load {
    pub destination: Destination,
    pub dataset: Dataset,
    pub kind: Kind,
    pub in_flight: u32,
    /// The number of the first request, from which its items follow.
    pub first_request: u32,
}

#[derive(Serialize, Deserialize)]
pub enum Destination {
    /// Its URL. The access key is in the environment.
    Router(String),
    /// A native client's configuration.
    Cluster(PathBuf),
}

/// The process that sends a load, killed on drop. It reads a number of waves per line, and prints a line after them.
pub struct Generator {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Generator {
    /// `command` runs this program.
    pub fn start(mut command: Command, load: &Load) -> Result<Generator, BenchError> {
        command.args(["bench", "waves", &serde_json::to_string(load).phase(PHASE)?]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().phase(PHASE)?;
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        Ok(Generator { child, output })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends this many waves. All their requests must succeed.
    pub fn run(&mut self, waves: u32) -> Result<(), BenchError> {
        writeln!(self.child.stdin.as_mut().expect("it is piped"), "{waves}").phase(PHASE)?;
        match self.output.read_line(&mut String::new()).phase(PHASE)? {
            0 => Err("the load generator has failed").phase(PHASE),
            _ => Ok(()),
        }
    }
}

impl Drop for Generator {
    fn drop(&mut self) {
        // Both fail only if it has exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// `evenkeel bench waves`, the other end of a [`Generator`].
pub fn serve(arguments: &StepArguments) -> Result<(), BenchError> {
    let load: Load = serde_json::from_str(&arguments.request).phase(PHASE)?;
    match &load.destination {
        Destination::Router(url) => {
            let endpoint = Endpoint::with_key(&url.parse().phase(PHASE)?, None, None)?;
            block_on(send(Http::from(endpoint.signed_from_environment()?), &load))
        }
        Destination::Cluster(file) => {
            let mut config = crate::native::config(file)?;
            config.timeout = TIMEOUT;
            block_on(send(Native::from(config), &load))
        }
    }
}

async fn send(target: impl Target, load: &Load) -> Result<(), BenchError> {
    let share = ThreadIndex { thread: 0, threads: 1, in_flight_max: load.in_flight };
    let session = target.connect(&load.dataset, share).await.phase(PHASE)?;
    let mut numbers = load.first_request..;
    // Connections need the runtime while it waits.
    while let Some(line) = spawn_blocking(|| io::stdin().lines().next()).await.phase(PHASE)? {
        for _ in 0..line.phase(PHASE)?.parse::<u32>().phase(PHASE)? {
            let wave = numbers.by_ref().take(load.in_flight as usize);
            let wave = Vec::from_iter(wave.map(|number| operation(load.kind, number, load.dataset.items)));
            // Tokio's task budget would split the wave.
            unconstrained(try_join_all(wave.iter().map(|one| session.execute(one)))).await.phase(PHASE)?;
        }
        println!("done");
    }
    Ok(())
}

pub fn items_per_request(kind: Kind) -> u32 {
    match kind {
        Kind::Query | Kind::Scan | Kind::BatchGet | Kind::BatchPut => GROUP_ITEMS,
        Kind::Transaction => TRANSACTION_ITEMS as u32,
        Kind::Get | Kind::GetAny | Kind::Put | Kind::Update | Kind::ReadModifyWrite => 1,
    }
}

/// The request with this number. Batches and transactions of one wave share no item, so that none conflicts.
fn operation(kind: Kind, number: u32, item_count: u64) -> Operation {
    let (version, bytes) = (number + 1, ITEM_BYTES as u32);
    let item = mix(number.into()) % item_count;
    let several = || {
        let count = u64::from(items_per_request(kind));
        let first = u64::from(number) * count;
        (first..first + count).map(|index| index % item_count * STRIDE % item_count).collect()
    };
    match kind {
        Kind::Get => Operation::Get { item, is_consistent: true },
        Kind::Put => Operation::Put { item, version, bytes },
        Kind::Update => Operation::Update { item, version },
        Kind::Query => {
            Operation::Query { item: item - item % u64::from(GROUP_ITEMS), items_max: GROUP_ITEMS }
        }
        Kind::Scan => Operation::Scan { item, items_max: GROUP_ITEMS },
        Kind::BatchPut => Operation::BatchPut { items: several(), version, bytes },
        Kind::Transaction => Operation::Transaction { items: several(), version, bytes },
        Kind::GetAny | Kind::ReadModifyWrite | Kind::BatchGet => unreachable!("no case has {kind}"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{IN_FLIGHT_MAX, WARM_ITEMS};
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_batches_of_the_widest_wave_share_no_item() {
        let items_of = |number| match operation(Kind::BatchPut, number, WARM_ITEMS) {
            Operation::BatchPut { items, .. } => items,
            other => panic!("{other:?}"),
        };
        let items = BTreeSet::from_iter((77..77 + IN_FLIGHT_MAX).flat_map(items_of));
        assert_eq!(items.len() as u32, IN_FLIGHT_MAX * GROUP_ITEMS);
    }
}
