//! Dispatch: the entry point for requests, and a module of handlers per subject.
//!
//! Most item requests and look-ups need no task (`inline.rs`). Their responses leave in the same turn, and writes that
//! arrive together share a WAL frame. Every other request runs as a task.

mod archive;
mod batch;
mod changes;
mod comparison;
mod control;
mod data_loss;
mod encryption;
mod global_tables;
mod inline;
pub(crate) mod items;
mod local_indexes;
mod management;
mod members;
mod ownership;
mod ranges;
pub(crate) mod region_feed;
mod replicas;
mod retries;
mod secrets;
mod settings;
mod trace;
mod transactions;
mod vectors;
mod versions;
mod write_batch;

use crate::access::{authorize, is_allowed, removed_peer, require_role};
use crate::budget::Permit;
use crate::budget::demand::Demand;
use crate::context::{Dispatcher, ResponseFuture};
use crate::deadline::has_expired;
use crate::detours::locate_node;
use crate::enrollment::member;
use crate::gateway::call::Origin;
use crate::item_request::program_bytes;
use crate::limits::{BATCH_NS_MAX, BATCH_PAUSE, INLINE_PROGRAM_BYTES_MAX};
use crate::lookups;
use crate::request_times::with_times;
use crate::requests::timed_index;
use crate::response::{Rejection, Response, reply};
use crate::service::Service;
use crate::session::{Channel, Session, detach};
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_storage::{Attribution, attributed_request};
use evenkeel_wire::kinds::{AuxiliaryKind, Class, ClusterKind, ItemKind, RoutingKind, StreamKind};
use evenkeel_wire::message::{Done, LOOKUPS_BACKGROUND_US, Welcome};
use evenkeel_wire::node_times::NodeTimes;
use evenkeel_wire::{Cause, Frame, FrameHeader, Kind};
use inline::Served;
use std::cell::LazyCell;
use std::pin::pin;
use std::rc::Rc;
use write_batch::Unpacked;

/// Most requests are too cheap to read the clock after each.
const REQUESTS_PER_CLOCK_READING: usize = 16;

impl<D: Disk, R: Runtime> Service<D, R> {
    /// The only handlers that another region can reach. Each must be idempotent and touch only the origin's table.
    async fn dispatch_from_region(self: &Rc<Self>, origin: &Origin, frame: &Frame) -> Response {
        match Kind::from_number(frame.header.kind) {
            Some(Kind::PingRegion) => Ok(reply(&frame.header, &Done {})),
            Some(Kind::DeliverCall) => self.forwarded_calls.receive_call(origin, frame).await,
            Some(Kind::MergeRows) => self.region_router.route_rows(origin, frame).await,
            Some(Kind::DigestRange) => self.region_router.route_digest(origin, frame).await,
            Some(Kind::RewriteKey) => self.region_router.route_rewrite(origin, frame).await,
            Some(Kind::ReplicaCall) => global_tables::replica_call_from(&self.context, origin, frame).await,
            _ => {
                let region = &origin.region;
                let kind = frame.header.kind;
                let message = format!("request kind {kind:#06x} is not accepted from region {region}");
                Err(Rejection::new(Cause::Unsupported, message))
            }
        }
    }

    /// Starts a batch of requests in order, without waiting. Each responds once, during this call or later.
    pub fn serve(self: &Rc<Self>, channel: &Rc<dyn Channel>, batch: &mut dyn Iterator<Item = Frame>) {
        self.serve_batch(channel, batch, None);
    }

