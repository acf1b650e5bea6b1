//! Reads table definitions from JSON files: CreateTable requests, and descriptions such as DescribeTable's output.
//!
//! The API ignores unknown members. In a file, such a member is a mistake that would silently lose an index or a stream,
//! so it is an error in a request. In a description it gets a warning, because DynamoDB keeps adding members.

use super::with_advice;
use crate::error::{CommandError, failure};
use evenkeel_dynamodb::request::CreateTable;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::{Expiry, IndexStatus};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_transfer::input::Source;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};
use std::collections::BTreeMap;
use std::io;

/// How much of a file is searched for the members of a definition.
const SEARCHED_BYTES_MAX: usize = 256 * 1024;
/// Every definition has both. One is enough to recognize a definition that lacks the other.
const REQUIRED: [&str; 2] = ["KeySchema", "AttributeDefinitions"];
/// What holds the description in the output of DescribeTable, and of CreateTable.
const WRAPPERS: [&str; 2] = ["Table", "TableDescription"];
/// What SDKs add beside it.
const SDK_MEMBERS: [&str; 2] = ["ResponseMetadata", "$metadata"];
/// The members of a description that are state, and not settings.
const STATE: &str = "ArchivalSummary Backfilling BillingModeSummary CreationDateTime GlobalTableVersion IndexArn \
    IndexSizeBytes IndexStatus ItemCount LastDecreaseDateTime LastIncreaseDateTime LatestStreamArn \
    LatestStreamLabel NumberOfDecreasesToday RestoreSummary Status TableArn TableClassSummary TableId \
    TableSizeBytes TableStatus";

pub struct Definition {
    /// `FILE:LINE`.
    pub place: String,
    /// The body of CreateTable.
    pub request: Vec<u8>,
    /// The name, keys, indexes and TTL that the table will have, against which items are checked.
    pub row: TableRow,
}

/// CreateTable cannot enable TTL, so a definition may have this member of UpdateTimeToLive, as in CloudFormation.
const TTL_MEMBER: &str = "TimeToLiveSpecification";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct TtlSpecification {
    attribute_name: String,
    enabled: bool,
}

/// A file's name and content.
struct File<'a> {
    name: String,
    text: &'a str,
}

/// The definitions in a file, one after another or in an array; `None` if it holds something else.
pub fn read(source: &Source, warnings: &mut Vec<String>) -> Result<Option<Vec<Definition>>, CommandError> {
    let name = source.name();
    let bytes =
        read_candidate(source).map_err(|error| failure!("{name}: {}", with_advice(error.to_string())))?;
    let Some(bytes) = bytes else { return Ok(None) };
    let text = str::from_utf8(&bytes).map_err(|error| {
        let line = 1 + bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count();
        failure!("{name}:{line}: this is not UTF-8; save the file as UTF-8")
    })?;
    let file = File { name, text };
    let mut definitions = Vec::new();
    for value in Deserializer::from_str(text).into_iter::<&RawValue>() {
        let value = value.map_err(|error| file.json_error(text, &error))?;
        let elements = serde_json::from_str(value.get()).unwrap_or_else(|_| vec![value]);
        for element in elements {
            match file.definition(element.get(), warnings)? {
                Some(definition) => definitions.push(definition),
                None if definitions.is_empty() => return Ok(None),
                None => {
                    let place = file.place(element.get(), 1);
                    return Err(failure!(
                        "{place}: this is not a table definition; items need a file of their own"
                    ));
                }
            }
        }
    }
    Ok(Some(definitions))
}

/// The whole text, if it may hold definitions. Item files can be large.
fn read_candidate(source: &Source) -> io::Result<Option<Vec<u8>>> {
    let mut text = source.text()?;
    let start = String::from_utf8_lossy(text.fill(SEARCHED_BYTES_MAX)?);
    // Any line counts, so that a comment above a definition is reported as malformed JSON.
    let is_json = start.lines().any(|line| line.trim_start().starts_with(['{', '[']));
    if !is_json || !REQUIRED.iter().any(|member| start.contains(&format!("\"{member}\""))) {
        return Ok(None);
    }
    while text.grow()? {}
    Ok(Some(text.buffered().to_vec()))
}

