//! Replaces a lagging replica whose snapshot fits only in place of its tree.
//!
//! The replica [offers](evenkeel_partition::Shard::replica_to_replace) that, and requests it from its leader. The leader
//! checks the other replicas, and then adds an empty member on the same shard as it would any other
//! ([`reconfiguration`](crate::agent::reconfiguration)). If it fails after the old replica is gone, the member counts as
//! [missing](crate::agent::missing).

use crate::agent::reconfiguration::Reconfigurator;
use crate::commands::partition_row;
use crate::limits::MEMBER_CHECK_TIMEOUT;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::MemberKind;
use evenkeel_partition::Partition;
use evenkeel_wire::message::ReplaceMember;

/// Requests the replacement of the local replica that offers it, if any. The next call repeats a failed request.
pub(super) async fn request_replacement<D: Disk, R: Runtime>(reconfigurator: &Reconfigurator<D, R>) {
    if let Some(partition) = reconfigurator.shard.replica_to_replace() {
        reconfigurator.runtime.within(MEMBER_CHECK_TIMEOUT, request(reconfigurator, &partition)).await;
    }
}

async fn request<D: Disk, R: Runtime>(
    reconfigurator: &Reconfigurator<D, R>,
    partition: &Partition<D, R>,
) -> Option<()> {
    let id = partition.row().id;
    let generation = partition.row().generation;
    let lost = partition.member();
    let stored = reconfigurator.members.partition_row(id).await.ok()??;
    let row = partition_row(id, &stored).ok()?;
    // The control plane might still create this member again, without its promises.
    if row.generation != generation || row.unmade.contains(&lost) {
        return None;
    }
    let leader = partition.last_leader()?;
    let command =
        ReplaceMember { partition: id, generation, lost, to: reconfigurator.own, kind: MemberKind::Storage };
    reconfigurator.members.replace_member(leader, &command).await.ok()
}
