//! Guards the counts of `evenkeel bench cost` that do not depend on the build profile or the machine's speed.

use evenkeel_cluster_tests::{binary, data_directory};
use serde_json::Value;

const ALLOCATIONS_MAX: [(&str, &str, f64); 3] =
    [("get", "nodes", 2.0), ("put", "nodes", 8.0), ("GetItem", "router", 8.0)];

#[tokio::test]
async fn a_request_makes_one_lookup_few_allocations_and_a_short_response() {
    let _turn = crate::take_turn(module_path!()).await;
    let directory = data_directory();
    let command = "bench cost --quick --only counts --in-flight 64 --rows get,put,GetItem,Query-count,Query-projection --json --data";
    let arguments: Vec<&str> = command.split(' ').chain(directory.path().to_str()).collect();
    let report: Value = serde_json::from_str(&binary::printed(&arguments).await).unwrap();
    let count = |request: &str, servers: &str, metric: &str| {
        let mut rows = report["rows"].as_array().unwrap().iter();
        let row = rows.find(|row| row["request"] == request && row["servers"] == servers).unwrap();
        row[metric].as_f64().unwrap_or_else(|| panic!("{metric} was not counted: {row}"))
    };
    for request in ["get", "put", "GetItem"] {
        // The margin is for the routers' own periodic requests.
        assert!((count(request, "nodes", "lookups") - 1.0).abs() < 0.01, "lookups per {request}: {report:#}");
        for metric in ["copied_bytes", "system_calls", "clock_reads", "datagrams"] {
            assert!(count(request, "nodes", metric) > 0.0, "{metric} per {request}: {report:#}");
        }
    }
    assert!(count("put", "nodes", "wal_writes") > count("get", "nodes", "wal_writes"), "{report:#}");
    // The 100 items of a query take over 100 KB.
    for (request, max) in [("Query-count", 1000.0), ("Query-projection", 25_000.0)] {
        assert!(count(request, "nodes", "sent_bytes") < max, "bytes per {request}: {report:#}");
    }
    // Allocations cannot be counted on other architectures.
    if cfg!(target_arch = "x86_64") {
        for (request, servers, max) in ALLOCATIONS_MAX {
            let allocations = count(request, servers, "allocations");
            assert!(
                allocations <= max,
                "{request} makes {allocations:.2} allocations in the {servers}, limit {max}"
            );
        }
    }
}
