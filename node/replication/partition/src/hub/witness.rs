//! The stale-disk check: detects a disk restored from an older image.
//!
//! Such a disk has silently lost acknowledgements and promises. Each core therefore reports its WAL position to its
//! peers, which remember it. At startup a core queries them, and sends a peer nothing else until it has responded. If
//! any peer has seen more than the local WAL holds, the core stops sending and its process exits.
//!
//! Peer positions are persisted with a checkpoint: within a minute of a change, and immediately when a peer becomes
//! unreachable or restarts.

use crate::format::bytes::{Reader, Writer};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, ShardAddr, ShardId};
use evenkeel_paxos::Time;
use evenkeel_storage::LogEnd;

/// Maximum delay before a new position is persisted.
const PERSIST_DELAY_NS: u64 = 60_000_000_000;
/// Minimum interval between queries to one peer.
const QUERY_INTERVAL_NS: u64 = 10_000_000;
/// The stored format version. It is followed, for each core, by node u32, shard u16, session u64, frame u64.
const MEMO_FORMAT: u8 = 1;

/// A message of the stale-disk check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalReport {
    /// Requests the last known position of the sender's WAL.
    Question {
        /// The requester's WAL session.
        session: u64,
    },
    Answer {
        /// The requester's WAL session.
        session: u64,
        /// The position, if known.
        known: Option<LogEnd>,
    },
    /// The sender's current WAL position.
    Report(LogEnd),
}

/// A core's record of its peers' WAL positions, and of what they know of its own. Peers are numbered in order of first
/// contact.
pub(crate) struct Witness {
    /// The local WAL session.
    session: u64,
    /// The WAL was empty when opened, so this core has never promised anything.
    is_fresh: bool,
    others: Vec<PeerWal>,
    /// Positions from an earlier session, for peers not yet added in this one.
    persisted: SortedMap<ShardAddr, LogEnd>,
    /// A peer that has seen more than the local WAL holds.
    newer_at: Option<ShardAddr>,
    write_by: Time,
}

/// The state of one peer.
struct PeerWal {
    address: ShardAddr,
    /// Its last reported WAL position.
    known: Option<LogEnd>,
    has_answered: bool,
    /// When it may be queried again.
    next_query: Time,
    /// The last local WAL frame reported to it.
    reported: u64,
}

impl Witness {
    /// Starts a session with the positions persisted by an earlier one.
    pub fn new(session: u64, is_fresh: bool, memo: &[u8]) -> Witness {
        Witness {
            session,
            is_fresh,
            others: Vec::new(),
            persisted: read_memo(memo).unwrap_or_default(),
            newer_at: None,
            write_by: Time::default(),
        }
    }

    /// Adds a core that shares groups with this one.
    pub fn add_peer(&mut self, address: ShardAddr) {
        let known = self.persisted.remove(&address);
        self.others.push(PeerWal {
            address,
            known,
            has_answered: false,
            next_query: Time::default(),
            reported: 0,
        });
    }

    /// Whether this core may send heartbeats and group messages to a peer.
    pub fn may_send_to(&self, core: usize) -> bool {
        self.newer_at.is_none() && (self.is_fresh || self.others[core].has_answered)
    }

    /// The next message for a peer. Called once per period, and when another message was held back. `end` is the local
    /// WAL position.
    pub fn wal_report(&mut self, core: usize, now: Time, end: Option<LogEnd>) -> Option<WalReport> {
        let other = &mut self.others[core];
        if !other.has_answered {
            let may_ask = now >= other.next_query;
            other.next_query = if may_ask { now.after(QUERY_INTERVAL_NS) } else { other.next_query };
            return may_ask.then_some(WalReport::Question { session: self.session });
        }
        let end = end.filter(|end| end.frame > other.reported && self.newer_at.is_none())?;
        other.reported = end.frame;
        Some(WalReport::Report(end))
    }

    /// Responds to a peer's query about its WAL.
    pub fn answer(&mut self, core: usize, session: u64) -> WalReport {
        let other = &mut self.others[core];
        // It may have lost our reports.
        other.reported = 0;
        WalReport::Answer { session, known: other.known }
    }

    /// Records a peer's WAL position. If it has regressed, responds with the known one: its machine may have been
    /// restored from a live snapshot, memory included.
    pub fn record(&mut self, core: usize, end: LogEnd, now: Time) -> Option<WalReport> {
        let other = &mut self.others[core];
        if let Some(known) = other.known.filter(|known| known.frame >= end.frame) {
            return (known != end).then_some(WalReport::Answer { session: end.session, known: Some(known) });
        }
        // A WAL forgets old sessions. Persist a restart immediately, or a forgotten session could stay on record if no
        // local session lasts a minute.
        let has_started = other.known.replace(end).is_some_and(|known| known.session != end.session);
        self.write_by = self.write_by.min(if has_started { now } else { now.after(PERSIST_DELAY_NS) });
        None
    }

