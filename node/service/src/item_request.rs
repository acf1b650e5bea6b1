//! Item requests, read in place from their frames.

use crate::limits::{INLINE_PROGRAM_BYTES_MAX, LEADER_TIMEOUT_MAX};
use crate::response::{Rejection, bad_program, reply};
use bytes::Bytes;
use evenkeel_expression::{ConditionView, UpdateView};
use evenkeel_model::item::{HEADER_BYTES, ReturnContent, outline, stored_item_bytes};
use evenkeel_model::units::write_units;
use evenkeel_model::{Generation, PartitionId, Units};
use evenkeel_partition::{AttemptKind, Change, Outcome, RequestToken, WriteOptions};
use evenkeel_wire::hint::AttemptHint;
use evenkeel_wire::message::{
    ArchivedAttempt, ArchivedWriteOptions, CancelWrite, ConditionFailed, Delete, FindWrite, Put, Update,
    Written,
};
use evenkeel_wire::{Cause, Frame, FrameHeader, Kind, decode};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// How long this request may wait for a leader, leaving the client time to contact it.
#[inline]
pub(crate) fn leader_timeout(header: &FrameHeader) -> Duration {
    let timeout = Duration::from_micros(header.timeout_us);
    if timeout.is_zero() { LEADER_TIMEOUT_MAX } else { (timeout / 2).min(LEADER_TIMEOUT_MAX) }
}

/// An upper bound for the size of the programs of a get or write, which is known before they are validated.
#[inline]
pub(crate) fn program_bytes(frame: &Frame) -> usize {
    let bytes = frame.body.len();
    if bytes > INLINE_PROGRAM_BYTES_MAX && frame.header.kind == Kind::Put as u16 {
        return bytes - decode::<Put>(frame).map_or(0, |put| put.item.len());
    }
    bytes
}

/// A request for one key, or for several that are routed by the first.
pub(crate) struct KeyRequest<'a> {
    pub(crate) header: &'a FrameHeader,
    /// The partition that owns the key, as the sender knows it.
    pub id: PartitionId,
    pub(crate) generation: Generation,
    pub key: &'a [u8],
    /// Whether only the leader may answer.
    pub(crate) leader_only: bool,
}

impl<'a> KeyRequest<'a> {
    /// A request that only the leader may answer.
    pub(crate) fn new(
        header: &'a FrameHeader,
        id: impl Into<PartitionId>,
        generation: impl Into<Generation>,
        key: &'a [u8],
    ) -> KeyRequest<'a> {
        KeyRequest { header, id: id.into(), generation: generation.into(), key, leader_only: true }
    }
}

/// A put, delete or update, read in place. A cancellation or a look-up has the shape of a delete.
pub(crate) struct WriteRequest<'a> {
    pub target: KeyRequest<'a>,
    pub change: Change<'a>,
    pub(crate) options: &'a ArchivedWriteOptions<'a>,
    hint: Option<AttemptHint>,
    /// The encoded program of an update; empty for other writes.
    program: &'a [u8],
}

