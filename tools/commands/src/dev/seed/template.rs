//! Reads the tables of CloudFormation, SAM and Serverless Framework templates.
//!
//! Nothing is evaluated but a reference to a parameter with a default. A guess at any other computed property would give
//! the application another table than the one that it is deployed with.

use super::definitions::{Definition, File, elements, from_key, is_setting};
use super::formats::Options;
use crate::error::{CommandError, Context, failure};
use serde_json::{Map, Value, json};
use std::ffi::OsStr;
use std::path::Path;

const TABLE: &str = "AWS::DynamoDB::Table";
const GLOBAL_TABLE: &str = "AWS::DynamoDB::GlobalTable";
const SIMPLE_TABLE: &str = "AWS::Serverless::SimpleTable";
/// The intrinsic functions, as their short tags are parsed.
const FUNCTIONS: &str = "And Base64 Cidr Condition Equals FindInMap GetAZs GetAtt If ImportValue Join Not Or Ref \
    Select Split Sub Transform";
/// Properties without a counterpart here.
const UNSUPPORTED: &str = "ContributorInsightsSpecification GlobalTableWitnesses ImportSourceSpecification \
    KinesisStreamSpecification MultiRegionConsistency ReplicaStreamSpecification";
/// Properties that a cluster rejects if they would have no effect.
const PROTECTIONS: &str = "ResourcePolicy SSESpecification";
/// Properties that reads and writes do not depend on. They are left out if they are computed.
const OPTIONAL: &str = "DeletionProtectionEnabled PointInTimeRecoverySpecification ResourcePolicy \
    SSESpecification TableClass Tags WarmThroughput";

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
    let is_serverless =
        root.get("service").is_some() && root.get("provider").or(root.get("resources")).is_some();
    if !is_serverless && root.get("AWSTemplateFormatVersion").is_none() && !resources.iter().any(has_aws_type)
    {
        return Ok(None);
    }
    let mut tables = Vec::new();
    for (id, resource) in resources {
        let part = from_key(from_key(file.text, "Resources"), id);
        if id.starts_with("Fn::") || resource.get("Type").is_none() && computed_part(resource).is_some() {
            let warning = format!(
                "{}: {id} is computed, so its tables are not created; pass an included file as a --seed of its own",
                file.place(part, 1)
            );
            // All includes in the list of `serverless.yml` have the same id.
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        } else if let Some(kind) = table_type(resource) {
            if let Some(member) =
                resource.as_object().into_iter().flatten().map(|(name, _)| name).find(|name| is_setting(name))
            {
                return Err(failure!(
                    "{}: {id}: {member} belongs in Properties",
                    file.place(from_key(part, member), 1)
                ));
            }
            let globals = root["Globals"]["SimpleTable"].as_object().filter(|_| kind == SIMPLE_TABLE);
            let own = resource["Properties"].as_object();
            let extended = sections(root)
                .iter()
                .filter_map(|section| section["extensions"][id]["Properties"].as_object());
            let mut properties = Value::from_iter(
                globals
                    .into_iter()
                    .chain(own)
                    .chain(extended)
                    .flatten()
                    .map(|(name, value)| (name, value.clone())),
            );
            if resource["Properties"].is_string() || is_function(&resource["Properties"]) {
                return Err(failure!("{}: {id}: {}", file.place(part, 1), is_computed("Properties")));
            }
            let has_literal_name =
                properties["TableName"].is_string() && !is_function(&properties["TableName"]);
            resolve(&mut properties, "", &root["Parameters"]);
            tables.push(Resource { id, kind, part, properties, has_literal_name, left_out: Vec::new() });
        }
    }
    if tables.is_empty() {
        warnings.push(format!("{}: this template defines no table", file.name));
    }
    if let Some(given) = options.given_table {
        rename(&mut tables, given).context(&file.name)?;
    }
    tables.into_iter().map(|table| table.define(file, options, warnings).map(Some)).collect()
}

fn table_type(resource: &Value) -> Option<&'static str> {
    let name = resource["Type"].as_str()?;
    [TABLE, GLOBAL_TABLE, SIMPLE_TABLE].into_iter().find(|known| known.eq_ignore_ascii_case(name))
}

