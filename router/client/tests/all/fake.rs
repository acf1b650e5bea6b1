//! The in-memory cluster with faults beyond its public API: held requests, malformed frames and moved partitions.

use bytes::Bytes;
use evenkeel_client::TableRow;
use evenkeel_client::testing;
pub use evenkeel_client_core::testing::inside::CLUSTER;
use evenkeel_client_core::testing::inside::{Data, IncomingRequest};
use evenkeel_model::catalogue::{NodeRow, node_key, partition_key};
use evenkeel_model::units::Usage;
use evenkeel_model::{
    Generation, KeyAttribute, KeySchema, KeyType, MemberId, MemberKind, NodeId, NodeStatus, PartitionId,
    ReplicaDescriptor, ShardAddr, ShardId, TableId, Units,
};
use evenkeel_wire::message::{
    ArchivedAttempt, Done, FindTrace, KeepTrace, NodeAddress, Put, Shares, TableShare, TableUse, TakeShares,
    TracePart, TraceParts,
};
use evenkeel_wire::{Kind, Refusal, RefusalCode, decode};
use quinn::Endpoint;
use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;

/// What to do with one request instead of answering it.
pub enum Action {
    Refuse(RefusalCode),
    CloseConnection,
    /// No answer; the request goes to the test, which may answer it later.
    Hold(mpsc::UnboundedSender<IncomingRequest>),
    /// Bytes that are not a frame.
    Garbage,
    /// The right response with one bit changed.
    FlippedBit,
}

/// The scripted actions and recorded requests.
#[derive(Default)]
struct Script {
    actions: VecDeque<(Kind, Action)>,
    /// Kind and lane of every request.
    seen: Vec<(Kind, u64)>,
    /// Session and sequence number of every put received.
    tokens: Vec<(u128, u64)>,
    /// The trace parts stored on each node.
    traces: Vec<(NodeId, String, TracePart)>,
}

pub struct Cluster {
    cluster: testing::Cluster,
    script: Arc<Mutex<Script>>,
}

impl Deref for Cluster {
    type Target = testing::Cluster;

    fn deref(&self) -> &testing::Cluster {
        &self.cluster
    }
}

pub fn table_row(id: u64, name: &str, sort: Option<KeyType>) -> TableRow {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    let schema = KeySchema {
        partition: attribute("pk", KeyType::S),
        sort: sort.map(|key_type| attribute("sk", key_type)),
    };
    TableRow { created_ms: 1, ..TableRow::new(TableId(id), name, schema) }
}

/// A replica on a node.
fn replica(member: usize, node: NodeId) -> ReplicaDescriptor {
    let place = ShardAddr { node, shard: ShardId(0) };
    ReplicaDescriptor { member: MemberId(member as u32), kind: MemberKind::Storage, place }
}

impl Cluster {
    /// Nodes 1 to `nodes`, with the catalogue on node 1.
    pub fn start(nodes: u32) -> Cluster {
        let cluster = testing::Cluster::with_nodes(nodes);
        let script = Arc::<Mutex<Script>>::default();
        let told = script.clone();
        cluster.intercept(move |request| act(&told, request));
        Cluster { cluster, script }
    }

    /// Adds a table whose partitions are spread over the nodes. Their IDs are the table's times 100, plus their index.
    pub fn add_table(&self, row: &TableRow, partitions: usize) {
        self.change(|data| data.add_table(row, partitions));
    }

    /// Adds table 5, which has no sort key.
    pub fn with_table(self, name: &str, partitions: usize) -> Cluster {
        self.add_table(&table_row(5, name, None), partitions);
        self
    }

    /// Removes a table and its partitions.
    pub fn remove_table(&self, name: &str) {
        self.change(|data| {
            let table = data.table(name).unwrap();
            data.remove_table(&table);
        });
    }

    /// Moves a partition with its items to another node, under a new generation.
    pub fn move_partition(&self, id: PartitionId, node: NodeId) {
        self.change(|data| {
            let row = &mut data.partitions.get_mut(&id).unwrap().row;
            row.replicas = vec![replica(1, node)];
            row.generation.0 += 1;
            publish(data, id);
        });
    }

    /// Adds a replica on a node, which serves eventually consistent reads.
    pub fn copy_partition(&self, id: PartitionId, node: NodeId) {
        self.change(|data| {
            let row = &mut data.partitions.get_mut(&id).unwrap().row;
            row.replicas.push(replica(row.replicas.len() + 1, node));
            publish(data, id);
        });
    }

    /// Moves a partition's leadership to another node, without updating the catalogue.
    pub fn lead(&self, id: PartitionId, node: NodeId) {
        let mut data = self.data();
        let partition = data.partitions.get_mut(&id).unwrap();
        partition.row.replicas = vec![replica(1, node)];
        partition.round += 1;
    }

    /// Lists a node under a stale port, in the catalogue only.
    pub fn list_node_at(&self, id: NodeId, port_base: u16) {
        self.change(|data| {
            let NodeAddress { zone, host, shards, .. } =
                data.nodes.iter().find(|node| node.id == id).unwrap().clone();
            let store = id.0.into();
            let replaces = None;
            let life = NodeStatus::Up;
            let since_ms = 0;
            let row = NodeRow { id, zone, host, port_base, shards, store, replaces, life, since_ms };
            data.write_row(node_key(id), &row.to_attributes());
        });
    }

