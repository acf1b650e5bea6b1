//! The files of a local cluster: its creation settings and each process's configuration.

use crate::certificates::{self, IdentityFiles};
use crate::client_keys::CLIENT_KEYS;
use crate::encryption::{self, ROOT_KEY_FILE};
use crate::error::LocalError;
use crate::ports::free_ports;
use crate::routers::{self, Addresses};
use crate::{LocalConfig, metadata};
use evenkeel_client_core::{ClientFile, TlsFiles};
use evenkeel_driver::{Requirements, create_dir, write_file};
use evenkeel_keys::EncryptionSection;
use evenkeel_model::catalogue::zones::CATALOGUE_REPLICAS;
use evenkeel_node::NodeConfig;
use evenkeel_node::config::{
    AdmissionSection, ArchiveMode, ArchiveSection, ClusterSection, LocalMemory, LogFormat, NodeEntry,
    NodeSection, StorageSection, TlsSection, replace_after_default,
};
use evenkeel_process::documented;
use evenkeel_process::keys::Section;
use evenkeel_process::system::random;
use evenkeel_router::config::{self as router, AdminSection, HttpSection, RouterConfig};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

pub const SETTINGS_FILE: &str = "local.toml";
/// The file that remains if writing it is interrupted.
const SETTINGS_TEMP_FILE: &str = "local.tmp";
/// Locked for as long as the cluster runs.
const LOCK_FILE: &str = "lock";
pub const CLIENT_FILE: &str = "client.toml";
pub const CERTIFICATES: &str = "certs";
pub const KEY_FILE: &str = "users.key";
const NODES_DEFAULT: u16 = 3;
const CORES_PER_NODE_DEFAULT: u16 = 1;
/// Zones are named by letters.
const NODES_MAX: u16 = 9;
const CORES_PER_NODE_MAX: u16 = 16;
const METADATA_SERVERS_MAX: u16 = 9;
/// The range of automatically chosen ports, below the kernel's ephemeral ports.
pub const PORTS: std::ops::Range<u16> = 10_000..30_000;
pub const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Segments small enough that a fresh cluster is ready within a second.
const WAL_SEGMENT_BYTES: u64 = 8 << 20;
/// WAL space per shard.
const WAL_BYTES_MAX: u64 = 512 << 20;
/// Replicas of partition 0, given enough zones.
const ARCHIVE: &str = "archive";
/// The directory with the buckets of exports and imports.
const BUCKETS: &str = "buckets";
/// Maximum delay before writes are archived. Short, to suit tutorials.
const ARCHIVE_DELAY_SECONDS: u32 = 5;

/// The settings a directory was created with.
#[derive(Clone, Debug, Serialize, Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub struct StoredSettings {
    pub cluster: String,
    pub nodes: u16,
    /// `None` for one zone per node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zones: Option<u16>,
    /// The names of the zones, if they are regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    regions: Vec<String>,
    pub cores_per_node: u16,
    /// Whether all nodes have been ready once; the cluster is then never bootstrapped again.
    #[serde(default)]
    pub formed: bool,
    /// Where the root key is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionSection>,
}

impl StoredSettings {
    pub fn zone_count(&self) -> u16 {
        self.zones.unwrap_or(self.nodes).min(self.nodes)
    }

    fn zone_of(&self, index: u16) -> String {
        let index = index % self.zone_count();
        self.regions.get(usize::from(index)).cloned().unwrap_or_else(|| zone(index))
    }
}

impl LocalConfig {
    /// The shares of `memory_mib`.
    pub(crate) fn memory(&self) -> LocalMemory {
        let nodes = self.nodes.unwrap_or(NODES_DEFAULT);
        let shards = self.cores_per_node.unwrap_or(CORES_PER_NODE_DEFAULT);
        LocalMemory::divide(u64::from(self.memory_mib) << 20, nodes.into(), shards.into())
    }

    /// The address on which nodes and metadata servers listen, unless that is loopback. They advertise loopback either
    /// way, which also holds on a container's host if it publishes the same ports.
    pub(crate) fn exposed_address(&self) -> Option<IpAddr> {
        (self.node_port.is_some() && self.http.ip().is_unspecified()).then_some(Ipv4Addr::UNSPECIFIED.into())
    }

