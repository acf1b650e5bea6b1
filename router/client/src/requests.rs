//! The request builders. Each owns its data, and does no I/O until it is awaited.

use crate::streams::{ChangeStream, StreamStart};
use crate::*;
use evenkeel_client_core as internal;
use futures_core::Stream;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// For applications: items, batches and transactions.
impl Client {
    /// The items of the table of this name. As in all operations, it may also be the table's ARN, but not
    /// one of another region or account.
    pub fn items(&self, table: impl Into<Arc<str>>) -> Items {
        Items(self.core.items(table))
    }

    /// Creates an empty batch.
    pub fn batch(&self) -> Batch {
        Batch(self.core.batch())
    }

    /// Creates an empty transaction.
    pub fn transaction(&self) -> Transaction {
        Transaction(self.core.transaction())
    }
}

/// A handle to one table's items. Cheap to create, without I/O.
#[derive(Clone)]
pub struct Items(internal::Items);

impl Items {
    /// Reads the item with this key.
    pub fn get(&self, key: impl ToKey) -> GetItem {
        GetItem(self.0.get(key))
    }

    /// Reads the items with these keys.
    pub fn get_many<K: ToKey>(&self, keys: impl IntoIterator<Item = K>) -> GetItems {
        GetItems(self.0.get_many(keys))
    }

    /// Puts an item, replacing any with the same key.
    pub fn put(&self, item: impl ToItem) -> WriteItem {
        WriteItem(self.0.put(item))
    }

    /// Deletes the item with this key, if it is there.
    pub fn delete(&self, key: impl ToKey) -> WriteItem {
        WriteItem(self.0.delete(key))
    }

    /// Updates or creates the item with this key.
    pub fn update(&self, key: impl ToKey) -> UpdateItem {
        UpdateItem(self.0.update(key))
    }

    /// Reads the items with this partition key.
    pub fn query(&self, partition: impl ToKeyValue) -> QueryItems {
        QueryItems(self.0.query(partition))
    }

    /// Reads all items.
    pub fn scan(&self) -> ScanItems {
        ScanItems(self.0.scan())
    }

    /// A handle to the secondary or vector index of this name.
    pub fn index(&self, name: impl Into<Arc<str>>) -> Index {
        Index(self.0.index(name))
    }

    /// Opens the table's stream. Changes made after this returns are included, whatever the start.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the table has no stream, or a checkpoint belongs to another table; read errors.
    pub async fn changes(&self, start: StreamStart) -> Result<ChangeStream, Error> {
        Ok(ChangeStream(self.0.changes(start.into()).await?))
    }
}

/// Reads an item.
#[must_use = "nothing is read until this is awaited"]
pub struct GetItem(internal::GetItem);

/// Reads many items by key, 32 at a time. Returns one entry per key, in order.
#[must_use = "nothing is read until this is awaited"]
pub struct GetItems(internal::GetItems);

impl GetItems {
    /// Reads up to 100 items as a consistent snapshot, which shows all or none of any transaction. It is
    /// strongly consistent, even with `eventually`.
    pub fn together(self) -> GetItems {
        GetItems(self.0.together())
    }
}

/// Puts or deletes an item.
#[must_use = "nothing is written until this is awaited"]
pub struct WriteItem(internal::WriteItem);

/// Updates or creates an item. All operands are read from the old item, then all changes apply at once.
#[must_use = "nothing is written until this is awaited"]
pub struct UpdateItem(internal::UpdateItem);

impl UpdateItem {
    /// Sets a value, replacing any existing one. An empty [`Set`](crate::Set) removes the attribute.
    pub fn set(self, path: impl Into<AttributePath>, value: impl ToValue) -> UpdateItem {
        UpdateItem(self.0.set(path, value))
    }

    /// Sets a value unless one exists.
    pub fn set_if_missing(self, path: impl Into<AttributePath>, value: impl ToValue) -> UpdateItem {
        UpdateItem(self.0.set_if_missing(path, value))
    }

    /// Adds a number to the one that is there, or members to the set. What is missing counts as 0, or as an empty set.
    /// Negative numbers subtract.
    pub fn add(self, path: impl Into<AttributePath>, value: impl ToValue) -> UpdateItem {
        UpdateItem(self.0.add(path, value))
    }

