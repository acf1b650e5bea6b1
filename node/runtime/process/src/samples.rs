//! The monitoring samples that nodes and routers produce for the console.
//!
//! They travel as JSON. Readers ignore unknown fields and default missing ones, so releases can be mixed.

use evenkeel_model::cold::SortedMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The interval between a process's samples.
pub const INTERVAL: Duration = Duration::from_secs(2);
/// Latency buckets: four per power of two, up to about two minutes.
pub const LATENCY_BUCKETS: usize = 108;

/// The process that took a sample.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Source {
    /// A node's id and incarnation.
    Node(u32, u64),
    /// A router's name and incarnation.
    Router(String, u64),
}

/// A [`Summary`] or a [`Detail`] of one interval.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sample<T> {
    pub source: Source,
    /// Counts the samples of the source. It identifies the copies that several nodes keep.
    pub sequence: u64,
    /// The length of the interval.
    pub span_ms: u64,
    /// How long after the interval it was sent, if the first attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    pub figures: T,
}

impl<T: Serialize> Sample<T> {
    /// The sample of an interval that has just ended.
    pub fn new(source: &Source, sequence: u64, span: Duration, figures: T) -> Sample<T> {
        Sample { source: source.clone(), sequence, span_ms: span.as_millis() as u64, delay_ms: None, figures }
    }

    /// A new sample as JSON.
    pub fn encode(source: &Source, sequence: u64, span: Duration, figures: T) -> String {
        Sample::new(source, sequence, span, figures).to_json()
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all map keys are strings or numbers")
    }
}

/// Item requests per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rates {
    /// Reads, whether served, failed or throttled.
    pub reads: f32,
    /// Writes, likewise.
    pub writes: f32,
    /// Requests that failed with a server error.
    pub failed: f32,
    pub throttled: f32,
}

impl Rates {
    /// Adds `other` times `weight`.
    pub fn add(&mut self, other: Rates, weight: f32) {
        self.reads += other.reads * weight;
        self.writes += other.writes * weight;
        self.failed += other.failed * weight;
        self.throttled += other.throttled * weight;
    }
}

/// A process's totals.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// For a router, the requests of applications. For a node, those of native clients.
    pub requests: Rates,
    /// Requests per second for Evenkeel's own tables, such as the canary's.
    pub internal: f32,
    /// Invalid or unauthorized requests per second.
    pub rejected: f32,
    /// Responses in the interval, by [`latency_bucket`].
    pub latency: BTreeMap<u8, u64>,
    /// Present in a node's samples.
    pub node: Option<NodeUsage>,
}

/// The resource usage and lag of a node, or of one shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeUsage {
    /// The mean utilisation of the shards' cores, from 0 to 1.
    pub cpu: f32,
    /// The utilisation of the busiest one.
    pub cpu_max: f32,
    /// Resident memory of the process.
    pub memory_bytes: u64,
    /// The memory of its machine or control group.
    pub memory_bytes_max: Option<u64>,
    pub used_bytes: u64,
    pub free_bytes: u64,
    /// Partitions led here. Only leaders measure replica lag.
    pub leaders: usize,
    /// The greatest lag among followers of partitions led here, by the follower's node. Zeros are omitted.
    pub replica_lag_ms: SortedMap<u32, u64>,
    /// The age of the oldest change that a global index lacks.
    pub index_lag_ms: u64,
    /// The age of the oldest write that may not be archived; `None` if nothing is being archived.
    pub archive_lag_ms: Option<u64>,
}

/// A process's active tables and jobs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Detail {
    /// A router's requests by table name.
    pub tables: SortedMap<String, Rates>,
    /// A node's requests by table id, from routers and native clients.
    pub table_ids: SortedMap<u64, Rates>,
    /// A router's requests whose table is unknown, or all requests of native clients at a node.
    pub others: Rates,
    /// Requests per second that lacked a valid signature or a permission.
    pub denied: f32,
    /// The age of the oldest record that a router has handed to a stream's readers, by table name.
    pub stream_lag_ms: BTreeMap<String, u64>,
    /// The time since a node has last stored a router's sample, if it ever has.
    pub router_silent_ms: Option<u64>,
    /// Descriptions of a router's backups, exports and imports.
    pub jobs: Vec<String>,
    /// The OIDC issuers for which a router has no usable signing key.
    pub issuers_without_keys: Vec<String>,
    /// Whether a router has no `[archive]` section.
    pub lacks_archive: bool,
    pub hazards: Hazards,
}

/// What weakens a node's protections without the operator having chosen it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hazards {
    /// Its root key file is on a disk that also holds its data.
    pub has_key_on_data_disk: bool,
    /// Its zone is only a name, which says nothing about where it runs.
    pub has_nominal_zone: bool,
}

/// The bucket of a latency.
#[inline]
pub fn latency_bucket(latency_us: u64) -> usize {
    let latency_us = latency_us.max(4);
    let exponent = latency_us.ilog2() as usize;
    (4 * exponent + (latency_us >> (exponent - 2) & 3) as usize).min(LATENCY_BUCKETS - 1)
}

/// The least latency in a bucket.
pub fn bucket_start_us(bucket: usize) -> f32 {
    (1.0 + (bucket % 4) as f32 / 4.0) * ((bucket / 4) as f32).exp2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_lies_within_its_bucket() {
        for latency_us in [4, 7, 8, 1000, 1024, 5_000_000] {
            let bucket = latency_bucket(latency_us);
            assert!((bucket_start_us(bucket)..bucket_start_us(bucket + 1)).contains(&(latency_us as f32)));
        }
        assert_eq!([0, u64::MAX].map(latency_bucket), [8, LATENCY_BUCKETS - 1]);
    }
}
