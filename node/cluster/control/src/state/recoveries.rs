//! The progress of point-in-time recovery.

use crate::catalogue::Tenure;
use crate::error::ControlError;
use evenkeel_model::TableId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The control plane's view of the archive.
#[derive(Default)]
pub(crate) struct Recoveries {
    /// Tables being archived for the first time, each with the tenure of its task.
    pub starting: RefCell<BTreeSet<(Tenure, TableId)>>,
    /// When the nodes were last polled, and since when the object store has been failing, if it is, in milliseconds
    /// since the Unix epoch.
    pub last_poll: Cell<Option<(u64, Option<u64>)>>,
    /// The system backups that deletions wait for.
    pub final_backups: RefCell<BTreeMap<TableId, Rc<FinalBackup>>>,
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
