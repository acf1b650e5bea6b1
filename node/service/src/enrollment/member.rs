//! A member's side of enrollment.

use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::node_rows::{node_rows, read_node_rows};
use crate::response::{Response, reply};
use crate::session::check_cluster;
use evenkeel_control::{ControlError, REGISTER_PAUSE};
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{ShardAddr, ShardId};
use evenkeel_wire::message::{AskMembership, Enroll, Enrolled, Membership, NamedNode};
use evenkeel_wire::{Frame, decode, encode};
use std::collections::BTreeSet;
use std::time::Duration;

/// Half the time that an applicant waits for its seed.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(1);
const LOCAL_READ_TIMEOUT: Duration = Duration::from_millis(200);

pub(crate) async fn describe<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    check_cluster(context.identity.cluster, decode::<AskMembership>(frame)?.cluster.0.into())?;
    let nodes = &context.identity.nodes;
    let mut registered: Vec<_> = nodes.map().nodes.iter().map(|node| node.address.id).collect();
    if registered.is_empty() {
        let reading = context.serve_sibling(encode(&node_rows(false), 0, 0));
        let page = context.runtime.within(LOCAL_READ_TIMEOUT, reading).await.flatten();
        registered.extend(page.as_ref().and_then(read_node_rows).iter().flatten().map(|row| row.id));
    }
    let membership = Membership {
        own: own(context).ok_or(ControlError::Removed(context.identity.place.node))?,
        is_formed: true,
        initial_members: context.node.initial_members.clone(),
        nodes: nodes.all(),
        registered,
        catalogue: context.catalogue(),
    };
    Ok(reply(&frame.header, &membership))
}

/// This node's name and address, unless it was removed.
fn own<D: Disk, R: Runtime>(context: &ShardContext<D, R>) -> Option<NamedNode> {
    let address = context.identity.nodes.get(context.identity.place.node)?;
    Some(NamedNode { name: context.node.name.clone().unwrap_or_default(), nonce: 0, address })
}

pub(crate) async fn enroll<D: Disk, R: Runtime>(host: &ControlHost<D, R>, frame: &Frame) -> Response {
    let context = &host.context;
    let request = decode::<Enroll>(frame)?;
    check_cluster(context.identity.cluster, request.cluster.0.into())?;
    let node = NamedNode::from(&request.node);
    let response =
        if request.forward { forward(context, node).await } else { host.get()?.enroll(&node).await? };
    Ok(reply(&frame.header, &response))
}

/// Asks all the catalogue's shards at once, because a dead one would use up the time.
async fn forward<D: Disk, R: Runtime>(context: &ShardContext<D, R>, node: NamedNode) -> Enrolled {
    let request = &Enroll { cluster: context.identity.cluster, node, forward: false };
    let ask = |place: ShardAddr| async move {
        if place == context.identity.place {
            context.serve_sibling(encode(request, 0, 0)).await
        } else {
            context.transport.ask(place, request).await.ok()
        }
    };
    // The local replica may not know that it was replaced, or who has joined since.
    let places: BTreeSet<_> =
        context.catalogue().into_iter().chain(context.identity.nodes.holders()).collect_by_insert();
    let places = places.into_iter();
    let responses = all(places.map(|place| context.runtime.within(FORWARD_TIMEOUT, ask(place)))).await;
    let found = responses.iter().flatten().flatten().find_map(|frame| decode::<Enrolled>(frame).ok());
    found.map(Enrolled::from).unwrap_or_else(|| {
        let reason = "the catalogue has no quorum; bring back the nodes that are down or the data of those that are \
                      empty, or see docs/disaster-recovery.md";
        Enrolled::Wait(reason.to_owned())
    })
}

/// Returns once the catalogue has a member's name.
pub(crate) async fn record_name<D: Disk, R: Runtime>(context: &ShardContext<D, R>, node: &NamedNode) {
    while let Enrolled::Wait(_) = forward(context, node.clone()).await {
        context.runtime.sleep(REGISTER_PAUSE).await;
    }
}

/// Records the name of a node that got its id from its configuration.
pub(crate) async fn record_own_name<D: Disk, R: Runtime>(context: &ShardContext<D, R>) {
    if context.identity.place.shard == ShardId(0)
        && context.node.name.is_some()
        && let Some(own) = own(context)
    {
        record_name(context, &own).await;
    }
}
