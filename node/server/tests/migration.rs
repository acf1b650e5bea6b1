//! A node with an old WAL checks its peers, which are mocks here, before it writes anything.

use crate::common::{Cluster, free_port};
use bytes::Bytes;
use evenkeel_driver::{CoreConfig, CoreHandle, run_core};
use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::{ClusterId, NodeId, ShardAddr, ShardId};
use evenkeel_node::{MIGRATION_STEPS, NodeConfig, check_migration};
use evenkeel_quic::{Connection, ConnectionId, Endpoint, Handler, Lane};
use evenkeel_storage::wal::frame::{self, FrameHeader};
use evenkeel_wire::message::{Membership, NamedNode, NodeAddress, Welcome};
use evenkeel_wire::{Cause, Frame, Kind, PROTOCOL_VERSION, Refusal, encode};
use std::fs;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc;
use tokio::sync::oneshot;

const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);

/// How a mock responds.
#[derive(Clone)]
enum Behaviour {
    /// A node with this highest request version, which knows nodes on these ports.
    Member(ClusterId, u16, Vec<u16>),
    Empty,
}

fn address(id: u32, port_base: u16) -> NodeAddress {
    NodeAddress { id: NodeId(id), zone: "a".to_owned(), host: "127.0.0.1".to_owned(), port_base, shards: 1 }
}

impl Behaviour {
    fn respond(&self, request: &Frame) -> Bytes {
        let id = request.header.request_id;
        match self.clone() {
            Behaviour::Member(cluster, version, ports) => {
                let nodes = ports.into_iter().map(|port| address(3, port)).collect();
                let place = ShardAddr { node: NodeId(2), shard: ShardId(0) };
                encode(
                    &Welcome { cluster, version, place, incarnation: 1, nodes, catalogue: Vec::new() },
                    id,
                    0,
                )
            }
            Behaviour::Empty if request.header.kind == Kind::AskMembership as u16 => {
                let own = NamedNode { name: "db2".to_owned(), nonce: 1, address: address(0, 1) };
                let (is_formed, initial_members, nodes, registered, catalogue) = Default::default();
                encode(&Membership { own, is_formed, initial_members, nodes, registered, catalogue }, id, 0)
            }
            Behaviour::Empty => encode(&Refusal::new(Cause::Overloaded, "it waits for an id"), id, 0),
        }
    }
}

impl Handler for Behaviour {
    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        for request in frames {
            lane.send(self.respond(&request)).unwrap();
        }
    }

    fn opened(&self, _: &Connection) {}

    fn closed(&self, _: ConnectionId) {}
}

/// Runs until it is dropped.
struct Mock {
    port: u16,
    _stop: oneshot::Sender<()>,
    _core: CoreHandle<()>,
}

fn mock(cluster: &Cluster, behaviour: Behaviour) -> Mock {
    let config = cluster.node_endpoint();
    let (stop, stopped) = oneshot::channel();
    let (bound, port) = mpsc::channel();
    let core = run_core(CoreConfig::new("mock"), move |core| async move {
        let endpoint = Endpoint::bind(&core, config).unwrap();
        bound.send(endpoint.local_addr().port()).unwrap();
        core.spawn(endpoint.run(behaviour));
        let _ = stopped.await;
    });
    Mock { _core: core.unwrap(), port: port.recv().unwrap(), _stop: stop }
}

/// A node with these seeds. Each of its shards has a WAL segment for each of the given versions.
fn node(cluster: &Cluster, seeds: &[u16], shards: &[&[u16]]) -> NodeConfig {
    let seeds: Vec<String> = seeds.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let config = cluster.node(&format!("seeds = {seeds:?}"));
    for (shard, versions) in shards.iter().enumerate() {
        let wal = config.node.data[0].join(format!("shard-{shard:04}/wal"));
        fs::create_dir_all(&wal).unwrap();
        for (segment, &version) in (0..).zip(*versions) {
            let header = FrameHeader {
                version,
                session_start: true,
                resumes: false,
                key_id: 0,
                shard: 0,
                cluster: CLUSTER,
                session: 1,
                segment,
                frame_bytes: BLOCK_BYTES as u32,
                sequence: 1,
                durable: 0,
                previous: 0,
                records_bytes: 0,
                record_count: 0,
                offset: 0,
                oldest_segment: 0,
                node: NodeId(1),
                checkpoint: 0,
            };
            let mut block = vec![0; BLOCK_BYTES];
            frame::seal(&header, &mut block);
            fs::write(wal.join(format!("segment-{segment:08}.log")), block).unwrap();
        }
    }
    config
}

