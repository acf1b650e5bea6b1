//! Table operations: changes go to the control plane, and reads to the catalogue.

use crate::admin::control::{ControlMessage, control_requests};
use crate::api::attributes::Bounds;
use crate::api::range::RangeRequest;
use crate::client::Client;
use crate::erased::BoxFuture;
use crate::limits::{HEARD_LATELY, PARTITIONS_COUNTED_MAX};
use crate::routing::catalogue::catalogue_table;
use crate::routing::fan_out::call_each;
use bytes::Bytes;
use evenkeel_caller::{Consistency, Destination, Effect, Error, Request, RequestWriter, Route};
use evenkeel_model::catalogue::stretched::RegionChange;
use evenkeel_model::catalogue::{
    LEADER_ZONE_TAG, RowError, SettingsChange, TableFeatures, TableRow, Throughput, is_hidden, table_key,
    tables_prefix,
};
use evenkeel_model::key::{decode_key, successor};
use evenkeel_model::{Attributes, ItemView, KeyAttribute, KeySchema, KeyType, KeyValue};
use evenkeel_wire::message::{self, Billing, PartitionCounts, PartitionStatistics};
use evenkeel_wire::{DecodeError, Frame, decode};
use std::sync::Arc;
use tokio::time::Instant;

/// A table to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTable {
    /// Its name.
    pub name: String,
    /// Its key schema.
    pub schema: KeySchema,
    /// Provisioned throughput, or `None` for on demand.
    pub throughput: Option<Throughput>,
    /// Whether deletion protection is enabled.
    pub deletion_protection: bool,
    /// Keys and values of its tags.
    pub tags: Vec<(String, String)>,
}

impl CreateTable {
    /// A table without tags, on demand and not protected.
    pub fn new(name: impl Into<String>, schema: KeySchema) -> CreateTable {
        let name = name.into();
        CreateTable { name, schema, throughput: None, deletion_protection: false, tags: Vec::new() }
    }

    /// Like [`CreateTable::new`], from the names and types of the partition key and optional sort key.
    pub fn with_keys(
        name: impl Into<String>,
        partition: (&str, KeyType),
        sort: Option<(&str, KeyType)>,
    ) -> CreateTable {
        CreateTable::new(
            name,
            KeySchema { partition: key_attribute(partition), sort: sort.map(key_attribute) },
        )
    }
}

/// A table update; omitted fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableChange {
    /// Provisioned throughput, or on demand: `Some(None)`.
    pub throughput: Option<Option<Throughput>>,
    /// Whether deletion protection is enabled.
    pub deletion_protection: Option<bool>,
    /// Tags to be set, by key and value.
    pub tags_set: Vec<(String, String)>,
    /// Keys of tags to be removed; those that are not there are ignored.
    pub tags_removed: Vec<String>,
    /// Changes to its regions in a stretched cluster.
    #[doc(hidden)]
    pub regions: Vec<RegionChange>,
}

pub(crate) fn key_attribute((name, key_type): (&str, KeyType)) -> KeyAttribute {
    KeyAttribute { name: name.to_owned(), key_type }
}

pub(crate) fn billing(throughput: Option<Throughput>) -> Billing {
    match throughput {
        None => Billing::OnDemand,
        Some(Throughput { read_units, write_units }) => Billing::Provisioned(read_units, write_units),
    }
}

impl CreateTable {
    pub(crate) async fn into_message(self, client: &Client) -> Result<message::CreateTable, Error> {
        Ok(message::CreateTable {
            name: client.local_name(&self.name).await?.to_owned(),
            schema: self.schema,
            billing: billing(self.throughput),
            deletion_protection: self.deletion_protection,
            tags: self.tags,
        })
    }
}

impl TableChange {
    /// The request that changes the table of this name.
    pub(crate) fn into_message(mut self, name: &str) -> message::UpdateTable {
        for change in &self.regions {
            change.encode(&mut self.tags_set, &mut self.tags_removed);
        }
        message::UpdateTable {
            name: name.to_owned(),
            billing: self.throughput.map(billing),
            deletion_protection: self.deletion_protection,
            tags_set: self.tags_set,
            tags_removed: self.tags_removed,
        }
    }
}

impl Client {
    /// Creates a table. The returned row shows whether it is still being created or active.
    ///
    /// # Errors
    /// [`Error::TableExists`], [`Error::Invalid`], and other write errors.
    pub async fn create_table(&self, table: CreateTable) -> Result<TableRow, Error> {
        self.create_table_with(table, SettingsChange::default()).await
    }

