//! Liveness heartbeats of worker threads: a node's shards, a router's workers. A stalled thread serves none of its
//! connections and does not recover.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A thread without a heartbeat for this long is stalled. Each beats every few seconds regardless of load.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Each thread's last heartbeat.
#[derive(Debug)]
pub struct Liveness {
    /// The threads' name in messages.
    name: &'static str,
    beats: Mutex<Vec<Instant>>,
}

impl Liveness {
    /// Tracks `threads` threads, each with an initial heartbeat at `now`.
    pub fn new(name: &'static str, threads: usize, now: Instant) -> Liveness {
        Liveness { name, beats: Mutex::new(vec![now; threads]) }
    }

    pub fn beat(&self, thread: usize, now: Instant) {
        self.beats.lock().unwrap_or_else(PoisonError::into_inner)[thread] = now;
    }

    /// Checks that no thread is stalled.
    ///
    /// # Errors
    /// Which one is stalled, and for how long.
    pub fn check_live(&self, now: Instant) -> Result<(), String> {
        let beats = self.beats.lock().unwrap_or_else(PoisonError::into_inner);
        let still = beats.iter().map(|beat| now.saturating_duration_since(*beat)).enumerate();
        match still.max_by_key(|(_, still)| *still).filter(|(_, still)| *still > STALL_TIMEOUT) {
            Some((thread, still)) => {
                Err(format!("{} {thread} has been stalled for {} seconds", self.name, still.as_secs()))
            }
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_without_recent_heartbeats_is_stalled() {
        let now = Instant::now();
        let pulse = Liveness::new("shard", 2, now);
        let later = now + Duration::from_secs(45);
        pulse.beat(1, now + Duration::from_secs(40));
        assert_eq!(pulse.check_live(now + STALL_TIMEOUT), Ok(()));
        assert_eq!(pulse.check_live(later).unwrap_err(), "shard 0 has been stalled for 45 seconds");
        pulse.beat(0, later);
        assert_eq!(pulse.check_live(later), Ok(()));
    }
}
