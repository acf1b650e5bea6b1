//! `evenkeel bench failover`: measures and plots one failover as clients observe it.
//!
//! Runs three nodes and a router as processes, with writers on one partition. The leader's node is killed (SIGKILL) or
//! stopped gracefully, and restarted a second later, as by a service manager. The gap is the longest time without a
//! successful write.

use crate::arguments::{FailoverArguments, Signal};
use crate::error::BenchError;
use crate::items::{self, Versions};
use crate::load::{self, Outcome, RunLength};
use crate::native;
use crate::pace::{self, Gap, Success};
use crate::plot::{self, Marker, Scale, Series, Span, Timeline};
use crate::quick::temporary_directory;
use crate::replicated::{Leads, send, until_whole};
use evenkeel_client::Client;
use evenkeel_local::{LocalCluster, LocalConfig};
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PHASE: &str = "failover";
const WRITERS: usize = 8;
/// How long writes go on before the node is stopped, and after.
const BEFORE: Duration = Duration::from_secs(3);
const AFTER: Duration = Duration::from_secs(7);
/// Writes are counted in intervals of this length.
const TURN: Duration = Duration::from_millis(100);

/// Runs the benchmark, prints the gap, and writes the plot if requested.
pub fn run(arguments: &FailoverArguments) -> Result<(), BenchError> {
    let directory = temporary_directory(arguments.data.as_deref())?;
    println!("measuring in {}", directory.path().display());
    let config = LocalConfig { processes: true, ..LocalConfig::measured(directory.path().to_owned()) };
    let cluster = LocalCluster::start(config)?;
    let seen = look(&cluster, arguments.signal);
    // Report the first error, not its consequences.
    let stopped = cluster.stop();
    let successes = seen?;
    stopped?;
    let Gap { from, lasted } = pace::longest_gap(successes.iter().map(|success| success.at), BEFORE + AFTER);
    println!(
        "{} writes; {} of the leader after {:.1} s; the longest gap: {:.0} ms, from {:.2} s on",
        successes.len(),
        arguments.signal.words(),
        BEFORE.as_secs_f64(),
        lasted.as_secs_f64() * 1000.0,
        from.as_secs_f64()
    );
    match &arguments.plot {
        Some(file) => draw(file, arguments.signal, &successes, Gap { from, lasted }),
        None => Ok(()),
    }
}

/// Kills or stops a partition's leader under write load. Returns the successful writes in time order.
fn look(cluster: &LocalCluster, signal: Signal) -> Result<Vec<Success>, BenchError> {
    let config = native::config(&cluster.client_file())?;
    native::prepare(&config, &Arc::new(Versions::new()))?;
    load::runtime().map_err(BenchError::in_phase(PHASE))?.block_on(async {
        let client = Client::connect(config).await.map_err(BenchError::in_phase(PHASE))?;
        let successes = write_through_failover(&client, cluster, signal.name(), BEFORE, AFTER).await;
        client.close().await;
        successes
    })
}

/// Writes to one partition for `before`, signals its leader, and writes on for `after`.
pub(crate) async fn write_through_failover(
    client: &Client,
    cluster: &LocalCluster,
    signal: &str,
    before: Duration,
    after: Duration,
) -> Result<Vec<Success>, BenchError> {
    let partition = until_whole(client).await?;
    let leader = partition.replicas.iter().find(|replica| replica.state.is_ok_and_leads());
    let node = leader.expect("looked at by until_whole").node;
    let table = client.table(items::TABLE).await.map_err(BenchError::in_phase(PHASE))?;
    let is_owned =
        |key: &Vec<u8>| *key >= partition.lower && partition.upper.as_ref().is_none_or(|upper| key < upper);
    let numbers: Rc<[u32]> =
        (0..items::ITEMS).filter(|&number| is_owned(&items::encoded_key(number))).collect();
    let (successes, began) = (Rc::new(RefCell::new(Vec::new())), Instant::now());
    let writer = |writer: usize| {
        let (client, table, numbers) = (client.clone(), table.clone(), numbers.clone());
        let (successes, mut item, mut next) = (successes.clone(), items::encoded_item(), writer * 100);
        load::FromFn(async move || {
            let number = numbers[next % numbers.len()];
            next += 1;
            let (key, sent) = (items::encoded_key(number), Instant::now());
            if let Err(error) = client.put_encoded(&table, &key, item.fill(number, 0), false).await {
                return Outcome::Failed(error.to_string());
            }
            successes.borrow_mut().push(Success { at: began.elapsed(), took: sent.elapsed() });
            Outcome::Right
        })
    };
    let signalling = async {
        tokio::time::sleep_until((began + before).into()).await;
        send(signal, &cluster.pid_file(node.0))
    };
    let writing = load::run((0..WRITERS).map(writer).collect(), RunLength::Time(before + after));
    tokio::join!(signalling, writing).0?;
    Ok(successes.take())
}

fn draw(file: &Path, signal: Signal, successes: &[Success], gap: Gap) -> Result<(), BenchError> {
    let steps = pace::steps(successes, TURN, BEFORE + AFTER);
    let series = |name: &str, points| [Series { name: name.to_owned(), points }];
    let (rates, slowest) = (series("writes", steps.rates), series("slowest", steps.slowest));
    let marks =
        [Marker { at_seconds: BEFORE.as_secs_f64(), label: format!("{} of the leader", signal.words()) }];
    let spans = [Span {
        from_seconds: gap.from.as_secs_f64(),
        until_seconds: (gap.from + gap.lasted).as_secs_f64(),
        label: format!("no write succeeded for {:.0} ms", gap.lasted.as_secs_f64() * 1000.0),
    }];
    let title = "writes to one partition with three replicas, counted every 100 ms";
    let panels = [
        Timeline { title, unit: "writes per second", scale: Scale::Linear, series: &rates, marks: &marks },
        Timeline { title: "maximum latency", unit: "ms", scale: Scale::Linear, series: &slowest, marks: &[] },
    ];
    plot::timelines(file, &panels, &spans)?;
    println!("plot: {}", file.display());
    Ok(())
}
