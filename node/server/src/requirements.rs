//! A node's resource requirements.

use crate::config::NodeConfig;
use evenkeel_driver::diagnostics::{self, Finding};
use evenkeel_driver::{Limits, Requirements, memory_bytes};

impl NodeConfig {
    /// The node's resource requirements.
    ///
    /// # Panics
    /// If [`NodeConfig::check`] was not passed.
    pub fn needs(&self) -> Requirements {
        let storage = &self.storage;
        let shards = self.own().shards;
        let each = storage.memtable_bytes_max.saturating_add(storage.page_cache_bytes);
        Requirements {
            backend: self.node.io_backend,
            processors: shards.into(),
            memory_bytes: each.saturating_mul(shards.into()),
            memory_settings: match self.node.memory_bytes {
                Some(_) => "the storage budgets (node.memory_bytes)",
                None => "storage.memtable_bytes_max and storage.page_cache_bytes",
            },
            ..Requirements::for_cores(shards.into(), storage.wal_bytes_max / storage.wal_segment_bytes)
        }
    }
}

/// Warns of shortages that allow startup but will stop the node later.
pub fn warn_of_shortage(config: &NodeConfig, limits: Limits) {
    let needs = config.needs();
    let memory = |bytes| diagnostics::memory(bytes, needs.memory_bytes, needs.memory_settings);
    let files = diagnostics::open_files(limits.files, needs.files_min, needs.files);
    for finding in memory_bytes().map(memory).into_iter().chain([files]).filter(Finding::is_fatal) {
        tracing::warn!(node = config.node.id, "{finding}");
    }
}
