//! One search request: it scans codes where they exist and rows elsewhere, in key order, so that it can stop at any key.

use super::{
    Codes, HitItems, PAGE_BYTES, PAGE_ROWS, SearchCost, Segment, Vectors, continuation, is_below, least,
};
use crate::error::ReadError;
use crate::hub::conditions::Filter;
use crate::hub::waits::Wait;
use crate::partition::{Image, Partition, RangeRequest};
use evenkeel_expression::ConditionView;
use evenkeel_host::containment::contain;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::compact::Item;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::key::INDEX_TABLE;
use evenkeel_vectors::{Hit, Search};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// A range with up to this many rows is searched exactly. Codes would save few reads.
const EXACT_ROWS_MAX: usize = 200;
/// A request ends once it has read this much. Candidates are also read before they add up to more.
const READ_ROWS_MAX: usize = 4096;
const READ_BYTES_MAX: usize = 16 << 20;
/// Concurrent reads of candidates. The last round may read some in vain.
const READS_MAX: usize = 8;
/// How long a search waits for the codes of recent writes.
const CATCH_UP_WAIT_MAX: Duration = Duration::from_millis(20);

/// A search for the rows of a key range that are nearest to a vector.
#[derive(Clone, Copy)]
pub struct VectorQuery<'a> {
    /// The inclusive lower bound, which the partition owns.
    pub lower: &'a [u8],
    /// The exclusive upper bound, if any.
    pub upper: Option<&'a [u8]>,
    /// One finite number per dimension of the index.
    pub vector: &'a [f32],
    /// The maximum number of rows; at least 1.
    pub top_k: usize,
    /// A condition on the filter attributes.
    pub filter: Option<ConditionView<'a>>,
    pub items: HitItems<'a>,
    /// Whether the search must consider every write that the partition has acknowledged.
    pub is_consistent: bool,
    /// After this time the search only reads its candidates.
    pub time_limit: Duration,
}

/// The result of a [`VectorQuery`].
#[derive(Debug)]
pub struct Nearest {
    /// Best first.
    pub hits: Vec<Hit>,
    /// The size of the scanned codes and of the rows read.
    pub scanned_bytes: u64,
    pub cost: SearchCost,
    /// Where the unsearched rest of the range begins.
    pub resume: Option<Rc<[u8]>>,
}

impl<D: Disk, R: Runtime> Vectors<'_, D, R> {
    /// Searches a range from its start, up to the end of the partition or the work limit.
    pub async fn search(self, query: VectorQuery<'_>) -> Result<Nearest, ReadError> {
        let partition = self.partition;
        let hub = self.hub();
        partition.count_request();
        let tenure = if query.is_consistent { Some(partition.readable().await?) } else { None };
        partition.has_content()?;
        let codes = self.codes.get().ok_or(ReadError::NotCaughtUp)?;
        let applied = partition.applied();
        let _permit = hub.waits.during(Wait::Queue, hub.vectors.searches.acquire(1)).await;
        let upper = least(query.upper, partition.row.upper.as_deref());
        let mut uses_codes = !codes.has_few(query.lower, upper);
        let has_caught_up = || codes.applied.get() >= applied;
        if uses_codes && !has_caught_up() {
            hub.runtime.within(CATCH_UP_WAIT_MAX, partition.lifecycle.until(has_caught_up)).await;
        }
        uses_codes &= partition.watches.has_keys() && (!query.is_consistent || has_caught_up());
        let mut scan = Scan {
            partition,
            codes,
            upper,
            search: Search::new(codes.metric, query.vector, query.top_k),
            filter: hub.filter(query.filter).await?,
            filters: codes.index.filters.iter().map(|filter| filter.name.as_str()).collect_by_insert(),
            items: query.items,
            trusts_codes: true,
            vector: Vec::new(),
            work: Work::default(),
        };
        let mut end = scan.run(&query, uses_codes).await?;
        if scan.search.is_short() {
            scan.search = Search::new(codes.metric, query.vector, query.top_k);
            scan.trusts_codes = false;
            end = scan.run(&query, uses_codes).await?;
        }
        match tenure {
            Some(tenure) => partition.still_readable(tenure).await?,
            None => partition.has_content()?,
        }
        hub.vectors.scan_time.record(scan.work.scan_ns);
        let scanned_bytes = (scan.work.code_bytes + scan.work.row_bytes) as u64;
        let mut hits = scan.search.into_hits();
        let end = query.items.end_range(&mut hits).or(end);
        let resume = end.filter(|end| is_below(end, query.upper));
        Ok(Nearest { hits, scanned_bytes, cost: scan.work.cost, resume })
    }
}

