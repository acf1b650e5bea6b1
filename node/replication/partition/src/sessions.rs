//! Write deduplication: records the outcomes of writes with a token, so that a retry is applied once.
//!
//! A token is a session and a sequence number. An outcome is derived from the entry alone when it is applied, so it is
//! identical on every replica. It is kept for 90 s of log time, or until the session's lowest unacknowledged sequence
//! passes it. A forward jump of the wall clock barely advances log time; otherwise a retry could then be applied twice.
//!
//! Memory is bounded. Item images are evicted first, oldest first. If outcomes themselves are evicted early, their
//! tokens stay in a compact filter. In both cases a retry is told that the outcome is forgotten, and writes nothing.

mod evicted;
mod format;
mod outcome_queue;
mod token;
mod token_filter;

use evenkeel_model::item::{HEADER_BYTES, ReturnContent, outline, stored_item_bytes};
use evenkeel_model::{LogTime, Slot, Timestamp};
use evicted::EvictedTokens;
use outcome_queue::{CompactOutcome, ItemSummary, OUTCOME_BYTES, OutcomeQueue};
use std::collections::BTreeMap;
use std::rc::Rc;
pub use token::{AttemptKind, OUTCOME_TTL_NS, RequestToken};
pub(crate) use token::{BOUND_TOKENS_FROM, Marker};
/// Maximum bytes of outcomes per partition.
pub const OUTCOMES_BYTES_MAX: usize = 4 * 1024 * 1024;
/// 1/N of the outcome memory is reserved for item images.
const IMAGES_SHARE: usize = 4;
/// Fixed overhead of an outcome's item images.
const IMAGES_OVERHEAD_BYTES: usize = 128;
/// After this many further writes most clients have their response, and the outcome is no longer needed.
const RECENT_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedOutcome {
    pub slot: Slot,
    pub old: Option<Rc<[u8]>>,
    pub new: Option<Rc<[u8]>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TokenStatus {
    /// The write is new.
    Fresh,
    /// Its entry is applied.
    Done(RecordedOutcome),
    /// It has a [`Marker::Rejected`], with this old item.
    Rejected(Option<Rc<[u8]>>),
    /// It may have been applied, but its outcome was evicted.
    Forgotten,
    /// The client already has the response.
    Stale,
}

/// The entry metadata of a write with a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TokenMetadata<'a> {
    pub token: RequestToken,
    pub new: ReturnContent,
    /// The part of the old item that the response contains.
    pub old: Option<&'a [u8]>,
}

/// The full item images of an outcome.
#[derive(Clone, Debug, Default)]
struct Images {
    old: Option<Rc<[u8]>>,
    new: Option<Rc<[u8]>>,
}

/// A session that reports which of its writes are acknowledged.
#[derive(Clone, Debug, Default)]
struct Writer {
    lowest: u64,
    outcomes: u32,
}

/// The outcomes of a partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions {
    recent: OutcomeQueue,
    /// Outcomes that are still needed after many later ones.
    older: OutcomeQueue,
    writers: BTreeMap<u128, Writer>,
    images: BTreeMap<Slot, Images>,
    images_bytes: usize,
    time: LogTime,
    /// The write time of the last outcome evicted early, for readers that lack `evicted`.
    evicted_ns: Option<u64>,
    evicted: Option<Box<EvictedTokens>>,
    marker_count: usize,
}

impl Sessions {
    /// The status of a token. A shared first attempt that [has a marker](Self::has_marker) must ask as a plain one.
    pub fn known(&self, token: RequestToken, attempt: AttemptKind) -> TokenStatus {
        if self.writers.get(&token.session).is_some_and(|writer| token.sequence < writer.lowest)
            || self.evicted.as_ref().is_some_and(|evicted| evicted.is_acknowledged(token))
        {
            return TokenStatus::Stale;
        }
        if attempt == AttemptKind::SharedFirst {
            return TokenStatus::Fresh;
        }
        if let Some(outcome) = self.find(token) {
            return self.recorded(outcome).map_or(TokenStatus::Forgotten, TokenStatus::Done);
        }
        if self.marker_count > 0
            && let Some(outcome) = self.find(token.marker(Marker::Rejected))
        {
            return self
                .recorded(outcome)
                .map_or(TokenStatus::Forgotten, |found| TokenStatus::Rejected(found.old));
        }
        if self.evicted.as_ref().is_some_and(|evicted| evicted.may_contain(token, attempt)) {
            TokenStatus::Forgotten
        } else {
            TokenStatus::Fresh
        }
    }

