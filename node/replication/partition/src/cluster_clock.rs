//! The time that a shard stamps writes with: its wall clock, unless other nodes contradict it.
//!
//! A hybrid clock never moves back, so one wrong reading would keep a partition in the future. Each shard therefore polls a
//! few other nodes and carries the median forward on its monotonic clock. Times are nanoseconds since the Unix epoch.

mod monitor;

use evenkeel_host::Runtime;
use evenkeel_model::cold::IndirectSort;
use std::cell::{Cell, RefCell};
use std::task::Waker;

/// The local wall clock is used while it is this close to the median. Two leaders differ by at most twice as much.
const TOLERANCE_NS: u64 = 200_000_000;
/// A step of the median is adopted once it has lasted this long.
const STEP_DELAY_NS: u64 = 2_000_000_000;
/// A partition whose hybrid clock leads the cluster time by more than this is in the future.
pub const FUTURE_AFTER_NS: u64 = 1_000_000_000;

/// A wall clock minus the local monotonic clock. It is constant until that wall clock steps.
type Origin = i64;

/// A peer's wall clock, with the local monotonic times between which it was read.
#[derive(Clone, Copy, Debug)]
struct Sample {
    wall_ns: u64,
    sent_ns: u64,
    received_ns: u64,
}

/// One shard's estimate of the cluster time.
#[derive(Debug, Default)]
pub struct ClusterClock {
    /// The median. Without a monitor there is none, and the wall clock is trusted.
    origin: Cell<Option<Origin>>,
    /// Whether the median includes another node.
    is_verified: Cell<bool>,
    /// A different median, and when it was first seen.
    step: Cell<Option<(Origin, u64)>>,
    /// The local wall clock minus the median.
    offset_ns: Cell<i64>,
    future_ns: Cell<u64>,
    correction_count: Cell<u64>,
    /// Taken to make the monitor poll at once.
    monitor: RefCell<Option<Waker>>,
}

fn origin(wall_ns: u64, now_ns: u64) -> Origin {
    wall_ns.wrapping_sub(now_ns).cast_signed()
}

fn agree(one: Origin, other: Origin) -> bool {
    one.abs_diff(other) <= TOLERANCE_NS
}

impl ClusterClock {
    pub fn now_ns(&self, runtime: &impl Runtime) -> u64 {
        self.corrected(runtime.wall_ns(), runtime.now_ns())
    }

    /// The distance between the local wall clock and the median at the last poll.
    pub fn offset_ns(&self) -> u64 {
        self.offset_ns.get().unsigned_abs()
    }

    /// Describes the offset, if it exceeds the tolerance.
    fn offset_warning(&self) -> Option<String> {
        let direction = if self.offset_ns.get() > 0 { "ahead of" } else { "behind" };
        let offset_ms = self.offset_ns() / 1_000_000;
        (self.offset_ns() > TOLERANCE_NS)
            .then(|| format!("its clock is {offset_ms} ms {direction} the other nodes; check NTP"))
    }

    /// How far the furthest partition led here is in the future; 0 if none is.
    pub fn future_ns(&self) -> u64 {
        self.future_ns.get()
    }

    /// Readings of the wall clock that were replaced by the median.
    pub fn correction_count(&self) -> u64 {
        self.correction_count.get()
    }

    /// Whether the monitor has yet to hear from another node.
    pub(crate) fn is_unverified(&self) -> bool {
        !self.is_verified.get() && self.origin.get().is_some()
    }

    pub(crate) fn corrected(&self, wall_ns: u64, now_ns: u64) -> u64 {
        match self.origin.get() {
            Some(median) if !agree(median, origin(wall_ns, now_ns)) => {
                self.correction_count.set(self.correction_count.get() + 1);
                now_ns.saturating_add_signed(median)
            }
            _ => wall_ns,
        }
    }

