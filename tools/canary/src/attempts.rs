//! SDK-style retries: three attempts, starting at the assigned router and moving to the next, as clients do with a
//! name's addresses.

use crate::probe::{Probe, is_partial};
use crate::routers::Router;
use evenkeel_http::{Answer, Fault, FaultKind, attempt_headers};
use http::HeaderMap;
use http::header::{HeaderName, HeaderValue};
use serde_json::Value;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// As many attempts as SDKs make in their standard mode.
const ATTEMPTS_MAX: u32 = 3;
/// Makes routers record a trace for `evenkeel trace`.
const TRACE: HeaderName = HeaderName::from_static("x-evenkeel-trace");
/// Errors about the access key, its permissions or the table, which mean that the canary's setup was changed.
const UNPREPARED: [&str; 6] = [
    "MissingAuthenticationTokenException",
    "UnrecognizedClientException",
    "InvalidSignatureException",
    "ExpiredTokenException",
    "AccessDeniedException",
    "ResourceNotFoundException",
];

/// Options for one operation.
#[derive(Clone, Debug)]
pub struct RetryOptions {
    /// The invocation id sent to routers.
    pub invocation: String,
    /// Whether to use new connections.
    pub is_new: bool,
    /// Whether to request a trace.
    pub is_traced: bool,
    /// Timeout per attempt.
    pub max_wait: Duration,
    /// Pause before the second attempt. It is twice as long before the third.
    pub pause: Duration,
}

#[derive(Debug, PartialEq)]
pub enum Outcome {
    Done(Value),
    /// The table's throughput limit was exceeded.
    Throttled,
    /// All attempts failed, or it was rejected.
    Lost,
    /// It was rejected because of missing setup.
    Unprepared,
}

/// An attempt that has ended.
#[derive(Clone, Debug, PartialEq)]
pub struct Attempt {
    /// The router used.
    pub router: SocketAddr,
    /// The error, if any. A rejection still counts as a response.
    pub fault: Option<String>,
    /// Whether the router has failed.
    pub is_failed: bool,
}

/// A classified response.
enum AttemptVerdict {
    Success(Value),
    /// A retryable failure.
    Failed(String),
    Throttled(String),
    Rejected(String),
    Unprepared(String),
}

/// Executes an operation, starting at the first router. Also returns its attempts.
pub async fn execute(
    probe: &Probe,
    routers: &[Rc<Router>],
    options: &RetryOptions,
) -> (Outcome, Vec<Attempt>) {
    let (mut attempts, mut outcome) = (Vec::new(), Outcome::Lost);
    for (number, router) in (1..=ATTEMPTS_MAX).zip(routers.iter().cycle()) {
        if number > 1 {
            sleep(options.pause * (number - 1)).await;
        }
        let mut headers = attempt_headers(&options.invocation, number, ATTEMPTS_MAX);
        if options.is_traced {
            headers.insert(TRACE, HeaderValue::from_static("1"));
        }
        let verdict = try_once(probe, router, &headers, options).await;
        let mut end = |fault: Option<String>, is_failed| {
            let fault = fault.map(|fault| format!("{}: {fault}", router.address));
            attempts.push(Attempt { router: router.address, fault, is_failed });
        };
        match verdict {
            AttemptVerdict::Success(answer) => {
                end(None, false);
                return (Outcome::Done(answer), attempts);
            }
            AttemptVerdict::Rejected(fault) => {
                end(Some(fault), false);
                return (Outcome::Lost, attempts);
            }
            AttemptVerdict::Unprepared(fault) => {
                end(Some(fault), false);
                return (Outcome::Unprepared, attempts);
            }
            AttemptVerdict::Throttled(fault) => {
                end(Some(fault), false);
                outcome = Outcome::Throttled;
            }
            AttemptVerdict::Failed(fault) => {
                end(Some(fault), true);
                outcome = Outcome::Lost;
            }
        }
    }
    (outcome, attempts)
}

async fn try_once(
    probe: &Probe,
    router: &Router,
    headers: &HeaderMap,
    options: &RetryOptions,
) -> AttemptVerdict {
    let (operation, body) = (probe.kind.operation(), probe.body.clone());
    let answering = router.send(options.is_new, operation, body, headers);
    match timeout(options.max_wait, answering).await {
        Ok(Ok(answer)) => read(answer),
        Ok(Err(fault)) => AttemptVerdict::Failed(describe(&fault, router.address)),
        Err(_) => AttemptVerdict::Failed(format!("no answer within {:?}", options.max_wait)),
    }
}

/// Describes a transport error without the router's address, which every report adds anyway.
fn describe(fault: &Fault, router: SocketAddr) -> String {
    match fault.message.strip_prefix(&format!("{router}: ")) {
        Some(reason) => reason.to_owned(),
        None => fault.to_string(),
    }
}

