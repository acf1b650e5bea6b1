//! The table lifecycle.
//!
//! The hidden tables of global indexes are created and deleted with their base table. All their rows are written
//! atomically, and the base table is activated last and deleted last.

pub(crate) mod deletion;
pub(crate) mod features;
mod full_shards;
mod imports;
pub(crate) mod indexes;
pub(crate) mod layout;
pub(crate) mod ledger;
pub(crate) mod settings;
pub(crate) mod streams;

use crate::background::Completion;
use crate::catalogue::Tenure;
use crate::control::{Control, controller};
use crate::error::{ControlError, StepError};
use crate::limits::RETRY_PAUSE;
use crate::replicas::SharedChange;
use crate::restores::Content;
use crate::table_spec::index_capacity::IndexCapacity;
use crate::table_spec::validation::{check_tags, read_schema, table_name, throughput};
use crate::table_spec::{has_index_in_flight, new_table};
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::catalogue::features::{IndexStatus, index_table};
use evenkeel_model::catalogue::streams::remnant_of;
use evenkeel_model::catalogue::stretched::RegionRole;
use evenkeel_model::catalogue::{
    ImportStage, PartitionRow, SecurityRow, SettingsAckRow, SettingsChange, TableRow, TableSettings,
    TableStatus, table_security_name,
};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{Generation, NodeStatus, TableId, encode_item};
use evenkeel_policy::StoredPolicy;
use evenkeel_wire::message::{ArchivedCreateTable, ArchivedUpdateFullTable, ArchivedUpdateTable, SSE_ROW};
use evenkeel_wire::table_command::{TableAction, TableCommand};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// The security settings that a table is created with.
pub(crate) struct TableSecurity {
    policy: Option<StoredPolicy>,
    sse_key: Option<Vec<u8>>,
}

impl TableSecurity {
    fn rows(&self, table: &TableRow) -> Vec<SecurityRow> {
        let row = |name, value| SecurityRow { name, revision: table.created_ms, value };
        let policy = self.policy.iter().map(|policy| row(policy.holder.row_name(table.id), policy.encode()));
        let sse = self.sse_key.clone().map(|key| row(table_security_name(table.id, SSE_ROW), key));
        policy.chain(sse).collect()
    }
}

controller! {
    /// Creates, updates and deletes tables.
    fn tables() -> TableController { tables_at_once: Semaphore }
}

