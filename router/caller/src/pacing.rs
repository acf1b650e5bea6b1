//! Makes writes wait for their partition's [`Credit`].

use crate::{Caller, Cause, Credit, CreditPermit, Error, Transport};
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
    pub(crate) async fn wait_for_credit(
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