    /// Whether this write has a [`Marker`], evicted or not.
    #[inline]
    pub fn has_marker(&self, token: RequestToken) -> bool {
        self.marker_count > 0
            && (self.was_retried(token) || self.find(token.marker(Marker::Rejected)).is_some())
            || self.evicted.as_ref().is_some_and(|evicted| evicted.has_marker(token))
    }

    /// Whether this write has a [`Marker::Retried`] that is not evicted.
    pub fn was_retried(&self, token: RequestToken) -> bool {
        self.find(token.marker(Marker::Retried)).is_some()
    }

    fn find(&self, token: RequestToken) -> Option<&CompactOutcome> {
        self.recent.find(token).or_else(|| self.older.find(token))
    }

    /// An outcome with its items, if they are there.
    fn recorded(&self, outcome: &CompactOutcome) -> Option<RecordedOutcome> {
        let images = self.images.get(&outcome.slot);
        let old = outcome.old.returned(images.and_then(|images| images.old.as_ref()))?;
        let new = outcome.new.returned(images.and_then(|images| images.new.as_ref()))?;
        Some(RecordedOutcome { slot: outcome.slot, old, new })
    }

    /// Its memory usage.
    pub fn bytes(&self) -> usize {
        self.outcome_bytes() + self.evicted_bytes()
    }

    pub fn evicted_bytes(&self) -> usize {
        self.evicted.as_ref().map_or(0, |evicted| evicted.bytes())
    }

    fn outcome_bytes(&self) -> usize {
        let count = self.recent.len() + self.older.len() + self.writers.len();
        count * OUTCOME_BYTES + self.images_bytes
    }

    /// Limits all memory, of which outcomes keep at least a quarter.
    pub fn limit(&mut self, bytes_max: usize) {
        loop {
            self.shrink_evicted(bytes_max / 4 * 3);
            if self.bytes() <= bytes_max || self.older.len() + self.recent.len() == 0 {
                return;
            }
            self.shrink(bytes_max - self.evicted_bytes());
        }
    }

    /// Drops the oldest evicted tokens down to `bytes_max`.
    pub fn shrink_evicted(&mut self, bytes_max: usize) {
        if let Some(evicted) = &mut self.evicted {
            evicted.shrink(bytes_max);
        }
    }

    /// Evicts the oldest images and outcomes until they take at most `bytes_max`.
    pub fn shrink(&mut self, bytes_max: usize) {
        while self.outcome_bytes() > bytes_max {
            if self.images_bytes > bytes_max / IMAGES_SHARE {
                let (_, images) = self.images.pop_first().expect("their bytes are counted");
                self.images_bytes -= images.bytes();
                continue;
            }
            let Some(outcome) = self.older.pop().or_else(|| self.recent.pop()) else { return };
            if self.is_needed(&outcome) {
                self.evicted_ns = Some(outcome.written_ns);
                let lowest = self.writers.get(&outcome.session).map(|writer| writer.lowest);
                self.evicted.get_or_insert_default().insert(&outcome, lowest);
            }
            self.forget(&outcome);
        }
    }

    /// Records the outcome of an entry that is applied now.
    pub fn record(
        &mut self,
        metadata: &TokenMetadata<'_>,
        slot: Slot,
        timestamp: Timestamp,
        new: Option<&Rc<[u8]>>,
    ) {
        self.pass(timestamp);
        let written_ns = self.time.elapsed_ns;
        self.insert_token(metadata, slot, written_ns, new);
        let is_old =
            |outcome: &CompactOutcome| outcome.written_ns.saturating_add(OUTCOME_TTL_NS) < written_ns;
        while self.older.oldest().is_some_and(|outcome| is_old(outcome) || !self.is_needed(outcome)) {
            let outcome = self.older.pop().expect("checked on the line above");
            self.forget(&outcome);
        }
        while self.older.len() == 0 && self.recent.oldest().is_some_and(is_old) {
            let outcome = self.recent.pop().expect("checked on the line above");
            self.forget(&outcome);
        }
    }

    /// Advances log time.
    pub fn pass(&mut self, timestamp: Timestamp) {
        self.time.advance(timestamp);
        self.expire_evicted();
    }

    fn expire_evicted(&mut self) {
        let before_ns = self.time.elapsed_ns.saturating_sub(OUTCOME_TTL_NS);
        self.evicted.take_if(|evicted| {
            evicted.expire(before_ns);
            self.evicted_ns < Some(before_ns)
        });
    }

    /// The highest known timestamp of an applied entry. Recovery skips entries without metadata.
    pub fn last_timestamp(&self) -> Timestamp {
        self.time.last
    }

