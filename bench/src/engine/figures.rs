//! The results table (metrics by engine), ratios against performance goals, and sanity checks.

use super::baselines::Baselines;
use super::children::{Child, Settings};
use super::steps::Outcome;
use super::{EngineResults, MANY, OWN, Plan, Round};
use crate::plot::Bars;
use crate::report::{Goal, figure, median};
use serde::Serialize;
use std::fmt;

const FLOOR: &str = "floor";
const MIB: f64 = 1024.0 * 1024.0;

/// A durable put of our engine may take this many times a bare append.
const PUT_TO_FLOOR_MAX: f64 = 1.15;
/// Minimum put throughput with many writers, relative to RocksDB and to every other engine.
const PUTS_TO_ROCKSDB_MIN: f64 = 2.0;
const PUTS_TO_OTHERS_MIN: f64 = 1.0;
/// A cold get may take this many times a raw read.
const COLD_GET_TO_READ_MAX: f64 = 1.3;
const WARM_GET_US_MAX: f64 = 2.0;
/// Concurrent cold-get throughput, relative to raw reads.
const COLD_GETS_TO_READS_MIN: f64 = 0.85;
/// A scan, as a multiple of RocksDB's.
const SCAN_TO_ROCKSDB_MIN: f64 = 1.0;
/// Bytes on disk after a load, for each byte of data.
const DISK_TO_DATA_MAX: f64 = 1.5;
/// Tail latency during flushes, relative to idle.
const FLUSH_TO_IDLE_MAX: f64 = 1.5;
/// Process memory, relative to the engine's budget.
const MEMORY_TO_BUDGET_MAX: f64 = 1.1;

/// One metric across all engines.
#[derive(Debug, Serialize)]
pub(super) struct Row {
    name: &'static str,
    unit: &'static str,
    /// In the order of the columns.
    values: Vec<Option<f64>>,
}

#[derive(Debug, Serialize)]
pub(super) struct Report<'a> {
    processors: usize,
    kernel: String,
    settings: Settings,
    seconds: f64,
    rounds: u32,
    overwrite_seconds: f64,
    sync_strategy: &'a str,
    /// The baseline, then the engines.
    columns: Vec<&'a str>,
    rows: Vec<Row>,
    aims: Vec<Goal>,
    notes: Vec<String>,
    measured: Vec<(&'a str, &'a EngineResults)>,
}

/// Extracts a metric from an engine's results.
type Extractor = fn(&EngineResults, &Settings) -> Option<f64>;

/// A row's name, unit and extractor.
type Metric = (&'static str, &'static str, Extractor);

fn rounds(measured: &EngineResults, take: impl Fn(&Round) -> Option<f64>) -> Option<f64> {
    median(measured.rounds.iter().filter_map(take).collect())
}

/// Logical size of this many puts or items.
fn user_bytes(items: u64, settings: &Settings) -> f64 {
    (items * settings.data.user_bytes() as u64) as f64
}

fn per_get(round: &Round, bytes_or_reads: f64) -> Option<f64> {
    Some(bytes_or_reads / round.cold_get.gets?.count as f64)
}

fn per_byte(bytes: u64, items: u64, settings: &Settings) -> Option<f64> {
    Some(bytes as f64 / user_bytes(items, settings))
}

/// A row's value for the raw disk, if it has one.
fn baseline(row: &str, disk: &Baselines) -> Option<f64> {
    median(match row {
        "durable put, 1 writer: p50" => disk.appends.iter().map(|append| append.p50_us).collect(),
        "durable put, 1 writer: p99" => disk.appends.iter().map(|append| append.p99_us).collect(),
        "cold get: p50" => disk.reads.iter().map(|reads| reads.p50_us).collect(),
        "cold get: p99" => disk.reads.iter().map(|reads| reads.p99_us).collect(),
        "cold gets, 32 readers" => disk.many_reads.iter().map(|reads| reads.per_second).collect(),
        _ => return None,
    })
}

