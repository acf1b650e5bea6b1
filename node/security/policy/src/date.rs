//! The dates of conditions.

use crate::json::{Object, list, members};
use crate::policy::statements;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::text::date;
use evenkeel_model::time::time_text;

/// Parses Unix seconds or a W3C form of ISO 8601, as IAM does. A time before 1970 is read as 0.
pub(crate) fn unix_seconds(value: &str) -> Result<u64, String> {
    epoch_seconds(value).or_else(|| w3c_seconds(value)).ok_or_else(|| {
        format!(
            "invalid date {value:?}: expected a time such as 2026-08-01T12:00:00Z or 2026-08-01T14:00:00+02:00"
        )
    })
}

/// A number from 1970 to 9999 is a year.
fn epoch_seconds(value: &str) -> Option<u64> {
    value.parse().ok().filter(|number| value.len() != 4 || *number < 1970)
}

fn w3c_seconds(value: &str) -> Option<u64> {
    date::parse_w3c(value).map(|time| time.unix_timestamp().try_into().unwrap_or(0))
}

/// The same document with Unix seconds in place of each date that an earlier release may reject.
pub(crate) fn with_portable_dates(document: &str) -> String {
    let mut values: Vec<&str> = statements(document).into_iter().flatten().flat_map(date_values).collect();
    // Each is a slice of the document, which gives its position.
    values.sort_indirect_by_key(|json| json.as_ptr().addr());
    let mut portable = document.to_owned();
    for json in values.into_iter().rev() {
        let value = evenkeel_json::from_str::<String>(json).unwrap_or_else(|_| json.to_owned());
        if !is_portable(&value)
            && let Some(seconds) = w3c_seconds(&value)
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

/// Whether every release reads it: Unix seconds, a day, or a UTC time with seconds or milliseconds.
fn is_portable(value: &str) -> bool {
    let full = if value.contains(':') { value.to_owned() } else { format!("{value}T00:00:00Z") };
    epoch_seconds(value).is_some()
        || date::parse(&full)
            .is_ok_and(|time| full == date::shown(time) || full == time_text(time.0 / 1_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_w3c_form_is_read_and_stored_so_that_earlier_releases_read_it() {
        let document = |date: &str| {
            format!(
                r#"{{"Statement": {{"Condition": {{"DateLessThan": {{"aws:CurrentTime": "{date}"}}}}}}}}"#
            )
        };
        for (date, seconds, is_kept) in [
            ("2030", 1_893_456_000, false),
            ("2030-03", 1_898_553_600, false),
            ("2030-03-04", 1_898_812_800, true),
            ("2030-3-4", 1_898_812_800, false),
            ("2030-03-04T00:00Z", 1_898_812_800, false),
            ("2030-03-04T01:00+01:00", 1_898_812_800, false),
            ("2030-03-04T00:00:00Z", 1_898_812_800, true),
            ("2030-03-04T00:00:00.000Z", 1_898_812_800, true),
            ("2030-03-03T19:00:00.45-05:00", 1_898_812_800, false),
            ("1898812800", 1_898_812_800, true),
            ("1000", 1000, true),
            ("9999-12-31T23:59:59Z", 253_402_300_799, false),
            ("1900-01-01", 0, false),
        ] {
            assert_eq!(unix_seconds(date), Ok(seconds), "{date}");
            let stored = if is_kept { date.to_owned() } else { seconds.to_string() };
            assert_eq!(with_portable_dates(&document(date)), document(&stored));
        }
        for date in
            ["", "-2030", "2030-13", "2030-02-30", "2030-03-04T00:00", "2030-03-04 00:00Z", "03/04/2030"]
        {
            assert!(unix_seconds(date).is_err(), "{date}");
        }
    }
}
