//! Table quotas for native clients. They bypass routers, so the serving core meters their usage against its own quota.

use super::load_monitor::LoadMonitor;
use super::outcome::Throttled;
use evenkeel_admission::{AccessKind, LocalBuckets};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::PartitionSettings;
use evenkeel_model::units::Usage;
use evenkeel_model::{TableId, Units};
use evenkeel_wire::message::{Shares, TakeShares};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// Maximum wait for tokens.
const TIMEOUT: Duration = Duration::from_millis(10);
const WAITING_MAX: usize = 256;
/// Maximum tables counted individually.
const TABLES_COUNTED_MAX: usize = 1000;
/// The id under which all further tables are counted.
pub const OTHER_TABLES: TableId = TableId(u64::MAX);

/// Native clients' usage and quotas.
pub struct TableQuotas {
    local_buckets: RefCell<LocalBuckets>,
    waiting: Cell<usize>,
    used: RefCell<FxHashMap<TableId, Usage>>,
}

/// A reservation from a table's quota. Refunded if never settled.
pub struct Share {
    natives: Rc<TableQuotas>,
    table: TableId,
    access: AccessKind,
    /// `None` if no reservation was needed.
    taken: Option<Units>,
    /// How long the request must wait for its tokens.
    pub turn: Duration,
}

impl Share {
    /// Settles the request's actual cost.
    #[inline]
    pub fn settle(mut self, units: Units) {
        self.natives.count(self.table, self.access, units);
        if let Some(taken) = self.taken.take() {
            self.natives.local_buckets.borrow_mut().settle(self.table, self.access, units - taken);
        }
    }
}

impl Drop for Share {
    #[inline]
    fn drop(&mut self) {
        if let Some(taken) = self.taken {
            self.natives.local_buckets.borrow_mut().settle(self.table, self.access, -taken);
        }
    }
}

impl TableQuotas {
    /// Starts with no usage. `asker` is a unique random id.
    pub fn new(asker: u64) -> Rc<TableQuotas> {
        Rc::new(TableQuotas {
            local_buckets: RefCell::new(LocalBuckets::new(asker)),
            waiting: Cell::default(),
            used: RefCell::default(),
        })
    }

    /// Meters a request without limiting it.
    #[inline]
    pub fn follow(self: &Rc<Self>, table: TableId, access: AccessKind) -> Share {
        Share { natives: Rc::clone(self), table, access, taken: None, turn: Duration::ZERO }
    }

    /// Reserves table quota for a request.
    ///
    /// # Errors
    /// The quota is exhausted for longer than a request may wait.
    pub fn take<R: Runtime>(
        self: &Rc<Self>,
        (table, settings): (TableId, &PartitionSettings),
        access: AccessKind,
        units: Units,
        watch: &Rc<LoadMonitor<R>>,
    ) -> Result<Share, Throttled> {
        let mut local_buckets = self.local_buckets.borrow_mut();
        let taken = local_buckets.take(table, settings, access, units, watch.now_us());
        // Tokens may have accrued since the cached time.
        let taken = taken.or_else(|_| local_buckets.take(table, settings, access, units, watch.refresh()));
        let turn = Duration::from_micros(taken.err().unwrap_or(0));
        if turn > TIMEOUT || !turn.is_zero() && self.waiting.get() >= WAITING_MAX {
            local_buckets.refuse(table, access, units);
            return Err(if settings.throughput.is_some() { Throttled::Table } else { Throttled::OnDemand });
        }
        if !turn.is_zero() {
            // Reserve in advance, so that the next request queues behind this one.
            local_buckets.settle(table, access, units);
        }
        Ok(Share { natives: Rc::clone(self), table, access, taken: Some(units), turn })
    }

    /// Counts a waiting request until the result is dropped.
    pub fn wait(&self) -> impl Sized {
        self.waiting.update(|count| count + 1);
        scopeguard::guard(&self.waiting, |waiting| waiting.update(|count| count - 1))
    }

    /// Builds the next quota request.
    pub fn ask(&self, now_us: u64) -> TakeShares {
        self.local_buckets.borrow_mut().ask(now_us)
    }

    /// Applies new quotas.
    pub fn receive(&self, shares: &Shares, now_us: u64) {
        self.local_buckets.borrow_mut().receive(shares, now_us);
    }

