//! Delays new writes while the group cannot keep up with them: a replica is catching up, a log replica is filling up, or
//! a membership change is pending.
//!
//! The wait comes before the proposal, so a write that is rejected here has no effect. Writes to the catalogue never
//! wait here, because all repairs depend on the control plane.

use super::Group;
use crate::error::WriteError;
use crate::partition::component;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::cell::RefCell;
use std::time::Duration;

/// The longest wait of one attempt of a write for a membership change. A client's attempts together outlast a failover.
const CHANGE_WAIT_MAX: Duration = Duration::from_millis(500);

component! {
    pub(crate) struct Backpressure { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> Backpressure<'_, D, R> {
    /// Waits until a new write may be proposed.
    ///
    /// # Errors
    /// [`WriteError::CatchingUp`] or [`WriteError::LacksReplica`]; nothing was done.
    pub(crate) async fn apply(self) -> Result<(), WriteError> {
        self.apply_after(0).await
    }

    /// The same for a write that has already waited. That counts, or the delays together could use up its timeout.
    pub(crate) async fn apply_after(self, waited_ms: u16) -> Result<(), WriteError> {
        let delay = async {
            self.partition.catch_up().throttle_write(waited_ms).await?;
            self.partition.retention().wait_for_log_replica().await?;
            // A change takes one round of consensus. If a slow disk or link stretches that round, rejected writes would
            // run out of retries, although any other entry would only have delayed them.
            if self.is_changing_members() {
                let timeout = CHANGE_WAIT_MAX.saturating_sub(Duration::from_millis(waited_ms.into()));
                let chosen = self.partition.lifecycle.until(|| !self.is_changing_members());
                self.hub().runtime.within(timeout, chosen).await;
            }
            Ok(())
        };
        self.hub().waits.during(crate::Wait::Pacing, delay).await
    }

    /// Whether [`apply`](Self::apply) might delay or reject a write.
    pub(crate) fn may_throttle(self) -> bool {
        self.partition.catch_up().has_backlog()
            || self.partition.retention().is_backlogged()
            || self.is_changing_members()
    }

    /// Whether this leader can propose nothing until a membership change is chosen.
    fn is_changing_members(self) -> bool {
        let group = self.group.borrow();
        group.replica.has_pending_change()
            && group.leads()
            && !self.partition.is_closed()
            && self.id() != PartitionId::CATALOGUE
    }
}
