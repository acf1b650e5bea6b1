//! The wire form of a group's membership.

use evenkeel_model::Seat;
use evenkeel_partition::Membership;
use evenkeel_paxos::{Configuration, MEMBERS_MAX, Member, MemberId};
use evenkeel_wire::message::{ArchivedMembers, Members};

/// Converts members and their shard addresses to wire form.
pub fn encode_members(membership: &Membership) -> Members {
    Members {
        version: membership.configuration.version,
        id_max: membership.configuration.id_max.0,
        seats: membership.seats().collect(),
    }
}

/// Reads a membership; `None` if its members cannot form a group.
pub fn decode_members(members: &ArchivedMembers) -> Option<Membership> {
    if members.seats.len() > MEMBERS_MAX {
        return None;
    }
    let seats: Vec<Seat> = members.seats.iter().map(Seat::from).collect();
    let found: Vec<Member> = seats.iter().map(|&seat| seat.into()).collect();
    let configuration =
        Configuration::restore(members.version.into(), MemberId(members.id_max.into()), &found)?;
    Some(Membership { configuration, places: seats.iter().map(|seat| seat.place).collect() })
}
