//! Checks for seeds with an archive.
//!
//! After healing, the archive alone must soon restore each partition's current content and earlier consistency points,
//! except in reported gaps. No new gap may appear. Some seeds also restore the clients' table to a point in time during
//! a catalogue failover.

use super::{LIVENESS_NS_MAX, Plan, Simulation};
use crate::archives::{Archive, wanted};
use crate::cluster::{CLIENTS_TABLE, Command, Core, CoreAddr, RESTORED_TABLE, ReplicaState, Shape, Table};
use crate::machine::Crash;
use crate::names::partition_number;
use crate::routes::Part;
use crate::swarm::Swarm;
use crate::tables::Rows;
use crate::violation::Violation;
use evenkeel_archive::{Item, RebuildLimit, RebuildRequest};
use evenkeel_history::{Consistency, Request};
use evenkeel_host::Runtime;
use evenkeel_model::compact;
use evenkeel_model::system_rows::is_item;
use evenkeel_model::{Slot, TableId, Timestamp};
use evenkeel_storage::item_hash;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::rc::Rc;

/// One seed in this many keeps an archive.
const ARCHIVES_EVERY: u64 = 10;
/// Enough WAL segments that few are recycled before upload.
const SEGMENTS: u64 = 128;
/// One seed in this many restores a table.
const RESTORES_EVERY: u64 = 50;
/// How long it may take until the archive has what was written.
const ARCHIVED_NS_MAX: u64 = 120_000_000_000;
/// Timeout for a restored table to be fully replicated.
const RESTORED_NS_MAX: u64 = 300_000_000_000;
/// The poll and retry interval.
const POLL_NS: u64 = 500_000_000;
/// Time to finish comparisons that date from before healing.
const SETTLE_NS: u64 = 10_000_000_000;
/// Downtime of the catalogue's leader during the restore.
const DOWN_NS: u64 = 1_000_000_000;
/// The number of earlier consistency points checked.
const MARKS: usize = 20;

type Images = BTreeMap<Rc<[u8]>, Rc<[u8]>>;
type Marks = BTreeMap<(usize, u64), (u128, CoreAddr)>;

/// State collected for the final archive check.
#[derive(Default)]
pub(super) struct Archived {
    /// The key ranges of all past and present partitions.
    pub parts: BTreeMap<usize, Part>,
    /// Moments in which something went wrong, in nanoseconds since the Unix epoch.
    moments: Vec<u64>,
}

/// Has a run keep an archive, if it should.
pub(super) fn begin<C: Core>(plan: &Plan, shape: &mut Shape, swarm: &mut Swarm) -> Option<Archive> {
    if !C::KEEPS_ARCHIVES || !plan.archives && !plan.disaster && !plan.has_extra(ARCHIVES_EVERY, 4) {
        return None;
    }
    shape.segments.1 = SEGMENTS;
    // Disaster runs make their own clock jumps.
    swarm.wall_jumps = false;
    Some(Archive::new(plan.seed, plan.mutants))
}

impl<C: Core> Simulation<C> {
    pub(super) fn record_part(&mut self, replica: &ReplicaState) {
        if self.world.archive.is_some() {
            self.archived.parts.entry(replica.partition).or_insert_with(|| replica.part.clone());
        }
    }

    /// Injects or clears an object store fault.
    pub(super) fn inject_archive_fault(&mut self) {
        if let Some(archive) = &self.world.archive {
            self.world.seen.note(archive.inject_faults());
            let now_ns = self.wall_ns();
            self.archived.moments.push(now_ns);
        }
    }

    fn wall_ns(&mut self) -> u64 {
        self.world.slot_mut(CoreAddr { node: 0, core: 0 }).runtime.wall_ns()
    }

    /// Checks that the archive has everything, and soon has what comes later.
    pub(super) fn check_archive(&mut self) -> Result<(), Violation> {
        let Some(archive) = self.world.archive.clone() else { return Ok(()) };
        // Consistency points reached while waiting need not be archived yet.
        let marks = self.marks.clone();
        self.compare_present(&archive)?;
        self.compare_past(&archive, &marks)?;
        self.pass(SETTLE_NS)?;
        let gaps = archive.gaps();
        for request in [Request::Increment { by: 1 }, Request::Get { consistency: Consistency::Strong }] {
            for key in self.world.routes.first_keys() {
                self.clients.require_operation(key, request);
            }
            let are_idle = |simulation: &Self| simulation.clients.are_idle();
            self.until("a partition does not answer", LIVENESS_NS_MAX, are_idle)?;
        }
        self.compare_present(&archive)?;
        if let Some(gap) = archive.gaps().difference(&gaps).next() {
            return Err(Violation::ArchiveLacks(format!("{gap:?}, and nothing was wrong then")));
        }
        let restores = self.plan.archives || self.plan.seed % RESTORES_EVERY == 4;
        // Table features add rows that a restore does not copy.
        if restores && self.world.shape.items.is_none() { self.restore(&archive) } else { Ok(()) }
    }

