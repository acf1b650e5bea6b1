//! HTTP request handling: operation dispatch, body limits and response headers.

use crate::access::Access;
use crate::admission::Admission;
use crate::archive::Archive;
use crate::audit::{Audit, AuditedRequest};
use crate::availability::{InFlight, RequestOutcome, RequestTarget};
use crate::body::{ReceivedBody, RequestBody, read_body};
use crate::connection::{Content, Handler};
use crate::counts::Counts;
use crate::date::Date;
use crate::encoding::decoded;
use crate::head::Head;
use crate::injection::Injector;
use crate::invocation::{Attempts, Invocation};
use crate::latency::Latency;
use crate::operations::{self, Call};
use crate::proxies;
use crate::readiness::Health;
use crate::request_id::{RequestId, RequestIds};
use crate::response::{AMZ_JSON, ApiResponse, JSON, Response, error_response, item_bytes_of, of_retry};
use crate::scope::{self, KnownScope};
use crate::scratch::Scratch;
use crate::settings::LiveSettings;
use crate::slow_requests::{Answered, SlowRequests};
use crate::stream::Peer;
use crate::sts::{self, Issuers, StsCall};
use crate::throughput::Throughput;
use crate::ticket::{self, Resources, Ticket};
use crate::trace_sampler::{TraceSampler, TracedRequest};
use bytes::Bytes;
use evenkeel_authentication::key::SERVICE;
use evenkeel_authentication::{RequestHead, claimed_region};
use evenkeel_client_core::{Client, RequestTimes};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_policy::{Network, Origin, Routers};
use evenkeel_process::origin::{BrowserRule, ForeignPage, WebOrigin};
use hyper::{Method, StatusCode, Version};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What all requests of a worker share.
pub struct Frontend {
    pub client: Client,
    /// Region in ARNs, where neither the cluster nor the request names one.
    pub region: String,
    pub scope: KnownScope,
    /// Settings that may change while the router runs.
    pub live: Arc<LiveSettings>,
    pub health: Arc<Health>,
    pub access: Access,
    pub admission: Admission,
    pub resources: Rc<Resources>,
    pub throughput: Throughput,
    pub counts: Counts,
    pub ids: RefCell<RequestIds>,
    pub tracer: TraceSampler,
    pub slow: SlowRequests,
    pub date: Date,
    pub archive: Option<Archive>,
    pub audit: Audit,
    pub issuers: Issuers,
    /// See [`BrowserRule::origins`].
    pub allowed_origins: Option<Vec<WebOrigin>>,
    pub trusted_proxies: Vec<Network>,
    pub for_policies: Routers,
    pub injector: Option<Arc<Injector>>,
    pub is_secure: bool,
}

struct Request<'a> {
    head: &'a Head<'a>,
    id: RequestId,
    began: Instant,
    attempts: Attempts,
    origin: Origin,
    traced: Option<TracedRequest>,
}

impl Handler for Frontend {
    async fn answer(
        &self,
        head: &Head<'_>,
        content: Content,
        peer: &Peer,
        scratch: &mut Scratch,
    ) -> Response {
        let began = Instant::now();
        let id = self.ids.borrow_mut().next();
        let traced = (head.method == Method::POST).then(|| self.tracer.begin(head, &id, began)).flatten();
        let origin = self.origin(head, peer);
        let request = Request { head, id, began, attempts: Attempts::of(head), origin, traced };
        let has_host = has_one_host(head);
        let has_origin = head.has("origin");
        // Browsers send no POST without an origin.
        let is_allowed = !has_origin && head.method == Method::POST || self.check_page(head).is_ok();
        let mut response = match (head.method, content_type(head)) {
            _ if !has_host => self.bad_host(began, &id),
            _ if !is_allowed => self.foreign_page(has_origin, &content, began, &id),
            (&Method::POST, Some(content_type)) => {
                self.operation(&request, content, content_type, peer, scratch).await
            }
            (&Method::POST | &Method::GET, _) if sts::is_request(head) => {
                Box::pin(self.sts(&request, content, peer)).await
            }
            (&Method::GET | &Method::HEAD, _) => {
                health(head, head.uri.path() == "/livez" || self.health.check(began), &id)
            }
            (&Method::OPTIONS, _) => preflight(head),
            _ => self.unsupported(began, &id),
        };
        response.closes |= head.version < Version::HTTP_2 && (!has_host || self.health.is_draining());
        if let Some(traced) = request.traced {
            traced.trace.note(format_args!("answered with status {}", response.status.as_u16()));
            self.tracer.keep(&self.client, traced);
        }
        response.date = Some(self.date.text(*response.ready_at.get_or_insert_with(Instant::now)));
        response.allows_origins |= is_allowed && has_origin;
        response
    }

