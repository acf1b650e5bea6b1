//! Authentication: verifies each request's signature against the catalogue's access keys.
//!
//! A router holds the encrypted secrets and the key from the key file. It decrypts a secret only to derive a daily
//! signing key, and caches only that.

use crate::config::AuthenticationMode;
use crate::head::Head;
use crate::offload::sized;
use crate::permissions::{Caller, Signer};
use crate::response::error_text;
use crate::settings::LiveSettings;
use crate::sts::RoleSession;
use bytes::Bytes;
use evenkeel_authentication::access_key::open_secret;
use evenkeel_authentication::key::{SERVICE, SigningKey};
use evenkeel_authentication::{
    AuthenticationError, BodyHash, SealingKey, Session, SignedRequest, SigningKeys,
};
use evenkeel_client_core::{Client, KnownKey, sessions};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::catalogue::SecurityRows;
use evenkeel_policy::{Origin, Policies};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;

/// The result of a signature check, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Verified,
    Missing,
    Wrong,
    /// It could not be checked.
    Unchecked,
    /// The user lacks permission. The request also counts as verified.
    Forbidden,
}

impl Verdict {
    pub const ALL: [Verdict; 5] =
        [Verdict::Verified, Verdict::Missing, Verdict::Wrong, Verdict::Unchecked, Verdict::Forbidden];

    pub fn name(self) -> &'static str {
        match self {
            Verdict::Verified => "verified",
            Verdict::Missing => "missing",
            Verdict::Wrong => "wrong",
            Verdict::Unchecked => "unchecked",
            Verdict::Forbidden => "forbidden",
        }
    }
}

pub struct Access {
    mode: AuthenticationMode,
    /// Determines whether invalid signatures are rejected, unless the mode is off.
    live: Arc<LiveSettings>,
    key: Option<Arc<SealingKey>>,
    /// The key file's generation when the caches below were last cleared.
    generation: Cell<u64>,
    days: RefCell<SigningKeys>,
    /// By token. Cleared when full.
    sessions: RefCell<HashMap<Box<str>, CachedSession>>,
    /// The latest security rows, and the policies compiled from them.
    policies: RefCell<(Arc<SecurityRows>, Arc<Policies>)>,
    verdicts: [Cell<u64>; Verdict::ALL.len()],
}

/// The content of a valid session token, without its secret.
struct CachedSession {
    user: Arc<str>,
    role: Option<Arc<RoleSession>>,
    access_key_id: String,
    ends_s: i64,
    generation: Option<u64>,
    /// The name of the setting with its user's current generation.
    setting: String,
}

enum Rejection {
    Signature(AuthenticationError),
    /// The catalogue could not be read.
    Cluster(evenkeel_client_core::Error),
    /// A secret could not be decrypted.
    Secret(String),
}

impl From<AuthenticationError> for Rejection {
    fn from(error: AuthenticationError) -> Rejection {
        Rejection::Signature(error)
    }
}

impl Access {
    /// Creates a verifier. `key` decrypts secrets, and is required unless the mode is off.
    pub fn new(mode: AuthenticationMode, live: Arc<LiveSettings>, key: Option<Arc<SealingKey>>) -> Access {
        Access {
            mode,
            live,
            key,
            generation: Cell::new(0),
            days: RefCell::default(),
            sessions: RefCell::default(),
            policies: RefCell::default(),
            verdicts: Default::default(),
        }
    }

    /// The key that encrypts session tokens, unless the mode is off.
    pub fn sealing_key(&self) -> Option<&SealingKey> {
        self.key.as_deref()
    }

    pub fn verdicts(&self) -> impl Iterator<Item = (Verdict, u64)> {
        Verdict::ALL.into_iter().zip(self.verdicts.iter().map(Cell::get))
    }

    /// Checks that the key file decrypts the existing users' secrets.
    ///
    /// # Errors
    /// A message with the remedy.
    pub fn check_key(&self, client: &Client) -> Result<(), String> {
        let (Some(key), Some((id, known))) = (&self.key, client.some_access_key()) else { return Ok(()) };
        let opened = open_secret(key, &known.user, &id, &known.sealed_secret);
        opened.map(drop).map_err(|error| {
            format!(
                "authentication.key_file cannot decrypt the secret of user {} ({error}); it must be the key \
                 file used by `evenkeel user`",
                known.user
            )
        })
    }