    fn pass(&mut self, for_ns: u64) -> Result<(), Violation> {
        let end_ns = self.world.now_ns() + for_ns;
        while self.world.now_ns() < end_ns {
            self.step()?;
        }
        Ok(())
    }

    /// What a partition holds now.
    fn read(&mut self, partition: usize) -> Result<Rc<Rows>, Violation> {
        let read: RefCell<Option<Rc<Rows>>> = RefCell::default();
        let is_read = |simulation: &Self| {
            read.replace(simulation.rows(partition, None));
            read.borrow().is_some()
        };
        self.until("a partition cannot be read", LIVENESS_NS_MAX, is_read)?;
        Ok(read.into_inner().expect("it was waited for"))
    }

    /// Waits until the archive has what all partitions hold, and compares that.
    fn compare_present(&mut self, archive: &Archive) -> Result<(), Violation> {
        let end_ns = self.world.now_ns() + ARCHIVED_NS_MAX;
        let listed = self.operator.catalogue().partitions.iter();
        let parts: Vec<(usize, Part)> = listed.map(|(id, listed)| (*id, listed.part.clone())).collect();
        for (partition, part) in parts {
            // A restarted archive lacks earlier states, and under writes it always lags.
            let mut held = Vec::new();
            loop {
                held.push(self.read(partition)?);
                match compare(archive, partition, &part, &held)? {
                    None => break,
                    Some(lacking) if self.world.now_ns() > end_ns => {
                        return Err(Violation::ArchiveLacks(lacking));
                    }
                    Some(_) => self.pass(POLL_NS)?,
                }
            }
        }
        Ok(())
    }

    /// Compares the archive with the replicas at some of these consistency points.
    fn compare_past(&self, archive: &Archive, marks: &Marks) -> Result<(), Violation> {
        let tables = self.operator.catalogue().tables.values().map(|table| table.id);
        let tables: BTreeSet<u64> = tables.chain([TableId::CATALOGUE.0]).collect();
        let marks = marks.iter().filter_map(|((partition, slot), (hash, _))| {
            let part = self.archived.parts.get(partition).filter(|part| tables.contains(&part.table));
            Some((*partition, part?, *slot, *hash))
        });
        let marks: Vec<(usize, &Part, u64, u128)> = marks.collect();
        // If all of a partition was lost by the time the store was back, its archive begins after that.
        let gaps: Vec<usize> = archive.missing().iter().map(|gap| partition_number(gap.partition)).collect();
        for &(partition, part, slot, hash) in marks.iter().step_by(marks.len().div_ceil(MARKS).max(1)) {
            match archive.rebuild(&wanted(partition, part, RebuildLimit::Slot(Slot(slot)))) {
                Ok((rebuilt, _)) if rebuilt.hash == hash => {
                    self.world.seen.note("archive compared with a mark");
                }
                Ok(_) => return Err(Violation::ArchiveDiffers { partition, slot }),
                // A parent's gap also affects its children.
                Err(_) if gaps.iter().any(|gap| self.descends_from(*gap, partition)) => {}
                Err(error) => return Err(Violation::ArchiveLacks(format!("mark at slot {slot}: {error}"))),
            }
        }
        Ok(())
    }

    /// Whether a partition is another one, or has come of that by splits.
    fn descends_from(&self, partition: usize, other: usize) -> bool {
        let parent = |partition: &usize| self.archived.parts.get(partition)?.parent;
        successors(Some(partition), parent).any(|whole| whole == other)
    }

    /// Retries a command until it takes effect.
    fn retry(&mut self, order: Command, what: &str, done: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        let end_ns = self.world.now_ns() + RESTORED_NS_MAX;
        while !done(self) {
            if self.world.now_ns() > end_ns {
                let (what, after_s) = (what.to_owned(), RESTORED_NS_MAX / 1_000_000_000);
                return Err(Violation::NoRecovery { what, after_s });
            }
            self.world.order(order);
            self.pass(POLL_NS)?;
        }
        Ok(())
    }

    /// A table, as the catalogue has it.
    fn table(&self, table: u32) -> Option<Table> {
        self.operator.catalogue().tables.get(&table).copied()
    }

    /// A restorable time: that of a fault, or else now.
    fn restorable_time(&mut self, archive: &Archive) -> u64 {
        let gaps = archive.missing();
        let is_there = |time_ns: &u64| {
            let time = Timestamp(*time_ns);
            // Where a gap begins, what is lost may have the same time as what is there.
            !gaps.iter().any(|gap| (gap.from..gap.to).contains(&time))
        };
        let moments: Vec<u64> = self.archived.moments.iter().copied().filter(is_there).collect();
        moments.get(moments.len() / 2).copied().unwrap_or_else(|| self.wall_ns())
    }

