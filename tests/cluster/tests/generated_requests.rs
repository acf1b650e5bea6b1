//! No request ends a router, takes it beyond its memory, or gets a long error.
//!
//! The generator inflates the requests of `cases/`. `EVENKEEL_SEEDS=0..100` runs more seeds than the gate does.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use bytes::Bytes;
use evenkeel_cluster_tests::dev::{Dev, data_directory};
use evenkeel_cluster_tests::http::{Answer, Http, post};
use evenkeel_cluster_tests::router::Router;
use evenkeel_dynamodb::Operation;
use evenkeel_dynamodb::operation::Class;
use evenkeel_host::join::all;
use evenkeel_host::random::Random;
use evenkeel_model::limits::REQUEST_BODY_BYTES_MAX;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::Full;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;

const MEMORY_BYTES: u64 = 384 << 20;
const MESSAGE_BYTES_MAX: usize = 4096;
/// With a hundred cancellation reasons.
const ERROR_BYTES_MAX: usize = 64 * 1024;
const REQUESTS_PER_OPERATION: usize = 6;
const TABLE: &str = "generated";
/// With its feature `raw_value`, serde_json parses the string under this name as another document.
const RESERVED: &str = "$serde_json::private::RawValue";

struct CappedRouter {
    router: Router,
    _dev: Dev,
    _directory: tempfile::TempDir,
}

impl CappedRouter {
    async fn start() -> CappedRouter {
        let directory = data_directory();
        let dev = Dev::start(directory.path());
        let memory = MEMORY_BYTES.to_string();
        let settings = [("EVENKEEL__HTTP__MEMORY_BYTES", memory.as_str()), ("EVENKEEL__HTTP__WORKERS", "1")];
        let router = Router::start_with(directory.path(), &settings);
        router.http().await.create_table(TABLE, &[("pk", "S")]).await;
        CappedRouter { router, _dev: dev, _directory: directory }
    }

    /// Sends a request, and checks the limits.
    async fn send(&self, operation: &str, body: &str, is_compressed: bool) -> Answer {
        let context = format!("{operation} of {} bytes: {body:.500}", body.len());
        let mut request = post("/", self.router.address(), operation);
        let mut bytes = body.as_bytes().to_vec();
        if is_compressed {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&bytes).unwrap();
            bytes = encoder.finish().unwrap();
            request = request.header("content-encoding", "gzip");
        }
        let request = request.body(Full::new(Bytes::from(bytes))).unwrap();
        let mut http = Http::connect(self.router.address()).await.unwrap();
        let answer = http.request(request).await.unwrap_or_else(|error| panic!("{error}: {context}"));
        check_errors(&answer, &context);
        let peak_bytes = self.peak_bytes();
        assert!(peak_bytes <= MEMORY_BYTES, "the router took {} MiB: {context}", peak_bytes >> 20);
        answer
    }

    fn peak_bytes(&self) -> u64 {
        evenkeel_load::machine::proc_bytes(&format!("{}/status", self.router.child.id()), "VmHWM").unwrap()
    }
}

fn check_errors(answer: &Answer, context: &str) {
    if answer.body.is_empty() {
        return;
    }
    let mut response = answer.json();
    let statements = response["Responses"].as_array().into_iter().flatten().map(|entry| &entry["Error"]);
    let reasons = response["CancellationReasons"].as_array().into_iter().flatten();
    for error in statements.chain(reasons).chain([&response]) {
        let bytes = error["Message"].as_str().or(error["message"].as_str()).map_or(0, str::len);
        assert!(bytes <= MESSAGE_BYTES_MAX, "a message of {bytes} bytes: {context}");
    }
    // A failed condition can return its item.
    if !answer.status.is_success() && !answer.text().contains("\"Item\":") {
        let bytes = response.take().to_string().len();
        assert!(bytes <= ERROR_BYTES_MAX, "an error of {bytes} bytes: {context}");
    }
}

/// The requests of all cases, by operation.
fn samples() -> BTreeMap<String, Vec<Value>> {
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/cases")).unwrap();
    let mut paths = Vec::from_iter(folder.map(|entry| entry.unwrap().path()));
    paths.sort();
    let mut samples = BTreeMap::<_, Vec<_>>::new();
    for path in paths.iter().filter(|path| path.extension().is_some_and(|extension| extension == "json")) {
        for mut step in serde_json::from_slice::<Vec<Value>>(&std::fs::read(path).unwrap()).unwrap() {
            let request = step["with"].take();
            if let Some(operation) = step["call"].as_str() {
                samples.entry(operation.to_owned()).or_default().push(request);
            }
        }
    }
    samples
}

