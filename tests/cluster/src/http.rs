//! A minimal DynamoDB client that exposes raw HTTP responses.
//!
//! Each response must have a request id, a length and a correct checksum.

use crate::{HANG_TIMEOUT, until};
use bytes::Bytes;
use evenkeel_authentication::{AccessKey, sign};
use evenkeel_http::{AdminClient, Connection};
use evenkeel_model::limits::BATCH_WRITE_ITEMS_MAX;
use http_body_util::Full;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Request, StatusCode};
use serde_json::{Value, json};
use std::error::Error;
use std::fmt::Display;
use std::time::{SystemTime, UNIX_EPOCH};

pub use evenkeel_http::is_throttled;

pub struct Http {
    authority: String,
    connection: Connection,
}

#[derive(Debug)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

pub type NoAnswer = Box<dyn Error + Send + Sync>;

/// The status and body of an admin endpoint's page, if it responds. `credentials` are `user:password`. Blocks.
pub fn admin_page(address: impl Display, path: &str, credentials: Option<&str>) -> Option<(u16, String)> {
    let (url, credentials) = (format!("http://{address}"), credentials.map(str::to_owned));
    let admin =
        AdminClient { credentials, authorities: Vec::new(), allows_plain_http: true, bytes_max: usize::MAX };
    let get = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(admin.get(&url, path)).ok()
    };
    // The caller's thread may have a runtime already.
    let response = std::thread::scope(|scope| scope.spawn(get).join().expect("the request does not panic"))?;
    Some((response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned()))
}

/// A request with the headers of an operation. Those on streams belong to an API of their own.
pub fn post(uri: &str, host: &str, operation: &str) -> hyper::http::request::Builder {
    let api = match operation {
        "ListStreams" | "DescribeStream" | "GetShardIterator" | "GetRecords" => "DynamoDBStreams_20120810",
        _ => "DynamoDB_20120810",
    };
    Request::post(uri)
        .header("host", host)
        .header("content-type", "application/x-amz-json-1.0")
        .header("x-amz-target", format!("{api}.{operation}"))
}

impl Http {
    pub async fn connect(authority: &str) -> Result<Http, NoAnswer> {
        Ok(Http { authority: authority.to_owned(), connection: Connection::open(authority, None).await? })
    }

    /// Connects with HTTP/2 at once, without negotiation.
    pub async fn connect_http2(authority: &str) -> Result<Http, NoAnswer> {
        Ok(Http { authority: authority.to_owned(), connection: Connection::open_http2(authority).await? })
    }

    /// Sends one operation and reads the response, whatever it says.
    ///
    /// # Errors
    /// Why there is no complete response.
    pub async fn try_call(&mut self, operation: &str, body: &Value) -> Result<Answer, NoAnswer> {
        self.send(operation, body.to_string().into()).await
    }

    /// Sends any bytes as the body of an operation.
    ///
    /// # Errors
    /// Why there is no complete response.
    pub async fn send(&mut self, operation: &str, body: Bytes) -> Result<Answer, NoAnswer> {
        let uri = format!("http://{}/", self.authority);
        let request = post(&uri, &self.authority, operation).body(Full::new(body))?;
        self.request(request).await
    }

    /// Sends any request.
    ///
    /// # Errors
    /// Why there is no complete response.
    pub async fn request(&mut self, request: Request<Full<Bytes>>) -> Result<Answer, NoAnswer> {
        let response = tokio::time::timeout(HANG_TIMEOUT, self.connection.send(request, usize::MAX));
        let (parts, body) = response.await??.into_parts();
        Ok(Answer { status: parts.status, headers: parts.headers, body })
    }

    /// Sends an operation that must succeed, and returns the response's JSON.
    pub async fn call(&mut self, operation: &str, body: Value) -> Value {
        let answer = self.try_call(operation, &body).await;
        let answer = answer.unwrap_or_else(|error| panic!("{operation} {}: {error}", shortened(&body)));
        answer.check();
        assert_eq!(answer.status, StatusCode::OK, "{operation} {}: {}", shortened(&body), answer.text());
        answer.json()
    }

