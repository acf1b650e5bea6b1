//! Global indexes: hidden tables, made and deleted with their table or beside it.
//!
//! An index that is added to a table comes step by step. Each step begins when all partitions know the one before:
//!
//! | status | what is done | what ends it |
//! |---|---|---|
//! | CREATING | the hidden table is made | it is open |
//! | BACKFILLING | partitions send it each change, and all items that are there | each of them has sent all of these |
//! | ACTIVE | | |
//! | DELETING | partitions send it nothing more, then the hidden table is deleted | it is gone |
//!
//! Whoever leads the catalogue goes on with the step that the table's row shows.

use crate::DropGuard;
use crate::catalogue::Reign;
use crate::control::controller;
use crate::groups::reconfiguration::waiting;
use crate::limits::{GROUPS_AT_ONCE, ORDER_AGAIN_AFTER, ORDER_AGAIN_AFTER_MAX};
use crate::tables::features::Throughputs;
use crate::tables::new_table;
use crate::{ControlError, StepError};
use evenkeel_host::together::all;
use evenkeel_model::catalogue::duties::{GlobalIndex, IndexStatus, Role, index_table};
use evenkeel_model::catalogue::{Duties, FIRST_VERSION, PartitionRow, TableRow, TableStatus, Throughput};
use evenkeel_model::{KeySchema, PartitionId, Place, TableId};
use evenkeel_partition::Job;
use evenkeel_wire::message::AskFeed;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// What has to be done before an index comes to its next step.
enum Need {
    /// All partitions have to know what the table's row says.
    Tell,
    /// A hidden table has to be made or deleted.
    Finish(String),
    /// Partitions have to send it their items.
    Fill,
}

/// How far an index is filled.
#[derive(Default)]
struct Filling {
    /// The hidden table.
    index: TableId,
    /// Partitions that have sent all that was there before the index.
    done: BTreeSet<PartitionId>,
    /// Those that have to be asked.
    left: Vec<PartitionRow>,
    pause: Duration,
}

controller! {
    /// Creates, backfills and deletes global indexes.
    struct IndexController { indexing: RefCell<BTreeSet<(Reign, TableId)>> }
}