impl TableController<'_> {
    /// See [`crate::Control::run_table_command`].
    pub(crate) async fn run_table_command(
        self,
        command: &TableCommand<'_>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        match command.action {
            TableAction::Create(table, features) => {
                self.create_table(command, table, features, max_wait).await
            }
            TableAction::Update(change, _) if command.is_import() => {
                self.complete_import(command, &change.name).await
            }
            TableAction::Update(change, features) => {
                self.update_table(command, change, features, max_wait).await
            }
            TableAction::Restore(request) => {
                self.control.restores().restore_table(command, request, max_wait).await
            }
        }
    }

    /// The row of a requested table, without an id yet.
    pub(crate) fn requested_table(
        self,
        request: &ArchivedCreateTable,
        settings: SettingsChange,
    ) -> Result<TableRow, ControlError> {
        let schema = read_schema(request)?;
        let name = table_name(&request.name)?;
        let tags: BTreeMap<String, String> = request.tags().collect_by_insert();
        check_tags(&tags)?;
        let mut row = new_table(name, schema, throughput(&request.billing), self.control.now_ms());
        row.set_stored_tags(tags);
        let settings = TableSettings::new(settings);
        Ok(TableRow { deletion_protection: request.deletion_protection, settings, ..row })
    }

    /// Creates a table with its indexes, optionally from an archive, unless the name is taken. Responds like
    /// [`Self::run_table_command`].
    pub(crate) async fn add_table(
        self,
        mut table: TableRow,
        capacity: &IndexCapacity,
        content: Option<&Content>,
        security: Option<&TableSecurity>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let began_ns = self.runtime.now_ns();
        let lock = self.catalogue.lock_table(&table.name).await?;
        let tenure = lock.tenure;
        // A backup may come from a cluster with other zones.
        if content.is_none() {
            self.check_leader_zone(&table).await?;
        }
        match self.catalogue.table(&table.name).await? {
            None => {}
            Some(TableRow { status: TableStatus::Active, .. }) => {
                return Err(ControlError::Exists(table.name));
            }
            Some(row) => return Err(ControlError::InUse { name: row.name, status: row.status }),
        }
        let writes = async {
            let mut rows = self.control.indexes().lay_out_indexes(tenure, &mut table, capacity).await?;
            let (table, partitions) = match content {
                Some(content) => self.control.restores().lay_out_content(tenure, table, content).await?,
                None => self.lay_out(tenure, table, None).await?,
            };
            rows.push(table.clone());
            self.catalogue.commit_with_next_write();
            match security {
                None => self.catalogue.put_tables(tenure, &rows).await?,
                Some(security) => {
                    self.catalogue.put_tables_with(tenure, &rows, &security.rows(&table)).await?
                }
            }
            Ok((table, partitions))
        };
        let (table, partitions) = self.or_sweep(tenure, writes).await?;
        drop(lock);
        let finished = self.finish_in_background(tenure, table.clone(), partitions);
        let is_made = self.is_finished(finished, began_ns, max_wait).await;
        let table = if is_made { activated(table) } else { table };
        Ok(encode_item(&table.to_attributes()))
    }

    /// Whether work in the background ends before `max_wait` has passed since `began_ns`.
    async fn is_finished(self, finished: Completion, began_ns: u64, max_wait: Duration) -> bool {
        let waited = Duration::from_nanos(self.runtime.now_ns() - began_ns);
        let done = self.runtime.within(max_wait.saturating_sub(waited), finished).await;
        done.is_some_and(|done| done.is_ok())
    }

    /// Updates a table, including the features in `full`. Returns its row and, except for index changes, a future that
    /// resolves once all partitions have the change.
    async fn change_table(
        self,
        request: &ArchivedUpdateTable,
        settings: SettingsChange,
        full: Option<&ArchivedUpdateFullTable>,
        capacity: &IndexCapacity,
    ) -> Result<(TableRow, Option<Completion>), ControlError> {
        let name = table_name(&request.name)?;
        let lock = self.catalogue.lock_table(&name).await?;
        let old = self.active_table(name).await?;
        let shared = SharedChange { table: request, settings, features: full, indexes: capacity };
        if !shared.is_empty() && self.control.replicas().is_global(&old).await? {
            drop(lock);
            return Box::pin(self.control.replicas().update_table(&old.name, &shared)).await;
        }
        let mut table = old.clone();
        let now_ms = self.control.now_ms();
        if let Some(billing) = request.billing.as_ref() {
            table.pay_by(throughput(billing), now_ms);
        }
        table.settings.change(settings, now_ms);
        self.change_regional(&mut table, request).await?;
        let hidden = self.change_features(lock.tenure, &mut table, full, capacity).await?;
        self.catalogue.commit_with_next_write();
        self.commit_change(lock.tenure, &old, table, hidden).await
    }

    /// Updates the settings that each replica of a global table has for itself.
    pub(crate) async fn change_regional(
        self,
        table: &mut TableRow,
        request: &ArchivedUpdateTable,
    ) -> Result<(), ControlError> {
        if let Some(protection) = request.deletion_protection.as_ref() {
            table.deletion_protection = *protection;
        }
        let leader_zone = table.leader_zone().map(str::to_owned);
        table.change_tags(request.tags_removed.iter().map(|key| key.as_str()), request.tags_set());
        check_tags(&table.stored_tags())?;
        if table.leader_zone() != leader_zone.as_deref() {
            self.check_leader_zone(table).await?;
        }
        Ok(())
    }

    /// Writes a changed table with the changed `rows` of its indexes, and responds like [`Self::change_table`]. The caller
    /// holds the table lock.
    pub(crate) async fn commit_change(
        self,
        tenure: Tenure,
        old: &TableRow,
        mut table: TableRow,
        mut rows: Vec<TableRow>,
    ) -> Result<(TableRow, Option<Completion>), ControlError> {
        let is_new = table.count_change(old.for_partitions(), &old.features, self.control.now_ms());
        if let Some(stream) = table.features.stream.as_mut().filter(|stream| stream.since == 0) {
            stream.since = table.version;
        }
        rows.push(table.clone());
        self.or_sweep(tenure, self.control.streams().put_tables(tenure, &rows, &old.features)).await?;
        let needs_update = |row: &&TableRow| row.id != table.id && row.status == TableStatus::Active;
        for index in rows.iter().filter(needs_update) {
            self.propagate_settings_in_background(tenure, index);
        }
        if table.features.global != old.features.global {
            self.control.indexes().advance_in_background(tenure, &table);
            return Ok((table, None));
        }
        let acked = is_new.then(|| self.propagate_settings_in_background(tenure, &table));
        Ok((table, acked))
    }

    /// Rejects a leader zone without nodes.
    async fn check_leader_zone(self, table: &TableRow) -> Result<(), ControlError> {
        let Some(zone) = table.leader_zone() else { return Ok(()) };
        if table.region_role(zone) == Some(RegionRole::Witness) {
            return Err(ControlError::Invalid(format!(
                "region {zone} is the table's witness; choose a replica as the leader zone"
            )));
        }
        let nodes = self.control.registry().nodes_to_place_on().await?;
        let present = nodes.iter().filter(|node| node.status != NodeStatus::Gone);
        let zones: BTreeSet<&str> = present.map(|node| node.zone.as_str()).collect_by_insert();
        if zones.contains(zone) {
            return Ok(());
        }
        let zones = Vec::from_iter(zones).join(", ");
        Err(ControlError::Invalid(format!("unknown leader zone {zone:?}: the cluster's zones are {zones}")))
    }

    /// The row of a table that is open to requests and changes.
    pub(crate) async fn active_table(self, name: String) -> Result<TableRow, ControlError> {
        match self.catalogue.table(&name).await?.map(TableRow::for_clients) {
            None => Err(ControlError::NotFound(name)),
            Some(table) if table.status == TableStatus::Active => Ok(table),
            Some(table) => Err(ControlError::InUse { name, status: table.status }),
        }
    }

    /// See [`crate::Control::delete_table_in_call`].
    pub(crate) async fn delete_table_in_call(
        self,
        name: &str,
        call: Option<u64>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        // An administrator may delete a remnant early.
        table_name(remnant_of(name).unwrap_or(name))?;
        let began_ns = self.runtime.now_ns();
        let call = call.unwrap_or(began_ns);
        // No lock is held while the backup runs, so each round checks the table again.
        let (lock, table) = loop {
            let lock = self.catalogue.lock_table(name).await?;
            let table = self.deletable_table(name).await?;
            if self.control.replicas().is_global(&table).await? {
                drop(lock);
                return Box::pin(self.control.replicas().delete_table(table, call, max_wait)).await;
            }
            let has_time = Duration::from_nanos(self.runtime.now_ns() - began_ns) < max_wait;
            match self.control.backups().require_final_backup(&table, call).await {
                Ok(()) => break (lock, table),
                Err(ControlError::NoFinalBackup { is_pending: true, .. }) if has_time => drop(lock),
                Err(error) => return Err(error),
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        };
        self.catalogue.commit_with_next_write();
        let table = self.mark_deleting(lock.tenure, table).await?;
        let stored = encode_item(&table.to_attributes());
        let finished = self.finish_in_background(lock.tenure, table, Vec::new());
        drop(lock);
        self.is_finished(finished, began_ns, max_wait).await;
        Ok(stored)
    }

    /// The row of a table, unless its state forbids deleting it.
    async fn deletable_table(self, name: &str) -> Result<TableRow, ControlError> {
        let table = match self.loading_table(name).await? {
            Some(table) => table,
            None => self.active_table(name.to_owned()).await?,
        };
        if table.deletion_protection {
            return Err(ControlError::Protected(table.name));
        }
        if self.control.indexes().blocks_deletions(&table).await?
            && !self.control.replicas().is_joining(&table).await?
        {
            return Err(ControlError::IndexInProgress(table.name));
        }
        Ok(table)
    }

    /// Marks a table and its indexes for deletion and returns its row. The caller holds the table lock and then starts
    /// the deletion.
    pub(crate) async fn mark_deleting(
        self,
        tenure: Tenure,
        table: TableRow,
    ) -> Result<TableRow, ControlError> {
        let table = TableRow { status: TableStatus::Deleting, ..table };
        let mut rows = self.control.indexes().indexes_of(&table).await?;
        for index in &mut rows {
            index.status = TableStatus::Deleting;
        }
        rows.push(table.clone());
        self.control.streams().put_tables(tenure, &rows, &table.features).await?;
        Ok(table)
    }

    /// Reconciles the shards with a table's row, then updates the row. The returned receiver signals completion.
    pub(crate) fn finish_in_background(
        self,
        tenure: Tenure,
        table: TableRow,
        partitions: Vec<PartitionRow>,
    ) -> Completion {
        let (sender, finished) = oneshot::channel();
        let what = format!("table {}, {}", table.name, table.status.name());
        let partitions: Vec<_> = partitions.into_iter().map(Rc::new).collect();
        let work = Rc::new((table, partitions, Cell::new(Some(sender))));
        self.control.in_background(tenure, what, move |control| {
            let work = Rc::clone(&work);
            async move {
                match control.tables().finish(tenure, &work.0, &work.1).await {
                    Err(StepError::Lost(_)) => {
                        if let Some((table, partitions)) =
                            control.tables().lay_out_again(tenure, &work.0).await?
                        {
                            control.tables().finish_in_background(tenure, table, partitions);
                        }
                        return Ok(());
                    }
                    Err(StepError::NoContent(reason)) => {
                        return Ok(control.restores().abort_restore(tenure, &work.0, reason).await?);
                    }
                    finished => finished?,
                }
                // The caller may have timed out.
                let _ = work.2.take().map(|sender| sender.send(()));
                Ok(())
            }
        });
        finished
    }

    /// Creates or deletes a table according to its row, after its indexes.
    async fn finish(
        self,
        tenure: Tenure,
        table: &TableRow,
        partitions: &[Rc<PartitionRow>],
    ) -> Result<(), StepError> {
        let indexes = table.features.global.iter().map(|index| index_table(&table.name, &index.name));
        let finished = all(indexes.map(|index| self.control.indexes().finish_index(tenure, index))).await;
        finished.into_iter().collect::<Result<(), StepError>>()?;
        self.finish_one(tenure, table, partitions).await
    }

    /// The same for one table without its indexes.
    async fn finish_one(
        self,
        tenure: Tenure,
        table: &TableRow,
        partitions: &[Rc<PartitionRow>],
    ) -> Result<(), StepError> {
        let mut one = Some(self.tables_at_once.acquire().await.expect("it is never closed"));
        match table.status {
            TableStatus::Active => {}
            TableStatus::Creating => {
                let has_content = |row: &Rc<PartitionRow>| row.generation == Generation::WITH_CONTENT;
                let loaded;
                let (table, incomplete) = if partitions.iter().any(has_content) {
                    // Do not block other tables during the restore.
                    drop(one.take());
                    loaded = self.control.restores().load(tenure, table).await?;
                    (&loaded, Vec::new())
                } else {
                    (table, self.control.groups().create_groups(tenure, partitions).await?)
                };
                let written = incomplete.iter().map(|row| self.catalogue.put_partition(tenure, row));
                all(written).await.into_iter().collect::<Result<(), _>>()?;
                if table.features.is_none() {
                    let active = activated(table.clone());
                    self.catalogue.put_table(tenure, &active).await?;
                    self.propagate_settings_in_background(tenure, &active);
                }
                if !incomplete.is_empty() {
                    self.control.groups().complete_in_background(tenure);
                }
                if !table.features.is_none() {
                    // Do not block other tables while the groups elect leaders.
                    drop(one.take());
                    self.activate_when_propagated(tenure, table).await?;
                }
            }
            TableStatus::Deleting => self.control.cleanup().remove_table(tenure, table).await?,
        }
        Ok(())
    }

    /// Activates a table once all its partitions have its features, so that no write misses its derived rows.
    async fn activate_when_propagated(self, tenure: Tenure, table: &TableRow) -> Result<(), StepError> {
        let id = table.id;
        let name = Rc::<str>::from(table.name.as_str());
        let what = format!("index, stream and TTL settings of table {name}");
        let open = move |control: Rc<Control>| {
            let name = Rc::clone(&name);
            async move { control.tables().propagate_and_activate(tenure, id, &name).await }
        };
        if self.control.until_done(tenure, &what, open).await {
            Ok(())
        } else {
            Err(StepError::Waiting(format!("{what}: left to the next catalogue leader")))
        }
    }

    async fn propagate_and_activate(self, tenure: Tenure, id: TableId, name: &str) -> Result<(), StepError> {
        let is_made = |table: &TableRow| table.id == id && table.status == TableStatus::Creating;
        let Some(table) = self.catalogue.table(name).await?.filter(is_made) else { return Ok(()) };
        let active = activated(table.clone());
        self.send_to_groups(&active).await?;
        self.control.replicas().configure_new(&table).await?;
        let _lock = self.catalogue.lock_table(name).await?;
        if self.catalogue.table(name).await? != Some(table) {
            return Err(StepError::Waiting(format!("table {name} was modified concurrently")));
        }
        self.catalogue.put_table(tenure, &active).await?;
        self.catalogue
            .put_settings_ack(tenure, SettingsAckRow { table: id, version: active.version })
            .await?;
        if has_index_in_flight(&active) {
            self.control.indexes().advance_in_background(tenure, &active);
        }
        Ok(())
    }
}

/// Marks a table and its indexes as created. The indexes of a restored table still need a backfill.
fn activated(mut table: TableRow) -> TableRow {
    table.status = TableStatus::Active;
    table.settings.import = table.settings.import.map(|_| ImportStage::Loading);
    table.features.told = table.features.version;
    let empty = table.features.global.iter_mut().filter(|index| index.status == IndexStatus::Creating);
    for index in empty {
        index.status = IndexStatus::Active;
    }
    table
}
