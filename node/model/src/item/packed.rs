//! A compact form for rows that would not fit into a log entry.
//!
//! An archive takes up to 17 times an item's size by DynamoDB's rules, and this form up to 3. A row is an item, or a
//! system row that ends with one or two items. Unpacking restores its exact bytes, so clients never see this form.
//!
//! | part | encoding; lengths, counts and numbers are LEB128 |
//! |---|---|
//! | row | its header with flag bit 1, then for each archive: the bytes before it, and its attributes as a map |
//! | bytes, string | length, content |
//! | map | count, then a name and a value for each entry |
//! | list, set | count, then values or members |
//! | value | the index of its variant in one byte, then its content |
//! | number | 4 × the exponent's magnitude + 2 × its sign + the number's sign; the coefficient |

use super::{HEADER_BYTES, ItemBuilder, ItemView, VERSION};
use crate::limits::{ITEM_BYTES_MAX, NESTING_LEVELS_READ_MAX};
use crate::number::{ArchivedNumber, Number};
use crate::value::{ArchivedAttribute, ArchivedAttributeValue as Value};
use std::borrow::Cow;
use std::rc::Rc;

/// Largest packed item.
pub const PACKED_ITEM_BYTES_MAX: usize = 3 * ITEM_BYTES_MAX + 1024;

const FLAG_PACKED: u8 = 2;
/// A change record holds the old and the new item.
const ARCHIVES_MAX: usize = 2;

/// Whether a row is in this form.
#[inline]
pub fn is_packed(row: &[u8]) -> bool {
    row.len() > HEADER_BYTES && row[2] & FLAG_PACKED != 0 && row[..2] == VERSION.to_le_bytes()
}

/// The packed row, if it is smaller. Only archives that [`encode_item`](super::encode_item) would produce shrink.
pub fn pack(row: &[u8]) -> Option<Vec<u8>> {
    let mut packed = row.get(..HEADER_BYTES).filter(|_| !is_packed(row))?.to_vec();
    packed[2] |= FLAG_PACKED;
    pack_archives(row, ARCHIVES_MAX, &mut packed)?;
    (packed.len() < row.len()).then_some(packed)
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

/// Appends the body of a row that ends with an archive, or nothing. An archive is found from its end, where its root is.
fn pack_archives(row: &[u8], count_max: usize, out: &mut Vec<u8>) -> Option<()> {
    let mut attributes = Vec::new();
    write_map(ItemView::parse(row).ok()?.attributes(), &mut attributes)?;
    let mut builder = ItemBuilder::default();
    let before = row[HEADER_BYTES..].strip_suffix(Reader(&attributes).archive(&mut builder)?)?;
    // An earlier archive would end where this item's header begins.
    let has_earlier = count_max > 1 && pack_archives(&row[..before.len()], count_max - 1, out).is_some();
    write_bytes(if has_earlier { &before[before.len() - HEADER_BYTES..] } else { before }, out);
    out.extend(attributes);
    Some(())
}

#[cold]
fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    let (header, body) = packed.split_at(HEADER_BYTES);
    let (mut row, mut reader, mut builder) = (header.to_vec(), Reader(body), ItemBuilder::default());
    row[2] &= !FLAG_PACKED;
    while !reader.0.is_empty() {
        row.extend_from_slice(reader.bytes()?);
        row.extend_from_slice(reader.archive(&mut builder)?);
    }
    Some(row)
}

fn write_integer(mut value: u128, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_integer(bytes.len() as u128, out);
    out.extend_from_slice(bytes);
}

fn write_number(number: &ArchivedNumber, out: &mut Vec<u8>) -> Option<()> {
    let (coefficient, exponent, is_negative) = Number::from_archived(number)?.to_parts();
    let signs = 2 * u128::from(exponent < 0) + u128::from(is_negative);
    write_integer(4 * u128::from(exponent.unsigned_abs()) + signs, out);
    write_integer(coefficient, out);
    Some(())
}

fn write_count<'a, T>(members: &'a [T], out: &mut Vec<u8>) -> std::slice::Iter<'a, T> {
    write_integer(members.len() as u128, out);
    members.iter()
}

fn write_map(entries: &[ArchivedAttribute], out: &mut Vec<u8>) -> Option<()> {
    write_count(entries, out).try_for_each(|entry| {
        write_bytes(entry.name.as_bytes(), out);
        write_value(&entry.value, out)
    })
}

