//! Authenticated encryption of stored data with AES-256-GCM-SIV (RFC 8452). It does no I/O: callers supply keys and
//! randomness.
//!
//! A unit, such as a WAL frame or a page, is encrypted in place and stored with its [`Seal`]:
//!
//! ```text
//! offset  bytes  field
//!      0      4  key id   little-endian, never 0
//!      4     12  nonce
//!     16     16  tag
//! ```
//!
//! A repeated nonce, as after a virtual machine is cloned, reveals only whether two units are equal.

use aes::{Aes256Enc, cipher::BlockCipherEncrypt};
use aes_gcm_siv::{
    Aes256GcmSiv,
    aead::{AeadInOut, KeyInit},
};
use arc_swap::ArcSwap;
use std::{cell::Cell, collections::BTreeMap, fmt, sync::Arc};

pub const KEY_BYTES: usize = 32;
pub const NONCE_BYTES: usize = 12;
pub const TAG_BYTES: usize = 16;
/// Length of an encoded [`Seal`].
pub const SEAL_BYTES: usize = size_of::<u32>() + NONCE_BYTES + TAG_BYTES;

/// Why a unit cannot be decrypted. Callers verify a checksum of the ciphertext first, so this never means damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("data key {key_id} is missing")]
    Missing { key_id: u32 },
    #[error("data key {key_id} is the wrong key, or the data was tampered with")]
    Wrong { key_id: u32 },
}

/// What is stored with a ciphertext to decrypt it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    pub key_id: u32,
    pub nonce: [u8; NONCE_BYTES],
    pub tag: [u8; TAG_BYTES],
}

impl Seal {
    /// The stored form.
    pub fn to_bytes(&self) -> [u8; SEAL_BYTES] {
        let mut bytes = [0; SEAL_BYTES];
        bytes[..4].copy_from_slice(&self.key_id.to_le_bytes());
        bytes[4..16].copy_from_slice(&self.nonce);
        bytes[16..].copy_from_slice(&self.tag);
        bytes
    }

    /// Reads the stored form.
    pub fn from_bytes(bytes: &[u8; SEAL_BYTES]) -> Self {
        Seal {
            key_id: u32::from_le_bytes(std::array::from_fn(|at| bytes[at])),
            nonce: std::array::from_fn(|at| bytes[4 + at]),
            tag: std::array::from_fn(|at| bytes[16 + at]),
        }
    }
}

/// One data key. It is wiped from memory when the last clone is dropped.
#[derive(Clone)]
pub struct DataKey {
    id: u32,
    cipher: Arc<Aes256GcmSiv>,
}

impl DataKey {
    /// A key with the given `id`, which must not be 0.
    pub fn new(id: u32, secret: &[u8; KEY_BYTES]) -> Self {
        assert_ne!(id, 0, "key id 0 marks plaintext");
        DataKey { id, cipher: Arc::new(Aes256GcmSiv::new(secret.into())) }
    }

    /// The id that its seals carry.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Encrypts `data` in place, and authenticates `associated` with it.
    pub fn encrypt(&self, nonce: [u8; NONCE_BYTES], associated: &[u8], data: &mut [u8]) -> Seal {
        let tag = self.cipher.encrypt_inout_detached(&nonce.into(), associated, data.into());
        Seal { key_id: self.id, nonce, tag: tag.expect("a unit is smaller than 64 GiB").into() }
    }

    /// Decrypts `data` in place. After an error it still holds the ciphertext.
    pub fn decrypt(&self, seal: &Seal, associated: &[u8], data: &mut [u8]) -> Result<(), KeyError> {
        self.cipher
            .decrypt_inout_detached(&seal.nonce.into(), associated, data.into(), &seal.tag.into())
            .map_err(|_| KeyError::Wrong { key_id: seal.key_id })
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "DataKey({})", self.id)
    }
}

/// A non-empty set of data keys, of which the highest id encrypts. Clones share the set across threads, and are equal
/// only to each other. Using a key neither locks nor allocates.
#[derive(Clone, Debug)]
pub struct DataKeys(Arc<ArcSwap<BTreeMap<u32, DataKey>>>);

impl DataKeys {
    /// A set of at least one key.
    pub fn new(keys: impl IntoIterator<Item = DataKey>) -> Self {
        let keys: BTreeMap<_, _> = keys.into_iter().map(|key| (key.id, key)).collect();
        assert!(!keys.is_empty(), "a key set has a current key");
        DataKeys(Arc::new(ArcSwap::from_pointee(keys)))
    }

    /// Adds `key`, unless its id is taken. It may be used at once, so its wrapped form must already be durable.
    pub fn add(&self, key: DataKey) {
        self.0.rcu(|keys| {
            let mut keys = BTreeMap::clone(keys);
            keys.entry(key.id).or_insert_with(|| key.clone());
            keys
        });
    }

    /// Removes the keys below `id`, but never the current one.
    pub fn remove_below(&self, id: u32) {
        let id = id.min(self.current_id());
        self.0.rcu(|keys| BTreeMap::clone(keys).split_off(&id));
    }

