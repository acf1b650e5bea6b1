//! Object names. A listing alone shows what an archive holds.
//!
//! ```text
//! CLUSTER/t/TABLE/p/PARTITION/log/LAST-FIRST-TIME-BEFORE-AFTER[-e]     entries; `-e`: the log ends with a split
//! CLUSTER/t/TABLE/p/PARTITION/base/SLOT-TIME-CHECKSUM-WRITER-KIND      snapshot manifest; written last
//! CLUSTER/t/TABLE/p/PARTITION/part/SLOT-WRITER-NUMBER                  some of the snapshot's items
//! CLUSTER/t/TABLE/p/PARTITION/parent/PARTITION                         empty: the partition it was split from
//! CLUSTER/t/TABLE/p/PARTITION/kept/…                                   snapshots and parts that a repair has replaced
//! CLUSTER/t/TABLE/gap/FROM-TO-PARTITION                                empty: a time range that cannot be restored
//! CLUSTER/backup/JOB, CLUSTER/job/export/JOB, CLUSTER/job/import/JOB   the routers' records of backups and jobs
//! CLUSTER/marker                                                       empty: this is the cluster's store
//! CLUSTER/retention                                                    where an unfinished retention pass resumes
//! CLUSTER/on                                                           empty: archiving is enabled
//! CLUSTER/timeline/BEGAN-TIMELINE                                      empty: a timeline after the first
//! CLUSTER/claim/TIMELINE/NUMBER-NONCE                                  empty: a start of all nodes on a timeline
//! ```
//!
//! A later [timeline](crate::timelines) has its id in the place of CLUSTER for `t`, `watermark` and `retention`.
//!
//! Numbers are zero-padded hexadecimal, so names sort numerically: 32 digits for clusters and checksums, 8 for part
//! numbers, 16 otherwise. Log names start with the last slot, so all logs that may hold entries after a slot are
//! adjacent.
//!
//! An encrypting store appends `.KEY` to the names of logs and manifests, so readers must take these from a listing.
//!
//! The name determines the content, so duplicate and concurrent uploads are harmless.

use evenkeel_model::catalogue::timelines::Timeline;
use evenkeel_model::{ClusterId, JobId, PartitionId, Slot, Source, TableId, Timestamp};
use std::fmt;
use std::str::Split;

/// The prefix of one partition's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Folder {
    /// The timeline. A cluster's first one has the cluster's id.
    pub cluster: ClusterId,
    pub table: TableId,
    pub partition: PartitionId,
}

/// The random id of a key that encrypts objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataKeyId(pub u64);

impl fmt::Display for DataKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// An object with consecutive entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogName {
    /// The slot of its last entry.
    pub last: Slot,
    /// The slot of its first entry.
    pub first: Slot,
    /// The greatest timestamp in it; 0 if no entry has one.
    pub time: Timestamp,
    /// The checksum of the entry before the first one; 0 if there is none.
    pub before: u128,
    /// The checksum of the last entry.
    pub after: u128,
    /// Whether the log ends here with a split.
    pub is_end: bool,
    /// The data key that it is stored under; `None` in plaintext, and until it is stored.
    pub key: Option<DataKeyId>,
}

/// The name of a snapshot manifest. A snapshot has all items of a partition as of one slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotName {
    pub slot: Slot,
    /// The greatest timestamp up to there.
    pub time: Timestamp,
    /// The checksum of the entry there.
    pub checksum: u128,
    /// A random writer id. Part names include it, so parts from two writers never mix.
    pub writer: u64,
    /// Whether all replicas agreed with it. Otherwise it derives from one replica and is no reference for the others.
    pub is_verified: bool,
    /// The data key that it is stored under; `None` in plaintext, and until it is stored.
    pub key: Option<DataKeyId>,
}

/// The name of a snapshot part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartName {
    /// The snapshot's slot.
    pub slot: Slot,
    pub writer: u64,
    /// The part's index, from 0.
    pub number: u32,
}