    /// Creates a table with initial settings.
    #[doc(hidden)]
    pub async fn create_table_with(
        &self,
        table: CreateTable,
        settings: SettingsChange,
    ) -> Result<TableRow, Error> {
        self.create_full_table(table, settings, &TableFeatures::default(), Vec::new()).await
    }

    /// Creates a table and waits until it is active. An existing table with the same key schema gains only deletion
    /// protection, if that is requested.
    /// [`Client::ensure_table`] also creates indexes, a stream and TTL.
    ///
    /// # Errors
    /// [`Error::TableExists`] if it has other keys; those of [`Client::create_table`].
    pub async fn create_table_if_missing(&self, table: CreateTable) -> Result<(), Error> {
        self.ensure_table(table.into()).await
    }

    /// Updates a table and returns its row.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], [`Error::TableInUse`], [`Error::Invalid`], and other write errors.
    pub async fn update_table(&self, name: &str, change: TableChange) -> Result<TableRow, Error> {
        self.update_table_with(name, change, SettingsChange::default()).await
    }

    /// Updates a table and its settings, and returns its row.
    #[doc(hidden)]
    pub async fn update_table_with(
        &self,
        name: &str,
        change: TableChange,
        settings: SettingsChange,
    ) -> Result<TableRow, Error> {
        let change = change.into_message(self.local_name(name).await?);
        if settings == SettingsChange::default() {
            self.change(name, &change).await
        } else {
            self.change(name, &message::UpdateTableWith { change, settings: settings.into() }).await
        }
    }

    /// Sets or clears the preferred zone for the leaders of a table and its indexes. The leaders move in the
    /// background. [`TableRow::leader_zone`] returns the setting.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the cluster has no such zone, and those of [`Client::update_table`].
    pub async fn set_leader_zone(&self, name: &str, zone: Option<&str>) -> Result<TableRow, Error> {
        let mut change = TableChange::default();
        match zone {
            Some(zone) => change.tags_set.push((LEADER_ZONE_TAG.to_owned(), zone.to_owned())),
            None => change.tags_removed.push(LEADER_ZONE_TAG.to_owned()),
        }
        self.update_table(name, change).await
    }

    /// Asks the control plane to change the table of this name.
    pub(crate) async fn change<R>(&self, name: &str, request: &R) -> Result<TableRow, Error>
    where
        R: ControlMessage<Answer = Bytes>,
    {
        table_row(&self.submit(request).await.map_err(not_found_as(name))?)
    }

    /// The table's current row in the catalogue, whatever its status.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], and read errors.
    pub async fn describe_table(&self, name: &str) -> Result<TableRow, Error> {
        match self
            .get_encoded(
                catalogue_table(),
                &table_key(self.local_name(name).await?),
                self.catalogue_consistency,
            )
            .await?
        {
            Some(row) => table_row(&row),
            // A caller such as Terraform would take the table for deleted.
            None if self.catalogue_consistency == Consistency::Eventual => Err(Error::isolated()),
            None => Err(Error::TableNotFound { table: name.to_owned() }),
        }
    }

    /// Returns up to `limit` sorted table names following `after`, and whether there are more. Omits hidden tables,
    /// such as those of indexes.
    pub async fn list_tables(&self, after: Option<&str>, limit: usize) -> Result<(Vec<String>, bool), Error> {
        let prefix = tables_prefix();
        // Read one extra to detect whether there are more.
        let wanted = limit.saturating_add(1);
        let mut rest = RangeRequest {
            upper: successor(&prefix),
            lower: after.map_or(prefix, |name| [&table_key(name)[..], &[0]].concat()),
            consistency: self.catalogue_consistency,
            reverse: false,
            items_max: 0,
            bytes_max: u32::MAX,
            filter: None,
        };
        let mut names = Vec::new();
        loop {
            // Pages grow, because hundreds of hidden tables may precede the next name.
            let missing = u32::try_from(wanted - names.len()).unwrap_or(u32::MAX);
            rest.items_max = missing.max(rest.items_max.saturating_mul(8));
            let page = self.range_encoded(catalogue_table(), &rest).await?;
            for (key, _) in page.rows() {
                names.extend(Some(table_name(key)?).filter(|name| !is_hidden(name)));
            }
            if let Some(last) = page.last_key().filter(|_| page.more && names.len() < wanted) {
                rest.lower = [last, &[0]].concat();
                continue;
            }
            let more = names.len() > limit;
            names.truncate(limit);
            return Ok((names, more));
        }
    }

