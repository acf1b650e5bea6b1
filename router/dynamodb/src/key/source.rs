//! The source of a Query or Scan: a table or index, and its key schema.

use super::check_length;
use crate::error::ApiError;
use crate::expression::Projection;
use crate::operation::Operation;
use crate::request::ReadPage;
use evenkeel_expression::{Condition, Path, Step};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus, LocalIndex};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::compact::Item;
use evenkeel_model::index::IndexKey;
use evenkeel_model::index::{in_local_index, local_key, projected, row_values};
use evenkeel_model::key::{encode_key, sort_prefix};
use evenkeel_model::{Attributes, KeyAttribute, KeyValue};
use std::collections::BTreeSet;
use std::slice;

/// The error for a start key with wrong attributes or types.
const INVALID_START: &str = "The provided starting key is invalid";

/// A secondary index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Index<'a> {
    Local(&'a LocalIndex),
    /// A global index with its key. It is stored in a hidden table.
    Global(&'a GlobalIndex, &'a IndexKey),
}

impl<'a> Index<'a> {
    /// The one of this name, whatever its status.
    fn named(table: &'a TableRow, name: &str) -> Option<Index<'a>> {
        let local = table.features.local.iter().find(|index| index.name == name).map(Index::Local);
        let global = || table.features.global.iter().find(|index| index.name == name).and_then(Index::global);
        local.or_else(global)
    }

    /// The indexes that writes to the table update.
    pub fn written(table: &'a TableRow) -> impl Iterator<Item = Index<'a>> {
        table
            .features
            .local
            .iter()
            .map(Index::Local)
            .chain(table.features.followed().filter_map(Index::global))
    }

    fn global(index: &'a GlobalIndex) -> Option<Index<'a>> {
        Some(Index::Global(index, index.key()?))
    }

    pub fn name(&self) -> &'a str {
        match self {
            Index::Local(index) => &index.name,
            Index::Global(index, _) => &index.name,
        }
    }
}

/// An index row's key values and encoded projection.
pub(crate) type IndexRow = (Vec<KeyValue>, Vec<u8>);

/// The table or index that a Query or Scan reads.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    table: &'a TableRow,
    index: Option<Index<'a>>,
}

/// The error for an index that does not exist, or not yet.
pub fn no_such_index(name: &str) -> ApiError {
    ApiError::validation(format!("The table does not have the specified index: {name}"))
}

/// Rejects a Query or Scan of a vector index.
///
/// # Errors
/// DynamoDB's messages, of which only Query's ends in a full stop.
pub fn check_not_vector(table: &TableRow, index: Option<&str>, operation: Operation) -> Result<(), ApiError> {
    if !table.features.global.iter().any(|one| Some(one.name.as_str()) == index && one.is_vector()) {
        return Ok(());
    }
    let name = operation.name();
    let end = if operation == Operation::Query { "." } else { "" };
    Err(ApiError::validation(format!("{name} operation not supported on this index type{end}")))
}

impl<'a> Source<'a> {
    /// Resolves the source of a page request that has passed [`check_not_vector`].
    ///
    /// # Errors
    /// An index that cannot be read, or not in this way.
    pub fn of(table: &'a TableRow, page: &ReadPage) -> Result<Source<'a>, ApiError> {
        let Some(name) = &page.index else { return Ok(Source { table, index: None }) };
        let index = Index::named(table, name).ok_or_else(|| no_such_index(name))?;
        if let Index::Global(GlobalIndex { status, .. }, _) = index {
            match status {
                IndexStatus::Creating | IndexStatus::Deleting => return Err(no_such_index(name)),
                IndexStatus::Backfilling => {
                    let text = format!("Cannot read from backfilling global secondary index: {name}");
                    return Err(ApiError::validation(text));
                }
                IndexStatus::Active if page.consistent => {
                    let text = "Consistent reads are not supported on global secondary indexes";
                    return Err(ApiError::validation(text));
                }
                IndexStatus::Active => {}
            }
        }
        Ok(Source { table, index: Some(index) })
    }

    pub(crate) fn of_index(table: &'a TableRow, index: Index<'a>) -> Source<'a> {
        Source { table, index: Some(index) }
    }

    pub fn index(&self) -> Option<Index<'a>> {
        self.index
    }