impl Codes {
    /// Whether a range has few codes. A small range lies in at most two segments.
    fn has_few(&self, lower: &[u8], upper: Option<&[u8]>) -> bool {
        let next =
            |(_, of): &(_, Segment)| self.segment(of.upper.as_ref().filter(|end| is_below(end, upper))?);
        let segments = std::iter::successors(self.segment(lower), next).take(3);
        let rows: Vec<usize> = segments.map(|(_, segment)| segment.ranks(lower, upper).len()).collect();
        rows.len() < 3 && rows.iter().sum::<usize>() <= EXACT_ROWS_MAX
    }
}

impl Segment {
    fn ranks(&self, lower: &[u8], upper: Option<&[u8]>) -> Range<usize> {
        let inside = upper.filter(|upper| is_below(upper, self.upper.as_deref()));
        let start = if lower.is_empty() { 0 } else { self.block.rank(lower) };
        start..inside.map_or(self.block.row_count(), |upper| self.block.rank(upper))
    }
}

#[derive(Default)]
struct Work {
    code_bytes: usize,
    scan_ns: u64,
    rows: usize,
    row_bytes: usize,
    cost: SearchCost,
}

struct Scan<'a, D: Disk, R: Runtime> {
    partition: &'a Partition<D, R>,
    codes: &'a Codes,
    upper: Option<&'a [u8]>,
    search: Search,
    filter: Option<Filter<'a, R>>,
    filters: BTreeSet<&'a str>,
    items: HitItems<'a>,
    /// Whether a row may rule out others before it is read. That loses results if it has just been deleted.
    trusts_codes: bool,
    vector: Vec<f32>,
    work: Work,
}

