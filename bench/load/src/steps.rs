//! Requests, results and data of the engine benchmark's steps.
//!
//! Each step runs in its own process, which opens the engine, runs the step, prints its [`Outcome`] as one JSON line
//! and exits without cleanup, like a crash. The process's memory and I/O are thus the engine's, and the next step must
//! find every acknowledged write.

mod data;

pub use crate::Span;
pub use crate::random::Random;
pub use crate::tally::Latencies;
pub use crate::values::Shape;
pub use data::{Data, ITEMS_MAX, KEY_BYTES, VALUE_BYTES_MIN, is_value_of, key};

use crate::machine::proc_bytes;
use crate::random::mix;
use crate::steady::Background;
use crate::tally::LatencyRecorder;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

/// Acknowledged writes that a step records for the next step to verify.
const WITNESSES_MAX: usize = 1024;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// A request to run one step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    pub engine: String,
    pub directory: PathBuf,
    pub step: Step,
    pub data: Data,
    /// Memory for caches and buffers, together.
    pub memory_bytes: u64,
    /// Leaf size, for engines where it is configurable.
    pub leaf_bytes: usize,
    /// Step counter, so that this step writes higher versions than earlier steps.
    pub epoch: u32,
    /// A cgroup that limits memory, including the page cache. The process joins it first.
    pub group: Option<PathBuf>,
    /// Operations per second for each writer or reader; `None` for a closed loop.
    #[serde(default)]
    pub per_second: Option<f64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// Puts every item once, by number (random key order), and waits for background work. Durability is required only
    /// at the end.
    Load,
    /// Overwrites random items. Each writer waits for durability before its next write.
    Put {
        /// Concurrent writers.
        writers: u64,
        seconds: f64,
    },
    /// Like `Put`, but it also lasts for a number of puts, and includes the compactions that they leave behind.
    Overwrite {
        /// Concurrent writers.
        writers: u64,
        /// Minimum duration.
        seconds: f64,
        /// Minimum number of puts.
        puts: u64,
    },
    /// Overwrites random items in durable batches, then flushes and compacts, if the engine's driver can.
    Batches {
        batches: u64,
        /// Items in each.
        items: u64,
    },
    /// Reads 100 consecutive items from random keys, if the engine's driver can.
    Query { seconds: f64 },
    /// Gets items picked at random.
    Get {
        /// Concurrent readers.
        readers: u64,
        /// Maximum duration.
        seconds: f64,
        /// Maximum gets, low enough that few pages are read twice.
        gets_max: u64,
        /// How many items to choose from, counted from the first.
        among: u64,
        /// How many of them are read once beforehand.
        warm: u64,
    },
    /// Reads all items in key order.
    Scan,
    /// A light mixed load, first without and then during flushes or compaction.
    Merge {
        /// Duration of each phase.
        seconds: f64,
    },
    /// Opens the engine, gets one item, then verifies earlier writes.
    Restart {
        /// Numbers and the versions that must be found.
        expected: Vec<(u64, u64)>,
    },
}

/// The outcome of a step; fields that do not apply to it are empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Time from open to the first response, in milliseconds.
    pub open_ms: f64,
    /// Measured duration.
    pub seconds: f64,
    pub puts: Option<Latencies>,
    pub gets: Option<Latencies>,
    /// Puts and gets during background work.
    pub merging: Option<(Latencies, Latencies)>,
    /// Writes rejected and retried.
    pub refused: u64,
    /// Incorrect responses and errors.
    pub wrong: u64,
    /// The first of them.
    pub first_fault: Option<String>,
    /// Items read by a scan.
    pub scanned: u64,
    /// The process's device I/O during the measurement.
    pub io: Io,
    /// The reads and writes of the whole device meanwhile, if the kernel counts them.
    #[serde(default)]
    pub device_operations: Option<u64>,
    /// Its CPU time meanwhile, if the engine's driver measures it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_us: Option<f64>,
    /// The flushes and compactions meanwhile, if the engine's driver counts them.
    #[serde(default, skip_serializing_if = "Background::is_empty")]
    pub background: Background,
    /// Pages read from the device meanwhile, if the engine counts them.
    pub page_reads: Option<u64>,
    /// Bytes written to the WAL and pages, if the engine counts them.
    pub engine_written: Option<u64>,
    /// Puts in each second.
    pub timeline: Vec<u64>,
    pub disk_bytes: u64,
    /// Disk usage excluding preallocated space, if known.
    pub used_bytes: Option<u64>,
    /// Its mean during overwrites.
    pub mean_used_bytes: Option<u64>,
    /// Completed folds per partition.
    pub folds: Option<f64>,
    pub memory_max_bytes: u64,
    /// Current anonymous memory.
    pub memory_anonymous_bytes: u64,
    /// Acknowledged writes that later steps must find.
    pub witnesses: Vec<(u64, u64)>,
    /// Notes on the measurement method.
    pub notes: Vec<String>,
}

