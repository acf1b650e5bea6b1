//! On-disk compatibility: older data directories open intact, and a newer one is left untouched.
//!
//! `stored/COMMIT/` holds the directory of that commit's `evenkeel dev` after a kill or a graceful stop, an access key,
//! and the expected content: one item per line, with bytes as `{"hex": …}` and sets sorted.

mod configuration;
mod features;
mod global;
mod orders;
mod recovery;
mod regions;
mod stuck;

use evenkeel_authentication::AccessKey;
use evenkeel_cluster_tests::http::{list_tables, now_s};
use evenkeel_cluster_tests::samples::{
    assert_same, assign_free_ports, content, expected, extract, found, items_in, items_of, scanned, stored,
    unpack,
};
use evenkeel_cluster_tests::{Dev, Http, binary, data_directory};
use hyper::StatusCode;
use serde_json::json;
use std::fs;
use std::io::Read;

/// The access key that was made in the cluster.
fn access_key(commit: &str) -> AccessKey {
    let mut text = String::new();
    stored(commit, "user.txt").read_to_string(&mut text).expect("it is text");
    let field = |name: &str| {
        let value = text.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_else(|| panic!("no {name} in {text}")).to_owned()
    };
    AccessKey { id: field("AccessKeyId"), secret: field("SecretAccessKey").into() }
}

async fn opens_intact(commit: &str, archive: &str) {
    opens_intact_and(commit, archive, async |_| ()).await;
}

/// Checks the items before and after a kill, then runs `check`, which may change them, then checks the access key.
async fn opens_intact_and(commit: &str, archive: &str, check: impl AsyncFnOnce(&mut Http)) {
    let directory = data_directory();
    let data = unpack(stored(commit, archive), directory.path());
    let expected = expected(commit);
    assert!(!expected.is_empty());
    configuration::check_files(&data).await;
    let dev = Dev::start(&data);
    assert_same(&found(&dev).await, &expected, "at the first start");
    dev.kill();
    let dev = Dev::start(&data);
    assert_same(&found(&dev).await, &expected, "after it was killed");
    check(&mut dev.http().await).await;
    assert_eq!(dev.stop().status.code(), Some(0));
    let dev = Dev::start_with(&data, &["--authentication", "enforce"]);
    let listed = list_tables(&mut dev.http().await, &access_key(commit), None, now_s()).await;
    assert_eq!(listed.status, StatusCode::OK, "{}", listed.text());
}

#[tokio::test]
async fn data_of_44672fb_opens_after_a_clean_stop() {
    opens_intact("44672fb", "stopped.tar.zst").await;
}

#[tokio::test]
async fn data_of_44672fb_opens_after_a_kill() {
    opens_intact("44672fb", "killed.tar.zst").await;
}

#[tokio::test]
async fn data_of_412d0969_opens_after_a_kill_with_indexes_and_backup() {
    opens_intact_and("412d0969", "killed.tar.zst", orders::check_features).await;
}

#[tokio::test]
async fn encrypted_data_of_412d0969_opens_with_indexes_and_backup() {
    opens_intact_and("412d0969-encrypted", "killed.tar.zst", orders::check_features).await;
}

/// Its table `compacting` is in the middle of a compaction, `folding` in the middle of a fold, and `packed` has packed rows.
#[tokio::test]
async fn data_of_580c4158_opens_after_a_kill_with_runs_and_packed_rows() {
    opens_intact_and("580c4158", "killed.tar.zst", orders::check_features).await;
}

#[tokio::test]
async fn data_of_583b6268_opens_after_a_kill_with_compact_items_and_a_vector_index() {
    opens_with_vector_index("583b6268").await;
}

#[tokio::test]
async fn data_of_403cd2e3_opens_after_a_kill() {
    opens_with_vector_index("403cd2e3").await;
}

/// Its table `blind` has blind runs with overwrites, inserts and deletions.
#[tokio::test]
async fn data_of_a37c62cb_opens_after_a_kill_with_blind_runs() {
    opens_with_vector_index("a37c62cb").await;
}

/// The data has compact items, and a vector index whose last changes are only in the WAL.
async fn opens_with_vector_index(commit: &str) {
    opens_intact_and(commit, "killed.tar.zst", async |http| {
        orders::check_features(http).await;
        let vector = [901, 5, 3, 1, 6, 4, 2, 0].map(|element| json!({ "N": element.to_string() }));
        let search = json!({
            "TableName": "vectors", "IndexName": "near", "SearchVector": vector, "TopK": 1,
            "SearchConditionExpression": "pk = :pk", "ExpressionAttributeValues": { ":pk": { "S": "c1" } },
        });
        let found = http.call("SearchVectors", search).await;
        assert_eq!(found["SearchResults"][0]["Item"]["sk"], json!({ "S": "00901" }), "{found}");
    })
    .await;
}

#[test]
fn nodes_with_changed_ports_are_reachable_as_soon_as_dev_is_ready() {
    let directory = data_directory();
    let data = unpack(stored("44672fb", "stopped.tar.zst"), directory.path());
    for arguments in [&[][..], &["--processes"], &[]] {
        assign_free_ports(&data);
        let dev = Dev::start_with(&data, arguments);
        let nodes = dev.json_of(&["node", "versions"]);
        assert!((0..3).all(|index| nodes[index]["program"].is_string()), "{nodes}");
        dev.stop();
    }
}

#[test]
fn data_in_a_newer_format_is_rejected_and_untouched() {
    let directory = data_directory();
    assert_eq!(Dev::start(directory.path()).stop().status.code(), Some(0));
    let node = directory.path().join("node-1");
    let store = node.join("data/store.toml");
    let closed = fs::read_to_string(&store).expect("every node has one") + "format = 2\n";
    fs::write(&store, closed).expect("it is ours");
    let before = content(&node);
    let started = binary::command(&["node", "--config"]).arg(node.join("node.toml")).output();
    let started = started.expect("the binary starts");
    let logged = String::from_utf8_lossy(&started.stderr);
    assert_eq!(started.status.code(), Some(1), "{logged}");
    assert!(logged.contains("was written by a later version of Evenkeel, in format 2"), "{logged}");
    assert!(content(&node) == before, "it has changed something");
}
