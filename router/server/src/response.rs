//! HTTP responses: bodies, headers, and the mapping from native client errors to API errors.
//!
//! Callers learn whose fault it was and whether to retry. The failed node and its address appear only in the router's
//! `debug` log, under the request ID.

use bytes::Bytes;
use evenkeel_client::Error;
use evenkeel_dynamodb::{ApiError, ErrorKind};
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");
const CRC32: HeaderName = HeaderName::from_static("x-amz-crc32");
/// The usual content type. Requests may use this or [`JSON`], and responses echo it.
pub const AMZ_JSON: HeaderValue = HeaderValue::from_static("application/x-amz-json-1.0");
/// The alternative content type.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A response without headers.
pub struct ApiResponse {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Bytes,
}

impl ApiResponse {
    /// A successful response.
    pub fn done(body: Vec<u8>) -> ApiResponse {
        ApiResponse { status: 200, body: body.into() }
    }

    /// The response, with every header that clients check.
    pub fn into_response(self, content_type: HeaderValue, request_id: &[u8]) -> Response<Full<Bytes>> {
        let status = StatusCode::from_u16(self.status).expect("statuses are constants of this program");
        let mut response = checked(status, self.body, request_id);
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        response
    }
}

/// A response with its checksum and its id.
pub fn checked(status: StatusCode, body: Bytes, request_id: &[u8]) -> Response<Full<Bytes>> {
    let checksum = crc32fast::hash(&body);
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(REQUEST_ID, HeaderValue::from_bytes(request_id).expect("letters and digits"));
    headers.insert(CRC32, HeaderValue::from(checksum));
    response
}

impl From<ApiError> for ApiResponse {
    fn from(error: ApiError) -> ApiResponse {
        let mut body = Vec::with_capacity(192);
        error.write_json(&mut body);
        ApiResponse { status: error.status(), body: body.into() }
    }
}

/// The default mapping from a client error to an API error.
pub fn api_error(error: Error) -> ApiError {
    let kind = match &error {
        Error::TableNotFound { .. } => return ApiError::table_not_found(),
        Error::TableExists { .. } | Error::TableInUse { .. } => ErrorKind::ResourceInUse,
        Error::Invalid { message } | Error::IndexKey { message } => return ApiError::validation(message),
        Error::Conflict { .. } => {
            return ApiError::new(ErrorKind::TransactionConflict, "Transaction is ongoing for the item");
        }
        Error::CollectionFull { .. } => {
            let text = "Collection size exceeded.";
            return ApiError::new(ErrorKind::ItemCollectionSizeLimitExceeded, text);
        }
        Error::ConditionFailed { .. } => ErrorKind::ConditionalCheckFailed,
        Error::Throttled { .. } => ErrorKind::ThroughputExceeded,
        Error::Protected { .. } => ErrorKind::Validation,
        Error::Overloaded { .. } | Error::Unavailable { .. } | Error::Expired { .. } | Error::Closed => {
            ErrorKind::ServiceUnavailable
        }
        Error::OutcomeUnknown { .. }
        | Error::Damaged { .. }
        | Error::Forbidden { .. }
        | Error::UserExists { .. }
        | Error::UserNotFound { .. }
        | Error::NodeNotFound { .. }
        | Error::NodeInUse { .. }
        | Error::Mismatch { .. }
        | Error::Seeds { .. }
        | Error::Internal { .. } => ErrorKind::InternalServerError,
    };
    ApiError::new(kind, told(&error)).because(error.to_string())
}

/// The caller-visible message of an error.
pub fn told(error: &Error) -> String {
    let text = match error {
        Error::Unavailable { .. }
        | Error::Expired { .. }
        | Error::Closed
        | Error::Seeds { .. }
        | Error::Mismatch { .. } => "The cluster is unavailable; nothing was done, try again later",
        Error::OutcomeUnknown { .. } => {
            "No response from the cluster: the write may or may not have been applied"
        }
        Error::Damaged { .. } => {
            "The data is corrupt on disk and no other replica is reachable; nothing was done"
        }
        Error::Forbidden { .. } | Error::Internal { .. } => "Internal error",
        // These describe only the request, or when to retry it.
        Error::TableNotFound { .. }
        | Error::TableExists { .. }
        | Error::TableInUse { .. }
        | Error::Protected { .. }
        | Error::UserExists { .. }
        | Error::UserNotFound { .. }
        | Error::NodeNotFound { .. }
        | Error::NodeInUse { .. }
        | Error::Invalid { .. }
        | Error::ConditionFailed { .. }
        | Error::Conflict { .. }
        | Error::CollectionFull { .. }
        | Error::IndexKey { .. }
        | Error::Throttled { .. }
        | Error::Overloaded { .. } => return error.to_string(),
    };
    text.to_owned()
}

/// The API's error for a stored item that cannot be read.
pub fn malformed(error: evenkeel_model::ItemError) -> ApiError {
    ApiError::new(ErrorKind::InternalServerError, format!("a stored item cannot be read: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client::SeedFailure;

    #[test]
    fn callers_are_not_told_where_nodes_are() {
        let address = || "10.1.2.3:7101".to_owned();
        let seeds = vec![SeedFailure { address: address(), reason: "refused".to_owned() }];
        let errors = [
            Error::Unavailable { message: address() },
            Error::Expired { message: address() },
            Error::OutcomeUnknown { message: address() },
            Error::Damaged { message: address() },
            Error::Internal { message: address() },
            Error::Forbidden { message: address() },
            Error::Mismatch { message: address() },
            Error::Seeds { seeds },
        ];
        for error in errors {
            let error = api_error(error);
            assert!(!error.message.contains("10.1."), "{}", error.message);
            assert!(error.cause.is_some_and(|cause| cause.contains("10.1.2.3:7101")), "the log says it");
        }
        let busy = api_error(Error::Overloaded { message: "try again after 5 ms".to_owned() });
        assert!(busy.message.ends_with("try again after 5 ms"), "{}", busy.message);
    }
}
