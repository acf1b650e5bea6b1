//! A shard's part in archiving: it creates the archiver once the node archives, and runs it once the control plane
//! has named the timeline.

mod attachment;
mod flush;
mod maintenance;
mod retention;

pub use attachment::{Attachment, uses_store};
pub use flush::flush_archive;
pub(crate) use maintenance::maintain;

use crate::settings::LiveSettings;
use evenkeel_archive::{ArchiveVerifier, Archiver, StoreProxy};
use evenkeel_control::CallError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ClusterId, PartitionId, ShardAddr};
use evenkeel_partition::{Shard, Verifier};
use evenkeel_storage::Engine;
use evenkeel_wire::message::{
    ArchiveProgress, ArchiveState, FollowTimeline, SurveyArchive, TimelineStanding, TimelineStep,
};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A node's handle to its archive.
#[derive(Clone)]
pub struct Archive {
    pub cluster: ClusterId,
    /// The client of the object store.
    pub store_proxy: StoreProxy,
    /// Interval between uploads.
    pub every: Duration,
    /// Memory per shard for records that await their upload.
    pub kept_bytes: usize,
    /// Memory per shard for recent WAL frames, which saves reading them from disk.
    pub fresh_bytes: usize,
    /// Whether the node archives, and has found the store's marker.
    pub attachment: Arc<Attachment>,
}

/// Why a core is not archiving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoArchive {
    /// No archive is configured.
    #[error("archiving is disabled on this node: its configuration has no [archive] section")]
    Never,
    /// The archive starts on demand.
    #[error("archiving has not started on this node")]
    NotYet,
}

impl NoArchive {
    /// The error for an archive command to this core.
    pub fn at(self, place: ShardAddr) -> CallError {
        let message = self.to_string();
        match self {
            NoArchive::Never => CallError::Refused { place, message },
            NoArchive::NotYet => CallError::InProgress { place, message },
        }
    }
}

pub struct ShardArchive<D: Disk, R: Runtime> {
    parts: Option<Parts<D, R>>,
    archiver: RefCell<Option<Rc<Archiver<D, R>>>>,
    place: Cell<ShardAddr>,
    is_closed: Cell<bool>,
    /// The archiver holds this as long as it runs.
    running: Rc<()>,
}

/// The inputs for creating an archiver.
struct Parts<D: Disk, R: Runtime> {
    archive: Archive,
    live: Arc<LiveSettings>,
    engine: Engine<D, R>,
    background: R,
    verifier: Rc<ArchiveVerifier<D, R>>,
}

impl<D: Disk, R: Runtime> Parts<D, R> {
    fn archiver(&self, shard: &Rc<Shard<D, R>>) -> Rc<Archiver<D, R>> {
        let live = self.live.clone();
        let settings = evenkeel_archive::Settings {
            every: self.archive.every,
            kept_bytes: self.archive.kept_bytes,
            verify_bytes_per_second: Box::new(move || live.verify_bytes_per_second()),
        };
        Archiver::new(
            self.archive.cluster,
            Rc::clone(shard),
            self.engine.clone(),
            self.background.clone(),
            self.archive.store_proxy.clone(),
            settings,
        )
    }
}

impl<D: Disk, R: Runtime> ShardArchive<D, R> {
    /// Called after the engine opens and before the shard does. `archive` is the node's, if any.
    pub fn new(
        archive: Option<Archive>,
        live: Arc<LiveSettings>,
        engine: &Engine<D, R>,
        background: R,
    ) -> ShardArchive<D, R> {
        let parts = archive.map(|archive| {
            if !archive.attachment.is_on() {
                // No archiver will read the WAL.
                engine.wal().hold_log(engine.wal().next_frame());
            }
            let verifier = ArchiveVerifier::new(archive.store_proxy.clone());
            Parts { archive, live, engine: engine.clone(), background, verifier }
        });
        Self {
            parts,
            archiver: RefCell::default(),
            place: Cell::default(),
            is_closed: Cell::new(false),
            running: Rc::default(),
        }
    }

    /// The archive-based tie-breaker for replica comparisons.
    pub fn verifier(&self) -> Option<Rc<dyn Verifier>> {
        self.parts.as_ref().map(|parts| Rc::clone(&parts.verifier) as Rc<dyn Verifier>)
    }

    /// Creates the archiver if archiving is now enabled.
    pub fn start(&self, shard: &Rc<Shard<D, R>>, place: ShardAddr) {
        let Some(parts) = &self.parts else { return };
        if !parts.archive.attachment.is_on() {
            // Segments that are held for a future archiver would block the rotation of a data key.
            if parts.engine.key_rotation().oldest_key_id().is_some() {
                parts.engine.wal().hold_log(parts.engine.wal().next_frame());
            }
            return;
        }
        if self.archiver.borrow().is_none() {
            parts.engine.wal().cache_tail(parts.archive.fresh_bytes);
            self.place.set(place);
            self.archiver.replace(Some(parts.archiver(shard)));
        }
    }

