//! Faults and their lengths, drawn one at a time from those that the seed's swarm allows.

use crate::cluster::{CLIENTS_TABLE, Command, Core, CoreAddr, REPLICAS};
use crate::machine::Crash;
use crate::network::End;
use crate::swarm::Swarm;
use crate::world::World;
use evenkeel_host::memory::{DamageKind, Random};
use evenkeel_wire::message::NodeChange;
use std::rc::Rc;

/// Minimum age of a restored disk image. Peers learn the WAL position five times per second.
const COPY_AGE_NS: u64 = 500_000_000;

/// How long disks are slow before leaders are asked to hand over; about as long as a write takes
/// then.
const LATE_TRANSFER_NS: u64 = 50_000_000;

/// Minimum isolation from other zones, long enough for failover.
const STRANDED_NS: u64 = 1_500_000_000;

/// How long disks are slow when that begins, so that much is in progress.
const SLOW_FIRST_NS: u64 = 300_000_000;

/// How long after a hidden pause its machine still hears no other node.
const RECONNECT_NS: u64 = 800_000_000;

/// The table that comes and goes.
const OTHER_TABLE: u32 = CLIENTS_TABLE + 1;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Several nodes end at once, each for a while.
    Crash(Vec<(usize, Crash, u64)>),
    /// Nothing gets from one end to the other.
    Cut(End, End, u64),
    /// Nothing gets to a node or from it.
    Isolate(usize, u64),
    /// A node cannot send to other zones, and optionally not receive from them. Clients and its own zone are
    /// unaffected.
    Strand(usize, bool, u64),
    /// A node can send to other nodes but not receive.
    Deafen(usize, u64),
    /// A core does nothing.
    Stall(CoreAddr, u64),
    /// A machine stands still, and so does its clock.
    Pause(usize, u64),
    /// A disk is slow.
    SlowDisk(CoreAddr, u64),
    /// All disks are slow, and every leader transfers with many writes in flight.
    LateTransfers(u64),
    /// A disk completes nothing.
    StuckDisk(CoreAddr, u64),
    /// No file can be made on a disk.
    FullDisk(CoreAddr, u64),
    /// A clock changes its rate.
    Drift(usize),
    /// A wall clock is set.
    JumpWall(usize, i64),
    /// Every second client gets no response for a while; nodes crash some time later.
    Mute(u64, u64, Vec<(usize, Crash, u64)>),
    /// A bit of a log, or of a page file, changes.
    Rot(CoreAddr, bool),
    /// A frame of a log rots, and the node is down for a while.
    RottenFrame(CoreAddr, u64),
    /// This many pages of trees rot.
    RottenPages(CoreAddr, u64),
    /// The next append to a log, or the next write of a page, is lost or goes elsewhere.
    Damage(CoreAddr, bool, DamageKind),
    /// The next append to a log fails.
    FailedAppend(CoreAddr),
    /// A node and its disks are lost. Its later replacement may announce itself as such.
    Replace(usize, u64, bool),
    /// A core loses its drive, and its node is down for a while.
    LoseDrive(CoreAddr, u64),
    /// A node is down for a while, and returns with all its shards.
    AddShards(usize, u64),
    /// The disks of a node are copied, and put back after a while.
    Copy(usize, u64),
    /// All clients forget the routes that they know.
    DropCaches,
    /// These metadata servers end, and start with empty maps after a while.
    EndServers(Vec<CoreAddr>, u64),
    /// An operator command.
    Order(Command),
}

