//! Process readiness and operator warnings, as `/readyz` shows them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Set by the process, read by its admin endpoint.
#[derive(Debug)]
pub struct Readiness {
    state: Mutex<Result<(), String>>,
    warnings: Mutex<Vec<Warning>>,
}

/// An operator warning that does not affect readiness, such as an expiring certificate. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct Warning(Arc<Mutex<Option<String>>>);

impl Default for Readiness {
    fn default() -> Self {
        Readiness { state: Mutex::new(Err("it is starting".to_owned())), warnings: Mutex::default() }
    }
}

impl Readiness {
    /// Sets the process ready, or not ready with a reason.
    pub fn set(&self, state: Result<(), String>) {
        *lock(&self.state) = state;
    }

    /// Whether it is ready.
    ///
    /// # Errors
    /// Why it is not.
    pub fn get(&self) -> Result<(), String> {
        lock(&self.state).clone()
    }

    /// Registers a warning, shown whenever it is set.
    pub fn show(&self, warning: Warning) {
        lock(&self.warnings).push(warning);
    }

    /// The current warnings, one line each.
    pub fn warnings(&self) -> Vec<String> {
        lock(&self.warnings).iter().filter_map(Warning::get).collect()
    }
}

impl Warning {
    /// Sets or clears the text.
    pub fn set(&self, text: Option<String>) {
        *lock(&self.0) = text;
    }

    pub fn get(&self) -> Option<String> {
        lock(&self.0).clone()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
