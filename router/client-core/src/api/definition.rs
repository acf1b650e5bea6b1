//! Declarative table creation: an application states what it needs, and the client creates what is missing.

use crate::admin::tables::{CreateTable, TableChange, key_attribute};
use crate::api::indexes::FeaturesChange;
use crate::client::Client;
use evenkeel_caller::{Cause, Error};
use evenkeel_model::catalogue::features::{
    Expiry, GlobalIndex, IndexKind, IndexStatus, LocalIndex, Stream, StreamView,
};
use evenkeel_model::catalogue::{SettingsChange, TableFeatures, TableRow, TableStatus};
use evenkeel_model::index::{IndexKey, Projection, projected};
use evenkeel_model::limits::INDEX_KEY_ATTRIBUTES_MAX;
use evenkeel_model::vector::VectorIndex;
use evenkeel_model::{KeyAttribute, KeySchema, KeyType};
use evenkeel_wire::message::{ExpiryChange, IndexChange, StreamChange};
use std::iter::empty;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Polling interval while a table is being created, changed or deleted.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A table with its indexes, stream and TTL, for [`Client::ensure_table`]. To set throughput, tags or deletion
/// protection, convert a [`CreateTable`].
///
/// ```no_run
/// # use evenkeel_client_core::KeyType::{N, S};
/// # use evenkeel_client_core::{Client, Error, Projection, StreamView, TableDefinition};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let berths = TableDefinition::new("berths", ("port", S), Some(("number", N)))
///     .global_index("byShip", &[("ship", S)], &[], Projection::All)
///     .stream(StreamView::NewAndOldImages)
///     .ttl("expires");
/// client.ensure_table(berths).await
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is created until this is passed to `Client::ensure_table`"]
pub struct TableDefinition {
    table: CreateTable,
    /// The cluster replaces the ids, states and times in it.
    features: TableFeatures,
}

impl From<CreateTable> for TableDefinition {
    fn from(table: CreateTable) -> TableDefinition {
        TableDefinition { table, features: TableFeatures::default() }
    }
}

impl TableDefinition {
    /// An on-demand table with this partition key and optional sort key.
    pub fn new(
        name: impl Into<String>,
        partition: (&str, KeyType),
        sort: Option<(&str, KeyType)>,
    ) -> TableDefinition {
        CreateTable::with_keys(name, partition, sort).into()
    }

    /// Adds a global index with one to four partition key attributes and up to four sort key attributes. It is billed
    /// like the table.
    pub fn global_index(
        mut self,
        name: impl Into<String>,
        partition: &[(&str, KeyType)],
        sort: &[(&str, KeyType)],
        projection: Projection,
    ) -> TableDefinition {
        let [partition, sort] =
            [partition, sort].map(|keys| keys.iter().copied().map(key_attribute).collect());
        let kind = IndexKind::Secondary(IndexKey { partition, sort });
        self.features.global.push(GlobalIndex::new(name, kind, projection));
        self
    }

    /// Adds a vector index, which [`Index::search`](crate::Index::search) reads. The table must be on demand.
    pub fn vector_index(mut self, index: VectorIndex) -> TableDefinition {
        self.features.global.push(index.into());
        self
    }

    /// Adds a local index: another sort key for the table's partition key. Only a new table can get one.
    pub fn local_index(
        mut self,
        name: impl Into<String>,
        sort: (&str, KeyType),
        projection: Projection,
    ) -> TableDefinition {
        self.features.local.push(LocalIndex {
            id: 0,
            name: name.into(),
            sort: key_attribute(sort),
            projection,
        });
        self
    }

    /// Enables the stream that [`Items::changes`](crate::Items::changes) reads.
    pub fn stream(mut self, view: StreamView) -> TableDefinition {
        self.features.stream = Some(Stream { view, since: 0, made_ms: 0, is_on: true });
        self
    }

    /// Deletes items after the time in this attribute, a number of Unix seconds.
    pub fn ttl(mut self, attribute: impl Into<String>) -> TableDefinition {
        self.features.expiry = Some(Expiry { attribute: attribute.into() });
        self
    }

    fn is_plain(&self) -> bool {
        self.features == TableFeatures::default()
    }

    /// How an existing table contradicts this definition, in words that follow its name.
    fn conflict(&self, row: &TableRow) -> Option<String> {
        if row.schema != self.table.schema {
            let [found, wanted] = [&row.schema, &self.table.schema].map(format_schema);
            return Some(format!("has {found}, not {wanted}"));
        }
        // The order of included attributes has no meaning.
        let same =
            |one: &Projection, other: &Projection| projected(one, empty()) == projected(other, empty());
        for LocalIndex { name, sort, projection, .. } in &self.features.local {
            let found = row.features.local.iter().find(|found| found.name == *name);
            if found.is_none_or(|found| found.sort != *sort || !same(&found.projection, projection)) {
                return Some(format!(
                    "lacks the local index {name} as defined, which only a new table can get"
                ));
            }
        }
        for wanted @ GlobalIndex { name, kind, projection, .. } in &self.features.global {
            if global_index(row, name)
                .is_some_and(|found| found.kind != *kind || !same(&found.projection, projection))
            {
                let what = if wanted.is_vector() { "definition" } else { "key or projection" };
                return Some(format!("has an index {name} with another {what}"));
            }
        }
        if let (Some(found), Some(wanted)) = (row.features.stream, self.features.stream)
            && found.is_on
            && found.view != wanted.view
        {
            return Some(format!(
                "has a stream with the view {}, not {}",
                found.view.name(),
                wanted.view.name()
            ));
        }
        let found = row.features.expiry.as_ref()?;
        let wanted = self.features.expiry.as_ref()?;
        (found != wanted)
            .then(|| format!("has the TTL attribute {}, not {}", found.attribute, wanted.attribute))
    }

