//! Reads and writes of single items.

use crate::item::size::bytes_max;
use crate::mutants::RESENT_AS_NEW;
use crate::tokens::{TokenGuard, Tokens};
use crate::{
    Caller, Destination, Effect, Error, Options, Request, RequestWriter, Route, StoredItem, Transport, stored,
};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::item::{ReturnContent, stored_item_bytes};
use evenkeel_wire::hint::AttemptHint;
use evenkeel_wire::message::{
    self, Attempt, CancelWrite, ConditionFailed, Delete, FindWrite, Get, GetResponse, Put, Update,
    WriteOptions,
};
use evenkeel_wire::{DecodeError, Frame, Kind, decode};

/// Read consistency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// Sees all previously acknowledged writes.
    Strong,
    /// May be slightly stale; served by the replica in the client's zone. Without a configured zone or
    /// [`HedgePolicy`](crate::HedgePolicy), the read is strongly consistent while its partition has a leader.
    Eventual,
}

/// The change that a write applies.
#[derive(Clone, Copy, Debug)]
pub enum Change<'a> {
    /// Replaces the item with one encoded by [`encode_item`](evenkeel_model::encode_item).
    Put(&'a [u8]),
    /// Deletes the item, if it exists.
    Delete,
    /// Updates or creates the item.
    Update {
        /// The update, encoded by [`Update::encode`](evenkeel_expression::Update::encode).
        program: &'a [u8],
        /// The key attributes, encoded by [`encode_item`](evenkeel_model::encode_item).
        key_item: &'a [u8],
    },
}

/// The result of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[warn(missing_docs)]
#[non_exhaustive]
pub struct Written {
    /// The old item or its outline, if requested and present.
    pub old: Option<StoredItem>,
    /// The new item or its outline, if requested and present.
    pub new: Option<StoredItem>,
    /// The charged size: the larger of the old and new item, as far as the cluster read them. `None` if not reported,
    /// or if an earlier attempt applied the write.
    pub charged_bytes: Option<u64>,
}

impl<T: Transport> Caller<'_, T> {
    pub fn get(
        self,
        mut get: GetItem<'_>,
        options: Options<'_, T>,
    ) -> impl Future<Output = Result<Option<StoredItem>, Error>> {
        // Outside the future, which would hold the options twice.
        let mut plan = self.plan_read(get.consistency, options);
        async move {
            loop {
                get.consistency = plan.consistency;
                let result = match &self.0.state().hedging {
                    // Boxed to keep the futures of other gets small.
                    Some(hedging) if get.is_eventual() => {
                        Box::pin(self.call_hedged(hedging, &get, plan.options)).await
                    }
                    _ => self.call(&get, plan.options).await,
                };
                if !result.as_ref().is_err_and(|error| self.fall_back(&mut plan, error)) {
                    return result;
                }
            }
        }
    }

    /// Writes one item. A write without a token gets one, so that it is applied at most once.
    #[expect(clippy::manual_async_fn, reason = "an `async fn` would store the arguments a second time")]
    pub fn write(
        self,
        write: WriteItem<'_>,
        options: Options<'_, T>,
    ) -> impl Future<Output = Result<Written, Error>> {
        async move {
            loop {
                let named = NamedWrite::new(&write, &self.0.state().tokens);
                match self.call_paced(&named, options).await {
                    Err(Error::OutcomeUnknown { .. })
                        if self.0.mutant_enabled(RESENT_AS_NEW) && self.0.now() < options.deadline => {}
                    result => return result?,
                }
            }
        }
    }

    /// Like [`write`](Self::write) without a token. Returns the session in which it was first sent.
    pub(crate) async fn write_in_session(
        self,
        write: WriteItem<'_>,
        options: Options<'_, T>,
    ) -> Result<u128, Error> {
        let named = NamedWrite::new(&write, &self.0.state().tokens);
        self.call_paced(&named, options).await??;
        Ok(named.guard.token().session)
    }

    /// Returns the result of a write with a token if any attempt of it was applied. After `None`, no attempt ever is.
    pub async fn cancel_write(
        self,
        write: WriteItem<'_>,
        options: Options<'_, T>,
    ) -> Result<Option<Written>, Error> {
        self.call(&Cancellation(write), options).await
    }

    /// Returns the result of a retry's earlier attempt, if one was applied or finally rejected. It has no effect.
    pub async fn find_write(
        self,
        write: WriteItem<'_>,
        options: Options<'_, T>,
    ) -> Result<Option<Written>, Error> {
        self.call(&EarlierAttempt(write), options).await?.transpose()
    }
}

/// Extracts the item, if `wanted`, and its size from a write response. Otherwise the response holds only the size,
/// encoded as an item.
fn item_and_size(frame: &Frame, item: Option<&[u8]>, wanted: bool) -> (Option<StoredItem>, Option<u64>) {
    let returned = if wanted { item } else { None };
    (stored(frame, returned), item.map(stored_item_bytes))
}

/// A write's charged size, from the old and new sizes in its response. A deduplicated retry returns only the requested
/// values.
fn charged_bytes(options: &WriteOptions<'_>, old: Option<u64>, new: Option<u64>) -> Option<u64> {
    match (options.return_old, options.return_new) {
        (_, ReturnContent::Nothing) => new.map(|new| old.unwrap_or(0).max(new)),
        (ReturnContent::Nothing, _) => old.map(|old| new.unwrap_or(0).max(old)),
        _ => old.max(new),
    }
}

pub struct GetItem<'a> {
    pub table: &'a TableRow,
    /// Its encoded key.
    pub key: &'a [u8],
    pub consistency: Consistency,
    /// An encoded `Selection`; empty for the whole item.
    pub selection: &'a [u8],
}

