//! Delivery of one batch to a handler: Lambda's event format, partial failures, retries and the dead-letter file.

use super::monitor::Monitor;
use crate::api::text;
use crate::api::transport::{self, parse_url};
use crate::error::{Error, Result};
use crate::pacing::Retrier;
use crate::reader::{created_ms, sequence_number};
use evenkeel_http::plain_http::PlainUse;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use reqwest::{Client, StatusCode, Url};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMED_OUT: &str = "Task timed out after";
/// Lambda's limit.
const RESPONSE_BYTES_MAX: usize = 6 << 20;
const PLAIN: PlainUse = PlainUse {
    what: "the handler's credentials would be sent to",
    remedy: "use an https:// URL",
    choice: None,
};

#[derive(clap::Args)]
pub struct HandlerArguments {
    /// URL of the handler.
    #[arg(long, value_name = "URL", value_parser = parse_url)]
    to: Url,
    /// Header to send to the handler; may be repeated.
    #[arg(long, value_name = "NAME:VALUE", value_parser = parse_header)]
    header: Vec<(HeaderName, HeaderValue)>,
    /// CA certificates of the handler [default: the system's].
    #[arg(long, value_name = "FILE")]
    to_ca: Option<PathBuf>,
    /// Time limit of the handler per event.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = evenkeel_model::text::duration::parse)]
    timeout: Duration,
    /// Append records that keep failing to this file, and continue. By default they are retried indefinitely.
    #[arg(long, value_name = "FILE")]
    dead_letter: Option<PathBuf>,
    /// Retries of a record before it goes to the dead-letter file.
    #[arg(long, value_name = "N", default_value_t = 5, requires = "dead_letter")]
    retries: u32,
}

impl HandlerArguments {
    /// The URL without secrets. URLs that differ in their query get different names.
    pub fn name(&self) -> String {
        let query =
            self.to.query().map(|query| format!("?{:x}", xxhash_rust::xxh3::xxh3_64(query.as_bytes())));
        format!("{}{}{}", self.to.origin().ascii_serialization(), self.to.path(), query.unwrap_or_default())
    }
}

#[derive(Debug, PartialEq)]
enum Failure {
    /// The handler did not get the records, so they are not at fault.
    Unavailable(String),
    /// Any of the records may be at fault.
    Batch(String),
    /// The handler processed the records before this index.
    Record(usize),
}

pub struct Handler<'a> {
    arguments: &'a HandlerArguments,
    monitor: &'a Monitor,
    http: Client,
}

