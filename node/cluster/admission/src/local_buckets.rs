//! Local token buckets: the share of each table's throughput that one router worker or node core may admit.
//!
//! Each reports its usage twice per second, and global admission control responds with the next share. Until the first
//! response the share is the full limit, so that startup never throttles. If responses stop, the last share stays in
//! effect, minus its burst capacity.

use crate::bucket::Bucket;
use evenkeel_model::catalogue::{PartitionSettings, Rates};
use evenkeel_model::units::Usage;
use evenkeel_model::{TableId, Units};
use evenkeel_wire::message::{Shares, TableShare, TableUse, TakeShares};
use rustc_hash::FxHashMap;
use std::cmp::Reverse;

pub(crate) const TABLES_PER_REQUEST_MAX: usize = 256;
/// A table unused for this long is evicted. Its burst capacity is full after half this time, and requesters that still
/// track it already have their shares of that.
const EVICT_AFTER_US: u64 = 600_000_000;
/// Burst capacity included in a share expires after this long.
const BURST_TTL_US: u64 = 2_000_000;
/// When a limit changes, debt that takes longer than this to repay is forgiven: it accrued under the old limit.
pub(crate) const FORMER_DEBT_US: u64 = 1_000_000;

/// Read or write access. Each has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessKind {
    Read,
    Write,
}

impl AccessKind {
    pub(crate) const ALL: [AccessKind; 2] = [AccessKind::Read, AccessKind::Write];

    /// The table-wide limit per second for this kind of access, if any.
    pub fn limit(self, settings: &PartitionSettings) -> Option<Units> {
        self.rate(limits(settings))
    }

    /// Selects the rate for this kind of access.
    pub(crate) fn rate(self, Rates { read_units, write_units }: Rates) -> Option<Units> {
        let units = match self {
            AccessKind::Read => read_units,
            AccessKind::Write => write_units,
        };
        units.map(Units::whole)
    }

    /// Selects the usage for this kind of access.
    pub(crate) fn part(self, usage: Usage) -> Units {
        match self {
            AccessKind::Read => usage.reads,
            AccessKind::Write => usage.writes,
        }
    }
}

/// The table-wide limits per second.
fn limits(settings: &PartitionSettings) -> Rates {
    match settings.throughput {
        Some(units) => Rates { read_units: Some(units.read_units), write_units: Some(units.write_units) },
        None => settings.on_demand_max,
    }
}

/// The token buckets of one worker or core. Times are monotonic microseconds.
#[derive(Debug)]
pub struct LocalBuckets {
    requester: u64,
    tables: FxHashMap<TableId, TableBuckets>,
}

/// The buckets of one table.
#[derive(Debug)]
struct TableBuckets {
    /// The version of the settings that the limit is from.
    version: u64,
    limit: Rates,
    /// For reads and for writes, if they have a limit.
    by_access: [Option<Allowance>; 2],
    used_us: u64,
    granted_us: u64,
}

/// A share and its usage since the last report.
#[derive(Clone, Copy, Debug)]
struct Allowance {
    bucket: Bucket,
    share: Units,
    used: Units,
    refused: Units,
}

impl LocalBuckets {
    /// Starts with no shares. `requester` is a unique random id.
    pub fn new(requester: u64) -> LocalBuckets {
        LocalBuckets { requester, tables: FxHashMap::default() }
    }

    /// Charges units to a table. Always succeeds if the table has no limit.
    ///
    /// # Errors
    /// The microseconds until tokens are available again.
    pub fn take(
        &mut self,
        table: TableId,
        settings: &PartitionSettings,
        access: AccessKind,
        units: Units,
        now_us: u64,
    ) -> Result<(), u64> {
        let table_buckets = match access.limit(settings) {
            Some(_) => self.tables.entry(table).or_insert_with(|| TableBuckets::new(settings, now_us)),
            // Existing buckets must learn that the limit was removed.
            None => match self.tables.get_mut(&table) {
                Some(table_buckets) => table_buckets,
                None => return Ok(()),
            },
        };
        if settings.version > table_buckets.version {
            table_buckets.renew(settings, now_us);
        }
        let Some(allowance) = &mut table_buckets.by_access[access as usize] else { return Ok(()) };
        table_buckets.used_us = now_us;
        if !allowance.bucket.take(units, now_us) {
            return Err(allowance.bucket.wait_us().unwrap_or(u64::MAX));
        }
        allowance.used += units;
        Ok(())
    }

