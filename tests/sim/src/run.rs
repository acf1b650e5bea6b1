//! Runs one seed.
//!
//! *Safety*: clients run under faults until there are enough operations and crashes. Requests may fail, but no response
//! may be wrong. *Liveness*: within a deadline after healing, each partition must accept a write and each key a read,
//! groups must match the catalogue, replicas must be equal, and route maps current. Then the history is checked.
//!
//! Some seeds also check table features (`features`) or the archive (`archive`).
//!
//! Faults can mask each other: a lagging member catches up when its leader briefly fails. So some seeds end with a
//! phase of message loss only.

mod archive;
mod disaster;
mod features;

use crate::census::Census;
use crate::client::streams::Consumer;
use crate::client::{Clients, Workload};
use crate::cluster::{Core, CoreAddr, OUTCOMES_BYTES_MAX, REPLICAS, ReplicaState, Shape, Throttle};
use crate::coverage::Counts;
use crate::disk_damage::{DiskDamage, DiskDamageKind};
use crate::focus::Focus;
use crate::machine::Crash;
use crate::operator::{OPERATOR_EVERY_NS, Operator};
use crate::scenario::Scenario;
use crate::swarm::Swarm;
use crate::transactions::ClientMode;
use crate::violation::{Failure, Violation};
use crate::world::{Occurrence, World};
use crate::{convergence, faults, healing, maps};
use archive::Archived;
use evenkeel_history::final_state::LostWrite;
use evenkeel_history::{Consistency, Limits, Outcome, Request, Verdict, check, final_state, reads};
use evenkeel_host::Mutant;
use evenkeel_host::memory::Random;
use features::BackfillCheck;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A seed counts only with at least this many operations of clients.
pub const OPERATIONS_MIN: u64 = 1_000;
/// The operations in a short scenario.
const OPERATIONS_SHORT: u64 = 300;
/// A seed counts only with at least this many crashes of nodes.
pub const CRASHES_MIN: u64 = 3;
/// One seed in this many has items that do not fit into the part of the outcomes' memory kept for items.
const LARGE_ITEMS_EVERY: u64 = 16;
/// Two seeds in this many have a low throughput limit.
const THROTTLED_EVERY: u64 = 16;
/// Pause before the next crash if clients have done enough and only crashes are missing.
const CRASH_PAUSE_NS: u64 = 100_000_000;
/// How long the phase with faults lasts at most.
const SAFETY_NS_MAX: u64 = 600_000_000_000;
/// How long a healed cluster may take until everything works.
const LIVENESS_NS_MAX: u64 = 60_000_000_000;
/// How long it may take until every group is as it should be. A node has to be down for a while before its members are
/// replaced, and what has failed often is tried again only after a pause.
const SETTLED_NS_MAX: u64 = 180_000_000_000;
/// Timeout for route maps to converge. Lost updates are resent after 0.5 s or found by comparing maps every 5 s, but
/// some polled cores may have left.
const PROPAGATION_NS_MAX: u64 = 30_000_000_000;
/// Interval of map checks during faults.
const MAPS_EVERY_NS: u64 = 20 * OPERATOR_EVERY_NS;
/// One seed in this many waits until nothing provisional is left either.
const FULL_WAIT_EVERY: u64 = 50;
/// The timeout for that. Flapping nodes must be healthy for minutes before they get replicas back.
const GC_NS_MAX: u64 = 1_200_000_000_000;
/// One seed in this many ends with a message-loss phase, if it has spare nodes.
const LOSSY_EVERY: u64 = 10;
/// The loss rate in that phase, in ppm. It rarely costs a core its peers' support.
const LOSS_PPM: u64 = 100_000;
/// The node drained in that phase. Its zone has another.
const DRAINED: usize = 0;
/// Restart delay after a process exits.
const RESTART_DELAY_NS: u64 = 100_000_000;
/// Time until a node with a damaged disk is replaced.
const REPLACED_NS: u64 = 50_000_000;
/// Interval of replica and lease checks.
const CHECK_EVERY_STEPS: u64 = 64;

/// The result of a seed.
#[derive(Clone, Debug)]
pub struct Report {
    pub seed: u64,
    /// Operations of clients.
    pub operations: u64,
    /// Crashes of nodes.
    pub crashes: u64,
    pub faults: u64,
    pub steps: u64,
    /// Virtual time that passed.
    pub virtual_ns: u64,
    /// A hash of all events, which differs if anything happened differently.
    pub digest: u64,
    /// What happened, by name.
    pub seen: Counts,
}

