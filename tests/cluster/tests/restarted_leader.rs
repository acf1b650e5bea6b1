//! What a leader writes does not depend on the members that it has reached since its start.

use evenkeel_cluster_tests::{Cluster, binary, data_directory, until};
use evenkeel_model::compact::Format;
use serde_json::json;

#[tokio::test]
async fn a_restarted_leader_writes_compact_items_while_a_member_is_down() {
    let (directory, program) = (data_directory(), binary::evenkeel());
    let mut cluster = Cluster::start(program, directory.path(), |_| ()).await;
    let mut http = cluster.http().await;
    http.create_table("items", &[("pk", "S")]).await;
    for node in 0..3 {
        cluster.kill(node).await;
    }
    for node in 0..2 {
        cluster.respawn(node, program).await;
    }
    let put = json!({ "TableName": "items", "Item": { "pk": { "S": "a" } } });
    until!(http.try_call("PutItem", &put).await.is_ok_and(|answer| answer.status == 200));
    let stored = cluster.client.items("items").scan().await.expect("the table is readable");
    assert_eq!(Vec::from_iter(stored.iter().map(|item| Format::of(item.received()))), [Format::Compact]);
}
