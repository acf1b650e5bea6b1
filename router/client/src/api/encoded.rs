//! Operations on encoded keys and items, as routers and importers use them.

use crate::api::page::{ItemPage, Part, StoredItem};
use crate::client::Client;
use crate::error::Error;
use crate::routing::call::{Request, Seeks};
use crate::telemetry::latency::Operation;
use crate::transport::connection::LaneChoice;
use bytes::Bytes;
use evenkeel_availability::{READS, WRITES};
use evenkeel_caller::{Effect, Route};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::item::{Wanted, stored_item_bytes};
use evenkeel_model::{Generation, PartitionId};
use evenkeel_wire::message::{
    self, ConditionFailed, Delete, Found, Get, Put, Range, RangeOfIndex, Sought, Update,
};
pub use evenkeel_wire::message::{Attempt, Terms};
use evenkeel_wire::{DecodeError, Frame, Kind, decode, encode};

/// How current a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// Current: it sees everything acknowledged before.
    Strong,
    /// As of some moment not long ago, from the replica in the reader's zone. If the configuration names no zone and no
    /// [`HedgePolicy`](crate::HedgePolicy), the read is current too.
    Eventual,
}

/// A range of encoded keys of a table, and how much of it is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeRequest {
    /// The least encoded key wanted.
    pub lower: Vec<u8>,
    /// The least encoded key behind the range; nothing for no end.
    pub upper: Option<Vec<u8>>,
    /// How current the items must be.
    pub consistency: Consistency,
    /// Whether to begin at the upper end.
    pub reverse: bool,
    /// Most items wanted; at least 1.
    pub items_max: u32,
    /// Most data wanted, by DynamoDB's item sizes; the item that reaches it is the last one.
    pub bytes_max: u32,
    /// The condition for an item to be in the page, as [`Condition::encode`](crate::expression::Condition::encode) made
    /// it. Items that do not meet it count towards the limits all the same.
    pub filter: Option<Vec<u8>>,
}

/// What a write makes of an item.
#[derive(Clone, Copy, Debug)]
pub enum Change<'a> {
    /// The item, as [`encode_item`](crate::encode_item) made it, takes the place of the one before.
    Put(&'a [u8]),
    /// The item is removed; there need not be one.
    Delete,
    /// The item is changed, or made.
    Update {
        /// What is changed, as [`Update::encode`](crate::expression::Update::encode) made it.
        program: &'a [u8],
        /// The key attributes, as [`encode_item`](crate::encode_item) made them.
        key_item: &'a [u8],
    },
}

impl Change<'_> {
    fn operation(&self) -> Operation {
        match self {
            Change::Put(_) => Operation::Put,
            Change::Delete => Operation::Delete,
            Change::Update { .. } => Operation::Update,
        }
    }
}

/// What a write has done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The item before, or its outline, if it was asked for and there was one.
    pub old: Option<StoredItem>,
    /// The item now, or its outline, if it was asked for and there is one.
    pub new: Option<StoredItem>,
    /// The size by which the write is charged: that of the larger one of both items, as far as the cluster has looked at
    /// them. Nothing if the cluster does not tell it, or if an earlier attempt has made the write.
    pub charged_bytes: Option<u64>,
}

impl Client {
    /// Reads one item.
    ///
    /// # Errors
    /// See [`Error`]; nothing was changed.
    pub async fn get_encoded(
        &self,
        table: &TableRow,
        key: &[u8],
        consistency: Consistency,
    ) -> Result<Option<StoredItem>, Error> {
        let _begun = self.inner().under_way.begin()?;
        let consistency = self.inner().offered(consistency);
        let request = GetItem { table, key, consistency };
        let timed = self.inner().timing.begin(Operation::Get, table.id);
        let (inner, manner) = (self.inner(), self.manner());
        let found = match &inner.hedging {
            // In a box, so that the futures of other gets stay small.
            Some(hedging) if request.is_eventual() => Box::pin(inner.hedged(hedging, &request, manner)).await,
            _ => inner.followed(&request, manner).await,
        };
        timed.end();
        inner.count(table, READS, &found);
        found
    }

