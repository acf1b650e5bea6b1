//! `evenkeel bench disk`: a disk's performance, and what it implies for puts and gets.
//!
//! Appends work as in a node's WAL. Reads use plain direct I/O.

use crate::engine::{Blocks, Latencies};
use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, check_span};
use crate::report::figure;
use crate::tally::PhaseResult;
use crate::{baseline, results};
use clap::Args;
use serde::Serialize;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const SMALL_BYTES: usize = 4 << 10;
const LARGE_BYTES: usize = 64 << 10;
/// Size of the file to read; larger than a device's cache.
const READ_FILE_BYTES: u64 = 256 << 20;
const READERS: u64 = 32;
const MIB: f64 = 1024.0 * 1024.0;
/// 1 KiB puts per large WAL frame, including headers.
const PUTS_PER_LARGE_FRAME: f64 = 60.0;

/// Arguments of `evenkeel bench disk`.
#[derive(Args, Clone, Debug)]
pub struct DiskArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Measurement duration per access pattern.
    #[arg(long, value_name = "SECONDS", default_value_t = 3.0)]
    seconds: f64,
    /// Also write the results as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub fn run(arguments: &DiskArguments) -> Result<(), BenchError> {
    check_span(arguments.seconds, 1)?;
    arguments.json.iter().try_for_each(|file| results::check(file))?;
    let directory = arguments.data.create()?;
    let lasts = Duration::from_secs_f64(arguments.seconds);
    let report = Report::measure(directory.path(), lasts, READ_FILE_BYTES)?;
    print!("{report}");
    arguments.json.iter().try_for_each(|file| results::write_json(file, &report))
}

/// One kind of access.
#[derive(Clone, Debug, Serialize)]
struct Row {
    name: &'static str,
    /// I/O size; `None` for a sync.
    bytes: Option<usize>,
    in_flight: u64,
    p50_us: f64,
    p99_us: f64,
    p999_us: f64,
    max_us: f64,
    /// `None` if measured interleaved with another operation.
    per_second: Option<f64>,
}

impl Row {
    /// A row for queue depth 1. Any failed operation invalidates the measurement and is an error.
    fn of(name: &'static str, bytes: Option<usize>, measured: PhaseResult) -> Result<Row, BenchError> {
        let PhaseResult { p50_us, p99_us, p999_us, max_us, per_second, .. } =
            measured.checked().phase(name)?;
        Ok(Row { name, bytes, in_flight: 1, p50_us, p99_us, p999_us, max_us, per_second: Some(per_second) })
    }

    fn of_reads(in_flight: u64, reads: &Latencies) -> Row {
        let Latencies { p50_us, p99_us, p999_us, max_us, per_second, .. } = *reads;
        let (name, bytes, per_second) = ("read", Some(SMALL_BYTES), Some(per_second));
        Row { name, bytes, in_flight, p50_us, p99_us, p999_us, max_us, per_second }
    }
}

#[derive(Debug, Serialize)]
struct Report {
    /// The sync strategy that the disk self-test chose.
    sync_strategy: String,
    small_append: Row,
    large_append: Row,
    write: Row,
    flush: Row,
    read: Row,
    reads: Row,
}

impl Report {
    fn measure(directory: &Path, lasts: Duration, read_from_bytes: u64) -> Result<Report, BenchError> {
        let log = || directory.join("log");
        let (small, strategy) = baseline::measure(log(), SMALL_BYTES, None, lasts, None)?;
        let (large, _) = baseline::measure(log(), LARGE_BYTES, None, lasts, Some(strategy))?;
        let (write, flush) = baseline::measure_parts(log(), lasts)?;
        let blocks = Blocks::create(&directory.join("blocks"), read_from_bytes)?;
        Ok(Report {
            sync_strategy: format!("{strategy:?}"),
            small_append: Row::of("durable append", Some(SMALL_BYTES), small)?,
            large_append: Row::of("durable append", Some(LARGE_BYTES), large)?,
            write: Row { per_second: None, ..Row::of("write, not flushed", Some(SMALL_BYTES), write)? },
            flush: Row { per_second: None, ..Row::of("flush after it", None, flush)? },
            read: Row::of_reads(1, &blocks.read(None, 1, u64::MAX, lasts)?),
            reads: Row::of_reads(READERS, &blocks.read(None, READERS, u64::MAX, lasts)?),
        })
    }

    fn rows(&self) -> [&Row; 6] {
        [&self.small_append, &self.large_append, &self.write, &self.flush, &self.read, &self.reads]
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<20} {:>7} {:>9} {:>9} {:>9} {:>9} {:>9} {:>11} {:>8}",
            "", "KiB", "in flight", "p50 us", "p99 us", "p99.9 us", "max us", "per second", "MiB/s"
        )?;
        for row in self.rows() {
            let or_dash = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.0}"));
            let kib = row.bytes.map(|bytes| bytes as f64 / 1024.0);
            let mib = row.bytes.zip(row.per_second).map(|(bytes, rate)| bytes as f64 * rate / MIB);
            writeln!(
                f,
                "{:<20} {:>7} {:>9} {:>9.1} {:>9.1} {:>9.1} {:>9.0} {:>11} {:>8}",
                row.name,
                or_dash(kib),
                row.in_flight,
                row.p50_us,
                row.p99_us,
                row.p999_us,
                row.max_us,
                or_dash(row.per_second),
                or_dash(mib),
            )?;
        }
        let (put_us, frames) = (self.small_append.p50_us, self.large_append.per_second.unwrap_or_default());
        writeln!(
            f,
            "\nA put takes at least {} us here: it must be on the disk first. Sequentially, at most {:.0} \
             puts per second are possible.",
            figure(put_us),
            1e6 / put_us
        )?;
        writeln!(
            f,
            "Concurrent puts share a write (group commit), which allows up to {:.0} puts of 1 KiB per second.",
            frames * PUTS_PER_LARGE_FRAME
        )?;
        writeln!(f, "A get whose page is not in memory takes at least {} us.", figure(self.read.p50_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::temporary_directory;

    #[test]
    fn a_disk_is_measured_and_reported() {
        let directory = temporary_directory(None).unwrap();
        let mut report = Report::measure(directory.path(), Duration::from_millis(50), 1 << 20).unwrap();
        for row in report.rows() {
            assert!(0.0 < row.p50_us && row.p50_us <= row.max_us, "{row:?}");
        }
        report.small_append.p50_us = 250.0;
        report.large_append.per_second = Some(1_000.0);
        let text = report.to_string();
        for said in ["at least 250 us", "at most 4000 puts", "up to 60000 puts of 1 KiB"] {
            assert!(text.contains(said), "{text}");
        }
        assert_eq!(text.lines().count(), 1 + 6 + 1 + 3);
    }
}
