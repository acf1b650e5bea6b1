//! Collects route updates from leaders, and recovers missed ones from other maps.

use super::{MapUpdateCounts, MapUpdater, NodeCursor};
use crate::limits::{LED_POLL_INTERVAL, ROUTE_COMPARE_INTERVAL};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::removed_nodes;
use evenkeel_model::{NodeId, ShardAddr, ShardId, TableId};
use evenkeel_wire::message::{AskLed, MapPart, PartitionLocation};
use std::future::poll_fn;
use std::pin::{Pin, pin};

/// A pending request to a node.
type PendingRequest<'a> = (NodeId, Pin<Box<dyn Future<Output = ()> + 'a>>);

impl<R: Runtime> MapUpdater<R> {
    /// Polls each node for the groups it leads.
    pub(super) async fn poll_leaders(&self) {
        let mut pending: Vec<PendingRequest<'_>> = Vec::new();
        loop {
            for node in self.nodes_to_poll() {
                // A slow node gets one request at a time and blocks no other.
                if pending.iter().all(|(waiting, _)| *waiting != node) {
                    pending.push((node, Box::pin(self.poll_node(node))));
                }
            }
            let mut pause = pin!(self.runtime.until_round(LED_POLL_INTERVAL));
            poll_fn(|context| {
                pending.retain_mut(|(_, reply)| reply.as_mut().poll(context).is_pending());
                pause.as_mut().poll(context)
            })
            .await;
        }
    }

    /// The nodes on the map, or those of the configuration as long as it has none.
    fn nodes_to_poll(&self) -> Vec<NodeId> {
        let on_map = self.read(|map| {
            let removed = removed_nodes(map.nodes());
            map.nodes().map(|node| node.id).filter(|id| !removed.contains(id)).collect::<Vec<_>>()
        });
        if on_map.is_empty() { self.nodes.all().iter().map(|node| node.id).collect() } else { on_map }
    }

    async fn poll_node(&self, node: NodeId) {
        let NodeCursor { incarnation, next } = self.cursors.borrow().get(&node).copied().unwrap_or_default();
        let Ok(led) = self.sources.led(ShardAddr { node, shard: ShardId(0) }, next).await else { return };
        let watch = led.groups.iter().filter(|location| self.merge_route(location)).count();
        let counts = self.counts.get();
        self.counts.set(MapUpdateCounts { words: counts.words + watch as u64, ..counts });
        // Updates for partitions missing from the map are dropped, so request them again. A restarted node resets its
        // sequence numbers.
        let is_synced = self.is_whole() && (led.incarnation == incarnation || next.after == 0);
        let next = AskLed { after: if is_synced { led.upto } else { 0 }, turn: led.turn };
        self.cursors.borrow_mut().insert(node, NodeCursor { incarnation: led.incarnation, next });
    }

    /// Applies a leader's route update. Returns whether it changed the map.
    fn merge_route(&self, location: &PartitionLocation) -> bool {
        if location.table != TableId::CATALOGUE {
            return self.map.borrow_mut().merge_route(location);
        }
        let mut catalogue = self.catalogue.borrow_mut();
        if catalogue.as_ref().is_none_or(|known| known.word < location.word) {
            *catalogue = Some(location.clone());
        }
        false
    }

    /// Compares route versions with each catalogue host in rotation.
    pub(super) async fn compare_route_versions(&self) {
        for turn in 0.. {
            self.until(|| self.is_whole()).await;
            let mut holders = self.holders();
            let map = self.nodes.map();
            // Skip former catalogue hosts.
            let keeps_all = map.catalogue.is_empty()
                || self.runtime.mutant_enabled(crate::mutants::FORMER_HOSTS_COMPARED);
            holders.retain(|holder| keeps_all || map.catalogue.contains(holder));
            if let Some(&holder) = holders.get(turn % holders.len().max(1)) {
                match self.compare_with(holder, MapPart::Words, false).await {
                    Ok(synced) => {
                        let counts = self.counts.get();
                        self.counts.set(MapUpdateCounts {
                            repaired: counts.repaired + synced.changed as u64,
                            ..counts
                        });
                    }
                    Err(error) => {
                        tracing::debug!(%error, "trying the next catalogue node for anti-entropy")
                    }
                }
            }
            self.runtime.sleep(ROUTE_COMPARE_INTERVAL).await;
        }
    }
}