/// A process's device I/O.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Io {
    pub read_bytes: u64,
    pub write_bytes: u64,
}

impl Io {
    /// This process's totals; zero if unavailable.
    pub fn now() -> Io {
        Io::of(std::process::id())
    }

    /// The totals of any process.
    pub fn of(pid: u32) -> Io {
        let field = |name| proc_bytes(&format!("{pid}/io"), name).unwrap_or(0);
        Io { read_bytes: field("read_bytes"), write_bytes: field("write_bytes") }
    }

    /// I/O since this sample.
    pub fn since(self) -> Io {
        Io::now().minus(self)
    }

    /// I/O between an earlier sample and this one.
    pub fn minus(self, earlier: Io) -> Io {
        Io {
            read_bytes: self.read_bytes.saturating_sub(earlier.read_bytes),
            write_bytes: self.write_bytes.saturating_sub(earlier.write_bytes),
        }
    }
}

impl Outcome {
    /// Records memory and disk usage at the end of a step.
    pub fn record_usage(&mut self, directory: &Path) {
        self.memory_max_bytes = proc_bytes("self/status", "VmHWM").unwrap_or(0);
        self.memory_anonymous_bytes = proc_bytes("self/status", "RssAnon").unwrap_or(0);
        self.disk_bytes = bytes_on_disk(directory).unwrap_or(0);
    }

    pub fn fault(&mut self, reason: String) {
        self.wrong += 1;
        self.first_fault.get_or_insert(reason);
    }

    /// Counts an item of a scan.
    pub fn scanned(&mut self, key: &[u8], value: &[u8]) {
        self.scanned += 1;
        if !data::identity(value)
            .is_some_and(|(number, _)| data::key(number) == key && is_value_of(value, number))
        {
            self.fault(format!("key {key:02x?}: found {}", describe(Some(value))));
        }
    }

    /// Compares a value with the expected version.
    pub fn found(&mut self, number: u64, version: u64, value: Option<&[u8]>, data: Data) {
        if value.is_none_or(|value| value != data.value(number, version)) {
            self.fault(format!("item {number}, version {version}: found {}", describe(value)));
        }
    }

    /// Adds the counts of several writers or readers.
    pub fn take(&mut self, tallies: Vec<Tally>, took: Duration) {
        self.seconds = took.as_secs_f64();
        let all = Tally::sum(tallies);
        self.puts = all.puts.summary(took);
        self.gets = all.gets.summary(took);
        self.refused += all.refused;
        self.wrong += all.wrong;
        self.first_fault = self.first_fault.take().or(all.first_fault);
        self.timeline = all.timeline;
        self.witnesses = all.witnesses;
    }
}

/// Bytes allocated to the files of a directory.
pub fn bytes_on_disk(directory: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        bytes += if metadata.is_dir() {
            bytes_on_disk(&entry.path())?
        } else {
            metadata.blocks() * STAT_BLOCK_BYTES
        };
    }
    Ok(bytes)
}

/// Statistics of one writer or reader.
#[derive(Default)]
pub struct Tally {
    puts: LatencyRecorder,
    gets: LatencyRecorder,
    timeline: Vec<u64>,
    witnesses: Vec<(u64, u64)>,
    /// Writes rejected and retried.
    pub refused: u64,
    wrong: u64,
    first_fault: Option<String>,
}

impl Tally {
    fn sum(tallies: Vec<Tally>) -> Tally {
        let mut all = Tally::default();
        tallies.into_iter().for_each(|tally| all.add(tally));
        all
    }

    /// Records a durable put. `start` is the step's start time and `began` the put's.
    pub fn put(&mut self, start: Instant, began: Instant, pick: Pick) {
        self.puts.record(began);
        let second = usize::try_from(start.elapsed().as_secs()).expect("a step ends some day");
        if self.timeline.len() <= second {
            self.timeline.resize(second + 1, 0);
        }
        self.timeline[second] += 1;
        if self.witnesses.len() >= 2 * WITNESSES_MAX {
            self.witnesses.drain(..WITNESSES_MAX);
        }
        self.witnesses.push((pick.number, pick.version));
    }

