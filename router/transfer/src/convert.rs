//! Converts a JSON object to an item and its key.
//!
//! Two formats are supported: plain JSON, whose types become S, N, BOOL, NULL, L and M, and DynamoDB's typed JSON
//! (bare, under `Item` as in exports, or as an incremental export change). Numbers are parsed from their text without
//! loss. Anything that the cluster would reject is rejected here first, so that the error can name the attribute.
//! Nodes store some items that the API rejects, and exports contain them, so [`Change::validate`] is a separate step.
//!
//! This module knows nothing of files, line numbers or sockets.

pub mod cells;
pub mod decimal_mark;
pub(crate) mod ion;

use crate::records::Unreadable;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_dynamodb::{AttributeFault, check_attribute, decode_value};
use evenkeel_json::Raw;
use evenkeel_model::key::encode_item_key;
use evenkeel_model::{
    Attribute, AttributeValue, Attributes, KeySchema, KeyType, Number, NumberError, limits, value,
};

/// How items are written in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// JSON's own types.
    Plain,
    /// DynamoDB's typed JSON: `{"pk":{"S":"…"}}`, `{"Item":{"pk":{"S":"…"}}}`, or a change of an incremental export.
    Dynamodb,
}

/// Why a line is not a valid item for the table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    #[error("malformed JSON: {reason} at column {column}")]
    Json {
        reason: String,
        /// The line within the object, from 1.
        line: usize,
        /// The column, from 1.
        column: usize,
    },
    #[error("the line is not a JSON object")]
    NotAnObject,
    #[error(transparent)]
    Value(#[from] ValueError),
    #[error("the line has neither Item nor Record; one of them must wrap each Ion item")]
    NotExported,
    #[error("attribute {name:?}: {reason}")]
    Attribute {
        /// The outermost attribute that holds it.
        name: String,
        reason: ValueError,
    },
    #[error("key attribute {name:?} is missing")]
    KeyMissing { name: String },
    #[error("key attribute {name:?} has type {found}, but the table requires {wanted}")]
    KeyType { name: String, found: &'static str, wanted: &'static str },
    #[error("key attribute {name:?} has {bytes} bytes; it must have 1 to {bytes_max}")]
    KeySize { name: String, bytes: usize, bytes_max: usize },
    /// A cell that is not empty has no column.
    #[error("cell {cell} has no column name; name its column in the header, or remove it")]
    NoColumn {
        /// Its position in the row, from 1.
        cell: usize,
    },
    #[error("the row has {cells} cells, the header has {columns}")]
    ShortRow { cells: usize, columns: usize },
    #[error("the item has {bytes} bytes; the limit is {max}", max = limits::ITEM_BYTES_MAX)]
    ItemSize {
        /// Its size by DynamoDB's rules.
        bytes: usize,
    },
}

impl LineError {
    /// The error of an attribute, whose name may be too long to show in full.
    fn in_attribute(name: &str, reason: ValueError) -> LineError {
        LineError::Attribute { name: name.chars().take(255).collect(), reason }
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("{0}")]
    Number(#[from] NumberError),
    #[error("{0:?} is not a number; write it as in 1234.5, without a unit or thousands separator")]
    NotANumber(String),
    /// A cell with a decimal comma, where points are expected.
    #[error(
        "{0:?} is not a number; write it as in 1234.5, or pass --decimal-mark comma if the file has decimal commas"
    )]
    DecimalComma(String),
    /// A cell that is not a number with a decimal comma.
    #[error("{0:?} is not a number; with --decimal-mark comma, write it as in 1234,5 or 1.234,5")]
    NotACommaNumber(String),
    /// A cell whose point may be a decimal mark or separate thousands.
    #[error(
        "{cell:?} is ambiguous: pass --decimal-mark point if it means {fraction}, or --decimal-mark comma if it \
         means {integer}"
    )]
    AmbiguousPoint { cell: String, fraction: String, integer: String },
    /// The same for a comma, where points are expected.
    #[error(
        "{cell:?} is ambiguous: remove the thousands separator if it means {integer}, or pass --decimal-mark comma \
         if it means {fraction}"
    )]
    AmbiguousComma { cell: String, fraction: String, integer: String },
    #[error("binary values must be base64: {0}")]
    Base64(String),
    /// Not text, for instance half of a surrogate pair.
    #[error("malformed string: {0}")]
    Text(String),
    #[error("expected an object with one member named S, N, B, BOOL, NULL, M, L, SS, NS or BS")]
    Untyped,
    /// The type's name is right, its value is not.
    #[error("the value of type {type_name} must be {wanted}")]
    Shape { type_name: &'static str, wanted: &'static str },
    #[error("malformed Ion: {0}")]
    Ion(String),
    #[error("DynamoDB has no type for an Ion {0}; write it as a string")]
    IonType(String),
    /// The item reaches its limit within this value.
    #[error("the item exceeds the size limit of {max} bytes", max = limits::ITEM_BYTES_MAX)]
    ItemSize,
    #[error("a set must have at least one member")]
    EmptySet,
    #[error("a set must not contain duplicates")]
    RepeatedMember,
    #[error("lists and maps nest at most {max} levels deep", max = limits::NESTING_LEVELS_MAX)]
    Nesting,
    #[error("attribute names and map keys must have 1 to {max} bytes", max = limits::ATTRIBUTE_NAME_BYTES_MAX)]
    Name,
}

