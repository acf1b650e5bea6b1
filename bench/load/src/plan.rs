//! A load's specification: rate, duration, dataset and workload.
//!
//! A plan is plain data, passed as JSON to the programs that measure other systems.

use crate::operation::{Dataset, Kind, Sizes};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

/// Item numbers have ten digits, and some are reserved for inserts.
const ITEMS_MAX: u64 = 9_000_000_000;
/// Allowed rates, in operations per second.
const RATES: RangeInclusive<f64> = 0.001..=10_000_000.0;
/// Maximum operation timeout and stage duration.
const TIME_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
const THREADS_MAX: u32 = 1024;
/// Preload concurrency, unless the load has more threads.
const PRELOADERS: u32 = 64;
/// Minimum timeout of a preload put. Targets are slower after startup and while their tables grow.
const FILL_TIMEOUT_MIN: Duration = Duration::from_secs(30);
/// Timeout of the entire preload.
const PRELOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The specification of a load.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub dataset: Dataset,
    pub workload: Workload,
    /// Stages, run in order on the same connections.
    #[serde(rename = "stretches")]
    pub stages: Vec<Stage>,
    /// The arrival process of open-loop stages.
    pub arrivals: Arrivals,
    /// In-flight limit across all threads.
    pub in_flight_max: u32,
    pub threads: u32,
    /// Per-operation timeout.
    pub timeout: Duration,
    /// Seed of all random choices.
    pub seed: u64,
    /// When the load starts, so that several machines start together; `None` for as soon as it is connected.
    #[serde(default)]
    pub start_at: Option<SystemTime>,
}

impl Plan {
    /// The preload plan, which puts each item once.
    pub fn preload(&self) -> Plan {
        let once = Stage { lasts: PRELOAD_TIMEOUT, pace: Pace::Closed, is_measured: false };
        Plan {
            workload: Workload::Fill,
            stages: vec![once],
            in_flight_max: self.threads.max(PRELOADERS),
            timeout: self.timeout.max(FILL_TIMEOUT_MIN),
            start_at: None,
            ..self.clone()
        }
    }

    /// Validates the plan.
    ///
    /// # Errors
    /// A description of the invalid setting.
    pub fn check(&self) -> Result<(), String> {
        let Plan { dataset, stages, in_flight_max, threads, timeout, .. } = self;
        if !(1..=THREADS_MAX).contains(threads) {
            return Err(format!("{threads} threads; expected 1 to {THREADS_MAX}"));
        }
        if in_flight_max < threads {
            return Err(format!("{in_flight_max} operations in flight are too few for {threads} threads"));
        }
        if !(1..=ITEMS_MAX).contains(&dataset.items) {
            return Err(format!("{} items; expected 1 to {ITEMS_MAX}", dataset.items));
        }
        let has_size = match &dataset.bytes {
            Sizes::Fixed(_) => true,
            Sizes::Between(least, most) => least <= most,
            Sizes::Weighted(sizes) => sizes.iter().any(|(_, weight)| *weight > 0),
        };
        if !has_size {
            return Err(format!("invalid item size {:?}", dataset.bytes));
        }
        if !(Duration::from_nanos(1)..=TIME_MAX).contains(timeout) {
            return Err(format!("invalid timeout {timeout:?}"));
        }
        if stages.is_empty() {
            return Err("the plan has no steps".to_owned());
        }
        stages.iter().try_for_each(Stage::check)?;
        self.workload.check()
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Stage {
    /// How long new operations are started.
    pub lasts: Duration,
    /// The offered load.
    pub pace: Pace,
    /// False for a warm-up.
    pub is_measured: bool,
}

impl Stage {
    fn check(&self) -> Result<(), String> {
        if !(Duration::from_nanos(1)..=TIME_MAX).contains(&self.lasts) {
            return Err(format!("invalid step duration {:?}", self.lasts));
        }
        match self.pace {
            Pace::Open { from_per_second, to_per_second } => {
                match [from_per_second, to_per_second].into_iter().find(|rate| !RATES.contains(rate)) {
                    Some(rate) => Err(format!(
                        "{rate} operations per second; expected {} to {}",
                        RATES.start(),
                        RATES.end()
                    )),
                    None => Ok(()),
                }
            }
            Pace::Closed => Ok(()),
        }
    }
}

/// The offered load of a stage.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pace {
    /// A closed loop at the in-flight limit.
    Closed,
    /// An open loop whose rate ramps linearly.
    Open { from_per_second: f64, to_per_second: f64 },
}

impl Pace {
    /// An open loop at a constant rate.
    pub fn fixed(per_second: f64) -> Pace {
        Pace::Open { from_per_second: per_second, to_per_second: per_second }
    }
}

/// The arrival process of an open loop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Arrivals {
    /// At equal intervals.
    Even,
    /// A Poisson process, as from many independent clients.
    Poisson,
}

