//! Ends the certificates of a machine when its node leaves the cluster.
//!
//! Only the CA directory knows which certificates share a machine with a node: those beside its `node.pem`. So commands
//! *bind* their keys to that node in the catalogue, and the control plane revokes them when it removes or replaces the node.
//! The node's own certificate is denied by its id instead, because the node must still learn of its removal.
//!
//! `DIR/departed.toml` lists the certificates of nodes that have left or are being replaced. It outlasts their files, which
//! a new machine of the same name overwrites. Whatever it does not list for such a node stays valid.

use crate::cluster::{OPTIONAL_TIMEOUT, ask_if_reachable, file_of_ca};
use crate::error::{CommandError, Context, failure};
use crate::output::eprint;
use crate::secrets::removed_machines::{self, KeyCopy};
use evenkeel_client_core::{Client, ClientFile, NodeChange};
use evenkeel_local::bundles::{find, has_role, named_node};
use evenkeel_local::ca::Owner;
use evenkeel_local::certificates::CA_FILE;
use evenkeel_model::catalogue::SecurityRows;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::toml_file;
use evenkeel_model::{NodeId, NodeStatus};
use evenkeel_process::Certificate;
use evenkeel_process::certificate::{UnusableCertificate, check};
use evenkeel_trust::{Fingerprint, MACHINE_PREFIX, REVOKED_PREFIX, machine_setting, split_machine_setting};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

const DEPARTED_FILE: &str = "departed.toml";
const HEADER: &str =
    "# The certificates that end with a removed or replaced node. `evenkeel` maintains this file.\n\n";
/// Where `init` writes by default.
const DEFAULT_DIRECTORY: &str = "./evenkeel-cluster";
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A certificate on a node's machine.
#[derive(Clone, Serialize, Deserialize)]
struct Bound {
    node: u32,
    /// The fingerprint of its key.
    key: String,
    /// Its names, as in a revocation.
    names: String,
    /// Whether it is the node's own.
    is_node: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Departed {
    certificates: Vec<Bound>,
}

/// A cluster certificate in a machine's directory.
struct Issued {
    path: PathBuf,
    key: Fingerprint,
    certificate: Certificate,
    /// The node of that machine.
    node: Option<NodeId>,
}

/// What the cluster knows.
#[derive(Default)]
pub struct Known {
    pub removed: Vec<NodeId>,
    rows: SecurityRows,
}

impl Known {
    pub async fn read(client: &Client) -> Result<Known, CommandError> {
        let nodes = client.admin().cluster_state().await?.nodes;
        let removed = nodes.iter().filter(|node| node.life == NodeStatus::Gone).map(|node| node.address.id);
        Ok(Known { removed: removed.collect_by_insert(), rows: client.security_rows().await? })
    }

    fn is_revoked(&self, key: impl std::fmt::Display) -> bool {
        self.rows.get(&format!("{REVOKED_PREFIX}{key}")).is_some()
    }
}

/// The certificates in a CA directory, by machine.
pub struct Machines {
    directory: PathBuf,
    issued: Vec<Issued>,
    departed: Departed,
    /// The key of the operator's commands, which must outlast every machine.
    own: Option<Fingerprint>,
}

impl Machines {
    /// Reads a CA directory. `cluster` is the operator's client configuration, by default the one beside the CA.
    pub fn read(directory: &Path, cluster: Option<&Path>) -> Result<Machines, CommandError> {
        let mut found = find(directory)?;
        found.retain(|(path, certificate)| has_role(certificate) && path.parent() != Some(directory));
        let issued = |(path, certificate): &(PathBuf, Certificate)| {
            let beside = found.iter().filter(|(other, _)| other.parent() == path.parent());
            let nodes: BTreeSet<NodeId> =
                beside.filter_map(|(_, other)| named_node(other)).collect_by_insert();
            let (key, node) =
                (Fingerprint::of(&certificate.public_key), nodes.first().filter(|_| nodes.len() == 1));
            Issued { path: path.clone(), key, certificate: certificate.clone(), node: node.copied() }
        };
        let file = directory.join(DEPARTED_FILE);
        let departed = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Departed::default(),
            text => toml_file::from_str(&text.context(file.display())?).context(file.display())?,
        };
        let cluster = cluster.map(Path::to_owned).or_else(|| file_of_ca(directory));
        let own = cluster.and_then(|file| {
            Fingerprint::of_key(&fs::read(ClientFile::read(&file).ok()?.tls.certificate).ok()?)
        });
        Ok(Machines {
            directory: directory.to_owned(),
            issued: found.iter().map(issued).collect(),
            departed,
            own,
        })
    }