    /// Replaces one item by one that [`encode_item`](crate::encode_item) made; returns the one before if
    /// `return_old`. It is durable when this returns.
    ///
    /// # Errors
    /// See [`Error`]; after [`Error::OutcomeUnknown`] the write may have happened or not.
    pub async fn put_encoded(
        &self,
        table: &TableRow,
        key: &[u8],
        item: &[u8],
        return_old: bool,
    ) -> Result<Option<StoredItem>, Error> {
        let terms = Terms { return_old: return_old.into(), ..Terms::default() };
        Ok(self.write_encoded(table, key, Change::Put(item), terms).await?.old)
    }

    /// Deletes one item, if it is there; returns it if `return_old`. It is durable when this returns.
    ///
    /// # Errors
    /// As for [`Client::put_encoded`].
    pub async fn delete_encoded(
        &self,
        table: &TableRow,
        key: &[u8],
        return_old: bool,
    ) -> Result<Option<StoredItem>, Error> {
        let terms = Terms { return_old: return_old.into(), ..Terms::default() };
        Ok(self.write_encoded(table, key, Change::Delete, terms).await?.old)
    }

    /// Writes one item on terms. It is durable when this returns. A write without a name is given one, so that it
    /// is applied once, however often it has to be repeated before the deadline.
    ///
    /// # Errors
    /// As for [`Client::put_encoded`]; [`Error::ConditionFailed`] if the condition does not hold.
    pub async fn write_encoded(
        &self,
        table: &TableRow,
        key: &[u8],
        change: Change<'_>,
        terms: Terms<'_>,
    ) -> Result<Written, Error> {
        let _begun = self.inner().under_way.begin()?;
        let named = (terms.attempt == Attempt::Unnamed).then(|| self.inner().tokens.begin());
        let attempt = named.as_ref().map_or(terms.attempt, |named| Attempt::First(named.token()));
        let write = WriteItem { table, key, change, terms: Terms { attempt, ..terms } };
        let timed = self.inner().timing.begin(change.operation(), table.id);
        let answer = self.inner().followed(&write, self.manner()).await;
        timed.end();
        self.inner().count(table, WRITES, &answer);
        match answer? {
            WriteAnswer::Written(written) => Ok(written),
            WriteAnswer::ConditionFailed { old, charged_bytes } => {
                Err(Error::ConditionFailed { old, charged_bytes })
            }
        }
    }

    /// Reads consecutive items, over as many partitions as it takes, up to a limit of the request or to
    /// the end of its range. Each partition is read at a moment of its own.
    ///
    /// # Errors
    /// See [`Error`]; nothing was changed.
    pub async fn range_encoded(&self, table: &TableRow, request: &RangeRequest) -> Result<ItemPage, Error> {
        self.range_in(table, None, request).await
    }

    /// The same, or rows of a local index.
    pub(crate) async fn range_in(
        &self,
        table: &TableRow,
        index: Option<LocalRows>,
        request: &RangeRequest,
    ) -> Result<ItemPage, Error> {
        if request.items_max == 0 || request.bytes_max == 0 {
            return Err(Error::invalid("a range read's item and byte limits must be above 0"));
        }
        let _begun = self.inner().under_way.begin()?;
        let timed = self.inner().timing.begin(Operation::Range, table.id);
        let page = self.read_range(table, index, request).await;
        timed.end();
        self.inner().count(table, READS, &page);
        page
    }

