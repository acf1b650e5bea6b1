//! The schedule of a seed: applications write in all regions, while faults strike and the operator changes replicas.
//!
//! Applications move through the keys, so that later writes do not hide what went wrong with earlier ones.

use super::client::Action;
use super::simulation::Simulation;
use super::wan::Cut;
use super::{Checked, KEYS, MS, Setup};
use crate::machine::Crash;
use crate::network::End;
use crate::swarm::Swarm;
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_host::memory::Random;
use std::cell::Cell;
use std::rc::Rc;

/// Events that a range of seeds must cover.
pub const REQUIRED: &[&str] = &[
    "ended with two replicas",
    "ended with three replicas",
    "region isolated",
    "link cut one way",
    "response lost",
    "request replayed",
    "clocks skewed",
    "leader's clock stepped",
    "leader crashed",
    "leader isolated",
    "leader stalled",
    "leader changed",
    "leader changed during a resync",
    "snapshot installed",
    "split on both sides",
    "split during a resync",
    "replica added",
    "replica deleted",
    "replica disassociated",
    "region lost",
    "ordering region lost",
    "one of three regions lost",
    "region lost while one joins",
    "region lost while one leaves",
    "expelled region returned",
    "region rolled back",
    "region rejoined",
    "backlog dropped",
    "item resynced",
    "tombstone resynced",
    "conflict resolved",
    "item expired",
    "transaction committed",
    "verified under writes",
];

/// How long applications write and faults strike.
const DURATION_MS: u64 = 10_000;
/// The number of keys in use at a time.
const WINDOW: u64 = 5;

#[derive(Clone, Copy)]
enum Fault {
    IsolateRegion,
    CutOneWay,
    Skew,
    StepClock,
    Crash,
    IsolateLeader,
    Stall,
    Transfer,
    Split,
}

/// Draws the clusters and the table. Single nodes are common because they cost a fraction of the CPU time.
pub fn setup(seed: u64) -> Setup {
    let mut random = Random(!seed);
    let regions = 2 + random.below(2);
    let size = |_| match random.below(32) {
        0 => (3, 2),
        1..9 => (3, 1),
        9..11 => (1, 2),
        _ => (1, 1),
    };
    Setup {
        sizes: (0..regions).map(size).collect(),
        keys: KEYS,
        partitions: 1 + random.below(2),
        has_indexes: random.once_in(4),
        has_stream: random.once_in(2),
        has_ledger: random.once_in(4),
        interval_ms: if random.once_in(4) { 300 } else { 700 },
        backlog_bytes_max: if random.once_in(3) { 2 << 10 } else { 1 << 20 },
        backlog_ms_max: if random.once_in(6) { 2_000 } else { 86_400_000 },
        batch_rows_max: 2 << random.below(4),
        verifies_continuously: true,
        resync_bytes_per_second: if random.once_in(2) { 8 << 10 } else { 1 << 20 },
        disks: None,
    }
}

/// The state of a random schedule.
struct Run {
    sim: Rc<Simulation>,
    start_ns: u64,
    skew_ms_max: u64,
    /// The region that the operator is abandoning or rebuilding. Other faults leave it alone.
    reserved: Cell<Option<usize>>,
}

pub async fn schedule(sim: &Rc<Simulation>) -> Checked {
    let skew_ms_max = sim.pick(&[50, 800, 5_000, 60_000]);
    if sim.once_in(3) {
        (0..sim.regions.len()).for_each(|region| sim.skew(region, offset_ms(sim, skew_ms_max)));
    }
    sim.create_table().await?;
    for _ in 0..sim.below(16) {
        sim.write(0, sim.below(KEYS as u64) as usize, Action::Put).await?;
    }
    {
        let mut wan = sim.wan.borrow_mut();
        wan.delay_ms = sim.pick(&[1, 10, 40]);
        (wan.loss_once_in, wan.replay_once_in) = (sim.pick(&[0, 0, 30]), sim.pick(&[0, 8]));
    }
    for region in (0..sim.regions.len()).filter(|_| sim.once_in(4)) {
        sim.world(region).swarm =
            Swarm { duplicate: 20_000, delay: 30_000, delay_ns_max: 60 * MS, ..Swarm::calm() };
    }
    // Other replicas are added under faults.
    for region in 1..=sim.below(sim.regions.len() as u64) as usize {
        sim.add(0, region).await?;
    }
    let run =
        Rc::new(Run { sim: sim.clone(), start_ns: sim.now_ns(), skew_ms_max, reserved: Cell::default() });
    sim.runtime.spawn(run.clone().inject_faults());
    for region in 0..sim.regions.len() {
        sim.runtime.spawn(run.clone().application(region));
        sim.runtime.spawn(super::coverage::observe(sim.clone(), region, run.start_ns + DURATION_MS * MS));
    }
    run.operate().await?;
    sim.sleep(DURATION_MS.saturating_sub(run.elapsed_ms()) + 1).await;
    all(sim.regions.iter().map(|region| region.in_use.lock())).await;
    super::coverage::conclude(sim);
    Ok(())
}

