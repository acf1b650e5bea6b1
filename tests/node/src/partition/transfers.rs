//! Snapshot transfers under writes, over a slow link and with a WAL that is much smaller than the data.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_partition::{Body, CoreConfig, WriteError, mutants};
use evenkeel_paxos::Message;
use evenkeel_storage::{EngineConfig, Operation};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const MILLISECOND: Duration = Duration::from_millis(1);
const ITEM_BYTES: u64 = 4000;
const ITEMS: u64 = 1000;
const DATA_BYTES: u64 = ITEMS * ITEM_BYTES;
const WAL_BYTES: u64 = 2 << 20;
const BACKLOG_BYTES: u64 = 1 << 20;
/// The link to the receiver carries 2 MB per second.
const LINK_NS_PER_BYTE: u64 = 500;

fn small(engine: &mut EngineConfig, core: &mut CoreConfig) {
    (engine.wal.segment_bytes, engine.wal.wal_bytes_max) = (WAL_BYTES / 8, WAL_BYTES);
    (engine.wal.frame_bytes, engine.wal.frame_bytes_max) = (32 << 10, 64 << 10);
    engine.memtable_bytes_max = 512 << 10;
    (core.piece_bytes, core.catch_up_bytes_max) = (16 << 10, BACKLOG_BYTES);
}

type MessageFilter = fn(&Body) -> bool;

/// The link between the receiver and the other replicas.
#[derive(Default)]
struct Link {
    /// Messages for which this returns true are lost.
    loses: Cell<Option<MessageFilter>>,
    busy_until_ns: Cell<u64>,
    received_bytes: Cell<u64>,
    requested: Cell<u64>,
    pieces_in_flight_max: Cell<u64>,
}

impl Link {
    fn carry(&self, body: &Body, now_ns: u64) -> Option<Duration> {
        if self.loses.get().is_some_and(|loses| loses(body)) {
            return None;
        }
        let size = |operation: &Operation| match operation {
            Operation::Put { key, image } => (key.len() + image.len()) as u64,
            Operation::Delete { key } => key.len() as u64,
        };
        let bytes = match body {
            Body::Piece(piece) => {
                let in_flight = (piece.number + 1).saturating_sub(self.requested.get());
                self.pieces_in_flight_max.update(|most| most.max(in_flight));
                piece.items.iter().map(size).sum()
            }
            Body::PieceRequest { number, .. } if !is_window_announcement(body) => {
                self.requested.set(*number);
                0
            }
            Body::Consensus { entries, .. } => {
                entries.iter().flat_map(|entry| &entry.operations).map(size).sum()
            }
            _ => 0,
        };
        if bytes == 0 {
            return Some(Duration::ZERO);
        }
        self.received_bytes.update(|sum| sum + bytes);
        self.busy_until_ns.update(|until_ns| until_ns.max(now_ns) + bytes * LINK_NS_PER_BYTE);
        Some(Duration::from_nanos(self.busy_until_ns.get() - now_ns))
    }
}

fn is_window_announcement(body: &Body) -> bool {
    matches!(body, Body::PieceRequest { base: Some(Slot(u64::MAX)), .. })
}

/// Clients that keep overwriting items.
#[derive(Default)]
struct Load {
    written_bytes: Cell<u64>,
    throttled: Cell<u64>,
    is_stopped: Cell<bool>,
}

/// A group in which one replica has missed all data.
struct Transfer {
    world: World,
    leader: usize,
    receiver: usize,
    link: Rc<Link>,
}

impl Transfer {
    fn new(seed: u64, mutants: &'static [Mutant]) -> Transfer {
        println!("seed={seed} mutants={mutants:?}");
        let mut world = World::tuned(seed, 64 << 10, None, small);
        world.schedule.instant_disks = true;
        world.runtime.set_mutants(mutants);
        let leader = world.leader();
        let (receiver, link) = ((leader + 1) % 3, Rc::new(Link::default()));
        world.crash(receiver);
        let mut transfer = Transfer { world, leader, receiver, link: link.clone() };
        let load = transfer.load(ID, 1, MILLISECOND);
        assert!(transfer.world.until(60 * SECOND, |_| load.written_bytes.get() >= DATA_BYTES));
        load.is_stopped.set(true);
        transfer.world.pass(2 * SECOND);
        let runtime = transfer.world.runtime.clone();
        transfer.world.network.shaper.replace(Some(Box::new(move |from, to, message| {
            let is_on_link = message.partition == ID && [from, to].contains(&receiver);
            if is_on_link { link.carry(&message.body, runtime.now_ns()) } else { Some(Duration::ZERO) }
        })));
        transfer.world.start(receiver);
        transfer
    }

