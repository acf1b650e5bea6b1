//! Key schemas of tables and indexes, and the definitions of their attributes.

use crate::abbreviation;
use crate::constraint::Constraints;
use crate::error::ApiError;
use evenkeel_model::index::IndexKey;
use evenkeel_model::limits::{INDEX_KEY_ATTRIBUTES_MAX, KEY_ATTRIBUTE_NAME_BYTES_MAX};
use evenkeel_model::{KeyAttribute, KeySchema, KeyType};
use serde::Deserialize;
use std::collections::BTreeSet;

/// Elements in the key schema of a table or of a local index, at most.
pub const KEY_ELEMENTS_MAX: usize = 2;
pub const GLOBAL_KEY_ELEMENTS_MAX: usize = 2 * INDEX_KEY_ATTRIBUTES_MAX;

const FIRST_IS_NOT_HASH: &str = "Invalid KeySchema: The first KeySchemaElement is not a HASH key type";
const SECOND_IS_NOT_RANGE: &str = "Invalid KeySchema: The second KeySchemaElement is not a RANGE key type";
const NO_DEFINITION: &str = "Invalid KeySchema: Some index key attribute have no definition";
const SAME_NAME: &str = "Both the Hash Key and the Range Key element in the KeySchema have the same name";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Definition {
    attribute_name: Option<String>,
    attribute_type: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Element {
    attribute_name: Option<String>,
    key_type: Option<String>,
}

impl Definition {
    fn name(&self) -> &str {
        self.attribute_name.as_deref().unwrap_or_default()
    }
}

impl Element {
    pub fn name(&self) -> &str {
        self.attribute_name.as_deref().unwrap_or_default()
    }

    pub fn is_hash(&self) -> bool {
        self.key_type.as_deref() == Some("HASH")
    }
}

pub fn check_definitions(constraints: &mut Constraints, list: &[Definition]) {
    for (index, definition) in list.iter().enumerate() {
        let member = |field: &str| format!("attributeDefinitions.{}.member.{field}", index + 1);
        constraints.required(&member("attributeName"), definition.attribute_name.as_ref());
        let kind = constraints.required(&member("attributeType"), definition.attribute_type.as_deref());
        constraints.one_of(&member("attributeType"), kind, &["B", "N", "S"]);
    }
}

/// Checks that no attribute is defined twice.
///
/// # Errors
/// The first duplicate.
pub fn check_distinct(definitions: &[Definition]) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    match definitions.iter().map(Definition::name).find(|name| !seen.insert(*name)) {
        None => Ok(()),
        Some(name) => Err(ApiError::invalid_values(format_args!(
            "Duplicate AttributeName in AttributeDefinitions: {name}"
        ))),
    }
}

/// Records violations in a key schema and its elements; `path` locates it in the request.
pub fn check_elements(constraints: &mut Constraints, path: &str, most: usize, list: Option<&[Element]>) {
    let Some(list) = constraints.required(path, list) else { return };
    if list.is_empty() {
        constraints.violation("'[]'", path, "Member must have length greater than or equal to 1");
    }
    if list.len() > most {
        let text = |text: &Option<String>| text.as_deref().unwrap_or("null").to_owned();
        let each = |e: &Element| {
            format!(
                "KeySchemaElement(attributeName={}, keyType={})",
                text(&e.attribute_name),
                text(&e.key_type)
            )
        };
        let printed = abbreviation::listed(list.iter().map(each), ", ");
        let limit = format!("Member must have length less than or equal to {most}");
        // DynamoDB does not name the index.
        constraints.violation(format_args!("'[{printed}]'"), "keySchema", &limit);
    }
    for (index, element) in list.iter().enumerate() {
        let member = |field: &str| format!("{path}.{}.member.{field}", index + 1);
        let name = constraints.required(&member("attributeName"), element.attribute_name.as_ref());
        if name.is_some_and(|name| name.len() > KEY_ATTRIBUTE_NAME_BYTES_MAX) {
            let text =
                format!("Member must have length less than or equal to {KEY_ATTRIBUTE_NAME_BYTES_MAX}");
            constraints.violation("'...'", &member("attributeName"), &text);
        }
        let kind = constraints.required(&member("keyType"), element.key_type.as_deref());
        constraints.one_of(&member("keyType"), kind, &["HASH", "RANGE"]);
    }
}

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    abbreviation::listed(names, ", ")
}

/// An attribute with its type, if it is defined.
pub fn typed(name: &str, definitions: &[Definition]) -> Option<KeyAttribute> {
    let found = definitions.iter().find(|definition| definition.name() == name)?;
    let key_type = KeyType::from_name(found.attribute_type.as_deref()?)?;
    Some(KeyAttribute { name: name.to_owned(), key_type })
}

/// The attributes of a key schema with their types.
fn defined(elements: &[Element], definitions: &[Definition]) -> Result<Vec<KeyAttribute>, ApiError> {
    let found = elements.iter().map(|element| typed(element.name(), definitions)).collect::<Option<Vec<_>>>();
    found.ok_or_else(|| if definitions.len() < elements.len() {
        ApiError::validation(NO_DEFINITION)
    } else {
        ApiError::invalid_values(format_args!(
            "Some index key attributes are not defined in AttributeDefinitions. Keys: [{}], AttributeDefinitions: [{}]",
            listed(elements.iter().map(Element::name)),
            listed(definitions.iter().map(Definition::name))
        ))
    })
}

