//! The dates of conditions.

use crate::json::{Object, list, members};
use crate::policy::statements;
use evenkeel_model::text::date;

const NS_PER_SECOND: u64 = 1_000_000_000;

/// Parses Unix seconds, a day in UTC, or an RFC 3339 time.
pub(crate) fn unix_seconds(value: &str) -> Result<u64, String> {
    portable_seconds(value).or_else(|| offset_seconds(value)).ok_or_else(|| {
        format!(
            "invalid date {value:?}: expected a time such as 2026-08-01T12:00:00Z or 2026-08-01T14:00:00+02:00"
        )
    })
}

/// The same document with Unix seconds in place of each date that release 0.3.0 rejects. It is never longer.
pub(crate) fn with_portable_dates(document: &str) -> String {
    let mut values: Vec<&str> = statements(document).into_iter().flatten().flat_map(date_values).collect();
    // Each is a slice of the document, which gives its position.
    values.sort_by_key(|json| json.as_ptr().addr());
    let mut portable = document.to_owned();
    for json in values.into_iter().rev() {
        let Ok(value) = serde_json::from_str::<String>(json) else { continue };
        if portable_seconds(&value).is_none()
            && let Some(seconds) = offset_seconds(&value)
        {
            let start = json.as_ptr().addr() - document.as_ptr().addr();
            portable.replace_range(start..start + json.len(), &format!("\"{seconds}\""));
        }
    }
    portable
}

/// The values of a statement's `Date…` operators, as JSON text.
fn date_values(statement: &str) -> Vec<&str> {
    let mut values = Vec::new();
    let condition = Object::parse(statement).ok().and_then(|mut object| object.take("Condition"));
    for (operator, keys) in condition.into_iter().flat_map(members) {
        if operator.contains("Date") {
            values.extend(members(keys).flat_map(|(key, json)| list(&key, json).unwrap_or_default()));
        }
    }
    values
}

/// Parses the forms that every release reads.
fn portable_seconds(value: &str) -> Option<u64> {
    value.parse().ok().or_else(|| utc_seconds(value)).or_else(|| utc_seconds(&format!("{value}T00:00:00Z")))
}

fn utc_seconds(text: &str) -> Option<u64> {
    date::parse(text).ok().map(|time| time.0 / NS_PER_SECOND)
}

/// Parses an RFC 3339 time with any offset, in either letter case.
fn offset_seconds(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    if text.ends_with('Z') {
        return utc_seconds(&text);
    }
    let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
    let local_s = utc_seconds(&format!("{local}Z"))?;
    let (hours, minutes) = offset[1..].split_once(':')?;
    let offset_s = two_digits(hours, 23)? * 3600 + two_digits(minutes, 59)? * 60;
    if offset.starts_with('+') { local_s.checked_sub(offset_s) } else { Some(local_s + offset_s) }
}

fn two_digits(text: &str, max: u64) -> Option<u64> {
    let number: u64 = text.parse().ok()?;
    (text.len() == 2 && number <= max).then_some(number)
}
