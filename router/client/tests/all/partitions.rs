//! Tests of partition descriptions just after a membership change.

use evenkeel_client::testing::{Cluster, RefusalCode};
use evenkeel_client_core::{CreateTable, KeyType, PartitionDescription};
use evenkeel_model::catalogue::{PartitionRow, partition_key};
use evenkeel_model::{
    Ballot, MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId, Slot,
};
use evenkeel_wire::message::{Members, Redirect, ReplicaState};
use evenkeel_wire::{Kind, Refusal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A member whose ID equals its node's.
fn descriptor(number: u32, kind: MemberKind) -> ReplicaDescriptor {
    let place = ShardAddr { node: NodeId(number), shard: ShardId(0) };
    ReplicaDescriptor { member: MemberId(number), kind, place }
}

/// The state reported by a member of this group.
fn state(member: u32, leads: bool, descriptors: Vec<ReplicaDescriptor>) -> ReplicaState {
    ReplicaState {
        member,
        leads,
        leased: leads,
        removed: false,
        ballot: Ballot { round: 1, replica: 1 },
        applied: Slot(9),
        end: Slot(9),
        timestamp_ns: 0,
        marked: Slot(0),
        content_hash: 0,
        items: 0,
        bytes: 0,
        redirect: Redirect { leader: None, members: Members { version: 2, id_max: 4, descriptors } },
    }
}

/// Each replica's node and kind, and whether it responded.
fn summary(partition: &PartitionDescription) -> Vec<(u32, MemberKind, bool)> {
    partition.replicas.iter().map(|one| (one.node.0, one.kind, one.state.is_ok())).collect()
}

#[tokio::test]
async fn replicas_are_those_that_the_leader_names_or_else_those_that_the_catalogue_lists() {
    let cluster = Cluster::with_nodes(4);
    let is_led = Arc::new(AtomicBool::new(true));
    let leads = is_led.clone();
    // A log replica on node 4 stands in for the full replica on node 3.
    let members = [(1, MemberKind::Storage), (4, MemberKind::Log), (2, MemberKind::Storage)];
    cluster.intercept(move |request| {
        if request.kind() != Some(Kind::PartitionState) {
            return Some(request);
        }
        let node = request.node().0;
        let descriptors = members.map(|(number, kind)| descriptor(number, kind)).to_vec();
        request.send(match node {
            3 => request.reply(&Refusal::without_cause(RefusalCode::WrongPartition, "it is gone")),
            _ => request.reply(&state(node, node == 1 && leads.load(Ordering::Relaxed), descriptors)),
        });
        None
    });
    let client = cluster.client().await;
    let table = CreateTable::with_keys("ships", ("name", KeyType::S), None);
    client.create_table_if_missing(table).await.expect("a table can be made");
    cluster.change(|data| {
        let rows: Vec<PartitionRow> = data.partitions.values().map(|known| known.row.clone()).collect();
        for row in rows.into_iter().filter(|row| row.id != PartitionId::CATALOGUE) {
            let replicas = [1, 2, 3].map(|number| descriptor(number, MemberKind::Storage)).to_vec();
            data.write_row(partition_key(row.id), &PartitionRow { replicas, ..row }.to_attributes());
        }
    });

    let copy = MemberKind::Storage;
    let log = MemberKind::Log;
    for (is_so, expected) in [
        (true, [(1, copy, true), (2, copy, true), (4, log, true)]),
        (false, [(1, copy, true), (2, copy, true), (3, copy, false)]),
    ] {
        is_led.store(is_so, Ordering::Relaxed);
        let partitions = client.admin().partitions().await.expect("the catalogue can be read");
        let of_table: Vec<_> = partitions.iter().filter(|partition| partition.table == "ships").collect();
        assert!(!of_table.is_empty());
        for partition in &of_table {
            assert_eq!(summary(partition), expected);
        }
    }
}
