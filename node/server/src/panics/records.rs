//! The panics that have ended a node, and what they quarantine.
//!
//! | two panics within a day | quarantine |
//! |---|---|
//! | in the work of one replica | that replica |
//! | in the work of two replicas of one table | all of the table's replicas on the node |
//! | in requests of one kind to one table | those requests, on the node |
//! | at one [location](super::sites), in one kind of work for two tables | that kind of work for all tables, on the node |
//!
//! Each shard's [file](super::file) has one line per partition and kind of request. A line has the partition, the
//! number of panics, the Unix time of the last one, the operator's decision, `panicked at` and the location. The decision
//! is `keep`, `rebuild`, or `released=` and a Unix time. The partition is followed by `/TABLE` if that is known, and then by `/KIND` for a request. Work for no partition counts as the catalogue's,
//! which is never quarantined.

use super::file::PanicFile;
use super::sites::{self, Site};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::{PartitionId, TableId};
use evenkeel_node_service::{HeldWork, QuarantinedOperation, WorkKind};
use evenkeel_wire::Kind;
use evenkeel_wire::message::PanicReport;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const QUARANTINE_PANICS: u32 = 2;
/// Panics that are further apart do not add up.
pub const WINDOW_SECONDS: u64 = 24 * 3600;

/// The panics of one replica's own work, or of one kind of request to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub partition: PartitionId,
    pub table: Option<TableId>,
    pub operation: Option<Kind>,
    /// 0 for a replica that is quarantined only with its table, or with work that is held back.
    pub count: u32,
    pub last_seconds: u64,
    /// An operator wants the replica replaced.
    pub rebuild: bool,
    /// When an operator has released it. The next panic counts from then.
    pub released_seconds: Option<u64>,
    /// Where the last one was. Its message may quote an item, and is not recorded.
    pub location: String,
}

/// The records and sites of all of a node's shards, oldest first.
#[derive(Debug, Default)]
pub struct NodeRecords {
    records: Vec<Record>,
    sites: Vec<Site>,
}

impl Record {
    /// Whether its own panics quarantine its subject.
    pub fn is_quarantined(&self) -> bool {
        self.count >= QUARANTINE_PANICS && self.partition != PartitionId::CATALOGUE
    }

    /// Whether the replica has panicked repeatedly even in quarantine, where it only saves its state.
    pub fn is_unsavable(&self) -> bool {
        self.count >= 2 * QUARANTINE_PANICS
    }

    pub fn report(&self, is_fatal: bool) -> PanicReport {
        PanicReport {
            location: self.location.clone(),
            at_seconds: self.last_seconds,
            is_fatal,
            partition: Some(self.partition).filter(|id| *id != PartitionId::CATALOGUE),
            operation: self.operation.map(|kind| format!("{kind:?}")),
        }
    }

    /// Whether a panic at this time closely follows its last one, or its release.
    fn is_recent_at(&self, seconds: u64) -> bool {
        seconds.saturating_sub(self.released_seconds.unwrap_or(self.last_seconds)) <= WINDOW_SECONDS
    }

    /// Whether its panics add up with those of another record.
    fn has_cause_of(&self, other: &Record) -> bool {
        let is_same_table = self.table.is_some() && self.table == other.table;
        self.operation == other.operation && (is_same_table || self.partition == other.partition)
    }

    /// Whether it is of the same work and location as a site.
    fn is_at(&self, site: &Site) -> bool {
        let operation = match site.work {
            WorkKind::Request(kind) => Some(kind),
            WorkKind::Replica(_) => None,
        };
        self.operation == operation && self.location == site.location
    }

    pub fn parse(line: &str) -> Option<Record> {
        let mut fields = line.split(' ');
        let mut subject = fields.next()?.split('/');
        let partition = PartitionId(subject.next()?.parse().ok()?);
        let table = subject.next().and_then(|table| table.parse().ok()).map(TableId);
        let operation = match subject.next() {
            Some(kind) => Some(Kind::from_number(kind.parse().ok()?)?),
            None => None,
        };
        let count = fields.next()?.parse().ok()?;
        let last_seconds = fields.next()?.parse().ok()?;
        let decision = fields.next()?;
        let rebuild = decision == "rebuild";
        let released_seconds = decision.strip_prefix("released=").and_then(|seconds| seconds.parse().ok());
        let location = fields.nth(2).unwrap_or_default().trim_end_matches(':').to_owned();
        Some(Record { partition, table, operation, count, last_seconds, rebuild, released_seconds, location })
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { partition, table, operation, count, last_seconds, rebuild, released_seconds, location } =
            self;
        let table = table.map_or(String::new(), |table| table.0.to_string());
        let subject = match operation {
            Some(kind) => format!("{partition}/{table}/{}", *kind as u16),
            None if table.is_empty() => partition.to_string(),
            None => format!("{partition}/{table}"),
        };
        let decision = match released_seconds {
            _ if *rebuild => "rebuild".to_owned(),
            Some(seconds) => format!("released={seconds}"),
            None => "keep".to_owned(),
        };
        write!(f, "{subject} {count} {last_seconds} {decision} panicked at {location}")
    }
}

