//! Failed requests, as canaries and load generators classify them.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Why an operation did not succeed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fault {
    /// What kind of failure it is.
    pub kind: FaultKind,
    /// What failures are counted by: the system's own name for it, without anything that differs from one to the next.
    pub code: String,
    /// What happened, in words.
    pub message: String,
}

/// Kinds of failures that are counted apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// The system has refused because more was asked for than it allows.
    Throttled,
    /// The system has refused for another reason, or has answered wrongly.
    Refused,
    /// The system has refused, and would do so however often it is asked: a right is missing, or an item is too large.
    /// In files this is [`FaultKind::Refused`], so that earlier versions can read them.
    #[serde(rename = "refused", skip_deserializing)]
    Final,
    /// There was no answer.
    Unanswered,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl std::error::Error for Fault {}
