//! The progress of point-in-time recovery.

use crate::catalogue::Tenure;
use crate::error::ControlError;
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_model::{NodeId, PartitionId, TableId};
use evenkeel_wire::message::Restorable;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::sync::Notify;

/// The control plane's view of the archive.
#[derive(Default)]
pub(crate) struct Recoveries {
    /// Tables being archived for the first time, each with the tenure of its task.
    pub starting: RefCell<SortedSet<(Tenure, TableId)>>,
    pub surveys: Surveys,
    /// Why each table's restore point is incomplete, and when that was last found.
    pub wait_reasons: RefCell<SortedMap<TableId, (u64, String)>>,
    /// The system backups that deletions wait for.
    pub final_backups: RefCell<SortedMap<TableId, Rc<FinalBackup>>>,
    pub missing_archives: RefCell<Option<MissingArchives>>,
}

/// The system backup that one call of DeleteTable waits for.
pub(crate) struct FinalBackup {
    pub call: u64,
    /// When an attempt of the call last asked for it.
    pub polled_ns: Cell<u64>,
    pub progress: RefCell<BackupProgress>,
}

pub(crate) enum BackupProgress {
    /// With what it waits for.
    Running(String),
    Stored,
    Failed(ControlError),
}

/// The last search for nodes that lack the archive which point-in-time recovery needs.
pub(crate) struct MissingArchives {
    pub tenure: Tenure,
    /// `None` if a table's recovery has changed since.
    pub polled_ns: Option<u64>,
    /// The status line, if there are any.
    pub line: Option<String>,
}

/// The surveys of all shards' archivers.
#[derive(Default)]
pub(crate) struct Surveys {
    /// Ends the pause before the next one.
    pub requested: Notify,
    pub finished: Notify,
    pub begun_count: Cell<u64>,
    /// The tables that the next one has uploaded.
    pub urgent_tables: RefCell<BTreeSet<TableId>>,
    pub latest: RefCell<Option<Rc<Findings>>>,
}

/// The result of a survey.
pub(crate) struct Findings {
    pub tenure: Tenure,
    /// The survey's [`Surveys::begun_count`].
    pub number: u64,
    /// Whether the cluster archives. Otherwise the rest is empty.
    pub is_on: bool,
    /// Without gaps, and with the ages at the time of the survey.
    pub restorable: Rc<Restorable>,
    /// One of the partitions that [`Restorable::handover_count`] counts.
    pub handover: Option<PartitionId>,
    /// The drains for which the archive is complete, each by its node and start time.
    pub flushed_drains: SortedSet<(NodeId, u64)>,
    /// A status line for each drain that waits for uploads.
    pub waiting_drains: Vec<String>,
}
