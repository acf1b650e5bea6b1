//! True time, the queue of what happens next, and everything that happens to cores.
//!
//! A step takes the next event off the queue; events of the same nanosecond come in the order in which they
//! were queued. Events that concern clients and faults are handed to the caller.

mod damage;
mod images;
mod machines;

use crate::archives::Archive;
use crate::client::ClientEvent;
use crate::clock::Clock;
use crate::cluster::{Command, Core, CoreAddr, Outgoing, Shape};
use crate::coverage::Coverage;
use crate::disk_damage::{CorruptPage, DiskDamage};
use crate::machine::{Crash, Slot};
use crate::network::{Delivery, End, Network};
use crate::routes::Routes;
use crate::swarm::{RouteUpdates, Swarm};
use crate::watch::PromiseChecker;
use evenkeel_host::Mutant;
use evenkeel_host::memory::{MemoryDisk, Random};
use evenkeel_wire::{Frame, Kind};
pub use images::ClusterImage;
use machines::Machine;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// How long a lease lasts on a slow clock.
const LEASE_NS_MAX: u64 = 1_050_000_000;
/// A node whose disks were emptied takes part under its old identity.
pub const IDENTITY_REUSED: Mutant = Mutant("cluster: a node with emptied disks takes part as the one it was");

/// A queued event.
#[derive(Clone, Debug)]
enum Event<M> {
    Message {
        from: CoreAddr,
        to: CoreAddr,
        message: M,
    },
    Call {
        to: CoreAddr,
        client: u64,
        request: Frame,
    },
    /// An operation of a core's disk is done.
    Done {
        to: CoreAddr,
        boot: u32,
        operation: u64,
    },
    /// An event buffered by a stalled core, and lost if it crashes.
    Held {
        to: CoreAddr,
        boot: u32,
        event: Box<Event<M>>,
    },
    /// A timer of a core is due, or its stall ends.
    Wake {
        to: CoreAddr,
    },
    Order {
        to: CoreAddr,
        order: Command,
    },
    Restart {
        node: usize,
    },
    Crash {
        node: usize,
        crash: Crash,
        down_ns: u64,
    },
    RepairLink {
        from: End,
        to: End,
    },
    Room {
        of: CoreAddr,
    },
    PutBack {
        node: usize,
    },
    Outer(Occurrence),
}

/// An event that a step leaves to the caller.
#[derive(Clone, Debug)]
pub enum Occurrence {
    /// The clients have something to do.
    Client(ClientEvent),
    /// It is time for a fault.
    Fault,
    /// The operator looks at the cluster.
    Operator,
    /// Something happened inside.
    Inside,
}

/// A cluster with everything around it.
pub struct World<C: Core> {
    pub shape: Rc<Shape>,
    /// The partitions of the clients' table, as the operator saw them last.
    pub routes: Routes,
    /// The enabled faults.
    pub swarm: Swarm,
    /// The random source of everything except faults.
    pub random: Random,
    /// The random source of faults, so that leaving one out does not change the others.
    pub fault_random: Random,
    /// What happened.
    pub seen: Coverage,
    /// What members have promised.
    pub watch: PromiseChecker,
    /// Where all cores send their logs, if archives are kept.
    pub archive: Option<Archive>,
    /// How often all caches of clients were dropped.
    pub cache_drops: u64,
    /// The route updates that metadata servers receive, even after healing.
    updates: RouteUpdates,
    /// Until when every second client gets no response.
    muted_until: u64,
    /// The node whose disk is damaged.
    pub disk_fault: Option<DiskDamage>,
    corrupt: Vec<CorruptPage>,
    /// How often pages have rotted.
    rots: u64,
    pub network: Network,
    /// Crashes of nodes so far.
    pub crashes: u64,
    slots: Vec<Slot<C>>,
    machines: Vec<Machine>,
    queue: BTreeMap<(u64, u64), Box<Event<C::Message>>>,
    queued: u64,
    now_ns: u64,
    digest: u64,
    pub(crate) mutants: &'static [Mutant],
    tracing: bool,
}

