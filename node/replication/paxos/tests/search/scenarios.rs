//! Small worlds for the breadth-first search; each examines one question.

use crate::bfs::{Bounds, bootstrapped, fresh, led, script};
use crate::world::{Move, World};
use evenkeel_paxos::{MemberKind, Mutation};

/// All scenarios, with at most one mutant enabled.
pub fn all(trap: Option<Mutation>) -> Vec<(&'static str, World, Bounds)> {
    vec![
        ("rival candidates", rivals(trap).0, rivals(trap).1),
        ("a leader that crashes", crash(trap).0, crash(trap).1),
        ("a candidate that crashes", ballot_reuse(trap).0, ballot_reuse(trap).1),
        ("a swap", swap(trap).0, swap(trap).1),
        ("a swap and a rival", swap_rival(trap).0, swap_rival(trap).1),
        ("numbers for new members", numbers(trap).0, numbers(trap).1),
        ("growth", growth(trap).0, growth(trap).1),
        ("the end of a log", ending(trap).0, ending(trap).1),
        ("leases", leases(trap).0, leases(trap).1),
        ("a lease and clocks", clocks(trap).0, clocks(trap).1),
    ]
}

/// A leader and a candidate, and a follower that crashes between them.
pub fn rivals(trap: Option<Mutation>) -> (World, Bounds) {
    let bounds = Bounds {
        campaigns: [0, 1, 0, 0, 0, 0],
        crashes: [0, 0, 1, 0, 0, 0],
        proposals: 1,
        ..Bounds::default()
    };
    (led(trap, &[]), bounds)
}

/// A leader that crashes and stands for election again.
pub fn crash(trap: Option<Mutation>) -> (World, Bounds) {
    let bounds = Bounds {
        campaigns: [1, 1, 0, 0, 0, 0],
        crashes: [1, 0, 0, 0, 0, 0],
        waits: 1,
        proposals: 2,
        ..Bounds::default()
    };
    (led(trap, &[]), bounds)
}

/// A first candidate that crashes and may use the same ballot again.
pub fn ballot_reuse(trap: Option<Mutation>) -> (World, Bounds) {
    let world = fresh(trap, &[]);
    let bounds = Bounds {
        campaigns: [2, 0, 0, 0, 0, 0],
        crashes: [1, 0, 0, 0, 0, 0],
        waits: 1,
        proposals: 2,
        ..Bounds::default()
    };
    (world, bounds)
}

/// Node 2 is swapped for a log replica that starts after the chosen prefix. A rival may win before, during or after the
/// swap.
pub fn swap(trap: Option<Mutation>) -> (World, Bounds) {
    let bounds =
        Bounds { campaigns: [0, 1, 0, 0, 0, 0], proposals: 1, swaps: vec![(2, 3)], ..Bounds::default() };
    (World { skips: true, ..led(trap, &[MemberKind::Log]) }, bounds)
}

/// The swap is proposed and the new member has the entry; the member to be removed stands for election.
pub fn swap_rival(trap: Option<Mutation>) -> (World, Bounds) {
    let mut world = led(trap, &[MemberKind::Log]);
    world.nodes[1].cut = true;
    world.nodes[2].cut = true;
    world.make(Move::Swap { node: 0, remove: 2, add: 3 }).expect("a script breaks nothing");
    deliver_reachable(&mut world);
    world.nodes[1].cut = false;
    world.nodes[2].cut = false;
    let bounds = Bounds { campaigns: [0, 0, 1, 0, 0, 0], proposals: 1, ..Bounds::default() };
    (world, bounds)
}

/// A leader and a rival, partitioned from each other, both reserve ids.
pub fn numbers(trap: Option<Mutation>) -> (World, Bounds) {
    let bounds = Bounds {
        campaigns: [0, 1, 0, 0, 0, 0],
        reservations: 2,
        proposals: 1,
        down: vec![(0, 1)],
        ..Bounds::default()
    };
    (led(trap, &[]), bounds)
}

/// A sole member adds two more and may crash; one of the new members campaigns.
pub fn growth(trap: Option<Mutation>) -> (World, Bounds) {
    let bounds = Bounds {
        campaigns: [1, 1, 0, 0, 0, 0],
        crashes: [1, 0, 0, 0, 0, 0],
        waits: 1,
        proposals: 1,
        growths: 1,
        ..Bounds::default()
    };
    (single(trap), bounds)
}

/// A single-member group with a leader, and two potential joiners.
fn single(trap: Option<Mutation>) -> World {
    let mut world = bootstrapped(trap, 1, &[MemberKind::Storage; 2]);
    script(&mut world, &[Move::Campaign { node: 0 }]);
    world
}

/// A leader seals the log; a rival may win before, during or after that.
pub fn ending(trap: Option<Mutation>) -> (World, Bounds) {
    let bounds =
        Bounds { campaigns: [0, 1, 0, 0, 0, 0], waits: 1, proposals: 1, ends: 1, ..Bounds::default() };
    (supported(trap), bounds)
}

