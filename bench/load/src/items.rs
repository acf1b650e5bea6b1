//! The items of a load, the same on every target, and bytes that are made of them beforehand.
//!
//! | attribute | is |
//! |---|---|
//! | `pk` | the number of its partition key |
//! | `sk` | its place under that key |
//! | `version` | tells this content from others of the item |
//! | `data` | letters, as many as the item's size leaves |
//!
//! All of them are strings, and the first three have ten digits. So a request is made once for each size of items.
//! Later only the digits are written, into copies of it.

use crate::{Dataset, Fault, FaultKind};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Name of the attribute that is the partition key.
pub const PARTITION: &str = "pk";
/// Name of the attribute that is the sort key.
pub const SORT: &str = "sk";
/// Name of the attribute that updates change.
pub const VERSION: &str = "version";
/// Name of the attribute that gives an item its size.
pub const DATA: &str = "data";

/// Where digits belong in a template. These texts occur in no name of a table.
pub const PARTITION_MARK: &str = "#partition";
/// See [`PARTITION_MARK`].
pub const SORT_MARK: &str = "######sort";
/// See [`PARTITION_MARK`].
pub const VERSION_MARK: &str = "###version";

const DIGITS: usize = 10;
const _: () =
    assert!(PARTITION_MARK.len() == DIGITS && SORT_MARK.len() == DIGITS && VERSION_MARK.len() == DIGITS);
/// Size of an item without letters, by DynamoDB's rules.
pub const ITEM_BYTES_MIN: usize = PARTITION.len() + SORT.len() + VERSION.len() + DATA.len() + 3 * DIGITS;
/// Bytes of templates that a thread keeps for one kind of request: enough for each size up to 5 KB. Others are made anew
/// each time, so that sizes without end do not fill the memory.
const KEPT_BYTES_MAX: usize = 16 << 20;
const LETTERS: &str = "abcdefghijklmnopqrstuvwxyz";

/// The code of answers that lack an item.
pub const MISSING: &str = "no item";

/// A number as attributes have it. Each key that is asked for has two of them, so they are made without `format!`.
pub fn digits(number: u64) -> String {
    let mut digits = [0; DIGITS];
    write_digits(&mut digits, number);
    digits.map(char::from).into_iter().collect()
}

/// The letters of an item of this size by DynamoDB's rules; the smallest ones have none.
pub fn letters(item_bytes: u32) -> String {
    let count = (item_bytes as usize).saturating_sub(ITEM_BYTES_MIN);
    let mut letters = LETTERS.repeat(count.div_ceil(LETTERS.len()));
    letters.truncate(count);
    letters
}

/// What it means that an item is not there. Those that were there before the load must be; those that the load makes
/// itself may still be on their way.
pub fn missing(dataset: &Dataset, item: u64) -> Result<(), Fault> {
    if item >= dataset.items {
        return Ok(());
    }
    let message = format!("item {item} is not in {}; was it filled?", dataset.table);
    Err(Fault { kind: FaultKind::Refused, code: MISSING.to_owned(), message })
}

/// Bytes with marks, each of them at most once.
#[derive(Debug)]
pub struct Template {
    bytes: Vec<u8>,
    places: [Option<usize>; 3],
}

impl Template {
    /// Finds the marks.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Template {
        let bytes = bytes.into();
        // From the end: most templates have their letters first.
        let find = |mark: &str| bytes.windows(DIGITS).rposition(|window| window == mark.as_bytes());
        let places = [PARTITION_MARK, SORT_MARK, VERSION_MARK].map(find);
        Template { bytes, places }
    }

    /// A copy for one item: its partition key and its place under that, and its version.
    pub fn filled(&self, (partition, place): (u64, u64), version: u32) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        for (at, number) in self.places.into_iter().zip([partition, place, u64::from(version)]) {
            if let Some(at) = at {
                write_digits(&mut bytes[at..at + DIGITS], number);
            }
        }
        bytes
    }
}

fn write_digits(place: &mut [u8], mut number: u64) {
    for digit in place.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// Templates of one kind of request, for each size of items.
pub struct Templates {
    make: Box<dyn Fn(u32) -> Vec<u8>>,
    made: RefCell<BTreeMap<u32, Rc<Template>>>,
    /// How many more bytes may be kept.
    room: Cell<usize>,
}

impl Templates {
    /// `make` yields the bytes for items of a size.
    pub fn new(make: impl Fn(u32) -> Vec<u8> + 'static) -> Templates {
        Templates { make: Box::new(make), made: RefCell::default(), room: Cell::new(KEPT_BYTES_MAX) }
    }

    /// The template for items of this size.
    pub fn of(&self, item_bytes: u32) -> Rc<Template> {
        let mut made = self.made.borrow_mut();
        if let Some(known) = made.get(&item_bytes) {
            return Rc::clone(known);
        }
        let template = Rc::new(Template::new((self.make)(item_bytes)));
        if let Some(left) = self.room.get().checked_sub(template.bytes.len()) {
            self.room.set(left);
            made.insert(item_bytes, Rc::clone(&template));
        }
        template
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Sizes;

    #[test]
    fn digits_are_written_where_the_marks_are() {
        let template = Template::new(format!("a{SORT_MARK}b{PARTITION_MARK}{VERSION_MARK}"));
        let filled = String::from_utf8(template.filled((12, 3), 45)).unwrap();
        assert_eq!(filled, format!("a{}b{}{}", digits(3), digits(12), digits(45)));
        assert_eq!(digits(12), "0000000012");
        assert_eq!(Template::new("none").filled((1, 2), 3), b"none");
    }

    #[test]
    fn templates_of_common_sizes_are_kept_and_no_more_than_there_is_room_for() {
        let marks = [PARTITION_MARK, SORT_MARK, VERSION_MARK].concat();
        let templates = Templates::new(move |bytes| (letters(bytes) + &marks).into_bytes());
        let is_kept = |bytes| Rc::ptr_eq(&templates.of(bytes), &templates.of(bytes));
        assert!((100..=4096).all(is_kept));
        let large = 400 << 10;
        assert!(!(0..100).all(|more| is_kept(large + more)));
        let kept: usize = templates.made.borrow().values().map(|template| template.bytes.len()).sum();
        assert!(kept <= KEPT_BYTES_MAX, "{kept}");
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
