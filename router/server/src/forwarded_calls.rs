//! Executes the calls that paired regions forward. One worker polls for them, and only while a pairing opts in.

use crate::audit::{AuditedRequest, Progress};
use crate::availability::RequestTarget;
use crate::frontend::Frontend;
use crate::head::Head;
use crate::invocation::Invocation;
use crate::operations::{Call, run_forwarded};
use crate::response::ApiResponse;
use bytes::Bytes;
use evenkeel_client_core::forwarded_calls::{CallOutcome, ForwardCall, finish, invocation_id, take};
use evenkeel_dynamodb::operation::Region;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_http_parser::Header;
use evenkeel_tasks::TaskSet;
use hyper::{Method, Uri, Version};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const CONCURRENT_CALLS_MAX: usize = 8;
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// Serves calls until the router stops.
pub async fn serve(front: Rc<Frontend>, stop: watch::Receiver<bool>) {
    let mut settings = front.client.watch_security();
    let mut running = TaskSet::default();
    while !*stop.borrow() {
        let pairings = settings.borrow_and_update().pairings().clone();
        let Some(region) = pairings.name().filter(|_| pairings.peers.values().any(|peer| peer.forwarding))
        else {
            if settings.changed().await.is_err() {
                break;
            }
            continue;
        };
        if running.len() >= CONCURRENT_CALLS_MAX {
            running.join_next().await;
        }
        match take(&front.client).await {
            Ok(Some(request)) => {
                running.spawn_local(respond(front.clone(), region.to_owned(), request));
            }
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(%error, "cannot poll for forwarded calls");
                tokio::time::sleep(ERROR_PAUSE).await;
            }
        }
    }
    running.detach_all();
}

async fn respond(front: Rc<Frontend>, region: String, request: ForwardCall) {
    let outcome = match execute(&front, &region, &request).await {
        Ok(response) => CallOutcome::Success(response.body.into()),
        Err(error) => CallOutcome::Failure(error.kind.name().to_owned(), error.message),
    };
    if let Err(error) = finish(&front.client, request.id, outcome).await {
        tracing::debug!(%error, "cannot report the outcome of a forwarded call");
    }
}

async fn execute(front: &Frontend, region: &str, request: &ForwardCall) -> Result<ApiResponse, ApiError> {
    let named = Operation::ALL.iter().copied().find(|operation| operation.name() == request.operation);
    let Some(operation) = named.filter(|operation| operation.region() == Region::Signed) else {
        return Err(ApiError::new(
            ErrorKind::AccessDenied,
            "This operation cannot be forwarded between regions",
        ));
    };
    let agent = format!("evenkeel-region/{}", request.region);
    let headers = [Header { name: "user-agent", value: agent.as_bytes() }];
    let head =
        &Head { method: &Method::POST, uri: &Uri::default(), version: Version::HTTP_11, headers: &headers };
    let id = front.ids.borrow_mut().next();
    let body = &Bytes::from(request.body.clone());
    let target = &RequestTarget::default();
    let progress = Progress::default();
    let mut audited =
        AuditedRequest { audit: &front.audit, operation, head, id: &id, address: None, target, progress };
    let result = async {
        let caller = front.access.forwarded_caller(&front.client, request.user.as_deref(), region).await?;
        let client = audited.begin(&caller, body, &front.client);
        let invocation = invocation_id(request);
        let call = Call {
            operation,
            began: Instant::now(),
            client: client.as_ref().unwrap_or(&front.client),
            throughput: &front.throughput,
            caller: &caller,
            region,
            host: "",
            body,
            invocation: Some(Invocation::forwarded(&invocation)),
            accept_without_effect: front.live.accepts_without_effect(),
            consistent_index_reads: false,
            router: Some(&front.for_policies),
            is_embedded: false,
            subject: target,
            archive: front.archive.as_ref(),
        };
        run_forwarded(&call, &request.region, &request.table).await
    }
    .await;
    audited.end(body, result.as_ref().err()).await;
    result
}