    /// Reads the CA directory of the cluster with this client configuration: the given one, or else the one that holds the
    /// client's certificate, or the default of `init`.
    pub fn of_cluster(cluster: &Path, given: Option<&Path>) -> Result<Option<Machines>, CommandError> {
        let tls = ClientFile::read(cluster)?.tls;
        let own = fs::read(&tls.certificate).context(tls.certificate.display())?;
        let ends_s = Certificate::read_all(&own).context(tls.certificate.display())?[0].ends_s;
        let is_ours = |directory: &&Path| {
            let ca = fs::read(directory.join(CA_FILE));
            ca.is_ok_and(|ca| !matches!(check(&ca, &own, ends_s), Err(UnusableCertificate::UnknownCa)))
        };
        if let Some(given) = given.filter(|given| !is_ours(given)) {
            return Err(failure!(
                "{} does not hold the CA of {}; check --dir",
                given.display(),
                cluster.display()
            ));
        }
        let path = tls.certificate.canonicalize().context(tls.certificate.display())?;
        let candidates = [given, path.ancestors().nth(2), Some(Path::new(DEFAULT_DIRECTORY))];
        let directory = candidates.into_iter().flatten().find(is_ours);
        directory.map(|directory| Machines::read(directory, Some(cluster))).transpose()
    }

    /// The file that has a certificate for this key.
    pub fn file_of(&self, key: Fingerprint) -> Option<&Path> {
        self.issued.iter().find(|issued| issued.key == key).map(|issued| issued.path.as_path())
    }

    /// Whether `evenkeel init` has made this node's machine, and gave it no `users.key`.
    pub fn lacks_key_file(&self, node: NodeId) -> bool {
        let own = self.issued.iter().find(|issued| issued.node == Some(node));
        own.is_some_and(|issued| crate::init::lacks_key_file(&self.directory, &issued.path))
    }

    /// Whether a certificate ends, or has ended, with a node.
    pub fn has_departed(&self, certificate: &Certificate) -> bool {
        self.lists(Fingerprint::of(&certificate.public_key))
            || named_node(certificate).is_some_and(|node| self.has_left(node))
    }

    /// Whether a certificate file must not be renewed. An HTTPS certificate cannot be revoked, so it follows the others of
    /// its machine.
    pub fn has_ended(&self, known: &Known, path: &Path, certificate: &Certificate) -> bool {
        let is_over = |certificate: &Certificate| {
            self.has_departed(certificate)
                || known.is_revoked(Fingerprint::of(&certificate.public_key))
                || named_node(certificate).is_some_and(|node| known.removed.contains(&node))
        };
        let mut beside = self
            .issued
            .iter()
            .filter(|issued| issued.node.is_some() && issued.path.parent() == path.parent())
            .peekable();
        is_over(certificate) || beside.peek().is_some() && beside.all(|issued| is_over(&issued.certificate))
    }

    /// Records that a node leaves with all certificates of its machine, except those for the `kept` roles. The first
    /// record of a node is final.
    pub fn record_departure(&mut self, node: NodeId, kept: &[Owner]) -> Result<(), CommandError> {
        let kept = kept.iter().map(|owner| Ok(owner.names()?.join(" ")));
        let kept = kept.collect::<Result<Vec<String>, CommandError>>()?;
        self.depart(node, |bound| !kept.contains(&bound.names));
        self.save()
    }

    /// Adds the nodes that were removed without this directory: automatically, or by an earlier release. Writes nothing.
    pub async fn find_departures(&mut self, client: &Client, known: &Known) -> Result<(), CommandError> {
        let is_new = |node: &&NodeId| !self.has_left(**node) && !self.bound_to(**node).is_empty();
        let nodes: Vec<NodeId> = known.removed.iter().filter(is_new).copied().collect();
        let reports = if nodes.is_empty() { Vec::new() } else { client.loaded_credentials().await? };
        for node in nodes {
            let mut files = self.issued.iter().filter(|issued| issued.node == Some(node));
            let is_in_use = |issued: &&Issued| {
                named_node(&issued.certificate).is_none()
                    && !known.is_revoked(issued.key)
                    && reports.iter().any(|report| report.key == Some(issued.key))
            };
            if files.clone().any(|issued| crate::init::stays_without(&self.directory, &issued.path, node)) {
                self.depart(node, |bound| bound.is_node);
            } else if let Some(Issued { path, .. }) = files.find(is_in_use) {
                eprint(format_args!(
                    "warning: node {node} was removed, but a running process still uses {}. Run `evenkeel node remove \
                     {node}` to revoke the machine's certificates, with --keep-router if it stays as a router",
                    path.display()
                ));
            } else {
                self.depart(node, |_| true);
            }
        }
        Ok(())
    }

