//! Restore points: archive positions at which all partitions of a table are consistent as of one time.
//!
//! Each group's leader closes that time in its log and archives everything up to it. The partition then covers its key
//! range in the restore point, whatever happens to it later. Splits therefore block nothing: if a partition splits
//! before responding, its children respond.

use super::BackupController;
use crate::error::{ControlError, StepError, waiting};
use crate::limits::{GROUPS_AT_ONCE, RETRY_PAUSE};
use crate::members::{CallError, MemberState};
use crate::table_spec::validation::table_name;
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::{PartitionRow, TableRow};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{ClusterId, Part, Source, Timestamp, encode_item};
use evenkeel_wire::message::{ArchiveUpTo, TableRestorePoint};
use std::cell::Cell;
use std::time::Duration;

/// How far in the future a requested time may be: closing it moves the partitions' clocks there.
const AHEAD_MAX: Duration = Duration::from_secs(1);

/// The parts of a restore point, by lower bound.
#[derive(Default)]
struct RestorePoint(SortedMap<Vec<u8>, Part>);

impl RestorePoint {
    /// Whether a partition's key range is already covered.
    fn has(&self, row: &PartitionRow) -> bool {
        let before = self.0.range(..=row.lower.clone()).next_back();
        before.is_some_and(|(_, part)| match (&part.upper, &row.upper) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(end), Some(upper)) => end >= upper,
        })
    }
}

/// Whether these ordered parts cover every key exactly once.
pub(crate) fn tile<'a>(parts: impl IntoIterator<Item = &'a Part>) -> bool {
    let mut next: Option<&[u8]> = Some(&[]);
    for Part { lower, upper, .. } in parts {
        if next != Some(lower.as_slice()) || upper.as_ref().is_some_and(|upper| upper <= lower) {
            return false;
        }
        next = upper.as_deref();
    }
    next.is_none()
}

fn part_of(timeline: ClusterId, row: PartitionRow, time: Timestamp) -> Part {
    let source = Source { cluster: timeline, table: row.table, partition: row.id, time };
    Part { lower: row.lower, upper: row.upper, source }
}

