//! `evenkeel init`: generates a directory of files per machine, and prints the deployment steps.
//!
//! ```text
//! DIR/cluster.toml       what the cluster is made of; `init --add` reads it
//! DIR/machines.toml      how commands run on its machines, for `evenkeel rollout` and `evenkeel gameday`
//! DIR/departed.toml      the certificates of machines that have left
//! DIR/ca.pem, ca.key     the authority, as `evenkeel certs --dir DIR` uses it
//! DIR/HOST/              all files of a machine: node.toml, router.toml, canary.toml, metadata.toml, certificates and keys
//! DIR/operator/          client.toml, with which `evenkeel status` and other commands reach the cluster
//! DIR/operator/prometheus/   with --prometheus: its configuration, CA, token and alert rules
//! ```

mod canaries;
mod cluster;
mod departures;
mod encryption;
mod prometheus;
mod references;
mod settings;
mod single_replica;
mod steps;

pub use departures::{keep_router, lacks_key_file, stays_without, unlist};

use crate::certs::machines::{Machines, sync_if_reachable};
use crate::encryption::RootKeyOptions;
use crate::error::{CommandError, failure};
use crate::output::{eprint, print};
use clap::{ArgGroup, Args};
use cluster::{Cluster, Machine};
use evenkeel_authentication::SealingKey;
use evenkeel_local::bundles::{BundleError, Bundles};
use evenkeel_local::ca::{self, CA_DAYS, CERTIFICATE_DAYS, Owner, Validity};
use evenkeel_local::{CLIENT_KEYS, new_cluster_id};
use evenkeel_model::NodeId;
use evenkeel_model::toml_file;
use evenkeel_node::metadata;
use evenkeel_process::config::is_host;
use evenkeel_process::documented;
use evenkeel_process::keys::Section;
use serde_json::Value;
use settings::{ArchiveArguments, Settings};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The cluster's topology file.
const CLUSTER_FILE: &str = "cluster.toml";
const OPERATOR: &str = "operator";
/// The key that encrypts users' secrets.
const KEY_FILE: &str = "users.key";
/// The error for a reserved host name.
const RESERVED_NAME: &str = "names ending in .evenkeel are reserved for cluster roles";

#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("additions").multiple(true).args(["machines", "routers", "metadata", "canaries"])))]
pub struct InitArguments {
    /// Host names or IP addresses of the machines that each run a node and a router.
    ///
    /// Append the availability zone, as in db1=a. By default each machine is its own zone.
    #[arg(value_name = "HOST[=ZONE]", value_parser = parse_host)]
    #[arg(required_unless_present = "add")]
    machines: Vec<(String, String)>,
    /// A dedicated router machine; may be repeated. Node machines then run no router.
    #[arg(long = "router", value_name = "HOST[=ZONE]", value_parser = parse_host)]
    routers: Vec<(String, String)>,
    /// A machine that runs a metadata server, alone or with other services; may be repeated.
    ///
    /// Metadata servers answer route lookups from routers and clients. By default the nodes do this.
    #[arg(long, value_name = "HOST[=ZONE]", value_parser = parse_host)]
    metadata: Vec<(String, String)>,
    /// Additional host name for the routers' certificates, such as a load balancer's; may be repeated.
    #[arg(long = "http-name", value_name = "NAME", conflicts_with = "add", value_parser = parse_http_name)]
    http_names: Vec<String>,
    /// The directory to write to.
    #[arg(long = "dir", value_name = "DIR", default_value = "./evenkeel-cluster")]
    directory: PathBuf,
    /// Add the machines to the existing cluster in the directory. They inherit the settings in its files.
    #[arg(long, requires = "additions")]
    add: bool,
    /// Accept several nodes in fewer than three zones. Each item then has one replica, and is lost with its machine.
    #[arg(long, conflicts_with = "canaries")]
    single_replica: bool,
    /// Id of the node that lost its disk; the new node takes over its replicas.
    ///
    /// The certificates of the lost node's machine are then revoked, unless it stays: name it with --router or --metadata.
    #[arg(long, value_name = "ID", requires = "add")]
    replaces: Option<u32>,
    /// Add the files that earlier versions did not generate: a canary configuration per router, and the machine list.
    #[arg(long, requires = "add", conflicts_with_all = ["machines", "routers", "metadata", "replaces"])]
    canaries: bool,
    /// Shards per node. Default: one per physical core of the node's machine, counted at its first start.
    ///
    /// With --add, a number given for the replaced or newest node is inherited.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    cores_per_node: Option<u16>,
    /// Data directory on the nodes' machines. Repeat for several drives.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/evenkeel", conflicts_with = "add")]
    data: Vec<PathBuf>,
    /// Serve the admin endpoints over HTTPS, with certificates from the cluster's CA.
    #[arg(long, conflicts_with = "add")]
    admin_tls: bool,
    /// Let Prometheus scrape the cluster: serve the admin endpoints on all addresses, with HTTPS and a generated token.
    ///
    /// Prometheus' configuration, the CA, the token and the alert rules are written to DIR/operator/prometheus.
    #[arg(long, conflicts_with = "add")]
    prometheus: bool,
    #[command(flatten)]
    archive: ArchiveArguments,
    /// Encrypt the nodes' data and the archive at rest.
    ///
    /// The root key is generated as DIR/operator/root.key, unless --root-key or --vault-address gives one. Machines with
    /// one disk need Vault, because a new node does not start with the key file on a data disk. With --add, this starts the
    /// conversion of an existing cluster: see docs/encryption.md.
    #[arg(long, conflicts_with = "canaries")]
    encrypt: bool,
    /// Let nodes keep the root key file on a disk with their data. That disk is then readable if it is stolen.
    #[arg(long, conflicts_with = "canaries")]
    allow_key_on_data_disk: bool,
    #[command(flatten)]
    root_key: RootKeyOptions,
}

