//! The archive of a node: a thread that speaks to the object store, and what each core has of it.
//!
//! Cores have no tokio, which the clients of object stores need. So there is one thread for the whole node, with a courier on
//! each core.

mod attachment;
mod maintenance;

pub use maintenance::maintain;

use crate::config::{ArchiveSection, NodeConfig};
use crate::live::Live;
use crate::service::{CoreArchiver, CoreShard};
use attachment::Attachment;
use evenkeel_archive::limits::{FRESH_BYTES_MAX, KEPT_BYTES_MAX};
use evenkeel_archive::{ArchiveReferee, Courier, CourierLimits, Settings, courier, names};
use evenkeel_control::CallError;
use evenkeel_driver::{GlommioRuntime, UringDisk};
use evenkeel_host::Runtime;
use evenkeel_host::together::unless;
use evenkeel_model::{ClusterId, Place};
use evenkeel_objects::{Marker, Store, StoreError, apart};
use evenkeel_partition::Referee;
use evenkeel_storage::Engine;
use evenkeel_wire::message::ArchiveState;
use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// Where content is put in order that does not fit into memory, in the data directory.
const SCRATCH: &str = "archive-scratch";
/// Requests wait this long for the marker of a new archive, so that a first start logs no failure.
const ATTACH_GRACE: Duration = Duration::from_secs(10);
/// How long a node that stops waits for the thread. A disk that does not answer ends with the process.
const END_PATIENCE: Duration = Duration::from_secs(1);
/// Polling interval meanwhile.
const END_LOOK_PAUSE: Duration = Duration::from_millis(5);

type CoreEngine = Engine<UringDisk, GlommioRuntime>;
type CoreReferee = ArchiveReferee<UringDisk, GlommioRuntime>;

/// Why a node cannot keep its archive.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The object store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The directory for content that is put in order cannot be emptied.
    #[error("{}: {source}", path.display())]
    Scratch {
        /// The directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The system gives no thread.
    #[error("cannot start the archive thread: {0}")]
    Thread(#[from] io::Error),
}

/// The archive of a node, as its cores reach it. A clone leads to the same one.
#[derive(Clone)]
pub struct Archive {
    cluster: ClusterId,
    courier: Courier,
    every: Duration,
    attachment: Arc<Attachment>,
}

/// The thread that speaks to the object store.
pub struct ArchiveThread {
    archive: Archive,
    thread: JoinHandle<()>,
    /// The thread ends when this is dropped.
    stop: oneshot::Sender<()>,
}

impl ArchiveThread {
    /// Opens the object store and starts the thread. Nothing is sent yet.
    ///
    /// # Errors
    /// See [`ArchiveError`].
    pub fn start(config: &NodeConfig, section: &ArchiveSection) -> Result<ArchiveThread, ArchiveError> {
        let cluster = config.cluster_id().expect("checked when the configuration was read");
        let store = Store::open(&section.store(), |name| std::env::var(name).ok())?;
        let scratch = Store::directory(&emptied(config.node.data.join(SCRATCH))?)?;
        let (courier, runner) = courier(cluster, CourierLimits::default());
        let attachment = Arc::new(Attachment::load(&config.node.data, cluster, section));
        let every = Duration::from_secs(section.every_seconds.into());
        let archive = Archive { cluster, courier, every, attachment: attachment.clone() };
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = apart("archive".to_owned(), move |runtime| async move {
            let guarded = store.clone().guarded(Marker::required(names::marker(cluster)));
            let attaching = tokio::task::spawn_local(async move { attachment.run(store, runtime).await });
            let serving = async {
                runtime.within(ATTACH_GRACE, attaching).await;
                runner.run(guarded, scratch, runtime).await;
            };
            let stopped = async { drop(stopped.await) };
            unless(stopped, serving).await;
        })?;
        Ok(ArchiveThread { archive, thread, stop })
    }

    /// The way to it for a core.
    pub fn archive(&self) -> Archive {
        self.archive.clone()
    }

    /// Ends whatever waits for the store.
    pub fn close(&self) {
        self.archive.courier.close();
    }

    /// Ends the thread, once no core needs it.
    pub fn end(self) {
        let ArchiveThread { thread, stop, .. } = self;
        drop(stop);
        let began = Instant::now();
        while !thread.is_finished() && began.elapsed() < END_PATIENCE {
            std::thread::sleep(END_LOOK_PAUSE);
        }
    }
}

/// A directory without what a former process has left there.
fn emptied(path: PathBuf) -> Result<PathBuf, ArchiveError> {
    match std::fs::remove_dir_all(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(ArchiveError::Scratch { path, source })
        }
        _ => Ok(path),
    }
}

