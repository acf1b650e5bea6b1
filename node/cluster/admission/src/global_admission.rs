//! Global admission control: divides each table's throughput among the routers and cores that serve it.
//!
//! Static shares would go unused at one requester while another throttles. Each therefore reports its demand twice per
//! second and receives a matching share.
//!
//! Up to five minutes of unused throughput accumulate as burst capacity, granted later on top of the limit. All usage
//! is charged to that balance, which can go negative, so long-run usage equals the limit. The state is soft: a new
//! instance adopts the current shares and starts without burst capacity.

mod requesters;

use crate::bucket::Bucket;
use crate::local_buckets::{AccessKind, FORMER_DEBT_US, TABLES_PER_REQUEST_MAX};
use evenkeel_model::catalogue::Rates;
use evenkeel_model::units::Usage;
use evenkeel_model::{TableId, Units};
use evenkeel_wire::message::{Shares, TableShare, TableUse, TakeShares};
use requesters::{Requester, Requesters};
use rustc_hash::FxHashMap;

const SECOND_US: u64 = 1_000_000;
/// Maximum burst capacity, as time at the limit.
const BURST_US: u64 = 300 * SECOND_US;
/// Seconds in which burst capacity is granted or debt repaid, at the initial rate.
const BURST_SPENT_IN_S: i64 = 2;
/// How long a new instance only collects reports. By then every requester has reported.
const WARM_UP_US: u64 = SECOND_US;
/// The period that a requester's first report is assumed to cover.
const FIRST_SPAN_US: u64 = SECOND_US / 2;
/// Tables without requests for a day are evicted, with their burst capacity.
const DAY_US: u64 = 24 * 60 * 60 * SECOND_US;

/// The admission state of all tables. Times are monotonic microseconds.
#[derive(Debug)]
pub struct GlobalAdmission {
    since_us: u64,
    swept_us: u64,
    tables: FxHashMap<TableId, TableAccount>,
}

/// The admission state of one table.
#[derive(Debug)]
struct TableAccount {
    /// The version of the settings that the limit is from.
    version: u64,
    limit: Rates,
    /// Burst capacity for reads and writes; negative after overuse.
    savings: [Bucket; 2],
    requesters: Requesters,
    seen_us: u64,
}

impl GlobalAdmission {
    pub fn new(now_us: u64) -> GlobalAdmission {
        GlobalAdmission { since_us: now_us, swept_us: now_us, tables: FxHashMap::default() }
    }

    /// Records a requester's usage and returns its next shares. `limited_us` returns how long a table has had its
    /// limit: a table not seen before counts as unused for that time.
    pub fn grant(
        &mut self,
        query: &TakeShares,
        limited_us: impl Fn(&TableUse) -> u64,
        now_us: u64,
    ) -> Shares {
        self.evict_tables(now_us);
        let here_us = now_us.saturating_sub(self.since_us);
        let is_warming = here_us < WARM_UP_US;
        let unused_us = |report: &TableUse| if is_warming { 0 } else { limited_us(report).min(here_us) };
        let grant = |report: &TableUse| {
            let account = self.tables.entry(report.table);
            let account = account.or_insert_with(|| TableAccount::new(report, unused_us(report), now_us));
            account.renew(report, now_us);
            account.record(query.asker, report, is_warming, now_us);
            let share = if is_warming { report.share } else { account.share(query.asker, report) };
            TableShare { table: report.table, share }
        };
        Shares { tables: query.tables.iter().take(TABLES_PER_REQUEST_MAX).map(grant).collect() }
    }

    fn evict_tables(&mut self, now_us: u64) {
        if now_us.saturating_sub(self.swept_us) >= DAY_US {
            self.swept_us = now_us;
            self.tables.retain(|_, account| now_us.saturating_sub(account.seen_us) < DAY_US);
        }
    }
}

