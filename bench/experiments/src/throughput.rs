//! `cargo xtask bench throughput`: checks that tables get their provisioned throughput despite key skew and noisy
//! neighbours.
//!
//! Runs three nodes and two routers as processes. Each scenario uses its own tables through the DynamoDB API and must
//! meet a bound. The partition limit is low, so that partitions split before the machine saturates.

mod answers;
mod burst;
mod clients;
mod keys;
mod overhead;
mod rejecting_port;
mod skewed;
mod splits;
mod tenants;
mod watch;

use crate::binary::multi_process;
use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, with_client, with_cluster, write_plot};
use crate::native::{self, Access};
use crate::plot::{Marker, Scale, Series, Timeline};
use crate::{items, tables};
use clap::Args;
use clients::{ClientPlan, Pace};
use evenkeel_client_core::{Client, CreateTable};
use evenkeel_local::{LocalCluster, LocalConfig};
use evenkeel_model::catalogue::{SettingsChange, TableStatus, Throughput};
use keys::Keys;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PHASE: &str = "throughput";
const ROUTERS: u16 = 2;
/// Write units per second and partition.
const PARTITION_UNITS: u32 = 1_000;
/// Allowed capacity of the flooded table, which must fit in one partition.
const FLOODED_UNITS: RangeInclusive<i64> = 10..=PARTITION_UNITS as i64;
/// All scenarios, by their letters.
const SCENARIOS: &str = "abcde";

/// Arguments of `cargo xtask bench throughput`.
#[derive(Args, Clone, Debug)]
pub struct ThroughputArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Also plot all scenarios over time as SVG.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Scenarios to run: a, skewed load through changing routers; b, a burst after idle minutes; c, a noisy neighbour;
    /// d, a hot range; e, a hot key.
    #[arg(long, value_name = "LETTERS", default_value = SCENARIOS, value_parser = letters)]
    only: String,
    /// Run for a few minutes instead of fifteen.
    #[arg(long)]
    quick: bool,
    /// The limit of the flooded table in scenario c, in write units per second; ten times as much is sent.
    #[arg(long, value_name = "UNITS", default_value_t = 300, value_parser = clap::value_parser!(u32).range(FLOODED_UNITS))]
    flooded_units: u32,
    /// Instead of the scenarios, measure CPU overhead per request relative to the --against binary.
    #[arg(long, requires = "against", conflicts_with_all = ["plot", "only", "quick", "flooded_units"])]
    overhead: bool,
    /// With --overhead, measure only the cost of a global index per PutItem; --against may be the same build.
    #[arg(long, requires = "overhead")]
    index: bool,
    /// Baseline `evenkeel` binary without throughput accounting.
    #[arg(long, value_name = "PROGRAM", requires = "overhead")]
    pub(crate) against: Option<PathBuf>,
}

fn letters(text: &str) -> Result<String, String> {
    match text.chars().find(|letter| !SCENARIOS.contains(*letter)) {
        None if text.is_empty() => Err(format!("name some of {SCENARIOS}")),
        None => Ok(text.to_owned()),
        Some(unknown) => Err(format!("there is no scenario {unknown}, only {SCENARIOS}")),
    }
}

struct ScenarioResult {
    /// The measured result, as text.
    found: String,
    /// The required bound.
    bound: String,
    passed: bool,
    panel: Panel,
}

/// A scenario over time.
struct Panel {
    title: String,
    unit: &'static str,
    series: Vec<Series>,
    marks: Vec<Marker>,
}

/// Runs the scenarios, prints a line for each, and writes the plot if requested. Alternatively, measures the overhead
/// of admission control.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if a bound is not kept.
pub fn run(arguments: &ThroughputArguments) -> Result<(), BenchError> {
    if let Some(against) = arguments.against.as_deref().filter(|_| arguments.overhead) {
        return overhead::run(against, &arguments.data, arguments.index);
    }
    let directory = arguments.data.create()?;
    let config = LocalConfig {
        throttle: true,
        partition_units: Some(PARTITION_UNITS),
        routers: ROUTERS,
        ..multi_process(directory.path())
    };
    let result = with_cluster(config, |cluster| run_scenarios(cluster, arguments))?;
    if let Some(file) = &arguments.plot {
        draw(file, &result)?;
    }
    let broken = result.into_iter().filter(|(_, result)| !result.passed);
    let faults: Vec<String> = broken.map(|(letter, result)| summary(letter, &result)).collect();
    BenchError::check(faults)
}

