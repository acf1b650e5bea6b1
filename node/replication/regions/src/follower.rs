//! A leader's workers for one other replica, for one epoch and resync round.
//!
//! Progress is logged lazily. After a failover the next leader sends the last few seconds again.

use crate::add;
use crate::notes::SavedState;
use crate::remote::{CallError, RegionLimits};
use crate::shared::Core;
use crate::signal::Signal;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::global::Peer;
use evenkeel_model::{Slot, Timestamp};
use evenkeel_partition::{GlobalState, Job, Link, OutgoingPage, Partition, WriteError};
use evenkeel_wire::message::{PeerVerification, ReplicaLink, RowsMerged};
use evenkeel_wire::{Frame, decode};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The timeout of a call, in intervals. It covers the failover of a gateway.
const TIMEOUT_INTERVALS: u64 = 10;
/// Progress is logged this many intervals after it changes.
const SAVE_INTERVALS: u64 = 5;
/// The assumed size of a change, until one is read.
const CHANGE_BYTES_INITIAL: usize = 16 * 1024;

pub(crate) struct Follower<D: Disk, R: Runtime> {
    pub core: Rc<Core<R>>,
    pub partition: Rc<Partition<D, R>>,
    pub tenure: u64,
    pub link: Link,
    /// The link as requests name it.
    pub address: ReplicaLink,
    pub region: String,
    pub limits: Rc<RegionLimits>,
    /// The acknowledged position in the feed.
    pub sent: Cell<FeedCursor>,
    /// Writes up to this slot precede this follower, so their size is unknown.
    pub inherited: Slot,
    /// The first unacknowledged key of the resync, unless that is complete.
    pub resync: RefCell<Option<Vec<u8>>>,
    /// The greatest floor that the peer has reported.
    pub remote_floor: Cell<Timestamp>,
    pub notes: RefCell<SavedState>,
    /// When this follower last completed a comparison, in Unix milliseconds; 0 if it has not.
    pub compared_ms: Cell<u64>,
    /// Requested comparisons, oldest first.
    pub runs: RefCell<Vec<Rc<Run>>>,
    /// Why the feed and the resync fail, if they do.
    pub errors: [RefCell<Option<String>>; 2],
    /// Notified when entries are applied.
    pub applied: Signal,
    /// Notified when progress, notes or runs change.
    pub changed: Signal,
    /// The recent size of a change in the log.
    change_bytes: Cell<usize>,
    /// Set whenever the other region rejects rows for lack of disk space.
    pub was_full: Cell<bool>,
    pub is_stopped: Cell<bool>,
}

impl<D: Disk, R: Runtime> Follower<D, R> {
    /// Resumes from the logged progress.
    pub fn new(
        core: &Rc<Core<R>>,
        partition: &Rc<Partition<D, R>>,
        tenure: u64,
        state: &GlobalState,
        peer: &Peer,
    ) -> Self {
        let config = &state.config;
        let global = partition.global();
        let link = Link { peer: peer.replica, epoch: config.epoch, round: peer.round };
        let progress = state.progress_of(link).expect("the peer is one of this state");
        let table = config.global_table;
        let from = config.replica.0;
        let to = peer.replica.0;
        Follower {
            core: Rc::clone(core),
            partition: Rc::clone(partition),
            tenure,
            link,
            address: ReplicaLink { table, epoch: config.epoch, from, to },
            region: peer.region.clone(),
            limits: core.limits(&peer.region),
            sent: Cell::new(FeedCursor {
                slot: progress.sent,
                bytes: global.outgoing_bytes(),
                rows: 0,
                oldest: None,
            }),
            inherited: global.outgoing_end(),
            resync: RefCell::new(progress.resync.clone()),
            remote_floor: Cell::default(),
            notes: RefCell::new(
                SavedState::decode(&progress.notes, &partition.row().lower).unwrap_or_default(),
            ),
            compared_ms: Cell::new(0),
            runs: RefCell::default(),
            errors: Default::default(),
            applied: Signal::default(),
            changed: Signal::default(),
            change_bytes: Cell::new(CHANGE_BYTES_INITIAL),
            was_full: Cell::new(false),
            is_stopped: Cell::new(false),
        }
    }

    pub fn stop(&self) {
        self.is_stopped.set(true);
        self.changed.notify();
    }

