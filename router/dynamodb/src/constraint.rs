//! The multi-constraint form of validation errors: "N validation errors detected: …".

use crate::abbreviation::{MESSAGE_BYTES_MAX, QUOTE_BYTES_MAX, abbreviated, formatted};
use crate::error::{ApiError, ValidationKind};
use crate::table_name::{TableName, arn_format, is_arn, is_name};
use evenkeel_model::limits::{TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN};
use std::fmt::Display;
use std::ops::RangeInclusive;

/// Beyond this length, violations are only counted. It leaves room in a message for one more, with its quote.
const DESCRIBED_BYTES_MAX: usize = MESSAGE_BYTES_MAX - QUOTE_BYTES_MAX - 512;

#[derive(Default)]
pub struct Constraints {
    count: usize,
    described: Vec<String>,
    /// The prefix of member names.
    path: &'static str,
}

impl Constraints {
    /// A collector for the part of a request at this path.
    pub fn under(path: &'static str) -> Constraints {
        Constraints { path, ..Constraints::default() }
    }

    /// Records a violation; `value` is formatted as DynamoDB prints it.
    pub fn violation(&mut self, value: impl Display, member: &str, constraint: &str) {
        let path = self.path;
        self.record(|| {
            let value = formatted(value, QUOTE_BYTES_MAX);
            let member = abbreviated(member, QUOTE_BYTES_MAX);
            format!("Value {value} at '{path}{member}' failed to satisfy constraint: {constraint}")
        });
    }

    /// Records a violation without the value.
    pub fn violated(&mut self, member: &str, constraint: &str) {
        let path = self.path;
        self.record(|| format!("Value at '{path}{member}' failed to satisfy constraint: {constraint}"));
    }

    /// Counts a violation, and describes it unless the message is full.
    fn record(&mut self, describe: impl FnOnce() -> String) {
        self.count += 1;
        if self.described.iter().map(String::len).sum::<usize>() < DESCRIBED_BYTES_MAX {
            self.described.push(describe());
        }
    }

    /// Records a number below its minimum, without the value.
    pub fn too_small(&mut self, member: &str, least: i64) {
        self.violated(member, &format!("Member must have value greater than or equal to {least}"));
    }

    /// Records a violation for which DynamoDB names no member.
    pub fn bare_violation(&mut self, constraint: &str) {
        self.record(|| format!("Failed to satisfy constraint: {constraint}"));
    }

    pub fn required<T>(&mut self, member: &str, value: Option<T>) -> Option<T> {
        if value.is_none() {
            self.violation("null", member, "Member must not be null");
        }
        value
    }

    pub fn within(&mut self, member: &str, value: Option<i64>, least: i64, most: i64) {
        let Some(value) = value else { return };
        let printed = format!("'{value}'");
        if value < least {
            self.violation(
                &printed,
                member,
                &format!("Member must have value greater than or equal to {least}"),
            );
        }
        if value > most {
            self.violation(&printed, member, &format!("Member must have value less than or equal to {most}"));
        }
    }

    pub fn one_of(&mut self, member: &str, value: Option<&str>, words: &[&str]) {
        if let Some(value) = value.filter(|value| !words.contains(value)) {
            let set = words.join(", ");
            self.violation(
                format_args!("'{value}'"),
                member,
                &format!("Member must satisfy enum value set: [{set}]"),
            );
        }
    }

    pub fn resource_name(&mut self, member: &str, value: Option<&str>) {
        let Some(name) = self.required(member, value) else { return };
        self.length(member, name, TABLE_NAME_BYTES_MIN..=TABLE_NAME_BYTES_MAX);
        self.name_pattern(member, name);
    }

    /// Checks a string's length in characters.
    pub fn length(&mut self, member: &str, text: &str, characters: RangeInclusive<usize>) {
        if let Some(constraint) = length_violation(text, &characters) {
            self.violation(format_args!("'{text}'"), member, &constraint);
        }
    }

    /// Checks an optional string's length, without quoting it in the error.
    pub fn length_unquoted(&mut self, member: &str, text: Option<&str>, characters: RangeInclusive<usize>) {
        if let Some(constraint) = text.and_then(|text| length_violation(text, &characters)) {
            self.violated(member, &constraint);
        }
    }

