//! What all components of a shard's service share, and their requests to other shards or to this one.

use crate::access::directory::DirectoryCache;
use crate::archive::ShardArchive;
use crate::gateway::Origin;
use crate::identity::{CATALOGUE_GENERATION, Identity};
use crate::node_state::NodeState;
use crate::requests::RequestCounts;
use crate::response::{Rejection, Response, damage_message, quarantine_message};
use crate::session::{Channel, Principal, Session};
use crate::transport::{Transport, try_in_turn};
use bytes::Bytes;
use evenkeel_control::Members;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::SecurityRows;
use evenkeel_model::catalogue::pairing::Pairings;
use evenkeel_model::{Generation, PartitionId, ShardAddr, TableId};
use evenkeel_partition::{Partition, Shard};
use evenkeel_wire::message::{Redirect, named_leader};
use evenkeel_wire::{Cause, Frame, FrameHeader, Kind, Message, decode, encode, frame};
use std::cell::Cell;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use tokio::sync::oneshot;

/// The channel of one request from within the node.
pub(crate) struct LocalChannel(Session, Cell<Option<oneshot::Sender<Bytes>>>);

impl Channel for LocalChannel {
    fn session(&self) -> &Session {
        &self.0
    }

    fn send(&self, _request: &FrameHeader, response: Bytes) {
        // The caller may have given up.
        let _ = self.1.take().map(|sender| sender.send(response));
    }
}

pub(crate) type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Response> + 'a>>;

/// The way back into request dispatch, so that no component depends on the whole service.
pub(crate) trait Dispatcher {
    fn start_request(self: Rc<Self>, channel: Rc<dyn Channel>, frame: Frame);
    fn run_request<'a>(self: Rc<Self>, session: &'a Session, frame: &'a Frame) -> ResponseFuture<'a>;
    fn run_region_request<'a>(self: Rc<Self>, origin: &'a Origin, frame: &'a Frame) -> ResponseFuture<'a>;
}

/// A shard's identity, replicas and connections.
pub struct ShardContext<D: Disk, R: Runtime> {
    pub identity: Identity,
    /// What it shares with the node's other shards.
    pub node: NodeState,
    /// Its replicas.
    pub shard: Rc<Shard<D, R>>,
    /// Its archiver, if the node has an archive.
    pub archive: Rc<ShardArchive<D, R>>,
    /// Its RPC client for replicas on any shard.
    pub members: Rc<dyn Members>,
    pub counts: RequestCounts,
    pub runtime: R,
    pub(crate) transport: Rc<dyn Transport>,
    pub(crate) directory: DirectoryCache,
    /// Each task that shutdown must wait for holds a clone.
    pub(crate) tasks: Rc<()>,
    pub(crate) dispatcher: Weak<dyn Dispatcher>,
}

impl<D: Disk, R: Runtime> ShardContext<D, R> {
    fn dispatcher(&self) -> Result<Rc<dyn Dispatcher>, Rejection> {
        self.dispatcher.upgrade().ok_or_else(|| Rejection::new(Cause::Overloaded, "this shard is stopping"))
    }

    /// Authorizes a request and runs its handler in the caller's task.
    pub(crate) async fn dispatch(&self, session: &Session, frame: &Frame) -> Response {
        self.dispatcher()?.run_request(session, frame).await
    }

    pub(crate) async fn dispatch_from_region(&self, origin: &Origin, frame: &Frame) -> Response {
        self.dispatcher()?.run_region_request(origin, frame).await
    }

    /// Starts an encoded request of a sibling shard. Like a remote one, it completes even if the caller gives up.
    pub fn serve_sibling(&self, request: Bytes) -> impl Future<Output = Option<Frame>> + use<D, R> {
        let session = Session::established(Principal::node(self.identity.place.node));
        let response = frame::open(request).map(|request| self.serve_one(session, request));
        async move { frame::open(response.ok()?.await.ok()?).ok() }
    }

    /// Starts a request that has no connection. The receiver fails if the service stops first.
    pub(crate) fn serve_one(&self, session: Session, request: Frame) -> oneshot::Receiver<Bytes> {
        let (sender, response) = oneshot::channel();
        if let Ok(dispatcher) = self.dispatcher() {
            dispatcher.start_request(Rc::new(LocalChannel(session, Cell::new(Some(sender)))), request);
        }
        response
    }

    pub(crate) fn end_request(&self, session: &Session) {
        session.end();
        self.counts.end();
    }

    /// Encodes a result, and counts a rejection.
    pub(crate) fn response(&self, session: &Session, header: &FrameHeader, result: Response) -> Bytes {
        result.unwrap_or_else(|rejection| {
            let kind = Kind::from_number(header.kind);
            self.counts.refused(kind);
            if session.is_native() && rejection.is_failure() {
                self.counts.count_native_failure(kind);
            }
            rejection.reply(header)
        })
    }

    /// The local replica of a partition, if it is the serving leader.
    pub(crate) fn leader(
        &self,
        id: PartitionId,
        generation: Generation,
    ) -> Result<Rc<Partition<D, R>>, Rejection> {
        let partition = self.partition(id, generation)?;
        if partition.serves() {
            Ok(partition)
        } else {
            Err(Rejection::Elsewhere(Box::new(partition.redirect())))
        }
    }