fn write_value(value: &Value, out: &mut Vec<u8>) -> Option<()> {
    fn tagged(tag: u8, out: &mut Vec<u8>) -> &mut Vec<u8> {
        out.push(tag);
        out
    }
    match value {
        Value::S(text) => write_bytes(text.as_bytes(), tagged(0, out)),
        Value::N(number) => write_number(number, tagged(1, out))?,
        Value::B(bytes) => write_bytes(bytes, tagged(2, out)),
        Value::Bool(value) => out.extend([3, u8::from(*value)]),
        Value::Null => out.push(4),
        Value::M(entries) => write_map(entries, tagged(5, out))?,
        Value::L(list) => write_count(list, tagged(6, out)).try_for_each(|value| write_value(value, out))?,
        Value::Ss(set) => write_count(set, tagged(7, out)).for_each(|text| write_bytes(text.as_bytes(), out)),
        Value::Ns(set) => {
            write_count(set, tagged(8, out)).try_for_each(|number| write_number(number, out))?
        }
        Value::Bs(set) => write_count(set, tagged(9, out)).for_each(|bytes| write_bytes(bytes, out)),
    }
    Some(())
}

/// The unread part of a packed row.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn archive<'b>(&mut self, builder: &'b mut ItemBuilder) -> Option<&'b [u8]> {
        builder.begin(self.0.len());
        self.entries(builder, NESTING_LEVELS_READ_MAX)?;
        Some(&builder.finish()?[HEADER_BYTES..])
    }

    fn entries(&mut self, builder: &mut ItemBuilder, levels: usize) -> Option<()> {
        (0..self.integer()?).try_for_each(|_| {
            builder.name(self.text()?);
            self.value(builder, levels)
        })
    }

    fn value(&mut self, builder: &mut ItemBuilder, levels: usize) -> Option<()> {
        let container = builder.open();
        match self.integer()? {
            0 => builder.string(self.text()?),
            1 => builder.number(&self.number()?),
            2 => builder.binary(self.bytes()?),
            3 => builder.boolean(self.integer()? != 0),
            4 => builder.null(),
            5 => {
                self.entries(builder, levels.checked_sub(1)?)?;
                builder.close_map(container)?;
            }
            6 => {
                for _ in 0..self.integer()? {
                    builder.element();
                    self.value(builder, levels.checked_sub(1)?)?;
                }
                builder.close_list(container);
            }
            7 => {
                (0..self.integer()?).try_for_each(|_| self.text().map(|text| builder.name(text)))?;
                builder.close_set(container)?;
            }
            8 => builder
                .number_set(&mut (0..self.integer()?).map(|_| self.number()).collect::<Option<Vec<_>>>()?)?,
            9 => {
                (0..self.integer()?)
                    .try_for_each(|_| self.bytes().map(|bytes| builder.binary_member(bytes)))?;
                builder.close_set(container)?;
            }
            _ => return None,
        }
        Some(())
    }

    fn integer(&mut self) -> Option<u128> {
        let (mut value, mut shift) = (0, 0);
        loop {
            let byte = *self.0.split_off_first()?;
            value |= u128::from(byte & 0x7F).checked_shl(shift)?;
            if byte < 0x80 {
                return Some(value);
            }
            shift += 7;
        }
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.integer()?).ok()?;
        self.0.split_off(..length)
    }

    fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    fn number(&mut self) -> Option<Number> {
        let head = i16::try_from(self.integer()?).ok()?;
        let exponent = if head & 2 == 0 { head / 4 } else { -(head / 4) };
        Number::from_parts(self.integer()?, exponent, head & 1 != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::{Cause, Change};
    use crate::hex::Hex;
    use crate::item::tests::everything;
    use crate::limits::ENCODED_ITEM_BYTES_MAX;
    use crate::{AttributeValue::*, Attributes, TableId, encode_item};

    fn round_trip(row: &[u8]) -> Vec<u8> {
        let packed = pack(row).unwrap();
        assert!(unpacked(&packed) == row && unpacked(row) == row && pack(&packed).is_none());
        packed
    }

    #[test]
    fn the_format_is_frozen() {
        let expected = "000a0162020200ff04626f6f6c03010262730902000101016c06010000016d0501016b060104016e01070f\
            026e73080200010002046e756c6c040173000474657874027373070201610162";
        assert_eq!(Hex(&round_trip(&encode_item(&everything()))[HEADER_BYTES..]).to_string(), expected);
    }

    #[test]
    fn the_worst_items_stay_within_the_limits() {
        let (empty, far) = (String::new(), Number::parse("-1e-130").unwrap());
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
            assert!(round_trip(&item).len() <= PACKED_ITEM_BYTES_MAX);
        }
    }

    #[test]
    fn both_items_of_a_change_are_packed() {
        let item = encode_item(&everything());
        let saved_bytes = item.len() - round_trip(&item).len();
        for (old, new) in [(Some(&item[..]), Some(&item[..])), (Some(&item), None), (None, Some(&item))] {
            let (cause, index, key) = (Cause::Request, TableId(1), b"key");
            let row =
                Change { cause, stream: 1, index, key, old, old_is_whole: true, new, new_is_whole: true }
                    .encode();
            assert_eq!(row.len() - round_trip(&row).len(), saved_bytes * old.iter().chain(&new).count());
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
