//! Owners of declared users, such as a Helm release, and the removal of what an owner no longer declares.
//!
//! The record is a setting of the user. It is thus deleted and restored with the user, and earlier releases keep it.

use crate::error::{CommandError, failure};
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
    /// Fail, and delete nothing, if none of the owner's would be left.
    #[arg(long)]
    unless_all: bool,
    /// Only list what would be deleted.
    #[arg(long)]
    pub dry_run: bool,
}

impl PruneArguments {
    /// The names that must go, among all users or roles with their owners.
    pub fn select(
        &self,
        kind: &str,
        all: Vec<(String, Option<String>)>,
    ) -> Result<Vec<String>, CommandError> {
        let (mut pruned, mut unowned, mut keeps_any) = (Vec::new(), Vec::new(), false);
        for (name, owner) in all {
            let is_kept = self.keep.contains(&name);
            match owner {
                Some(owner) if owner != self.owner => {}
                Some(_) if is_kept => keeps_any = true,
                Some(_) => pruned.push(name),
                None if is_kept => {}
                None => unowned.push(name),
            }
        }
        if self.unless_all && !keeps_any && !pruned.is_empty() {
            return Err(failure!(
                "nothing was deleted, because these are all {kind} of {}: {}",
                self.owner,
                pruned.join(" ")
            ));
        }
        // A declaration of an earlier release may have left them behind.
        if !unowned.is_empty() {
            eprint(format_args!("these {kind} have no owner, and keep their access: {}", unowned.join(" ")));
        }
        Ok(pruned)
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
    let owners = users.iter().map(|user| (user.name.clone(), owner(&user.name)));
    let names = arguments.select("users", owners.collect())?;
    for name in names.iter().filter(|_| !arguments.dry_run) {
        match client.admin().change_user(name, UserAction::Delete).await {
            Ok(()) | Err(Error::UserNotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(names.iter().map(|name| json!({ "UserName": name, "Deleted": !arguments.dry_run })).collect())
}
