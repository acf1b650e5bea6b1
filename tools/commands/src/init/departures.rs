//! What becomes of a machine whose node is removed or replaced.

use super::cluster::{Cluster, Machine};
use super::{CLUSTER_FILE, InitArguments, KEY_FILE, canaries, file_error, malformed, read};
use crate::certs::machines::Machines;
use crate::error::CommandError;
use evenkeel_local::ca::Owner;
use evenkeel_model::NodeId;
use std::fs;
use std::path::Path;

/// The cluster without the `removed` nodes and the replaced one. Their machines leave too, unless they get a new node.
pub fn remaining(before: &Cluster, arguments: &InitArguments, removed: &[NodeId]) -> Cluster {
    let reused: Vec<&str> = arguments.machines.iter().map(|(host, _)| host.as_str()).collect();
    let mut cluster = before.clone();
    cluster.forget_nodes(removed, &reused);
    cluster.forget_nodes(arguments.replaces.map(NodeId).as_slice(), &reused);
    cluster
}

/// Records which certificates end with the replaced node: all but those of the roles for which its machine is named. Must
/// precede any new file, because the new machine may have the same name.
pub fn record(before: &Cluster, arguments: &InitArguments) -> Result<Machines, CommandError> {
    let mut machines = Machines::read(&arguments.directory, None)?;
    if let Some((machine, node)) = before.nodes().find(|(_, node)| Some(node.id) == arguments.replaces) {
        let is_in = |named: &[(String, String)]| named.iter().any(|(host, _)| *host == machine.host);
        let roles = [(Owner::Router, &arguments.routers), (Owner::Metadata, &arguments.metadata)];
        let kept: Vec<Owner> =
            roles.into_iter().filter(|(_, named)| is_in(named)).map(|(owner, _)| owner).collect();
        machines.record_departure(NodeId(node.id), &kept)?;
    }
    Ok(machines)
}

/// Whether the machine with this certificate file belongs to the cluster without its former node.
pub fn stays_without(directory: &Path, certificate: &Path, node: NodeId) -> bool {
    let stays = |machine: &Machine| {
        certificate.parent().is_some_and(|bundle| bundle.ends_with(&machine.host))
            && machine.node.is_none_or(|own| own.id != node.0)
    };
    read(&directory.join(CLUSTER_FILE)).is_ok_and(|cluster| cluster.machines.iter().any(stays))
}

/// Whether this is a directory of `init`, in which the machine with this certificate file has no `users.key`.
pub fn lacks_key_file(directory: &Path, certificate: &Path) -> bool {
    directory.join(CLUSTER_FILE).exists() && !certificate.with_file_name(KEY_FILE).exists()
}

/// Lists the machine of a removed node as a router, so that later commands do not leave it out.
pub fn keep_router(directory: &Path, node: NodeId) -> Result<(), CommandError> {
    let file = directory.join(CLUSTER_FILE);
    if !file.exists() {
        return Ok(());
    }
    let mut cluster = read(&file)?;
    let had_node = |machine: &&mut Machine| machine.node.is_some_and(|own| own.id == node.0);
    let Some(machine) = cluster.machines.iter_mut().find(had_node) else { return Ok(()) };
    (machine.node, machine.has_metadata) = (None, false);
    let host = machine.host.clone();
    canaries::List::read(directory)?.write(directory, &cluster, &[&host])?;
    fs::write(&file, toml::to_string(&cluster).map_err(malformed(&file))?).map_err(file_error(&file))
}

