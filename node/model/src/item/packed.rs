//! A smaller form of version 1 rows that would not fit into a log entry.
//!
//! Releases up to 0.4.0 wrote it. [Compact items](crate::compact) need no packing, so it is only read now.
//!
//! An archive takes up to 17 times an item's size by DynamoDB's rules, and this form up to 3. A row is an item, or a
//! system row that ends with one or two items. Unpacking restores its exact bytes, so clients never see this form.
//!
//! Both directions work backwards from the row's end. In that order each pointer of an archive (see `builder.rs`) leads
//! to the next bytes, so pointers are omitted, and unpacking writes every byte in place.
//!
//! | part | encoding; lengths and counts are LEB128 |
//! |---|---|
//! | row | its header with flag bit 1; its length; for each archive, its attributes as a map and the bytes before it |
//! | bytes, string | length, content |
//! | map, list, set | count, then the members from the last; a map's entry is a value and a name |
//! | value | the index of its variant in one byte, then its content |
//! | number | the coefficient's length, + 32 if negative, + 64 if an exponent follows; the coefficient; the exponent |

#[cfg(any(test, feature = "testing"))]
pub mod testing;

use super::{HEADER_BYTES, VERSION};
use crate::limits::{ENCODED_ITEM_BYTES_MAX, NESTING_LEVELS_READ_MAX};
use std::borrow::Cow;
use std::rc::Rc;

pub(crate) const FLAG_PACKED: u8 = 2;
const ROW_BYTES_MAX: usize = 3 * ENCODED_ITEM_BYTES_MAX;
const FIELD_BYTES: usize = 8;
const NUMBER_BYTES: usize = 19;
const NEGATIVE: u8 = 32;
const HAS_EXPONENT: u8 = 64;

// The variants of an attribute value.
const STRING: u8 = 0;
const NUMBER: u8 = 1;
const BINARY: u8 = 2;
const BOOL: u8 = 3;
const NULL: u8 = 4;
const MAP: u8 = 5;
const LIST: u8 = 6;
const STRING_SET: u8 = 7;
const NUMBER_SET: u8 = 8;
const BINARY_SET: u8 = 9;

/// Whether a row is in this form.
#[inline]
pub fn is_packed(row: &[u8]) -> bool {
    row.len() > HEADER_BYTES && row[2] & FLAG_PACKED != 0 && row[..2] == VERSION.to_le_bytes()
}

/// The original of a packed row. Any other row is returned as it is.
#[inline]
pub fn unpacked(row: &[u8]) -> Cow<'_, [u8]> {
    is_packed(row).then(|| unpack(row)).flatten().map_or(Cow::Borrowed(row), Cow::Owned)
}

/// Like [`unpacked`], for a shared row.
#[inline]
pub fn unpacked_shared(row: Rc<[u8]>) -> Rc<[u8]> {
    is_packed(&row).then(|| unpack(&row)).flatten().map_or(row, Rc::from)
}

/// The length of the [`unpacked`] row.
#[inline]
pub fn unpacked_bytes(row: &[u8]) -> usize {
    is_packed(row).then(|| Unpacker::new(row).length()).flatten().unwrap_or(row.len())
}

fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    let mut unpacker = Unpacker::new(packed);
    unpacker.end = unpacker.length().filter(|&bytes| bytes <= ROW_BYTES_MAX)?;
    let mut row = vec![0; unpacker.end];
    unpacker.row = &mut row;
    while !unpacker.input.is_empty() {
        let root = step_back(&mut unpacker.end, FIELD_BYTES)?;
        unpacker.container(MAP, root, 0)?;
        let length = unpacker.length()?;
        unpacker.copy(length)?;
    }
    (unpacker.end == HEADER_BYTES).then(|| {
        row[..HEADER_BYTES].copy_from_slice(&packed[..HEADER_BYTES]);
        row[2] &= !FLAG_PACKED;
        row
    })
}

fn step_back(end: &mut usize, bytes: usize) -> Option<usize> {
    *end = end.checked_sub(bytes)?;
    Some(*end)
}

