//! `evenkeel archive verify`: checks that every backup and recovery point can be restored.

use super::{Archive, Catalogue, ReadArguments, shown_moment, snapshots_of};
use crate::error::{CommandError, failure};
use crate::output::{Output, print, print_json};
use evenkeel_archive::gaps::losses_since;
use evenkeel_archive::names::{Folder, GapName, LogName, SnapshotName, backups, table_folder, tables};
use evenkeel_archive::{
    Group, MissingData, RebuildError, RebuildLimit, RebuildRequest, Walk, check_chain, check_content, format,
    plan,
};
use evenkeel_console::restorable::gaps_text;
use evenkeel_host::{ObjectError, ObjectInfo, Objects};
use evenkeel_model::catalogue::RecoveryRow;
use evenkeel_model::cold::{CollectByInsert, IndirectSort};
use evenkeel_model::{Backup, PartitionId, Slot, TableId, Timestamp};
use evenkeel_process::system::now_ms;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use std::collections::BTreeSet;

const NS_PER_MS: u64 = 1_000_000;
const MS_PER_DAY: u64 = 24 * 3600 * 1000;

struct VerifyReport<'a> {
    archive: &'a Archive,
    catalogue: Catalogue,
    now_ms: u64,
    reads_content: bool,
    bar: ProgressBar,
    partitions: u64,
    backups: u64,
    bytes: u64,
    faults: Vec<String>,
}

/// Verifies the archive.
///
/// # Errors
/// Also if verification finds a problem.
pub async fn run(look: &ReadArguments, reads_content: bool) -> Result<(), CommandError> {
    let archive = look.place.open().await?;
    let catalogue = Catalogue::read(&archive, RebuildLimit::End).await?;
    let only = match &look.table {
        None => None,
        Some(name) => {
            let table = catalogue.tables.iter().find(|table| table.name == *name);
            Some(table.ok_or_else(|| failure!("the archive has no table {name}"))?.id)
        }
    };
    let mut verified = VerifyReport {
        archive: &archive,
        catalogue,
        now_ms: now_ms(),
        reads_content,
        bar: bar(),
        partitions: 0,
        backups: 0,
        bytes: 0,
        faults: Vec::new(),
    };
    verified.tables(only).await?;
    verified.backups(only).await?;
    verified.bar.finish_and_clear();
    let VerifyReport { partitions, backups, bytes, faults, .. } = verified;
    match look.output {
        Output::Table => {
            let lines: String = faults.iter().map(|fault| format!("{fault}\n")).collect();
            let checked = if reads_content {
                format!("{partitions} partitions, {backups} backups and {bytes} bytes checked")
            } else {
                format!(
                    "{partitions} partitions and {backups} backups checked by their object names and manifests; --content also reads the objects"
                )
            };
            print(&format!("{lines}{checked}\n"))?;
        }
        Output::Json => print_json(&json!({
            "partitions": partitions,
            "backups": backups,
            "content": reads_content,
            "bytes": bytes,
            "faults": faults,
        }))?,
    }
    if faults.is_empty() { Ok(()) } else { Err(failure!("{} problems found in the archive", faults.len())) }
}

/// Shown on a terminal only.
pub(super) fn bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {bytes} {bytes_per_sec} {msg}");
    ProgressBar::new_spinner().with_style(style.expect("the template is right"))
}

