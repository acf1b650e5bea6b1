//! A partition of a global table: versioned writes, the merge of remote rows, and what other regions are sent.
//!
//! The replication state is logged like table features, so checkpoints, snapshots and both children of a split have it.
//! Writes follow the newest proposed state; workers see the applied one. A table with peers always has a stream, so each
//! write reads the old item and its change has the complete new one. This module sends nothing itself.

pub(crate) mod merge;
pub(crate) mod outgoing;
pub(crate) mod purge;
pub(crate) mod scan;
pub(crate) mod state;
pub(crate) mod versions;

use crate::error::{NotReady, ReadError, WriteError};
use crate::format::entry_metadata::EntryMetadata;
use crate::mutants;
use crate::partition::{Proposal, component};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::global::{ReplicationConfig, Version};
use evenkeel_model::{Slot, Timestamp};
use evenkeel_storage::Entry;
use state::{GlobalState, Link, PeerProgress};
use std::cell::RefCell;
use std::rc::Rc;

/// An item or a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionedRow {
    /// The item's encoded key.
    pub key: Rc<[u8]>,
    pub version: Version,
    /// The encoded item, whose header differs between regions; `None` for a tombstone.
    pub item: Option<Rc<[u8]>>,
}

/// The leader's view of replication in this tenure. Empty unless the table is or was global.
#[derive(Default)]
pub(crate) struct ActiveReplication(RefCell<Option<Box<LeaderState>>>);

struct LeaderState {
    /// As last proposed.
    state: Rc<GlobalState>,
    /// No later entry has a local write.
    outgoing_end: Slot,
    outgoing_bytes: u64,
    /// No newer tombstone was purged.
    purged: Timestamp,
    /// The TTL sweep has found only paused items between the floor and this Unix time.
    paused_until_ms: u64,
    awaits_floor: bool,
}

impl ActiveReplication {
    /// Starts with the last state in a log that ends at `end`.
    pub fn begin_tenure(&self, state: Option<Rc<GlobalState>>, end: Slot) {
        self.0.replace(state.map(|state| {
            let purged = state.floor();
            Box::new(LeaderState {
                state,
                outgoing_end: end,
                outgoing_bytes: 0,
                purged,
                paused_until_ms: 0,
                awaits_floor: false,
            })
        }));
    }

    fn with<T>(&self, act: impl FnOnce(&mut LeaderState) -> T) -> Option<T> {
        self.0.borrow_mut().as_deref_mut().map(act)
    }
}

component! {
    /// The partition's share of a replica of a global table.
    pub struct GlobalReplica { active: ActiveReplication }
}

