//! `evenkeel status`: a short health summary. Whatever is healthy takes one line.

mod archive;
mod check;
mod outage;
mod panics;

use crate::cluster::ClusterArguments;
use crate::encryption::EncryptionReport;
use crate::error::CommandError;
use crate::nodes::node_status;
use crate::output::{Output, columns, print, print_json, span, warning_lines};
use crate::secrets::{CA_REPLACEMENT, CA_WARNING};
use crate::{policy, region, replication, security, versions};
use clap::Args;
use evenkeel_client_core::global_tables::GlobalTableRow;
use evenkeel_client_core::health::{self, ClusterHealth, PanicReport, Problems, Restorable, WaitCause};
use evenkeel_client_core::{
    Blame, Client, ClusterState, CoreArchive, EndangeredPartition, HealingState, MetadataReport, NodeState,
    NodeVersions,
};
use evenkeel_console::json_view::{self, awaited, is_unreplicated, present};
use evenkeel_console::names::NodeNames;
use evenkeel_console::outage::RECOVER;
use evenkeel_console::{problems, regions, restorable};
use evenkeel_model::catalogue::SINGLE_REPLICA;
use evenkeel_model::{NodeId, NodeStatus};
use evenkeel_process::samples::{missing_issuer_keys, routers_without_archive};
use evenkeel_process::system::now_ms;
use serde_json::Value;
use std::collections::BTreeMap;

/// A node's missing heartbeats are shown after this many milliseconds.
const SILENT_MS: u64 = 10_000;

#[derive(Args, Clone, Debug)]
pub struct StatusArguments {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// Exit with status 4 if the cluster is degraded, and list the reasons. An unavailable cluster gives status 1.
    #[arg(long)]
    check: bool,
    /// Short for `--output json`.
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

/// The reasons why `--check` failed. It has its own exit status.
#[derive(Debug, thiserror::Error)]
#[error("the cluster is degraded:\n  {}", .0.join("\n  "))]
pub struct Degraded(pub Vec<String>);

/// The status of a cluster that responds.
pub struct Report {
    state: ClusterState,
    names: NodeNames,
    waits: Vec<(Option<WaitCause>, String)>,
    accepts_single_replica: bool,
    /// One line per router and issuer without signing keys.
    issuer_faults: Vec<String>,
    /// One line per router without the archive that point-in-time recovery needs.
    archive_faults: Vec<String>,
    /// Out-of-sync replicas, failing jobs and stuck transactions.
    pub problems: Problems,
    panics: Vec<(NodeId, PanicReport)>,
    servers: Vec<MetadataReport>,
    versions: Vec<NodeVersions>,
    archive: Vec<CoreArchive>,
    restorable: Restorable,
    encryption: EncryptionReport,
    global_tables: Vec<GlobalTableRow>,
    now_ms: u64,
    is_enforced: bool,
    trusts_old_ca: bool,
    /// Policies that grant more than in AWS, and pairings with retired CAs.
    security_warnings: Vec<String>,
}

impl Report {
    pub async fn read(client: &Client) -> Result<Report, evenkeel_client_core::Error> {
        let ClusterHealth { state, problems, .. } = health::describe(client).await?;
        let servers = client.metadata_servers().await.unwrap_or_default();
        let rows = client.security_rows().await?;
        let (is_enforced, trusts_old_ca) = (rows.is_enforced(), rows.get(CA_REPLACEMENT).is_some());
        let (waits, details, panics, archive, restorable, encryption, versions) = tokio::try_join!(
            health::waits(client),
            async { Ok(health::recent_details(client, &state).await) },
            async { Ok(health::last_panics(client, &state).await) },
            client.archive_states(),
            health::restorable(client, true),
            EncryptionReport::read(client),
            client.admin().node_versions()
        )?;
        let retired = region::status::retired_authorities(client, rows.pairings()).await;
        Ok(Report {
            names: NodeNames::read(client).await,
            security_warnings: [policy::arns::warnings(&rows), retired].concat(),
            waits,
            accepts_single_replica: rows.get(SINGLE_REPLICA).is_some(),
            issuer_faults: issuer_faults(&details),
            archive_faults: archive_faults(client, &details).await,
            is_enforced,
            trusts_old_ca,
            state,
            problems,
            panics,
            servers,
            versions,
            archive,
            restorable,
            encryption,
            global_tables: client.global_tables().await?,
            now_ms: now_ms(),
        })
    }

