//! Configuration files (TOML), and the sections that those of nodes and routers share.

mod error;

use crate::guard::{Guard, accept_token};
use crate::https::{self, HTTP1, HttpTlsSection, Https, HttpsError};
use crate::keys::{Section, hint};
use crate::overrides::Overrides;
use crate::renewal::Renewal;
pub use error::{ConfigError, fault};
use evenkeel_model::ClusterId;
use evenkeel_model::former_keys::from_toml;
use evenkeel_model::redact::toml_error;
use evenkeel_model::toml_file;
use evenkeel_trust::plain_http::PlainUse;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt::Display;
use std::fs;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use toml::de::DeTable;

/// The format of the log on standard error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable lines.
    #[default]
    Text,
    /// One JSON object per line, for log collectors.
    Json,
}

/// The least severe events in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
}

/// The admin endpoint: `/metrics`, `/livez`, `/readyz`, `/status`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminSection {
    /// Where it listens; port 0 for any free one.
    #[serde(deserialize_with = "listen_address")]
    pub listen: SocketAddr,
    /// A file with a token that grants access without a user.
    pub token_file: Option<PathBuf>,
    /// Whether it may take passwords without TLS beyond loopback.
    pub allow_plain_http: Option<bool>,
    /// Its certificate; without one, it serves plain HTTP.
    pub tls: Option<HttpTlsSection>,
}

const PLAIN_ADMIN: PlainUse = PlainUse {
    what: "the admin port would take passwords at",
    remedy: "configure [admin.tls], or listen on 127.0.0.1",
    choice: Some("admin.allow_plain_http = true"),
};

fn admin_tls_fault(error: HttpsError) -> ConfigError {
    fault("admin.tls", error.to_string())
}

impl AdminSection {
    /// Makes relative paths relative to a directory.
    pub fn locate(&mut self, directory: &Path) {
        for file in self
            .tls
            .iter_mut()
            .flat_map(|tls| [&mut tls.certificate, &mut tls.key])
            .chain(&mut self.token_file)
        {
            *file = directory.join(&*file);
        }
    }

    /// Makes a guard accept the token too. Each request reads the file, so that the token can be rotated.
    ///
    /// # Errors
    /// The file cannot be used now.
    pub fn with_token(&self, guard: Option<Guard>) -> Result<Option<Guard>, ConfigError> {
        let Some(file) = self.token_file.clone() else { return Ok(guard) };
        read_secret(&file).map_err(|reason| fault("admin.token_file", reason))?;
        Ok(guard.map(|guard| accept_token(guard, file)))
    }

    fn check_plain_http(&self) -> Result<(), ConfigError> {
        let is_allowed = self.tls.is_some() || self.allow_plain_http == Some(true);
        let checked = PLAIN_ADMIN.check(&self.listen.ip().to_string(), is_allowed);
        checked.map_err(|error| fault("admin.listen", error.to_string()))
    }

    /// Checks its certificate and token, if it has them.
    ///
    /// # Errors
    /// The files cannot be used, or the certificate has expired or is required.
    pub fn check_files(&self) -> Result<(), ConfigError> {
        self.check_plain_http()?;
        self.with_token(None)?;
        self.tls.iter().try_for_each(|tls| https::check(&https::read(tls)?)).map_err(admin_tls_fault)
    }

    /// Loads and watches its certificate, if it has one.
    ///
    /// # Errors
    /// The files cannot be used, or a certificate is required. An expired certificate only causes a warning.
    pub fn https(&self) -> Result<Option<(Https, Renewal)>, ConfigError> {
        self.check_plain_http()?;
        self.tls.as_ref().map(|tls| Https::watch(tls, HTTP1)).transpose().map_err(admin_tls_fault)
    }
}

/// The identity of a process, in PEM files.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSection {
    /// The cluster's CA certificate.
    pub ca: PathBuf,
    /// The process's certificate.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The contents of these files.
#[derive(PartialEq, Eq)]
pub struct Pem {
    /// The cluster's CA certificate.
    pub ca: Vec<u8>,
    /// The process's certificate.
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
#[error("{key} = {}: {source}", path.display())]
pub struct PemError {
    /// The configuration's key.
    key: &'static str,
    path: PathBuf,
    source: std::io::Error,
}

impl TlsSection {
    /// Makes relative paths relative to a directory.
    pub fn locate(&mut self, directory: &Path) {
        for file in [&mut self.ca, &mut self.certificate, &mut self.key] {
            *file = directory.join(&*file);
        }
    }

