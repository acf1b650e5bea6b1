//! The panics that have ended a node, and what they quarantine.
//!
//! | two panics within a day | quarantine |
//! |---|---|
//! | in the work of one replica | that replica |
//! | in the work of two replicas of one table | all of the table's replicas on the node |
//! | in requests of one kind to one table | those requests, on the node |
//!
//! Each shard directory has a text file with one line per partition and kind of request. A line has the partition, the
//! number of panics, the Unix time of the last one, the operator's decision, `panicked at` and the location. The decision
//! is `keep`, `rebuild`, or `released=` and a Unix time. The partition is followed by `/TABLE` if that is known, and then by `/KIND` for a request. Work for no partition counts as the catalogue's,
//! which is never quarantined. The file is padded and overwritten in place, so recording works on a full disk.
//! No data depends on it: if a line is lost, the replica runs again and is quarantined again.

use evenkeel_model::{PartitionId, TableId};
use evenkeel_node_service::QuarantinedOperation;
use evenkeel_wire::Kind;
use evenkeel_wire::message::PanicReport;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const FILE: &str = "panics";
/// Padding for new lines.
const SPARE_BYTES: usize = 4096;
const QUARANTINE_PANICS: u32 = 2;
/// Panics that are further apart do not add up.
const WINDOW_SECONDS: u64 = 24 * 3600;

/// The panics of one replica's own work, or of one kind of request to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub partition: PartitionId,
    pub table: Option<TableId>,
    pub operation: Option<Kind>,
    /// 0 for a replica that is quarantined only with its table.
    pub count: u32,
    pub last_seconds: u64,
    /// An operator wants the replica replaced.
    pub rebuild: bool,
    /// When an operator has released it. The next panic counts from then.
    pub released_seconds: Option<u64>,
    /// Where the last one was. Its message may quote an item, and is not recorded.
    pub location: String,
}

/// The records of all of a node's shards, oldest first.
#[derive(Debug, Default)]
pub struct NodeRecords(Vec<Record>);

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

    fn parse(line: &str) -> Option<Record> {
        let mut fields = line.split(' ');
        let mut subject = fields.next()?.split('/');
        let partition = PartitionId(subject.next()?.parse().ok()?);
        let table = subject.next().and_then(|table| table.parse().ok()).map(TableId);
        let operation = match subject.next() {
            Some(kind) => Some(Kind::from_number(kind.parse().ok()?)?),
            None => None,
        };
        let (count, last_seconds) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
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
        let mut records = Vec::new();
        for shard in shards {
            if file_of(shard).try_exists()? {
                records.extend(parse(&std::fs::read(file_of(shard))?));
            }
        }
        records.sort_by_key(|record| record.last_seconds);
        Ok(NodeRecords(records))
    }

    pub fn last(&self) -> Option<PanicReport> {
        self.0.iter().rfind(|record| record.count > 0).map(|record| record.report(true))
    }

    /// The tables whose replicas are all quarantined, each with the panic that decided it.
    pub fn tables(&self) -> BTreeMap<TableId, Record> {
        let of_replicas = self.repeated().filter(|record| record.operation.is_none());
        of_replicas.filter_map(|record| Some((record.table?, record.clone()))).collect()
    }

    pub fn operations(&self) -> Vec<QuarantinedOperation> {
        let quarantined = self.repeated().chain(self.0.iter().filter(|record| record.is_quarantined()));
        let operation = |record: &Record| {
            let (table, kind) = record.table.zip(record.operation)?;
            let (partition, location) = (record.partition, record.location.clone());
            Some(((table, kind as u16), QuarantinedOperation { table, kind, partition, location }))
        };
        quarantined.filter_map(operation).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The records that closely follow one with the same cause in another partition.
    fn repeated(&self) -> impl Iterator<Item = &Record> {
        let counted =
            || self.0.iter().filter(|record| record.count > 0 && record.partition != PartitionId::CATALOGUE);
        let is_repeated = move |(index, record): &(usize, &Record)| {
            counted().take(*index).any(|earlier| {
                earlier.partition != record.partition
                    && earlier.has_cause_of(record)
                    && earlier.is_recent_at(record.last_seconds)
            })
        };
        counted().enumerate().filter(is_repeated).map(|(_, record)| record)
    }

    /// The records through which a partition is quarantined, or has quarantined an operation.
    fn causes(&self, id: PartitionId) -> Vec<Record> {
        let (tables, operations) = (self.tables(), self.operations());
        let is_cause = |record: &&Record| match record.operation {
            Some(kind) => operations.iter().any(|one| (Some(one.table), one.kind) == (record.table, kind)),
            None => record.is_quarantined() || record.table.is_some_and(|table| tables.contains_key(&table)),
        };
        self.0.iter().filter(|record| record.partition == id).filter(is_cause).cloned().collect()
    }
}

