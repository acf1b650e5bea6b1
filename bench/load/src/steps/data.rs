//! The keys and values of the engine benchmark.
//!
//! Every value begins like a stored item:
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 4 | 4 | its size |
//! | 8 | 8 | version, XOR the mask |
//! | 16 | 8 | number, XOR the mixed mask |
//! | 24 | 8 | mask; 0 in an order or event |

use crate::random::{Random, mix};
use evenkeel_model::item::{HEADER_BYTES, stored_item_bytes};
use evenkeel_model::{AttributeValue, Attributes, encode_item};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// Bytes of a key.
pub const KEY_BYTES: usize = 16;
/// Smallest value: the bytes that distinguish it from all others.
pub const VALUE_BYTES_MIN: usize = 40;
/// The number of different keys.
pub const ITEMS_MAX: u64 = 255u64.pow(4);

const WORDS: [&str; 16] = [
    "cable", "lamp", "steel", "garden", "filter", "bottle", "cotton", "wireless", "kitchen", "travel",
    "black", "compact", "shelf", "winter", "charger", "paper",
];

/// What the values are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Shape {
    /// Incompressible bytes.
    #[default]
    Random,
    /// Nested items of about 650 bytes.
    Orders,
    /// Flat items of about 165 bytes.
    Events,
}

impl std::str::FromStr for Shape {
    type Err = serde_json::Error;

    fn from_str(name: &str) -> Result<Shape, Self::Err> {
        serde_json::from_value(name.into())
    }
}

impl Shape {
    /// The mean size of its items by DynamoDB's rules; `None` if they can have any size.
    pub fn item_bytes(self) -> Option<usize> {
        let data = Data { items: 1000, value_bytes: 0, shape: self };
        let sizes = (0..data.items).map(|number| stored_item_bytes(&data.value(number, 0)));
        (self != Shape::Random).then(|| (sizes.sum::<u64>() / data.items) as usize)
    }
}

/// The dataset.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Data {
    /// Number of items.
    pub items: u64,
    /// Size of each random value, or the mean size of an item by DynamoDB's rules.
    pub value_bytes: usize,
    /// What the values are.
    #[serde(default)]
    pub shape: Shape,
}

impl Data {
    /// The size of an item as a user counts it. That of an order or event already includes its key.
    pub fn user_bytes(self) -> usize {
        self.value_bytes + if self.shape == Shape::Random { KEY_BYTES } else { 0 }
    }

    /// The numbers of the items whose keys begin with one of these bytes, in key order. Every engine loads fastest that way.
    pub fn in_key_order(self, first_bytes: RangeInclusive<u8>) -> impl Iterator<Item = u64> {
        /// Bounds the memory for sorting.
        const BYTES_PER_PASS: u8 = 4;
        let last = *first_bytes.end();
        first_bytes.step_by(BYTES_PER_PASS.into()).flat_map(move |first| {
            let pass = first..=last.min(first.saturating_add(BYTES_PER_PASS - 1));
            let mut numbers: Vec<u64> =
                (0..self.items).filter(|&number| pass.contains(&key_hash(number).to_be_bytes()[0])).collect();
            numbers.sort_unstable_by_key(|&number| key_hash(number));
            numbers
        })
    }

    /// The value of an item in a version.
    pub fn value(self, number: u64, version: u64) -> Vec<u8> {
        let mut fields = Fields(filler(number, version));
        let mut value = match self.shape {
            Shape::Random => fields.random(self.value_bytes),
            Shape::Orders => encode_item(&fields.order(number)),
            Shape::Events => encode_item(&fields.event(number)),
        };
        let mask = read_u64(&value, 24).expect("a value has a header");
        value[8..16].copy_from_slice(&(version ^ mask).to_le_bytes());
        value[16..24].copy_from_slice(&(number ^ mix(mask)).to_le_bytes());
        value
    }
}

/// The key of an item, in the form of a table's binary partition key.
pub fn key(number: u64) -> [u8; KEY_BYTES] {
    // Zero bytes would be escaped.
    let digit = |place| (number / 255u64.pow(place) % 255 + 1) as u8;
    let mut key = [0; KEY_BYTES];
    key[..8].copy_from_slice(&key_hash(number).to_be_bytes());
    key[8..].copy_from_slice(&[b'B', digit(3), digit(2), digit(1), digit(0), 0, 1, 0]);
    key
}

fn key_hash(number: u64) -> u64 {
    mix(number.wrapping_add(1))
}