const ROWS: [Metric; 34] = [
    ("durable put, 1 writer: p50", "us", |m, _| rounds(m, |round| Some(round.put.puts?.p50_us))),
    ("durable put, 1 writer: p99", "us", |m, _| rounds(m, |round| Some(round.put.puts?.p99_us))),
    ("durable put, 1 writer: p99.9", "us", |m, _| rounds(m, |round| Some(round.put.puts?.p999_us))),
    ("durable puts, 32 writers", "a second", |m, _| rounds(m, |round| Some(round.puts.puts?.per_second))),
    ("durable puts, 32 writers: p99", "us", |m, _| rounds(m, |round| Some(round.puts.puts?.p99_us))),
    ("cold get: p50", "us", |m, _| rounds(m, |round| Some(round.cold_get.gets?.p50_us))),
    ("cold get: p99", "us", |m, _| rounds(m, |round| Some(round.cold_get.gets?.p99_us))),
    ("cold get: pages read", "a get", |m, _| {
        rounds(m, |round| per_get(round, round.cold_get.page_reads? as f64))
    }),
    ("cold get: bytes read", "KiB a get", |m, _| {
        rounds(m, |round| per_get(round, round.cold_get.io.read_bytes as f64 / 1024.0))
    }),
    ("cold gets, 32 readers", "a second", |m, _| rounds(m, |round| Some(round.cold_gets.gets?.per_second))),
    ("warm get: p50", "us", |m, _| rounds(m, |round| Some(round.warm_get.gets?.p50_us))),
    ("warm get: p99", "us", |m, _| rounds(m, |round| Some(round.warm_get.gets?.p99_us))),
    ("scan", "MB/s", |m, settings| {
        rounds(m, |round| Some(user_bytes(round.scan.scanned, settings) / 1e6 / round.scan.seconds))
    }),
    ("overwrites, 32 writers", "a second", |m, _| Some(m.overwrite.puts?.per_second)),
    ("overwrites: p50", "us", |m, _| Some(m.overwrite.puts?.p50_us)),
    ("overwrites: p99.9", "us", |m, _| Some(m.overwrite.puts?.p999_us)),
    ("overwrites: longest", "us", |m, _| Some(m.overwrite.puts?.max_us)),
    ("overwrites: slowest second", "puts", |m, _| {
        let whole = m.overwrite.timeline.split_last().map(|(_, whole)| whole)?;
        whole.iter().min().map(|puts| *puts as f64)
    }),
    ("overwrites: refused", "times", |m, _| m.overwrite.puts.as_ref().map(|_| m.overwrite.refused as f64)),
    ("overwrites: bytes written", "a byte", |m, settings| {
        per_byte(m.overwrite.io.write_bytes, m.overwrite.puts?.count, settings)
    }),
    ("overwrites: by the engine's count", "a byte", |m, settings| {
        per_byte(m.overwrite.engine_written?, m.overwrite.puts?.count, settings)
    }),
    ("overwrites: device operations", "per put", |m, _| {
        Some(m.overwrite.device_operations? as f64 / m.overwrite.puts?.count as f64)
    }),
    ("on disk after load", "a byte", |m, settings| {
        per_byte(m.load.disk_bytes, settings.data.items, settings)
    }),
    ("on disk after load, pages in use", "a byte", |m, settings| {
        per_byte(m.load.used_bytes?, settings.data.items, settings)
    }),
    ("on disk after overwrites", "a byte", |m, settings| {
        per_byte(m.overwrite.disk_bytes, settings.data.items, settings)
    }),
    ("restart after a kill", "ms", |m, _| Some(m.restart.open_ms)),
    ("memory, greatest", "MiB", |m, _| Some(m.overwrite.memory_max_bytes as f64 / MIB)),
    ("load", "s", |m, _| Some(m.load.seconds)),
    ("put beside merges, p99.9 to idle", "times", |m, _| {
        Some(m.merge.merging?.0.p999_us / m.merge.puts?.p999_us)
    }),
    ("get beside merges, p99.9 to idle", "times", |m, _| {
        Some(m.merge.merging?.1.p999_us / m.merge.gets?.p999_us)
    }),
    ("overwrites: mean pages in use", "a byte", |m, settings| {
        per_byte(m.overwrite.mean_used_bytes?, settings.data.items, settings)
    }),
    ("overwrites: folds per partition", "times", |m, _| m.overwrite.folds),
    ("cold query of 100: p50", "us", |m, _| rounds(m, |round| Some(round.query.gets?.p50_us))),
    ("cold query of 100: device reads", "times", |m, _| {
        rounds(m, |round| Some(round.query.page_reads? as f64 / round.query.gets?.count as f64))
    }),
];

