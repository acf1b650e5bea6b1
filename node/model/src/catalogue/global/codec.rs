//! Stores the parts of a global table's row as attribute values.
//!
//! Field and variant names are the stored format. Regions upgrade independently, so unknown attributes are ignored and
//! a new field must be an `Option`.

use crate::catalogue::{Rates, TableClass, TableRow, Throughput, integer, integer_in, text};
use crate::value::{AttributeValue, Attributes};
use crate::{ItemView, Timestamp, encode_item};

/// A value with a stored form. `None` stands for an absent attribute.
pub(super) trait Field: Sized {
    fn store(&self) -> Option<AttributeValue>;

    /// Returns `None` if the attribute is malformed, or required and absent.
    fn load(stored: Option<&AttributeValue>) -> Option<Self>;
}

/// Declares a struct that is stored as a map.
macro_rules! record {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$doc:meta])* pub $field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name { $($(#[$doc])* pub $field: $type,)* }

        impl Field for $name {
            fn store(&self) -> Option<$crate::AttributeValue> {
                let fields = [$((stringify!($field), self.$field.store())),*];
                Some($crate::catalogue::map(fields.into_iter().filter_map(|(name, value)| Some((name, value?)))))
            }

            fn load(stored: Option<&$crate::AttributeValue>) -> Option<$name> {
                let $crate::AttributeValue::M(entries) = stored? else { return None };
                let get = |name: &str| entries.iter().find(|entry| entry.name == name).map(|entry| &entry.value);
                Some($name { $($field: Field::load(get(stringify!($field)))?),* })
            }
        }
    };
}

/// Declares an enum that is stored by the name of its variant.
macro_rules! choice {
    ($(#[$meta:meta])* pub enum $name:ident { $($(#[$doc:meta])* $variant:ident,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($(#[$doc])* $variant,)* }

        impl Field for $name {
            fn store(&self) -> Option<$crate::AttributeValue> {
                Some($crate::catalogue::text(match self { $($name::$variant => stringify!($variant)),* }))
            }

            fn load(stored: Option<&$crate::AttributeValue>) -> Option<$name> {
                match String::load(stored)?.as_str() {
                    $(stringify!($variant) => Some($name::$variant),)*
                    _ => None,
                }
            }
        }
    };
}
pub(super) use {choice, record};

macro_rules! fields {
    ($($type:ty: $value:pat => $store:expr, $stored:pat => $load:expr;)*) => {$(
        impl Field for $type {
            fn store(&self) -> Option<AttributeValue> {
                let $value = self;
                Some($store)
            }

            fn load(stored: Option<&AttributeValue>) -> Option<$type> {
                let Some($stored) = stored else { return None };
                $load
            }
        }
    )*};
}

fields! {
    u64: value => integer(*value), stored @ AttributeValue::N(_) => integer_in(stored);
    Timestamp: time => integer(time.0), stored @ AttributeValue::N(_) => integer_in(stored).map(Timestamp);
    bool: flag => AttributeValue::Bool(*flag), AttributeValue::Bool(flag) => Some(*flag);
    String: value => text(value), AttributeValue::S(value) => Some(value.clone());
    u128: id => AttributeValue::B(id.to_be_bytes().to_vec()),
        AttributeValue::B(bytes) => bytes.as_slice().try_into().ok().map(u128::from_be_bytes);
    TableClass: class => text(class.name()), AttributeValue::S(name) => TableClass::from_name(name);
    TableRow: row => AttributeValue::M(row.to_attributes().into_vec()),
        AttributeValue::M(entries) => TableRow::from_attributes(&Attributes::new(entries.clone())).ok();
    Rates: rates => (rates.read_units.unwrap_or(0), rates.write_units.unwrap_or(0)).store()?,
        stored @ AttributeValue::L(_) => <(u64, u64)>::load(Some(stored)).map(|(reads, writes)| {
            Rates { read_units: (reads > 0).then_some(reads), write_units: (writes > 0).then_some(writes) }
        });
    Throughput: units => (units.read_units, units.write_units).store()?, stored @ AttributeValue::L(_) =>
        Field::load(Some(stored)).map(|(read_units, write_units)| Throughput { read_units, write_units });
}

impl<T: Field> Field for Option<T> {
    fn store(&self) -> Option<AttributeValue> {
        self.as_ref()?.store()
    }

    fn load(stored: Option<&AttributeValue>) -> Option<Option<T>> {
        if stored.is_none() { Some(None) } else { T::load(stored).map(Some) }
    }
}

impl<T: Field> Field for Vec<T> {
    fn store(&self) -> Option<AttributeValue> {
        Some(AttributeValue::L(self.iter().filter_map(T::store).collect()))
    }

    fn load(stored: Option<&AttributeValue>) -> Option<Vec<T>> {
        let AttributeValue::L(values) = stored? else { return None };
        values.iter().map(|value| T::load(Some(value))).collect()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn store(&self) -> Option<AttributeValue> {
        Some(AttributeValue::L(vec![self.0.store()?, self.1.store()?]))
    }

    fn load(stored: Option<&AttributeValue>) -> Option<(A, B)> {
        let AttributeValue::L(values) = stored? else { return None };
        Some((A::load(values.first())?, B::load(values.get(1))?))
    }
}

/// Encodes a value as an item, for messages.
pub(super) fn encode(value: &impl Field) -> Vec<u8> {
    encode_item(&value.store().into_iter().map(|value| ("value", value)).collect::<Attributes>())
}

/// The value in such an item.
pub(super) fn decode<T: Field>(item: &[u8]) -> Option<T> {
    T::load(ItemView::check(item).ok()?.to_attributes().get("value"))
}
