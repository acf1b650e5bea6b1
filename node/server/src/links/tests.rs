//! Links between cores over real QUIC on loopback.

use super::versions::common_version;
use super::*;
use evenkeel_driver::{CoreConfig, run_core};
use evenkeel_model::{Ballot, ClusterId, Generation, NodeId, PartitionId, ShardId, Slot, Timestamp, item};
use evenkeel_paxos::{Anchor, MemberId, Message, Support, Time};
use evenkeel_quic::{Endpoint, EndpointConfig, EndpointLimits, Handler, SERVER_NAME, node_name};
use evenkeel_storage::{Entry, LOG_VERSION, Operation};
use evenkeel_wire::encode;
use evenkeel_wire::message::{Hello, NodeAddress, Welcome};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::net::SocketAddr;
use std::sync::Arc;

const CLUSTER: ClusterId = ClusterId(7);
/// The shard that is said to hold the catalogue.
const HOLDER: ShardAddr = ShardAddr { node: NodeId(2), shard: ShardId(0) };

struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        Authority { pem: params.self_signed(&key).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    fn config(&self, address: SocketAddr, names: &[&str]) -> EndpointConfig {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(names).unwrap().signed_by(&key, &self.issuer).unwrap().pem();
        let authority = self.pem.as_bytes();
        let key = key.serialize_pem();
        let certificate = certificate.as_bytes();
        let key = key.as_bytes();
        EndpointConfig {
            addr: address,
            server_tls: Some(evenkeel_quic::server_tls(authority, certificate, key).unwrap()),
            client_tls: evenkeel_quic::client_tls(authority, certificate, key).unwrap(),
            reset_key: None,
            spin: Duration::ZERO,
            limits: EndpointLimits::default(),
        }
    }
}

/// One core with its links; what arrives is kept.
struct Side {
    place: ShardAddr,
    endpoint: Endpoint,
    nodes: Rc<Nodes>,
    peers: Rc<Peers>,
    links: Rc<Links>,
    arrived: Rc<RefCell<Vec<(ShardAddr, CoreMessage)>>>,
}

/// Handles handshakes and joins as the service does.
#[derive(Clone)]
struct TestHandler {
    place: ShardAddr,
    nodes: Rc<Nodes>,
    peers: Rc<Peers>,
    links: Rc<Links>,
    arrived: Rc<RefCell<Vec<(ShardAddr, CoreMessage)>>>,
}

impl Handler for TestHandler {
    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        frames.for_each(|frame| {
            if frame.header.kind & 0x8000 != 0 {
                return self.peers.answered(lane.id().connection, frame);
            }
            let id = frame.header.request_id;
            let answer = match Kind::from_number(frame.header.kind) {
                Some(Kind::Hello) => encode(&self.welcome(&frame), id, 0),
                Some(Kind::Join) => match self.links.join(lane, &frame) {
                    Ok(joined) => encode(&joined, id, 0),
                    Err(refusal) => encode(&refusal, id, 0),
                },
                _ => return self.datagram(&lane.connection(), frame),
            };
            lane.send(answer).unwrap();
        });
    }

    fn datagram(&self, connection: &Connection, frame: Frame) {
        self.links
            .receive(connection, frame, |from, message| self.arrived.borrow_mut().push((from, message)));
    }

    fn flush(&self, connection: ConnectionId) {
        self.links.flush(connection);
    }

    fn opened(&self, _: &Connection) {}

    fn closed(&self, connection: ConnectionId) {
        self.links.lost(connection);
        self.peers.closed(connection);
    }
}

impl TestHandler {
    fn welcome(&self, frame: &Frame) -> Welcome {
        let hello = decode::<Hello>(frame).unwrap();
        Welcome {
            cluster: CLUSTER,
            version: hello.version_max.into(),
            place: self.place,
            incarnation: 1,
            nodes: self.nodes.all(),
            catalogue: Vec::new(),
        }
    }
}

fn place(node: u32) -> ShardAddr {
    ShardAddr { node: NodeId(node), shard: ShardId(0) }
}

impl Side {
    fn start(core: &Core, node: u32, config: EndpointConfig) -> Side {
        let place = place(node);
        let endpoint = Endpoint::bind(core, config).unwrap();
        let nodes = Rc::new(Nodes::new(Vec::new(), vec![HOLDER]));
        nodes.learn(address(node, endpoint.local_addr()));
        let own = place.node;
        let names = Arc::default();
        let peers = Peers::new(core.clone(), endpoint.clone(), CLUSTER, own, 1, nodes.clone(), names);
        let peers = Rc::new(peers);
        let links = Links::new(core.clone(), place, peers.clone(), nodes.clone());
        let arrived = Rc::default();
        let side = Side { place, endpoint, nodes, peers, links, arrived };
        let handler = TestHandler {
            place,
            nodes: side.nodes.clone(),
            peers: side.peers.clone(),
            links: side.links.clone(),
            arrived: side.arrived.clone(),
        };
        core.spawn(side.endpoint.run(handler));
        side
    }

