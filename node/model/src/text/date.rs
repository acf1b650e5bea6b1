//! Dates and times in the W3C profile of ISO 8601, such as `2026-08-01T12:00:00Z`. Output is in UTC.

use crate::Timestamp;
use crate::time::time_text;
use std::num::NonZeroU8;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};
use time::format_description::{OwnedFormatItem, parse_owned};
use time::parsing::Parsed;
use time::{Month, OffsetDateTime};

const NS_PER_SECOND: u64 = 1_000_000_000;

/// <https://www.w3.org/TR/NOTE-datetime>. Leading zeros are optional, because stored policies may lack them.
static W3C: LazyLock<OwnedFormatItem> = LazyLock::new(|| {
    let format = "[year][optional [-[month padding:none][optional [-[day padding:none][optional [\
        T[hour padding:none]:[minute padding:none][optional [:[second padding:none][optional [.[subsecond]]]]]\
        [first [Z] [[offset_hour sign:mandatory]:[offset_minute]]]]]]]]]";
    parse_owned::<2>(format).expect("the format is valid")
});

/// Parses a date with a time of day and a zone.
///
/// # Errors
/// What it should look like.
pub fn parse(text: &str) -> Result<Timestamp, String> {
    let time = parse_w3c(text).filter(|_| text.contains(':'));
    time.and_then(|time| time.unix_timestamp_nanos().try_into().ok())
        .map(Timestamp)
        .ok_or_else(|| "expected a time such as 2026-08-01T12:00:00Z or 2026-08-01T14:00:00+02:00".to_owned())
}

/// Parses any W3C form, in either letter case. A year, month or day stands for its start in UTC.
pub fn parse_w3c(text: &str) -> Option<OffsetDateTime> {
    let midnight = Parsed::new().with_hour_24(0)?.with_offset_hour(0)?;
    let mut parsed = midnight.with_month(Month::January)?.with_day(NonZeroU8::MIN)?;
    let is_complete = parsed.parse_item(text.to_ascii_uppercase().as_bytes(), &*W3C).ok()?.is_empty();
    let time = OffsetDateTime::try_from(parsed).ok()?;
    (is_complete && !text.starts_with(['+', '-']) && time.offset().whole_hours().abs() < 24).then_some(time)
}

/// Formats seconds since the Unix epoch: `2026-08-01T12:00:00Z`.
pub fn rfc3339(unix_s: u64) -> String {
    time_text(unix_s.saturating_mul(1000)).replace(".000Z", "Z")
}

/// Formats milliseconds since the Unix epoch for reports: `2026-08-01 12:00 UTC`.
pub fn date(unix_ms: u64) -> String {
    rfc3339(unix_ms / 60_000 * 60).replace('T', " ").replace(":00Z", " UTC")
}

/// Formats a timestamp, to the second.
pub fn shown(time: Timestamp) -> String {
    rfc3339(time.0 / NS_PER_SECOND)
}

/// Writes a moment, to the microsecond.
pub fn exact(time: Timestamp) -> String {
    humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_nanos(time.0)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_as_dates() {
        for (unix_ms, text) in [
            (0, "1970-01-01 00:00 UTC"),
            (951_782_340_000, "2000-02-28 23:59 UTC"),
            (951_782_400_000, "2000-02-29 00:00 UTC"),
            (4_107_542_399_000, "2100-02-28 23:59 UTC"),
            (4_107_542_400_000, "2100-03-01 00:00 UTC"),
        ] {
            assert_eq!(date(unix_ms), text);
        }
    }

    #[test]
    fn seconds_are_optional_and_offsets_apply() {
        for text in [
            "2030-03-04T00:00Z",
            "2030-03-04t00:00:00.0000000001z",
            "2030-03-04T05:30+05:30",
            "2030-03-03T23:30:00-00:30",
            "2030-3-4T0:0:0Z",
        ] {
            assert_eq!(parse(text).map(shown).as_deref(), Ok("2030-03-04T00:00:00Z"), "{text}");
        }
    }

    #[test]
    fn timestamps_round_trip_and_invalid_ones_are_rejected() {
        for (text, seconds) in [("1970-01-01T00:00:00Z", 0), ("2024-02-29T23:59:59Z", 1_709_251_199)] {
            let time = Timestamp(seconds * NS_PER_SECOND);
            assert_eq!((parse(text), shown(time)), (Ok(time), text.to_owned()));
        }
        assert_eq!(parse("1970-01-01T00:00:01.05Z").map(exact).unwrap(), "1970-01-01T00:00:01.050000Z");
        for text in [
            "1970-01-01T00:00:01.Z",
            "1970-01-01T00:00:01.+5Z",
            "2024-02-29",
            "2024-02-29T00Z",
            "+2024-02-29T00:00Z",
            "2024-02-29T00:00+24:00",
            "",
            "now",
            "2024-02-30T00:00:00Z",
            "2024-02-29T00:00:00",
            "2024-02-29T24:00:00Z",
            "2024--02-29T00:00:00Z",
            "1969-01-01T00:00:00Z",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
