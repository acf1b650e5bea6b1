//! Operations on encoded keys and items, as routers and importers use them.

use crate::client::Client;
use crate::telemetry::latency::Operation;
use evenkeel_availability::{READS, WRITES};
use evenkeel_caller::{Change, Consistency, Error, GetItem, StoredItem, WriteItem, Written};
use evenkeel_model::catalogue::TableRow;
pub use evenkeel_wire::hint::AttemptHint;
pub use evenkeel_wire::message::{Attempt, WriteOptions};
use std::pin::pin;

/// A put or delete among others to its table.
#[derive(Clone, Copy)]
pub struct EncodedWrite<'a> {
    pub key: &'a [u8],
    /// `None` for a delete.
    pub item: Option<&'a [u8]>,
    pub options: WriteOptions<'a>,
}

#[doc(hidden)]
impl Client {
    /// Reads one item.
    pub fn get_encoded(
        &self,
        table: &TableRow,
        key: &[u8],
        consistency: Consistency,
    ) -> impl Future<Output = Result<Option<StoredItem>, Error>> {
        // An `async fn` would store the arguments a second time.
        self.get_selected(table, key, consistency, &[])
    }

    /// Like [`Client::get_encoded`], with an encoded `Selection` that nodes may ignore. For routers.
    pub async fn get_selected(
        &self,
        table: &TableRow,
        key: &[u8],
        consistency: Consistency,
        selection: &[u8],
    ) -> Result<Option<StoredItem>, Error> {
        let _begun = self.inner().in_flight.begin()?;
        let timed = self.inner().timing.begin(Operation::Get, table);
        let options = self.options_at(Some(timed.began));
        let found = timed
            .scope(pin!(self.caller().get(GetItem { table, key, consistency, selection }, options)))
            .await;
        timed.end(&found);
        self.inner().count(table, READS, &found);
        found
    }

    /// Puts an item encoded by [`encode_item`](crate::encode_item), and returns the old one if `return_old`. The write
    /// is durable on return.
    pub async fn put_encoded(
        &self,
        table: &TableRow,
        key: &[u8],
        item: &[u8],
        return_old: bool,
    ) -> Result<Option<StoredItem>, Error> {
        let options = WriteOptions { return_old: return_old.into(), ..WriteOptions::default() };
        Ok(self.write_encoded(table, key, Change::Put(item), options).await?.old)
    }

    /// Deletes one item, if it is there; returns it if `return_old`. It is durable when this returns.
    pub async fn delete_encoded(
        &self,
        table: &TableRow,
        key: &[u8],
        return_old: bool,
    ) -> Result<Option<StoredItem>, Error> {
        let options = WriteOptions { return_old: return_old.into(), ..WriteOptions::default() };
        Ok(self.write_encoded(table, key, Change::Delete, options).await?.old)
    }

    /// Writes one item with options. The write is durable on return. A write without a token gets one, so that it is
    /// applied once however often it is retried.
    pub fn write_encoded(
        &self,
        table: &TableRow,
        key: &[u8],
        change: Change<'_>,
        options: WriteOptions<'_>,
    ) -> impl Future<Output = Result<Written, Error>> {
        self.write_attempt(table, key, change, options, None)
    }

    /// Like [`Client::write_encoded`], for a write that may be an attempt of an SDK's call. For routers.
    pub async fn write_attempt(
        &self,
        table: &TableRow,
        key: &[u8],
        change: Change<'_>,
        options: WriteOptions<'_>,
        hint: Option<AttemptHint>,
    ) -> Result<Written, Error> {
        let _begun = self.inner().in_flight.begin()?;
        let operation = match change {
            Change::Put(_) => Operation::Put,
            Change::Delete => Operation::Delete,
            Change::Update { .. } => Operation::Update,
        };
        let timed = self.inner().timing.begin(operation, table);
        let call = self.options_at(Some(timed.began));
        let written = timed
            .scope(pin!(self.caller().write(WriteItem { table, key, change, options, hint }, call)))
            .await;
        timed.end(&written);
        match written {
            // The cluster has served the request.
            Err(Error::ConditionFailed { .. }) => self.inner().count(table, WRITES, &Ok(())),
            _ => self.inner().count(table, WRITES, &written),
        }
        written
    }

    /// Like [`Client::write_attempt`] for each write, but with one message per partition. The keys must differ. The writes
    /// succeed or fail independently, and their results are in order.
    pub async fn write_all(
        &self,
        table: &TableRow,
        writes: &[EncodedWrite<'_>],
        hint: Option<AttemptHint>,
    ) -> Vec<Result<Written, Error>> {
        let _begun = match self.inner().in_flight.begin() {
            Ok(begun) => begun,
            Err(error) => return vec![Err(error); writes.len()],
        };
        let mut items = Vec::with_capacity(writes.len());
        for &EncodedWrite { key, item, options } in writes {
            items.push(WriteItem {
                table,
                key,
                change: item.map_or(Change::Delete, Change::Put),
                options,
                hint,
            });
        }
        let timed = self.inner().timing.begin(Operation::Put, table);
        let results = timed.scope(pin!(self.caller().write_all(items, self.options()))).await;
        timed.end(results.iter().find(|result| result.is_err()).unwrap_or(&Ok(Written::default())));
        for result in &results {
            self.inner().count(table, WRITES, result);
        }
        results
    }

    /// Returns the result of the write with this key and these options if any attempt of it was applied. After `None`, no
    /// attempt ever is. The options must have a token. For routers.
    pub async fn cancel_write(
        &self,
        table: &TableRow,
        key: &[u8],
        options: WriteOptions<'_>,
        hint: Option<AttemptHint>,
    ) -> Result<Option<Written>, Error> {
        let _begun = self.inner().in_flight.begin()?;
        let write = WriteItem { table, key, change: Change::Delete, options, hint };
        self.caller().cancel_write(write, self.options_at(None)).await
    }

    /// Like [`Client::cancel_write`], without any effect. A final rejection is returned as that error. For routers.
    pub async fn find_write(
        &self,
        table: &TableRow,
        key: &[u8],
        options: WriteOptions<'_>,
        hint: Option<AttemptHint>,
    ) -> Result<Option<Written>, Error> {
        let _begun = self.inner().in_flight.begin()?;
        let write = WriteItem { table, key, change: Change::Delete, options, hint };
        self.caller().find_write(write, self.options_at(None)).await
    }
}
