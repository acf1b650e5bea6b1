//! Requests replacement of the replicas that a shard's corrupt WAL may have lost.

use crate::service::Service;
use evenkeel_control::registration::replace_lost;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::Kind;
use evenkeel_wire::message::Rejoin;

/// Resolves when all of this shard's replicas are intact, except in partitions with no other replica.
pub async fn rejoin<D: Disk, R: Runtime>(service: &Service<D, R>) {
    replace_lost(&service.runtime, &service.shard, || is_seen_to(service)).await;
}

/// Whether the catalogue's leader reports all local replicas as intact.
async fn is_seen_to<D: Disk, R: Runtime>(service: &Service<D, R>) -> bool {
    let (own, incarnation) = (service.identity.place, service.node.incarnation);
    let message = Rejoin { place: own, incarnation };
    for holder in service.catalogue() {
        let is_done = if holder == own {
            let control = service.control.borrow().clone();
            match control {
                Some(control) => control.rejoin(own, incarnation).await.unwrap_or(false),
                None => false,
            }
        } else {
            let answer = service.transport.ask(holder, &message).await;
            answer.is_ok_and(|frame| frame.header.kind == Kind::Done as u16)
        };
        if is_done {
            return true;
        }
    }
    false
}
