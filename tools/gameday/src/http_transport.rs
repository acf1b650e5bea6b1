//! HTTP requests through routers, with AWS SDK retry behaviour.

use crate::Random;
use crate::workload::{ClientKind, KEY, PADDING, Transport, padding};
use evenkeel_history::{Outcome, Request};
use evenkeel_http::{Answer, Connections, Endpoint, attempt_headers, is_throttled};
use evenkeel_load::history::{Failure, Mix, dynamodb_outcome, dynamodb_request, unanswered};
use evenkeel_model::backoff::Backoff;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Attempts per request, as in the AWS SDKs' standard mode. Their retry quota is not modelled, since only long outages
/// exhaust it.
const ATTEMPTS_MAX: u32 = 3;
/// Longest pause before the second attempt, as in the SDK for JavaScript. It doubles with each further one.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// An application with an AWS SDK.
pub struct HttpTransport {
    /// The routers, connected on first use.
    routers: Vec<Connections>,
    /// The one that gets the next attempt.
    next: usize,
    table: String,
    /// Timeout per attempt.
    max_wait: Duration,
    /// For pauses, and for ids of requests.
    random: Random,
}

impl HttpTransport {
    /// Creates an unconnected client that rotates attempts over one or more routers. Each client needs a distinct
    /// random sequence.
    pub fn new(
        routers: impl IntoIterator<Item = Endpoint>,
        table: &str,
        max_wait: Duration,
        random: Random,
    ) -> HttpTransport {
        let routers = routers.into_iter().map(|router| Connections::lazy(router, 1)).collect();
        HttpTransport { routers, next: 0, table: table.to_owned(), max_wait, random }
    }

    /// Makes one attempt of a request.
    async fn send(&mut self, operation: &str, id: &str, number: u32, body: &Value) -> Result<Answer, String> {
        let router = &self.routers[self.next];
        self.next = (self.next + 1) % self.routers.len();
        let headers = attempt_headers(id, number, ATTEMPTS_MAX);
        let answer = timeout(self.max_wait, router.send_with(operation, body.to_string(), &headers)).await;
        answer.map_err(|_| format!("none after {:?}", self.max_wait))?.map_err(|fault| fault.to_string())
    }
}

impl Transport for HttpTransport {
    const KIND: ClientKind = ClientKind::Router;
    const MIX: Mix = Mix { strong_reads: 3, increments: 2, conditional_puts: 3 };

    async fn ask(&mut self, key: &str, request: Request) -> Result<Outcome, Failure> {
        let (operation, mut body) = dynamodb_request(&self.table, KEY, json!({ KEY: { "S": key } }), request);
        if let Request::Put { value } | Request::PutIf { value, .. } = request {
            body["Item"][PADDING] = json!({ "S": padding(value) });
        }
        let id = format!("{:016x}{:016x}", self.random.bits(), self.random.bits());
        let (mut number, mut backoff) = (1, Backoff::new(PAUSE_MAX, 2 * PAUSE_MAX));
        loop {
            let result = match self.send(operation, &id, number, &body).await {
                Ok(answer) => http_outcome(request, answer.status, &String::from_utf8_lossy(&answer.body)),
                Err(reason) => Err(in_doubt(request, format!("no answer: {reason}"))),
            };
            if number == ATTEMPTS_MAX || !matches!(result, Err(Failure::Seen { .. })) {
                return result;
            }
            sleep(Duration::from_millis(self.random.below(backoff.next_delay().as_millis() as u64))).await;
            number += 1;
        }
    }
}

/// Classifies a response. Anything but a success, a failed condition or a retryable error is invalid.
fn http_outcome(request: Request, status: u16, text: &str) -> Result<Outcome, Failure> {
    let message = || format!("status {status}: {text}");
    let wrong = || Failure::Wrong(message());
    let json: Value = serde_json::from_str(text).map_err(|_| wrong())?;
    match (status, request) {
        (200, _) => dynamodb_outcome(request, &json).map_err(|_| wrong()),
        (400, Request::PutIf { .. }) if text.contains("ConditionalCheckFailedException") => {
            Ok(Outcome::ConditionFailed { found: None })
        }
        (500..600, _) => Err(in_doubt(request, message())),
        (400, _) if is_throttled(json["__type"].as_str().unwrap_or_default()) => {
            Err(in_doubt(request, message()))
        }
        _ => Err(wrong()),
    }
}

