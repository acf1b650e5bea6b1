//! Vector search: the fan-out to an index's partitions, and the merge of their best rows.
//!
//! Routes only decide where the key range is cut, so they may be stale. A response covers its request's range up to a
//! key that it names, and the rest is requested again. Every key is therefore searched exactly once.
//!
//! A response has only keys and scores beyond its first items. A winner without an item is fetched by a search of its
//! key alone, so the node applies the same permission, filter and distance to the row that it returns.

use crate::join::next_finished;
use crate::{
    Caller, Consistency, Destination, Effect, Error, LaneChoice, Options, Request, RequestWriter, Route,
    StoredItem, Transport,
};
use evenkeel_model::KeyValue;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact::Item;
use evenkeel_model::key::successor;
use evenkeel_model::limits::VECTOR_REQUEST_BYTES_MIN;
use evenkeel_model::vector::{Distance, VectorIndex, scope_prefix};
use evenkeel_wire::message::{ArchivedNeighbour, Neighbours, SearchVectors};
use evenkeel_wire::{DecodeError, Frame, decode};
use std::time::Duration;

/// Concurrent requests of one search. At 250,000 vectors per partition, one round covers 16 million.
const REQUESTS_MAX: usize = 64;
/// The items of one response. Most results fit, and need no second round trip.
const ITEMS_BYTES_MAX: u32 = 512 << 10;
/// Concurrent fetches of one search.
const FETCHES_MAX: usize = 16;
/// How often a search ranks the rows, if winners keep changing before they are fetched.
const RANKINGS_MAX: usize = 3;
/// The pauses of a search that is throttled after it has begun.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// A search of a vector index, with an encoded filter and selection.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct VectorSearch {
    /// The index's name.
    pub index: String,
    /// One finite number per dimension of the index.
    pub vector: Vec<f32>,
    /// The maximum number of matches, from 1 to 100.
    pub top_k: u32,
    /// The value of the HASH attribute. It is required if the index has one.
    pub hash: Option<KeyValue>,
    /// A condition from [`Condition::encode`](evenkeel_expression::Condition::encode). It sees only the filter attributes.
    pub filter: Option<Vec<u8>>,
    /// Whether items include their vectors.
    pub with_vector: bool,
    /// An encoded `Selection` that nodes may ignore; empty for all projected attributes.
    pub selection: Vec<u8>,
    /// Strong reads go to the index's leaders, which may still lag behind the table.
    pub consistency: Consistency,
}

/// The result of a [`VectorSearch`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct VectorMatches {
    /// Nearest first.
    pub matches: Vec<VectorMatch>,
    /// DynamoDB's `VectorSearchRequestBytes`.
    pub charged_bytes: u64,
}

/// An item that a vector search has found.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[warn(missing_docs)]
pub struct VectorMatch {
    /// Its projected attributes.
    pub item: StoredItem,
    /// The value of the index's [`Distance`] function.
    pub score: f64,
}

impl VectorSearch {
    /// An eventually consistent search without a HASH value or filter.
    pub fn new(index: impl Into<String>, vector: Vec<f32>, top_k: u32) -> VectorSearch {
        VectorSearch {
            index: index.into(),
            vector,
            top_k,
            hash: None,
            filter: None,
            with_vector: false,
            selection: Vec::new(),
            consistency: Consistency::Eventual,
        }
    }
}

