//! `evenkeel user`: manages API users, access keys and permissions.
//!
//! Secrets are generated locally and encrypted with the key file before they are sent. They are shown once and never
//! stored in plaintext.

mod apply;
pub mod owner;
pub mod permissions;

use crate::cluster::client_file;
use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::{self, Output, PrintError};
use crate::secrets::{self, Delivery};
use crate::signals::waiting_runtime;
use clap::{Args, Subcommand};
use evenkeel_authentication::access_key::open_secret;
use evenkeel_authentication::{AccessKey, SealingKey, Session, hash_password, new_password};
use evenkeel_client_core::{
    Client, ClientConfig, ClientFile, NewAccessKey, UserAction, UserSettings, sessions,
};
use evenkeel_http::users::{add_user_key, create_with};
use evenkeel_model::catalogue::{AccessKeyRow, Permissions, PermissionsError, UserRow};
use evenkeel_model::text::date::rfc3339;
use evenkeel_process::certificate::now_s;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

#[derive(Args, Clone, Debug)]
pub struct UserArguments {
    #[command(subcommand)]
    command: UserCommand,
    /// Client configuration file or its directory: the data directory of `evenkeel dev`, or `operator` from `evenkeel
    /// init`.
    #[arg(long, global = true, value_name = "FILE", default_value = "./evenkeel-data/client.toml")]
    #[arg(value_parser = client_file())]
    cluster: PathBuf,
    /// Key file that encrypts secret access keys, if the client configuration names none.
    #[arg(long, global = true, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Accept a key file that decrypts none of the existing secrets, to replace one that is lost.
    #[arg(long, global = true)]
    new_key_file: bool,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
}

#[derive(Subcommand, Clone, Debug)]
enum UserCommand {
    /// Create a user and an access key.
    Create {
        /// User name: 1 to 64 characters from a-z, A-Z, 0-9 and +=,.@_-
        name: String,
        /// Permissions, as for `user allow`. Each names its own table: `read:orders,write:orders`. `all` grants
        /// everything, and `nothing` leaves access to policies.
        #[arg(long, required = true, value_name = "PERMISSION[:TABLE]", value_delimiter = ',', value_parser = right)]
        allow: Vec<String>,
    },
    /// Create or update a user with an access key from files, such as those of a Kubernetes Secret.
    ///
    /// It changes only what differs, and revokes the user's other access keys.
    Apply(apply::Declaration),
    /// Delete the users that `user apply --owner` has declared, except those to keep. Other users are left alone.
    Prune(owner::PruneArguments),
    /// Replace a user's permissions.
    ///
    /// `read` allows reading items; `write` putting, updating and deleting items; `manage` creating, updating and
    /// deleting tables. Each applies to all tables, to one (`read:orders`) or to a name prefix (`write:logs-*`). `all`
    /// grants everything. Beside a permission that names a table, write `read:*` for all tables.
    ///
    /// `import:BUCKET` allows importing from a bucket, and `export:BUCKET` exporting to it. Each applies to a bucket, a
    /// folder (`export:files/daily/`) or a prefix (`import:files/day-*`, `import:*`), but never to the archive.
    Allow {
        /// User name.
        name: String,
        /// Permissions, or `all`, or `nothing`.
        #[arg(required = true, value_name = "PERMISSION[:TABLE]", value_delimiter = ',', value_parser = right)]
        rights: Vec<String>,
    },
    /// Generate a user's password for admin endpoints on non-loopback addresses, replacing any previous one.
    ///
    /// It gives no access to the DynamoDB API. The user needs read permission on all tables.
    #[command(name = "password")]
    Pass {
        /// User name.
        name: String,
    },
    /// List users with their access keys and permissions.
    List,
    /// Show a user's effective permissions on tables and buckets.
    Show {
        /// User name.
        name: String,
    },
    /// Delete a user, its access keys and its sessions.
    ///
    /// Its certificates end, and so do the grants that name it in resource policies. A later user of that name gets neither.
    Delete {
        /// User name.
        name: String,
    },
    /// Create a new access key for a user. The previous key stays valid until the next rotation.
    Rotate {
        /// User name.
        name: String,
        /// Revoke the user's other access keys immediately.
        #[arg(long)]
        replace: bool,
    },
    /// Create a temporary access key with a session token.
    Session {
        /// User name.
        name: String,
        /// Validity in minutes.
        #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=i64::from(sessions::SESSION_MINUTES_MAX)))]
        minutes: u32,
    },
    /// Replace the key in the key file, users.key, without downtime. Access keys stay valid; sessions end.
    ///
    /// Adds a new key to the file, waits until all routers and canaries have loaded it, re-encrypts the secrets, and
    /// removes the old key. Repeat the command to resume it.
    RotateKeyFile(Delivery),
    /// Create the key file with which operators and routers encrypt secrets. Keep it secret and apart from backups.
    Key {
        /// File to create; must not exist.
        file: PathBuf,
    },
}

