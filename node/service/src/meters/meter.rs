//! One partition's load and hot keys on this core.

use super::outcome::RequestTally;
use evenkeel_admission::{AccessKind, Allocation, Headroom, Heat, HeatAnalysis, TenantShares, Verdict};
use evenkeel_model::catalogue::{PartitionRow, PartitionSettings, Throughput, WARM_ON_DEMAND};
use evenkeel_model::units::Usage;
use evenkeel_model::{Generation, Units};
use evenkeel_wire::message::{self, Remedy};
use std::cell::{Cell, RefCell};

/// A partition's minimum fraction of its table's throughput. One split inside an item collection owns almost no hash
/// space.
const PART_MIN: f64 = 0.1;
/// A partition's minimum allocated capacity. It is negligible for a core, and with less a low-throughput table could
/// not run two concurrent requests on a busy core.
const ALLOCATED_MIN: Units = Units(10 * Units::ONE.0);
/// Keys are not tracked below one read unit per second.
const TRACKED_LOAD_MIN: Units = Units(Units::ONE.0 / 3);
/// Interval between hot key evaluations.
const KEY_CHECK_INTERVAL_US: u64 = 10_000_000;
/// The time over which usage is averaged.
const AVERAGING_US: f64 = 5_000_000.0;

/// Converts units to load: three read units equal one write unit.
pub fn load(access: AccessKind, units: Units) -> Units {
    match access {
        AccessKind::Read => Units(units.0 / 3),
        AccessKind::Write => units,
    }
}

pub struct Meter {
    pub generation: Generation,
    /// The headroom of its other members' cores, which limits writes.
    pub others: Cell<Headroom>,
    /// Whether it is ticked every second.
    pub is_awake: Cell<bool>,
    /// Requests since the last tick: of routers, then of native clients.
    pub requests: RefCell<[RequestTally; 2]>,
    /// Its fraction of the table's hash space.
    part: f64,
    state: RefCell<State>,
}

struct State {
    allocation: Allocation,
    flow: Flow,
    /// Key statistics, if tracked, and when they were last evaluated.
    heat: Option<(Heat, u64)>,
    analysis: Option<HeatAnalysis>,
    /// Present from the first vector search on.
    tenants: Option<Box<TenantShares>>,
}

/// Usage and throttling, since the last tick and per second.
#[derive(Default)]
struct Flow {
    since_us: u64,
    used: Usage,
    attempts: u32,
    refused: u32,
    rate: Usage,
    /// The fraction of requests throttled.
    refused_part: f64,
    /// No requests since the previous tick, and earlier usage has decayed to zero.
    is_drained: bool,
}

impl Meter {
    /// A meter for a partition with this previous peak load.
    pub fn new(row: &PartitionRow, cap: Units, peak: Units, now_us: u64) -> Meter {
        let mut allocation = Allocation::new(cap, now_us);
        allocation.inherit(peak);
        let flow = Flow { since_us: now_us, ..Flow::default() };
        let state = RefCell::new(State { allocation, flow, heat: None, analysis: None, tenants: None });
        let generation = row.generation;
        let others = Cell::default();
        let is_awake = Cell::default();
        Meter { generation, others, is_awake, requests: RefCell::default(), part: part_of_table(row), state }
    }

    /// Reserves units for a request. Never throttles if `room` is `None`. The partition's limit does not reject a
    /// guaranteed one.
    pub fn take(
        &self,
        access: AccessKind,
        units: Units,
        room: Option<Headroom>,
        is_guaranteed: bool,
        now_us: u64,
    ) -> Verdict {
        let State { allocation, flow, .. } = &mut *self.state.borrow_mut();
        let load = load(access, units);
        let verdict = match room {
            Some(room) if is_guaranteed => allocation.take_guaranteed(load, room, now_us),
            Some(room) => allocation.take(load, room, now_us),
            None => {
                allocation.settle(load);
                Verdict::Admit
            }
        };
        flow.attempts = flow.attempts.saturating_add(1);
        flow.refused = flow.refused.saturating_add(u32::from(verdict != Verdict::Admit));
        verdict
    }

    /// Whether a tenant's next search is within its share of the limit `cap`.
    pub fn covers_tenant(&self, tenant: u64, cap: Units, now_us: u64) -> bool {
        let tenants = &mut self.state.borrow_mut().tenants;
        tenants.get_or_insert_with(|| Box::new(TenantShares::new(cap, now_us))).covers(tenant, now_us)
    }

    /// Charges a search to its tenant's share.
    pub fn settle_tenant(&self, tenant: u64, units: Units) {
        if let Some(tenants) = &mut self.state.borrow_mut().tenants {
            tenants.settle(tenant, load(AccessKind::Read, units));
        }
    }

    /// Whether this replica has served vector searches.
    pub fn is_searched(&self) -> bool {
        self.state.borrow().tenants.is_some()
    }

    /// Whether a write fits this headroom.
    pub fn has_room(&self, units: Units, room: Headroom, now_us: u64) -> bool {
        self.state.borrow().allocation.clone().take(load(AccessKind::Write, units), room, now_us)
            != Verdict::NoRoom
    }

