//! Limits a panic in pure evaluation to the request that caused it.
//!
//! A bug in an expression or a search would be met by every replica that the request is tried on. Such a step is
//! synchronous, and changes nothing but the request's own state, so it can be unwound safely. After any other panic the
//! core's state cannot be trusted. The state here is thread-local, because a panic hook takes no context.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
    static LOCATION: RefCell<Option<Box<str>>> = const { RefCell::new(None) };
    static PLANTED: Cell<Option<fn()>> = const { Cell::new(None) };
}

/// A contained panic. Its message is left out, because that may quote an item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a bug in Evenkeel made this request panic at {location}; it had no effect; please report it")]
pub struct Panicked {
    location: Box<str>,
}

/// Runs a step of pure evaluation. It must come before any proposal, and never be part of applying an entry.
///
/// # Errors
/// The step has panicked. Whatever it had borrowed mutably must be dropped.
#[inline]
pub fn contain<T>(step: impl FnOnce() -> T) -> Result<T, Panicked> {
    let outer = IS_CONTAINED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(|| {
        PLANTED.get().inspect(|planted| planted());
        step()
    }));
    IS_CONTAINED.set(outer);
    result.map_err(|_| Panicked { location: LOCATION.take().unwrap_or_else(|| "an unknown location".into()) })
}

/// For the panic hook: whether the panic at this location is contained, so that it may unwind.
pub fn claim(location: &str) -> bool {
    if IS_CONTAINED.get() {
        LOCATION.set(Some(location.into()));
    }
    IS_CONTAINED.get()
}

/// For tests: begins every contained step of this thread with a function that may panic.
pub fn plant(planted: fn()) {
    PLANTED.set(Some(planted));
}
