//! The logged replication state of a partition. It is valid unchanged for both children of a split: they continue the
//! parent's slots, and each clamps a resync position to its own range.

use evenkeel_model::global::{ReplicaId, ReplicationConfig};
use evenkeel_model::{Slot, Timestamp};

/// A partition's replication state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GlobalState {
    /// The newest configuration, with the greatest horizon so far.
    pub config: ReplicationConfig,
    /// The progress of each of `config.peers`, in the same order.
    pub progress: Vec<PeerProgress>,
    /// The timestamp of the entry that logged this state.
    pub logged: Timestamp,
}

/// Replication to one peer, from one resync to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The receiver.
    pub peer: ReplicaId,
    /// The membership epoch.
    pub epoch: u64,
    /// The resync round.
    pub round: u64,
}

/// What a peer has acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerProgress {
    /// It needs no change up to this slot.
    pub sent: Slot,
    /// The key at which its resync continues; `None` once that is complete.
    pub resync: Option<Vec<u8>>,
    /// Opaque state of the workers. It outlasts epochs and rounds, and both children of a split inherit it.
    pub notes: Vec<u8>,
}

impl GlobalState {
    /// Remote rows up to this time are ignored, and tombstones up to it may be purged.
    pub fn floor(&self) -> Timestamp {
        self.config.horizon
    }

    pub fn links(&self) -> impl Iterator<Item = Link> {
        let epoch = self.config.epoch;
        self.config.peers.iter().map(move |peer| Link { peer: peer.replica, epoch, round: peer.round })
    }

    /// The progress of a link, unless it is outdated.
    pub fn progress_of(&self, link: Link) -> Option<&PeerProgress> {
        self.progress.get(self.links().position(|known| known == link)?)
    }

    /// The state after the entry in `slot` has logged a newer configuration. `ignores_epoch` is for a mutant.
    pub(super) fn configured(
        &self,
        config: &ReplicationConfig,
        slot: Slot,
        ignores_epoch: bool,
    ) -> GlobalState {
        let is_same =
            (self.config.global_table, self.config.replica) == (config.global_table, config.replica);
        let mut next = GlobalState { config: config.clone(), ..GlobalState::default() };
        if is_same {
            next.config.horizon = config.horizon.max(self.floor());
        }
        let progress = |link: Link| {
            let link = if ignores_epoch { Link { epoch: self.config.epoch, ..link } } else { link };
            let known = if is_same { self.progress_of(link).cloned() } else { None };
            known.unwrap_or_else(|| {
                let earlier = self
                    .links()
                    .zip(&self.progress)
                    .find(|(earlier, _)| is_same && earlier.peer == link.peer);
                let notes = earlier.map(|(_, progress)| progress.notes.clone()).unwrap_or_default();
                PeerProgress { sent: slot, resync: Some(Vec::new()), notes }
            })
        };
        next.progress = next.links().map(progress).collect();
        next
    }
}
