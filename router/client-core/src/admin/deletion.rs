//! Deletes tables. The control plane first backs up one that has point-in-time recovery.

use crate::client::Client;
use evenkeel_caller::{Cause, Error};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::DeleteTable;
use std::time::Duration;
use tokio::time::Instant;

/// No attempt starts with less time than this, because a timeout would leave its outcome unknown.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(750);

impl Client {
    /// Deletes a table and what it holds. The row returned is that of a table being deleted. A table with point-in-time
    /// recovery leaves a system backup, or is not deleted.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], [`Error::Protected`], and other write errors. [`Error::TableInUse`] also if the backup
    /// fails, or needs more time than the timeout: see [`Client::within`]. [`Error::Invalid`] if it lacks an archive.
    pub async fn delete_table(&self, name: &str) -> Result<TableRow, Error> {
        self.delete_table_with_backup_timeout(name, Duration::ZERO).await
    }

    /// Like [`Client::delete_table`], but waits this much longer if the backup is still in progress.
    #[doc(hidden)]
    pub async fn delete_table_with_backup_timeout(
        &self,
        name: &str,
        backup_timeout: Duration,
    ) -> Result<TableRow, Error> {
        let timeout = self.deadline().saturating_duration_since(Instant::now());
        let deadline = self.deadline() + backup_timeout;
        let call = self.inner().unique_id() as u64;
        let left = || timeout.min(deadline.saturating_duration_since(Instant::now()));
        loop {
            match self.within(left()).attempt_deletion(name, call).await {
                Err(Error::TableInUse { cause: Cause::FinalBackupPending, .. })
                    if left() >= ATTEMPT_TIMEOUT_MIN => {}
                result => return result,
            }
        }
    }

    async fn attempt_deletion(&self, name: &str, call: u64) -> Result<TableRow, Error> {
        let request = DeleteTable { name: self.local_name(name).await?.to_owned() };
        self.change(name, &request.in_call(call)).await
    }
}
