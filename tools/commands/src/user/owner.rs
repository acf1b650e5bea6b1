//! Owners of declared users, such as a Helm release, and the removal of what an owner no longer declares.
//!
//! The record is a setting of the user. It is thus deleted and restored with the user, and earlier releases keep it.

use crate::error::CommandError;
use crate::output::eprint;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use evenkeel_client_core::{Client, Error, UserAction};
use evenkeel_model::catalogue::{SecurityRow, user_security_name};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const SETTING: &str = "owner";

/// Who has declared a user, and how.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub owner: String,
    /// Whether the declaration has a password, as opposed to one from `user password`.
    pub has_password: bool,
}

#[derive(Args, Clone, Debug)]
pub struct PruneArguments {
    /// The owner that declared them.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    owner: String,
    /// A name that the owner still declares; may be repeated.
    #[arg(long, value_name = "NAME")]
    keep: Vec<String>,
}

impl PruneArguments {
    /// Whether a user or role with this name and owner must go.
    pub fn covers(&self, name: &str, owner: Option<&str>) -> bool {
        owner == Some(&self.owner) && !self.keep.iter().any(|kept| kept == name)
    }

    /// Names those without an owner, since a declaration of an earlier release may have left them behind.
    pub fn report_unowned<'a>(&self, kind: &str, names: impl Iterator<Item = &'a str>) {
        let names = Vec::from_iter(names.filter(|name| !self.keep.iter().any(|kept| kept == name)));
        if !names.is_empty() {
            eprint(format_args!("these {kind} have no owner, and keep their access: {}", names.join(" ")));
        }
    }
}

impl Ownership {
    fn from_row(row: &SecurityRow) -> Option<Ownership> {
        serde_json::from_slice(&row.value).ok()
    }

    pub async fn read(client: &Client, user: &str) -> Result<Option<Ownership>, Error> {
        Ok(client
            .security_row(&user_security_name(user, SETTING))
            .await?
            .as_ref()
            .and_then(Ownership::from_row))
    }

    pub async fn write(&self, client: &Client, user: &str) -> Result<(), Error> {
        let value = serde_json::to_vec(self).expect("a string and a boolean are valid JSON");
        client.change_security(&user_security_name(user, SETTING), Some(value), None).await.map(drop)
    }
}

pub async fn prune(client: &Client, arguments: &PruneArguments) -> Result<Vec<Value>, CommandError> {
    let (users, rows) = (client.admin().users().await?, client.security_rows().await?);
    let owner = |user: &str| Some(Ownership::from_row(rows.get(&user_security_name(user, SETTING))?)?.owner);
    let names = users.iter().map(|user| user.name.as_str());
    let mut deleted = Vec::new();
    for name in names.clone().filter(|name| arguments.covers(name, owner(name).as_deref())) {
        match client.admin().change_user(name, UserAction::Delete).await {
            Ok(()) | Err(Error::UserNotFound { .. }) => {
                deleted.push(json!({ "UserName": name, "Deleted": true }))
            }
            Err(error) => return Err(error.into()),
        }
    }
    arguments.report_unowned("users", names.filter(|name| owner(name).is_none()));
    Ok(deleted)
}
