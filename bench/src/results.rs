//! A load's results and their JSON format.
//!
//! Files of a newer version are rejected. Within a version, fields are only added, and have defaults.
//!
//! [`Summary`] builds the results from per-second intervals.

pub(crate) mod compare;
mod environment;
mod file;
pub(crate) mod merge;
pub(crate) mod report;
pub mod summary;

pub use evenkeel_load::results::{Figures, Percentiles, Step, TimeSlice, figures};
pub(crate) use file::check;
pub use file::{write, write_json};
pub use summary::{Setup, Summary};

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The version of the format that is written.
pub const VERSION: u32 = 1;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Results {
    /// See [`VERSION`].
    pub version: u32,
    /// The target, as the user named it.
    pub target: String,
    /// The target's self-description: versions, replicas, durability.
    #[serde(default)]
    pub about: Vec<String>,
    /// The flags and values that reproduce the load.
    pub settings: BTreeMap<String, String>,
    /// When it began, in milliseconds since the Unix epoch.
    pub began_unix_ms: u64,
    pub environment: Environment,
    #[serde(default)]
    pub is_interrupted: bool,
    /// The measured stages, in order.
    pub steps: Vec<Step>,
    /// The time series, including warm-up.
    pub turns: Vec<TimeSlice>,
}

/// The machine on which the load ran.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Environment {
    /// The version of this program, with its commit.
    pub program: String,
    /// Available CPUs.
    pub processors: u32,
    /// The CPU model.
    pub processor: String,
    /// The kernel's release.
    pub kernel: String,
    /// The CPU frequency governor, if any.
    pub governor: Option<String>,
    /// Scheduling policy and niceness of the load threads.
    pub scheduling: String,
    /// Memory that this program may use, in MiB.
    pub memory_mib: u64,
    /// File system and device of the working directory.
    pub disk: String,
    /// Other active programs, with their usage in percent of all CPUs.
    pub others: Vec<(String, f64)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_load::results::TimeSlices;
    use evenkeel_load::{Interval, Kind};
    use std::time::Duration;

    #[test]
    fn results_round_trip_through_json() {
        let mut total = Interval::new(0, Duration::ZERO);
        total.until = Duration::from_secs(1);
        total.end(Kind::Put, Duration::from_micros(90), Duration::from_micros(80), Ok(()));
        let mut turns = TimeSlices::default();
        turns.take(&total);
        let results = Results {
            version: VERSION,
            target: "quic://127.0.0.1:7101".to_owned(),
            about: Vec::new(),
            settings: [("rate".to_owned(), "max".to_owned())].into(),
            began_unix_ms: 1,
            environment: Environment::default(),
            is_interrupted: false,
            steps: vec![Step::new(None, &total)],
            turns: turns.end(Some),
        };
        let json = serde_json::to_string(&results).unwrap();
        assert_eq!(serde_json::from_str::<Results>(&json).unwrap(), results);
    }
}
