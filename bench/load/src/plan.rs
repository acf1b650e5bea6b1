//! What a load consists of: how much is asked, for how long, and of which items.
//!
//! A plan is data. It is given as JSON to programs that measure other systems.

use crate::operation::{Dataset, Kind, Sizes};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Most items. Their numbers have ten digits, and new ones need some, too.
const ITEMS_MAX: u64 = 9_000_000_000;
/// Operations a second that can be asked for.
const RATES: RangeInclusive<f64> = 0.001..=10_000_000.0;
/// Longest time that an operation may be given, and that a stretch may last.
const TIME_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
/// Most threads.
const THREADS_MAX: u32 = 1024;
/// Most items that are put at once before a load, unless it has more threads.
const FILLERS: u32 = 64;
/// How long each of these puts may take at least. A system is slower after its start, and while its tables grow.
const FILL_TIMEOUT_MIN: Duration = Duration::from_secs(30);
/// Longest time that all of them may take.
const FILLED_WITHIN: Duration = Duration::from_secs(24 * 3600);

/// A whole load.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// The items.
    pub dataset: Dataset,
    /// What is done with them.
    pub workload: Workload,
    /// Its parts, one after the other, on the same connections.
    pub stretches: Vec<Stretch>,
    /// How operations follow each other where their rate is given.
    pub arrivals: Arrivals,
    /// Most operations in flight, on all threads together.
    pub in_flight_max: u32,
    /// Threads that ask.
    pub threads: u32,
    /// How long an operation may take. One that takes longer has failed.
    pub timeout: Duration,
    /// Determines all that is drawn at random.
    pub seed: u64,
}

impl Plan {
    /// The plan that puts each item once, before this one is carried out.
    pub fn filling(&self) -> Plan {
        let once = Stretch { lasts: FILLED_WITHIN, pace: Pace::Closed, is_measured: false };
        Plan {
            workload: Workload::Fill,
            stretches: vec![once],
            in_flight_max: self.threads.max(FILLERS),
            timeout: self.timeout.max(FILL_TIMEOUT_MIN),
            ..self.clone()
        }
    }

    /// Whether it can be carried out.
    ///
    /// # Errors
    /// What makes no sense in it.
    pub fn check(&self) -> Result<(), String> {
        let Plan { dataset, stretches, in_flight_max, threads, timeout, .. } = self;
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
        if stretches.is_empty() {
            return Err("the plan has no steps".to_owned());
        }
        stretches.iter().try_for_each(Stretch::check)?;
        self.workload.check()
    }
}

/// A part of a load.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Stretch {
    /// How long operations begin.
    pub lasts: Duration,
    /// How many.
    pub pace: Pace,
    /// Whether its figures count. Those of a warm-up do not.
    pub is_measured: bool,
}

impl Stretch {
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

/// How many operations begin.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Pace {
    /// As many as are allowed in flight; each is followed by the next (a closed loop).
    Closed,
    /// So many a second, whether earlier ones have ended or not (an open loop). The rate goes evenly from the first to
    /// the second.
    Open {
        /// At the beginning.
        from_per_second: f64,
        /// At the end.
        to_per_second: f64,
    },
}

/// How operations follow each other in an open loop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Arrivals {
    /// At equal intervals.
    Even,
    /// At random, as from many clients who know nothing of each other: a Poisson process.
    Poisson,
}

/// What is done with items.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Each item is put once; then the load ends.
    Fill,
    /// Operations are drawn at random.
    Mix {
        /// The kinds, and how often each is drawn.
        kinds: Vec<(Kind, u32)>,
        /// Which items.
        keys: Keys,
        /// The part of puts that make new items, in percent.
        inserts_percent: u32,
        /// Most items of a query and a scan. How many are wanted is drawn anew each time.
        range_items_max: u32,
        /// How many items a batch has.
        batch_items: u32,
    },
}

impl Workload {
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

/// Which items are drawn more often than others.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Keys {
    /// None.
    Uniform,
    /// A few, all over the numbers: the n-th most frequent one is drawn in proportion to `n^-exponent`.
    Zipfian {
        /// Between 0 and 1; YCSB has 0.99.
        exponent: f64,
    },
    /// The newest ones, as by [`Keys::Zipfian`].
    Latest {
        /// The same.
        exponent: f64,
    },
    /// The first ones.
    HotSpot {
        /// How many of the items are hot, in percent.
        items_percent: f64,
        /// How many operations go to them, in percent.
        operations_percent: f64,
    },
    /// One after the other, and again from the beginning.
    Sequential,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory;

    type Spoil = fn(&mut Plan);

    fn plan() -> Plan {
        memory::plan(Pace::Closed, Duration::from_secs(1))
    }

    #[test]
    fn a_plan_is_the_same_after_a_way_through_json() {
        assert_eq!(plan().check(), Ok(()));
        let json = serde_json::to_string(&plan()).unwrap();
        assert_eq!(serde_json::from_str::<Plan>(&json).unwrap(), plan());
    }

    #[test]
    fn a_plan_that_makes_no_sense_is_refused_with_its_reason() {
        let rate = |rate| Pace::Open { from_per_second: 1.0, to_per_second: rate };
        let cases: [(Spoil, &str); 9] = [
            (|plan| plan.threads = 0, "0 threads"),
            (|plan| plan.in_flight_max = 0, "too few for 1 threads"),
            (|plan| plan.dataset.items = 0, "0 items"),
            (|plan| plan.dataset.bytes = Sizes::Between(2, 1), "invalid item size"),
            (|plan| plan.timeout = Duration::ZERO, "invalid timeout"),
            (|plan| plan.stretches.clear(), "no steps"),
            (|plan| plan.stretches[0].lasts = Duration::MAX, "invalid step duration"),
            (|plan| plan.workload = "get=1".parse().map(without_weights).unwrap(), "has a weight"),
            (|plan| plan.workload = "get=1".parse().map(without_keys).unwrap(), "invalid key distribution"),
        ];
        for (spoil, reason) in cases {
            let mut plan = plan();
            spoil(&mut plan);
            let refused = plan.check().unwrap_err();
            assert!(refused.contains(reason), "{refused}");
        }
        for wrong in [0.0, -1.0, f64::NAN, f64::INFINITY] {
            let mut plan = plan();
            plan.stretches[0].pace = rate(wrong);
            assert!(plan.check().unwrap_err().contains("operations per second"));
        }
    }

    fn without_weights(mut workload: Workload) -> Workload {
        if let Workload::Mix { kinds, .. } = &mut workload {
            kinds.clear();
        }
        workload
    }

    fn without_keys(mut workload: Workload) -> Workload {
        if let Workload::Mix { keys, .. } = &mut workload {
            *keys = Keys::Zipfian { exponent: f64::NAN };
        }
        workload
    }
}
