//! The requests with a token that are running on this leader.

use super::tenure::Tenure;
use evenkeel_model::cold::SortedSet;
use evenkeel_wire::control_token::StepToken;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use tokio::sync::Notify;

/// One attempt of a step.
pub(super) struct Attempt {
    pub token: StepToken,
    /// The tenure in which the step had no record. A later leader may have committed another attempt.
    pub tenure: Tenure,
    pub stage: Cell<Stage>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Its writes, such as those of partition rows, do not commit it.
    Preparing,
    /// Its next write commits it.
    Committing,
    /// A write has taken its token.
    Recorded,
}

#[derive(Default)]
pub(super) struct Attempts {
    /// The attempt that is being polled.
    current: RefCell<Option<Rc<Attempt>>>,
    locked: RefCell<SortedSet<u128>>,
    unlocked: Notify,
}

impl Attempts {
    pub fn current(&self) -> Option<Rc<Attempt>> {
        self.current.borrow().clone()
    }

    /// Runs a request, during whose polls `attempt` is the current one.
    pub async fn scope<T>(&self, attempt: Attempt, request: impl Future<Output = T>) -> T {
        let attempt = Rc::new(attempt);
        let mut request = pin!(request);
        poll_fn(|context| {
            let outer = self.current.replace(Some(Rc::clone(&attempt)));
            let polled = request.as_mut().poll(context);
            self.current.replace(outer);
            polled
        })
        .await
    }

    /// Excludes all other users of a token until the guard is dropped.
    pub async fn lock(&self, token: u128) -> scopeguard::ScopeGuard<(), impl FnOnce(())> {
        while !self.try_lock(token) {
            self.unlocked.notified().await;
        }
        scopeguard::guard((), move |()| {
            self.locked.borrow_mut().remove(&token);
            self.unlocked.notify_waiters();
        })
    }

    fn try_lock(&self, token: u128) -> bool {
        self.locked.borrow_mut().insert(token)
    }
}
