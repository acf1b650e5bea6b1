//! Secrets encrypted with a key file: AES-256-GCM (NIST SP 800-38D), each bound to its owner.
//!
//! The format is `version (1) ‖ key ID (4) ‖ nonce (12) ‖ ciphertext ‖ tag (16)`. The key ID distinguishes a wrong key
//! file from corruption. Nonces are random, which is safe for fewer than 2^32 messages per key.
//!
//! A key file has one key per line. The first encrypts; during a rotation, the next key follows it.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};
use std::{fmt, fs};
use zeroize::Zeroizing;

const VERSION: u8 = 1;
const KEY_BYTES: usize = 32;
const NAME_BYTES: usize = 4;
const HEAD_BYTES: usize = 1 + NAME_BYTES + NONCE_LEN;

/// The keys of a key file, for encrypting and decrypting secrets.
pub struct SealingKey {
    keys: RwLock<Keys>,
    generation: AtomicU64,
}

struct Keys {
    /// Never empty.
    current: Vec<Key>,
    /// The keys before the last reload.
    previous: Vec<Key>,
}

#[derive(Clone, PartialEq, Eq)]
struct Key(Zeroizing<[u8; KEY_BYTES]>);

impl Key {
    fn generate() -> Key {
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        random(&mut *key);
        Key(key)
    }

    fn name(&self) -> [u8; NAME_BYTES] {
        *digest(&SHA256, &*self.0).as_ref().first_chunk().expect("a digest is longer than a name")
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(
            UnboundKey::new(&AES_256_GCM, &*self.0).expect("the key has the length that AES-256 needs"),
        )
    }
}

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealingKey({:08x?})", self.ids())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("key file {}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// The file is readable or writable by other users.
    #[error("key file {} can be read or changed by others (mode {mode:03o}); chmod 600 it", path.display())]
    Open {
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    #[error("key file {} does not hold 64 lower-case hexadecimal digits", path.display())]
    Malformed { path: PathBuf },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The input is too short or has an unknown version.
    #[error("the stored secret is malformed, or was encrypted by a newer version of Evenkeel")]
    Malformed,
    #[error("the secret was encrypted with another key file")]
    WrongKey,
    /// The input was modified, or is bound to another owner.
    #[error("the secret was changed, or belongs to another user")]
    Forged,
}

impl SealingKey {
    fn new(current: Vec<Key>) -> SealingKey {
        SealingKey {
            keys: RwLock::new(Keys { current, previous: Vec::new() }),
            generation: AtomicU64::new(0),
        }
    }

    fn keys(&self) -> RwLockReadGuard<'_, Keys> {
        self.keys.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The IDs of the keys, in the file's order.
    pub fn ids(&self) -> Vec<u32> {
        self.keys().current.iter().map(|key| u32::from_be_bytes(key.name())).collect()
    }

    /// The content of a key file with these keys.
    pub fn file_text(&self) -> Zeroizing<String> {
        Zeroizing::new(self.keys().current.iter().map(|key| crate::canonical::hex(&*key.0) + "\n").collect())
    }

    /// The keys during and after a rotation. Resumes a rotation that has begun.
    pub fn rotation(&self) -> (SealingKey, SealingKey) {
        let mut keys = self.keys().current.clone();
        if keys.len() == 1 {
            keys.push(Key::generate());
        }
        let next = keys[keys.len() - 1..].to_vec();
        (SealingKey::new(keys), SealingKey::new(next))
    }

    /// Switches to the keys that a file has now. An error changes nothing.
    pub fn reload(&self, path: &Path) -> Result<(), KeyFileError> {
        let found = SealingKey::read(path)?.keys().current.clone();
        if self.keys().current != found {
            let mut keys = self.keys.write().unwrap_or_else(PoisonError::into_inner);
            keys.previous = std::mem::replace(&mut keys.current, found);
            self.generation.fetch_add(1, Ordering::Release);
        }
        Ok(())
    }

    /// Rises when a reload changes the keys. Whatever was cached from session tokens is then invalid.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Reads a key file. Only its owner may have read access, but a root-owned file may be group-readable, for
    /// services.
    pub fn read(path: &Path) -> Result<SealingKey, KeyFileError> {
        let fault = |source| KeyFileError::File { path: path.to_owned(), source };
        let metadata = fs::metadata(path).map_err(fault)?;
        let mode = metadata.permissions().mode() & 0o777;
        let others = if metadata.uid() == 0 { 0o037 } else { 0o077 };
        if mode & others != 0 {
            return Err(KeyFileError::Open { path: path.to_owned(), mode });
        }
        let bytes = Zeroizing::new(fs::read(path).map_err(fault)?);
        let lines = std::str::from_utf8(&bytes).unwrap_or_default().split_whitespace();
        let keys: Option<Vec<Key>> =
            lines.map(|line| crate::canonical::unhex(line).map(Zeroizing::new).map(Key)).collect();
        match keys.filter(|keys| !keys.is_empty()) {
            Some(keys) => Ok(SealingKey::new(keys)),
            None => Err(KeyFileError::Malformed { path: path.to_owned() }),
        }
    }

