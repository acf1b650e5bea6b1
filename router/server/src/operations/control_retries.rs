//! Gives all attempts of a control request one effect and one response.
//!
//! The catalogue records each change of a request with the request's token, and finally its response. An attempt that
//! finds the response returns it. One that finds only changes is *resumed*: its handler skips the checks that those
//! changes have invalidated, and takes the remaining steps.
//!
//! Forked processes can draw equal tokens for different calls. A call has only one first attempt, so only one first
//! attempt may keep the token's response. The others are executed without the token, unless a retry has left a marker.

use super::Call;
use crate::invocation::Invocation;
use crate::response::{ApiResponse, api_error};
use evenkeel_client_core::control_tokens::{self, RecordStep, RecordedSteps, Step};
use evenkeel_client_core::{AttemptHint, Error, TableRow};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::JobId;
use evenkeel_process::system::random;
use std::time::Duration;

/// How long a success waits for its record. That waits for a running attempt, which may be creating a table for 3 s.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Holds a random number of the first attempt that keeps the token's response. It belongs to [`attempts_token`].
const FIRST_ATTEMPT: Step = Step(100);
/// Says that a retry has got that response, and belongs there too.
const RETRY_MARKER: Step = Step(101);

/// The errors of control requests that SDKs do not retry.
const FINAL_ERRORS: [ErrorKind; 16] = [
    ErrorKind::Validation,
    ErrorKind::AccessDenied,
    ErrorKind::ResourceNotFound,
    ErrorKind::ResourceInUse,
    ErrorKind::TableNotFound,
    ErrorKind::TableInUse,
    ErrorKind::TableAlreadyExists,
    ErrorKind::PolicyNotFound,
    ErrorKind::BackupNotFound,
    ErrorKind::BackupInUse,
    ErrorKind::ContinuousBackupsUnavailable,
    ErrorKind::PointInTimeRecoveryUnavailable,
    ErrorKind::InvalidRestoreTime,
    ErrorKind::InvalidExportTime,
    ErrorKind::ExportConflict,
    ErrorKind::ImportConflict,
];

