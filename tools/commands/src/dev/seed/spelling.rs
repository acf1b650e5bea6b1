//! Restores the spelling of a YAML template's unquoted scalars.
//!
//! To CloudFormation, a tag's value `1.10` is text. The parser gives a reader that takes any type the number 1.1, and the
//! text only to one that asks for a string. So a second pass asks for one wherever the first found a number or a boolean.

use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::fmt;

/// Replaces each number and boolean that `text` spells in another way than JSON with that text. `root` must have been
/// parsed from it with the same options.
pub fn restore(mut root: Value, text: &str, options: serde_saphyr::Options) -> Value {
    // The first pass has reported the errors. This one also objects to an empty document after the template.
    let _ = serde_saphyr::with_deserializer_from_str_with_options(text, options, |parser| {
        Parsed(&mut root).deserialize(parser)
    });
    root
}

/// What the first pass has made of the next node.
struct Parsed<'a>(&'a mut Value);

impl<'de> DeserializeSeed<'de> for Parsed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        if self.0.is_object() || self.0.is_array() {
            return parser.deserialize_any(self);
        }
        if self.0.is_null() || self.0.is_string() {
            return IgnoredAny::deserialize(parser).map(|_| ());
        }
        let (written, as_json) = (String::deserialize(parser)?, self.0.to_string());
        if written != as_json {
            *self.0 = Value::String(written);
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for Parsed<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list or a map")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        for element in self.0.as_array_mut().into_iter().flatten() {
            list.next_element_seed(Parsed(element))?;
        }
        list.next_element::<IgnoredAny>().map(|_| ())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            // IAM has numbers and booleans of its own.
            if let Some(member) = self.0.get_mut(&name).filter(|_| name != "PolicyDocument") {
                map.next_value_seed(Parsed(member))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}