/// The operations of a load.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Each item is put once; then the load ends.
    Fill,
    /// Operations are drawn at random.
    Mix {
        kinds: Vec<(Kind, u32)>,
        keys: Keys,
        /// Percentage of puts that insert new items.
        inserts_percent: u32,
        /// Upper bound of the random item limit of each query or scan.
        range_items_max: u32,
        batch_items: u32,
    },
}

impl Workload {
    /// Whether any of its operations changes an item.
    pub fn writes(&self) -> bool {
        let reads = |kind: &Kind| {
            matches!(kind, Kind::Get | Kind::GetAny | Kind::Query | Kind::Scan | Kind::BatchGet)
        };
        match self {
            Workload::Fill => true,
            Workload::Mix { kinds, .. } => !kinds.iter().all(|(kind, _)| reads(kind)),
        }
    }

    /// Equally frequent single-item operations on uniformly chosen items.
    pub fn uniform(kinds: &[Kind]) -> Workload {
        let kinds = kinds.iter().map(|kind| (*kind, 1)).collect();
        Workload::Mix { kinds, keys: Keys::Uniform, inserts_percent: 0, range_items_max: 1, batch_items: 1 }
    }

    fn check(&self) -> Result<(), String> {
        let Workload::Mix { kinds, keys, range_items_max, batch_items, .. } = self else { return Ok(()) };
        if kinds.iter().all(|(_, weight)| *weight == 0) {
            return Err("no operation has a weight".to_owned());
        }
        if *range_items_max == 0 || *batch_items == 0 {
            return Err("ranges and batches need items".to_owned());
        }
        let is_possible = match keys {
            Keys::Uniform | Keys::Sequential => true,
            Keys::Zipfian { exponent } | Keys::Latest { exponent } => *exponent > 0.0 && *exponent < 1.0,
            Keys::HotSpot { items_percent, operations_percent } => {
                [items_percent, operations_percent].into_iter().all(|percent| (0.0..=100.0).contains(percent))
            }
        };
        if is_possible { Ok(()) } else { Err(format!("invalid key distribution {keys:?}")) }
    }
}

/// A key distribution.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Keys {
    Uniform,
    /// YCSB's scrambled Zipfian: rank n of ten billion has a probability proportional to `n^-exponent`, and ranks are
    /// hashed onto the items.
    Zipfian {
        /// Between 0 and 1; YCSB has 0.99.
        exponent: f64,
    },
    /// The n-th newest item has a probability proportional to `n^-exponent`.
    Latest {
        exponent: f64,
    },
    /// The lowest-numbered items are hot.
    HotSpot {
        /// Percentage of items that are hot.
        items_percent: f64,
        /// Percentage of operations on hot items.
        operations_percent: f64,
    },
    /// In order, wrapping around.
    Sequential,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory;

    type Corruption = fn(&mut Plan);

    fn plan() -> Plan {
        memory::plan(Pace::Closed, Duration::from_secs(1))
    }

    #[test]
    fn plans_round_trip_through_json() {
        assert_eq!(plan().check(), Ok(()));
        let json = serde_json::to_string(&plan()).unwrap();
        assert_eq!(serde_json::from_str::<Plan>(&json).unwrap(), plan());
    }

    #[test]
    fn invalid_plans_are_rejected_with_a_reason() {
        let rate = |rate| Pace::Open { from_per_second: 1.0, to_per_second: rate };
        let cases: [(Corruption, &str); 9] = [
            (|plan| plan.threads = 0, "0 threads"),
            (|plan| plan.in_flight_max = 0, "too few for 1 threads"),
            (|plan| plan.dataset.items = 0, "0 items"),
            (|plan| plan.dataset.bytes = Sizes::Between(2, 1), "invalid item size"),
            (|plan| plan.timeout = Duration::ZERO, "invalid timeout"),
            (|plan| plan.stages.clear(), "no steps"),
            (|plan| plan.stages[0].lasts = Duration::MAX, "invalid step duration"),
            (|plan| plan.workload = Workload::uniform(&[]), "has a weight"),
            (|plan| plan.workload = "get=1".parse().map(without_keys).unwrap(), "invalid key distribution"),
        ];
        for (corrupt, reason) in cases {
            let mut plan = plan();
            corrupt(&mut plan);
            let refused = plan.check().unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
        for wrong in [0.0, -1.0, f64::NAN, f64::INFINITY] {
            let mut plan = plan();
            plan.stages[0].pace = rate(wrong);
            assert!(plan.check().unwrap_err().contains("operations per second"));
        }
    }

    fn without_keys(mut workload: Workload) -> Workload {
        if let Workload::Mix { keys, .. } = &mut workload {
            *keys = Keys::Zipfian { exponent: f64::NAN };
        }
        workload
    }
}
