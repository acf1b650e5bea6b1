//! The configuration of a node: a TOML file, checked as a whole before anything is started. [`KEYS`] says what
//! its keys mean.

mod archive;
mod data;
mod entries;
mod lease;
mod own_entry;
mod regions;
mod sizing;

use crate::keys::KEYS;
pub use archive::{ArchiveMode, ArchiveSection};
pub use data::DataDirectories;
pub use entries::NodeEntry;
pub(crate) use entries::{check_nodes, check_servers};
use evenkeel_control::NODE_DOWN_AFTER;
use evenkeel_driver::IoBackend;
use evenkeel_host::queue::QUEUE_DEPTH_MIN;
use evenkeel_keys::{EncryptionSection, RootKey};
use evenkeel_model::{ClusterId, NodeId, ReplicaDescriptor};
use evenkeel_process::config::{cluster_id, fault};
pub use evenkeel_process::{AdminSection, ConfigError, LogFormat, LogLevel, TlsSection};
use evenkeel_process::{Changes, Overrides};
use evenkeel_storage::limits::SEGMENT_BYTES_MIN;
use evenkeel_wire::message::NodeAddress;
pub use lease::LeaseMode;
pub(crate) use own_entry::host_and_port;
pub use regions::RegionsSection;
use serde::{Deserialize, Serialize};
pub use sizing::LocalMemory;
pub(crate) use sizing::client_connections_for;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

/// Minimum memtable budget per shard.
const MEMTABLE_BYTES_MIN: u64 = 16 << 20;
/// A node that returns within this time needs no re-replication.
const REPLACE_AFTER_SECONDS: u32 = 300;
/// Heartbeats arrive every second, so a shard that polls this long never sleeps.
const BUSY_POLL_MAX: Duration = Duration::from_secs(1);
/// Allowed range of the per-partition throughput limit.
const PARTITION_UNITS: RangeInclusive<u32> = 100..=1_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The commit of the running binary, if known. Set by the host process, not by the file.
    #[serde(skip)]
    pub commit: Option<&'static str>,
    /// The file's shard count, if the node's data has more. Set when the file is loaded.
    #[serde(skip)]
    pub exceeded_shards: Option<u16>,
    #[serde(default)]
    pub log: LogFormat,
    pub log_level: Option<LogLevel>,
    pub node: NodeSection,
    pub cluster: ClusterSection,
    /// Its identity.
    pub tls: TlsSection,
    /// Budgets of each shard.
    #[serde(default)]
    pub storage: StorageSection,
    #[serde(default)]
    pub admission: AdmissionSection,
    /// Limits of global tables. Written only if set, so that earlier releases can read the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<RegionsSection>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveSection>,
    /// The root key, if the node is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionSection>,
    /// The optional admin endpoint, served by the host process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<AdminSection>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeSection {
    /// Which of the cluster's nodes this is; 0 until the cluster has assigned an id.
    #[serde(default)]
    pub id: u32,
    /// The name under which it replaces itself after losing its data.
    pub name: Option<String>,
    /// Its availability zone, if `cluster.nodes` does not list it.
    pub zone: Option<String>,
    /// Likewise, its address.
    pub advertise: Option<String>,
    /// Likewise, its shard count.
    pub shards: Option<u16>,
    /// Its data directories; a relative path is relative to the file.
    pub data: DataDirectories,
    /// The listen address, if different from what its host implies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<IpAddr>,
    /// Whether each shard's thread is pinned to its own CPU.
    #[serde(default = "yes")]
    pub pin: bool,
    /// The memory from which the budgets of its shards are derived.
    #[serde(default, deserialize_with = "sizing::memory_setting", skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Connections of routers and native clients per shard. Derived from memory when the file is loaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_connections_max: Option<u32>,
    #[serde(default, skip_serializing_if = "IoBackend::is_default")]
    pub io_backend: IoBackend,
    #[serde(default, skip_serializing_if = "LeaseMode::is_default")]
    pub lease: LeaseMode,
    /// How long a shard polls after its last datagram. Written only if set, so that earlier releases can read the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_poll_microseconds: Option<u32>,
    /// How long a task may hold its core before it is reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall_threshold_microseconds: Option<u32>,
    /// Whether the root key file may share a disk with the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_key_on_data_disk: Option<bool>,
    /// The node with a lost disk whose replicas this one takes over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSection {
    /// 32 random hexadecimal digits, chosen at bootstrap.
    pub id: String,
    /// The nodes whose shard 0 holds partition 0 at bootstrap; the first is the preferred leader. Nodes that join later
    /// learn its location from the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub catalogue_nodes: Vec<u32>,
    /// Whether to bootstrap the cluster: only the catalogue nodes then create partition 0. Never set this again on a
    /// node with a wiped disk: it would recreate partition 0 without its promises.
    #[serde(default)]
    pub form: bool,
    /// Whether a new cluster may have several nodes in too few zones. Written only if set, so that earlier releases can
    /// read the file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub single_replica: bool,
    /// How long a node may be down before its replicas are recreated elsewhere.
    #[serde(default = "replace_after_default")]
    pub replace_after_seconds: u32,
    /// How long a node may be down before it is removed, once it has no replicas. By default it stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remove_after_seconds: Option<u32>,
    /// The metadata servers: dedicated ones, or the first shards of nodes. If empty, the shards that hold partition 0
    /// serve look-ups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metadata: Vec<String>,
    /// Addresses of nodes whose ids are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seeds: Vec<String>,
    /// This node, and seed nodes for discovering the rest.
    #[serde(default)]
    pub nodes: Vec<NodeEntry>,
}

