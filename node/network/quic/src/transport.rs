//! The configuration of quinn-proto, and the codes with which connections are closed.

use crate::limits::{
    CONNECTION_UNACKNOWLEDGED_BYTES_MAX, CONNECTION_WINDOW_BYTES, DATAGRAM_BYTES_MAX,
    DATAGRAMS_WAITING_BYTES_MAX, EndpointLimits, IDLE_TIMEOUT_MS, KEEP_ALIVE_MS, LANE_WINDOW_BYTES,
    LANES_MAX, WIDE_AREA_IDLE_TIMEOUT_MS, WIDE_AREA_KEEP_ALIVE_MS, WIDE_AREA_LANES,
};
use crate::reset_key::ResetKey;
use evenkeel_congestion::WIDE_AREA_WINDOW_BYTES_MAX;
use quinn_proto::{
    ClientConfig, ConnectionError, EndpointConfig, HashedConnectionIdGenerator, IdleTimeout,
    MtuDiscoveryConfig, ServerConfig, TransportConfig, TransportErrorCode, VarInt,
    crypto::rustls::{QuicClientConfig, QuicServerConfig},
};
use rustls::AlertDescription;
use std::net::SocketAddr;
use std::{io, sync::Arc, time::Duration};

/// Why a side closed a connection, as given in the closing frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum CloseCode {
    /// The endpoint is shutting down; connect again later.
    Shutdown = 0,
    /// A frame was malformed or had a wrong checksum.
    MalformedFrame = 1,
    /// The connection is no longer wanted.
    Unwanted = 2,
    /// The handler of frames refused to continue with this peer.
    Refused = 3,
}

impl CloseCode {
    pub(crate) fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }
}

/// Why a connection ended, whichever side ended it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LossCause {
    /// The TLS handshake rejected a certificate.
    Certificate,
    /// Closed with [`CloseCode::Refused`], after the handshake.
    Refused,
    Other,
}

impl LossCause {
    pub(crate) fn of(error: &ConnectionError) -> LossCause {
        let code = match error {
            ConnectionError::TransportError(error) => error.code,
            ConnectionError::ConnectionClosed(close) => close.error_code,
            ConnectionError::ApplicationClosed(close) => return LossCause::of_close(close.error_code),
            _ => return LossCause::Other,
        };
        let codes = CERTIFICATE_ALERTS.map(|alert| TransportErrorCode::crypto(alert.into()));
        if codes.contains(&code) { LossCause::Certificate } else { LossCause::Other }
    }

    pub(crate) fn of_close(code: VarInt) -> LossCause {
        if code == CloseCode::Refused.code() { LossCause::Refused } else { LossCause::Other }
    }
}

/// The alerts with which rustls rejects a certificate. `DecryptError` is a bad signature, as from another CA of the
/// same name.
const CERTIFICATE_ALERTS: [AlertDescription; 9] = [
    AlertDescription::AccessDenied,
    AlertDescription::BadCertificate,
    AlertDescription::CertificateExpired,
    AlertDescription::CertificateRequired,
    AlertDescription::CertificateRevoked,
    AlertDescription::CertificateUnknown,
    AlertDescription::DecryptError,
    AlertDescription::UnknownCA,
    AlertDescription::UnsupportedCertificate,
];

/// TLS alert 45, `certificate_expired` (RFC 8446, section 6.2), also sent for a certificate that is not yet valid.
const CERTIFICATE_EXPIRED: u8 = 45;

/// Which side's certificate failed the handshake by being outside its validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expired {
    Own,
    Peer,
}

impl Expired {
    /// Returns the side at fault, if the error is a certificate expiry.
    pub fn of(error: &ConnectionError) -> Option<Expired> {
        let expired = TransportErrorCode::crypto(CERTIFICATE_EXPIRED);
        match error {
            ConnectionError::TransportError(error) if error.code == expired => Some(Expired::Peer),
            ConnectionError::ConnectionClosed(close) if close.error_code == expired => Some(Expired::Own),
            _ => None,
        }
    }
}

/// A human-readable reason for a connection's end.
pub fn reason(error: &ConnectionError) -> String {
    match Expired::of(error) {
        Some(Expired::Own) => {
            "the peer rejected this process's certificate: it has expired, or a clock is wrong".to_owned()
        }
        Some(Expired::Peer) => "the peer's certificate has expired, or a clock is wrong".to_owned(),
        None => error.to_string(),
    }
}

fn wide_area_transport(keep_alive: bool) -> Arc<TransportConfig> {
    let mut transport = evenkeel_congestion::wide_area_transport_config();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(WIDE_AREA_LANES))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(WIDE_AREA_IDLE_TIMEOUT_MS))))
        .stream_receive_window(VarInt::from_u32(LANE_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(WIDE_AREA_WINDOW_BYTES_MAX)
        .datagram_receive_buffer_size(None)
        .keep_alive_interval(keep_alive.then(|| Duration::from_millis(u64::from(WIDE_AREA_KEEP_ALIVE_MS))));
    Arc::new(transport)
}

fn transport(keep_alive: bool, limits: EndpointLimits) -> Arc<TransportConfig> {
    if limits.is_wide_area {
        return wide_area_transport(keep_alive);
    }
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(DATAGRAM_BYTES_MAX);
    let mut transport = evenkeel_congestion::transport_config();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(LANES_MAX))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_TIMEOUT_MS))))
        .stream_receive_window(VarInt::from_u32(LANE_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(CONNECTION_UNACKNOWLEDGED_BYTES_MAX)
        .datagram_receive_buffer_size(Some(DATAGRAMS_WAITING_BYTES_MAX))
        .datagram_send_buffer_size(DATAGRAMS_WAITING_BYTES_MAX)
        .mtu_discovery_config(Some(discovery))
        .keep_alive_interval(keep_alive.then(|| Duration::from_millis(u64::from(KEEP_ALIVE_MS))));
    Arc::new(transport)
}

/// Configuration for connections that a peer opens.
pub fn server(
    tls: Arc<rustls::ServerConfig>,
    limits: EndpointLimits,
) -> Result<Arc<ServerConfig>, BindError> {
    let crypto = QuicServerConfig::try_from(tls).map_err(|_| BindError::CipherSuite)?;
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config.transport_config(transport(false, limits));
    Ok(Arc::new(config))
}

/// Configuration for connections that this side opens and keeps alive.
pub fn client(tls: Arc<rustls::ClientConfig>, limits: EndpointLimits) -> Result<ClientConfig, BindError> {
    let crypto = QuicClientConfig::try_from(tls).map_err(|_| BindError::CipherSuite)?;
    let mut config = ClientConfig::new(Arc::new(crypto));
    config.transport_config(transport(true, limits));
    Ok(config)
}

/// Configuration for the endpoint as a whole.
pub fn endpoint(reset_key: Option<&[u8; 32]>) -> Arc<EndpointConfig> {
    let mut config = EndpointConfig::default();
    if let Some(key) = reset_key {
        let key = ResetKey::new(key);
        let connection_id_key = key.connection_id_key();
        config
            .reset_key(Arc::new(key))
            .cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(connection_id_key)));
    }
    config.max_udp_payload_size(DATAGRAM_BYTES_MAX).expect("at least 1200 bytes, as every path carries");
    Arc::new(config)
}

#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("cannot listen on UDP {address}: {source}")]
    Address { address: SocketAddr, source: io::Error },
    /// The TLS configuration lacks the cipher suite with which every QUIC connection begins.
    #[error("the TLS configuration offers no TLS_AES_128_GCM_SHA256, which QUIC requires")]
    CipherSuite,
}
