//! Runs that end with the loss of the whole cluster.
//!
//! Besides the usual faults, clocks jump, the store is replaced by an empty one, and tables are deleted under
//! transactions. Then every confirmed restore point, and times sampled from every recovery window up to its watermarks,
//! are rebuilt from the store alone and compared with the clients' journal.

use super::{Plan, Simulation};
use crate::archives::{Archive, CLUSTER, wanted};
use crate::client::backups::{Backup, Journal};
use crate::cluster::{Core, Shape};
use crate::machine::Crash;
use crate::swarm::Swarm;
use crate::violation::Violation;
use crate::world::Occurrence;
use evenkeel_archive::gaps::{Gap, gap_spans};
use evenkeel_archive::{MissingData, RebuildError, RebuildLimit, RebuildRequest, StoreProxy, Watermarks};
use evenkeel_host::Runtime;
use evenkeel_host::memory::TestRuntime;
use evenkeel_model::system_rows::is_item;
use evenkeel_model::{StoredHeader, TableId, Timestamp};
use std::collections::BTreeMap;
use std::ops::Range;

/// One seed in this many is such a run.
const DISASTERS_EVERY: u64 = 20;
const SECOND_NS: u64 = 1_000_000_000;
/// Rounds of a run, each with one fault of clocks or store.
const ROUNDS: u64 = 8;
const JUMP_NS: i64 = 2 * 3600 * 1_000_000_000;
/// Bound on the distance between true time and the timestamps of clocks that have not jumped.
const SKEW_NS: u64 = 3 * SECOND_NS;
/// Times sampled per window, besides its end.
const SAMPLES: u64 = 4;

/// Restored keys with their timestamps, by table.
type Restored = BTreeMap<TableId, BTreeMap<Vec<u8>, Timestamp>>;

/// Adapts the run if it ends in a disaster, and returns whether it does.
pub(super) fn begin<C: Core>(plan: &Plan, shape: &mut Shape, swarm: &mut Swarm) -> bool {
    let is_drawn = plan.seed % DISASTERS_EVERY == 9 && !plan.archives && !plan.has_features;
    if !C::KEEPS_ARCHIVES || !plan.disaster && !is_drawn {
        return false;
    }
    (shape.cores, shape.partitions) = (1, shape.nodes);
    // Pauses stop clocks for an unbounded time. Older disks are detected only while the tables stay the same.
    (swarm.pauses, swarm.old_copies, swarm.features, swarm.fault_pause_ns) =
        (false, false, false, 2 * SECOND_NS);
    true
}

/// Checks restored content against the journal.
struct Checker<'a> {
    archive: &'a Archive,
    journal: &'a Journal,
    /// When all clocks first jumped together. Later writes may have any timestamp.
    majority_jump_ns: Option<u64>,
}

impl<C: Core> Simulation<C> {
    pub(super) fn run_disaster(&mut self) -> Result<(), Violation> {
        let archive = self.world.archive.clone().expect("these runs keep an archive");
        let (journal, nodes) = (self.clients.begin_backups(&archive), self.world.shape.nodes);
        let mut checker = Checker { archive: &archive, journal: &journal, majority_jump_ns: None };
        self.world.after(3 * SECOND_NS, Occurrence::Fault);
        for round in 0..ROUNDS {
            archive.heal();
            self.run_with_faults(3 * SECOND_NS)?;
            let random = &mut self.world.fault_random;
            let (node, mut for_ns) =
                (random.below(nodes as u64) as usize, (SECOND_NS / 5) << random.below(5));
            let jumped = match random.below(6) {
                0 if round >= ROUNDS / 4 => {
                    checker.majority_jump_ns.get_or_insert(self.world.now_ns());
                    for_ns = 5 * SECOND_NS;
                    0..nodes
                }
                1 | 2 => 0..0,
                _ => node..node + 1,
            };
            archive.set_replaced(jumped.is_empty());
            jumped.clone().for_each(|node| self.world.jump_wall(node, JUMP_NS));
            self.run_with_faults(for_ns)?;
            jumped.for_each(|node| self.world.jump_wall(node, -JUMP_NS));
            archive.set_replaced(false);
        }
        (0..nodes).for_each(|node| self.world.crash(node, Crash::PowerCut, u64::MAX / 2));
        archive.heal();
        for backup in journal.backups.borrow().iter() {
            checker.check_backup(backup).map_err(Violation::ArchiveLacks)?;
            self.world.seen.note("backup restored after a disaster");
        }
        self.check_windows(&checker).map_err(Violation::ArchiveLacks)
    }

    fn run_with_faults(&mut self, for_ns: u64) -> Result<(), Violation> {
        let end_ns = self.world.now_ns() + for_ns;
        while self.world.now_ns() < end_ns {
            if self.step()? {
                self.inject_fault();
            }
        }
        Ok(())
    }

