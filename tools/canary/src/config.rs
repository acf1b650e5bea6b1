//! The configuration of a canary: a TOML file. [`KEYS`] says what its keys mean. Sections and keys are those of a
//! router's file wherever they mean the same.

use crate::keys::KEYS;
use evenkeel_client_core::ClientFile;
use evenkeel_http::plain_http::PlainUse;
use evenkeel_http::{Address, Protocol, redact_url, url_credentials};
use evenkeel_model::ClusterId;
use evenkeel_process::config::{cluster_id, fault, is_host};
use evenkeel_process::{AdminSection, Changes, ConfigError, LogFormat, LogLevel, Overrides, TlsSection};
use http::Uri;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Maximum probes per second. More would be a load test.
const PER_SECOND_MAX: u32 = 100;
/// Default probe interval; five canaries then send one request per second.
const DEFAULT_PAUSE: Duration = Duration::from_secs(5);
/// Maximum length of a canary's name, which is part of item keys.
const NAME_CHARACTERS_MAX: usize = 200;
const PLAIN_WEBHOOK: PlainUse = PlainUse {
    what: "the webhook's credentials would be sent to",
    remedy: "use an https:// URL",
    choice: Some("alarms.allow_plain_http = true"),
};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CanaryConfig {
    #[serde(default)]
    pub log: LogFormat,
    pub log_level: Option<LogLevel>,
    pub canary: CanarySection,
    #[serde(default)]
    pub alarms: AlarmsSection,
    /// The optional admin endpoint, served by the host process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<AdminSection>,
    pub cluster: ClusterSection,
    /// How it gets an access key.
    #[serde(default)]
    pub authentication: AuthenticationSection,
    /// The TLS identity for connections to nodes.
    pub tls: TlsSection,
    /// The regions to fail over to, in order of preference.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<RegionSection>,
}

/// Another region.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegionSection {
    pub name: String,
    /// Its API URLs.
    pub endpoints: Vec<String>,
    /// CAs for its API's certificate. Default: those of the own region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// A file with `ACCESS_KEY_ID:SECRET`, if its routers verify signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key_file: Option<PathBuf>,
}

/// The canary's own settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CanarySection {
    /// The canary's name. Default: the host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// API URLs. Every address that a name resolves to is probed, so one name for all routers suffices.
    pub endpoints: Vec<String>,
    /// CAs for the API's certificate. Default: `tls.ca`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// Requests per second across all routers. Default: one every five seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_second: Option<u32>,
    /// Spool file for unreported windows. Default: memory only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spool_file: Option<PathBuf>,
}

/// The alarms that a canary evaluates.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AlarmsSection {
    /// Admin endpoints of this machine's processes, `host:port`.
    pub watch: Vec<String>,
    /// A file with `name:pass`, if the endpoints require authentication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// The webhook URL. If unset, alarms are only counted and recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// A file with the webhook's bearer token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_token_file: Option<PathBuf>,
    /// Base URL of the manual, for links in alarms. Default: paths within the documentation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docs_url: Option<String>,
    /// Whether passwords and tokens may be sent without TLS beyond loopback.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_plain_http: Option<bool>,
}

impl AlarmsSection {
    pub(crate) fn allows_plain_http(&self) -> bool {
        self.allow_plain_http == Some(true)
    }

    /// Rejects a webhook that could never be called, before an alarm depends on it.
    pub(crate) fn check_plain_http(&self) -> Result<(), ConfigError> {
        let Some(url) = self.webhook.as_ref().and_then(|url| url.parse::<Uri>().ok()) else { return Ok(()) };
        let has_secret = self.webhook_token_file.is_some() || url_credentials(&url).is_some();
        let is_allowed = !has_secret || url.scheme_str() == Some("https") || self.allows_plain_http();
        let checked = PLAIN_WEBHOOK.check(url.host().unwrap_or_default(), is_allowed);
        checked.map_err(|error| fault("alarms.webhook", error.to_string()))
    }
}

/// The cluster that a canary watches.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSection {
    /// 32 hexadecimal digits. Default: accept any cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Shard addresses as `host:port`; one reachable seed suffices.
    pub seeds: Vec<String>,
    /// The availability zone of the canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// How a canary gets an access key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthenticationSection {
    /// The key file that encrypts users' secrets; `None` if routers do not verify signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

impl CanarySection {
    /// The time from one request to the next.
    pub(crate) fn pause(&self) -> Duration {
        self.per_second.map_or(DEFAULT_PAUSE, |per_second| Duration::from_secs(1) / per_second)
    }
}

impl CanaryConfig {
    /// Loads a file, applies overrides, resolves paths against the file's directory, and validates the result.
    pub fn load_with(path: &Path, overrides: &Overrides) -> Result<CanaryConfig, ConfigError> {
        let (mut config, _): (CanaryConfig, _) = evenkeel_process::config::read(path, KEYS, overrides)?;
        let base = path.parent().unwrap_or(Path::new(""));
        config.tls.locate(base);
        config.admin.iter_mut().for_each(|admin| admin.locate(base));
        let CanarySection { ca, spool_file, .. } = &mut config.canary;
        let AlarmsSection { password_file, webhook_token_file, .. } = &mut config.alarms;
        let key_file = &mut config.authentication.key_file;
        let of_regions =
            config.regions.iter_mut().flat_map(|region| [&mut region.ca, &mut region.access_key_file]);
        for file in [ca, spool_file, password_file, webhook_token_file, key_file]
            .into_iter()
            .chain(of_regions)
            .flatten()
        {
            *file = base.join(&*file);
        }
        config.check()?;
        Ok(config)
    }

