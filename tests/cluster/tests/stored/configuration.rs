//! The configuration files of earlier releases load as they are. `dev` would rewrite them when it starts.

use evenkeel_cluster_tests::binary::printed;
use serde_json::{Value, json};
use std::path::Path;

pub async fn check_files(data: &Path) {
    for (file, key) in [
        ("node-1/node.toml", "storage.memtable_bytes_max"),
        ("router.toml", "http.listen"),
        ("client.toml", "seeds"),
    ] {
        let shown =
            printed(&["config", "show", data.join(file).to_str().expect("it is text"), "-o", "json"]).await;
        let entries: Vec<Value> = serde_json::from_str(&shown).expect("it is JSON");
        let source = entries.iter().find(|entry| entry["key"] == key).map(|entry| &entry["from"]);
        assert_eq!(source, Some(&json!("file")), "{file}: {shown}");
    }
}