    fn add_peer(&self, other: &Side) {
        self.nodes.learn(address(other.place.node.0, other.endpoint.local_addr()));
    }

    fn send(&self, to: &Side, message: CoreMessage) {
        self.links.send(to.place, message);
    }
}

fn address(node: u32, at: SocketAddr) -> NodeAddress {
    let zone = "a".to_owned();
    let host = at.ip().to_string();
    NodeAddress { id: NodeId(node), zone, host, port_base: at.port(), shards: 1 }
}

/// The address that peers should have for a side.
fn host_and_port(side: &Side) -> Option<(String, u16)> {
    let at = side.endpoint.local_addr();
    Some((at.ip().to_string(), at.port()))
}

fn any_port() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

fn start(core: &Core, authority: &Authority, node: u32) -> Side {
    let name = node_name(NodeId(node));
    Side::start(core, node, authority.config(any_port(), &[SERVER_NAME, &name]))
}

fn support() -> CoreMessage {
    let support = Support { incarnation: 1, request: Some(Time(5)), answer: None };
    CoreMessage::Support { support, chosen: Vec::new() }
}

/// An accept message, recognisable by the slot of its entry.
fn accept(partition: u64, slot: u64, bytes: usize) -> CoreMessage {
    let ballot = Ballot { round: 1, replica: 1 };
    let image = Rc::from(vec![slot as u8; item::HEADER_BYTES + bytes]);
    let entry = Entry {
        slot: Slot(slot),
        ballot,
        timestamp: Timestamp(slot),
        operations: [Operation::Put { key: Rc::from(*b"key"), image }].into(),
        ..Entry::default()
    };
    let after = Anchor { slot: Slot(slot - 1), checksum: 1 };
    let generation = Generation(1);
    let message = Message::Accept { ballot, generation, after, chosen: Slot(0) };
    let votes = Vec::new();
    let entries = vec![entry];
    let members = None;
    CoreMessage::Group(GroupMessage {
        partition: PartitionId(partition),
        generation,
        from: MemberId(1),
        to: MemberId(2),
        body: Body::Consensus { message, votes, entries, end: 3, members },
    })
}

/// Partition, slot and bytes of what arrived; nothing for support.
fn seen(arrived: &[(ShardAddr, CoreMessage)]) -> Vec<(u64, u64, usize)> {
    let one = |(_, message): &(ShardAddr, CoreMessage)| match message {
        CoreMessage::Group(GroupMessage { partition, body: Body::Consensus { entries, .. }, .. }) => {
            let Operation::Put { image, .. } = &entries[0].operations[0] else { panic!("a put was sent") };
            Some((partition.0, entries[0].slot.0, image.len() - item::HEADER_BYTES))
        }
        _ => None,
    };
    arrived.iter().filter_map(one).collect()
}

/// Repeats `action` until `over`, because links drop messages while they are down.
async fn repeat(core: &Core, mut action: impl FnMut(), over: impl Fn() -> bool) {
    for _ in 0..2000 {
        if over() {
            return;
        }
        action();
        core.sleep(Duration::from_millis(5)).await;
    }
    panic!("it did not come to that within ten seconds");
}

async fn joined(core: &Core, one: &Side, other: &Side) {
    let both = || one.links.up_count() > 0 && other.links.up_count() > 0;
    repeat(core, || (one.send(other, support()), other.send(one, support())).0, both).await;
}

fn on_a_core<Run: Future<Output = ()> + 'static>(test: impl FnOnce(Core) -> Run + Send + 'static) {
    let config = CoreConfig::new("links");
    run_core(config, test).unwrap().join().unwrap();
}

#[test]
fn records_that_get_no_vote_still_arrive_in_shared_frames() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        let before = one.links.counts().sent.get();
        for slot in 1..=10 {
            for partition in 1..=48 {
                one.send(&two, accept(partition, slot, 10));
            }
            core.sleep(Duration::from_micros(100)).await;
        }
        repeat(&core, || {}, || seen(&two.arrived.borrow()).len() == 480).await;
        assert!(one.links.counts().sent.get() - before <= 10);
    });
}

