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
use crate::values::Shape;
use evenkeel_model::compact;
use evenkeel_model::item::{HEADER_BYTES, stored_item_bytes};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

pub const KEY_BYTES: usize = 16;
/// Smallest value: the bytes that distinguish it from all others.
pub const VALUE_BYTES_MIN: usize = 40;
/// The number of different keys.
pub const ITEMS_MAX: u64 = 255u64.pow(4);

impl Shape {
    /// The mean size of its items by DynamoDB's rules; `None` if they can have any size.
    pub fn item_bytes(self) -> Option<usize> {
        let data = Data { items: 1000, value_bytes: 0, shape: self };
        let sizes = (0..data.items).map(|number| stored_item_bytes(&data.value(number, 0)));
        (self != Shape::Random).then(|| (sizes.sum::<u64>() / data.items) as usize)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Data {
    pub items: u64,
    /// Size of each random value, or the mean size of an item by DynamoDB's rules.
    pub value_bytes: usize,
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
        let mut value = match self.shape.attributes(number, filler(number, version)) {
            Some(attributes) => compact::encode(&attributes),
            None => random_value(filler(number, version), self.value_bytes),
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

fn random_value(mut random: Random, bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    let (header, body) = value.split_at_mut(HEADER_BYTES);
    for eight in body.chunks_mut(8).chain(header[24..].chunks_mut(8)) {
        eight.copy_from_slice(&random.bits().to_le_bytes()[..eight.len()]);
    }
    header[4..8].copy_from_slice(&u32::try_from(bytes).expect("an item is smaller than 4 GiB").to_le_bytes());
    value
}