fn check(config: &NodeConfig) -> Result<(), String> {
    check_migration(config, &AtomicBool::new(false)).map_err(|error| error.to_string())
}

#[test]
fn an_old_node_that_only_a_seed_knows_prevents_the_start() {
    let cluster = Cluster::new();
    let old = mock(&cluster, Behaviour::Member(CLUSTER, 9, Vec::new()));
    let seed = mock(&cluster, Behaviour::Member(CLUSTER, PROTOCOL_VERSION, vec![old.port]));
    let config = node(&cluster, &[seed.port], &[&[8]]);
    let data = config.node.data[0].clone();
    let error = evenkeel_node::start(config, &AtomicBool::new(false)).err().unwrap().to_string();
    let evidence = format!("node 2 at 127.0.0.1:{} runs an earlier release", old.port);
    assert!(error.contains(&evidence) && error.ends_with(MIGRATION_STEPS), "{error}");
    let counts = [data.clone(), data.join("shard-0000")].map(|path| fs::read_dir(path).unwrap().count());
    assert_eq!(counts, [1, 1], "it has neither labelled the drive nor locked the shard");
}

#[test]
fn the_newest_segment_of_each_shard_decides_whether_peers_matter() {
    let cases: [(&[&[u16]], bool); 5] = [
        (&[], true),
        (&[&[8, 10, 7]], true),
        (&[&[8, 11], &[10]], true),
        (&[&[2, 4]], false),
        // The node was killed after it had migrated one shard.
        (&[&[8, 11], &[9]], false),
    ];
    for (shards, may_start) in cases {
        let cluster = Cluster::new();
        let old = mock(&cluster, Behaviour::Member(CLUSTER, 8, Vec::new()));
        assert_eq!(check(&node(&cluster, &[old.port], shards)).is_ok(), may_start, "{shards:?}");
    }
}

#[test]
fn a_migration_within_the_last_segment_is_recognized() {
    let cluster = Cluster::new();
    let old = mock(&cluster, Behaviour::Member(CLUSTER, 9, Vec::new()));
    let config = node(&cluster, &[old.port], &[&[8, 8, 10]]);
    let segment = |number: u32| config.node.data[0].join(format!("shard-0000/wal/segment-{number:08}.log"));
    let frames = [1, 2].map(|number| fs::read(segment(number)).unwrap()).concat();
    fs::remove_file(segment(2)).unwrap();
    assert!(check(&config).is_err());
    fs::write(segment(1), frames).unwrap();
    assert_eq!(check(&config), Ok(()));
}

#[test]
fn stopped_upgraded_empty_and_foreign_nodes_allow_a_migration() {
    let cluster = Cluster::new();
    let stopped = free_port();
    let mocks = [
        Behaviour::Member(CLUSTER, PROTOCOL_VERSION, vec![stopped]),
        Behaviour::Member(ClusterId(7), 8, Vec::new()),
        Behaviour::Empty,
    ]
    .map(|behaviour| mock(&cluster, behaviour));
    assert_eq!(check(&node(&cluster, &mocks.each_ref().map(|mock| mock.port), &[&[8]])), Ok(()));
}

#[test]
fn a_peer_whose_handshake_fails_prevents_a_migration() {
    let untrusted = mock(&Cluster::new(), Behaviour::Member(CLUSTER, PROTOCOL_VERSION, Vec::new()));
    let cluster = Cluster::new();
    let error = check(&node(&cluster, &[untrusted.port], &[&[8]])).unwrap_err();
    assert!(error.contains("its handshake fails") && error.contains("certificate"), "{error}");
}
