//! Reads values in place.
//!
//! The bytes were validated where they entered the cluster, so nothing here returns an error. Malformed bytes end an
//! iteration early, and never cause a panic.

use super::{SCANNED_BYTES_MAX, STRIDE};
use crate::number::Number;
use crate::value::{Attribute, AttributeValue, CONTAINER_BYTES, ELEMENT_BYTES};
use std::cmp::Ordering;
use std::ops::Range;

pub(super) const TAG_TRUE: u8 = Kind::Bool as u8 + 1;
pub(super) const TAG_POSITIVE_EXPONENT: u8 = Kind::Number as u8 + 2;
pub(super) const TAG_NEGATIVE_EXPONENT: u8 = Kind::Number as u8 + 4;

/// DynamoDB's ten types. Each discriminant is the type's first tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    String = 0,
    Binary = 1,
    Null = 2,
    Bool = 3,
    Map = 5,
    List = 6,
    StringSet = 7,
    NumberSet = 8,
    BinarySet = 9,
    Number = 10,
}

impl Kind {
    /// The type's name in DynamoDB's JSON.
    pub fn name(self) -> &'static str {
        match self {
            Kind::String => "S",
            Kind::Binary => "B",
            Kind::Null => "NULL",
            Kind::Bool => "BOOL",
            Kind::Map => "M",
            Kind::List => "L",
            Kind::StringSet => "SS",
            Kind::NumberSet => "NS",
            Kind::BinarySet => "BS",
            Kind::Number => "N",
        }
    }

    /// The type of the members, if this is a set.
    #[inline]
    pub fn member(self) -> Option<Kind> {
        match self {
            Kind::StringSet => Some(Kind::String),
            Kind::NumberSet => Some(Kind::Number),
            Kind::BinarySet => Some(Kind::Binary),
            _ => None,
        }
    }

    /// The entries that an empty payload stands for. DynamoDB counts a set of one empty string as no bytes, so writing
    /// that member would make some items four times their size.
    #[inline]
    pub(super) fn implied_entries(self) -> &'static [u8] {
        match self {
            Kind::StringSet => &[(Kind::String as u8) << 4],
            Kind::NumberSet => &[(Kind::Number as u8) << 4],
            Kind::BinarySet => &[(Kind::Binary as u8) << 4],
            _ => &[],
        }
    }
}

/// An encoded value. Equality is that of DynamoDB, because the encoding is canonical.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Value<'a> {
    tag: u8,
    head_bytes: u8,
    encoded: &'a [u8],
}

