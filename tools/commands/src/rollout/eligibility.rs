//! Rejects the rolling upgrade of a cluster that is older than a finalized 0.5.0.
//!
//! Its first upgraded node would exit anyway, but only after its machine has been changed.

use super::refused;
use crate::error::CommandError;
use crate::output::announce;
use evenkeel_client_core::{Cause, Client, ClientConfig, Error, NodeVersions};
use evenkeel_node::MIGRATION_STEPS;
use evenkeel_storage::LOG_VERSION_MIN;
use std::path::Path;

/// Connects to a cluster that can be upgraded node by node.
pub async fn connect(cluster: &Path) -> Result<Client, CommandError> {
    Ok(inspect(cluster).await??)
}

/// `evenkeel rollout --check-versions`. An unreachable cluster passes, because the chart also runs this before there is one.
pub async fn run(cluster: &Path) -> Result<(), CommandError> {
    match inspect(cluster).await? {
        Ok(client) => {
            if let Err(error) = super::notices::print(&client).await {
                announce(format_args!("the policies and keys were not checked: {error}"));
            }
            client.close().await;
            announce("the cluster can be upgraded node by node");
        }
        Err(error) => announce(format_args!("the versions were not checked: {error}")),
    }
    Ok(())
}

/// Fails if the cluster is too old. The inner error is that of a cluster that does not report its versions.
async fn inspect(cluster: &Path) -> Result<Result<Client, Error>, CommandError> {
    let config = ClientConfig::from_file(cluster)?.for_operator();
    let found = async {
        let client = Client::connect(config).await?;
        client.admin().node_versions().await.map(|nodes| (client, nodes))
    };
    let found = found.await;
    check(found.as_ref().map(|(_, nodes)| &nodes[..])).map_err(refused)?;
    Ok(found.map(|(client, _)| client))
}

fn check(nodes: Result<&[NodeVersions], &Error>) -> Result<(), String> {
    let outdated = |NodeVersions { node, versions }: &NodeVersions| {
        let of = versions.as_ref().ok().filter(|of| of.log < LOG_VERSION_MIN)?;
        Some(format!("node {node} runs {} with WAL version {}", of.program, of.log))
    };
    let evidence = match nodes {
        Ok(nodes) => nodes.iter().find_map(outdated),
        // Releases before 0.5.0 fail the handshake.
        Err(error) => (error.cause() == Some(Cause::VersionMismatch)).then(|| error.to_string()),
    };
    let Some(evidence) = evidence else { return Ok(()) };
    Err(format!(
        "only a cluster that has run `rollout --finish` under 0.5.0 can be upgraded node by node.\n  \
         {evidence}\n{MIGRATION_STEPS}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::Versions;
    use evenkeel_model::NodeId;

    #[test]
    fn one_outdated_wal_prevents_a_rollout() {
        let with = |logs: [Option<u16>; 2]| {
            let node = |(id, log): (u32, Option<u16>)| NodeVersions {
                node: NodeId(id),
                versions: log.map(Versions::own).ok_or_else(|| "no response".to_owned()),
            };
            check(Ok(&(1..).zip(logs).map(node).collect::<Vec<_>>()))
        };
        assert_eq!([with([Some(10), Some(11)]), with([None, Some(10)])], [Ok(()), Ok(())]);
        let error = with([Some(10), Some(9)]).unwrap_err();
        assert!(error.contains("node 2 runs") && error.ends_with(MIGRATION_STEPS), "{error}");
    }

    #[test]
    fn a_version_mismatch_prevents_a_rollout_unlike_other_connection_errors() {
        let with = |cause| {
            check(Err(&Error::Mismatch { cause, node_version: Some(8), message: "it runs 0.3.0".to_owned() }))
        };
        assert_eq!(
            [with(Cause::OtherCluster), check(Err(&Error::Seeds { seeds: Vec::new() }))],
            [Ok(()), Ok(())]
        );
        assert!(with(Cause::VersionMismatch).unwrap_err().contains("it runs 0.3.0"));
    }
}
