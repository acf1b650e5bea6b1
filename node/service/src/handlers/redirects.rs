//! Redirects for item requests: the replicas and leader of the partition that now owns the key. They also inform a
//! client of splits it has missed.

use crate::response::Rejection;
use crate::service::Service;
use crate::session::Session;
use evenkeel_control::Nodes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Ballot, MemberKind, PartitionId, ReplicaDescriptor, ShardAddr};
use evenkeel_partition::{Partition, Redirect};
use evenkeel_wire::frame::OWNERS_SINCE_VERSION;
use evenkeel_wire::message::{LookupResponse, LookupResult, NodeAddress, PartitionLocation, RouteVersion};
use std::borrow::Cow;

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Adds the owner's route to a redirect, if the client supports that and this member knows it.
    pub(super) fn name_owner(
        &self,
        session: &Session,
        owner: &Partition<D, R>,
        rejection: Rejection,
    ) -> Rejection {
        let is_understood = session.version.get() >= OWNERS_SINCE_VERSION;
        if !matches!(rejection, Rejection::Elsewhere(_)) || !is_understood {
            return rejection;
        }
        // Both are as of now: the ballot is that of the leader.
        let (redirect, ballot) = (owner.redirect(), owner.report().ballot);
        match whereabouts(owner.row(), &redirect, ballot) {
            Some(route) if redirect.leader != Some(owner.member()) => {
                Rejection::Owner(Box::new(told(route, &self.identity.nodes)))
            }
            _ => rejection,
        }
    }
}

/// A partition's route, leader first. `None` without a known leader, and for the catalogue, which clients do not look
/// up.
fn whereabouts(row: &PartitionRow, redirect: &Redirect, ballot: Ballot) -> Option<PartitionLocation> {
    let leader = redirect.leader.filter(|_| row.id != PartitionId::CATALOGUE)?;
    let mut descriptors: Vec<ReplicaDescriptor> = redirect.members.descriptors().collect();
    descriptors.sort_by_key(|descriptor| descriptor.member != leader);
    let that_keep = |kind: MemberKind| -> Vec<ShardAddr> {
        descriptors
            .iter()
            .filter(|descriptor| descriptor.kind == kind)
            .map(|descriptor| descriptor.place)
            .collect()
    };
    let version = redirect.members.configuration.version;
    Some(PartitionLocation {
        table: row.table,
        lower: row.lower.clone(),
        upper: row.upper.clone(),
        word: RouteVersion { partition: row.id, generation: row.generation, version, ballot },
        copies: that_keep(MemberKind::Storage),
        logs: that_keep(MemberKind::Log),
    })
}

/// The response that carries this route.
fn told(route: PartitionLocation, known: &Nodes) -> LookupResponse<'static> {
    let mut nodes: Vec<Cow<'static, NodeAddress>> = Vec::new();
    for place in route.copies.iter().chain(&route.logs) {
        if nodes.iter().all(|node| node.id != place.node) {
            nodes.extend(known.get(place.node).map(Cow::<NodeAddress>::Owned));
        }
    }
    let answer = LookupResult { table: None, route: Some(route) };
    LookupResponse { tables: Vec::new(), nodes, answers: vec![answer] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{GENERATION, TABLE, WHOLE};
    use evenkeel_model::{MemberId, NodeId, ShardId};
    use evenkeel_partition::Membership;

    #[test]
    fn a_client_is_led_to_the_leader_with_the_addresses_of_all_members() {
        let descriptor = |member: u32| {
            let kind = if member == 3 { MemberKind::Log } else { MemberKind::Storage };
            let place = ShardAddr { node: NodeId(member), shard: ShardId(0) };
            ReplicaDescriptor { member: MemberId(member), kind, place }
        };
        let members = Membership::first(&[1, 2, 3].map(descriptor));
        let row = PartitionRow {
            id: WHOLE,
            table: TABLE,
            upper: Some(vec![20]),
            ..PartitionRow::catalogue(vec![])
        };
        let (led, ballot) =
            (Redirect { leader: Some(MemberId(2)), members }, Ballot { round: 5, replica: 2 });
        let route = whereabouts(&row, &led, ballot).unwrap();
        let word = RouteVersion { partition: WHOLE, generation: GENERATION, version: 0, ballot };
        assert_eq!((route.table, route.word, route.upper.as_deref()), (TABLE, word, Some(&[20][..])));
        assert_eq!(
            (&route.copies[..], &route.logs[..]),
            (&[2, 1].map(|at| descriptor(at).place)[..], &[descriptor(3).place][..])
        );

        let address = |id: u32| NodeAddress {
            id: NodeId(id),
            zone: "a".to_owned(),
            host: format!("db{id}"),
            port_base: 7101,
            shards: 1,
        };
        let answer = told(route, &Nodes::new([1, 2, 3, 4].map(address).to_vec(), Vec::new()));
        let told: Vec<NodeAddress> = answer.nodes.into_iter().map(Cow::into_owned).collect();
        assert_eq!(told, [2, 1, 3].map(address));
        assert!(answer.tables.is_empty() && answer.answers[0].table.is_none());

        assert_eq!(whereabouts(&row, &Redirect { leader: None, ..led.clone() }, ballot), None);
        assert_eq!(whereabouts(&PartitionRow::catalogue(vec![]), &led, ballot), None);
    }
}