/// The fixed size of a container's members in an archive.
fn member_bytes(variant: u8, level: usize) -> Option<usize> {
    match variant {
        _ if level > NESTING_LEVELS_READ_MAX + 1 => None,
        MAP => Some(2 * FIELD_BYTES + 1),
        LIST => Some(FIELD_BYTES + 1),
        STRING_SET | BINARY_SET => Some(FIELD_BYTES),
        NUMBER_SET => Some(NUMBER_BYTES),
        _ => None,
    }
}

/// Has restored the zeroed row from `end` on. Its methods take the offset of a field.
struct Unpacker<'a> {
    input: &'a [u8],
    row: &'a mut [u8],
    end: usize,
}

impl<'a> Unpacker<'a> {
    fn new(packed: &'a [u8]) -> Self {
        Unpacker { input: &packed[HEADER_BYTES..], row: &mut [], end: 0 }
    }

    fn container(&mut self, variant: u8, at: usize, level: usize) -> Option<()> {
        let count = self.length()?;
        let member_bytes = member_bytes(variant, level)?;
        let mut member = self.end;
        let first = step_back(&mut self.end, count * member_bytes)?;
        self.set(at, first.wrapping_sub(at), count)?;
        while member > first {
            member -= member_bytes;
            match variant {
                MAP => self.value(member + FIELD_BYTES, level).and_then(|()| self.string(member))?,
                LIST => self.value(member, level)?,
                STRING_SET => self.string(member)?,
                NUMBER_SET => self.number(member)?,
                _ => self.binary(member)?,
            }
        }
        Some(())
    }

    fn value(&mut self, at: usize, level: usize) -> Option<()> {
        self.row[at] = self.byte()?;
        let variant = self.row[at];
        let at = at + 1;
        match variant {
            STRING => self.string(at),
            NUMBER => {
                let start = step_back(&mut self.end, NUMBER_BYTES)?;
                self.number(start)?;
                self.set(at, start.wrapping_sub(at), 0)
            }
            BINARY => self.binary(at),
            BOOL => self.copy_to(at, 1),
            NULL => Some(()),
            _ => self.container(variant, at, level + 1),
        }
    }

    fn string(&mut self, at: usize) -> Option<()> {
        let length = self.length()?;
        if length > FIELD_BYTES {
            self.copy(length)?;
            return self.set(at, length & 0x3F | 0x80 | (length & !0x3F) << 2, self.end.wrapping_sub(at));
        }
        self.set(at, usize::MAX, usize::MAX)?;
        self.copy_to(at, length)
    }

    fn binary(&mut self, at: usize) -> Option<()> {
        let length = self.length()?;
        self.copy(length)?;
        self.set(at, self.end.wrapping_sub(at), length)
    }

    fn number(&mut self, at: usize) -> Option<()> {
        let head = self.byte()?;
        self.row[at + NUMBER_BYTES - 1] = u8::from(head & NEGATIVE != 0);
        self.copy_to(at, usize::from(head % NEGATIVE))?;
        if head & HAS_EXPONENT == 0 {
            Some(())
        } else {
            self.copy_to(at + size_of::<u128>(), size_of::<i16>())
        }
    }

    fn set(&mut self, at: usize, first: usize, second: usize) -> Option<()> {
        *self.row[at..].first_chunk_mut()? = (u64::from(first as u32) | (second as u64) << 32).to_le_bytes();
        Some(())
    }

    fn copy(&mut self, length: usize) -> Option<()> {
        let start = step_back(&mut self.end, length)?;
        self.copy_to(start, length)
    }

    fn copy_to(&mut self, at: usize, length: usize) -> Option<()> {
        if length > 0 {
            let (bytes, rest) = self.input.split_at_checked(length)?;
            self.row.get_mut(at..at + length)?.copy_from_slice(bytes);
            self.input = rest;
        }
        Some(())
    }

    fn byte(&mut self) -> Option<u8> {
        self.input.split_off_first().copied()
    }

