//! Resolves the transactions that were open when the cluster stopped.
//!
//! Each partition of a survivor lags on its own, the ledger's too. So the ledger alone does not decide: an entry in any WAL
//! that finishes a transaction also proves its outcome. Without a proof, the transaction is rolled back.
//!
//! A commit's timestamp is later than all its prepares and earlier than all its writes. A participant that ends before that
//! time with nothing prepared has therefore missed the transaction, which is then listed as incomplete.
//!
//! Only the committed ledger row is sure to name the participants. Without it they are unknown, and a commit is listed as
//! unverified if any source is behind it.

use super::plan::TablePlan;
use super::ranges::Source;
use evenkeel_model::catalogue::features::ledger::{self, LedgerRow, State};
use evenkeel_model::cold::{IndirectSort, SortedMap, SortedSet};
use evenkeel_model::compact::Item;
use evenkeel_model::system_rows::{SystemRow, is_item, kind_of};
use evenkeel_model::{NodeId, PartitionId, Slot, Timestamp};
use evenkeel_storage::PayloadView;
use evenkeel_storage::entry_metadata::decided_in;
use evenkeel_storage::wal::record::RecordHeader;
use std::collections::BTreeSet;

/// When this many transactions are remembered, the older half is dropped.
const HISTORY_MAX: usize = 1 << 19;
/// The position of a ledger row in the recovered state, which overrides those in WALs.
const FINAL: Slot = Slot(u64::MAX);

/// A table's name and an encoded key.
pub type ItemKey = (String, Vec<u8>);

/// What the WALs and the ledger say about recent transactions.
#[derive(Default)]
pub struct History(SortedMap<u128, Evidence>);

#[derive(Default)]
struct Evidence {
    time: Timestamp,
    /// The commit timestamp with which a participant finished; zero for a rollback.
    finished: Option<Timestamp>,
    /// One item that each of them wrote then.
    written: Vec<(PartitionId, Vec<u8>)>,
    ledger: Option<LedgerVersion>,
}

struct LedgerVersion {
    partition: PartitionId,
    slot: Slot,
    row: LedgerRow,
    decided: Timestamp,
}

/// What recovery does with a transaction, the most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Committed, but some participants have missed it.
    Incomplete,
    /// Committed, but its participants are unknown.
    Unverified,
    /// Rolled back, because no decision has survived.
    Undecided,
    Committed,
    Cancelled,
}

/// A transaction that the plan lists.
#[derive(Debug, PartialEq, Eq)]
pub struct Transaction {
    pub id: u128,
    pub outcome: Outcome,
    /// Its prepared items, and one item per known participant.
    pub items: SortedSet<ItemKey>,
    /// One item per participant that has missed it.
    pub missing: Vec<ItemKey>,
}

impl Transaction {
    /// Whether it may have an item in this table.
    pub fn may_involve(&self, table: &str) -> bool {
        self.outcome == Outcome::Unverified || self.items.iter().any(|(name, _)| name == table)
    }
}

/// The transaction of a prepared row. The key ends with its id and a two-byte ordinal.
pub fn transaction_of(key: &[u8]) -> Option<u128> {
    let suffix = key.last_chunk::<18>().filter(|_| kind_of(key) == Some(SystemRow::Prepared))?;
    suffix.first_chunk().copied().map(u128::from_be_bytes)
}

impl History {
    /// Records what a WAL entry says about transactions.
    pub fn observe(&mut self, header: &RecordHeader, payload: &PayloadView<'_>) {
        for (key, image) in payload.changes() {
            if let Some(image) = image {
                self.add_ledger_version(header.partition, header.slot, image);
            } else if let Some(id) = transaction_of(key) {
                let evidence = self.0.entry(id).or_default();
                evidence.finished = evidence.finished.max(decided_in(header.has_kind, payload.metadata()));
                evidence.time = evidence.time.max(header.timestamp);
                if evidence.written.iter().all(|(partition, _)| *partition != header.partition) {
                    let item = payload.changes().find(|(key, _)| is_item(key));
                    evidence.written.extend(item.map(|(key, _)| (header.partition, key.to_vec())));
                }
            }
        }
        if self.0.len() >= HISTORY_MAX {
            let mut ages: Vec<_> = self.0.iter().map(|(id, evidence)| (evidence.time, *id)).collect();
            let median = *ages.select_nth_unstable(HISTORY_MAX / 2).1;
            self.0.retain(|id, evidence| (evidence.time, *id) >= median);
        }
    }

    /// Drops items of users' partitions that only look like ledger rows.
    pub fn ignore(&mut self, partitions: &BTreeSet<PartitionId>) {
        for evidence in self.0.values_mut() {
            evidence.ledger.take_if(|version| partitions.contains(&version.partition));
        }
    }

    /// Records a row of the recovered ledger.
    pub fn add_ledger_row(&mut self, image: &[u8]) {
        self.add_ledger_version(PartitionId::default(), FINAL, image);
    }

