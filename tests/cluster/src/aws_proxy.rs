//! A proxy that makes a cluster as awkward as DynamoDB is allowed to be.
//!
//! Streams have an endpoint of their own, records follow empty pages, one request in ten is throttled, and a table's
//! TTL can be changed once.

use crate::flaky_proxy::serve;
use crate::http::NoAnswer;
use crate::{Http, Random};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

/// The server. It ends with this process.
pub struct AwsProxy {
    /// The `host:port` of the DynamoDB API.
    pub address: String,
    pub streams_address: String,
    behaviour: Arc<Mutex<Behaviour>>,
}

pub struct Behaviour {
    /// Empty pages before each real one.
    pub empty_pages: u64,
    /// Whether all records have expired.
    pub is_trimmed: bool,
    /// The tables whose TTL was changed within the hour.
    pub ttl_changed: BTreeSet<String>,
    /// A table that rejects UpdateTable.
    pub busy_table: Option<&'static str>,
    random: Random,
}

impl AwsProxy {
    pub fn start(cluster: &str, random: Random) -> AwsProxy {
        let behaviour = Behaviour {
            empty_pages: 0,
            is_trimmed: false,
            ttl_changed: BTreeSet::new(),
            busy_table: None,
            random,
        };
        let behaviour = Arc::new(Mutex::new(behaviour));
        let [address, streams_address] = ["DynamoDB_20120810.", "DynamoDBStreams_20120810."].map(|api| {
            let (cluster, behaviour) = (cluster.to_owned(), Arc::clone(&behaviour));
            serve(Arc::new(move |request| {
                Box::pin(respond(cluster.clone(), Arc::clone(&behaviour), api, request))
            }))
        });
        AwsProxy { address, streams_address, behaviour }
    }

    pub fn behaviour(&self) -> MutexGuard<'_, Behaviour> {
        self.behaviour.lock().expect("no call panics")
    }
}

async fn respond(
    cluster: String,
    behaviour: Arc<Mutex<Behaviour>>,
    api: &'static str,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, NoAnswer> {
    let operation =
        request.headers()["x-amz-target"].to_str()?.strip_prefix(api).unwrap_or_default().to_owned();
    let mut request: Value = serde_json::from_slice(&request.into_body().collect().await?.to_bytes())?;
    let own = behaviour.lock().expect("no call panics").intercept(&operation, &mut request);
    let (status, body) = match own {
        Err(code) => (400, json!({"__type": code, "message": "rejected by the proxy"})),
        Ok(Some(body)) => (200, body),
        Ok(None) => {
            let answer = Http::connect(&cluster).await?.try_call(&operation, &request).await?;
            (answer.status.as_u16(), answer.json())
        }
    };
    Ok(Response::builder().status(status).body(Full::from(body.to_string()))?)
}

impl Behaviour {
    /// The proxy's own response or error type, if the request is not passed on.
    fn intercept(&mut self, operation: &str, request: &mut Value) -> Result<Option<Value>, &'static str> {
        let table = request["TableName"].as_str().unwrap_or_default().to_owned();
        if let Some(iterator) = request["ShardIterator"].as_str().map(str::to_owned) {
            let (iterator, pages) = iterator.split_once(' ').unwrap_or((&iterator, "0"));
            let pages: u64 = pages.parse().expect("the proxy wrote it");
            if pages < self.empty_pages {
                return Ok(Some(
                    json!({"Records": [], "NextShardIterator": format!("{iterator} {}", pages + 1)}),
                ));
            }
            request["ShardIterator"] = iterator.into();
            request["Limit"] = (5 + self.random.below(20)).into();
        }
        match operation {
            "" => Err("UnknownOperationException"),
            // The first request has few retries, so that a wrong endpoint fails quickly.
            "ListTables" | "DescribeTable" => Ok(None),
            _ if self.random.below(10) == 0 => Err("ThrottlingException"),
            "GetRecords" if self.is_trimmed => Err("TrimmedDataAccessException"),
            "UpdateTable" if self.busy_table == Some(&table) => Err("ResourceInUseException"),
            "UpdateTimeToLive" if !self.ttl_changed.insert(table.clone()) => Err("ValidationException"),
            _ => Ok(None),
        }
    }
}
