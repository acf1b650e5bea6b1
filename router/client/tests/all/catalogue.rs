//! Tests of creating, changing and deleting tables, partitions and users.

use crate::fake::{Action, Cluster, table_row};
use crate::{client_with, item, key, number, plain, text};
use evenkeel_client::TableRow;
use evenkeel_client_core::{Consistency, Error};
use evenkeel_model::catalogue::{AccessKeyRow, TableStatus, UserRow, user_key};
use evenkeel_model::{Attributes, KeyType, PartitionId, TableId};
use evenkeel_wire::Kind;

#[tokio::test]
async fn a_flood_of_requests_for_absent_tables_does_not_reach_the_catalogue() {
    let (cluster, client) = plain().await;
    let before = (cluster.seen(Kind::Range), cluster.seen(Kind::Get));
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..500 {
        let client = client.clone();
        tasks.spawn(async move { client.get("absent", key("a")).await });
    }
    let absent = Err(Error::TableNotFound { table: "absent".to_owned() });
    assert!(tasks.join_all().await.into_iter().all(|result| result == absent));
    assert_eq!((cluster.seen(Kind::Range), cluster.seen(Kind::Get)), before);
    let messages = cluster.seen(Kind::LookUps) as u64;
    let look_ups = cluster.look_ups();
    assert!(messages * 10 < look_ups, "{look_ups} look-ups in {messages} messages");
}

#[tokio::test]
async fn a_catalogue_timeout_reports_the_connection_failure_before_it() {
    let (cluster, client) = plain().await;
    cluster.next(Kind::Range, Action::CloseConnection);
    let _held = cluster.hold(Kind::Range, 1);
    let error = client.admin().partitions().await.unwrap_err();
    assert!(matches!(error, Error::Expired { .. }), "{error}");
    assert!(error.to_string().contains("an earlier attempt failed: "), "{error}");
}

#[tokio::test]
async fn tables_made_by_others_are_found_at_once() {
    let (cluster, client) = plain().await;
    let absent = Err(Error::TableNotFound { table: "later".to_owned() });
    assert_eq!(client.get("later", key("a")).await, absent);
    cluster.add_table(&table_row(7, "later", None), 3);
    assert_eq!(*client.table("later").await.unwrap(), table_row(7, "later", None));
    client.put("later", item("a", 1)).await.unwrap();
}

#[tokio::test]
async fn a_recreated_table_uses_its_new_definition() {
    let (cluster, client) = plain().await;
    for (id, sort) in [(7, Some(KeyType::N)), (8, None), (9, Some(KeyType::S))] {
        cluster.remove_table("plain");
        cluster.add_table(&table_row(id, "plain", sort), 2);
        let sort_key = match sort {
            None => None,
            Some(KeyType::N) => Some(("sk", number(1))),
            Some(_) => Some(("sk", text("1"))),
        };
        let item = Attributes::from_iter([("pk", text("a"))].into_iter().chain(sort_key));
        assert_eq!(client.put("plain", item.clone()).await, Ok(()), "{id}");
        assert_eq!(client.get("plain", item.clone()).await, Ok(Some(item)), "{id}");
    }
    cluster.remove_table("plain");
    let gone = Err(Error::TableNotFound { table: "plain".to_owned() });
    assert_eq!(client.get("plain", key("a")).await, gone);
}

#[tokio::test]
async fn a_client_detects_table_changes_and_refreshes() {
    let (cluster, client) = plain().await;
    let known = [client.table("plain").await.unwrap()];
    assert!(client.are_current(&known).await);
    client.put("plain", item("a", 1)).await.unwrap();
    cluster.remove_table("plain");
    cluster.add_table(&table_row(7, "plain", None), 1);
    assert_eq!(client.table("plain").await.unwrap().id, TableId(5), "it is remembered");
    assert!(!client.are_current(&known).await);
    assert_eq!(client.table("plain").await.unwrap().id, TableId(7));
}

