//! `evenkeel bench throughput`: checks that tables get their provisioned throughput despite key skew and noisy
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

use crate::error::BenchError;
use crate::items::{self};
use crate::load;
use crate::native;
use crate::plot::{self, Marker, Scale, Series, Timeline};
use crate::quick::temporary_directory;
use crate::tables;
use clap::Args;
use evenkeel_client::{Client, CreateTable};
use evenkeel_local::{LocalCluster, LocalConfig};
use evenkeel_model::catalogue::Throughput;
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

/// Arguments of `evenkeel bench throughput`.
#[derive(Args, Clone, Debug)]
pub struct ThroughputArguments {
    /// Parent directory for temporary data; its file system must support direct IO [default: the system's temporary
    /// directory, or the current one if that is in memory].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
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
    #[arg(long = "overhead", alias = "price")]
    #[arg(requires = "against", conflicts_with_all = ["plot", "only", "quick", "flooded_units"])]
    price: bool,
    /// With --overhead, measure only the cost of a global index per PutItem; --against may be this binary.
    #[arg(long, requires = "price")]
    index: bool,
    /// Baseline `evenkeel` binary without throughput accounting.
    #[arg(long, value_name = "PROGRAM", requires = "price")]
    against: Option<PathBuf>,
}

fn letters(text: &str) -> Result<String, String> {
    match text.chars().find(|letter| !SCENARIOS.contains(*letter)) {
        None if text.is_empty() => Err(format!("name some of {SCENARIOS}")),
        None => Ok(text.to_owned()),
        Some(stranger) => Err(format!("there is no scenario {stranger}, only {SCENARIOS}")),
    }
}

/// A scenario's result.
struct ScenarioResult {
    /// The measured result, as text.
    found: String,
    /// The required bound.
    bound: String,
    is_kept: bool,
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
    if let Some(against) = arguments.against.as_deref().filter(|_| arguments.price) {
        return overhead::run(against, arguments.data.as_deref(), arguments.index);
    }
    let directory = temporary_directory(arguments.data.as_deref())?;
    println!("measuring in {}", directory.path().display());
    let cluster = LocalCluster::start(LocalConfig {
        processes: true,
        throttle: true,
        partition_units: Some(PARTITION_UNITS),
        routers: ROUTERS,
        ..LocalConfig::measured(directory.path().to_owned())
    })?;
    let played = play(&cluster, arguments);
    // Report the first error, not its consequences.
    let stopped = cluster.stop();
    let shown = played?;
    stopped?;
    if let Some(file) = &arguments.plot {
        draw(file, &shown)?;
    }
    let broken = shown.into_iter().filter(|(_, shown)| !shown.is_kept);
    let faults: Vec<String> = broken.map(|(letter, shown)| told(letter, &shown)).collect();
    if faults.is_empty() { Ok(()) } else { Err(BenchError::Check { faults }) }
}

/// Runs the selected scenarios in order.
fn play(
    cluster: &LocalCluster,
    arguments: &ThroughputArguments,
) -> Result<Vec<(char, ScenarioResult)>, BenchError> {
    let config = native::config(&cluster.client_file())?;
    load::runtime().map_err(BenchError::in_phase(PHASE))?.block_on(async {
        let client = Client::connect(config).await.map_err(BenchError::in_phase(PHASE))?;
        let stage = Stage { client, routers: cluster.endpoints(), is_quick: arguments.quick };
        let mut all = Vec::new();
        for letter in SCENARIOS.chars().filter(|letter| arguments.only.contains(*letter)) {
            let shown = match letter {
                'a' => skewed::play(&stage).await?,
                'b' => burst::play(&stage).await?,
                'c' => tenants::play(&stage, arguments.flooded_units).await?,
                'd' => splits::play_range(&stage).await?,
                _ => splits::play_key(&stage).await?,
            };
            println!("{}", told(letter, &shown));
            all.push((letter, shown));
        }
        stage.client.close().await;
        Ok(all)
    })
}

fn told(letter: char, shown: &ScenarioResult) -> String {
    let verdict = if shown.is_kept { "kept" } else { "BROKEN" };
    format!("{letter}: {}. Bound: {} ({verdict})", shown.found, shown.bound)
}

fn draw(file: &Path, shown: &[(char, ScenarioResult)]) -> Result<(), BenchError> {
    let panels: Vec<Timeline<'_>> = shown.iter().map(|(_, shown)| shown.panel.timeline()).collect();
    plot::timelines(file, &panels, &[])?;
    println!("plot: {}", file.display());
    Ok(())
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
struct Stage {
    client: Client,
    routers: Vec<SocketAddr>,
    is_quick: bool,
}

impl Stage {
    /// The first one, or the second one in a quick run.
    fn either<T>(&self, whole: T, quick: T) -> T {
        if self.is_quick { quick } else { whole }
    }

    /// Creates a provisioned table, or an on-demand one for `None`.
    async fn make(&self, table: &str, write_units: Option<u64>) -> Result<(), BenchError> {
        let throughput = write_units.map(|write_units| Throughput { read_units: 1, write_units });
        let table = CreateTable { throughput, ..CreateTable::new(table, items::schema()) };
        tables::make_one(&self.client, table).await
    }

    /// Preloads the first `items` items.
    async fn fill(&self, table: &str, items: u32) -> Result<(), BenchError> {
        let row = self.client.table(table).await.map_err(BenchError::in_phase(PHASE))?;
        let mut item = items::encoded_item();
        for number in 0..items {
            let key = items::encoded_key(number);
            let put = self.client.put_encoded(&row, &key, item.fill(number, 0), false).await;
            put.map_err(BenchError::in_phase(PHASE))?;
        }
        Ok(())
    }

    /// Returns the table's partition count, and `items` item numbers that all map to its first partition.
    async fn neighbours(&self, table: &str, items: usize) -> Result<(usize, Vec<u32>), BenchError> {
        let partitions = self.client.heat(table).await.map_err(BenchError::in_phase(PHASE))?;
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
    fn the_picture_has_a_panel_for_each_scenario() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("throughput.svg");
        let shown = |title: &str| ScenarioResult {
            found: String::new(),
            bound: String::new(),
            is_kept: true,
            panel: Panel {
                title: title.to_owned(),
                unit: "writes a second",
                series: vec![level("its limit", 5.0, Duration::from_secs(9))],
                marks: marks("split", &[Duration::from_secs(3)]),
            },
        };
        draw(&file, &[('a', shown("skewed")), ('d', shown("a hot range"))]).unwrap();
        let svg = std::fs::read_to_string(&file).unwrap();
        for (text, count) in [("skewed", 1), ("a hot range", 1), ("\nsplit\n", 2)] {
            assert_eq!(svg.matches(text).count(), count, "{text:?} in {svg}");
        }
    }
}