impl<T: Transport> Caller<'_, T> {
    /// Searches `table`, the hidden table of `index`. The first failure ends the search and drops its other requests.
    pub async fn search_vectors(
        self,
        table: &TableRow,
        index: &VectorIndex,
        search: &VectorSearch,
        options: Options<'_, T>,
    ) -> Result<VectorMatches, Error> {
        let mut plan = self.plan_read(search.consistency, Options { now: None, ..options });
        loop {
            let result = self.search_as_planned(table, index, search, &plan).await;
            if !result.as_ref().is_err_and(|error| self.fall_back(&mut plan, error)) {
                return result;
            }
        }
    }

    async fn search_as_planned(
        self,
        table: &TableRow,
        index: &VectorIndex,
        search: &VectorSearch,
        plan: &crate::ReadPlan<'_, T>,
    ) -> Result<VectorMatches, Error> {
        let options = plan.options;
        let vector: Vec<u8> = search.vector.iter().flat_map(|component| component.to_le_bytes()).collect();
        let consistent = plan.consistency == Consistency::Strong;
        let lower = search.hash.as_ref().map(scope_prefix).unwrap_or_default();
        let upper = successor(&lower);
        let full_range = RangeSearch { table, search, vector: &vector, consistent, lower, upper };
        let mut progress = Progress::default();
        let mut best: Vec<Candidate> = Vec::new();
        for _ in 0..RANKINGS_MAX {
            let ranges = vec![full_range.clone()];
            let ranked = self.search_ranges(ranges, REQUESTS_MAX, index, &mut progress, options).await?;
            let missing = replace_winners(&mut best, ranked);
            let keys: Vec<_> = missing.iter().map(|winner| full_range.of_key(&winner.key)).collect();
            let fetched = self.search_ranges(keys, FETCHES_MAX, index, &mut progress, options).await?;
            let is_unchanged = missing.iter().all(|winner| fetched.iter().any(|now| now.is_same(winner)));
            best.extend(fetched);
            if is_unchanged {
                break;
            }
        }
        keep_nearest(&mut best, index.distance, search.top_k);
        let matches = best.into_iter().map(|candidate| candidate.into_match(index, search.with_vector));
        let matches = matches.collect::<Result<_, _>>()?;
        Ok(VectorMatches { matches, charged_bytes: progress.scanned_bytes.max(VECTOR_REQUEST_BYTES_MIN) })
    }

    /// The best rows of disjoint ranges.
    async fn search_ranges(
        self,
        mut unsent: Vec<RangeSearch<'_>>,
        requests_max: usize,
        index: &VectorIndex,
        progress: &mut Progress,
        options: Options<'_, T>,
    ) -> Result<Vec<Candidate>, Error> {
        let mut in_flight = Vec::new();
        let mut best = Vec::new();
        loop {
            let has_begun = progress.has_begun;
            while in_flight.len() < requests_max
                && let Some(mut range) = unsent.pop()
            {
                let ahead = self.prefetch(&range.destination(), options).await?;
                unsent.extend(ahead.route.upper.as_ref().and_then(|end| range.split_off(end)));
                in_flight.push(Box::pin(async move {
                    let response = self
                        .search_range(&range, has_begun, Options { prefetched: Some(&ahead), ..options })
                        .await;
                    (range, response)
                }));
            }
            let Some((mut range, response)) = next_finished(&mut in_flight).await else { break };
            let response = response?;
            progress.has_begun = true;
            if let Some(resume) = response.resume {
                if resume <= range.lower {
                    return Err(Error::internal("a node made no progress in a vector search"));
                }
                unsent.extend(range.split_off(&resume));
            }
            progress.scanned_bytes += response.scanned_bytes;
            best.extend(response.candidates);
            keep_nearest(&mut best, index.distance, range.search.top_k);
        }
        Ok(best)
    }

    async fn search_range(
        self,
        range: &RangeSearch<'_>,
        has_begun: bool,
        options: Options<'_, T>,
    ) -> Result<Response, Error> {
        let mut backoff = BACKOFF;
        loop {
            let response = self.call(range, options).await;
            // A large search is throttled for its own earlier requests, so starting again would never complete it.
            let waits = has_begun && matches!(response, Err(Error::Throttled { .. }));
            if !waits || !self.back_off(&mut backoff, options.deadline).await {
                return response;
            }
        }
    }
}

/// The part of a search that covers one key range.
#[derive(Clone)]
struct RangeSearch<'a> {
    table: &'a TableRow,
    search: &'a VectorSearch,
    vector: &'a [u8],
    consistent: bool,
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
}

/// What the requests of a search have done so far.
#[derive(Default)]
struct Progress {
    has_begun: bool,
    scanned_bytes: u64,
}

