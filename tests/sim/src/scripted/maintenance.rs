//! Planned maintenance as the manual describes it, checked against a model of the table's history.
//!
//! The upload interval is the default one, so the archive depends on the uploads that maintenance itself causes.

mod histories;

use super::{ScriptedCluster, shape};
use crate::archives::{Archive, CLUSTER};
use crate::client::image;
use crate::cluster::{CLIENTS_TABLE, Command, REPLICAS, Shape, may_be_initial};
use crate::names::{node_number, partition_number, table_name};
use evenkeel_archive::gaps::Gap;
use evenkeel_archive::{MissingData, RebuildError, RebuildLimit, RebuildRequest};
use evenkeel_history::{Image, Request};
use evenkeel_host::Mutant;
use evenkeel_host::memory::{Random, StoreFaults};
use evenkeel_model::system_rows::is_item;
use evenkeel_model::{NodeStatus, PartitionId, Timestamp};
use evenkeel_wire::message::{
    ChangeRecovery, ClusterState, CutTable, DescribeCluster, DescribeRestorable, Done, Message, NodeChange,
    Recovery, RecoveryChange, ReportHole, Restorable, TableRestorePoint,
};
use evenkeel_wire::{Frame, Kind, decode, encode, frame};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const NODES: usize = 2 * REPLICAS;
const INTERVAL: Duration = Duration::from_secs(300);
const POLL_PERIOD: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the operator waits for anything; far less than the interval's multiples after which uploads happen anyway.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long the store stays away while the operator waits for it.
const OUTAGE: Duration = Duration::from_secs(20);
const NS_PER_MS: u64 = 1_000_000;

/// Values by encoded key.
type Content = BTreeMap<Vec<u8>, i64>;

/// The table at a time between two writes.
#[derive(Clone)]
struct Moment {
    time: Timestamp,
    content: Content,
    /// Its partitions then.
    parts: Vec<RebuildRequest>,
}

pub struct Maintenance {
    scene: ScriptedCluster,
    random: Random,
    content: Content,
    history: Vec<Moment>,
    store_faults: StoreFaults,
    past: histories::Past,
}

fn padded_shape() -> Shape {
    Shape { padding_bytes: 1000, ..shape(NODES) }
}

impl Maintenance {
    /// A cluster whose table has point-in-time recovery, and logs so long that a new replica starts from a snapshot.
    pub fn new(seed: u64, mutants: &'static [Mutant]) -> Maintenance {
        let archive = Archive::with_interval(seed, mutants, INTERVAL);
        let scene = ScriptedCluster::with_archive(padded_shape(), seed, Some(archive), mutants);
        let mut cluster = Maintenance::of(scene, seed);
        cluster.enable_recovery();
        cluster.write(4 * cluster.scene.world.shape.key_count() as u64);
        cluster
    }

    fn of(mut scene: ScriptedCluster, seed: u64) -> Maintenance {
        scene.operator.leaves_drained_on = true;
        let (content, history, store_faults, past) = Default::default();
        Maintenance { scene, random: Random(seed), content, history, store_faults, past }
    }

    fn enable_recovery(&mut self) {
        let enable =
            ChangeRecovery { table: table_name(CLIENTS_TABLE), change: Some(RecoveryChange::On(None)) };
        self.wait_for("the recovery window", |cluster| {
            let reply = cluster.call(&enable);
            decode::<Recovery>(&reply).is_ok_and(|recovery| recovery.earliest_ms.is_some())
        });
    }

    /// Takes a random step, and checks what the cluster then calls restorable.
    pub fn step(&mut self) {
        let key = self.random_key();
        match self.random.below(3) {
            0 => self.set_store(StoreFaults::default()),
            1 => self.set_store(StoreFaults { is_away: true, ..StoreFaults::default() }),
            _ => {
                let latency_ns = self.random.below(400 * NS_PER_MS);
                self.set_store(StoreFaults { latency_ns, ..StoreFaults::default() });
            }
        }
        self.write(12);
        self.check_claim();
        let count = 1 + 2 * self.random.below(2) as usize;
        match self.random.below(4) {
            0 => self.split(key),
            1 => self.kill(key),
            2 => self.drain(key, count),
            _ => self.replace(key, count, true),
        }
        self.write(3);
        self.check_claim();
    }

    pub fn set_store(&mut self, faults: StoreFaults) {
        self.store_faults = faults;
        self.scene.archive.store().set_faults(faults);
    }

