//! Deployment steps as a commented script that can be pasted into a shell.

use super::cluster::{Cluster, Machine};
use super::{OPERATOR, prometheus, references};
use evenkeel_machines::quoted;
use evenkeel_process::config::in_url;
use std::path::Path;

/// Where the units of the package look for their files.
const ON_MACHINE: &str = "/etc/evenkeel";

/// The script being built.
#[derive(Default)]
struct List {
    text: String,
    steps: usize,
}

impl List {
    fn line(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
    }

    fn step(&mut self, what: &str) {
        self.steps += 1;
        self.line(&format!("\n# {}. {what}:", self.steps));
    }
}

/// The script for the added machines, which in a new cluster is all of them, and for existing routers whose file has changed.
pub fn list(
    cluster: &Cluster,
    added: &[Machine],
    changed_routers: &[String],
    directory: &Path,
    is_new: bool,
) -> String {
    let at = quoted(&directory.display().to_string());
    let mut list = List::default();
    list.line(&format!(
        "# The files of cluster {} are in {at}. Keep them safe, and off the machines:",
        cluster.id
    ));
    list.line("# ca.key can be used to impersonate any node.");
    if !cluster.is_replicated() {
        list.line("# The nodes are in fewer than three zones, so there is only ONE REPLICA of all data.");
    }
    prepare(&mut list, cluster, added, directory);
    restart_routers(&mut list, cluster, changed_routers, directory);
    let with_node: Vec<&str> =
        added.iter().filter(|machine| machine.node.is_some()).map(|machine| machine.host.as_str()).collect();
    let sync = format!("evenkeel certs sync --dir {at}");
    if !is_new && !with_node.is_empty() {
        list.step("Tell the cluster which certificates end with a node");
        list.line(&sync);
    }
    if !with_node.is_empty() {
        start_nodes(&mut list, &with_node, &cluster.data.to_string());
    }
    // A machine with a new disk may have lost its other servers too. Running ones are unaffected.
    let with_metadata: Vec<&Machine> =
        added.iter().filter(|machine| cluster.has_metadata(&machine.host)).collect();
    if !with_metadata.is_empty() {
        list.step("Start the metadata servers");
        with_metadata.iter().for_each(|machine| list.line(&start(&machine.host, "metadata")));
    }
    if !is_new && added.iter().any(|machine| machine.has_metadata) {
        reconfigure_nodes(&mut list, cluster, &at);
    }
    let with_router: Vec<&Machine> =
        added.iter().filter(|machine| cluster.has_router(&machine.host)).collect();
    if !with_router.is_empty() {
        list.step("Start the routers");
        with_router.iter().for_each(|machine| list.line(&start(&machine.host, "router")));
    }
    let with_canary: Vec<&str> = with_router
        .iter()
        .filter(|machine| machine.gets_all_files())
        .map(|machine| machine.host.as_str())
        .collect();
    if !with_canary.is_empty() {
        start_canaries(&mut list, &with_canary);
    }
    if is_new {
        list.step("The cluster is bootstrapped. Turn off `form` in the local and remote node configurations");
        let formed = "sed -i 's/^form = true/form = false/'";
        for host in with_node {
            list.line(&format!("{formed} {at}/{host}/node.toml"));
            list.line(&format!("ssh -n root@{host} \"{formed} {ON_MACHINE}/node.toml\""));
        }
    }
    list.step("Bind each machine's certificates to its node, and revoke those of machines that have left");
    list.line(&sync);
    list.step("Check the cluster's status");
    list.line(&format!("evenkeel status --cluster {at}/{OPERATOR}"));
    if is_new {
        describe_applications(&mut list, cluster, &at);
    }
    if prometheus::is_set_up(directory) {
        let files = format!("{at}/{OPERATOR}/{}", prometheus::DIRECTORY);
        list.line(&format!(
            "\n# Give Prometheus the files in {files}: see docs/observing.md#dashboard-and-alerts."
        ));
    }
    list.text
}

/// The script that adds canaries to a cluster from an earlier version.
pub fn canaries(hosts: &[&str], directory: &Path) -> String {
    let mut list = List::default();
    if hosts.is_empty() {
        list.line("# Every router has a canary.");
        return list.text;
    }
    list.line("# These machines must run this version: earlier ones have no canaries.");
    list.step("Copy the canary configuration to each machine");
    hosts.iter().for_each(|host| upload(&mut list, &with_references(directory, host, "canary.toml"), host));
    start_canaries(&mut list, hosts);
    list.text
}

