//! Webhook notifications in Alertmanager's widely supported format.
//!
//! Receivers keep one incident per `groupKey`, and a message gives the state of its whole group. No canary knows the
//! alerts of all machines, so each alert is its own group, as with Alertmanager's `group_by: ['...']`.

use super::evaluate::{AlarmKey, Labels};
use super::notifications::Notification;
use crate::config::AlarmsSection;
use crate::counters::Counters;
use crate::web;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use evenkeel_http::{FetchOptions, REDACTED, redact_url, url_credentials};
use evenkeel_model::backoff::Backoff;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::text::date::rfc3339;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use http::{Request, StatusCode};
use http_body_util::Full;
use serde::Serialize;
use serde_json::json;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;
use xxhash_rust::xxh3::Xxh3;

const WAITING_MAX: usize = 1000;
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Initial retry backoff, doubled after each failure.
pub const PAUSE: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Attempts per message. They span an hour, after which the notification is repeated anyway.
const ATTEMPTS_MAX: usize = 64;
/// Advice for a receiver that is not found.
const OTHER_URL: &str = "`alarms.webhook` must be the URL of the alarm receiver";
/// Alertmanager's end time for a firing alert.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// The sender and context of a notification.
#[derive(Clone, Debug, Default)]
pub struct Sender {
    /// The canary, and its zone.
    pub seen_from: String,
    pub cluster: Option<String>,
    /// Where the manual is.
    pub manual: Option<String>,
    /// The probable cause.
    pub cause: Option<String>,
}

/// An alert in a webhook message.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Alert {
    status: &'static str,
    labels: Labels,
    annotations: SortedMap<&'static str, String>,
    starts_at: String,
    ends_at: String,
    #[serde(rename = "generatorURL")]
    generator_url: &'static str,
    /// Identical across canaries, so that receivers can deduplicate.
    fingerprint: String,
    #[serde(skip)]
    is_repeated: bool,
    #[serde(skip)]
    resolution: Option<(AlarmKey, u64)>,
}

impl Alert {
    pub fn new(call: &Notification, sender: &Sender) -> Alert {
        let alarm = call.lasting.alarm;
        let mut labels = call.lasting.labels.clone();
        labels.insert("alertname".to_owned(), alarm.name.to_owned());
        labels.insert("severity".to_owned(), alarm.severity.name().to_owned());
        labels.extend(sender.cluster.clone().map(|cluster| ("cluster".to_owned(), cluster)));
        let manual = sender.manual.as_deref().unwrap_or("docs").trim_end_matches('/');
        let mut annotations = SortedMap::from([
            ("summary", call.summary()),
            ("description", alarm.remedy.to_owned()),
            ("runbook_url", format!("{manual}/{}", alarm.page)),
            ("seen_from", sender.seen_from.clone()),
        ]);
        annotations.extend(sender.cause.clone().map(|cause| ("cause", cause)));
        Alert {
            status: if call.until_s.is_some() { "resolved" } else { "firing" },
            fingerprint: fingerprint(&labels),
            labels,
            annotations,
            starts_at: rfc3339(call.lasting.since_s),
            ends_at: call.until_s.map_or_else(|| NEVER.to_owned(), rfc3339),
            generator_url: "",
            is_repeated: call.is_repeated,
            resolution: call.until_s.map(|until_s| (call.lasting.key(), until_s)),
        }
    }
}

pub(super) fn fingerprint(labels: &Labels) -> String {
    let mut hash = Xxh3::new();
    for text in labels.iter().flat_map(|(name, value)| [name, value]) {
        hash.update(text.as_bytes());
        // A separator that cannot occur in a label.
        hash.update(&[0xFF]);
    }
    format!("{:016x}", hash.digest())
}

/// Alerts that wait to be sent.
#[derive(Debug, Default)]
pub struct Outbox {
    waiting: RefCell<VecDeque<Alert>>,
    arrived: Notify,
    resolved: RefCell<Vec<(AlarmKey, u64)>>,
}

