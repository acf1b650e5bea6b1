//! SSESpecification. A cluster encrypts all tables or none, so a request only asserts that it does. The key that it
//! names is kept in a security row of the table, for SSEDescription.

use super::{Call, respond};
use crate::response::{ApiResponse, api_error};
use evenkeel_client_core::Error;
use evenkeel_client_core::encryption::{self, ALIAS_PREFIX, EncryptionState, SSE_ROW};
use evenkeel_dynamodb::reply::{root_key_arn, write_limits};
use evenkeel_dynamodb::request::SseSpecification;
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::catalogue::{TableRow, table_security_name};
use serde_json::Value;

/// The response of a cluster without encryption. It begins as in earlier releases.
const NOT_ENCRYPTED: &str = "The parameter SSESpecification is not supported yet: this cluster is not encrypted \
     (see docs/encryption.md). Set accept_without_effect = true in the router's configuration to accept it anyway";

/// The member of a DescribeLimits request and response that only Evenkeel knows.
const AT_REST_MEMBER: &str = "EncryptionAtRest";

/// DescribeLimits. On request it also says which nodes are encrypted: `ALL`, `SOME` or `NONE`. `evenkeel migrate` sees only the
/// API, where a table without an SSESpecification does not show that.
pub async fn describe_limits(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let limits = respond(write_limits);
    if !evenkeel_json::from_slice::<Value>(call.body).is_ok_and(|request| request[AT_REST_MEMBER] == true) {
        return Ok(limits);
    }
    let state = encryption::describe(call.client).await.map_err(api_error)?;
    let mut response: Value = evenkeel_json::from_slice(&limits.body).expect("the limits are JSON");
    response[AT_REST_MEMBER] = match (state.nodes(true).is_empty(), state.nodes(false).is_empty()) {
        (true, _) => "NONE",
        (false, false) => "SOME",
        (false, true) => "ALL",
    }
    .into();
    Ok(ApiResponse::done(response.to_string().into_bytes()))
}

/// Rejects a specification that would not take effect, unless the router accepts such settings.
pub async fn check(call: &Call<'_>, requested: Option<&SseSpecification>) -> Result<(), ApiError> {
    let key = requested.and_then(|requested| requested.key.as_deref());
    let Some(key) = key.filter(|_| !call.accept_without_effect) else { return Ok(()) };
    check_cluster(&encryption::describe(call.client).await.map_err(api_error)?)?;
    let is_known = key == SseSpecification::DEFAULT_KEY
        || key == root_key_arn(call.region)
        || call.client.security_row(&format!("{ALIAS_PREFIX}{key}")).await.map_err(api_error)?.is_some();
    if is_known {
        return Ok(());
    }
    Err(ApiError::validation(format!(
        "KMSMasterKeyId {key} is not an alias of the cluster's root key; omit it, or add it with `evenkeel \
         encryption alias`"
    )))
}

fn check_cluster(state: &EncryptionState) -> Result<(), ApiError> {
    if state.nodes(true).is_empty() {
        return Err(ApiError::validation(NOT_ENCRYPTED));
    }
    if state.is_complete() {
        return Ok(());
    }
    Err(match state.archive.as_ref().and_then(|archive| archive.failure.clone()) {
        // Such as a new catalogue leader that has not read the bucket yet.
        Some(reason) if state.nodes(false).is_empty() => {
            let text =
                "The archive's encryption cannot be checked; retry, or see `evenkeel encryption status`";
            ApiError::new(ErrorKind::ServiceUnavailable, text.to_owned()).with_cause(reason)
        }
        _ => ApiError::validation(
            "SSESpecification requires that all nodes and the archive are encrypted; see `evenkeel encryption status`",
        ),
    })
}

pub async fn store(
    call: &Call<'_>,
    table: &TableRow,
    requested: Option<&SseSpecification>,
) -> Result<(), ApiError> {
    let Some(SseSpecification { key }) = requested else { return Ok(()) };
    if *key == key_of(call, table).await? {
        return Ok(());
    }
    let name = table_security_name(table.id, SSE_ROW);
    let value = key.clone().map(String::into_bytes);
    match call.client.change_security(&name, value, None).await {
        // During an upgrade there are no security rows yet, and the setting is ignored as before.
        Err(Error::Invalid { .. } | Error::Unsupported { .. }) if call.accept_without_effect => Ok(()),
        stored => stored.map(drop).map_err(api_error),
    }
}

/// The key that a table's specification named, if it is enabled.
pub async fn key_of(call: &Call<'_>, table: &TableRow) -> Result<Option<String>, ApiError> {
    let row = call.client.security_row(&table_security_name(table.id, SSE_ROW)).await.map_err(api_error)?;
    Ok(row.map(|row| String::from_utf8_lossy(&row.value).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::encryption::{ArchiveKeyState, NodeKeyState};

    #[test]
    fn an_unknown_archive_state_is_retryable() {
        let rejection = |is_encrypted, failure: Option<&str>| {
            let archive =
                ArchiveKeyState { is_encrypted, failure: failure.map(str::to_owned), ..Default::default() };
            let node = Some(NodeKeyState::default());
            let archive = Some(archive);
            check_cluster(&EncryptionState { node, members: vec![(1, true)], archive })
                .err()
                .map(|error| error.kind)
        };
        assert_eq!(rejection(false, Some("not read yet")), Some(ErrorKind::ServiceUnavailable));
        assert_eq!(rejection(false, None), Some(ErrorKind::Validation));
        assert_eq!(rejection(true, Some("unreachable")), None);
    }
}
