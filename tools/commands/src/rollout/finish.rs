//! `evenkeel rollout --finish`: switches all nodes to the latest WAL format, which rules out a rollback.

use super::refused;
use crate::certs::machines::{Machines, until_revoked};
use crate::error::CommandError;
use crate::output::announce;
use crate::security::enforce_after_upgrade;
use crate::versions;
use evenkeel_client_core::{Adoption, Client, ClientConfig, Error};
use evenkeel_model::cold::CollectByInsert;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::path::Path;

pub async fn run(cluster: &Path, is_sure: bool) -> Result<(), CommandError> {
    if !is_sure && io::stdin().is_terminal() {
        let reason = "no node can go back to an earlier version afterwards; if you mean it, add --yes";
        return Err(reason.into());
    }
    let client = Client::connect(ClientConfig::from_file(cluster)?.for_operator()).await?;
    let done = async {
        finish(&client).await?;
        // Before enforcement, which may deny this client's certificate.
        if let Some(mut machines) = Machines::of_cluster(cluster, None)? {
            machines.sync(&client).await?;
            until_revoked(&client).await?;
        }
        enforce_after_upgrade(&client, cluster).await
    }
    .await;
    client.close().await;
    done
}

async fn finish(client: &Client) -> Result<(), CommandError> {
    let nodes = client.admin().node_versions().await?;
    versions::summary(&nodes).lines().for_each(announce);
    let programs = nodes.iter().filter_map(|node| Some(node.versions.as_ref().ok()?.program.as_str()));
    check_one_release(programs).map_err(refused)?;
    let adoptions = client.admin().adopt_formats().await.map_err(|error| match error {
        Error::Invalid { message, .. } => refused(message),
        error => error.into(),
    })?;
    match not_upgraded(&adoptions) {
        Some(not_upgraded) => Err(not_upgraded.into()),
        None => {
            announce(format_args!("all {} cores write the latest WAL format", adoptions.len()));
            Ok(())
        }
    }
}

/// Success means that the rollout is complete, even if both releases have the same formats.
fn check_one_release<'a>(programs: impl Iterator<Item = &'a str>) -> Result<(), String> {
    let releases: BTreeSet<&str> =
        programs.filter_map(|program| program.split('+').next()).collect_by_insert();
    if releases.len() <= 1 {
        return Ok(());
    }
    let releases = Vec::from_iter(releases).join(", ");
    Err(format!("the nodes run different versions: {releases}; complete the rollout first"))
}

/// The cores that were not upgraded, with reasons.
fn not_upgraded(adoptions: &[Adoption]) -> Option<String> {
    let fault = |adoption: &Adoption| {
        let reason = adoption.result.as_ref().err()?;
        Some(format!("{} still writes the previous WAL format: {reason}", adoption.core))
    };
    let faults: Vec<String> = adoptions.iter().filter_map(fault).collect();
    (!faults.is_empty()).then(|| faults.join("\n") + "\nit is safe to run this command again")
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{NodeId, ShardAddr, ShardId};

    #[test]
    fn nodes_may_differ_in_commit_but_not_in_release() {
        assert_eq!(check_one_release(["0.2.0+abc", "0.2.0"].into_iter()), Ok(()));
        assert!(check_one_release(["0.2.0+abc", "0.1.0"].into_iter()).unwrap_err().contains("0.1.0, 0.2.0;"));
    }

    #[test]
    fn cores_that_were_not_upgraded_are_listed() {
        let adoption = |shard: u16, result: Result<(), String>| Adoption {
            core: ShardAddr { node: NodeId(3), shard: ShardId(shard) },
            result,
        };
        assert_eq!(not_upgraded(&[adoption(0, Ok(()))]), None);
        let message =
            not_upgraded(&[adoption(0, Ok(())), adoption(1, Err("the disk is full".to_owned()))]).unwrap();
        assert!(message.starts_with("shard 1 of node 3 still writes the previous"), "{message}");
    }
}
