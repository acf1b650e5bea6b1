//! The simulated operator: requests tables and splits, reads the catalogue, and shuts down drained nodes.
//!
//! Requests may be lost, so it polls and retries.

use crate::cluster::{
    CLIENTS_TABLE, Catalogue, Command, Core, CoreAddr, PlannedPartition, RESTORED_TABLE, ReplicaLocation,
};
use crate::names::is_hidden;
use crate::routes::Routes;
use crate::split_requests;
use crate::world::World;
use evenkeel_model::catalogue::features::IndexStatus;
use evenkeel_model::{NodeStatus, TableId};
use evenkeel_wire::message::NodeChange;

/// The catalogue poll interval.
pub const OPERATOR_EVERY_NS: u64 = 50_000_000;

/// Time until another node comes in the place of one that was switched off.
const SWITCHED_OFF_NS: u64 = 500_000_000;

#[derive(Default, Debug)]
pub struct Operator {
    /// What the catalogue said last.
    pub catalogue: Catalogue,
    is_cleaning_up: bool,
    /// How many partitions a table gets by splits at most.
    splits_max: usize,
    /// The node that is to be emptied, and stays switched on.
    emptied: Option<usize>,
    /// Whether the scene decides when to shut down a drained node.
    pub leaves_drained_on: bool,
}

impl Operator {
    /// An operator who has each table get at most so many partitions by splits.
    pub fn new(splits_max: usize) -> Operator {
        Operator { splits_max, ..Operator::default() }
    }

    /// Reads the catalogue if possible, and requests any missing changes.
    pub fn poll<C: Core>(&mut self, world: &mut World<C>) {
        let Some(found) = world.cores().find_map(|(_, core)| core.catalogue()) else { return };
        for table in found.tables.keys().filter(|table| !self.catalogue.tables.contains_key(*table)) {
            world.trace(|| format!("table {table} is in the catalogue"));
            world.seen.note("table made");
        }
        for table in self.catalogue.tables.keys().filter(|table| !found.tables.contains_key(*table)) {
            world.trace(|| format!("table {table} is gone"));
            world.seen.note("table deleted");
        }
        // Partitions are placed on nodes that are up, and the clients' table shall have some on every core.
        let is_up = |node| found.nodes.get(&(node, world.incarnation(node))) == Some(&NodeStatus::Up);
        if !found.tables.contains_key(&CLIENTS_TABLE) && (0..world.shape.nodes).all(is_up) {
            world.order(Command::MakeTable { table: CLIENTS_TABLE });
        }
        let others = found.tables.iter().filter(|(table, state)| !stays(**table) && state.is_ready);
        for (&table, _) in others.filter(|_| self.is_cleaning_up) {
            world.order(Command::DeleteTable { table });
        }
        self.retire_drained(world, &found);
        self.remove_lost_majorities(world);
        split_requests::notice(world, &self.catalogue, &found);
        split_requests::split_request(world, &found, self.splits_max);
        split_requests::request_index_changes(world, &found);
        match Routes::read(&world.shape, &found) {
            Ok(routes) => world.routes = routes,
            Err(fault) => world.watch.report(format!("the clients' table is not whole: {fault}")),
        }
        self.catalogue = found;
    }

    /// Shuts down, removes and replaces drained nodes. At the end of the run, drains are cancelled.
    fn retire_drained<C: Core>(&self, world: &mut World<C>, found: &Catalogue) {
        for (&(node, incarnation), &status) in &found.nodes {
            if self.emptied == Some(node) && incarnation == world.incarnation(node) {
                if status == NodeStatus::Up {
                    world.order(Command::ChangeNode { node, incarnation, change: NodeChange::Drain });
                }
                continue;
            }
            if status != NodeStatus::Draining {
                continue;
            }
            if incarnation != world.incarnation(node) {
                // Until its number is given up, new tables may wait for it.
                world.order(Command::ChangeNode { node, incarnation, change: NodeChange::Remove });
            } else if self.is_cleaning_up {
                world.order(Command::ChangeNode { node, incarnation, change: NodeChange::KeepOn });
            } else if !self.leaves_drained_on && world.disk_fault.is_none() && is_empty(world, found, node) {
                world.seen.note("drained node switched off");
                world.replace(node, SWITCHED_OFF_NS, false);
            }
        }
    }