fn parse_host(text: &str) -> Result<(String, String), &'static str> {
    let (host, zone) = text.split_once('=').unwrap_or((text, text));
    match host {
        OPERATOR => Err("this name is reserved for the operator's directory"),
        _ if ca::is_role(host) => Err(RESERVED_NAME),
        // The host must be valid both as an address and in a certificate.
        _ if !is_host(host) || !ca::is_host(host) => {
            Err("expected a host name or IP address, without a port or trailing dot")
        }
        _ if zone.is_empty() => Err("the zone is empty"),
        _ => Ok((host.to_owned(), zone.to_owned())),
    }
}

fn parse_http_name(text: &str) -> Result<String, &'static str> {
    match text {
        _ if ca::is_role(text) => Err(RESERVED_NAME),
        _ if !ca::is_host(text) => Err("expected a host name or IP address, without a scheme or port"),
        _ => Ok(text.to_owned()),
    }
}

pub fn run(arguments: &InitArguments) -> Result<(), CommandError> {
    if !arguments.add {
        return generate(arguments, &[]);
    }
    let Some(removed) = sync_if_reachable(&arguments.directory) else {
        eprint("the cluster does not respond, so nodes that it has removed are treated as members");
        return generate(arguments, &[]);
    };
    generate(arguments, &removed)?;
    sync_if_reachable(&arguments.directory);
    Ok(())
}

/// Writes the files. They omit the `removed` nodes, for which every new process would otherwise wait.
fn generate(arguments: &InitArguments, removed: &[NodeId]) -> Result<(), CommandError> {
    let (directory, file) = (arguments.directory.as_path(), arguments.directory.join(CLUSTER_FILE));
    let before = if arguments.add {
        read(&file)?
    } else if file.exists() {
        return Err(failure!(
            "{} already holds a cluster; add machines to it with --add, or choose another directory",
            directory.display()
        ));
    } else {
        Cluster::new(new_cluster_id(), arguments.data.iter().cloned().collect(), arguments.http_names.clone())
    };
    before.data.check()?;
    let mut list = canaries::List::read(directory)?;
    let mut settings = if arguments.add {
        // A node that is only now being replaced still counts: it may be the only one.
        let mut current = before.clone();
        current.forget_nodes(removed, &[]);
        Settings::inherit(directory, &current)?
    } else {
        Settings::new(&arguments.archive, &before.id)?.with_admin_tls(arguments.admin_tls)
    };
    if arguments.prometheus || arguments.add && prometheus::is_set_up(directory) {
        settings.open_admin_ports(directory);
    }
    if arguments.canaries {
        let hosts = canaries::missing(directory, &before);
        hosts.iter().try_for_each(|host| canaries::write_file(directory, &before, &settings, host))?;
        list.write(directory, &before, &hosts)?;
        return Ok(print(&steps::canaries(&hosts, directory))?);
    }
    let cluster = extended(&before, arguments, removed)?;
    if !arguments.single_replica && !arguments.machines.is_empty() {
        single_replica::check(directory, &before, &cluster)?;
    }
    let added = cluster.since(&departures::remaining(&before, arguments, removed));
    let root_key = arguments.root_key.requested(arguments.encrypt);
    if arguments.allow_key_on_data_disk && root_key.is_none() && !arguments.add {
        return Err(failure!("--allow-key-on-data-disk encrypts nothing by itself; add --encrypt"));
    }
    root_key.iter().try_for_each(|requested| encryption::check(requested, directory))?;
    let bundles = match Bundles::open(directory) {
        Err(BundleError::NoCa { .. }) if !arguments.add => {
            Bundles::create(directory, Validity::Days(CA_DAYS))
        }
        opened => opened,
    }?;
    if let Some(requested) = root_key {
        settings.encrypt(requested, directory, &before)?;
    }
    settings.choose_key_location(arguments.allow_key_on_data_disk);
    if arguments.prometheus {
        prometheus::create(directory, &cluster.id)?;
    }
    let accepts_single_replica = arguments.single_replica && !cluster.is_replicated();
    if accepts_single_replica && !arguments.add {
        settings.accept_single_replica();
    }
    let issued = departures::record(&before, arguments)?;
    let files = Files { directory, bundles, issued, cluster: &cluster, settings: &settings };
    files.write_operator(!arguments.add)?;
    for machine in &added {
        files.write_machine(machine, arguments.add.then_some(arguments.replaces))?;
    }
    let hosts: Vec<&str> = added.iter().map(|machine| machine.host.as_str()).collect();
    list.forget(removed);
    list.forget(arguments.replaces.map(NodeId).as_slice());
    list.write(directory, &cluster, &hosts)?;
    let text = toml::to_string(&cluster).map_err(malformed(&file))?;
    fs::write(&file, text).map_err(file_error(&file))?;
    let notes = settings.notes + &departure_notes(&before, &cluster);
    let mut script =
        notes + &steps::list(&cluster, &added, &settings.changed_routers, directory, !arguments.add);
    if accepts_single_replica {
        script.extend(single_replica::record(directory, !arguments.add)?);
    }
    Ok(print(&script)?)
}