    /// The attributes of its partition key; at least one.
    pub fn partition(&self) -> &'a [KeyAttribute] {
        match self.index {
            Some(Index::Global(_, key)) => &key.partition,
            _ => slice::from_ref(&self.table.schema.partition),
        }
    }

    pub fn sort(&self) -> &'a [KeyAttribute] {
        match self.index {
            None => self.table.schema.sort.as_slice(),
            Some(Index::Local(index)) => slice::from_ref(&index.sort),
            Some(Index::Global(_, key)) => &key.sort,
        }
    }

    /// Whether its key has an attribute of this name.
    fn has_key(&self, name: &str) -> bool {
        self.partition().iter().chain(self.sort()).any(|key| key.name == name)
    }

    /// The attributes of a row key in encoded order: the index's, then the table's. An attribute may appear twice.
    fn row_attributes(&self) -> Vec<&'a KeyAttribute> {
        let schema = &self.table.schema;
        let mut attributes: Vec<&KeyAttribute> = self.partition().iter().chain(self.sort()).collect();
        if let Some(Index::Global(..)) = self.index {
            attributes.push(&schema.partition);
        }
        if self.index.is_some() {
            attributes.extend(&schema.sort);
        }
        attributes
    }

    /// Decodes a row key into the next page's exclusive start key.
    pub fn start_key_of(&self, key: &[u8]) -> Option<Attributes> {
        let attributes = self.row_attributes();
        let values = row_values(key)?;
        let is_whole = attributes.len() == values.len();
        let pairs =
            attributes.iter().zip(&values).map(|(key, value)| (key.name.as_str(), value.to_attribute()));
        is_whole.then(|| pairs.collect())
    }

    /// A start key's values, in row key order.
    ///
    /// # Errors
    /// Attributes that are not exactly those of the row's key, an empty value, or one that is too long.
    pub(super) fn start_values(&self, start: &Attributes) -> Result<Vec<KeyValue>, ApiError> {
        let attributes = self.row_attributes();
        let names: BTreeSet<&str> = attributes.iter().map(|key| key.name.as_str()).collect_by_insert();
        let values: Option<Vec<KeyValue>> = attributes.iter().map(|key| key.value_in(start).ok()).collect();
        let values = values.filter(|_| start.as_slice().len() == names.len());
        let values = values.ok_or_else(|| ApiError::validation(INVALID_START))?;
        let partition = [self.partition(), slice::from_ref(&self.table.schema.partition)].concat();
        for (attribute, value) in attributes.into_iter().zip(&values) {
            check_length(attribute, value, !partition.contains(attribute))?;
        }
        Ok(values)
    }

    /// The encoded key of the row with these values.
    pub(super) fn row_key(&self, values: &[KeyValue]) -> Vec<u8> {
        let (own, of_table) = values.split_at(self.partition().len() + self.sort().len());
        match self.index {
            None => encode_key(&own[0], own.get(1)),
            Some(Index::Local(index)) => {
                let item = encode_key(&own[0], of_table.first());
                local_key(index.id, &own[1], &item).expect("made on the line above")
            }
            Some(Index::Global(_, key)) => key.global(own, &encode_key(&of_table[0], of_table.get(1))),
        }
    }

    /// The encoded key prefix for all partition key values and the leading sort key values.
    pub(super) fn prefix(&self, values: &[KeyValue]) -> Vec<u8> {
        match self.index {
            None => encode_key(&values[0], values.get(1)),
            Some(Index::Local(index)) => in_local_index(index.id, encode_key(&values[0], values.get(1))),
            Some(Index::Global(_, key)) => key.prefix(values),
        }
    }

    /// The encoded key prefix when the last value is itself a string or binary prefix.
    pub(super) fn open_prefix(&self, values: &[KeyValue]) -> Vec<u8> {
        match self.index {
            None => sort_prefix(&values[0], &values[1]),
            Some(Index::Local(index)) => in_local_index(index.id, sort_prefix(&values[0], &values[1])),
            Some(Index::Global(_, key)) => key.open_prefix(values),
        }
    }

    /// The projected attributes; `None` for all.
    fn projected(&self) -> Option<BTreeSet<&'a str>> {
        let projection = match self.index? {
            Index::Local(index) => &index.projection,
            Index::Global(index, _) => &index.projection,
        };
        projected(projection, self.row_attributes().into_iter().map(|key| key.name.as_str()))
    }

    /// The row of an item; `None` if it has none in the index.
    pub(crate) fn row_of(&self, item: &Item<'_>) -> Option<IndexRow> {
        let values = match self.index? {
            Index::Local(index) => vec![index.sort.indexed_value(&index.name, item).ok()??],
            Index::Global(index, key) => key.indexed_values(&index.name, item).ok()??,
        };
        Some((values, item.project(self.projected().as_ref())))
    }

    /// Whether a request needs base table items, beyond the index's projection.
    ///
    /// # Errors
    /// DynamoDB's messages if the index is global, since it cannot fetch them.
    pub fn needs_fetch(&self, page: &ReadPage) -> Result<bool, ApiError> {
        let (Some(index), Some(projected)) = (self.index, self.projected()) else { return Ok(false) };
        let wanted = page.projection.iter().flat_map(roots);
        let missing: Vec<&str> = wanted.filter(|name| !projected.contains(name)).collect();
        match index {
            Index::Local(_) => Ok(page.all_attributes || !missing.is_empty()),
            Index::Global(GlobalIndex { name, .. }, _) if !missing.is_empty() => {
                Err(ApiError::invalid_values(format_args!(
                    "Global secondary index {name} does not project [{}]",
                    missing.join(", ")
                )))
            }
            Index::Global(GlobalIndex { name, .. }, _) if page.all_attributes => {
                Err(ApiError::invalid_values(format_args!(
                    "Select type ALL_ATTRIBUTES is not supported for global secondary index {name} because its projection type is not ALL"
                )))
            }
            Index::Global(..) => Ok(false),
        }
    }

    /// Validates a query filter. `what` names it in the error for key attributes, which belong in the key condition.
    ///
    /// # Errors
    /// DynamoDB's messages, with the attributes.
    pub(crate) fn check_query_filter(&self, filter: &Condition, what: &str) -> Result<(), ApiError> {
        if let Some(name) = filter.paths().map(Path::root).find(|name| self.has_key(name)) {
            return Err(ApiError::validation(format!(
                "{what} can only contain non-primary key attributes: Primary key attribute: {name}"
            )));
        }
        let (Some(index), Some(projected)) = (self.index, self.projected()) else { return Ok(()) };
        let missing: Vec<&str> =
            filter.paths().map(Path::root).filter(|name| !projected.contains(name)).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(ApiError::invalid_values(format_args!(
            "Secondary index {} does not project one or more filter attributes: [{}]",
            index.name(),
            missing.join(", ")
        )))
    }

    /// Checks that a scan filter has no paths into key attributes, which are scalars.
    ///
    /// # Errors
    /// DynamoDB's message, with the attribute.
    pub(crate) fn check_scan_filter(&self, filter: &Condition) -> Result<(), ApiError> {
        match filter.paths().find(|path| path.steps().len() > 1 && self.has_key(path.root())) {
            None => Ok(()),
            Some(path) => Err(ApiError::validation(format!(
                "Key attributes must be scalars; list random access '[]' and map lookup '.' are not allowed: Key: {}",
                path.root()
            ))),
        }
    }
}

