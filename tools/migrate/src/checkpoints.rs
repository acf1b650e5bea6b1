//! The checkpoint table: an ordinary table with the leases and progress of forwarders and migrations.
//!
//! | `job` (partition key) | `entry` (sort key) | `content` (JSON) |
//! |---|---|---|
//! | any | `lease` | the holder's token and a heartbeat counter |
//! | `forward/TABLE/NAME` | `stream` | the ARN of the stream being read |
//! | `forward/TABLE/NAME` | `shard/LABEL/ID` | the position in a shard |
//! | `migrate/TABLE` | `migration` | the latest migration into the table |
//! | `cutover` | a random ID | the time of the cut-over that commits the migrations with this ID |

use crate::api::{Api, text};
use crate::error::{Error, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub const TABLE_DEFAULT: &str = "evenkeel-checkpoints";

/// One job's entries.
#[derive(Clone)]
pub struct Checkpoints<'a> {
    pub api: &'a Api,
    pub table: &'a str,
    pub job: String,
}

impl Checkpoints<'_> {
    /// Creates the table unless it exists.
    pub async fn create(&self) -> Result {
        let keys = json!([{"AttributeName": "job", "KeyType": "HASH"}, {"AttributeName": "entry", "KeyType": "RANGE"}]);
        let table = if self.api.describe(self.table).await?.is_some() {
            self.api.wait_for(self.table, |_| true).await?
        } else {
            let types = ["job", "entry"].map(|name| json!({"AttributeName": name, "AttributeType": "S"}));
            let request = json!({
                "TableName": self.table, "KeySchema": keys, "AttributeDefinitions": types,
                "BillingMode": "PAY_PER_REQUEST",
            });
            self.api.create_table(&request).await?
        };
        if table["KeySchema"] != keys {
            let table = self.table;
            return Err(Error::Precondition(format!(
                "{table} is not a checkpoint table; change --checkpoint-table"
            )));
        }
        Ok(())
    }

    pub async fn get<T: DeserializeOwned>(&self, entry: &str) -> Result<Option<T>> {
        let request = json!({"TableName": self.table, "Key": self.key(entry), "ConsistentRead": true});
        match self.api.call("GetItem", request).await {
            Err(error) if error.is_not_found() => Ok(None),
            response => response?.get("Item").map(|item| self.parse(item)).transpose(),
        }
    }

    /// The entries with a prefix, by the rest of their names.
    pub async fn list<T: DeserializeOwned>(&self, prefix: &str) -> Result<Vec<(String, T)>> {
        let request = json!({
            "TableName": self.table, "ConsistentRead": true,
            "KeyConditionExpression": "job = :job AND begins_with(entry, :prefix)",
            "ExpressionAttributeValues": {":job": {"S": self.job}, ":prefix": {"S": prefix}},
        });
        let items =
            self.api.list("Query", request, "Items", ["LastEvaluatedKey", "ExclusiveStartKey"]).await?;
        let name = |item: &Value| text(&item["entry"]["S"]).replacen(prefix, "", 1);
        items.iter().map(|item| Ok((name(item), self.parse(item)?))).collect()
    }

    pub async fn put(&self, entry: &str, content: &impl Serialize) -> Result {
        self.api
            .call("PutItem", json!({"TableName": self.table, "Item": self.item(entry, content)}))
            .await
            .map(drop)
    }

    /// Like [`Checkpoints::put`], without retries.
    pub async fn put_once(&self, entry: &str, content: &impl Serialize) -> Result {
        let request = json!({"TableName": self.table, "Item": self.item(entry, content)});
        self.api.attempt("PutItem", request.to_string().into()).await.map(drop)
    }

    /// Replaces `old` with `new`, and returns false if the entry has other content. Safe to retry.
    pub async fn swap<T: Serialize>(&self, entry: &str, old: &T, new: &T) -> Result<bool> {
        let request = json!({
            "TableName": self.table, "Item": self.item(entry, new),
            "ConditionExpression": "attribute_not_exists(content) OR content IN (:old, :new)",
            "ExpressionAttributeValues": {":old": attribute(old), ":new": attribute(new)},
        });
        match self.api.call("PutItem", request).await {
            Err(error) if error.code() == "ConditionalCheckFailedException" => Ok(false),
            result => result.map(|_| true),
        }
    }

    pub async fn delete(&self, entry: &str) -> Result {
        self.api.call("DeleteItem", json!({"TableName": self.table, "Key": self.key(entry)})).await.map(drop)
    }

    fn key(&self, entry: &str) -> Value {
        json!({"job": {"S": self.job}, "entry": {"S": entry}})
    }

    fn item(&self, entry: &str, content: &impl Serialize) -> Value {
        let mut item = self.key(entry);
        item["content"] = attribute(content);
        item
    }

    fn parse<T: DeserializeOwned>(&self, item: &Value) -> Result<T> {
        serde_json::from_str(text(&item["content"]["S"]))
            .map_err(|error| Error::Precondition(format!("invalid item in {}: {item}: {error}", self.table)))
    }
}

fn attribute(content: &impl Serialize) -> Value {
    json!({"S": json!(content).to_string()})
}