    /// The status and the result of the check.
    pub fn as_json(&self) -> Value {
        let mut shown = json_view::cluster(&self.state, &self.servers);
        self.names.add_to(&mut shown);
        shown["archive"] = archive::as_json(&self.archive);
        shown["restorable"] = restorable::as_json(&self.restorable);
        shown["problems"] = problems::as_json(&self.problems);
        shown["panics"] = panics::as_json(&self.panics);
        shown["security"] = security::as_json(self.is_enforced);
        shown["security"]["trusts_old_ca"] = self.trusts_old_ca.into();
        shown["security"]["warnings"] = self.security_warnings.clone().into();
        shown["encryption"] = self.encryption.as_json();
        shown["global_tables"] = regions::as_json(&self.global_tables);
        shown["versions"] = self.versions.iter().map(versions::as_json).collect();
        shown["check"] = check::as_json(&check::reasons(self));
        shown
    }

    /// The risk of a single replica, unless the operator has accepted it.
    fn unaccepted_risk(&self) -> Option<String> {
        replication::risk(&self.state).filter(|_| !self.accepts_single_replica)
    }

    fn as_text(&self) -> String {
        let Report { state, problems, servers, archive, now_ms, .. } = self;
        text(state, problems)
            + &panics::text(&self.panics, *now_ms)
            + &warning_lines(self.unaccepted_risk().as_slice())
            + &faulty(state, servers)
            + &archive::text(archive, &self.restorable, state, *now_ms)
            + &self.encryption.summary()
            + if self.is_enforced { "" } else { security::WARNING }
            + if self.trusts_old_ca { CA_WARNING } else { "" }
            + &warning_lines(&self.archive_faults)
            + &warning_lines(&self.issuer_faults)
            + &warning_lines(&self.security_warnings)
            + &region::status::summary(&self.global_tables, *now_ms)
            + &versions::summary(&self.versions)
    }
}

pub fn run(arguments: &StatusArguments) -> Result<(), CommandError> {
    let output = if arguments.json { Output::Json } else { arguments.cluster.output };
    let mut reasons = Vec::new();
    let result = arguments.cluster.ask(async |client| {
        let report = Report::read(client).await?;
        reasons.extend(check::reasons(&report).into_iter().map(|reason| reason.message));
        match output {
            Output::Table => Ok(print(&report.names.annotate(&report.as_text()))?),
            Output::Json => Ok(print_json(&report.as_json())?),
        }
    });
    if let Err(error) = &result
        && error
            .downcast_ref::<evenkeel_client_core::Error>()
            .is_some_and(|error| error.blame() != Blame::Application)
    {
        outage::report(&arguments.cluster, output)?;
    }
    result?;
    if arguments.check && !reasons.is_empty() { Err(Degraded(reasons).into()) } else { Ok(()) }
}

async fn archive_faults(client: &Client, details: &[String]) -> Vec<String> {
    let routers = routers_without_archive(details);
    // Nodes of release 0.4.0 do not tell a console.
    if routers.is_empty() || !health::has_recovery(client).await.unwrap_or(false) {
        return Vec::new();
    }
    let line = |router| {
        format!(
            "point-in-time recovery is enabled, but router {router} has no [archive] section, and cannot restore"
        )
    };
    routers.into_iter().map(line).collect()
}

fn issuer_faults(details: &[String]) -> Vec<String> {
    let line = |(router, issuer)| {
        format!(
            "router {router} has no signing keys of {issuer}, and rejects its tokens; the router's log says why"
        )
    };
    missing_issuer_keys(details).into_iter().map(line).collect()
}

fn text(state: &ClusterState, problems: &Problems) -> String {
    let mut zones: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in present(state) {
        zones.entry(&node.address.zone).or_default().push(format!("node {}", describe(state, node)));
    }
    let rows: Vec<_> = zones.into_iter().map(|(zone, nodes)| [zone.to_owned(), nodes.join(", ")]).collect();
    let mut lines = vec![columns(["ZONE", "NODES"], &rows), copies(state)];
    if state.stand_ins > 0 {
        lines.push(format!(
            "log replicas temporarily replace lost replicas of {}",
            partitions(state.stand_ins)
        ));
    }
    lines.extend(state.healing.as_ref().map(progress));
    lines.extend(state.endangered.iter().map(|partition| endangered(state, problems, partition)));
    lines.extend(unlisted(state));
    if state.without_quorum() > 0 {
        let is_node_down =
            state.nodes.iter().any(|node| matches!(node.life, NodeStatus::Down | NodeStatus::Gone));
        let advice =
            if is_node_down { RECOVER } else { "all nodes are up; see docs/drives.md#two-replicas-are-lost" };
        lines.push(format!("some partitions have no quorum: {advice}"));
    }
    lines.extend(problems::lines(problems));
    lines.extend(state.waiting.iter().cloned());
    lines.join("\n") + "\n"
}

/// Describes a node, with details unless it is simply up.
fn describe(state: &ClusterState, node: &NodeState) -> String {
    let (id, life_ms) = (node.address.id, node.life_ms.unwrap_or(0));
    match node.life {
        NodeStatus::Down => {
            let left_ms = state.replace_after_ms.saturating_sub(life_ms);
            let then = match awaited(state, node) {
                // No other node has its data.
                _ if node.copies == 0 || is_unreplicated(state) => String::new(),
                Some(awaited) => format!(", replaced once {awaited}"),
                None if left_ms > 0 => format!(", replaced in {}", span(left_ms)),
                None => String::new(),
            };
            format!("{id} down for {}{then}", span(life_ms))
        }
        NodeStatus::Draining if node.copies > 0 => {
            let silent = match node.silent_ms {
                0..SILENT_MS => String::new(),
                silent_ms => format!(", unreachable for {}", span(silent_ms)),
            };
            let until = awaited(state, node).map_or(String::new(), |awaited| format!(" until {awaited}"));
            format!("{id} draining{silent}, {} replicas left{until}", node.copies)
        }
        _ => format!("{id} {}", node_status(node)),
    }
}

fn partitions(count: u64) -> String {
    if count == 1 { "1 partition".to_owned() } else { format!("{count} partitions") }
}

fn copies(state: &ClusterState) -> String {
    let [none, one, two, three] = state.partitions;
    let all = none + one + two + three;
    match (none, is_unreplicated(state)) {
        (0, true) => {
            format!("{} with one replica: replication requires nodes in three zones", partitions(all))
        }
        // Operators' scripts wait for this exact text, as earlier manuals advised.
        _ if three == all => format!("{} with three copies", partitions(all)),
        _ => format!(
            "{}: {three} with three replicas, {two} with two, {one} with one, {none} with none",
            partitions(all)
        ),
    }
}

fn progress(healing: &HealingState) -> String {
    let HealingState { left, total, left_ms } = *healing;
    let soon = left_ms.map_or(String::new(), |left_ms| format!(", about {} to go", span(left_ms)));
    format!("{} of {total} replicas rebuilt{soon}", total - left)
}

fn endangered(state: &ClusterState, problems: &Problems, partition: &EndangeredPartition) -> String {
    let EndangeredPartition { partition, copies, voters, lost } = partition;
    let missing = |node: &NodeId| {
        let known = state.nodes.iter().find(|known| known.address.id == *node);
        let what = match known.map(|known| (known.life, known.silent_ms)) {
            Some((NodeStatus::Draining, 0..SILENT_MS)) => "leaving",
            Some((NodeStatus::Up | NodeStatus::Suspect, _)) if problems.replica_count > 0 => "not in sync on",
            Some((NodeStatus::Joining | NodeStatus::Up | NodeStatus::Suspect, _)) => "not yet created on",
            _ => "unavailable on",
        };
        format!(", {what} node {node}")
    };
    let missing: String = lost.iter().map(missing).collect();
    format!("  partition {partition}: in-sync replicas {copies}, voters {voters}{missing}")
}

/// Counts the under-replicated partitions beyond the worst ones, which are listed.
fn unlisted(state: &ClusterState) -> Option<String> {
    let [none, one, two, _] = state.partitions;
    let more = (none + one + two).saturating_sub(state.endangered.len() as u64);
    (state.copies_wanted > 1 && !state.endangered.is_empty() && more > 0)
        .then(|| format!("  and {more} more"))
}

/// One line per metadata server that serves no lookups, unless its node is already reported down.
fn faulty(state: &ClusterState, servers: &[MetadataReport]) -> String {
    let is_down = |report: &&MetadataReport| {
        let node = report.server.place.map(|place| place.node);
        let is_match = |known: &&NodeState| Some(known.address.id) == node;
        state
            .nodes
            .iter()
            .find(is_match)
            .is_some_and(|node| matches!(node.life, NodeStatus::Down | NodeStatus::Gone))
    };
    let line = |MetadataReport { server, state }: &MetadataReport| {
        let fault = match state {
            Ok(state) if state.is_whole => return None,
            Ok(_) => "is still loading the partition map".to_owned(),
            Err(reason) => format!("is unreachable: {reason}"),
        };
        Some(format!("metadata server {} {fault}\n", server.address))
    };
    servers.iter().filter(|report| !is_down(report)).filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::tests::{node, state};
    use evenkeel_client_core::{MetadataServer, MetadataState};
    use evenkeel_model::{PartitionId, ShardAddr, ShardId};
    use serde_json::json;

    fn text(state: &ClusterState) -> String {
        super::text(state, &Problems::default())
    }

    #[test]
    fn a_healthy_cluster_prints_a_line_per_zone_and_one_for_partitions() {
        let nodes = vec![
            node(1, "a", NodeStatus::Up, 7),
            node(2, "b", NodeStatus::Up, 7),
            node(4, "a", NodeStatus::Up, 0),
        ];
        assert_eq!(
            text(&state(nodes)),
            "ZONE  NODES\na     node 1 up, node 4 up\nb     node 2 up\n\n7 partitions with three copies\n"
        );
    }

    #[test]
    fn only_failing_metadata_servers_on_live_nodes_are_listed() {
        let cluster = state(vec![node(1, "a", NodeStatus::Up, 7), node(2, "b", NodeStatus::Down, 7)]);
        let report = |address: &str, node: Option<u32>, is_whole: Option<bool>| {
            let place = node.map(|node| ShardAddr { node: NodeId(node), shard: ShardId(0) });
            let whole = |is_whole| MetadataState { is_whole, ..MetadataState::default() };
            MetadataReport {
                server: MetadataServer { address: address.to_owned(), place },
                state: is_whole.map(whole).ok_or_else(|| "no answer within 2s".to_owned()),
            }
        };
        let servers = [
            report("db1:7101", Some(1), Some(true)),
            report("db2:7101", Some(2), None),
            report("m1:7100", None, Some(false)),
            report("m2:7100", None, None),
        ];
        assert_eq!(
            faulty(&cluster, &servers),
            "metadata server m1:7100 is still loading the partition map\n\
             metadata server m2:7100 is unreachable: no answer within 2s\n"
        );
        let shown = json_view::cluster(&cluster, &servers);
        assert_eq!(
            (&shown["metadata"][0]["fault"], &shown["metadata"][3]["whole"]),
            (&json!(null), &json!(false))
        );
    }

    #[test]
    fn missing_replicas_are_shown_with_an_eta() {
        let nodes = vec![
            node(1, "a", NodeStatus::Down, 7),
            node(2, "b", NodeStatus::Draining, 3),
            node(3, "c", NodeStatus::Up, 7),
            node(5, "a", NodeStatus::Up, 7),
            node(6, "d", NodeStatus::Down, 7),
            NodeState { silent_ms: 40_000, ..node(4, "c", NodeStatus::Draining, 2) },
        ];
        let endangered = vec![EndangeredPartition {
            partition: PartitionId(9),
            copies: 1,
            voters: 2,
            lost: vec![NodeId(1), NodeId(2), NodeId(3)],
        }];
        let degraded = ClusterState {
            partitions: [0, 1, 4, 2],
            stand_ins: 1,
            healing: Some(HealingState { left: 6, total: 10, left_ms: Some(90_000) }),
            endangered,
            waiting: vec!["zone a has no other node".to_owned()],
            ..state(nodes)
        };
        let output = text(&degraded);
        for expected in [
            "1 down for 3 min, replaced in 2 min",
            "6 down for 3 min, replaced once another node of zone d is up",
            "2 draining, 3 replicas left until another node of zone b is up",
            "4 draining, unreachable for 40 s, 2 replicas left\n",
            "7 partitions: 2 with three replicas, 4 with two, 1 with one, 0 with none",
            "log replicas temporarily replace lost replicas of 1 partition\n",
            "4 of 10 replicas rebuilt, about 90 s to go",
            "  partition 9: in-sync replicas 1, voters 2, unavailable on node 1, leaving node 2, not yet created on node 3\n  \
             and 4 more\n",
            "zone a has no other node\n",
        ] {
            assert!(output.contains(expected), "{expected}: {output}");
        }
        assert_eq!(json_view::cluster(&degraded, &[])["partitions"]["two"], 4);
        // One of three zones has no node any more.
        let shrunk = ClusterState { copies_wanted: 1, partitions: [0, 0, 7, 0], ..degraded };
        assert!(
            text(&shrunk).contains("7 partitions: 0 with three replicas, 7 with two"),
            "{}",
            text(&shrunk)
        );
        let small = ClusterState { partitions: [0, 7, 0, 0], ..shrunk };
        assert!(
            text(&small).contains("7 partitions with one replica: replication requires"),
            "{}",
            text(&small)
        );
    }
}