    /// Removes lost nodes that had the majority of a group without a table. The cluster cannot know that these never come
    /// back, and keeps the group's row to drop it then.
    fn remove_lost_majorities<C: Core>(&self, world: &mut World<C>) {
        let partitions = self.catalogue.partitions.values();
        for planned in partitions.filter(|planned| self.is_cleaning_up && self.is_orphan(planned)) {
            let is_lost = |descriptor: &&ReplicaLocation| {
                descriptor.incarnation != world.incarnation(descriptor.place.node)
            };
            let lost: Vec<&ReplicaLocation> = planned.members.iter().filter(is_lost).collect();
            if 2 * lost.len() > planned.members.len() {
                for &ReplicaLocation { place: CoreAddr { node, .. }, incarnation, .. } in lost {
                    world.order(Command::ChangeNode { node, incarnation, change: NodeChange::Remove });
                }
            }
        }
    }

    /// What the catalogue said last.
    pub fn catalogue(&self) -> &Catalogue {
        &self.catalogue
    }

    /// From now on only the clients' table may stay.
    pub fn run_gc(&mut self) {
        self.is_cleaning_up = true;
    }

    /// Has a node drained, which stays switched on.
    pub fn empty(&mut self, node: usize) {
        self.emptied = Some(node);
    }

    /// Whether no group relies on a node.
    pub fn is_free(&self, node: usize) -> bool {
        is_free(&self.catalogue, node)
    }

    /// Whether a node holds nothing besides.
    pub fn is_empty<C: Core>(&self, world: &World<C>, node: usize) -> bool {
        is_empty(world, &self.catalogue, node)
    }

    /// Whether clients can use their table, and all its members are made.
    pub fn has_clients_table(&self) -> bool {
        let Catalogue { tables, partitions, .. } = &self.catalogue;
        let table = tables.get(&CLIENTS_TABLE).filter(|table| table.is_ready);
        let is_whole =
            |id: u64| partitions.values().all(|planned| planned.part.table != id || planned.is_made);
        table.is_some_and(|table| is_whole(table.id))
    }

    /// What the catalogue says, once only the clients' table is left and the control plane has nothing more to do.
    pub fn settled(&self) -> Option<&Catalogue> {
        let Catalogue { tables, partitions, features, .. } = &self.catalogue;
        tables.get(&CLIENTS_TABLE)?;
        let are_ready = tables.iter().all(|(table, state)| stays(*table) && state.is_ready)
            && features.global.iter().all(|index| index.status == IndexStatus::Active);
        let is_settled =
            |planned: &PlannedPartition| planned.is_made && !planned.is_splitting && !self.is_orphan(planned);
        (are_ready && partitions.values().all(is_settled)).then_some(&self.catalogue)
    }

    /// Whether the catalogue has no table of a partition.
    fn is_orphan(&self, planned: &PlannedPartition) -> bool {
        let id = planned.part.table;
        id != TableId::CATALOGUE.0 && self.catalogue.tables.values().all(|table| table.id != id)
    }

    /// Whether a partition is to be split whose group has a log replica.
    pub fn splits_with_log_replica(&self) -> bool {
        let mut partitions = self.catalogue.partitions.values();
        partitions
            .any(|planned| planned.is_splitting && planned.members.iter().any(|descriptor| descriptor.is_log))
    }

    /// Describes the last catalogue read.
    pub fn describe(&self) -> String {
        let Catalogue { tables, partitions, .. } = &self.catalogue;
        let those = |is_meant: &dyn Fn(&PlannedPartition) -> bool| -> Vec<usize> {
            partitions
                .iter()
                .filter(|(_, planned)| is_meant(planned))
                .map(|(partition, _)| *partition)
                .collect()
        };
        let (unmade, splitting) =
            (those(&|planned| !planned.is_made), those(&|planned| planned.is_splitting));
        let orphans = those(&|planned| self.is_orphan(planned));
        format!(
            "the catalogue has tables {tables:?}, lacks members of partitions {unmade:?}, splits {splitting:?}, \
             and has no table of {orphans:?}"
        )
    }
}

/// Whether a table is there in the end.
fn stays(table: u32) -> bool {
    table == CLIENTS_TABLE || table == RESTORED_TABLE || is_hidden(table)
}

/// Whether no group relies on a node.
fn is_free(found: &Catalogue, node: usize) -> bool {
    let mut descriptors = found.partitions.values().flat_map(|planned| &planned.members);
    descriptors.all(|descriptor| descriptor.place.node != node)
}

/// Whether no group relies on a node, and it holds nothing.
fn is_empty<C: Core>(world: &World<C>, found: &Catalogue, node: usize) -> bool {
    let mut places = world.shape.places().filter(|place| place.node == node);
    let holds_nothing = |place| {
        let hosted = world.core(place).and_then(|core| core.hosted());
        hosted.is_some_and(|hosted| hosted.is_empty())
    };
    is_free(found, node) && places.all(holds_nothing)
}
