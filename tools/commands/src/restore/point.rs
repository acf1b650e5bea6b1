//! The restore point of a lost cluster: the latest time that its archive holds completely, for all tables.
//!
//! A partition is complete up to its watermark, or up to its last archived entry, but not from the time at which a
//! transaction was prepared whose outcome is missing. Commit times are later than all prepare times, so the minimum over all
//! partitions splits no transaction.

use super::NS_PER_MS;
use super::cluster::is_new;
use super::cut::{as_of, has_nothing};
use crate::archive::{Archive, Catalogue, exact_moment};
use crate::error::{CommandError, failure};
use evenkeel_archive::gaps::{Gap, Span, gap_spans};
use evenkeel_archive::limits::GETS_MAX;
use evenkeel_archive::names::Folder;
use evenkeel_archive::{
    RebuildError, RebuildLimit, RebuildRequest, Watermark, Watermarks, children, oldest_unresolved, plan,
};
use evenkeel_host::Objects;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::{PartitionRow, TableRow, TableStatus, is_hidden};
use evenkeel_model::cold::{CollectByInsert, IndirectSort, SortedMap};
use evenkeel_model::{Part, PartitionId, Source, TableId, Timestamp};
use std::collections::BTreeSet;

/// Retention, too, assumes that no transaction stays open for longer.
const OPEN_NS_MAX: u64 = 3_600_000 * NS_PER_MS;

/// A commit time may lead the cluster time by less than this without its partitions counting as in the future.
const SETTLED_NS_MIN: u64 = 2000 * NS_PER_MS;

/// The latest complete time of an archive.
#[derive(Debug)]
pub struct RestorePoint {
    /// In whole microseconds, so that it can be printed exactly.
    pub time: Timestamp,
    /// The table that is not complete any later.
    pub limited_by: String,
    /// The time of the newest archived entry.
    pub newest: Timestamp,
    /// Tables with a partition that was last archived before watermarks began, and has none.
    pub uncovered: BTreeSet<String>,
    /// Partitions that had items by their watermarks, and whose objects are all gone.
    pub vanished: BTreeSet<PartitionId>,
    /// The partitions of tables with timestamps in the future, each with the later time that stands for `time` in it.
    pub clocks: SortedMap<PartitionId, Timestamp>,
    /// Tables in the future that have no such times. They fail alone: their gaps may have begun long ago.
    pub unsettled: BTreeSet<TableId>,
}

/// What watermarks and object names say of a partition.
struct Coverage<'a> {
    table: &'a str,
    folder: Folder,
    /// It is complete up to here.
    closed: Timestamp,
    /// The time of its last archived entry.
    end: Timestamp,
    /// Its watermark, if the archive bears that out.
    watermark: Option<Watermark>,
}

/// A table with a partition whose timestamps are in the future.
struct FutureTable {
    /// When its last transaction had ended.
    settled: Timestamp,
    clocks: Vec<(PartitionId, Timestamp)>,
}

