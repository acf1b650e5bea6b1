//! Reads the tables of CloudFormation, SAM and Serverless Framework templates.

mod conversion;

pub use conversion::convert_scalars;

use super::definitions::{Definition, File, TemplateOrigin, UnknownMembers, elements, from_key, is_setting};
use super::evaluate::{BUDGET_BYTES, Evaluator, is_function, is_serverless, sections};
use super::formats::Options;
use super::{SeedOptions, policies};
use crate::error::{CommandError, Context, failure};
use conversion::convert;
use evenkeel_dynamodb::Operation;
use evenkeel_policy::Holder;
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::ffi::OsStr;
use std::path::Path;

const TABLE: &str = "AWS::DynamoDB::Table";
const GLOBAL_TABLE: &str = "AWS::DynamoDB::GlobalTable";
const SIMPLE_TABLE: &str = "AWS::Serverless::SimpleTable";
const NESTED: &str = "AWS::CloudFormation::Stack AWS::Serverless::Application";
/// Properties without a counterpart here.
const UNSUPPORTED: &str = "ContributorInsightsSpecification GlobalTableWitnesses ImportSourceSpecification \
    KinesisStreamSpecification MultiRegionConsistency";
/// Properties that mean nothing for a table in a single cluster.
const IGNORED: [&str; 2] = ["GlobalTableSettingsReplicationMode", "TableType"];
/// Properties that a request has in another form.
const CONVERTED: &str = "PrimaryKey ReadOnDemandThroughputSettings ReadProvisionedThroughputSettings \
    WriteOnDemandThroughputSettings WriteProvisionedThroughputSettings";
/// Properties that reads and writes do not depend on. They are left out if they are computed.
const OPTIONAL: &str = "DeletionProtectionEnabled PointInTimeRecoverySpecification SSESpecification TableClass Tags \
    WarmThroughput";

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

/// The tables of a template; `None` if `root` is none.
pub fn read(
    file: &File<'_>,
    root: &Value,
    options: Options<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<Definition>>, CommandError> {
    let own_name = Path::new(&file.name).file_stem().and_then(OsStr::to_str).unwrap_or_default();
    // `serverless.yml` may include a file that is one resource.
    let is_resource = root.get("Type").is_some() && root.get("Properties").is_some();
    let resources = if is_resource { vec![(own_name, root)] } else { resources(root) };
    let has_aws_type = |(_, resource): &(&str, &Value)| {
        resource["Type"].as_str().is_some_and(|name| name.starts_with("AWS::"))
    };
    if !is_serverless(root)
        && root.get("AWSTemplateFormatVersion").is_none()
        && !resources.iter().any(has_aws_type)
    {
        return Ok(None);
    }
    let mut evaluator = Evaluator::new(root, options.seed);
    evaluator.check_parameters().context(&file.name)?;
    let mut tables = Vec::new();
    for (id, resource) in resources {
        let part = from_key(from_key(file.text, "Resources"), id);
        let resource = if resource.is_string() {
            Cow::Owned(evaluator.evaluate(resource))
        } else {
            Cow::Borrowed(resource)
        };
        if let Some(reason) = why_unread(id, &resource) {
            let warning = format!("{}: {id} {reason}", file.place(part, 1));
            // All includes in the list of `serverless.yml` have the same id.
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        } else if let Some(kind) = table_type(&resource) {
            let mut members = resource.as_object().into_iter().flat_map(Map::keys);
            if let Some(member) = members.find(|name| is_setting(name)) {
                return Err(failure!(
                    "{}: {id}: {member} belongs in Properties",
                    file.place(from_key(part, member), 1)
                ));
            }
            let place = format!("{}: {id}", file.place(part, 1));
            if is_created(&resource, &mut evaluator, &place, warnings) {
                let layers = property_layers(root, id, kind, &resource);
                tables.push(Resource::evaluate(id, kind, part, &layers, &mut evaluator).context(&place)?);
            }
        }
    }
    if evaluator.is_exhausted() {
        return Err(failure!("{}: its references expand to more than {} MiB", file.name, BUDGET_BYTES >> 20));
    }
    if tables.is_empty() {
        warnings.push(format!("{}: this template defines no table", file.name));
    }
    if let Some(given) = options.given_table {
        rename(&mut tables, given).context(&file.name)?;
    }
    let regions = [options.seed.region.as_str().into(), evaluator.evaluate(&json!({ "Ref": "AWS::Region" }))];
    options.used_parameters.borrow_mut().extend(evaluator.used_parameters);
    tables.into_iter().map(|table| table.define(file, options.seed, &regions, warnings).map(Some)).collect()
}

/// Says why an entry of the resources is skipped, if it may define tables.
fn why_unread(id: &str, resource: &Value) -> Option<&'static str> {
    // CDK gives a function for the location, and the assembly has the template.
    let is_nested =
        ["TemplateURL", "Location"].iter().any(|member| resource["Properties"][member].is_string())
            && resource["Type"].as_str().is_some_and(|name| is_in(NESTED, name));
    if id.starts_with("Fn::") {
        Some("is not evaluated, so its tables are not created; seed from the processed template")
    } else if is_nested {
        Some("is a nested stack; its tables are created only if its template is a --seed too")
    } else if resource.get("Type").is_none() && computed_part(resource).is_some() {
        Some("is computed; the tables of an included file are created only if that is a --seed too")
    } else {
        None
    }
}