fn members(text: &str) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(text).unwrap_or_default()
}

impl File<'_> {
    /// `FILE:LINE` for a line of `part`, which is a slice of the text.
    fn place(&self, part: &str, line: usize) -> String {
        let offset = part.as_ptr().addr() - self.text.as_ptr().addr();
        format!("{}:{}", self.name, self.text[..offset].matches('\n').count() + line)
    }

    fn json_error(&self, part: &str, error: &serde_json::Error) -> CommandError {
        let text = error.to_string();
        let reason = text.rsplit_once(" at line ").map_or(text.as_str(), |(reason, _)| reason);
        failure!("{}: malformed table definition: {reason}", self.place(part, error.line()))
    }

    /// The place of a member's first mention in `part`.
    fn place_of(&self, part: &str, member: &str) -> String {
        self.place(&part[part.find(&format!("\"{member}\"")).unwrap_or(0)..], 1)
    }

    /// Reads one JSON value of the file; `None` if it is no definition.
    fn definition(
        &self,
        outer: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Definition>, CommandError> {
        let outer_members = members(outer);
        let wrapper = WRAPPERS.into_iter().find(|wrapper| outer_members.contains_key(*wrapper));
        let text = wrapper.map_or(outer, |wrapper| outer_members[wrapper].get());
        let own = members(text);
        if !REQUIRED.iter().any(|member| own.get(*member).is_some_and(|list| list.get().starts_with('['))) {
            return Ok(None);
        }
        if let Some(wrapper) = wrapper
            && let Some(other) =
                outer_members.keys().find(|name| *name != wrapper && !SDK_MEMBERS.contains(&name.as_str()))
        {
            return Err(failure!(
                "{}: {other} is not supported beside {wrapper}",
                self.place_of(outer, other)
            ));
        }
        CreateTable::check_types(text).map_err(|error| self.json_error(text, &error))?;
        let mut table: Value = serde_json::from_str(text).map_err(|error| self.json_error(text, &error))?;
        let is_description = wrapper.is_some() || own.keys().any(|name| is_state(name));
        if is_description {
            convert_description(&mut table);
        }
        let ttl = table.as_object_mut().and_then(|members| members.remove(TTL_MEMBER)).unwrap_or_default();
        let ttl: Option<TtlSpecification> = serde_json::from_value(ttl)
            .map_err(|error| failure!("{}: {TTL_MEMBER}: {error}", self.place_of(text, TTL_MEMBER)))?;
        let mut unknown = Vec::new();
        remove_unknown(&mut table, "", &mut unknown);
        for member in unknown {
            let place = self.place_of(text, &member);
            if !is_description {
                return Err(failure!("{place}: {member} is not a supported member of CreateTable here"));
            }
            warnings.push(format!("{place}: {member} is not applied to the seeded table"));
        }
        let place = self.place(outer, 1);
        let request = table.to_string().into_bytes();
        let parsed = CreateTable::parse(&request).map_err(|error| failure!("{place}: {}", error.message))?;
        let mut row = planned_row(parsed);
        row.features.expiry =
            ttl.filter(|ttl| ttl.enabled).map(|ttl| Expiry { attribute: ttl.attribute_name });
        Ok(Some(Definition { place, request, row }))
    }
}

fn is_state(member: &str) -> bool {
    STATE.split(' ').any(|name| name == member)
}

