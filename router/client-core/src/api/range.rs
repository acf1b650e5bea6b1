//! Reads a page of a key range, which may span many partitions.
//!
//! The limits of each partition's part depend on the parts before it, but reading a hundred small partitions in turn would
//! be slow. So once a page has crossed a boundary, each round also reads ahead in the partitions that follow. A part that
//! was read ahead is used only if it is what reading in turn would have returned. The page is therefore the same.

use crate::api::page::{ItemPage, Part};
use crate::client::{Client, Inner};
use crate::telemetry::latency::Operation;
use evenkeel_availability::READS;
use evenkeel_caller::{
    Consistency, Destination, Effect, Error, InOrder, LaneChoice, Options, Request, RequestWriter, Route,
};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::{LookupTarget, Range, RangeOfIndex};
use evenkeel_wire::{DecodeError, Frame};
use std::pin::pin;

/// A round reads this many times the partitions of the one before, if that has reached the end of each.
const GROWTH: usize = 3;
const PARTITIONS_PER_ROUND_MAX: usize = 64;
/// The parts that a round reads ahead may together take this multiple of what the page has left.
const READ_AHEAD_PAGES: u64 = 4;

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
        let reading = async {
            let mut plan = self.caller().plan_read(request.consistency, self.options());
            loop {
                let read = RangeRead {
                    client: self,
                    table,
                    index,
                    selection,
                    consistency: plan.consistency,
                    request,
                };
                let page = read.run(plan.options).await;
                if !page.as_ref().is_err_and(|error| self.caller().fall_back(&mut plan, error)) {
                    return page;
                }
            }
        };
        let page = timed.scope(pin!(reading)).await;
        timed.end(&page);
        self.inner().count(table, READS, &page);
        page
    }
}

/// What all steps of a read share.
struct RangeRead<'a> {
    client: &'a Client,
    table: &'a TableRow,
    /// The id of a local index, and whether to return full table items instead of its projection.
    index: Option<(u8, bool)>,
    selection: &'a [u8],
    consistency: Consistency,
    request: &'a RangeRequest,
}

/// The keys that are still to be read, and what is left of the limits.
#[derive(Clone)]
struct Rest {
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
    items_max: u32,
    bytes_max: u32,
}

impl RangeRead<'_> {
    async fn run(&self, options: Options<'_, Inner>) -> Result<ItemPage, Error> {
        let RangeRequest { ref lower, ref upper, items_max, bytes_max, .. } = *self.request;
        let mut rest = Rest { lower: lower.clone(), upper: upper.clone(), items_max, bytes_max };
        let mut page = ItemPage::default();
        if rest.is_empty() {
            return Ok(page);
        }
        let step = self.read(&rest, options).await?;
        let width = if step.more { 1 } else { GROWTH };
        if self.append(step, &mut rest, &mut page)? {
            // Boxed, because most pages come from one partition.
            Box::pin(self.read_on(rest, &mut page, width, options)).await?;
        }
        Ok(page)
    }

    /// Completes a page in rounds, the first of which reads up to `width` partitions.
    async fn read_on(
        &self,
        mut rest: Rest,
        page: &mut ItemPage,
        mut width: usize,
        options: Options<'_, Inner>,
    ) -> Result<(), Error> {
        let mut parts = 1;
        loop {
            let planned = self.plan(&rest, width.min(rest.parts_expected(page, parts)));
            let mut reading = Vec::with_capacity(planned.len());
            for one in &planned {
                reading.push(self.read(one, options));
            }
            let mut reading = InOrder::new(reading);
            width = PARTITIONS_PER_ROUND_MAX.min(GROWTH * planned.len());
            for (number, one) in planned.iter().enumerate() {
                // The partition before it has more, or has split.
                if (&one.lower, &one.upper) != (&rest.lower, &rest.upper) {
                    width = 1;
                    break;
                }
                let step = reading.take_first().await.expect("each planned part is being read")?;
                if number > 0 && !rest.has_room_for(&step.part) {
                    width = 1;
                    break;
                }
                if step.more {
                    width = 1;
                }
                parts += 1;
                if !self.append(step, &mut rest, page)? {
                    return Ok(());
                }
            }
        }
    }

    async fn read(&self, rest: &Rest, options: Options<'_, Inner>) -> Result<Step, Error> {
        self.client.caller().call(&RangeStep { read: self, rest }, options).await
    }

    /// `rest` and what follows each of its first partitions, up to `width` in all, as far as the routes are cached.
    fn plan(&self, rest: &Rest, width: usize) -> Vec<Rest> {
        let after_partition = |rest: &Rest| {
            let route = self.client.caller().cached(&RangeStep { read: self, rest }.destination())?;
            let next = if self.request.reverse {
                Rest { upper: Some(route.lower.clone()), ..rest.clone() }
            } else {
                Rest { lower: route.upper.clone()?, ..rest.clone() }
            };
            (!next.is_empty()).then_some(next)
        };
        let mut planned: Vec<Rest> =
            std::iter::successors(Some(rest.clone()), after_partition).take(width).collect();
        let count = planned.len() as u64;
        let share = |left: u32| (READ_AHEAD_PAGES * u64::from(left) / count).clamp(1, left.into()) as u32;
        for ahead in &mut planned[1..] {
            ahead.items_max = share(rest.items_max);
            ahead.bytes_max = share(rest.bytes_max);
        }
        planned
    }

    /// Moves what a step has read from `rest` to the page. Returns whether the page is still incomplete.
    fn append(&self, step: Step, rest: &mut Rest, page: &mut ItemPage) -> Result<bool, Error> {
        let bytes = u32::try_from(step.part.scanned_bytes).unwrap_or(u32::MAX);
        rest.items_max = rest.items_max.saturating_sub(step.part.scanned);
        rest.bytes_max = rest.bytes_max.saturating_sub(bytes);
        let has_keys_left = step.shrink(rest, self.request.reverse)? && !rest.is_empty();
        page.push(step.part);
        page.more = rest.items_max == 0 || rest.bytes_max == 0;
        Ok(has_keys_left && !page.more)
    }
}

