//! Passwords for admin endpoints.
//!
//! Metrics scrapers cannot sign requests, but can send a name and password. The password grants no other access, and
//! the secret access key is never sent. The cluster stores only its hash.

use crate::canonical::hex;
use crate::seal::random;
use ring::digest::{SHA256, digest};
use zeroize::Zeroizing;

/// Enough entropy that a plain hash is safe to store.
const PASSWORD_BYTES: usize = 20;

/// Generates a password of 40 hexadecimal digits.
pub fn new_password() -> Zeroizing<String> {
    let mut bytes = Zeroizing::new([0; PASSWORD_BYTES]);
    random(&mut *bytes);
    Zeroizing::new(hex(&*bytes))
}

/// The stored form of a password: its SHA-256. Comparison timing reveals nothing about the password.
pub fn hash_password(pass: &str) -> [u8; 32] {
    digest(&SHA256, pass.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_and_hashes_are_unique() {
        let one = new_password();
        let other = new_password();
        assert!(one.len() == 40 && one.bytes().all(|byte| byte.is_ascii_hexdigit()), "{}", *one);
        assert_ne!(one, other);
        assert_ne!(hash_password(&one), hash_password(&other));
        assert_eq!(hash_password("abc")[..4], [0xba, 0x78, 0x16, 0xbf], "FIPS 180-4, example of SHA-256");
    }
}
