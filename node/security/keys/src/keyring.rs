//! A node's data keys, stored twice on each of its drives. Any one copy suffices.
//!
//! A copy is one line: `CHECKSUM VERSION STORE REVISION ROOT_KEY CIPHERTEXT`. The checksum is the SHA-256 of the rest,
//! and tells damage from a wrong root key. The ciphertext wraps the keys, each as a little-endian `u32` id and 32 bytes.

use crate::error::{KeyError, failed};
use crate::{KEY_BYTES, RootKey, Secret, Wrapped, files, hex, random};
use ring::digest::{SHA256, digest};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};
use zeroize::Zeroizing;

const COPIES: [&str; 2] = ["keyring-a", "keyring-b"];
const VERSION: &str = "1";
const ENTRY_BYTES: usize = size_of::<u32>() + KEY_BYTES;

/// A node's data keys. A change is in memory until [`Keyring::save`].
pub struct Keyring {
    root: RootKey,
    /// Never empty.
    keys: BTreeMap<u32, Secret>,
    stored: Stored,
}

/// The content of a copy.
struct Stored {
    store: u128,
    revision: u64,
    wrapped: Wrapped,
}

impl Keyring {
    /// A keyring with one new key, for the node with this store id.
    pub fn new(root: &RootKey, store: u128) -> Result<Keyring, KeyError> {
        let keys = BTreeMap::from([(1, random().into())]);
        let stored = Stored { store, revision: 1, wrapped: wrap(root, &keys)? };
        Ok(Keyring { root: root.clone(), keys, stored })
    }

    /// Unwraps the newest intact copy, if there is one. With `store`, other nodes' copies are ignored. Writes nothing.
    pub fn load(
        root: &RootKey,
        drives: &[PathBuf],
        store: Option<u128>,
    ) -> Result<Option<Keyring>, KeyError> {
        let mut intact = Vec::new();
        let mut failure = None;
        for path in paths(drives) {
            match Stored::read(&path) {
                Ok(copy) => intact.extend(copy.filter(|copy| store.is_none_or(|store| store == copy.store))),
                Err(error @ KeyError::TooNew { .. }) => return Err(error),
                Err(error) => failure = Some(error),
            }
        }
        let Some(stored) = intact.into_iter().max_by_key(|copy| copy.revision) else {
            return failure.map_or(Ok(None), Err);
        };
        let entry = |bytes: &[u8]| {
            let (id, key) = bytes.split_first_chunk()?;
            Some((u32::from_le_bytes(*id), Secret::new(key.try_into().ok()?)))
        };
        let keys: Option<BTreeMap<_, _>> =
            root.unwrap(&stored.wrapped)?.chunks(ENTRY_BYTES).map(entry).collect();
        let keys = keys.filter(|keys| !keys.is_empty()).ok_or(KeyError::Damaged)?;
        Ok(Some(Keyring { root: root.clone(), keys, stored }))
    }

    /// Writes each copy that is missing, stale or damaged; durable on return. One failure does not stop the others.
    pub fn save(&self, drives: &[PathBuf]) -> Result<(), KeyError> {
        // A second process, started by mistake, must not undo a key that the running node has added meanwhile.
        let is_newer = |copy: Stored| copy.store == self.stored.store && copy.revision > self.stored.revision;
        if let Some(path) = paths(drives).find(|path| Stored::read(path).ok().flatten().is_some_and(is_newer))
        {
            return Err(KeyError::NewerKeyring { path });
        }
        let line = self.stored.line();
        let mut result = Ok(());
        for path in paths(drives) {
            let saved = match fs::read(&path) {
                // An earlier attempt may have failed after the rename.
                Ok(found) if found == line.as_bytes() => files::sync_parent(&path),
                _ => files::replace(&path, line.as_bytes()),
            };
            result = result.and(saved.map_err(failed("write", &path)));
        }
        result
    }

    /// The keys by ascending id.
    pub fn keys(&self) -> impl Iterator<Item = (u32, &[u8; KEY_BYTES])> {
        self.keys.iter().map(|(id, key)| (*id, &**key))
    }

    /// The id of the root key that wraps it.
    pub fn root_key(&self) -> &str {
        &self.stored.wrapped.root_key
    }

    pub fn root(&self) -> &RootKey {
        &self.root
    }

    /// Checks that the root key still unwraps the keyring, as a restart requires.
    pub fn check_root_key(&self) -> Result<(), KeyError> {
        self.root.unwrap(&self.stored.wrapped).map(drop)
    }

    /// Adds a random key with the next id.
    pub fn add_key(&mut self) -> Result<(), KeyError> {
        let mut keys = self.keys.clone();
        keys.insert(self.newest_id() + 1, random().into());
        self.replace_keys(keys)
    }

    /// Removes the keys below `id`, but never the newest. Returns whether there were any.
    pub fn remove_below(&mut self, id: u32) -> Result<bool, KeyError> {
        let id = id.min(self.newest_id());
        if self.keys.range(..id).next().is_none() {
            return Ok(false);
        }
        self.replace_keys(self.keys.clone().split_off(&id)).map(|()| true)
    }

    /// Wraps the keys with the current root key. The previous root key is not needed.
    pub fn rewrap(&mut self) -> Result<(), KeyError> {
        self.stored.wrapped = wrap(&self.root, &self.keys)?;
        self.stored.revision += 1;
        Ok(())
    }

