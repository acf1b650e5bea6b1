//! Copies the users of a lost cluster into a new one.

use super::policies::restore_user_policies;
use crate::archive::Catalogue;
use crate::error::{CommandError, failure};
use crate::output::eprint;
use crate::user::{NoKeyFile, is_key_of, read_key_file, wrong_key_file};
use clap::Args;
use evenkeel_client_core::{Client, NewAccessKey, UserAction, UserSettings};
use evenkeel_model::catalogue::UserRow;
use evenkeel_model::cold::SortedSet;
use std::path::{Path, PathBuf};

/// Whether users are copied, and how their secrets are checked.
#[derive(Args, Clone, Debug)]
pub struct UserArguments {
    /// Restore no users, for example because the lost cluster's key file is lost too.
    #[arg(long)]
    without_users: bool,
    /// The key file of the new cluster's routers, if the client configuration names none.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl UserArguments {
    /// The users of the lost cluster that the new one lacks. Their secrets must open with the new cluster's key file.
    pub async fn missing(
        &self,
        client: &Client,
        client_file: &Path,
        catalogue: &Catalogue,
    ) -> Result<Vec<UserRow>, CommandError> {
        if self.without_users {
            return Ok(Vec::new());
        }
        let present = client.admin().users().await?;
        let names: SortedSet<&String> = present.iter().map(|user| &user.name).collect();
        let due: Vec<UserRow> =
            catalogue.users.iter().filter(|user| !names.contains(&user.name)).cloned().collect();
        if due.is_empty() {
            return Ok(due);
        }
        match read_key_file(self.key_file.as_deref(), client_file) {
            Ok((file, key)) if !is_key_of(&key, &catalogue.users) => {
                return Err(failure!(
                    "key file {} is not the lost cluster's: its users' secrets were encrypted with another \
                     key file; start the new cluster with the old users.key, or give --without-users",
                    file.display()
                ));
            }
            Ok((file, key)) if !is_key_of(&key, &present) => return Err(wrong_key_file(&file)),
            Ok(_) => {}
            Err(error) if error.is::<NoKeyFile>() => {
                eprint(format_args!("warning: secrets are not checked: {error}"))
            }
            Err(error) => return Err(error),
        }
        Ok(due)
    }
}

/// Makes a user with its former access keys, the oldest first.
pub async fn restore_user(client: &Client, lost: &Catalogue, user: &UserRow) -> Result<(), CommandError> {
    let known = user.keys.iter().rev();
    let mut keys =
        known.map(|key| NewAccessKey { id: key.id.clone(), sealed_secret: key.sealed_secret.clone() });
    let Some(first) = keys.next() else {
        eprint(format_args!("user {} had no access key and is skipped", user.name));
        return Ok(());
    };
    // First, so that the user never exists without a Deny, even if the run is interrupted.
    restore_user_policies(client, lost, &user.name).await?;
    let (rights, pass) = (Some(user.rights.clone()), user.pass);
    let first_id = first.id.clone();
    if let Err(error) =
        client.admin().set_user(&user.name, UserSettings { create: Some(first), rights, pass }).await
    {
        // A `dev` that has just started, or a canary, may create its user at this moment.
        let is_namesake =
            |other: &UserRow| other.name == user.name && other.keys.iter().all(|key| key.id != first_id);
        if !client.admin().users().await?.iter().any(is_namesake) {
            return Err(error.into());
        }
        eprint(format_args!("user {} was created meanwhile; only its policies were restored", user.name));
        return Ok(());
    }
    for key in keys {
        client.admin().change_user(&user.name, UserAction::Rotate(key)).await?;
    }
    Ok(())
}