/// Budgets of each shard, in bytes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StorageSection {
    /// WAL segment size; fixed when the node is formatted.
    pub wal_segment_bytes: u64,
    /// WAL space limit; writes are rejected beyond it.
    pub wal_bytes_max: u64,
    /// Memtable budget; writes are rejected beyond it.
    pub memtable_bytes_max: u64,
    /// Page file size limit; near it, puts are rejected.
    pub page_bytes_max: u64,
    pub page_cache_bytes: u64,
    /// Read rate of the continuous scrub; 0 disables it. Without it, shards share a part of their drive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scrub_bytes_per_second: Option<u64>,
    /// Delay between an item's expiry and its deletion.
    pub ttl_delay_seconds: u32,
    /// Maximum TTL deletions per second.
    pub ttl_deletes_per_second: u32,
    /// Read rate of index backfills. Without it, shards share a part of their drive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index_backfill_bytes_per_second: Option<u64>,
    /// Size at which a partition is split. Written only if set, so that earlier releases can read the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition_bytes_max: Option<u64>,
    /// Rate limit of snapshot transfers; 0 for none. Also written only if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_bytes_per_second: Option<u64>,
    /// Limit on the background I/O of each drive; 0 to measure the drive. Also written only if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub background_bytes_per_second: Option<u64>,
    /// The operations per second that each drive sustains; 0 if unknown. Also written only if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drive_operations_per_second: Option<u64>,
    /// The bandwidth that each drive sustains; 0 to measure it. Also written only if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drive_bytes_per_second: Option<u64>,
    /// Whether files are sparse while the shard is small. Also written only if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sparse_files: Option<bool>,
    /// Queue depth of each drive; 0 to read it from sysfs. Also written only if set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drive_queue_depth: Option<u32>,
}

