//! The way from cores to the thread that speaks to the object store.
//!
//! ```text
//! core ── Courier ── requests ──► Runner ── store
//!            ▲────── answers ───────┘
//! ```
//!
//! Requests wait for their turn at the store's end. They are few: each task of a core has one under way.

use crate::closing::Closing;
use crate::form::Item;
use crate::limits::PAGES_WAITING_MAX;
use crate::names::{BaseName, Folder};
use crate::patient::{CourierLimits, Health};
use crate::plan::Plan;
use crate::runner::Runner;
use crate::tidy::{Tidied, Window};
use crate::wanted::{RebuildError, Rebuilt, Wanted};
use bytes::Bytes;
use evenkeel_host::together::unless;
use evenkeel_host::{Listed, ObjectError};
use evenkeel_model::ClusterId;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Takes what came of a request.
pub(crate) type Answer<T, E> = oneshot::Sender<Result<T, E>>;

/// What cores ask for; see the methods of [`Courier`].
pub(crate) enum Request {
    Put { name: String, content: Bytes, answer: Answer<(), ObjectError> },
    Get { name: String, answer: Answer<Bytes, ObjectError> },
    List { folder: String, after: String, answer: Answer<Listed, ObjectError> },
    Plan { wanted: Wanted, answer: Answer<Plan, RebuildError> },
    Rebuild { wanted: Wanted, pages: mpsc::Sender<Vec<Item>>, answer: Answer<Rebuilt, RebuildError> },
    Hash { wanted: Wanted, answer: Answer<Rebuilt, RebuildError> },
    Extend { wanted: Wanted, answer: Answer<Rebuilt, RebuildError> },
    Confirm { base: (Folder, BaseName), answer: Answer<(), RebuildError> },
    Tidy { windows: Vec<Window>, others_from_ms: u64, answer: Answer<Tidied, RebuildError> },
}

/// What both ends know.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub closing: Closing,
    pub health: Arc<Health>,
}

/// A core's end of the way. A clone leads to the same store.
#[derive(Clone, Debug)]
pub struct Courier {
    requests: mpsc::UnboundedSender<Request>,
    shared: Arc<Shared>,
}

/// Content that is being rebuilt.
#[derive(Debug)]
pub struct Rebuilding {
    pages: mpsc::Receiver<Vec<Item>>,
    answered: oneshot::Receiver<Result<Rebuilt, RebuildError>>,
    shared: Arc<Shared>,
}

/// A way to the archive of a cluster.
pub fn courier(cluster: ClusterId, limits: CourierLimits) -> (Courier, Runner) {
    let (requests, asked) = mpsc::unbounded_channel();
    let shared = Arc::<Shared>::default();
    (Courier { requests, shared: Arc::clone(&shared) }, Runner::new(cluster, limits, asked, shared))
}

impl Shared {
    /// What came of a request, unless the way is closed before.
    async fn answer<T, E: From<ObjectError>>(
        &self,
        answered: oneshot::Receiver<Result<T, E>>,
    ) -> Result<T, E> {
        match unless(self.closing.closed(), answered).await {
            Some(Ok(result)) => result,
            // The other end is gone, or was told to leave everything.
            Some(Err(_)) | None => Err(ObjectError::Away("closing".to_owned()).into()),
        }
    }
}

impl Courier {
    fn send(&self, request: Request) {
        // If the other end is gone, so is what would take the answer, and that is noticed.
        let _ = self.requests.send(request);
    }

    async fn ask<T, E: From<ObjectError>>(
        &self,
        request: impl FnOnce(Answer<T, E>) -> Request,
    ) -> Result<T, E> {
        let (answer, answered) = oneshot::channel();
        self.send(request(answer));
        self.shared.answer(answered).await
    }

    /// Stores an object. It is tried again [for a while](crate::limits::TRIED_FOR).
    ///
    /// # Errors
    /// See [`ObjectError`].
    pub async fn put(&self, name: String, content: Bytes) -> Result<(), ObjectError> {
        self.ask(|answer| Request::Put { name, content, answer }).await
    }