    fn counts(&self) -> &Counts {
        &self.counts
    }
}

impl Frontend {
    async fn operation(
        &self,
        request: &Request<'_>,
        content: Content,
        content_type: &'static str,
        peer: &Peer,
        scratch: &mut Scratch,
    ) -> Response {
        let &Request { head, ref id, began, attempts, .. } = request;
        let operation = Operation::from_target(head.text("x-amz-target"));
        let counted = operation.as_ref().ok().copied();
        let may_repeat_a_write = || {
            (attempts.is_repeated() || Invocation::of(head, attempts).is_some_and(|call| call.may_be_retry()))
                && !counted.is_some_and(Operation::is_read_only)
        };
        let (body, received, body_wait) = match content {
            Content::Complete(body) => (body, began, Duration::ZERO),
            Content::Streaming(body) => match self.read_body(head, body, peer).await {
                Ok(body) => (body.bytes, Instant::now(), body.waited),
                Err(error) => {
                    let answer =
                        ApiResponse::from(if may_repeat_a_write() { of_retry(error) } else { error });
                    self.counts.answered(
                        counted,
                        answer.status,
                        Latency::of(began.elapsed()),
                        (0, answer.body.len()),
                    );
                    // The body was not read to its end, so the connection cannot be used any longer.
                    return Response {
                        closes: true,
                        ..answer.into_response(&scratch.send, content_type, id)
                    };
                }
            },
        };
        let subject = RequestTarget::default();
        let in_flight = counted.and_then(|operation| {
            InFlight::begin(self.throughput.consumption(), &subject, operation, attempts, received)
        });
        let mut times = RequestTimes::default();
        let mut ticket =
            Ticket::new(&self.resources, received).with_body_wait(body_wait).with_account(&peer.account);
        let result = match operation {
            Ok(operation) => {
                let address = request.origin.address.map(|address| SocketAddr::new(address, 0));
                let audit = &self.audit;
                let progress = Default::default();
                let mut audited =
                    AuditedRequest { audit, operation, head, id, address, target: &subject, progress };
                let result;
                ((result, ticket), times) = {
                    let running = pin!(self.run(&mut audited, request, &body, received, peer, scratch));
                    RequestTimes::collect(pin!(ticket.scope(|| peer.has_closed(), running))).await
                };
                audited.end(&body, result.as_ref().err()).await;
                match result {
                    Err(error) if may_repeat_a_write() => Err(of_retry(error)),
                    result => result,
                }
            }
            Err(unknown) => Err(unknown),
        };
        let error = result.as_ref().err().map(|error| error.kind);
        let answer = match result {
            Ok(answer) => answer,
            Err(error) => {
                if let Some(cause) = error.cause.as_ref().map(|cause| &*cause.text) {
                    tracing::debug!(request = %String::from_utf8_lossy(id), cause, "a request failed");
                }
                error_response(error).await
            }
        };
        let answer = ticket.charge_response(answer).await;
        let now = Instant::now();
        let bytes = (body.len(), scratch.send.body_or(&answer.body).len());
        let took = Latency::of(now - began);
        self.counts.answered(counted, answer.status, took, bytes);
        // A traced request has a fuller record under the same id.
        if let Some(operation) =
            counted.filter(|_| self.slow.is_slow(now - received) && request.traced.is_none())
            && let Some(table) = subject.first_table()
        {
            let status = answer.status;
            let took = now - received;
            self.slow.retain(
                &self.client,
                &Answered { head, id, operation, table: &table, status, took },
                times,
            );
        }
        // Dropping it counts a failure: the client timed out.
        if let Some(in_flight) = in_flight
            && !(in_flight.is_late(now) && peer.has_closed())
        {
            // Availability excludes the time that the client took to send the body.
            let took = if received == began { took } else { Latency::of(now - received) };
            in_flight.end(RequestOutcome::of(answer.status, error), took);
        }
        Response { ready_at: Some(now), ..answer.into_response(&scratch.send, content_type, id) }
    }