    /// The cluster's resource requirements, unless its directory was created with non-default counts.
    pub fn needs(&self) -> Requirements {
        let nodes = self.nodes.unwrap_or(NODES_DEFAULT);
        let cores = usize::from(nodes) * usize::from(self.cores_per_node.unwrap_or(CORES_PER_NODE_DEFAULT))
            + usize::from(self.metadata_servers);
        Requirements {
            memory_bytes: u64::from(self.memory_mib) << 20,
            memory_settings: "--memory-mib",
            backend: self.io_backend,
            ..Requirements::for_cores(cores, WAL_BYTES_MAX / WAL_SEGMENT_BYTES)
        }
    }
}

pub fn check_flags(config: &LocalConfig) -> Result<(), LocalError> {
    let flags = [
        ("--nodes", config.nodes, NODES_MAX),
        ("--zones", config.zones, NODES_MAX),
        ("--cores-per-node", config.cores_per_node, CORES_PER_NODE_MAX),
        // Zero is allowed.
        ("--metadata-servers", Some(config.metadata_servers.max(1)), METADATA_SERVERS_MAX),
    ];
    for (flag, value, max) in flags {
        if let Some(value) = value.filter(|value| !(1..=max).contains(value)) {
            return Err(LocalError::Flag { flag, value, max });
        }
    }
    Ok(())
}

pub fn zone(index: u16) -> String {
    char::from(b'a' + index as u8).to_string()
}

/// Rejects a router zone that has no node.
pub fn check_zone(given: Option<&str>, zones: u16) -> Result<(), LocalError> {
    match given {
        Some(given) if !(0..zones).any(|index| zone(index) == given) => {
            Err(LocalError::Zone { zone: given.to_owned(), last: zone(zones - 1) })
        }
        _ => Ok(()),
    }
}

/// Creates the directory. Rejects one that holds unrelated files, without writing to it.
pub fn reject_foreign(data: &Path) -> Result<(), LocalError> {
    let unusable = |source| LocalError::Directory { data: data.to_owned(), source };
    create_dir(data).map_err(unusable)?;
    if data.join(SETTINGS_FILE).exists() {
        return Ok(());
    }
    // Files that a crash may leave before the file with the directory's settings is written, and the key file of a
    // cluster that is to be restored here.
    let ours = [LOCK_FILE, CERTIFICATES, SETTINGS_TEMP_FILE, KEY_FILE, ROOT_KEY_FILE, crate::LOST_AND_FOUND];
    let is_foreign = |entry: fs::DirEntry| {
        // Git and file managers leave hidden files, such as `.gitkeep`, in a directory that its owner calls empty.
        let is_marker = entry.file_name().as_encoded_bytes().starts_with(b".") && entry.path().is_file();
        !is_marker && !ours.iter().any(|ours| entry.file_name() == *ours)
    };
    if fs::read_dir(data).map_err(unusable)?.flatten().any(is_foreign) {
        return Err(LocalError::Foreign { data: data.to_owned() });
    }
    Ok(())
}

