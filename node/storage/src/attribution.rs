//! Tracks which partition the current thread is working for, so that a panic hook can attribute a panic to it.
//!
//! This is thread-local state because a panic hook takes no context. Work that partitions share, such as writing the WAL
//! or committing a checkpoint, runs in tasks of its own and belongs to no partition.

use evenkeel_model::PartitionId;
use std::{cell::Cell, future::poll_fn};

thread_local! {
    static CURRENT: Cell<Option<PartitionId>> = const { Cell::new(None) };
}

/// Attributes the thread's work to a partition until it is dropped. Never hold it across an `await`: use [`attributed`].
#[must_use]
pub struct Attribution {
    outer: Option<PartitionId>,
}

impl Attribution {
    #[inline]
    pub fn enter(id: PartitionId) -> Attribution {
        Attribution { outer: CURRENT.replace(Some(id)) }
    }

    /// The partition that this thread is working for, if any.
    pub fn current() -> Option<PartitionId> {
        CURRENT.get()
    }
}

impl Drop for Attribution {
    #[inline]
    fn drop(&mut self) {
        CURRENT.set(self.outer);
    }
}

/// Attributes every poll of a background task to `id`, but not what runs while the task waits. Allocates once.
pub fn attributed<F: Future>(id: PartitionId, task: F) -> impl Future<Output = F::Output> {
    let mut task = Box::pin(task);
    poll_fn(move |context| {
        let _attribution = Attribution::enter(id);
        task.as_mut().poll(context)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        pin::pin,
        task::{Context, Waker},
    };

    #[test]
    fn work_is_attributed_to_the_innermost_partition_and_only_while_it_runs() {
        let task = pin!(attributed(PartitionId(1), async {
            let inner = attributed(PartitionId(2), async { Attribution::current() }).await;
            assert_eq!((inner, Attribution::current()), (Some(PartitionId(2)), Some(PartitionId(1))));
            std::future::pending::<()>().await;
        }));
        assert!(task.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(Attribution::current(), None);
    }
}
