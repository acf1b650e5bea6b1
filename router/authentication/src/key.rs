//! Daily signing keys, derived from a secret that is not retained.

use ring::hmac;
use std::collections::HashMap;
use zeroize::Zeroizing;

pub const SERVICE: &str = "dynamodb";
/// The last part of a credential's scope.
pub const TERMINATOR: &str = "aws4_request";

/// The signing key for one access key, date and region.
#[derive(Clone, Debug)]
pub struct SigningKey(hmac::Key);

impl SigningKey {
    /// Derives the key of a day (`YYYYMMDD`) from a secret access key.
    pub fn derive(secret: &str, date: &str, region: &str) -> SigningKey {
        SigningKey::derive_for(SERVICE, secret, date, region)
    }

    /// The same for another service.
    pub fn derive_for(service: &str, secret: &str, date: &str, region: &str) -> SigningKey {
        let first = Zeroizing::new([b"AWS4", secret.as_bytes()].concat());
        let mut key = hmac::Key::new(hmac::HMAC_SHA256, &first);
        for part in [date, region, service, TERMINATOR] {
            key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
        }
        SigningKey(key)
    }

    /// Verifies the `signature` of `text` in constant time.
    pub fn verify_mac(&self, text: &[u8], signature: &[u8]) -> bool {
        hmac::verify(&self.0, text, signature).is_ok()
    }

    pub fn sign(&self, text: &[u8]) -> [u8; 32] {
        let mut signature = [0; 32];
        signature.copy_from_slice(hmac::sign(&self.0, text).as_ref());
        signature
    }
}

/// A bounded cache of signing keys, so that secrets are rarely needed. Cleared when full.
#[derive(Debug, Default)]
pub struct SigningKeys {
    keys: Vec<SigningKey>,
    /// Indexes into `keys`.
    by_name: HashMap<Vec<u8>, usize>,
    /// Scratch buffer for map keys.
    name: Vec<u8>,
}

impl SigningKeys {
    pub const MAX: usize = 4096;

    /// Returns the signing key for an access key. On a miss, derives it from the result of `secret`. `version` must change
    /// with the secret.
    ///
    /// # Errors
    /// Those of `secret`.
    pub fn get<E>(
        &mut self,
        access_key_id: &str,
        version: &[u8],
        date: &str,
        region: &str,
        secret: impl FnOnce() -> Result<Zeroizing<String>, E>,
    ) -> Result<&SigningKey, E> {
        self.name.clear();
        for part in [date, "/", region, "/", access_key_id, "/"] {
            self.name.extend_from_slice(part.as_bytes());
        }
        self.name.extend_from_slice(version);
        if let Some(&index) = self.by_name.get(&self.name) {
            return Ok(&self.keys[index]);
        }
        let key = SigningKey::derive(&secret()?, date, region);
        if self.keys.len() >= Self::MAX {
            self.keys.clear();
            self.by_name.clear();
        }
        self.by_name.insert(self.name.clone(), self.keys.len());
        Ok(self.keys.push_mut(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signing_keys_are_cached_and_bounded() {
        let mut keys = SigningKeys::default();
        let mut calls = 0;
        for id in 0..2 * SigningKeys::MAX {
            for _ in 0..2 {
                let secret = || {
                    calls += 1;
                    Ok::<_, ()>(Zeroizing::new("secret".to_owned()))
                };
                keys.get(&id.to_string(), b"", "20150830", "us-east-1", secret).unwrap();
            }
            assert!(keys.keys.len() <= SigningKeys::MAX);
        }
        assert_eq!(calls, 2 * SigningKeys::MAX);
        assert!(keys.get("new", b"", "20150830", "us-east-1", || Err(())).is_err());
    }
}