/// Locks the directory against other processes, before anything in it is modified.
pub fn lock(data: &Path) -> Result<fs::File, LocalError> {
    let path = data.join(LOCK_FILE);
    let file = fs::File::create(&path).map_err(file_error(&path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(LocalError::InUse { data: data.to_owned() }),
        Err(fs::TryLockError::Error(source)) => Err(LocalError::File { path, source }),
    }
}

/// Creates the directory, or checks the configuration against its creation settings.
pub fn prepare(config: &LocalConfig) -> Result<StoredSettings, LocalError> {
    let certs = config.data.join(CERTIFICATES);
    if !certificates::exist(&certs, config.metadata_servers > 0) {
        certificates::create(&certs, certificates::NODES)?;
    }
    let file = config.data.join(SETTINGS_FILE);
    if !file.exists() {
        return create(config);
    }
    let mut saved: StoredSettings = read_toml(&file)?;
    if saved.regions != config.regions() {
        let flags = if saved.regions.is_empty() {
            "without --stretched".to_owned()
        } else {
            format!("with --regions {} --stretched", saved.regions.join(","))
        };
        return Err(LocalError::Regions { data: config.data.clone(), flags });
    }
    for (flag, given, saved) in [
        ("--nodes", config.nodes, saved.nodes),
        ("--zones", config.zones, saved.zones.unwrap_or(saved.nodes)),
        ("--cores-per-node", config.cores_per_node, saved.cores_per_node),
    ] {
        if let Some(given) = given.filter(|given| *given != saved) {
            return Err(LocalError::Conflict { data: config.data.clone(), flag, saved, given });
        }
    }
    let encryption = encryption::reopen(config, &saved)?;
    if encryption != saved.encryption {
        saved.encryption = encryption;
        write_toml(&file, &saved)?;
    }
    Ok(saved)
}

fn create(config: &LocalConfig) -> Result<StoredSettings, LocalError> {
    let saved = StoredSettings {
        cluster: new_cluster_id(),
        nodes: config.nodes.unwrap_or(NODES_DEFAULT),
        zones: config.zones,
        regions: config.regions().to_vec(),
        cores_per_node: config.cores_per_node.unwrap_or(CORES_PER_NODE_DEFAULT),
        formed: false,
        encryption: encryption::create(config)?,
    };
    write_toml(&config.data.join(SETTINGS_FILE), &saved)?;
    Ok(saved)
}

pub fn new_cluster_id() -> String {
    format!("{:016x}{:016x}", random(), random())
}

/// Records that all nodes are ready, and disables bootstrap in their configurations.
pub fn formed(
    config: &LocalConfig,
    saved: &mut StoredSettings,
    entries: &[NodeEntry],
    storage: &StorageSection,
) -> Result<(), LocalError> {
    if !saved.formed {
        saved.formed = true;
        write_toml(&config.data.join(SETTINGS_FILE), saved)?;
        write_nodes(config, saved, entries, storage)?;
    }
    Ok(())
}

/// The nodes at the requested ports, or else at their previous ones if possible.
pub fn preferred_entries(
    config: &LocalConfig,
    saved: &StoredSettings,
) -> Result<Option<Vec<NodeEntry>>, LocalError> {
    let Some(first) = config.node_port else { return Ok(old_entries(config, saved)) };
    let count = saved.nodes * saved.cores_per_node + config.metadata_servers;
    let max = u16::MAX - count;
    if !(1..=max).contains(&first) {
        return Err(LocalError::Flag { flag: "--node-port", value: first, max });
    }
    for port in first..first + count {
        let address = (config.exposed_address().unwrap_or(HOST), port);
        UdpSocket::bind(address).map_err(|source| LocalError::NodePort { port, source })?;
    }
    Ok(Some(entries_from(saved, first)))
}

/// The nodes' previous addresses, if those ports and the metadata server ports after them are free.
fn old_entries(config: &LocalConfig, saved: &StoredSettings) -> Option<Vec<NodeEntry>> {
    let old: NodeConfig = read_toml(&node_file(&config.data, 1)).ok()?;
    let nodes = old.cluster.nodes;
    let is_free = |node: &NodeEntry| {
        node.port
            .checked_add(node.shards)
            .is_some_and(|end| (node.port..end).all(|port| UdpSocket::bind((HOST, port)).is_ok()))
    };
    let are_free = nodes.iter().all(is_free) && metadata::ports_free(config.metadata_servers, &nodes);
    (nodes.len() == usize::from(saved.nodes) && are_free).then_some(nodes)
}

/// Chooses free ports for the nodes, followed by free ports for the metadata servers.
pub fn choose_entries(saved: &StoredSettings, metadata_servers: u16) -> Result<Vec<NodeEntry>, LocalError> {
    let ports = saved.nodes * saved.cores_per_node + metadata_servers;
    Ok(entries_from(saved, free_ports(PORTS, ports)?.start))
}

fn entries_from(saved: &StoredSettings, base: u16) -> Vec<NodeEntry> {
    let entry = |index: u16| NodeEntry {
        id: u32::from(index) + 1,
        zone: saved.zone_of(index),
        host: HOST.to_string(),
        port: base + index * saved.cores_per_node,
        shards: saved.cores_per_node,
    };
    (0..saved.nodes).map(entry).collect()
}

pub fn node_file(data: &Path, id: u32) -> PathBuf {
    data.join(format!("node-{id}")).join("node.toml")
}

pub fn write_nodes(
    config: &LocalConfig,
    saved: &StoredSettings,
    entries: &[NodeEntry],
    storage: &StorageSection,
) -> Result<(), LocalError> {
    let metadata = metadata::addresses(config.metadata_servers, entries);
    entries.iter().try_for_each(|entry| {
        let mut node = node_config(config, saved, entries, entry.id, storage);
        node.cluster.metadata = metadata.iter().map(SocketAddr::to_string).collect();
        node.admission.throttle = config.throttle;
        node.node.listen = config.address_of(&entry.zone).or(config.exposed_address());
        if let Some(units) = config.partition_units {
            node.admission.partition_units = units;
        }
        write_documented(&node_file(&config.data, entry.id), evenkeel_node::KEYS, &node)
    })
}

/// How many nodes hold the catalogue: the first ones. No two of them are in one zone.
pub fn catalogue_size(entries: &[NodeEntry]) -> usize {
    let zones: HashSet<&str> = entries.iter().map(|entry| entry.zone.as_str()).collect();
    if zones.len() < CATALOGUE_REPLICAS { 1 } else { CATALOGUE_REPLICAS }
}

fn node_config(
    config: &LocalConfig,
    saved: &StoredSettings,
    entries: &[NodeEntry],
    id: u32,
    storage: &StorageSection,
) -> NodeConfig {
    let copies = catalogue_size(entries);
    NodeConfig {
        commit: None,
        exceeded_shards: None,
        log: LogFormat::Text,
        log_level: None,
        node: NodeSection {
            id,
            name: None,
            zone: None,
            advertise: None,
            shards: None,
            data: "data".into(),
            listen: None,
            pin: false,
            memory_bytes: None,
            client_connections_max: None,
            io_backend: config.written_backend(),
            busy_poll_microseconds: Some(config.busy_poll_microseconds).filter(|&time| time > 0),
            stall_threshold_microseconds: None,
            lease: Default::default(),
            // One machine and directory hold all of the cluster.
            allow_key_on_data_disk: saved.encryption.is_some().then_some(true),
            replaces: None,
        },
        cluster: ClusterSection {
            id: saved.cluster.clone(),
            catalogue_nodes: entries[..copies].iter().map(|entry| entry.id).collect(),
            form: !saved.formed,
            // All nodes are on one machine, so no number of zones would survive its loss.
            single_replica: !saved.formed && copies < entries.len().min(CATALOGUE_REPLICAS),
            replace_after_seconds: config.replace_after_seconds.unwrap_or_else(replace_after_default),
            remove_after_seconds: None,
            metadata: Vec::new(),
            seeds: Vec::new(),
            nodes: entries.to_vec(),
        },
        tls: tls_section(Path::new("../certs"), &certificates::node(id)),
        storage: storage.clone(),
        // Most tutorials create tables with a few units per second.
        admission: AdmissionSection { throttle: false, ..AdmissionSection::default() },
        regions: None,
        archive: config.archives.then(|| ArchiveSection {
            when: ArchiveMode::Asked,
            interval_seconds: ARCHIVE_DELAY_SECONDS,
            ..ArchiveSection::new(directory_url(&config.data.join(ARCHIVE)))
        }),
        encryption: saved.encryption.as_ref().map(|section| encryption::located(section, Path::new(".."))),
        admin: None,
    }
}

fn directory_url(path: &Path) -> String {
    // Only an empty path has no absolute one.
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    format!("file://{}", path.display())
}

/// The budgets of each shard.
pub fn storage_section(config: &LocalConfig) -> Result<StorageSection, LocalError> {
    let memory = config.memory();
    let (mib, min_mib) = (config.memory_mib, memory.total_bytes_min >> 20);
    if u64::from(mib) < min_mib {
        return Err(LocalError::Memory { mib, min_mib });
    }
    Ok(StorageSection {
        wal_segment_bytes: WAL_SEGMENT_BYTES,
        wal_bytes_max: WAL_BYTES_MAX,
        memtable_bytes_max: memory.memtable_bytes,
        page_cache_bytes: memory.cache_bytes,
        ..StorageSection::default()
    })
}

/// The identity of a role, or of a node by [`certificates::node`].
pub fn tls_section(directory: &Path, role: &str) -> TlsSection {
    let IdentityFiles { ca, certificate, key } = certificates::files(directory, role);
    TlsSection { ca, certificate, key }
}

/// Any shard can serve as a seed. One per node is listed, in case a node is down.
fn seeds(entries: &[NodeEntry]) -> Vec<String> {
    entries.iter().map(|entry| SocketAddr::new(HOST, entry.port).to_string()).collect()
}

/// The configuration file of a router; the first one has number 1.
pub fn router_file(data: &Path, number: u16) -> PathBuf {
    data.join(format!("{}.toml", routers::name(number)))
}

/// Writes the configurations of native clients and of the routers at these addresses. Returns the router files.
pub fn write_clients(
    config: &LocalConfig,
    saved: &StoredSettings,
    entries: &[NodeEntry],
    routers: &[Addresses],
) -> Result<Vec<PathBuf>, LocalError> {
    let IdentityFiles { ca, certificate, key } = certificates::files(Path::new(CERTIFICATES), "admin");
    let client = ClientFile {
        seeds: seeds(entries),
        cluster: Some(saved.cluster.clone()),
        key_file: Some(KEY_FILE.into()),
        report_as: None,
        tls: TlsFiles { ca, certificate, key },
    };
    write_documented(&config.data.join(CLIENT_FILE), CLIENT_KEYS, &client)?;
    let write_router =
        |(number, &Addresses { http, admin }): (u16, &Addresses)| -> Result<PathBuf, LocalError> {
            let file = router_file(&config.data, number);
            let mut router = router_config(&LocalConfig { http, admin, ..config.clone() }, saved, entries);
            router.admission.throttle = config.throttle;
            if let Some(region) = config.regions().get(usize::from(number) - 1) {
                (router.http.region, router.cluster.zone) = (region.clone(), Some(region.clone()));
                router.cluster.source_address = config.address_of(region);
            }
            write_documented(&file, evenkeel_router::KEYS, &router)?;
            Ok(file)
        };
    (1..).zip(routers).map(write_router).collect()
}

fn router_config(config: &LocalConfig, saved: &StoredSettings, entries: &[NodeEntry]) -> RouterConfig {
    RouterConfig {
        commit: None,
        available_memory_bytes: None,
        available_connections: None,
        injector: None,
        log: LogFormat::Text,
        log_level: None,
        http: HttpSection {
            listen: config.http,
            region: config.region.clone(),
            // Nodes and their clients share the same CPUs.
            workers: router::workers_default().div_ceil(2),
            connections_max: router::connections_default(),
            idle_timeout_seconds: None,
            shutdown_delay_seconds: None,
            memory_bytes: None,
            response_bytes_max: config.memory().router_bytes as usize,
            accept_without_effect: config.accept_without_effect,
            trace_every: 0,
            slow_request_milliseconds: None,
            allowed_origins: config.allowed_origins.clone(),
            trusted_proxies: config.trusted_proxies.clone(),
            allow_plain_http: None,
            tls: None,
        },
        // Tutorials create tables with 1 to 5 units.
        admission: router::AdmissionSection { throttle: false },
        admin: AdminSection { token_file: None, allow_plain_http: None, listen: config.admin, tls: None },
        cluster: router::ClusterSection {
            id: saved.cluster.clone(),
            seeds: seeds(entries),
            zone: config.zone.clone(),
            source_address: None,
            cached_routes: router::routes_default(),
            consistent_index_reads: None,
        },
        archive: config.archives.then(|| router::ArchiveSection {
            url: directory_url(&config.data.join(ARCHIVE)),
            options: Vec::new(),
            instance_credentials: false,
            buckets: Some(format!("{}/{{bucket}}", directory_url(&config.data.join(BUCKETS)))),
        }),
        encryption: saved.encryption.clone(),
        authentication: router::AuthenticationSection {
            issuers: Vec::new(),
            mode: config.authentication,
            key_file: Some(KEY_FILE.into()),
        },
        tls: tls_section(Path::new(CERTIFICATES), "router"),
    }
}

pub fn read_toml<T: for<'a> Deserialize<'a>>(path: &Path) -> Result<T, LocalError> {
    let text = fs::read_to_string(path).map_err(file_error(path))?;
    evenkeel_model::former_keys::from_toml(&text)
        .map_err(|error| LocalError::Malformed { path: path.to_owned(), reason: error.to_string() })
}

fn write_toml<T: Serialize>(path: &Path, value: &T) -> Result<(), LocalError> {
    let text = toml::to_string(value)
        .map_err(|error| LocalError::Malformed { path: path.to_owned(), reason: error.to_string() })?;
    write(path, &text)
}

/// Writes a configuration in which each key is explained.
pub fn write_documented(path: &Path, keys: &[Section], value: &impl Serialize) -> Result<(), LocalError> {
    let text = documented(keys, value)
        .map_err(|error| LocalError::Malformed { path: path.to_owned(), reason: error.to_string() })?;
    write(path, &text)
}

/// Replaces a file atomically and durably. Skips the write if the content is unchanged, because the disk may be full.
pub fn write(path: &Path, text: &str) -> Result<(), LocalError> {
    if fs::read_to_string(path).is_ok_and(|present| present == text) {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_dir(parent).map_err(file_error(parent))?;
    }
    write_file(path, text.as_bytes()).map_err(file_error(path))
}

pub fn file_error(path: &Path) -> impl FnOnce(std::io::Error) -> LocalError {
    let path = path.to_owned();
    move |source| LocalError::File { path, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_spread_over_the_zones_or_have_one_each() {
        let zones = |nodes, zones| {
            let saved = StoredSettings { nodes, zones, cores_per_node: 1, ..StoredSettings::default() };
            (0..nodes).map(|index| saved.zone_of(index)).collect::<String>()
        };
        assert_eq!(zones(6, Some(3)), "abcabc");
        assert_eq!(zones(4, None), "abcd");
        assert_eq!(zones(2, Some(3)), "ab");
    }

    #[test]
    fn nodes_keep_the_addresses_in_the_file_of_an_earlier_release() {
        let directory = tempfile::tempdir().unwrap();
        let config = LocalConfig::measured(directory.path().to_owned());
        let saved = StoredSettings { nodes: 1, cores_per_node: 1, ..StoredSettings::default() };
        write_nodes(&config, &saved, &entries_from(&saved, 0), &StorageSection::default()).unwrap();
        let file = node_file(&config.data, 1);
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.contains("\nmemtable_bytes_max ="), "{text}");
        fs::write(&file, text.replace("\nmemtable_bytes_max", "\ntable_bytes_max")).unwrap();
        // Port 0 is always free.
        assert_eq!(old_entries(&config, &saved).unwrap()[0].port, 0);
    }

    #[test]
    fn memtables_and_caches_leave_memory_for_overhead() {
        let storage_mib = |memory_mib| {
            let storage =
                storage_section(&LocalConfig { memory_mib, ..LocalConfig::measured(PathBuf::new()) }).ok()?;
            Some((3 * (storage.memtable_bytes_max + storage.page_cache_bytes)) >> 20)
        };
        assert_eq!(
            [95, 96, 384, 768, 1536].map(storage_mib),
            [None, Some(96), Some(96), Some(247), Some(855)]
        );
    }

    #[test]
    fn no_two_nodes_of_one_zone_hold_the_catalogue() {
        let copies = |nodes, zones| {
            let saved = StoredSettings { nodes, zones, cores_per_node: 1, ..StoredSettings::default() };
            catalogue_size(&choose_entries(&saved, 0).unwrap())
        };
        assert_eq!((copies(4, Some(2)), copies(2, None)), (1, 1));
        assert_eq!((copies(6, Some(3)), copies(4, None)), (3, 3));
    }

    #[test]
    fn the_router_is_in_a_zone_of_the_nodes_or_in_none() {
        for zone in [None, Some("a"), Some("c")] {
            assert!(check_zone(zone, 3).is_ok(), "{zone:?}");
        }
        for zone in ["d", "A", "", "ab"] {
            let error = check_zone(Some(zone), 3).unwrap_err().to_string();
            assert_eq!(error, format!("--zone {zone}: the zones of this cluster are a to c"));
        }
    }
}
