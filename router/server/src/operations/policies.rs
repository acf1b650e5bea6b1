//! Policies of tables. There are none yet, and requests about them are answered accordingly.

use super::Call;
use super::tables::named_row;
use crate::response::ApiResponse;
use evenkeel_dynamodb::request::PolicyOfTable;
use evenkeel_dynamodb::{ApiError, ErrorKind};

/// PutResourcePolicy: rejected, unless the router's configuration accepts settings without effect.
pub async fn put(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    if !call.accept_without_effect {
        let text = "The operation PutResourcePolicy is not supported yet: policies are not enforced. Set \
             accept_without_effect = true in the router's configuration to accept it anyway";
        return Err(ApiError::new(ErrorKind::UnknownOperation, text));
    }
    let request = call.read(PolicyOfTable::parse_put).await?;
    named_row(call.client, &request.table).await?;
    Ok(ApiResponse::done(br#"{"RevisionId":"0"}"#.to_vec()))
}

/// GetResourcePolicy.
pub async fn get(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(PolicyOfTable::parse).await?;
    named_row(call.client, &request.table).await?;
    Err(not_found(&request))
}

/// DeleteResourcePolicy: succeeds, because there is no policy, unless the request names a revision.
pub async fn delete(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(PolicyOfTable::parse).await?;
    named_row(call.client, &request.table).await?;
    match request.expects_revision {
        true => Err(not_found(&request)),
        false => Ok(ApiResponse::done(b"{}".to_vec())),
    }
}

fn not_found(request: &PolicyOfTable) -> ApiError {
    let text = format!("Resource-based policy not found for the provided ResourceArn: {}", request.arn);
    ApiError::new(ErrorKind::PolicyNotFound, text)
}
