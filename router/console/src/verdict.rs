//! The findings in one sentence, with their remedies: the first thing that an on-call operator reads.

use crate::facts::Facts;
use crate::findings::{Finding, Severity, findings};
use crate::json_view::{is_unreplicated, present};
use evenkeel_client_core::health::WaitCause;
use evenkeel_model::cold::IndirectSort;
use serde::Serialize;
use std::cmp::Reverse;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Urgency {
    Never,
    Soon,
    Now,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Verdict {
    pub urgency: Urgency,
    /// The most severe finding.
    pub says: String,
    pub todo: Vec<String>,
}

pub fn verdict(facts: &Facts) -> Verdict {
    let mut findings = findings(facts);
    findings.sort_indirect_by_key(|finding| Reverse(finding.severity));
    let (urgency, says) = match findings.first() {
        Some(Finding { severity: Severity::Critical, summary, .. }) => (Urgency::Now, summary.clone()),
        Some(Finding { severity: Severity::Warning, summary, .. }) => (Urgency::Soon, summary.clone()),
        None => (Urgency::Never, all_is_well(facts)),
    };
    let is_planned = |cause| matches!(cause, Some(WaitCause::Restore | WaitCause::EmptyNode));
    let planned = facts.waits.iter().filter(|(cause, _)| is_planned(*cause));
    let planned = planned.map(|(_, line)| facts.names.annotate(line));
    Verdict { urgency, says, todo: findings.iter().map(Finding::line).chain(planned).collect() }
}

fn all_is_well(Facts { state, .. }: &Facts) -> String {
    let count = present(state).count();
    let nodes = if count == 1 { "1 node is".to_owned() } else { format!("{count} nodes are") };
    let copies = if is_unreplicated(state) { "one replica" } else { "three replicas" };
    format!("All is well: {nodes} up, and each partition has {copies}.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::tests;
    use evenkeel_client_core::{ClusterState, EndangeredPartition};
    use evenkeel_model::{NodeId, NodeStatus, PartitionId};

    /// Three nodes in these states, and the numbers of partitions with zero to three replicas.
    fn state(lives: [NodeStatus; 3], partitions: [u64; 4]) -> ClusterState {
        let nodes = (1..).zip(lives).map(|(id, life)| tests::node(id, "a", life, 7)).collect();
        ClusterState { partitions, ..tests::state(nodes) }
    }

    fn verdict(state: &ClusterState) -> Verdict {
        super::verdict(&Facts { state: state.clone(), accepts_single_replica: true, ..Facts::default() })
    }

    fn endangered(voters: u8, lost: &[u32]) -> Vec<EndangeredPartition> {
        let lost = lost.iter().copied().map(NodeId).collect();
        vec![EndangeredPartition { partition: PartitionId(7), copies: 1, voters, lost }]
    }

    #[test]
    fn verdict_reports_the_worst_finding_and_remedies() {
        use NodeStatus::{Down, Suspect, Up};
        let well = state([Up; 3], [0, 0, 0, 7]);
        let cases = [
            (well.clone(), Urgency::Never, "All is well: 3 nodes"),
            (
                ClusterState { copies_wanted: 1, ..state([Up; 3], [0, 7, 0, 0]) },
                Urgency::Never,
                "one replica",
            ),
            (state([Up, Up, Suspect], [0, 0, 0, 7]), Urgency::Soon, "Node 3 is missing heartbeats."),
            (state([Up, Down, Up], [0, 0, 7, 0]), Urgency::Soon, "Node 2 is down. Requests are still served"),
            (state([Up, Down, Suspect], [0, 0, 7, 0]), Urgency::Soon, "Nodes 2, 3 are unreachable."),
            (state([Up; 3], [0, 0, 2, 5]), Urgency::Soon, "Replicas of 2 partitions are missing"),
            (state([Down, Down, Up], [3, 4, 0, 0]), Urgency::Now, "3 partitions cannot be read"),
            (
                ClusterState { endangered: endangered(1, &[1, 2]), ..state([Down, Down, Up], [0, 7, 0, 0]) },
                Urgency::Now,
                "At least 1 partition cannot be written",
            ),
        ];
        for (state, urgency, says) in cases {
            let found = verdict(&state);
            assert!(found.urgency == urgency && found.says.contains(says), "{says}: {found:?}");
        }
        let helps = verdict(&state([Up, Down, Suspect], [0, 0, 7, 0])).todo;
        let restarts: Vec<_> = helps.iter().filter(|line| line.contains("restart it")).collect();
        assert_eq!(
            restarts,
            ["node 2 is down; restart it: db2:7101"],
            "the other one may have come back already"
        );
    }

    #[test]
    fn partition_being_created_has_a_quorum() {
        let growing =
            ClusterState { endangered: endangered(1, &[]), ..state([NodeStatus::Up; 3], [0, 7, 0, 0]) };
        assert_eq!(verdict(&growing).urgency, Urgency::Soon);
    }
}
