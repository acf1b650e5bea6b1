//! Failed requests, as canaries and load generators classify them.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Why an operation did not succeed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fault {
    pub kind: FaultKind,
    /// The system's error code, without variable details. Failures are grouped by it.
    pub code: String,
    pub message: String,
}

/// Failure classes that are counted separately.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// The request exceeded a throughput limit.
    Throttled,
    /// The request was rejected for another reason, or the response was wrong.
    Refused,
    /// A non-retryable rejection, such as a missing permission or an oversized item. Serialized as
    /// [`FaultKind::Refused`], so that earlier versions can read the files.
    #[serde(rename = "refused", skip_deserializing)]
    Final,
    /// There was no response.
    Unanswered,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl std::error::Error for Fault {}
