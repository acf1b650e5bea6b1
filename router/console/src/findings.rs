//! What is wrong with a cluster. `evenkeel status`, the console and canaries all show these findings.

mod requests;
#[cfg(test)]
mod tests;

use crate::facts::Facts;
use crate::json_view::{is_unreplicated, present};
use crate::names::partitions;
use crate::outage::RECOVER;
use crate::{archive, problems, regions, restorable};
use evenkeel_client_core::health::{Problems, WaitCause};
use evenkeel_client_core::{ClusterState, MetadataReport, NodeState};
use evenkeel_model::NodeStatus;
use evenkeel_model::catalogue::zones::check_zones;
use evenkeel_model::text::duration::span;
use evenkeel_process::config::in_url;
use serde::Serialize;

/// A node's missing heartbeats are shown after this many milliseconds.
pub const SILENT_MS: u64 = 10_000;
/// The command that records the consent to a single replica.
pub const ACCEPT_SINGLE_REPLICA: &str = "evenkeel node replication --single-replica";
/// What to do about quarantined replicas.
pub const RELEASE: &str =
    "quarantined replicas wait for a fix and `evenkeel partition release`; see docs/health.md#quarantine";
const NODES_NAMED_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// It can wait for the next working day.
    Warning,
    /// Applications notice it, or soon will.
    Critical,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// A stable name for scripts, listed in `docs/health.md`.
    pub kind: &'static str,
    pub severity: Severity,
    /// One sentence, which findings of one cause share.
    pub summary: String,
    /// What was observed.
    pub evidence: String,
    pub remedy: String,
    /// Whether it fails `status --check`, so that the next node must not be restarted.
    pub blocks_restart: bool,
}

impl Finding {
    /// A warning that blocks restarts.
    pub(crate) fn new(kind: &'static str, summary: &str, evidence: &str, remedy: &str) -> Finding {
        let [summary, evidence, remedy] = [summary, evidence.trim(), remedy].map(str::to_owned);
        Finding { kind, severity: Severity::Warning, summary, evidence, remedy, blocks_restart: true }
    }

    pub(crate) fn critical_if(self, is_critical: bool) -> Finding {
        Finding { severity: if is_critical { Severity::Critical } else { Severity::Warning }, ..self }
    }

    /// The evidence and the remedy.
    pub fn line(&self) -> String {
        format!("{}; {}", self.evidence, self.remedy)
    }
}

/// All findings, causes before their effects. A healthy cluster has none.
pub fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = [
        Vec::from_iter(lost_quorum(&facts.state, &facts.problems)),
        absent_nodes(&facts.state),
        problems::findings(&facts.problems),
        missing_replicas(facts),
        waits(facts),
        servers(facts),
        archive_faults(facts),
        key_faults(facts),
        region_faults(facts),
        requests::findings(facts),
    ]
    .concat();
    for Finding { summary, evidence, remedy, .. } in &mut findings {
        for text in [summary, evidence, remedy] {
            *text = facts.names.annotate(text);
        }
    }
    findings
}

/// What to do about partitions without a quorum. The other remedies give up writes, which a quarantined replica still has.
pub fn quorum_remedy(state: &ClusterState, problems: &Problems) -> &'static str {
    if problems::has_quarantine(problems) {
        return RELEASE;
    }
    let is_node_down =
        state.nodes.iter().any(|node| matches!(node.life, NodeStatus::Down | NodeStatus::Gone));
    if is_node_down { RECOVER } else { "all nodes are up; see docs/drives.md#two-replicas-are-lost" }
}

fn lost_quorum(state: &ClusterState, problems: &Problems) -> Option<Finding> {
    // Only some under-replicated partitions are listed.
    let count = partitions(state.without_quorum() as u64);
    let summary = match state.partitions {
        [0, ..] => format!("At least {count} cannot be written: no quorum."),
        _ => replica_summary(state),
    };
    let evidence = format!("no quorum in at least {count}");
    (state.without_quorum() > 0).then(|| {
        Finding::new("quorum", &summary, &evidence, quorum_remedy(state, problems)).critical_if(true)
    })
}

