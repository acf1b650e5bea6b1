//! What `evenkeel status` and the console show when the catalogue's leader does not respond.

use crate::findings::Finding;
use evenkeel_client_core::health::ProbedNode;
use serde_json::{Value, json};

/// The way out of a permanent loss of quorum.
pub const RECOVER: &str = "if the unreachable nodes are lost for good, stop the others and run `evenkeel recover --data \
                           DIR`. Never do that while they may still serve behind a network fault; see \
                           docs/disaster-recovery.md";

#[derive(Clone, Debug)]
pub struct Outage {
    pub nodes: Vec<ProbedNode>,
    /// Whether a majority of the catalogue's replicas respond.
    pub has_quorum: bool,
    pub summary: String,
    pub steps: [&'static str; 2],
}

impl Outage {
    pub fn new(nodes: Vec<ProbedNode>) -> Outage {
        let replicas = nodes.iter().filter(|node| node.holds_catalogue);
        let total = replicas.clone().count();
        let up = replicas.filter(|node| node.error.is_none()).count();
        let needed = total / 2 + 1;
        let count = format!("{up} of {total} catalogue replicas reachable");
        let has_empty = nodes.iter().any(|node| node.empty_node.is_some());
        let restart = if has_empty {
            "give the empty nodes their volumes back, and start any other member: the cluster then resumes by itself"
        } else {
            "start the unreachable nodes, or repair the network: the cluster then resumes by itself"
        };
        let (summary, steps) = if has_empty && nodes.iter().all(|node| node.error.is_some()) {
            let form = "for a new cluster, run `evenkeel bootstrap`; if all volumes are lost, see docs/disaster-recovery.md";
            ("only empty nodes are reachable".to_owned(), [restart, form])
        } else if nodes.iter().all(|node| node.error.is_some()) {
            let check = "check that the nodes run, and this machine's network, seeds and certificates";
            (
                "no node is reachable".to_owned(),
                [check, "if all machines are lost, see docs/disaster-recovery.md"],
            )
        } else if total == 0 {
            ("no quorum: no reachable node knows where the catalogue is".to_owned(), [restart, RECOVER])
        } else if up < needed {
            (format!("no quorum: {count}, {needed} needed"), [restart, RECOVER])
        } else {
            let wait = "retry in a few seconds: an election may be in progress";
            let check = "check the network between the nodes, and their logs; for lost disks see docs/disaster-recovery.md";
            (format!("no leader responds, with {count}"), [wait, check])
        };
        Outage { nodes, has_quorum: up >= needed, summary, steps }
    }

    pub fn finding(&self) -> Finding {
        let title =
            if self.has_quorum { "The catalogue has no leader." } else { "The catalogue has no quorum." };
        Finding::new("quorum", title, &self.summary, self.steps[0]).critical_if(true)
    }

    pub fn as_json(&self) -> Value {
        let node = |node: &ProbedNode| {
            json!({
                "node": node.node.map(|id| id.0),
                "name": node.name,
                "zone": node.zone,
                "address": node.address,
                "catalogue": node.holds_catalogue,
                "reachable": node.error.is_none(),
                "error": node.error,
                "empty_node": node.empty_node,
                "last_panic": node.last_panic.as_ref().map(crate::problems::panic_as_json),
            })
        };
        let nodes: Value = self.nodes.iter().map(node).collect();
        json!({ "quorum": self.has_quorum, "summary": self.summary, "steps": self.steps, "nodes": nodes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_is_advised_only_if_survivors_lack_a_quorum() {
        // `c` holds the catalogue and `n` does not; `e` is empty; upper case is reachable.
        for (nodes, summary) in [
            ("Ccc", "no quorum: 1 of 3"),
            ("CccNNN", "no quorum: 1 of 3"),
            ("cN", "no quorum: 0 of 1"),
            ("Nnn", "no quorum: no reachable node"),
            ("CCcnnn", "no leader"),
            ("nnn", "no node"),
            ("een", "only empty nodes"),
        ] {
            let node = |letter: char| ProbedNode {
                holds_catalogue: letter.eq_ignore_ascii_case(&'c'),
                error: letter.is_lowercase().then(String::new),
                empty_node: (letter == 'e').then(String::new),
                ..ProbedNode::default()
            };
            let outage = Outage::new(nodes.chars().map(node).collect());
            assert!(outage.summary.starts_with(summary), "{outage:?}");
            assert_eq!(outage.steps.contains(&RECOVER), summary.starts_with("no quorum"), "{nodes}");
            assert_eq!(outage.has_quorum, summary == "no leader", "{nodes}");
        }
    }
}