    /// Creates a key file with a new key, and fails if the file exists. Creation is atomic and durable on return, so
    /// before anything encrypted with the key is stored.
    ///
    /// # Errors
    /// On I/O errors.
    pub fn create(path: &Path) -> Result<SealingKey, KeyFileError> {
        let fault = |source| KeyFileError::File { path: path.to_owned(), source };
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = directory.unwrap_or(Path::new("."));
        let key = SealingKey::new(vec![Key::generate()]);
        let text = key.file_text();
        let mut mark = [0; 8];
        random(&mut mark);
        let temporary = path.with_extension(format!("{}.tmp", crate::canonical::hex(&mark)));
        let mut options = fs::OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600).open(&temporary);
        let written = file
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            // Unlike a rename, a link never replaces a file.
            .and_then(|()| fs::hard_link(&temporary, path));
        // Leave no second copy of the key. The temporary file may not exist.
        let _ = fs::remove_file(&temporary);
        written.map_err(fault)?;
        fs::File::open(directory).and_then(|directory| directory.sync_all()).map_err(fault)?;
        Ok(key)
    }

    /// Encrypts a secret, bound to `owner`.
    pub fn seal(&self, owner: &str, secret: &[u8]) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        random(&mut nonce);
        let mut text = Zeroizing::new(secret.to_vec());
        let key = self.keys().current[0].clone();
        let tag = key
            .cipher()
            .seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(owner), &mut text)
            .expect("a secret is far shorter than what AES-GCM can seal");
        [&[VERSION], &key.name()[..], &nonce, &text, tag.as_ref()].concat()
    }

    /// Decrypts a secret bound to `owner`.
    pub fn open(&self, owner: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealError> {
        SealingKey::open_with(self.keys().current.iter(), owner, sealed)
    }

    /// Also accepts the keys that the last reload removed, because cached catalogue rows may lag behind a rotation. Never
    /// use it for a caller's input: those keys may have leaked.
    pub(crate) fn open_stored(&self, owner: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let keys = self.keys();
        SealingKey::open_with(keys.current.iter().chain(&keys.previous), owner, sealed)
    }

    fn open_with<'a>(
        mut keys: impl Iterator<Item = &'a Key>,
        owner: &str,
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let (head, text) = sealed.split_at_checked(HEAD_BYTES).ok_or(SealError::Malformed)?;
        if head[0] != VERSION {
            return Err(SealError::Malformed);
        }
        let key = keys.find(|key| head[1..=NAME_BYTES] == key.name()).ok_or(SealError::WrongKey)?;
        let nonce =
            Nonce::try_assume_unique_for_key(&head[1 + NAME_BYTES..]).expect("the head is as long as it is");
        let mut text = Zeroizing::new(text.to_vec());
        let opened = key
            .cipher()
            .open_in_place(nonce, Aad::from(owner), &mut text)
            .map_err(|_| SealError::Forged)?
            .len();
        text.truncate(opened);
        Ok(text)
    }
}

/// Fills `bytes` from the kernel's random source.
pub(crate) fn random(bytes: &mut [u8]) {
    getrandom::fill(bytes).expect("the kernel's random source works on every supported kernel");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_key() -> SealingKey {
        SealingKey::new(vec![Key::generate()])
    }

    #[test]
    fn a_removed_key_opens_stored_secrets_but_no_tokens() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users.key");
        let key = SealingKey::create(&path).unwrap();
        let (both, next) = key.rotation();
        assert_eq!(both.rotation().1.ids(), next.ids(), "a rotation resumes");
        let old = both.seal("ann", b"old");
        let new = next.seal("ann", b"new");
        let opens = |text: &str| {
            fs::write(&path, text).unwrap();
            assert_eq!(key.reload(&path).is_err(), text.is_empty());
            (key.generation(), key.open("ann", &old).is_ok(), key.open("ann", &new).is_ok())
        };
        assert_eq!(opens(""), (0, true, false));
        assert_eq!(opens(&both.file_text()), (1, true, true));
        assert_eq!(opens(&next.file_text()), (2, false, true));
        assert_eq!(opens(&next.file_text()), (2, false, true));
        assert!(key.open_stored("ann", &old).is_ok());
    }

    #[test]
    fn decryption_requires_the_same_owner() {
        let key = new_key();
        let other = new_key();
        let sealed = key.seal("ann", b"secret");
        assert_eq!(key.open("ann", &sealed).unwrap().as_slice(), b"secret");
        assert_eq!(key.open("bob", &sealed), Err(SealError::Forged));
        assert_eq!(other.open("ann", &sealed), Err(SealError::WrongKey));
        assert_ne!(key.seal("ann", b"secret"), sealed, "a nonce is used once");
    }

    #[test]
    fn modified_ciphertext_is_rejected() {
        let key = new_key();
        let sealed = key.seal("ann", b"secret");
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(key.open("ann", &changed).is_err(), "byte {at}");
            assert!(key.open("ann", &sealed[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn key_file_is_private_and_never_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users.key");
        let sealed = SealingKey::create(&path).unwrap().seal("ann", b"secret");
        assert_eq!(SealingKey::read(&path).unwrap().open("ann", &sealed).unwrap().as_slice(), b"secret");
        assert!(SealingKey::create(&path).unwrap_err().to_string().contains("File exists"));
        for mode in [0o604, 0o620, 0o660] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            let refused = SealingKey::read(&path).unwrap_err().to_string();
            assert!(refused.contains(&format!("mode {mode:o}")), "{refused}");
        }
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let is_roots = fs::metadata(&path).unwrap().uid() == 0;
        assert_eq!(SealingKey::read(&path).is_ok(), is_roots, "a group may read what root owns");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&path, "short\n").unwrap();
        assert!(SealingKey::read(&path).unwrap_err().to_string().contains("64 lower-case"));
        let missing = SealingKey::read(&directory.path().join("none")).unwrap_err().to_string();
        assert!(missing.contains("none: No such file"), "{missing}");
    }
}
