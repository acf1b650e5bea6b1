//! A client for DynamoDB and DynamoDB Streams, with the credentials, proxies and retries of an SDK.

mod credentials;
mod profile;
pub mod transport;

use crate::error::{Error, Result};
use crate::pacing::Retrier;
use bytes::Bytes;
use credentials::Provider;
use evenkeel_authentication::{SigningKeys, sign_with};
use http::header::{CONTENT_TYPE, DATE, HOST};
pub use profile::Profile;
use reqwest::{Client, Url};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const JSON_TYPE: &str = "application/x-amz-json-1.0";
const TIMEOUT: Duration = Duration::from_secs(30);
const STREAM_OPERATIONS: [&str; 4] = ["ListStreams", "DescribeStream", "GetShardIterator", "GetRecords"];
/// Retries of optional requests, and of those to an endpoint that has never responded.
const RETRIES_BOUNDED: u32 = 3;
/// Retries of a change of settings, whose limits can last for hours.
const RETRIES_OF_SETTINGS: u32 = 7;
/// The Date header has whole seconds and may be cached, so smaller differences are not clock skew.
const SKEW_MS_MIN: u64 = 2_000;
const TABLE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// One endpoint.
pub struct Api {
    /// The URL, for messages.
    pub name: String,
    dynamodb: (Url, Client),
    streams: (Url, Client),
    region: String,
    credentials: Provider,
    day_keys: RefCell<SigningKeys>,
    /// The endpoint's clock minus ours; `None` before its first successful response.
    skew_ms: Cell<Option<i64>>,
}

type Decoder<T> = fn(&[u8]) -> serde_json::Result<T>;

fn decode<T: DeserializeOwned>(response: &[u8]) -> serde_json::Result<T> {
    evenkeel_json::with_items(response)
}

impl Api {
    /// `streams` overrides the endpoint of DynamoDB Streams.
    pub fn new(
        url: &Url,
        streams: Option<Url>,
        profile: Profile,
        region: Option<&str>,
        ca: Option<&Path>,
    ) -> Result<Api> {
        let aws = transport::aws_endpoint(url);
        let region = (region.or(aws.as_ref().map(|(region, _)| region.as_str())))
            .or(profile.setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region"))
            .unwrap_or("us-east-1")
            .to_owned();
        let bundle = profile.setting(&["AWS_CA_BUNDLE"], "ca_bundle").map(PathBuf::from);
        let connect = |url: &Url| {
            transport::client(url, ca.or(bundle.as_deref()), TIMEOUT).map(|http| (url.clone(), http))
        };
        let (dynamodb, streams) =
            (connect(url)?, streams.as_ref().or(aws.as_ref().map(|(_, streams)| streams)));
        Ok(Api {
            name: url.as_str().trim_end_matches('/').to_owned(),
            streams: streams.map_or_else(|| Ok(dynamodb.clone()), connect)?,
            dynamodb,
            region,
            credentials: Provider::new(profile, aws.is_some()),
            day_keys: RefCell::default(),
            skew_ms: Cell::new(None),
        })
    }

    /// The endpoint's time, in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        unix_ms(SystemTime::now()).saturating_add_signed(self.skew_ms.get().unwrap_or(0))
    }

    /// Sends a request. Once the endpoint has responded, transient failures are retried indefinitely.
    pub async fn call(&self, operation: &'static str, request: Value) -> Result<Value> {
        self.call_as(operation, &request).await
    }

    /// Like [`Api::call`], with a typed response.
    pub async fn call_as<T: DeserializeOwned>(&self, operation: &'static str, request: &Value) -> Result<T> {
        self.call_with(operation, request, decode).await
    }

    /// Like [`Api::call`], with a decoder for the response.
    pub async fn call_with<T>(
        &self,
        operation: &'static str,
        request: &Value,
        decode: Decoder<T>,
    ) -> Result<T> {
        let retries = if self.skew_ms.get().is_some() { u32::MAX } else { RETRIES_BOUNDED };
        self.retry(operation, request, retries, decode).await
    }

    /// Like [`Api::call`], for operations that the endpoint may not implement.
    pub async fn call_optional(&self, operation: &'static str, request: Value) -> Result<Value> {
        self.retry(operation, &request, RETRIES_BOUNDED, decode).await
    }