    /// The ids, in ascending order.
    pub fn ids(&self) -> Vec<u32> {
        self.0.load().keys().copied().collect()
    }

    /// The id of the key that encrypts.
    pub fn current_id(&self) -> u32 {
        self.with_current(DataKey::id)
    }

    /// Calls `action` with the key that encrypts.
    pub fn with_current<T>(&self, action: impl FnOnce(&DataKey) -> T) -> T {
        action(self.0.load().values().next_back().expect("a key set is never empty"))
    }

    /// [`DataKey::encrypt`] with the current key.
    pub fn encrypt(&self, nonce: [u8; NONCE_BYTES], associated: &[u8], data: &mut [u8]) -> Seal {
        self.with_current(|key| key.encrypt(nonce, associated, data))
    }

    /// [`DataKey::decrypt`] with the key that `seal` names.
    pub fn decrypt(&self, seal: &Seal, associated: &[u8], data: &mut [u8]) -> Result<(), KeyError> {
        let missing = KeyError::Missing { key_id: seal.key_id };
        self.0.load().get(&seal.key_id).ok_or(missing)?.decrypt(seal, associated, data)
    }
}

impl PartialEq for DataKeys {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for DataKeys {}

/// Random nonces for one thread, without a system call each: AES in counter mode under a random key.
#[derive(Debug)]
pub struct Nonces {
    generator: Box<Aes256Enc>,
    counter: Cell<u128>,
}

impl Nonces {
    /// Seeds the generator with four calls of `random`.
    pub fn new(mut random: impl FnMut() -> u64) -> Self {
        let mut seed = [0; KEY_BYTES];
        seed.as_chunks_mut().0.fill_with(|| random().to_le_bytes());
        Nonces { generator: Box::new(Aes256Enc::new(&seed.into())), counter: Cell::new(0) }
    }

    /// The next nonce.
    pub fn draw(&self) -> [u8; NONCE_BYTES] {
        let mut block = self.counter.replace(self.counter.get() + 1).to_le_bytes().into();
        self.generator.encrypt_block(&mut block);
        std::array::from_fn(|at| block[at])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: u8) -> DataKey {
        DataKey::new(id.into(), &[id; KEY_BYTES])
    }

    /// The second vector of appendix C.2.
    #[test]
    fn the_cipher_is_that_of_rfc_8452() {
        let mut secret = [0; KEY_BYTES];
        let mut nonce = [0; NONCE_BYTES];
        let mut data = [0; 8];
        (secret[0], nonce[0], data[0]) = (1, 3, 1);
        let seal = DataKey::new(7, &secret).encrypt(nonce, &[], &mut data);
        assert_eq!(u64::from_be_bytes(data), 0xc2ef328e5c71c83b);
        let stored: String = seal.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(stored, "07000000030000000000000000000000843122130f7364b761e0b97427e3df28");
    }

    #[test]
    fn any_change_is_rejected_and_reveals_no_plaintext() {
        let keys = DataKeys::new([key(1)]);
        let mut data = *b"an item";
        let seal = keys.encrypt([9; NONCE_BYTES], b"here", &mut data);
        let ciphertext = data;
        let wrong = Err(KeyError::Wrong { key_id: 1 });
        for at in 0..SEAL_BYTES {
            let mut changed = seal.to_bytes();
            changed[at] ^= 2;
            assert!(keys.decrypt(&Seal::from_bytes(&changed), b"here", &mut data).is_err());
        }
        assert_eq!(keys.decrypt(&seal, b"there", &mut data), wrong);
        assert_eq!(keys.decrypt(&seal, b"here", &mut data[1..]), wrong);
        assert_eq!(key(2).decrypt(&seal, b"here", &mut data), wrong);
        assert_eq!(data, ciphertext);
        keys.decrypt(&Seal::from_bytes(&seal.to_bytes()), b"here", &mut data).unwrap();
        assert_eq!(&data, b"an item");
    }

    #[test]
    fn clones_follow_a_rotation() {
        let keys = DataKeys::new([key(1)]);
        let shard = keys.clone();
        let old = shard.encrypt([0; NONCE_BYTES], &[], &mut []);
        keys.add(key(2));
        keys.add(DataKey::new(1, &[9; KEY_BYTES]));
        assert_eq!(shard.encrypt([0; NONCE_BYTES], &[], &mut []).key_id, 2);
        assert_eq!(shard.decrypt(&old, &[], &mut []), Ok(()));
        keys.remove_below(9);
        assert_eq!(shard.ids(), [2]);
        assert_eq!(shard.decrypt(&old, &[], &mut []), Err(KeyError::Missing { key_id: 1 }));
    }

    #[test]
    fn nonces_differ_and_depend_only_on_the_seed() {
        let [first, same, other] = [1, 1, 2].map(|seed| Nonces::new(|| seed));
        let nonce = first.draw();
        assert_eq!(nonce, same.draw());
        assert!(nonce != first.draw() && nonce != other.draw());
    }
}