impl<'a> Report<'a> {
    pub(super) fn new(
        plan: &Plan,
        children: &'a [Child],
        disk: &'a Baselines,
        measured: &'a [EngineResults],
    ) -> Report<'a> {
        let engines = children.iter().map(|child| child.engine.as_str());
        let row = |(name, unit, take): &Metric| Row {
            name,
            unit,
            values: std::iter::once(baseline(name, disk))
                .chain(measured.iter().map(|measured| take(measured, &plan.settings)))
                .collect(),
        };
        let mut report = Report {
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: evenkeel_driver::kernel_release(),
            settings: plan.settings,
            seconds: plan.seconds,
            rounds: plan.rounds,
            overwrite_seconds: plan.overwrite_seconds,
            sync_strategy: &disk.strategy,
            columns: std::iter::once(FLOOR).chain(engines.clone()).collect(),
            rows: ROWS.iter().map(row).collect(),
            aims: Vec::new(),
            notes: notes(children, measured),
            measured: engines.zip(measured).collect(),
        };
        report.aims = report.aims();
        report
    }

    pub(super) fn title(&self) -> String {
        let Settings { memory_bytes, data, leaf_bytes } = self.settings;
        format!(
            "{} items of {} B, {:.0} times the {} MiB of memory, leaves of {} KiB, {} CPUs, Linux {}",
            data.items,
            data.value_bytes,
            data.items as f64 * data.value_bytes as f64 / memory_bytes as f64,
            memory_bytes >> 20,
            leaf_bytes >> 10,
            self.processors,
            self.kernel
        )
    }

    /// A group of bars for each row that compares something.
    pub(super) fn bars(&self) -> Vec<Bars> {
        let known = |row: &Row| -> Vec<(String, f64)> {
            let values = self.columns.iter().zip(&row.values);
            values.filter_map(|(column, value)| Some(((*column).to_owned(), (*value)?))).collect()
        };
        let bars = |row: &Row| Bars { title: format!("{}, {}", row.name, row.unit), values: known(row) };
        self.rows.iter().map(bars).filter(|bars| bars.values.len() > 1).collect()
    }

    fn value(&self, name: &str, column: &str) -> Option<f64> {
        let at = self.columns.iter().position(|known| *known == column)?;
        let row = self.rows.iter().find(|row| row.name == name).expect("rows are asked for by their names");
        row.values[at]
    }

    /// The goals whose metrics were measured.
    fn aims(&self) -> Vec<Goal> {
        let own = |name: &str| self.value(name, OWN);
        let ratio = |name: &str, column: &str| Some(own(name)? / self.value(name, column)?);
        let mut aims = Vec::new();
        let mut at_most = |name: &str, measured: Option<f64>, aim: f64| {
            aims.extend(measured.map(|measured| Goal::at_most(name.to_owned(), measured, aim)));
        };
        let put = "durable put, 1 writer: p50";
        at_most("durable put p50 / append, at most", ratio(put, FLOOR), PUT_TO_FLOOR_MAX);
        let get = "cold get: p50";
        at_most("cold get p50 / raw read, at most", ratio(get, FLOOR), COLD_GET_TO_READ_MAX);
        at_most("warm get p50, us, at most", own("warm get: p50"), WARM_GET_US_MAX);
        let (put, get) = ("put beside merges, p99.9 to idle", "get beside merges, p99.9 to idle");
        at_most("put p99.9 beside merges / idle, at most", own(put), FLUSH_TO_IDLE_MAX);
        at_most("get p99.9 beside merges / idle, at most", own(get), FLUSH_TO_IDLE_MAX);
        let budget = self.settings.memory_bytes as f64 / MIB;
        let memory = own("memory, greatest").map(|memory| memory / budget);
        at_most("memory / budget, at most", memory, MEMORY_TO_BUDGET_MAX);
        at_most("on disk after load, a byte, at most", own("on disk after load"), DISK_TO_DATA_MAX);
        let mut at_least = |name: String, measured: Option<f64>, aim: f64| {
            aims.extend(measured.map(|measured| Goal::at_least(name, measured, aim)));
        };
        let (gets, scan) = ("cold gets, 32 readers", "scan");
        let reads = ratio(gets, FLOOR);
        at_least(format!("cold gets of {MANY} readers / raw reads, at least"), reads, COLD_GETS_TO_READS_MIN);
        let scans = ratio(scan, "rocksdb");
        at_least("scan / rocksdb's, at least".to_owned(), scans, SCAN_TO_ROCKSDB_MIN);
        let puts = "durable puts, 32 writers";
        for engine in self.columns.iter().filter(|column| ![FLOOR, OWN].contains(column)) {
            let least = if *engine == "rocksdb" { PUTS_TO_ROCKSDB_MIN } else { PUTS_TO_OTHERS_MIN };
            let name = format!("puts of {MANY} writers / {engine}'s, at least");
            at_least(name, ratio(puts, engine), least);
        }
        aims
    }

    /// Problems that invalidate the results; with `checks_plausibility`, also impossible values.
    pub(super) fn faults(&self, checks_plausibility: bool) -> Vec<String> {
        let mut faults = Vec::new();
        for (engine, measured) in &self.measured {
            for (step, outcome) in measured.outcomes() {
                if outcome.wrong > 0 {
                    let first = outcome.first_fault.as_deref().unwrap_or_default();
                    faults.push(format!(
                        "{engine}, {step}: {} wrong answers or errors, first: {first}",
                        outcome.wrong
                    ));
                }
            }
            for round in &measured.rounds {
                if round.scan.scanned != self.settings.data.items {
                    faults.push(format!("{engine}: a scan has found {} items", round.scan.scanned));
                }
            }
            if measured.overwrite.witnesses.is_empty() {
                faults.push(format!("{engine}: no overwrite to look for after the restart"));
            }
        }
        if checks_plausibility {
            self.check_plausibility(&mut faults);
        }
        faults
    }

    /// Rows of our engine that were not measured, or are impossible.
    fn check_plausibility(&self, faults: &mut Vec<String>) {
        for row in &self.rows {
            let value = self.value(row.name, OWN);
            let bounds = match row.name {
                "overwrites: refused" | "overwrites: slowest second" | "overwrites: folds per partition" => {
                    0.0..=f64::MAX
                }
                // A few gets are answered from memory. With all inner pages in memory none takes
                // more than one read.
                "cold get: pages read" => 0.5..=1.1,
                // The kernel counts them only for a file system with a block device of its own.
                "overwrites: device operations" if value.is_none() => continue,
                // Every write goes at least to the WAL.
                "overwrites: bytes written" | "overwrites: by the engine's count" => 1.0..=f64::MAX,
                "on disk after load" | "on disk after load, pages in use"
                    if self.settings.data.shape == super::steps::Shape::Random =>
                {
                    1.0..=f64::MAX
                }
                _ => f64::MIN_POSITIVE..=f64::MAX,
            };
            if !value.is_some_and(|value| bounds.contains(&value)) {
                faults.push(format!("{}: {value:?}", row.name));
            }
        }
        for name in ["durable put, 1 writer: p50", "cold get: p50", "cold gets, 32 readers"] {
            if self.value(name, FLOOR).is_none_or(|value| value <= 0.0) {
                faults.push(format!("{name}: no baseline"));
            }
        }
    }
}

