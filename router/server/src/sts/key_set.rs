//! An issuer's signing keys, and their copy in the catalogue, from which a router without local state can start.
//!
//! The keys are public. The copy is encrypted with the key file so that write access to the catalogue is not enough to
//! add a key, or to extend a key's life.

use evenkeel_authentication::SealingKey;
use jsonwebtoken::DecodingKey;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How far another router's clock may be ahead.
const SKEW_MS: u64 = 60_000;
/// How often unchanged keys are stored again. Each write is audited, and sent to every node and router.
const RENEWAL_INTERVAL_MS: u64 = 3_600_000;

/// The relevant fields of a JSON Web Key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Key {
    pub kid: Option<String>,
    #[serde(flatten)]
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kty", rename_all = "UPPERCASE")]
enum Material {
    Rsa { n: String, e: String },
    Ec { x: String, y: String },
}

impl Key {
    /// Returns `None` for a malformed key, an encryption key or an unknown type.
    pub fn parse(json: &Value) -> Option<Key> {
        Key::deserialize(json).ok().filter(|key| json["use"] != "enc" && key.decode().is_some())
    }

    pub fn decode(&self) -> Option<DecodingKey> {
        match &self.material {
            Material::Rsa { n, e } => DecodingKey::from_rsa_components(n, e).ok(),
            Material::Ec { x, y } => DecodingKey::from_ec_components(x, y).ok(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeySet {
    /// When the fetch began; 0 if there was none.
    pub fetched_ms: u64,
    pub keys: Vec<Key>,
}

impl KeySet {
    /// The keys, unless they have expired.
    pub fn usable(&self, now_ms: u64, max_age_ms: u64) -> &[Key] {
        if now_ms.saturating_sub(self.fetched_ms) < max_age_ms { &self.keys } else { &[] }
    }

    /// Whether the stored copy should be overwritten with these keys.
    pub fn supersedes(&self, stored: &KeySet, max_age_ms: u64) -> bool {
        // Some issuers list their keys in random order.
        let includes = |one: &KeySet, other: &KeySet| other.keys.iter().all(|key| one.keys.contains(key));
        let is_same = includes(self, stored) && includes(stored, self);
        let lead_ms = if is_same { RENEWAL_INTERVAL_MS.min(max_age_ms / 8) } else { 0 };
        self.fetched_ms.saturating_sub(stored.fetched_ms) > lead_ms
    }

    /// The value of the security setting `name`.
    pub fn seal(&self, key: &SealingKey, name: &str) -> Vec<u8> {
        key.seal(name, &serde_json::to_vec(self).expect("strings are valid JSON"))
    }

    /// Rejects a copy from the future, which would neither expire nor be replaced.
    pub fn open(key: &SealingKey, name: &str, sealed: &[u8], now_ms: u64) -> Option<KeySet> {
        let set: KeySet = evenkeel_json::from_slice(&key.open(name, sealed).ok()?).ok()?;
        (set.fetched_ms <= now_ms + SKEW_MS).then_some(set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const DAY_MS: u64 = 86_400_000;

    fn set(fetched_ms: u64, ids: &[&str]) -> KeySet {
        let key = |id| Key::parse(&json!({ "kty": "RSA", "kid": id, "n": "AQAB", "e": "AQAB", "x5c": [] }));
        KeySet { fetched_ms, keys: ids.iter().filter_map(key).collect() }
    }

    #[test]
    fn stored_keys_keep_their_age_and_are_bound_to_their_issuer_and_key_file() {
        let directory = tempfile::tempdir().unwrap();
        let [key, other] = ["a", "b"].map(|name| SealingKey::create(&directory.path().join(name)).unwrap());
        let sealed = set(DAY_MS, &["a"]).seal(&key, "issuer/a");
        let opened = KeySet::open(&key, "issuer/a", &sealed, DAY_MS + 5).unwrap();
        assert_eq!([2 * DAY_MS - 1, 2 * DAY_MS].map(|now_ms| opened.usable(now_ms, DAY_MS).len()), [1, 0]);
        for (key, name, now_ms) in
            [(&other, "issuer/a", DAY_MS), (&key, "issuer/b", DAY_MS), (&key, "issuer/a", 0)]
        {
            assert_eq!(KeySet::open(key, name, &sealed, now_ms), None);
        }
    }

    #[test]
    fn changes_are_stored_at_once_and_unchanged_keys_hourly() {
        let stored = set(10, &["a", "b"]);
        for (own, is_stored) in [
            (set(11, &["a"]), true),
            (set(11, &[]), true),
            (set(9, &["c"]), false),
            (set(11, &["b", "a"]), false),
            (set(11 + RENEWAL_INTERVAL_MS, &["a", "b"]), true),
        ] {
            assert_eq!(own.supersedes(&stored, DAY_MS), is_stored, "{own:?}");
        }
        assert!(!KeySet::default().supersedes(&KeySet::default(), DAY_MS));
    }
}