#[test]
fn messages_of_every_size_arrive_both_ways_over_one_connection() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        for (from, to) in [(&one, &two), (&two, &one)] {
            to.arrived.borrow_mut().clear();
            let sizes = [10, 1000, 20_000, 5, 900_000, 16, 3_000_000, 7];
            let mut expected = Vec::new();
            for partition in 1..=3 {
                for (slot, &bytes) in sizes.iter().enumerate() {
                    from.send(to, accept(partition, slot as u64 + 1, bytes));
                    expected.push((partition, slot as u64 + 1, bytes));
                }
            }
            let all = || seen(&to.arrived.borrow()).len() == expected.len();
            repeat(&core, || {}, all).await;
            let arrived = seen(&to.arrived.borrow());
            for partition in 1..=3 {
                let of = |all: &[(u64, u64, usize)]| {
                    all.iter().filter(|seen| seen.0 == partition).copied().collect::<Vec<_>>()
                };
                assert_eq!(of(&arrived), of(&expected), "messages of a group keep their order");
            }
            assert!(to.arrived.borrow().iter().all(|(place, _)| *place == from.place));
        }
        assert_eq!((one.endpoint.connections(), two.endpoint.connections()), (1, 1));
        assert_eq!(two.nodes.address(one.place), host_and_port(&one), "it said where it is");
    });
}

#[test]
fn a_small_message_does_not_wait_for_large_ones_of_other_groups() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        for partition in 1..=6 {
            one.send(&two, accept(partition, 1, 3_500_000));
        }
        one.send(&two, accept(7, 1, 10));
        repeat(&core, || {}, || seen(&two.arrived.borrow()).len() == 7).await;
        assert_eq!(seen(&two.arrived.borrow())[0], (7, 1, 10));
    });
}

#[test]
fn messages_of_thousands_of_groups_are_batched() {
    on_a_core(|core| async move {
        const GROUPS: u64 = 3000;
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        let before = (one.endpoint.statistics().datagrams_sent, one.links.counts().dropped.get());
        for partition in 1..=GROUPS {
            one.send(&two, accept(partition, 1, 10));
        }
        repeat(&core, || {}, || seen(&two.arrived.borrow()).len() as u64 == GROUPS).await;
        let expected: Vec<(u64, u64, usize)> = (1..=GROUPS).map(|partition| (partition, 1, 10)).collect();
        assert!(seen(&two.arrived.borrow()) == expected, "they keep their order");
        assert_eq!(one.links.counts().dropped.get(), before.1);
        let datagrams = one.endpoint.statistics().datagrams_sent - before.0;
        assert!(datagrams < GROUPS / 2, "{GROUPS} messages took {datagrams} datagrams");
    });
}

#[test]
fn a_released_link_is_closed_and_the_next_message_opens_it_again() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        one.links.release(two.place);
        repeat(&core, || {}, || one.links.up_count() + two.links.up_count() == 0).await;
        repeat(&core, || two.send(&one, support()), || one.links.up_count() == 1).await;
    });
}

#[test]
fn a_late_connection_attempt_does_not_replace_a_link_or_report_a_fault() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        let opened = || [&one, &two].map(|side| side.links.counts().opened.get());
        let before = opened();
        let link = two.links.link(one.place);
        assert_eq!(two.links.open(&link).await, Ok(()));
        assert_eq!(opened(), before);
        two.add_peer(&start(&core, &Authority::new(), 1));
        assert_eq!(two.links.open(&link).await, Ok(()));
    });
}

#[test]
fn a_link_reconnects_when_the_peer_returns() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        let at = two.endpoint.local_addr();
        two.links.close();
        two.endpoint.shutdown().await;
        repeat(&core, || one.send(&two, support()), || one.links.up_count() == 0).await;
        one.send(&two, accept(1, 1, 10));
        assert!(one.links.counts().dropped.get() > 0, "nothing is kept for a link that is down");
        drop(two);
        let name = node_name(NodeId(2));
        let again = Side::start(&core, 2, authority.config(at, &[SERVER_NAME, &name]));
        joined(&core, &one, &again).await;
        assert!(one.links.counts().opened.get() >= 2);
    });
}

#[test]
fn an_overload_report_is_valid_until_it_expires() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        assert!(two.links.busy().is_empty());
        repeat(&core, || one.links.announce_busy(), || two.links.busy() == [one.place]).await;
        assert!(one.links.busy().is_empty(), "nobody has told it so");
        repeat(&core, || {}, || two.links.busy().is_empty()).await;
    });
}

