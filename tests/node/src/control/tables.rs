//! The control plane over one node's in-memory shards: tables and node states.

use crate::control::features::table_command;
use crate::control::world::{TIMEOUT, World, place};
use crate::harness::{on_demand_table, received};
use evenkeel_control::heartbeat::{HeartbeatOutcome, Reporter, report};
use evenkeel_control::{ControlError, Nodes};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{
    FIRST_VERSION, NodeRow, PartitionRow, PartitionSettings, SettingsAckRow, TableStatus, UserRow, node_key,
    partition_key, told_key, user_key,
};
use evenkeel_model::{Generation, MemberId, NodeId, NodeStatus, PartitionId, ShardAddr, TableId};
use evenkeel_wire::decode;
use evenkeel_wire::message::{
    Billing, ChangeUser, NewAccessKey, NodeAddress, NodeChange, RegisterNode, SetUser, ShardReport,
    ShardReportAck, ShardWishes, SplitReason, SplitRequest, UpdateTable, UserAction,
};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const TABLE: &str = "orders";

impl World {
    fn node_status(&self) -> NodeStatus {
        NodeRow::from_attributes(&self.row(&node_key(NodeId(1))).unwrap()).unwrap().life
    }

    fn change(&self, node: u32, change: NodeChange) -> Result<(), ControlError> {
        self.run(self.control.change_node(NodeId(node), change))
    }

    fn status(&self) -> Option<TableStatus> {
        self.table(TABLE).map(|table| table.status)
    }

    /// The settings that the first table's partitions have.
    fn known(&self) -> [PartitionSettings; 2] {
        [2, 3].map(|id| {
            let mut shards = self.node.shards.iter();
            let partition = shards.find_map(|shard| shard.serving(PartitionId(id), Generation(1)));
            partition.unwrap().settings()
        })
    }

    /// The acknowledged settings version of the first table.
    fn acknowledged(&self) -> Option<u64> {
        self.row(&told_key(TableId(1))).map(|row| SettingsAckRow::from_attributes(&row).unwrap().version)
    }

    fn create_table(&self) {
        let create = on_demand_table(TABLE);
        let create = received(&create);
        let create = &table_command(&create);
        let created = self.control.run_table_command(create, TIMEOUT);
        self.run(created).unwrap();
    }

    fn provision(&self, read_units: u64) {
        let billing = Some(Billing::Provisioned(read_units, 1));
        let update = UpdateTable { name: TABLE.to_owned(), billing, ..UpdateTable::default() };
        let update = received(&update);
        let update = &table_command(&update);
        let updated = self.control.run_table_command(update, TIMEOUT);
        self.run(updated).unwrap();
    }

    fn delete_table(&self) {
        self.run(self.control.delete_table(TABLE, TIMEOUT)).unwrap();
    }
}

/// A heartbeat from a shard with this map version.
fn shard_report(shard: u16, map_version: u64) -> ShardReport {
    ShardReport { place: place(shard), incarnation: 1, map_version, ..ShardReport::default() }
}

#[test]
fn a_table_is_created_once_its_shards_are_reachable_and_dropped_from_all() {
    let world = World::new();
    world.node.is_away.set(true);
    world.create_table();
    let found = || (world.status(), world.partition_counts());
    assert_eq!(found(), (Some(TableStatus::Creating), [2, 0]), "the other shard is away");
    world.node.is_away.set(false);
    world.settle();
    assert_eq!(found(), (Some(TableStatus::Active), [2, 1]));
    world.delete_table();
    assert_eq!(found(), (None, [1, 0]));
}

