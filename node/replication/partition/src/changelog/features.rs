//! The table features in effect on a leader, from the newest table row in its log, applied or not. Every entry of a
//! tenure thus derives its rows by the same rules, regardless of the previous leader.

use super::lag::{Lag, Obstacle};
use crate::format::features::StoredTable;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::{GlobalIndex, Role};
use evenkeel_model::catalogue::streams::remnant_of;
use evenkeel_model::changes::{FeedPosition, Head, StreamShard};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::compact::Item;
use evenkeel_model::index::{Projection, projected};
use evenkeel_model::vector::VectorIndex;
use evenkeel_model::{KeyAttribute, Slot, TableId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The features active in this tenure.
#[derive(Default)]
pub(crate) struct ActiveFeatures {
    newest: RefCell<Option<Rc<FeaturePlan>>>,
    /// Boxed, because few partitions have one.
    feed: RefCell<Option<Box<Feed>>>,
    /// Changes before this position are trimmed.
    pub(super) trimmed: Cell<FeedPosition>,
    /// Stream records before this position have expired.
    pub(super) outdated: Cell<FeedPosition>,
}

/// A table's features, prepared for the write path.
#[derive(Debug)]
pub struct FeaturePlan {
    pub table: TableRow,
    /// The slot of the entry that set them, or a later one.
    pub slot: Slot,
    /// Whether the table was deleted, and the partition remains only for its streams.
    pub is_deleted: bool,
    /// The projection of each local index, including keys.
    pub(crate) local: Vec<Projection>,
    /// The union of the global index projections, including keys.
    pub(crate) global: Projection,
    /// The attributes that form an item's global index keys.
    pub(crate) global_keys: Projection,
    /// The global secondary indexes that get changes.
    pub(crate) secondary: Vec<GlobalIndex>,
    /// The vector indexes that get changes.
    pub(crate) vectors: Vec<VectorIndex>,
}

/// The leader's feed state, as last proposed.
#[derive(Default)]
struct Feed {
    /// Whether the head has been read in this tenure.
    is_read: bool,
    head: Option<Head>,
    /// No entry after this slot has changes.
    end: Slot,
    /// The slot of the last entry of this tenure that discards stream records.
    last_discard: Slot,
    lag: Lag,
}

/// A projection of the named attributes.
fn only<'a>(names: impl IntoIterator<Item = &'a str>) -> Projection {
    Projection::Include(names.into_iter().map(str::to_owned).collect())
}

fn names<'a>(keys: impl IntoIterator<Item = &'a KeyAttribute>) -> impl Iterator<Item = &'a str> {
    keys.into_iter().map(|key| key.name.as_str())
}

fn key_of(index: &GlobalIndex) -> impl Iterator<Item = &str> {
    names(index.row_key_attributes())
}

impl FeaturePlan {
    /// Precomputes what each item write needs.
    pub(crate) fn new(table: TableRow, slot: Slot) -> FeaturePlan {
        let schema = &table.schema;
        let features = &table.features;
        let own = || names([&schema.partition].into_iter().chain(&schema.sort));
        let local = features.local.iter().map(|index| {
            let held = projected(&index.projection, own().chain([index.sort.name.as_str()]));
            held.map_or(Projection::All, only)
        });
        let local = local.collect();
        let global = features.followed().map(|index| index.held(schema));
        let global: Option<Vec<BTreeSet<&str>>> = global.collect();
        let global = global.map(|held| held.into_iter().flatten().collect_by_insert::<BTreeSet<_>>());
        let global = global.map_or(Projection::All, only);
        let global_keys = only(features.followed().flat_map(key_of).collect_by_insert::<BTreeSet<_>>());
        let secondary = features.followed().filter(|index| !index.is_vector()).cloned().collect();
        let vectors = features.followed().filter_map(GlobalIndex::vector).collect();
        FeaturePlan {
            is_deleted: remnant_of(&table.name).is_some(),
            table,
            slot,
            local,
            global,
            global_keys,
            secondary,
            vectors,
        }
    }

    /// Whether an item has a row key in any index that gets changes.
    pub(crate) fn is_indexed(&self, item: &Item<'_>) -> bool {
        self.secondary.iter().any(|index| index.has_key_for(item))
            || self.vectors.iter().any(|index| index.has_key_for(item))
    }

