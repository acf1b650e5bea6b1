//! Tables as requests name them: by their names, or by their ARNs.
//!
//! Only an ARN's syntax is checked here. The router compares its region and account with the cluster's.

use crate::error::{ApiError, ErrorKind};
use evenkeel_model::limits::{TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN};
use evenkeel_policy::stream_time;
use std::ops::Deref;

const ACCOUNT_DIGITS: usize = 12;

/// A table name that retains its original form, since responses echo it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableName {
    given: String,
    /// Where the name begins in the request's text.
    begin: usize,
}

impl TableName {
    /// The name or the ARN that the request has.
    pub fn as_given(&self) -> &str {
        &self.given
    }

    pub(crate) fn plain(name: String) -> TableName {
        TableName { given: name, begin: 0 }
    }

    /// The table that an ARN names.
    ///
    /// # Errors
    /// The constraint that it breaks, in DynamoDB's words.
    pub(crate) fn in_arn(arn: String) -> Result<TableName, String> {
        let begin = arn.len() - name_in(&arn)?.len();
        Ok(TableName { given: arn, begin })
    }
}

impl Deref for TableName {
    type Target = str;

    fn deref(&self) -> &str {
        &self.given[self.begin..]
    }
}

/// Whether a text is meant as an ARN; a name has no colon.
pub(crate) fn is_arn(text: &str) -> bool {
    text.starts_with("arn:")
}

/// How an ARN is written, in the words that follow "Valid ARN format is ".
pub(crate) fn arn_format() -> String {
    format!(
        "'arn:<awsPartition>:<vendor>:<region>:<subscriber>:resourceType/resourceName', where Resource name must have length less than or equal to {TABLE_NAME_BYTES_MAX}, Resource name must have length greater than or equal to {TABLE_NAME_BYTES_MIN}, Resource name must satisfy regular expression pattern: [a-zA-Z0-9_.-]+"
    )
}

/// The parts of an ARN after its partition: vendor, region, account and resource.
pub(crate) fn parts(arn: &str) -> Option<[&str; 4]> {
    let mut parts = arn.splitn(6, ':').skip(2);
    Some([parts.next()?, parts.next()?, parts.next()?, parts.next()?])
}

/// Checks in the order in which DynamoDB does.
fn name_in(arn: &str) -> Result<&str, String> {
    let format = || format!("Valid ARN format is {}", arn_format());
    let [vendor, region, account, resource] = parts(arn).ok_or_else(format)?;
    let name = resource.strip_prefix("table/").filter(|name| !name.contains('/')).ok_or_else(format)?;
    if vendor != "dynamodb" {
        return Err("Invalid vendor code".to_owned());
    }
    if region.is_empty() || !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Err("Invalid AWS region".to_owned());
    }
    if name.len() < TABLE_NAME_BYTES_MIN {
        return Err(format!(
            "Table name of ARN must have length greater than or equal to {TABLE_NAME_BYTES_MIN}"
        ));
    }
    if name.len() > TABLE_NAME_BYTES_MAX {
        return Err(format!(
            "Table name of ARN must have length less than or equal to {TABLE_NAME_BYTES_MAX}"
        ));
    }
    if !is_name(name) {
        return Err("Table name of ARN must satisfy regular expression pattern: [a-zA-Z0-9_.-]+".to_owned());
    }
    if account.len() != ACCOUNT_DIGITS || !account.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("Invalid subscriber ID".to_owned());
    }
    Ok(name)
}

/// Whether a text has only the characters of names.
pub(crate) fn is_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
}

/// The table that the ARN of a resource names, in requests about tags and policies.
///
/// # Errors
/// If it is not the ARN of a table.
pub(crate) fn table_of_resource(arn: Option<&str>) -> Result<String, ApiError> {
    let arn = arn.filter(|arn| !arn.is_empty()).ok_or_else(|| ApiError::validation("Invalid TableArn"))?;
    if !is_arn(arn) {
        return Err(ApiError::invalid_values(format_args!("ARNs must start with 'arn:': {arn}")));
    }
    let no_resource =
        || ApiError::invalid_values(format_args!("Provided Arn is not a DynamoDB resource arn: {arn}"));
    let [vendor, _, _, resource] = parts(arn).ok_or_else(no_resource)?;
    let path = resource.strip_prefix("table/").filter(|_| vendor == "dynamodb").ok_or_else(no_resource)?;
    match path.split_once('/') {
        None if (TABLE_NAME_BYTES_MIN..=TABLE_NAME_BYTES_MAX).contains(&path.len()) && is_name(path) => {
            Ok(path.to_owned())
        }
        Some((_, part)) if part.starts_with("index/") => Err(ApiError::invalid_values(format_args!(
            "Invalid resource arn provided, only table or stream is accepted. Provided resource arn: {arn}"
        ))),
        // Not the label of any stream.
        Some((_, part)) if part.starts_with("stream/") => Err(resource_not_found(arn)),
        _ => Err(no_resource()),
    }
}

