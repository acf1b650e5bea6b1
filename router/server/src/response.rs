//! HTTP responses: bodies, headers, and the mapping from native client errors to API errors.
//!
//! Callers learn whose fault it was and whether to retry. The failed node and its address appear only in the router's
//! `debug` log, under the request ID.

use crate::date::DateText;
use crate::effect::Effect;
use crate::offload::sized;
use crate::request_id::RequestId;
use crate::scratch::SendBuffer;
use bytes::Bytes;
use evenkeel_client_core::{Cause, Error};
use evenkeel_dynamodb::{ApiError, ErrorCause, ErrorKind};
use hyper::StatusCode;
use hyper::header::HeaderValue;
use std::time::Instant;

/// The usual content type. Requests may use this or [`JSON`], and responses echo it.
pub const AMZ_JSON: &str = "application/x-amz-json-1.0";
pub const JSON: &str = "application/json";

/// By themselves, SDKs spend all their retries in less time than a failover or a standing queue takes to end.
const RETRY_AFTER_MS_MIN: u64 = 500;

/// A response without headers.
pub struct ApiResponse {
    pub status: u16,
    /// The body; empty if it is in the send buffer.
    pub body: Bytes,
}

impl ApiResponse {
    pub fn done(body: Vec<u8>) -> ApiResponse {
        ApiResponse { status: 200, body: body.into() }
    }

    /// A successful response whose body is in the send buffer.
    pub fn buffered() -> ApiResponse {
        ApiResponse { status: 200, body: Bytes::new() }
    }

    pub fn into_response(self, send: &SendBuffer, content_type: &'static str, id: &RequestId) -> Response {
        Response {
            status: StatusCode::from_u16(self.status).expect("statuses are constants of this program"),
            id_and_checksum: Some((*id, crc32fast::hash(send.body_or(&self.body)))),
            content_type: Some(content_type),
            body: self.body,
            ..Response::default()
        }
    }
}

#[derive(Default)]
pub struct Response {
    pub status: StatusCode,
    pub id_and_checksum: Option<(RequestId, u32)>,
    pub content_type: Option<&'static str>,
    /// Headers of responses that never take the fast path.
    pub other_headers: Vec<(&'static str, Vec<u8>)>,
    /// Whether it is the connection's last.
    pub closes: bool,
    pub date: Option<DateText>,
    /// Whether any origin may read it. Signatures protect tables, not origins.
    pub allows_origins: bool,
    /// The body; empty if it is in the send buffer.
    pub body: Bytes,
    /// When it was ready, if the handler has read the clock.
    pub ready_at: Option<Instant>,
}

impl Response {
    /// A response with its checksum and its id.
    pub fn checked(status: StatusCode, body: Bytes, id: &RequestId) -> Response {
        Response { status, id_and_checksum: Some((*id, crc32fast::hash(&body))), body, ..Response::default() }
    }

    /// The response to a request that there is no memory for. It has no body, which a client could leave unread.
    pub fn unavailable() -> Response {
        let other_headers = vec![("retry-after", b"1".to_vec()), ("x-amz-retry-after", b"1000".to_vec())];
        Response {
            status: StatusCode::SERVICE_UNAVAILABLE,
            other_headers,
            closes: true,
            ..Response::default()
        }
    }

