//! The client: the internal one, with conversions around its calls. Each public module adds the calls of its subject.

use crate::model::catalogue::cache::RowCache;
use crate::{ClientConfig, ClientStatistics, ConnectError, Error, OperationLatencies};
use evenkeel_client_core as internal;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A client of one cluster. Clones share connections and the route cache. Dropping the last clone stops its tasks and
/// connections.
///
/// Every operation, including retries, ends within [`ClientConfig::timeout`] or the timeout given to
/// [`Client::within`]. Dropping an operation's future discards the response: a write that was sent may still be
/// applied, and a transaction that has started commits or aborts in the background.
///
/// Once the runtime on which it connected has shut down, operations fail with [`Error::Closed`].
///
/// An application needs few of the methods on this page. Most others are for routers and operators, and are marked so.
///
/// | to | call |
/// |---|---|
/// | connect and close | [`from_file`](Self::from_file), [`connect`](Self::connect), [`finish`](Self::finish) |
/// | read and write | [`items`](Self::items), [`batch`](Self::batch), [`transaction`](Self::transaction) |
/// | manage tables | [`ensure_table`](Self::ensure_table), [`list_tables`](Self::list_tables), [`delete_table`](Self::delete_table) |
#[derive(Clone)]
pub struct Client {
    pub(crate) core: internal::Client,
    pub(crate) rows: Arc<RowCache>,
}

/// For applications: connecting and closing.
impl Client {
    /// Connects using the `client.toml` written by `evenkeel dev` or `evenkeel init`, or the directory containing it.
    ///
    /// # Errors
    /// A file that cannot be used, by its path; and those of [`Client::connect`].
    pub async fn from_file(path: impl AsRef<Path>) -> Result<Client, ConnectError> {
        Ok(Client::new(internal::Client::from_file(path).await?))
    }

    /// Finds the cluster by its seeds, and its metadata servers.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a configuration that cannot be used; [`Error::Seeds`] with the failure of each seed; failures
    /// to read the catalogue, of which one row is enough.
    pub async fn connect(config: ClientConfig) -> Result<Client, Error> {
        Ok(Client::new(internal::Client::connect(config.into()).await?))
    }

    /// A clone with this timeout per operation, including retries. Cheap enough to create per request.
    pub fn within(&self, timeout: Duration) -> Client {
        self.with_core(self.core.within(timeout))
    }

    /// A clone whose operations share the deadline of one operation starting now.
    pub fn for_one_request(&self) -> Client {
        self.with_core(self.core.for_one_request())
    }

    /// An untraced clone with its own timeout, for work that continues after a response.
    pub fn untraced(&self) -> Client {
        self.with_core(self.core.untraced())
    }

    /// The client's counters.
    pub fn statistics(&self) -> ClientStatistics {
        self.core.statistics()
    }

    /// Datagrams that the kernel has dropped at the client's socket, usually because its receive buffer was full.
    ///
    /// This reads `/proc`, so call it to collect metrics, not per request. `None` on other systems than Linux, and once
    /// the socket is closed.
    pub fn udp_receive_drops(&self) -> Option<u64> {
        self.core.udp_receive_drops()
    }

    /// Item operation latencies by kind, omitting unused kinds.
    pub fn latencies(&self) -> Vec<OperationLatencies> {
        self.core.latencies()
    }

    /// Shuts down the client and all clones gracefully: new operations fail with [`Error::Closed`], and those in flight,
    /// including dropped transactions, complete or time out.
    /// Multi-operation work, such as a paged scan, may fail between operations. A client with
    /// [`ClientConfig::tells_as`] first spends up to a second reporting availability.
    pub async fn finish(&self) {
        self.core.finish().await
    }

    /// Closes the client and all clones, and waits until the nodes are notified. In-flight operations fail.
    pub async fn close(&self) {
        self.core.close().await
    }

    pub(crate) fn new(core: internal::Client) -> Client {
        Client { core, rows: Arc::default() }
    }

    /// A client around a clone of this one's core.
    pub(crate) fn with_core(&self, core: internal::Client) -> Client {
        Client { core, rows: self.rows.clone() }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.core.fmt(f)
    }
}
