//! Requested splits complete across catalogue leader changes and changes to their table.

use crate::control::cluster::{Cluster, SECOND, TestPartition, place};
use crate::control::features::table_command;
use crate::harness::received;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::catalogue::features::StreamView;
use evenkeel_model::{
    AttributeValue, Attributes, Generation, MemberKind, PartitionId, ReplicaDescriptor, encode_item,
};
use evenkeel_wire::message::{
    ShardWishes, SplitReason, SplitRequest, StreamChange, UpdateFullTable, UpdateTable,
};
use std::rc::Rc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Every step of a split takes longer than this.
const MOMENT: Duration = Duration::from_micros(100);
/// The last bytes of two keys in the parent, and of the split key between them.
const ENDS: [u8; 2] = [1, 9];
const MIDDLE: u8 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The parent's row lists its children.
    Planned,
    /// The children exist.
    Split,
    /// They have rows of their own.
    Listed,
}

/// A partition of the only table.
struct Parent {
    id: PartitionId,
    lower: Vec<u8>,
}

impl Parent {
    fn key(&self, end: u8) -> Vec<u8> {
        [self.lower.as_slice(), &[end]].concat()
    }

    fn split_request(&self, end: u8) -> SplitRequest {
        let (partition, generation, key) = (self.id, Generation(1), self.key(end));
        SplitRequest { partition, generation, key, reason: SplitReason::Traffic }
    }

    /// The children's rows, if they have replaced the parent's and both have three replicas.
    fn children(&self, cluster: &Cluster) -> Option<[PartitionRow; 2]> {
        let children = Vec::from_iter(cluster.children(self.id));
        let &[left, right] = children.as_slice() else { return None };
        let (rows, groups) = ([cluster.row(left)?, cluster.row(right)?], cluster.groups());
        let is_full = |descriptor: &&ReplicaDescriptor| descriptor.kind == MemberKind::Storage;
        let is_whole = |row: &PartitionRow| {
            let copies =
                groups.get(&row.id).map_or(0, |descriptors| descriptors.iter().filter(is_full).count());
            row.unmade.is_empty() && copies == 3
        };
        (cluster.row(self.id).is_none() && rows.iter().all(is_whole)).then_some(rows)
    }

    fn stage(&self, cluster: &Cluster) -> Option<Stage> {
        cluster.led_by(PartitionId::CATALOGUE)?;
        match cluster.row(self.id) {
            None => Some(Stage::Listed),
            Some(row) if row.split.is_none() => None,
            Some(_) if cluster.children(self.id).is_empty() => Some(Stage::Planned),
            Some(_) => Some(Stage::Split),
        }
    }

    /// Requests the split and runs just until it reaches this stage.
    fn split_until(&self, cluster: &Cluster, stage: Stage) {
        send_splits(cluster, vec![self.split_request(MIDDLE)]);
        let is_reached = (0..100_000).any(|_| {
            cluster.pass(MOMENT);
            self.stage(cluster) == Some(stage)
        });
        assert!(is_reached, "{stage:?}");
    }
}

/// Three nodes, and a table of three partitions. One of them has items at both ends.
fn with_table() -> (Cluster, Parent) {
    let cluster = Cluster::new(3, 3);
    cluster.pass(3 * SECOND);
    cluster.create_table("orders");
    let are_led = |cluster: &Cluster| cluster.groups().len() == 4;
    assert!(cluster.until(TIMEOUT, are_led).is_some());
    let id = *cluster.groups().keys().nth(2).expect("that of the catalogue is the first");
    let whole = Parent { id, lower: cluster.row(id).expect("it was created").lower };
    for end in ENDS {
        let written = cluster.run(led(&cluster, id).put(&whole.key(end), &item(end)));
        assert!(written.is_ok(), "{written:?}");
    }
    (cluster, whole)
}

fn item(end: u8) -> Vec<u8> {
    let attributes: Attributes = [("id", AttributeValue::B(vec![end]))].into_iter().collect();
    encode_item(&attributes)
}

fn led(cluster: &Cluster, id: PartitionId) -> Rc<TestPartition> {
    cluster.machine(cluster.leader(id)).serving(id).expect("it leads")
}

/// Delivers a shard's split requests.
pub fn send_splits(cluster: &Cluster, requests: Vec<SplitRequest>) {
    let handled = cluster.control().handle_split_requests(&ShardWishes { place: place(1), requests });
    assert!(handled.is_ok(), "{handled:?}");
}

/// Waits for a split and checks that the children have the parent's data.
fn check_children(cluster: &Cluster, whole: &Parent) -> [PartitionRow; 2] {
    let took = cluster.until(TIMEOUT, |cluster| whole.children(cluster).is_some());
    assert!(took.is_some(), "{:?}, {:?}", cluster.row(whole.id), cluster.groups());
    let children = whole.children(cluster).expect("they were there a moment ago");
    let [left, right] = &children;
    assert_eq!((&left.lower, &left.upper), (&whole.lower, &Some(whole.key(MIDDLE))));
    assert_eq!((&right.lower, right.upper.is_some()), (&whole.key(MIDDLE), true));
    for (half, end) in children.iter().zip(ENDS) {
        let found = cluster.run(led(cluster, half.id).get(&whole.key(end)));
        assert!(found.is_ok_and(|found| found.is_some()), "{half:?}");
    }
    children
}