#[derive(Debug, PartialEq)]
pub struct Change {
    /// The encoded key.
    pub key: Vec<u8>,
    /// The attributes of the item, key attributes included; `None` if it is deleted.
    pub item: Option<Attributes>,
    /// It comes from an incremental export, so it is meant to replace an earlier item.
    pub is_incremental: bool,
}

impl Change {
    /// Checks that the API accepts the item, so that an application can save it after reading it.
    ///
    /// # Errors
    /// The first attribute that the API rejects.
    pub fn validate(&self) -> Result<(), LineError> {
        for attribute in self.item.iter().flat_map(Attributes::iter) {
            let reason = match check_attribute(attribute) {
                Ok(()) => continue,
                Err(AttributeFault::Name) => ValueError::Name,
                Err(AttributeFault::Nesting) => ValueError::Nesting,
            };
            return Err(LineError::in_attribute(&attribute.name, reason));
        }
        Ok(())
    }
}

/// Detects an object's format; `None` if it is not a JSON object. `key` is an attribute of every item. It is never an
/// object in plain JSON, so a typed key decides, even if other attributes are malformed.
pub fn detect(text: &str, key: &str) -> Option<Format> {
    let members = document_members(text).ok()?;
    let typed = !members.is_empty() && members.iter().all(|(_, raw)| type_of(*raw).is_some())
        || members.iter().any(|(name, raw)| name == key && names_a_type(*raw));
    let exported = typed || exported_item(&members).is_some() || exported_change(&members).is_some();
    Some(if exported { Format::Dynamodb } else { Format::Plain })
}

/// Converts a JSON object to a change, validated against the schema and item limits.
///
/// # Errors
/// The first validation error.
pub fn change(text: &str, format: Format, schema: &KeySchema) -> Result<Change, LineError> {
    if !text.trim_start().starts_with('{') {
        // Report syntax errors first.
        Raw::new(text).map_err(malformed)?;
        return Err(LineError::NotAnObject);
    }
    let members = document_members(text)?;
    if format == Format::Plain {
        return put(plain_attributes(members, schema)?, schema);
    }
    let typed = |raw: Raw<'_>| typed_attributes(raw.members().map_err(malformed)?);
    match exported_change(&members) {
        Some(Exported { new_image: Some(image), .. }) => replace(typed(image)?, schema),
        Some(Exported { keys, .. }) => delete(&typed(keys)?, schema),
        None => put(typed_attributes(exported_item(&members).unwrap_or(members))?, schema),
    }
}