    /// Authenticates a request at this Unix time, and returns its caller.
    ///
    /// # Errors
    /// The error to send to the client.
    pub async fn check(
        &self,
        client: &Client,
        service: &str,
        head: &Head<'_>,
        body: &Bytes,
        origin: Origin,
        now_s: i64,
    ) -> Result<Caller<'_>, ApiError> {
        let is_enforced = self.live.is_enforced();
        let forbidden = &self.verdicts[Verdict::Forbidden as usize];
        let Some(key) = self.key.as_ref().filter(|_| self.mode != AuthenticationMode::Off) else {
            return Ok(Caller { origin, signer: None, is_enforced, forbidden });
        };
        let result = self.verify(client, key, service, head, body, now_s).await;
        let verdict = match &result {
            Ok(_) => Verdict::Verified,
            Err(Rejection::Signature(AuthenticationError::Missing)) => Verdict::Missing,
            Err(Rejection::Signature(_)) => Verdict::Wrong,
            Err(Rejection::Cluster(_) | Rejection::Secret(_)) => Verdict::Unchecked,
        };
        let count = &self.verdicts[verdict as usize];
        count.set(count.get() + 1);
        match result {
            Err(refused) if is_enforced => Err(refused.into_api_error()),
            result => Ok(Caller { origin, signer: result.ok(), is_enforced, forbidden }),
        }
    }

    /// The caller of a request that a paired region has authenticated: this region's user of the same name.
    ///
    /// # Errors
    /// Signatures are enforced, and there is no such user.
    pub async fn forwarded_caller(
        &self,
        client: &Client,
        user: Option<&str>,
        region: &str,
    ) -> Result<Caller<'_>, ApiError> {
        let is_checked = self.mode != AuthenticationMode::Off;
        let is_enforced = self.live.is_enforced();
        let mut signer = None;
        if let Some(user) = user.filter(|_| is_checked) {
            let known =
                client.user(user).await.map_err(|error| Rejection::Cluster(error).into_api_error())?;
            signer = known.map(|known| Signer {
                session: None,
                user: user.into(),
                rights: known.rights,
                policies: self.policies(client),
            });
        }
        if signer.is_none() && is_checked && is_enforced {
            let text = match user {
                Some(user) => format!(
                    "Region {region} has no user {user}; create one there with `evenkeel user create`"
                ),
                None => format!(
                    "Region {region} requires authentication, but the forwarding region has not verified the signature"
                ),
            };
            return Err(ApiError::new(ErrorKind::AccessDenied, text));
        }
        Ok(Caller {
            origin: Origin::default(),
            signer,
            is_enforced,
            forbidden: &self.verdicts[Verdict::Forbidden as usize],
        })
    }

    async fn verify(
        &self,
        client: &Client,
        key: &SealingKey,
        service: &str,
        head: &Head<'_>,
        body: &Bytes,
        now_s: i64,
    ) -> Result<Signer, Rejection> {
        let generation = key.generation();
        if self.generation.replace(generation) != generation {
            self.sessions.take();
            self.days.take();
        }
        let signed = SignedRequest::read(head)?;
        signed.check_for(service, now_s)?;
        let id = signed.access_key_id();
        let owner = match signed.session_token() {
            Some(token) => Owner::Session(token, self.session_signer(client, key, id, token, now_s).await?),
            None => match client.access_key(id).await {
                Ok(Some(known)) => Owner::User(known),
                Ok(None) => return Err(AuthenticationError::Unrecognized.into()),
                Err(error) => return Err(Rejection::Cluster(error)),
            },
        };
        // Before the next await, during which the user may be deleted with its policies.
        let policies = self.policies(client);
        let secret = || match &owner {
            Owner::Session(token, _) => Ok(open_session(key, token)?.key.secret),
            Owner::User(known) => open_secret(key, &known.user, id, &known.sealed_secret)
                .map_err(|error| Rejection::Secret(format!("the secret of {id}: {error}"))),
        };
        let hashed = body.clone();
        let hash = sized(body.len(), move || BodyHash::of(&hashed)).await;
        // A declared access key may get another secret. The encrypted one ends with its tag.
        let version = match &owner {
            Owner::User(known) => known.sealed_secret.rchunks(8).next().unwrap_or_default(),
            Owner::Session(..) => &[],
        };
        match service {
            SERVICE => signed.verify(
                self.days.borrow_mut().get(id, version, signed.date(), signed.region(), secret)?,
                &hash,
            ),
            _ => signed
                .verify(&SigningKey::derive_for(service, &secret()?, signed.date(), signed.region()), &hash),
        }?;
        Ok(match owner {
            Owner::User(known) => {
                Signer { session: None, user: known.user.clone(), rights: known.rights.clone(), policies }
            }
            Owner::Session(_, signer) => Signer { policies: signer.policies.or(policies), ..signer },
        })
    }

    /// The user or role of a session, with its current permissions.
    async fn session_signer(
        &self,
        client: &Client,
        key: &SealingKey,
        id: &str,
        token: &str,
        now_s: i64,
    ) -> Result<Signer, Rejection> {
        let settings = client.known_security();
        let (user, session) = self.session_user(key, id, token, now_s, &settings)?;
        if let Some(assumed) = &session {
            // Permissions and policies come from one snapshot.
            let find = || {
                let policies = self.policies(client)?;
                let rights = policies
                    .role(&user)
                    .filter(|known| known.role.id == assumed.role_id)?
                    .permissions
                    .clone();
                Some(Signer {
                    session: session.clone(),
                    user: user.clone(),
                    rights,
                    policies: Some(policies),
                })
            };
            if let Some(signer) = find() {
                return Ok(signer);
            }
            Box::pin(client.refresh_security()).await.map_err(Rejection::Cluster)?;
            return Ok(find().ok_or(AuthenticationError::Unrecognized)?);
        }
        let known = client.user(&user).await.map_err(Rejection::Cluster)?;
        let rights = known.ok_or(AuthenticationError::Unrecognized)?.rights;
        let latest = client.known_security();
        if !Arc::ptr_eq(&settings, &latest) {
            // The lookup may have found a new user of that name.
            self.session_user(key, id, token, now_s, &latest)?;
        }
        Ok(Signer { session, user, rights, policies: None })
    }

    /// The cluster's policies and roles, if it has any.
    pub fn policies(&self, client: &Client) -> Option<Arc<Policies>> {
        let (rows, policies) = &mut *self.policies.borrow_mut();
        let latest = client.known_security();
        if !Arc::ptr_eq(rows, &latest) {
            (*policies, *rows) = (Arc::new(policies.updated(&latest)), latest);
        }
        (!policies.is_empty()).then(|| Arc::clone(policies))
    }

    /// The user of an unexpired session with this access key.
    fn session_user(
        &self,
        key: &SealingKey,
        id: &str,
        token: &str,
        now_s: i64,
        settings: &SecurityRows,
    ) -> Result<(Arc<str>, Option<Arc<RoleSession>>), AuthenticationError> {
        let mut sessions = self.sessions.borrow_mut();
        let session = match sessions.get(token) {
            Some(known) => known,
            None => {
                let Session { user, key, ends_s, generation } = open_session(key, token)?;
                if sessions.len() >= SigningKeys::MAX {
                    sessions.clear();
                }
                let (user, details) =
                    user.split_once('\n').map_or((&*user, None), |(role, details)| (role, Some(details)));
                let role = details.map(|json| evenkeel_json::from_str(json).map(Arc::new)).transpose();
                let role = role.map_err(|_| AuthenticationError::Unrecognized)?;
                let setting = sessions::setting(user);
                let known = CachedSession {
                    user: user.into(),
                    role,
                    access_key_id: key.id,
                    ends_s,
                    generation,
                    setting,
                };
                sessions.entry(token.into()).or_insert(known)
            }
        };
        if session.access_key_id != id
            || session.generation < settings.get(&session.setting).map(sessions::generation)
        {
            return Err(AuthenticationError::Unrecognized);
        }
        if session.ends_s <= now_s {
            return Err(AuthenticationError::Expired);
        }
        Ok((session.user.clone(), session.role.clone()))
    }
}