    /// Settles a request's actual cost for this key; `taken` was reserved.
    pub fn settle(&self, access: AccessKind, taken: Units, units: Units, key: &[u8]) {
        self.give_back(access, taken - units);
        let State { flow, heat, .. } = &mut *self.state.borrow_mut();
        match access {
            AccessKind::Read => flow.used.reads += units,
            AccessKind::Write => flow.used.writes += units,
        }
        if let Some((heat, _)) = heat {
            heat.record(key, load(access, units));
        }
    }

    /// Refunds reserved units.
    pub fn give_back(&self, access: AccessKind, units: Units) {
        if units != Units::ZERO {
            self.state.borrow_mut().allocation.settle(-load(access, units));
        }
    }

    /// The highest load so far.
    pub fn peak(&self) -> Units {
        self.state.borrow().allocation.peak()
    }

    /// Its load, its hottest keys, and how they are being handled.
    pub fn heat(&self) -> message::Heat {
        let State { flow, heat, analysis, .. } = &*self.state.borrow();
        let (remedy, keys) = match (analysis, heat) {
            (Some(analysis), _) => (analysis.remedy, analysis.keys.clone()),
            (None, Some((heat, _))) => (Remedy::NotNeeded, heat.keys()),
            (None, None) => (Remedy::NotNeeded, Vec::new()),
        };
        let refused_permille = (flow.refused_part * 1000.0).round() as u16;
        message::Heat { used: flow.rate, refused_permille, remedy, keys }
    }

    /// The load per second and the split key, if the load calls for a split.
    pub fn boundary(&self) -> Option<(Units, Vec<u8>)> {
        let State { flow, analysis, .. } = &*self.state.borrow();
        Some((flow.load(), analysis.as_ref()?.key.clone()?))
    }

    /// Resumes after an idle period, which averages exclude.
    pub fn wake(&self, settings: &PartitionSettings, cap: Units, now_us: u64) {
        self.state.borrow_mut().flow.since_us = now_us;
        self.tick(settings, cap, now_us);
    }

    /// Whether further idle ticks would change nothing. True after a minute or two.
    pub fn is_quiescent(&self) -> bool {
        self.state.borrow().flow.is_drained
    }

    /// Runs once per second while active. `cap` is the per-partition limit.
    pub fn tick(&self, settings: &PartitionSettings, cap: Units, now_us: u64) {
        let State { allocation, flow, tenants, .. } = &mut *self.state.borrow_mut();
        if let Some(tenants) = tenants {
            tenants.change(cap, now_us);
        }
        allocation.change(cap, allocated(settings, self.part, allocation.peak()), now_us);
        flow.tick(now_us);
    }

    /// Its priority for hot key tracking; `None` if nearly idle. A tracked partition is displaced only by one with
    /// twice its load.
    pub fn weight(&self) -> Option<Units> {
        let State { flow, heat, .. } = &*self.state.borrow();
        let load = flow.load();
        let weight = if heat.is_some() { load + load } else { load };
        (load >= TRACKED_LOAD_MIN).then_some(weight)
    }

    /// Enables key tracking and evaluates the keys periodically.
    pub fn evaluate_keys(&self, cap: Units, now_us: u64) {
        let State { heat, analysis, .. } = &mut *self.state.borrow_mut();
        let (heat, looked_us) = heat.get_or_insert_with(|| (Heat::new(now_us), now_us));
        if now_us.saturating_sub(*looked_us) >= KEY_CHECK_INTERVAL_US {
            (*analysis, *looked_us) = (Some(heat.analyze(cap, now_us)), now_us);
        }
    }

    /// Disables key tracking.
    pub fn forget_keys(&self) {
        let State { heat, analysis, .. } = &mut *self.state.borrow_mut();
        (*heat, *analysis) = (None, None);
    }
}

impl Flow {
    /// The load per second.
    fn load(&self) -> Units {
        load(AccessKind::Read, self.rate.reads) + load(AccessKind::Write, self.rate.writes)
    }

    fn tick(&mut self, now_us: u64) {
        let span_us = now_us.saturating_sub(self.since_us) as f64;
        if span_us <= 0.0 {
            return;
        }
        let weight = (span_us / AVERAGING_US).min(1.0);
        let near = |before: Units, used: Units| {
            let now = used.0 as f64 * 1e6 / span_us;
            Units((before.0 as f64 + (now - before.0 as f64) * weight) as i64)
        };
        self.rate = Usage {
            reads: near(self.rate.reads, self.used.reads),
            writes: near(self.rate.writes, self.used.writes),
        };
        if self.attempts > 0 {
            let refused_part = f64::from(self.refused) / f64::from(self.attempts);
            self.refused_part += (refused_part - self.refused_part) * weight;
        }
        self.is_drained = self.attempts == 0 && self.rate == Usage::default();
        (self.since_us, self.used, self.attempts, self.refused) = (now_us, Usage::default(), 0, 0);
    }
}

