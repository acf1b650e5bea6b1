//! HTTP request handling: operation dispatch, body limits and response headers.

use crate::access::Access;
use crate::admission::Admission;
use crate::archive::Archive;
use crate::availability::{InFlight, RequestOutcome, RequestTarget};
use crate::connection::{Content, Handler};
use crate::counts::Counts;
use crate::date::Date;
use crate::encoding::decoded;
use crate::invocation::{Attempts, Invocation};
use crate::offload::sized;
use crate::operations::{self, Call};
use crate::readiness::Health;
use crate::request_id::RequestIds;
use crate::response::{AMZ_JSON, ApiResponse, JSON, checked};
use crate::settings::LiveSettings;
use crate::stream::Peer;
use crate::throughput::Throughput;
use crate::trace_sampler::{TraceSampler, TracedRequest};
use bytes::{Buf, Bytes};
use evenkeel_authentication::claimed_region;
use evenkeel_client::Client;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_model::limits::REQUEST_BODY_BYTES_MAX;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Body;
use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HOST, HeaderMap,
    HeaderValue, ORIGIN,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Version};
use std::borrow::Cow;
use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// How long a body may take to arrive, in addition to the time for its bytes.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// A body that arrives more slowly than this times out.
const BODY_BYTES_PER_SECOND_MIN: u64 = 16 * 1024;

/// What all requests of a worker share.
pub struct Frontend {
    pub client: Client,
    /// Region in ARNs, where a request names none.
    pub region: String,
    /// Settings that may change while the router runs.
    pub live: Arc<LiveSettings>,
    pub health: Arc<Health>,
    /// Authentication.
    pub access: Access,
    /// Overload protection.
    pub admission: Admission,
    /// Table throughput accounting.
    pub throughput: Throughput,
    pub counts: Counts,
    pub ids: RefCell<RequestIds>,
    pub follower: TraceSampler,
    /// The cached `Date` header.
    pub date: Date,
    pub archive: Option<Archive>,
}

impl Handler for Frontend {
    /// Errors become responses, so this never fails.
    async fn answer(
        &self,
        request: Request<Content>,
        peer: &Peer,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let began = Instant::now();
        let id = self.ids.borrow_mut().next();
        let from_a_page = request.headers().contains_key(ORIGIN);
        let is_operation = request.method() == Method::POST;
        let followed = is_operation.then(|| self.follower.begin(request.headers(), &id, began)).flatten();
        let is_http1 = request.version() < Version::HTTP_2;
        let has_host = has_one_host(&request);
        let mut response = match has_host {
            true => self.answered(request, peer, began, &id, followed.as_ref()).await,
            false => self.bad_host(began, &id),
        };
        if is_http1 && (!has_host || self.health.is_draining()) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(followed) = followed {
            followed.trace.note(format_args!("answered with status {}", response.status().as_u16()));
            self.follower.keep(&self.client, followed);
        }
        response.headers_mut().insert(DATE, self.date.at(SystemTime::now()));
        if from_a_page {
            allow_pages(response.headers_mut());
        }
        Ok(response)
    }

    fn counts(&self) -> &Counts {
        &self.counts
    }
}

