//! One link per shard, which connects lazily and reconnects after a loss. Links to standalone metadata servers are
//! owned by their callers.
//!
//! Concurrent callers share one connection attempt. It runs as its own task, so it continues if they give up.

use crate::client::local_entropy;
use crate::limits::{CONNECT_MAX_WAIT, READ_AVOID_TIME, SUSPICION};
use crate::tls::{METADATA_SERVER_NAME, SERVER_NAME};
use crate::transport::connection::{ConnectFailure, Connection, Dialer};
use arc_swap::{ArcSwap, ArcSwapOption};
use evenkeel_caller::{Target, lock};
use evenkeel_model::{NodeId, ShardAddr};
use evenkeel_wire::decode;
use evenkeel_wire::message::{LocateNode, NodeAddress, NodeLocation};
use rustc_hash::{FxHashMap, FxHashSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use tokio::runtime::Handle;
use tokio::sync::watch;

type ConnectResult = Option<Result<Arc<Connection>, ConnectFailure>>;
type LinkTable = FxHashMap<ShardAddr, Arc<Link>>;

pub(crate) struct Links {
    dialer: Arc<Dialer>,
    runtime: Handle,
    table: Arc<ArcSwap<LinkTable>>,
}

/// A reconnecting link to one shard.
pub(crate) struct Link {
    target: Target,
    /// The expected certificate name.
    pub(crate) name: &'static str,
    dialer: Arc<Dialer>,
    siblings: Weak<ArcSwap<LinkTable>>,
    runtime: Handle,
    connection: ArcSwapOption<Connection>,
    /// While the shard is suspected, when to reconnect; else 0. Times are microseconds of the dialer's clock.
    reconnect_at_us: AtomicU64,
    reads_avoided_until_us: AtomicU64,
    connecting: Mutex<Option<watch::Receiver<ConnectResult>>>,
}

impl Links {
    /// No links yet; connections will run on the current tokio runtime.
    pub(crate) fn new(dialer: Arc<Dialer>) -> Links {
        Links { dialer, runtime: Handle::current(), table: Arc::default() }
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The runtime that drives the connections.
    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Spawns a task on the connections' runtime.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// The link to a shard. A connected link is reused even if its address differs.
    pub(crate) fn link(&self, target: &Target) -> Arc<Link> {
        let is_right = |link: &&Arc<Link>| link.target.address == target.address || link.is_up();
        if let Some(link) = self.table.load().get(&target.place).filter(is_right) {
            return link.clone();
        }
        self.insert(target, None)
    }

    /// One of the connected links, if there is any.
    pub(crate) fn any_up(&self, random: u64) -> Option<Arc<Link>> {
        any_up(&self.table.load(), random)
    }

    /// Whether there is a connection to a shard.
    pub(crate) fn is_up(&self, target: &Target) -> bool {
        self.table.load().get(&target.place).is_some_and(|link| link.is_up())
    }

    /// See [`Link::is_suspected`]. A shard with a new address is not suspected.
    pub(crate) fn is_suspected(&self, target: &Target) -> bool {
        let table = self.table.load();
        table
            .get(&target.place)
            .is_some_and(|link| link.is_suspected() && link.target.address == target.address)
    }

    /// Whether a shard is neither suspected nor [avoided](Link::avoid_for_reads).
    pub(crate) fn serves_reads(&self, target: &Target) -> bool {
        self.table.load().get(&target.place).is_none_or(|link| {
            let until_us = link.reads_avoided_until_us.load(Ordering::Relaxed);
            let is_avoided = until_us > 0 && until_us > self.dialer.clock_us();
            !(is_avoided || link.is_suspected() && link.target.address == target.address)
        })
    }

    /// A link to a standalone metadata server, which identifies itself as shard 0 of the nonexistent node 0.
    pub(crate) fn standalone(&self, address: &str) -> Arc<Link> {
        let target = Target { place: ShardAddr::default(), address: address.into(), zone: "".into() };
        self.unlisted(target, METADATA_SERVER_NAME, None)
    }

    fn unlisted(&self, target: Target, name: &'static str, connection: Option<Arc<Connection>>) -> Arc<Link> {
        Arc::new(Link {
            target,
            name,
            dialer: self.dialer.clone(),
            runtime: self.runtime.clone(),
            connection: ArcSwapOption::new(connection),
            siblings: Arc::downgrade(&self.table),
            reconnect_at_us: AtomicU64::new(0),
            reads_avoided_until_us: AtomicU64::new(0),
            connecting: Mutex::default(),
        })
    }

    /// Forgets the addresses and lost connections of the nodes that a current list omits.
    pub(crate) fn retain_nodes(&self, current: &[NodeAddress]) {
        self.dialer.retain_nodes(current);
        let ids: FxHashSet<NodeId> = current.iter().map(|node| node.id).collect();
        self.table.rcu(|table| {
            let mut table = LinkTable::clone(table);
            table.retain(|place, link| ids.contains(&place.node) || link.is_up());
            table
        });
    }

    /// Keeps a connection that was made without a link.
    pub(crate) fn adopt(&self, target: &Target, connection: Connection) {
        self.insert(target, Some(Arc::new(connection)));
    }

    fn insert(&self, target: &Target, connection: Option<Arc<Connection>>) -> Arc<Link> {
        let made = self.unlisted(target.clone(), SERVER_NAME, connection);
        let mut kept = made.clone();
        self.table.rcu(|table| {
            let mut table = LinkTable::clone(table);
            // Another task may have created the link meanwhile.
            let is_right =
                |link: &&Arc<Link>| link.is_up() || link.target.address == target.address && !made.is_up();
            match table.get(&target.place).filter(is_right) {
                Some(link) => kept = link.clone(),
                None => {
                    kept = made.clone();
                    table.insert(target.place, made.clone());
                }
            }
            table
        });
        kept
    }
}

/// Whether the calling task runs on this runtime.
pub(crate) fn is_current(runtime: &Handle) -> bool {
    Handle::try_current().is_ok_and(|current| current.id() == runtime.id())
}

fn any_up(table: &LinkTable, random: u64) -> Option<Arc<Link>> {
    let up = || table.values().filter(|link| link.is_up());
    up().nth((random as usize).checked_rem(up().count())?).cloned()
}

impl Link {
    /// The connection, if there is one.
    pub(crate) fn up(&self) -> Option<Arc<Connection>> {
        self.connection.load_full().filter(|connection| !connection.is_lost())
    }

    /// Whether there is a connection.
    pub(crate) fn is_up(&self) -> bool {
        self.connection.load().as_ref().is_some_and(|connection| !connection.is_lost())
    }

    /// Whether the calling task shares a runtime with the connection's tasks.
    pub(crate) fn is_on_current_runtime(&self) -> bool {
        is_current(&self.runtime)
    }

    /// The shard that it leads to.
    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// Marks the shard unresponsive, so that others are preferred.
    pub(crate) fn suspect(&self) {
        // The first attempt to reconnect is due at once.
        let is_first = self.reconnect_at_us.fetch_max(1, Ordering::Relaxed) == 0;
        if is_first {
            // In a clone of a snapshot the other connections are lost too, but take new writes until that is noticed.
            self.dialer.tokens.renew(local_entropy());
        }
    }

    /// Whether the shard was unresponsive and has not been reconnected since. Reconnects in the background, so that no
    /// request waits for that.
    pub(crate) fn is_suspected(self: &Arc<Link>) -> bool {
        let due_us = self.reconnect_at_us.load(Ordering::Relaxed);
        if due_us == 0 || self.is_up() {
            return false;
        }
        let now_us = self.dialer.clock_us();
        if now_us >= due_us && lock(&self.connecting).is_none() {
            self.reconnect_at_us.store(now_us + SUSPICION.as_micros() as u64, Ordering::Relaxed);
            let link = self.clone();
            self.runtime.spawn(Box::pin(async move { drop(link.connection().await) }));
        }
        true
    }

    /// Sends eventually consistent reads elsewhere for a while.
    pub(crate) fn avoid_for_reads(&self) {
        self.reads_avoided_until_us
            .store(self.dialer.clock_us() + READ_AVOID_TIME.as_micros() as u64, Ordering::Relaxed);
    }

    /// Asks another shard where it reaches this link's node.
    pub(crate) async fn locate(&self) -> Option<Vec<IpAddr>> {
        let other = any_up(&self.siblings.upgrade()?.load(), crate::client::random())?.up()?;
        let request = LocateNode { node: self.target.place.node };
        let response = tokio::time::timeout(CONNECT_MAX_WAIT, other.request(&request, 0)).await.ok()?.ok()?;
        Some(
            decode::<NodeLocation>(&response)
                .ok()?
                .addresses
                .iter()
                .map(|address| address.as_ipaddr())
                .collect(),
        )
    }

    /// Returns the connection, connecting if necessary.
    pub(crate) async fn connection(self: &Arc<Link>) -> Result<Arc<Connection>, ConnectFailure> {
        if let Some(connection) = self.up() {
            return Ok(connection);
        }
        let mut made = {
            let mut connecting = lock(&self.connecting);
            if let Some(connection) = self.up() {
                return Ok(connection);
            }
            match &*connecting {
                Some(made) => made.clone(),
                None => {
                    let (sender, made) = watch::channel(None);
                    *connecting = Some(made.clone());
                    self.runtime.spawn(self.clone().dial(sender));
                    made
                }
            }
        };
        match made.wait_for(Option::is_some).await {
            Ok(result) => result.clone().expect("waited for"),
            Err(_) => Err(ConnectFailure::new("the client's runtime has shut down")),
        }
    }

    async fn dial(self: Arc<Link>, result: watch::Sender<ConnectResult>) {
        let dialed = self.dialer.dial_for(&self.target.address, Some(&self)).await.map(Arc::new);
        let described = dialed.map_err(|failure| {
            let Target { place: ShardAddr { node, shard }, address, .. } = &self.target;
            ConnectFailure::new(match self.name {
                METADATA_SERVER_NAME => format!("the metadata server at {address}: {failure}"),
                _ => format!("node {node}, shard {shard} at {address}: {failure}"),
            })
        });
        if let Ok(connection) = &described {
            if self.connection.swap(Some(connection.clone())).is_some() {
                tracing::info!(address = &*self.target.address, "reconnected");
            }
            self.reconnect_at_us.store(0, Ordering::Relaxed);
        }
        *lock(&self.connecting) = None;
        result.send_replace(Some(described));
    }
}
