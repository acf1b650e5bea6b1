//! Typed access to the catalogue. Reads and writes partition 0 through the normal item path.
//!
//! Every write is fenced by the tenure in which its input rows were read, and is rejected if another member has
//! led since.

mod attempts;
pub(crate) mod audit;
mod ids;
pub(crate) mod locks;
mod tenure;
pub(crate) mod tokens;
pub(crate) mod view;
mod view_sync;

pub use tenure::Tenure;

use crate::error::ControlError;
use crate::host::{CatalogueReplica, DynRuntime, LocalShard};
use evenkeel_audit::{Event, Head, Trail};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::enrollment::EnrollmentRow;
use evenkeel_model::catalogue::global::{GlobalTableRow, global_table_key, global_tables_prefix};
use evenkeel_model::catalogue::{
    self, NodeRow, OriginRow, PartitionRow, RecoveryRow, RowError, SecurityRow, SequenceRow, SettingsAckRow,
    TableRow, UserRow, node_key, nodes_prefix, origin_key, origins_prefix, partition_key, recoveries_prefix,
    recovery_key, security_key, security_prefix_of, sequence_key, table_key, told_key, told_prefix, user_key,
    user_security_name,
};
use evenkeel_model::limits::PAGE_BYTES_MAX;
use evenkeel_model::{
    Attributes, Generation, ItemView, NodeId, NodeStatus, PartitionId, TableId, encode_item, key,
};
use evenkeel_partition::{Change, RangeRequest, ReadError, WriteOptions};
use evenkeel_policy::{DELETED_ROLE_PREFIX, ROLE_PREFIX};
use evenkeel_trust::{MACHINE_PREFIX, REVOKED_PREFIX, split_machine_setting};
use evenkeel_wire::message::DELETED_USER_PREFIX;
use locks::{CatalogueGuard, CatalogueLocks};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};

/// Takes the key and the stored bytes of a row.
type VisitStored<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), ControlError> + 'a;

/// Partition 0, as rows.
pub struct Catalogue {
    partition: Rc<dyn CatalogueReplica>,
    shard: Rc<dyn LocalShard>,
    runtime: DynRuntime,
    lock_set: CatalogueLocks,
    ids: Mutex<Ids>,
    trails: Trails,
    attempts: attempts::Attempts,
    view: Mutex<view::CatalogueView>,
    partition_count: Cell<usize>,
    rows_decoded: Cell<u64>,
    /// Signalled when a tenure has ended.
    pub(crate) tenure_ended: Notify,
}

/// Ids reserved from the catalogue but not yet assigned.
#[derive(Default)]
struct Ids {
    tenure: Option<Tenure>,
    next: u64,
    left: u64,
}

/// A key, and its new row unless it is deleted.
type RowChange = (Vec<u8>, Option<Vec<u8>>);

/// A request's event, until it is stored.
type PendingEvent = Rc<RefCell<Option<Event>>>;

/// A trail's last proposed head. Within its tenure, the next entry can chain to it before it is chosen.
type ProposedHead = Option<(Tenure, Head)>;

/// The audit events that are being written; see [`audit`].
#[derive(Default)]
struct Trails {
    /// The event of the request that is being polled.
    current: RefCell<Option<PendingEvent>>,
    /// One writer per trail, until its entry is proposed.
    writers: [Mutex<ProposedHead>; Trail::ALL.len()],
}

impl Catalogue {
    pub fn new(
        partition: Rc<dyn CatalogueReplica>,
        shard: Rc<dyn LocalShard>,
        runtime: DynRuntime,
    ) -> Catalogue {
        let (lock_set, ids, trails, view, partition_count, rows_decoded, tenure_ended) = Default::default();
        Catalogue {
            partition,
            runtime,
            shard,
            lock_set,
            ids,
            trails,
            attempts: attempts::Attempts::default(),
            view,
            partition_count,
            rows_decoded,
            tenure_ended,
        }
    }

    pub fn partition(&self) -> &dyn CatalogueReplica {
        &*self.partition
    }

    /// The current tenure.
    ///
    /// # Errors
    /// This member does not lead.
    pub fn tenure(&self) -> Result<Tenure, ControlError> {
        match self.partition.tenure() {
            Some(tenure) => Ok(Tenure(tenure)),
            None => Err(ReadError::NotLeader(Box::new(self.partition.redirect())).into()),
        }
    }

