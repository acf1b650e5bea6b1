//! Adding, backfilling and deleting global indexes of an existing table.

use crate::control::features::{HIDDEN, TABLE, index, lose_control_in, table_command, with_index};
use crate::control::world::{TIMEOUT, World, place};
use crate::harness::received;
use evenkeel_host::Runtime;
use evenkeel_model::PartitionId;
use evenkeel_model::catalogue::features::IndexStatus;
use evenkeel_model::catalogue::{PartitionRow, TableFeatures, partition_key};
use evenkeel_wire::message::{
    Billing, IndexChange, ShardLoad, ShardReport, ShardWishes, SplitReason, SplitRequest, UpdateFullTable,
    UpdateTable,
};

fn change(index: IndexChange) -> UpdateFullTable {
    UpdateFullTable { index: Some(index), ..UpdateFullTable::default() }
}

fn adding(name: &str) -> UpdateFullTable {
    change(IndexChange::Create(index(name).encode()))
}

fn deleting(name: &str) -> UpdateFullTable {
    change(IndexChange::Delete(name.to_owned()))
}

impl World {
    /// A table of partitions 2 and 3, with a new index that only the first has backfilled.
    fn with_slow_index() -> World {
        let world = World::apart();
        world.make(&TableFeatures::default());
        world.node.groups.are_slow.set(true);
        world.fill_from(2);
        let answered = world.update(adding("byItem")).map(|table| table.features.global[0].status);
        assert_eq!(answered, Ok(IndexStatus::Creating));
        world.wait();
        assert_eq!(world.index_statuses(), [IndexStatus::Backfilling]);
        world
    }

    /// A partition sends the index its last items.
    fn fill_from(&self, partition: u64) {
        self.node.groups.filled.borrow_mut().insert(PartitionId(partition));
    }

    /// Sends the heartbeats of full disks.
    pub fn report_full_disks(&self) {
        for shard in 0..2 {
            let load = ShardLoad { used_bytes: 1000, ..ShardLoad::default() };
            let report = ShardReport { place: place(shard), incarnation: 1, load, ..ShardReport::default() };
            self.run(self.control.on_report(&report, &Default::default())).unwrap();
        }
    }

    /// Waits slightly longer than the index polling interval.
    fn wait(&self) {
        self.settle();
        self.settle();
    }

    fn index_statuses(&self) -> Vec<IndexStatus> {
        let table = self.table(TABLE).expect("it was made");
        table.features.global.iter().map(|index| index.status).collect()
    }

    fn partition_rows(&self) -> impl Iterator<Item = PartitionRow> {
        let rows = (1..20).filter_map(move |id| self.row(&partition_key(PartitionId(id))));
        rows.map(|row| PartitionRow::from_attributes(&row).expect("the control plane wrote it"))
    }
}

#[test]
fn an_index_is_active_once_each_partition_has_filled_it_and_nothing_else_is_begun_before() {
    let world = World::with_slow_index();
    let in_flight = "an index of table orders is being created or deleted; wait for that to finish";
    assert_eq!(world.update(adding("byOther")).map(drop), Err(in_flight.to_owned()));
    let deleted = world.run(world.control.delete_table(TABLE, TIMEOUT));
    assert_eq!(deleted.map_err(|error| error.to_string()), Err(in_flight.to_owned()));
    world.fill_from(3);
    world.wait();
    assert!(world.has_index());

    let refused = world.update(adding("byItem")).map(drop);
    assert_eq!(refused, Err("Attempting to create an index which already exists".to_owned()));
    world.update(adding("byOther")).unwrap();
    world.wait();
    assert_eq!(world.index_statuses(), [IndexStatus::Active; 2]);
}

#[test]
fn a_backfilling_index_can_be_deleted() {
    let world = World::with_slow_index();
    let refused = world.update(deleting("byOther")).map(drop);
    assert_eq!(refused, Err(format!("table {TABLE} has no index byOther")));
    world.update(deleting("byItem")).unwrap();
    world.wait();
    assert!(!world.has_index());
}

#[test]
fn a_backfill_on_a_full_disk_does_not_block_deleting_its_table() {
    let world = World::with_slow_index();
    world.report_full_disks();
    world.run(world.control.delete_table(TABLE, TIMEOUT)).unwrap();
    world.wait();
    assert_eq!((world.table(TABLE), world.table(HIDDEN), world.partition_counts()), (None, None, [1, 0]));
}