    /// Removes an attribute, an entry of a map or an element of a list.
    pub fn remove(self, path: impl Into<AttributePath>) -> UpdateItem {
        UpdateItem(self.0.remove(path))
    }

    /// Appends the elements of a list to the list that is there. What is missing counts as an empty list.
    pub fn append(self, path: impl Into<AttributePath>, list: impl ToValue) -> UpdateItem {
        UpdateItem(self.0.append(path, list))
    }

    /// Removes the members of a [`Set`](crate::Set) from the stored set. An emptied set is removed.
    pub fn take_from(self, path: impl Into<AttributePath>, set: impl ToValue) -> UpdateItem {
        UpdateItem(self.0.take_from(path, set))
    }

    /// Appends the actions of a program.
    pub fn program(self, program: expression::Update) -> UpdateItem {
        UpdateItem(self.0.program(program))
    }

    /// Returns the new item in [`Written::new`](crate::Written::new).
    pub fn returning_new(self) -> UpdateItem {
        UpdateItem(self.0.returning_new())
    }
}

/// A secondary or vector index of a table. All but local indexes are eventually consistent.
///
/// ```no_run
/// # use evenkeel_client::{Client, Error, SortCondition, StoredItem};
/// # async fn example(client: &Client) -> Result<Vec<StoredItem>, Error> {
/// let orders = client.items("orders");
/// orders.index("byCustomer").query("Ada").sort(SortCondition::at_least(2026)).limit(10).await
/// # }
/// ```
#[derive(Clone)]
pub struct Index(internal::Index);

impl Index {
    /// Reads the items with this value of the index's partition key, in the order of its sort key. A partition key
    /// of several attributes takes a tuple.
    pub fn query(&self, partition: impl ToKeyValues) -> QueryItems {
        QueryItems(self.0.query(partition))
    }

    /// Reads all items that the index has.
    pub fn scan(&self) -> ScanItems {
        ScanItems(self.0.scan())
    }

    /// Searches a vector index for the `top_k` nearest items, at most 100. The result is approximate.
    pub fn search(&self, vector: impl AsRef<[f32]>, top_k: u32) -> SearchItems {
        SearchItems(self.0.search(vector, top_k))
    }
}

/// Reads the items of one partition key, in the order of their sort keys.
#[must_use = "nothing is read until this, or its stream, is awaited"]
pub struct QueryItems(internal::QueryItems);

impl QueryItems {
    /// For an index with several sort key attributes, fixes the first ones to a value or a tuple. Each further call
    /// fixes the next ones, and [`sort`](Self::sort) applies to the attribute after them.
    pub fn leading_sort(self, values: impl ToKeyValues) -> QueryItems {
        QueryItems(self.0.leading_sort(values))
    }

    /// Reads these sort keys only. Multiple conditions must all hold.
    pub fn sort(self, condition: SortCondition) -> QueryItems {
        QueryItems(self.0.sort(condition))
    }

    /// Begins with the greatest sort key.
    pub fn reverse(self) -> QueryItems {
        QueryItems(self.0.reverse())
    }
}

/// Reads all items of a table, in unspecified order.
#[must_use = "nothing is read until this, or its stream, is awaited"]
pub struct ScanItems(internal::ScanItems);

impl ScanItems {
    /// Reads one zero-based segment out of `of`, for a parallel scan.
    pub fn segment(self, number: u32, of: u32) -> ScanItems {
        ScanItems(self.0.segment(number, of))
    }
}

/// The items of a query or scan, fetched page by page on demand. Ends after an error. Dropping it stops the read.
#[must_use = "nothing is read until items are taken"]
pub struct ItemStream(internal::ItemStream);

impl ItemStream {
    /// The next item; `None` at the end or after an error. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<StoredItem, Error>> {
        Some(self.0.next().await?.map_err(Error::from))
    }
}

impl Stream for ItemStream {
    type Item = Result<StoredItem, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.0).poll_next(context).map_err(Error::from)
    }
}

/// Finds the items that are nearest to a vector, nearest first. They include their vectors only if those are selected.
#[must_use = "nothing is read until this is awaited"]
pub struct SearchItems(internal::SearchItems);