/// An attempt failed, but an earlier attempt of the write may have taken effect.
fn in_doubt(request: Request, error: String) -> Failure {
    Failure::Seen { outcome: unanswered(request), error }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_history::{Consistency, Image};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    const PUT: Request = Request::Put { value: 5 };
    const GET: Request = Request::Get { consistency: Consistency::Strong };

    #[test]
    fn http_responses_map_to_outcomes() {
        let saw = |image| Ok(Outcome::Ok { returned: Some(image) });
        assert_eq!(http_outcome(GET, 200, "{}"), saw(Image::Absent));
        assert_eq!(http_outcome(GET, 200, r#"{"Item":{"n":{"N":"7"}}}"#), saw(Image::Value(7)));
        let add = Request::Increment { by: 1 };
        assert_eq!(http_outcome(add, 200, r#"{"Attributes":{"n":{"N":"8"}}}"#), saw(Image::Value(8)));
        let failed = r#"{"__type":"com.amazonaws.dynamodb.v20120810#ConditionalCheckFailedException"}"#;
        let conditional = Request::PutIf { expected: Image::Absent, value: 1 };
        assert_eq!(http_outcome(conditional, 400, failed), Ok(Outcome::ConditionFailed { found: None }));
        for (status, text) in
            [(400, failed), (400, r#"{"__type":"x#ValidationException"}"#), (200, "no JSON")]
        {
            assert!(matches!(http_outcome(PUT, status, text), Err(Failure::Wrong(_))), "{status}: {text}");
        }
        let throttled = r#"{"__type":"x#ProvisionedThroughputExceededException"}"#;
        for (status, text) in [(503, r#"{"__type":"x"}"#), (500, "{}"), (400, throttled)] {
            let outcome = |request| match http_outcome(request, status, text) {
                Err(Failure::Seen { outcome, .. }) => outcome,
                other => panic!("{status}: {text}: {other:?}"),
            };
            assert_eq!((outcome(PUT), outcome(GET)), (Outcome::Unknown, Outcome::Failed));
        }
    }

    /// Serves these responses on one connection and returns the requests.
    async fn answer(listener: TcpListener, answers: &[(u16, &str)]) -> Vec<String> {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut requests = Vec::new();
        for (status, body) in answers {
            let mut request = Vec::new();
            while !request.ends_with(b"}") {
                assert!(stream.read_buf(&mut request).await.unwrap() > 0, "the client goes on");
            }
            requests.push(String::from_utf8(request).unwrap());
            let answer = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
        requests
    }

    #[tokio::test]
    async fn a_request_is_sent_three_times_under_one_id_before_its_user_sees_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let router = Endpoint::with_key(&address, None, None).unwrap();
        let mut client = HttpTransport::new([router], "chaos", Duration::from_secs(15), Random(5));
        let busy = (503, r#"{"__type":"x#ServiceUnavailableException"}"#);
        let answers = [busy, (400, r#"{"__type":"x#ThrottlingException"}"#), (200, "{}"), busy, busy, busy];
        let asking = async { [client.ask("a", PUT).await, client.ask("a", PUT).await] };
        let (requests, [first, second]) = tokio::join!(answer(listener, &answers), asking);
        assert_eq!(first, Ok(Outcome::Ok { returned: None }));
        assert!(matches!(second, Err(Failure::Seen { outcome: Outcome::Unknown, .. })), "{second:?}");
        let line = |request: &String, name: &str| {
            request
                .lines()
                .find(|line| line.starts_with(name))
                .unwrap_or_else(|| panic!("{request}"))
                .to_owned()
        };
        let ids: Vec<String> = requests.iter().map(|one| line(one, "amz-sdk-invocation-id")).collect();
        assert!(
            ids[..3].iter().all(|id| *id == ids[0]) && ids[3..].iter().all(|id| *id == ids[3]),
            "{ids:?}"
        );
        assert_ne!(ids[0], ids[3]);
        let attempts: Vec<String> = requests.iter().map(|one| line(one, "amz-sdk-request")).collect();
        assert!(attempts[0].contains("attempt=1") && attempts[5].contains("attempt=3"), "{attempts:?}");
    }
}