    /// Configures an embedded canary from a client file, without admin endpoint or alarms.
    pub fn inside(client: &ClientFile, name: &str, endpoints: Vec<String>, per_second: u32) -> CanaryConfig {
        let ClientFile { seeds, cluster, key_file, tls, .. } = client.clone();
        let (name, per_second) = (Some(name.to_owned()), Some(per_second));
        CanaryConfig {
            log: LogFormat::default(),
            log_level: None,
            canary: CanarySection { name, endpoints, ca: None, per_second, spool_file: None },
            alarms: AlarmsSection::default(),
            admin: None,
            cluster: ClusterSection { id: cluster, seeds, zone: None },
            authentication: AuthenticationSection { key_file },
            tls: TlsSection { ca: tls.ca, certificate: tls.certificate, key: tls.key },
            regions: Vec::new(),
        }
    }

    /// Checks every value.
    ///
    /// # Errors
    /// The first value found wrong.
    pub fn check(&self) -> Result<(), ConfigError> {
        let fault = |key, reason: String| Err(fault(key, reason));
        let CanarySection { name, per_second, .. } = &self.canary;
        if name.as_ref().is_some_and(|name| !(1..=NAME_CHARACTERS_MAX).contains(&name.chars().count())) {
            return fault("canary.name", format!("must have 1 to {NAME_CHARACTERS_MAX} characters"));
        }
        self.endpoints()?;
        for (at, region) in self.regions.iter().enumerate() {
            if region.name.is_empty() || self.regions[..at].iter().any(|other| other.name == region.name) {
                return fault("regions.name", format!("{:?} must be unique and not empty", region.name));
            }
            parse_endpoints("regions.endpoints", &region.endpoints)?;
        }
        if per_second.is_some_and(|per_second| !(1..=PER_SECOND_MAX).contains(&per_second)) {
            return fault("canary.per_second", format!("must be between 1 and {PER_SECOND_MAX}"));
        }
        if let Some(watched) = self.alarms.watch.iter().find(|watched| !is_address(watched)) {
            return fault("alarms.watch", format!("{:?} is not a host:port", redact_url(watched)));
        }
        if self.alarms.webhook.as_ref().is_some_and(|webhook| !is_url(webhook)) {
            let reason =
                "is not an http:// or https:// URL; percent-encode special characters in its credentials";
            return fault("alarms.webhook", reason.to_owned());
        }
        if self.cluster.seeds.is_empty() {
            return fault("cluster.seeds", "must name at least one host:port".to_owned());
        }
        self.cluster_id().map(drop)
    }

    /// Where the API is.
    ///
    /// # Errors
    /// There is no endpoint, or one that is no URL of the API.
    pub fn endpoints(&self) -> Result<Vec<Address>, ConfigError> {
        parse_endpoints("canary.endpoints", &self.canary.endpoints)
    }

    /// The cluster's id; `None` accepts any cluster.
    ///
    /// # Errors
    /// If it is not 32 hexadecimal digits.
    pub fn cluster_id(&self) -> Result<Option<ClusterId>, ConfigError> {
        self.cluster.id.as_deref().map(cluster_id).transpose()
    }

    /// Applies the reloadable settings. Returns what changed and what needs a restart.
    ///
    /// # Errors
    /// If a value cannot be compared, such as a non-UTF-8 path, or the webhook needs TLS. Nothing is applied then.
    pub fn take_over(&mut self, new: &CanaryConfig) -> Result<Changes, ConfigError> {
        new.alarms.check_plain_http()?;
        let mut now = self.clone();
        now.log_level = new.log_level;
        now.canary.per_second = new.canary.per_second;
        now.alarms = new.alarms.clone();
        let changes = Changes::between(KEYS, self, &now, new)?;
        *self = now;
        Ok(changes)
    }
}

/// Parses the API URLs in a configuration key.
pub(crate) fn parse_endpoints(key: &'static str, endpoints: &[String]) -> Result<Vec<Address>, ConfigError> {
    if endpoints.is_empty() {
        return Err(fault(key, "must name at least one URL of the API"));
    }
    let read = |url: &String| match url.parse::<Address>() {
        Ok(address) if matches!(address.protocol, Protocol::Http | Protocol::Https) => Ok(address),
        Ok(_) => Err(fault(key, format!("{url:?} must begin with http:// or https://"))),
        Err(reason) => Err(fault(key, format!("{url:?}: {reason}"))),
    };
    endpoints.iter().map(read).collect()
}

