//! Vector search: the fan-out to an index's partitions, and the merge of their best rows.
//!
//! Routes only decide where the key range is cut, so they may be stale. A response covers its request's range up to a
//! key that it names, and the rest is requested again. Every key is therefore searched exactly once.

use crate::join::next_finished;
use crate::{
    Backoff, Caller, Consistency, Destination, Effect, Error, LaneChoice, Options, Request, RequestWriter,
    Route, StoredItem, Transport,
};
use evenkeel_model::KeyValue;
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
/// The pauses of a search that is throttled after it has begun.
const BACKOFF: Backoff = Backoff { next: Duration::from_millis(10), max: Duration::from_millis(200) };

/// A search of a vector index, with an encoded filter and selection.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[warn(missing_docs)]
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
#[warn(missing_docs)]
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

#[warn(missing_docs)]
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
        let options = Options { now: None, ..options };
        let vector: Vec<u8> = search.vector.iter().flat_map(|component| component.to_le_bytes()).collect();
        let consistent = self.effective_consistency(search.consistency) == Consistency::Strong;
        let lower = search.hash.as_ref().map(scope_prefix).unwrap_or_default();
        let upper = successor(&lower);
        let mut unsent = vec![RangeSearch { table, search, vector: &vector, consistent, lower, upper }];
        let (mut in_flight, mut best, mut scanned_bytes) = (Vec::new(), Vec::new(), 0);
        let mut has_begun = false;
        loop {
            while in_flight.len() < REQUESTS_MAX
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
            has_begun = true;
            if let Some(resume) = response.resume {
                if resume <= range.lower {
                    return Err(Error::internal("a node made no progress in a vector search"));
                }
                unsent.extend(range.split_off(&resume));
            }
            scanned_bytes += response.scanned_bytes;
            best.extend(response.candidates);
            keep_nearest(&mut best, index.distance, search.top_k);
        }
        let matches = best.into_iter().map(|candidate| candidate.into_match(index, search.with_vector));
        let matches = matches.collect::<Result<_, _>>()?;
        Ok(VectorMatches { matches, charged_bytes: scanned_bytes.max(VECTOR_REQUEST_BYTES_MIN) })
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
            if !waits || !backoff.wait(self, options.deadline).await {
                return response;
            }
        }
    }
}

/// The part of a search that covers one key range.
struct RangeSearch<'a> {
    table: &'a TableRow,
    search: &'a VectorSearch,
    vector: &'a [u8],
    consistent: bool,
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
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
    /// Removes and returns the keys from `at` on, if the range has any.
    fn split_off(&mut self, at: &[u8]) -> Option<Self> {
        let is_inside = self.upper.as_deref().is_none_or(|upper| at < upper);
        is_inside.then(|| Self { lower: at.to_vec(), upper: self.upper.replace(at.to_vec()), ..*self })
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
        out.write(&SearchVectors {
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
        });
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
    fn into_match(self, index: &VectorIndex, with_vector: bool) -> Result<VectorMatch, Error> {
        // The better rows of its partition, which are in the result too, have filled a frame.
        let too_large =
            || Error::invalid("the search results exceed 16 MB; request fewer items or attributes");
        let row = self.row.ok_or_else(too_large)?;
        let item = index.item_of_row(&Item::read(&row).map_err(Error::internal)?, with_vector);
        Ok(VectorMatch { item: StoredItem::new(item.into()), score: self.score })
    }
}

/// Ties are in key order, as on nodes, so that the result does not depend on the order of responses.
fn keep_nearest(candidates: &mut Vec<Candidate>, distance: Distance, top_k: u32) {
    let rank = |of: &Candidate| if distance == Distance::DotProduct { -of.score } else { of.score };
    candidates.sort_by(|one, other| rank(one).total_cmp(&rank(other)).then_with(|| one.key.cmp(&other.key)));
    candidates.truncate(top_k as usize);
}
