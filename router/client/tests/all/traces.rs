//! Tests of request tracing.

use crate::fake::{Action, Cluster};
use crate::{item, key, plain};
use evenkeel_client_core::{FoundTrace, Trace};
use evenkeel_model::{NodeId, PartitionId};
use evenkeel_wire::{Kind, RefusalCode};
use std::sync::Arc;
use std::time::Instant;

#[tokio::test]
async fn a_traced_request_stores_its_steps() {
    let cluster = Cluster::start(2).with_table("plain", 1);
    let client = cluster.client().await;
    cluster.lead(PartitionId(500), NodeId(2));
    let trace = Arc::new(Trace::new("REQUEST", Instant::now()));
    client.traced(trace.clone()).put("plain", item("a", 1)).await.unwrap();
    assert_eq!((cluster.seen(Kind::Traced), cluster.seen(Kind::Put)), (2, 0), "one was sent on");
    assert_eq!(client.get("plain", key("a")).await, Ok(Some(item("a", 1))));
    assert_eq!(cluster.seen(Kind::Traced), 2, "others are not followed");

    client.keep_trace(&trace, "this test").await.unwrap();
    let found = client.find_trace("REQUEST").await.unwrap();
    let [part] = &found.parts[..] else { panic!("{found:?}") };
    assert_eq!((part.place.as_str(), part.is_origin, found.silent.len()), ("this test", true, 0));
    let names: Vec<&str> = part.steps.iter().map(|step| step.what.as_str()).collect();
    assert!(names.len() == 4 && names[0].starts_with("node 1, shard 0 at 127.0.0.1:"), "{names:?}");
    assert_eq!((names[1], names[3]), ("another node leads", "it has answered"));
    assert!(names[2].starts_with("node 2, shard 0 at 127.0.0.1:"), "{names:?}");
    assert!(part.steps.is_sorted_by_key(|step| step.after_ns));
    assert_eq!(client.find_trace("ANOTHER").await, Ok(FoundTrace::default()));
}

#[tokio::test]
async fn another_node_stores_a_trace_if_the_last_one_does_not() {
    let (cluster, client) = plain().await;
    let trace = Arc::new(Trace::new("REQUEST", Instant::now()));
    client.traced(trace.clone()).put("plain", item("a", 1)).await.unwrap();
    cluster.next(Kind::KeepTrace, Action::Refuse(RefusalCode::Failed));
    client.keep_trace(&trace, "this test").await.unwrap();
    assert_eq!(cluster.seen(Kind::KeepTrace), 2);
    assert_eq!(client.find_trace("REQUEST").await.unwrap().parts.len(), 1);
}