/// Runs the selected scenarios in order.
fn run_scenarios(
    cluster: &LocalCluster,
    arguments: &ThroughputArguments,
) -> Result<Vec<(char, ScenarioResult)>, BenchError> {
    let config = native::config(&cluster.client_file())?;
    with_client(&config, async |client| {
        let testbed =
            Testbed { client: client.clone(), routers: cluster.endpoints(), is_quick: arguments.quick };
        let mut all = Vec::new();
        for letter in SCENARIOS.chars().filter(|letter| arguments.only.contains(*letter)) {
            let result = match letter {
                'a' => skewed::run_scenario(&testbed).await?,
                'b' => burst::run_scenario(&testbed).await?,
                'c' => tenants::run_scenario(&testbed, arguments.flooded_units).await?,
                'd' => splits::run_hot_range(&testbed).await?,
                _ => splits::run_hot_key(&testbed).await?,
            };
            println!("{}", summary(letter, &result));
            all.push((letter, result));
        }
        Ok(all)
    })
}

fn summary(letter: char, result: &ScenarioResult) -> String {
    let verdict = if result.passed { "kept" } else { "BROKEN" };
    format!("{letter}: {}. Bound: {} ({verdict})", result.found, result.bound)
}

fn draw(file: &Path, result: &[(char, ScenarioResult)]) -> Result<(), BenchError> {
    let panels: Vec<Timeline<'_>> = result.iter().map(|(_, result)| result.panel.timeline()).collect();
    write_plot(file, &panels, &[])
}

impl Panel {
    fn timeline(&self) -> Timeline<'_> {
        let Panel { title, unit, series, marks } = self;
        Timeline { title, unit, scale: Scale::Linear, series, marks }
    }
}

/// A horizontal line.
fn level(name: &str, value: f64, end: Duration) -> Series {
    Series { name: name.to_owned(), points: vec![(0.0, value), (end.as_secs_f64(), value)] }
}

/// The same mark at several moments.
fn marks(label: &str, moments: &[Duration]) -> Vec<Marker> {
    let mark = |moment: &Duration| Marker { at_seconds: moment.as_secs_f64(), label: label.to_owned() };
    moments.iter().map(mark).collect()
}

/// The cluster that scenarios run on.
struct Testbed {
    client: Client,
    routers: Vec<SocketAddr>,
    is_quick: bool,
}

impl Testbed {
    /// The first one, or the second one in a quick run.
    fn either<T>(&self, whole: T, quick: T) -> T {
        if self.is_quick { quick } else { whole }
    }

    /// Clients that write through all routers.
    fn writers(&self, table: &'static str, keys: Keys, pace: Pace, clients: u32) -> ClientPlan {
        ClientPlan { routers: self.routers.clone(), table, access: Access::Put, keys, pace, clients }
    }

    /// Creates a provisioned table, or an on-demand one for `None`.
    async fn create(&self, table: &str, write_units: Option<u64>) -> Result<(), BenchError> {
        let throughput = write_units.map(|write_units| Throughput { read_units: 1, write_units });
        let table = CreateTable { throughput, ..CreateTable::new(table, items::schema()) };
        // The scenarios need several partitions, whatever the limit.
        let mut settings = SettingsChange::default();
        settings.warm.write_units = Some(3000);
        let name = table.name.clone();
        self.client.create_table_with(table, settings).await.phase(PHASE)?;
        tables::wait_until(&self.client, &name, tables::ACTIVE_TIMEOUT, |row| {
            row.status == TableStatus::Active
        })
        .await
    }

    /// Preloads the first `items` items.
    async fn fill(&self, table: &str, items: u32) -> Result<(), BenchError> {
        let row = self.client.table(table).await.phase(PHASE)?;
        let mut item = items::encoded_item();
        for number in 0..items {
            let key = items::encoded_key(number);
            let put = self.client.put_encoded(&row, &key, item.fill(number, 0), false).await;
            put.phase(PHASE)?;
        }
        Ok(())
    }

    /// Returns the table's partition count, and `items` item numbers that all map to its first partition.
    async fn neighbours(&self, table: &str, items: usize) -> Result<(usize, Vec<u32>), BenchError> {
        let partitions = self.client.heat(table).await.phase(PHASE)?;
        let end = partitions.first().and_then(|partition| partition.upper.clone());
        let is_owned = |number: &u32| end.as_ref().is_none_or(|end| items::encoded_key(*number) < *end);
        Ok((partitions.len(), (0..).filter(is_owned).take(items).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_are_named_by_their_letters() {
        assert_eq!(letters("db"), Ok("db".to_owned()));
        assert_eq!(letters("af"), Err("there is no scenario f, only abcde".to_owned()));
        assert!(letters("").is_err());
    }

    #[test]
    fn the_plot_has_a_panel_per_scenario() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("throughput.svg");
        let result = |title: &str| ScenarioResult {
            found: String::new(),
            bound: String::new(),
            passed: true,
            panel: Panel {
                title: title.to_owned(),
                unit: "writes a second",
                series: vec![level("its limit", 5.0, Duration::from_secs(9))],
                marks: marks("split", &[Duration::from_secs(3)]),
            },
        };
        draw(&file, &[('a', result("skewed")), ('d', result("a hot range"))]).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for (text, count) in [("skewed", 1), ("a hot range", 1), ("\nsplit\n", 2)] {
            assert_eq!(svg.matches(text).count(), count, "{text:?} in {svg}");
        }
    }
}
