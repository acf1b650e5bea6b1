//! A zero-copy serde deserializer for stored items: strings and binaries borrow from the received bytes.

use super::fault::ItemFault;
use super::{NUMBER, StoredItem, floats};
use evenkeel_model::compact::{self, Decoded, Format, Item, List, Map};
use evenkeel_model::item::HEADER_BYTES;
use evenkeel_model::{Attributes, Number};
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

#[warn(missing_docs)]
impl StoredItem {
    /// Deserializes the item. Strings and bytes can be borrowed (`&str`, `&[u8]`).
    ///
    /// Unknown attributes are ignored, and a missing one reads as `None`. Numbers can also be read as strings.
    ///
    /// # Errors
    /// [`ItemFault`] names the attribute that is missing, or does not fit.
    pub fn to<'a, T: Deserialize<'a>>(&'a self) -> Result<T, ItemFault> {
        let _scope = floats::Scope::enter();
        let bytes = self.in_format(Format::Compact);
        Item::read(bytes).map_err(ItemFault::new)?;
        // The values of an `Item` could not outlive this call.
        let (root, _) =
            compact::Value::split(&bytes[HEADER_BYTES..]).ok_or_else(|| ItemFault::new("not an item"))?;
        T::deserialize(Value::read(root)?)
    }

    /// The attributes as owned values.
    ///
    /// # Errors
    /// If the bytes are not a stored item, which is a fault of the cluster.
    pub fn attributes(&self) -> Result<Attributes, ItemFault> {
        Ok(Item::read(self.received()).map_err(ItemFault::new)?.to_attributes())
    }
}

