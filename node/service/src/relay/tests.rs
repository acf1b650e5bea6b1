//! The relays of one node, over a network that records what each shard sends.

use super::*;
use crate::settings::Settings;
use crate::testing::address;
use evenkeel_host::join::all;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::{ClusterId, NodeId, ShardId};
use evenkeel_wire::message::{
    AskClock, ClusterMap, HealthReport, HealthReportAck, RequestBatch, ResponseBatch, ShardReport,
    ShardReportAck,
};
use evenkeel_wire::{Cause, Kind, Refusal, decode, encode};

/// The sending shard, destination and kind of each message.
type Sent = Rc<RefCell<Vec<(u16, ShardAddr, Kind)>>>;

struct Network(u16, Sent);

fn place(node: u32, shard: u16) -> ShardAddr {
    ShardAddr { node: NodeId(node), shard: ShardId(shard) }
}

fn map() -> ClusterMap {
    ClusterMap { version: 7, ..ClusterMap::default() }
}

fn acknowledge(request: &Frame, map: Option<ClusterMap>) -> bytes::Bytes {
    let upto = decode::<HealthReport>(request).unwrap().report.upto.into();
    encode(&HealthReportAck { heard: ShardReportAck { upto, map }, is_behind: false }, 0, 0)
}

impl Transport for Network {
    fn request<'a>(&'a self, to: ShardAddr, request: Encoder<'a>) -> Reply<'a, Frame> {
        Box::pin(async move {
            let request = frame::open(request(1)).unwrap();
            let kind = Kind::from_number(request.header.kind).unwrap();
            self.1.borrow_mut().push((self.0, to, kind));
            let response = match kind {
                Kind::HealthReport => acknowledge(&request, Some(map())),
                Kind::RequestBatch => {
                    let requests = &decode::<RequestBatch>(&request).unwrap().frames;
                    let mut map = Some(map());
                    let requests = requests.iter().map(|bytes| frame::open(bytes.to_vec().into()).unwrap());
                    let frames = requests.map(|request| acknowledge(&request, map.take()).into()).collect();
                    encode(&ResponseBatch { frames }, 0, 0)
                }
                _ => encode(&Refusal::new(Cause::Unsupported, "unknown"), 0, 0),
            };
            Ok(frame::open(response).unwrap())
        })
    }

    fn handshake(&self, _: ShardAddr) -> Reply<'_, ()> {
        unreachable!("a relay sends its own handshakes")
    }

    fn failure(&self, _: ShardAddr) -> Option<String> {
        None
    }

    fn announce_overload(&self) {}

    fn overloaded_peers(&self) -> Vec<ShardAddr> {
        Vec::new()
    }

    fn announce_log_version(&self, _: u16) {}
}

/// Node 1 of three.
struct Node {
    runtime: TestRuntime,
    /// The executor of the stalled shard.
    stalled: TestRuntime,
    relays: Vec<Rc<Relay<TestRuntime>>>,
    sent: Sent,
}

impl Node {
    fn new(shards: u16, stalled_shard: Option<u16>) -> Node {
        let runtime = TestRuntime::new(1);
        let stalled = TestRuntime::new(2);
        let sent = Sent::default();
        let state = NodeState::new(1, shards, &Settings::default());
        let start = |shard| {
            let nodes = Rc::new(Nodes::new((1..=3).map(|id| address(id, shards)).collect(), Vec::new()));
            nodes.take_map(map());
            let cluster = ClusterId(1);
            let place = place(1, shard);
            let identity =
                Identity { cluster, place, store: 1, replaces: None, nodes, initial_members: Vec::new() };
            let runtime = if stalled_shard == Some(shard) { &stalled } else { &runtime };
            Relay::start(&identity, &state, Rc::new(Network(shard, sent.clone())), runtime.clone())
        };
        let relays = (0..shards).map(start).collect();
        Node { runtime, stalled, relays, sent }
    }

    fn call(&self, from: u16, to: ShardAddr) -> CallResult {
        let relay = &self.relays[usize::from(from)];
        self.runtime.block_on(&MemoryDisk::automatic(), relay.request(to, &encoder(&AskClock {})))
    }

    /// Checks that each of these shards gets its own acknowledgement and the map. Returns the messages sent.
    fn heartbeats(&self, from: std::ops::Range<u16>, to: ShardAddr) -> Vec<(u16, ShardAddr, Kind)> {
        let send = |shard: u16| async move {
            let (load, changed, led, health) = Default::default();
            let place = place(1, shard);
            let upto = shard.into();
            let report = ShardReport { place, incarnation: 1, load, map_version: 0, changed, upto, led };
            let message = HealthReport { report, health };
            let response = self.relays[usize::from(shard)].request(to, &encoder(&message)).await.unwrap();
            let ack = HealthReportAck::from(decode::<HealthReportAck>(&response).unwrap());
            assert_eq!(ack.heard, ShardReportAck { upto, map: Some(map()) });
        };
        self.runtime.block_on(&MemoryDisk::automatic(), all(from.map(send)));
        self.sent.take()
    }
}

#[test]
fn a_core_sends_to_one_core_of_each_node() {
    for shards in [2, 20] {
        let node = Node::new(shards, None);
        for to in (1..=3).flat_map(|id| (0..shards).map(move |shard| place(id, shard))) {
            for from in 0..shards {
                node.call(from, to).unwrap();
                assert_eq!(node.sent.take(), [(to.shard.0, to, Kind::AskClock)]);
            }
        }
    }
}

#[test]
fn the_heartbeats_of_a_node_are_one_message() {
    for shards in [6, 60] {
        let node = Node::new(shards, None);
        let leader = place(2, 5);
        assert_eq!(node.heartbeats(0..shards, leader), [(5, leader, Kind::RequestBatch)]);
        assert_eq!(node.runtime.now_ns(), 0, "a complete batch does not linger");
    }
}

#[test]
fn a_stalled_proxy_is_bypassed_until_it_runs_again() {
    let node = Node::new(4, Some(0));
    let leader = place(2, 0);
    assert_eq!(node.heartbeats(1..4, leader), [(1, leader, Kind::RequestBatch)]);
    let noticed_ns = node.runtime.now_ns();
    node.call(2, leader).unwrap();
    assert_eq!((node.sent.take().len(), node.runtime.now_ns()), (1, noticed_ns));
    assert!(matches!(node.call(2, place(1, 0)), Err(CallError::Unreachable { .. })));

    node.stalled.run_ready();
    assert_eq!(node.sent.take(), [], "nothing is sent twice, or after its caller gave up");
    assert_eq!(node.relays[2].proxy(leader), 0);
}

#[test]
fn a_proxy_learns_a_new_node_from_the_caller_but_declines_a_moved_one() {
    let node = Node::new(2, None);
    node.relays[1].nodes.learn(address(4, 8));
    node.relays[1].nodes.learn(NodeAddress { port_base: 9000, ..address(2, 2) });
    for (to, sender) in [(place(4, 6), 0), (place(2, 0), 1)] {
        node.call(1, to).unwrap();
        assert_eq!(node.sent.take(), [(sender, to, Kind::AskClock)]);
    }
}