/// A time range to which a partition cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GapName {
    /// The last restorable time before the gap.
    pub from: Timestamp,
    /// The first restorable time after it.
    pub to: Timestamp,
    pub partition: PartitionId,
}

/// The kind of a table-wide job run by a router.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobKind {
    /// Writes the items to files.
    Export,
    /// Creates a table from files.
    Import,
}

impl From<&Source> for Folder {
    fn from(source: &Source) -> Folder {
        Folder { cluster: source.cluster, table: source.table, partition: source.partition }
    }
}

impl fmt::Display for Folder {
    /// The common prefix of the partition's objects.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}p/{:016x}/", table_folder(self.cluster, self.table), self.partition.0)
    }
}

impl Folder {
    /// The folder of an object, and the rest of its name.
    pub fn of(name: &str) -> Option<(Folder, &str)> {
        let mut parts = name.splitn(6, '/');
        let cluster = ClusterId(digits(parts.next()?, 32)?);
        let table = (parts.next()? == "t").then(|| short(parts.next()?)).flatten().map(TableId)?;
        let partition = (parts.next()? == "p").then(|| short(parts.next()?)).flatten().map(PartitionId)?;
        Some((Folder { cluster, table, partition }, parts.next()?))
    }

    pub fn logs(self) -> String {
        format!("{self}log/")
    }

    /// The folder of its snapshot manifests.
    pub fn bases(self) -> String {
        format!("{self}base/")
    }

    pub fn parts(self) -> String {
        format!("{self}part/")
    }

    /// The folder of the object that names the partition from which it was split.
    pub fn parents(self) -> String {
        format!("{self}parent/")
    }

    /// The name of that object.
    pub fn parent(self, partition: PartitionId) -> String {
        format!("{}{:016x}", self.parents(), partition.0)
    }

    /// The folder of content replaced by repairs. Snapshots and parts keep their names under this prefix.
    pub fn kept(self) -> String {
        format!("{self}kept/")
    }
}

/// The partition that the name of an object in a [folder of parents](Folder::parents) stands for.
pub fn parent_in(name: &str) -> Option<PartitionId> {
    let (_, rest) = Folder::of(name)?;
    short(rest.strip_prefix("parent/")?).map(PartitionId)
}

/// The folder of all tables of a cluster.
pub fn tables(cluster: ClusterId) -> String {
    format!("{cluster}/t/")
}

/// The common prefix of a table's objects.
pub fn table_folder(cluster: ClusterId, table: TableId) -> String {
    format!("{}{:016x}/", tables(cluster), table.0)
}

/// The table whose object has this name.
pub fn table_in(name: &str) -> Option<TableId> {
    let mut parts = name.splitn(4, '/').skip(1);
    (parts.next()? == "t").then(|| short(parts.next()?)).flatten().map(TableId)
}

/// The folder with the gaps of a table.
pub fn gaps(cluster: ClusterId, table: TableId) -> String {
    format!("{}gap/", table_folder(cluster, table))
}

/// The folder of the backups of a cluster; the name of each is a [`JobId`].
pub fn backups(cluster: ClusterId) -> String {
    format!("{cluster}/backup/")
}

/// The folder of the exports or imports of a cluster; the name of each is a [`JobId`].
pub fn jobs(cluster: ClusterId, kind: JobKind) -> String {
    let kind = match kind {
        JobKind::Export => "export",
        JobKind::Import => "import",
    };
    format!("{cluster}/job/{kind}/")
}

/// The backup or job that the name of an object in one of these folders stands for.
pub fn job_in(name: &str) -> Option<JobId> {
    name.rsplit('/').next()?.parse().ok()
}

/// The object by which nodes recognise the cluster's store.
pub fn marker(cluster: ClusterId) -> String {
    format!("{cluster}/marker")
}

/// The object with the name after which an unfinished pass of retention resumes.
pub fn retention_cursor(cluster: ClusterId) -> String {
    format!("{cluster}/retention")
}

