//! The [tokens](evenkeel_wire::control_token) of control requests, for routers.

pub use evenkeel_wire::control_token::{Step, security_revision};
pub use evenkeel_wire::message::{RecordStep, RecordedSteps};

use crate::admin::control::{Control, control_requests};
use crate::admin::tables::table_row;
use crate::client::Client;
use evenkeel_caller::{Effect, Error};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::control_token::StepToken;
use evenkeel_wire::message::ReadSteps;
use evenkeel_wire::{DecodeError, Frame, Kind, decode};
use std::sync::Arc;

/// One attempt of a user's control request.
#[derive(Clone)]
pub(crate) struct ControlAttempt {
    token: u128,
    /// What other attempts had committed when this one began.
    steps: RecordedSteps,
    /// Distinguishes steps of the same kind.
    index: u16,
}

/// A clone whose changes are steps of the request with this token, of which `steps` are committed.
pub fn with_token(client: &Client, token: u128, steps: RecordedSteps) -> Client {
    let mut client = client.clone();
    client.control_attempt = Some(Arc::new(ControlAttempt { token, steps, index: 0 }));
    client
}

/// A clone for one of several changes of the same kind, which would otherwise count as retries of the first.
pub fn numbered(client: &Client, index: u16) -> Client {
    let mut client = client.clone();
    if let Some(attempt) = &mut client.control_attempt {
        Arc::make_mut(attempt).index = index;
    }
    client
}

/// The token given to [`with_token`].
pub fn token(client: &Client) -> Option<u128> {
    client.control_attempt.as_ref().map(|attempt| attempt.token)
}

/// Whether another attempt had committed a step when this one began.
#[inline]
pub fn is_resumed(client: &Client) -> bool {
    client.control_attempt.as_ref().is_some_and(|attempt| attempt.steps.count() > 0)
}

/// The outcome of such a step.
pub fn outcome(client: &Client, step: Step) -> Option<&[u8]> {
    client.control_attempt.as_ref()?.steps.outcome(step)
}

/// The table row that such a step has written.
///
/// # Errors
/// The outcome is not a table's row.
pub fn written_table(client: &Client, step: Step) -> Result<Option<TableRow>, Error> {
    outcome(client, step).map(table_row).transpose()
}

/// Reads the committed steps of a request.
///
/// # Errors
/// The catalogue is unavailable.
pub async fn read(client: &Client, token: u128) -> Result<RecordedSteps, Error> {
    client.inner().call(&Control(&ReadSteps { token }), client.deadline()).await
}

/// Records a step, unless another attempt has done so or has been answered. Returns all steps of the request.
///
/// # Errors
/// The catalogue is unavailable.
pub async fn record(client: &Client, request: &RecordStep) -> Result<RecordedSteps, Error> {
    client.inner().call(&Control(request), client.deadline()).await
}

impl Client {
    /// The token for a change of this kind. Outside a router's request, only those that this client retries need one.
    pub(crate) fn step_token(&self, kind: Kind, effect: Effect) -> Option<StepToken> {
        let step = Step::of(kind)?;
        match self.control_attempt.as_deref() {
            Some(attempt) => Some(StepToken { token: attempt.token, step: step.numbered(attempt.index) }),
            None if effect == Effect::RepeatableWrite => {
                Some(StepToken { token: self.inner().unique_id(), step })
            }
            None => None,
        }
    }
}

fn read_steps(frame: &Frame) -> Result<RecordedSteps, DecodeError> {
    decode::<RecordedSteps>(frame).map(RecordedSteps::from)
}

control_requests!(as Read: ReadSteps => RecordedSteps, read_steps);
control_requests!(as RepeatableWrite: RecordStep => RecordedSteps, read_steps);
