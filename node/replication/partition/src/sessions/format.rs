//! The encoding of tokens and outcomes.
//!
//! ```text
//! token       session u128, sequence u64, lowest unacknowledged u64, requested part of the new item u32 (0 none,
//!             1 item, 2 size), old item u32 length + 1 or 0, then its bytes (just a header if only its size is
//!             requested)
//! outcomes    u64::MAX, version 2 u32, last entry's timestamp u64, elapsed log time in nanoseconds u64, write time
//!             of the last outcome evicted early u64 + 1 or 0;
//!             count u32 of sessions with a lowest sequence, each: session u128, lowest u64;
//!             count u32 of outcomes, each by age: session u128, sequence u64, slot u64, write time in log time u64,
//!             old and new item u32 each (`ItemSummary`);
//!             count u32 of outcomes with items, each: slot u64, old and new item as in a token
//! version 1   timestamp and log time as above, count u32, each by age: a token, slot u64, write time u64, new item
//!             as in a token
//! ```

use super::evicted::EvictedTokens;
use super::outcome_queue::{CompactOutcome, ItemSummary};
use super::token::RequestToken;
use super::{Images, Sessions, TokenMetadata};
use crate::format::bytes::{Reader, Writer};
use evenkeel_model::item::ReturnContent;
use evenkeel_model::{LogTime, Slot, Timestamp};
use std::rc::Rc;

/// A sentinel in the timestamp field of version 1. No timestamp has this value.
const VERSIONED: u64 = u64::MAX;
const VERSION: u32 = 2;

impl TokenMetadata<'_> {
    pub fn write(&self, to: &mut Writer) {
        to.u128(self.token.session);
        to.u64(self.token.sequence);
        to.u64(self.token.lowest);
        to.u32(match self.new {
            ReturnContent::Nothing => 0,
            ReturnContent::Item => 1,
            ReturnContent::Size => 2,
        });
        to.optional(self.old);
    }

    pub fn read<'a>(from: &mut Reader<'a>) -> Option<TokenMetadata<'a>> {
        let token = RequestToken { session: from.u128()?, sequence: from.u64()?, lowest: from.u64()? };
        let new = match from.u32()? {
            0 => ReturnContent::Nothing,
            1 => ReturnContent::Item,
            2 => ReturnContent::Size,
            _ => return None,
        };
        Some(TokenMetadata { token, new, old: from.optional()? })
    }
}

fn count(to: &mut Writer, count: usize) {
    to.u32(u32::try_from(count).expect("memory is bounded"));
}

impl Sessions {
    pub fn write(&self, to: &mut Writer) {
        to.u64(VERSIONED);
        to.u32(VERSION);
        to.u64(self.time.last.0);
        to.u64(self.time.elapsed_ns);
        to.u64(self.evicted_ns.map_or(0, |written_ns| written_ns + 1));
        count(to, self.writers.len());
        for (session, writer) in &self.writers {
            to.u128(*session);
            to.u64(writer.lowest);
        }
        count(to, self.older.len() + self.recent.len());
        for outcome in self.older.iter().chain(self.recent.iter()) {
            to.u128(outcome.session);
            to.u64(outcome.sequence);
            to.u64(outcome.slot.0);
            to.u64(outcome.written_ns);
            to.u32(outcome.old.0);
            to.u32(outcome.new.0);
        }
        count(to, self.images.len());
        for (slot, images) in &self.images {
            to.u64(slot.0);
            to.optional(images.old.as_deref());
            to.optional(images.new.as_deref());
        }
    }

    pub fn read(from: &mut Reader<'_>) -> Option<Sessions> {
        let first = from.u64()?;
        if first != VERSIONED {
            return Sessions::read_version_1(Timestamp(first), from);
        }
        if from.u32()? != VERSION {
            return None;
        }
        let time = LogTime { last: Timestamp(from.u64()?), elapsed_ns: from.u64()? };
        let evicted_ns = from.u64()?.checked_sub(1);
        let evicted = Some(Box::new(EvictedTokens::lost_until(evicted_ns)));
        let mut sessions = Sessions { time, evicted_ns, evicted, ..Sessions::default() };
        sessions.expire_evicted();
        for _ in 0..from.u32()? {
            let session = from.u128()?;
            sessions.writers.entry(session).or_default().lowest = from.u64()?;
        }
        for _ in 0..from.u32()? {
            let session = from.u128()?;
            let sequence = from.u64()?;
            let slot = Slot(from.u64()?);
            let written_ns = from.u64()?;
            let old = ItemSummary(from.u32()?);
            let new = ItemSummary(from.u32()?);
            sessions.keep(CompactOutcome { session, sequence, slot, written_ns, old, new });
        }
        for _ in 0..from.u32()? {
            let slot = Slot(from.u64()?);
            let old = from.optional()?.map(Rc::from);
            let new = from.optional()?.map(Rc::from);
            sessions.insert_images(slot, Images { old, new });
        }
        Some(sessions)
    }