/// Node 0 leads, and the others support it.
fn supported(trap: Option<Mutation>) -> World {
    let mut world = fresh(trap, &[]);
    exchange_all(&mut world);
    script(&mut world, &[Move::Campaign { node: 0 }]);
    world
}

/// Support between a leader, a rival and a follower while time passes.
pub fn leases(trap: Option<Mutation>) -> (World, Bounds) {
    let bounds = Bounds {
        campaigns: [0, 1, 0, 0, 0, 0],
        restarts: [0, 0, 1, 0, 0, 0],
        transfers: 1,
        ..Bounds::default()
    };
    (supported(trap), bounds)
}

/// A lease that runs out while a rival waits for its end.
pub fn clocks(trap: Option<Mutation>) -> (World, Bounds) {
    let mut world = supported(trap);
    for _ in 0..4 {
        world.make(Move::Tick).expect("a script breaks nothing");
    }
    let bounds = Bounds {
        campaigns: [0, 1, 0, 0, 0, 0],
        ticks: 6,
        drifts: 1,
        pauses: 3,
        backs: 1,
        exchanges: 1,
        supports: 2,
        ..Bounds::default()
    };
    (world, bounds)
}

fn exchange_all(world: &mut World) {
    for from in 0..3 {
        for to in (0..3).filter(|&to| to != from) {
            world.make(Move::Exchange { from, to }).expect("a script breaks nothing");
        }
    }
}

/// Completes all writes and delivers all messages between connected nodes; the rest stay in flight.
fn deliver_reachable(world: &mut World) {
    loop {
        let write = (0..world.nodes.len()).map(|node| Move::Persist { node });
        let packets = (0..world.packets.len()).map(|packet| Move::Deliver { packet, again: false });
        let Some(step) = write.chain(packets).find(|&step| world.can(step)) else { return };
        world.make(step).expect("a script breaks nothing");
    }
}

/// The scenario in which breadth-first search catches a mutant that random walks rarely hit.
pub fn for_mutant(trap: Mutation) -> Option<(World, Bounds)> {
    Some(match trap {
        Mutation::PromiseBeforeDurable | Mutation::PromiseComesBackOlder => old_accept_in_flight(trap),
        Mutation::PrepareBeforeDurable => forgotten_prepare(trap),
        Mutation::OldAcceptedCounts => old_accepted_in_flight(trap),
        Mutation::LeaseFromArrival => lapsed(trap, false),
        Mutation::LapseForgotten | Mutation::TimeGoesBack => lapsed(trap, false),
        Mutation::ClockStopsInPause => lapsed(trap, true),
        Mutation::EarlierRequestConfirms => replaced_in_a_pause(trap),
        Mutation::TailKeptOverInstall => contradicted_tail(trap),
        Mutation::NumberBeforeChosen => numbers(Some(trap)),
        Mutation::GrowthBeforeLearned => (single(Some(trap)), Bounds { growths: 1, ..Bounds::default() }),
        Mutation::SwapByOldQuorum | Mutation::SwapByNewQuorum => growth_in_flight(trap),
        Mutation::EntryBehindTheLast => ending(Some(trap)),
        Mutation::LogReplicaWithoutTail => late_log_replica(trap, true),
        _ => return None,
    })
}

fn make(world: &mut World, moves: &[Move]) {
    for &step in moves {
        world.make(step).expect("a script breaks nothing");
    }
}

/// Delivers one node's in-flight messages and persists the result.
fn deliver_to(world: &mut World, node: usize) {
    while let Some(packet) = (0..world.packets.len()).find(|&at| world.packets[at].to.0 as usize == node + 1)
    {
        make(world, &[Move::Deliver { packet, again: false }]);
    }
    while world.can(Move::Persist { node }) {
        make(world, &[Move::Persist { node }]);
    }
}

/// The leader, node 0, has proposed a write that is still in flight to node 2.
fn old_accept_in_flight(trap: Mutation) -> (World, Bounds) {
    let mut world = led(Some(trap), &[]);
    make(&mut world, &[Move::Propose { node: 0 }, Move::Persist { node: 0 }]);
    let bounds = Bounds {
        campaigns: [0, 1, 0, 0, 0, 0],
        crashes: [0, 0, 1, 0, 0, 0],
        down: vec![(0, 1)],
        ..Bounds::default()
    };
    (world, bounds)
}

/// Node 2 has accepted a write from the leader, node 0; its acknowledgement is in flight.
fn old_accepted_in_flight(trap: Mutation) -> (World, Bounds) {
    let mut world = led(Some(trap), &[]);
    make(&mut world, &[Move::Propose { node: 0 }]);
    deliver_to(&mut world, 2);
    let bounds =
        Bounds { campaigns: [1, 0, 0, 0, 0, 0], crashes: [1, 0, 0, 0, 0, 0], waits: 1, ..Bounds::default() };
    (world, bounds)
}