/// Comment lines about the machines that have left with their nodes.
fn departure_notes(before: &Cluster, cluster: &Cluster) -> String {
    let has_left = |machine: &&Machine| cluster.machines.iter().all(|other| other.host != machine.host);
    let note = |Machine { host, .. }: &Machine| {
        format!(
            "# The new files omit {host}, which leaves with its node and loses its certificates. To use it as a router or \
             metadata server, add it again.\n"
        )
    };
    before.machines.iter().filter(has_left).map(note).collect()
}

/// The cluster with the requested machines added, and without the `removed` nodes.
fn extended(
    before: &Cluster,
    arguments: &InitArguments,
    removed: &[NodeId],
) -> Result<Cluster, CommandError> {
    let mut cluster = departures::remaining(before, arguments, removed);
    let is_first = before.machines.is_empty();
    let are_together = arguments.routers.is_empty() && (is_first || before.has_routers_beside_nodes());
    if let Some(lost) = arguments.replaces {
        if arguments.machines.len() != 1 {
            return Err(failure!("exactly one machine can replace node {lost}; add the others separately"));
        }
        if before.nodes().all(|(_, node)| node.id != lost) {
            return Err(failure!("the cluster has no node {lost}"));
        }
    }
    let model = before.nodes().max_by_key(|(_, node)| (Some(node.id) == arguments.replaces, node.id));
    let cores = arguments.cores_per_node.or(model.and_then(|(_, node)| node.shards));
    for (host, zone) in &arguments.machines {
        cluster.add_node(host, zone, cores)?;
        // A machine keeps its router when its node is replaced.
        if are_together && !before.has_router(host) {
            cluster.add_router(host, zone)?;
        }
    }
    for (host, zone) in &arguments.routers {
        cluster.add_router(host, zone)?;
    }
    for (host, zone) in &arguments.metadata {
        cluster.add_metadata(host, zone)?;
    }
    Ok(cluster)
}

/// Writes the files of a cluster.
struct Files<'a> {
    directory: &'a Path,
    bundles: Bundles,
    issued: Machines,
    cluster: &'a Cluster,
    settings: &'a Settings,
}