    fn insert_token(
        &mut self,
        metadata: &TokenMetadata<'_>,
        slot: Slot,
        written_ns: u64,
        new: Option<&Rc<[u8]>>,
    ) {
        let RequestToken { session, sequence, lowest } = metadata.token;
        if lowest > 0 {
            let writer = self.writers.entry(session).or_default();
            writer.lowest = writer.lowest.max(lowest);
        }
        let old = ItemSummary::of(metadata.old);
        let (new, new_image) = match metadata.new {
            ReturnContent::Nothing => (ItemSummary::of(None), None),
            ReturnContent::Item => (ItemSummary::of(new.map(|new| &new[..])), new.cloned()),
            ReturnContent::Size => {
                (ItemSummary::of(new.map(|new| size_only(new)).as_ref().map(|new| &new[..])), None)
            }
        };
        let old_image = if old == ItemSummary::WHOLE { metadata.old.map(Rc::from) } else { None };
        let images = Images { old: old_image, new: new_image };
        self.insert_images(slot, images);
        self.keep(CompactOutcome { session, sequence, slot, written_ns, old, new });
    }

    fn insert_images(&mut self, slot: Slot, images: Images) {
        if images.old.is_some() || images.new.is_some() {
            self.images_bytes += images.bytes();
            let replaced = self.images.insert(slot, images);
            self.images_bytes -= replaced.map_or(0, |images| images.bytes());
        }
    }

    fn keep(&mut self, outcome: CompactOutcome) {
        if let Some(writer) = self.writers.get_mut(&outcome.session) {
            writer.outcomes += 1;
        }
        self.marker_count += usize::from(Marker::is_sequence(outcome.sequence));
        self.recent.push(outcome);
        if self.recent.len() > RECENT_MAX {
            let outcome = self.recent.pop().expect("the queue is over its limit");
            if self.is_needed(&outcome) { self.older.push(outcome) } else { self.forget(&outcome) }
        }
    }

    /// Whether the write may still be retried.
    fn is_needed(&self, outcome: &CompactOutcome) -> bool {
        self.writers.get(&outcome.session).is_none_or(|writer| outcome.sequence >= writer.lowest)
    }

    /// Releases the state of a removed outcome.
    fn forget(&mut self, outcome: &CompactOutcome) {
        self.marker_count -= usize::from(Marker::is_sequence(outcome.sequence));
        if let Some(images) = self.images.remove(&outcome.slot) {
            self.images_bytes -= images.bytes();
        }
        if let Some(writer) = self.writers.get_mut(&outcome.session) {
            writer.outcomes = writer.outcomes.saturating_sub(1);
            if writer.outcomes == 0 {
                self.writers.remove(&outcome.session);
            }
        }
    }
}

impl Images {
    fn bytes(&self) -> usize {
        let bytes = |image: &Option<Rc<[u8]>>| image.as_ref().map_or(0, |image| image.len());
        IMAGES_OVERHEAD_BYTES + bytes(&self.old) + bytes(&self.new)
    }
}

/// A placeholder for an item of which only the size is requested.
pub(crate) fn size_only(item: &[u8]) -> [u8; HEADER_BYTES] {
    outline(u32::try_from(stored_item_bytes(item)).expect("it fits a 32-bit header field"))
}

#[cfg(test)]
mod tests {
    use super::AttemptKind::{First, Retry, Unnumbered};
    use super::*;

    pub const SECOND: u64 = 1_000_000_000;

    pub fn token(sequence: u64, lowest: u64) -> RequestToken {
        RequestToken { session: 7, sequence, lowest }
    }

    pub fn record(sessions: &mut Sessions, sequence: u64, lowest: u64, timestamp: u64) {
        let metadata =
            TokenMetadata { token: token(sequence, lowest), new: ReturnContent::Item, old: Some(&[1; 1000]) };
        sessions.record(&metadata, Slot(sequence), Timestamp(timestamp), Some(&Rc::from([2; 1000])));
    }

    fn slot(sessions: &Sessions, sequence: u64) -> Option<u64> {
        match sessions.known(token(sequence, 0), First) {
            TokenStatus::Done(recorded) => Some(recorded.slot.0),
            _ => None,
        }
    }

    #[test]
    fn outcomes_are_evicted_below_the_lowest_unacknowledged_sequence() {
        let mut sessions = Sessions::default();
        for sequence in 1..=3 {
            record(&mut sessions, sequence, 1, sequence);
        }
        assert_eq!(slot(&sessions, 1), Some(1));
        record(&mut sessions, 4, 3, 4);
        assert_eq!((slot(&sessions, 2), slot(&sessions, 3)), (None, Some(3)));
        assert_eq!(sessions.known(token(2, 0), First), TokenStatus::Stale, "a late duplicate is not new");
        assert_eq!(sessions.known(token(5, 0), Retry), TokenStatus::Fresh);
        // They take no memory for long.
        for sequence in 5..5_000 {
            record(&mut sessions, sequence, sequence, sequence);
        }
        assert_eq!((sessions.recent.len(), sessions.older.len(), sessions.images.len()), (1024, 0, 1024));
    }