    /// What native clients have used of each table.
    pub fn used(&self) -> Vec<(TableId, Usage)> {
        self.used.borrow().iter().map(|(table, usage)| (*table, *usage)).collect()
    }

    /// Forgets a deleted table's usage, so that another table can be counted individually.
    pub fn forget(&self, table: TableId) {
        self.used.borrow_mut().remove(&table);
    }

    fn count(&self, table: TableId, access: AccessKind, units: Units) {
        let mut used = self.used.borrow_mut();
        let is_full = used.len() >= TABLES_COUNTED_MAX && !used.contains_key(&table);
        let usage = used.entry(if is_full { OTHER_TABLES } else { table }).or_default();
        match access {
            AccessKind::Read => usage.reads += units,
            AccessKind::Write => usage.writes += units,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headroom::NodeHeadroom;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::catalogue::{Rates, Throughput};
    use std::sync::Arc;

    const TABLE: TableId = TableId(3);

    fn units(units: u64) -> Units {
        Units::whole(units)
    }

    fn watch(runtime: &TestRuntime) -> Rc<LoadMonitor<TestRuntime>> {
        LoadMonitor::new(runtime.clone(), Arc::new(NodeHeadroom::new(1)), 0)
    }

    #[test]
    fn requests_queue_briefly_and_are_then_throttled() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let natives = TableQuotas::new(1);
        let watch = watch(&runtime);
        let throughput = Some(Throughput { read_units: 1, write_units: 1000 });
        let settings = PartitionSettings { version: 1, throughput, ..PartitionSettings::default() };
        let take = || natives.take((TABLE, &settings), AccessKind::Write, Units::ONE, &watch);
        let turns = || {
            let shares = std::iter::from_fn(|| take().ok());
            let turns = shares.map(|share| {
                let turn = share.turn;
                share.settle(Units::ONE);
                turn
            });
            turns.collect::<Vec<Duration>>()
        };
        let first = turns();
        let waited = first.iter().filter(|turn| !turn.is_zero()).count();
        assert!((9..=11).contains(&waited) && first.len() == 1000 + waited, "{} {waited}", first.len());
        assert!(first.is_sorted() && first.last().is_some_and(|turn| *turn <= TIMEOUT), "{first:?}");
        assert_eq!(take().err(), Some(Throttled::Table));
        runtime.pass(&disk, Duration::from_millis(115));
        assert!((110..=120).contains(&turns().len()), "it looks at the clock if it seems to have nothing");
        let used = natives.used();
        assert!(used.len() == 1 && used[0].1.writes > units(1100) && used[0].1.reads == Units::ZERO);
    }

    #[test]
    fn an_unexecuted_request_uses_no_quota() {
        let natives = TableQuotas::new(1);
        let watch = watch(&TestRuntime::new(1));
        let on_demand_max = Rates { read_units: Some(10), write_units: None };
        let settings = PartitionSettings { version: 1, on_demand_max, ..PartitionSettings::default() };
        let take = |access| natives.take((TABLE, &settings), access, units(10), &watch);
        for _ in 0..5 {
            drop(take(AccessKind::Read).unwrap());
        }
        take(AccessKind::Read).unwrap().settle(units(30));
        assert_eq!(take(AccessKind::Read).err(), Some(Throttled::OnDemand));
        assert!((0..5).all(|_| take(AccessKind::Write).is_ok()), "there is no limit");
        assert_eq!(natives.used(), [(TABLE, Usage { reads: units(30), writes: Units::ZERO })]);
    }

    #[test]
    fn many_tables_are_counted_together() {
        let natives = TableQuotas::new(1);
        let tables = TABLES_COUNTED_MAX as u64 + 5;
        for table in 0..tables {
            natives.follow(TableId(table), AccessKind::Read).settle(Units::ONE);
        }
        let used: FxHashMap<TableId, Usage> = natives.used().into_iter().collect();
        assert_eq!((used.len(), used[&OTHER_TABLES].reads), (TABLES_COUNTED_MAX + 1, units(5)));
        for table in 0..10 {
            natives.forget(TableId(table));
        }
        natives.follow(TableId(tables), AccessKind::Read).settle(Units::ONE);
        assert!(natives.used().iter().any(|(table, _)| *table == TableId(tables)));
    }
}
