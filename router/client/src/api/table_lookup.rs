//! Tables by name. A request that does not know its table yet tells what it knows of its key, so that one look-up finds both
//! the table and the partition.

use crate::client::Client;
use crate::limits::CONFIRM_PATIENCE;
use evenkeel_caller::{Error, LookupMode, lock};
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::{LookUp, Sought};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::{Instant, timeout_at};

/// What is known of a request's key before its table is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyHint {
    /// Nothing that would help. The request then looks up once more.
    Nothing,
    /// The key, as [`encode_key`](crate::encode_key) makes it.
    Encoded(Vec<u8>),
    /// A stored item, as [`encode_item`](crate::encode_item) makes it, that has the key attributes, maybe among others.
    Item(Vec<u8>),
}

/// The name of a table that is called by its name or, as over HTTP, by its ARN. Region and account do not matter.
pub(crate) fn name_of(table: &str) -> &str {
    let in_arn = table.strip_prefix("arn:").and_then(|arn| arn.split_once(":table/"));
    in_arn.map_or(table, |(_, name)| name)
}

impl Client {
    /// The table of this name, being created or active, and a client for the request that needs it: what was looked up for
    /// the table need not be looked up again. `hint` is asked only if the table is not known.
    ///
    /// # Errors
    /// [`Error::TableNotFound`]; [`Error::TableInUse`] if the table is being created and has indexes, a stream or expiry;
    /// [`Error::Unavailable`] if no metadata server answers.
    pub async fn open_table(
        &self,
        name: &str,
        hint: impl FnOnce() -> KeyHint,
    ) -> Result<(Client, Arc<TableRow>), Error> {
        let (deadline, name) = (self.deadline(), name_of(name));
        let absent = || Error::TableNotFound { table: name.to_owned() };
        if name.is_empty() {
            // That is the catalogue's own table, for which nobody may ask.
            return Err(absent());
        }
        if let Some(table) = self.known_table(name) {
            return Ok((self.clone(), table));
        }
        let hint = hint();
        let (sought, key) = match &hint {
            KeyHint::Nothing => (Sought::Nothing, b"".as_slice()),
            KeyHint::Encoded(key) => (Sought::Owner, key.as_slice()),
            KeyHint::Item(item) => (Sought::Item, item.as_slice()),
        };
        let look_up = LookUp { table: name, sought, key };
        let (table, route) = self.caller().find_table(look_up, self.is_sure, deadline).await?;
        let mut client = self.clone();
        client.prefetched = route.map(Arc::new);
        Ok((client, table))
    }

    /// The table of this name, being created or active.
    ///
    /// # Errors
    /// Those of [`Client::open_table`].
    pub async fn table(&self, name: &str) -> Result<Arc<TableRow>, Error> {
        match self.known_table(name) {
            Some(table) => Ok(table),
            None => Ok(self.open_table(name, || KeyHint::Nothing).await?.1),
        }
    }

    fn known_table(&self, name: &str) -> Option<Arc<TableRow>> {
        if self.is_sure { None } else { lock(&self.inner().lookups.cache).table(name) }
    }

    /// A client of the same connections that trusts no table that it has heard of before. It is for a request that was
    /// refused because of its table: another one may have taken the name since.
    pub fn surely(&self) -> Client {
        let mut client = self.clone();
        (client.is_sure, client.prefetched) = (true, None);
        client
    }

    /// Remembers the places of so many partitions from now on, in place of
    /// [`ClientConfig::cached_routes`](crate::ClientConfig::cached_routes).
    pub fn cache_routes(&self, most: usize) {
        lock(&self.inner().lookups.cache).set_max(most);
    }

    /// The change of the catalogue up to which the client was last sure to know all tables.
    pub fn catalogue_version(&self) -> u64 {
        self.inner().tables_as_of.load(Ordering::Relaxed)
    }

    /// Whether the catalogue has changed since [`Client::catalogue_version`] was this; the client then learns anew of all
    /// tables that it uses. Ask this before you refuse a request because of a table's properties: a table of the same name
    /// may have been made since. [`Client::are_current`] says so of single tables, and costs less. If there is no quick
    /// answer, this returns false.
    pub async fn has_changed_since(&self, version: u64) -> bool {
        let soon = self.deadline().min(Instant::now() + CONFIRM_PATIENCE);
        timeout_at(soon, self.renew_tables(version, soon)).await.unwrap_or(false)
    }

    /// Forgets all tables if the catalogue has changed since then, and whoever is asked next has heard of it.
    async fn renew_tables(&self, version: u64, deadline: Instant) -> bool {
        let (inner, lookups) = (self.inner(), &self.inner().lookups);
        let latest = match inner.find_leader(deadline).await {
            Ok(leader) if leader.applied.0 > version => leader.applied.0,
            _ => return false,
        };
        if !lookups.servers.are_missing() {
            // No table has an empty name. The server answers once it has heard of all that there are.
            let nothing = LookUp { table: "", sought: Sought::Nothing, key: b"" };
            if lookups.ask(LookupMode::Consistent, nothing, deadline).answer(deadline).await.is_err() {
                return false;
            }
        }
        lock(&lookups.cache).forget_tables();
        inner.tables_as_of.fetch_max(latest, Ordering::Relaxed);
        true
    }
}