/// Whether a resource's condition holds. One that cannot be decided counts as true.
fn is_created(
    resource: &Value,
    evaluator: &mut Evaluator<'_>,
    place: &str,
    warnings: &mut Vec<String>,
) -> bool {
    let Some(condition) = resource.get("Condition") else { return true };
    evaluator.take_missing();
    let holds = evaluator.condition(condition);
    let consequence = match holds {
        Some(true) => return true,
        Some(false) => {
            "is false, so the table is not created; --parameter NAME=VALUE can change that".to_owned()
        }
        None => format!("{}, so it counts as true", computed_from(&evaluator.take_missing())),
    };
    warnings.push(format!("{place}: its condition {condition} {consequence}"));
    holds.is_none()
}

/// The objects that hold a resource's properties. Later ones override earlier ones.
fn property_layers<'a>(root: &'a Value, id: &str, kind: &str, resource: &'a Value) -> Vec<&'a Value> {
    let globals = Some(&root["Globals"]["SimpleTable"]).filter(|_| kind == SIMPLE_TABLE);
    let extensions = sections(root).iter().map(|section| &section["extensions"][id]["Properties"]);
    globals.into_iter().chain([&resource["Properties"]]).chain(extensions).collect()
}

pub fn table_type(resource: &Value) -> Option<&'static str> {
    let name = resource["Type"].as_str()?;
    [TABLE, GLOBAL_TABLE, SIMPLE_TABLE].into_iter().find(|known| known.eq_ignore_ascii_case(name))
}

/// The resources by logical id. An included file may have them without `Resources` around them.
fn resources(root: &Value) -> Vec<(&str, &Value)> {
    let mut found = Vec::new();
    for section in sections(root) {
        let listed = section.get("Resources").unwrap_or(section);
        if is_function(listed) {
            found.push(("resources", listed));
            continue;
        }
        let bare = section.as_object().into_iter().flatten().filter(|(_, value)| value.get("Type").is_some());
        let members = section["Resources"].as_object().into_iter().flatten().chain(bare);
        found.extend(members.map(|(id, value)| (id.as_str(), value)));
    }
    found
}

/// Applies `--seed NAME=PATH` to the only table, or to the only one whose name the template leaves open.
fn rename(tables: &mut [Resource<'_>], given: &str) -> Result<(), String> {
    if tables.iter().any(|table| table.own_name() == Some(given)) {
        return Ok(());
    }
    let is_only = tables.len() == 1;
    let has_unnamed = tables.iter().any(|table| table.own_name().is_none());
    let is_open = |table: &&mut Resource<'_>| {
        if has_unnamed { table.own_name().is_none() } else { is_only || !table.has_literal_name }
    };
    match &mut Vec::from_iter(tables.iter_mut().filter(is_open))[..] {
        [table] => table.properties["TableName"] = given.into(),
        several if several.iter().any(|table| table.name() == given) => {}
        _ => {
            let ids = Vec::from_iter(tables.iter().map(|table| table.id)).join(", ");
            return Err(format!(
                "it is unclear which of its tables ({ids}) to name {given}; pass the file without {given}="
            ));
        }
    }
    Ok(())
}

/// The path to the first computed part of a value, as in `[0].AttributeName`.
fn computed_part(value: &Value) -> Option<String> {
    match value {
        _ if is_function(value) => Some(String::new()),
        Value::Array(list) => {
            list.iter().enumerate().find_map(|(index, one)| Some(format!("[{index}]{}", computed_part(one)?)))
        }
        Value::Object(members) => {
            members.iter().find_map(|(name, one)| Some(format!(".{name}{}", computed_part(one)?)))
        }
        _ => None,
    }
}

/// Says that something has no value, for lack of these names.
fn computed_from(missing: &[String]) -> String {
    match missing {
        [] => "cannot be computed from the file".to_owned(),
        names => format!("cannot be computed without a value for {}", names.join(" and ")),
    }
}

/// Says how to give it one.
fn remedy(missing: &[String]) -> String {
    let flags = Vec::from_iter(missing.iter().map(|name| format!("--parameter {name}=VALUE")));
    if flags.is_empty() { "write its value instead".to_owned() } else { format!("pass {}", flags.join(" ")) }
}

