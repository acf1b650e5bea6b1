//! STS responses and errors.

use crate::request_id::RequestId;
use crate::response::Response;
use evenkeel_dynamodb::{ApiError, MESSAGE_BYTES_MAX, abbreviated};
use hyper::StatusCode;

const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

#[derive(Debug)]
pub struct StsError {
    pub code: &'static str,
    pub message: String,
}

impl StsError {
    pub fn new(code: &'static str, message: impl Into<String>) -> StsError {
        StsError { code, message: abbreviated(&message.into(), MESSAGE_BYTES_MAX).into_owned() }
    }

    fn status(&self) -> StatusCode {
        match self.code {
            "ServiceUnavailable" => StatusCode::SERVICE_UNAVAILABLE,
            "AccessDenied"
            | "InvalidClientTokenId"
            | "SignatureDoesNotMatch"
            | "MissingAuthenticationToken"
            | "ExpiredToken" => StatusCode::FORBIDDEN,
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

/// STS has its own names for authentication errors.
impl From<ApiError> for StsError {
    fn from(error: ApiError) -> StsError {
        let code =
            match error.kind.name().rsplit('#').next().unwrap_or_default().trim_end_matches("Exception") {
                "UnrecognizedClient" => "InvalidClientTokenId",
                "InvalidSignature" => "SignatureDoesNotMatch",
                code => code,
            };
        StsError::new(code, error.message)
    }
}

pub fn element(name: &str, xml: &str) -> String {
    format!("<{name}>{xml}</{name}>")
}

pub fn fields(pairs: &[(&str, &str)]) -> String {
    let is_illegal = |one: char| one.is_control() || matches!(one, '\u{FFFE}' | '\u{FFFF}');
    let escape = |text: &str| {
        text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace(is_illegal, "\u{FFFD}")
    };
    pairs.iter().map(|(name, text)| element(name, &escape(text))).collect()
}

pub fn response(action: &str, result: Result<String, StsError>, id: &RequestId) -> Response {
    let request = fields(&[("RequestId", &String::from_utf8_lossy(id))]);
    let (status, root, content) = match result {
        Ok(xml) => (
            StatusCode::OK,
            action,
            element(&format!("{action}Result"), &xml) + &element("ResponseMetadata", &request),
        ),
        Err(error) => {
            let side = if error.status().is_server_error() { "Receiver" } else { "Sender" };
            let details = fields(&[("Type", side), ("Code", error.code), ("Message", &error.message)]);
            (error.status(), "Error", element("Error", &details) + &request)
        }
    };
    let body = format!("<{root}Response xmlns=\"{NAMESPACE}\">{content}</{root}Response>\n");
    let other_headers = vec![("cache-control", b"no-store".to_vec())];
    Response { content_type: Some("text/xml"), other_headers, ..Response::checked(status, body.into(), id) }
}
