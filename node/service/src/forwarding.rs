//! Split forwarding: the child partitions that serve a range of their parent.
//!
//! Clients address the parent until they refresh their routes. Meanwhile the children serve those requests on every
//! core that has them. That holds only for requests that name their keys, which pass [`ShardContext::owner`] or
//! [`owners`]. All others are about the named partition itself, pass [`ShardContext::partition`], and are rejected after a
//! split.

use crate::context::ShardContext;
use crate::item_request::{KeyRequest, leader_timeout};
use crate::mutants::{ABSENT_CHILD_SKIPPED, KEY_NOT_FORWARDED};
use crate::response::Rejection;
use evenkeel_control::Nodes;
use evenkeel_host::{Disk, Mutant, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Ballot, Generation, MemberKind, PartitionId, ReplicaDescriptor, ShardAddr};
use evenkeel_partition::{Partition, Redirect, Shard};
use evenkeel_wire::message::{LookupResponse, LookupResult, NodeAddress, PartitionLocation, RouteVersion};
use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

/// The local replicas that serve a range of a partition, in key order: its own or, after a split, those of the
/// overlapping children. `None` if part of the range may be elsewhere.
pub fn owners<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    runtime: &R,
    id: PartitionId,
    generation: Generation,
    lower: &[u8],
    upper: Option<&[u8]>,
) -> Option<Vec<Rc<Partition<D, R>>>> {
    if let Some(parent) = shard.serving(id, generation) {
        return Some(vec![parent]);
    }
    let mut children = shard.children(id);
    let is_inside = |child: &Rc<Partition<D, R>>| {
        let end = child.row().upper.as_deref();
        child.row().lower.as_slice() <= lower && end.is_none_or(|end| upper.is_some_and(|upper| upper <= end))
    };
    let touches = |child: &Rc<Partition<D, R>>| {
        let end = child.row().upper.as_deref();
        end.is_none_or(|end| lower < end) && upper.is_none_or(|upper| child.row().lower.as_slice() < upper)
    };
    // With only one child here, the other's bounds are unknown.
    let is_all_here =
        children.len() == 2 || children.iter().any(is_inside) || runtime.mutant_enabled(ABSENT_CHILD_SKIPPED);
    children.retain(touches);
    (is_all_here && !children.is_empty()).then_some(children)
}

/// A partition's route, leader first. `None` without a known leader, and for the catalogue, which clients do not look
/// up.
fn route_of(row: &PartitionRow, redirect: &Redirect, ballot: Ballot) -> Option<PartitionLocation> {
    let leader = redirect.leader.filter(|_| row.id != PartitionId::CATALOGUE)?;
    let mut descriptors: Vec<ReplicaDescriptor> = redirect.members.descriptors().collect();
    descriptors.sort_indirect_by_key(|descriptor| descriptor.member != leader);
    let of_kind = |kind: MemberKind| -> Vec<ShardAddr> {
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
        copies: of_kind(MemberKind::Storage),
        logs: of_kind(MemberKind::Log),
    })
}

/// The response that carries this route.
fn route_response(route: PartitionLocation, known: &Nodes) -> LookupResponse<'static> {
    let mut nodes: Vec<Cow<'static, NodeAddress>> = Vec::new();
    for place in route.copies.iter().chain(&route.logs) {
        if nodes.iter().all(|node| node.id != place.node) {
            nodes.extend(known.get(place.node).map(Cow::<NodeAddress>::Owned));
        }
    }
    let reply = LookupResult { table: None, route: Some(route) };
    LookupResponse { tables: Vec::new(), nodes, answers: vec![reply] }
}

impl<D: Disk, R: Runtime> ShardContext<D, R> {
    /// The local replica that currently owns the key.
    pub(crate) fn owner(&self, target: &KeyRequest<'_>) -> Result<Rc<Partition<D, R>>, Rejection> {
        let owner = self.shard.owner(target.id, target.generation, target.key);
        let owner = owner
            .filter(|owner| !self.runtime.mutant_enabled(KEY_NOT_FORWARDED) || owner.row().id == target.id);
        let owner = owner.ok_or_else(|| self.missing(target.id, target.generation))?;
        self.begin_operation(&owner)?;
        Ok(owner)
    }

    /// Like [`partition`](Self::partition), with a mutant that lets the left child answer for its parent.
    pub(crate) fn feed_partition(
        &self,
        id: PartitionId,
        generation: Generation,
        forwarded: Mutant,
    ) -> Result<Rc<Partition<D, R>>, Rejection> {
        self.partition(id, generation).or_else(|missing| match self.shard.children(id).as_slice() {
            [left, _] if self.runtime.mutant_enabled(forwarded) => Ok(Rc::clone(left)),
            _ => Err(missing),
        })
    }