    /// Puts and deletes random keys, and records the table's content after each.
    pub fn write(&mut self, count: u64) {
        for _ in 0..count {
            let (key, value) = (self.random_key(), self.scene.sequence.cast_signed());
            let encoded = self.scene.world.shape.encoded(key);
            if self.random.once_in(4) {
                self.scene.ask(key, Request::Delete, Kind::Written);
                self.content.remove(&encoded);
            } else {
                self.scene.write(key, value);
                self.content.insert(encoded, value);
            }
            // The time must lie between two writes on every node's clock.
            let (earliest_ns, latest_ns) = self.wall_clocks_ns();
            let time = Timestamp(latest_ns.next_multiple_of(NS_PER_MS));
            let keys = 0..self.scene.world.shape.key_count();
            let mut parts: Vec<_> =
                keys.map(|key| self.scene.wanted(key, RebuildLimit::Time(time))).collect();
            parts.dedup_by_key(|part| part.folder.partition);
            self.history.push(Moment { time, content: self.content.clone(), parts });
            self.scene.pass(Duration::from_nanos(latest_ns - earliest_ns + 20 * NS_PER_MS));
        }
    }

    /// The slowest and the fastest node's wall clock.
    fn wall_clocks_ns(&mut self) -> (u64, u64) {
        let wall_ns = self.scene.wall_ns().saturating_add_signed(-self.scene.world.wall_error_ns(0));
        let clocks =
            (0..NODES).map(|node| wall_ns.saturating_add_signed(self.scene.world.wall_error_ns(node)));
        clocks.fold((u64::MAX, 0), |(earliest, latest), clock| (earliest.min(clock), latest.max(clock)))
    }

    /// Writes one key until its partition's log is too long for any leader to send to a new replica.
    pub fn lengthen_log(&mut self, key: usize) {
        (0..300).for_each(|_| self.scene.write(key, 0));
        self.content.insert(self.scene.world.shape.encoded(key), 0);
    }

    fn split(&mut self, key: usize) {
        if key > 0 && self.scene.partition(key - 1).0 == self.scene.partition(key).0 {
            self.scene.split(key);
        }
    }

    fn kill(&mut self, key: usize) {
        self.wait_for_replicas();
        let down = Duration::from_millis(self.random.below(3000));
        let node = self.holders(key, 1)[0];
        self.scene.crash(node, down);
    }

    /// Drains this many of a key's nodes at once, and wipes each as soon as the cluster calls it drained.
    pub fn drain(&mut self, key: usize, count: usize) {
        self.wait_for_replicas();
        let mut leaving = self.holders(key, count);
        self.wait_for("the drain", |cluster| {
            let nodes = cluster.state().nodes;
            let world = &mut cluster.scene.world;
            for known in &nodes {
                let (node, incarnation) = node_number(known.address.id);
                if !leaving.contains(&node) || incarnation != world.incarnation(node) {
                    continue;
                }
                if known.life != NodeStatus::Draining {
                    world.order(Command::ChangeNode { node, incarnation, change: NodeChange::Drain });
                } else if known.copies == 0 {
                    world.replace(node, 500 * NS_PER_MS, false);
                    leaving.retain(|other| *other != node);
                }
            }
            leaving.is_empty()
        });
    }

    /// Replaces this many of a key's nodes in place, one after the other. A careful operator waits for the archive too.
    pub fn replace(&mut self, key: usize, count: usize, is_careful: bool) {
        self.wait_for_replicas();
        for node in self.holders(key, count) {
            if is_careful {
                self.wait_for("the handover", |cluster| cluster.restorable(true).handover_count == 0);
            }
            self.scene.world.replace(node, 500 * NS_PER_MS, true);
            self.wait_for_replicas();
        }
    }

    /// Loses every machine in turn, so that no former replica keeps its WAL either.
    pub fn lose_all_machines(&mut self) {
        for node in 0..NODES {
            self.wait_for_replicas();
            self.scene.world.replace(node, 500 * NS_PER_MS, true);
        }
        self.wait_for_replicas();
    }

    /// Transfers the leadership of a key's partition to a replica that it did not start with.
    pub fn lead_by_new_replica(&mut self, key: usize) {
        while self.scene.leader(key).is_none() || may_be_initial(self.scene.copies(key)[0].1.member) {
            self.scene.hand_over(key);
        }
    }

