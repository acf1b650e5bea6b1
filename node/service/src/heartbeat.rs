//! This shard's heartbeats to the catalogue's leader, once per second. The responses carry the cluster map.

mod detour;

use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::transport::refusal_code;
use detour::Unanswered;
use evenkeel_control::heartbeat::{self, HeartbeatOutcome, Reporter};
use evenkeel_control::registration::RegistrationError;
use evenkeel_control::{Monitor, Sample};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_wire::message::{
    HealthReport, HealthReportAck, Redirect, ShardReport, ShardReportAck, named_leader,
};
use evenkeel_wire::{Frame, Kind, Refusal, RefusalCode, decode};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Reports until the cluster answers that the node was removed. `is_heard` becomes true with the first acknowledgement.
pub async fn report<D: Disk, R: Runtime>(
    heartbeats: &Heartbeats<D, R>,
    free_bytes: impl Fn() -> u64,
    is_heard: &Cell<bool>,
) -> RegistrationError {
    let own = heartbeats.context.identity.place;
    let ask = |place: ShardAddr, report: Rc<ShardReport>| async move {
        let message =
            HealthReport { report: ShardReport::clone(&report), health: heartbeats.health().health.clone() };
        let on_ack = |reply| {
            heartbeats.acknowledged_ns.set(Some(heartbeats.context.runtime.now_ns()));
            heartbeats.monitor.borrow_mut().on_ack(reply)
        };
        if place != own {
            let Ok(frame) = heartbeats.send(place, message).await else { return HeartbeatOutcome::Silent };
            let nodes = &heartbeats.context.identity.nodes;
            let is_unknown = |leader: ShardAddr| nodes.address(leader).is_none();
            let lacks_address = decode::<Redirect>(&frame).is_ok_and(|redirect| {
                nodes.holders().is_empty() || named_leader(redirect).is_some_and(is_unknown)
            });
            if lacks_address || refusal_code(&frame) == Some(RefusalCode::WrongPartition) {
                // Its handshake returns the catalogue's location, which may be newer now.
                let _ = heartbeats.context.transport.handshake(place).await;
            }
            return read(&frame, on_ack);
        }
        let control = heartbeats.control.current();
        match control {
            Some(control) => control.handle_health_report(&message).await.map(on_ack).into(),
            None => HeartbeatOutcome::Elsewhere(None),
        }
    };
    let nodes = &heartbeats.context.identity.nodes;
    let reporter = Reporter::new(own, heartbeats.context.node.incarnation);
    heartbeat::report(
        &heartbeats.context.runtime,
        &heartbeats.context.shard,
        nodes,
        reporter,
        free_bytes,
        ask,
        is_heard,
    )
    .await
}

fn read(frame: &Frame, on_ack: impl Fn(HealthReportAck) -> ShardReportAck) -> HeartbeatOutcome {
    match Kind::from_number(frame.header.kind) {
        Some(Kind::HealthReportAck) => match decode::<HealthReportAck>(frame) {
            Ok(reply) => HeartbeatOutcome::Acked(on_ack(reply.into())),
            Err(_) => HeartbeatOutcome::Elsewhere(None),
        },
        Some(Kind::Redirect) => {
            HeartbeatOutcome::Elsewhere(decode::<Redirect>(frame).ok().and_then(named_leader))
        }
        Some(Kind::Refusal) => match decode::<Refusal>(frame) {
            Ok(refusal) => match RefusalCode::from_number(refusal.code.into()) {
                Some(RefusalCode::NodeRemoved) => HeartbeatOutcome::Removed(refusal.message.to_string()),
                Some(RefusalCode::Forbidden) => HeartbeatOutcome::Refused(refusal.message.to_string()),
                _ => HeartbeatOutcome::Elsewhere(None),
            },
            Err(_) => HeartbeatOutcome::Elsewhere(None),
        },
        _ => HeartbeatOutcome::Elsewhere(None),
    }
}

/// Samples a shard's health and reports it.
pub struct Heartbeats<D: Disk, R: Runtime> {
    pub(crate) context: Rc<ShardContext<D, R>>,
    control: Rc<ControlHost<D, R>>,
    monitor: RefCell<Monitor>,
    unanswered: Rc<Unanswered>,
    /// When the catalogue's leader last acknowledged a heartbeat.
    pub(crate) acknowledged_ns: Cell<Option<u64>>,
}

impl<D: Disk, R: Runtime> Heartbeats<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>, control: Rc<ControlHost<D, R>>) -> Self {
        let monitor = Monitor::new(context.identity.place, &context.shard, context.runtime.now_ns());
        let (unanswered, acknowledged_ns) = Default::default();
        Self { monitor: RefCell::new(monitor), unanswered, acknowledged_ns, context, control }
    }

    pub fn health(&self) -> Rc<Sample> {
        self.monitor.borrow_mut().sample(&self.context.shard, self.context.runtime.now_ns())
    }
}
