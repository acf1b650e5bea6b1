//! Decides what a record cannot show by itself, by reading sources a second time.
//!
//! Each question is asked only when a record raises it, and only once, so most imports read their input once. The
//! answers do not depend on the order of files or rows.

use super::{Feed, Origin, Sink};
use crate::convert::decimal_mark::DecimalMark;
use crate::input::Text;
use crate::records::{Notation, Records};
use std::io;
use std::ops::ControlFlow;

/// How much of a CSV file is searched for its decimal mark.
const SEARCHED_BYTES_MAX: u64 = 8 * 1024 * 1024;

type Open<'a> = Box<dyn Fn(usize) -> io::Result<Text> + 'a>;

/// A second reader of all sources of one import.
pub struct LookAhead<'a> {
    pub(super) names: Vec<String>,
    open: Open<'a>,
    /// Whether all batches are for one table, or why that is not so.
    single_table: Option<Result<(), String>>,
    /// The index of each source with scan or query output so far, and whether it ends with a pagination token.
    pub(super) pages: Vec<(usize, bool)>,
}

impl<'a> LookAhead<'a> {
    /// For the sources with these names. `open` starts at the beginning of the source with the given index.
    pub fn new(names: Vec<String>, open: impl Fn(usize) -> io::Result<Text> + 'a) -> LookAhead<'a> {
        LookAhead { names, open: Box::new(open), single_table: None, pages: Vec::new() }
    }

    /// Reports scan or query output that lacks its last page, once all sources have been read.
    pub fn report_missing_pages(&self, sink: &mut impl Sink) -> ControlFlow<()> {
        // A folder lists `10.json` before `9.json`.
        let by_number =
            self.pages.iter().max_by_key(|(index, _)| (self.names[*index].len(), &self.names[*index]));
        let (Some((_, true)), Some(&(source, true))) = (self.pages.last(), by_number) else {
            return ControlFlow::Continue(());
        };
        let reason = "this scan or query output is incomplete: it ends with a LastEvaluatedKey or NextToken; add the \
                      following pages, or remove that member if these items are all you want";
        sink.fault(Origin { source, line: 1 }, reason.to_owned())
    }

    /// Checks that a `batch-write-item` request listed under `table` belongs in the feed's table. Another name is
    /// accepted only if it is the sole one in the whole import.
    pub(super) fn check_table(&mut self, feed: &Feed, table: &str) -> Result<(), String> {
        if table == feed.table {
            return Ok(());
        }
        if table.is_empty() {
            return Err("this request is listed under a malformed or empty table name".to_owned());
        }
        let single_table = self.single_table.take().unwrap_or_else(|| self.search_tables(feed, table));
        let reason = |why| format!("this request is listed under another table, {table:?}, and {why}");
        self.single_table.insert(single_table).clone().map_err(reason)
    }

    fn search_tables(&self, feed: &Feed, table: &str) -> Result<(), String> {
        for (index, name) in self.names.iter().enumerate() {
            let found = match (self.open)(index).and_then(|text| feed.records(text)) {
                // Such a source is rejected as a whole.
                Err(error) if error.kind() == io::ErrorKind::InvalidData => continue,
                records => records.and_then(|mut records| records.has_other_table(table)),
            };
            if found.map_err(|error| format!("{name} cannot be searched for further tables: {error}"))? {
                return Err("the import has requests for several; import them into that table".to_owned());
            }
        }
        Ok(())
    }

    /// Whether a CSV source, open as `records`, has decimal points, so that `1.250` is 1.25.
    pub(super) fn has_decimal_points(&self, feed: &Feed, index: usize, records: &Records) -> bool {
        if records.delimiter() == Some(b',') {
            return true;
        }
        // Spreadsheets write semicolons where the comma is the decimal mark. ImportTable has no option to say
        // otherwise, so there points are assumed, as in DynamoDB.
        let mut has_points =
            records.delimiter() != Some(b';') || matches!(feed.notation, Some(Notation::CsvAs(_)));
        let Ok(mut ahead) = (self.open)(index).and_then(|text| feed.records(text)) else { return false };
        // The import itself reports a source that cannot be read further.
        while let Ok(Some(marks)) = ahead.next_decimal_marks(SEARCHED_BYTES_MAX) {
            if marks.contains(&DecimalMark::Comma) {
                return false;
            }
            has_points |= marks.contains(&DecimalMark::Point);
        }
        has_points
    }
}
