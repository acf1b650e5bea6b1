//! Values of a given size by DynamoDB's rules, in the shapes that cost the most to store.

use evenkeel_cluster_tests::data::typed_value;
use evenkeel_model::limits::{ATTRIBUTE_NAME_BYTES_MAX, NESTING_LEVELS_MAX};
use evenkeel_model::{AttributeValue, Attributes, Number};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Binary,
    /// Control characters: six bytes each in JSON.
    Escaped,
    /// Maps at the deepest nesting.
    Nested,
    LongNames,
    /// About 4 times its size in version 1.
    NumberSet,
    /// 9 times its size in version 1.
    EmptyStrings,
    /// 14 times its size in version 1.
    Zeros,
}

impl Shape {
    pub const FEW_ELEMENTS: [Shape; 4] = [Shape::Binary, Shape::Escaped, Shape::Nested, Shape::LongNames];
    pub const MANY_ELEMENTS: [Shape; 3] = [Shape::NumberSet, Shape::EmptyStrings, Shape::Zeros];

    /// A value of at most `bytes`, and not much less.
    pub fn value(self, bytes: usize) -> AttributeValue {
        let map = |entries: Attributes| AttributeValue::M(entries.into_vec());
        let value = match self {
            Shape::Binary => AttributeValue::B(vec![0; bytes]),
            Shape::Escaped => AttributeValue::S("\u{1}".repeat(bytes)),
            Shape::Nested => {
                let innermost = Shape::Binary.value(bytes - 5 * NESTING_LEVELS_MAX);
                (0..NESTING_LEVELS_MAX).fold(innermost, |inner, _| map([("m", inner)].into_iter().collect()))
            }
            Shape::LongNames => {
                let name_bytes = ATTRIBUTE_NAME_BYTES_MAX.min(bytes - 5);
                let names = ('a'..='z').take((bytes - 3) / (name_bytes + 2));
                map(names
                    .map(|letter| (letter.to_string().repeat(name_bytes), AttributeValue::Null))
                    .collect())
            }
            Shape::NumberSet => AttributeValue::Ns((0..bytes as u64 / 4).map(Number::from).collect()),
            Shape::EmptyStrings => AttributeValue::L(vec![AttributeValue::S(String::new()); bytes - 3]),
            Shape::Zeros => AttributeValue::L(vec![AttributeValue::N(Number::ZERO); (bytes - 3) / 2]),
        };
        assert!(value.size_bytes() <= bytes, "{self:?}");
        value
    }
}

/// A key value of zero bytes, which are escaped to twice their length. It differs from others only at its end.
pub fn key_value(bytes: usize, number: u16) -> AttributeValue {
    AttributeValue::B([&vec![0; bytes - 2][..], &number.to_be_bytes()].concat())
}

/// DynamoDB's JSON of a value. Lists repeat one element, and would take hundreds of megabytes as a JSON tree.
pub fn value_json(value: &AttributeValue) -> String {
    match value {
        AttributeValue::L(elements) => {
            let element = value_json(&elements[0]);
            format!(r#"{{"L":[{}{element}]}}"#, format!("{element},").repeat(elements.len() - 1))
        }
        other => typed_value(other).to_string(),
    }
}

pub fn item_json(item: &Attributes) -> String {
    let members: Vec<String> =
        item.iter().map(|one| format!(r#""{}":{}"#, one.name, value_json(&one.value))).collect();
    format!("{{{}}}", members.join(","))
}
