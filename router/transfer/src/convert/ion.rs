//! Converts a top-level Amazon Ion value in DynamoDB's export format to a change:
//!
//! ```text
//! {Item:{pk:"a",n:103.,seats:$dynamodb_NS::[1.,2.],photo:{{AAE=}}}}
//! {Record:{Keys:{pk:"a"},Metadata:{…},OldImage:{…},NewImage:{…}}}
//! ```
//!
//! `ion-rs` parses each value separately, so the stream's symbol table is kept here. Integers, decimals and floats
//! become numbers. Timestamps, symbols, clobs and S-expressions have no DynamoDB type and are rejected.

use super::{Change, LineError, ValueError, delete, put, replace, sorted_set};
use evenkeel_model::value::sorted_by_name;
use evenkeel_model::{Attribute, AttributeValue, Attributes, KeySchema, Number, NumberError, limits};
use ion_rs::v1_0::{self, RawValueRef};
use ion_rs::{
    Decoder, EncodingContext, IonError, IonType, LazyRawFieldExpr, LazyRawFieldName, LazyRawReader,
    LazyRawSequence, LazyRawStruct, LazyRawValue, RawStreamItem, RawSymbolRef,
};
use std::panic::{AssertUnwindSafe, catch_unwind};

pub const MARKER: &str = "$ion_1_0";
pub const BINARY_MARKER: [u8; 4] = [0xE0, 1, 0, 0xEA];
const SYMBOL_TABLE: &str = "$ion_symbol_table";
/// The symbols with the ids 1 to 9.
const SYSTEM_SYMBOLS: [&str; 9] = [
    "$ion",
    "$ion_1_0",
    SYMBOL_TABLE,
    "name",
    "version",
    "imports",
    "symbols",
    "max_id",
    "$ion_shared_symbol_table",
];
const SYMBOL_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Fields of the structs around an item, and of a symbol table.
const ENVELOPE_FIELDS_MAX: usize = 64;
/// Longest encoding of a number. Converting one takes quadratic time.
const NUMBER_BYTES_MAX: usize = 1024;

/// Parses the top-level values of one stream, in their order.
#[derive(Default)]
pub struct Parser {
    /// The local symbols, whose ids follow those of the system.
    symbols: Vec<Option<Box<str>>>,
    symbol_bytes: usize,
}

/// The change in a value; `None` for a version marker, a symbol table or padding.
type Parsed = Result<Option<Change>, LineError>;

/// Some fields of a struct, and the number of all.
type Fields<V, const N: usize> = ([Option<V>; N], usize);

impl From<IonError> for ValueError {
    fn from(error: IonError) -> ValueError {
        // The library writes several lines for each enclosing container. The innermost comes first.
        let text = error.to_string();
        let input = text.lines().find_map(|line| line.trim().strip_prefix("input="));
        let place = input.map(|input| format!(" at `{input}`")).unwrap_or_default();
        ValueError::Ion(format!("{}{place}", text.lines().next().unwrap_or_default()))
    }
}

impl From<IonError> for LineError {
    fn from(error: IonError) -> LineError {
        LineError::Value(error.into())
    }
}

fn malformed(reason: &str) -> ValueError {
    ValueError::Ion(reason.to_owned())
}

impl Parser {
    /// Parses one value of text. The caller has limited its depth and its number of values.
    pub fn text(&mut self, value: &str, schema: &KeySchema) -> Parsed {
        self.guarded::<v1_0::Text>(value.as_bytes(), schema)
    }

    /// Parses one binary value. Only as much of it is decoded as an item can hold.
    pub fn binary(&mut self, value: &[u8], schema: &KeySchema) -> Parsed {
        self.guarded::<v1_0::Binary>(value, schema)
    }

    /// A panic of the library on malformed input costs one record.
    fn guarded<D: Decoder>(&mut self, bytes: &[u8], schema: &KeySchema) -> Parsed {
        catch_unwind(AssertUnwindSafe(|| self.parse::<D>(bytes, schema)))
            .unwrap_or_else(|_| Err(malformed("the parser failed on this record").into()))
    }

