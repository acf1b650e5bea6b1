//! Daily signing keys, derived from a secret that is not retained.

use ring::hmac;
use std::collections::HashMap;
use zeroize::Zeroizing;

/// The service that requests are signed for.
pub const SERVICE: &str = "dynamodb";
/// The last part of a credential's scope.
pub const TERMINATOR: &str = "aws4_request";

/// The signing key for one access key, date and region.
#[derive(Clone, Debug)]
pub struct DayKey(hmac::Key);

impl DayKey {
    /// Derives the key of a day (`YYYYMMDD`) from a secret access key.
    pub fn derive(secret: &str, date: &str, region: &str) -> DayKey {
        DayKey::derive_for(SERVICE, secret, date, region)
    }

    /// The same for another service.
    pub fn derive_for(service: &str, secret: &str, date: &str, region: &str) -> DayKey {
        let first = Zeroizing::new([b"AWS4", secret.as_bytes()].concat());
        let mut key = hmac::Key::new(hmac::HMAC_SHA256, &first);
        for part in [date, region, service, TERMINATOR] {
            key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
        }
        DayKey(key)
    }

    /// Verifies the `signature` of `text` in constant time.
    pub fn is_signature(&self, text: &[u8], signature: &[u8]) -> bool {
        hmac::verify(&self.0, text, signature).is_ok()
    }

    /// The signature of `text`.
    pub fn sign(&self, text: &[u8]) -> [u8; 32] {
        let mut signature = [0; 32];
        signature.copy_from_slice(hmac::sign(&self.0, text).as_ref());
        signature
    }
}

/// A bounded cache of signing keys, so that secrets are rarely needed. Cleared when full.
#[derive(Debug, Default)]
pub struct DayKeys {
    keys: Vec<DayKey>,
    /// Indexes into `keys`.
    by_name: HashMap<Vec<u8>, usize>,
    /// Scratch buffer for map keys.
    name: Vec<u8>,
}

impl DayKeys {
    /// Maximum number of cached keys.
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
    ) -> Result<&DayKey, E> {
        self.name.clear();
        for part in [date, "/", region, "/", access_key_id, "/"] {
            self.name.extend_from_slice(part.as_bytes());
        }
        self.name.extend_from_slice(version);
        if let Some(&index) = self.by_name.get(&self.name) {
            return Ok(&self.keys[index]);
        }
        let key = DayKey::derive(&secret()?, date, region);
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
    fn a_secret_is_asked_for_once_and_the_keys_kept_are_bounded() {
        let mut keys = DayKeys::default();
        let mut asked = 0;
        for id in 0..2 * DayKeys::MAX {
            for _ in 0..2 {
                let secret = || {
                    asked += 1;
                    Ok::<_, ()>(Zeroizing::new("secret".to_owned()))
                };
                keys.get(&id.to_string(), b"", "20150830", "us-east-1", secret).unwrap();
            }
            assert!(keys.keys.len() <= DayKeys::MAX);
        }
        assert_eq!(asked, 2 * DayKeys::MAX);
        assert!(keys.get("new", b"", "20150830", "us-east-1", || Err(())).is_err());
    }
}
