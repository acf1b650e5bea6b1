//! Local token buckets and global admission control over a network that drops and delays responses. Together they must
//! admit a table's limit, however the load is distributed.

use evenkeel_admission::{AccessKind, GlobalAdmission, LocalBuckets};
use evenkeel_host::random::Random;
use evenkeel_model::catalogue::{PartitionSettings, Throughput};
use evenkeel_model::{TableId, Units};
use evenkeel_wire::message::Shares;
use std::mem;
use std::ops::RangeInclusive;

const TABLE: TableId = TableId(7);
/// The table's initial limit, in writes per second.
const LIMIT: u64 = 1000;
const SECOND_US: u64 = 1_000_000;
const STEP_US: u64 = 1000;
const INTERVAL_US: u64 = SECOND_US / 2;
/// Acceptable ratio of admitted throughput to the limit.
const PROMISED: RangeInclusive<f64> = 0.97..=1.03;

struct World {
    all_buckets: Vec<LocalBuckets>,
    /// While this is `None`, requests get no response.
    global_admission: Option<GlobalAdmission>,
    /// Outstanding demand per requester, in thousandths of a write.
    due: Vec<u64>,
    /// The arrival time and recipient of each response.
    answers: Vec<(u64, usize, Shares)>,
    lost_permille: u64,
    late_us_max: u64,
    random: Random,
    created_us: u64,
    /// The table's limit in writes per second, and its settings version.
    limit: u64,
    version: u64,
    now_us: u64,
}

impl World {
    fn new(all_buckets: usize) -> World {
        World {
            all_buckets: (0..all_buckets as u64).map(LocalBuckets::new).collect(),
            global_admission: Some(GlobalAdmission::new(0)),
            due: vec![0; all_buckets],
            answers: Vec::new(),
            lost_permille: 0,
            late_us_max: 20_000,
            random: Random(1),
            created_us: 0,
            limit: LIMIT,
            version: 1,
            now_us: 0,
        }
    }

    /// Offers each requester its `load` in writes per second. Returns the admitted writes as a fraction of the limit.
    fn run(&mut self, seconds: u64, load: &[u64]) -> f64 {
        let throughput = Some(Throughput { read_units: 1, write_units: self.limit });
        let settings =
            PartitionSettings { version: self.version, throughput, ..PartitionSettings::default() };
        let mut given = 0u32;
        let end_us = self.now_us + seconds * SECOND_US;
        while self.now_us < end_us {
            for (at, load) in load.iter().enumerate() {
                self.ask(at);
                self.due[at] += load;
                while self.due[at] >= 1000 {
                    self.due[at] -= 1000;
                    match self.all_buckets[at].take(
                        TABLE,
                        &settings,
                        AccessKind::Write,
                        Units::ONE,
                        self.now_us,
                    ) {
                        Ok(()) => given += 1,
                        Err(_) => self.all_buckets[at].refuse(TABLE, AccessKind::Write, Units::ONE),
                    }
                }
            }
            let (arrived, in_flight): (Vec<_>, Vec<_>) =
                mem::take(&mut self.answers).into_iter().partition(|(at_us, ..)| *at_us <= self.now_us);
            self.answers = in_flight;
            for (_, at, shares) in arrived {
                self.all_buckets[at].receive(&shares, self.now_us);
            }
            self.now_us += STEP_US;
        }
        f64::from(given) / (self.limit * seconds) as f64
    }

    /// Sends a requester's share request if it is due. Requests are staggered.
    fn ask(&mut self, at: usize) {
        let turn_us = at as u64 * INTERVAL_US / self.all_buckets.len() as u64 / STEP_US * STEP_US;
        if self.now_us % INTERVAL_US != turn_us {
            return;
        }
        let request = self.all_buckets[at].ask(self.now_us);
        let Some(global_admission) = &mut self.global_admission else { return };
        let shares = global_admission.grant(&request, |_| self.now_us - self.created_us, self.now_us);
        let is_lost = self.random.below(1000) < self.lost_permille;
        let late_us = self.random.below(self.late_us_max);
        if !is_lost {
            self.answers.push((self.now_us + late_us, at, shares));
        }
    }
}