/// One seed in this many encrypts its disks.
const ENCRYPTED_EVERY: u64 = 7;
/// One seed in this many has machines that cannot detect pauses.
const HIDDEN_PAUSES_EVERY: u64 = 23;
/// One seed in this many has zones that are up to 200 ms apart.
const STRETCHED_EVERY: u64 = 19;

/// A run: a seed, and the deviations from it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Plan {
    pub seed: u64,
    /// Prints what happens.
    pub tracing: bool,
    pub mutants: &'static [Mutant],
    /// The faults that are left out, by their number in the run.
    pub skipped: BTreeSet<u64>,
    /// How many faults there are at most; then the run may end.
    pub faults_max: Option<u64>,
    /// No message is lost, repeated or delayed.
    pub calm_network: bool,
    /// How many clients there are at most.
    pub clients_max: Option<u64>,
    /// How many partitions a table gets by splits at most.
    pub splits_max: Option<usize>,
    /// Forces table features on.
    pub has_features: bool,
    /// Overrides the seed's focus.
    pub focus: Option<Focus>,
    /// Replaces the cluster size and the faults that the seed draws.
    pub scenario: Option<Scenario>,
    /// Forces archiving and a restore.
    pub archives: bool,
    /// Whether the run ends with the loss of the cluster, even if this seed would not.
    pub disaster: bool,
    /// Omits what only some seed numbers add to a run, such as encryption, an archive or a final drain, and
    /// shortens the workload of most scenarios.
    pub omits_extras: bool,
}

impl Plan {
    /// A seed as it is.
    pub fn of(seed: u64) -> Plan {
        Plan { seed, ..Plan::default() }
    }

    /// Whether the run encrypts disks.
    pub fn is_encrypted(&self) -> bool {
        self.has_extra(ENCRYPTED_EVERY, 6)
    }

    /// Whether the run has an extra that one seed in `every` gets.
    fn has_extra(&self, every: u64, remainder: u64) -> bool {
        !self.omits_extras && self.seed % every == remainder
    }

    /// The distances of the zones, if they are regions.
    fn round_trips_ms(&self) -> Option<[u64; 3]> {
        let is_drawn = self.scenario.is_none() && self.has_extra(STRETCHED_EVERY, 17);
        let mut random = Random(!self.seed);
        (is_drawn || self.scenario == Some(Scenario::Stretched))
            .then(|| [(); 3].map(|()| 10 * (1 + random.below(20))))
    }

    /// Whether anything is left out, so that the run need not reach the counts of a full seed.
    fn is_reduced(&self) -> bool {
        self.faults_max.is_some() || !self.skipped.is_empty()
    }
}

/// Runs a seed.
///
/// # Errors
/// If a guarantee is violated.
pub fn run<C: Core>(plan: &Plan) -> Result<Report, Box<Failure>> {
    let seed = plan.seed;
    // After a panic nothing that the run has touched is used again.
    let run = std::panic::AssertUnwindSafe(|| run_unguarded::<C>(plan));
    let result =
        std::panic::catch_unwind(run).unwrap_or_else(|panic| Err(Violation::Panic(panic_text(&*panic))));
    result.map_err(|violation| Box::new(Failure { seed, violation }))
}

pub(crate) fn panic_text(panic: &dyn Any) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("silently").to_owned()
}

