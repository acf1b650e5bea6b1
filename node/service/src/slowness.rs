//! Detects that this shard's drive or network is much slower than its peers', and moves its work to them.
//!
//! Each shard judges only itself, from the measurements of nodes: clients have no say. It contacts its peers only while
//! a figure is suspicious, so a healthy cluster sends nothing.

mod measure;
mod verdict;

use crate::admission::Admission;
use crate::context::ShardContext;
use crate::map_server::MapServer;
use crate::mutants::{LOSS_SHEDS_READS, SLOWNESS_IGNORED};
use crate::response::{Response, reply};
use crate::rounds::{REPORTS_PHASE, until_phase};
use crate::session::{Session, only_from};
use evenkeel_admission::Headroom;
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, ShardAddr};
use evenkeel_partition::Job;
use evenkeel_wire::message::{ComparePerformance, Performance};
use evenkeel_wire::{Frame, decode};
use measure::Totals;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use verdict::{LOSS_PERCENT_MIN, READ_US_MIN, Verdict, WRITE_US_MIN, drive_outlier, loss_outlier, loss_to};

const ROUND: Duration = Duration::from_secs(1);
/// How long a round waits for its peers' figures.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);
/// The peers that a shard compares itself with until it is slow. Then it must notify all.
const SAMPLED_PEERS: usize = 4;
/// The pause between probes of the drive, and how long a probe's result counts.
const PROBE_PAUSE: Duration = Duration::from_secs(3);

/// A burst of reads that measures a drive without traffic, such as one whose leaders have left.
#[derive(Clone, Copy, Default)]
enum Probe {
    #[default]
    Idle,
    Running {
        since_ns: u64,
    },
    Done {
        took_ns: u64,
    },
}

/// Compares a shard with its peers.
pub(crate) struct SlownessDetector<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    admission: Rc<Admission<D, R>>,
    maps: Rc<MapServer<D, R>>,
    latest: RefCell<Performance>,
    /// A peer loses packets to this shard.
    is_accused: Cell<bool>,
    probe: Cell<Probe>,
    probe_wanted: Notify,
    /// Whether this shard sheds reads, and another metadata server is not slow.
    pub sheds_lookups: Cell<bool>,
}

impl<D: Disk, R: Runtime> SlownessDetector<D, R> {
    pub(crate) fn new(
        context: Rc<ShardContext<D, R>>,
        admission: Rc<Admission<D, R>>,
        maps: Rc<MapServer<D, R>>,
    ) -> Self {
        Self {
            latest: RefCell::default(),
            is_accused: Cell::default(),
            probe: Cell::default(),
            probe_wanted: Notify::default(),
            sheds_lookups: Cell::default(),
            context,
            admission,
            maps,
        }
    }

    /// Runs the detector for as long as it is polled.
    pub(crate) async fn detect_slowness(&self) {
        let report = self.context.shard.health().retry(Job::Slow, None);
        let mut before = Totals::default();
        let mut verdict = Verdict::default();
        let mut was_reading = false;
        let mut drive_verdict = Verdict::default();
        while !self.context.runtime.mutant_enabled(SLOWNESS_IGNORED) {
            until_phase(&self.context.runtime, ROUND, REPORTS_PHASE).await;
            let totals = self.totals();
            let mut own = totals.since(&before);
            let is_stuck =
                std::mem::replace(&mut was_reading, self.context.shard.is_reading()) && own.read_us.is_none();
            own.read_us = own.read_us.max(self.probed_us());
            self.latest.replace(own.clone());
            own.read_us.take_if(|_| totals.is_drive_busy(&before));
            before = totals;

            let is_drive_suspect = is_stuck || own.read_us >= Some(READ_US_MIN) || verdict.reason().is_some();
            if is_drive_suspect {
                self.probe_wanted.notify_one();
            }
            let is_suspect = self.is_accused.take()
                || is_drive_suspect
                || own.write_us >= Some(WRITE_US_MIN)
                || own.loss.iter().any(|(_, percent)| *percent >= LOSS_PERCENT_MIN);
            let peers = if is_suspect {
                self.compare(&own, verdict.reason().is_some()).await
            } else {
                SortedMap::new()
            };
            // A saturated core sees all its I/O complete late.
            if self.admission.meters.watch.room() != Headroom::None {
                let drive = drive_outlier(&own, &peers);
                drive_verdict.record(drive.clone());
                verdict
                    .record(drive.or_else(|| loss_outlier(self.context.identity.place.node, &own, &peers)));
            }
            report.record(&verdict.reason().map_or(Ok(()), Err));
            self.context.shard.set_slow(self.context.identity.place, verdict.reason().is_some());
            // Between regions, a read that left would cross the very links that lose packets.
            let sheds =
                verdict.reason().is_some() && (drive_verdict.reason().is_some() || !self.are_peers_remote());
            self.admission.sheds_reads.set(sheds);
            self.sheds_lookups.set(sheds && self.maps.has_other_metadata_server());
        }
    }