/// The content of a [`Value`].
#[derive(Clone, Copy, Debug)]
pub enum Decoded<'a> {
    /// A string's UTF-8 bytes. Making a `str` of them would validate them again.
    S(&'a [u8]),
    N(Number),
    B(&'a [u8]),
    Bool(bool),
    Null,
    M(Map<'a>),
    L(List<'a>),
    /// String set; see [`Value::payload`].
    Ss(List<'a>),
    /// Number set; see [`Value::number`].
    Ns(List<'a>),
    /// Binary set; see [`Value::payload`].
    Bs(List<'a>),
}

impl<'a> Value<'a> {
    /// The value at the front of the bytes, and the rest.
    #[inline(always)]
    pub fn split(bytes: &'a [u8]) -> Option<(Value<'a>, &'a [u8])> {
        let (&head, rest) = bytes.split_first()?;
        let (head_bytes, payload_bytes) = match head & 0xF {
            inline @ ..=12 => (1, usize::from(inline)),
            13 => (2, usize::from(*rest.first()?)),
            14 => (3, usize::from(u16::from_le_bytes(*rest.first_chunk()?))),
            _ => (5, u32::from_le_bytes(*rest.first_chunk()?) as usize),
        };
        let (encoded, rest) = bytes.split_at_checked(payload_bytes.checked_add(usize::from(head_bytes))?)?;
        Some((Value { tag: head >> 4, head_bytes, encoded }, rest))
    }

    /// The head and the payload.
    #[inline]
    pub fn encoded(self) -> &'a [u8] {
        self.encoded
    }

    /// What follows the head. For a string or binary, that is its content.
    #[inline]
    pub fn payload(self) -> &'a [u8] {
        &self.encoded[usize::from(self.head_bytes)..]
    }

    #[inline]
    pub fn kind(self) -> Kind {
        match self.tag {
            0 => Kind::String,
            1 => Kind::Binary,
            2 => Kind::Null,
            3 | 4 => Kind::Bool,
            5 => Kind::Map,
            6 => Kind::List,
            7 => Kind::StringSet,
            8 => Kind::NumberSet,
            9 => Kind::BinarySet,
            _ => Kind::Number,
        }
    }

    /// The content, in constant time.
    #[inline]
    pub fn decode(self) -> Decoded<'a> {
        match self.kind() {
            Kind::String => Decoded::S(self.payload()),
            Kind::Binary => Decoded::B(self.payload()),
            Kind::Null => Decoded::Null,
            Kind::Bool => Decoded::Bool(self.tag == TAG_TRUE),
            Kind::Map => Decoded::M(Map::new(self.payload())),
            Kind::List => Decoded::L(self.entries()),
            Kind::StringSet => Decoded::Ss(self.entries()),
            Kind::NumberSet => Decoded::Ns(self.entries()),
            Kind::BinarySet => Decoded::Bs(self.entries()),
            Kind::Number => Decoded::N(self.number().unwrap_or(Number::ZERO)),
        }
    }

    /// The number, if this is one in its canonical form.
    #[inline]
    pub fn number(self) -> Option<Number> {
        let (exponent, coefficient) = match (self.tag & !1, self.payload()) {
            (tag, coefficient) if tag == Kind::Number as u8 => (0, coefficient),
            (TAG_POSITIVE_EXPONENT, [exponent @ 1..=u8::MAX, rest @ ..]) => (i16::from(*exponent), rest),
            (TAG_NEGATIVE_EXPONENT, [exponent @ 1..=u8::MAX, rest @ ..]) => (-i16::from(*exponent), rest),
            _ => return None,
        };
        if coefficient.len() > size_of::<u128>() || coefficient.last() == Some(&0) {
            return None;
        }
        let coefficient = coefficient.iter().rfold(0, |high, &byte| high << 8 | u128::from(byte));
        Number::from_parts(self.tag & 1 == 1, coefficient, exponent)
    }

    /// The size of that number by DynamoDB's rules.
    #[inline(always)]
    pub(super) fn number_bytes(self) -> Option<usize> {
        const ZERO: u8 = (Kind::Number as u8) << 4;
        const ONE_BYTE: u8 = ZERO + 1;
        // The items with the most numbers consist of small integers, which need no 128-bit arithmetic.
        match *self.encoded {
            [ZERO] => Some(1),
            [ONE_BYTE, integer] => (!integer.is_multiple_of(10)).then_some(2 + usize::from(integer >= 100)),
            _ => Some(self.number()?.size_bytes()),
        }
    }

    /// The members, if this is a set.
    #[inline]
    pub fn members(self) -> Option<List<'a>> {
        self.kind().member().map(|_| self.entries())
    }

    /// The values in a container, which for a map are its names and values in turn.
    #[inline]
    pub(super) fn entries(self) -> List<'a> {
        match self.payload() {
            [] => List::new(self.kind().implied_entries()),
            payload => List::new(payload),
        }
    }

    /// Compares two strings, numbers or binaries; `None` for other or mismatched types.
    #[inline]
    pub fn order(self, other: Value<'_>) -> Option<Ordering> {
        match (self.kind(), other.kind()) {
            (Kind::String, Kind::String) | (Kind::Binary, Kind::Binary) => {
                Some(self.payload().cmp(other.payload()))
            }
            _ => Some(self.number()?.cmp(&other.number()?)),
        }
    }

    /// Size by DynamoDB's rules, without a name. It visits every nested value.
    #[inline(always)]
    pub fn size_bytes(self) -> usize {
        match self.kind() {
            Kind::String | Kind::Binary => self.payload().len(),
            Kind::Null | Kind::Bool => 1,
            Kind::Number => self.number_bytes().unwrap_or(0),
            _ => self.container_bytes(),
        }
    }

    #[inline(never)]
    fn container_bytes(self) -> usize {
        let values = self.entries().iter();
        let (count, bytes) =
            values.fold((0, 0), |(count, bytes), value| (count + 1, bytes + value.size_bytes()));
        match self.kind() {
            Kind::Map => CONTAINER_BYTES + count / 2 * ELEMENT_BYTES + bytes,
            Kind::List => CONTAINER_BYTES + count * ELEMENT_BYTES + bytes,
            _ => bytes,
        }
    }

    /// Whether lists and maps nest at most this deep.
    pub fn nests_at_most(self, levels: usize) -> bool {
        // Every level takes at least one byte.
        let may_exceed = |value: &Value<'_>, levels: usize| {
            value.encoded.len() > levels && matches!(value.kind(), Kind::Map | Kind::List)
        };
        if !may_exceed(&self, levels) {
            return true;
        }
        let Some(levels) = levels.checked_sub(1) else { return false };
        self.entries().iter().all(|value| !may_exceed(&value, levels) || value.nests_at_most(levels))
    }

    /// An owned copy; not for the read path.
    pub fn to_value(self) -> AttributeValue {
        match self.decode() {
            Decoded::S(bytes) => AttributeValue::S(text(bytes).to_owned()),
            Decoded::N(number) => AttributeValue::N(number),
            Decoded::B(bytes) => AttributeValue::B(bytes.to_vec()),
            Decoded::Bool(value) => AttributeValue::Bool(value),
            Decoded::Null => AttributeValue::Null,
            Decoded::M(map) => AttributeValue::M(map.to_vec()),
            Decoded::L(list) => AttributeValue::L(list.iter().map(Value::to_value).collect()),
            Decoded::Ss(set) => {
                AttributeValue::Ss(set.iter().map(|one| text(one.payload()).to_owned()).collect())
            }
            Decoded::Ns(set) => AttributeValue::Ns(set.iter().filter_map(Value::number).collect()),
            Decoded::Bs(set) => AttributeValue::Bs(set.iter().map(|one| one.payload().to_vec()).collect()),
        }
    }
}

