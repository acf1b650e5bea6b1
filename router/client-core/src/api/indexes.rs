//! Tables with indexes, streams and TTL, and requests specific to local indexes.

use crate::admin::control::control_requests;
use crate::admin::tables::{CreateTable, TableChange, billing, not_found_as, response_row, table_row};
use crate::api::page::ItemPage;
use crate::api::range::RangeRequest;
use crate::client::Client;
use bytes::Bytes;
use evenkeel_caller::{Cause, Destination, Effect, Error, Request, RequestWriter, Route};
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus};
use evenkeel_model::catalogue::{SettingsChange, TableFeatures, TableRow, Throughput};
use evenkeel_model::index::{IndexKey, Projection};
use evenkeel_wire::message::{
    self, Billing, CollectionWeight, ExpiryChange, IndexChange, StreamChange, TableRequest, WeighCollection,
    WithIndexSettings,
};
use evenkeel_wire::{DecodeError, Frame, decode};

/// An update of table features; omitted fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeaturesChange {
    /// A global index to create or delete.
    pub index: Option<IndexChange>,
    /// Provisioned throughput by global index name; `None` for on demand.
    pub throughputs: Vec<(String, Option<Throughput>)>,
    /// The stream change.
    pub stream: Option<StreamChange>,
    /// The TTL change.
    pub expiry: Option<ExpiryChange>,
}

/// The capacity of a new table's global indexes, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexCapacity {
    /// Provisioned throughput; other indexes are billed like the table.
    pub throughputs: Vec<(String, Option<Throughput>)>,
    /// On-demand limits and warm throughput. Only administrators and routers may set them.
    pub settings: Vec<(String, SettingsChange)>,
}

impl IndexCapacity {
    /// Creates it from its fields.
    pub fn new(
        throughputs: Vec<(String, Option<Throughput>)>,
        settings: Vec<(String, SettingsChange)>,
    ) -> IndexCapacity {
        IndexCapacity { throughputs, settings }
    }
}

pub(crate) fn billings(throughputs: Vec<(String, Option<Throughput>)>) -> Vec<(String, Billing)> {
    throughputs.into_iter().map(|(index, throughput)| (index, billing(throughput))).collect()
}

pub(crate) fn index_settings(
    changes: Vec<(String, SettingsChange)>,
) -> Vec<(String, message::SettingsChange)> {
    changes.into_iter().map(|(index, change)| (index, change.into())).collect()
}

#[doc(hidden)]
impl Client {
    /// Creates a table with indexes, a stream or TTL. The cluster fills in versions, hidden tables and timestamps.
    /// `throughputs` is by global index name; other indexes are billed like the table.
    pub async fn create_full_table(
        &self,
        table: CreateTable,
        settings: SettingsChange,
        features: &TableFeatures,
        throughputs: Vec<(String, Option<Throughput>)>,
    ) -> Result<TableRow, Error> {
        let table = table.into_message(self).await?;
        let encoded = features.encode();
        let billings = billings(throughputs);
        let request =
            message::CreateFullTable { table, settings: settings.into(), features: &encoded, billings };
        table_row(&self.submit(&request).await?)
    }

    /// Like [`Client::create_full_table`], with an encoded resource policy, an SSE key or both. For routers.
    pub async fn create_table_with_policy(
        &self,
        table: CreateTable,
        settings: SettingsChange,
        features: &TableFeatures,
        capacity: IndexCapacity,
        policy: Vec<u8>,
        sse_key: Option<String>,
    ) -> Result<TableRow, Error> {
        let table = table.into_message(self).await?;
        let encoded = features.encode();
        let billings = billings(capacity.throughputs);
        let table =
            message::CreateFullTable { table, settings: settings.into(), features: &encoded, billings };
        let request = message::CreateTableWithPolicy { table, policy, sse_key };
        let settings = index_settings(capacity.settings);
        let row = if settings.is_empty() {
            self.submit(&request).await?
        } else {
            let request = WithIndexSettings { request: TableRequest::Create(request), settings };
            self.submit(&request).await?
        };
        table_row(&row)
    }

