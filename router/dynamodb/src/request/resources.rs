//! Requests about a table as a resource: its tags, its time to live and its backups.

use crate::constraint::Constraints;
use crate::decode::decode;
use crate::error::ApiError;
use crate::table_name::{TableName, table_or_stream};
use evenkeel_model::limits::{TAG_KEY_CHARACTERS_MAX, TAG_VALUE_CHARACTERS_MAX, TAGS_MAX};
use serde::Deserialize;
use std::collections::HashSet;

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TagJson {
    key: Option<String>,
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ResourceJson {
    resource_arn: Option<String>,
    tags: Option<Vec<TagJson>>,
    tag_keys: Option<Vec<String>>,
    next_token: Option<String>,
}

/// Checks tags, in order, and turns them into pairs of key and value.
pub(super) fn tags(list: &[TagJson]) -> Result<Vec<(String, String)>, ApiError> {
    let mut tags = Vec::with_capacity(list.len());
    for TagJson { key, value } in list {
        let shown = |text: &Option<String>| text.clone().unwrap_or_else(|| "null".to_owned());
        let fits = |text: &&String, most: usize| {
            text.encode_utf16().count() <= most && text.chars().all(is_tag_character)
        };
        let Some(key) = key.as_ref().filter(|key| !key.is_empty() && fits(key, TAG_KEY_CHARACTERS_MAX))
        else {
            return Err(ApiError::validation(format!(
                "The Tag Key provided is invalid, Key: {}",
                shown(key)
            )));
        };
        if key.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case("aws:")) {
            return Err(ApiError::validation(format!("Tag Key cannot be prefixed with aws:, Key: {key}")));
        }
        let Some(value) = value.as_ref().filter(|value| fits(value, TAG_VALUE_CHARACTERS_MAX)) else {
            return Err(ApiError::validation(format!(
                "The Tag Value provided is invalid, Value: {}",
                shown(value)
            )));
        };
        tags.push((key.clone(), value.clone()));
    }
    let mut keys = HashSet::new();
    if let Some((key, _)) = tags.iter().find(|(key, _)| !keys.insert(key)) {
        let text = format!("Duplicate Tag Keys provided as input: Duplicate Tag Key found {key}");
        return Err(ApiError::validation(text));
    }
    if tags.len() > TAGS_MAX {
        return Err(too_many_tags());
    }
    Ok(tags)
}

/// Unicode letters, digits and spaces, and a few symbols.
fn is_tag_character(character: char) -> bool {
    let is_blank = character.is_whitespace() && !character.is_control();
    character.is_alphanumeric() || is_blank || "+-=._:/@".contains(character)
}

pub fn too_many_tags() -> ApiError {
    ApiError::validation("Number of Tags exceed the current limit for the provided ResourceArn")
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TagResource {
    /// The ARN as it was given.
    pub arn: String,
    /// For a stream's ARN, the time in its label, in Unix milliseconds.
    pub stream_ms: Option<u64>,
    pub table: String,
    pub tags: Vec<(String, String)>,
}

impl TagResource {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Result<TagResource, ApiError> {
        let json: ResourceJson = decode(body)?;
        let (table, stream_ms) = table_or_stream(json.resource_arn.as_deref())?;
        let list = json.tags.unwrap_or_default();
        if list.is_empty() {
            return Err(ApiError::validation("Atleast one Tag needs to be provided as Input."));
        }
        Ok(TagResource { arn: json.resource_arn.unwrap_or_default(), stream_ms, table, tags: tags(&list)? })
    }
}

/// Removes tags of a table, whatever their keys: a table may have tags from before keys were
/// checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UntagResource {
    /// The ARN as it was given.
    pub arn: String,
    /// For a stream's ARN, the time in its label, in Unix milliseconds.
    pub stream_ms: Option<u64>,
    pub table: String,
    pub keys: Vec<String>,
}

