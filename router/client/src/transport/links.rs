//! One link per shard, which connects lazily and reconnects after a loss. Links to standalone metadata servers are
//! owned by their callers.
//!
//! Concurrent callers share one connection attempt. It runs as its own task, so it continues if they give up.

use crate::limits::SUSPICION;
use crate::tls::{METADATA_SERVER_NAME, SERVER_NAME};
use crate::transport::connection::{ConnectFailure, Connection, Dialer};
use arc_swap::{ArcSwap, ArcSwapOption};
use evenkeel_caller::{Target, lock};
use evenkeel_model::ShardAddr;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;
use tokio::sync::watch;

type ConnectResult = Option<Result<Arc<Connection>, ConnectFailure>>;
type LinkTable = FxHashMap<ShardAddr, Arc<Link>>;

/// The links of a client.
pub(crate) struct Links {
    dialer: Arc<Dialer>,
    runtime: Handle,
    table: ArcSwap<LinkTable>,
}

/// A reconnecting link to one shard.
pub(crate) struct Link {
    target: Target,
    /// The expected certificate name.
    name: &'static str,
    dialer: Arc<Dialer>,
    runtime: Handle,
    connection: ArcSwapOption<Connection>,
    /// Other shards are preferred until this time, in microseconds of the dialer's clock.
    suspected_until_us: AtomicU64,
    making: Mutex<Option<watch::Receiver<ConnectResult>>>,
}

impl Links {
    /// No links yet; connections will run on the current tokio runtime.
    pub(crate) fn new(dialer: Arc<Dialer>) -> Links {
        Links { dialer, runtime: Handle::current(), table: ArcSwap::default() }
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        &self.dialer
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
        let table = self.table.load();
        let up = || table.values().filter(|link| link.is_up());
        up().nth((random as usize).checked_rem(up().count())?).cloned()
    }

    /// See [`Link::is_suspected`]. A shard with a new address is not suspected.
    pub(crate) fn is_suspected(&self, target: &Target) -> bool {
        let table = self.table.load();
        table
            .get(&target.place)
            .is_some_and(|link| link.is_suspected() && link.target.address == target.address)
    }

    /// A link to a standalone metadata server, which identifies itself as shard 0 of the nonexistent node 0.
    pub(crate) fn apart(&self, address: &str) -> Arc<Link> {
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
            suspected_until_us: AtomicU64::new(0),
            making: Mutex::default(),
        })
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
        Handle::try_current().is_ok_and(|current| current.id() == self.runtime.id())
    }

    /// The shard that it leads to.
    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    /// Marks the shard unresponsive, so that others are preferred for a while.
    pub(crate) fn suspect(&self) {
        let until = self.dialer.clock_us().saturating_add(SUSPICION.as_micros() as u64);
        self.suspected_until_us.store(until, Ordering::Relaxed);
    }

    /// Whether the shard was recently unresponsive and has not been reconnected since.
    pub(crate) fn is_suspected(&self) -> bool {
        let until = self.suspected_until_us.load(Ordering::Relaxed);
        until > 0 && until > self.dialer.clock_us() && !self.is_up()
    }

    /// Returns the connection, connecting if necessary.
    pub(crate) async fn connection(self: &Arc<Link>) -> Result<Arc<Connection>, ConnectFailure> {
        if let Some(connection) = self.up() {
            return Ok(connection);
        }
        let mut made = {
            let mut making = lock(&self.making);
            if let Some(connection) = self.up() {
                return Ok(connection);
            }
            match &*making {
                Some(made) => made.clone(),
                None => {
                    let (sender, made) = watch::channel(None);
                    *making = Some(made.clone());
                    self.runtime.spawn(self.clone().make(sender));
                    made
                }
            }
        };
        match made.wait_for(Option::is_some).await {
            Ok(result) => result.clone().expect("waited for"),
            Err(_) => Err(ConnectFailure("the client's runtime has shut down".into())),
        }
    }

    async fn make(self: Arc<Link>, result: watch::Sender<ConnectResult>) {
        let dialed = self.dialer.dial_as(&self.target.address, self.name).await.and_then(|connection| {
            let ShardAddr { node, shard } = connection.greeting().place;
            if connection.greeting().place == self.target.place {
                return Ok(Arc::new(connection));
            }
            let address = &self.target.address;
            Err(ConnectFailure(format!("{address} is used by node {node}, shard {shard}").into()))
        });
        let described = dialed.map_err(|failure| {
            let Target { place: ShardAddr { node, shard }, address, .. } = &self.target;
            ConnectFailure(match self.name {
                METADATA_SERVER_NAME => format!("the metadata server at {address}: {failure}").into(),
                _ => format!("node {node}, shard {shard} at {address}: {failure}").into(),
            })
        });
        if let Ok(connection) = &described {
            self.connection.store(Some(connection.clone()));
            self.suspected_until_us.store(0, Ordering::Relaxed);
        }
        *lock(&self.making) = None;
        result.send_replace(Some(described));
    }
}