impl TableAccount {
    /// Creates the account of a table that has been idle for `unused_us`.
    fn new(report: &TableUse, unused_us: u64, now_us: u64) -> TableAccount {
        let savings = AccessKind::ALL.map(|access| {
            let limit = access.rate(report.limit).unwrap_or(Units::ZERO);
            let mut savings = Bucket::full(limit, limit.in_span(BURST_US), now_us);
            savings.settle(savings.level() - limit.in_span(unused_us.min(BURST_US)));
            savings
        });
        let version = report.version;
        let limit = report.limit;
        TableAccount { version, limit, savings, requesters: Requesters::default(), seen_us: now_us }
    }

    /// Applies the limit from newer settings.
    fn renew(&mut self, report: &TableUse, now_us: u64) {
        if report.version <= self.version {
            return;
        }
        (self.version, self.limit) = (report.version, report.limit);
        self.requesters.forget_caps();
        for access in AccessKind::ALL {
            let limit = access.rate(report.limit).unwrap_or(Units::ZERO);
            let savings = &mut self.savings[access as usize];
            savings.change(limit, limit.in_span(BURST_US), now_us);
            savings.forgive(FORMER_DEBT_US);
        }
    }

    /// Records what a requester has admitted and throttled.
    fn record(&mut self, requester: u64, report: &TableUse, is_warming: bool, now_us: u64) {
        self.seen_us = now_us;
        self.requesters.refresh_if_due(now_us);
        let before = self.requesters.get(requester, now_us);
        let demands = AccessKind::ALL.map(|access| {
            let used = access.part(report.used);
            let refused = access.part(report.refused);
            let limit = access.rate(self.limit).unwrap_or(Units::ZERO);
            let savings = &mut self.savings[access as usize];
            savings.fill(now_us);
            savings.settle(match before {
                _ if is_warming => Units::ZERO,
                Some(before) if before.version == self.version => used,
                // Each new requester had the full limit, and others may have had a higher one. Cap their combined debt
                // at one second.
                _ => used.min(savings.level() + limit).max(Units::ZERO),
            });
            demand(
                before.map(|before| (before.demands[access as usize], before.seen_us)),
                used + refused,
                now_us,
            )
        });
        self.requesters.insert(requester, Requester { seen_us: now_us, version: report.version, demands });
    }

    /// The next share of a requester that has just reported.
    fn share(&mut self, requester: u64, report: &TableUse) -> Usage {
        let [reads, writes] = AccessKind::ALL.map(|access| match access.rate(self.limit) {
            None => access.part(report.share),
            Some(limit) => {
                let total = limit + Units(self.savings[access as usize].level().0 / BURST_SPENT_IN_S);
                let fair = self.requesters.fair_share(requester, access, total.max(Units::ZERO));
                // A reserve for load that suddenly shifts between requesters.
                fair + Units(limit.0 / 10 / self.requesters.count())
            }
        });
        Usage { reads, writes }
    }
}

/// Estimates a requester's demand per second from the previous estimate and its demand since the last report.
fn demand(before: Option<(Units, u64)>, wanted: Units, now_us: u64) -> Units {
    let Some((former, seen_us)) = before else { return per_second(wanted, FIRST_SPAN_US) };
    let span_us = now_us.saturating_sub(seen_us);
    former - former.in_span(span_us.min(SECOND_US)) + per_second(wanted, span_us.max(SECOND_US))
}

fn per_second(units: Units, span_us: u64) -> Units {
    let rate = i128::from(units.0.max(0)) * i128::from(SECOND_US) / i128::from(span_us);
    Units(i64::try_from(rate).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_demand_estimate_converges_within_about_a_second() {
        let wanted = |units| Units::whole(units);
        let first = demand(None, wanted(50), 0);
        assert_eq!(first, wanted(100), "in half a second");
        let second = demand(Some((first, 0)), wanted(0), SECOND_US / 2);
        assert_eq!(second, wanted(50));
        assert_eq!(
            demand(Some((second, 0)), wanted(300), 3 * SECOND_US),
            wanted(100),
            "the report came late"
        );
        assert_eq!(demand(Some((second, 0)), wanted(20), SECOND_US), wanted(20));
    }
}
