//! Global tables of 580c4158, as SIGKILL left them. Each sample has the table `world` with the global index `by-g`.
//!
//! In `paired`, the link was cut: both regions hold unsent puts and deletes, some for the same keys.

use super::{assign_free_ports, extract, items_in, scanned, stored};
use evenkeel_cluster_tests::regions::start;
use evenkeel_cluster_tests::{data_directory, until};
use serde_json::json;

const COMMIT: &str = "580c4158";
const TABLE: &str = "world";

/// Starts a sample, and waits until the table and the index of every region hold exactly the expected items.
async fn converges<const N: usize>(sample: &str, names: [&'static str; N], arguments: &[&str]) {
    let directory = data_directory();
    let data = extract(stored(COMMIT, &format!("{sample}.tar.zst")), directory.path());
    // Paired regions are clusters in directories of their own; a stretched cluster is one.
    assign_free_ports(&data);
    names.iter().for_each(|name| assign_free_ports(&data.join(name)));
    let expected = items_in(COMMIT, &format!("{sample}.jsonl.gz"));
    assert!(!expected.is_empty());
    let (dev, regions) = start(&data, names, arguments).await;
    for region in &regions {
        let http = &mut region.http().await;
        for index in [None, Some("by-g")] {
            let scan = json!({ "TableName": TABLE, "IndexName": index });
            until!(
                differences =
                    (region.name, index, (&scanned(http, scan.clone(), TABLE).await ^ &expected).len()),
                differences.2 == 0
            );
        }
    }
    assert!(dev.stop().status.success());
}

#[tokio::test]
async fn paired_regions_of_580c4158_exchange_their_unsent_writes() {
    converges("paired", ["us-east-1", "eu-west-1"], &[]).await;
}

#[tokio::test]
async fn a_stretched_cluster_of_580c4158_opens_in_every_region() {
    converges("stretched", ["us-east-1", "us-east-2", "us-west-2"], &["--stretched"]).await;
}
