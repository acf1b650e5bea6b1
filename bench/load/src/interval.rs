//! Results of a time interval: latencies by operation kind, and errors.
//!
//! Intervals can be merged across threads and over time, so a load of any length keeps at most one per thread.

use crate::operation::{Fault, FaultKind, Kind};
use crate::probe::MachineStalls;
use evenkeel_model::cold::SortedMap;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Longer latencies are clamped to this.
pub(crate) const LATENCY_NS_MAX: u64 = 3_600_000_000_000;
/// Significant digits of latencies.
const DIGITS: u8 = 3;
/// Maximum distinct error codes. Bounds memory if a target returns a new code with every response.
const CODES_MAX: usize = 64;
const OTHER_CODES: &str = "others";
/// Operations of earlier stages that last longer into a stage are a backlog.
const INHERITED_TIME_MAX: Duration = Duration::from_millis(100);

/// Results of the operations that completed in a time interval.
///
/// An operation belongs to the stage in which it was due. Those of earlier stages count only in `late` and `inherited`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Interval {
    /// Index of the plan's stage.
    #[serde(rename = "stretch")]
    pub stage: usize,
    /// Start time, relative to the start of the load.
    pub from: Duration,
    pub until: Duration,
    /// Operations started. Completions may include operations of earlier intervals of the stage.
    pub begun: u64,
    /// Operations that were scheduled but never started.
    pub left_out: u64,
    /// Whether arrivals outpaced completions.
    pub is_overloaded: bool,
    /// Whether a backlog built up because the target was unresponsive.
    #[serde(default)]
    pub was_gone: bool,
    /// Scheduling lag in nanoseconds: the generator's own error.
    #[serde(with = "as_bytes")]
    pub lateness_ns: Histogram<u64>,
    /// CPU time of the load threads.
    pub processor_time: Duration,
    /// Completed operations by kind.
    pub latencies: SortedMap<Kind, Latencies>,
    /// Failures by error code.
    pub faults: SortedMap<String, Faults>,
    /// The age of each kind's oldest operation in flight at the end. It shows an outage before anything completes.
    #[serde(default)]
    pub oldest_in_flight: SortedMap<Kind, Duration>,
    /// Stalls of the machine that generates the load.
    #[serde(default)]
    pub machine_stalls: MachineStalls,
    /// The results of earlier stages' operations, by how many stages earlier they were due. Each one's `until` is its last
    /// completion, relative to `from`.
    #[serde(default, skip_serializing_if = "SortedMap::is_empty")]
    pub late: SortedMap<usize, Interval>,
    #[serde(default)]
    pub inherited: Inherited,
}

/// Operations of earlier stages that completed or were skipped during a stage, and so competed with its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Inherited {
    pub operations: u64,
    /// Time from the start of the stage to the last of these completions.
    pub lasted: Duration,
}

impl Inherited {
    /// Whether they outlasted the operations that any healthy stage leaves in flight.
    pub fn is_backlog(self) -> bool {
        self.lasted > INHERITED_TIME_MAX
    }

    pub(crate) fn add(&mut self, other: Inherited) {
        self.operations += other.operations;
        self.lasted = self.lasted.max(other.lasted);
    }
}

/// Completed and skipped operations of one kind.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Latencies {
    /// Latency of all operations from their scheduled start, in nanoseconds. It is a lower bound unless they succeeded.
    #[serde(with = "as_bytes")]
    pub intended_ns: Histogram<u64>,
    /// Latency of successes from their actual start.
    #[serde(with = "as_bytes")]
    pub service_ns: Histogram<u64>,
    pub throttled: u64,
    /// Operations that failed for other reasons.
    pub failed: u64,
    /// Operations that were scheduled but never started.
    #[serde(default)]
    pub skipped: u64,
    /// The least lower bound among the latencies. Percentiles below it are exact.
    #[serde(default)]
    pub lower_bound_min: Option<Duration>,
}

/// Failures with the same code.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Faults {
    pub kind: FaultKind,
    pub count: u64,
    /// The first error message.
    pub first: String,
}

impl Interval {
    pub fn new(stage: usize, from: Duration) -> Interval {
        Interval {
            stage,
            from,
            until: from,
            begun: 0,
            left_out: 0,
            is_overloaded: false,
            was_gone: false,
            lateness_ns: histogram(),
            processor_time: Duration::ZERO,
            latencies: SortedMap::new(),
            faults: SortedMap::new(),
            oldest_in_flight: SortedMap::new(),
            machine_stalls: MachineStalls::default(),
            late: SortedMap::new(),
            inherited: Inherited::default(),
        }
    }

