//! Table look-up by name. A request for an uncached table supplies a key hint, so that one look-up finds both the table
//! and the partition.

use crate::client::Client;
use crate::erased::BoxFuture;
use crate::limits::CONFIRM_TIMEOUT;
use crate::scope::is_arn;
use evenkeel_caller::{Error, LookupMode, lock};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::{Lookup, LookupTarget};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::{Instant, timeout_at};

/// What is known of a request's key before the table's schema is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyHint {
    /// No hint; the request needs a second look-up.
    Nothing,
    /// A key encoded by [`encode_key`](crate::encode_key).
    Encoded(Vec<u8>),
    /// An item encoded by [`encode_item`](crate::encode_item) that includes the key attributes.
    Item(Vec<u8>),
}

/// Extracts the table name from a name or ARN, without the checks of [`Client::local_name`].
pub(crate) fn name_of(table: &str) -> &str {
    let in_arn = table.strip_prefix("arn:").and_then(|arn| arn.split_once(":table/"));
    in_arn.map_or(table, |(_, name)| name)
}

impl Client {
    /// Returns a creating or active table, and a client whose next request reuses the route looked up with it. `hint`
    /// is called only on a cache miss.
    #[doc(hidden)]
    pub async fn open_table(
        &self,
        mut name: &str,
        hint: impl FnOnce() -> KeyHint,
    ) -> Result<(Client, Arc<TableRow>), Error> {
        if is_arn(name) {
            name = self.name_in_arn(name).await?;
        }
        if name.is_empty() {
            // That name is the catalogue's, which is not accessible.
            return Err(Error::TableNotFound { table: String::new() });
        }
        if let Some(table) = self.cached_table(name) {
            return Ok((self.clone(), table));
        }
        self.fetch_table(name, hint()).await
    }

    fn fetch_table<'a>(
        &'a self,
        name: &'a str,
        hint: KeyHint,
    ) -> BoxFuture<'a, Result<(Client, Arc<TableRow>), Error>> {
        Box::pin(async move {
            let (sought, key) = match hint {
                KeyHint::Nothing => (LookupTarget::Nothing, Vec::new()),
                KeyHint::Encoded(key) => (LookupTarget::Owner, key),
                KeyHint::Item(item) => (LookupTarget::Item, item),
            };
            let look_up = Lookup { table: name, sought, key: &key };
            let (table, route) = self.caller().find_table(look_up, self.is_strong, self.deadline()).await?;
            let mut client = self.clone();
            client.prefetched = route.map(Arc::new);
            Ok((client, table))
        })
    }

    /// The table of this name, being created or active.
    ///
    /// # Errors
    /// Those of [`Client::open_table`].
    pub async fn table(&self, name: &str) -> Result<Arc<TableRow>, Error> {
        match self.cached_table(name) {
            Some(table) => Ok(table),
            None => Ok(self.open_table(name, || KeyHint::Nothing).await?.1),
        }
    }

    fn cached_table(&self, name: &str) -> Option<Arc<TableRow>> {
        if self.is_strong {
            return None;
        }
        // An importing table is cached for the sake of the router that loads it.
        lock(&self.inner().lookups.cache).table(name).filter(|table| !table.is_importing())
    }

    /// A clone that bypasses cached tables, for retrying a request whose table may have been recreated.
    #[doc(hidden)]
    pub fn surely(&self) -> Client {
        let mut client = self.clone();
        (client.is_strong, client.prefetched) = (true, None);
        client
    }

    /// Sets the route cache capacity, overriding [`ClientConfig::cached_routes`](crate::ClientConfig::cached_routes).
    #[doc(hidden)]
    pub fn cache_routes(&self, most: usize) {
        lock(&self.inner().lookups.cache).set_max(most);
    }

    /// The catalogue version at which the cached tables were last known to be current.
    #[doc(hidden)]
    pub fn catalogue_version(&self) -> u64 {
        self.inner().tables_as_of.load(Ordering::Relaxed)
    }

    /// Whether the catalogue has changed since this [`Client::catalogue_version`]; if so, the table cache is cleared.
    /// Call this before rejecting a request for a table's properties, since the table may have been recreated.
    /// [`Client::are_current`] checks single tables more cheaply. Returns false if there is no prompt response.
    #[doc(hidden)]
    pub async fn has_changed_since(&self, version: u64) -> bool {
        let soon = self.deadline().min(Instant::now() + CONFIRM_TIMEOUT);
        timeout_at(soon, self.refresh_tables(version, soon)).await.unwrap_or(false)
    }

    /// Clears the table cache if the catalogue has changed since `version`, once the metadata server has caught up.
    fn refresh_tables(&self, version: u64, deadline: Instant) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let (inner, lookups) = (self.inner(), &self.inner().lookups);
            let latest = match inner.find_leader(deadline).await {
                Ok(applied) if applied.0 > version => applied.0,
                _ => return false,
            };
            // No table has an empty name. The server responds once it has caught up with all tables.
            let nothing = Lookup { table: "", sought: LookupTarget::Nothing, key: b"" };
            lookups.servers.pin();
            if lookups.ask(LookupMode::Consistent, nothing, deadline).answer(deadline).await.is_err() {
                return false;
            }
            lock(&lookups.cache).clear_tables();
            inner.tables_as_of.fetch_max(latest, Ordering::Relaxed);
            true
        })
    }
}