    /// A table's name or ARN in a request about items, required.
    pub fn table_name(&mut self, member: &str, value: Option<String>) -> TableName {
        let Some(name) = self.required(member, value) else { return TableName::default() };
        if is_arn(&name) {
            return self.table_arn(member, name);
        }
        let characters = name.chars().count();
        if characters == 0 {
            let text = "Value at 'TableName' failed to satisfy constraint: Member must have length greater than or equal to 1";
            self.record(|| text.to_owned());
        } else if characters < TABLE_NAME_BYTES_MIN {
            let text = format!("Member must have length greater than or equal to {TABLE_NAME_BYTES_MIN}");
            self.violation(format_args!("'{name}'"), member, &text);
        } else if characters > TABLE_NAME_BYTES_MAX {
            let text = format!("Member must have length less than or equal to {TABLE_NAME_BYTES_MAX}");
            self.violation(format_args!("'{name}'"), member, &text);
        } else {
            self.name_pattern(member, &name);
        }
        TableName::plain(name)
    }

    /// A table's name or ARN as a key of the map `requestItems`.
    pub fn batch_key(&mut self, name: String) -> TableName {
        if !is_arn(&name) {
            return self.table_name("requestItems", Some(name));
        }
        TableName::in_arn(name.clone()).unwrap_or_else(|_| {
            let format = arn_format();
            self.violation(
                format_args!("'{name}'"),
                "requestItems",
                &format!("Map keys must satisfy constraint: [Valid resource name or resource arn must be given. Valid resource arn format is {format}]"),
            );
            TableName::default()
        })
    }

    /// Checks a table name or ARN in a table operation, which has its own length errors.
    ///
    /// # Errors
    /// A name that is absent, too short or too long.
    pub fn name_of_table(&mut self, value: Option<String>) -> Result<TableName, ApiError> {
        self.name_of_table_at("tableName", value)
    }

    /// The same for a member with another name.
    ///
    /// # Errors
    /// Those of [`Constraints::name_of_table`].
    pub fn name_of_table_at(&mut self, member: &str, value: Option<String>) -> Result<TableName, ApiError> {
        let missing = "The parameter 'TableName' is required but was not present in the request";
        let name = value.ok_or_else(|| ApiError::validation(missing))?;
        if is_arn(&name) {
            return Ok(self.table_arn(member, name));
        }
        if !(TABLE_NAME_BYTES_MIN..=TABLE_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(ApiError::validation(format!(
                "TableName must be at least {TABLE_NAME_BYTES_MIN} characters long and at most {TABLE_NAME_BYTES_MAX} characters long"
            )));
        }
        self.name_pattern(member, &name);
        Ok(TableName::plain(name))
    }

    fn table_arn(&mut self, member: &str, arn: String) -> TableName {
        let printed = formatted(format_args!("'{arn}'"), QUOTE_BYTES_MAX);
        TableName::in_arn(arn).unwrap_or_else(|fault| {
            self.violation(&printed, member, &fault);
            TableName::default()
        })
    }

    fn name_pattern(&mut self, member: &str, name: &str) {
        if !is_name(name) {
            let pattern = "Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+";
            self.violation(format_args!("'{name}'"), member, pattern);
        }
    }

    /// Fails with only the first violation.
    pub fn check_first(mut self) -> Result<(), ApiError> {
        self.count = self.count.min(1);
        self.check()
    }

    /// Fails with one error, which counts all violations and describes the first ones.
    pub fn check(self) -> Result<(), ApiError> {
        match self.count {
            0 => Ok(()),
            1 => Err(ApiError::violation(&self.described[0])),
            count => {
                let mut text = format!("{count} validation errors detected: {}", self.described.join("; "));
                if count > self.described.len() {
                    text += &format!("; and {} more", count - self.described.len());
                }
                Err(ApiError::validation(text).classified(ValidationKind::Constraint))
            }
        }
    }
}

/// The length constraint that a string violates, if any.
fn length_violation(text: &str, characters: &RangeInclusive<usize>) -> Option<String> {
    let least = characters.start();
    let most = characters.end();
    match text.chars().count() {
        found if found < *least => Some(format!("Member must have length greater than or equal to {least}")),
        found if found > *most => Some(format!("Member must have length less than or equal to {most}")),
        _ => None,
    }
}