impl IndexController<'_> {
    /// The row of an index's hidden table.
    async fn hidden(self, table: &str, index: &GlobalIndex) -> Result<Option<TableRow>, ControlError> {
        let row = self.catalogue.table(&index_table(table, &index.name)).await?;
        Ok(row.filter(|row| row.id == index.table))
    }

    /// The rows of all hidden tables of a table.
    pub(super) async fn indexes_of(self, table: &TableRow) -> Result<Vec<TableRow>, ControlError> {
        let mut rows = Vec::with_capacity(table.duties.global.len());
        for index in &table.duties.global {
            rows.extend(self.hidden(&table.name, index).await?);
        }
        Ok(rows)
    }

    /// Has the indexes of a table paid for as `throughputs` say, and like the table; yields the rows that change.
    pub(super) async fn pay_for_indexes(
        self,
        table: &TableRow,
        throughputs: &Throughputs,
    ) -> Result<Vec<TableRow>, ControlError> {
        let now_ms = self.control.now_ms();
        let mut changed = Vec::new();
        for index in &table.duties.global {
            let Some(mut row) = self.hidden(&table.name, index).await? else { continue };
            let throughput = throughput_of(table, index, throughputs, row.throughput);
            if throughput != row.throughput && row.status != TableStatus::Deleting {
                let (before, were) = (row.for_partitions(), row.duties.clone());
                row.pay_by(throughput, now_ms);
                row.count_change(before, &were, now_ms);
                changed.push(row);
            }
        }
        Ok(changed)
    }

    /// Lays out the hidden tables of a table's new indexes; yields their rows, which the caller writes with that of the
    /// table.
    pub(super) async fn lay_out_indexes(
        self,
        reign: Reign,
        table: &mut TableRow,
        throughputs: &Throughputs,
    ) -> Result<Vec<TableRow>, ControlError> {
        let mut rows = Vec::new();
        for at in 0..table.duties.global.len() {
            let index = &table.duties.global[at];
            if index.table != TableId::default() {
                continue;
            }
            let row = hidden_table(table, index, throughputs);
            if let Some(former) = self.catalogue.table(&row.name).await? {
                // A table that is gone has left it behind.
                return Err(ControlError::InUse { name: former.name, status: former.status });
            }
            let (row, _) = self.control.tables().lay_out(reign, row).await?;
            table.duties.global[at].table = row.id;
            rows.push(row);
        }
        Ok(rows)
    }

    /// Makes or deletes a hidden table as its row says.
    pub(super) async fn finish_index(self, reign: Reign, name: String) -> Result<(), StepError> {
        let is_begun = |row: &TableRow| row.status != TableStatus::Active;
        while let Some(row) = self.catalogue.table(&name).await?.filter(is_begun) {
            let partitions = self.catalogue.partitions_of(&row).await?;
            let partitions: Vec<_> = partitions.into_iter().map(Rc::new).collect();
            match self.control.tables().finish_alone(reign, &row, &partitions).await {
                Err(StepError::Lost(_)) => drop(self.control.tables().lay_out_again(reign, &row).await?),
                finished => return finished,
            }
        }
        Ok(())
    }

    /// Has the indexes of a table come to their last step. One task does so for each table.
    pub(crate) fn see_to_indexes_in_background(self, reign: Reign, table: &TableRow) {
        let id = table.id;
        if !self.indexing.borrow_mut().insert((reign, id)) {
            return;
        }
        let control = Rc::clone(self.control);
        let end = DropGuard(move || {
            control.indexes().indexing.borrow_mut().remove(&(reign, id));
        });
        let name = Rc::<str>::from(table.name.as_str());
        self.control.in_background(reign, format!("indexes of table {name}"), move |control| {
            let (name, _until_done) = (Rc::clone(&name), &end);
            async move { control.indexes().see_to_indexes(reign, id, &name).await }
        });
    }

    async fn see_to_indexes(self, reign: Reign, id: TableId, name: &str) -> Result<(), StepError> {
        let mut filling = Filling::default();
        while let Some(need) = self.next_need(reign, id, name, &mut filling).await? {
            match need {
                Need::Tell => self.control.tables().tell_settings(reign, id, name).await?,
                Need::Finish(hidden) => self.finish_index(reign, hidden).await?,
                Need::Fill => self.ask_for_items(&mut filling).await?,
            }
        }
        Ok(())
    }

    /// Writes down the next step of an index, if it has come that far. Yields what has to be done next; nothing if all
    /// indexes are at their last step. That is found out in the turn in which others would begin something.
    async fn next_need(
        self,
        reign: Reign,
        id: TableId,
        name: &str,
        filling: &mut Filling,
    ) -> Result<Option<Need>, StepError> {
        let _turn = self.catalogue.turn_of(name).await?;
        self.catalogue.check(reign)?;
        let is_open = |table: &TableRow| table.id == id && table.status == TableStatus::Active;
        let Some(mut table) = self.catalogue.table(name).await?.filter(is_open) else { return Ok(None) };
        if table.duties.told < table.duties.version {
            return Ok(Some(Need::Tell));
        }
        let at = table.duties.global.iter().position(|index| index.status != IndexStatus::Active);
        let Some(at) = at else { return Ok(None) };
        let (before, were) = (table.for_partitions(), table.duties.clone());
        let index = &mut table.duties.global[at];
        let hidden = index_table(name, &index.name);
        match (index.status, self.hidden(name, index).await?) {
            (IndexStatus::Creating, Some(row)) if row.status == TableStatus::Active => {
                index.status = IndexStatus::Backfilling;
            }
            (IndexStatus::Backfilling, _) => {
                let index = index.table;
                if !self.is_filled(&table, index, filling).await? {
                    return Ok(Some(Need::Fill));
                }
                table.duties.global[at].status = IndexStatus::Active;
            }
            (IndexStatus::Creating | IndexStatus::Deleting, None) => {
                table.duties.global.remove(at);
            }
            (IndexStatus::Deleting, Some(row)) if row.status != TableStatus::Deleting => {
                let row = TableRow { status: TableStatus::Deleting, ..row };
                self.catalogue.put_table(reign, &row).await?;
                return Ok(Some(Need::Finish(hidden)));
            }
            _ => return Ok(Some(Need::Finish(hidden))),
        }
        table.count_change(before, &were, self.control.now_ms());
        self.catalogue.put_table(reign, &table).await?;
        Ok(Some(Need::Tell))
    }

    /// Whether all present partitions of a table have sent an index what they had. The caller has the table's turn, so
    /// there are no others.
    async fn is_filled(
        self,
        table: &TableRow,
        index: TableId,
        filling: &mut Filling,
    ) -> Result<bool, ControlError> {
        if filling.index != index {
            *filling = Filling { index, pause: ORDER_AGAIN_AFTER, ..Filling::default() };
        }
        if filling.left.is_empty() {
            filling.left = self.catalogue.partitions_of(table).await?;
            filling.left.retain(|row| !filling.done.contains(&row.id));
        }
        Ok(filling.left.is_empty())
    }

    /// Asks some partitions whether they have sent an index all their items, and pauses if one has not.
    async fn ask_for_items(self, filling: &mut Filling) -> Result<(), StepError> {
        let first = filling.left.len().saturating_sub(GROUPS_AT_ONCE);
        let asked = filling.left.split_off(first);
        let answers = all(asked.iter().map(|row| self.has_sent_items(row, filling.index))).await;
        let are_done = answers.iter().all(|answer| matches!(answer, Ok(true)));
        for (row, answer) in asked.into_iter().zip(answers) {
            self.control.shard.health().record(Job::Backfill, row.id, &answer);
            match answer {
                Ok(true) => {
                    filling.done.insert(row.id);
                }
                Ok(false) => filling.left.push(row),
                // It may have been split: the catalogue says what is there in its place.
                Err(error) => {
                    tracing::debug!(%error, "a partition has not reported its index backfill progress")
                }
            }
        }
        if are_done {
            return Ok(());
        }
        if self.control.is_closing() {
            return Err(StepError::Waiting("the next catalogue leader resumes polling".to_owned()));
        }
        self.catalogue.sleep_while_leading(filling.pause).await;
        filling.pause = (filling.pause * 2).min(ORDER_AGAIN_AFTER_MAX);
        Ok(())
    }

    async fn has_sent_items(self, row: &PartitionRow, index: TableId) -> Result<bool, StepError> {
        let asked = AskFeed { partition: row.id, generation: row.generation };
        let ask = async |at: Place| match at == self.control.own {
            true => self.control.shard.feed_state(&asked).map_err(|error| waiting(row, &error.to_string())),
            false => self.control.members.ask_feed(at, &asked).await.map_err(StepError::from),
        };
        let feed = self.control.groups().ask_leader(row, ask).await?;
        Ok(feed.sent.iter().any(|sent| sent.index == index && sent.is_filled))
    }
}