/// Rejects a JSON text with more values or a longer string than any item. Parsing it would take many times its length
/// in memory.
pub(crate) fn check_size(json: &str) -> Result<(), Unreadable> {
    const STRING_BYTES_MAX: usize = "\\u0000".len() * limits::ITEM_BYTES_MAX;
    // `{"S":""},` counts twice below, and takes one byte of an item.
    const MARKS_MAX: usize = 2 * limits::ITEM_BYTES_MAX + 1024;
    if json.len() <= MARKS_MAX {
        return Ok(());
    }
    let mut marks = 0;
    let mut string_start = None;
    let mut bytes = json.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => match string_start.take() {
                None => string_start = Some(at),
                Some(start) if at - start > STRING_BYTES_MAX => return Err(Unreadable::LongString),
                Some(_) => {}
            },
            b'\\' => _ = bytes.next(),
            // A set has no size of its own.
            b'[' if json[..at].trim_ascii_end().ends_with("S\":") => {}
            b',' | b'[' | b'{' if string_start.is_none() => marks += 1,
            _ => {}
        }
    }
    let images = if json.contains("\"OldImage\"") { 2 } else { 1 };
    if marks > images * MARKS_MAX { Err(Unreadable::TooManyValues) } else { Ok(()) }
}

fn put(attributes: Attributes, schema: &KeySchema) -> Result<Change, LineError> {
    let key = checked_key(&attributes, schema)?;
    let bytes = attributes.size_bytes();
    if bytes > limits::ITEM_BYTES_MAX {
        return Err(LineError::ItemSize { bytes });
    }
    Ok(Change { key, item: Some(attributes), is_incremental: false })
}

fn replace(new_image: Attributes, schema: &KeySchema) -> Result<Change, LineError> {
    Ok(Change { is_incremental: true, ..put(new_image, schema)? })
}

fn delete(keys: &Attributes, schema: &KeySchema) -> Result<Change, LineError> {
    Ok(Change { key: checked_key(keys, schema)?, item: None, is_incremental: true })
}

/// Names and unread values of a JSON object in their order.
type Entries<'a> = Vec<(String, Raw<'a>)>;

fn document_members(text: &str) -> Result<Entries<'_>, LineError> {
    Raw::new(text).and_then(Raw::members).map_err(malformed)
}

fn malformed(error: serde_json::Error) -> LineError {
    // An error about a whole value has no position, which shows as 0.
    LineError::Json { reason: reason(&error), line: error.line().max(1), column: error.column() }
}

/// The message without its position.
fn reason(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.as_str(), |(reason, _)| reason).to_owned()
}

/// The error for a value whose syntax is known to be valid; what can still fail is its text.
fn invalid_text(error: serde_json::Error) -> ValueError {
    ValueError::Text(reason(&error))
}

fn string(raw: Raw<'_>) -> Result<String, ValueError> {
    evenkeel_json::from_str(raw.get()).map_err(invalid_text)
}

fn first_byte(raw: Raw<'_>) -> u8 {
    raw.get().as_bytes()[0]
}

