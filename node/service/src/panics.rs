//! What a node's shards know of its panics: the last one, and the operations that they reject because of earlier ones.

use crate::context::ShardContext;
use crate::response::{Rejection, Response, reply};
use evenkeel_host::{Disk, Runtime, containment};
use evenkeel_model::{PartitionId, TableId};
use evenkeel_partition::{Job, Partition};
use evenkeel_storage::{Attribution, Work};
use evenkeel_wire::message::{AskPanic, LastPanic, PanicReport};
use evenkeel_wire::{Cause, Frame, Kind, decode};
use std::cell::RefCell;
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

#[derive(Debug, Default)]
pub struct NodePanics {
    last: Mutex<Option<PanicReport>>,
    /// Fixed while the node runs, because such a panic ends it.
    operations: Vec<QuarantinedOperation>,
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
        planted: Vec<PlantedPanic>,
    ) -> Self {
        NodePanics { last: Mutex::new(last), operations, planted }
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
    /// Its operation is quarantined on that table.
    #[inline]
    pub(crate) fn begin_operation(&self, replica: &Partition<D, R>) -> Result<(), Rejection> {
        let NodePanics { operations, planted, .. } = &*self.node.panics;
        match Attribution::set_target(replica.row().table, replica.row().id) {
            Some(kind) if !operations.is_empty() || !planted.is_empty() => {
                self.check_operation(replica, kind)
            }
            _ => Ok(()),
        }
    }

    #[cold]
    fn check_operation(&self, replica: &Partition<D, R>, kind: u16) -> Result<(), Rejection> {
        let (panics, table) = (&self.node.panics, replica.row().table);
        if let Some(operation) =
            panics.operations.iter().find(|one| (one.table, one.kind as u16) == (table, kind))
        {
            return Err(Rejection::new(Cause::OperationQuarantined, operation.message()));
        }
        let is_planted = |one: &&PlantedPanic| {
            one.kind as u16 == kind && self.table_name(table).as_deref() == Some(&one.table)
        };
        panics.planted.iter().find(is_planted).inspect(|planted| planted.trigger());
        Ok(())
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
