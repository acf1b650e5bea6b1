//! Checks table definitions: CreateTable requests with later settings, and descriptions such as DescribeTable's output.
//! The other formats are converted to those.
//!
//! The API ignores unknown members. In a file, such a member is a mistake that would silently lose an index or a stream,
//! so it is an error in a request. In a description or a template it gets a warning, because AWS keeps adding members.

use crate::error::{CommandError, failure};
use evenkeel_dynamodb::Operation;
use evenkeel_dynamodb::request::{CreateTable, UpdateContinuousBackups};
use evenkeel_json::Raw;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::{Expiry, IndexStatus};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_model::cold::SortedMap;
use evenkeel_transfer::input::Source;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Every definition has both. One is enough to recognize a definition that lacks the other.
pub const REQUIRED: [&str; 2] = ["KeySchema", "AttributeDefinitions"];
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
    /// The body of UpdateContinuousBackups, if it enables point-in-time recovery.
    pub recovery: Option<Vec<u8>>,
    /// The lists of items in the definition's own file.
    pub items: Vec<Source>,
    /// The requests that give its stream tags and a policy, without the stream's ARN.
    pub stream_requests: Vec<(Operation, Value)>,
    pub template: Option<TemplateOrigin>,
}

/// The resource of a template that a definition comes from.
pub struct TemplateOrigin {
    pub logical_id: String,
    /// Says which name its table has got.
    pub note: String,
}

/// What becomes of a member that CreateTable does not have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UnknownMembers {
    Reject,
    /// Only where it would change which keys or attributes the table has. Elsewhere it gets a warning.
    RejectInSchema,
    Warn,
}

impl Definition {
    /// All that decides which table it creates.
    pub fn settings(&self) -> Vec<u8> {
        let expiry = self.row.features.expiry.as_ref().map_or("", |expiry| &expiry.attribute);
        let of_stream: String = self.stream_requests.iter().map(|(_, request)| request.to_string()).collect();
        let recovery = self.recovery.as_deref().unwrap_or_default();
        [&self.request[..], recovery, expiry.as_bytes(), of_stream.as_bytes()].concat()
    }
}

/// CreateTable cannot enable TTL, so a definition may have this member of UpdateTimeToLive, as in CloudFormation.
const TTL_MEMBER: &str = "TimeToLiveSpecification";
/// The same for UpdateContinuousBackups.
const RECOVERY_MEMBER: &str = "PointInTimeRecoverySpecification";
/// The items of a table in jest-dynalite's configuration.
const ITEMS_MEMBER: &str = "data";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct TtlSpecification {
    attribute_name: Option<String>,
    enabled: bool,
}

/// A file's name and content.
pub struct File<'a> {
    pub name: String,
    pub text: &'a str,
}

/// The texts of a member's elements in a JSON object; none if it is no list.
pub fn list_in<'a>(object: &'a str, member: &str) -> Vec<&'a str> {
    let list = members(object).get(member).and_then(|list| list.elements().ok());
    list.into_iter().flatten().map(Raw::get).collect()
}

/// A list's elements, or a single value that stands for a list.
pub fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(list) => list,
        single => std::slice::from_ref(single),
    }
}

/// JSON or YAML from the first key of this name on, or all of it. This only serves the line numbers of messages.
pub fn from_key<'a>(text: &'a str, key: &str) -> &'a str {
    let is_key = |at: &usize| {
        !text[..*at].ends_with(|before: char| before.is_alphanumeric() || before == ':')
            && text[at + key.len()..].trim_start_matches(['"', '\'', ' ']).starts_with(':')
    };
    &text[text.match_indices(key).map(|(at, _)| at).find(is_key).unwrap_or(0)..]
}

fn members(text: &str) -> SortedMap<String, Raw<'_>> {
    Raw::new(text).and_then(Raw::members).into_iter().flatten().collect()
}

