//! This shard's heartbeats to the catalogue's leader, once per second. The responses carry the cluster map.

use crate::rpc::leader;
use crate::service::Service;
use evenkeel_control::heartbeat::{self, HeartbeatOutcome, Reporter};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_wire::message::{HealthReport, HealthReportAck, Redirect, ShardReport, ShardReportAck};
use evenkeel_wire::{Frame, Kind, Refusal, RefusalCode, decode};
use std::cell::Cell;
use std::rc::Rc;

/// Reports for as long as it is polled; `is_heard` becomes true with the first answer.
pub async fn report<D: Disk, R: Runtime>(
    service: &Service<D, R>,
    free_bytes: impl Fn() -> u64,
    is_heard: &Cell<bool>,
) {
    let own = service.identity.place;
    let ask = |place: ShardAddr, report: Rc<ShardReport>| async move {
        let message =
            HealthReport { report: ShardReport::clone(&report), health: service.health().health.clone() };
        let hear = |answer| {
            service.acknowledged_ns.set(Some(service.runtime.now_ns()));
            service.monitor.borrow_mut().hear(answer)
        };
        if place != own {
            let mut answer = service.transport.ask(place, &message).await;
            if answer.as_ref().is_ok_and(|frame| refusal_code(frame) == Some(RefusalCode::Unsupported)) {
                // That node runs an earlier version.
                answer = service.transport.ask(place, &*report).await;
            }
            let Ok(frame) = answer else { return HeartbeatOutcome::Silent };
            let nodes = &service.identity.nodes;
            let is_unknown = |leader: ShardAddr| nodes.address(leader).is_none();
            let lacks_address = decode::<Redirect>(&frame)
                .is_ok_and(|redirect| nodes.holders().is_empty() || leader(redirect).is_some_and(is_unknown));
            if lacks_address || refusal_code(&frame) == Some(RefusalCode::WrongPartition) {
                // Its handshake returns the catalogue's location, which may be newer now.
                let _ = service.transport.handshake(place).await;
            }
            return read(&frame, hear);
        }
        let control = service.control.borrow().clone();
        match control {
            Some(control) => control.handle_health_report(&message).await.map(hear).into(),
            None => HeartbeatOutcome::Elsewhere(None),
        }
    };
    let (nodes, reporter) = (&service.identity.nodes, Reporter::new(own, service.node.incarnation));
    heartbeat::report(&service.runtime, &service.shard, nodes, reporter, free_bytes, ask, is_heard).await;
}

fn read(frame: &Frame, hear: impl Fn(HealthReportAck) -> ShardReportAck) -> HeartbeatOutcome {
    match Kind::from_number(frame.header.kind) {
        Some(Kind::HealthReportAck) => match decode::<HealthReportAck>(frame) {
            Ok(answer) => HeartbeatOutcome::Heard(hear(answer.into())),
            Err(_) => HeartbeatOutcome::Elsewhere(None),
        },
        Some(Kind::ShardReportAck) => match decode::<ShardReportAck>(frame) {
            Ok(heard) => {
                HeartbeatOutcome::Heard(hear(HealthReportAck { heard: heard.into(), is_behind: false }))
            }
            Err(_) => HeartbeatOutcome::Elsewhere(None),
        },
        Some(Kind::Redirect) => HeartbeatOutcome::Elsewhere(decode::<Redirect>(frame).ok().and_then(leader)),
        Some(Kind::Refusal) => match decode::<Refusal>(frame) {
            Ok(refusal) => match RefusalCode::from_number(refusal.code.into()) {
                Some(RefusalCode::Forbidden | RefusalCode::NodeRemoved) => {
                    HeartbeatOutcome::Refused(refusal.message.as_str().to_owned())
                }
                _ => HeartbeatOutcome::Elsewhere(None),
            },
            Err(_) => HeartbeatOutcome::Elsewhere(None),
        },
        _ => HeartbeatOutcome::Elsewhere(None),
    }
}

pub(crate) fn refusal_code(frame: &Frame) -> Option<RefusalCode> {
    decode::<Refusal>(frame).ok().and_then(|refusal| RefusalCode::from_number(refusal.code.into()))
}
