//! A table's row tells applications what the table has, without the catalogue's types.

use evenkeel_client::KeyType::{N, S};
use evenkeel_client::testing::Cluster;
use evenkeel_client::{Distance, Projection, StreamView, TableDefinition, VectorIndex};

#[tokio::test]
async fn a_row_names_its_indexes_stream_and_ttl() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let plain = TableDefinition::new("berths", ("port", S), Some(("number", N)));
    let plain = plain.local_index("byDay", ("day", N), Projection::KeysOnly);
    client.ensure_table(plain.clone()).await.unwrap();
    let row = client.describe_table("berths").await.unwrap();
    assert_eq!((row.stream_view(), row.ttl_attribute()), (None, None));

    let full = plain
        .global_index("byShip", &[("ship", S)], &[], Projection::All)
        .vector_index(VectorIndex::new("near", "embedding", 3, Distance::Cosine))
        .stream(StreamView::NewImage)
        .ttl("expires");
    client.ensure_table(full).await.unwrap();
    let row = client.describe_table("berths").await.unwrap();
    assert_eq!(Vec::from_iter(row.index_names()), ["byDay", "byShip", "near"]);
    assert_eq!((row.stream_view(), row.ttl_attribute()), (Some(StreamView::NewImage), Some("expires")));
}
