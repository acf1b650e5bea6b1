//! A program that follows the manual of release 0.5.0, and uses each of its names as the manual does.
//!
//! This is the promise to applications (docs/internals/versions.md), so an error here is an error in their programs. Do
//! not edit it to make a change compile. It may use no other crate of the workspace.

use evenkeel_client::KeyType::{N, S};
use evenkeel_client::admin::{NodeId, RecoveryChange};
use evenkeel_client::testing::{Cluster, Failure, Request};
use evenkeel_client::{
    Attributes, Batch, Binary, Blame, Cause, ChangeKind, ChangeStream, Checkpoint, Client, ClientConfig,
    CreateTable, Decimal, DetailedError, Distance, Error, FailoverClient, HedgePolicy, Index, ItemStream,
    Items, PageKey, Projection, Set, SortCondition, StoredItem, StreamStart, StreamView, TableDefinition,
    Throughput, Transaction, TransactionFailure, VectorIndex, attribute, blocking,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Berth {
    port: String,
    number: u32,
    ship: String,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Note {
    id: String,
    tenant: String,
    year: u32,
    #[serde(default)]
    embedding: Vec<f32>,
    price: Decimal,
    image: Binary,
    labels: Set<BTreeSet<String>>,
}

fn berth(number: u32, ship: &str) -> Berth {
    Berth { port: "Hull".into(), number, ship: ship.into() }
}

async fn create_berths(client: &Client) -> Result<Items, Error> {
    let table = TableDefinition::new("berths", ("port", S), Some(("number", N)))
        .global_index("byShip", &[("ship", S)], &[], Projection::All)
        .global_index("calls", &[("port", S), ("ship", S)], &[("year", N), ("day", N)], Projection::KeysOnly)
        .stream(StreamView::NewAndOldImages)
        .ttl("expires");
    client.within(Duration::from_secs(60)).ensure_table(table).await?;
    Ok(client.items("berths"))
}

#[tokio::test]
async fn items_are_written_and_read() -> Outcome {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let berths = create_berths(&client).await?;
    berths.put(&berth(1, "Meteor")).when(attribute("port").is_missing()).await?;
    berths.update(("Hull", 1)).set("ship", "Aurora").when(attribute("ship").equals("Meteor")).await?;
    berths.update(("Hull", 1)).add("visits", 1).append("log", &["moored"]).remove("pilot").await?;
    let batch: Batch = client.batch().put("berths", &berth(2, "Meteor")).delete("berths", ("Oslo", 4));
    batch.await?;

    let one: StoredItem = berths.get(("Hull", 1)).eventually().await?.ok_or("missing")?;
    assert_eq!(one.to::<Berth>()?, berth(1, "Aurora"));
    let untyped: Attributes = one.attributes()?;
    assert_eq!(berths.get_many([("Hull", 1), ("Oslo", 4)]).await?, [Some(one), None]);
    berths.put(untyped).within(Duration::from_secs(30)).await?;
    assert_eq!(berths.query("Hull").reverse().limit(1).await?[0].to::<Berth>()?.number, 2);
    let mut low: ItemStream = berths.query("Hull").sort(SortCondition::less_than(10)).stream();
    assert_eq!(low.next().await.ok_or("missing")??.to::<Berth>()?.number, 1);
    let mut tea = berths.scan().filter(attribute("cargo").entry("what").equals("tea")).stream();
    assert!(tea.next().await.is_none());
    let by_ship: Index = berths.index("byShip");
    assert_eq!(by_ship.query("Meteor").await?.len(), 1);
    assert!(berths.query("Hull").select(["number", "ship"]).await?[0].to::<Berth>().is_err());
    assert_eq!(berths.query("Hull").count().await?, 2);

    let (_, next) = berths.query("Hull").limit(1).resume(None).page().await?;
    let parameter = next.map(|next| format!("{next}"));
    let cursor: Option<PageKey> = parameter.as_deref().map(str::parse).transpose()?;
    let (items, _) = berths.query("Hull").limit(20).resume(cursor).page().await?;
    let before = berths.delete(("Hull", 2)).returning_old().await?.old;
    assert_eq!(Vec::from_iter(before), items);

    let mut changes: ChangeStream = berths.changes(StreamStart::Oldest).await?;
    let record = changes.next().await.ok_or("missing")??;
    assert!(matches!(record.kind, ChangeKind::Insert));
    assert_eq!((record.old_item::<Berth>()?, record.new_item()?), (None, Some(berth(1, "Meteor"))));
    let stored: Option<Checkpoint> = Some(changes.checkpoint().to_string().parse()?);
    let mut changes = berths.changes(stored.map_or(StreamStart::Oldest, StreamStart::After)).await?;
    assert_eq!(changes.next().await.ok_or("missing")??.new_item()?, Some(berth(1, "Aurora")));

    assert!(
        client
            .latencies()
            .iter()
            .any(|kind| kind.operation == "get" && kind.count > 0 && kind.p50 <= kind.max)
    );
    assert!(client.statistics().by_name().any(|(_, count)| count > 0));
    client.finish().await;
    assert!(matches!(berths.get(("Hull", 1)).await, Err(Error::Closed)));
    Ok(())
}

#[tokio::test]
async fn vectors_are_searched() -> Outcome {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let index = VectorIndex::new("similar", "embedding", 2, Distance::Cosine)
        .with_hash("tenant", S)
        .with_filter("year", N);
    client.ensure_table(TableDefinition::new("notes", ("id", S), None).vector_index(index)).await?;
    let note = Note {
        id: "first".into(),
        tenant: "acme".into(),
        year: 2026,
        embedding: vec![1.0, 0.0],
        price: Decimal("1.25".parse()?),
        image: Binary(vec![1]),
        labels: Set(BTreeSet::new()),
    };
    client.items("notes").put(&note).await?;
    let similar = client.items("notes").index("similar");
    let found =
        similar.search(&note.embedding, 10).hash("acme").filter(attribute("year").at_least(2020)).await?;
    assert!(found[0].score.is_finite());
    assert_eq!(found[0].item.to::<Note>()?, Note { embedding: Vec::new(), ..note });
    Ok(())
}

#[tokio::test]
async fn failures_are_told_apart() -> Outcome {
    let cluster = Cluster::start().await;
    let mut config: ClientConfig = cluster.config();
    config.timeout = Duration::from_secs(60);
    config.retry.attempts_max = 1;
    config.hedge = Some(HedgePolicy::default());
    let client = Client::connect(config).await?;
    let berths = create_berths(&client).await?;

    cluster.fail_next(Request::Put, Failure::Overloaded);
    let failure: DetailedError = berths.put(&berth(1, "Meteor")).detailed().await.unwrap_err();
    assert!(failure.cause.is_some() && !failure.cause.is_some_and(Cause::is_disk_full));
    assert!(matches!(failure.error, Error::Overloaded { .. }) && failure.error.is_retry_safe());
    match failure.error.blame() {
        Blame::Cluster => {}
        Blame::Application | Blame::Network => panic!("{failure}"),
    }
    match berths.put(&berth(1, "Meteor")).detailed().await {
        Err(failure) if failure.cause.is_some_and(Cause::is_disk_full) => panic!("{}", failure.error),
        result => drop(result?),
    }

    let transaction: Transaction = client
        .transaction()
        .put("berths", &berth(1, "Aurora"))
        .when(attribute("port").is_missing())
        .update("berths", ("Hull", 2), |berth| berth.add("visits", 1));
    let failure = transaction.named(7u128).returning_old().await.unwrap_err();
    let TransactionFailure::Refused(actions) = &failure else { return Err(failure.into()) };
    let (0, Error::ConditionFailed { old: Some(old), .. }) = &actions[0] else { return Err(failure.into()) };
    assert_eq!(old.to::<Berth>()?, berth(1, "Meteor"));
    assert!(matches!(Error::from(failure), Error::ConditionFailed { .. }));

    let failure = client.batch().put("berths", &berth(2, "Aurora")).delete("absent", "a").await.unwrap_err();
    assert_eq!((failure.done, failure.left[0].0), (1, 1));
    assert!(matches!(Error::from(failure), Error::TableNotFound { .. }));
    Ok(())
}

#[test]
fn synchronous_code_waits() -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let cluster = runtime.block_on(Cluster::start());
    let config = cluster.config();
    let program = runtime.spawn_blocking(move || -> Result<usize, Error> {
        let client = blocking::Client::connect(config)?;
        let table = CreateTable::with_keys("berths", ("port", S), Some(("number", N)));
        client.wait(client.create_table_if_missing(table))?;
        let berths = client.items("berths");
        client.wait(berths.put(&berth(1, "Meteor")))?;
        assert!(client.wait(berths.get(("Hull", 1)))?.is_some());
        Ok(client.iterate(berths.scan().stream()).count())
    });
    assert_eq!(runtime.block_on(program)??, 1);
    Ok(())
}

/// What needs files, zones or regions. Other tests run these calls.
#[expect(dead_code, reason = "the compiler is the check")]
async fn in_production(error: Error) -> Outcome {
    let client = Client::from_file("evenkeel-data/client.toml").await?;
    let config = ClientConfig::from_file("operator".as_ref())?.with_address_file("nodes".into());
    Client::connect(config.for_operator()).await?;
    let _: Option<u64> = client.udp_receive_drops();

    let table = CreateTable {
        throughput: Some(Throughput { read_units: 100, write_units: 10 }),
        tags: vec![("team".to_owned(), "ports".to_owned())],
        deletion_protection: true,
        ..CreateTable::with_keys("berths", ("port", S), None)
    };
    client.ensure_table(TableDefinition::from(table)).await?;
    let table = client.set_leader_zone("berths", Some("a")).await?;
    assert_eq!((table.name.as_str(), table.leader_zone()), ("berths", Some("a")));
    client.wait_for_index(&client.describe_table("berths").await?, "byShip").await?;
    client.wait_for_index(&*client.table("berths").await?, "byShip").await?;
    #[allow(deprecated, reason = "it has moved to `Admin`")]
    client.adopt_formats().await?;
    for start in [StreamStart::Latest, StreamStart::At(SystemTime::now())] {
        drop(client.items("berths").changes(start).await?);
    }

    let admin = client.admin();
    for node in admin.cluster_state().await?.nodes {
        println!("node {} in {} is {}", node.address.id, node.address.zone, node.life.name());
    }
    admin.drain_nodes(&[NodeId(4)]).await?;
    admin.recovery("berths", Some(RecoveryChange::On(None))).await?;

    let regions = [("us-east-1", "us/client.toml"), ("eu-west-1", "eu/client.toml")];
    let client = FailoverClient::from_files(regions).await?;
    client.write(|region| region.items("ships").update("Meteor").add("voyages", 1)).await?;
    client.write_idempotent(|region| region.items("ships").delete("Meteor").detailed()).await?;
    client.read(|region| region.items("ships").get("Meteor")).await?;
    let client = blocking::FailoverClient::from_files(regions)?;
    client.wait(client.read(|region| region.items("ships").get("Meteor")))?;
    blocking::Client::from_file("evenkeel-data")?;

    match error {
        Error::Invalid { .. } | Error::IndexKey { .. } | Error::Forbidden { .. } => Ok(()),
        Error::Throttled { .. } | Error::TableInUse { .. } | Error::Unavailable { .. } => Ok(()),
        Error::OutcomeUnknown { .. } => Ok(()),
        _ => Err(error.into()),
    }
}