    fn add_ledger_version(&mut self, partition: PartitionId, slot: Slot, image: &[u8]) {
        let Some(item) = Item::read(image).ok().filter(|item| item.get(ledger::GONE_AT).is_some()) else {
            return;
        };
        let attributes = item.to_attributes();
        let Ok(mut row) = LedgerRow::from_attributes(&attributes) else { return };
        // The ledger keeps cancelled transactions for a day, and a rollback is the default.
        if row.state != State::Committed && self.0.len() >= HISTORY_MAX && !self.0.contains_key(&row.id) {
            return;
        }
        let evidence = self.0.entry(row.id).or_default();
        evidence.time = evidence.time.max(Timestamp(row.time));
        if evidence.ledger.as_ref().is_none_or(|known| known.slot <= slot) {
            // The recovered ledger may be behind another survivor's WAL.
            row.groups = row.groups.or_else(|| evidence.ledger.take()?.row.groups);
            let decided = Timestamp(ledger::decided_in(&attributes));
            evidence.ledger = Some(LedgerVersion { partition, slot, row, decided });
        }
    }

    /// The commit timestamp of a transaction, if it is committed.
    pub fn commit_time(&self, id: u128) -> Option<Timestamp> {
        self.decision(id).filter(|time| time.0 > 0)
    }

    /// The latest commit timestamp that is known.
    pub fn last_commit(&self) -> Timestamp {
        self.0.keys().filter_map(|&id| self.decision(id)).max().unwrap_or_default()
    }

    /// Leaves the transactions that were committed after a time undecided, so that they are rolled back everywhere.
    pub fn forget_commits_after(&mut self, time: Timestamp) {
        self.0.retain(|_, evidence| evidence.ledger.as_ref().is_none_or(|version| version.decided <= time));
    }

    /// The commit timestamp, or zero for a rollback.
    fn decision(&self, id: u128) -> Option<Timestamp> {
        let evidence = self.0.get(&id)?;
        let decided = evidence.ledger.as_ref().filter(|version| version.row.state != State::Pending);
        evidence.finished.or(decided.map(|version| version.decided))
    }

    /// Lists the transactions that have `prepared` items, or may be recovered only in part.
    pub fn list(
        &self,
        mut prepared: SortedMap<u128, SortedSet<ItemKey>>,
        tables: &[TablePlan],
        ledger: Option<&TablePlan>,
    ) -> Vec<Transaction> {
        let names = table_names(tables);
        let first_stop = first_stop(tables, ledger);
        let tables: SortedMap<_, _> = tables.iter().map(|table| (&table.row.name, table)).collect();
        let ids: SortedSet<u128> = self.0.keys().chain(prepared.keys()).copied().collect();
        let mut listed = Vec::new();
        for id in ids {
            let mut items = prepared.remove(&id).unwrap_or_default();
            let version = self.0.get(&id).and_then(|evidence| evidence.ledger.as_ref());
            let participants = version.and_then(|version| version.row.groups.as_deref());
            let committed = self.commit_time(id);
            let has_missed = |item: &&ItemKey| {
                let (table, key) = item;
                let Some(range) = tables.get(table).map(|table| table.range_of(key)) else { return false };
                // A range without a source is reported as a whole.
                !items.contains(*item) && range.time().is_some() && range.time() < committed
            };
            let missing: Vec<ItemKey> =
                participants.into_iter().flatten().filter(has_missed).cloned().collect();
            let ledger_time = ledger.and_then(|table| table.range_of(&ledger::key(id)).time());
            // A recovered row without participants is older than the commit, whatever the ledger's clock says.
            let is_ledger_behind =
                ledger_time < committed || version.is_some_and(|version| version.slot == FINAL);
            let may_be_missed =
                committed.is_some_and(|time| is_ledger_behind || first_stop.is_some_and(|stop| stop < time));
            let outcome = match self.decision(id) {
                _ if !missing.is_empty() => Outcome::Incomplete,
                _ if participants.is_none() && may_be_missed => Outcome::Unverified,
                _ if items.is_empty() => continue,
                None => Outcome::Undecided,
                Some(Timestamp(0)) => Outcome::Cancelled,
                Some(_) => Outcome::Committed,
            };
            items.extend(participants.into_iter().flatten().cloned());
            for (partition, key) in self.0.get(&id).into_iter().flat_map(|evidence| &evidence.written) {
                items.extend(names.get(partition).map(|table| ((*table).to_owned(), key.clone())));
            }
            listed.push(Transaction { id, outcome, items, missing });
        }
        listed.sort_indirect_by_key(|transaction| transaction.outcome);
        listed
    }
}

/// The table of each partition whose WAL entries may have been seen.
fn table_names(tables: &[TablePlan]) -> SortedMap<PartitionId, &str> {
    let mut names = SortedMap::new();
    for table in tables {
        for Source { row, .. } in table.ranges.iter().flat_map(|range| &range.sources) {
            names.extend([row.id].into_iter().chain(row.parent).map(|id| (id, table.row.name.as_str())));
        }
    }
    names
}

