//! The results of the burst benchmark, as its JSON file has them.

use crate::tally::PhaseResult;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct BurstReport {
    pub phases: Vec<BurstPhase>,
    /// The version and configuration of each peer that has run.
    pub peers: Vec<String>,
    /// The longest time without a successful write after each SIGKILL of a leader.
    pub kill_gaps_ms: Vec<f64>,
    /// The same after each graceful shutdown.
    pub stop_gaps_ms: Vec<f64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct BurstPhase {
    pub name: String,
    pub in_flight: u32,
    /// Empty if its system has not run.
    pub rounds: Vec<PhaseResult>,
}