    /// Like [`Api::call`], but gives up after a few seconds.
    pub async fn call_setting(&self, operation: &'static str, request: Value) -> Result<Value> {
        self.retry(operation, &request, RETRIES_OF_SETTINGS, decode).await
    }

    /// Like [`Api::call_setting`], without the response.
    pub async fn change_setting(&self, operation: &'static str, request: Value) -> Result {
        self.call_setting(operation, request).await.map(drop)
    }

    /// Whether it lists its tables without a signature, and so applies no policies.
    pub async fn serves_unsigned(&self) -> Result<bool> {
        const OPERATION: &str = "ListTables";
        let (url, client) = &self.dynamodb;
        if transport::is_aws(url) {
            return Ok(false);
        }
        let request = client
            .post(url.clone())
            .header(CONTENT_TYPE, JSON_TYPE)
            .header("x-amz-target", format!("DynamoDB_20120810.{OPERATION}"));
        let lost = |error| self.error(OPERATION, "no response", &transport::reason(error), true);
        let status = request.body(r#"{"Limit":1}"#).send().await.map_err(lost)?.status();
        if status.is_server_error() {
            return Err(self.error(OPERATION, status.as_str(), "repeat the command", true));
        }
        Ok(status.is_success())
    }

    /// Whether it is AWS's own, which encrypts all tables.
    pub fn is_aws(&self) -> bool {
        transport::is_aws(&self.dynamodb.0)
    }

    async fn retry<T>(
        &self,
        operation: &'static str,
        request: &Value,
        retries: u32,
        decode: Decoder<T>,
    ) -> Result<T> {
        let (body, mut backoff) = (Bytes::from(request.to_string()), Retrier::default());
        loop {
            match self.attempt_with(operation, body.clone(), decode).await {
                Err(error) if error.is_transient() && backoff.failures < retries => {
                    backoff.retry(error).await
                }
                result => return result,
            }
        }
    }

    /// Sends a request once.
    pub async fn attempt(&self, operation: &'static str, body: Bytes) -> Result<Value> {
        self.attempt_with(operation, body, decode).await
    }

    async fn attempt_with<T>(&self, operation: &'static str, body: Bytes, decode: Decoder<T>) -> Result<T> {
        let response = Box::pin(self.send(operation, body)).await?;
        decode(&response).map_err(|error| self.invalid(operation, &error.to_string()))
    }

    async fn send(&self, operation: &'static str, body: Bytes) -> Result<Bytes> {
        let lost = |error| self.error(operation, "no response", &transport::reason(error), true);
        let sent_ms = self.now_ms();
        let response = self.signed(operation, body).await?.send().await.map_err(lost)?;
        let status = response.status();
        if status.is_success() {
            let date = response
                .headers()
                .get(DATE)
                .and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
            self.update_skew(sent_ms, date.map(unix_ms));
            return response.bytes().await.map_err(lost);
        }
        let body: Value = serde_json::from_slice(&response.bytes().await.map_err(lost)?).unwrap_or_default();
        let code =
            body["__type"].as_str().and_then(|name| name.rsplit('#').next()).unwrap_or(status.as_str());
        let message = body["message"].as_str().or(body["Message"].as_str());
        let transient = status.is_server_error()
            || evenkeel_http::is_throttled(code)
            || matches!(code, "429" | "LimitExceededException" | "TransactionConflictException")
            || (code == "ExpiredTokenException" && self.credentials.expire().await);
        Err(self.error(operation, code, message.unwrap_or("not a response of the DynamoDB API"), transient))
    }

    /// Corrects the clock if a response's date lies outside the time that its request took.
    fn update_skew(&self, sent_ms: u64, date_ms: Option<u64>) {
        let plausible = sent_ms.saturating_sub(SKEW_MS_MIN)..self.now_ms() + SKEW_MS_MIN;
        let date_ms = date_ms.filter(|date_ms| !plausible.contains(date_ms));
        let skew_ms = date_ms.and_then(|date_ms| date_ms.checked_signed_diff(unix_ms(SystemTime::now())));
        self.skew_ms.set(skew_ms.or(self.skew_ms.get()).or(Some(0)));
    }

    /// The endpoint of an operation, and the name of its service.
    fn service(&self, operation: &str) -> (&(Url, Client), &'static str) {
        if STREAM_OPERATIONS.contains(&operation) {
            (&self.streams, "DynamoDBStreams")
        } else {
            (&self.dynamodb, "DynamoDB")
        }
    }

    async fn signed(&self, operation: &str, body: Bytes) -> Result<reqwest::RequestBuilder> {
        let ((url, client), service) = self.service(operation);
        let request = http::Request::post(url.path())
            .header(HOST, url.authority())
            .header(CONTENT_TYPE, JSON_TYPE)
            .header("x-amz-target", format!("{service}_20120810.{operation}"))
            .body(());
        let invalid = |error| Error::Precondition(format!("invalid endpoint {url}: {error}"));
        let (mut parts, ()) = request.map_err(invalid)?.into_parts();
        let credentials = self.credentials.get().await?;
        let (token, at_s) = (credentials.token.as_deref(), (self.now_ms() / 1000).cast_signed());
        sign_with(
            &mut self.day_keys.borrow_mut(),
            &mut parts,
            &body,
            &credentials.key,
            token,
            &self.region,
            at_s,
        )
        .map_err(|_| Error::Credentials("the key ID, token or region has invalid characters".to_owned()))?;
        Ok(client.post(url.clone()).headers(parts.headers).body(body))
    }

    fn error(&self, operation: &'static str, code: &str, message: &str, transient: bool) -> Error {
        let hint = match code {
            "UnrecognizedClientException" => " Name an AWS profile with an access key of this endpoint.",
            _ => "",
        };
        let (code, message) = (code.to_owned(), [message, hint].concat());
        let ((url, _), _) = self.service(operation);
        Error::Request {
            endpoint: url.as_str().trim_end_matches('/').to_owned(),
            operation,
            code,
            message,
            transient,
        }
    }

    /// The error for a malformed response.
    pub fn invalid(&self, operation: &'static str, reason: &str) -> Error {
        self.error(operation, "invalid response", reason, false)
    }

    /// A table's description, if it exists.
    pub async fn describe(&self, table: &str) -> Result<Option<Value>> {
        match self.call("DescribeTable", json!({"TableName": table})).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => Ok(Some(result?["Table"].clone())),
        }
    }