impl<C: Core> World<C> {
    /// Starts a new cluster with these mutants.
    pub fn new(
        shape: Shape,
        archive: Option<Archive>,
        swarm: Swarm,
        mut random: Random,
        mutants: &'static [Mutant],
        tracing: bool,
    ) -> World<C> {
        let (seen, watch) = (Coverage::default(), PromiseChecker::default());
        let machine = |_| Machine {
            clock: Clock::new(0, 0, 0),
            wall_ahead_ns: 0,
            up: false,
            incarnation: 0,
            shards: if swarm.added_shards { 1 } else { u16::try_from(shape.cores).expect("few cores") },
            announces: false,
            has_corrupt_frames: false,
        };
        let mut world = World {
            slots: shape.places().map(|place| Slot::new(place, &seen, &watch)).collect(),
            machines: (0..shape.nodes).map(machine).collect(),
            shape: Rc::new(shape),
            routes: Routes::default(),
            cache_drops: 0,
            updates: swarm.updates,
            swarm,
            fault_random: Random(random.bits()),
            random,
            seen,
            watch,
            archive,
            muted_until: 0,
            disk_fault: None,
            corrupt: Vec::new(),
            rots: 0,
            network: Network::default(),
            crashes: 0,
            queue: BTreeMap::new(),
            queued: 0,
            now_ns: 0,
            digest: 0,
            mutants,
            tracing,
        };
        for node in 0..world.shape.nodes {
            let fast_ppm = world.draw_drift();
            world.machines[node].clock = Clock::new(0, 1 + world.random.below(1_000_000_000), fast_ppm);
            world.restart(node);
        }
        world
    }

    /// True time, in nanoseconds.
    pub fn now_ns(&self) -> u64 {
        self.now_ns
    }

    /// A number that differs if anything happened differently or at another time.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Prints what happens now, if tracing is on.
    pub fn trace(&self, what: impl FnOnce() -> String) {
        if self.tracing {
            println!("{:>14.6} ms  {}", self.now_ns as f64 / 1e6, what());
        }
    }

    /// Hands `occurrence` to the caller after this many nanoseconds.
    pub fn after(&mut self, delay_ns: u64, occurrence: Occurrence) {
        self.queue(delay_ns, Event::Outer(occurrence));
    }

    /// Sends a client's request to a core.
    pub fn call(&mut self, client: u64, to: CoreAddr, request: Frame) {
        self.trace(|| format!("client {client} → {to}: {}", describe(&request)));
        let fate = self.network.send(End::Clients, End::Node(to.node), &self.swarm, &mut self.random);
        self.post(fate, Event::Call { to, client, request });
    }

    /// How far a node's wall clock is ahead of true time.
    pub(crate) fn wall_error_ns(&self, node: usize) -> i64 {
        let Machine { clock, wall_ahead_ns, .. } = &self.machines[node];
        clock.local_ns(self.now_ns).cast_signed() + wall_ahead_ns - self.now_ns.cast_signed()
    }

    /// When the next event is due.
    pub(crate) fn next_ns(&self) -> Option<u64> {
        self.queue.first_key_value().map(|((at_ns, _), _)| *at_ns)
    }

    /// Advances true time, at most to the next event. This keeps several worlds in step.
    pub(crate) fn advance_to(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
    }

    /// Loses all messages between cores that are in flight.
    pub(crate) fn drop_messages(&mut self) {
        self.queue.retain(|_, event| !matches!(**event, Event::Message { .. }));
    }

    /// Calls a core and runs its tasks, unless it is down or stalled.
    pub(crate) fn visit(&mut self, place: CoreAddr, what: impl FnOnce(&C)) {
        self.wake(place, Event::Wake { to: place }, what);
    }

    /// Lets the next event happen.
    pub fn step(&mut self) -> Option<Occurrence> {
        let ((at_ns, number), event) = self.queue.pop_first()?;
        self.now_ns = at_ns;
        self.digest =
            (self.digest ^ at_ns ^ number << 32).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(23);
        match *event {
            Event::Message { from, to, message } => {
                self.wake(to, Event::Message { from, to, message: message.clone() }, |core| {
                    core.receive(from, message);
                });
            }
            Event::Call { to, client, request } => {
                let again = Event::Call { to, client, request: request.clone() };
                self.wake(to, again, |core| core.serve(client, request));
            }
            Event::Held { to, boot, event } => {
                if self.slot_mut(to).boot == boot {
                    self.queue(0, *event);
                }
            }
            Event::Wake { to } => {
                let slot = self.slot_mut(to);
                slot.wake_at = slot.wake_at.filter(|&wake_at| wake_at > at_ns);
                self.wake(to, Event::Wake { to }, |_| {});
            }
            Event::Done { to, boot, operation } => {
                let slot = self.slot_mut(to);
                if slot.boot == boot && slot.core.is_some() {
                    slot.disk.complete_operation(operation);
                    self.wake(to, Event::Wake { to }, |_| {});
                }
            }
            Event::Order { to, order } => {
                self.wake(to, Event::Order { to, order }, |core| core.execute(order))
            }
            Event::Restart { node } => self.restart(node),
            Event::Crash { node, crash, down_ns } => self.crash(node, crash, down_ns),
            Event::RepairLink { from, to } => self.network.repair(from, to),
            Event::Room { of } => self.slot_mut(of).disk.set_full(false),
            Event::PutBack { node } => self.roll_back(node),
            Event::Outer(occurrence) => return Some(occurrence),
        }
        Some(Occurrence::Inside)
    }