fn absent_nodes(state: &ClusterState) -> Vec<Finding> {
    let absent: Vec<_> = present(state).filter_map(|node| Some((node, node_fault(node)?))).collect();
    let ids: Vec<String> = absent.iter().map(|(node, _)| node.address.id.to_string()).collect();
    let mut summary = match &absent[..] {
        [(node, fault)] => format!("Node {} {fault}.", node.address.id),
        _ if ids.len() > NODES_NAMED_MAX => format!("{} nodes are unreachable.", ids.len()),
        _ => format!("Nodes {} are unreachable.", ids.join(", ")),
    };
    // Members on newly unreachable nodes still count as present.
    let is_counted = absent.len() == 1 || absent.iter().all(|(node, _)| node.life == NodeStatus::Down);
    if is_counted && !is_unreplicated(state) && state.without_quorum() == 0 {
        summary += " Requests are still served: every partition has a quorum.";
    }
    let finding = |(NodeState { address, life, .. }, fault): (&NodeState, String)| {
        let remedy = match life {
            NodeStatus::Gone => "wait for the rebuild".to_owned(),
            NodeStatus::Down => format!("restart it: {}:{}", in_url(&address.host), address.port_base),
            _ => "check its process and its network".to_owned(),
        };
        Finding::new("node", &summary, &format!("node {} {fault}", address.id), &remedy)
    };
    absent.into_iter().map(finding).collect()
}

fn node_fault(node: &NodeState) -> Option<String> {
    Some(match node.life {
        NodeStatus::Down => "is down".to_owned(),
        NodeStatus::Suspect => "is missing heartbeats".to_owned(),
        NodeStatus::Gone => format!("was removed with {} replicas left to rebuild", node.copies),
        // A drained node may be shut down.
        NodeStatus::Draining if node.copies == 0 => return None,
        _ if node.silent_ms >= SILENT_MS => format!("has been unreachable for {}", span(node.silent_ms)),
        _ => return None,
    })
}