impl Outbox {
    /// Queues an alert. A full queue drops repeats first.
    pub fn put(&self, alert: Alert) {
        let mut waiting = self.waiting.borrow_mut();
        if waiting.len() >= WAITING_MAX {
            let repeated = waiting.iter().position(|alert| alert.is_repeated);
            waiting.remove(repeated.unwrap_or(0));
        }
        waiting.push_back(alert);
        self.arrived.notify_one();
    }

    /// Takes the delivered resolutions, with their end times.
    pub fn take_resolved(&self) -> Vec<(AlarmKey, u64)> {
        self.resolved.take()
    }

    /// Delivers alerts as they are queued; see [`Outbox::send_waiting`].
    pub async fn deliver(
        &self,
        settings: impl Fn() -> AlarmsSection,
        pause: Duration,
        numbers: &RefCell<Counters>,
    ) {
        loop {
            self.send_waiting(&settings, pause, numbers).await;
            self.arrived.notified().await;
        }
    }

    /// Sends queued alerts using the current configuration. `pause` is the initial backoff. Undeliverable alerts are
    /// counted and dropped, so later ones proceed.
    pub async fn send_waiting(
        &self,
        settings: impl Fn() -> AlarmsSection,
        pause: Duration,
        numbers: &RefCell<Counters>,
    ) {
        loop {
            // It stays queued while in flight, so that shutdown can still send it.
            let Some(alert) = self.waiting.borrow().front().cloned() else { return };
            let result = send_retrying(&message(&alert), &settings, pause).await;
            if self.waiting.borrow().front() == Some(&alert) {
                self.waiting.borrow_mut().pop_front();
            }
            match result {
                Ok(()) => self.resolved.borrow_mut().extend(alert.resolution),
                Err(reason) => {
                    tracing::error!("the webhook rejected {}: {reason}", alert.labels["alertname"]);
                    numbers.borrow_mut().alarms_lost(1);
                }
            }
        }
    }
}

/// Sends a message, with retries.
///
/// # Errors
/// The reason for giving up.
async fn send_retrying(
    text: &Bytes,
    settings: impl Fn() -> AlarmsSection,
    pause: Duration,
) -> Result<(), String> {
    let mut backoff = Backoff::new(pause, BACKOFF_MAX);
    for _ in 1..ATTEMPTS_MAX {
        match send(text, &settings()).await {
            Ok(()) => return Ok(()),
            Err(SendError { reason, is_final: true }) => return Err(reason),
            Err(SendError { reason, .. }) => {
                tracing::warn!("cannot deliver alarms to the webhook; will retry: {reason}")
            }
        }
        sleep(backoff.next_delay()).await;
    }
    send(text, &settings()).await.map_err(|refusal| refusal.reason)
}

/// An alert as a message of version 4.
fn message(alert: &Alert) -> Bytes {
    let labels: Vec<String> =
        alert.labels.iter().map(|(name, value)| format!("{name}={}", json!(value))).collect();
    let text = json!({
        "version": "4",
        "groupKey": format!("{{}}:{{{}}}", labels.join(", ")),
        "truncatedAlerts": 0,
        "status": alert.status,
        "receiver": "evenkeel",
        "groupLabels": alert.labels,
        "commonLabels": alert.labels,
        "commonAnnotations": alert.annotations,
        "externalURL": "",
        "alerts": [alert],
    });
    Bytes::from(text.to_string())
}

#[derive(Debug)]
struct SendError {
    reason: String,
    /// Whether the failure is permanent.
    is_final: bool,
}

impl From<String> for SendError {
    fn from(reason: String) -> SendError {
        SendError { reason, is_final: false }
    }
}

