//! Archives a shard's partitions before an orderly stop.
//!
//! Followers ask their leaders too. Whichever node stops last has no quorum left, but the stop that took it away has flushed
//! the partition just before. So nodes may stop in any order, or all at once.

use super::uses_store;
use crate::context::ShardContext;
use evenkeel_archive::Archiver;
use evenkeel_archive::limits::{COMMAND_TIMEOUT, PARTITIONS_AT_ONCE};
use evenkeel_control::CallError;
use evenkeel_host::join::{at_most, unless};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{PartitionId, Timestamp};
use evenkeel_partition::Partition;
use evenkeel_wire::message::ArchiveUpTo;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

/// Leaves time for the rest of a shutdown within the 10 s that Docker allows by default.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(8);
/// The leaders have the entries in memory, and a follower would upload them a second time.
const LEADERS_FIRST_FOR: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How many partitions a failure names.
const NAMED_MAX: usize = 10;

/// Has every write so far of every present or former local replica archived, and logs an error if that fails.
pub async fn flush_archive<D: Disk, R: Runtime>(context: &ShardContext<D, R>) {
    let Ok(archiver) = context.archive.archiver() else { return };
    let time = Timestamp(context.shard.wall_ns());
    let partitions = context.shard.partitions();
    let left: RefCell<BTreeSet<u64>> =
        RefCell::new(partitions.iter().map(|one| one.row().id.0).collect_by_insert());
    let flushes = partitions.iter().map(|partition| async {
        if flush_partition(context, &archiver, partition, time).await {
            left.borrow_mut().remove(&partition.row().id.0);
        }
    });
    let mut is_flushed = true;
    // A node that has never found the store would only wait for the timeout.
    if uses_store(&context.archive.state()) {
        let by_leaders = async {
            // A leader may be waiting for entries that only this shard has.
            let help = async {
                loop {
                    context.runtime.sleep(LEADERS_FIRST_FOR).await;
                    context.runtime.within(LEADERS_FIRST_FOR, archiver.surveys.flush()).await;
                }
            };
            unless(help, at_most(PARTITIONS_AT_ONCE, flushes)).await;
        };
        let all = async {
            by_leaders.await;
            // This adds the entries of replicas that have left the shard.
            while archiver.timeline.written().is_some()
                && context.runtime.within(LEADERS_FIRST_FOR, archiver.surveys.flush()).await.is_none()
            {
            }
        };
        is_flushed = context.runtime.within(FLUSH_TIMEOUT, all).await.is_some();
    }
    let left = left.take();
    if !left.is_empty() || !is_flushed {
        let cause = context
            .archive
            .state()
            .failure
            .unwrap_or_else(|| format!("it was not confirmed within {FLUSH_TIMEOUT:?}"));
        tracing::error!(
            node = context.identity.place.node.0,
            count = left.len(),
            partitions = ?Vec::from_iter(left.iter().take(NAMED_MAX)),
            "the archive was not flushed and may lack the last writes: {cause}. Keep the data directories until the \
             cluster has run again"
        );
    }
}

/// Returns whether the archive has a partition's writes up to `time`.
async fn flush_partition<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    archiver: &Archiver<D, R>,
    partition: &Partition<D, R>,
    time: Timestamp,
) -> bool {
    let row = partition.row();
    let own = context.identity.place.node;
    let request = ArchiveUpTo { partition: row.id, generation: row.generation, time };
    let is_here = || context.shard.serving(row.id, row.generation).is_some() && !partition.is_removed();
    let has_quorum = || {
        let places = partition.redirect().members.addresses;
        2 * places.iter().filter(|at| at.node == own || !context.shard.is_silent(at.node)).count()
            > places.len()
    };
    let given_up = async {
        while is_here() && has_quorum() {
            context.runtime.sleep(RETRY_PAUSE).await;
        }
    };
    let confirmed = async {
        while !request_archive(context, partition, &request).await {
            context.runtime.sleep(RETRY_PAUSE).await;
        }
    };
    unless(given_up, confirmed).await.is_some()
            || partition.is_removed()
            // The catalogue's last writes record the stops of the other nodes.
            || row.id == PartitionId::CATALOGUE
            || archiver.has_all_writes(row).await
}

/// Tries the leader first, then the other members: an idle follower may not know the leader.
async fn request_archive<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    partition: &Partition<D, R>,
    request: &ArchiveUpTo,
) -> bool {
    let redirect = partition.redirect();
    let (leader, others): (Vec<_>, Vec<_>) =
        redirect.members.descriptors().partition(|member| Some(member.member) == redirect.leader);
    for member in leader.into_iter().chain(others) {
        let is_own = member.place.node == context.identity.place.node;
        if is_own || !context.shard.is_silent(member.place.node) {
            match context
                .runtime
                .within(COMMAND_TIMEOUT, context.members.archive_up_to(member.place, request))
                .await
            {
                Some(Ok(())) => return true,
                Some(Err(CallError::InProgress { .. })) => return false,
                _ => {}
            }
        }
    }
    false
}