/// Whether a global index of a table is being made, filled or deleted. There is one at a time, unless the table is new.
pub(crate) fn has_index_under_way(table: &TableRow) -> bool {
    table.duties.global.iter().any(|index| index.status != IndexStatus::Active)
}

/// The table to which a hidden one belongs; other names stay as they are.
pub(crate) fn table_of(name: &str) -> &str {
    name.split_once(':').map_or(name, |(table, _)| table)
}

/// The throughput of an index that has had `now`: on demand if its table is, and otherwise like it if nothing was named.
fn throughput_of(
    table: &TableRow,
    index: &GlobalIndex,
    throughputs: &Throughputs,
    now: Option<Throughput>,
) -> Option<Throughput> {
    let named = throughputs.get(&index.name).copied().flatten();
    table.throughput.map(|own| named.or(now).unwrap_or(own))
}

/// The row of an index's hidden table, which is to be made. Its items are found by the whole key of the index, of which a
/// table's schema has the first attributes.
fn hidden_table(table: &TableRow, index: &GlobalIndex, throughputs: &Throughputs) -> TableRow {
    let name = index_table(&table.name, &index.name);
    let partition = index.key.partition.first().expect("an index has a partition key").clone();
    let schema = KeySchema { partition, sort: index.key.sort.first().cloned() };
    let throughput = throughput_of(table, index, throughputs, None);
    let duties = Duties { version: FIRST_VERSION, role: Role::Index, ..Duties::default() };
    TableRow { duties, ..new_table(name, schema, throughput, index.made_ms) }
}
