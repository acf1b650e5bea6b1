//! Makes writes wait for their partition's [`Credit`].

use crate::item::size::credit_bytes;
use crate::retry::Progress;
use crate::{
    Caller, Cause, Credit, CreditPermit, Error, Options, Request, Route, Stage, Transport, WriteItem,
};
use std::sync::Arc;

/// A partition's least credit: 32 small writes.
pub(crate) const CREDIT_BYTES_MIN: u64 = 128 * 1024;
/// A write costs as much as this many bytes of its item do.
pub(crate) const WRITE_OVERHEAD_BYTES: u64 = 3 * 1024;
/// Up to this many writes of one client wait as long as their deadlines allow, so a closed loop is only paced.
const PACED_WRITES_MAX: usize = 1024;
/// Under overload, further writes are rejected if they would wait longer than this.
const OVERLOAD_WAIT_US_MAX: u64 = 50_000;

impl<T: Transport> Caller<'_, T> {
    #[inline]
    pub(crate) fn request_credit<'r, 'w>(
        self,
        route: &'r Route,
        writes: impl IntoIterator<Item = &'w WriteItem<'w>>,
        options: &Options<'_, T>,
    ) -> CreditPermit<'r> {
        let bytes =
            writes.into_iter().map(|write| WRITE_OVERHEAD_BYTES + write.bytes(credit_bytes) as u64).sum();
        let now_us = self.0.microseconds(options.now.unwrap_or_else(|| self.0.now()));
        route.replicas.credit().request(bytes, now_us, self.0.microseconds(options.deadline))
    }

    /// Returns the credit of writes that have been answered.
    #[inline]
    pub(crate) fn return_credit(self, permit: CreditPermit<'_>) {
        self.0.state().isolation.record_contact();
        permit.complete_on_path(self.0.microseconds(self.0.now()), self.is_stretched());
    }

    /// Waits for credit that was not granted at once, and records that stage of the request.
    pub(crate) async fn wait_for_credit(
        self,
        request: &impl Request,
        permit: &mut CreditPermit<'_>,
        progress: &mut Progress<'_, T>,
    ) -> Result<(), Error> {
        let route = &progress.resolved.route;
        let granted = self.until_granted(route.replicas.credit(), permit, progress.options.deadline).await;
        progress.options.now = Some(self.end_stage(&mut progress.timer, Stage::Credit));
        granted.inspect_err(|_| self.end_call(&progress.timer, request, route, None))
    }

    async fn until_granted(
        self,
        credit: &Credit,
        permit: &mut CreditPermit<'_>,
        deadline: T::Instant,
    ) -> Result<(), Error> {
        let waiting = Arc::clone(&self.0.state().waiting_writes);
        let must_shed = Arc::strong_count(&waiting) > PACED_WRITES_MAX + 1
            && credit.overload_wait_us(self.0.microseconds(self.0.now())) > OVERLOAD_WAIT_US_MAX;
        let explain = |reason| credit.explain(reason, self.0.microseconds(self.0.now()));
        let late =
            |_| Error::Expired { message: explain("earlier writes to the partition have not completed") };
        if !must_shed && self.0.timeout_at(deadline, permit.granted()).await.map_err(late)? {
            return Ok(());
        }
        Err(Error::Overloaded {
            cause: Cause::TooManyRequests,
            message: explain("writes arrive faster than their partition completes them"),
        })
    }
}
