//! Parses a source's records, in any format, into table changes.

mod csv;
mod ion;
mod json;
mod record;
mod scanner;

use crate::convert::cells::{self, CellType, Column};
use crate::convert::decimal_mark::DecimalMark;
use crate::convert::{self, Format, LineError};
use crate::input::Text;
use csv::{AmbiguousHeader, Header, Rows, Suffixes, UnclearHeader};
use evenkeel_model::{KeyAttribute, KeySchema};
use ion::{BinaryStream, TextStream, begins_ion};
use json::Values;
pub use record::{Record, Unreadable};
use std::collections::{BTreeSet, HashSet};
use std::io;
use std::sync::Arc;

/// How much of a text that does not begin as JSON is searched for a header.
const SEARCHED_BYTES_MAX: usize = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notation {
    /// JSON, in a known format or in that of its first object.
    Json(Option<Format>),
    Ion,
    /// CSV. The first row that names the keys is the header, and determines the delimiter.
    Csv,
    CsvAs(CsvDialect),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsvDialect {
    pub delimiter: u8,
    /// The column names; if `None`, the first row has them.
    pub header: Option<Arc<[String]>>,
}

#[derive(Debug, thiserror::Error)]
enum NotationError {
    #[error(
        "neither JSON nor CSV with a header: none of the first lines names the key {keys}; the first is {first:?}"
    )]
    Unknown { keys: String, first: String },
    #[error(
        "the header is not UTF-8; save the file as UTF-8, or name its encoding, as in --encoding windows-1252"
    )]
    HeaderNotUtf8,
    #[error(
        "no header was found, and the file has NUL bytes; if it is UTF-16 without a byte order mark, save it as UTF-8, \
         or add --encoding utf-16le"
    )]
    NotText,
    #[error("a quote is opened in the header and not closed")]
    HeaderOpen,
    #[error("in the header: {0}")]
    Header(Unreadable),
    #[error("this is a tar archive; unpack it, and import the files in it")]
    Archive,
    #[error("this is the table or text output of `aws`; run it again with --output json")]
    PrintedByAws,
    #[error(transparent)]
    Ambiguous(#[from] AmbiguousHeader),
    #[error(transparent)]
    Unclear(UnclearHeader),
    #[error("column {0:?} appears twice in the header")]
    DuplicateColumn(String),
    #[error("--column {0}: the header has no such column")]
    NoColumn(String),
    #[error(
        "--column {name}: the header has this name only in other letter cases, as {similar:?}; give the exact one"
    )]
    OtherLetterCase { name: String, similar: Vec<String> },
}

pub enum Records {
    Ion(TextStream),
    BinaryIon(BinaryStream),
    Json {
        values: Values,
        /// Their format, once it is known.
        format: Option<Format>,
    },
    Csv {
        rows: Box<Rows>,
        columns: Vec<Column>,
        /// A skipped row label was more than a row number.
        has_lost_labels: bool,
        /// A skipped line above the header looks like a row.
        follows_row: bool,
        warnings: Vec<String>,
        /// Why the header cannot be used, until a row has been rejected for it.
        header_error: Option<String>,
        /// The decimal mark, if the user has given it.
        decimal_mark: Option<DecimalMark>,
        /// A number in the last row that depends on an unknown decimal mark.
        ambiguity: Option<LineError>,
    },
}

fn keys(schema: &KeySchema) -> impl Iterator<Item = &KeyAttribute> {
    std::iter::once(&schema.partition).chain(&schema.sort)
}

