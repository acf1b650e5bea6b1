//! Bulk reads and writes of one table. Keys are canonical JSON, and items pass through as text.

use super::item::{canonical, digest};
use crate::api::{Api, elements, text};
use crate::error::{Error, Result};
use crate::pacing::{RateLimit, Retrier};
use evenkeel_host::join;
use evenkeel_json::{Raw, with_items};
use evenkeel_model::cold::CollectByInsert;
use serde::de::Error as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tokio::sync::{Semaphore, SemaphorePermit};

const BATCH_ITEMS_MAX: usize = 25;
const BATCH_BYTES: usize = 1 << 20;
/// A restart repeats up to one page per segment.
const PAGE_ITEMS_MAX: usize = 2000;

/// One side of a migration, with the limits that its tables share.
pub struct Endpoint {
    pub api: Api,
    /// Scan segments per table.
    pub segments: usize,
    pages: Semaphore,
    batches: Semaphore,
    rate: RateLimit,
    /// Separate from `rate`, so that a scan cannot starve the replay.
    replay_rate: RateLimit,
}

impl Endpoint {
    pub fn new(api: Api, concurrency: usize, rate: Option<u32>) -> Endpoint {
        let segments = concurrency.div_ceil(2);
        Endpoint {
            api,
            segments,
            pages: Semaphore::new(segments),
            batches: Semaphore::new(concurrency),
            rate: RateLimit::new(rate),
            replay_rate: RateLimit::new(rate),
        }
    }
}

/// The owner of writes.
pub trait Writer {
    /// Waits until a write may be sent.
    async fn permitted(&self);
    /// Records that writes of these keys have an unknown outcome, and may still be applied later.
    fn uncertain(&self, keys: Vec<String>);
}

pub struct Page {
    /// As JSON.
    pub items: Vec<String>,
    pub last_evaluated_key: Option<Value>,
}

impl Page {
    fn decode(response: &[u8]) -> serde_json::Result<Page> {
        let text = str::from_utf8(response).map_err(serde_json::Error::custom)?;
        let members: BTreeMap<_, _> = Raw::new(text)?.members()?.into_iter().collect_by_insert();
        let items = members.get("Items").ok_or_else(|| serde_json::Error::missing_field("Items"))?;
        let key = members.get("LastEvaluatedKey").map_or("null", |key| key.get());
        Ok(Page {
            items: items.elements()?.into_iter().map(|item| item.get().to_owned()).collect(),
            last_evaluated_key: evenkeel_json::from_str(key)?,
        })
    }
}

pub struct Table<'a> {
    pub endpoint: &'a Endpoint,
    pub name: String,
    key_names: Vec<String>,
}