impl SendError {
    fn new(status: StatusCode, said: &[u8]) -> SendError {
        let advice = match status {
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => None,
            _ if status.is_server_error() => None,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Some(
                "`alarms.webhook_token_file` must name a file with the receiver's bearer token, or \
                 `alarms.webhook` must include its user name and password",
            ),
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::GONE => Some(OTHER_URL),
            _ if status.is_redirection() => Some(OTHER_URL),
            _ => Some("the receiver must accept Alertmanager's webhook format, version 4"),
        };
        let refusal = web::refusal(status, said);
        match advice {
            None => SendError::from(refusal),
            Some(advice) => SendError { reason: format!("{refusal}; {advice}"), is_final: true },
        }
    }
}

/// Sends a message to the webhook, if there is still one.
async fn send(text: &Bytes, settings: &AlarmsSection) -> Result<(), SendError> {
    let Some(url) = &settings.webhook else { return Ok(()) };
    let options = FetchOptions { allows_plain_http: settings.allows_plain_http(), server_name: None };
    let mut request = Request::post(url).extension(options).header(CONTENT_TYPE, "application/json");
    if let Some(file) = &settings.webhook_token_file {
        let token = std::fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
        let mut token = HeaderValue::from_str(&format!("Bearer {}", token.trim()))
            .map_err(|_| format!("{} holds no token", file.display()))?;
        token.set_sensitive(true);
        request = request.header(AUTHORIZATION, token);
    }
    let request = request.body(Full::new(text.clone())).map_err(|error| error.to_string())?;
    match web::ask(request, SEND_TIMEOUT).await? {
        (status, _) if status.is_success() => Ok(()),
        (status, said) => Err(SendError::new(status, without_credentials(&said, url).as_bytes())),
    }
}