#[test]
fn a_core_with_a_new_address_initiates_its_links() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        two.add_peer(&one);
        joined(&core, &one, &two).await;
        assert_eq!(one.nodes.address(two.place), host_and_port(&two), "it said where it is");
        assert_eq!((one.endpoint.connections(), two.endpoint.connections()), (1, 1));
    });
}

#[test]
fn an_unknown_cores_address_is_looked_up() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let fresh = start(&core, &authority, 3);
        let holder = start(&core, &authority, HOLDER.node.0);
        one.add_peer(&holder);
        holder.add_peer(&fresh);
        joined(&core, &one, &fresh).await;
        assert_eq!(one.nodes.address(fresh.place), host_and_port(&fresh));
    });
}

#[test]
fn cores_of_one_node_connect_regardless_of_dns() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let other = start(&core, &authority, 1);
        let host = "nowhere.invalid".to_owned();
        one.nodes.learn(NodeAddress { host, ..address(1, other.endpoint.local_addr()) });
        one.peers.open(other.place, CONNECT_TIMEOUT).await.unwrap();
    });
}

#[test]
fn a_connection_attempt_outlives_callers_that_give_up() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &Authority::new(), 2);
        one.add_peer(&two);
        {
            let call = std::pin::pin!(one.peers.repeat_hello(two.place));
            assert!(call.poll(&mut std::task::Context::from_waker(std::task::Waker::noop())).is_pending());
        }
        // Only an attempt that ran to its end records that the peer is untrusted.
        repeat(&core, || (), || one.peers.failure(two.place).is_some()).await;
    });
}

#[test]
fn a_connection_error_is_kept_until_a_connection_succeeds() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        let untrusted = start(&core, &Authority::new(), 2);
        let version = evenkeel_wire::PROTOCOL_VERSION;
        let hello =
            Hello { cluster: Some(CLUSTER), version_min: version, version_max: version, incarnation: 1 };
        one.add_peer(&untrusted);
        assert!(
            one.peers.call(two.place, &encoder(&hello)).await.is_err()
                && one.peers.failure(two.place).is_some()
        );
        one.add_peer(&two);
        assert!(
            one.peers.call(two.place, &encoder(&hello)).await.is_ok()
                && one.peers.failure(two.place).is_none()
        );
    });
}

#[test]
fn a_peer_without_its_claimed_nodes_certificate_is_rejected() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let two = start(&core, &authority, 2);
        let third = node_name(NodeId(3));
        let cases: [(&str, &[&str], &str); 4] = [
            ("a router", &["router.evenkeel"], "the peer's certificate was not issued for node 1"),
            ("any node", &[SERVER_NAME], "the peer's certificate was not issued for node 1"),
            ("another node", &[SERVER_NAME, &third], "the peer's certificate was not issued for node 1"),
            ("no role", &["1.node.evenkeel"], "the peer's certificate was not issued for node 1"),
        ];
        for (name, names, expected) in cases {
            let impostor = Side::start(&core, 1, authority.config(any_port(), names));
            impostor.add_peer(&two);
            let refused = impostor.links.open_and_join(two.place).await.err().unwrap();
            assert!(refused.contains(expected), "{name}: {refused}");
            assert_eq!(two.links.up_count(), 0, "{name}");
        }
        // Nor does a core accept another node in place of the one it wants.
        let one = start(&core, &authority, 1);
        one.nodes.learn(address(3, two.endpoint.local_addr()));
        let refused = one.links.open_and_join(place(3)).await.err().unwrap();
        assert!(refused.contains("cannot be reached"), "{refused}");
    });
}

#[test]
fn joins_with_a_wrong_target_or_log_version_are_rejected() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        let lane = one.peers.open(two.place, CONNECT_TIMEOUT).await.unwrap();
        let join = |wanted: u32, lowest, written| Join {
            node: address(1, one.endpoint.local_addr()),
            shard: ShardId(0),
            wanted: place(wanted),
            log_version_min: lowest,
            log_version: written,
        };
        let earliest = LOG_VERSION_MIN;
        let latest = LOG_VERSION;
        let next = LOG_VERSION + 1;
        let cases = [
            (join(5, latest, latest), "this is shard 0 of node 2, not shard 0 of node 5".to_owned()),
            (join(2, next, next), format!("node 1 of versions {next} to {next}; upgrade node 2")),
            (join(2, 1, earliest - 1), "which migrates their data".to_owned()),
            (join(2, latest, next), "run `evenkeel rollout --finish` before you upgrade further".to_owned()),
        ];
        for (join, expected) in cases {
            let answer = one.peers.exchange(&lane, &encoder(&join)).await.unwrap();
            let text = refusal_text(&answer);
            assert!(text.ends_with(&expected), "{text}");
        }
        two.links.set_log_version(latest);
        // The peer's WAL uses the earliest version, the same one, or a later release's.
        for (lowest, written, common) in
            [(earliest, earliest, earliest), (earliest, latest, latest), (latest, next, latest)]
        {
            let lane = one.peers.open(two.place, CONNECT_TIMEOUT).await.unwrap();
            let answer = one.peers.exchange(&lane, &encoder(&join(2, lowest, written))).await.unwrap();
            let named = decode::<Joined>(&answer).map(|joined| u16::from(joined.log_version));
            assert_eq!(named.ok(), Some(common), "{lowest} to {written}");
            let link = two.links.link(one.place);
            assert_eq!(link.log_version.get(), common);
        }
    });
}

