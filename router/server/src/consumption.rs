//! Per-table consumed capacity, throttles and request outcomes. Each worker counts in plain cells, and adds to
//! CloudWatch-style metrics once per second. Workers share the same series, since there may be many tables and workers.
//!
//! Nothing notifies a router of a deleted table. So each worker looks up its idle tables, ever more rarely, and releases
//! those that are gone. That look-up also removes them from its route cache.

use crate::availability::{TableAvailability, WorkerAvailability};
use crate::metric_table as metric;
use crate::ticket;
use evenkeel_admission::AccessKind;
use evenkeel_availability::{Tally, is_own};
use evenkeel_client_core::{Client, Error, KeyHint};
use evenkeel_model::catalogue::{TableRow, Throughput};
use evenkeel_model::{TableId, Units};
use metrics::{Counter, Gauge, Label};
use rustc_hash::FxHashMap;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Maximum tables with their own metric labels.
const TABLES_MAX: usize = 1000;
/// The label for all other tables; not a valid table name.
const OTHERS: &str = "(others)";
/// The time between two searches for deleted tables.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(15);
/// An idle table is looked up after 1, 2, 4, … sweeps, and at least once in this many.
const SWEEPS_PER_LOOKUP_MAX: u64 = 32;

/// The tables with their own labels, and how many workers use each. Workers share this, so that their sums are correct.
#[derive(Clone, Default)]
pub struct LabelledTables(Arc<Mutex<HashMap<String, usize>>>);

impl LabelledTables {
    /// Takes this table's own label for one worker, if it has or can get one.
    fn take(&self, table: &str) -> bool {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= TABLES_MAX && !names.contains_key(table) {
            return false;
        }
        *names.entry(table.to_owned()).or_default() += 1;
        true
    }

    fn release(&self, table: &str) {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let workers = names.get_mut(table).expect("the worker has taken the label");
        *workers -= 1;
        if *workers == 0 {
            names.remove(table);
        }
    }
}

/// A table that a worker has served.
struct ServedTable {
    counts: Rc<TableCounts>,
    /// Sweeps that have passed it since its last request.
    idle_sweeps: Cell<u64>,
    /// For counters of its own, if it gets a label later.
    provisioned: Cell<Option<Throughput>>,
}

pub struct Consumption {
    labelled: LabelledTables,
    tables: RefCell<FxHashMap<TableId, ServedTable>>,
    /// The last table of each name.
    ids: RefCell<HashMap<String, TableId>>,
    others: Rc<TableCounts>,
    /// Request outcomes not counted by table.
    pub observed: WorkerAvailability,
}

/// A table's unreported counters: reads, then writes.
#[derive(Default)]
pub struct TableCounts {
    pub name: String,
    /// Whether it is an internal table, invisible to applications.
    pub is_own: bool,
    pub observed: TableAvailability,
    consumed: [Cell<Units>; 2],
    throttled: [Cell<u64>; 2],
    throttled_requests: Cell<u64>,
    provisioned: Cell<Option<Throughput>>,
    handles: OnceCell<Handles>,
}

struct Handles {
    consumed: [Counter; 2],
    provisioned: Option<[Gauge; 2]>,
    /// The value that this worker last published.
    last: Cell<Option<Option<Throughput>>>,
    throttled: [Counter; 2],
    throttled_requests: Counter,
}

impl Consumption {
    /// Creates a worker's counters. `labelled` is shared by all workers.
    pub fn new(labelled: LabelledTables) -> Consumption {
        let others = Rc::new(TableCounts::of(OTHERS));
        let tables = RefCell::default();
        let ids = RefCell::default();
        Consumption { labelled, tables, ids, others, observed: WorkerAvailability::new() }
    }

    pub fn of(&self, table: &TableRow) -> Rc<TableCounts> {
        let known = self.tables.borrow().get(&table.id).map(|served| {
            served.idle_sweeps.set(0);
            served.provisioned.set(table.throughput);
            served.counts.clone()
        });
        let counts = known.unwrap_or_else(|| self.begin(table));
        counts.provisioned.set(table.throughput);
        counts
    }