impl BackupController<'_> {
    /// See [`crate::Control::cut_table`].
    pub(crate) async fn cut_table(
        self,
        table: &str,
        time: Option<Timestamp>,
        max_wait: Duration,
    ) -> Result<TableRestorePoint, ControlError> {
        let table = self.complete_table(table_name(table)?).await?;
        self.require_archive().await?;
        let began_ns = self.runtime.now_ns();
        let now_ns = self.control.shard.wall_ns();
        if time.is_some_and(|time| time.0 > now_ns + AHEAD_MAX.as_nanos() as u64) {
            return Err(ControlError::Invalid("a restore point cannot be in the future".to_owned()));
        }
        let time = match time {
            Some(time) => time,
            None if self.runtime.mutant_enabled(crate::mutants::CUT_BY_WALL_CLOCK) => Timestamp(now_ns),
            None => self.latest_time(&table, max_wait).await?,
        };
        let elapsed = Duration::from_nanos(self.runtime.now_ns() - began_ns);
        let parts = self.cut(&table, time, max_wait.saturating_sub(elapsed)).await?;
        Ok(TableRestorePoint { row: encode_item(&table.to_attributes()), time, parts })
    }

    /// A time that includes every write acknowledged so far, whatever the clocks did.
    async fn latest_time(self, table: &TableRow, timeout: Duration) -> Result<Timestamp, ControlError> {
        let latest = Cell::new(Timestamp(0));
        let read = async |row: &PartitionRow| {
            for at in self.control.groups().may_lead(row) {
                if let Ok(Some(MemberState { leased: true, timestamp, .. })) =
                    self.control.groups().state_at(at, row).await
                {
                    latest.set(latest.get().max(timestamp));
                    return Ok(timestamp);
                }
            }
            Err(waiting(row, "it has no leader"))
        };
        self.cover(table, timeout, read).await?;
        let now = Timestamp(self.control.shard.wall_ns());
        // Gaps end at whole milliseconds, and a clock in the future advances by only a nanosecond per entry.
        Ok(if latest.get() > now { Timestamp(latest.get().0.next_multiple_of(1_000_000)) } else { now })
    }

    /// Archives a table up to a time. Returns its parts in key order.
    pub(super) async fn cut(
        self,
        table: &TableRow,
        time: Timestamp,
        max_wait: Duration,
    ) -> Result<Vec<Part>, ControlError> {
        let archive = async |row: &PartitionRow| self.archive_group(row, time).await.map(|()| time);
        self.cover(table, max_wait, archive).await
    }

    /// Retries a step until it has succeeded on partitions that together hold every key of the table.
    async fn cover(
        self,
        table: &TableRow,
        max_wait: Duration,
        step: impl AsyncFn(&PartitionRow) -> Result<Timestamp, StepError>,
    ) -> Result<Vec<Part>, ControlError> {
        let mut cut = RestorePoint::default();
        let began_ns = self.runtime.now_ns();
        let mut timeline = self.lineage().await?.current.id;
        loop {
            let mut waits = "its partitions are being split".to_owned();
            let rows = self.uncovered(table, &cut).await?;
            let results = at_most(GROUPS_AT_ONCE, rows.iter().map(|row| step(row))).await;
            for (row, ended) in rows.into_iter().zip(results) {
                match ended {
                    Ok(time) => drop(cut.0.insert(row.lower.clone(), part_of(timeline, row, time))),
                    Err(error) => waits = error.to_string(),
                }
            }
            let current = self.lineage().await?.current.id;
            if std::mem::replace(&mut timeline, current) != current {
                cut = RestorePoint::default();
                "the archive has begun a new timeline".clone_into(&mut waits);
            }
            if tile(cut.0.values()) {
                self.recoveries.wait_reasons.borrow_mut().remove(&table.id);
                return Ok(cut.0.into_values().collect());
            }
            let text = format!("table {} is not archived up to that time yet: {waits}", table.name);
            self.recoveries.wait_reasons.borrow_mut().insert(table.id, (self.runtime.now_ns(), text.clone()));
            let is_late = self.runtime.now_ns() - began_ns >= max_wait.as_nanos() as u64;
            if is_late || self.control.is_closing() {
                return Err(ControlError::InProgress(text));
            }
            // A leader may be waiting for entries that another shard has.
            self.request_survey();
            self.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    /// The table's partitions that the restore point does not cover yet.
    async fn uncovered(
        self,
        table: &TableRow,
        cut: &RestorePoint,
    ) -> Result<Vec<PartitionRow>, ControlError> {
        // Read again each time: its first split changes where its partitions are found.
        let now = self.catalogue.table(&table.name).await?.filter(|now| now.id == table.id);
        let now = now.ok_or_else(|| ControlError::NotFound(table.name.clone()))?;
        let mut rows = self.catalogue.partitions_of(&now).await?;
        rows.retain(|row| !cut.has(row));
        Ok(rows)
    }

    /// Requests that a group's leader close a time and archive everything up to it.
    async fn archive_group(self, row: &PartitionRow, time: Timestamp) -> Result<(), StepError> {
        let order = ArchiveUpTo { partition: row.id, generation: row.generation, time };
        let mut last = waiting(row, "none of its nodes is up");
        for at in self.control.groups().may_lead(row) {
            let _one = self.control.groups().permit().await;
            match self.control.members.archive_up_to(at, &order).await {
                Ok(()) => return Ok(()),
                // The leader has received the request.
                Err(CallError::InProgress { message, .. }) => return Err(StepError::Waiting(message)),
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{PartitionId, TableId};

    fn part(lower: &[u8], upper: Option<&[u8]>) -> Part {
        let source = Source {
            cluster: ClusterId(1),
            table: TableId(2),
            partition: PartitionId(3),
            time: Timestamp(4),
        };
        Part { lower: lower.to_vec(), upper: upper.map(<[u8]>::to_vec), source }
    }

    #[test]
    fn parts_must_cover_each_key_exactly_once() {
        let whole = [part(&[], Some(&[5])), part(&[5], Some(&[7, 1])), part(&[7, 1], None)];
        assert!(tile(&whole) && tile(&[part(&[], None)]));
        for wrong in [
            vec![],
            whole[1..].to_vec(),
            whole[..2].to_vec(),
            vec![whole[0].clone(), whole[2].clone()],
            vec![whole[0].clone(), part(&[4], None)],
            vec![part(&[], None), part(&[], None)],
            vec![whole[0].clone(), part(&[5], Some(&[5])), part(&[5], None)],
        ] {
            assert!(!tile(&wrong), "{wrong:?}");
        }
    }

    #[test]
    fn a_restore_point_covers_the_children_of_its_partitions() {
        let row = |lower: &[u8], upper: Option<&[u8]>| {
            let lower = lower.to_vec();
            let upper = upper.map(<[u8]>::to_vec);
            PartitionRow { lower, upper, ..PartitionRow::catalogue(Vec::new()) }
        };
        let mut cut = RestorePoint::default();
        assert!(!cut.has(&row(&[], Some(&[5]))));
        for part in [part(&[], Some(&[5])), part(&[7], None)] {
            cut.0.insert(part.lower.clone(), part);
        }
        for (lower, upper, is_in) in [
            (&[][..], Some(&[2][..]), true),
            (&[2], Some(&[5]), true),
            (&[5], Some(&[7]), false),
            (&[7], Some(&[9]), true),
            (&[9], None, true),
        ] {
            assert_eq!(cut.has(&row(lower, upper)), is_in, "{lower:?}");
        }
    }
}
