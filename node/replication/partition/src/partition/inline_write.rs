//! Writes that need no task. Most can be proposed as they arrive, and then wait in [`PendingWrites`](crate::PendingWrites).
//!
//! Whatever would make [`Partition::write`] wait before its proposal sends the caller there instead. Nothing is awaited
//! between the read and the proposal, so the key's latch only has to be free. A new rule for writes belongs in
//! `preconditions.rs`, where it applies to both paths.

use super::write::PreviousItem;
use super::{Change, Partition, Proposal, WriteOptions, Written};
use crate::error::WriteError;
use crate::global::versions::Versioning;
use crate::hub::conditions::holds_at_once;
use evenkeel_host::{Disk, Runtime};
use evenkeel_storage::LatestImage;
use std::rc::Rc;

/// A write that can be proposed now. It must not be held across an await.
pub struct ReadyWrite<'a, D: Disk, R: Runtime> {
    partition: &'a Partition<D, R>,
    key: &'a [u8],
    change: Change<'a>,
    options: &'a WriteOptions<'a>,
    /// The item that it replaces, if the write reads it.
    before: Option<LatestImage>,
    versioning: Option<Versioning>,
}

/// A write that is in the log, but may not be chosen yet.
pub struct ProposedWrite {
    pub(crate) proposal: Proposal,
    pub(crate) proposed_ns: u64,
    pub(crate) key: Rc<[u8]>,
    pub(crate) written: Written,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Checks, without any effect, that a write can be proposed now. If not, use [`Partition::write`].
    #[inline]
    pub fn try_write<'a>(
        &'a self,
        key: &'a [u8],
        change: Change<'a>,
        options: &'a WriteOptions<'a>,
    ) -> Option<ReadyWrite<'a, D, R>> {
        let must_queue = change.cost().needs_turn() || self.latches.is_held(key);
        if must_queue || !self.meets_preconditions(key, options) {
            return None;
        }
        let mut before = None;
        let mut versioning = None;
        if self.reads_old(change, options) {
            let newest = before.insert(self.try_newest(key)?);
            // A failed condition waits until the image that it saw is chosen.
            if !holds_at_once(options.condition, newest.image.as_deref()) {
                return None;
            }
            if self.global().has_peers() {
                self.global().check_serving().ok()?;
                let deletes = matches!(change, Change::Delete);
                versioning = Some(self.global().try_versioning(key, newest.image.as_ref(), deletes)?);
            }
        }
        Some(ReadyWrite { partition: self, key, change, options, before, versioning })
    }
}

impl<D: Disk, R: Runtime> ReadyWrite<'_, D, R> {
    /// Proposes the write.
    ///
    /// # Errors
    /// See [`WriteError`]; nothing was written.
    #[inline]
    pub fn propose(self) -> Result<ProposedWrite, WriteError> {
        let ReadyWrite { partition, key, change, options, before, versioning } = self;
        partition.count_request();
        let key = Rc::from(key);
        let old = before.map(|before| before.image);
        let versioning = versioning.as_ref();
        let previous = old.as_ref().map(|old| PreviousItem { image: old.as_ref(), versioning, limit: None });
        let tenure = options.tenure.unwrap_or(partition.lifecycle.tenure());
        let (new, proposal) = partition.propose_change(&key, change, previous, options, tenure)?;
        let written = Written::new(proposal.slot, old, new, options);
        Ok(ProposedWrite { proposal, proposed_ns: partition.hub.proposed_ns.get(), key, written })
    }
}
