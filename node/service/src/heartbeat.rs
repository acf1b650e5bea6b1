//! Reports of this shard to the leader of the catalogue, once a second. The node learns the map of the cluster from the
//! answers.

use crate::registration::leader;
use crate::service::Service;
use crate::shard::ShardPlan;
use evenkeel_control::reporting::{self, Reporter, Told};
use evenkeel_driver::free_bytes;
use evenkeel_model::Place;
use evenkeel_wire::message::{HealthHeard, HealthReport, Heard, Redirect, ShardReport};
use evenkeel_wire::{Frame, Kind, Refusal, RefusalCode, decode};
use std::cell::Cell;
use std::rc::Rc;

/// Reports for as long as it is polled; `is_heard` becomes true with the first answer.
pub async fn report(plan: &ShardPlan, service: &Service, is_heard: &Cell<bool>) {
    let own = service.identity.place;
    let ask = |place: Place, report: Rc<ShardReport>| async move {
        let message =
            HealthReport { report: ShardReport::clone(&report), health: service.health().health.clone() };
        let hear = |answer| service.monitor.borrow_mut().hear(answer);
        if place != own {
            let mut answer = service.peers.ask(place, &message).await;
            if answer.as_ref().is_ok_and(|frame| refusal_code(frame) == Some(RefusalCode::Unsupported)) {
                // That node runs an earlier version.
                answer = service.peers.ask(place, &*report).await;
            }
            let Ok(frame) = answer else { return Told::Silent };
            if refusal_code(&frame) == Some(RefusalCode::WrongPartition) {
                // Its greeting says where the catalogue is, which it may have learned since the last one.
                let _ = service.peers.greet_again(place).await;
            }
            return read(&frame, hear);
        }
        let control = service.control.borrow().clone();
        match control {
            Some(control) => control.hear_health(&message).await.map(hear).into(),
            None => Told::Elsewhere(None),
        }
    };
    let (nodes, reporter) = (&service.identity.nodes, Reporter::new(own, service.identity.incarnation));
    let room = || room_bytes(plan, service);
    reporting::report(&service.runtime, &service.shard, nodes, reporter, room, ask, is_heard).await;
}

/// Bytes that this shard may still store: what its page file has to spare, and its part of what the file may grow by.
pub fn room_bytes(plan: &ShardPlan, service: &Service) -> u64 {
    let (disk, storage) = (service.shard.disk_use(), &plan.config.storage);
    let growth = storage.page_bytes_max.saturating_sub(disk.used_bytes + disk.spare_bytes);
    let shards = u64::from(plan.config.own().shards);
    let free = free_bytes(&plan.config.node.data).unwrap_or(u64::MAX) / shards;
    disk.spare_bytes + growth.min(free)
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