#[test]
fn table_settings_are_resent_until_all_partitions_have_them() {
    let world = World::new();
    world.create_table();
    world.settle();
    let first = PartitionSettings { version: FIRST_VERSION, ..PartitionSettings::default() };
    assert_eq!((world.known(), world.acknowledged()), ([first; 2], Some(FIRST_VERSION)));

    world.node.is_away.set(true);
    world.provision(5);
    world.provision(6);
    world.settle();
    let units = |known: PartitionSettings| known.throughput.map(|units| units.read_units);
    let mut known = world.known().map(units);
    known.sort_unstable();
    assert_eq!(known, [None, Some(6)], "the shard that is away has not heard of it");
    assert_eq!(world.acknowledged(), Some(FIRST_VERSION));

    world.node.is_away.set(false);
    world.settle();
    let [one, other] = world.known();
    assert_eq!((one, units(one)), (other, Some(6)));
    assert_eq!(world.acknowledged(), Some(one.version));
    assert!(one.version > FIRST_VERSION + 1);

    world.delete_table();
    assert_eq!(world.acknowledged(), None);
}

#[test]
fn a_table_is_split_for_its_traffic_only_as_far_as_shards_can_share_that() {
    let world = World::new();
    world.create_table();
    world.settle();
    let partitions = || {
        let found = (2..100).filter_map(|id| world.row(&partition_key(PartitionId(id))));
        found.map(|row| PartitionRow::from_attributes(&row).unwrap()).collect::<Vec<_>>()
    };
    let split_last = |reason| {
        let last = partitions().into_iter().find(|row| row.upper.is_none()).unwrap();
        let key = [last.lower.as_slice(), &[1]].concat();
        let split_request = SplitRequest { partition: last.id, generation: last.generation, key, reason };
        world
            .control
            .handle_split_requests(&ShardWishes { place: place(0), requests: vec![split_request] })
            .unwrap();
        world.settle();
        partitions().len()
    };
    let counts = [(); 16].map(|()| split_last(SplitReason::Traffic));
    assert_eq!((counts[0], counts[13], counts[15]), (3, 16, 16), "{counts:?}");
    assert_eq!(split_last(SplitReason::Size), 17);

    world.delete_table();
    assert_eq!((partitions().len(), world.partition_counts()), (0, [1, 0]));
}

#[test]
fn a_node_is_up_while_all_its_shards_report_and_down_when_they_have_long_been_silent() {
    let world = World::new();
    let World { control, .. } = &world;
    let on_report = |shard, version| {
        world.run(control.on_report(&shard_report(shard, version), &Default::default())).unwrap()
    };
    let joining = on_report(0, 0).map.unwrap();
    assert_eq!((world.node_status(), joining.nodes[0].life), (NodeStatus::Joining, NodeStatus::Joining));
    let up = on_report(1, joining.version).map.unwrap();
    assert_eq!((world.node_status(), up.nodes[0].life), (NodeStatus::Up, NodeStatus::Up));
    assert_eq!((up.catalogue, on_report(0, up.version).map), (vec![place(0)], None));
    world.pass(Duration::from_secs(5));
    assert_eq!(
        (world.node_status(), on_report(0, 0).map.unwrap().nodes[0].life),
        (NodeStatus::Up, NodeStatus::Suspect)
    );
    world.pass(Duration::from_secs(8));
    assert_eq!(world.node_status(), NodeStatus::Down, "one shard was heard, the other one was not");
    (0..2).for_each(|shard| drop(on_report(shard, 0)));
    world.pass(Duration::from_secs(2));
    assert_eq!(world.node_status(), NodeStatus::Up);
}

#[test]
fn a_node_whose_heartbeat_arrives_during_its_registration_is_up_at_once() {
    let world = World::new();
    let World { control, nodes, .. } = &world;
    let id = NodeId(2);
    let node = NodeAddress { id, shards: 1, ..nodes.all().remove(0) };
    let request = received(&RegisterNode { node, store: 8, replaces: None });
    let heartbeat = ShardReport { place: ShardAddr { node: id, ..place(0) }, ..shard_report(0, 0) };
    let step = async |registers| {
        if registers {
            control.register_node(decode::<RegisterNode>(&request).unwrap()).await.unwrap();
        } else {
            drop(control.on_report(&heartbeat, &Default::default()).await.unwrap());
        }
    };
    world.run(evenkeel_host::join::all([step(true), step(false)]));
    let map = world.run(control.on_report(&shard_report(0, 0), &Default::default())).unwrap().map.unwrap();
    assert_eq!(map.nodes[1].life, NodeStatus::Up);
}