    /// Calls a partition. If it has no leader, waits up to `max_wait` and retries if this member becomes leader.
    /// Returns `None` if a concurrent split prevented the call.
    pub(crate) async fn ask<T, E: Into<Rejection>>(
        &self,
        partition: &Partition<D, R>,
        max_wait: impl Fn() -> Duration,
        ask: impl AsyncFn(&Partition<D, R>) -> Result<T, E>,
    ) -> Result<Option<T>, Rejection> {
        let ask = async || ask(partition).await.map_err(Into::<Rejection>::into);
        let first = match ask().await {
            Err(Rejection::Elsewhere(redirect)) if redirect.leader.is_none() => redirect,
            Err(error) if partition.is_split() && error.is_redirect() => return Ok(None),
            settled => return settled.map(Some),
        };
        // During a split this waits for the children.
        let redirect = partition.until_led(max_wait()).await;
        let is_here = || self.shard.serving(partition.row().id, partition.row().generation).is_some();
        match redirect.leader {
            _ if partition.is_split() && !is_here() => Ok(None),
            None => Err(Rejection::Elsewhere(first)),
            Some(leader) if leader == partition.member() => match ask().await {
                Err(error) if partition.is_split() && error.is_redirect() => Ok(None),
                settled => settled.map(Some),
            },
            Some(_) => Err(Rejection::Elsewhere(Box::new(redirect))),
        }
    }

    /// Calls the key's owner or, after a concurrent split, the child that owns the key.
    pub(crate) async fn call_owner<T, E: Into<Rejection>>(
        &self,
        target: &KeyRequest<'_>,
        mut owner: Rc<Partition<D, R>>,
        ask: impl AsyncFn(&Partition<D, R>) -> Result<T, E>,
    ) -> Result<T, Rejection> {
        let max_wait = || if target.leader_only { leader_timeout(target.header) } else { Duration::ZERO };
        loop {
            let reply = self.ask(&owner, max_wait, &ask).await;
            if let Some(reply) = reply.map_err(|rejection| self.add_route(&owner, rejection))? {
                return Ok(reply);
            }
            owner = self.owner(target)?;
        }
    }

    /// Adds the owner's route to a redirect, if this member knows it.
    pub(crate) fn add_route(&self, owner: &Partition<D, R>, rejection: Rejection) -> Rejection {
        if !matches!(rejection, Rejection::Elsewhere(_)) {
            return rejection;
        }
        // Both are as of now: the ballot is that of the leader.
        let redirect = owner.redirect();
        let ballot = owner.report().ballot;
        match route_of(owner.row(), &redirect, ballot) {
            Some(route) if redirect.leader != Some(owner.member()) => {
                Rejection::Owner(Box::new(route_response(route, &self.identity.nodes)))
            }
            _ => rejection,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{GENERATION, WHOLE, split, with_partition};
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn the_children_answer_for_a_partition_that_was_split() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let shard = with_partition(&runtime, &disk);
        let at = |key: u8| shard.owner(WHOLE, GENERATION, &[key]).map(|owner| owner.row().id.0);
        let over = |lower: u8, upper: Option<u8>| {
            let upper = upper.as_ref().map(std::slice::from_ref);
            let owners = owners(&shard, &runtime, WHOLE, GENERATION, &[lower], upper)?;
            Some(owners.iter().map(|owner| owner.row().id.0).collect::<Vec<_>>())
        };
        assert_eq!((at(14), at(15), over(0, None)), (Some(7), Some(7), Some(vec![7])));
        assert_eq!((at(9), at(20)), (None, None), "naming a partition does not make a key its own");

        split(&runtime, &disk, &shard);
        assert_eq!((at(14), at(15), at(20)), (Some(8), Some(9), None));
        assert_eq!(over(0, None), Some(vec![8, 9]), "the ranges of others do not matter");
        assert_eq!(over(11, Some(15)), Some(vec![8]));
        assert_eq!(over(15, Some(16)), Some(vec![9]));
        assert_eq!(over(30, None), None);

        let left = shard.owner(WHOLE, GENERATION, &[11]).unwrap();
        let dropped = shard.drop_partition(PartitionId(8), left.row().generation, None);
        runtime.block_on(&disk, dropped).unwrap();
        assert_eq!((at(14), at(15)), (None, Some(9)));
        assert_eq!(over(16, Some(18)), Some(vec![9]), "it lies in the half that is here");
        assert_eq!(over(14, Some(18)), None, "nothing is left out silently");
    }
}
