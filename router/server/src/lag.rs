//! Finds the clients that hold memory while they send or read too slowly.
//!
//! A slow client harms no other until memory is short, so only then is it cut off. Progress is measured per stream and
//! against a rate: neither pings, nor other streams, nor a trickle of bytes keep a stream's memory.

use crate::account::Account;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// How often a transfer that waits for its client checks its limits.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// At this rate a page of 1 MiB is read before a request that waits for its memory times out.
pub const STREAM_BYTES_PER_SECOND_MIN: u64 = 256 * 1024;
const LAG_MAX: Duration = Duration::from_secs(1);

/// How far a client is behind a rate.
pub struct Lag {
    bytes_per_second: u64,
    behind: Duration,
}

/// Watches a response that waits for its client.
pub struct ResponseWatch {
    account: Rc<Account>,
    unread_timeout: Duration,
    lag: Lag,
    checked: Instant,
    progressed: Instant,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Continue,
    /// It lags, and others need its memory.
    Yield,
    /// The client has read nothing of it for the timeout.
    Unread,
}

impl Lag {
    pub fn new(bytes_per_second: u64) -> Lag {
        Lag { bytes_per_second, behind: Duration::ZERO }
    }

    /// Records the bytes of one check interval. Earlier speed earns no pause.
    pub fn record(&mut self, waited: Duration, bytes: usize) {
        // A check that comes much too late shows a busy worker, not a slow client.
        let waited = waited.min(2 * CHECK_INTERVAL);
        let earned = Duration::from_micros(bytes as u64 * 1_000_000 / self.bytes_per_second);
        self.behind = (self.behind + waited).saturating_sub(earned);
    }

    pub fn is_excessive(&self) -> bool {
        self.behind > LAG_MAX
    }
}

impl ResponseWatch {
    pub fn new(account: &Rc<Account>, unread_timeout: Duration) -> ResponseWatch {
        let now = Instant::now();
        let lag = Lag::new(STREAM_BYTES_PER_SECOND_MIN);
        ResponseWatch { account: account.clone(), unread_timeout, lag, checked: now, progressed: now }
    }

    pub fn next_check(&self) -> Instant {
        self.checked + CHECK_INTERVAL
    }

    /// Records the bytes that were sent since the last check.
    pub fn check(&mut self, sent_bytes: usize) -> Verdict {
        let now = Instant::now();
        let lagged = u32::from(self.lag.is_excessive());
        self.lag.record(now - self.checked, sent_bytes);
        let lags = self.lag.is_excessive();
        self.account.lagging_responses.update(|count| count - lagged + u32::from(lags));
        self.checked = now;
        if sent_bytes > 0 {
            self.progressed = now;
        }
        let account = &self.account;
        if now - self.progressed >= self.unread_timeout {
            Verdict::Unread
        } else if lags && (account.must_yield() || account.memory.responses.must_yield(account.id)) {
            Verdict::Yield
        } else {
            Verdict::Continue
        }
    }
}

impl Drop for ResponseWatch {
    fn drop(&mut self) {
        self.account.lagging_responses.update(|count| count - u32::from(self.lag.is_excessive()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryBudget;
    use crate::memory::tests::poll_now;
    use tokio::time::sleep_until;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// Reads at a rate for at most a minute. Returns the last verdict, and its second.
    async fn read(account: &Rc<Account>, bytes_per_check: usize) -> (Verdict, u64) {
        let began = Instant::now();
        let mut watch = ResponseWatch::new(account, TIMEOUT);
        loop {
            sleep_until(watch.next_check()).await;
            let verdict = watch.check(bytes_per_check);
            if verdict != Verdict::Continue || began.elapsed() >= 2 * TIMEOUT {
                return (verdict, began.elapsed().as_secs());
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_trickle_keeps_its_memory_only_until_another_connection_waits() {
        let account = Account::new(1, MemoryBudget::new(0, 1000));
        let pool = &account.memory.responses;
        let held = pool.permit_for(1, 1000);
        assert!(held.try_grow_to(1000));
        let own = pool.permit_for(1, 100);
        assert_eq!(poll_now(own.grow_to(100)), None);
        assert_eq!(read(&account, 0).await, (Verdict::Unread, 30));
        assert_eq!(read(&account, 1).await, (Verdict::Continue, 60));
        let other = pool.permit_for(2, 100);
        assert_eq!(poll_now(other.grow_to(100)), None);
        assert_eq!(read(&account, 1000).await, (Verdict::Yield, 1));
        assert_eq!(read(&account, 100_000).await, (Verdict::Continue, 60));
        assert_eq!(account.lagging_responses.get(), 0);
    }

    #[test]
    fn earlier_speed_earns_no_pause_and_one_late_check_is_no_lag() {
        let mut lag = Lag::new(1 << 20);
        lag.record(CHECK_INTERVAL, 15 << 20);
        lag.record(10 * LAG_MAX, 0);
        assert!(!lag.is_excessive());
        for _ in 0..3 {
            lag.record(CHECK_INTERVAL, 1000);
        }
        assert!(lag.is_excessive());
    }
}