/// How many partitions have how many replicas.
pub fn replica_counts(state: &ClusterState) -> String {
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

fn replica_summary(state: &ClusterState) -> String {
    match state.partitions {
        [0, 0, 0, _] => "Log replicas stand in for full ones.".to_owned(),
        [0, one, two, _] => format!("Replicas of {} are missing.", partitions(one + two)),
        [none, ..] => format!("{} cannot be read: no running node has an intact replica.", partitions(none)),
    }
}

/// The risk of a single replica on several nodes, unless the operator has accepted it.
pub fn single_replica_risk(facts: &Facts) -> Option<Finding> {
    let members = facts.state.nodes.iter().filter(|node| node.life != NodeStatus::Gone);
    let risk = check_zones(members.map(|node| node.address.zone.as_str())).err()?;
    let remedy = format!("add nodes in other zones, or accept that with `{ACCEPT_SINGLE_REPLICA}`");
    // Scripts see only the evidence.
    let evidence = format!("{risk}; {remedy}");
    let page = "see docs/operations.md#fewer-than-three-zones";
    (!facts.accepts_single_replica)
        .then(|| Finding::new("replication", "Each item has one replica.", &evidence, page))
}

fn missing_replicas(facts: &Facts) -> Vec<Finding> {
    let state = &facts.state;
    let mut findings = Vec::new();
    let [none, one, two, _] = state.partitions;
    let remedy = "the cluster rebuilds them if it can, so restart no other node meanwhile";
    let finding = |evidence: &str| Finding::new("replication", &replica_summary(state), evidence, remedy);
    if none > 0 || one + two > 0 && !is_unreplicated(state) {
        findings.push(finding(&replica_counts(state)).critical_if(none > 0));
    }
    findings.extend(single_replica_risk(facts));
    if state.stand_ins > 0 {
        findings
            .push(finding(&format!("log replicas replace full replicas of {}", partitions(state.stand_ins))));
    }
    findings
}

fn waits(facts: &Facts) -> Vec<Finding> {
    let finding = |(cause, line): &(Option<WaitCause>, String)| {
        let (kind, summary, page) = match cause {
            // A restore is planned work, and an empty node is not a member yet.
            Some(WaitCause::Restore | WaitCause::EmptyNode) => return None,
            Some(WaitCause::MissingArchive | WaitCause::Unarchived) => {
                ("archive", "The archive lacks writes.", "archive.md")
            }
            Some(WaitCause::LostQuorum) => {
                ("quorum", "A partition has lost its quorum.", "disaster-recovery.md")
            }
            Some(WaitCause::Capacity | WaitCause::Placement) => {
                ("capacity", "Replicas cannot be placed.", "operations.md#add-a-machine")
            }
            _ => ("problem", "The control plane is blocked.", "health.md"),
        };
        Some(Finding::new(kind, summary, line, &format!("see docs/{page}")).critical_if(kind == "quorum"))
    };
    facts.waits.iter().filter_map(finding).collect()
}

/// The faults of routers and metadata servers. That of a server on a node that is down is not a finding of its own.
pub fn servers(Facts { state, servers, traffic, .. }: &Facts) -> Vec<Finding> {
    let issuer = |(router, issuer): &(String, String)| {
        let evidence = format!("router {router} has no signing keys of {issuer}, and rejects its tokens");
        Finding::new("issuer", "A router rejects an issuer's tokens.", &evidence, "the router's log says why")
            .critical_if(true)
    };
    let metadata = |MetadataReport { server, state: report }: &MetadataReport| {
        let node =
            state.nodes.iter().find(|node| Some(node.address.id) == server.place.map(|place| place.node));
        let fault = match report {
            _ if node.is_some_and(|node| matches!(node.life, NodeStatus::Down | NodeStatus::Gone)) => {
                return None;
            }
            Ok(report) if report.is_whole => return None,
            Ok(_) => "is still loading the partition map".to_owned(),
            Err(reason) => format!("is unreachable: {reason}"),
        };
        let evidence = format!("metadata server {} {fault}", server.address);
        Some(Finding::new("metadata", "A metadata server serves no lookups.", &evidence, "check its process"))
    };
    traffic.missing_issuer_keys.iter().map(issuer).chain(servers.iter().filter_map(metadata)).collect()
}

/// One line per router without the archive that point-in-time recovery needs.
pub fn restore_faults(facts: &Facts) -> Vec<String> {
    let line = |router| {
        format!(
            "point-in-time recovery is enabled, but router {router} has no [archive] section, and cannot restore"
        )
    };
    facts.routers_unable_to_restore.iter().map(line).collect()
}

fn archive_faults(facts: &Facts) -> Vec<Finding> {
    let summary = if restorable::overdue(&facts.restorable) {
        "The archive is behind."
    } else {
        "Archiving is impaired."
    };
    let faults = archive::faults(&facts.survey.archive, &facts.restorable, &facts.state, facts.now_ms);
    let faults = faults.into_iter().chain(restore_faults(facts));
    faults.map(|line| Finding::new("archive", summary, &line, "see docs/archive.md")).collect()
}

fn key_faults(facts: &Facts) -> Vec<Finding> {
    let finding = |line: &String| {
        Finding::new("encryption", "Encryption keys need attention.", line, "see docs/encryption.md#keys")
    };
    facts.survey.encryption.faults().iter().map(finding).collect()
}

fn region_faults(Facts { global_tables: tables, .. }: &Facts) -> Vec<Finding> {
    let differs = tables.iter().flat_map(|table| &table.links).any(|link| regions::differences(link) > 0);
    let summary = if differs {
        "A global table differs between regions."
    } else {
        "Replication between regions is impaired."
    };
    let finding = |line: &String| {
        Finding::new("region", summary, line, "see docs/regions.md#monitor").critical_if(differs)
    };
    regions::problems(tables).iter().map(finding).collect()
}