    /// Takes a step of the control plane's choice of a timeline.
    pub(crate) async fn follow(&self, order: &FollowTimeline) -> Result<TimelineStanding, NoArchive> {
        let mut archiver = self.archiver()?;
        let parts = self.parts.as_ref().ok_or(NoArchive::Never)?;
        if self.is_closed.get() {
            return Err(NoArchive::NotYet);
        }
        let is_over = order.claim.number > archiver.timeline.claim().number
            || order.claim == archiver.timeline.claim() && matches!(order.step, TimelineStep::Stop(_));
        if is_over && archiver.timeline.is_granted() {
            // What it knows of the store holds only under its claim. The WAL has everything that a new one needs.
            archiver.close();
            let successor = parts.archiver(archiver.shard());
            for id in archiver.accepted_losses() {
                successor.accept_loss(id);
            }
            self.archiver.replace(Some(Rc::clone(&successor)));
            archiver = successor;
        }
        // Only this step grants, and it does not wait.
        let may_start = order.step == TimelineStep::Write && !archiver.timeline.is_granted();
        let standing = archiver.timeline.follow(order).await;
        if may_start && standing.is_writing {
            parts.verifier.attach(&archiver);
            archiver.start_watermarks(self.place.get());
            let running = Rc::clone(&self.running);
            parts.background.spawn(async move {
                archiver.run().await;
                drop(running);
            });
        }
        Ok(standing)
    }

    /// The timeline that the shard writes, if any.
    pub(crate) fn written_timeline(&self) -> Option<ClusterId> {
        self.archiver.borrow().as_ref()?.timeline.written()
    }

    /// Records that a partition has resumed here without some of its entries.
    pub(crate) fn accept_loss(&self, id: PartitionId) {
        if let Ok(archiver) = self.archiver() {
            archiver.accept_loss(id);
        }
    }

    /// Starts an on-demand archive. The other nodes follow once they find its marker.
    pub(crate) fn request_start(&self) {
        if let Some(parts) = self.parts.as_ref().filter(|parts| !parts.archive.attachment.is_on()) {
            parts.archive.attachment.allow_creation();
        }
    }

    pub fn archiver(&self) -> Result<Rc<Archiver<D, R>>, NoArchive> {
        let none = if self.parts.is_some() { NoArchive::NotYet } else { NoArchive::Never };
        self.archiver.borrow().clone().ok_or(none)
    }

    /// The client of the object store, once an archive is kept.
    pub fn store_proxy(&self) -> Option<StoreProxy> {
        self.archiver
            .borrow()
            .as_ref()
            .and(self.parts.as_ref())
            .map(|parts| parts.archive.store_proxy.clone())
    }

    /// The interval between uploads, if the node has an archive.
    pub(crate) fn upload_interval(&self) -> Option<Duration> {
        self.parts.as_ref().map(|parts| parts.archive.every)
    }

    /// The archiving state reported to other nodes.
    ///
    /// # Errors
    /// [`NoArchive::Never`].
    pub fn reported_state(&self) -> Result<ArchiveState, NoArchive> {
        self.parts.as_ref().map(|_| self.state()).ok_or(NoArchive::Never)
    }

    /// Responds to the control plane's survey.
    pub(crate) async fn survey(&self, request: &SurveyArchive) -> Result<ArchiveProgress, NoArchive> {
        let progress = self.archiver()?.surveys.respond(request).await;
        let unattached = self.parts.as_ref().and_then(|parts| parts.archive.attachment.failure());
        Ok(ArchiveProgress { failure: unattached.or(progress.failure), ..progress })
    }

    /// The archiving progress; empty while archiving is off.
    pub fn state(&self) -> ArchiveState {
        let archiver = self.archiver.borrow();
        let Some((archiver, parts)) = archiver.as_ref().zip(self.parts.as_ref()) else {
            return ArchiveState::default();
        };
        let state = archiver.state();
        ArchiveState { failure: parts.archive.attachment.failure().or(state.failure), ..state }
    }

    /// Stops uploading.
    pub fn close(&self) {
        self.is_closed.set(true);
        if let Some(archiver) = self.archiver.borrow().as_ref() {
            archiver.close();
        }
    }

    /// Whether the archiver has stopped.
    pub fn is_over(&self) -> bool {
        Rc::strong_count(&self.running) == 1
    }
}