    /// What can be added to an existing table now. The cluster builds or deletes one index at a time.
    fn missing(&self, row: &TableRow) -> FeaturesChange {
        let wanted = &self.features;
        let found = &row.features;
        let is_idle = found.global.iter().all(|index| index.status == IndexStatus::Active);
        let index = wanted.global.iter().find(|index| is_idle && global_index(row, &index.name).is_none());
        let stream = wanted.stream.filter(|_| found.stream.is_none_or(|stream| !stream.is_on));
        let expiry = wanted.expiry.as_ref().filter(|_| found.expiry.is_none());
        FeaturesChange {
            index: index.map(|index| IndexChange::Create(index.encode())),
            stream: stream.map(|stream| StreamChange::On(stream.view)),
            expiry: expiry.map(|expiry| ExpiryChange::On(expiry.attribute.clone())),
            ..FeaturesChange::default()
        }
    }

    /// Takes the next step. Returns what the table is still being, or `None` once it is ready.
    async fn reconcile(&self, client: &Client) -> Result<Option<&'static str>, Error> {
        let name = &self.table.name;
        let row = match client.describe_table(name).await {
            Err(Error::TableNotFound { .. }) => match self.create(client).await {
                // Another client has created it meanwhile, or is still doing so.
                Err(Error::TableExists { .. } | Error::TableInUse { .. }) => return Ok(Some("created")),
                created => created?,
            },
            described => described?,
        };
        if row.status == TableStatus::Deleting {
            return Ok(Some("deleted"));
        }
        if let Some(conflict) = self.conflict(&row) {
            return Err(Error::TableExists { message: format!("{name} {conflict}") });
        }
        if row.status != TableStatus::Active {
            return Ok(Some("created"));
        }
        if self.table.deletion_protection && !row.deletion_protection {
            let change = TableChange { deletion_protection: Some(true), ..TableChange::default() };
            client.update_table(name, change).await?;
        }
        let missing = self.missing(&row);
        if missing != FeaturesChange::default() {
            let change = TableChange::default();
            let settings = SettingsChange::default();
            // The cluster rejects a change that another client has made meanwhile.
            if let Err(error) = client.update_full_table(name, change, settings, missing.clone()).await
                && !matches!(error, Error::TableInUse { .. })
                && self.missing(&client.describe_table(name).await?) == missing
            {
                return Err(error);
            }
            return Ok(Some("updated"));
        }
        let status = |index: &GlobalIndex| global_index(&row, &index.name).map(|found| found.status);
        if self.features.global.iter().any(|index| status(index) != Some(IndexStatus::Active)) {
            return Ok(Some("indexed"));
        }
        // A write to a partition that has not received the features would be missing from the stream.
        Ok((!self.is_plain() && row.features.told < row.features.version).then_some("updated"))
    }

    async fn create(&self, client: &Client) -> Result<TableRow, Error> {
        let table = self.table.clone();
        if self.is_plain() {
            return client.create_table(table).await;
        }
        client.create_full_table(table, SettingsChange::default(), &self.features, Vec::new()).await
    }
}

impl Client {
    /// Creates a table, or adds the global and vector indexes, stream, TTL and deletion protection that it lacks, and waits
    /// until they are ready. It changes and removes nothing else, so every instance of a service can call it at startup.
    ///
    /// # Errors
    /// [`Error::TableExists`] if the table contradicts the definition. [`Error::TableInUse`] if it is not ready at the
    /// timeout, as during a long backfill: call again, or use [`Client::within`]. Those of [`Client::create_table`].
    pub async fn ensure_table(&self, definition: TableDefinition) -> Result<(), Error> {
        for (GlobalIndex { name, .. }, key) in definition.features.secondary() {
            if key.partition.is_empty() || key.partition.len().max(key.sort.len()) > INDEX_KEY_ATTRIBUTES_MAX
            {
                return Err(Error::invalid(format!(
                    "index {name} must have 1 to {INDEX_KEY_ATTRIBUTES_MAX} partition key attributes, and at most \
                     {INDEX_KEY_ATTRIBUTES_MAX} sort key attributes"
                )));
            }
        }
        let client = self.for_one_request();
        while let Some(state) = definition.reconcile(&client).await? {
            if Instant::now() + POLL_INTERVAL >= client.deadline() {
                let message = format!("{} is still being {state}", definition.table.name);
                return Err(Error::TableInUse { cause: Cause::TableInUse, message });
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn global_index<'a>(row: &'a TableRow, name: &str) -> Option<&'a GlobalIndex> {
    row.features.global.iter().find(|index| index.name == name && index.status != IndexStatus::Deleting)
}

/// Formats a key schema for error messages.
fn format_schema(schema: &KeySchema) -> String {
    let one = |key: &KeyAttribute| format!("{} ({})", key.name, key.key_type.name());
    match &schema.sort {
        None => format!("the key {}", one(&schema.partition)),
        Some(sort) => format!("the keys {} and {}", one(&schema.partition), one(sort)),
    }
}