    /// Reads the files.
    ///
    /// # Errors
    /// The first one that cannot be read.
    pub fn read(&self) -> Result<Pem, PemError> {
        let read = |key, path: &Path| {
            fs::read(path).map_err(|source| PemError { key, path: path.to_owned(), source })
        };
        Ok(Pem {
            ca: read("tls.ca", &self.ca)?,
            certificate: read("tls.certificate", &self.certificate)?,
            key: read("tls.key", &self.key)?,
        })
    }
}

/// Reads a file and applies the overrides. Returns the configuration and the raw table, which shows which keys were
/// omitted.
///
/// # Errors
/// If it cannot be read, or does not hold what was expected.
pub fn read<C: DeserializeOwned>(
    path: &Path,
    sections: &[Section],
    overrides: &Overrides,
) -> Result<(C, toml::Table), ConfigError> {
    let text =
        fs::read_to_string(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let explain = |message: &str, error: &dyn Display| {
        let hint = hint(sections, message).map(|name| format!("\ndid you mean `{name}`?"));
        let reason = format!("{}{}", toml_error(&error), hint.unwrap_or_default());
        ConfigError::Parse { path: path.to_owned(), reason }
    };
    let malformed = |error: toml::de::Error| explain(error.message(), &error);
    let mut given: toml::Table = from_toml(&text).map_err(malformed)?;
    overrides.apply(sections, &mut given)?;
    // Through text, because `Table::try_into` would compile a second deserializer for every section.
    let overridden = given.to_string();
    match toml_file::from_parsed(DeTable::parse(&overridden).map_err(malformed)?) {
        Ok(config) => Ok((config, given)),
        // If the file alone has the same error, that one includes the position.
        Err(mismatch) => Err(match from_toml::<C>(&text) {
            Err(placed) if placed.message() == mismatch.message() => malformed(placed),
            _ => explain(mismatch.message(), &mismatch),
        }),
    }
}

/// Reads a file with one secret, and drops the white space and byte order mark around it.
///
/// # Errors
/// It cannot be read, or the secret is too short. The message does not quote it.
pub fn read_secret(file: &Path) -> Result<String, String> {
    let text = fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    let secret = text.trim_start_matches('\u{FEFF}').trim();
    if secret.len() >= 16 && secret.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        Ok(secret.to_owned())
    } else {
        Err(format!("{} must have one line of at least 16 ASCII characters", file.display()))
    }
}

/// The value of a size that follows the machine.
pub const AUTO: &str = "auto";

/// Reads a number, or `None` for [`AUTO`].
///
/// # Errors
/// The value is neither.
pub fn number_or_auto<'de, D: Deserializer<'de>, N: TryFrom<i64>>(
    deserializer: D,
) -> Result<Option<N>, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    match value.as_integer().and_then(|number| N::try_from(number).ok()) {
        None if value.as_str() != Some(AUTO) => {
            Err(D::Error::custom(format_args!("expected a positive integer or {AUTO:?}, found {value}")))
        }
        number => Ok(number),
    }
}

/// Reads where to listen: an address or a name of this machine, with a port.
///
/// # Errors
/// There is no port, or the name has no address here.
pub fn listen_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(deserializer)?;
    let unusable = |reason: &dyn Display| {
        D::Error::custom(format_args!("{text:?}: {reason}; it must be HOST:PORT, where HOST is this machine"))
    };
    let found: Vec<SocketAddr> = text.to_socket_addrs().map_err(|error| unusable(&error))?.collect();
    // IPv4 is preferred, both here and when connecting.
    let found = found.iter().find(|address| address.is_ipv4()).or(found.first());
    found.copied().ok_or_else(|| unusable(&"the name has no address"))
}

/// Whether a text can be the name or the address of a host, without a port.
pub fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        let is_inside = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(is_inside)
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    // The last part of a name is never a number: 10.0.0 and 10.0.0.256 are mistyped addresses.
    let is_number =
        name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.parse::<IpAddr>().is_ok() || name.len() <= 253 && !is_number && name.split('.').all(is_label)
}

