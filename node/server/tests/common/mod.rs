//! An in-process single-node cluster, and a QUIC client on loopback.

use bytes::{Bytes, BytesMut};
use evenkeel_driver::{Core, CoreConfig, run_core};
use evenkeel_model::{KeyAttribute, KeySchema, KeyType};
use evenkeel_node::{NodeConfig, NodeHandle};
use evenkeel_quic::{
    Connection, ConnectionId, Endpoint, EndpointConfig, EndpointLimits, Handler, Lane, Role, SERVER_NAME,
    client_tls,
};
use evenkeel_wire::message::{
    Billing, CreateTable, Hello, LookUps, Lookup, LookupResponse, LookupTarget, PartitionLocation, Welcome,
};
use evenkeel_wire::{
    Frame, Kind, Message, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, Refusal, RefusalCode, decode, encode,
};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::oneshot;

/// A generous timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Files of a cluster.
pub struct Cluster {
    directory: TempDir,
    authority: String,
    issuer: Issuer<'static, KeyPair>,
    /// The port of its node.
    pub port: u16,
}

pub fn free_port() -> u16 {
    UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port()
}

/// Why a request was refused, if it was.
pub fn refusal(answer: &Frame) -> Option<RefusalCode> {
    let refusal = decode::<Refusal>(answer).ok()?;
    RefusalCode::from_number(refusal.code.into())
}

/// Where an item of a table is.
pub async fn find(client: &TestClient, lane: &Lane, table: &str, is_sure: bool) -> Option<PartitionLocation> {
    let asked = vec![Lookup { table, sought: LookupTarget::Owner, key: b"Hull" }];
    let answer = client.call(lane, &LookUps { is_sure, asked }).await;
    let looked_up = decode::<LookupResponse>(&answer).unwrap();
    let found = &looked_up.answers[0];
    assert_eq!(
        (found.table.is_some(), looked_up.nodes.len()),
        (found.route.is_some(), looked_up.tables.len())
    );
    found.route.as_ref().map(PartitionLocation::from)
}

impl Cluster {
    /// Creates the cluster's CA.
    pub fn new() -> Cluster {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let authority = params.self_signed(&key).unwrap().pem();
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        fs::write(directory.path().join("ca.pem"), &authority).unwrap();
        Cluster { directory, authority, issuer: Issuer::new(params, key), port: free_port() }
    }

    /// A certificate with these names, and its key.
    fn sign(&self, names: &[&str]) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let names = names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let certificate = CertificateParams::new(names).unwrap().signed_by(&key, &self.issuer).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    /// The endpoint of a mock node on a free port.
    pub fn node_endpoint(&self) -> EndpointConfig {
        let (certificate, key) = self.sign(&[SERVER_NAME]);
        let authority = self.authority.as_bytes();
        let certificate = certificate.as_bytes();
        let key = key.as_bytes();
        EndpointConfig {
            addr: (Ipv4Addr::LOCALHOST, 0).into(),
            server_tls: Some(evenkeel_quic::server_tls(authority, certificate, key).unwrap()),
            client_tls: client_tls(authority, certificate, key).unwrap(),
            reset_key: None,
            spin: Duration::ZERO,
            limits: EndpointLimits::default(),
        }
    }

    /// Writes a configuration file, and the identity that it names.
    pub fn write(&self, file: &str, names: &[&str], text: &str) -> PathBuf {
        let (certificate, key) = self.sign(names);
        let write = |end: &str, text: &str| {
            let path = self.directory.path().join(format!("{file}.{end}"));
            fs::write(&path, text).unwrap();
            path
        };
        write("pem", &certificate);
        write("key", &key);
        let tls = format!("tls = {{ ca = \"ca.pem\", certificate = \"{file}.pem\", key = \"{file}.key\" }}");
        write("toml", &format!("{tls}\n{text}"))
    }

    /// The cluster part of a configuration file.
    pub fn described(&self) -> String {
        format!(
            "[cluster]\nid = \"0123456789abcdef0123456789abcdef\"\n\
             nodes = [{{ id = 1, zone = \"a\", host = \"127.0.0.1\", port = {}, shards = 1 }}]\n",
            self.port
        )
    }

    /// The configuration of the node, with further keys under `[cluster]`.
    pub fn node(&self, further: &str) -> NodeConfig {
        let text = format!(
            "node = {{ id = 1, data = \"data\", pin = false, io_backend = \"auto\" }}\n\
             admission = {{ throttle = false }}\n\
             [storage]\nwal_segment_bytes = 8388608\n\
             wal_bytes_max = 67108864\nmemtable_bytes_max = 67108864\npage_cache_bytes = 67108864\n{}\
             catalogue_nodes = [1]\nform = true\n{further}\n",
            self.described()
        );
        NodeConfig::load(&self.write("node", &[SERVER_NAME, "1.node.evenkeel"], &text)).unwrap()
    }

    pub fn start(&self, further: &str) -> NodeHandle {
        evenkeel_node::start(self.node(further), &AtomicBool::new(false)).unwrap()
    }