impl SearchItems {
    /// Searches the items with this value of the index's HASH attribute. It is required if the index has one.
    pub fn hash(self, value: impl ToKeyValue) -> SearchItems {
        SearchItems(self.0.hash(value))
    }

    /// Ranks only the items that meet this condition on the index's filter attributes. Multiple filters must all hold.
    pub fn filter(self, condition: Condition) -> SearchItems {
        SearchItems(self.0.filter(condition))
    }
}

/// Any number of puts and deletes, in any tables. They run independently, 32 at a time. Writes of the same item run
/// in the order of the calls, so the last one wins; other writes are unordered.
///
/// Temporary rejections are retried. The timeout applies to each write; once one times out, no more are started.
#[must_use = "nothing is written until this is awaited"]
pub struct Batch(internal::Batch);

impl Batch {
    /// Puts an item, replacing any with the same key.
    pub fn put(self, table: impl Into<Arc<str>>, item: impl ToItem) -> Batch {
        Batch(self.0.put(table, item))
    }

    /// Deletes the item with this key, if it is there.
    pub fn delete(self, table: impl Into<Arc<str>>, key: impl ToKey) -> Batch {
        Batch(self.0.delete(table, key))
    }

    /// Overrides the configured timeout per write, including retries.
    pub fn within(self, timeout: Duration) -> Batch {
        Batch(self.0.within(timeout))
    }
}

/// An atomic set of up to 100 writes and checks on distinct items, in any tables. Awaiting it sends it.
///
/// ```no_run
/// # use evenkeel_client::{Client, TransactionFailure, attribute};
/// # async fn example(client: &Client) -> Result<(), TransactionFailure> {
/// client
///     .transaction()
///     .put("orders", &serde_json::json!({ "id": 17, "customer": "Ada", "bolts": 4 }))
///     .when(attribute("id").is_missing())
///     .update("stock", "bolt", |bolt| bolt.add("count", -4).when(attribute("count").at_least(4)))
///     .check("customers", "Ada", attribute("blocked").is_missing())
///     .send()
///     .await
/// # }
/// ```
#[must_use = "nothing is written until this is awaited"]
pub struct Transaction(internal::Transaction);

impl Transaction {
    /// Puts an item, replacing any with the same key.
    pub fn put(self, table: impl Into<Arc<str>>, item: impl ToItem) -> Transaction {
        Transaction(self.0.put(table, item))
    }

    /// Deletes the item with this key, if it is there.
    pub fn delete(self, table: impl Into<Arc<str>>, key: impl ToKey) -> Transaction {
        Transaction(self.0.delete(table, key))
    }

    /// Updates or creates an item. `change` receives a builder like that of [`Items::update`](crate::Items::update).
    ///
    /// On that builder, `when` and `returning_old` apply to this action, and `within` to the whole transaction.
    /// `returning_new` makes the transaction fail with [`Error::Invalid`], since it returns no written items.
    pub fn update(
        self,
        table: impl Into<Arc<str>>,
        key: impl ToKey,
        change: impl FnOnce(UpdateItem) -> UpdateItem,
    ) -> Transaction {
        Transaction(self.0.update(table, key, |update| change(UpdateItem(update)).0))
    }

    /// Checks a condition on an item without writing it.
    pub fn check(self, table: impl Into<Arc<str>>, key: impl ToKey, condition: Condition) -> Transaction {
        Transaction(self.0.check(table, key, condition))
    }

    /// Adds a condition to the preceding action. Without one, the transaction fails with [`Error::Invalid`].
    pub fn when(self, condition: Condition) -> Transaction {
        Transaction(self.0.when(condition))
    }

    /// Sets an idempotency token, such as a UUID. For ten minutes the transaction is applied only once, so it can be
    /// resent after [`Error::OutcomeUnknown`]. Different actions with the same token fail with [`Error::Invalid`].
    pub fn named(self, name: u128) -> Transaction {
        Transaction(self.0.named(name))
    }

    /// Returns the items that fail their conditions in [`Error::ConditionFailed`].
    pub fn returning_old(self) -> Transaction {
        Transaction(self.0.returning_old())
    }

