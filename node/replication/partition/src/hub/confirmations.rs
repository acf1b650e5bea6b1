//! Rounds in which peers confirm this core's leases, for a machine whose clocks may miss a pause.
//!
//! A reader waits for answers to support requests that were sent after it arrived. One request serves all readers that
//! have arrived by then, in every group that the two cores share. It touches no WAL on either side.

use evenkeel_paxos::{SupportTable, Time};
use std::task::Waker;

/// While a request is unanswered, the readers that arrive share the next one, which waits at most this long. So a long
/// path costs them one round trip, not two.
const INTERVAL_NS: u64 = 1_000_000;
/// A request counts as lost after this time and two round trips.
const RETRY_NS: u64 = 10_000_000;

/// The rounds with all peers, by peer number.
#[derive(Default)]
pub(super) struct Confirmations {
    peers: Vec<Rounds>,
    /// When delayed and lost requests are sent next. `None` while no reader waits.
    pub check_due: Option<Time>,
    pub request_count: u64,
}

#[derive(Default)]
struct Rounds {
    /// The time in the latest request.
    sent: Time,
    /// The time from which a request serves all readers.
    wanted: Time,
    readers: Vec<Reader>,
}

struct Reader {
    since: Time,
    /// When it began to wait for this peer.
    added: Time,
    waker: Waker,
}

/// The time after which an unanswered request is repeated.
pub(super) fn retry_ns(round_trip_ns: u64) -> u64 {
    RETRY_NS + 2 * round_trip_ns
}

impl Confirmations {
    /// Adds a reader that needs a peer's answer to a request of `since` or later. Returns when the next check is due.
    pub fn add(&mut self, core: usize, since: Time, now: Time, waker: &Waker) -> Time {
        if self.peers.len() <= core {
            self.peers.resize_with(core + 1, Rounds::default);
        }
        let rounds = &mut self.peers[core];
        rounds.wanted = rounds.wanted.max(since);
        // A multiplexed task registers all its reads again on every poll. One wake-up serves them.
        if rounds.readers.last().is_none_or(|last| last.since > since || !last.waker.will_wake(waker)) {
            rounds.readers.push(Reader { since, added: now, waker: waker.clone() });
        }
        *self.check_due.get_or_insert(now.after(INTERVAL_NS))
    }

    /// Wakes the readers that a peer has answered. Those that have waited for `retry_ns` are woken too, because their
    /// group may have changed its leader or its members.
    pub fn wake(&mut self, core: usize, supports: &SupportTable, now: Time, retry_ns: u64) {
        let Some(rounds) = self.peers.get_mut(core) else { return };
        let is_over = |reader: &mut Reader| {
            supports.has_answered(core, reader.since) || now >= reader.added.after(retry_ns)
        };
        rounds.readers.extract_if(.., is_over).for_each(|reader| reader.waker.wake());
    }

    /// The time for a request to a peer, if one is due. It then counts as sent.
    pub fn take_request(
        &mut self,
        core: usize,
        supports: &SupportTable,
        now: Time,
        retry_ns: u64,
    ) -> Option<Time> {
        let rounds = self.peers.get_mut(core).filter(|rounds| !rounds.readers.is_empty())?;
        let wait_ns = if rounds.wanted > rounds.sent { INTERVAL_NS } else { retry_ns };
        if !supports.has_answered(core, rounds.sent) && now < rounds.sent.after(wait_ns) {
            return None;
        }
        rounds.sent = rounds.wanted.max(now);
        self.request_count += 1;
        Some(rounds.sent)
    }

    /// If a check is due, schedules the next one and returns the number of peers to check.
    pub fn begin_check(&mut self, now: Time) -> usize {
        if self.check_due.is_none_or(|due| now < due) {
            return 0;
        }
        let has_readers = self.peers.iter().any(|rounds| !rounds.readers.is_empty());
        self.check_due = has_readers.then(|| now.after(INTERVAL_NS));
        self.peers.len()
    }
}
