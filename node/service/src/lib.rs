//! Everything that a shard does above its replicas: request dispatch, admission control, split forwarding, metadata
//! serving, registration, heartbeats, background workers and archiving.
//!
//! The crate is deterministic. It reaches the machine only through `Disk`, `Runtime` and [`Transport`], so the node
//! (`node/server`) and the simulator (`tests/sim`) run the same code. A host opens a shard, calls [`Service::start`],
//! polls [`Service::run`], and passes requests to [`Service::serve`] and replication messages to [`Service::receive`].

mod access;
pub mod archive;
mod audit;
mod background;
mod default_servers;
mod detours;
pub mod enrollment;
mod forwarded_calls;
mod forwarding;
pub mod gateway;
mod handlers;
mod headroom;
mod heartbeat;
pub mod limits;
pub mod lookups;
mod metadata;
pub mod meters;
pub mod mutants;
mod pacing;
mod registration;
mod rejoin;
mod relay;
pub mod requests;
mod response;
mod rpc;
mod samples;
mod service;
mod session;
mod settings;
mod slowness;
mod split_requests;
#[cfg(test)]
mod testing;
mod traces;
pub mod transport;

pub use access::directory::{Directory, Snapshot};
pub use background::Halt;
pub use evenkeel_regions::{Counts as RegionCounts, Settings as RegionSettings};
pub use handlers::{KeyFuture, KeyManager, damage_message, quarantine_message};
pub use metadata::MetadataService;
pub use relay::Relay;
pub use response::{Rejection, reply};
pub use service::{Identity, NodeState, Service, bootstrap_catalogue, catalogue_members};
pub use session::{Channel, Principal, Session};
pub use settings::{LiveSettings, Settings};
pub use transport::Transport;
