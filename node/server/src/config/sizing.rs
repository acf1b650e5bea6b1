//! Derives omitted sizes from the machine that the node runs on: shards, memory budgets and the connection limit.
//!
//! Only this module divides memory, for `evenkeel node` and `evenkeel dev` alike.

use super::{ConfigError, MEMTABLE_BYTES_MIN, NodeConfig, NodeEntry};
use evenkeel_archive::limits::BUFFER_BYTES_MAX;
use evenkeel_driver::{Topology, memory_share_bytes};
use evenkeel_node_service::gateway::RegionBuffers;
use evenkeel_node_service::limits::RequestMemory;
use evenkeel_process::at;
use evenkeel_process::config::{fault, number_or_auto};
use evenkeel_quic::limits::{CLIENT_CONNECTIONS_MIN, CONNECTION_BYTES};
use serde::Deserializer;
use std::ffi::OsStr;
use std::net::IpAddr;
use std::num::NonZeroUsize;

/// Limits a new node's shards where no quota does, as in a pod with only a CPU request. It is not a key of the file,
/// because 0.4.0 would reject that.
const CPUS_VARIABLE: &str = "EVENKEEL_CPUS";
/// Stands for `memory_bytes = "auto"` until the configuration is fitted. No TOML integer is this large.
const MEMORY_AUTO: u64 = u64::MAX;
/// Assumed if the machine's memory cannot be read.
const MEMORY_BYTES_UNKNOWN: u64 = 8 << 30;
/// The part of memory for memtables and page caches. The rest is for connections, buffers and a router.
const STORAGE_PERCENT: u64 = 72;
/// A shard's WAL frames, flush buffers, link queues, snapshot windows and allocator slack. Their limits follow from the
/// largest message and are not reached together, so this is an allowance and not their sum.
const SHARD_OVERHEAD_BYTES: u64 = 64 << 20;
/// Code, stacks and monitoring samples.
const PROCESS_OVERHEAD_BYTES: u64 = 24 << 20;
/// These buffers get 1/N of a shard's memory, up to their full size.
const REGION_SENDER_DIVISOR: u64 = 32;
const GATEWAY_DIVISOR: u64 = 16;
const ARCHIVE_DIVISOR: u64 = 32;
const REQUEST_DIVISOR: u64 = 20;
/// With less, the archiver would upload many small objects.
const ARCHIVE_BYTES_MIN: usize = 4 << 20;
/// The router of a local cluster gets 1/N of all memory.
const LOCAL_ROUTER_DIVISOR: u64 = 16;
/// Memtables get 1/N of the part for storage. The cache gets more, because its inner pages grow with the data.
const MEMTABLE_DIVISOR: u64 = 4;
/// Client connections may use 1/N of memory.
const CONNECTION_DIVISOR: u64 = 8;
/// The least `memory_bytes` per shard.
const SHARD_BYTES_MIN: u64 = 64 << 20;
/// The default shard count leaves each shard this much memory.
const DEFAULT_SHARD_BYTES_MIN: u64 = 256 << 20;
/// A shard with less memory than this receives only a few snapshots at a time.
const SMALL_SHARD_BYTES: u64 = 256 << 20;
const SMALL_SHARD_TRANSFERS_MAX: usize = 4;

/// The resources of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resources {
    cores: usize,
    memory_bytes: u64,
    /// The memory of the whole machine, including that of other nodes on it.
    machine_bytes: u64,
    /// The shard count of a formatted node.
    stored_shards: Option<u16>,
}

/// The limits of a shard's buffers that scale with its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Buffers {
    pub requests: RequestMemory,
    pub regions: RegionBuffers,
    /// WAL records that await upload.
    pub archive_bytes: usize,
    /// The limit on concurrent incoming snapshots, if memory is too small for the default.
    pub transfers_max: Option<usize>,
}

