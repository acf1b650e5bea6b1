//! How the replicas of a global table agree on one sequence of descriptors. No I/O.
//!
//! Only the ordering replica issues revisions. The others adopt any descendant of their own descriptor, from any member.
//!
//! An expelled replica is ignored, and expulsions spread like descriptors. A replica that takes over from an expelled one
//! first waits until all survivors ignore it too, and so has every revision that any of them will ever get from it.

use evenkeel_model::catalogue::global::{Descriptor, FaultKind, GlobalTableRow, Link, Member, MemberState};

/// Hashes kept beyond those that the slowest member needs, for responses that are in flight.
pub(super) const HISTORY_MARGIN: u64 = 16;

/// Why the local replica ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    /// Its table is to be deleted.
    Delete,
    /// Its table stays, for this reason unless that was requested.
    Detach(Option<String>),
    /// The others have dropped it for this reason. Its table stays, but rejects writes.
    Fence(String),
}

pub(super) fn is_same_replica(a: &GlobalTableRow, b: &GlobalTableRow) -> bool {
    (a.descriptor.id, a.own) == (b.descriptor.id, b.own)
}

/// The replica that orders changes: the one with the lowest id of those that stay.
pub(super) fn orderer(row: &GlobalTableRow) -> &Member {
    let members = row.descriptor.members.iter().filter(|member| !row.expelled.contains(&member.id));
    members.min_by_key(|member| (member.state.is_leaving(), member.id)).unwrap_or_else(|| row.local())
}

/// Whether the peer's region has responded that it does not have that replica.
pub(super) fn is_lost(link: &Link) -> bool {
    let kind = link.fault.as_ref().map(|fault| fault.kind);
    matches!(kind, Some(FaultKind::Absent | FaultKind::Forked | FaultKind::RolledBack))
}

/// Whether a peer has yet to create its table. One that had a table never gets another under the same id.
pub(super) fn is_invited(row: &GlobalTableRow, peer: u64) -> bool {
    row.descriptor.member(peer).is_some_and(|member| member.state == MemberState::Joining)
        && row.link(peer).is_some_and(|link| link.peer_counter == 0)
        && !row.expelled.contains(&peer)
}

/// Turns an edited copy of a row's descriptor into the next revision.
pub(super) fn seal(row: &GlobalTableRow, mut next: Descriptor) -> Descriptor {
    let ids = |descriptor: &Descriptor| descriptor.members.iter().map(|member| member.id).collect::<Vec<_>>();
    next.epoch += u64::from(ids(&next) != ids(&row.descriptor));
    let oldest = row.links.iter().map(|link| link.peer_revision).fold(next.revision, u64::min);
    let needed = (next.revision - oldest + HISTORY_MARGIN) as usize;
    next.history.drain(..next.history.len().saturating_sub(needed));
    next.seal();
    next
}

/// Stores a proposed descriptor if this replica orders changes and it is the next revision.
pub(super) fn accept(row: &mut GlobalTableRow, next: Descriptor, now_ms: u64) {
    let is_next = next.revision == row.descriptor.revision + 1 && next.descends_from(&row.descriptor);
    if is_next && orderer(row).id == row.own && row.expelled.is_empty() && next.member(row.own).is_some() {
        adopt(row, next, now_ms);
    }
}

/// Replaces the descriptor by one that also lists the local replica. A new epoch starts without watermarks.
pub(super) fn adopt(row: &mut GlobalTableRow, next: Descriptor, now_ms: u64) {
    let link = |member: &Member| match row.link(member.id).cloned() {
        Some(link) if next.epoch == row.descriptor.epoch => link,
        Some(link) => Link { outbound: None, inbound: None, peer_watermark: None, ..link },
        None => Link {
            peer: member.id,
            region: member.region.clone(),
            peer_revision: row.descriptor.revision,
            counter: 1,
            contact_ms: now_ms,
            ..Link::default()
        },
    };
    row.links = next.members.iter().filter(|member| member.id != row.own).map(link).collect();
    row.expelled.retain(|&id| next.member(id).is_some());
    row.descriptor = next;
}

/// Starts to ignore these peers.
pub(super) fn expel(row: &mut GlobalTableRow, peers: &[u64]) {
    let ids = row.links.iter().map(|link| link.peer);
    row.expelled = ids.filter(|id| peers.contains(id) || row.expelled.contains(id)).collect();
}

/// If this replica orders changes, drops the members that have left or are expelled.
pub(super) fn drop_departed(row: &mut GlobalTableRow, now_ms: u64) {
    let has_agreed = |link: &Link| {
        row.expelled.contains(&link.peer)
            || is_lost(link)
            || row.expelled.iter().all(|id| link.peer_expelled.contains(id))
    };
    let takes_over = row.expelled.iter().any(|&id| id < row.own);
    if orderer(row).id != row.own || takes_over && !row.links.iter().all(has_agreed) {
        return;
    }
    let has_departed = |member: &Member| {
        row.expelled.contains(&member.id)
            || member.state.is_leaving() && row.link(member.id).is_some_and(is_lost)
    };
    if row.peers().any(has_departed) {
        let mut next = row.descriptor.clone();
        next.members.retain(|member| !has_departed(member));
        adopt(row, seal(row, next), now_ms);
    }
}

/// Makes the table the only member of a new global table with this id.
pub(super) fn detach(row: &mut GlobalTableRow, id: u128, reason: Option<String>) {
    let members = vec![Member { state: MemberState::Active, ..row.local().clone() }];
    let descriptor = seal(row, Descriptor { id, members, ..row.descriptor.clone() });
    *row = GlobalTableRow {
        is_backfilled: true,
        version: row.version,
        detached: reason,
        ..GlobalTableRow::new(descriptor, row.own)
    };
}