impl Records {
    /// Reads records in the given or detected format. `typed` gives the types of CSV columns other than table keys and
    /// those in `declared`, whose types the table defines.
    ///
    /// # Errors
    /// An I/O error; a header that is missing or cannot be used.
    pub fn new(
        mut text: Text,
        notation: Option<Notation>,
        schema: &KeySchema,
        declared: &[KeyAttribute],
        typed: &[Column],
    ) -> io::Result<Records> {
        let names: Vec<&str> = keys(schema).map(|key| key.name.as_str()).collect();
        let header = match &notation {
            Some(Notation::Ion) => return ion::open(text),
            None if begins_ion(&mut text)? => return ion::open(text),
            Some(Notation::Json(_)) => None,
            Some(Notation::CsvAs(form)) => Some(known_header(&mut text, form, &names)?),
            None | Some(Notation::Csv) => find_header(&mut text, notation.is_some(), &names)?,
        };
        match header {
            Some(header) => {
                let declared: Vec<&KeyAttribute> = keys(schema).chain(declared).collect();
                let (spelled, warnings) = with_given_spelling(&header, &names, &declared, typed);
                let suffixes = Suffixes::new(&spelled, &declared, typed);
                // For ImportTable, DynamoDB defines that the header has only names.
                if !matches!(notation, Some(Notation::CsvAs(_))) {
                    suffixes.check(header.delimiter()).or_else(|error| invalid(error.into()))?;
                }
                let columns = columns(&spelled, &suffixes, typed).or_else(invalid)?;
                let header_error = (!header.names.is_empty() && !header.has_keys(&names))
                    .then(|| format!("the header {:?} lacks the key {}", header.names, names.join(" or ")));
                let rows = Box::new(Rows::new(text, &header));
                Ok(Records::Csv {
                    rows,
                    columns,
                    has_lost_labels: false,
                    follows_row: header.follows_row,
                    warnings,
                    header_error,
                    decimal_mark: None,
                    ambiguity: None,
                })
            }
            None => {
                let format = if let Some(Notation::Json(format)) = notation { format } else { None };
                Ok(Records::Json { values: Values::new(text, names[0]), format })
            }
        }
    }

    /// The table under which a `batch-write-item` file lists the last record.
    pub(crate) fn table(&self) -> Option<&str> {
        if let Records::Json { values, .. } = self { values.table() } else { None }
    }

    /// Reads on, without converting records, to find a batch for any table but this one.
    pub(crate) fn has_other_table(&mut self, table: &str) -> io::Result<bool> {
        let Records::Json { values, .. } = self else { return Ok(false) };
        loop {
            let has_ended = values.next_value()?.is_none();
            let is_found = values.has_other_table(table);
            if is_found || has_ended {
                return Ok(is_found);
            }
        }
    }

    /// The error for the last record, unless the source has decimal points.
    pub(crate) fn ambiguity(&self) -> Option<&LineError> {
        if let Records::Csv { ambiguity, .. } = self { ambiguity.as_ref() } else { None }
    }

    pub(crate) fn delimiter(&self) -> Option<u8> {
        if let Records::Csv { rows, .. } = self { Some(rows.delimiter) } else { None }
    }

    /// The decimal marks that the next row shows; `None` at the end or beyond this offset.
    pub(crate) fn next_decimal_marks(&mut self, offset_max: u64) -> io::Result<Option<Vec<DecimalMark>>> {
        let Records::Csv { rows, columns, .. } = self else { return Ok(None) };
        if rows.offset() > offset_max {
            return Ok(None);
        }
        Ok(rows.next_row()?.map(|row| {
            let numbers = cells::numbers(columns, row.cells.into_iter().flatten());
            numbers.filter_map(|(_, cell)| DecimalMark::shown_by(cell)).collect()
        }))
    }

    /// The line that is read, from 1.
    pub fn line(&self) -> u64 {
        match self {
            Records::Ion(stream) => stream.line(),
            Records::BinaryIon(stream) => stream.line(),
            Records::Json { values, .. } => values.line(),
            Records::Csv { rows, .. } => rows.line(),
        }
    }

    /// What the user should know about the source.
    pub fn warnings(&self) -> &[String] {
        if let Records::Csv { warnings, .. } = self { warnings } else { &[] }
    }

