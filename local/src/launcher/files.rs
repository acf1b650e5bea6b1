//! The certificates and configuration files of a cluster with any addresses and settings, laid out like those of `dev`.
//!
//! Each file has only the required keys, which every release knows, and then the caller's `settings`: TOML documents
//! whose keys replace those of the documents before them.

use super::NodeEntry;
use crate::certificates;
use crate::error::LocalError;
use crate::layout::{
    self, CERTIFICATES, CLIENT_FILE, HOST, KEY_FILE, catalogue_size, node_file, tls_section,
};
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// Writes the files of one cluster. Changes to its fields apply to the files that are written afterwards.
pub struct ClusterFiles {
    pub directory: PathBuf,
    /// The members. The first ones hold the catalogue.
    pub nodes: Vec<NodeEntry>,
    /// Whether nodes must find the cluster, instead of bootstrapping it.
    pub is_formed: bool,
    pub id: String,
}

/// Nodes on free loopback ports, numbered from 1, in three zones in turn.
///
/// # Errors
/// If there are too few free ports.
pub fn loopback_nodes(count: u16, shards: u16) -> Result<Vec<NodeEntry>, LocalError> {
    let first = super::free_ports(layout::PORTS, count * shards)?.start;
    let node = |index: u16| NodeEntry {
        id: u32::from(index) + 1,
        zone: layout::zone(index % 3),
        host: HOST.to_string(),
        port: first + index * shards,
        shards,
    };
    Ok((0..count).map(node).collect())
}

impl ClusterFiles {
    /// Creates certificates for all roles and for nodes 1 to `node_id_max`, and an operator's `client.toml`.
    ///
    /// # Errors
    /// Here and below, if a file cannot be written, or the settings are not TOML.
    pub fn create(directory: &Path, nodes: Vec<NodeEntry>, node_id_max: u32) -> Result<Self, LocalError> {
        certificates::create(&directory.join(CERTIFICATES), node_id_max)?;
        let id = layout::new_cluster_id();
        let files = ClusterFiles { directory: directory.to_owned(), nodes, is_formed: false, id };
        files.client(CLIENT_FILE, "client")?;
        Ok(files)
    }

    /// Writes `node-ID/node.toml`. The node's data is in `node-ID/data`.
    pub fn node(&self, id: u32, settings: &[&str]) -> Result<PathBuf, LocalError> {
        let founders = if self.is_formed { 0 } else { catalogue_size(&self.nodes) };
        let founders: Vec<u32> = self.nodes[..founders].iter().map(|node| node.id).collect();
        let own = format!(
            "node = {{ id = {id}, data = 'data', pin = false }}\n\
             cluster = {{ id = '{}', catalogue_nodes = {founders:?}, form = {} }}\n{}",
            self.id,
            !self.is_formed,
            tls(&format!("../{CERTIFICATES}"), &certificates::node(id))
        );
        write(node_file(&self.directory, id), &[&own, &self.members()], settings)
    }

    /// Writes the file of a router. It accepts unsigned requests on a free loopback port.
    pub fn router(&self, file: &str, settings: &[&str]) -> Result<PathBuf, LocalError> {
        let own = format!(
            "http = {{ listen = '{HOST}:0', workers = 1 }}\nadmin.listen = '{HOST}:0'\nauthentication.mode = 'off'\n\
             cluster = {{ id = '{}', seeds = {:?} }}\n{}",
            self.id,
            self.seeds(),
            tls(CERTIFICATES, "router")
        );
        write(self.directory.join(file), &[&own], settings)
    }

    /// Writes the file of a metadata server that listens at this address.
    pub fn metadata(&self, file: &str, address: &str) -> Result<PathBuf, LocalError> {
        let own = format!("metadata = {{ listen = '{address}', pin = false }}\ncluster.id = '{}'", self.id);
        write(self.directory.join(file), &[&own, &self.members(), &tls(CERTIFICATES, "metadata")], &[])
    }

    /// Writes the file of a native client with the certificate of this name.
    pub fn client(&self, file: &str, identity: &str) -> Result<PathBuf, LocalError> {
        let own = format!("seeds = {:?}\ncluster = '{}'\nkey_file = '{KEY_FILE}'", self.seeds(), self.id);
        write(self.directory.join(file), &[&own, &tls(CERTIFICATES, identity)], &[])
    }

    fn seeds(&self) -> Vec<String> {
        self.nodes.iter().map(|node| format!("{}:{}", node.host, node.port)).collect()
    }

    fn members(&self) -> String {
        format!("cluster.nodes = {}", Value::try_from(&self.nodes).expect("nodes are TOML"))
    }
}

fn tls(directory: &str, identity: &str) -> String {
    format!("tls = {}", Value::try_from(tls_section(Path::new(directory), identity)).expect("paths are TOML"))
}

fn write(path: PathBuf, own: &[&str], settings: &[&str]) -> Result<PathBuf, LocalError> {
    let mut file = Table::new();
    for text in own.iter().chain(settings) {
        let table = text.parse::<Table>();
        let malformed = |error| LocalError::Malformed { path: path.clone(), reason: format!("{error}") };
        merge(&mut file, table.map_err(malformed)?);
    }
    layout::write(&path, &file.to_string())?;
    Ok(path)
}

fn merge(file: &mut Table, settings: Table) {
    for (key, value) in settings {
        match (file.get_mut(&key), value) {
            (Some(Value::Table(section)), Value::Table(keys)) => merge(section, keys),
            (_, value) => drop(file.insert(key, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::ClientConfig;
    use evenkeel_node::NodeConfig;
    use evenkeel_router::config::RouterConfig;

    #[test]
    fn settings_are_merged_into_files_that_the_servers_read() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = ClusterFiles::create(directory.path(), loopback_nodes(4, 2).unwrap(), 4).unwrap();
        let read = |file: Result<PathBuf, _>| layout::read_toml::<NodeConfig>(&file.unwrap()).unwrap();
        let first = read(files.node(1, &["node.replaces = 7", "[node]\npin = true"]));
        assert_eq!((first.node.id, first.node.replaces, first.node.pin), (1, Some(7), true));
        assert_eq!((first.cluster.form, first.cluster.catalogue_nodes), (true, vec![1, 2, 3]));
        let [one, _, _, four] = &first.cluster.nodes[..] else { panic!("there are four nodes") };
        assert_eq!((&four.zone, four.port), (&one.zone, one.port + 6));

        files.is_formed = true;
        let joining = read(files.node(4, &[]));
        assert!(!joining.cluster.form && joining.cluster.catalogue_nodes.is_empty());

        let router = files.router("router.toml", &["http.workers = 2"]).unwrap();
        assert_eq!(layout::read_toml::<RouterConfig>(&router).unwrap().http.workers, 2);
        ClientConfig::from_file(&directory.path().join(CLIENT_FILE)).unwrap();
        assert!(files.node(1, &["[node"]).unwrap_err().to_string().contains("node.toml: "));
    }
}
