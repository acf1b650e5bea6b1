//! What can be recovered, from where, and what is lost.

use super::archived::{RecoveryCut, archived_sources};
use super::losses::Losses;
use super::ranges::{KeyRange, Overlay, Source, choose};
use super::same_history::{check_entries, check_timeline};
use super::scan::{Scanner, Subject};
use super::survivors::Survivors;
use super::transactions::{History, ItemKey, Transaction, transaction_of};
use super::unreadable_archive;
use crate::archive::{Archive, Catalogue};
use crate::error::{CommandError, Context, failure};
use crate::restore::tables_as_of;
use evenkeel_archive::Item;
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::{
    self, NodeRow, PartitionRow, TableRow, TableStatus, is_hidden, nodes_prefix,
};
use evenkeel_model::cold::{IndirectSort, SortedMap, SortedSet};
use evenkeel_model::system_rows::{SystemRange, SystemRow};
use evenkeel_model::{ClusterId, ItemView, TableId};
use evenkeel_partition::{CommitAction, PreparedItem};
use evenkeel_storage::Counts;
use std::collections::BTreeSet;
use std::rc::Rc;

const MALFORMED_ITEM: &str = "a stored item is malformed";

/// The recoverable state of a cluster.
pub struct Plan {
    pub cluster: ClusterId,
    pub scanner: Scanner,
    pub catalogue: Catalogue,
    pub catalogue_range: KeyRange,
    pub nodes: Vec<NodeRow>,
    pub tables: Vec<TablePlan>,
    /// Tables that have replicas but no catalogue row. They are named `#ID`, and can only be exported.
    pub unnamed: Vec<TablePlan>,
    pub transactions: Vec<Transaction>,
    /// What the archive has beyond the consistent cut, and what became of it.
    pub notes: Vec<String>,
    /// What unreadable pages have taken from the catalogue, the ledger and open transactions.
    pub unread: Losses,
}

/// A table and the sources of its items.
pub struct TablePlan {
    pub row: TableRow,
    /// All keys, in order.
    pub ranges: Vec<KeyRange>,
}

impl Plan {
    /// Reads the catalogue, the ledger and the prepared items, but no other items.
    pub async fn build(
        survivors: Survivors,
        archive: Option<Archive>,
        accepts_loss: bool,
        salvages: bool,
    ) -> Result<Plan, CommandError> {
        let Survivors { cluster, shards, mut replicas, mut history } = survivors;
        let scanner = Scanner::new(shards, archive, accepts_loss, salvages);
        let survived = replicas
            .values()
            .flatten()
            .map(|replica| replica.log.last_timestamp)
            .fold(history.last_commit(), Ord::max);
        let cut = match scanner.archive.as_ref().filter(|_| !salvages) {
            Some(archive) => Some(RecoveryCut::find(archive, survived).await?),
            None => None,
        };
        let archived = archived_sources(&scanner, &[&PartitionRow::catalogue(Vec::new())])
            .await
            .map_err(unreadable_archive)?;
        let own = replicas.remove(&TableId::CATALOGUE).unwrap_or_default();
        check_timeline(&scanner, &own).await?;
        check_entries(&scanner, &archived, &own).await?;
        let catalogue_range = choose(&own, &archived, &[]).remove(0);
        let (mut catalogue, nodes) = read_catalogue(&scanner, &catalogue_range).await?;
        let mut notes =
            Vec::from_iter(salvages.then(|| "--salvage may recover parts of transactions".to_owned()));
        if let Some(cut) = cut.as_ref().filter(|cut| catalogue_range.time() > Some(cut.time)) {
            notes = tables_as_of(cut.archive, &mut catalogue, cut.time).await?;
        }

        let (mut tables, mut ledger, mut user_partitions) = (Vec::new(), None, BTreeSet::new());
        for row in &catalogue.tables {
            let own = replicas.remove(&row.id).unwrap_or_default();
            if row.name != LEDGER {
                user_partitions.extend(own.iter().map(|replica| replica.row.id));
                if row.status == TableStatus::Deleting || is_hidden(&row.name) {
                    continue;
                }
                if row.is_importing() {
                    notes.push(format!(
                        "table {} is left out: its import was not complete; repeat it",
                        row.name
                    ));
                    continue;
                }
            }
            let listed = catalogue.partitions_of(row.id);
            let mut archived = archived_sources(&scanner, &listed).await.map_err(unreadable_archive)?;
            check_entries(&scanner, &archived, &own).await?;
            if let Some(cut) = cut.as_ref().filter(|_| row.name != LEDGER) {
                for source in &mut archived {
                    let note = cut.trim(source, &own, &mut history).await.map_err(unreadable_archive)?;
                    notes.extend(note.map(|note| format!("table {}: {note}", row.name)));
                }
            }
            let ranges = choose(&own, &archived, &listed);
            let table = TablePlan { row: row.clone(), ranges };
            if row.name == LEDGER { ledger = Some(table) } else { tables.push(table) }
        }
        let mut unnamed = Vec::new();
        for (id, own) in replicas {
            let row = TableRow::new(id, format!("#{}", id.0), catalogue::schema());
            unnamed.push(TablePlan { row, ranges: choose(&own, &[], &[]) });
        }

        history.ignore(&user_partitions);
        for range in ledger.iter().flat_map(|ledger| &ledger.ranges) {
            let add = async |_: &[u8], image: &[u8]| {
                history.add_ledger_row(image);
                Ok(())
            };
            scanner.items(Subject::Ledger, range, add).await?;
        }
        if let Some(cut) = cut {
            history.forget_commits_after(cut.time);
        }
        let mut prepared = SortedMap::new();
        for table in tables.iter_mut().chain(&mut unnamed) {
            table.resolve_prepared(&scanner, &history, &mut prepared).await?;
        }
        let transactions = history.list(prepared, &tables, ledger.as_ref());
        let unread = scanner.take_losses();
        Ok(Plan {
            cluster,
            scanner,
            catalogue,
            catalogue_range,
            nodes,
            tables,
            unnamed,
            transactions,
            notes,
            unread,
        })
    }