    /// Visits the headers, except for the body's length.
    pub fn for_each_header(&self, mut visit: impl FnMut(&'static str, &[u8])) {
        if let Some((id, checksum)) = &self.id_and_checksum {
            visit("x-amzn-requestid", id);
            visit("x-amz-crc32", decimal((*checksum).into(), &mut [0; _]));
            if self.status == StatusCode::SERVICE_UNAVAILABLE {
                // SDKs add no jitter to this delay, so the request's id supplies it.
                let delay_ms = RETRY_AFTER_MS_MIN + u64::from(crc32fast::hash(id)) % RETRY_AFTER_MS_MIN;
                visit("x-amz-retry-after", decimal(delay_ms, &mut [0; _]));
            }
            // Benchmarks print this header, so that their report explains the latencies.
            if evenkeel_process::build::IS_UNOPTIMISED {
                visit("server", b"Evenkeel (unoptimised build)");
            }
        }
        if let Some(content_type) = self.content_type {
            visit("content-type", content_type.as_bytes());
        }
        for (name, value) in &self.other_headers {
            visit(name, value);
        }
        if self.closes {
            visit("connection", b"close");
        }
        if let Some(date) = &self.date {
            visit("date", date);
        }
        if self.allows_origins {
            visit("access-control-allow-origin", b"*");
            let exposed = b"x-amzn-RequestId,x-amzn-ErrorType,x-amzn-ErrorMessage,x-amz-crc32,Date";
            visit("access-control-expose-headers", exposed);
        }
    }

    pub fn into_hyper(self, send: SendBuffer) -> hyper::Response<Bytes> {
        let mut response = hyper::Response::new(());
        *response.status_mut() = self.status;
        self.for_each_header(|name, value| {
            let value = HeaderValue::from_bytes(value).expect("ASCII, or the value of a request header");
            response.headers_mut().insert(name, value);
        });
        response.map(|()| send.into_body_or(self.body))
    }
}

pub fn decimal(mut number: u64, buffer: &mut [u8; 20]) -> &[u8] {
    let digits = &mut buffer[..=number.checked_ilog10().unwrap_or(0) as usize];
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
    digits
}

impl From<ApiError> for ApiResponse {
    fn from(error: ApiError) -> ApiResponse {
        let mut body = Vec::with_capacity(192);
        error.write_json(&mut body);
        ApiResponse { status: error.status(), body: body.into() }
    }
}

/// The response for an error. The items of its failed conditions can be tens of megabytes of JSON.
pub async fn error_response(error: ApiError) -> ApiResponse {
    sized(item_bytes_of(&error), move || error.into()).await
}

/// The size of the items that an error returns, as JSON.
pub fn item_bytes_of(error: &ApiError) -> usize {
    error.item.as_deref().or(error.reasons.as_deref()).map_or(0, str::len)
}

/// The default mapping from a client error to an API error.
pub fn api_error(error: Error) -> ApiError {
    let kind = match &error {
        Error::TableNotFound { .. } => return ApiError::table_not_found(),
        Error::TableExists { .. } | Error::TableInUse { .. } => ErrorKind::ResourceInUse,
        Error::Invalid { message, .. } | Error::IndexKey { message } => return ApiError::validation(message),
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
        _ => ErrorKind::InternalServerError,
    };
    caused_by(ApiError::new(kind, error_text(&error)), &error)
}

/// Keeps the cluster's error for the log, and for an application that embeds the handlers. Its effect decides the status.
pub fn caused_by(error: ApiError, cause: &Error) -> ApiError {
    let is_denial = matches!(cause, Error::Forbidden { .. });
    let details = ErrorCause { text: cause.to_string().into(), is_denial, ..ErrorCause::default() };
    Effect::of(cause).report(ApiError { cause: Some(Box::new(details)), ..error })
}

/// Corrects the error of an SDK's retry of a write, which says nothing about the earlier attempts.
pub fn of_retry(error: ApiError) -> ApiError {
    let text = "this attempt had no effect, but an earlier one may have been applied";
    let message =
        error.message.replace("done, try again", "done. Try again").replace("nothing was done", text);
    ApiError { message, ..error }
}

/// The caller-visible message of an error.
pub fn error_text(error: &Error) -> String {
    let text = match error {
        Error::Unavailable { cause: Cause::RegionIsolated, .. } => {
            "This region is isolated; nothing was done, use another region"
        }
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
        // These name a location in the source, and nothing of the cluster or its data.
        Error::Unsupported { cause: Cause::Panicked | Cause::OperationQuarantined, .. } => {
            return error.to_string();
        }
        _ => "Internal error",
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
    use evenkeel_client_core::SeedFailure;

    #[test]
    fn the_error_of_a_retry_keeps_its_code_and_speaks_only_of_that_attempt() {
        for error in [api_error(Error::Closed), crate::admission::refused("Too many requests")] {
            let error = of_retry(error);
            assert_eq!(error.status(), 503);
            assert!(!error.message.contains("nothing was done") && error.message.contains("earlier one"));
        }
    }

    #[test]
    fn errors_hide_node_addresses() {
        let address = || "10.1.2.3:7101".to_owned();
        let seeds = vec![SeedFailure::new(address(), "refused".to_owned(), None)];
        let errors = [
            Error::unavailable(address()),
            Error::Expired { message: address() },
            Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: address() },
            Error::Damaged { cause: Cause::Damaged, message: address() },
            Error::Internal { message: address() },
            Error::Unsupported { cause: Cause::Unsupported, message: address() },
            Error::Forbidden { cause: Cause::Forbidden, message: address() },
            Error::Mismatch { cause: Cause::Mismatch, node_version: None, message: address() },
            Error::Seeds { seeds },
        ];
        for error in errors {
            let error = api_error(error);
            assert!(!error.message.contains("10.1."), "{}", error.message);
            assert!(error.cause.is_some_and(|cause| cause.text.contains("10.1.2.3:7101")), "the log says it");
        }
        let busy = api_error(Error::Overloaded {
            cause: Cause::Overloaded,
            message: "try again after 5 ms".to_owned(),
        });
        assert!(busy.message.ends_with("try again after 5 ms"), "{}", busy.message);
    }
}