struct Response {
    candidates: Vec<Candidate>,
    scanned_bytes: u64,
    resume: Option<Vec<u8>>,
}

struct Candidate {
    score: f64,
    key: Vec<u8>,
    /// A copy, because a slice would keep its whole frame in memory.
    row: Option<Vec<u8>>,
}

impl RangeSearch<'_> {
    /// The same search among only this key.
    fn of_key(&self, key: &[u8]) -> Self {
        Self { lower: key.to_vec(), upper: Some([key, &[0][..]].concat()), ..*self }
    }

    /// Removes and returns the keys from `at` on, if the range has any.
    fn split_off(&mut self, at: &[u8]) -> Option<Self> {
        if self.upper.as_deref().is_some_and(|upper| at >= upper) {
            return None;
        }
        let upper = self.upper.replace(at.to_vec());
        Some(Self { lower: at.to_vec(), upper, ..*self })
    }
}

impl Request for RangeSearch<'_> {
    type Answer = Response;

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn lane(&self) -> LaneChoice {
        LaneChoice::Bulk
    }

    fn is_eventual(&self) -> bool {
        !self.consistent
    }

    fn payload_bytes(&self) -> usize {
        self.vector.len() + self.search.selection.len() + self.search.filter.as_ref().map_or(0, Vec::len)
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, &self.lower)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let request = SearchVectors {
            partition: route.partition,
            generation: route.generation,
            consistent: self.consistent,
            top_k: self.search.top_k,
            with_vector: self.search.with_vector,
            lower: &self.lower,
            upper: self.upper.as_deref(),
            vector: self.vector,
            filter: self.search.filter.as_deref(),
            selection: &self.search.selection,
        };
        out.write_with_hint(&ITEMS_BYTES_MAX.to_le_bytes(), &request);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<Response, DecodeError> {
        let found = decode::<Neighbours>(frame)?;
        let candidate = |row: &ArchivedNeighbour<'_>| Candidate {
            score: row.score.into(),
            key: row.key.to_vec(),
            row: row.item.as_deref().map(<[u8]>::to_vec),
        };
        Ok(Response {
            candidates: found.rows.iter().map(candidate).collect(),
            scanned_bytes: found.scanned_bytes.into(),
            resume: found.resume.as_deref().map(<[u8]>::to_vec),
        })
    }
}

impl Candidate {
    /// Scores are exact, so all replicas compute the same bits from the same vector.
    fn is_same(&self, other: &Candidate) -> bool {
        self.key == other.key && self.score.to_bits() == other.score.to_bits()
    }

    fn into_match(self, index: &VectorIndex, with_vector: bool) -> Result<VectorMatch, Error> {
        let row =
            self.row.ok_or_else(|| Error::internal("a node omitted the only item of a vector search"))?;
        let item = index.item_of_row(&Item::read(&row).map_err(Error::internal)?, with_vector);
        Ok(VectorMatch { item: StoredItem::new(item.into()), score: self.score })
    }
}

/// Replaces `best` with the winners whose rows are known, from this ranking or the previous one. Returns the others.
fn replace_winners(best: &mut Vec<Candidate>, ranked: Vec<Candidate>) -> Vec<Candidate> {
    let mut previous = std::mem::take(best);
    let mut missing = Vec::new();
    for winner in ranked {
        if winner.row.is_some() {
            best.push(winner);
        } else if let Some(at) = previous.iter().position(|known| known.is_same(&winner)) {
            best.push(previous.swap_remove(at));
        } else {
            missing.push(winner);
        }
    }
    missing
}

/// Ties are in key order, as on nodes, so that the result does not depend on the order of responses.
fn keep_nearest(candidates: &mut Vec<Candidate>, distance: Distance, top_k: u32) {
    let rank = |of: &Candidate| if distance == Distance::DotProduct { -of.score } else { of.score };
    candidates.sort_by(|one, other| rank(one).total_cmp(&rank(other)).then_with(|| one.key.cmp(&other.key)));
    candidates.truncate(top_k as usize);
}
