//! Starts processes with the library in `slow_clock.rs`.

use crate::cost::probe::{memory_file, shared_path};
use std::fs::File;
use std::io;
use std::process::Command;
use std::time::UNIX_EPOCH;

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/slow_clock.so"));

/// A clock that has run slowly since it was started, and that several processes share.
pub struct SlowClock {
    library: File,
    origin_ns: u128,
}

impl SlowClock {
    pub fn start() -> io::Result<SlowClock> {
        let origin_ns = UNIX_EPOCH.elapsed().map_err(io::Error::other)?.as_nanos();
        Ok(SlowClock { library: memory_file(LIBRARY)?, origin_ns })
    }

    pub fn apply(&self, mut command: Command) -> Command {
        command.env("LD_PRELOAD", shared_path(&self.library));
        command.env("COST_CLOCK_ORIGIN", self.origin_ns.to_string());
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_sees_a_twentieth_of_the_time_since_the_origin() {
        const HOUR_SECONDS: u64 = 3600;
        let mut clock = SlowClock::start().unwrap();
        clock.origin_ns -= u128::from(20 * HOUR_SECONDS) * 1_000_000_000;
        let output = clock.apply(Command::new("date")).arg("+%s").output().unwrap();
        let seen: u64 = String::from_utf8_lossy(&output.stdout).trim().parse().unwrap();
        let since_origin = seen - (clock.origin_ns / 1_000_000_000) as u64;
        assert!((HOUR_SECONDS..HOUR_SECONDS + 60).contains(&since_origin), "{since_origin} s");
    }
}