fn start_canaries(list: &mut List, hosts: &[&str]) {
    list.step("Start the canaries, which probe the cluster");
    hosts.iter().for_each(|host| list.line(&start(host, "canary")));
}

/// Copies files to a machine, readable only by root and the services; users.key not by nodes.
fn upload(list: &mut List, files: &str, host: &str) {
    list.line(&format!("scp {files} root@{}:{ON_MACHINE}/", in_url(host)));
    let groups = "-name users.key -exec chgrp evenkeel-router {} + -o -exec chgrp evenkeel {} +";
    let own =
        format!("chown root {ON_MACHINE}/* && find {ON_MACHINE}/* {groups} && chmod 640 {ON_MACHINE}/*");
    list.line(&format!("ssh -n root@{host} '{own}'"));
}

/// The paths of a configuration file and of the files that it refers to, for a shell.
fn with_references(directory: &Path, host: &str, file: &str) -> String {
    let config = directory.join(host).join(file);
    let paths = references::beside(&config).into_iter().chain([config.clone()]);
    paths.map(|path| quoted(&path.display().to_string())).collect::<Vec<_>>().join(" ")
}

/// Routers need the root key before the first encrypted node writes to the archive.
fn restart_routers(list: &mut List, cluster: &Cluster, hosts: &[String], directory: &Path) {
    let hosts: Vec<&String> = hosts.iter().filter(|host| cluster.has_router(host)).collect();
    if !hosts.is_empty() {
        list.step("Give the existing routers the root key, and restart them one at a time");
    }
    for host in hosts {
        upload(list, &with_references(directory, host, "router.toml"), host);
        list.line(&format!("ssh -n root@{host} systemctl try-restart evenkeel-router"));
    }
}

/// Copies each machine's files and runs the preflight checks.
fn prepare(list: &mut List, cluster: &Cluster, added: &[Machine], directory: &Path) {
    let at = quoted(&directory.display().to_string());
    list.step("Install Evenkeel on these machines and copy their files");
    for machine in added {
        let host = &machine.host;
        let is_shared = cluster.machines.iter().any(|known| known.host == *host && known.gets_all_files());
        let files = if machine.gets_all_files() || !is_shared {
            format!("{at}/{host}/*")
        } else {
            // The others may have been changed on the machine.
            with_references(directory, host, "metadata.toml")
        };
        upload(list, &files, host);
    }
    list.step("Check that each machine meets the requirements");
    for Machine { host, node, has_router, .. } in added {
        let file = match (node, has_router) {
            (Some(_), _) => "node.toml",
            (None, true) => "router.toml",
            (None, false) => "metadata.toml",
        };
        list.line(&format!("ssh -n root@{host} evenkeel doctor --config {ON_MACHINE}/{file}"));
    }
}

