//! What has ended in a stretch of time: latencies by kind of operation, and what went wrong.
//!
//! Intervals add up: those of several threads to one of the load, and those that follow each other to one of the whole.
//! So a load keeps no more than one of them for each thread, however long it lasts.

use crate::operation::{Fault, FaultKind, Kind};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest latency that is recorded exactly; longer ones count as this.
const LATENCY_NS_MAX: u64 = 3_600_000_000_000;
/// Significant digits of latencies.
const DIGITS: u8 = 3;
/// Most codes of faults that are kept apart. A system that makes up a code for each answer must not fill the memory.
const CODES_MAX: usize = 64;
const OTHER_CODES: &str = "others";

/// What has ended in a stretch of time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Interval {
    /// The stretch of the plan that it belongs to, by its place.
    pub stretch: usize,
    /// When it began, from the beginning of the load.
    pub from: Duration,
    /// When it ended.
    pub until: Duration,
    /// Operations that have begun. Those of earlier intervals may end in this one.
    pub begun: u64,
    /// Operations that were due and not begun, because too many others were in flight.
    pub left_out: u64,
    /// Whether operations came faster than the system ends them.
    pub is_overloaded: bool,
    /// Whether operations piled up because the system answered nothing at all for a time.
    #[serde(default)]
    pub was_gone: bool,
    /// How much later than they were due operations began, in nanoseconds: the error of the load itself.
    #[serde(with = "as_bytes")]
    pub lateness_ns: Histogram<u64>,
    /// Processor time of the threads that ask.
    pub processor_time: Duration,
    /// What has ended, by kind.
    pub latencies: BTreeMap<Kind, Latencies>,
    /// What went wrong, by code.
    pub faults: BTreeMap<String, Faults>,
}

/// Operations of one kind that have ended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Latencies {
    /// How long after it was due each success ended, in nanoseconds. In a closed loop this is the service time.
    #[serde(with = "as_bytes")]
    pub intended_ns: Histogram<u64>,
    /// How long after its beginning each success ended.
    #[serde(with = "as_bytes")]
    pub service_ns: Histogram<u64>,
    /// Operations that were throttled.
    pub throttled: u64,
    /// Operations that failed for other reasons.
    pub failed: u64,
}

/// Operations that went wrong in the same way.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Faults {
    /// What kind of failure it is.
    pub kind: FaultKind,
    /// How many.
    pub count: u64,
    /// What the first of them said.
    pub first: String,
}

impl Interval {
    /// Nothing has ended yet.
    pub fn new(stretch: usize, from: Duration) -> Interval {
        Interval {
            stretch,
            from,
            until: from,
            begun: 0,
            left_out: 0,
            is_overloaded: false,
            was_gone: false,
            lateness_ns: histogram(),
            processor_time: Duration::ZERO,
            latencies: BTreeMap::new(),
            faults: BTreeMap::new(),
        }
    }

    /// An operation has begun, this much later than it was due.
    pub fn begin(&mut self, lateness: Duration) {
        self.begun += 1;
        record(&mut self.lateness_ns, lateness);
    }

    /// An operation has ended, so long after it was due and so long after it began.
    pub fn end(&mut self, kind: Kind, intended: Duration, service: Duration, result: Result<(), Fault>) {
        let latencies = self.latencies.entry(kind).or_default();
        match result {
            Ok(()) => {
                record(&mut latencies.intended_ns, intended);
                record(&mut latencies.service_ns, service);
            }
            Err(fault) => {
                match fault.kind {
                    FaultKind::Throttled => latencies.throttled += 1,
                    FaultKind::Refused | FaultKind::Final | FaultKind::Unanswered => latencies.failed += 1,
                }
                self.fault(fault.code, Faults { kind: fault.kind, count: 1, first: fault.message });
            }
        }
    }

