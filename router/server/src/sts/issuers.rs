//! The configured OIDC issuers and their signing keys.
//!
//! A token never supplies a URL, and redirects are not followed. Keys stay in use until a fetch succeeds without them.

use evenkeel_process::ConfigError;
use evenkeel_process::config::{fault, read_secret};
use http_body_util::Full;
use hyper::{Request, Uri};
use jsonwebtoken::DecodingKey;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Limits the fetches that tokens with unknown key ids can cause.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 256 * 1024;
/// The most keys that are tried for one token.
const CANDIDATES_MAX: usize = 8;

/// An OIDC issuer whose tokens the router verifies.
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
        self.origin().map(drop).map_err(|reason| fault("authentication.issuers", reason))
    }

    fn origin(&self) -> Result<Uri, String> {
        secure(self.jwks_url.as_ref().unwrap_or(&self.url))
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let (uri, origin) = (secure(url)?, self.origin()?);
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
                serde_json::from_slice(response.body()).map_err(|error| format!("{url}: {error}"))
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
    async fn fetch(&self) -> Result<Vec<Key>, String> {
        let url = match &self.jwks_url {
            Some(url) => url.clone(),
            None => self.discover().await?,
        };
        let read = |json: &Value| {
            let key = match json["kty"].as_str().filter(|_| json["use"] != "enc")? {
                "RSA" => DecodingKey::from_rsa_components(json["n"].as_str()?, json["e"].as_str()?),
                "EC" => DecodingKey::from_ec_components(json["x"].as_str()?, json["y"].as_str()?),
                _ => return None,
            };
            Some((json["kid"].as_str().map(str::to_owned), key.ok()?))
        };
        let document = self.get(&url).await?;
        Ok(document["keys"]
            .as_array()
            .ok_or_else(|| format!("{url}: not a key set"))?
            .iter()
            .filter_map(read)
            .collect())
    }
}

/// A key with its id.
type Key = (Option<String>, DecodingKey);

/// All issuers; shared by the workers.
#[derive(Clone)]
pub struct Issuers(Vec<Arc<Issuer>>);

pub struct Issuer {
    section: IssuerSection,
    /// The keys, and whether the last fetch succeeded.
    cache: watch::Sender<(Vec<Key>, bool)>,
    wanted: Notify,
}

impl Issuers {
    pub fn new(sections: &[IssuerSection]) -> Issuers {
        let issuer =
            |section| Arc::new(Issuer { section, cache: watch::Sender::default(), wanted: Notify::new() });
        Issuers(sections.iter().cloned().map(issuer).collect())
    }

    pub fn find(&self, url: &str) -> Option<&Issuer> {
        self.0.iter().map(Arc::as_ref).find(|issuer| issuer.section.is(url))
    }

    /// The tasks that keep the keys current.
    pub fn tasks(&self) -> impl Iterator<Item = impl Future<Output = ()> + use<>> {
        self.0.iter().cloned().map(Issuer::refresh_loop)
    }
}

impl Issuer {
    async fn refresh_loop(self: Arc<Self>) {
        let reminder = evenkeel_process::Reminder::default();
        loop {
            let fetched = timeout(FETCH_TIMEOUT, self.section.fetch()).await;
            let interval =
                match fetched.unwrap_or_else(|_| Err(format!("no response within {FETCH_TIMEOUT:?}"))) {
                    Ok(keys) => {
                        self.cache.send_replace((keys, true));
                        REFRESH_INTERVAL
                    }
                    Err(reason) => {
                        if reminder.is_due(&reason) {
                            tracing::warn!(
                                issuer = self.section.url,
                                "cannot fetch signing keys; cached ones stay in use: {reason}"
                            );
                        }
                        self.cache.send_modify(|(_, is_current)| *is_current = false);
                        RETRY_INTERVAL
                    }
                };
            sleep(FETCH_INTERVAL_MIN).await;
            let _ = timeout(interval, self.wanted.notified()).await;
        }
    }

    /// The keys that may have signed a token. Without any, waits for the next fetch, and returns `None` if that fails.
    pub async fn keys(&self, id: Option<&str>) -> Option<Vec<DecodingKey>> {
        let matching = |keys: &[Key]| -> Vec<DecodingKey> {
            let keys = keys.iter().filter(|(own, _)| id.is_none() || own.as_deref() == id);
            keys.take(CANDIDATES_MAX).map(|(_, key)| key.clone()).collect()
        };
        let mut cache = self.cache.subscribe();
        let cached = matching(&cache.borrow_and_update().0);
        if !cached.is_empty() {
            return Some(cached);
        }
        self.wanted.notify_one();
        timeout(FETCH_INTERVAL_MIN + FETCH_TIMEOUT, cache.changed()).await.ok()?.ok()?;
        let (keys, is_current) = &*cache.borrow();
        is_current.then(|| matching(keys))
    }
}