fn run_unguarded<C: Core>(plan: &Plan) -> Result<Report, Violation> {
    let mut random = Random(plan.seed);
    let sizes = [(3, 2), (3, 2), (4, 2), (6, 1)];
    let (nodes, cores) = sizes[usize::try_from(random.below(4)).expect("it is below four")];
    let mut shape = Shape {
        nodes,
        cores,
        partitions: nodes * cores,
        keys: 1 + usize::from(random.once_in(2)) * 5,
        segments: if random.once_in(2) { (64 * 1024, 16) } else { (32 * 1024, 12) },
        cache_bytes: if random.once_in(2) { 64 * 1024 } else { 8 * 1024 },
        padding_bytes: if plan.has_extra(LARGE_ITEMS_EVERY, 5) { OUTCOMES_BYTES_MAX / 4 } else { 0 },
        items: None,
        is_encrypted: plan.is_encrypted(),
        hides_pauses: plan.scenario.is_none() && plan.has_extra(HIDDEN_PAUSES_EVERY, 21),
        round_trips_ms: plan.round_trips_ms(),
        link_bytes_per_second: None,
        region: None,
        throttle: Throttle::None,
    };
    let (mut swarm, mut workload) = (Swarm::draw(&mut random), Workload::draw(&mut random));
    swarm.adapt(&shape);
    shape.throttle = match plan.seed % THROTTLED_EVERY {
        3 => Scenario::PARTITION_LIMIT,
        11 => Scenario::TABLE_LIMIT,
        _ => Throttle::None,
    };
    if let Some(scenario) = plan.scenario {
        if plan.omits_extras && scenario.is_short() {
            workload.operations = OPERATIONS_SHORT;
        }
        scenario.apply(&mut shape, &mut swarm, &mut workload);
    }
    if plan.calm_network {
        (swarm.drop, swarm.duplicate, swarm.delay) = (0, 0, 0);
    }
    let disaster =
        (plan.disaster || plan.scenario.is_none()) && disaster::begin::<C>(plan, &mut shape, &mut swarm);
    let plan = &Plan { disaster, ..plan.clone() };
    let focus = features::begin::<C>(plan, &mut shape, &mut swarm, &mut workload);
    let archive = archive::begin::<C>(plan, &mut shape, &mut swarm);
    // Background workers write without limits, so runs that have them are not throttled.
    if shape.items.is_some() {
        shape.throttle = Throttle::None;
    }
    workload.clients = workload.clients.min(plan.clients_max.unwrap_or(u64::MAX));
    let splits_max = plan.splits_max.unwrap_or(shape.partitions);
    let mut world = World::new(shape, archive, swarm, random, plan.mutants, plan.tracing);
    world.trace(|| format!("seed {}: {:?}, {:?}, {workload:?}", plan.seed, world.shape, world.swarm));
    world.watch.transactions().change_focus(focus);
    let clients = Clients::new(workload, &mut world);
    let plan = plan.clone();
    let simulation: Simulation<C> = Simulation {
        plan,
        world,
        operator: Operator::new(splits_max),
        census: Census::default(),
        clients,
        steps: 0,
        faults: 0,
        contents: BTreeMap::new(),
        marks: BTreeMap::new(),
        compared: BTreeSet::new(),
        filling: BackfillCheck::default(),
        consumer: None,
        archived: Archived::default(),
    };
    simulation.run(focus)
}

struct Simulation<C: Core> {
    plan: Plan,
    /// Faults so far, including those left out.
    faults: u64,
    world: World<C>,
    operator: Operator,
    census: Census,
    clients: Clients,
    steps: u64,
    /// The content of each partition at each slot, and who held it first.
    contents: BTreeMap<(usize, u64), (u128, CoreAddr)>,
    /// Each partition's tree hash at each consistency point, and the core that reported it first.
    marks: BTreeMap<(usize, u64), (u128, CoreAddr)>,
    /// The cores whose trees were compared with that.
    compared: BTreeSet<(usize, u64, CoreAddr)>,
    /// The check of the latest index backfill.
    filling: BackfillCheck,
    /// The stream consumer, if the run has one.
    consumer: Option<Rc<Consumer>>,
    /// What the archive is asked for in the end.
    archived: Archived,
}

impl<C: Core> Simulation<C> {
    fn run(mut self, focus: Focus) -> Result<Report, Violation> {
        self.found()?;
        self.begin_stream(focus);
        if self.plan.disaster {
            self.run_disaster()?;
        } else {
            self.inject_faults()?;
            self.recover()?;
        }
        self.check_history()?;
        let world = &self.world;
        Ok(Report {
            seed: self.plan.seed,
            faults: self.faults,
            operations: self.clients.begun(),
            crashes: world.crashes,
            steps: self.steps,
            virtual_ns: world.now_ns(),
            digest: world.digest(),
            seen: world.seen.counts(),
        })
    }

    /// Bootstraps the cluster and creates the clients' table, without faults.
    fn found(&mut self) -> Result<(), Violation> {
        let swarm = std::mem::replace(&mut self.world.swarm, Swarm::calm());
        self.world.after(OPERATOR_EVERY_NS, Occurrence::Operator);
        let has_table = |simulation: &Self| simulation.operator.has_clients_table();
        self.until("clients have no table", LIVENESS_NS_MAX, has_table)?;
        let first_keys = self.world.routes.first_keys();
        let expected = (0..self.world.shape.key_count()).step_by(self.world.shape.keys);
        assert!(first_keys.into_iter().eq(expected), "the clients' table has a partition for each core");
        self.world.swarm = swarm;
        self.clients.begin_all(&mut self.world);
        Ok(())
    }

