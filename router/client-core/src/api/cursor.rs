//! Page cursors. A cursor only narrows the key range of a read, so it needs no signature.

use crate::api::range::RangeRequest;
use crate::api::table_lookup::name_of;
use crate::api::token::text_form;
use evenkeel_caller::Error;
use evenkeel_model::KeyValue;
use evenkeel_model::key::collection_prefix;
use evenkeel_model::limits::ENCODED_KEY_BYTES_MAX;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A cursor: where a page of a query or scan ended. `Display`, `FromStr` and serde convert it to and from URL-safe text.
///
/// The text is safe to accept from untrusted callers. If it is damaged, or from another table, index or partition key,
/// the result is [`Error::Invalid`]. A forged cursor can only skip items of the read that it is given to.
///
/// It is not encrypted, and contains the key of the last item examined, even if a filter omitted that item.
#[derive(Clone, Debug, Eq)]
pub struct PageKey {
    /// The encoded key of the last item examined.
    pub(super) key: Vec<u8>,
    scope: Scope,
    /// Only parsed cursors are held to their scope, because released programs may move one between reads.
    is_parsed: bool,
}

/// A hash of the table, index and partition key of a read. It uses names, so that it is the same in all regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Scope(u64);

impl Scope {
    /// The scope of a scan.
    pub(super) fn new(table: &str, index: Option<&str>) -> Scope {
        Scope(0).mix(name_of(table).as_bytes()).mix(index.unwrap_or_default().as_bytes())
    }

    /// Adds the value of a query's partition key attribute.
    pub(super) fn with(self, partition: &KeyValue) -> Scope {
        self.mix(&collection_prefix(partition))
    }

    fn mix(self, bytes: &[u8]) -> Scope {
        Scope(xxh3_64_with_seed(bytes, self.0))
    }
}

impl PageKey {
    pub(super) fn new(scope: Scope, key: &[u8]) -> PageKey {
        PageKey { key: key.to_vec(), scope, is_parsed: false }
    }

    /// Advances the start of a read past this cursor. Never widens the range.
    pub(super) fn narrow(&self, scope: Scope, range: &mut RangeRequest) -> Result<(), Error> {
        if self.is_parsed && self.scope != scope {
            return Err(Error::invalid("the page cursor belongs to another table, index or partition key"));
        }
        if range.reverse {
            if range.upper.as_ref().is_none_or(|upper| self.key < *upper) {
                range.upper = Some(self.key.clone());
            }
        } else if range.lower <= self.key {
            range.lower = [&self.key[..], &[0]].concat();
        }
        Ok(())
    }

    /// The scope in 8 big-endian bytes, then the key.
    fn to_payload(&self) -> Vec<u8> {
        [&self.scope.0.to_be_bytes()[..], &self.key].concat()
    }

    fn from_payload(payload: &[u8]) -> Option<PageKey> {
        let (scope, key) =
            payload.split_first_chunk().filter(|(_, key)| key.len() < ENCODED_KEY_BYTES_MAX)?;
        Some(PageKey { key: key.to_vec(), scope: Scope(u64::from_be_bytes(*scope)), is_parsed: true })
    }
}

text_form!(PageKey, 1, "page cursor");

impl PartialEq for PageKey {
    fn eq(&self, other: &PageKey) -> bool {
        self.key == other.key
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_caller::Consistency;

    #[test]
    fn a_page_resumes_after_its_key_within_its_range() {
        let cases =
            [(false, "f", "f\0", "m"), (false, "a", "d", "m"), (true, "f", "d", "f"), (true, "z", "d", "m")];
        for (reverse, after, lower, upper) in cases {
            let mut range = RangeRequest {
                lower: b"d".to_vec(),
                upper: Some(b"m".to_vec()),
                consistency: Consistency::Strong,
                reverse,
                items_max: 1,
                bytes_max: 1,
                filter: None,
            };
            let cursor: PageKey = PageKey::new(Scope(7), after.as_bytes()).to_string().parse().unwrap();
            cursor.narrow(Scope(7), &mut range).unwrap();
            assert_eq!((range.lower, range.upper), (lower.into(), Some(upper.into())));
        }
    }

    #[test]
    fn the_text_form_is_frozen_and_damage_is_detected() {
        let scope = Scope::new("berths", Some("byShip")).with(&KeyValue::S("Meteor".to_owned()));
        let text = PageKey::new(scope, b"key").to_string();
        assert_eq!(text, "AYzOnrs3Jp5na2V53HTzUw");
        for at in 0..text.len() {
            let other = if text[at..].starts_with('A') { "B" } else { "A" };
            assert!([&text[..at], other, &text[at + 1..]].concat().parse::<PageKey>().is_err());
            assert!(text[..at].parse::<PageKey>().is_err());
        }
        assert!(PageKey::new(scope, &[1; ENCODED_KEY_BYTES_MAX]).to_string().parse::<PageKey>().is_err());
    }
}
