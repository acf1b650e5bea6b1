//! A data key, and the formats of what it encrypts.
//!
//! ```text
//! offset  bytes  field          little-endian
//!      0      4  `EVKE`
//!      4      4  version        1
//!      8      8  key id
//!     16     12  nonce          random
//!     28     16  tag            also covers the first 16 bytes and the stored name
//!     44         ciphertext
//!    -16     16  checksum       xxh3-128 of the stored name and all bytes before; last in every version
//! ```
//!
//! A checksum in a name is encrypted as one AES block. Unlike a keyed hash, that can be reversed, so logs still chain by
//! name across plaintext objects and different keys.

use aes::Aes256;
use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use bytes::{Buf, BufMut, Bytes};
use evenkeel_archive_format::format::ENCRYPTED_MAGIC;
use evenkeel_archive_format::names::{DataKeyId, split_key, with_key};
use evenkeel_cipher::{KEY_BYTES, NONCE_BYTES, Seal, TAG_BYTES};
use evenkeel_host::ObjectError;
use xxhash_rust::xxh3::Xxh3;
use zeroize::Zeroizing;

const VERSION: u32 = 1;
const NONCE_AT: usize = 16;
const TAG_AT: usize = NONCE_AT + NONCE_BYTES;
const BODY_AT: usize = TAG_AT + TAG_BYTES;
const CHECKSUM_BYTES: usize = 16;
/// The id, the key for content and the key for names.
const SECRET_BYTES: usize = size_of::<u64>() + 2 * KEY_BYTES;
/// Larger objects go to the thread pool: one archive thread serves all cores of a node.
const INLINE_BYTES_MAX: usize = 64 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    Plaintext,
    Encrypted(DataKeyId),
    /// Encrypted, with a wrong checksum.
    Damaged,
}

impl Stored {
    pub fn of(name: &str, object: &[u8]) -> Result<Stored, ObjectError> {
        let Some(mut header) = object.strip_prefix(&ENCRYPTED_MAGIC) else { return Ok(Stored::Plaintext) };
        match object.split_last_chunk() {
            Some((rest, found)) if rest.len() >= BODY_AT && *found == checksum(name, rest) => {}
            _ => return Ok(Stored::Damaged),
        }
        if header.get_u32_le() != VERSION {
            return Err(ObjectError::Key(format!("{name} was encrypted by a later version of Evenkeel")));
        }
        Ok(Stored::Encrypted(DataKeyId(header.get_u64_le())))
    }
}

pub struct DataKey {
    pub id: DataKeyId,
    secret: Zeroizing<Vec<u8>>,
    content: evenkeel_cipher::DataKey,
    names: Aes256,
}

impl DataKey {
    pub fn random() -> DataKey {
        let mut secret = Zeroizing::new(vec![0; SECRET_BYTES]);
        fill_random(&mut secret);
        DataKey::from_secret(secret).expect("it has the right length")
    }

    pub fn from_secret(secret: Zeroizing<Vec<u8>>) -> Option<DataKey> {
        let (id, keys) = secret.split_first_chunk()?;
        let ([content, names], []) = keys.as_chunks::<KEY_BYTES>() else { return None };
        // The cipher's own id is too short to be drawn at random, and is not stored.
        let content = evenkeel_cipher::DataKey::new(1, content);
        let names = Aes256::new(names.into());
        Some(DataKey { id: DataKeyId(u64::from_le_bytes(*id)), secret, content, names })
    }

    /// What the root key wraps.
    pub fn secret(&self) -> &[u8] {
        &self.secret
    }

    pub async fn encrypt(&self, name: &str, content: Bytes) -> Result<Bytes, ObjectError> {
        let id = self.id;
        let cipher = self.content.clone();
        let name = name.to_owned();
        offload(content.len(), move || {
            let mut nonce = [0; NONCE_BYTES];
            fill_random(&mut nonce);
            let mut object = Vec::with_capacity(BODY_AT + content.len() + CHECKSUM_BYTES);
            object.put_slice(&ENCRYPTED_MAGIC);
            object.put_u32_le(VERSION);
            object.put_u64_le(id.0);
            object.put_slice(&nonce);
            object.resize(BODY_AT, 0);
            object.put_slice(&content);
            let seal = cipher.encrypt(nonce, &associated(&name, &object), &mut object[BODY_AT..]);
            object[TAG_AT..BODY_AT].copy_from_slice(&seal.tag);
            object.extend(checksum(&name, &object));
            object.into()
        })
        .await
    }

    /// Decrypts an object that is [`Stored::Encrypted`].
    pub async fn decrypt(&self, name: &str, object: Bytes) -> Result<Bytes, ObjectError> {
        let id = self.id;
        let cipher = self.content.clone();
        let name = name.to_owned();
        offload(object.len(), move || {
            let body = BODY_AT..object.len() - CHECKSUM_BYTES;
            let mut object = Vec::from(object);
            let seal = Seal {
                key_id: cipher.id(),
                nonce: std::array::from_fn(|at| object[NONCE_AT + at]),
                tag: std::array::from_fn(|at| object[TAG_AT + at]),
            };
            match cipher.decrypt(&seal, &associated(&name, &object), &mut object[body.clone()]) {
                Ok(()) => Ok(Bytes::from(object).slice(body)),
                Err(_) => Err(ObjectError::Key(format!(
                    "data key {id} does not decrypt {name}: the key or the object was replaced"
                ))),
            }
        })
        .await?
    }

    pub fn encrypt_name(&self, name: &str) -> String {
        map_checksums(name, |block| self.names.encrypt_block(block))
    }

    pub fn decrypt_name(&self, name: &str) -> String {
        map_checksums(name, |block| self.names.decrypt_block(block))
    }
}

/// Transforms the fields of 32 digits in a name.
fn map_checksums(name: &str, transform: impl Fn(&mut aes::Block)) -> String {
    let (name, key) = split_key(name);
    let map = |field: &str| match u128::from_str_radix(field, 16) {
        Ok(checksum) if field.len() == 32 => {
            let mut block = checksum.to_be_bytes().into();
            transform(&mut block);
            format!("{:032x}", u128::from_be_bytes(block.into()))
        }
        _ => field.to_owned(),
    };
    with_key(name.split('-').map(map).collect::<Vec<_>>().join("-"), key)
}

fn associated(name: &str, object: &[u8]) -> Vec<u8> {
    [&object[..NONCE_AT], name.as_bytes()].concat()
}

/// It covers the name, so that a misplaced object is damage and not a key error.
pub fn checksum(name: &str, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = Xxh3::new();
    hasher.update(name.as_bytes());
    hasher.update(bytes);
    hasher.digest128().to_le_bytes()
}

fn fill_random(bytes: &mut [u8]) {
    getrandom::fill(bytes).expect("the kernel's random source works on every supported kernel");
}

async fn offload<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ObjectError> {
    if bytes <= INLINE_BYTES_MAX { Ok(work()) } else { blocking(work).await }
}

/// Runs work on tokio's thread pool.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ObjectError> {
    evenkeel_tasks::spawn_blocking(work).await.map_err(|error| ObjectError::Transient(error.to_string()))
}
