//! Archive requests: commands to this core's archiver, and control plane operations on archived tables.

use super::control::table_timeout;
use super::members::for_this_disk;
use crate::archive::NoArchive;
use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use bytes::Bytes;
use evenkeel_archive::{Archiver, ArchiverError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_wire::message::{
    ArchiveUpTo, AskArchive, AskRestore, BeginWithContent, ChangeRecovery, CompareReference, CutTable, Done,
    RecoveryChange, RestoreTable, Table,
};
use evenkeel_wire::{Frame, RefusalCode, decode};
use std::rc::Rc;

impl From<ArchiverError> for Rejection {
    fn from(unfinished: ArchiverError) -> Rejection {
        let code = match unfinished {
            ArchiverError::NotLeader(redirect) => return Rejection::Elsewhere(redirect),
            ArchiverError::NotHere => RefusalCode::WrongPartition,
            ArchiverError::InProgress(_) => RefusalCode::Overloaded,
            ArchiverError::Failed(_) => RefusalCode::Invalid,
        };
        Rejection::new(code, unfinished.to_string())
    }
}

impl From<NoArchive> for Rejection {
    fn from(none: NoArchive) -> Rejection {
        let code = match none {
            NoArchive::Never => RefusalCode::Unsupported,
            NoArchive::NotYet => RefusalCode::Overloaded,
        };
        Rejection::new(code, none.to_string())
    }
}

impl<D: Disk, R: Runtime> Service<D, R> {
    fn archiver(&self) -> Result<Rc<Archiver<D, R>>, Rejection> {
        Ok(self.archive.archiver()?)
    }

    pub(super) async fn archive_up_to(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let order = ArchiveUpTo::from(decode::<ArchiveUpTo>(frame).map_err(malformed)?);
        self.archiver()?.archive_up_to(&order).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) fn begin_with_content(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<BeginWithContent>(frame).map_err(malformed)?;
        // A permanent error would abort the restore. This core may soon archive again, or its node be replaced.
        let not_yet = |reason: String| Rejection::new(RefusalCode::Overloaded, reason);
        let archiver = self.archive.archiver().map_err(|none| not_yet(none.to_string()))?;
        for_this_disk(&self.identity, asked.store.into())
            .map_err(|_| not_yet("the node is registered with a different disk".to_owned()))?;
        archiver.begin_with_content(&asked.row, &(&asked.source).into())?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) fn archive_state(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        decode::<AskArchive>(frame).map_err(malformed)?;
        Ok(reply(&frame.header, &self.archive.reported_state()?))
    }

    pub(super) fn compare_reference(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<CompareReference>(frame).map_err(malformed)?;
        let partition = self.partition((&asked.partition).into(), (&asked.generation).into())?;
        if !partition.serves() {
            return Err(Rejection::Elsewhere(Box::new(partition.redirect())));
        }
        Ok(reply(&frame.header, &self.archiver()?.compare_reference(&partition, asked.begin)))
    }

    pub(super) async fn change_recovery(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<ChangeRecovery>(frame).map_err(malformed)?;
        let change = asked.change.as_ref().map(RecoveryChange::from);
        let max_wait = table_timeout(&frame.header);
        let recovery = self.control()?.change_recovery(&asked.table, change, max_wait).await?;
        Ok(reply(&frame.header, &recovery))
    }

    pub(super) async fn cut_table(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<CutTable>(frame).map_err(malformed)?;
        let time = asked.time.as_ref().map(Timestamp::from);
        let cut = self.control()?.cut_table(&asked.table, time, table_timeout(&frame.header)).await?;
        // A gap is recorded before the data after it is archived. The table's archive may have only just started.
        if let Some(part) = cut.parts.first() {
            self.archiver()?.refuse_gap(part.source.table, cut.time, time.is_none()).await?;
        }
        Ok(reply(&frame.header, &cut))
    }

    pub(super) async fn restore_table(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<RestoreTable>(frame).map_err(malformed)?;
        let row = self.control()?.restore_table(asked, table_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn restoring(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<AskRestore>(frame).map_err(malformed)?;
        Ok(reply(&frame.header, &self.control()?.ask_restore(&asked.table).await?))
    }
}
