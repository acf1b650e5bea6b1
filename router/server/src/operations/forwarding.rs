//! Control-plane calls that are signed for a paired region.
//!
//! Terraform manages a replica through the same endpoint, by signing for the replica's region. If the pairing opts in,
//! such a call runs there. Both regions check that it is a description or a regional setting of a table that they share,
//! and that their own user of the signer's name may make it. A call that cannot be forwarded is rejected.

use super::{Call, control_retries, local, replicas};
use crate::offload::parsed;
use crate::response::{ApiResponse, api_error};
use crate::scope::misdirected;
use evenkeel_client_core::forwarded_calls::{self, CallOutcome, ForwardCall};
use evenkeel_client_core::scope::Scope;
use evenkeel_dynamodb::iam::IamRequest;
use evenkeel_dynamodb::operation::Class;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation, request};

/// The errors of the operations that can be forwarded, besides InternalServerError.
const ERRORS: [ErrorKind; 11] = [
    ErrorKind::Validation,
    ErrorKind::Serialization,
    ErrorKind::ResourceNotFound,
    ErrorKind::ResourceInUse,
    ErrorKind::TableNotFound,
    ErrorKind::TableInUse,
    ErrorKind::PolicyNotFound,
    ErrorKind::ContinuousBackupsUnavailable,
    ErrorKind::LimitExceeded,
    ErrorKind::AccessDenied,
    ErrorKind::ServiceUnavailable,
];

/// Runs such an operation in the region that it is meant for.
pub(super) async fn route(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let region = call.region;
    let rows = call.client.known_security();
    let scope = Scope::from_rows(&rows);
    if !scope.is_peer(region) {
        return local(call).await;
    }
    if !rows.pairings().peer(region).is_some_and(|peer| peer.forwarding) {
        let alternative = ". For Terraform's replicas, pair both regions with --forward-control-plane";
        return Err(misdirected(&scope, region, alternative));
    }
    let Some(table) = shared_table(call, region).await? else { return Err(misdirected(&scope, region, "")) };
    let user = call.caller.signer.as_ref().map(|signer| signer.user.to_string());
    let operation = call.operation.name().to_owned();
    let body = call.body.to_vec();
    let request = ForwardCall { id: 0, region: region.to_owned(), table, user, operation, body };
    call.subject.is_forwarded.set(true);
    match forwarded_calls::forward(call.client, request).await.map_err(api_error)? {
        CallOutcome::Success(body) => Ok(ApiResponse::done(body)),
        CallOutcome::Failure(name, message) => {
            let kind = ERRORS.into_iter().find(|kind| kind.name() == name);
            Err(ApiError::new(kind.unwrap_or(ErrorKind::InternalServerError), message))
        }
        CallOutcome::Denied(reason) => Err(ApiError::new(
            ErrorKind::AccessDenied,
            format!("The request cannot be forwarded to region {region}, for which it is signed: {reason}"),
        )),
        CallOutcome::Unknown(reason) => {
            let text = format!(
                "No response from region {region}, for which the request is signed: its outcome is unknown"
            );
            Err(ApiError::new(ErrorKind::InternalServerError, text).with_cause(reason))
        }
    }
}

/// Runs a call from the region `origin`, whose pairing allows `table`.
pub async fn run_forwarded(call: &Call<'_>, origin: &str, table: &str) -> Result<ApiResponse, ApiError> {
    if call.operation.class() == Class::Manages {
        let handler = async |call: &Call<'_>| run_on_shared(call, origin, table).await;
        return Box::pin(control_retries::once(call, handler)).await;
    }
    run_on_shared(call, origin, table).await
}

async fn run_on_shared(call: &Call<'_>, origin: &str, table: &str) -> Result<ApiResponse, ApiError> {
    match shared_table(call, origin).await? {
        Some(named) if named == table => local(call).await,
        _ => Err(no_replica(call, table)),
    }
}

fn no_replica(call: &Call<'_>, table: &str) -> ApiError {
    let text =
        format!("Requested resource not found: Table: {table} has no replica in region {}", call.region);
    ApiError::new(ErrorKind::ResourceNotFound, text)
}

/// Authorizes a call, and returns its table if such a call can be forwarded; UpdateTable only with regional settings.
/// Fails unless the table is shared with `peer`.
async fn shared_table(call: &Call<'_>, peer: &str) -> Result<Option<String>, ApiError> {
    let mut is_mixed = false;
    let table = match call.operation {
        Operation::DescribeTable => table_of(call, request::DescribeTable::parse).await?,
        Operation::DescribeTimeToLive | Operation::DescribeContinuousBackups => {
            table_of(call, request::DescribeFeature::parse).await?
        }
        Operation::UpdateContinuousBackups => table_of(call, request::UpdateContinuousBackups::parse).await?,
        Operation::ListTagsOfResource => table_of(call, request::ListTagsOfResource::parse).await?,
        Operation::TagResource => table_of(call, request::TagResource::parse).await?,
        Operation::UntagResource => table_of(call, request::UntagResource::parse).await?,
        Operation::PutResourcePolicy => table_of(call, request::PolicyRequest::parse_put).await?,
        Operation::GetResourcePolicy | Operation::DeleteResourcePolicy => {
            table_of(call, request::PolicyRequest::parse).await?
        }
        Operation::UpdateTable => {
            let update = parsed(call.body, request::UpdateTable::parse).await?;
            if update.deletion_protection.or(update.disassociation_protection).is_none() {
                return Ok(None);
            }
            call.authorize(call.operation, &update).await?;
            is_mixed = update.changes_shared_settings() || !update.replicas.is_empty();
            update.table.to_string()
        }
        _ => return Ok(None),
    };
    let global = replicas::of_table(call, &table).await?;
    let is_shared = global.is_some_and(|global| {
        global.peers().any(|member| member.region == peer && !global.expelled.contains(&member.id))
    });
    if !is_shared {
        return Err(no_replica(call, &table));
    }
    if is_mixed {
        return Err(ApiError::invalid_values(
            "DeletionProtectionEnabled must be the only operation in a request that is signed for another replica's region",
        ));
    }
    Ok(Some(table))
}

async fn table_of<T: IamRequest + Send + 'static>(
    call: &Call<'_>,
    parse: fn(&[u8]) -> Result<T, ApiError>,
) -> Result<String, ApiError> {
    Ok(call.read(parse).await?.tables().next().unwrap_or_default().to_owned())
}