    fn replace_keys(&mut self, keys: BTreeMap<u32, Secret>) -> Result<(), KeyError> {
        // A key file that was overwritten by mistake must not become the only way to the data.
        self.root.unwrap(&self.stored.wrapped)?;
        self.stored.wrapped = wrap(&self.root, &keys)?;
        self.stored.revision += 1;
        self.keys = keys;
        Ok(())
    }

    fn newest_id(&self) -> u32 {
        *self.keys.keys().next_back().expect("a keyring is never empty")
    }
}

impl Stored {
    fn line(&self) -> String {
        let body = format!("{VERSION} {:032x} {} {}\n", self.store, self.revision, self.wrapped);
        format!("{} {body}", checksum(&body))
    }

    fn read(path: &Path) -> Result<Option<Stored>, KeyError> {
        let bytes = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(failed("read", path))?,
        };
        let line = String::from_utf8_lossy(&bytes);
        let path = path.to_owned();
        match line.split_once(' ').filter(|(sum, body)| *sum == checksum(body)) {
            Some((_, body)) => Stored::parse(body).map(Some).ok_or(KeyError::TooNew { path }),
            None => Err(KeyError::DamagedKeyring { path }),
        }
    }

    fn parse(body: &str) -> Option<Stored> {
        let [VERSION, store, revision, wrapped] = Vec::from_iter(body.splitn(4, ' '))[..] else {
            return None;
        };
        let store = u128::from_str_radix(store, 16).ok()?;
        Some(Stored { store, revision: revision.parse().ok()?, wrapped: wrapped.parse().ok()? })
    }
}

fn paths(drives: &[PathBuf]) -> impl Iterator<Item = PathBuf> {
    drives.iter().flat_map(|drive| COPIES.map(|name| drive.join(name)))
}

fn checksum(body: &str) -> String {
    hex(digest(&SHA256, body.as_bytes()).as_ref())
}

fn wrap(root: &RootKey, keys: &BTreeMap<u32, Secret>) -> Result<Wrapped, KeyError> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(keys.len() * ENTRY_BYTES));
    for (id, key) in keys {
        bytes.extend_from_slice(&id.to_le_bytes());
        bytes.extend_from_slice(&**key);
    }
    root.wrap(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(directory: &Path) -> (Keyring, [PathBuf; 2]) {
        let drives = ["a", "b"].map(|name| directory.join(name));
        for drive in &drives {
            fs::create_dir(drive).unwrap();
        }
        let keyring = Keyring::new(&RootKey::create_file(&directory.join("root.key")).unwrap(), 7).unwrap();
        keyring.save(&drives).unwrap();
        (keyring, drives)
    }

    #[test]
    fn any_one_copy_restores_stale_damaged_and_foreign_ones() {
        let directory = tempfile::tempdir().unwrap();
        let (mut keyring, drives) = saved(directory.path());
        let stale = keyring.stored.line();
        let foreign = Stored { store: 8, revision: 9, wrapped: keyring.stored.wrapped.clone() }.line();
        keyring.add_key().unwrap();
        keyring.save(&drives).unwrap();
        let load = || Keyring::load(&keyring.root, &drives, Some(7));
        for other in [&stale, &foreign, &stale.replace(" 1 file", " 9 file"), ""] {
            for survivor in paths(&drives) {
                paths(&drives)
                    .filter(|path| *path != survivor)
                    .for_each(|path| fs::write(path, other).unwrap());
                let loaded = load().unwrap().unwrap();
                assert!(loaded.keys == keyring.keys);
                loaded.save(&drives).unwrap();
            }
        }
        paths(&drives).for_each(|path| fs::write(path, [0xFF]).unwrap());
        assert!(matches!(load(), Err(KeyError::DamagedKeyring { .. })));
        fs::write(drives[0].join(COPIES[0]), checksum("2") + " 2").unwrap();
        assert!(matches!(load(), Err(KeyError::TooNew { .. })));
    }

    #[test]
    fn a_stale_keyring_never_overwrites_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let (mut running, drives) = saved(directory.path());
        let stale = Keyring::load(&running.root, &drives, Some(7)).unwrap().unwrap();
        running.add_key().unwrap();
        running.save(&drives).unwrap();
        assert!(matches!(stale.save(&drives), Err(KeyError::NewerKeyring { .. })));
        assert!(paths(&drives).all(|path| fs::read_to_string(path).unwrap() == running.stored.line()));
    }

    #[test]
    fn only_a_rewrap_adopts_an_unrelated_root_key() {
        let directory = tempfile::tempdir().unwrap();
        let (mut keyring, drives) = saved(directory.path());
        keyring.add_key().unwrap();
        fs::write(directory.path().join("root.key"), "7".repeat(64)).unwrap();
        assert!(matches!(Keyring::load(&keyring.root, &drives, None), Err(KeyError::WrongKey { .. })));
        assert!(keyring.add_key().is_err() && keyring.remove_below(2).is_err());
        keyring.rewrap().unwrap();
        assert!(keyring.remove_below(9).unwrap() && !keyring.remove_below(9).unwrap());
        fs::remove_dir_all(&drives[0]).unwrap();
        keyring.save(&drives).unwrap_err();
        let loaded = Keyring::load(&keyring.root, &drives, None).unwrap().unwrap();
        assert!(loaded.keys.keys().eq(&[2]));
    }
}
