//! Runs a process under callgrind, and reads what it has executed since the last reading.

use crate::error::{BenchError, InPhase};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PHASE: &str = "callgrind";
/// By default, callgrind simulates the caches of the machine, and the counts of two machines would differ.
const CACHES: [&str; 4] = ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=8388608,16,64"];
/// One line per function, with its whole name.
const FORMAT: [&str; 4] =
    ["--compress-strings=no", "--compress-pos=no", "--dump-line=no", "--separate-recs=1"];
/// Parts of the names of ciphers and copies. Their instructions are cheaper than others, and valgrind hides some that a
/// real CPU has.
const BULK_FUNCTIONS: [&str; 7] = ["ring_core_", "aes", "polyval", "sha2", "memcpy", "memmove", "memset"];

#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Events {
    /// Without the bulk ones.
    pub instructions: f64,
    /// Those of ciphers and copies.
    pub bulk_instructions: f64,
    /// For instructions and data.
    pub first_level_misses: f64,
    pub last_level_misses: f64,
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Profile {
    #[serde(flatten)]
    pub events: Events,
    /// The instructions of each function, without those of its callees.
    #[serde(default)]
    pub functions: SortedMap<String, f64>,
}

/// A process that [`command`] has started.
pub struct Profiler {
    prefix: PathBuf,
    pid: u32,
    dumps: u32,
}

pub fn version() -> Result<String, BenchError> {
    let output = Command::new("valgrind").arg("--version").output();
    let output =
        output.map_err(|error| format!("cannot run valgrind, so install it: {error}")).phase(PHASE)?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs `program` under callgrind, whose files get names that begin with `prefix`.
pub fn command(program: &Path, prefix: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command.args(["--quiet", "--tool=callgrind"]).args(CACHES).args(FORMAT);
    command.arg(option("--callgrind-out-file=", prefix, ".callgrind"));
    command.arg(option("--log-file=", prefix, ".valgrind"));
    command.arg(option("--vgdb-prefix=", prefix, ".vgdb")).arg(program);
    command
}

fn option(name: &str, prefix: &Path, suffix: &str) -> OsString {
    OsString::from_iter([name.as_ref(), prefix.as_os_str(), suffix.as_ref()])
}

/// Reads and resets the counts of these processes, all at once.
pub fn dump(profilers: &mut [&mut Profiler]) -> Result<Vec<Profile>, BenchError> {
    let mut requests = Vec::new();
    for profiler in &*profilers {
        let mut vgdb = Command::new("vgdb");
        vgdb.arg(option("--vgdb-prefix=", &profiler.prefix, ".vgdb"));
        // After this time it wakes a process that sleeps, which takes ptrace.
        vgdb.args([&format!("--pid={}", profiler.pid), "--max-invoke-ms=20", "dump"]);
        requests.push(vgdb.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().phase(PHASE)?);
    }
    for request in requests {
        let output = request.wait_with_output().phase(PHASE)?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).trim()).phase(PHASE);
        }
    }
    profilers.iter_mut().map(|profiler| profiler.read()).collect()
}

impl Profiler {
    pub fn attach(prefix: PathBuf, pid: u32) -> Profiler {
        Profiler { prefix, pid, dumps: 0 }
    }

    fn read(&mut self) -> Result<Profile, BenchError> {
        self.dumps += 1;
        let path = PathBuf::from(option("", &self.prefix, &format!(".callgrind.{}", self.dumps)));
        let text = fs::read_to_string(&path).and_then(|text| fs::remove_file(&path).map(|()| text));
        let text = text.map_err(|source| BenchError::File { path, source })?;
        Ok(Profile::parse(&text))
    }
}

impl Profile {
    /// The sum, times a factor.
    pub fn sum(profiles: &[Profile], factor: f64) -> Profile {
        let mut sum = Profile::default();
        profiles.iter().for_each(|profile| sum.add(profile, factor));
        sum
    }

    /// Fewest instructions first.
    pub fn sort(profiles: &mut [Profile]) {
        profiles.sort_indirect_by(|one, other| one.events.instructions.total_cmp(&other.events.instructions));
    }

    pub fn add(&mut self, other: &Profile, factor: f64) {
        self.events.instructions += factor * other.events.instructions;
        self.events.bulk_instructions += factor * other.events.bulk_instructions;
        self.events.first_level_misses += factor * other.events.first_level_misses;
        self.events.last_level_misses += factor * other.events.last_level_misses;
        for (name, instructions) in &other.functions {
            *self.functions.entry(name.clone()).or_default() += factor * instructions;
        }
    }

    /// Reads callgrind's format: `fn=NAME`, and then lines with a position and a count for each of the `events:`.
    fn parse(text: &str) -> Profile {
        let mut profile = Profile::default();
        let (mut event_names, mut function, mut is_bulk) = (Vec::new(), "", false);
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            if let Some(names) = line.strip_prefix("events:") {
                event_names = Vec::from_iter(names.split_whitespace());
            } else if let Some(name) = line.strip_prefix("fn=") {
                function = name;
                is_bulk = BULK_FUNCTIONS.iter().any(|part| name.contains(part));
            } else if line.starts_with("calls=") {
                // The next line has the cost of the callee, which has its own lines too.
                lines.next();
            } else if line.starts_with(|first: char| first.is_ascii_digit()) {
                let counts = line.split_whitespace().skip(1).map_while(|count| count.parse::<f64>().ok());
                for (&event, count) in event_names.iter().zip(counts) {
                    profile.record(function, is_bulk, event, count);
                }
            }
        }
        profile
    }

    fn record(&mut self, function: &str, is_bulk: bool, event: &str, count: f64) {
        let total = match event {
            "Ir" if is_bulk => &mut self.events.bulk_instructions,
            "Ir" => &mut self.events.instructions,
            "I1mr" | "D1mr" | "D1mw" => &mut self.events.first_level_misses,
            "ILmr" | "DLmr" | "DLmw" => &mut self.events.last_level_misses,
            _ => return,
        };
        *total += count;
        if event == "Ir" {
            *self.functions.entry(function.to_owned()).or_default() += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_counted_once_and_copies_apart() {
        let text = "positions: line\nevents: Ir Dr Dw I1mr D1mr D1mw ILmr DLmr DLmw\n\
                    fn=serve\n0 700 9 9 10 20 30 1 2 3\ncfn=__memcpy_avx\ncalls=4 0\n0 80 9 9 9\n0 100\n\n\
                    fn=__memcpy_avx\n0 80 9 9 0 20\n\ntotals: 880";
        let profile = Profile::sum(&[Profile::parse(text)], 0.5);
        let expected = Events {
            instructions: 400.0,
            bulk_instructions: 40.0,
            first_level_misses: 40.0,
            last_level_misses: 3.0,
        };
        assert_eq!(profile.events, expected);
        assert_eq!([profile.functions["serve"], profile.functions["__memcpy_avx"]], [400.0, 40.0]);
    }
}
