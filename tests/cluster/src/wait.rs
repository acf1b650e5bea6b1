//! Waiting for conditions, with one timeout that only detects hangs.
//!
//! A time limit that is itself the behaviour under test belongs in that test. The macros expand to plain loops, so no
//! future or closure is instantiated per call.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// Far more than any step takes on a busy machine.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(240);
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Polls in async code until a condition holds. Panics with the condition after [`HANG_TIMEOUT`].
///
/// `until!(state = probe, condition)` also shows the last state on a timeout, and returns the one that matched.
#[macro_export]
macro_rules! until {
    ($($arguments:tt)+) => { $crate::poll!(|pause| ::tokio::time::sleep(pause).await; $($arguments)+) };
}

/// The same as [`until!`], but blocks the thread.
#[macro_export]
macro_rules! block_until {
    ($($arguments:tt)+) => { $crate::poll!(|pause| ::std::thread::sleep(pause); $($arguments)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! poll {
    (|$pause:ident| $sleep:expr; $state:ident = $probe:expr, $condition:expr) => {{
        let mut wait = $crate::wait::Wait::new(stringify!($condition));
        loop {
            let $state = $probe;
            if $condition {
                break $state;
            }
            let $pause = wait.next_pause(&$state);
            $sleep;
        }
    }};
    (|$pause:ident| $sleep:expr; $condition:expr) => {{
        $crate::poll!(|$pause| $sleep; state = false, $condition);
    }};
}

/// The timeout and backoff of one wait, for loops that do not fit [`until!`].
pub struct Wait<'a> {
    what: &'a str,
    began: Instant,
    attempt_began: Instant,
}

impl Wait<'_> {
    /// Starts the clock. `what` completes "waiting until".
    pub fn new(what: &str) -> Wait<'_> {
        Wait { what, began: Instant::now(), attempt_began: Instant::now() }
    }

    /// Panics after [`HANG_TIMEOUT`]. Loops that generate load call only this.
    #[track_caller]
    pub fn check(&self, state: &dyn Debug) {
        if self.began.elapsed() >= HANG_TIMEOUT {
            let state = format!("{state:?}");
            panic!("timed out waiting until {}; last state: {state:.10000}", self.what);
        }
    }

    /// Checks the timeout, and returns the pause before the next attempt. It grows with the time waited and with the
    /// duration of the last attempt, which may have started a process.
    #[track_caller]
    pub fn next_pause(&mut self, state: &dyn Debug) -> Duration {
        self.check(state);
        let pause = (self.began.elapsed() / 10).max(self.attempt_began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX);
        self.attempt_began = Instant::now() + pause;
        pause
    }

    /// Checks the timeout, and sleeps until the next attempt.
    #[track_caller]
    pub fn pause(&mut self, state: &dyn Debug) -> tokio::time::Sleep {
        tokio::time::sleep(self.next_pause(state))
    }
}
