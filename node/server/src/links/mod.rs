//! Replication links: one connection per pair of cores, shared by all their groups.
//!
//! - The core with the lower shard address connects, and retries with backoff while it has messages to send. The other
//!   connects itself after a timeout, since only it knows its new address if it has moved. The catalogue's shards know
//!   every node's address. If both connect, the first join wins, or the lower address if the joins cross.
//! - Support heartbeats use datagrams, so they never queue. Group messages share one lane, and snapshots use a second.
//! - QUIC buffers little more than its congestion window. The rest waits in the link's `Scheduler`.
//! - A link is closed once its cores share no group.
//! - Nothing is queued while a link is down, and the queue is bounded while it is up: consensus retransmits.
//! - A joining core must present the certificate of the node it claims to be. The two use the lower of their WAL format
//!   versions; the join fails if either cannot read it.
//!
//! `node/replication/link` defines the frames.

mod active;
mod headroom;
mod limits;
#[cfg(test)]
mod tests;
mod versions;

use crate::peers::Peers;
pub use active::LinkCounts;
use active::{ActiveLink, add};
use evenkeel_control::{CallError, ControlError, Nodes};
use evenkeel_driver::Core;
use evenkeel_host::Runtime;
use evenkeel_link::message::{Join, Joined};
use evenkeel_link::{encode_disk_space, encode_slow_drive, encode_wal_report};
use evenkeel_model::{PartitionId, ShardAddr, Slot, TableId};
use evenkeel_node_service::transport::{encoder, refusal_text};
use evenkeel_partition::{Body, CoreMessage, GroupMessage, Outbox};
use evenkeel_quic::{ANY_NODE, CloseCode, Connection, ConnectionId, Lane, Role};
use evenkeel_storage::LOG_VERSION_MIN;
use evenkeel_wire::message::NodeAddress;
use evenkeel_wire::{Cause, Frame, Kind, Refusal, decode};
use limits::{
    CONNECT_TIMEOUT, FIRST_JOIN_TIMEOUT, IDLE_TIMEOUT, JOIN_TIMEOUT, RECONNECT_FIRST, RECONNECT_MAX,
};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The links of one core.
pub struct Links {
    this: Weak<Links>,
    core: Core,
    own: ShardAddr,
    peers: Rc<Peers>,
    nodes: Rc<Nodes>,
    links: RefCell<FxHashMap<ShardAddr, Rc<Link>>>,
    joined: RefCell<FxHashMap<ConnectionId, Rc<Link>>>,
    closed: Cell<bool>,
    /// The WAL format version that this core advertises.
    log_version: Cell<u16>,
    counts: Rc<LinkCounts>,
    /// The last message with entries. The next follower usually gets the same.
    last_accept: RefCell<Option<(TableId, GroupMessage)>>,
    /// A reusable buffer for the messages of a frame.
    decoded: RefCell<Vec<CoreMessage>>,
    /// The cores without CPU headroom, and when they reported it.
    busy: RefCell<FxHashMap<ShardAddr, u64>>,
}

/// The link to one other core.
#[derive(Default)]
struct Link {
    to: ShardAddr,
    up: RefCell<Option<ActiveLink>>,
    dialing: Cell<bool>,
    failures: Cell<u32>,
    try_at_ns: Cell<u64>,
    /// Since when messages have been waiting while the link was down.
    wanted_since_ns: Cell<Option<u64>>,
    /// When it was last established or given a heartbeat to send; `None` if it is new or was released.
    used_ns: Cell<Option<u64>>,
    /// The last logged connection error.
    reported: RefCell<String>,
    /// Whether the last handshake found no common version.
    is_incompatible: Cell<bool>,
    /// The highest format version that both WALs are known to use. It survives disconnects, because WALs never
    /// downgrade.
    log_version: Cell<u16>,
}

impl Links {
    /// No links yet.
    pub fn new(core: Core, own: ShardAddr, peers: Rc<Peers>, nodes: Rc<Nodes>) -> Rc<Links> {
        Rc::new_cyclic(|this| Links {
            this: this.clone(),
            core,
            own,
            peers,
            nodes,
            links: RefCell::default(),
            joined: RefCell::default(),
            closed: Cell::new(false),
            log_version: Cell::new(LOG_VERSION_MIN),
            counts: Rc::default(),
            last_accept: RefCell::default(),
            decoded: RefCell::default(),
            busy: RefCell::default(),
        })
    }

    pub fn counts(&self) -> &LinkCounts {
        &self.counts
    }

    /// The connections of the links that are up.
    pub fn connections(&self) -> Vec<(ShardAddr, Connection)> {
        let connection = |link: &Rc<Link>| Some((link.to, link.up.borrow().as_ref()?.connection.clone()));
        self.joined.borrow().values().filter_map(connection).collect()
    }

