//! A client of the transit engine of Vault or OpenBao. It uses only `encrypt` and `decrypt`, and renews its token.

use crate::error::{KeyError, failed};
use crate::{EncryptionSection, Wrapped};
use base64::prelude::{BASE64_STANDARD, Engine};
use evenkeel_trust::plain_http::{PlainHttpError, PlainUse};
use reqwest::{Certificate, Client, StatusCode, Url, redirect};
use serde_json::{Value, json};
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;
use zeroize::Zeroizing;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Bounds on the time between two renewals of the token. Its file may get one with a shorter lease at any time.
const RENEWAL_PAUSE_MIN: Duration = Duration::from_secs(1);
const RENEWAL_PAUSE_MAX: Duration = Duration::from_secs(60);
const PLAIN: PlainUse = PlainUse {
    what: "Vault's token and the data keys would be sent to",
    remedy: "give an https:// address",
    choice: Some("encryption.allow_plain_http = true"),
};

#[derive(Debug)]
pub struct Vault {
    /// The URL of the transit engine.
    engine: String,
    renewal_url: String,
    key: String,
    namespace: Option<String>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    /// Why no request may be sent.
    plain_http: Option<Box<PlainHttpError>>,
}

impl Vault {
    pub fn new(section: &EncryptionSection) -> Result<Vault, KeyError> {
        let is_plain =
            |url: &Url| matches!(url.scheme(), "http" | "https") && !url.as_str().contains(['@', '?', '#']);
        let address =
            section.vault_address.as_deref().and_then(|text| Url::parse(text).ok()).filter(is_plain);
        let address = address.ok_or(KeyError::Setting {
            key: "vault_address",
            reason: "must be a URL such as https://vault.example.com:8200",
        })?;
        let key = section.vault_key.clone().filter(|key| is_name(key));
        let key =
            key.ok_or(KeyError::Setting { key: "vault_key", reason: "must be the name of a transit key" })?;
        let mount = section.vault_mount.as_deref().unwrap_or("transit").trim_matches('/');
        if !mount.split('/').all(is_name) {
            return Err(KeyError::Setting { key: "vault_mount", reason: "must be a path such as transit" });
        }
        let plain_host = address.host_str().filter(|_| address.scheme() == "http");
        let is_chosen = section.allow_plain_http == Some(true);
        Ok(Vault {
            plain_http: plain_host.and_then(|host| PLAIN.check(host, is_chosen).err()).map(Box::new),
            engine: format!("{}/v1/{mount}", address.as_str().trim_end_matches('/')),
            renewal_url: format!("{}/v1/auth/token/renew-self", address.as_str().trim_end_matches('/')),
            key,
            namespace: section.vault_namespace.clone(),
            token_file: section.vault_token_file.clone(),
            ca_file: section.vault_ca_file.clone(),
        })
    }

    pub fn check_plain_http(&self) -> Result<(), KeyError> {
        self.plain_http.clone().map_or(Ok(()), |error| Err(KeyError::PlainHttp(*error)))
    }

    pub fn wrap(&self, secret: &[u8]) -> Result<Wrapped, KeyError> {
        let ciphertext =
            self.call("encrypt", &json!({ "plaintext": BASE64_STANDARD.encode(secret) }), "ciphertext")?;
        // It has the form `vault:v1:BASE64`.
        let version = ciphertext.split(':').nth(1).ok_or(KeyError::Damaged)?;
        Ok(Wrapped { root_key: format!("vault:{}:{version}", self.key), ciphertext })
    }

    pub fn unwrap(&self, wrapped: &Wrapped) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        if !wrapped.root_key.starts_with(&format!("vault:{}:", self.key)) {
            let found = format!("the configured key is {} in Vault", self.key);
            return Err(KeyError::WrongKey { needed: wrapped.root_key.clone(), found });
        }
        let text = self.call("decrypt", &json!({ "ciphertext": wrapped.ciphertext }), "plaintext")?;
        BASE64_STANDARD.decode(Zeroizing::new(text)).map(Zeroizing::new).map_err(|_| KeyError::Damaged)
    }

    /// Renews the token, and returns the time until the next renewal. Many tokens need none or allow none, so a failure is
    /// no error: a token that has expired fails the next use of the key.
    pub fn renew_token(&self) -> Duration {
        let renew = || self.post(&self.renewal_url, self.token()?, self.roots()?, &json!({}));
        match renew() {
            Ok((status, body)) if !status.is_server_error() => {
                let lease_s = body["auth"]["lease_duration"].as_u64().filter(|&seconds| seconds > 0);
                (Duration::from_secs(lease_s.unwrap_or(u64::MAX)) / 3)
                    .clamp(RENEWAL_PAUSE_MIN, RENEWAL_PAUSE_MAX)
            }
            _ => TIMEOUT,
        }
    }

    /// Calls an operation, and returns one field of its result.
    fn call(&self, operation: &str, request: &Value, field: &str) -> Result<String, KeyError> {
        let url = format!("{}/{operation}/{}", self.engine, self.key);
        let token = self.token()?;
        let roots = self.roots()?;
        // On a thread of its own, because the caller may be inside another runtime.
        let post = || self.post(&url, token, roots, request).map_err(|error| root_cause(&*error));
        let response =
            std::thread::scope(|scope| scope.spawn(post).join()).expect("the request does not panic");
        match response {
            Ok((status, body)) => extract(url, status, &body, field),
            Err(reason) => Err(KeyError::VaultUnavailable { url, reason }),
        }
    }

    fn post(
        &self,
        url: &str,
        token: Option<String>,
        roots: Option<Vec<Certificate>>,
        body: &Value,
    ) -> Result<(StatusCode, Value), Box<dyn Error>> {
        // Fails only if one is installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        // The token and the keys go to the configured address only.
        let mut client = Client::builder().timeout(TIMEOUT).redirect(redirect::Policy::none()).no_proxy();
        if let Some(roots) = roots {
            client = client.tls_certs_only(roots);
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let response = evenkeel_tasks::block_on(&runtime, async {
            let mut request = client.build()?.post(url).header("x-vault-request", "true");
            for (name, value) in [("x-vault-token", &token), ("x-vault-namespace", &self.namespace)] {
                if let Some(value) = value {
                    request = request.header(name, value.trim());
                }
            }
            let response =
                request.header("content-type", "application/json").body(body.to_string()).send().await?;
            Ok((response.status(), evenkeel_json::from_slice(&response.bytes().await?).unwrap_or_default()))
        });
        // Does not wait for a hung DNS lookup.
        runtime.shutdown_background();
        response
    }

    /// Read for each request, since an agent may renew it. A Vault proxy needs none.
    fn token(&self) -> Result<Option<String>, KeyError> {
        self.check_plain_http()?;
        match &self.token_file {
            Some(path) => {
                std::fs::read_to_string(path).map(Some).map_err(failed("read the Vault token", path))
            }
            None => Ok(std::env::var("VAULT_TOKEN").ok()),
        }
    }

    /// The trusted CAs, or `None` for the system's. Plain HTTP must work on a system that has none.
    fn roots(&self) -> Result<Option<Vec<Certificate>>, KeyError> {
        let Some(path) = &self.ca_file else { return Ok(self.engine.starts_with("http:").then(Vec::new)) };
        let pem = std::fs::read(path).map_err(failed("read Vault's CA", path))?;
        let roots = Certificate::from_pem_bundle(&pem).ok().filter(|roots| !roots.is_empty());
        roots
            .map(Some)
            .ok_or(KeyError::Setting { key: "vault_ca_file", reason: "must hold PEM certificates" })
    }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && !text.starts_with('.') && text.bytes().all(is_allowed)
}

fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

fn extract(url: String, status: StatusCode, body: &Value, field: &str) -> Result<String, KeyError> {
    if let Some(value) = body["data"][field].as_str().filter(|_| status.is_success()) {
        return Ok(value.to_owned());
    }
    let message = body["errors"][0].as_str().unwrap_or("not a response of the transit engine");
    let reason = format!("{} ({status})", message.split_whitespace().collect::<Vec<_>>().join(" "));
    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        Err(KeyError::VaultUnavailable { url, reason })
    } else {
        Err(KeyError::VaultRejected { url, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_cannot_change_the_path_or_hide_a_password() {
        let engine = |address: &str, mount: &str, key: &str| {
            let [vault_address, vault_mount, vault_key] =
                [address, mount, key].map(|text| Some(text.to_owned()));
            let section = EncryptionSection { vault_address, vault_mount, vault_key, ..Default::default() };
            Vault::new(&section).ok().map(|vault| vault.engine)
        };
        assert_eq!(engine("https://v:8200/", "/a/b/", "k").unwrap(), "https://v:8200/v1/a/b");
        for (address, mount, key) in [
            ("v:8200", "a", "k"),
            ("https://u:p@v", "a", "k"),
            ("https://v", "..", "k"),
            ("https://v", "a", "k/x"),
        ] {
            assert_eq!(engine(address, mount, key), None, "{address} {mount} {key}");
        }
    }

    #[test]
    fn the_token_is_renewed_repeatedly() {
        use std::io::{BufRead, BufReader, Write};

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(token.path(), "secret\n").unwrap();
        let section = EncryptionSection {
            vault_address: Some(format!("http://{}", listener.local_addr().unwrap())),
            vault_key: Some("k".to_owned()),
            vault_token_file: Some(token.path().to_owned()),
            ..Default::default()
        };
        let root = crate::RootKey::new(&section).unwrap().unwrap();
        root.keep_token_alive().unwrap();
        for stream in listener.incoming().take(2) {
            let mut stream = stream.unwrap();
            let mut request = Vec::new();
            BufReader::new(&stream).read_until(b'}', &mut request).unwrap();
            let request = String::from_utf8(request).unwrap();
            assert!(
                request.starts_with("POST /v1/auth/token/renew-self ")
                    && request.contains("x-vault-token: secret\r")
            );
            let body = r#"{"auth":{"lease_duration":3}}"#;
            write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        }
    }

    #[test]
    fn only_an_outage_is_transient() {
        for (status, is_transient) in [(503, true), (429, true), (403, false), (307, false), (200, false)] {
            let status = StatusCode::from_u16(status).unwrap();
            let body = json!({ "errors": ["the\n\treason"] });
            let error = extract(String::new(), status, &body, "plaintext").unwrap_err();
            assert_eq!(error.is_transient(), is_transient);
            assert!(error.to_string().contains("the reason"), "{error}");
        }
    }

    #[test]
    fn no_token_is_read_for_plain_http_beyond_loopback() {
        let token = |address: &str, allow_plain_http| {
            let vault_address = Some(address.to_owned());
            let vault_key = Some("key".to_owned());
            let section =
                EncryptionSection { vault_address, vault_key, allow_plain_http, ..Default::default() };
            Vault::new(&section).unwrap().token()
        };
        assert!(matches!(token("http://vault.invalid", None), Err(KeyError::PlainHttp(_))));
        assert!(token("http://vault.invalid", Some(true)).is_ok());
        assert!(token("https://vault.invalid", None).is_ok() && token("http://[::1]:8200", None).is_ok());
    }
}
