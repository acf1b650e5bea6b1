//! The configured OIDC issuers and their signing keys.
//!
//! A token never supplies a URL, and redirects are not followed. Keys stay in use until a fetch succeeds without them,
//! or until they reach their maximum age.

use super::key_set::{Key, KeySet};
use crate::audit::now_ms;
use crate::metric_table::{ISSUER_KEYS, ISSUER_KEYS_EXPIRY, ISSUER_UP};
use evenkeel_authentication::SealingKey;
use evenkeel_client_core::{Client, Error};
use evenkeel_policy::ISSUER_PREFIX;
use evenkeel_process::ConfigError;
use evenkeel_process::config::{fault, read_secret};
use http_body_util::Full;
use hyper::{Request, Uri};
use jsonwebtoken::DecodingKey;
use metrics::Label;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Limits the fetches that unverifiable tokens can cause.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_AGE_SECONDS_DEFAULT: u32 = 86_400;
/// Longer than a fetch and the pause before it.
const MAX_AGE_SECONDS_MIN: u32 = 10;
const DOCUMENT_BYTES_MAX: usize = 256 * 1024;
/// The most keys that are tried for one token.
const CANDIDATES_MAX: usize = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuerSection {
    /// The `iss` claim of its tokens.
    pub url: String,
    /// Where its keys are, if they are not to be discovered.
    pub jwks_url: Option<String>,
    /// The CAs of its server, if they are not the system's.
    pub ca: Option<PathBuf>,
    /// A bearer token for its server.
    pub token_file: Option<PathBuf>,
    /// How long its keys stay in use after the last successful fetch.
    pub keys_max_age_seconds: Option<u32>,
}