    /// Records a get and the value it returned, if any.
    pub fn get(&mut self, began: Instant, number: u64, value: Option<&[u8]>) {
        self.gets.record(began);
        if !value.is_some_and(|value| is_value_of(value, number)) {
            self.fault(format!("item {number}: found {}", describe(value)));
        }
    }

    /// Records a read that has no value to check.
    pub fn read(&mut self, began: Instant) {
        self.gets.record(began);
    }

    pub fn fault(&mut self, reason: String) {
        self.wrong += 1;
        self.first_fault.get_or_insert(reason);
    }

    /// Records the error that ended the worker's loop, if one did.
    pub fn ended(mut self, result: Result<u64, impl Display>) -> Tally {
        if let Err(error) = result {
            self.fault(error.to_string());
        }
        self
    }

    fn add(&mut self, other: Tally) {
        self.puts.add(&other.puts);
        self.gets.add(&other.gets);
        self.refused += other.refused;
        self.wrong += other.wrong;
        self.first_fault = self.first_fault.take().or(other.first_fault);
        let seconds = self.timeline.len().max(other.timeline.len());
        self.timeline.resize(seconds, 0);
        self.timeline.iter_mut().zip(&other.timeline).for_each(|(sum, one)| *sum += one);
        // No two writers share an item, so the last remembered write of an item is its newest.
        let mut newest: Vec<(u64, u64)> = Vec::new();
        for witness in other.witnesses.into_iter().rev() {
            if newest.iter().all(|(number, _)| *number != witness.0) {
                newest.push(witness);
            }
            if newest.len() >= WITNESSES_MAX / 8 {
                break;
            }
        }
        self.witnesses.extend(newest);
    }

    /// The summary of all gets of a period.
    pub fn summary_of_gets(tallies: Vec<Tally>, took: Duration) -> Result<Latencies, String> {
        let all = Tally::sum(tallies);
        match all.first_fault {
            Some(fault) => Err(fault),
            None => all.gets.summary(took).ok_or_else(|| "no get completed".to_owned()),
        }
    }

    /// The summaries of all puts and all gets of a period.
    pub fn summaries(tallies: Vec<Tally>, took: Duration) -> Result<(Latencies, Latencies), String> {
        let all = Tally::sum(tallies);
        if let Some(fault) = all.first_fault {
            return Err(fault);
        }
        all.puts
            .summary(took)
            .zip(all.gets.summary(took))
            .ok_or_else(|| "no put or no get completed".to_owned())
    }
}

/// Describes an unexpected value.
pub fn describe(value: Option<&[u8]>) -> String {
    match value {
        None => "nothing".to_owned(),
        Some(value) => format!("{} bytes of item and version {:?}", value.len(), data::identity(value)),
    }
}

/// An item to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pick {
    pub number: u64,
    pub version: u64,
}

/// Picks items at random for one of several writers; each writer has the numbers of one residue class.
pub struct Picker {
    random: Random,
    items: u64,
    of: u64,
    at: u64,
    version: u64,
}

impl Picker {
    /// For writer `at` of `of`.
    pub fn new(request: &Request, at: u64, of: u64) -> Picker {
        let seed = (u64::from(request.epoch) << 32) | at;
        Picker {
            random: Random(mix(seed)),
            items: request.data.items,
            of,
            at,
            version: u64::from(request.epoch) << 40,
        }
    }

    pub fn pick(&mut self) -> Pick {
        self.version += 1;
        let number = self.random.uniform(self.items / self.of) * self.of + self.at;
        Pick { number, version: self.version }
    }
}

impl Request {
    /// The span of one of `writers` writers, which must also make its share of the step's puts.
    pub fn writer_span(&self, span: &Span, writers: u64) -> Span {
        let puts = if let Step::Overwrite { puts, .. } = self.step { puts / writers } else { 0 };
        span.clone().at_least(puts).paced(self.per_second)
    }

    /// The span of a reader.
    pub fn reader_span(&self, span: &Span, gets_max: u64) -> Span {
        span.clone().at_most(gets_max).paced(self.per_second)
    }

    /// The generator of reader `at`.
    pub fn random(&self, at: u64) -> Random {
        Random(mix((u64::from(self.epoch) << 32) | (1 << 31) | at))
    }
}

/// Moves this process into the request's cgroup.
pub fn enter_group(request: &Request) -> io::Result<()> {
    match &request.group {
        // PID 0 means the writing process.
        Some(group) => fs::write(group.join("cgroup.procs"), "0"),
        None => Ok(()),
    }
}
