//! Requests replacement of the replicas that a shard's corrupt WAL may have lost.

use crate::control_host::ControlHost;
use evenkeel_control::registration::replace_lost;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{Rejoin, Rejoining};
use evenkeel_wire::{Kind, decode};

/// Resolves when all of this shard's replicas are intact, except in partitions with no other replica.
pub async fn rejoin<D: Disk, R: Runtime>(host: &ControlHost<D, R>) {
    replace_lost(&host.context.runtime, &host.context.shard, || is_handled(host)).await;
}

/// Whether the catalogue's leader reports all local replicas as intact.
async fn is_handled<D: Disk, R: Runtime>(host: &ControlHost<D, R>) -> bool {
    let own = host.context.identity.place;
    let incarnation = host.context.node.incarnation;
    let message = Rejoin { place: own, incarnation };
    for holder in host.context.catalogue() {
        let is_done = if holder == own {
            let control = host.current();
            let Some(control) = control else { continue };
            if let Ok(Some(first_new)) = control.first_new_partition(own, incarnation).await {
                host.context.shard.set_first_new(first_new);
            }
            control.rejoin(own, incarnation).await.unwrap_or(false)
        } else {
            let reply = host.context.transport.ask(holder, &message).await;
            if let Ok(Ok(rejoining)) = reply.as_ref().map(decode::<Rejoining>) {
                host.context.shard.set_first_new((&rejoining.first_new).into());
            }
            reply.is_ok_and(|frame| frame.header.kind == Kind::Done as u16)
        };
        if is_done {
            return true;
        }
    }
    false
}
