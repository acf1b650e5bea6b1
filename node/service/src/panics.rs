//! What a node's shards know of its panics: the last one, and the work that they reject because of earlier ones.

use crate::context::ShardContext;
use crate::response::{Rejection, Response, reply};
use evenkeel_host::{Disk, Runtime, containment};
use evenkeel_model::{PartitionId, TableId};
use evenkeel_partition::{Job, Partition, Retry};
use evenkeel_storage::{Activity, Attribution, Work};
use evenkeel_wire::message::{AskPanic, LastPanic, PanicReport};
use evenkeel_wire::{Cause, Frame, Kind, decode};
use std::cell::RefCell;
use std::fmt;
use std::sync::{Mutex, PoisonError};

/// An operation that has crashed the node repeatedly on one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantinedOperation {
    pub table: TableId,
    pub kind: Kind,
    /// The partition and location of the last panic.
    pub partition: PartitionId,
    pub location: String,
}

/// A kind of work that a panic is attributed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkKind {
    Request(Kind),
    Replica(Activity),
}

impl fmt::Display for WorkKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WorkKind::Request(kind) => write!(f, "{kind:?}"),
            WorkKind::Replica(activity) => f.write_str(activity.name()),
        }
    }
}

/// A kind of work that has crashed the node at one location for two tables, and is held back for all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldWork {
    pub work: WorkKind,
    /// The partition and location of the last panic.
    pub partition: PartitionId,
    pub location: String,
}

impl fmt::Display for HeldWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HeldWork { work, partition, location } = self;
        write!(
            f,
            "work of the kind `{work}` is held back for all tables, because it panicked at {location} for two; install a \
             fix, run `evenkeel partition release {partition}` on the node and restart it"
        )
    }
}

#[derive(Debug, Default)]
pub struct NodePanics {
    last: Mutex<Option<PanicReport>>,
    /// Fixed while the node runs, because such a panic ends it.
    operations: Vec<QuarantinedOperation>,
    held: Vec<HeldWork>,
    /// For tests: the panics that requests cause.
    planted: Vec<PlantedPanic>,
}

/// For tests: makes the requests of one kind to one table panic.
#[derive(Clone, Debug)]
pub struct PlantedPanic {
    pub table: String,
    pub kind: Kind,
    /// Otherwise only their steps of pure evaluation panic.
    pub is_fatal: bool,
}

impl PlantedPanic {
    /// Panics now, or in the contained steps of the current request.
    fn trigger(&self) {
        thread_local! {
            /// One per kind and partition, because the parts of a scan or search run concurrently.
            static VICTIMS: RefCell<Vec<Work>> = const { RefCell::new(Vec::new()) };
        }
        assert!(!self.is_fatal, "planted request panic");
        VICTIMS.with_borrow_mut(|victims| {
            let new = Attribution::current().filter(|work| !victims.contains(work));
            victims.extend(new);
        });
        containment::plant(|| {
            let current = Attribution::current();
            let is_victim =
                VICTIMS.with_borrow(|victims| current.is_some_and(|work| victims.contains(&work)));
            assert!(!is_victim, "planted evaluation panic");
        });
    }
}

impl QuarantinedOperation {
    fn message(&self) -> String {
        let QuarantinedOperation { kind, partition, location, .. } = self;
        format!(
            "{kind:?} requests to this table are rejected, because they panicked twice at {location}; install a fix, run \
             `evenkeel partition release {partition}` on the node and restart it"
        )
    }
}

impl NodePanics {
    pub fn new(
        last: Option<PanicReport>,
        operations: Vec<QuarantinedOperation>,
        held: Vec<HeldWork>,
        planted: Vec<PlantedPanic>,
    ) -> Self {
        NodePanics { last: Mutex::new(last), operations, held, planted }
    }

    pub fn held_work(&self) -> &[HeldWork] {
        &self.held
    }

    pub fn set_last(&self, panic: PanicReport) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(panic);
    }

    pub(crate) fn last_panic(&self, frame: &Frame) -> Response {
        decode::<AskPanic>(frame)?;
        let panic = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok(reply(&frame.header, &LastPanic { panic }))
    }
}

impl<D: Disk, R: Runtime> ShardContext<D, R> {
    /// Attributes the current request to a replica's table.
    ///
    /// # Errors
    /// Its operation is quarantined on that table, or on all.
    #[inline]
    pub(crate) fn begin_operation(&self, replica: &Partition<D, R>) -> Result<(), Rejection> {
        let NodePanics { operations, held, planted, .. } = &*self.node.panics;
        match Attribution::set_target(replica.row().table, replica.row().id) {
            Some(kind) if !operations.is_empty() || !held.is_empty() || !planted.is_empty() => {
                self.check_operation(replica, kind)
            }
            _ => Ok(()),
        }
    }

    #[cold]
    fn check_operation(&self, replica: &Partition<D, R>, kind: u16) -> Result<(), Rejection> {
        let panics = &self.node.panics;
        let table = replica.row().table;
        if let Some(operation) =
            panics.operations.iter().find(|one| (one.table, one.kind as u16) == (table, kind))
        {
            return Err(Rejection::new(Cause::OperationQuarantined, operation.message()));
        }
        let is_held = |held: &&HeldWork| matches!(held.work, WorkKind::Request(held) if held as u16 == kind);
        if replica.row().id != PartitionId::CATALOGUE
            && let Some(held) = panics.held.iter().find(is_held)
        {
            return Err(Rejection::new(Cause::OperationQuarantined, held.to_string()));
        }
        let is_planted = |one: &&PlantedPanic| {
            one.kind as u16 == kind && self.table_name(table).as_deref() == Some(&one.table)
        };
        panics.planted.iter().find(is_planted).inspect(|planted| planted.trigger());
        Ok(())
    }

    /// Reports the work that is held back, until the result is dropped. Call it on one shard.
    pub fn report_held_work(&self) -> Vec<Retry> {
        let report = |held: &HeldWork| {
            let is_settings = held.work == WorkKind::Replica(Activity::Settings);
            let job = if is_settings { Job::HeldSettings } else { Job::HeldWork };
            // Each has a record of its own, because several may name one partition.
            let record = self.shard.health().retry(job, held.partition);
            record.failed(held);
            record
        };
        self.node.panics.held.iter().map(report).collect()
    }

    /// Reports the quarantined operations of tables that still exist. Call it every second, on one shard.
    pub fn report_quarantined_operations(&self) {
        for operation in &self.node.panics.operations {
            if let Some(name) = self.table_name(operation.table) {
                let failure = Err::<(), _>(format!("table {name}: {}", operation.message()));
                self.shard.health().record(Job::QuarantinedOperation, operation.partition, &failure);
            }
        }
    }
}
