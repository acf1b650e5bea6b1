//! Security settings. A client that follows users also caches these.

use crate::admin::control::control_requests;
use crate::client::Client;
use evenkeel_caller::Error;
use evenkeel_model::catalogue::{
    SecurityRow, SecurityRows, security_key, security_prefix, security_prefix_of,
};
use evenkeel_model::limits::SORT_KEY_BYTES_MAX;
use evenkeel_wire::decode;
use evenkeel_wire::message::{ChangeSecurity, SecurityChanged};
use std::sync::Arc;
use tokio::sync::watch;

#[doc(hidden)]
impl Client {
    /// Writes or deletes a setting. Returns its revision, or `None` if it did not have the expected one; 0 stands for
    /// an absent setting.
    pub async fn change_security(
        &self,
        name: &str,
        value: Option<Vec<u8>>,
        expected_revision: Option<u64>,
    ) -> Result<Option<u64>, Error> {
        let request = ChangeSecurity { name: name.to_owned(), value, expected_revision };
        let revision = self.submit(&request).await?;
        // The change is durable. If this fails, the cache catches up by itself.
        let _ = self.inner().refresh_users(self.deadline()).await;
        Ok(revision)
    }

    /// Reads all settings from the catalogue.
    pub async fn security_rows(&self) -> Result<SecurityRows, Error> {
        Ok(self.catalogue_rows(security_prefix(), SecurityRow::from_attributes).await?.into_iter().collect())
    }

    /// Reads the settings whose names have this prefix from the catalogue.
    pub async fn security_rows_with_prefix(&self, prefix: &str) -> Result<Vec<SecurityRow>, Error> {
        self.catalogue_rows(security_prefix_of(prefix), SecurityRow::from_attributes).await
    }

    /// Reads one setting from the catalogue.
    pub async fn security_row(&self, name: &str) -> Result<Option<SecurityRow>, Error> {
        if name.len() > SORT_KEY_BYTES_MAX {
            return Ok(None);
        }
        let rows = self.catalogue_rows(security_key(name), SecurityRow::from_attributes).await?;
        Ok(rows.into_iter().find(|row| row.name == name))
    }

    /// Waits until the cached settings are current.
    pub async fn refresh_security(&self) -> Result<(), Error> {
        self.inner().refresh_users(self.deadline()).await
    }

    /// The cached settings.
    pub fn known_security(&self) -> Arc<SecurityRows> {
        self.inner().user_cache.security.load_full()
    }

    /// Subscribes to the cached settings.
    pub fn watch_security(&self) -> watch::Receiver<Arc<SecurityRows>> {
        self.inner().user_cache.security_changes.subscribe()
    }
}

control_requests!(as RepeatableWrite: ChangeSecurity => Option<u64>, |frame| {
    decode::<SecurityChanged>(frame).map(|changed| changed.is_applied.then(|| changed.revision.into()))
});