/// A string or name that was validated with its item.
pub(super) fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or("\u{FFFD}")
}

/// The elements of a list, or the members of a set.
#[derive(Clone, Copy, Debug)]
pub struct List<'a> {
    entries: &'a [u8],
    /// The offsets and then the count; empty in a small container.
    pub(super) table: &'a [[u8; 4]],
}

impl<'a> List<'a> {
    #[inline]
    fn new(payload: &'a [u8]) -> List<'a> {
        let count = payload.last_chunk().filter(|_| payload.len() > SCANNED_BYTES_MAX).map_or(0, word);
        let (entries, table) = payload.split_at(payload.len().saturating_sub(4 * count.div_ceil(STRIDE)));
        List { entries, table: table.as_chunks().0 }
    }

    /// The encoded elements, one after the other.
    #[inline]
    pub fn encoded(self) -> &'a [u8] {
        self.entries
    }

    #[inline]
    pub fn iter(self) -> Elements<'a> {
        Elements(self.entries)
    }

    pub fn len(self) -> usize {
        self.table.last().map_or_else(|| self.iter().count(), word)
    }

    pub fn is_empty(self) -> bool {
        self.entries.is_empty()
    }

    pub fn get(self, index: usize) -> Option<Value<'a>> {
        self.locate(index).1
    }

    /// An element and its range in [`List::encoded`]. Beyond the last element, the range is empty and at the end.
    pub fn locate(self, index: usize) -> (Range<usize>, Option<Value<'a>>) {
        let strides = (index / STRIDE).min(self.offsets().len());
        let mut rest = self.after(strides);
        let found = rest.nth(index - strides * STRIDE);
        let end = self.entries.len() - rest.0.len();
        (end - found.map_or(0, |value| value.encoded.len())..end, found)
    }

    /// Whether a set has this member, in logarithmic time.
    pub fn has_member(self, wanted: Value<'_>) -> bool {
        let is_reached = |member: &Value<'_>| member.order(wanted).is_some_and(Ordering::is_le);
        self.seek(is_reached).take_while(is_reached).any(|member| member == wanted)
    }

    #[inline]
    fn offsets(self) -> &'a [[u8; 4]] {
        self.table.split_last().map_or(&[], |(_count, offsets)| offsets)
    }

    #[inline]
    fn at(self, offset: &[u8; 4]) -> Elements<'a> {
        Elements(self.entries.get(word(offset)..).unwrap_or_default())
    }

    #[inline]
    fn after(self, strides: usize) -> Elements<'a> {
        strides.checked_sub(1).map_or(self.iter(), |last| self.at(&self.table[last]))
    }

    /// In sorted entries, skips to the last offset whose value `is_reached`.
    #[inline]
    fn seek(self, is_reached: impl Fn(&Value<'a>) -> bool) -> Elements<'a> {
        self.after(
            self.offsets().partition_point(|at| self.at(at).next().is_some_and(|first| is_reached(&first))),
        )
    }
}

#[inline]
pub(super) fn word(bytes: &[u8; 4]) -> usize {
    u32::from_le_bytes(*bytes) as usize
}

/// The attributes of an item or the entries of a map, sorted by name.
#[derive(Clone, Copy, Debug)]
pub struct Map<'a>(List<'a>);