    /// Where an operation counts that was due in `stage`, which is this interval's or an earlier one.
    pub(crate) fn of_stage(&mut self, stage: usize) -> &mut Interval {
        match self.stage - stage {
            0 => self,
            earlier_by => self.late.entry(earlier_by).or_insert_with(|| Interval::new(stage, Duration::ZERO)),
        }
    }

    /// The results in `late`, each with the index of its stage.
    pub fn late_by_stage(&self) -> impl Iterator<Item = (usize, &Interval)> {
        self.late.iter().filter_map(|(earlier_by, late)| Some((self.stage.checked_sub(*earlier_by)?, late)))
    }

    /// Records a start and its scheduling lag.
    pub fn begin(&mut self, lateness: Duration) {
        self.begun += 1;
        record(&mut self.lateness_ns, lateness);
    }

    /// Records a completion, with its latency from the scheduled and the actual start. For a failure, `intended` is a
    /// lower bound.
    pub fn end(&mut self, kind: Kind, intended: Duration, service: Duration, result: Result<(), Fault>) {
        let latencies = self.latencies.entry(kind).or_default();
        match result {
            Ok(()) => {
                record(&mut latencies.intended_ns, intended);
                record(&mut latencies.service_ns, service);
            }
            Err(fault) => {
                latencies.record_lower_bound(intended);
                match fault.kind {
                    FaultKind::Throttled => latencies.throttled += 1,
                    FaultKind::Refused | FaultKind::Final | FaultKind::Unanswered => latencies.failed += 1,
                }
                self.fault(fault.code, Faults { kind: fault.kind, count: 1, first: fault.message });
            }
        }
    }

    /// Records an operation that was given up, unstarted, this long after its scheduled time.
    pub fn skip(&mut self, kind: Kind, waited: Duration) {
        let latencies = self.latencies.entry(kind).or_default();
        latencies.record_lower_bound(waited);
        latencies.skipped += 1;
        self.left_out += 1;
    }

    /// Merges another thread's interval, or a later one.
    pub fn add(&mut self, other: &Interval) {
        self.from = self.from.min(other.from);
        self.until = self.until.max(other.until);
        self.begun += other.begun;
        self.left_out += other.left_out;
        self.is_overloaded |= other.is_overloaded;
        self.was_gone |= other.was_gone;
        self.lateness_ns += &other.lateness_ns;
        self.processor_time += other.processor_time;
        for (kind, latencies) in &other.latencies {
            self.latencies.entry(*kind).or_default().add(latencies);
        }
        for (code, faults) in &other.faults {
            self.fault(code.clone(), faults.clone());
        }
        keep_longest(
            &mut self.oldest_in_flight,
            other.oldest_in_flight.iter().map(|(kind, age)| (*kind, *age)),
        );
        self.machine_stalls.add(other.machine_stalls);
        for (earlier_by, late) in &other.late {
            self.late.entry(*earlier_by).and_modify(|known| known.add(late)).or_insert_with(|| late.clone());
        }
        self.inherited.add(other.inherited);
    }

    /// Completed operations, including failures.
    pub fn ended(&self) -> u64 {
        self.latencies.values().map(Latencies::ended).sum()
    }

    fn fault(&mut self, code: String, faults: Faults) {
        let has_capacity = self.faults.len() < CODES_MAX || self.faults.contains_key(&code);
        let code = if has_capacity { code } else { OTHER_CODES.to_owned() };
        match self.faults.get_mut(&code) {
            Some(known) => known.count += faults.count,
            None => drop(self.faults.insert(code, faults)),
        }
    }
}

impl Latencies {
    /// Completed operations, including failures.
    pub fn ended(&self) -> u64 {
        self.service_ns.len() + self.throttled + self.failed
    }

    pub fn add(&mut self, other: &Latencies) {
        self.intended_ns += &other.intended_ns;
        self.service_ns += &other.service_ns;
        self.throttled += other.throttled;
        self.failed += other.failed;
        self.skipped += other.skipped;
        self.lower_bound_min = self.lower_bound_min.into_iter().chain(other.lower_bound_min).min();
    }

    fn record_lower_bound(&mut self, latency: Duration) {
        record(&mut self.intended_ns, latency);
        self.lower_bound_min = Some(self.lower_bound_min.map_or(latency, |least| least.min(latency)));
    }
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies {
            intended_ns: histogram(),
            service_ns: histogram(),
            throttled: 0,
            failed: 0,
            skipped: 0,
            lower_bound_min: None,
        }
    }
}