    /// Updates a table, its settings and its features, and returns its row.
    pub async fn update_full_table(
        &self,
        name: &str,
        change: TableChange,
        settings: SettingsChange,
        features: FeaturesChange,
    ) -> Result<TableRow, Error> {
        self.update_table_and_indexes(name, change, settings, features, Vec::new()).await
    }

    /// Like [`Client::update_full_table`], and changes the [settings of global indexes](IndexCapacity::settings).
    pub async fn update_table_and_indexes(
        &self,
        name: &str,
        change: TableChange,
        settings: SettingsChange,
        features: FeaturesChange,
        indexes: Vec<(String, SettingsChange)>,
    ) -> Result<TableRow, Error> {
        let asked = message::UpdateFullTable {
            change: change.into_message(self.local_name(name).await?),
            settings: settings.into(),
            index: features.index,
            billings: billings(features.throughputs),
            stream: features.stream,
            expiry: features.expiry,
        };
        let result = if indexes.is_empty() {
            self.submit(&asked).await
        } else {
            let request =
                WithIndexSettings { request: TableRequest::Update(asked), settings: index_settings(indexes) };
            self.submit(&request).await
        };
        table_row(&result.map_err(not_found_as(name))?)
    }

    /// Reads a range of a local index, bounded by index keys ([`in_local_index`](evenkeel_model::index::in_local_index)).
    /// If `whole`, returns full table items instead of the index's projection.
    ///
    /// # Errors
    /// See [`Error`]; nothing was changed.
    pub async fn range_of_index(
        &self,
        table: &TableRow,
        index: u8,
        whole: bool,
        request: &RangeRequest,
    ) -> Result<ItemPage, Error> {
        self.range_selected(table, Some((index, whole)), request, &[]).await
    }

    /// The size of an item collection by DynamoDB's rules, including local index rows. `key` is the encoded key of one
    /// of its items.
    pub async fn weigh_collection(&self, table: &TableRow, key: &[u8]) -> Result<u64, Error> {
        self.inner().call(&GetCollectionSize { table, key }, self.deadline()).await
    }
}

/// An index's key and projection, and its ID if it is local, from the table's row.
///
/// # Errors
/// If the index does not exist or is still backfilling.
pub(crate) fn find_index<'a>(
    table: &'a TableRow,
    name: &str,
) -> Result<(IndexKey, &'a Projection, Option<u8>), Error> {
    let TableFeatures { local, global, .. } = &table.features;
    if let Some(index) = local.iter().find(|index| index.name == name) {
        let partition = vec![table.schema.partition.clone()];
        let sort = vec![index.sort.clone()];
        return Ok((IndexKey { partition, sort }, &index.projection, Some(index.id)));
    }
    let index = global.iter().find(|index| index.name == name);
    let index = index.ok_or_else(|| Error::invalid(format!("table {} has no index {name}", table.name)))?;
    let key = index.key().ok_or_else(|| Error::invalid(format!("{name} is a vector index; use `search`")))?;
    check_active(table, index)?;
    Ok((key.clone(), &index.projection, None))
}

pub(crate) fn check_active(table: &TableRow, index: &GlobalIndex) -> Result<(), Error> {
    if index.status != IndexStatus::Active {
        let message = format!("index {} of table {} is not ACTIVE", index.name, table.name);
        return Err(Error::TableInUse { cause: Cause::TableInUse, message });
    }
    Ok(())
}

/// Requests the size of a key's item collection.
struct GetCollectionSize<'a> {
    table: &'a TableRow,
    key: &'a [u8],
}

impl Request for GetCollectionSize<'_> {
    type Answer = u64;

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, self.key)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        out.write(&WeighCollection { partition, generation, key: self.key });
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<u64, DecodeError> {
        Ok(decode::<CollectionWeight>(frame)?.bytes.into())
    }
}

control_requests!(
    WithIndexSettings<'_> => Bytes, response_row;
    message::CreateTableWithPolicy<'_> => Bytes, response_row;
    message::CreateFullTable<'_> => Bytes, response_row;
    message::UpdateFullTable => Bytes, response_row;
);
