//! Distinguishes the end of an import from a worker crash.
//!
//! The channel closes in both cases. So the reader reports how many records it read, and each must have an outcome.

/// An import whose reader or one of whose writers died.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("internal error: a worker of the import died before all records were processed")]
pub struct WorkerDied;

/// Checks that an import is complete, once no more events arrive. `read` is the number of records that the reader
/// reported at the end of input, if it got there; `settled` is the number that were written or rejected.
///
/// # Errors
/// [`WorkerDied`]
pub fn check_complete(read: Option<u64>, settled: u64) -> Result<(), WorkerDied> {
    if read == Some(settled) { Ok(()) } else { Err(WorkerDied) }
}
