//! The tables of ImportTable, for routers.

use crate::admin::tables::{CreateTable, TableChange, not_found_as, table_row};
use crate::api::indexes::{IndexCapacity, billings, index_settings};
use crate::client::Client;
use evenkeel_caller::Error;
use evenkeel_model::catalogue::{SettingsChange, TableFeatures, TableRow};
use evenkeel_wire::message::{
    CreateFullTable, CreateTableWithPolicy, TableRequest, UpdateFullTable, WithIndexSettings,
};
use evenkeel_wire::tagged::{Tag, Tagged};

#[doc(hidden)]
impl Client {
    /// Like [`Client::create_table_with_policy`], but the table stays CREATING until [`Client::complete_import`].
    pub async fn create_table_for_import(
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
        let table = CreateFullTable { table, settings: settings.into(), features: &encoded, billings };
        let request = TableRequest::Create(CreateTableWithPolicy { table, policy, sse_key });
        let request = WithIndexSettings { request, settings: index_settings(capacity.settings) };
        table_row(&self.submit(&Tagged::new(request, [(Tag::Import, Vec::new())])).await?)
    }

    /// Opens a table whose import has written all items. Idempotent.
    pub async fn complete_import(&self, table: &TableRow) -> Result<(), Error> {
        let change = TableChange::default().into_message(&table.name);
        let id = (Tag::ImportComplete, table.id.0.to_le_bytes().to_vec());
        let request = Tagged::new(UpdateFullTable { change, ..UpdateFullTable::default() }, [id]);
        self.submit(&request).await.map(drop).map_err(not_found_as(&table.name))
    }
}
