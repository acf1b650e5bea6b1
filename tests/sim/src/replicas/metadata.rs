//! The two metadata servers of a run, one inside a node and one dedicated, and their maps as the checkers read them.
//! In half of the runs none is configured, so that all nodes serve as well.

use super::catalogue_reader;
use super::node::{Node, settings};
use super::transport::{Connections, ShardTransport};
use crate::archives::CLUSTER;
use crate::cluster::{Start, Table};
use crate::maps::{ClusterView, LocatedPartition};
use crate::names::{core_of, node_number, partition_number};
use evenkeel_control::Nodes;
use evenkeel_control::metadata::MapUpdater;
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_metadata::Map;
use evenkeel_model::catalogue::{nodes_prefix, tables_prefix};
use evenkeel_model::{Attributes, ItemView, ShardAddr, TableId};
use evenkeel_node_service::MetadataService;
use evenkeel_wire::message::PartitionLocation;
use std::collections::BTreeMap;
use std::iter::successors;
use std::rc::Rc;

/// A dedicated metadata server. Dropping it ends its tasks.
pub struct DedicatedServer {
    pub service: Rc<MetadataService<TestRuntime>>,
    runtime: TestRuntime,
}

impl Drop for DedicatedServer {
    fn drop(&mut self) {
        self.runtime.end_incarnation();
    }
}

impl Node {
    /// Stops this core's metadata server, if it has one, or starts it with an empty map.
    pub fn serve_metadata(self: &Rc<Self>, serves: bool) {
        let Start { place, shape, node, .. } = &self.start;
        let [embedded, dedicated] = shape.servers();
        let is_default = shape.keys > 1;
        if *place == embedded || is_default && place.core == 0 {
            let mut settings = settings(shape, serves.then_some(self.service.context.identity.place.node));
            if is_default && serves {
                settings.metadata.clear();
            }
            node.settings.set(&settings);
            if serves {
                self.service.maps.reconcile();
            } else if *place == embedded {
                self.service.maps.close();
            }
        }
        if *place == dedicated && serves != self.dedicated.borrow().is_some() {
            self.dedicated.replace(serves.then(|| self.start_dedicated()));
        }
    }

    fn start_dedicated(self: &Rc<Self>) -> DedicatedServer {
        let nodes = Rc::new(Nodes::new(self.service.context.identity.nodes.all(), Vec::new()));
        let direct = Connections::new(Rc::downgrade(self), nodes.clone());
        let transport = ShardTransport::new(Rc::downgrade(self), direct, true);
        let runtime = self.runtime.begin_incarnation();
        let service = MetadataService::start::<MemoryDisk>(
            CLUSTER,
            runtime.random(),
            nodes,
            transport,
            runtime.clone(),
        );
        let polling = Rc::clone(&service);
        runtime.spawn(async move { polling.poll_nodes().await });
        DedicatedServer { service, runtime }
    }

    /// Reads the keeper of the dedicated server, or else that of the shard.
    pub fn with_updater<T>(&self, read: impl FnOnce(&MapUpdater<TestRuntime>) -> T) -> Option<T> {
        match &*self.dedicated.borrow() {
            Some(server) => Some(read(&server.service.map_updater)),
            None => self.service.maps.map_updater().map(|map_updater| read(&map_updater)),
        }
    }

    /// The content of that keeper's map.
    pub fn mapped(&self) -> Option<ClusterView> {
        self.with_updater(|map_updater| {
            if map_updater.is_whole() { map_updater.read(mapped) } else { ClusterView::default() }
        })
    }
}

/// All that a map says.
fn mapped(map: &Map) -> ClusterView {
    let row = |(_, row): (&[u8], &[u8])| -> Attributes {
        ItemView::parse(row).expect("maps have whole rows").to_attributes()
    };
    let (tables, nodes) = (tables_prefix(), nodes_prefix());
    let tables: BTreeMap<u32, Table> =
        map.rows(&tables).map(|found| catalogue_reader::table(&row(found))).collect();
    let nodes = map.rows(&nodes).map(|found| catalogue_reader::node(&row(found))).collect();
    let partitions = tables.values().flat_map(|table| {
        let first = map.owner(TableId(table.id), &[]);
        successors(first, move |before| map.owner(before.table, before.upper.as_deref()?))
    });
    let partitions = partitions.map(|found| (partition_number(found.word.partition), located(&found)));
    ClusterView { partitions: partitions.collect(), tables, nodes }
}

fn located(found: &PartitionLocation) -> LocatedPartition {
    let member = |place: &ShardAddr, is_log| (core_of(*place), node_number(place.node).1, is_log);
    let copies = found.copies.iter().map(|place| member(place, false));
    LocatedPartition {
        generation: found.word.generation.0,
        lower: found.lower.clone(),
        upper: found.upper.clone(),
        ballot: (found.word.ballot.round, found.word.ballot.replica),
        leader: found.copies.first().copied().map(core_of),
        members: copies.chain(found.logs.iter().map(|place| member(place, true))).collect(),
    }
}