#[test]
fn a_table_gets_its_limit_through_any_router() {
    let loads: [&[u64]; 5] = [
        &[1500, 1500],
        &[3000, 0],
        &[700, 300, 200],
        &[1100, 550, 370, 280, 220, 180, 160, 140],
        &[0, 0, 0, 0, 0, 0, 0, 3000],
    ];
    for load in loads {
        let mut world = World::new(load.len());
        world.run(10, load);
        let used = world.run(20, load);
        assert!(PROMISED.contains(&used), "{used} of the limit with {load:?}");
    }
}

#[test]
fn a_table_gets_its_limit_through_many_workers() {
    let mut world = World::new(64);
    for busy in [0..64, 0..8, 40..64] {
        let load: Vec<u64> = (0..64).map(|worker| if busy.contains(&worker) { 200 } else { 1 }).collect();
        world.run(10, &load);
        let used = world.run(10, &load);
        assert!(PROMISED.contains(&used), "{used} of the limit with {busy:?}");
    }
}

#[test]
fn lost_and_late_answers_change_little() {
    for seed in 1..=5 {
        let mut world =
            World { lost_permille: 100, late_us_max: 400_000, random: Random(seed), ..World::new(3) };
        let load = [2000, 1000, 500];
        world.run(10, &load);
        let used = world.run(20, &load);
        assert!(PROMISED.contains(&used), "seed={seed}: {used} of the limit");
    }
}

#[test]
fn load_may_change_over_from_one_to_the_other() {
    let mut world = World::new(2);
    world.run(10, &[3000, 0]);
    for load in [[0, 3000], [3000, 0], [0, 3000]] {
        let used = world.run(10, &load);
        assert!(PROMISED.contains(&used), "{used} of the limit with {load:?}");
    }
}

#[test]
fn usage_under_a_higher_limit_is_no_debt_under_a_lower_one() {
    let mut world = World::new(2);
    world.run(10, &[1500, 1500]);
    (world.limit, world.version) = (10, 2);
    world.run(2, &[50, 50]);
    let used = world.run(40, &[50, 50]);
    assert!(PROMISED.contains(&used), "{used} of the new limit");
}

#[test]
fn a_start_neither_throttles_at_once_nor_later_for_long() {
    let mut world = World::new(8);
    let load = [375; 8];
    assert!(world.run(1, &load) > 2.0, "the others are still unknown");
    for second in 2..10 {
        let used = world.run(1, &load);
        assert!(used > 0.3, "{used} of the limit in second {second}");
    }
    let used = world.run(10, &load);
    assert!(PROMISED.contains(&used), "{used} of the limit");
}

#[test]
fn burst_capacity_is_capped_at_five_minutes() {
    // The last table was created after 60 s and is still unused.
    for (quiet_s, load, made_s, saved_s) in
        [(100, 50, 0, 90.0), (400, 50, 0, 300.0), (100, 0, 0, 100.0), (100, 0, 60, 40.0)]
    {
        let mut world = World { created_us: made_s * SECOND_US, ..World::new(2) };
        world.run(quiet_s, &[load, load]);
        let loud_s = 40;
        let used_s = world.run(loud_s, &[10_000, 10_000]) * loud_s as f64;
        let part = used_s / (saved_s + loud_s as f64);
        assert!(PROMISED.contains(&part), "{used_s} seconds of the limit after {quiet_s} quiet ones");
        let used = world.run(10, &[10_000, 10_000]);
        assert!(PROMISED.contains(&used), "{used} of the limit once that is spent");
    }
}

#[test]
fn losing_global_admission_costs_only_burst_capacity() {
    let mut world = World::new(3);
    let load = [2000, 800, 200];
    world.run(10, &load);
    world.global_admission = None;
    let alone = world.run(10, &load);
    assert!(PROMISED.contains(&alone), "{alone} of the limit with the last shares");
    world.global_admission = Some(GlobalAdmission::new(world.now_us));
    let seconds = 10;
    let beyond_s = (world.run(seconds, &load) - 1.0) * seconds as f64;
    assert!((-0.3..=2.0).contains(&beyond_s), "{beyond_s} seconds of the limit beyond it");
    let used = world.run(10, &load);
    assert!(PROMISED.contains(&used), "{used} of the limit with a new controller");
}
