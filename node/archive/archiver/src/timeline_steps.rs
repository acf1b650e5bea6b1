//! A shard's part in the control plane's choice of a timeline (`control::backups::timeline`).

use crate::context::ArchiveContext;
use crate::limits::SURVEY_WAIT;
use crate::mutants;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::{ClusterId, PartitionId};
use evenkeel_partition::Partition;
use evenkeel_wire::message::{FollowTimeline, TimelineClaim, TimelineStanding, TimelineStep};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::sync::Notify;

pub struct TimelineSteps<D: Disk, R: Runtime> {
    context: Rc<ArchiveContext<D, R>>,
    progress: RefCell<Progress>,
    /// A step outlasts its request if the store is slow.
    is_busy: Cell<bool>,
    finished: Notify,
}

/// What is done under the current claim.
#[derive(Default)]
struct Progress {
    is_claim_stored: bool,
    are_claims_listed: bool,
    compared: BTreeSet<PartitionId>,
}

impl<D: Disk, R: Runtime> TimelineSteps<D, R> {
    pub(crate) fn new(context: Rc<ArchiveContext<D, R>>) -> Rc<Self> {
        Rc::new(Self {
            context,
            progress: RefCell::default(),
            is_busy: Cell::new(false),
            finished: Notify::new(),
        })
    }

    pub fn claim(&self) -> TimelineClaim {
        self.context.claim.current.get()
    }

    /// Whether the archiver was allowed to write. It can then follow no other claim.
    pub fn is_granted(&self) -> bool {
        self.context.claim.is_granted.get()
    }

    /// The timeline, if the archiver writes it now.
    pub fn written(&self) -> Option<ClusterId> {
        let is_writing = self.is_granted() && self.context.claim.divergence.borrow().is_none();
        is_writing.then(|| self.context.timeline())
    }

    /// Takes a step. The caller starts the archiver once it [is granted](Self::is_granted).
    pub async fn follow(self: &Rc<Self>, order: &FollowTimeline) -> TimelineStanding {
        let state = &self.context.claim;
        if order.claim.number > self.claim().number && !self.is_granted() {
            state.current.set(order.claim);
            state.divergence.take();
            state.stop_reason.take();
            self.progress.take();
        }
        let is_open =
            !self.is_granted() && state.divergence.borrow().is_none() && state.stop_reason.borrow().is_none();
        match &order.step {
            _ if order.claim != self.claim() => {}
            TimelineStep::Stop(reason) => drop(state.stop_reason.replace(Some(reason.clone()))),
            TimelineStep::Write if is_open => state.is_granted.set(true),
            step if is_open && self.is_pending(step) => self.work(order.clone()).await,
            _ => {}
        }
        // Also if a newer order has arrived meanwhile.
        if order.claim != self.claim() {
            return TimelineStanding { is_pending: true, ..TimelineStanding::default() };
        }
        let is_writing = self.written().is_some();
        TimelineStanding {
            is_writing,
            is_pending: !is_writing && self.is_pending(&order.step),
            compared: self.progress.borrow().compared.iter().copied().filter(|_| !is_writing).collect(),
            divergence: state.divergence.borrow().clone(),
        }
    }

    fn is_pending(&self, step: &TimelineStep) -> bool {
        match step {
            TimelineStep::Compare => {
                !self.progress.borrow().are_claims_listed || !self.uncompared().is_empty()
            }
            TimelineStep::Claim(_) => !self.progress.borrow().is_claim_stored,
            TimelineStep::Write | TimelineStep::Stop(_) => false,
        }
    }

    fn uncompared(&self) -> Vec<Rc<Partition<D, R>>> {
        let progress = self.progress.borrow();
        let mut led = self.context.shard.partitions();
        led.retain(|partition| {
            partition.tenure().is_some() && !progress.compared.contains(&partition.row().id)
        });
        led
    }

    /// Starts a step unless one is in progress, and waits briefly.
    async fn work(self: &Rc<Self>, order: FollowTimeline) {
        let finished = self.finished.notified();
        if !self.is_busy.replace(true) {
            let this = Rc::clone(self);
            self.context.spawn(async move {
                // The store's health has the error, and the step is requested again.
                let _ = match order.step {
                    TimelineStep::Claim(nonce) => this.store_claim(order.claim, nonce).await,
                    _ => this.compare(order.claim).await,
                };
                this.is_busy.set(false);
                this.finished.notify_waiters();
            });
        }
        unless(self.context.closing.closed(), self.context.runtime.within(SURVEY_WAIT, finished)).await;
    }

    async fn store_claim(&self, claim: TimelineClaim, nonce: u64) -> Result<(), ObjectError> {
        self.context.store_claim(claim, nonce).await?;
        self.progress.borrow_mut().is_claim_stored |= claim == self.claim();
        Ok(())
    }

    async fn compare(&self, claim: TimelineClaim) -> Result<(), ObjectError> {
        let context = &self.context;
        context.find_other_claims(claim).await?;
        let verdicts = context.compare_logs(self.uncompared()).await?;
        // A shard that writes already has left the comparison to its uploads.
        if claim != self.claim() || self.is_granted() {
            return Ok(());
        }
        let mut progress = self.progress.borrow_mut();
        progress.are_claims_listed = true;
        for (id, verdict) in verdicts {
            progress.compared.insert(id);
            if let Some(divergence) =
                verdict.filter(|_| !context.runtime.mutant_enabled(mutants::TIMELINE_NOT_COMPARED))
            {
                context.report(id, divergence);
            }
        }
        Ok(())
    }
}