impl UntagResource {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Result<UntagResource, ApiError> {
        let json: ResourceJson = decode(body)?;
        let (table, stream_ms) = table_or_stream(json.resource_arn.as_deref())?;
        let mut keys = json.tag_keys.unwrap_or_default();
        if keys.is_empty() {
            return Err(ApiError::validation("Atleast one Tag Key needs to be provided as Input."));
        }
        keys.retain(|key| !evenkeel_model::catalogue::stretched::is_internal_tag(key));
        Ok(UntagResource { arn: json.resource_arn.unwrap_or_default(), stream_ms, table, keys })
    }
}

/// Lists a table's tags, which always fit in one response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListTagsOfResource {
    /// The ARN as it was given.
    pub arn: String,
    /// For a stream's ARN, the time in its label, in Unix milliseconds.
    pub stream_ms: Option<u64>,
    pub table: String,
}

impl ListTagsOfResource {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Result<ListTagsOfResource, ApiError> {
        let json: ResourceJson = decode(body)?;
        let (table, stream_ms) = table_or_stream(json.resource_arn.as_deref())?;
        if json.next_token.is_some() {
            return Err(ApiError::validation("Invalid NextToken: it was not returned by a previous request"));
        }
        Ok(ListTagsOfResource { arn: json.resource_arn.unwrap_or_default(), stream_ms, table })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NameJson {
    table_name: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeFeature {
    pub table: TableName,
}

impl DescribeFeature {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Result<DescribeFeature, ApiError> {
        let json: NameJson = decode(body)?;
        let mut constraints = Constraints::default();
        let table = constraints.name_of_table(json.table_name)?;
        constraints.check().map(|()| DescribeFeature { table })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_checked_before_anything_is_done() {
        let body =
            |tags: &str| format!(r#"{{"ResourceArn":"arn:aws:dynamodb:r:0:table/abc","Tags":{tags}}}"#);
        let tag = |key: &str, value: &str| format!(r#"[{{"Key":"{key}","Value":"{value}"}}]"#);
        let long_key = "k".repeat(129);
        let long_value = "v".repeat(257);
        let many = |count: usize| {
            let tags: Vec<_> = (0..count).map(|n| format!(r#"{{"Key":"k{n}","Value":""}}"#)).collect();
            format!("[{}]", tags.join(","))
        };
        let cases = [
            ("[]".to_owned(), "Atleast one Tag needs to be provided as Input.".to_owned()),
            (r#"[{"Value":"v"}]"#.to_owned(), "The Tag Key provided is invalid, Key: null".to_owned()),
            (r#"[{"Key":"k"}]"#.to_owned(), "The Tag Value provided is invalid, Value: null".to_owned()),
            (tag("", "v"), "The Tag Key provided is invalid, Key: ".to_owned()),
            (tag(&long_key, "v"), format!("The Tag Key provided is invalid, Key: {long_key}")),
            (tag("k", &long_value), format!("The Tag Value provided is invalid, Value: {long_value}")),
            (tag("a#b", "v"), "The Tag Key provided is invalid, Key: a#b".to_owned()),
            (tag("k", "100%"), "The Tag Value provided is invalid, Value: 100%".to_owned()),
            (tag("k", "a\\tb"), "The Tag Value provided is invalid, Value: a\tb".to_owned()),
            (tag("AWS:x", "v"), "Tag Key cannot be prefixed with aws:, Key: AWS:x".to_owned()),
            (
                r#"[{"Key":"a","Value":"v"},{"Key":"a","Value":"w"}]"#.to_owned(),
                "Duplicate Tag Keys provided as input: Duplicate Tag Key found a".to_owned(),
            ),
            (many(51), "Number of Tags exceed the current limit for the provided ResourceArn".to_owned()),
        ];
        for (tags, text) in cases {
            assert_eq!(TagResource::parse(body(&tags).as_bytes()).unwrap_err().message, text, "{tags}");
        }
        for (key, value) in [("a", ""), ("Été 1", "日本 +-=._:/@"), (&long_key[1..], &long_value[1..])] {
            let good = TagResource::parse(body(&tag(key, value)).as_bytes()).unwrap();
            assert_eq!((good.table.as_str(), good.tags), ("abc", vec![(key.to_owned(), value.to_owned())]));
        }
        assert!(TagResource::parse(body(&many(50)).as_bytes()).is_ok());
    }
}
