//! The leader's in-memory view of the table and partition rows, indexed by table and by node.
//!
//! It is loaded once per tenure and then follows the applied log entries, so a change costs the same in a catalogue
//! of any size. Each access checks the lease and applies all earlier writes, which makes it a consistent read.

use super::tenure::Tenure;
use crate::host::AppliedWrite;
use crate::slices::Slices;
use crate::table_spec::table_of;
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::{PartitionRow, TableRow, TableStatus, table_key};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{MemberKind, NodeId, PartitionId, TableId};
use evenkeel_paxos::MEMBERS_MAX;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A set of partitions that the view indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subset {
    All,
    Table(TableId),
    /// Those with a member on this node.
    Node(NodeId),
    /// Those with fewer than three storage replicas among their members.
    Short,
    /// Those with a member that is not created yet.
    Uncreated,
    /// Those with a planned split.
    Splitting,
}

/// The rows as of one log position.
#[derive(Default)]
pub(crate) struct CatalogueView {
    /// The tenure in which it was loaded.
    pub(super) tenure: Option<Tenure>,
    /// Writes that it does not show yet. They are kept here because a reader may be cancelled.
    pub(super) pending: VecDeque<AppliedWrite>,
    pub(super) table_ids: BTreeMap<Vec<u8>, TableId>,
    tables: BTreeMap<TableId, TableRow>,
    /// Boxed, because ascending inserts leave the map's nodes half empty.
    pub(super) partitions: BTreeMap<PartitionId, Box<PartitionRow>>,
    pub(super) index: BTreeMap<Subset, BTreeSet<PartitionId>>,
    /// How often a table's leader zone has changed.
    pub leader_zone_changes: u64,
    /// The number of tables that prefer each zone.
    leader_zones: SortedMap<String, usize>,
    /// Whether a census has seen this view since it was loaded.
    pub is_counted: bool,
    /// Partitions whose rows have changed. The census removes them.
    pub changed_partitions: BTreeSet<PartitionId>,
    /// Tables whose status has changed. The census removes them.
    pub changed_tables: BTreeSet<TableId>,
}

impl CatalogueView {
    pub fn table(&self, id: TableId) -> Option<&TableRow> {
        self.tables.get(&id)
    }

    pub fn table_named(&self, name: &str) -> Option<&TableRow> {
        self.table(*self.table_ids.get(&table_key(name))?)
    }

    /// The status of a table. The catalogue's own has no row, and is always active.
    pub fn status(&self, id: TableId) -> Option<TableStatus> {
        if id == TableId::CATALOGUE { Some(TableStatus::Active) } else { Some(self.table(id)?.status) }
    }

    /// The leader zone of a table, a `usable` one if it has a choice. A global index has that of its base table.
    pub fn leader_zone(&self, id: TableId, usable: impl Fn(&str) -> bool) -> Option<&str> {
        self.table_named(table_of(&self.table(id)?.name))?.preferred_zone(usable)
    }

    /// The leader zone of a partition of the ledger, whose keys are divided evenly among the tables' leader zones.
    pub fn ledger_zone(&self, row: &PartitionRow) -> Option<&str> {
        self.table(row.table).filter(|table| table.name == LEDGER)?;
        let start = u16::from_be_bytes([0, 1].map(|at| row.lower.get(at).copied().unwrap_or(0)));
        // Rounded up, because the bounds of even ranges are rounded down.
        let share = (usize::from(start.saturating_add(1)) * self.leader_zones.len()) >> u16::BITS;
        self.leader_zones.keys().nth(share).map(String::as_str)
    }

    pub fn partition(&self, id: PartitionId) -> Option<&PartitionRow> {
        self.partitions.get(&id).map(Box::as_ref)
    }

    pub fn ids(&self, subset: Subset) -> &BTreeSet<PartitionId> {
        static EMPTY: BTreeSet<PartitionId> = BTreeSet::new();
        self.index.get(&subset).unwrap_or(&EMPTY)
    }

    /// The rows of a subset, by id.
    pub fn rows(&self, subset: Subset) -> impl Iterator<Item = &PartitionRow> {
        self.ids(subset).iter().map(|id| &*self.partitions[id])
    }

    pub(super) fn set_table(&mut self, key: &[u8], row: Option<TableRow>) {
        // A deleted table's id may already have passed to its remnant.
        let is_named = |id: &TableId| self.tables.get(id).is_some_and(|old| table_key(&old.name) == key);
        let old = self.table_ids.remove(key).filter(is_named).and_then(|id| self.tables.remove(&id));
        let versions = [old.as_ref(), row.as_ref()];
        let [before, after] = versions.map(|row| row.map(|row| (row.id, row.status)));
        if before != after {
            self.changed_tables.extend(versions.iter().flatten().map(|row| row.id));
        }
        let [before, after] = versions.map(|row| row?.preferred_zone(|_| true));
        if let Some(count) = before.and_then(|zone| self.leader_zones.get_mut(zone)) {
            *count -= 1;
        }
        if let Some(zone) = after {
            *self.leader_zones.entry(zone.to_owned()).or_default() += 1;
        }
        self.leader_zones.retain(|_, count| *count > 0);
        self.leader_zone_changes += u64::from(before != after);
        if let Some(row) = row {
            self.table_ids.insert(key.to_vec(), row.id);
            self.tables.insert(row.id, row);
        }
    }

    pub fn set_partition(&mut self, id: PartitionId, row: Option<PartitionRow>) {
        for subset in self.partitions.remove(&id).iter().flat_map(|old| subsets(old)) {
            if self.index.get_mut(&subset).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                self.index.remove(&subset);
            }
        }
        if let Some(row) = row {
            for subset in subsets(&row) {
                self.index.entry(subset).or_default().insert(id);
            }
            self.partitions.insert(id, Box::new(row));
        }
        if self.is_counted {
            self.changed_partitions.insert(id);
        }
    }

    /// Empties the view without holding the core.
    pub(super) async fn clear(&mut self, slices: Slices<'_>) {
        let old = std::mem::take(self);
        slices.for_each(old.partitions, drop).await;
        slices.for_each(old.tables, drop).await;
        slices.for_each(old.index, drop).await;
    }
}

/// The subsets that contain a partition.
fn subsets(row: &PartitionRow) -> impl Iterator<Item = Subset> {
    let storage_count = row.replicas.iter().filter(|member| member.kind == MemberKind::Storage).count();
    [Subset::All, Subset::Table(row.table)]
        .into_iter()
        .chain(row.replicas.iter().map(|member| Subset::Node(member.place.node)))
        .chain((storage_count < MEMBERS_MAX).then_some(Subset::Short))
        .chain((!row.unmade.is_empty()).then_some(Subset::Uncreated))
        .chain(row.split.is_some().then_some(Subset::Splitting))
}