impl NodeRecords {
    /// Reads the files of these shards. A missing one has no records.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read<'a>(shards: impl IntoIterator<Item = &'a Path>) -> io::Result<NodeRecords> {
        let mut all = NodeRecords::default();
        for shard in shards {
            let file = PanicFile::read(shard)?;
            all.records.extend(file.records);
            all.sites.extend(file.sites);
        }
        all.records.sort_indirect_by_key(|record| record.last_seconds);
        all.sites.sort_indirect_by_key(|site| site.seconds);
        Ok(all)
    }

    pub fn last(&self) -> Option<PanicReport> {
        self.records.iter().rfind(|record| record.count > 0).map(|record| record.report(true))
    }

    /// The tables whose replicas are all quarantined, each with the panic that decided it.
    pub fn tables(&self) -> SortedMap<TableId, Record> {
        let of_replicas = self.repeated().filter(|record| record.operation.is_none());
        of_replicas.filter_map(|record| Some((record.table?, record.clone()))).collect()
    }

    pub fn operations(&self) -> Vec<QuarantinedOperation> {
        let quarantined = self.repeated().chain(self.records.iter().filter(|record| record.is_quarantined()));
        let operation = |record: &Record| {
            let (table, kind) = record.table.zip(record.operation)?;
            let partition = record.partition;
            let location = record.location.clone();
            Some(((table, kind as u16), QuarantinedOperation { table, kind, partition, location }))
        };
        quarantined.filter_map(operation).collect::<SortedMap<_, _>>().into_values().collect()
    }

    pub fn held_work(&self) -> Vec<HeldWork> {
        sites::held_work(&self.sites)
    }

    /// The sites that hold back work, and that a partition has caused or is quarantined by.
    fn holds_of(&self, id: PartitionId) -> Vec<&Site> {
        let is_related = |site: &&Site| {
            site.partition == id
                || self.records.iter().any(|record| record.partition == id && record.is_at(site))
        };
        sites::repeated(&self.sites).filter(is_related).collect()
    }

    /// The records that closely follow one with the same cause in another partition.
    fn repeated(&self) -> impl Iterator<Item = &Record> {
        let counted = || {
            self.records
                .iter()
                .filter(|record| record.count > 0 && record.partition != PartitionId::CATALOGUE)
        };
        let is_repeated = move |(index, record): &(usize, &Record)| {
            counted().take(*index).any(|earlier| {
                earlier.partition != record.partition
                    && earlier.has_cause_of(record)
                    && earlier.is_recent_at(record.last_seconds)
            })
        };
        counted().enumerate().filter(is_repeated).map(|(_, record)| record)
    }

    /// The records through which a partition is quarantined, or has quarantined an operation. If it has to do with work
    /// that is held back, all records of that location.
    fn causes(&self, id: PartitionId) -> Vec<Record> {
        let tables = self.tables();
        let operations = self.operations();
        let is_cause = |record: &&Record| match record.operation {
            Some(kind) => operations.iter().any(|one| (Some(one.table), one.kind) == (record.table, kind)),
            None => record.is_quarantined() || record.table.is_some_and(|table| tables.contains_key(&table)),
        };
        let holds = self.holds_of(id);
        let is_held = |record: &Record| holds.iter().any(|site| record.is_at(site));
        self.records
            .iter()
            .filter(|record| record.partition == id && is_cause(record) || is_held(record))
            .cloned()
            .collect()
    }
}

