//! Requests with vector indexes never reach an earlier release in a form that it would accept.

use evenkeel_client::testing::Cluster;
use evenkeel_client_core::{CreateTable, Error, FeaturesChange, IndexCapacity, KeyType, RestoreTable};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::GlobalIndex;
use evenkeel_model::catalogue::{Restored, SettingsChange, TableFeatures};
use evenkeel_model::vector::{Distance, VectorIndex};
use evenkeel_wire::frame::TAGS_SINCE_VERSION;
use evenkeel_wire::message::IndexChange;
use evenkeel_wire::tagged::TAGGED_BIT;
use evenkeel_wire::{Refusal, RefusalCode};

#[tokio::test]
async fn an_old_leader_rejects_vector_indexes_and_the_error_says_to_upgrade() {
    let cluster = Cluster::start().await;
    cluster.data().version = TAGS_SINCE_VERSION - 1;
    cluster.intercept(|request| {
        if request.frame().header.kind & TAGGED_BIT == 0 {
            return Some(request);
        }
        request
            .send(request.reply(&Refusal::without_cause(RefusalCode::Unsupported, "unknown request kind")));
        None
    });
    let (client, settings) = (cluster.client().await, SettingsChange::default());
    let table = || CreateTable::with_keys("plain", ("pk", KeyType::S), None);
    client.create_full_table(table(), settings, &TableFeatures::default(), Vec::new()).await.unwrap();
    let index = GlobalIndex::from(VectorIndex::new("near", "embedding", 3, Distance::Cosine));
    let add = FeaturesChange { index: Some(IndexChange::Create(index.encode())), ..Default::default() };
    let features = TableFeatures { global: vec![index], ..Default::default() };
    let (restored, encoded) = (Restored { source: TableId(1), at_ms: 1 }, features.encode());
    let restore = RestoreTable { table: table(), settings, features: encoded, restored, parts: Vec::new() };
    for indexes in [Vec::new(), vec![("near".to_owned(), settings)]] {
        let capacity = IndexCapacity::new(Vec::new(), indexes.clone());
        for result in [
            client.create_full_table(table(), settings, &features, Vec::new()).await,
            client.restore_table(restore.clone()).await,
            client.restore_table_with(restore.clone(), capacity.clone()).await,
            client.create_table_with_policy(table(), settings, &features, capacity, Vec::new(), None).await,
            client
                .update_table_and_indexes("plain", Default::default(), settings, add.clone(), indexes)
                .await,
        ] {
            assert!(
                matches!(&result, Err(Error::Invalid { message, .. }) if message.contains("upgrade")),
                "{result:?}"
            );
        }
    }
}
