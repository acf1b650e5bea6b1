//! Connects the data plane of global tables to the gateways: calls to other regions, and the routing of their
//! requests to local partitions. A sender knows nothing of the receiver's partitions.

use super::workers::{WorkerClient, decode_reply, lacks_space};
use crate::context::ShardContext;
use crate::gateway::{Gateway, Origin};
use crate::limits::PEER_CALL_TIMEOUT;
use crate::response::{Rejection, Response, reply};
use crate::settings::LiveSettings;
use bytes::Bytes;
use evenkeel_changes::routes::Routes;
use evenkeel_changes::{Owner, TableRef, WorkerReply};
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_model::cold::IndirectSort;
use evenkeel_regions::{CallError, Environment, Reply, Settings};
use evenkeel_wire::message::{
    DigestRange, Done, MergeRows, PartitionLocation, RangeDigest, RegionError, ReplicatedRow, RewriteKey,
    RowsMerged, ToPartition, TrafficClass, VerifyProgress, VerifyReplicas,
};
use evenkeel_wire::{Cause, Frame, Kind, Refusal, RefusalCode, decode, encode};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// Maximum attempts to find a key's leader before the sender has to retry.
const ATTEMPTS_MAX: usize = 4;
/// Maximum partitions that merge parts of one batch concurrently.
const FAN_OUT_MAX: usize = 64;

/// One core's client for other regions, valid while its service runs.
pub(crate) struct RegionClient<D: Disk, R: Runtime>(pub Weak<Gateway<D, R>>, pub Arc<LiveSettings>);

impl<D: Disk, R: Runtime> Environment for RegionClient<D, R> {
    fn call<'a>(&'a self, region: &'a str, table: &'a str, timeout: Duration, request: Bytes) -> Reply<'a> {
        Box::pin(async move {
            let gateway =
                self.0.upgrade().ok_or_else(|| CallError::Failed("the node is stopping".to_owned()))?;
            let response = match gateway
                .call_region_encoded(region, table, TrafficClass::Bulk, timeout, request)
                .await
            {
                Ok(response) => response,
                Err(RegionError::Busy(message)) => return Err(CallError::Busy(message)),
                Err(error) => return Err(CallError::Failed(error.to_string())),
            };
            let Some((cause, message)) = refusal(&response) else { return Ok(response) };
            let message = format!("region {region}: {message}");
            if lacks_space(&response) {
                return Err(CallError::Full(message));
            }
            Err(if is_transient(cause) { CallError::Busy(message) } else { CallError::Failed(message) })
        })
    }

    fn settings(&self) -> Settings {
        self.1.regions()
    }

    fn sender_bytes(&self) -> usize {
        self.1.region_buffers().sender_bytes
    }
}

fn refusal(response: &Frame) -> Option<(Cause, String)> {
    let refusal = Refusal::read(response).ok()?;
    Some((refusal.cause().unwrap_or(Cause::Failed), refusal.message))
}

fn is_transient(cause: Cause) -> bool {
    cause.code().is_retryable() || cause.code() == RefusalCode::Conflict
}

fn no_leader(table: &str) -> Rejection {
    Rejection::new(Cause::Overloaded, format!("a partition of table {table} has no reachable leader"))
}

/// Routes the requests of other regions.
pub(crate) struct RegionRouter<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    routes: Routes<WorkerClient<D, R>>,
}

