//! What all shards of a node share.

use crate::access::directory::Directory;
use crate::headroom::NodeHeadroom;
use crate::keys::KeyManager;
use crate::limits::RequestMemory;
use crate::relay::inbox::Inbox;
use crate::settings::{LiveSettings, Settings};
use crate::traces::Traces;
use evenkeel_control::metadata::LedGroups;
use evenkeel_model::{ShardAddr, TableId};
use evenkeel_trust::{Registry, Trust};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// What all shards of a node share. A clone refers to the same state.
#[derive(Clone)]
pub struct NodeState {
    /// Chosen at random when the node starts.
    pub incarnation: u64,
    /// The build metadata of the running binary's version, if it has any.
    pub build: Option<String>,
    pub name: Option<String>,
    /// The initial members that `evenkeel bootstrap` chose, if this node is one.
    pub initial_members: Vec<evenkeel_wire::message::NamedNode>,
    /// `cluster.single_replica`, which a new cluster records.
    pub accepts_single_replica: bool,
    /// Present if the node started empty, and has not been ready since.
    pub rebuild: Option<Arc<crate::Rebuild>>,
    /// Each shard's memory for requests.
    pub request_memory: RequestMemory,
    /// The reloadable settings.
    pub settings: Arc<LiveSettings>,
    /// Users, table names and security settings.
    pub directory: Arc<Directory>,
    /// The keys of an encrypted node.
    pub keys: Option<Arc<dyn KeyManager>>,
    /// The node's revocation list.
    pub trust: Arc<Trust>,
    pub panics: Arc<crate::NodePanics>,
    pub(crate) reports: Arc<Registry>,
    pub(crate) headroom: Arc<NodeHeadroom>,
    pub(crate) traces: Arc<Traces>,
    pub(crate) led: Arc<LedGroups>,
    pub(crate) inboxes: Arc<[Inbox]>,
    pub(crate) servers: Arc<ConfirmedServers>,
    pub(crate) tables_over_quota: watch::Sender<BTreeSet<TableId>>,
}

impl NodeState {
    /// The state of a node that starts with this many shards.
    pub fn new(incarnation: u64, shards: u16, settings: &Settings) -> NodeState {
        NodeState {
            incarnation,
            build: None,
            name: None,
            initial_members: Vec::new(),
            accepts_single_replica: false,
            rebuild: None,
            request_memory: RequestMemory::MAX,
            settings: Arc::new(LiveSettings::new(settings)),
            trust: Trust::new(None),
            panics: Arc::default(),
            reports: Arc::default(),
            keys: None,
            headroom: Arc::new(NodeHeadroom::new(shards)),
            traces: Arc::default(),
            directory: Arc::default(),
            led: Arc::new(LedGroups::new(incarnation)),
            inboxes: (0..shards).map(|_| Inbox::default()).collect(),
            servers: Arc::default(),
            tables_over_quota: watch::Sender::default(),
        }
    }

    /// For simulations: the node loads no users and no security settings, as if there were none.
    #[must_use]
    pub fn without_users(self) -> NodeState {
        NodeState { directory: Arc::new(Directory::empty()), ..self }
    }
}

/// The confirmed servers, shared by a node's shards.
#[derive(Default)]
pub(crate) struct ConfirmedServers(Mutex<Vec<ShardAddr>>);

impl ConfirmedServers {
    pub fn lock(&self) -> MutexGuard<'_, Vec<ShardAddr>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
