//! The item layout shared by all targets, and request templates.
//!
//! | attribute | content |
//! |---|---|
//! | `pk` | partition key number |
//! | `sk` | index within that partition key |
//! | `version` | distinguishes writes of the item |
//! | `data` | random text up to the item size; an order or event has its own attributes instead |
//!
//! All are strings, and the first three have ten digits. A request is therefore encoded once per [variant], then copied
//! and patched with digits and text. Key and version determine the text, so a reader can verify it.

use crate::random::{Random, mix};
use crate::values::{Shape, fill_text};
use crate::{Dataset, Fault, FaultKind};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Attribute, AttributeValue, Attributes};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::ops::Range;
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
/// The first and last characters of the padding's placeholder.
const PADDING_START: &str = "#pad(";
const PADDING_END: &str = ")pad#";
/// The number of distinct orders or events. Building one per put would cost more than sending it, and with this many,
/// few pages hold one twice.
const STRUCTURED_VARIANTS: u64 = 4096;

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

/// A placeholder of this length, which a [`Template`] fills with random text.
pub fn padding(bytes: usize) -> String {
    match bytes.checked_sub(PADDING_START.len() + PADDING_END.len()) {
        Some(between) => [PADDING_START, &".".repeat(between), PADDING_END].concat(),
        // Too short to compress.
        None => ".".repeat(bytes),
    }
}

/// Selects the template of a write: its size if values are random, otherwise one of the orders or events.
pub fn variant(dataset: &Dataset, item: u64, version: u32, item_bytes: u32) -> u32 {
    match dataset.shape {
        Shape::Random => item_bytes,
        _ => (mix(mix(item) ^ u64::from(version)) % STRUCTURED_VARIANTS) as u32,
    }
}

/// The key attributes, with placeholders.
pub fn key() -> Attributes {
    Attributes::from_iter([(PARTITION, text(PARTITION_MARK)), (SORT, text(SORT_MARK))])
}

/// The item of a [`variant`], with placeholders.
pub fn attributes(shape: Shape, variant: u32) -> Attributes {
    let content = structured(shape, variant)
        .unwrap_or_else(|| Attributes::from_iter([(DATA, AttributeValue::S(item_padding(variant)))]));
    let version = Attributes::from_iter([(VERSION, text(VERSION_MARK))]);
    Attributes::new([key(), version, content].into_iter().flat_map(Attributes::into_vec).collect())
}

/// The value of a [`variant`] in a store without attributes: the version, then the padding or the content as JSON.
pub fn plain_value(shape: Shape, variant: u32) -> String {
    let content = structured(shape, variant).map(|content| json(content.as_slice()).to_string());
    VERSION_MARK.to_owned() + &content.unwrap_or_else(|| item_padding(variant))
}

/// DynamoDB's JSON of the attributes of this module's items.
pub fn json(attributes: &[Attribute]) -> Value {
    attributes.iter().map(|attribute| (attribute.name.as_str(), json_value(&attribute.value))).collect()
}

fn json_value(value: &AttributeValue) -> Value {
    match value {
        AttributeValue::S(text) => json!({ "S": text }),
        AttributeValue::N(number) => json!({ "N": number.to_string() }),
        AttributeValue::Bool(is_true) => json!({ "BOOL": is_true }),
        AttributeValue::M(attributes) => json!({ "M": json(attributes) }),
        AttributeValue::L(values) => json!({ "L": values.iter().map(json_value).collect::<Value>() }),
        other => unreachable!("no shape has a value of type {}", other.type_name()),
    }
}

fn structured(shape: Shape, variant: u32) -> Option<Attributes> {
    shape.attributes(variant.into(), Random(mix(variant.into())))
}

fn item_padding(item_bytes: u32) -> String {
    padding((item_bytes as usize).saturating_sub(ITEM_BYTES_MIN))
}

fn text(mark: &str) -> AttributeValue {
    AttributeValue::S(mark.to_owned())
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
    /// Empty if there is no padding.
    padding: Range<usize>,
}

impl Template {
    /// Locates the placeholders.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Template {
        let bytes = bytes.into();
        // Search backwards: most templates start with the padding.
        let find = |mark: &str| bytes.windows(mark.len()).rposition(|window| window == mark.as_bytes());
        let offsets = [PARTITION_MARK, SORT_MARK, VERSION_MARK].map(find);
        let start = bytes.windows(PADDING_START.len()).position(|window| window == PADDING_START.as_bytes());
        let padding = start.and_then(|start| Some(start..find(PADDING_END)? + PADDING_END.len()));
        Template { bytes, offsets, padding: padding.unwrap_or_default() }
    }

    /// Returns a copy with the partition key, sort key, version and padding filled in.
    pub fn filled(&self, (partition, place): (u64, u64), version: u32) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        patch(&mut bytes, self.offsets, &self.padding, [partition, place, version.into()]);
        bytes
    }

    /// Fills in the partition key, version and padding in place.
    pub fn fill(&mut self, number: u32, version: u32) -> &[u8] {
        patch(&mut self.bytes, self.offsets, &self.padding, [number.into(), 0, version.into()]);
        &self.bytes
    }
}

