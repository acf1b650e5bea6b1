//! Which states are findings, and which of those block a restart.

use super::*;
use crate::facts::Survey;
use crate::facts::tests::{node, state};
use crate::traffic::Traffic;
use evenkeel_client_core::health::{PreparedTransaction, RestorableTable};
use evenkeel_client_core::{ArchiveState, CoreArchive, EndangeredPartition, MetadataServer};
use evenkeel_model::{NodeId, PartitionId, ShardAddr, TableId};
use evenkeel_process::samples::{Detail, INTERVAL, Rates, Sample, Source};
use std::sync::Arc;

fn found(change: impl FnOnce(&mut Facts)) -> Vec<Finding> {
    let state = state(vec![node(1, "a", NodeStatus::Up, 7)]);
    let mut facts = Facts { state, accepts_single_replica: true, now_ms: 1_000_000, ..Facts::default() };
    change(&mut facts);
    findings(&facts)
}

/// The kinds that fail `status --check`.
fn kinds(change: impl FnOnce(&mut Facts)) -> String {
    let blocking = found(change).into_iter().filter(|finding| finding.blocks_restart);
    blocking.map(|finding| finding.kind).collect::<Vec<_>>().join(" ")
}

fn survey(facts: &mut Facts) -> &mut Survey {
    Arc::get_mut(&mut facts.survey).unwrap()
}

/// The evidence for one sample, of which three nodes keep a copy.
fn evidence(source: Source, detail: Detail) -> Vec<String> {
    let copies = vec![Sample::encode(&source, 0, INTERVAL, detail); 3];
    let findings = found(|facts| facts.traffic = Traffic::of(&copies));
    assert!(findings.iter().all(|finding| !finding.blocks_restart), "{findings:?}");
    findings.into_iter().map(|finding| finding.evidence).collect()
}

#[test]
fn what_applications_get_is_a_finding_that_blocks_no_restart() {
    let router = |detail| evidence(Source::Router("a".to_owned(), 1), detail);
    let rates = |writes, failed, throttled| Rates { reads: 0.0, writes, failed, throttled };
    let table = |rates| router(Detail { tables: [("orders".to_owned(), rates)].into(), ..Detail::default() });
    assert_eq!(table(rates(100.0, 0.0, 75.0)), ["requests are throttled: 75 % for table orders"]);
    assert_eq!(table(rates(100.0, 30.0, 0.0)), ["requests fail: 30 % for table orders"]);
    assert!(table(rates(1.0, 1.0, 0.0)).is_empty() && table(rates(10_000.0, 5.0, 5.0)).is_empty());
    assert_eq!(
        router(Detail { denied: 4.0, ..Detail::default() }),
        ["8 requests were denied in the last seconds"]
    );
    let lagging = |lag_ms| {
        router(Detail { stream_lag_ms: [("orders".to_owned(), lag_ms)].into(), ..Detail::default() })
    };
    assert!(lagging(60_000).is_empty() && lagging(7_200_000)[0].contains("stream of table orders is"));

    let node = |detail| evidence(Source::Node(1, 1), detail);
    let native = node(Detail { others: rates(50.0, 50.0, 0.0), ..Detail::default() });
    assert_eq!(native, ["requests fail: 100 % of native clients' attempts"]);
    let silent = |router_silent_ms| node(Detail { router_silent_ms, ..Detail::default() });
    assert!(silent(None).is_empty() && silent(Some(2000)).is_empty());
    assert_eq!(silent(Some(40_000)), ["no router has reported for 40 s"]);
}

#[test]
fn a_metadata_server_is_named_unless_its_node_is_down() {
    let server = |node: Option<u32>| {
        let place = node.map(|node| ShardAddr { node: NodeId(node), ..ShardAddr::default() });
        MetadataReport {
            server: MetadataServer { address: "m1:7100".to_owned(), place },
            state: Err("timeout".to_owned()),
        }
    };
    let findings = found(|facts| {
        facts.state.nodes.push(node(2, "b", NodeStatus::Down, 7));
        facts.servers = vec![server(Some(2)), server(None)];
    });
    let expected = [
        "node 2 is down; restart it: db2:7101",
        "metadata server m1:7100 is unreachable: timeout; check its process",
    ];
    assert_eq!(findings.iter().map(Finding::line).collect::<Vec<_>>(), expected);
    let loading = MetadataReport { state: Ok(Default::default()), ..server(None) };
    let shown = crate::json_view::cluster(&state(Vec::new()), std::slice::from_ref(&loading));
    assert_eq!(shown["metadata"][0]["whole"], false);
    assert!(
        found(|facts| facts.servers.push(loading))[0]
            .evidence
            .ends_with("is still loading the partition map")
    );
}

