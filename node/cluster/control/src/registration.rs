//! Joining the cluster: a node registers, and requests replacements for replicas that its damaged WAL may have lost.
//! Both control plane requests are retried until they succeed.
//!
//! The caller supplies the transport.

use crate::error::ControlError;
use crate::limits::{DROP_RETRY_PAUSE, REGISTER_PAUSE, REGISTER_REMINDER, REGISTER_TIMEOUT, REJOIN_PAUSE};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_model::cold::IndirectSort;
use evenkeel_partition::{BrokenReplica, Job, Shard};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registration {
    Done,
    Refused(RegistrationError),
    /// Redirect to another shard, with its address if known.
    Elsewhere(Option<ShardAddr>),
    Silent,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct RegistrationError {
    pub reason: String,
    /// Whether the node was removed or replaced, and so can never rejoin.
    pub is_removed: bool,
}

impl RegistrationError {
    /// The rejection of a node that was removed or replaced.
    pub fn removed(reason: String) -> RegistrationError {
        RegistrationError { reason, is_removed: true }
    }
}

impl From<Result<(), ControlError>> for Registration {
    fn from(result: Result<(), ControlError>) -> Registration {
        let Err(error) = result else { return Registration::Done };
        let is_removed = match error {
            ControlError::Removed(_) | ControlError::Replaced { .. } => true,
            ControlError::OtherDisk(_) | ControlError::PlaintextNode(_) => false,
            _ => return Registration::Elsewhere(None),
        };
        Registration::Refused(RegistrationError { reason: error.to_string(), is_removed })
    }
}

/// Tries the replicas of partition 0, local ones first, until the leader has registered the node. If that takes long,
/// periodically calls `waits` with the unreachable ones.
///
/// # Errors
/// The cluster rejects the node.
pub async fn register<R: Runtime, Fut: Future<Output = Registration>>(
    runtime: &R,
    own: ShardAddr,
    holders: impl Fn() -> Vec<ShardAddr>,
    call: impl Fn(ShardAddr) -> Fut,
    waits: impl Fn(&[ShardAddr]),
) -> Result<(), RegistrationError> {
    let mut next = None;
    let mut report_at_ns = runtime.now_ns() + REGISTER_TIMEOUT.as_nanos() as u64;
    loop {
        let mut silent = Vec::new();
        let mut known = holders();
        known.sort_indirect_by_key(|holder| holder.node != own.node);
        let targets: Vec<ShardAddr> = next.take().into_iter().chain(known).collect();
        for place in targets {
            match call(place).await {
                Registration::Done => return Ok(()),
                Registration::Refused(rejected) => return Err(rejected),
                Registration::Elsewhere(leader) => next = next.or(leader),
                Registration::Silent => silent.push(place),
            }
            if next.is_some() {
                break;
            }
        }
        if runtime.now_ns() >= report_at_ns {
            report_at_ns = runtime.now_ns() + REGISTER_REMINDER.as_nanos() as u64;
            waits(&silent);
        }
        runtime.sleep(REGISTER_PAUSE).await;
    }
}

/// Whether other members of the group have the data that a broken replica lacks.
fn has_others(replica: &BrokenReplica) -> bool {
    replica.member.is_some() && !replica.is_only
}

/// Resolves when every replica assigned to this shard is intact, except for single-replica partitions. `is_handled`
/// checks that with the catalogue leader, which also triggers the replacements.
pub async fn replace_lost<D: Disk, R: Runtime, Fut: Future<Output = bool>>(
    runtime: &R,
    shard: &Shard<D, R>,
    is_handled: impl Fn() -> Fut,
) {
    while shard.may_lack_replicas() || shard.broken().iter().any(has_others) {
        if !is_handled().await {
            runtime.sleep(REJOIN_PAUSE).await;
            continue;
        }
        shard.confirm_replicas();
        // The remaining broken replicas are not in the catalogue.
        for replica in shard.broken().into_iter().filter(has_others) {
            let dropped = shard.drop_partition(replica.id, replica.generation, replica.member).await;
            let dropped = dropped.map_err(|error| format!("dropping a damaged replica: {error}"));
            shard.health().record(Job::Membership, replica.id, &dropped);
            if dropped.is_err() {
                runtime.sleep(DROP_RETRY_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::{NodeId, ShardId};
    use std::cell::RefCell;

    fn place(node: u32) -> ShardAddr {
        ShardAddr { node: NodeId(node), shard: ShardId(0) }
    }

    #[test]
    fn a_node_tries_itself_first_and_then_the_hinted_leader() {
        let runtime = TestRuntime::new(1);
        let targets = RefCell::new(Vec::new());
        let call = |place: ShardAddr| {
            targets.borrow_mut().push(place.node.0);
            let reply = match place.node.0 {
                2 => Registration::Elsewhere(None),
                1 => Registration::Silent,
                3 => Registration::Elsewhere(Some(self::place(4))),
                _ => Registration::Done,
            };
            async move { reply }
        };
        let holders = || vec![place(1), place(2), place(3)];
        let registering = register(&runtime, place(2), holders, call, |_| {});
        assert_eq!(runtime.block_on(&MemoryDisk::automatic(), registering), Ok(()));
        assert_eq!(*targets.borrow(), [2, 1, 3, 4]);
    }

    #[test]
    fn a_rejection_ends_registration_and_timeouts_are_reported() {
        let runtime = TestRuntime::new(1);
        let silent = RefCell::new(Vec::new());
        let rejected = RegistrationError { reason: "no".to_owned(), is_removed: true };
        let call = |_| {
            let is_reported = !silent.borrow().is_empty();
            let refused = Registration::Refused(rejected.clone());
            async move { if is_reported { refused } else { Registration::Silent } }
        };
        let waits = |places: &[ShardAddr]| silent.borrow_mut().extend_from_slice(places);
        let registering = register(&runtime, place(1), || vec![place(7)], call, waits);
        let refused = runtime.block_on(&MemoryDisk::automatic(), registering);
        assert_eq!((refused, silent.take()), (Err(rejected), vec![place(7)]));
    }
}