/// The marker object that enables on-demand archiving.
pub fn switch(cluster: ClusterId) -> String {
    format!("{cluster}/on")
}

/// The folder that lists a cluster's timelines after the first.
pub fn timelines(cluster: ClusterId) -> String {
    format!("{cluster}/timeline/")
}

pub fn timeline(cluster: ClusterId, timeline: Timeline) -> String {
    format!("{}{:016x}-{}", timelines(cluster), timeline.began_ms, timeline.id)
}

/// The timeline that the name of an object in that folder stands for.
pub fn timeline_in(name: &str) -> Option<Timeline> {
    let mut fields = Fields::of(name);
    let began_ms = fields.short()?;
    let id = ClusterId(fields.long()?);
    fields.end().map(|()| Timeline { id, began_ms })
}

/// The folder of a cluster's claims of one timeline.
pub fn claims(cluster: ClusterId, timeline: ClusterId) -> String {
    format!("{cluster}/claim/{timeline}/")
}

/// The name to list after, to find the claims from a number on.
pub fn claims_from(cluster: ClusterId, timeline: ClusterId, number: u64) -> String {
    format!("{}{number:016x}", claims(cluster, timeline))
}

pub fn claim(cluster: ClusterId, timeline: ClusterId, number: u64, nonce: u64) -> String {
    format!("{}-{nonce:016x}", claims_from(cluster, timeline, number))
}

/// Separates the suffix `.KEY` from a name.
pub fn split_key(name: &str) -> (&str, Option<DataKeyId>) {
    let split = name.rsplit_once('.').and_then(|(rest, key)| Some((rest, Some(DataKeyId(short(key)?)))));
    split.unwrap_or((name, None))
}

/// The inverse of [`split_key`].
pub fn with_key(name: String, key: Option<DataKeyId>) -> String {
    key.map(|key| format!("{name}.{key}")).unwrap_or(name)
}

impl LogName {
    pub fn in_folder(&self, folder: Folder) -> String {
        let LogName { last, first, time, before, after, is_end, key } = self;
        let end = if *is_end { "-e" } else { "" };
        let place = format!("{:016x}-{:016x}-{:016x}", last.0, first.0, time.0);
        with_key(format!("{}{place}-{before:032x}-{after:032x}{end}", folder.logs()), *key)
    }

    /// Parses the last component of a name.
    pub fn parse(name: &str) -> Option<LogName> {
        let (name, key) = split_key(name);
        let mut fields = Fields::of(name);
        let last = Slot(fields.short()?);
        let first = Slot(fields.short()?);
        let time = Timestamp(fields.short()?);
        let before = fields.long()?;
        let after = fields.long()?;
        let is_end = match fields.0.next() {
            None => false,
            Some("e") => true,
            Some(_) => return None,
        };
        let is_range = Slot(0) < first && first <= last;
        fields.end().filter(|()| is_range).map(|()| LogName { last, first, time, before, after, is_end, key })
    }

    /// The name to list after, to find the logs whose last slot is above `slot`.
    pub fn behind(folder: Folder, slot: Slot) -> String {
        format!("{}{:016x}", folder.logs(), slot.next().0)
    }
}

impl SnapshotName {
    pub fn in_folder(&self, folder: Folder) -> String {
        let SnapshotName { slot, time, checksum, writer, is_verified, key } = self;
        let kind = if *is_verified { "sure" } else { "live" };
        let place = format!("{:016x}-{:016x}", slot.0, time.0);
        with_key(format!("{}{place}-{checksum:032x}-{writer:016x}-{kind}", folder.bases()), *key)
    }

    /// Parses the last component of a name.
    pub fn parse(name: &str) -> Option<SnapshotName> {
        let (name, key) = split_key(name);
        let mut fields = Fields::of(name);
        let slot = Slot(fields.short()?);
        let time = Timestamp(fields.short()?);
        let checksum = fields.long()?;
        let writer = fields.short()?;
        let is_verified = match fields.0.next()? {
            "sure" => true,
            "live" => false,
            _ => return None,
        };
        fields.end().map(|()| SnapshotName { slot, time, checksum, writer, is_verified, key })
    }
}

