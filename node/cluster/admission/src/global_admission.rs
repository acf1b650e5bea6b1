//! Global admission control: divides each table's throughput among the routers and cores that serve it.
//!
//! Static shares would go unused at one requester while another throttles. Each therefore reports its demand twice per
//! second and receives a matching share.
//!
//! Up to five minutes of unused throughput accumulate as burst capacity, granted later on top of the limit. All usage
//! is charged to that balance, which can go negative, so long-run usage equals the limit. The state is soft: a new
//! instance adopts the current shares and starts without burst capacity.

use crate::bucket::Bucket;
use crate::local_buckets::{AccessKind, FORMER_DEBT_US, TABLES_PER_REQUEST_MAX};
use evenkeel_model::catalogue::Rates;
use evenkeel_model::units::Usage;
use evenkeel_model::{TableId, Units};
use evenkeel_wire::message::{Shares, TableShare, TableUse, TakeShares};
use rustc_hash::FxHashMap;

const SECOND_US: u64 = 1_000_000;
/// Maximum burst capacity, as time at the limit.
const SAVED_US: u64 = 300 * SECOND_US;
/// Seconds in which burst capacity is granted or debt repaid, at the initial rate.
const SAVINGS_SPENT_IN_S: i64 = 2;
/// How long a new instance only collects reports. By then every requester has reported.
const LISTENING_US: u64 = SECOND_US;
/// A requester that has not reported for this long loses its share.
const SILENCE_US: u64 = 2 * SECOND_US;
/// The period that a requester's first report is assumed to cover.
const FIRST_SPAN_US: u64 = SECOND_US / 2;
/// Tables without requests for a day are evicted, with their burst capacity.
const DAY_US: u64 = 24 * 60 * 60 * SECOND_US;

/// The admission state of all tables. Times are monotonic microseconds.
#[derive(Debug)]
pub struct GlobalAdmission {
    since_us: u64,
    looked_us: u64,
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
    askers: FxHashMap<u64, Requester>,
    asked_us: u64,
}

/// A worker or core that holds a share.
#[derive(Clone, Copy, Debug)]
struct Requester {
    asked_us: u64,
    /// The settings version it used.
    version: u64,
    /// Its demand per second, averaged over the last second.
    needs: [Units; 2],
}

impl GlobalAdmission {
    /// Creates an instance with no requesters.
    pub fn new(now_us: u64) -> GlobalAdmission {
        GlobalAdmission { since_us: now_us, looked_us: now_us, tables: FxHashMap::default() }
    }

    /// Records a requester's usage and returns its next shares. `limited_us` returns how long a table has had its
    /// limit: a table not seen before counts as unused for that time.
    pub fn give(&mut self, asked: &TakeShares, limited_us: impl Fn(&TableUse) -> u64, now_us: u64) -> Shares {
        self.forget_tables(now_us);
        let here_us = now_us.saturating_sub(self.since_us);
        let only_listens = here_us < LISTENING_US;
        let unused_us = |told: &TableUse| if only_listens { 0 } else { limited_us(told).min(here_us) };
        let give = |told: &TableUse| {
            let account = self.tables.entry(told.table);
            let account = account.or_insert_with(|| TableAccount::new(told, unused_us(told), now_us));
            account.renew(told, now_us);
            account.hear(asked.asker, told, only_listens, now_us);
            let share = if only_listens { told.share } else { account.share(asked.asker, told) };
            TableShare { table: told.table, share }
        };
        Shares { tables: asked.tables.iter().take(TABLES_PER_REQUEST_MAX).map(give).collect() }
    }

    fn forget_tables(&mut self, now_us: u64) {
        if now_us.saturating_sub(self.looked_us) >= DAY_US {
            self.looked_us = now_us;
            self.tables.retain(|_, account| now_us.saturating_sub(account.asked_us) < DAY_US);
        }
    }
}

impl TableAccount {
    /// Creates the account of a table that has been idle for `unused_us`.
    fn new(told: &TableUse, unused_us: u64, now_us: u64) -> TableAccount {
        let savings = AccessKind::ALL.map(|access| {
            let limit = access.rate(told.limit).unwrap_or(Units::ZERO);
            let mut savings = Bucket::full(limit, limit.in_span(SAVED_US), now_us);
            savings.settle(savings.level() - limit.in_span(unused_us.min(SAVED_US)));
            savings
        });
        let (version, limit) = (told.version, told.limit);
        TableAccount { version, limit, savings, askers: FxHashMap::default(), asked_us: now_us }
    }

    /// Applies the limit from newer settings.
    fn renew(&mut self, told: &TableUse, now_us: u64) {
        if told.version <= self.version {
            return;
        }
        (self.version, self.limit) = (told.version, told.limit);
        for access in AccessKind::ALL {
            let limit = access.rate(told.limit).unwrap_or(Units::ZERO);
            let savings = &mut self.savings[access as usize];
            savings.change(limit, limit.in_span(SAVED_US), now_us);
            savings.forgive(FORMER_DEBT_US);
        }
    }

