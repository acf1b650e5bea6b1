//! The objects that hold wrapped data keys: `CLUSTER/keys/SEQUENCE-KEY-COPY`.

use crate::data_key::{DataKey, blocking};
use evenkeel_archive_format::names::DataKeyId;
use evenkeel_archive_format::plan::Archive;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_keys::{KeyError, RootKey, Wrapped};
use evenkeel_model::ClusterId;
use evenkeel_model::cold::SortedMap;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

const HEADER: &str = "evenkeel archive key 1\n";
/// Without its key an archive is lost, so one damaged object must not be enough.
pub const COPIES: [&str; 2] = ["a", "b"];

/// A key's place in a cluster's keyring. The greatest encrypts new objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyName {
    pub cluster: ClusterId,
    /// Counts rotations from 1; 0 for another cluster's key, which only decrypts.
    pub sequence: u32,
    pub id: DataKeyId,
}

/// The content of a keyring's folder.
#[derive(Default)]
pub struct KeyListing {
    /// Each key, and the number of its copies.
    pub keys: SortedMap<KeyName, usize>,
    pub has_plaintext: bool,
}

pub fn folder(cluster: ClusterId) -> String {
    format!("{cluster}/keys/")
}

/// The empty object that marks an encrypted archive with older plaintext.
pub fn plaintext_marker(cluster: ClusterId) -> String {
    format!("{}plaintext", folder(cluster))
}

impl KeyListing {
    pub async fn read(store: &impl Objects, cluster: ClusterId) -> Result<KeyListing, ObjectError> {
        let mut listing = KeyListing::default();
        for object in Archive::of(store).list(&folder(cluster), "").await? {
            match KeyName::parse(cluster, &object.name) {
                Some(name) => *listing.keys.entry(name).or_default() += 1,
                None => listing.has_plaintext |= object.name == plaintext_marker(cluster),
            }
        }
        Ok(listing)
    }

    /// The key for new objects.
    pub fn newest(&self) -> Option<KeyName> {
        self.keys.keys().next_back().copied().filter(|name| name.sequence > 0)
    }
}

impl KeyName {
    fn object(self, copy: &str) -> String {
        format!("{}{:08x}-{}-{copy}", folder(self.cluster), self.sequence, self.id)
    }

    fn parse(cluster: ClusterId, object: &str) -> Option<KeyName> {
        let mut fields = object.rsplit('/').next()?.split('-');
        let sequence = u32::from_str_radix(fields.next()?, 16).ok()?;
        let id = DataKeyId(u64::from_str_radix(fields.next()?, 16).ok()?);
        Some(KeyName { cluster, sequence, id })
            .filter(|name| COPIES.iter().any(|copy| name.object(copy) == object))
    }

    /// The intact copies.
    pub async fn read(self, store: &impl Objects) -> Result<Vec<Wrapped>, ObjectError> {
        let mut copies = Vec::new();
        for name in COPIES.map(|copy| self.object(copy)) {
            let content = match store.get(&name).await {
                Err(ObjectError::Absent(_)) => continue,
                content => content?,
            };
            let Some(text) = verified(&content) else { continue };
            let later = || ObjectError::Key(format!("{name} was written by a later version of Evenkeel"));
            copies.push(text.strip_prefix(HEADER).and_then(|line| line.parse().ok()).ok_or_else(later)?);
        }
        Ok(copies)
    }

    /// Reads and unwraps the key.
    pub async fn load(self, store: &impl Objects, root: &RootKey) -> Result<DataKey, ObjectError> {
        let mut failure =
            ObjectError::Key(format!("both copies of {} are damaged; restore one of them", self.object("*")));
        for wrapped in self.read(store).await? {
            let root = root.clone();
            match blocking(move || root.unwrap(&wrapped)).await? {
                Ok(secret) => match DataKey::from_secret(secret) {
                    Some(key) if key.id == self.id => return Ok(key),
                    _ => {}
                },
                Err(error) if error.is_transient() => return Err(self.error("unwrap", &error)),
                Err(error) => failure = self.error("unwrap", &error),
            }
        }
        Err(failure)
    }

    /// Wraps the key and writes both copies.
    pub async fn save(
        self,
        store: &impl Objects,
        root: &RootKey,
        key: &Arc<DataKey>,
    ) -> Result<(), ObjectError> {
        let root = root.clone();
        let key = key.clone();
        let wrap = move || root.wrap(key.secret());
        let wrapped = blocking(wrap).await?.map_err(|error| self.error("wrap", &error))?;
        let text = format!("{HEADER}{wrapped}");
        let content = format!("{text}\n{:032x}\n", xxh3_128(text.as_bytes()));
        for copy in COPIES {
            store.put(&self.object(copy), content.clone().into()).await?;
        }
        Ok(())
    }

    fn error(self, verb: &str, error: &KeyError) -> ObjectError {
        let text = format!("cannot {verb} data key {} of cluster {}: {error}", self.id, self.cluster);
        if error.is_transient() { ObjectError::Transient(text) } else { ObjectError::Key(text) }
    }
}

/// The text before the last line, if that is its checksum.
fn verified(content: &[u8]) -> Option<&str> {
    let (text, checksum) = str::from_utf8(content).ok()?.trim_end().rsplit_once('\n')?;
    (u128::from_str_radix(checksum, 16) == Ok(xxh3_128(text.as_bytes()))).then_some(text)
}
