//! Checks for seeds with table features.
//!
//! During faults, no two partitions may continue one feed, and a backfilled index must have all older items. At the
//! end, all derived data must converge to match the items ([`crate::tables`]). Then a day passes with decided but
//! abandoned transactions pending.

use super::{LIVENESS_NS_MAX, Plan, SETTLED_NS_MAX, Simulation};
use crate::client::Workload;
use crate::cluster::{CLIENTS_TABLE, Catalogue, Core, CoreAddr, Shape};
use crate::focus::Focus;
use crate::items::Items;
use crate::machine::Crash;
use crate::swarm::Swarm;
use crate::tables::{Feed, Rows, Tables, lacking};
use crate::transactions::{ClientMode, Transactions};
use crate::violation::Violation;
use evenkeel_host::memory::Random;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Just over a day, the longest retention of anything but items.
const DAY_NS: i64 = 25 * 3_600 * 1_000_000_000;
/// How long all nodes are away then: long enough for each partition to get a new leader, and too short for new members.
const DOWN_NS: u64 = 2_000_000_000;

/// End of the fault phase: late enough for transaction recovery and index backfills.
pub(super) const BUSY_UNTIL_NS: u64 = 12_000_000_000;
/// Each table has a partition for each core, and each of these costs time. With four nodes there is one to spare.
const NODES_MAX: usize = 4;
/// So many keys that each partition can be split.
const KEYS_MIN: usize = 4;
/// Clients think for longer, so that they work until then.
const THINK_NS_MIN: u64 = 80_000_000;
/// The poll interval for table contents.
const POLL_NS: u64 = 20_000_000;

type Keys = BTreeSet<Rc<[u8]>>;

/// Enables table features if the run calls for them. Returns its focus.
pub(super) fn begin<C: Core>(
    plan: &Plan,
    shape: &mut Shape,
    swarm: &mut Swarm,
    workload: &mut Workload,
) -> Focus {
    swarm.features = C::HAS_FEATURES && (swarm.features || plan.has_features);
    if !swarm.features {
        return Focus::default();
    }
    let focus = plan.focus.unwrap_or_else(|| Focus::draw(&mut Random(plan.seed)));
    let nodes = if focus == Focus::Zones { NODES_MAX } else { shape.nodes.min(NODES_MAX) };
    (shape.nodes, shape.cores, shape.padding_bytes) = (nodes, 1, 0);
    (shape.partitions, shape.keys) = (shape.nodes, shape.keys.max(KEYS_MIN));
    workload.think_ns_max = workload.think_ns_max.max(THINK_NS_MIN);
    let items = Items::find(shape.partitions, shape.keys, plan.seed.is_multiple_of(2));
    let items = if focus == Focus::Trimming { items.without_stream() } else { items };
    shape.items = Some(Rc::new(items));
    focus.adapt(swarm);
    // Transactions fail under minutes of clock skew. Index tables come and go, so peers may forget a core's WAL
    // position.
    (swarm.wall_jumps, swarm.old_copies) = (false, false);
    focus
}

/// The check of a newly backfilled index.
#[derive(Default)]
pub(super) struct BackfillCheck {
    /// The indexes that were looked at, by their hidden tables.
    seen: BTreeSet<u64>,
    /// Names the reads for this.
    ticket: u64,
    /// The index, and the keys of its rows once these are read.
    index: Option<(GlobalIndex, Option<Keys>)>,
    /// The leaders of backfilling partitions.
    fillers: BTreeMap<usize, CoreAddr>,
}

/// The lower bounds and rows of all partitions of a table, once their leaders have read them for this ticket.
fn read<C: Core>(simulation: &Simulation<C>, table: u64, ticket: u64) -> Option<Vec<(Vec<u8>, Rc<Rows>)>> {
    let listed = simulation.operator.catalogue().partitions.iter();
    let own = listed.filter(|(_, listed)| listed.part.table == table);
    let rows = |partition: usize| simulation.rows(partition, Some(ticket));
    // All are asked before one is missed, so that they are read at the same time.
    let read: Vec<_> =
        own.map(|(partition, listed)| Some((listed.part.lower.clone(), rows(*partition)?))).collect();
    read.into_iter().collect()
}