/// The number and version that a value claims.
pub(super) fn identity(value: &[u8]) -> Option<(u64, u64)> {
    let mask = read_u64(value, 24)?;
    Some((read_u64(value, 16)? ^ mix(mask), read_u64(value, 8)? ^ mask))
}

/// Whether a value belongs to an item, in any version; checks only its beginning.
pub fn is_value_of(value: &[u8], number: u64) -> bool {
    identity(value).is_some_and(|(found, version)| {
        let is_item = read_u64(value, 24) == Some(0);
        found == number && (is_item || read_u64(value, HEADER_BYTES) == Some(filler(number, version).bits()))
    })
}

fn filler(number: u64, version: u64) -> Random {
    Random(mix(number) ^ version)
}

fn read_u64(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Draws the fields of one value.
struct Fields(Random);

impl Fields {
    fn random(&mut self, bytes: usize) -> Vec<u8> {
        let mut value = vec![0; bytes];
        let (header, body) = value.split_at_mut(HEADER_BYTES);
        for eight in body.chunks_mut(8).chain(header[24..].chunks_mut(8)) {
            eight.copy_from_slice(&self.0.bits().to_le_bytes()[..eight.len()]);
        }
        header[4..8]
            .copy_from_slice(&u32::try_from(bytes).expect("an item is smaller than 4 GiB").to_le_bytes());
        value
    }

    fn order(&mut self, number: u64) -> Attributes {
        let lines = (0..4 + self.0.uniform(3)).map(|_| {
            map([
                ("sku", AttributeValue::S(format!("SKU-{:06}", self.0.uniform(200_000)))),
                ("description", self.words(3)),
                ("quantity", self.number(5)),
                ("unit_price", self.number(20_000)),
            ])
        });
        let lines = AttributeValue::L(lines.collect());
        let address = map([
            ("street", self.words(2)),
            ("city", self.words(1)),
            ("postal_code", AttributeValue::S(format!("{:05}", self.0.uniform(100_000)))),
            ("country", self.one_of(&["US", "DE", "GB", "JP"])),
        ]);
        Attributes::from_iter([
            ("order_id", AttributeValue::S(format!("ORDER#{number:010}"))),
            ("customer_id", self.id()),
            ("status", self.one_of(&["PENDING", "PAID", "SHIPPED", "DELIVERED"])),
            ("created_at", self.time()),
            ("updated_at", self.time()),
            ("currency", self.one_of(&["USD", "EUR"])),
            ("total", self.number(100_000)),
            ("is_gift", AttributeValue::Bool(self.0.uniform(10) == 0)),
            (
                "payment",
                map([("method", self.one_of(&["card", "invoice", "wallet"])), ("reference", self.id())]),
            ),
            ("shipping_address", address),
            ("lines", lines),
        ])
    }

    fn event(&mut self, number: u64) -> Attributes {
        Attributes::from_iter([
            ("event_id", AttributeValue::S(format!("EVT#{number:010}"))),
            ("session_id", self.id()),
            ("timestamp", self.time()),
            ("type", self.one_of(&["page_view", "click", "search", "purchase"])),
            ("platform", self.one_of(&["android", "ios", "web"])),
            ("page", self.words(2)),
            ("user", self.number(10_000_000)),
            ("duration_ms", self.number(5000)),
            ("status", self.number(5)),
            ("expires_at", AttributeValue::N((1_800_000_000 + self.0.uniform(2_600_000)).into())),
        ])
    }

    fn number(&mut self, most: u64) -> AttributeValue {
        AttributeValue::N((1 + self.0.uniform(most)).into())
    }

    fn id(&mut self) -> AttributeValue {
        AttributeValue::S(format!("{:016x}", self.0.bits()))
    }

    fn time(&mut self) -> AttributeValue {
        let [month, day, hour, minute, second] = [12, 28, 24, 60, 60].map(|bound| self.0.uniform(bound));
        AttributeValue::S(format!("2026-{:02}-{:02}T{hour:02}:{minute:02}:{second:02}Z", month + 1, day + 1))
    }

    fn one_of(&mut self, texts: &[&str]) -> AttributeValue {
        AttributeValue::S(texts[self.0.uniform(texts.len() as u64) as usize].to_owned())
    }

    fn words(&mut self, count: usize) -> AttributeValue {
        let words: Vec<_> = (0..count).map(|_| WORDS[self.0.uniform(WORDS.len() as u64) as usize]).collect();
        AttributeValue::S(words.join(" "))
    }
}

fn map<const N: usize>(fields: [(&str, AttributeValue); N]) -> AttributeValue {
    AttributeValue::M(Attributes::from_iter(fields).into_vec())
}