/// A partition's fraction of the hash space.
fn part_of_table(row: &PartitionRow) -> f64 {
    // An encoded key begins with its hash.
    let place = |key: &[u8]| {
        let mut hash = [0; 8];
        let bytes = key.len().min(hash.len());
        hash[..bytes].copy_from_slice(&key[..bytes]);
        u64::from_be_bytes(hash) as f64 / 2f64.powi(64)
    };
    row.upper.as_deref().map_or(1.0, place) - place(&row.lower)
}

/// A partition's guaranteed capacity. For on-demand tables it is twice the previous peak, and at least DynamoDB's
/// initial throughput.
fn allocated(settings: &PartitionSettings, part: f64, peak: Units) -> Units {
    let part_of = |Throughput { read_units, write_units }: Throughput| {
        let whole = load(AccessKind::Read, Units::whole(read_units))
            + load(AccessKind::Write, Units::whole(write_units));
        Units((whole.0 as f64 * part.max(PART_MIN)) as i64)
    };
    match settings.throughput {
        Some(throughput) => part_of(throughput).max(ALLOCATED_MIN),
        None => (peak + peak).max(part_of(WARM_ON_DEMAND)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: u64 = 1_000_000;

    fn units(units: u64) -> Units {
        Units::whole(units)
    }

    fn row(lower: u8, upper: Option<u8>) -> PartitionRow {
        let catalogue = PartitionRow::catalogue(Vec::new());
        PartitionRow { lower: vec![lower], upper: upper.map(|upper| vec![upper]), ..catalogue }
    }

    #[test]
    fn a_partition_is_allocated_its_fraction_of_the_table() {
        let provisioned = PartitionSettings {
            throughput: Some(Throughput { read_units: 3000, write_units: 1000 }),
            ..PartitionSettings::default()
        };
        let small = Some(Throughput { read_units: 1, write_units: 1 });
        let small = PartitionSettings { throughput: small, ..PartitionSettings::default() };
        let on_demand = PartitionSettings::default();
        for (settings, lower, upper, peak, expected) in [
            (provisioned, 0, None, 0, 2000),
            (provisioned, 0x40, Some(0x80), 0, 500),
            (provisioned, 0x40, Some(0x41), 9999, 200),
            (small, 0x40, Some(0x80), 0, 10),
            (on_demand, 0, None, 0, 8000),
            (on_demand, 0x80, Some(0xC0), 500, 2000),
            (on_demand, 0x80, Some(0xC0), 1500, 3000),
            (on_demand, 0x80, Some(0x81), 0, 800),
        ] {
            let part = part_of_table(&row(lower, upper));
            assert_eq!(allocated(&settings, part, units(peak)), units(expected), "{settings:?} {part}");
        }
    }

    #[test]
    fn usage_and_throttling_are_averaged_over_seconds() {
        let meter = Meter::new(&row(0, None), units(100), Units::ZERO, 0);
        for second in 1..=40 {
            let now_us = second * SECOND_US;
            let attempts = (0..40)
                .map(|_| meter.take(AccessKind::Write, units(5), Some(Headroom::Plenty), false, now_us));
            let taken = attempts.filter(|verdict| *verdict == Verdict::Admit).count();
            for _ in 0..taken {
                meter.settle(AccessKind::Write, units(5), units(5), b"key");
            }
            meter.tick(&PartitionSettings::default(), units(100), now_us);
        }
        let state = meter.state.borrow();
        assert!((99.0..101.0).contains(&state.flow.rate.writes.as_f64()), "its cap: {:?}", state.flow.rate);
        assert!((0.49..0.51).contains(&state.flow.refused_part), "{}", state.flow.refused_part);
    }

    #[test]
    fn hot_keys_are_reported_soon_and_handled_if_the_partition_is_busy() {
        let meter = Meter::new(&row(0, None), units(100), Units::ZERO, 0);
        let second = |second: u64, writes: u64| {
            for write in 0..writes {
                meter.settle(AccessKind::Write, Units::ZERO, units(1), &[write as u8]);
            }
            meter.tick(&PartitionSettings::default(), units(100), second * SECOND_US);
            let weight = meter.weight();
            meter.evaluate_keys(units(100), second * SECOND_US);
            (weight, meter.heat().keys.len(), meter.heat().remedy)
        };
        assert_eq!(second(1, 0), (None, 0, Remedy::NotNeeded));
        let (weight, keys, remedy) = second(2, 5);
        assert!(weight.is_some_and(|weight| (units(1)..units(3)).contains(&weight)), "{weight:?}");
        assert_eq!((keys, remedy), (5, Remedy::NotNeeded), "before the first look");
        for at in 3..44 {
            second(at, 90);
        }
        let (_, keys, remedy) = second(44, 90);
        assert!(keys > 0 && remedy == Remedy::Split, "{keys} {remedy:?}");
        meter.forget_keys();
        assert_eq!((meter.heat().keys.len(), meter.boundary()), (0, None));
    }
}