    /// Records what a requester has admitted and throttled.
    fn hear(&mut self, asker: u64, told: &TableUse, only_listens: bool, now_us: u64) {
        self.asked_us = now_us;
        self.askers.retain(|_, asker| now_us.saturating_sub(asker.asked_us) <= SILENCE_US);
        let before = self.askers.get(&asker).copied();
        let needs = AccessKind::ALL.map(|access| {
            let (used, refused) = (access.part(told.used), access.part(told.refused));
            let limit = access.rate(self.limit).unwrap_or(Units::ZERO);
            let savings = &mut self.savings[access as usize];
            savings.fill(now_us);
            savings.settle(match before {
                _ if only_listens => Units::ZERO,
                Some(before) if before.version == self.version => used,
                // Each new requester had the full limit, and others may have had a higher one. Cap their combined debt
                // at one second.
                _ => used.min(savings.level() + limit).max(Units::ZERO),
            });
            need(
                before.map(|before| (before.needs[access as usize], before.asked_us)),
                used + refused,
                now_us,
            )
        });
        self.askers.insert(asker, Requester { asked_us: now_us, version: told.version, needs });
    }

    /// The next share of a requester that has just reported.
    fn share(&self, asker: u64, told: &TableUse) -> Usage {
        let [reads, writes] = AccessKind::ALL.map(|access| match access.rate(self.limit) {
            None => access.part(told.share),
            Some(limit) => {
                let wanted = |asker: &Requester| {
                    let need = asker.needs[access as usize];
                    // Add a margin so that growing load is not throttled.
                    need + Units(need.0 / 5)
                };
                let total = limit + Units(self.savings[access as usize].level().0 / SAVINGS_SPENT_IN_S);
                let everyone = self.askers.values().map(wanted).collect();
                let fair = fair(total.max(Units::ZERO), everyone, wanted(&self.askers[&asker]));
                // A reserve for load that suddenly shifts between requesters.
                fair + Units(limit.0 / 10 / count(self.askers.len()))
            }
        });
        Usage { reads, writes }
    }
}

/// Estimates a requester's demand per second from the previous estimate and its demand since the last report.
fn need(before: Option<(Units, u64)>, wanted: Units, now_us: u64) -> Units {
    let Some((former, asked_us)) = before else { return per_second(wanted, FIRST_SPAN_US) };
    let span_us = now_us.saturating_sub(asked_us);
    former - former.in_span(span_us.min(SECOND_US)) + per_second(wanted, span_us.max(SECOND_US))
}

fn per_second(units: Units, span_us: u64) -> Units {
    let rate = i128::from(units.0.max(0)) * i128::from(SECOND_US) / i128::from(span_us);
    Units(i64::try_from(rate).unwrap_or(i64::MAX))
}

/// The max-min fair share of `total` for the demand `own`, which is included in `everyone`. Any surplus is divided
/// equally.
fn fair(total: Units, mut everyone: Vec<Units>, own: Units) -> Units {
    everyone.sort_unstable();
    let mut rest = total.0;
    for (at, wanted) in everyone.iter().enumerate() {
        let part = rest / count(everyone.len() - at);
        if wanted.0 >= part {
            return Units(own.0.min(part));
        }
        rest -= wanted.0;
        assert!(rest >= 0, "no more than the total is shared out");
    }
    own + Units(rest / count(everyone.len()))
}

fn count(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_client_gets_more_than_its_demand_while_another_lacks_quota() {
        let cases: [(i64, &[i64], &[i64]); 6] = [
            (100, &[500], &[100]),
            (100, &[10], &[100]),
            (100, &[10, 500], &[10, 90]),
            (100, &[10, 500, 60], &[10, 45, 45]),
            (100, &[10, 20, 40], &[20, 30, 50]),
            (0, &[10, 0], &[0, 0]),
        ];
        for (total, wanted, expected) in cases {
            let everyone: Vec<Units> = wanted.iter().copied().map(Units).collect();
            let parts = everyone.iter().map(|own| fair(Units(total), everyone.clone(), *own).0);
            assert_eq!(parts.collect::<Vec<_>>(), expected, "{total} {wanted:?}");
        }
    }

    #[test]
    fn a_need_follows_what_is_wanted_within_about_a_second() {
        let wanted = |units| Units::whole(units);
        let first = need(None, wanted(50), 0);
        assert_eq!(first, wanted(100), "in half a second");
        let second = need(Some((first, 0)), wanted(0), SECOND_US / 2);
        assert_eq!(second, wanted(50));
        assert_eq!(need(Some((second, 0)), wanted(300), 3 * SECOND_US), wanted(100), "the report came late");
        assert_eq!(need(Some((second, 0)), wanted(20), SECOND_US), wanted(20));
    }
}