/// Takes the machines of removed nodes out of `machines.toml`. They stay in `cluster.toml`, where `--replaces` and
/// `--keep-router` look them up.
pub fn unlist(directory: &Path, nodes: &[NodeId]) -> Result<(), CommandError> {
    let file = directory.join(CLUSTER_FILE);
    if nodes.is_empty() || !file.exists() {
        return Ok(());
    }
    let mut list = canaries::List::read(directory)?;
    if list.forget(nodes) { list.write(directory, &read(&file)?, &[]) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::super::tests::init;
    use super::*;
    use crate::certs::machines::Known;
    use evenkeel_local::bundles::find;

    /// The certificate files that `certs renew` skips, without a cluster.
    fn ended(directory: &Path) -> Vec<String> {
        let (machines, mut found) = (Machines::read(directory, None).unwrap(), find(directory).unwrap());
        found.retain(|(path, one)| !one.is_ca && machines.has_ended(&Known::default(), path, one));
        found.iter().map(|(path, _)| path.strip_prefix(directory).unwrap().display().to_string()).collect()
    }

    #[test]
    fn a_replaced_machine_loses_its_certificates_unless_it_stays() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        let pem = |file: &str| find(&directory.join(file)).unwrap().remove(0).1;
        let has_departed = |certificate| Machines::read(&directory, None).unwrap().has_departed(certificate);
        init(&directory, &["db1=a", "db2=b", "db3=c", "--metadata", "db2=b", "--metadata", "db3=c"]).unwrap();
        let [first, second, third] = ["db1/router.pem", "db2/router.pem", "db3/router.pem"].map(pem);

        init(&directory, &["db1=a", "--add", "--replaces", "1"]).unwrap();
        assert!(has_departed(&first) && ended(&directory).is_empty(), "a new disk gets new keys");

        init(&directory, &["db4=b", "--add", "--replaces", "2", "--router", "db2=b"]).unwrap();
        assert_eq!(ended(&directory), ["db2/metadata.pem", "db2/node.pem"]);
        assert_eq!(pem("db2/router.pem"), second);
        assert!(stays_without(&directory, &directory.join("db2/router.pem"), NodeId(2)));

        init(&directory, &["db5=c", "--add", "--replaces", "3"]).unwrap();
        assert_eq!(
            ended(&directory)[2..],
            ["db3/http.pem", "db3/metadata.pem", "db3/node.pem", "db3/router.pem"]
        );
        init(&directory, &["--add", "--router", "db3=c"]).unwrap();
        assert_eq!(ended(&directory)[2..], ["db3/metadata.pem", "db3/node.pem"]);
        assert!(has_departed(&third), "a machine that returns gets a new key");
    }

    #[test]
    fn removed_and_replaced_machines_leave_the_list() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        let list = directory.join("machines.toml");
        let hosts = || -> Vec<String> {
            let fleet = evenkeel_machines::Fleet::read(&list).unwrap();
            fleet.machines().iter().map(|machine| machine.host.clone()).collect()
        };
        init(&directory, &["db1=a", "db2=b", "db3=c", "db4=a"]).unwrap();
        let edited = fs::read_to_string(&list).unwrap().replace("zone = \"b\"", "zone = \"z\" # moved");
        fs::write(&list, edited).unwrap();
        unlist(&directory, &[NodeId(1)]).unwrap();
        assert_eq!(hosts(), ["db2", "db3", "db4"]);
        init(&directory, &["db5=c", "--add", "--replaces", "3"]).unwrap();
        assert_eq!(hosts(), ["db2", "db4", "db5"]);
        assert!(fs::read_to_string(&list).unwrap().contains("zone = \"z\" # moved"));
        keep_router(&directory, NodeId(1)).unwrap();
        unlist(&directory, &[NodeId(1)]).unwrap();
        assert_eq!(hosts(), ["db2", "db4", "db5", "db1"], "it stays as a router");
    }

    #[test]
    fn a_key_that_another_machine_has_too_does_not_end() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("cluster");
        init(&directory, &["db1=a", "db2=b", "db3=c"]).unwrap();
        fs::copy(directory.join("db1/router.pem"), directory.join("db3/router.pem")).unwrap();
        init(&directory, &["db4=c", "--add", "--replaces", "3"]).unwrap();
        assert_eq!(ended(&directory), ["db3/node.pem"]);
    }
}
