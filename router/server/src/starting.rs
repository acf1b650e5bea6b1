//! A worker that has not reached the cluster yet: live, but not ready.

use crate::connection::{Content, Handler};
use crate::counts::Counts;
use crate::frontend::health;
use crate::head::Head;
use crate::request_id::RequestIds;
use crate::response::{AMZ_JSON, ApiResponse, Response};
use crate::scratch::Scratch;
use crate::stream::Peer;
use evenkeel_client_core::{Cause, Client, ClientConfig, Error};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use hyper::Method;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Retries until connected, and reports each failure.
///
/// # Errors
/// The configuration is wrong, or the nodes' release cannot work with this one.
pub async fn connect(config: &ClientConfig, report: impl Fn(String)) -> Result<Client, Error> {
    loop {
        match Client::connect(config.clone()).await {
            Err(error) if !is_permanent(&error) => report(format!("waiting for the cluster: {error}")),
            result => return result,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn is_permanent(error: &Error) -> bool {
    match error {
        Error::Seeds { seeds } => seeds.iter().all(|seed| seed.cause == Some(Cause::OtherCluster)),
        error => matches!(error, Error::Invalid { .. } | Error::Mismatch { .. }),
    }
}

/// Rejects requests at once, so that clients try another router.
#[derive(Default)]
pub struct Starting(Counts);

impl Handler for Starting {
    async fn answer(&self, head: &Head<'_>, _: Content, _: &Peer, scratch: &mut Scratch) -> Response {
        let id = RequestIds::new().next();
        let response = if head.method == Method::POST {
            let error = ApiError::new(ErrorKind::ServiceUnavailable, "The router is waiting for the cluster");
            ApiResponse::from(error).into_response(&scratch.send, AMZ_JSON, &id)
        } else {
            health(head, head.uri.path() == "/livez", &id)
        };
        Response { closes: head.version < hyper::Version::HTTP_2, ..response }
    }

    fn counts(&self) -> &Counts {
        &self.0
    }
}
