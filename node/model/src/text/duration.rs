//! Durations: `10s`, `500ms`, `1.5h`, `1h30m`, `7d`.

use std::time::Duration;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Parses a positive duration of at most a year. A number alone is in seconds.
///
/// # Errors
/// What is wrong with it, in words.
pub fn parse(text: &str) -> Result<Duration, String> {
    let unit = if text.parse::<f64>().is_ok() { "s" } else { "" };
    // The library reads `5M` as five months, which is too easily typed for five minutes.
    let duration = humantime::parse_duration(&format!("{text}{unit}")).ok().filter(|_| !text.contains('M'));
    let duration =
        duration.ok_or_else(|| format!("{text:?} is not a duration; write it like 10s or 500ms"))?;
    if !(Duration::from_micros(1)..=YEAR).contains(&duration) {
        return Err(format!("{text:?} is not between 1us and a year"));
    }
    Ok(duration)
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
            ("0.25", 250),
            ("1h30m", 5_400_000),
            ("2 min", 120_000),
        ];
        for (text, ms) in cases {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(parse("50us"), Ok(Duration::from_micros(50)));
        for text in ["", "s", "ten", "0s", "-1s", "NaN", "inf", "1e99h", "366d", "10 x", "5M", "1,5s"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