fn offset_ms(sim: &Simulation, ms_max: u64) -> i64 {
    sim.below(2 * ms_max).cast_signed() - ms_max.cast_signed()
}

impl Run {
    fn elapsed_ms(&self) -> u64 {
        (self.sim.now_ns() - self.start_ns) / MS
    }

    /// Sleeps for a random time. Returns whether the schedule continues.
    async fn pause(&self, ms_max: u64) -> bool {
        self.sim.sleep(1 + self.sim.below(ms_max)).await;
        self.elapsed_ms() < DURATION_MS
    }

    /// A key of the present window, which is spread over all partitions.
    fn key(&self) -> usize {
        let first = self.elapsed_ms() * (KEYS as u64 - WINDOW) / DURATION_MS;
        (first + self.sim.below(WINDOW)) as usize * 13 % KEYS
    }

    async fn application(self: Rc<Self>, region: usize) {
        while self.pause(300).await {
            let _in_use = self.sim.regions[region].in_use.lock().await;
            // The journal has the outcome.
            let _ = self.operation(region).await;
        }
    }

    async fn operation(&self, region: usize) -> Checked {
        let (sim, key) = (&self.sim, self.key());
        let found = if sim.regions[region].is_active.get() || sim.once_in(2) {
            sim.read(region, key).await?
        } else {
            None
        };
        let has_leases = key.is_multiple_of(6);
        let action = match (sim.below(10), found) {
            (0..3, _) => Action::Delete,
            (3..6, _) if has_leases => Action::Lease(1 + sim.below(2)),
            (3, _) => Action::Update,
            (4, Some(mark)) => Action::PutAgain(mark),
            (6..9, Some(mark)) => Action::PutIf(mark),
            _ => Action::Put,
        };
        if !sim.once_in(6) {
            return sim.write(region, key, action).await.map(drop);
        }
        let other =
            Some((self.key(), Action::Put)).filter(|(other, _)| sim.setup.has_ledger && *other != key);
        let actions: Vec<_> = other.into_iter().chain([(key, action)]).collect();
        sim.transact(region, &actions, sim.below(400)).await
    }

    /// Each kind of fault is in about half of the seeds.
    async fn inject_faults(self: Rc<Self>) {
        use Fault::{
            Crash, CutOneWay, IsolateLeader, IsolateRegion, Skew, Split, Stall, StepClock, Transfer,
        };
        let sim = &self.sim;
        let mut faults = vec![
            IsolateRegion,
            CutOneWay,
            Skew,
            StepClock,
            Crash,
            IsolateLeader,
            Stall,
            Transfer,
            Split,
            Split,
        ];
        faults.retain(|_| sim.once_in(2));
        let pause_ms_max = sim.pick(&[1_000, 2_000, 3_000]);
        while self.pause(pause_ms_max).await && !faults.is_empty() {
            let (run, fault, region) =
                (self.clone(), sim.pick(&faults), sim.below(sim.regions.len() as u64) as usize);
            sim.seen.note("fault");
            sim.runtime.spawn(async move { run.inject(fault, region).await });
        }
    }

    async fn inject(&self, fault: Fault, region: usize) {
        let (sim, count) = (&self.sim, self.sim.regions.len());
        match fault {
            _ if self.reserved.get() == Some(region) => return,
            Fault::IsolateRegion => {
                sim.note(region, "region isolated");
                sim.isolate(region);
            }
            Fault::CutOneWay => {
                sim.note(region, "link cut one way");
                let other = (region + 1 + sim.below(count as u64 - 1) as usize) % count;
                sim.cut(region, other, sim.pick(&[Cut::All, Cut::Rows]));
            }
            Fault::Skew => {
                sim.note(region, "clocks skewed");
                return sim.skew(region, offset_ms(sim, self.skew_ms_max));
            }
            Fault::Split => {
                sim.trace(region, format_args!("split requested"));
                return drop(sim.split(region, self.key()).await);
            }
            _ => return self.disturb_leader(fault, region),
        }
        self.pause(4_000).await;
        sim.reconnect(region);
        self.reserved.get().into_iter().for_each(|reserved| sim.isolate(reserved));
    }