/// An error response, which may echo the request, without the credentials of `url`.
fn without_credentials(body: &[u8], url: &str) -> String {
    let mut text = String::from_utf8_lossy(body).into_owned();
    if let Some(credentials) = url.parse().ok().as_ref().and_then(url_credentials) {
        text = text.replace(&BASE64.encode(&credentials), REDACTED);
        for part in String::from_utf8_lossy(&credentials).rsplit(':').filter(|part| !part.is_empty()) {
            text = text.replace(part, REDACTED);
        }
    }
    redact_url(&text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarms::ALARMS;
    use crate::metric_table::ALARMS_LOST;
    use crate::testing;
    use serde_json::Value;
    use std::future::pending;
    use tokio::net::TcpListener;
    use tokio::select;

    fn call(instance: &str, until_s: Option<u64>, is_repeated: bool) -> Notification {
        let lasting = testing::firing("EvenkeelDown", instance, 1_800_000_123);
        Notification { lasting, until_s, is_repeated }
    }

    fn sender(seen_from: &str) -> Sender {
        Sender { seen_from: seen_from.to_owned(), cluster: Some("c1".to_owned()), ..Sender::default() }
    }

    #[test]
    fn an_alert_is_what_alertmanager_would_send() {
        let manual = Some("https://manual.example/".to_owned());
        let cause = Some("a game day goes on".to_owned());
        let begun = Alert::new(&call("db1", None, false), &Sender { manual, cause, ..sender("db2, zone b") });
        let expected = json!({
            "status": "firing",
            "labels": { "alertname": "EvenkeelDown", "cluster": "c1", "instance": "db1", "severity": "critical" },
            "annotations": {
                "cause": "a game day goes on",
                "description": ALARMS[0].remedy,
                "runbook_url": "https://manual.example/operations.md#replace-a-lost-machine",
                "seen_from": "db2, zone b",
                "summary": "db1 is unreachable",
            },
            "startsAt": "2027-01-15T08:02:03Z",
            "endsAt": NEVER,
            "generatorURL": "",
            "fingerprint": begun.fingerprint,
        });
        assert_eq!(serde_json::to_value(&begun).unwrap(), expected);
        let ended = Alert::new(&call("db1", Some(1_800_000_200), false), &sender("db3"));
        assert_eq!((ended.status, &*ended.ends_at), ("resolved", "2027-01-15T08:03:20Z"));
        assert_eq!(ended.fingerprint, begun.fingerprint, "whoever tells it");
        assert_ne!(Alert::new(&call("db2", None, false), &sender("db2")).fingerprint, begun.fingerprint);
    }

    #[test]
    fn a_full_outbox_drops_the_oldest_repeat_first() {
        let outbox = Outbox::default();
        let put = |number: usize, is_repeated| {
            outbox.put(Alert::new(&call(&number.to_string(), None, is_repeated), &Sender::default()));
        };
        (0..WAITING_MAX).for_each(|number| put(number, number == 7 || number == 9));
        (0..3).for_each(|_| put(5000, false));
        let taken = outbox.waiting.take();
        let instances: Vec<&str> = taken.iter().map(|alert| &*alert.labels["instance"]).collect();
        assert_eq!(instances[..8], ["1", "2", "3", "4", "5", "6", "8", "10"]);
        assert_eq!(taken.len(), WAITING_MAX);
    }

    /// Responds to the next request with `status`. Returns its headers and JSON body.
    async fn receive(listener: &TcpListener, status: u16) -> (String, Value) {
        let (mut stream, _) = listener.accept().await.unwrap();
        let request = testing::request(&mut stream).await;
        testing::answer(&mut stream, status, "").await;
        request
    }

    /// A message's alerts, in order.
    fn alerts_of(message: &Value) -> Vec<String> {
        let alerts = message["alerts"].as_array().unwrap().iter();
        alerts.map(|alert| format!("{} {}", alert["labels"]["instance"], alert["status"])).collect()
    }

    #[tokio::test]
    async fn rejected_alerts_are_retried_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let token = directory.path().join("token");
        std::fs::write(&token, "sesame\n").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let webhook = format!("http://{}/hook?team=1", listener.local_addr().unwrap());
        let settings = AlarmsSection {
            webhook: Some(webhook),
            webhook_token_file: Some(token),
            ..AlarmsSection::default()
        };
        let outbox = Outbox::default();
        for (instance, until_s) in [("db1", None), ("db2", None), ("db1", Some(1_800_000_200))] {
            outbox.put(Alert::new(&call(instance, until_s, false), &sender("db3")));
        }
        let received = async {
            let refused = [receive(&listener, 503).await, receive(&listener, 500).await];
            let taken = receive(&listener, 200).await;
            assert_eq!(refused, [taken.clone(), taken.clone()]);
            (taken, receive(&listener, 204).await.1, receive(&listener, 200).await.1)
        };
        let numbers = RefCell::new(Counters::new());
        let ((head, first), second, third) = select! {
            received = received => received,
            () = outbox.deliver(|| settings.clone(), Duration::ZERO, &numbers) => pending().await,
        };
        assert!(head.starts_with("POST /hook?team=1 HTTP/1.1") && head.contains("Bearer sesame"), "{head}");
        assert_eq!([&first, &second, &third].map(alerts_of), [[BEGINS], ["\"db2\" \"firing\""], [ENDS]]);
        assert_eq!([&first["status"], &third["status"]], ["firing", "resolved"]);
        let key = r#"{}:{alertname="EvenkeelDown", cluster="c1", instance="db1", severity="critical"}"#;
        assert_eq!([&first["groupKey"], &third["groupKey"]], [key, key]);
        assert_ne!(second["groupKey"], key, "the incident of db2 stays open");
        assert_eq!([&first["groupLabels"], &first["commonLabels"]], [&first["alerts"][0]["labels"]; 2]);
        assert_eq!(first["commonAnnotations"]["summary"], "db1 is unreachable");
    }

    #[tokio::test]
    async fn url_credentials_are_sent_and_stay_out_of_errors() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let webhook = Some(format!("http://ann:open%2Fsesame@{}?a=1", listener.local_addr().unwrap()));
        let settings = AlarmsSection { webhook, ..AlarmsSection::default() };
        let (encoded, body) = (BASE64.encode("ann:open/sesame"), Bytes::from("{}"));
        let echo = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let (head, _) = testing::request(&mut stream).await;
            testing::answer(&mut stream, 401, &format!("{encoded} is open/sesame")).await;
            head
        };
        let (head, result) = tokio::join!(echo, send(&body, &settings));
        assert!(head.starts_with("POST /?a=1 ") && !head.contains("sesame"), "{head}");
        assert!(head.contains(&format!("authorization: Basic {encoded}")), "{head}");
        assert!(result.unwrap_err().reason.contains(": REDACTED is REDACTED;"));
    }

    /// Sends alternating firing and resolved alerts to a receiver that responds with `statuses`. Returns each request's
    /// content and the number of lost alerts.
    async fn sent(count: usize, statuses: impl Iterator<Item = u16>) -> (Vec<String>, f64) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let webhook = Some(format!("http://{}/hook", listener.local_addr().unwrap()));
        let settings = AlarmsSection { webhook, ..AlarmsSection::default() };
        let (outbox, numbers) = (Outbox::default(), RefCell::new(Counters::new()));
        for until_s in [None, Some(1_800_000_200)].into_iter().cycle().take(count) {
            outbox.put(Alert::new(&call("db1", until_s, false), &sender("db3")));
        }
        let receiving = async {
            let mut received = Vec::new();
            for status in statuses {
                received.extend(alerts_of(&receive(&listener, status).await.1));
            }
            received
        };
        let received = select! {
            received = receiving => received,
            () = outbox.deliver(|| settings.clone(), Duration::ZERO, &numbers) => pending().await,
        };
        let lost = numbers.borrow().samples("db3").sum(ALARMS_LOST.name, &[]);
        (received, lost)
    }

    const BEGINS: &str = "\"db1\" \"firing\"";
    const ENDS: &str = "\"db1\" \"resolved\"";

    #[tokio::test]
    async fn a_permanent_failure_does_not_block_later_alerts() {
        let (received, lost) = sent(5, [401, 404, 302, 400, 200].into_iter()).await;
        assert_eq!(received, [BEGINS, ENDS, BEGINS, ENDS, BEGINS]);
        assert_eq!(lost, 4.0);
    }

    #[tokio::test]
    async fn transient_failures_are_retried_for_an_hour() {
        let refused = [500, 503, 429, 408].into_iter().cycle().take(ATTEMPTS_MAX);
        let (received, lost) = sent(2, refused.chain([200])).await;
        let (again, last) = received.split_at(ATTEMPTS_MAX);
        assert!(again.iter().all(|alerts_of| alerts_of == BEGINS), "{again:?}");
        assert_eq!(last, [ENDS]);
        assert_eq!(lost, 1.0);
        let pauses =
            (1..ATTEMPTS_MAX).scan(Backoff::new(PAUSE, BACKOFF_MAX), |backoff, _| Some(backoff.next_delay()));
        assert_eq!(pauses.sum::<Duration>().as_secs() / 60, 58);
    }

    #[test]
    fn a_permanent_failure_includes_advice() {
        let cases = [
            (401, "status 401 Unauthorized: no token; `alarms.webhook_token_file` must name"),
            (301, "status 301 Moved Permanently: no token; `alarms.webhook` must be the URL"),
            (404, "status 404 Not Found: no token; `alarms.webhook` must be the URL"),
            (422, "status 422 Unprocessable Entity: no token; the receiver must accept"),
        ];
        for (status, expected) in cases {
            let refusal = SendError::new(StatusCode::from_u16(status).unwrap(), b"no \ntoken");
            assert!(refusal.is_final && refusal.reason.contains(expected), "{refusal:?}");
        }
        let busy = SendError::new(StatusCode::SERVICE_UNAVAILABLE, b"");
        assert_eq!((&*busy.reason, busy.is_final), ("HTTP status 503 Service Unavailable", false));
    }
}