impl Files<'_> {
    /// Commands must reach the cluster also when none of its first machines is left.
    fn write_operator(&self, is_new: bool) -> Result<(), CommandError> {
        let directory = self.directory.join(OPERATOR);
        if is_new {
            self.bundles.add(OPERATOR, &Owner::Operator, Validity::Days(CERTIFICATE_DAYS))?;
            SealingKey::create(&directory.join(KEY_FILE))?;
        }
        let mut config = self.cluster.client_file();
        // An upgraded cluster's operator has got this one since.
        if self.bundles.has(OPERATOR, &Owner::Admin)? {
            (config["tls"]["certificate"], config["tls"]["key"]) = ("admin.pem".into(), "admin.key".into());
        }
        write(&directory.join("client.toml"), CLIENT_KEYS, &config)
    }

    /// Gives a machine that returns, or has a new disk, new keys in place of those that end with its former node.
    fn replace_departed(&self, host: &str) -> Result<(), CommandError> {
        let roles = [
            (Owner::Router, self.cluster.has_router(host)),
            (Owner::Metadata, self.cluster.has_metadata(host)),
        ];
        for (owner, _) in roles.iter().filter(|(_, has_role)| *has_role) {
            if self.bundles.certificate(host, owner)?.is_some_and(|old| self.issued.has_departed(&old)) {
                self.bundles.remove(host, owner)?;
                self.bundles.add(host, owner, Validity::Days(CERTIFICATE_DAYS))?;
            }
        }
        Ok(())
    }

    /// Writes the files of a machine's new roles; `joins` as for [`Cluster::node_file`].
    fn write_machine(&self, machine: &Machine, joins: Option<Option<u32>>) -> Result<(), CommandError> {
        let (host, term) = (machine.host.as_str(), Validity::Days(CERTIFICATE_DAYS));
        let directory = self.directory.join(host);
        self.replace_departed(host)?;
        // A machine may stay without its node, and then keeps its certificates.
        let add_unless_kept = |owner: &Owner| {
            if joins.is_some() && self.bundles.has(host, owner)? {
                return Ok(());
            }
            self.bundles.add(host, owner, term).map(drop)
        };
        if let Some(node) = machine.node {
            // Discard the identity of a lost node that ran here.
            let owner = Owner::Node(NodeId(node.id));
            self.bundles.remove(host, &owner)?;
            self.bundles.add(host, &owner, term)?;
            let config = self.cluster.node_file(node, joins);
            self.settings.write(&directory.join("node.toml"), evenkeel_node::KEYS, config)?;
        }
        if machine.has_metadata {
            add_unless_kept(&Owner::Metadata)?;
            let config = self.cluster.metadata_file(machine);
            self.settings.write(&directory.join("metadata.toml"), metadata::KEYS, config)?;
        }
        // The API and the admin endpoints share this certificate, and a machine may get a router later.
        let https =
            Owner::Front([host.to_owned()].into_iter().chain(self.cluster.http_names.clone()).collect());
        if (machine.has_router || self.settings.has_admin_tls()) && !self.bundles.has(host, &https)? {
            self.bundles.add(host, &https, term)?;
        }
        if machine.has_router {
            add_unless_kept(&Owner::Router)?;
            let (from, to) = (self.directory.join(OPERATOR).join(KEY_FILE), directory.join(KEY_FILE));
            fs::copy(&from, &to).map_err(file_error(&from))?;
            let config = self.cluster.router_file(machine);
            self.settings.write(&directory.join("router.toml"), evenkeel_router::KEYS, config)?;
        }
        if machine.gets_all_files() {
            canaries::write_file(self.directory, self.cluster, self.settings, host)
        } else {
            Ok(())
        }
    }
}

/// A URL of the API of the cluster that was initialized in this directory.
pub fn endpoint(directory: &Path) -> Option<String> {
    read(&directory.join(CLUSTER_FILE)).ok()?.endpoints().into_iter().next()
}

fn read(file: &Path) -> Result<Cluster, CommandError> {
    let text = fs::read_to_string(file).map_err(file_error(file))?;
    toml_file::from_str(&text).map_err(malformed(file))
}