/// Ends the quarantine of a partition's replicas in these shards at their next start, with that of its table, of the
/// operations that panicked on it, and of the work that is held back with it. One more panic quarantines a replica or an
/// operation again. With `rebuild`, a replica is replaced from the others instead. Returns the shards that it has changed.
/// The node may be running.
///
/// # Errors
/// A file cannot be read or written.
pub fn release_quarantine(shards: &[PathBuf], id: PartitionId, rebuild: bool) -> io::Result<Vec<PathBuf>> {
    let all = NodeRecords::read(shards.iter().map(PathBuf::as_path))?;
    let mut causes = all.causes(id);
    causes.retain(|cause| !rebuild || cause.operation.is_none());
    let is_released = |record: &Record| causes.iter().any(|cause| cause.has_cause_of(record));
    let holds = all.holds_of(id);
    let is_site_released = |site: &Site| !rebuild && holds.iter().any(|hold| hold.has_cause_of(site));
    // Each cause keeps its last panic, which `status` shows.
    let last_of =
        |cause: &Record| all.records.iter().rfind(|record| record.count > 0 && cause.has_cause_of(record));
    let kept: Vec<&Record> = causes.iter().filter_map(last_of).collect();
    let mut changed = Vec::new();
    for shard in shards {
        let file = PanicFile::read(shard)?;
        let is_changed = |record: &Record| is_released(record) && (!rebuild || record.partition == id);
        if !file.records.iter().any(is_changed) && !file.sites.iter().any(is_site_released) {
            continue;
        }
        PanicFile::update(shard, |PanicFile { records, sites }| {
            sites.retain(|site| !is_site_released(site));
            if rebuild {
                let own = records.iter_mut().filter(|record| record.partition == id && is_released(record));
                return own.for_each(|record| record.rebuild = true);
            }
            records.retain(|record| !is_released(record) || kept.contains(&record));
            for record in records.iter_mut().filter(|record| is_released(record)) {
                record.count = QUARANTINE_PANICS - 1;
                record.rebuild = false;
                record.released_seconds = Some(now_seconds());
            }
        })?;
        changed.push(shard.clone());
    }
    Ok(changed)
}

/// Counts a panic.
pub fn add(shard: &Path, panic: &Record, work: Option<WorkKind>) -> io::Result<()> {
    PanicFile::update(shard, |PanicFile { records, sites }| {
        if let Some((work, table)) =
            work.zip(panic.table).filter(|_| panic.partition != PartitionId::CATALOGUE)
        {
            let Record { partition, last_seconds: seconds, location, .. } = panic.clone();
            let site = Site { work, table, partition, seconds, location };
            sites.retain(|earlier| earlier.table != table || !earlier.has_cause_of(&site));
            sites.push(site);
        }
        let is_same =
            |record: &mut Record| (record.partition, record.operation) == (panic.partition, panic.operation);
        let earlier = records
            .extract_if(.., is_same)
            .last()
            .filter(|earlier| earlier.is_quarantined() || earlier.is_recent_at(panic.last_seconds));
        let Record { count, rebuild, .. } = earlier.unwrap_or_default();
        records.push(Record { count: count.saturating_add(1), rebuild, ..panic.clone() });
    })
}