impl<'a> WriteRequest<'a> {
    pub(crate) fn decode(frame: &'a Frame) -> Result<WriteRequest<'a>, Rejection> {
        let mut encoded_program: &[u8] = &[];
        let (partition, generation, key, options, change) = match Kind::from_number(frame.header.kind) {
            Some(Kind::Put) => {
                let put = decode::<Put>(frame)?;
                (&put.partition, &put.generation, &put.key, &put.options, Change::Put(&put.item))
            }
            Some(Kind::Delete) => {
                let delete = decode::<Delete>(frame)?;
                (&delete.partition, &delete.generation, &delete.key, &delete.options, Change::Delete)
            }
            Some(Kind::CancelWrite) => {
                let cancel = decode::<CancelWrite>(frame)?;
                (&cancel.partition, &cancel.generation, &cancel.key, &cancel.options, Change::Delete)
            }
            Some(Kind::FindWrite) => {
                let find = decode::<FindWrite>(frame)?;
                (&find.partition, &find.generation, &find.key, &find.options, Change::Delete)
            }
            _ => {
                let update = decode::<Update>(frame)?;
                let program = UpdateView::check(&update.program).map_err(bad_program)?;
                encoded_program = &update.program;
                let change = Change::Update { program, key_item: &update.key_item };
                (&update.partition, &update.generation, &update.key, &update.options, change)
            }
        };
        if PartitionId::from(partition) == PartitionId::CATALOGUE {
            return Err(Rejection::new(Cause::Forbidden, "only the control plane writes the catalogue"));
        }
        Ok(WriteRequest {
            target: KeyRequest::new(&frame.header, partition, generation, key),
            change,
            options,
            hint: options.hint(frame, key),
            program: encoded_program,
        })
    }

    /// Whether the sender repeats a message of its own, which may have arrived.
    pub(crate) fn is_resent(&self) -> bool {
        matches!(self.options.attempt, ArchivedAttempt::Again(_)) && self.hint.is_none()
    }

    /// What it costs at least, which admission reserves.
    #[inline]
    pub(crate) fn units_min(&self) -> Units {
        write_units(match self.change {
            Change::Put(item) => stored_item_bytes(item).min(item.len() as u64),
            Change::Delete | Change::Update { .. } => 0,
        })
    }

    #[inline]
    pub(crate) fn options(&self) -> Result<WriteOptions<'a>, Rejection> {
        let condition = self.options.condition.as_ref().map(|condition| ConditionView::check(condition));
        let (token, attempt) = match (&self.options.attempt, self.hint) {
            (ArchivedAttempt::Unnamed, _) => (None, AttemptKind::First),
            (ArchivedAttempt::First(token), Some(AttemptHint::First)) => {
                (Some(token), AttemptKind::SharedFirst)
            }
            (ArchivedAttempt::First(token), Some(AttemptHint::Unnumbered)) => {
                (Some(token), AttemptKind::Unnumbered)
            }
            // Routers up to release 0.4.0 also send unnumbered attempts so.
            (ArchivedAttempt::First(token), _) => (Some(token), AttemptKind::First),
            (ArchivedAttempt::Again(token), _) => (Some(token), AttemptKind::Retry),
        };
        let token = token.map(|token| RequestToken {
            session: token.session.into(),
            sequence: token.sequence.into(),
            lowest: token.lowest.into(),
        });
        Ok(WriteOptions {
            condition: condition.transpose().map_err(bad_program)?,
            return_old: self.options.return_old.into(),
            return_new: self.options.return_new.into(),
            return_old_on_failure: self.options.return_old_on_failure,
            token,
            // A token without `lowest` is a router's hash of an SDK's request. Two routers may encode its write differently.
            write_hash: token.filter(|token| token.lowest > 0).map(|_| self.hash()),
            attempt,
            tenure: None,
            is_admitted: false,
        })
    }

    /// A hash of all that the attempts of a write have in common. It is stored, so it must not change. The frame's
    /// checksum cannot serve, because it also covers the route, the timeout and the kind of attempt.
    #[inline]
    fn hash(&self) -> u32 {
        let (kind, item): (u8, &[u8]) = match self.change {
            Change::Put(item) => (0, item),
            Change::Delete => (1, &[]),
            Change::Update { key_item, .. } => (2, key_item),
        };
        let number = |content: ReturnContent| match content {
            ReturnContent::Nothing => 0,
            ReturnContent::Item => 1,
            ReturnContent::Size => 2,
        };
        let form = [
            kind,
            number(self.options.return_old.into()),
            number(self.options.return_new.into()),
            self.options.return_old_on_failure.into(),
        ];
        let condition = self.options.condition.as_deref().unwrap_or_default();
        let parts = [&form, self.target.key, item, self.program, condition];
        xxh3_64(parts.map(|part| xxh3_64(part).to_le_bytes()).as_flattened()) as u32
    }
}

/// Where a write's response carries an item's size, if it is known, because the item was not requested. A missing item
/// has size 0.
#[derive(Clone, Copy)]
pub(crate) struct SizesWanted {
    old: bool,
    new: bool,
    on_failure: bool,
}

impl SizesWanted {
    #[inline]
    pub fn new(options: &WriteOptions<'_>) -> SizesWanted {
        SizesWanted {
            old: options.return_old == ReturnContent::Nothing,
            new: options.return_new == ReturnContent::Nothing,
            on_failure: !options.return_old_on_failure,
        }
    }

