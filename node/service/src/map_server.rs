//! Metadata requests. The catalogue's cores keep a partition map, as do the first cores of nodes in `cluster.metadata`.
//! The servers listed there serve client look-ups, or those of `default_servers.rs` if the list is empty. Every core
//! advertises these servers.

use crate::context::ShardContext;
use crate::default_servers::selected;
use crate::identity::CATALOGUE_GENERATION;
use crate::lookups;
use crate::response::{Rejection, Response, reply};
use crate::rpc::{LocalShard, MapClient};
use crate::session::Session;
use crate::transport::host_port;
use bytes::BytesMut;
use evenkeel_control::metadata::MapUpdater;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{NodeId, PartitionId, ShardAddr, ShardId};
use evenkeel_partition::{Partition, Shard};
use evenkeel_wire::message::{AskLed, AskMetadata, MetadataServer, MetadataState};
use evenkeel_wire::node_times::stale_bits;
use evenkeel_wire::{Cause, Frame, decode, encode_with_hint};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

/// This core's catalogue replica, unless it was replaced.
fn catalogue<D: Disk, R: Runtime>(shard: &Shard<D, R>) -> Option<Rc<Partition<D, R>>> {
    let here = shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
    here.filter(|member| !member.is_removed())
}

/// A shard's role as a metadata server.
pub struct MapServer<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    map_updater: RefCell<Option<Rc<MapUpdater<R>>>>,
    answers_lookups: Cell<bool>,
}