    /// `postponed_since_ns` is the arrival of a batch that was postponed.
    fn serve_batch(
        self: &Rc<Self>,
        channel: &Rc<dyn Channel>,
        batch: &mut dyn Iterator<Item = Frame>,
        postponed_since_ns: Option<u64>,
    ) {
        let session = channel.session();
        let began_ns = self.context.runtime.now_ns();
        let arrived_ns = postponed_since_ns.unwrap_or(began_ns);
        let is_batch = channel.is_batch();
        let mut done = [0u32; Kind::TIMED.len()];
        for number in 1usize.. {
            let Some(frame) = batch.next() else { break };
            if number.is_multiple_of(REQUESTS_PER_CLOCK_READING)
                && self.context.runtime.now_ns().saturating_sub(began_ns) > BATCH_NS_MAX
            {
                self.serve_after_pause(
                    Rc::clone(channel),
                    std::iter::once(frame).chain(batch).collect(),
                    arrived_ns,
                );
                break;
            }
            let kind = Kind::from_number(frame.header.kind);
            if is_batch {
                self.context.counts.begin_uncounted();
            } else {
                self.context.counts.begin(kind);
            }
            session.begin();
            let is_expired = postponed_since_ns.is_some() && has_expired(&frame.header, arrived_ns, began_ns);
            match self.serve_inline(channel, kind, &frame, began_ns, is_expired) {
                Some(Served::Done) => {}
                Some(Served::Rejected(rejection)) => {
                    channel
                        .send(&frame.header, self.context.response(session, &frame.header, Err(rejection)));
                }
                Some(Served::Proposed) => continue,
                Some(Served::Unpacked(Unpacked { channel, writes })) => {
                    self.serve_batch(&channel, &mut writes.into_iter(), postponed_since_ns);
                }
                None => {
                    self.spawn_request(Rc::clone(channel), detach(frame), arrived_ns);
                    continue;
                }
            }
            self.context.end_request(session);
            if let Some(index) = timed_index(kind) {
                done[index] += 1;
            }
        }
        // No response leaves before the batch ends, so one clock reading serves all.
        let latency_ns = LazyCell::new(|| self.context.runtime.now_ns().saturating_sub(began_ns));
        for (histogram, count) in self.context.counts.latencies.iter().zip(done) {
            for _ in 0..count {
                histogram.record(*latency_ns);
            }
        }
    }

    /// Postpones the rest of a batch. A task per request would not help, because ready tasks run before timers.
    #[cold]
    fn serve_after_pause(self: &Rc<Self>, channel: Rc<dyn Channel>, frames: Vec<Frame>, arrived_ns: u64) {
        // They count towards the connection's limit meanwhile, which bounds this backlog.
        for _ in frames.iter() {
            channel.session().begin();
        }
        let service = Rc::clone(self);
        self.context.runtime.spawn(async move {
            service.context.runtime.sleep(BATCH_PAUSE).await;
            for _ in frames.iter() {
                channel.session().end();
            }
            service.serve_batch(&channel, &mut frames.into_iter(), Some(arrived_ns));
        });
    }

    fn spawn_request(self: &Rc<Self>, channel: Rc<dyn Channel>, frame: Frame, began_ns: u64) {
        let service = Rc::clone(self);
        let kind = Kind::from_number(frame.header.kind);
        self.context.runtime.spawn_unboxed(async move {
            let _end = scopeguard::guard((), |()| service.context.end_request(channel.session()));
            let access = service.auditor.audited_access(channel.session(), &frame);
            // Boxed here, because spawning moves a future several times.
            let context = &service.context;
            let session = channel.session();
            let permit = Demand::of(&service.admission, session, &frame)
                .map_or_else(Permit::exempt, |demand| service.admission.budget.request(demand, began_ns));
            let (result, times) = if service.auditor.is_management(kind) {
                (Box::pin(service.auditor.dispatch_management(session, &frame)).await, NodeTimes::default())
            } else {
                let handler = Box::pin(service.dispatch(session, kind, &frame, &permit));
                let handler = pin!(context.unless_expired(&frame.header, &permit, handler));
                context.measure_waits(handler).await
            };
            service.auditor.audit_response(session, &frame, access, &result);
            // Rejections are small, and say nothing about what requests need.
            let permit = result.as_ref().ok().map(move |response| {
                permit.settle(response.len());
                permit
            });
            let response = context.response(session, &frame.header, result);
            let took_ns = context.runtime.now_ns().saturating_sub(began_ns);
            match timed_index(kind) {
                Some(index) => {
                    channel.send(&frame.header, with_times(response, times, took_ns));
                    context.counts.latencies[index].record(took_ns);
                }
                None => channel.send(&frame.header, response),
            }
            if let Some(permit) = permit
                && !channel.has_room(0)
            {
                channel.keep_until_sent(Box::new(permit));
            }
        });
    }

    /// Responds to a request whose body the transport has discarded for lack of memory.
    pub fn reject_discarded(&self, channel: &dyn Channel, header: &FrameHeader) {
        let kind = Kind::from_number(header.kind);
        let message = "too many large requests are arriving at this shard; retry shortly";
        let rejection = Rejection::new(Cause::TooManyRequests, message);
        self.context.counts.begin(kind);
        channel.send(header, self.context.response(channel.session(), header, Err(rejection)));
        self.context.counts.end();
    }

