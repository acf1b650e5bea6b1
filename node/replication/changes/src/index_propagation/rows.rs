//! Derives global index rows from changes to a table's items.

use evenkeel_model::catalogue::features::GlobalIndex;
use evenkeel_model::changes::{Cause, Change};
use evenkeel_model::compact::Item;
use evenkeel_model::vector::VectorIndex;
use evenkeel_model::{KeySchema, Slot};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// The slot of the source change.
    pub slot: Slot,
    /// The encoded row; `None` for a delete.
    pub item: Option<Vec<u8>>,
}

/// Row updates by key. The last change to a row wins.
pub(super) type Rows = BTreeMap<Vec<u8>, Row>;

/// How an index is derived from its table.
pub(super) struct IndexMapper<'a> {
    index: &'a GlobalIndex,
    schema: &'a KeySchema,
    held: Option<BTreeSet<&'a str>>,
    vector: Option<VectorIndex>,
}

impl<'a> IndexMapper<'a> {
    /// `schema` is the key schema of the base table.
    pub fn new(index: &'a GlobalIndex, schema: &'a KeySchema) -> IndexMapper<'a> {
        IndexMapper { index, schema, held: index.held(schema), vector: index.vector() }
    }

    /// Whether a change is a backfill for this index only.
    pub fn is_backfill(&self, change: &Change<'_>) -> bool {
        change.cause == Cause::Refill && change.index == self.index.table
    }

    /// Adds the row updates derived from a change in a slot.
    pub fn add(&self, slot: Slot, change: &Change<'_>, rows: &mut Rows) {
        if !self.concerns(change) {
            return;
        }
        let [old, new] = [change.old, change.new].map(|image| Item::read(image?).ok());
        let row = |item: &Item<'_>| Some((self.key(change.key, item)?, self.row(item)?));
        let new = new.as_ref().and_then(row);
        // A partial old image may omit attributes that the row had.
        if change.old_is_whole && old.as_ref().and_then(row) == new {
            return;
        }
        if let Some(key) = old.and_then(|item| self.key(change.key, &item)) {
            rows.insert(key, Row { slot, item: None });
        }
        rows.extend(new.map(|(key, item)| (key, Row { slot, item: Some(item) })));
    }

    /// The key of the row that a change's new item has.
    pub fn new_key(&self, change: &Change<'_>) -> Option<Vec<u8>> {
        if !self.concerns(change) {
            return None;
        }
        self.key(change.key, &Item::read(change.new?).ok()?)
    }

    /// Whether a stored item may have a row with this key. One that cannot be read may.
    pub fn may_have_row(&self, table_key: &[u8], image: &[u8], row_key: &[u8]) -> bool {
        let Ok(item) = Item::read(image) else { return true };
        self.key(table_key, &item).as_deref() == Some(row_key)
    }

    fn concerns(&self, change: &Change<'_>) -> bool {
        change.cause != Cause::Refill || self.is_backfill(change)
    }

    /// An item's row key. `None` if a key attribute is missing, or has an invalid value that predates the index.
    fn key(&self, table_key: &[u8], item: &Item<'_>) -> Option<Vec<u8>> {
        if let Some(vector) = &self.vector {
            return vector.row_key(table_key, item);
        }
        let key = self.index.key()?;
        let values = key.indexed_values(&self.index.name, item).ok()??;
        Some(key.global(&values, table_key))
    }

    fn row(&self, item: &Item<'_>) -> Option<Vec<u8>> {
        match &self.vector {
            Some(vector) => vector.row(self.schema, item),
            None => Some(item.project(self.held.as_ref())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::features::IndexKind;
    use evenkeel_model::catalogue::features::IndexStatus;
    use evenkeel_model::compact::{self, Format};
    use evenkeel_model::index::{IndexKey, Projection};
    use evenkeel_model::key::{KeyValue, encode_key};
    use evenkeel_model::{AttributeValue, KeyAttribute, KeyType, TableId};

    fn attribute(name: &str) -> KeyAttribute {
        KeyAttribute { name: name.to_owned(), key_type: KeyType::S }
    }

    /// An index on `group` that projects `kept`.
    fn index() -> GlobalIndex {
        GlobalIndex {
            name: "byGroup".to_owned(),
            table: TableId(9),
            status: IndexStatus::Active,
            made_ms: 0,
            kind: IndexKind::Secondary(IndexKey { partition: vec![attribute("group")], sort: Vec::new() }),
            projection: Projection::Include(vec!["kept".to_owned()]),
        }
    }

    fn item(pairs: &[(&str, &str)]) -> Vec<u8> {
        let value = |text: &str| AttributeValue::S(text.to_owned());
        let own = [("id", value("i"))];
        compact::encode(
            &own.into_iter().chain(pairs.iter().map(|&(name, text)| (name, value(text)))).collect(),
        )
    }

    fn key_in(group: &str) -> Vec<u8> {
        let table_key = encode_key(&KeyValue::S("i".to_owned()), None);
        index().key().unwrap().global(&[KeyValue::S(group.to_owned())], &table_key)
    }

    /// Derives rows from the changes between consecutive items, in slots from 1.
    fn rows(items: &[Option<Vec<u8>>], cause: Cause, is_whole: bool) -> Rows {
        let index = index();
        let schema = KeySchema { partition: attribute("id"), sort: None };
        let shape = IndexMapper::new(&index, &schema);
        let mut rows = Rows::new();
        let table_key = encode_key(&KeyValue::S("i".to_owned()), None);
        for (slot, pair) in (1..).zip(items.windows(2)) {
            let change = Change {
                cause,
                stream: 0,
                index: if cause == Cause::Refill { TableId(8) } else { TableId(0) },
                key: &table_key,
                old: pair[0].as_deref(),
                old_is_whole: is_whole,
                new: pair[1].as_deref(),
                new_is_whole: is_whole,
            };
            shape.add(Slot(slot), &change, &mut rows);
        }
        rows
    }

    fn row(slot: u64, item: Option<Vec<u8>>) -> Row {
        Row { slot: Slot(slot), item }
    }

    #[test]
    fn an_index_key_change_deletes_the_old_row() {
        let all = [Some(item(&[("group", "a")])), Some(item(&[("group", "b"), ("other", "x")]))];
        let moved = rows(&all, Cause::Request, false);
        let expected = [(key_in("a"), row(1, None)), (key_in("b"), row(1, Some(item(&[("group", "b")]))))];
        assert_eq!(moved, Rows::from(expected));
    }

    #[test]
    fn the_last_change_of_a_row_counts() {
        let [a, b] = ["a", "b"].map(|group| Some(item(&[("group", group)])));
        let back = rows(&[None, a.clone(), b, a.clone()], Cause::Request, false);
        assert_eq!(back, Rows::from([(key_in("a"), row(3, a.clone())), (key_in("b"), row(3, None))]));
        let gone = rows(&[a.clone(), a, None], Cause::Expiry, false);
        assert_eq!(gone, Rows::from([(key_in("a"), row(2, None))]));
    }

    #[test]
    fn an_item_without_the_key_is_not_in_the_index() {
        let without = Some(item(&[("kept", "x")]));
        assert!(rows(&[None, without.clone(), None], Cause::Request, false).is_empty());
        let left = rows(&[Some(item(&[("group", "a")])), without], Cause::Request, false);
        assert_eq!(left, Rows::from([(key_in("a"), row(1, None))]));
    }

    #[test]
    fn no_op_updates_are_skipped_if_the_old_item_is_known() {
        let all = [item(&[("group", "a"), ("other", "x")]), item(&[("group", "a"), ("other", "y")])];
        let all = all.map(Some);
        assert!(rows(&all, Cause::Request, true).is_empty());
        assert_eq!(rows(&all, Cause::Request, false).len(), 1, "the old row may have had more");
        let kept = [item(&[("group", "a"), ("kept", "x")]), item(&[("group", "a")])].map(Some);
        assert_eq!(rows(&kept, Cause::Request, true).len(), 1);
    }

    #[test]
    fn both_item_formats_give_the_same_row() {
        let new = item(&[("group", "a"), ("kept", "x")]);
        let old = Format::Archive.convert(&new).into_owned();
        let expected = Rows::from([(key_in("a"), row(1, Some(new.clone())))]);
        assert_eq!(rows(&[None, Some(old), Some(new)], Cause::Request, true), expected);
    }

    #[test]
    fn backfills_of_other_indexes_are_ignored() {
        assert!(rows(&[None, Some(item(&[("group", "a")]))], Cause::Refill, false).is_empty());
    }
}
