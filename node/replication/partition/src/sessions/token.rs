//! How a write is recognised when it is sent again.

/// Outcome retention, in log time.
pub const OUTCOME_TTL_NS: u64 = 90_000_000_000;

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