fn is_computed(path: &str, missing: &[String]) -> String {
    format!("{path} {}; {}", computed_from(missing), remedy(missing))
}

/// Rewrites a map of tags as a list, and removes those that are computed.
fn clean_tags(tags: &mut Value, left_out: &mut Vec<String>) {
    if let Some(map) = tags.as_object().filter(|_| !is_function(tags)) {
        *tags = map.iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect();
    }
    if let Some(list) = tags.as_array_mut() {
        let computed = list.extract_if(.., |tag| computed_part(tag).is_some());
        left_out
            .extend(computed.map(|tag| format!("the tag {} is computed, so it is not applied", tag["Key"])));
    }
}

/// Removes a member, if there is one.
fn take(object: &mut Value, member: &str) -> Value {
    object.as_object_mut().and_then(|members| members.remove(member)).unwrap_or_default()
}

fn global_indexes(table: &mut Value) -> impl Iterator<Item = &mut Value> {
    let list = table.get_mut("GlobalSecondaryIndexes").and_then(Value::as_array_mut);
    list.into_iter().flatten().filter(|index| index.is_object())
}

struct Resource<'a> {
    id: &'a str,
    kind: &'a str,
    /// The file's text from the logical id on.
    part: &'a str,
    /// An object.
    properties: Value,
    has_literal_name: bool,
    /// The names that its properties need, and that have no value.
    missing: Vec<String>,
    /// Those that its table's name needs.
    missing_in_name: Vec<String>,
    /// What is not applied, and why.
    left_out: Vec<String>,
}

