//! Limits each metadata server to 5/3 of an even share of one client's look-ups.
//!
//! Each server has a token bucket whose clock is the count of look-ups. Those that a preferred server cannot take go to
//! the servers in rotation, in runs, so that they still share messages. Concurrent callers may lose an update, which
//! only blurs the limit.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

/// The tokens that every look-up adds to all buckets.
const REFILL: u64 = 5;
/// The tokens that it takes from its server's bucket, per server in the list.
const COST: u64 = 3;
/// The look-ups that a bucket holds for the rotation. It holds as many again for callers that prefer its server.
const BURST: u64 = 16;
/// The longest run of the rotation.
const RUN: usize = 32;

/// The buckets of a list of servers.
#[derive(Default)]
pub(crate) struct Balancer {
    clock: AtomicU64,
    /// When each bucket is full again.
    full_at: Vec<AtomicU64>,
    /// The position in the rotation, which has [`RUN`] steps per server.
    turn: AtomicUsize,
}

impl Balancer {
    pub(crate) fn new(servers: usize) -> Balancer {
        Balancer { full_at: (0..servers).map(|_| AtomicU64::new(0)).collect(), ..Balancer::default() }
    }

    /// The server for the next look-up; `None` if all healthy ones have exceeded their share.
    pub(crate) fn pick(&self, preferred: Option<usize>, is_healthy: impl Fn(usize) -> bool) -> Option<usize> {
        let now = self.clock.fetch_add(REFILL, Relaxed);
        let count = self.full_at.len();
        let cost = COST * count as u64;
        let take = |server: usize, burst: u64| {
            let full_at = self.full_at[server].load(Relaxed).max(now) + cost;
            let is_taken = full_at <= now + burst * cost && is_healthy(server);
            if is_taken {
                self.full_at[server].store(full_at, Relaxed);
            }
            is_taken
        };
        preferred.filter(|&server| take(server, 2 * BURST)).or_else(|| {
            let turn = self.turn.load(Relaxed);
            let current = turn / RUN;
            let next = (current..count).chain(0..current).find(|&server| take(server, BURST))?;
            self.turn.store(1 + if next == current { turn } else { next * RUN }, Relaxed);
            Some(next)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: usize = 200;

    #[test]
    fn no_server_gets_twice_its_share_and_lookups_stay_in_runs() {
        for (servers, preferred) in [(3, None), (3, Some(1)), (30, None), (30, Some(1))] {
            let balancer = Balancer::new(servers);
            let mut picks: Vec<usize> =
                (0..servers * SHARE).map(|_| balancer.pick(preferred, |_| true).unwrap()).collect();
            for server in 0..servers {
                let count = picks.iter().filter(|&&pick| pick == server).count();
                assert!((SHARE / 4..2 * SHARE).contains(&count), "{count} of {servers} x {SHARE}");
            }
            picks.retain(|&pick| Some(pick) != preferred);
            picks.dedup();
            assert!(picks.len() <= servers * SHARE / BURST as usize);
        }
    }

    #[test]
    fn even_preferences_are_all_met_and_failed_servers_are_skipped() {
        let balancer = Balancer::new(3);
        assert!((0..SHARE).all(|at| balancer.pick(Some(at % 3), |_| true) == Some(at % 3)));
        assert!((0..SHARE).all(|_| matches!(balancer.pick(Some(0), |server| server != 0), Some(1 | 2))));
        assert_eq!(Balancer::default().pick(None, |_| true), None);
    }
}
