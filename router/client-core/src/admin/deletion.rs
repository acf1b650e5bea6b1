//! Deletes tables. The control plane first backs up one that has point-in-time recovery.

use crate::client::{Client, random};
use evenkeel_caller::{Cause, Error};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::DeleteTable;
use std::time::Duration;
use tokio::time::Instant;

/// No attempt starts with less time than this, because a timeout would leave its outcome unknown.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(750);
/// From this request version on, the control plane takes the system backup.
const FINAL_BACKUPS_SINCE_VERSION: u16 = 10;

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
        let (deadline, call) = (self.deadline() + backup_timeout, random());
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
        let plain = DeleteTable { name: self.local_name(name).await?.to_owned() };
        let tagged = plain.clone().in_call(call);
        match self.change(name, &tagged).await {
            Err(error) if self.is_tag_unknown(&error) => {}
            result => return result,
        }
        // A leader of release 0.4.0 takes no backup, so it may only delete a table that needs none.
        match self.admin().recovery(name, None).await {
            Ok(recovery) if recovery.days.is_some() => {}
            // The deletion reports a missing table itself, and accepts the name of a deleted table's remnant.
            Ok(_) | Err(Error::TableNotFound { .. } | Error::Invalid { .. } | Error::Unsupported { .. }) => {
                return self.change(name, &plain).await;
            }
            Err(error) => return Err(error),
        }
        // The old node may have been a follower. The read has found the leader.
        self.change(name, &tagged).await.map_err(|error| {
            if !self.is_tag_unknown(&error) {
                return error;
            }
            let message = format!(
                "table {name} cannot be backed up before it is deleted, because the catalogue's leader runs an earlier \
                 release; try again once the nodes are upgraded, or disable point-in-time recovery to delete it without a \
                 backup"
            );
            Error::TableInUse { cause: Cause::FinalBackupFailed, message }
        })
    }

    /// An earlier release calls the tagged request invalid, not unknown, if a router sends it on behalf of a user.
    fn is_tag_unknown(&self, error: &Error) -> bool {
        error.is_node_too_old()
            || matches!(error, Error::Invalid { .. }) && self.catalogue_predates(FINAL_BACKUPS_SINCE_VERSION)
    }
}
