//! Cluster state as metrics for alarms. All canaries see the same values.

use crate::metric_table::{SILENT, WITHOUT_QUORUM};
use crate::scrape::Samples;
use evenkeel_client_core::health::{self, WaitCause};
use evenkeel_client_core::{Client, ClusterState, MetadataReport};
use evenkeel_console::traffic::Traffic;
use evenkeel_model::NodeStatus;

/// Whether a metric comes from this module rather than an admin endpoint.
pub fn provides(metric: &str) -> bool {
    metric.starts_with("evenkeel_cluster_") || metric.starts_with("evenkeel_canary_") || metric == COMPLETE
}

const COMPLETE: &str = "evenkeel_metadata_complete";

/// Converts cluster state to samples. `state` is `None` if the cluster is unreachable, and `servers` if their state is
/// unknown. `silent` is the number of missing canaries, if known.
pub fn samples(
    state: Option<&ClusterState>,
    servers: Option<&[MetadataReport]>,
    silent: Option<usize>,
) -> Samples {
    let mut samples = Samples::default();
    if let Some(servers) = servers {
        let is_complete = |server: &&MetadataReport| server.state.as_ref().is_ok_and(|state| state.is_whole);
        samples.add(COMPLETE, &[], servers.iter().filter(is_complete).count() as f64);
    }
    if let Some(silent) = silent {
        samples.add(SILENT.name, &[], silent as f64);
    }
    let Some(state) = state else {
        // As if the catalogue had no leader.
        samples.add("evenkeel_cluster_nodes", &[], 0.0);
        return samples;
    };
    for (copies, count) in ["none", "one", "two", "three"].into_iter().zip(state.partitions) {
        samples.add("evenkeel_cluster_partitions", &[("copies", copies)], count as f64);
    }
    let missing = state.healing.as_ref().map_or(0, |healing| healing.left);
    samples.add("evenkeel_cluster_replicas_missing", &[], missing as f64);
    for status in NodeStatus::ALL {
        let count = state.nodes.iter().filter(|node| node.life == status).count();
        samples.add("evenkeel_cluster_nodes", &[("life", status.name())], count as f64);
    }
    samples.add(WITHOUT_QUORUM.name, &[], state.without_quorum() as f64);
    for node in &state.nodes {
        let is_up = match node.life {
            NodeStatus::Up | NodeStatus::Suspect => 1.0,
            NodeStatus::Down => 0.0,
            // These nodes are allowed to be down.
            NodeStatus::Joining | NodeStatus::Draining | NodeStatus::Gone => continue,
        };
        let instance = format!("node {} on {}", node.address.id, node.address.host);
        samples.add("up", &[("job", "evenkeel"), ("instance", instance.as_str())], is_up);
    }
    samples
}

/// The missing issuer keys that routers report in these monitoring details.
pub fn issuer_samples(details: &[String]) -> Samples {
    let mut samples = Samples::default();
    for (router, issuer) in Traffic::of(details).missing_issuer_keys {
        samples.add("evenkeel_router_issuer_keys", &[("instance", &router), ("issuer", &issuer)], 0.0);
    }
    samples
}

/// Whether a node or router lacks the archive that point-in-time recovery needs.
pub async fn archive_samples(client: &Client, state: &ClusterState) -> Samples {
    if !health::has_recovery(client).await.unwrap_or(false) {
        return missing_archive(&[], &[]);
    }
    let (waits, details) = tokio::join!(health::waits(client), health::recent_details(client, state));
    missing_archive(&waits.unwrap_or_default(), &details)
}

/// How far the archive is behind; nothing if that is unknown.
pub async fn restorable_samples(client: &Client) -> Samples {
    let mut samples = Samples::default();
    if let Ok(restorable) = health::restorable(client, false).await {
        samples.add("evenkeel_cluster_restorable_overdue_seconds", &[], restorable.overdue_ms() as f64 / 1e3);
    }
    samples
}

