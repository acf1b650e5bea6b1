//! The typed API: serde items, plain values as keys, and builders for conditions and updates.
//!
//! [`Items`] creates request builders. Each owns its data and does no I/O until awaited.
//!
//! Builders produce encoded keys, items and programs, which `encoded` sends. This module knows nothing of connections.

mod batch;
mod change;
mod condition;
mod get;
mod key;
mod pages;
mod range;
mod search;
mod select;
#[cfg(test)]
mod tests;
mod transaction;
mod update;
mod value;
mod write;

pub use batch::{Batch, BatchFailure};
pub use change::WriteItem;
pub use condition::{AttributePath, AttributeSize, Condition, attribute};
pub use evenkeel_caller::ItemFault;
pub use get::{GetItem, GetItems};
pub use key::{ItemKey, ToKey, ToKeyValue, ToKeyValues};
pub use pages::{Index, ItemStream, QueryItems, ScanItems};
pub use search::SearchItems;
pub use transaction::{Transaction, TransactionFailure};
pub use update::UpdateItem;
pub use value::{Binary, Decimal, Set, ToItem, ToValue};

use crate::api::changes::{ChangeStream, StreamStart};
use crate::client::Client;
use crate::detailed::DetailedError;
use change::{WriteAction, WriteRequirements};
use evenkeel_caller::{Consistency, Error, StoredItem, VectorMatch, Written};
use select::Select;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use update::Changes;

/// A handle to one table's items. Cheap to create, without I/O.
#[derive(Clone)]
pub struct Items {
    client: Client,
    table: Arc<str>,
}

impl Client {
    /// The items of the table of this name. As in all operations, it may also be the table's ARN, but not
    /// one of another region or account.
    pub fn items(&self, table: impl Into<Arc<str>>) -> Items {
        Items { client: self.clone(), table: table.into() }
    }
}

impl Items {
    /// Reads the item with this key.
    pub fn get(&self, key: impl ToKey) -> GetItem {
        GetItem {
            items: self.clone(),
            key: key.into_key(),
            consistency: Consistency::Strong,
            select: Select::default(),
        }
    }

    /// Reads the items with these keys.
    pub fn get_many<K: ToKey>(&self, keys: impl IntoIterator<Item = K>) -> GetItems {
        let keys = keys.into_iter().map(K::into_key).collect();
        GetItems {
            items: self.clone(),
            keys,
            consistency: Consistency::Strong,
            select: Select::default(),
            is_atomic: false,
        }
    }

    /// Puts an item, replacing any with the same key.
    pub fn put(&self, item: impl ToItem) -> WriteItem {
        self.order(item.into_item().map(WriteAction::Put))
    }

    /// Deletes the item with this key, if it is there.
    pub fn delete(&self, key: impl ToKey) -> WriteItem {
        self.order(Ok(WriteAction::Delete(key.into_key())))
    }

    /// Updates or creates the item with this key.
    pub fn update(&self, key: impl ToKey) -> UpdateItem {
        let changes = Changes::default();
        let requires = WriteRequirements::default();
        UpdateItem { items: self.clone(), key: key.into_key(), changes, requires }
    }

    /// Reads the items with this partition key.
    pub fn query(&self, partition: impl ToKeyValue) -> QueryItems {
        QueryItems::new(self.clone(), partition)
    }

    /// Reads all items.
    pub fn scan(&self) -> ScanItems {
        ScanItems::new(self.clone())
    }

    /// A handle to the secondary or vector index of this name.
    pub fn index(&self, name: impl Into<Arc<str>>) -> Index {
        Index { items: self.clone(), name: name.into() }
    }

    /// Opens the table's stream. Changes made after this returns are included, whatever the start.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the table has no stream, or a checkpoint belongs to another table; read errors.
    pub async fn changes(&self, start: StreamStart) -> Result<ChangeStream, Error> {
        ChangeStream::open(&self.client, &self.table, start).await
    }

    fn order(&self, action: Result<WriteAction, ItemFault>) -> WriteItem {
        WriteItem { items: self.clone(), action, requires: WriteRequirements::default() }
    }
}

macro_rules! awaited {
    ($($request:ident => $output:ty, $error:ty;)*) => {$(
        impl IntoFuture for $request {
            type Output = Result<$output, $error>;
            type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.execute())
            }
        }

        impl $request {
            /// Runs the request, as awaiting it does. A failure also has its [`Cause`](crate::Cause).
            pub async fn detailed(self) -> Result<$output, DetailedError<$error>> {
                self.await.map_err(DetailedError::new)
            }
        }
    )*};
}

awaited! {
    GetItem => Option<StoredItem>, Error;
    GetItems => Vec<Option<StoredItem>>, Error;
    WriteItem => Written, Error;
    UpdateItem => Written, Error;
    QueryItems => Vec<StoredItem>, Error;
    ScanItems => Vec<StoredItem>, Error;
    SearchItems => Vec<VectorMatch>, Error;
    Batch => (), BatchFailure;
    Transaction => (), TransactionFailure;
}

macro_rules! timed {
    ($($request:ident($($items:ident).+))*) => {$(
        impl $request {
            /// Overrides the configured timeout per operation, including retries. Each page, and each item of a batch,
            /// is one operation.
            pub fn within(mut self, timeout: Duration) -> $request {
                self.$($items).+.client = self.$($items).+.client.within(timeout);
                self
            }
        }
    )*};
}

timed! {
    GetItem(items) GetItems(items) WriteItem(items) UpdateItem(items) QueryItems(many.items) ScanItems(many.items)
    SearchItems(items)
}

macro_rules! reads {
    ($($request:ident($($options:ident)?))*) => {$(
        impl $request {
            /// Uses eventually consistent reads from the replica in the client's zone, which is faster and offloads the
            /// leader. A client without a zone still reads consistently, unless it finds no leader.
            pub fn eventually(mut self) -> $request {
                self$(.$options)?.consistency = Consistency::Eventual;
                self
            }

            /// Returns only these attributes or nested values, like DynamoDB's `ProjectionExpression`. Key attributes
            /// must be named too. Filters still see the whole item, and its whole size is charged.
            pub fn select(mut self, paths: impl IntoIterator<Item = impl Into<AttributePath>>) -> $request {
                self$(.$options)?.select = Select::new(paths.into_iter().map(Into::into));
                self
            }
        }
    )*};
}

reads! { GetItem() GetItems() QueryItems(many) ScanItems(many) SearchItems() }