/// The table in the ARN of a table or stream, and the stream's creation time in Unix milliseconds.
pub(crate) fn table_or_stream(arn: Option<&str>) -> Result<(String, Option<u64>), ApiError> {
    let parts = arn.and_then(|arn| arn.rsplit_once("/stream/"));
    let (table, made_ms) = parts.and_then(|(table, label)| Some((table, stream_time(label)?))).unzip();
    Ok((table_of_resource(table.or(arn))?, made_ms))
}

pub fn resource_not_found(arn: &str) -> ApiError {
    let text = format!("Requested resource not found: ResourceArn: {arn} not found");
    ApiError::new(ErrorKind::ResourceNotFound, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_name_is_parsed_from_an_arn_and_keeps_its_form() {
        for arn in [
            "arn:aws:dynamodb:eu-west-1:000000000000:table/orders",
            "arn:aws:dynamodb:ddblocal:123456789012:table/orders",
            "arn:aws-cn:dynamodb:cn-north-1:123456789012:table/orders",
        ] {
            let name = TableName::in_arn(arn.to_owned()).unwrap();
            assert_eq!((&*name, name.as_given()), ("orders", arn));
        }
        let plain = TableName::plain("orders".to_owned());
        assert_eq!((&*plain, plain.as_given()), ("orders", "orders"));
    }

    #[test]
    fn each_fault_of_an_arn_is_named() {
        let format = "Valid ARN format is 'arn:<awsPartition>";
        let long = format!("arn:aws:dynamodb:r:123456789012:table/{}", "a".repeat(256));
        let cases = [
            ("arn:", format),
            ("arn:aws:dynamodb:r:123456789012:orders", format),
            ("arn:aws:dynamodb:r:123456789012:table/orders/index/x", format),
            ("arn:aws:dynamodb:r:123456789012:table/orders/", format),
            ("arn:aws:s3:r:123456789012:table/orders", "Invalid vendor code"),
            ("arn:aws:dynamodb::123456789012:table/orders", "Invalid AWS region"),
            ("arn:aws:dynamodb:r x:123456789012:table/orders", "Invalid AWS region"),
            (
                "arn:aws:dynamodb:r:123456789012:table/ab",
                "Table name of ARN must have length greater than or equal to 3",
            ),
            (&long, "Table name of ARN must have length less than or equal to 255"),
            (
                "arn:aws:dynamodb:r:123456789012:table/a b",
                "Table name of ARN must satisfy regular expression pattern: [a-zA-Z0-9_.-]+",
            ),
            ("arn:aws:dynamodb:r:1:table/orders", "Invalid subscriber ID"),
            ("arn:aws:dynamodb:r:12345678901x:table/orders", "Invalid subscriber ID"),
        ];
        for (arn, fault) in cases {
            let found = TableName::in_arn(arn.to_owned()).unwrap_err();
            assert!(found.starts_with(fault), "{arn}: {found}");
        }
    }

    #[test]
    fn a_resource_is_a_table() {
        let invalid = |text: &str| Err(format!("One or more parameter values were invalid: {text}"));
        let arn = |resource: &str| format!("arn:aws:dynamodb:r:0:{resource}");
        let no_resource = |arn: &str| invalid(&format!("Provided Arn is not a DynamoDB resource arn: {arn}"));
        let index = arn("table/orders/index/x");
        let stream = arn("table/orders/stream/2026");
        let only_tables = format!(
            "Invalid resource arn provided, only table or stream is accepted. Provided resource arn: {index}"
        );
        let cases = [
            (arn("table/orders"), Ok("orders".to_owned())),
            (String::new(), Err("Invalid TableArn".to_owned())),
            ("orders".to_owned(), invalid("ARNs must start with 'arn:': orders")),
            (arn("stream/x"), no_resource(&arn("stream/x"))),
            (arn("table/"), no_resource(&arn("table/"))),
            ("arn:aws:s3:::bucket".to_owned(), no_resource("arn:aws:s3:::bucket")),
            (index, invalid(&only_tables)),
            (stream.clone(), Err(format!("Requested resource not found: ResourceArn: {stream} not found"))),
        ];
        for (arn, expected) in cases {
            assert_eq!(table_of_resource(Some(&arn)).map_err(|error| error.message), expected, "{arn}");
        }
    }
}
