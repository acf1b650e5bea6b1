//! The flags that name a root key.

use clap::Args;
use evenkeel_keys::{EncryptionSection, KeyError, RootKey};
use evenkeel_model::toml_file;
use serde::Deserialize;
use std::io;
use std::path::{Path, PathBuf};

const HEADING: &str = "Root key (encryption at rest)";

#[derive(Args, Clone, Debug, Default)]
pub struct RootKeyOptions {
    /// Root key file.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    root_key: Option<PathBuf>,
    /// Vault or OpenBao server whose transit engine holds the root key.
    #[arg(long, value_name = "URL", requires = "vault_key", help_heading = HEADING)]
    vault_address: Option<String>,
    /// Name of the transit key.
    #[arg(long, value_name = "NAME", requires = "vault_address", help_heading = HEADING)]
    vault_key: Option<String>,
    /// Path of the transit engine [default: transit].
    #[arg(long, value_name = "PATH", requires = "vault_address", help_heading = HEADING)]
    vault_mount: Option<String>,
    /// Vault namespace.
    #[arg(long, value_name = "NAME", requires = "vault_address", help_heading = HEADING)]
    vault_namespace: Option<String>,
    /// File with the Vault token [default: the token in $VAULT_TOKEN].
    #[arg(long, value_name = "FILE", requires = "vault_address", help_heading = HEADING)]
    vault_token_file: Option<PathBuf>,
    /// CA of Vault's certificate [default: the system's CAs].
    #[arg(long, value_name = "FILE", requires = "vault_address", help_heading = HEADING)]
    vault_ca_file: Option<PathBuf>,
}

/// The part of a node's or router's configuration that matters here.
#[derive(Deserialize)]
struct ConfigFile {
    #[serde(default)]
    encryption: EncryptionSection,
}

impl RootKeyOptions {
    /// The flags as settings, with absolute paths.
    fn section(&self) -> EncryptionSection {
        let mut section = EncryptionSection {
            key_file: self.root_key.clone(),
            vault_address: self.vault_address.clone(),
            vault_key: self.vault_key.clone(),
            vault_mount: self.vault_mount.clone(),
            vault_namespace: self.vault_namespace.clone(),
            vault_token_file: self.vault_token_file.clone(),
            vault_ca_file: self.vault_ca_file.clone(),
            allow_plain_http: None,
        };
        section.locate(&std::env::current_dir().unwrap_or_default());
        section
    }

    /// The settings for a command with `--encrypt`, which these flags imply. Empty if a key is to be generated.
    pub fn requested(&self, encrypt: bool) -> Option<EncryptionSection> {
        Some(self.section()).filter(|section| encrypt || *section != EncryptionSection::default())
    }

    pub fn root_key(&self) -> Result<Option<RootKey>, KeyError> {
        RootKey::new(&self.section())
    }

    /// The root key that the flags name, or else that of a node's or router's configuration.
    pub fn or_config(&self, config: Option<&Path>) -> Result<Option<RootKey>, KeyError> {
        let (None, Some(path)) = (self.requested(false), config) else { return self.root_key() };
        let parse =
            |text: String| toml_file::from_str(&text).map_err(|error| io::Error::other(error.message()));
        let ConfigFile { mut encryption } = std::fs::read_to_string(path)
            .and_then(parse)
            .map_err(|source| KeyError::File { action: "read", path: path.to_owned(), source })?;
        encryption.locate(path.parent().unwrap_or(Path::new("")));
        RootKey::new(&encryption)
    }
}
