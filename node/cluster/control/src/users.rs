//! Users of the API. The control plane creates, changes and deletes them, one change at a time.
//!
//! It stores only sealed secrets, and has no means to open them.

use crate::catalogue::Tenure;
use crate::control::controller;
use crate::error::ControlError;
use evenkeel_model::catalogue::{
    ACCESS_KEY_ID_BYTES_MAX, ACCESS_KEYS_MAX, AccessKeyRow, Permissions, SEALED_SECRET_BYTES_MAX,
    SecurityRow, UserRow, is_user_name,
};
use evenkeel_policy::{Deletion, generation_setting};
use evenkeel_wire::message::{
    ArchivedChangeUser, ArchivedNewAccessKey, ArchivedResealSecret, ArchivedSetUser, ArchivedUserAction,
    DELETED_USER_PREFIX,
};

controller! {
    /// Creates, updates and deletes users.
    fn users() -> UserController {}
}

impl UserController<'_> {
    /// See [`crate::Control::change_user`].
    pub(crate) async fn change_user(self, request: &ArchivedChangeUser) -> Result<(), ControlError> {
        let name = user_name(&request.name)?;
        let now_ms = self.control.now_ms();
        let lock = self.catalogue.lock().await?;
        let present = self.catalogue.user(name).await?;
        match &request.action {
            ArchivedUserAction::Create(key) => {
                if present.is_some() {
                    return Err(ControlError::UserExists(name.to_owned()));
                }
                self.create(lock.tenure, &new_user(name, key, now_ms)?).await
            }
            ArchivedUserAction::Rotate(key) => {
                let mut user = present.ok_or_else(|| ControlError::UserNotFound(name.to_owned()))?;
                user.keys.insert(0, access_key(key, now_ms)?);
                user.keys.truncate(ACCESS_KEYS_MAX);
                self.catalogue.put_user(lock.tenure, &user).await
            }
            ArchivedUserAction::Replace(key) => {
                let mut user = present.ok_or_else(|| ControlError::UserNotFound(name.to_owned()))?;
                user.keys = vec![access_key(key, now_ms)?];
                self.catalogue.put_user(lock.tenure, &user).await
            }
            ArchivedUserAction::Delete => {
                present.ok_or_else(|| ControlError::UserNotFound(name.to_owned()))?;
                let deletion = Deletion { principal: name, at_ms: now_ms };
                self.control.security().end_grants(lock.tenure, deletion, u64::MAX).await?;
                self.catalogue.delete_user(lock.tenure, name, now_ms).await
            }
        }
    }

    /// Stores a new user. If its name was used before, it gets a generation, which the earlier certificates lack.
    async fn create(self, tenure: Tenure, user: &UserRow) -> Result<(), ControlError> {
        let name = generation_setting(&user.name);
        let marker = self.catalogue.security(&format!("{DELETED_USER_PREFIX}{}", user.name)).await?;
        // A restore stores the generation before the user.
        let (Some(marker), None) = (marker, self.catalogue.security(&name).await?) else {
            return self.catalogue.put_user(tenure, user).await;
        };
        // Release 0.4.0 left the grants of a user that it deleted.
        let at_ms = String::from_utf8_lossy(&marker.value).parse().unwrap_or(marker.revision);
        self.control.security().end_grants(tenure, Deletion { principal: &user.name, at_ms }, at_ms).await?;
        let generation = SecurityRow { name, revision: self.control.now_ms(), value: marker.value };
        self.catalogue.put_user_with(tenure, user, &generation).await
    }

    /// See [`crate::Control::reseal_secret`].
    pub(crate) async fn reseal_secret(self, request: &ArchivedResealSecret) -> Result<(), ControlError> {
        let name = user_name(&request.name)?;
        let resealed = access_key(&request.key, 0)?;
        let lock = self.catalogue.lock().await?;
        let Some(mut user) = self.catalogue.user(name).await? else { return Ok(()) };
        let Some(key) = user.keys.iter_mut().find(|key| key.id == resealed.id) else { return Ok(()) };
        key.sealed_secret = resealed.sealed_secret;
        self.catalogue.put_user(lock.tenure, &user).await
    }

    /// See [`crate::Control::set_user`].
    pub(crate) async fn set_user(self, request: &ArchivedSetUser) -> Result<(), ControlError> {
        let name = user_name(&request.name)?;
        let rights =
            request.rights.as_ref().map(|words| Permissions::parse(words.iter().map(|word| word.as_str())));
        let rights = rights.transpose().map_err(|error| ControlError::Invalid(error.to_string()))?;
        let now_ms = self.control.now_ms();
        let lock = self.catalogue.lock().await?;
        let mut user = match (self.catalogue.user(name).await?, request.create.as_ref()) {
            (Some(_), Some(_)) => return Err(ControlError::UserExists(name.to_owned())),
            (None, None) => return Err(ControlError::UserNotFound(name.to_owned())),
            (None, Some(key)) => new_user(name, key, now_ms)?,
            (Some(user), None) => user,
        };
        if let Some(rights) = rights {
            user.rights = rights;
        }
        if let Some(pass) = request.pass.as_ref() {
            user.pass = Some(*pass);
        }
        if request.create.is_some() {
            return self.create(lock.tenure, &user).await;
        }
        self.catalogue.put_user(lock.tenure, &user).await
    }
}

/// A user may do nothing until a request says what it may do.
fn new_user(name: &str, key: &ArchivedNewAccessKey, now_ms: u64) -> Result<UserRow, ControlError> {
    Ok(UserRow { rights: Permissions::Only([].into()), ..UserRow::new(name, access_key(key, now_ms)?) })
}

fn user_name(wanted: &str) -> Result<&str, ControlError> {
    let text = "a user name must have 1 to 64 characters from a-z, A-Z, 0-9, +, =, comma, ., @, _ and -";
    if is_user_name(wanted) { Ok(wanted) } else { Err(ControlError::Invalid(text.to_owned())) }
}

fn access_key(request: &ArchivedNewAccessKey, created_ms: u64) -> Result<AccessKeyRow, ControlError> {
    let id = request.id.as_str();
    let is_id = (1..=ACCESS_KEY_ID_BYTES_MAX).contains(&id.len())
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_id {
        let text = format!("an access key id must have 1 to {ACCESS_KEY_ID_BYTES_MAX} letters and digits");
        return Err(ControlError::Invalid(text));
    }
    if request.sealed_secret.len() > SEALED_SECRET_BYTES_MAX {
        let text = format!("an encrypted secret is limited to {SEALED_SECRET_BYTES_MAX} bytes");
        return Err(ControlError::Invalid(text));
    }
    Ok(AccessKeyRow { id: id.to_owned(), sealed_secret: request.sealed_secret.to_vec(), created_ms })
}
