//! Metadata server discovery and selection.
//!
//! A look-up sent with a request prefers the request's shard, if that is a metadata server. One that a caller waits for
//! prefers the client's first healthy server, by rendezvous hashing (Thaler and Ravishankar, 1998). The [`Balancer`]
//! spreads all others, and those that would overload a preferred server.
//!
//! In a stretched cluster, other regions' servers are used only while none in the client's region is healthy.

use crate::client::Inner;
use crate::limits::{CONNECT_TIMEOUT, NODES_ASKED_MAX, SERVERS_ASKED_EVERY, SERVERS_PAUSE};
use crate::routing::balancer::Balancer;
use crate::transport::exchange::call_once;
use crate::transport::links::{Link, Links};
use arc_swap::ArcSwap;
use evenkeel_caller::{LookupMode, Target};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{ShardAddr, ShardId};
use evenkeel_wire::message::{AskMetadata, MetadataServer, MetadataState};
use evenkeel_wire::node_times::is_stale;
use evenkeel_wire::{Kind, decode};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// How often a new client refreshes the list early, because its cluster may have just started too.
const EARLY_REFRESHES: u32 = 5;
/// Up to this size, a cluster's servers are known from its start: they hold the catalogue.
const CATALOGUE_NODES: usize = 3;

/// The known metadata servers.
pub(crate) struct Servers {
    links: Arc<Links>,
    /// The seed of this client's ranking.
    random: u64,
    known: ArcSwap<KnownServers>,
    refresh: Notify,
    /// Signals each new list, which also says whether the cluster is stretched.
    pub(crate) refreshed: Notify,
}

/// The servers in this client's order.
#[derive(Default)]
struct KnownServers {
    reported: Vec<MetadataServer>,
    servers: Vec<Server>,
    /// How many of the first servers are near enough to share the load.
    near_count: usize,
    balancer: Balancer,
}

struct Server {
    /// Its shard; `None` for a standalone server.
    place: Option<ShardAddr>,
    link: Arc<Link>,
    /// Set after a timeout, a rejection or a stale response. The server is avoided until it recovers.
    is_failed: AtomicBool,
}

impl Server {
    /// Whether this link leads there.
    fn is_at(&self, link: &Arc<Link>) -> bool {
        Arc::ptr_eq(&self.link, link) || self.place == Some(link.target().place)
    }

    fn is_failed(&self) -> bool {
        self.is_failed.load(Ordering::Relaxed)
    }
}

impl KnownServers {
    /// The first matching healthy server, or else the first matching one.
    fn first(&self, refresh: impl Fn(&Server) -> bool) -> Option<&Server> {
        let mut all = self.servers.iter().filter(|server| refresh(server));
        all.clone().find(|server| !server.is_failed()).or_else(|| all.next())
    }
}

impl Servers {
    pub(crate) fn new(links: Arc<Links>, random: u64) -> Servers {
        let known = ArcSwap::default();
        let refresh = Notify::new();
        Servers { links, random, known, refresh, refreshed: Notify::new() }
    }

    /// The link to the server to use.
    pub(crate) fn pick(&self, mode: LookupMode<&Arc<Link>>) -> Option<Arc<Link>> {
        let known = self.known.load();
        let own = known.first(|_| true)?;
        let balanced = |preferred: Option<usize>| {
            known
                .balancer
                .pick(preferred.filter(|at| *at < known.near_count), |at| !known.servers[at].is_failed())
        };
        let server = match mode {
            LookupMode::Usual | LookupMode::Consistent => {
                let first = known.servers.iter().position(|server| !server.is_failed());
                balanced(first).map_or(own, |at| &known.servers[at])
            }
            LookupMode::Piggyback(link, _) => {
                let there =
                    known.servers.iter().position(|server| server.is_at(link)).filter(|_| link.is_up());
                match balanced(there) {
                    Some(at) if Some(at) == there => return Some(link.clone()),
                    picked => picked.map_or(own, |at| &known.servers[at]),
                }
            }
            LookupMode::OtherThan(asked) => {
                let asked = asked.unwrap_or(&own.link);
                known.first(|server| !server.is_at(asked)).unwrap_or(own)
            }
        };
        Some(server.link.clone())
    }

