//! A checksum of the source at the cut-over, by which a later run notices writes that the target lacks.

use super::item::digest;
use super::table::Table;
use crate::api::text;
use crate::error::Result;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::cell::Cell;

/// DynamoDB keeps deleting expired items for about this long after TTL is disabled.
const EXPIRY_MARGIN_S: u64 = 1800;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Checksum {
    sum: Cell<u64>,
    /// The TTL attribute, and the Unix time up to which expiring items are left out.
    ttl: Option<(String, u64)>,
}

impl Checksum {
    pub fn new(ttl_attribute: Option<String>, now_ms: u64) -> Checksum {
        Checksum { sum: Cell::new(0), ttl: ttl_attribute.map(|name| (name, now_ms / 1000 + EXPIRY_MARGIN_S)) }
    }

    /// Adds an item, and returns its digest.
    pub fn add(&self, item: Value) -> u128 {
        let expires = self.ttl.as_ref().is_some_and(|(name, until_s)| {
            text(&item[name]["N"]).parse::<f64>().is_ok_and(|time_s| time_s <= *until_s as f64)
        });
        let digest = digest(item);
        if !expires {
            self.sum.update(|sum| sum.wrapping_add(digest as u64));
        }
        digest
    }

    /// Scans a table, and returns whether it has the same items.
    pub async fn matches(&self, table: &Table<'_>) -> Result<bool> {
        let current = Checksum { sum: Cell::new(0), ttl: self.ttl.clone() };
        let add = |item| {
            current.add(item);
            Ok(())
        };
        table.visit(add).await?;
        Ok(current == *self)
    }
}