    pub fn up_count(&self) -> usize {
        self.joined.borrow().len()
    }

    /// The size of the messages that wait for bandwidth.
    pub fn queued_bytes(&self) -> u64 {
        self.joined
            .borrow()
            .values()
            .map(|link| self.inspect(link.to, |up| up.scheduler.bytes() as u64))
            .sum()
    }

    /// The connection error of a link that is still needed, if any.
    pub fn fault(&self) -> Option<String> {
        let links = self.links.borrow();
        let reasons = links.values().map(|link| link.reported.borrow());
        reasons.filter(|reason| !reason.is_empty()).map(|reason| reason.clone()).min()
    }

    /// Stops establishing links.
    pub fn close(&self) {
        self.closed.set(true);
    }

    /// Whether frames of this kind are for links.
    pub fn handles(kind: u16) -> bool {
        Kind::is_link_message(kind)
    }

    /// Handles a frame from a joined connection, and passes on its messages with their sender.
    pub fn receive(
        &self,
        connection: &Connection,
        frame: Frame,
        mut deliver: impl FnMut(ShardAddr, CoreMessage),
    ) {
        let Some(link) = self.joined.borrow().get(&connection.id()).cloned() else { return };
        if self.nodes.is_gone(link.to.node) {
            return connection.close(CloseCode::Unwanted, "the peer was removed from the cluster");
        }
        if frame.header.kind == Kind::NoRoom as u16 {
            return self.record_busy(link.to);
        }
        let mut messages = self.decoded.take();
        let result = link.up.borrow_mut().as_mut().map(|up| up.read(frame, &mut messages));
        if let Some(Err(reason)) = result {
            tracing::warn!(peer = %link.to, %reason, "link closed after an invalid message");
            return connection.close(CloseCode::MalformedFrame, &reason.to_string());
        }
        for message in messages.drain(..) {
            deliver(link.to, message);
        }
        self.decoded.replace(messages);
    }

    /// Sends what is due on a connection.
    pub fn flush(&self, connection: ConnectionId) {
        if let Some(link) = self.joined.borrow().get(&connection)
            && let Some(link) = link.up.borrow_mut().as_mut()
        {
            link.flush();
        }
    }

    /// Accepts another core's join. The connection then carries messages in both directions.
    ///
    /// # Errors
    /// Why the join is rejected.
    pub fn join(&self, lane: &Lane, frame: &Frame) -> Result<Joined, Refusal> {
        let connection = lane.connection();
        let mismatch = |message: String| Refusal::new(Cause::Mismatch, message);
        let join = decode::<Join>(frame).map_err(|error| Refusal::new(Cause::Invalid, error.to_string()))?;
        let node = NodeAddress::from(&join.node);
        let from = ShardAddr { node: node.id, shard: (&join.shard).into() };
        if !connection.roles().contains(Role::Node)
            || ![Some(from.node), Some(ANY_NODE)].contains(&connection.node())
        {
            let message = format!("the peer's certificate was not issued for node {}", from.node);
            return Err(Refusal::new(Cause::Forbidden, message));
        }
        // The service has checked only the certificate, and a shared one names no node.
        if self.nodes.is_gone(from.node) {
            return Err(Refusal::new(Cause::NodeRemoved, ControlError::Removed(from.node).to_string()));
        }
        let wanted = ShardAddr::from(&join.wanted);
        if wanted != self.own || from == self.own {
            return Err(mismatch(format!("this is {}, not {wanted}", self.own)));
        }
        let lowest = join.log_version_min.into();
        let written = join.log_version.into();
        let log_version = self
            .negotiate(from, lowest, written)
            .map_err(|message| Refusal::new(Cause::VersionMismatch, message))?;
        self.peers.observe(&node.host, connection.remote_address().ip());
        self.nodes.learn(node);
        self.install(&self.link(from), lane.clone(), log_version).map_err(mismatch)?;
        Ok(Joined { node: self.own_address()?, log_version })
    }

    fn own_address(&self) -> Result<NodeAddress, Refusal> {
        let unknown = || Refusal::new(Cause::Mismatch, "this node does not know its own address");
        self.nodes.get(self.own.node).ok_or_else(unknown)
    }

    pub fn lost(&self, connection: ConnectionId) {
        let Some(link) = self.joined.borrow_mut().remove(&connection) else { return };
        let is_present = link.up.borrow().as_ref().is_some_and(|up| up.connection.id() == connection);
        if is_present {
            link.up.replace(None);
            tracing::debug!(peer = %link.to, "link lost");
            let unused_ns =
                link.used_ns.get().map(|used_ns| self.core.runtime().now_ns().saturating_sub(used_ns));
            if unused_ns.is_some_and(|unused_ns| Duration::from_nanos(unused_ns) < IDLE_TIMEOUT) {
                self.dial(&link);
            } else {
                link.used_ns.set(None);
            }
        }
    }