impl EngineResults {
    fn outcomes(&self) -> impl Iterator<Item = (&'static str, &Outcome)> {
        let once = [
            ("load", &self.load),
            ("merge", &self.merge),
            ("overwrite", &self.overwrite),
            ("restart", &self.restart),
        ];
        once.into_iter().chain(self.rounds.iter().flat_map(Round::outcomes))
    }
}

impl Round {
    fn outcomes(&self) -> [(&'static str, &Outcome); 7] {
        [
            ("put", &self.put),
            ("puts", &self.puts),
            ("cold get", &self.cold_get),
            ("cold gets", &self.cold_gets),
            ("warm get", &self.warm_get),
            ("query", &self.query),
            ("scan", &self.scan),
        ]
    }
}

/// How each engine was run.
fn notes(children: &[Child], measured: &[EngineResults]) -> Vec<String> {
    let note = |(child, measured): (&Child, &EngineResults)| {
        let text = measured.load.notes.join("; ");
        match (child.engine == OWN, child.is_bounded()) {
            (true, _) => {
                format!("{OWN}: 18 % memtables and 54 % page cache, as on a node; direct IO")
            }
            (_, true) => {
                format!("{}: {text}; a cgroup limits it to twice its memory plus 64 MiB", child.engine)
            }
            (_, false) => {
                format!("{}: {text}; page cache NOT bounded: no cgroup available", child.engine)
            }
        }
    };
    let mut notes: Vec<String> = children.iter().zip(measured).map(note).collect();
    notes.push("before each step the cached pages of the others' files were dropped".to_owned());
    notes
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.title())?;
        writeln!(
            f,
            "{} rounds of {} s per step, {} s of overwrites, log made durable by {}",
            self.rounds, self.seconds, self.overwrite_seconds, self.sync_strategy
        )?;
        write!(f, "{:<36} {:>9}", "", "")?;
        self.columns.iter().try_for_each(|column| write!(f, " {column:>9}"))?;
        writeln!(f)?;
        for row in &self.rows {
            write!(f, "{:<36} {:>9}", row.name, row.unit)?;
            for value in &row.values {
                write!(f, " {:>9}", value.map_or("-".to_owned(), figure))?;
            }
            writeln!(f)?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        for aim in &self.aims {
            let verdict = if aim.met { "met" } else { "missed" };
            writeln!(f, "{} {}: measured {} ({verdict})", aim.name, figure(aim.aim), figure(aim.measured))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::steps::Data;
    use super::*;

    /// A report with only these values for the baseline, our engine and RocksDB.
    fn report(known: &[(&str, [f64; 3])]) -> Report<'static> {
        let row = |&(name, unit, ..): &Metric| {
            let values = known.iter().find(|(known, _)| *known == name).map(|(_, values)| values.map(Some));
            Row { name, unit, values: values.unwrap_or_default().into() }
        };
        Report {
            processors: 1,
            kernel: String::new(),
            settings: Settings {
                memory_bytes: 1 << 20,
                data: Data { items: 1, value_bytes: 1, shape: Default::default() },
                leaf_bytes: 8192,
            },
            seconds: 1.0,
            rounds: 1,
            overwrite_seconds: 1.0,
            sync_strategy: "",
            columns: vec![FLOOR, OWN, "rocksdb"],
            rows: ROWS.iter().map(row).collect(),
            aims: Vec::new(),
            notes: Vec::new(),
            measured: Vec::new(),
        }
    }

    #[test]
    fn goals_cover_only_measured_metrics() {
        assert!(report(&[]).aims().is_empty());
        let known = [
            ("on disk after load", [0.0, 1.6, 1.0]),
            ("cold gets, 32 readers", [100.0, 85.0, 10.0]),
            ("scan", [0.0, 50.0, 200.0]),
            ("durable puts, 32 writers", [0.0, 60.0, 30.0]),
        ];
        let result = report(&known).aims();
        let result: Vec<_> = result.iter().map(|aim| (aim.name.as_str(), aim.measured, aim.met)).collect();
        let expected = [
            ("on disk after load, a byte, at most", 1.6, false),
            ("cold gets of 32 readers / raw reads, at least", 0.85, true),
            ("scan / rocksdb's, at least", 0.25, false),
            ("puts of 32 writers / rocksdb's, at least", 2.0, true),
        ];
        assert_eq!(result, expected);
    }
}
