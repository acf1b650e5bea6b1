//! The root key and its settings.

use crate::vault::Vault;
use crate::{KeyError, KeyFile};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Where the root key is. The default names none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EncryptionSection {
    /// A root key file. If Vault is also configured, it only unwraps.
    pub key_file: Option<PathBuf>,
    /// The URL of Vault or OpenBao.
    pub vault_address: Option<String>,
    /// The name of the transit key.
    pub vault_key: Option<String>,
    /// The path of the transit engine, if not `transit`.
    pub vault_mount: Option<String>,
    pub vault_namespace: Option<String>,
    /// A file with the token, instead of `VAULT_TOKEN`.
    pub vault_token_file: Option<PathBuf>,
    /// The CA of Vault's certificate, instead of the system's.
    pub vault_ca_file: Option<PathBuf>,
    /// Whether Vault may be reached over plain HTTP beyond loopback.
    pub allow_plain_http: Option<bool>,
}

impl EncryptionSection {
    /// The settings for a root key file.
    pub fn file(path: impl Into<PathBuf>) -> EncryptionSection {
        EncryptionSection { key_file: Some(path.into()), ..EncryptionSection::default() }
    }

    /// Checks a section of a configuration file, which must name a key. Returns the faulty setting and the reason.
    pub fn check(&self) -> Result<(), (String, &'static str)> {
        match RootKey::new(self) {
            Ok(Some(_)) => Ok(()),
            Err(KeyError::Setting { key, reason }) => Err((format!("encryption.{key}"), reason)),
            _ => Err(("encryption".to_owned(), "must have key_file, or vault_address and vault_key")),
        }
    }

    /// Checks that no token or key would travel in plain text. Commands that never call Vault can skip this.
    pub fn check_plain_http(&self) -> Result<(), KeyError> {
        Vault::new(self).map_or(Ok(()), |vault| vault.check_plain_http())
    }

    /// Resolves relative paths against `base`.
    pub fn locate(&mut self, base: &Path) {
        for path in [&mut self.key_file, &mut self.vault_token_file, &mut self.vault_ca_file] {
            *path = path.as_ref().map(|path| base.join(path));
        }
    }
}

/// A secret, encrypted with a root key. Its text form is one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wrapped {
    /// The root key's id.
    pub root_key: String,
    pub ciphertext: String,
}

impl fmt::Display for Wrapped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.root_key, self.ciphertext)
    }
}

impl FromStr for Wrapped {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Wrapped, KeyError> {
        let (root_key, ciphertext) = text.trim().split_once(' ').ok_or(KeyError::Damaged)?;
        Ok(Wrapped { root_key: root_key.to_owned(), ciphertext: ciphertext.to_owned() })
    }
}

/// A handle to the root key. It holds no secret: every call reads the file or calls Vault, and so follows rotation.
#[derive(Clone, Debug)]
pub struct RootKey(Arc<Source>);

#[derive(Debug)]
enum Source {
    File(PathBuf),
    /// With the key file that the cluster is moving away from, if any.
    Vault(Vault, Option<PathBuf>),
}

impl RootKey {
    /// Checks the settings, without I/O. `None` if they name no key.
    pub fn new(section: &EncryptionSection) -> Result<Option<RootKey>, KeyError> {
        let file = section.key_file.clone();
        if *section == (EncryptionSection { key_file: file.clone(), ..EncryptionSection::default() }) {
            return Ok(file.map(RootKey::file));
        }
        Ok(Some(RootKey(Arc::new(Source::Vault(Vault::new(section)?, file)))))
    }

    /// The key in a file.
    pub fn file(path: impl Into<PathBuf>) -> RootKey {
        RootKey(Arc::new(Source::File(path.into())))
    }

    /// Creates a file with a random key. Fails if it exists.
    pub fn create_file(path: &Path) -> Result<RootKey, KeyError> {
        KeyFile::create(path).map(|_| RootKey::file(path))
    }

    /// The id of the key that [`RootKey::wrap`] uses now: `file:FINGERPRINT` or `vault:NAME:VERSION`.
    pub fn id(&self) -> Result<String, KeyError> {
        // Reading the key's metadata would need another permission in Vault.
        Ok(self.wrap(b"probe")?.root_key)
    }

    /// Starts a thread that renews the Vault token, if there is one, for as long as any clone of this handle exists.
    pub fn keep_token_alive(&self) -> std::io::Result<()> {
        if matches!(*self.0, Source::File(_)) {
            return Ok(());
        }
        let source = Arc::downgrade(&self.0);
        let renew = move || match &*source.upgrade()? {
            Source::Vault(vault, _) => Some(vault.renew_token()),
            Source::File(_) => None,
        };
        let thread = std::thread::Builder::new().name("vault-token".to_owned());
        thread.spawn(move || std::iter::from_fn(renew).for_each(std::thread::sleep)).map(drop)
    }

    /// Encrypts a secret with the current key.
    pub fn wrap(&self, secret: &[u8]) -> Result<Wrapped, KeyError> {
        let wrapped = match &*self.0 {
            Source::File(path) => KeyFile::read(path)?.wrap(secret),
            Source::Vault(vault, _) => vault.wrap(secret)?,
        };
        // A token that may only encrypt would otherwise go unnoticed until the next start.
        if *self.unwrap(&wrapped)? == secret { Ok(wrapped) } else { Err(KeyError::Damaged) }
    }

    /// Decrypts a secret, with the current key or an older one.
    pub fn unwrap(&self, wrapped: &Wrapped) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        match (&*self.0, wrapped.root_key.starts_with("file:")) {
            (Source::File(path), _) | (Source::Vault(_, Some(path)), true) => {
                KeyFile::read(path)?.unwrap(wrapped)
            }
            (Source::Vault(vault, _), _) => vault.unwrap(wrapped),
        }
    }
}