    /// For the next request of this kind that no earlier action takes.
    pub fn next(&self, kind: Kind, action: Action) {
        self.script.lock().unwrap().actions.push_back((kind, action));
    }

    /// Holds the next `count` requests of this kind.
    pub fn hold(&self, kind: Kind, count: usize) -> mpsc::UnboundedReceiver<IncomingRequest> {
        let (sender, held) = mpsc::unbounded_channel();
        for _ in 0..count {
            self.next(kind, Action::Hold(sender.clone()));
        }
        held
    }

    /// Lanes on which requests of this kind have come.
    pub fn lanes_of(&self, kind: Kind) -> Vec<u64> {
        let script = self.script.lock().unwrap();
        script.seen.iter().filter(|seen| seen.0 == kind).map(|seen| seen.1).collect()
    }

    pub fn seen(&self, kind: Kind) -> usize {
        self.lanes_of(kind).len()
    }

    /// How many look-ups the metadata servers have answered.
    pub fn look_ups(&self) -> u64 {
        self.data().asked.values().map(|asked| asked.look_ups).sum()
    }

    /// The tokens of all puts so far.
    pub fn tokens(&self) -> Vec<(u128, u64)> {
        self.script.lock().unwrap().tokens.clone()
    }

    pub fn open_connections(&self) -> usize {
        self.endpoints().iter().map(Endpoint::open_connections).sum()
    }

    /// Closes all connections and stops listening on one node.
    pub fn stop_node(&self, node: usize) {
        self.endpoints()[node].close(0u32.into(), b"stopped");
    }
}

/// Writes a partition's location to the catalogue.
fn publish(data: &mut Data, id: PartitionId) {
    let row = data.partitions[&id].row.to_attributes();
    data.write_row(partition_key(id), &row);
}

/// Records a request, and consumes it if an action is scripted.
fn act(script: &Mutex<Script>, request: IncomingRequest) -> Option<IncomingRequest> {
    let mut script = script.lock().unwrap();
    let kind = request.kind().unwrap();
    script.record(kind, &request);
    let at = script.actions.iter().position(|(wanted, _)| *wanted == kind);
    match at.and_then(|at| script.actions.remove(at)).map(|(_, action)| action) {
        None if kind == Kind::TakeShares => request.send(shares(&request)),
        None => return script.handle_trace(kind, request),
        Some(Action::Refuse(code)) => {
            request.send(request.reply(&Refusal::without_cause(code, format!("{code:?} by the fake"))));
        }
        Some(Action::CloseConnection) => request.close_connection(),
        Some(Action::Hold(sender)) => drop(sender.send(request)),
        Some(Action::Garbage) => request.send(Bytes::from_static(&[0xAB; 100])),
        Some(Action::FlippedBit) => {
            tokio::spawn(async move {
                let mut bytes = request.carried_out().await.unwrap().to_vec();
                *bytes.last_mut().unwrap() ^= 1;
                request.send(bytes.into());
            });
        }
    }
    None
}

/// Grants every caller the remaining write limit.
fn shares(request: &IncomingRequest) -> Bytes {
    let asked = TakeShares::from(decode::<TakeShares>(request.frame()).unwrap());
    let share = |usage: &TableUse| {
        let writes = Units::whole(usage.limit.write_units.unwrap()) - usage.used.writes;
        TableShare { table: usage.table, share: Usage { writes, ..Usage::default() } }
    };
    let shares = Shares { tables: asked.tables.iter().map(share).collect() };
    let catalogue = (PartitionId::CATALOGUE, Generation(1));
    request.on_partition(catalogue, true, |_| Ok(request.reply(&shares))).unwrap()
}

impl Script {
    fn record(&mut self, kind: Kind, request: &IncomingRequest) {
        self.seen.push((kind, request.lane()));
        if kind == Kind::Put {
            let put = decode::<Put>(request.frame()).unwrap();
            let token = match &put.options.attempt {
                ArchivedAttempt::First(token) | ArchivedAttempt::Again(token) => token,
                ArchivedAttempt::Unnamed => panic!("every write is named"),
            };
            self.tokens.push((token.session.into(), token.sequence.into()));
        }
    }

    /// Handles tracing messages, and returns any request still to be served.
    fn handle_trace(&mut self, kind: Kind, request: IncomingRequest) -> Option<IncomingRequest> {
        match kind {
            Kind::KeepTrace => {
                let keep = decode::<KeepTrace>(request.frame()).unwrap();
                let part = TracePart::from(&keep.part);
                self.traces.push((request.node(), keep.id.as_str().to_owned(), part));
                request.send(request.reply(&Done {}));
            }
            Kind::FindTrace => {
                let find = decode::<FindTrace>(request.frame()).unwrap();
                let is_wanted = |kept: &&(NodeId, String, TracePart)| {
                    kept.0 == request.node() && kept.1 == find.id.as_str()
                };
                let parts = self.traces.iter().filter(is_wanted).map(|kept| kept.2.clone()).collect();
                request.send(request.reply(&TraceParts { parts }));
            }
            _ => return Some(request),
        }
        None
    }
}