impl Default for StorageSection {
    fn default() -> Self {
        StorageSection {
            wal_segment_bytes: 64 << 20,
            wal_bytes_max: 4 << 30,
            memtable_bytes_max: 1 << 30,
            page_bytes_max: 4 << 40,
            page_cache_bytes: 1 << 30,
            scrub_bytes_per_second: None,
            ttl_delay_seconds: 60,
            ttl_deletes_per_second: 1000,
            index_backfill_bytes_per_second: None,
            partition_bytes_max: None,
            snapshot_bytes_per_second: None,
            background_bytes_per_second: None,
            drive_operations_per_second: None,
            drive_bytes_per_second: None,
            sparse_files: None,
            drive_queue_depth: None,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AdmissionSection {
    /// Whether requests over a limit are throttled. They are metered either way.
    pub throttle: bool,
    /// Throughput limit per partition, in write units per second. A read unit counts as a third.
    pub partition_units: u32,
}

impl Default for AdmissionSection {
    fn default() -> Self {
        AdmissionSection { throttle: true, partition_units: 20_000 }
    }
}

fn yes() -> bool {
    true
}

/// Default downtime in seconds before a node's replicas are recreated elsewhere.
pub fn replace_after_default() -> u32 {
    REPLACE_AFTER_SECONDS
}

impl NodeConfig {
    /// Reads a file, makes its paths absolute by the file's directory, and checks it.
    pub fn load(path: &Path) -> Result<NodeConfig, ConfigError> {
        NodeConfig::load_with(path, &Overrides::default())
    }

    /// The same, with overrides applied.
    pub fn load_with(path: &Path, overrides: &Overrides) -> Result<NodeConfig, ConfigError> {
        let (mut config, given): (NodeConfig, _) = evenkeel_process::config::read(path, KEYS, overrides)?;
        let base = path.parent().unwrap_or(Path::new(""));
        config.node.data.locate(base);
        config.tls.locate(base);
        if let Some(section) = &mut config.encryption {
            section.locate(base);
        }
        if let Some(admin) = &mut config.admin {
            admin.locate(base);
        }
        config.add_own_entry()?;
        config.check()?;
        config.fit(&given, config.resources()?)?;
        // The shard count determines the ports.
        config.check_nodes().map_err(|_| {
            let NodeEntry { id, shards, port, .. } = config.own();
            let reason = format!(
                "node {id} gets {shards} shards on this machine, but fewer ports from {port} on are unassigned; move \
                 the ports apart, or set its `shards`"
            );
            fault("cluster.nodes", reason)
        })?;
        Ok(config)
    }

    fn check_nodes(&self) -> Result<(), ConfigError> {
        match &self.cluster.nodes[..] {
            [own] if self.node.id == 0 && self.node.name.is_some() => {
                check_nodes(&[NodeEntry { id: 1, ..own.clone() }])
            }
            nodes => check_nodes(nodes),
        }
    }

    /// Checks every value and every relation between two of them.
    ///
    /// # Errors
    /// The first value found wrong.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.encryption
            .iter()
            .try_for_each(EncryptionSection::check)
            .map_err(|(key, reason)| fault(&key, reason))?;
        self.cluster_id()?;
        self.node.data.check()?;
        self.check_nodes()?;
        check_servers(&self.cluster.metadata)?;
        let has = |id: u32| self.cluster.nodes.iter().any(|node| node.id == id);
        if !has(self.node.id) {
            return Err(fault("node.id", format!("node {} is not in cluster.nodes", self.node.id)));
        }
        let members = &self.cluster.catalogue_nodes;
        if let Some(unknown) = members.iter().find(|&&id| !has(id)) {
            return Err(fault("cluster.catalogue_nodes", format!("node {unknown} is not in cluster.nodes")));
        }
        let is_twice = |at: usize| members[..at].contains(&members[at]);
        let joins = members.is_empty()
            && !self.cluster.form
            && self.cluster.nodes.len() + self.cluster.seeds.len() > 1;
        if !joins && ![1, 3].contains(&members.len()) || (0..members.len()).any(is_twice) {
            return Err(fault("cluster.catalogue_nodes", "must be one node or three"));
        }
        if self.replace_after() < NODE_DOWN_AFTER {
            let reason = format!(
                "must be at least {}, the time after which a node is marked down",
                NODE_DOWN_AFTER.as_secs()
            );
            return Err(fault("cluster.replace_after_seconds", reason));
        }
        if self
            .cluster
            .remove_after_seconds
            .is_some_and(|seconds| u64::from(seconds) < NODE_DOWN_AFTER.as_secs())
        {
            let reason =
                format!("must be at least {}; omit it to keep dead nodes", NODE_DOWN_AFTER.as_secs());
            return Err(fault("cluster.remove_after_seconds", reason));
        }
        if self.node.replaces == Some(self.node.id) {
            return Err(fault(
                "node.replaces",
                "must be another node: the id of a node that lost its disk cannot be reused",
            ));
        }
        if self.node.client_connections_max == Some(0) {
            return Err(fault("node.client_connections_max", "must be at least 1"));
        }
        if self.busy_poll() > BUSY_POLL_MAX {
            return Err(fault(
                "node.busy_poll_microseconds",
                format!("must be at most {}", BUSY_POLL_MAX.as_micros()),
            ));
        }
        let storage = &self.storage;
        if storage.wal_segment_bytes < SEGMENT_BYTES_MIN || !storage.wal_segment_bytes.is_multiple_of(4096) {
            let reason = format!("must be a multiple of 4096 and at least {SEGMENT_BYTES_MIN}");
            return Err(fault("storage.wal_segment_bytes", reason));
        }
        if storage.wal_segment_bytes > 1 << 30 {
            return Err(fault("storage.wal_segment_bytes", "must be at most 1073741824"));
        }
        if storage.wal_bytes_max < 4 * storage.wal_segment_bytes {
            return Err(fault("storage.wal_bytes_max", "must be at least four times wal_segment_bytes"));
        }
        if storage.memtable_bytes_max < MEMTABLE_BYTES_MIN {
            let reason = format!("must be at least {MEMTABLE_BYTES_MIN}");
            return Err(fault("storage.memtable_bytes_max", reason));
        }
        if storage.page_bytes_max < 64 << 20 || !storage.page_bytes_max.is_multiple_of(4096) {
            return Err(fault("storage.page_bytes_max", "must be a multiple of 4096 and at least 67108864"));
        }
        if storage.page_cache_bytes < 1 << 20 {
            return Err(fault("storage.page_cache_bytes", "must be at least 1048576"));
        }
        if storage.snapshot_bytes_per_second.is_some_and(|rate| (1..1_000_000).contains(&rate)) {
            return Err(fault("storage.snapshot_bytes_per_second", "must be 0 or at least 1000000"));
        }
        if storage.background_bytes_per_second.is_some_and(|rate| (1..10_000_000).contains(&rate)) {
            return Err(fault("storage.background_bytes_per_second", "must be 0 or at least 10000000"));
        }
        if storage.drive_operations_per_second.is_some_and(|rate| (1..100).contains(&rate)) {
            return Err(fault("storage.drive_operations_per_second", "must be 0 or at least 100"));
        }
        if storage.drive_bytes_per_second.is_some_and(|rate| (1..10_000_000).contains(&rate)) {
            return Err(fault("storage.drive_bytes_per_second", "must be 0 or at least 10000000"));
        }
        if storage.scrub_bytes_per_second.is_some_and(|rate| (1..4096).contains(&rate)) {
            return Err(fault("storage.scrub_bytes_per_second", "must be 0 or at least 4096"));
        }
        if storage.drive_queue_depth.is_some_and(|depth| (1..QUEUE_DEPTH_MIN).contains(&depth)) {
            let reason = format!("must be 0 or at least {QUEUE_DEPTH_MIN}");
            return Err(fault("storage.drive_queue_depth", reason));
        }
        if storage.ttl_deletes_per_second == 0 {
            return Err(fault("storage.ttl_deletes_per_second", "must be at least 1"));
        }
        if storage.index_backfill_bytes_per_second.is_some_and(|rate| rate < 4096) {
            return Err(fault("storage.index_backfill_bytes_per_second", "must be at least 4096"));
        }
        if storage.partition_bytes_max.is_some_and(|bytes| bytes < 1 << 20) {
            return Err(fault("storage.partition_bytes_max", "must be at least 1048576"));
        }
        self.regions.unwrap_or_default().check()?;
        if !PARTITION_UNITS.contains(&self.admission.partition_units) {
            let (least, most) = PARTITION_UNITS.into_inner();
            return Err(fault("admission.partition_units", format!("must be between {least} and {most}")));
        }
        self.archive.iter().try_for_each(|archive| archive.check(storage.wal_bytes_max))
    }

    /// The cluster's id.
    ///
    /// # Errors
    /// If it is not 32 hexadecimal digits.
    pub fn cluster_id(&self) -> Result<ClusterId, ConfigError> {
        cluster_id(&self.cluster.id)
    }

    /// How long a node may be down before its replicas are recreated elsewhere.
    pub fn replace_after(&self) -> Duration {
        Duration::from_secs(self.cluster.replace_after_seconds.into())
    }

    /// How long a shard polls after its last datagram.
    pub fn busy_poll(&self) -> Duration {
        Duration::from_micros(self.node.busy_poll_microseconds.unwrap_or(0).into())
    }

    /// How long a task may hold its core before it is reported; zero for no reports.
    pub fn stall_threshold(&self) -> Duration {
        let configured = self.node.stall_threshold_microseconds;
        configured.map_or(crate::stalls::THRESHOLD_DEFAULT, |time| Duration::from_micros(time.into()))
    }

    /// This node's own entry.
    ///
    /// # Panics
    /// If [`NodeConfig::check`] was not passed.
    pub fn own(&self) -> &NodeEntry {
        let own = self.cluster.nodes.iter().find(|node| node.id == self.node.id);
        own.expect("a checked configuration lists the node itself")
    }

    /// Tells the operator that the node has more shards than its file says, if so.
    pub fn shards_notice(&self) -> Option<String> {
        let configured = self.exceeded_shards?;
        Some(format!("keeps the {} shards of its data, although shards = {configured}", self.own().shards))
    }

    /// This node's listen address. A machine's own name often resolves to a loopback address, so a node configured by
    /// host name listens on all addresses.
    ///
    /// # Panics
    /// If [`NodeConfig::check`] was not passed.
    pub fn listen(&self) -> IpAddr {
        let host = || self.own().host.parse().ok();
        self.node.listen.or_else(host).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED))
    }