    /// Passes the response to a durable write to `send`.
    #[inline]
    pub fn with_response<T>(
        self,
        done: &evenkeel_partition::Written,
        send: impl FnOnce(&Written<'_>) -> T,
    ) -> T {
        let old = size_only(self.old, done.sizes.old);
        let new = size_only(self.new, done.sizes.new);
        send(&Written {
            slot: done.slot,
            old: done.old.as_deref().or(old.as_ref().map(|size| &size[..])),
            new: done.new.as_deref().or(new.as_ref().map(|size| &size[..])),
        })
    }

    pub fn reply(self, header: &FrameHeader, outcome: &Outcome) -> Bytes {
        match outcome {
            Outcome::Written(done) => self.with_response(done, |written| reply(header, written)),
            Outcome::ConditionFailed { old, sizes } => {
                let size = size_only(self.on_failure, sizes.old);
                reply(
                    header,
                    &ConditionFailed { old: old.as_deref().or(size.as_ref().map(|size| &size[..])) },
                )
            }
        }
    }
}

#[inline]
fn size_only(is_wanted: bool, bytes: Option<u64>) -> Option<[u8; HEADER_BYTES]> {
    bytes.filter(|_| is_wanted).map(|bytes| outline(u32::try_from(bytes).unwrap_or(u32::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::Slot;
    use evenkeel_model::item::stored_item_bytes;
    use evenkeel_partition::Sizes;
    use evenkeel_wire::message::{self, Attempt, WriteToken};
    use evenkeel_wire::{Message, decode, encode, frame};
    use std::rc::Rc;

    const HEADER: FrameHeader =
        FrameHeader { kind: 0, request_id: 5, timeout_us: 0, body_bytes: 0, checksum: 0 };

    /// The old and new item sizes in a response. Full items in this test have one byte.
    fn reported(outcome: &Outcome, options: &WriteOptions<'_>) -> [Option<u64>; 2] {
        let frame = frame::open(SizesWanted::new(options).reply(&HEADER, outcome)).unwrap();
        match decode::<Written>(&frame) {
            Ok(written) => {
                [&written.old, &written.new].map(|item| item.as_ref().map(|item| stored_item_bytes(item)))
            }
            Err(_) => {
                let failed = decode::<ConditionFailed>(&frame).unwrap();
                [failed.old.as_ref().map(|item| stored_item_bytes(item)), None]
            }
        }
    }

    fn write_hash(write: &impl Message, timeout_us: u64) -> Option<u32> {
        let frame = frame::open(encode(write, timeout_us, timeout_us)).unwrap();
        WriteRequest::decode(&frame).ok().unwrap().options().ok().unwrap().write_hash
    }

    #[test]
    fn the_hash_of_a_write_is_frozen_and_equal_in_all_its_attempts() {
        let put = |partition, attempt| Put {
            partition: PartitionId(partition),
            generation: Generation(partition as u32),
            options: message::WriteOptions { attempt, ..Default::default() },
            key: b"key",
            item: b"item",
        };
        let token = WriteToken { session: 1, sequence: 1, lowest: 1 };
        assert_eq!(write_hash(&put(1, Attempt::First(token)), 1), Some(0xCDEB_0573));
        assert_eq!(write_hash(&put(2, Attempt::Again(token)), 2), Some(0xCDEB_0573));
        assert_eq!(write_hash(&put(1, Attempt::First(WriteToken { lowest: 0, ..token })), 1), None);
    }

    #[test]
    fn sizes_replace_unrequested_items() {
        let sizes = Sizes { old: Some(0), new: Some(700) };
        let written = |old: Option<&[u8]>| {
            let done =
                evenkeel_partition::Written { slot: Slot(3), old: old.map(Rc::from), new: None, sizes };
            Outcome::Written(done)
        };
        let plain = WriteOptions::default();
        assert_eq!(reported(&written(None), &plain), [Some(0), Some(700)]);
        let asks = WriteOptions { return_old: ReturnContent::Item, ..WriteOptions::default() };
        assert_eq!(reported(&written(Some(b"x")), &asks), [Some(1), Some(700)]);
        assert_eq!(reported(&written(None), &asks), [None, Some(700)], "there was none");

        let failed = Outcome::ConditionFailed { old: None, sizes: Sizes { old: Some(9), new: None } };
        assert_eq!(reported(&failed, &plain), [Some(9), None]);
        let asks = WriteOptions { return_old_on_failure: true, ..WriteOptions::default() };
        assert_eq!(reported(&failed, &asks), [None, None]);
    }
}