    /// The cluster's security settings, once they are loaded.
    pub fn security_rows(&self) -> Option<Arc<SecurityRows>> {
        self.directory.get().map(|snapshot| snapshot.security.clone())
    }

    /// Whether the cluster's zones are declared to be regions.
    pub(crate) fn is_stretched(&self) -> bool {
        self.directory.get().is_some_and(|known| !known.security.stretched_regions().is_empty())
    }

    /// Whether a table is missing from this node's copy of the catalogue. A new table may be missing briefly.
    pub fn lacks_table(&self, table: TableId) -> bool {
        self.directory.get().is_some_and(|known| !known.tables.contains_key(&table))
    }

    /// The name of a table, if it is known here.
    pub fn table_name(&self, table: TableId) -> Option<Arc<str>> {
        self.directory.get()?.tables.get(&table).map(|table| table.name.clone())
    }

    /// Gives each known table its label in metrics. The oldest thousand have their own, on all shards and nodes alike.
    pub fn table_labels(&self) -> impl Fn(TableId) -> Option<Arc<str>> {
        const LABELLED_MAX: usize = 1000;
        let mut ids: Vec<TableId> =
            self.directory.get().iter().flat_map(|known| known.tables.keys().copied()).collect();
        let first_other = (ids.len() > LABELLED_MAX).then(|| *ids.select_nth_unstable(LABELLED_MAX).1);
        let others = Arc::<str>::from("(others)");
        move |table| match first_other {
            Some(first) if table >= first => Some(others.clone()),
            _ => self.table_name(table),
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.runtime.wall_ns() / 1_000_000
    }

    /// The cluster's pairings, once they are loaded.
    pub fn pairings(&self) -> Option<Arc<Pairings>> {
        self.directory.get().map(|snapshot| snapshot.pairings.clone())
    }

    /// The local replica that a request names. A panic in the request then counts against that operation on its table.
    pub(crate) fn partition(
        &self,
        id: PartitionId,
        generation: Generation,
    ) -> Result<Rc<Partition<D, R>>, Rejection> {
        let partition = self.shard.serving(id, generation).ok_or_else(|| self.missing(id, generation))?;
        // The cluster cannot do without the requests that its control plane serves.
        if id != PartitionId::CATALOGUE {
            self.begin_operation(&partition)?;
        }
        Ok(partition)
    }

    /// The rejection for a partition that is not served here.
    pub(crate) fn missing(&self, id: PartitionId, generation: Generation) -> Rejection {
        match self.shard.broken_replica(id) {
            Some(copy) if self.shard.is_quarantined(id) => {
                let cause =
                    if copy.is_only { Cause::OnlyReplicaQuarantined } else { Cause::ReplicaQuarantined };
                Rejection::new(cause, quarantine_message(id))
            }
            Some(copy) => {
                let cause = if copy.is_only { Cause::OnlyReplicaLostData } else { Cause::ReplicaLostData };
                Rejection::new(cause, damage_message(&copy))
            }
            None => {
                let message = format!("partition {id} of generation {generation} is not on this shard");
                Rejection::new(Cause::WrongPartition, message)
            }
        }
    }

    /// Sends a request to a shard and returns its response, if any.
    pub async fn call_shard<M: Message>(&self, place: ShardAddr, message: &M) -> Option<Frame> {
        let own = self.identity.place;
        if place != own {
            return self.transport.ask(place, message).await.ok();
        }
        let session = Session::established(Principal::node(own.node));
        let frame = frame::open(encode(message, 0, 0)).expect("sealed in the same expression");
        let reply = self.dispatch(&session, &frame).await;
        let reply = reply.unwrap_or_else(|rejection| rejection.reply(&frame.header));
        Some(frame::open(reply).expect("sealed here a moment ago"))
    }

    /// Sends a request to the catalogue's leader and returns a response of the `wanted` kind. `known` is the last known
    /// leader.
    pub async fn call_leader<M: Message>(
        &self,
        known: &mut Option<ShardAddr>,
        message: &M,
        wanted: Kind,
    ) -> Option<Frame> {
        let places: Vec<ShardAddr> = known.take().into_iter().chain(self.catalogue()).collect();
        let call = |place: ShardAddr| async move {
            let reply = self.call_shard(place, message).await.ok_or(None::<ShardAddr>)?;
            match Kind::from_number(reply.header.kind) {
                Some(kind) if kind == wanted => Ok(reply),
                Some(Kind::Redirect) => Err(decode::<Redirect>(&reply).ok().and_then(named_leader)),
                _ => Err(None),
            }
        };
        let (place, reply) = try_in_turn(places, call).await?;
        *known = Some(place);
        Some(reply)
    }

    /// The shards that hold partition 0, as far as this one knows.
    pub fn catalogue(&self) -> Vec<ShardAddr> {
        let here = self.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        // A replaced member's view is older than the node map.
        let members = here.map(|here| (here.member(), here.redirect().members));
        match members.filter(|(own, members)| members.configuration.contains(*own)) {
            Some((_, members)) => members.addresses,
            None => self.identity.nodes.holders(),
        }
    }
}