    /// Requests a backup that cannot complete, and returns what the cluster says it waits for.
    pub fn wait_reason(&mut self) -> Option<String> {
        let time_ns = self.wall_clocks_ns().0;
        self.scene.world.order(Command::CutTable { time_ns });
        self.scene.pass(REQUEST_TIMEOUT);
        self.restorable(false).tables.pop()?.wait_reason
    }

    /// Takes a backup, loses the newest log object of a key's partition, and reports that as a router does.
    pub fn lose_newest_log(&mut self, key: usize) {
        let present = CutTable { table: table_name(CLIENTS_TABLE), time: None };
        let point =
            self.read(&present, |reply| decode::<TableRestorePoint>(reply).ok().map(TableRestorePoint::from));
        let logs = self.scene.wanted(key, RebuildLimit::End).folder.logs();
        let store = self.scene.archive.store();
        let newest = store.names().into_iter().rfind(|name| name.starts_with(&logs));
        assert!(newest.is_some_and(|name| store.lose(&name)));
        let report = ReportHole { source: point.parts[0].source, corrupt: Vec::new() };
        self.read(&report, |reply| decode::<Done>(reply).ok().map(drop));
    }

    pub fn has_gaps(&self) -> bool {
        !self.scene.archive.gaps().is_empty()
    }

    fn holders(&self, key: usize, count: usize) -> Vec<usize> {
        let members = &self.scene.operator.catalogue().partitions[&self.scene.partition(key).0].members;
        members.iter().take(count).map(|member| member.place.node).collect()
    }

    fn random_key(&mut self) -> usize {
        self.random.below(self.scene.world.shape.key_count() as u64) as usize
    }

    /// Waits until all nodes are up and all partitions have three replicas. That must not depend on the store.
    fn wait_for_replicas(&mut self) {
        let deadline_ns = self.scene.world.now_ns() + TIMEOUT.as_nanos() as u64;
        loop {
            let (state, world) = (self.state(), &self.scene.world);
            let present: BTreeSet<_> = state
                .nodes
                .iter()
                .filter(|node| node.life != NodeStatus::Gone)
                .map(|node| (node_number(node.address.id), node.life == NodeStatus::Up))
                .collect();
            let expected: BTreeSet<_> =
                (0..NODES).map(|node| ((node, world.incarnation(node)), true)).collect();
            let are_up = present == expected && (0..NODES).all(|node| world.is_working(node));
            if are_up
                && matches!(state.partitions, [0, 0, 0, _])
                && state.stand_ins == 0
                && state.healing.is_none()
            {
                return;
            }
            assert!(world.now_ns() < deadline_ns, "the cluster is not repaired: {state:?}");
            self.scene.pass(POLL_PERIOD);
        }
    }

    /// Waits for something that needs the store, which therefore returns after a while.
    fn wait_for(&mut self, what: &str, mut is_done: impl FnMut(&mut Maintenance) -> bool) {
        let began_ns = self.scene.world.now_ns();
        while !is_done(self) {
            let waited = Duration::from_nanos(self.scene.world.now_ns() - began_ns);
            assert!(waited < TIMEOUT, "waited in vain for {what}: {:?}", self.state());
            if waited > OUTAGE && self.store_faults.is_away {
                self.set_store(StoreFaults::default());
            }
            self.scene.pass(POLL_PERIOD);
        }
    }

    /// Sends a request to the catalogue's leader until it responds.
    fn call(&mut self, message: &impl Message) -> Frame {
        let scene = &mut self.scene;
        let leader = |scene: &ScriptedCluster| {
            let replicas = scene.replicas_of(partition_number(PartitionId::CATALOGUE));
            replicas.first().filter(|(_, replica)| replica.serves).map(|(place, _)| *place)
        };
        loop {
            scene.until("that the catalogue has a leader", |scene| leader(scene).is_some());
            scene.sequence += 1;
            let (id, to) = (scene.sequence, leader(scene).expect("no time has passed"));
            let request = encode(message, id, REQUEST_TIMEOUT.as_micros() as u64);
            scene.world.call(0, to, frame::open(request).expect("it was just encoded"));
            let is_answered = |scene: &ScriptedCluster| {
                scene.answer.as_ref().is_some_and(|reply| reply.header.request_id == id)
            };
            if scene.reaches(REQUEST_TIMEOUT, is_answered) {
                return scene.answer.take().expect("it has arrived");
            }
        }
    }

