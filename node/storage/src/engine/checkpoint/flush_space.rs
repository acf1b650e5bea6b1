//! Fits flushes into the free space of a page file that cannot grow, and keeps one that does not fit from being repeated.
//!
//! An ordinary flush may rewrite a whole tree before it frees anything. A *bounded* one writes its changes as a run, for
//! which the [margin](crate::engine::margin) has space, and rewrites other pages only within a budget.

use super::error::CheckpointError;
use crate::engine::state::EngineState;
use crate::limits::PAUSE_NS_PER_WASTED_BYTE;
use crate::space::{Batch, SpaceError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use std::{cell::RefCell, rc::Rc};

/// A bounded flush's budget is 1/N of the spare space. It may take twice that, and puts need the rest meanwhile.
const BUDGET_PART: u64 = 8;
/// It is repeated at once if the free space per memtable byte has grown by 1/N.
const IMPROVEMENT_PART: u128 = 8;

/// The conditions under which a flush starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlushPlan {
    /// The bytes that a bounded flush may spend on rewriting pages; `None` for an ordinary flush.
    pub budget: Option<u64>,
    free_bytes: u64,
    memtable_bytes: u64,
}

/// A flush that ran out of space.
#[derive(Clone, Copy, Debug)]
struct Failure {
    plan: FlushPlan,
    retry_at_ns: u64,
}

/// Plans the flushes and physical splits of a shard.
pub(crate) struct FlushPlanner<D: Disk, R: Runtime> {
    state: Rc<EngineState<D, R>>,
    /// The partitions whose last flush ran out of space.
    failures: RefCell<SortedMap<PartitionId, Failure>>,
}

impl<D: Disk, R: Runtime> FlushPlanner<D, R> {
    pub fn new(state: Rc<EngineState<D, R>>) -> Self {
        FlushPlanner { state, failures: RefCell::default() }
    }

    /// Plans a flush into `batch`. Fails without writing if it would fail as the last one did.
    pub async fn plan(
        &self,
        id: PartitionId,
        memtable_bytes: u64,
        batch: &mut Batch<D, R>,
    ) -> Result<FlushPlan, SpaceError> {
        let failure = self.failures.borrow().get(&id).copied();
        let is_bounded = self.state.update_margin().is_capped() || failure.is_some();
        if is_bounded {
            self.state.pages.free_released().await;
            batch.use_margin();
        }
        let margin = self.state.margin();
        let budget = if failure.is_some() { 0 } else { margin.spare() / BUDGET_PART };
        let plan =
            FlushPlan { budget: is_bounded.then_some(budget), free_bytes: margin.free(), memtable_bytes };
        if failure.is_some_and(|failure| failure.predicts(&plan, self.state.runtime.now_ns())) {
            self.state.pages.try_grow().await?;
        }
        Ok(plan)
    }

    /// Lets failed flushes be repeated at once, because the free space has longer runs now. That does not help a flush
    /// that is larger than the free space, and each of its failures asks for a longer run again.
    pub fn forget_failures(&self) {
        for failure in self.failures.borrow_mut().values_mut() {
            if failure.plan.free_bytes >= 2 * failure.plan.memtable_bytes {
                failure.retry_at_ns = 0;
            }
        }
    }

    /// Records the result of a planned flush.
    pub fn record(&self, id: PartitionId, plan: FlushPlan, result: &Result<(), CheckpointError>) {
        let mut failures = self.failures.borrow_mut();
        failures.remove(&id);
        if result.as_ref().is_err_and(CheckpointError::is_space_shortage) {
            // It has written at most what was free.
            let pause_ns =
                plan.free_bytes.min(2 * plan.memtable_bytes).saturating_mul(PAUSE_NS_PER_WASTED_BYTE);
            let partitions = self.state.partitions.borrow();
            failures.retain(|&id, _| partitions.get(id).is_some() || partitions.is_split_pending(id));
            failures.insert(
                id,
                Failure { plan, retry_at_ns: self.state.runtime.now_ns().saturating_add(pause_ns) },
            );
        }
    }
}

impl Failure {
    /// Whether a flush with this plan would most likely fail too.
    fn predicts(&self, plan: &FlushPlan, now_ns: u64) -> bool {
        let before = u128::from(self.plan.free_bytes) * u128::from(plan.memtable_bytes);
        let now = u128::from(plan.free_bytes) * u128::from(self.plan.memtable_bytes);
        self.plan.budget == Some(0) && now_ns < self.retry_at_ns && now <= before + before / IMPROVEMENT_PART
    }
}
