//! A zero-copy serde deserializer for stored items: strings and binaries borrow from the received bytes.

use super::fault::ItemFault;
use super::{NUMBER, StoredItem, floats};
use evenkeel_model::{ArchivedAttribute, ArchivedAttributeValue, Attributes, Number};
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use std::slice::Iter;

impl StoredItem {
    /// Deserializes the item. Strings and bytes can be borrowed (`&str`, `&[u8]`).
    ///
    /// Unknown attributes are ignored, and a missing one reads as `None`. Numbers can also be read as strings.
    ///
    /// # Errors
    /// [`ItemFault`] names the attribute that is missing, or does not fit.
    pub fn to<'a, T: Deserialize<'a>>(&'a self) -> Result<T, ItemFault> {
        let _scope = floats::Scope::enter();
        T::deserialize(Value::Map(self.view().map_err(ItemFault::new)?.attributes()))
    }

    /// The attributes as owned values.
    ///
    /// # Errors
    /// If the bytes are not a stored item, which is a fault of the cluster.
    pub fn attributes(&self) -> Result<Attributes, ItemFault> {
        Ok(self.view().map_err(ItemFault::new)?.to_attributes())
    }
}

/// A value in a stored item.
enum Value<'de> {
    Text(&'de str),
    Number(Number),
    Bytes(&'de [u8]),
    Bool(bool),
    Null,
    Map(&'de [ArchivedAttribute]),
    List(&'de [ArchivedAttributeValue]),
    Set(Vec<Value<'de>>),
}

type Read<'de> = Result<Value<'de>, ItemFault>;

impl<'de> Value<'de> {
    fn read(value: &'de ArchivedAttributeValue) -> Read<'de> {
        let number = |number: Option<Number>| {
            number.map(Value::Number).ok_or_else(|| ItemFault::new("the stored number is malformed"))
        };
        Ok(match value {
            ArchivedAttributeValue::S(text) => Value::Text(text.as_str()),
            ArchivedAttributeValue::N(found) => number(Number::from_archived(found))?,
            ArchivedAttributeValue::B(bytes) => Value::Bytes(bytes.as_slice()),
            ArchivedAttributeValue::Bool(value) => Value::Bool(*value),
            ArchivedAttributeValue::Null => Value::Null,
            ArchivedAttributeValue::M(entries) => Value::Map(entries.as_slice()),
            ArchivedAttributeValue::L(elements) => Value::List(elements.as_slice()),
            ArchivedAttributeValue::Ss(set) => {
                Value::Set(set.iter().map(|text| Value::Text(text.as_str())).collect())
            }
            ArchivedAttributeValue::Ns(set) => Value::Set(
                set.iter().map(|found| number(Number::from_archived(found))).collect::<Result<_, _>>()?,
            ),
            ArchivedAttributeValue::Bs(set) => {
                Value::Set(set.iter().map(|bytes| Value::Bytes(bytes.as_slice())).collect())
            }
        })
    }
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
fn visit_elements<'de, V, E>(elements: E, visitor: V) -> Result<V::Value, ItemFault>
where
    V: Visitor<'de>,
    E: ExactSizeIterator<Item = Read<'de>>,
{
    let length = elements.len();
    let mut elements = Elements { elements, index: 0 };
    let value = visitor.visit_seq(&mut elements)?;
    match elements.elements.len() {
        0 => Ok(value),
        _ => Err(ItemFault::new(format!("{length} elements, where {} are expected", elements.index))),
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
            Value::Map(entries) => visitor.visit_map(Entries { rest: entries.iter(), entry: None }),
            Value::List(elements) => visit_elements(elements.iter().map(Value::read), visitor),
            Value::Set(members) => visit_elements(members.into_iter().map(Ok), visitor),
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
            Value::Map([entry]) => visitor.visit_enum(Variant(entry)),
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

struct Elements<E> {
    elements: E,
    /// Elements consumed so far.
    index: usize,
}

impl<'de, E: ExactSizeIterator<Item = Read<'de>>> SeqAccess<'de> for Elements<E> {
    type Error = ItemFault;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, ItemFault> {
        let Some(element) = self.elements.next() else { return Ok(None) };
        let index = self.index;
        self.index += 1;
        element.and_then(|value| seed.deserialize(value)).map(Some).map_err(|fault| fault.at(index))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.elements.len())
    }
}

struct Entries<'de> {
    rest: Iter<'de, ArchivedAttribute>,
    /// The entry whose key was just read.
    entry: Option<&'de ArchivedAttribute>,
}

impl<'de> MapAccess<'de> for Entries<'de> {
    type Error = ItemFault;

    fn next_key_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, ItemFault> {
        self.entry = self.rest.next();
        let Some(entry) = self.entry else { return Ok(None) };
        let name = entry.name.as_str();
        seed.deserialize(Name(name)).map(Some).map_err(|fault| fault.under(name))
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, ItemFault> {
        read_value(self.entry.take().expect("serde takes a name before each value"), |value| {
            seed.deserialize(value)
        })
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.rest.len())
    }
}

/// Reads the value of an entry.
fn read_value<'de, T>(
    entry: &'de ArchivedAttribute,
    read: impl FnOnce(Value<'de>) -> Result<T, ItemFault>,
) -> Result<T, ItemFault> {
    Value::read(&entry.value).and_then(read).map_err(|fault| fault.under(entry.name.as_str()))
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
struct Variant<'de>(&'de ArchivedAttribute);

impl<'de> EnumAccess<'de> for Variant<'de> {
    type Error = ItemFault;
    type Variant = Self;

    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self), ItemFault> {
        Ok((seed.deserialize(Name(self.0.name.as_str()))?, self))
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
