//! Dispatch: the entry point for requests, and a module of handlers per subject.
//!
//! Most item requests and look-ups need no task (`inline.rs`). Their responses leave in the same turn, and writes that
//! arrive together share a WAL frame. Every other request runs as a task.

mod admission;
mod archive;
mod batch;
mod changes;
mod comparison;
mod control;
mod data_loss;
mod encryption;
mod features;
mod global_tables;
mod heat;
mod inline;
mod items;
mod local_indexes;
mod members;
mod metadata;
mod ownership;
mod policies;
mod quotas;
mod ranges;
mod redirects;
mod region_feed;
mod replication_config;
mod secrets;
mod settings;
mod trace;
mod transactions;
mod versions;

pub(crate) use control::only_from;
pub use data_loss::{damage_message, quarantine_message};
pub use encryption::{KeyFuture, KeyManager};
pub(crate) use inline::WriteRecord;

use crate::requests::{TIMED, timed_index};
use crate::response::{Rejection, reply};
use crate::service::Service;
use crate::session::{Channel, Session, detach};
use bytes::Bytes;
use evenkeel_control::DropGuard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::Welcome;
use evenkeel_wire::{Frame, FrameHeader, Kind, RefusalCode};
use inline::Served;
use std::cell::LazyCell;
use std::rc::Rc;

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Starts a batch of requests in order, without waiting. Each responds once, during this call or later.
    pub fn serve(self: &Rc<Self>, channel: &Rc<dyn Channel>, batch: &mut dyn Iterator<Item = Frame>) {
        let (session, began_ns) = (channel.session(), self.runtime.now_ns());
        let mut done = [0u32; TIMED.len()];
        for frame in batch {
            let kind = Kind::from_number(frame.header.kind);
            self.counts.begin(kind);
            session.begin();
            match self.serve_inline(channel, kind, &frame, began_ns) {
                Some(Served::Done) => {}
                Some(Served::Rejected(rejection)) => {
                    channel.send(&frame.header, self.response(kind, &frame.header, Err(rejection)));
                }
                Some(Served::Proposed) => continue,
                None => {
                    self.spawn_request(Rc::clone(channel), detach(frame), began_ns);
                    continue;
                }
            }
            self.end_request(session);
            timed_index(kind).into_iter().for_each(|index| done[index] += 1);
        }
        // No response leaves before the batch ends, so one clock reading serves all.
        let latency_ns = LazyCell::new(|| self.runtime.now_ns().saturating_sub(began_ns));
        for (histogram, count) in self.counts.latencies.iter().zip(done) {
            (0..count).for_each(|_| histogram.record(*latency_ns));
        }
    }

    fn spawn_request(self: &Rc<Self>, channel: Rc<dyn Channel>, frame: Frame, began_ns: u64) {
        let (service, kind) = (Rc::clone(self), Kind::from_number(frame.header.kind));
        self.runtime.spawn_unboxed(async move {
            let _end = DropGuard(|| service.end_request(channel.session()));
            let access = service.audited_access(channel.session(), &frame);
            // Boxed here, because spawning moves a future several times.
            let result = match service.is_management(kind) {
                true => Box::pin(service.dispatch_management(channel.session(), &frame)).await,
                false => Box::pin(service.dispatch(channel.session(), kind, &frame)).await,
            };
            service.audit_response(channel.session(), &frame, access, &result);
            channel.send(&frame.header, service.response(kind, &frame.header, result));
            service.counts.record_latency(kind, service.runtime.now_ns().saturating_sub(began_ns));
        });
    }

    fn end_request(&self, session: &Session) {
        session.end();
        self.counts.end();
    }

    /// Checks and counts a request that the transport handles itself, and returns the response.
    pub fn serve_with(
        &self,
        session: &Session,
        header: &FrameHeader,
        handle: impl FnOnce() -> Result<Bytes, Rejection>,
    ) -> Bytes {
        let kind = Kind::from_number(header.kind);
        self.counts.begin(kind);
        let result =
            session.check(kind).and_then(|()| self.require_role(session, kind)).and_then(|()| handle());
        self.audit_response(session, &Frame { header: *header, body: Bytes::new() }, None, &result);
        self.counts.end();
        self.response(kind, header, result)
    }

    fn response(&self, kind: Option<Kind>, header: &FrameHeader, result: Result<Bytes, Rejection>) -> Bytes {
        result.unwrap_or_else(|rejection| {
            self.counts.refused(kind);
            rejection.reply(header)
        })
    }

    /// Authorizes a request and runs its handler.
    pub(crate) async fn dispatch(
        self: &Rc<Self>,
        session: &Session,
        kind: Option<Kind>,
        frame: &Frame,
    ) -> Result<Bytes, Rejection> {
        self.authorize(session, kind, frame).await?;
        match kind {
            Some(Kind::Get) => self.get(session, frame).await,
            Some(Kind::Put | Kind::Delete | Kind::Update) => self.write(session, frame).await,
            Some(Kind::LookUps) => self.look_ups(session, frame).await,
            Some(Kind::Watch) => self.watch(frame).await,
            // Boxed, or these futures would enlarge the task of every get and put.
            Some(Kind::Range) => Box::pin(self.range(session, frame)).await,
            Some(Kind::TakeChanges) => Box::pin(self.take_changes(session, frame)).await,
            Some(Kind::ToPartition) => Box::pin(self.routed_request(session, frame)).await,
            Some(Kind::Detour) => Box::pin(self.detour(session, frame)).await,
            Some(Kind::Detoured) => Box::pin(self.detoured(session, frame)).await,
            _ => Box::pin(self.dispatch_rare(session, kind, frame)).await,
        }
    }

    /// Runs the handler of an infrequent request.
    async fn dispatch_rare(
        self: &Rc<Self>,
        session: &Session,
        kind: Option<Kind>,
        frame: &Frame,
    ) -> Result<Bytes, Rejection> {
        match kind {
            Some(Kind::Hello) => self.hello(session, frame),
            Some(Kind::AskMembership) => crate::enrollment::member::describe(self, frame).await,
            Some(Kind::Enroll) => crate::enrollment::member::enroll(self, frame).await,
            Some(Kind::FormCluster) => {
                Err(Rejection::new(RefusalCode::Invalid, "the cluster already exists"))
            }
            Some(Kind::LocateNode) => self.locate_node(frame),
            Some(Kind::ComparePerformance) => self.compare_performance(session, frame),
            Some(Kind::PartitionStatistics) => self.partition_statistics(frame),
            Some(Kind::PartitionState) => self.partition_state(frame),
            Some(Kind::ComparePartition) => self.compare_partition(frame),
            Some(Kind::CreateTable) => self.create_table(frame).await,
            Some(Kind::UpdateTable) => self.update_table(frame).await,
            Some(Kind::CreateTableWith) => self.create_table_with(frame).await,
            Some(Kind::UpdateTableWith) => self.update_table_with(frame).await,
            Some(Kind::CreateFullTable) => self.create_full_table(frame).await,
            Some(Kind::CreateTableWithPolicy) => self.create_table_with_policy(frame).await,
            Some(Kind::WithIndexSettings) => self.with_index_settings(frame).await,
            Some(Kind::UpdateFullTable) => self.update_full_table(frame).await,
            Some(Kind::MakeLedger) => self.make_ledger(frame).await,
            Some(Kind::ChangeReplicas) => self.change_replicas(frame).await,
            Some(Kind::AskPeerTrust) => self.ask_peer_trust(frame).await,
            Some(Kind::AskCatchUp) => self.catch_up(frame).await,
            Some(Kind::ExpelReplica) => self.expel_replica(frame).await,
            Some(Kind::ReplicaCall) => self.replica_call(frame).await,
            Some(Kind::ChangeUser) => self.change_user(frame).await,
            Some(Kind::SetUser) => self.set_user(frame).await,
            Some(Kind::ChangeSecurity) => self.change_security(frame).await,
            Some(Kind::DeleteTable) => self.delete_table(frame).await,
            Some(Kind::CreatePartition) => self.create_partition(frame).await,
            Some(Kind::DropPartition) => self.drop_partition(frame).await,
            Some(Kind::RegisterNode) => self.register_node(session, frame).await,
            Some(Kind::ReplaceMember) => self.replace_member(frame),
            Some(Kind::GrowGroup) => self.grow_group(frame),
            Some(Kind::PassLead) => self.pass_lead(frame),
            Some(Kind::SplitPartition) => self.split_partition(frame).await,
            Some(Kind::TakeBack) => self.take_back(session, frame),
            Some(Kind::Rejoin) => self.rejoin(session, frame).await,
            Some(Kind::AcceptLoss) => self.accept_loss(frame).await,
            Some(Kind::ShardReport) => self.shard_report(session, frame).await,
            Some(Kind::HealthReport) => self.health_report(session, frame, &mut None).await,
            Some(Kind::RequestBatch) => self.request_batch(session, frame).await,
            Some(Kind::DescribeHealth) => self.describe_health(frame).await,
            Some(Kind::ShardWishes) => self.shard_split_requests(session, frame),
            Some(Kind::ChangeNode) => self.change_node(frame).await,
            Some(Kind::DescribeCluster) => self.describe_cluster(frame).await,
            Some(Kind::ArchiveUpTo) => self.archive_up_to(frame).await,
            Some(Kind::BeginWithContent) => self.begin_with_content(frame),
            Some(Kind::AskArchive) => self.archive_state(frame),
            Some(Kind::ChangeRecovery) => self.change_recovery(frame).await,
            Some(Kind::CutTable) => self.cut_table(frame).await,
            Some(Kind::RestoreTable) => self.restore_table(frame).await,
            Some(Kind::AskRestore) => self.restoring(frame).await,
            Some(Kind::CompareReference) => self.compare_reference(frame),
            Some(Kind::RenewSettings) => self.renew_settings(frame).await,
            Some(Kind::AskSettings) => self.known_settings(frame),
            Some(Kind::RenewDuties) => self.renew_features(frame).await,
            Some(Kind::ConfigureReplication) => self.configure_replication(frame).await,
            Some(Kind::AskClock) => self.clock(frame),
            Some(Kind::AskFeed) => self.feed_state(frame),
            Some(Kind::ListStreamShards) => self.list_stream_shards(frame).await,
            Some(Kind::SeekStream) => self.seek_stream(frame).await,
            Some(Kind::AskPartitionReport) => self.partition_report(frame).await,
            Some(Kind::VerifyReplicas) => self.route_verification(frame).await,
            Some(Kind::ReadChanges) => self.read_changes(frame).await,
            Some(Kind::RangeOfIndex) => self.range_of_index(session, frame).await,
            Some(Kind::WeighCollection) => self.weigh_collection(frame).await,
            Some(Kind::Prepare) => self.prepare(session, frame).await,
            Some(Kind::Finish) => self.finish(session, frame).await,
            Some(Kind::GetTogether) => self.get_together(session, frame).await,
            Some(Kind::TakeShares) => self.take_shares(frame),
            Some(Kind::AskVersions) => self.versions(frame),
            Some(Kind::AdoptFormats) => self.adopt_formats(frame).await,
            Some(Kind::AskKeyProof) => self.key_proof(frame).await,
            Some(Kind::AskEncryption) => self.encryption_state(frame).await,
            Some(Kind::ChangeKeys) => self.change_keys(frame).await,
            Some(Kind::AskHeat) => self.heat(frame),
            Some(Kind::Traced) => self.traced(session, frame).await,
            Some(Kind::KeepTrace) => self.keep_trace(frame),
            Some(Kind::FindTrace) => self.find_trace(frame),
            Some(Kind::AskSlowest) => self.slowest(frame),
            Some(Kind::RecordSample) => self.record_sample(frame),
            Some(Kind::ReadSamples) => self.read_samples(frame),
            Some(Kind::OnBehalf) => self.on_behalf(session, frame).await,
            Some(Kind::ForwardCall) => Box::pin(self.forward_call(frame)).await,
            Some(Kind::DeliverCall) => self.deliver_call(frame).await,
            Some(Kind::TakeCall) => self.take_call(frame).await,
            Some(Kind::FinishCall) => self.finish_call(frame),
            Some(Kind::AppendAudit) => self.append_audit(session, frame).await,
            Some(Kind::ReadAudit) => self.read_audit(frame).await,
            Some(Kind::CallRegion) => self.begin_region_call(frame).await,
            Some(Kind::PollRegionCall) => self.poll_region_call(frame).await,
            Some(Kind::PingRegion) => self.ping_region(frame).await,
            Some(Kind::AskLed) => self.led_groups(frame),
            Some(Kind::CompareMaps) => self.compare_maps(frame).await,
            Some(Kind::AskMetadata) => self.metadata_state(frame),
            Some(Kind::ReadRevocations) => self.read_revocations(session, frame),
            Some(Kind::ListCredentials) => self.list_credentials(frame),
            Some(Kind::ResealSecret) => self.reseal_secret(frame).await,
            _ => {
                let message = format!("unknown request kind {:#06x}", frame.header.kind);
                Err(Rejection::new(RefusalCode::Unsupported, message))
            }
        }
    }

    fn hello(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let own = self.identity.cluster;
        let version = session.negotiate(own, frame)?;
        self.admit_router(session)?;
        let welcome = Welcome {
            cluster: own,
            version,
            place: self.identity.place,
            incarnation: self.node.incarnation,
            nodes: self.identity.nodes.all(),
            catalogue: self.catalogue(),
        };
        Ok(reply(&frame.header, &welcome))
    }
}