impl Request for GetItem<'_> {
    type Answer = Option<StoredItem>;

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn is_eventual(&self) -> bool {
        self.consistency == Consistency::Eventual
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, self.key)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        let get = Get { partition, generation, consistent: !self.is_eventual(), key: self.key };
        out.write_with_hint(self.selection, &get);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<Option<StoredItem>, DecodeError> {
        Ok(stored(frame, decode::<GetResponse>(frame)?.item.as_deref()))
    }
}

#[derive(Clone, Copy)]
pub struct WriteItem<'a> {
    pub table: &'a TableRow,
    /// Its encoded key.
    pub key: &'a [u8],
    pub change: Change<'a>,
    /// The condition, the token and the return values.
    pub options: WriteOptions<'a>,
    /// Present if the token is that of an SDK's call.
    pub hint: Option<AttemptHint>,
}

impl WriteItem<'_> {
    fn hint_bytes(&self) -> &'static [u8] {
        self.hint.map_or(&[], AttemptHint::as_bytes)
    }

    /// The size of the key, the expressions and the item, which counts as `item_bytes` says.
    pub(crate) fn bytes(&self, item_bytes: impl FnOnce(&[u8]) -> usize) -> usize {
        let change = match self.change {
            Change::Put(item) => item_bytes(item),
            Change::Delete => 0,
            Change::Update { program, key_item } => program.len() + item_bytes(key_item),
        };
        self.key.len() + change + self.options.condition.map_or(0, <[u8]>::len)
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, self.key)
    }

    fn encode(&self, route: &Route, attempt: Attempt, hint: &[u8], out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        let key = self.key;
        let options = WriteOptions { attempt, ..self.options };
        match self.change {
            Change::Put(item) => {
                out.write_with_hint(hint, &Put { partition, generation, options, key, item });
            }
            Change::Delete => out.write_with_hint(hint, &Delete { partition, generation, options, key }),
            Change::Update { program, key_item } => {
                let update = Update { partition, generation, options, key, key_item, program };
                out.write_with_hint(hint, &update);
            }
        }
    }

    fn read(&self, frame: &Frame) -> Result<Result<Written, Error>, DecodeError> {
        if frame.header.kind == Kind::ConditionFailed as u16 {
            let failed = decode::<ConditionFailed>(frame)?;
            let is_wanted = self.options.return_old_on_failure;
            let (old, old_bytes) = item_and_size(frame, failed.old.as_deref(), is_wanted);
            // If the item was requested but not returned, it does not exist.
            let charged_bytes = old_bytes.or(is_wanted.then_some(0));
            return Ok(Err(Error::ConditionFailed { old, charged_bytes }));
        }
        let written = decode::<message::Written>(frame)?;
        let WriteOptions { return_old, return_new, .. } = self.options;
        let (old, old_bytes) =
            item_and_size(frame, written.old.as_deref(), return_old != ReturnContent::Nothing);
        let (new, new_bytes) =
            item_and_size(frame, written.new.as_deref(), return_new != ReturnContent::Nothing);
        let charged_bytes = charged_bytes(&self.options, old_bytes, new_bytes);
        Ok(Ok(Written { old, new, charged_bytes }))
    }
}

/// The request of a write. If the caller has given it no token, it draws one when it is first sent.
pub(crate) struct NamedWrite<'a> {
    pub item: &'a WriteItem<'a>,
    guard: TokenGuard<'a>,
}

impl<'a> NamedWrite<'a> {
    pub fn new(item: &'a WriteItem<'a>, tokens: &'a Tokens) -> NamedWrite<'a> {
        NamedWrite { item, guard: tokens.begin() }
    }

    fn attempt(&self) -> Attempt {
        match self.item.options.attempt {
            Attempt::Unnamed => Attempt::First(self.guard.token()),
            named => named,
        }
    }
}

impl Request for NamedWrite<'_> {
    /// A failed condition is a reply, and does not count as a failed request.
    type Answer = Result<Written, Error>;

    fn effect(&self) -> Effect {
        Effect::RepeatableWrite
    }

    fn payload_bytes(&self) -> usize {
        self.item.bytes(bytes_max)
    }

    fn destination(&self) -> Destination<'_> {
        self.item.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        self.item.encode(route, self.attempt(), self.item.hint_bytes(), out);
    }

    fn encode_retry(&self, route: &Route, out: RequestWriter<'_>) {
        self.item.encode(route, self.attempt().again(), &[], out);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        self.item.read(frame)
    }
}

/// The request that cancels a write.
struct Cancellation<'a>(WriteItem<'a>);

impl Request for Cancellation<'_> {
    type Answer = Option<Written>;

    fn effect(&self) -> Effect {
        Effect::RepeatableWrite
    }

    fn destination(&self) -> Destination<'_> {
        self.0.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        let options = WriteOptions { condition: None, ..self.0.options };
        out.write_with_hint(
            self.0.hint_bytes(),
            &CancelWrite { partition, generation, options, key: self.0.key },
        );
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<Option<Written>, DecodeError> {
        Ok(self.0.read(frame)?.ok())
    }
}

/// The request that looks a write up.
struct EarlierAttempt<'a>(WriteItem<'a>);

impl Request for EarlierAttempt<'_> {
    type Answer = Option<Result<Written, Error>>;

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn destination(&self) -> Destination<'_> {
        self.0.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        let options = WriteOptions { condition: None, ..self.0.options };
        out.write_with_hint(
            self.0.hint_bytes(),
            &FindWrite { partition, generation, options, key: self.0.key },
        );
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        if frame.header.kind == Kind::Done as u16 { Ok(None) } else { self.0.read(frame).map(Some) }
    }
}
