//! The statistics and verification progress that a partition logs per peer, so that they survive failovers.
//!
//! | bytes | field, little-endian |
//! |---|---|
//! | 1 | format, 1 |
//! | 8 | hash of the partition's lower bound, so that the right child of a split starts afresh |
//! | 8 | conflicts |
//! | 32 | the last comparison: covered time (0 if there is none), items, skipped, differences |
//! | 32 | the same for the running one |
//! | … | the key at which it resumes; empty if none is running |

use evenkeel_wire::message::Verification;
use xxhash_rust::xxh3::xxh3_64;

const FORMAT: u8 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SavedState {
    pub conflicts: u64,
    pub last: Verification,
    pub running: Verification,
    pub resume: Vec<u8>,
}

impl SavedState {
    pub fn encode(&self, lower: &[u8]) -> Vec<u8> {
        let fields = |one: &Verification| [one.finished_ms, one.items, one.skipped, one.differences];
        let numbers = [xxh3_64(lower), self.conflicts]
            .into_iter()
            .chain(fields(&self.last))
            .chain(fields(&self.running));
        [FORMAT]
            .into_iter()
            .chain(numbers.flat_map(u64::to_le_bytes))
            .chain(self.resume.iter().copied())
            .collect()
    }

    /// `None` for an unknown format or another partition; replication does not depend on these values.
    pub fn decode(bytes: &[u8], lower: &[u8]) -> Option<SavedState> {
        let (numbers, resume) = bytes
            .strip_prefix(&[FORMAT])?
            .strip_prefix(&xxh3_64(lower).to_le_bytes())?
            .split_at_checked(9 * 8)?;
        let number = |index: usize| u64::from_le_bytes(numbers.as_chunks().0[index]);
        let [last, running] = [1, 5].map(|first| Verification {
            finished_ms: number(first),
            items: number(first + 1),
            skipped: number(first + 2),
            differences: number(first + 3),
        });
        Some(SavedState { conflicts: number(0), last, running, resume: resume.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_frozen() {
        let last = Verification { finished_ms: 2, items: 3, skipped: 4, differences: 5 };
        let running = Verification { finished_ms: 6, items: 7, skipped: 8, differences: 9 };
        let notes = SavedState { conflicts: 1, last, running, resume: vec![10] };
        let bytes = notes.encode(b"a");
        assert!(bytes[9..].iter().step_by(8).copied().eq(1..=10));
        assert_eq!((SavedState::decode(&bytes, b"a"), SavedState::decode(&bytes, b"b")), (Some(notes), None));
        assert!((0..81).all(|end| SavedState::decode(&bytes[..end], b"a").is_none()));
    }
}