impl File<'_> {
    /// The line on which `part` begins, which is a slice of the text.
    fn line(&self, part: &str) -> usize {
        1 + self.text[..part.as_ptr().addr() - self.text.as_ptr().addr()].matches('\n').count()
    }

    /// `FILE:LINE` for a line of `part`.
    pub fn place(&self, part: &str, line: usize) -> String {
        format!("{}:{}", self.name, self.line(part) - 1 + line)
    }

    /// The items that a member of a JSON object lists, if any.
    pub fn items_in(&self, object: &str, member: &str) -> Result<Option<Source>, CommandError> {
        let Some(raw) = members(object).remove(member).filter(|raw| raw.get() != "null") else {
            return Ok(None);
        };
        let list = raw.get();
        let items = raw
            .elements()
            .map_err(|_| failure!("{}: {member} must be a list of items", self.place(list, 1)))?;
        let source = || Source::Embedded {
            path: self.name.clone().into(),
            line: self.line(list) as u64,
            list: list.as_bytes().into(),
        };
        Ok((!items.is_empty()).then(source))
    }

    /// Fails if a table of a JSON template shares its logical id. Parsing keeps only the last resource of each.
    pub fn check_logical_ids(&self, template: &str) -> Result<(), CommandError> {
        let resources = members(template).get("Resources").and_then(|resources| resources.members().ok());
        let mut is_table_by_id = SortedMap::new();
        let repeated = resources.into_iter().flatten().find(|(id, resource)| {
            let parsed = evenkeel_json::with_items::<Value>(resource.get().as_bytes());
            let is_table = parsed.is_ok_and(|resource| super::template::table_type(&resource).is_some());
            is_table_by_id.insert(id.clone(), is_table).is_some_and(|was_table| was_table || is_table)
        });
        let Some((id, resource)) = repeated else { return Ok(()) };
        Err(failure!(
            "{}: another resource has the logical id {id}; rename one of them",
            self.place(resource.get(), 1)
        ))
    }

    pub fn json_error(&self, part: &str, error: &serde_json::Error) -> CommandError {
        let text = error.to_string();
        let reason = text.rsplit_once(" at line ").map_or(text.as_str(), |(reason, _)| reason);
        failure!("{}: malformed table definition: {reason}", self.place(part, error.line()))
    }

    /// The place of a member's first mention in `part`.
    fn place_of(&self, part: &str, member: &str) -> String {
        self.place(from_key(part, member), 1)
    }

    /// Reads one JSON value of the file; `None` if it is no definition.
    pub fn definition(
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
        let mut table: Value =
            evenkeel_json::with_items(text.as_bytes()).map_err(|error| self.json_error(text, &error))?;
        table[ITEMS_MEMBER] = Value::Null;
        let definition = self.define_described(outer, table, wrapper.is_some(), warnings)?;
        Ok(Some(Definition { items: self.items_in(text, ITEMS_MEMBER)?.into_iter().collect(), ..definition }))
    }

    /// Like [`File::define`], for what is known to be a description, or has the state of one.
    pub fn define_described(
        &self,
        part: &str,
        mut table: Value,
        is_description: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Definition, CommandError> {
        let is_description = is_description || STATE.split(' ').any(|member| table.get(member).is_some());
        if is_description {
            convert_description(&mut table);
        }
        let unknown_members = if is_description { UnknownMembers::Warn } else { UnknownMembers::Reject };
        self.define(part, table, unknown_members, warnings)
    }

    /// Checks an object with the members of a request, which the file has at the beginning of `part`.
    pub fn define(
        &self,
        part: &str,
        mut table: Value,
        unknown_members: UnknownMembers,
        warnings: &mut Vec<String>,
    ) -> Result<Definition, CommandError> {
        let invalid =
            |member: &str, reason: &str| failure!("{}: {member}: {reason}", self.place_of(part, member));
        let expiry = match serde_json::from_value(table[TTL_MEMBER].take()) {
            Ok(Some(TtlSpecification { enabled: true, attribute_name })) => {
                let attribute = attribute_name.filter(|name| !name.is_empty());
                Some(Expiry {
                    attribute: attribute.ok_or_else(|| invalid(TTL_MEMBER, "AttributeName is missing"))?,
                })
            }
            Ok(_) => None,
            Err(error) => return Err(invalid(TTL_MEMBER, &error.to_string())),
        };
        let mut unknown = Vec::new();
        remove_unknown(&mut table, "", &mut unknown);
        for (parent, member) in unknown {
            let place = self.place_of(part, &member);
            let is_rejected = match unknown_members {
                UnknownMembers::Reject => true,
                UnknownMembers::RejectInSchema => ["KeySchema", "Projection"].contains(&parent.as_str()),
                UnknownMembers::Warn => false,
            };
            if is_rejected {
                return Err(failure!("{place}: {member} is not a supported member of CreateTable here"));
            }
            warnings.push(format!("{place}: {member} is not applied, because it is unknown or unsupported"));
        }
        let recovery = table.as_object_mut().and_then(|members| members.remove(RECOVERY_MEMBER));
        let place = self.place(part, 1);
        let request = table.to_string().into_bytes();
        let parsed = CreateTable::parse(&request).map_err(|error| failure!("{place}: {}", error.message))?;
        let mut row = planned_row(parsed);
        row.features.expiry = expiry;
        let recovery =
            recovery.filter(|settings| settings["PointInTimeRecoveryEnabled"] != false).map(|settings| {
                json!({ "TableName": row.name, RECOVERY_MEMBER: settings }).to_string().into_bytes()
            });
        if let Some(request) = &recovery {
            UpdateContinuousBackups::parse(request)
                .map_err(|error| invalid(RECOVERY_MEMBER, &error.message))?;
        }
        Ok(Definition {
            place,
            request,
            row,
            recovery,
            items: Vec::new(),
            stream_requests: Vec::new(),
            template: None,
        })
    }
}

fn is_state(member: &str) -> bool {
    STATE.split(' ').any(|name| name == member)
}

/// Whether a definition may have this member.
pub fn is_setting(member: &str) -> bool {
    member == TTL_MEMBER || members_of("").split_whitespace().any(|known| known == member)
}

/// The members that CreateTable has within this one.
fn members_of(parent: &str) -> &'static str {
    match parent {
        "" => {
            "TableName AttributeDefinitions KeySchema BillingMode ProvisionedThroughput OnDemandThroughput \
             WarmThroughput LocalSecondaryIndexes GlobalSecondaryIndexes VectorIndexes StreamSpecification \
             SSESpecification TableClass Tags ResourcePolicy DeletionProtectionEnabled \
             PointInTimeRecoverySpecification"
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
        RECOVERY_MEMBER => "PointInTimeRecoveryEnabled RecoveryPeriodInDays",
        _ => "",
    }
}

/// Removes what CreateTable does not take, and lists those members that may be settings, each after its parent.
fn remove_unknown(value: &mut Value, parent: &str, unknown: &mut Vec<(String, String)>) {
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
                unknown.push((parent.to_owned(), name.clone()));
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
