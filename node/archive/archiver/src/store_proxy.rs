//! The object store proxy: a channel from the cores to the object store thread.
//!
//! ```text
//! core ── Courier ── requests ──► Runner ── store
//!            ▲────── answers ───────┘
//! ```
//!
//! Requests queue on the store's side. The queue is short: each task has at most one in flight.

use crate::format::Item;
use crate::gc::{GcCounts, Window};
use crate::limits::PAGES_WAITING_MAX;
use crate::names::{Folder, SnapshotName};
use crate::plan::Plan;
use crate::request::{RebuildError, RebuildRequest, RebuildSummary};
use crate::retry::Health;
use crate::shutdown::Shutdown;
use bytes::Bytes;
use evenkeel_host::join::unless;
use evenkeel_host::{ObjectError, ObjectListing};
use evenkeel_model::{Backup, ClusterId, Timestamp};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{mpsc, oneshot};

pub(crate) type Responder<T, E> = oneshot::Sender<Result<T, E>>;

/// A request from a core; see the methods of [`StoreProxy`].
pub(crate) enum Request {
    Put {
        name: String,
        content: Bytes,
        reply: Responder<(), ObjectError>,
    },
    Get {
        name: String,
        reply: Responder<Bytes, ObjectError>,
    },
    List {
        folder: String,
        after: String,
        reply: Responder<ObjectListing, ObjectError>,
    },
    Plan {
        wanted: RebuildRequest,
        reply: Responder<Plan, RebuildError>,
    },
    FinalBackup {
        cluster: ClusterId,
        backup: Backup,
        reply: Responder<(), RebuildError>,
    },
    OldestUnresolved {
        wanted: RebuildRequest,
        resolved_until: Timestamp,
        reply: Responder<Option<Timestamp>, RebuildError>,
    },
    Rebuild {
        wanted: RebuildRequest,
        pages: mpsc::Sender<Vec<Item>>,
        reply: Responder<RebuildSummary, RebuildError>,
    },
    Hash {
        wanted: RebuildRequest,
        is_background: bool,
        reply: Responder<RebuildSummary, RebuildError>,
    },
    Extend {
        wanted: RebuildRequest,
        overdue_bytes: u64,
        reply: Responder<RebuildSummary, RebuildError>,
    },
    Confirm {
        base: (Folder, SnapshotName),
        reply: Responder<(), RebuildError>,
    },
    CheckSnapshot {
        base: (Folder, SnapshotName),
        reply: Responder<(), RebuildError>,
    },
    Gc {
        timeline: ClusterId,
        windows: Vec<Window>,
        others_from_ms: u64,
        reply: Responder<GcCounts, RebuildError>,
    },
}

/// State shared by both ends.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub closing: Shutdown,
    pub health: Arc<Health>,
    is_converting: AtomicBool,
}

/// A core's handle to the object store thread. Clones share the store.
#[derive(Clone, Debug)]
pub struct StoreProxy {
    pub(crate) requests: mpsc::UnboundedSender<Request>,
    pub(crate) shared: Arc<Shared>,
}

/// A rebuild in progress.
#[derive(Debug)]
pub struct RebuildStream {
    pages: mpsc::Receiver<Vec<Item>>,
    receiver: oneshot::Receiver<Result<RebuildSummary, RebuildError>>,
    shared: Arc<Shared>,
}

impl Shared {
    /// Awaits a request's result, unless the proxy closes first.
    async fn reply<T, E: From<ObjectError>>(
        &self,
        receiver: oneshot::Receiver<Result<T, E>>,
    ) -> Result<T, E> {
        match unless(self.closing.closed(), receiver).await {
            Some(Ok(result)) => result,
            // The other end was dropped or closed.
            Some(Err(_)) | None => Err(ObjectError::Transient("closing".to_owned()).into()),
        }
    }
}

impl StoreProxy {
    fn send(&self, request: Request) {
        // A failed send drops the reply channel, which the caller notices.
        let _ = self.requests.send(request);
    }

    async fn call<T, E: From<ObjectError>>(
        &self,
        request: impl FnOnce(Responder<T, E>) -> Request,
    ) -> Result<T, E> {
        let (reply, receiver) = oneshot::channel();
        self.send(request(reply));
        self.shared.reply(receiver).await
    }

    /// Stores an object, retrying [for a while](crate::limits::RETRY_FOR).
    pub async fn put(&self, name: String, content: Bytes) -> Result<(), ObjectError> {
        self.call(|reply| Request::Put { name, content, reply }).await
    }

    pub async fn get(&self, name: String) -> Result<Bytes, ObjectError> {
        self.call(|reply| Request::Get { name, reply }).await
    }

    /// Lists a folder after the name `after`, like [`Objects::list`](evenkeel_host::Objects::list).
    pub async fn list(&self, folder: String, after: String) -> Result<ObjectListing, ObjectError> {
        self.call(|reply| Request::List { folder, after, reply }).await
    }

    /// The names of all objects in a folder.
    pub(crate) async fn names(&self, folder: String) -> Result<Vec<String>, ObjectError> {
        let mut names: Vec<String> = Vec::new();
        loop {
            let page = self.list(folder.clone(), names.last().cloned().unwrap_or_default()).await?;
            let is_last = !page.more || page.objects.is_empty();
            names.extend(page.objects.into_iter().map(|object| object.name));
            if is_last {
                return Ok(names);
            }
        }
    }