    /// The version of the row that switched on the stream; 0 if none is on.
    pub(crate) fn stream(&self) -> u64 {
        let stream = self.table.features.stream.filter(|stream| stream.is_on);
        stream.map_or(0, |stream| stream.since)
    }

    /// Whether items must be validated against an index.
    pub(crate) fn has_indexes(&self) -> bool {
        let features = &self.table.features;
        !features.local.is_empty() || features.followed().next().is_some()
    }

    pub(crate) fn has_derived_rows(&self) -> bool {
        self.has_indexes() || self.stream() > 0 || self.table.features.expiry.is_some()
    }

    /// Whether the partition belongs to an index itself.
    pub(crate) fn is_index(&self) -> bool {
        self.table.features.role == Role::Index
    }
}

impl Feed {
    fn report(&self) -> Option<FeedReport> {
        let Head { feed, sent, shards, .. } = self.head.as_ref()?;
        let sent = sent.iter().map(|sent| {
            let upto = sent.upto.max(self.lag.upto(sent.index));
            (sent.index, upto, sent.filled > Slot(0) && sent.filled <= upto)
        });
        Some(FeedReport { feed: *feed, end: self.end, sent: sent.collect(), shards: shards.clone() })
    }
}

impl ActiveFeatures {
    pub fn is_any(&self) -> bool {
        self.newest.borrow().is_some()
    }

    /// Whether item writes have derived rows and so must read the old item. A table may no longer have its former
    /// indexes.
    pub fn derives_rows(&self) -> bool {
        self.newest.borrow().as_deref().is_some_and(FeaturePlan::has_derived_rows)
    }

    /// Whether the deletion of the table is in the log.
    pub fn is_deleted(&self) -> bool {
        self.newest.borrow().as_ref().is_some_and(|plan| plan.is_deleted)
    }

    /// The features that apply to new proposals.
    pub fn newest(&self) -> Option<Rc<FeaturePlan>> {
        self.newest.borrow().clone()
    }

    /// Starts a tenure. `newest` is the last table row in the log with its slot, and `end` is the log's last slot.
    pub fn begin_tenure(&self, newest: Option<(Slot, Rc<StoredTable>)>, end: Slot) {
        self.feed.replace(newest.is_some().then(|| Box::new(Feed { end, ..Feed::default() })));
        self.newest.replace(None);
        if let Some((slot, known)) = newest {
            self.set(FeaturePlan::new(known.row.clone(), slot));
        }
    }

    /// Switches to a new table row.
    pub(crate) fn set(&self, plan: FeaturePlan) {
        if !plan.is_index() {
            let followed = plan.table.features.followed().map(|index| index.table);
            self.with_feed(|feed| feed.lag.track(followed));
        }
        self.newest.replace(Some(Rc::new(plan)));
    }

    fn with_feed<T>(&self, act: impl FnOnce(&mut Feed) -> T) -> T {
        act(self.feed.borrow_mut().get_or_insert_default())
    }

    /// The head as last proposed, if any. `None` until it is read in this tenure.
    pub(crate) fn head(&self) -> Option<Option<Head>> {
        let feed = self.feed.borrow();
        feed.as_ref().filter(|feed| feed.is_read).map(|feed| feed.head.clone())
    }

    pub(crate) fn set_head(&self, head: Option<Head>) {
        self.with_feed(|feed| (feed.is_read, feed.head) = (true, head));
    }

    /// The feed report, if there is a feed. `None` until the head is read in this tenure.
    pub(crate) fn report(&self) -> Option<Option<FeedReport>> {
        let feed = self.feed.borrow();
        feed.as_ref().filter(|feed| feed.is_read).map(|feed| feed.report())
    }

    /// The slot of the last changes.
    pub(super) fn feed_end(&self) -> Slot {
        self.feed.borrow().as_ref().map_or(Slot(0), |feed| feed.end)
    }

    pub(super) fn last_discard(&self) -> Slot {
        self.feed.borrow().as_ref().map_or(Slot(0), |feed| feed.last_discard)
    }

    pub(super) fn record_discard(&self, slot: Slot) {
        self.with_feed(|feed| feed.last_discard = slot);
    }

    /// Records a proposed entry with `bytes` of changes.
    pub(crate) fn record_changes(&self, slot: Slot, bytes: u64, now_ns: u64) {
        self.with_feed(|feed| {
            feed.end = slot;
            feed.lag.grow(slot, bytes, now_ns);
        });
    }

