//! Pages that span many partitions.

use super::{add_table, answer};
use evenkeel_client_core::testing::Cluster;
use evenkeel_client_core::{Client, Consistency, RangeRequest};
use evenkeel_dynamodb::Operation;
use evenkeel_model::catalogue::TableRow;
use serde_json::json;

/// The keys and the examined bytes of each page of a table.
async fn pages(client: &Client, table: &TableRow, mut request: RangeRequest) -> Vec<(Vec<Vec<u8>>, u64)> {
    let mut pages = Vec::new();
    loop {
        let page = client.range_encoded(table, &request).await.unwrap();
        pages.push((page.received_rows().map(|(key, _)| key.to_vec()).collect(), page.scanned_bytes()));
        match page.last_key().filter(|_| page.more) {
            Some(last) if request.reverse => request.upper = Some(last.to_vec()),
            Some(last) => request.lower = [last, &[0]].concat(),
            None => return pages,
        }
    }
}

#[tokio::test]
async fn the_pages_of_many_partitions_are_those_of_one() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let one = add_table(&cluster, &client, "one", 1).await;
    let many = add_table(&cluster, &client, "many", 48).await;
    for number in 0..60 {
        let text = "x".repeat(if number % 9 == 0 { 900 } else { number });
        for table in ["one", "many"] {
            let put =
                json!({"TableName": table, "Item": {"pk": {"S": number.to_string()}, "text": {"S": text}}});
            assert_eq!(answer(&client, Operation::PutItem, &put.to_string()).await.0, 200);
        }
    }
    let limits = [
        (1, u32::MAX),
        (2, 70),
        (7, u32::MAX),
        (25, 2000),
        (60, u32::MAX),
        (u32::MAX, 500),
        (u32::MAX, u32::MAX),
    ];
    for (lower, upper) in [(vec![], None), (vec![0x21], Some(vec![0xC7]))] {
        for (items_max, bytes_max) in limits {
            for reverse in [false, true] {
                let lower = lower.clone();
                let upper = upper.clone();
                let consistency = Consistency::Strong;
                let request =
                    RangeRequest { lower, upper, consistency, reverse, items_max, bytes_max, filter: None };
                let expected = pages(&client, &one, request.clone()).await;
                assert!(expected.iter().map(|(keys, _)| keys.len()).sum::<usize>() > 20);
                assert_eq!(pages(&client, &many, request.clone()).await, expected, "{request:?}");
            }
        }
    }
}
