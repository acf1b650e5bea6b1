//! `evenkeel bench budget`: the latency breakdown of a put and a get.
//!
//! Runs the same operations at the same rate against each layer, from the disk up to HTTP:
//!
//! ```text
//! disk ── log (the engine of one shard) ──┐
//!                                         ├── native client ── HTTP
//!         core (a bare echo over QUIC) ───┘
//! ```
//!
//! The native client sends a route lookup with each get. In the benchmark's own cluster, the item's core serves both,
//! in one datagram. With separate metadata servers, two cores are queried concurrently; a double echo models that case.
//!
//! A layer's overhead is its latency minus that of the layers below. For percentiles this is approximate, since the
//! slowest operations may differ between layers.

mod layers;

use crate::error::BenchError;
use crate::harness::{DataDirectory, multi_process, temporary_directory, with_cluster};
use crate::report::Goal;
use crate::target::{AccessArguments, Address};
use clap::Args;
use evenkeel_load::Kind;
use evenkeel_model::text::duration;
use layers::{ClientLayer, Cost, Layers};
use std::fmt;
use std::path::Path;
use std::time::Duration;

const RATE_MAX: f64 = 100_000.0;
/// Client CPU time per put, relative to the servers'.
const CLIENT_TO_SERVERS_MAX: f64 = 0.2;
/// Tail latency of gets, relative to the double echo.
const GETS_TO_ECHO_MAX: f64 = 1.5;

/// Arguments of `evenkeel bench budget`.
#[derive(Args, Clone, Debug)]
pub struct BudgetArguments {
    /// Operations per second at each layer.
    #[arg(long, value_name = "RATE", default_value_t = 1000.0)]
    rate: f64,
    /// Measurement duration per layer.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration::parse)]
    duration: Duration,
    /// Use this target instead of starting a cluster; may be repeated, lowest layer first.
    #[arg(long, value_name = "URL")]
    target: Vec<Address>,
    #[command(flatten)]
    access: AccessArguments,
    #[command(flatten)]
    data: DataDirectory,
}

pub fn run(arguments: &BudgetArguments) -> Result<(), BenchError> {
    if !(1.0..=RATE_MAX).contains(&arguments.rate) {
        let reason = format!("{} is not between 1 and {RATE_MAX}", arguments.rate);
        return Err(BenchError::Argument { flag: "--rate", reason });
    }
    let directory = temporary_directory(arguments.data.parent.as_deref())?;
    println!(
        "measuring in {}, {} operations per second at each layer",
        directory.path().display(),
        arguments.rate
    );
    let (puts, gets) = if arguments.target.is_empty() {
        with_cluster(multi_process(&directory.path().join("cluster")), |cluster| {
            measure(directory.path(), ClientLayer::of_cluster(cluster, &arguments.access).into(), arguments)
        })?
    } else {
        let client_layer = |address: &Address| ClientLayer {
            name: address.to_string(),
            address: address.clone(),
            access: arguments.access.clone(),
            servers: Vec::new(),
        };
        measure(directory.path(), arguments.target.iter().map(client_layer).collect(), arguments)?
    };
    let about = |address| crate::target::about(address, &arguments.access);
    let descriptions: Vec<String> = arguments.target.iter().flat_map(about).collect();
    crate::unoptimised::warn(&descriptions);
    print!("\n{puts}\n{gets}\n");
    println!("double echo: the two requests of a get whose core serves no metadata: item and route lookup");
    println!("own p99: what a layer adds to the p99 of the layers below it");
    println!("client, servers: CPU time per operation");
    goals(&puts, &gets).iter().for_each(|aim| println!("{aim}"));
    Ok(())
}

/// The budgets of puts and of gets.
fn measure(
    directory: &Path,
    client_layers: Vec<ClientLayer>,
    arguments: &BudgetArguments,
) -> Result<(Budget, Budget), BenchError> {
    let mut layers = Layers::prepare(directory, client_layers, arguments.rate, arguments.duration)?;
    let mut measure = |kind: Kind| {
        let disk = if kind == Kind::Put { layers.append()? } else { layers.read()? };
        let log = layers.engine(kind)?;
        let (cores, client_layers) = layers.remote(kind)?;
        Ok::<Budget, BenchError>(Budget { kind, disk, log, cores, client_layers })
    };
    Ok((measure(Kind::Put)?, measure(Kind::Get)?))
}

/// What one kind of operation costs, from the disk up.
struct Budget {
    kind: Kind,
    disk: Cost,
    log: Cost,
    /// The single echo, plus the double echo for gets.
    cores: Vec<Cost>,
    /// Client-facing layers. Each builds on the previous one, the first on the WAL and the single echo.
    client_layers: Vec<Cost>,
}