#[test]
fn the_children_take_the_place_of_a_partition_and_are_led_by_two_nodes() {
    let (cluster, whole) = with_table();
    send_splits(&cluster, vec![whole.split_request(MIDDLE)]);
    let [left, right] = check_children(&cluster, &whole).map(|half| half.id);
    let are_apart = |cluster: &Cluster| {
        cluster.led_by(left).zip(cluster.led_by(right)).is_some_and(|(one, other)| one != other)
    };
    assert!(cluster.until(10 * SECOND, are_apart).is_some(), "node {}", cluster.leader(left));
}

#[test]
fn a_split_survives_catalogue_failover_at_every_stage() {
    for stage in [Stage::Planned, Stage::Split, Stage::Listed] {
        println!("{stage:?}");
        let (mut cluster, whole) = with_table();
        whole.split_until(&cluster, stage);
        let lost = cluster.leader(PartitionId::CATALOGUE);
        cluster.kill(lost);
        cluster.pass(5 * SECOND);
        cluster.start(lost);
        check_children(&cluster, &whole);
    }
}

#[test]
fn nothing_is_left_of_a_table_that_is_deleted_while_a_partition_is_split() {
    for stage in [Stage::Planned, Stage::Split, Stage::Listed] {
        println!("{stage:?}");
        let (cluster, whole) = with_table();
        whole.split_until(&cluster, stage);
        cluster.run(cluster.control().delete_table("orders", 10 * SECOND)).unwrap();
        let left = |cluster: &Cluster| {
            // The children's ids follow those of the table and its partitions.
            let rows = (1..20).filter(|&id| cluster.row(PartitionId(id)).is_some());
            (rows.collect::<Vec<u64>>(), [1, 2, 3].map(|node| cluster.held(node)))
        };
        let only_the_catalogue = (Vec::new(), [1; 3]);
        let is_tidy = cluster.until(TIMEOUT, |cluster| left(cluster) == only_the_catalogue);
        assert!(is_tidy.is_some(), "{:?}", left(&cluster));
    }
}

#[test]
fn a_split_completes_if_its_table_is_deleted_with_a_stream() {
    for stage in [Stage::Planned, Stage::Split] {
        let (cluster, parent) = with_table();
        let change = UpdateTable { name: "orders".to_owned(), ..UpdateTable::default() };
        let stream = Some(StreamChange::On(StreamView::KeysOnly));
        let request = received(&UpdateFullTable { change, stream, ..UpdateFullTable::default() });
        let request = &table_command(&request);
        cluster.run(cluster.control().run_table_command(request, 10 * SECOND)).unwrap();
        parent.split_until(&cluster, stage);
        cluster.run(cluster.control().delete_table("orders", 10 * SECOND)).unwrap();
        assert!(cluster.until(TIMEOUT, |cluster| parent.children(cluster).is_some()).is_some(), "{stage:?}");
        for child in parent.children(&cluster).unwrap() {
            assert!(led(&cluster, child.id).is_deleted(), "{stage:?}");
        }
    }
}

#[test]
fn the_first_of_two_split_requests_for_a_partition_is_granted() {
    let (cluster, whole) = with_table();
    send_splits(&cluster, vec![whole.split_request(MIDDLE), whole.split_request(MIDDLE + 1)]);
    send_splits(&cluster, vec![whole.split_request(MIDDLE - 1)]);
    check_children(&cluster, &whole);
    cluster.pass(3 * SECOND);
    assert_eq!(cluster.groups().len(), 5);
}

#[test]
fn a_split_request_that_cannot_be_granted_now_changes_nothing() {
    let (mut cluster, whole) = with_table();
    let is_untouched = |cluster: &Cluster| {
        cluster.pass(2 * SECOND);
        cluster.row(whole.id).is_some_and(|row| row.split.is_none())
    };
    let split_request = || whole.split_request(MIDDLE);
    send_splits(
        &cluster,
        vec![
            SplitRequest { key: whole.lower.clone(), ..split_request() },
            SplitRequest { key: vec![u8::MAX], ..split_request() },
            SplitRequest { generation: Generation(2), ..split_request() },
            SplitRequest { partition: PartitionId::CATALOGUE, ..split_request() },
            SplitRequest { partition: PartitionId(1000), ..split_request() },
        ],
    );
    assert!(is_untouched(&cluster));
    assert_eq!(cluster.groups().len(), 4);

    let catalogue = cluster.leader(PartitionId::CATALOGUE);
    let away = catalogue % 3 + 1;
    cluster.kill(away);
    cluster.pass(5 * SECOND);
    send_splits(&cluster, vec![split_request()]);
    assert!(is_untouched(&cluster), "the group lacks a copy");
    cluster.start(away);
    let is_granted = |cluster: &Cluster| {
        send_splits(cluster, vec![split_request()]);
        !is_untouched(cluster)
    };
    assert!(cluster.until(TIMEOUT, is_granted).is_some());
    check_children(&cluster, &whole);
}