    /// Appends the evicted tokens, which follow all other state.
    pub fn write_evicted(&self, to: &mut Writer) {
        if let Some(evicted) = &self.evicted {
            evicted.write(to);
        }
    }

    /// Reads the evicted tokens. If they are absent or in a newer format, all count as lost.
    pub fn read_evicted(&mut self, from: &mut Reader<'_>) {
        if let Some(evicted) = EvictedTokens::read(from) {
            self.evicted = Some(Box::new(evicted));
        }
    }

    fn read_version_1(last: Timestamp, from: &mut Reader<'_>) -> Option<Sessions> {
        let time = LogTime { last, elapsed_ns: from.u64()? };
        let mut sessions = Sessions { time, ..Sessions::default() };
        for _ in 0..from.u32()? {
            let metadata = TokenMetadata::read(from)?;
            let slot = Slot(from.u64()?);
            let written_ns = from.u64()?;
            sessions.insert_token(&metadata, slot, written_ns, from.optional()?.map(Rc::from).as_ref());
        }
        Some(sessions)
    }
}

#[cfg(test)]
mod tests {
    use super::super::TokenStatus;
    use super::super::tests::{SECOND, record, token};
    use super::*;
    use crate::AttemptKind::{First, Retry};

    #[test]
    fn an_acknowledged_write_stays_stale_after_its_whole_session_is_evicted() {
        let mut sessions = Sessions::default();
        for sequence in 1..=2 {
            record(&mut sessions, sequence, sequence, sequence * SECOND);
        }
        sessions.shrink(0);
        let mut to = Writer::default();
        let mut again = Sessions::default();
        sessions.write_evicted(&mut to);
        again.read_evicted(&mut Reader::new(&to.bytes));
        for sessions in [sessions, again] {
            let known = [1, 2, 3].map(|sequence| sessions.known(token(sequence, sequence), Retry));
            assert_eq!(known, [TokenStatus::Stale, TokenStatus::Forgotten, TokenStatus::Fresh]);
        }
    }

    #[test]
    fn outcomes_round_trip() {
        let mut sessions = Sessions::default();
        for sequence in 1..=5 {
            record(&mut sessions, sequence, 3, sequence * SECOND);
        }
        sessions.shrink(sessions.bytes() - 1);
        sessions.evicted_ns = Some(SECOND);
        sessions.evicted = Some(Box::new(EvictedTokens::lost_until(Some(SECOND))));
        let mut to = Writer::default();
        sessions.write(&mut to);
        let again = Sessions::read(&mut Reader::new(&to.bytes)).unwrap();
        for sequence in 0..8 {
            for attempt in [First, Retry] {
                let known = |sessions: &Sessions| sessions.known(token(sequence, 0), attempt);
                assert_eq!(known(&again), known(&sessions));
            }
        }
        assert_eq!(again.bytes(), sessions.bytes());
        for end in 0..to.bytes.len() {
            assert!(Sessions::read(&mut Reader::new(&to.bytes[..end])).is_none(), "{end}");
        }
    }

    /// The format written by releases up to commit 5fe4256.
    #[test]
    fn outcomes_of_version_1_are_read() {
        let mut to = Writer::default();
        to.u64(5 * SECOND);
        to.u64(4 * SECOND);
        to.u32(2);
        for (sequence, new) in [(1, None), (2, Some(&[2; 40][..]))] {
            to.u128(7);
            to.u64(sequence);
            to.u64(1);
            to.u32(new.is_some().into());
            to.optional(Some(&[1; 40]));
            to.u64(10 + sequence);
            to.u64(sequence);
            to.optional(new);
        }
        let mut from = Reader::new(&to.bytes);
        let sessions = Sessions::read(&mut from).unwrap();
        assert!(from.is_empty());
        let known = |sequence| match sessions.known(token(sequence, 0), Retry) {
            TokenStatus::Done(recorded) => Some((recorded.slot.0, recorded.old, recorded.new)),
            _ => None,
        };
        let old: Option<Rc<[u8]>> = Some(Rc::from([1; 40]));
        assert_eq!(known(1), Some((11, old.clone(), None)));
        assert_eq!(known(2), Some((12, old, Some(Rc::from([2; 40])))));
        assert_eq!(known(3), None);
        assert_eq!((sessions.time.last, sessions.time.elapsed_ns), (Timestamp(5 * SECOND), 4 * SECOND));
    }
}
