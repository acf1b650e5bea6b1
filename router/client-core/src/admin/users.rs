//! API users. The control plane creates and updates them; programs that authenticate requests cache them.
//!
//! Secrets stay encrypted here; this crate cannot decrypt them.

use crate::admin::Admin;
use crate::admin::control::{Control, control_requests};
use crate::client::Client;
use evenkeel_caller::Error;
use evenkeel_model::ItemView;
use evenkeel_model::catalogue::{PasswordHash, Permissions, UserRow, users_prefix};
use evenkeel_wire::decode;
use evenkeel_wire::message::{self, Done};
use std::collections::HashMap;
use std::sync::Arc;

pub use evenkeel_wire::message::{NewAccessKey, UserAction};

/// An access key from the catalogue, with its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownKey {
    /// The user name.
    pub user: Arc<str>,
    /// The encrypted secret.
    pub sealed_secret: Vec<u8>,
    /// The user's permissions.
    pub rights: Arc<Permissions>,
}

/// A user from the catalogue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownUser {
    /// The user's permissions.
    pub rights: Arc<Permissions>,
    /// SHA-256 of the password for admin endpoints.
    pub pass: Option<PasswordHash>,
}

/// A user update; omitted fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserSettings {
    /// Creates the user with this access key. If `None`, the user must exist.
    pub create: Option<NewAccessKey>,
    /// The user's permissions. A user that is created without them may do nothing.
    pub rights: Option<Permissions>,
    /// SHA-256 of the password for admin endpoints.
    pub pass: Option<PasswordHash>,
}

/// A snapshot of all users.
#[derive(Default)]
pub(crate) struct Users {
    by_key: HashMap<String, Arc<KnownKey>>,
    by_name: HashMap<Arc<str>, KnownUser>,
}

impl Users {
    /// Decodes users from catalogue keys and rows, skipping undecodable rows.
    pub(crate) fn read<'a>(rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Users {
        let mut users = Users::default();
        for (_, row) in rows {
            let row = ItemView::parse(row).map_err(|error| error.to_string());
            let row = row.and_then(|row| {
                UserRow::from_attributes(&row.to_attributes()).map_err(|error| error.to_string())
            });
            match row {
                Ok(row) => users.add(row),
                Err(reason) => tracing::warn!(reason, "a user in the catalogue cannot be read"),
            }
        }
        users
    }

    fn add(&mut self, row: UserRow) {
        let user: Arc<str> = Arc::from(row.name);
        let rights = Arc::new(row.rights);
        for key in row.keys {
            let user = user.clone();
            let rights = rights.clone();
            let sealed_secret = key.sealed_secret;
            self.by_key.insert(key.id, Arc::new(KnownKey { user, sealed_secret, rights }));
        }
        self.by_name.insert(user, KnownUser { rights, pass: row.pass });
    }
}

#[doc(hidden)]
impl Admin<'_> {
    /// Creates, updates or deletes a user. Routers see the change shortly afterwards.
    ///
    /// # Errors
    /// [`Error::UserExists`], [`Error::UserNotFound`], [`Error::Invalid`], and other write errors.
    pub async fn change_user(self, name: &str, action: UserAction) -> Result<(), Error> {
        if let UserAction::Create(key) = action {
            return self.set_user(name, UserSettings { create: Some(key), ..UserSettings::default() }).await;
        }
        let request = message::ChangeUser { name: name.to_owned(), action };
        self.client.inner().call(&Control(&request), self.client.deadline()).await
    }

    /// Sets a user's permissions and password, optionally creating the user. Routers see the change shortly afterwards.
    ///
    /// # Errors
    /// Those of [`Admin::change_user`].
    pub async fn set_user(self, name: &str, settings: UserSettings) -> Result<(), Error> {
        let UserSettings { create, rights, pass } = settings;
        // Nodes up to 0.4.0 would give a new user all permissions.
        let rights = rights.or_else(|| create.is_some().then(|| Permissions::Only([].into())));
        let rights = rights.map(|rights| rights.words());
        let request = message::SetUser { name: name.to_owned(), create, rights, pass };
        self.client.inner().call(&Control(&request), self.client.deadline()).await
    }

    /// All users, by name.
    pub async fn users(self) -> Result<Vec<UserRow>, Error> {
        self.client.catalogue_rows(users_prefix(), UserRow::from_attributes).await
    }
}

#[doc(hidden)]
impl Client {
    /// Finds an access key by ID; requires [`ClientConfig::follow_users`](crate::ClientConfig::follow_users). A miss
    /// refreshes the cache, and concurrent misses share the refresh.
    pub async fn access_key(&self, id: &str) -> Result<Option<Arc<KnownKey>>, Error> {
        if let Some(known) = self.known_access_key(id) {
            return Ok(Some(known));
        }
        self.inner().refresh_users(self.deadline()).await?;
        Ok(self.known_access_key(id))
    }

    /// Any of the access keys that are known, with its id.
    pub fn some_access_key(&self) -> Option<(String, Arc<KnownKey>)> {
        let users = self.inner().user_cache.users();
        users.by_key.iter().next().map(|(id, key)| (id.clone(), key.clone()))
    }

    /// Finds a user by name. A miss refreshes the cache, as in [`access_key`](Client::access_key).
    pub async fn user(&self, name: &str) -> Result<Option<KnownUser>, Error> {
        if let Some(known) = self.known_user(name) {
            return Ok(Some(known));
        }
        self.inner().refresh_users(self.deadline()).await?;
        Ok(self.known_user(name))
    }

    /// The cached user of this name, if the client follows users.
    pub fn known_user(&self, name: &str) -> Option<KnownUser> {
        self.inner().user_cache.users().by_name.get(name).cloned()
    }

    fn known_access_key(&self, id: &str) -> Option<Arc<KnownKey>> {
        self.inner().user_cache.users().by_key.get(id).cloned()
    }
}

control_requests!(
    message::ChangeUser => (), |frame| decode::<Done>(frame).map(drop);
    message::SetUser => (), |frame| decode::<Done>(frame).map(drop);
);