#[test]
fn unreachable_nodes_count_unless_they_were_drained() {
    use NodeStatus::{Down, Draining, Gone, Joining, Suspect};
    let with = |(status, copies, silent_ms)| {
        kinds(|facts| facts.state.nodes.push(NodeState { silent_ms, ..node(2, "b", status, copies) }))
    };
    let faults =
        [(Down, 0, 0), (Suspect, 7, 0), (Gone, 1, 0), (Draining, 1, SILENT_MS), (Joining, 0, SILENT_MS)];
    assert_eq!(faults.map(with), ["node"; 5]);
    let planned = [(Gone, 0, SILENT_MS), (Draining, 0, SILENT_MS), (Draining, 7, 0), (Joining, 0, 0)];
    assert_eq!(planned.map(with), [""; 4]);
}

#[test]
fn replicas_are_compared_with_what_the_zones_allow() {
    let with = |counts| kinds(|Facts { state, .. }| (state.copies_wanted, state.partitions) = counts);
    assert_eq!([(3, [0, 0, 0, 7]), (1, [0, 7, 0, 0])].map(with), [""; 2]);
    assert_eq!([(3, [0, 0, 1, 6]), (1, [1, 6, 0, 0]), (1, [0, 0, 7, 0])].map(with), ["replication"; 3]);
    assert_eq!(kinds(|facts| facts.state.stand_ins = 1), "replication");
    let lost = EndangeredPartition { partition: PartitionId(9), copies: 1, voters: 1, lost: vec![NodeId(2)] };
    assert_eq!(kinds(|facts| facts.state.endangered.push(lost)), "quorum");
}

#[test]
fn several_nodes_in_too_few_zones_need_consent() {
    let with = |zones: &[&str], accepts_single_replica| {
        kinds(|facts| {
            let others = (2..).zip(zones).map(|(id, zone)| node(id, zone, NodeStatus::Up, 7));
            facts.state.nodes.extend(others);
            facts.state.nodes.push(node(9, "z", NodeStatus::Gone, 0));
            facts.accepts_single_replica = accepts_single_replica;
        })
    };
    for zones in [&["a"][..], &["b"], &["a", "b"]] {
        assert_eq!(with(zones, false), "replication");
        assert_eq!(with(zones, true), "");
    }
    assert_eq!([with(&[], false), with(&["b", "c"], false)], [""; 2]);
    let grown = |facts: &mut Facts| (facts.state.copies_wanted, facts.state.partitions) = (3, [0, 1, 0, 6]);
    assert_eq!(kinds(grown), "replication", "the consent does not cover a cluster with three zones");
}

#[test]
fn a_fully_replicated_cluster_can_be_degraded() {
    assert_eq!(kinds(|facts| facts.problems.job_count = 1), "problem");
    assert_eq!(kinds(|facts| facts.problems.replica_count = 1), "problem");
    let prepared = |age_ms| {
        let oldest = PreparedTransaction { partition: PartitionId(9), age_ms };
        kinds(|facts| facts.problems.oldest_prepared = Some(oldest))
    };
    assert_eq!([20, 60_000].map(prepared), ["", "problem"]);
    let waiting = |cause| kinds(|facts| facts.waits.push((Some(cause), String::new())));
    assert_eq!([WaitCause::Capacity, WaitCause::LostQuorum].map(waiting), ["capacity", "quorum"]);
    assert_eq!(waiting(WaitCause::Placement), "capacity");
    assert_eq!(waiting(WaitCause::MissingArchive), "archive");
    assert_eq!([WaitCause::Restore, WaitCause::EmptyNode].map(waiting), [""; 2]);
    let server = MetadataServer { address: "m1:7100".to_owned(), place: None };
    let server = MetadataReport { server, state: Err("timeout".to_owned()) };
    assert_eq!(kinds(|facts| facts.servers.push(server)), "metadata");
    let archive =
        |state| kinds(|facts| survey(facts).archive.push(CoreArchive { core: Default::default(), state }));
    let on = |sent_ms, failure| {
        Ok(ArchiveState { is_on: true, sent_ms, unsent_bytes: 1, gaps: 1, differences: 0, failure })
    };
    assert_eq!([on(999_000, None), Err("no section [archive]".to_owned())].map(archive), [""; 2]);
    assert_eq!(archive(on(999_000, Some("denied".to_owned()))), "archive");
    assert_eq!(kinds(|facts| facts.restorable.handover_count = 1), "archive");
    let aged = |age_ms| {
        let id = TableId(1);
        let name = "orders".to_owned();
        let table = RestorableTable {
            id,
            name,
            earliest_ms: None,
            latest_ms: 1,
            age_ms,
            ..RestorableTable::default()
        };
        kinds(|facts| facts.restorable.tables.push(table))
    };
    assert_eq!([600_000, 600_001].map(aged), ["", "archive"]);
}
