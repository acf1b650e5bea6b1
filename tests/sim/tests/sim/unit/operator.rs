//! Tests of `operator`.

use evenkeel_sim::cluster::{CLIENTS_TABLE, Catalogue, PlannedPartition, Table};
use evenkeel_sim::names::LEDGER_TABLE;
use evenkeel_sim::operator::Operator;
use evenkeel_sim::routes::Part;

#[test]
fn a_cluster_is_settled_when_nothing_but_the_whole_clients_table_is_left() {
    let planned = |table, is_made| {
        let part = Part { table, ..Part::default() };
        PlannedPartition { part, members: Vec::new(), is_made, is_splitting: false }
    };
    let mut operator = Operator::default();
    assert_eq!((operator.settled(), operator.has_clients_table()), (None, false));
    let Catalogue { tables, partitions, .. } = &mut operator.catalogue;
    tables.insert(CLIENTS_TABLE, Table { id: 1, is_ready: true });
    partitions.extend([(0, planned(0, true)), (2, planned(1, true)), (3, planned(1, false))]);
    assert_eq!((operator.settled(), operator.has_clients_table()), (None, false), "a member is missing");
    operator.catalogue.partitions.insert(3, planned(1, true));
    assert!(operator.has_clients_table() && operator.settled().is_some());
    operator.catalogue.partitions.insert(3, PlannedPartition { is_splitting: true, ..planned(1, true) });
    assert_eq!(operator.settled(), None, "a partition has yet to be split");
    operator.catalogue.partitions.insert(3, planned(1, true));
    operator.catalogue.partitions.insert(9, planned(8, true));
    assert!(operator.has_clients_table());
    assert_eq!(operator.settled(), None, "something is left of a deleted table");
    operator.catalogue.tables.insert(LEDGER_TABLE, Table { id: 8, is_ready: true });
    assert!(operator.settled().is_some(), "hidden tables belong to those of clients");
}