    /// The core in a place, if it lives.
    pub fn core(&self, place: CoreAddr) -> Option<&C> {
        self.slots[self.index(place)].core.as_ref()
    }

    /// The disk of a core as it would be if power were lost now.
    pub(crate) fn durable_disk(&self, place: CoreAddr) -> MemoryDisk {
        self.slots[self.index(place)].disk.cut_power(|_, _, _| false)
    }

    pub(crate) fn mutant_enabled(&self, mutant: Mutant) -> bool {
        self.mutants.contains(&mutant)
    }

    /// Cuts one direction of a link for a while.
    pub fn cut(&mut self, from: End, to: End, for_ns: u64) {
        self.network.cut(from, to);
        self.queue(for_ns, Event::RepairLink { from, to });
    }

    /// The catalogue, which is partition 0, and the partitions of the clients' table.
    pub fn partitions(&self) -> BTreeSet<usize> {
        let mut partitions = self.routes.partitions().clone();
        partitions.insert(0);
        partitions
    }

    /// Ends all metadata servers, or starts them anew.
    pub fn serve_metadata(&mut self, serves: bool) {
        for at in self.shape.servers() {
            self.order(Command::Serve { at, serves });
        }
    }

    /// Broadcasts a command.
    pub fn order(&mut self, order: Command) {
        self.order_after(0, order);
    }

    /// Broadcasts a command after a delay.
    pub fn order_after(&mut self, delay_ns: u64, order: Command) {
        for to in self.shape.places() {
            self.queue(delay_ns, Event::Order { to, order });
        }
    }

    /// Ends every fault, and starts what is down.
    pub fn heal(&mut self) {
        self.swarm = Swarm::calm();
        self.archive.iter().for_each(Archive::heal);
        self.network.heal();
        self.muted_until = 0;
        self.queue.retain(|_, event| !matches!(**event, Event::Crash { .. }));
        for node in 0..self.shape.nodes {
            self.add_shards(node, 0);
            self.machines[node].clock.resume(self.now_ns);
            self.restart(node);
        }
        for index in 0..self.slots.len() {
            let now_ns = self.now_ns;
            let slot = &mut self.slots[index];
            slot.slow_until = 0;
            slot.stuck_until = 0;
            slot.read_interval_ns = 0;
            slot.added_latency_ns = 0;
            slot.disk.set_full(false);
            if slot.stalled_until > now_ns {
                slot.stalled_until = if self.shape.hides_pauses { now_ns } else { 0 };
                let to = slot.place;
                self.queue(0, Event::Wake { to });
            }
        }
    }

    /// Every core that lives and is not stalled, at this moment of its own clock.
    ///
    /// After a hidden pause a core is left out until its leases have run out, because the checkers take a lease for
    /// leadership. The clients' history shows whether it has relied on one.
    pub fn cores(&self) -> impl Iterator<Item = (CoreAddr, &C)> {
        let is_observed = |slot: &&Slot<C>| {
            let may_be_wrong = self.shape.hides_pauses && slot.stalled_until > 0;
            slot.stalled_until + if may_be_wrong { LEASE_NS_MAX } else { 0 } <= self.now_ns
        };
        self.slots.iter().filter(is_observed).filter_map(|slot| {
            slot.runtime.advance_to(self.machines[slot.place.node].clock.local_ns(self.now_ns));
            slot.core.as_ref().map(|core| (slot.place, core))
        })
    }

    /// Lets a core do `what` now. If it is stalled, queues `again` for the end of its stall, unless it dies before
    /// that; if it is dead, does nothing.
    fn wake(&mut self, place: CoreAddr, again: Event<C::Message>, what: impl FnOnce(&C)) {
        let (index, now_ns) = (self.index(place), self.now_ns);
        let slot = &self.slots[index];
        let Some(core) = &slot.core else { return };
        if slot.stalled_until > now_ns {
            let (delay_ns, boot) = (slot.stalled_until - now_ns, slot.boot);
            if !matches!(again, Event::Wake { .. }) {
                self.queue(delay_ns, Event::Held { to: place, boot, event: Box::new(again) });
            }
            return;
        }
        slot.runtime.advance_to(self.machines[place.node].clock.local_ns(now_ns));
        if let Event::Message { from, message, .. } = &again {
            self.trace(|| format!("{from} → {place}: {}", C::describe(message)));
        }
        what(core);
        self.run_core(index);
    }

