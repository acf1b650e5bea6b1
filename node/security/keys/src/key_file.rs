//! Root keys in a file: one per line, in hexadecimal or base64. The first wraps, and all unwrap.
//!
//! A wrapped secret is a random salt, followed by AES-256-GCM under a key that HKDF derives from the root key and the
//! salt. The salt also depends on the secret, so a repeated random number does not repeat the key.

use crate::error::{KeyError, failed};
use crate::{KEY_BYTES, Secret, Wrapped, files, hex, random};
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::{hkdf, hmac};
use std::io::Read;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const SALT_BYTES: usize = 32;
/// Bounds the read if the path names a device.
const FILE_BYTES_MAX: usize = 64 << 10;

/// The content of a root key file.
pub struct KeyFile {
    path: PathBuf,
    /// Never empty; the newest first.
    keys: Vec<Secret>,
}

impl KeyFile {
    /// Creates a file with a random key. Fails if it exists.
    pub fn create(path: &Path) -> Result<KeyFile, KeyError> {
        let file = KeyFile { path: path.to_owned(), keys: vec![random().into()] };
        files::create(path, file.text().as_bytes()).map_err(failed("create the root key file", path))?;
        Ok(file)
    }

    /// Reads a file. It may also hold one key as 32 raw bytes.
    pub fn read(path: &Path) -> Result<KeyFile, KeyError> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX));
        std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX as u64).read_to_end(&mut bytes))
            .map_err(failed("read the root key file", path))?;
        let keys: Option<Vec<Secret>> = match str::from_utf8(&bytes) {
            Ok(text) => {
                let lines = text.lines().map(str::trim);
                lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse).collect()
            }
            Err(_) => secret(&bytes).map(|key| vec![key]),
        };
        let path = path.to_owned();
        let keys = keys.unwrap_or_default();
        if keys.is_empty() { Err(KeyError::Malformed { path }) } else { Ok(KeyFile { path, keys }) }
    }

    /// The ids of its keys, the current one first.
    pub fn ids(&self) -> Vec<String> {
        self.keys.iter().map(id).collect()
    }

    /// Adds a random key as the current one, and saves the file.
    pub fn add_key(&mut self) -> Result<(), KeyError> {
        self.keys.insert(0, random().into());
        self.save()
    }

    /// Removes all keys but the current one, and saves the file.
    pub fn retire_old_keys(&mut self) -> Result<(), KeyError> {
        self.keys.truncate(1);
        self.save()
    }

    pub(crate) fn wrap(&self, secret: &[u8]) -> Wrapped {
        let root = &self.keys[0];
        let salt = mac(root, &[b"evenkeel salt", &random::<SALT_BYTES>(), secret]);
        let mut sealed = secret.to_vec();
        let (key, nonce) = derive(root, salt.as_ref());
        let tag = key.seal_in_place_separate_tag(nonce, Aad::empty(), &mut sealed).expect("keys are short");
        let ciphertext = BASE64_STANDARD.encode([salt.as_ref(), &sealed, tag.as_ref()].concat());
        Wrapped { root_key: id(root), ciphertext }
    }

    pub(crate) fn unwrap(&self, wrapped: &Wrapped) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let root = self.keys.iter().find(|key| id(key) == wrapped.root_key).ok_or_else(|| {
            let found = format!("{} has only {}", self.path.display(), self.ids().join(", "));
            KeyError::WrongKey { needed: wrapped.root_key.clone(), found }
        })?;
        let bytes = BASE64_STANDARD.decode(&wrapped.ciphertext).map_err(|_| KeyError::Damaged)?;
        let mut bytes = Zeroizing::new(bytes);
        let (salt, sealed) = bytes.split_at_mut_checked(SALT_BYTES).ok_or(KeyError::Damaged)?;
        let (key, nonce) = derive(root, salt);
        Ok(key.open_in_place(nonce, Aad::empty(), sealed).map_err(|_| KeyError::Damaged)?.to_vec().into())
    }

    fn save(&self) -> Result<(), KeyError> {
        files::replace(&self.path, self.text().as_bytes())
            .map_err(failed("write the root key file", &self.path))
    }

    fn text(&self) -> Zeroizing<String> {
        Zeroizing::new(self.keys.iter().map(|key| hex(&**key) + "\n").collect())
    }
}

fn parse(line: &str) -> Option<Secret> {
    let bytes = if line.len() == 2 * KEY_BYTES {
        data_encoding::HEXLOWER_PERMISSIVE.decode(line.as_bytes()).ok()
    } else {
        BASE64_STANDARD.decode(line).ok()
    };
    secret(&Zeroizing::new(bytes?))
}

fn secret(bytes: &[u8]) -> Option<Secret> {
    bytes.try_into().ok().map(Zeroizing::new)
}

fn id(root: &Secret) -> String {
    format!("file:{}", hex(&mac(root, &[b"evenkeel id"]).as_ref()[..8]))
}

fn mac(root: &Secret, parts: &[&[u8]]) -> hmac::Tag {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &**root));
    for part in parts {
        context.update(part);
    }
    context.sign()
}

/// A key for one message, so the nonce can be constant.
fn derive(root: &Secret, salt: &[u8]) -> (LessSafeKey, Nonce) {
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(&**root);
    let key = extracted.expand(&[b"evenkeel wrap"], &AES_256_GCM).expect("one block of output");
    (LessSafeKey::new(key.into()), Nonce::assume_unique_for_key([0; 12]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn an_old_key_unwraps_until_it_is_retired() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("root.key");
        let old = KeyFile::create(&path).unwrap().wrap(b"old");
        assert!(KeyFile::create(&path).is_err());
        let read = || KeyFile::read(&path).unwrap();
        read().add_key().unwrap();
        let new = read().wrap(b"new");
        assert_eq!(read().ids(), [new.root_key.clone(), old.root_key.clone()]);
        assert_eq!(*read().unwrap(&old).unwrap(), b"old");
        read().retire_old_keys().unwrap();
        assert!(matches!(read().unwrap(&old), Err(KeyError::WrongKey { .. })));
        assert_eq!(*read().unwrap(&new).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        for ciphertext in [old.ciphertext, String::new(), "?".to_owned()] {
            assert!(matches!(read().unwrap(&Wrapped { ciphertext, ..new.clone() }), Err(KeyError::Damaged)));
        }
    }

    #[test]
    fn a_key_is_32_bytes_in_any_common_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let ids = |content: &[u8]| {
            std::fs::write(&file, content).unwrap();
            KeyFile::read(file.path()).map(|file| file.ids()).ok()
        };
        let key = [0xAB; KEY_BYTES];
        assert!(ids(&key).is_some());
        for text in [format!("# comment\n\n{}\r\n", hex(&key)), BASE64_STANDARD.encode(key)] {
            assert_eq!(ids(text.as_bytes()), ids(&key));
        }
        for text in [String::new(), hex(&key[..16]), "é".repeat(32), hex(&key) + "\nx"] {
            assert_eq!(ids(text.as_bytes()), None, "{text}");
        }
    }
}
