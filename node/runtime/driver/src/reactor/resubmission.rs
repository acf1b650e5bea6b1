//! Decides which file operations are submitted again.
//!
//! EAGAIN and EINTR say nothing about the device. For example, XFS on Linux 6.1 and 6.12 refuses a direct read that spans
//! extents while the file is being filled.
//!
//! | outcome | what follows |
//! |---|---|
//! | a read or write gets EAGAIN or EINTR | it is repeated a bounded number of times, a write with its linked sync |
//! | a transfer is short | the rest is submitted, unless nothing was transferred |
//! | a sync fails, with any error | nothing: the kernel may have dropped the unwritten data, so a second one would lie |
//! | an `RWF_DSYNC` write gets EINTR | nothing, because that may be the error of its sync |
//! | an `RWF_DSYNC` write gets EAGAIN | it would have blocked and has not reached its sync, so it is repeated as a linked write |

use super::operations::{FileOperation, Owned, WriteMode};
use crate::limits::{READ_RESUBMISSIONS_MAX, RESUBMISSION_PAUSE_MS_MAX, WRITE_RESUBMISSIONS_MAX};
use std::time::Duration;

/// A file operation, over all its submissions.
#[derive(Debug)]
pub struct Attempts {
    /// What is left to do.
    operation: FileOperation,
    done_bytes: i32,
    /// How often it got EAGAIN or EINTR.
    refusals: u32,
}

impl Attempts {
    pub fn new(operation: FileOperation) -> Attempts {
        Attempts { operation, done_bytes: 0, refusals: 0 }
    }

    pub fn operation(&self) -> FileOperation {
        self.operation
    }

    pub fn was_refused(&self) -> bool {
        self.refusals > 0
    }

    /// Takes the results of a submission: the operation's and its linked sync's. Returns the pause before the next
    /// submission, or `None` after turning `results` into those of the whole operation.
    pub fn complete(&mut self, results: &mut [i32; 2], owned: &mut Owned) -> Option<Duration> {
        let [result, sync_result] = *results;
        // A sync that was cancelled because of its write has not run.
        if sync_result < 0 && sync_result != -libc::ECANCELED {
            results[0] = sync_result;
            return None;
        }
        let Ok(bytes) = u32::try_from(result) else { return self.pause_after(-result) };
        self.done_bytes += result;
        if bytes == 0 || bytes >= self.operation.length() {
            results[0] = self.done_bytes;
            return None;
        }
        self.operation.advance(bytes, owned);
        Some(Duration::ZERO)
    }

    fn pause_after(&mut self, error: i32) -> Option<Duration> {
        let limit = match (&mut self.operation, error) {
            (FileOperation::Write { mode: mode @ WriteMode::Dsync, .. }, libc::EAGAIN) => {
                *mode = WriteMode::Linked;
                WRITE_RESUBMISSIONS_MAX
            }
            (FileOperation::Sync | FileOperation::Write { mode: WriteMode::Dsync, .. }, _) => return None,
            (FileOperation::Write { .. }, libc::EAGAIN | libc::EINTR) => WRITE_RESUBMISSIONS_MAX,
            (_, libc::EAGAIN | libc::EINTR) => READ_RESUBMISSIONS_MAX,
            _ => return None,
        };
        if self.refusals == limit {
            return None;
        }
        // 0, 1, 3, 7, ... ms
        let pause_ms = 2u64.saturating_pow(self.refusals) - 1;
        self.refusals += 1;
        Some(Duration::from_millis(pause_ms.min(RESUBMISSION_PAUSE_MS_MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_read_fails_within_a_request_and_a_refused_write_after_half_a_minute() {
        let address = std::ptr::null_mut();
        let read = FileOperation::Read { offset: 0, address, length: 512 };
        let mode = WriteMode::Linked;
        let write = FileOperation::Write { offset: 0, address, length: 512, registered: None, mode };
        for (operation, expected_ms) in [(read, 100..200), (write, 25_000..35_000)] {
            let mut attempts = Attempts::new(operation);
            let refuse = || attempts.complete(&mut [-libc::EAGAIN, -libc::ECANCELED], &mut Owned::default());
            let total: Duration = std::iter::from_fn(refuse).sum();
            assert!(expected_ms.contains(&total.as_millis()), "{total:?}");
        }
    }
}