impl PartName {
    pub fn in_folder(&self, folder: Folder) -> String {
        format!("{}{:016x}-{:016x}-{:08x}", folder.parts(), self.slot.0, self.writer, self.number)
    }

    /// Parses the last component of a name.
    pub fn parse(name: &str) -> Option<PartName> {
        let mut fields = Fields::of(name);
        let slot = Slot(fields.short()?);
        let writer = fields.short()?;
        let number = u32::try_from(digits(fields.0.next()?, 8)?).ok()?;
        fields.end().map(|()| PartName { slot, writer, number })
    }
}

impl GapName {
    /// The full name. All partitions of a table share one gap folder.
    pub fn in_folder(&self, folder: Folder) -> String {
        let gaps = gaps(folder.cluster, folder.table);
        format!("{gaps}{:016x}-{:016x}-{:016x}", self.from.0, self.to.0, self.partition.0)
    }

    /// Parses the last component of a name.
    pub fn parse(name: &str) -> Option<GapName> {
        let mut fields = Fields::of(name);
        let from = Timestamp(fields.short()?);
        let to = Timestamp(fields.short()?);
        let partition = PartitionId(fields.short()?);
        fields.end().map(|()| GapName { from, to, partition })
    }
}

/// The fields in the last part of a name.
struct Fields<'a>(Split<'a, char>);

