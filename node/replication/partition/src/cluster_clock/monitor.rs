//! The background task that polls other nodes' clocks, and reports clock offsets and partitions in the future.

use super::{ClusterClock, FUTURE_AFTER_NS, Sample, TOLERANCE_NS, agree, origin};
use crate::{Job, Shard, mutants};
use evenkeel_host::join::{all, unless};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, ShardAddr};
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

/// Interval between checks of the local clock, and between polls while clocks disagree.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between polls while they agree.
const POLL_INTERVAL_NS: u64 = 10_000_000_000;
/// Nodes per poll. With the local clock, that outvotes two wrong ones.
const PEERS_MAX: usize = 4;
/// Partitions whose hybrid clocks are read per check.
const PARTITIONS_PER_CHECK: usize = 128;
/// How long writes wait for the first poll before the local clock is trusted.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);
const VERIFY_RETRY: Duration = Duration::from_millis(2);

impl ClusterClock {
    /// Waits until another node has confirmed or corrected the local clock.
    pub(crate) async fn verify(&self, runtime: &impl Runtime) {
        let verified = async {
            while self.is_unverified() {
                if let Some(monitor) = self.monitor.take() {
                    monitor.wake();
                }
                runtime.sleep(VERIFY_RETRY).await;
            }
        };
        runtime.within(VERIFY_TIMEOUT, verified).await;
        self.is_verified.set(true);
    }

    async fn poll_requested(&self) {
        let mut is_registered = false;
        poll_fn(|context| {
            let was_taken = self.monitor.replace(Some(context.waker().clone())).is_none();
            if std::mem::replace(&mut is_registered, true) && was_taken {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    fn is_steady(&self, runtime: &impl Runtime) -> bool {
        let own = origin(runtime.wall_ns(), runtime.now_ns());
        let is_close = self.origin.get().is_some_and(|median| agree(median, own));
        is_close && self.is_verified.get() && self.offset_ns() <= TOLERANCE_NS
    }
}

/// A pass over the shard's partitions.
#[derive(Default)]
struct Scan {
    cursor: Option<PartitionId>,
    furthest: Option<(u64, PartitionId)>,
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// This shard's estimate of the cluster time.
    pub fn clock(&self) -> &ClusterClock {
        &self.core.hub.clock
    }

    /// The cluster time, in nanoseconds since the Unix epoch.
    pub fn wall_ns(&self) -> u64 {
        self.core.hub.wall_ns()
    }

    /// Maintains the cluster time for as long as it is polled. `read_clock` requests another shard's wall clock.
    pub async fn monitor_clock(&self, read_clock: impl AsyncFn(ShardAddr) -> Option<u64>) {
        let hub = &self.core.hub;
        let clock = self.clock();
        let runtime = &hub.runtime;
        if runtime.mutant_enabled(mutants::LOCAL_CLOCK_TRUSTED) {
            return;
        }
        let sample = async |peer: ShardAddr| {
            let sent_ns = runtime.now_ns();
            Some(Sample { wall_ns: read_clock(peer).await?, sent_ns, received_ns: runtime.now_ns() })
        };
        let mut poll_ns = 0;
        let mut scan = Scan::default();
        let report = self.health().retry(Job::Clock, None);
        clock.update(runtime.wall_ns(), runtime.now_ns(), &[]);
        loop {
            if runtime.now_ns() >= poll_ns || !clock.is_steady(runtime) {
                let samples = all(hub.peers.live_peers(PEERS_MAX).into_iter().map(&sample)).await;
                let samples: Vec<Sample> = samples.into_iter().flatten().collect();
                // A node that is cut off keeps the median that it had.
                if !samples.is_empty() || clock.is_unverified() {
                    clock.update(runtime.wall_ns(), runtime.now_ns(), &samples);
                }
                poll_ns = runtime.now_ns() + POLL_INTERVAL_NS;
            }
            self.scan_clocks(&mut scan);
            match clock.offset_warning() {
                None => report.succeeded(),
                Some(warning) => report.failed(warning),
            }
            unless(clock.poll_requested(), runtime.until_round(CHECK_INTERVAL)).await;
        }
    }

    fn scan_clocks(&self, scan: &mut Scan) {
        let partitions = self.in_turn(scan.cursor, PARTITIONS_PER_CHECK);
        let now_ns = self.wall_ns();
        let led = partitions.iter().filter(|partition| partition.tenure().is_some());
        let leads =
            led.map(|partition| (partition.last_timestamp().0.saturating_sub(now_ns), partition.row().id));
        scan.furthest = scan.furthest.max(leads.max());
        scan.cursor = partitions.get(PARTITIONS_PER_CHECK - 1).map(|last| last.row().id);
        if scan.cursor.is_some() {
            return;
        }
        let future = scan.furthest.take().filter(|(lead_ns, _)| *lead_ns > FUTURE_AFTER_NS);
        self.clock().future_ns.set(future.map_or(0, |(lead_ns, _)| lead_ns));
        if let Some((lead_ns, id)) = future {
            let error = format!(
                "its timestamps are {} s in the future; backups work, but times until then cannot be restored",
                lead_ns / 1_000_000_000
            );
            self.health().record(Job::Clock, id, &Err::<(), _>(error));
        }
    }
}