impl Frontend {
    async fn answered(
        &self,
        request: Request<Content>,
        peer: &Peer,
        began: Instant,
        id: &[u8],
        followed: Option<&TracedRequest>,
    ) -> Response<Full<Bytes>> {
        match *request.method() {
            Method::POST => {}
            Method::GET | Method::HEAD if request.uri().path() == "/livez" => {
                return health(&request, true, id);
            }
            Method::GET | Method::HEAD => return health(&request, self.health.check(began), id),
            Method::OPTIONS => return preflight(request.headers()),
            _ => return self.not_of_the_api(began, id),
        }
        let Some(content_type) = content_type(request.headers()) else {
            return self.not_of_the_api(began, id);
        };
        let operation = Operation::from_target(target(request.headers()));
        let counted = operation.as_ref().ok().copied();
        let (parts, body) = request.into_parts();
        let body = match read_body(&parts.headers, body).await {
            Ok(body) => body,
            Err(error) => {
                let answer = ApiResponse::from(error);
                self.counts.answered(counted, answer.status, began.elapsed(), (0, answer.body.len()));
                let mut response = answer.into_response(content_type, id);
                // The body was not read to its end, so the connection cannot be used any longer.
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                return response;
            }
        };
        let (asked, attempts) = (RequestTarget::default(), Attempts::of(&parts.headers));
        let in_flight = counted.and_then(|operation| {
            InFlight::begin(self.throughput.consumption(), &asked, operation, attempts, Instant::now())
        });
        let result = match operation {
            Ok(operation) => self.run(operation, began, &parts, &body, followed, &asked).await,
            Err(unknown) => Err(unknown),
        };
        let error = result.as_ref().err().map(|error| error.kind);
        let answer = result.unwrap_or_else(|error| {
            if let Some(cause) = &error.cause {
                tracing::debug!(request = %String::from_utf8_lossy(id), cause, "a request failed");
            }
            ApiResponse::from(error)
        });
        let answer = match counted {
            Some(operation) if operation.only_reads() => self.admission.answer(answer),
            _ => answer,
        };
        let (now, bytes) = (Instant::now(), (body.len(), answer.body.len()));
        self.counts.answered(counted, answer.status, now.saturating_duration_since(began), bytes);
        // Dropping it counts a failure: the client timed out.
        if let Some(in_flight) = in_flight
            && !(in_flight.is_late(now) && peer.has_closed())
        {
            in_flight.end(RequestOutcome::of(answer.status, error), now);
        }
        answer.into_response(content_type, id)
    }

    async fn run(
        &self,
        operation: Operation,
        began: Instant,
        parts: &Parts,
        body: &Bytes,
        followed: Option<&TracedRequest>,
        asked: &RequestTarget,
    ) -> Result<ApiResponse, ApiError> {
        let client = followed.map(|TracedRequest { trace, .. }| {
            trace.note(format_args!("{} has arrived, {} bytes", operation.name(), body.len()));
            self.client.traced(trace.clone())
        });
        let caller = self.access.check(&self.client, parts, body).await?;
        followed.into_iter().for_each(TracedRequest::pass);
        let body = &decoded(&parts.headers, body).await?;
        let _room = self.admission.request(body.len()).await?;
        followed.into_iter().for_each(|followed| followed.trace.note("admitted"));
        let region = claimed_region(parts).unwrap_or(Cow::Borrowed(&self.region));
        let call = Call {
            operation,
            began,
            client: client.as_ref().unwrap_or(&self.client),
            throughput: &self.throughput,
            caller: &caller,
            region: &region,
            host: host(&parts.headers),
            body,
            invocation: Invocation::of(&parts.headers),
            accept_without_effect: self.live.accepts_without_effect(),
            consistent_index_reads: self.live.consistent_index_reads(),
            asked,
            archive: self.archive.as_ref(),
        };
        operations::run(&call).await
    }

    fn bad_host(&self, began: Instant, id: &[u8]) -> Response<Full<Bytes>> {
        const BODY: &str = "a request must have exactly one Host header\n";
        let status = StatusCode::BAD_REQUEST;
        self.counts.answered(None, status.as_u16(), began.elapsed(), (0, BODY.len()));
        plain_text(status, BODY.into(), id)
    }

    /// The response to an unsupported method or content type.
    fn not_of_the_api(&self, began: Instant, id: &[u8]) -> Response<Full<Bytes>> {
        const BODY: &[u8] = b"<UnknownOperationException/>\n";
        let status = StatusCode::NOT_FOUND;
        self.counts.answered(None, status.as_u16(), began.elapsed(), (0, BODY.len()));
        checked(status, Bytes::from_static(BODY), id)
    }
}

