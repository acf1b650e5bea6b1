//! The dates of conditions.

use evenkeel_model::text::date;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_w3c_form_is_read() {
        for (date, seconds) in [
            ("2030", 1_893_456_000),
            ("2030-03", 1_898_553_600),
            ("2030-03-04", 1_898_812_800),
            ("2030-3-4", 1_898_812_800),
            ("2030-03-04T00:00Z", 1_898_812_800),
            ("2030-03-04T01:00+01:00", 1_898_812_800),
            ("2030-03-04T00:00:00Z", 1_898_812_800),
            ("2030-03-04T00:00:00.000Z", 1_898_812_800),
            ("2030-03-03T19:00:00.45-05:00", 1_898_812_800),
            ("1898812800", 1_898_812_800),
            ("1000", 1000),
            ("9999-12-31T23:59:59Z", 253_402_300_799),
            ("1900-01-01", 0),
        ] {
            assert_eq!(unix_seconds(date), Ok(seconds), "{date}");
        }
        for date in
            ["", "-2030", "2030-13", "2030-02-30", "2030-03-04T00:00", "2030-03-04 00:00Z", "03/04/2030"]
        {
            assert!(unix_seconds(date).is_err(), "{date}");
        }
    }
}
