//! Startup self-test: picks the faster sync strategy and measures wake-up latency.
//!
//! An `RWF_DSYNC` write wakes its core once. A write linked to an fdatasync wakes it twice, plus a kernel thread. But
//! on some machines the former stalls and takes thirty times as long. A starting node therefore alternates a few writes
//! of each kind and uses linked writes only if they are clearly faster.

use crate::{
    disk::SyncStrategy,
    limits::{
        SELF_TEST_APPENDS, SELF_TEST_FILE_BYTES, SELF_TEST_TIME_MS, THOROUGH_TEST_APPENDS,
        THOROUGH_TEST_TIME_MS,
    },
    reactor::{OpenFile, Reactor, WriteMode},
    wake,
};
use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::cold::IndirectSort;
use std::{
    io,
    rc::Rc,
    time::{Duration, Instant},
};

/// Use linked writes if `RWF_DSYNC` is slower by more than this factor. Smaller differences are noise and would make
/// identical machines choose differently (decision 0014).
const SLOWDOWN_MAX: u64 = 2;

/// Results of the self-test. Times are for durable appends of one block, one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SelfTest {
    pub chosen: SyncStrategy,
    /// Number of appends with each strategy.
    pub appends: usize,
    /// Median and tail of [`SyncStrategy::Linked`].
    pub linked: Latency,
    /// Median and tail of [`SyncStrategy::Dsync`].
    pub dsync: Latency,
    /// Median time until a sleeping core reacts to a socket.
    pub wake_up: Duration,
}

/// Latencies of one strategy in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    pub p50_ns: u64,
    /// The second-worst value, so that a single hiccup does not count.
    pub tail_ns: u64,
}

/// Limits of a self-test run.
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    /// Maximum appends per strategy.
    appends_max: usize,
    time: Duration,
}

impl Effort {
    /// For node startup.
    pub const QUICK: Effort =
        Effort { appends_max: SELF_TEST_APPENDS, time: Duration::from_millis(SELF_TEST_TIME_MS) };
    /// For interactive use.
    pub const THOROUGH: Effort =
        Effort { appends_max: THOROUGH_TEST_APPENDS, time: Duration::from_millis(THOROUGH_TEST_TIME_MS) };
}

/// Fills the scratch file with zeros, then times appends into it.
pub async fn run(reactor: &Rc<Reactor>, scratch: &Rc<OpenFile>, effort: Effort) -> io::Result<SelfTest> {
    let start = Instant::now();
    let zeros = reactor.pool().buffer(SELF_TEST_FILE_BYTES);
    let (written, mut buffer) =
        reactor.write(scratch, 0, zeros, SELF_TEST_FILE_BYTES, WriteMode::Linked).await;
    written?;
    let mut samples: [Vec<u64>; 2] = std::array::from_fn(|_| Vec::with_capacity(effort.appends_max));
    for append in 0..effort.appends_max {
        if append > 0 && start.elapsed() > effort.time {
            break;
        }
        for (mode, samples) in [WriteMode::Linked, WriteMode::Dsync].into_iter().zip(&mut samples) {
            let offset = (append * BLOCK_BYTES % SELF_TEST_FILE_BYTES) as u64;
            let begin = Instant::now();
            let (written, back) = reactor.write(scratch, offset, buffer, BLOCK_BYTES, mode).await;
            written?;
            buffer = back;
            samples.push(u64::try_from(begin.elapsed().as_nanos()).unwrap_or(u64::MAX));
        }
    }
    let appends = samples[0].len();
    let [linked, dsync] = samples.map(summary);
    let chosen = choose(linked, dsync);
    Ok(SelfTest { chosen, appends, linked, dsync, wake_up: wake::self_test(reactor).await? })
}

/// Compares medians: the tail of a few dozen writes is noise from other activity.
fn choose(linked: Latency, dsync: Latency) -> SyncStrategy {
    if dsync.p50_ns > SLOWDOWN_MAX.saturating_mul(linked.p50_ns) {
        SyncStrategy::Linked
    } else {
        SyncStrategy::Dsync
    }
}

fn summary(mut samples: Vec<u64>) -> Latency {
    samples.sort_indirect();
    let middle = samples.len() / 2;
    match samples.get(middle) {
        Some(median) => {
            Latency { p50_ns: *median, tail_ns: samples[middle.max(samples.len().saturating_sub(2))] }
        }
        None => Latency::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_linked_only_if_dsync_stalls() {
        let us = |p50: u64, tail: u64| Latency { p50_ns: p50 * 1000, tail_ns: tail * 1000 };
        assert_eq!(choose(us(313, 1452), us(323, 2566)), SyncStrategy::Dsync, "chance");
        assert_eq!(choose(us(374, 3518), us(269, 873)), SyncStrategy::Dsync);
        assert_eq!(choose(us(88, 4100), us(3000, 4000)), SyncStrategy::Linked, "a tick of the scheduler");
    }

    #[test]
    fn one_hiccup_does_not_count() {
        let mut samples = vec![90; 49];
        samples.push(4_000);
        assert_eq!(summary(samples), Latency { p50_ns: 90, tail_ns: 90 });
        assert_eq!(summary(vec![5]), Latency { p50_ns: 5, tail_ns: 5 });
        assert_eq!(summary(vec![5, 900]), Latency { p50_ns: 900, tail_ns: 900 }, "too few to tell a hiccup");
    }
}
