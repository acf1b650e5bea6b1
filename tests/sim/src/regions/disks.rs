//! Disks that are small enough to fill.
//!
//! Sizes are about an eighth of those of a node with 64 MiB of disk and 16 MiB of memtables per shard.

use super::NAMES;
use super::full_disks::Case;
use super::simulation::Simulation;
use crate::cluster::CoreAddr;
use evenkeel_host::BLOCK_BYTES;
use evenkeel_host::memory::{Faults, MemoryDisk};
use evenkeel_storage::{EngineConfig, Limits, RunLimits};
use std::cell::RefCell;
use std::collections::BTreeMap;

pub const MIB: u64 = 1 << 20;
pub const MEMTABLE_BYTES: u64 = 2 * MIB;
/// The batches of indexes and backfills have the same size as in production, and must fit.
const FRAME_BYTES_MAX: usize = 1280 << 10;
const SEGMENT_BYTES: u64 = 1536 << 10;
const WAL_BYTES_MAX: u64 = 6 * SEGMENT_BYTES;

/// The disks of a run, and what fills them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Disks {
    pub case: Case,
    /// The space for pages, by region and core. A change takes effect at the core's next start.
    pub page_bytes: RefCell<BTreeMap<(usize, CoreAddr), u64>>,
    /// Whether a file system that the WAL shares sets the limit, instead of `storage.page_bytes_max`.
    pub is_file_system: bool,
    /// The incompressible bytes in each item.
    pub padding_bytes: usize,
    pub has_crashes: bool,
}

impl Disks {
    /// Limits a core's disk, and scales its engine.
    pub fn configure(&self, region: usize, place: CoreAddr, disk: &MemoryDisk, config: &mut EngineConfig) {
        config.wal.frame_bytes_max = FRAME_BYTES_MAX;
        config.wal.frame_bytes = 32 << 10;
        config.wal.frames_queued_max = 16;
        config.wal.segment_bytes = SEGMENT_BYTES;
        config.wal.wal_bytes_max = WAL_BYTES_MAX;
        config.wal.retains = true;
        config.memtable_bytes_max = MEMTABLE_BYTES;
        config.pages.step_bytes = 2 * MIB;
        config.pages.cache_bytes = MIB;
        config.pages.limits = Limits {
            compressed_leaf_bytes: Some(BLOCK_BYTES),
            runs: RunLimits { base_bytes_min: MIB / 2, step_bytes: MIB / 4, ..RunLimits::DEFAULT },
            ..Limits::SMALL
        };
        config.pages.bytes_max = self.page_bytes.borrow()[&(region, place)];
        if let Some(capacity) = self.capacity_bytes(region, place) {
            disk.set_faults(Faults { capacity_bytes: Some(capacity), ..Faults::default() });
            config.pages.bytes_max = capacity;
        }
    }

    /// What a core's file system has free.
    pub fn free_bytes(&self, region: usize, place: CoreAddr, disk: &MemoryDisk) -> u64 {
        let Some(capacity) = self.capacity_bytes(region, place) else { return u64::MAX };
        capacity.saturating_sub(disk.file_ids().into_iter().map(|file| disk.allocated_bytes(file)).sum())
    }

    fn capacity_bytes(&self, region: usize, place: CoreAddr) -> Option<u64> {
        self.is_file_system.then(|| self.page_bytes.borrow()[&(region, place)] + WAL_BYTES_MAX)
    }
}

impl Simulation {
    /// The space, replicas and failing jobs of every running shard.
    pub fn describe_shards(&self) -> String {
        let mut lines = Vec::new();
        for (region, name) in NAMES.iter().enumerate().take(self.regions.len()) {
            let world = self.world(region);
            for (place, core) in world.cores() {
                let Some(core) = core.running() else { continue };
                let (engine, statistics) = (&core.engine, core.engine.statistics());
                lines.push(format!(
                    "{name} {place}: full {}, memtables {} KiB, WAL {} KiB, rejected for disk/memtables/WAL {}/{}/{}, \
                     flushes {}, failed {}, {:?}",
                    engine.is_disk_full(),
                    statistics.memtable_bytes >> 10,
                    statistics.wal_bytes >> 10,
                    statistics.refused_disk_full,
                    statistics.refused_memtable_full,
                    statistics.refused_log_full,
                    engine.flush_counts().flushes,
                    engine.flush_counts().failed,
                    engine.pages().used(),
                ));
                let replicas = core.service.context.shard.partitions();
                for replica in &replicas {
                    let (row, state) = (replica.row(), replica.report());
                    lines.push(format!(
                        "    partition {} of table {}: member {}, {:?}, applied {} of {}, {:?}",
                        row.id,
                        row.table.0,
                        state.member.0,
                        replica.role(),
                        state.applied.0,
                        state.end.0,
                        engine.counts(row.id),
                    ));
                }
                let jobs = replicas.first().map(|replica| replica.health().failing_jobs());
                lines.extend(jobs.into_iter().flatten().map(|job| format!("    {job:?}")));
            }
        }
        lines.join("\n")
    }
}
