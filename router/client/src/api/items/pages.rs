//! Reads of many items: page by page, as a stream, or all at once.

use super::Items;
use super::condition::Condition;
use super::key::ToKeyValue;
use crate::api::attributes::{
    Bounds, PageKey, Query, SortCondition, begin_after, begin_hint, check_query, query_bounds,
    query_bounds_in,
};
use crate::api::encoded::RangeRequest;
use crate::api::indexes::find_index;
use crate::api::named_table::with_table;
use crate::api::page::ItemPage;
use crate::api::table_lookup::KeyHint;
use crate::client::Client;
use crate::limits::{PAGE_ITEMS_MAX, RANGE_BYTES_MAX};
use evenkeel_caller::{Consistency, Error, StoredItem};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::index_table;
use evenkeel_model::index::in_local_index;
use evenkeel_model::key::even_bound;
use evenkeel_model::{KeySchema, KeyValue};
use futures_core::Stream;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::vec;

/// Reads the items of one partition key, in the order of their sort keys.
#[must_use = "nothing is read until this, or its stream, is awaited"]
pub struct QueryItems {
    pub(super) many: ReadOptions,
    query: Query,
    /// Sort key conditions after the first.
    narrowed: Vec<SortCondition>,
}

/// Reads all items of a table, in unspecified order.
#[must_use = "nothing is read until this, or its stream, is awaited"]
pub struct ScanItems {
    pub(super) many: ReadOptions,
    segment: Segment,
}

/// The items of a query or scan, fetched page by page on demand. Ends after an error. Dropping it stops the read.
#[must_use = "nothing is read until items are taken"]
pub struct ItemStream {
    found: vec::IntoIter<StoredItem>,
    /// Reads the next page, if there is one.
    reading: Option<PageFuture>,
}

/// A secondary index of a table. Global indexes are eventually consistent.
///
/// ```no_run
/// # use evenkeel_client::{Client, Error, SortCondition, StoredItem};
/// # async fn example(client: &Client) -> Result<Vec<StoredItem>, Error> {
/// let orders = client.items("orders");
/// orders.index("byCustomer").query("Ada").sort(SortCondition::at_least(2026)).limit(10).await
/// # }
/// ```
#[derive(Clone)]
pub struct Index {
    pub(super) items: Items,
    pub(super) name: Arc<str>,
}

/// What queries and scans have in common.
pub(super) struct ReadOptions {
    pub(super) items: Items,
    /// The index that is read instead of the table.
    index: Option<Arc<str>>,
    pub(super) consistency: Consistency,
    filter: Option<Condition>,
    /// The remaining item limit.
    limit: u64,
    after: Option<PageKey>,
}

/// A segment of a parallel scan.
struct Segment {
    number: u32,
    of: u32,
}

/// Encoded lower and upper bounds, and whether to read in reverse.
type KeyRange = (Vec<u8>, Option<Vec<u8>>, bool);

enum ReadKind {
    Query(Box<Query>, Vec<SortCondition>),
    Scan(Segment),
}

/// What is left to be read.
struct Pages {
    many: ReadOptions,
    kind: ReadKind,
}

/// Items, and where the next page begins if there may be more.
type Page = (Vec<StoredItem>, Option<PageKey>);
type PageFuture = Pin<Box<dyn Future<Output = (Pages, Result<Page, Error>)> + Send>>;

macro_rules! reads_of_many {
    ($($request:ident)*) => {$(
        impl $request {
            /// Omits items that fail this condition; they are still read. Multiple filters must all hold.
            pub fn filter(mut self, condition: Condition) -> $request {
                self.many.filter = Condition::join_all(self.many.filter, condition);
                self
            }

            /// Ends after this many items, over all pages. Those that the filter leaves out do not count.
            pub fn limit(mut self, items: u64) -> $request {
                self.many.limit = items;
                self
            }

            /// Resumes after a previous page.
            pub fn after(mut self, page: PageKey) -> $request {
                self.many.after = Some(page);
                self
            }

            /// Streams the items, fetching 1 MB pages on demand.
            pub fn stream(self) -> ItemStream {
                ItemStream { found: Vec::new().into_iter(), reading: self.pages().begin() }
            }

            /// One page: a megabyte of items, and where the next one begins if there may be more. A page can be empty
            /// without being the last, if the filter leaves out all that it held.
            pub async fn page(self) -> Result<(Vec<StoredItem>, Option<PageKey>), Error> {
                self.pages().read().await
            }

            pub(super) async fn execute(self) -> Result<Vec<StoredItem>, Error> {
                let (mut pages, mut all) = (self.pages(), Vec::new());
                loop {
                    let (items, after) = pages.read().await?;
                    all.extend(items);
                    if !pages.advance(after) {
                        return Ok(all);
                    }
                }
            }
        }
    )*};
}