/// `serverless.yml` may list several sections with resources.
fn sections(root: &Value) -> &[Value] {
    root.get("resources").map_or(std::slice::from_ref(root), elements)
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
    if tables.iter().any(|table| table.has_literal_name && table.name() == given) {
        return Ok(());
    }
    let is_only = tables.len() == 1;
    match &mut Vec::from_iter(tables.iter_mut().filter(|table| is_only || !table.has_literal_name))[..] {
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

/// Substitutes parameters' defaults, and gives scalars the types that the API expects for the `member`.
pub fn resolve(value: &mut Value, member: &str, parameters: &Value) {
    if let Some(name) = value["Ref"].as_str() {
        // Other types of parameters have defaults that must be looked up or split.
        let is_plain = matches!(parameters[name]["Type"].as_str(), Some("String" | "Number"));
        match parameters[name].get("Default") {
            Some(default) if is_plain => *value = default.clone(),
            _ if name == "AWS::NoValue" => *value = Value::Null,
            _ => {}
        }
    }
    match value {
        Value::Null => {}
        // IAM has its own notation.
        _ if member == "PolicyDocument" => {}
        Value::Array(list) => {
            list.iter_mut().for_each(|element| resolve(element, member, parameters));
            list.retain(|element| !element.is_null());
        }
        // The names in a map of tags say nothing about types.
        Value::Object(members) => members
            .iter_mut()
            .for_each(|(name, value)| resolve(value, if member == "Tags" { "" } else { name }, parameters)),
        scalar => {
            let text = scalar.as_str().map_or_else(|| scalar.to_string(), str::to_owned);
            let is_number = ["Units", "Capacity", "PerSecond", "Days", "Dimensions"]
                .iter()
                .any(|end| member.ends_with(end));
            *scalar =
                match (text.strip_suffix(".0").unwrap_or(&text).parse::<i64>(), text.to_lowercase().as_str())
                {
                    (Ok(number), _) if is_number => number.into(),
                    (_, "true" | "yes" | "on") if member.ends_with("Enabled") => true.into(),
                    (_, "false" | "no" | "off") if member.ends_with("Enabled") => false.into(),
                    _ => text.into(),
                };
        }
    }
}

/// Whether this is a call of an intrinsic function, or has a dynamic reference or a variable of the Serverless Framework.
fn is_function(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains("${") || text.contains("{{resolve:"),
        Value::Object(members) => {
            members.len() == 1
                && members.keys().any(|name| name.starts_with("Fn::") || is_in(FUNCTIONS, name))
        }
        _ => false,
    }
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

fn is_computed(path: &str) -> String {
    format!(
        "{path} is computed, and only a Ref to a parameter with a default is evaluated; write its value instead"
    )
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
    /// What is not applied, and why.
    left_out: Vec<String>,
}

impl Resource<'_> {
    fn name(&self) -> &str {
        let name = &self.properties["TableName"];
        name.as_str().filter(|text| !text.is_empty() && !is_function(name)).unwrap_or(self.id)
    }

    fn define(
        mut self,
        file: &File<'_>,
        options: Options<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Definition, CommandError> {
        let (place, name) = (format!("{}: {}", file.place(self.part, 1), self.id), self.name().to_owned());
        self.properties["TableName"] = name.as_str().into();
        if self.kind == GLOBAL_TABLE {
            self.merge_replica().context(&place)?;
        }
        self.remove_inapplicable(options).context(&place)?;
        self.convert().context(&place)?;
        warnings.extend(self.left_out.iter().map(|text| format!("{place}: {text}")));
        let definition = file.define(self.part, self.properties, false, warnings)?;
        Ok(Definition { note: Some(format!("{place} is table {name}")), ..definition })
    }

    /// Moves the settings of a global table's first replica to the table and its indexes.
    fn merge_replica(&mut self) -> Result<(), String> {
        let replicas = take(&mut self.properties, "Replicas");
        let Some(first) = elements(&replicas).iter().find(|replica| !is_function(replica)) else {
            return if is_function(&replicas) { Err(is_computed("Replicas")) } else { Ok(()) };
        };
        if elements(&replicas).len() > 1 {
            self.left_out.push("only the first of its Replicas is created".to_owned());
        }
        let merge = |target: &mut Value, source: &Value| {
            let is_merged = |name: &str| !is_in("Region GlobalSecondaryIndexes SSESpecification", name);
            for (name, value) in source.as_object().into_iter().flatten().filter(|(name, _)| is_merged(name))
            {
                target[name] = value.clone();
            }
        };
        merge(&mut self.properties, first);
        for index in global_indexes(&mut self.properties) {
            let own = elements(&first["GlobalSecondaryIndexes"])
                .iter()
                .find(|own| own["IndexName"] == index["IndexName"]);
            merge(index, own.unwrap_or_default());
        }
        Ok(())
    }

    /// Removes what cannot be applied, or fails if the table depends on it.
    fn remove_inapplicable(&mut self, options: Options<'_>) -> Result<(), String> {
        let Resource { properties, left_out, .. } = self;
        if let Some(tags) = properties["Tags"].as_object().filter(|_| !is_function(&properties["Tags"])) {
            properties["Tags"] =
                tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect();
        }
        if let Some(tags) = properties["Tags"].as_array_mut() {
            let computed = tags.extract_if(.., |tag| computed_part(tag).is_some());
            left_out.extend(
                computed.map(|tag| format!("the tag {} is computed, so it is not applied", tag["Key"])),
            );
        }
        // All tables share the cluster's key.
        if is_function(&properties["SSESpecification"]["KMSMasterKeyId"]) {
            take(&mut properties["SSESpecification"], "KMSMasterKeyId");
        }
        if properties["SSESpecification"]["SSEEnabled"] == false {
            properties["SSESpecification"] = Value::Null;
        }
        let mut unsupported = Vec::from_iter(
            global_indexes(properties).map(|index| take(index, "ContributorInsightsSpecification")),
        );
        unsupported.push(take(&mut properties["StreamSpecification"], "ResourcePolicy"));
        if unsupported.iter().any(|setting| !setting.is_null()) {
            left_out.push(
                "a stream's ResourcePolicy and an index's ContributorInsightsSpecification are not supported"
                    .to_owned(),
            );
        }
        for (name, value) in
            properties.as_object_mut().into_iter().flatten().filter(|(_, value)| !value.is_null())
        {
            let reason = match computed_part(value) {
                _ if is_in(UNSUPPORTED, name) => "is not supported",
                _ if is_in(PROTECTIONS, name) && !options.accepts_protections => {
                    "needs --encrypt or --accept-without-effect"
                }
                Some(_) if is_in(OPTIONAL, name) => "is computed",
                Some(path) => return Err(is_computed(&format!("{name}{path}"))),
                None => continue,
            };
            left_out.push(format!("{name} {reason}, so it is not applied"));
            *value = Value::Null;
        }
        Ok(())
    }

    /// Rewrites the properties that a request has in another form.
    fn convert(&mut self) -> Result<(), String> {
        let table = &mut self.properties;
        if self.kind == SIMPLE_TABLE {
            let key = take(table, "PrimaryKey");
            let attribute_type = match key["Type"].as_str().unwrap_or("String") {
                known @ ("String" | "Number" | "Binary") => &known[..1],
                other => return Err(format!("PrimaryKey.Type is {other}; write String, Number or Binary")),
            };
            let name = key["Name"].as_str().unwrap_or("id");
            table["KeySchema"] = json!([{ "AttributeName": name, "KeyType": "HASH" }]);
            table["AttributeDefinitions"] =
                json!([{ "AttributeName": name, "AttributeType": attribute_type }]);
            if table["ProvisionedThroughput"].is_null() {
                table["BillingMode"] = json!("PAY_PER_REQUEST");
            }
        }
        let is_on_demand = table["BillingMode"] == "PAY_PER_REQUEST";
        convert_capacity(table, is_on_demand);
        global_indexes(table).for_each(|index| convert_capacity(index, is_on_demand));
        if let Some(stream) = table["StreamSpecification"].as_object_mut() {
            stream.entry("StreamEnabled").or_insert(true.into());
        }
        if let Some(encryption) = table["SSESpecification"].as_object_mut()
            && let Some(is_enabled) = encryption.remove("SSEEnabled")
        {
            encryption.insert("Enabled".to_owned(), is_enabled);
        }
        if let Some(document) = table["ResourcePolicy"].get("PolicyDocument") {
            table["ResourcePolicy"] =
                document.as_str().map_or_else(|| document.to_string(), str::to_owned).into();
        }
        Ok(())
    }
}

/// Combines the read and write settings of a global table or its index. Auto scaling stays at its initial capacity.
fn convert_capacity(table_or_index: &mut Value, is_on_demand: bool) {
    let (mut provisioned, mut limits) = (Map::new(), Map::new());
    for access in ["Read", "Write"] {
        let settings = take(table_or_index, &format!("{access}ProvisionedThroughputSettings"));
        let (units, scaling) =
            (format!("{access}CapacityUnits"), &settings[format!("{access}CapacityAutoScalingSettings")]);
        let initial = settings.get(&units).or(scaling.get("SeedCapacity")).or(scaling.get("MinCapacity"));
        provisioned.extend(initial.map(|initial| (units, initial.clone())));
        if let Value::Object(limit) = take(table_or_index, &format!("{access}OnDemandThroughputSettings")) {
            limits.extend(limit);
        }
    }
    for (name, members) in [("ProvisionedThroughput", provisioned), ("OnDemandThroughput", limits)] {
        if !members.is_empty() {
            table_or_index[name] = members.into();
        }
    }
    // CloudFormation takes zeros here for an on-demand table.
    if is_on_demand {
        take(table_or_index, "ProvisionedThroughput");
    }
}