    fn length(&mut self) -> Option<usize> {
        let mut length = 0;
        let mut shift = 0;
        while shift < u32::BITS {
            let byte = self.byte()?;
            length |= usize::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Some(length);
            }
            shift += 7;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::testing::pack;
    use super::*;
    use crate::changes::{Cause, Change};
    use crate::hex::Hex;
    use crate::item::tests::everything;
    use crate::limits::ITEM_BYTES_MAX;
    use crate::{AttributeValue::*, Attributes, ItemView, Number, TableId, encode_item};

    fn round_trip(row: &[u8]) -> Vec<u8> {
        let packed = pack(row).unwrap();
        assert!(unpacked(&packed) == row && unpacked(row) == row && pack(&packed).is_none());
        assert_eq!(unpacked_bytes(&packed), row.len());
        packed
    }

    #[test]
    fn the_format_is_frozen() {
        let expected = "d1020a070201620161027373000474657874017304046e756c6c080201020101026e7301610fffff016e\
            0501060104016b016d06010000016c0902010100026273030104626f6f6c020200ff016200";
        assert_eq!(Hex(&round_trip(&encode_item(&everything()))[HEADER_BYTES..]).to_string(), expected);
    }

    #[test]
    fn the_worst_items_stay_within_the_limits() {
        let empty = String::new();
        let far = Number::parse("-1e-130").unwrap();
        let elements =
            [S(empty.clone()), N(Number::ZERO), N(far), Ns(vec![Number::ZERO]), Ss(vec![empty.clone()])];
        let lists = elements.map(|element| {
            let count = (ITEM_BYTES_MAX - 4) / (element.size_bytes() + 1);
            Attributes::from_iter([("l", L(vec![element; count]))])
        });
        let name = |number: u32| -> String {
            let digits = [number >> 14, number >> 7, number].into_iter().skip_while(|&rest| rest == 0);
            digits.map(|digit| char::from(digit as u8 & 0x7F)).collect()
        };
        let short_names = (1..142_000).map(|number| (name(number), Ss(vec![empty.clone()]))).collect();
        for attributes in lists.into_iter().chain([short_names]) {
            let item = encode_item(&attributes);
            assert!(ItemView::check(&item).is_ok() && item.len() <= ENCODED_ITEM_BYTES_MAX, "{}", item.len());
            assert!(round_trip(&item).len() <= 3 * ITEM_BYTES_MAX + 1024);
        }
    }

    #[test]
    fn text_of_any_length_and_the_deepest_nesting_are_packed() {
        for text in (0..300).map(|length| "é".repeat(length / 2) + &"a".repeat(length % 2)) {
            let deepest =
                (0..NESTING_LEVELS_READ_MAX).fold(Ss(vec![text.clone()]), |inner, _| L(vec![inner]));
            let longest = N(Number::parse(&"9".repeat(38)).unwrap());
            let others =
                L(vec![S(text.clone()), B(text.clone().into()), M(Vec::new()), L(Vec::new()), longest]);
            round_trip(&encode_item(&Attributes::from_iter([(&text[..], deepest), ("l", others)])));
        }
    }

    #[test]
    fn both_items_of_a_change_are_packed() {
        let item = encode_item(&everything());
        let saved_bytes = item.len() - round_trip(&item).len();
        for (old, new) in [(Some(&item[..]), Some(&item[..])), (Some(&item), None), (None, Some(&item))] {
            let cause = Cause::Request;
            let index = TableId(1);
            let key = b"key";
            let row =
                Change { cause, stream: 1, index, key, old, old_is_whole: true, new, new_is_whole: true }
                    .encode();
            assert!(row.len() - round_trip(&row).len() >= saved_bytes * old.iter().chain(&new).count());
        }
    }

    #[test]
    fn damaged_rows_never_panic_and_are_packed_exactly_or_not_at_all() {
        let item = encode_item(&everything());
        for row in [round_trip(&item), item] {
            for bit in 8 * HEADER_BYTES..8 * row.len() {
                let mut damaged = row.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                let original = unpacked(&damaged);
                assert!(pack(&original).is_none_or(|packed| unpacked(&packed) == original));
            }
        }
    }
}
