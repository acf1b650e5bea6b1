//! `evenkeel archive list`: the tables in an archive.

use super::{Archive, Catalogue, ReadArguments, shown_moment, snapshots_of};
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json, size};
use evenkeel_archive::names::{GapName, LogName, parent_in, tables};
use evenkeel_archive::{Group, RebuildLimit, Walk};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{PartitionId, Slot, TableId, Timestamp};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A table's archive summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Summary {
    partitions: u64,
    /// The earliest restorable time of each root partition; `None` if it has none.
    begins: Vec<Option<Timestamp>>,
    /// The last entry.
    to: Timestamp,
    objects: u64,
    bytes: u64,
    /// Number of gaps.
    gaps: u64,
    /// Partitions with listed objects.
    seen: BTreeSet<PartitionId>,
}

pub async fn run(look: &ReadArguments) -> Result<(), CommandError> {
    let archive = look.place.open().await?;
    let names = names(&archive).await;
    let mut summaries: SortedMap<TableId, Summary> = SortedMap::new();
    let mut walk = Walk::new(&archive.store, tables(archive.timeline.id));
    while let Some(group) = walk.next().await? {
        summaries.entry(group.table).or_default().add(&group);
    }
    let name = |table: &TableId| names.get(table).cloned();
    if let Some(wanted) = &look.table {
        summaries.retain(|table, _| name(table).as_ref() == Some(wanted));
        if summaries.is_empty() {
            return Err(failure!("the archive has no table {wanted}"));
        }
    }
    let rows = summaries.iter().map(|(table, summary)| (*table, name(table), summary));
    match look.output {
        Output::Table => print(&text(rows))?,
        Output::Json => print_json(&Value::Array(rows.map(as_json).collect()))?,
    }
    Ok(())
}

/// The names of tables by their ids. Without a catalogue they are listed by these alone.
async fn names(archive: &Archive) -> SortedMap<TableId, String> {
    let mut names = SortedMap::new();
    names.insert(TableId::CATALOGUE, "(catalogue)".to_owned());
    match Catalogue::read(archive, RebuildLimit::End).await {
        Ok(catalogue) => names.extend(catalogue.tables.into_iter().map(|table| (table.id, table.name))),
        Err(error) => eprint(format_args!("cannot read table names: {error}")),
    }
    names
}

impl Summary {
    fn add(&mut self, group: &Group) {
        self.objects += group.objects.len() as u64;
        self.bytes += group.objects.iter().map(|object| object.bytes).sum::<u64>();
        let Some(folder) = group.folder else {
            for gap in group.objects.iter().filter_map(|object| GapName::parse(&object.name)) {
                match gap.from {
                    // This marks where a partition's archive begins, as for every restored table.
                    Timestamp(0) => self.begins.push(Some(gap.to)),
                    _ => self.gaps += 1,
                }
            }
            return;
        };
        let names = || group.objects.iter().map(|object| object.name.as_str());
        let logs = || names().filter_map(LogName::parse);
        let bases = snapshots_of(folder, group);
        let last = logs().map(|log| log.time).chain(bases.iter().map(|base| base.time)).max();
        self.to = self.to.max(last.unwrap_or_default());
        self.partitions += u64::from(!logs().any(|log| log.is_end));
        // Child partitions are restorable as far back as their parent.
        if !names().filter_map(parent_in).any(|parent| self.seen.contains(&parent)) {
            let first = logs().filter(|log| log.first == Slot(1)).map(|log| log.time);
            self.begins.push(first.chain(bases.iter().map(|base| base.time)).min());
        }
        self.seen.insert(folder.partition);
    }

    /// The earliest time at which the entire table is restorable.
    fn from(&self) -> Option<Timestamp> {
        let begins: Option<Vec<Timestamp>> = self.begins.iter().copied().collect();
        begins?.into_iter().max()
    }
}

fn text<'a>(rows: impl Iterator<Item = (TableId, Option<String>, &'a Summary)>) -> String {
    // A deleted table may have no entries left, and so no times.
    let moment = |time| if time == Timestamp(0) { "-".to_owned() } else { shown_moment(time) };
    let row = |(table, name, summary): (TableId, Option<String>, &Summary)| {
        [
            name.unwrap_or_else(|| "-".to_owned()),
            table.to_string(),
            summary.partitions.to_string(),
            moment(summary.from().unwrap_or_default()),
            moment(summary.to),
            size(summary.bytes),
            summary.gaps.to_string(),
        ]
    };
    columns(["TABLE", "ID", "PARTITIONS", "FROM", "TO", "SIZE", "GAPS"], &rows.map(row).collect::<Vec<_>>())
}

fn as_json((table, name, summary): (TableId, Option<String>, &Summary)) -> Value {
    json!({
        "table": name,
        "id": table.0,
        "partitions": summary.partitions,
        "from": summary.from().map(shown_moment),
        "to": shown_moment(summary.to),
        "objects": summary.objects,
        "bytes": summary.bytes,
        "gaps": summary.gaps,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_archive::names::{Folder, SnapshotName};
    use evenkeel_host::ObjectInfo;
    use evenkeel_model::ClusterId;

    #[test]
    fn a_table_is_restorable_once_all_its_partitions_are() {
        let folder = |partition| Folder {
            cluster: ClusterId(1),
            table: TableId(3),
            partition: PartitionId(partition),
        };
        let second = |seconds: u64| Timestamp(seconds * 1_000_000_000);
        let log = |folder: Folder, first, last, time, is_end| {
            let (first, last, time) = (Slot(first), Slot(last), second(time));
            LogName { last, first, time, before: 0, after: 0, is_end, key: None }.in_folder(folder)
        };
        let base = |folder: Folder, time| {
            let time = second(time);
            SnapshotName { slot: Slot(5), time, checksum: 0, writer: 0, is_verified: true, key: None }
                .in_folder(folder)
        };
        let (whole, half, other) = (folder(5), folder(6), folder(7));
        let mut summary = Summary::default();
        for (folder, names) in [
            (whole, vec![base(whole, 40), log(whole, 4, 9, 50, true)]),
            (half, vec![log(half, 10, 10, 60, false), half.parent(whole.partition)]),
            (other, vec![log(other, 1, 2, 45, false), log(other, 3, 4, 70, false)]),
        ] {
            let object = |name| ObjectInfo { name, bytes: 10, modified_ms: 0 };
            let objects = names.into_iter().map(object).collect();
            summary.add(&Group { table: TableId(3), folder: Some(folder), objects });
        }
        let gap = |from, to| {
            let gap = GapName { from: second(from), to: second(to), partition: whole.partition };
            ObjectInfo { name: gap.in_folder(whole), ..ObjectInfo::default() }
        };
        summary.add(&Group { table: TableId(3), folder: None, objects: vec![gap(0, 40), gap(46, 48)] });
        let shown = text([(TableId(3), Some("ships".to_owned()), &summary)].into_iter());
        let cells: Vec<&str> = shown.lines().nth(1).unwrap().split_whitespace().collect();
        let (from, to) = ("1970-01-01T00:00:45Z", "1970-01-01T00:01:10Z");
        assert_eq!(cells, ["ships", "3", "2", from, to, "60", "B", "1"]);
        assert_eq!(as_json((TableId(3), None, &summary))["objects"], 8);
    }

    #[test]
    fn a_table_without_entries_shows_no_times() {
        let shown = text([(TableId(3), None, &Summary::default())].into_iter());
        let cells: Vec<&str> = shown.lines().nth(1).unwrap().split_whitespace().collect();
        assert_eq!(cells[..5], ["-", "3", "0", "-", "-"]);
    }
}