/// Routers and clients ask nodes where metadata servers are. A node that has left the cluster need not know.
fn reconfigure_nodes(list: &mut List, cluster: &Cluster, at: &str) {
    list.step("List the metadata servers in the local and remote node configurations");
    let servers = cluster.metadata_servers().join(r#"\", \""#);
    let edit = format!(r#"sed -i "/^#*metadata = /d; /^\[cluster\]/a metadata = [\"{servers}\"]""#);
    for (Machine { host, .. }, _) in cluster.nodes() {
        list.line(&format!("{edit} {at}/{host}/node.toml"));
        let remote = format!("{edit} {ON_MACHINE}/node.toml && systemctl reload evenkeel-node");
        list.line(&format!("ssh -n root@{host} '{remote}' || echo 'the node on {host} was not updated'"));
    }
}

/// Starts all nodes together, because those of a new cluster wait for each other. A second pass aborts the script,
/// showing the reason, if a node fails to start.
fn start_nodes(list: &mut List, hosts: &[&str], data: &str) {
    list.step(&format!("Start the nodes; {data} must be empty. They wait for each other"));
    hosts.iter().for_each(|host| list.line(&format!("{} &", start(host, "node"))));
    list.line("wait");
    list.step("Repeat the start to show any failure; running nodes are unaffected");
    hosts.iter().for_each(|host| list.line(&format!("ssh -n root@{host} systemctl start evenkeel-node")));
}

/// Printed as comments, because users and names are the operator's choice.
fn describe_applications(list: &mut List, cluster: &Cluster, at: &str) {
    list.line("\n# Applications need the access key of a user, and these settings:");
    list.line(&format!("#   evenkeel user create app --allow read,write,manage --cluster {at}/{OPERATOR}"));
    if let Some(endpoint) = cluster.endpoints().first() {
        list.line(&format!("#   export AWS_ENDPOINT_URL_DYNAMODB={endpoint}"));
    }
    list.line(&format!("#   export AWS_CA_BUNDLE={at}/ca.pem"));
}

fn start(host: &str, what: &str) -> String {
    format!("ssh -n root@{host} systemctl enable --now evenkeel-{what}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(zones: &[&str]) -> Cluster {
        let mut cluster = Cluster::new("7".to_owned(), "/data".into(), Vec::new());
        for (at, zone) in zones.iter().enumerate() {
            cluster.add_node(&format!("db{at}"), zone, Some(2)).unwrap();
        }
        cluster.add_router("app", "a").unwrap();
        cluster
    }

    #[test]
    fn each_machine_gets_its_files_and_starts_what_it_has() {
        let cluster = cluster(&["a", "b", "c"]);
        let text = list(&cluster, &cluster.machines, &[], Path::new("my cluster"), true);
        let commands: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let count = |part: &str| commands.iter().filter(|line| line.contains(part)).count();
        assert_eq!(
            (count("scp 'my cluster'/"), count("evenkeel-node &"), count("--now evenkeel-router")),
            (4, 3, 1)
        );
        assert_eq!(count("form = false"), 6, "{text}");
        assert_eq!((count("doctor --config /etc/evenkeel/node.toml"), count("doctor")), (3, 4), "{text}");
        assert_eq!(count("user create"), 0, "the operator creates users: {text}");
        assert!(text.contains("https://app:8000") && !text.contains("ONE REPLICA"), "{text}");
    }

    #[test]
    fn added_machines_skip_bootstrap() {
        let cluster = cluster(&["a", "b"]);
        let text = list(&cluster, &cluster.machines[1..2], &[], Path::new("c"), false);
        assert!(text.contains("scp c/db1/* root@db1:") && !text.contains("db0"), "{text}");
        assert!(!text.contains("form =") && !text.contains("--now evenkeel-router"), "{text}");
        assert!(list(&cluster, &cluster.machines, &[], Path::new("c"), true).contains("ONE REPLICA"));
        let back = Machine { has_router: false, ..cluster.machines[2].clone() };
        let text = list(&cluster, &[back], &[], Path::new("c"), false);
        assert!(text.contains("root@app systemctl enable --now evenkeel-router"), "{text}");
    }

    #[test]
    fn the_manual_deploys_files_as_the_script_does() {
        let mut list = List::default();
        upload(&mut list, "evenkeel-cluster/$host/*", "$host");
        let manual = include_str!("../../../../docs/configuration.md");
        for line in list.text.lines() {
            assert!(manual.contains(line), "docs/configuration.md lacks this line:\n{line}");
        }
    }

    #[test]
    fn a_conversion_gives_the_remaining_routers_a_readable_root_key() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        super::super::tests::init(&directory, &["db0", "--router", "app"]).unwrap();
        super::super::tests::init(&directory, &["db1", "--add", "--encrypt", "--single-replica"]).unwrap();
        let (cluster, changed) = (cluster(&["a", "b"]), ["app", "gone"].map(str::to_owned));
        let text = list(&cluster, &cluster.machines[1..2], &changed, &directory, false);
        let parts = ["app/root.key", "app/router.toml", "root@app 'chown", "try-restart", "evenkeel-node &"];
        let places = parts.map(|part| text.find(part).unwrap_or_else(|| panic!("{part}: {text}")));
        assert!(places.is_sorted() && !text.contains("root@gone"), "{text}");
    }

    #[test]
    fn metadata_servers_start_before_nodes_refer_clients_to_them() {
        let mut cluster = cluster(&["a", "b"]);
        cluster.add_metadata("db1", "b").unwrap();
        cluster.add_metadata("m", "a").unwrap();
        let only = |machine: &Machine| Machine { node: None, has_router: false, ..machine.clone() };
        let added = [only(&cluster.machines[1]), only(&cluster.machines[3])];
        let text = list(&cluster, &added, &[], Path::new("c"), false);
        let place = |part: &str| text.find(part).unwrap_or_else(|| panic!("{part}: {text}"));
        assert!(text.contains("scp c/db1/metadata.toml root@db1:"), "{text}");
        assert!(place("root@m systemctl enable --now evenkeel-metadata") < place("sed -i"), "{text}");
        let expected = r#"a metadata = [\"db1:7100\", \"m:7100\"]" /etc/evenkeel/node.toml"#;
        assert_eq!(text.matches(expected).count(), 2, "{text}");
        let text = list(&cluster, &cluster.machines, &[], Path::new("c"), true);
        assert!(text.contains("evenkeel-metadata") && !text.contains("a metadata ="), "{text}");
    }
}
