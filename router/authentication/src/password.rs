//! Passwords for admin endpoints.
//!
//! Metrics scrapers cannot sign requests, but can send a name and password. The password grants no other access, and
//! the secret access key is never sent. The cluster stores only its hash.

use crate::canonical::hex;
use crate::seal::random;
use ring::digest::{SHA256, digest};
use zeroize::Zeroizing;

/// Enough entropy that a plain hash is safe to store.
const PASS_BYTES: usize = 20;

/// Generates a password of 40 hexadecimal digits.
pub fn new_pass() -> Zeroizing<String> {
    let mut bytes = Zeroizing::new([0; PASS_BYTES]);
    random(&mut *bytes);
    Zeroizing::new(hex(&*bytes))
}

/// The stored form of a password: its SHA-256. Comparison timing reveals nothing about the password.
pub fn hash_of_pass(pass: &str) -> [u8; 32] {
    digest(&SHA256, pass.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_differ_and_so_do_their_hashes() {
        let (one, other) = (new_pass(), new_pass());
        assert!(one.len() == 40 && one.bytes().all(|byte| byte.is_ascii_hexdigit()), "{}", *one);
        assert_ne!(one, other);
        assert_ne!(hash_of_pass(&one), hash_of_pass(&other));
        assert_eq!(hash_of_pass("abc")[..4], [0xba, 0x78, 0x16, 0xbf], "FIPS 180-4, example of SHA-256");
    }
}