    /// Reads local writes after a slot. Storage reads changes by count, which must shrink for large ones.
    pub async fn outgoing(
        &self,
        after: Slot,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<OutgoingPage, WriteError> {
        let rows_max = bytes_max.div_ceil(self.change_bytes.get()).min(rows_max);
        let page = self.partition.global().outgoing(self.tenure, after, rows_max, bytes_max).await?;
        self.change_bytes.update(|before| page.change_bytes.unwrap_or(before));
        Ok(page)
    }

    /// Sends encoded rows. They are durable in the other region on success.
    pub async fn send_rows(&self, request: Bytes) -> Result<(), CallError> {
        let counts = &self.core.counts;
        let bytes = request.len() as u64;
        let response = self.call(&self.region, request).await.inspect_err(|error| {
            add(&counts.failures, 1);
            if matches!(error, CallError::Full(_)) {
                self.was_full.set(true);
                self.changed.notify();
            }
        })?;
        let merged = decode::<RowsMerged>(&response).map_err(|error| CallError::Failed(error.to_string()))?;
        self.remote_floor.set(self.remote_floor.get().max((&merged.floor).into()));
        add(&counts.sent_bytes, bytes);
        Ok(())
    }

    /// Calls this table in a region.
    pub async fn call(&self, region: &str, request: Bytes) -> Result<Frame, CallError> {
        let unknown = || CallError::Failed("the partition has not loaded its table".to_owned());
        let task = self.partition.table().ok_or_else(unknown)?;
        let timeout = self.core.settings().intervals(TIMEOUT_INTERVALS);
        self.core.environment.call(region, &task.table.name, timeout, request).await
    }

    /// Logs progress whenever it has changed. The entries themselves are no change, so an idle log stays idle.
    pub async fn save_progress(&self) {
        let Follower { core, partition, .. } = self;
        let retry = partition.health().retry(Job::Trim, partition.row().id);
        let current = || (self.sent.get().slot, self.resync.borrow().clone(), self.notes.borrow().clone());
        let state = partition.global().state();
        let lower = &partition.row().lower;
        let Some(logged) = state.and_then(|state| state.progress_of(self.link).cloned()) else { return };
        let mut saved =
            (logged.sent, logged.resync, SavedState::decode(&logged.notes, lower).unwrap_or_default());
        loop {
            let has_changed = || {
                self.sent.get().slot.min(partition.changelog().feed_end()) > saved.0
                    || *self.resync.borrow() != saved.1
                    || *self.notes.borrow() != saved.2
            };
            self.changed.until(has_changed).await;
            // The first watermark waits for the end of the resync to be logged.
            let resync_ends = self.changed.until(|| saved.1.is_some() && self.resync.borrow().is_none());
            core.runtime.within(core.settings().intervals(SAVE_INTERVALS), resync_ends).await;
            let next = current();
            let saving = partition.global().save_progress(self.tenure, self.link, |progress| {
                (progress.sent, progress.resync, progress.notes) =
                    (next.0, next.1.clone(), next.2.encode(lower));
            });
            match Box::pin(saving).await {
                Ok(()) => {
                    saved = next;
                    retry.succeeded();
                }
                Err(error) => {
                    retry.failed(format!("saving the progress of region {}: {error}", self.region));
                    core.runtime.sleep(core.settings().intervals(1)).await;
                }
            }
        }
    }
}

/// The end of a batch in the feed.
#[derive(Clone, Copy, Default)]
pub(crate) struct FeedCursor {
    pub slot: Slot,
    /// The leader's count of outgoing bytes at that slot, to within one batch.
    pub bytes: u64,
    /// The number of writes in the batch.
    pub rows: u64,
    /// The time of the first.
    pub oldest: Option<Timestamp>,
}

/// The replica whose state of a differing key is correct.
#[derive(Clone)]
pub(crate) enum Repair {
    Local,
    Remote(String, ReplicaLink),
}

/// A requested comparison.
pub(crate) struct Run {
    pub(crate) id: u64,
    pub(crate) repair: Option<Repair>,
    /// Writes up to this time are awaited instead of being left out.
    pub(crate) started: Timestamp,
    pub(crate) polled_ns: Cell<u64>,
    pub(crate) state: RefCell<PeerVerification>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::run_workers;
    use crate::mutants::TOMBSTONES_WAIT_BEHIND_PUTS;
    use crate::{Environment, Reply, Settings};
    use evenkeel_host::Mutant;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::KeyValue;
    use evenkeel_model::catalogue::features::{Stream, StreamView};
    use evenkeel_model::catalogue::{PartitionRow, TableFeatures, TableRow};
    use evenkeel_model::compact;
    use evenkeel_model::global::{ReplicaId, ReplicationConfig};
    use evenkeel_model::key::encode_key;
    use evenkeel_model::{
        AttributeValue, Attributes, KeyAttribute, KeySchema, KeyType, PartitionId, encode_item,
    };
    use evenkeel_partition::testing::{GENERATION, TABLE, TestShard, with_partition};
    use evenkeel_wire::frame;
    use evenkeel_wire::message::MergeRows;
    use std::collections::BTreeSet;
    use std::time::Duration;

