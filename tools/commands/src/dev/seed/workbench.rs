//! Reads a table of a NoSQL Workbench model, with the sample items of the table and its facets.

use super::definitions::{Definition, File, elements, list_in};
use crate::error::CommandError;
use serde_json::{Value, json};

/// Members that describe items, and members for Workbench's own views.
const NOT_SETTINGS: [&str; 5] =
    ["NonKeyAttributes", "TableFacets", "TableData", "DataAccess", "SampleDataFormats"];

/// Reads an element of `DataModel`.
pub fn read(file: &File<'_>, text: &str, warnings: &mut Vec<String>) -> Result<Definition, CommandError> {
    let mut table = evenkeel_json::with_items(text.as_bytes())
        .map(Value::Object)
        .map_err(|error| file.json_error(text, &error))?;
    let mut attributes = Vec::new();
    convert_keys(&mut table, &mut attributes);
    convert_capacity(&mut table, &Value::Null);
    let throughput = table["ProvisionedThroughput"].clone();
    if table["BillingMode"].is_null() && throughput.is_null() {
        table["BillingMode"] = json!("PAY_PER_REQUEST");
    }
    for list in ["GlobalSecondaryIndexes", "LocalSecondaryIndexes"] {
        for index in table[list].as_array_mut().into_iter().flatten().filter(|index| index.is_object()) {
            convert_keys(index, &mut attributes);
            if list == "GlobalSecondaryIndexes" {
                convert_capacity(index, &throughput);
            }
            // Workbench keeps the list of attributes when the type is changed.
            let projected = index["Projection"]["ProjectionType"].as_str().unwrap_or("ALL");
            if projected != "INCLUDE" {
                index["Projection"] = json!({ "ProjectionType": projected });
            }
        }
    }
    table["AttributeDefinitions"] = attributes.into();
    for member in NOT_SETTINGS {
        table[member] = Value::Null;
    }
    let mut definition = file.define_described(text, table, true, warnings)?;
    for owner in std::iter::once(text).chain(list_in(text, "TableFacets")) {
        definition.items.extend(file.items_in(owner, "TableData")?);
    }
    Ok(definition)
}

/// Replaces `KeyAttributes` with `KeySchema`, and collects the attributes' definitions.
fn convert_keys(table_or_index: &mut Value, attributes: &mut Vec<Value>) {
    let keys = table_or_index["KeyAttributes"].take();
    let mut schema = Vec::new();
    for (member, key_type) in [("PartitionKey", "HASH"), ("SortKey", "RANGE")] {
        for key in elements(&keys[member]) {
            let Some(name) = key["AttributeName"].as_str().filter(|name| !name.is_empty()) else { continue };
            schema.push(json!({ "AttributeName": name, "KeyType": key_type }));
            let attribute = json!({ "AttributeName": name, "AttributeType": key["AttributeType"] });
            if !attributes.contains(&attribute) {
                attributes.push(attribute);
            }
        }
    }
    table_or_index["KeySchema"] = schema.into();
}

/// Takes the throughput out of the capacity settings. An index without any has that of its table.
fn convert_capacity(table_or_index: &mut Value, inherited: &Value) {
    let settings = table_or_index["ProvisionedCapacitySettings"].take();
    if table_or_index["ProvisionedThroughput"].is_null() {
        table_or_index["ProvisionedThroughput"] =
            settings.get("ProvisionedThroughput").unwrap_or(inherited).clone();
    }
    // Workbench may quote numbers.
    super::template::convert_scalars(&mut table_or_index["ProvisionedThroughput"], "");
}
