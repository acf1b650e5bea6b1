//! Process resource usage and readiness metrics, sampled on each scrape.

use crate::metric::Metric;
use std::fs;

const READY: Metric =
    Metric::gauge("evenkeel_ready", "1 if the process is ready, else 0; /readyz gives the reason.");
const MEMORY: Metric = Metric::gauge("evenkeel_process_memory_bytes", "Resident memory of the process.");
const PROCESSOR: Metric = Metric::counter(
    "evenkeel_process_cpu_milliseconds_total",
    "CPU time of all threads since the process started.",
);
const FILES: Metric =
    Metric::gauge("evenkeel_process_open_files", "Open file descriptors, including sockets.");

/// Validity of the certificate in the `file` label. Set by the certificate watcher.
pub const CERTIFICATE_EXPIRES: Metric = Metric::gauge(
    "evenkeel_certificate_expires_seconds",
    "Seconds until a certificate of this process expires; negative once it has.",
);

/// The metrics that every process with an admin endpoint has.
pub const PROCESS_METRICS: [Metric; 5] = [READY, MEMORY, PROCESSOR, FILES, CERTIFICATE_EXPIRES];

/// The kernel reports CPU time in hundredths of a second on all supported architectures.
const MILLISECONDS_PER_TICK: u64 = 10;

/// Samples all values before a scrape.
pub fn measure(is_ready: bool) {
    READY.moving(Vec::new()).set(f64::from(u8::from(is_ready)));
    if let Some(bytes) = fs::read_to_string("/proc/self/status").ok().and_then(|text| resident_bytes(&text)) {
        MEMORY.moving(Vec::new()).set(bytes as f64);
    }
    if let Some(ticks) = fs::read_to_string("/proc/self/stat").ok().and_then(|text| processor_ticks(&text)) {
        PROCESSOR.rising(Vec::new()).absolute(ticks * MILLISECONDS_PER_TICK);
    }
    if let Ok(open) = fs::read_dir("/proc/self/fd") {
        // One of them is the directory that is being read.
        FILES.moving(Vec::new()).set(open.count().saturating_sub(1) as f64);
    }
}

/// Memory in use, from `/proc/self/status`.
fn resident_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix(" kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

/// User plus system CPU time, from `/proc/self/stat`.
fn processor_ticks(stat: &str) -> Option<u64> {
    // The second field is the program's name in brackets, and may contain anything.
    let (_, rest) = stat.rsplit_once(')')?;
    let mut times = rest.split_whitespace().skip(11).map(|field| field.parse::<u64>().ok());
    Some(times.next()?? + times.next()??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_s_tables_are_read_whatever_the_program_is_called() {
        let stat = "42 (a) b (c)) S 1 42 42 0 -1 4194560 1000 0 3 0 250 50 0 0 20 0 8 0 12345 1000000 2000";
        assert_eq!(processor_ticks(stat), Some(300));
        assert_eq!(processor_ticks("42 (a"), None);
        assert_eq!(resident_bytes("Name:\tx\nVmRSS:\t    2048 kB\nThreads:\t1\n"), Some(2 << 20));
        assert_eq!(resident_bytes("Name:\tx\n"), None);
        let own = |path| fs::read_to_string(path).unwrap();
        assert!(resident_bytes(&own("/proc/self/status")).is_some_and(|bytes| bytes > 0));
        assert!(processor_ticks(&own("/proc/self/stat")).is_some());
    }
}
