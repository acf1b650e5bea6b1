//! Converts a CSV row to an item.
//!
//! Cells are untyped. Table and index keys have their declared types; other columns have the type given by the caller
//! or header, or S. An empty cell is an absent attribute.

use super::decimal_mark::{DecimalMark, ambiguous_point, unexpected_comma};
use super::{Change, LineError, ValueError, check_size, plain_value, put, sorted_set, typed_value};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_json::Raw;
use evenkeel_model::limits::{ITEM_BYTES_MAX, NESTING_LEVELS_READ_MAX};
use evenkeel_model::{Attribute, AttributeValue, Attributes, KeySchema, KeyType, Number};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CellType {
    /// Verbatim text.
    S,
    /// A number.
    N,
    /// Base64.
    B,
    /// `true` or `false`, in any case.
    Bool,
    /// `true` or `null`, in any case.
    Null,
    /// JSON for the type of this name: M, L, SS, NS or BS.
    Collection(&'static str),
}

impl CellType {
    /// Splits a column name like `price (N)`, as the DynamoDB console writes them.
    pub fn split_header(header: &str) -> Option<(&str, CellType)> {
        let (name, type_name) = header.strip_suffix(')')?.rsplit_once('(')?;
        Some((name.trim_end(), CellType::from_name(type_name)?)).filter(|(name, _)| !name.is_empty())
    }

    /// Splits a column name like `price:N`, as options such as `--column` write a type.
    pub fn split_option(header: &str) -> Option<(&str, CellType)> {
        let (name, type_name) = header.rsplit_once(':')?;
        Some((name.trim_end(), CellType::from_name(type_name.trim_start())?))
            .filter(|(name, _)| !name.is_empty())
    }

    pub fn name(self) -> &'static str {
        match self {
            CellType::S => "S",
            CellType::N => "N",
            CellType::B => "B",
            CellType::Bool => "BOOL",
            CellType::Null => "NULL",
            CellType::Collection(name) => name,
        }
    }

    pub fn from_name(name: &str) -> Option<CellType> {
        let collection = ["M", "L", "SS", "NS", "BS"].into_iter().find(|known| *known == name);
        match name {
            "BOOL" => Some(CellType::Bool),
            "NULL" => Some(CellType::Null),
            _ => {
                collection.map(CellType::Collection).or_else(|| KeyType::from_name(name).map(CellType::from))
            }
        }
    }
}

impl From<KeyType> for CellType {
    fn from(key_type: KeyType) -> CellType {
        match key_type {
            KeyType::S => CellType::S,
            KeyType::N => CellType::N,
            KeyType::B => CellType::B,
        }
    }
}

/// A column: the name of an attribute, and the type of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub cell_type: CellType,
}

/// How many leading columns have no name. pandas and R write row labels there, which are not attributes.
pub fn row_labels(columns: &[Column]) -> usize {
    columns.iter().take_while(|column| column.name.is_empty()).count()
}

/// The cells of a row that are read as numbers, with their columns.
pub fn numbers<'a, 'c>(
    columns: &'c [Column],
    cells: impl Iterator<Item = &'a str>,
) -> impl Iterator<Item = (&'c Column, &'a str)> {
    columns.iter().zip(cells).filter(|(column, _)| column.cell_type == CellType::N)
}

/// The error for the first number of a row whose value depends on the decimal mark.
pub fn ambiguity<'a>(columns: &[Column], cells: impl Iterator<Item = &'a str>) -> Option<LineError> {
    numbers(columns, cells).find_map(|(column, cell)| {
        ambiguous_point(cell).map(|reason| LineError::Attribute { name: column.name.clone(), reason })
    })
}