impl<D: Disk, R: Runtime> Scan<'_, D, R> {
    /// Returns the end of the searched range. It takes at least one step.
    async fn run(
        &mut self,
        query: &VectorQuery<'_>,
        uses_codes: bool,
    ) -> Result<Option<Rc<[u8]>>, ReadError> {
        let runtime = &self.partition.hub.runtime;
        let deadline_ns = runtime.now_ns() + query.time_limit.as_nanos() as u64;
        let mut next = Some(Rc::from(query.lower));
        while let Some(from) = next.take_if(|from| is_below(from, self.upper)) {
            let segment = if uses_codes { self.codes.segment(&from) } else { None };
            next = match segment {
                // Looking a key up takes longer than scanning many codes, because keys are rarely in the CPU's cache.
                Some((lower, segment)) => {
                    self.scan_codes(&segment, if lower == from { &[] } else { &from }).await?
                }
                None => self.scan_rows(&from).await?,
            };
            runtime.yield_if_due().await;
            if self.work.rows >= READ_ROWS_MAX
                || self.work.row_bytes >= READ_BYTES_MAX
                || runtime.now_ns() >= deadline_ns
            {
                break;
            }
        }
        self.read_candidates().await?;
        Ok(least(next.as_deref(), self.upper).map(Rc::from))
    }

    async fn scan_rows(&mut self, lower: &[u8]) -> Result<Option<Rc<[u8]>>, ReadError> {
        let upper = self.upper;
        let request =
            RangeRequest { lower, upper, items_max: PAGE_ROWS, bytes_max: PAGE_BYTES, ..RangeRequest::all() };
        let page = self.partition.page(request, INDEX_TABLE).await?;
        for (key, row) in &page.items {
            self.work.cost.add_row(key, row.len(), self.partition.hub.runtime.random());
            self.rank(key, row).await?;
        }
        Ok(continuation(&page))
    }

    async fn scan_codes(&mut self, segment: &Segment, from: &[u8]) -> Result<Option<Rc<[u8]>>, ReadError> {
        let hub = &self.partition.hub;
        let block = &segment.block;
        let mut began_ns = hub.runtime.now_ns();
        let rows_max =
            (READ_BYTES_MAX * segment.put_count / segment.put_bytes.max(1)).clamp(1, READ_ROWS_MAX);
        let mut ranks = segment.ranks(from, self.upper);
        ranks.end = ranks.end.min(ranks.start + rows_max);
        let mut found = contain(|| self.search.scan(block, ranks.clone()))?;
        if let Some(filter) = &mut self.filter {
            self.work.scan_ns += hub.runtime.now_ns() - began_ns;
            for one in std::mem::take(&mut found) {
                match block.row(one.0).1 {
                    [] => contain(|| self.search.propose(block, one, false))?,
                    attributes if filter.matches(Some(&Item::read(attributes)?)).await? => found.push(one),
                    _ => {}
                }
                hub.runtime.yield_if_due().await;
            }
            began_ns = hub.runtime.now_ns();
        }
        contain(|| found.into_iter().for_each(|one| self.search.propose(block, one, self.trusts_codes)))?;
        self.work.scan_ns += hub.runtime.now_ns() - began_ns;
        let code_bytes = ranks.len() * block.code_bytes();
        self.work.code_bytes += code_bytes;
        let random_key = || block.key_at(ranks.start + hub.runtime.random() as usize % ranks.len());
        self.work.cost.add_codes(code_bytes, hub.runtime.random(), random_key);
        hub.vectors.codes_scanned.update(|count| count + ranks.len() as u64);
        if self.search.candidate_count() >= rows_max {
            self.read_candidates().await?;
        }
        Ok(block.key_at(ranks.end).map(Rc::from).or_else(|| segment.upper.clone()))
    }

    async fn read_candidates(&mut self) -> Result<(), ReadError> {
        let partition = self.partition;
        while self.search.candidate_count() > 0 {
            let keys: Vec<_> = std::iter::from_fn(|| self.search.next_candidate()).take(READS_MAX).collect();
            let rows = evenkeel_host::join::all(keys.iter().map(|key| partition.applied_image(key))).await;
            for (key, row) in keys.iter().zip(rows) {
                let row = row?;
                self.work.cost.add_candidate(row.as_deref().map_or(0, <[u8]>::len));
                match row {
                    Some(row) => self.rank(key, &row).await?,
                    None => partition.hub.runtime.yield_if_due().await,
                }
            }
        }
        Ok(())
    }

    async fn rank(&mut self, key: &Rc<[u8]>, row: &Image) -> Result<(), ReadError> {
        self.partition.hub.runtime.yield_if_due().await;
        self.partition.hub.vectors.rows_read.update(|count| count + 1);
        self.work.rows += 1;
        self.work.row_bytes += stored_item_bytes(row) as usize;
        let item = Item::read(row)?;
        let passes = match &mut self.filter {
            // The result must not depend on whether the row has a code, which comes with only these attributes.
            Some(filter) => filter.matches(Some(&Item::read(&item.project(Some(&self.filters)))?)).await?,
            None => true,
        };
        if passes {
            contain(|| self.add_hit(key, row, &item))??;
        }
        Ok(())
    }

    fn add_hit(&mut self, key: &Rc<[u8]>, row: &Image, item: &Item<'_>) -> Result<(), ReadError> {
        if self.codes.index.read_vector(item, &mut self.vector)
            && let Some(hit) = self.search.rank(key, &self.vector)
        {
            hit.item = Some(self.items.select(&self.codes.index, row)?);
            self.items.trim(self.search.hits_mut());
        }
        Ok(())
    }
}