impl<'a> Resource<'a> {
    fn evaluate(
        id: &'a str,
        kind: &'a str,
        part: &'a str,
        layers: &[&Value],
        evaluator: &mut Evaluator<'_>,
    ) -> Result<Resource<'a>, String> {
        let written_name = layers.iter().rev().find_map(|layer| layer.get("TableName")).unwrap_or_default();
        evaluator.take_missing();
        evaluator.evaluate(written_name);
        let missing_in_name = evaluator.take_missing();
        let mut members = Map::new();
        for layer in layers {
            match evaluator.evaluate(layer) {
                Value::Null => {}
                computed if is_function(&computed) => {
                    return Err(is_computed("Properties", &evaluator.take_missing()));
                }
                Value::Object(own) => members.extend(own),
                _ => return Err("Properties must be an object".to_owned()),
            }
        }
        let mut properties = Value::Object(members);
        convert_scalars(&mut properties, "");
        let has_literal_name = written_name.is_string() && !is_function(written_name);
        let missing = evaluator.take_missing();
        Ok(Resource {
            id,
            kind,
            part,
            properties,
            has_literal_name,
            missing,
            missing_in_name,
            left_out: Vec::new(),
        })
    }

    /// The name that the template gives the table, if it has one that can be computed.
    fn own_name(&self) -> Option<&str> {
        let name = &self.properties["TableName"];
        name.as_str().filter(|text| !text.is_empty() && !is_function(name))
    }

    fn name(&self) -> &str {
        self.own_name().unwrap_or(self.id)
    }

    fn define(
        mut self,
        file: &File<'_>,
        options: &SeedOptions,
        regions: &[Value],
        warnings: &mut Vec<String>,
    ) -> Result<Definition, CommandError> {
        let place = format!("{}: {}", file.place(self.part, 1), self.id);
        let name = self.name().to_owned();
        if is_function(&self.properties["TableName"]) {
            self.left_out.push(format!(
                "TableName {}, so the table is called {name}; {}",
                computed_from(&self.missing_in_name),
                remedy(&self.missing_in_name)
            ));
        }
        self.properties["TableName"] = name.as_str().into();
        if self.kind == GLOBAL_TABLE {
            self.merge_replica(regions).context(&place)?;
        }
        let property = take(&mut self.properties, "ResourcePolicy");
        let policy = policies::document(
            &property,
            &Holder::Table(name.clone()),
            &options.policies,
            &is_computed("it", &self.missing),
            &mut self.left_out,
        )
        .context(&place)?;
        let stream_requests = self.take_stream_requests(options).context(&place)?;
        self.remove_inapplicable(options).context(&place)?;
        convert(&mut self.properties, self.kind).context(&place)?;
        self.properties["ResourcePolicy"] = policy.into();
        warnings.extend(self.left_out.iter().map(|text| format!("{place}: {text}")));
        let definition = file.define(self.part, self.properties, UnknownMembers::RejectInSchema, warnings)?;
        let origin =
            TemplateOrigin { logical_id: self.id.to_owned(), note: format!("{place} is table {name}") };
        Ok(Definition { stream_requests, template: Some(origin), ..definition })
    }

    /// Removes the stream's tags and policy, which CreateTable does not take, and returns the requests that apply them.
    fn take_stream_requests(&mut self, options: &SeedOptions) -> Result<Vec<(Operation, Value)>, String> {
        let mut of_replica = take(&mut self.properties, "ReplicaStreamSpecification");
        let holder = Holder::Stream(self.name().to_owned(), 0);
        let stream = &mut self.properties["StreamSpecification"];
        if is_function(&of_replica) {
            return Err(is_computed("ReplicaStreamSpecification", &self.missing));
        }
        let [mut tags, policy] = ["Tags", "ResourcePolicy"].map(|member| {
            let own = take(stream, member);
            if own.is_null() { take(&mut of_replica, member) } else { own }
        });
        if stream.is_null() {
            return Ok(Vec::new());
        }
        let mut requests = Vec::new();
        clean_tags(&mut tags, &mut self.left_out);
        if is_function(&tags) {
            self.left_out.push("the stream's Tags are computed, so they are not applied".to_owned());
        } else if !elements(&tags).is_empty() {
            requests.push((Operation::TagResource, json!({ "Tags": tags })));
        }
        let computed = is_computed("it", &self.missing);
        if let Some(document) =
            policies::document(&policy, &holder, &options.policies, &computed, &mut self.left_out)?
        {
            let request = json!({ "Policy": document, "ConfirmRemoveSelfResourceAccess": true });
            requests.push((Operation::PutResourcePolicy, request));
        }
        Ok(requests)
    }

    /// Moves the settings of one replica to the table and its indexes: that of the first of these regions that has one, or
    /// else the last, which is where CDK lists the stack's own.
    fn merge_replica(&mut self, regions: &[Value]) -> Result<(), String> {
        let replicas = take(&mut self.properties, "Replicas");
        let mut known = elements(&replicas).iter().filter(|replica| !is_function(replica));
        let local =
            regions.iter().find_map(|region| known.clone().rfind(|replica| replica["Region"] == *region));
        let Some(chosen) = local.or(known.next_back()) else {
            return if replicas.is_null() { Ok(()) } else { Err(is_computed("Replicas", &self.missing)) };
        };
        if elements(&replicas).len() > 1 {
            self.left_out.push(format!(
                "only one of its Replicas is created, with the settings for {}",
                chosen["Region"]
            ));
        }
        let merge = |target: &mut Value, source: &Value| {
            let is_merged = |name: &str| !is_in("Region GlobalSecondaryIndexes SSESpecification", name);
            for (name, value) in source.as_object().into_iter().flatten().filter(|(name, _)| is_merged(name))
            {
                target[name] = value.clone();
            }
        };
        merge(&mut self.properties, chosen);
        for index in global_indexes(&mut self.properties) {
            let own = elements(&chosen["GlobalSecondaryIndexes"])
                .iter()
                .find(|own| own["IndexName"] == index["IndexName"]);
            merge(index, own.unwrap_or_default());
        }
        Ok(())
    }

    /// Removes what cannot be applied, or fails if the table depends on it.
    fn remove_inapplicable(&mut self, options: &SeedOptions) -> Result<(), String> {
        let Resource { properties, left_out, missing, .. } = self;
        for name in IGNORED {
            take(properties, name);
        }
        clean_tags(&mut properties["Tags"], left_out);
        // All tables share the cluster's key.
        if is_function(&properties["SSESpecification"]["KMSMasterKeyId"]) {
            take(&mut properties["SSESpecification"], "KMSMasterKeyId");
        }
        if properties["SSESpecification"]["SSEEnabled"] == false {
            properties["SSESpecification"] = Value::Null;
        }
        let insights = Vec::from_iter(
            global_indexes(properties).map(|index| take(index, "ContributorInsightsSpecification")),
        );
        if insights.iter().any(|setting| !setting.is_null()) {
            left_out.push("an index's ContributorInsightsSpecification is not supported".to_owned());
        }
        for (name, value) in
            properties.as_object_mut().into_iter().flatten().filter(|(_, value)| !value.is_null())
        {
            let reason = match computed_part(value) {
                _ if is_in(UNSUPPORTED, name) => "is not supported",
                // Its definition warns of a member that it does not know.
                _ if !is_setting(name) && !is_in(CONVERTED, name) => continue,
                _ if name == "SSESpecification" && !options.accepts_encryption => {
                    "needs --encrypt or --accept-without-effect"
                }
                Some(_) if is_in(OPTIONAL, name) => "is computed",
                Some(path) => return Err(is_computed(&format!("{name}{path}"), missing)),
                None => continue,
            };
            left_out.push(format!("{name} {reason}, so it is not applied"));
            *value = Value::Null;
        }
        Ok(())
    }
}