    /// All tables, by name, whatever their status.
    pub async fn tables(&self) -> Result<Vec<TableRow>, Error> {
        self.catalogue_rows(tables_prefix(), |row| TableRow::from_attributes(row).map(TableRow::for_clients))
            .await
    }

    /// The catalogue rows with this key prefix, in order.
    pub(crate) async fn catalogue_rows<T>(
        &self,
        prefix: Vec<u8>,
        convert: fn(&Attributes) -> Result<T, RowError>,
    ) -> Result<Vec<T>, Error> {
        let mut rest = RangeRequest {
            upper: successor(&prefix),
            lower: prefix,
            consistency: self.catalogue_consistency,
            reverse: false,
            items_max: u32::MAX,
            bytes_max: u32::MAX,
            filter: None,
        };
        let mut rows = Vec::new();
        loop {
            let page = self.range_encoded(catalogue_table(), &rest).await?;
            for (_, item) in page.rows() {
                let view = ItemView::parse(item).map_err(Error::internal)?;
                rows.push(convert(&view.to_attributes()).map_err(Error::internal)?);
            }
            match page.last_key().filter(|_| page.more) {
                Some(last) => rest.lower = [last, &[0]].concat(),
                None => return Ok(rows),
            }
        }
    }

    /// A table's item count and size by DynamoDB's rules. Not a snapshot across partitions; with many partitions, the
    /// counts may be a few seconds old.
    pub async fn table_counts(&self, table: &TableRow) -> Result<(u64, u64), Error> {
        let deadline = self.deadline();
        let suffices = |as_of: Instant, counts: &[(u64, u64)]| {
            counts.len() > PARTITIONS_COUNTED_MAX && as_of.elapsed() < HEARD_LATELY
        };
        let ask = self.count_partitions(table, deadline);
        let counts = self.inner().counts.get(table.id, deadline, suffices, ask).await?;
        let add = |(items, bytes): (u64, u64), more: &(u64, u64)| {
            (items.saturating_add(more.0), bytes.saturating_add(more.1))
        };
        Ok(counts.iter().fold((0, 0), add))
    }

    fn count_partitions<'a>(
        &'a self,
        table: &'a TableRow,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<(u64, u64)>, Error>> {
        Box::pin(async move {
            let table = Arc::new(table.clone());
            let is_eventual = self.catalogue_consistency == Consistency::Eventual;
            call_each(self.caller().cached_bounds(&table), |key| {
                let client = self.clone();
                let table = table.clone();
                async move {
                    let request = CountPartition { table: &table, key: &key, is_eventual };
                    client.inner().call(&request, deadline).await
                }
            })
            .await
        })
    }
}

pub(crate) fn table_row(item: &[u8]) -> Result<TableRow, Error> {
    let view = ItemView::parse(item).map_err(Error::internal)?;
    TableRow::from_attributes(&view.to_attributes()).map(TableRow::for_clients).map_err(Error::internal)
}

fn table_name(key: &[u8]) -> Result<String, Error> {
    match decode_key(key) {
        Some((_, Some(KeyValue::S(name)))) => Ok(name),
        _ => Err(Error::internal("invalid table key in the catalogue")),
    }
}

pub(crate) fn response_row(frame: &Frame) -> Result<Bytes, DecodeError> {
    Ok(frame.body.slice_ref(&decode::<message::Table>(frame)?.row))
}

/// Names a missing table as the caller did.
pub(crate) fn not_found_as(name: &str) -> impl FnOnce(Error) -> Error {
    move |error| match error {
        Error::TableNotFound { .. } => Error::TableNotFound { table: name.to_owned() },
        other => other,
    }
}

control_requests!(
    message::UpdateTable => Bytes, response_row;
    message::UpdateTableWith => Bytes, response_row;
    message::DeleteTable => Bytes, response_row;
);

/// Requests the item count, size and key range of the partition that owns a key.
struct CountPartition<'a> {
    table: &'a TableRow,
    key: &'a [u8],
    is_eventual: bool,
}

impl Request for CountPartition<'_> {
    type Answer = (Bounds, (u64, u64));

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn is_eventual(&self) -> bool {
        self.is_eventual
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, self.key)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        out.write(&PartitionStatistics { partition, generation });
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        let counts = decode::<PartitionCounts>(frame)?;
        Ok(((route.lower.clone(), route.upper.clone()), (counts.items.into(), counts.bytes.into())))
    }
}