/// Runs one attempt of a request that changes settings.
pub(super) async fn once(
    call: &Call<'_>,
    handler: impl AsyncFn(&Call<'_>) -> Result<ApiResponse, ApiError>,
) -> Result<ApiResponse, ApiError> {
    let Some(invocation) = call.invocation else { return handler(call).await };
    let user = call.caller.signer.as_ref().map_or("", |signer| &*signer.user);
    let token = invocation.control_token(user, call.region, call.operation, call.body);
    if invocation.attempt == AttemptHint::First {
        let attempts = control_tokens::read(call.client, attempts_token(token)).await.map_err(api_error)?;
        if is_collision(&attempts, &[]) {
            return handler(call).await;
        }
    }
    // A first attempt must look too, because its retry may have overtaken it.
    let steps = control_tokens::read(call.client, token).await.map_err(api_error)?;
    let result = match deduplicate(call, invocation, token, steps, &handler).await {
        Response::Recorded(result) => result,
        Response::Unrecorded(result) => return result,
    };
    let step = match invocation.attempt {
        AttemptHint::First => FIRST_ATTEMPT,
        AttemptHint::Retry => RETRY_MARKER,
        AttemptHint::Unnumbered => return result,
    };
    // This follows the response, so that it needs the same permission and expires no earlier.
    let outcome = random().to_le_bytes().to_vec();
    let request = RecordStep { token: attempts_token(token), step, outcome, expected_count: None };
    match control_tokens::record(call.client, &request).await {
        // Concurrent first attempts have shared one execution, which counts for one of them.
        Ok(attempts) if is_collision(&attempts, &request.outcome) => handler(call).await,
        _ => result,
    }
}

/// The token under which a request's attempts are recorded. Under its own, they would count as steps.
fn attempts_token(token: u128) -> u128 {
    !token
}

/// Whether another first attempt than `own` keeps the token's response, and no retry has been seen.
fn is_collision(attempts: &RecordedSteps, own: &[u8]) -> bool {
    attempts.outcome(FIRST_ATTEMPT).is_some_and(|first| first != own)
        && attempts.outcome(RETRY_MARKER).is_none()
}

enum Response {
    /// All attempts get it.
    Recorded(Result<ApiResponse, ApiError>),
    Unrecorded(Result<ApiResponse, ApiError>),
}

/// Takes the steps that are missing from `steps`, and records the response.
async fn deduplicate(
    call: &Call<'_>,
    invocation: Invocation<'_>,
    token: u128,
    mut steps: RecordedSteps,
    handler: &impl AsyncFn(&Call<'_>) -> Result<ApiResponse, ApiError>,
) -> Response {
    // A further round follows only if a step was committed during this one, and a request has few steps.
    loop {
        if let Some(response) = steps.outcome(Step::RESPONSE) {
            return Response::Recorded(decode(response));
        }
        let count = steps.count();
        let client = control_tokens::with_token(call.client, token, steps);
        let result = handler(&Call { client: &client, ..*call }).await;
        let mut request =
            RecordStep { token, step: Step::RESPONSE, outcome: encode(&result), expected_count: None };
        steps = match &result {
            Ok(_) => match control_tokens::record(&call.client.within(RECORD_TIMEOUT), &request).await {
                Ok(steps) => steps,
                // The change is committed, and a retry would be resumed.
                Err(_) => return Response::Unrecorded(result),
            },
            Err(error) if !is_final(call, error) => return Response::Unrecorded(result),
            // The record stops earlier attempts that are still on their way. If one has taken a step meanwhile, that
            // may have caused this error.
            Err(_) => {
                request.expected_count = Some(count);
                match control_tokens::record(call.client, &request).await {
                    Ok(steps) => steps,
                    Err(error) if invocation.may_be_retry() => {
                        return Response::Unrecorded(Err(api_error(error)));
                    }
                    // A first attempt has no earlier one to stop.
                    Err(_) => return Response::Unrecorded(result),
                }
            }
        };
        if steps.outcome(Step::RESPONSE) == Some(&request.outcome[..]) {
            return Response::Recorded(result);
        }
    }
}

/// Whether the application may act on this error. A caller without permission must not fill the catalogue.
fn is_final(call: &Call<'_>, error: &ApiError) -> bool {
    call.subject.is_authorized.get() && FINAL_ERRORS.contains(&error.kind)
}

/// A line with the exception's name, which is empty for a success, and then the message or the body.
fn encode(result: &Result<ApiResponse, ApiError>) -> Vec<u8> {
    match result {
        Ok(response) => [&b"\n"[..], &response.body[..]].concat(),
        Err(error) => format!("{}\n{}", error.kind.name(), error.message).into_bytes(),
    }
}

fn decode(response: &[u8]) -> Result<ApiResponse, ApiError> {
    let mut parts = response.splitn(2, |&byte| byte == b'\n');
    let name = parts.next().unwrap_or_default();
    let rest = parts.next().unwrap_or_default();
    if name.is_empty() {
        return Ok(ApiResponse::done(rest.to_vec()));
    }
    let kind = FINAL_ERRORS.into_iter().find(|kind| kind.name().as_bytes() == name);
    Err(ApiError::new(
        kind.unwrap_or(ErrorKind::InternalServerError),
        String::from_utf8_lossy(rest).into_owned(),
    ))
}

/// Whether another attempt has committed a step. It has then passed all checks that precede the first one.
pub(super) fn is_resumed(call: &Call<'_>) -> bool {
    control_tokens::is_resumed(call.client)
}

/// The table row that another attempt has written in this step.
pub(super) fn written_table(call: &Call<'_>, step: Step) -> Result<Option<TableRow>, ApiError> {
    control_tokens::written_table(call.client, step).map_err(api_error)
}

/// The revision of the security setting that another attempt has written or deleted.
pub(super) fn changed_revision(call: &Call<'_>) -> Option<u64> {
    control_tokens::outcome(call.client, Step::SECURITY).map(control_tokens::security_revision)
}

/// Records an intention before a change to the archive, which cannot store a token. Returns that of the attempt which
/// came first.
pub(super) async fn claim(call: &Call<'_>, intention: Vec<u8>) -> Result<Vec<u8>, ApiError> {
    let Some(token) = control_tokens::token(call.client) else { return Ok(intention) };
    let request = RecordStep { token, step: Step::ARCHIVE, outcome: intention, expected_count: None };
    let steps = control_tokens::record(call.client, &request).await.map_err(api_error)?;
    match (steps.outcome(Step::ARCHIVE), steps.outcome(Step::RESPONSE)) {
        (Some(first), None) => Ok(first.to_vec()),
        // `once` replaces this error with that response.
        _ => Err(ApiError::validation("Another attempt of this request has its response")),
    }
}

/// The intention that another attempt has [claimed](claim).
pub(super) fn claimed<'a>(call: &'a Call<'_>) -> Option<&'a [u8]> {
    control_tokens::outcome(call.client, Step::ARCHIVE)
}

/// Proposes the id of a new backup or job, and returns the one that all attempts use.
pub(super) async fn claim_id(call: &Call<'_>, id: JobId) -> Result<JobId, ApiError> {
    parse_id(&claim(call, id.to_string().into_bytes()).await?)
}

/// The id that another attempt has [claimed](claim_id).
pub(super) fn claimed_id(call: &Call<'_>) -> Result<Option<JobId>, ApiError> {
    claimed(call).map(parse_id).transpose()
}

fn parse_id(text: &[u8]) -> Result<JobId, ApiError> {
    String::from_utf8_lossy(text).parse::<JobId>().map_err(|error| api_error(Error::internal(error)))
}
