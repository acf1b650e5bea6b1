//! Reads of many items: page by page, as a stream, or all at once.

use super::Items;
use super::condition::Condition;
use super::key::ToKeyValues;
use super::range::{KeyCondition, ReadKind, Segment};
use super::select::Select;
use crate::api::attributes::{Bounds, PageKey, Query, SortCondition, begin_hint};
use crate::api::cursor::Scope;
use crate::api::indexes::find_index;
use crate::api::named_table::with_table;
use crate::api::page::ItemPage;
use crate::api::range::RangeRequest;
use crate::api::table_lookup::KeyHint;
use crate::client::Client;
use crate::limits::{PAGE_ITEMS_MAX, RANGE_BYTES_MAX};
use evenkeel_caller::{Consistency, Error, StoredItem};
use evenkeel_expression::Selection;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::index_table;
use evenkeel_model::index::projected;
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
    keys: KeyCondition,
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

/// A secondary or vector index of a table. All but local indexes are eventually consistent.
///
/// ```no_run
/// # use evenkeel_client_core::{Client, Error, SortCondition, StoredItem};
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
    pub(super) select: Select,
    filter: Option<Condition>,
    /// The remaining item limit.
    limit: u64,
    after: Option<PageKey>,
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

            /// Resumes after a previous page if there is a cursor, as in a web request, and else starts at the beginning.
            pub fn resume(mut self, cursor: Option<PageKey>) -> $request {
                self.many.after = cursor;
                self
            }

            /// Counts the matching items over all pages, up to the limit. Nodes read them, but do not send them.
            pub async fn count(self) -> Result<u64, Error> {
                self.pages().count().await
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
                let mut pages = self.pages();
                let mut all = Vec::new();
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
    /// Reads the items with this value of the index's partition key, in the order of its sort key. A partition key
    /// of several attributes takes a tuple.
    pub fn query(&self, partition: impl ToKeyValues) -> QueryItems {
        let mut query = QueryItems::new(self.items.clone(), partition);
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
    pub(super) fn new(items: Items, partition: impl ToKeyValues) -> QueryItems {
        let (first, partition_rest) = partition.into_key_values();
        let keys = KeyCondition {
            query: Query::new(first),
            partition_rest,
            leading_sort: Vec::new(),
            narrowed: Vec::new(),
        };
        QueryItems { many: ReadOptions::new(items), keys }
    }

    /// For an index with several sort key attributes, fixes the first ones to a value or a tuple. Each further call
    /// fixes the next ones, and [`sort`](Self::sort) applies to the attribute after them.
    pub fn leading_sort(mut self, values: impl ToKeyValues) -> QueryItems {
        let (first, rest) = values.into_key_values();
        self.keys.leading_sort.extend([first].into_iter().chain(rest));
        self
    }

    /// Reads these sort keys only. Multiple conditions must all hold.
    pub fn sort(mut self, condition: SortCondition) -> QueryItems {
        match self.keys.query.sort {
            SortCondition::All => self.keys.query.sort = condition,
            _ => self.keys.narrowed.push(condition),
        }
        self
    }

    /// Begins with the greatest sort key.
    pub fn reverse(mut self) -> QueryItems {
        self.keys.query.reverse = true;
        self
    }

    fn pages(self) -> Pages {
        Pages { many: self.many, kind: ReadKind::Query(Box::new(self.keys)) }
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
        let select = Select::default();
        ReadOptions { items, index: None, consistency, select, filter: None, limit: u64::MAX, after: None }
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

    fn scope(&self) -> Scope {
        self.kind.scope(&self.many.items.table, self.many.index.as_deref())
    }

    async fn read(&mut self) -> Result<Page, Error> {
        let ReadOptions { select, limit, after, .. } = &self.many;
        if *limit == 0 {
            return Ok((Vec::new(), after.clone()));
        }
        let page = self.fetch(select.hint()).await?;
        let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
        let last = if page.len() > limit {
            page.received_rows().nth(limit - 1).map(|(key, _)| key)
        } else {
            page.last_key().filter(|_| page.more)
        };
        let after = last.map(|key| PageKey::new(self.scope(), key));
        let mut items = Vec::with_capacity(page.len().min(limit));
        for item in page.into_items().take(limit) {
            items.push(select.apply(item)?);
        }
        self.many.limit -= items.len() as u64;
        Ok((items, after))
    }

    async fn count(mut self) -> Result<u64, Error> {
        let limit = self.many.limit;
        let selection = Selection::count().encode();
        while self.many.limit > 0 {
            let page = self.fetch(&selection).await?;
            self.many.limit = self.many.limit.saturating_sub(page.len() as u64);
            let Some(last) = page.last_key().filter(|_| page.more) else { break };
            self.many.after = Some(PageKey::new(self.scope(), last));
        }
        Ok(limit - self.many.limit)
    }

    async fn fetch(&self, selection: &[u8]) -> Result<ItemPage, Error> {
        let ReadOptions { items: Items { client, table }, index, after, .. } = &self.many;
        let hint = || match index {
            None => self.kind.hint(after.as_ref()),
            Some(_) => KeyHint::Nothing,
        };
        with_table!(client, table, hint, |client, table| {
            match index {
                None => {
                    let range = self.range(self.kind.in_table(&table.schema)?)?;
                    client.range_selected(&table, None, &range, selection).await
                }
                Some(index) => self.fetch_index(&client, &table, index, selection).await,
            }
        })
    }

    async fn fetch_index(
        &self,
        client: &Client,
        table: &TableRow,
        index: &str,
        selection: &[u8],
    ) -> Result<ItemPage, Error> {
        let (key, projection, local) = find_index(table, index)?;
        let range = self.range(self.kind.in_index(&key, local)?)?;
        let unprojected = self.many.select.roots().find(|name| {
            let keys = key
                .partition
                .iter()
                .chain(&key.sort)
                .chain([&table.schema.partition])
                .chain(&table.schema.sort);
            projected(projection, keys.map(|key| key.name.as_str())).is_some_and(|held| !held.contains(name))
        });
        match (local, unprojected) {
            // A local index shares its partition with the items, so the node can fetch what the index lacks.
            (Some(id), _) => {
                client.range_selected(table, Some((id, unprojected.is_some())), &range, selection).await
            }
            (None, Some(name)) => {
                Err(Error::invalid(format!("index {index} does not project attribute {name}")))
            }
            (None, None) => {
                let hint = || begin_hint((range.lower.clone(), range.upper.clone()), range.reverse, None);
                let (client, rows) = client.open_table(&index_table(&table.name, index), hint).await?;
                client.range_selected(&rows, None, &range, selection).await
            }
        }
    }

    /// Builds the request for the next page.
    fn range(&self, (lower, upper): Bounds) -> Result<RangeRequest, Error> {
        let filter = self.many.filter.as_ref().map(Condition::encode).transpose()?;
        // Nodes count the items that the filter leaves out, too.
        let limited = u32::try_from(self.many.limit).ok().filter(|_| filter.is_none());
        let mut range = RangeRequest {
            lower,
            upper,
            consistency: self.many.consistency,
            reverse: self.kind.is_reverse(),
            items_max: limited.unwrap_or(PAGE_ITEMS_MAX),
            bytes_max: RANGE_BYTES_MAX,
            filter,
        };
        if let Some(after) = &self.many.after {
            after.narrow(self.scope(), &mut range)?;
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