    fn parse<D: Decoder>(&mut self, bytes: &[u8], schema: &KeySchema) -> Parsed {
        if bytes == MARKER.as_bytes() || bytes == BINARY_MARKER {
            *self = Parser::default();
            return Ok(None);
        }
        let context = EncodingContext::empty();
        let value = match <D::Reader<'_>>::new(context.get_ref(), bytes, true).next()? {
            RawStreamItem::Value(value) => value,
            RawStreamItem::VersionMarker(_) => return Err(malformed("only Ion 1.0 is supported").into()),
            RawStreamItem::EndOfStream(_) => return Ok(None),
        };
        if self.annotation::<D>(value)? == Some(SYMBOL_TABLE) {
            return self.load_symbols::<D>(value).map(|()| None).inspect_err(|_| *self = Parser::default());
        }
        let change = match self.find::<D, 2>(value, ["Item", "Record"])? {
            ([Some(item), _], 1) => put(self.item::<D>(item)?, schema)?,
            ([_, Some(record)], 1) => match self.find::<D, 2>(record, ["NewImage", "Keys"])?.0 {
                [Some(image), _] => replace(self.item::<D>(image)?, schema)?,
                [None, Some(keys)] => delete(&self.item::<D>(keys)?, schema)?,
                [None, None] => return Err(LineError::NotExported),
            },
            _ => return Err(LineError::NotExported),
        };
        Ok(Some(change))
    }

    fn load_symbols<D: Decoder>(&mut self, table: D::Value<'_>) -> Result<(), LineError> {
        let ([imports, symbols], _) = self.find::<D, 2>(table, ["imports", "symbols"])?;
        match imports.map(read::<D>).transpose()? {
            Some(RawValueRef::Symbol(name)) if self.resolve(name)? == SYMBOL_TABLE => {}
            Some(RawValueRef::List(shared)) if shared.iter().next().is_some() => {
                return Err(
                    malformed("shared symbol tables are not supported; write the file without them").into()
                );
            }
            _ => *self = Parser::default(),
        }
        let Some(RawValueRef::List(symbols)) = symbols.map(read::<D>).transpose()? else { return Ok(()) };
        for symbol in symbols.iter() {
            let text: Option<Box<str>> = match read::<D>(symbol?)? {
                RawValueRef::String(text) => Some(text.text().into()),
                _ => None,
            };
            self.symbol_bytes += 2 * size_of_val(&text) + text.as_deref().map_or(0, str::len);
            if self.symbol_bytes > SYMBOL_BYTES_MAX {
                return Err(malformed("the symbol table is too large; split the file").into());
            }
            self.symbols.push(text);
        }
        Ok(())
    }

    fn resolve<'a>(&'a self, symbol: RawSymbolRef<'a>) -> Result<&'a str, ValueError> {
        let id = match symbol {
            RawSymbolRef::Text(text) => return Ok(text),
            RawSymbolRef::SymbolId(id) => id,
        };
        let text = match id.checked_sub(SYSTEM_SYMBOLS.len() + 1) {
            Some(local) => self.symbols.get(local).and_then(Option::as_deref),
            None => id.checked_sub(1).map(|system| SYSTEM_SYMBOLS[system]),
        };
        text.ok_or_else(|| ValueError::Ion(format!("symbol ${id} is not defined")))
    }

    fn annotation<'a, 'top: 'a, D: Decoder>(
        &'a self,
        value: D::Value<'top>,
    ) -> Result<Option<&'a str>, ValueError> {
        if !value.has_annotations() {
            return Ok(None);
        }
        value.annotations().next().map(|symbol| self.resolve(symbol?)).transpose()
    }

    /// The fields of a struct with these names, and the number of all its fields.
    fn find<'top, D: Decoder, const N: usize>(
        &self,
        value: D::Value<'top>,
        names: [&str; N],
    ) -> Result<Fields<D::Value<'top>, N>, LineError> {
        let RawValueRef::Struct(fields) = read::<D>(value)? else { return Err(LineError::NotExported) };
        let mut found = [None; N];
        let mut count = 0;
        for field in fields.iter() {
            let LazyRawFieldExpr::NameValue(name, value) = field?;
            let name = self.resolve(name.read()?)?;
            if let Some(at) = names.iter().position(|wanted| *wanted == name) {
                found[at] = Some(value);
            }
            count += 1;
            if count > ENVELOPE_FIELDS_MAX {
                return Err(LineError::NotExported);
            }
        }
        Ok((found, count))
    }

    fn item<D: Decoder>(&self, value: D::Value<'_>) -> Result<Attributes, LineError> {
        let RawValueRef::Struct(fields) = read::<D>(value)? else { return Err(LineError::NotExported) };
        let mut converter = Converter { parser: self, bytes_left: limits::ITEM_BYTES_MAX };
        let mut attributes = Vec::new();
        for field in fields.iter() {
            let LazyRawFieldExpr::NameValue(name, value) = field?;
            let name = self.resolve(name.read()?)?;
            // Otherwise the item's size would not limit the number of fields.
            converter.charge(usize::from(name.is_empty()))?;
            let attribute = converter.attribute::<D>(name, value, limits::NESTING_LEVELS_READ_MAX);
            attributes.push(attribute.map_err(|reason| LineError::in_attribute(name, reason))?);
        }
        Ok(Attributes::new(attributes))
    }
}

