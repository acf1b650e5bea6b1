//! Tracks what the current thread is working for, so that a panic hook can attribute a panic to a replica or a request.
//!
//! This is thread-local state because a panic hook takes no context. Work that partitions share, such as writing the WAL
//! or committing a checkpoint, runs in tasks of its own and belongs to no partition.

use crate::Activity;
use evenkeel_model::{PartitionId, TableId};
use std::{cell::Cell, future::poll_fn, pin::Pin};

thread_local! {
    static CURRENT: Cell<Option<Work>> = const { Cell::new(None) };
}

/// What a thread is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A replica's own work, such as applying entries or flushing.
    Replica(PartitionId, Activity),
    /// A request with the number of its kind. It has a target once it has found its replica.
    Request { kind: u16, target: Option<(TableId, PartitionId)> },
}

/// Attributes the thread's work until it is dropped. Never hold it across an `await`: use [`attributed`].
#[must_use]
pub struct Attribution {
    outer: Option<Work>,
}

impl Attribution {
    #[inline]
    pub fn enter(id: PartitionId, activity: Activity) -> Attribution {
        Attribution { outer: CURRENT.replace(Some(Work::Replica(id, activity))) }
    }

    #[inline]
    pub fn enter_request(kind: u16) -> Attribution {
        Attribution { outer: CURRENT.replace(Some(Work::Request { kind, target: None })) }
    }

    /// Records the target of the current request, and returns its kind. Other work has none.
    #[inline]
    pub fn set_target(table: TableId, partition: PartitionId) -> Option<u16> {
        let Some(Work::Request { kind, .. }) = CURRENT.get() else { return None };
        CURRENT.set(Some(Work::Request { kind, target: Some((table, partition)) }));
        Some(kind)
    }

    pub fn current() -> Option<Work> {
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
pub fn attributed<F: Future>(
    id: PartitionId,
    activity: Activity,
    task: F,
) -> impl Future<Output = F::Output> {
    let mut task = Box::pin(task);
    poll_fn(move |context| {
        let _attribution = Attribution::enter(id, activity);
        task.as_mut().poll(context)
    })
}

/// Attributes every poll of a handler to its request, which keeps its target between them.
pub fn attributed_request<F: Future>(kind: u16, mut handler: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut work = Some(Work::Request { kind, target: None });
    poll_fn(move |context| {
        let _attribution = Attribution { outer: CURRENT.replace(work) };
        let polled = handler.as_mut().poll(context);
        work = CURRENT.get();
        polled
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
        let task = pin!(attributed(PartitionId(1), Activity::Ttl, async {
            let inner = attributed(PartitionId(2), Activity::Ttl, async { Attribution::current() }).await;
            assert_eq!(
                (inner, Attribution::current()),
                [2, 1].map(|id| Some(Work::Replica(PartitionId(id), Activity::Ttl))).into()
            );
            std::future::pending::<()>().await;
        }));
        assert!(task.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(Attribution::current(), None);
    }

    #[test]
    fn a_request_keeps_its_target_while_it_waits() {
        let target = (TableId(3), PartitionId(4));
        let handler = pin!(async {
            assert_eq!(Attribution::set_target(target.0, target.1), Some(7));
            evenkeel_host::runtime::yield_now().await;
            Attribution::current()
        });
        let mut request = pin!(attributed_request(7, handler));
        let mut context = Context::from_waker(Waker::noop());
        assert!(request.as_mut().poll(&mut context).is_pending());
        assert_eq!(Attribution::set_target(target.0, target.1), None);
        assert_eq!(request.poll(&mut context), Some(Work::Request { kind: 7, target: Some(target) }).into());
    }
}