/// Tolerated by a restore, which needs the key file only for a check.
#[derive(Debug, thiserror::Error)]
#[error("{} names no key_file; add it, or give --key-file", .0.display())]
pub struct NoKeyFile(PathBuf);

pub fn run(arguments: &UserArguments) -> Result<(), CommandError> {
    if let UserCommand::Key { file } = &arguments.command {
        SealingKey::create(file)?;
        return Ok(output::print(&format!("{}\n", file.display()))?);
    }
    let runtime = waiting_runtime().context(SETUP)?;
    let printed = evenkeel_tasks::block_on(&runtime, async {
        let client = Client::connect(ClientConfig::from_file(&arguments.cluster)?.for_operator()).await?;
        let printed = execute(arguments, &client).await;
        if printed.is_ok() {
            report_change(arguments, &client).await;
        }
        client.close().await;
        printed
    })?;
    match (&arguments.command, arguments.output) {
        (UserCommand::Show { .. }, Output::Table) => Ok(output::print(&permissions::text(&printed[0]))?),
        (UserCommand::List, Output::Table) => Ok(output::print(&key_table(&printed))?),
        _ => Ok(print(arguments.output, &printed)?),
    }
}

/// Explains new permissions on standard error, because scripts parse standard output.
async fn report_change(arguments: &UserArguments, client: &Client) {
    let (UserCommand::Create { name, .. } | UserCommand::Allow { name, .. }) = &arguments.command else {
        return;
    };
    if arguments.output == Output::Table
        && let Ok(effective) = permissions::effective(client, name).await
    {
        output::eprint(permissions::text(&effective).trim_end());
    }
}

async fn execute(arguments: &UserArguments, client: &Client) -> Result<Vec<Value>, CommandError> {
    let key = || sealing_key(arguments, client);
    match &arguments.command {
        UserCommand::Create { name, allow } => {
            let created = create_with(client, &key().await?, name, permissions::parse(allow)?).await?;
            Ok(vec![key_json(name, &created)])
        }
        UserCommand::Allow { name, rights } => {
            let rights = permissions::parse(rights)?;
            let allowed = vec![json!({ "UserName": name, "Rights": rights.words() })];
            client
                .admin()
                .set_user(name, UserSettings { rights: Some(rights), ..UserSettings::default() })
                .await?;
            Ok(allowed)
        }
        UserCommand::Apply(declared) => Ok(vec![apply::run(client, &key().await?, declared).await?]),
        UserCommand::Prune(arguments) => owner::prune(client, arguments).await,
        UserCommand::Pass { name } => {
            let pass = new_password();
            let settings = UserSettings { pass: Some(hash_password(&pass)), ..UserSettings::default() };
            client.admin().set_user(name, settings).await?;
            Ok(vec![json!({ "UserName": name, "Pass": pass.as_str() })])
        }
        UserCommand::Rotate { name, replace: false } => {
            change(client, &key().await?, name, UserAction::Rotate).await
        }
        UserCommand::Rotate { name, replace: true } => {
            change(client, &key().await?, name, UserAction::Replace).await
        }
        UserCommand::Delete { name } => {
            client.admin().change_user(name, UserAction::Delete).await?;
            Ok(Vec::new())
        }
        UserCommand::Show { name } => Ok(vec![permissions::effective(client, name).await?]),
        UserCommand::List => Ok(client.admin().users().await?.iter().flat_map(key_rows).collect()),
        UserCommand::Session { name, minutes } => {
            // First, so that a concurrent deletion ends the session.
            let generation =
                client.security_row(&sessions::setting(name)).await?.as_ref().map(sessions::generation);
            if !client.admin().users().await?.iter().any(|user| user.name == *name) {
                return Err(failure!("user {name} does not exist"));
            }
            let session = Session { generation, ..Session::begin(name, now_s() + i64::from(*minutes) * 60) };
            let token = session.token(&key().await?);
            crate::audit::record_session(client, &session).await;
            Ok(vec![json!({
                "UserName": name,
                "AccessKeyId": session.key.id,
                "SecretAccessKey": session.key.secret.as_str(),
                "SessionToken": token,
                "Expiration": session.ends_s,
            })])
        }
        UserCommand::RotateKeyFile(delivery) => {
            let (file, _) = read_key_file(arguments.key_file.as_deref(), &arguments.cluster)?;
            Ok(vec![secrets::rotate_key_file(client, &file, &key().await?, delivery).await?])
        }
        UserCommand::Key { .. } => Ok(Vec::new()),
    }
}

