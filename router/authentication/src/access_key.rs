//! Permanent access keys for users, and temporary ones for sessions.
//!
//! A session token contains the encrypted user, secret and expiry time. It is not stored, and any router can decrypt
//! it. It becomes invalid when its user is deleted, also if the name is used again.

use crate::seal::{SealError, SealingKey, random};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use zeroize::Zeroizing;

const PERMANENT_PREFIX: &str = "AKEV";
const TEMPORARY_PREFIX: &str = "ASEV";
/// The owner that session tokens are bound to.
const TOKEN_OWNER: &str = "session";

#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// The access key ID: 20 letters and digits.
    pub id: String,
    /// The signing secret: 40 characters.
    pub secret: Zeroizing<String>,
}

impl std::fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AccessKey({})", self.id)
    }
}

impl AccessKey {
    pub fn generate() -> AccessKey {
        AccessKey::of_kind(PERMANENT_PREFIX)
    }

    fn of_kind(prefix: &str) -> AccessKey {
        let mut bytes = Zeroizing::new([0; 40]);
        random(&mut *bytes);
        let (id, secret) = bytes.split_at(10);
        let id = prefix.to_owned() + &data_encoding::BASE32.encode(id);
        AccessKey { id, secret: Zeroizing::new(BASE64.encode(secret)) }
    }

    /// Encrypts the secret, bound to this access key and user.
    pub fn seal(&self, key: &SealingKey, user: &str) -> Vec<u8> {
        key.seal(&owner(user, &self.id), self.secret.as_bytes())
    }
}

/// The owner that an encrypted secret is bound to.
fn owner(user: &str, access_key_id: &str) -> String {
    format!("{access_key_id} {user}")
}

/// Decrypts a secret encrypted by [`AccessKey::seal`].
pub fn open_secret(
    key: &SealingKey,
    user: &str,
    access_key_id: &str,
    sealed: &[u8],
) -> Result<Zeroizing<String>, SealError> {
    let secret = key.open_stored(&owner(user, access_key_id), sealed)?;
    let text = std::str::from_utf8(&secret).map_err(|_| SealError::Malformed)?;
    Ok(Zeroizing::new(text.to_owned()))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The user name. For a role it is `role/NAME` and a line of details, which an earlier release takes for an unknown user.
    pub user: String,
    pub key: AccessKey,
    /// Expiry time, in Unix seconds.
    pub ends_s: i64,
    /// Distinguishes its user from deleted ones of the same name, if there were any.
    pub generation: Option<u64>,
}

impl Session {
    pub fn begin(user: &str, ends_s: i64) -> Session {
        Session { user: user.to_owned(), key: AccessKey::of_kind(TEMPORARY_PREFIX), ends_s, generation: None }
    }

    pub fn token(&self, key: &SealingKey) -> String {
        let generation = self.generation.map(|generation| format!(" {generation}")).unwrap_or_default();
        let text =
            format!("{}{generation}\n{}\n{}\n{}", self.ends_s, self.key.id, *self.key.secret, self.user);
        BASE64.encode(key.seal(TOKEN_OWNER, Zeroizing::new(text).as_bytes()))
    }

    /// Decrypts a session token without checking its expiry.
    ///
    /// # Errors
    /// If the token was not issued with this key.
    pub fn open(key: &SealingKey, token: &str) -> Result<Session, SealError> {
        let sealed = BASE64.decode(token).map_err(|_| SealError::Malformed)?;
        let bytes = key.open(TOKEN_OWNER, &sealed)?;
        let text = std::str::from_utf8(&bytes).map_err(|_| SealError::Malformed)?;
        let mut lines = text.splitn(4, '\n');
        let mut next = || lines.next().ok_or(SealError::Malformed);
        let first = next()?;
        let (ends_s, generation) =
            first.split_once(' ').map_or((first, None), |(ends_s, rest)| (ends_s, rest.parse().ok()));
        let ends_s = ends_s.parse().map_err(|_| SealError::Malformed)?;
        let id = next()?.to_owned();
        let secret = Zeroizing::new(next()?.to_owned());
        Ok(Session { user: next()?.to_owned(), key: AccessKey { id, secret }, ends_s, generation })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealing_key() -> SealingKey {
        let directory = tempfile::tempdir().unwrap();
        SealingKey::create(&directory.path().join("key")).unwrap()
    }

    #[test]
    fn access_keys_have_the_form_that_tools_expect_and_differ() {
        let keys: Vec<AccessKey> = (0..100).map(|_| AccessKey::generate()).collect();
        for key in &keys {
            assert!(key.id.starts_with("AKEV") && key.id.len() == 20 && key.secret.len() == 40, "{key:?}");
            assert!(key.id.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'2'..=b'7')), "{key:?}");
            assert!(!format!("{key:?}").contains(key.secret.as_str()), "a secret is never shown");
        }
        let ids: std::collections::HashSet<&str> = keys.iter().map(|key| key.id.as_str()).collect();
        assert_eq!(ids.len(), keys.len());
    }

    #[test]
    fn a_sealed_secret_opens_for_its_user_and_key_only() {
        let key = sealing_key();
        let access = AccessKey::generate();
        let sealed = access.seal(&key, "ann");
        assert_eq!(open_secret(&key, "ann", &access.id, &sealed), Ok(access.secret.clone()));
        assert_eq!(open_secret(&key, "bob", &access.id, &sealed), Err(SealError::Forged));
        assert_eq!(open_secret(&key, "ann", "AKEVOTHER", &sealed), Err(SealError::Forged));
    }

    #[test]
    fn session_token_round_trips() {
        let key = sealing_key();
        let session = Session::begin("ann\nof the sea", 1_700_000_000);
        let token = session.token(&key);
        assert_eq!(Session::open(&key, &token), Ok(session));
        assert_eq!(Session::open(&sealing_key(), &token), Err(SealError::WrongKey));
        assert_eq!(Session::open(&key, "not base64!"), Err(SealError::Malformed));
        let sealed = AccessKey::generate().seal(&key, "ann");
        assert_eq!(Session::open(&key, &BASE64.encode(sealed)), Err(SealError::Forged));
    }
}
