//! Reads sources one after the other.

use crate::convert::Change;
use crate::convert::cells::Column;
use crate::input::{Reopen, Source, Text, manifest};
use crate::records::{Notation, Records};
use encoding_rs::Encoding;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::{KeyAttribute, KeySchema};
use std::io;
use std::ops::ControlFlow;

/// Stack of a thread that reads: unoptimised builds of the Ion parser use much of it for each level of nesting.
pub const READER_STACK_BYTES: usize = 16 * 1024 * 1024;
/// Longest reason for a rejection, which may quote a value.
const REASON_BYTES_MAX: usize = 1024;

/// Receives what a [`Feed`] reads.
pub trait Sink {
    /// Receives a record's change or error. Breaks to stop reading.
    fn record(&mut self, origin: Origin, change: Result<Change, String>) -> ControlFlow<()>;

    /// Takes a warning about the source of this name.
    fn warning(&mut self, name: &str, text: &str);
}

/// Import sources and parsing options.
pub struct Feed {
    /// The sources in their order.
    pub sources: Vec<Source>,
    /// The format; `None` detects it per source.
    pub notation: Option<Notation>,
    /// The encoding of text without a byte order mark, if not UTF-8.
    pub encoding: Option<&'static Encoding>,
    /// The types of non-string CSV columns.
    pub columns: Vec<Column>,
    /// The table that the records are for.
    pub table: String,
    /// Its keys.
    pub schema: KeySchema,
    /// The keys of its indexes.
    pub index_keys: Vec<KeyAttribute>,
}

/// Where a record of one of the sources begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The source's zero-based index.
    pub source: usize,
    /// The line, from 1.
    pub line: u64,
}

/// A source cannot be read further.
#[derive(Debug, thiserror::Error)]
#[error("{name}{}: {source}", line.map(|line| format!(":{line}")).unwrap_or_default())]
pub struct ReadFault {
    /// The source.
    pub name: String,
    /// The line being read, if reading had started.
    pub line: Option<u64>,
    /// The I/O error.
    pub source: io::Error,
}

impl Feed {
    /// A feed for a table, without sources or options.
    pub fn new(table: &TableRow) -> Feed {
        let local = table.duties.local.iter().map(|index| &index.sort);
        let global =
            table.duties.global.iter().flat_map(|index| index.key.partition.iter().chain(&index.key.sort));
        Feed {
            sources: Vec::new(),
            notation: None,
            encoding: None,
            columns: Vec::new(),
            table: table.name.clone(),
            schema: table.schema.clone(),
            index_keys: local.chain(global).cloned().collect(),
        }
    }

    /// Reads all records; breaks if the sink does. `count` receives the number of bytes read, before decompression.
    ///
    /// # Errors
    /// A source cannot be read further, or contradicts its manifest. Later ones are not read.
    pub fn read(
        &self,
        count: impl Fn(u64) + Clone + Send + 'static,
        sink: &mut impl Sink,
    ) -> Result<ControlFlow<()>, ReadFault> {
        for (index, source) in self.sources.iter().enumerate() {
            let item_count = if let Source::Exported(_, item_count) = source { *item_count } else { None };
            let text = source.open(self.encoding, count.clone());
            let (again, encoding) = (source.clone(), self.encoding);
            let reopen = source.bytes().map(|_| Box::new(move || again.open(encoding, |_| ())) as Reopen);
            if self.read_text(index, &source.name(), text, reopen, item_count, sink)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Reads a text as the source with this index and name. `item_count` is what its manifest states.
    ///
    /// # Errors
    /// It cannot be read further, or has another number of records.
    pub fn read_text(
        &self,
        index: usize,
        name: &str,
        text: io::Result<Text>,
        reopen: Option<Reopen>,
        item_count: Option<u64>,
        sink: &mut impl Sink,
    ) -> Result<ControlFlow<()>, ReadFault> {
        let failed = |line, error| ReadFault { name: name.to_owned(), line, source: error };
        let open =
            |text| Records::new(text, self.notation.clone(), &self.schema, &self.index_keys, &self.columns);
        let mut records = match text.and_then(open) {
            Ok(records) => records,
            // An unrelated file in a folder fails alone.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Ok(sink.record(Origin { source: index, line: 1 }, Err(shortened(error.to_string()))));
            }
            Err(error) => return Err(failed(None, error)),
        };
        records.select_table(&self.table, reopen);
        let mut found = 0;
        while let Some(record) =
            records.next_record(&self.schema).map_err(|error| failed(Some(records.line()), error))?
        {
            found += 1;
            let origin = Origin { source: index, line: record.line };
            if sink.record(origin, record.change.map_err(shortened)).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        records.warnings().iter().for_each(|warning| sink.warning(name, warning));
        manifest::check_count(found, item_count)
            .map(ControlFlow::Continue)
            .map_err(|error| failed(None, error))
    }
}

/// Cuts the middle out of a long reason.
fn shortened(reason: String) -> String {
    if reason.len() <= REASON_BYTES_MAX {
        return reason;
    }
    let [head, tail] =
        [REASON_BYTES_MAX / 2, reason.len() - REASON_BYTES_MAX / 2].map(|at| reason.floor_char_boundary(at));
    format!("{}…{}", &reason[..head], &reason[tail..])
}
