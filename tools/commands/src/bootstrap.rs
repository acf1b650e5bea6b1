//! `evenkeel bootstrap`: forms a cluster from nodes without configured ids, and waits until they are up.

use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, eprint, print, print_json};
use crate::replication;
use clap::Args;
use evenkeel_client_core::{ClientFile, TlsFiles};
use evenkeel_model::NodeStatus;
use evenkeel_process::{Reminder, TlsSection};
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args)]
pub struct BootstrapArguments {
    /// Number of nodes to wait for. Several need three zones, or --single-replica.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    nodes: u16,
    /// Accept several nodes in fewer than three zones. Each item then has one replica, and is lost with its machine.
    #[arg(long)]
    single_replica: bool,
    /// How long to wait.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = evenkeel_model::text::duration::parse)]
    wait: Duration,
    /// Only wait for the nodes of an existing cluster.
    #[arg(long)]
    no_form: bool,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub fn run(arguments: &BootstrapArguments) -> Result<(), CommandError> {
    let BootstrapArguments { nodes, single_replica, wait, no_form, cluster } = arguments;
    let (began, file, wanted) = (Instant::now(), ClientFile::read(cluster.file())?, usize::from(*nodes));
    let id = cluster.id()?.ok_or_else(|| {
        format!("{} must have the nodes' cluster id: cluster = \"ID\"", cluster.file().display())
    })?;
    let TlsFiles { ca, certificate, key } = file.tls;
    let tls = TlsSection { ca, certificate, key };
    let may_form = !no_form && count_up(cluster).is_err();
    if may_form && wanted == 2 && !single_replica {
        let reason = "replication needs three zones, so on two nodes each item has one replica and is lost with its \
                      machine; add a node, or accept that with --single-replica";
        return Err(reason.into());
    }
    let is_new = may_form
        && evenkeel_node::bootstrap(id, file.seeds, tls, wanted, *single_replica, *wait, progress())
            .map_err(|reason| format!("cannot form the cluster: {reason}"))?;
    let report = progress();
    let up = loop {
        let reason = match count_up(cluster) {
            Ok(up) if up >= wanted => break up,
            Ok(up) => format!("{up} of {wanted} nodes are up"),
            Err(reason) => reason,
        };
        if began.elapsed() >= *wait {
            return Err(
                format!("the cluster is not ready after {wait:?}: {reason}; see the nodes' logs").into()
            );
        }
        report(&reason);
        std::thread::sleep(POLL_INTERVAL);
    };
    if *single_replica {
        cluster.ask(async |client| Ok(replication::record(client, true).await?))?;
    }
    Ok(match cluster.output {
        Output::Json => print_json(&json!({ "cluster": id.to_string(), "formed": is_new, "nodes_up": up })),
        Output::Table => {
            print(&format!("cluster {id} {}; nodes up: {up}\n", if is_new { "is formed" } else { "exists" }))
        }
    }?)
}

fn progress() -> Box<dyn Fn(&str) + Send> {
    let reminder = Reminder::default();
    Box::new(move |reason| {
        if reminder.is_due(reason) {
            eprint(format_args!("waiting: {reason}"));
        }
    })
}

/// The nodes that are up and respond now. The status alone lags a failure by seconds.
fn count_up(cluster: &ClusterArguments) -> Result<usize, String> {
    let mut up = 0;
    let counted = cluster.ask(async |client| {
        let nodes = client.admin().cluster_state().await?.nodes;
        let is_up = |id| nodes.iter().any(|node| node.address.id == id && node.life == NodeStatus::Up);
        let responses = client.admin().node_versions().await?;
        up = responses.iter().filter(|response| response.versions.is_ok() && is_up(response.node)).count();
        Ok(())
    });
    counted.map(|()| up).map_err(|error| error.to_string())
}
