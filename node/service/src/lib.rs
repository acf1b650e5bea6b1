//! Everything that a shard does above its replicas: request dispatch, admission control, split forwarding, metadata
//! serving, registration, heartbeats, background workers and archiving.
//!
//! The crate is deterministic. It reaches the machine only through `Disk`, `Runtime` and [`Transport`], so the node
//! (`node/server`) and the simulator (`tests/sim`) run the same code. A host opens a shard, calls [`Service::start`],
//! polls [`Service::run`], and passes requests to [`Service::serve`] and replication messages to [`Service::receive`].

mod access;
mod admission;
pub mod archive;
mod audit;
mod background;
mod budget;
mod context;
mod control_host;
mod deadline;
mod default_servers;
mod detours;
pub mod enrollment;
mod forwarded_calls;
mod forwarding;
pub mod gateway;
mod handlers;
mod headroom;
mod heartbeat;
mod identity;
mod item_request;
mod keys;
pub mod limits;
pub mod lookups;
mod map_server;
mod metadata;
pub mod meters;
pub mod mutants;
mod node_rows;
mod node_state;
mod panics;
mod quota_server;
mod rebuild;
mod registration;
mod rejoin;
mod relay;
mod request_times;
pub mod requests;
mod response;
mod rounds;
mod rpc;
mod samples;
mod service;
mod session;
mod settings;
mod slowness;
mod split_requests;
mod storage_quotas;
#[cfg(test)]
mod testing;
mod traces;
pub mod transport;
mod write_queue;

pub use access::directory::{Directory, Snapshot};
pub use background::Halt;
pub use budget::RequestBudget;
pub use context::ShardContext;
pub use evenkeel_regions::{Counts as RegionCounts, Settings as RegionSettings};
pub use identity::{Identity, bootstrap_catalogue, catalogue_members};
pub use keys::{KeyFuture, KeyManager};
pub use metadata::MetadataService;
pub use node_state::NodeState;
pub use panics::{HeldWork, NodePanics, PlantedPanic, QuarantinedOperation, WorkKind};
pub use rebuild::Rebuild;
pub use relay::Relay;
pub use response::{Rejection, damage_message, quarantine_message, reply};
pub use service::Service;
pub use session::{Channel, Principal, Session};
pub use settings::{LiveSettings, Settings};
pub use transport::Transport;