#[test]
fn a_join_response_names_a_supported_version() {
    let named = [LOG_VERSION_MIN - 1, LOG_VERSION_MIN, LOG_VERSION, LOG_VERSION + 1];
    let answers = named.map(|named| common_version(named, named, LOG_VERSION));
    assert_eq!(answers, [None, Some(LOG_VERSION_MIN), Some(LOG_VERSION), None]);
}

#[test]
fn peers_learn_of_a_log_version_upgrade() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.add_peer(&two);
        joined(&core, &one, &two).await;
        let action = || (one.send(&two, support()), two.send(&one, support())).0;
        for (changed, expected) in [(&one, LOG_VERSION_MIN), (&two, LOG_VERSION)] {
            let opened = two.links.counts().opened.get();
            changed.links.set_log_version(LOG_VERSION);
            repeat(&core, action, || two.links.counts().opened.get() > opened && two.links.up_count() > 0)
                .await;
            joined(&core, &one, &two).await;
            let known = [one.links.link(two.place), two.links.link(one.place)];
            assert_eq!(known.map(|link| link.log_version.get()), [expected; 2], "the lower version counts");
        }
    });
}

#[test]
fn backoff_doubles_up_to_its_limit_and_half_is_jitter() {
    let cases = [(1, 0, 10), (1, 10_000, 20), (3, 0, 40), (9, 0, 500), (99, 500_000, 1000)];
    for (failures, random, expected_ms) in cases {
        assert_eq!(pause(failures, random), Duration::from_millis(expected_ms), "{failures} {random}");
    }
}

/// Forwards datagrams between `server` and its clients, except those of one address. Ends when it has been idle for a while.
fn lossy_path(server: SocketAddr, broken: SocketAddr) -> SocketAddr {
    let socket = std::net::UdpSocket::bind(any_port()).unwrap();
    let address = socket.local_addr().unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    std::thread::spawn(move || {
        let mut buffer = vec![0; 65_536];
        let mut client = broken;
        while let Ok((bytes, from)) = socket.recv_from(&mut buffer) {
            if from != broken {
                client = if from == server { client } else { from };
                socket.send_to(&buffer[..bytes], if from == server { client } else { server }).unwrap();
            }
        }
    });
    address
}

#[test]
fn a_link_whose_pair_of_ports_loses_everything_moves_to_a_fresh_port() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let one = start(&core, &authority, 1);
        let two = start(&core, &authority, 2);
        one.nodes.learn(address(2, lossy_path(two.endpoint.local_addr(), one.endpoint.local_addr())));
        repeat(&core, || one.send(&two, support()), || one.links.up_count() > 0).await;
        let [(_, connection)] = &two.links.connections()[..] else { panic!("there is one link") };
        assert_ne!(connection.remote_address(), one.endpoint.local_addr());
        for (from, to) in [(&one, &two), (&two, &one)] {
            from.send(to, accept(1, 1, 900_000));
            repeat(&core, || {}, || seen(&to.arrived.borrow()) == [(1, 1, 900_000)]).await;
        }
    });
}

#[test]
fn a_peer_that_was_only_down_is_reached_from_the_usual_port() {
    on_a_core(|core| async move {
        let authority = Authority::new();
        let silent = std::net::UdpSocket::bind(any_port()).unwrap();
        let one = start(&core, &authority, 1);
        let at = silent.local_addr().unwrap();
        one.nodes.learn(address(2, at));
        assert!(one.peers.open(place(2), Duration::from_millis(10)).await.is_err());
        drop(silent);
        let two = Side::start(&core, 2, authority.config(at, &[SERVER_NAME, &node_name(NodeId(2))]));
        repeat(&core, || one.send(&two, support()), || two.links.up_count() > 0).await;
        assert_eq!(two.links.connections()[0].1.remote_address(), one.endpoint.local_addr());
    });
}