/// Node 0 leads because the two others have promised, although its own promise is not durable. Node 1 has
/// its write.
fn forgotten_prepare(trap: Mutation) -> (World, Bounds) {
    let mut world = fresh(Some(trap), &[]);
    make(&mut world, &[Move::Campaign { node: 0 }]);
    deliver_to(&mut world, 1);
    deliver_to(&mut world, 2);
    while !world.can(Move::Propose { node: 0 }) {
        make(&mut world, &[Move::Deliver { packet: 0, again: false }]);
    }
    make(&mut world, &[Move::Propose { node: 0 }]);
    deliver_to(&mut world, 1);
    world.packets.retain(|packet| packet.to.0 == 1);
    let bounds = Bounds {
        campaigns: [1, 0, 0, 0, 0, 0],
        crashes: [1, 0, 0, 0, 0, 0],
        waits: 1,
        proposals: 1,
        ..Bounds::default()
    };
    (world, bounds)
}

/// Node 0 leads and holds the lease, then is unreachable until all support lapses. A renewal from node 2 is still in
/// flight. Node 1 campaigns.
fn lapsed(trap: Mutation, paused: bool) -> (World, Bounds) {
    let mut world = supported(Some(trap));
    make(&mut world, &[Move::Support { from: 2, to: 0 }]);
    for _ in 0..9 {
        make(&mut world, &[if paused { Move::Pause { node: 0 } } else { Move::Tick }]);
    }
    let bounds = Bounds {
        campaigns: [0, 1, 0, 0, 0, 0],
        exchanges: u8::from(trap == Mutation::LapseForgotten),
        backs: u8::from(trap == Mutation::TimeGoesBack),
        down: vec![(0, 1)],
        ..Bounds::default()
    };
    (world, bounds)
}

/// Node 0 was replaced during a pause that its clock has missed. The answer to its last request is still in flight.
fn replaced_in_a_pause(trap: Mutation) -> (World, Bounds) {
    let mut world = supported(Some(trap));
    world.hides_pauses = true;
    script(&mut world, &[Move::Tick, Move::Support { from: 0, to: 2 }]);
    make(&mut world, &[Move::Support { from: 2, to: 0 }, Move::Cut { node: 0 }]);
    make(&mut world, &[Move::Pause { node: 0 }; 9]);
    make(&mut world, &[Move::Campaign { node: 1 }]);
    deliver_reachable(&mut world);
    assert!(world.may_read(0) && world.nodes[0].replica.chosen().slot < world.acknowledged);
    make(&mut world, &[Move::Cut { node: 0 }]);
    (world, Bounds { reads: 1, supports: 2, down: vec![(0, 1)], ..Bounds::default() })
}

/// Node 0 has a suffix that was never chosen. Node 1 leads and has trimmed its log up to a conflicting chosen entry.
fn contradicted_tail(trap: Mutation) -> (World, Bounds) {
    let mut world = led(Some(trap), &[]);
    make(&mut world, &[Move::Propose { node: 0 }, Move::Propose { node: 0 }]);
    make(&mut world, &[Move::Persist { node: 0 }, Move::Persist { node: 0 }]);
    world.packets.clear();
    make(&mut world, &[Move::Cut { node: 0 }, Move::Campaign { node: 1 }]);
    deliver_reachable(&mut world);
    world.packets.clear();
    // The record of the next write says that the no-op is chosen, which lets the log be trimmed there.
    make(&mut world, &[Move::Propose { node: 1 }, Move::Persist { node: 1 }, Move::Trim { node: 1 }]);
    world.packets.retain(|packet| packet.to.0 == 1);
    make(&mut world, &[Move::Cut { node: 0 }]);
    let bounds = Bounds { campaigns: [1, 0, 0, 0, 0, 0], ..Bounds::default() };
    (world, bounds)
}

/// Both learners have caught up, and the growth is proposed.
fn growth_in_flight(trap: Mutation) -> (World, Bounds) {
    let mut world = single(Some(trap));
    make(&mut world, &[Move::Grow { node: 0, add: [1, 2] }]);
    while !world.can(Move::Persist { node: 0 }) {
        let write = (1..3).map(|node| Move::Persist { node }).find(|&step| world.can(step));
        make(&mut world, &[write.unwrap_or(Move::Deliver { packet: 0, again: false })]);
    }
    (world, Bounds::default())
}

/// Node 1 is unreachable and lacks a write. Node 0 replaces node 2 with a log replica whose log starts after that
/// write, either because node 0 has trimmed its log or because every new log replica starts there.
pub fn late_log_replica(trap: Mutation, is_trimmed: bool) -> (World, Bounds) {
    let mut world = World { skips: !is_trimmed, ..led(Some(trap), &[MemberKind::Log]) };
    make(&mut world, &[Move::Cut { node: 1 }, Move::Propose { node: 0 }]);
    deliver_reachable(&mut world);
    if is_trimmed {
        // The record of the next write says that the first one is chosen.
        make(&mut world, &[Move::Propose { node: 0 }]);
        deliver_reachable(&mut world);
        make(&mut world, &[Move::Trim { node: 0 }]);
    }
    make(&mut world, &[Move::Swap { node: 0, remove: 2, add: 3 }]);
    (world, Bounds { down: vec![(0, 1), (1, 2), (1, 3)], ..Bounds::default() })
}
