//! Table and partition look-ups over QUIC.

use crate::common::{Cluster, TestClient, find, free_port, refusal};
use evenkeel_metadata::{Comparison, Map};
use evenkeel_model::{NodeId, PartitionId, ShardAddr, ShardId, Slot, TableId};
use evenkeel_node::NodeError;
use evenkeel_node::metadata::{self, MetadataConfig};
use evenkeel_quic::{Lane, Role, SERVER_NAME};
use evenkeel_wire::message::{
    AskLed, AskMetadata, Get, GetResponse, LOOKUPS_UNAWAITED_US, LedResponse, LookUps, Lookup,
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
async fn knows(asker: &TestClient, lane: &Lane, tables: u64) -> MetadataState {
    let known = |answer: &Frame| Some(state(answer)).filter(|state| state.is_whole && state.tables == tables);
    asker.until(lane, &AskMetadata {}, known).await
}

#[test]
fn a_node_tells_which_groups_its_cores_lead() {
    let cluster = Cluster::new();
    let (node, port) = (cluster.start(""), cluster.port);
    let group = cluster.ask(move |asker| async move {
        let (lane, _) = asker.open(port, SERVER_NAME).await;
        asker.make_table(&lane, "ports").await;
        let found = |answer: &Frame| {
            let led = LedResponse::from(decode::<LedResponse>(answer).unwrap());
            led.groups.into_iter().find(|group| group.word.partition != PartitionId::CATALOGUE)
        };
        asker.until(&lane, &AskLed::default(), found).await
    });
    assert_eq!(group.copies, [CORE]);
    assert!(group.lower.is_empty() && group.upper.is_none() && group.word.ballot.round > 0);
    node.stop().unwrap();
}

#[test]
fn whoever_holds_the_catalogue_answers_lookups_and_counts_them() {
    let cluster = Cluster::new();
    let (node, port) = (cluster.start(""), cluster.port);
    cluster.ask(move |asker| async move {
        let (lane, _) = asker.open(port, SERVER_NAME).await;
        knows(&asker, &lane, 0).await;
        asker.make_table(&lane, "ports").await;
        let found =
            find(&asker, &lane, "ports", true).await.expect("whoever wants to be sure misses nothing");
        assert_eq!(found.copies, [CORE]);
        assert_eq!(find(&asker, &lane, "berths", true).await, None);

        let PartitionLocation { word, .. } = found;
        let (partition, generation) = (word.partition, word.generation);
        let get = Get { partition, generation, consistent: true, key: b"Hull" };
        assert!(decode::<GetResponse>(&asker.ask(&lane, &get).await).is_ok());
        let state = knows(&asker, &lane, 1).await;
        let server = MetadataServer { address: format!("127.0.0.1:{port}"), place: Some(CORE) };
        assert_eq!((state.servers, state.partitions), (vec![server], 1));
        assert_eq!((state.look_ups, state.requests), (2, 1), "what the catalogue is asked does not count");

        let asked = vec![Lookup { table: "ports", sought: LookupTarget::Nothing, key: b"" }; 257];
        let answer = asker.ask(&lane, &LookUps { is_sure: false, asked }).await;
        assert_eq!(refusal(&answer), Some(RefusalCode::Invalid));
    });
    node.stop().unwrap();
}

#[test]
fn an_answer_that_nobody_waits_for_leaves_with_the_next_one_on_its_lane_or_a_moment_later() {
    let cluster = Cluster::new();
    let (node, port) = (cluster.start(""), cluster.port);
    cluster.ask(move |asker| async move {
        let (lane, _) = asker.open(port, SERVER_NAME).await;
        knows(&asker, &lane, 0).await;
        let asked = vec![Lookup { table: "ports", sought: LookupTarget::Nothing, key: b"" }];
        let question = LookUps { is_sure: false, asked };
        let mut before = asker.begin(&lane, &question, LOOKUPS_UNAWAITED_US);
        asker.ask(&lane, &question).await;
        assert!(before.try_recv().is_ok(), "it is there as soon as the next one is");
        let (other, _) = asker.open(port, SERVER_NAME).await;
        // Retry: a busy machine may stall for as long as a response is delayed.
        for _ in 0..100 {
            let mut later = asker.begin(&lane, &question, LOOKUPS_UNAWAITED_US);
            asker.ask(&other, &question).await;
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
fn a_map_elsewhere_becomes_that_of_the_catalogue() {
    let cluster = Cluster::new();
    let (node, port) = (cluster.start(""), cluster.port);
    cluster.ask(move |asker| async move {
        let (lane, _) = asker.open(port, SERVER_NAME).await;
        asker.make_table(&lane, "ports").await;
        knows(&asker, &lane, 1).await;
        let found = find(&asker, &lane, "ports", false).await.unwrap();
        let mut map = Map::new();
        for part in [MapPart::Rows, MapPart::Routes] {
            let mut comparison = Comparison::new(part);
            while let Some(question) = comparison.question(&map, false) {
                let answer = asker.ask(&lane, &question).await;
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
fn a_node_answers_lookups_if_its_file_says_so_and_not_beside_others() {
    let cluster = Cluster::new();
    let (mut node, port) = (cluster.start("metadata = [\"m1:7100\"]"), cluster.port);
    let servers = cluster.ask(move |asker| async move {
        let (lane, _) = asker.open(port, SERVER_NAME).await;
        // It keeps a map all the same, for others that want to compare theirs.
        let kept = |answer: &Frame| Some(state(answer)).filter(|state| state.slot > Slot(0));
        let state = asker.until(&lane, &AskMetadata {}, kept).await;
        let asked = vec![Lookup { table: "ports", sought: LookupTarget::Nothing, key: b"" }];
        let answer = asker.ask(&lane, &LookUps { is_sure: false, asked }).await;
        let text = decode::<Refusal>(&answer).unwrap().message.to_string();
        assert!(!state.is_whole && text.contains("not a metadata server"), "{text}");
        state.servers
    });
    assert_eq!(servers, [MetadataServer { address: "m1:7100".to_owned(), place: None }]);

    let listed = format!("metadata = [\"m1:7100\", \"127.0.0.1:{port}\"]");
    assert_eq!(node.reload(&cluster.node(&listed)).unwrap().taken, ["cluster.metadata"]);
    let servers = cluster.ask(move |asker| async move {
        let (lane, _) = asker.open(port, SERVER_NAME).await;
        let state = knows(&asker, &lane, 0).await;
        assert_eq!(find(&asker, &lane, "ports", false).await, None);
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
fn a_metadata_server_of_its_own_learns_everything_from_the_nodes() {
    let (cluster, port) = (Cluster::new(), free_port());
    let node = cluster.start(&format!("metadata = [\"127.0.0.1:{port}\"]"));
    let config = server_of(&cluster, port);
    metadata::check_identity(&config).unwrap();
    let server = metadata::start(config, &AtomicBool::new(false)).unwrap();
    let node_port = cluster.port;
    cluster.ask(move |asker| async move {
        let (node, _) = asker.open(node_port, SERVER_NAME).await;
        let (server, greeting) = asker.open(port, Role::Metadata.name()).await;
        let greeting = decode::<Welcome>(&greeting).unwrap();
        assert_eq!(ShardAddr::from(&greeting.place), ShardAddr::default(), "it is no node");
        assert!(knows(&asker, &server, 0).await.look_ups == 0, "it is ready because it knows everything");

        asker.make_table(&node, "ports").await;
        let found =
            find(&asker, &server, "ports", true).await.expect("whoever wants to be sure misses nothing");
        assert_eq!(found.copies, [CORE]);
        let known = knows(&asker, &server, 1).await;
        assert_eq!((known.look_ups, known.partitions), (1, 1));

        // What only the leader can say comes from the node itself.
        let asked = vec![Lookup { table: "ports", sought: LookupTarget::Last, key: b"" }];
        let led = |answer: &Frame| {
            let looked_up = decode::<LookupResponse>(answer).unwrap();
            let route = looked_up.answers[0].route.as_ref().map(PartitionLocation::from);
            route.filter(|route| route.word.ballot.round > 0)
        };
        asker.until(&server, &LookUps { is_sure: false, asked }, led).await;
        let listed = MetadataServer { address: format!("127.0.0.1:{port}"), place: None };
        let told = |answer: &Frame| (state(answer).servers == [listed.clone()]).then_some(());
        asker.until(&server, &AskMetadata {}, told).await;
        assert_eq!(refusal(&asker.ask(&server, &AskLed::default()).await), Some(RefusalCode::Unsupported));
    });
    assert_eq!(server.health(), Ok(()));
    server.stop().unwrap();
    node.stop().unwrap();
}

#[test]
fn the_start_of_a_metadata_server_waits_for_the_cluster_until_it_is_given_up() {
    let cluster = Cluster::new();
    let started = metadata::start(server_of(&cluster, free_port()), &AtomicBool::new(true));
    let error = started.err().expect("no node runs");
    assert!(matches!(error, NodeError::Stopped { .. }), "{error}");
    assert_eq!(error.to_string(), "the metadata server was stopped during startup");
}