fn attributes(
    members: Entries<'_>,
    mut value_of: impl FnMut(&str, Raw<'_>) -> Result<AttributeValue, ValueError>,
) -> Result<Attributes, LineError> {
    let mut attributes = Vec::with_capacity(members.len());
    for (name, raw) in members {
        let value = value_of(&name, raw).map_err(|reason| LineError::in_attribute(&name, reason))?;
        attributes.push(Attribute { name, value });
    }
    Ok(Attributes::new(attributes))
}

fn typed_attributes(members: Entries<'_>) -> Result<Attributes, LineError> {
    attributes(members, |_, raw| {
        // The API's decoder is more lenient about notation: it ignores unknown members, and takes "true" for true.
        typed_value(raw, limits::NESTING_LEVELS_READ_MAX)
            .or_else(|fault| decode_value(raw.get()).ok_or(fault))
    })
}

fn plain_attributes(members: Entries<'_>, schema: &KeySchema) -> Result<Attributes, LineError> {
    let keys = std::iter::once(&schema.partition).chain(&schema.sort);
    let binary: Vec<&str> =
        keys.filter(|key| key.key_type == KeyType::B).map(|key| key.name.as_str()).collect();
    attributes(members, |name, raw| {
        if binary.contains(&name) && first_byte(raw) == b'"' {
            return Ok(AttributeValue::B(base64(raw)?));
        }
        plain_value(raw, limits::NESTING_LEVELS_READ_MAX)
    })
}

fn plain_value(raw: Raw<'_>, levels: usize) -> Result<AttributeValue, ValueError> {
    match first_byte(raw) {
        b'"' => string(raw).map(AttributeValue::S),
        b'{' => map(raw, levels, plain_value),
        b'[' => list(raw, levels, plain_value),
        b't' => Ok(AttributeValue::Bool(true)),
        b'f' => Ok(AttributeValue::Bool(false)),
        b'n' => Ok(AttributeValue::Null),
        _ => Ok(AttributeValue::N(Number::parse(raw.get())?)),
    }
}

type ReadValue = fn(Raw<'_>, usize) -> Result<AttributeValue, ValueError>;

fn map(raw: Raw<'_>, levels: usize, value_of: ReadValue) -> Result<AttributeValue, ValueError> {
    let levels = levels.checked_sub(1).ok_or(ValueError::Nesting)?;
    let members = raw.members().map_err(invalid_text)?;
    let entry = |(name, raw): (String, Raw<'_>)| Ok(Attribute { name, value: value_of(raw, levels)? });
    let entries: Result<Vec<Attribute>, ValueError> = members.into_iter().map(entry).collect();
    Ok(AttributeValue::M(value::sorted_by_name(entries?)))
}

fn list(raw: Raw<'_>, levels: usize, value_of: ReadValue) -> Result<AttributeValue, ValueError> {
    let levels = levels.checked_sub(1).ok_or(ValueError::Nesting)?;
    let elements = raw.elements().map_err(invalid_text)?;
    let values: Result<_, ValueError> = elements.into_iter().map(|raw| value_of(raw, levels)).collect();
    Ok(AttributeValue::L(values?))
}

/// The ten types, with the first byte of their JSON values and a description of those.
const TYPES: [(&str, &[u8], &str); 10] = [
    ("S", b"\"", "a string"),
    ("N", b"\"", "a string of digits"),
    ("B", b"\"", "a string in base64"),
    ("BOOL", b"tf", "true or false"),
    ("NULL", b"t", "true"),
    ("M", b"{", "an object"),
    ("L", b"[", "an array"),
    ("SS", b"[", "an array of strings"),
    ("NS", b"[", "an array of strings of digits"),
    ("BS", b"[", "an array of strings in base64"),
];

fn type_index(name: &str) -> Option<usize> {
    TYPES.iter().position(|(type_name, ..)| *type_name == name)
}

/// The members of an object; none for any other value.
fn members_of(raw: Raw<'_>) -> Entries<'_> {
    if first_byte(raw) != b'{' {
        return Vec::new();
    }
    raw.members().unwrap_or_default()
}

/// Go and .NET programs write null for each member that is absent.
fn is_null(raw: Raw<'_>) -> bool {
    first_byte(raw) == b'n'
}

fn names_a_type(raw: Raw<'_>) -> bool {
    members_of(raw).iter().any(|(name, _)| type_index(name).is_some())
}

/// The index in `TYPES` and the text of the only member that is named like a type and is not null.
fn type_member<'a>(members: &[(String, Raw<'a>)]) -> Option<(usize, Raw<'a>)> {
    let present = members.iter().filter(|(_, raw)| !is_null(*raw));
    let mut typed = present.filter_map(|(name, raw)| type_index(name).map(|at| (at, *raw)));
    let first = typed.next()?;
    typed.next().is_none().then_some(first)
}

/// The type of a typed value of the right shape.
fn type_of(raw: Raw<'_>) -> Option<&'static str> {
    let (at, inner) = type_member(&members_of(raw))?;
    TYPES[at].1.contains(&first_byte(inner)).then_some(TYPES[at].0)
}

/// The typed members under `Item`, also inside a put request, unless `Item` is itself an attribute.
fn exported_item<'a>(members: &[(String, Raw<'a>)]) -> Option<Entries<'a>> {
    let mut present = members.iter().filter(|(_, raw)| !is_null(*raw));
    let &(ref name, raw) = present.next()?;
    if present.next().is_some() {
        return None;
    }
    // A lone attribute is the key, which is never a map. So `M` here is the name of the key.
    if first_byte(raw) != b'{' || type_of(raw).is_some_and(|type_name| type_name != "M") {
        return None;
    }
    let inner = raw.members().ok()?;
    match name.as_str() {
        "PutRequest" => return exported_item(&inner),
        "Item" => {}
        _ => return None,
    }
    inner.iter().any(|(_, raw)| type_of(*raw).is_some()).then_some(inner)
}

/// One line of an incremental export.
struct Exported<'a> {
    keys: Raw<'a>,
    /// Absent if the item was deleted.
    new_image: Option<Raw<'a>>,
}

