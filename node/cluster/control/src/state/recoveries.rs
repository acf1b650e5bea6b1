//! The progress of point-in-time recovery.

use crate::catalogue::Tenure;
use evenkeel_model::TableId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The control plane's view of the archive.
#[derive(Default)]
pub(crate) struct Recoveries {
    /// Tables being archived for the first time, each with the tenure of its task.
    pub starting: RefCell<BTreeSet<(Tenure, TableId)>>,
    /// When the nodes were last polled, and since when the object store has been failing, if it is, in milliseconds
    /// since the Unix epoch.
    pub last_poll: Cell<Option<(u64, Option<u64>)>>,
}
