//! A load's time series, in bounded memory.
//!
//! Buckets start at one second. When there are too many, neighbours are merged and the width doubles. To allow that,
//! each keeps packed two-digit histograms; a thousand buckets take megabytes.

use super::{Figures, TimeSlice, seconds};
use crate::interval::keep_longest;
use crate::{Interval, Kind, Latencies, MachineStalls};
use evenkeel_model::cold::SortedMap;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer, V2Serializer};
use std::time::Duration;

/// Maximum number of buckets. Buckets of different stages are never merged.
const BUCKETS_MAX: usize = 1024;
/// Shorter intervals join the previous bucket, because their rate would be noise.
const LENGTH_MIN: Duration = Duration::from_millis(500);
/// Significant digits of bucket histograms.
const DIGITS: u8 = 2;

/// All time buckets so far.
#[derive(Debug)]
pub struct TimeSlices {
    /// The current bucket width.
    length: Duration,
    parts: Vec<OpenSlice>,
}

/// A bucket that may still grow.
#[derive(Debug)]
struct OpenSlice {
    stage: usize,
    from: Duration,
    until: Duration,
    operations: SortedMap<Kind, Operations>,
    oldest_in_flight_us: SortedMap<Kind, f64>,
    machine_stalls: MachineStalls,
}

/// A bucket's completed operations of one kind.
#[derive(Debug)]
struct Operations {
    figures: Figures,
    intended_ns: Vec<u8>,
    service_ns: Vec<u8>,
    lower_bound_min: Option<Duration>,
}

impl Default for TimeSlices {
    fn default() -> TimeSlices {
        TimeSlices { length: Duration::from_secs(1), parts: Vec::new() }
    }
}

impl TimeSlices {
    /// Records the next interval of up to a second. Operations that outlast their stage join its last bucket.
    pub fn take(&mut self, interval: &Interval) {
        for (stage, late) in interval.late_by_stage() {
            if let Some(last) = self.parts.iter_mut().rfind(|part| part.stage == stage) {
                last.add_operations(&late.latencies);
            }
        }
        let Interval { stage, from, until, latencies, oldest_in_flight, machine_stalls, .. } = interval;
        self.place(OpenSlice {
            stage: *stage,
            from: *from,
            until: *until,
            operations: pack_all(latencies, seconds(*from, *until)),
            oldest_in_flight_us: oldest_in_flight
                .iter()
                .map(|(kind, age)| (*kind, age.as_secs_f64() * 1e6))
                .collect(),
            machine_stalls: *machine_stalls,
        });
        if self.parts.len() > BUCKETS_MAX {
            self.length = self.length.saturating_mul(2);
            let parts = std::mem::take(&mut self.parts);
            parts.into_iter().for_each(|part| self.place(part));
        }
    }

    /// Returns all buckets. `step_of` maps a stage to its index among the measured ones.
    pub fn end(self, step_of: impl Fn(usize) -> Option<usize>) -> Vec<TimeSlice> {
        let turn = |part: OpenSlice| TimeSlice {
            at_seconds: part.from.as_secs_f64(),
            seconds: seconds(part.from, part.until),
            step: step_of(part.stage),
            operations: part.operations.into_iter().map(|(kind, all)| (kind, all.figures)).collect(),
            oldest_in_flight_us: part.oldest_in_flight_us,
            machine_stalls: part.machine_stalls,
        };
        self.parts.into_iter().map(turn).collect()
    }

    /// Merges `part` into the last bucket if it mostly falls there or is very short; otherwise starts a new bucket.
    fn place(&mut self, part: OpenSlice) {
        let is_short = part.until.saturating_sub(part.from) < LENGTH_MIN;
        let middle = (part.from + part.until) / 2;
        match self.parts.last_mut().filter(|last| last.stage == part.stage) {
            Some(last) if is_short || middle.saturating_sub(last.from) < self.length => last.add(&part),
            _ => self.parts.push(part),
        }
    }
}

impl OpenSlice {
    fn add(&mut self, next: &OpenSlice) {
        self.until = next.until;
        self.add_operations(&next.latencies());
        keep_longest(&mut self.oldest_in_flight_us, next.oldest_in_flight_us.clone());
        self.machine_stalls.add(next.machine_stalls);
    }

