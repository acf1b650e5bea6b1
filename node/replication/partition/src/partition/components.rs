//! The components of a replica.
//!
//! A [`Partition`] stores the state of each component inline, and lends it to that component's handle. A handle is two
//! references and is passed by value, so using one neither allocates nor counts references.

use super::Partition;
use crate::changelog::ChangeLog;
use crate::changelog::cursors::IndexWriter;
use crate::global::GlobalReplica;
use crate::replication::Replication;
use crate::replication::catch_up::CatchUp;
use crate::replication::membership::Reconfiguration;
use crate::replication::retention::LogRetention;
use crate::scrub::Scrub;
use crate::scrub::repair::Repair;
use crate::snapshot::receiver::SnapshotReceiver;
use crate::snapshot::sender::SnapshotSender;
use crate::snapshot::space::SpaceWait;
use crate::split::parent::Splitter;
use crate::transactions::Transactions;
use crate::ttl::Ttl;
use crate::vectors::Vectors;
use evenkeel_host::{Disk, Runtime};

/// Declares the handle of a component. Its fields are private to the component's module.
macro_rules! component {
    ($(#[$doc:meta])* $visibility:vis struct $name:ident { $field:ident: $state:ty }) => {
        $(#[$doc])*
        $visibility struct $name<'a, D: Disk, R: Runtime> {
            partition: &'a $crate::Partition<D, R>,
            $field: &'a $state,
        }

        #[allow(dead_code, reason = "not every component needs all of these")]
        impl<'a, D: Disk, R: Runtime> $name<'a, D, R> {
            pub(crate) fn new(partition: &'a $crate::Partition<D, R>, $field: &'a $state) -> Self {
                Self { partition, $field }
            }

            fn id(self) -> evenkeel_model::PartitionId {
                self.partition.row.id
            }

            fn engine(self) -> &'a evenkeel_storage::Engine<D, R> {
                &self.partition.engine
            }

            fn hub(self) -> &'a std::rc::Rc<$crate::hub::Hub<R>> {
                &self.partition.hub
            }

            fn mutant_enabled(self, mutant: evenkeel_host::Mutant) -> bool {
                self.partition.mutant_enabled(mutant)
            }
        }

        impl<D: Disk, R: Runtime> Copy for $name<'_, D, R> {}

        impl<D: Disk, R: Runtime> Clone for $name<'_, D, R> {
            fn clone(&self) -> Self {
                *self
            }
        }
    };
}
pub(crate) use component;

impl<D: Disk, R: Runtime> Partition<D, R> {
    pub(crate) fn replication(&self) -> Replication<'_, D, R> {
        Replication::new(self, &self.group)
    }

    pub(crate) fn retention(&self) -> LogRetention<'_, D, R> {
        LogRetention::new(self, &self.group)
    }

    pub fn membership(&self) -> Reconfiguration<'_, D, R> {
        Reconfiguration::new(self, &self.group)
    }

    pub(crate) fn catch_up(&self) -> CatchUp<'_, D, R> {
        CatchUp::new(self, &self.backlogs)
    }

    pub(crate) fn sender(&self) -> SnapshotSender<'_, D, R> {
        SnapshotSender::new(self, &self.pins)
    }

    pub(crate) fn receiver(&self) -> SnapshotReceiver<'_, D, R> {
        SnapshotReceiver::new(self, &self.fetching)
    }

    pub(crate) fn space_wait(&self) -> SpaceWait<'_, D, R> {
        SpaceWait::new(self, &self.shortage)
    }

    pub fn scrub(&self) -> Scrub<'_, D, R> {
        Scrub::new(self, &self.comparing)
    }

    pub(crate) fn repair(&self) -> Repair<'_, D, R> {
        Repair::new(self, &self.group)
    }

    pub fn transactions(&self) -> Transactions<'_, D, R> {
        Transactions::new(self, &self.locks)
    }

    /// The change log that feeds global indexes and streams.
    pub fn changelog(&self) -> ChangeLog<'_, D, R> {
        ChangeLog::new(self, &self.features)
    }

    /// Applies a table's changes to a partition of a global index.
    pub fn index_writer(&self) -> IndexWriter<'_, D, R> {
        IndexWriter::new(self, &self.cursors)
    }

    /// The partition's share of a replica of a global table.
    pub fn global(&self) -> GlobalReplica<'_, D, R> {
        GlobalReplica::new(self, &self.regions)
    }

    pub fn ttl(&self) -> Ttl<'_, D, R> {
        Ttl::new(self, &self.features)
    }

    pub fn vectors(&self) -> Vectors<'_, D, R> {
        Vectors::new(self, &self.codes)
    }

    /// Ends the log of a partition that is split.
    pub fn splitter(&self) -> Splitter<'_, D, R> {
        Splitter::new(self, &self.group)
    }
}
