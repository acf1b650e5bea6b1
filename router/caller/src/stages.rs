//! The stages in which a request spends its time.
//!
//! A request that is fast pays one clock reading for this. All other readings happen after it has waited.

use crate::{Caller, Effect, Request, Route, Transport};
use evenkeel_model::Shortage;
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::Frame;
use evenkeel_wire::node_times::NodeTimes;
use std::time::Duration;

/// Faster requests to a partition are not recorded.
const RECORDED_MIN: Duration = Duration::from_nanos(NodeTimes::TOTAL_NS_MIN);

/// Where a request can spend time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// In the router, waiting in its queue for bulk requests or for the table's throughput.
    RouterQueue,
    /// Waiting for earlier writes of the same client to the same partition.
    Credit,
    /// Between client and node, in the socket buffers of either, or waiting for a route.
    Network,
    /// Attempts that failed or were redirected, and the pauses after them.
    Retries,
    /// On the node, waiting for throughput, for memory, or at the write gate.
    Pacing,
    /// On the node, waiting for pages from the drive.
    PageRead,
    /// Waiting for the leader's own WAL.
    Wal,
    /// Waiting for other replicas after that, or for an election.
    Quorum,
    /// On the node, computing or waiting for locks.
    Node,
    /// Time that no other stage has measured, such as the router's own work or a pause of its process.
    Other,
}

impl Stage {
    /// All stages, in the order of the request path.
    pub const ALL: &[Stage] = &[
        Stage::RouterQueue,
        Stage::Credit,
        Stage::Network,
        Stage::Retries,
        Stage::Pacing,
        Stage::PageRead,
        Stage::Wal,
        Stage::Quorum,
        Stage::Node,
        Stage::Other,
    ];

    /// Its name in output and in stored records.
    pub fn name(self) -> &'static str {
        match self {
            Stage::RouterQueue => "router_queue",
            Stage::Credit => "credit",
            Stage::Network => "network",
            Stage::Retries => "retries",
            Stage::Pacing => "pacing",
            Stage::PageRead => "page_read",
            Stage::Wal => "wal",
            Stage::Quorum => "quorum",
            Stage::Node => "node",
            Stage::Other => "other",
        }
    }
}

/// The time in each [`Stage`], to a microsecond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StageTimes {
    times_us: [u32; Stage::ALL.len()],
    /// What it last waited for at a node's write gate.
    pub shortage: Option<Shortage>,
}

impl StageTimes {
    /// Adds to a stage, which saturates after an hour.
    pub fn add(&mut self, stage: Stage, time: Duration) {
        let time_us = &mut self.times_us[stage as usize];
        *time_us = time_us.saturating_add(u32::try_from(time.as_micros()).unwrap_or(u32::MAX));
    }

    /// The stages that took any time, in the order of [`Stage::ALL`].
    pub fn iter(&self) -> impl Iterator<Item = (Stage, Duration)> {
        let times = Stage::ALL.iter().zip(self.times_us).filter(|(_, time_us)| *time_us > 0);
        times.map(|(stage, time_us)| (*stage, Duration::from_micros(time_us.into())))
    }

    /// The time of all stages together.
    pub fn total(&self) -> Duration {
        self.iter().map(|(_, time)| time).sum()
    }

    /// Adds whatever of `total` has no stage yet to this one.
    pub fn fill(&mut self, stage: Stage, total: Duration) {
        self.add(stage, total.saturating_sub(self.total()));
    }
}

/// A wait of at least a millisecond, usually a whole request to one partition.
#[non_exhaustive]
pub struct TimedCall<'a, I> {
    /// The table, if it is a request.
    pub table: Option<&'a TableRow>,
    /// The route of its last attempt.
    pub route: Option<&'a Route>,
    pub is_write: bool,
    pub ended: I,
    pub times: StageTimes,
}

/// Times one request to a partition. It is part of every request's future, and so is small.
pub(crate) struct CallTimer {
    began_us: u64,
    /// Absent while the request is in its first attempt, and has not waited for it.
    waits: Option<Box<Waits>>,
}

#[derive(Default)]
struct Waits {
    /// The stages before the current attempt.
    times: StageTimes,
    /// The node's times in the rejection of the current attempt.
    node_bits: u64,
}

impl CallTimer {
    /// Records the header field of a rejection, which may be the last response.
    pub fn on_rejection(&mut self, node_bits: u64) {
        self.waits.get_or_insert_default().node_bits = node_bits;
    }
}

impl<T: Transport> Caller<'_, T> {
    #[inline]
    pub(crate) fn start_timer(self, now: T::Instant) -> CallTimer {
        CallTimer { began_us: self.0.microseconds(now), waits: None }
    }

    #[inline]
    fn elapsed(self, timer: &CallTimer, now: T::Instant) -> Duration {
        Duration::from_micros(self.0.microseconds(now).saturating_sub(timer.began_us))
    }

    /// Gives the time since the previous stage to this one. Returns the clock reading.
    pub(crate) fn end_stage(self, timer: &mut CallTimer, stage: Stage) -> T::Instant {
        let now = self.0.now();
        let elapsed = self.elapsed(timer, now);
        let waits = timer.waits.get_or_insert_default();
        waits.times.fill(stage, elapsed);
        let rejected = NodeTimes::from_bits(std::mem::take(&mut waits.node_bits));
        waits.times.shortage = rejected.shortage.or(waits.times.shortage);
        now
    }

    /// Reports the times of a request that ends now, unless it was fast.
    #[inline]
    pub(crate) fn end_call(
        self,
        timer: &CallTimer,
        request: &(impl Request + ?Sized),
        route: &Route,
        response: Option<&Frame>,
    ) {
        let ended = self.0.now();
        let took = self.elapsed(timer, ended);
        if took < RECORDED_MIN {
            return;
        }
        let (mut times, rejected) =
            timer.waits.as_ref().map(|waits| (waits.times, waits.node_bits)).unwrap_or_default();
        let node = NodeTimes::from_bits(response.map_or(rejected, |frame| frame.header.timeout_us));
        for (stage, time_ns) in [
            (Stage::Pacing, node.pacing_ns),
            (Stage::PageRead, node.page_read_ns),
            (Stage::Wal, node.wal_ns),
            (Stage::Quorum, node.quorum_ns),
            (Stage::Node, node.other_ns),
        ] {
            times.add(stage, Duration::from_nanos(time_ns));
        }
        times.shortage = node.shortage.or(times.shortage);
        if let Some(shortage) = times.shortage {
            route.replicas.credit().record_shortage(shortage, self.0.microseconds(ended));
        }
        times.fill(Stage::Network, took);
        let table = Some(request.destination().table);
        let is_write = request.effect() != Effect::Read;
        self.0.record_call(TimedCall { table, route: Some(route), is_write, ended, times });
    }

    /// Reports a wait outside any request to a partition, from `began` until now.
    pub(crate) fn record_wait(self, stage: Stage, began: T::Instant) {
        let ended = self.0.now();
        let mut times = StageTimes::default();
        times.add(stage, ended - began);
        self.0.record_call(TimedCall { table: None, route: None, is_write: false, ended, times });
    }
}
