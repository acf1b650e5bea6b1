//! The operation handlers for use inside an application, without HTTP. The Python package runs on them, so that it
//! validates and responds exactly as a router does.
//!
//! Nodes authorize, throttle and audit these requests by the client's certificate, as for any native client.

use crate::RouterConfig;
use crate::archive::Archive;
use crate::availability::RequestTarget;
use crate::consumption::LabelledTables;
use crate::operations::{self, Call};
use crate::permissions::Caller;
use crate::scratch::Scratch;
use crate::throughput::Throughput;
use bytes::Bytes;
use evenkeel_client_core::{Client, FailoverError};
use evenkeel_dynamodb::operation::Class;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_policy::{Origin, Routers};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

/// The region in ARNs, if the cluster has none.
const REGION: &str = Routers::REGION_DEFAULT;

thread_local! {
    /// Handlers need these counters, but nothing reads them here. They are kept to save their set-up per request.
    static THROUGHPUT: Rc<Throughput> = Rc::new(Throughput::new(Arc::default(), LabelledTables::default()));
}

/// A request of the DynamoDB API. Operations that need the archive fail, unless they are run with one.
pub struct Request {
    operation: Operation,
    body: Bytes,
    consistent_index_reads: bool,
    accept_without_effect: bool,
    router: Option<Routers>,
}

#[derive(Debug)]
pub struct Failure {
    pub error: Box<ApiError>,
    is_read_only: bool,
}

impl Request {
    /// A request with a JSON body. With `consistent_index_reads`, a global index read waits for earlier writes.
    pub fn new(operation: Operation, body: Vec<u8>, consistent_index_reads: bool) -> Request {
        Request {
            operation,
            body: body.into(),
            consistent_index_reads,
            accept_without_effect: false,
            router: None,
        }
    }

    /// Accepts the data protection settings that a router with this configuration would.
    #[must_use]
    pub fn with_settings_of(self, config: &RouterConfig) -> Request {
        let router = Some(config.http.for_policies());
        Request { accept_without_effect: config.http.accept_without_effect, router, ..self }
    }

    /// Executes the request, and returns the response's JSON, which may be empty.
    ///
    /// # Errors
    /// Those of the operation.
    pub async fn run(&self, client: Client) -> Result<Bytes, Failure> {
        self.execute(client, None).await
    }

    /// Like [`Request::run`], with the archive of a router's configuration.
    ///
    /// # Errors
    /// Those of the operation, or the archive cannot be opened.
    pub async fn run_with_archive(&self, client: Client, config: &RouterConfig) -> Result<Bytes, Failure> {
        let (_running, stop) = tokio::sync::watch::channel(false);
        let archive = crate::process::archive(config, stop).map_err(|error| Failure {
            error: Box::new(ApiError::new(ErrorKind::ContinuousBackupsUnavailable, error.to_string())),
            is_read_only: true,
        })?;
        self.execute(client, archive.as_ref()).await
    }

    async fn execute(&self, client: Client, archive: Option<&Archive>) -> Result<Bytes, Failure> {
        let throughput = THROUGHPUT.with(Rc::clone);
        let forbidden = Cell::new(0);
        // Item requests return no ARNs, and must not wait for the catalogue. The others report its outage themselves.
        let scope = match self.operation.class() {
            Class::Manages | Class::ReadsSettings => client.scope().await.ok(),
            Class::ReadsItems | Class::WritesItems | Class::Statements | Class::SeeksStream => None,
        };
        let call = Call {
            operation: self.operation,
            began: Instant::now(),
            client: &client,
            throughput: &throughput,
            caller: &Caller {
                origin: Origin::default(),
                signer: None,
                is_enforced: true,
                forbidden: &forbidden,
            },
            region: scope.as_ref().map_or(REGION, |scope| scope.addressed(None, REGION)),
            host: "",
            body: &self.body,
            invocation: None,
            accept_without_effect: self.accept_without_effect,
            consistent_index_reads: self.consistent_index_reads,
            router: self.router.as_ref(),
            is_embedded: true,
            subject: &RequestTarget::default(),
            archive,
        };
        let mut scratch = Scratch::default();
        match operations::run(&call, &mut scratch).await {
            Ok(response) => Ok(scratch.send.into_body_or(response.body)),
            Err(error) => Err(Failure {
                error: Box::new(disclosed(error)),
                is_read_only: self.operation.is_read_only(),
            }),
        }
    }
}

/// A router hides the cause of a cluster's failure, and treats a denial of its certificate as its own fault. Here both
/// concern the application.
fn disclosed(mut error: ApiError) -> ApiError {
    if let Some(cause) = error.cause.take().filter(|_| error.status() >= 500) {
        if cause.is_denial {
            error.kind = ErrorKind::AccessDenied;
        }
        error.message = cause.text.into();
    }
    error
}

impl FailoverError for Failure {
    fn is_regional(&self) -> bool {
        self.error.status() >= 500
    }

    fn is_table_missing(&self) -> bool {
        self.error.kind == ErrorKind::ResourceNotFound
    }

    fn may_have_applied(&self) -> bool {
        !self.is_read_only && self.error.kind == ErrorKind::InternalServerError
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::api_error;
    use evenkeel_client_core::Cause;
    use evenkeel_client_core::Error;

    #[test]
    fn errors_show_their_cause_and_fail_over_like_those_of_the_client() {
        let message = || "why".to_owned();
        for (error, kind) in [
            (Error::Forbidden { cause: Cause::Forbidden, message: message() }, ErrorKind::AccessDenied),
            (Error::invalid(message()), ErrorKind::Validation),
            (Error::unavailable(message()), ErrorKind::ServiceUnavailable),
            (
                Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: message() },
                ErrorKind::InternalServerError,
            ),
        ] {
            let failure =
                Failure { error: Box::new(disclosed(api_error(error.clone()))), is_read_only: false };
            assert!(failure.error.kind == kind && failure.error.message.contains("why"), "{failure:?}");
            assert_eq!(failure.is_regional(), error.is_regional(), "{error}");
            assert_eq!(failure.may_have_applied(), error.may_have_applied(), "{error}");
        }
    }
}
