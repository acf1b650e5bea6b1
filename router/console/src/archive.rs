//! The state of the archive as text and as JSON, and its faults.

use crate::names::partitions;
use crate::restorable::{backup_lines, gap_lines, oldest_line, overdue};
use evenkeel_client_core::health::Restorable;
use evenkeel_client_core::{ArchiveState, ClusterState, CoreArchive, phrase};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::text::{duration::span, size::size};
use evenkeel_model::{NodeId, NodeStatus, ShardAddr};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const NOT_CONFIGURED: &str = "no archive is configured, so there are no backups: see docs/archive.md\n";
const NOT_STARTED: &str =
    "no archive yet: it starts with the first backup, or when point-in-time recovery is enabled\n";

/// Two lines and the tables' backups if all is well, and one line for each fault.
pub fn text(cores: &[CoreArchive], restorable: &Restorable, cluster: &ClusterState, now_ms: u64) -> String {
    let kept = archiving(cores);
    if kept.is_empty() {
        let explain = |core: &CoreArchive| match &core.state {
            Ok(_) => Some(NOT_STARTED),
            // An unreachable node may have one.
            Err(reason) => phrase::lacks_archive(reason).then_some(NOT_CONFIGURED),
        };
        return cores.iter().find_map(explain).unwrap_or_default().to_owned();
    }
    let unsent_bytes = kept.iter().map(|(_, state)| state.unsent_bytes).sum();
    let mut lines = vec![format!("archiving is on, with {} of WAL left to upload", size(unsent_bytes))];
    let times = oldest_line(restorable).into_iter().chain(handovers(restorable)).chain(gap_lines(restorable));
    let waits = restorable.tables.iter().filter_map(|table| table.wait_reason.clone());
    lines.extend(times.chain(waits).chain(backup_lines(restorable)).map(|line| format!("  {line}")));
    lines.extend(failing(&kept, now_ms));
    lines.extend(unreachable(cores, cluster));
    let gaps: u64 = kept.iter().map(|(_, state)| state.gaps).sum();
    if gaps > 0 {
        lines.push(format!(
            "  gaps in the archive since the nodes started: {gaps}; their logs name the partitions"
        ));
    }
    let differences: u64 = kept.iter().map(|(_, state)| state.differences).sum();
    if differences > 0 {
        lines.push(format!(
            "  partitions that differed from the archive since the nodes started: {differences}; their logs name them"
        ));
    }
    lines.join("\n") + "\n"
}

fn archiving(cores: &[CoreArchive]) -> Vec<(ShardAddr, &ArchiveState)> {
    let known = cores.iter().filter_map(|core| Some((core.core, core.state.as_ref().ok()?)));
    known.filter(|(_, state)| state.is_on).collect()
}

/// The current faults. Gaps and differences are counted since startup, so they do not describe the present.
pub fn faults(
    cores: &[CoreArchive],
    restorable: &Restorable,
    cluster: &ClusterState,
    now_ms: u64,
) -> Vec<String> {
    let mut lines = match &archiving(cores)[..] {
        [] => Vec::new(),
        kept => [failing(kept, now_ms), unreachable(cores, cluster)].concat(),
    };
    lines.extend(oldest_line(restorable).filter(|_| overdue(restorable)));
    lines.extend(handovers(restorable));
    lines
}

/// Until this line has gone, replacing the next node may lose the last copy of a write.
fn handovers(restorable: &Restorable) -> Option<String> {
    let count = restorable.handover_count;
    (count > 0)
        .then(|| format!("the archive has not caught up with the new replicas of {}", partitions(count)))
}

/// One line per distinct object store error.
fn failing(kept: &[(ShardAddr, &ArchiveState)], now_ms: u64) -> Vec<String> {
    let mut reasons: SortedMap<&str, (BTreeSet<NodeId>, u64)> = SortedMap::new();
    for (core, state) in kept {
        let Some(reason) = state.failure.as_deref() else { continue };
        let (nodes, sent_ms) = reasons.entry(reason).or_insert((BTreeSet::new(), now_ms));
        nodes.insert(core.node);
        // A core that has just started does not know.
        if state.sent_ms > 0 {
            *sent_ms = state.sent_ms.min(*sent_ms);
        }
    }
    let line = |(reason, (nodes, sent_ms)): (&str, (BTreeSet<NodeId>, u64))| {
        let nodes: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        match now_ms.saturating_sub(sent_ms) {
            0..1000 => format!("  requests to the store fail on node {}: {reason}", nodes.join(", ")),
            lag_ms => format!("  the archive is {} behind node {}: {reason}", span(lag_ms), nodes.join(", ")),
        }
    };
    reasons.into_iter().map(line).collect()
}

