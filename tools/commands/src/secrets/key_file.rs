//! `evenkeel user rotate-key-file`. The file has two keys while the secrets are re-encrypted.

use super::Delivery;
use super::removed_machines::{self, KeyCopy};
use crate::error::CommandError;
use crate::output::eprint;
use evenkeel_authentication::access_key::open_secret;
use evenkeel_authentication::{AccessKey, SealingKey};
use evenkeel_client_core::{Client, NewAccessKey};
use evenkeel_local::bundles::overwrite;
use evenkeel_machines::Machine;
use evenkeel_trust::Credentials;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Replaces `old`, the key in `file`. Returns a summary.
pub async fn rotate_key_file(
    client: &Client,
    file: &Path,
    old: &SealingKey,
    delivery: &Delivery,
) -> Result<Value, CommandError> {
    let fleet = delivery.prepare(client).await?;
    // The routers' file is about to be overwritten, and may hold the only copy of another key.
    for user in client.admin().users().await? {
        if user.keys.iter().any(|row| open_secret(old, &user.name, &row.id, &row.sealed_secret).is_err()) {
            let (file, name) = (file.display(), &user.name);
            delivery.object(format!(
                "{file} cannot decrypt an access key of {name}: use the routers' file, or run `evenkeel user rotate \
                 {name} --replace`"
            ))?;
        }
    }
    // A machine that leaves from now on may get the new key.
    let removed = removed_machines::read_dangerous(client).await?;
    let (both, new) = old.rotation();
    let (old_id, new_id) = (old.ids()[0], new.ids()[0]);
    let instruction = format!("copy {} to all routers, canaries and administrators", file.display());
    let distribute = async |keys: &SealingKey| {
        for path in [file.to_owned()].into_iter().chain(copies(file)) {
            overwrite(&path, &keys.file_text())?;
        }
        let files = |machine: &Machine| Ok(Vec::from_iter(needs_key(machine).then(|| file.to_owned())));
        delivery.install(fleet.as_ref(), &instruction, files).await
    };
    // Earlier backups need the old key, and those taken during the rotation need both.
    let retired = file.with_extension(format!("{old_id:08x}.key"));
    overwrite(&retired, &both.file_text())?;
    distribute(&both).await?;
    let lacks_new =
        |report: &Credentials| !report.sealing_keys.is_empty() && !report.sealing_keys.contains(&new_id);
    delivery.wait(client, &[], "the new key", lacks_new).await?;
    let mut count = reseal(client, &both, &new).await?;
    let installed = distribute(&new).await;
    // A user may have been created with the old key meanwhile.
    count += reseal(client, &both, &new).await?;
    let has_old = |report: &Credentials| report.sealing_keys.contains(&old_id);
    installed?;
    delivery.wait(client, &[], "the final key file", has_old).await.inspect_err(|_| {
        eprint("all secrets are re-encrypted: copying the file completes the rotation, and repeating starts another");
    })?;
    for node in removed {
        removed_machines::record(client, node, KeyCopy::Harmless).await?;
    }
    eprint(format_args!(
        "access keys stay valid, and all sessions have ended. Keep {} to restore users from earlier backups",
        retired.display()
    ));
    Ok(
        json!({ "KeyId": format!("{new_id:08x}"), "Secrets": count, "OldKeyFile": retired.display().to_string() }),
    )
}

fn needs_key(machine: &Machine) -> bool {
    machine.has_router() || machine.units.iter().any(|unit| unit == "evenkeel-canary")
}

/// The machines' copies of the file, if it is in a directory from `evenkeel init`.
fn copies(file: &Path) -> Vec<PathBuf> {
    let root = file.with_file_name("..");
    let entries = root.read_dir().ok().filter(|_| root.join("cluster.toml").exists());
    let copies = entries
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| Some(entry.path().join(file.file_name()?)));
    copies.filter(|copy| copy.exists()).collect()
}

/// Re-encrypts the secrets that `new` cannot decrypt, and returns their number.
async fn reseal(client: &Client, old: &SealingKey, new: &SealingKey) -> Result<usize, CommandError> {
    let mut count = 0;
    for user in client.admin().users().await? {
        for row in user.keys {
            let open = |key| open_secret(key, &user.name, &row.id, &row.sealed_secret);
            match (open(new), open(old)) {
                (Ok(_), _) => {}
                (_, Ok(secret)) => {
                    let sealed_secret = AccessKey { id: row.id.clone(), secret }.seal(new, &user.name);
                    client.reseal_secret(&user.name, NewAccessKey { id: row.id, sealed_secret }).await?;
                    count += 1;
                }
                (_, Err(error)) => {
                    eprint(format_args!("skipping access key {} of {}: {error}", row.id, user.name))
                }
            }
        }
    }
    Ok(count)
}