    /// Whether more nodes may be about to serve.
    fn may_grow(&self) -> bool {
        self.known.load().servers.len().max(CATALOGUE_NODES) < self.links.dialer().nodes().len()
    }

    /// Marks this link's server as failed, so that others are used.
    pub(crate) fn leave(&self, link: &Arc<Link>) {
        let known = self.known.load();
        let set = |server: &Server, is_failed| server.is_failed.store(is_failed, Ordering::Relaxed);
        known.servers.iter().filter(|server| server.is_at(link)).for_each(|server| set(server, true));
        if known.servers.iter().all(Server::is_failed) {
            // All have failed. Try them all again, and refresh the list.
            for server in &known.servers {
                set(server, false);
            }
            self.request_refresh();
        }
    }

    /// Leaves a server whose map is stale, if another one is connected. In an isolated region it is the best there is.
    pub(crate) fn leave_stale(&self, link: &Arc<Link>) {
        let is_alternative =
            |server: &Server| !server.is_at(link) && !server.is_failed() && server.link.is_up();
        if self.known.load().servers.iter().any(is_alternative) {
            self.leave(link);
        }
    }

    /// Requests an early refresh, because no known server is usable.
    pub(crate) fn request_refresh(&self) {
        self.refresh.notify_one();
    }

    /// Replaces the server list.
    fn take(&self, mut reported: Vec<MetadataServer>, region: Option<&str>) {
        let is_local = |server: &MetadataServer| {
            let target = region.and(server.place).and_then(|place| self.links.dialer().target(place));
            target.is_some_and(|target| Some(&*target.zone) == region)
        };
        reported.sort_indirect_by_key(|server| (!is_local(server), rank(self.random, server)));
        let near_count =
            Some(reported.partition_point(is_local)).filter(|count| *count > 0).unwrap_or(reported.len());
        let before = self.known.load();
        if before.reported == reported && before.near_count == near_count {
            return;
        }
        let link = |server: &MetadataServer| match before.reported.iter().position(|known| known == server) {
            Some(at) => before.servers[at].link.clone(),
            None => self.link(server),
        };
        let server = |server: &MetadataServer| Server {
            place: server.place,
            link: link(server),
            is_failed: AtomicBool::new(false),
        };
        let servers = reported.iter().map(server).collect();
        self.known.store(Arc::new(KnownServers {
            balancer: Balancer::new(near_count),
            near_count,
            reported,
            servers,
        }));
    }

    fn link(&self, server: &MetadataServer) -> Arc<Link> {
        let address = &server.address;
        let Some(place) = server.place else { return self.links.standalone(address) };
        let fallback = || Target { place, address: address.as_str().into(), zone: "".into() };
        self.links.link(&self.links.dialer().target(place).unwrap_or_else(fallback))
    }

    /// Restores failed servers that have recovered.
    async fn restore(&self) {
        let known = self.known.load_full();
        for server in &known.servers {
            if server.is_failed() && has_recovered(&server.link).await {
                server.is_failed.store(false, Ordering::Relaxed);
            }
        }
    }
}

/// A server's rank for the client with this seed.
fn rank(random: u64, server: &MetadataServer) -> u64 {
    let mut hasher = DefaultHasher::new();
    (random, server).hash(&mut hasher);
    hasher.finish()
}

/// Whether a server responds, with a map that is complete and fresh.
async fn has_recovered(link: &Arc<Link>) -> bool {
    let Ok(frame) = call_once(link, &AskMetadata {}, Kind::MetadataState).await else { return false };
    !is_stale(&frame.header) && decode::<MetadataState>(&frame).is_ok_and(|state| state.is_whole)
}

/// Fetches the state and server list of a shard or standalone server, and whether the cluster is stretched.
async fn state_of(link: &Arc<Link>) -> Option<(MetadataState, bool)> {
    let frame = call_once(link, &AskMetadata {}, Kind::MetadataState).await.ok()?;
    Some((decode::<MetadataState>(&frame).ok()?.into(), frame.body.starts_with(MetadataState::STRETCHED)))
}

