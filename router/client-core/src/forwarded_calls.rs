//! DynamoDB API calls between the routers of paired regions.

pub use evenkeel_wire::message::{CallOutcome, ForwardCall};

use crate::admin::control::{Control, control_requests};
use crate::client::Client;
use crate::control_tokens::token;
use evenkeel_caller::Error;
use evenkeel_wire::decode;
use evenkeel_wire::message::{Done, FinishCall, TakeCall, TakenCall};
use std::time::Duration;
use tokio::time::Instant;

/// Longer than a node waits for the other region.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(17);

/// The lowest bits of a call's id, which differ between attempts. The others come from the request's token.
const ATTEMPT_BITS: u32 = 32;

/// Sends a call to its region under a new id.
pub async fn forward(client: &Client, call: ForwardCall) -> Result<CallOutcome, Error> {
    let request = token(client).unwrap_or_else(|| client.inner().unique_id());
    let attempt = client.inner().unique_id() >> (u128::BITS - ATTEMPT_BITS);
    let call = ForwardCall { id: request << ATTEMPT_BITS | attempt, ..call };
    client.inner().call(&Control(&call), Instant::now() + FORWARD_TIMEOUT).await
}

/// What the attempts of a forwarded call have in common.
pub fn invocation_id(call: &ForwardCall) -> [u8; 16] {
    (call.id >> ATTEMPT_BITS).to_le_bytes()
}

/// Waits about a second for a call from another region.
pub async fn take(client: &Client) -> Result<Option<ForwardCall>, Error> {
    client.inner().call(&Control(&TakeCall {}), Instant::now() + FORWARD_TIMEOUT).await
}

/// Reports the outcome of a taken call.
pub async fn finish(client: &Client, id: u128, outcome: CallOutcome) -> Result<(), Error> {
    client.inner().call(&Control(&FinishCall { id, outcome }), client.deadline()).await
}

control_requests!(as RepeatableWrite:
    ForwardCall => CallOutcome, |frame| decode::<CallOutcome>(frame).map(CallOutcome::from);
    TakeCall => Option<ForwardCall>, |frame| decode::<TakenCall>(frame).map(|taken| taken.0.as_ref().map(Into::into));
    FinishCall => (), |frame| decode::<Done>(frame).map(drop);
);
