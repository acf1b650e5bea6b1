//! `evenkeel node list`, `drain` and `remove`: the nodes of a cluster, and how they leave it.

use crate::certs::machines::{Machines, remove_node};
use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json, size, span};
use crate::secrets::removed_machines::{self, KeyCopy};
use crate::{replication, versions};
use clap::Subcommand;
use evenkeel_client_core::health::{self, WaitCause};
use evenkeel_client_core::{Client, ClusterState, NodeChange, NodeState};
use evenkeel_console::json_view::{self, awaited, busy, present};
use evenkeel_console::names::NodeNames;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{NodeId, NodeStatus};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

const DRAIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long polls may keep failing; longer than an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// What can be done with the nodes of a cluster.
#[derive(Subcommand, Clone, Debug)]
pub enum NodesCommand {
    /// List the nodes with their address, state and replicas.
    List {
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Show each node's software, protocol and WAL format versions.
    Versions {
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Show the number of replicas, or accept a single one on several nodes.
    ///
    /// Replication needs three zones. With several nodes in fewer, `evenkeel status --check` fails until you accept that.
    Replication(replication::ReplicationArguments),
    /// Move all replicas off a node so that it can be shut down.
    ///
    /// A node is drained once it has no replicas and the archive has all its writes.
    ///
    /// If the remaining nodes could not take the replicas, the command fails and drains none of the given nodes.
    Drain {
        /// Node ids or names.
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        /// Drain even without a destination. The replicas move once a suitable node is up.
        #[arg(long, conflicts_with = "cancel")]
        force: bool,
        /// Finish the drain although the archive lacks writes that only this node has. Point-in-time recovery then has a gap.
        #[arg(long, conflicts_with = "cancel")]
        accept_archive_gap: bool,
        /// Wait until the drain finishes. Fails if it is cancelled meanwhile.
        #[arg(long)]
        wait: bool,
        /// Cancel the drain: the node keeps its replicas and accepts new ones.
        #[arg(long, conflicts_with = "wait")]
        cancel: bool,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// Permanently remove a node. Its replicas are rebuilt elsewhere at once, and its id is never reused.
    ///
    /// A running node that still holds replicas must be drained first. The other certificates of its machine, such as
    /// router.pem, are revoked. Its copy of users.key stays valid until `evenkeel user rotate-key-file`.
    Remove {
        /// Node id or name.
        node: String,
        /// The machine stays as a router: keep its router.pem valid.
        #[arg(long)]
        keep_router: bool,
        /// The machine has no copy of users.key, because its disks are wiped or it never had one.
        #[arg(long, conflicts_with = "keep_router")]
        wiped: bool,
        /// CA directory, with the machine's certificates [default: the one with the client's certificate, else
        /// ./evenkeel-cluster].
        #[arg(long = "dir", value_name = "DIR")]
        directory: Option<PathBuf>,
        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

pub fn run(command: &NodesCommand) -> Result<(), CommandError> {
    match command {
        NodesCommand::List { cluster } => cluster.ask(async |client| {
            let (state, blocked) = drain_state(client).await?;
            print_list(&state, &blocked, &client.admin().node_names().await?, cluster.output)
        }),
        NodesCommand::Versions { cluster } => versions::run(cluster),
        NodesCommand::Replication(arguments) => replication::run(arguments),
        NodesCommand::Drain { nodes, force, accept_archive_gap, wait, cancel, cluster } => {
            cluster.ask(async |client| {
                let mut ids = Vec::new();
                for node in nodes {
                    ids.push(resolve(client, node).await?);
                }
                if *cancel || *force {
                    for &id in &ids {
                        client
                            .admin()
                            .change_node(id, if *cancel { NodeChange::KeepOn } else { NodeChange::Drain })
                            .await?;
                    }
                } else if let Err(mut error) = client.admin().drain_nodes(&ids).await {
                    if let evenkeel_client_core::Error::Invalid { message, .. } = &mut error {
                        *message = NodeNames::read(client).await.annotate(message);
                    }
                    return Err(error.into());
                }
                if *accept_archive_gap || *cancel {
                    accept_gaps(client, &ids, *accept_archive_gap).await?;
                }
                let state = if *wait {
                    until_empty(client, &ids).await?
                } else {
                    client.admin().cluster_state().await?
                };
                print_changed(&state, &ids, cluster.output)?;
                if *wait { require_drained(&state, &ids) } else { Ok(()) }
            })
        }
        NodesCommand::Remove { node, keep_router, wiped, directory, cluster } => {
            cluster.ask(async |client| {
                let node = resolve(client, node).await?;
                let machines = Machines::of_cluster(cluster.file(), directory.as_deref())?;
                let has_no_copy =
                    *wiped || machines.as_ref().is_some_and(|machines| machines.lacks_key_file(node));
                remove_node(client, machines, node, *keep_router).await?;
                let copy = if has_no_copy || *keep_router { KeyCopy::Harmless } else { KeyCopy::Dangerous };
                if removed_machines::record(client, node, copy).await? == KeyCopy::Dangerous {
                    removed_machines::remaining_step(&[node]).into_iter().for_each(eprint);
                }
                print_changed(&client.admin().cluster_state().await?, &[node], cluster.output)
            })
        }
    }
}

/// Sets whether these nodes' drains may finish without the archive.
async fn accept_gaps(
    client: &Client,
    ids: &[NodeId],
    is_accepted: bool,
) -> Result<(), evenkeel_client_core::Error> {
    for name in ids.iter().copied().map(health::archive_gap_setting) {
        if client.security_row(&name).await?.is_some() != is_accepted {
            client.change_security(&name, is_accepted.then(Vec::new), None).await?;
        }
    }
    Ok(())
}

/// The node with this id, or the latest one with this name.
async fn resolve(client: &Client, node: &str) -> Result<NodeId, evenkeel_client_core::Error> {
    if let Ok(id) = node.parse() {
        return Ok(NodeId(id));
    }
    let (state, names) = (client.admin().cluster_state().await?, client.admin().node_names().await?);
    let found = names.into_iter().rfind(|(id, name)| name == node && find(&state, *id).is_some());
    let message = format!("node {node} does not exist; see `evenkeel node list`");
    found.map(|(id, _)| id).ok_or(evenkeel_client_core::Error::invalid(message))
}

/// The cluster's state and, during a drain, its lines about what holds that up.
async fn drain_state(client: &Client) -> Result<(ClusterState, Vec<String>), evenkeel_client_core::Error> {
    let state = client.admin().cluster_state().await?;
    if state.waiting.is_empty() || !state.nodes.iter().any(is_still_draining) {
        return Ok((state, Vec::new()));
    }
    let blocked = drain_lines(health::waits(client).await?);
    Ok((state, blocked))
}

fn drain_lines(waits: Vec<(Option<WaitCause>, String)>) -> Vec<String> {
    waits
        .into_iter()
        .filter(|(cause, _)| matches!(cause, Some(WaitCause::Placement | WaitCause::Unarchived)))
        .map(|(_, line)| line)
        .collect()
}

/// Waits until these nodes have no replicas left to move.
async fn until_empty(client: &Client, ids: &[NodeId]) -> Result<ClusterState, CommandError> {
    let style = ProgressStyle::with_template("{bar:30} {pos} of {len} replicas moved");
    // Shown on a terminal only.
    let bar = ProgressBar::new(0).with_style(style.expect("the template is right"));
    let (mut last_ok, mut known) = (Instant::now(), BTreeMap::new());
    loop {
        match drain_state(client).await {
            Ok((state, blocked)) => {
                last_ok = Instant::now();
                let leaving =
                    ids.iter().filter_map(|&id| find(&state, id)).filter(|node| is_still_draining(node));
                let left: u64 = leaving.clone().map(|node| node.copies).sum();
                let now: BTreeMap<_, _> =
                    leaving.flat_map(|node| obstacles(&state, &blocked, node)).collect_by_insert();
                if left == 0 {
                    bar.finish_and_clear();
                    return Ok(state);
                }
                bar.set_length(bar.length().unwrap_or(0).max(left));
                bar.set_position(bar.length().unwrap_or(0) - left);
                let added = now.iter().filter(|(reason, _)| !known.contains_key(*reason));
                added.for_each(|(_, line)| bar.suspend(|| eprint(line)));
                known = now;
            }
            // The node may have led the catalogue; a new leader follows soon.
            Err(_) if last_ok.elapsed() < RETRY_TIMEOUT => {}
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
    }
}

/// Termination hooks stop a machine once `--wait` has succeeded, so a cancelled drain must fail.
fn require_drained(state: &ClusterState, ids: &[NodeId]) -> Result<(), CommandError> {
    let mut nodes = ids.iter().filter_map(|&id| find(state, id));
    match nodes.find(|node| node.copies > 0 && node.life != NodeStatus::Gone) {
        Some(node) => Err(failure!("the drain of node {} was cancelled; do not stop it", node.address.id)),
        None => Ok(()),
    }
}

/// Whether a node is draining and has replicas left. The drain may have been cancelled.
fn is_still_draining(node: &NodeState) -> bool {
    node.life == NodeStatus::Draining && node.copies > 0
}

/// What blocks a drain, with a message per reason. Partitions' wait reasons are not attributed to a node.
fn obstacles(state: &ClusterState, blocked: &[String], node: &NodeState) -> BTreeMap<String, String> {
    let awaited = awaited(state, node).map(|awaited| {
        let line = kept(node, &awaited);
        (awaited, line)
    });
    // A line may open with a count that falls as replicas move, which is no reason to print it again.
    let key = |line: &str| line.split_once(": ").map_or(line, |(_, reason)| reason).to_owned();
    awaited.into_iter().chain(blocked.iter().map(|line| (key(line), line.clone()))).collect_by_insert()
}

fn find(state: &ClusterState, node: NodeId) -> Option<&NodeState> {
    state.nodes.iter().find(|present| present.address.id == node)
}

/// A short label for a node's state.
pub fn node_status(node: &NodeState) -> &'static str {
    match node.life {
        NodeStatus::Draining if node.copies == 0 => "drained",
        life => life.name(),
    }
}

fn print_list(
    state: &ClusterState,
    blocked: &[String],
    names: &BTreeMap<NodeId, String>,
    output: Output,
) -> Result<(), CommandError> {
    match output {
        Output::Table => print(&(list(state, names) + &blockers(state, blocked)))?,
        Output::Json => {
            let nodes = present(state).map(|node| {
                let mut json = json_view::node(state, node);
                json["name"] = names.get(&node.address.id).cloned().into();
                json
            });
            print_json(&Value::Array(nodes.collect()))?;
        }
    }
    Ok(())
}

fn list(state: &ClusterState, names: &BTreeMap<NodeId, String>) -> String {
    let row = |node: &NodeState| {
        let [leads, requests_per_second] = busy(node);
        [
            node.address.id.to_string()
                + &names.get(&node.address.id).map(|name| format!(" ({name})")).unwrap_or_default(),
            node.address.zone.clone(),
            format!("{}:{}", evenkeel_process::config::in_url(&node.address.host), node.address.port_base),
            node.address.shards.to_string(),
            node_status(node).to_owned(),
            node.life_ms.map_or("-".to_owned(), span),
            node.copies.to_string(),
            leads.to_string(),
            requests_per_second.to_string(),
            size(node.load.used_bytes),
            size(node.load.free_bytes),
        ]
    };
    let head = [
        "NODE",
        "ZONE",
        "ADDRESS",
        "SHARDS",
        "STATE",
        "SINCE",
        "REPLICAS",
        "LEADERS",
        "REQUESTS/S",
        "USED",
        "FREE",
    ];
    columns(head, &present(state).map(row).collect::<Vec<_>>())
}

/// One line per reason that blocks a drain, printed below the list.
fn blockers(state: &ClusterState, blocked: &[String]) -> String {
    let leaving = state.nodes.iter().filter(|node| is_still_draining(node));
    let lines: BTreeSet<String> =
        leaving.flat_map(|node| obstacles(state, blocked, node).into_values()).collect_by_insert();
    let space = if lines.is_empty() { "" } else { "\n" };
    lines.iter().fold(space.to_owned(), |text, line| text + line + "\n")
}

/// Prints one line of text or JSON per node.
fn print_changed(state: &ClusterState, ids: &[NodeId], output: Output) -> Result<(), CommandError> {
    for node in ids.iter().filter_map(|&id| find(state, id)) {
        match output {
            Output::Table => print(&format!("{}\n", changed(state, node)))?,
            Output::Json => print_json(&json_view::node(state, node))?,
        }
    }
    Ok(())
}

fn kept(node: &NodeState, awaited: &str) -> String {
    format!("node {} keeps its {} replicas until {awaited}", node.address.id, node.copies)
}

fn changed(state: &ClusterState, node: &NodeState) -> String {
    let (id, copies) = (node.address.id, node.copies);
    match node.life {
        NodeStatus::Draining if copies == 0 => {
            format!("node {id} is drained and can be shut down")
        }
        NodeStatus::Draining => match awaited(state, node) {
            Some(awaited) => kept(node, &awaited),
            None => format!(
                "node {id} has {copies} replicas to move; `evenkeel node drain {id} --wait` waits for that"
            ),
        },
        NodeStatus::Gone => format!("node {id} is permanently removed"),
        status => format!("node {id} is {status} and keeps its replicas"),
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use evenkeel_client_core::{NodeAddress, ShardLoad};

    pub fn node(id: u32, zone: &str, life: NodeStatus, copies: u64) -> NodeState {
        let (zone, host) = (zone.to_owned(), "10.0.0.1".to_owned());
        NodeState {
            address: NodeAddress { id: NodeId(id), zone, host, port_base: 7101, shards: 2 },
            life,
            life_ms: Some(180_000),
            silent_ms: 0,
            copies,
            load: ShardLoad { leaders: 3, used_bytes: 5 << 30, ..ShardLoad::default() },
        }
    }

    pub fn state(nodes: Vec<NodeState>) -> ClusterState {
        ClusterState {
            nodes,
            copies_wanted: 3,
            partitions: [0, 0, 0, 7],
            replace_after_ms: 300_000,
            ..ClusterState::default()
        }
    }

    #[test]
    fn nodes_that_are_gone_are_listed_only_while_they_are_missed() {
        let nodes = vec![
            node(1, "a", NodeStatus::Up, 7),
            node(2, "b", NodeStatus::Gone, 0),
            node(3, "c", NodeStatus::Gone, 2),
            node(4, "c", NodeStatus::Draining, 0),
        ];
        let text = list(&state(nodes), &BTreeMap::new());
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 4, "{text}");
        assert!(lines[1].starts_with("1     a     10.0.0.1:7101  2       up       3 min  7"), "{text}");
        assert!(lines[2].contains("gone") && lines[3].contains("drained"), "{text}");
    }

    #[test]
    fn waiting_for_a_cancelled_drain_fails() {
        let state = state(vec![
            node(1, "a", NodeStatus::Draining, 0),
            node(2, "b", NodeStatus::Gone, 2),
            node(3, "c", NodeStatus::Up, 4),
        ]);
        require_drained(&state, &[NodeId(1), NodeId(2)]).unwrap();
        let error = require_drained(&state, &[NodeId(1), NodeId(3)]).unwrap_err();
        assert_eq!(error.to_string(), "the drain of node 3 was cancelled; do not stop it");
    }

    #[test]
    fn draining_a_node_prints_the_next_step() {
        let nodes = vec![
            node(1, "a", NodeStatus::Draining, 7),
            node(2, "a", NodeStatus::Up, 0),
            node(3, "b", NodeStatus::Draining, 7),
            node(4, "b", NodeStatus::Down, 0),
            node(5, "c", NodeStatus::Draining, 0),
        ];
        let state = state(nodes);
        let message = |id| changed(&state, find(&state, NodeId(id)).unwrap());
        assert!(message(1).starts_with("node 1 has 7 replicas to move"), "{}", message(1));
        assert_eq!(message(3), "node 3 keeps its 7 replicas until another node of zone b is up");
        assert!(message(5).ends_with("is drained and can be shut down"), "{}", message(5));
        let wide = ["a", "c", "d"].map(|zone| node(9, zone, NodeStatus::Up, 0));
        let wide = ClusterState { nodes: [&state.nodes[2..3], &wide].concat(), ..state.clone() };
        assert_eq!(awaited(&wide, &wide.nodes[0]), None, "its copies may go to another zone");
        let small = ClusterState { copies_wanted: 1, partitions: [0, 7, 0, 0], ..state.clone() };
        let output = changed(&small, find(&small, NodeId(1)).unwrap());
        assert_eq!(output, "node 1 keeps its 7 replicas until there are nodes in three zones");
    }

    #[test]
    fn the_list_shows_what_blocks_a_drain() {
        let full = "partition 4 and 2 more are waiting: no other node in zone a has space for a replica";
        let blocked = drain_lines(vec![
            (Some(WaitCause::Placement), full.to_owned()),
            (Some(WaitCause::Capacity), "node 2 has no space for more replicas".to_owned()),
            (Some(WaitCause::Restore), "table t is being restored: 0 of 3 partitions".to_owned()),
        ]);
        let blockers = |status| {
            let nodes =
                vec![node(1, "a", status, 7), node(2, "a", NodeStatus::Up, 7), node(3, "b", status, 7)];
            blockers(&state(nodes), &blocked)
        };
        let alone = "node 3 keeps its 7 replicas until another node of zone b is up";
        assert_eq!(blockers(NodeStatus::Draining), format!("\n{alone}\n{full}\n"));
        assert_eq!(blockers(NodeStatus::Up), "");
    }

    #[test]
    fn drain_waits_until_no_replicas_remain() {
        let waits = |status, copies| is_still_draining(&node(1, "a", status, copies));
        assert!(waits(NodeStatus::Draining, 7) && !waits(NodeStatus::Draining, 0));
        assert!(!waits(NodeStatus::Up, 7), "it keeps them after all");
    }
}