/// The earliest time at which a source of these tables stopped receiving writes.
///
/// A replica's last entry would not do: one idle table would make all transactions suspect whose ledger rows have left the
/// WAL. So a replica counts as current while its node received entries.
fn first_stop(tables: &[TablePlan], ledger: Option<&TablePlan>) -> Option<Timestamp> {
    let mut nodes = SortedMap::<NodeId, Timestamp>::new();
    let ranges = tables.iter().chain(ledger).flat_map(|table| &table.ranges);
    for replica in ranges.flat_map(|range| &range.sources).filter_map(|source| source.replica.as_ref()) {
        let last = nodes.entry(replica.place.node).or_default();
        *last = replica.log.last_timestamp.max(*last);
    }
    let stop = |source: &Source| {
        source.replica.as_ref().map_or(source.time, |replica| nodes[&replica.place.node].max(source.time))
    };
    tables.iter().flat_map(TablePlan::sources).map(stop).min()
}

#[cfg(test)]
mod tests {
    use super::super::ranges::choose;
    use super::*;
    use evenkeel_model::TableId;
    use evenkeel_model::catalogue::{PartitionRow, TableRow};
    use evenkeel_storage::Position;

    const COMMIT: u64 = 10;

    /// A table whose last entry has this time.
    fn table(name: &str, time: u64) -> TablePlan {
        let source =
            Source::archived(PartitionRow::catalogue(Vec::new()), Position::default(), Timestamp(time));
        TablePlan {
            row: TableRow::new(TableId(1), name, ledger::schema()),
            ranges: choose(&[], &[source], &[]),
        }
    }

    #[test]
    fn a_commit_with_unknown_participants_is_listed_if_any_source_is_behind() {
        // Where a spare row was seen, where the ledger ends, and where table b does.
        for (slot, ledger_end, end, is_listed) in [
            (Some(FINAL), 4, 9, true),
            (Some(FINAL), 11, 11, true),
            (Some(Slot(1)), 11, 9, true),
            (None, 11, 9, true),
            (Some(Slot(1)), 11, 11, false),
            (None, 11, 11, false),
        ] {
            let row = LedgerRow { id: 7, state: State::Pending, groups: None, time: 5, gone_at: 0 };
            let ledger = slot.map(|slot| LedgerVersion {
                partition: PartitionId(1),
                slot,
                row,
                decided: Timestamp(0),
            });
            let evidence = Evidence { finished: Some(Timestamp(COMMIT)), ledger, ..Evidence::default() };
            let tables = [table("a", 11), table("b", end)];
            let listed = History([(7, evidence)].into()).list(
                SortedMap::new(),
                &tables,
                Some(&table("ledger", ledger_end)),
            );
            let outcome = listed.first().map(|one| one.outcome);
            assert_eq!(outcome, is_listed.then_some(Outcome::Unverified), "{slot:?} {ledger_end} {end}");
        }
    }

    #[test]
    fn a_transaction_is_resolved_by_any_surviving_proof() {
        use State::{Cancelled, Committed, Pending};
        let item = |table: &str| (table.to_owned(), vec![1]);
        // The ledger's row, how a participant finished, where items are prepared, and where table b ends.
        for (state, finished, prepared, end, expected) in [
            (Some(Committed), None, &["a", "b"][..], 9, Some(Outcome::Committed)),
            (Some(Pending), Some(COMMIT), &["b"], 9, Some(Outcome::Committed)),
            (Some(Pending), None, &["a", "b"], 9, Some(Outcome::Undecided)),
            (None, None, &["b"], 9, Some(Outcome::Undecided)),
            (Some(Cancelled), None, &["b"], 9, Some(Outcome::Cancelled)),
            (Some(Committed), Some(0), &["b"], 9, Some(Outcome::Cancelled)),
            (Some(Committed), None, &["a"], 9, Some(Outcome::Incomplete)),
            (Some(Pending), Some(COMMIT), &[], 9, Some(Outcome::Incomplete)),
            (None, Some(COMMIT), &[], 9, Some(Outcome::Unverified)),
            (Some(Committed), Some(COMMIT), &[], 11, None),
            (Some(Pending), None, &[], 9, None),
        ] {
            let ledger = state.map(|state| LedgerVersion {
                partition: PartitionId(1),
                slot: FINAL,
                row: LedgerRow {
                    id: 7,
                    state,
                    groups: Some(vec![item("a"), item("b")]),
                    time: 5,
                    gone_at: 0,
                },
                decided: Timestamp(if state == Committed { COMMIT } else { 0 }),
            });
            let evidence = Evidence { finished: finished.map(Timestamp), ledger, ..Evidence::default() };
            let items = [(7, prepared.iter().copied().map(item).collect())].into();
            let listed = History([(7, evidence)].into()).list(
                items,
                &[table("a", 11), table("b", end)],
                Some(&table("ledger", 4)),
            );
            assert_eq!(
                listed.first().map(|one| one.outcome),
                expected,
                "{state:?} {finished:?} {prepared:?}"
            );
        }
    }
}
