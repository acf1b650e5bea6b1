//! Every shortage with every kind of write, through a core's service.

use super::flow_control::{lead, report_room};
use super::log_replicas::with_full_log_replica;
use super::transfers::with_full_backlog;
use super::world::{Front, GENERATION, ID, Tuning, World, descriptor, item, number, place, shortage};
use crate::harness::SECOND;
use evenkeel_expression::{Action, Path, Update};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{PartitionSettings, Throughput};
use evenkeel_model::{PartitionId, Shortage};
use evenkeel_partition::{CoreMessage, WriteClass};
use evenkeel_storage::{DiskReport, Fullness};
use evenkeel_wire::kinds::{Class, ItemKind};
use evenkeel_wire::message::{
    self as wire, ActionKind, Attempt, RequestName, TransactAction, WriteOptions, WriteToken,
};
use evenkeel_wire::node_times::NodeTimes;
use evenkeel_wire::{Frame, Kind, Refusal};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot::Receiver;

/// A write waits for half of this.
const TIMEOUT: Duration = Duration::from_millis(400);
const MILLISECOND: Duration = Duration::from_millis(1);
const ITEM_BYTES: usize = 4000;
/// More than a table's allowance.
const WRITES: u16 = 60;

/// A group whose leader has a shortage.
struct Scene {
    world: World,
    leader: usize,
    front: Rc<Front>,
    /// Whether no WAL write completes.
    is_frozen: bool,
}

impl Scene {
    fn of(shortage: Shortage) -> Scene {
        let mut scene = match shortage {
            Shortage::WalQueue => Scene::tuned(|engine, _| {
                engine.wal.frames_queued_max = 2;
                engine.wal.frame_bytes = 8 << 10;
            }),
            Shortage::WalSpace => Scene::tuned(|engine, _| {
                (engine.wal.segment_bytes, engine.wal.wal_bytes_max) = (256 << 10, 4 << 20);
                (engine.wal.frame_bytes, engine.wal.frame_bytes_max) = (32 << 10, 64 << 10);
            }),
            Shortage::Flush | Shortage::Quorum => {
                Scene::tuned(|engine, _| engine.memtable_bytes_max = 1 << 20)
            }
            Shortage::CatchUp => Scene::new(with_full_backlog()),
            Shortage::LogReplica => Scene::new(with_full_log_replica()),
            Shortage::FollowerMemory
            | Shortage::FollowerDisk
            | Shortage::Link
            | Shortage::Membership
            | Shortage::Cpu => Scene::tuned(|_, _| ()),
        };
        match shortage {
            Shortage::WalQueue | Shortage::Quorum => {
                scene.is_frozen = true;
                scene.fill_until(shortage);
            }
            Shortage::WalSpace | Shortage::Flush => {
                scene.world.engine(0).stop_checkpoints();
                scene.fill_until(shortage);
            }
            Shortage::FollowerMemory => report_room(&scene.world, Some(0)),
            Shortage::FollowerDisk => {
                scene.is_frozen = true;
                (0..8).for_each(|number| scene.put_directly(number));
                scene.pass(MILLISECOND);
                let report = DiskReport { fullness: Fullness::HasSpace, available_bytes: Some(20_000) };
                (1..3).for_each(|core| {
                    scene.world.shard(0).receive(place(core), CoreMessage::DiskSpace(report))
                });
            }
            Shortage::Link => scene.world.network.backlog.set(SECOND),
            Shortage::Membership => {
                scene.is_frozen = true;
                let partition = scene.world.partition(0);
                scene.world.runtime.spawn(async move { drop(partition.membership().reserve_number().await) });
                scene.pass(MILLISECOND);
            }
            Shortage::Cpu => scene.saturate_followers(),
            Shortage::CatchUp | Shortage::LogReplica => {}
        }
        scene
    }

    fn tuned(tuning: Tuning) -> Scene {
        let mut world = World::tuned(1, 1 << 20, None, tuning);
        world.schedule.instant_disks = true;
        lead(&mut world, ID, 0);
        world.pass(SECOND);
        Scene::new((world, 0))
    }

    fn new((world, leader): (World, usize)) -> Scene {
        Scene { front: Front::start(&world, leader), world, leader, is_frozen: false }
    }

    fn pass(&mut self, duration: Duration) {
        let runtime = self.world.runtime.clone();
        let end_ns = runtime.now_ns() + duration.as_nanos() as u64;
        // The clock stops at the end only if a timer is due then.
        runtime.spawn({
            let runtime = runtime.clone();
            async move { runtime.sleep(duration).await }
        });
        if !self.is_frozen {
            return self.world.pass(duration);
        }
        runtime.run_ready();
        while runtime.now_ns() < end_ns {
            runtime.next_timer();
            runtime.run_ready();
        }
    }