impl Budget {
    /// Each layer with its own contribution to p99.
    fn rows(&self) -> Vec<(&Cost, f64)> {
        // The items of gets are in memory.
        let below_log = if self.kind == Kind::Put { self.disk.p99_us } else { 0.0 };
        let mut rows = vec![(&self.disk, self.disk.p99_us), (&self.log, self.log.p99_us - below_log)];
        let mut below = 0.0;
        for core in &self.cores {
            rows.push((core, core.p99_us - below));
            below = core.p99_us;
        }
        let mut below = self.log.p99_us + self.cores.first().map_or(0.0, |core| core.p99_us);
        for client_layer in &self.client_layers {
            rows.push((client_layer, client_layer.p99_us - below));
            below = client_layer.p99_us;
        }
        rows
    }
}

impl fmt::Display for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<38} {:>9} {:>9} {:>9} {:>9} {:>9} {:>10}",
            format!("{} of 1 KiB", self.kind),
            "p50 us",
            "p99 us",
            "p99.9 us",
            "own p99",
            "client us",
            "servers us"
        )?;
        for (cost, own) in self.rows() {
            let or_dash = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.1}"));
            writeln!(
                f,
                "{:<38} {:>9.1} {:>9.1} {:>9.1} {own:>9.1} {:>9} {:>10}{}",
                cost.name,
                cost.p50_us,
                cost.p99_us,
                cost.p999_us,
                or_dash(cost.client_us),
                or_dash(cost.servers_us),
                if cost.is_overloaded { "  OVERLOADED" } else { "" },
            )?;
        }
        Ok(())
    }
}

/// The native client's performance goals, where measured.
fn goals(puts: &Budget, gets: &Budget) -> Vec<Goal> {
    let mut goals = Vec::new();
    if let Some(put) = puts.client_layers.first()
        && let Some((client, servers)) = put.client_us.zip(put.servers_us)
    {
        let name = format!("{}, put: CPU time / that of the servers, at most", put.name);
        goals.push(Goal::at_most(name, client / servers, CLIENT_TO_SERVERS_MAX));
    }
    // A get includes a route lookup, so its baseline is the double echo.
    let Some((get, echo)) = gets.client_layers.first().zip(gets.cores.last()) else { return goals };
    let name = format!("{}, get: p99.9 / that of the double echo, at most", get.name);
    goals.push(Goal::at_most(name, get.p999_us / echo.p999_us, GETS_TO_ECHO_MAX));
    if let Some((client, echoing)) = get.client_us.zip(echo.client_us) {
        let name = format!("{}, get: CPU time / that of the double echo's client, at most", get.name);
        goals.push(Goal::at_most(name, client / echoing, 1.0));
    }
    goals
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(name: &str, us: f64, servers_us: Option<f64>) -> Cost {
        let client_us = Some(us / 10.0);
        let (p50_us, p99_us, p999_us) = (us / 2.0, us, us * 2.0);
        Cost { name: name.to_owned(), p50_us, p99_us, p999_us, client_us, servers_us, is_overloaded: false }
    }

    fn budget(kind: Kind) -> Budget {
        let client_layers = vec![cost("native client", 500.0, Some(200.0)), cost("HTTP", 650.0, None)];
        let (disk, log) = (cost("disk", 100.0, None), cost("log", 120.0, None));
        let mut cores = vec![cost("core", 80.0, None)];
        if kind == Kind::Get {
            cores.push(cost("two cores", 100.0, None));
        }
        Budget { kind, disk, log, cores, client_layers }
    }

    #[test]
    fn each_layer_is_charged_its_own_latency() {
        let own = |kind| budget(kind).rows().iter().map(|(_, own)| *own).collect::<Vec<f64>>();
        assert_eq!(own(Kind::Put), [100.0, 20.0, 80.0, 300.0, 150.0]);
        assert_eq!(own(Kind::Get), [100.0, 120.0, 80.0, 20.0, 300.0, 150.0]);
        let text = budget(Kind::Put).to_string();
        assert_eq!(text.lines().count(), 6);
        assert!(text.lines().all(|line| line.len() == text.lines().next().unwrap().len()), "{text}");
    }

    #[test]
    fn goals_cover_the_native_client_and_the_double_echo() {
        let measured: Vec<f64> =
            goals(&budget(Kind::Put), &budget(Kind::Get)).iter().map(|aim| aim.measured).collect();
        assert_eq!(measured, [0.25, 5.0, 5.0]);
    }
}