    async fn run(
        &self,
        audited: &mut AuditedRequest<'_>,
        request: &Request<'_>,
        body: &Bytes,
        received: Instant,
        peer: &Peer,
        scratch: &mut Scratch,
    ) -> Result<ApiResponse, ApiError> {
        let operation = audited.operation;
        let subject = audited.target;
        let head = request.head;
        let traced = request.traced.as_ref();
        let client = traced.map(|TracedRequest { trace, .. }| {
            trace.note(format_args!("{} has arrived, {} bytes", operation.name(), body.len()));
            self.client.traced(trace.clone())
        });
        // Under overload, a rejection must not pay for hashing the body.
        let costly = self.admission.classify(operation, body, || self.admission.now_us())?;
        let caller = self
            .access
            .check(&self.client, SERVICE, head, body, request.origin, self.date.second(received))
            .await?;
        if let Some(request) = traced {
            request.pass();
        }
        if let Some(fault) = self.injector.as_ref().and_then(|injector| injector.draw(operation)) {
            fault.check_request(operation)?;
            subject.injected.set(Some(fault));
        }
        let decoded = decoded(head, body, &self.resources.memory.decompressed).await?;
        let body = decoded.as_ref().unwrap_or(body);
        let costly = match decoded {
            Some(_) => self.admission.classify(operation, body, || self.admission.now_us())?,
            None => costly,
        };
        let running = pin!(async {
            if let Some(traced) = traced {
                traced.trace.note("admitted");
            }
            ticket::begin_operation(operation.is_read_only());
            let known = self.scope.get(&self.client);
            let signed = claimed_region(head);
            let region = known.addressed(signed.as_deref(), &self.region);
            let client = audited.begin(&caller, body, client.as_ref().unwrap_or(&self.client)).or(client);
            scope::check_signature(&known, operation, region)?;
            let call = Call {
                operation,
                began: request.began,
                client: client.as_ref().unwrap_or(&self.client),
                throughput: &self.throughput,
                caller: &caller,
                region,
                host: host(head),
                body,
                invocation: Invocation::of(head, request.attempts),
                accept_without_effect: self.live.accepts_without_effect(),
                consistent_index_reads: self.live.consistent_index_reads(),
                router: Some(&self.for_policies),
                is_embedded: false,
                subject,
                archive: self.archive.as_ref(),
            };
            let result = operations::run(&call, scratch).await;
            // A failure of the cluster says nothing about the cost.
            if !result.as_ref().is_err_and(|error| error.status() >= 500) {
                let response_bytes =
                    result.as_ref().map_or_else(item_bytes_of, |response| response.body.len());
                self.admission.record(operation, body, ticket::cost(response_bytes));
            }
            result
        });
        let Some(costly) = costly else { return running.await };
        let is_stretched = self.client.is_stretched();
        Box::pin(self.admission.run(costly, (operation, body), is_stretched, || peer.has_closed(), running))
            .await
    }

    async fn read_body(
        &self,
        head: &Head<'_>,
        body: RequestBody,
        peer: &Peer,
    ) -> Result<ReceivedBody, ApiError> {
        read_body(head, body, &peer.account, &self.admission, &self.counts, &peer.received_bytes).await
    }

    fn origin(&self, head: &Head<'_>, peer: &Peer) -> Origin {
        let peer = peer.address.map(|address| address.ip());
        let client = peer.and_then(|peer| proxies::client_address(&self.trusted_proxies, peer, head));
        let hides_client = peer.is_some() && client.is_none();
        Origin { address: client.or(peer), hides_client, is_secure: Some(self.is_secure) }
    }

    async fn sts(&self, request: &Request<'_>, content: Content, peer: &Peer) -> Response {
        let &Request { head, ref id, began, .. } = request;
        let body = match content {
            Content::Complete(body) => Some(body),
            Content::Streaming(body) => match self.read_body(head, body, peer).await {
                Err(error) if error.kind == ErrorKind::ServiceUnavailable => return Response::unavailable(),
                received => received.ok().map(|body| body.bytes),
            },
        };
        let Some(body) = body.filter(|body| body.len() <= sts::BODY_BYTES_MAX) else {
            return Response { closes: true, ..self.unsupported(began, id) };
        };
        let call = StsCall {
            front: self,
            head,
            id,
            origin: request.origin,
            now_s: self.date.second(Instant::now()),
        };
        let Some(response) = call.respond(&body).await else { return self.unsupported(began, id) };
        self.counts.answered(
            None,
            response.status.as_u16(),
            Latency::of(began.elapsed()),
            (body.len(), response.body.len()),
        );
        response
    }