    fn put_directly(&self, number: u16) {
        let partition = self.world.partition(self.leader);
        let key = [&[12][..], &number.to_be_bytes()].concat();
        self.world
            .runtime
            .spawn(async move { drop(partition.put(&key, &item(&"x".repeat(ITEM_BYTES))).await) });
    }

    /// Writes until even a light write has to wait.
    fn fill_until(&mut self, wanted: Shortage) {
        let partition = self.world.partition(self.leader);
        for number in 0..5000 {
            if shortage(&partition, &self.world.runtime, WriteClass::Light, ITEM_BYTES) == Some(wanted) {
                return;
            }
            self.put_directly(number);
            self.pass(MILLISECOND / 2);
        }
        panic!("there is no shortage of {wanted}");
    }

    /// The followers report saturated CPUs, and a large write spends the partition's small allocation.
    fn saturate_followers(&mut self) {
        let throughput = Some(Throughput { read_units: 1, write_units: 1 });
        let settings = PartitionSettings { version: 1, throughput, ..PartitionSettings::default() };
        let partition = self.world.partition(self.leader);
        self.world.run(SECOND, async move { partition.renew_settings(settings).await }).unwrap().unwrap();
        self.front.report_overload(&mut self.world, self.leader, (1..3).map(place).collect());
        let item = &item(&"x".repeat(400_000));
        let options = WriteOptions::default();
        self.front
            .send(&wire::Put { partition: ID, generation: GENERATION, options, key: &[12], item }, TIMEOUT);
        self.pass(10 * MILLISECOND);
    }

    /// Sends a write of its own key. `None` for a kind that does not pass the gate.
    fn send(&self, kind: ItemKind, index: u16) -> Option<Receiver<Frame>> {
        let (partition, generation, options) = (ID, GENERATION, WriteOptions::default());
        let key = &[&[11][..], &index.to_be_bytes()].concat()[..];
        let item = &item(&"x".repeat(ITEM_BYTES))[..];
        let response = match kind {
            ItemKind::Put => {
                self.front.send(&wire::Put { partition, generation, options, key, item }, TIMEOUT)
            }
            ItemKind::Delete => {
                self.front.send(&wire::Delete { partition, generation, options, key }, TIMEOUT)
            }
            ItemKind::Update => {
                let actions = vec![Action::Add(Path::attribute("count"), number(1))];
                let program = &Update { operands: Vec::new(), actions }.encode();
                self.front.send(
                    &wire::Update { partition, generation, options, key, key_item: item, program },
                    TIMEOUT,
                )
            }
            ItemKind::Prepare => {
                let action = TransactAction {
                    kind: ActionKind::Put,
                    return_old_on_failure: false,
                    key,
                    item: Some(item),
                    program: None,
                    condition: None,
                };
                let transaction = u128::from(index) + 1;
                let prepare = wire::Prepare {
                    partition,
                    generation,
                    transaction,
                    time: self.world.runtime.wall_ns(),
                    is_alone: false,
                    request: RequestName { token: transaction, hash: 1 },
                    has_first: false,
                    actions: vec![action],
                };
                self.front.send(&prepare, TIMEOUT)
            }
            // It completes a write that has passed.
            ItemKind::Finish => return None,
            ItemKind::Get
            | ItemKind::Range
            | ItemKind::RangeOfIndex
            | ItemKind::SearchVectors
            | ItemKind::GetTogether => {
                return None;
            }
        };
        Some(response)
    }
}

/// Whether a shortage rejects some writes of a kind. `None` if that depends on the room that the engine has left.
fn rejects(shortage: Shortage, kind: ItemKind) -> Option<bool> {
    match (shortage, kind) {
        (_, ItemKind::Put | ItemKind::Update) => Some(true),
        (Shortage::Cpu, _) | (Shortage::WalSpace, ItemKind::Delete) => Some(true),
        (Shortage::WalQueue | Shortage::CatchUp | Shortage::LogReplica | Shortage::Membership, _) => {
            Some(true)
        }
        (Shortage::Link | Shortage::FollowerDisk, ItemKind::Prepare) => Some(true),
        (Shortage::WalSpace | Shortage::Flush | Shortage::Quorum, ItemKind::Prepare) => None,
        _ => Some(false),
    }
}

