//! Registers this node with the cluster.
//!
//! Shard 0 retries against the replicas of partition 0 until their leader records the node. A node whose disk id does
//! not match the record is rejected and must not run.

mod root_key;

use crate::control_host::ControlHost;
use crate::enrollment::member::record_name;
use crate::transport::host_port;
use evenkeel_control::ControlError;
use evenkeel_control::registration::{self, Registration, RegistrationError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ShardAddr, ShardId};
use evenkeel_wire::message::{Redirect, RegisterNode, named_leader};
use evenkeel_wire::{Frame, Kind, Refusal, RefusalCode, decode, encode, frame};

/// Registers the node, if this is its first shard; returns when that is done.
///
/// # Errors
/// If the cluster refuses the node.
pub async fn register<D: Disk, R: Runtime>(host: &ControlHost<D, R>) -> Result<(), RegistrationError> {
    if host.context.identity.place.shard != ShardId(0) {
        return Ok(());
    }
    let id = host.context.identity.place.node;
    // A checked configuration lists the node itself, so only its removal can have dropped the address.
    let removed = || RegistrationError::removed(ControlError::Removed(id).to_string());
    let message = RegisterNode {
        node: host.context.identity.nodes.get(id).ok_or_else(removed)?,
        store: host.context.identity.store,
        replaces: host.context.identity.replaces,
    };
    let own = host.context.identity.place;
    let message = &message;
    let ask = |place: ShardAddr| async move {
        if place == own {
            register_local(host, message).await
        } else {
            host.context.transport.ask(place, message).await.map_or(Registration::Silent, read)
        }
    };
    let waits = |silent: &[ShardAddr]| {
        tracing::warn!("node {} is waiting for the cluster: {}", own.node, awaited(host, silent));
    };
    for member in &host.context.node.initial_members {
        record_name(&host.context, member).await;
    }
    let keys = host.context.node.keys.as_deref();
    if let Some(keys) = keys {
        Box::pin(root_key::check(&host.context, keys, waits)).await?;
    }
    registration::register(&host.context.runtime, own, || host.context.catalogue(), ask, waits).await?;
    if let Some(keys) = keys {
        keys.confirm();
    }
    Ok(())
}

/// Describes what the node is waiting for.
fn awaited<D: Disk, R: Runtime>(host: &ControlHost<D, R>, silent: &[ShardAddr]) -> String {
    let name = |place: &ShardAddr| match host.context.identity.nodes.address(*place) {
        Some((name, port)) => format!("node {} ({})", place.node, host_port(&name, port)),
        None => format!("node {}", place.node),
    };
    match silent {
        [] if host.context.catalogue().is_empty() => {
            "no node in cluster.nodes or cluster.seeds has reported the catalogue's location yet; at least one must be running"
                .to_owned()
        }
        [] => "the catalogue nodes have not elected a leader yet".to_owned(),
        _ => {
            let names = silent.iter().map(name).collect::<Vec<_>>().join(" and ");
            let reason = silent.iter().find_map(|place| host.context.transport.failure(*place));
            format!(
                "no response from {names}{}",
                reason.map_or_else(String::new, |reason| format!("; {reason}"))
            )
        }
    }
}

/// Registers with this shard's own control plane.
async fn register_local<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    message: &RegisterNode,
) -> Registration {
    let control = host.current();
    let Some(control) = control else { return Registration::Elsewhere(None) };
    let frame = frame::open(encode(message, 0, 0)).expect("sealed in the same expression");
    let message = decode::<RegisterNode>(&frame).expect("encoded on the line above");
    host.register(&control, message).await.into()
}

fn read(frame: Frame) -> Registration {
    let frame = &frame;
    match Kind::from_number(frame.header.kind) {
        Some(Kind::Done) => Registration::Done,
        Some(Kind::Redirect) => {
            Registration::Elsewhere(decode::<Redirect>(frame).ok().and_then(named_leader))
        }
        Some(Kind::Refusal) => match decode::<Refusal>(frame) {
            Ok(refusal) => refused(refusal.code.into(), refusal.message.to_string()),
            Err(_) => Registration::Elsewhere(None),
        },
        _ => Registration::Elsewhere(None),
    }
}

/// Classifies a rejection: only some are permanent.
fn refused(code: u16, reason: String) -> Registration {
    match RefusalCode::from_number(code) {
        Some(RefusalCode::NodeRemoved) => Registration::Refused(RegistrationError::removed(reason)),
        Some(RefusalCode::Forbidden | RefusalCode::Invalid) => {
            Registration::Refused(RegistrationError { reason, is_removed: false })
        }
        _ => Registration::Elsewhere(None),
    }
}
