//! Creates, converts, updates and deletes the table that holds the local replica.

use super::{ReplicaController, capacity, membership, template};
use crate::background::Completion;
use crate::catalogue::Tenure;
use crate::error::ControlError;
use crate::table_spec::new_table;
use evenkeel_model::catalogue::features::{IndexStatus, Stream, StreamView};
use evenkeel_model::catalogue::global::{
    Descriptor, GlobalTableRow, Member, MemberState, Overrides, global_table_key,
};
use evenkeel_model::catalogue::{
    SecurityRow, TableRow, TableSettings, TableStatus, security_key, table_key, table_security_name,
};
use evenkeel_model::encode_item;
use evenkeel_wire::message::SSE_ROW;

impl ReplicaController<'_> {
    /// Turns an ordinary table into a global one, to which `edit` adds the second member.
    pub(super) async fn make_global(
        self,
        table: &TableRow,
        edit: impl AsyncFn(&GlobalTableRow, &mut Descriptor) -> Result<(), ControlError>,
    ) -> Result<GlobalTableRow, ControlError> {
        let id = self.random_id();
        let tables = self.control.tables();
        let checked = self.sole_replica(table, id).await?;
        let mut next = checked.descriptor.clone();
        edit(&checked, &mut next).await?;
        template::validate(&next, &table.name)?;

        let lock = self.catalogue.lock_table(&table.name).await?;
        let table = tables.active_table(table.name.clone()).await?;
        let now_ms = self.control.now_ms();
        let old = self.sole_replica(&table, id).await?;
        if old.descriptor != checked.descriptor || self.is_global(&table).await? {
            return Err(ControlError::Busy(format!("table {} is being changed; retry shortly", table.name)));
        }
        if !table.features.stream.is_some_and(|stream| stream.is_on) {
            let made_ms = now_ms.max(table.features.stream.map_or(0, |former| former.made_ms + 1));
            let mut streaming = table.clone();
            streaming.features.stream =
                Some(Stream { view: StreamView::NewAndOldImages, since: 0, made_ms, is_on: true });
            tables.commit_change(lock.tenure, &table, streaming, Vec::new()).await?;
        }
        let mut row = old.clone();
        membership::adopt(&mut row, membership::seal(&old, next), now_ms);
        self.catalogue.commit_with_next_write();
        self.store(lock.tenure, &old, &mut row).await?;
        Ok(row)
    }

    /// The row of an ordinary table as the only member. One that was global before continues its ids and its history,
    /// so that a removed replica still learns of its removal.
    async fn sole_replica(self, table: &TableRow, id: u128) -> Result<GlobalTableRow, ControlError> {
        let first = || {
            let descriptor = Descriptor { id, next_id: 2, ..Descriptor::new(template::of_table(table)) };
            GlobalTableRow { is_backfilled: true, ..GlobalTableRow::new(descriptor, 1) }
        };
        let mut row = self.row_of(table).await?.unwrap_or_else(first);
        if row.is_fenced() {
            return Err(ControlError::Invalid(format!(
                "table {0} was removed from its global table; delete it, or run `evenkeel region detach {0}` first",
                table.name
            )));
        }
        let region = self.regions()?.local_region().ok_or_else(|| {
            ControlError::Invalid("this cluster has no region name; see `evenkeel region pair`".to_owned())
        })?;
        let sse = self.catalogue.security(&table_security_name(table.id, SSE_ROW)).await?;
        let sse_key = sse.as_ref().and_then(|setting| template::sse_override(&setting.value));
        let overrides = Overrides { sse_key, ..Overrides::default() };
        let hidden = self.control.indexes().indexes_of(table).await?;
        let indexes = table.features.global.iter().filter_map(|index| {
            Some((
                index.name.clone(),
                template::capacity_of(hidden.iter().find(|row| row.id == index.table)?),
            ))
        });
        row.descriptor = Descriptor {
            members: vec![Member { id: row.own, region, state: MemberState::Active, overrides }],
            template: template::of_table(table),
            indexes: indexes.collect(),
            has_sse: sse.is_some(),
            ..row.descriptor
        };
        let applied = row.descriptor.settings_version;
        Ok(GlobalTableRow { applied, detached: None, raised: None, disassociation_protection: true, ..row })
    }

    /// Atomically writes the rows of a new replica and of its table, unless the name is taken.
    pub(super) async fn create_local(self, row: &GlobalTableRow) -> Result<(), ControlError> {
        let lock = self.catalogue.lock_table(row.name()).await?;
        if self.catalogue.table(row.name()).await?.is_some() {
            return Ok(());
        }
        let tenure = lock.tenure;
        let tables = self.control.tables();
        let now_ms = self.control.now_ms();
        let TableRow { name, schema, mut features, .. } = template::of_table(&row.descriptor.template);
        features.stream = features.stream.map(|stream| Stream { made_ms: now_ms, ..stream });
        for index in &mut features.global {
            index.status = IndexStatus::Backfilling;
        }
        let (throughput, settings) = template::local_settings(row);
        let settings = TableSettings::new(settings);
        let mut table = TableRow { features, settings, ..new_table(name, schema, throughput, now_ms) };
        let writes = async {
            let hidden = self
                .control
                .indexes()
                .lay_out_indexes(tenure, &mut table, &template::index_capacity(row))
                .await?;
            let (table, partitions) = tables.lay_out(tenure, table, None).await?;
            let put = |table: &TableRow| (table_key(&table.name), Some(encode_item(&table.to_attributes())));
            let mut changes = vec![(global_table_key(row.name()), Some(row.encode()))];
            changes.extend(hidden.iter().chain([&table]).map(put));
            self.audited("CreateTableReplica", row.name(), self.catalogue.write_all(tenure, &changes))
                .await?;
            Ok((table, partitions))
        };
        let (table, partitions) = tables.or_sweep(tenure, writes).await?;
        tracing::info!(table = row.name(), "creating a replica of a global table");
        tables.finish_in_background(tenure, table, partitions);
        self.wake(tenure, row.name());
        Ok(())
    }

    /// Moves the table toward the shared settings. The returned future resolves once its partitions have the change.
    pub(super) async fn apply_settings(
        self,
        known: &GlobalTableRow,
    ) -> Result<Option<Completion>, ControlError> {
        let is_due = |row: &GlobalTableRow| {
            row.is_global() && (row.applied < row.descriptor.settings_version || row.raised.is_some())
        };
        if !is_due(known) {
            return Ok(None);
        }
        let lock = self.catalogue.lock_table(known.name()).await?;
        let tenure = lock.tenure;
        let tables = self.control.tables();
        let indexes = self.control.indexes();
        let Some(row) = self.catalogue.global_table(known.name()).await?.filter(is_due) else {
            return Ok(None);
        };
        let old = tables.active_table(row.name().to_owned()).await?;
        let wanted = GlobalTableRow { descriptor: capacity::effective(&row), ..row.clone() };
        let mut table = old.clone();
        let capacity = template::index_capacity(&wanted);
        let is_complete = template::follow(&wanted, &mut table, self.control.now_ms());
        let mut hidden = indexes.apply_billing(&table, &capacity).await?;
        hidden.extend(tables.or_sweep(tenure, indexes.lay_out_indexes(tenure, &mut table, &capacity)).await?);
        let mut delivered = None;
        if table != old || !hidden.is_empty() {
            (_, delivered) = tables.commit_change(tenure, &old, table, hidden).await?;
        }
        self.apply_sse(tenure, &old, template::sse_key(&row)).await?;
        if is_complete && row.applied < row.descriptor.settings_version {
            let applied = row.descriptor.settings_version;
            self.store(tenure, &row, &mut GlobalTableRow { applied, ..row.clone() }).await?;
        }
        Ok(delivered)
    }

    async fn apply_sse(
        self,
        tenure: Tenure,
        table: &TableRow,
        key: Option<&str>,
    ) -> Result<(), ControlError> {
        let name = table_security_name(table.id, SSE_ROW);
        let present = self.catalogue.security(&name).await?;
        if present.as_ref().map(|row| row.value.as_slice()) == key.map(str::as_bytes) {
            return Ok(());
        }
        let revision = self.control.now_ms().max(present.map_or(0, |row| row.revision) + 1);
        match key {
            Some(key) => {
                self.catalogue.put_security(tenure, &SecurityRow { name, revision, value: key.into() }).await
            }
            None => self.catalogue.delete(tenure, security_key(&name)).await,
        }
    }

    /// Starts to delete the table of a replica that has left. No other region can override its deletion protection.
    pub(super) async fn delete_local(self, known: &GlobalTableRow) -> Result<(), ControlError> {
        let lock = self.catalogue.lock_table(known.name()).await?;
        let is_idle = |table: &TableRow| {
            let mut statuses = table.features.global.iter().map(|index| index.status);
            table.status == TableStatus::Active
                && statuses.all(|status| matches!(status, IndexStatus::Active | IndexStatus::Backfilling))
        };
        let Some(table) = self.catalogue.table(known.name()).await?.filter(is_idle) else { return Ok(()) };
        let row = self.row_of(&table).await?.filter(|row| membership::is_same_replica(known, row));
        let Some(old) = row else { return Ok(()) };
        if table.deletion_protection {
            let mut row = old.clone();
            self.detach(
                &mut row,
                Some("the replica was deleted, but its table has deletion protection".to_owned()),
            );
            return self.store(lock.tenure, &old, &mut row).await;
        }
        tracing::info!(table = old.name(), "deleting a replica of a global table");
        let table = self
            .audited(
                "DeleteTableReplica",
                old.name(),
                self.control.tables().mark_deleting(lock.tenure, table),
            )
            .await?;
        self.control.tables().finish_in_background(lock.tenure, table, Vec::new());
        Ok(())
    }

    /// Deletes the row of a table that is being deleted, if it has one.
    pub(crate) async fn forget(self, tenure: Tenure, table: &TableRow) -> Result<(), ControlError> {
        if self.row_of(table).await?.is_none() {
            return Ok(());
        }
        let _lock = self.catalogue.lock_table(&table.name).await?;
        if self.catalogue.table(&table.name).await?.is_some_and(|current| current.id == table.id) {
            self.catalogue.delete(tenure, global_table_key(&table.name)).await?;
        }
        Ok(())
    }
}
