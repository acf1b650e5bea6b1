//! Table and partition look-ups over QUIC.

use crate::common::{Cluster, TestClient, find, free_port, refusal};
use evenkeel_metadata::{Comparison, Map};
use evenkeel_model::{NodeId, PartitionId, ShardAddr, ShardId, Slot, TableId};
use evenkeel_node::NodeError;
use evenkeel_node::metadata::{self, MetadataConfig};
use evenkeel_quic::{Lane, Role, SERVER_NAME};
use evenkeel_wire::message::{
    AskLed, AskMetadata, Get, GetResponse, LOOKUPS_BACKGROUND_US, LedResponse, LookUps, Lookup,
    LookupResponse, LookupTarget, MapPart, MapsCompared, MetadataServer, MetadataState, PartitionLocation,
    Welcome,
};
use evenkeel_wire::{Frame, Refusal, RefusalCode, decode};
use std::sync::atomic::AtomicBool;

/// The only core of the only node.
const CORE: ShardAddr = ShardAddr { node: NodeId(1), shard: ShardId(0) };

fn state(answer: &Frame) -> MetadataState {
    decode::<MetadataState>(answer).unwrap().into()
}

/// Waits until a metadata server knows so many tables.
async fn await_tables(client: &TestClient, lane: &Lane, tables: u64) -> MetadataState {
    let known = |answer: &Frame| Some(state(answer)).filter(|state| state.is_whole && state.tables == tables);
    client.until(lane, &AskMetadata {}, known).await
}

#[test]
fn a_node_reports_which_groups_its_cores_lead() {
    let cluster = Cluster::new();
    let node = cluster.start("");
    let port = cluster.port;
    let group = cluster.call(move |client| async move {
        let (lane, _) = client.open(port, SERVER_NAME).await;
        client.create_table(&lane, "ports").await;
        let found = |answer: &Frame| {
            let led = LedResponse::from(decode::<LedResponse>(answer).unwrap());
            led.groups.into_iter().find(|group| group.word.partition != PartitionId::CATALOGUE)
        };
        client.until(&lane, &AskLed::default(), found).await
    });
    assert_eq!(group.copies, [CORE]);
    assert!(group.lower.is_empty() && group.upper.is_none() && group.word.ballot.round > 0);
    node.stop().unwrap();
}

#[test]
fn a_catalogue_node_serves_and_counts_lookups() {
    let cluster = Cluster::new();
    let node = cluster.start("");
    let port = cluster.port;
    cluster.call(move |client| async move {
        let (lane, _) = client.open(port, SERVER_NAME).await;
        await_tables(&client, &lane, 0).await;
        client.create_table(&lane, "ports").await;
        let found =
            find(&client, &lane, "ports", true).await.expect("a verified look-up must find this table");
        assert_eq!(found.copies, [CORE]);
        assert_eq!(find(&client, &lane, "berths", true).await, None);

        let PartitionLocation { word, .. } = found;
        let partition = word.partition;
        let generation = word.generation;
        let get = Get { partition, generation, consistent: true, key: b"Hull" };
        assert!(decode::<GetResponse>(&client.call(&lane, &get).await).is_ok());
        let state = await_tables(&client, &lane, 1).await;
        let server = MetadataServer { address: format!("127.0.0.1:{port}"), place: Some(CORE) };
        assert_eq!((state.servers, state.partitions), (vec![server], 1));
        assert_eq!((state.look_ups, state.requests), (2, 1), "what the catalogue is asked does not count");

        let asked = vec![Lookup { table: "ports", sought: LookupTarget::Nothing, key: b"" }; 257];
        let answer = client.call(&lane, &LookUps { is_sure: false, asked }).await;
        assert_eq!(refusal(&answer), Some(RefusalCode::Invalid));
    });
    node.stop().unwrap();
}

#[test]
fn a_background_lookup_response_is_batched_or_sent_after_a_delay() {
    let cluster = Cluster::new();
    let node = cluster.start("");
    let port = cluster.port;
    cluster.call(move |client| async move {
        let (lane, _) = client.open(port, SERVER_NAME).await;
        await_tables(&client, &lane, 0).await;
        let asked = vec![Lookup { table: "ports", sought: LookupTarget::Nothing, key: b"" }];
        let question = LookUps { is_sure: false, asked };
        let mut before = client.begin(&lane, &question, LOOKUPS_BACKGROUND_US);
        client.call(&lane, &question).await;
        assert!(before.try_recv().is_ok(), "it is there as soon as the next one is");
        let (other, _) = client.open(port, SERVER_NAME).await;
        // Retry: a busy machine may stall for as long as a response is delayed.
        for _ in 0..100 {
            let mut later = client.begin(&lane, &question, LOOKUPS_BACKGROUND_US);
            client.call(&other, &question).await;
            if later.try_recv().is_err() {
                let answer = later.await.expect("it comes soon");
                assert!(decode::<LookupResponse>(&answer).is_ok());
                return;
            }
        }
        panic!("it was never kept back");
    });
    node.stop().unwrap();
}