    /// Whether the other replicas are in other regions, by declaration or by measurement.
    fn are_peers_remote(&self) -> bool {
        (self.context.is_stretched() || self.context.shard.round_trip_ns() > 0)
            && !self.context.runtime.mutant_enabled(LOSS_SHEDS_READS)
    }

    fn totals(&self) -> Totals {
        let mut paths = self.context.transport.paths();
        paths.retain(|path| path.to.node != self.context.identity.place.node);
        Totals {
            reads: self.context.shard.page_read_latency(),
            writes: self.context.shard.wal_sync_latency(),
            paths,
        }
    }

    /// Collects the figures of other nodes.
    async fn compare(&self, own: &Performance, is_slow: bool) -> SortedMap<NodeId, Performance> {
        let is_lossy = |peer: ShardAddr| loss_to(own, peer.node) >= LOSS_PERCENT_MIN;
        let sampled = self.context.shard.peers_on_distinct_nodes(SAMPLED_PEERS);
        let is_asked = |peer: &ShardAddr| is_slow || sampled.contains(peer) || is_lossy(*peer);
        let ask = |peer: ShardAddr| async move {
            let request = ComparePerformance {
                from: self.context.identity.place,
                is_slow,
                is_path_lossy: is_lossy(peer),
            };
            let response = self
                .context
                .runtime
                .within(RESPONSE_TIMEOUT, self.context.transport.ask(peer, &request))
                .await?
                .ok()?;
            Some((peer.node, decode::<Performance>(&response).ok()?.into()))
        };
        all(self.context.shard.peers().into_iter().filter(is_asked).map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    pub(crate) fn compare_performance(&self, session: &Session, frame: &Frame) -> Response {
        let request = decode::<ComparePerformance>(frame)?;
        let from = ShardAddr::from(&request.from);
        only_from(session, from.node)?;
        self.context.shard.set_slow(from, request.is_slow);
        self.is_accused.update(|is_accused| is_accused || request.is_path_lossy);
        self.probe_wanted.notify_one();
        Ok(reply(&frame.header, &*self.latest.borrow()))
    }

    /// Probes the drive on demand, for as long as it is polled.
    pub(crate) async fn probe_drive(&self) {
        let Self { probe, probe_wanted, .. } = self;
        loop {
            probe_wanted.notified().await;
            let since_ns = self.context.runtime.now_ns();
            probe.set(Probe::Running { since_ns });
            self.context.shard.probe_drive().await;
            probe.set(Probe::Done { took_ns: self.context.runtime.now_ns().saturating_sub(since_ns) });
            self.context.runtime.sleep(PROBE_PAUSE).await;
            probe.set(Probe::Idle);
        }
    }

    fn probed_us(&self) -> Option<u64> {
        match self.probe.get() {
            Probe::Idle => None,
            Probe::Running { since_ns } => {
                Some(self.context.runtime.now_ns().saturating_sub(since_ns) / 1000)
            }
            Probe::Done { took_ns } => Some(took_ns / 1000),
        }
    }
}
