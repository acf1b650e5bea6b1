//! Reads sources one after the other.

mod conflicts;
mod look_ahead;

pub use look_ahead::LookAhead;

use crate::convert::Change;
use crate::convert::cells::{self, CellType, Column};
use crate::convert::decimal_mark::DecimalMark;
use crate::input::{self, Pipe, Source, Text, manifest};
use crate::records::{Notation, Records};
use conflicts::Conflicts;
use encoding_rs::Encoding;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::{Attribute, Attributes, KeyAttribute, KeySchema, KeyType};
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::ops::ControlFlow;

/// Stack of a thread that reads: unoptimised builds of the Ion parser use much of it for each level of nesting.
pub const READER_STACK_BYTES: usize = 16 * 1024 * 1024;
/// Longest reason for a rejection, which may quote a value.
const REASON_BYTES_MAX: usize = 1024;
const INVALID_ITEM_ADVICE: &str =
    "`evenkeel import --allow-invalid-items` loads this item, but the API cannot write it back";
const UNLISTED: &str = "this item is listed under no table, unlike the others in its file";

pub trait Sink {
    /// Receives a record's change or error. Breaks to stop reading.
    fn record(&mut self, origin: Origin, change: Result<Change, String>) -> ControlFlow<()>;

    /// Receives an error that is about no single record: data is missing or contradictory, so the import must fail.
    fn fault(&mut self, origin: Origin, reason: String) -> ControlFlow<()> {
        self.record(origin, Err(reason))
    }

    /// Takes a warning about the source of this name.
    fn warning(&mut self, name: &str, text: &str);
}

pub struct Feed {
    pub sources: Vec<Source>,
    /// The format; `None` detects it per source.
    pub notation: Option<Notation>,
    /// The encoding of text without a byte order mark, if not UTF-8.
    pub encoding: Option<&'static Encoding>,
    /// The types of non-string CSV columns.
    pub columns: Vec<Column>,
    /// The decimal mark of CSV; `None` expects points, and rejects numbers that may mean something else.
    pub decimal_mark: Option<DecimalMark>,
    /// Accept items that nodes can store but the API rejects, as an export may contain them.
    pub allows_invalid_items: bool,
    /// Records with the same key may differ. Otherwise [`Feed::read`] reports them at the end.
    pub last_wins: bool,
    /// The indexes of the `batch-write-item` files whose requests for other tables are read by other feeds.
    pub shared_batches: BTreeSet<usize>,
    pub table: String,
    pub schema: KeySchema,
    pub index_keys: Vec<KeyAttribute>,
    pub ttl_attribute: Option<String>,
}

/// Where a record of one of the sources begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The source's zero-based index.
    pub source: usize,
    /// The line, from 1.
    pub line: u64,
}

#[derive(Debug, thiserror::Error)]
#[error("{name}{}: {source}", line.map(|line| format!(":{line}")).unwrap_or_default())]
pub struct ReadFault {
    pub name: String,
    /// The line being read, if reading had started.
    pub line: Option<u64>,
    pub source: io::Error,
}