    /// Checks and counts a request that the transport handles itself, and returns the response.
    pub fn serve_with(
        &self,
        session: &Session,
        header: &FrameHeader,
        handle: impl FnOnce() -> Response,
    ) -> Bytes {
        let kind = Kind::from_number(header.kind);
        self.context.counts.begin(kind);
        let result = session
            .check(kind)
            .and_then(|()| require_role(&self.context, session, kind))
            .and_then(|()| handle());
        self.auditor.audit_response(session, &Frame { header: *header, body: Bytes::new() }, None, &result);
        self.context.counts.end();
        self.context.response(session, header, result)
    }

    /// Waits for a request's memory, authorizes it and runs its handler.
    async fn dispatch(
        self: &Rc<Self>,
        session: &Session,
        kind: Option<Kind>,
        frame: &Frame,
        permit: &Permit,
    ) -> Response {
        permit.until_granted(&self.context, &frame.header).await?;
        authorize(&self.context, session, kind, frame).await?;
        let Some(class) = kind.and_then(Kind::class) else { return Err(control::unknown_kind(frame)) };
        attributed_request(frame.header.kind, pin!(self.run_handler(session, class, frame, permit))).await
    }

    async fn run_handler(
        self: &Rc<Self>,
        session: &Session,
        class: Class,
        frame: &Frame,
        permit: &Permit,
    ) -> Response {
        match class {
            Class::Item(ItemKind::Get) => self.items.get(session, frame, permit).await,
            Class::Item(ItemKind::Put | ItemKind::Delete | ItemKind::Update) => {
                self.items.write(session, frame, permit).await
            }
            Class::Routing(RoutingKind::LookUps) => self.maps.look_ups(session, frame).await,
            // Boxed, or these futures would enlarge the task of every get and put.
            Class::Item(ItemKind::Range) => Box::pin(self.items.range(session, frame, permit)).await,
            Class::Item(kind) => Box::pin(self.items.execute(session, kind, frame, permit)).await,
            Class::Routing(RoutingKind::TakeChanges) => {
                Box::pin(changes::apply_changes(&self.admission, frame)).await
            }
            Class::Routing(RoutingKind::ToPartition) => {
                Box::pin(self.region_feed.routed_request(frame)).await
            }
            Class::Routing(RoutingKind::Detour) => Box::pin(self.detours.detour(session, frame)).await,
            Class::Routing(RoutingKind::Detoured) => Box::pin(self.detours.detoured(session, frame)).await,
            // It is unpacked on arrival, and cannot be part of another request.
            Class::Routing(RoutingKind::WriteBatch) => Err(control::unknown_kind(frame)),
            Class::Auxiliary(kind) => Box::pin(self.dispatch_auxiliary(session, kind, frame, permit)).await,
            Class::Stream(kind) => Box::pin(self.dispatch_stream(kind, frame)).await,
            Class::Command(_) => Box::pin(self.run_table_command(frame)).await,
            Class::Table(kind) => Box::pin(self.dispatch_table(kind, frame)).await,
            Class::Admin(kind) => Box::pin(self.dispatch_admin(kind, frame)).await,
            Class::Control(kind) => Box::pin(control::serve(self.control.get(), session, kind, frame)).await,
            Class::Cluster(kind) => Box::pin(self.dispatch_cluster(session, kind, frame)).await,
        }
    }

    async fn dispatch_auxiliary(
        &self,
        session: &Session,
        kind: AuxiliaryKind,
        frame: &Frame,
        permit: &Permit,
    ) -> Response {
        let context = &*self.context;
        match kind {
            AuxiliaryKind::PartitionStatistics => replicas::partition_statistics(context, frame),
            AuxiliaryKind::WeighCollection => local_indexes::weigh_collection(context, frame).await,
            AuxiliaryKind::CancelWrite => retries::cancel_write(context, frame).await,
            AuxiliaryKind::FindWrite => retries::find_write(context, frame).await,
            AuxiliaryKind::FindTransaction => retries::find_transaction(context, session, frame).await,
            AuxiliaryKind::Traced => self.items.traced(session, frame, permit).await,
            AuxiliaryKind::KeepTrace => trace::keep_trace(context, frame),
        }
    }

