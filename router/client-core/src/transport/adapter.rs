//! Runs [`evenkeel_caller`] on QUIC and tokio.

use crate::client::Inner;
use crate::routing::lookups::PendingLookup;
use crate::telemetry::trace::{Trace, record_attempt, record_result};
use crate::transport::exchange::exchange;
use crate::transport::links::Link;
use bytes::BytesMut;
use evenkeel_caller::{
    CallerState, Deadline, Error, Failure, Hint, LaneChoice, LookupMode, LookupOutcome, RequestWriter, Route,
    RouteCache, Target, TimedCall, Transport, lock,
};
use evenkeel_model::{ShardAddr, TableId};
use evenkeel_wire::Frame;
use evenkeel_wire::message::{Lookup, Traced};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout_at};

impl Transport for Inner {
    type Instant = Instant;
    type Elapsed = Elapsed;
    type Link = Arc<Link>;
    type Lookup = PendingLookup;
    type Trace = Trace;

    fn state(&self) -> &CallerState {
        &self.state
    }

    fn cache(&self) -> &Mutex<RouteCache> {
        &self.lookups.cache
    }

    fn now(&self) -> Instant {
        Instant::now()
    }

    fn microseconds(&self, instant: Instant) -> u64 {
        u64::try_from(instant.saturating_duration_since(self.started).as_micros()).unwrap_or(u64::MAX)
    }

    fn wall_ns(&self) -> u64 {
        u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        sleep(duration)
    }

    fn random(&self) -> u64 {
        // The ids of transactions are made of these bits.
        self.unique_id() as u64
    }

    fn timeout_at<F: Future>(
        &self,
        deadline: Instant,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        timeout_at(deadline, future)
    }

    /// Nodes know newer addresses than metadata servers, which may know more nodes.
    fn address(&self, place: ShardAddr) -> Option<Target> {
        self.links.dialer().target(place).or_else(|| lock(&self.lookups.cache).target(place))
    }

    fn link(&self, target: &Target) -> Arc<Link> {
        self.links.link(target)
    }

    fn peer(link: &Arc<Link>) -> &Target {
        link.target()
    }

    fn is_usable(&self, target: &Target) -> bool {
        !self.links.is_suspected(target)
    }

    fn suspect(&self, link: &Arc<Link>) {
        link.suspect();
    }

    fn avoid_for_reads(&self, link: &Arc<Link>) {
        link.avoid_for_reads();
    }

    fn serves_reads(&self, target: &Target) -> bool {
        self.links.serves_reads(target)
    }

    fn exchange(
        &self,
        link: &Arc<Link>,
        lane: LaneChoice,
        encode: impl FnOnce(RequestWriter<'_>),
        deadline: Deadline<Instant>,
    ) -> impl Future<Output = Result<Frame, Failure>> {
        exchange(link, lane, encode, deadline)
    }

    fn start_lookup(
        &self,
        mode: LookupMode<&Arc<Link>>,
        query: Lookup<'_>,
        deadline: Instant,
    ) -> PendingLookup {
        self.lookups.ask(mode, query, deadline)
    }

    async fn lookup_result(
        &self,
        lookup: &PendingLookup,
        deadline: Instant,
    ) -> Result<LookupOutcome, Failure> {
        lookup.answer(deadline).await
    }

    fn lookup_server(lookup: &PendingLookup) -> Option<&Arc<Link>> {
        lookup.server()
    }

    async fn catalogue_route(&self, unreachable: Option<&Arc<Route>>) -> Result<Arc<Route>, Error> {
        match self.holders.route().filter(|_| unreachable.is_none()) {
            Some(route) => Ok(route),
            None => self.catalogue(unreachable).await,
        }
    }

    fn record_leader(&self, route: &Route, leader: &Target, hint: &Hint) {
        match route.table {
            TableId::CATALOGUE => self.holders.lead(route, leader, hint),
            _ => route.replicas.prefer(leader),
        }
    }

    fn record_call(&self, call: TimedCall<'_, Instant>) {
        self.record_times(&call);
    }

    fn trace_attempt(trace: &Trace, target: &Target) {
        record_attempt(trace, target);
    }

    fn trace_frame(trace: &Trace, out: RequestWriter<'_>, encode: impl FnOnce(RequestWriter<'_>)) {
        let mut frame = BytesMut::new();
        encode(RequestWriter { buffer: &mut frame, ..out });
        out.write(&Traced { id: &trace.id, frame: &frame });
    }

    fn trace_result(trace: &Trace, result: &Result<Frame, Failure>) {
        record_result(trace, result);
    }
}