/// Parses a URL from which keys cannot be forged in transit.
fn secure(url: &str) -> Result<Uri, String> {
    let is_local = |host: &str| {
        host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    let is_secure = |uri: &Uri| match uri.scheme_str() {
        Some("http") => uri.host().is_some_and(is_local),
        scheme => scheme == Some("https"),
    };
    url.parse()
        .ok()
        .filter(is_secure)
        .ok_or_else(|| format!("{url:?} must be an https URL, or http on a loopback address"))
}

impl IssuerSection {
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.keys_max_age_seconds.is_some_and(|seconds| seconds < MAX_AGE_SECONDS_MIN) {
            let reason = format!("keys_max_age_seconds must be at least {MAX_AGE_SECONDS_MIN}");
            return Err(fault("authentication.issuers", reason));
        }
        self.origin().map(drop).map_err(|reason| fault("authentication.issuers", reason))
    }

    fn max_age_ms(&self) -> u64 {
        u64::from(self.keys_max_age_seconds.unwrap_or(MAX_AGE_SECONDS_DEFAULT)) * 1000
    }

    /// The security setting that holds its keys.
    fn setting(&self) -> String {
        format!("{ISSUER_PREFIX}{}", self.url.trim_end_matches('/'))
    }

    fn origin(&self) -> Result<Uri, String> {
        secure(self.jwks_url.as_ref().unwrap_or(&self.url))
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let uri = secure(url)?;
        let origin = self.origin()?;
        if origin.scheme_str() == Some("https") && uri.scheme() != origin.scheme() {
            return Err(format!("{url:?} must be an https URL"));
        }
        let mut request = Request::get(&uri).header("user-agent", "evenkeel");
        // The discovery document must not be able to send the token elsewhere.
        if let Some(file) = self.token_file.as_ref().filter(|_| uri.authority() == origin.authority()) {
            request = request.header("authorization", format!("Bearer {}", read_secret(file)?));
        }
        let request = request.body(Full::default()).map_err(|error| error.to_string())?;
        match evenkeel_http::fetch_trusting(request, self.ca.as_deref(), DOCUMENT_BYTES_MAX).await {
            Ok(response) if response.status().is_success() => {
                evenkeel_json::from_slice(response.body()).map_err(|error| format!("{url}: {error}"))
            }
            Ok(response) => Err(format!("{url}: status {}", response.status())),
            Err(error) => Err(format!("{url}: {error}")),
        }
    }

    async fn discover(&self) -> Result<String, String> {
        let document =
            self.get(&format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'))).await?;
        let url = document["jwks_uri"]
            .as_str()
            .filter(|_| document["issuer"].as_str().is_some_and(|url| self.is(url)));
        url.map(str::to_owned)
            .ok_or_else(|| "its discovery document has another issuer or no jwks_uri".to_owned())
    }

    fn is(&self, url: &str) -> bool {
        self.url.trim_end_matches('/') == url.trim_end_matches('/')
    }

    /// Keys of unknown types are skipped.
    async fn fetch(&self) -> Result<KeySet, String> {
        let fetched_ms = now_ms();
        let url = match &self.jwks_url {
            Some(url) => url.clone(),
            None => self.discover().await?,
        };
        let document = self.get(&url).await?;
        let keys = document["keys"].as_array().ok_or_else(|| format!("{url}: not a key set"))?;
        Ok(KeySet { fetched_ms, keys: keys.iter().filter_map(Key::parse).collect() })
    }
}

#[derive(Clone, Default)]
struct Cache {
    set: Arc<KeySet>,
    /// Completed fetches, successful or not.
    fetches: u64,
    /// Whether the last one succeeded.
    is_up: bool,
}

pub enum KeyError {
    /// The issuer does not have its key.
    Mismatch,
    /// Its key is not cached, and the issuer does not respond.
    Unavailable,
}

#[derive(Clone)]
pub struct Issuers(Vec<Arc<Issuer>>);

pub struct Issuer {
    section: IssuerSection,
    cache: watch::Sender<Cache>,
    wanted: Notify,
}

impl Issuers {
    pub fn new(sections: &[IssuerSection]) -> Issuers {
        super::outcomes::register();
        let issuer =
            |section| Arc::new(Issuer { section, cache: watch::Sender::default(), wanted: Notify::new() });
        Issuers(sections.iter().cloned().map(issuer).collect())
    }

    pub fn find(&self, url: &str) -> Option<&Issuer> {
        self.0.iter().map(Arc::as_ref).find(|issuer| issuer.section.is(url))
    }

    /// The URLs of the issuers whose tokens are all rejected. One whose first fetch is still running does not count.
    pub fn without_keys(&self) -> Vec<String> {
        let has_none = |issuer: &&Arc<Issuer>| {
            let cache = issuer.cache.borrow();
            cache.fetches > 0 && cache.set.usable(now_ms(), issuer.section.max_age_ms()).is_empty()
        };
        self.0.iter().filter(has_none).map(|issuer| issuer.section.url.clone()).collect()
    }

    pub fn all(&self) -> impl Iterator<Item = Arc<Issuer>> {
        self.0.iter().cloned()
    }
}

impl Issuer {
    /// Keeps the keys current, in memory and in the catalogue.
    pub async fn refresh_loop(self: Arc<Self>, client: Client, key: Arc<SealingKey>) {
        let reminder = evenkeel_process::Reminder::default();
        let warn = |text: String| {
            if reminder.is_due(&text) {
                tracing::warn!(issuer = self.section.url, "{text}");
            }
        };
        let refresh_interval = REFRESH_INTERVAL.min(Duration::from_millis(self.section.max_age_ms() / 4));
        // Load first, so that an issuer that hangs delays no session.
        let _ = timeout(FETCH_INTERVAL_MIN, client.refresh_security()).await;
        self.load(&client, &key);
        loop {
            let fetched = timeout(FETCH_TIMEOUT, self.section.fetch()).await;
            let fetched = fetched.unwrap_or_else(|_| Err(format!("no response within {FETCH_TIMEOUT:?}")));
            let mut retries = fetched.is_err();
            if let Err(reason) = &fetched {
                warn(format!(
                    "cannot fetch signing keys; cached ones stay in use until they expire: {reason}"
                ));
                self.load(&client, &key);
            }
            self.record(fetched.ok());
            let next_fetch = Instant::now() + FETCH_INTERVAL_MIN;
            match timeout_at(next_fetch, self.store(&client, &key)).await {
                Ok(Ok(is_stored)) => retries |= !is_stored,
                Ok(Err(error)) => {
                    warn(format!("cannot store signing keys in the catalogue: {error}"));
                    retries |= !matches!(error, Error::Forbidden { .. } | Error::Invalid { .. });
                }
                Err(_) => retries = true,
            }
            sleep_until(next_fetch).await;
            let interval = if retries { RETRY_INTERVAL.min(refresh_interval) } else { refresh_interval };
            let _ = timeout(interval, self.wanted.notified()).await;
        }
    }

    /// Publishes the result of a fetch to waiting requests and as metrics.
    fn record(&self, fetched: Option<KeySet>) {
        let Cache { set, fetches, .. } = self.cache.borrow().clone();
        let is_up = fetched.is_some();
        let max_age_ms = self.section.max_age_ms();
        let set = fetched.map_or(set, Arc::new);
        for (metric, value) in [
            (ISSUER_UP, u64::from(is_up)),
            (ISSUER_KEYS, set.usable(now_ms(), max_age_ms).len() as u64),
            (ISSUER_KEYS_EXPIRY, if set.keys.is_empty() { 0 } else { (set.fetched_ms + max_age_ms) / 1000 }),
        ] {
            metric.register_gauge(vec![Label::new("issuer", self.section.url.clone())]).set(value as f64);
        }
        self.cache.send_replace(Cache { set, fetches: fetches + 1, is_up });
    }

    /// The catalogue's copy and its revision. An unreadable copy, as after a key file rotation, counts as empty.
    fn stored(&self, client: &Client, key: &SealingKey) -> (KeySet, u64) {
        let rows = client.known_security();
        let Some(row) = rows.get(&self.section.setting()) else { return Default::default() };
        (KeySet::open(key, &row.name, &row.value, now_ms()).unwrap_or_default(), row.revision)
    }

    /// Adopts the catalogue's copy if it is newer.
    fn load(&self, client: &Client, key: &SealingKey) {
        let (stored, _) = self.stored(client, key);
        if stored.fetched_ms > self.cache.borrow().set.fetched_ms {
            self.cache.send_modify(|cache| cache.set = Arc::new(stored));
        }
    }

    /// Updates the catalogue's copy if it is outdated. Returns false if another router changed it meanwhile.
    async fn store(&self, client: &Client, key: &SealingKey) -> Result<bool, Error> {
        let own = Arc::clone(&self.cache.borrow().set);
        let name = self.section.setting();
        let (stored, revision) = self.stored(client, key);
        if !own.supersedes(&stored, self.section.max_age_ms()) {
            return Ok(true);
        }
        Ok(client.change_security(&name, Some(own.seal(key, &name)), Some(revision)).await?.is_some())
    }

    /// Calls `verify` with the keys that may have signed a token, until it returns a result. Otherwise tries again after
    /// the next fetch, even if the id is known: some issuers reuse it for a new key.
    pub async fn try_keys<T>(
        &self,
        id: Option<&str>,
        verify: impl Fn(&DecodingKey) -> Option<T>,
    ) -> Result<T, KeyError> {
        let mut changes = self.cache.subscribe();
        let fetches = changes.borrow().fetches;
        let deadline = Instant::now() + FETCH_INTERVAL_MIN + FETCH_TIMEOUT;
        loop {
            let cache = changes.borrow_and_update().clone();
            let keys = cache.set.usable(now_ms(), self.section.max_age_ms()).iter();
            let keys = keys.filter(|key| id.is_none() || key.kid.as_deref() == id);
            let keys: Vec<DecodingKey> = keys.take(CANDIDATES_MAX).filter_map(Key::decode).collect();
            if let Some(result) = keys.iter().find_map(&verify) {
                return Ok(result);
            }
            let has_fetched = cache.fetches > fetches;
            if !has_fetched {
                self.wanted.notify_one();
                if let Ok(Ok(())) = timeout_at(deadline, changes.changed()).await {
                    continue;
                }
            }
            let is_mismatch = !keys.is_empty() || has_fetched && cache.is_up;
            return Err(if is_mismatch { KeyError::Mismatch } else { KeyError::Unavailable });
        }
    }
}