    fn add_operations(&mut self, more: &SortedMap<Kind, Latencies>) {
        let mut both = self.latencies();
        for (kind, latencies) in more {
            both.entry(*kind).or_default().add(latencies);
        }
        self.operations = pack_all(&both, seconds(self.from, self.until));
    }

    fn latencies(&self) -> SortedMap<Kind, Latencies> {
        let unpacked = self.operations.iter().map(|(kind, operations)| {
            let latencies = Latencies {
                intended_ns: unpack(&operations.intended_ns),
                service_ns: unpack(&operations.service_ns),
                throttled: operations.figures.throttled,
                failed: operations.figures.failed,
                skipped: operations.figures.skipped,
                lower_bound_min: operations.lower_bound_min,
            };
            (*kind, latencies)
        });
        unpacked.collect()
    }
}

fn pack_all(latencies: &SortedMap<Kind, Latencies>, seconds: f64) -> SortedMap<Kind, Operations> {
    let packed = |latencies: &Latencies| Operations {
        figures: Figures::new(latencies, seconds),
        intended_ns: pack(&latencies.intended_ns),
        service_ns: pack(&latencies.service_ns),
        lower_bound_min: latencies.lower_bound_min,
    };
    latencies.iter().map(|(kind, latencies)| (*kind, packed(latencies))).collect()
}

fn pack(times_ns: &Histogram<u64>) -> Vec<u8> {
    let mut coarse = Histogram::<u64>::new(DIGITS).expect("so few digits are supported");
    coarse += times_ns;
    let mut bytes = Vec::new();
    V2Serializer::new().serialize(&coarse, &mut bytes).expect("a vector has room for it");
    bytes
}

fn unpack(mut bytes: &[u8]) -> Histogram<u64> {
    let mut times_ns: Histogram<u64> =
        Deserializer::new().deserialize(&mut bytes).expect("it was packed here");
    // Values merged in later may be larger.
    times_ns.auto(true);
    times_ns
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// One get with a latency of `ms`.
    fn interval(stage: usize, from: Duration, until: Duration, ms: u64) -> Interval {
        let mut interval = Interval::new(stage, from);
        interval.until = until;
        let took = Duration::from_millis(ms);
        interval.end(Kind::Get, took, took, Ok(()));
        interval
    }

    fn gets(turn: &TimeSlice) -> &Figures {
        &turn.operations[&Kind::Get]
    }

    #[test]
    fn long_runs_widen_buckets_without_losing_operations() {
        let mut turns = TimeSlices::default();
        let seconds = 3 * BUCKETS_MAX as u32;
        (0..seconds)
            .for_each(|at| turns.take(&interval(0, SECOND * at, SECOND * (at + 1), 1 + u64::from(at % 4))));
        let turns = turns.end(Some);
        assert_eq!(turns.len(), 3 * BUCKETS_MAX / 4);
        for (place, turn) in turns.iter().enumerate() {
            assert_eq!((turn.at_seconds, turn.seconds, turn.step), (place as f64 * 4.0, 4.0, Some(0)));
            assert_eq!((gets(turn).successes, gets(turn).per_second), (4, 1.0));
            for (found_us, wanted_us) in [
                (gets(turn).intended.min_us, 1_000.0),
                (gets(turn).service.p50_us, 2_000.0),
                (gets(turn).service.max_us, 4_000.0),
            ] {
                assert!((0.99..1.01).contains(&(found_us / wanted_us)), "{found_us} for {wanted_us}");
            }
        }
    }

    #[test]
    fn buckets_of_different_stages_are_not_merged() {
        let mut turns = TimeSlices::default();
        // The last interval is the remainder of an interrupted run.
        for (stage, from_ms, until_ms) in
            [(0, 0, 1_000), (0, 1_000, 1_500), (1, 1_500, 2_000), (1, 2_000, 3_000), (1, 3_000, 3_250)]
        {
            let [from, until] = [from_ms, until_ms].map(Duration::from_millis);
            turns.take(&interval(stage, from, until, 1));
        }
        assert_eq!(turns.parts.len(), 4);
        turns.length *= 1_000;
        let parts = std::mem::take(&mut turns.parts);
        parts.into_iter().for_each(|part| turns.place(part));
        let turns = turns.end(|stage| stage.checked_sub(1));
        let found: Vec<_> = turns.iter().map(|turn| (turn.at_seconds, turn.seconds, turn.step)).collect();
        assert_eq!(found, [(0.0, 1.5, None), (1.5, 1.75, Some(0))]);
    }
}