fn exported_change<'a>(members: &[(String, Raw<'a>)]) -> Option<Exported<'a>> {
    const NAMES: [&str; 4] = ["Metadata", "Keys", "NewImage", "OldImage"];
    let member = |wanted: &str| members.iter().find(|(name, _)| name == wanted).map(|(_, raw)| *raw);
    let known = members.iter().all(|(name, _)| NAMES.contains(&name.as_str()));
    let exported = known && type_of(member("Metadata")?).is_none();
    exported.then_some(Exported { keys: member("Keys")?, new_image: member("NewImage") })
}

fn typed_value(raw: Raw<'_>, levels: usize) -> Result<AttributeValue, ValueError> {
    let members = members_of(raw);
    // In a CSV cell, such an object is a plain map, and ignoring its other members would lose them.
    if members.iter().any(|(name, _)| type_index(name).is_none()) {
        return Err(ValueError::Untyped);
    }
    let (at, inner) = type_member(&members).ok_or(ValueError::Untyped)?;
    let (type_name, first_bytes, wanted) = TYPES[at];
    if !first_bytes.contains(&first_byte(inner)) {
        return Err(ValueError::Shape { type_name, wanted });
    }
    Ok(match type_name {
        "S" => AttributeValue::S(string(inner)?),
        "N" => AttributeValue::N(number(inner)?),
        "B" => AttributeValue::B(base64(inner)?),
        "BOOL" => AttributeValue::Bool(first_byte(inner) == b't'),
        "NULL" => AttributeValue::Null,
        "M" => map(inner, levels, typed_value)?,
        "L" => list(inner, levels, typed_value)?,
        "SS" => AttributeValue::Ss(set(inner, type_name, wanted, string)?),
        "NS" => AttributeValue::Ns(set(inner, type_name, wanted, number)?),
        "BS" => AttributeValue::Bs(set(inner, type_name, wanted, base64)?),
        _ => unreachable!("TYPES lists no other"),
    })
}

fn set<T: Ord>(
    raw: Raw<'_>,
    type_name: &'static str,
    wanted: &'static str,
    member: impl Fn(Raw<'_>) -> Result<T, ValueError>,
) -> Result<Vec<T>, ValueError> {
    let elements = raw.elements().map_err(invalid_text)?;
    if elements.iter().any(|raw| first_byte(*raw) != b'"') {
        return Err(ValueError::Shape { type_name, wanted });
    }
    sorted_set(elements.into_iter().map(member).collect::<Result<Vec<T>, ValueError>>()?)
}

fn sorted_set<T: Ord>(mut members: Vec<T>) -> Result<Vec<T>, ValueError> {
    members.sort();
    if members.is_empty() {
        return Err(ValueError::EmptySet);
    }
    if members.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(ValueError::RepeatedMember);
    }
    Ok(members)
}

fn number(raw: Raw<'_>) -> Result<Number, ValueError> {
    Ok(Number::parse(&string(raw)?)?)
}

fn base64(raw: Raw<'_>) -> Result<Vec<u8>, ValueError> {
    BASE64.decode(string(raw)?).map_err(|error| ValueError::Base64(error.to_string()))
}

fn checked_key(attributes: &Attributes, schema: &KeySchema) -> Result<Vec<u8>, LineError> {
    let keys = [
        (Some(&schema.partition), limits::PARTITION_KEY_BYTES_MAX),
        (schema.sort.as_ref(), limits::SORT_KEY_BYTES_MAX),
    ];
    for (key, bytes_max) in keys {
        let Some(key) = key else { continue };
        let name = key.name.clone();
        let Some(value) = attributes.get(&key.name) else { return Err(LineError::KeyMissing { name }) };
        if value.type_name() != key.key_type.name() {
            let found = value.type_name();
            let wanted = key.key_type.name();
            return Err(LineError::KeyType { name, found, wanted });
        }
        let bytes = value.size_bytes();
        if !(1..=bytes_max).contains(&bytes) {
            return Err(LineError::KeySize { name, bytes, bytes_max });
        }
    }
    Ok(encode_item_key(schema, attributes).expect("both key attributes are there, of the right types"))
}

#[cfg(test)]
mod tests;
