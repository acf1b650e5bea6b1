//! Access keys for tools that call the API. Secrets are generated and encrypted locally.

use evenkeel_authentication::access_key::open_secret;
use evenkeel_authentication::{AccessKey, SealError, SealingKey};
use evenkeel_client_core::{Client, NewAccessKey, UserAction, UserSettings};
use evenkeel_model::catalogue::Permissions;

/// Why a user has no access key that can be used.
#[derive(Debug, thiserror::Error)]
pub enum UserKeyError {
    #[error(transparent)]
    Cluster(#[from] evenkeel_client_core::Error),
    /// The user was created with another key file.
    #[error("cannot decrypt the secret of user {user}: {source}; restore users.key, or delete the user")]
    Secret { user: String, source: SealError },
}

/// A new access key, and its encrypted form for the cluster.
fn sealed_key(sealing: &SealingKey, user: &str) -> (AccessKey, NewAccessKey) {
    let key = AccessKey::generate();
    let sealed = NewAccessKey { id: key.id.clone(), sealed_secret: key.seal(sealing, user) };
    (key, sealed)
}

/// Gives a user a new access key.
///
/// # Errors
/// Those of the cluster.
pub async fn add_user_key(
    client: &Client,
    sealing: &SealingKey,
    user: &str,
    action: impl FnOnce(NewAccessKey) -> UserAction,
) -> Result<AccessKey, evenkeel_client_core::Error> {
    let (key, sealed) = sealed_key(sealing, user);
    client.admin().change_user(user, action(sealed)).await?;
    Ok(key)
}

/// Creates a user with these permissions and returns the access key.
///
/// # Errors
/// Those of the cluster.
pub async fn create_with(
    client: &Client,
    sealing: &SealingKey,
    user: &str,
    rights: Permissions,
) -> Result<AccessKey, evenkeel_client_core::Error> {
    let (key, create) = sealed_key(sealing, user);
    let settings = UserSettings { create: Some(create), rights: Some(rights), pass: None };
    client.admin().set_user(user, settings).await?;
    Ok(key)
}

/// Returns a user's newest access key. A missing user is created with these permissions.
pub async fn get_or_add_key(
    client: &Client,
    sealing: &SealingKey,
    user: &str,
    rights: Permissions,
) -> Result<AccessKey, UserKeyError> {
    let known = client.admin().users().await?.into_iter().find(|known| known.name == user);
    if let Some(row) = known.as_ref().and_then(|known| known.keys.first()) {
        let opened = open_secret(sealing, user, &row.id, &row.sealed_secret);
        let secret = opened.map_err(|source| UserKeyError::Secret { user: user.to_owned(), source })?;
        return Ok(AccessKey { id: row.id.clone(), secret });
    }
    Ok(create_with(client, sealing, user, rights).await?)
}