#[tokio::test]
async fn a_table_that_is_not_ready_is_reported() {
    let cluster = Cluster::start(1);
    let row = TableRow { status: TableStatus::Creating, ..table_row(5, "young", None) };
    cluster.add_table(&row, 1);
    let old = TableRow { status: TableStatus::Deleting, ..table_row(6, "old", None) };
    cluster.add_table(&old, 1);
    let client = cluster.client().await;
    assert_eq!(*client.table("young").await.unwrap(), row);
    assert_eq!(client.table("old").await, Err(Error::TableNotFound { table: "old".to_owned() }));
    assert_eq!(client.table("").await, Err(Error::TableNotFound { table: String::new() }));
    assert_eq!(client.describe_table("old").await, Ok(old));
    let gone = table_row(99, "gone", None);
    let result = client.get_encoded(&gone, b"key", Consistency::Strong).await;
    assert_eq!(result, Err(Error::TableNotFound { table: "gone".to_owned() }));
}

#[tokio::test]
async fn tables_are_listed_in_pages_and_described() {
    let cluster = Cluster::start(1);
    for (id, name) in [(5, "alpha"), (6, "beta"), (7, "gamma")] {
        cluster.add_table(&table_row(id, name, None), 1);
    }
    let client = cluster.client().await;
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    assert_eq!(client.list_tables(None, 2).await, Ok((names(&["alpha", "beta"]), true)));
    assert_eq!(client.list_tables(Some("beta"), 2).await, Ok((names(&["gamma"]), false)));
    assert_eq!(client.list_tables(None, 3).await, Ok((names(&["alpha", "beta", "gamma"]), false)));
    assert_eq!(client.describe_table("beta").await, Ok(table_row(6, "beta", None)));
    let absent = Error::TableNotFound { table: "delta".to_owned() };
    assert_eq!(client.describe_table("delta").await, Err(absent));
}

#[tokio::test]
async fn a_listing_passes_many_hidden_tables_and_keeps_its_limit() {
    let cluster = Cluster::start(1);
    let hidden = (0..30).map(|id| format!("alpha:#deleted-{id}"));
    for (id, name) in (5..).zip(hidden.chain(["beta", "delta", "gamma"].map(str::to_owned))) {
        cluster.add_table(&table_row(id, &name, None), 1);
    }
    assert_eq!(cluster.client().await.list_tables(None, 1).await, Ok((vec!["beta".to_owned()], true)));
}

#[tokio::test]
async fn operators_see_the_partitions_that_the_catalogue_lists() {
    let cluster = Cluster::start(2).with_table("spread", 3);
    cluster.add_table(&table_row(6, "plain", None), 1);
    let client = cluster.client().await;
    let partitions = client.admin().partitions().await.unwrap();
    let told = partitions.iter().map(|one| (one.partition.0, one.table.as_str(), one.replicas[0].node.0));
    let expected =
        [(0, "", 1), (500, "spread", 1), (501, "spread", 2), (502, "spread", 1), (600, "plain", 1)];
    assert_eq!(told.collect::<Vec<_>>(), expected);
    let told: Vec<_> = client.heat("spread").await.unwrap().iter().map(|one| one.partition.0).collect();
    assert_eq!(told, [500, 501, 502]);
    let absent = Error::TableNotFound { table: "absent".to_owned() };
    assert_eq!(client.heat("absent").await, Err(absent));
    let error = client.partition_settings(PartitionId(77)).await.unwrap_err();
    assert!(error.to_string().contains("there is no partition 77"), "{error}");
}

#[tokio::test]
async fn only_subscribers_get_users_without_reading_the_catalogue() {
    let cluster = Cluster::start(1);
    for id in 5..50 {
        cluster.add_table(&table_row(id, &format!("table {id}"), None), 1);
    }
    let add_user = |name: &str| {
        let key = AccessKeyRow { id: format!("key of {name}"), sealed_secret: vec![1], created_ms: 0 };
        let row = UserRow::new(name, key);
        cluster.change(|data| data.write_row(user_key(name), &row.to_attributes()));
    };
    add_user("ann");
    let plain = cluster.client().await;
    assert_eq!((plain.user("ann").await, plain.access_key("key of ann").await), (Ok(None), Ok(None)));
    assert!(cluster.seen(Kind::Range) <= 2, "one row is enough");

    let client = client_with(&cluster, |config| config.follow_users = true).await;
    assert!(client.known_user("ann").is_some());
    add_user("bob");
    assert!(client.user("bob").await.unwrap().is_some() && client.user("cid").await.unwrap().is_none());
    let key = client.access_key("key of bob").await.unwrap().unwrap();
    assert_eq!(&*key.user, "bob");
}