    /// Repeats a request until it succeeds.
    fn read<T>(&mut self, message: &impl Message, parse: impl Fn(&Frame) -> Option<T>) -> T {
        let deadline_ns = self.scene.world.now_ns() + TIMEOUT.as_nanos() as u64;
        loop {
            if let Some(value) = parse(&self.call(message)) {
                return value;
            }
            assert!(self.scene.world.now_ns() < deadline_ns, "the control plane rejects every attempt");
            self.scene.pass(POLL_PERIOD);
        }
    }

    fn state(&mut self) -> ClusterState {
        self.read(&DescribeCluster {}, |reply| decode::<ClusterState>(reply).ok().map(ClusterState::from))
    }

    pub fn restorable(&mut self, is_thorough: bool) -> Restorable {
        self.read(&DescribeRestorable { is_thorough }, |reply| {
            decode::<Restorable>(reply).ok().map(Restorable::from)
        })
    }

    pub fn pass(&mut self, duration: Duration) {
        self.scene.pass(duration);
    }

    /// Checks that the archive alone has the last moment that the cluster calls restorable.
    pub fn check_claim(&mut self) {
        let Some(latest_ms) = self.restorable(false).tables.first().map(|table| table.latest_ms) else {
            return;
        };
        let gaps: Vec<_> = self.scene.archive.missing().iter().map(|gap| gap.span()).collect();
        let claimed = self.history.iter().rfind(|moment| moment.time.0 <= latest_ms * NS_PER_MS);
        if let Some(moment) = claimed.filter(|moment| Gap::at(&gaps, moment.time.0 / NS_PER_MS).is_none()) {
            let timeline = self.timeline().unwrap_or(CLUSTER);
            let mut parts = moment.parts.clone();
            parts.iter_mut().for_each(|part| part.folder.cluster = timeline);
            assert_eq!(self.rebuild(&parts), moment.content, "restorable up to {latest_ms}");
        }
    }

    fn rebuild(&self, parts: &[RebuildRequest]) -> Content {
        let (archive, mut content) = (&self.scene.archive, Content::new());
        archive.heal();
        for part in parts {
            let rebuilt = match archive.rebuild(part) {
                // An idle partition has no later entry.
                Err(RebuildError::Missing(MissingData::NotYet { .. })) => {
                    archive.rebuild(&RebuildRequest { until: RebuildLimit::End, ..part.clone() })
                }
                rebuilt => rebuilt,
            };
            let (_, items) = rebuilt.unwrap_or_else(|error| panic!("{part:?}: {error}"));
            for item in items.iter().filter(|item| is_item(&item.key)) {
                let Image::Value(value) = image(Some(&item.image)) else { unreachable!("it has an image") };
                content.insert(item.key.to_vec(), value);
            }
        }
        archive.store().set_faults(self.store_faults);
        content
    }

    /// Restores to the last moment and to random ones, and checks each result. Returns the number of gaps that the
    /// cluster lists; only a time in one of those may be rejected.
    pub fn restore(&mut self, count: usize) -> usize {
        self.set_store(StoreFaults::default());
        let (table, mut gaps) = (table_name(CLIENTS_TABLE), Vec::new());
        let present = CutTable { table: table.clone(), time: None };
        self.wait_for("a backup", |cluster| decode::<TableRestorePoint>(&cluster.call(&present)).is_ok());
        self.wait_for("the list of gaps", |cluster| {
            let listed = cluster.restorable(true).tables.pop().and_then(|table| table.gaps);
            listed.map(|listed| gaps = listed).is_some()
        });
        let moment_count = self.history.len();
        let indexes: Vec<_> = (1..count).map(|_| self.random.below(moment_count as u64) as usize).collect();
        for index in indexes.into_iter().chain([moment_count - 1]) {
            let time = self.history[index].time;
            if Gap::at(&gaps, time.0 / NS_PER_MS).is_some() {
                continue;
            }
            let point = self.read(&CutTable { table: table.clone(), time: Some(time) }, |reply| {
                decode::<TableRestorePoint>(reply).ok().map(TableRestorePoint::from)
            });
            let parts: Vec<_> = point
                .parts
                .iter()
                .map(|part| RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref()))
                .collect();
            assert_eq!(self.rebuild(&parts), self.history[index].content, "moment {index}");
        }
        assert_eq!(self.scene.world.watch.wrong(), None);
        gaps.len()
    }
}
