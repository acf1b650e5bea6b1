//! Per-core QUIC: long-lived framed streams between mutually authenticated peers.
//!
//! This crate drives quinn-proto's sans-IO state machine from one task per core, [`Endpoint::run`]. Each turn of its
//! loop receives a batch of datagrams, splits streams into [frames](evenkeel_wire::frame) and passes them to a
//! [`Handler`], then sends what the handler and other tasks have queued.
//!
//! - A **connection** links two peers with certificates from the same CA; the names in them are the peers' roles.
//! - A **lane** is a bidirectional stream of frames that lasts as long as the connection. Frames are ordered within a
//!   lane; lanes do not block each other.
//! - A **datagram** is a single unreliable, unordered frame.
//! - A bad checksum closes the connection, because later frame boundaries cannot be found.
//!
//! This crate does not interpret frames.

mod connection;
mod echo;
mod endpoint;
mod event_loop;
pub mod limits;
mod own_ports;
mod partial_frames;
mod reset_key;
mod send_queue;
mod shared;
mod tls;
mod transport;
mod unsent;
mod user_name;

pub use connection::{Closed, Connection, ConnectionId, Lane, LaneId};
pub use echo::EchoHandler;
pub use endpoint::{ConnectError, Endpoint, EndpointConfig, Handler};
pub use evenkeel_congestion::ConnectionClass;
pub use evenkeel_congestion::DnsCache;
pub use evenkeel_wire::frame::{Frame, FrameHeader};
pub use limits::EndpointLimits;
pub use reset_key::reset_key;
pub use shared::EndpointStatistics;
pub use tls::{
    ALPN, ANY_NODE, NodeVerifier, Role, Roles, SERVER_NAME, TlsError, certificate_identity, client_tls,
    node_name, server_tls,
};
pub use transport::{BindError, CloseCode, LossCause};
pub use user_name::{generation_name, user_name};