impl<'a> Handler<'a> {
    pub fn new(arguments: &'a HandlerArguments, monitor: &'a Monitor) -> Result<Handler<'a>> {
        let HandlerArguments { to, header, .. } = arguments;
        if to.scheme() == "http"
            && (to.authority().contains('@') || header.iter().any(|(name, _)| name == AUTHORIZATION))
        {
            let checked = PLAIN.check(to.host_str().unwrap_or_default(), false);
            checked.map_err(|error| Error::Precondition(error.to_string()))?;
        }
        if let Some(path) = &arguments.dead_letter {
            append(path, "").map_err(Error::file(path))?;
        }
        Ok(Handler {
            arguments,
            monitor,
            http: transport::client(&arguments.to, arguments.to_ca.as_deref(), arguments.timeout)?,
        })
    }

    /// Returns when each record is acknowledged or durable in the dead-letter file. Awaits `permitted` before each post.
    pub async fn deliver(&self, mut records: &[Value], permitted: impl AsyncFn()) -> Result {
        // `attempts` counts the failures of the first record.
        let (mut size, mut attempts, mut backoff) = (records.len(), 0, Retrier::default());
        while !records.is_empty() {
            size = size.min(records.len());
            let _pending = self.monitor.track(created_ms(&records[0]));
            permitted().await;
            let reason = match self.post(&records[..size]).await {
                Ok(()) => {
                    (records, size, attempts, backoff) = (&records[size..], size * 2, 0, Retrier::default());
                    continue;
                }
                Err(Failure::Unavailable(reason)) => reason,
                Err(Failure::Batch(reason)) => {
                    attempts += u32::from(size == 1);
                    size = size.div_ceil(2);
                    reason
                }
                Err(Failure::Record(index)) => {
                    if index > 0 {
                        (records, attempts, backoff) = (&records[index..], 0, Retrier::default());
                    }
                    attempts += 1;
                    "reported in batchItemFailures".to_owned()
                }
            };
            self.monitor.failures.increment(1);
            let number = sequence_number(&records[0]);
            if let Some(path) =
                self.arguments.dead_letter.as_ref().filter(|_| attempts > self.arguments.retries)
            {
                let event = json!({"Records": records[..1], "error": reason, "attempts": attempts});
                append(path, &format!("{event}\n")).map_err(Error::file(path))?;
                self.monitor.dead_letters.increment(1);
                tracing::warn!("record {number} failed: {reason}; moved it to {}", path.display());
                (records, attempts, backoff) = (&records[1..], 0, Retrier::default());
            } else {
                tracing::warn!("delivery from record {number} failed: {reason}; retrying");
                backoff.wait().await;
            }
        }
        Ok(())
    }

    async fn post(&self, records: &[Value]) -> std::result::Result<(), Failure> {
        let lost = |error: reqwest::Error| {
            let failure = if error.is_connect() { Failure::Unavailable } else { Failure::Batch };
            failure(transport::reason(error))
        };
        let request = self.http.post(self.arguments.to.clone()).header(CONTENT_TYPE, "application/json");
        let request = request.headers(self.arguments.header.iter().cloned().collect());
        let mut response =
            request.body(json!({"Records": records}).to_string()).send().await.map_err(lost)?;
        match response.status() {
            status @ StatusCode::TOO_MANY_REQUESTS => {
                return Err(Failure::Unavailable(format!("HTTP {status}")));
            }
            status if !status.is_success() => return Err(Failure::Batch(format!("HTTP {status}"))),
            _ if response.headers().contains_key("x-amz-function-error") => {
                return Err(Failure::Batch("the function raised an error".to_owned()));
            }
            _ => {}
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(lost)? {
            body.extend_from_slice(&chunk);
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(Failure::Batch("the response exceeds 6 MiB".to_owned()));
            }
        }
        check_response(&body, records)
    }
}

/// Interprets the body of a 2xx response. As in Lambda, a malformed failure report fails the whole batch.
fn check_response(body: &[u8], records: &[Value]) -> std::result::Result<(), Failure> {
    // Lambda's runtime interface emulator reports timeouts and exceptions with status 200.
    let timed_out = || Err(Failure::Batch("the function timed out".to_owned()));
    let body = String::from_utf8_lossy(body);
    let body = body.trim_start_matches('\u{FEFF}').trim_start();
    if !body.starts_with('{') {
        // A function's own result is JSON, and may quote items.
        return if body.contains(TIMED_OUT) && !body.starts_with(['[', '"']) { timed_out() } else { Ok(()) };
    }
    let body = evenkeel_json::with_items::<Value>(body.as_ref())
        .map_err(|error| Failure::Batch(format!("invalid JSON: {error}")))?;
    if text(&body["errorMessage"]).contains(TIMED_OUT) {
        return timed_out();
    }
    let has_details = body["errorMessage"].is_string() || body["stackTrace"].is_array();
    if let Some(kind) = body["errorType"].as_str().filter(|kind| has_details || kind.starts_with("Runtime."))
    {
        return Err(Failure::Batch(format!("the function raised {kind:?}")));
    }
    let index = |failure: &Value| {
        records.iter().position(|record| failure["itemIdentifier"] == sequence_number(record))
    };
    let indexes: Option<Vec<usize>> = match &body["batchItemFailures"] {
        Value::Null => return Ok(()),
        failures => failures.as_array().and_then(|failures| failures.iter().map(index).collect()),
    };
    let invalid = || Failure::Batch("batchItemFailures must list sequence numbers of the batch".to_owned());
    indexes.ok_or_else(invalid)?.into_iter().min().map_or(Ok(()), |index| Err(Failure::Record(index)))
}

/// Converts a GetRecords record to Lambda's format.
pub fn lambda_record(mut record: Value, arn: &str) -> Value {
    record["eventSourceARN"] = arn.into();
    if let Some(identity) = record.get_mut("userIdentity").filter(|identity| identity["Type"].is_string()) {
        *identity = json!({"type": identity["Type"], "principalId": identity["PrincipalId"]});
    }
    record
}

