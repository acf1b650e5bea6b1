//! `evenkeel status`: a short health summary. Whatever is healthy takes one line.

mod check;
mod hazards;
mod outage;
mod panics;

use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::nodes::node_status;
use crate::output::{Output, columns, print, print_json, span, warning_lines};
use crate::secrets::{CA_REPLACEMENT, CA_WARNING, removed_machines};
use crate::{policy, region, security, versions};
use clap::Args;
use evenkeel_client_core::health::{self, PanicReport, Problems};
use evenkeel_client_core::{Blame, Client, ClusterState, EndangeredPartition, HealingState, NodeState};
use evenkeel_console::facts::{FactReader, Facts};
use evenkeel_console::findings::{self, SILENT_MS, findings};
use evenkeel_console::json_view::{self, awaited, is_unreplicated, present};
use evenkeel_console::names::partitions;
use evenkeel_console::{archive, problems, regions, restorable};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, NodeStatus};
use serde_json::{Value, json};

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
    pub facts: Facts,
    panics: Vec<(NodeId, PanicReport)>,
    is_enforced: bool,
    trusts_old_ca: bool,
    /// Policies that do not do what they say, exposed keys, and pairings with retired CAs.
    security_warnings: Vec<String>,
}

impl Report {
    pub async fn read(client: &Client) -> Result<Report, evenkeel_client_core::Error> {
        let facts = FactReader::default().read(client, true).await?;
        let rows = client.security_rows().await?;
        let (panics, retired) = tokio::join!(
            health::last_panics(client, &facts.state),
            region::status::retired_authorities(client, rows.pairings())
        );
        let removed = removed_machines::dangerous(&facts.state, facts.names.by_id(), &rows);
        let mut security_warnings = [policy::arns::warnings(client, &rows).await, retired].concat();
        security_warnings.extend(hazards::key_on_data_disk(&facts));
        security_warnings.extend(removed_machines::remaining_step(&removed));
        Ok(Report {
            facts,
            panics,
            is_enforced: rows.is_enforced(),
            trusts_old_ca: rows.get(CA_REPLACEMENT).is_some(),
            security_warnings,
        })
    }

    /// The status, the findings and the result of the check.
    pub fn as_json(&self) -> Value {
        let (facts, findings) = (&self.facts, findings(&self.facts));
        let mut shown = json_view::cluster(&facts.state, &facts.servers);
        facts.names.add_to(&mut shown);
        shown["archive"] = archive::as_json(&facts.survey.archive);
        shown["restorable"] = restorable::as_json(&facts.restorable);
        shown["problems"] = problems::as_json(&facts.problems);
        shown["panics"] = panics::as_json(&self.panics);
        shown["security"] = security::as_json(self.is_enforced);
        shown["security"]["trusts_old_ca"] = self.trusts_old_ca.into();
        shown["security"]["warnings"] = self.security_warnings.clone().into();
        shown["zones_warning"] = hazards::nominal_zones(facts).into();
        shown["encryption"] = facts.survey.encryption.as_json();
        shown["global_tables"] = regions::as_json(&facts.global_tables);
        shown["versions"] = facts.survey.versions.iter().map(versions::as_json).collect();
        shown["check"] = check::as_json(&check::reasons(&findings));
        shown["findings"] = json!(findings);
        shown
    }

    fn as_text(&self) -> String {
        let facts @ Facts { state, problems, survey, now_ms, .. } = &self.facts;
        // The other findings are shown within their sections.
        let of_requests = findings(facts).into_iter().filter(|finding| !finding.blocks_restart);
        let lines: Vec<String> =
            findings::servers(facts).into_iter().chain(of_requests).map(|finding| finding.line()).collect();
        let risk = findings::single_replica_risk(facts).map(|finding| finding.evidence);
        let text = text(state, problems)
            + &panics::text(&self.panics, *now_ms)
            + &warning_lines(risk.as_slice())
            + &warning_lines(hazards::nominal_zones(facts).as_slice())
            + &warning_lines(&lines)
            + &archive::text(&survey.archive, &facts.restorable, state, *now_ms)
            + &survey.encryption.summary()
            + if self.is_enforced { "" } else { security::WARNING }
            + if self.trusts_old_ca { CA_WARNING } else { "" }
            + &warning_lines(&findings::restore_faults(facts))
            + &warning_lines(&self.security_warnings)
            + &region::status::summary(&facts.global_tables, *now_ms)
            + &versions::summary(&survey.versions);
        facts.names.annotate(&text)
    }
}

pub fn run(arguments: &StatusArguments) -> Result<(), CommandError> {
    let output = if arguments.json { Output::Json } else { arguments.cluster.output };
    let mut reasons = Vec::new();
    let result = arguments.cluster.ask(async |client| {
        let report = Report::read(client).await?;
        reasons.extend(check::reasons(&findings(&report.facts)).into_iter().map(|reason| reason.message));
        match output {
            Output::Table => Ok(print(&report.as_text())?),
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

fn text(state: &ClusterState, problems: &Problems) -> String {
    let mut zones: SortedMap<&str, Vec<String>> = SortedMap::new();
    for node in present(state) {
        zones.entry(&node.address.zone).or_default().push(format!("node {}", describe(state, node)));
    }
    let rows: Vec<_> = zones.into_iter().map(|(zone, nodes)| [zone.to_owned(), nodes.join(", ")]).collect();
    let mut lines = vec![columns(["ZONE", "NODES"], &rows), findings::replica_counts(state)];
    if state.stand_ins > 0 {
        lines.push(format!(
            "log replicas temporarily replace lost replicas of {}",
            partitions(state.stand_ins)
        ));
    }
    // Quarantined replicas count as missing, and no rebuild will bring them back.
    let has_quarantine = problems::has_quarantine(problems);
    lines.extend(state.healing.as_ref().filter(|_| !has_quarantine).map(progress));
    lines.extend(state.endangered.iter().map(|partition| endangered(state, problems, partition)));
    lines.extend(unlisted(state));
    if state.without_quorum() > 0 {
        lines.push(format!("some partitions have no quorum: {}", findings::quorum_remedy(state, problems)));
    } else if has_quarantine {
        lines.push(findings::RELEASE.to_owned());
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

fn progress(healing: &HealingState) -> String {
    let HealingState { left, total, left_ms } = *healing;
    let soon = left_ms.map_or(String::new(), |left_ms| format!(", up to {} to go", span(left_ms)));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::tests::{node, state};
    use evenkeel_model::PartitionId;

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
            "4 of 10 replicas rebuilt, up to 90 s to go",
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