impl Inner {
    /// Starts from the servers that the parent process knew.
    pub(crate) fn inherit_servers(&self, parent: &Inner) {
        let inherited = &parent.lookups.servers;
        self.set_servers(
            inherited.known.load().reported.clone(),
            parent.state.is_stretched.load(Ordering::Relaxed),
        );
    }

    fn set_servers(&self, reported: Vec<MetadataServer>, is_stretched: bool) {
        self.state.is_stretched.store(is_stretched, Ordering::Relaxed);
        self.lookups.servers.take(reported, self.config.zone.as_deref().filter(|_| is_stretched));
        self.lookups.servers.refreshed.notify_one();
    }

    /// Fetches the server list, preferably from the catalogue's leader or replicas.
    pub(crate) async fn find_servers(&self, has_leader: bool) {
        let mut nodes = Vec::new();
        if let Some(holders) = self.holders.route() {
            nodes.push(holders.replicas.first().clone());
            nodes.extend_from_slice(holders.replicas.targets());
        }
        nodes.extend(self.links.dialer().nodes().iter().filter_map(|node| Target::of(node, ShardId(0))));
        let zone = self.config.zone.as_deref();
        let was_stretched = self.state.is_stretched.load(Ordering::Relaxed);
        if !has_leader || was_stretched {
            // Each region's nodes may list their own standalone servers. Without a leader, the others may be unreachable.
            let local =
                nodes.iter().position(|node| Some(&*node.zone) == zone && !self.links.is_suspected(node));
            if let Some(at) = local {
                nodes[..=at].rotate_right(1);
            }
        }
        for target in nodes.into_iter().take(NODES_ASKED_MAX) {
            let state = state_of(&self.links.link(&target)).await;
            if let Some((state, is_stretched)) = state.filter(|(state, _)| !state.servers.is_empty()) {
                // A node that restarts in an isolated region reports no settings at first. Believing it would end
                // the detection of that isolation.
                self.set_servers(state.servers, is_stretched || was_stretched && !has_leader);
                break;
            }
        }
        self.lookups.servers.restore().await;
    }
}

/// Refreshes the lists of servers and nodes periodically, and sooner if no server responds. Stops with the client.
pub(crate) async fn run_discovery(inner: Arc<Inner>) {
    let servers = &inner.lookups.servers;
    let mut early = 0..EARLY_REFRESHES;
    let mut nodes_refreshed = Instant::now();
    loop {
        sleep(SERVERS_PAUSE).await;
        if early.next().is_none() || !servers.may_grow() {
            // A timeout means that the regular refresh is due.
            let _ = timeout(SERVERS_ASKED_EVERY - SERVERS_PAUSE, servers.refresh.notified()).await;
        }
        let leader = inner.find_leader(Instant::now() + CONNECT_TIMEOUT).await;
        if leader.is_ok() && nodes_refreshed.elapsed() >= inner.nodes_refresh_interval() {
            inner.refresh_nodes().await;
            nodes_refreshed = Instant::now();
        }
        inner.find_servers(leader.is_ok()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of a thousand clients prefer each server.
    fn clients(servers: &[MetadataServer]) -> Vec<usize> {
        let mut clients = vec![0; servers.len()];
        for random in 0..1000 {
            let first = (0..servers.len()).min_by_key(|&at| rank(random, &servers[at])).unwrap();
            clients[first] += 1;
        }
        clients
    }

    #[test]
    fn clients_spread_evenly_even_after_a_server_stops() {
        let server = |id| MetadataServer { address: format!("db{id}:7101"), place: None };
        let servers: Vec<MetadataServer> = (0..4).map(server).collect();
        let before = clients(&servers);
        let after = clients(&servers[..3]);
        assert!(before.iter().all(|count| (180..320).contains(count)), "{before:?}");
        let more: Vec<usize> = after.iter().zip(&before).map(|(after, before)| after - before).collect();
        assert!(more.iter().all(|count| (40..130).contains(count)), "{before:?}, then {after:?}");
    }
}
