//! Authentication: verifies each request's signature against the catalogue's access keys.
//!
//! A router holds the encrypted secrets and the key from the key file. It decrypts a secret only to derive a daily
//! signing key, and caches only that.

use crate::config::AuthenticationMode;
use crate::offload::sized;
use crate::permissions::{Caller, Signer};
use crate::response::told;
use crate::settings::LiveSettings;
use bytes::Bytes;
use evenkeel_authentication::access_key::open_secret;
use evenkeel_authentication::{AuthenticationError, BodyHash, DayKeys, SealingKey, Session, SignedRequest};
use evenkeel_client::{Client, KnownKey, KnownUser};
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_model::catalogue::Permissions;
use hyper::http::request::Parts;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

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

    /// Its name in metrics.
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

/// Checks the requests of one worker.
pub struct Access {
    mode: AuthenticationMode,
    /// Determines whether invalid signatures are rejected, unless the mode is off.
    live: Arc<LiveSettings>,
    key: Option<Arc<SealingKey>>,
    days: RefCell<DayKeys>,
    verdicts: [Cell<u64>; Verdict::ALL.len()],
}

/// Why a request is rejected.
enum Refused {
    Signature(AuthenticationError),
    /// The catalogue could not be read.
    Cluster(evenkeel_client::Error),
    /// A secret could not be decrypted.
    Secret(String),
}

impl From<AuthenticationError> for Refused {
    fn from(error: AuthenticationError) -> Refused {
        Refused::Signature(error)
    }
}

impl Access {
    /// Creates a verifier. `key` decrypts secrets, and is required unless the mode is off.
    pub fn new(mode: AuthenticationMode, live: Arc<LiveSettings>, key: Option<Arc<SealingKey>>) -> Access {
        Access { mode, live, key, days: RefCell::default(), verdicts: Default::default() }
    }

    /// How often each verdict was reached.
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

    /// Authenticates a request and returns its caller.
    ///
    /// # Errors
    /// The error to send to the client.
    pub async fn check(&self, client: &Client, parts: &Parts, body: &Bytes) -> Result<Caller<'_>, ApiError> {
        let is_held = self.live.is_enforced();
        let forbidden = &self.verdicts[Verdict::Forbidden as usize];
        let Some(key) = self.key.as_ref().filter(|_| self.mode != AuthenticationMode::Off) else {
            return Ok(Caller { signer: None, is_held, forbidden });
        };
        let result = self.verify(client, key, parts, body).await;
        let verdict = match &result {
            Ok(_) => Verdict::Verified,
            Err(Refused::Signature(AuthenticationError::Missing)) => Verdict::Missing,
            Err(Refused::Signature(_)) => Verdict::Wrong,
            Err(Refused::Cluster(_) | Refused::Secret(_)) => Verdict::Unchecked,
        };
        let count = &self.verdicts[verdict as usize];
        count.set(count.get() + 1);
        match result {
            Err(refused) if is_held => Err(refused.into_api_error()),
            result => Ok(Caller { signer: result.ok(), is_held, forbidden }),
        }
    }

    async fn verify(
        &self,
        client: &Client,
        key: &SealingKey,
        parts: &Parts,
        body: &Bytes,
    ) -> Result<Signer, Refused> {
        let signed = SignedRequest::read(parts)?;
        let now_s = now_s();
        signed.check(now_s)?;
        let id = signed.access_key_id();
        let owner = match signed.session_token() {
            Some(token) => {
                let (session, user) = open_session(client, key, id, token, now_s).await?;
                Owner::Session(session, user.rights)
            }
            None => match client.access_key(id).await {
                Ok(Some(known)) => Owner::User(known),
                Ok(None) => return Err(AuthenticationError::Unrecognized.into()),
                Err(error) => return Err(Refused::Cluster(error)),
            },
        };
        let secret = || match &owner {
            Owner::Session(session, _) => Ok(session.key.secret.clone()),
            Owner::User(known) => open_secret(key, &known.user, id, &known.sealed_secret)
                .map_err(|error| Refused::Secret(format!("the secret of {id}: {error}"))),
        };
        let hashed = body.clone();
        let hash = sized(body.len(), move || BodyHash::of(&hashed)).await;
        let mut days = self.days.borrow_mut();
        let day = days.get(id, signed.date(), signed.region(), secret)?;
        signed.verify(day, &hash)?;
        Ok(match owner {
            Owner::User(known) => Signer { user: known.user.clone(), rights: known.rights.clone() },
            Owner::Session(session, rights) => Signer { user: session.user.into(), rights },
        })
    }
}

/// The owner of the secret with which a request is signed.
enum Owner {
    User(Arc<KnownKey>),
    /// A session has its user's current permissions.
    Session(Session, Arc<Permissions>),
}

async fn open_session(
    client: &Client,
    key: &SealingKey,
    id: &str,
    token: &str,
    now_s: i64,
) -> Result<(Session, KnownUser), Refused> {
    let session = Session::open(key, token).map_err(|_| AuthenticationError::Unrecognized)?;
    if session.key.id != id {
        return Err(AuthenticationError::Unrecognized.into());
    }
    if session.ends_s <= now_s {
        return Err(AuthenticationError::Expired.into());
    }
    match client.user(&session.user).await {
        Ok(Some(user)) => Ok((session, user)),
        Ok(None) => Err(AuthenticationError::Unrecognized.into()),
        Err(error) => Err(Refused::Cluster(error)),
    }
}

fn now_s() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX)
}

impl Refused {
    fn into_api_error(self) -> ApiError {
        match self {
            Refused::Signature(error) => {
                ApiError::new(ErrorKind::Authentication(error.type_name()), error.to_string())
            }
            Refused::Cluster(error) => {
                let text = format!("The signature cannot be verified: {}", told(&error));
                ApiError::new(ErrorKind::ServiceUnavailable, text).because(error.to_string())
            }
            Refused::Secret(reason) => {
                let text = "The signature cannot be verified at the moment, try again later";
                ApiError::new(ErrorKind::ServiceUnavailable, text).because(reason)
            }
        }
    }
}