/// The owner of the secret with which a request is signed.
enum Owner<'a> {
    User(Arc<KnownKey>),
    /// A session's token, and its user with the current permissions.
    Session(&'a str, Signer),
}

fn open_session(key: &SealingKey, token: &str) -> Result<Session, AuthenticationError> {
    Session::open(key, token).map_err(|_| AuthenticationError::Unrecognized)
}

impl Rejection {
    fn into_api_error(self) -> ApiError {
        match self {
            Rejection::Signature(error) => {
                ApiError::new(ErrorKind::Authentication(error.type_name()), error.to_string())
            }
            Rejection::Cluster(error) => {
                let text = format!("The signature cannot be verified: {}", error_text(&error));
                ApiError::new(ErrorKind::ServiceUnavailable, text).with_cause(error.to_string())
            }
            Rejection::Secret(reason) => {
                let text = "The signature cannot be verified at the moment, try again later";
                ApiError::new(ErrorKind::ServiceUnavailable, text).with_cause(reason)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_session_still_expires_and_needs_its_own_access_key() {
        let directory = tempfile::tempdir().unwrap();
        let key = SealingKey::create(&directory.path().join("key")).unwrap();
        let access =
            Access::new(AuthenticationMode::Enforce, LiveSettings::with_throttle(false).into(), None);
        let session = Session::begin("ann", 100);
        let id = &session.key.id;
        let token = session.token(&key);
        let settings = SecurityRows::default();
        for _ in 0..2 {
            assert_eq!(
                access.session_user(&key, id, &token, 99, &settings).map(|(user, _)| user),
                Ok("ann".into())
            );
            assert_eq!(
                access.session_user(&key, id, &token, 100, &settings).map(|(user, _)| user),
                Err(AuthenticationError::Expired)
            );
            assert_eq!(
                access.session_user(&key, "other", &token, 99, &settings).map(|(user, _)| user),
                Err(AuthenticationError::Unrecognized)
            );
            assert_eq!(
                access.session_user(&key, id, &token[4..], 99, &settings).map(|(user, _)| user),
                Err(AuthenticationError::Unrecognized)
            );
        }
        assert_eq!(access.sessions.borrow().len(), 1);
    }
}
