//! DynamoDB's API over HTTP/1.1: a router, or any other implementation.

use super::access::{AccessArguments, CREATE_TIMEOUT, part_of};
use super::items::{self, MISSING, Template, Templates};
use super::ownership::{self, Page, TAG};
use super::{Address, Slowest};
use crate::error::BenchError;
use evenkeel_http::{Connections, Endpoint};
use evenkeel_load::{Dataset, Fault, FaultKind, Operation, Session, Shape, Target, ThreadIndex};
use evenkeel_model::cold::SortedMap;
use http::header::SERVER;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An endpoint of the API.
#[derive(Clone)]
pub struct Http {
    endpoint: Endpoint,
    connections: Option<u32>,
    may_overwrite: bool,
    slowest: Arc<Slowest>,
}

impl Http {
    /// The endpoint at an address.
    ///
    /// # Errors
    /// If the host, the CA file or the access key is invalid.
    pub fn new(address: &Address, access: &AccessArguments) -> Result<Http, BenchError> {
        let endpoint = Endpoint::with_key(address, None, access.ca.as_deref())?;
        let endpoint = if access.unsigned { endpoint } else { endpoint.signed_from_environment()? };
        Ok(Http {
            endpoint,
            connections: access.connections,
            may_overwrite: access.overwrite,
            slowest: Arc::default(),
        })
    }

    /// The same endpoint, whose sessions add their slowest requests to this list.
    pub fn reporting_to(self, slowest: &Arc<Slowest>) -> Http {
        Http { slowest: Arc::clone(slowest), ..self }
    }

    /// Connections for this many requests at a time.
    ///
    /// # Errors
    /// If the endpoint cannot be reached.
    pub async fn connections(&self, most: u32) -> Result<Connections, Fault> {
        Connections::open(self.endpoint.clone(), most).await
    }

    /// Checks that a load may write to this table, if it exists.
    ///
    /// # Errors
    /// It may be an application's.
    pub async fn check_table(&self, table: &str) -> Result<(), Fault> {
        if self.may_overwrite {
            return Ok(());
        }
        let connections = self.connections(1).await?;
        match connections.manage("DescribeTable", &json!({ "TableName": table })).await {
            Err(fault) if fault.code == "ResourceNotFoundException" => Ok(()),
            // A user who may not describe the table may still scan it.
            described => check_owner(&connections, table, &described.unwrap_or_default()["Table"]).await,
        }
    }

    /// The server's name, if it reports one.
    ///
    /// # Errors
    /// If the endpoint does not answer.
    pub async fn about(&self) -> Result<Vec<String>, Fault> {
        let answer = self.connections(1).await?.send("ListTables", r#"{"Limit":1}"#).await?;
        let name = answer.headers.get(SERVER).and_then(|name| name.to_str().ok());
        Ok(name.map(|name| format!("server: {name}")).into_iter().collect())
    }
}

impl From<Endpoint> for Http {
    fn from(endpoint: Endpoint) -> Http {
        Http { endpoint, connections: None, may_overwrite: false, slowest: Arc::default() }
    }
}

impl Target for Http {
    type Session = HttpSession;