    /// Runs requests with an administrator's certificate.
    pub fn call<T: Send + 'static, Task: Future<Output = T> + 'static>(
        &self,
        call: impl FnOnce(TestClient) -> Task + Send + 'static,
    ) -> T {
        self.call_as(Role::Admin, call)
    }

    /// Runs requests with a certificate of this role.
    pub fn call_as<T: Send + 'static, Task: Future<Output = T> + 'static>(
        &self,
        role: Role,
        call: impl FnOnce(TestClient) -> Task + Send + 'static,
    ) -> T {
        let (certificate, key) = self.sign(&[role.name()]);
        let tls = client_tls(self.authority.as_bytes(), certificate.as_bytes(), key.as_bytes()).unwrap();
        let config = EndpointConfig {
            addr: (Ipv4Addr::LOCALHOST, 0).into(),
            server_tls: None,
            client_tls: tls,
            reset_key: None,
            spin: Duration::ZERO,
            limits: EndpointLimits::default(),
        };
        let core = CoreConfig::new("asker");
        let task = run_core(core, move |core| async move {
            let endpoint = Endpoint::bind(&core, config).unwrap();
            let answers = Answers::default();
            core.spawn(endpoint.run(answers.clone()));
            call(TestClient { core, endpoint, answers, next: Cell::new(1) }).await
        });
        task.unwrap().join().unwrap()
    }
}

/// Pending requests, by id.
#[derive(Clone, Default)]
struct Answers(Rc<RefCell<HashMap<u64, oneshot::Sender<Frame>>>>);

impl Handler for Answers {
    fn frames(&self, _: &Lane, frames: impl Iterator<Item = Frame>) {
        for frame in frames {
            if let Some(waiting) = self.0.borrow_mut().remove(&frame.header.request_id) {
                // The test may have given up.
                let _ = waiting.send(frame);
            }
        }
    }

    fn opened(&self, _: &Connection) {}

    fn closed(&self, _: ConnectionId) {
        self.0.borrow_mut().clear();
    }
}

/// A minimal client without routing state.
pub struct TestClient {
    core: Core,
    endpoint: Endpoint,
    answers: Answers,
    next: Cell<u64>,
}

impl TestClient {
    /// Connects to a port, verifies this server name and performs the handshake.
    pub async fn open(&self, port: u16, name: &str) -> (Lane, Frame) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let lane = self.endpoint.connect(address, name).await.unwrap().open_lane().unwrap();
        let version_min = PROTOCOL_VERSION_MIN;
        let version_max = PROTOCOL_VERSION;
        let hello = Hello { cluster: None, version_min, version_max, incarnation: 1 };
        let welcome = self.call(&lane, &hello).await;
        assert!(decode::<Welcome>(&welcome).is_ok(), "kind {:#x}", welcome.header.kind);
        (lane, welcome)
    }

    /// Sends one request and waits for the response.
    pub async fn call<M: Message>(&self, lane: &Lane, message: &M) -> Frame {
        self.begin(lane, message, TIMEOUT.as_micros() as u64).await.expect("the connection lasts")
    }

    /// Sends a request with a deadline, without waiting.
    pub fn begin<M: Message>(&self, lane: &Lane, message: &M, left_us: u64) -> oneshot::Receiver<Frame> {
        self.begin_with(lane, |id| encode(message, id, left_us))
    }

    /// Like [`call`](Self::call), with a hint.
    pub async fn call_with_hint<M: Message>(&self, lane: &Lane, hint: &[u8], message: &M) -> Frame {
        let encode = |id| {
            let mut buffer = BytesMut::new();
            evenkeel_wire::encode_with_hint(&mut buffer, hint, message, id, TIMEOUT.as_micros() as u64);
            buffer.freeze()
        };
        self.begin_with(lane, encode).await.expect("the connection lasts")
    }

    fn begin_with(&self, lane: &Lane, encode: impl FnOnce(u64) -> Bytes) -> oneshot::Receiver<Frame> {
        let id = self.next.replace(self.next.get() + 1);
        let (sender, answer) = oneshot::channel();
        self.answers.0.borrow_mut().insert(id, sender);
        lane.send(encode(id)).unwrap();
        answer
    }

    /// Repeats a request until the response matches.
    pub async fn until<M: Message, T>(
        &self,
        lane: &Lane,
        message: &M,
        mut wanted: impl FnMut(&Frame) -> Option<T>,
    ) -> T {
        let deadline = self.core.now() + TIMEOUT;
        loop {
            let answer = self.call(lane, message).await;
            if let Some(found) = wanted(&answer) {
                return found;
            }
            assert!(
                self.core.now() < deadline,
                "{:?}: the last answer is {:#x}",
                M::KIND,
                answer.header.kind
            );
            self.core.yield_now().await;
        }
    }

    /// Creates a table whose partition key is `id`.
    pub async fn create_table(&self, lane: &Lane, name: &str) {
        let partition = KeyAttribute { name: "id".to_owned(), key_type: KeyType::S };
        let table = CreateTable {
            name: name.to_owned(),
            schema: KeySchema { partition, sort: None },
            billing: Billing::OnDemand,
            deletion_protection: false,
            tags: Vec::new(),
        };
        self.until(lane, &table, |answer| (answer.header.kind == Kind::Table as u16).then_some(())).await;
    }
}
