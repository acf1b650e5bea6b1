//! Events that may have affected availability.

use crate::{DAY_S, RETENTION_DAYS, shortened};
use serde::{Deserialize, Serialize};

/// The kind of event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    /// A node was down.
    Node,
    /// An alarm fired.
    Alarm,
    /// A different version was rolled out.
    Rollout,
    /// A game day injected faults.
    Gameday,
}

/// An event as stored in the table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRow {
    /// The partition key: the start day, in days since 1970.
    pub day: u64,
    /// The sort key: `e`, start time, kind and text. Reporting the end overwrites the row.
    pub at: String,
    /// Start time, in Unix seconds.
    pub from_s: u64,
    /// End time; `None` while ongoing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_s: Option<u64>,
    /// The kind of event.
    pub kind: EventKind,
    /// A description of at most 200 characters, identical in the start and end reports.
    pub text: String,
    /// TTL, in Unix seconds.
    pub ends_s: u64,
}

impl EventKind {
    fn word(self) -> &'static str {
        match self {
            EventKind::Node => "node",
            EventKind::Alarm => "alarm",
            EventKind::Rollout => "rollout",
            EventKind::Gameday => "gameday",
        }
    }

    /// Whether this is planned work, which must not overlap other planned work.
    pub fn is_planned(self) -> bool {
        matches!(self, EventKind::Rollout | EventKind::Gameday)
    }
}

impl EventRow {
    /// Creates a row, truncating long text.
    pub fn new(kind: EventKind, from_s: u64, until_s: Option<u64>, text: &str) -> EventRow {
        let word = kind.word();
        let text = shortened(text);
        EventRow {
            day: from_s / DAY_S,
            at: format!("e{from_s:012} {word} {text}"),
            from_s,
            until_s,
            kind,
            text,
            ends_s: from_s + RETENTION_DAYS * DAY_S,
        }
    }

    /// Whether the event was ongoing at or after this Unix time. A planned event not ended within a day counts as
    /// abandoned.
    pub fn reaches(&self, at_s: u64) -> bool {
        match self.until_s {
            Some(until_s) => until_s >= at_s,
            None => !self.kind.is_planned() || self.from_s + DAY_S > at_s,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_format_is_stable() {
        let row = EventRow::new(EventKind::Node, 1_800_000_300, Some(1_800_000_400), "node 3 was down");
        let text = "{\"day\":20833,\"at\":\"e001800000300 node node 3 was down\",\"from_s\":1800000300,\
                    \"until_s\":1800000400,\"kind\":\"node\",\"text\":\"node 3 was down\",\"ends_s\":1803110700}";
        assert_eq!(serde_json::to_string(&row).unwrap(), text);
        assert_eq!(serde_json::from_str::<EventRow>(text).unwrap(), row);
    }

    #[test]
    fn event_key_is_bounded_and_independent_of_end_time() {
        let text = "€".repeat(1000);
        let begun = EventRow::new(EventKind::Alarm, 7, None, &text);
        let ended = EventRow::new(EventKind::Alarm, 7, Some(9), &begun.text);
        assert_eq!((&begun.at, begun.day), (&ended.at, ended.day));
        assert!(begun.at.len() <= 1024, "it is a sort key");
    }

    #[test]
    fn an_open_event_continues_unless_it_was_planned_and_abandoned() {
        let reaches = |kind, until_s| {
            let event = EventRow::new(kind, 100, until_s, "it");
            [100, 200, 100 + DAY_S].map(|at_s| event.reaches(at_s))
        };
        assert_eq!(reaches(EventKind::Node, None), [true; 3]);
        assert_eq!(reaches(EventKind::Rollout, None), [true, true, false]);
        assert_eq!(reaches(EventKind::Node, Some(199)), [true, false, false]);
    }
}
