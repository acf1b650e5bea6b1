//! `init --encrypt`. The operator's directory holds the original of the root key, and each machine gets a copy.

use super::cluster::Cluster;
use super::{OPERATOR, file_error, malformed};
use crate::error::CommandError;
use evenkeel_keys::{EncryptionSection, KeyFile, RootKey};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

pub const SECTION: &str = "encryption";
const ROOT_KEY: &str = "root.key";
/// The settings that name a file, and the name of its copy.
const FILES: [(&str, &str); 3] =
    [("key_file", ROOT_KEY), ("vault_token_file", "vault.token"), ("vault_ca_file", "vault-ca.pem")];

/// Checks the flags before anything is written. Vault is not contacted.
pub fn check(requested: &EncryptionSection, directory: &Path) -> Result<(), CommandError> {
    RootKey::new(requested)?;
    let Some(given) = requested.key_file.as_deref().map(KeyFile::read).transpose()? else { return Ok(()) };
    let kept = directory.join(OPERATOR).join(ROOT_KEY);
    if kept.exists() && KeyFile::read(&kept)?.ids() != given.ids() {
        return Err(malformed(&kept)("the cluster already has another root key; omit --root-key"));
    }
    Ok(())
}

/// Puts the files into the operator's directory, and returns the section for nodes and routers.
pub fn prepare(mut requested: EncryptionSection, directory: &Path) -> Result<Value, CommandError> {
    let operator = directory.join(OPERATOR);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&operator).map_err(file_error(&operator))?;
    if requested == EncryptionSection::default() {
        let path = operator.join(ROOT_KEY);
        if !path.exists() {
            KeyFile::create(&path)?;
        }
        requested.key_file = Some(path);
    }
    let mut section = json!(toml::Table::try_from(requested).map_err(malformed(directory))?);
    for (key, name) in FILES {
        // A file that does not exist here, such as a Vault agent's token, is expected on the machines.
        if let Some(given) = section[key].as_str().map(Path::new).filter(|path| path.exists()) {
            copy(given, &operator.join(name))?;
            section[key] = name.into();
        }
    }
    Ok(section)
}

/// Copies the files that a section names next to a configuration, from the operator's directory or else `source`.
pub fn copy_files(section: &Value, source: &Path, config: &Path) -> Result<(), CommandError> {
    for name in FILES.iter().filter_map(|(key, _)| section[key].as_str()).filter(|name| !name.contains('/')) {
        let candidates = [source.with_file_name(OPERATOR).join(name), source.join(name)];
        if let Some(from) = candidates.iter().find(|path| path.exists()) {
            copy(from, &config.with_file_name(name))?;
        }
    }
    Ok(())
}

/// Adds the section to existing routers, which need it for an encrypted archive. Returns their hosts.
pub fn update_routers(
    section: &Value,
    source: &Path,
    cluster: &Cluster,
) -> Result<Vec<String>, CommandError> {
    let mut hosts = Vec::new();
    for host in cluster.machines.iter().map(|machine| &machine.host) {
        let path = source.with_file_name(host).join("router.toml");
        let Ok(text) = fs::read_to_string(&path) else { continue };
        if text.parse::<toml::Table>().map_err(malformed(&path))?.contains_key(SECTION) {
            continue;
        }
        copy_files(section, source, &path)?;
        let added = toml::to_string(&json!({ SECTION: section })).map_err(malformed(&path))?;
        let file = fs::File::options().append(true).open(&path);
        file.and_then(|mut file| write!(file, "\n{added}")).map_err(file_error(&path))?;
        hosts.push(host.clone());
    }
    Ok(hosts)
}

fn copy(from: &Path, to: &Path) -> Result<(), CommandError> {
    let content = fs::read(from).map_err(file_error(from))?;
    evenkeel_driver::write_file(to, &content).map_err(file_error(to))
}