    /// Sends an operation that must fail; returns its type without the namespace, and its message.
    pub async fn refused(&mut self, operation: &str, body: Value) -> (String, String) {
        let answer = self.try_call(operation, &body).await;
        let answer = answer.unwrap_or_else(|error| panic!("{operation} {}: {error}", shortened(&body)));
        answer.check();
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{operation}: {}", answer.text());
        let (error_type, message) = answer.error();
        let name = error_type.rsplit_once('#').unwrap_or_else(|| panic!("no namespace: {error_type}")).1;
        (name.to_owned(), message)
    }

    /// Creates a table with these keys (`name`, `type`) and waits until it is ACTIVE; returns the statuses seen.
    pub async fn create_table(&mut self, name: &str, keys: &[(&str, &str)]) -> Vec<String> {
        let created = self.call("CreateTable", create_table(name, keys)).await;
        let mut seen = vec![status_of(&created["TableDescription"])];
        seen.extend(self.wait_until_active(name).await);
        seen.dedup();
        seen
    }

    /// Waits until a table is ACTIVE; returns the statuses seen.
    pub async fn wait_until_active(&mut self, name: &str) -> Vec<String> {
        let mut seen = Vec::new();
        until!(
            status = status_of(&self.call("DescribeTable", json!({ "TableName": name })).await["Table"]),
            {
                seen.push(status.clone());
                status == "ACTIVE"
            }
        );
        seen.dedup();
        seen
    }

    /// Deletes a table and waits until it is gone.
    pub async fn delete_table(&mut self, name: &str) {
        self.call("DeleteTable", json!({ "TableName": name })).await;
        let described = json!({ "TableName": name });
        until!(
            answer = self.try_call("DescribeTable", &described).await.expect("an answer"),
            answer.status != StatusCode::OK
        );
    }

    pub async fn put(&mut self, table: &str, item: &Value) {
        self.call("PutItem", json!({ "TableName": table, "Item": item })).await;
    }

    /// Reads an item consistently; null if there is none.
    pub async fn get(&mut self, table: &str, key: Value) -> Value {
        let request = json!({ "TableName": table, "Key": key, "ConsistentRead": true });
        self.call("GetItem", request).await["Item"].take()
    }

    /// Writes items in batches, none of which may leave an item unprocessed.
    pub async fn put_all(&mut self, table: &str, items: impl Iterator<Item = Value>) {
        let puts: Vec<Value> = items.map(|item| json!({ "PutRequest": { "Item": item } })).collect();
        for batch in puts.chunks(BATCH_WRITE_ITEMS_MAX) {
            let answer = self.call("BatchWriteItem", json!({ "RequestItems": { table: batch } })).await;
            assert_eq!(answer["UnprocessedItems"], json!({}));
        }
    }

    /// All pages of a Query or Scan: the items, and how many pages there were.
    pub async fn pages(&mut self, operation: &str, mut body: Value) -> (Vec<Value>, usize) {
        let (mut items, mut pages) = (Vec::new(), 0);
        loop {
            let mut page = self.call(operation, body.clone()).await;
            pages += 1;
            let Value::Array(mut found) = page["Items"].take() else { panic!("{operation}: {page}") };
            assert_eq!(page["Count"], json!(found.len()), "{operation}");
            items.append(&mut found);
            match page["LastEvaluatedKey"].take() {
                Value::Null => return (items, pages),
                key => body["ExclusiveStartKey"] = key,
            }
        }
    }

    /// The sum of the counts of all pages of a Scan that returns no items.
    pub async fn count(&mut self, table: &str) -> u64 {
        let mut body = json!({ "TableName": table, "Select": "COUNT" });
        let mut sum = 0;
        loop {
            let mut page = self.call("Scan", body.clone()).await;
            assert_eq!(page.get("Items"), None, "a count carries no items");
            sum += page["Count"].as_u64().expect("a number");
            match page["LastEvaluatedKey"].take() {
                Value::Null => return sum,
                key => body["ExclusiveStartKey"] = key,
            }
        }
    }
}