/// Appends durably. The file is opened each time, so that it can be rotated.
fn append(path: &Path, line: &str) -> io::Result<()> {
    let mut file = File::options().create(true).read(true).append(true).mode(0o600).open(path)?;
    let mut last = *b"\n";
    file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
    // A crash may have left an incomplete line.
    if last != *b"\n" {
        file.write_all(b"\n")?;
    }
    file.write_all(line.as_bytes())?;
    file.sync_data()?;
    File::open(path.with_file_name("."))?.sync_all()
}

fn parse_header(text: &str) -> std::result::Result<(HeaderName, HeaderValue), &'static str> {
    let header =
        text.split_once(':').and_then(|(name, value)| name.parse().ok().zip(value.trim().parse().ok()));
    header.ok_or("expected a header such as 'Authorization: Bearer TOKEN'")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::elements;
    use crate::mock;
    use evenkeel_process::MetricsRecorder;

    fn records() -> Vec<Value> {
        (0..5).map(|number| json!({"dynamodb": {"SequenceNumber": number.to_string()}})).collect()
    }

    #[test]
    fn responses_are_interpreted_as_in_lambda() {
        let check = |body: &str| check_response(body.as_bytes(), &records());
        for body in ["", "OK", "null", "{}", r#"{"batchItemFailures":[]}"#, r#"{"batchItemFailures":null}"#] {
            assert_eq!(check(body), Ok(()), "{body}");
        }
        for body in [
            "Task timed out after 3.00 seconds",
            r#"{"errorMessage":"2026-08-01T12:00:00Z 1f Task timed out after 3.00 seconds"}"#,
            r#"{"errorType":"java.lang.NullPointerException","stackTrace":[]}"#,
            "\u{FEFF}{\"errorType\":\"Runtime.ExitError\"}",
        ] {
            assert!(matches!(check(body), Err(Failure::Batch(_))), "{body}");
        }
        assert_eq!(check(r#"{"$serde_json::private::RawValue":{"S":"Task timed out after"}}"#), Ok(()));
        let report = |list: &str| format!(r#"{{"batchItemFailures":{list}}}"#);
        assert_eq!(
            check(&report(r#"[{"itemIdentifier":"3"},{"itemIdentifier":"1"}]"#)),
            Err(Failure::Record(1))
        );
        for list in
            ["[", "1", "[{}]", r#"[{"itemIdentifier":""}]"#, r#"[],"errorType":"E","errorMessage":"""#]
        {
            assert!(matches!(check(&report(list)), Err(Failure::Batch(_))), "{list}");
        }
    }

    #[tokio::test]
    async fn only_the_failing_record_goes_to_the_dead_letter_file() {
        let partial = r#"{"batchItemFailures":[{"itemIdentifier":"2"}]}"#;
        for (status, body, expected, failures) in
            [(200, partial, "01234 234 34", 2), (500, "", "01234 012 01 234 23 2 2 3 4", 6)]
        {
            let (sender, batches) = std::sync::mpsc::channel();
            let to = mock::serve(move |_, event| {
                let batch: String = elements(&event["Records"]).iter().map(sequence_number).collect();
                sender.send(batch.clone()).unwrap();
                if batch.contains('2') { (status, body.to_owned()) } else { (200, String::new()) }
            });
            let file = tempfile::NamedTempFile::new().unwrap();
            let (dead_letter, timeout) = (Some(file.path().to_owned()), Duration::from_secs(60));
            let arguments =
                HandlerArguments { to, header: Vec::new(), to_ca: None, timeout, dead_letter, retries: 1 };
            let recorder = MetricsRecorder::default();
            let monitor = metrics::with_local_recorder(&recorder, || Monitor::new("orders"));
            Handler::new(&arguments, &monitor).unwrap().deliver(&records(), async || ()).await.unwrap();
            assert_eq!(batches.try_iter().collect::<Vec<_>>().join(" "), expected);
            assert_eq!(serde_json::from_reader::<_, Value>(file).unwrap()["Records"], json!([records()[2]]));
            let page = recorder.render();
            for (name, count) in [("failures", failures), ("dead_letters", 1)] {
                let line = format!("evenkeel_forwarder_{name}_total{{table=\"orders\"}} {count}\n");
                assert!(page.contains(&line), "{page}");
            }
        }
    }
}