impl<'a> Map<'a> {
    #[inline]
    pub(super) fn new(payload: &'a [u8]) -> Map<'a> {
        Map(List::new(payload))
    }

    /// The encoded names and values, one after the other.
    #[inline]
    pub fn encoded(self) -> &'a [u8] {
        self.0.entries
    }

    /// The names, in UTF-8, with their values.
    #[inline]
    pub fn iter(self) -> Entries<'a> {
        Entries(self.0.iter())
    }

    pub fn len(self) -> usize {
        self.0.table.last().map_or_else(|| self.iter().count(), word)
    }

    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn get(self, name: &str) -> Option<Value<'a>> {
        self.locate(name).1
    }

    /// A name's value, and its entry's range in [`Map::encoded`]. For an absent name, the range is empty and where the
    /// entry belongs.
    pub fn locate(self, name: &str) -> (Range<usize>, Option<Value<'a>>) {
        let mut rest = Entries(self.0.seek(|first| first.payload() <= name.as_bytes()));
        let offset = |rest: &Entries<'_>| self.0.entries.len() - rest.0.0.len();
        loop {
            let start = offset(&rest);
            match rest.next().map(|(found, value)| (compare_names(found, name.as_bytes()), value)) {
                Some((Ordering::Less, _)) => {}
                Some((Ordering::Equal, value)) => return (start..offset(&rest), Some(value)),
                Some((Ordering::Greater, _)) | None => return (start..start, None),
            }
        }
    }

    pub(super) fn to_vec(self) -> Vec<Attribute> {
        self.iter()
            .map(|(name, value)| Attribute { name: text(name).to_owned(), value: value.to_value() })
            .collect()
    }
}

/// Most names differ in their first byte, which saves the call of `memcmp`.
#[inline]
pub(super) fn compare_names(one: &[u8], other: &[u8]) -> Ordering {
    one.first().cmp(&other.first()).then_with(|| one.cmp(other))
}

/// Iterates over values that follow each other.
#[derive(Clone, Debug)]
pub struct Elements<'a>(pub &'a [u8]);

impl<'a> Iterator for Elements<'a> {
    type Item = Value<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Value<'a>> {
        let (value, rest) = Value::split(self.0)?;
        self.0 = rest;
        Some(value)
    }
}

#[derive(Clone, Debug)]
pub struct Entries<'a>(Elements<'a>);

impl<'a> Iterator for Entries<'a> {
    type Item = (&'a [u8], Value<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.0.next()?.payload(), self.0.next()?))
    }
}
