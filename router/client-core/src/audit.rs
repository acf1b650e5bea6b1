//! The audit log, for routers and the `evenkeel` command.

use crate::admin::control::{Control, ControlMessage, Submitted, control_requests};
use crate::client::Client;
use crate::erased::{AnyAnswer, AnyRequest, BoxFuture, Erased};
use bytes::BytesMut;
use evenkeel_caller::{Destination, Effect, Error, Request, RequestWriter, Route};
use evenkeel_wire::message::{AppendAudit, AuditAck, OnBehalf, ReadAudit};
pub use evenkeel_wire::message::{AuditPage, AuditPart};
use evenkeel_wire::{DecodeError, Frame, decode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A user's management request that a router carries out.
pub(crate) struct Delegation {
    event: String,
    is_recorded: AtomicBool,
}

/// A clone whose changes are recorded as this event.
pub fn on_behalf(client: &Client, event: String) -> Client {
    let mut client = client.clone();
    client.delegation = Some(Arc::new(Delegation { event, is_recorded: AtomicBool::new(false) }));
    client
}

/// Whether the cluster has recorded the event given to [`on_behalf`].
pub fn is_recorded(client: &Client) -> bool {
    client.delegation.as_ref().is_some_and(|delegation| delegation.is_recorded.load(Ordering::Relaxed))
}

/// Stores events, and returns the leader's backlog in milliseconds.
///
/// # Errors
/// The catalogue is unavailable, or has not adopted the current formats.
pub async fn append(client: &Client, events: Vec<String>) -> Result<u64, Error> {
    client.inner().call(&Control(&AppendAudit { events }), client.deadline()).await
}

/// Reads a part of a trail.
///
/// # Errors
/// As [`append`], and those of the archive.
pub async fn read(client: &Client, trail: u8, part: AuditPart) -> Result<AuditPage, Error> {
    client.inner().call(&Control(&ReadAudit { trail, part }), client.deadline()).await
}

control_requests!(AppendAudit => u64, |frame| decode::<AuditAck>(frame).map(|ack| ack.backlog_ms.into()));
control_requests!(as Read: ReadAudit => AuditPage, read_page);

fn read_page(frame: &Frame) -> Result<AuditPage, DecodeError> {
    let page = decode::<AuditPage>(frame)?;
    let first = page.first.into();
    let last = page.last.into();
    Ok(AuditPage { text: page.text.to_string(), first, last, has_archive: page.has_archive })
}

impl Client {
    /// Sends a change to the control plane, together with its token and the user that it is made for.
    pub(crate) async fn submit<M: ControlMessage>(&self, message: &M) -> Result<M::Answer, Error> {
        let request = Submitted(Control(message), self.step_token(M::KIND, M::EFFECT));
        self.manage(&Erased(&request)).await.map(AnyAnswer::downcast)
    }

    /// The non-generic part of [`submit`](Client::submit). The gate checks that the binary has one copy of it.
    fn manage<'a>(&'a self, request: &'a AnyRequest<'a>) -> BoxFuture<'a, Result<AnyAnswer, Error>> {
        Box::pin(async move {
            let deadline = self.deadline();
            if let Some(Delegation { event, is_recorded }) = self.delegation.as_deref() {
                let result = self.inner().call_any(&Delegated(event, request), deadline).await;
                return result.inspect(|_| is_recorded.store(true, Ordering::Relaxed));
            }
            self.inner().call_any(request, deadline).await
        })
    }
}

/// A request wrapped with its event.
struct Delegated<'a>(&'a str, &'a AnyRequest<'a>);

impl Request for Delegated<'_> {
    type Answer = AnyAnswer;

    fn effect(&self) -> Effect {
        self.1.effect()
    }

    fn destination(&self) -> Destination<'_> {
        self.1.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let mut frame = BytesMut::new();
        self.1.encode(route, RequestWriter { buffer: &mut frame, ..out });
        out.write(&OnBehalf { event: self.0.to_owned(), frame: frame.into() });
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<AnyAnswer, DecodeError> {
        self.1.read(route, frame)
    }
}
