//! `evenkeel user apply`: makes a user match a declaration whose secrets are in files.

use super::owner::Ownership;
use super::permissions::parse;
use super::right;
use crate::error::{CommandError, failure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use evenkeel_authentication::access_key::open_secret;
use evenkeel_authentication::{AccessKey, SealingKey, hash_password, new_password};
use evenkeel_client_core::{Client, NewAccessKey, UserAction, UserSettings};
use evenkeel_model::catalogue::AccessKeyRow;
use evenkeel_process::config::read_secret;
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub struct Declaration {
    /// User name.
    name: String,
    /// File with the access key ID: 16 to 128 letters and digits.
    #[arg(long, value_name = "FILE")]
    access_key_id_file: PathBuf,
    /// File with the secret access key: at least 16 characters.
    #[arg(long, value_name = "FILE")]
    secret_access_key_file: PathBuf,
    /// File with a random password for admin endpoints and the console: at least 16 characters.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Permissions, as for `user allow`.
    #[arg(long, required = true, value_name = "PERMISSION[:TABLE]", value_delimiter = ',', value_parser = right)]
    allow: Vec<String>,
    /// Keep the previous access key valid, while applications switch to a new ID.
    #[arg(long)]
    keep_previous: bool,
    /// Who declares the user, for `user prune`. A password that an owner no longer declares stops working.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
}

pub async fn run(
    client: &Client,
    sealing: &SealingKey,
    declared: &Declaration,
) -> Result<Value, CommandError> {
    let applied = apply(client, sealing, declared).await?;
    let Some(owner) = declared.owner.clone() else { return Ok(applied) };
    let (name, wanted) =
        (&declared.name, Ownership { owner, has_password: declared.password_file.is_some() });
    let recorded = Ownership::read(client, name).await?;
    if recorded.as_ref().is_some_and(|recorded| recorded.has_password) && !wanted.has_password {
        // No request removes a password, so it is replaced by one that is never shown.
        let pass = Some(hash_password(&new_password()));
        client.admin().set_user(name, UserSettings { pass, ..UserSettings::default() }).await?;
    }
    if recorded.as_ref() != Some(&wanted) {
        wanted.write(client, name).await?;
    }
    Ok(applied)
}

async fn apply(client: &Client, sealing: &SealingKey, declared: &Declaration) -> Result<Value, CommandError> {
    let (name, rights) = (&declared.name, parse(&declared.allow)?);
    let key = AccessKey {
        id: read_secret(&declared.access_key_id_file)?,
        secret: read_secret(&declared.secret_access_key_file)?.into(),
    };
    let pass =
        declared.password_file.as_deref().map(read_secret).transpose()?.map(|text| hash_password(&text));
    let users = client.admin().users().await?;
    let owner = users.iter().find(|user| user.keys.iter().any(|row| row.id == key.id));
    if let Some(other) = owner.filter(|owner| owner.name != *name) {
        return Err(failure!("access key {} belongs to user {}", key.id, other.name));
    }
    let applied = json!({ "UserName": name, "AccessKeyId": key.id, "Rights": rights.words() });
    let sealed = NewAccessKey { id: key.id.clone(), sealed_secret: key.seal(sealing, name) };
    let Some(user) = users.iter().find(|user| user.name == *name) else {
        client
            .admin()
            .set_user(name, UserSettings { create: Some(sealed), rights: Some(rights), pass })
            .await?;
        return Ok(applied);
    };
    let is_declared = |row: &AccessKeyRow| {
        row.id == key.id
            && open_secret(sealing, name, &row.id, &row.sealed_secret)
                .is_ok_and(|secret| secret == key.secret)
    };
    if !user.keys.iter().any(is_declared) || user.keys.len() > 1 && !declared.keep_previous {
        let action =
            if declared.keep_previous && owner.is_none() { UserAction::Rotate } else { UserAction::Replace };
        client.admin().change_user(name, action(sealed)).await?;
    }
    if user.rights != rights || pass.is_some_and(|pass| user.pass != Some(pass)) {
        client.admin().set_user(name, UserSettings { create: None, rights: Some(rights), pass }).await?;
    }
    Ok(applied)
}