impl<C: Core> Simulation<C> {
    /// What a partition holds, if its leader can say so.
    pub(super) fn rows(&self, partition: usize, ticket: Option<u64>) -> Option<Rc<Rows>> {
        self.world.cores().find_map(|(_, core)| core.rows(partition, ticket))
    }

    /// Starts a stream consumer in runs that concentrate on splits.
    pub(super) fn begin_stream(&mut self, focus: Focus) {
        if focus == Focus::Splits && !self.plan.disaster {
            self.consumer = Some(self.clients.begin_stream());
        }
    }

    /// Waits until the consumer has read every stored record, then stops it.
    fn finish_stream(&mut self, tables: &Tables) -> Result<(), Violation> {
        let Some(consumer) = self.consumer.take() else { return Ok(()) };
        let has_all =
            |_: &Self| tables.positions().all(|(key, positions)| consumer.has_read(key, &positions));
        self.until("a stream reader lacks records", LIVENESS_NS_MAX, has_all)?;
        consumer.stop();
        Ok(())
    }

    /// Checks feeds and new indexes.
    pub(super) fn check_features(&mut self) -> Result<(), Violation> {
        if self.world.shape.items.is_none() {
            return Ok(());
        }
        let of_core = |(place, core): (CoreAddr, &C)| core.feeds().into_iter().map(move |feed| (place, feed));
        let feeds: Vec<(CoreAddr, Feed)> = self.world.cores().flat_map(of_core).collect();
        let (fillers, mut holders) = (&mut self.filling.fillers, BTreeMap::new());
        for (place, Feed { partition, name, is_filling, .. }) in feeds {
            let one = *holders.entry(name).or_insert(partition);
            if one != partition {
                let what = format!("partitions {one} and {partition} go on with feed {name}");
                return Err(Violation::Wrong(what));
            }
            let before =
                if is_filling { fillers.insert(partition, place) } else { fillers.remove(&partition) };
            if is_filling && before.is_some_and(|before| before != place) {
                self.world.seen.note("new leader went on to fill an index");
            }
        }
        self.check_backfill()
    }

    /// Reads a newly active index, then the items. It must contain every item unchanged since its creation.
    fn check_backfill(&mut self) -> Result<(), Violation> {
        let Catalogue { tables, features, .. } = self.operator.catalogue();
        let active = || features.global.iter().filter(|index| index.status == IndexStatus::Active);
        let BackfillCheck { seen, ticket, index, .. } = &mut self.filling;
        if index.as_ref().is_none_or(|(index, _)| active().all(|active| active.table != index.table)) {
            let new = active().find(|index| seen.insert(index.table.0));
            *index = new.map(|new| (new.clone(), None));
            *ticket += 1;
        }
        let (Some(clients), ticket) = (tables.get(&CLIENTS_TABLE).map(|table| table.id), self.filling.ticket)
        else {
            return Ok(());
        };
        match &self.filling.index {
            None => {}
            Some((index, None)) => {
                let Some(read) = read(self, index.table.0, ticket) else { return Ok(()) };
                let keys = read.iter().flat_map(|(_, rows)| rows.rows.iter().map(|(key, _)| Rc::clone(key)));
                let keys: BTreeSet<Rc<[u8]>> = keys.collect();
                self.filling.index = Some((index.clone(), Some(keys)));
                self.filling.ticket += 1;
            }
            Some((index, Some(found))) => {
                let Some(read) = read(self, clients, ticket) else { return Ok(()) };
                let lacking = read.iter().find_map(|(lower, rows)| lacking(index, found, lower, rows));
                self.filling.index = None;
                self.world.seen.note("filled index compared");
                return lacking.map_or(Ok(()), |lacking| Err(Violation::TablesDiffer(lacking)));
            }
        }
        Ok(())
    }

