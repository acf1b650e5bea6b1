//! The reconcilers of global tables.

use crate::catalogue::Tenure;
use crate::regions::Regions;
use evenkeel_model::cold::SortedMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Replicas {
    pub regions: Option<Rc<dyn Regions>>,
    /// The running reconcilers, by table name.
    pub tasks: RefCell<SortedMap<(Tenure, String), Rc<Signal>>>,
    /// The number of partitions that they poll.
    pub partition_count: Cell<usize>,
    /// By table, the audit event of a creation or deletion that another region was allowed to start.
    pub authorized: RefCell<SortedMap<String, evenkeel_audit::Event>>,
}

/// Messages to a running reconciler.
#[derive(Default)]
pub(crate) struct Signal {
    pub notify: Notify,
    pub is_woken: Cell<bool>,
    /// Whether the peers should read the local row soon.
    pub has_news: Cell<bool>,
}
