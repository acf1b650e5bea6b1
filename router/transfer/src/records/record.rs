//! What the reader of each format yields.

use super::json::VALUE_BYTES_MAX;
use crate::convert::Change;
use evenkeel_model::limits::{ITEM_BYTES_MAX, NESTING_LEVELS_MAX};

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error("the record is longer than {VALUE_BYTES_MAX} bytes; the item size limit is 409600")]
    TooLong,
    #[error(
        "this is not UTF-8 at byte {0}; save the file as UTF-8, or name its encoding, as in --encoding windows-1252"
    )]
    NotUtf8(usize),
    #[error("the file is truncated: it ends inside a list")]
    Unclosed,
    #[error("a quote is opened here and not closed; close it, or double it if it belongs to the text")]
    Unquoted,
    #[error("this line repeats the header, as in concatenated files; it is not an item")]
    RepeatedHeader,
    /// A quoted cell goes on after its closing quote.
    #[error(
        r#"text follows a closing quote; quote the whole cell, and write each quote in it as "" (not \")"#
    )]
    TextAfterQuote,
    /// A row over several lines with the wrong number of cells.
    #[error(
        "a quote opened here ends on a later line, and the row does not match the header; check the quotes"
    )]
    QuotedRows,
    /// A quote in an unquoted cell, after a row with an unclosed quote.
    #[error("a quote on this line may close that of an earlier bad line; check the quotes of both")]
    StrayQuote,
    /// No item has so many values.
    #[error("the record is too large: it has more values than fit an item of {ITEM_BYTES_MAX} bytes")]
    TooManyValues,
    /// No item has so long a string.
    #[error("a string is longer than any item; the item size limit is {ITEM_BYTES_MAX} bytes")]
    LongString,
    /// No item nests so deep.
    #[error("lists and maps nest at most {NESTING_LEVELS_MAX} levels deep")]
    TooDeep,
    #[error("malformed Ion: {0}")]
    Ion(&'static str),
}

impl Unreadable {
    pub(crate) const ION_UNCLOSED: Unreadable = Unreadable::Ion("a bracket, quote or comment is not closed");
}

pub struct Record {
    /// The line that it begins on or, if it is malformed, the one with the fault; from 1.
    pub line: u64,
    pub change: Result<Change, String>,
}