    fn disturb_leader(&self, fault: Fault, region: usize) {
        let (sim, leaders) = (&self.sim, self.sim.leaders(region));
        if leaders.is_empty() {
            return;
        }
        let ((place, partition), for_ns) = (sim.pick(&leaders), (50 + sim.below(2_500)) * MS);
        let (node, nodes) = (place.node, sim.setup.sizes[region].0);
        sim.trace(region, format_args!("fault of core {place} for {} ms", for_ns / MS));
        match fault {
            Fault::StepClock => {
                sim.note(region, "leader's clock stepped");
                sim.set_clock(region, node, offset_ms(sim, self.skew_ms_max) * MS.cast_signed());
            }
            Fault::Stall => {
                sim.note(region, "leader stalled");
                sim.world(region).stall(place, for_ns);
            }
            // It still reaches other regions.
            Fault::IsolateLeader if nodes > 1 => {
                sim.note(region, "leader isolated");
                for other in (0..nodes).filter(|&other| other != node) {
                    sim.world(region).cut(End::Node(node), End::Node(other), for_ns);
                    sim.world(region).cut(End::Node(other), End::Node(node), for_ns);
                }
            }
            Fault::Transfer if nodes > 1 => sim.world(region).visit(place, |_| {
                partition.transfer(None);
            }),
            Fault::Crash => {
                sim.note(region, "leader crashed");
                sim.world(region).crash(node, sim.pick(&[Crash::Kill, Crash::PowerCut]), for_ns);
            }
            _ => {}
        }
    }

    /// Adds and removes replicas, one change at a time, and ends with at least two.
    async fn operate(&self) -> Checked {
        let sim = &self.sim;
        let (mut removals, mut former) = (sim.pick(&[0, 1, 1, 2]), Vec::new());
        while self.pause(1_000).await || sim.members().len() < 2 {
            let members = sim.members();
            let via = sim.pick(&members);
            let absent = (0..sim.regions.len()).find(|region| !members.contains(region));
            match (absent, sim.pick(&members)) {
                (Some(region), _) if members.len() < 2 || sim.once_in(2) => {
                    sim.drop_table(region).await?;
                    sim.begin_add(via, region).await?;
                    if self.interrupt(via, 4, "region lost while one joins").await? == Some(region) {
                        continue;
                    }
                    sim.until_active(via, region).await?;
                    if former.contains(&region) {
                        sim.note(region, "region rejoined");
                    }
                }
                (_, region) if region != via && removals > 0 && sim.once_in(2) => {
                    removals -= 1;
                    former.push(region);
                    self.remove(via, region).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn remove(&self, via: usize, region: usize) -> Checked {
        let sim = &self.sim;
        match sim.below(7) {
            0 | 1 => {
                sim.begin_delete(via, region).await?;
                self.interrupt(via, 1, "region lost while one leaves").await?;
                sim.until_deleted(region).await
            }
            2 => sim.disassociate(region).await,
            3 => {
                let disks = sim.copy_disks(region);
                self.pause(3_000).await;
                sim.note(region, "region rolled back");
                sim.replace_disks(region, disks);
                self.pause(1_000).await;
                sim.expel(via, region).await
            }
            _ => self.lose(via, region).await,
        }
    }

    /// Aims faults at a membership change, which is too short for chance to hit. Returns the region that is lost, if any.
    async fn interrupt(&self, via: usize, loss_once_in: u64, event: &'static str) -> Checked<Option<usize>> {
        let sim = &self.sim;
        for _ in 0..sim.below(3) {
            self.pause(300).await;
            self.inject(sim.pick(&[Fault::Split, Fault::Transfer, Fault::Crash]), sim.pick(&sim.members()))
                .await;
        }
        let victim = sim.pick(&sim.members());
        if victim == via || !sim.once_in(loss_once_in) {
            return Ok(None);
        }
        sim.note(victim, event);
        self.lose(via, victim).await.map(|()| Some(victim))
    }

    /// A region loses its links one after the other, and is expelled. It returns either empty or as it was.
    async fn lose(&self, via: usize, region: usize) -> Checked {
        let (sim, members) = (&self.sim, self.sim.members());
        sim.cut(region, sim.pick(&members), Cut::All);
        self.pause(sim.pick(&[1, 1_000])).await;
        self.reserved.set(Some(region));
        sim.isolate(region);
        sim.note(region, "region lost");
        if members.len() == 3 {
            sim.note(region, "one of three regions lost");
        }
        if members.iter().min_by_key(|&&member| sim.regions[member].replica.get()) == Some(&region) {
            sim.note(region, "ordering region lost");
        }
        self.pause(500).await;
        sim.expel(via, region).await?;
        if sim.once_in(2) {
            sim.replace_disks(region, Vec::new());
            sim.bootstrap(region).await?;
        } else {
            sim.note(region, "expelled region returned");
        }
        self.reserved.set(None);
        sim.reconnect(region);
        Ok(())
    }
}