/// The request that an SDK sends for an operation that it knows by `id`; `number` counts its attempts.
pub fn attempt(
    authority: &str,
    operation: &str,
    id: &str,
    number: u32,
    body: &Value,
) -> Request<Full<Bytes>> {
    post(&format!("http://{authority}/"), authority, operation)
        .header("amz-sdk-invocation-id", id)
        .header("amz-sdk-request", format!("attempt={number}; max=3"))
        .body(Full::new(Bytes::from(body.to_string())))
        .expect("a well-formed request")
}

/// The same for a traced operation that is sent once.
pub fn followed(authority: &str, operation: &str, body: &Value) -> Request<Full<Bytes>> {
    let mut request = attempt(authority, operation, "followed", 1, body);
    request.headers_mut().insert("x-evenkeel-trace", HeaderValue::from_static("1"));
    request
}

/// The time that signatures carry, in seconds since 1970.
pub fn now_s() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_secs() as i64
}

/// The access key that `evenkeel user` has printed for a program.
pub fn access_key(made: &Value) -> AccessKey {
    let field = |name: &str| made[0][name].as_str().unwrap_or_else(|| panic!("{made}")).to_owned();
    AccessKey { id: field("AccessKeyId"), secret: field("SecretAccessKey").into() }
}

/// Asks for the names of tables, signed by the owner of a key at this time.
pub async fn list_tables(http: &mut Http, key: &AccessKey, token: Option<&str>, at_s: i64) -> Answer {
    signed(http, key, token, "ListTables", &json!({}), at_s).await
}

/// Sends an operation, signed by the owner of a key at this time.
pub async fn signed(
    http: &mut Http,
    key: &AccessKey,
    token: Option<&str>,
    operation: &str,
    body: &Value,
    at_s: i64,
) -> Answer {
    let body = Bytes::from(body.to_string());
    let request = post("/", "localhost", operation).body(());
    let (mut parts, ()) = request.expect("a well-formed request").into_parts();
    sign(&mut parts, &body, key, token, "eu-west-1", at_s).expect("plain characters");
    http.request(Request::from_parts(parts, Full::new(body))).await.expect("an answer")
}

/// The body of CreateTable for these keys, on demand.
pub fn create_table(name: &str, keys: &[(&str, &str)]) -> Value {
    let kinds = ["HASH", "RANGE"];
    let definition = |(name, of): &(&str, &str)| json!({ "AttributeName": name, "AttributeType": of });
    let element =
        |((name, _), kind): (&(&str, &str), &str)| json!({ "AttributeName": name, "KeyType": kind });
    json!({
        "TableName": name,
        "AttributeDefinitions": keys.iter().map(definition).collect::<Vec<_>>(),
        "KeySchema": keys.iter().zip(kinds).map(element).collect::<Vec<_>>(),
        "BillingMode": "PAY_PER_REQUEST",
    })
}

fn status_of(description: &Value) -> String {
    description["TableStatus"].as_str().unwrap_or_else(|| panic!("no status: {description}")).to_owned()
}

fn shortened(body: &Value) -> String {
    body.to_string().chars().take(300).collect()
}

impl Answer {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.text()))
    }

    /// A header's text, empty where there is none.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("ASCII"))
    }

    /// The type and message of an error.
    pub fn error(&self) -> (String, String) {
        let json = self.json();
        let text = |name: &str| json[name].as_str().unwrap_or_default().to_owned();
        // Serialization errors spell it with a capital.
        (text("__type"), text("message") + &text("Message"))
    }

    /// Checks everything that must hold for every response of an operation.
    pub fn check(&self) {
        assert!(!self.header("x-amzn-requestid").is_empty(), "no request id: {:?}", self.headers);
        assert_eq!(self.header("content-type"), "application/x-amz-json-1.0");
        assert_eq!(self.header("x-amz-crc32"), crc32fast::hash(&self.body).to_string(), "{}", self.text());
        assert_eq!(self.header("content-length"), self.body.len().to_string());
    }
}