#[test]
fn a_remote_map_converges_to_the_catalogue() {
    let cluster = Cluster::new();
    let node = cluster.start("");
    let port = cluster.port;
    cluster.call(move |client| async move {
        let (lane, _) = client.open(port, SERVER_NAME).await;
        client.create_table(&lane, "ports").await;
        await_tables(&client, &lane, 1).await;
        let found = find(&client, &lane, "ports", false).await.unwrap();
        let mut map = Map::new();
        for part in [MapPart::Rows, MapPart::Routes] {
            let mut comparison = Comparison::new(part);
            while let Some(question) = comparison.question(&map, false) {
                let answer = client.call(&lane, &question).await;
                comparison.take(&mut map, &decode::<MapsCompared>(&answer).unwrap().into());
            }
        }
        assert_eq!((map.table_count(), map.nodes().count()), (1, 1));
        let known = map.owner(found.table, b"Hull").unwrap();
        assert_eq!((known.word.partition, known.copies), (found.word.partition, found.copies));
        assert!(map.owner(TableId::CATALOGUE, b"Hull").is_none());
    });
    node.stop().unwrap();
}

#[test]
fn a_node_serves_lookups_if_configured_and_not_beside_other_servers() {
    let cluster = Cluster::new();
    let mut node = cluster.start("metadata = [\"m1:7100\"]");
    let port = cluster.port;
    let servers = cluster.call(move |client| async move {
        let (lane, _) = client.open(port, SERVER_NAME).await;
        // It keeps a map all the same, for others that want to compare theirs.
        let kept = |answer: &Frame| Some(state(answer)).filter(|state| state.slot > Slot(0));
        let state = client.until(&lane, &AskMetadata {}, kept).await;
        let asked = vec![Lookup { table: "ports", sought: LookupTarget::Nothing, key: b"" }];
        let answer = client.call(&lane, &LookUps { is_sure: false, asked }).await;
        let text = decode::<Refusal>(&answer).unwrap().message.to_string();
        assert!(!state.is_whole && text.contains("not a metadata server"), "{text}");
        state.servers
    });
    assert_eq!(servers, [MetadataServer { address: "m1:7100".to_owned(), place: None }]);

    let listed = format!("metadata = [\"m1:7100\", \"127.0.0.1:{port}\"]");
    assert_eq!(node.reload(&cluster.node(&listed)).unwrap().taken, ["cluster.metadata"]);
    let servers = cluster.call(move |client| async move {
        let (lane, _) = client.open(port, SERVER_NAME).await;
        let state = await_tables(&client, &lane, 0).await;
        assert_eq!(find(&client, &lane, "ports", false).await, None);
        state.servers
    });
    assert_eq!(servers.iter().map(|server| server.place).collect::<Vec<_>>(), [None, Some(CORE)]);
    node.stop().unwrap();
}

/// The configuration of a dedicated metadata server on this port.
fn server_of(cluster: &Cluster, port: u16) -> MetadataConfig {
    let listen =
        format!("metadata = {{ listen = \"127.0.0.1:{port}\", pin = false, io_backend = \"auto\" }}");
    let text = format!("{listen}\n{}", cluster.described());
    MetadataConfig::load(&cluster.write("metadata", &[Role::Metadata.name()], &text)).unwrap()
}

#[test]
fn a_dedicated_metadata_server_syncs_from_the_nodes() {
    let cluster = Cluster::new();
    let port = free_port();
    let node = cluster.start(&format!("metadata = [\"127.0.0.1:{port}\"]"));
    let config = server_of(&cluster, port);
    metadata::check_identity(&config).unwrap();
    let server = metadata::start(config, &AtomicBool::new(false)).unwrap();
    let node_port = cluster.port;
    cluster.call(move |client| async move {
        let (node, _) = client.open(node_port, SERVER_NAME).await;
        let (server, greeting) = client.open(port, Role::Metadata.name()).await;
        let greeting = decode::<Welcome>(&greeting).unwrap();
        assert_eq!(ShardAddr::from(&greeting.place), ShardAddr::default(), "it is no node");
        assert!(
            await_tables(&client, &server, 0).await.look_ups == 0,
            "it is ready because it knows everything"
        );

        client.create_table(&node, "ports").await;
        let found =
            find(&client, &server, "ports", true).await.expect("a verified look-up must find this table");
        assert_eq!(found.copies, [CORE]);
        let known = await_tables(&client, &server, 1).await;
        assert_eq!((known.look_ups, known.partitions), (1, 1));

        // What only the leader can say comes from the node itself.
        let asked = vec![Lookup { table: "ports", sought: LookupTarget::Last, key: b"" }];
        let led = |answer: &Frame| {
            let looked_up = decode::<LookupResponse>(answer).unwrap();
            let route = looked_up.answers[0].route.as_ref().map(PartitionLocation::from);
            route.filter(|route| route.word.ballot.round > 0)
        };
        client.until(&server, &LookUps { is_sure: false, asked }, led).await;
        let listed = MetadataServer { address: format!("127.0.0.1:{port}"), place: None };
        let is_listed = |answer: &Frame| (state(answer).servers == [listed.clone()]).then_some(());
        client.until(&server, &AskMetadata {}, is_listed).await;
        assert_eq!(refusal(&client.call(&server, &AskLed::default()).await), Some(RefusalCode::Unsupported));
    });
    assert_eq!(server.health(), Ok(()));
    server.stop().unwrap();
    node.stop().unwrap();
}

#[test]
fn metadata_server_startup_waits_for_the_cluster_until_cancelled() {
    let cluster = Cluster::new();
    let started = metadata::start(server_of(&cluster, free_port()), &AtomicBool::new(true));
    let error = started.err().expect("no node runs");
    assert!(matches!(error, NodeError::Stopped { .. }), "{error}");
    assert_eq!(error.to_string(), "the metadata server was stopped during startup");
}
