//! Limits the space that a flush takes for rewriting pages, which is freed only after its checkpoint.

/// What one change may take when it is folded: a leaf, a neighbour, and their parent.
const BYTES_PER_CHANGE: u64 = 32 * 1024;

/// Work proceeds in chunks until the budget is spent. A chunk takes at most about the whole budget, so all together take
/// at most twice that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RewriteBudget {
    bytes: u64,
    spent_bytes: u64,
}

impl RewriteBudget {
    pub const UNLIMITED: RewriteBudget = RewriteBudget::of(u64::MAX);

    pub const fn of(bytes: u64) -> Self {
        RewriteBudget { bytes, spent_bytes: 0 }
    }

    pub(super) fn is_limited(&self) -> bool {
        self.bytes < u64::MAX
    }

    pub(super) fn is_spent(&self) -> bool {
        self.spent_bytes >= self.bytes
    }

    /// Whether anything would be left after `bytes` more.
    pub(super) fn outlasts(&self, bytes: u64) -> bool {
        self.spent_bytes.saturating_add(bytes) < self.bytes
    }

    pub(super) fn spend(&mut self, bytes: u64) {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
    }

    /// Spends `bytes` if that many are left.
    pub(super) fn try_spend(&mut self, bytes: u64) -> bool {
        let is_left = bytes <= self.bytes.saturating_sub(self.spent_bytes);
        self.spend(if is_left { bytes } else { 0 });
        is_left
    }

    /// The most changes of one chunk.
    pub(super) fn chunk_changes(&self) -> u64 {
        (self.bytes / BYTES_PER_CHANGE).max(1)
    }

    /// The greatest weight of one chunk. Its leaves may be half full.
    pub(super) fn chunk_weight(&self) -> u64 {
        (self.bytes / 2).max(1)
    }
}
