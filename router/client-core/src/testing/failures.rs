//! Fault injection.

use super::nodes::{IncomingRequest, State};
use evenkeel_caller::lock;
use evenkeel_model::PartitionId;
use evenkeel_wire::message::{Get, Range};
use evenkeel_wire::{Kind, Refusal, RefusalCode, decode};
use std::time::Duration;
use tokio::time::sleep;

/// A kind of item request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    /// A partition receives a transaction's decision.
    Finish,
}

/// The fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// Rejects the request as overloaded.
    Overloaded,
    /// Rejects the request with this code.
    Refused(RefusalCode),
    /// Executes the request, then closes the connection before responding. Other requests on it lose their responses
    /// too.
    LoseAnswer,
    /// Delays the request, then serves it.
    Silence(Duration),
}

impl State {
    /// The fault scheduled for an incoming request.
    pub(super) fn failure_of(&self, arrived: &IncomingRequest) -> Option<Failure> {
        let mut failures = lock(&self.failures);
        if failures.is_empty() {
            return None;
        }
        let request = arrived.request()?;
        let at = failures.iter().position(|(wanted, _)| *wanted == request)?;
        failures.remove(at).map(|(_, failure)| failure)
    }
}

impl IncomingRequest {
    /// The kind of item request. The client's own catalogue reads are excluded.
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
        self.send(self.reply(&Refusal::new(code.into(), "failure injected by the test")));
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