impl<'a> Fields<'a> {
    fn of(name: &'a str) -> Fields<'a> {
        let last = name.rsplit_once('/').map_or(name, |(_, last)| last);
        Fields(last.split('-'))
    }

    fn short(&mut self) -> Option<u64> {
        short(self.0.next()?)
    }

    fn long(&mut self) -> Option<u128> {
        digits(self.0.next()?, 32)
    }

    /// `Some` if no field remains.
    fn end(mut self) -> Option<()> {
        self.0.next().is_none().then_some(())
    }
}

fn short(text: &str) -> Option<u64> {
    u64::try_from(digits(text, 16)?).ok()
}

/// Parses exactly `count` digits, so that names are canonical.
fn digits(text: &str, count: usize) -> Option<u128> {
    let is_number = text.len() == count && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    is_number.then(|| u128::from_str_radix(text, 16).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLDER: Folder =
        Folder { cluster: ClusterId(0x1f << 120), table: TableId(0x2f), partition: PartitionId(0x3f) };
    const LOG: LogName = LogName {
        last: Slot(0x20),
        first: Slot(0x10),
        time: Timestamp(0x4f),
        before: 0x5f,
        after: 0x6f << 120,
        is_end: false,
        key: None,
    };
    const BASE: SnapshotName = SnapshotName {
        slot: Slot(0x20),
        time: Timestamp(0x4f),
        checksum: 0x5f,
        writer: 0x7f,
        is_verified: false,
        key: None,
    };

    #[test]
    fn names_are_frozen_and_round_trip() {
        let table = "1f000000000000000000000000000000/t/000000000000002f/";
        let folder = format!("{table}p/000000000000003f/");
        let long = |number: u8| format!("{number:032x}");
        let after = format!("6f{}", "0".repeat(30));
        let log = format!("0000000000000020-0000000000000010-000000000000004f-{}-{after}", long(0x5f));
        let base = format!("0000000000000020-000000000000004f-{}-000000000000007f", long(0x5f));
        let end = LogName { is_end: true, ..LOG };
        let verified = SnapshotName { is_verified: true, ..BASE };
        let encrypted = (LogName { key: Some(DataKeyId(9)), ..end }, format!("{log}-e.0000000000000009"));
        for (name, text) in [(LOG, log.clone()), (end, format!("{log}-e")), encrypted] {
            assert_eq!(name.in_folder(FOLDER), format!("{folder}log/{text}"));
            assert_eq!(LogName::parse(&name.in_folder(FOLDER)), Some(name));
        }
        for (name, kind) in [(BASE, "live"), (verified, "sure")] {
            assert_eq!(name.in_folder(FOLDER), format!("{folder}base/{base}-{kind}"));
            assert_eq!(SnapshotName::parse(&name.in_folder(FOLDER)), Some(name));
        }
        let part = PartName { slot: Slot(0x20), writer: 0x7f, number: 0x8f };
        assert_eq!(
            part.in_folder(FOLDER),
            format!("{folder}part/0000000000000020-000000000000007f-0000008f")
        );
        assert_eq!(PartName::parse(&part.in_folder(FOLDER)), Some(part));
        let gap = GapName { from: Timestamp(1), to: Timestamp(2), partition: PartitionId(3) };
        assert_eq!(
            gap.in_folder(FOLDER),
            format!("{table}gap/0000000000000001-0000000000000002-0000000000000003")
        );
        assert_eq!(GapName::parse(&gap.in_folder(FOLDER)), Some(gap));
        let parent = FOLDER.parent(PartitionId(9));
        assert_eq!(parent, format!("{folder}parent/0000000000000009"));
        assert_eq!(parent_in(&parent), Some(PartitionId(9)));
        assert_eq!(Folder::of(&parent), Some((FOLDER, "parent/0000000000000009")));
        assert_eq!(Folder::of(&gap.in_folder(FOLDER)), None, "it is the table's");
        assert_eq!([&parent, &gap.in_folder(FOLDER)].map(|name| table_in(name)), [Some(FOLDER.table); 2]);
        let job = JobId { ms: 1, random: 2 };
        for (folder, name) in [
            (backups(FOLDER.cluster), "backup/"),
            (jobs(FOLDER.cluster, JobKind::Export), "job/export/"),
            (jobs(FOLDER.cluster, JobKind::Import), "job/import/"),
        ] {
            assert_eq!(folder, format!("{}/{name}", FOLDER.cluster));
            assert_eq!(job_in(&format!("{folder}{job}")), Some(job));
        }
        assert_eq!(switch(FOLDER.cluster), format!("{}/on", FOLDER.cluster));
        assert_eq!(table_in(&switch(FOLDER.cluster)), None);
        let later = Timeline { id: ClusterId(0x5f), began_ms: 0x4f };
        let name = timeline(FOLDER.cluster, later);
        assert_eq!(name, format!("{}/timeline/000000000000004f-{}", FOLDER.cluster, long(0x5f)));
        assert_eq!(timeline_in(&name), Some(later));
        assert_eq!(
            claim(FOLDER.cluster, later.id, 1, 2),
            format!("{}/claim/{}/0000000000000001-0000000000000002", FOLDER.cluster, long(0x5f))
        );
    }

    #[test]
    fn listing_after_a_slot_finds_all_logs_with_later_entries() {
        let behind = LogName::behind(FOLDER, Slot(0x1f));
        assert!(LOG.in_folder(FOLDER) > behind);
        assert!(LOG.in_folder(FOLDER) < LogName::behind(FOLDER, Slot(0x20)));
    }

    #[test]
    fn malformed_names_do_not_parse() {
        let log = LOG.in_folder(FOLDER);
        for name in [
            "",
            "on",
            &log[..log.len() - 1],
            &log.to_uppercase(),
            &format!("{log}-f"),
            &format!("{log}-e-e"),
            &LogName { first: Slot(0x21), ..LOG }.in_folder(FOLDER),
            &LogName { first: Slot(0), ..LOG }.in_folder(FOLDER),
            &BASE.in_folder(FOLDER),
        ] {
            assert_eq!(LogName::parse(name), None, "{name}");
        }
        assert_eq!(
            (SnapshotName::parse(&log), PartName::parse(&log), GapName::parse(&log)),
            (None, None, None)
        );
    }
}