    /// Overrides the configured timeout, including retries.
    pub fn within(self, timeout: Duration) -> Transaction {
        Transaction(self.0.within(timeout))
    }

    /// Runs the transaction; equivalent to awaiting it.
    pub async fn send(self) -> Result<(), TransactionFailure> {
        Ok(self.0.send().await?)
    }
}

macro_rules! timed {
    ($($request:ident)*) => {$(
        impl $request {
            /// Overrides the configured timeout per operation, including retries. Each page, and each item of a batch,
            /// is one operation.
            pub fn within(self, timeout: Duration) -> $request {
                $request(self.0.within(timeout))
            }
        }
    )*};
}

timed! { GetItem GetItems WriteItem UpdateItem QueryItems ScanItems SearchItems }

macro_rules! reads {
    ($($request:ident)*) => {$(
        impl $request {
            /// Uses eventually consistent reads from the replica in the client's zone, which is faster and offloads the
            /// leader. A client without a zone still reads consistently.
            pub fn eventually(self) -> $request {
                $request(self.0.eventually())
            }

            /// Returns only these attributes or nested values, like DynamoDB's `ProjectionExpression`. Key attributes
            /// must be named too. Filters still see the whole item, and its whole size is charged.
            pub fn select(self, paths: impl IntoIterator<Item = impl Into<AttributePath>>) -> $request {
                $request(self.0.select(paths))
            }
        }
    )*};
}

reads! { GetItem GetItems QueryItems ScanItems SearchItems }

macro_rules! reads_of_many {
    ($($request:ident)*) => {$(
        impl $request {
            /// Omits items that fail this condition; they are still read. Multiple filters must all hold.
            pub fn filter(self, condition: Condition) -> $request {
                $request(self.0.filter(condition))
            }

            /// Ends after this many items, over all pages. Those that the filter leaves out do not count.
            pub fn limit(self, items: u64) -> $request {
                $request(self.0.limit(items))
            }

            /// Resumes after a previous page.
            pub fn after(self, page: PageKey) -> $request {
                $request(self.0.after(page.0))
            }

            /// Resumes after a previous page if there is a cursor, as in a web request, and else starts at the beginning.
            pub fn resume(self, cursor: Option<PageKey>) -> $request {
                $request(self.0.resume(cursor.map(|cursor| cursor.0)))
            }

            /// Counts the matching items over all pages, up to the limit. Nodes read them, but do not send them.
            pub async fn count(self) -> Result<u64, Error> {
                Ok(self.0.count().await?)
            }

            /// Streams the items, fetching 1 MB pages on demand.
            pub fn stream(self) -> ItemStream {
                ItemStream(self.0.stream())
            }

            /// One page: a megabyte of items, and where the next one begins if there may be more. A page can be empty
            /// without being the last, if the filter leaves out all that it held.
            pub async fn page(self) -> Result<(Vec<StoredItem>, Option<PageKey>), Error> {
                let (items, after) = self.0.page().await?;
                Ok((items, after.map(PageKey)))
            }
        }
    )*};
}

reads_of_many! { QueryItems ScanItems }

macro_rules! write_options {
    ($($request:ident)*) => {$(
        impl $request {
            /// Writes only if the stored item meets this condition; otherwise the write fails as
            /// [`Error::ConditionFailed`]. Of several conditions all must hold.
            pub fn when(self, condition: Condition) -> $request {
                $request(self.0.when(condition))
            }

            /// Returns the old item in [`Written::old`], or in [`Error::ConditionFailed`] if the condition fails.
            pub fn returning_old(self) -> $request {
                $request(self.0.returning_old())
            }
        }
    )*};
}

write_options! { WriteItem UpdateItem }

macro_rules! awaited {
    ($($request:ident => $output:ty, $error:ty;)*) => {$(
        impl IntoFuture for $request {
            type Output = Result<$output, $error>;
            type IntoFuture = Pin<Box<dyn Future<Output = Result<$output, $error>> + Send>>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(async { Ok(self.0.execute().await?) })
            }
        }

        impl $request {
            /// Runs the request, as awaiting it does. A failure also has its [`Cause`].
            pub async fn detailed(self) -> Result<$output, DetailedError<$error>> {
                Ok(self.0.into_future().await?)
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