    /// Takes the result of a poll. `samples` is empty only on a shard that has no peers.
    fn update(&self, wall_ns: u64, now_ns: u64, samples: &[Sample]) {
        let own = origin(wall_ns, now_ns);
        let is_first = !samples.is_empty() && !self.is_verified.get();
        if is_first {
            self.is_verified.set(true);
        }
        let previous = if is_first { None } else { self.origin.get() };
        // A slow response is no evidence of an offset.
        let nearest = |sample: &Sample| {
            let earliest = origin(sample.wall_ns, sample.received_ns);
            previous.unwrap_or(own).max(earliest).min(origin(sample.wall_ns, sample.sent_ns))
        };
        let mut origins: Vec<Origin> = samples.iter().map(nearest).chain([own]).collect();
        origins.sort_indirect();
        // A tie goes to the side that has not stepped, or else to the past, from which a hybrid clock recovers.
        let lower = origins[(origins.len() - 1) / 2];
        let upper = origins[origins.len() / 2];
        let median = if previous.is_some_and(|previous| agree(previous, upper)) { upper } else { lower };
        self.offset_ns.set(own.saturating_sub(median));
        let step = self.step.take().filter(|(step, _)| agree(*step, median)).unwrap_or((median, now_ns));
        if previous.is_none_or(|previous| agree(previous, median)) || now_ns - step.1 >= STEP_DELAY_NS {
            self.origin.set(Some(median));
        } else {
            self.step.set(Some(step));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const HOUR: i64 = 3600;

    fn wall_ns(now_ns: u64, error_s: i64) -> u64 {
        now_ns.strict_add_signed((1_800_000_000 + error_s) * SECOND)
    }

    /// Polls once per second. Each poll lists the errors of the local clock and of the peers, in seconds. Returns the
    /// error of the cluster time after each poll.
    fn errors(polls: &[&[i64]]) -> Vec<i64> {
        let clock = ClusterClock::default();
        let poll = |(errors, second): (&&[i64], i64)| {
            let now_ns = (second * SECOND).cast_unsigned();
            let sample = |error: &i64| Sample {
                wall_ns: wall_ns(now_ns, *error),
                sent_ns: now_ns,
                received_ns: now_ns,
            };
            let own_ns = wall_ns(now_ns, errors[0]);
            clock.update(own_ns, now_ns, &Vec::from_iter(errors[1..].iter().map(sample)));
            origin(clock.corrected(own_ns, now_ns), wall_ns(now_ns, 0)) / SECOND
        };
        polls.iter().zip(1..).map(poll).collect()
    }

    #[test]
    fn the_warning_says_whether_the_clock_is_ahead_or_behind() {
        let warning = |error_s| {
            let clock = ClusterClock::default();
            let peer = Sample { wall_ns: wall_ns(0, 0), sent_ns: 0, received_ns: 0 };
            clock.update(wall_ns(0, error_s), 0, &[peer; 2]);
            clock.offset_warning()
        };
        assert!(warning(2).unwrap().contains("2000 ms ahead of"));
        assert!(warning(-3).unwrap().contains("3000 ms behind"));
        assert_eq!(warning(0), None);
    }

    #[test]
    fn one_wrong_clock_is_outvoted_even_with_a_node_down() {
        for error in [HOUR, -HOUR] {
            for wrong in [&[error, 0, 0][..], &[0, error, 0], &[error, 0], &[0, error]] {
                assert_eq!(errors(&[&[0, 0, 0], wrong, wrong, wrong, wrong]), [0; 5], "{wrong:?}");
            }
        }
    }

    #[test]
    fn a_node_that_starts_ahead_is_corrected_by_its_first_peer() {
        assert_eq!(errors(&[&[HOUR], &[HOUR, 0], &[HOUR, 0, 0]]), [HOUR, 0, 0]);
    }

    #[test]
    fn a_step_of_the_majority_is_adopted_only_if_it_lasts() {
        for (right, ahead) in [(&[0][..], &[HOUR][..]), (&[0, 0, 0], &[0, HOUR, HOUR])] {
            assert_eq!(errors(&[right, ahead, right, ahead, ahead, ahead]), [0, 0, 0, 0, 0, HOUR]);
        }
    }

    #[test]
    fn slow_responses_are_no_offset() {
        let clock = ClusterClock::default();
        let received_ns = 2 * SECOND.cast_unsigned();
        let sample = Sample { wall_ns: wall_ns(1, 0), sent_ns: 0, received_ns };
        clock.update(wall_ns(received_ns, 0), received_ns, &[sample; 2]);
        assert_eq!(clock.offset_ns(), 0);
    }
}