    /// What was skipped although it may be data, once all of the source has been read.
    pub fn skipped(&self) -> Option<&'static str> {
        match self {
            Records::Csv { has_lost_labels: true, .. } => {
                Some("leading columns without a name were skipped; name them in the header, or remove them")
            }
            Records::Csv { follows_row: true, .. } => Some(
                "the line above the header was skipped, but looks like a row; move it below the header, or remove it",
            ),
            Records::Json { values, .. } if values.has_lost_members => Some(
                "an object without the key was read as a list of items, and its other members were skipped; add the \
                 key, or remove those members",
            ),
            _ => None,
        }
    }

    /// For scan or query output that has been read, whether its last page has a pagination token.
    pub fn has_next_page(&self) -> Option<bool> {
        let Records::Json { values, .. } = self else { return None };
        values.has_pages.then_some(values.has_next_page)
    }

    pub fn next_record(&mut self, schema: &KeySchema) -> io::Result<Option<Record>> {
        match self {
            Records::Ion(stream) => stream.next_record(schema),
            Records::BinaryIon(stream) => stream.next_record(schema),
            Records::Csv {
                rows, columns, has_lost_labels, header_error, decimal_mark, ambiguity, ..
            } => {
                *ambiguity = None;
                let header_error = header_error.take().map(|reason| Record { line: 1, change: Err(reason) });
                let Some(row) = rows.next_row()? else { return Ok(header_error) };
                let change = match row.cells {
                    Ok(cells) => {
                        let mut labels = cells.clone().take(cells::row_labels(columns));
                        *has_lost_labels |=
                            labels.any(|label| !label.bytes().all(|byte| byte.is_ascii_digit()));
                        if decimal_mark.is_none() {
                            *ambiguity = cells::ambiguity(columns, cells.clone());
                        }
                        cells::change(columns, cells, *decimal_mark, schema)
                            .map_err(|error| error.to_string())
                    }
                    Err(reason) => Err(reason.to_string()),
                };
                Ok(Some(Record { line: row.line, change }))
            }
            Records::Json { values, format } => {
                let Some(value) = values.next_value()? else { return Ok(None) };
                Ok(Some(json_record(&value, format, schema)))
            }
        }
    }
}

/// The tables under which a `batch-write-item` file lists requests; none for any other text.
///
/// # Errors
/// An I/O error.
pub fn batch_tables(mut text: Text) -> io::Result<BTreeSet<String>> {
    let mut tables = BTreeSet::new();
    if !matches!(text.skip_while(|byte| byte.is_ascii_whitespace())?, Some(b'{' | b'[')) {
        return Ok(tables);
    }
    let mut values = Values::new(text, "");
    while values.next_value()?.is_some() {
        tables.extend(values.table().filter(|table| !table.is_empty()).map(str::to_owned));
    }
    Ok(tables)
}

fn json_record(value: &json::Value<'_>, format: &mut Option<Format>, schema: &KeySchema) -> Record {
    let mut line = value.line;
    let change = value.text.map_err(|reason| reason.to_string()).and_then(|text| {
        convert::check_size(text).map_err(|reason| reason.to_string())?;
        let detected = format.or_else(|| convert::detect(text, &schema.partition.name));
        let change = convert::change(text, detected.unwrap_or(Format::Plain), schema);
        // A bad line must not determine the format of later ones.
        if change.is_ok() {
            *format = detected;
        }
        change.map_err(|mut error| {
            if let LineError::Json { line: of_value, column, .. } = &mut error {
                line += *of_value as u64 - 1;
                *column += if *of_value == 1 { value.column } else { 0 };
            }
            let rest = if value.line_lost { "; what follows on this line was not read" } else { "" };
            format!("{error}{rest}")
        })
    });
    Record { line, change }
}

fn invalid<T>(error: NotationError) -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::InvalidData, error))
}

fn known_header(text: &mut Text, form: &CsvDialect, keys: &[&str]) -> io::Result<Header> {
    let is_last = read_first_lines(text)?;
    if form.header.is_none()
        && let Some(found) = Header::find(text.buffered(), is_last, keys, Some(form.delimiter))
    {
        return found.or_else(|error| invalid(NotationError::Unclear(error)));
    }
    match Header::known(text.buffered(), is_last, form) {
        Some(Ok(header)) => Ok(header),
        Some(Err(Unreadable::NotUtf8(_))) => invalid(NotationError::HeaderNotUtf8),
        Some(Err(reason)) => invalid(NotationError::Header(reason)),
        None => invalid(NotationError::HeaderOpen),
    }
}