    /// The description of a table that must exist.
    pub async fn table(&self, table: &str) -> Result<Value> {
        let missing = || Error::Precondition(format!("table {table} does not exist at {}", self.name));
        self.describe(table).await?.ok_or_else(missing)
    }

    /// Waits until a table is ACTIVE and `ready` accepts its description.
    pub async fn wait_for(&self, table: &str, ready: impl Fn(&Value) -> bool) -> Result<Value> {
        // DescribeTable is eventually consistent, and can miss a new table.
        let mut backoff = Retrier::default();
        while backoff.failures < 2 * RETRIES_BOUNDED && self.describe(table).await?.is_none() {
            backoff.wait().await;
        }
        loop {
            let description = self.table(table).await?;
            if description["TableStatus"] == "ACTIVE" && ready(&description) {
                return Ok(description);
            }
            tokio::time::sleep(TABLE_POLL_INTERVAL).await;
        }
    }

    /// Creates a table unless it exists, and waits until it is ACTIVE.
    pub async fn create_table(&self, request: &Value) -> Result<Value> {
        match self.call_as::<Value>("CreateTable", request).await {
            Err(error) if error.code() != "ResourceInUseException" => Err(error),
            _ => self.wait_for(text(&request["TableName"]), |_| true).await,
        }
    }

    /// Collects `member` from all pages. `token` names the pagination token in the response and in the request.
    pub async fn list(
        &self,
        operation: &'static str,
        mut request: Value,
        member: &str,
        token: [&str; 2],
    ) -> Result<Vec<Value>> {
        let mut all = Vec::new();
        loop {
            let page: Value = self.call_as(operation, &request).await?;
            all.extend_from_slice(elements(&page[member]));
            if page[token[0]].is_null() {
                return Ok(all);
            }
            request[token[1]] = page[token[0]].clone();
        }
    }
}

/// A JSON string; empty if it is absent.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A JSON array; empty if it is absent.
pub fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The ARN of a table's stream, if it is enabled.
pub fn enabled_stream(table: &Value) -> Option<&str> {
    table["LatestStreamArn"].as_str().filter(|_| table["StreamSpecification"]["StreamEnabled"] == true)
}

/// A stream's creation time. Unlike the whole ARN, it does not depend on the signature's region.
pub fn stream_label(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or(arn)
}

fn unix_ms(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
