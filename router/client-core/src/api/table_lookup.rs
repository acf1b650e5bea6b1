//! Table look-up by name. A request for an uncached table supplies a key hint, so that one look-up finds both the table
//! and the partition.

use crate::client::Client;
use crate::erased::BoxFuture;
use crate::scope::is_arn;
use evenkeel_caller::{Error, lock};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::{Lookup, LookupTarget};
use std::sync::Arc;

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
}
