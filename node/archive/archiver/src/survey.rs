//! A shard's part in the control plane's surveys of the archive.
//!
//! A replica that starts from a snapshot lacks the entries before it, so its uploads depend on other shards: members, or
//! former members that still have their WAL. Only the control plane reaches all of those. It collects the holes, asks
//! every shard to fill them, and reports those that none can.

use crate::context::ArchiveContext;
use crate::limits::{HOLES_REPORTED_MAX, SURVEY_WAIT};
use crate::log_run::RunSummary;
use crate::mutants;
use crate::repair::Repairs;
use crate::restorable::{RestorableTimes, UrgentUpload};
use crate::upload::Uploader;
use crate::verification::Verifications;
use crate::waiters::Waiters;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::{CollectByInsert, SortedMap, SortedSet};
use evenkeel_wire::message::{ArchiveHole, ArchiveProgress, HoleSearch, SurveyArchive};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

pub struct Surveys<D: Disk, R: Runtime> {
    context: Rc<ArchiveContext<D, R>>,
    uploader: Rc<Uploader<D, R>>,
    waiters: Rc<Waiters<D, R>>,
    repairs: Rc<Repairs<D, R>>,
    verifications: Rc<Verifications<D, R>>,
    restorable: RestorableTimes,
    /// For each hole, the end of the WAL when this shard first heard of it. The entry cannot be after that.
    horizons: RefCell<SortedMap<ArchiveHole, u64>>,
}

impl<D: Disk, R: Runtime> Surveys<D, R> {
    pub(crate) fn new(
        uploader: Rc<Uploader<D, R>>,
        waiters: Rc<Waiters<D, R>>,
        repairs: Rc<Repairs<D, R>>,
        verifications: Rc<Verifications<D, R>>,
    ) -> Self {
        let (restorable, horizons) = Default::default();
        Surveys {
            context: Rc::clone(&uploader.context),
            uploader,
            waiters,
            repairs,
            verifications,
            restorable,
            horizons,
        }
    }

    /// Starts the uploads that a survey makes urgent, waits briefly for them, and reports the progress.
    pub async fn respond(&self, request: &SurveyArchive) -> ArchiveProgress {
        let context = &*self.context;
        self.apply_results(&request.holes);
        self.repairs.apply_results(&request.holes);
        let held = self.search(&request.holes);
        let mut progress = ArchiveProgress { held, ..ArchiveProgress::default() };
        let uploads = async {
            let urgent = self.restorable.sample(context, &request.urgent_tables).await;
            if request.is_leaving {
                self.flush().await;
                progress.is_flushed = true;
            }
            self.upload(urgent).await;
        };
        unless(context.closing.closed(), context.runtime.within(SURVEY_WAIT, uploads)).await;
        progress.is_flushed |= context.runtime.mutant_enabled(mutants::LEAVES_UNFLUSHED);
        let mut holes: SortedSet<ArchiveHole> =
            self.uploader.unsent_runs().iter().filter_map(RunSummary::open_hole).collect();
        holes.extend(self.repairs.open_holes());
        let (mut restorable_ms, handovers) = self.restorable.confirmed(context);
        for (id, time_ms) in &mut restorable_ms {
            if self.repairs.is_damaged(*id) {
                *time_ms = 0;
            }
        }
        ArchiveProgress {
            compared_ms: self.verifications.matched_ms(),
            restorable_ms,
            handovers,
            holes: holes.into_iter().take(HOLES_REPORTED_MAX).collect(),
            interval_ms: context.settings.every.as_millis() as u64,
            failure: context.failure(),
            ..progress
        }
    }

