//! Decides whether the `(N)` of a column such as `price (N)` is its type, or a part of its name as in `Force (N)`.
//!
//! A header has types if a column that is known by its name, such as a key, has a suffix. The `:N` of `price:N` is
//! never read as a type, but is too likely to be meant as one to pass for a part of the name.

use crate::convert::cells::{CellType, Column};
use evenkeel_model::KeyAttribute;

/// A longer header is not repeated in full in an error.
const SHOWN_BYTES_MAX: usize = 300;

#[derive(Debug, thiserror::Error)]
#[error(
    "the header is ambiguous: the end of {column:?} may be a type or a part of the name. For types, put them in \
     parentheses, also the key's: `{as_types}`. For names, add their types as well: `{as_names}`"
)]
pub struct AmbiguousHeader {
    column: String,
    as_types: String,
    as_names: String,
}

pub struct Suffixes<'a> {
    header: &'a [String],
    /// The attributes whose types the table defines, its partition key first.
    declared: &'a [&'a KeyAttribute],
    /// The columns whose types the user has given.
    given: &'a [Column],
    are_types: bool,
}

impl<'a> Suffixes<'a> {
    pub fn new(header: &'a [String], declared: &'a [&'a KeyAttribute], given: &'a [Column]) -> Suffixes<'a> {
        let suffixes = Suffixes { header, declared, given, are_types: false };
        let mut names = header.iter().filter_map(|column| suffixes.without_suffix(column));
        let are_types = names.any(|name| suffixes.known_type(name).is_some());
        Suffixes { are_types, ..suffixes }
    }

    /// A column's name, and its type if the header states one.
    pub fn split<'c>(&self, column: &'c str) -> (&'c str, Option<CellType>) {
        let split =
            CellType::split_header(column).filter(|_| self.are_types && self.known_type(column).is_none());
        split.map_or((column, None), |(name, stated)| (name, Some(stated)))
    }

    pub fn declared_type(&self, name: &str) -> Option<CellType> {
        self.declared.iter().find(|key| key.name == name).map(|key| key.key_type.into())
    }

    /// Fails if nothing shows what a suffix means.
    pub fn check(&self, delimiter: char) -> Result<(), AmbiguousHeader> {
        let is_unclear = |column: &&String| {
            self.as_option(column).is_some() || !self.are_types && self.without_suffix(column).is_some()
        };
        let Some(first) = self.header.iter().find(is_unclear) else { return Ok(()) };
        let is_short = self.header.iter().map(|column| column.len() + 1).sum::<usize>() <= SHOWN_BYTES_MAX;
        let key = &self.declared[0].name;
        let is_key =
            |column: &String| column == key || self.as_option(column).is_some_and(|(name, _)| name == key);
        let rewrite = |as_names: bool| {
            let shown = self.header.iter().filter(|column| is_short || is_key(column) || *column == first);
            let cells = shown.map(|column| {
                let keeps_suffix = CellType::split_header(column).is_some()
                    && (as_names && !self.are_types || self.without_suffix(column).is_none());
                let cell_type = self.known_type(column).unwrap_or(CellType::S).name();
                let cell = match self.as_option(column) {
                    // The table needs its key, so that suffix is a type in either reading.
                    Some((name, stated)) if !as_names || is_key(column) => {
                        format!("{name} ({})", stated.name())
                    }
                    option if option.is_some() || is_key(column) || keeps_suffix => {
                        format!("{column} ({cell_type})")
                    }
                    _ => column.clone(),
                };
                if cell.contains([delimiter, '"']) {
                    format!("\"{}\"", cell.replace('"', "\"\""))
                } else {
                    cell
                }
            });
            let rest = (!is_short).then(|| "...".to_owned());
            cells.chain(rest).collect::<Vec<_>>().join(&delimiter.to_string())
        };
        Err(AmbiguousHeader { column: first.clone(), as_types: rewrite(false), as_names: rewrite(true) })
    }

    fn known_type(&self, name: &str) -> Option<CellType> {
        let given = self.given.iter().find(|column| column.name == name);
        given.map(|column| column.cell_type).or_else(|| self.declared_type(name))
    }

    /// A column's name and type, if it may be meant like the `price:N` of an option.
    fn as_option<'c>(&self, column: &'c str) -> Option<(&'c str, CellType)> {
        let (name, stated) = CellType::split_option(column)?;
        (self.known_type(column).is_none() && !self.header.iter().any(|other| other == name))
            .then_some((name, stated))
    }

    /// The name that a column has if its suffix is a type; `None` if it has none, or that cannot be a type.
    fn without_suffix<'c>(&self, column: &'c str) -> Option<&'c str> {
        let (name, _) = CellType::split_header(column)?;
        (self.known_type(column).is_none() && !self.header.iter().any(|other| other == name)).then_some(name)
    }
}