    /// The root key, if one is configured.
    ///
    /// # Panics
    /// If [`Self::check`] was not passed.
    pub fn root_key(&self) -> Option<RootKey> {
        RootKey::new(self.encryption.as_ref()?).expect("checked when the configuration was read")
    }

    /// Applies the reloadable values. Returns which changes took effect and which need a restart.
    ///
    /// # Errors
    /// A value that cannot be compared, such as a non-UTF-8 path. Nothing is applied then.
    pub fn apply_reload(&mut self, new: &NodeConfig) -> Result<Changes, ConfigError> {
        let mut now = self.clone();
        now.log_level = new.log_level;
        now.cluster.replace_after_seconds = new.cluster.replace_after_seconds;
        now.cluster.remove_after_seconds = new.cluster.remove_after_seconds;
        now.cluster.metadata = new.cluster.metadata.clone();
        now.storage.snapshot_bytes_per_second = new.storage.snapshot_bytes_per_second;
        now.storage.scrub_bytes_per_second = new.storage.scrub_bytes_per_second;
        now.storage.ttl_delay_seconds = new.storage.ttl_delay_seconds;
        now.storage.ttl_deletes_per_second = new.storage.ttl_deletes_per_second;
        now.storage.index_backfill_bytes_per_second = new.storage.index_backfill_bytes_per_second;
        now.storage.partition_bytes_max = new.storage.partition_bytes_max;
        now.admission = new.admission.clone();
        now.regions = new.regions;
        if let (Some(archive), Some(new)) = (&mut now.archive, &new.archive) {
            archive.verify_bytes_per_second = new.verify_bytes_per_second;
        }
        let changes = Changes::between(KEYS, self, &now, new)?;
        *self = now;
        Ok(changes)
    }

