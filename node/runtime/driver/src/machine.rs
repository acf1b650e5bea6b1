//! Reads host properties and compares them with a process's requirements.
//!
//! The checks themselves are in [`diagnostics`].

use crate::{
    backend::IoBackend,
    diagnostics::{self, Finding, Restrictions},
    limits::{CORE_FILES, PROCESS_FILES},
    memory::memory_bytes,
    reactor::probe_io_uring,
    system::{self, Limits},
    udp,
};
use std::{
    fs,
    hint::black_box,
    io,
    time::{Duration, Instant},
};

const CLOCK_SOURCES: &str = "/sys/devices/system/clocksource/clocksource0";
/// Clock reads per round, and the number of rounds. The fastest round counts, since others may have been interrupted.
const CLOCK_READINGS: u32 = 1000;
const CLOCK_ROUNDS: usize = 5;
/// The bit of the capability to lock any amount of memory (`CAP_IPC_LOCK`).
const CAP_IPC_LOCK: u64 = 1 << 14;
/// Seccomp mode of a process with a filter.
const SECCOMP_FILTER: u64 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requirements {
    /// Threads with a ring, a socket and a WAL: a node's shards; 0 for a router.
    pub cores: usize,
    pub backend: IoBackend,
    /// Shards that need a CPU each.
    pub processors: usize,
    /// Minimum number of open files.
    pub files_min: u64,
    /// Maximum number of open files under its configuration.
    pub files: u64,
    /// Total configured memory budget; 0 if it sets no limits.
    pub memory_bytes: u64,
    /// The settings that make up that budget.
    pub memory_settings: &'static str,
}

impl Requirements {
    /// Requirements of cores with up to `log_files` WAL segments each.
    pub fn for_cores(cores: usize, log_files: u64) -> Requirements {
        let files = (log_files + CORE_FILES).saturating_mul(cores as u64).saturating_add(PROCESS_FILES);
        Requirements { cores, files_min: files, files, ..Requirements::default() }
    }
}

/// Runs all checks relevant to `needs` and returns every result, good or bad. Takes a few milliseconds. Uses the
/// current limits, so call [`raise_limits`] first, as a node does.
///
/// [`raise_limits`]: crate::raise_limits
pub fn diagnose(needs: &Requirements) -> Vec<Finding> {
    Machine::read(needs.cores > 0 && !needs.backend.is_portable()).findings(needs)
}

/// Host properties as seen by this process.
#[derive(Debug)]
struct Machine {
    kernel: String,
    /// The ring creation error, if any.
    ring: Option<io::Error>,
    guards: Restrictions,
    limits: Limits,
    may_lock: bool,
    /// Receive and send buffer sizes in bytes.
    socket_buffers: Option<(usize, usize)>,
    processors: usize,
    /// CPU quota, in CPUs.
    cpu_quota: usize,
    memory_bytes: Option<u64>,
    clock_source: String,
    clock_sources: String,
    clock_reading_ns: u64,
    is_synchronised: Option<bool>,
}

impl Machine {
    /// Under seccomp, makes only system calls that the process would make anyway: some filters kill on any other.
    fn read(tries_io_uring: bool) -> Machine {
        let guards = guards();
        let processors = system::processors().len();
        let clock = |file: &str| {
            fs::read_to_string(format!("{CLOCK_SOURCES}/{file}_clocksource")).unwrap_or_default()
        };
        Machine {
            limits: system::limits(),
            kernel: system::kernel_release(),
            ring: if tries_io_uring { probe_io_uring().err() } else { None },
            guards,
            may_lock: status("CapEff").is_some_and(|capabilities| capabilities & CAP_IPC_LOCK != 0),
            socket_buffers: udp::granted_buffers().ok(),
            processors,
            cpu_quota: std::thread::available_parallelism().map_or(processors, usize::from),
            memory_bytes: memory_bytes(),
            clock_source: clock("current").trim().to_owned(),
            clock_sources: clock("available"),
            clock_reading_ns: clock_reading_ns(),
            is_synchronised: if guards.is_filtered { None } else { system::is_clock_synchronised() },
        }
    }