impl<D: Disk, R: Runtime> RegionRouter<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>) -> Self {
        Self { routes: Routes::new(Rc::new(WorkerClient(Rc::downgrade(&context)))), context }
    }

    /// Divides another region's rows among the partitions that own them.
    pub(crate) async fn route_rows(&self, origin: &Origin, frame: &Frame) -> Response {
        let request = decode::<MergeRows>(frame)?;
        let link = (&request.link).into();
        let is_resync = request.is_resync;
        let mut rows: Vec<ReplicatedRow<'_>> = request.rows.iter().map(ReplicatedRow::from).collect();
        rows.sort_indirect_by_key(|row| row.key);
        let mut pending = vec![rows.as_slice()];
        let mut floor = Timestamp::default();
        for _ in 0..ATTEMPTS_MAX {
            let mut groups = Vec::new();
            for mut rest in pending.drain(..) {
                while let Some(first) = rest.first() {
                    let owner = self.locate(&origin.table, first.key).await?;
                    let owned = rest
                        .partition_point(|row| owner.upper.as_deref().is_none_or(|upper| row.key < upper));
                    let (group, others) = rest.split_at(owned.max(1));
                    groups.push((owner, group));
                    rest = others;
                }
            }
            let merges = groups.iter().map(|(owner, rows)| async move {
                let request = encode(&MergeRows { link, is_resync, rows: rows.to_vec() }, 0, 0);
                self.call_partition(&origin.region, &origin.table, owner, rows[0].key, &request).await
            });
            for (response, (_, rows)) in at_most(FAN_OUT_MAX, merges).await.into_iter().zip(&groups) {
                match response? {
                    Some(response) => {
                        let merged = decode::<RowsMerged>(&response)?;
                        // Any partition's floor is a horizon of the whole table.
                        floor = floor.max((&merged.floor).into());
                    }
                    None => pending.push(rows),
                }
            }
            if pending.is_empty() {
                return Ok(RowsMerged { floor }.reply(&frame.header));
            }
        }
        Err(no_leader(&origin.table))
    }

    pub(crate) async fn route_digest(&self, origin: &Origin, frame: &Frame) -> Response {
        let request = DigestRange::from(decode::<DigestRange>(frame)?);
        let response =
            self.call_owner(&origin.region, &origin.table, &request.lower, &encode(&request, 0, 0)).await?;
        Ok(reply(&frame.header, &RangeDigest::from(decode::<RangeDigest>(&response)?)))
    }

    pub(crate) async fn route_rewrite(&self, origin: &Origin, frame: &Frame) -> Response {
        let request = RewriteKey::from(decode::<RewriteKey>(frame)?);
        self.call_owner(&origin.region, &origin.table, &request.key, &encode(&request, 0, 0)).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(crate) async fn route_verification(&self, frame: &Frame) -> Response {
        let request = VerifyReplicas::from(decode::<VerifyReplicas>(frame)?);
        let response = self.call_owner("", &request.table, &request.from, &encode(&request, 0, 0)).await?;
        Ok(reply(&frame.header, &VerifyProgress::from(decode::<VerifyProgress>(&response)?)))
    }

    async fn call_owner(
        &self,
        region: &str,
        table: &str,
        key: &[u8],
        request: &[u8],
    ) -> Result<Frame, Rejection> {
        for _ in 0..ATTEMPTS_MAX {
            let owner = self.locate(table, key).await?;
            if let Some(response) = self.call_partition(region, table, &owner, key, request).await? {
                return Ok(response);
            }
        }
        Err(no_leader(table))
    }

    async fn locate(&self, table: &str, key: &[u8]) -> Result<Rc<PartitionLocation>, Rejection> {
        match self.routes.owner(TableRef { name: table, id: None }, key).await {
            Owner::At(owner) => Ok(owner),
            Owner::NoTable => {
                Err(Rejection::new(Cause::TableNotFound, format!("table {table} does not exist")))
            }
            Owner::Unknown => Err(no_leader(table)),
        }
    }

    /// Sends a request once. Returns `None` if the route was outdated, and corrects the cache.
    async fn call_partition(
        &self,
        region: &str,
        table: &str,
        owner: &PartitionLocation,
        key: &[u8],
        request: &[u8],
    ) -> Result<Option<Frame>, Rejection> {
        let partition = owner.word.partition;
        let generation = owner.word.generation;
        let message = ToPartition { partition, generation, key, region: region.to_owned(), request };
        let observe =
            |reply: WorkerReply| self.routes.observe(TableRef { name: table, id: None }, owner, &reply);
        let call = async {
            match *owner.copies.first()? {
                // In a task of its own, so that a timeout does not cancel a merge.
                leader if leader == self.context.identity.place => {
                    self.context.serve_sibling(encode(&message, 0, 0)).await
                }
                leader => self.context.transport.ask(leader, &message).await.ok(),
            }
        };
        let Some(response) = self.context.runtime.within(PEER_CALL_TIMEOUT, call).await.flatten() else {
            observe(WorkerReply::Silent);
            // Not transient: prompt retries would hold the sender's memory for several timeouts.
            let message = format!("the leader of partition {partition} of table {table} does not respond");
            return Err(Rejection::new(Cause::OutcomeUnknown, message));
        };
        let refusal = refusal(&response);
        let code = refusal.as_ref().map(|(cause, _)| cause.code());
        let is_redirect =
            matches!(Kind::from_number(response.header.kind), Some(Kind::Redirect | Kind::LookupResponse));
        match refusal {
            _ if is_redirect || code == Some(RefusalCode::WrongPartition) => {
                observe(decode_reply(&response, &self.context.identity.nodes).unwrap_or(WorkerReply::Silent));
                Ok(None)
            }
            Some((cause, message)) => {
                if !is_transient(cause) {
                    // The route may be that of an earlier table of this name.
                    self.routes.forget_table(table);
                }
                Err(Rejection::new(cause, message))
            }
            None => Ok(Some(response)),
        }
    }
}
