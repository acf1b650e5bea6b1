//! For tests: makes the submissions of file operations fail, on any backend.

use super::operations::{FileOperation, Owned, WriteMode};

/// The kernel rejects this offset.
const INVALID_OFFSET: u64 = 1 << 63;

/// What happens to one submission.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoFault {
    /// The read or write fails with this error number. It really fails, so the backend cancels a linked sync.
    Transfer(i32),
    /// At most this many bytes are transferred.
    Short(u32),
    /// The sync fails with this error number, whether it is on its own, linked, or a part of the write.
    Sync(i32),
}

impl IoFault {
    /// The operation that is submitted instead. Its memory is a part of the original's.
    pub(super) fn distort(self, mut operation: FileOperation, owned: &Owned) -> FileOperation {
        use FileOperation::{Read, ReadVectored, Write};
        match (self, &mut operation) {
            (
                IoFault::Transfer(_),
                Read { offset, .. } | ReadVectored { offset, .. } | Write { offset, .. },
            ) => {
                *offset = INVALID_OFFSET;
            }
            (IoFault::Short(bytes), Read { length, .. } | Write { length, .. }) => {
                *length = bytes.min(*length)
            }
            (IoFault::Short(bytes), &mut ReadVectored { offset, .. }) => {
                let first = owned.regions()[0];
                return Read {
                    offset,
                    address: first.iov_base.cast(),
                    length: bytes.min(first.iov_len as u32),
                };
            }
            _ => {}
        }
        operation
    }

    /// Puts the error into the results of the operation and of its linked sync.
    pub(super) fn report(self, operation: FileOperation, results: &mut [i32; 2]) {
        match (self, operation) {
            (IoFault::Sync(error), FileOperation::Write { mode: WriteMode::Linked, .. }) => {
                results[1] = -error
            }
            (IoFault::Sync(error) | IoFault::Transfer(error), _) => results[0] = -error,
            (IoFault::Short(_), _) => {}
        }
    }
}
