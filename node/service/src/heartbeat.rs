//! This shard's heartbeats to the catalogue's leader, once per second. The responses carry the cluster map.

use crate::rpc::leader;
use crate::service::Service;
use evenkeel_control::reporting::{self, Reporter, Told};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Place;
use evenkeel_wire::message::{HealthHeard, HealthReport, Heard, Redirect, ShardReport};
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
    let ask = |place: Place, report: Rc<ShardReport>| async move {
        let message =
            HealthReport { report: ShardReport::clone(&report), health: service.health().health.clone() };
        let hear = |answer| service.monitor.borrow_mut().hear(answer);
        if place != own {
            let mut answer = service.transport.ask(place, &message).await;
            if answer.as_ref().is_ok_and(|frame| refusal_code(frame) == Some(RefusalCode::Unsupported)) {
                // That node runs an earlier version.
                answer = service.transport.ask(place, &*report).await;
            }
            let Ok(frame) = answer else { return Told::Silent };
            if refusal_code(&frame) == Some(RefusalCode::WrongPartition) {
                // Its handshake returns the catalogue's location, which may be newer now.
                let _ = service.transport.handshake(place).await;
            }
            return read(&frame, hear);
        }
        let control = service.control.borrow().clone();
        match control {
            Some(control) => control.hear_health(&message).await.map(hear).into(),
            None => Told::Elsewhere(None),
        }
    };
    let (nodes, reporter) = (&service.identity.nodes, Reporter::new(own, service.node.incarnation));
    reporting::report(&service.runtime, &service.shard, nodes, reporter, free_bytes, ask, is_heard).await;
}

fn read(frame: &Frame, hear: impl Fn(HealthHeard) -> Heard) -> Told {
    match Kind::from_number(frame.header.kind) {
        Some(Kind::HealthHeard) => match decode::<HealthHeard>(frame) {
            Ok(answer) => Told::Heard(hear(answer.into())),
            Err(_) => Told::Elsewhere(None),
        },
        Some(Kind::Heard) => match decode::<Heard>(frame) {
            Ok(heard) => Told::Heard(hear(HealthHeard { heard: heard.into(), is_behind: false })),
            Err(_) => Told::Elsewhere(None),
        },
        Some(Kind::Redirect) => Told::Elsewhere(decode::<Redirect>(frame).ok().and_then(leader)),
        Some(Kind::Refusal) => match decode::<Refusal>(frame) {
            Ok(refusal) => match RefusalCode::from_number(refusal.code.into()) {
                Some(RefusalCode::Forbidden | RefusalCode::NodeRemoved) => {
                    Told::Refused(refusal.message.as_str().to_owned())
                }
                _ => Told::Elsewhere(None),
            },
            Err(_) => Told::Elsewhere(None),
        },
        _ => Told::Elsewhere(None),
    }
}

fn refusal_code(frame: &Frame) -> Option<RefusalCode> {
    decode::<Refusal>(frame).ok().and_then(|refusal| RefusalCode::from_number(refusal.code.into()))
}