/// Decodes a value, unless its type or length rules it out.
fn read<D: Decoder>(value: D::Value<'_>) -> Result<RawValueRef<'_, D>, ValueError> {
    match value.ion_type() {
        of if value.is_null() => Ok(RawValueRef::Null(of)),
        of @ (IonType::Timestamp | IonType::Clob | IonType::SExp) => Err(ValueError::IonType(of.to_string())),
        IonType::Int | IonType::Decimal if value.value_span().bytes().len() > NUMBER_BYTES_MAX => {
            Err(malformed("a number has more than 38 digits"))
        }
        _ => Ok(value.read()?),
    }
}

/// The number that a float in text stands for. Its digits are kept, unless they merely expand a binary fraction:
/// Amazon's C library writes 0.1 as `0.10000000000000000555e+0`.
fn text_float(text: &str, float: f64) -> Result<Number, NumberError> {
    let written = Number::parse(text)?;
    let is_expansion =
        float.fract() != 0.0 && Number::parse(&format!("{float:.19e}")).as_ref() == Ok(&written);
    if is_expansion { Number::parse(&format!("{float:e}")) } else { Ok(written) }
}

/// Converts the values of one item, and stops as soon as they exceed its size limit.
struct Converter<'a> {
    parser: &'a Parser,
    bytes_left: usize,
}

