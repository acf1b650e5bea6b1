//! The process information served by `/status`, and the liveness behind `/livez`.

use crate::liveness::Liveness;
use crate::readiness::Readiness;
use serde_json::{Map, Value, json};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Facts that a process sets and its admin endpoint shows.
#[derive(Debug)]
pub struct Status {
    started: Instant,
    facts: Mutex<Map<String, Value>>,
    /// Unset during startup.
    pulse: OnceLock<Arc<Liveness>>,
}

impl Status {
    /// The status of a process of this kind that is starting now.
    pub fn new(process: &str) -> Status {
        let began_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut facts = Map::new();
        facts.insert("process".to_owned(), process.into());
        facts.insert("version".to_owned(), env!("CARGO_PKG_VERSION").into());
        facts.insert("optimised".to_owned(), (!crate::build::IS_UNOPTIMISED).into());
        facts.insert("pid".to_owned(), std::process::id().into());
        facts.insert("started_s".to_owned(), began_s.into());
        Status { started: Instant::now(), facts: Mutex::new(facts), pulse: OnceLock::new() }
    }

    /// Sets a fact, in place of an earlier one of this name.
    pub fn set(&self, name: &str, value: impl Into<Value>) {
        self.lock().insert(name.to_owned(), value.into());
    }

    /// Ends startup: liveness now depends on these threads' heartbeats.
    pub fn watch(&self, pulse: Arc<Liveness>) {
        // A process starts once.
        let _ = self.pulse.set(pulse);
    }

    /// Checks liveness. Only a restart fixes a failure.
    ///
    /// # Errors
    /// Why the process is stalled.
    pub fn check_live(&self) -> Result<(), String> {
        self.pulse.get().map_or(Ok(()), |pulse| pulse.check_live(Instant::now()))
    }

    /// All facts, and whether the process is ready, as one JSON object.
    pub fn render(&self, readiness: &Readiness) -> String {
        let mut shown = self.lock().clone();
        let ready = readiness.get();
        shown.insert("up_seconds".to_owned(), self.started.elapsed().as_secs().into());
        shown.insert("ready".to_owned(), ready.is_ok().into());
        shown.insert("not_ready_because".to_owned(), json!(ready.err()));
        format!("{:#}\n", Value::Object(shown))
    }

    fn lock(&self) -> MutexGuard<'_, Map<String, Value>> {
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
