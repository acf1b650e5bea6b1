//! What a recovery takes from the archive.
//!
//! Partitions are archived at different times, so the archive may hold one half of a transaction that no survivor has seen.
//! The recovery's cut is the archive's own restore point, or the survivors' last entry if that is later. A partition is
//! read beyond the cut only until its first transaction with another partition.

use super::ranges::Source;
use super::scan::Scanner;
use super::survivors::Replica;
use super::transactions::{History, transaction_of};
use crate::archive::{Archive, exact_moment};
use crate::error::CommandError;
use crate::restore::Cut;
use evenkeel_archive::names::Folder;
use evenkeel_archive::{Plan, RebuildError, RebuildLimit, RebuildRequest, children, plan, visit_entries};
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_storage::entry_metadata::decided_in;
use evenkeel_storage::wal::record::RecordView;
use evenkeel_storage::{PayloadView, Position};
use std::rc::Rc;

pub struct RecoveryCut<'a> {
    pub archive: &'a Archive,
    /// The archive has all partitions up to this time.
    complete: Timestamp,
    /// Transactions that were committed later are left out.
    pub time: Timestamp,
}

impl<'a> RecoveryCut<'a> {
    /// `survived` is the latest time that the survivors know of.
    pub async fn find(archive: &'a Archive, survived: Timestamp) -> Result<RecoveryCut<'a>, CommandError> {
        let complete = match Cut::find(archive).await {
            Ok(Some(cut)) if cut.point.uncovered.is_empty() => cut.point.time,
            Ok(_) => Timestamp(0),
            Err(error) => match error.downcast_ref() {
                Some(RebuildError::Missing(_) | RebuildError::Corrupt { .. }) => Timestamp(0),
                _ => return Err(error),
            },
        };
        Ok(RecoveryCut { archive, complete, time: complete.max(survived) })
    }

    /// Ends an archived source before its first transaction after the cut, and adds the earlier ones to `history`. Returns
    /// what is left out, or cannot be checked.
    pub async fn trim(
        &self,
        source: &mut Source,
        replicas: &[Rc<Replica>],
        history: &mut History,
    ) -> Result<Option<String>, RebuildError> {
        let (id, end) = (source.row.id, exact_moment(source.time));
        let has_all =
            |replica: &Rc<Replica>| replica.row.id == id && replica.log.applied.slot >= source.end.slot;
        if source.time <= self.complete || replicas.iter().any(has_all) {
            return Ok(None);
        }
        let Some(plan) = self.log_across_cut(source).await? else {
            return Ok(Some(format!(
                "partition {id} has no archived log of the restore point, and may hold parts of later transactions"
            )));
        };
        let (mut kept, mut is_cut) = (self.start_of(&plan), false);
        let mut visit = |record: &RecordView<'_>, payload: &PayloadView<'_>| {
            let header = &record.header;
            let finishes =
                payload.changes().any(|(key, image)| image.is_none() && transaction_of(key).is_some());
            if finishes && decided_in(header.has_kind, payload.metadata()) > Some(self.time) {
                is_cut = true;
            } else if finishes {
                history.observe(header, payload);
            }
            if !is_cut && header.slot > kept.0.slot {
                kept =
                    (Position { slot: header.slot, checksum: record.checksum }, kept.1.max(header.timestamp));
            }
        };
        visit_entries(&self.archive.store, &plan, self.complete, &mut visit).await?;
        if !is_cut {
            return Ok(None);
        }
        (source.end, source.time) = kept;
        Ok(Some(format!(
            "the archived writes of partition {id} from {} to {end} are left out, because other partitions may lack their \
             part of its transactions; --salvage includes them",
            exact_moment(source.time)
        )))
    }

    /// A plan for a source whose snapshot is not later than the cut, so that its log shows all later transactions.
    async fn log_across_cut(&self, source: &Source) -> Result<Option<Plan>, RebuildError> {
        let folder =
            Folder { cluster: self.archive.timeline.id, table: source.row.table, partition: source.row.id };
        let mut request = RebuildRequest::all(folder, RebuildLimit::Slot(source.end.slot));
        loop {
            let plan = match plan(&self.archive.store, &request).await {
                Err(RebuildError::Missing(_)) => return Ok(None),
                plan => plan?,
            };
            let Some((folder, base)) = plan.base.filter(|(_, base)| base.time > self.time) else {
                return Ok(Some(plan));
            };
            assert!(request.without.insert(base.in_folder(folder)), "a plan avoids excluded snapshots");
        }
    }

    /// The last entry of a plan that need not be read, and its time.
    fn start_of(&self, plan: &Plan) -> (Position, Timestamp) {
        let base =
            plan.base.map(|(_, base)| (Position { slot: base.slot, checksum: base.checksum }, base.time));
        let skipped = plan.chain.iter().take_while(|(_, log)| log.time <= self.complete).last();
        skipped
            .map(|(_, log)| (Position { slot: log.last, checksum: log.after }, log.time))
            .or(base)
            .unwrap_or_default()
    }
}

/// The newest archived state of these partitions, of their children, or else of their parents.
pub async fn archived_sources(
    scanner: &Scanner,
    listed: &[&PartitionRow],
) -> Result<Vec<Source>, RebuildError> {
    let Some(Archive { store, timeline, .. }) = &scanner.archive else { return Ok(Vec::new()) };
    let (mut rows, mut sources) = (Vec::new(), Vec::new());
    for &row in listed {
        rows.extend(children(store, timeline.id, row.clone()).await?);
    }
    for row in &rows {
        let parent = row.parent.map(|id| {
            let left = rows.iter().find(|sibling| sibling.parent == row.parent).unwrap_or(row);
            PartitionRow { id, lower: left.lower.clone(), ..row.clone() }
        });
        for row in [row.clone()].into_iter().chain(parent) {
            let folder = Folder { cluster: timeline.id, table: row.table, partition: row.id };
            let found = match plan(store, &RebuildRequest::all(folder, RebuildLimit::End)).await {
                Err(RebuildError::Missing(_)) => continue,
                found => found?,
            };
            sources.push(Source::archived(row, found.end, found.time));
            break;
        }
    }
    Ok(sources)
}
