//! The parts of a bundle that come from configuration files and admin endpoints.

use super::{ADMIN_ADDRESS_FILE, BundleArguments, CONCURRENCY, Missing, redact};
use crate::config::{self, ConfigEntry};
use crate::error::CommandError;
use evenkeel_host::join::at_most;
use evenkeel_http::{AdminClient, redact_url};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_process::Overrides;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// Where the package keeps configuration files.
const SYSTEM_DIRECTORY: &str = "/etc/evenkeel";
/// How the names of servers' configuration files begin.
const SERVERS: [&str; 4] = ["node", "router", "metadata", "canary"];
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Reads the configuration files, and scrapes the admin endpoints that they or the arguments name.
pub async fn collect(arguments: &BundleArguments, missing: &Missing) -> Value {
    let directory =
        arguments.cluster.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let own = own_files(&arguments.config, directory);
    // `evenkeel init` keeps the files of all machines beside `operator`. Their addresses mean nothing here.
    let root = directory.join("..");
    let mut others = if root.join("machines.toml").exists() { server_files(&root) } else { Vec::new() };
    if own.is_empty() && others.is_empty() && arguments.machines.is_none() {
        missing.add("server configuration", "no files found; see --config and --machines");
    }
    others.extend(arguments.cluster.exists().then(|| arguments.cluster.clone()));

    let mut addresses: BTreeSet<String> = arguments.admin.iter().cloned().collect_by_insert();
    addresses
        .extend(fs::read_to_string(directory.join(ADMIN_ADDRESS_FILE)).ok().and_then(|text| dialable(&text)));
    let (mut configuration, mut password_file) = (BTreeMap::new(), arguments.password_file.clone());
    let mut authorities = Vec::new();
    for file in own.iter().chain(&others) {
        // The environment may override keys that only another kind of server has.
        let entries = config::show(file, &Overrides::among(std::env::vars_os()));
        let Ok(entries) = entries.or_else(|_| config::show(file, &Overrides::default())) else {
            missing.add(file.display(), redact::config_error(file));
            continue;
        };
        let text = |key| entries.iter().find(|entry| entry.path == key)?.value.as_ref()?.as_str();
        if own.contains(file) || *file == arguments.cluster {
            authorities.extend(["tls.ca", "canary.ca"].into_iter().filter_map(text).map(PathBuf::from));
            addresses.extend(text("admin.listen").and_then(dialable));
            password_file = password_file.or_else(|| text("alarms.password_file").map(PathBuf::from));
        }
        configuration.insert(file.display().to_string(), entries.iter().map(setting).collect::<Value>());
    }
    let password = async { password_file.map(fs::read_to_string).transpose() };
    let password = missing.collect("admin password", password).await.flatten();
    let credentials = password.map(|text| text.trim().to_owned());
    let client =
        AdminClient { credentials, authorities, allows_plain_http: false, bytes_max: RESPONSE_BYTES_MAX };
    let scrapes = addresses.iter().map(|address| scrape(address, &client, missing));
    json!({
        "version": crate::build_info::version(),
        "system": {
            "kernel": evenkeel_driver::kernel_release(),
            "architecture": std::env::consts::ARCH,
            "cpus": std::thread::available_parallelism().ok(),
            "memory_bytes": evenkeel_node::memory_bytes(),
        },
        "configuration": configuration,
        "endpoints": at_most(CONCURRENCY, scrapes).await.into_iter().collect::<Value>(),
    })
}

fn setting(ConfigEntry { path, from, value }: &ConfigEntry) -> (String, Value) {
    (path.clone(), json!({ "from": from, "value": redact::setting(path, json!(value)) }))
}

/// The configuration files of this machine's servers.
fn own_files(given: &[PathBuf], client_directory: &Path) -> Vec<PathBuf> {
    if given.is_empty() {
        let mut found = [client_directory, Path::new(SYSTEM_DIRECTORY)].into_iter().map(server_files);
        return found.find(|files| !files.is_empty()).unwrap_or_default();
    }
    given
        .iter()
        .flat_map(|path| if path.is_dir() { server_files(path) } else { vec![path.clone()] })
        .collect()
}

/// The server configuration files in a directory and its direct subdirectories.
fn server_files(directory: &Path) -> Vec<PathBuf> {
    let list = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_server = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.ends_with(".toml") && SERVERS.iter().any(|server| name.starts_with(server))
    };
    list(directory.to_owned()).flat_map(|path| list(path.clone()).chain([path])).filter(is_server).collect()
}

/// Where to connect to a listen address; `None` if the server chooses its port.
fn dialable(listen: &str) -> Option<String> {
    let mut address = listen.trim().parse::<SocketAddr>().ok().filter(|address| address.port() != 0)?;
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    Some(address.to_string())
}

/// An endpoint's name, with its status and metrics.
async fn scrape(address: &str, client: &AdminClient, missing: &Missing) -> (String, Value) {
    let scheme = if address.contains("://") { "" } else { "http://" };
    let base = address.trim_end_matches("/metrics").trim_end_matches('/');
    let get = async |path: &str| -> Result<String, CommandError> {
        let response = client.get(base, path).await?;
        match response.status().as_u16() {
            200 => Ok(String::from_utf8_lossy(response.body()).into_owned()),
            401 | 403 => Err("access denied; see --password-file".into()),
            status => Err(format!("HTTP status {status}").into()),
        }
    };
    let both = async {
        let mut status: Value = serde_json::from_str(&get("/status").await?)?;
        redact::messages(&mut status);
        let metrics: Value = get("/metrics").await?.lines().collect();
        Ok::<_, CommandError>(json!({ "status": status, "metrics": metrics }))
    };
    let name = redact_url(&format!("{scheme}{base}"));
    let collected = missing.collect(&format!("metrics of {name}"), both).await;
    (name, collected.unwrap_or_default())
}
