//! The log entries that the receiver of a snapshot still needs, and the limit on their size.
//!
//! The sender holds them itself, in memory or in temporary pages, so neither WAL recycling nor memtable pressure can
//! take them away. The limit rises by one byte per two snapshot bytes acknowledged, and afterwards falls by one byte per
//! two log bytes acknowledged. Writes are throttled near the limit. So a backlog stays below a constant plus half the
//! snapshot, and the receiver catches up at any offered write rate.
//!
//! This module does no IO; `replication/catch_up.rs` drives it.

use crate::replication::{payload_bytes, position};
use evenkeel_model::Slot;
use evenkeel_paxos::{Anchor, Configuration, MemberId};
use evenkeel_storage::limits::RECENT_ENTRY_OVERHEAD_BYTES;
use evenkeel_storage::{Entry, Position};
use std::collections::VecDeque;
use std::rc::Rc;

/// Maximum entries per chunk, which is sent as one message.
const CHUNK_ENTRIES_MAX: usize = 256;
/// Unacknowledged log bytes in flight, as a number of full chunks.
const WINDOW_CHUNKS: u64 = 4;

/// Sizes that follow from [`CoreConfig::catch_up_bytes_max`](crate::CoreConfig), the initial limit. The figures are for
/// its default of 64 MiB.
#[derive(Clone, Copy)]
struct Sizes {
    /// Throttling starts this far below the limit: 32 MiB.
    ramp_bytes: u64,
    /// 256 KiB.
    chunk_bytes: u64,
    /// The memory that a core's backlogs share. Further entries go to disk: 4 MiB.
    memory_bytes: u64,
    /// The limit falls no further: 4 MiB.
    limit_bytes_min: u64,
}

/// How far a transfer has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Pieces remain to be sent.
    Sending,
    /// The receiver is making the snapshot durable, and is silent meanwhile.
    Installing,
    /// The receiver acknowledges entries after the snapshot.
    Replaying,
}

/// Where the entries of a chunk are.
pub(crate) enum ChunkLocation<S> {
    Memory(Vec<(Entry, u128)>),
    Disk(Rc<S>),
}

/// Consecutive entries.
struct Chunk<S> {
    /// The entry before the first.
    after: Position,
    last: Slot,
    bytes: u64,
    stored: ChunkLocation<S>,
}

/// Counts a core's backlogs, each of which holds a clone.
#[derive(Clone, Default)]
pub(crate) struct BacklogCount(Rc<()>);

impl BacklogCount {
    fn get(&self) -> u64 {
        (Rc::strong_count(&self.0) as u64 - 1).max(1)
    }
}

/// The entries kept for one receiver. `S` is a handle of entries on disk.
pub(crate) struct Backlog<S> {
    pub to: MemberId,
    /// With `to`, this identifies the backlog to its tasks.
    pub created_ns: u64,
    /// The last entry of the snapshot, and the members as of that entry.
    pub base: (Anchor, Configuration),
    pub phase: Phase,
    /// When the receiver last acknowledged something new.
    pub progress_ns: u64,
    /// A load of the entries after this slot waits for the window to open.
    pub deferred: Option<Slot>,
    pub is_spilling: bool,
    /// Whether the receiver has acknowledged anything.
    pub has_progressed: bool,
    matched: Slot,
    end: Position,
    /// Oldest first. Those on disk precede those in memory.
    chunks: VecDeque<Chunk<S>>,
    bytes: u64,
    memory_bytes: u64,
    limit_bytes: u64,
    sizes: Sizes,
    count: BacklogCount,
}

impl<S> Backlog<S> {
    pub fn new(
        to: MemberId,
        base: (Anchor, Configuration),
        limit_bytes: u64,
        count: BacklogCount,
        now_ns: u64,
    ) -> Backlog<S> {
        let chunk_bytes = (limit_bytes / 256).max(1024);
        let memory_bytes = limit_bytes / 16;
        let limit_bytes_min = memory_bytes.max(2 * WINDOW_CHUNKS * chunk_bytes);
        Backlog {
            to,
            created_ns: now_ns,
            base,
            phase: Phase::Sending,
            progress_ns: now_ns,
            deferred: None,
            is_spilling: false,
            has_progressed: false,
            matched: base.0.slot,
            end: position(base.0),
            chunks: VecDeque::new(),
            bytes: 0,
            memory_bytes: 0,
            limit_bytes,
            sizes: Sizes { ramp_bytes: limit_bytes / 2, chunk_bytes, memory_bytes, limit_bytes_min },
            count,
        }
    }

    /// The last slot that was added.
    pub fn end(&self) -> Slot {
        self.end.slot
    }

    /// Adds the next chosen entry.
    pub fn push(&mut self, entry: Entry, checksum: u128) {
        assert_eq!(entry.slot, self.end.slot.next(), "a backlog has no gaps");
        let slot = entry.slot;
        let size = payload_bytes(&entry) as u64 + RECENT_ENTRY_OVERHEAD_BYTES;
        match self.chunks.back_mut() {
            Some(Chunk { last, bytes, stored: ChunkLocation::Memory(entries), .. })
                if *bytes < self.sizes.chunk_bytes && entries.len() < CHUNK_ENTRIES_MAX =>
            {
                entries.push((entry, checksum));
                *last = slot;
                *bytes += size;
            }
            _ => {
                let stored = ChunkLocation::Memory(vec![(entry, checksum)]);
                self.chunks.push_back(Chunk { after: self.end, last: slot, bytes: size, stored });
            }
        }
        self.end = Position { slot, checksum };
        self.bytes += size;
        self.memory_bytes += size;
    }

