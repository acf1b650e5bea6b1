//! The root key of a local cluster.

use crate::LocalConfig;
use crate::error::LocalError;
use crate::layout::{StoredSettings, node_file};
use evenkeel_keys::{EncryptionSection, RootKey};
use std::path::Path;

/// The root key that is generated if none is given.
pub const ROOT_KEY_FILE: &str = "root.key";

/// The root key of a new directory, checked to work. Paths are relative to the directory.
pub fn create(config: &LocalConfig) -> Result<Option<EncryptionSection>, LocalError> {
    let Some(mut section) = config.encryption.clone() else { return Ok(None) };
    if section == EncryptionSection::default() {
        section = EncryptionSection::file(ROOT_KEY_FILE);
        let path = config.data.join(ROOT_KEY_FILE);
        if !path.exists() {
            RootKey::create_file(&path)?;
        }
    }
    RootKey::new(&located(&section, &config.data))?.map(|root| root.id()).transpose()?;
    Ok(Some(section))
}

/// The root key of an existing directory, checked against the first node before any file is written.
pub fn reopen(config: &LocalConfig, saved: &StoredSettings) -> Result<Option<EncryptionSection>, LocalError> {
    let section = match (&saved.encryption, &config.encryption) {
        (None, None) => return Ok(None),
        (None, Some(_)) => return Err(LocalError::Plaintext { data: config.data.clone() }),
        (Some(_), Some(given)) if *given != EncryptionSection::default() => given,
        (Some(stored), _) => stored,
    };
    let root = RootKey::new(&located(section, &config.data))?;
    let drive = node_file(&config.data, 1).with_file_name("data");
    evenkeel_node::read_keys(&[drive], root.as_ref()).map_err(evenkeel_node::NodeError::Store)?;
    Ok(Some(section.clone()))
}

/// The section with its paths resolved against `base`.
pub fn located(section: &EncryptionSection, base: &Path) -> EncryptionSection {
    let mut section = section.clone();
    section.locate(base);
    section
}
