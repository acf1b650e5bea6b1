//! Typed items: structs that serde knows, keys as plain values, and conditions and updates that are built.
//!
//! [`Items`] makes requests. Their methods say more about them, and awaiting them carries them out. Each owns all that
//! it needs and asks nobody before.
//!
//! What is built here ends up as encoded keys, items and programs, which `encoded` sends. Nothing here knows of
//! connections.

mod batch;
mod change;
mod condition;
mod get;
mod key;
mod pages;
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
pub use key::{ItemKey, ToKey, ToKeyValue};
pub use pages::{Index, ItemStream, QueryItems, ScanItems};
pub use transaction::{Transaction, TransactionFailure};
pub use update::UpdateItem;
pub use value::{Binary, Decimal, Set, ToItem, ToValue};

use crate::client::Client;
use change::{Deed, Demands};
use evenkeel_caller::{Consistency, Error, StoredItem, Written};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use update::Changes;

/// The items of one table. It costs next to nothing to make, and asks nobody.
#[derive(Clone)]
pub struct Items {
    client: Client,
    table: Arc<str>,
}

impl Client {
    /// The items of the table of this name. As in all operations, it may also be the table's ARN.
    pub fn items(&self, table: impl Into<Arc<str>>) -> Items {
        Items { client: self.clone(), table: table.into() }
    }
}

impl Items {
    /// Reads the item with this key.
    pub fn get(&self, key: impl ToKey) -> GetItem {
        GetItem { items: self.clone(), key: key.into_key(), consistency: Consistency::Strong }
    }

    /// Reads the items with these keys.
    pub fn get_many<K: ToKey>(&self, keys: impl IntoIterator<Item = K>) -> GetItems {
        let keys = keys.into_iter().map(K::into_key).collect();
        GetItems { items: self.clone(), keys, consistency: Consistency::Strong, are_together: false }
    }

    /// Puts an item, in place of one with the same key.
    pub fn put(&self, item: impl ToItem) -> WriteItem {
        self.order(item.into_item().map(Deed::Put))
    }

    /// Deletes the item with this key, if it is there.
    pub fn delete(&self, key: impl ToKey) -> WriteItem {
        self.order(Ok(Deed::Delete(key.into_key())))
    }

    /// Changes the item with this key, or makes it.
    pub fn update(&self, key: impl ToKey) -> UpdateItem {
        let (changes, demands) = (Changes::default(), Demands::default());
        UpdateItem { items: self.clone(), key: key.into_key(), changes, demands }
    }

    /// Reads the items with this partition key.
    pub fn query(&self, partition: impl ToKeyValue) -> QueryItems {
        QueryItems::new(self.clone(), partition.into_key_value())
    }

    /// Reads all items.
    pub fn scan(&self) -> ScanItems {
        ScanItems::new(self.clone())
    }

    /// What a secondary index of this name holds of them.
    pub fn index(&self, name: impl Into<Arc<str>>) -> Index {
        Index { items: self.clone(), name: name.into() }
    }

    fn order(&self, deed: Result<Deed, ItemFault>) -> WriteItem {
        WriteItem { items: self.clone(), deed, demands: Demands::default() }
    }
}

/// A request that is being carried out.
type Begun<T> = Pin<Box<dyn Future<Output = T> + Send>>;

macro_rules! awaited {
    ($($request:ident => $output:ty;)*) => {$(
        impl IntoFuture for $request {
            type Output = $output;
            type IntoFuture = Begun<$output>;

            fn into_future(self) -> Begun<$output> {
                Box::pin(self.carry_out())
            }
        }
    )*};
}

awaited! {
    GetItem => Result<Option<StoredItem>, Error>;
    GetItems => Result<Vec<Option<StoredItem>>, Error>;
    WriteItem => Result<Written, Error>;
    UpdateItem => Result<Written, Error>;
    QueryItems => Result<Vec<StoredItem>, Error>;
    ScanItems => Result<Vec<StoredItem>, Error>;
    Batch => Result<(), BatchFailure>;
    Transaction => Result<(), TransactionFailure>;
}

macro_rules! timed {
    ($($request:ident($($items:ident).+))*) => {$(
        impl $request {
            /// Lets each operation take this long, retries included, instead of what the client's configuration says. A
            /// page is an operation, and so is each item of many.
            pub fn within(mut self, timeout: Duration) -> $request {
                self.$($items).+.client = self.$($items).+.client.within(timeout);
                self
            }
        }
    )*};
}

timed! {
    GetItem(items) GetItems(items) WriteItem(items) UpdateItem(items) QueryItems(many.items) ScanItems(many.items)
}

macro_rules! eventual {
    ($($request:ident($($consistency:ident).+))*) => {$(
        impl $request {
            /// Takes items as they were not long ago, from the replica in the client's own zone. That is faster, and
            /// spares the leader. A client without a zone reads current items all the same.
            pub fn eventually(mut self) -> $request {
                self.$($consistency).+ = Consistency::Eventual;
                self
            }
        }
    )*};
}

eventual! { GetItem(consistency) GetItems(consistency) QueryItems(many.consistency) ScanItems(many.consistency) }
