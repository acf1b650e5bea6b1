//! A bare connection to the first shard of a test cluster, for requests that the client library never sends.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use bytes::Bytes;
use evenkeel_client_core::{ClientFile, tls};
use evenkeel_congestion::ConnectionClass;
use evenkeel_model::{Generation, PartitionId};
use evenkeel_wire::message::{Hello, LookUps, Lookup, LookupResponse, LookupTarget, PartitionLocation};
use evenkeel_wire::{
    Frame, HEADER_BYTES, Kind, Message, PROTOCOL_VERSION, Refusal, RefusalCode, decode, encode, frame,
};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Endpoint, RecvStream, SendStream, TransportConfig};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

pub struct Peer(Mutex<(SendStream, RecvStream)>);

pub fn request(message: &impl Message) -> Bytes {
    encode(message, 1, 10_000_000)
}

pub fn is_denied(response: &Frame) -> bool {
    if response.header.kind == Kind::WriteBatchResponse as u16 {
        return evenkeel_wire::write_batch::frames(response).all(|response| is_denied(&response.unwrap()));
    }
    decode::<Refusal>(response).is_ok_and(|refusal| refusal.code == RefusalCode::Forbidden as u16)
}

impl Peer {
    pub async fn connect(path: &Path) -> Peer {
        Peer::connect_to(path, 1).await.unwrap()
    }

    /// Connects to the node with this id, if it is up.
    pub async fn connect_to(path: &Path, node: usize) -> Option<Peer> {
        let (peer, response) = Peer::greet(path, node, PROTOCOL_VERSION).await?;
        assert_eq!(response.header.kind, Kind::Welcome as u16);
        Some(peer)
    }

    /// Sends the handshake of the release with this highest request version, and returns the response.
    pub async fn greet(path: &Path, node: usize, version_max: u16) -> Option<(Peer, Frame)> {
        let peer = Peer::open(path, node, ConnectionClass::Client).await?;
        let response = peer.call(&request(&Hello { version_max, ..Hello::new(None, 1) })).await;
        Some((peer, response))
    }

    /// Whether the first seed responds to a node's request at all, instead of closing the connection.
    pub async fn gets_response(path: &Path, request: &[u8]) -> bool {
        let Some(Peer(streams)) = Peer::open(path, 1, ConnectionClass::Peer).await else { return false };
        let (mut sender, mut receiver) = streams.into_inner();
        sender.write_all(request).await.is_ok() && receiver.read_exact(&mut [0; HEADER_BYTES]).await.is_ok()
    }

    async fn open(path: &Path, node: usize, class: ConnectionClass) -> Option<Peer> {
        let file: ClientFile = toml::from_str(&fs::read_to_string(path).unwrap()).unwrap();
        let [ca, certificate, key] = [file.tls.ca, file.tls.certificate, file.tls.key]
            .map(|name| fs::read(path.with_file_name(name)).unwrap());
        let crypto =
            QuicClientConfig::try_from(tls::client_config(&ca, &certificate, &key).unwrap()).unwrap();
        let (mut config, mut transport) = (ClientConfig::new(Arc::new(crypto)), TransportConfig::default());
        transport.keep_alive_interval(Some(Duration::from_secs(1)));
        config.transport_config(Arc::new(transport));
        class.declare(&mut config);
        let address: SocketAddr = file.seeds[node - 1].parse().unwrap();
        let local = if address.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
        let endpoint = Endpoint::client((local, 0).into()).unwrap();
        let connecting = endpoint.connect_with(config, address, tls::SERVER_NAME).unwrap();
        Some(Peer(Mutex::new(connecting.await.ok()?.open_bi().await.ok()?)))
    }

    pub async fn send(&self, request: &[u8]) {
        self.0.lock().await.0.write_all(request).await.unwrap();
    }

    pub async fn call(&self, request: &[u8]) -> Frame {
        self.send(request).await;
        let (receiver, mut header) = (&mut self.0.lock().await.1, [0; HEADER_BYTES]);
        receiver.read_exact(&mut header).await.unwrap();
        let mut body = vec![0; frame::parse_header(&header).unwrap().body_bytes as usize];
        receiver.read_exact(&mut body).await.unwrap();
        frame::open([&header[..], &body].concat().into()).unwrap()
    }

    pub async fn route(&self, table: &str, key: &[u8]) -> (PartitionId, Generation) {
        let asked = vec![Lookup { table, sought: LookupTarget::Owner, key }];
        let response = self.call(&request(&LookUps { is_sure: true, asked })).await;
        let route = PartitionLocation::from(
            decode::<LookupResponse>(&response).unwrap().answers[0].route.as_ref().unwrap(),
        );
        (route.word.partition, route.word.generation)
    }
}