    /// The phase of faults.
    fn inject_faults(&mut self) -> Result<(), Violation> {
        self.world.after(self.world.swarm.fault_pause_ns, Occurrence::Fault);
        if self.world.swarm.always_slow {
            for place in self.world.shape.places() {
                self.world.degrade_disk(place, false, SAFETY_NS_MAX);
            }
        }
        while self.world.now_ns() < SAFETY_NS_MAX {
            let enough = self.world.crashes >= CRASHES_MIN || self.plan.is_reduced();
            if self.have_worked() && enough {
                return Ok(());
            }
            if self.step()? {
                self.inject_fault();
            }
        }
        let (operations, crashes) = (self.clients.begun(), self.world.crashes);
        let after_s = SAFETY_NS_MAX / 1_000_000_000;
        Err(Violation::DoesNotCount { operations, crashes, after_s })
    }

    /// Whether the workload has run long enough. Table features need time rather than operations.
    fn have_worked(&self) -> bool {
        match self.world.shape.items {
            Some(_) => self.world.now_ns() >= features::BUSY_UNTIL_NS,
            None => self.clients.reached_target(),
        }
    }

    fn inject_fault(&mut self) {
        let late = self.census.late_drops(&self.world);
        let have_worked = self.have_worked() && !self.plan.disaster;
        let fault = faults::draw(&mut self.world, &late, have_worked);
        let skipped = self.plan.skipped.contains(&self.faults)
            || self.plan.faults_max.is_some_and(|most| self.faults >= most);
        if !skipped {
            faults::inject(&mut self.world, fault);
            self.inject_archive_fault();
        }
        self.faults += 1;
        let usual_ns = self.world.swarm.fault_pause_ns;
        let mean_ns = if have_worked { CRASH_PAUSE_NS } else { usual_ns };
        let pause_ns = self.world.fault_random.below(2 * mean_ns);
        self.world.after(pause_ns, Occurrence::Fault);
    }

    /// The recovery phase: every partition accepts a write and every key a read, all replicas catch up, and other
    /// tables are deleted.
    fn recover(&mut self) -> Result<(), Violation> {
        let has_steady_clocks = !self.world.swarm.wall_jumps;
        let waits_fully = self.plan.has_extra(FULL_WAIT_EVERY, 1) && has_steady_clocks;
        let may_move = C::OUTLIVES_A_DISK && self.world.shape.nodes > REPLICAS;
        let is_rainy = self.plan.has_extra(LOSSY_EVERY, 2) && has_steady_clocks && may_move;
        self.world.trace(|| "everything is healed".to_owned());
        self.world.heal();
        self.clients.rest();
        self.world.watch.transactions().set_mode(ClientMode::Resting);
        self.operator.run_gc();
        for key in self.world.routes.first_keys() {
            self.clients.require_operation(key, Request::Increment { by: 1 });
        }
        // Operations that began before the healing must be over too, so that the reads see the final state.
        let are_idle = |simulation: &Self| simulation.clients.are_idle();
        self.until("a partition takes no write", LIVENESS_NS_MAX, are_idle)?;
        for key in 0..self.world.shape.key_count() {
            self.clients.require_operation(key, Request::Get { consistency: Consistency::Strong });
        }
        self.until("a key cannot be read", LIVENESS_NS_MAX, are_idle)?;
        if self.plan.scenario == Some(Scenario::AddedShards) {
            let are_known =
                |simulation: &Self| simulation.world.cores().all(|(_, core)| core.knows_all_shards());
            self.until("added shards are unknown", PROPAGATION_NS_MAX, are_known)?;
        }
        // A split waits for the lost replica's replacement, which can take as long as the full cleanup.
        let may_split = |simulation: &Self| !simulation.operator.splits_with_log_replica();
        self.until("a split waits for a copy", GC_NS_MAX, may_split)?;
        let is_settled = |simulation: &Self| convergence::is_settled(&simulation.world, &simulation.operator);
        self.until("copies have not caught up", SETTLED_NS_MAX, is_settled)?;
        let are_gone =
            |simulation: &Self| convergence::are_gone(&simulation.world, &simulation.census.split());
        self.until("a partition that was split is still on a disk", SETTLED_NS_MAX, are_gone)?;
        let are_current =
            |simulation: &Self| maps::are_current(&simulation.world, simulation.operator.catalogue());
        self.until("a metadata server is wrong", PROPAGATION_NS_MAX, are_current)?;
        // Nodes alone must be able to tell clients where everything is.
        self.world.serve_metadata(false);
        self.clients.try_old_routes(&self.world);
        self.until("an old route leads nowhere", LIVENESS_NS_MAX, are_idle)?;
        self.world.serve_metadata(true);
        self.check_archive()?;
        // Its last transactions are in no history, so clients must not read after that.
        self.compare_tables()?;
        if waits_fully {
            let is_clean = |simulation: &Self| convergence::is_clean(&simulation.world, &simulation.operator);
            self.until("something provisional is left", GC_NS_MAX, is_clean)?;
        }
        // No other disk may be corrupt while replicas move.
        if is_rainy && self.world.disk_fault.is_none() { self.drain_with_loss() } else { Ok(()) }
    }