/// A value in a stored item.
enum Value<'de> {
    Text(&'de str),
    Number(Number),
    Bytes(&'de [u8]),
    Bool(bool),
    Null,
    Map(Map<'de>),
    /// A list or a set.
    List(List<'de>),
}

type Read<'de> = Result<Value<'de>, ItemFault>;

/// A name and its value.
type Entry<'de> = (&'de str, compact::Value<'de>);

impl<'de> Value<'de> {
    fn read(value: compact::Value<'de>) -> Read<'de> {
        Ok(match value.decode() {
            Decoded::S(bytes) => Value::Text(text(bytes)?),
            Decoded::N(number) => Value::Number(number),
            Decoded::B(bytes) => Value::Bytes(bytes),
            Decoded::Bool(value) => Value::Bool(value),
            Decoded::Null => Value::Null,
            Decoded::M(entries) => Value::Map(entries),
            Decoded::L(list) | Decoded::Ss(list) | Decoded::Ns(list) | Decoded::Bs(list) => Value::List(list),
        })
    }
}

fn text(bytes: &[u8]) -> Result<&str, ItemFault> {
    str::from_utf8(bytes).map_err(ItemFault::new)
}

fn visit_number<'de, V: Visitor<'de>>(number: Number, visitor: V) -> Result<V::Value, ItemFault> {
    if let Ok(value) = u64::try_from(&number) {
        return visitor.visit_u64(value);
    }
    let text = number.to_string();
    match text.parse::<i64>() {
        Ok(value) => visitor.visit_i64(value),
        Err(_) => {
            let float = text.parse::<f64>().map_err(ItemFault::new)?;
            floats::record(float, number);
            visitor.visit_f64(float)
        }
    }
}

/// Visits the elements of a list or set. The visitor must consume all of them.
fn visit_elements<'de, V: Visitor<'de>>(list: List<'de>, visitor: V) -> Result<V::Value, ItemFault> {
    let length = list.len();
    let mut elements = Elements { elements: list.iter(), length, index: 0 };
    let value = visitor.visit_seq(&mut elements)?;
    match elements.elements.next() {
        None => Ok(value),
        Some(_) => Err(ItemFault::new(format!("{length} elements, where {} are expected", elements.index))),
    }
}

/// Methods that parse the number's text: the widest integers, and floats, which need no record of their digits.
macro_rules! parsed {
    ($($method:ident $visit:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
            if let Value::Number(number) = &self
                && let Ok(value) = number.to_string().parse()
            {
                return visitor.$visit(value);
            }
            self.deserialize_any(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for Value<'de> {
    type Error = ItemFault;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
        match self {
            Value::Text(text) => visitor.visit_borrowed_str(text),
            Value::Number(number) => visit_number(number, visitor),
            Value::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Value::Bool(value) => visitor.visit_bool(value),
            Value::Null => visitor.visit_unit(),
            Value::Map(entries) => {
                visitor.visit_map(Entries { rest: entries.iter(), left: entries.len(), entry: None })
            }
            Value::List(elements) => visit_elements(elements, visitor),
        }
    }

    parsed! {
        deserialize_i128 visit_i128 deserialize_u128 visit_u128 deserialize_f32 visit_f32 deserialize_f64 visit_f64
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
        match self {
            Value::Number(number) => visitor.visit_string(number.to_string()),
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
        match self {
            Value::Null => visitor.visit_none(),
            other => visitor.visit_some(other),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ItemFault> {
        match name {
            NUMBER => self.deserialize_str(visitor),
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ItemFault> {
        match self {
            Value::Text(variant) => visitor.visit_enum(BorrowedStrDeserializer::new(variant)),
            Value::Map(map) if let (1, Some((name, value))) = (map.len(), map.iter().next()) => {
                visitor.visit_enum(Variant((text(name)?, value)))
            }
            _ => Err(ItemFault::new(
                "an enum variant must be a string, or a map with its name as the only key",
            )),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 char bytes byte_buf unit unit_struct seq tuple tuple_struct map struct
        identifier
    }
}

struct Elements<'de> {
    elements: compact::Elements<'de>,
    length: usize,
    /// Elements consumed so far.
    index: usize,
}

impl<'de> SeqAccess<'de> for Elements<'de> {
    type Error = ItemFault;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, ItemFault> {
        let Some(element) = self.elements.next() else { return Ok(None) };
        let index = self.index;
        self.index += 1;
        Value::read(element)
            .and_then(|value| seed.deserialize(value))
            .map(Some)
            .map_err(|fault| fault.at(index))
    }

    fn size_hint(&self) -> Option<usize> {
        self.length.checked_sub(self.index)
    }
}

struct Entries<'de> {
    rest: compact::Entries<'de>,
    left: usize,
    /// The entry whose key was just read.
    entry: Option<Entry<'de>>,
}

impl<'de> MapAccess<'de> for Entries<'de> {
    type Error = ItemFault;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, ItemFault> {
        let Some((name, value)) = self.rest.next() else { return Ok(None) };
        let name = text(name)?;
        self.entry = Some((name, value));
        self.left = self.left.saturating_sub(1);
        seed.deserialize(Name(name)).map(Some).map_err(|fault| fault.under(name))
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, ItemFault> {
        read_value(self.entry.take().expect("serde takes a name before each value"), |value| {
            seed.deserialize(value)
        })
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

fn read_value<'de, T>(
    (name, value): Entry<'de>,
    read: impl FnOnce(Value<'de>) -> Result<T, ItemFault>,
) -> Result<T, ItemFault> {
    Value::read(value).and_then(read).map_err(|fault| fault.under(name))
}

/// A map key, which may represent a number.
struct Name<'de>(&'de str);

macro_rules! numbers {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
            match Number::parse(self.0) {
                Ok(number) => Value::Number(number).$method(visitor),
                Err(_) => self.deserialize_any(visitor),
            }
        })*
    };
}

impl<'de> Deserializer<'de> for Name<'de> {
    type Error = ItemFault;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
        visitor.visit_borrowed_str(self.0)
    }

    numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ItemFault> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, ItemFault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ItemFault> {
        Value::Text(self.0).deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        bool char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

/// An enum variant with data, stored as an entry named after it.
struct Variant<'de>(Entry<'de>);

impl<'de> EnumAccess<'de> for Variant<'de> {
    type Error = ItemFault;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), ItemFault> {
        Ok((seed.deserialize(Name(self.0.0))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'de> {
    type Error = ItemFault;

    fn unit_variant(self) -> Result<(), ItemFault> {
        read_value(self.0, <()>::deserialize)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, ItemFault> {
        read_value(self.0, |value| seed.deserialize(value))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, ItemFault> {
        read_value(self.0, |value| value.deserialize_any(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ItemFault> {
        read_value(self.0, |value| value.deserialize_any(visitor))
    }
}
