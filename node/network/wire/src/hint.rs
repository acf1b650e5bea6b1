//! Hints: optional bytes before a request's archive, which let the server respond with less.
//!
//! An archive has its root at the end and relative pointers, so earlier releases ignore a hint and respond in full. A
//! sender must therefore accept both responses. The hint ends where the data of the message's first borrowed field begins.
//!
//! | request | hint | shorter response |
//! |---|---|---|
//! | `Get`, `Range`, `RangeOfIndex` | an `expression::Selection` | reduced items, or `CountedPage` |
//! | `SearchVectors` | a limit on the bytes of items, in 4 little-endian bytes | only keys and scores beyond it |
//! | `AskSlowest` | a time in Unix microseconds, in 8 little-endian bytes | only requests since then |
//! | `LookUps` | the [`RouteDigest`] of the sender's cached results | `RoutesUnchanged` |
//!
//! A `Prepare` uses the same place for a [`CallHint`], which earlier releases may ignore too. A `RowsMerged` uses it
//! to report that its region stores compact items, a `ChangesAck` that its disk is full, and a
//! [refusal](crate::refusal) for its cause. Changes to tables use it for their [token](crate::control_token), and
//! writes of items for an [`AttemptHint`]. `ArchiveProgress` and `Restorable` use it for the times of backups and comparisons.

use crate::message::{
    ArchivedAskSlowest, ArchivedChangesAck, ArchivedGet, ArchivedLookUps, ArchivedPrepare, ArchivedRange,
    ArchivedSearchVectors, ArchivedWriteOptions, ChangesAck, LookupResponse, NodeAddress, RouteVersion,
    RowsMerged,
};
use crate::refusal::ArchivedRefusal;
use crate::{Frame, FrameHeader, Message, encode_with, encode_with_hint};
use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

fn before<'a>(frame: &'a Frame, first_field: &[u8]) -> &'a [u8] {
    frame.body.get(..first_field.as_ptr().addr().wrapping_sub(frame.body.as_ptr().addr())).unwrap_or_default()
}

/// Starts a hint of numbers. No archive starts like that: it is neither text nor an id, a time or a length.
const NUMBERS_PREFIX: u64 = u64::MAX;

/// Encodes a response with a hint of numbers, which needs no field to mark its end.
pub(crate) fn reply_with_numbers(request: &FrameHeader, numbers: &[u64], response: &impl Message) -> Bytes {
    let words = [NUMBERS_PREFIX, numbers.len() as u64].into_iter().chain(numbers.iter().copied());
    let hint: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
    encode_with(&|buffer| encode_with_hint(buffer, &hint, response, request.request_id, 0))
}

/// The numbers of such a hint; none if the frame has no hint.
pub(crate) fn numbers(frame: &Frame) -> Vec<u64> {
    let mut words = frame.body.as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word));
    match (words.next(), words.next()) {
        (Some(NUMBERS_PREFIX), Some(count)) => words.take(count as usize).collect(),
        _ => Vec::new(),
    }
}

impl ArchivedGet<'_> {
    /// The hint in this request's frame; empty if there is none.
    pub fn hint<'a>(&self, frame: &'a Frame) -> &'a [u8] {
        before(frame, &self.key)
    }
}

impl ArchivedRange<'_> {
    /// The hint in this request's frame; empty if there is none.
    pub fn hint<'a>(&self, frame: &'a Frame) -> &'a [u8] {
        before(frame, &self.lower)
    }
}

impl ArchivedSearchVectors<'_> {
    /// The limit in this request's hint, if the sender fetches the items beyond it.
    pub fn items_bytes_max(&self, frame: &Frame) -> Option<usize> {
        before(frame, &self.lower).first_chunk().map(|limit| u32::from_le_bytes(*limit) as usize)
    }
}

/// Which attempt of an SDK's call a write is. A router's own resend has no hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptHint {
    /// The first. Another call may have the same token, because forked processes can draw equal ids.
    First,
    /// The SDK does not say. Its token is sent as that of a first attempt.
    Unnumbered,
    /// A later one.
    Retry,
}

impl AttemptHint {
    /// One byte.
    pub fn as_bytes(self) -> &'static [u8] {
        match self {
            AttemptHint::First => &[1],
            AttemptHint::Unnumbered => &[2],
            AttemptHint::Retry => &[3],
        }
    }
}

impl ArchivedWriteOptions<'_> {
    /// The hint in the frame of the write with these options and this key, if there is one.
    #[doc(hidden)]
    #[inline]
    pub fn hint(&self, frame: &Frame, key: &[u8]) -> Option<AttemptHint> {
        match before(frame, self.condition.as_deref().unwrap_or(key)) {
            [1] => Some(AttemptHint::First),
            [2] => Some(AttemptHint::Unnumbered),
            [3] => Some(AttemptHint::Retry),
            _ => None,
        }
    }
}

/// Names the application's call in the `Prepare` that has a transaction's first action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallHint {
    /// The same in all attempts of the call. It is unique together with the request token.
    pub id: u64,
    /// Whether to reject all further attempts of the call, instead of preparing this one.
    pub cancels: bool,
}