    /// Drains a node under message loss. Members that missed their removal must be dropped too.
    fn drain_with_loss(&mut self) -> Result<(), Violation> {
        self.world.trace(|| format!("node {DRAINED} is drained during faults"));
        self.world.swarm.drop = if self.plan.calm_network { 0 } else { LOSS_PPM };
        self.operator.empty(DRAINED);
        let is_free = |simulation: &Self| simulation.operator.is_free(DRAINED);
        self.until("groups count on a drained node", GC_NS_MAX, is_free)?;
        self.world.swarm.drop = 0;
        let is_empty = |simulation: &Self| simulation.operator.is_empty(&simulation.world, DRAINED);
        self.until("a drained node holds orphaned members", GC_NS_MAX, is_empty)?;
        self.world.seen.note("node emptied in the rain");
        Ok(())
    }

    /// Goes on until something is done, which must not take longer than `most_ns`.
    fn until(&mut self, what: &str, most_ns: u64, done: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        let start_ns = self.world.now_ns();
        while !(self.steps.is_multiple_of(CHECK_EVERY_STEPS) && done(self)) {
            if self.world.now_ns() - start_ns > most_ns {
                let after_s = most_ns / 1_000_000_000;
                let what = format!("{what}, {}", convergence::describe(&self.world, &self.operator));
                return Err(Violation::NoRecovery { what, after_s });
            }
            self.step()?;
        }
        Ok(())
    }

    /// Lets the next event happen; returns whether it is time for a fault.
    fn step(&mut self) -> Result<bool, Violation> {
        self.steps += 1;
        let before_ns = self.world.now_ns();
        let occurrence = self.world.step().expect("the operator looks again and again");
        let is_fault = matches!(occurrence, Occurrence::Fault);
        match occurrence {
            Occurrence::Client(event) => self.clients.handle(&mut self.world, event),
            Occurrence::Operator => {
                self.operator.poll(&mut self.world);
                healing::poll(&mut self.world, self.operator.catalogue());
                if self.world.now_ns().is_multiple_of(MAPS_EVERY_NS) {
                    maps::poll(&self.world);
                }
                self.world.after(OPERATOR_EVERY_NS, Occurrence::Operator);
            }
            Occurrence::Fault | Occurrence::Inside => {}
        }
        // A lease that has outlived a pause shows only until the core reads its queued messages.
        let has_resumed =
            self.plan.scenario == Some(Scenario::Pauses) && self.world.has_resumed_since(before_ns);
        if has_resumed || self.steps.is_multiple_of(CHECK_EVERY_STEPS) {
            self.poll()?;
            self.replace_damaged()?;
            self.restart_stopped();
        }
        Ok(is_fault)
    }

    /// Acts as the operator: replaces nodes that report damaged disks.
    fn replace_damaged(&mut self) -> Result<(), Violation> {
        let damage = |(place, core): (CoreAddr, &C)| Some((place, core.damage()?));
        let Some((place, what)) = self.world.cores().find_map(damage) else { return Ok(()) };
        let event = match self.world.disk_fault {
            Some(DiskDamage { node, kind: DiskDamageKind::Disk }) if node == place.node => "corruption found",
            Some(DiskDamage { node, kind: DiskDamageKind::OldCopy }) if node == place.node => {
                "older copy refused"
            }
            _ => return Err(Violation::FalseAlarm { place, what }),
        };
        self.world.trace(|| format!("{place} reports a corrupt disk: {what}"));
        self.world.seen.note(event);
        self.world.replace(place.node, REPLACED_NS, true);
        Ok(())
    }

