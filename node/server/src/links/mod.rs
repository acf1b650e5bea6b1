//! Replication links: one connection per pair of cores, shared by all their groups.
//!
//! - The core with the lower shard address connects, and retries with backoff while it has messages to send. The other
//!   connects itself after a timeout, since only it knows its new address if it has moved. The catalogue's shards know
//!   every node's address. If both connect, the first join wins, or the lower address if the joins cross.
//! - Support heartbeats use datagrams, so they never queue. Group messages share one lane; large ones are chunked and
//!   interleaved (`chunks.rs`). Snapshots and old entries use a second, lower-priority lane.
//! - A link is closed once its cores share no group.
//! - Nothing is queued while a link is down, and the queue is bounded while it is up: consensus retransmits.
//! - A joining core must present the certificate of the node it claims to be. The two use the lower of their WAL format
//!   versions; the join fails if either cannot read it.
//!
//! This module does not interpret messages.

mod chunks;
mod codec;
#[cfg(test)]
mod codec_tests;
mod frame_cache;
mod headroom;
mod inspection;
mod limits;
mod message;
#[cfg(test)]
mod tests;
mod versions;

use crate::peers::Peers;
use bytes::{Bytes, BytesMut};
use chunks::{Incoming, Outgoing};
use codec::{CodecError, append_group, decode_message, encode_log_word, encode_support, frame_bytes};
use evenkeel_control::{CallError, Nodes};
use evenkeel_driver::Core;
use evenkeel_host::Runtime;
use evenkeel_model::ShardAddr;
use evenkeel_node_service::transport::{encoder, refusal_text};
use evenkeel_partition::{Body, CoreMessage, GroupMessage, Outbox};
use evenkeel_paxos::Message;
use evenkeel_quic::{CloseCode, Connection, ConnectionId, Lane, Role};
use evenkeel_storage::{FEATURES_FROM, LOG_VERSION_MIN, SPLITS_FROM};
use evenkeel_wire::message::NodeAddress;
use evenkeel_wire::{Frame, Kind, Refusal, RefusalCode, decode, encode, encode_with};
use frame_cache::{FrameCache, append_readdressed, share_readdressed};
use limits::{
    BULK_BYTES_MAX, BULK_PRIORITY, CONNECT_TIMEOUT, FIRST_JOIN_TIMEOUT, JOIN_TIMEOUT, LANE_BYTES_MAX,
    RECONNECT_FIRST, RECONNECT_MAX, SHARED_BYTES_MIN, SILENCE_MAX,
};
use message::{Chunk, ChunksTaken, Join, Joined, NoRoom};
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
    counts: LinkCounts,
    repeats: RefCell<FrameCache>,
    /// The cores without CPU headroom, and when they reported it.
    busy: RefCell<FxHashMap<ShardAddr, u64>>,
}

/// Link counters since the core started.
#[derive(Default)]
pub struct LinkCounts {
    /// Messages handed to a connection.
    pub sent: Cell<u64>,
    /// Messages received.
    pub received: Cell<u64>,
    /// Messages that were dropped because a link was down or full.
    pub dropped: Cell<u64>,
    /// Links established, by either side.
    pub made: Cell<u64>,
}

/// The link to one other core.
struct Link {
    to: ShardAddr,
    up: RefCell<Option<ActiveLink>>,
    making: Cell<bool>,
    failures: Cell<u32>,
    try_at_ns: Cell<u64>,
    /// Since when messages have been waiting while the link was down.
    wanted_since_ns: Cell<Option<u64>>,
    /// When it was last established or given a heartbeat to send; `None` if it is new or was released.
    used_ns: Cell<Option<u64>>,
    /// The last logged connection error.
    reported: RefCell<String>,
    /// The highest format version that both WALs are known to use. It survives disconnects, because WALs never
    /// downgrade.
    log_version: Cell<u16>,
}

/// A link that is up.
struct ActiveLink {
    connection: Connection,
    lane: Lane,
    bulk: Lane,
    outgoing: Outgoing,
    incoming: Incoming,
    /// Whether anything has arrived since `heard_ns`, which only heartbeats update.
    is_heard: bool,
    heard_ns: u64,
}

fn add(count: &Cell<u64>) {
    count.set(count.get() + 1);
}