    /// Uploads all chosen entries that the WAL has now, also those of followers and dropped replicas. A run behind a hole
    /// is tried only once per call.
    pub async fn flush(&self) {
        // A WAL failure stops the shard, including this task.
        let _ = self.context.engine.until_written().await;
        let end = self.context.engine.wal().next_frame();
        let is_unsent = |run: &RunSummary| {
            // Entries behind a hole that stays can never be restored.
            run.frame.is_some_and(|frame| frame < end) && !run.hole.is_some_and(|hole| hole.is_unheld)
        };
        // The uploader reads no further while its buffer is full, so this need not wait for the end first.
        let mut wanted_upto = None;
        let is_flushed = || {
            let upto = self.uploader.upto().min(end);
            if wanted_upto.replace(upto) != Some(upto) {
                self.context.log.borrow_mut().runs_mut().for_each(|log_run| log_run.want());
            }
            upto == end && !self.uploader.unsent_runs().iter().any(is_unsent)
        };
        self.waiters.poll_until(is_flushed).await;
    }

    async fn upload(&self, mut urgent: Vec<UrgentUpload>) {
        if urgent.is_empty() {
            return;
        }
        self.waiters.request_uploads(urgent.iter().map(|upload| (upload.partition, upload.generation))).await;
        self.want(&urgent.iter().map(|upload| upload.partition).collect_by_insert());
        let are_archived = || {
            let log = self.context.log.borrow();
            urgent.retain(|upload| log.known(upload.partition).is_none_or(|known| known.slot < upload.slot));
            urgent.is_empty()
        };
        self.waiters.poll_until(are_archived).await;
    }

    fn want(&self, partitions: &BTreeSet<PartitionId>) {
        let mut log = self.context.log.borrow_mut();
        log.runs_mut()
            .filter(|log_run| partitions.contains(&log_run.partition))
            .for_each(|log_run| log_run.want());
    }

    /// Acts on what the previous survey found out about this shard's holes.
    fn apply_results(&self, holes: &[(ArchiveHole, HoleSearch)]) {
        let unheld = holes.iter().filter(|(_, result)| *result == HoleSearch::Unheld);
        self.uploader.unheld.replace(unheld.map(|(hole, _)| *hole).collect());
        if holes.is_empty() {
            return;
        }
        let results: SortedMap<ArchiveHole, HoleSearch> = holes.iter().copied().collect();
        for log_run in self.context.log.borrow_mut().runs_mut() {
            let result = log_run.summary().open_hole().and_then(|hole| results.get(&hole));
            match (&mut log_run.hole, result) {
                (Some(hole), Some(HoleSearch::Held)) => hole.since_ns = self.context.runtime.now_ns(),
                (_, Some(HoleSearch::Unheld)) => log_run.want(),
                _ => {}
            }
        }
    }

    /// Starts the uploads that may fill holes, and returns those holes.
    fn search(&self, holes: &[(ArchiveHole, HoleSearch)]) -> Vec<ArchiveHole> {
        let end = self.context.engine.wal().next_frame();
        let earlier = self.horizons.take();
        let horizons: SortedMap<ArchiveHole, u64> =
            holes.iter().map(|(hole, _)| (*hole, earlier.get(hole).copied().unwrap_or(end))).collect();
        if horizons.is_empty() {
            return Vec::new();
        }
        self.waiters.poll_soon();
        if self.context.runtime.mutant_enabled(mutants::HOLDER_SILENT) {
            return Vec::new();
        }
        let waiting: BTreeSet<PartitionId> = horizons.keys().map(|hole| hole.partition).collect_by_insert();
        let mut runs = self.uploader.unsent_runs();
        runs.retain(|run| run.is_over || waiting.contains(&run.partition));
        let mut held = Vec::new();
        let mut wanted = BTreeSet::new();
        for (hole, &horizon) in &horizons {
            let fillers: Vec<PartitionId> =
                runs.iter().filter(|run| run.may_fill(hole)).map(|run| run.partition).collect();
            if !fillers.is_empty() || self.uploader.upto() < horizon {
                held.push(*hole);
            }
            wanted.extend(fillers);
        }
        self.want(&wanted);
        self.horizons.replace(horizons);
        held
    }
}