    async fn read_range(
        &self,
        table: &TableRow,
        index: Option<LocalRows>,
        request: &RangeRequest,
    ) -> Result<ItemPage, Error> {
        let manner = self.manner();
        let mut page = ItemPage::default();
        let mut rest = request.clone();
        rest.consistency = self.inner().offered(request.consistency);
        loop {
            if rest.upper.as_ref().is_some_and(|upper| *upper <= rest.lower) {
                return Ok(page);
            }
            let request = RangeStep { table, index, range: &rest };
            let step = self.inner().followed(&request, manner).await?;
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

/// A partition as a request names it.
pub(crate) struct Owner {
    pub(crate) partition: PartitionId,
    pub(crate) generation: Generation,
}

impl From<&Route> for Owner {
    fn from(route: &Route) -> Owner {
        Owner { partition: route.partition, generation: route.generation }
    }
}

/// An item that is part of a frame.
pub(crate) fn stored(frame: &Frame, item: Option<&[u8]>) -> Option<StoredItem> {
    item.map(|item| StoredItem::new(frame.body.slice_ref(item)))
}

/// What an answer to a write holds of an item: all that was `wanted`, and the size. If nothing was wanted, there is only
/// the size, in the form of an item.
fn parted(frame: &Frame, item: Option<&[u8]>, wanted: bool) -> (Option<StoredItem>, Option<u64>) {
    (stored(frame, item.filter(|_| wanted)), item.map(stored_item_bytes))
}

/// The size by which a write is charged, from what its answer tells of both items. Whoever repeats a write is told again
/// what was wanted, and nothing else.
fn charged_bytes(terms: &Terms<'_>, old: Option<u64>, new: Option<u64>) -> Option<u64> {
    match (terms.return_old, terms.return_new) {
        (_, Wanted::Nothing) => new.map(|new| old.unwrap_or(0).max(new)),
        (Wanted::Nothing, _) => old.map(|old| new.unwrap_or(0).max(old)),
        _ => old.max(new),
    }
}

pub(crate) struct GetItem<'a> {
    pub(crate) table: &'a TableRow,
    pub(crate) key: &'a [u8],
    pub(crate) consistency: Consistency,
}

impl Request for GetItem<'_> {
    type Route = Owner;
    type Answer = Option<StoredItem>;
    const EFFECT: Effect = Effect::Read;
    const LANE: LaneChoice = LaneChoice::BySize;

    fn is_eventual(&self) -> bool {
        self.consistency == Consistency::Eventual
    }

    fn seeks(&self) -> Seeks<'_> {
        Seeks { table: self.table, sought: Sought::Owner, key: self.key }
    }

    fn route(&self, route: &Route) -> Owner {
        route.into()
    }

    fn encode(&self, route: &Owner, request_id: u64, timeout_us: u64) -> Bytes {
        let Owner { partition, generation } = *route;
        let get = Get { partition, generation, consistent: !self.is_eventual(), key: self.key };
        encode(&get, request_id, timeout_us)
    }

    fn read(&self, _: &Owner, frame: &Frame) -> Result<Option<StoredItem>, DecodeError> {
        Ok(stored(frame, decode::<Found>(frame)?.item.as_deref()))
    }
}

#[derive(Clone, Copy)]
pub(crate) struct WriteItem<'a> {
    pub(crate) table: &'a TableRow,
    pub(crate) key: &'a [u8],
    pub(crate) change: Change<'a>,
    pub(crate) terms: Terms<'a>,
}

pub(crate) enum WriteAnswer {
    Written(Written),
    ConditionFailed { old: Option<StoredItem>, charged_bytes: Option<u64> },
}

impl Request for WriteItem<'_> {
    type Route = Owner;
    type Answer = WriteAnswer;
    const EFFECT: Effect = Effect::RepeatableWrite;
    const LANE: LaneChoice = LaneChoice::BySize;

    fn payload_bytes(&self) -> usize {
        let change = match self.change {
            Change::Put(item) => item.len(),
            Change::Delete => 0,
            Change::Update { program, key_item } => program.len() + key_item.len(),
        };
        self.key.len() + change + self.terms.condition.map_or(0, <[u8]>::len)
    }

    fn seeks(&self) -> Seeks<'_> {
        Seeks { table: self.table, sought: Sought::Owner, key: self.key }
    }

    fn route(&self, route: &Route) -> Owner {
        route.into()
    }

    fn encode(&self, route: &Owner, request_id: u64, timeout_us: u64) -> Bytes {
        let Owner { partition, generation } = *route;
        let WriteItem { key, terms, .. } = *self;
        match self.change {
            Change::Put(item) => {
                encode(&Put { partition, generation, terms, key, item }, request_id, timeout_us)
            }
            Change::Delete => encode(&Delete { partition, generation, terms, key }, request_id, timeout_us),
            Change::Update { program, key_item } => {
                let update = Update { partition, generation, terms, key, key_item, program };
                encode(&update, request_id, timeout_us)
            }
        }
    }

    fn encode_again(&self, route: &Owner, request_id: u64, timeout_us: u64) -> Bytes {
        let terms = Terms { attempt: self.terms.attempt.again(), ..self.terms };
        WriteItem { terms, ..*self }.encode(route, request_id, timeout_us)
    }

    fn read(&self, _: &Owner, frame: &Frame) -> Result<WriteAnswer, DecodeError> {
        if frame.header.kind == Kind::ConditionFailed as u16 {
            let failed = decode::<ConditionFailed>(frame)?;
            let is_wanted = self.terms.return_old_on_failure;
            let (old, old_bytes) = parted(frame, failed.old.as_deref(), is_wanted);
            // If it was wanted and did not come, there is none.
            let charged_bytes = old_bytes.or(is_wanted.then_some(0));
            return Ok(WriteAnswer::ConditionFailed { old, charged_bytes });
        }
        let written = decode::<message::Written>(frame)?;
        let Terms { return_old, return_new, .. } = self.terms;
        let (old, old_bytes) = parted(frame, written.old.as_deref(), return_old != Wanted::Nothing);
        let (new, new_bytes) = parted(frame, written.new.as_deref(), return_new != Wanted::Nothing);
        let charged_bytes = charged_bytes(&self.terms, old_bytes, new_bytes);
        Ok(WriteAnswer::Written(Written { old, new, charged_bytes }))
    }
}