    #[test]
    fn outcomes_expire_after_ninety_seconds_of_log_time() {
        let mut sessions = Sessions::default();
        for at in 1..=91 {
            record(&mut sessions, at, 0, at * SECOND);
        }
        assert_eq!(slot(&sessions, 1), Some(1));
        sessions.pass(Timestamp(91 * SECOND + 1));
        record(&mut sessions, 92, 0, 91 * SECOND + 2);
        assert_eq!((slot(&sessions, 1), slot(&sessions, 2)), (None, Some(2)));
        assert_eq!(
            sessions.known(token(1, 0), Retry),
            TokenStatus::Fresh,
            "no client retries a write for so long"
        );
    }

    #[test]
    fn the_newest_outcome_of_a_shared_token_outlives_the_others() {
        let mut sessions = Sessions::default();
        let metadata = TokenMetadata { token: token(1, 0), new: ReturnContent::Nothing, old: None };
        for at in 1..=3 {
            sessions.record(&metadata, Slot(at), Timestamp(at), None);
        }
        for (count, expected) in [(3, Some(3)), (1, Some(3)), (0, None)] {
            sessions.shrink(count * OUTCOME_BYTES);
            assert_eq!(slot(&sessions, 1), expected);
        }
    }

    #[test]
    fn a_wall_clock_jump_expires_no_outcome() {
        let mut sessions = Sessions::default();
        record(&mut sessions, 1, 0, 1);
        record(&mut sessions, 2, 0, 3_600 * SECOND);
        assert_eq!((slot(&sessions, 1), slot(&sessions, 2)), (Some(1), Some(2)));
    }

    #[test]
    fn a_write_is_still_deduplicated_after_its_images_are_evicted() {
        let mut sessions = Sessions::default();
        for sequence in 1..=20 {
            record(&mut sessions, sequence, 0, sequence);
        }
        sessions.shrink(10_000);
        assert!(sessions.bytes() <= 10_000);
        assert_eq!((slot(&sessions, 1), slot(&sessions, 20)), (None, Some(20)));
        for attempt in [First, Unnumbered, Retry] {
            assert_eq!(sessions.known(token(1, 0), attempt), TokenStatus::Forgotten);
            assert_eq!(sessions.known(token(21, 0), attempt), TokenStatus::Fresh);
        }
    }

    #[test]
    fn a_possibly_evicted_token_is_fresh_only_on_its_first_attempt() {
        let mut sessions = Sessions::default();
        let metadata =
            |sequence| TokenMetadata { token: token(sequence, 0), new: ReturnContent::Size, old: None };
        let item: Rc<[u8]> = Rc::from([outline(77).as_slice(), &[0; 900]].concat());
        let mut put = |sequence: u64| {
            sessions.record(&metadata(sequence), Slot(sequence), Timestamp(sequence * SECOND), Some(&item));
            sessions.shrink(10 * OUTCOME_BYTES);
        };
        (1..=12).for_each(&mut put);
        let TokenStatus::Done(RecordedOutcome { old: None, new: Some(new), .. }) =
            sessions.known(token(3, 0), Retry)
        else {
            panic!("the last ten are known");
        };
        assert_eq!((new.len(), stored_item_bytes(&new)), (outline(0).len(), 77), "a size takes no item");
        assert_eq!(sessions.known(token(2, 0), Retry), TokenStatus::Forgotten);
        assert_eq!(sessions.known(token(13, 0), Retry), TokenStatus::Fresh, "the filter does not have it");
        assert_eq!(sessions.known(token(2, 0), Unnumbered), TokenStatus::Forgotten);
        sessions.limit(OUTCOME_BYTES);
        assert!(sessions.bytes() <= OUTCOME_BYTES);
        for sequence in [2, 13] {
            assert_eq!(sessions.known(token(sequence, 0), First), TokenStatus::Fresh);
            assert_eq!(sessions.known(token(sequence, 0), Unnumbered), TokenStatus::Fresh);
            assert_eq!(sessions.known(token(sequence, 0), Retry), TokenStatus::Forgotten);
        }
        for at in 13..=100 {
            sessions.pass(Timestamp(at * SECOND));
        }
        assert_eq!(sessions.known(token(13, 0), Retry), TokenStatus::Forgotten, "write 11 is 89 s old");
        for at in 101..=103 {
            sessions.pass(Timestamp(at * SECOND));
        }
        assert_eq!(sessions.known(token(13, 0), Retry), TokenStatus::Fresh, "all that was forgotten is old");
    }
}
