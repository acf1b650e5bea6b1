//! Detached tasks, which survive cancellation and can have any number of waiters.
//!
//! Device IO must complete even if its caller is cancelled: while a write is in flight, its blocks cannot be reused and
//! no checkpoint commit may start.

use evenkeel_host::Runtime;
use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    rc::Rc,
    task::{Poll, Waker},
};

#[derive(Debug)]
struct State<T> {
    value: Option<T>,
    wakers: Vec<Waker>,
}

/// The shared result of a detached task, or of a step of one.
#[derive(Debug)]
pub(crate) struct Detached<T> {
    state: Rc<RefCell<State<T>>>,
}

impl<T> Clone for Detached<T> {
    fn clone(&self) -> Self {
        Detached { state: Rc::clone(&self.state) }
    }
}

/// Runs `task` to completion, with or without waiters.
#[track_caller]
pub(crate) fn detach<R: Runtime, T: 'static>(
    runtime: &R,
    task: impl Future<Output = T> + 'static,
) -> Detached<T> {
    let detached = Detached::awaited();
    let own = detached.clone();
    runtime.spawn_unboxed(async move { own.end(task.await) });
    detached
}

impl<T> Detached<T> {
    /// A pending result, to be set with `end`.
    pub(super) fn awaited() -> Self {
        Detached { state: Rc::new(RefCell::new(State { value: None, wakers: Vec::new() })) }
    }

    /// Sets the result and wakes all waiters.
    pub(super) fn end(&self, value: T) {
        let wakers = {
            let mut state = self.state.borrow_mut();
            state.value = Some(value);
            std::mem::take(&mut state.wakers)
        };
        for waker in wakers {
            waker.wake();
        }
    }
}

impl<T: Clone> Detached<T> {
    /// Resolves with the result of the task.
    pub(crate) async fn done(&self) -> T {
        poll_fn(|context| {
            let mut state = self.state.borrow_mut();
            if let Some(value) = &state.value {
                return Poll::Ready(value.clone());
            }
            if !state.wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                state.wakers.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await
    }
}