/// Directs a request to the table that exists, so that more than its parser runs.
fn redirect(request: &mut Value) {
    match request {
        Value::Object(members) => {
            for (name, value) in members {
                match name.as_str() {
                    "TableName" => *value = TABLE.into(),
                    _ => redirect(value),
                }
            }
        }
        Value::Array(elements) => elements.iter_mut().for_each(redirect),
        _ => {}
    }
}

fn list(element: &str, count: usize) -> String {
    format!("[{}]", vec![element; count].join(","))
}

/// Documents in each other's strings, so that no parser sees more than one of them.
fn nested_documents(count: usize) -> String {
    (0..count).fold("0".to_owned(), |inner, _| {
        let quoted = inner.replace('\\', "\\u005c").replace('"', "\\u0022");
        format!(r#"{}{{"{RESERVED}":"{quoted}"}}{}"#, "[".repeat(120), "]".repeat(120))
    })
}

struct Generator(Random);

impl Generator {
    /// A number from 1 to `most`. Each order of magnitude is as likely.
    fn magnitude(&mut self, most: usize) -> usize {
        let halvings = self.0.index(most.max(1).ilog2() as usize + 1);
        (most >> halvings).max(1)
    }

    /// A value like this one of about this size. It repeats some parts on the way to one that it replaces.
    fn inflate(&mut self, value: &Value, bytes: usize) -> String {
        match value {
            Value::Array(elements) if !elements.is_empty() && !self.0.once_in(6) => {
                let element = &elements[self.0.index(elements.len())];
                let element_bytes = self.magnitude(bytes);
                let element = self.inflate(element, element_bytes);
                list(&element, (bytes / (element.len() + 1)).max(1))
            }
            Value::Object(members) if !members.is_empty() && !self.0.once_in(12) => {
                let mut fields =
                    Vec::from_iter(members.iter().map(|(name, value)| (name.clone(), value.to_string())));
                let (name, value) = members.iter().nth(self.0.index(members.len())).unwrap();
                let name = if self.0.once_in(8) { self.0.pick(&["Unknown", "Item", RESERVED]) } else { name };
                fields.retain(|(other, _)| other != name);
                let value_bytes = if self.0.once_in(4) { self.magnitude(bytes) } else { bytes };
                let value = self.inflate(value, value_bytes);
                let copies = (bytes - value_bytes) / (name.len() + value.len() + 12);
                fields.extend((0..copies).map(|copy| (format!("{name}{copy}"), value.clone())));
                fields.push((name.to_owned(), value));
                let fields = fields.iter().map(|(name, value)| format!("{}:{value}", json!(name)));
                format!("{{{}}}", Vec::from_iter(fields).join(","))
            }
            _ if bytes < 16 => {
                if self.0.once_in(2) {
                    value.to_string()
                } else {
                    "{}".to_owned()
                }
            }
            Value::String(text) if !self.0.once_in(4) => self.string(text, bytes),
            _ => self.replacement(bytes),
        }
    }

    fn string(&mut self, text: &str, bytes: usize) -> String {
        let repeated = format!("{text},");
        let filler =
            self.0.pick(&["x", "\u{1}", "\u{7f}", "🚢", "(", "[", "a.", " NOT ", " at '", &repeated]);
        let filler = json!(filler).to_string();
        let filler = &filler[1..filler.len() - 1];
        let start = json!(&text[..text.floor_char_boundary(self.0.index(text.len() + 1))]).to_string();
        format!("{}{}\"", &start[..start.len() - 1], filler.repeat(bytes / filler.len()))
    }

    fn replacement(&mut self, bytes: usize) -> String {
        let nested = |(open, close): (&str, &str), bytes: usize| {
            let levels = bytes / (open.len() + close.len());
            format!(r#"{}{{"S":""}}{}"#, open.repeat(levels), close.repeat(levels))
        };
        let brackets =
            self.0.pick(&[("[", "]"), (r#"{"a":"#, "}"), (r#"{"L":["#, "]}"), (r#"{"M":{"a":"#, "}}")]);
        match self.0.below(6) {
            0 => self.string("", bytes),
            1 => nested(brackets, bytes),
            2 => nested_documents((bytes / 400).min(20)),
            3 => format!(r#"{{"SS":{}}}"#, list(r#""""#, bytes / 3)),
            4 => {
                let element = nested(brackets, self.magnitude(200));
                format!(r#"{{"L":{}}}"#, list(&element, bytes / (element.len() + 1)))
            }
            _ => list("{}", bytes / 3),
        }
    }
}

#[tokio::test]
async fn generated_requests_of_every_operation_stay_within_the_limits() {
    let router = CappedRouter::start().await;
    let samples = samples();
    let others = Vec::from_iter(samples.values().map(|requests| requests[0].clone()));
    for seed in evenkeel_host::memory::seeds(1) {
        println!("seed={seed}");
        let mut generator = Generator(Random(seed));
        for operation in Operation::ALL {
            let samples = samples.get(operation.name()).unwrap_or(&others);
            let mut requests = Vec::new();
            for _ in 0..REQUESTS_PER_OPERATION {
                let mut sample = samples[generator.0.index(samples.len())].clone();
                if operation.class() != Class::Manages {
                    redirect(&mut sample);
                }
                let is_largest = generator.0.once_in(64);
                let bytes = if is_largest {
                    REQUEST_BODY_BYTES_MAX - (1 << 20)
                } else {
                    1024 * generator.magnitude(512)
                };
                requests.push((generator.inflate(&sample, bytes), generator.0.once_in(4)));
            }
            let sent = requests
                .iter()
                .map(|(body, is_compressed)| router.send(operation.name(), body, *is_compressed));
            all(sent).await;
        }
        println!("peak: {} MiB", router.peak_bytes() >> 20);
    }
}

#[tokio::test]
async fn documents_nested_through_strings_are_only_text() {
    let router = CappedRouter::start().await;
    let arn = format!("arn:aws:dynamodb:us-east-1:000000000000:table/{TABLE}");
    let documents = nested_documents(150);
    let export = format!(r#"{{"TableArn":"{arn}","S3Bucket":"bucket","Unknown":{documents}}}"#);
    let import = format!(r#"{{"TableCreationParameters":{documents}}}"#);
    for (operation, body) in [("ExportTableToPointInTime", export), ("ImportTable", import)] {
        assert_eq!(router.send(operation, &body, false).await.status, 400);
    }
    let mut http = router.router.http().await;
    let item = json!({"pk": {"S": "a"}, RESERVED: {"M": {RESERVED: {"S": documents}}}});
    http.put(TABLE, &item).await;
    assert_eq!(http.get(TABLE, json!({"pk": {"S": "a"}})).await, item);
}

#[tokio::test]
async fn a_select_does_not_copy_its_parameter_for_each_key() {
    let router = CappedRouter::start().await;
    router.router.http().await.create_table("sorted", &[("pk", "N"), ("sk", "N")]).await;
    let keys = Vec::from_iter(0..100);
    let statement = format!("SELECT * FROM sorted WHERE pk IN {keys:?} AND v = ?");
    let item = json!({"pk": {"N": "0"}, "sk": {"N": "0"}});
    router.router.http().await.put("sorted", &item).await;
    let parameter = list(r#"{"NULL":true}"#, 150_000);
    // The limit ends the page at the first key.
    let body = format!(r#"{{"Statement":"{statement}","Limit":1,"Parameters":[{{"L":{parameter}}}]}}"#);
    assert_eq!(router.send("ExecuteStatement", &body, true).await.status, 200);
}

#[tokio::test]
async fn small_requests_that_would_expand_get_a_short_error() {
    let router = CappedRouter::start().await;
    let index = format!(r#"{{"KeySchema":{}}}"#, list("{}", 16_000));
    let table =
        |indexes| format!(r#"{{"TableName":"ships","GlobalSecondaryIndexes":{}}}"#, list(&index, indexes));
    let paths = Vec::from_iter((0..4).map(|number| format!("a{number}{}", ".#a".repeat(30))));
    let get = json!({"Get": {
        "TableName": TABLE, "Key": {"pk": {"S": "a"}},
        "ProjectionExpression": paths.join(","), "ExpressionAttributeNames": {"#a": "a".repeat(60_000)},
    }});
    let gets = format!(r#"{{"TransactItems":{}}}"#, list(&get.to_string(), 100));
    for (operation, body, reason) in [
        ("CreateTable", table(1), "list elements and fields"),
        ("CreateTable", table(340), "list elements and fields"),
        ("TransactGetItems", gets, "placeholders expand"),
    ] {
        let answer = router.send(operation, &body, true).await;
        assert_eq!(answer.status, 400);
        assert!(answer.text().contains(reason), "{}", answer.text());
    }
}
