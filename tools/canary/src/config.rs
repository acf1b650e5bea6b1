//! The configuration of a canary: a TOML file. [`KEYS`] says what its keys mean. Sections and keys are those of a
//! router's file wherever they mean the same.

use crate::keys::KEYS;
use evenkeel_client::ClientFile;
use evenkeel_http::{Address, Protocol};
use evenkeel_model::ClusterId;
use evenkeel_process::config::{cluster_id, fault, is_host};
use evenkeel_process::{AdminSection, Changes, ConfigError, LogFormat, Overrides, TlsSection};
use http::Uri;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Requests a second that a canary may send. One that sends more is no canary but a load.
const PER_SECOND_MAX: u32 = 100;
/// From one request to the next, unless more are asked for. Five canaries then ask a cluster once a second.
const USUAL_PAUSE: Duration = Duration::from_secs(5);
/// Characters of a canary's name, which stands in keys of items.
const NAME_CHARACTERS_MAX: usize = 200;

/// The whole configuration of a canary.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CanaryConfig {
    /// How the log of the process is written.
    #[serde(default)]
    pub log: LogFormat,
    /// This canary.
    pub canary: CanarySection,
    /// The alarms that it evaluates.
    #[serde(default)]
    pub alarms: AlarmsSection,
    /// Where operators may look, if anywhere. The process that runs the canary serves it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<AdminSection>,
    /// The cluster that it watches.
    pub cluster: ClusterSection,
    /// How it gets an access key.
    #[serde(default)]
    pub authentication: AuthenticationSection,
    /// Its identity towards the nodes.
    pub tls: TlsSection,
}

/// This canary.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CanarySection {
    /// What it is called; by default the name of this machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// URLs of the API. Each name stands for all addresses that it leads to, so a name of all routers is enough.
    pub endpoints: Vec<String>,
    /// Authorities that the API's certificate must come from; by default `tls.ca`.
    #[serde(default, skip_serializing_if = "Option::is_none", alias = "ca")]
    pub authorities: Option<PathBuf>,
    /// Requests a second, for all routers together; without it there is one in five seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_second: Option<u32>,
    /// Where windows wait that the cluster could not be told of; without it they wait in memory.
    #[serde(default, skip_serializing_if = "Option::is_none", alias = "spool_file")]
    pub untold: Option<PathBuf>,
}

/// The alarms that a canary evaluates.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AlarmsSection {
    /// Admin endpoints of this machine's processes, `host:port`.
    pub watch: Vec<String>,
    /// A file with `name:pass`, if they ask for it.
    #[serde(skip_serializing_if = "Option::is_none", alias = "password_file")]
    pub pass_file: Option<PathBuf>,
    /// Where alarms are sent; without it they are only counted and noted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// A file with what stands behind `Authorization: Bearer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_token_file: Option<PathBuf>,
    /// Where the manual is: alarms name its pages. Without it they name them by their paths in the documentation.
    #[serde(skip_serializing_if = "Option::is_none", alias = "docs_url")]
    pub manual: Option<String>,
}

/// The cluster that a canary watches.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSection {
    /// 32 hexadecimal digits; without it any cluster will do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// `host:port` of shards of nodes; one that answers is enough.
    pub seeds: Vec<String>,
    /// The availability zone of the canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// How a canary gets an access key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthenticationSection {
    /// The file with the key that seals the secrets of users; none if the routers verify no signatures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

impl CanarySection {
    /// The time from one request to the next.
    pub(crate) fn pause(&self) -> Duration {
        self.per_second.map_or(USUAL_PAUSE, |per_second| Duration::from_secs(1) / per_second)
    }
}