/// Whether a message uses the low-priority lane.
fn is_bulk(body: &Body) -> bool {
    match body {
        // One without items tells a log replica where to begin.
        Body::Piece(piece) => !piece.items.is_empty() || piece.delta.is_some(),
        Body::Page(_) | Body::Consensus { message: Message::Entries { .. }, .. } => true,
        _ => false,
    }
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
            counts: LinkCounts::default(),
            repeats: RefCell::default(),
            busy: RefCell::default(),
        })
    }

    /// The link counters.
    pub fn counts(&self) -> &LinkCounts {
        &self.counts
    }

    /// The connections of the links that are up.
    pub fn connections(&self) -> Vec<(ShardAddr, Connection)> {
        let connection = |link: &Rc<Link>| Some((link.to, link.up.borrow().as_ref()?.connection.clone()));
        self.joined.borrow().values().filter_map(connection).collect()
    }

    /// How many are up.
    pub fn up_count(&self) -> usize {
        self.joined.borrow().len()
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
    pub fn takes(kind: u16) -> bool {
        (Kind::CoreSupport as u16..=Kind::NoRoom as u16).contains(&kind)
    }

    /// Handles a frame from a joined connection. Returns its sender and message.
    pub fn receive(&self, connection: &Connection, frame: Frame) -> Option<(ShardAddr, CoreMessage)> {
        let link = self.joined.borrow().get(&connection.id()).cloned()?;
        match self.read(&link, frame) {
            Ok(message) => {
                let message = message?;
                add(&self.counts.received);
                Some((link.to, message))
            }
            Err(reason) => {
                tracing::warn!(peer = %link.to, reason, "link closed after an invalid message");
                connection.close(CloseCode::MalformedFrame, &reason);
                None
            }
        }
    }

    fn read(&self, link: &Link, frame: Frame) -> Result<Option<CoreMessage>, String> {
        let mut up = link.up.borrow_mut();
        let Some(up) = up.as_mut() else { return Ok(None) };
        up.is_heard = true;
        let text = |error: CodecError| error.to_string();
        let malformed = |error: evenkeel_wire::DecodeError| error.to_string();
        let frame = match Kind::from_number(frame.header.kind) {
            Some(Kind::Chunk) => {
                let chunk = decode::<Chunk>(&frame).map_err(malformed)?;
                let whole = up.incoming.push(chunk).map_err(|error| error.to_string())?;
                if let Some(bytes) = up.incoming.untold() {
                    // A closed lane needs no acknowledgement.
                    let _ = up.lane.send(encode(&ChunksTaken { bytes }, 0, 0));
                }
                let Some(whole) = whole else { return Ok(None) };
                whole
            }
            Some(Kind::NoRoom) => {
                decode::<NoRoom>(&frame).map_err(malformed)?;
                self.hear_no_room(link.to);
                return Ok(None);
            }
            Some(Kind::ChunksTaken) => {
                up.outgoing.taken(decode::<ChunksTaken>(&frame).map_err(malformed)?.bytes.into());
                up.pump();
                return Ok(None);
            }
            _ => frame,
        };
        decode_message(&frame).map(Some).map_err(text)
    }

    /// Accepts another core's join. The connection then carries messages in both directions.
    ///
    /// # Errors
    /// Why the join is rejected.
    pub fn join(&self, lane: &Lane, frame: &Frame) -> Result<Joined, Refusal> {
        let connection = lane.connection();
        let mismatch = |message: String| Refusal::new(RefusalCode::Mismatch, message);
        let join =
            decode::<Join>(frame).map_err(|error| Refusal::new(RefusalCode::Invalid, error.to_string()))?;
        let node = NodeAddress::from(&join.node);
        let from = ShardAddr { node: node.id, shard: (&join.shard).into() };
        if !connection.roles().contains(Role::Node) || connection.node() != Some(from.node) {
            let message = format!("the peer's certificate was not issued for node {}", from.node);
            return Err(Refusal::new(RefusalCode::Forbidden, message));
        }
        let wanted = ShardAddr::from(&join.wanted);
        if wanted != self.own || from == self.own {
            return Err(mismatch(format!("this is {}, not {wanted}", self.own)));
        }
        let (lowest, written) = (join.log_version_min.into(), join.log_version.into());
        let log_version = self.common_version(from.node, lowest, written).map_err(mismatch)?;
        self.nodes.learn(node);
        self.install(&self.link(from), lane.clone(), log_version).map_err(mismatch)?;
        Ok(Joined { node: self.own_address()?, log_version })
    }

    fn own_address(&self) -> Result<NodeAddress, Refusal> {
        let unknown = || Refusal::new(RefusalCode::Mismatch, "this node does not know its own address");
        self.nodes.get(self.own.node).ok_or_else(unknown)
    }

    /// Handles a lost connection.
    pub fn lost(&self, connection: ConnectionId) {
        let Some(link) = self.joined.borrow_mut().remove(&connection) else { return };
        let is_present = link.up.borrow().as_ref().is_some_and(|up| up.connection.id() == connection);
        if is_present {
            link.up.replace(None);
            tracing::debug!(peer = %link.to, "link lost");
            let unused_ns =
                link.used_ns.get().map(|used_ns| self.core.runtime().now_ns().saturating_sub(used_ns));
            match unused_ns.is_some_and(|unused_ns| Duration::from_nanos(unused_ns) < SILENCE_MAX) {
                true => self.make(&link),
                false => link.used_ns.set(None),
            }
        }
    }

    fn link(&self, to: ShardAddr) -> Rc<Link> {
        if let Some(link) = self.links.borrow().get(&to) {
            return link.clone();
        }
        let link = Rc::new(Link {
            to,
            up: RefCell::default(),
            making: Cell::new(false),
            failures: Cell::new(0),
            try_at_ns: Cell::new(0),
            wanted_since_ns: Cell::new(None),
            used_ns: Cell::new(None),
            reported: RefCell::default(),
            log_version: Cell::new(0),
        });
        self.links.borrow_mut().insert(to, link.clone());
        link
    }

    fn install(&self, link: &Rc<Link>, lane: Lane, log_version: u16) -> Result<(), String> {
        let connection = lane.connection();
        let bulk = connection.open_lane().map_err(|error| error.to_string())?;
        bulk.set_priority(BULK_PRIORITY);
        let heard_ns = self.core.runtime().now_ns();
        let (outgoing, incoming) = (Outgoing::default(), Incoming::default());
        let up = ActiveLink {
            connection: connection.clone(),
            lane,
            bulk,
            outgoing,
            incoming,
            is_heard: false,
            heard_ns,
        };
        tracing::debug!(peer = %link.to, log_version, "link established");
        self.joined.borrow_mut().insert(connection.id(), link.clone());
        let before = link.up.replace(Some(up));
        if let Some(before) = before {
            self.joined.borrow_mut().remove(&before.connection.id());
            before.connection.close(CloseCode::Unwanted, "replaced by a newer link");
        }
        link.log_version.set(link.log_version.get().max(log_version));
        link.used_ns.set(Some(heard_ns));
        link.failures.set(0);
        link.wanted_since_ns.set(None);
        link.reported.borrow_mut().clear();
        add(&self.counts.made);
        Ok(())
    }

    /// Connects if this side is responsible and an attempt is due.
    fn make(&self, link: &Rc<Link>) {
        let now_ns = self.core.runtime().now_ns();
        let since_ns = link.wanted_since_ns.get().unwrap_or(now_ns);
        link.wanted_since_ns.set(Some(since_ns));
        let timeout = if link.used_ns.get().is_some() { JOIN_TIMEOUT } else { FIRST_JOIN_TIMEOUT };
        let is_joined = self.own > link.to && now_ns.saturating_sub(since_ns) < timeout.as_nanos() as u64;
        let waits = link.making.get() || now_ns < link.try_at_ns.get();
        if is_joined || waits || self.closed.get() || self.nodes.is_gone(link.to.node) {
            return;
        }
        link.making.set(true);
        let (links, link) = (self.this.upgrade().expect("whoever calls a method holds it"), link.clone());
        self.core.runtime().spawn(async move {
            let made = links.open(&link).await;
            link.making.set(false);
            if let Err(reason) = made {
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
            self.peers.look_for(to.node, self.own);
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
        let log_version = self.common_version(to.node, named, named)?;
        let node = NodeAddress::from(&joined.node);
        if node.id == to.node {
            self.nodes.learn(node);
        }
        Ok(log_version)
    }

    /// Whether a core's WAL is known to use at least this version.
    fn reads(&self, to: ShardAddr, log_version: u16) -> bool {
        self.links.borrow().get(&to).is_some_and(|link| link.log_version.get() >= log_version)
    }

    fn send_support(
        &self,
        up: &mut ActiveLink,
        support: &evenkeel_paxos::Support,
        chosen: Vec<GroupMessage>,
    ) {
        let room = up.connection.datagram_bytes_max().unwrap_or(0);
        let (frame, rest) = encode_support(support, chosen, room);
        // A closed connection is re-established.
        let _ = match frame.len() <= room {
            true => up.connection.send_datagram(frame),
            false => up.lane.send(frame),
        };
        add(&self.counts.sent);
        rest.iter().for_each(|message| self.send_group(up, message));
    }

    fn send_group(&self, up: &mut ActiveLink, message: &GroupMessage) {
        let frame =
            self.send_frame(up, message, frame_bytes(message), &|buffer| append_group(buffer, message));
        frame.into_iter().for_each(|frame| self.repeats.borrow_mut().insert(message, frame));
    }

    /// Sends the frame that `append` encodes, unless the queue is full. One of a known, small size is built in the send
    /// buffer. Returns the frame if the message has entries.
    fn send_frame(
        &self,
        up: &mut ActiveLink,
        message: &GroupMessage,
        bytes: Option<usize>,
        append: &dyn Fn(&mut BytesMut),
    ) -> Option<Bytes> {
        let (lane, bytes_max) =
            if is_bulk(&message.body) { (&up.bulk, BULK_BYTES_MAX) } else { (&up.lane, LANE_BYTES_MAX) };
        if lane.outgoing_bytes() > bytes_max {
            add(&self.counts.dropped);
            return None;
        }
        add(&self.counts.sent);
        let has_entries = matches!(&message.body, Body::Consensus { entries, .. } if !entries.is_empty());
        if let Some(bytes) = bytes.filter(|bytes| up.outgoing.is_immediate(message.partition, *bytes)) {
            let frame = lane.encode(|outgoing| {
                outgoing.reserve(bytes);
                if has_entries {
                    return Some(outgoing.append_shared(append));
                }
                outgoing.append(append);
                None
            });
            lane.flush();
            return frame.ok().flatten();
        }
        let frame = encode_with(&|buffer| {
            buffer.reserve(bytes.unwrap_or(0));
            append(buffer);
        });
        let shared = has_entries.then(|| frame.clone());
        let immediate =
            if is_bulk(&message.body) { Some(frame) } else { up.outgoing.offer(message.partition, frame) };
        if let Some(frame) = immediate {
            let _ = lane.send(frame);
        }
        up.pump();
        shared
    }
}

impl Link {
    fn is_up(&self) -> bool {
        self.up.borrow().as_ref().is_some_and(|up| up.connection.is_open())
    }
}

impl ActiveLink {
    /// How long nothing has arrived, to within the interval between calls.
    fn silence(&mut self, now_ns: u64) -> Duration {
        if std::mem::take(&mut self.is_heard) {
            self.heard_ns = now_ns;
        }
        Duration::from_nanos(now_ns.saturating_sub(self.heard_ns))
    }

    /// Sends as many chunks as flow control allows.
    fn pump(&mut self) {
        while let Some(frame) = self.outgoing.next() {
            let _ = self.lane.send(frame);
        }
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

    fn reads_splits(&self, to: ShardAddr) -> bool {
        self.reads(to, SPLITS_FROM)
    }

    fn reads_deltas(&self, to: ShardAddr) -> bool {
        self.reads(to, message::DELTAS_FROM)
    }

    fn reads_features(&self, to: ShardAddr) -> bool {
        // All cores of a node run the same binary, and this core may never have linked to the target core.
        let links = self.links.borrow();
        links.values().any(|link| link.to.node == to.node && link.log_version.get() >= FEATURES_FROM)
    }

    fn repeat(&self, to: ShardAddr, outline: &GroupMessage) -> bool {
        let Some(frame) = self.repeats.borrow().find(outline) else { return false };
        let link = self.link(to);
        let mut up = link.up.borrow_mut();
        let Some(up) = up.as_mut().filter(|up| up.connection.is_open()) else { return false };
        let is_direct = !is_bulk(&outline.body)
            && up.lane.outgoing_bytes() <= LANE_BYTES_MAX
            && up.outgoing.is_immediate(outline.partition, frame.len());
        if is_direct && frame.len() >= SHARED_BYTES_MIN {
            add(&self.counts.sent);
            let _ = up.lane.encode(|outgoing| share_readdressed(outgoing, &frame, outline.to));
            up.lane.flush();
        } else {
            let append = |buffer: &mut BytesMut| append_readdressed(buffer, &frame, outline.to);
            self.send_frame(up, outline, Some(frame.len()), &append);
        }
        true
    }

    fn send(&self, to: ShardAddr, message: CoreMessage) {
        let link = self.link(to);
        let mut up = link.up.borrow_mut();
        let Some(up) = up.as_mut().filter(|up| up.connection.is_open()) else {
            drop(up);
            add(&self.counts.dropped);
            return self.make(&link);
        };
        if !matches!(message, CoreMessage::Group(_)) && up.silence(self.core.runtime().now_ns()) > SILENCE_MAX
        {
            // A new connection gets through at once, while this one would still wait for acknowledgements.
            up.connection.close(CloseCode::Unwanted, "heartbeat timeout");
        }
        match message {
            CoreMessage::Group(message) => self.send_group(up, &message),
            CoreMessage::Log(word) => {
                add(&self.counts.sent);
                // If the lane is closed, the message is resent over the next link.
                let _ = up.lane.send(encode_log_word(word));
            }
            CoreMessage::Support { support, chosen } => {
                link.used_ns.set(Some(self.core.runtime().now_ns()));
                self.send_support(up, &support, chosen);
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