    /// Records the age of the oldest record that a reader of this table's stream gets.
    pub fn record_stream_lag(&self, table: &TableRow, lag_ms: u64) {
        self.observed.activity.record_stream_lag(&self.of(table).name, lag_ms);
    }

    /// The counters of the named table, if a request has opened it.
    pub fn named(&self, table: &str) -> Option<Rc<TableCounts>> {
        let id = *self.ids.borrow().get(table)?;
        self.tables.borrow().get(&id).map(|served| served.counts.clone())
    }

    fn begin(&self, table: &TableRow) -> Rc<TableCounts> {
        let mut tables = self.tables.borrow_mut();
        // A recreated table continues its predecessor's counters.
        let former = self.ids.borrow_mut().insert(table.name.clone(), table.id);
        let counts = match former.and_then(|id| tables.remove(&id)) {
            Some(served) => served.counts,
            None => self.new_counts(&table.name),
        };
        tables.insert(
            table.id,
            ServedTable {
                counts: counts.clone(),
                idle_sweeps: Cell::new(0),
                provisioned: Cell::new(table.throughput),
            },
        );
        counts
    }

    fn new_counts(&self, table: &str) -> Rc<TableCounts> {
        if is_own(table) || self.labelled.take(table) {
            Rc::new(TableCounts::of(table))
        } else {
            self.others.clone()
        }
    }

    /// Releases deleted tables, and gives their labels to tables without one. Call it every [`SWEEP_INTERVAL`].
    pub async fn sweep(&self, client: &Client) {
        let client = client.surely();
        for name in self.due_lookups() {
            match client.open_table(&name, || KeyHint::Nothing).await {
                Err(Error::TableNotFound { .. }) => self.release(&name),
                Ok(_) | Err(Error::TableInUse { .. }) => {}
                // A cluster in trouble gets no more look-ups. These tables are due again later.
                Err(_) => break,
            }
        }
        self.assign_free_labels();
    }

    /// Counts a sweep, and returns the idle tables to look up.
    fn due_lookups(&self) -> Vec<String> {
        let tables = self.tables.borrow();
        let mut due = Vec::new();
        for (name, id) in self.ids.borrow().iter() {
            let Some(served) = tables.get(id) else { continue };
            let idle = served.idle_sweeps.replace(served.idle_sweeps.get() + 1);
            if idle > 0 && (idle.is_power_of_two() || idle.is_multiple_of(SWEEPS_PER_LOOKUP_MAX)) {
                due.push(name.clone());
            }
        }
        due
    }

    /// Releases a table, unless a request has used its name during the look-up.
    fn release(&self, name: &str) {
        let mut tables = self.tables.borrow_mut();
        let mut ids = self.ids.borrow_mut();
        let Some(&id) = ids.get(name) else { return };
        if tables.get(&id).is_some_and(|served| served.idle_sweeps.get() == 0) {
            return;
        }
        ids.remove(name);
        let Some(ServedTable { counts, .. }) = tables.remove(&id) else { return };
        if !counts.is_own && !Rc::ptr_eq(&counts, &self.others) {
            self.labelled.release(&counts.name);
        }
    }

    fn assign_free_labels(&self) {
        let mut tables = self.tables.borrow_mut();
        for (name, id) in self.ids.borrow().iter() {
            if let Some(served) = tables.get_mut(id)
                && Rc::ptr_eq(&served.counts, &self.others)
            {
                served.counts = self.new_counts(name);
                served.counts.provisioned.set(served.provisioned.get());
            }
        }
    }

    /// The counters of all tables. Those without a label share theirs.
    fn all_counts(&self) -> Vec<Rc<TableCounts>> {
        self.tables.borrow().values().map(|served| served.counts.clone()).collect()
    }

    /// Publishes everything except request outcomes.
    pub fn report(&self) {
        for counts in &self.all_counts() {
            counts.report();
        }
    }

    pub fn take_observed(&self) -> Vec<(Rc<TableCounts>, [Tally; 2])> {
        self.all_counts()
            .into_iter()
            .filter_map(|counts| counts.observed.take().map(|taken| (counts, taken)))
            .collect()
    }
}

