//! A request to one partition: its destination, its encoding and its options.

use crate::{Effect, Error, LookupOutcome, PrefetchedRoute, Route, Transport};
use bytes::BytesMut;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::limits::ENCODED_ITEM_BYTES_MAX;
use evenkeel_wire::message::{Lookup, LookupTarget};
use evenkeel_wire::{BODY_BYTES_MAX, DecodeError, Frame, Message, encode_with_hint};
use std::time::Duration;

/// Maximum bytes of items, keys and expressions per request. The rest of a frame is for other fields.
const PAYLOAD_BYTES_MAX: usize = BODY_BYTES_MAX - 64 * 1024;
const _: () = assert!(ENCODED_ITEM_BYTES_MAX <= PAYLOAD_BYTES_MAX, "every item fits in a frame");

/// A request to a partition.
pub trait Request {
    /// The decoded reply.
    type Answer;

    /// Whether it writes, and may be retried.
    fn effect(&self) -> Effect;
    fn lane(&self) -> LaneChoice {
        LaneChoice::BySize
    }
    /// Whether any replica may answer it from its own state.
    fn is_eventual(&self) -> bool {
        false
    }
    /// The maximum size of the items, keys and expressions that it carries, if the application determines that.
    fn payload_bytes(&self) -> usize {
        0
    }
    /// How long after the deadline a response is still awaited. No attempt begins after the deadline.
    fn response_grace(&self) -> Duration {
        Duration::ZERO
    }
    /// The partition that it is for.
    fn destination(&self) -> Destination<'_>;
    fn encode(&self, route: &Route, out: RequestWriter<'_>);
    /// Encodes the frame of a retry, after an attempt that may have arrived.
    fn encode_retry(&self, route: &Route, out: RequestWriter<'_>) {
        self.encode(route, out);
    }
    /// Decodes a reply that is neither a rejection nor a redirect.
    fn read(&self, route: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError>;
}

/// Appends the frame of one attempt to a send buffer.
pub struct RequestWriter<'a> {
    /// The send buffer, which may hold other frames.
    pub buffer: &'a mut BytesMut,
    /// The ID that the reply will carry.
    pub request_id: u64,
    /// The remaining time; 0 for no timeout.
    pub timeout_us: u64,
}

impl RequestWriter<'_> {
    /// Encodes the message in place.
    pub fn write(self, message: &impl Message) {
        self.write_with_hint(&[], message);
    }

    /// Encodes the message after a [hint](evenkeel_wire::hint).
    pub fn write_with_hint(self, hint: &[u8], message: &impl Message) {
        encode_with_hint(self.buffer, hint, message, self.request_id, self.timeout_us);
    }
}

/// Which lane a request takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaneChoice {
    /// The small lane, unless the body is large.
    BySize,
    /// The bulk lane: the reply is expected to be large.
    Bulk,
}

/// The partition that a request is for.
#[derive(Clone, Copy)]
pub struct Destination<'a> {
    pub table: &'a TableRow,
    /// How it relates to the key.
    pub sought: LookupTarget,
    /// An encoded key.
    pub key: &'a [u8],
}

impl<'a> Destination<'a> {
    /// The partition that owns a key.
    pub fn owner(table: &'a TableRow, key: &'a [u8]) -> Self {
        Destination { table, sought: LookupTarget::Owner, key }
    }

    pub(crate) fn is_catalogue(&self) -> bool {
        self.table.id == TableId::CATALOGUE
    }

    pub(crate) fn is_at(&self, route: &Route) -> bool {
        route.table == self.table.id && route.is_sought(self.sought, self.key)
    }

    /// Whether a look-up has found this table, and not another one of the same name.
    pub(crate) fn matches_table(&self, answered: &LookupOutcome) -> bool {
        answered.table.as_ref().is_some_and(|table| table.id == self.table.id)
    }

    pub(crate) fn not_found(&self) -> Error {
        Error::TableNotFound { table: self.table.name.clone() }
    }

    pub(crate) fn query(&self) -> Lookup<'a> {
        Lookup { table: &self.table.name, sought: self.sought, key: self.key }
    }
}

pub struct Options<'a, T: Transport> {
    /// The deadline, including retries.
    pub deadline: T::Instant,
    /// A clock reading taken just before the call, which saves the first attempt another one.
    pub now: Option<T::Instant>,
    pub trace: Option<&'a T::Trace>,
    /// The route that came with the look-up of its table.
    pub prefetched: Option<&'a PrefetchedRoute>,
    /// Whether the caller can do without a leader, so that the request waits for one only briefly.
    pub has_fallback: bool,
}

impl<T: Transport> Options<'_, T> {
    /// Only a deadline.
    pub fn until(deadline: T::Instant) -> Self {
        Options { deadline, now: None, trace: None, prefetched: None, has_fallback: false }
    }
}

impl<T: Transport> Clone for Options<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T: Transport> Copy for Options<'_, T> {}

/// Rejects a request that would not fit into a frame.
pub(crate) fn check_payload(bytes: usize) -> Result<(), Error> {
    if bytes > PAYLOAD_BYTES_MAX {
        return Err(Error::invalid(format!(
            "the item and expression values of the request take {bytes} bytes in stored form; the limit is \
             {PAYLOAD_BYTES_MAX}"
        )));
    }
    Ok(())
}