impl FutureTable {
    fn of(partitions: &[Coverage<'_>]) -> Option<FutureTable> {
        let (mut table, mut is_future) = (FutureTable { settled: Timestamp(0), clocks: Vec::new() }, false);
        for Coverage { folder, watermark, .. } in partitions {
            let watermark =
                watermark.unwrap_or(Watermark { settled: Timestamp(u64::MAX), ..Watermark::default() });
            is_future |= watermark.is_future;
            table.settled = table.settled.max(watermark.settled);
            table.clocks.push((folder.partition, watermark.clock));
        }
        is_future.then_some(table)
    }
}

impl RestorePoint {
    /// Finds it, given the newest catalogue.
    ///
    /// A damaged partition does not count: its table fails alone, and does not move the others back.
    pub async fn find(
        archive: &Archive,
        catalogue: &Catalogue,
        watermarks: &Watermarks,
    ) -> Result<RestorePoint, RebuildError> {
        // Tables that the archived catalogue lacks may take part in later transactions.
        let folder = Folder {
            cluster: archive.timeline.id,
            table: TableId::CATALOGUE,
            partition: PartitionId::CATALOGUE,
        };
        let Coverage { table, closed, end, .. } =
            coverage(archive, watermarks, "(catalogue)", folder).await?;
        let (uncovered, vanished, clocks, unsettled) = Default::default();
        let mut point = RestorePoint {
            time: closed.max(end),
            limited_by: table.to_owned(),
            newest: end,
            uncovered,
            vanished,
            clocks,
            unsettled,
        };
        let (mut partitions, mut gaps, mut future) = (Vec::new(), Vec::new(), SortedMap::new());
        let is_writable = |table: &&TableRow| table.status == TableStatus::Active && !is_hidden(&table.name);
        for table in catalogue.tables.iter().filter(is_writable) {
            let (rows, first) = (catalogue.partitions_of(table.id), partitions.len());
            let surveys = rows.into_iter().map(|row| survey(archive, watermarks, table, row));
            for surveyed in at_most(GETS_MAX, surveys).await {
                let (covered, vanished) = unless_damaged(surveyed)?.unwrap_or_default();
                partitions.extend(covered);
                point.vanished.extend(vanished);
            }
            if let Some(clocks) = FutureTable::of(&partitions[first..]) {
                future.insert(table.id, clocks);
                continue;
            }
            let mut spans = gaps_of(archive, table.id).await?;
            // A clock error may have no known beginning.
            spans.iter_mut().for_each(|span| span.0 = span.0.max(table.created_ms.min(span.1)));
            gaps.push((&table.name, spans));
        }
        // In this order, few logs have to be read.
        partitions.sort_indirect_by_key(|partition| partition.closed.max(partition.end));
        for Coverage { table, folder, closed, end, .. } in partitions {
            point.newest = point.newest.max(end);
            if closed.max(end) < watermarks.since && !watermarks.partitions.contains_key(&folder.partition) {
                point.uncovered.insert(table.to_owned());
            } else if closed >= end.min(point.time) {
                point.limit(table, closed);
            } else if let Some(resolved) = unless_damaged(resolved_until(archive, folder, closed).await)? {
                point.limit(table, resolved.unwrap_or(end).min(end).max(closed));
            }
        }
        let complete = point.time;
        while let Some((table, gap)) =
            gaps.iter().find_map(|(table, spans)| Some((table, Gap::at(spans, point.time.0 / NS_PER_MS)?)))
        {
            point.limit(table, Timestamp(gap.span.0 * NS_PER_MS));
        }
        // Tables in the future may share transactions, so all of them pass their gaps or none does.
        let is_settled = |table: &FutureTable| table.settled.0.saturating_add(SETTLED_NS_MIN) <= complete.0;
        if point.time == complete && future.values().all(is_settled) {
            point.clocks = future.into_values().flat_map(|table| table.clocks).collect();
        } else {
            point.unsettled = future.into_keys().collect_by_insert();
        }
        point.time.0 -= point.time.0 % 1000;
        Ok(point)
    }

    /// The time to which a partition is restored when `at` is requested.
    pub fn time_in(&self, partition: PartitionId, at: Timestamp) -> Timestamp {
        self.clocks.get(&partition).filter(|_| at == self.time).map_or(at, |clock| at.max(*clock))
    }

    fn limit(&mut self, table: &str, time: Timestamp) {
        if time < self.time {
            (self.time, self.limited_by) = (time, table.to_owned());
        }
    }
}

/// The time up to which the archive holds a deleted table completely; `None` if some of it is gone. Such tables do not move
/// the restore point back, since short-lived ones could do so without end.
pub async fn complete_until(
    archive: &Archive,
    watermarks: &Watermarks,
    table: &TableRow,
    rows: Vec<&PartitionRow>,
) -> Result<Option<Timestamp>, RebuildError> {
    let mut until = Timestamp(u64::MAX);
    for row in rows {
        let surveyed = unless_damaged(survey(archive, watermarks, table, row).await)?;
        let Some((covered, _)) = surveyed.filter(|(_, vanished)| vanished.is_empty()) else {
            return Ok(None);
        };
        for Coverage { folder, closed, end, .. } in covered {
            let resolved = if closed < end {
                unless_damaged(resolved_until(archive, folder, closed).await)?
            } else {
                None
            };
            until = until.min(resolved.flatten().unwrap_or(end).max(closed));
        }
    }
    Ok(Some(until))
}

/// The coverage of a partition or of its children, and those of them that have vanished.
async fn survey<'a>(
    archive: &Archive,
    watermarks: &Watermarks,
    table: &'a TableRow,
    row: &PartitionRow,
) -> Result<(Vec<Coverage<'a>>, Vec<PartitionId>), RebuildError> {
    let (mut covered, mut vanished) = (Vec::new(), Vec::new());
    for row in children(&archive.store, archive.timeline.id, row.clone()).await? {
        match (source_of(archive, table, &row, None).await?, watermarks.partitions.get(&row.id)) {
            (Some(source), _) => {
                let found = coverage(archive, watermarks, &table.name, (&source).into()).await?;
                covered.push(Coverage { closed: found.closed.max(created(table)), ..found });
            }
            (None, Some(watermark)) if !watermark.is_empty => vanished.push(row.id),
            (None, watermark) => covered.push(Coverage {
                table: &table.name,
                folder: Folder { cluster: archive.timeline.id, table: table.id, partition: row.id },
                closed: created(table).max(watermark.map(|watermark| watermark.time).unwrap_or_default()),
                end: Timestamp(0),
                watermark: watermark.copied(),
            }),
        }
    }
    Ok((covered, vanished))
}

