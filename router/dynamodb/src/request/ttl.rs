//! The UpdateTimeToLive request.

use super::{Outcome, TableAccess};
use crate::constraint::Constraints;
use crate::decode::{decode, flag};
use crate::error::ApiError;
use crate::table_name::TableName;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::limits::KEY_ATTRIBUTE_NAME_BYTES_MAX;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExpiryJson {
    table_name: Option<String>,
    time_to_live_specification: Option<SpecificationJson>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SpecificationJson {
    attribute_name: Option<String>,
    #[serde(default, deserialize_with = "flag")]
    enabled: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateTimeToLive {
    pub table: TableName,
    /// The TTL attribute, which holds Unix seconds.
    pub attribute: String,
    pub is_on: bool,
}

impl UpdateTimeToLive {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See [`decode`].
    pub fn parse(body: &[u8]) -> Outcome<UpdateTimeToLive> {
        let json: ExpiryJson = decode(body)?;
        let mut constraints = Constraints::default();
        let table = constraints.name_of_table(json.table_name)?;
        let path = "timeToLiveSpecification";
        let mut attribute = String::new();
        let mut is_on = false;
        if let Some(spec) = constraints.required(path, json.time_to_live_specification) {
            let member = format!("{path}.attributeName");
            is_on = constraints.required(&format!("{path}.enabled"), spec.enabled).unwrap_or_default();
            if let Some(name) = constraints.required(&member, spec.attribute_name) {
                let printed = format!("'{name}'");
                if name.is_empty() {
                    let text = "Member must have length greater than or equal to 1";
                    constraints.violation(&printed, &member, text);
                }
                if name.len() > KEY_ATTRIBUTE_NAME_BYTES_MAX {
                    let text = format!(
                        "Member must have length less than or equal to {KEY_ATTRIBUTE_NAME_BYTES_MAX}"
                    );
                    constraints.violation(&printed, &member, &text);
                }
                attribute = name;
            }
        }
        constraints.check().map(|()| UpdateTimeToLive { table, attribute, is_on })
    }

    /// Checks that the request changes something about the table.
    ///
    /// # Errors
    /// DynamoDB's messages for a table that is already as the request wants it, or expires by another attribute.
    pub fn check(&self, row: &TableRow) -> Result<(), ApiError> {
        let text = match (&row.features.expiry, self.is_on) {
            (Some(expiry), _) if expiry.attribute != self.attribute => {
                let current = &expiry.attribute;
                format!(
                    "TimeToLive is active on a different AttributeName: current AttributeName is {current}"
                )
            }
            (Some(_), true) => "TimeToLive is already enabled".to_owned(),
            (None, false) => "TimeToLive is already disabled".to_owned(),
            (Some(_), false) | (None, true) => return Ok(()),
        };
        Err(ApiError::validation(text))
    }
}

impl TableAccess for UpdateTimeToLive {
    fn tables(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&*self.table)
    }

    fn as_given(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.table.as_given())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::indexed_table;
    use evenkeel_model::catalogue::features::Expiry;

    fn parse(specification: &str) -> Result<UpdateTimeToLive, String> {
        let body = format!(r#"{{"TableName":"abc","TimeToLiveSpecification":{specification}}}"#);
        UpdateTimeToLive::parse(body.as_bytes()).map_err(|error| error.message)
    }

    #[test]
    fn ttl_specification_requires_attribute_and_enabled() {
        let violation = |text: &str| Err(format!("1 validation error detected: Value {text}"));
        let attribute =
            "at 'timeToLiveSpecification.attributeName' failed to satisfy constraint: Member must";
        assert_eq!(
            parse(r#"{"AttributeName":"","Enabled":true}"#),
            violation(&format!("'' {attribute} have length greater than or equal to 1"))
        );
        assert_eq!(parse(r#"{"Enabled":true}"#), violation(&format!("null {attribute} not be null")));
        assert!(parse("null").unwrap_err().contains("at 'timeToLiveSpecification' failed"));
        let spec = parse(r#"{"AttributeName":"until","Enabled":true}"#).unwrap();
        assert_eq!((spec.attribute.as_str(), spec.is_on), ("until", true));
    }

    #[test]
    fn a_request_that_changes_nothing_is_refused() {
        let check = |now: Option<&str>, attribute: &str, is_on: bool| {
            let mut row = indexed_table();
            row.features.expiry = now.map(|attribute| Expiry { attribute: attribute.to_owned() });
            let specification = format!(r#"{{"AttributeName":"{attribute}","Enabled":{is_on}}}"#);
            parse(&specification).unwrap().check(&row).map_err(|error| error.message)
        };
        assert_eq!((check(None, "a", true), check(Some("a"), "a", false)), (Ok(()), Ok(())));
        assert_eq!(check(Some("a"), "a", true).unwrap_err(), "TimeToLive is already enabled");
        assert_eq!(check(None, "a", false).unwrap_err(), "TimeToLive is already disabled");
        let other =
            "TimeToLive is active on a different AttributeName: current AttributeName is a".to_owned();
        assert_eq!(
            (check(Some("a"), "b", true), check(Some("a"), "b", false)),
            (Err(other.clone()), Err(other))
        );
    }
}
