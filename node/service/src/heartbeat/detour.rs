//! Heartbeats around a cut link.
//!
//! The catalogue's leader takes a node without heartbeats for down, and eventually replaces it. So a shard that reaches
//! only a follower sends its heartbeats through that one, and reports the link.

use super::Heartbeats;
use crate::identity::CATALOGUE_GENERATION;
use crate::mutants::HEARTBEAT_NOT_RELAYED;
use crate::response::{Rejection, Response, reply};
use crate::session::{Session, only_from};
use crate::transport::seal;
use evenkeel_control::CallError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{PartitionId, ShardAddr};
use evenkeel_partition::Job;
use evenkeel_wire::message::{AskClock, HealthReport, Redirect, RelayedReport, named_leader};
use evenkeel_wire::{Cause, Frame, Kind, decode};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// By then a dead leader has been replaced, and followers no longer name it.
const CUT_AFTER_NS: u64 = 3_000_000_000;

/// The shards that have not answered this one's heartbeats.
#[derive(Default)]
pub(super) struct Unanswered {
    since_ns: RefCell<SortedMap<ShardAddr, u64>>,
    is_probing: Cell<bool>,
}

impl<D: Disk, R: Runtime> Heartbeats<D, R> {
    /// Sends a heartbeat to another shard. If that names a leader which has long been silent, it passes the heartbeat on.
    pub(super) async fn send(&self, to: ShardAddr, report: HealthReport) -> Result<Frame, CallError> {
        let transport = &self.context.transport;
        let now_ns = self.context.runtime.now_ns();
        self.unanswered.since_ns.borrow_mut().entry(to).or_insert(now_ns);
        let response = transport.ask(to, &report).await?;
        self.unanswered.since_ns.borrow_mut().remove(&to);
        let leader = decode::<Redirect>(&response).ok().and_then(named_leader);
        let Some(leader) = leader.filter(|leader| self.is_cut(*leader, now_ns)) else { return Ok(response) };
        self.probe(leader);
        let Ok(ack) = transport.call(to, &RelayedReport { report }, Kind::HealthReportAck).await else {
            return Ok(response);
        };
        let own = self.context.identity.place.node;
        let leader = leader.node;
        let relay = to.node;
        let problem = format!(
            "the link between node {own} and node {leader} is cut, and heartbeats pass through node {relay}"
        );
        self.context.shard.health().record(Job::Path, None, &Err::<(), _>(problem));
        Ok(ack)
    }

    fn is_cut(&self, to: ShardAddr, now_ns: u64) -> bool {
        self.unanswered.since_ns.borrow().get(&to).is_some_and(|since_ns| now_ns >= since_ns + CUT_AFTER_NS)
            && !self.context.runtime.mutant_enabled(HEARTBEAT_NOT_RELAYED)
    }

    /// Tries the direct link in the background.
    fn probe(&self, leader: ShardAddr) {
        if self.unanswered.is_probing.replace(true) {
            return;
        }
        let unanswered = Rc::clone(&self.unanswered);
        let transport = Rc::clone(&self.context.transport);
        self.context.runtime.spawn(async move {
            if transport.ask(leader, &AskClock {}).await.is_ok() {
                unanswered.since_ns.borrow_mut().remove(&leader);
            }
            unanswered.is_probing.set(false);
        });
    }

    /// Handles both legs. A follower takes a heartbeat only from its own node, and the leader also from its followers.
    pub(crate) async fn relay(&self, session: &Session, frame: &Frame) -> Response {
        let report = HealthReport::from(&decode::<RelayedReport>(frame)?.report);
        let catalogue = self.context.partition(PartitionId::CATALOGUE, CATALOGUE_GENERATION)?;
        if catalogue.serves() {
            if !self.context.catalogue().iter().any(|holder| session.principal.may_be(holder.node)) {
                only_from(session, report.report.place.node)?;
            }
            return Ok(reply(&frame.header, &self.control.get()?.handle_health_report(&report).await?));
        }
        only_from(session, report.report.place.node)?;
        let redirect = catalogue.redirect();
        let leader = redirect.members.descriptors().find(|member| Some(member.member) == redirect.leader);
        // Each hop leads to a higher ballot, so a heartbeat cannot go in circles.
        let leader = leader.map(|member| member.place).filter(|place| *place != self.context.identity.place);
        let Some(leader) = leader else {
            return Err(Rejection::Elsewhere(Box::new(redirect)));
        };
        let response = self.context.transport.ask(leader, &RelayedReport { report }).await;
        let response = response.map_err(|error| Rejection::new(Cause::Overloaded, error.to_string()))?;
        Ok(seal(&response, frame.header.request_id).into())
    }
}
