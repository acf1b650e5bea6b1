//! WAL format upgrades. The WAL keeps its existing version until rollback to an earlier release is no longer needed.

use super::Engine;
use crate::error::AdoptError;
use evenkeel_host::{Disk, Runtime};

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Irreversibly upgrades the WAL to the latest format, which earlier releases reject. Returns when that is durable.
    ///
    /// # Errors
    /// See [`AdoptError`]; the upgrade may still take effect.
    pub async fn adopt_log_version(&self) -> Result<(), AdoptError> {
        let durable = {
            let mut log = self.inner.state.log.borrow_mut();
            if let Some(reason) = log.stopped() {
                return Err(reason.into());
            }
            let frame = log.adopt_latest().map_err(|refused| self.inner.state.refuse(refused))?;
            log.commits.wait(frame)
        };
        durable.await?;
        self.inner.schedule.request_checkpoint();
        Ok(())
    }
}