/// Whether a text is a host with a port, optionally after `https://`.
fn is_address(text: &str) -> bool {
    text.strip_prefix("https://").unwrap_or(text).rsplit_once(':').is_some_and(|(host, port)| {
        is_host(host.trim_start_matches('[').trim_end_matches(']')) && port.parse::<u16>().is_ok()
    })
}

fn is_url(text: &str) -> bool {
    let is_http = |url: &Uri| matches!(url.scheme_str(), Some("http" | "https"));
    text.parse::<Uri>().is_ok_and(|url| is_http(&url) && url.host().is_some_and(|host| !host.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::client_file;

    const GOOD: &str = r#"
        [canary]
        endpoints = ["https://db.example:8000"]
        [alarms]
        watch = ["127.0.0.1:9101", "[::1]:9102"]
        webhook = "https://alarms.example/evenkeel?team=1"
        [cluster]
        seeds = ["db1:7101"]
        [authentication]
        key_file = "users.key"
        [tls]
        ca = "ca.pem"
        certificate = "router.pem"
        key = "router.key"
    "#;

    fn load(text: &str) -> Result<CanaryConfig, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("canary.toml");
        std::fs::write(&path, text).unwrap();
        CanaryConfig::load_with(&path, &Overrides::default()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_good_file_is_read_with_defaults_and_paths_relative_to_it() {
        let config = load(GOOD).unwrap();
        assert_eq!((config.canary.pause(), config.cluster_id().unwrap()), (DEFAULT_PAUSE, None));
        assert_eq!(config.endpoints().unwrap()[0].to_string(), "https://db.example:8000");
        assert!(config.authentication.key_file.unwrap().is_absolute() && config.tls.ca.is_absolute());
    }

    #[test]
    fn only_reloadable_keys_are_applied() {
        let mut config = load(GOOD).unwrap();
        let mut new = config.clone();
        new.log_level = Some(LogLevel::Debug);
        new.canary.per_second = Some(10);
        new.canary.name = Some("other".to_owned());
        new.alarms = AlarmsSection {
            watch: Vec::new(),
            password_file: Some("pass".into()),
            webhook: None,
            webhook_token_file: Some("token".into()),
            docs_url: Some("https://manual.example".to_owned()),
            allow_plain_http: Some(true),
        };
        let live = KEYS.iter().flat_map(|section| {
            section.keys.iter().filter(|key| key.is_live).map(|key| section.path(key.name))
        });
        let changes = config.take_over(&new).unwrap();
        assert_eq!(config.canary.pause(), Duration::from_millis(100));
        assert_eq!(
            (changes.taken, changes.waiting),
            (live.collect::<Vec<_>>(), vec!["canary.name".to_owned()])
        );
    }

    #[test]
    fn errors_do_not_quote_the_webhook_password() {
        for start in ["webhook = \"ftp", "webhok = \"https", "webhook = https"] {
            let text = GOOD.replace("webhook = \"https://", &format!("{start}://ann:sesame@"));
            let error = load(&text).unwrap_err();
            assert!(error.contains("webhook") && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn each_wrong_value_is_named() {
        let cases = [
            ("\"https://db.example:8000\"", "", "canary.endpoints: must name"),
            ("https://db.example:8000", "quic://db1:7101", "must begin with http://"),
            ("https://db.example:8000", "db.example", "canary.endpoints"),
            ("[canary]", "[canary]\nper_second = 101", "canary.per_second"),
            ("[canary]", "[canary]\nname = \"\"", "canary.name"),
            ("127.0.0.1:9101", "9101", "alarms.watch: \"9101\""),
            ("https://alarms", "mailto:alarms", "alarms.webhook"),
            ("\"db1:7101\"", "", "cluster.seeds"),
            ("[cluster]", "[cluster]\nid = \"short\"", "cluster.id"),
            ("[tls]", "[tls]\ncolour = 1", "unknown field `colour`"),
        ];
        for (from, to, named) in cases {
            assert!(GOOD.contains(from), "{from}");
            let error = load(&GOOD.replacen(from, to, 1)).unwrap_err();
            assert!(error.contains(named), "{to}: {error}");
        }
    }

    #[test]
    fn an_embedded_canary_uses_the_client_file() {
        let endpoints = vec!["http://db1:8000".to_owned()];
        let config = CanaryConfig::inside(&client_file(), "rollout", endpoints, 10);
        assert!(config.check().is_ok() && config.admin.is_none() && config.alarms.watch.is_empty());
    }

    #[test]
    fn a_webhook_with_credentials_needs_tls_or_a_choice() {
        for (settings, is_valid) in [
            ("webhook = 'http://hooks.invalid'", true),
            ("webhook = 'https://ann:sesame@hooks.invalid'", true),
            ("webhook = 'http://ann:sesame@localhost'", true),
            ("webhook = 'http://ann:sesame@hooks.invalid'", false),
            ("webhook = 'http://hooks.invalid'\nwebhook_token_file = 'token'", false),
            ("webhook = 'http://ann:sesame@hooks.invalid'\nallow_plain_http = true", true),
        ] {
            let alarms: AlarmsSection = toml::from_str(settings).unwrap();
            assert_eq!(alarms.check_plain_http().is_ok(), is_valid, "{settings}");
        }
    }
}