fn missing_archive(waits: &[(Option<WaitCause>, String)], details: &[String]) -> Samples {
    let is_missing = waits.iter().any(|(cause, _)| *cause == Some(WaitCause::MissingArchive))
        || !Traffic::of(details).routers_without_archive.is_empty();
    let mut samples = Samples::default();
    samples.add("evenkeel_cluster_archive_missing", &[], u8::from(is_missing).into());
    samples
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use evenkeel_client_core::{
        EndangeredPartition, HealingState, MetadataServer, MetadataState, NodeAddress, NodeState, ShardLoad,
    };
    use evenkeel_model::{NodeId, PartitionId};

    pub fn node(id: u32, life: NodeStatus) -> NodeState {
        let (zone, host) = ("a".to_owned(), format!("db{id}"));
        NodeState {
            address: NodeAddress { id: NodeId(id), zone, host, port_base: 7101, shards: 2 },
            life,
            life_ms: Some(60_000),
            silent_ms: 0,
            copies: 7,
            load: ShardLoad::default(),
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
    fn a_router_without_issuer_keys_raises_the_alarm_without_being_scraped() {
        use crate::alarms::{ALARMS, Evaluator};
        use evenkeel_process::samples::{Detail, INTERVAL, Sample, Source};
        let detail = Detail { issuers_without_keys: vec!["https://id.test".to_owned()], ..Detail::default() };
        let details = [Sample::encode(&Source::Router("db1:8000".to_owned(), 1), 0, INTERVAL, detail)];
        let mut evaluator = Evaluator::new(ALARMS);
        let fires = [1000, 1030, 1060].map(|now_s| {
            evaluator.take(now_s, issuer_samples(&details), true);
            evaluator.poll(now_s).iter().any(|firing| firing.alarm.name == "EvenkeelIssuerKeysMissing")
        });
        assert_eq!(fires, [false, false, true]);
    }

    #[test]
    fn a_node_or_router_without_the_archive_raises_the_alarm() {
        use crate::alarms::{ALARMS, Evaluator};
        use evenkeel_process::samples::{Detail, INTERVAL, Sample, Source};
        let fires = |(cause, lacks_archive)| {
            let detail = Detail { lacks_archive, ..Detail::default() };
            let details = [Sample::encode(&Source::Router("db1:8000".to_owned(), 1), 0, INTERVAL, detail)];
            let mut evaluator = Evaluator::new(ALARMS);
            [1000, 1030, 1060].into_iter().any(|now_s| {
                evaluator.take(now_s, missing_archive(&[(Some(cause), String::new())], &details), true);
                evaluator.poll(now_s).iter().any(|firing| firing.alarm.name == "EvenkeelArchiveMissing")
            })
        };
        let cases =
            [(WaitCause::MissingArchive, false), (WaitCause::Restore, true), (WaitCause::Restore, false)];
        assert_eq!(cases.map(fires), [true, true, false]);
    }

    #[test]
    fn cluster_samples_match_node_metrics() {
        let endangered = |voters| EndangeredPartition {
            partition: PartitionId(9),
            copies: 1,
            voters,
            lost: vec![NodeId(3)],
        };
        let degraded = ClusterState {
            partitions: [1, 0, 2, 4],
            healing: Some(HealingState { left: 6, total: 10, left_ms: None }),
            endangered: vec![endangered(1), endangered(2)],
            ..state(vec![node(1, NodeStatus::Up), node(2, NodeStatus::Draining), node(3, NodeStatus::Down)])
        };
        let report = |is_whole| MetadataReport {
            server: MetadataServer { address: "db1:7101".to_owned(), place: None },
            state: Ok(MetadataState { is_whole, ..MetadataState::default() }),
        };
        let seen = samples(Some(&degraded), Some(&[report(true), report(false)]), Some(1));
        let up = |instance| seen.sum("up", &[("job", "evenkeel"), ("instance", instance)]);
        assert_eq!((seen.sum("up", &[]), up("node 1 on db1"), up("node 3 on db3")), (1.0, 1.0, 0.0));
        type ClusterMetrics = (&'static str, &'static [(&'static str, &'static str)], f64);
        let reported: [ClusterMetrics; 6] = [
            ("evenkeel_cluster_partitions", &[("copies", "none")], 1.0),
            ("evenkeel_cluster_replicas_missing", &[], 6.0),
            ("evenkeel_cluster_nodes", &[("life", "down")], 1.0),
            ("evenkeel_metadata_complete", &[], 1.0),
            ("evenkeel_canary_partitions_without_quorum", &[], 1.0),
            ("evenkeel_canary_unreachable", &[], 1.0),
        ];
        for (metric, labels, value) in reported {
            assert!(seen.has(metric) && provides(metric), "{metric}");
            assert_eq!(seen.sum(metric, labels), value, "{metric}");
        }
        let nothing = samples(None, None, None);
        assert!(!nothing.has(COMPLETE), "a timeout is not zero");
        assert!(nothing.has("evenkeel_cluster_nodes") && nothing.sum("evenkeel_cluster_nodes", &[]) == 0.0);
        assert!(!nothing.has("up") && !nothing.has("evenkeel_cluster_partitions"));
    }
}