    /// Runs a core's ready tasks, and schedules its messages and disk I/O.
    fn run_core(&mut self, index: usize) {
        let slot = &mut self.slots[index];
        slot.runtime.run_ready();
        let (place, boot) = (slot.place, slot.boot);
        let outgoing = slot.outbox.take();
        let is_splitting = slot.core.as_ref().is_some_and(|core| core.end_turn(&outgoing));
        let operations = slot.operations(self.now_ns, &mut self.random);
        if is_splitting {
            self.interrupt_split(place.node);
        }
        for (operation, delay_ns) in operations {
            self.queue(delay_ns, Event::Done { to: place, boot, operation });
        }
        for outgoing in outgoing {
            self.carry(place, outgoing);
        }
        // The cores of a node also wake each other through shared memory.
        for sibling in self.slots_of(place.node).filter(|&sibling| sibling != index) {
            if self.slots[sibling].runtime.has_ready() {
                self.queue(0, Event::Wake { to: self.slots[sibling].place });
            }
        }
        self.set_alarm(index);
    }

    fn carry(&mut self, from: CoreAddr, outgoing: Outgoing<C::Message>) {
        let node = End::Node(from.node);
        match outgoing {
            Outgoing::Message { to, message } => {
                let mut fate = self.network.send(node, End::Node(to.node), &self.swarm, &mut self.random);
                if let Some(lost) = self.network.retransmit(from.node, to.node, &mut fate, &mut self.random) {
                    self.slot_mut(from).outbox.count_packets(to, lost);
                }
                let path = self.shape.round_trip(from.node, to.node).unwrap_or_default() / 2;
                self.post(fate.later(path.as_nanos() as u64), Event::Message { from, to, message });
            }
            Outgoing::Answer { client, .. } if client % 2 == 1 && self.now_ns < self.muted_until => {
                self.seen.note("answer lost");
            }
            Outgoing::Answer { client, reply } => {
                self.trace(|| format!("{from} → client {client}: {}", describe(&reply)));
                let fate = self.network.send(node, End::Clients, &self.swarm, &mut self.random);
                self.post(fate, Event::Outer(Occurrence::Client(ClientEvent::Reply(client, reply))));
            }
        }
    }

    fn post(&mut self, fate: Delivery, event: Event<C::Message>) {
        match fate {
            Delivery::Lost => self.seen.note("message lost"),
            Delivery::Arrives(delay_ns) => self.queue(delay_ns, event),
            Delivery::Twice(first_ns, second_ns) => {
                self.seen.note("message twice");
                self.queue(first_ns, event.clone());
                self.queue(second_ns, event);
            }
        }
    }

    /// Queues the wake-up for a core's next timer, unless one is queued that comes as early.
    fn set_alarm(&mut self, index: usize) {
        let slot = &self.slots[index];
        let Some(local_ns) = slot.runtime.next_timer_ns().filter(|_| slot.core.is_some()) else { return };
        let to = slot.place;
        let at_ns = self.machines[to.node].clock.true_ns(local_ns).max(self.now_ns);
        if slot.wake_at.is_none_or(|wake_at| at_ns < wake_at) {
            self.slots[index].wake_at = Some(at_ns);
            self.queue(at_ns - self.now_ns, Event::Wake { to });
        }
    }

    fn queue(&mut self, delay_ns: u64, event: Event<C::Message>) {
        self.queued += 1;
        self.queue.insert((self.now_ns + delay_ns, self.queued), Box::new(event));
    }

    fn index(&self, place: CoreAddr) -> usize {
        place.node * self.shape.cores + place.core
    }

    pub(crate) fn slot_mut(&mut self, place: CoreAddr) -> &mut Slot<C> {
        let index = self.index(place);
        &mut self.slots[index]
    }

    fn slots_of(&self, node: usize) -> std::ops::Range<usize> {
        node * self.shape.cores..node * self.shape.cores + usize::from(self.machines[node].shards)
    }
}

/// A client's request or its reply, for the trace.
fn describe(frame: &Frame) -> String {
    let reason = evenkeel_caller::refusal(frame).unwrap_or_default().1;
    let kind = Kind::from_number(frame.header.kind).expect("all cores run this version");
    format!("{kind:?} {:04x} {reason}", frame.header.request_id as u16)
}