fn check(shortage: Shortage, kind: ItemKind) {
    let mut scene = Scene::of(shortage);
    let partition = scene.world.partition(scene.leader);
    let before = (partition.report().end, scene.front.delayed(shortage));
    let mut waiting: Vec<_> = (0..WRITES).filter_map(|index| scene.send(kind, index)).collect();
    scene.pass(TIMEOUT / 2 + 2 * MILLISECOND);
    let mut rejected = 0;
    waiting.retain_mut(|response| {
        let Ok(response) = response.try_recv() else { return true };
        if let Ok(refusal) = Refusal::read(&response) {
            let named = format!("shortage {shortage}: ");
            assert!(refusal.message.starts_with(&named), "{shortage}, {kind:?}: {}", refusal.message);
            let times = NodeTimes::from_bits(response.header.timeout_us);
            assert!(
                times.pacing_ns == 0 || times.shortage == Some(shortage),
                "{shortage}, {kind:?}: {times:?}"
            );
            rejected += 1;
        }
        false
    });
    let proposed = partition.report().end.0 - before.0.0;
    println!("{shortage}, {kind:?}: {rejected} rejected, {proposed} proposed");
    assert!(rejected + proposed >= WRITES.into(), "{shortage}, {kind:?}: some wait beyond their deadline");
    assert!(rejects(shortage, kind).is_none_or(|rejects| rejects == (rejected > 0)), "{shortage}, {kind:?}");
    // A full log replica rejects at once.
    if kind == ItemKind::Put && shortage != Shortage::LogReplica {
        assert!(scene.front.delayed(shortage) >= before.1 + rejected, "{shortage} is not counted");
    }
    scene.world.pass(SECOND);
    for mut response in waiting {
        let response = response.try_recv().unwrap_or_else(|_| panic!("{shortage}, {kind:?}: no response"));
        assert!(Refusal::read(&response).is_err(), "{shortage}, {kind:?}: {:?}", Refusal::read(&response));
    }
}

#[test]
fn every_write_ends_by_its_deadline_and_names_its_shortage() {
    let idle = Scene::tuned(|_, _| ());
    let classes = (0..=u16::MAX).filter_map(|number| Kind::from_number(number)?.class());
    let kinds = classes.filter_map(|class| if let Class::Item(kind) = class { Some(kind) } else { None });
    let kinds: Vec<_> = kinds.filter(|&kind| idle.send(kind, 0).is_some()).collect();
    assert_eq!(kinds.len(), 4);
    for shortage in Shortage::ALL {
        kinds.iter().for_each(|&kind| check(shortage, kind));
    }
}

#[test]
fn the_manual_explains_every_shortage() {
    let manual = include_str!("../../../../docs/health.md");
    for shortage in Shortage::ALL {
        assert!(manual.contains(&format!("| `{shortage}` | {} |", shortage.description())), "{shortage}");
    }
}

#[test]
fn a_shortage_delays_neither_an_applied_write_nor_another_partition() {
    let mut scene = Scene::tuned(|_, _| ());
    let other = PartitionId(8);
    (0..3).for_each(|core| scene.world.create_of(other, core, descriptor(core).into()));
    lead(&mut scene.world, other, 0);
    let (front, item) = (scene.front.clone(), item(&"x".repeat(ITEM_BYTES)));
    let put = |partition, attempt| {
        let options = WriteOptions { attempt, ..WriteOptions::default() };
        front
            .send(&wire::Put { partition, generation: GENERATION, options, key: &[13], item: &item }, TIMEOUT)
    };
    let token = WriteToken { session: 1, sequence: 1, lowest: 0 };
    put(ID, Attempt::First(token));
    scene.pass(5 * MILLISECOND);

    report_room(&scene.world, Some(0));
    let mut blocked: Vec<_> = (0..WRITES).map(|_| put(ID, Attempt::Unnamed)).collect();
    scene.pass(MILLISECOND);
    let others = [put(ID, Attempt::Again(token)), put(other, Attempt::Unnamed)];
    scene.pass(5 * MILLISECOND);
    for mut response in others {
        assert_eq!(response.try_recv().unwrap().header.kind, Kind::Written as u16);
    }
    blocked.retain_mut(|response| response.try_recv().is_err());
    assert!(blocked.len() > 20);

    let accepts = scene.world.network.accepts.get();
    report_room(&scene.world, None);
    scene.pass(5 * MILLISECOND);
    let messages = (scene.world.network.accepts.get() - accepts) / 2;
    assert!(2 * messages <= blocked.len() as u64, "{messages} messages for {} writes", blocked.len());
    for mut response in blocked {
        assert_eq!(response.try_recv().unwrap().header.kind, Kind::Written as u16);
    }
}