    fn link(&self, to: ShardAddr) -> Rc<Link> {
        if let Some(link) = self.links.borrow().get(&to) {
            return link.clone();
        }
        let link = Rc::new(Link { to, ..Link::default() });
        self.links.borrow_mut().insert(to, link.clone());
        link
    }

    fn install(&self, link: &Rc<Link>, lane: Lane, log_version: u16) -> Result<(), String> {
        let connection = lane.connection();
        let up = ActiveLink::new(self.core.runtime(), self.counts.clone(), lane)
            .map_err(|error| error.to_string())?;
        tracing::debug!(peer = %link.to, log_version, "link established");
        self.joined.borrow_mut().insert(connection.id(), link.clone());
        let before = link.up.replace(Some(up));
        if let Some(before) = before {
            self.joined.borrow_mut().remove(&before.connection.id());
            before.connection.close(CloseCode::Unwanted, "replaced by a newer link");
        }
        link.log_version.set(link.log_version.get().max(log_version));
        link.used_ns.set(Some(self.core.runtime().now_ns()));
        link.failures.set(0);
        link.wanted_since_ns.set(None);
        link.reported.borrow_mut().clear();
        add(&self.counts.opened);
        Ok(())
    }

    /// Connects if this side is responsible and an attempt is due.
    fn dial(&self, link: &Rc<Link>) {
        let now_ns = self.core.runtime().now_ns();
        let since_ns = link.wanted_since_ns.get().unwrap_or(now_ns);
        link.wanted_since_ns.set(Some(since_ns));
        let timeout = if link.used_ns.get().is_some() { JOIN_TIMEOUT } else { FIRST_JOIN_TIMEOUT };
        let is_joined = self.own > link.to && now_ns.saturating_sub(since_ns) < timeout.as_nanos() as u64;
        let waits = link.dialing.get() || now_ns < link.try_at_ns.get();
        if is_joined || waits || self.closed.get() || self.nodes.is_gone(link.to.node) {
            return;
        }
        link.dialing.set(true);
        let links = self.this.upgrade().expect("whoever calls a method holds it");
        let link = link.clone();
        self.core.runtime().spawn(async move {
            let opened = links.open(&link).await;
            link.dialing.set(false);
            if let Err(reason) = opened {
                links.failed(&link, reason);
            }
        });
    }

    fn failed(&self, link: &Link, reason: String) {
        let runtime = self.core.runtime();
        let failures = link.failures.get().saturating_add(1);
        link.failures.set(failures);
        let pause = pause(failures, runtime.random());
        tracing::debug!(peer = %link.to, failures, reason, "link attempt failed");
        link.try_at_ns.set(runtime.now_ns() + pause.as_nanos() as u64);
        let mut reported = link.reported.borrow_mut();
        if *reported != reason && !self.closed.get() {
            tracing::info!(peer = %link.to, reason, "cannot establish a link");
            *reported = reason;
        }
    }

    async fn open(&self, link: &Rc<Link>) -> Result<(), String> {
        match self.open_and_join(link.to).await {
            // The joins crossed. If each core kept its own connection, it would close the other's.
            Ok((lane, _)) if link.is_up() && self.own > link.to => {
                lane.connection().close(CloseCode::Unwanted, "the peer has joined");
                Ok(())
            }
            Ok((lane, log_version)) => self.install(link, lane, log_version),
            Err(_) if link.is_up() => Ok(()),
            Err(reason) => Err(reason),
        }
    }

    /// Connects and joins. Also returns the negotiated log entry version.
    async fn open_and_join(&self, to: ShardAddr) -> Result<(Lane, u16), String> {
        let opened = self.peers.open(to, CONNECT_TIMEOUT).await;
        if matches!(opened, Err(CallError::Unknown { .. })) {
            self.peers.discover(to.node, self.own);
        }
        let lane = opened.map_err(|error| error.to_string())?;
        let joined = self.join_over(&lane, to).await;
        // The peer may accept a join that has timed out here, and must not keep that link.
        if let Err(reason) = &joined {
            lane.connection().close(CloseCode::Unwanted, reason);
        }
        joined.map(|log_version| (lane, log_version))
    }

    async fn join_over(&self, lane: &Lane, to: ShardAddr) -> Result<u16, String> {
        if self.link(to).is_up() {
            return Err("the peer has joined".to_owned());
        }
        let join = Join {
            node: self.own_address().map_err(|refusal| refusal.message)?,
            shard: self.own.shard,
            wanted: to,
            log_version_min: LOG_VERSION_MIN,
            log_version: self.log_version.get(),
        };
        let frame = self.peers.exchange(lane, &encoder(&join)).await?;
        if frame.header.kind != Kind::Joined as u16 {
            return Err(format!("{to} refused: {}", refusal_text(&frame)));
        }
        let joined = decode::<Joined>(&frame).map_err(|error| error.to_string())?;
        if self.log_version.get() != join.log_version {
            // The peer would never learn the new version.
            return Err("this core switched to a newer log format during the handshake".to_owned());
        }
        let named = u16::from(joined.log_version);
        let log_version = self.negotiate(to, named, named)?;
        let node = NodeAddress::from(&joined.node);
        if node.id == to.node {
            self.nodes.learn(node);
        }
        Ok(log_version)
    }