/// Draws the next fault; with `only_crashes`, a crash. `late` are orders that may come now.
pub fn draw<C: Core>(world: &mut World<C>, late: &[Command], only_crashes: bool) -> Fault {
    let (nodes, cores) = (world.shape.nodes, world.shape.cores);
    let incarnations: Vec<u32> = (0..nodes).map(|node| world.incarnation(node)).collect();
    let partitions = led(world);
    let partition = partitions[below(&mut world.fault_random, partitions.len())];
    let victim = world.disk_fault.map_or(below(&mut world.fault_random, nodes), |disk_fault| disk_fault.node);
    let may_damage = world.may_damage(victim);
    let servers = world.shape.servers();
    let (swarm, random) = (world.swarm.clone(), &mut world.fault_random);
    let node = below(random, nodes);
    let place = CoreAddr { node, core: below(random, cores) };
    let other = (node + 1 + below(random, nodes)) % (nodes + 1);
    let for_ns = swarm.fault_ns_min.max(5_000_000 << random.below(10));
    let link = [End::Node(node), if other == nodes { End::Clients } else { End::Node(other) }];
    let [from, to] = if random.once_in(2) { link } else { [link[1], link[0]] };
    let transfer = Command::Transfer { partition };
    let table = OTHER_TABLE;
    let table = if random.once_in(2) { Command::MakeTable { table } } else { Command::DeleteTable { table } };
    let change = if random.once_in(3) { NodeChange::KeepOn } else { NodeChange::Drain };
    let change = Command::ChangeNode { node, incarnation: incarnations[node], change };
    let late = late.get(below(random, late.len().max(1))).copied();
    let harmed = CoreAddr { node: victim, core: below(random, cores) };
    let log = random.once_in(2);
    let fallen = if random.once_in(2) { nodes } else { 0 };
    let fallen = (0..fallen).map(|node| (node, Crash::Kill, 1_000_000 << random.below(5))).collect();
    let mute = Fault::Mute(500_000_000 << random.below(4), 20_000_000 << random.below(4), fallen);
    let corrupt = Fault::RottenPages(harmed, 1 + random.below(4));
    let announces = !swarm.lost_nodes || random.once_in(2);
    // Only the first node and the last one of four are in the same zone.
    let stranded = if nodes > REPLICAS { node % 2 * (nodes - 1) } else { node };
    let servers = if log { servers.to_vec() } else { vec![servers[node % servers.len()]] };
    // First shards hold the catalogue and register their nodes, so they lose their drives more often.
    let lost = if log { CoreAddr { core: 0, ..harmed } } else { harmed };
    let kinds: [(bool, Fault); 30] = [
        (true, Fault::Crash(crashes(node, nodes, &swarm, random))),
        (swarm.cuts && from != to, Fault::Cut(from, to, for_ns)),
        (swarm.isolation, Fault::Isolate(node, for_ns)),
        (swarm.stalls, Fault::Stall(place, for_ns)),
        (swarm.slow_disks, Fault::SlowDisk(place, for_ns)),
        (swarm.stuck_disks, Fault::StuckDisk(place, for_ns)),
        (swarm.full_disks, Fault::FullDisk(place, for_ns)),
        (swarm.drift_ppm > 0, Fault::Drift(node)),
        (swarm.wall_jumps, Fault::JumpWall(node, random.bits().cast_signed() >> 24)),
        (swarm.mutes, mute),
        (swarm.transfers, Fault::Order(transfer)),
        (swarm.tables, Fault::Order(table)),
        (swarm.drains && C::OUTLIVES_A_DISK, Fault::Order(change)),
        (swarm.late_drops && late.is_some(), Fault::Order(late.unwrap_or(transfer))),
        (swarm.failed_appends && C::OUTLIVES_A_DISK, Fault::FailedAppend(place)),
        (swarm.corrupt_pages && may_damage, corrupt),
        (swarm.corrupt_frames && may_damage, Fault::RottenFrame(harmed, for_ns)),
        (swarm.rot && may_damage, Fault::Rot(harmed, log)),
        (swarm.lost_writes && may_damage, Fault::Damage(harmed, log, DamageKind::Lost)),
        (swarm.misdirected_writes && may_damage, Fault::Damage(harmed, log, DamageKind::Misdirected)),
        (swarm.emptied_disks && may_damage && random.once_in(2), Fault::Replace(victim, for_ns, announces)),
        (swarm.old_copies && may_damage, Fault::Copy(victim, COPY_AGE_NS + for_ns)),
        (swarm.pauses, Fault::Pause(node, for_ns)),
        (swarm.isolation, Fault::Deafen(node, for_ns)),
        (swarm.transfers && swarm.slow_disks, Fault::LateTransfers(LATE_TRANSFER_NS)),
        (swarm.metadata, Fault::DropCaches),
        (swarm.metadata, Fault::EndServers(servers, for_ns)),
        (swarm.isolation && swarm.features, Fault::Strand(stranded, log, STRANDED_NS + 4 * for_ns)),
        (swarm.lost_drives && may_damage, Fault::LoseDrive(lost, for_ns)),
        (swarm.added_shards, Fault::AddShards(node, for_ns)),
    ];
    let mut active: Vec<Fault> =
        kinds.into_iter().filter_map(|(active, fault)| active.then_some(fault)).collect();
    let chosen = if only_crashes { 0 } else { below(random, active.len()) };
    active.swap_remove(chosen)
}