/// Validates a permission argument.
fn right(word: &str) -> Result<String, PermissionsError> {
    Permissions::parse([word]).map(|_| word.to_owned())
}

async fn change(
    client: &Client,
    sealing: &SealingKey,
    user: &str,
    action: impl FnOnce(NewAccessKey) -> UserAction,
) -> Result<Vec<Value>, CommandError> {
    Ok(vec![key_json(user, &add_user_key(client, sealing, user, action).await?)])
}

/// An access key with its secret, which is shown once.
fn key_json(user: &str, key: &AccessKey) -> Value {
    let (id, secret) = (key.id.as_str(), key.secret.as_str());
    json!({ "UserName": user, "AccessKeyId": id, "SecretAccessKey": secret })
}

/// A line for each access key.
fn key_rows(user: &UserRow) -> Vec<Value> {
    let rights = user.rights.words();
    let line = |key: &AccessKeyRow| {
        json!({
            "UserName": user.name,
            "AccessKeyId": key.id,
            "CreateDate": key.created_ms / 1000,
            "Rights": rights,
        })
    };
    user.keys.iter().map(line).collect()
}

/// Formats the result of [`key_rows`].
fn key_table(keys: &[Value]) -> String {
    let row = |key: &Value| {
        let created = rfc3339(key["CreateDate"].as_u64().unwrap_or(0));
        [shown(&key["UserName"]), shown(&key["AccessKeyId"]), created, shown(&key["Rights"])]
    };
    output::columns(["USER", "ACCESS KEY", "CREATED", "PERMISSIONS"], &Vec::from_iter(keys.iter().map(row)))
}

async fn sealing_key(arguments: &UserArguments, client: &Client) -> Result<SealingKey, CommandError> {
    let (file, key) = read_key_file(arguments.key_file.as_deref(), &arguments.cluster)?;
    if !arguments.new_key_file && !is_key_of(&key, &client.admin().users().await?) {
        return Err(wrong_key_file(&file));
    }
    Ok(key)
}

/// Reads the given key file, or else the one that the client configuration names.
///
/// # Errors
/// There is none, or it cannot be used.
pub fn read_key_file(
    given: Option<&Path>,
    client_file: &Path,
) -> Result<(PathBuf, SealingKey), CommandError> {
    let named = match given {
        Some(file) => Some(file.to_owned()),
        None => ClientFile::read(client_file)?.key_file,
    };
    let file = named.ok_or_else(|| NoKeyFile(client_file.to_owned()))?;
    let key = SealingKey::read(&file)?;
    Ok((file, key))
}

/// Whether a key decrypts any of these users' secrets, or they have none. During key rotation, two keys qualify.
pub fn is_key_of(key: &SealingKey, users: &[UserRow]) -> bool {
    let opens = |user: &UserRow| {
        user.keys.iter().any(|row| open_secret(key, &user.name, &row.id, &row.sealed_secret).is_ok())
    };
    users.iter().all(|user| user.keys.is_empty()) || users.iter().any(opens)
}

fn print(output: Output, rows: &[Value]) -> Result<(), PrintError> {
    if output == Output::Json {
        return output::print_json(&Value::Array(rows.to_vec()));
    }
    let line = |row: &Value| {
        let fields = row.as_object().expect("rows are objects").iter();
        let fields = fields.map(|(name, value)| format!("{name}={}", shown(value)));
        fields.collect::<Vec<_>>().join("  ") + "\n"
    };
    output::print(&rows.iter().map(line).collect::<String>())
}

fn shown(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(words) => words.iter().map(shown).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

pub fn wrong_key_file(file: &Path) -> CommandError {
    failure!(
        "key file {} is not this cluster's: its users' secrets were encrypted with another key file; use \
         the routers' users.key, or replace it with `evenkeel user rotate NAME --replace --new-key-file`",
        file.display()
    )
}