impl VerifyReport<'_> {
    async fn tables(&mut self, only: Option<TableId>) -> Result<(), CommandError> {
        let cluster = self.archive.timeline.id;
        let folder = only.map_or_else(|| tables(cluster), |table| table_folder(cluster, table));
        let mut walk = Walk::new(&self.archive.store, folder);
        let (mut table, mut gaps) = (None, Vec::new());
        let mut listed = BTreeSet::new();
        while let Some(group) = walk.next().await? {
            listed.extend(group.folder.map(|folder| folder.partition));
            if table != Some(group.table) {
                self.report_gaps(table, &gaps);
                (table, gaps) = (Some(group.table), Vec::new());
            }
            match group.folder {
                Some(folder) => self.partition(folder, &group, &gaps).await?,
                // They come before all partitions.
                None => gaps.extend(group.objects.iter().filter_map(|gap| GapName::parse(&gap.name))),
            }
        }
        self.report_gaps(table, &gaps);
        self.check_absent(&listed, only);
        Ok(())
    }

    /// Records a fault if a table's recovery window has gaps.
    fn report_gaps(&mut self, table: Option<TableId>, gaps: &[GapName]) {
        let recovery = self.catalogue.recoveries.iter().find(|row| Some(row.table) == table);
        let Some((table, from)) = table.zip(recovery.and_then(|row| window(row, self.now_ms))) else {
            return;
        };
        let losses = losses_since(from.0 / NS_PER_MS, gaps.iter().map(GapName::span).collect());
        if !losses.is_empty() {
            self.faults.push(format!("table {} {}", self.name_of(table), gaps_text(&losses)));
        }
    }

    async fn partition(
        &mut self,
        folder: Folder,
        group: &Group,
        gaps: &[GapName],
    ) -> Result<(), CommandError> {
        self.partitions += 1;
        self.bar.set_message(format!("partition {}", folder.partition));
        let logs: Vec<LogName> = group.objects.iter().filter_map(|log| LogName::parse(&log.name)).collect();
        let is_over = logs.iter().any(|log| log.is_end);
        let last = RebuildRequest::all(folder, RebuildLimit::End);
        // A split parent is verified through its children, as far as they depend on it.
        if !is_over {
            self.check(&last, "latest state").await?;
        }
        let recovery = self.catalogue.recoveries.iter().find(|row| row.table == folder.table);
        if let Some(from) = recovery.and_then(|row| window(row, self.now_ms)) {
            // Data missing from a split parent is detected through its children.
            if !is_over && !gaps.iter().any(|gap| gap.from <= from && from <= gap.to) {
                self.check_begin(folder, from).await?;
            }
            let own = gaps.iter().filter(|gap| gap.partition == folder.partition).copied();
            let bases = snapshots_of(folder, group);
            for (first, last) in unrecorded_holes(logs, &bases, &own.collect::<Vec<_>>(), from) {
                self.fault(folder, format!("the entries from slot {first} to {last} are missing"));
            }
        }
        if self.reads_content {
            for object in &group.objects {
                self.read(folder, object).await?;
            }
        }
        Ok(())
    }

    /// Records a fault if content cannot be restored.
    async fn check(&mut self, wanted: &RebuildRequest, what: &str) -> Result<(), CommandError> {
        let Archive { store, scratch, .. } = self.archive;
        let checked = if self.reads_content {
            check_content(store, scratch, wanted).await.map(drop)
        } else {
            check_chain(store, wanted).await
        };
        match checked {
            Ok(()) => {}
            Err(error @ RebuildError::Store(_)) => return Err(error.into()),
            Err(error) => self.fault(wanted.folder, format!("{what}: {error}")),
        }
        Ok(())
    }

    /// The same for the first second to which a partition can be restored.
    async fn check_begin(&mut self, folder: Folder, from: Timestamp) -> Result<(), CommandError> {
        let wanted = RebuildRequest::all(folder, RebuildLimit::Time(from));
        match plan(&self.archive.store, &wanted).await {
            // Nothing was written since, so the last state still applies.
            Err(RebuildError::Missing(MissingData::NotYet { .. })) => Ok(()),
            _ => self.check(&wanted, &format!("state at {}", shown_moment(from))).await,
        }
    }

    /// Records the partitions of tables with a recovery window that have no objects at all.
    fn check_absent(&mut self, listed: &BTreeSet<PartitionId>, only: Option<TableId>) {
        let windows = self.catalogue.recoveries.iter().filter(|row| row.since_ms.is_some());
        let tables: BTreeSet<TableId> = windows
            .map(|row| row.table)
            .filter(|table| only.is_none_or(|only| only == *table))
            .collect_by_insert();
        let mut absent = Vec::new();
        for row in self.catalogue.partitions.iter().filter(|row| tables.contains(&row.table)) {
            // The children of a recent split may not be uploaded yet.
            if !listed.contains(&row.id) && !row.parent.is_some_and(|parent| listed.contains(&parent)) {
                absent.push(Folder {
                    cluster: self.archive.timeline.id,
                    table: row.table,
                    partition: row.id,
                });
            }
        }
        for folder in absent {
            self.fault(folder, "all of its objects are missing".to_owned());
        }
    }

    async fn read(&mut self, folder: Folder, object: &ObjectInfo) -> Result<(), CommandError> {
        let content = match self.archive.store.get(&object.name).await {
            // The cluster garbage-collected it after the listing.
            Err(ObjectError::Absent(_)) => return Ok(()),
            content => content?,
        };
        self.bytes += content.len() as u64;
        self.bar.inc(content.len() as u64);
        // Only the links to parents are empty; any other empty object is truncated.
        if !object.name.starts_with(&folder.parents())
            && let Err(fault) = format::open(&content)
        {
            self.fault(folder, format!("{}: {fault}", object.name));
        }
        Ok(())
    }

    async fn backups(&mut self, only: Option<TableId>) -> Result<(), CommandError> {
        let (cluster, store) = (self.archive.cluster, &self.archive.store);
        let (folder, mut after) = (backups(cluster), String::new());
        loop {
            let listed = store.list(&folder, &after).await?;
            for object in &listed.objects {
                let content = match store.get(&object.name).await {
                    Err(ObjectError::Absent(_)) => continue,
                    content => content?,
                };
                match Backup::decode(&content) {
                    Ok(backup) => self.backup(&backup, only).await?,
                    Err(error) => self.faults.push(format!("backup {}: {error}", object.name)),
                }
            }
            match listed.objects.last().filter(|_| listed.more) {
                Some(last) => after.clone_from(&last.name),
                None => return Ok(()),
            }
        }
    }

    async fn backup(&mut self, backup: &Backup, only: Option<TableId>) -> Result<(), CommandError> {
        let is_expired = backup.expires_ms.is_some_and(|expires_ms| expires_ms <= self.now_ms);
        if is_expired || only.is_some_and(|only| backup.parts.iter().all(|part| part.source.table != only)) {
            return Ok(());
        }
        self.backups += 1;
        for part in &backup.parts {
            let wanted = RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref());
            self.check(&wanted, &format!("backup {} of {}", backup.name, shown_moment(backup.time))).await?;
        }
        Ok(())
    }

    fn fault(&mut self, folder: Folder, what: String) {
        self.faults.push(format!(
            "table {}, partition {}: {what}",
            self.name_of(folder.table),
            folder.partition
        ));
    }

    fn name_of(&self, id: TableId) -> String {
        let table = self.catalogue.tables.iter().find(|table| table.id == id);
        table.map_or_else(|| id.to_string(), |table| table.name.clone())
    }
}

