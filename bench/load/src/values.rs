//! The content of the benchmarks' items: random text, nested orders or flat events.
//!
//! Stores compress their pages, so repetitive values would make a table far smaller on disk than its nominal size.

use crate::random::Random;
use evenkeel_model::{AttributeValue, Attributes};
use serde::{Deserialize, Serialize};
use std::fmt;

const WORDS: [&str; 16] = [
    "cable", "lamp", "steel", "garden", "filter", "bottle", "cotton", "wireless", "kitchen", "travel",
    "black", "compact", "shelf", "winter", "charger", "paper",
];

/// What the values are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Shape {
    /// Incompressible values of any size.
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

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Shape::Random => "random",
            Shape::Orders => "orders",
            Shape::Events => "events",
        })
    }
}

impl Shape {
    /// Draws the order or event with this number; `None` for random values, which have no structure.
    pub fn attributes(self, number: u64, random: Random) -> Option<Attributes> {
        match self {
            Shape::Random => None,
            Shape::Orders => Some(Fields(random).order(number)),
            Shape::Events => Some(Fields(random).event(number)),
        }
    }
}

/// Overwrites `text` with random characters that JSON need not escape.
///
/// Each carries six bits. LZ4 and Snappy find nothing to remove, and an entropy coder saves at most a quarter.
pub fn fill_text(text: &mut [u8], mut random: Random) {
    const EACH_BYTE: u64 = 0x0101_0101_0101_0101;
    let mut draw = || {
        // Five bits choose within a range of 32 characters, and one bit chooses between `;` to `Z` and `^` to `}`.
        let bits = random.bits();
        let (within, range) = (bits & (31 * EACH_BYTE), (bits >> 5) & EACH_BYTE);
        (u64::from(b';') * EACH_BYTE + within + range * u64::from(b'^' - b';')).to_le_bytes()
    };
    let (words, rest) = text.as_chunks_mut::<8>();
    words.fill_with(&mut draw);
    rest.copy_from_slice(&draw()[..rest.len()]);
}

/// Draws the fields of one value.
struct Fields(Random);

impl Fields {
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

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{compact, item::HEADER_BYTES};

    #[test]
    fn orders_and_events_are_stored_in_at_most_a_quarter_more_than_their_size() {
        for (shape, seed) in (0..100).flat_map(|seed| [(Shape::Orders, seed), (Shape::Events, seed)]) {
            let item = shape.attributes(seed, Random(seed)).unwrap();
            let stored_bytes = compact::encode(&item).len() - HEADER_BYTES;
            assert!(4 * stored_bytes <= 5 * item.size_bytes(), "{shape}, seed={seed}: {stored_bytes} bytes");
        }
    }
}
