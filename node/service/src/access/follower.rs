//! Keeps a node's directory current with a long poll to the catalogue's leader.
//!
//! Without a leader any replica serves, and without any replica the last snapshot stays in force. A node that has none
//! yet copies the map of another node.

use crate::context::ShardContext;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_metadata::{Comparison, Map};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{ShardAddr, ShardId, Slot};
use evenkeel_wire::message::{MapPart, MapsCompared, Page, Range};
use evenkeel_wire::{Kind, decode};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval at which the source must prove that it still leads.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum pause between comparisons, which bounds the load that denied requests cause.
const PAUSE: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Attempts to read from a leader whose map lags behind its log.
const ATTEMPTS_MAX: usize = 10;
/// Other nodes to try per refresh. Each unreachable one delays the next attempt at the catalogue.
const PEERS_MAX: usize = 2;

struct Follower<'a, D: Disk, R: Runtime> {
    context: &'a ShardContext<D, R>,
    map: Map,
    /// The catalogue slot that the map reflects.
    slot: Slot,
    /// Whether the map has unpublished changes.
    is_changed: bool,
    leader: Option<ShardAddr>,
    confirmed_ns: u64,
}

/// Updates the directory for as long as it is polled.
pub(crate) async fn follow_directory<D: Disk, R: Runtime>(context: &ShardContext<D, R>) {
    let runtime = &context.runtime;
    let directory = &context.node.directory;
    let confirmed_ns = runtime.now_ns();
    let mut follower =
        Follower { context, map: Map::new(), slot: Slot(1), is_changed: false, leader: None, confirmed_ns };
    loop {
        let number = directory.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let source = follower.refresh().await;
        follower.load_from_peers(number).await;
        let refreshed_ns = runtime.now_ns();
        directory.ended.send_replace(number);
        directory.age_s.store((refreshed_ns - follower.confirmed_ns) / 1_000_000_000, Ordering::Relaxed);
        runtime.sleep(PAUSE).await;
        let poll = async {
            while let Some(source) = source
                && follower.compare(source, follower.slot, true).await.is_some()
            {
                if Duration::from_nanos(runtime.now_ns() - refreshed_ns) >= CONFIRM_INTERVAL {
                    return;
                }
                runtime.sleep(PAUSE).await;
            }
            runtime.sleep(RETRY_PAUSE).await;
        };
        unless(directory.wanted.notified(), poll).await;
    }
}

impl<D: Disk, R: Runtime> Follower<'_, D, R> {
    /// Catches up with the leader, or else with the newest replica. Returns the source.
    async fn refresh(&mut self) -> Option<ShardAddr> {
        let latest = self.latest().await;
        if let Some((latest, leader)) = latest.zip(self.leader) {
            for _ in 0..ATTEMPTS_MAX {
                if self.compare(leader, latest, false).await.is_some() {
                    self.confirmed_ns = self.context.runtime.now_ns();
                    self.context.node.directory.is_confirmed.store(true, Ordering::Relaxed);
                    return Some(leader);
                }
                if self.context.transport.failure(leader).is_some() {
                    break;
                }
                self.context.runtime.sleep(PAUSE).await;
            }
        }
        let mut source = None;
        let mut replicas = self.context.catalogue();
        replicas.sort_indirect_by_key(|&replica| self.context.transport.failure(replica).is_some());
        for replica in replicas {
            if self.compare(replica, latest.unwrap_or(self.slot), false).await.is_some() {
                source = Some(replica);
            }
        }
        source
    }

    /// While there is no snapshot, tries other nodes in turn. By default their first shards are metadata servers.
    async fn load_from_peers(&mut self, round: u64) {
        let context = self.context;
        if context.directory.get().is_some() {
            return;
        }
        let nodes = context.identity.nodes.all();
        let replicas = context.catalogue();
        let peers = nodes.iter().map(|node| ShardAddr { node: node.id, shard: ShardId(0) });
        let peers: Vec<_> =
            peers.filter(|peer| *peer != context.identity.place && !replicas.contains(peer)).collect();
        for turn in 0..PEERS_MAX.min(peers.len()) {
            self.compare(peers[(round as usize * PEERS_MAX + turn) % peers.len()], self.slot, false).await;
        }
    }

    /// The leader's applied slot.
    async fn latest(&mut self) -> Option<Slot> {
        let probe = Range::CATALOGUE;
        let response = self.context.call_leader(&mut self.leader, &probe, Kind::Page).await?;
        Some((&decode::<Page>(&response).ok()?.applied).into())
    }

    /// Copies and publishes the changes of a source that has reached `slot_min`. May be cancelled.
    async fn compare(&mut self, source: ShardAddr, slot_min: Slot, mut waits: bool) -> Option<()> {
        let mut comparison = Comparison::new(MapPart::Rows);
        while let Some(request) = comparison.question(&self.map, waits && !self.is_changed) {
            let response = self.context.transport.call(source, &request, Kind::MapsCompared).await.ok()?;
            let response = MapsCompared::from(decode::<MapsCompared>(&response).ok()?);
            if response.slot < slot_min {
                return None;
            }
            self.is_changed |= comparison.take(&mut self.map, &response) > 0;
            (self.slot, waits) = (response.slot, false);
        }
        // Before its first node, a new cluster has not switched enforcement on yet.
        if self.is_changed && self.map.nodes().next().is_some() {
            let latest = &self.context.node.directory.latest;
            let previous = latest.borrow().clone().unwrap_or_default();
            latest.send_replace(Some(Arc::new(previous.updated(&self.map, &self.context.runtime).await)));
        }
        self.is_changed = false;
        Some(())
    }
}