    /// Acts as the service manager: starts processes again that have ended by themselves.
    fn restart_stopped(&mut self) {
        let reason = |(place, core): (CoreAddr, &C)| Some((place.node, core.stopped()?));
        let stopped: BTreeMap<usize, String> = self.world.cores().filter_map(reason).collect();
        for (node, why) in stopped {
            self.world.trace(|| format!("node {node} stops by itself: {why}"));
            self.world.seen.note("stopped by itself");
            if self.world.is_detectable(node) {
                self.world.crash(node, Crash::Kill, RESTART_DELAY_NS);
            } else {
                self.world.replace(node, REPLACED_NS, true);
            }
        }
    }

    /// Checks the cores: at most one serves a partition, equal slots hold equal content, and members are where they
    /// should be.
    fn poll(&mut self) -> Result<(), Violation> {
        let copies = convergence::copies(&self.world);
        let mut serving: BTreeMap<usize, CoreAddr> = BTreeMap::new();
        for (other, replica) in &copies {
            let (other, partition) = (*other, replica.partition);
            if replica.serves
                && let Some(one) = serving.insert(partition, other)
            {
                let at_ns = self.world.now_ns();
                return Err(Violation::TwoServe { partition, one, other, at_ns });
            }
            self.check_promise(other, replica)?;
            if replica.damaged && self.world.disk_fault.is_none_or(|disk_fault| disk_fault.node != other.node)
            {
                let what = format!("partition {partition} is copied again");
                return Err(Violation::FalseAlarm { place: other, what });
            }
            self.compare(other, replica)?;
        }
        self.census.poll(&self.world, &copies, self.operator.catalogue())?;
        self.check_features()?;
        self.world.watch.wrong().map_or(Ok(()), |wrong| Err(Violation::Wrong(wrong)))
    }

    /// Compares a replica with others at the same slot.
    fn compare(&mut self, other: CoreAddr, replica: &ReplicaState) -> Result<(), Violation> {
        let partition = replica.partition;
        self.record_part(replica);
        let content = replica.content.map(|content| (&mut self.contents, content));
        let mark = replica.mark.map(|mark| (&mut self.marks, mark));
        for (known, (slot, found)) in content.into_iter().chain(mark) {
            let (first, one) = *known.entry((partition, slot)).or_insert((found, other));
            if first != found {
                return Err(Violation::CopiesDiffer { partition, slot, one, other });
            }
        }
        if let Some((slot, _)) = replica.mark
            && self.marks[&(partition, slot)].1 != other
            && self.compared.insert((partition, slot, other))
        {
            self.world.seen.note("marks compared");
        }
        Ok(())
    }

    /// Checks that a member still has what it said it had.
    fn check_promise(&self, place: CoreAddr, replica: &ReplicaState) -> Result<(), Violation> {
        let ReplicaState { partition, member, end, promised: ballot, .. } = *replica;
        let promise = self.world.watch.promise(partition, member);
        if end >= promise.upto && ballot >= promise.ballot {
            return Ok(());
        }
        let (acknowledged, promised) = (promise.upto, promise.ballot);
        Err(Violation::PromiseBroken { partition, member, place, acknowledged, promised, end, ballot })
    }

    /// Checks the client history.
    fn check_history(&self) -> Result<(), Violation> {
        let history = self.clients.history();
        if let Some(unwritten) = reads::unwritten(history).into_iter().next() {
            return Err(Violation::Unchosen(Box::new(unwritten)));
        }
        if let Some(back) = reads::non_monotonic(history).into_iter().next() {
            return Err(Violation::WentBack(Box::new(back)));
        }
        // A transaction, or any write before a disaster, may end after the last answered read of its key.
        let strong = Request::Get { consistency: Consistency::Strong };
        let is_read = |LostWrite { write, .. }: &LostWrite| {
            let mut answered =
                history.of_key(&write.key).filter(|read| matches!(read.outcome(), Outcome::Ok { .. }));
            answered.any(|read| read.request == strong && write.precedes(read))
        };
        let lost = final_state::lost_writes(history, &final_state::last_reads(history));
        if let Some(lost) = lost.into_iter().find(is_read) {
            return Err(Violation::Lost(Box::new(lost)));
        }
        match check(history, Limits::default()) {
            Verdict::Linearizable { .. } => Ok(()),
            Verdict::Violation(explanation) => Err(Violation::NotLinearizable(explanation)),
            Verdict::Undecided { keys } => Err(Violation::Undecided(keys)),
        }
    }
}
