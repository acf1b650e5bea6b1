//! The scenarios at small sizes, and what the control plane must keep at any size.

use super::*;
use crate::catalogue::view::Subset;
use crate::limits::{GROUPS_PLANNED_MAX, STEPS_AT_ONCE};

const SMALL: Shape = Shape {
    nodes: 12,
    zones: 3,
    shards: 2,
    partitions: 600,
    transfer: Duration::from_millis(20),
    replace_after: Duration::from_secs(10),
};

fn started(shape: Shape) -> Simulation {
    let mut simulation = Simulation::new(shape, Duration::default);
    simulation.start().unwrap();
    simulation
}

#[test]
fn one_change_decodes_as_many_rows_at_1_000_as_at_100_000_partitions() {
    let [small, large] = [1000, 100_000].map(|partitions| rows_decoded_for_one_change(partitions).unwrap());
    assert!(small == large && (1..10).contains(&small), "{small} and {large}");
}

#[test]
fn a_cluster_survives_a_lost_node_added_nodes_and_a_lost_zone() {
    for zones in [3, 4] {
        let mut simulation = started(Shape { zones, ..SMALL });
        for cost in [simulation.lose_node(), simulation.add_nodes(3), simulation.lose_zone()] {
            let cost = cost.unwrap();
            assert!(cost.transfers > 0 && cost.rows_decoded < 20 * cost.transfers, "{cost:?}");
        }
    }
}

#[test]
fn a_cluster_too_large_for_one_plan_heals_with_more_steps_at_once() {
    let partitions = GROUPS_PLANNED_MAX as u64 + 1000;
    let transfer = Duration::from_secs(1);
    let mut simulation = started(Shape {
        nodes: 60,
        shards: 16,
        partitions,
        transfer,
        replace_after: Duration::ZERO,
        ..SMALL
    });
    simulation.fail(&[NodeId(1)]).unwrap();
    let steps = (0..3).map(|_| {
        let count = simulation.control.changes.steps().len();
        simulation.pass(1);
        count
    });
    assert!(steps.max() > Some(STEPS_AT_ONCE));
    simulation.heal().unwrap();
    simulation.finish().unwrap();
}

#[test]
fn completed_steps_are_replaced_before_the_next_regular_plan() {
    let mut simulation = started(Shape { partitions: 3000, shards: 8, transfer: Duration::ZERO, ..SMALL });
    simulation.fail(&[NodeId(1)]).unwrap();
    let before = Cell::new(simulation.cluster.borrow().transfers);
    let exceeds_one_plan = |this: &Simulation| {
        let transfers = this.cluster.borrow().transfers;
        transfers - before.replace(transfers) > STEPS_AT_ONCE as u64
    };
    simulation.run_until("one plan per second", exceeds_one_plan).unwrap();
}

#[test]
fn many_new_tables_load_all_cores_evenly() {
    let simulation = Simulation::new(Shape { nodes: 30, partitions: 6000, ..SMALL }, Duration::default);
    let nodes = simulation.cluster.borrow().views();
    let counts: Vec<_> = nodes.iter().flat_map(|node| &node.shards).map(|load| load.partitions).collect();
    assert!(counts.iter().all(|count| (285..=315).contains(count)), "{counts:?}");
}

#[test]
fn a_leader_that_loads_its_view_slowly_suspects_no_node() {
    let mut simulation = Simulation::new(SMALL, Duration::default);
    simulation.clock.work_time.set(Duration::from_millis(30));
    simulation.clock.spawn(Rc::clone(&simulation.control).run());
    let nodes = |this: &Simulation| this.control.reports.nodes(this.clock.now_ns());
    simulation.run_until("the view is not loaded", |this| !nodes(this).is_empty()).unwrap();
    assert!(simulation.cost.simulated_s > NODE_DOWN_AFTER.as_secs());
    simulation.pass(NODE_DOWN_AFTER.as_secs() + 2);
    assert!(nodes(&simulation).iter().all(|node| node.status == NodeStatus::Up && node.row.since_ms == 0));
}

#[test]
fn a_node_is_declared_down_while_a_census_is_running() {
    let mut simulation = started(SMALL);
    simulation.clock.work_time.set(Duration::from_secs(1));
    simulation.fail(&[NodeId(1)]).unwrap();
    simulation.fail(&[NodeId(4)]).unwrap();
    assert_eq!(simulation.control.overview().unwrap().copies_missing, 0, "the census has not finished");
}

#[test]
fn the_view_and_the_census_follow_deletions_even_if_the_watch_overflows() {
    for overflows in [false, true] {
        let mut simulation = started(SMALL);
        let host = Rc::clone(&simulation.host);
        let counts = simulation.call(async move |control| {
            let catalogue = &control.catalogue;
            host.writes.borrow_mut().take_if(|_| overflows);
            for key in [table_key("table1"), partition_key(PartitionId(600))] {
                catalogue.delete(catalogue.tenure()?, key).await?;
            }
            let orphans = catalogue.partitions_without_table().await?.len();
            let last_table = catalogue.partitions_in(Subset::Table(TableId(10))).await?.len();
            Ok((orphans, last_table, control.describe_cluster().await?.partitions))
        });
        assert_eq!(counts, Ok((60, 59, [0, 0, 0, 540])));
    }
}