impl TableCounts {
    fn of(name: &str) -> TableCounts {
        TableCounts { name: name.to_owned(), is_own: is_own(name), ..TableCounts::default() }
    }

    /// Counts consumed units; a negative amount is a refund.
    pub fn consume(&self, access: AccessKind, units: Units) {
        let consumed = &self.consumed[access as usize];
        consumed.set(consumed.get() + units);
        ticket::add_units(units);
    }

    pub fn throttle(&self, access: AccessKind) {
        let throttled = &self.throttled[access as usize];
        throttled.set(throttled.get() + 1);
    }

    pub fn throttle_request(&self) {
        self.throttled_requests.set(self.throttled_requests.get() + 1);
    }

    /// Consumed units not yet published.
    #[cfg(test)]
    pub fn consumed(&self, access: AccessKind) -> Units {
        self.consumed[access as usize].get()
    }

    fn report(&self) {
        let handles = self.handles.get_or_init(|| Handles::new(&self.name));
        for (counter, consumed) in handles.consumed.iter().zip(&self.consumed) {
            counter.increment(whole(consumed));
        }
        for (counter, throttled) in handles.throttled.iter().zip(&self.throttled) {
            counter.increment(throttled.take());
        }
        handles.throttled_requests.increment(self.throttled_requests.take());
        if let Some([reads, writes]) = &handles.provisioned {
            let units = self.provisioned.get();
            // Another worker may have seen a newer value.
            if handles.last.replace(Some(units)) != Some(units) {
                reads.set(units.map_or(0.0, |units| units.read_units as f64));
                writes.set(units.map_or(0.0, |units| units.write_units as f64));
            }
        }
    }
}

/// Takes the whole units out of a cell.
fn whole(cell: &Cell<Units>) -> u64 {
    let units = u64::try_from(cell.get().0 / Units::ONE.0).unwrap_or(0);
    cell.set(cell.get() - Units::whole(units));
    units
}

/// The names of a table and of its index, if this is the hidden table of one.
fn named(table: &str) -> [&str; 2] {
    table.split_once(':').map_or([table, ""], |(table, index)| [table, index])
}