impl<D: Disk, R: Runtime> MapServer<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>) -> Self {
        Self { map_updater: RefCell::default(), answers_lookups: Cell::default(), context }
    }

    /// Starts or stops maintaining a partition map, depending on whether this core must serve one.
    pub fn reconcile(&self) {
        let holds = catalogue(&self.context.shard).is_some();
        let listed = self.context.node.settings.metadata();
        let own = self
            .context
            .identity
            .nodes
            .get(self.context.identity.place.node)
            .map(|node| host_port(&node.host, node.port_base));
        let is_first = self.context.identity.place.shard == ShardId(0);
        let is_listed = is_first && own.is_some_and(|own| listed.contains(&own));
        let is_selected = || {
            let map = self.context.identity.nodes.map();
            is_first && selected(&map).iter().any(|node| node.address.id == self.context.identity.place.node)
        };
        self.answers_lookups.set(if listed.is_empty() { holds || is_selected() } else { is_listed });
        let is_needed = holds || self.answers_lookups();
        if is_needed == self.map_updater.borrow().is_some() {
            return;
        }
        if !is_needed {
            return self.close();
        }
        let nodes = self.context.identity.nodes.clone();
        let shard = self.context.shard.clone();
        let here = LocalShard {
            own: self.context.identity.place,
            shard: shard.clone(),
            led: self.context.node.led.clone(),
        };
        let others = MapClient::new(self.context.transport.clone(), nodes.clone(), Some(here));
        let map_updater = Rc::new(MapUpdater::new(self.context.runtime.clone(), Rc::new(others), nodes));
        let former = self.map_updater.replace(Some(map_updater.clone()));
        assert!(former.is_none(), "one task maintains a shard's map");
        let keeping = self.context.tasks.clone();
        self.context.runtime.spawn(async move {
            map_updater.run(|| catalogue(&shard)).await;
            drop(keeping);
        });
    }

    /// Stops serving look-ups.
    pub fn close(&self) {
        self.answers_lookups.set(false);
        if let Some(map_updater) = self.map_updater.take() {
            map_updater.close();
        }
    }

    /// Whether this core serves client look-ups.
    pub fn answers_lookups(&self) -> bool {
        self.answers_lookups.get()
    }

    /// Whether look-ups are rejected because the map is incomplete.
    pub fn lacks_tables(&self) -> bool {
        self.answers_lookups() && self.map_updater().is_some_and(|map_updater| !map_updater.is_whole())
    }

    /// The keeper of the partition map, if this shard has one.
    pub fn map_updater(&self) -> Option<Rc<MapUpdater<R>>> {
        self.map_updater.borrow().clone()
    }

    /// The map in which this peer may look up.
    pub(crate) fn map_for(&self, session: &Session) -> Option<Rc<MapUpdater<R>>> {
        // Nodes send few look-ups, and any catalogue replica can serve them.
        self.map_updater().filter(|_| self.answers_lookups() || session.principal.is_node)
    }

    pub(crate) async fn look_ups(&self, session: &Session, frame: &Frame) -> Response {
        let map_updater = self.map_for(session).ok_or_else(|| {
            let message = "this core is not a metadata server; use another server";
            Rejection::new(Cause::Unsupported, message)
        })?;
        lookups::look_up(&self.context.runtime, &map_updater, frame, &self.context.counts.look_ups).await
    }

    pub(crate) async fn compare_maps(&self, frame: &Frame) -> Response {
        let map_updater = self.map_updater().ok_or_else(|| {
            let message = "this core has no partition map; use a catalogue node";
            Rejection::new(Cause::Unsupported, message)
        })?;
        lookups::compare(&map_updater, frame).await
    }

    /// The groups that all cores of this node lead. Any of them may be asked.
    pub(crate) fn led_groups(&self, frame: &Frame) -> Response {
        let request = AskLed::from(decode::<AskLed>(frame)?);
        Ok(reply(
            &frame.header,
            &self.context.node.led.answer(request, |mutant| self.context.runtime.mutant_enabled(mutant)),
        ))
    }

    pub(crate) fn metadata_state(&self, frame: &Frame) -> Response {
        decode::<AskMetadata>(frame)?;
        let map = self
            .map_updater()
            .map_or_else(MetadataState::default, |map_updater| lookups::describe(&map_updater));
        let state = MetadataState {
            servers: self.metadata_servers(),
            is_whole: map.is_whole && self.answers_lookups(),
            look_ups: self.context.counts.look_ups.get(),
            requests: self.context.counts.items(),
            ..map
        };
        let hint = if self.context.is_stretched() { MetadataState::STRETCHED } else { &[] };
        let mut response = BytesMut::new();
        let now_ns = self.context.runtime.now_ns();
        let is_stale = self.map_updater().is_some_and(|map_updater| map_updater.is_stale(now_ns));
        encode_with_hint(&mut response, hint, &state, frame.header.request_id, stale_bits(is_stale));
        Ok(response.freeze())
    }

    /// Whether a server on another node, not known to be slow, could take this one's look-ups.
    pub(crate) fn has_other_metadata_server(&self) -> bool {
        let is_other = |place: ShardAddr| {
            place.node != self.context.identity.place.node && !self.context.shard.is_peer_slow(place)
        };
        self.metadata_servers().iter().any(|server| server.place.is_none_or(is_other))
    }

    /// The servers that clients should use for look-ups.
    fn metadata_servers(&self) -> Vec<MetadataServer> {
        let listed = self.context.node.settings.metadata();
        let nodes = &self.context.identity.nodes;
        if listed.is_empty() {
            let server = |place: ShardAddr| {
                let (host, port) = nodes.address(place)?;
                Some(MetadataServer { address: host_port(&host, port), place: Some(place) })
            };
            let holders = self.context.catalogue();
            let mut others = self.context.node.servers.lock().clone();
            others.retain(|place| !holders.contains(place));
            return holders.into_iter().chain(others).filter_map(server).collect();
        }
        let nodes: HashMap<String, NodeId> =
            nodes.all().iter().map(|node| (host_port(&node.host, node.port_base), node.id)).collect();
        let server = |address: &String| {
            let place = nodes.get(address).map(|&node| ShardAddr { node, shard: ShardId(0) });
            MetadataServer { address: address.clone(), place }
        };
        listed.iter().map(server).collect()
    }
}