/// Converts a row to an item, validated against the schema and item limits. `decimal_mark` is the one that the user has
/// given; the default is a point.
///
/// # Errors
/// The first validation error.
pub fn change<'a>(
    columns: &[Column],
    cells: impl ExactSizeIterator<Item = &'a str>,
    decimal_mark: Option<DecimalMark>,
    schema: &KeySchema,
) -> Result<Change, LineError> {
    let count = cells.len();
    let mut bytes = 0;
    let mut attributes = Vec::with_capacity(columns.len());
    for (at, cell) in cells.enumerate().skip(row_labels(columns)).filter(|(_, cell)| !cell.is_empty()) {
        // A trailing delimiter produces empty cells without a column.
        let Some(Column { name, cell_type }) = columns.get(at).filter(|column| !column.name.is_empty())
        else {
            return Err(LineError::NoColumn { cell: at + 1 });
        };
        let value = match cell_type {
            CellType::N => number(cell, decimal_mark).map(AttributeValue::N),
            _ => value(cell, *cell_type),
        };
        let value = value.map_err(|reason| LineError::Attribute { name: name.clone(), reason })?;
        bytes += value.size_bytes();
        if bytes > 2 * ITEM_BYTES_MAX {
            // Not worth converting further for its exact size.
            return Err(ValueError::ItemSize.into());
        }
        attributes.push(Attribute { name: name.clone(), value });
    }
    if count < columns.len() {
        return Err(LineError::ShortRow { cells: count, columns: columns.len() });
    }
    put(Attributes::new(attributes), schema)
}

fn number(cell: &str, decimal_mark: Option<DecimalMark>) -> Result<Number, ValueError> {
    if let Some(mark) = decimal_mark {
        return mark.parse(cell);
    }
    DecimalMark::Point.parse(cell).map_err(|error| match error {
        ValueError::NotANumber(cell) if DecimalMark::shown_by(&cell).is_some() => unexpected_comma(cell),
        error => error,
    })
}

/// Parses a cell.
///
/// # Errors
/// If it is not of this type.
pub fn value(cell: &str, cell_type: CellType) -> Result<AttributeValue, ValueError> {
    Ok(match cell_type {
        CellType::S => AttributeValue::S(cell.to_owned()),
        CellType::N => AttributeValue::N(DecimalMark::Point.parse(cell)?),
        CellType::B => AttributeValue::B(
            BASE64.decode(cell.trim()).map_err(|error| ValueError::Base64(error.to_string()))?,
        ),
        CellType::Null => match cell.trim().to_ascii_lowercase().as_str() {
            "true" | "null" => AttributeValue::Null,
            _ => return Err(ValueError::Shape { type_name: "NULL", wanted: "true or null" }),
        },
        CellType::Collection(type_name) => collection(cell.trim(), type_name)?,
        CellType::Bool => match cell.trim().to_ascii_lowercase().as_str() {
            "true" => AttributeValue::Bool(true),
            "false" => AttributeValue::Bool(false),
            _ => return Err(ValueError::Shape { type_name: "BOOL", wanted: "true or false" }),
        },
    })
}

/// A map, list or set in JSON, plain or typed. A set may also be written in braces.
fn collection(cell: &str, type_name: &'static str) -> Result<AttributeValue, ValueError> {
    check_size(cell).map_err(|_| ValueError::ItemSize)?;
    let shape = || ValueError::Shape {
        type_name,
        wanted: if type_name == "M" { "a JSON object" } else { "a JSON array" },
    };
    let braced =
        cell.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).filter(|_| type_name.ends_with('S'));
    let text = braced.map_or_else(|| cell.to_owned(), |members| format!("[{members}]"));
    let cell = Raw::new(&text).map_err(|_| shape())?;
    let wrapped = format!("{{\"{type_name}\":{text}}}");
    match typed_value(Raw::new(&wrapped).map_err(|_| shape())?, NESTING_LEVELS_READ_MAX) {
        Err(ValueError::Untyped | ValueError::Shape { .. }) => {}
        typed => return typed,
    }
    match plain_value(cell, NESTING_LEVELS_READ_MAX)? {
        AttributeValue::L(members) if type_name == "NS" => {
            let number =
                |member| if let AttributeValue::N(number) = member { Ok(number) } else { Err(shape()) };
            sorted_set(members.into_iter().map(number).collect::<Result<_, _>>()?).map(AttributeValue::Ns)
        }
        value if value.type_name() == type_name => Ok(value),
        _ => Err(shape()),
    }
}