    /// The receiver has taken `bytes` more of the snapshot that ends at `base`.
    pub fn acknowledge_pieces(&mut self, base: Anchor, bytes: u64, now_ns: u64) {
        self.trim(base.slot);
        self.limit_bytes += bytes / 2;
        self.progress_ns = now_ns;
        self.has_progressed = true;
    }

    /// The last piece has been sent.
    pub fn finish_snapshot(&mut self) {
        self.phase = Phase::Installing;
    }

    /// The receiver holds the log durably up to `matched`. One that repairs its tree does so during the transfer, too.
    pub fn acknowledge_entries(&mut self, matched: Slot, now_ns: impl FnOnce() -> u64) {
        if matched <= self.matched {
            return;
        }
        let bytes = self.trim(matched);
        self.matched = matched;
        self.progress_ns = now_ns();
        self.has_progressed = true;
        if self.phase != Phase::Sending {
            self.phase = Phase::Replaying;
            self.limit_bytes = self.limit_bytes.saturating_sub(bytes / 2).max(self.sizes.limit_bytes_min);
        }
    }

    /// Releases the chunks up to a slot and returns their size.
    fn trim(&mut self, upto: Slot) -> u64 {
        let before = self.bytes;
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.last <= upto) {
            self.bytes -= chunk.bytes;
            if matches!(chunk.stored, ChunkLocation::Memory(_)) {
                self.memory_bytes -= chunk.bytes;
            }
        }
        assert!(
            self.memory_bytes <= self.bytes && (self.bytes == 0) == self.chunks.is_empty(),
            "sizes add up"
        );
        before - self.bytes
    }

    /// The chunk that holds the entry after a slot, and the entry before that chunk.
    pub fn chunk_after(&self, slot: Slot) -> Option<(Position, ChunkLocation<S>)> {
        let chunk = self.chunks.get(self.index_after(slot)).filter(|chunk| chunk.after.slot <= slot)?;
        let stored = match &chunk.stored {
            ChunkLocation::Memory(entries) => ChunkLocation::Memory(entries.clone()),
            ChunkLocation::Disk(spilled) => ChunkLocation::Disk(spilled.clone()),
        };
        Some((chunk.after, stored))
    }

    fn index_after(&self, slot: Slot) -> usize {
        self.chunks.partition_point(|chunk| chunk.last <= slot)
    }

    /// Whether more may be sent while the entries after `known` up to `sent` are in flight.
    pub fn is_window_open(&self, known: Slot, sent: Slot) -> bool {
        let in_flight = self.chunks.range(self.index_after(known)..).take_while(|chunk| chunk.last <= sent);
        in_flight.map(|chunk| chunk.bytes).sum::<u64>() < WINDOW_CHUNKS * self.sizes.chunk_bytes
    }

    /// The entries of the oldest complete chunk in memory, if too much is in memory.
    pub fn next_spill(&self) -> Option<&[(Entry, u128)]> {
        let at = self.chunks.partition_point(|chunk| matches!(chunk.stored, ChunkLocation::Disk(_)));
        let is_due =
            self.memory_bytes > self.sizes.memory_bytes / self.count.get() && at + 1 < self.chunks.len();
        match &self.chunks.get(at)?.stored {
            ChunkLocation::Memory(entries) if is_due => Some(entries),
            _ => None,
        }
    }

    /// The chunk that ends at `last` is on disk. It may have been acknowledged meanwhile.
    pub fn set_spilled(&mut self, last: Slot, spilled: S) {
        if let Ok(at) = self.chunks.binary_search_by_key(&last, |chunk| chunk.last) {
            self.chunks[at].stored = ChunkLocation::Disk(Rc::new(spilled));
            self.memory_bytes -= self.chunks[at].bytes;
        }
    }

    /// How strongly to throttle writes: from 0 (not at all) to 1 (at the limit). Spilling must keep up, too.
    pub fn pressure(&self) -> f64 {
        let towards = |bytes: u64, limit: u64| {
            let ramp = self.sizes.ramp_bytes.min(limit / 2).max(1);
            ((bytes + ramp).saturating_sub(limit) as f64 / ramp as f64).min(1.0)
        };
        towards(self.bytes, self.limit_bytes).max(towards(self.memory_bytes, self.sizes.ramp_bytes))
    }

    /// Whether unthrottled writes have taken the backlog so far past its limit that it must be dropped.
    pub fn has_overflowed(&self) -> bool {
        let slack = 4 * self.sizes.ramp_bytes;
        self.bytes > self.limit_bytes + slack || self.memory_bytes > slack
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_paxos::{Member, MemberKind};

    #[test]
    fn the_backlogs_of_a_core_share_their_memory() {
        let member = Member { id: MemberId(1), kind: MemberKind::Storage };
        for transfers in [1, 10] {
            let count = BacklogCount::default();
            let base = (Anchor::default(), Configuration::first(&[member]));
            let new = |_| Backlog::new(MemberId(2), base, 64 << 20, count.clone(), 0);
            let mut backlogs: Vec<Backlog<()>> = (0..transfers).map(new).collect();
            for backlog in &mut backlogs {
                for slot in 1..20_000 {
                    backlog.push(Entry { slot: Slot(slot), ..Entry::default() }, 0);
                }
                while let Some([.., (last, _)]) = backlog.next_spill() {
                    backlog.set_spilled(last.slot, ());
                }
            }
            let bytes: u64 = backlogs.iter().map(|backlog| backlog.memory_bytes).sum();
            assert!((3 << 20..=4 << 20).contains(&bytes), "{transfers} transfers keep {bytes} bytes");
        }
    }
}