fn below(random: &mut Random, end: usize) -> usize {
    usize::try_from(random.below(end as u64)).expect("it is below a usize")
}

fn crashes(node: usize, nodes: usize, swarm: &Swarm, random: &mut Random) -> Vec<(usize, Crash, u64)> {
    let count = if swarm.mass_crashes && random.once_in(3) { 1 + random.below(nodes as u64) } else { 1 };
    let victim = |step: u64| {
        let crash = if swarm.power_cuts && random.once_in(2) { Crash::PowerCut } else { Crash::Kill };
        let step = usize::try_from(step).expect("there are few nodes");
        ((node + step) % nodes, crash, swarm.down_ns_max.min(1_000_000 << random.below(12)))
    };
    (0..count).map(victim).collect()
}

pub fn inject<C: Core>(world: &mut World<C>, fault: Fault) {
    world.trace(|| format!("fault: {fault:?}"));
    world.seen.note(name(&fault));
    match fault {
        Fault::Crash(victims) => {
            for (node, crash, down_ns) in victims {
                world.crash(node, crash, down_ns);
            }
        }
        Fault::Cut(from, to, for_ns) => world.cut(from, to, for_ns),
        Fault::Isolate(node, for_ns) => {
            let others = (0..world.shape.nodes).filter(|other| *other != node).map(End::Node);
            for other in others.chain([End::Clients]) {
                world.cut(End::Node(node), other, for_ns);
                world.cut(other, End::Node(node), for_ns);
            }
        }
        Fault::Strand(node, hears, for_ns) => {
            let shape = Rc::clone(&world.shape);
            for place in shape.places() {
                world.degrade_disk(place, false, SLOW_FIRST_NS);
            }
            let is_elsewhere = |other: &usize| shape.zone(*other) != shape.zone(node);
            for other in (0..shape.nodes).filter(is_elsewhere) {
                world.cut(End::Node(node), End::Node(other), for_ns);
                if !hears {
                    world.cut(End::Node(other), End::Node(node), for_ns);
                }
            }
        }
        Fault::Deafen(node, for_ns) => {
            for other in (0..world.shape.nodes).filter(|other| *other != node) {
                world.cut(End::Node(other), End::Node(node), for_ns);
            }
        }
        Fault::Stall(place, for_ns) => world.stall(place, for_ns),
        Fault::Pause(node, for_ns) => {
            world.pause(node, for_ns);
            if world.shape.hides_pauses {
                // Otherwise the node would hear of its successors before it serves a client.
                for other in (0..world.shape.nodes).filter(|other| *other != node) {
                    world.cut(End::Node(other), End::Node(node), for_ns + RECONNECT_NS);
                }
            }
        }
        Fault::LateTransfers(after_ns) => {
            for place in world.shape.places() {
                world.degrade_disk(place, false, 4 * after_ns);
            }
            for partition in led(world) {
                world.order_after(after_ns, Command::Transfer { partition });
            }
        }
        Fault::SlowDisk(place, for_ns) => world.degrade_disk(place, false, for_ns),
        Fault::StuckDisk(place, for_ns) => world.degrade_disk(place, true, for_ns),
        Fault::FullDisk(place, for_ns) => world.fill_disk(place, for_ns),
        Fault::Drift(node) => world.drift(node),
        Fault::JumpWall(node, by_ns) => world.jump_wall(node, by_ns),
        Fault::Mute(for_ns, after_ns, victims) => world.mute(for_ns, after_ns, victims),
        Fault::Rot(place, log) => {
            if world.rot(place, log) && log && leads(world, place) {
                world.seen.note("rotten frame on a leader");
            }
        }
        Fault::RottenPages(place, count) => {
            let corrupt = (0..count).filter(|_| world.corrupt_page(place)).count();
            if corrupt > 0 && leads(world, place) {
                world.seen.note("rotten page on a leader");
            }
        }
        Fault::RottenFrame(place, down_ns) => world.corrupt_frame(place, down_ns),
        Fault::Damage(place, log, kind) => world.damage_next(place, log, kind),
        Fault::FailedAppend(place) => world.fail_append(place),
        Fault::Replace(node, down_ns, announces) => world.replace(node, down_ns, announces),
        Fault::LoseDrive(place, down_ns) => world.lose_drive(place, down_ns),
        Fault::AddShards(node, down_ns) => world.add_shards(node, down_ns),
        Fault::Copy(node, for_ns) => world.copy_disks(node, for_ns),
        Fault::DropCaches => world.cache_drops += 1,
        Fault::EndServers(servers, for_ns) => {
            for at in servers {
                world.order(Command::Serve { at, serves: false });
                world.order_after(for_ns, Command::Serve { at, serves: true });
            }
            if world.swarm.tables {
                // While it is being created, their maps are still empty.
                world.order_after(for_ns, Command::MakeTable { table: OTHER_TABLE });
            }
        }
        Fault::Order(order) => world.order(order),
    }
}

