//! What a partition still knows of the writes whose outcomes it evicted within their retention.
//!
//! ```text
//! version 1 u8, log time of the newest token that is in neither filter (optional u64), filter of writes, filter of markers,
//! count u32 of sessions, each: session u128, lowest unacknowledged sequence u64, log time u64
//! ```

use super::outcome_queue::CompactOutcome;
use super::token::{AttemptKind, Marker, OUTCOME_TTL_NS, RequestToken};
use super::token_filter::{self, TokenFilter};
use crate::format::bytes::{Reader, Writer};
use std::collections::BTreeMap;

/// The write rate of a partition up to which no token is lost.
const WRITES_PER_SECOND_MAX: usize = 20_000;
/// Maximum memory per partition: about 9 MiB.
const BYTES_MAX: usize =
    token_filter::bytes_for(WRITES_PER_SECOND_MAX * (OUTCOME_TTL_NS / 1_000_000_000) as usize);
const SESSION_BYTES: usize = 48;
/// How often old sessions are dropped, in log time.
const SWEEP_INTERVAL_NS: u64 = 10_000_000_000;
const VERSION: u8 = 1;

#[derive(Clone, Debug, Default)]
pub(super) struct EvictedTokens {
    writes: TokenFilter,
    /// The writes that had a [`Marker`]. First attempts search only these, which are few.
    markers: TokenFilter,
    /// Each session's lowest unacknowledged sequence, and the log time of its last evicted write. Acknowledged writes
    /// never enter the filters, so only this stops their delayed attempts.
    sessions: BTreeMap<u128, (u64, u64)>,
    swept_ns: u64,
    /// The log time of the newest evicted token that is in neither filter.
    lost_ns: Option<u64>,
}

impl EvictedTokens {
    /// Nothing is known of the tokens up to this log time.
    pub fn lost_until(lost_ns: Option<u64>) -> EvictedTokens {
        EvictedTokens { lost_ns, ..EvictedTokens::default() }
    }

    pub fn bytes(&self) -> usize {
        self.writes.bytes() + self.markers.bytes() + self.sessions.len() * SESSION_BYTES
    }

    /// Adds an outcome, and the lowest unacknowledged sequence of its session if that has one.
    pub fn insert(&mut self, outcome: &CompactOutcome, lowest: Option<u64>) {
        let CompactOutcome { session, sequence, written_ns, .. } = *outcome;
        if let Some(lowest) = lowest {
            let known = self.sessions.entry(session).or_default();
            *known = (known.0.max(lowest), written_ns);
        }
        if Marker::is_sequence(sequence) {
            self.markers.insert(session, written_ns);
        } else {
            self.writes.insert(RequestToken { session, sequence, lowest: 0 }.id(), written_ns);
        }
    }

    /// Whether the client is known to have the response to this write.
    pub fn is_acknowledged(&self, token: RequestToken) -> bool {
        self.sessions.get(&token.session).is_some_and(|&(lowest, _)| token.sequence < lowest)
    }

    /// Whether another attempt of this write may have an evicted outcome.
    pub fn may_contain(&self, token: RequestToken, attempt: AttemptKind) -> bool {
        // Most unnumbered attempts are first ones, so suspecting them of a lost token would fail all their writes.
        self.has_marker(token)
            || attempt.may_be_retry() && self.writes.contains(token.id())
            || attempt == AttemptKind::Retry && self.lost_ns.is_some()
    }

    /// Whether this write may have an evicted [`Marker`].
    pub fn has_marker(&self, token: RequestToken) -> bool {
        self.markers.contains(token.id())
    }

    /// Drops the tokens from before this log time.
    pub fn expire(&mut self, before_ns: u64) {
        self.writes.expire(before_ns);
        self.markers.expire(before_ns);
        if before_ns >= self.swept_ns + SWEEP_INTERVAL_NS {
            self.sessions.retain(|_, (_, written_ns)| *written_ns >= before_ns);
            self.swept_ns = before_ns;
        }
        self.lost_ns.take_if(|lost_ns| *lost_ns < before_ns);
    }

    /// Drops the oldest tokens down to `bytes_max`, markers last.
    pub fn shrink(&mut self, bytes_max: usize) {
        while self.bytes() > bytes_max.min(BYTES_MAX) {
            let dropped_ns = if self.writes.bytes() > 0 {
                self.writes.drop_oldest()
            } else if let Some((_, (_, written_ns))) = self.sessions.pop_first() {
                written_ns
            } else {
                self.markers.drop_oldest()
            };
            self.lost_ns = self.lost_ns.max(Some(dropped_ns));
        }
    }

    pub fn write(&self, to: &mut Writer) {
        to.u8(VERSION);
        to.number(self.lost_ns);
        self.writes.write(to);
        self.markers.write(to);
        to.u32(u32::try_from(self.sessions.len()).expect("memory is bounded"));
        for (&session, &(lowest, written_ns)) in &self.sessions {
            to.u128(session);
            to.u64(lowest);
            to.u64(written_ns);
        }
    }

    pub fn read(from: &mut Reader<'_>) -> Option<EvictedTokens> {
        from.u8().filter(|&version| version == VERSION)?;
        let lost_ns = from.number()?;
        let writes = TokenFilter::read(from)?;
        let markers = TokenFilter::read(from)?;
        let mut sessions = BTreeMap::new();
        for _ in 0..from.u32()? {
            sessions.insert(from.u128()?, (from.u64()?, from.u64()?));
        }
        Some(EvictedTokens { writes, markers, sessions, swept_ns: 0, lost_ns })
    }
}
