//! Rewrites a template's properties as the members of a CreateTable request.

use super::{SIMPLE_TABLE, global_indexes, take};
use serde_json::{Map, Value, json};

/// Gives scalars the types that the API expects for the `member`.
pub fn convert_scalars(value: &mut Value, member: &str) {
    match value {
        Value::Null => {}
        // IAM has its own notation.
        _ if member == "PolicyDocument" => {}
        Value::Array(list) => list.iter_mut().for_each(|element| convert_scalars(element, member)),
        // The names in a map of tags say nothing about types.
        Value::Object(members) => members
            .iter_mut()
            .for_each(|(name, value)| convert_scalars(value, if member == "Tags" { "" } else { name })),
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

/// Rewrites the properties that a request has in another form.
pub fn convert(table: &mut Value, kind: &str) -> Result<(), String> {
    if kind == SIMPLE_TABLE {
        let key = take(table, "PrimaryKey");
        let attribute_type = match key["Type"].as_str().unwrap_or("String") {
            known @ ("String" | "Number" | "Binary") => &known[..1],
            other => return Err(format!("PrimaryKey.Type is {other}; write String, Number or Binary")),
        };
        let name = key["Name"].as_str().unwrap_or("id");
        table["KeySchema"] = json!([{ "AttributeName": name, "KeyType": "HASH" }]);
        table["AttributeDefinitions"] = json!([{ "AttributeName": name, "AttributeType": attribute_type }]);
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
    Ok(())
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
