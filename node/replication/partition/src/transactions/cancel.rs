//! Makes the cancellation of a retried transaction final.
//!
//! An SDK's retry can be cancelled while an earlier attempt is still on its way, through another coordinator. No attempt
//! commits without the partition of the first action, so that partition logs a marker which rejects them all. The marker
//! names the application's call and not only its request token, because a new call may use the token again.

use super::{PrepareOutcome, Transactions};
use crate::error::WriteError;
use crate::replication::pending_slot;
use crate::sessions::{AttemptKind, Marker, RequestToken, TokenStatus};
use evenkeel_host::{Disk, Runtime};
use std::rc::Rc;

/// The token under whose marker a call is cancelled.
fn call_token(token: u128, call: u64) -> RequestToken {
    RequestToken { session: token, sequence: call, lowest: 0 }
}

impl<D: Disk, R: Runtime> Transactions<'_, D, R> {
    /// Rejects all further attempts of a call whose first action is on `first`, and returns [`PrepareOutcome::Refused`].
    /// If the request is committed or in progress, it returns that instead. The outcome is durable.
    ///
    /// # Errors
    /// See [`WriteError`]; an attempt may still commit.
    pub async fn cancel_call(
        self,
        first: &[u8],
        request: (u128, u64),
        call: u64,
    ) -> Result<PrepareOutcome, WriteError> {
        self.look_up(first, request, Some(call)).await
    }

    /// Like [`cancel_call`](Self::cancel_call), without any effect. A `key` of a later action finds only a request that is
    /// in progress.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn find_request(self, key: &[u8], request: (u128, u64)) -> Result<PrepareOutcome, WriteError> {
        self.look_up(key, request, None).await
    }

    async fn look_up(
        self,
        first: &[u8],
        request: (u128, u64),
        cancelled_call: Option<u64>,
    ) -> Result<PrepareOutcome, WriteError> {
        self.partition.count_request();
        self.check_first_key(first)?;
        self.partition.lead().await?;
        let tenure = self.partition.lifecycle.tenure();
        self.load_locks().await.map_err(WriteError::from_read)?;
        // A prepare holds this latch from its look-up of the marker to its proposal.
        let latch = self.partition.latches.hold(&Rc::from(first)).await;
        let known = self.known_request(request, None, Some(first)).await?;
        if let Some(call) = cancelled_call
            && known.is_none()
            && !self.is_call_cancelled(request.0, call)
        {
            self.partition.propose_marker(
                call_token(request.0, call).marker(Marker::Rejected),
                None,
                tenure,
            )?;
        }
        drop(latch);
        self.all_chosen(tenure).await?;
        Ok(known.unwrap_or(PrepareOutcome::Refused(Vec::new())))
    }

    /// Whether the log has a marker for this call, chosen or not.
    pub(super) fn is_call_cancelled(self, token: u128, call: u64) -> bool {
        let token = call_token(token, call);
        pending_slot(&self.partition.group, token).is_some()
            || self.partition.known(token, AttemptKind::First) != TokenStatus::Fresh
    }
}
