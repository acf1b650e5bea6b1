//! Registers this node with the cluster.
//!
//! Shard 0 retries against the replicas of partition 0 until their leader records the node. A node whose disk id does
//! not match the record is rejected and must not run.

mod root_key;

use crate::enrollment::member::record_name;
use crate::rpc::leader;
use crate::service::{CATALOGUE_GENERATION, Service};
use crate::transport::host_port;
use evenkeel_control::registration::{self, Registration, RegistrationError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::{NodeRow, nodes_prefix};
use evenkeel_model::item::ItemView;
use evenkeel_model::key::successor;
use evenkeel_model::{PartitionId, ShardAddr, ShardId};
use evenkeel_wire::message::{Page, Range, Redirect, RegisterNode};
use evenkeel_wire::{Frame, Kind, Refusal, RefusalCode, decode, encode, frame};
use std::rc::Rc;
use std::sync::LazyLock;

/// Registers the node, if this is its first shard; returns when that is done.
///
/// # Errors
/// If the cluster refuses the node.
pub async fn register<D: Disk, R: Runtime>(service: &Rc<Service<D, R>>) -> Result<(), RegistrationError> {
    if service.identity.place.shard != ShardId(0) {
        return Ok(());
    }
    let node = service.identity.nodes.get(service.identity.place.node);
    let message = RegisterNode {
        node: node.expect("a checked configuration lists the node itself"),
        store: service.identity.store,
        replaces: service.identity.replaces,
    };
    let (own, message) = (service.identity.place, &message);
    let ask = |place: ShardAddr| async move {
        match place == own {
            true => register_here(service, message).await,
            false => service.transport.ask(place, message).await.map_or(Registration::Silent, read),
        }
    };
    let waits = |silent: &[ShardAddr]| {
        tracing::warn!("node {} is waiting for the cluster: {}", own.node, awaited(service, silent));
    };
    for member in &service.node.initial_members {
        record_name(service, member).await;
    }
    let keys = service.node.keys.as_deref();
    if let Some(keys) = keys {
        Box::pin(root_key::check(service, keys, waits)).await?;
    }
    registration::register(&service.runtime, own, || service.catalogue(), ask, waits).await?;
    keys.into_iter().for_each(|keys| keys.confirm());
    Ok(())
}

/// The request for the catalogue's nodes.
pub(crate) fn node_rows(consistent: bool) -> Range<'static> {
    static BOUNDS: LazyLock<(Vec<u8>, Option<Vec<u8>>)> =
        LazyLock::new(|| (nodes_prefix(), successor(&nodes_prefix())));
    Range {
        partition: PartitionId::CATALOGUE,
        generation: CATALOGUE_GENERATION,
        consistent,
        reverse: false,
        items_max: u32::MAX,
        bytes_max: u32::MAX,
        lower: &BOUNDS.0,
        upper: BOUNDS.1.as_deref(),
        filter: None,
    }
}

/// Decodes its response.
pub(crate) fn read_node_rows(response: &Frame) -> Option<Vec<NodeRow>> {
    let rows = decode::<Page>(response).ok()?.rows.iter();
    rows.map(|row| NodeRow::from_attributes(&ItemView::check(&row.item).ok()?.to_attributes()).ok()).collect()
}

/// Describes what the node is waiting for.
fn awaited<D: Disk, R: Runtime>(service: &Service<D, R>, silent: &[ShardAddr]) -> String {
    let name = |place: &ShardAddr| match service.identity.nodes.address(*place) {
        Some((host, port)) => format!("node {} ({})", place.node, host_port(&host, port)),
        None => format!("node {}", place.node),
    };
    match silent {
        [] if service.catalogue().is_empty() => {
            "no node in cluster.nodes or cluster.seeds has reported the catalogue's location yet; at least one must be running"
                .to_owned()
        }
        [] => "the catalogue nodes have not elected a leader yet".to_owned(),
        _ => {
            let names = silent.iter().map(name).collect::<Vec<_>>().join(" and ");
            let reason = silent.iter().find_map(|place| service.transport.failure(*place));
            format!(
                "no response from {names}{}",
                reason.map_or_else(String::new, |reason| format!("; {reason}"))
            )
        }
    }
}

/// Registers with this shard's own control plane.
async fn register_here<D: Disk, R: Runtime>(service: &Service<D, R>, message: &RegisterNode) -> Registration {
    let control = service.control.borrow().clone();
    let Some(control) = control else { return Registration::Elsewhere(None) };
    let frame = frame::open(encode(message, 0, 0)).expect("sealed in the same expression");
    let message = decode::<RegisterNode>(&frame).expect("encoded on the line above");
    service.register_in(&control, message).await.into()
}

fn read(frame: Frame) -> Registration {
    let frame = &frame;
    match Kind::from_number(frame.header.kind) {
        Some(Kind::Done) => Registration::Done,
        Some(Kind::Redirect) => Registration::Elsewhere(decode::<Redirect>(frame).ok().and_then(leader)),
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
        Some(RefusalCode::NodeRemoved) => {
            Registration::Refused(RegistrationError { reason, is_removed: true })
        }
        Some(RefusalCode::Forbidden | RefusalCode::Invalid) => {
            Registration::Refused(RegistrationError { reason, is_removed: false })
        }
        _ => Registration::Elsewhere(None),
    }
}