    /// Adds what another thread has seen, or what came later.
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
    }

    /// Operations that have ended, however they did.
    pub fn ended(&self) -> u64 {
        self.latencies.values().map(Latencies::ended).sum()
    }

    fn fault(&mut self, code: String, faults: Faults) {
        let has_room = self.faults.len() < CODES_MAX || self.faults.contains_key(&code);
        let code = if has_room { code } else { OTHER_CODES.to_owned() };
        match self.faults.get_mut(&code) {
            Some(known) => known.count += faults.count,
            None => drop(self.faults.insert(code, faults)),
        }
    }
}

impl Latencies {
    /// Operations that have ended, however they did.
    pub fn ended(&self) -> u64 {
        self.service_ns.len() + self.throttled + self.failed
    }

    /// Adds others.
    pub fn add(&mut self, other: &Latencies) {
        self.intended_ns += &other.intended_ns;
        self.service_ns += &other.service_ns;
        self.throttled += other.throttled;
        self.failed += other.failed;
    }
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies { intended_ns: histogram(), service_ns: histogram(), throttled: 0, failed: 0 }
    }
}

/// An empty histogram of times in nanoseconds.
pub fn histogram() -> Histogram<u64> {
    Histogram::new(DIGITS).expect("so few digits are supported")
}

/// Records a time.
pub fn record(histogram: &mut Histogram<u64>, time: Duration) {
    let ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).min(LATENCY_NS_MAX);
    histogram.record(ns).expect("the histogram grows with its values");
}

/// Histograms in JSON: the numbers of the bytes that HdrHistogram's own format (V2) has.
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
        // What is added later may be longer.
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
    fn what_fails_is_counted_by_its_code_and_not_among_latencies() {
        let mut interval = Interval::new(0, ms(0));
        interval.begin(ms(1));
        interval.end(Kind::Get, ms(5), ms(4), Ok(()));
        interval.end(Kind::Get, ms(9), ms(9), fault("slow down", FaultKind::Throttled));
        interval.end(Kind::Put, ms(9), ms(9), fault("gone", FaultKind::Unanswered));
        interval.end(Kind::Put, ms(9), ms(9), fault("gone", FaultKind::Unanswered));
        let gets = &interval.latencies[&Kind::Get];
        assert_eq!((gets.service_ns.len(), gets.throttled, gets.failed), (1, 1, 0));
        assert!(gets.intended_ns.max() >= 5_000_000 && gets.service_ns.max() < 5_000_000);
        assert_eq!(interval.latencies[&Kind::Put].failed, 2);
        let gone = Faults { kind: FaultKind::Unanswered, count: 2, first: "gone it is".to_owned() };
        assert_eq!((&interval.faults["gone"], interval.ended(), interval.begun), (&gone, 4, 1));
    }

    #[test]
    fn intervals_add_up_also_after_a_way_through_json() {
        let mut whole = Interval::new(0, ms(1_000));
        whole.end(Kind::Get, ms(1), ms(1), Ok(()));
        let mut other = Interval::new(0, ms(0));
        other.until = ms(2_000);
        other.end(Kind::Get, ms(70_000), ms(3), Ok(()));
        other.end(Kind::Scan, ms(1), ms(1), fault("no", FaultKind::Refused));
        let sent = serde_json::to_string(&whole).unwrap();
        let mut whole: Interval = serde_json::from_str(&sent).unwrap();
        whole.add(&other);
        assert_eq!((whole.from, whole.until, whole.ended()), (ms(0), ms(2_000), 3));
        let longest = whole.latencies[&Kind::Get].intended_ns.max();
        assert!((70_000_000_000..70_100_000_000).contains(&longest), "{longest}");
    }

    #[test]
    fn codes_without_end_do_not_fill_the_memory() {
        let mut interval = Interval::new(0, ms(0));
        for number in 0..1_000 {
            interval.end(Kind::Get, ms(1), ms(1), fault(&number.to_string(), FaultKind::Refused));
        }
        assert_eq!(interval.faults.len(), CODES_MAX + 1);
        assert_eq!(interval.faults.values().map(|faults| faults.count).sum::<u64>(), 1_000);
    }
}