    fn load(&self, id: PartitionId, clients: u64, pause: Duration) -> Rc<Load> {
        let load = Rc::new(Load::default());
        let replicas = (0..3).filter(|&core| self.world.is_up(core));
        let mut replicas = replicas.filter_map(|core| self.world.shard(core).serving(id, GENERATION));
        let leader = replicas.find(|replica| replica.tenure().is_some()).unwrap();
        for client in 0..clients {
            let (load, leader, runtime) = (load.clone(), leader.clone(), self.world.runtime.clone());
            self.world.runtime.spawn(async move {
                let (item, mut number) = (item(&"x".repeat(ITEM_BYTES as usize)), client);
                while !load.is_stopped.get() {
                    match leader.put(&[12, (number >> 8) as u8, number as u8], &item).await {
                        Ok(()) => {
                            load.written_bytes.update(|sum| sum + ITEM_BYTES);
                            number = (number + clients) % ITEMS;
                        }
                        Err(WriteError::Shortage(evenkeel_model::Shortage::CatchUp)) => {
                            load.throttled.update(|count| count + 1)
                        }
                        Err(error) => assert!(
                            matches!(error, WriteError::Refused(_) | WriteError::NotReady(_)),
                            "{error}"
                        ),
                    }
                    runtime.sleep(pause).await;
                }
            });
        }
        load
    }

    fn until_received(&mut self, bytes: u64) {
        assert!(self.world.until(30 * SECOND, |_| self.link.received_bytes.get() >= bytes));
    }

    /// Cuts the link in the middle of the transfer, until a write is rejected. The receiver does not count as stalled yet.
    fn pause_until_rejection(&mut self, load: &Load) {
        self.until_received(DATA_BYTES / 2);
        assert_eq!(load.throttled.get(), 0, "delays suffice while the receiver makes progress");
        self.link.loses.set(Some(|_| true));
        assert!(self.world.until(2 * SECOND, |_| load.throttled.get() > 0));
    }

    /// Runs until the receiver has caught up under the load, and checks the cost. Returns false if it starts over.
    fn finishes(&mut self, load: &Load) -> bool {
        let (leader, receiver) = (self.world.partition(self.leader), self.world.partition(self.receiver));
        let has_restarted = |world: &World| world.network.bases.borrow().len() > 1;
        let is_level = || receiver.applied().0 + 16 > leader.applied().0;
        assert!(self.world.until(60 * SECOND, |world| is_level() || has_restarted(world)));
        load.is_stopped.set(true);
        if has_restarted(&self.world) {
            return false;
        }
        self.world.pass(SECOND);
        self.world.settle(&[0, 1, 2]);
        let (received, written) = (self.link.received_bytes.get(), load.written_bytes.get());
        println!("received {received} for {DATA_BYTES} of data and {written} written");
        assert!(received * 10 <= (DATA_BYTES + written) * 12);
        !has_restarted(&self.world)
    }

    /// Size of the leader's pages that belong to no checkpoint.
    fn temporary_bytes(&self) -> u64 {
        let used = self.world.engine(self.leader).pages().used();
        used.unpublished_blocks * evenkeel_host::BLOCK_BYTES as u64
    }
}

/// A group whose backlog for a receiver is at its limit, and stays there for a second. Returns the leader's core too.
pub(super) fn with_full_backlog() -> (World, usize) {
    let mut transfer = Transfer::new(0, &[]);
    let load = transfer.load(ID, 500, 20 * MILLISECOND);
    transfer.pause_until_rejection(&load);
    load.is_stopped.set(true);
    (transfer.world, transfer.leader)
}

#[test]
fn a_transfer_finishes_under_writes_that_are_faster_than_its_link() {
    for seed in seeds(3) {
        let mut transfer = Transfer::new(seed, &[]);
        let load = transfer.load(ID, 8, 4 * MILLISECOND);
        transfer.until_received(DATA_BYTES * 9 / 10);
        assert!(transfer.temporary_bytes() > BACKLOG_BYTES, "the backlog is on disk");
        let third = transfer.world.partition(3 - transfer.leader - transfer.receiver).member();
        assert!(!transfer.world.partition(transfer.leader).pass_lead(third));
        assert!(transfer.finishes(&load));
        assert!(transfer.link.pieces_in_flight_max.get() >= 8);
        assert!(load.written_bytes.get() > DATA_BYTES / 2, "writes go on");
        assert_eq!(load.throttled.get(), 0, "delays suffice for a few clients");
        transfer.world.pass(10 * SECOND);
        assert_eq!(transfer.temporary_bytes(), 0);
    }
    let mut transfer = Transfer::new(0, &[mutants::WRITES_NOT_THROTTLED]);
    let load = transfer.load(ID, 8, 4 * MILLISECOND);
    assert!(!transfer.finishes(&load));
}

