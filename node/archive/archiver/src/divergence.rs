//! Compares a leader's log with the end of its partition's archive.
//!
//! | the archive's last entry | verdict |
//! |---|---|
//! | is beyond the log of a confirmed leader | another history: a leader has every chosen entry |
//! | differs from the chosen entry in its slot | another history |
//! | equals it | the same history, since checksums are chained |
//! | is before what the WAL has | no evidence. Entries in between are a hole |

use crate::collector::{Buffering, Collector, PartitionInfo};
use crate::context::ArchiveContext;
use crate::limits::{PARTITIONS_AT_ONCE, READ_BYTES_MAX, SAMPLE_TIMEOUT};
use crate::log_run::continues;
use crate::names::{Folder, LogName, SnapshotName};
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, Slot, Timestamp};
use evenkeel_partition::Partition;
use evenkeel_storage::wal::record::{RecordKind, RecordView};
use evenkeel_storage::{LogRead, Position};
use std::rc::Rc;

/// Evidence that a partition's archive holds another history, with the archive's last slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Divergence {
    Ahead(Slot),
    Differs(Slot),
}

/// The verdict on each partition whose leader was confirmed.
pub(crate) type Verdicts = SortedMap<PartitionId, Option<Divergence>>;

/// The search of the WAL for the chosen entry that an archive ends with, or for its successor.
struct Search {
    generation: Generation,
    archived: Position,
    applied: Position,
    /// The latest such entry, which may not be chosen, and whether it agrees with the archive.
    candidate: Option<(Slot, bool)>,
}

impl Search {
    /// Takes a record that the collector has processed. Returns whether the archive agrees, once that is certain.
    fn take<R: Runtime>(&mut self, record: &RecordView<'_>, log: &mut Collector<R>) -> Option<bool> {
        let id = record.header.partition;
        let at = Position { slot: record.header.slot, checksum: record.checksum };
        if at == self.applied {
            log.choose((id, self.generation), at, at.slot);
        }
        let run = log.current(id).filter(|run| run.generation == self.generation)?;
        if record.header.kind == RecordKind::Entry && run.position(at.slot) == Some(at) {
            if at.slot == self.archived.slot {
                self.candidate = Some((at.slot, at == self.archived));
            } else if at.slot == self.archived.slot.next() {
                self.candidate = Some((at.slot, continues(self.archived, record)));
            }
        }
        let (slot, agrees) = self.candidate?;
        (run.first()..=run.upto()).contains(&slot).then_some(agrees)
    }
}

impl<D: Disk, R: Runtime> ArchiveContext<D, R> {
    /// Stops writing the timeline, unless an operator has accepted that the partition lost entries.
    pub(crate) fn report(&self, id: PartitionId, divergence: Divergence) {
        if !self.accepted_losses.has(id) {
            self.diverge(self.claim.current.get(), evidence(id, divergence));
        }
    }

    /// Whether an archived entry after a run may be of this history. A follower, or a deposed leader, may just be behind.
    pub(crate) async fn may_have(&self, id: PartitionId, generation: Generation, archived: Position) -> bool {
        let Some(partition) = self.led_here(id, generation) else { return true };
        if archived.slot <= self.engine.end(id).slot {
            return true;
        }
        if self.confirmed_end(&partition).await.is_some_and(|end| end.slot < archived.slot) {
            self.report(id, Divergence::Ahead(archived.slot));
        }
        false
    }

    /// The last chosen entry, if this replica proves to be the leader after this call.
    async fn confirmed_end(&self, partition: &Partition<D, R>) -> Option<Position> {
        self.runtime.within(SAMPLE_TIMEOUT, partition.watermark(Timestamp(0))).await?.ok()?;
        let row = partition.row();
        (self.engine.generation(row.id) == Some(row.generation)).then(|| self.engine.applied(row.id))
    }