impl CanaryConfig {
    /// Reads a file with values that count more than its own, makes its paths absolute by the file's directory, and
    /// checks it.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn load_with(path: &Path, overrides: &Overrides) -> Result<CanaryConfig, ConfigError> {
        let (mut config, _): (CanaryConfig, _) = evenkeel_process::config::read(path, KEYS, overrides)?;
        let base = path.parent().unwrap_or(Path::new(""));
        config.tls.locate(base);
        let CanarySection { authorities, untold, .. } = &mut config.canary;
        let AlarmsSection { pass_file, webhook_token_file, .. } = &mut config.alarms;
        let key_file = &mut config.authentication.key_file;
        for file in [authorities, untold, pass_file, webhook_token_file, key_file].into_iter().flatten() {
            *file = base.join(&*file);
        }
        config.check()?;
        Ok(config)
    }

    /// For a canary inside another program: by the file of a native client, without an admin endpoint and alarms.
    pub fn inside(client: &ClientFile, name: &str, endpoints: Vec<String>, per_second: u32) -> CanaryConfig {
        let ClientFile { seeds, cluster, key_file, tls, .. } = client.clone();
        let (name, per_second) = (Some(name.to_owned()), Some(per_second));
        CanaryConfig {
            log: LogFormat::default(),
            canary: CanarySection { name, endpoints, authorities: None, per_second, untold: None },
            alarms: AlarmsSection::default(),
            admin: None,
            cluster: ClusterSection { id: cluster, seeds, zone: None },
            authentication: AuthenticationSection { key_file },
            tls: TlsSection { ca: tls.ca, certificate: tls.certificate, key: tls.key },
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
        if per_second.is_some_and(|per_second| !(1..=PER_SECOND_MAX).contains(&per_second)) {
            return fault("canary.per_second", format!("must be between 1 and {PER_SECOND_MAX}"));
        }
        if let Some(watched) = self.alarms.watch.iter().find(|watched| !is_place(watched)) {
            return fault("alarms.watch", format!("{watched:?} is not a host:port"));
        }
        if let Some(webhook) = self.alarms.webhook.as_ref().filter(|webhook| !is_url(webhook)) {
            return fault("alarms.webhook", format!("{webhook:?} is not an http:// or https:// URL"));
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
        let endpoints = &self.canary.endpoints;
        if endpoints.is_empty() {
            return Err(fault("canary.endpoints", "must name at least one URL of the API"));
        }
        let read = |url: &String| match url.parse::<Address>() {
            Ok(address) if matches!(address.protocol, Protocol::Http | Protocol::Https) => Ok(address),
            Ok(_) => Err(fault("canary.endpoints", format!("{url:?} must begin with http:// or https://"))),
            Err(reason) => Err(fault("canary.endpoints", format!("{url:?}: {reason}"))),
        };
        endpoints.iter().map(read).collect()
    }

    /// The cluster's id; nothing if any cluster will do.
    ///
    /// # Errors
    /// If it is not 32 hexadecimal digits.
    pub fn cluster_id(&self) -> Result<Option<ClusterId>, ConfigError> {
        self.cluster.id.as_deref().map(cluster_id).transpose()
    }

    /// Takes those new values that count at once; says what they are, and what needs a restart.
    ///
    /// # Errors
    /// A value that cannot be compared, such as a path that is not UTF-8. Then nothing is taken.
    pub fn take_over(&mut self, new: &CanaryConfig) -> Result<Changes, ConfigError> {
        let mut now = self.clone();
        now.canary.per_second = new.canary.per_second;
        now.alarms = new.alarms.clone();
        let changes = Changes::between(KEYS, self, &now, new)?;
        *self = now;
        Ok(changes)
    }
}

/// Whether a text is a host with a port.
fn is_place(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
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
        assert_eq!((config.canary.pause(), config.cluster_id().unwrap()), (USUAL_PAUSE, None));
        assert_eq!(config.endpoints().unwrap()[0].to_string(), "https://db.example:8000");
        assert!(config.authentication.key_file.unwrap().is_absolute() && config.tls.ca.is_absolute());
    }

    #[test]
    fn exactly_the_live_keys_are_taken_over() {
        let mut config = load(GOOD).unwrap();
        let mut new = config.clone();
        new.canary.per_second = Some(10);
        new.canary.name = Some("other".to_owned());
        new.alarms = AlarmsSection {
            watch: Vec::new(),
            pass_file: Some("pass".into()),
            webhook: None,
            webhook_token_file: Some("token".into()),
            manual: Some("https://manual.example".to_owned()),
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
    fn a_canary_inside_a_program_goes_by_the_file_of_a_client() {
        let endpoints = vec!["http://db1:8000".to_owned()];
        let config = CanaryConfig::inside(&client_file(), "rollout", endpoints, 10);
        assert!(config.check().is_ok() && config.admin.is_none() && config.alarms.watch.is_empty());
    }
}
