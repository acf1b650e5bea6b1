//! The transport baseline: a core whose endpoint validates frames as usual, and responds immediately.

use crate::error::{BenchError, InPhase};
use crate::target::echo::Echoes;
use evenkeel_client_core::tls;
use evenkeel_driver::{Core, CoreConfig, CoreHandle, run_core};
use evenkeel_local::certificates::{self, IdentityFiles};
use evenkeel_quic::{EchoHandler, Endpoint, EndpointConfig, EndpointLimits, client_tls, server_tls};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{MtuDiscoveryConfig, TransportConfig};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;

const PHASE: &str = "echo";
/// Bytes of a request's body, about the size of a get.
pub const REQUEST_BYTES: usize = 128;
/// Response body size, about that of an item.
pub const RESPONSE_BYTES: usize = 1024;
/// Size of a lookup response: a table row, a partition and three node addresses.
pub const LOOKUP_RESPONSE_BYTES: usize = 640;
/// The same as in the native client.
const DATAGRAM_BYTES_MAX: u16 = 1452;
/// Stream chunks per read.
pub const CHUNKS_PER_READ: usize = 32;

/// The contents of an identity's files.
pub struct Pem {
    ca: Vec<u8>,
    certificate: Vec<u8>,
    key: Vec<u8>,
}

impl Pem {
    pub fn load(IdentityFiles { ca, certificate, key }: IdentityFiles) -> Result<Pem, BenchError> {
        let read =
            |path: &Path| fs::read(path).map_err(|source| BenchError::File { path: path.to_owned(), source });
        Ok(Pem { ca: read(&ca)?, certificate: read(&certificate)?, key: read(&key)? })
    }
}

/// An echo server on one core, and its client configuration.
pub struct Echo {
    address: SocketAddr,
    reply_bytes: usize,
    stop: oneshot::Sender<()>,
    core: CoreHandle<Result<(), String>>,
    client: quinn::ClientConfig,
}

impl Echo {
    /// Starts the core, with response bodies of `reply_bytes`. Creates certificates in `directory`.
    ///
    /// # Errors
    /// The core could not be started.
    pub fn start(directory: &Path, reply_bytes: usize) -> Result<Echo, BenchError> {
        certificates::create(directory, 1)?;
        let server = endpoint_config(&Pem::load(certificates::files(directory, &certificates::node(1)))?)?;
        let client = client_config(&Pem::load(certificates::files(directory, "client"))?)?;
        let (stop, stopped) = oneshot::channel();
        let (bound, address) = mpsc::channel();
        let config = CoreConfig::new("bench-echo");
        let handler = EchoHandler { body_bytes: reply_bytes };
        let run = move |core: Core| serve(core, server, handler, bound, stopped);
        let core = run_core(config, run).phase(PHASE)?;
        match address.recv() {
            Ok(address) => Ok(Echo { address, reply_bytes, stop, core, client }),
            // The sender is gone because the core ended; its result says why.
            Err(_) => {
                let ended = core.join().phase(PHASE)?;
                let reason = ended.err().unwrap_or_else(|| "the core ended early".to_owned());
                Err(BenchError::Phase { phase: PHASE, reason })
            }
        }
    }

    /// The core as the target of a load.
    pub fn target(&self) -> Echoes {
        Echoes { address: self.address, reply_bytes: self.reply_bytes, client: self.client.clone() }
    }

    /// Stops the core.
    ///
    /// # Errors
    /// If the core had failed.
    pub fn stop(self) -> Result<(), BenchError> {
        // Fails if the core has exited; the join reports why.
        let _ = self.stop.send(());
        let ended = self.core.join().phase(PHASE)?;
        ended.phase(PHASE)
    }
}

/// An endpoint on a free loopback port.
pub fn endpoint_config(pem: &Pem) -> Result<EndpointConfig, BenchError> {
    Ok(EndpointConfig {
        addr: (Ipv4Addr::LOCALHOST, 0).into(),
        server_tls: Some(server_tls(&pem.ca, &pem.certificate, &pem.key).phase(PHASE)?),
        client_tls: client_tls(&pem.ca, &pem.certificate, &pem.key).phase(PHASE)?,
        reset_key: None,
        spin: Duration::ZERO,
        limits: EndpointLimits::default(),
    })
}

fn client_config(pem: &Pem) -> Result<quinn::ClientConfig, BenchError> {
    let tls = tls::client_config(&pem.ca, &pem.certificate, &pem.key).phase(PHASE)?;
    let crypto = QuicClientConfig::try_from(tls).phase(PHASE)?;
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(DATAGRAM_BYTES_MAX);
    let mut transport = TransportConfig::default();
    transport.mtu_discovery_config(Some(discovery)).datagram_receive_buffer_size(None);
    let mut config = quinn::ClientConfig::new(Arc::new(crypto));
    config.transport_config(Arc::new(transport));
    Ok(config)
}

async fn serve(
    core: Core,
    config: EndpointConfig,
    handler: EchoHandler,
    bound: mpsc::Sender<SocketAddr>,
    stopped: oneshot::Receiver<()>,
) -> Result<(), String> {
    let endpoint = Endpoint::bind(&core, config).map_err(|error| error.to_string())?;
    core.spawn(endpoint.run(handler));
    bound.send(endpoint.local_addr()).map_err(|error| error.to_string())?;
    // Completes on a message or when the sender is dropped.
    let _ = stopped.await;
    endpoint.shutdown().await;
    Ok(())
}