pub fn now_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::panics::file::NAME;
    use evenkeel_storage::Activity;

    /// Two shards of a node.
    struct Node(tempfile::TempDir);

    impl Node {
        fn new() -> Node {
            let node = Node(tempfile::tempdir().unwrap());
            for shard in node.shards().iter() {
                std::fs::create_dir(shard).unwrap();
            }
            node
        }

        fn shards(&self) -> [PathBuf; 2] {
            ["even", "odd"].map(|name| self.0.path().join(name))
        }

        /// A table has ten partitions, which alternate between the shards.
        fn panic(&self, id: u64, operation: Option<Kind>, last_seconds: u64) {
            let work = operation.map_or(WorkKind::Replica(Activity::Flushes), WorkKind::Request);
            self.panic_at(&format!("a.rs:{}:2", id / 10), id, work, last_seconds);
        }

        fn panic_at(&self, location: &str, id: u64, work: WorkKind, last_seconds: u64) {
            let operation = if let WorkKind::Request(kind) = work { Some(kind) } else { None };
            let partition = PartitionId(id);
            let table = Some(TableId(id / 10));
            let location = location.to_owned();
            let record = Record { partition, table, operation, last_seconds, location, ..Record::default() };
            add(&self.shards()[id as usize % 2], &record, Some(work)).unwrap();
        }

        fn records(&self) -> NodeRecords {
            NodeRecords::read(self.shards().iter().map(PathBuf::as_path)).unwrap()
        }

        fn quarantined(&self) -> String {
            let records = self.records();
            let replicas =
                records.records.iter().filter(|record| record.is_quarantined() && record.operation.is_none());
            let mut names: Vec<String> =
                replicas.map(|record| format!("replica {}", record.partition)).collect();
            names.extend(records.tables().keys().map(|table| format!("table {}", table.0)));
            names.extend(records.operations().iter().map(|one| format!("{:?} on {}", one.kind, one.table.0)));
            names.extend(records.held_work().iter().map(|held| format!("{} on all", held.work)));
            names.join(", ")
        }

        fn release(&self, id: u64) -> usize {
            release_quarantine(&self.shards(), PartitionId(id), false).unwrap().len()
        }
    }

    #[test]
    fn only_repeated_recent_panics_quarantine_and_never_the_catalogue() {
        let node = Node::new();
        std::fs::write(node.shards()[1].join(NAME), b"torn \xff\n9 2\n").unwrap();
        let late = WINDOW_SECONDS + 6;
        for (id, seconds) in [(0, 1), (0, 2), (0, 3), (28, 4), (17, 5), (17, late), (29, late)] {
            node.panic(id, None, seconds);
            assert_eq!(node.quarantined(), "");
        }
        node.panic(17, None, late + 1);
        assert_eq!(node.quarantined(), "replica 17");
        assert_eq!(node.records().last().unwrap().partition, Some(PartitionId(17)));
    }

    #[test]
    fn two_panics_quarantine_their_common_cause_and_one_more_does_after_a_release() {
        let get = Some(Kind::Get);
        for (second, operation, expected) in
            [(11, None, "replica 11"), (12, None, "table 1"), (11, get, "Get on 1"), (12, get, "Get on 1")]
        {
            let node = Node::new();
            node.panic(11, operation, 1);
            node.panic(13, Some(Kind::Put), 2);
            node.panic(21, operation, 2);
            assert_eq!((node.quarantined().as_str(), node.release(11)), ("", 0));
            node.panic(second, operation, 3);
            assert_eq!(node.quarantined(), expected);
            let last = node.records().last();
            assert_eq!(node.release(11), 1 + usize::from(second != 11));
            assert_eq!((node.quarantined().as_str(), node.records().last()), ("", last));
            node.panic(11, operation, now_seconds());
            assert_eq!(node.quarantined(), expected);
        }
    }

    #[test]
    fn one_location_in_two_tables_holds_back_its_kind_of_work_until_either_is_released() {
        let kinds = Activity::ALL.map(WorkKind::Replica).into_iter().chain([WorkKind::Request(Kind::Get)]);
        for (work, released) in kinds.zip([11, 42].into_iter().cycle()) {
            let node = Node::new();
            let now = WINDOW_SECONDS + 2;
            node.panic_at("a.rs:1:2", 51, work, 1);
            node.panic_at("a.rs:1:2", 11, work, now);
            node.panic_at("a.rs:1:2", 0, work, now);
            node.panic_at("b.rs:1:2", 21, work, now);
            node.panic_at("a.rs:1:2", 31, WorkKind::Request(Kind::Put), now);
            assert_eq!(node.quarantined(), "");
            node.panic_at("a.rs:1:2", 42, work, now + 1);
            assert_eq!(node.release(21), 0);
            assert_eq!(node.quarantined(), format!("{work} on all"));
            assert_eq!(node.release(released), 2);
            assert_eq!(node.quarantined(), "");
            assert_eq!(node.release(released), 0);
        }
    }

    #[test]
    fn held_work_outlasts_the_records_of_deleted_tables_and_its_release_ends_their_quarantines() {
        let settings = WorkKind::Replica(Activity::Settings);
        for are_deleted in [false, true] {
            let node = Node::new();
            for id in [11, 11, 21] {
                node.panic_at("a.rs:1:2", id, settings, 1);
            }
            assert_eq!(node.quarantined(), "replica 11, settings on all");
            if are_deleted {
                PanicFile::update(&node.shards()[1], |file| file.records.clear()).unwrap();
                assert_eq!(node.quarantined(), "settings on all");
            }
            assert_eq!(node.release(21), 1);
            assert_eq!(node.quarantined(), "");
        }
    }

    /// Release 0.5.0 parses records as this one does, and drops all other lines.
    #[test]
    fn the_records_of_a_file_with_sites_are_those_of_the_previous_release() {
        let node = Node::new();
        let path = node.shards()[1].join(NAME);
        std::fs::write(&path, "11/1/2 2 5 keep panicked at a.rs:1:2\n   ").unwrap();
        node.panic_at("b.rs:3:4", 21, WorkKind::Replica(Activity::Settings), 6);
        let text = std::fs::read_to_string(&path).unwrap();
        let lines: Vec<&str> = text.trim_end().lines().collect();
        let site = "site settings 2 21 6 b.rs:3:4";
        assert_eq!(
            lines,
            ["11/1/2 2 5 keep panicked at a.rs:1:2", "21/2 1 6 keep panicked at b.rs:3:4", site]
        );
        assert_eq!(Record::parse(site), None);
        assert_eq!(node.quarantined(), "Get on 1");
    }

    #[test]
    fn a_record_of_the_previous_release_keeps_its_quarantine_and_loses_its_message() {
        let record = Record::parse("7 2 100 keep panicked at a.rs:1:2: the item is secret").unwrap();
        assert!(record.is_quarantined());
        assert_eq!(record.to_string(), "7 2 100 keep panicked at a.rs:1:2");
    }
}
