//! The model to which a linearizable store is compared: one key of a plain map.

use crate::event::{Image, Outcome, Request};
use crate::history::Operation;

pub(crate) const INITIAL: Image = Image::Absent;

/// An operation's request and observed response. An unknown outcome claims no response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Claim {
    pub request: Request,
    pub answer: Answer,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    /// Nothing is known of it.
    None,
    Ok(Option<Image>),
    ConditionFailed(Option<Image>),
}

impl Claim {
    /// An operation's claim; `None` if it was rejected and so had no effect.
    pub fn of(operation: &Operation) -> Option<Claim> {
        let answer = match operation.outcome() {
            Outcome::Ok { returned } => Answer::Ok(returned),
            Outcome::ConditionFailed { found } => Answer::ConditionFailed(found),
            Outcome::Unknown => Answer::None,
            Outcome::Failed => return None,
        };
        Some(Claim { request: operation.request, answer })
    }

    pub fn as_unknown(self) -> Claim {
        Claim { request: self.request, answer: Answer::None }
    }

    pub fn is_read_only(&self) -> bool {
        !self.request.writes() || matches!(self.answer, Answer::ConditionFailed(_))
    }

    /// The key's content after the operation, if it can happen as claimed when the key holds
    /// `before`.
    pub fn apply(&self, before: Image) -> Option<Image> {
        if let Answer::ConditionFailed(found) = self.answer {
            let fails = matches!(self.request, Request::PutIf { expected, .. } if expected != before);
            return (fails && agrees(found, before)).then_some(before);
        }
        let returned = match self.answer {
            Answer::Ok(returned) => returned,
            Answer::None | Answer::ConditionFailed(_) => None,
        };
        match self.request {
            Request::Get { .. } => agrees(returned, before).then_some(before),
            Request::Put { value } => agrees(returned, before).then_some(Image::Value(value)),
            Request::Delete => agrees(returned, before).then_some(Image::Absent),
            Request::PutIf { expected, value } => {
                (expected == before && agrees(returned, before)).then_some(Image::Value(value))
            }
            Request::Increment { by } => {
                let after = incremented(before, by);
                agrees(returned, after).then_some(after)
            }
        }
    }
}

/// A missing number counts as 0. Overflow wraps; no workload relies on it.
pub(crate) fn incremented(before: Image, by: i64) -> Image {
    match before {
        Image::Absent => Image::Value(by),
        Image::Value(value) => Image::Value(value.wrapping_add(by)),
    }
}

fn agrees(claimed: Option<Image>, real: Image) -> bool {
    claimed.is_none_or(|claimed| claimed == real)
}
