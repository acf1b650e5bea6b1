//! A one-sentence health summary with remedies: the first thing that an on-call operator reads.

use crate::json_view::{is_unreplicated, present};
use crate::problems::{CLOCK, PATH, SLOW, lines, stuck_transaction};
use crate::{regions, restorable};
use evenkeel_client_core::global_tables::GlobalTableRow;
use evenkeel_client_core::health::{Problems, ReplicaCondition, Restorable};
use evenkeel_client_core::{ClusterState, MetadataReport, NodeState};
use evenkeel_model::NodeStatus;
use serde::Serialize;

const NODES_NAMED_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Urgency {
    Never,
    /// On the next working day, as for alarms that are warnings.
    Soon,
    /// At once: applications notice it.
    Now,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Verdict {
    pub urgency: Urgency,
    /// The most severe finding.
    pub says: String,
    pub todo: Vec<String>,
}

impl Verdict {
    /// Adds the cluster's problems, and leads with them if they are the most urgent finding.
    pub fn with(mut self, problems: &Problems) -> Verdict {
        self.todo.extend(lines(problems));
        let is_quarantined =
            problems.replicas.iter().any(|one| one.condition == ReplicaCondition::Quarantined);
        let (urgency, says) = match self.urgency {
            Urgency::Now => return self,
            _ if is_quarantined => (Urgency::Now, "A partition is quarantined."),
            _ if problems.jobs.iter().any(|job| job.full_directory().is_some()) => {
                (Urgency::Now, "A disk is full.")
            }
            _ if stuck_transaction(problems).is_some() => {
                (Urgency::Now, "A stuck transaction keeps keys locked.")
            }
            Urgency::Never if problems.jobs.iter().any(|job| job.kind == CLOCK) => {
                (Urgency::Soon, "Clocks disagree.")
            }
            Urgency::Never if problems.jobs.iter().any(|job| job.kind == SLOW) => {
                (Urgency::Soon, "A node is slow.")
            }
            Urgency::Never if problems.jobs.iter().any(|job| job.kind == PATH) => {
                (Urgency::Soon, "A network path is broken.")
            }
            Urgency::Never if problems.job_count > 0 => (Urgency::Soon, "A background job keeps failing."),
            _ => return self,
        };
        Verdict { urgency, says: says.to_owned(), ..self }
    }

    pub fn with_archive(mut self, times: &Restorable) -> Verdict {
        if restorable::overdue(times) {
            self.todo.extend(restorable::oldest_line(times));
            if self.urgency == Urgency::Never {
                (self.urgency, self.says) = (Urgency::Soon, "The archive is behind.".to_owned());
            }
        }
        self
    }

    pub fn with_regions(mut self, tables: &[GlobalTableRow]) -> Verdict {
        let problems = regions::problems(tables);
        let differs = tables.iter().flat_map(|table| &table.links).any(|link| regions::differences(link) > 0);
        if differs && self.urgency != Urgency::Now {
            (self.urgency, self.says) = (Urgency::Now, "A global table differs between regions.".to_owned());
        } else if !problems.is_empty() && self.urgency == Urgency::Never {
            (self.urgency, self.says) =
                (Urgency::Soon, "Replication between regions is impaired.".to_owned());
        }
        self.todo.extend(problems);
        self
    }
}

/// Summarizes the health of a cluster and its metadata servers.
pub fn verdict(state: &ClusterState, servers: &[MetadataReport]) -> Verdict {
    let away: Vec<&NodeState> = present(state).filter(|node| is_offline(node)).collect();
    let faulty: Vec<String> = servers.iter().filter_map(|server| fault(state, server)).collect();
    let (urgency, says) = worst(state, &away, &faulty);
    let down = away.iter().filter(|node| node.life == NodeStatus::Down).take(NODES_NAMED_MAX);
    let start = |node: &&NodeState| {
        let address = &node.address;
        format!(
            "Restart node {}: {}:{}",
            address.id,
            evenkeel_process::config::in_url(&address.host),
            address.port_base
        )
    };
    let todo = down.map(start).chain(state.waiting.iter().cloned()).chain(faulty).collect();
    Verdict { urgency, says, todo }
}

fn worst(state: &ClusterState, away: &[&NodeState], faulty: &[String]) -> (Urgency, String) {
    let [none, one, two, _] = state.partitions;
    let stuck = state.without_quorum() as u64;
    if none > 0 {
        let says = format!("{} cannot be read: no running node has an intact replica.", partitions(none));
        return (Urgency::Now, says);
    }
    if stuck > 0 {
        // Only some under-replicated partitions are listed.
        let says = format!("At least {} cannot be written: no quorum.", partitions(stuck));
        return (Urgency::Now, says);
    }
    if let Some(says) = unreachable_nodes(state, away) {
        return (Urgency::Soon, says);
    }
    if one + two > 0 && !is_unreplicated(state) {
        let says = format!(
            "Replicas of {} are missing; the cluster rebuilds them automatically.",
            partitions(one + two)
        );
        return (Urgency::Soon, says);
    }
    if let Some(fault) = faulty.first() {
        return (Urgency::Soon, format!("All nodes are up, but {fault}."));
    }
    let count = present(state).count();
    let nodes = if count == 1 { "1 node is".to_owned() } else { format!("{count} nodes are") };
    let copies = if is_unreplicated(state) { "one replica" } else { "three replicas" };
    (Urgency::Never, format!("All is well: {nodes} up, and each partition has {copies}."))
}

fn partitions(count: u64) -> String {
    if count == 1 { "1 partition".to_owned() } else { format!("{count} partitions") }
}

fn unreachable_nodes(state: &ClusterState, away: &[&NodeState]) -> Option<String> {
    let named: Vec<String> =
        away.iter().take(NODES_NAMED_MAX).map(|node| node.address.id.to_string()).collect();
    let says = match (&named[..], away.len()) {
        ([], _) => return None,
        ([node], _) if away[0].life == NodeStatus::Suspect => format!("Node {node} is missing heartbeats."),
        ([node], _) => format!("Node {node} is down."),
        (_, count) if count > named.len() => format!("{count} nodes are unreachable."),
        (nodes, _) => format!("Nodes {} are unreachable.", nodes.join(", ")),
    };
    // Members on newly unreachable nodes still count as present.
    let is_counted = away.len() == 1 || away.iter().all(|node| node.life == NodeStatus::Down);
    let goes_on = " Requests are still served: every partition has a quorum.";
    Some(says + if is_counted && !is_unreplicated(state) { goes_on } else { "" })
}

fn is_offline(node: &NodeState) -> bool {
    matches!(node.life, NodeStatus::Suspect | NodeStatus::Down)
}

/// A metadata server's problem, unless its node is already reported as unreachable.
fn fault(state: &ClusterState, MetadataReport { server, state: report }: &MetadataReport) -> Option<String> {
    let node = server.place.map(|place| place.node);
    if present(state).any(|known| Some(known.address.id) == node && is_offline(known)) {
        return None;
    }
    let fault = match report {
        Ok(report) if report.is_whole => return None,
        Ok(_) => "has not loaded all tables yet".to_owned(),
        Err(reason) => format!("does not answer ({reason})"),
    };
    Some(format!("metadata server {} {fault}", server.address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::{EndangeredPartition, MetadataServer, NodeAddress, ShardLoad};
    use evenkeel_model::{NodeId, PartitionId, ShardAddr};

    /// Three nodes in these states, and the numbers of partitions with zero to three replicas.
    fn state(lives: [NodeStatus; 3], partitions: [u64; 4]) -> ClusterState {
        let node = |(id, life): (u32, NodeStatus)| {
            let (zone, host) = ("a".to_owned(), format!("db{id}"));
            let address = NodeAddress { id: NodeId(id), zone, host, port_base: 7101, shards: 1 };
            NodeState { address, life, life_ms: None, silent_ms: 0, copies: 7, load: ShardLoad::default() }
        };
        ClusterState {
            nodes: (1..).zip(lives).map(node).collect(),
            copies_wanted: 3,
            partitions,
            replace_after_ms: 300_000,
            ..ClusterState::default()
        }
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
            let found = verdict(&state, &[]);
            assert!(found.urgency == urgency && found.says.contains(says), "{says}: {found:?}");
        }
        let helps = verdict(&state([Up, Down, Suspect], [0, 0, 7, 0]), &[]).todo;
        assert_eq!(helps, ["Restart node 2: db2:7101"], "the other one may have come back already");
    }

    #[test]
    fn partition_being_created_has_a_quorum() {
        let growing =
            ClusterState { endangered: endangered(1, &[]), ..state([NodeStatus::Up; 3], [0, 7, 0, 0]) };
        assert_eq!(verdict(&growing, &[]).urgency, Urgency::Soon);
    }

    #[test]
    fn a_metadata_server_is_named_unless_its_node_is_away() {
        let server = |node: Option<u32>| MetadataReport {
            server: MetadataServer {
                address: "m1:7100".to_owned(),
                place: node.map(|node| ShardAddr { node: NodeId(node), ..ShardAddr::default() }),
            },
            state: Err("no answer within 2s".to_owned()),
        };
        let down = state([NodeStatus::Down, NodeStatus::Up, NodeStatus::Up], [0, 0, 7, 0]);
        assert_eq!(verdict(&down, &[server(Some(1))]).todo, ["Restart node 1: db1:7101"]);
        let well = verdict(&state([NodeStatus::Up; 3], [0, 0, 0, 7]), &[server(None)]);
        let expected = "metadata server m1:7100 does not answer (no answer within 2s)";
        assert_eq!((well.urgency, well.says), (Urgency::Soon, format!("All nodes are up, but {expected}.")));
    }
}
