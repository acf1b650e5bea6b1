//! The JSON-lines protocol between the benchmark and the process that runs a peer system.
//!
//! The process takes the system's name and a directory. It sends [`Ready`] once the system is running and loaded, and
//! responds to each [`Load`] with a [`PhaseResult`](crate::tally::PhaseResult). At EOF on stdin it stops the system and
//! exits.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A system to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    /// Three members.
    Etcd,
    /// A primary and a replica.
    Redis,
    /// A primary and a synchronous standby.
    Postgresql,
}

impl System {
    pub const ALL: [System; 3] = [System::Etcd, System::Redis, System::Postgresql];
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            System::Etcd => "etcd",
            System::Redis => "redis",
            System::Postgresql => "postgresql",
        })
    }
}

impl FromStr for System {
    type Err = String;

    fn from_str(name: &str) -> Result<System, String> {
        let found = System::ALL.into_iter().find(|system| system.to_string() == name);
        found.ok_or_else(|| format!("there is no system {name} here"))
    }
}

/// The system runs and holds all items.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ready {
    /// Version and configuration.
    pub about: String,
}

/// A request to measure puts.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Load {
    pub in_flight: u32,
    pub seconds: f64,
    /// The rate of an open loop, whose response is a [`RateResult`](crate::open_loop::RateResult).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_second: Option<f64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_system_is_found_by_the_name_it_prints_and_by_no_other() {
        for system in System::ALL {
            assert_eq!(system.to_string().parse(), Ok(system));
        }
        assert_eq!("Redis".parse::<System>(), Err("there is no system Redis here".to_owned()));
    }
}