    /// The nodes' addresses in wire form.
    pub fn addresses(&self) -> Vec<NodeAddress> {
        self.cluster.nodes.iter().map(NodeAddress::from).collect()
    }

    /// The initial members of partition 0.
    pub fn catalogue(&self) -> Vec<ReplicaDescriptor> {
        evenkeel_node_service::catalogue_members(self.cluster.catalogue_nodes.iter().copied().map(NodeId))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{MemberId, MemberKind, ShardAddr, ShardId};
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    const GOOD: &str = r#"
        [node]
        id = 1
        data = "data"
        [cluster]
        id = "0123456789abcdef0123456789abcdef"
        catalogue_nodes = [1]
        [[cluster.nodes]]
        id = 1
        zone = "a"
        host = "127.0.0.1"
        port = 7101
        shards = 2
        [[cluster.nodes]]
        id = 2
        zone = "b"
        host = "127.0.0.1"
        port = 7103
        shards = 1
        [tls]
        ca = "ca.pem"
        certificate = "node.pem"
        key = "node.key"
    "#;

    fn load(text: &str) -> Result<NodeConfig, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("node.toml");
        std::fs::write(&path, text).unwrap();
        NodeConfig::load(&path).map_err(|error| error.to_string())
    }

    #[test]
    fn a_good_file_is_read_and_its_paths_are_relative_to_it() {
        let config = load(GOOD).unwrap();
        assert!(config.tls.ca.is_absolute() && config.node.data[0].ends_with("data"));
        assert_eq!(config.addresses()[0].shards, 2);
        let place = ShardAddr { node: NodeId(1), shard: ShardId(0) };
        assert_eq!(
            config.catalogue(),
            [ReplicaDescriptor { member: MemberId(1), kind: MemberKind::Storage, place }]
        );
        assert!(!config.cluster.form && config.node.replaces.is_none());
        assert!(config.node.pin && config.admin.is_none() && config.log == LogFormat::Text);
        assert_eq!(config.listen(), IpAddr::from([127, 0, 0, 1]));
        assert_eq!(config.replace_after(), Duration::from_secs(300));
        let joining = load(&GOOD.replacen("catalogue_nodes = [1]", "", 1)).unwrap();
        assert!(joining.catalogue().is_empty());
        let watched = load(&format!("{GOOD}\n[admin]\nlisten = \"127.0.0.1:9101\"")).unwrap();
        assert_eq!(watched.admin.unwrap().listen.port(), 9101);
        assert_eq!(load(&format!("log = \"json\"\n{GOOD}")).unwrap().log, LogFormat::Json);
    }

