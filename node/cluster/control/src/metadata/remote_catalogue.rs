//! Updates the map from remote catalogue replicas, on a core that has none.
//!
//! One long poll each for rows and for partitions is always open, and returns when something differs.

use super::{Compared, MapUpdater};
use crate::limits::{MAP_PAUSE, MAP_PAUSE_MIN, REPLICA_CHECK_INTERVAL, RETRY_PAUSE};
use crate::members::CallError;
use crate::mutants::HASH_NOT_COMPARED;
use crate::nodes::address_of;
use evenkeel_host::Runtime;
use evenkeel_host::join::{all, unless};
use evenkeel_metadata::Comparison;
use evenkeel_model::catalogue::removed_nodes;
use evenkeel_model::{ShardAddr, Slot};
use evenkeel_partition::STALE_AFTER_NS;
use evenkeel_wire::message::{MapPart, MapsCompared, NodeAddress};

/// The result of a comparison with another map.
pub(super) struct Synced {
    /// The number of entries that were changed.
    pub changed: usize,
    /// Whether the other map may be stale.
    pub is_stale: bool,
}

impl<R: Runtime> MapUpdater<R> {
    /// Syncs the map with remote maps until this core has a catalogue replica.
    pub(super) async fn follow_remote(&self, has_copy: impl Fn() -> bool) {
        let over = async {
            while !has_copy() {
                self.runtime.sleep(REPLICA_CHECK_INTERVAL).await;
            }
        };
        unless(over, all([MapPart::Rows, MapPart::Routes].map(|part| self.follow_part(part)))).await;
    }

    async fn follow_part(&self, part: MapPart) {
        // A caller is waiting for the latest catalogue state, or the map is incomplete.
        let is_urgent = || self.as_of(part) < self.wanted.get().max(Slot(1));
        loop {
            let timed = async {
                // Batch changes that arrive close together.
                self.runtime.sleep(MAP_PAUSE).await;
                self.query_hosts(part, true).await
            };
            let is_answered = if is_urgent() {
                self.query_hosts(part, false).await
            } else {
                unless(self.until(is_urgent), timed).await.unwrap_or(true)
            };
            if !is_answered {
                self.find_catalogue(part).await;
                self.runtime.sleep(RETRY_PAUSE).await;
            } else if is_urgent() {
                self.runtime.sleep(MAP_PAUSE_MIN).await;
            }
        }
    }

    /// Compares a part with the catalogue hosts that are not behind, until one is fresh. Returns whether any responded.
    async fn query_hosts(&self, part: MapPart, waits: bool) -> bool {
        let mut is_answered = false;
        for holder in self.holders() {
            match self.compare_with(holder, part, waits && !is_answered).await {
                Ok(Synced { changed, is_stale }) => {
                    if part == MapPart::Rows && changed > 0 {
                        self.learn_addresses();
                    }
                    if !is_stale {
                        return true;
                    }
                    is_answered = true;
                }
                Err(error) => tracing::debug!(%error, ?part, "trying the next catalogue node"),
            }
        }
        is_answered
    }

    /// Makes a part of the map equal to that of another core.
    pub(super) async fn compare_with(
        &self,
        at: ShardAddr,
        part: MapPart,
        waits: bool,
    ) -> Result<Synced, CallError> {
        let mut comparison = Comparison::new(part);
        let mut as_of = None;
        let mut changed = 0;
        let mut is_stale = false;
        loop {
            let question = comparison.question(&self.map.borrow(), waits && as_of.is_none());
            let Some(question) = question else { break };
            let Compared { differences: mut reply, is_stale: is_flagged } =
                self.sources.compare(at, &question).await?;
            is_stale |= is_flagged;
            if reply.slot < self.as_of(part).max(Slot(1)) {
                let message = "its partition map is incomplete or older than the local one".to_owned();
                return Err(CallError::InProgress { place: at, message });
            }
            if self.runtime.mutant_enabled(HASH_NOT_COMPARED) {
                reply = MapsCompared { slot: reply.slot, ..MapsCompared::default() };
            }
            // What was compared first may have changed since.
            as_of.get_or_insert(reply.slot);
            changed += comparison.take(&mut self.map.borrow_mut(), &reply);
        }
        if part == MapPart::Rows && self.map.borrow_mut().take_missing_routes() {
            // The open poll for routes does not notice a local change.
            Box::pin(self.compare_with(at, MapPart::Routes, false)).await?;
        }
        if part == MapPart::Rows && !is_stale {
            self.remote_until_ns.set(self.runtime.now_ns() + STALE_AFTER_NS);
        }
        self.hold(part, as_of.unwrap_or_default());
        Ok(Synced { changed, is_stale })
    }

    /// The known catalogue hosts, leader first.
    pub(crate) fn holders(&self) -> Vec<ShardAddr> {
        let mut holders =
            self.catalogue.borrow().as_ref().map(|location| location.copies.clone()).unwrap_or_default();
        for holder in self.nodes.holders() {
            if !holders.contains(&holder) {
                holders.push(holder);
            }
        }
        holders
    }

    /// Called when no known catalogue host has a newer map. Either the catalogue has moved, and its leader reports
    /// where, or it has lost its last writes and its remaining state is authoritative.
    async fn find_catalogue(&self, part: MapPart) {
        let slot = self.as_of(part);
        match self.sources.latest().await {
            Ok(latest) if latest < slot => {
                tracing::warn!(%slot, %latest, "the catalogue has lost its last changes");
                self.wanted.set(latest);
                self.hold(part, latest);
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "the catalogue has no leader"),
        }
    }

    /// Updates this core's node addresses. An address that has changed in the map is the newest; an unchanged one may
    /// be older than the configuration.
    fn learn_addresses(&self) {
        for id in self.read(|map| removed_nodes(map.nodes())) {
            self.nodes.forget(id);
        }
        let addresses: Vec<NodeAddress> =
            self.read(|map| map.nodes().filter(|row| !self.nodes.is_gone(row.id)).map(address_of).collect());
        let former = self.addresses.replace(addresses.clone());
        for address in addresses {
            match former.iter().find(|before| before.id == address.id) {
                Some(before) if *before != address => self.nodes.learn(address),
                _ => self.nodes.merge_registered(address),
            }
        }
    }
}