impl Buffers {
    fn of(shard_bytes: u64) -> Buffers {
        let part = |divisor: u64, min: usize, max: usize| {
            (shard_bytes / divisor).clamp(min as u64, max as u64) as usize
        };
        let min = RegionBuffers::MIN;
        let max = RegionBuffers::MAX;
        Buffers {
            requests: RequestMemory(part(REQUEST_DIVISOR, RequestMemory::MIN.0, RequestMemory::MAX.0)),
            regions: RegionBuffers {
                sender_bytes: part(REGION_SENDER_DIVISOR, min.sender_bytes, max.sender_bytes),
                gateway_bytes: part(GATEWAY_DIVISOR, min.gateway_bytes, max.gateway_bytes),
            },
            archive_bytes: part(ARCHIVE_DIVISOR, ARCHIVE_BYTES_MIN, BUFFER_BYTES_MAX),
            transfers_max: (shard_bytes < SMALL_SHARD_BYTES).then_some(SMALL_SHARD_TRANSFERS_MAX),
        }
    }

    /// Their memory while one region's backlog drains. The archiver keeps as much again for reuse.
    fn bytes(self) -> u64 {
        (self.requests.0 + self.regions.sender_bytes + self.regions.gateway_bytes + 2 * self.archive_bytes)
            as u64
    }
}

/// What the buffers leave for the memtables and page cache of one of a node's shards.
fn storage_bytes(shard_bytes: u64, shards: u64) -> u64 {
    let fixed = SHARD_OVERHEAD_BYTES + PROCESS_OVERHEAD_BYTES / shards;
    let rest = shard_bytes.saturating_sub(fixed + Buffers::of(shard_bytes).bytes());
    rest.min(shard_bytes / 100 * STORAGE_PERCENT)
}

/// One budget, divided among the nodes and the router of a local cluster.
#[derive(Clone, Copy, Debug)]
pub struct LocalMemory {
    /// The router's `http.response_bytes_max`.
    pub router_bytes: u64,
    /// Each node's `node.memory_bytes`.
    pub node_bytes: u64,
    /// Each shard's memtables.
    pub memtable_bytes: u64,
    /// Each shard's page cache.
    pub cache_bytes: u64,
    /// The least budget that holds the smallest memtables and caches.
    pub total_bytes_min: u64,
}

impl LocalMemory {
    /// Divides `total_bytes` for `nodes` nodes of `shards` shards each.
    pub fn divide(total_bytes: u64, nodes: u64, shards: u64) -> LocalMemory {
        let router_bytes = total_bytes / LOCAL_ROUTER_DIVISOR;
        let shard_bytes = ((total_bytes - router_bytes) / (nodes * shards)).max(SHARD_BYTES_MIN);
        // A local cluster has few inner pages to cache, and is loaded in bursts.
        let half = (storage_bytes(shard_bytes, shards) / 2).max(MEMTABLE_BYTES_MIN);
        LocalMemory {
            router_bytes,
            node_bytes: shard_bytes * shards,
            memtable_bytes: half,
            cache_bytes: half,
            total_bytes_min: nodes * shards * 2 * MEMTABLE_BYTES_MIN,
        }
    }
}

/// Reads `node.memory_bytes`.
pub(super) fn memory_setting<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    Ok(number_or_auto(deserializer)?.or(Some(MEMORY_AUTO)))
}

/// The default client connection limit of a core with this much memory.
pub(crate) fn client_connections_for(memory_bytes: u64) -> u32 {
    let connections = memory_bytes / CONNECTION_DIVISOR / CONNECTION_BYTES;
    u32::try_from(connections).unwrap_or(u32::MAX).max(CLIENT_CONNECTIONS_MIN)
}