/// Reads the lines that can hold a header, and returns whether the text has ended.
fn read_first_lines(text: &mut Text) -> io::Result<bool> {
    while text.buffered().len() <= SEARCHED_BYTES_MAX && !Header::is_decidable(text.buffered()) {
        if !text.read_more()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The header of a text that is CSV; `None` if it is JSON.
fn find_header(text: &mut Text, is_csv: bool, keys: &[&str]) -> io::Result<Option<Header>> {
    let begins_json = |line: &[u8]| !is_csv && matches!(line.trim_ascii_start(), [b'{' | b'[', ..]);
    let mut is_last = false;
    loop {
        let buffered = text.buffered();
        if begins_json(buffered) {
            return Ok(None);
        }
        if let Some(other) = other_format(buffered) {
            return invalid(other);
        }
        if Header::find(buffered, is_last, keys, None).is_some() {
            // A later line may name the keys too.
            is_last = is_last || read_first_lines(text)?;
            if let Some(found) = Header::find(text.buffered(), is_last, keys, None) {
                return found.map(Some).or_else(|error| invalid(NotationError::Unclear(error)));
            }
            continue;
        }
        let mut lines = buffered.split(|&byte| byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
        let first = lines.next().map(String::from_utf8_lossy);
        // A bad line before the first object is a bad line of JSON.
        if lines.any(begins_json) || (first.is_none() && is_last) {
            return Ok(None);
        }
        if is_last || buffered.len() > SEARCHED_BYTES_MAX {
            if buffered.contains(&0) {
                return invalid(NotationError::NotText);
            }
            // The keys may be there, beside a name in another encoding.
            if Header::find(String::from_utf8_lossy(buffered).as_bytes(), is_last, keys, None).is_some() {
                return invalid(NotationError::HeaderNotUtf8);
            }
            let first = first.unwrap_or_default().trim().chars().take(80).collect();
            return invalid(NotationError::Unknown { keys: keys.join(" and "), first });
        }
        is_last = !text.read_more()?;
    }
}

/// Recognizes formats often mistaken for JSON or CSV, whose lines may look like a header.
fn other_format(text: &[u8]) -> Option<NotationError> {
    if text.get(257..).is_some_and(|rest| rest.starts_with(b"ustar")) {
        return Some(NotationError::Archive);
    }
    let mut lines = text.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();
    let second = lines.next().unwrap_or_default();
    let as_text = first.contains(&b'\t') && second == b"ITEMS";
    let as_table = first.starts_with(b"---") && second.starts_with(b"|");
    let as_yaml =
        first.starts_with(b"ConsumedCapacity:") || (first == b"Items:" && second.starts_with(b"- "));
    (as_text || as_table || as_yaml).then_some(NotationError::PrintedByAws)
}

/// The header's names with the table's keys and the typed columns in their given letter case, and a warning for each that
/// differed. `declared` also has the keys of indexes.
fn with_given_spelling(
    header: &Header,
    keys: &[&str],
    declared: &[&KeyAttribute],
    typed: &[Column],
) -> (Vec<String>, Vec<String>) {
    let mut names = header.names.clone();
    let mut warnings = Vec::new();
    for key in keys {
        if let Some((at, found)) = header.column_of(key).filter(|(_, found)| !keys.contains(found)) {
            names[at] = names[at].replacen(found, key, 1);
            warnings
                .push(format!("column {found:?} was read as the key {key:?}, which differs in letter case"));
        }
    }
    let is_taken = |found: &str| {
        declared.iter().any(|key| key.name == found) || typed.iter().any(|column| column.name == found)
    };
    for Column { name, .. } in typed {
        if let Some((at, found)) = header.column_of(name)
            && !is_taken(found)
            && names[at] == header.names[at]
        {
            names[at] = names[at].replacen(found, name, 1);
            warnings.push(format!("column {found:?} was read as {name:?}, which differs in letter case"));
        }
    }
    (names, warnings)
}

fn columns(
    header: &[String],
    suffixes: &Suffixes<'_>,
    typed: &[Column],
) -> Result<Vec<Column>, NotationError> {
    let mut columns = Vec::with_capacity(header.len());
    let mut names = HashSet::new();
    for name in header {
        let (name, stated) = suffixes.split(name);
        if !name.is_empty() && !names.insert(name) {
            return Err(NotationError::DuplicateColumn(name.to_owned()));
        }
        let asked = typed.iter().find(|column| column.name == name).map(|column| column.cell_type);
        let cell_type = asked.or(stated).or(suffixes.declared_type(name)).unwrap_or(CellType::S);
        columns.push(Column { name: name.to_owned(), cell_type });
    }
    match typed.iter().find(|column| !names.contains(column.name.as_str())) {
        Some(missing) => Err(missing_column(missing.name.clone(), columns)),
        None => Ok(columns),
    }
}

fn missing_column(name: String, columns: Vec<Column>) -> NotationError {
    let lowercase = name.to_lowercase();
    let names = columns.into_iter().map(|column| column.name);
    let similar: Vec<String> = names.filter(|other| other.to_lowercase() == lowercase).collect();
    if similar.is_empty() {
        NotationError::NoColumn(name)
    } else {
        NotationError::OtherLetterCase { name, similar }
    }
}

#[cfg(test)]
mod tests;
