//! Requests about tables.

use crate::constraint::Constraints;
use crate::decode::{decode, whole};
use crate::error::ApiError;
use crate::request::indexes::keys::{
    Definition, Element, KEY_ELEMENTS_MAX, check_definitions, check_elements, check_used, table_key,
};
use crate::request::indexes::{IndexSettings, NewIndexes, RequestedIndex, RequestedIndexes};
use crate::request::resources::{TagJson, tags};
use crate::request::settings::{EncryptionJson, OnDemandThroughput, SseSpecification, WarmThroughput};
use crate::table_name::TableName;
use evenkeel_model::KeySchema;
use evenkeel_model::catalogue::features::{Stream, StreamView};
use evenkeel_model::catalogue::{SettingsChange, TableClass, TableFeatures, Throughput};
use serde::Deserialize;
use serde::de::IgnoredAny;

const LIST_DEFAULT: usize = 100;

pub(super) const BILLING_MODES: [&str; 2] = ["PROVISIONED", "PAY_PER_REQUEST"];

pub(super) const UNITS_MAX: i64 = 1_000_000_000_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CreateJson {
    table_name: Option<String>,
    attribute_definitions: Option<Vec<Definition>>,
    key_schema: Option<Vec<Element>>,
    billing_mode: Option<String>,
    provisioned_throughput: Option<ThroughputJson>,
    deletion_protection_enabled: Option<bool>,
    local_secondary_indexes: Option<Vec<RequestedIndex>>,
    global_secondary_indexes: Option<Vec<RequestedIndex>>,
    stream_specification: Option<StreamJson>,
    table_class: Option<String>,
    tags: Option<Vec<TagJson>>,
    resource_policy: Option<String>,
    on_demand_throughput: Option<OnDemandThroughput>,
    warm_throughput: Option<WarmThroughput>,
    #[serde(rename = "SSESpecification")]
    encryption: Option<EncryptionJson>,
    global_table_source_arn: Option<IgnoredAny>,
    global_table_settings_replication_mode: Option<IgnoredAny>,
    vector_indexes: Option<Vec<RequestedIndex>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ThroughputJson {
    read_capacity_units: Option<i64>,
    write_capacity_units: Option<i64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct StreamJson {
    stream_enabled: Option<bool>,
    stream_view_type: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateTable {
    pub table: TableName,
    pub schema: KeySchema,
    /// Provisioned throughput, or `None` for on demand.
    pub throughput: Option<Throughput>,
    pub deletion_protection: bool,
    pub tags: Vec<(String, String)>,
    pub policy: Option<String>,
    pub settings: SettingsChange,
    pub features: TableFeatures,
    /// Provisioned throughput by global index name; other indexes are billed like the table.
    pub throughputs: Vec<(String, Option<Throughput>)>,
    pub index_settings: IndexSettings,
    pub encryption: Option<SseSpecification>,
}

impl CreateTable {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`]; the messages are DynamoDB's.
    pub fn parse(body: &[u8]) -> Result<CreateTable, ApiError> {
        CreateTable::parse_under("", body)
    }

    /// Checks only the JSON types of a body's members, for a file. The API's errors have no position.
    ///
    /// # Errors
    /// The first member that has the wrong type or is repeated.
    pub fn check_types(text: &str) -> Result<(), serde_json::Error> {
        evenkeel_json::with_items::<CreateJson>(text.as_bytes()).map(drop)
    }

    /// Parses a table definition nested in another request. Errors prefix member names with `path`.
    ///
    /// # Errors
    /// Those of [`CreateTable::parse`].
    pub fn parse_under(path: &'static str, body: &[u8]) -> Result<CreateTable, ApiError> {
        let json: CreateJson = decode(body)?;
        let mut constraints = Constraints::under(path);
        let table = match json.table_name.clone() {
            Some(name) if !name.is_empty() => constraints.table_name("tableName", Some(name)),
            name => constraints.name_of_table(name)?,
        };
        let class = table_class(&mut constraints, json.table_class.as_deref());
        constraints.one_of("billingMode", json.billing_mode.as_deref(), &BILLING_MODES);
        let elements = json.key_schema.as_deref().unwrap_or_default();
        check_elements(&mut constraints, "keySchema", KEY_ELEMENTS_MAX, json.key_schema.as_deref());
        let definitions = constraints.required("attributeDefinitions", json.attribute_definitions.as_deref());
        let definitions = definitions.unwrap_or_default();
        check_definitions(&mut constraints, definitions);
        let indexes = RequestedIndexes {
            local: json.local_secondary_indexes.as_deref(),
            global: json.global_secondary_indexes.as_deref(),
            vector: json.vector_indexes.as_deref().unwrap_or_default(),
        };
        indexes.check(&mut constraints);
        check_units(&mut constraints, "", json.provisioned_throughput.as_ref());
        let view = json.stream_specification.as_ref().map(|stream| stream.check(&mut constraints));
        constraints.check()?;
        reject_unsupported(&json)?;
        indexes.check_lists()?;
        let schema = table_key(elements, definitions)?;
        let mode = json.billing_mode.as_deref();
        let new = indexes.read(&schema, definitions, mode != Some("PAY_PER_REQUEST"))?;
        let own = std::iter::once(&schema.partition).chain(&schema.sort).map(|key| key.name.as_str());
        check_used(definitions, own.chain(new.keys()), !(new.local.is_empty() && new.global.is_empty()))?;
        let throughput = throughput(mode, json.provisioned_throughput.as_ref())?;
        let settings = SettingsChange {
            class,
            on_demand_max: json.on_demand_throughput.unwrap_or_default().for_create(throughput)?,
            warm: json.warm_throughput.unwrap_or_default().for_create(throughput)?,
        };
        let NewIndexes { local, global, throughputs, settings: index_settings } = new;
        let stream = view.map(new_stream).transpose()?.flatten();
        Ok(CreateTable {
            table,
            schema,
            throughput,
            deletion_protection: json.deletion_protection_enabled.unwrap_or(false),
            settings,
            features: TableFeatures { local, global, stream, ..TableFeatures::default() },
            throughputs,
            index_settings,
            encryption: SseSpecification::parse(json.encryption.as_ref())?,
            policy: json.resource_policy,
            tags: tags(&json.tags.unwrap_or_default())?,
        })
    }
}

impl StreamJson {
    /// Whether the stream is enabled, and its view type.
    pub(super) fn check(&self, constraints: &mut Constraints) -> (bool, Option<StreamView>) {
        let is_on = constraints.required("streamSpecification.streamEnabled", self.stream_enabled);
        let view = self.stream_view_type.as_deref();
        // In the service's own order.
        let views = ["OLD_IMAGE", "KEYS_ONLY", "NEW_AND_OLD_IMAGES", "NEW_IMAGE"];
        constraints.one_of("streamSpecification.streamViewType", view, &views);
        (is_on.unwrap_or_default(), view.and_then(StreamView::from_name))
    }
}

/// The stream of a new table. The control plane fills in its version and its time.
fn new_stream(spec: (bool, Option<StreamView>)) -> Result<Option<Stream>, ApiError> {
    match spec {
        (true, Some(view)) => Ok(Some(Stream { view, since: 0, made_ms: 0, is_on: true })),
        (false, None) => Ok(None),
        (true, None) => Err(ApiError::invalid_values(
            "Table is being created with a stream enabled, UpdateViewType is required",
        )),
        (false, Some(_)) => Err(ApiError::invalid_values(
            "Table is being created with a stream disabled, UpdateViewType should not be specified",
        )),
    }
}

pub(super) fn table_class(constraints: &mut Constraints, name: Option<&str>) -> Option<TableClass> {
    constraints.one_of("tableClass", name, &TableClass::ALL.map(TableClass::name));
    name.and_then(TableClass::from_name)
}

fn reject_unsupported(json: &CreateJson) -> Result<(), ApiError> {
    ApiError::reject(&[
        ("GlobalTableSourceArn", json.global_table_source_arn.is_some()),
        ("GlobalTableSettingsReplicationMode", json.global_table_settings_replication_mode.is_some()),
    ])
}

/// Records violations in provisioned throughput; `path` is its prefix.
pub(super) fn check_units(constraints: &mut Constraints, path: &str, units: Option<&ThroughputJson>) {
    check_units_at(constraints, &format!("{path}provisionedThroughput"), units);
}

/// Records violations in a throughput member with another name.
pub(super) fn check_units_at(constraints: &mut Constraints, path: &str, units: Option<&ThroughputJson>) {
    let Some(units) = units else { return };
    for (member, value) in
        [("writeCapacityUnits", units.write_capacity_units), ("readCapacityUnits", units.read_capacity_units)]
    {
        let member = format!("{path}.{member}");
        let value = constraints.required(&member, value);
        constraints.within(&member, value, 1, i64::MAX);
    }
}

fn throughput(
    mode: Option<&str>,
    provisioned: Option<&ThroughputJson>,
) -> Result<Option<Throughput>, ApiError> {
    let invalid = |text: &str| ApiError::invalid_values(text);
    match (mode, provisioned) {
        (Some("PAY_PER_REQUEST"), None) => Ok(None),
        (Some("PAY_PER_REQUEST"), Some(_)) => Err(invalid(
            "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST",
        )),
        (_, None) => Err(invalid(
            "ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED",
        )),
        (_, Some(provisioned)) => units(provisioned).map(Some),
    }
}

/// The capacity units of a request whose constraints were checked.
pub(super) fn units(json: &ThroughputJson) -> Result<Throughput, ApiError> {
    let within = |name: &str, value: Option<i64>| match value {
        Some(value) if value > UNITS_MAX => {
            Err(ApiError::validation(format!("Given value {value} for {name} is out of bounds")))
        }
        value => Ok(value.and_then(|value| u64::try_from(value).ok()).unwrap_or(1)),
    };
    Ok(Throughput {
        read_units: within("ReadCapacityUnits", json.read_capacity_units)?,
        write_units: within("WriteCapacityUnits", json.write_capacity_units)?,
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NameJson {
    table_name: Option<String>,
}

fn parse_name(body: &[u8]) -> Result<TableName, ApiError> {
    let json: NameJson = decode(body)?;
    let mut constraints = Constraints::default();
    let table = constraints.name_of_table(json.table_name)?;
    constraints.check().map(|()| table)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeTable {
    pub table: TableName,
}

impl DescribeTable {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Result<DescribeTable, ApiError> {
        Ok(DescribeTable { table: parse_name(body)? })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteTable {
    pub table: TableName,
}

impl DeleteTable {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Result<DeleteTable, ApiError> {
        Ok(DeleteTable { table: parse_name(body)? })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListJson {
    exclusive_start_table_name: Option<String>,
    #[serde(default, deserialize_with = "whole")]
    limit: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListTables {
    pub after: Option<TableName>,
    pub limit: usize,
}

impl ListTables {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Result<ListTables, ApiError> {
        let json: ListJson = decode(body)?;
        let mut constraints = Constraints::default();
        let after = json
            .exclusive_start_table_name
            .map(|name| constraints.table_name("exclusiveStartTableName", Some(name)));
        constraints.within("limit", json.limit, 1, LIST_DEFAULT as i64);
        constraints.check()?;
        let limit = json.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(LIST_DEFAULT);
        Ok(ListTables { after, limit })
    }
}