#[test]
fn a_node_is_drained_and_kept_on_and_not_removed_while_it_is_needed() {
    let world = World::new();
    let World { control, .. } = &world;
    (0..2).for_each(|shard| {
        drop(world.run(control.on_report(&shard_report(shard, 0), &Default::default())).unwrap())
    });
    let describe = || world.run(control.describe_cluster()).unwrap();
    let whole = describe();
    assert_eq!((whole.copies_wanted, whole.partitions, whole.nodes[0].copies), (1, [0, 1, 0, 0], 1));
    assert_eq!((whole.healing, whole.replace_after_ms), (None, 300_000));
    let overview = control.overview().unwrap();
    assert_eq!((overview.partitions, overview.copies_missing), (whole.partitions, 0));
    assert_eq!(overview.nodes, NodeStatus::ALL.map(|status| u64::from(status == NodeStatus::Up)));

    world.change(1, NodeChange::Drain).unwrap();
    let draining = describe();
    assert_eq!((world.node_status(), draining.nodes[0].life), (NodeStatus::Draining, NodeStatus::Draining));
    assert_eq!(draining.healing.map(|healing| (healing.left, healing.total)), Some((1, 1)));
    let refused = world.change(1, NodeChange::Remove).unwrap_err().to_string();
    assert!(refused.starts_with("node 1 cannot be removed: it holds 1 replica"), "{refused}");
    world.change(1, NodeChange::KeepOn).unwrap();
    assert_eq!((world.node_status(), describe().healing), (NodeStatus::Up, None));

    world.pass(Duration::from_secs(12));
    let refused = world.change(1, NodeChange::Remove).unwrap_err().to_string();
    assert!(refused.contains("the last replica of 1 partition"), "{refused}");
    assert!(matches!(world.change(9, NodeChange::Drain), Err(ControlError::NodeNotFound(NodeId(9)))));

    (0..2).for_each(|shard| {
        drop(world.run(control.on_report(&shard_report(shard, 0), &Default::default())).unwrap())
    });
    world.change(1, NodeChange::Drain).unwrap();
    assert_eq!(describe().partitions, [0, 1, 0, 0]);
    world.pass(Duration::from_secs(12));
    assert_eq!(describe().partitions, [1, 0, 0, 0], "it was switched off before it was empty");
}

#[test]
fn a_shard_sends_a_heartbeat_per_second_and_learns_the_map() {
    let world = World::new();
    let World { node, nodes, catalogue, control, .. } = &world;
    let (is_acked, sent) = (Cell::new(false), RefCell::new(Vec::new()));
    let ask = |at: ShardAddr, report: Rc<ShardReport>| {
        sent.borrow_mut().push((at, report.clone()));
        let control = control.clone();
        async move { HeartbeatOutcome::from(control.on_report(&report, &Default::default()).await) }
    };
    let reporter = Reporter::new(place(0), 5);
    let reporting = report(&world.runtime, &node.shards[0], nodes, reporter, || 99, ask, &is_acked);
    let ended = world.run(world.runtime.within(Duration::from_millis(2500), reporting));
    assert!(ended.is_none() && is_acked.get());
    let sent = sent.borrow();
    let (at, first) = &sent[0];
    assert_eq!((sent.len(), *at, first.incarnation, first.map_version), (3, place(0), 5, 0));
    assert_eq!((first.load.partitions, first.load.leaders, first.load.free_bytes), (1, 1, 99));
    assert_eq!((first.changed.len(), first.led[0].partition), (0, catalogue.row().id));
    assert_eq!((sent[1].1.map_version, nodes.map().nodes.len()), (nodes.map().version, 1));
    let group = control.reports().group(catalogue.row().id).unwrap();
    assert_eq!((group.leader, group.descriptors), (MemberId(1), catalogue.row().replicas.clone()));
}