reads_of_many! { QueryItems ScanItems }

impl Index {
    /// Reads the items with this value of the index's partition key, in the order of its sort key.
    pub fn query(&self, partition: impl ToKeyValue) -> QueryItems {
        let mut query = self.items.query(partition);
        query.many.index = Some(self.name.clone());
        query
    }

    /// Reads all items that the index has.
    pub fn scan(&self) -> ScanItems {
        let mut scan = self.items.scan();
        scan.many.index = Some(self.name.clone());
        scan
    }
}

impl QueryItems {
    pub(super) fn new(items: Items, partition: KeyValue) -> QueryItems {
        QueryItems { many: ReadOptions::new(items), query: Query::new(partition), narrowed: Vec::new() }
    }

    /// Reads these sort keys only. Multiple conditions must all hold.
    pub fn sort(mut self, condition: SortCondition) -> QueryItems {
        match self.query.sort {
            SortCondition::All => self.query.sort = condition,
            _ => self.narrowed.push(condition),
        }
        self
    }

    /// Begins with the greatest sort key.
    pub fn reverse(mut self) -> QueryItems {
        self.query.reverse = true;
        self
    }

    fn pages(self) -> Pages {
        Pages { many: self.many, kind: ReadKind::Query(Box::new(self.query), self.narrowed) }
    }
}

impl ScanItems {
    pub(super) fn new(items: Items) -> ScanItems {
        ScanItems { many: ReadOptions::new(items), segment: Segment { number: 0, of: 1 } }
    }

    /// Reads one zero-based segment out of `of`, for a parallel scan.
    pub fn segment(mut self, number: u32, of: u32) -> ScanItems {
        self.segment = Segment { number, of };
        self
    }

    fn pages(self) -> Pages {
        Pages { many: self.many, kind: ReadKind::Scan(self.segment) }
    }
}

impl ReadOptions {
    fn new(items: Items) -> ReadOptions {
        let consistency = Consistency::Strong;
        ReadOptions { items, index: None, consistency, filter: None, limit: u64::MAX, after: None }
    }
}

impl ReadKind {
    /// The routing hint for the first or next page.
    fn hint(&self, after: Option<&PageKey>) -> KeyHint {
        match self {
            ReadKind::Query(query, _) => begin_hint(query_bounds(query), query.reverse, after),
            ReadKind::Scan(segment) => match segment.bounds() {
                Ok(bounds) => begin_hint(bounds, false, after),
                Err(_) => KeyHint::Nothing,
            },
        }
    }

    /// The key range and direction, in a table or local index.
    fn range(&self, schema: &KeySchema, index: Option<u8>) -> Result<KeyRange, Error> {
        match self {
            ReadKind::Query(query, narrowed) => {
                let place = |key| match index {
                    Some(index) => in_local_index(index, key),
                    None => key,
                };
                let bounds =
                    |query: &Query| check_query(schema, query).map(|()| query_bounds_in(query, place));
                let (mut lower, mut upper) = bounds(query)?;
                for sort in narrowed {
                    let (from, to) = bounds(&Query { sort: sort.clone(), ..Query::clone(query) })?;
                    lower = lower.max(from);
                    upper = upper.into_iter().chain(to).min();
                }
                Ok((lower, upper, query.reverse))
            }
            ReadKind::Scan(segment) => {
                let (lower, upper) = segment.bounds()?;
                Ok((lower, upper, false))
            }
        }
    }
}