/// The key of a table.
///
/// # Errors
/// DynamoDB's messages for an invalid key schema.
pub fn table_key(elements: &[Element], definitions: &[Definition]) -> Result<KeySchema, ApiError> {
    if !elements[0].is_hash() {
        return Err(ApiError::validation(FIRST_IS_NOT_HASH));
    }
    if elements.get(1).is_some_and(Element::is_hash) {
        return Err(ApiError::validation(SECOND_IS_NOT_RANGE));
    }
    if definitions.len() < elements.len() {
        return Err(ApiError::validation(NO_DEFINITION));
    }
    let undefined = |error| check_distinct(definitions).err().unwrap_or(error);
    let mut attributes = defined(elements, definitions).map_err(undefined)?.into_iter();
    if elements.get(1).is_some_and(|sort| sort.name() == elements[0].name()) {
        return Err(ApiError::validation(SAME_NAME));
    }
    check_distinct(definitions)?;
    let partition = attributes.next().expect("one for each element");
    Ok(KeySchema { partition, sort: attributes.next() })
}

/// The sort key of a local index; its partition key must be that of the table.
///
/// # Errors
/// DynamoDB's messages for an invalid key schema.
pub fn local_key(
    index: &str,
    elements: &[Element],
    definitions: &[Definition],
    table: &KeySchema,
) -> Result<KeyAttribute, ApiError> {
    let attributes = defined(elements, definitions)?;
    if attributes.get(1).is_some_and(|sort| sort.name == attributes[0].name) {
        return Err(ApiError::validation(SAME_NAME));
    }
    if !elements[0].is_hash() {
        return Err(ApiError::validation(FIRST_IS_NOT_HASH));
    }
    if elements.get(1).is_some_and(Element::is_hash) {
        return Err(ApiError::validation(SECOND_IS_NOT_RANGE));
    }
    let mut attributes = attributes.into_iter();
    match (attributes.next(), attributes.next()) {
        (Some(hash), _) if hash.name != table.partition.name => Err(ApiError::invalid_values(format_args!(
            "Index KeySchema does not have the same leading hash key as table KeySchema for index: {index}. index hash key: {}, table hash key: {}",
            hash.name, table.partition.name
        ))),
        (_, Some(sort)) => Ok(sort),
        (_, None) => Err(ApiError::invalid_values(format_args!(
            "Index KeySchema does not have a range key for index: {index}"
        ))),
    }
}

/// The key of a global index.
///
/// # Errors
/// DynamoDB's messages for an invalid key schema.
pub fn global_key(elements: &[Element], definitions: &[Definition]) -> Result<IndexKey, ApiError> {
    if !elements[0].is_hash() {
        return Err(ApiError::validation(FIRST_IS_NOT_HASH));
    }
    let count = elements.iter().take_while(|element| element.is_hash()).count();
    let (hash, range) = elements.split_at(count);
    if range.iter().any(Element::is_hash) {
        return Err(ApiError::invalid_values(
            "All HASH key attributes must precede RANGE key attributes in the KeySchema",
        ));
    }
    for (part, kind) in [(hash, "HASH"), (range, "RANGE")] {
        if part.len() > INDEX_KEY_ATTRIBUTES_MAX {
            return Err(ApiError::invalid_values(format_args!(
                "The KeySchema exceeds the maximum allowed number of {kind} key attributes"
            )));
        }
    }
    let is_double = |at: usize| elements[..at].iter().any(|before| before.name() == elements[at].name());
    if (1..elements.len()).any(is_double) {
        return Err(ApiError::validation(match (hash, range) {
            ([_], [_]) => SAME_NAME,
            _ => "The KeySchema contains multiple key attributes with the same name",
        }));
    }
    let mut partition = defined(elements, definitions)?;
    let sort = partition.split_off(count);
    Ok(IndexKey { partition, sort })
}

/// Checks that every defined attribute is used in a key; `keys` includes those of indexes.
///
/// # Errors
/// DynamoDB's messages, which differ for tables without indexes.
pub fn check_used<'a>(
    definitions: &[Definition],
    keys: impl Iterator<Item = &'a str>,
    has_indexes: bool,
) -> Result<(), ApiError> {
    let mut used: Vec<&str> = Vec::new();
    for key in keys {
        if !used.contains(&key) {
            used.push(key);
        }
    }
    if definitions.len() == used.len() {
        return Ok(());
    }
    Err(if has_indexes {
        ApiError::invalid_values(format_args!(
            "Some AttributeDefinitions are not used. AttributeDefinitions: [{}], keys used: [{}]",
            listed(definitions.iter().map(Definition::name)),
            used.join(", ")
        ))
    } else {
        ApiError::invalid_values(
            "Number of attributes in KeySchema does not exactly match number of attributes defined in AttributeDefinitions",
        )
    })
}
