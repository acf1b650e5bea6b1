//! Operations on encoded keys and items, as routers and importers use them.

use crate::api::page::{ItemPage, Part};
use crate::client::Client;
use crate::telemetry::latency::Operation;
use evenkeel_availability::{READS, WRITES};
use evenkeel_caller::{
    Change, Consistency, Destination, Effect, Error, GetItem, LaneChoice, Request, RequestWriter, Route,
    StoredItem, WriteItem, Written,
};
use evenkeel_model::catalogue::TableRow;
pub use evenkeel_wire::hint::AttemptHint;
pub use evenkeel_wire::message::{Attempt, WriteOptions};
use evenkeel_wire::message::{LookupTarget, Range, RangeOfIndex};
use evenkeel_wire::{DecodeError, Frame};
use std::pin::pin;

/// A read of an encoded key range, with limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeRequest {
    /// The inclusive lower bound.
    pub lower: Vec<u8>,
    /// The exclusive upper bound; `None` if unbounded.
    pub upper: Option<Vec<u8>>,
    /// The read consistency.
    pub consistency: Consistency,
    /// Whether to begin at the upper end.
    pub reverse: bool,
    /// Maximum items; at least 1.
    pub items_max: u32,
    /// Size limit, by DynamoDB's item sizes. The item that reaches it is the last one.
    pub bytes_max: u32,
    /// A filter encoded by [`Condition::encode`](crate::expression::Condition::encode). Filtered-out items count
    /// towards the limits.
    pub filter: Option<Vec<u8>>,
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

    /// Reads a range across partitions, up to a limit or its end. The result is not a snapshot across partitions.
    pub async fn range_encoded(&self, table: &TableRow, request: &RangeRequest) -> Result<ItemPage, Error> {
        self.range_selected(table, None, request, &[]).await
    }

    /// Reads a range with an encoded `Selection` that nodes may ignore. `index` has the arguments of
    /// [`Client::range_of_index`]. For routers.
    pub async fn range_selected(
        &self,
        table: &TableRow,
        index: Option<(u8, bool)>,
        request: &RangeRequest,
        selection: &[u8],
    ) -> Result<ItemPage, Error> {
        if request.items_max == 0 || request.bytes_max == 0 {
            return Err(Error::invalid("a range read's item and byte limits must be above 0"));
        }
        let _begun = self.inner().in_flight.begin()?;
        let timed = self.inner().timing.begin(Operation::Range, table);
        let page =
            timed.scope(pin!(self.read_range(RangeStep { table, index, range: request, selection }))).await;
        timed.end(&page);
        self.inner().count(table, READS, &page);
        page
    }

    async fn read_range(&self, whole: RangeStep<'_>) -> Result<ItemPage, Error> {
        let options = self.options();
        let mut page = ItemPage::default();
        let mut rest = whole.range.clone();
        rest.consistency = self.caller().effective_consistency(rest.consistency);
        loop {
            if rest.upper.as_ref().is_some_and(|upper| *upper <= rest.lower) {
                return Ok(page);
            }
            let request = RangeStep { range: &rest, ..whole };
            let step = self.caller().call(&request, options).await?;
            let bytes = u32::try_from(step.part.scanned_bytes).unwrap_or(u32::MAX);
            rest.items_max = rest.items_max.saturating_sub(step.part.scanned);
            rest.bytes_max = rest.bytes_max.saturating_sub(bytes);
            let is_last = !step.shrink(&mut rest)?;
            page.push(step.part);
            if rest.items_max == 0 || rest.bytes_max == 0 {
                page.more = true;
                return Ok(page);
            }
            if is_last {
                return Ok(page);
            }
        }
    }
}

/// The part of a range that lies in the partition where it begins.
struct RangeStep<'a> {
    table: &'a TableRow,
    /// The id of a local index, and whether to return full table items instead of its projection.
    index: Option<(u8, bool)>,
    selection: &'a [u8],
    range: &'a RangeRequest,
}

impl RangeStep<'_> {
    /// The part of the range that a partition owns.
    fn bounds<'a>(&'a self, route: &'a Route) -> (&'a [u8], Option<&'a [u8]>) {
        let upper = route.upper.iter().chain(&self.range.upper).min();
        ((&self.range.lower).max(&route.lower), upper.map(Vec::as_slice))
    }
}

/// What a step has read.
struct Step {
    part: Part,
    /// Whether the partition holds more of the range.
    more: bool,
    /// The range requested from the partition.
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
}

impl Request for RangeStep<'_> {
    type Answer = Step;

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn lane(&self) -> LaneChoice {
        LaneChoice::Bulk
    }

    fn is_eventual(&self) -> bool {
        self.range.consistency == Consistency::Eventual
    }

    fn payload_bytes(&self) -> usize {
        let RangeRequest { lower, upper, filter, .. } = self.range;
        self.selection.len() + lower.len() + upper.iter().chain(filter).map(Vec::len).sum::<usize>()
    }

    fn destination(&self) -> Destination<'_> {
        let RangeRequest { lower, upper, reverse, .. } = self.range;
        let (sought, key) = match (reverse, upper) {
            (false, _) => (LookupTarget::Owner, lower.as_slice()),
            (true, Some(upper)) => (LookupTarget::Below, upper.as_slice()),
            (true, None) => (LookupTarget::Last, b"".as_slice()),
        };
        Destination { table: self.table, sought, key }
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let (lower, upper) = self.bounds(route);
        let range = Range {
            partition: route.partition,
            generation: route.generation,
            consistent: !self.is_eventual(),
            reverse: self.range.reverse,
            items_max: self.range.items_max,
            bytes_max: self.range.bytes_max,
            lower,
            upper,
            filter: self.range.filter.as_deref(),
        };
        match self.index {
            None => out.write_with_hint(self.selection, &range),
            Some((index, whole)) => {
                out.write_with_hint(self.selection, &RangeOfIndex { range, index, whole })
            }
        }
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<Step, DecodeError> {
        let (part, more) = Part::read(frame)?;
        let (lower, upper) = self.bounds(route);
        Ok(Step { part, more, lower: lower.to_vec(), upper: upper.map(<[u8]>::to_vec) })
    }
}

impl Step {
    /// Removes the part that was read from the range; false if nothing is left.
    fn shrink(&self, rest: &mut RangeRequest) -> Result<bool, Error> {
        if self.more {
            let Some(last) = self.part.last() else {
                return Err(Error::internal("the node returned an empty page that is not the last"));
            };
            if rest.reverse {
                rest.upper = Some(last.to_vec());
            } else {
                rest.lower = [last, &[0]].concat();
            }
            return Ok(true);
        }
        if rest.reverse {
            rest.upper = Some(self.lower.clone());
            return Ok(rest.lower < self.lower);
        }
        if self.upper == rest.upper {
            return Ok(false);
        }
        rest.lower
            .clone_from(self.upper.as_ref().expect("a partition before the end of the range has an end"));
        Ok(true)
    }
}