    /// Charges the difference between a request's actual and prepaid cost. A negative amount is a refund.
    pub fn settle(&mut self, table: TableId, access: AccessKind, units: Units) {
        if let Some(allowance) = self.allowance(table, access) {
            allowance.bucket.settle(units);
            allowance.used += units;
        }
    }

    /// Records a throttled request of this cost.
    pub fn refuse(&mut self, table: TableId, access: AccessKind, units: Units) {
        if let Some(allowance) = self.allowance(table, access) {
            allowance.refused += units;
        }
    }

    /// Builds the request for the next shares, which reports current usage. With too many tables it covers the busiest;
    /// the others follow once they have accumulated more usage.
    pub fn ask(&mut self, now_us: u64) -> TakeShares {
        self.tables.retain(|_, table_buckets| now_us.saturating_sub(table_buckets.used_us) < EVICT_AFTER_US);
        for table_buckets in self.tables.values_mut() {
            table_buckets.expire_burst(now_us);
        }
        let mut tables: Vec<(&TableId, &mut TableBuckets)> = self.tables.iter_mut().collect();
        if tables.len() > TABLES_PER_REQUEST_MAX {
            tables.select_nth_unstable_by_key(TABLES_PER_REQUEST_MAX, |(_, table_buckets)| {
                Reverse(table_buckets.wanted())
            });
            tables.truncate(TABLES_PER_REQUEST_MAX);
        }
        let tables =
            tables.into_iter().map(|(table, table_buckets)| table_buckets.usage_report(*table)).collect();
        TakeShares { asker: self.requester, tables }
    }

    /// Applies the next shares.
    pub fn receive(&mut self, shares: &Shares, now_us: u64) {
        for &TableShare { table, share } in &shares.tables {
            let Some(table_buckets) = self.tables.get_mut(&table) else { continue };
            table_buckets.granted_us = now_us;
            for access in AccessKind::ALL {
                if let Some(allowance) = &mut table_buckets.by_access[access as usize] {
                    allowance.change(access.part(share), now_us);
                }
            }
        }
    }

    fn allowance(&mut self, table: TableId, access: AccessKind) -> Option<&mut Allowance> {
        self.tables.get_mut(&table)?.by_access[access as usize].as_mut()
    }
}

impl TableBuckets {
    fn new(settings: &PartitionSettings, now_us: u64) -> TableBuckets {
        let limit = limits(settings);
        let by_access =
            AccessKind::ALL.map(|access| access.rate(limit).map(|limit| Allowance::whole(limit, now_us)));
        TableBuckets { version: settings.version, limit, by_access, used_us: now_us, granted_us: now_us }
    }

    /// Burst capacity can raise a share above the limit. That must end when responses stop.
    fn expire_burst(&mut self, now_us: u64) {
        if now_us.saturating_sub(self.granted_us) < BURST_TTL_US {
            return;
        }
        for access in AccessKind::ALL {
            if let (Some(allowance), Some(limit)) =
                (&mut self.by_access[access as usize], access.rate(self.limit))
                && allowance.share > limit
            {
                allowance.change(limit, now_us);
            }
        }
    }

    /// Applies newer settings, scaling each share with its limit.
    fn renew(&mut self, settings: &PartitionSettings, now_us: u64) {
        assert!(settings.version > self.version, "settings never go back");
        let before = self.limit;
        let limit = limits(settings);
        for access in AccessKind::ALL {
            let allowance = &mut self.by_access[access as usize];
            assert_eq!(allowance.is_some(), access.rate(before).is_some(), "every limit has a token bucket");
            match (allowance.as_mut(), access.rate(before), access.rate(limit)) {
                (Some(_), Some(before), Some(limit)) if before == limit => {}
                (Some(allowance), Some(before), Some(limit)) => {
                    // The share may already reflect the new limit, if another requester reported it first.
                    allowance.change(scaled(allowance.share, limit, before).min(limit), now_us);
                    allowance.bucket.forgive(FORMER_DEBT_US);
                }
                (_, _, limit) => *allowance = limit.map(|limit| Allowance::whole(limit, now_us)),
            }
        }
        (self.version, self.limit) = (settings.version, limit);
    }

    /// Demand since the last report.
    fn wanted(&self) -> Units {
        self.by_access.iter().flatten().map(|allowance| allowance.used + allowance.refused).sum()
    }

