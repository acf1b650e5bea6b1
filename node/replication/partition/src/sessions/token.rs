//! How a write is recognised when it is sent again.

/// Outcome retention, in log time.
pub const OUTCOME_TTL_NS: u64 = 90_000_000_000;

/// The first WAL version whose leaders log [bound](RequestToken::bound) tokens. Earlier releases store such a token like
/// any other, but would not find it for a retry.
pub(crate) const BOUND_TOKENS_FROM: u16 = 11;

/// The bits of a sequence that a bound token keeps. The higher ones select its session.
const BOUND_SEQUENCE_BITS: u32 = 30;

/// The idempotency token of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestToken {
    /// Drawn at random by the sender.
    pub session: u128,
    /// Rises from write to write.
    pub sequence: u64,
    /// The lowest unacknowledged sequence; lower ones are never retried. A session that does not track this always
    /// sends 0.
    pub lowest: u64,
}

impl RequestToken {
    /// Session and sequence in one number. It is stored, so it must not change.
    pub(crate) fn id(self) -> u128 {
        self.session ^ u128::from(self.sequence).wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835)
    }

    /// The token of the write with this hash, which a different write with the same session and sequence does not find.
    /// It is stored, so it must not change.
    ///
    /// The hash takes the lower half of the sequence. Sequences thus keep their order, and `lowest` its meaning.
    #[inline]
    pub(crate) fn bound(self, write_hash: u32) -> RequestToken {
        let block = self.sequence >> BOUND_SEQUENCE_BITS;
        let first = block << BOUND_SEQUENCE_BITS;
        // The added bit keeps `lowest` above 0. The highest bit stays clear, so no sequence is that of a marker.
        let shifted = |sequence: u64| ((1 << BOUND_SEQUENCE_BITS) | (sequence - first)) << u32::BITS;
        RequestToken {
            session: self.session
                ^ u128::from(block + 1).wrapping_mul(0xD6E8_FEB8_6659_FD93_A076_1D64_78BD_642F),
            sequence: shifted(self.sequence) | u64::from(write_hash),
            lowest: shifted(self.lowest.clamp(first, self.sequence)),
        }
    }

    /// The token under which a marker of this write is logged.
    pub(crate) fn marker(self, marker: Marker) -> RequestToken {
        RequestToken { session: self.id(), sequence: marker as u64, lowest: 0 }
    }
}

/// What the sender of a write knows about its other attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AttemptKind {
    /// The first attempt of a write whose token is unique.
    #[default]
    First,
    /// The first attempt of a write whose token other calls may have too. An outcome under that token is theirs, unless
    /// a retry has logged a marker.
    SharedFirst,
    /// It may be a retry, as may every other attempt from its sender.
    Unnumbered,
    /// An earlier attempt may have arrived.
    Retry,
}

impl AttemptKind {
    /// Whether an earlier attempt may have been applied, or may still be on its way.
    #[inline]
    pub fn may_be_retry(self) -> bool {
        matches!(self, AttemptKind::Unnumbered | AttemptKind::Retry)
    }
}

/// An entry without operations, by which a retry stops earlier attempts that are still on their way. It is logged as a
/// write with a derived token, which releases without markers store and never look up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub(crate) enum Marker {
    /// It precedes the retry's write, and stops a first attempt that skips the outcome or finds it evicted.
    Retried = 0xFFFF_FFFF_6D72_6B00,
    /// A retry was rejected with an error that SDKs do not retry.
    Rejected = 0xFFFF_FFFF_6D72_6B01,
}

impl Marker {
    pub(crate) fn is_sequence(sequence: u64) -> bool {
        sequence == Marker::Retried as u64 || sequence == Marker::Rejected as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bound(sequence: u64, lowest: u64, write_hash: u32) -> RequestToken {
        RequestToken { session: 7, sequence, lowest }.bound(write_hash)
    }

    #[test]
    fn a_bound_token_is_frozen() {
        let frozen = RequestToken {
            session: 0xD6E8_FEB8_6659_FD93_A076_1D64_78BD_6428,
            sequence: 0x4000_0021_0403_0201,
            lowest: 0x4000_0011_0000_0000,
        };
        assert_eq!(bound(0x21, 0x11, 0x0403_0201), frozen);
    }

    #[test]
    fn a_bound_token_acknowledges_only_earlier_writes_of_its_own_block() {
        let block = 1 << BOUND_SEQUENCE_BITS;
        for sequence in [2, block - 1, block + 1, u64::MAX] {
            let token = bound(sequence, sequence, 0);
            let earlier = bound(sequence - 1, 1, u32::MAX);
            assert_eq!(earlier.session, token.session);
            assert!(0 < earlier.lowest && earlier.sequence < token.lowest, "{sequence}");
            assert_eq!(token.lowest, token.sequence, "{sequence}");
            assert!(!Marker::is_sequence(bound(sequence, 1, Marker::Retried as u64 as u32).sequence));
        }
        let next = bound(block, block - 1, 0);
        assert_ne!(next.session, bound(block - 1, block - 1, 0).session);
        assert_eq!(next.lowest, next.sequence);
    }
}