pub fn put_request(item: impl std::fmt::Display) -> String {
    format!(r#"{{"PutRequest":{{"Item":{item}}}}}"#)
}

pub fn delete_request(key: &str) -> String {
    format!(r#"{{"DeleteRequest":{{"Key":{key}}}}}"#)
}

impl<'a> Table<'a> {
    pub fn new(endpoint: &'a Endpoint, description: &Value) -> Table<'a> {
        let key_names =
            elements(&description["KeySchema"]).iter().map(|key| text(&key["AttributeName"]).to_owned());
        Table { endpoint, name: text(&description["TableName"]).to_owned(), key_names: key_names.collect() }
    }

    pub fn key(&self, item: &Value) -> String {
        canonical(self.key_names.iter().map(|name| (name.as_str(), item[name].clone())).collect())
    }

    /// Reads a page consistently. Hold the permit while it is in memory.
    pub async fn scan(
        &self,
        segment: usize,
        segments: usize,
        after: Option<Value>,
    ) -> Result<(Page, SemaphorePermit<'a>)> {
        let Endpoint { api, pages, rate, .. } = self.endpoint;
        let permit = pages.acquire().await.expect("it is never closed");
        let limit =
            rate.per_second.map_or(usize::MAX, |rate| rate as usize / segments).clamp(1, PAGE_ITEMS_MAX);
        let mut request = json!({
            "TableName": self.name, "ConsistentRead": true, "Limit": limit,
            "Segment": segment, "TotalSegments": segments,
        });
        if let Some(key) = after {
            request["ExclusiveStartKey"] = key;
        }
        let page = api.call_with("Scan", &request, Page::decode).await?;
        rate.take(page.items.len()).await;
        Ok((page, permit))
    }

    /// Scans all items, and returns their count.
    pub async fn visit(&self, visit: impl Fn(Value) -> Result) -> Result<usize> {
        let Endpoint { api, segments, .. } = self.endpoint;
        let scan_segment = async |segment: usize| -> Result<usize> {
            let (mut after, mut count) = (None, 0);
            loop {
                let (page, _permit) = self.scan(segment, *segments, after).await?;
                count += page.items.len();
                for item in page.items {
                    visit(
                        with_items(item.as_bytes())
                            .map_err(|error| api.invalid("Scan", &error.to_string()))?,
                    )?;
                }
                after = page.last_evaluated_key;
                if after.is_none() {
                    return Ok(count);
                }
            }
        };
        Ok(join::try_all((0..*segments).map(&scan_segment)).await?.into_iter().sum())
    }

    pub async fn is_empty(&self) -> Result<bool> {
        let mut request = json!({"TableName": self.name, "ConsistentRead": true, "Limit": 1});
        loop {
            let page = self.endpoint.api.call_with("Scan", &request, Page::decode).await?;
            match page.last_evaluated_key {
                Some(key) if page.items.is_empty() => request["ExclusiveStartKey"] = key,
                _ => return Ok(page.items.is_empty()),
            }
        }
    }

    /// Reads distinct keys consistently, and passes each batch of keys and its existing items to `process`.
    pub async fn read<T>(
        &self,
        keys: &[String],
        process: impl AsyncFn(&[String], BTreeMap<String, Value>) -> Result<T>,
    ) -> Result<Vec<T>> {
        let read_batch = async |batch: &[String]| {
            let _permit = self.endpoint.pages.acquire().await;
            self.endpoint.rate.take(batch.len()).await;
            let mut pending: Vec<Value> =
                batch.iter().map(|key| with_items(key.as_bytes()).unwrap_or_default()).collect();
            let (mut found, mut backoff) = (BTreeMap::new(), Retrier::default());
            loop {
                let request =
                    json!({"RequestItems": {&self.name: {"Keys": pending, "ConsistentRead": true}}});
                let response = self.endpoint.api.call("BatchGetItem", request).await?;
                found.extend(
                    elements(&response["Responses"][&self.name])
                        .iter()
                        .map(|item| (self.key(item), item.clone())),
                );
                pending = elements(&response["UnprocessedKeys"][&self.name]["Keys"]).to_vec();
                if pending.is_empty() {
                    break;
                }
                backoff.retry(format!("reads of {} are throttled", self.name)).await;
            }
            process(batch, found).await
        };
        join::try_all(keys.chunks(BATCH_ITEMS_MAX).map(&read_batch)).await
    }

    /// The digest of each key's item.
    pub async fn digests(&self, keys: &[String]) -> Result<Vec<u128>> {
        let batches = self.read(keys, async |batch, mut items| {
            Ok(batch.iter().map(|key| items.remove(key).map_or(0, digest)).collect::<Vec<_>>())
        });
        Ok(batches.await?.concat())
    }

    /// Sends write requests for distinct keys, and returns when all are acknowledged.
    pub async fn write(&self, requests: &[String], writer: &impl Writer) -> Result {
        let (mut batches, mut start, mut bytes) = (Vec::new(), 0, 0);
        for (end, request) in (1..).zip(requests) {
            bytes += request.len();
            if end - start == BATCH_ITEMS_MAX || bytes >= BATCH_BYTES || end == requests.len() {
                batches.push(self.write_batch(&requests[start..end], writer));
                (start, bytes) = (end, 0);
            }
        }
        join::try_all(batches).await.map(drop)
    }

    /// Like [`Table::write`], within the rate limit. For writes that no read has paced.
    pub async fn write_paced(&self, requests: &[String], writer: &impl Writer) -> Result {
        let rate = &self.endpoint.replay_rate;
        let size = rate.per_second.map_or(usize::MAX, |rate| BATCH_ITEMS_MAX.min(rate as usize));
        let write = async |requests: &[String]| {
            rate.take(requests.len()).await;
            self.write(requests, writer).await
        };
        join::try_all(requests.chunks(size).map(&write)).await.map(drop)
    }

    async fn write_batch(&self, requests: &[String], writer: &impl Writer) -> Result {
        let _permit = self.endpoint.batches.acquire().await;
        let (mut pending, mut backoff) = (format!("[{}]", requests.join(",")), Retrier::default());
        loop {
            writer.permitted().await;
            let body = format!(r#"{{"RequestItems":{{{}:{pending}}}}}"#, json!(self.name));
            match self.endpoint.api.attempt("BatchWriteItem", body.into()).await {
                Ok(response) => {
                    let unprocessed = &response["UnprocessedItems"][&self.name];
                    if elements(unprocessed).is_empty() {
                        return Ok(());
                    }
                    pending = unprocessed.to_string();
                    // Routers up to 0.5.0 also return writes with an unknown outcome as unprocessed.
                    writer.uncertain(self.keys(&pending));
                    backoff.retry(format!("writes to {} are throttled", self.name)).await;
                }
                Err(error) if error.is_transient() => {
                    if !evenkeel_http::is_throttled(error.code()) {
                        writer.uncertain(self.keys(&pending));
                    }
                    backoff.retry(error).await;
                }
                Err(error) if error.code() == "ValidationException" => {
                    let (name, keys) = (&self.name, self.keys(&pending).join(" "));
                    return Err(Error::Precondition(format!(
                        "{name}: {error}; see Failures in docs/migration.md; the item is one of {keys}"
                    )));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// The keys in a JSON list of write requests.
    fn keys(&self, requests: &str) -> Vec<String> {
        let key = |request: &Value| {
            self.key(request["PutRequest"].get("Item").unwrap_or(&request["DeleteRequest"]["Key"]))
        };
        elements(&with_items(requests.as_bytes()).unwrap_or_default()).iter().map(key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    impl Writer for RefCell<Vec<String>> {
        async fn permitted(&self) {}

        fn uncertain(&self, keys: Vec<String>) {
            self.borrow_mut().extend(keys);
        }
    }

    #[tokio::test]
    async fn paced_writes_keep_to_the_rate() {
        let (sender, written) = std::sync::mpsc::channel();
        let api = crate::mock::api(move |_, request| {
            sender.send(elements(&request["RequestItems"]["t"]).len()).unwrap();
            Ok(json!({}))
        });
        let (endpoint, uncertain) = (Endpoint::new(api, 4, Some(200)), RefCell::new(Vec::new()));
        let table = Table::new(&endpoint, &json!({"TableName": "t"}));
        let began = std::time::Instant::now();
        table.write_paced(&(0..60).map(put_request).collect::<Vec<_>>(), &uncertain).await.unwrap();
        assert!(began.elapsed().as_millis() >= 300);
        assert_eq!(written.try_iter().sum::<usize>(), 60);
    }

    #[tokio::test]
    async fn throttled_and_unprocessed_writes_are_repeated() {
        let (sender, written) = std::sync::mpsc::channel();
        let mut throttles = false;
        let api = crate::mock::api(move |_, request| {
            throttles = !throttles;
            if throttles {
                return Err("ThrottlingException");
            }
            let (first, rest) = elements(&request["RequestItems"]["t"]).split_first().unwrap();
            sender.send(first.to_string()).unwrap();
            Ok(json!({"UnprocessedItems": {"t": rest}}))
        });
        let (endpoint, uncertain) = (Endpoint::new(api, 1, None), RefCell::new(Vec::new()));
        let table = Table::new(&endpoint, &json!({"TableName": "t", "KeySchema": [{"AttributeName": "k"}]}));
        let requests = [put_request(r#"{"k":{"N":"1.0"}}"#), delete_request(r#"{"k":{"N":"2"}}"#)];
        table.write(&requests, &uncertain).await.unwrap();
        assert_eq!(written.try_iter().collect::<Vec<_>>(), requests);
        assert_eq!(uncertain.take(), [r#"{"k":{"N":"2"}}"#]);
    }
}
