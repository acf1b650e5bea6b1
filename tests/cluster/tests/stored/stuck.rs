//! A cluster that valid requests left stuck under 564a2dec recovers by itself.
//!
//! | table | request | effect in that release |
//! |---|---|---|
//! | `long-keys` | 4 items with 2,048 zero bytes as table key and index key | every node panics when it flushes `by-g` |
//! | `collection`, `other` | a transaction with 30 items of 50 KB and three local indexes | committed, but applied only in `other` |
//! | `zeros` | an item with a list of 160,000 zeros | followers reject the entry, so the partition takes no more writes |

use super::{stored, unpack};
use evenkeel_cluster_tests::{Dev, cluster, data_directory, native, until};
use serde_json::json;

#[tokio::test]
async fn a_cluster_that_valid_requests_left_stuck_recovers() {
    let directory = data_directory();
    let dev = Dev::start(&unpack(stored("564a2dec", "stuck.tar.zst"), directory.path()));
    cluster::until_synced(&native::connect(&dev.client_file()).await).await;
    let http = &mut dev.http().await;
    for (table, index, count) in [
        ("long-keys", None, 4),
        ("long-keys", Some("by-g"), 4),
        ("other", None, 1),
        ("collection", None, 30),
        ("collection", Some("local2"), 30),
    ] {
        let scan = json!({ "TableName": table, "IndexName": index, "ProjectionExpression": "p" });
        until!(found = (table, index, http.pages("Scan", scan.clone()).await.0.len()), found.2 == count);
    }
    // No key is locked any more, and every partition takes writes.
    let sort_keys = (0..30).map(|number| ("collection", number));
    for (table, number) in sort_keys.chain([("zeros", 0)]) {
        let item = json!({ "p": { "S": "a" }, "s": { "S": number.to_string() } });
        http.call("PutItem", json!({ "TableName": table, "Item": item })).await;
    }
    for table in ["long-keys:by-g", "collection", "zeros"] {
        dev.text_of(&["partition", "scrub", table]);
    }
    let exit = dev.stop();
    assert!(exit.status.success(), "{exit:?}");
}