#[test]
fn a_backfill_blocks_deleting_another_index_unless_the_disk_is_full() {
    let world = World::apart();
    world.make(&with_index());
    world.node.groups.are_slow.set(true);
    world.update(adding("byOther")).unwrap();
    world.wait();
    assert_eq!(world.index_statuses(), [IndexStatus::Active, IndexStatus::Backfilling]);
    let refused = world.update(deleting("byItem")).map(drop);
    assert!(refused.as_ref().is_err_and(|error| error.contains("is being created")), "{refused:?}");

    world.report_full_disks();
    world.update(deleting("byItem")).unwrap();
    // The backfill is polled with a growing pause.
    (0..3).for_each(|_| world.wait());
    assert_eq!((world.index_statuses(), world.table(HIDDEN)), (vec![IndexStatus::Backfilling], None));
}

#[test]
fn both_children_of_a_partition_that_was_split_have_to_fill_an_index() {
    let world = World::with_slow_index();
    let whole = world.partition_rows().find(|row| row.id == PartitionId(3)).unwrap();
    let split_request = SplitRequest {
        partition: whole.id,
        generation: whole.generation,
        key: [&whole.lower[..], &[1]].concat(),
        reason: SplitReason::Size,
    };
    world
        .control
        .handle_split_requests(&ShardWishes { place: place(0), requests: vec![split_request] })
        .unwrap();
    world.wait();
    let children: Vec<u64> =
        world.partition_rows().filter(|row| row.parent == Some(whole.id)).map(|row| row.id.0).collect();
    assert_eq!(children.len(), 2);
    for half in children {
        assert_eq!(world.index_statuses(), [IndexStatus::Backfilling]);
        world.fill_from(half);
        world.wait();
    }
    assert_eq!(world.index_statuses(), [IndexStatus::Active]);
}

#[test]
fn an_index_inherits_billing_unless_it_has_its_own() {
    let world = World::apart();
    world.make(&with_index());
    let pay = |billing, named: Option<(&str, u64)>| {
        let change = UpdateTable { billing, ..UpdateTable::default() };
        let named = named.into_iter();
        let billings = named.map(|(name, units)| (name.to_owned(), Billing::Provisioned(units, 1))).collect();
        world.update(UpdateFullTable { change, billings, ..UpdateFullTable::default() })?;
        let units = [TABLE, HIDDEN].map(|name| world.table(name).and_then(|table| table.throughput));
        Ok::<_, String>(units.map(|units| units.map(|units| units.read_units)))
    };
    let provisioned = Some(Billing::Provisioned(5, 5));
    assert_eq!(pay(provisioned, None), Ok([Some(5), Some(5)]));
    assert_eq!(pay(None, Some(("byItem", 7))), Ok([Some(5), Some(7)]));
    assert_eq!(pay(Some(Billing::Provisioned(6, 6)), None), Ok([Some(6), Some(7)]));
    assert_eq!(pay(Some(Billing::OnDemand), None), Ok([None, None]));
    let unknown = pay(provisioned, Some(("byOther", 7)));
    assert_eq!(unknown, Err("table orders has no global index byOther".to_owned()));
}

/// Starts a table update on the control plane's runtime.
fn begin(world: &World, request: UpdateFullTable) {
    let change = UpdateTable { name: TABLE.to_owned(), ..request.change };
    let (control, request) = (world.control.clone(), received(&UpdateFullTable { change, ..request }));
    world.process.spawn(async move {
        let request = &table_command(&request);
        let updated = control.run_table_command(request, TIMEOUT).await;
        assert!(updated.is_ok(), "{updated:?}");
    });
}

#[test]
fn an_index_is_added_or_not_whenever_the_control_plane_is_lost() {
    let prepare = |world: &World| drop(world.make(&TableFeatures::default()));
    let add = |world: &World| begin(world, adding("byItem"));
    assert_eq!(lose_control_in(prepare, add, World::has_index), (false, true));
}

#[test]
fn an_index_is_deleted_whenever_the_control_plane_is_lost() {
    let prepare = |world: &World| drop(world.make(&with_index()));
    let delete = |world: &World| begin(world, deleting("byItem"));
    let is_gone = |world: &World| !world.has_index();
    assert_eq!(lose_control_in(prepare, delete, is_gone), (true, true), "the first entry decides it");
}