fn patch(bytes: &mut [u8], offsets: [Option<usize>; 3], padding: &Range<usize>, numbers: [u64; 3]) {
    if !padding.is_empty() {
        let seed = numbers.into_iter().fold(0, |seed, number| mix(seed ^ number));
        fill_text(&mut bytes[padding.clone()], Random(seed));
    }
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

/// Templates of one request kind, by [`variant`].
pub struct Templates {
    make: Box<dyn Fn(u32) -> Vec<u8>>,
    cache: RefCell<SortedMap<u32, Rc<Template>>>,
    /// Remaining cache capacity in bytes.
    capacity: Cell<usize>,
}

impl Templates {
    /// `make` builds the template of a variant.
    pub fn new(make: impl Fn(u32) -> Vec<u8> + 'static) -> Templates {
        Templates { make: Box::new(make), cache: RefCell::default(), capacity: Cell::new(CACHE_BYTES_MAX) }
    }

    /// The request that writes this version of an item.
    pub fn write(&self, dataset: &Dataset, item: u64, version: u32, item_bytes: u32) -> Vec<u8> {
        self.of(variant(dataset, item, version, item_bytes)).filled(dataset.place(item), version)
    }

    pub fn of(&self, variant: u32) -> Rc<Template> {
        let mut cache = self.cache.borrow_mut();
        if let Some(known) = cache.get(&variant) {
            return Rc::clone(known);
        }
        let template = Rc::new(Template::new((self.make)(variant)));
        if let Some(left) = self.capacity.get().checked_sub(template.bytes.len()) {
            self.capacity.set(left);
            cache.insert(variant, Rc::clone(&template));
        }
        template
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::compact::{Item, encode};
    use std::collections::BTreeSet;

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
        let templates = Templates::new(move |bytes| (item_padding(bytes) + &marks).into_bytes());
        let is_kept = |bytes| Rc::ptr_eq(&templates.of(bytes), &templates.of(bytes));
        assert!((100..=4096).all(is_kept));
        let large = 400 << 10;
        assert!(!(0..100).all(|more| is_kept(large + more)));
        let kept: usize = templates.cache.borrow().values().map(|template| template.bytes.len()).sum();
        assert!(kept <= CACHE_BYTES_MAX, "{kept}");
        assert!(templates.of(large).filled((1, 2), 3).ends_with(b"000000000100000000020000000003"));
    }

    /// An item as the native client and as HTTP send it.
    fn written(shape: Shape, item: u64, version: u32, item_bytes: u32) -> (Attributes, Value) {
        let dataset = Dataset { shape, ..Dataset::new("t", 10, item_bytes) };
        let write = |make: fn(&Attributes) -> Vec<u8>| {
            Templates::new(move |variant| make(&attributes(shape, variant)))
                .write(&dataset, item, version, item_bytes)
        };
        let (stored, body) = (write(encode), write(|item| json(item.as_slice()).to_string().into()));
        (Item::check(&stored).unwrap().to_attributes(), serde_json::from_slice(&body).unwrap())
    }

    #[test]
    fn both_encodings_hold_the_same_item_of_the_requested_size() {
        for item_bytes in (ITEM_BYTES_MIN as u32..70).chain([900]) {
            let (item, body) = written(Shape::Random, 7, 3, item_bytes);
            assert_eq!((item.size_bytes(), json(item.as_slice())), (item_bytes as usize, body));
        }
        for (shape, name) in [(Shape::Orders, "lines"), (Shape::Events, "event_id")] {
            let (item, body) = written(shape, 7, 3, 100);
            assert!(item.get(name).is_some() && item.get(DATA).is_none(), "{body}");
            assert_eq!((&body[VERSION]["S"], &body), (&json!(digits(3)), &json(item.as_slice())));
            assert_ne!(written(shape, 8, 3, 100).1[name], body[name]);
        }
    }

    #[test]
    fn random_values_repeat_nothing_within_or_between_items_and_versions() {
        let mut template = Template::new(padding(1_001));
        let writes = [(0, 0), (0, 1), (1, 0), (1, 1)];
        let text: Vec<u8> =
            writes.iter().flat_map(|(item, version)| template.fill(*item, *version).to_vec()).collect();
        // LZ4 needs a match of five bytes to gain anything.
        assert_eq!(text.windows(5).collect::<BTreeSet<_>>().len(), text.len() - 4);
        assert_eq!(text.iter().collect::<BTreeSet<_>>().len(), 64);
        assert_eq!(template.fill(0, 0), &text[..1_001]);
    }

    #[test]
    fn only_items_that_were_there_before_must_be_found() {
        let dataset = Dataset::new("t", 10, 100);
        assert_eq!(missing(&dataset, 9).unwrap_err().code, MISSING);
        assert_eq!(missing(&dataset, 10), Ok(()));
    }
}