    /// The content of an object.
    ///
    /// # Errors
    /// See [`ObjectError`].
    pub async fn get(&self, name: String) -> Result<Bytes, ObjectError> {
        self.ask(|answer| Request::Get { name, answer }).await
    }

    /// The objects in a folder whose names come behind `after`, as [`Objects::list`](evenkeel_host::Objects::list) gives
    /// them.
    ///
    /// # Errors
    /// See [`ObjectError`].
    pub async fn list(&self, folder: String, after: String) -> Result<Listed, ObjectError> {
        self.ask(|answer| Request::List { folder, after, answer }).await
    }

    /// Finds a way to what is wanted.
    ///
    /// # Errors
    /// See [`plan`](crate::plan()).
    pub async fn plan(&self, wanted: Wanted) -> Result<Plan, RebuildError> {
        self.ask(|answer| Request::Plan { wanted, answer }).await
    }

    /// Begins to rebuild what is wanted.
    pub fn rebuild(&self, wanted: Wanted) -> Rebuilding {
        let (pages, taken) = mpsc::channel(PAGES_WAITING_MAX);
        let (answer, answered) = oneshot::channel();
        self.send(Request::Rebuild { wanted, pages, answer });
        Rebuilding { pages: taken, answered, shared: Arc::clone(&self.shared) }
    }

    /// Rebuilds what is wanted and keeps nothing of it.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub async fn hash(&self, wanted: Wanted) -> Result<Rebuilt, RebuildError> {
        self.ask(|answer| Request::Hash { wanted, answer }).await
    }

    /// Rebuilds what is wanted and stores it as a base.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub async fn extend(&self, wanted: Wanted) -> Result<Rebuilt, RebuildError> {
        self.ask(|answer| Request::Extend { wanted, answer }).await
    }

    /// Stores the manifest of a base under the name of one that is sure.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub async fn confirm(&self, base: (Folder, BaseName)) -> Result<(), RebuildError> {
        self.ask(|answer| Request::Confirm { base, answer }).await
    }

    /// Deletes what nobody needs any more.
    ///
    /// # Errors
    /// See [`tidy`](crate::tidy()).
    pub async fn tidy(&self, windows: Vec<Window>, others_from_ms: u64) -> Result<Tidied, RebuildError> {
        self.ask(|answer| Request::Tidy { windows, others_from_ms, answer }).await
    }

    /// Ends everything that waits for the store, on all cores.
    pub fn close(&self) {
        self.shared.closing.close();
    }

    /// Since when the store does not do its work, in milliseconds since the Unix epoch, and what it says; nothing if it
    /// does.
    pub fn failing(&self) -> Option<(u64, String)> {
        self.shared.health.failing()
    }
}

/// The same, an item at a time.
pub(crate) struct Items {
    pages: Rebuilding,
    page: std::vec::IntoIter<Item>,
}

impl Items {
    /// The next item, in the order of keys; nothing at the end, or when it fails.
    pub async fn next(&mut self) -> Option<Item> {
        loop {
            match self.page.next() {
                None => self.page = self.pages.next().await?.into_iter(),
                item => return item,
            }
        }
    }

    /// See [`Rebuilding::end`].
    pub async fn end(self) -> Result<Rebuilt, RebuildError> {
        self.pages.end().await
    }
}

impl Rebuilding {
    /// Gives it out an item at a time.
    pub(crate) fn items(self) -> Items {
        Items { pages: self, page: Vec::new().into_iter() }
    }

    /// The next items, in the order of keys; nothing at the end, or when it fails.
    pub async fn next(&mut self) -> Option<Vec<Item>> {
        unless(self.shared.closing.closed(), self.pages.recv()).await.flatten()
    }

    /// What came out, once there are no more items. Only then they are what was wanted.
    ///
    /// # Errors
    /// See [`RebuildError`].
    pub async fn end(self) -> Result<Rebuilt, RebuildError> {
        let Rebuilding { pages, answered, shared } = self;
        // Whoever does not want the rest ends it.
        drop(pages);
        shared.answer(answered).await
    }
}
