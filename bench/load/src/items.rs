//! The item layout shared by all targets, and request templates.
//!
//! | attribute | content |
//! |---|---|
//! | `pk` | partition key number |
//! | `sk` | index within that partition key |
//! | `version` | distinguishes writes of the item |
//! | `data` | padding up to the item size |
//!
//! All are strings, and the first three have ten digits. A request is therefore encoded once per item size, then copied
//! and patched with digits.

use crate::{Dataset, Fault, FaultKind};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The partition key attribute.
pub const PARTITION: &str = "pk";
/// The sort key attribute.
pub const SORT: &str = "sk";
/// Name of the attribute that updates change.
pub const VERSION: &str = "version";
/// The padding attribute.
pub const DATA: &str = "data";

/// Placeholder for digits in a template. Placeholders cannot occur in a table name.
pub const PARTITION_MARK: &str = "#partition";
/// See [`PARTITION_MARK`].
pub const SORT_MARK: &str = "######sort";
/// See [`PARTITION_MARK`].
pub const VERSION_MARK: &str = "###version";

pub(crate) const DIGITS: usize = 10;
const _: () =
    assert!(PARTITION_MARK.len() == DIGITS && SORT_MARK.len() == DIGITS && VERSION_MARK.len() == DIGITS);
/// Size of an item without padding, by DynamoDB's rules.
pub const ITEM_BYTES_MIN: usize = PARTITION.len() + SORT.len() + VERSION.len() + DATA.len() + 3 * DIGITS;
/// Template cache limit per thread and request kind: enough for every size up to 5 KB. Further templates are rebuilt on
/// each use, to bound memory.
const CACHE_BYTES_MAX: usize = 16 << 20;
const LETTERS: &str = "abcdefghijklmnopqrstuvwxyz";

/// Error code for a missing item.
pub const MISSING: &str = "no item";

/// Formats a number as ten digits. Avoids `format!`, because it runs twice per key.
pub fn digits(number: u64) -> String {
    let mut text = String::new();
    set_digits(&mut text, number);
    text
}

/// Like [`digits`], but reuses a string.
pub fn set_digits(text: &mut String, number: u64) {
    let mut digits = [0; DIGITS];
    write_digits(&mut digits, number);
    text.clear();
    text.push_str(str::from_utf8(&digits).expect("digits are ASCII"));
}

/// Padding for an item of this size by DynamoDB's rules; empty for the smallest.
pub fn letters(item_bytes: u32) -> String {
    let count = (item_bytes as usize).saturating_sub(ITEM_BYTES_MIN);
    let mut letters = LETTERS.repeat(count.div_ceil(LETTERS.len()));
    letters.truncate(count);
    letters
}

/// Classifies a missing item: an error if it was preloaded; otherwise its insert may still be in flight.
pub fn missing(dataset: &Dataset, item: u64) -> Result<(), Fault> {
    if item >= dataset.items {
        return Ok(());
    }
    let message = format!("item {item} is not in {}; was it filled?", dataset.table);
    Err(Fault { kind: FaultKind::Refused, code: MISSING.to_owned(), message })
}

/// Bytes that contain each placeholder at most once.
#[derive(Debug)]
pub struct Template {
    bytes: Vec<u8>,
    offsets: [Option<usize>; 3],
}

impl Template {
    /// Locates the placeholders.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Template {
        let bytes = bytes.into();
        // Search backwards: most templates start with the padding.
        let find = |mark: &str| bytes.windows(DIGITS).rposition(|window| window == mark.as_bytes());
        let offsets = [PARTITION_MARK, SORT_MARK, VERSION_MARK].map(find);
        Template { bytes, offsets }
    }

    /// Returns a copy with the partition key, sort key and version filled in.
    pub fn filled(&self, (partition, place): (u64, u64), version: u32) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        patch(&mut bytes, self.offsets, [partition, place, version.into()]);
        bytes
    }

    /// Fills in the partition key and the version in place.
    pub fn fill(&mut self, number: u32, version: u32) -> &[u8] {
        patch(&mut self.bytes, self.offsets, [number.into(), 0, version.into()]);
        &self.bytes
    }
}

fn patch(bytes: &mut [u8], offsets: [Option<usize>; 3], numbers: [u64; 3]) {
    for (at, number) in offsets.into_iter().zip(numbers) {
        if let Some(at) = at {
            write_digits(&mut bytes[at..at + DIGITS], number);
        }
    }
}

fn write_digits(place: &mut [u8], mut number: u64) {
    for digit in place.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// Templates of one request kind, by item size.
pub struct Templates {
    make: Box<dyn Fn(u32) -> Vec<u8>>,
    cache: RefCell<BTreeMap<u32, Rc<Template>>>,
    /// Remaining cache capacity in bytes.
    capacity: Cell<usize>,
}

impl Templates {
    /// `make` builds the template for an item size.
    pub fn new(make: impl Fn(u32) -> Vec<u8> + 'static) -> Templates {
        Templates { make: Box::new(make), cache: RefCell::default(), capacity: Cell::new(CACHE_BYTES_MAX) }
    }

    /// The template for items of this size.
    pub fn of(&self, item_bytes: u32) -> Rc<Template> {
        let mut cache = self.cache.borrow_mut();
        if let Some(known) = cache.get(&item_bytes) {
            return Rc::clone(known);
        }
        let template = Rc::new(Template::new((self.make)(item_bytes)));
        if let Some(left) = self.capacity.get().checked_sub(template.bytes.len()) {
            self.capacity.set(left);
            cache.insert(item_bytes, Rc::clone(&template));
        }
        template
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sizes;

    #[test]
    fn digits_replace_placeholders() {
        let template = Template::new(format!("a{SORT_MARK}b{PARTITION_MARK}{VERSION_MARK}"));
        let filled = String::from_utf8(template.filled((12, 3), 45)).unwrap();
        assert_eq!(filled, format!("a{}b{}{}", digits(3), digits(12), digits(45)));
        assert_eq!(digits(12), "0000000012");
        assert_eq!(Template::new("none").filled((1, 2), 3), b"none");
    }

    #[test]
    fn template_cache_is_bounded() {
        let marks = [PARTITION_MARK, SORT_MARK, VERSION_MARK].concat();
        let templates = Templates::new(move |bytes| (letters(bytes) + &marks).into_bytes());
        let is_kept = |bytes| Rc::ptr_eq(&templates.of(bytes), &templates.of(bytes));
        assert!((100..=4096).all(is_kept));
        let large = 400 << 10;
        assert!(!(0..100).all(|more| is_kept(large + more)));
        let kept: usize = templates.cache.borrow().values().map(|template| template.bytes.len()).sum();
        assert!(kept <= CACHE_BYTES_MAX, "{kept}");
        assert!(templates.of(large).filled((1, 2), 3).ends_with(b"000000000100000000020000000003"));
        assert_eq!(letters(ITEM_BYTES_MIN as u32 + 28), "abcdefghijklmnopqrstuvwxyzab");
    }

    #[test]
    fn only_items_that_were_there_before_must_be_found() {
        let dataset = Dataset { table: "t".to_owned(), items: 10, group: 1, bytes: Sizes::Fixed(100) };
        assert_eq!(missing(&dataset, 9).unwrap_err().code, MISSING);
        assert_eq!(missing(&dataset, 10), Ok(()));
    }
}
