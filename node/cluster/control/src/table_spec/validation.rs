//! Validates requested table settings.

pub(crate) mod features;

use crate::error::ControlError;
use evenkeel_model::catalogue::Throughput;
use evenkeel_model::catalogue::stretched::{REGION_COUNT, is_internal_tag};
use evenkeel_model::limits::{
    KEY_ATTRIBUTE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN, TAG_KEY_CHARACTERS_MAX,
    TAG_VALUE_CHARACTERS_MAX, TAGS_MAX,
};
use evenkeel_model::{KeyAttribute, KeySchema, KeyType, key};
use evenkeel_wire::message::{ArchivedBilling, ArchivedCreateTable};
use std::collections::BTreeMap;

pub(crate) fn throughput(billing: &ArchivedBilling) -> Option<Throughput> {
    match billing {
        ArchivedBilling::OnDemand => None,
        ArchivedBilling::Provisioned(read_units, write_units) => {
            Some(Throughput { read_units: (*read_units).into(), write_units: (*write_units).into() })
        }
    }
}

pub(crate) fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), ControlError> {
    // A region has at most two internal tags.
    let internal_count = tags.keys().filter(|key| is_internal_tag(key)).take(2 * REGION_COUNT).count();
    if tags.len() - internal_count > TAGS_MAX {
        return Err(ControlError::Invalid(format!("a table can have at most {TAGS_MAX} tags")));
    }
    let allowed = |(key, value): (&String, &String)| {
        (1..=TAG_KEY_CHARACTERS_MAX).contains(&key.chars().count())
            && value.chars().count() <= TAG_VALUE_CHARACTERS_MAX
    };
    if tags.iter().all(allowed) {
        return Ok(());
    }
    Err(ControlError::Invalid(format!(
        "a tag key must have 1 to {TAG_KEY_CHARACTERS_MAX} characters, and a tag value at most \
         {TAG_VALUE_CHARACTERS_MAX}"
    )))
}

pub(crate) fn table_name(name: &str) -> Result<String, ControlError> {
    if is_name(name) {
        return Ok(name.to_owned());
    }
    Err(ControlError::Invalid(format!(
        "a table name must have {TABLE_NAME_BYTES_MIN} to {TABLE_NAME_BYTES_MAX} characters from a-z, A-Z, \
         0-9, _, . and -"
    )))
}

/// Whether a table or an index may have this name.
fn is_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    (TABLE_NAME_BYTES_MIN..=TABLE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed)
}

pub(crate) fn read_schema(request: &ArchivedCreateTable) -> Result<KeySchema, ControlError> {
    let attribute = |archived: &key::ArchivedKeyAttribute| {
        let name = archived.name.to_string();
        if name.is_empty() || name.len() > KEY_ATTRIBUTE_NAME_BYTES_MAX {
            let text = format!("a key attribute name must have 1 to {KEY_ATTRIBUTE_NAME_BYTES_MAX} bytes");
            return Err(ControlError::Invalid(text));
        }
        Ok(KeyAttribute { name, key_type: KeyType::from(&archived.key_type) })
    };
    let partition = attribute(&request.schema.partition)?;
    let sort = request.schema.sort.as_ref().map(attribute).transpose()?;
    if sort.as_ref().is_some_and(|sort| sort.name == partition.name) {
        return Err(ControlError::Invalid("partition key and sort key have the same name".to_owned()));
    }
    Ok(KeySchema { partition, sort })
}
