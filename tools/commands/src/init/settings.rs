//! The settings of new machines: those of `--archive`, or with `--add` those in the files of the existing machines.

use super::cluster::{Cluster, SERVICES};
use super::{OPERATOR, encryption, file_error, malformed, prometheus, write};
use crate::error::CommandError;
use clap::Args;
use evenkeel_keys::EncryptionSection;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::former_keys::from_toml;
use evenkeel_model::redact::toml_error;
use evenkeel_objects::{Store, StoreError, StoreSection};
use evenkeel_process::config::AUTO;
use evenkeel_process::keys::Section;
use evenkeel_trust::plain_http::{is_allowed_by, is_loopback};
use serde_json::{Map, Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const FILES: [&str; 4] = ["node.toml", "router.toml", "metadata.toml", "canary.toml"];
/// The variables of a machine's services, which the package's units read.
const ENVIRONMENT: &str = "environment";
/// Keys that describe one machine, or the cluster's membership when that machine was added.
const NOT_INHERITED: [(&str, &[&str]); 5] = [
    ("node", &["id", "data", "replaces"]),
    ("cluster", &["id", "nodes", "seeds", "zone", "form", "single_replica", "catalogue_nodes"]),
    ("metadata", &["listen"]),
    ("canary", &["name", "endpoints"]),
    ("alarms", &["watch"]),
];
/// Keys that `init` sets to "auto". Only another value is an operator's setting.
const SIZE_KEYS: [&str; 2] = ["memory_bytes", "workers"];
/// Keys that name a file which machines share.
const FILE_KEYS: [&str; 4] = ["ca", "password_file", "token_file", "webhook_token_file"];

/// The archive of a new cluster.
#[derive(Args, Clone, Debug)]
pub struct ArchiveArguments {
    /// Object store for the archive, which backups and restores need.
    ///
    /// One of `s3://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, `gs://BUCKET/PREFIX`, or `file:///DIRECTORY` on a file
    /// system that all machines share.
    #[arg(long, value_name = "URL", conflicts_with = "add")]
    archive: Option<String>,
    /// An option of the object store, such as region=eu-central-1. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", requires = "archive", conflicts_with = "add")]
    archive_option: Vec<String>,
    /// Use the cloud's instance credentials for the object store.
    #[arg(long, requires = "archive", conflicts_with = "add")]
    archive_instance_credentials: bool,
}

/// A section or a top-level key of a configuration file.
struct Setting {
    file: &'static str,
    name: String,
    value: Value,
    /// The directory of the machine that it is inherited from.
    source: PathBuf,
}

/// What is added to the generated configuration of each new machine.
#[derive(Default)]
pub struct Settings {
    settings: Vec<Setting>,
    /// Comment lines for the printed script.
    pub notes: String,
    /// The existing machines whose `router.toml` has changed.
    pub changed_routers: Vec<String>,
}

impl Settings {
    /// The settings of a new cluster. The store is not contacted.
    pub fn new(arguments: &ArchiveArguments, cluster_id: &str) -> Result<Settings, StoreError> {
        let Some(url) = &arguments.archive else {
            let notes =
                "# The cluster has no archive, and so no backups: see --archive and docs/archive.md.\n";
            return Ok(Settings { notes: notes.to_owned(), ..Settings::default() });
        };
        let options = &arguments.archive_option;
        // A credentials file need not exist on this machine.
        let checked = options.iter().filter(|option| !option.contains("=/")).cloned().collect();
        let store = StoreSection { url: url.clone(), options: checked, instance_credentials: false };
        let notes = match Store::open(&store, |_| None) {
            Ok(_) if url.starts_with("file://") => {
                "# First mount the archive's directory on all machines, writable by the user evenkeel.\n"
            }
            Err(StoreError::NoCredentials { .. }) if !arguments.archive_instance_credentials => {
                "# Nodes and routers need credentials for the archive, in archive.options or their environment.\n"
            }
            Ok(_) | Err(StoreError::NoCredentials { .. }) => "",
            Err(error) => return Err(error),
        };
        let mut section = json!({ "url": url });
        if !options.is_empty() {
            section["options"] = json!(options);
        }
        if arguments.archive_instance_credentials {
            section["instance_credentials"] = json!(true);
        }
        // The credentials may cover only the archive's URL, and the routers' other buckets are not for users. The id keeps
        // exports from the users of other clusters in the same store.
        let buckets = format!("{}/buckets/{cluster_id}/{{bucket}}", url.trim_end_matches('/'));
        let notes =
            format!("{notes}# Exports and imports use {buckets}: see archive.buckets in router.toml.\n");
        let mut of_router = section.clone();
        of_router["buckets"] = json!(buckets);
        let settings = [("node.toml", section), ("router.toml", of_router)].map(|(file, value)| Setting {
            file,
            name: "archive".to_owned(),
            value,
            source: PathBuf::new(),
        });
        Ok(Settings { settings: settings.into(), notes, ..Settings::default() })
    }

    /// Turns on TLS for all admin endpoints that inherit no certificate, if `is_on`.
    pub fn with_admin_tls(mut self, is_on: bool) -> Settings {
        let value = json!({ "tls": admin_tls() });
        let setting =
            |file| Setting { file, name: "admin".to_owned(), value: value.clone(), source: PathBuf::new() };
        self.settings.extend(FILES.into_iter().filter(|_| is_on).map(setting));
        self
    }

    /// Opens admin ports to Prometheus, with TLS and the token, unless they inherit an address or a token.
    pub fn open_admin_ports(&mut self, directory: &Path) {
        let source = directory.join(OPERATOR);
        for (_, file, admin) in SERVICES {
            let is_inherited = |Setting { file: other, name, value, .. }: &Setting| {
                *other == file
                    && name == "admin"
                    && !(value["listen"].is_null() && value["token_file"].is_null())
            };
            if self.settings.iter().any(is_inherited) {
                continue;
            }
            let listen = admin.replace("127.0.0.1", "0.0.0.0");
            let value = json!({ "listen": listen, "token_file": prometheus::TOKEN_FILE, "tls": admin_tls() });
            self.settings.push(Setting { file, name: "admin".to_owned(), value, source: source.clone() });
            if file == "canary.toml" {
                let value = json!({ "password_file": prometheus::PASSWORD_FILE });
                self.settings.push(Setting {
                    file,
                    name: "alarms".to_owned(),
                    value,
                    source: source.clone(),
                });
            }
        }
    }

    /// Lets the nodes form a cluster with a single replica.
    pub fn accept_single_replica(&mut self) {
        let (name, value) = ("cluster".to_owned(), json!({ "single_replica": true }));
        self.settings.push(Setting { file: "node.toml", name, value, source: PathBuf::new() });
    }

    /// Lets the nodes keep a root key file on a data disk if `is_allowed`, and otherwise notes that they will not.
    pub fn choose_key_location(&mut self, is_allowed: bool) {
        const KEY: &str = "allow_key_on_data_disk";
        let of_nodes = |name: &str| {
            let found =
                self.settings.iter().find(|setting| setting.file == "node.toml" && setting.name == name);
            found.map_or(&Value::Null, |setting| &setting.value)
        };
        let encryption = of_nodes(encryption::SECTION);
        if encryption["key_file"].is_null()
            || !encryption["vault_address"].is_null()
            || of_nodes("node")[KEY] == true
        {
            return;
        }
        if is_allowed {
            let value = json!({ KEY: true });
            self.settings.push(Setting {
                file: "node.toml",
                name: "node".to_owned(),
                value,
                source: PathBuf::new(),
            });
        } else {
            self.notes += "# The data must be on another disk than the root key in /etc/evenkeel, or the check below fails: see\n\
                # docs/encryption.md#a-key-file.\n";
        }
    }

    /// Whether any admin endpoint uses TLS.
    pub fn has_admin_tls(&self) -> bool {
        self.settings.iter().any(|setting| setting.name == "admin" && !setting.value["tls"].is_null())
    }

    /// The settings of an existing cluster. Where machines differ in a section, its most common non-empty version wins.
    pub fn inherit(directory: &Path, cluster: &Cluster) -> Result<Settings, CommandError> {
        let mut inherited = Settings::default();
        for file in FILES {
            let mut sections: SortedMap<String, Vec<(&str, Value)>> = SortedMap::new();
            let hosts = cluster.machines.iter().map(|machine| machine.host.as_str());
            let hosts: Vec<&str> = hosts.filter(|host| directory.join(host).join(file).exists()).collect();
            for host in &hosts {
                for (name, value) in read_inheritable(&directory.join(host).join(file))? {
                    sections.entry(name).or_default().push((host, value));
                }
            }
            for (name, versions) in sections {
                let count = |value: &Value| versions.iter().filter(|(_, other)| other == value).count();
                let most_common = versions.iter().rev().max_by_key(|(_, value)| count(value));
                let (host, value) = most_common.cloned().expect("a section comes from at least one file");
                if count(&value) < hosts.len() {
                    inherited.notes +=
                        &format!("# The machines differ in [{name}] of {file}; new files follow {host}.\n");
                }
                inherited.settings.push(Setting { file, name, value, source: directory.join(host) });
            }
        }
        // This may be the cluster's first server of its kind.
        let mut admins = inherited.settings.iter().filter(|setting| setting.name == "admin");
        let is_tls = inherited.has_admin_tls() && admins.all(|setting| !setting.value["tls"].is_null());
        inherited.protect_admin_ports();
        Ok(inherited.with_admin_tls(is_tls))
    }

    /// Gives TLS to admin ports that could not start without it, because no file here chooses plain HTTP.
    fn protect_admin_ports(&mut self) {
        for setting in self.settings.iter_mut().filter(|setting| setting.name == "admin") {
            let Setting { file, value, source, .. } = setting;
            let host = value["listen"].as_str().and_then(|listen| Some(listen.rsplit_once(':')?.0));
            let is_chosen = value["allow_plain_http"] == true
                || fs::read_to_string(source.join(ENVIRONMENT)).is_ok_and(|text| is_allowed_by(&text));
            if host.is_some_and(|host| !is_loopback(host)) && value["tls"].is_null() && !is_chosen {
                value["tls"] = admin_tls();
                self.notes += &format!(
                    "# The admin port in the new {file} uses TLS, because no file here chooses plain HTTP: see \
                     docs/security.md#plain-http.\n"
                );
            }
        }
    }

    /// Encrypts the new nodes. Unless a root key is named, an inherited one is kept.
    pub fn encrypt(
        &mut self,
        requested: EncryptionSection,
        directory: &Path,
        before: &Cluster,
    ) -> Result<(), CommandError> {
        let is_encryption = |setting: &Setting| setting.name == encryption::SECTION;
        let (value, source) = match self.settings.iter().find(|setting| is_encryption(setting)) {
            Some(kept) if requested == EncryptionSection::default() => {
                (kept.value.clone(), kept.source.clone())
            }
            _ => (encryption::prepare(requested, directory)?, directory.join(OPERATOR)),
        };
        self.notes += "# Back up the root key: without it, neither the disks nor the archive can be read.\n";
        self.changed_routers = encryption::update_routers(&value, &source, before)?;
        self.settings.retain(|setting| !is_encryption(setting));
        for file in ["node.toml", "router.toml"] {
            let name = encryption::SECTION.to_owned();
            self.settings.push(Setting { file, name, value: value.clone(), source: source.clone() });
        }
        Ok(())
    }

    /// Writes a generated configuration with these settings, and copies the files that they name.
    pub fn write(&self, path: &Path, keys: &[Section], mut config: Value) -> Result<(), CommandError> {
        for setting in self.settings.iter().filter(|setting| path.ends_with(setting.file)) {
            let Some(section) = setting.value.as_object() else {
                config[&setting.name] = setting.value.clone();
                continue;
            };
            for (key, value) in section {
                let generated = &mut config[&setting.name][key];
                // A machine with an IPv6 address must keep listening on it.
                let is_ipv6 = generated.as_str().is_some_and(|address| address.starts_with('['));
                if generated.is_null() || *generated == AUTO || key == "listen" && !is_ipv6 {
                    *generated = value.clone();
                }
            }
            if setting.name == encryption::SECTION {
                encryption::copy_files(&setting.value, &setting.source, path)?;
            }
            // A new cluster's settings have no source.
            let environment = (!setting.source.as_os_str().is_empty()).then_some(ENVIRONMENT);
            for name in FILE_KEYS.iter().filter_map(|key| section.get(*key)?.as_str()).chain(environment) {
                let (from, to) = (setting.source.join(name), path.with_file_name(name));
                if !name.contains('/') && from.exists() && !to.exists() {
                    fs::copy(&from, &to).map_err(file_error(&from))?;
                }
            }
        }
        // The directory is named after the host. At an IPv6 address, a port on all IPv4 addresses is unreachable.
        let is_ipv6 =
            path.parent().and_then(Path::file_name).is_some_and(|host| host.to_string_lossy().contains(':'));
        let port = config["admin"]["listen"].as_str().and_then(|listen| listen.strip_prefix("0.0.0.0:"));
        if let Some(listen) = port.filter(|_| is_ipv6).map(|port| format!("[::]:{port}")) {
            config["admin"]["listen"] = json!(listen);
        }
        write(path, keys, &config)
    }
}

fn admin_tls() -> Value {
    json!({ "certificate": "http.pem", "key": "http.key" })
}

fn read_inheritable(path: &Path) -> Result<Map<String, Value>, CommandError> {
    let text = fs::read_to_string(path).map_err(file_error(path))?;
    let mut config: Map<String, Value> =
        from_toml(&text).map_err(|error| malformed(path)(toml_error(&error)))?;
    config.retain(|name, value| {
        let Some(section) = value.as_object_mut() else { return true };
        let excluded =
            NOT_INHERITED.iter().find(|(known, _)| known == name).map_or(&[][..], |(_, keys)| keys);
        section.retain(|key, value| {
            !excluded.contains(&key.as_str()) && (key != "listen" || value.as_str().is_some_and(is_portable))
        });
        section.retain(|key, value| !SIZE_KEYS.contains(&key.as_str()) || *value != AUTO);
        !section.is_empty()
    });
    Ok(config)
}

/// Whether any machine can listen on this address.
fn is_portable(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().is_unspecified() || address.ip().is_loopback(),
        Err(_) => matches!(address, "::" | "0.0.0.0"),
    }
}