/// Ends the quarantine of a partition's replicas in these shards at their next start, with that of its table and of the
/// operations that panicked on it. One more panic quarantines them again. With `rebuild`, a replica is replaced from the
/// others instead. Returns the shards that it has changed. The node may be running.
///
/// # Errors
/// A file cannot be read or written.
pub fn release_quarantine(shards: &[PathBuf], id: PartitionId, rebuild: bool) -> io::Result<Vec<PathBuf>> {
    let all = NodeRecords::read(shards.iter().map(PathBuf::as_path))?;
    let mut causes = all.causes(id);
    causes.retain(|cause| !rebuild || cause.operation.is_none());
    let is_released = |record: &Record| causes.iter().any(|cause| cause.has_cause_of(record));
    // Each cause keeps its last panic, which `status` shows.
    let last_of =
        |cause: &Record| all.0.iter().rfind(|record| record.count > 0 && cause.has_cause_of(record));
    let kept: Vec<&Record> = causes.iter().filter_map(last_of).collect();
    let mut changed = Vec::new();
    for shard in shards {
        if !NodeRecords::read([shard.as_path()])?
            .0
            .iter()
            .any(|record| is_released(record) && (!rebuild || record.partition == id))
        {
            continue;
        }
        update(shard, |records| {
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
pub fn add(shard: &Path, panic: &Record) -> io::Result<()> {
    update(shard, |records| {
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

/// Changes a shard's file under a lock, durably.
///
/// # Errors
/// The file cannot be read or written.
pub fn update<T>(shard: &Path, change: impl FnOnce(&mut Vec<Record>) -> T) -> io::Result<T> {
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(file_of(shard))?;
    file.lock()?;
    let mut before = Vec::new();
    file.read_to_end(&mut before)?;
    let mut records = parse(&before);
    let result = change(&mut records);
    let mut after: Vec<u8> = records.iter().flat_map(|record| format!("{record}\n").into_bytes()).collect();
    let padded_bytes = after.len() + SPARE_BYTES;
    after.resize(after.len().max(before.len()), b' ');
    if after != before {
        file.write_all_at(&after, 0)?;
        file.sync_data()?;
    }
    // On a full disk the existing padding has to do.
    let _ = file.write_all_at(&b" ".repeat(padded_bytes.saturating_sub(after.len())), after.len() as u64);
    Ok(result)
}

fn parse(file: &[u8]) -> Vec<Record> {
    String::from_utf8_lossy(file).lines().filter_map(Record::parse).collect()
}

fn file_of(shard: &Path) -> PathBuf {
    shard.join(FILE)
}

pub fn now_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two shards of a node.
    struct Node(tempfile::TempDir);

    impl Node {
        fn new() -> Node {
            let node = Node(tempfile::tempdir().unwrap());
            node.shards().iter().for_each(|shard| std::fs::create_dir(shard).unwrap());
            node
        }

        fn shards(&self) -> [PathBuf; 2] {
            ["even", "odd"].map(|name| self.0.path().join(name))
        }

        /// A table has ten partitions, which alternate between the shards.
        fn panic(&self, id: u64, operation: Option<Kind>, last_seconds: u64) {
            let (partition, table, location) =
                (PartitionId(id), Some(TableId(id / 10)), "a.rs:1:2".to_owned());
            let record = Record { partition, table, operation, last_seconds, location, ..Record::default() };
            add(&self.shards()[id as usize % 2], &record).unwrap();
        }

        fn records(&self) -> NodeRecords {
            NodeRecords::read(self.shards().iter().map(PathBuf::as_path)).unwrap()
        }

        fn quarantined(&self) -> String {
            let records = self.records();
            let replicas =
                records.0.iter().filter(|record| record.is_quarantined() && record.operation.is_none());
            let mut names: Vec<String> =
                replicas.map(|record| format!("replica {}", record.partition)).collect();
            names.extend(records.tables().keys().map(|table| format!("table {}", table.0)));
            names.extend(records.operations().iter().map(|one| format!("{:?} on {}", one.kind, one.table.0)));
            names.join(", ")
        }

        fn release(&self, id: u64) -> usize {
            release_quarantine(&self.shards(), PartitionId(id), false).unwrap().len()
        }
    }

    #[test]
    fn only_repeated_recent_panics_quarantine_and_never_the_catalogue() {
        let node = Node::new();
        std::fs::write(file_of(&node.shards()[1]), b"torn \xff\n9 2\n").unwrap();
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
    fn a_record_of_the_previous_release_keeps_its_quarantine_and_loses_its_message() {
        let record = Record::parse("7 2 100 keep panicked at a.rs:1:2: the item is secret").unwrap();
        assert!(record.is_quarantined());
        assert_eq!(record.to_string(), "7 2 100 keep panicked at a.rs:1:2");
    }
}
