//! Page reads on a drive whose queue is full.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use evenkeel_host::{
    BLOCK_BYTES, BURST_BYTES, Runtime, join,
    memory::{DriveProfile, MemoryDisk, MemoryDrive, TestRuntime},
    queue::{DriveQueue, Flow, QueuedDisk},
};
use evenkeel_model::{ClusterId, NodeId, ShardId};
use evenkeel_storage::space::{Batch, PageKind, PageReference, Pages, PagesConfig};
use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll};

const PAGE_COUNT: usize = 200;
const MS: u64 = 1_000_000;

type TestDisk = QueuedDisk<MemoryDisk, TestRuntime>;

/// Cold pages on a drive that does 300 reads per second.
struct Shard {
    runtime: TestRuntime,
    disk: MemoryDisk,
    drive: MemoryDrive,
    pages: Pages<TestDisk, TestRuntime>,
    references: Vec<PageReference>,
    /// Keeps the pages allocated.
    _batch: Batch<TestDisk, TestRuntime>,
}

impl Shard {
    fn new() -> Shard {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let queued =
            QueuedDisk::new(disk.clone(), runtime.clone(), &Arc::new(DriveQueue::new(64, BURST_BYTES)));
        let config = PagesConfig {
            cluster: ClusterId(0xC1),
            node: NodeId(3),
            shard: ShardId(1),
            first_bytes: 4 << 20,
            step_bytes: 1 << 20,
            bytes_max: 4 << 20,
            cache_bytes: 4 << 20,
        };
        let (pages, _) = runtime.block_on(&disk, Pages::open(queued, runtime.clone(), config)).unwrap();
        let mut batch = pages.batch();
        let mut references = Vec::new();
        runtime.block_on(&disk, async {
            for _ in 0..PAGE_COUNT {
                references.push(batch.write(&[1; BLOCK_BYTES], PageKind::Leaf).await.unwrap());
            }
            batch.flush().await.unwrap();
        });
        let drive =
            MemoryDrive::new(&runtime, DriveProfile { operations_per_second: 300, ..DriveProfile::GP3 });
        disk.attach(&drive);
        Shard { runtime, disk, drive, pages, references, _batch: batch }
    }

    /// Reads as a request does, which is dropped if it leaves the queue after its timeout. Returns the latency.
    async fn request(&self, table: u64, page: usize, timeout_ms: u64) -> Option<u64> {
        let began_ns = self.runtime.now_ns();
        let mut read = pin!(self.pages.read(self.references[page], PageKind::Leaf));
        let mut is_queued = false;
        poll_fn(|context| {
            let waited_ms = (self.runtime.now_ns() - began_ns) / MS;
            if is_queued && waited_ms > timeout_ms {
                return Poll::Ready(None);
            }
            let scope = self.pages.drive_queue().unwrap().enter(Flow::Table(table));
            let polled = read.as_mut().poll(context);
            is_queued = scope.is_queued();
            polled.map(|page| {
                assert_eq!(page.unwrap()[..], [1; BLOCK_BYTES]);
                Some(waited_ms)
            })
        })
        .await
    }

    /// Starts requests at once, in order: the table, page and timeout of each.
    fn run(&self, requests: impl Iterator<Item = (u64, usize, u64)>) -> Vec<Option<u64>> {
        let requests = requests.map(|(table, page, timeout_ms)| self.request(table, page, timeout_ms));
        self.runtime.block_on(&self.disk, join::all(requests))
    }
}

#[test]
fn a_quiet_table_is_served_beside_a_flood_even_if_it_needs_the_same_page() {
    let shard = Shard::new();
    let flood = (0..PAGE_COUNT).map(|page| (1, page, u64::MAX));
    let latencies = shard.run(flood.chain([(2, PAGE_COUNT - 1, u64::MAX)]));
    assert!(latencies[PAGE_COUNT - 2].unwrap() > 600, "{latencies:?}");
    assert!(latencies[PAGE_COUNT].unwrap() < 120, "{latencies:?}");
    let counts = shard.drive.counts();
    assert_eq!((counts.operations, counts.beyond_depth), (PAGE_COUNT as u64, 0));
}

#[test]
fn expired_reads_never_reach_the_drive_and_fail_no_other_reader_of_their_page() {
    let shard = Shard::new();
    let flood = (0..PAGE_COUNT).map(|page| (1, page, 50));
    let latencies = shard.run(flood.chain([(1, PAGE_COUNT - 1, u64::MAX)]));
    assert!(latencies[PAGE_COUNT - 1].is_none() && latencies[PAGE_COUNT].is_some(), "{latencies:?}");
    let served = latencies.iter().flatten().count();
    assert!(served < 50, "{latencies:?}");
    assert_eq!(shard.drive.counts().operations, served as u64);
    let dropped = shard.pages.drive_queue().unwrap().counts().dropped_reads;
    assert_eq!(dropped as usize, latencies.len() - served);
}