    async fn dispatch_stream(&self, kind: StreamKind, frame: &Frame) -> Response {
        let context = &*self.context;
        match kind {
            StreamKind::AskFeed => changes::feed_state(context, frame).await,
            StreamKind::ListStreamShards => changes::list_stream_shards(context, frame).await,
            StreamKind::SeekStream => changes::seek_stream(context, frame).await,
            StreamKind::ReadChanges => changes::read_changes(context, frame).await,
        }
    }

    async fn dispatch_cluster(
        self: &Rc<Self>,
        session: &Session,
        kind: ClusterKind,
        frame: &Frame,
    ) -> Response {
        let context = &*self.context;
        match kind {
            ClusterKind::Hello => self.hello(session, frame),
            ClusterKind::AskMembership => member::describe(context, frame).await,
            ClusterKind::Enroll => member::enroll(&self.control, frame).await,
            ClusterKind::LocateNode => locate_node(context, frame),
            ClusterKind::ComparePerformance => self.slowness.compare_performance(session, frame),
            ClusterKind::PartitionState => replicas::partition_state(context, frame).await,
            ClusterKind::AskRuns => replicas::run_count(context, frame).await,
            ClusterKind::AskPeerTrust => self.gateway.ask_peer_trust(frame).await,
            ClusterKind::CreatePartition => members::create_partition(&self.control, frame).await,
            ClusterKind::DropPartition => members::drop_partition(context, frame).await,
            ClusterKind::RegisterNode => members::register_node(&self.control, session, frame).await,
            ClusterKind::ReplaceMember => members::replace_member(&self.control, frame),
            ClusterKind::GrowGroup => members::grow_group(&self.control, frame),
            ClusterKind::PassLead => members::pass_lead(&self.control, frame),
            ClusterKind::SplitPartition => members::split_partition(context, frame).await,
            ClusterKind::TakeBack => members::take_back(&self.control, session, frame).await,
            ClusterKind::Rejoin => data_loss::rejoin(&self.control, session, frame).await,
            ClusterKind::HealthReport => batch::health_report(&self.control, session, frame, &mut None).await,
            ClusterKind::RelayedReport => Box::pin(self.heartbeats.relay(session, frame)).await,
            ClusterKind::RequestBatch => self.request_batch(session, frame).await,
            ClusterKind::ArchiveUpTo => archive::archive_up_to(context, frame).await,
            ClusterKind::BeginWithContent => archive::begin_with_content(context, frame),
            ClusterKind::SurveyArchive => archive::survey(context, session, frame).await,
            ClusterKind::FollowTimeline => archive::follow_timeline(context, frame).await,
            ClusterKind::DescribeRestorable => archive::describe_restorable(&self.control, frame).await,
            ClusterKind::CheckArchive => archive::check_archive(context, frame),
            ClusterKind::AskArchive => archive::archive_state(context, frame),
            ClusterKind::RenewSettings => settings::renew_settings(context, frame).await,
            ClusterKind::AskSettings => settings::known_settings(context, frame),
            ClusterKind::RenewDuties => settings::renew_features(context, frame).await,
            ClusterKind::ConfigureReplication => settings::configure_replication(context, frame).await,
            ClusterKind::AskClock => changes::clock(context, frame),
            ClusterKind::AskPartitionReport => self.region_feed.partition_report(frame).await,
            ClusterKind::TakeShares => self.quotas.take_shares(frame),
            ClusterKind::AskPanic => context.node.panics.last_panic(frame),
            ClusterKind::AskVersions => versions::versions(context, frame),
            ClusterKind::AskKeyProof => encryption::key_proof(context, frame).await,
            ClusterKind::AskEncryption => encryption::encryption_state(&self.control, frame).await,
            ClusterKind::AskHeat => replicas::heat(&self.admission, frame),
            ClusterKind::FindTrace => trace::find_trace(context, frame),
            ClusterKind::AskSlowest => trace::slowest(context, frame),
            ClusterKind::RecordSample => self.samples.record_sample(frame),
            ClusterKind::ReadSamples => self.samples.read_samples(frame),
            ClusterKind::OnBehalf => self.auditor.on_behalf(session, frame).await,
            ClusterKind::ForwardCall => Box::pin(self.forwarded_calls.forward_call(frame)).await,
            ClusterKind::DeliverCall => self.forwarded_calls.deliver_call(frame).await,
            ClusterKind::TakeCall => self.forwarded_calls.take_call(frame).await,
            ClusterKind::FinishCall => self.forwarded_calls.finish_call(frame),
            ClusterKind::AppendAudit => self.auditor.append_audit(session, frame).await,
            ClusterKind::CallRegion => self.gateway.begin_region_call(frame).await,
            ClusterKind::PollRegionCall => self.gateway.poll_region_call(frame).await,
            ClusterKind::PingRegion => self.gateway.ping_region(frame).await,
            ClusterKind::AskLed => self.maps.led_groups(frame),
            ClusterKind::CompareMaps => self.maps.compare_maps(frame).await,
            ClusterKind::AskMetadata => self.maps.metadata_state(frame),
            ClusterKind::ReadRevocations => secrets::read_revocations(context, session, frame),
            // The transport and the gateway take these.
            ClusterKind::Ping
            | ClusterKind::MergeRows
            | ClusterKind::DigestRange
            | ClusterKind::RewriteKey
            | ClusterKind::RegionRequest => Err(control::unknown_kind(frame)),
        }
    }