    /// Compares partitions with a timeline. One scan of the WAL serves all of them.
    pub(crate) async fn compare_logs(
        &self,
        partitions: Vec<Rc<Partition<D, R>>>,
    ) -> Result<Verdicts, ObjectError> {
        let read_ends = async |partition: Rc<Partition<D, R>>| {
            let row = partition.row();
            // In this order, an entry that is archived meanwhile does not look like one beyond the log.
            let archived = self.last_archived(self.folder(row.table, row.id)).await?;
            let applied = self.confirmed_end(&partition).await;
            let search = |applied| Search { generation: row.generation, archived, applied, candidate: None };
            Ok::<_, ObjectError>(applied.map(|applied| (row.id, search(applied))))
        };
        let mut verdicts = Verdicts::new();
        let mut searches = SortedMap::new();
        for ends in at_most(PARTITIONS_AT_ONCE, partitions.into_iter().map(read_ends)).await {
            let Some((id, search)) = ends? else { continue };
            let Search { archived, applied, .. } = search;
            let verdict = if archived.slot > applied.slot {
                Some(Divergence::Ahead(archived.slot))
            } else if archived.slot == applied.slot && archived != applied {
                Some(Divergence::Differs(archived.slot))
            } else {
                None
            };
            verdicts.insert(id, verdict);
            if Slot(0) < archived.slot && archived.slot < applied.slot {
                searches.insert(id, search);
            }
        }
        self.search_wal(searches, &mut verdicts).await;
        Ok(verdicts)
    }

    async fn search_wal(&self, mut searches: SortedMap<PartitionId, Search>, verdicts: &mut Verdicts) {
        // A WAL failure stops the shard, including this task.
        let _ = self.engine.until_written().await;
        let end = self.engine.wal().next_frame();
        let mut log = Collector::new(self.runtime.clone(), self.settings.every);
        let mut next = 0;
        while next < end && !searches.is_empty() {
            let reading = self.engine.wal().read_log(next, READ_BYTES_MAX, |frame, record| {
                let id = record.header.partition;
                let Some(search) = searches.get_mut(&id) else { return };
                log.take(frame, record, |_, _| PartitionInfo { keeps: Buffering::Positions, table: None });
                if let Some(agrees) = search.take(record, &mut log) {
                    verdicts.insert(id, (!agrees).then_some(Divergence::Differs(search.archived.slot)));
                    searches.remove(&id);
                }
            });
            let read = match reading.await {
                LogRead::Upto(read) => read,
                LogRead::Broken(read) => {
                    log.note_gap();
                    read
                }
            };
            if read <= next {
                return;
            }
            next = read;
        }
    }

    /// The last entry in a partition's own objects, even behind a hole; slot 0 if there are none.
    async fn last_archived(&self, folder: Folder) -> Result<Position, ObjectError> {
        let of_base = |name: &str| {
            SnapshotName::parse(name).map(|base| Position { slot: base.slot, checksum: base.checksum })
        };
        let of_log =
            |name: &str| LogName::parse(name).map(|log| Position { slot: log.last, checksum: log.after });
        let base = self.last_listed(folder.bases(), String::new(), of_base).await?.unwrap_or_default();
        let log = self.last_listed(folder.logs(), LogName::behind(folder, base.slot), of_log).await?;
        Ok(log.unwrap_or(base))
    }

    async fn last_listed(
        &self,
        folder: String,
        after: String,
        parse: fn(&str) -> Option<Position>,
    ) -> Result<Option<Position>, ObjectError> {
        let mut last = None;
        let mut next = Some(after);
        while let Some(after) = next {
            let listed = self.store_proxy.list(folder.clone(), after).await?;
            last = listed.objects.iter().rev().find_map(|object| parse(&object.name)).or(last);
            next = listed.objects.last().filter(|_| listed.more).map(|object| object.name.clone());
        }
        Ok(last)
    }
}

fn evidence(id: PartitionId, divergence: Divergence) -> String {
    match divergence {
        Divergence::Ahead(slot) => {
            format!("it has partition {id} up to slot {slot}, beyond the leader's log")
        }
        Divergence::Differs(slot) => format!("it has another entry than partition {id} in slot {slot}"),
    }
}
