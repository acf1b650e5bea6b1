//! What the controllers need from their core, as object-safe traits.
//!
//! The control plane is off the request path, so it pays for dynamic dispatch and boxed futures. In return it is compiled
//! once, here, and not for each disk and runtime. The methods are those of the types behind the traits.

use crate::agent::reconfiguration::{Reconfigurator, ReconfigureError};
use crate::commands::{self, Command};
use crate::limits::LEADER_TIMEOUT;
use crate::members::MemberState;
use evenkeel_host::{Disk, Mutant, Runtime, Urgency};
use evenkeel_model::catalogue::{PartitionRow, sequence_key};
use evenkeel_model::{Generation, NodeId, PartitionId, Slot};
use evenkeel_partition::{
    Change, CreateError, Health, Page, Partition, RangeRequest, ReadError, Redirect, Shard, WriteError,
    WriteOptions,
};
use evenkeel_paxos::Member;
use evenkeel_wire::message::{AskFeed, FeedState, RenewDuties, RenewSettings, SplitPartition, SplitResponse};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;
pub(crate) type Fallible<'a, T, E = WriteError> = BoxFuture<'a, Result<T, E>>;

/// A key, and its new row unless it was deleted.
pub(crate) type AppliedWrite = (Rc<[u8]>, Option<Rc<[u8]>>);

/// The local replica of the catalogue.
pub(crate) trait CatalogueReplica {
    fn row(&self) -> &PartitionRow;
    fn tenure(&self) -> Option<u64>;
    fn redirect(&self) -> Redirect;
    fn applied(&self) -> Slot;
    fn watch_writes(&self, most: usize);
    fn take_writes(&self) -> Option<Vec<AppliedWrite>>;
    /// Succeeds if the applied state may be read consistently.
    fn confirm_lease(&self) -> Fallible<'_, (), ReadError>;
    fn until_leading(&self, leads: bool) -> BoxFuture<'_, bool>;
    fn get<'a>(&'a self, key: &'a [u8]) -> Fallible<'a, Option<Rc<[u8]>>, ReadError>;
    fn range<'a>(&'a self, request: RangeRequest<'a>) -> Fallible<'a, Page, ReadError>;
    fn write<'a>(&'a self, key: &'a [u8], change: Change<'a>, options: WriteOptions<'a>) -> Fallible<'a, ()>;
    fn write_pipelined<'a>(
        &'a self,
        changes: &'a [(Vec<u8>, Option<Vec<u8>>)],
        tenure: u64,
        on_proposed: Box<dyn FnOnce() + 'a>,
    ) -> Fallible<'a, ()>;
}

/// The local shard.
pub(crate) trait LocalShard {
    fn health(&self) -> &Rc<Health>;
    fn wall_ns(&self) -> u64;
    fn is_silent(&self, node: NodeId) -> bool;
    fn log_version(&self) -> u16;
    fn may_lack_replicas(&self) -> bool;
    fn member_state(&self, id: PartitionId, generation: Generation) -> BoxFuture<'_, Option<MemberState>>;
    fn feed_state<'a>(&'a self, request: &'a AskFeed) -> Fallible<'a, FeedState, ReadError>;
    fn create_member<'a>(
        &'a self,
        id: PartitionId,
        row: &'a [u8],
        new: Member,
    ) -> Fallible<'a, (), CreateError>;
    fn drop_partition(&self, id: PartitionId, generation: Generation) -> Fallible<'_, (), CreateError>;
    fn renew_settings<'a>(&'a self, command: &'a RenewSettings) -> Fallible<'a, ()>;
    fn renew_features<'a>(&'a self, command: &'a RenewDuties<'a>) -> Fallible<'a, ()>;
    fn split_partition<'a>(
        &'a self,
        command: &'a SplitPartition,
    ) -> Fallible<'a, SplitResponse, ReconfigureError>;
    fn reconfigure(&self, command: &Command) -> Result<(), ReconfigureError>;
}

trait Executor {
    #[track_caller]
    fn spawn(&self, task: BoxFuture<'static, ()>);
    fn set_task_name(&self, name: &'static str);
    fn is_slice_over(&self) -> bool;
    fn yield_to_requests(&self, urgency: Urgency) -> BoxFuture<'_, ()>;
    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()>;
    fn now_ns(&self) -> u64;
    fn wall_ns(&self) -> u64;
    fn random(&self) -> u64;
    fn mutant_enabled(&self, mutant: Mutant) -> bool;
}

impl<D: Disk, R: Runtime> CatalogueReplica for Partition<D, R> {
    fn row(&self) -> &PartitionRow {
        self.row()
    }

    fn tenure(&self) -> Option<u64> {
        self.tenure()
    }

    fn redirect(&self) -> Redirect {
        self.redirect()
    }

    fn applied(&self) -> Slot {
        self.applied()
    }

    fn watch_writes(&self, most: usize) {
        self.watch_writes(most);
    }

    fn take_writes(&self) -> Option<Vec<AppliedWrite>> {
        self.take_writes()
    }

    fn confirm_lease(&self) -> Fallible<'_, (), ReadError> {
        // Any consistent read waits for the lease.
        Box::pin(async {
            if self.serves() { self.confirm_lease().await } else { self.get(&sequence_key()).await.map(drop) }
        })
    }

    fn until_leading(&self, leads: bool) -> BoxFuture<'_, bool> {
        Box::pin(self.until_leading(leads))
    }