    /// Binds the certificates of all machines to their nodes, and revokes those of nodes that have left. Their machines
    /// leave `machines.toml`.
    pub async fn sync(&mut self, client: &Client) -> Result<(), CommandError> {
        let known = Known::read(client).await?;
        self.find_departures(client, &known).await?;
        self.save()?;
        self.store(client, &known).await?;
        for &node in known.removed.iter().filter(|node| self.lacks_key_file(**node)) {
            removed_machines::record(client, node, KeyCopy::Harmless).await?;
        }
        let left: Vec<NodeId> = known.removed.iter().copied().filter(|node| self.has_left(*node)).collect();
        crate::init::unlist(&self.directory, &left)
    }

    /// Like [`Machines::sync`], but does not look for departures.
    pub async fn bind(&self, client: &Client) -> Result<(), CommandError> {
        self.store(client, &Known::read(client).await?).await
    }

    async fn store(&self, client: &Client, known: &Known) -> Result<(), CommandError> {
        let mut members: BTreeSet<NodeId> =
            self.issued.iter().filter_map(|issued| issued.node).collect_by_insert();
        members.retain(|node| !self.has_left(*node) && !known.removed.contains(node));
        let all = members
            .into_iter()
            .flat_map(|node| self.bound_to(node))
            .chain(self.departed.certificates.clone());
        for Bound { node, key, names, .. } in
            all.filter(|bound| !bound.is_node && !known.is_revoked(&bound.key))
        {
            let key = key.parse().context(self.directory.join(DEPARTED_FILE).display())?;
            let name = if known.removed.contains(&NodeId(node)) {
                format!("{REVOKED_PREFIX}{key}")
            } else {
                machine_setting(NodeId(node), key)
            };
            if known.rows.get(&name).is_none() {
                client.change_security(&name, Some(names.into()), None).await?;
            }
        }
        for row in known.rows.with_prefix(MACHINE_PREFIX) {
            if split_machine_setting(&row.name).is_some_and(|(node, key)| self.outlasts(node, key)) {
                client.change_security(&row.name, None, None).await?;
            }
        }
        Ok(())
    }

    /// Whether a key that was bound to a node must now outlast it: it is kept, or has since come into use elsewhere.
    fn outlasts(&self, node: NodeId, key: Fingerprint) -> bool {
        if self.has_left(node) {
            return self.file_of(key).is_some() && !self.lists(key);
        }
        let is_beside_node = self.issued.iter().any(|issued| issued.key == key && issued.node == Some(node));
        is_beside_node && self.bound_to(node).iter().all(|bound| bound.key != key.to_string())
    }

    /// The certificates that only this node's machine has.
    fn bound_to(&self, node: NodeId) -> Vec<Bound> {
        let is_exclusive = |issued: &&Issued| {
            Some(issued.key) != self.own
                && self.issued.iter().all(|other| other.key != issued.key || other.node == Some(node))
        };
        let bound = |Issued { key, certificate, .. }: &Issued| Bound {
            node: node.0,
            key: key.to_string(),
            names: certificate.names.join(" "),
            is_node: named_node(certificate).is_some(),
        };
        self.issued
            .iter()
            .filter(|issued| issued.node == Some(node))
            .filter(is_exclusive)
            .map(bound)
            .collect()
    }

    fn depart(&mut self, node: NodeId, ends: impl Fn(&Bound) -> bool) {
        if !self.has_left(node) {
            let ended = self.bound_to(node).into_iter().filter(ends);
            self.departed.certificates.extend(ended);
        }
    }

    fn has_left(&self, node: NodeId) -> bool {
        self.departed.certificates.iter().any(|bound| bound.node == node.0)
    }

    fn lists(&self, key: Fingerprint) -> bool {
        let key = key.to_string();
        self.departed.certificates.iter().any(|bound| bound.key == key)
    }

    fn save(&self) -> Result<(), CommandError> {
        if self.departed.certificates.is_empty() {
            return Ok(());
        }
        let (file, text) =
            (self.directory.join(DEPARTED_FILE), HEADER.to_owned() + &toml::to_string(&self.departed)?);
        evenkeel_driver::write_file(&file, text.as_bytes()).context(file.display())
    }
}