#[test]
fn writes_are_rejected_when_delays_do_not_suffice() {
    let mut transfer = Transfer::new(0, &[]);
    let load = transfer.load(ID, 500, 20 * MILLISECOND);
    transfer.pause_until_rejection(&load);
    transfer.link.loses.set(None);
    assert!(transfer.finishes(&load));
}

#[test]
fn a_transfer_finishes_while_another_partition_recycles_the_wal() {
    let finishes = |mutants| {
        let (mut transfer, other) = (Transfer::new(0, mutants), PartitionId(8));
        transfer.link.loses.set(Some(|_| true));
        (0..3).for_each(|core| transfer.world.create_of(other, core, descriptor(core).into()));
        transfer.world.pass(3 * SECOND);
        transfer.link.loses.set(None);
        let (load, noise) =
            (transfer.load(ID, 1, 20 * MILLISECOND), transfer.load(other, 4, 4 * MILLISECOND));
        let finishes = transfer.finishes(&load);
        assert!(noise.written_bytes.get() > 2 * WAL_BYTES);
        assert_eq!(noise.throttled.get(), 0);
        finishes
    };
    assert!(finishes(&[]));
    assert!(!finishes(&[mutants::BACKLOG_NOT_KEPT]));
}

#[test]
fn without_a_window_announcement_one_piece_is_in_flight_as_in_earlier_releases() {
    let mut transfer = Transfer::new(0, &[]);
    transfer.link.loses.set(Some(is_window_announcement));
    let load = transfer.load(ID, 8, 4 * MILLISECOND);
    assert!(transfer.finishes(&load));
    assert_eq!(transfer.link.pieces_in_flight_max.get(), 1);
}

#[test]
fn a_transfer_survives_an_outage_and_a_crash_after_the_install() {
    for seed in seeds(3) {
        let mut transfer = Transfer::new(seed, &[]);
        let load = transfer.load(ID, 1, 20 * MILLISECOND);
        transfer.until_received(DATA_BYTES / 2);
        transfer.link.loses.set(Some(|_| true));
        transfer.world.pass(8 * SECOND);
        transfer.link.loses.set(None);
        transfer.until_received(DATA_BYTES + BACKLOG_BYTES);
        let durable = transfer.world.partition(transfer.leader).progress().durable;
        let (_, acknowledged) = durable.into_iter().find(|(at, _)| *at == place(transfer.receiver)).unwrap();
        assert!(acknowledged.0 > ITEMS);
        transfer.world.crash(transfer.receiver);
        transfer.world.start(transfer.receiver);
        assert!(transfer.world.partition(transfer.receiver).report().end >= acknowledged);
        assert!(transfer.finishes(&load));
    }
}

#[test]
fn a_lost_report_of_the_install_starts_no_second_transfer() {
    let finishes = |mutants| {
        let mut transfer = Transfer::new(0, mutants);
        let load = transfer.load(ID, 1, 20 * MILLISECOND);
        transfer.until_received(DATA_BYTES / 2);
        let is_report = |body: &Body| matches!(body, Body::Consensus { message: Message::Behind { .. }, .. });
        transfer.link.loses.set(Some(is_report));
        transfer.world.pass(3 * SECOND);
        transfer.link.loses.set(None);
        transfer.finishes(&load)
    };
    assert!(finishes(&[]));
    assert!(!finishes(&[mutants::BEGIN_PAST_SNAPSHOT]));
}

#[test]
fn a_dead_or_stalled_receiver_stops_slowing_writes_and_its_backlog_is_dropped() {
    let writes_recover = |crashes, mutants| {
        let mut transfer = Transfer::new(0, mutants);
        let load = transfer.load(ID, 8, 4 * MILLISECOND);
        transfer.until_received(DATA_BYTES / 2);
        transfer.link.loses.set(Some(|_| true));
        if crashes {
            transfer.world.crash(transfer.receiver);
        }
        let goal = load.written_bytes.get() + 3 * BACKLOG_BYTES;
        let recovers = transfer.world.until(5 * SECOND, |_| load.written_bytes.get() > goal);
        load.is_stopped.set(true);
        transfer.world.pass(5 * SECOND);
        assert_eq!(transfer.temporary_bytes() == 0, recovers);
        recovers
    };
    assert!(writes_recover(true, &[]) && writes_recover(false, &[]));
    assert!(!writes_recover(false, &[mutants::STALLED_RECEIVER_THROTTLES]));
}
