//! The requesters of one table, and the max-min fair division of its throughput among them.
//!
//! Every requester reports twice per second, so a pass over all of them per report would cost quadratic time. The sum of
//! their demands is kept current instead. That gives exact shares while the table has enough throughput. Otherwise a
//! share is the demand up to a common cap, which is reused for a fixed part of a round of reports.

use crate::local_buckets::AccessKind;
use evenkeel_model::Units;
use evenkeel_model::cold::IndirectSort;
use rustc_hash::FxHashMap;

/// A requester that has not reported for this long loses its share.
const SHARE_TTL_US: u64 = 2_000_000;
/// Expiry and caps are refreshed once 1/N of the requesters have reported. With few requesters, that is every report.
const REFRESHES_PER_ROUND: usize = 8;
/// They are also refreshed after this long, in case most requesters have stopped.
const REFRESH_INTERVAL_US: u64 = 250_000;

/// A worker or core that holds a share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requester {
    pub seen_us: u64,
    /// The settings version it used.
    pub version: u64,
    /// Its demand per second, averaged over the last second.
    pub demands: [Units; 2],
}

impl Requester {
    /// Its demand with a margin, so that growing load is not throttled.
    fn wanted(&self, access: AccessKind) -> i64 {
        let demand = self.demands[access as usize].0;
        demand.saturating_add(demand / 5)
    }

    fn is_live(&self, now_us: u64) -> bool {
        now_us.saturating_sub(self.seen_us) <= SHARE_TTL_US
    }
}

#[derive(Debug, Default)]
pub(super) struct Requesters {
    by_id: FxHashMap<u64, Requester>,
    /// What all of them want, for reads and writes.
    wanted: [i128; 2],
    /// The largest share while throughput is short, if it was computed since the last refresh.
    caps: [Option<i64>; 2],
    reports_since_refresh: usize,
    refreshed_us: u64,
    /// Requesters that all passes have visited.
    #[cfg(test)]
    visits: usize,
}

impl Requesters {
    pub fn get(&self, id: u64, now_us: u64) -> Option<Requester> {
        self.by_id.get(&id).copied().filter(|requester| requester.is_live(now_us))
    }

    /// The number of requesters, as a divisor.
    pub fn count(&self) -> i64 {
        divisor(self.by_id.len())
    }

    /// Records a report.
    pub fn insert(&mut self, id: u64, requester: Requester) {
        let before = self.by_id.insert(id, requester);
        for access in AccessKind::ALL {
            self.wanted[access as usize] += i128::from(requester.wanted(access));
            self.wanted[access as usize] -= before.map_or(0, |before| i128::from(before.wanted(access)));
        }
        self.reports_since_refresh += 1;
    }

    /// Removes expired requesters and discards the caps, if that is due.
    pub fn refresh_if_due(&mut self, now_us: u64) {
        if self.reports_since_refresh < self.by_id.len() / REFRESHES_PER_ROUND
            && now_us.saturating_sub(self.refreshed_us) < REFRESH_INTERVAL_US
        {
            return;
        }
        self.by_id.retain(|_, requester| requester.is_live(now_us));
        self.wanted = AccessKind::ALL.map(|access| self.all_wanted(access).into_iter().map(i128::from).sum());
        self.forget_caps();
        self.reports_since_refresh = 0;
        self.refreshed_us = now_us;
    }

    pub fn forget_caps(&mut self) {
        self.caps = [None; 2];
    }

    /// A requester's max-min fair share of `total`. Any surplus is divided equally.
    pub fn fair_share(&mut self, id: u64, access: AccessKind, total: Units) -> Units {
        let own = self.by_id[&id].wanted(access);
        if let Ok(surplus @ 0..) = i64::try_from(i128::from(total.0) - self.wanted[access as usize]) {
            return Units(own + surplus / self.count());
        }
        let cap = match self.caps[access as usize] {
            Some(cap) => cap,
            None => fair_cap(total.0, self.all_wanted(access)),
        };
        self.caps[access as usize] = Some(cap);
        Units(own.min(cap))
    }

    fn all_wanted(&mut self, access: AccessKind) -> Vec<i64> {
        #[cfg(test)]
        {
            self.visits += self.by_id.len();
        }
        self.by_id.values().map(|requester| requester.wanted(access)).collect()
    }
}

/// The cap at which `demands` add up to `total`, which is less than their sum.
fn fair_cap(total: i64, mut demands: Vec<i64>) -> i64 {
    demands.sort_indirect();
    let mut rest = total;
    for (at, &demand) in demands.iter().enumerate() {
        let part = rest / divisor(demands.len() - at);
        if demand >= part {
            return part;
        }
        rest -= demand;
    }
    unreachable!("the demands exceed the total")
}

fn divisor(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records a report of a demand for reads, and returns the share.
    fn report(requesters: &mut Requesters, id: u64, demand: i64, total: i64, now_us: u64) -> i64 {
        requesters.refresh_if_due(now_us);
        requesters
            .insert(id, Requester { seen_us: now_us, version: 1, demands: [Units(demand), Units::ZERO] });
        requesters.fair_share(id, AccessKind::Read, Units(total)).0
    }

    /// The shares of one round of reports.
    fn round(requesters: &mut Requesters, demands: &[i64], total: i64) -> Vec<i64> {
        (0..).zip(demands).map(|(id, &demand)| report(requesters, id, demand, total, 0)).collect()
    }

    #[test]
    fn no_client_gets_more_than_its_demand_while_another_lacks_quota() {
        let cases: [(i64, &[i64], &[i64]); 6] = [
            (120, &[500], &[120]),
            (120, &[10], &[120]),
            (120, &[10, 500], &[12, 108]),
            (120, &[10, 500, 60], &[12, 54, 54]),
            (120, &[10, 20, 40], &[24, 36, 60]),
            (0, &[10, 0], &[0, 0]),
        ];
        for (total, demands, expected) in cases {
            let mut requesters = Requesters::default();
            round(&mut requesters, demands, total);
            assert_eq!(round(&mut requesters, demands, total), expected, "{total} {demands:?}");
        }
    }

    #[test]
    fn a_round_of_reports_takes_linear_work() {
        for count in [128, 1024] {
            for demand in [0, 1000] {
                let mut requesters = Requesters::default();
                let demands = vec![demand; count];
                let total = 100 * divisor(count);
                round(&mut requesters, &demands, total);
                round(&mut requesters, &demands, total);
                requesters.visits = 0;
                assert_eq!(round(&mut requesters, &demands, total), vec![100; count]);
                assert!(requesters.visits <= 3 * REFRESHES_PER_ROUND * count, "{}", requesters.visits);
            }
        }
    }

    #[test]
    fn the_last_of_many_requesters_gets_everything_once_the_others_expire() {
        let mut requesters = Requesters::default();
        round(&mut requesters, &[1000; 128], 128);
        assert_eq!(report(&mut requesters, 0, 1000, 128, SHARE_TTL_US), 1);
        assert_eq!(report(&mut requesters, 0, 1000, 128, SHARE_TTL_US + REFRESH_INTERVAL_US), 128);
    }
}