/// Writes a configuration in which each key is explained.
fn write(path: &Path, keys: &[Section], values: &Value) -> Result<(), CommandError> {
    let text = documented(keys, values).map_err(malformed(path))?;
    evenkeel_driver::write_file(path, text.as_bytes()).map_err(file_error(path))
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> CommandError {
    let path = path.to_owned();
    move |source| failure!("{}: {source}", path.display())
}

fn malformed<E: std::fmt::Display>(path: &Path) -> impl FnOnce(E) -> CommandError {
    let path = path.to_owned();
    move |error| failure!("{}: {}", path.display(), error.to_string().trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use evenkeel_canary::CanaryConfig;
    use evenkeel_client_core::ClientConfig;
    use evenkeel_machines::Fleet;
    use evenkeel_node::NodeConfig;
    use evenkeel_node::metadata::MetadataConfig;
    use evenkeel_process::Overrides;
    use evenkeel_router::RouterConfig;
    use serde_json::json;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        arguments: InitArguments,
    }

    pub(super) fn init(directory: &Path, words: &[&str]) -> Result<(), String> {
        init_without(&[], directory, words)
    }

    fn init_without(removed: &[NodeId], directory: &Path, words: &[&str]) -> Result<(), String> {
        let words = ["init", "--dir", directory.to_str().unwrap()].into_iter().chain(words.iter().copied());
        let command = Command::try_parse_from(words).map_err(|error| error.to_string())?;
        generate(&command.arguments, removed).map_err(|error| error.to_string())
    }

    #[test]
    fn every_file_can_be_used_as_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1=a", "db2=b", "10.0.0.3=c", "--http-name", "db.example.com"]).unwrap();
        for (host, id) in [("db1", 1), ("db2", 2), ("10.0.0.3", 3)] {
            let config = NodeConfig::load(&directory.join(host).join("node.toml")).unwrap();
            evenkeel_node::check_identity(&config).unwrap();
            assert_eq!((config.node.id, config.cluster.form), (id, true));
            assert_eq!(config.cluster.catalogue_nodes, [1, 2, 3]);
            let config = RouterConfig::load(&directory.join(host).join("router.toml")).unwrap();
            evenkeel_router::check_files(&config).unwrap();
            let canary = directory.join(host).join("canary.toml");
            let config = CanaryConfig::load_with(&canary, &Overrides::default()).unwrap();
            assert_eq!(config.canary.endpoints, ["https://db.example.com:8000"]);
            assert_eq!(config.alarms.watch, ["127.0.0.1:9101", "127.0.0.1:9102"]);
        }
        let fleet = Fleet::read(&directory.join("machines.toml")).unwrap();
        assert_eq!((fleet.machines().len(), fleet.zones()), (3, vec!["a", "b", "c"]));
        assert_eq!(fleet.machines()[0].units, ["evenkeel-node", "evenkeel-router", "evenkeel-canary"]);
        let client = ClientConfig::from_file(&directory.join("operator/client.toml")).unwrap();
        assert_eq!(client.seeds, ["db1:7101", "db2:7101", "10.0.0.3:7101"]);
        let error = init(&directory, &["db4"]).unwrap_err();
        assert!(error.contains("--add"), "{error}");
    }

    #[test]
    fn invalid_certificate_names_are_rejected_before_writing() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        for name in ["https://db.example.com", "db.example.com:8000", ""] {
            let error = init(&directory, &["db1", "--http-name", name]).unwrap_err();
            assert!(error.contains("without a scheme or port"), "{error}");
        }
        for of_a_role in [&["db1.evenkeel"][..], &["db1", "--http-name", "db.evenkeel"]] {
            assert!(init(&directory, of_a_role).unwrap_err().contains("reserved for cluster roles"));
        }
        for host in ["db1.", "db1-", "db1:7101", "*.example.com"] {
            assert!(init(&directory, &[host]).unwrap_err().contains("without a port"), "{host}");
        }
        assert!(!directory.exists());
        init(&directory, &["db1", "--http-name", "*.example.com"]).unwrap();
    }

    #[test]
    fn the_current_root_key_reaches_new_nodes_and_all_routers() {
        for is_converted in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let directory = directory.path().join("cluster");
            assert!(init(&directory, &["db1", "--root-key", "absent"]).is_err() && !directory.exists());
            init(&directory, if is_converted { &["db1"] } else { &["db1", "--encrypt"] }).unwrap();
            init(&directory, &["db2", "--add", "--encrypt", "--single-replica"]).unwrap();
            let keys = |host: &str| {
                let node = NodeConfig::load(&directory.join(host).join("node.toml")).unwrap();
                let router = RouterConfig::load(&directory.join(host).join("router.toml")).unwrap();
                [node.root_key(), router.root_key()].map(|root| root.map(|root| root.id().unwrap()))
            };
            let mut file = evenkeel_keys::KeyFile::read(&directory.join("operator/root.key")).unwrap();
            let first = file.ids().pop();
            assert_eq!(keys("db1"), [first.clone().filter(|_| !is_converted), first.clone()]);
            assert_eq!(keys("db2"), [first.clone(), first]);
            file.add_key().unwrap();
            init(&directory, &["db3", "--add"]).unwrap();
            assert_eq!(keys("db3"), [(); 2].map(|()| file.ids().first().cloned()));
        }
    }

    #[test]
    fn all_nodes_get_the_list_of_drives() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        assert!(
            init(&directory, &["db1", "--data", "/a", "--data", "/a"])
                .unwrap_err()
                .contains("/a is given twice")
        );
        init(&directory, &["db1", "--data", "/a", "--data", "/b"]).unwrap();
        init(&directory, &["db2", "--add", "--single-replica"]).unwrap();
        for host in ["db1", "db2"] {
            let config = NodeConfig::load(&directory.join(host).join("node.toml")).unwrap();
            assert_eq!(config.node.data.to_string(), "/a, /b");
        }
    }

    #[test]
    fn machines_can_be_added_and_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1", "db2", "db3", "--router", "app"]).unwrap();
        init(&directory, &["db4", "--add"]).unwrap();
        let load = |host: &str| NodeConfig::load(&directory.join(host).join("node.toml")).unwrap();
        let joined = load("db4");
        assert_eq!((joined.node.id, joined.node.replaces, joined.cluster.form), (4, None, false));
        assert!(joined.cluster.catalogue_nodes.is_empty() && !directory.join("db4/router.toml").exists());
        init(&directory, &["db2", "--add", "--replaces", "2"]).unwrap();
        let fresh = load("db2");
        evenkeel_node::check_identity(&fresh).unwrap();
        assert_eq!((fresh.node.id, fresh.node.replaces), (5, Some(2)));
        let client = ClientConfig::from_file(&directory.join("operator/client.toml")).unwrap();
        assert_eq!(client.seeds, ["db1:7101", "db3:7101", "db4:7101", "db2:7101"]);
        let error = init(&directory, &["db3", "--add"]).unwrap_err();
        assert!(error.starts_with("db3 already has a node") && error.contains("--replaces 3"), "{error}");
    }

    #[test]
    fn sizes_are_left_to_the_machine_that_runs_the_process() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1"]).unwrap();
        init(&directory, &["db2", "--add", "--single-replica"]).unwrap();
        for machine in ["db1", "db2"].map(|host| directory.join(host)) {
            let [node, router] =
                ["node.toml", "router.toml"].map(|file| fs::read_to_string(machine.join(file)).unwrap());
            assert!(node.contains("\nmemory_bytes = \"auto\"") && !node.contains("\nshards"), "{node}");
            assert!(router.contains("\nworkers = \"auto\""), "{router}");
            let workers = RouterConfig::load(&machine.join("router.toml")).unwrap().http.workers;
            assert_eq!(workers, std::thread::available_parallelism().unwrap().get());
        }
    }

    #[test]
    fn an_archive_is_validated_and_reaches_all_present_and_future_machines() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        for (flags, reason) in [
            (&["--archive", "/mnt/archive"][..], "s3://"),
            (&["--archive", "s3://"], "bucket"),
            (&["--archive", "s3://b", "--archive-option", "regoin=x"], "regoin"),
            (&["--archive-option", "region=x"], "--archive <URL>"),
            (&["--archive", "s3://b", "--add"], "--add"),
        ] {
            let error = init(&directory, &[&["db1"], flags].concat()).unwrap_err();
            assert!(error.contains(reason) && !directory.exists(), "{error}");
        }
        init(&directory, &["db1", "--archive", "s3://b/p", "--archive-option", "region=x"]).unwrap();
        init(&directory, &["db2", "--add", "--single-replica"]).unwrap();
        for machine in ["db1", "db2"].map(|host| directory.join(host)) {
            let store = NodeConfig::load(&machine.join("node.toml")).unwrap().archive.unwrap().store();
            assert!(store.url == "s3://b/p" && store.options == ["region=x"]);
            assert!(
                RouterConfig::load(&machine.join("router.toml")).unwrap().archive.unwrap().store() == store
            );
            assert_eq!(fs::metadata(machine.join("node.toml")).unwrap().permissions().mode() & 0o077, 0);
        }
    }

    #[test]
    fn exports_go_to_a_folder_of_the_cluster_beside_its_archive() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1", "--archive", "s3://b/p/", "--archive-option", "region=x"]).unwrap();
        init(&directory, &["db2", "--add", "--single-replica"]).unwrap();
        let id = read(&directory.join(CLUSTER_FILE)).unwrap().id;
        for host in ["db1", "db2"] {
            let archive =
                RouterConfig::load(&directory.join(host).join("router.toml")).unwrap().archive.unwrap();
            assert_eq!(archive.bucket("files").unwrap().url, format!("s3://b/p/buckets/{id}/files"));
        }
    }

    #[test]
    fn a_router_needs_a_readable_root_key() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["127.0.0.1", "--encrypt"]).unwrap();
        fs::remove_file(directory.join("127.0.0.1/root.key")).unwrap();
        let config = RouterConfig::load(&directory.join("127.0.0.1/router.toml")).unwrap();
        let error = evenkeel_router::check_files(&config).unwrap_err().to_string();
        assert!(error.contains("encryption.key_file: cannot read the root key file"), "{error}");
    }

    #[test]
    fn added_machines_inherit_settings_but_not_identities() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1", "db2", "db3", "--cores-per-node", "4"]).unwrap();
        let read = |host: &str, file: &str| -> Value {
            toml::from_str(&fs::read_to_string(directory.join(host).join(file)).unwrap()).unwrap()
        };
        let all = &["db1", "db2", "db3"][..];
        let cases = [
            (all, "node.toml", "cluster", "replace_after_seconds", json!(77), true),
            (all, "node.toml", "admin", "listen", json!("0.0.0.0:9101"), true),
            (all, "node.toml", "node", "listen", json!("10.0.0.1"), false),
            (&all[1..2], "node.toml", "archive", "url", json!("file:///mnt/archive"), true),
            (all, "node.toml", "storage", "table_bytes_max", json!(1 << 29), false),
            (all, "node.toml", "admin", "legacy_metrics", json!(false), false),
            (all, "node.toml", "node", "memory_bytes", json!(8_u64 << 30), true),
            (all, "router.toml", "http", "workers", json!(3), true),
            (all, "router.toml", "http", "region", json!("eu-west-1"), true),
            (all, "router.toml", "cluster", "zone", json!("other"), false),
            (&all[..1], "router.toml", "authentication", "mode", json!("off"), false),
            (all, "canary.toml", "alarms", "webhook_token_file", json!("token"), true),
            (all, "canary.toml", "canary", "name", json!("first"), false),
        ];
        for (hosts, file, section, key, value, _) in &cases {
            for host in *hosts {
                let mut config = read(host, file);
                config[section][key] = value.clone();
                fs::write(directory.join(host).join(file), toml::to_string(&config).unwrap()).unwrap();
                fs::write(directory.join(host).join("token"), "secret").unwrap();
            }
        }
        // The only file with an archive is overwritten here.
        init(&directory, &["db2", "--add", "--replaces", "2"]).unwrap();
        init(&directory, &["db4", "--add"]).unwrap();
        for (_, file, section, key, value, is_inherited) in cases {
            assert_eq!(read("db4", file)[section][key] == value, is_inherited, "{file}: {section}.{key}");
        }
        assert!(directory.join("db4/token").exists());
        assert_eq!(read("db4", "node.toml")["admin"]["tls"]["key"], "http.key", "plain HTTP was not chosen");
        let added = NodeConfig::load(&directory.join("db4/node.toml")).unwrap();
        assert_eq!((added.node.id, added.node.replaces, added.own().shards), (5, None, 4));
        assert_eq!(read("db4", "node.toml")["storage"]["memtable_bytes_max"], 1 << 29, "its current name");
        fs::write(directory.join("db1/node.toml"), "[").unwrap();
        assert!(init(&directory, &["db5", "--add"]).unwrap_err().contains("db1/node.toml"));
        assert!(!directory.join("db5").exists());
    }

    #[test]
    fn adding_machines_preserves_user_edits() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1=a", "db2=b", "--single-replica"]).unwrap();
        let list = directory.join("machines.toml");
        let changed = fs::read_to_string(&list).unwrap().replace("zone = \"b\"", "zone = \"z\"");
        fs::write(&list, changed.replace("\nreach = ", "\nreach = [\"on\"] # ")).unwrap();
        init(&directory, &["db1=c", "--add", "--replaces", "1"]).unwrap();
        let text = fs::read_to_string(&list).unwrap();
        assert!(text.contains("\nreach = [\"on\"] # "), "{text}");
        let fleet = Fleet::read(&list).unwrap();
        let zones = fleet.machines().iter().map(|machine| (machine.zone.as_str(), machine.node));
        assert_eq!(zones.collect::<Vec<_>>(), [("z", Some(2)), ("c", Some(3))]);
    }

    #[test]
    fn a_cluster_of_an_earlier_version_gets_its_canaries_later() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1", "db2", "--router", "app", "--single-replica"]).unwrap();
        let (list, canary) = (directory.join("machines.toml"), directory.join("app/canary.toml"));
        let whole = fs::read_to_string(&list).unwrap();
        for file in [&list, &canary] {
            fs::remove_file(file).unwrap();
        }
        let error = init(&directory, &["db3", "--add", "--canaries"]).unwrap_err();
        assert!(error.contains("--canaries"), "{error}");
        init(&directory, &["--add", "--canaries"]).unwrap();
        assert!(canary.exists() && !directory.join("db1/canary.toml").exists());
        assert_eq!(fs::read_to_string(&list).unwrap(), whole);
    }

    #[test]
    fn metadata_servers_can_be_added_at_any_time_and_nodes_learn_of_them() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1", "--metadata", "m1"]).unwrap();
        let load = |host: &str| MetadataConfig::load(&directory.join(host).join("metadata.toml")).unwrap();
        metadata::check_identity(&load("m1")).unwrap();
        let node = |host: &str| NodeConfig::load(&directory.join(host).join("node.toml")).unwrap();
        assert_eq!(node("db1").cluster.metadata, ["m1:7100"]);
        assert!(!directory.join("m1/router.toml").exists());
        init(&directory, &["--add", "--metadata", "db1"]).unwrap();
        assert_eq!(load("db1").cluster.nodes.len(), 1);
        init(&directory, &["db2", "--add", "--single-replica"]).unwrap();
        assert_eq!(node("db2").cluster.metadata, ["db1:7100", "m1:7100"]);
        let error = init(&directory, &["--add", "--metadata", "m1"]).unwrap_err();
        assert_eq!(error, "m1 has a metadata server already");
        assert!(init(&directory, &["--add"]).unwrap_err().contains("HOST[=ZONE]"));
    }

    #[test]
    fn added_machines_list_no_removed_node() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1=a", "db2=b", "db3=c", "db4=a"]).unwrap();
        init_without(&[NodeId(1), NodeId(2)], &directory, &["db5=b", "--add", "--replaces", "2"]).unwrap();
        let node = NodeConfig::load(&directory.join("db5/node.toml")).unwrap();
        assert_eq!(Vec::from_iter(node.cluster.nodes.iter().map(|entry| entry.id)), [3, 4, 5]);
        let operator = ClientConfig::from_file(&directory.join("operator/client.toml")).unwrap();
        assert_eq!(operator.seeds, ["db3:7101", "db4:7101", "db5:7101"]);
        let canary = fs::read_to_string(directory.join("db5/canary.toml")).unwrap();
        assert!(canary.contains("//db3:8000") && !canary.contains("//db1:") && !canary.contains("//db2:"));
        assert_eq!(
            init(&directory, &["db6", "--add", "--replaces", "2"]).unwrap_err(),
            "the cluster has no node 2"
        );
        init(&directory, &["db1=a", "--add"]).expect("a machine may return");
    }

    #[test]
    fn added_machines_inherit_nothing_from_removed_ones() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1=a", "db2=b", "db3=c"]).unwrap();
        for (host, seconds) in [("db1", 600), ("db2", 600), ("db3", 900)] {
            let file = directory.join(host).join("node.toml");
            let section = format!("\n[cluster]\nreplace_after_seconds = {seconds}\n");
            fs::write(&file, fs::read_to_string(&file).unwrap().replace("\n[cluster]\n", &section)).unwrap();
        }
        init_without(&[NodeId(1), NodeId(2)], &directory, &["db4=a", "db5=b", "--add"]).unwrap();
        let text = fs::read_to_string(directory.join("db4/node.toml")).unwrap();
        assert!(text.contains("\nreplace_after_seconds = 900\n"), "{text}");
    }

    #[test]
    fn several_nodes_in_too_few_zones_need_consent() {
        let parent = tempfile::tempdir().unwrap();
        let [new, grown] = ["new", "grown"].map(|name| parent.path().join(name));
        let is_refused = |directory: &Path, words: &str| {
            let result = init(directory, &Vec::from_iter(words.split(' ')));
            result.inspect_err(|error| assert!(error.contains("--single-replica"), "{error}")).is_err()
        };
        let has_key = |directory: &Path, host: &str| {
            NodeConfig::load(&directory.join(host).join("node.toml")).unwrap().cluster.single_replica
        };
        assert!(is_refused(&new, "db1=a db2=a db3=b") && is_refused(&new, "db1 db2") && !new.exists());
        assert!(!is_refused(&new, "db1=a db2=a db3=b --single-replica") && has_key(&new, "db1"));
        assert!(!is_refused(&new, "db4=b --add"), "the consent is remembered");
        assert!(!is_refused(&new, "db5=c --add") && !has_key(&new, "db5"));
        assert!(is_refused(&new, "db6=a --add --replaces 5"), "the third zone would be lost");

        assert!(!is_refused(&grown, "db1=a --router app=b"));
        assert!(is_refused(&grown, "db2=b --add") && !grown.join("db2").exists());
        assert!(!is_refused(&grown, "db2=b --add --single-replica"));
        assert!(!has_key(&grown, "db2"), "an earlier release may have to read the file");
    }

    #[test]
    fn invalid_machines_are_rejected_before_writing() {
        let directory = tempfile::tempdir().unwrap();
        for word in ["db1:7101", "db1=", "operator", "a/b", ".."] {
            assert!(init(directory.path(), &[word]).is_err(), "{word}");
        }
        assert!(init(directory.path(), &["db1", "db1"]).unwrap_err().contains("db1 already has a node"));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn added_machines_inherit_admin_tls_and_only_routers_get_the_key_file() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1", "--router", "app", "--admin-tls"]).unwrap();
        init(&directory, &["db2", "--add", "--metadata", "m1", "--single-replica"]).unwrap();
        let nodes = ["db1/node.toml", "db2/node.toml"]
            .map(|file| NodeConfig::load(&directory.join(file)).unwrap().admin);
        let metadata = MetadataConfig::load(&directory.join("m1/metadata.toml")).unwrap().admin;
        for admin in nodes.into_iter().chain([metadata]) {
            assert!(admin.unwrap().https().unwrap().is_some());
        }
        let has_key = ["db1", "db2", "m1", "app"].map(|host| directory.join(host).join(KEY_FILE).exists());
        assert_eq!(has_key, [false, false, false, true]);
    }

    #[test]
    fn added_machines_inherit_the_choice_of_plain_http() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1", "db2", "db3"]).unwrap();
        for machine in ["db1", "db2", "db3"].map(|host| directory.join(host)) {
            let text = fs::read_to_string(machine.join("node.toml")).unwrap();
            fs::write(machine.join("node.toml"), text.replace("127.0.0.1:9101", "0.0.0.0:9101")).unwrap();
            fs::write(machine.join("environment"), "EVENKEEL_ALLOW_PLAIN_HTTP=true\n").unwrap();
        }
        init(&directory, &["db4", "--add"]).unwrap();
        let admin = NodeConfig::load(&directory.join("db4/node.toml")).unwrap().admin.unwrap();
        assert!(admin.listen.ip().is_unspecified() && admin.tls.is_none());
        assert!(directory.join("db4/environment").exists());
    }
}