/// The top-level attributes of a projection.
fn roots(projection: &Projection) -> impl Iterator<Item = &str> {
    projection.parts.iter().filter_map(|(step, _)| match step {
        Step::Name(name) => Some(name.as_str()),
        Step::Index(_) => None,
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::request::{Query, Scan};
    use evenkeel_model::catalogue::TableFeatures;
    use evenkeel_model::catalogue::features::IndexKind;
    use evenkeel_model::index::Projection as Held;
    use evenkeel_model::{KeySchema, KeyType, TableId};

    pub(crate) fn attributes(json: &str) -> Attributes {
        crate::decode::decode::<crate::attribute::JsonAttributes>(json.as_bytes()).unwrap().0
    }

    fn attribute(name: &str, key_type: KeyType) -> KeyAttribute {
        KeyAttribute { name: name.to_owned(), key_type }
    }

    fn global(name: &str, key: IndexKey, projection: Held) -> GlobalIndex {
        let status = IndexStatus::Active;
        GlobalIndex {
            name: name.to_owned(),
            table: TableId(2),
            status,
            made_ms: 0,
            kind: IndexKind::Secondary(key),
            projection,
        }
    }

    /// A table `abc` with the key pk (S), sk (N), the local index byPlace, and the global ones byCity and bySeat, which has
    /// keys of several attributes.
    pub(crate) fn table() -> TableRow {
        let text = KeyType::S;
        let number = KeyType::N;
        let place = attribute("place", text);
        let by_place = LocalIndex { id: 1, name: "byPlace".into(), sort: place, projection: Held::KeysOnly };
        let city = IndexKey { partition: vec![attribute("city", text)], sort: Vec::new() };
        let descriptor = IndexKey {
            partition: vec![attribute("city", text), attribute("hall", number)],
            sort: vec![attribute("seat", number), attribute("kind", text), attribute("pk", text)],
        };
        let include = Held::Include(vec!["note".into()]);
        let schema = KeySchema { partition: attribute("pk", text), sort: Some(attribute("sk", number)) };
        let features = TableFeatures {
            version: 1,
            told: 1,
            local: vec![by_place],
            global: vec![global("byCity", city, Held::All), global("bySeat", descriptor, include)],
            ..TableFeatures::default()
        };
        TableRow { features, ..TableRow::new(TableId(1), "abc", schema) }
    }

    fn scan(members: &str) -> Scan {
        Scan::parse(format!(r#"{{"TableName":"abc"{members}}}"#).as_bytes()).unwrap()
    }

    #[test]
    fn index_reads_require_an_active_index_and_valid_options() {
        let read = |table: &TableRow, members: &str| {
            Source::of(table, &scan(members).page).map(|_| ()).map_err(|error| error.message)
        };
        let mut table = table();
        let by_city = r#","IndexName":"byCity""#;
        let strong = r#","ConsistentRead":true"#;
        assert_eq!(read(&table, r#","IndexName":"byPlace","ConsistentRead":true"#), Ok(()));
        assert_eq!(read(&table, by_city), Ok(()));
        assert_eq!(
            read(&table, &format!("{by_city}{strong}")).unwrap_err(),
            "Consistent reads are not supported on global secondary indexes"
        );
        let absent = "The table does not have the specified index: byCity";
        for (status, text) in [
            (IndexStatus::Creating, absent),
            (IndexStatus::Backfilling, "Cannot read from backfilling global secondary index: byCity"),
            (IndexStatus::Deleting, absent),
        ] {
            table.features.global[0].status = status;
            assert_eq!(read(&table, by_city).unwrap_err(), text);
        }
    }

    #[test]
    fn row_key_decodes_to_the_next_start_key() {
        let table = table();
        let item = r#""pk":{"S":"a"},"sk":{"N":"7"}"#;
        for (index, more) in [
            ("", ""),
            (r#","IndexName":"byPlace""#, r#","place":{"S":"Hull"}"#),
            (r#","IndexName":"byCity""#, r#","city":{"S":"York"}"#),
            (
                r#","IndexName":"bySeat""#,
                r#","city":{"S":"York"},"hall":{"N":"2026"},"seat":{"N":"9"},"kind":{"S":"x"}"#,
            ),
        ] {
            let source = Source::of(&table, &scan(index).page).unwrap();
            let place = attributes(&format!("{{{item}{more}}}"));
            let key = source.row_key(&source.start_values(&place).unwrap());
            assert_eq!(source.start_key_of(&key), Some(place), "{index}");
            let wrong = [format!("{{{item}}}"), format!(r#"{{{item}{more},"x":{{"N":"1"}}}}"#)];
            for start in wrong.iter().filter(|_| !index.is_empty()) {
                let error = source.start_values(&attributes(start)).unwrap_err();
                assert_eq!(error.message, INVALID_START, "{start}");
            }
        }
    }

    #[test]
    fn items_are_fetched_for_local_indexes_only() {
        let table = table();
        let needs = |index: &str, members: &str| {
            let scan = scan(&format!(r#","IndexName":"{index}"{members}"#));
            let source = Source::of(&table, &scan.page).unwrap();
            source.needs_fetch(&scan.page).map_err(|error| error.message)
        };
        let all = r#","Select":"ALL_ATTRIBUTES""#;
        let some = |names: &str| format!(r#","ProjectionExpression":"{names}""#);
        assert_eq!(needs("byPlace", ""), Ok(false));
        assert_eq!(needs("byPlace", &some("pk, sk, place")), Ok(false));
        assert_eq!((needs("byPlace", all), needs("byPlace", &some("note.x"))), (Ok(true), Ok(true)));
        assert_eq!((needs("byCity", all), needs("bySeat", &some("note"))), (Ok(false), Ok(false)));
        let invalid = "One or more parameter values were invalid:";
        assert_eq!(
            needs("bySeat", &some("note, pages")),
            Err(format!("{invalid} Global secondary index bySeat does not project [pages]"))
        );
        assert_eq!(
            needs("bySeat", all),
            Err(format!(
                "{invalid} Select type ALL_ATTRIBUTES is not supported for global secondary index bySeat because its projection type is not ALL"
            ))
        );
    }

    #[test]
    fn query_filter_uses_only_projected_non_key_attributes() {
        let table = table();
        let check = |index: &str, filter: &str| {
            let body = format!(
                r#"{{"TableName":"abc"{index},"KeyConditionExpression":"x = :v","FilterExpression":"{filter}","ExpressionAttributeValues":{{":v":{{"S":"v"}}}}}}"#
            );
            let query = Query::parse(body.as_bytes()).unwrap();
            let source = Source::of(&table, &query.page).unwrap();
            query.check_filter(&source).map_err(|error| error.message)
        };
        let by_place = r#","IndexName":"byPlace""#;
        assert_eq!((check("", "place = :v"), check(by_place, "sk = :v")), (Ok(()), Ok(())));
        let key =
            "Filter Expression can only contain non-primary key attributes: Primary key attribute: place";
        assert_eq!(check(by_place, "place = :v"), Err(key.to_owned()));
        let absent = "One or more parameter values were invalid: Secondary index byPlace does not project one or more \
                      filter attributes: [note, memo]";
        assert_eq!(check(by_place, "note = :v AND memo.x = :v"), Err(absent.to_owned()));
    }
}