    fn get<'a>(&'a self, key: &'a [u8]) -> Fallible<'a, Option<Rc<[u8]>>, ReadError> {
        Box::pin(self.get(key))
    }

    fn range<'a>(&'a self, request: RangeRequest<'a>) -> Fallible<'a, Page, ReadError> {
        Box::pin(self.range(request))
    }

    fn write<'a>(&'a self, key: &'a [u8], change: Change<'a>, options: WriteOptions<'a>) -> Fallible<'a, ()> {
        Box::pin(async move { self.write(key, change, options).await.map(drop) })
    }

    fn write_pipelined<'a>(
        &'a self,
        changes: &'a [(Vec<u8>, Option<Vec<u8>>)],
        tenure: u64,
        on_proposed: Box<dyn FnOnce() + 'a>,
    ) -> Fallible<'a, ()> {
        Box::pin(self.write_pipelined(changes, tenure, on_proposed))
    }
}

pub(crate) struct Local<D: Disk, R: Runtime> {
    pub shard: Rc<Shard<D, R>>,
    pub reconfigurator: Rc<Reconfigurator<D, R>>,
}

impl<D: Disk, R: Runtime> LocalShard for Local<D, R> {
    fn health(&self) -> &Rc<Health> {
        self.shard.health()
    }

    fn wall_ns(&self) -> u64 {
        self.shard.wall_ns()
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.shard.is_silent(node)
    }

    fn log_version(&self) -> u16 {
        self.shard.log_version()
    }

    fn may_lack_replicas(&self) -> bool {
        self.shard.may_lack_replicas()
    }

    fn member_state(&self, id: PartitionId, generation: Generation) -> BoxFuture<'_, Option<MemberState>> {
        Box::pin(commands::member_state(&self.shard, id, generation))
    }

    fn feed_state<'a>(&'a self, request: &'a AskFeed) -> Fallible<'a, FeedState, ReadError> {
        Box::pin(commands::feed_state(&self.shard, request))
    }

    fn create_member<'a>(
        &'a self,
        id: PartitionId,
        row: &'a [u8],
        new: Member,
    ) -> Fallible<'a, (), CreateError> {
        Box::pin(commands::create_member(&self.shard, id, row, new))
    }

    fn drop_partition(&self, id: PartitionId, generation: Generation) -> Fallible<'_, (), CreateError> {
        Box::pin(self.shard.drop_partition(id, generation, None))
    }

    fn renew_settings<'a>(&'a self, command: &'a RenewSettings) -> Fallible<'a, ()> {
        Box::pin(commands::renew_settings(&self.shard, command, LEADER_TIMEOUT))
    }

    fn renew_features<'a>(&'a self, command: &'a RenewDuties<'a>) -> Fallible<'a, ()> {
        Box::pin(commands::renew_features(&self.shard, command, LEADER_TIMEOUT))
    }

    fn split_partition<'a>(
        &'a self,
        command: &'a SplitPartition,
    ) -> Fallible<'a, SplitResponse, ReconfigureError> {
        Box::pin(commands::split_partition(&self.shard, command, LEADER_TIMEOUT))
    }

    fn reconfigure(&self, command: &Command) -> Result<(), ReconfigureError> {
        match command {
            Command::Replace(command) => self.reconfigurator.replace(command),
            Command::Grow(command) => self.reconfigurator.grow(command),
            Command::Lead(command) => self.reconfigurator.pass_lead(command),
        }
    }
}

struct Erased<R>(R);

impl<R: Runtime> Executor for Erased<R> {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.0.spawn(task);
    }

    fn set_task_name(&self, name: &'static str) {
        self.0.set_task_name(name);
    }

    fn is_slice_over(&self) -> bool {
        self.0.is_slice_over()
    }

    fn yield_to_requests(&self, urgency: Urgency) -> BoxFuture<'_, ()> {
        Box::pin(self.0.yield_to_requests(urgency))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(self.0.sleep(duration))
    }

    fn now_ns(&self) -> u64 {
        self.0.now_ns()
    }

    fn wall_ns(&self) -> u64 {
        self.0.wall_ns()
    }

    fn random(&self) -> u64 {
        self.0.random()
    }

    fn mutant_enabled(&self, mutant: Mutant) -> bool {
        self.0.mutant_enabled(mutant)
    }
}

/// Any [`Runtime`].
#[derive(Clone)]
pub(crate) struct DynRuntime(Rc<dyn Executor>);

impl DynRuntime {
    pub fn new(runtime: impl Runtime) -> DynRuntime {
        DynRuntime(Rc::new(Erased(runtime)))
    }
}

impl Runtime for DynRuntime {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.0.spawn(Box::pin(task));
    }

    fn set_task_name(&self, name: &'static str) {
        self.0.set_task_name(name);
    }

    fn is_slice_over(&self) -> bool {
        self.0.is_slice_over()
    }

    fn yield_to_requests(&self, urgency: Urgency) -> impl Future<Output = ()> {
        self.0.yield_to_requests(urgency)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        self.0.sleep(duration)
    }

    fn now_ns(&self) -> u64 {
        self.0.now_ns()
    }

    fn wall_ns(&self) -> u64 {
        self.0.wall_ns()
    }

    fn random(&self) -> u64 {
        self.0.random()
    }

    fn mutant_enabled(&self, mutant: Mutant) -> bool {
        self.0.mutant_enabled(mutant)
    }
}