/// Adds times to a map that keeps the longest of each kind.
pub(crate) fn keep_longest<T: PartialOrd + Copy>(
    longest: &mut SortedMap<Kind, T>,
    times: impl IntoIterator<Item = (Kind, T)>,
) {
    for (kind, time) in times {
        let known = longest.entry(kind).or_insert(time);
        if time > *known {
            *known = time;
        }
    }
}

/// An empty histogram of times in nanoseconds.
pub fn histogram() -> Histogram<u64> {
    Histogram::new(DIGITS).expect("so few digits are supported")
}

pub fn record(histogram: &mut Histogram<u64>, time: Duration) {
    let ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).min(LATENCY_NS_MAX);
    histogram.record(ns).expect("the histogram grows with its values");
}

/// Serializes a histogram as a byte array in HdrHistogram's V2 format.
mod as_bytes {
    use hdrhistogram::Histogram;
    use hdrhistogram::serialization::{Deserializer as Reader, Serializer as _, V2Serializer};
    use serde::de::{Deserialize, Deserializer, Error as _};
    use serde::ser::{Error as _, Serialize, Serializer};

    pub fn serialize<S: Serializer>(histogram: &Histogram<u64>, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        let written = V2Serializer::new().serialize(histogram, &mut bytes);
        written
            .map_err(|error| S::Error::custom(format_args!("a histogram cannot be written: {error:?}")))?;
        bytes.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Histogram<u64>, D::Error> {
        let bytes = Vec::<u8>::deserialize(deserializer)?;
        let read = Reader::new().deserialize(&mut bytes.as_slice());
        let mut histogram: Histogram<u64> =
            read.map_err(|error| D::Error::custom(format_args!("invalid histogram: {error:?}")))?;
        // Values merged in later may be larger.
        histogram.auto(true);
        Ok(histogram)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn fault(code: &str, kind: FaultKind) -> Result<(), Fault> {
        Err(Fault { kind, code: code.to_owned(), message: format!("{code} it is") })
    }

    #[test]
    fn failures_are_counted_by_code_with_a_lower_bound_and_no_service_time() {
        let mut interval = Interval::new(0, ms(0));
        interval.begin(ms(1));
        interval.end(Kind::Get, ms(5), ms(4), Ok(()));
        interval.end(Kind::Get, ms(9), ms(9), fault("slow down", FaultKind::Throttled));
        interval.end(Kind::Put, ms(9), ms(9), fault("gone", FaultKind::Unanswered));
        interval.end(Kind::Put, ms(9), ms(9), fault("gone", FaultKind::Unanswered));
        let gets = &interval.latencies[&Kind::Get];
        assert_eq!((gets.service_ns.len(), gets.throttled, gets.failed), (1, 1, 0));
        assert!(gets.intended_ns.max() >= 9_000_000 && gets.service_ns.max() < 5_000_000);
        assert_eq!((gets.intended_ns.len(), gets.lower_bound_min), (2, Some(ms(9))));
        assert_eq!(interval.latencies[&Kind::Put].failed, 2);
        let gone = Faults { kind: FaultKind::Unanswered, count: 2, first: "gone it is".to_owned() };
        assert_eq!((&interval.faults["gone"], interval.ended(), interval.begun), (&gone, 4, 1));
    }

    #[test]
    fn intervals_merge_after_a_json_round_trip() {
        let mut total = Interval::new(0, ms(1_000));
        total.end(Kind::Get, ms(1), ms(1), Ok(()));
        let mut other = Interval::new(0, ms(0));
        other.until = ms(2_000);
        other.end(Kind::Get, ms(70_000), ms(3), Ok(()));
        other.end(Kind::Scan, ms(1), ms(1), fault("no", FaultKind::Refused));
        let sent = serde_json::to_string(&total).unwrap();
        let mut total: Interval = serde_json::from_str(&sent).unwrap();
        total.add(&other);
        assert_eq!((total.from, total.until, total.ended()), (ms(0), ms(2_000), 3));
        let longest = total.latencies[&Kind::Get].intended_ns.max();
        assert!((70_000_000_000..70_100_000_000).contains(&longest), "{longest}");
    }

    #[test]
    fn distinct_error_codes_are_bounded() {
        let mut interval = Interval::new(0, ms(0));
        for number in 0..1_000 {
            interval.end(Kind::Get, ms(1), ms(1), fault(&number.to_string(), FaultKind::Refused));
        }
        assert_eq!(interval.faults.len(), CODES_MAX + 1);
        assert_eq!(interval.faults.values().map(|faults| faults.count).sum::<u64>(), 1_000);
    }
}