    /// Handles a peer's response. `is_held` is whether the local WAL has the position that the peer knows. Returns
    /// whether this core may now send to it.
    pub fn compare(&mut self, core: usize, session: u64, is_held: bool) -> bool {
        let other = &mut self.others[core];
        if session != self.session {
            return false;
        }
        if !is_held {
            self.newer_at = Some(other.address);
            return false;
        }
        !std::mem::replace(&mut other.has_answered, true)
    }

    /// A peer that has seen more than the local WAL holds, which proves the disk stale.
    pub fn newer_at(&self) -> Option<ShardAddr> {
        self.newer_at
    }

    /// Persists soon, because a peer has become unreachable and may need its position on return.
    pub fn persist_soon(&mut self) {
        self.write_by = Time::default();
    }

    /// The encoded positions, if persisting them is due.
    pub fn memo(&mut self, now: Time) -> Option<Vec<u8>> {
        if now < self.write_by {
            return None;
        }
        self.write_by = Time(u64::MAX);
        let mut memo = Writer::default();
        memo.u8(MEMO_FORMAT);
        for PeerWal { address, known, .. } in &self.others {
            let Some(LogEnd { session, frame }) = known else { continue };
            memo.u32(address.node.0);
            memo.u16(address.shard.0);
            memo.u64(*session);
            memo.u64(*frame);
        }
        Some(memo.bytes.into_vec())
    }
}

/// Returns `None` for an unknown format.
fn read_memo(memo: &[u8]) -> Option<SortedMap<ShardAddr, LogEnd>> {
    let mut reader = Reader::new(memo);
    let mut known = SortedMap::new();
    if reader.u8()? != MEMO_FORMAT {
        return None;
    }
    while !reader.is_empty() {
        let address = ShardAddr { node: NodeId(reader.u32()?), shard: ShardId(reader.u16()?) };
        known.insert(address, LogEnd { session: reader.u64()?, frame: reader.u64()? });
    }
    Some(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time(1_000_000_000);

    fn address(node: u32) -> ShardAddr {
        ShardAddr { node: NodeId(node), shard: ShardId(3) }
    }

    #[test]
    fn sending_waits_for_the_peers_response_in_this_run() {
        let mut witness = Witness::new(7, false, &[]);
        witness.add_peer(address(2));
        assert!(!witness.may_send_to(0));
        assert_eq!(witness.wal_report(0, NOW, None), Some(WalReport::Question { session: 7 }));
        assert_eq!(witness.wal_report(0, NOW, None), None, "asked a moment ago");
        assert!(!witness.compare(0, 6, true), "an answer to an earlier run");
        assert!(witness.compare(0, 7, true) && witness.may_send_to(0));
        let end = LogEnd { session: 7, frame: 9 };
        assert_eq!(witness.wal_report(0, NOW, None), None, "the run is not written down");
        assert_eq!(witness.wal_report(0, NOW, Some(end)), Some(WalReport::Report(end)));
        assert_eq!(witness.wal_report(0, NOW, Some(end)), None, "nothing new");
    }

    #[test]
    fn a_core_with_a_stale_disk_sends_nothing() {
        let mut witness = Witness::new(7, false, &[]);
        for address in [2, 3].map(address) {
            witness.add_peer(address);
        }
        assert!(witness.compare(0, 7, true) && !witness.compare(1, 7, false));
        assert_eq!(witness.newer_at(), Some(address(3)));
        assert!(!witness.may_send_to(0) && !witness.may_send_to(1));
        assert_eq!(witness.wal_report(0, NOW, Some(LogEnd { session: 7, frame: 9 })), None);
    }

    #[test]
    fn peer_positions_survive_a_restart() {
        let mut witness = Witness::new(7, true, &[]);
        witness.add_peer(address(2));
        assert_eq!(witness.memo(NOW), Some(vec![MEMO_FORMAT]), "the run itself is to be written down");
        assert_eq!(witness.memo(NOW), None);
        let end = LogEnd { session: 5, frame: 9 };
        assert_eq!(witness.record(0, end, NOW), None);
        let answer = WalReport::Answer { session: 5, known: Some(end) };
        assert_eq!(
            witness.record(0, LogEnd { session: 5, frame: 8 }, NOW),
            Some(answer),
            "it had come further"
        );
        assert_eq!(witness.memo(NOW), None);
        let memo = witness.memo(NOW.after(PERSIST_DELAY_NS)).unwrap();
        let mut next = Witness::new(8, false, &memo);
        next.add_peer(address(2));
        assert_eq!(next.answer(0, 6), WalReport::Answer { session: 6, known: Some(end) });
        next.persist_soon();
        assert_eq!(next.memo(NOW), Some(memo));
    }

    #[test]
    fn a_peers_new_run_is_persisted_immediately() {
        let mut witness = Witness::new(7, true, &[]);
        witness.add_peer(address(2));
        witness.memo(NOW);
        let mut is_written = |session, frame| {
            witness.record(0, LogEnd { session, frame }, NOW);
            witness.memo(NOW).is_some()
        };
        let found = [is_written(5, 9), is_written(5, 10), is_written(6, 11), is_written(6, 12)];
        assert_eq!(found, [false, false, true, false]);
    }
}
