//! Failures that a test asks for.

use super::nodes::{Arrived, State};
use evenkeel_caller::lock;
use evenkeel_model::PartitionId;
use evenkeel_wire::message::{Get, Range};
use evenkeel_wire::{Kind, Refusal, RefusalCode, decode};
use std::time::Duration;
use tokio::time::sleep;

/// A kind of requests for the items of tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// One item is read.
    Get,
    /// An item is written.
    Put,
    /// An item is changed.
    Update,
    /// An item is deleted.
    Delete,
    /// A page of a query or a scan is read from one partition.
    Range,
    /// A partition gets its part of a transaction.
    Transact,
    /// A partition hears what was decided about a transaction.
    Finish,
}

/// What becomes of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It is refused because there is too much to do.
    Overloaded,
    /// It is refused for this reason.
    Refused(RefusalCode),
    /// It is carried out, and the connection breaks before the answer. Other requests on the connection lose theirs, too.
    LoseAnswer,
    /// Nothing happens for so long. Then it is carried out and answered.
    Silence(Duration),
}

impl State {
    /// The failure that was asked for a request that has just arrived.
    pub(super) fn failure_of(&self, arrived: &Arrived) -> Option<Failure> {
        let mut failures = lock(&self.failures);
        if failures.is_empty() {
            return None;
        }
        let request = arrived.request()?;
        let at = failures.iter().position(|(wanted, _)| *wanted == request)?;
        failures.remove(at).map(|(_, failure)| failure)
    }
}

impl Arrived {
    /// What is asked of a table. The client reads the catalogue by itself, so that does not count.
    pub(super) fn request(&self) -> Option<Request> {
        let of_table = |id: PartitionId, request| (id != PartitionId::CATALOGUE).then_some(request);
        match self.kind()? {
            Kind::Get => of_table((&decode::<Get>(self.frame()).ok()?.partition).into(), Request::Get),
            Kind::Range => of_table((&decode::<Range>(self.frame()).ok()?.partition).into(), Request::Range),
            Kind::Put => Some(Request::Put),
            Kind::Update => Some(Request::Update),
            Kind::Delete => Some(Request::Delete),
            Kind::Prepare => Some(Request::Transact),
            Kind::Finish => Some(Request::Finish),
            _ => None,
        }
    }

    fn refuse(&self, code: RefusalCode) {
        self.send(self.reply(&Refusal::new(code, "failure injected by the test")));
    }

    /// Answers the request, unless it is to fail.
    pub(super) async fn answer_or_fail(self, failure: Option<Failure>) {
        match failure {
            None => self.answer().await,
            Some(Failure::Overloaded) => self.refuse(RefusalCode::Overloaded),
            Some(Failure::Refused(code)) => self.refuse(code),
            Some(Failure::LoseAnswer) => {
                self.carried_out().await;
                self.close_connection();
            }
            Some(Failure::Silence(time)) => {
                sleep(time).await;
                self.answer().await;
            }
        }
    }
}