impl Handles {
    /// The handles of the series shared by all workers.
    fn new(table: &str) -> Handles {
        let [of, index] = named(table);
        let labels = || vec![Label::new("table", of.to_owned()), Label::new("index", index.to_owned())];
        Handles {
            consumed: metric::CONSUMED.map(|metric| metric.register_counter(labels())),
            provisioned: (table != OTHERS)
                .then(|| metric::PROVISIONED.map(|metric| metric.register_gauge(labels()))),
            last: Cell::new(None),
            throttled: metric::THROTTLE_EVENTS.map(|metric| metric.register_counter(labels())),
            throttled_requests: metric::THROTTLED_REQUESTS.register_counter(labels()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::throughput::tests::table;
    use evenkeel_availability::CANARY_TABLE;
    use evenkeel_client_core::testing::Cluster;
    use evenkeel_client_core::{CreateTable, KeyType};
    use metrics::{Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit, with_local_recorder};
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn half_units_accumulate_into_whole_units() {
        let counts = TableCounts::of("orders");
        let labelled: Vec<u64> = [500_000, 500_000, 2_700_000, -900_000, 300_000]
            .map(|units| {
                counts.consume(AccessKind::Read, Units(units));
                whole(&counts.consumed[0])
            })
            .to_vec();
        assert_eq!(labelled, [0, 1, 2, 0, 0], "what was not used after all is made up for later");
        assert_eq!(counts.consumed[0].get(), Units(100_000));
    }

    #[test]
    fn indexes_are_shown_with_their_tables() {
        assert_eq!(named("orders:byCity"), ["orders", "byCity"]);
        assert_eq!((named("orders"), named(OTHERS)), (["orders", ""], [OTHERS, ""]));
    }

    #[test]
    fn per_table_metrics_are_bounded() {
        let labelled = LabelledTables::default();
        let consumption = Consumption::new(labelled.clone());
        let other = Consumption::new(labelled);
        let row = |id: u64, name: &str| {
            let mut row = table(None);
            (row.id, row.name) = (TableId(id), name.to_owned());
            row
        };
        let of = |id, name: &str| consumption.of(&row(id, name));
        let first = of(0, "first");
        assert!(Rc::ptr_eq(&first, &of(0, "first")));
        assert!(Rc::ptr_eq(&first, &of(1, "first")), "made again");
        assert!(Rc::ptr_eq(&first, &consumption.named("first").unwrap()));
        assert!(consumption.named("second").is_none());
        let tables: Vec<Rc<TableCounts>> = (2..2000).map(|id| of(id, &format!("table {id}"))).collect();
        assert_eq!(tables.iter().filter(|counts| counts.name != OTHERS).count(), TABLES_MAX - 1);
        assert!(Rc::ptr_eq(tables.last().unwrap(), &consumption.others));
        assert!(of(2000, CANARY_TABLE).is_own, "what applications feel is never mixed with this");
        let there = [(2001, "another"), (1, "first")].map(|(id, name)| other.of(&row(id, name)).name.clone());
        assert_eq!(there, [OTHERS, "first"], "all workers show the same ones");
    }

    #[tokio::test]
    async fn deleted_tables_are_released_and_their_labels_reused() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let labelled = LabelledTables::default();
        let workers = [(); 2].map(|()| Consumption::new(labelled.clone()));
        let create = async |name: &str| {
            let definition = CreateTable::with_keys(name, ("id", KeyType::S), None);
            client.create_table_if_missing(definition).await.unwrap();
            client.table(name).await.unwrap()
        };
        let idle = create("idle").await;
        let deleted = create("deleted").await;
        let late = create("late").await;
        for worker in &workers {
            worker.of(&idle);
            worker.of(&deleted);
        }
        for other in 2..TABLES_MAX {
            assert!(labelled.take(&format!("table {other}")));
        }
        client.delete_table("deleted").await.unwrap();
        for worker in &workers {
            assert_eq!(workers[1].of(&late).name, OTHERS);
            worker.sweep(&client).await;
            workers[1].of(&late);
            worker.sweep(&client).await;
            assert!(worker.named("deleted").is_none() && worker.named("idle").is_some());
        }
        assert_eq!(workers[1].of(&late).name, "late");
        assert_eq!(workers[0].tables.borrow().len(), 1);
        let lookups: usize = (2..130).map(|_| workers[0].due_lookups().len()).sum();
        assert_eq!(lookups, 8, "after 2, 4, 8, 16, 32, 64, 96 and 128 sweeps");
    }

    #[derive(Default)]
    struct Series(RefCell<BTreeMap<String, Arc<AtomicU64>>>);

    impl Series {
        fn of(&self, key: &Key) -> Arc<AtomicU64> {
            self.0.borrow_mut().entry(key.to_string()).or_default().clone()
        }

        fn values(&self) -> Vec<u64> {
            let all = self.0.borrow();
            all.values().map(|value| value.load(Ordering::Relaxed)).filter(|value| *value > 0).collect()
        }
    }

    impl Recorder for Series {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            Counter::from_arc(self.of(key))
        }

        fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::from_arc(self.of(key))
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    #[test]
    fn workers_share_table_metrics_and_publish_the_latest_throughput() {
        let series = Series::default();
        with_local_recorder(&series, || {
            let labelled = LabelledTables::default();
            let workers = [(); 18].map(|()| Consumption::new(labelled.clone()));
            let report = |worker: &Consumption, read_units| {
                let counts = worker.of(&table(Some(Throughput { read_units, write_units: 0 })));
                counts.consume(AccessKind::Read, Units::whole(2));
                worker.report();
            };
            for worker in &workers {
                report(worker, 5);
            }
            let count = series.0.borrow().len();
            report(&workers[3], 7);
            for consumption in &workers {
                consumption.report();
            }
            assert_eq!(series.0.borrow().len(), count);
            assert_eq!(series.values(), [2 * 19, 7.0_f64.to_bits()]);
        });
    }
}
