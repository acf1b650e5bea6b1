//! A shard's position in its cluster, and the catalogue's initial members.

use evenkeel_control::Nodes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{
    ClusterId, Generation, MemberId, MemberKind, NodeId, ReplicaDescriptor, ShardAddr, ShardId, encode_item,
};
use evenkeel_partition::{CreateError, Shard};
use std::rc::Rc;

/// The generation of partition 0, which never changes.
pub const CATALOGUE_GENERATION: Generation = Generation(1);

/// A shard's position in its cluster.
pub struct Identity {
    pub cluster: ClusterId,
    /// This shard.
    pub place: ShardAddr,
    /// The id of the node's data directory.
    pub store: u128,
    /// The node that this one replaces.
    pub replaces: Option<NodeId>,
    /// All known nodes.
    pub nodes: Rc<Nodes>,
    /// The initial members of partition 0.
    pub initial_members: Vec<ReplicaDescriptor>,
}

/// The initial members of partition 0 on these nodes.
pub fn catalogue_members(nodes: impl Iterator<Item = NodeId>) -> Vec<ReplicaDescriptor> {
    let descriptor = |(node, member)| ReplicaDescriptor {
        member: MemberId(member),
        kind: MemberKind::Storage,
        place: ShardAddr { node, shard: ShardId(0) },
    };
    nodes.zip(1..).map(descriptor).collect()
}

/// Creates this shard's replica of partition 0 for a new cluster, if it is an initial member and has never had one.
///
/// # Errors
/// The replica cannot be created.
pub async fn bootstrap_catalogue<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    identity: &Identity,
) -> Result<(), CreateError> {
    let Identity { place, initial_members, .. } = identity;
    let row = PartitionRow::catalogue(initial_members.clone());
    // If part of the WAL is lost, partition 0 may have been here before.
    let here = shard.serving(row.id, CATALOGUE_GENERATION).is_some()
        || shard.broken_replica(row.id).is_some()
        || shard.may_lack_replicas();
    let Some(&member) = initial_members.iter().find(|member| member.place == *place && !here) else {
        return Ok(());
    };
    shard.create_member(row.id, &encode_item(&row.to_attributes()), initial_members, member.into()).await
}