    fn hello(&self, session: &Session, frame: &Frame) -> Response {
        let own = self.context.identity.cluster;
        let version = session.negotiate(own, frame)?;
        crate::access::record_handshake(&self.context, session);
        let welcome = Welcome {
            cluster: own,
            version,
            place: self.context.identity.place,
            incarnation: self.context.node.incarnation,
            nodes: self.context.identity.nodes.all(),
            catalogue: self.context.catalogue(),
        };
        Ok(reply(&frame.header, &welcome))
    }

    /// Serves a request, unless it needs a task. The task of an expired item request decides whether to drop it.
    fn serve_inline(
        &self,
        channel: &Rc<dyn Channel>,
        kind: Option<Kind>,
        frame: &Frame,
        began_ns: u64,
        is_expired: bool,
    ) -> Option<Served> {
        if let Err(rejection) = channel.session().check(kind) {
            return Some(Served::Rejected(rejection));
        }
        let _attribution = Attribution::enter_request(frame.header.kind);
        match kind? {
            // The task rejects and audits it.
            kind if kind != Kind::Hello && removed_peer(&self.context, channel.session()).is_some() => None,
            kind @ (Kind::Get | Kind::Put | Kind::Delete | Kind::Update)
                if is_expired
                    || program_bytes(frame) > INLINE_PROGRAM_BYTES_MAX
                    || !is_allowed(&self.context, channel.session(), kind, frame) =>
            {
                None
            }
            _ if self.auditor.audited_access(channel.session(), frame).is_some() => None,
            Kind::Get => self.items.get_inline(&**channel, frame, began_ns),
            Kind::Put | Kind::Delete | Kind::Update => self.items.write_inline(channel, frame, began_ns),
            Kind::WriteBatch => {
                Some(write_batch::unpack(channel, frame).map_or_else(Served::Rejected, Served::Unpacked))
            }
            // The client then prefers other servers. Look-ups that it waits for are still answered.
            Kind::LookUps
                if self.slowness.sheds_lookups.get() && frame.header.timeout_us == LOOKUPS_BACKGROUND_US =>
            {
                Some(Served::Rejected(Rejection::new(Cause::Overloaded, "this metadata server is slow")))
            }
            Kind::LookUps => {
                let map_updater = self.maps.map_for(channel.session())?;
                lookups::look_up_inline(
                    &map_updater,
                    &**channel,
                    frame,
                    began_ns,
                    &self.context.counts.look_ups,
                )
                .then_some(Served::Done)
            }
            // Requests may follow in the same batch.
            Kind::Hello => {
                Some(self.hello(channel.session(), frame).map_or_else(Served::Rejected, |welcome| {
                    channel.send(&frame.header, welcome);
                    Served::Done
                }))
            }
            _ => None,
        }
    }
}

impl<D: Disk, R: Runtime> Dispatcher for Service<D, R> {
    fn start_request(self: Rc<Self>, channel: Rc<dyn Channel>, frame: Frame) {
        self.serve(&channel, &mut std::iter::once(frame));
    }

    fn run_request<'a>(self: Rc<Self>, session: &'a Session, frame: &'a Frame) -> ResponseFuture<'a> {
        Box::pin(async move {
            self.dispatch(session, Kind::from_number(frame.header.kind), frame, &Permit::exempt()).await
        })
    }

    fn run_region_request<'a>(self: Rc<Self>, origin: &'a Origin, frame: &'a Frame) -> ResponseFuture<'a> {
        Box::pin(async move { self.dispatch_from_region(origin, frame).await })
    }
}