impl Feed {
    /// A feed for a table, without sources or options.
    pub fn new(table: &TableRow) -> Feed {
        let local = table.features.local.iter().map(|index| &index.sort);
        let global = table.features.global.iter().flat_map(|index| index.typed_attributes());
        Feed {
            sources: Vec::new(),
            notation: None,
            encoding: None,
            columns: Vec::new(),
            decimal_mark: None,
            allows_invalid_items: false,
            last_wins: false,
            shared_batches: BTreeSet::new(),
            table: table.name.clone(),
            schema: table.schema.clone(),
            index_keys: local.chain(global).cloned().collect(),
            ttl_attribute: table.features.expiry.as_ref().map(|expiry| expiry.attribute.clone()),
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
        if self.last_wins {
            return self.read_sources(count, sink);
        }
        let failed = |source| {
            let name = format!("cannot check for repeated keys in {}", std::env::temp_dir().display());
            ReadFault { name, line: None, source }
        };
        let mut tracking = TrackingSink { sink, conflicts: Ok(Conflicts::new()) };
        let flow = self.read_sources(count, &mut tracking)?;
        let conflicts = tracking.conflicts.map_err(failed)?;
        if flow.is_break() {
            return Ok(flow);
        }
        let report = |earlier: Origin, later| {
            let place = format!("{}:{}", self.sources[earlier.source].name(), earlier.line);
            let reason = format!(
                "this item has the same key as {place} but different content, and replaces it; remove one of them, or \
                 pass --last-wins"
            );
            sink.fault(later, reason)
        };
        conflicts.report(report).map_err(failed)
    }

    fn read_sources(
        &self,
        count: impl Fn(u64) + Clone + Send + 'static,
        sink: &mut impl Sink,
    ) -> Result<ControlFlow<()>, ReadFault> {
        let pipe = |source: &Source| {
            let source = source.clone();
            source.bytes().is_none().then(|| Pipe::new(move || source.open()))
        };
        let pipes: Vec<Option<Pipe>> = self.sources.iter().map(pipe).collect();
        let raw = |index: usize, is_look_ahead| match &pipes[index] {
            Some(pipe) => Ok(Box::new(pipe.reader(is_look_ahead)) as Box<dyn Read + Send>),
            None => self.sources[index].open(),
        };
        let names = self.sources.iter().map(Source::name).collect();
        let mut ahead = LookAhead::new(names, |index| input::open(raw(index, true)?, self.encoding, |_| ()));
        for (index, source) in self.sources.iter().enumerate() {
            let item_count = if let Source::Exported(_, item_count) = source { *item_count } else { None };
            let text = raw(index, false).and_then(|raw| input::open(raw, self.encoding, count.clone()));
            if self.read_text(index, text, &mut ahead, item_count, sink)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ahead.report_missing_pages(sink))
    }

    /// Reads a text as the source with this index in `ahead`. `item_count` is what its manifest states.
    ///
    /// # Errors
    /// It cannot be read further, or has another number of records.
    pub fn read_text(
        &self,
        index: usize,
        text: io::Result<Text>,
        ahead: &mut LookAhead<'_>,
        item_count: Option<u64>,
        sink: &mut impl Sink,
    ) -> Result<ControlFlow<()>, ReadFault> {
        let name = ahead.names[index].clone();
        let failed = |line, error| ReadFault { name: name.clone(), line, source: error };
        let mut records = match text.and_then(|text| self.records(text)) {
            Ok(records) => records,
            // An unrelated file in a folder fails alone.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Ok(sink.record(Origin { source: index, line: 1 }, Err(shortened(error.to_string()))));
            }
            Err(error) => return Err(failed(None, error)),
        };
        let mut found = 0;
        let mut has_decimal_points = None;
        while let Some(mut record) =
            records.next_record(&self.schema).map_err(|error| failed(Some(records.line()), error))?
        {
            found += 1;
            if let Some(Source::Partition(_, values)) = self.sources.get(index) {
                record.change = record.change.and_then(|change| self.with_partition(change, values));
            }
            if self.shared_batches.contains(&index) {
                match records.table() {
                    Some(table) if !table.is_empty() && table != self.table => continue,
                    Some(_) => {}
                    None => record.change = record.change.and(Err(UNLISTED.to_owned())),
                }
            }
            if !self.allows_invalid_items
                && let Some(error) = record.change.as_ref().ok().and_then(|change| change.validate().err())
            {
                record.change = Err(format!("{error}; {INVALID_ITEM_ADVICE}"));
            }
            if let Some(table) = records.table()
                && let Err(reason) = ahead.check_table(self, table)
            {
                record.change = Err(reason);
            }
            if let Some(ambiguity) = records.ambiguity()
                && !*has_decimal_points.get_or_insert_with(|| ahead.has_decimal_points(self, index, &records))
            {
                record.change = Err(ambiguity.to_string());
            }
            let origin = Origin { source: index, line: record.line };
            if sink.record(origin, record.change.map_err(shortened)).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        for warning in records.warnings() {
            sink.warning(&name, warning);
        }
        if let Some(skipped) = records.skipped()
            && sink.fault(Origin { source: index, line: 1 }, skipped.to_owned()).is_break()
        {
            return Ok(ControlFlow::Break(()));
        }
        ahead.pages.extend(records.has_next_page().map(|has_next| (index, has_next)));
        // Exports often have empty data files. The caller warns if the whole input is empty.
        if found == 0 && item_count.is_none() && ahead.names.len() > 1 {
            sink.warning(&name, "it holds no items");
        }
        manifest::check_count(found, item_count)
            .map(ControlFlow::Continue)
            .map_err(|error| failed(None, error))
    }

    /// The attributes besides its keys whose types the table defines. TTL ignores anything but a number.
    fn declared(&self) -> Vec<KeyAttribute> {
        let ttl = self.ttl_attribute.clone().map(|name| KeyAttribute { name, key_type: KeyType::N });
        self.index_keys.iter().cloned().chain(ttl).collect()
    }

    /// Adds the attributes that a file's folders name, unless the item has them.
    fn with_partition(&self, mut change: Change, values: &[(String, String)]) -> Result<Change, String> {
        let Some(item) = change.item.take() else { return Ok(change) };
        let mut attributes = item.into_vec();
        let declared = self.declared();
        for (name, text) in values {
            if attributes.iter().all(|attribute| attribute.name != *name) {
                let key = declared.iter().find(|key| key.name == *name);
                let value = cells::value(text, key.map_or(CellType::S, |key| key.key_type.into()));
                let value = value.map_err(|reason| format!("folder {name}={text}: {reason}"))?;
                attributes.push(Attribute { name: name.clone(), value });
            }
        }
        Ok(Change { item: Some(Attributes::new(attributes)), ..change })
    }

    fn records(&self, text: Text) -> io::Result<Records> {
        let mut records =
            Records::new(text, self.notation.clone(), &self.schema, &self.declared(), &self.columns)?;
        if let Records::Csv { decimal_mark, .. } = &mut records {
            *decimal_mark = self.decimal_mark;
        }
        Ok(records)
    }
}

/// Passes everything on, and remembers the keys.
struct TrackingSink<'a, S> {
    sink: &'a mut S,
    conflicts: io::Result<Conflicts>,
}

impl<S: Sink> Sink for TrackingSink<'_, S> {
    fn record(&mut self, origin: Origin, change: Result<Change, String>) -> ControlFlow<()> {
        if let (Ok(conflicts), Ok(change)) = (&mut self.conflicts, &change)
            && let Err(error) = conflicts.add(origin, change)
        {
            self.conflicts = Err(error);
            return ControlFlow::Break(());
        }
        self.sink.record(origin, change)
    }

    fn fault(&mut self, origin: Origin, reason: String) -> ControlFlow<()> {
        self.sink.fault(origin, reason)
    }

    fn warning(&mut self, name: &str, text: &str) {
        self.sink.warning(name, text);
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

#[cfg(test)]
mod tests;