/// The response's content type, if the request's is supported.
fn content_type(headers: &HeaderMap) -> Option<HeaderValue> {
    let named = headers.get(CONTENT_TYPE)?.to_str().ok()?;
    let media_type = named.split(';').next().unwrap_or_default().trim();
    [AMZ_JSON, JSON].into_iter().find(|known| known.as_bytes().eq_ignore_ascii_case(media_type.as_bytes()))
}

fn target(headers: &HeaderMap) -> Option<&str> {
    headers.get("x-amz-target")?.to_str().ok()
}

async fn read_body(headers: &HeaderMap, content: Content) -> Result<Bytes, ApiError> {
    let body = match content {
        Content::Whole(body) => return Ok(body),
        Content::Coming(body) => body,
    };
    let announced = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    let least = announced.unwrap_or(0).max(body.size_hint().lower());
    if least > REQUEST_BODY_BYTES_MAX as u64 {
        return Err(ApiError::too_large(REQUEST_BODY_BYTES_MAX));
    }
    let max_wait = BODY_TIMEOUT + Duration::from_secs(least / BODY_BYTES_PER_SECOND_MIN);
    let reading = Limited::new(body, REQUEST_BODY_BYTES_MAX).collect();
    let Ok(read) = tokio::time::timeout(max_wait, reading).await else {
        let text = format!("The body did not arrive within {} seconds", max_wait.as_secs());
        return Err(ApiError::new(ErrorKind::Serialization, text));
    };
    match read {
        Ok(body) => {
            let mut body = body.aggregate();
            let bytes = body.remaining();
            Ok(sized(bytes, move || body.copy_to_bytes(bytes)).await)
        }
        Err(error) if error.is::<http_body_util::LengthLimitError>() => {
            Err(ApiError::too_large(REQUEST_BODY_BYTES_MAX))
        }
        Err(error) => {
            let text = format!("The body could not be read to its end: {error}");
            Err(ApiError::new(ErrorKind::Serialization, text))
        }
    }
}

/// The host that a request was sent to.
fn host(headers: &HeaderMap) -> &str {
    headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or("evenkeel")
}

/// Applies RFC 9112, section 3.2. HTTP/1.0 needs no `Host`, and health checks often send none; HTTP/2 has `:authority`.
fn has_one_host(request: &Request<Content>) -> bool {
    match (request.headers().get_all(HOST).iter().count(), request.version()) {
        (1, _) | (0, Version::HTTP_10) => true,
        (0, Version::HTTP_2) => request.uri().authority().is_some(),
        _ => false,
    }
}

/// The response to a health check. It is unauthenticated, so it omits the reason, which may name nodes.
fn health(request: &Request<Content>, is_ready: bool, id: &[u8]) -> Response<Full<Bytes>> {
    let (status, text): (_, Bytes) = match (is_ready, request.uri().path()) {
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".into()),
        (true, "/readyz") => (StatusCode::OK, "ready\n".into()),
        (true, _) => (StatusCode::OK, format!("healthy: {} ", host(request.headers())).into()),
    };
    let length = text.len();
    let mut response = plain_text(status, text, id);
    if request.method() == Method::HEAD {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
        *response.body_mut() = Full::default();
    }
    response
}

fn plain_text(status: StatusCode, text: Bytes, id: &[u8]) -> Response<Full<Bytes>> {
    let mut response = checked(status, text, id);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

/// Grants a CORS preflight, cacheable for two days.
fn preflight(asked: &HeaderMap) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::new()));
    let headers = response.headers_mut();
    for (allow, request, default) in [
        (ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_REQUEST_METHOD, "POST, GET, OPTIONS"),
        (ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_REQUEST_HEADERS, "*"),
    ] {
        let default = || HeaderValue::from_static(default);
        headers.insert(allow, asked.get(request).cloned().unwrap_or_else(default));
    }
    headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("172800"));
    allow_pages(headers);
    response
}

/// Allows any origin to read the response. Signatures protect tables, not origins.
fn allow_pages(headers: &mut HeaderMap) {
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    let exposed = "x-amzn-RequestId,x-amzn-ErrorType,x-amzn-ErrorMessage,x-amz-crc32,Date";
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(exposed));
}
