//! Process resource usage and readiness metrics, sampled on each scrape.

use crate::metric::Metric;
use crate::revocations::{LIST_AGE, REVOKED};
use crate::udp_drops;
use std::fs;
use std::time::Duration;

const READY: Metric =
    Metric::gauge("evenkeel_ready", "1 if the process is ready, else 0; /readyz gives the reason.");

/// Validity of the certificate in the `file` label. Set by the certificate watcher.
pub const CERTIFICATE_EXPIRES: Metric = Metric::gauge(
    "evenkeel_certificate_expires_seconds",
    "Seconds until a certificate of this process expires; negative once it has.",
);

/// The warning level of the certificate in the `file` label.
pub(crate) const CERTIFICATE_URGENCY: Metric = Metric::gauge(
    "evenkeel_certificate_urgency",
    "How near a certificate is to expiry, relative to its lifetime: 0 to 3, or 4 once it has expired.",
);

/// The kernel reports times in hundredths of a second on all supported architectures.
const MILLISECONDS_PER_TICK: u64 = 10;

const CPU: &str = "CPU time of all threads since the process started.";
const MEMORY: &str = "Resident memory of the process.";
const DROPS: &str = "Datagrams that the kernel dropped at the UDP sockets of this process, usually because a receive buffer was full.";
const LINES: &str = "Lines of output that were dropped, because their reader was too slow.";
const FILES: &str = "Open file descriptors, including sockets.";

/// Reads one metric's value; `None` omits the metric.
type Read = fn(&ProcessUsage) -> Option<f64>;

/// The standard series of Prometheus' client libraries, and dropped datagrams and lines.
const USAGE: [(Metric, Read); 10] = [
    (Metric::counter("process_cpu_seconds_total", CPU), |usage| Some(usage.cpu_ms as f64 / 1000.0)),
    (Metric::gauge("process_resident_memory_bytes", MEMORY), |usage| Some(usage.resident_bytes as f64)),
    (Metric::gauge("process_virtual_memory_bytes", "Virtual memory of the process."), |usage| {
        Some(usage.virtual_bytes as f64)
    }),
    (
        Metric::gauge("process_virtual_memory_max_bytes", "Limit on virtual memory; 2^64 if unlimited."),
        |_| soft_limit("Max address space"),
    ),
    (Metric::gauge("process_open_fds", FILES), |_| open_files()),
    (Metric::gauge("process_max_fds", "Limit on open file descriptors."), |_| soft_limit("Max open files")),
    (Metric::gauge("process_threads", "Threads of the process."), |usage| Some(usage.threads as f64)),
    (
        Metric::gauge("process_start_time_seconds", "Start of the process, in seconds since the Unix epoch."),
        start_time,
    ),
    (Metric::counter("evenkeel_udp_receive_drops_total", DROPS), |_| Some(udp_drops::count()? as f64)),
    (Metric::counter("evenkeel_log_lines_dropped_total", LINES), |_| {
        Some(crate::output::dropped_count() as f64)
    }),
];

/// The metrics that every process with an admin endpoint has.
pub fn process_metrics() -> impl Iterator<Item = Metric> {
    [READY, CERTIFICATE_EXPIRES, CERTIFICATE_URGENCY, REVOKED, LIST_AGE]
        .into_iter()
        .chain(USAGE.map(|(metric, _)| metric))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    /// User and system CPU time of all threads.
    pub cpu_ms: u64,
    pub resident_bytes: u64,
    virtual_bytes: u64,
    threads: u64,
    /// The start of the process, since the machine booted.
    started_ms: u64,
}

impl ProcessUsage {
    /// Reads it from `/proc`; `None` if that is unavailable.
    pub fn read() -> Option<ProcessUsage> {
        ProcessUsage::parse(&read("/proc/self/stat")?, &read("/proc/self/status")?)
    }

    fn parse(stat: &str, status: &str) -> Option<ProcessUsage> {
        // Fields are numbered as in proc(5). The second is the program's name in brackets, and may contain anything.
        let (_, rest) = stat.rsplit_once(')')?;
        let field = |number: usize| rest.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
        Some(ProcessUsage {
            cpu_ms: (field(14)? + field(15)?) * MILLISECONDS_PER_TICK,
            resident_bytes: number_after(status, "VmRSS:")? * 1024,
            virtual_bytes: field(23)?,
            threads: field(20)?,
            started_ms: field(22)? * MILLISECONDS_PER_TICK,
        })
    }
}

/// Samples all values and renders them as Prometheus text. The `metrics` facade has no fractional counters.
pub fn render(is_ready: bool) -> String {
    let usage = ProcessUsage::read();
    let values = USAGE.into_iter().filter_map(|(metric, read)| Some((metric, read(&usage?)?)));
    let values = values.chain([(READY, f64::from(u8::from(is_ready)))]);
    values.fold(String::new(), |text, (metric, value)| {
        format!("{text}{}{} {value}\n", metric.header(), metric.name)
    })
}

fn open_files() -> Option<f64> {
    // One of them is the directory that is being read.
    Some(fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1) as f64)
}

fn soft_limit(name: &str) -> Option<f64> {
    Some(number_after(&read("/proc/self/limits")?, name)? as f64)
}

fn start_time(usage: &ProcessUsage) -> Option<f64> {
    let boot_ms = number_after(&read("/proc/stat")?, "btime")? * 1000;
    Some((boot_ms + usage.started_ms) as f64 / 1000.0)
}

fn read(path: &str) -> Option<String> {
    fs::read_to_string(path).ok()
}

/// The first value on the line that starts with `prefix`.
fn number_after(text: &str, prefix: &str) -> Option<u64> {
    match text.lines().find_map(|line| line.strip_prefix(prefix))?.split_whitespace().next()? {
        "unlimited" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

/// The CPU time of the calling thread.
pub fn thread_cpu_time() -> Option<Duration> {
    let usage = ProcessUsage::parse(&read("/proc/thread-self/stat")?, &read("/proc/thread-self/status")?)?;
    Some(Duration::from_millis(usage.cpu_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_parsed_whatever_the_program_is_called() {
        let stat = "42 (a) b (c)) S 1 42 42 0 -1 4194560 1000 0 3 0 250 50 0 0 20 0 8 0 12345 1000000 2000";
        let status = "Name:\tx\nVmRSS:\t    2048 kB\nThreads:\t8\n";
        let expected = ProcessUsage {
            cpu_ms: 3000,
            resident_bytes: 2 << 20,
            virtual_bytes: 1_000_000,
            threads: 8,
            started_ms: 123_450,
        };
        assert_eq!(ProcessUsage::parse(stat, status), Some(expected));
        assert_eq!(ProcessUsage::parse("42 (a", status), None);
        assert_eq!(ProcessUsage::parse(stat, "Name:\tx\n"), None);
    }

    #[test]
    fn every_series_is_available_for_this_process() {
        assert!(ProcessUsage::read().is_some_and(|usage| usage.resident_bytes > 0));
        let text = render(true);
        for (Metric { name, .. }, _) in USAGE {
            assert!(text.contains(&format!("\n{name} ")), "{name}\n{text}");
        }
    }
}
