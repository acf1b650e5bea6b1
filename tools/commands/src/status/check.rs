//! `evenkeel status --check`: the reasons for which a cluster counts as degraded.

use super::{Report, SILENT_MS, archive, copies, faulty, partitions};
use crate::output::span;
use crate::replication::requires_consent;
use evenkeel_client_core::NodeState;
use evenkeel_client_core::health::WaitCause;
use evenkeel_console::json_view::{is_unreplicated, present};
use evenkeel_console::{problems, regions};
use evenkeel_model::NodeStatus;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Debug, Serialize)]
pub struct Reason {
    /// A stable name for scripts, listed in `docs/health.md`.
    pub kind: &'static str,
    pub message: String,
}

pub fn as_json(reasons: &[Reason]) -> Value {
    json!({ "healthy": reasons.is_empty(), "reasons": reasons })
}

/// All reasons; none if the cluster is healthy.
pub fn reasons(report: &Report) -> Vec<Reason> {
    let Report { state, names, problems, servers, archive, encryption, global_tables, now_ms, .. } = report;
    let mut reasons = Vec::new();
    let mut add =
        |kind, message: &str| reasons.push(Reason { kind, message: names.annotate(message.trim()) });
    if state.without_quorum() > 0 {
        add("quorum", &format!("no quorum in at least {}", partitions(state.without_quorum() as u64)));
    }
    present(state).filter_map(node_fault).for_each(|line| add("node", &line));
    let [none, one, two, _] = state.partitions;
    if none > 0 || one + two > 0 && !is_unreplicated(state) {
        add("replication", &copies(state));
    }
    if let Some(risk) = report.unaccepted_risk().filter(|_| requires_consent(&report.versions)) {
        add("replication", &risk);
    }
    if state.stand_ins > 0 {
        add("replication", &format!("log replicas replace full replicas of {}", partitions(state.stand_ins)));
    }
    problems::full_disk_lines(problems).iter().for_each(|line| add("capacity", line));
    problems::other_lines(problems).iter().for_each(|line| add("problem", line));
    for (cause, line) in &report.waits {
        match cause {
            // A restore is planned work, and an empty node is not a member yet.
            Some(WaitCause::Restore | WaitCause::EmptyNode) => {}
            Some(WaitCause::MissingArchive | WaitCause::Unarchived) => add("archive", line),
            Some(WaitCause::LostQuorum) => add("quorum", line),
            Some(WaitCause::Capacity | WaitCause::Placement) => add("capacity", line),
            _ => add("problem", line),
        }
    }
    report.issuer_faults.iter().for_each(|line| add("issuer", line));
    faulty(state, servers).lines().for_each(|line| add("metadata", line));
    archive::faults(archive, &report.restorable, state, *now_ms).iter().for_each(|line| add("archive", line));
    report.archive_faults.iter().for_each(|line| add("archive", line));
    encryption.faults().iter().for_each(|line| add("encryption", line));
    regions::problems(global_tables).iter().for_each(|line| add("region", line));
    reasons
}