impl Converter<'_> {
    fn charge(&mut self, bytes: usize) -> Result<(), ValueError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(ValueError::ItemSize)?;
        Ok(())
    }

    fn attribute<D: Decoder>(
        &mut self,
        name: &str,
        value: D::Value<'_>,
        levels: usize,
    ) -> Result<Attribute, ValueError> {
        self.charge(name.len())?;
        Ok(Attribute { name: name.to_owned(), value: self.value::<D>(value, levels)? })
    }

    fn value<D: Decoder>(
        &mut self,
        value: D::Value<'_>,
        levels: usize,
    ) -> Result<AttributeValue, ValueError> {
        if let Some(annotation) = self.parser.annotation::<D>(value)? {
            return self.set::<D>(annotation, value);
        }
        let inner = levels.checked_sub(1).ok_or(ValueError::Nesting);
        match read::<D>(value)? {
            RawValueRef::List(list) => {
                let levels = inner?;
                let mut elements = Vec::new();
                self.charge(AttributeValue::L(Vec::new()).size_bytes())?;
                for element in list.iter() {
                    self.charge(1)?;
                    elements.push(self.value::<D>(element?, levels)?);
                }
                Ok(AttributeValue::L(elements))
            }
            RawValueRef::Struct(fields) => {
                let levels = inner?;
                let mut entries = Vec::new();
                self.charge(AttributeValue::M(Vec::new()).size_bytes())?;
                for field in fields.iter() {
                    let LazyRawFieldExpr::NameValue(name, value) = field?;
                    self.charge(1)?;
                    entries.push(self.attribute::<D>(self.parser.resolve(name.read()?)?, value, levels)?);
                }
                Ok(AttributeValue::M(sorted_by_name(entries)))
            }
            decoded => self.scalar(value, decoded),
        }
    }

    fn scalar<D: Decoder>(
        &mut self,
        value: D::Value<'_>,
        decoded: RawValueRef<'_, D>,
    ) -> Result<AttributeValue, ValueError> {
        let number = |text: String| Number::parse(&text).map(AttributeValue::N);
        let scalar = match decoded {
            RawValueRef::Null(_) => AttributeValue::Null,
            RawValueRef::Bool(flag) => AttributeValue::Bool(flag),
            RawValueRef::String(text) => AttributeValue::S(text.text().to_owned()),
            RawValueRef::Blob(bytes) => AttributeValue::B(bytes.to_vec()),
            RawValueRef::Int(integer) => number(integer.to_string())?,
            RawValueRef::Float(float) if value.encoding().is_text() => {
                let text = String::from_utf8_lossy(value.value_span().bytes()).replace('_', "");
                AttributeValue::N(text_float(&text, float)?)
            }
            RawValueRef::Float(float) => number(format!("{float:e}"))?,
            RawValueRef::Decimal(decimal) => {
                let sign = if decimal.is_less_than_zero() { "-" } else { "" };
                number(format!("{sign}{}e{}", decimal.coefficient().magnitude(), decimal.exponent()))?
            }
            _ => return Err(ValueError::IonType(value.ion_type().to_string())),
        };
        self.charge(scalar.size_bytes())?;
        Ok(scalar)
    }

    fn set<D: Decoder>(
        &mut self,
        annotation: &str,
        value: D::Value<'_>,
    ) -> Result<AttributeValue, ValueError> {
        let (type_name, wanted) = match annotation {
            "$dynamodb_SS" => ("SS", "a list of strings"),
            "$dynamodb_NS" => ("NS", "a list of numbers"),
            "$dynamodb_BS" => ("BS", "a list of blobs"),
            _ => return Err(malformed("an annotation must be $dynamodb_SS, $dynamodb_NS or $dynamodb_BS")),
        };
        let shape = ValueError::Shape { type_name, wanted };
        let RawValueRef::List(list) = read::<D>(value)? else { return Err(shape) };
        let mut texts = Vec::new();
        let mut numbers = Vec::new();
        let mut blobs = Vec::new();
        let mut has_empty = false;
        for member in list.iter() {
            let member = member?;
            if member.ion_type().is_container() {
                return Err(shape);
            }
            let member = self.scalar(member, read::<D>(member)?)?;
            // Empty members have no size, so the size limit would never stop them.
            if member.size_bytes() == 0 && std::mem::replace(&mut has_empty, true) {
                return Err(ValueError::RepeatedMember);
            }
            match (type_name, member) {
                ("SS", AttributeValue::S(text)) => texts.push(text),
                ("NS", AttributeValue::N(number)) => numbers.push(number),
                ("BS", AttributeValue::B(bytes)) => blobs.push(bytes),
                _ => return Err(shape),
            }
        }
        match type_name {
            "SS" => sorted_set(texts).map(AttributeValue::Ss),
            "NS" => sorted_set(numbers).map(AttributeValue::Ns),
            _ => sorted_set(blobs).map(AttributeValue::Bs),
        }
    }
}