/// Formats a host for use in `host:port`.
pub fn in_url(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

/// The id of a cluster, from the text of `cluster.id`.
///
/// # Errors
/// If it is not 32 hexadecimal digits.
pub fn cluster_id(text: &str) -> Result<ClusterId, ConfigError> {
    let id = text.parse().ok().filter(|_| text.len() == 32);
    id.ok_or_else(|| fault("cluster.id", "must be 32 hexadecimal digits"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::{Key, ValueKind};

    const ADMIN: &[Key] = &[Key::required("listen", ValueKind::Text, "Where it listens.")];
    const SECTIONS: &[Section] =
        &[Section { name: "admin", is_list: false, text: "For operators.", keys: ADMIN }];

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Config {
        admin: AdminSection,
    }

    fn load(text: &str, variables: &[(&str, &str)]) -> Result<SocketAddr, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("some.toml");
        fs::write(&path, text).unwrap();
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        let read = read::<Config>(&path, SECTIONS, &Overrides::among(variables));
        read.map(|(config, _)| config.admin.listen).map_err(|error| error.to_string())
    }

    #[test]
    fn a_listen_address_may_be_a_host_name() {
        let listen = |text: &str| load(&format!("[admin]\nlisten = \"{text}\""), &[]);
        assert_eq!(listen("localhost:9101").unwrap(), SocketAddr::from(([127, 0, 0, 1], 9101)));
        assert_eq!(listen("[::]:9101").unwrap().to_string(), "[::]:9101");
        let error = listen("9101").unwrap_err();
        assert!(error.contains("line 2") && error.contains("it must be HOST:PORT"), "{error}");
    }

    #[test]
    fn an_error_names_the_place_in_the_file_and_the_nearest_key() {
        let error = load("[admin]\nlisten = \"[::]:1\"\nlisen = 1", &[]).unwrap_err();
        assert!(error.contains("line 3") && error.ends_with("did you mean `listen`?"), "{error}");
        let error = load("[admin]", &[]).unwrap_err();
        assert!(error.contains("some.toml") && error.contains("missing field `listen`"), "{error}");
    }

    #[test]
    fn missing_keys_may_come_from_the_environment() {
        let variable = ("EVENKEEL__ADMIN__LISTEN", "[::]:7");
        assert_eq!(load("[admin]", &[variable]).unwrap().port(), 7);
        assert_eq!(load("", &[variable]).unwrap().port(), 7);
        let error = load("[admin]\nlisten = \"[::]:1\"", &[("EVENKEEL__ADMIN__LISTEN", "7")]).unwrap_err();
        assert!(error.contains("\"7\"") && error.contains("in `admin.listen`"), "{error}");
    }

    #[test]
    fn former_keys_load_from_the_file_and_the_environment() {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Storage {
            memtable_bytes_max: u64,
        }
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Config {
            storage: Storage,
        }
        const KEYS: &[Key] = &[Key::required("memtable_bytes_max", ValueKind::Number, "")];
        let sections = [Section { name: "storage", is_list: false, text: "", keys: KEYS }];
        let file = tempfile::NamedTempFile::new().unwrap();
        let bytes = |line: &str, variables: &[&str]| {
            fs::write(&file, format!("[storage]\n{line}")).unwrap();
            let variable =
                |name: &&str| (format!("EVENKEEL__STORAGE__{}", name.to_uppercase()).into(), "2".into());
            read::<Config>(file.path(), &sections, &Overrides::among(variables.iter().map(variable)))
                .map(|(config, _)| config.storage.memtable_bytes_max)
                .map_err(|error| error.to_string())
        };
        let names = ["table_bytes_max", "memtable_bytes_max"];
        for name in names {
            let line = format!("{name} = 1");
            assert_eq!(bytes(&line, &[]), Ok(1));
            assert_eq!(names.map(|variable| bytes(&line, &[variable])), [Ok(2), Ok(2)]);
        }
        assert!(bytes("", &names).unwrap_err().contains("is set by both EVENKEEL__STORAGE__TABLE_BYTES_MAX"));
        let error = bytes("table_bytes_max = true", &[]).unwrap_err();
        assert!(error.contains("line 2") && error.contains("expected u64"), "{error}");

        let variable = ("EVENKEEL__ADMIN__LEGACY_METRICS", "false");
        assert!(load("[admin]\nlisten = \"[::]:1\"\nlegacy_metrics = false", &[variable]).is_ok());
    }

    #[test]
    fn hosts_are_names_or_addresses_without_a_port() {
        for host in ["db1", "db1.example.com", "db_1.example.com.", "10.0.0.1", "::1", "1a", "a.b-c"] {
            assert!(is_host(host), "{host}");
        }
        for text in ["", "db1:7101", "[::1]", "10.0.0.256", "10.0.0", "a..b", "a b", ".", "größe"] {
            assert!(!is_host(text), "{text}");
        }
    }
}
