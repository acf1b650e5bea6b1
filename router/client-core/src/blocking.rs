//! The client for programs without async code (feature `blocking`). A thread of its own drives the connections.

use crate::api::items::ItemStream;
use crate::client::ConnectError;
use crate::config::ClientConfig;
use crate::fork::PerProcess;
use evenkeel_caller::{Error, StoredItem};
use std::convert::Infallible;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::sleep;

/// Grace period for connections to notify nodes that they are closing.
const CLOSE_GRACE: Duration = Duration::from_millis(100);

/// A blocking client. Clones share connections, which close when the last clone is dropped, even if derived handles
/// remain.
#[derive(Clone)]
pub struct Client {
    // Dropped first, so that its connections end while they are still driven.
    client: crate::Client,
    driver: Arc<PerProcess<Driver>>,
}

/// The thread that drives the connections.
struct Driver {
    runtime: Handle,
    /// The thread ends when this is dropped.
    _stop: oneshot::Sender<Infallible>,
}

impl Driver {
    fn start() -> Result<Driver, Error> {
        let failed =
            |error: io::Error| Error::unavailable(format!("cannot start the client's IO thread: {error}"));
        let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let handle = runtime.handle().clone();
        let (wanted, unwanted) = oneshot::channel();
        let run = move || {
            evenkeel_tasks::block_on(&runtime, async {
                // Nothing is ever sent.
                let _ = unwanted.await;
                sleep(CLOSE_GRACE).await;
            });
        };
        evenkeel_tasks::spawn_thread("evenkeel-client", run).map_err(failed)?;
        Ok(Driver { runtime: handle, _stop: wanted })
    }
}

/// This process's runtime. In a forked process, first starts it and moves the client there with `renew`.
fn runtime(driver: &PerProcess<Driver>, renew: impl FnOnce() -> Result<(), Error>) -> &Handle {
    let renewed = driver.renew(|_| Driver::start()).and_then(|_| {
        // Also if the driver is current: the thread that started it may not have moved the client yet.
        let _context = driver.runtime.enter();
        renew()
    });
    if let Err(error) = renewed {
        panic!("cannot reconnect after fork: {error}");
    }
    &driver.runtime
}

impl Client {
    /// As [`crate::Client::from_file`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Client, ConnectError> {
        Ok(Client::connect(ClientConfig::from_file(path.as_ref())?)?)
    }

    /// Like [`crate::Client::connect`].
    pub fn connect(config: ClientConfig) -> Result<Client, Error> {
        let driver = Driver::start()?;
        let client = driver.runtime.block_on(crate::Client::connect(config))?;
        Ok(Client { client, driver: Arc::new(PerProcess::new(driver)) })
    }

    /// Blocks this thread on a request or any other future.
    ///
    /// # Panics
    /// If it is called by async code, which must not block, or if a forked process cannot create a thread or socket.
    pub fn wait<F: IntoFuture>(&self, request: F) -> F::Output {
        runtime(&self.driver, || self.client.renew_after_fork()).block_on(request.into_future())
    }

    /// The items of a stream. Each step waits for the next one.
    pub fn iterate(&self, mut items: ItemStream) -> impl Iterator<Item = Result<StoredItem, Error>> {
        std::iter::from_fn(move || self.wait(items.next()))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.fmt(f)
    }
}

impl Deref for Client {
    type Target = crate::Client;

    fn deref(&self) -> &crate::Client {
        runtime(&self.driver, || self.client.renew_after_fork());
        &self.client
    }
}

/// A blocking [`crate::FailoverClient`]: `client.wait(client.read(|region| region.items("ships").get("Meteor")))`.
#[derive(Clone)]
pub struct FailoverClient {
    // Dropped first, as in `Client`.
    client: crate::FailoverClient,
    driver: Arc<PerProcess<Driver>>,
}

impl FailoverClient {
    /// Like [`crate::FailoverClient::from_files`].
    pub fn from_files(
        regions: impl IntoIterator<Item = (impl Into<String>, impl AsRef<Path>)>,
    ) -> Result<FailoverClient, ConnectError> {
        let driver = Arc::new(PerProcess::new(Driver::start()?));
        let client = driver.runtime.block_on(crate::FailoverClient::from_files(regions))?;
        Ok(FailoverClient { client, driver })
    }

    /// Like [`crate::FailoverClient::connect`].
    pub fn connect(regions: Vec<(String, ClientConfig)>) -> Result<FailoverClient, Error> {
        let driver = Arc::new(PerProcess::new(Driver::start()?));
        let client = driver.runtime.block_on(crate::FailoverClient::connect(regions))?;
        Ok(FailoverClient { client, driver })
    }

    /// Blocks this thread on a request or any other future.
    ///
    /// # Panics
    /// If it is called by async code, which must not block, or if a forked process cannot create a thread or socket.
    pub fn wait<F: IntoFuture>(&self, request: F) -> F::Output {
        runtime(&self.driver, || self.client.renew_after_fork()).block_on(request.into_future())
    }
}

impl fmt::Debug for FailoverClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.client.fmt(f)
    }
}

impl Deref for FailoverClient {
    type Target = crate::FailoverClient;

    fn deref(&self) -> &crate::FailoverClient {
        runtime(&self.driver, || self.client.renew_after_fork());
        &self.client
    }
}
