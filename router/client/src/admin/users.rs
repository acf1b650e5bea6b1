//! Users of the API. The control plane makes and changes them; programs that verify requests follow
//! them.
//!
//! Secrets pass through here sealed; this crate has no means to open them.

use crate::admin::control::{Control, control_requests};
use crate::client::Client;
use evenkeel_caller::Error;
use evenkeel_model::ItemView;
use evenkeel_model::catalogue::{PassHash, Rights, UserRow, users_prefix};
use evenkeel_wire::decode;
use evenkeel_wire::message::{self, Done};
use std::collections::HashMap;
use std::sync::Arc;

pub use evenkeel_wire::message::{NewAccessKey, UserAction};

/// An access key as the catalogue has it, with its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownKey {
    /// Whose it is.
    pub user: Arc<str>,
    /// Its secret, sealed.
    pub sealed_secret: Vec<u8>,
    /// What the user may do.
    pub rights: Arc<Rights>,
}

/// A user as the catalogue has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownUser {
    /// What the user may do.
    pub rights: Arc<Rights>,
    /// SHA-256 of the user's pass, which admin endpoints ask for.
    pub pass: Option<PassHash>,
}

/// What is set about a user; whatever is left out stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserSettings {
    /// The access key with which the user is made; without one it must be there.
    pub create: Option<NewAccessKey>,
    /// What it may do.
    pub rights: Option<Rights>,
    /// SHA-256 of its pass, which admin endpoints ask for.
    pub pass: Option<PassHash>,
}

/// All users at one moment.
#[derive(Default)]
pub(crate) struct Users {
    by_key: HashMap<String, Arc<KnownKey>>,
    by_name: HashMap<Arc<str>, KnownUser>,
}

impl Users {
    /// The users in these rows of the catalogue, each with its key. A row that cannot be read is left out.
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
        let (user, rights): (Arc<str>, _) = (Arc::from(row.name), Arc::new(row.rights));
        for key in row.keys {
            let (user, rights, sealed_secret) = (user.clone(), rights.clone(), key.sealed_secret);
            self.by_key.insert(key.id, Arc::new(KnownKey { user, sealed_secret, rights }));
        }
        self.by_name.insert(user, KnownUser { rights, pass: row.pass });
    }
}

impl Client {
    /// Makes, changes or deletes a user. Routers know of it a moment later.
    ///
    /// # Errors
    /// [`Error::UserExists`], [`Error::UserNotFound`], [`Error::Invalid`], and the others of writes.
    pub async fn change_user(&self, name: &str, action: UserAction) -> Result<(), Error> {
        let request = message::ChangeUser { name: name.to_owned(), action };
        self.inner().call(&Control(&request), self.deadline()).await
    }

    /// Sets what else belongs to a user, or makes one with it. Routers know of it a moment later.
    ///
    /// # Errors
    /// Those of [`Client::change_user`]; [`Error::Internal`] from a cluster of a version without rights.
    pub async fn set_user(&self, name: &str, settings: UserSettings) -> Result<(), Error> {
        let UserSettings { create, rights, pass } = settings;
        let rights = rights.map(|rights| rights.words());
        let request = message::SetUser { name: name.to_owned(), create, rights, pass };
        self.inner().call(&Control(&request), self.deadline()).await
    }

    /// All users, by name.
    ///
    /// # Errors
    /// Those of reads.
    pub async fn users(&self) -> Result<Vec<UserRow>, Error> {
        self.catalogue_rows(users_prefix(), UserRow::from_attributes).await
    }

    /// The access key of this id, if the client follows users (see
    /// [`ClientConfig::follow_users`](crate::ClientConfig::follow_users)). If it is not known, the cluster is asked once more;
    /// all callers that miss one share that question.
    ///
    /// # Errors
    /// Nobody who holds the catalogue answers.
    pub async fn access_key(&self, id: &str) -> Result<Option<Arc<KnownKey>>, Error> {
        if let Some(known) = self.known_access_key(id) {
            return Ok(Some(known));
        }
        self.inner().refresh_users(self.deadline()).await?;
        Ok(self.known_access_key(id))
    }

    /// Any of the access keys that are known, with its id.
    pub fn some_access_key(&self) -> Option<(String, Arc<KnownKey>)> {
        let users = self.inner().mirror.users();
        users.by_key.iter().next().map(|(id, key)| (id.clone(), key.clone()))
    }

    /// Whether there is a user of this name. If it is not known, the cluster is asked once more, as in
    /// [`access_key`](Client::access_key).
    ///
    /// # Errors
    /// Nobody who holds the catalogue answers.
    pub async fn is_user(&self, name: &str) -> Result<bool, Error> {
        Ok(self.user(name).await?.is_some())
    }

    /// The user of this name. If it is not known, the cluster is asked once more, as in
    /// [`access_key`](Client::access_key).
    ///
    /// # Errors
    /// Nobody who holds the catalogue answers.
    pub async fn user(&self, name: &str) -> Result<Option<KnownUser>, Error> {
        if let Some(known) = self.known_user(name) {
            return Ok(Some(known));
        }
        self.inner().refresh_users(self.deadline()).await?;
        Ok(self.known_user(name))
    }

    /// The user of this name, if the client follows users and has heard of this one.
    pub fn known_user(&self, name: &str) -> Option<KnownUser> {
        self.inner().mirror.users().by_name.get(name).cloned()
    }

    fn known_access_key(&self, id: &str) -> Option<Arc<KnownKey>> {
        self.inner().mirror.users().by_key.get(id).cloned()
    }
}

control_requests!(
    message::ChangeUser => (), |frame| decode::<Done>(frame).map(drop);
    message::SetUser => (), |frame| decode::<Done>(frame).map(drop);
);
