//! Global indexes: hidden tables, created and deleted with their base table or separately.
//!
//! An index is added in steps. Each starts once all partitions have acknowledged the previous one:
//!
//! | status | action | ends when |
//! |---|---|---|
//! | CREATING | the hidden table is created | it is active |
//! | BACKFILLING | partitions send every change and all existing items | each has sent all its items |
//! | ACTIVE | | |
//! | DELETING | partitions stop sending, then the hidden table is deleted | it is gone |
//!
//! A new catalogue leader resumes at the step in the table's row.

use crate::catalogue::Tenure;
use crate::control::controller;
use crate::error::{ControlError, StepError, waiting};
use crate::limits::{COMMAND_BACKOFF, COMMAND_BACKOFF_MAX, GROUPS_AT_ONCE, RETRY_PAUSE};
use crate::table_spec::index_capacity::IndexCapacity;
use crate::table_spec::{has_index_in_flight, new_table};
use crate::tables::full_shards::FullShards;
use evenkeel_host::join::all;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus, Role, index_table};
use evenkeel_model::catalogue::{FIRST_VERSION, PartitionRow, TableFeatures, TableRow, TableStatus};
use evenkeel_model::cold::SortedSet;
use evenkeel_model::{KeySchema, PartitionId, ShardAddr, TableId};
use evenkeel_partition::Job;
use evenkeel_wire::message::AskFeed;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The action required before an index can advance.
enum Action {
    /// All partitions must acknowledge the table's row.
    Propagate,
    /// A hidden table must be created or deleted.
    Finish(String),
    /// Partitions must finish the backfill.
    Fill,
    /// A new replica of a global table must receive its items.
    Replicate,
}

#[derive(Default)]
struct BackfillProgress {
    /// The hidden table.
    index: TableId,
    /// Partitions that have finished their backfill.
    done: BTreeSet<PartitionId>,
    /// Partitions still to be polled.
    left: Vec<PartitionRow>,
    /// How often it has paused between polls.
    pauses: u32,
}

controller! {
    /// Creates, backfills and deletes global indexes.
    fn indexes() -> IndexController { indexing: RefCell<SortedSet<(Tenure, TableId)>> }
}

