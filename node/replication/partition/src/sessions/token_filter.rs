//! A compact set of the tokens whose outcomes were evicted early.
//!
//! A token is stored as a 48-bit fingerprint, so a lookup among N tokens is a false positive with probability N / 2^48.
//! Tokens are grouped by age into immutable runs, which expire whole and are stored as they lie in memory.
//!
//! ```text
//! filter   count u32 of runs, each by age: log time of its newest token u64, length u32, the run
//! run      for each first byte, the number of fingerprints up to and including it u16;
//!          then the other five bytes of each fingerprint, in ascending order
//! ```

use crate::format::bytes::{Reader, Writer};
use rustc_hash::FxHashSet;
use std::collections::VecDeque;
use std::rc::Rc;
use xxhash_rust::xxh3::xxh3_64;

/// Bounds the time that sorting a run takes.
const RUN_TOKENS_MAX: usize = 8192;
/// A token outlives its retention by at most this long.
const RUN_SPAN_NS_MAX: u64 = 5_000_000_000;
const DIRECTORY_BYTES: usize = 256 * size_of::<u16>();
const SUFFIX_BYTES: usize = 5;
/// The size of a fingerprint in a half-full hash set.
const OPEN_TOKEN_BYTES: usize = 18;

const _: () = assert!(RUN_TOKENS_MAX <= u16::MAX as usize);

/// The memory that a filter needs to retain this many tokens.
pub(super) const fn bytes_for(token_count: usize) -> usize {
    (token_count / RUN_TOKENS_MAX + 1) * (DIRECTORY_BYTES + RUN_TOKENS_MAX * SUFFIX_BYTES)
        + RUN_TOKENS_MAX * OPEN_TOKEN_BYTES
}

#[derive(Clone, Debug, Default)]
pub(super) struct TokenFilter {
    runs: VecDeque<Run>,
    runs_bytes: usize,
    /// The fingerprints of the next run.
    open: FxHashSet<u64>,
    open_since_ns: u64,
    newest_ns: u64,
}

#[derive(Clone, Debug)]
struct Run {
    newest_ns: u64,
    bytes: Rc<[u8]>,
}

fn fingerprint(id: u128) -> u64 {
    xxh3_64(&id.to_le_bytes()) >> 16
}

impl TokenFilter {
    pub fn bytes(&self) -> usize {
        self.runs_bytes + self.open.len() * OPEN_TOKEN_BYTES
    }

    pub fn contains(&self, id: u128) -> bool {
        if self.bytes() == 0 {
            return false;
        }
        let fingerprint = fingerprint(id);
        self.open.contains(&fingerprint) || self.runs.iter().any(|run| run.contains(fingerprint))
    }

    /// Adds the token of a write at this log time. Tokens arrive by age.
    pub fn insert(&mut self, id: u128, written_ns: u64) {
        if self.open.len() >= RUN_TOKENS_MAX || written_ns > self.open_since_ns + RUN_SPAN_NS_MAX {
            if let Some(run) = self.open_run() {
                self.push(run);
            }
            self.open.clear();
            self.open_since_ns = written_ns;
        }
        self.open.insert(fingerprint(id));
        self.newest_ns = written_ns;
    }

    /// Drops the runs that end before this log time.
    pub fn expire(&mut self, before_ns: u64) {
        while self.bytes() > 0 && self.runs.front().map_or(self.newest_ns, |run| run.newest_ns) < before_ns {
            self.drop_oldest();
        }
    }

    /// Drops the oldest run, and returns the log time of its newest token.
    pub fn drop_oldest(&mut self) -> u64 {
        let Some(run) = self.runs.pop_front() else {
            self.open = FxHashSet::default();
            return self.newest_ns;
        };
        self.runs_bytes -= run.bytes.len();
        run.newest_ns
    }

    pub fn write(&self, to: &mut Writer) {
        let open = self.open_run();
        to.u32(u32::try_from(self.runs.len() + usize::from(open.is_some())).expect("memory is bounded"));
        to.bytes.reserve(self.bytes());
        for run in self.runs.iter().chain(&open) {
            to.u64(run.newest_ns);
            to.prefixed(&run.bytes);
        }
    }

    pub fn read(from: &mut Reader<'_>) -> Option<TokenFilter> {
        let mut filter = TokenFilter::default();
        for _ in 0..from.u32()? {
            let run = Run { newest_ns: from.u64()?, bytes: Rc::from(from.prefixed()?) };
            filter.push(Some(run).filter(Run::is_valid)?);
        }
        Some(filter)
    }

    fn push(&mut self, run: Run) {
        self.runs_bytes += run.bytes.len();
        self.runs.push_back(run);
    }

    fn open_run(&self) -> Option<Run> {
        if self.open.is_empty() {
            return None;
        }
        let mut sorted: Vec<u64> = self.open.iter().copied().collect();
        sorted.sort_unstable();
        let mut bytes = Vec::with_capacity(DIRECTORY_BYTES + sorted.len() * SUFFIX_BYTES);
        for first in 0..=u8::MAX {
            let end = sorted.partition_point(|&fingerprint| split(fingerprint).0 <= first);
            bytes.extend_from_slice(&u16::try_from(end).expect("a run is short").to_le_bytes());
        }
        for fingerprint in sorted {
            bytes.extend_from_slice(&split(fingerprint).1);
        }
        Some(Run { newest_ns: self.newest_ns, bytes: Rc::from(bytes) })
    }
}

fn split(fingerprint: u64) -> (u8, [u8; SUFFIX_BYTES]) {
    let [_, _, first, suffix @ ..] = fingerprint.to_be_bytes();
    (first, suffix)
}

impl Run {
    /// The number of fingerprints up to and including this first byte.
    fn end_of(&self, first: u8) -> usize {
        u16::from_le_bytes(self.bytes.as_chunks().0[usize::from(first)]).into()
    }

    fn is_valid(&self) -> bool {
        self.bytes.len() >= DIRECTORY_BYTES
            && self.bytes.len() == DIRECTORY_BYTES + self.end_of(u8::MAX) * SUFFIX_BYTES
            && (0..=u8::MAX).map(|first| self.end_of(first)).is_sorted()
    }

    fn contains(&self, fingerprint: u64) -> bool {
        let (first, suffix) = split(fingerprint);
        let start = first.checked_sub(1).map_or(0, |previous| self.end_of(previous));
        self.bytes[DIRECTORY_BYTES..].as_chunks().0[start..self.end_of(first)].binary_search(&suffix).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_found_until_their_run_expires() {
        let mut filter = TokenFilter::default();
        let count = 5 * RUN_TOKENS_MAX as u64 - 1;
        for id in 0..count {
            filter.insert(id.into(), id);
        }
        assert!(filter.bytes() <= bytes_for(count as usize));
        let mut to = Writer::default();
        filter.write(&mut to);
        for mut filter in [TokenFilter::read(&mut Reader::new(&to.bytes)).unwrap(), filter] {
            assert!((0..2 * count).all(|id| filter.contains(id.into()) == (id < count)));
            filter.expire(RUN_TOKENS_MAX as u64 + 9);
            let kept = RUN_TOKENS_MAX as u128;
            assert!(!filter.contains(kept - 1) && filter.contains(kept));
            filter.expire(count);
            assert_eq!(filter.bytes(), 0);
        }
        to.bytes[17] = u8::MAX;
        assert!(TokenFilter::read(&mut Reader::new(&to.bytes)).is_none(), "the directory is out of order");
    }
}