impl Segment {
    /// The encoded keys that belong to it.
    fn bounds(&self) -> Result<Bounds, Error> {
        let Segment { number, of } = *self;
        if number >= of {
            return Err(Error::invalid(format!("there is no segment {number} of {of}; the first one is 0")));
        }
        let bound = |number: u32| even_bound(number.into(), of.into());
        let next = number + 1;
        Ok((bound(number), (next < of).then(|| bound(next))))
    }
}

impl Pages {
    /// A future for the next page; `None` if the limit is reached.
    fn begin(mut self) -> Option<PageFuture> {
        if self.many.limit == 0 {
            return None;
        }
        Some(Box::pin(async move {
            let page = self.read().await;
            (self, page)
        }))
    }

    /// Advances to the next page. Returns false at the end or the limit.
    fn advance(&mut self, after: Option<PageKey>) -> bool {
        self.many.after = after;
        self.many.after.is_some() && self.many.limit > 0
    }

    async fn read(&mut self) -> Result<Page, Error> {
        let ReadOptions { items: Items { client, table }, index, filter, limit, after, .. } = &self.many;
        if *limit == 0 {
            return Ok((Vec::new(), after.clone()));
        }
        let filter = filter.as_ref().map(Condition::encode).transpose()?;
        let hint = || match index {
            None => self.kind.hint(after.as_ref()),
            Some(_) => KeyHint::Nothing,
        };
        let page = with_table!(client, table, hint, |client, table| {
            match index {
                None => client.range_encoded(&table, &self.range(&table.schema, None, &filter)?).await,
                Some(index) => self.read_index(&client, &table, index, &filter).await,
            }
        })?;
        let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
        let last = match page.len() > limit {
            true => page.received_rows().nth(limit - 1).map(|(key, _)| key),
            false => page.last_key().filter(|_| page.more),
        };
        let after = last.map(|key| PageKey(key.to_vec()));
        let items: Vec<StoredItem> = page.into_items().take(limit).collect();
        self.many.limit -= items.len() as u64;
        Ok((items, after))
    }

    async fn read_index(
        &self,
        client: &Client,
        table: &TableRow,
        index: &str,
        filter: &Option<Vec<u8>>,
    ) -> Result<ItemPage, Error> {
        let (schema, local) = find_index(table, index)?;
        let range = self.range(&schema, local, filter)?;
        if let Some(id) = local {
            return client.range_of_index(table, id, false, &range).await;
        }
        let hint = || self.kind.hint(self.many.after.as_ref());
        let (client, rows) = client.open_table(&index_table(&table.name, index), hint).await?;
        client.range_encoded(&rows, &range).await
    }

    /// Builds the request for the next page of a table or local index.
    fn range(
        &self,
        schema: &KeySchema,
        index: Option<u8>,
        filter: &Option<Vec<u8>>,
    ) -> Result<RangeRequest, Error> {
        let (lower, upper, reverse) = self.kind.range(schema, index)?;
        // Nodes count the items that the filter leaves out, too.
        let limited = u32::try_from(self.many.limit).ok().filter(|_| filter.is_none());
        let mut range = RangeRequest {
            lower,
            upper,
            consistency: self.many.consistency,
            reverse,
            items_max: limited.unwrap_or(PAGE_ITEMS_MAX),
            bytes_max: RANGE_BYTES_MAX,
            filter: filter.clone(),
        };
        if let Some(PageKey(after)) = &self.many.after {
            begin_after(&mut range, after);
        }
        Ok(range)
    }
}

impl ItemStream {
    /// The next item; `None` at the end or after an error. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<StoredItem, Error>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }
}

impl Stream for ItemStream {
    type Item = Result<StoredItem, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(item) = self.found.next() {
                return Poll::Ready(Some(Ok(item)));
            }
            let Some(reading) = &mut self.reading else { return Poll::Ready(None) };
            let (mut pages, page) = ready!(reading.as_mut().poll(context));
            self.reading = None;
            match page {
                Ok((items, after)) => {
                    self.found = items.into_iter();
                    self.reading = if pages.advance(after) { pages.begin() } else { None };
                }
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
        }
    }
}