impl Rest {
    fn is_empty(&self) -> bool {
        self.upper.as_ref().is_some_and(|upper| *upper <= self.lower)
    }

    fn has_room_for(&self, part: &Part) -> bool {
        part.scanned <= self.items_max && part.scanned_bytes <= self.bytes_max.into()
    }

    /// How many more parts fill the page, if they are like its first `parts`.
    fn parts_expected(&self, page: &ItemPage, parts: u64) -> usize {
        let fitting = |left: u32, used: u64| (u64::from(left) * parts).checked_div(used).unwrap_or(u64::MAX);
        let count =
            fitting(self.items_max, page.scanned()).min(fitting(self.bytes_max, page.scanned_bytes()));
        count.min(PARTITIONS_PER_ROUND_MAX as u64) as usize + 1
    }
}

/// The part of a range that lies in the partition where it begins.
struct RangeStep<'a> {
    read: &'a RangeRead<'a>,
    rest: &'a Rest,
}

impl RangeStep<'_> {
    /// The part of the range that a partition owns.
    fn bounds<'a>(&'a self, route: &'a Route) -> (&'a [u8], Option<&'a [u8]>) {
        let upper = route.upper.iter().chain(&self.rest.upper).min();
        ((&self.rest.lower).max(&route.lower), upper.map(Vec::as_slice))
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
        self.read.consistency == Consistency::Eventual
    }

    fn payload_bytes(&self) -> usize {
        let Rest { lower, upper, .. } = self.rest;
        let filter = &self.read.request.filter;
        self.read.selection.len() + lower.len() + upper.iter().chain(filter).map(Vec::len).sum::<usize>()
    }

    fn destination(&self) -> Destination<'_> {
        let Rest { lower, upper, .. } = self.rest;
        let (sought, key) = match (self.read.request.reverse, upper) {
            (false, _) => (LookupTarget::Owner, lower.as_slice()),
            (true, Some(upper)) => (LookupTarget::Below, upper.as_slice()),
            (true, None) => (LookupTarget::Last, b"".as_slice()),
        };
        Destination { table: self.read.table, sought, key }
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let (lower, upper) = self.bounds(route);
        let range = Range {
            partition: route.partition,
            generation: route.generation,
            consistent: !self.is_eventual(),
            reverse: self.read.request.reverse,
            items_max: self.rest.items_max,
            bytes_max: self.rest.bytes_max,
            lower,
            upper,
            filter: self.read.request.filter.as_deref(),
        };
        match self.read.index {
            None => out.write_with_hint(self.read.selection, &range),
            Some((index, whole)) => {
                out.write_with_hint(self.read.selection, &RangeOfIndex { range, index, whole })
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
    fn shrink(&self, rest: &mut Rest, reverse: bool) -> Result<bool, Error> {
        if self.more {
            let Some(last) = self.part.last() else {
                return Err(Error::internal("the node returned an empty page that is not the last"));
            };
            if reverse {
                rest.upper = Some(last.to_vec());
            } else {
                rest.lower = [last, &[0]].concat();
            }
            return Ok(true);
        }
        if reverse {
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