    /// Records that an index has all changes up to a slot.
    pub(super) fn record_sent(&self, index: TableId, upto: Slot, unsent_bytes: u64) {
        self.with_feed(|feed| feed.lag.advance(index, upto, unsent_bytes));
    }

    pub(super) fn record_full(&self, index: TableId, is_full: bool) {
        self.with_feed(|feed| feed.lag.set_full(index, is_full, feed.end));
    }

    /// What a full disk holds against new rows in an index, if anything.
    pub(super) fn obstacle(&self, index: TableId, now_ns: impl FnOnce() -> u64) -> Option<Obstacle> {
        self.feed.borrow().as_ref()?.lag.obstacle(index, now_ns)
    }

    /// An index that lags too far, if any.
    pub(crate) fn lagging(&self, now_ns: impl FnOnce() -> u64) -> Option<TableId> {
        self.feed.borrow().as_ref().and_then(|feed| feed.lag.lagging(now_ns))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedReport {
    pub feed: u64,
    /// The slot of its last change.
    pub end: Slot,
    /// Each global index's cursor, and whether its backfill is complete.
    pub sent: Vec<(TableId, Slot, bool)>,
    /// The shards of the stream.
    pub shards: Vec<StreamShard>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::features::tests::table;
    use evenkeel_model::catalogue::features::{IndexKind, IndexStatus, LocalIndex};
    use evenkeel_model::index::IndexKey;
    use evenkeel_model::{KeyType, changes::IndexCursor};

    fn attribute(name: &str) -> KeyAttribute {
        KeyAttribute { name: name.to_owned(), key_type: KeyType::S }
    }

    fn global(table: u64, key: &str, projection: Projection) -> GlobalIndex {
        GlobalIndex {
            name: key.to_owned(),
            table: TableId(table),
            status: IndexStatus::Active,
            made_ms: 0,
            kind: IndexKind::Secondary(IndexKey { partition: vec![attribute(key)], sort: Vec::new() }),
            projection,
        }
    }

    fn plan(global: Vec<GlobalIndex>) -> FeaturePlan {
        let mut row = table(5).row.clone();
        row.features.local = vec![LocalIndex {
            id: 1,
            name: "l".into(),
            sort: attribute("at"),
            projection: Projection::KeysOnly,
        }];
        row.features.global = global;
        FeaturePlan::new(row, Slot(4))
    }

    fn include(names: &[&str]) -> Projection {
        only(names.iter().copied())
    }

    #[test]
    fn a_change_holds_the_union_of_global_projections() {
        let some = global(8, "a", include(&["x"]));
        let one = plan(vec![some.clone(), global(9, "b", Projection::KeysOnly)]);
        assert_eq!(one.local, [include(&["at", "id"])]);
        assert_eq!((one.global, one.global_keys), (include(&["a", "b", "id", "x"]), include(&["a", "b"])));
        assert_eq!(plan(vec![some, global(9, "b", Projection::All)]).global, Projection::All);
    }

    #[test]
    fn a_table_without_features_derives_no_rows() {
        let active = ActiveFeatures::default();
        assert!(!active.derives_rows());
        active.set(plan(Vec::new()));
        assert!(active.derives_rows(), "there is a local index");
        let mut row = table(6).row.clone();
        row.features.expiry = None;
        active.set(FeaturePlan::new(row, Slot(5)));
        assert!(active.is_any() && !active.derives_rows());
    }

    #[test]
    fn a_backfill_completes_when_its_last_change_is_acknowledged() {
        let active = ActiveFeatures::default();
        active.set(plan(vec![global(8, "a", Projection::All)]));
        assert_eq!(active.report(), None, "the head was not read");
        let sent = IndexCursor { index: TableId(8), since: Slot(3), upto: Slot(4), filled: Slot(0) };
        for (filled, upto, is_filled) in [(0, 9, false), (7, 6, false), (7, 7, true)] {
            active.set(plan(Vec::new()));
            active.set(plan(vec![global(8, "a", Projection::All)]));
            let sent = IndexCursor { filled: Slot(filled), ..sent };
            active.set_head(Some(Head { sent: vec![sent], ..Head::default() }));
            active.record_sent(TableId(8), Slot(upto), 0);
            let report = active.report().flatten().expect("there is a head");
            assert_eq!(report.sent, [(TableId(8), Slot(upto), is_filled)]);
        }
    }
}
