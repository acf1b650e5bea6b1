//! Starts processes with the library in `slow_clock.rs`.

use crate::cost::probe::{memory_file, shared_path};
use rustix::time::{ClockId, clock_gettime};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::process::Command;

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/slow_clock.so"));
/// A higher factor would lengthen the startup, which waits for elections.
pub const STARTUP_SLOWDOWN: u32 = 10;
/// At this factor, most rounds have no periodic work.
pub const COUNTING_SLOWDOWN: u32 = 150;
/// The change of rate is announced this early, so that no process sees its clock go back.
const NOTICE_NS: i64 = 100_000_000;
/// The offset of `counting_ns` in the library's `Schedule`.
const COUNTING_OFFSET: u64 = 24;

/// A clock that has run slowly since it was started, and that several processes share.
pub struct SlowClock {
    library: File,
    schedule: File,
}

fn monotonic_ns() -> i64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

impl SlowClock {
    pub fn start() -> io::Result<SlowClock> {
        SlowClock::started_at(monotonic_ns())
    }

    fn started_at(startup_ns: i64) -> io::Result<SlowClock> {
        let schedule = [STARTUP_SLOWDOWN.into(), COUNTING_SLOWDOWN.into(), startup_ns, i64::MAX];
        let schedule = memory_file(schedule.map(i64::to_ne_bytes).as_flattened())?;
        Ok(SlowClock { library: memory_file(LIBRARY)?, schedule })
    }

    /// Ends the startup, and slows the clock to [`COUNTING_SLOWDOWN`].
    pub fn begin_counting(&self) -> io::Result<()> {
        self.begin_counting_at(monotonic_ns() + NOTICE_NS)
    }

    fn begin_counting_at(&self, counting_ns: i64) -> io::Result<()> {
        self.schedule.write_all_at(&counting_ns.to_ne_bytes(), COUNTING_OFFSET)
    }

    pub fn apply(&self, mut command: Command) -> Command {
        command.env("LD_PRELOAD", shared_path(&self.library));
        command.env("COST_CLOCK", shared_path(&self.schedule));
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    #[test]
    fn a_process_sees_each_phase_at_its_own_rate() {
        const HOUR_NS: i64 = 3600 * 1_000_000_000;
        let hours_behind = |clock: &SlowClock| {
            let output = clock.apply(Command::new("date")).arg("+%s").output().unwrap();
            let seen: u64 = String::from_utf8_lossy(&output.stdout).trim().parse().unwrap();
            ((UNIX_EPOCH.elapsed().unwrap().as_secs() - seen) as f64 / 3600.0).round()
        };
        let now_ns = monotonic_ns();
        let clock = SlowClock::started_at(now_ns - 400 * HOUR_NS).unwrap();
        assert_eq!(hours_behind(&clock), 400.0 - 40.0);
        clock.begin_counting_at(now_ns - 300 * HOUR_NS).unwrap();
        assert_eq!(hours_behind(&clock), (100.0 - 10.0) + (300.0 - 2.0));
    }
}