impl<D: Disk, R: Runtime> GlobalReplica<'_, D, R> {
    /// The state as of the last applied entry; `None` if the table was never global, or is deleted.
    pub fn state(self) -> Option<Rc<GlobalState>> {
        self.partition.group.borrow().meta.features.global.clone()
    }

    /// Waits for a condition that changes only with the applied slot or the leader.
    pub async fn until(self, holds: impl Fn() -> bool) {
        self.partition.lifecycle.until(holds).await;
    }

    /// The state as last proposed.
    pub(crate) fn proposed(self) -> Option<Rc<GlobalState>> {
        self.active.with(|leader| leader.state.clone())
    }

    /// Whether writes are versioned and sent to other regions.
    pub(crate) fn has_peers(self) -> bool {
        self.active.with(|leader| !leader.state.config.peers.is_empty()).unwrap_or(false)
    }

    /// Rejects a local write while the replica joins or drains, or is fenced.
    pub(crate) fn check_serving(self) -> Result<(), WriteError> {
        match self.active.with(|leader| leader.state.config.is_serving) {
            Some(false) if !self.has_peers() => Err(WriteError::Fenced),
            Some(false) if !self.mutant_enabled(mutants::SERVES_BEFORE_WATERMARKS) => {
                Err(WriteError::NotServing)
            }
            _ => Ok(()),
        }
    }

    /// Rejects a client's read at a joining or draining replica, which may lack items. Followers check this too.
    #[inline]
    pub(crate) fn check_readable(self) -> Result<(), ReadError> {
        match &self.partition.group.borrow().meta.features.global {
            Some(state)
                if !state.config.is_serving
                    && !state.config.peers.is_empty()
                    && !self.mutant_enabled(mutants::SERVES_BEFORE_WATERMARKS) =>
            {
                Err(ReadError::NotServing)
            }
            _ => Ok(()),
        }
    }

    /// If an item that expired at `at_ms` must stay, because another region may have renewed it: the Unix time in
    /// milliseconds at which the sweep continues. Repeated sweeps thus skip the items that pile up during an outage.
    pub(crate) fn paused_expiry(self, at_ms: u64) -> Option<u64> {
        let state = self.proposed()?;
        if !self.has_peers() {
            return None;
        }
        let has_passed =
            at_ms < state.floor().0 / 1_000_000 || self.mutant_enabled(mutants::TTL_IGNORES_FLOOR);
        if has_passed && state.config.is_serving {
            return None;
        }
        self.request_floor();
        self.active.with(|leader| {
            leader.paused_until_ms = leader.paused_until_ms.max(at_ms);
            leader.paused_until_ms
        })
    }

    /// Records that work waits for the floor, which does not advance while the table is idle.
    pub fn request_floor(self) {
        self.active.with(|leader| leader.awaits_floor = true);
    }

    /// Whether that has happened since the last call.
    pub fn take_floor_request(self) -> bool {
        self.active.with(|leader| std::mem::take(&mut leader.awaits_floor)).unwrap_or(false)
    }

    /// Replicates a configuration, unless the group has it or a newer one. Chosen on return. Returns an upper bound of the
    /// entry timestamps of local writes so far; if the replica does not serve, no others follow.
    ///
    /// # Errors
    /// See [`WriteError`]; all are retryable. [`WriteError::NotReady`] means that the stream is still
    /// missing, or a prepared transaction must end first.
    pub async fn configure(self, config: &ReplicationConfig) -> Result<Timestamp, WriteError> {
        self.partition.lead().await?;
        let tenure = self.partition.leader_tenure()?;
        let known = self.proposed();
        let order = |config: &ReplicationConfig| (config.version, config.horizon);
        if known.as_ref().is_none_or(|known| order(&known.config) < order(config)) {
            self.check_ready(config)?;
            self.partition.observe(config.closed);
            let ignores_epoch = self.mutant_enabled(mutants::NO_RESYNC_ON_REMOVAL);
            self.propose(tenure, |slot| known.unwrap_or_default().configured(config, slot, ignores_epoch))?;
        }
        if !config.is_serving && self.partition.locks.are_any() {
            return Err(NotReady::AwaitingTransactions.into());
        }
        let last_write = self.partition.last_timestamp();
        self.partition.transactions().all_chosen(tenure).await?;
        Ok(last_write)
    }

    fn check_ready(self, config: &ReplicationConfig) -> Result<(), WriteError> {
        if self.partition.features.is_deleted() {
            return Err(WriteError::NotOwned(self.id()));
        }
        let starts = !self.has_peers() && !config.peers.is_empty();
        let has_stream = self.partition.features.newest().is_some_and(|task| task.stream() > 0);
        if starts && !has_stream {
            return Err(NotReady::StreamMissing.into());
        }
        if starts && self.partition.locks.are_features_pinned() {
            return Err(NotReady::AwaitingTransactions.into());
        }
        Ok(())
    }

    /// Logs a peer's progress, where the next leader and the children of a split resume. Chosen on return.
    ///
    /// # Errors
    /// See [`WriteError`]; [`WriteError::NotReady`] if the link is outdated.
    pub async fn save_progress(
        self,
        tenure: u64,
        link: Link,
        change: impl FnOnce(&mut PeerProgress),
    ) -> Result<(), WriteError> {
        self.partition.check_tenure(tenure)?;
        let mut state = Rc::unwrap_or_clone(self.proposed().ok_or(NotReady::NotGlobal)?);
        let at = state.links().position(|known| known == link).ok_or(NotReady::LinkOutdated)?;
        change(&mut state.progress[at]);
        self.partition.lifecycle.chosen(self.propose(tenure, |_| state)?).await
    }

    /// Writes an entry, so that the watermark of an idle partition reaches the present. Chosen on return.
    pub async fn close_time(self, tenure: u64) -> Result<(), WriteError> {
        self.partition.lead().await?;
        let state = Rc::unwrap_or_clone(self.proposed().ok_or(NotReady::NotGlobal)?);
        self.partition.lifecycle.chosen(self.propose(tenure, |_| state)?).await
    }

    fn propose(self, tenure: u64, make: impl FnOnce(Slot) -> GlobalState) -> Result<Proposal, WriteError> {
        self.partition.check_open()?;
        self.partition.check_tenure(tenure)?;
        let mut next = None;
        let proposed =
            self.partition.propose_next(&mut self.partition.group.borrow_mut(), |slot, timestamp| {
                let state = next.insert(Rc::new(GlobalState { logged: timestamp, ..make(slot) }));
                Entry { slot, timestamp, ..EntryMetadata::Global(state.clone()).entry() }
            });
        let slot = proposed.map_err(|refused| self.partition.propose_error(refused))?;
        let state = next.expect("the entry was built");
        if self.active.with(|leader| leader.state = state.clone()).is_none() {
            self.active.begin_tenure(Some(state), slot);
        }
        Ok(Proposal { slot, tenure })
    }
}
