//! Key management for encryption at rest.
//!
//! A [`RootKey`], in a file or in Vault's transit engine, wraps data keys. A node stores its data keys in a [`Keyring`]
//! on each of its drives.
//!
//! Everything here blocks on files or on Vault, so none of it runs on a core. This crate encrypts no data.

mod error;
mod files;
mod key_file;
mod keyring;
mod root;
mod vault;

pub use error::KeyError;
pub use key_file::KeyFile;
pub use keyring::Keyring;
pub use root::{EncryptionSection, RootKey, Wrapped};
pub use zeroize::Zeroizing;

/// The length of root keys and data keys.
const KEY_BYTES: usize = 32;

/// A key that is wiped when it is dropped.
type Secret = Zeroizing<[u8; KEY_BYTES]>;

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the kernel's random source works on every supported kernel");
    bytes
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}