impl CallHint {
    /// The hint of an ordinary prepare, or of one that `cancels`.
    pub fn new(id: u64, cancels: bool) -> CallHint {
        CallHint { id, cancels }
    }

    /// The id in little-endian order, and a flag byte.
    pub fn to_bytes(self) -> [u8; 9] {
        let mut bytes = [u8::from(self.cancels); 9];
        bytes[..8].copy_from_slice(&self.id.to_le_bytes());
        bytes
    }
}

impl ArchivedPrepare<'_> {
    /// The hint in this request's frame, if there is one.
    pub fn hint(&self, frame: &Frame) -> Option<CallHint> {
        let (id, flag) = before(frame, &self.actions.first()?.key).split_first_chunk()?;
        matches!(flag, [0 | 1]).then(|| CallHint::new(u64::from_le_bytes(*id), flag == [1]))
    }
}

impl RowsMerged {
    /// Encodes the response with a one-byte hint, without which release 0.4.0 sends its rows in version 1.
    #[doc(hidden)]
    pub fn reply(&self, request: &FrameHeader) -> Bytes {
        encode_with(&|buffer| encode_with_hint(buffer, &[1], self, request.request_id, 0))
    }
}

impl ChangesAck {
    /// Encodes the response, with a one-byte hint if the index partition's disk is full.
    #[doc(hidden)]
    pub fn reply(&self, request: &FrameHeader, is_full: bool) -> Bytes {
        let hint: &[u8] = if is_full { &[1] } else { &[] };
        encode_with(&|buffer| encode_with_hint(buffer, hint, self, request.request_id, 0))
    }
}

impl ArchivedChangesAck {
    /// Whether this response's frame has that hint.
    #[doc(hidden)]
    pub fn is_full(&self, frame: &Frame) -> bool {
        frame.body.len() > size_of::<Self>() && frame.body[0] == 1
    }
}

impl ArchivedRefusal {
    /// The hint in this response's frame; empty if there is none.
    pub(crate) fn hint<'a>(&self, frame: &'a Frame) -> &'a [u8] {
        // A short message is stored inside the struct, after the code.
        let before_message = before(frame, self.message.as_bytes());
        let struct_at = frame.body.len() - size_of::<Self>();
        &before_message[..before_message.len().min(struct_at)]
    }
}

impl ArchivedAskSlowest {
    /// The time in this request's hint; 0 if there is none.
    pub fn since_us(&self, frame: &Frame) -> u64 {
        frame.body.first_chunk().map_or(0, |hint| u64::from_le_bytes(*hint))
    }
}

impl ArchivedLookUps<'_> {
    /// Whether the hint in this request's frame shows that the sender already has a response.
    pub fn knows(&self, frame: &Frame, response: &LookupResponse<'_>) -> bool {
        let hint = self.asked.first().map_or(&[][..], |first| before(frame, first.table.as_bytes()));
        !hint.is_empty() && RouteDigest::of(response).is_some_and(|digest| digest.to_bytes() == hint)
    }
}

/// A hash of the results of a batch of lookups, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RouteDigest(u64);

impl RouteDigest {
    /// The digest of a response, if it has a route for every lookup.
    pub fn of(response: &LookupResponse<'_>) -> Option<RouteDigest> {
        let mut digest = RouteDigest::default();
        let mut previous = None;
        for answer in &response.answers {
            if previous.replace(answer.table?) != answer.table {
                digest.add_table(response.tables.get(answer.table? as usize)?.row);
            }
            let route = answer.route.as_ref()?;
            let nodes = route.copies.iter().chain(&route.logs).filter_map(|place| {
                let at = response.nodes.binary_search_by_key(&place.node, |node| node.id).ok()?;
                Some(&*response.nodes[at])
            });
            digest.add_route(route.word, nodes);
        }
        Some(digest)
    }

    /// Adds a table's row, before each run of its routes.
    pub fn add_table(&mut self, row: &[u8]) {
        self.0 = xxh3_64_with_seed(&xxh3_64(row).to_le_bytes(), self.0);
    }

    /// Adds a route, and the nodes of its replicas in any order.
    pub fn add_route<'a>(&mut self, version: RouteVersion, nodes: impl Iterator<Item = &'a NodeAddress>) {
        let pair = |high: u32, low: u32| u64::from(high) << 32 | u64::from(low);
        let hash = |node: &NodeAddress| {
            let seed = xxh3_64_with_seed(node.zone.as_bytes(), pair(node.id.0, node.port_base.into()));
            xxh3_64_with_seed(node.host.as_bytes(), seed)
        };
        let RouteVersion { partition, generation, version, ballot } = version;
        let nodes = nodes.map(hash).fold(0, u64::wrapping_add);
        let fields =
            [self.0, partition.0, pair(generation.0, version), ballot.round, ballot.replica.into(), nodes];
        self.0 = xxh3_64(fields.map(u64::to_le_bytes).as_flattened());
    }

    /// The digest as a hint.
    pub fn to_bytes(self) -> [u8; 8] {
        self.0.to_le_bytes()
    }
}