fn created(table: &TableRow) -> Timestamp {
    Timestamp(table.created_ms.saturating_mul(NS_PER_MS))
}

async fn coverage<'a>(
    archive: &Archive,
    watermarks: &Watermarks,
    table: &'a str,
    folder: Folder,
) -> Result<Coverage<'a>, RebuildError> {
    let plan = plan(&archive.store, &RebuildRequest::all(folder, RebuildLimit::End)).await?;
    let watermark =
        watermarks.partitions.get(&folder.partition).filter(|watermark| watermark.holds_for(&plan));
    Ok(Coverage {
        table,
        folder,
        closed: watermark.map_or(Timestamp(0), |watermark| watermark.time),
        // Timestamps in the future prove nothing about the present.
        end: watermark.filter(|watermark| watermark.is_future).map_or(plan.time, |watermark| watermark.time),
        watermark: watermark.copied(),
    })
}

/// The time just before the first transaction after `closed` whose outcome is not archived, if there is one.
async fn resolved_until(
    archive: &Archive,
    folder: Folder,
    closed: Timestamp,
) -> Result<Option<Timestamp>, RebuildError> {
    let plan = plan(&archive.store, &RebuildRequest::all(folder, RebuildLimit::End)).await?;
    let prepared = oldest_unresolved(&archive.store, &plan, closed).await?;
    Ok(prepared.map(|prepared| Timestamp(prepared.0.saturating_sub(1))))
}

fn unless_damaged<T>(result: Result<T, RebuildError>) -> Result<Option<T>, RebuildError> {
    match result {
        Err(RebuildError::Missing(_) | RebuildError::Corrupt { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// The gap of a table that a time is in, except the one before its archive begins.
pub async fn gap_at(archive: &Archive, table: TableId, at: Timestamp) -> Result<Option<Gap>, RebuildError> {
    Ok(Gap::at(&gaps_of(archive, table).await?, at.0 / NS_PER_MS))
}

async fn gaps_of(archive: &Archive, table: TableId) -> Result<Vec<Span>, RebuildError> {
    let list = async |folder: String, after: String| archive.store.list(&folder, &after).await;
    let mut spans = gap_spans((archive.timeline.id, table), list).await?;
    spans.retain(|(from_ms, _)| *from_ms > 0);
    Ok(spans)
}

/// Rejects a time at which a transaction was open whose outcome is not archived: the table or the cluster went first.
pub async fn check_resolved(archive: &Archive, parts: &[Part], time: Timestamp) -> Result<(), CommandError> {
    let Some(first) = parts.first() else { return Ok(()) };
    let watermarks = unless_damaged(Watermarks::read(&archive.store, first.source.cluster).await)?.flatten();
    let watermarks = &watermarks.unwrap_or(Watermarks { since: time, partitions: SortedMap::new() });
    let scans = parts.iter().map(|part| async move {
        let Coverage { folder, closed, end, .. } =
            coverage(archive, watermarks, "", (&part.source).into()).await?;
        if closed >= time || end.0 > time.0.saturating_add(OPEN_NS_MAX) {
            return Ok(None);
        }
        resolved_until(archive, folder, closed.max(Timestamp(time.0.saturating_sub(OPEN_NS_MAX)))).await
    });
    let mut latest = time;
    for resolved in at_most(GETS_MAX, scans).await {
        latest = latest.min(unless_damaged(resolved)?.flatten().unwrap_or(time));
    }
    if latest < time {
        return Err(failure!(
            "the archive lacks the outcome of a transaction; the table is complete with --at {}",
            exact_moment(latest)
        ));
    }
    Ok(())
}

/// A partition's source; `None` if it was created too late to be archived.
pub(super) async fn source_of(
    archive: &Archive,
    table: &TableRow,
    row: &PartitionRow,
    at: Option<Timestamp>,
) -> Result<Option<Source>, RebuildError> {
    let mut partition = row.id;
    let mut until = as_of(archive, table.id, partition, at).await;
    if matches!(until, Err(RebuildError::Missing(_))) && has_nothing(archive, table.id, row.id).await? {
        if let Some(whole) = row.parent {
            // The split was so recent that the parent has the newest archived state.
            partition = whole;
            until = as_of(archive, table.id, whole, at).await;
        } else if is_new(archive, table, row).await? {
            return Ok(None);
        }
    }
    let time = match until? {
        RebuildLimit::Time(time) => time,
        _ => Source::NEWEST,
    };
    Ok(Some(Source { cluster: archive.timeline.id, table: table.id, partition, time }))
}

#[cfg(test)]
mod tests;