    async fn prepare(&self, dataset: &Dataset) -> Result<(), Fault> {
        let connections = self.connections(1).await?;
        let began = Instant::now();
        let mut is_made = false;
        loop {
            match connections.manage("DescribeTable", &json!({ "TableName": dataset.table })).await {
                Ok(described) => {
                    let table = &described["Table"];
                    check_keys(&dataset.table, table)?;
                    if table["TableStatus"] == "ACTIVE" {
                        if self.may_overwrite {
                            return Ok(());
                        }
                        return check_owner(&connections, &dataset.table, table).await;
                    }
                }
                // A new table may briefly be unknown.
                Err(fault) if fault.code == "ResourceNotFoundException" => {
                    if !is_made {
                        create_table(&connections, &dataset.table).await?;
                        is_made = true;
                    }
                }
                Err(fault) => return Err(fault),
            }
            if began.elapsed() > CREATE_TIMEOUT {
                let message = format!("table {} is not active after {CREATE_TIMEOUT:?}", dataset.table);
                return Err(Fault { kind: FaultKind::Refused, code: "table in use".to_owned(), message });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn connect(&self, dataset: &Dataset, share: ThreadIndex) -> Result<HttpSession, Fault> {
        let most = self.connections.map_or(share.in_flight_max, |all| part_of(all, share));
        let connections = self.connections(most.max(1)).await?;
        Ok(HttpSession {
            connections,
            slowest: Arc::clone(&self.slowest),
            dataset: dataset.clone(),
            requests: Requests::new(&dataset.table, dataset.shape),
        })
    }
}

/// The key attributes of a table, as its description and requests name them.
fn key_schema() -> Value {
    json!([
        { "AttributeName": items::PARTITION, "KeyType": "HASH" },
        { "AttributeName": items::SORT, "KeyType": "RANGE" },
    ])
}

async fn create_table(connections: &Connections, table: &str) -> Result<(), Fault> {
    let text = |name: &str| json!({ "AttributeName": name, "AttributeType": "S" });
    let plain = json!({
        "TableName": table,
        "KeySchema": key_schema(),
        "AttributeDefinitions": [text(items::PARTITION), text(items::SORT)],
        "BillingMode": "PAY_PER_REQUEST",
    });
    let mut tagged = plain.clone();
    tagged["Tags"] = json!([tag()]);
    match connections.manage("CreateTable", &tagged).await {
        // The endpoint may have no tags, or the user no permission to set them.
        Err(fault) if fault.kind != FaultKind::Unanswered => {
            connections.manage("CreateTable", &plain).await.map(drop)
        }
        created => created.map(drop),
    }
}

fn tag() -> Value {
    json!({ "Key": TAG.0, "Value": TAG.1 })
}

async fn check_owner(connections: &Connections, table: &str, description: &Value) -> Result<(), Fault> {
    let tags =
        connections.manage("ListTagsOfResource", &json!({ "ResourceArn": description["TableArn"] })).await;
    if tags.is_ok_and(|tags| tags["Tags"].as_array().is_some_and(|tags| tags.contains(&tag()))) {
        return Ok(());
    }
    let mut start = Value::Null;
    let next_page = async |limit: Option<u32>| {
        let mut request = json!({ "TableName": table, "ConsistentRead": true });
        if let Some(limit) = limit {
            request["Limit"] = limit.into();
        }
        if !start.is_null() {
            request["ExclusiveStartKey"] = start.take();
        }
        let page = connections.manage("Scan", &request).await?;
        start = page["LastEvaluatedKey"].clone();
        let is_own = |item: &Value| ownership::is_own(|name| item[name]["S"].as_str());
        Ok(Page::new(
            page["Items"].as_array().is_some_and(|items| items.iter().all(is_own)),
            !start.is_null(),
        ))
    };
    ownership::check_items(table, next_page).await
}

fn check_keys(name: &str, table: &Value) -> Result<(), Fault> {
    if table["KeySchema"] == key_schema() {
        return Ok(());
    }
    let message = format!(
        "table {name} exists, but not with the keys {} and {}; choose another one",
        items::PARTITION,
        items::SORT
    );
    Err(Fault { kind: FaultKind::Refused, code: "other keys".to_owned(), message })
}

/// The connections of a thread, and the requests that it sends.
pub struct HttpSession {
    connections: Connections,
    slowest: Arc<Slowest>,
    dataset: Dataset,
    requests: Requests,
}

/// Bodies of requests about one table.
struct Requests {
    get: Template,
    get_any: Template,
    put: Templates,
    update: Template,
    /// A prefix, to which the limit is appended.
    query: Template,
    scan: Template,
    batch_get: List,
    batch_put: List,
    transaction: List,
    /// Elements of those three lists.
    batch_key: Template,
    batch_item: Templates,
    transaction_item: Templates,
    /// The quoted name of an attribute that every item has.
    item_marker: String,
}

/// A request with a list of elements.
struct List {
    before: Vec<u8>,
    after: Vec<u8>,
}

impl List {
    /// Elements are inserted into the request's only empty list.
    fn new(request: &Value) -> List {
        let request = request.to_string();
        let (before, after) = request.split_once("[]").expect("it has an empty list");
        List { before: format!("{before}[").into_bytes(), after: format!("]{after}").into_bytes() }
    }

    fn with(&self, elements: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
        let mut request = self.before.clone();
        for (index, element) in elements.enumerate() {
            request.extend((index > 0).then_some(b','));
            request.extend_from_slice(&element);
        }
        request.extend_from_slice(&self.after);
        request
    }
}

fn key() -> Value {
    items::json(items::key().as_slice())
}

/// Templates of a request, or of an element of one, that contains an item.
fn with_item(shape: Shape, around: impl Fn(Value) -> Value + 'static) -> Templates {
    Templates::new(move |variant| {
        around(items::json(items::attributes(shape, variant).as_slice())).to_string().into()
    })
}

/// A request that ends where its limit belongs.
fn unlimited(request: &Value) -> Template {
    let mut request = request.to_string();
    request.pop();
    Template::new(format!("{request},\"Limit\":"))
}

fn limited(mut request: Vec<u8>, items_max: u32) -> Vec<u8> {
    request.extend_from_slice(format!("{items_max}}}").as_bytes());
    request
}

impl Requests {
    fn new(table: &str, shape: Shape) -> Requests {
        let get = |is_consistent: bool| {
            let get = json!({ "TableName": table, "Key": key(), "ConsistentRead": is_consistent });
            Template::new(get.to_string())
        };
        let update = json!({
            "TableName": table,
            "Key": key(),
            "UpdateExpression": "SET #v = :v",
            "ConditionExpression": "attribute_exists(#p)",
            "ExpressionAttributeNames": { "#v": items::VERSION, "#p": items::PARTITION },
            "ExpressionAttributeValues": { ":v": { "S": items::VERSION_MARK } },
        });
        let query = json!({
            "TableName": table,
            "KeyConditionExpression": "#p = :p AND #s >= :s",
            "ExpressionAttributeNames": { "#p": items::PARTITION, "#s": items::SORT },
            "ExpressionAttributeValues": {
                ":p": { "S": items::PARTITION_MARK }, ":s": { "S": items::SORT_MARK },
            },
            "ConsistentRead": true,
        });
        let scan = json!({ "TableName": table, "ExclusiveStartKey": key(), "ConsistentRead": true });
        let wanted = json!({ "Keys": [], "ConsistentRead": true });
        let name = table.to_owned();
        let put = move |item: Value| json!({ "TableName": name, "Item": item });
        Requests {
            get: get(true),
            get_any: get(false),
            put: with_item(shape, put.clone()),
            update: Template::new(update.to_string()),
            query: unlimited(&query),
            scan: unlimited(&scan),
            batch_get: List::new(&json!({ "RequestItems": { table: wanted } })),
            batch_put: List::new(&json!({ "RequestItems": { table: [] } })),
            transaction: List::new(&json!({ "TransactItems": [] })),
            batch_key: Template::new(key().to_string()),
            batch_item: with_item(shape, |item| json!({ "PutRequest": { "Item": item } })),
            transaction_item: with_item(shape, move |item| json!({ "Put": put(item) })),
            item_marker: format!("\"{}\"", items::VERSION),
        }
    }
}

impl Session for HttpSession {
    async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
        let place = |item: u64| self.dataset.place(item);
        match *operation {
            Operation::Get { item, is_consistent: true } => self.get(&self.requests.get, item).await,
            Operation::Get { item, is_consistent: false } => self.get(&self.requests.get_any, item).await,
            Operation::Put { item, version, bytes } => self.put(item, version, bytes).await,
            Operation::Update { item, version } => {
                let request = self.requests.update.filled(place(item), version);
                match self.ask("UpdateItem", request).await {
                    Err(fault) if fault.code == "ConditionalCheckFailedException" => {
                        items::missing(&self.dataset, item)
                    }
                    updated => updated.map(drop),
                }
            }
            Operation::ReadModifyWrite { item, version, bytes } => {
                self.get(&self.requests.get, item).await?;
                self.put(item, version, bytes).await
            }
            Operation::Query { item, items_max } => {
                let request = limited(self.requests.query.filled(place(item), 0), items_max);
                let page = self.ask("Query", request).await?;
                self.check(item, &page)
            }
            Operation::Scan { item, items_max } => {
                let request = limited(self.requests.scan.filled(place(item), 0), items_max);
                self.ask("Scan", request).await.map(drop)
            }
            Operation::BatchGet { ref items } => {
                let key = &self.requests.batch_key;
                let keys = items.iter().map(|item| key.filled(place(*item), 0));
                let request = self.requests.batch_get.with(keys);
                let answer = self.ask("BatchGetItem", request).await?;
                check_batch(&answer)?;
                self.check_all(items, &answer)
            }
            Operation::BatchPut { ref items, version, bytes } => {
                let put = &self.requests.batch_item;
                let puts = items.iter().map(|item| put.write(&self.dataset, *item, version, bytes));
                let request = self.requests.batch_put.with(puts);
                check_batch(&self.ask("BatchWriteItem", request).await?)
            }
            Operation::Transaction { ref items, version, bytes } => {
                let put = &self.requests.transaction_item;
                let puts = items.iter().map(|item| put.write(&self.dataset, *item, version, bytes));
                let request = self.requests.transaction.with(puts);
                self.ask("TransactWriteItems", request).await.map(drop)
            }
        }
    }

    async fn close(&self) {
        self.connections.close();
    }
}

impl HttpSession {
    async fn ask(&self, operation: &str, body: Vec<u8>) -> Result<bytes::Bytes, Fault> {
        let began = Instant::now();
        let answer = self.connections.send(operation, body).await?;
        let id = || answer.headers.get("x-amzn-requestid")?.to_str().ok();
        self.slowest.record(began.elapsed(), || Some(format!("{operation} {}", id()?)));
        answer.success()
    }

    async fn get(&self, request: &Template, item: u64) -> Result<(), Fault> {
        let request = request.filled(self.dataset.place(item), 0);
        let answer = self.ask("GetItem", request).await?;
        self.check(item, &answer)
    }

    async fn put(&self, item: u64, version: u32, bytes: u32) -> Result<(), Fault> {
        let request = self.requests.put.write(&self.dataset, item, version, bytes);
        self.ask("PutItem", request).await.map(drop)
    }

    /// The items in a response. Only searches for an attribute name, because parsing the JSON would cost more than the
    /// request.
    fn items_in(&self, answer: &[u8]) -> impl Iterator<Item = ()> {
        let name = self.requests.item_marker.as_bytes();
        answer.windows(name.len()).filter(move |window| window[0] == name[0] && *window == name).map(drop)
    }

    /// Checks that a response contains an item.
    fn check(&self, item: u64, answer: &[u8]) -> Result<(), Fault> {
        self.items_in(answer).next().map_or_else(|| items::missing(&self.dataset, item), Ok)
    }

    /// Checks that a response has as many items as were asked for, apart from those whose insert may be in flight.
    fn check_all(&self, items: &[u64], answer: &[u8]) -> Result<(), Fault> {
        let expected = items.iter().filter(|item| **item < self.dataset.items).count();
        let found = self.items_in(answer).take(expected).count();
        if found == expected {
            return Ok(());
        }
        let message =
            format!("{} has only {found} of a batch's {expected} items; was it filled?", self.dataset.table);
        Err(Fault { kind: FaultKind::Refused, code: MISSING.to_owned(), message })
    }
}

/// A batch's unprocessed items.
#[derive(Deserialize)]
struct Unprocessed {
    #[serde(rename = "UnprocessedItems", alias = "UnprocessedKeys", default)]
    tables: SortedMap<String, IgnoredAny>,
}

/// Counts unprocessed items as throttling, which is how DynamoDB reports a partly throttled batch.
fn check_batch(answer: &[u8]) -> Result<(), Fault> {
    let (kind, code, message) = match serde_json::from_slice::<Unprocessed>(answer) {
        Ok(left) if left.tables.is_empty() => return Ok(()),
        Ok(_) => (FaultKind::Throttled, "unprocessed", "a batch returned unprocessed items".to_owned()),
        Err(error) => (FaultKind::Refused, "wrong answer", format!("the answer to a batch: {error}")),
    };
    Err(Fault { kind, code: code.to_owned(), message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_json_with_the_items_in_them() {
        let requests = Requests::new("a-table", Shape::Random);
        let json = |bytes: Vec<u8>| -> Value {
            serde_json::from_slice(&bytes).unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&bytes)))
        };
        let key = json!({ "pk": { "S": "0000000007" }, "sk": { "S": "0000000001" } });
        let put = json(requests.put.of(100).filled((7, 1), 3));
        assert_eq!((&put["Item"]["pk"], &put["Item"]["version"]["S"]), (&key["pk"], &json!("0000000003")));
        let scan = json(limited(requests.scan.filled((7, 1), 0), 25));
        assert_eq!((&scan["ExclusiveStartKey"], &scan["Limit"]), (&key, &json!(25)));
        let query = json(limited(requests.query.filled((7, 1), 0), 5));
        assert_eq!(query["ExpressionAttributeValues"][":s"], key["sk"]);
        let element = || requests.batch_key.filled((7, 1), 0);
        let batch = json(requests.batch_get.with([element(), element()].into_iter()));
        assert_eq!(batch["RequestItems"]["a-table"]["Keys"], json!([key, key]));
        let part = || requests.transaction_item.of(100).filled((7, 1), 3);
        let transaction = json(requests.transaction.with([part(), part()].into_iter()));
        let wanted = json!({ "Put": put });
        assert_eq!(transaction, json!({ "TransactItems": [wanted, wanted] }));
        let none = json(requests.batch_put.with(std::iter::empty()));
        assert_eq!(none, json!({ "RequestItems": { "a-table": [] } }));
    }

    #[test]
    fn unprocessed_items_count_as_throttling() {
        assert_eq!(check_batch(br#"{"Responses":{"t":[{"a":{"S":"b"}}]},"UnprocessedKeys":{}}"#), Ok(()));
        assert_eq!(check_batch(b"{}"), Ok(()));
        let left = check_batch(br#"{"UnprocessedItems":{"t":[{}]}}"#).unwrap_err();
        assert_eq!((left.kind, &*left.code), (FaultKind::Throttled, "unprocessed"));
        assert_eq!(check_batch(b"<html>").unwrap_err().kind, FaultKind::Refused);
    }
}