    async fn follower(
        shard: &TestShard,
        runtime: TestRuntime,
        region: impl Environment + 'static,
    ) -> Follower<MemoryDisk, TestRuntime> {
        let row = PartitionRow { table: TABLE, id: PartitionId(8), ..PartitionRow::catalogue(Vec::new()) };
        shard.create(row.id, &encode_item(&row.to_attributes())).await.unwrap();
        let partition = shard.serving(row.id, GENERATION).unwrap();
        let key = KeyAttribute { name: "id".to_owned(), key_type: KeyType::S };
        let mut table = TableRow::new(TABLE, "orders", KeySchema { partition: key, sort: None });
        let stream = Some(Stream { view: StreamView::NewAndOldImages, since: 2, made_ms: 0, is_on: true });
        (table.version, table.features) =
            (2, TableFeatures { version: 2, stream, ..TableFeatures::default() });
        partition.changelog().update_features(&encode_item(&table.to_attributes())).await.unwrap();
        let peers = vec![Peer { replica: ReplicaId(3), region: "eu-west-1".to_owned(), round: 0 }];
        let config = ReplicationConfig {
            version: 1,
            replica: ReplicaId(2),
            peers,
            is_serving: true,
            ..Default::default()
        };
        partition.global().configure(&config).await.unwrap();
        let (counts, regions) = Default::default();
        let core = Rc::new(Core { runtime, environment: Box::new(region), counts, regions });
        let tenure = partition.tenure().unwrap();
        Follower::new(&core, &partition, tenure, &partition.global().state().unwrap(), &config.peers[0])
    }

    /// A region that rejects every request with an item, and records the keys of the others.
    struct FullRegion(Rc<RefCell<BTreeSet<Vec<u8>>>>);

    impl Environment for FullRegion {
        fn call<'a>(&'a self, _: &'a str, _: &'a str, _: Duration, request: Bytes) -> Reply<'a> {
            let request = frame::open(request).unwrap();
            let response = match decode::<MergeRows>(&request) {
                Ok(merge) if merge.rows.iter().all(|row| row.item.is_none()) => {
                    self.0.borrow_mut().extend(merge.rows.iter().map(|row| row.key.to_vec()));
                    Ok(frame::open(RowsMerged { floor: Timestamp(0) }.reply(&request.header)).unwrap())
                }
                _ => Err(CallError::Full("the disk is full".to_owned())),
            };
            Box::pin(std::future::ready(response))
        }

        fn settings(&self) -> Settings {
            Settings::default()
        }
    }

    /// Whether a full region gets a delete that follows a put, in the feed or else in a resync.
    fn delete_arrives(is_in_feed: bool, mutants: &'static [Mutant]) -> bool {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        runtime.set_mutants(mutants);
        let shard = with_partition(&runtime, &disk);
        let deleted = Rc::new(RefCell::new(BTreeSet::new()));
        let mut keys = ["a", "b"].map(|id| encode_key(&KeyValue::S(id.to_owned()), None));
        keys.sort();
        runtime.block_on(&disk, async {
            let follower = Rc::new(follower(&shard, runtime.clone(), FullRegion(deleted.clone())).await);
            let item = compact::encode(&Attributes::from_iter([("a", AttributeValue::Null)]));
            follower.partition.put(&keys[0], &item).await.unwrap();
            follower.partition.delete(&keys[1]).await.unwrap();
            if is_in_feed {
                follower.resync.take();
            } else {
                follower.sent.set(FeedCursor { slot: follower.partition.applied(), ..FeedCursor::default() });
            }
            runtime.within(Duration::from_secs(3), run_workers(follower)).await;
        });
        deleted.take().contains(&keys[1])
    }

    #[test]
    fn tombstones_overtake_the_puts_that_a_full_region_rejects() {
        for is_in_feed in [true, false] {
            assert!(delete_arrives(is_in_feed, &[]), "in the feed: {is_in_feed}");
            assert!(!delete_arrives(is_in_feed, &[TOMBSTONES_WAIT_BEHIND_PUTS]), "in the feed: {is_in_feed}");
        }
    }
}