#[test]
fn an_unacknowledged_shard_tries_the_nodes_in_turn() {
    let world = World::new();
    let World { node, .. } = &world;
    let (is_acked, request) = (Cell::new(false), RefCell::new(Vec::new()));
    let ask = |at: ShardAddr, _: Rc<ShardReport>| {
        request.borrow_mut().push(at.node.0);
        // Node 3 has just started too.
        let outcome = match at.node.0 {
            2 => HeartbeatOutcome::Acked(ShardReportAck { upto: 0, map: None }),
            _ => HeartbeatOutcome::Elsewhere(None),
        };
        async move { outcome }
    };
    let address = |id| {
        let (zone, host) = ("a".to_owned(), "127.0.0.1".to_owned());
        NodeAddress { id: NodeId(id), zone, host, port_base: 7000, shards: 1 }
    };
    let nodes = Nodes::new([1, 2, 3].map(address).to_vec(), Vec::new());
    let reporter = Reporter::new(place(0), 5);
    let reporting = report(&world.runtime, &node.shards[0], &nodes, reporter, || 99, ask, &is_acked);
    let ended = world.run(world.runtime.within(Duration::from_secs(1), reporting));
    assert!(ended.is_none() && is_acked.get());
    assert_eq!(request.borrow()[..2], [3, 2]);
}

fn key(id: &str) -> NewAccessKey {
    NewAccessKey { id: id.to_owned(), sealed_secret: vec![1] }
}

#[test]
fn a_user_keeps_permissions_and_password_when_access_keys_change() {
    let world = World::new();
    let set = |name: &str, create: Option<NewAccessKey>, rights: Option<&str>, pass: Option<[u8; 32]>| {
        let rights = rights.map(|rights| vec![rights.to_owned()]);
        let request = received(&SetUser { name: name.to_owned(), create, rights, pass });
        world.run(world.control.set_user(decode::<SetUser>(&request).unwrap()))
    };
    set("ann", Some(key("A1")), Some("read:orders"), None).unwrap();
    set("ann", None, None, Some([7; 32])).unwrap();
    let rotate = received(&ChangeUser { name: "ann".to_owned(), action: UserAction::Rotate(key("A2")) });
    let rotated = world.control.change_user(decode::<ChangeUser>(&rotate).unwrap());
    world.run(rotated).unwrap();
    let user = UserRow::from_attributes(&world.row(&user_key("ann")).unwrap()).unwrap();
    let keys: Vec<&str> = user.keys.iter().map(|key| key.id.as_str()).collect();
    assert_eq!(
        (keys, user.rights.words(), user.pass),
        (vec!["A2", "A1"], vec!["read:orders".to_owned()], Some([7; 32]))
    );

    set("cid", Some(key("C1")), None, None).unwrap();
    let create = received(&ChangeUser { name: "dan".to_owned(), action: UserAction::Create(key("D1")) });
    world.run(world.control.change_user(decode::<ChangeUser>(&create).unwrap())).unwrap();
    for name in ["cid", "dan"] {
        let user = UserRow::from_attributes(&world.row(&user_key(name)).unwrap()).unwrap();
        assert_eq!(user.rights.words(), ["nothing"], "{name} was created without permissions");
    }

    assert!(matches!(set("ann", Some(key("A3")), None, None), Err(ControlError::UserExists(_))));
    assert!(matches!(set("bob", None, Some("read"), None), Err(ControlError::UserNotFound(_))));
    let wrong = set("ann", None, Some("reed"), None).unwrap_err().to_string();
    assert!(wrong.contains("\"reed\" is not a permission"), "{wrong}");
}
