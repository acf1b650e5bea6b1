//! The requests of applications: nested items through a router, on tables with a stream or an index.

use super::Request;
use crate::error::{BenchError, InPhase};
use crate::{http, tables};
use evenkeel_client_core::Client;
use evenkeel_http::{Connections, Endpoint};
use evenkeel_model::catalogue::TableStatus;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tokio::net::TcpStream;

const PHASE: &str = "operations";
/// Each of up to 1,024 workers has two items to itself.
const ITEMS: u32 = 2100;
/// Items per partition key, which a query or a batch reads.
const COLLECTION_ITEMS: u32 = 100;
const BATCH_WRITE_ITEMS: u32 = 25;

/// A table of nested items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    Plain,
    KeysOnly,
    NewImage,
    Indexed,
}

/// A worker with its own connection.
pub struct OperationSlot {
    address: SocketAddr,
    stream: TcpStream,
    table: String,
    number: u32,
    response: Vec<u8>,
}

impl Request {
    /// Its table, if it works on nested items.
    pub(super) fn table(self) -> Option<Table> {
        match self {
            Request::Get | Request::Put | Request::GetItem | Request::PutItem | Request::SecureGetItem => {
                None
            }
            Request::PutKeysOnly => Some(Table::KeysOnly),
            Request::PutNewImage => Some(Table::NewImage),
            Request::PutIndexed => Some(Table::Indexed),
            _ => Some(Table::Plain),
        }
    }

    /// Its rough cost in gets of a flat item, by which rounds are shortened.
    pub(super) fn weight(self) -> u32 {
        match self {
            Request::Query
            | Request::Count
            | Request::Projection
            | Request::BatchGet
            | Request::Transaction => 32,
            _ => self.table().map_or(1, |_| 8),
        }
    }
}

fn key(number: u32) -> Value {
    json!({ "pk": { "S": format!("user-{}", number / COLLECTION_ITEMS) }, "sk": { "N": number.to_string() } })
}

/// An order of about 650 bytes and 30 values. Each call returns other content.
fn item(number: u32) -> Value {
    let line = json!({ "M": { "sku": { "S": "A-1000-XL" }, "title": { "S": "t".repeat(75) }, "count": { "N": "2" }, "price": { "N": "19.99" } } });
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let mut item = key(number);
    item["status"] = json!({ "S": format!("shipped-{number}") });
    item["updated"] = json!({ "N": now.as_nanos().to_string() });
    item["lines"] = json!({ "L": vec![line; 5] });
    item
}

impl Table {
    /// Creates and fills it.
    pub async fn create(self, client: &Client, address: SocketAddr) -> Result<(), BenchError> {
        let router = Connections::lazy(Endpoint::plain(address), 1);
        let (name, attributes) = (format!("{self:?}"), [("pk", "S"), ("sk", "N"), ("status", "S")]);
        let attributes =
            attributes.map(|(name, kind)| json!({ "AttributeName": name, "AttributeType": kind }));
        let key = |name, kind| json!({ "AttributeName": name, "KeyType": kind });
        let mut table = json!({
            "TableName": name,
            "BillingMode": "PAY_PER_REQUEST",
            "AttributeDefinitions": attributes[..if self == Table::Indexed { 3 } else { 2 }],
            "KeySchema": [key("pk", "HASH"), key("sk", "RANGE")],
        });
        let stream = |view| json!({ "StreamEnabled": true, "StreamViewType": view });
        let index = json!({ "IndexName": "status", "KeySchema": [key("status", "HASH")], "Projection": { "ProjectionType": "ALL" } });
        match self {
            Table::Plain => {}
            Table::KeysOnly => table["StreamSpecification"] = stream("KEYS_ONLY"),
            Table::NewImage => table["StreamSpecification"] = stream("NEW_IMAGE"),
            Table::Indexed => table["GlobalSecondaryIndexes"] = json!([index]),
        }
        router.manage("CreateTable", &table).await.phase(PHASE)?;
        tables::wait_until(client, &name, tables::ACTIVE_TIMEOUT, |row| row.status == TableStatus::Active)
            .await?;
        for first in (0..ITEMS).step_by(BATCH_WRITE_ITEMS as usize) {
            let puts = (first..first + BATCH_WRITE_ITEMS)
                .map(|number| json!({ "PutRequest": { "Item": item(number) } }));
            let batch = json!({ "RequestItems": { &name: Value::from_iter(puts) } });
            let response = router.manage("BatchWriteItem", &batch).await.phase(PHASE)?;
            if response["UnprocessedItems"] != json!({}) {
                return Err(format!("BatchWriteItem left items of {name} unprocessed")).phase(PHASE);
            }
        }
        Ok(())
    }
}

impl OperationSlot {
    pub async fn connect(
        address: SocketAddr,
        table: Table,
        worker: u32,
    ) -> Result<OperationSlot, BenchError> {
        let (stream, table) = (http::connect(address).await.phase(PHASE)?, format!("{table:?}"));
        // The step is coprime to half of the items, and spreads workers over the collections.
        let number = worker * (COLLECTION_ITEMS + 1) % (ITEMS / 2);
        Ok(OperationSlot { address, stream, table, number, response: Vec::new() })
    }

    /// Sends one request, and checks that all of it was served.
    pub async fn send(&mut self, request: Request) -> Result<(), String> {
        let (table, number) = (&self.table, self.number);
        let put = |number| json!({ "TableName": table, "Item": item(number) });
        let query = |option: &str, value: &str| {
            let (condition, values) = ("pk = :pk", json!({ ":pk": key(number)["pk"] }));
            let body = json!({ "TableName": table, "KeyConditionExpression": condition, "ExpressionAttributeValues": values, option: value });
            ("Query", body, r#""Count":100,"#)
        };
        let (operation, body, expected) = match request {
            Request::Query => query("Select", "ALL_ATTRIBUTES"),
            Request::Count => query("Select", "COUNT"),
            Request::Projection => query("ProjectionExpression", "sk, updated"),
            Request::BatchGet => {
                let keys = Value::from_iter((0..COLLECTION_ITEMS).map(|step| key(number + 10 * step)));
                (
                    "BatchGetItem",
                    json!({ "RequestItems": { table: { "Keys": keys } } }),
                    r#""UnprocessedKeys":{}"#,
                )
            }
            Request::Transaction => {
                let puts = [number, number + ITEMS / 2].map(|number| json!({ "Put": put(number) }));
                ("TransactWriteItems", json!({ "TransactItems": puts }), "{}")
            }
            _ => ("PutItem", put(number), "{}"),
        };
        let mut request = http::post(self.address, operation, &body.to_string());
        let result = http::exchange(&mut self.stream, request.fill(0, 0), &mut self.response).await;
        let (is_ok, text) =
            (result.map_err(|error| error.to_string())?.is_ok, String::from_utf8_lossy(&self.response));
        if is_ok && text.contains(expected) { Ok(()) } else { Err(format!("{operation}: {text:.1000}")) }
    }
}