/// The members that CreateTable has within this one.
fn members_of(parent: &str) -> &'static str {
    match parent {
        "" => {
            "TableName AttributeDefinitions KeySchema BillingMode ProvisionedThroughput OnDemandThroughput \
             WarmThroughput LocalSecondaryIndexes GlobalSecondaryIndexes VectorIndexes StreamSpecification \
             SSESpecification TableClass Tags ResourcePolicy DeletionProtectionEnabled"
        }
        "AttributeDefinitions" => "AttributeName AttributeType",
        "KeySchema" => "AttributeName KeyType",
        "LocalSecondaryIndexes" => "IndexName KeySchema Projection",
        "GlobalSecondaryIndexes" => {
            "IndexName KeySchema Projection ProvisionedThroughput OnDemandThroughput WarmThroughput"
        }
        "VectorIndexes" => "IndexName Projection VectorAttribute SearchSchema Dimensions DistanceFunction",
        "VectorAttribute" => "AttributeName",
        "SearchSchema" => "AttributeName SearchSchemaElementType",
        "Projection" => "ProjectionType NonKeyAttributes",
        "ProvisionedThroughput" => "ReadCapacityUnits WriteCapacityUnits",
        "OnDemandThroughput" => "MaxReadRequestUnits MaxWriteRequestUnits",
        "WarmThroughput" => "ReadUnitsPerSecond WriteUnitsPerSecond",
        "StreamSpecification" => "StreamEnabled StreamViewType",
        "SSESpecification" => "Enabled SSEType KMSMasterKeyId",
        "Tags" => "Key Value",
        _ => "",
    }
}

/// Removes what CreateTable does not take, and lists those members that may be settings.
fn remove_unknown(value: &mut Value, parent: &str, unknown: &mut Vec<String>) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(|one| remove_unknown(one, parent, unknown)),
        Value::Object(members) => members.retain(|name, value| {
            // Go and .NET programs write absent members so.
            if value.is_null() || value.as_array().is_some_and(Vec::is_empty) || is_state(name) {
                return false;
            }
            let is_known = members_of(parent).split_whitespace().any(|known| known == name);
            if is_known {
                remove_unknown(value, name, unknown);
            } else {
                unknown.push(name.clone());
            }
            is_known
        }),
        _ => {}
    }
}

/// Rewrites the settings that a description shows in another form than a request.
fn convert_description(table: &mut Value) {
    for (summary, setting) in [("BillingModeSummary", "BillingMode"), ("TableClassSummary", "TableClass")] {
        if table[setting].is_null() {
            table[setting] = table[summary][setting].clone();
        }
    }
    if table["BillingMode"].is_null() && table["ProvisionedThroughput"]["ReadCapacityUnits"] == 0 {
        table["BillingMode"] = "PAY_PER_REQUEST".into();
    }
    if table["StreamSpecification"]["StreamEnabled"] == false {
        table["StreamSpecification"] = Value::Null;
    }
    let is_on_demand = table["BillingMode"] == "PAY_PER_REQUEST";
    convert_throughput(table, is_on_demand);
    for index in table["GlobalSecondaryIndexes"].as_array_mut().into_iter().flatten() {
        convert_throughput(index, is_on_demand);
    }
}

fn convert_throughput(table_or_index: &mut Value, is_on_demand: bool) {
    let Some(members) = table_or_index.as_object_mut() else { return };
    members.remove(if is_on_demand { "ProvisionedThroughput" } else { "OnDemandThroughput" });
    // It shows the traffic that the table has seen, for which a new one would get as many partitions.
    members.remove("WarmThroughput");
    if let Some(Value::Object(limits)) = members.get_mut("OnDemandThroughput") {
        // -1 stands for no limit.
        limits.retain(|_, units| *units != -1);
    }
}

fn planned_row(request: CreateTable) -> TableRow {
    let mut features = request.features;
    features.global.iter_mut().for_each(|index| index.status = IndexStatus::Active);
    TableRow {
        id: TableId(0),
        name: request.table.to_string(),
        schema: request.schema,
        status: TableStatus::Active,
        version: 0,
        created_ms: 0,
        throughput: request.throughput,
        on_demand_since_ms: None,
        deletion_protection: request.deletion_protection,
        tags: BTreeMap::new(),
        regions: Default::default(),
        settings: Default::default(),
        is_split: false,
        features,
        unknown: Default::default(),
    }
}
