//! The wire form of a group's membership.

use evenkeel_model::ReplicaDescriptor;
use evenkeel_partition::Membership;
use evenkeel_paxos::{Configuration, MEMBERS_MAX, Member, MemberId};
use evenkeel_wire::message::{ArchivedMembers, Members};

/// Converts members and their shard addresses to wire form.
pub fn encode_members(membership: &Membership) -> Members {
    Members {
        version: membership.configuration.version,
        id_max: membership.configuration.id_max.0,
        descriptors: membership.descriptors().collect(),
    }
}

/// Reads a membership; `None` if its members cannot form a group.
pub fn decode_members(members: &ArchivedMembers) -> Option<Membership> {
    if members.descriptors.len() > MEMBERS_MAX {
        return None;
    }
    let descriptors: Vec<ReplicaDescriptor> =
        members.descriptors.iter().map(ReplicaDescriptor::from).collect();
    let found: Vec<Member> = descriptors.iter().map(|&descriptor| descriptor.into()).collect();
    let configuration =
        Configuration::restore(members.version.into(), MemberId(members.id_max.into()), &found)?;
    Some(Membership {
        configuration,
        addresses: descriptors.iter().map(|descriptor| descriptor.place).collect(),
    })
}