    /// Builds the usage report.
    fn usage_report(&mut self, table: TableId) -> TableUse {
        let usage = |of: fn(&Allowance) -> Units| {
            let [reads, writes] = self.by_access.map(|access| access.as_ref().map_or(Units::ZERO, of));
            Usage { reads, writes }
        };
        let report = TableUse {
            table,
            version: self.version,
            limit: self.limit,
            used: usage(|allowance| allowance.used),
            refused: usage(|allowance| allowance.refused),
            share: usage(|allowance| allowance.share),
        };
        for allowance in self.by_access.iter_mut().flatten() {
            (allowance.used, allowance.refused) = (Units::ZERO, Units::ZERO);
        }
        report
    }
}

impl Allowance {
    fn whole(limit: Units, now_us: u64) -> Allowance {
        let bucket = Bucket::full(limit, capacity(limit), now_us);
        Allowance { bucket, share: limit, used: Units::ZERO, refused: Units::ZERO }
    }

    fn change(&mut self, share: Units, now_us: u64) {
        self.share = share;
        self.bucket.change(share, capacity(share), now_us);
    }
}

/// The bucket capacity for a share: one second of tokens, and at least one request.
fn capacity(share: Units) -> Units {
    share.max(Units::ONE)
}

/// Scales `units` by `to / from`.
fn scaled(units: Units, to: Units, from: Units) -> Units {
    let scaled = i128::from(units.0) * i128::from(to.0) / i128::from(from.0.max(1));
    Units(i64::try_from(scaled).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::Throughput;

    const SECOND_US: u64 = 1_000_000;
    const TABLE: TableId = TableId(7);

    fn provisioned(version: u64, write_units: u64) -> PartitionSettings {
        let throughput = Some(Throughput { read_units: 5, write_units });
        PartitionSettings { version, throughput, ..PartitionSettings::default() }
    }

    /// Admits single writes until throttled. Returns their count.
    fn drain(local_buckets: &mut LocalBuckets, settings: &PartitionSettings, now_us: u64) -> u64 {
        let mut taken = 0;
        while taken < 1000
            && local_buckets.take(TABLE, settings, AccessKind::Write, Units::ONE, now_us).is_ok()
        {
            taken += 1;
        }
        taken
    }

    fn shares(writes: Units) -> Shares {
        let share = Usage { reads: Units::ONE, writes };
        Shares { tables: vec![TableShare { table: TABLE, share }] }
    }

    #[test]
    fn a_limit_is_the_provisioned_one_or_that_of_the_owner() {
        let on_demand_max = Rates { read_units: None, write_units: Some(9) };
        let on_demand = PartitionSettings { on_demand_max, ..PartitionSettings::default() };
        let both = PartitionSettings { on_demand_max, ..provisioned(1, 3) };
        for (settings, expected) in [
            (PartitionSettings::default(), [None, None]),
            (on_demand, [None, Some(Units::whole(9))]),
            (both, [Some(Units::whole(5)), Some(Units::whole(3))]),
        ] {
            assert_eq!(AccessKind::ALL.map(|access| access.limit(&settings)), expected);
        }
        let mut local_buckets = LocalBuckets::new(1);
        assert_eq!(drain(&mut local_buckets, &PartitionSettings::default(), 0), 1000);
        assert!(local_buckets.ask(0).tables.is_empty(), "it need not be reported");
    }

    #[test]
    fn a_share_starts_at_the_limit_and_keeps_its_last_value() {
        let mut local_buckets = LocalBuckets::new(1);
        let settings = provisioned(1, 100);
        assert_eq!(drain(&mut local_buckets, &settings, 0), 100);
        let refused = local_buckets.take(TABLE, &settings, AccessKind::Write, Units::ONE, 0);
        assert_eq!(refused, Err(1000), "the least that a bucket counts");
        local_buckets.receive(&shares(Units::whole(10)), SECOND_US);
        assert_eq!(
            drain(&mut local_buckets, &settings, SECOND_US),
            10,
            "no more than a second of it is kept"
        );
        for second in [2, 3, 4000] {
            assert_eq!(drain(&mut local_buckets, &settings, second * SECOND_US), 10, "{second}");
        }
    }

    #[test]
    fn burst_capacity_expires_without_responses() {
        let mut local_buckets = LocalBuckets::new(1);
        let settings = provisioned(1, 100);
        drain(&mut local_buckets, &settings, 0);
        local_buckets.receive(&shares(Units::whole(500)), 0);
        for (second, expected) in [(1, 500), (2, 500), (3, 100), (4, 100)] {
            assert_eq!(drain(&mut local_buckets, &settings, second * SECOND_US), expected, "{second}");
            local_buckets.ask(second * SECOND_US);
        }
    }

    #[test]
    fn a_share_follows_its_limit() {
        let mut local_buckets = LocalBuckets::new(1);
        drain(&mut local_buckets, &provisioned(1, 100), 0);
        local_buckets.receive(&shares(Units::whole(10)), 0);
        assert_eq!(drain(&mut local_buckets, &provisioned(2, 300), 0), 0, "nothing is given twice");
        assert_eq!(drain(&mut local_buckets, &provisioned(2, 300), SECOND_US), 30);
        assert_eq!(
            drain(&mut local_buckets, &provisioned(1, 100), 2 * SECOND_US),
            30,
            "older settings say nothing"
        );
        let report = local_buckets.ask(2 * SECOND_US).tables[0];
        assert_eq!((report.version, report.limit.write_units), (2, Some(300)));
        assert_eq!(
            drain(&mut local_buckets, &PartitionSettings { version: 3, ..Default::default() }, 0),
            1000
        );
    }

    #[test]
    fn debt_from_an_earlier_limit_is_capped() {
        let mut local_buckets = LocalBuckets::new(1);
        let on_demand = PartitionSettings { version: 2, ..Default::default() };
        drain(&mut local_buckets, &provisioned(1, 100), 0);
        local_buckets.take(TABLE, &on_demand, AccessKind::Write, Units::ONE, 0).unwrap();
        local_buckets.settle(TABLE, AccessKind::Write, Units::whole(1_000_000));
        assert_eq!(local_buckets.ask(0).tables[0].used.writes, Units::ZERO, "that is not counted");
        assert_eq!(drain(&mut local_buckets, &provisioned(3, 1000), 0), 1000);
        local_buckets.settle(TABLE, AccessKind::Write, Units::whole(500));
        assert_eq!(drain(&mut local_buckets, &provisioned(4, 5), 0), 0);
        assert_eq!(drain(&mut local_buckets, &provisioned(4, 5), 2 * SECOND_US), 5);
    }

    #[test]
    fn a_share_of_a_new_limit_does_not_grow_with_it_again() {
        let mut local_buckets = LocalBuckets::new(1);
        drain(&mut local_buckets, &provisioned(1, 10), 0);
        local_buckets.receive(&shares(Units::whole(50)), 0);
        assert_eq!(drain(&mut local_buckets, &provisioned(2, 100), 0), 0);
        assert_eq!(drain(&mut local_buckets, &provisioned(2, 100), SECOND_US), 100);
    }

    #[test]
    fn reports_cover_usage_and_throttling_since_the_last_one() {
        let mut local_buckets = LocalBuckets::new(9);
        let settings = provisioned(4, 100);
        local_buckets.take(TABLE, &settings, AccessKind::Write, Units::ONE, 0).unwrap();
        local_buckets.settle(TABLE, AccessKind::Write, Units::whole(6));
        local_buckets.settle(TABLE, AccessKind::Write, -Units::whole(2));
        local_buckets.refuse(TABLE, AccessKind::Read, Units::whole(3));
        let request = local_buckets.ask(0);
        let usage = |reads, writes| Usage { reads: Units::whole(reads), writes: Units::whole(writes) };
        let limit = Rates { read_units: Some(5), write_units: Some(100) };
        let used = usage(0, 5);
        let refused = usage(3, 0);
        let share = usage(5, 100);
        let expected = TableUse { table: TABLE, version: 4, limit, used, refused, share };
        assert_eq!((request.asker, &request.tables[..]), (9, &[expected][..]));
        let nothing = TableUse { used: usage(0, 0), refused: usage(0, 0), ..expected };
        assert_eq!(local_buckets.ask(599 * SECOND_US).tables, [nothing], "used or not");
        assert!(local_buckets.ask(600 * SECOND_US).tables.is_empty());
    }

    #[test]
    fn busiest_tables_are_reported_first_and_none_starves() {
        let mut local_buckets = LocalBuckets::new(1);
        let settings = provisioned(1, 10);
        let tables = 2 * TABLES_PER_REQUEST_MAX as u64;
        for table in 0..tables {
            let units = if table % 2 == 0 { 1 } else { 9 };
            local_buckets.take(TableId(table), &settings, AccessKind::Write, Units::whole(units), 0).unwrap();
        }
        for odd in [1, 0] {
            let request = local_buckets.ask(0).tables;
            assert_eq!(request.len(), TABLES_PER_REQUEST_MAX);
            assert!(request.iter().all(|report| report.table.0 % 2 == odd));
        }
    }
}
