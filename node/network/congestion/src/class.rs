//! The class of a connection, which selects the limit that it counts against.
//!
//! A server learns the peer's certificate only at the end of the handshake. To keep clients' handshakes out of the
//! reserves, the connecting side declares its class in the first packet, as a prefix of the destination connection ID.
//! That ID is otherwise arbitrary, so earlier releases ignore the prefix, and appear as clients.

use quinn_proto::{ClientConfig, ConnectionId, ConnectionIdGenerator, RandomConnectionIdGenerator};
use std::sync::Arc;

const PEER_PREFIX: &[u8] = b"ek-peer:";
const OPERATOR_PREFIX: &[u8] = b"ek-oper:";
/// RFC 9000, section 7.2, requires eight unpredictable bytes.
const RANDOM_BYTES: usize = 12;

/// The kind of process that opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionClass {
    /// A router or an application.
    Client,
    /// An operator's tool or a canary.
    Operator,
    /// A node or a metadata server.
    Peer,
}

impl ConnectionClass {
    /// Declares this class in the connections made with `config`.
    pub fn declare(self, config: &mut ClientConfig) {
        let prefix = match self {
            ConnectionClass::Client => return,
            ConnectionClass::Operator => OPERATOR_PREFIX,
            ConnectionClass::Peer => PEER_PREFIX,
        };
        config.initial_dst_cid_provider(Arc::new(move || {
            let random = RandomConnectionIdGenerator::new(RANDOM_BYTES).generate_cid();
            ConnectionId::new(&[prefix, &random[..]].concat())
        }));
    }

    /// The class in the destination connection ID of a first packet. It is not authenticated.
    pub fn declared_in(id: &ConnectionId) -> ConnectionClass {
        match id.get(..PEER_PREFIX.len()) {
            Some(PEER_PREFIX) => ConnectionClass::Peer,
            Some(OPERATOR_PREFIX) => ConnectionClass::Operator,
            _ => ConnectionClass::Client,
        }
    }
}