    fn findings(&self, needs: &Requirements) -> Vec<Finding> {
        let mut found = Vec::new();
        if needs.cores > 0 {
            found.push(diagnostics::kernel(&self.kernel));
            let io_uring = [
                diagnostics::io_uring(self.ring.as_ref(), self.guards, self.limits),
                diagnostics::locked_memory(self.limits.memlock_bytes, self.may_lock, needs.cores),
            ];
            match needs.backend {
                IoBackend::IoUring => found.extend(io_uring),
                IoBackend::Auto => found.extend(io_uring.map(Finding::with_fallback)),
                IoBackend::Portable | IoBackend::Buffered => {
                    found.push(diagnostics::io_uring_unused(needs.backend))
                }
            }
            found.push(diagnostics::processors(self.processors, self.cpu_quota, needs.processors));
        }
        found.extend(self.socket_buffers.map(|(receive, send)| diagnostics::socket_buffers(receive, send)));
        found.push(diagnostics::open_files(self.limits.files, needs.files_min, needs.files));
        let memory = |bytes| diagnostics::memory(bytes, needs.memory_bytes, needs.memory_settings);
        found.extend(self.memory_bytes.filter(|_| needs.memory_bytes > 0).map(memory));
        let source = &self.clock_source;
        let sources = &self.clock_sources;
        found.push(diagnostics::clock_source(source, sources, self.clock_reading_ns));
        found.push(diagnostics::time_service(self.is_synchronised));
        found
    }
}

/// Settings that may block io_uring for this process.
pub fn guards() -> Restrictions {
    Restrictions {
        disabled: system::io_uring_disabled(),
        is_filtered: status("Seccomp") == Some(SECCOMP_FILTER),
    }
}

/// A numeric field of the process status.
fn status(field: &str) -> Option<u64> {
    status_in(&fs::read_to_string("/proc/self/status").ok()?, field)
}

fn status_in(text: &str, field: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    u64::from_str_radix(value.trim(), 16).ok()
}

fn clock_reading_ns() -> u64 {
    let read = || {
        let begin = Instant::now();
        for _ in 0..CLOCK_READINGS {
            let _ = black_box(Instant::now());
        }
        begin.elapsed() / CLOCK_READINGS
    };
    let best = (0..CLOCK_ROUNDS).map(|_| read()).min().unwrap_or(Duration::ZERO);
    u64::try_from(best.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subjects(needs: &Requirements) -> Vec<&'static str> {
        diagnose(needs).iter().map(|finding| finding.subject).collect()
    }

    #[test]
    fn a_router_skips_node_only_checks() {
        let node = subjects(&Requirements::for_cores(1, 64));
        let router = subjects(&Requirements::default());
        for subject in ["io_uring", "locked memory", "processors"] {
            assert!(node.contains(&subject) && !router.contains(&subject), "{node:?} {router:?}");
        }
        assert!(router.iter().all(|subject| node.contains(subject)) && router.contains(&"open files"));
        assert!(router.contains(&"socket buffers"), "{router:?}");
    }

    #[test]
    fn injected_faults_are_found() {
        let faulty = Machine {
            ring: Some(io::Error::from_raw_os_error(libc::EPERM)),
            guards: Restrictions { disabled: Some(2), is_filtered: false },
            limits: Limits { memlock_bytes: 64 << 10, files: 64 },
            socket_buffers: Some((212_992, 212_992)),
            processors: 4,
            cpu_quota: 2,
            memory_bytes: Some(1 << 30),
            clock_source: "hpet".to_owned(),
            clock_reading_ns: 1500,
            is_synchronised: Some(false),
            kernel: "5.4.0".to_owned(),
            ..Machine::read(true)
        };
        let needs = Requirements { processors: 3, memory_bytes: 2 << 30, ..Requirements::for_cores(3, 64) };
        let found = faulty.findings(&needs);
        assert!(found.iter().all(|finding| finding.fault.is_some()), "{found:?}");
        let fatal: Vec<_> =
            found.iter().filter(|finding| finding.is_fatal()).map(|one| one.subject).collect();
        assert_eq!(fatal, ["io_uring", "locked memory", "open files", "memory"]);
        for backend in [IoBackend::Auto, IoBackend::Portable] {
            let found = faulty.findings(&Requirements { backend, ..needs.clone() });
            assert!(found[1].to_string().contains("use the portable I/O backend"), "{found:?}");
            let fatal = found.iter().filter(|finding| finding.is_fatal()).map(|one| one.subject);
            assert!(fatal.eq(["open files", "memory"]), "{found:?}");
        }
    }

    #[test]
    fn a_field_of_the_status_is_found_by_its_whole_name() {
        let text = "Name:\tx\nSeccomp_filters:\t1\nSeccomp:\t2\nCapEff:\t0000000000004000\n";
        assert_eq!(status_in(text, "Seccomp"), Some(SECCOMP_FILTER));
        assert_eq!(status_in(text, "CapEff"), Some(CAP_IPC_LOCK));
        assert_eq!(status_in(text, "Cap"), None);
        assert!(status("CapEff").is_some());
    }
}