fn read(answer: Answer) -> AttemptVerdict {
    let status = answer.status;
    match answer.success() {
        // An unparsable body has no item, which the caller's check detects.
        Ok(body) => match serde_json::from_slice(&body).unwrap_or_default() {
            part if is_partial(&part) => {
                AttemptVerdict::Failed("a batch returned unprocessed items".to_owned())
            }
            whole => AttemptVerdict::Success(whole),
        },
        Err(fault) if status >= 500 => AttemptVerdict::Failed(fault.to_string()),
        Err(fault @ Fault { kind: FaultKind::Throttled, .. }) => AttemptVerdict::Throttled(fault.to_string()),
        Err(fault) if UNPREPARED.contains(&&*fault.code) => AttemptVerdict::Unprepared(fault.to_string()),
        Err(fault) => AttemptVerdict::Rejected(fault.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::{ExpectedItems, Kind};
    use crate::routers::{Names, Routers};
    use crate::testing;
    use std::time::Instant;
    use tokio::net::{TcpListener, TcpSocket};

    async fn router(address: SocketAddr) -> Vec<Rc<Router>> {
        let url = format!("http://{address}");
        let routers = Routers::new(Names::new(vec![url.parse().unwrap()], "none".into()).unwrap(), 1);
        routers.resolve().await;
        routers.known()
    }

    fn options(is_new: bool) -> RetryOptions {
        RetryOptions {
            invocation: "i-1".to_owned(),
            is_new,
            is_traced: false,
            max_wait: Duration::from_secs(30),
            pause: Duration::ZERO,
        }
    }

    fn probe() -> Probe {
        ExpectedItems::new("db1", 0, Instant::now()).next_probe(Kind::Put).unwrap()
    }

    /// Runs an operation against scripted responses. Also returns the request headers.
    async fn scripted(answers: &[(u16, &str)], is_new: bool) -> (Outcome, Vec<Attempt>, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let known = router(listener.local_addr().unwrap()).await;
        let (probe, options) = (probe(), options(is_new));
        let serving = async {
            let (mut requests, mut stream) = (Vec::new(), None);
            for (status, body) in answers {
                if is_new || stream.is_none() {
                    stream = Some(listener.accept().await.unwrap().0);
                }
                let stream = stream.as_mut().unwrap();
                requests.push(testing::request(stream).await.0);
                testing::answer(stream, *status, body).await;
            }
            requests
        };
        let ((outcome, attempts), requests) = tokio::join!(execute(&probe, &known, &options), serving);
        (outcome, attempts, requests)
    }

    #[tokio::test]
    async fn a_successful_retry_counts_as_one_operation() {
        let busy = r#"{"__type":"com.amazonaws.dynamodb#ServiceUnavailable","message":"busy"}"#;
        for is_new in [false, true] {
            let (outcome, attempts, requests) =
                scripted(&[(503, busy), (503, ""), (200, "{}")], is_new).await;
            assert_eq!(outcome, Outcome::Done(Value::Object(Default::default())));
            assert_eq!(
                attempts.iter().map(|attempt| attempt.is_failed).collect::<Vec<_>>(),
                [true, true, false]
            );
            let fault = attempts[0].fault.as_deref().unwrap();
            assert!(fault.ends_with(": ServiceUnavailable: busy"), "{fault}");
            for (number, request) in (1..).zip(&requests) {
                let has = |header: &str| request.lines().any(|line| line == header);
                assert!(has("amz-sdk-invocation-id: i-1"), "{request}");
                assert!(has(&format!("amz-sdk-request: attempt={number}; max=3")), "{request}");
            }
        }
    }

    #[tokio::test]
    async fn a_router_that_takes_no_connections_is_named_once() {
        // Reserve a port without listening on it.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let address = socket.local_addr().unwrap();
        let (outcome, attempts) = execute(&probe(), &router(address).await, &options(false)).await;
        assert_eq!((outcome, attempts.len()), (Outcome::Lost, 3));
        let fault = attempts[0].fault.as_deref().unwrap();
        assert!(fault.starts_with(&format!("{address}: Connection refused")), "{fault}");
    }

    #[tokio::test]
    async fn only_server_errors_are_retried() {
        let refusal = |name: &str| format!(r#"{{"__type":"com.amazonaws#{name}","message":"no"}}"#);
        let wrong = scripted(&[(400, &refusal("ValidationException"))], false).await;
        assert_eq!((wrong.0, wrong.1.len(), wrong.1[0].is_failed), (Outcome::Lost, 1, false));
        let unknown = scripted(&[(400, &refusal("UnrecognizedClientException"))], false).await;
        assert_eq!((unknown.0, unknown.1.len()), (Outcome::Unprepared, 1));
        let throttled = refusal("ThrottlingException");
        let throttled = scripted(&[(400, &throttled), (500, "{}"), (400, &throttled)], false).await;
        assert_eq!((throttled.0, throttled.1.len()), (Outcome::Throttled, 3));
        let undone = r#"{"UnprocessedItems":{"evenkeel-canary":[{}]}}"#;
        assert_eq!(scripted(&[(200, undone), (200, undone), (200, undone)], false).await.0, Outcome::Lost);
    }
}
