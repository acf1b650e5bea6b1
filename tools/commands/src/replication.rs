//! `evenkeel node replication`: the operator's consent to a single replica on several nodes.
//!
//! The consent is a row of the catalogue, which earlier releases ignore. It changes no placement: a cluster has three
//! replicas whenever it has three zones.

use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, print, print_json};
use clap::Args;
use evenkeel_client_core::{Client, Error};
use evenkeel_model::catalogue::SINGLE_REPLICA;
use serde_json::json;

#[derive(Args, Clone, Debug)]
pub struct ReplicationArguments {
    /// Accept that with fewer than three zones each item has one replica, and is lost with its machine.
    #[arg(long)]
    single_replica: bool,
    /// Withdraw that choice.
    #[arg(long, conflicts_with = "single_replica")]
    require_three: bool,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(arguments: &ReplicationArguments) -> Result<(), CommandError> {
    let ReplicationArguments { single_replica, require_three, cluster } = arguments;
    cluster.ask(async |client| {
        if *single_replica || *require_three {
            record(client, *single_replica).await?;
        }
        let (replicas, is_accepted) =
            (client.admin().cluster_state().await?.copies_wanted, is_accepted(client).await?);
        let choice = if is_accepted { "accepted" } else { "not accepted" };
        Ok(match cluster.output {
            Output::Json => print_json(&json!({ "replicas": replicas, "single_replica": is_accepted })),
            Output::Table => print(&format!(
                "replicas per partition: {replicas}\na single replica on several nodes is {choice}\n"
            )),
        }?)
    })
}

pub async fn record(client: &Client, is_accepted: bool) -> Result<(), Error> {
    client.change_security(SINGLE_REPLICA, is_accepted.then(Vec::new), None).await.map(drop)
}

pub async fn is_accepted(client: &Client) -> Result<bool, Error> {
    Ok(client.security_row(SINGLE_REPLICA).await?.is_some())
}