    /// Reads the state of a link. Returns the default if it is down.
    fn inspect<T: Default>(&self, to: ShardAddr, read: impl FnOnce(&ActiveLink) -> T) -> T {
        self.links.borrow().get(&to).and_then(|link| link.up.borrow().as_ref().map(read)).unwrap_or_default()
    }
}

impl Link {
    fn is_up(&self) -> bool {
        self.up.borrow().as_ref().is_some_and(|up| up.connection.is_open())
    }
}

impl Outbox for Links {
    fn release(&self, to: ShardAddr) {
        let Some(link) = self.links.borrow().get(&to).cloned() else { return };
        link.used_ns.set(None);
        link.wanted_since_ns.set(None);
        link.reported.borrow_mut().clear();
        if let Some(up) = link.up.take() {
            self.joined.borrow_mut().remove(&up.connection.id());
            up.connection.close(CloseCode::Unwanted, "the cores share no group");
        }
    }

    fn wal_version(&self, of: ShardAddr) -> Option<u16> {
        self.links.borrow().get(&of).map(|link| link.log_version.get()).filter(|&version| version > 0)
    }

    fn long_round_trip(&self, to: ShardAddr) -> Option<Duration> {
        self.inspect(to, |up| Some(up.connection.long_path()?.round_trip))
    }

    fn backlog(&self, to: ShardAddr, table: TableId) -> Duration {
        self.inspect(to, |up| up.scheduler.backlog(table))
    }

    fn has_delayed(&self, to: ShardAddr, partition: PartitionId, slot: Slot, since_ns: u64) -> bool {
        self.inspect(to, |up| up.scheduler.has_delayed(partition, slot, since_ns))
    }

    fn repeat(&self, to: ShardAddr, outline: &GroupMessage) -> bool {
        let identity = |group: &GroupMessage| match group.body {
            Body::Consensus { message, end, .. } => {
                Some((group.partition, group.generation, group.from, message, end))
            }
            _ => None,
        };
        let link = self.link(to);
        let mut last = self.last_accept.borrow_mut();
        let Some((table, last)) = last.as_mut().filter(|(_, last)| identity(last) == identity(outline))
        else {
            return false;
        };
        let mut up = link.up.borrow_mut();
        let Some(up) = up.as_mut().filter(|up| up.connection.is_open()) else { return false };
        last.to = outline.to;
        up.send_group(*table, last);
        true
    }

    fn send(&self, to: ShardAddr, message: CoreMessage) {
        self.send_for(TableId::CATALOGUE, to, message);
    }

    fn send_for(&self, table: TableId, to: ShardAddr, message: CoreMessage) {
        let link = self.link(to);
        let mut up = link.up.borrow_mut();
        let Some(up) = up.as_mut().filter(|up| up.connection.is_open()) else {
            drop(up);
            add(&self.counts.dropped);
            return self.dial(&link);
        };
        if !matches!(message, CoreMessage::Group(_))
            && up.silence(self.core.runtime().now_ns()) > IDLE_TIMEOUT
        {
            // A new connection gets through at once, while this one would still wait for acknowledgements.
            up.connection.close(CloseCode::Unwanted, "heartbeat timeout");
        }
        match message {
            CoreMessage::Group(message) => {
                up.send_group(table, &message);
                if matches!(&message.body, Body::Consensus { entries, .. } if !entries.is_empty()) {
                    *self.last_accept.borrow_mut() = Some((table, message));
                }
            }
            CoreMessage::Log(report) => up.send_frame(encode_wal_report(report)),
            CoreMessage::DiskSpace(report) => up.send_frame(encode_disk_space(report)),
            CoreMessage::SlowDrive { latency_ns } => up.send_frame(encode_slow_drive(latency_ns)),
            CoreMessage::Support { support, chosen } => {
                link.used_ns.set(Some(self.core.runtime().now_ns()));
                up.send_support(&support, chosen);
            }
        }
    }
}

/// Capped exponential backoff after this many consecutive failures; half of it is jitter.
fn pause(failures: u32, random: u64) -> Duration {
    let doubled = RECONNECT_FIRST.saturating_mul(1 << failures.saturating_sub(1).min(16));
    let half_us = doubled.min(RECONNECT_MAX).as_micros() as u64 / 2;
    Duration::from_micros(half_us + random % (half_us + 1))
}
