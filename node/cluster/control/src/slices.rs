//! Time slices for loops over all partitions, which would otherwise hold the core for many milliseconds.

use crate::host::DynRuntime;
use evenkeel_host::Runtime;
use evenkeel_host::join::run_inline;

/// Lets a computation yield to requests, without giving it access to time or I/O.
#[derive(Clone, Copy)]
pub(crate) struct Slices<'a>(Option<&'a DynRuntime>);

impl<'a> Slices<'a> {
    pub fn new(runtime: &'a DynRuntime) -> Self {
        Slices(Some(runtime))
    }

    /// Runs a computation to its end without yielding.
    pub fn unsliced<F: Future>(compute: impl FnOnce(Slices<'a>) -> F) -> F::Output {
        run_inline(compute(Slices(None)))
    }

    pub async fn yield_if_due(self) {
        if let Some(runtime) = self.0 {
            runtime.yield_if_due().await;
        }
    }

    pub async fn for_each<T>(self, items: impl IntoIterator<Item = T>, mut visit: impl FnMut(T)) {
        for item in items {
            self.yield_if_due().await;
            visit(item);
        }
    }

    pub async fn all<T>(self, items: impl IntoIterator<Item = T>, holds: impl Fn(T) -> bool) -> bool {
        let mut all = true;
        self.for_each(items, |item| all = all && holds(item)).await;
        all
    }
}
