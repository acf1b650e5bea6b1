//! The configuration of a router: a TOML file, checked as a whole before anything is started. [`KEYS`] says
//! what its keys mean.

mod archive;

use crate::injection::Injector;
use crate::keys::KEYS;
pub use crate::sts::IssuerSection;
pub use archive::ArchiveSection;
use evenkeel_client_core::limits::CACHED_ROUTES_DEFAULT;
use evenkeel_keys::{EncryptionSection, RootKey};
use evenkeel_model::ClusterId;
pub use evenkeel_policy::Network;
use evenkeel_policy::Routers;
use evenkeel_process::config::{cluster_id, fault, listen_address, number_or_auto};
pub use evenkeel_process::https::HttpTlsSection;
pub use evenkeel_process::origin::WebOrigin;
pub use evenkeel_process::{AdminSection, ConfigError, LogFormat, LogLevel, TlsSection};
use evenkeel_process::{Changes, Overrides};
use evenkeel_trust::plain_http::PlainUse;
use serde::{Deserialize, Deserializer, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The limit if `workers` is omitted, so that an upgrade does not multiply the connections to nodes.
const WORKERS_DEFAULT_MAX: usize = 4;
const WORKERS_MAX: usize = 1024;
/// The router's memory if nothing else is known.
const MEMORY_BYTES_DEFAULT: u64 = 1 << 30;
/// Above the 60 s that load balancers commonly use, so that they close idle connections first.
const IDLE_TIMEOUT_SECONDS_DEFAULT: u32 = 75;
const PLAIN_API: PlainUse = PlainUse {
    what: "the API would be served at",
    remedy: "configure [http.tls], or listen on 127.0.0.1",
    choice: Some("http.allow_plain_http = true"),
};

/// Open files of a router besides the connections of its clients.
pub const ROUTER_FILES: u64 = 256;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouterConfig {
    /// The commit of the running binary, if known. Set by the host process, not by the file.
    #[serde(skip)]
    pub commit: Option<&'static str>,
    /// The memory of the machine or cgroup, if known. Also set by the host process.
    #[serde(skip)]
    pub available_memory_bytes: Option<u64>,
    /// The descriptors that the process can spare for connections, if known. Also set by the host process.
    #[serde(skip)]
    pub available_connections: Option<usize>,
    /// Errors on request. This must never become a key: only `evenkeel dev` sets it, for the routers in its process.
    #[serde(skip)]
    pub injector: Option<Arc<Injector>>,
    #[serde(default)]
    pub log: LogFormat,
    pub log_level: Option<LogLevel>,
    pub http: HttpSection,
    #[serde(default)]
    pub admission: AdmissionSection,
    pub admin: AdminSection,
    pub cluster: ClusterSection,
    /// The archive of the cluster, if it keeps one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveSection>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<EncryptionSection>,
    #[serde(default)]
    pub authentication: AuthenticationSection,
    pub tls: TlsSection,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpSection {
    /// Where it listens; port 0 for any free one.
    #[serde(deserialize_with = "listen_address")]
    pub listen: SocketAddr,
    /// Region in ARNs, where a request names none.
    #[serde(default = "region_default")]
    pub region: String,
    #[serde(default = "workers_default", deserialize_with = "workers")]
    pub workers: usize,
    #[serde(default = "connections_default")]
    pub connections_max: usize,
    /// How long a connection may be idle. Generated files omit it, because earlier releases reject the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_timeout_seconds: Option<u32>,
    /// How long a stopping router keeps accepting connections; by default, only if it gets health checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_delay_seconds: Option<u32>,
    /// The router's memory; by default, all that is available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Memory for large responses that clients have not read yet.
    #[serde(default = "responses_default")]
    pub response_bytes_max: usize,
    /// Whether to accept data protection settings that have no effect.
    #[serde(default)]
    pub accept_without_effect: bool,
    /// Trace one in this many requests; 0 traces only on request.
    #[serde(default)]
    pub trace_every: u32,
    /// Item requests that take this long are retained; 0 retains none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_request_milliseconds: Option<u32>,
    /// The web origins whose requests are accepted; by default all if signatures are enforced, else those on loopback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed_origins: Option<Vec<WebOrigin>>,
    /// The proxies whose `X-Forwarded-For` names the client. `None` until the operator has said whether there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trusted_proxies: Option<Vec<Network>>,
    /// Whether it may serve without TLS beyond loopback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_plain_http: Option<bool>,
    /// The API's certificate; without one, it serves plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<HttpTlsSection>,
}

impl HttpSection {
    /// What the policies that are stored through this router can rely on.
    pub fn for_policies(&self) -> Routers {
        Routers { regions: vec![self.region.clone()], declare_proxies: self.trusted_proxies.is_some() }
    }

    /// The time from which a request is retained.
    pub fn slow_request(&self) -> Duration {
        let set = self.slow_request_milliseconds.map(|time| Duration::from_millis(time.into()));
        set.unwrap_or(evenkeel_client_core::SLOW_REQUEST_DEFAULT)
    }

    pub fn idle_timeout(&self) -> Duration {
        Duration::from_secs(self.idle_timeout_seconds.unwrap_or(IDLE_TIMEOUT_SECONDS_DEFAULT).into())
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdmissionSection {
    #[serde(default = "throttle_default")]
    pub throttle: bool,
}

impl Default for AdmissionSection {
    fn default() -> Self {
        AdmissionSection { throttle: throttle_default() }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSection {
    /// 32 hexadecimal digits.
    pub id: String,
    /// `host:port` of shards of nodes; one that answers is enough.
    pub seeds: Vec<String>,
    /// The router's availability zone, whose replicas serve eventually consistent reads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The local address of connections to nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_address: Option<std::net::IpAddr>,
    /// Maximum cached routes per worker.
    #[serde(default = "routes_default")]
    pub cached_routes: usize,
    /// Whether global index reads wait for earlier writes. Written only if set, so that earlier releases can read the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistent_index_reads: Option<bool>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthenticationSection {
    #[serde(default)]
    pub mode: AuthenticationMode,
    /// The key file that decrypts user secrets; none if the mode is off.
    pub key_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<IssuerSection>,
}

/// Ordered by strictness.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuthenticationMode {
    Off,
    /// Signatures are verified and counted, but every request is answered.
    Warn,
    #[default]
    Enforce,
}

impl std::str::FromStr for AuthenticationMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<AuthenticationMode, &'static str> {
        match text {
            "off" => Ok(AuthenticationMode::Off),
            "warn" => Ok(AuthenticationMode::Warn),
            "enforce" => Ok(AuthenticationMode::Enforce),
            _ => Err("must be off, warn or enforce"),
        }
    }
}

fn region_default() -> String {
    Routers::REGION_DEFAULT.to_owned()
}

fn throttle_default() -> bool {
    true
}

/// Enough for the pools of hundreds of clients; each connection costs some 20 KiB and a file descriptor.
pub fn connections_default() -> usize {
    8192
}

/// A hundred of the largest pages.
pub fn responses_default() -> usize {
    128 << 20
}

/// As for every client.
pub fn routes_default() -> usize {
    CACHED_ROUTES_DEFAULT
}

/// One per CPU, up to a limit.
pub fn workers_default() -> usize {
    cpu_count().min(WORKERS_DEFAULT_MAX)
}

fn workers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    Ok(number_or_auto(deserializer)?.unwrap_or_else(|| cpu_count().min(WORKERS_MAX)))
}

/// The CPUs that the affinity mask and the cgroup's quota allow.
fn cpu_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl RouterConfig {
    /// Reads a file, makes its paths absolute by the file's directory, and checks it.
    pub fn load(path: &Path) -> Result<RouterConfig, ConfigError> {
        RouterConfig::load_with(path, &Overrides::default())
    }

    pub fn load_with(path: &Path, overrides: &Overrides) -> Result<RouterConfig, ConfigError> {
        let (mut config, _): (RouterConfig, _) = evenkeel_process::config::read(path, KEYS, overrides)?;
        let base = path.parent().unwrap_or(Path::new(""));
        config.tls.locate(base);
        if let Some(section) = &mut config.encryption {
            section.locate(base);
        }
        config.admin.locate(base);
        let https = config.http.tls.iter_mut().flat_map(|tls| [&mut tls.certificate, &mut tls.key]);
        let issuers = config
            .authentication
            .issuers
            .iter_mut()
            .flat_map(|one| one.ca.iter_mut().chain(&mut one.token_file));
        for file in https.chain(issuers).chain(&mut config.authentication.key_file) {
            *file = base.join(&*file);
        }
        config.check()?;
        Ok(config)
    }

    /// Checks every value.
    ///
    /// # Errors
    /// The first value found wrong.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.encryption
            .iter()
            .try_for_each(EncryptionSection::check)
            .map_err(|(key, reason)| fault(&key, reason))?;
        let fault = |key, reason| Err(fault(key, reason));
        self.cluster_id()?;
        if self.cluster.seeds.is_empty() {
            return fault("cluster.seeds", "must name at least one host:port");
        }
        if !(1..=WORKERS_MAX).contains(&self.http.workers) {
            return fault("http.workers", "must be between 1 and 1024");
        }
        if self.http.connections_max == 0 {
            return fault("http.connections_max", "must be at least 1");
        }
        if self.http.idle_timeout().is_zero() {
            return fault("http.idle_timeout_seconds", "must be at least 1");
        }
        let AuthenticationSection { mode, key_file, issuers } = &self.authentication;
        issuers.iter().try_for_each(IssuerSection::check)?;
        if *mode != AuthenticationMode::Off && key_file.is_none() {
            let reason = "must name the file that opens the secrets of users, as made by `evenkeel user key`; \
                          or set authentication.mode to \"off\"";
            return fault("authentication.key_file", reason);
        }
        let region = &self.http.region;
        if region.is_empty() || !region.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            return fault("http.region", "must be letters, digits and -");
        }
        self.archive.iter().try_for_each(ArchiveSection::check)
    }

    /// Checks that the API, the seeds and Vault have TLS where they need it. Loading a file does not, because commands read it
    /// without the server's environment.
    ///
    /// # Errors
    /// Plain HTTP beyond loopback was not chosen.
    pub fn check_plain_http(&self) -> Result<(), ConfigError> {
        let is_allowed = self.http.tls.is_some() || self.http.allow_plain_http == Some(true);
        let checked = PLAIN_API.check(&self.http.listen.ip().to_string(), is_allowed);
        checked.map_err(|error| fault("http.listen", error.to_string()))?;
        let checked =
            self.cluster.seeds.iter().try_for_each(|seed| evenkeel_client_core::check_plain_seed(seed));
        checked.map_err(|error| fault("cluster.seeds", error.to_string()))?;
        let checked = self.encryption.iter().try_for_each(EncryptionSection::check_plain_http);
        checked.map_err(|error| fault("encryption.vault_address", error.to_string()))
    }

    /// The limit on client connections. More than the process can spare would make it fail to open its files.
    pub fn connections_max(&self) -> usize {
        self.http.connections_max.min(self.available_connections.unwrap_or(usize::MAX))
    }

    /// The memory for large requests and responses. The other half is for connections, streams, caches and the allocator.
    pub fn budget_bytes(&self) -> usize {
        let bytes = self.http.memory_bytes.or(self.available_memory_bytes).unwrap_or(MEMORY_BYTES_DEFAULT);
        usize::try_from(bytes / 2).unwrap_or(usize::MAX)
    }

    /// The root key, if one is configured.
    ///
    /// # Panics
    /// If [`Self::check`] was not passed.
    pub fn root_key(&self) -> Option<RootKey> {
        RootKey::new(self.encryption.as_ref()?).expect("checked when the configuration was read")
    }

    /// Applies the reloadable values, and reports what changed and what needs a restart.
    ///
    /// # Errors
    /// A value that cannot be compared, such as a path that is not UTF-8. Then nothing is taken.
    pub fn apply_reload(&mut self, new: &RouterConfig) -> Result<Changes, ConfigError> {
        let mut now = self.clone();
        now.log_level = new.log_level;
        now.http.connections_max = new.http.connections_max;
        now.http.shutdown_delay_seconds = new.http.shutdown_delay_seconds;
        now.http.accept_without_effect = new.http.accept_without_effect;
        now.admission.throttle = new.admission.throttle;
        now.cluster.cached_routes = new.cluster.cached_routes;
        now.cluster.consistent_index_reads = new.cluster.consistent_index_reads;
        // A router that verifies no signatures has neither the key nor the list of users.
        let is_off = |config: &RouterConfig| config.authentication.mode == AuthenticationMode::Off;
        if !is_off(self) && !is_off(new) {
            now.authentication.mode = new.authentication.mode;
        }
        let changes = Changes::between(KEYS, self, &now, new)?;
        *self = now;
        Ok(changes)
    }

    /// The cluster's id.
    ///
    /// # Errors
    /// If it is not 32 hexadecimal digits.
    pub fn cluster_id(&self) -> Result<ClusterId, ConfigError> {
        cluster_id(&self.cluster.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        [http]
        listen = "127.0.0.1:8000"
        [admin]
        listen = "127.0.0.1:8001"
        [cluster]
        id = "0123456789abcdef0123456789abcdef"
        seeds = ["127.0.0.1:7101"]
        [authentication]
        key_file = "users.key"
        [tls]
        ca = "ca.pem"
        certificate = "router.pem"
        key = "router.key"
    "#;

    fn load(text: &str) -> Result<RouterConfig, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("router.toml");
        std::fs::write(&path, text).unwrap();
        RouterConfig::load(&path).map_err(|error| error.to_string())
    }

    #[test]
    fn a_good_file_is_read_with_defaults_and_paths_relative_to_it() {
        let config = load(GOOD).unwrap();
        assert_eq!(config.http.region, "us-east-1");
        assert!(config.http.workers >= 1 && config.tls.key.is_absolute());
        assert!(!config.http.accept_without_effect && config.http.trace_every == 0);
        assert!(config.admission.throttle && config.cluster.cached_routes == 100_000);
        assert_eq!(config.log, LogFormat::Text);
        assert_eq!(config.authentication.mode, AuthenticationMode::Enforce);
        assert!(config.authentication.key_file.unwrap().is_absolute());
        assert_eq!((config.http.idle_timeout().as_secs(), config.http.shutdown_delay_seconds), (75, None));
        assert_eq!(config.http.tls, None);
        assert_eq!(config.archive, None);
        let archive = "[archive]\nurl = \"file:///a\"\nbuckets = \"file:///b/{bucket}\"\n[tls]";
        let archive = load(&GOOD.replace("[tls]", archive)).unwrap().archive.unwrap();
        assert_eq!(archive.bucket("exports").unwrap().url, "file:///b/exports");
        let https = "[http.tls]\ncertificate = \"http.pem\"\nkey = \"http.key\"\n[admin]";
        let tls = load(&GOOD.replace("[admin]", https)).unwrap().http.tls.unwrap();
        assert!(tls.certificate.is_absolute() && tls.key.is_absolute());
    }

    #[test]
    fn only_reloadable_keys_are_applied() {
        let mut config = load(GOOD).unwrap();
        let mut new = config.clone();
        new.log_level = Some(LogLevel::Debug);
        new.http.connections_max += 1;
        new.http.shutdown_delay_seconds = Some(1);
        new.http.accept_without_effect = true;
        new.admission.throttle = false;
        new.cluster.cached_routes = 0;
        new.cluster.consistent_index_reads = Some(true);
        new.http.workers += 1;
        new.authentication.mode = AuthenticationMode::Warn;
        let live = KEYS.iter().flat_map(|section| {
            section.keys.iter().filter(|key| key.is_live).map(|key| section.path(key.name))
        });
        let changes = config.apply_reload(&new).unwrap();
        assert_eq!(
            (changes.taken, changes.waiting),
            (live.collect::<Vec<_>>(), vec!["http.workers".to_owned()])
        );
        new.authentication.mode = AuthenticationMode::Off;
        let changes = config.apply_reload(&new).unwrap();
        assert_eq!(changes.waiting, ["http.workers", "authentication.mode"]);
        assert_eq!((changes.taken, config.authentication.mode), (Vec::new(), AuthenticationMode::Warn));
    }

    #[test]
    fn each_wrong_value_is_named() {
        let cases = [
            ("[\"127.0.0.1:7101\"]", "[]", "cluster.seeds"),
            ("0123456789abcdef0123456789abcdef", "short", "cluster.id"),
            ("127.0.0.1:8000\"", "127.0.0.1:8000\"\nworkers = 0", "http.workers"),
            ("127.0.0.1:8000\"", "127.0.0.1:8000\"\nregion = \"\"", "http.region"),
            ("127.0.0.1:8000\"", "127.0.0.1:8000\"\nconnections_max = 0", "http.connections_max"),
            ("[admin]", "idle_timeout_seconds = 0\n[admin]", "http.idle_timeout_seconds"),
            ("127.0.0.1:8000\"", "nowhere\"", "invalid socket address"),
            ("key_file = \"users.key\"", "", "authentication.key_file"),
            ("key_file = \"users.key\"", "mode = \"maybe\"", "unknown variant `maybe`"),
            ("[tls]", "[tls]\ncolour = 1", "unknown field `colour`"),
            ("[http]", "injector = \"500=1\"\n[http]", "unknown field `injector`"),
            ("[admin]", "allowed_origins = [\"*\"]\n[admin]", "is not an origin"),
            ("127.0.0.1:8000\"", "127.0.0.1:8000\"\naccept_without_effect = 1", "expected a boolean"),
            ("[admin]", "[admission]\nthrottle = \"no\"\n[admin]", "expected a boolean"),
            ("[admin]", "[http.tls]\nkey = \"http.key\"\n[admin]", "missing field `certificate`"),
            (
                "[tls]",
                "[archive]\nurl = \"s3://a\"\nbuckets = \"s3://b\"\n[tls]",
                "archive.buckets: must contain",
            ),
        ];
        for (from, to, named) in cases {
            let error = load(&GOOD.replacen(from, to, 1)).unwrap_err();
            assert!(error.contains(named), "{to}: {error}");
        }
    }
}