impl IndexController<'_> {
    /// The row of an index's hidden table.
    async fn hidden(self, table: &str, index: &GlobalIndex) -> Result<Option<TableRow>, ControlError> {
        let row = self.catalogue.table(&index_table(table, &index.name)).await?;
        Ok(row.filter(|row| row.id == index.table))
    }

    /// The rows of all hidden tables of a table.
    pub(crate) async fn indexes_of(self, table: &TableRow) -> Result<Vec<TableRow>, ControlError> {
        let mut rows = Vec::with_capacity(table.features.global.len());
        for index in &table.features.global {
            rows.extend(self.hidden(&table.name, index).await?);
        }
        Ok(rows)
    }

    /// Whether the table and its active indexes cannot be deleted yet, because another index is being created or deleted.
    /// A backfill on a full disk blocks nothing: it may never end, unless a deletion frees space.
    pub(crate) async fn blocks_deletions(self, table: &TableRow) -> Result<bool, ControlError> {
        if !has_index_in_flight(table) {
            return Ok(false);
        }
        let full = FullShards::of(&self.control.registry().nodes_to_place_on().await?);
        if full.is_empty() || table.features.global.iter().any(is_created_or_deleted) {
            return Ok(true);
        }
        for row in self.indexes_of(table).await?.iter().chain([table]) {
            if full.hold_any(&self.catalogue.partitions_of(row).await?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Applies `capacity` and the table's billing mode to its indexes. Returns the changed rows.
    pub(crate) async fn apply_billing(
        self,
        table: &TableRow,
        capacity: &IndexCapacity,
    ) -> Result<Vec<TableRow>, ControlError> {
        let now_ms = self.control.now_ms();
        let mut changed = Vec::new();
        for index in &table.features.global {
            let Some(mut row) = self.hidden(&table.name, index).await? else { continue };
            let throughput = capacity.throughput_of(table, &index.name, row.throughput);
            let before = row.for_partitions();
            let were = row.features.clone();
            let settings = row.settings;
            if throughput != row.throughput {
                row.pay_by(throughput, now_ms);
            }
            capacity.apply_settings(&index.name, &mut row, now_ms);
            if (row.throughput, row.settings) != (before.throughput, settings)
                && row.status != TableStatus::Deleting
            {
                row.count_change(before, &were, now_ms);
                changed.push(row);
            }
        }
        Ok(changed)
    }

    /// Places the hidden tables of new indexes. Returns their rows, which the caller writes with the base table's.
    pub(crate) async fn lay_out_indexes(
        self,
        tenure: Tenure,
        table: &mut TableRow,
        capacity: &IndexCapacity,
    ) -> Result<Vec<TableRow>, ControlError> {
        let mut rows = Vec::new();
        for at in 0..table.features.global.len() {
            let index = &table.features.global[at];
            if index.table != TableId::default() {
                continue;
            }
            let row = hidden_table(table, index, capacity);
            if let Some(former) = self.catalogue.table(&row.name).await? {
                // It is left over from a deleted table.
                return Err(ControlError::InUse { name: former.name, status: former.status });
            }
            let (row, _) = self.control.tables().lay_out(tenure, row, Some(table)).await?;
            table.features.global[at].table = row.id;
            rows.push(row);
        }
        Ok(rows)
    }

    /// Creates or deletes a hidden table according to its row.
    pub(super) async fn finish_index(self, tenure: Tenure, name: String) -> Result<(), StepError> {
        let is_begun = |row: &TableRow| row.status != TableStatus::Active;
        while let Some(row) = self.catalogue.table(&name).await?.filter(is_begun) {
            let partitions = self.catalogue.partitions_of(&row).await?;
            let partitions: Vec<_> = partitions.into_iter().map(Rc::new).collect();
            match self.control.tables().finish_one(tenure, &row, &partitions).await {
                Err(StepError::Lost(_)) => drop(self.control.tables().lay_out_again(tenure, &row).await?),
                finished => return finished,
            }
        }
        Ok(())
    }

    /// Drives a table's indexes to their final status. One task per table.
    pub(crate) fn advance_in_background(self, tenure: Tenure, table: &TableRow) {
        let id = table.id;
        if !self.indexing.borrow_mut().insert((tenure, id)) {
            return;
        }
        let control = Rc::clone(self.control);
        let end = scopeguard::guard((), move |()| {
            control.indexes().indexing.borrow_mut().remove(&(tenure, id));
        });
        let name = Rc::<str>::from(table.name.as_str());
        self.control.in_background(tenure, format!("indexes of table {name}"), move |control| {
            let name = Rc::clone(&name);
            let _until_done = &end;
            async move { control.indexes().advance_indexes(tenure, id, &name).await }
        });
    }

    async fn advance_indexes(self, tenure: Tenure, id: TableId, name: &str) -> Result<(), StepError> {
        let mut backfill = BackfillProgress::default();
        while let Some(action) = self.next_action(tenure, id, name, &mut backfill).await? {
            match action {
                Action::Propagate => self.control.tables().propagate_settings(tenure, id, name).await?,
                Action::Finish(hidden) => self.finish_index(tenure, hidden).await?,
                Action::Fill => self.poll_backfill(&mut backfill).await?,
                Action::Replicate if self.control.is_closing() => {
                    return Err(StepError::Waiting("the next catalogue leader resumes polling".to_owned()));
                }
                Action::Replicate => self.catalogue.back_off(RETRY_PAUSE).await,
            }
        }
        Ok(())
    }

    /// Persists an index's next status if it is ready. Returns the next action, or `None` if all indexes are final.
    /// Decides under the table lock, so no new change is missed.
    async fn next_action(
        self,
        tenure: Tenure,
        id: TableId,
        name: &str,
        backfill: &mut BackfillProgress,
    ) -> Result<Option<Action>, StepError> {
        let _lock = self.catalogue.lock_table(name).await?;
        self.catalogue.check(tenure)?;
        let is_open = |table: &TableRow| table.id == id && table.status == TableStatus::Active;
        let Some(mut table) = self.catalogue.table(name).await?.filter(is_open) else { return Ok(None) };
        if table.features.told < table.features.version {
            return Ok(Some(Action::Propagate));
        }
        // Backfills come last, because they may wait for the space that a deletion frees.
        let short_step = table.features.global.iter().position(is_created_or_deleted);
        let in_flight = table.features.global.iter().position(|index| index.status != IndexStatus::Active);
        let Some(at) = short_step.or(in_flight) else { return Ok(None) };
        if short_step.is_none() && self.control.replicas().lacks_items(&table).await? {
            return Ok(Some(Action::Replicate));
        }
        let before = table.for_partitions();
        let were = table.features.clone();
        let index = &mut table.features.global[at];
        let hidden = index_table(name, &index.name);
        match (index.status, self.hidden(name, index).await?) {
            (IndexStatus::Creating, Some(row)) if row.status == TableStatus::Active => {
                index.status = IndexStatus::Backfilling;
            }
            (IndexStatus::Backfilling, _) => {
                let index = index.table;
                if !self.is_filled(&table, index, backfill).await? {
                    return Ok(Some(Action::Fill));
                }
                table.features.global[at].status = IndexStatus::Active;
            }
            (IndexStatus::Creating | IndexStatus::Deleting, None) => {
                table.features.global.remove(at);
            }
            (IndexStatus::Deleting, Some(row)) if row.status != TableStatus::Deleting => {
                let row = TableRow { status: TableStatus::Deleting, ..row };
                self.catalogue.put_table(tenure, &row).await?;
                return Ok(Some(Action::Finish(hidden)));
            }
            _ => return Ok(Some(Action::Finish(hidden))),
        }
        table.count_change(before, &were, self.control.now_ms());
        self.catalogue.put_table(tenure, &table).await?;
        Ok(Some(Action::Propagate))
    }

    /// Whether all current partitions have backfilled an index. The caller holds the table lock, so the set cannot
    /// change.
    async fn is_filled(
        self,
        table: &TableRow,
        index: TableId,
        backfill: &mut BackfillProgress,
    ) -> Result<bool, ControlError> {
        if backfill.index != index {
            *backfill = BackfillProgress { index, ..BackfillProgress::default() };
        }
        if backfill.left.is_empty() {
            backfill.left = self.catalogue.partitions_of(table).await?;
            backfill.left.retain(|row| !backfill.done.contains(&row.id));
        }
        Ok(backfill.left.is_empty())
    }

    /// Polls some partitions for backfill completion, and sleeps if one is unfinished.
    async fn poll_backfill(self, backfill: &mut BackfillProgress) -> Result<(), StepError> {
        let first = backfill.left.len().saturating_sub(GROUPS_AT_ONCE);
        let batch = backfill.left.split_off(first);
        let replies = all(batch.iter().map(|row| self.has_backfilled(row, backfill.index))).await;
        let are_done = replies.iter().all(|reply| matches!(reply, Ok(true)));
        for (row, reply) in batch.into_iter().zip(replies) {
            self.control.shard.health().record(Job::Backfill, row.id, &reply);
            match reply {
                Ok(true) => {
                    backfill.done.insert(row.id);
                }
                Ok(false) => backfill.left.push(row),
                // It may have split; the catalogue lists its children.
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
        let pause = Backoff::new(COMMAND_BACKOFF, COMMAND_BACKOFF_MAX).delay_after(backfill.pauses);
        self.catalogue.sleep_while_leading(pause).await;
        backfill.pauses += 1;
        Ok(())
    }

    async fn has_backfilled(self, row: &PartitionRow, index: TableId) -> Result<bool, StepError> {
        let request = AskFeed { partition: row.id, generation: row.generation };
        let call = async |at: ShardAddr| {
            if at == self.control.own {
                self.control
                    .shard
                    .feed_state(&request)
                    .await
                    .map_err(|error| waiting(row, &error.to_string()))
            } else {
                self.control.members.query_feed(at, &request).await.map_err(StepError::from)
            }
        };
        let feed = self.control.groups().call_leader(row, call).await?;
        Ok(feed.sent.iter().any(|sent| sent.index == index && sent.is_filled))
    }
}

/// Whether an index's hidden table is being created or deleted, which takes no disk space and little time.
fn is_created_or_deleted(index: &GlobalIndex) -> bool {
    matches!(index.status, IndexStatus::Creating | IndexStatus::Deleting)
}

/// The row of a new index's hidden table. Its items are keyed by the full index key, of which the schema holds only the
/// first attributes.
fn hidden_table(table: &TableRow, index: &GlobalIndex, capacity: &IndexCapacity) -> TableRow {
    let name = index_table(&table.name, &index.name);
    let sort = index.key().and_then(|key| key.sort.first()).cloned();
    let schema = match index.row_key_attributes().next() {
        Some(partition) => KeySchema { partition: partition.clone(), sort },
        None => table.schema.clone(),
    };
    // The partitions of a vector index need its definition. The copy is active, so that no step is ever due for it.
    let definition = index.is_vector().then(|| GlobalIndex { status: IndexStatus::Active, ..index.clone() });
    let throughput = capacity.throughput_of(table, &index.name, None);
    let features = TableFeatures {
        version: FIRST_VERSION,
        role: Role::Index,
        global: Vec::from_iter(definition),
        ..TableFeatures::default()
    };
    let mut row = TableRow { features, ..new_table(name, schema, throughput, index.made_ms) };
    capacity.apply_settings(&index.name, &mut row, index.made_ms);
    row
}