    /// Restores the clients' table to a point in time and verifies it.
    fn restore(&mut self, archive: &Archive) -> Result<(), Violation> {
        let time_ns = self.restorable_time(archive);
        self.retry(Command::CutTable { time_ns }, "a table is not cut", |_| archive.cut().is_some())?;
        let is_begun = |simulation: &Self| simulation.table(RESTORED_TABLE).is_some();
        self.retry(Command::RestoreTable, "no table is made of the archive", is_begun)?;
        self.depose();
        let is_ready = |simulation: &Self| {
            let is_ready = simulation.table(RESTORED_TABLE).is_some_and(|table| table.is_ready);
            is_ready && simulation.operator.settled().is_some()
        };
        self.until("a table is not restored", RESTORED_NS_MAX, is_ready)?;
        let cut = archive.cut().expect("it was there before");
        let mut expected = Images::new();
        for part in &cut.parts {
            let wanted = RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref());
            let rebuilt = archive.rebuild(&wanted);
            let (_, items) = rebuilt.map_err(|error| Violation::ArchiveLacks(error.to_string()))?;
            let pair = |item: Item| -> (Rc<[u8]>, Rc<[u8]>) { (Rc::from(item.key), Rc::from(item.image)) };
            expected.extend(items.into_iter().map(pair).filter(|(key, _)| is_item(key)));
        }
        let restored = self.read_table(RESTORED_TABLE)?;
        if restored != expected {
            let (there, wanted) = (restored.len(), expected.len());
            let what = format!("the restored one has {there} items, not the {wanted} of the archive");
            return Err(Violation::TablesDiffer(what));
        }
        self.world.seen.note("table restored");
        let present = self.read_table(CLIENTS_TABLE)?;
        check_moment(&restored, &present, cut.time).map_err(Violation::TablesDiffer)
    }

    /// Crashes the catalogue's leader if the restore is still running.
    fn depose(&mut self) {
        let leads = |(place, core): (CoreAddr, &C)| {
            let is_leader = core.replicas().iter().any(|copy| copy.partition == 0 && copy.serves);
            is_leader.then_some(place)
        };
        let leader = self.world.cores().find_map(leads);
        let is_made = self.table(RESTORED_TABLE).is_some_and(|table| table.is_ready);
        if let Some(leader) = leader.filter(|_| !is_made) {
            self.world.crash(leader.node, Crash::Kill, DOWN_NS);
            self.world.seen.note("restore resumed by another leader");
        }
    }

    /// All items of a table.
    fn read_table(&mut self, table: u32) -> Result<Images, Violation> {
        let id = self.table(table).expect("it is no longer being deleted").id;
        let listed = self.operator.catalogue().partitions.iter();
        let own = listed.filter(|(_, listed)| listed.part.table == id);
        let own: Vec<usize> = own.map(|(partition, _)| *partition).collect();
        let mut items = Images::new();
        for partition in own {
            let rows = self.read(partition)?;
            items.extend(rows.rows.iter().filter(|(key, _)| is_item(key)).cloned());
        }
        Ok(items)
    }
}

/// Compares a partition's recorded states with the archive. Returns what is missing if none is archived yet.
fn compare(
    archive: &Archive,
    partition: usize,
    part: &Part,
    held: &[Rc<Rows>],
) -> Result<Option<String>, Violation> {
    let mut lacking = None;
    for Rows { applied: slot, rows } in held.iter().map(|held| &**held) {
        let hashes = rows.iter().map(|(key, image)| item_hash(key, image));
        let hash = hashes.fold(0, u128::wrapping_add);
        match archive.rebuild(&wanted(partition, part, RebuildLimit::Slot(Slot(*slot)))) {
            Ok((rebuilt, _)) if rebuilt.hash == hash => return Ok(None),
            Ok(_) => return Err(Violation::ArchiveDiffers { partition, slot: *slot }),
            Err(error) => lacking = Some(format!("slot {slot}: {error}")),
        }
    }
    Ok(lacking)
}

/// Checks that items last written by `time` are equal in the restored and the current table.
fn check_moment(then: &Images, now: &Images, time: Timestamp) -> Result<(), String> {
    let written =
        |image: &[u8]| compact::Item::read(image).expect("a stored item is whole").header().timestamp;
    if let Some(late) = then.values().map(|image| written(image)).find(|written| *written > time) {
        return Err(format!("of {time:?} there is an item that was written at {late:?}"));
    }
    let mut old = now.iter().filter(|(_, image)| written(image) <= time);
    match old.find(|(key, image)| then.get(*key) != Some(*image)) {
        Some((key, _)) => {
            Err(format!("of {time:?} the item under {key:?} is missing, or another one is there"))
        }
        None => Ok(()),
    }
}