/// The limit in [`CPUS_VARIABLE`].
fn cpus_max(value: Option<&OsStr>) -> Result<usize, ConfigError> {
    let Some(value) = value else { return Ok(usize::MAX) };
    let cpus = value.to_str().and_then(|text| text.parse().ok()).map(NonZeroUsize::get);
    cpus.ok_or_else(|| fault(CPUS_VARIABLE, "must be an integer above 0"))
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

impl NodeConfig {
    /// This node's index among the listed nodes of its machine, and their number.
    fn colocation(&self) -> (usize, usize) {
        let own = self.own();
        let is_here =
            |node: &&NodeEntry| node.host == own.host || is_loopback(&node.host) && is_loopback(&own.host);
        let here = self.cluster.nodes.iter().filter(is_here);
        (here.clone().filter(|node| node.id < own.id).count(), here.count())
    }

    /// The CPUs for this node's shards: its share of the machine, or all if the share is too small.
    pub(crate) fn topology(&self) -> Topology {
        let machine = Topology::read();
        let (index, count) = self.colocation();
        let share = machine.share(index, count);
        if share.cpu_count() < self.own().shards.into() { machine } else { share }
    }

    /// The limits of each shard's buffers. Without `node.memory_bytes` they have their full size.
    pub(crate) fn buffers(&self) -> Buffers {
        Buffers::of(self.node.memory_bytes.unwrap_or(u64::MAX) / u64::from(self.own().shards))
    }

    pub(super) fn resources(&self) -> Result<Resources, ConfigError> {
        let machine = Topology::read();
        let (index, count) = self.colocation();
        // A small virtual machine's two CPUs are siblings, and still get two shards.
        let cores = machine.share(index, count).core_count().max(machine.cpu_count().min(2));
        Ok(Resources {
            cores: cores.min(cpus_max(std::env::var_os(CPUS_VARIABLE).as_deref())?),
            memory_bytes: memory_share_bytes(count as u64).unwrap_or(MEMORY_BYTES_UNKNOWN),
            machine_bytes: memory_share_bytes(1).unwrap_or(u64::MAX),
            stored_shards: crate::store::stored_shards(&self.node),
        })
    }

    /// Fills in the sizes that the file `given` omits, and raises the shard count to that of the node's data.
    pub(super) fn fit(&mut self, given: &toml::Table, resources: Resources) -> Result<(), ConfigError> {
        let explicit_bytes = self.node.memory_bytes.filter(|bytes| *bytes != MEMORY_AUTO);
        let memory_bytes = explicit_bytes.unwrap_or(resources.memory_bytes);
        let own = self.cluster.nodes.iter().position(|node| node.id == self.node.id);
        let own = own.expect("a checked configuration lists the node itself");
        let has_shards = at(given, "cluster.nodes").and_then(|nodes| nodes.get(own)?.get("shards")).is_some();
        if !has_shards && self.node.shards.is_none() {
            let fitting = (memory_bytes / DEFAULT_SHARD_BYTES_MIN).min(resources.cores as u64).clamp(1, 1024);
            self.cluster.nodes[own].shards = resources.stored_shards.unwrap_or(fitting as u16);
        }
        // A rollback restores the previous setting, but cannot remove shards.
        if let Some(stored) = resources.stored_shards.filter(|stored| *stored > self.own().shards) {
            self.exceeded_shards = Some(self.own().shards);
            self.cluster.nodes[own].shards = stored;
        }
        let shards = u64::from(self.own().shards);
        let shard_bytes = memory_bytes / shards;
        self.node.client_connections_max.get_or_insert(client_connections_for(shard_bytes));

        let storage = &mut self.storage;
        let memtable =
            at(given, "storage.memtable_bytes_max").is_some().then_some(storage.memtable_bytes_max);
        let cache = at(given, "storage.page_cache_bytes").is_some().then_some(storage.page_cache_bytes);
        if has_shards && self.node.memory_bytes.is_none() {
            // The file of an earlier release. An upgrade must not take more memory.
            let most = (resources.machine_bytes / 8 * 3 / shards).max(MEMTABLE_BYTES_MIN);
            storage.memtable_bytes_max = memtable.unwrap_or(storage.memtable_bytes_max.min(most));
            storage.page_cache_bytes = cache.unwrap_or(storage.page_cache_bytes.min(most));
            return Ok(());
        }
        let budget = storage_bytes(shard_bytes, shards);
        let rest = |used: u64| budget.saturating_sub(used).max(MEMTABLE_BYTES_MIN);
        // The fixed default is also the maximum: a larger memtable would outgrow the WAL and lengthen recovery.
        let wanted = cache.map_or(budget / MEMTABLE_DIVISOR, rest);
        storage.memtable_bytes_max =
            memtable.unwrap_or(wanted.clamp(MEMTABLE_BYTES_MIN, storage.memtable_bytes_max));
        storage.page_cache_bytes = cache.unwrap_or(rest(storage.memtable_bytes_max));
        self.node.memory_bytes = Some(memory_bytes);

        let needed = storage.memtable_bytes_max.saturating_add(storage.page_cache_bytes).max(SHARD_BYTES_MIN);
        if explicit_bytes.is_some() && shard_bytes < needed {
            let reason = format!(
                "must be at least {}: each shard needs 64 MiB, and at least storage.memtable_bytes_max plus \
                 storage.page_cache_bytes",
                needed.saturating_mul(shards)
            );
            return Err(fault("node.memory_bytes", reason));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTO: &str = "node.memory_bytes = 'auto'";

    fn machine(cores: usize, gib: u64) -> Resources {
        Resources { cores, memory_bytes: gib << 30, machine_bytes: gib << 30, stored_shards: None }
    }

    fn fitted(settings: &str, entry: &str, resources: Resources) -> Result<NodeConfig, String> {
        let text = format!(
            "node.id = 2\nnode.data = 'd'\n{settings}\ntls = {{ ca = 'a', certificate = 'c', key = 'k' }}\n\
             [cluster]\nid = ''\n[[cluster.nodes]]\nid = 1\nzone = 'a'\nhost = 'db1'\nport = 7101\n\
             [[cluster.nodes]]\nid = 2\nzone = 'b'\nhost = 'db2'\nport = 7101\n{entry}"
        );
        let mut config: NodeConfig = toml::from_str(&text).map_err(|error| error.to_string())?;
        config.fit(&text.parse().unwrap(), resources).map_err(|error| error.to_string())?;
        Ok(config)
    }

    #[test]
    fn only_a_new_node_takes_its_shard_count_from_the_machine() {
        let shards = |entry, resources| fitted("", entry, resources).unwrap().own().shards;
        assert_eq!([machine(64, 256), machine(64, 1), machine(1, 0)].map(|new| shards("", new)), [64, 4, 1]);
        let formatted = Resources { stored_shards: Some(8), ..machine(64, 256) };
        assert_eq!((shards("", formatted), shards("shards = 12", formatted)), (8, 12));
    }

    #[test]
    fn a_configured_shard_count_is_a_minimum_and_budgets_follow_the_real_one() {
        let formatted = Resources { stored_shards: Some(8), ..machine(64, 16) };
        let [lower, same] = ["shards = 2", "shards = 8"].map(|entry| fitted(AUTO, entry, formatted).unwrap());
        assert_eq!((lower.own().shards, lower.exceeded_shards, same.exceeded_shards), (8, Some(2), None));
        assert_eq!(lower.needs().memory_bytes, same.needs().memory_bytes);
    }

    #[test]
    fn the_cpu_limit_must_be_a_positive_integer() {
        let read = |text: &str| cpus_max(Some(text.as_ref())).ok();
        assert_eq!(["3", "0", "1.5", "500m", ""].map(read), [Some(3), None, None, None, None]);
    }

    #[test]
    fn budgets_use_seventy_percent_of_memory() {
        for (settings, entry, bytes) in [
            ("", "", 256_u64 << 30),
            (AUTO, "shards = 2", 256 << 30),
            ("storage.memtable_bytes_max = 16777216", "", 256 << 30),
            ("node.memory_bytes = 805306368", "shards = 1", 768 << 20),
            ("node.memory_bytes = 1073741824\nstorage.page_cache_bytes = 1048576", "shards = 1", 1 << 30),
        ] {
            let used = fitted(settings, entry, machine(64, 256)).unwrap().needs().memory_bytes;
            assert!((70..=72).contains(&(used * 100 / bytes)), "{settings}: {used}");
        }
    }

    #[test]
    fn a_small_node_keeps_memory_for_buffers_and_code() {
        let config = fitted("node.memory_bytes = 134217728", "", machine(2, 8)).unwrap();
        assert_eq!((config.needs().memory_bytes, config.buffers().transfers_max), (32 << 20, Some(4)));
        assert_eq!(fitted(AUTO, "", machine(2, 8)).unwrap().buffers().transfers_max, None);
    }

    #[test]
    fn storage_and_buffers_fit_in_the_budget() {
        let fixed = SHARD_OVERHEAD_BYTES + PROCESS_OVERHEAD_BYTES;
        for bytes in [192_u64, 256, 512, 1024, 8192].map(|mib| mib << 20) {
            let config =
                fitted(&format!("node.memory_bytes = {bytes}"), "shards = 1", machine(2, 8)).unwrap();
            assert!(config.needs().memory_bytes + config.buffers().bytes() + fixed <= bytes, "{bytes}");
        }
        let full = Buffers {
            requests: RequestMemory::MAX,
            regions: RegionBuffers::MAX,
            archive_bytes: BUFFER_BYTES_MAX,
            transfers_max: None,
        };
        assert_eq!(
            [Buffers::of(5 << 30), fitted("", "shards = 8", machine(8, 1)).unwrap().buffers()],
            [full; 2]
        );
        assert_eq!(Buffers::of(1 << 30), Buffers { requests: RequestMemory((1 << 30) / 20), ..full });
    }

    #[test]
    fn a_local_node_gets_as_much_storage_as_a_server_with_its_memory() {
        for mib in [192, 768, 1536, 16_384] {
            let local = LocalMemory::divide(mib << 20, 3, 2);
            let setting = format!("node.memory_bytes = {}", local.node_bytes);
            let server = fitted(&setting, "shards = 2", machine(2, 8)).unwrap().storage;
            assert_eq!(
                (server.memtable_bytes_max + server.page_cache_bytes) / 2,
                local.memtable_bytes,
                "{mib}"
            );
        }
    }

    #[test]
    fn a_server_with_256_gib_caches_the_inner_pages_of_ten_terabytes() {
        for cores in [32, 64] {
            let storage = fitted(AUTO, "", machine(cores, 256)).unwrap().storage;
            assert!(storage.page_cache_bytes * cores as u64 >= (10 << 40) / 80, "{storage:?}");
        }
    }

    #[test]
    fn the_file_of_an_earlier_release_keeps_its_budgets() {
        let budgets = |settings, gib| {
            let storage = fitted(settings, "shards = 8", machine(64, gib)).unwrap().storage;
            (storage.memtable_bytes_max >> 20, storage.page_cache_bytes >> 20)
        };
        assert_eq!([256, 16, 0].map(|gib| budgets("", gib)), [(1024, 1024), (768, 768), (16, 16)]);
        assert_eq!(budgets("storage.page_cache_bytes = 2147483648", 16), (768, 2048));
        let needs = fitted("", "shards = 8", machine(64, 16)).unwrap().needs();
        assert_eq!((needs.cores, needs.processors, needs.memory_bytes), (8, 8, 12 << 30));
        assert!(needs.files_min > 8 * 64, "each WAL has up to 64 segments: {needs:?}");
    }

    #[test]
    fn the_connection_limit_follows_memory_unless_it_is_set() {
        let limit = |settings, gib| {
            fitted(settings, "shards = 8", machine(8, gib)).unwrap().node.client_connections_max
        };
        assert_eq!([1, 8, 80].map(|gib| limit("", gib)), [1024, 4096, 40_960].map(Some));
        assert_eq!(limit("node.client_connections_max = 7", 80), Some(7));
    }

    #[test]
    fn an_unusable_memory_size_is_rejected() {
        for (value, reason) in [
            ("0", "node.memory_bytes: must be at least 134217728"),
            ("1073741824\nstorage.page_cache_bytes = 1073741824", "must be at least 2181038080"),
            ("-1", "expected a positive integer or \"auto\""),
            ("'4G'", "expected a positive integer or \"auto\""),
        ] {
            let error =
                fitted(&format!("node.memory_bytes = {value}"), "shards = 2", machine(2, 8)).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn nodes_with_one_host_or_on_loopback_share_a_machine() {
        let mut config = fitted("", "", machine(2, 8)).unwrap();
        for (other, own, expected) in
            [("db1", "db2", (0, 1)), ("db1", "db1", (1, 2)), ("localhost", "127.0.0.2", (1, 2))]
        {
            (config.cluster.nodes[0].host, config.cluster.nodes[1].host) = (other.into(), own.into());
            assert_eq!(config.colocation(), expected);
        }
    }
}