/// Which rows of a local index are read.
#[derive(Clone, Copy)]
pub(crate) struct LocalRows {
    /// The id of the index.
    pub(crate) index: u8,
    /// Whether each one is to come with its item of the table, and not with what the index holds of it.
    pub(crate) whole: bool,
}

/// The part of a range that lies in the partition where it begins.
struct RangeStep<'a> {
    table: &'a TableRow,
    index: Option<LocalRows>,
    range: &'a RangeRequest,
}

/// The partition, and the part of its range that is wanted.
struct Span {
    owner: Owner,
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
}

/// What a step has read.
struct Step {
    part: Part,
    /// Whether the partition holds more of the range.
    more: bool,
    /// The range that was asked of the partition.
    lower: Vec<u8>,
    upper: Option<Vec<u8>>,
}

impl Request for RangeStep<'_> {
    type Route = Span;
    type Answer = Step;
    const EFFECT: Effect = Effect::Read;
    const LANE: LaneChoice = LaneChoice::Bulk;

    fn is_eventual(&self) -> bool {
        self.range.consistency == Consistency::Eventual
    }

    fn payload_bytes(&self) -> usize {
        let RangeRequest { lower, upper, filter, .. } = self.range;
        lower.len() + upper.iter().chain(filter).map(Vec::len).sum::<usize>()
    }

    fn seeks(&self) -> Seeks<'_> {
        let RangeRequest { lower, upper, reverse, .. } = self.range;
        let (sought, key) = match (reverse, upper) {
            (false, _) => (Sought::Owner, lower.as_slice()),
            (true, Some(upper)) => (Sought::Below, upper.as_slice()),
            (true, None) => (Sought::Last, b"".as_slice()),
        };
        Seeks { table: self.table, sought, key }
    }

    fn route(&self, route: &Route) -> Span {
        let RangeRequest { lower, upper, .. } = self.range;
        let upper = match (&route.upper, upper) {
            (Some(own), Some(wanted)) => Some(own.min(wanted).clone()),
            (own, wanted) => own.as_ref().or(wanted.as_ref()).cloned(),
        };
        Span { owner: route.into(), lower: lower.max(&route.lower).clone(), upper }
    }

    fn encode(&self, span: &Span, request_id: u64, timeout_us: u64) -> Bytes {
        let range = Range {
            partition: span.owner.partition,
            generation: span.owner.generation,
            consistent: !self.is_eventual(),
            reverse: self.range.reverse,
            items_max: self.range.items_max,
            bytes_max: self.range.bytes_max,
            lower: &span.lower,
            upper: span.upper.as_deref(),
            filter: self.range.filter.as_deref(),
        };
        match self.index {
            None => encode(&range, request_id, timeout_us),
            Some(LocalRows { index, whole }) => {
                encode(&RangeOfIndex { range, index, whole }, request_id, timeout_us)
            }
        }
    }

    fn read(&self, span: &Span, frame: &Frame) -> Result<Step, DecodeError> {
        let (part, more) = Part::read(frame)?;
        Ok(Step { part, more, lower: span.lower.clone(), upper: span.upper.clone() })
    }
}

impl Step {
    /// Removes the part that was read from the range; false if nothing is left.
    fn shrink(&self, rest: &mut RangeRequest) -> Result<bool, Error> {
        if self.more {
            let Some(last) = self.part.last() else {
                return Err(Error::internal("the node returned an empty page that is not the last"));
            };
            match rest.reverse {
                false => rest.lower = [last, &[0]].concat(),
                true => rest.upper = Some(last.to_vec()),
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