    #[test]
    fn a_node_with_a_host_name_listens_on_all_addresses_by_default() {
        let named = GOOD.replacen("127.0.0.1", "db1.example.com", 1);
        let config = load(&named).unwrap();
        assert_eq!(config.addresses()[0].host, "db1.example.com");
        assert!(config.listen().is_unspecified());
        let config = load(&named.replacen("id = 1", "id = 1\nlisten = \"10.0.0.1\"", 1)).unwrap();
        assert_eq!(config.listen(), IpAddr::from([10, 0, 0, 1]));
    }

    #[test]
    fn exactly_the_live_keys_are_reloaded() {
        let mut config = load(GOOD).unwrap();
        let archive = ArchiveSection::new("file:///archive".to_owned());
        config.archive = Some(archive.clone());
        config.regions = Some(RegionsSection::default());
        let mut new = config.clone();
        assert_eq!(config.apply_reload(&new).unwrap(), Changes::default());
        new.log_level = Some(LogLevel::Debug);
        new.cluster.replace_after_seconds = 900;
        new.cluster.remove_after_seconds = Some(3600);
        new.cluster.metadata = vec!["m1:7100".to_owned()];
        new.storage.scrub_bytes_per_second = Some(0);
        (new.storage.ttl_delay_seconds, new.storage.ttl_deletes_per_second) = (0, 1);
        new.storage.index_backfill_bytes_per_second = Some(4096);
        new.storage.partition_bytes_max = Some(1 << 20);
        new.storage.snapshot_bytes_per_second = Some(0);
        new.admission = AdmissionSection { throttle: false, partition_units: 1000 };
        new.archive = Some(ArchiveSection { verify_bytes_per_second: 4096, interval_seconds: 5, ..archive });
        let regions = new.regions.as_mut().unwrap();
        regions.backlog_bytes_max *= 2;
        regions.backlog_seconds_max *= 2;
        regions.resync_bytes_per_second *= 2;
        regions.verify_bytes_per_second *= 2;
        regions.verify_interval_seconds *= 2;
        new.storage.wal_bytes_max *= 2;
        new.cluster.nodes[1].port += 1;
        let live = KEYS.iter().flat_map(|section| {
            section.keys.iter().filter(|key| key.is_live).map(|key| section.path(key.name))
        });
        let changes = config.apply_reload(&new).unwrap();
        assert_eq!(changes.taken, live.collect::<Vec<_>>());
        assert_eq!(changes.waiting, ["cluster.nodes", "storage.wal_bytes_max", "archive.interval_seconds"]);
        new.cluster.replace_after_seconds = 1000;
        new.node.data = OsStr::from_bytes(b"/\xFF").into();
        config.apply_reload(&new).unwrap_err();
        assert_eq!(config.replace_after(), Duration::from_secs(900), "what cannot be told is not taken");
    }

