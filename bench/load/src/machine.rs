//! The kernel's counters in `/proc`, and background CPU load during a measurement.
//!
//! Compares the kernel's machine-wide and per-process CPU counters, both in ticks of about 10 ms. Steal time counts as
//! background load.

use serde::{Deserialize, Serialize};
use std::fs;
use std::time::Duration;

/// The tick rate of CPU times reported to user space, on every architecture.
pub const TICKS_PER_SECOND: f64 = 100.0;

/// A sample of the CPU counters.
#[derive(Clone, Copy, Debug)]
pub struct CpuSample {
    machine_busy: u64,
    machine_all: u64,
    own: u64,
}

/// CPU time between two samples, summed over all CPUs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CpuTime {
    /// Time used by all processes.
    pub taken: Duration,
    /// Time available.
    pub all: Duration,
}

/// CPU utilization between two samples, in percent of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct CpuUsage {
    /// What this process used.
    pub own_percent: f64,
    /// What everything else used.
    pub others_percent: f64,
}

/// Samples the counters; `None` if they are unavailable.
pub fn now() -> Option<CpuSample> {
    let (machine_busy, machine_all) = machine(&fs::read_to_string("/proc/stat").ok()?)?;
    let own = process_ticks(&fs::read_to_string("/proc/self/stat").ok()?)?;
    Some(CpuSample { machine_busy, machine_all, own })
}

impl CpuSample {
    /// Utilization since this sample; `None` if no tick has elapsed.
    pub fn until_now(self) -> Option<CpuUsage> {
        now().and_then(|end| self.until(end))
    }

    /// CPU time since an earlier sample.
    pub fn since(self, earlier: CpuSample) -> CpuTime {
        let time =
            |now: u64, then: u64| Duration::from_secs_f64(now.saturating_sub(then) as f64 / TICKS_PER_SECOND);
        CpuTime {
            taken: time(self.machine_busy, earlier.machine_busy),
            all: time(self.machine_all, earlier.machine_all),
        }
    }

    fn until(self, end: CpuSample) -> Option<CpuUsage> {
        let all = end.machine_all.checked_sub(self.machine_all).filter(|all| *all > 0)?;
        let own = end.own.saturating_sub(self.own);
        let others = end.machine_busy.saturating_sub(self.machine_busy).saturating_sub(own);
        let percent = |ticks: u64| (100.0 * ticks as f64 / all as f64).min(100.0);
        Some(CpuUsage { own_percent: percent(own), others_percent: percent(others) })
    }
}

/// Busy and total ticks, from the aggregate `cpu` line.
fn machine(stat: &str) -> Option<(u64, u64)> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    // user nice system idle iowait irq softirq steal; the guest fields that follow are included in user.
    let ticks: Vec<u64> = line.split_whitespace().take(8).map(str::parse).collect::<Result<_, _>>().ok()?;
    let all: u64 = ticks.iter().sum();
    let idle = ticks.get(3)? + ticks.get(4)?;
    Some((all - idle, all))
}

/// Ticks in user and kernel mode of a process with all its threads, from its `stat`.
pub fn process_ticks(stat: &str) -> Option<u64> {
    // The name in parentheses can contain anything, so count fields after it.
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let field = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(field(11)? + field(12)?)
}

/// A field of a file under `/proc`, such as `VmHWM` of `self/status`, in bytes.
pub fn proc_bytes(file: &str, name: &str) -> Option<u64> {
    bytes_field(&fs::read_to_string(format!("/proc/{file}")).ok()?, name)
}

fn bytes_field(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?.trim();
    let (number, unit) = value.strip_suffix(" kB").map_or((value, 1), |kib| (kib, 1024));
    Some(number.parse::<u64>().ok()? * unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_time_is_taken_from_the_machines_busy_time() {
        let stat = "cpu  100 0 50 800 50 0 10 5 70 0\ncpu0 1 2 3\n";
        assert_eq!(machine(stat), Some((165, 1015)));
        let own = "77 (a ) name) S 1 2 3 4 5 6 7 8 9 10 30 12 13 14 15";
        assert_eq!(process_ticks(own), Some(42));
        let start = CpuSample { machine_busy: 100, machine_all: 1000, own: 10 };
        let end = CpuSample { machine_busy: 180, machine_all: 1200, own: 50 };
        assert_eq!(start.until(end), Some(CpuUsage { own_percent: 20.0, others_percent: 20.0 }));
        assert_eq!(start.until(start), None);
        let spent = CpuTime { taken: Duration::from_millis(800), all: Duration::from_secs(2) };
        assert_eq!(end.since(start), spent);
    }

    #[test]
    fn this_kernel_shows_its_counters() {
        assert!(now().is_some());
        let fields = ["a", "ab", "b"].map(|name| bytes_field("ab:\t  2 kB\na: 7\n", name));
        assert_eq!(fields, [Some(7), Some(2048), None]);
    }
}