    /// Finds a plan for the target.
    ///
    /// # Errors
    /// See [`plan`](crate::plan()).
    pub async fn plan(&self, wanted: RebuildRequest) -> Result<Plan, RebuildError> {
        self.call(|reply| Request::Plan { wanted, reply }).await
    }

    /// See [`store_final_backup`](crate::store_final_backup()).
    pub(crate) async fn store_final_backup(
        &self,
        cluster: ClusterId,
        backup: Backup,
    ) -> Result<(), RebuildError> {
        self.call(|reply| Request::FinalBackup { cluster, backup, reply }).await
    }

    /// See [`oldest_unresolved`](crate::oldest_unresolved()).
    pub(crate) async fn oldest_unresolved(
        &self,
        wanted: RebuildRequest,
        resolved_until: Timestamp,
    ) -> Result<Option<Timestamp>, RebuildError> {
        self.call(|reply| Request::OldestUnresolved { wanted, resolved_until, reply }).await
    }

    /// Starts rebuilding the target.
    pub fn rebuild(&self, wanted: RebuildRequest) -> RebuildStream {
        let (pages, taken) = mpsc::channel(PAGES_WAITING_MAX);
        let (reply, receiver) = oneshot::channel();
        self.send(Request::Rebuild { wanted, pages, reply });
        RebuildStream { pages: taken, receiver, shared: Arc::clone(&self.shared) }
    }

    /// Rebuilds the target and discards the items.
    pub async fn hash(&self, wanted: RebuildRequest) -> Result<RebuildSummary, RebuildError> {
        self.call(|reply| Request::Hash { wanted, is_background: false, reply }).await
    }

    /// The same for a periodic comparison, which queues with the snapshots.
    pub async fn hash_in_background(&self, wanted: RebuildRequest) -> Result<RebuildSummary, RebuildError> {
        self.call(|reply| Request::Hash { wanted, is_background: true, reply }).await
    }

    /// Rebuilds the target and stores it as a snapshot, in the background. The CPU limit is lifted if the
    /// [log](Plan::log_share_bytes) has reached `overdue_bytes` when its turn comes.
    pub async fn extend(
        &self,
        wanted: RebuildRequest,
        overdue_bytes: u64,
    ) -> Result<RebuildSummary, RebuildError> {
        self.call(|reply| Request::Extend { wanted, overdue_bytes, reply }).await
    }

    /// Stores a snapshot's manifest under its verified name.
    pub async fn confirm(&self, base: (Folder, SnapshotName)) -> Result<(), RebuildError> {
        self.call(|reply| Request::Confirm { base, reply }).await
    }

    /// See [`check_snapshot`](crate::check_snapshot()).
    pub(crate) async fn check_snapshot(&self, base: (Folder, SnapshotName)) -> Result<(), RebuildError> {
        self.call(|reply| Request::CheckSnapshot { base, reply }).await
    }

    /// Garbage-collects one timeline of the archive.
    ///
    /// # Errors
    /// See [`tidy`](crate::collect_garbage()).
    pub async fn collect_garbage(
        &self,
        timeline: ClusterId,
        windows: Vec<Window>,
        others_from_ms: u64,
    ) -> Result<GcCounts, RebuildError> {
        self.call(|reply| Request::Gc { timeline, windows, others_from_ms, reply }).await
    }

    /// Sets whether the store encrypts new objects but still holds plaintext, which leaders supersede with snapshots.
    pub fn set_converting(&self, is_converting: bool) {
        self.shared.is_converting.store(is_converting, Ordering::Relaxed);
    }

    pub(crate) fn is_converting(&self) -> bool {
        self.shared.is_converting.load(Ordering::Relaxed)
    }

    /// Cancels all pending store requests, on all cores.
    pub fn close(&self) {
        self.shared.closing.close();
    }

    /// Since when the store has been failing, in Unix milliseconds, and its error. `None` if it is healthy.
    pub fn failing(&self) -> Option<(u64, String)> {
        self.shared.health.failing()
    }
}

/// A rebuild read one item at a time.
pub(crate) struct Items {
    pages: RebuildStream,
    page: std::vec::IntoIter<Item>,
}

impl Items {
    /// The next item in key order; `None` at the end or on failure.
    pub async fn next(&mut self) -> Option<Item> {
        loop {
            match self.page.next() {
                None => self.page = self.pages.next().await?.into_iter(),
                item => return item,
            }
        }
    }

    /// See [`RebuildStream::end`].
    pub async fn end(self) -> Result<RebuildSummary, RebuildError> {
        self.pages.end().await
    }
}

impl RebuildStream {
    pub(crate) fn items(self) -> Items {
        Items { pages: self, page: Vec::new().into_iter() }
    }

    /// The next page in key order; `None` at the end or on failure.
    pub async fn next(&mut self) -> Option<Vec<Item>> {
        unless(self.shared.closing.closed(), self.pages.recv()).await.flatten()
    }

    /// The result, after the last item. The items are valid only if this succeeds.
    pub async fn end(self) -> Result<RebuildSummary, RebuildError> {
        let RebuildStream { pages, receiver, shared } = self;
        // Dropping the receiver cancels an unfinished rebuild.
        drop(pages);
        shared.reply(receiver).await
    }
}
