//! Tells the sender of a rejected retry whether an earlier attempt was applied.
//!
//! These requests are neither throttled nor paced, because they follow a write that was. They change no item.

use super::ownership::owned_name;
use crate::context::ShardContext;
use crate::item_request::{KeyRequest, SizesWanted, WriteRequest};
use crate::response::{Rejection, Response, reply};
use crate::session::Session;
use evenkeel_changes::transactions;
use evenkeel_host::{Disk, Runtime};
use evenkeel_partition::{Outcome, Partition};
use evenkeel_wire::message::{ConditionFailed, Done, FindTransaction, RequestName};
use evenkeel_wire::{Cause, Frame, decode};

pub(super) async fn cancel_write<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode_without_write(frame)?;
    let options = request.options()?;
    let Some(token) = options.token else {
        return Err(Rejection::new(Cause::Invalid, "only a write with a token can be cancelled"));
    };
    let target = &request.target;
    let cancel = async |owner: &Partition<D, R>| owner.cancel_write(target.key, token, options.attempt).await;
    match context.call_owner(target, context.owner(target)?, cancel).await? {
        Some(written) => respond(&request, &Outcome::Written(written)),
        None => Ok(reply(&frame.header, &ConditionFailed { old: None })),
    }
}

pub(super) async fn find_write<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let request = decode_without_write(frame)?;
    match earlier_outcome(context, &request).await? {
        Some(outcome) => respond(&request, &outcome),
        None => Ok(reply(&frame.header, &Done {})),
    }
}

/// Decodes a request that names a write by its token alone.
fn decode_without_write(frame: &Frame) -> Result<WriteRequest<'_>, Rejection> {
    let request = WriteRequest::decode(frame)?;
    if request.options()?.write_hash.is_some() {
        let message = "the token of a client's session is bound to its write; send that write again instead";
        return Err(Rejection::new(Cause::Invalid, message));
    }
    Ok(request)
}

/// The response to a write that was not admitted: the outcome of an earlier attempt, or else `rejection`.
pub(super) async fn unless_applied<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    request: &WriteRequest<'_>,
    rejection: Rejection,
) -> Response {
    match earlier_outcome(context, request).await? {
        Some(outcome) => respond(request, &outcome),
        None => Err(rejection),
    }
}

async fn earlier_outcome<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    request: &WriteRequest<'_>,
) -> Result<Option<Outcome>, Rejection> {
    let target = &request.target;
    let options = request.options()?;
    if !options.attempt.may_be_retry() {
        return Ok(None);
    }
    let find = async |owner: &Partition<D, R>| owner.find_write(target.key, request.change, &options).await;
    context.call_owner(target, context.owner(target)?, find).await
}

fn respond(request: &WriteRequest<'_>, outcome: &Outcome) -> Response {
    Ok(SizesWanted::new(&request.options()?).reply(request.target.header, outcome))
}

pub(super) async fn find_transaction<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    frame: &Frame,
) -> Response {
    let request = decode::<FindTransaction>(frame)?;
    let target = KeyRequest::new(&frame.header, &request.partition, &request.generation, &request.key);
    let RequestName { token, hash } = owned_name(session, (&request.request).into());
    let find = async |owner: &Partition<D, R>| {
        let prepared = owner.transactions().find_request(target.key, (token, hash)).await?;
        Ok::<_, Rejection>(transactions::Outcome { prepared, latest: owner.report().timestamp })
    };
    let outcome = context.call_owner(&target, context.owner(&target)?, find).await?;
    Ok(reply(&frame.header, &outcome.answer()))
}
