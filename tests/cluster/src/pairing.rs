//! Pairs clusters as regions and adds replicas, with the commands and requests that an operator uses.

use crate::binary::printed;
use crate::{Http, Wait};
use serde_json::json;
use std::path::Path;

/// Pairs all these regions for all tables. Each is given by its name and the directory of its `client.toml`.
pub async fn pair(regions: &[(&str, &Path)]) {
    let file = |data: &Path, name| data.join(name).display().to_string();
    for (name, data) in regions {
        let (export, cluster) = (file(data, "pairing.toml"), file(data, "client.toml"));
        printed(&["region", "pair", "--name", name, "--export", &export, "--cluster", &cluster]).await;
    }
    for (name, data) in regions {
        for (_, peer) in regions.iter().filter(|(other, _)| other != name) {
            let (import, cluster) = (file(peer, "pairing.toml"), file(data, "client.toml"));
            printed(&["region", "pair", &import, "--tables", "*", "--cluster", &cluster]).await;
        }
    }
}

/// Adds a replica, and waits until the table and all its replicas are ACTIVE.
pub async fn add_replica(http: &mut Http, table: &str, region: &str) {
    let updates = json!([{ "Create": { "RegionName": region } }]);
    http.call("UpdateTable", json!({ "TableName": table, "ReplicaUpdates": updates })).await;
    let mut wait = Wait::new("the table and its replicas are ACTIVE");
    loop {
        let described = http.call("DescribeTable", json!({ "TableName": table })).await["Table"].take();
        let replicas = described["Replicas"].as_array().expect("a global table lists its replicas");
        assert!(replicas.iter().any(|replica| replica["RegionName"] == region), "{replicas:?}");
        if described["TableStatus"] == "ACTIVE"
            && replicas.iter().all(|replica| replica["ReplicaStatus"] == "ACTIVE")
        {
            return;
        }
        wait.pause(replicas).await;
    }
}