/// The partitions that may be handed over.
fn led<C: Core>(world: &World<C>) -> Vec<usize> {
    world.partitions().into_iter().chain(world.routes.hidden().iter().copied()).collect()
}

/// Whether a core answers the strong reads of some partition.
fn leads<C: Core>(world: &World<C>, place: CoreAddr) -> bool {
    world.core(place).is_some_and(|core| core.replicas().iter().any(|replica| replica.serves))
}

fn name(fault: &Fault) -> &'static str {
    match fault {
        Fault::Crash(victims) if victims.len() > 1 => "fault: several nodes crash",
        Fault::Crash(victims) if victims[0].1 == Crash::PowerCut => "fault: power cut",
        Fault::Crash(_) => "fault: killed process",
        Fault::Cut(..) => "fault: one-way cut",
        Fault::Isolate(..) => "fault: isolated node",
        Fault::Strand(..) => "fault: node cut off from other zones",
        Fault::Deafen(..) => "fault: deaf node",
        Fault::Stall(..) => "fault: stalled core",
        Fault::Pause(..) => "fault: paused machine",
        Fault::LateTransfers(..) => "fault: slow disks and transfers",
        Fault::SlowDisk(..) => "fault: slow disk",
        Fault::StuckDisk(..) => "fault: stuck disk",
        Fault::FullDisk(..) => "fault: full disk",
        Fault::Drift(_) => "fault: clock changes its rate",
        Fault::JumpWall(..) => "fault: wall clock is set",
        Fault::Mute(..) => "fault: clients that get no answers",
        Fault::RottenPages(..) => "fault: rotten pages",
        Fault::RottenFrame(..) => "fault: rotten frame",
        Fault::Rot(_, true) => "fault: rot in a log",
        Fault::Rot(_, false) => "fault: rot in a page file",
        Fault::Damage(_, true, DamageKind::Lost) => "fault: lost append",
        Fault::Damage(_, false, DamageKind::Lost) => "fault: lost write of a page",
        Fault::Damage(_, true, _) => "fault: misdirected append",
        Fault::Damage(_, false, _) => "fault: misdirected write of a page",
        Fault::FailedAppend(_) => "fault: failed append",
        Fault::Replace(..) => "fault: emptied disks",
        Fault::LoseDrive(..) => "fault: lost drive",
        Fault::AddShards(..) => "fault: added shards",
        Fault::Copy(..) => "fault: copied disks",
        Fault::DropCaches => "caches dropped",
        Fault::EndServers(servers, _) if servers.len() > 1 => "every metadata server down",
        Fault::EndServers(..) => "fault: metadata server down",
        Fault::Order(Command::MakeTable { .. }) => "order: make table",
        Fault::Order(Command::DeleteTable { .. }) => "order: delete table",
        Fault::Order(Command::ChangeNode { change: NodeChange::Drain, .. }) => "order: drain node",
        Fault::Order(Command::ChangeNode { .. }) => "order: keep node",
        Fault::Order(Command::Drop { .. }) => "order: late drop",
        Fault::Order(_) => "order: transfer",
    }
}