    /// All tables if quiescent, or else a description of the pending work.
    fn tables(&self) -> Result<Tables, String> {
        let catalogue = self.operator.settled().ok_or("the catalogue changes")?;
        let clients = catalogue.tables.get(&CLIENTS_TABLE).map(|table| table.id);
        let feeds: Vec<Feed> = self.world.cores().flat_map(|(_, core)| core.feeds()).collect();
        let mut own = catalogue.partitions.iter().filter(|(_, listed)| Some(listed.part.table) == clients);
        let is_through =
            |partition: usize| feeds.iter().any(|feed| feed.partition == partition && feed.is_through);
        if let Some((partition, _)) = own.find(|(partition, _)| !is_through(**partition)) {
            let feed = feeds.iter().find(|feed| feed.partition == *partition);
            return Err(format!("an index lacks changes of partition {partition}: {feed:?}"));
        }
        let read = Tables::read(catalogue, |partition| self.rows(partition, None));
        read.ok_or_else(|| "a partition is being read".to_owned())
    }

    /// Waits until nothing is in progress and tables are as they should be; returns them.
    fn tables_when(&mut self, what: &str, are_good: impl Fn(&Tables) -> bool) -> Result<Tables, Violation> {
        let (found, looked_ns) = (RefCell::new(Err(String::new())), Cell::new(0));
        let are_there = |simulation: &Self| {
            let now_ns = simulation.world.now_ns();
            if now_ns < looked_ns.get() + POLL_NS {
                return false;
            }
            looked_ns.set(now_ns);
            let mut found = found.borrow_mut();
            *found = simulation.tables().and_then(|tables| {
                if are_good(&tables) { Ok(tables) } else { Err("something is left in tables".to_owned()) }
            });
            found.is_ok()
        };
        let ended = self.until(what, SETTLED_NS_MAX, are_there);
        match (ended, found.into_inner()) {
            (Err(Violation::NoRecovery { what, after_s }), Err(why)) => {
                Err(Violation::NoRecovery { what: format!("{what}; {why}"), after_s })
            }
            (ended, found) => ended.map(|()| found.expect("it has waited for them")),
        }
    }

    /// Waits for background work to finish, then checks all derived data.
    pub(super) fn compare_tables(&mut self) -> Result<(), Violation> {
        let Some(items) = self.world.shape.items.clone() else { return Ok(()) };
        let tables = self.tables_when("what follows from items does not come to rest", Tables::are_free)?;
        let transactions = self.world.watch.transactions().clone();
        tables.check(&items, &transactions).map_err(Violation::TablesDiffer)?;
        self.finish_stream(&tables)?;
        if !items.has_stream() {
            self.tables_when("unneeded changes are retained", Tables::are_trimmed)?;
            return Ok(());
        }
        for txn in transactions.all().iter().filter(|txn| !tables.has(&items, txn)) {
            self.clients.end_transaction(self.world.now_ns(), txn.number, false);
        }
        self.advance_a_day(&items, &transactions)
    }

    /// Abandons decided transactions and advances a day before recovery. Each must stay atomic and leave no state
    /// behind.
    fn advance_a_day(&mut self, items: &Items, transactions: &Transactions) -> Result<(), Violation> {
        transactions.set_mode(ClientMode::Leaving);
        let count = self.world.shape.partitions / 2;
        let are_left = |simulation: &Self| simulation.world.watch.transactions().left() >= count;
        self.until("the last transactions do not end", LIVENESS_NS_MAX, are_left)?;
        transactions.set_mode(ClientMode::Resting);
        for node in 0..self.world.shape.nodes {
            self.world.jump_wall(node, DAY_NS);
            self.world.crash(node, Crash::Kill, DOWN_NS);
        }
        let tables = self.tables_when("something is left of transactions after a day", Tables::are_clean)?;
        tables.check_abandoned(items, transactions).map_err(Violation::TablesDiffer)
    }
}
