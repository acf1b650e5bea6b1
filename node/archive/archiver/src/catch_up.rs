//! Rereads from the WAL entries that must be uploaded but are not buffered: those a former leader did not upload, and
//! those that did not fit in memory.
//!
//! One WAL scan serves all partitions.

use crate::collector::{Buffering, Collector, PartitionInfo};
use crate::limits::{PARTITIONS_AT_ONCE, READ_BYTES_MAX};
use crate::log_run::{LogRun, Suffix};
use crate::request::RebuildError;
use crate::upload::{UploadDecision, Uploader};
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, TableId};
use evenkeel_storage::{LogRead, Position};
use std::rc::Rc;

/// For each requested partition, its table and its last entry known to be chosen.
type Ends = SortedMap<(PartitionId, Generation), (Option<TableId>, Option<Position>)>;

impl<D: Disk, R: Runtime> Uploader<D, R> {
    /// Uploads each run's entries after the given position.
    pub(crate) async fn catch_up(self: &Rc<Self>, wanted: Vec<(LogRun, Position)>) {
        for (log_run, archived) in &wanted {
            self.context.log.borrow_mut().record_archived(log_run.partition, *archived);
        }
        let read = self.reread(&wanted).await;
        for (log_run, archived) in wanted {
            let known = self.context.log.borrow().known(log_run.partition).unwrap_or(archived);
            let settled = match &read {
                _ if log_run.behind(known) == Suffix::Nothing => Ok(UploadDecision::Stored),
                Ok(()) => Ok(UploadDecision::InLog(known)),
                Err(error) => Err(error.clone()),
            };
            self.conclude(log_run, settled);
        }
    }

    async fn reread(&self, wanted: &[(LogRun, Position)]) -> Result<(), RebuildError> {
        let mut log = Collector::new(self.context.runtime.clone(), self.context.settings.every);
        let mut ends = Ends::new();
        for (log_run, archived) in wanted {
            log.record_archived(log_run.partition, *archived);
            ends.insert((log_run.partition, log_run.generation), (log_run.table, log_run.place()));
        }
        let info = |id, generation| match ends.get(&(id, generation)) {
            Some((table, _)) => PartitionInfo { keeps: Buffering::Records, table: *table },
            None => PartitionInfo { keeps: Buffering::Nothing, table: None },
        };
        let upto = self.upto();
        let mut next = wanted.iter().filter_map(|(log_run, _)| log_run.frame()).min().unwrap_or(upto);
        // A closed run may end long before the WAL does.
        let is_missing = |(log_run, _): &(LogRun, Position)| {
            let known = self.context.log.borrow().known(log_run.partition);
            known.is_none_or(|known| log_run.behind(known) != Suffix::Nothing)
        };
        while next < upto && wanted.iter().any(is_missing) {
            let reading = self.context.engine.wal().read_log(next, READ_BYTES_MAX, |frame, record| {
                log.take(frame, record, info);
                let of = (record.header.partition, record.header.generation);
                let at = Position { slot: record.header.slot, checksum: record.checksum };
                if ends.get(&of).is_some_and(|(_, end)| *end == Some(at)) {
                    log.choose(of, at, at.slot);
                }
            });
            let read = match reading.await {
                LogRead::Upto(read) => read,
                LogRead::Broken(read) => {
                    log.note_gap();
                    read
                }
            };
            self.send_read(&mut log).await?;
            if read <= next {
                break;
            }
            next = read;
        }
        Ok(())
    }

    /// Sends all chosen entries that were read.
    async fn send_read(&self, log: &mut Collector<R>) -> Result<(), RebuildError> {
        for is_over in [true, false] {
            let read = log.take_due(is_over, LogRun::has_entries);
            let sending = read.into_iter().map(|log_run| async move {
                let archived = self.context.log.borrow().known(log_run.partition);
                let sent = match log_run.table.zip(archived) {
                    Some((table, archived)) => {
                        let folder = self.context.folder(table, log_run.partition);
                        self.resume(&log_run, folder, archived).await.map(drop)
                    }
                    None => Ok(()),
                };
                (log_run, sent)
            });
            for (log_run, sent) in at_most(PARTITIONS_AT_ONCE, sending).await {
                sent?;
                if let Some(place) = log_run.place() {
                    log.record_archived(log_run.partition, place);
                }
                log.pass(log_run);
            }
        }
        Ok(())
    }
}