/// Removes a node, and returns once the reachable nodes reject its machine's certificates.
pub async fn remove_node(
    client: &Client,
    machines: Option<Machines>,
    node: NodeId,
    keeps_router: bool,
) -> Result<(), CommandError> {
    if let Some(machines) = &machines {
        machines.bind(client).await?;
    }
    let router = Owner::Router.names()?.join(" ");
    let bound = client.security_rows_with_prefix(&format!("{MACHINE_PREFIX}{node}/")).await?;
    for row in bound.iter().filter(|row| keeps_router && row.value == router.as_bytes()) {
        client.change_security(&row.name, None, None).await?;
    }
    client.admin().change_node(node, NodeChange::Remove).await?;
    let Some(mut machines) = machines else {
        if bound.is_empty() && !client.admin().node_names().await?.contains_key(&node) {
            eprint(format_args!(
                "no other certificate is bound to node {node}; if its machine has any, repeat this command with --dir"
            ));
        }
        return until_revoked(client).await;
    };
    let kept = if keeps_router { &[Owner::Router][..] } else { &[] };
    machines.record_departure(node, kept)?;
    machines.bind(client).await?;
    until_revoked(client).await?;
    let (known, mut has_router) = (Known::read(client).await?, false);
    let files = machines.issued.iter().filter(|issued| issued.node == Some(node));
    for Issued { path, key, certificate, .. } in
        files.filter(|issued| named_node(&issued.certificate).is_none())
    {
        if known.is_revoked(key) {
            eprint(format_args!("{} is revoked", path.display()));
        } else if keeps_router && certificate.names == [router.as_str()] {
            has_router = true;
        } else {
            eprint(format_args!(
                "warning: {} stays valid, because it was kept or is also used elsewhere; see `evenkeel certs revoke --help`",
                path.display()
            ));
        }
    }
    match (keeps_router, has_router) {
        (true, true) => crate::init::keep_router(&machines.directory, node),
        (true, false) => Err(failure!(
            "node {node} is removed, but its machine has no valid router certificate to keep; give it one with `evenkeel \
             init --add --router HOST=ZONE`"
        )),
        (false, _) => crate::init::unlist(&machines.directory, &[node]),
    }
}

/// Waits until the nodes that respond have all revocations of the catalogue.
pub async fn until_revoked(client: &Client) -> Result<(), CommandError> {
    let rows = client.security_rows_with_prefix(REVOKED_PREFIX).await?;
    let keys: Vec<Fingerprint> =
        rows.iter().filter_map(|row| row.name[REVOKED_PREFIX.len()..].parse().ok()).collect();
    let began = Instant::now();
    while let Some(node) = lagging_node(client, &keys).await? {
        if began.elapsed() > CONFIRM_TIMEOUT {
            eprint(format_args!(
                "warning: node {node} has not confirmed the revocations; see `evenkeel certs revoked`"
            ));
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn lagging_node(client: &Client, keys: &[Fingerprint]) -> Result<Option<NodeId>, CommandError> {
    let lists = if keys.is_empty() { Vec::new() } else { client.revocation_lists().await? };
    let mut lists = lists.into_iter().filter_map(|(node, list)| Some((node, list.ok()?.keys)));
    Ok(lists.find(|(_, list)| keys.iter().any(|key| !list.contains(&key.0))).map(|(node, _)| node))
}

/// Runs [`Machines::sync`] if the directory's cluster responds, and then returns its removed nodes. The steps that `init`
/// prints repeat it, so a failure is only reported.
pub fn sync_if_reachable(directory: &Path) -> Option<Vec<NodeId>> {
    let sync = async |client: &Client| {
        let client = client.within(OPTIONAL_TIMEOUT);
        let known = Known::read(&client).await.ok()?;
        if let Err(error) = async { Machines::read(directory, None)?.sync(&client).await }.await {
            eprint(format_args!("the certificates are not bound to their nodes yet: {error}"));
        }
        Some(known.removed)
    };
    ask_if_reachable(&file_of_ca(directory)?, sync).flatten()
}

/// Binds the new certificates in a machine's directory, if that machine has a node in a running cluster.
pub fn bind_new(directory: &Path, machine: &str) -> Result<(), CommandError> {
    let (bundle, machines) = (directory.join(machine), Machines::read(directory, None)?);
    let has_node =
        machines.issued.iter().any(|issued| issued.node.is_some() && issued.path.starts_with(&bundle));
    let Some(cluster) = file_of_ca(directory).filter(|_| has_node) else { return Ok(()) };
    let bind = async |client: &Client| machines.bind(&client.within(OPTIONAL_TIMEOUT)).await;
    if !matches!(ask_if_reachable(&cluster, bind), Some(Ok(()))) {
        eprint("the cluster was not told of this certificate; run `evenkeel certs sync` once it responds");
    }
    Ok(())
}
