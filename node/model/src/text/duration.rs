//! Durations: `10s`, `500ms`, `5m`, `2h`, `7d`.

use std::time::Duration;

/// Units and their microseconds. Those that end like another one stand before it.
const UNITS: [(&str, f64); 6] =
    [("us", 1.0), ("ms", 1e3), ("s", 1e6), ("m", 60e6), ("h", 3600e6), ("d", 24.0 * 3600e6)];
/// Longest span that makes sense anywhere: a year.
const MICROSECONDS_MAX: f64 = 365.0 * 24.0 * 3600e6;

/// Reads a span, which is longer than nothing. A number alone is in seconds.
///
/// # Errors
/// What is wrong with it, in words.
pub fn parse(text: &str) -> Result<Duration, String> {
    let found = UNITS.iter().find_map(|(unit, us)| Some((text.strip_suffix(*unit)?, *us)));
    let (number, unit_us) = found.unwrap_or((text, 1e6));
    let number: f64 = number
        .trim_end()
        .parse()
        .map_err(|_| format!("{text:?} is not a duration; write it like 10s or 500ms"))?;
    let us = number * unit_us;
    if !(1.0..=MICROSECONDS_MAX).contains(&us) {
        return Err(format!("{text:?} is not between 1us and a year"));
    }
    Ok(Duration::from_micros(us.round() as u64))
}

/// A time span in its largest unit.
pub fn span(milliseconds: u64) -> String {
    match milliseconds / 1000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

/// A duration as a command-line argument.
pub fn argument(span: Duration) -> String {
    if span.is_zero() { "0".to_owned() } else { format!("{span:?}").replace('µ', "u") }
}

/// A duration in Prometheus' syntax.
pub fn prometheus(seconds: u32) -> String {
    match (seconds / 60, seconds % 60) {
        (minutes, 0) if minutes > 0 && minutes % 60 == 0 => format!("{}h", minutes / 60),
        (minutes, 0) => format!("{minutes}m"),
        _ => format!("{seconds}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_need_a_unit_and_are_positive() {
        let cases = [
            ("10s", 10_000),
            ("500ms", 500),
            ("1.5s", 1_500),
            ("5m", 300_000),
            ("2h", 7_200_000),
            ("30 d", 2_592_000_000),
            ("3", 3_000),
        ];
        for (text, ms) in cases {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(parse("50us"), Ok(Duration::from_micros(50)));
        for text in ["", "s", "ten", "0s", "-1s", "NaN", "inf", "1e99h", "366d", "10 w"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
