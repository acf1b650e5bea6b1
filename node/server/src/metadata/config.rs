//! The configuration of a metadata server: a TOML file. [`KEYS`] says what its keys mean.

use super::KEYS;
use crate::config::{NodeEntry, check_nodes};
use evenkeel_driver::{IoBackend, Requirements};
use evenkeel_model::ClusterId;
use evenkeel_process::config::{cluster_id, fault, listen_address};
use evenkeel_process::{AdminSection, Changes, ConfigError, LogFormat, LogLevel, Overrides, TlsSection};
use evenkeel_wire::message::NodeAddress;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

/// The default listen port.
const PORT: u16 = 7100;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MetadataConfig {
    #[serde(default)]
    pub log: LogFormat,
    pub log_level: Option<LogLevel>,
    #[serde(default)]
    pub metadata: MetadataSection,
    pub cluster: ClusterSection,
    /// Its identity.
    pub tls: TlsSection,
    /// The optional admin endpoint, served by the host process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<AdminSection>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MetadataSection {
    #[serde(deserialize_with = "listen_address")]
    pub listen: SocketAddr,
    /// Whether its thread is pinned to its own CPU.
    pub pin: bool,
    #[serde(skip_serializing_if = "IoBackend::is_default")]
    pub io_backend: IoBackend,
}

impl Default for MetadataSection {
    fn default() -> MetadataSection {
        MetadataSection {
            listen: (Ipv4Addr::UNSPECIFIED, PORT).into(),
            pin: true,
            io_backend: IoBackend::default(),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSection {
    /// 32 random hexadecimal digits, chosen at bootstrap.
    pub id: String,
    /// Seed nodes. One reachable node is enough.
    pub nodes: Vec<NodeEntry>,
}

impl MetadataConfig {
    /// Reads a file, makes its paths absolute by the file's directory, and checks it.
    pub fn load(path: &Path) -> Result<MetadataConfig, ConfigError> {
        MetadataConfig::load_with(path, &Overrides::default())
    }

    /// The same, with overrides applied.
    pub fn load_with(path: &Path, overrides: &Overrides) -> Result<MetadataConfig, ConfigError> {
        let (mut config, _): (MetadataConfig, _) = evenkeel_process::config::read(path, KEYS, overrides)?;
        let base = path.parent().unwrap_or(Path::new(""));
        config.tls.locate(base);
        if let Some(admin) = &mut config.admin {
            admin.locate(base);
        }
        config.check()?;
        Ok(config)
    }

    /// Checks every value.
    ///
    /// # Errors
    /// The first value found wrong.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.cluster_id()?;
        if self.cluster.nodes.is_empty() {
            let reason = "must list at least one node, which tells the server of all others";
            return Err(fault("cluster.nodes", reason));
        }
        check_nodes(&self.cluster.nodes)
    }

    pub fn needs(&self) -> Requirements {
        Requirements { processors: 1, backend: self.metadata.io_backend, ..Requirements::for_cores(1, 0) }
    }

    /// The changed values that need a restart. No key is reloadable.
    pub(super) fn apply_reload(&mut self, new: &MetadataConfig) -> Result<Changes, ConfigError> {
        let now = MetadataConfig { log_level: new.log_level, ..self.clone() };
        let changes = Changes::between(KEYS, self, &now, new)?;
        *self = now;
        Ok(changes)
    }

    pub(super) fn cluster_id(&self) -> Result<ClusterId, ConfigError> {
        cluster_id(&self.cluster.id)
    }

    /// The nodes' addresses in wire form.
    pub(super) fn addresses(&self) -> Vec<NodeAddress> {
        self.cluster.nodes.iter().map(NodeAddress::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        [cluster]
        id = "0123456789abcdef0123456789abcdef"
        nodes = [{ id = 1, zone = "a", host = "db1", port = 7101, shards = 2 }]
        [tls]
        ca = "ca.pem"
        certificate = "metadata.pem"
        key = "metadata.key"
    "#;

    fn load(text: &str) -> Result<MetadataConfig, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("metadata.toml");
        std::fs::write(&path, text).unwrap();
        MetadataConfig::load(&path).map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_needs_only_the_cluster_and_the_identity() {
        let config = load(GOOD).unwrap();
        assert!(config.tls.ca.is_absolute() && config.metadata.pin && config.admin.is_none());
        assert_eq!(config.metadata.listen.to_string(), "0.0.0.0:7100");
        assert_eq!(config.addresses()[0].port_base, 7101);
        let new = load(&format!("metadata = {{ listen = \"127.0.0.1:1\" }}\n{GOOD}")).unwrap();
        assert_eq!(new.metadata.listen, SocketAddr::from(([127, 0, 0, 1], 1)));
        let changes = config.clone().apply_reload(&new).unwrap();
        assert!(changes.taken.is_empty() && changes.waiting.contains(&"metadata.listen".to_owned()));
    }

    #[test]
    fn each_wrong_value_is_named() {
        let cases = [
            ("0123456789abcdef0123456789abcdef", "xyz", "cluster.id: must be 32 hexadecimal digits"),
            ("shards = 2", "shards = 0", "cluster.nodes[0].shards"),
            (
                "[{ id = 1, zone = \"a\", host = \"db1\", port = 7101, shards = 2 }]",
                "[]",
                "at least one node",
            ),
            ("[tls]", "[metadata]\nlisten = \"7100\"\n[tls]", "it must be HOST:PORT"),
            ("[tls]", "[tls]\ncolour = 1", "unknown field `colour`"),
        ];
        for (from, to, named) in cases {
            assert!(GOOD.contains(from), "{from}");
            let error = load(&GOOD.replacen(from, to, 1)).unwrap_err();
            assert!(error.contains(named), "{to}: {error}");
        }
    }
}