    fn bad_host(&self, began: Instant, id: &RequestId) -> Response {
        const BODY: &str = "a request must have exactly one Host header\n";
        let status = StatusCode::BAD_REQUEST;
        self.counts.answered(None, status.as_u16(), Latency::of(began.elapsed()), (0, BODY.len()));
        plain_text(status, BODY.into(), id)
    }

    fn check_page(&self, head: &Head<'_>) -> Result<(), ForeignPage> {
        let is_authenticated = self.live.is_enforced();
        let origins = self.allowed_origins.as_deref();
        // No GET returns a table's data.
        BrowserRule { is_authenticated, origins, is_probe: true }.check(|name| head.values(name))
    }

    fn foreign_page(&self, has_origin: bool, content: &Content, began: Instant, id: &RequestId) -> Response {
        let body = if has_origin {
            "this origin is not allowed; add it to http.allowed_origins, or use `evenkeel dev --allow-origin`\n"
        } else {
            "signatures are not enforced, so a browser must call the API as localhost or by its IP address\n"
        };
        let status = StatusCode::FORBIDDEN;
        self.counts.answered(None, status.as_u16(), Latency::of(began.elapsed()), (0, body.len()));
        // An unread body makes the connection unusable.
        Response { closes: matches!(content, Content::Streaming(_)), ..plain_text(status, body.into(), id) }
    }

    /// The response to an unsupported method or content type.
    fn unsupported(&self, began: Instant, id: &RequestId) -> Response {
        const BODY: &[u8] = b"<UnknownOperationException/>\n";
        let status = StatusCode::NOT_FOUND;
        self.counts.answered(None, status.as_u16(), Latency::of(began.elapsed()), (0, BODY.len()));
        Response::checked(status, Bytes::from_static(BODY), id)
    }
}

/// The response's content type, if the request's is supported.
fn content_type(head: &Head<'_>) -> Option<&'static str> {
    let media_type = head.text("content-type")?.split(';').next().unwrap_or_default().trim();
    [AMZ_JSON, JSON].into_iter().find(|known| known.eq_ignore_ascii_case(media_type))
}

fn host<'a>(head: &'a Head<'_>) -> &'a str {
    head.text("host").unwrap_or("evenkeel")
}

/// Applies RFC 9112, section 3.2. HTTP/1.0 needs no `Host`, and health checks often send none; HTTP/2 has `:authority`.
fn has_one_host(head: &Head<'_>) -> bool {
    match (head.values("host").count(), head.version) {
        (1, _) | (0, Version::HTTP_10) => true,
        (0, Version::HTTP_2) => head.uri.authority().is_some(),
        _ => false,
    }
}

/// The response to a health check. It is unauthenticated, so it omits the reason, which may name nodes.
pub fn health(head: &Head<'_>, is_ready: bool, id: &RequestId) -> Response {
    let (status, text): (_, Bytes) = match (is_ready, head.uri.path()) {
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".into()),
        (true, "/readyz") => (StatusCode::OK, "ready\n".into()),
        (true, _) => (StatusCode::OK, format!("healthy: {} ", host(head)).into()),
    };
    let length = text.len();
    let mut response = plain_text(status, text, id);
    if head.method == Method::HEAD {
        response.other_headers.push(("content-length", length.to_string().into()));
        response.body.clear();
    }
    response
}

fn plain_text(status: StatusCode, text: Bytes, id: &RequestId) -> Response {
    Response { content_type: Some("text/plain"), ..Response::checked(status, text, id) }
}

/// Grants a CORS preflight, cacheable for two days.
fn preflight(head: &Head<'_>) -> Response {
    let requested = |name, default: &[u8]| head.values(name).next().unwrap_or(default).to_vec();
    let other_headers = vec![
        ("access-control-allow-methods", requested("access-control-request-method", b"POST, GET, OPTIONS")),
        ("access-control-allow-headers", requested("access-control-request-headers", b"*")),
        ("access-control-max-age", b"172800".to_vec()),
    ];
    Response { other_headers, allows_origins: true, ..Response::default() }
}