    #[test]
    fn a_derived_shard_count_must_not_reach_the_ports_of_another_node() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join("store.toml"), "store = '7'").unwrap();
        std::fs::create_dir(data.path().join("shard-0002")).unwrap();
        let text =
            GOOD.replace("shards = 2", "").replace("\"data\"", &format!("'{}'", data.path().display()));
        let error = load(&text).unwrap_err();
        assert!(error.contains("node 1 gets 3 shards on this machine"), "{error}");
    }

    #[test]
    fn a_node_keeps_the_shards_of_its_data_and_doctor_reports_that() {
        let data = tempfile::tempdir().unwrap();
        let text = GOOD.replace("\"data\"", &format!("'{}'", data.path().display()));
        let (store, _) = crate::store::Store::open(&load(&text).unwrap()).unwrap();
        let lowered = load(&text.replace("shards = 2", "shards = 1")).unwrap();
        assert_eq!(crate::store::Store::open(&lowered).unwrap().0.shards, store.shards);
        let [finding] = &crate::check_drives(&lowered)[..] else { panic!("expected one finding") };
        assert_eq!(finding.measured, "keeps the 2 shards of its data, although shards = 1");
        assert!(finding.fault.is_none());
    }

    #[test]
    fn each_wrong_value_is_named() {
        let cases = [
            ("id = 2\n        zone", "id = 1\n        zone", "cluster.nodes[1].id"),
            ("port = 7103", "port = 7102", "port 7102 of 127.0.0.1 is given twice"),
            ("\"data\"", "[]", "node.data: must name at least one directory"),
            ("\"data\"", "[\"a\", \"b\", \"a/\"]", "a/ is given twice"),
            ("\"data\"", "[1]", "must be a directory or a list of directories"),
            ("port = 7103", "port = 0", "cluster.nodes[1].port"),
            ("shards = 1", "shards = 0", "cluster.nodes[1].shards"),
            ("[1]", "[9]", "cluster.catalogue_nodes: node 9 is not in cluster.nodes"),
            ("[1]", "[1, 2]", "cluster.catalogue_nodes: must be one node or three"),
            ("[1]", "[1, 2, 1]", "cluster.catalogue_nodes: must be one node or three"),
            ("[1]", "[]\nform = true", "cluster.catalogue_nodes: must be one node or three"),
            ("[1]", "[1]\nreplace_after_seconds = 9", "cluster.replace_after_seconds: must be at least 10"),
            ("[1]", "[1]\nremove_after_seconds = 0", "cluster.remove_after_seconds: must be at least 10"),
            ("[1]", "[1]\nmetadata = [\"m1\"]", "cluster.metadata[0]: \"m1\" must be HOST:PORT"),
            ("data = \"data\"", "data = \"data\"\nreplaces = 1", "node.replaces"),
            ("[node]\n        id = 1", "[node]\n        id = 3", "node.id: node 3"),
            ("0123456789abcdef0123456789abcdef", "xyz", "cluster.id: must be 32 hexadecimal digits"),
            ("zone = \"b\"", "zone = \"\"", "cluster.nodes[1].zone"),
            ("127.0.0.1", "127.0.0.1:7101", "cluster.nodes[0].host"),
            ("[tls]", "[storage]\nwal_segment_bytes = 1\n[tls]", "storage.wal_segment_bytes"),
            ("[tls]", "[storage]\nwal_bytes_max = 1\n[tls]", "storage.wal_bytes_max"),
            ("[tls]", "[storage]\nmemtable_bytes_max = 1\n[tls]", "storage.memtable_bytes_max"),
            ("[tls]", "[storage]\npage_bytes_max = 67108865\n[tls]", "storage.page_bytes_max"),
            ("[tls]", "[storage]\npage_cache_bytes = 0\n[tls]", "storage.page_cache_bytes"),
            ("[tls]", "[storage]\nsnapshot_bytes_per_second = 1\n[tls]", "storage.snapshot_bytes_per_second"),
            ("[tls]", "[storage]\nscrub_bytes_per_second = 1\n[tls]", "storage.scrub_bytes_per_second"),
            ("[tls]", "[storage]\ndrive_bytes_per_second = 125\n[tls]", "storage.drive_bytes_per_second"),
            ("[tls]", "[storage]\ndrive_operations_per_second = 3\n[tls]", "drive_operations_per_second"),
            ("[node]", "[node]\nclient_connections_max = 0", "node.client_connections_max"),
            ("[node]", "[node]\nbusy_poll_microseconds = 1000001", "node.busy_poll_microseconds"),
            ("[tls]", "[storage]\nttl_deletes_per_second = 0\n[tls]", "storage.ttl_deletes_per_second"),
            (
                "[tls]",
                "[storage]\nindex_backfill_bytes_per_second = 1\n[tls]",
                "index_backfill_bytes_per_second",
            ),
            ("[tls]", "[regions]\nbacklog_bytes_max = 1\n[tls]", "regions.backlog_bytes_max"),
            ("[tls]", "[storage]\npartition_bytes_max = 1\n[tls]", "storage.partition_bytes_max"),
            (
                "[tls]",
                "[admission]\npartition_units = 99\n[tls]",
                "admission.partition_units: must be between 100 and 1000000",
            ),
            (
                "[tls]",
                "[archive]\nurl = \"s3://b\"\nwhen = \"asked\"\n[tls]",
                "archive.when: must be \"always\"",
            ),
            ("[tls]", "[archive]\nurl = \"s3://b\"\ninterval_seconds = 0\n[tls]", "archive.interval_seconds"),
            (
                "[tls]",
                "[archive]\nurl = \"s3://b\"\nbacklog_bytes = 1073741825\n[tls]",
                "archive.backlog_bytes",
            ),
            (
                "[tls]",
                "[archive]\nurl = \"s3://b\"\nverify_bytes_per_second = 0\n[tls]",
                "must be at least 4096",
            ),
            ("[tls]", "[tls]\ncolour = 1", "unknown field `colour`"),
            ("[tls]", "[admin]\nlisten = \"9101\"\n[tls]", "invalid socket address"),
            ("[node]", "log = \"xml\"\n[node]", "unknown variant `xml`, expected `text` or `json`"),
        ];
        for (from, to, named) in cases {
            assert!(GOOD.contains(from), "{from}");
            let error = load(&GOOD.replacen(from, to, 1)).unwrap_err();
            assert!(error.contains(named), "{to}: {error}");
        }
    }
}