    pub fn table(&self, name: &str) -> Result<&TablePlan, CommandError> {
        let all = || self.tables.iter().chain(&self.unnamed);
        all().find(|table| table.row.name == name).ok_or_else(|| {
            let known: Vec<&str> = all().map(|table| table.row.name.as_str()).collect();
            failure!("the directory has no table {name}; it has: {}", known.join(", "))
        })
    }

    /// Everything that a recovery is known to lose.
    pub fn losses(&self) -> Vec<String> {
        let catalogue = self.catalogue_range.loss.iter().map(|loss| format!("catalogue: {loss}"));
        let has_items = |table: &&TablePlan| {
            table.counts().items > 0 || table.sources().any(|source| !source.tail.is_empty())
        };
        let unnamed = self.unnamed.iter().filter(has_items).map(|table| {
            let name = &table.row.name;
            format!("table {name} is not in the surviving catalogue; `evenkeel export --data DIR --table '{name}'` reads it")
        });
        let tables = self.tables.iter().flat_map(TablePlan::losses).chain(unnamed);
        catalogue.chain(tables).chain(self.unread.reasons.iter().cloned()).collect()
    }
}

impl TablePlan {
    pub fn range_of(&self, key: &[u8]) -> &KeyRange {
        &self.ranges[self.ranges.partition_point(|range| range.lower.as_slice() <= key) - 1]
    }

    /// The best source of each range that has one.
    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        self.ranges.iter().filter_map(|range| range.sources.first())
    }

    /// The estimated size of the replicas that are read.
    pub fn counts(&self) -> Counts {
        let replicas = self.sources().filter_map(|source| source.replica.as_ref());
        let counts: SortedMap<_, _> = replicas.map(|replica| (replica.row.id, replica.counts)).collect();
        let add =
            |sum: Counts, one: Counts| Counts { items: sum.items + one.items, bytes: sum.bytes + one.bytes };
        counts.into_values().flatten().fold(Counts::default(), add)
    }

    /// What the table is known to lack.
    pub fn losses(&self) -> BTreeSet<String> {
        let losses = self.ranges.iter().filter_map(|range| range.loss.as_ref());
        losses.map(|loss| format!("table {}: {loss}", self.row.name)).collect()
    }

    /// Commits the prepared items of committed transactions, and adds all prepared items to `prepared`.
    async fn resolve_prepared(
        &mut self,
        scanner: &Scanner,
        history: &History,
        prepared: &mut SortedMap<u128, SortedSet<ItemKey>>,
    ) -> Result<(), CommandError> {
        for range in &mut self.ranges {
            let Some(best) = range.sources.first() else { continue };
            // The rows are at the start of the source's partition, which may be wider than the range.
            let (lower, upper) = SystemRange::of(&best.row.lower).rows(SystemRow::Prepared);
            let usable = range.sources.iter().take_while(|source| source.row.owns(&lower)).count();
            let mut committed = Overlay::new();
            let mut resolve = async |key: &[u8], image: &[u8]| {
                let item = PreparedItem::parse(image).context(MALFORMED_ITEM)?;
                if let Some(id) = transaction_of(key).filter(|_| range.contains(item.key)) {
                    prepared.entry(id).or_default().insert((self.row.name.clone(), item.key.to_vec()));
                    match history.commit_time(id).map(|_| item.fate) {
                        Some(CommitAction::Replace(new)) => {
                            committed.insert(item.key.into(), Some(Rc::from(new)))
                        }
                        Some(CommitAction::Delete) => committed.insert(item.key.into(), None),
                        Some(CommitAction::Keep) | None => None,
                    };
                }
                Ok(())
            };
            let (subject, sources) = (Subject::Prepared(&self.row.name), &range.sources[..usable]);
            scanner.rows(subject, sources, (&lower, Some(&upper)), &Overlay::new(), &mut resolve).await?;
            range.committed = committed;
        }
        Ok(())
    }
}

async fn read_catalogue(
    scanner: &Scanner,
    range: &KeyRange,
) -> Result<(Catalogue, Vec<NodeRow>), CommandError> {
    let (mut catalogue, mut nodes) = (Catalogue::default(), Vec::new());
    let add = async |key: &[u8], image: &[u8]| {
        if key.starts_with(&nodes_prefix()) {
            nodes.push(NodeRow::from_attributes(
                &ItemView::parse(image).context(MALFORMED_ITEM)?.to_attributes(),
            )?);
        }
        Ok(catalogue.add(&Item { key: key.into(), image: image.into() })?)
    };
    scanner.items(Subject::Catalogue, range, add).await?;
    catalogue.tables.sort_indirect_by(|one, other| one.name.cmp(&other.name));
    nodes.sort_indirect_by_key(|node| node.id);
    Ok((catalogue, nodes))
}