#[cfg(test)]
mod tests {
    use crate::message::{Get, Range, RangeOfIndex};
    use crate::{Frame, Message, decode, encode_with_hint, frame};
    use bytes::BytesMut;

    fn framed(hint: &[u8], message: &impl Message) -> Frame {
        let mut buffer = BytesMut::from("odd");
        encode_with_hint(&mut buffer, hint, message, 1, 0);
        frame::open(buffer.freeze().slice(3..)).unwrap()
    }

    #[test]
    fn a_prepare_names_its_call_only_with_a_hint() {
        use super::CallHint;
        use crate::message::{ActionKind, Prepare, TransactAction};
        let (partition, generation, request) = Default::default();
        let action = TransactAction {
            kind: ActionKind::Put,
            return_old_on_failure: false,
            key: b"key",
            item: Some(b"item"),
            program: None,
            condition: Some(b"condition"),
        };
        let prepare = Prepare {
            partition,
            generation,
            transaction: 1,
            time: 2,
            is_alone: true,
            request,
            has_first: true,
            actions: vec![action.clone(), action],
        };
        for hint in [None, Some(CallHint::new(0x0201, false)), Some(CallHint::new(u64::MAX, true))] {
            let frame = framed(hint.map(CallHint::to_bytes).as_ref().map_or(&[], |bytes| bytes), &prepare);
            let read = decode::<Prepare>(&frame).unwrap();
            assert_eq!((read.hint(&frame), &*read.actions[0].key), (hint, &b"key"[..]));
        }
        assert_eq!(CallHint::new(0x0201, true).to_bytes(), [1, 2, 0, 0, 0, 0, 0, 0, 1]);
    }

    #[test]
    fn a_write_names_its_attempt_only_with_a_hint() {
        use super::AttemptHint::{self, First, Retry, Unnumbered};
        use crate::message::{Put, WriteOptions};
        let (partition, generation) = Default::default();
        for condition in [None, Some(&[1][..])] {
            let options = WriteOptions { condition, ..WriteOptions::default() };
            let put = Put { partition, generation, options, key: &[2], item: &[3] };
            for hint in [None, Some(First), Some(Unnumbered), Some(Retry)] {
                let frame = framed(hint.map_or(&[][..], AttemptHint::as_bytes), &put);
                let read = decode::<Put>(&frame).unwrap();
                assert_eq!(read.options.hint(&frame, &read.key), hint);
                assert_eq!(read.options.condition.as_deref(), condition);
            }
        }
    }

    #[test]
    fn a_search_limits_its_items_only_with_a_hint() {
        use crate::message::SearchVectors;
        for lower in [&b""[..], b"lower"] {
            let search = SearchVectors {
                partition: Default::default(),
                generation: Default::default(),
                consistent: false,
                top_k: 1,
                with_vector: false,
                lower,
                upper: Some(b"upper"),
                vector: &[1; 8],
                filter: None,
                selection: &[],
            };
            for (hint, limit) in [(&[][..], None), (&[1, 2, 0, 0][..], Some(0x0201))] {
                let frame = framed(hint, &search);
                let read = decode::<SearchVectors>(&frame).unwrap();
                assert_eq!((read.items_bytes_max(&frame), &*read.lower), (limit, lower));
            }
        }
    }

    #[test]
    fn a_region_reports_that_it_accepts_compact_rows() {
        use crate::message::RowsMerged;
        use evenkeel_model::Timestamp;
        let merged = RowsMerged { floor: Timestamp(1) };
        let plain = framed(&[], &merged);
        let frame = frame::open(merged.reply(&plain.header)).unwrap();
        assert_eq!(Timestamp::from(&decode::<RowsMerged>(&frame).unwrap().floor), merged.floor);
        assert!(frame.body.len() > plain.body.len() && frame.body[0] == 1);
    }

    #[test]
    fn a_hint_arrives_and_leaves_its_request_unchanged() {
        let (partition, generation) = Default::default();
        for (hint, key) in [(&b""[..], &b""[..]), (b"", b"key"), (b"hint!", b""), (b"hint!", b"key")] {
            let frame = framed(hint, &Get { partition, generation, consistent: true, key });
            let get = decode::<Get>(&frame).unwrap();
            assert_eq!((get.hint(&frame), &*get.key), (hint, key));
            let upper = Some(&b"upper"[..]);
            let filter = Some(&b"filter"[..]);
            let range = Range {
                partition,
                generation,
                consistent: true,
                reverse: false,
                items_max: 1,
                bytes_max: 1,
                lower: key,
                upper,
                filter,
            };
            let frame = framed(hint, &RangeOfIndex { range, index: 1, whole: false });
            let range = &decode::<RangeOfIndex>(&frame).unwrap().range;
            assert_eq!((range.hint(&frame), &*range.lower), (hint, key));
        }
    }
}