/// One line per node that does not archive or respond, unless it is already reported down.
fn unreachable(cores: &[CoreArchive], cluster: &ClusterState) -> Vec<String> {
    let is_down = |id: NodeId| {
        let node = cluster.nodes.iter().find(|node| node.address.id == id);
        node.is_some_and(|node| matches!(node.life, NodeStatus::Down | NodeStatus::Gone))
    };
    let refused = cores.iter().filter_map(|core| Some((core.core.node, core.state.as_ref().err()?)));
    let reasons: SortedMap<NodeId, &String> = refused.filter(|(node, _)| !is_down(*node)).collect();
    reasons.into_iter().map(|(node, reason)| format!("  node {node}: {reason}")).collect()
}

pub fn as_json(cores: &[CoreArchive]) -> Value {
    let core = |CoreArchive { core, state }: &CoreArchive| {
        let state = state.as_ref();
        let known = state.ok();
        json!({
            "node": core.node.0,
            "shard": core.shard.0,
            "on": known.is_some_and(|state| state.is_on),
            "sent_ms": known.map(|state| state.sent_ms),
            "unsent_bytes": known.map(|state| state.unsent_bytes),
            "gaps": known.map(|state| state.gaps),
            "differences": known.map(|state| state.differences),
            "fault": state.map_or_else(Some, |state| state.failure.as_ref()),
        })
    };
    cores.iter().map(core).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::tests::{node, state};
    use evenkeel_model::ShardId;

    #[test]
    fn an_archive_takes_one_line_and_each_fault_another() {
        let cluster = state(vec![
            node(1, "a", NodeStatus::Up, 7),
            node(2, "b", NodeStatus::Up, 7),
            node(3, "c", NodeStatus::Down, 7),
        ]);
        let core = |node, state: Result<ArchiveState, &str>| CoreArchive {
            core: ShardAddr { node: NodeId(node), shard: ShardId(0) },
            state: state.map_err(str::to_owned),
        };
        let kept =
            ArchiveState { is_on: true, sent_ms: 999_000, unsent_bytes: 1 << 20, ..Default::default() };
        let render = |cores: &[CoreArchive]| text(cores, &Restorable::default(), &cluster, 1_000_000);
        let whole = "archiving is on, with 1.0 MiB of WAL left to upload\n";
        assert_eq!(render(&[core(1, Ok(kept.clone()))]), whole);
        assert_eq!(render(&[core(1, Err("no section [archive]"))]), NOT_CONFIGURED);
        assert_eq!(render(&[core(1, Err("timeout")), core(2, Ok(ArchiveState::default()))]), NOT_STARTED);
        let failing = ArchiveState {
            sent_ms: 400_000,
            gaps: 2,
            differences: 1,
            failure: Some("access denied".to_owned()),
            ..kept
        };
        let unknown_lag = render(&[core(1, Ok(ArchiveState { sent_ms: 0, ..failing.clone() }))]);
        assert!(unknown_lag.contains("requests to the store fail on node 1: access denied"), "{unknown_lag}");
        let cores = [core(1, Ok(failing)), core(2, Err("no section [archive]")), core(3, Err("no answer"))];
        let expected = "  the archive is 10 min behind node 1: access denied\n  node 2: no section [archive]\n  \
             gaps in the archive since the nodes started: 2; their logs name the partitions\n  \
             partitions that differed from the archive since the nodes started: 1; their logs name them\n";
        assert_eq!(render(&cores), whole.to_owned() + expected);
        let shown = as_json(&cores);
        assert_eq!((&shown[0]["fault"], &shown[2]["fault"]), (&json!("access denied"), &json!("no answer")));
    }
}
