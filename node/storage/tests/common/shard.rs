//! An engine with its runtime and disk, for tests that restart it.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::*;
use evenkeel_host::Runtime;

pub struct Shard {
    pub runtime: TestRuntime,
    pub disk: MemoryDisk,
    pub engine: TestEngine,
    pub config: EngineConfig,
}

impl Shard {
    pub fn new(config: EngineConfig) -> Shard {
        Shard::open(TestRuntime::new(1), MemoryDisk::automatic(), config)
    }

    pub fn open(runtime: TestRuntime, disk: MemoryDisk, config: EngineConfig) -> Shard {
        let (engine, _) = open(&runtime, &disk, config.clone()).unwrap();
        Shard { runtime, disk, engine, config }
    }

    /// Opens a copy of the disk as a power cut would leave it.
    pub fn restarted(&self) -> Shard {
        Shard::open(TestRuntime::new(self.runtime.random()), self.disk.power_off(), self.config.clone())
    }

    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(&self.disk, future)
    }

    pub fn pass(&self, seconds: u64) {
        self.runtime.pass(&self.disk, Duration::from_secs(seconds));
    }

    /// Writes and applies an item, creating its partition if needed.
    pub fn put(&self, id: PartitionId, key: u64, bytes: usize) {
        if self.engine.generation(id).is_none() {
            self.run(self.engine.create_partition(id, G1, b"")).unwrap();
        }
        let slot = self.engine.end(id).slot.next();
        let entry = Entry { chosen: slot, ..put(slot.0, &format!("{key:05}"), &vec![slot.0 as u8; bytes]) };
        self.run(self.engine.append_next(id, entry).unwrap()).unwrap();
        self.engine.apply_to(id, slot);
    }

    /// Writes or rewrites a tree of about this many blocks, and commits it.
    pub fn fill(&self, id: PartitionId, blocks: u64) {
        for key in 0..blocks / 2 {
            self.put(id, key, 7000);
        }
        flush_and_commit(&self.runtime, &self.disk, &self.engine, id, b"");
    }

    pub fn commit(&self) {
        self.run(self.engine.committer().commit_checkpoint()).unwrap();
    }

    pub fn items(&self, id: PartitionId) -> Items {
        items(&self.runtime, &self.disk, &self.engine, id)
    }

    /// Flushes and commits whatever becomes due, as a node does.
    pub fn start_flushing(&self) {
        let engine = self.engine.clone();
        self.runtime.spawn(async move {
            while let Some(due) = engine.schedule().checkpoints_due().await {
                for id in due {
                    engine.trees().checkpoint(id, b"").await.unwrap();
                }
                engine.committer().commit_checkpoint().await.unwrap();
                engine.reclaimer().step().await.unwrap();
            }
        });
    }
}