fn node_fault(node: &NodeState) -> Option<String> {
    let fault = match node.life {
        NodeStatus::Down => "is down".to_owned(),
        NodeStatus::Suspect => "is missing heartbeats".to_owned(),
        NodeStatus::Gone => format!("was removed with {} replicas left to rebuild", node.copies),
        // A drained node may be shut down.
        NodeStatus::Draining if node.copies == 0 => return None,
        _ if node.silent_ms >= SILENT_MS => format!("has been unreachable for {}", span(node.silent_ms)),
        _ => return None,
    };
    Some(format!("node {} {fault}", node.address.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::tests::{node, state};
    use evenkeel_client_core::health::{PreparedTransaction, RestorableTable};
    use evenkeel_client_core::{
        ArchiveState, CoreArchive, EndangeredPartition, MetadataReport, MetadataServer,
    };
    use evenkeel_model::{NodeId, PartitionId, TableId};

    fn kinds(change: impl FnOnce(&mut Report)) -> String {
        let (problems, servers, archive, encryption) = Default::default();
        let state = state(vec![node(1, "a", NodeStatus::Up, 7)]);
        let mut report = Report {
            versions: Vec::new(),
            names: Default::default(),
            restorable: Default::default(),
            waits: Vec::new(),
            panics: Vec::new(),
            accepts_single_replica: true,
            issuer_faults: Vec::new(),
            archive_faults: Vec::new(),
            state,
            problems,
            servers,
            archive,
            encryption,
            global_tables: Vec::new(),
            now_ms: 1_000_000,
            is_enforced: true,
            trusts_old_ca: false,
            security_warnings: Vec::new(),
        };
        change(&mut report);
        reasons(&report).iter().map(|reason| reason.kind).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn unreachable_nodes_count_unless_they_were_drained() {
        use NodeStatus::{Down, Draining, Gone, Joining, Suspect};
        let with = |(status, copies, silent_ms)| {
            kinds(|report| report.state.nodes.push(NodeState { silent_ms, ..node(2, "b", status, copies) }))
        };
        let faults =
            [(Down, 0, 0), (Suspect, 7, 0), (Gone, 1, 0), (Draining, 1, SILENT_MS), (Joining, 0, SILENT_MS)];
        assert_eq!(faults.map(with), ["node"; 5]);
        let planned = [(Gone, 0, SILENT_MS), (Draining, 0, SILENT_MS), (Draining, 7, 0), (Joining, 0, 0)];
        assert_eq!(planned.map(with), [""; 4]);
    }

    #[test]
    fn replicas_are_compared_with_what_the_zones_allow() {
        let with = |counts| kinds(|Report { state, .. }| (state.copies_wanted, state.partitions) = counts);
        assert_eq!([(3, [0, 0, 0, 7]), (1, [0, 7, 0, 0])].map(with), [""; 2]);
        assert_eq!([(3, [0, 0, 1, 6]), (1, [1, 6, 0, 0]), (1, [0, 0, 7, 0])].map(with), ["replication"; 3]);
        assert_eq!(kinds(|report| report.state.stand_ins = 1), "replication");
        let lost =
            EndangeredPartition { partition: PartitionId(9), copies: 1, voters: 1, lost: vec![NodeId(2)] };
        assert_eq!(kinds(|report| report.state.endangered.push(lost)), "quorum");
    }

    #[test]
    fn several_nodes_in_too_few_zones_need_consent_once_the_upgrade_is_finished() {
        use evenkeel_client_core::{NodeVersions, VersionSupport, Versions};
        let with = |zones: &[&str], accepts_single_replica, wal_versions: [u16; 2]| {
            kinds(|report| {
                let others = (2..).zip(zones).map(|(id, zone)| node(id, zone, NodeStatus::Up, 7));
                report.state.nodes.extend(others);
                report.state.nodes.push(node(9, "z", NodeStatus::Gone, 0));
                report.accepts_single_replica = accepts_single_replica;
                let any = VersionSupport { lowest: 1, highest: 10, written: 10 };
                let versions = |log| Ok(Versions { program: String::new(), requests: any, links: any, log });
                report.versions =
                    wal_versions.map(|log| NodeVersions { node: NodeId(1), versions: versions(log) }).into();
            })
        };
        for zones in [&["a"][..], &["b"], &["a", "b"]] {
            assert_eq!(with(zones, false, [10, 10]), "replication");
            assert_eq!([with(zones, true, [10, 10]), with(zones, false, [9, 10])], [""; 2]);
        }
        assert_eq!([with(&[], false, [10, 10]), with(&["b", "c"], false, [10, 10])], [""; 2]);
        let grown =
            |report: &mut Report| (report.state.copies_wanted, report.state.partitions) = (3, [0, 1, 0, 6]);
        assert_eq!(kinds(grown), "replication", "the consent does not cover a cluster with three zones");
    }

    #[test]
    fn a_fully_replicated_cluster_can_be_degraded() {
        assert_eq!(kinds(|report| report.problems.job_count = 1), "problem");
        assert_eq!(kinds(|report| report.problems.replica_count = 1), "problem");
        let prepared = |age_ms| {
            let oldest = PreparedTransaction { partition: PartitionId(9), age_ms };
            kinds(|report| report.problems.oldest_prepared = Some(oldest))
        };
        assert_eq!([20, 60_000].map(prepared), ["", "problem"]);
        let waiting = |cause| kinds(|report| report.waits.push((Some(cause), String::new())));
        assert_eq!([WaitCause::Capacity, WaitCause::LostQuorum].map(waiting), ["capacity", "quorum"]);
        assert_eq!(waiting(WaitCause::Placement), "capacity");
        assert_eq!(waiting(WaitCause::MissingArchive), "archive");
        assert_eq!([WaitCause::Restore, WaitCause::EmptyNode].map(waiting), [""; 2]);
        let server = MetadataServer { address: "m1:7100".to_owned(), place: None };
        let server = MetadataReport { server, state: Err("timeout".to_owned()) };
        assert_eq!(kinds(|report| report.servers.push(server)), "metadata");
        let archive =
            |state| kinds(|report| report.archive.push(CoreArchive { core: Default::default(), state }));
        let on = |sent_ms, failure| {
            Ok(ArchiveState { is_on: true, sent_ms, unsent_bytes: 1, gaps: 1, differences: 0, failure })
        };
        assert_eq!([on(999_000, None), Err("no section [archive]".to_owned())].map(archive), [""; 2]);
        assert_eq!(archive(on(999_000, Some("denied".to_owned()))), "archive");
        assert_eq!(kinds(|report| report.restorable.handover_count = 1), "archive");
        let aged = |age_ms| {
            let (id, name) = (TableId(1), "orders".to_owned());
            let table = RestorableTable {
                id,
                name,
                earliest_ms: None,
                latest_ms: 1,
                age_ms,
                gaps: None,
                wait_reason: None,
            };
            kinds(|report| report.restorable.tables.push(table))
        };
        assert_eq!([600_000, 600_001].map(aged), ["", "archive"]);
    }
}