/// The start of a table's recovery window.
fn window(row: &RecoveryRow, now_ms: u64) -> Option<Timestamp> {
    let first_ms = now_ms.saturating_sub(u64::from(row.days) * MS_PER_DAY);
    row.since_ms.map(|since_ms| Timestamp(since_ms.max(first_ms).saturating_mul(NS_PER_MS)))
}

/// Holes in the log after a given time, except recorded gaps and holes that lose no recovery point (not all entries
/// have a timestamp).
fn unrecorded_holes(
    mut logs: Vec<LogName>,
    bases: &[SnapshotName],
    gaps: &[GapName],
    from: Timestamp,
) -> Vec<(Slot, Slot)> {
    logs.sort_indirect_by_key(|log| log.first);
    let mut holes = Vec::new();
    let Some(first) = logs.first() else { return holes };
    let (mut next, mut time) = (first.first, Timestamp(0));
    for log in &logs {
        let is_named = gaps.iter().any(|gap| gap.from <= log.time && time <= gap.to);
        let is_bridged = bases.iter().any(|base| log.first <= base.slot.next() && base.time <= time);
        if log.first > next && log.time >= from && !is_named && !is_bridged {
            holes.push((next, Slot(log.first.0 - 1)));
        }
        next = next.max(log.last.next());
        time = time.max(log.time);
    }
    holes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::LocationArguments;
    use clap::Parser;
    use evenkeel_model::{ClusterId, Generation};
    use evenkeel_storage::Position;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        place: LocationArguments,
    }

    #[tokio::test]
    async fn a_window_start_is_archived_or_in_a_gap() {
        let directory = tempfile::tempdir().unwrap();
        let (cluster, table, partition) = (ClusterId(1), TableId(2), PartitionId(3));
        let url = format!("file://{}", directory.path().display());
        let command = Command::parse_from(["verify", "--url", &url, "--from", &cluster.to_string()]);
        let archive = command.place.open().await.unwrap();
        let folder = Folder { cluster, table, partition };
        let time = Timestamp(90_000 * NS_PER_MS);
        let at = Position { slot: Slot(5), checksum: 6 };
        let (_, (base, manifest)) =
            format::PartBuilder::new(folder, Generation(1), at.slot, 7).finish(at, time, true);
        archive.store.put(&base.in_folder(folder), manifest).await.unwrap();
        let faults = async |since_ms| {
            let recoveries = vec![RecoveryRow { table, days: 35, since_ms: Some(since_ms) }];
            let mut verified = VerifyReport {
                archive: &archive,
                catalogue: Catalogue { recoveries, ..Catalogue::default() },
                now_ms: 100_000,
                reads_content: false,
                bar: ProgressBar::hidden(),
                partitions: 0,
                backups: 0,
                bytes: 0,
                faults: Vec::new(),
            };
            verified.tables(None).await.unwrap();
            verified.faults
        };
        assert!(faults(90_000).await.is_empty());
        let found = faults(50_000).await;
        assert!(found.len() == 1 && found[0].contains("state at 1970-01-01T00:00:50Z"), "{found:?}");
        let gap = GapName { from: Timestamp(0), to: time, partition };
        archive.store.put(&gap.in_folder(folder), Default::default()).await.unwrap();
        assert!(faults(50_000).await.is_empty(), "the archive began later, and has lost nothing");
        let lost =
            GapName { from: Timestamp(91_000 * NS_PER_MS), to: Timestamp(93_000 * NS_PER_MS), partition };
        archive.store.put(&lost.in_folder(folder), Default::default()).await.unwrap();
        let found = faults(90_000).await;
        assert!(found.len() == 1 && found[0].contains("a time between 1970-01-01T00:01:31"), "{found:?}");
        assert!(faults(93_000).await.is_empty());
    }

    #[test]
    fn missing_data_is_a_fault_unless_expired_or_a_known_gap() {
        let log = |first: u64, last: u64| LogName {
            last: Slot(last),
            first: Slot(first),
            time: Timestamp(last),
            before: 0,
            after: 0,
            is_end: false,
            key: None,
        };
        let logs = vec![log(9, 12), log(1, 4), log(3, 6), log(20, 22)];
        let holes = |gaps: &[GapName], from| unrecorded_holes(logs.clone(), &[], gaps, Timestamp(from));
        let (first, second) = ((Slot(7), Slot(8)), (Slot(13), Slot(19)));
        assert_eq!(holes(&[], 0), [first, second]);
        assert_eq!(holes(&[], 13), [second]);
        let gap = GapName { from: Timestamp(12), to: Timestamp(20), partition: PartitionId(1) };
        assert_eq!(holes(&[GapName { from: Timestamp(13), ..gap }], 0), [first]);
        let base = |time| SnapshotName {
            slot: Slot(8),
            time: Timestamp(time),
            checksum: 0,
            writer: 0,
            is_verified: false,
            key: None,
        };
        let bridged = |time| unrecorded_holes(logs.clone(), &[base(time)], &[], Timestamp(0));
        assert_eq!(bridged(6), [second], "nothing in the first hole has a time of its own");
        assert_eq!(bridged(7), [first, second]);
        assert!(unrecorded_holes(Vec::new(), &[], &[], Timestamp(0)).is_empty());
    }

    #[test]
    fn a_window_begins_when_it_was_opened_or_so_many_days_ago() {
        let row = RecoveryRow { table: TableId(1), days: 2, since_ms: Some(5) };
        assert_eq!(window(&row, 100), Some(Timestamp(5 * NS_PER_MS)));
        assert_eq!(window(&row, 3 * MS_PER_DAY), Some(Timestamp(MS_PER_DAY * NS_PER_MS)));
        assert_eq!(window(&RecoveryRow { since_ms: None, ..row }, 100), None);
    }
}