/// Why a core does nothing for an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoArchive {
    /// The configuration names none.
    #[error("archiving is disabled on this node: its configuration has no [archive] section")]
    Never,
    /// Nobody has wanted one until a moment ago.
    #[error("archiving enabled on this node")]
    NotYet,
}

impl NoArchive {
    /// What an order to this core ends with.
    pub fn at(self, place: Place) -> CallError {
        let message = self.to_string();
        match self {
            NoArchive::Never => CallError::Refused { place, message },
            NoArchive::NotYet => CallError::UnderWay { place, message },
        }
    }
}

/// What a core has of the archive.
pub struct CoreArchive {
    way: Option<Way>,
    archiver: RefCell<Option<Rc<CoreArchiver>>>,
    /// The archiver holds this as long as it runs.
    running: Rc<()>,
}

/// What an archiver is made of.
struct Way {
    archive: Archive,
    live: Arc<Live>,
    engine: CoreEngine,
    background: GlommioRuntime,
    referee: Rc<CoreReferee>,
}

impl CoreArchive {
    /// Of a core whose engine is open, and whose shard is not. `archive` is that of its node, if there is one.
    pub fn new(
        archive: Option<Archive>,
        live: Arc<Live>,
        engine: &CoreEngine,
        background: GlommioRuntime,
    ) -> CoreArchive {
        let way = archive.map(|archive| {
            if !archive.attachment.is_on() {
                // Nobody is going to read it.
                engine.hold_log(engine.next_frame());
            }
            let referee = ArchiveReferee::new(archive.courier.clone());
            Way { archive, live, engine: engine.clone(), background, referee }
        });
        CoreArchive { way, archiver: RefCell::default(), running: Rc::default() }
    }

    /// Who knows from the archive what copies must hold.
    pub fn referee(&self) -> Option<Rc<dyn Referee>> {
        self.way.as_ref().map(|way| Rc::clone(&way.referee) as Rc<dyn Referee>)
    }

    /// Has the log sent from now on, if that is wanted by now.
    pub fn start(&self, shard: &Rc<CoreShard>, place: Place) {
        let is_on = |way: &&Way| way.archive.attachment.is_on();
        let Some(way) = self.way.as_ref().filter(is_on) else { return };
        if self.archiver.borrow().is_some() {
            return;
        }
        let (archive, live) = (way.archive.clone(), way.live.clone());
        let settings = Settings {
            every: archive.every,
            kept_bytes: KEPT_BYTES_MAX,
            reference_bytes_per_second: Box::new(move || live.reference_bytes_per_second()),
        };
        let (shard, engine) = (Rc::clone(shard), way.engine.clone());
        engine.keep_fresh(FRESH_BYTES_MAX);
        let archiver =
            CoreArchiver::new(archive.cluster, shard, engine, way.background, archive.courier, settings);
        way.referee.meet(&archiver);
        archiver.start_watermarks(place);
        let (work, running) = (Rc::clone(&archiver), Rc::clone(&self.running));
        way.background.spawn(async move {
            work.run().await;
            drop(running);
        });
        self.archiver.replace(Some(archiver));
    }

    /// What sends the log.
    ///
    /// # Errors
    /// See [`NoArchive`].
    pub fn archiver(&self) -> Result<Rc<CoreArchiver>, NoArchive> {
        let none = if self.way.is_some() { NoArchive::NotYet } else { NoArchive::Never };
        self.archiver.borrow().clone().ok_or(none)
    }

    /// The way to the object store, once an archive is kept.
    pub fn courier(&self) -> Option<Courier> {
        self.archiver.borrow().as_ref().and(self.way.as_ref()).map(|way| way.archive.courier.clone())
    }

    /// What others are told of the log and the archive.
    ///
    /// # Errors
    /// [`NoArchive::Never`].
    pub fn told_state(&self) -> Result<ArchiveState, NoArchive> {
        self.way.as_ref().map(|_| self.state()).ok_or(NoArchive::Never)
    }

    /// What of the log is in the archive; as good as nothing while none is kept.
    pub fn state(&self) -> ArchiveState {
        let archiver = self.archiver.borrow();
        let Some((archiver, way)) = archiver.as_ref().zip(self.way.as_ref()) else {
            return ArchiveState::default();
        };
        let state = archiver.state();
        ArchiveState { failure: way.archive.attachment.failure().or(state.failure), ..state }
    }

    /// Sends nothing more.
    pub fn close(&self) {
        self.archiver.borrow().iter().for_each(|archiver| archiver.close());
    }

    /// Whether nothing is being sent any more.
    pub fn is_over(&self) -> bool {
        Rc::strong_count(&self.running) == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_former_process_has_left_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("scratch");
        std::fs::create_dir_all(path.join("a")).unwrap();
        assert!(!emptied(path.clone()).unwrap().exists());
        assert_eq!(emptied(path.clone()).unwrap(), path, "there need not be anything");
    }
}