    /// Restores sampled times in all tables whose windows have them, so that transactions across tables are checked too.
    fn check_windows(&mut self, checker: &Checker<'_>) -> Result<(), String> {
        let Checker { archive, journal, .. } = checker;
        let watermarks = archive.ask(async |_| Watermarks::read(archive.store(), CLUSTER).await);
        let Some(watermarks) = watermarks.map_err(|error| error.to_string())? else { return Ok(()) };
        let mut windows = Vec::new();
        for (&table, &earliest) in journal.windows.borrow().iter() {
            let roots =
                self.archived.parts.iter().filter(|(_, part)| part.table == table.0 && part.parent.is_none());
            let covers: Option<Vec<_>> =
                roots.map(|(root, _)| self.closed_parts(*root, &watermarks)).collect();
            let (closed, parts): (Vec<Timestamp>, Vec<RebuildRequest>) =
                covers.into_iter().flatten().flatten().unzip();
            let gaps = archive.ask(async |store_proxy: StoreProxy| {
                gap_spans((CLUSTER, table), async |folder, after| store_proxy.list(folder, after).await).await
            });
            if let Some(latest) = closed.into_iter().min().filter(|latest| *latest >= earliest) {
                windows.push((earliest.0..=latest.0, gaps.map_err(|error| error.to_string())?, parts));
            }
        }
        for (window, ..) in &windows {
            let random = &mut self.world.fault_random;
            let sampled =
                (0..SAMPLES).map(|_| window.start() + random.below(window.end() - window.start() + 1));
            for time_ns in sampled.chain([*window.end()]) {
                let mut restored = Restored::new();
                let is_restorable =
                    |gaps| [0, 1].iter().all(|ms| Gap::at(gaps, time_ns / 1_000_000 + ms).is_none());
                for (_, _, parts) in windows
                    .iter()
                    .filter(|(window, gaps, _)| window.contains(&time_ns) && is_restorable(gaps))
                {
                    parts.iter().try_for_each(|part| {
                        checker.restore_closed(part, Timestamp(time_ns), &mut restored)
                    })?;
                    self.world.seen.note("time restored after a disaster");
                }
                checker.compare(&restored, checker.around(Timestamp(time_ns)))?;
            }
        }
        Ok(())
    }

    /// The newest partitions with watermarks that hold the keys of this one, and their closed times.
    fn closed_parts(
        &self,
        partition: usize,
        watermarks: &Watermarks,
    ) -> Option<Vec<(Timestamp, RebuildRequest)>> {
        let children = self.archived.parts.iter().filter(|(_, part)| part.parent == Some(partition));
        let children: Vec<_> =
            children.filter_map(|(child, _)| self.closed_parts(*child, watermarks)).collect();
        if children.len() == 2 {
            return Some(children.concat());
        }
        let wanted = wanted(partition, &self.archived.parts[&partition], RebuildLimit::End);
        Some(vec![(watermarks.partitions.get(&wanted.folder.partition)?.time, wanted)])
    }
}

fn true_ns(time: Timestamp) -> u64 {
    time.0.saturating_sub(TestRuntime::new(0).wall_ns())
}

impl Checker<'_> {
    fn check_backup(&self, Backup { cut, taken_ns }: &Backup) -> Result<(), String> {
        let mut restored = Restored::new();
        for part in &cut.parts {
            self.restore(
                &RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref()),
                &mut restored,
            )?;
        }
        self.compare(&restored, taken_ns.clone().unwrap_or_else(|| self.around(cut.time)))
    }

    /// Restores a time that a watermark has closed. An idle partition has no later entry.
    fn restore_closed(
        &self,
        all: &RebuildRequest,
        time: Timestamp,
        into: &mut Restored,
    ) -> Result<(), String> {
        let wanted = RebuildRequest { until: RebuildLimit::Time(time), ..all.clone() };
        match self.archive.ask(async |store_proxy: StoreProxy| store_proxy.plan(wanted.clone()).await) {
            Err(RebuildError::Missing(MissingData::NotYet { .. })) => self.restore(all, into),
            _ => self.restore(&wanted, into),
        }
    }

    fn restore(&self, wanted: &RebuildRequest, into: &mut Restored) -> Result<(), String> {
        let (_, items) = self.archive.rebuild(wanted).map_err(|error| format!("{wanted:?}: {error}"))?;
        let table = into.entry(wanted.folder.table).or_default();
        for item in items.iter().filter(|item| is_item(&item.key)) {
            let header = StoredHeader::read(&item.image).map_err(|error| error.to_string())?;
            table.insert(item.key.to_vec(), header.timestamp);
        }
        Ok(())
    }

    /// The true times between which a timestamp lies.
    fn around(&self, time: Timestamp) -> Range<u64> {
        let at_ns = true_ns(time);
        at_ns.saturating_sub(SKEW_NS).min(self.majority_jump_ns.unwrap_or(u64::MAX))..at_ns + SKEW_NS
    }

    /// Requires every transaction acknowledged before the interval, none sent after it, and no part of one.
    fn compare(&self, restored: &Restored, interval_ns: Range<u64>) -> Result<(), String> {
        let mut unknown_count: usize = restored.values().map(BTreeMap::len).sum();
        for insert in self.journal.inserts.borrow().iter() {
            let items: Vec<_> =
                insert.items.iter().filter_map(|(table, key)| Some(restored.get(table)?.get(key))).collect();
            let count = items.iter().flatten().count();
            unknown_count -= count;
            let is_due = insert.acknowledged_ns.is_some_and(|at_ns| at_ns < interval_ns.start);
            let is_future = |time: &&Timestamp| true_ns(**time) > JUMP_NS.cast_unsigned();
            let fault = match count {
                0 if is_due && !items.is_empty() => "lacks",
                0 => continue,
                _ if count < items.len() => "has part of",
                _ if insert.is_rejected || insert.sent_ns > interval_ns.end => "must not have",
                _ if self.majority_jump_ns.is_none() && items.iter().flatten().any(is_future) => {
                    "has a wrong clock's time in"
                }
                _ => continue,
            };
            return Err(format!("a restore of {interval_ns:?} ns {fault} {insert:?}"));
        }
        if unknown_count == 0 {
            Ok(())
        } else {
            Err(format!("{unknown_count} restored items were never written"))
        }
    }
}
