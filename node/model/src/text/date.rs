//! Moments as people type and read them: `2026-08-01T12:00:00Z`, in UTC.

use crate::Timestamp;
use crate::time::time_text;
use time::{Date, Month, PrimitiveDateTime, Time};

const NS_PER_SECOND: u64 = 1_000_000_000;

/// Reads a moment.
///
/// # Errors
/// What it should look like.
pub fn parse(text: &str) -> Result<Timestamp, String> {
    read(text).ok_or_else(|| "expected a UTC time such as 2026-08-01T12:00:00Z".to_owned())
}

fn read(text: &str) -> Option<Timestamp> {
    let (date, time) = text.strip_suffix('Z')?.split_once('T')?;
    let (time, fraction) = time.split_once('.').unwrap_or((time, "0"));
    let is_fraction = (1..=9).contains(&fraction.len()) && fraction.bytes().all(|byte| byte.is_ascii_digit());
    let fraction_ns: u64 = format!("{fraction:0<9}").parse().ok().filter(|_| is_fraction)?;
    let ([year, month, day], [hour, minute, second]) = (numbers(date, '-')?, numbers(time, ':')?);
    let byte = |number: u16| u8::try_from(number).ok();
    let month = Month::try_from(byte(month)?).ok()?;
    let date = Date::from_calendar_date(year.into(), month, byte(day)?).ok()?;
    let time = Time::from_hms(byte(hour)?, byte(minute)?, byte(second)?).ok()?;
    let seconds = PrimitiveDateTime::new(date, time).assume_utc().unix_timestamp();
    u64::try_from(seconds).ok()?.checked_mul(NS_PER_SECOND)?.checked_add(fraction_ns).map(Timestamp)
}

fn numbers(text: &str, between: char) -> Option<[u16; 3]> {
    let number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit()).then(|| part.parse().ok())?;
    let numbers: Option<Vec<u16>> = text.split(between).map(number).collect();
    numbers?.try_into().ok()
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
    format!("{}.{:06}Z", shown(time).trim_end_matches('Z'), time.0 % NS_PER_SECOND / 1000)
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
    fn timestamps_round_trip_and_invalid_ones_are_rejected() {
        for (text, seconds) in [("1970-01-01T00:00:00Z", 0), ("2024-02-29T23:59:59Z", 1_709_251_199)] {
            let time = Timestamp(seconds * NS_PER_SECOND);
            assert_eq!((parse(text), shown(time)), (Ok(time), text.to_owned()));
        }
        assert_eq!(parse("1970-01-01T00:00:01.05Z").map(exact).unwrap(), "1970-01-01T00:00:01.050000Z");
        for text in [
            "1970-01-01T00:00:01.Z",
            "1970-01-01T00:00:01.+5Z",
            "1970-01-01T00:00:01.0123456789Z",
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
