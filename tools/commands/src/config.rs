//! `evenkeel config`: loads configuration files as the servers do, without starting anything.

use crate::error::{CommandError, Context, failure};
use crate::output::{self, Output, columns, eprint};
use clap::{Args, Subcommand};
use evenkeel_canary::CanaryConfig;
use evenkeel_client_core::{ClientConfig, ClientFile};
use evenkeel_keys::{EncryptionSection, KeyError, KeyFile};
use evenkeel_local::CLIENT_KEYS;
use evenkeel_model::ClusterId;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::former_keys::from_toml;
use evenkeel_node::NodeConfig;
use evenkeel_node::metadata::{self, MetadataConfig};
use evenkeel_process::keys::{Key, Section};
use evenkeel_process::{AdminSection, Overrides, at};
use evenkeel_router::RouterConfig;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use toml::Table;

#[derive(Args)]
pub struct ConfigArguments {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Validate server and client configuration files and the certificates they refer to.
    ///
    /// Environment overrides (`EVENKEEL__SECTION__KEY`) apply. Exits with status 1 if a file is invalid.
    Check {
        /// Configuration files.
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Show the effective value of each key and its source, without secrets.
    Show {
        /// Configuration file.
        file: PathBuf,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
        /// Also print secrets, such as object store credentials.
        #[arg(long)]
        show_secrets: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Node,
    Metadata,
    Router,
    Canary,
    /// A native client or the CLI.
    Client,
}

pub fn run(arguments: &ConfigArguments) -> Result<(), CommandError> {
    let overrides = Overrides::among(std::env::vars_os());
    match &arguments.command {
        ConfigCommand::Check { files } => check_all(files, &overrides),
        ConfigCommand::Show { file, output, show_secrets } => {
            let mut shown = show(file, &overrides)?;
            if !show_secrets {
                shown.iter_mut().for_each(ConfigEntry::redact);
            }
            let rows: Vec<_> = shown.iter().map(ConfigEntry::row).collect();
            Ok(match output {
                Output::Json => {
                    output::print_json(&Value::Array(shown.iter().map(ConfigEntry::json).collect()))
                }
                Output::Table => output::print(&columns(["KEY", "FROM", "VALUE"], &rows)),
            }?)
        }
    }
}

fn check_all(files: &[PathBuf], overrides: &Overrides) -> Result<(), CommandError> {
    let mut faults = 0;
    for file in files {
        match check(file, overrides) {
            Ok(what) => output::print(&format!("{}: valid, {what}\n", file.display()))?,
            Err(error) => {
                eprint(error);
                faults += 1;
            }
        }
    }
    match faults {
        0 => Ok(()),
        _ => Err(failure!("{faults} of {} files are invalid", files.len())),
    }
}

/// Vault is not contacted: the file may be another machine's.
fn check_root_key_file(section: &EncryptionSection) -> Result<(), KeyError> {
    section.check_plain_http()?;
    section.key_file.iter().try_for_each(|path| KeyFile::read(path).map(drop))
}

/// Validates a file and those it refers to. Returns a description of it.
fn check(file: &Path, overrides: &Overrides) -> Result<String, CommandError> {
    match kind_of(file, overrides)? {
        Kind::Node => {
            let config = NodeConfig::load_with(file, overrides)?;
            config.admin.iter().try_for_each(AdminSection::check_files)?;
            config.encryption.iter().try_for_each(check_root_key_file)?;
            evenkeel_node::check_identity(&config).context(file.display())?;
            let forming =
                if config.cluster.form { "; bootstraps the cluster (first start only)" } else { "" };
            let shards = config.shards_notice().map(|notice| format!("; {notice}")).unwrap_or_default();
            let node = config.node.name.unwrap_or_else(|| config.node.id.to_string());
            Ok(format!("node {node} of cluster {}{forming}{shards}", config.cluster.id))
        }
        Kind::Metadata => {
            let config = MetadataConfig::load_with(file, overrides)?;
            config.admin.iter().try_for_each(AdminSection::check_files)?;
            metadata::check_identity(&config).context(file.display())?;
            Ok(format!("a metadata server of cluster {}", config.cluster.id))
        }
        Kind::Router => {
            let config = RouterConfig::load_with(file, overrides)?;
            config.encryption.iter().try_for_each(check_root_key_file)?;
            evenkeel_router::check_files(&config).context(file.display())?;
            Ok(format!("a router of cluster {}", config.cluster.id))
        }
        Kind::Canary => {
            let config = CanaryConfig::load_with(file, overrides)?;
            config.admin.iter().try_for_each(AdminSection::check_files)?;
            evenkeel_canary::check_files(&config).context(file.display())?;
            Ok(format!("a canary of {}", cluster_label(config.cluster_id()?)))
        }
        Kind::Client => {
            let config = ClientConfig::from_file(file)?;
            config
                .seeds
                .iter()
                .try_for_each(|seed| evenkeel_client_core::check_plain_seed(seed))
                .context(file.display())?;
            Ok(format!("a client of {}", cluster_label(config.cluster)))
        }
    }
}

fn cluster_label(cluster: Option<ClusterId>) -> String {
    cluster.map_or_else(|| "any cluster".to_owned(), |id| format!("cluster {id}"))
}

fn read(file: &Path) -> Result<Table, CommandError> {
    let text = fs::read_to_string(file).context(file.display())?;
    from_toml(&text).map_err(|error| {
        let reason = evenkeel_model::redact::toml_error(&error);
        failure!("{}: {reason}", file.display())
    })
}

/// Detects a file's kind.
///
/// # Errors
/// It cannot be read, or is for something else.
pub fn kind_of(file: &Path, overrides: &Overrides) -> Result<Kind, CommandError> {
    kind(file, &read(file)?, overrides)
}

/// Detects the kind by a section unique to it.
fn kind(file: &Path, given: &Table, overrides: &Overrides) -> Result<Kind, CommandError> {
    let has = |section: &str| {
        given.contains_key(section) || overrides.paths().any(|path| path.split('.').next() == Some(section))
    };
    let sections = [
        ("node", Kind::Node),
        ("metadata", Kind::Metadata),
        ("http", Kind::Router),
        ("canary", Kind::Canary),
    ];
    let mut found: Vec<Kind> =
        sections.into_iter().filter(|(section, _)| has(section)).map(|(_, kind)| kind).collect();
    found.extend(given.contains_key("seeds").then_some(Kind::Client));
    match found[..] {
        [kind] => Ok(kind),
        _ => Err(failure!(
            "{}: not an Evenkeel configuration: expected a section [node], [metadata], [http] (router) or \
             [canary], or the key seeds (client)",
            file.display()
        )),
    }
}

pub struct ConfigEntry {
    /// The dotted key.
    pub path: String,
    /// The source of the value.
    pub from: &'static str,
    pub value: Option<toml::Value>,
}

impl ConfigEntry {
    fn redact(&mut self) {
        let redacted = crate::debug::redact::secrets(&self.path, json!(self.value));
        self.value = toml::Value::try_from(redacted).ok();
    }

    fn row(&self) -> [String; 3] {
        let value = self.value.as_ref().map(ToString::to_string);
        [self.path.clone(), self.from.to_owned(), value.unwrap_or_default()]
    }

    fn json(&self) -> Value {
        json!({ "key": self.path, "from": self.from, "value": self.value })
    }
}

/// Every key of a file, in the order of the documentation.
pub fn show(file: &Path, overrides: &Overrides) -> Result<Vec<ConfigEntry>, CommandError> {
    let given = read(file)?;
    let kind = kind(file, &given, overrides)?;
    let (sections, values) = match kind {
        Kind::Node => (evenkeel_node::KEYS, Table::try_from(NodeConfig::load_with(file, overrides)?)),
        Kind::Metadata => (metadata::KEYS, Table::try_from(MetadataConfig::load_with(file, overrides)?)),
        Kind::Router => (evenkeel_router::KEYS, Table::try_from(RouterConfig::load_with(file, overrides)?)),
        Kind::Canary => (evenkeel_canary::KEYS, Table::try_from(CanaryConfig::load_with(file, overrides)?)),
        Kind::Client => {
            // `ClientFile` has no field for the zone.
            let zone = given.get("zone").map(|zone| ("zone".to_owned(), zone.clone()));
            let values = Table::try_from(ClientFile::read(file)?);
            (CLIENT_KEYS, values.map(|values| values.into_iter().chain(zone).collect_by_insert()))
        }
    };
    let values = values.map_err(|error| failure!("{}: cannot display a value: {error}", file.display()))?;
    let set: Vec<String> = match kind {
        // Clients do not look at the environment.
        Kind::Client => Vec::new(),
        Kind::Node | Kind::Metadata | Kind::Router | Kind::Canary => overrides.paths().collect(),
    };
    Ok(sections.iter().flat_map(|section| shown(section, &given, &values, &set)).collect())
}

fn shown(section: &Section, given: &Table, values: &Table, set: &[String]) -> Vec<ConfigEntry> {
    if section.is_list {
        let entries = at(values, section.name).and_then(toml::Value::as_array);
        let entries = entries.into_iter().flatten().enumerate();
        return entries
            .flat_map(|(index, entry)| {
                section.keys.iter().map(move |key| {
                    let path = format!("{}[{index}].{}", section.name, key.name);
                    let written = at(given, section.name).and_then(|list| list.get(index)?.get(key.name));
                    let from = if written.is_some() { "file" } else { "default" };
                    ConfigEntry { path, from, value: entry.get(key.name).cloned() }
                })
            })
            .collect();
    }
    let show = |key: &Key| {
        let path = section.path(key.name);
        let default = key.default_in(section, values);
        let value = at(values, &path).cloned().or_else(|| default?.parse().ok());
        let from = match &value {
            _ if set.contains(&path) => "environment",
            _ if at(given, &path).is_some() => "file",
            Some(_) => "default",
            None => "not set",
        };
        ConfigEntry { path, from, value }
    };
    section.keys.iter().map(show).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: &str =
        "seeds = [\"db1:7101\"]\n[tls]\nca = \"ca.pem\"\ncertificate = \"c.pem\"\nkey = \"c.key\"";
    const ROUTER: &str = "http = { listen = \"127.0.0.1:8000\", region = \"eu\" }\n\
                          admin = { listen = \"127.0.0.1:8001\" }\nauthentication = { mode = \"off\" }\n\
                          cluster = { id = \"0123456789abcdef0123456789abcdef\", seeds = [\"db1:7101\"] }\n\
                          tls = { ca = \"ca.pem\", certificate = \"c.pem\", key = \"c.key\" }";

    const METADATA: &str = "metadata = { pin = false }\n\
                            tls = { ca = \"ca.pem\", certificate = \"c.pem\", key = \"c.key\" }\n\
                            [cluster]\nid = \"0123456789abcdef0123456789abcdef\"\n\
                            nodes = [{ id = 1, zone = \"a\", host = \"db1\", port = 7101, shards = 2 }]";

    const CANARY: &str = "canary = { endpoints = [\"http://db1:8000\"] }\ncluster = { seeds = [\"db1:7101\"] }\n\
                          tls = { ca = \"ca.pem\", certificate = \"c.pem\", key = \"c.key\" }";

    /// Runs a closure on a temporary file with this content.
    fn with<T>(text: &str, look: impl FnOnce(&Path) -> T) -> T {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("some.toml");
        fs::write(&file, text).unwrap();
        look(&file)
    }

    #[test]
    fn both_formats_hide_secrets() {
        let value = Some(vec!["region=eu", "secret_access_key=s"].into());
        let mut entry = ConfigEntry { path: "archive.options".to_owned(), from: "file", value };
        entry.redact();
        assert_eq!(entry.json()["value"][1], "secret_access_key=REDACTED");
        assert_eq!(entry.row()[2], r#"["region=eu", "secret_access_key=REDACTED"]"#);
    }

    #[test]
    fn every_key_is_shown_with_its_value_and_where_that_comes_from() {
        let variable = [("EVENKEEL__HTTP__WORKERS".into(), "3".into())];
        let shown = with(ROUTER, |file| show(file, &Overrides::among(variable))).unwrap();
        let row = |path: &str| shown.iter().find(|shown| shown.path == path).unwrap().row();
        assert_eq!(row("http.region")[1..], ["file", "\"eu\""]);
        assert_eq!(row("http.workers")[1..], ["environment", "3"]);
        assert_eq!(row("http.connections_max")[1..], ["default", "8192"]);
        assert_eq!(row("http.idle_timeout_seconds")[1..], ["default", "75"]);
        assert_eq!(row("cluster.zone")[1..], ["not set", ""]);
        let shown = with(METADATA, |file| show(file, &Overrides::default())).unwrap();
        let rows: Vec<_> = shown.iter().map(ConfigEntry::row).collect();
        assert!(rows.contains(&["metadata.pin", "file", "false"].map(str::to_owned)), "{rows:?}");
        for row in
            [["metadata.io_backend", "default", "\"io_uring\""], ["admin.allow_plain_http", "not set", ""]]
        {
            assert!(rows.contains(&row.map(str::to_owned)), "{rows:?}");
        }
        let shown = with(CLIENT, |file| show(file, &Overrides::default())).unwrap();
        assert_eq!(shown[0].json(), json!({ "key": "seeds", "from": "file", "value": ["db1:7101"] }));
    }

    #[test]
    fn a_former_key_is_shown_under_its_current_name() {
        let text = format!("tells_as = \"orders\"\n{CLIENT}");
        let shown = with(&text, |file| show(file, &Overrides::default())).unwrap();
        assert!(shown.iter().any(|shown| shown.row() == ["report_as", "file", "\"orders\""]));
    }

    #[test]
    fn a_file_is_checked_by_its_kind() {
        let check =
            |text: &str| with(text, |file| check(file, &Overrides::default())).unwrap_err().to_string();
        for text in [ROUTER, METADATA, CANARY, CLIENT] {
            let error = check(text);
            assert!(error.contains("ca.pem"), "{error}");
        }
        assert!(check("[node]\nid = 1").contains("missing field"));
        assert!(check("[package]\nname = \"x\"").contains("not an Evenkeel configuration"));
        assert!(check("[node").contains("TOML parse error"));
    }

    #[test]
    fn parse_errors_do_not_quote_secrets() {
        let archives = [
            "options = [\"secret_access_key=sesame]",
            "options = \"secret_access_key=sesame\"",
            "option = [\"secret_access_key=sesame\"]",
            "options = [\n\"region=eu\"\n\"secret_access_key=sesame\"]",
            "secret_access_key = \"sesame\"",
            "sesame",
        ];
        let routers = archives.map(|line| format!("{ROUTER}\n[archive]\nurl = \"file:///a\"\n{line}"));
        let client = CLIENT.replace("[\"db1:7101\"]", "\"http://ann:sesame@db1:9102\"");
        for text in routers.iter().chain([&client]) {
            let error = with(text, |file| check(file, &Overrides::default())).unwrap_err().to_string();
            assert!(error.contains("at line") && !error.contains("sesame"), "{error}");
        }
    }
}
