//! History events: requests and their outcomes.
//!
//! A key is absent or holds one number, which is all that a consistency check needs. Workloads make each put's number
//! unique, so that a read identifies the put it saw. An increment treats an absent key as 0.
//!
//! These types' serde form is the history file format ([`crate::lines`]), so renaming anything here changes it.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Image {
    /// No value; the initial state of every key.
    Absent,
    Value(i64),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// It sees everything acknowledged before it began: it is part of the linearizable history.
    Strong,
    /// It sees some chosen state, and never an older one than an earlier read of its client did.
    Session,
    /// It sees some chosen state.
    Eventual,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    Get { consistency: Consistency },
    Put { value: i64 },
    Delete,
    PutIf { expected: Image, value: i64 },
    Increment { by: i64 },
}

/// An operation's outcome as its client saw it. A missing outcome is equivalent to [`Unknown`](Outcome::Unknown).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Outcome {
    /// It took effect, once, between its invocation and its response.
    Ok {
        /// The value read; or, if requested, a put's or delete's old value or an increment's result.
        returned: Option<Image>,
    },
    /// The condition did not hold at some moment between invocation and response; nothing was written.
    ConditionFailed {
        /// The actual content, if requested.
        found: Option<Image>,
    },
    /// Rejected. It never took effect and never will.
    Failed,
    /// It took effect once, or will do so at any later time, or never will.
    Unknown,
}

/// One line of a history: an invocation or a response.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case", deny_unknown_fields)]
pub enum Event {
    Invoke {
        /// The time. Simultaneous events are unordered.
        time: u64,
        client: u64,
        id: u64,
        key: String,
        request: Request,
    },
    Respond {
        /// When; not before the invocation.
        time: u64,
        client: u64,
        id: u64,
        outcome: Outcome,
    },
}

impl Request {
    pub fn writes(&self) -> bool {
        !matches!(self, Request::Get { .. })
    }

    /// Whether this outcome is well formed for the request, whether or not it is correct.
    pub fn can_end_as(&self, outcome: &Outcome) -> bool {
        match (self, outcome) {
            (_, Outcome::Failed | Outcome::Unknown) => true,
            (Request::Get { .. }, Outcome::Ok { returned }) => returned.is_some(),
            (_, Outcome::Ok { .. }) | (Request::PutIf { .. }, Outcome::ConditionFailed { .. }) => true,
            (_, Outcome::ConditionFailed { .. }) => false,
        }
    }
}

impl fmt::Display for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Image::Absent => f.write_str("absent"),
            Image::Value(value) => write!(f, "{value}"),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Request::Get { consistency: Consistency::Strong } => f.write_str("get"),
            Request::Get { consistency: Consistency::Session } => f.write_str("get in session"),
            Request::Get { consistency: Consistency::Eventual } => f.write_str("get eventually"),
            Request::Put { value } => write!(f, "put {value}"),
            Request::Delete => f.write_str("delete"),
            Request::PutIf { expected, value } => write!(f, "put {value} if {expected}"),
            Request::Increment { by } => write!(f, "increment by {by}"),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Ok { returned: None } => f.write_str("ok"),
            Outcome::Ok { returned: Some(image) } => write!(f, "ok, {image}"),
            Outcome::ConditionFailed { found: None } => f.write_str("condition failed"),
            Outcome::ConditionFailed { found: Some(image) } => write!(f, "condition failed, {image}"),
            Outcome::Failed => f.write_str("failed"),
            Outcome::Unknown => f.write_str("unknown"),
        }
    }
}