    /// Checks that a tenure is still current.
    ///
    /// # Errors
    /// Another member leads, or has led since.
    pub fn check(&self, tenure: Tenure) -> Result<(), ControlError> {
        if self.tenure()? != tenure {
            return Err(ReadError::NotLeader(Box::new(self.partition.redirect())).into());
        }
        Ok(())
    }

    /// Locks the entire catalogue.
    pub(crate) async fn lock(&self) -> Result<CatalogueGuard<'_>, ControlError> {
        let held = self.lock_set.global().await;
        Ok(CatalogueGuard { tenure: self.tenure()?, _held: held })
    }

    /// Locks the named table for creation, update or deletion. Its indexes share the lock.
    pub(crate) async fn lock_table(&self, name: &str) -> Result<CatalogueGuard<'_>, ControlError> {
        let held = self.lock_set.table(name).await;
        Ok(CatalogueGuard { tenure: self.tenure()?, _held: held })
    }

    /// Sleeps, but returns true as soon as this replica stops leading.
    pub async fn sleep_while_leading(&self, duration: Duration) -> bool {
        self.runtime.within(duration, self.partition.until_leading(false)).await.is_some()
    }

    /// Sleeps before a retry, at most until the tenure ends. Thousands of tasks may do so, because catalogue writes do
    /// not wake them as in [`Self::sleep_while_leading`].
    pub async fn back_off(&self, duration: Duration) {
        self.runtime.within(duration, self.tenure_ended.notified()).await;
    }

    pub async fn table(&self, name: &str) -> Result<Option<TableRow>, ControlError> {
        self.row(&table_key(name), TableRow::from_attributes).await
    }

    /// The replication row of a table that is or was global.
    pub async fn global_table(&self, name: &str) -> Result<Option<GlobalTableRow>, ControlError> {
        self.row(&global_table_key(name), GlobalTableRow::from_attributes).await
    }

    pub async fn global_tables(&self) -> Result<Vec<GlobalTableRow>, ControlError> {
        self.rows(global_tables_prefix(), GlobalTableRow::from_attributes).await
    }

    /// Writes the replication row of a table.
    pub async fn put_global_table(&self, tenure: Tenure, row: &GlobalTableRow) -> Result<(), ControlError> {
        self.put(tenure, &global_table_key(row.name()), &row.to_attributes()).await.map(drop)
    }

    /// The highest id allocated so far.
    pub async fn sequence(&self) -> Result<SequenceRow, ControlError> {
        Ok(self.row(&sequence_key(), SequenceRow::from_attributes).await?.unwrap_or_default())
    }

    /// The partition count when the view was last used.
    pub fn partition_count(&self) -> usize {
        self.partition_count.get()
    }

    /// The number of rows decoded since the last call.
    pub fn take_rows_decoded(&self) -> u64 {
        self.rows_decoded.take()
    }

    /// Writes a table row and returns it as a stored item.
    pub async fn put_table(&self, tenure: Tenure, row: &TableRow) -> Result<Vec<u8>, ControlError> {
        self.put(tenure, &table_key(&row.name), &row.to_attributes()).await
    }

    /// Writes the rows of related tables atomically.
    pub async fn put_tables(&self, tenure: Tenure, rows: &[TableRow]) -> Result<(), ControlError> {
        if let [row] = rows {
            return self.put_table(tenure, row).await.map(drop);
        }
        let put = |row: &TableRow| (table_key(&row.name), Some(encode_item(&row.to_attributes())));
        let changes: Vec<_> = rows.iter().map(put).collect();
        self.write_all(tenure, &changes).await
    }

    /// Writes the rows of related tables and their security rows atomically.
    pub(crate) async fn put_tables_with(
        &self,
        tenure: Tenure,
        rows: &[TableRow],
        settings: &[SecurityRow],
    ) -> Result<(), ControlError> {
        let rows = rows.iter().map(|row| (table_key(&row.name), row.to_attributes()));
        let rows = rows.chain(settings.iter().map(|row| (security_key(&row.name), row.to_attributes())));
        let changes: Vec<_> = rows.map(|(key, row)| (key, Some(encode_item(&row)))).collect();
        self.write_all(tenure, &changes).await
    }

    pub async fn put_partition(&self, tenure: Tenure, row: &PartitionRow) -> Result<(), ControlError> {
        self.put(tenure, &partition_key(row.id), &row.to_attributes()).await.map(drop)
    }

    /// Atomically replaces a parent partition's row with those of its two children.
    pub async fn part(
        &self,
        tenure: Tenure,
        parent: PartitionId,
        children: &[PartitionRow; 2],
    ) -> Result<(), ControlError> {
        assert!(children.iter().all(|child| child.parent == Some(parent)), "only its children replace a row");
        let put = |child: &PartitionRow| (partition_key(child.id), Some(encode_item(&child.to_attributes())));
        let changes = [put(&children[0]), put(&children[1]), (partition_key(parent), None)];
        self.write_all(tenure, &changes).await
    }

    pub async fn put_sequence(&self, tenure: Tenure, row: SequenceRow) -> Result<(), ControlError> {
        self.put(tenure, &sequence_key(), &row.to_attributes()).await.map(drop)
    }

    /// The settings version acknowledged by the partitions of each table.
    pub async fn settings_acks(&self) -> Result<Vec<SettingsAckRow>, ControlError> {
        self.rows(told_prefix(), SettingsAckRow::from_attributes).await
    }

    /// The settings version acknowledged by the partitions of one table.
    pub async fn settings_ack(&self, table: TableId) -> Result<Option<SettingsAckRow>, ControlError> {
        self.row(&told_key(table), SettingsAckRow::from_attributes).await
    }

    /// Writes the settings version that all partitions of a table have acknowledged.
    pub async fn put_settings_ack(&self, tenure: Tenure, row: SettingsAckRow) -> Result<(), ControlError> {
        self.put(tenure, &told_key(row.table), &row.to_attributes()).await.map(drop)
    }

    /// A table's point-in-time recovery row, if enabled.
    pub async fn recovery(&self, table: TableId) -> Result<Option<RecoveryRow>, ControlError> {
        self.row(&recovery_key(table), RecoveryRow::from_attributes).await
    }

    pub async fn recoveries(&self) -> Result<Vec<RecoveryRow>, ControlError> {
        self.rows(recoveries_prefix(), RecoveryRow::from_attributes).await
    }

    /// Whether any table has point-in-time recovery.
    pub async fn has_recoveries(&self) -> Result<bool, ControlError> {
        let lower = recoveries_prefix();
        let upper = prefix_end(&lower);
        let request =
            RangeRequest { lower: &lower, upper: Some(&upper), items_max: 1, ..RangeRequest::all() };
        Ok(!self.partition.range(request).await?.items.is_empty())
    }

    pub async fn put_recovery(&self, tenure: Tenure, row: RecoveryRow) -> Result<(), ControlError> {
        self.put(tenure, &recovery_key(row.table), &row.to_attributes()).await.map(drop)
    }

    /// The restore sources of partitions whose groups are still incomplete.
    pub async fn origins(&self) -> Result<Vec<OriginRow>, ControlError> {
        self.rows(origins_prefix(), OriginRow::from_attributes).await
    }

    /// Atomically writes the rows of a partition to be restored. With `lost`, it replaces a partition that lost an
    /// initial member, whose row is detached from the table.
    pub async fn put_with_origin(
        &self,
        tenure: Tenure,
        row: &PartitionRow,
        origin: OriginRow,
        lost: Option<(&TableRow, PartitionRow)>,
    ) -> Result<(), ControlError> {
        assert_eq!(row.generation, Generation::WITH_CONTENT, "a restored partition is never created empty");
        assert_eq!(origin.partition, row.id, "a partition is loaded from its own origin");
        let put = |row: &PartitionRow| (partition_key(row.id), Some(encode_item(&row.to_attributes())));
        let mut changes = vec![put(row), (origin_key(row.id), Some(encode_item(&origin.to_attributes())))];
        if let Some((table, lost)) = lost {
            assert_eq!((&row.lower, &row.upper), (&lost.lower, &lost.upper), "every key keeps a partition");
            assert_ne!(row.table, lost.table, "a key has one partition at a time");
            changes.extend([put(&lost), (origin_key(lost.id), None)]);
            changes.push((table_key(&table.name), Some(encode_item(&table.to_attributes()))));
        }
        self.write_all(tenure, &changes).await
    }

    /// Atomically writes the row of a restored partition and deletes its origin row.
    pub async fn put_restored(&self, tenure: Tenure, row: &PartitionRow) -> Result<(), ControlError> {
        let put = (partition_key(row.id), Some(encode_item(&row.to_attributes())));
        self.write_all(tenure, &[put, (origin_key(row.id), None)]).await
    }

    pub async fn partition_row(&self, id: PartitionId) -> Result<Option<PartitionRow>, ControlError> {
        self.row(&partition_key(id), PartitionRow::from_attributes).await
    }

    pub async fn node(&self, id: NodeId) -> Result<Option<NodeRow>, ControlError> {
        self.row(&node_key(id), NodeRow::from_attributes).await
    }

    /// All nodes that have registered, by id.
    pub async fn nodes(&self) -> Result<Vec<NodeRow>, ControlError> {
        self.rows(nodes_prefix(), NodeRow::from_attributes).await
    }

    /// Writes a node's row. If that removes or replaces a node, the same entry revokes the keys of its machine.
    pub async fn put_node(&self, tenure: Tenure, row: &NodeRow) -> Result<(), ControlError> {
        let mut changes = Vec::new();
        for node in row.replaces.into_iter().chain((row.life == NodeStatus::Gone).then_some(row.id)) {
            for bound in self.security_rows(&format!("{MACHINE_PREFIX}{node}/")).await? {
                let Some((_, key)) = split_machine_setting(&bound.name) else { continue };
                let name = format!("{REVOKED_PREFIX}{key}");
                let revision = self.shard.wall_ns() / 1_000_000;
                if self.security(&name).await?.is_none() {
                    changes.push(put_setting(&SecurityRow { name, revision, value: bound.value }));
                }
                changes.push((security_key(&bound.name), None));
            }
        }
        if changes.is_empty() {
            return self.put(tenure, &node_key(row.id), &row.to_attributes()).await.map(drop);
        }
        changes.push((node_key(row.id), Some(encode_item(&row.to_attributes()))));
        self.write_all(tenure, &changes).await
    }

    /// Atomically writes the rows of several nodes.
    pub async fn put_nodes(&self, tenure: Tenure, rows: &[NodeRow]) -> Result<(), ControlError> {
        let put = |row: &NodeRow| (node_key(row.id), Some(encode_item(&row.to_attributes())));
        self.write_all(tenure, &Vec::from_iter(rows.iter().map(put))).await
    }

    /// The names of nodes, by id.
    pub async fn enrollments(&self) -> Result<Vec<EnrollmentRow>, ControlError> {
        self.rows(EnrollmentRow::prefix(), EnrollmentRow::from_attributes).await
    }

    /// Writes the name of a node.
    pub async fn put_enrollment(&self, tenure: Tenure, row: &EnrollmentRow) -> Result<(), ControlError> {
        self.put(tenure, &row.key(), &row.to_attributes()).await.map(drop)
    }

    pub async fn user(&self, name: &str) -> Result<Option<UserRow>, ControlError> {
        self.row(&user_key(name), UserRow::from_attributes).await
    }

    pub async fn put_user(&self, tenure: Tenure, row: &UserRow) -> Result<(), ControlError> {
        self.put(tenure, &user_key(&row.name), &row.to_attributes()).await.map(drop)
    }

    /// Atomically writes the row of a new user and its generation.
    pub async fn put_user_with(
        &self,
        tenure: Tenure,
        row: &UserRow,
        generation: &SecurityRow,
    ) -> Result<(), ControlError> {
        let user = (user_key(&row.name), Some(encode_item(&row.to_attributes())));
        self.write_all(tenure, &[put_setting(generation), user]).await
    }

    /// Atomically deletes a user and its security settings, and ends its sessions.
    pub async fn delete_user(&self, tenure: Tenure, name: &str, now_ms: u64) -> Result<(), ControlError> {
        let marker = format!("{DELETED_USER_PREFIX}{name}");
        let revision = self.security(&marker).await?.map_or(now_ms, |row| now_ms.max(row.revision + 1));
        let marker = SecurityRow { name: marker, revision, value: revision.to_string().into() };
        let settings = self.security_rows(&user_security_name(name, "")).await?;
        let mut changes = vec![put_setting(&marker)];
        changes.extend(settings.iter().map(|row| (security_key(&row.name), None)));
        changes.push((user_key(name), None));
        self.write_all(tenure, &changes).await
    }

    /// Atomically deletes a role, and records when.
    pub async fn delete_role(&self, tenure: Tenure, name: &str, now_ms: u64) -> Result<(), ControlError> {
        let marker =
            SecurityRow { name: format!("{DELETED_ROLE_PREFIX}{name}"), revision: now_ms, value: Vec::new() };
        let role = security_key(&format!("{ROLE_PREFIX}{name}"));
        self.write_all(tenure, &[put_setting(&marker), (role, None)]).await
    }

    pub async fn security(&self, name: &str) -> Result<Option<SecurityRow>, ControlError> {
        self.row(&security_key(name), SecurityRow::from_attributes).await
    }

    /// The security settings whose names begin with `start`.
    pub async fn security_rows(&self, start: &str) -> Result<Vec<SecurityRow>, ControlError> {
        self.rows(security_prefix_of(start), SecurityRow::from_attributes).await
    }

    pub async fn put_security(&self, tenure: Tenure, row: &SecurityRow) -> Result<(), ControlError> {
        self.put(tenure, &security_key(&row.name), &row.to_attributes()).await.map(drop)
    }

    async fn put(
        &self,
        tenure: Tenure,
        key: &[u8],
        attributes: &Attributes,
    ) -> Result<Vec<u8>, ControlError> {
        let stored = encode_item(attributes);
        self.write(tenure, key, Some(&stored)).await?;
        Ok(stored)
    }

    pub async fn delete(&self, tenure: Tenure, key: Vec<u8>) -> Result<(), ControlError> {
        self.write(tenure, &key, None).await
    }

    async fn write(&self, tenure: Tenure, key: &[u8], row: Option<&[u8]>) -> Result<(), ControlError> {
        if self.event_for(key).is_some() || self.is_committing() {
            return Box::pin(self.write_all(tenure, &[(key.to_vec(), row.map(<[u8]>::to_vec))])).await;
        }
        let options = WriteOptions { tenure: Some(tenure.0), ..WriteOptions::default() };
        self.partition.write(key, row.map_or(Change::Delete, Change::Put), options).await?;
        Ok(())
    }

    async fn row<T>(
        &self,
        key: &[u8],
        parse: impl Fn(&Attributes) -> Result<T, RowError>,
    ) -> Result<Option<T>, ControlError> {
        let stored = self.partition.get(key).await?;
        stored.map(|stored| self.decode(key, &stored, &parse)).transpose()
    }

    async fn rows<T>(
        &self,
        prefix: Vec<u8>,
        parse: impl Fn(&Attributes) -> Result<T, RowError>,
    ) -> Result<Vec<T>, ControlError> {
        let mut rows = Vec::new();
        self.scan(prefix, parse, |row| rows.push(row)).await?;
        Ok(rows)
    }

    /// Visits the rows with a prefix, page by page.
    async fn scan<T>(
        &self,
        prefix: Vec<u8>,
        parse: impl Fn(&Attributes) -> Result<T, RowError>,
        mut visit: impl FnMut(T),
    ) -> Result<(), ControlError> {
        self.scan_stored(prefix, &mut |key, stored| self.decode(key, stored, &parse).map(&mut visit)).await
    }

    async fn scan_stored(&self, prefix: Vec<u8>, visit: &mut VisitStored<'_>) -> Result<(), ControlError> {
        let upper = prefix_end(&prefix);
        let mut lower = prefix;
        loop {
            let request = RangeRequest {
                lower: &lower,
                upper: Some(&upper),
                bytes_max: PAGE_BYTES_MAX,
                ..RangeRequest::all()
            };
            let page = self.partition.range(request).await?;
            for (key, stored) in &page.items {
                self.runtime.yield_if_due().await;
                visit(key, stored)?;
            }
            match page.items.last() {
                Some((last, _)) if page.more => {
                    lower = last.to_vec();
                    lower.push(0);
                }
                _ => return Ok(()),
            }
        }
    }

    fn decode<T>(
        &self,
        key: &[u8],
        stored: &[u8],
        parse: impl Fn(&Attributes) -> Result<T, RowError>,
    ) -> Result<T, ControlError> {
        self.rows_decoded.update(|count| count + 1);
        let malformed = |reason: String| ControlError::Malformed { key: catalogue_name(key), reason };
        let view = ItemView::parse(stored).map_err(|error| malformed(error.to_string()))?;
        parse(&view.to_attributes()).map_err(|error| malformed(error.to_string()))
    }
}

/// The change that writes a security setting.
pub(crate) fn put_setting(row: &SecurityRow) -> RowChange {
    (security_key(&row.name), Some(encode_item(&row.to_attributes())))
}

/// The smallest key after all keys with this prefix.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    key::successor(prefix).expect("a prefix ends with the index id, which can rise")
}

/// A human-readable name for a row.
pub fn catalogue_name(key: &[u8]) -> String {
    match key::decode_key(key) {
        Some((partition, sort)) => {
            format!("{partition:?} {sort:?} of {:?}", catalogue::schema().partition.name)
        }
        None => evenkeel_model::hex::Hex(key).to_string(),
    }
}
