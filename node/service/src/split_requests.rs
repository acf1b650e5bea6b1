//! Split requests from this shard's replicas, triggered by a partition's metered load or its size. The catalogue's
//! leader decides.

use crate::admission::Admission;
use crate::rounds::{REPORTS_PHASE, until_phase};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_partition::Partition;
use evenkeel_wire::Kind;
use evenkeel_wire::message::{ShardWishes, SplitReason, SplitRequest};
use std::collections::BTreeSet;
use std::time::Duration;

/// A partition of a vector index splits at this many rows, even within one HASH value, so that cores share a search.
const PARTITION_VECTORS_MAX: u64 = 250_000;
/// About the fastest that a partition grows. Sizes are checked before it can double.
const GROWTH_BYTES_PER_SECOND: u64 = 128 << 20;
/// Longest interval between checks of sizes. The key that halves a large partition costs some reads of its tree.
const SIZES_INTERVAL: Duration = Duration::from_secs(60);
/// Sizes checked before yielding the core: a few microseconds of work.
const SIZES_AT_ONCE: usize = 64;
/// Pause between such batches. Ten thousand partitions take less than a second.
const SIZES_PAUSE: Duration = Duration::from_millis(2);
/// Interval at which split requests are resent. The receiver does not store them.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged set of requests is sent in each of this many rounds; most obstacles have cleared by then. While some
/// are being granted, the others are merely queued.
const EAGER_ROUNDS: u32 = 60;
/// After that it is sent every N rounds, because the catalogue's leader reads all tables to decide.
const BACKOFF_ROUNDS: u32 = 10;

/// The last set of split requests.
#[derive(Default)]
struct LastRequest {
    partitions: BTreeSet<PartitionId>,
    /// Rounds for which it has not changed.
    rounds: u32,
}

impl LastRequest {
    /// Whether to send these requests in this round.
    fn is_due(&mut self, requests: &[SplitRequest]) -> bool {
        let partitions: BTreeSet<PartitionId> =
            requests.iter().map(|split_request| split_request.partition).collect_by_insert();
        self.rounds = if partitions == self.partitions { self.rounds.saturating_add(1) } else { 0 };
        self.partitions = partitions;
        !requests.is_empty() && (self.rounds < EAGER_ROUNDS || self.rounds.is_multiple_of(BACKOFF_ROUNDS))
    }
}

/// Sends split requests to the catalogue's leader until dropped.
pub async fn request_splits<D: Disk, R: Runtime>(admission: &Admission<D, R>) {
    let mut leader = None;
    let mut last_sent = LastRequest::default();
    loop {
        until_phase(&admission.context.runtime, REPORT_INTERVAL, REPORTS_PHASE).await;
        let requests = admission.meters.split_requests();
        if last_sent.is_due(&requests) {
            let message = ShardWishes { place: admission.context.identity.place, requests };
            // Lost requests are resent.
            let _ = admission.context.call_leader(&mut leader, &message, Kind::Done).await;
        }
    }
}

/// Checks for oversized partitions until dropped.
pub async fn check_sizes<D: Disk, R: Runtime>(admission: &Admission<D, R>) {
    loop {
        let bytes_max = admission.context.node.settings.partition_bytes_max();
        let doubles_in = Duration::from_secs(bytes_max / GROWTH_BYTES_PER_SECOND);
        admission.context.runtime.sleep(doubles_in.clamp(REPORT_INTERVAL, SIZES_INTERVAL)).await;
        let mut large = Vec::new();
        let mut turn = None;
        loop {
            let next = admission.context.shard.led_after(turn, SIZES_AT_ONCE);
            turn = next.last().filter(|_| next.len() == SIZES_AT_ONCE).map(|last| last.row().id);
            for partition in next {
                large.extend(split_request_of(&partition, bytes_max).await);
            }
            if turn.is_none() {
                break;
            }
            admission.context.runtime.sleep(SIZES_PAUSE).await;
        }
        admission.meters.large.replace(large);
    }
}

/// The split that a partition needs because of its size, if it does.
async fn split_request_of<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    bytes_max: u64,
) -> Option<SplitRequest> {
    let id = partition.row().id;
    let generation = partition.row().generation;
    let has_many_vectors = partition.counts().items >= PARTITION_VECTORS_MAX
        && partition.table().is_some_and(|plan| plan.table.stored_vector_index().is_some());
    if id == PartitionId::CATALOGUE || (partition.counts().bytes < bytes_max && !has_many_vectors) {
        return None;
    }
    let middle = partition.splitter().middle().await;
    let middle = middle.inspect_err(|error| {
        tracing::debug!(partition = %id, %error, "cannot find a split key");
    });
    let key = middle.ok().flatten()?;
    Some(SplitRequest { partition: id, generation, key, reason: SplitReason::Size })
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::Generation;

    #[test]
    fn unfulfilled_split_requests_back_off() {
        let split_request = |partition| SplitRequest {
            partition: PartitionId(partition),
            generation: Generation(1),
            key: Vec::new(),
            reason: SplitReason::Traffic,
        };
        let mut last_sent = LastRequest::default();
        let mut times = |rounds: u32, requests: &[SplitRequest]| {
            (0..rounds).filter(|_| last_sent.is_due(requests)).count()
        };
        assert_eq!((times(60, &[split_request(1)]), times(100, &[split_request(1)])), (60, 10));
        assert_eq!(times(5, &[split_request(2), split_request(1)]), 5, "there is another one");
        assert_eq!(times(100, &[split_request(1), split_request(2)]), 60, "they are the same in any order");
        assert_eq!(times(5, &[split_request(1)]), 5, "one has come true");
        assert_eq!(times(5, &[]), 0);
    }
}
