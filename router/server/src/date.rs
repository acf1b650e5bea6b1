//! Wall-clock time for signatures and the `Date` response header.
//!
//! The HTTP library's cached date never moves backwards. After the clock is set back, clients that correct their skew
//! from this header would sign with a time that is rejected.

use std::cell::Cell;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How long one reading of the wall clock is used.
const READ_INTERVAL: Duration = Duration::from_millis(1);

/// A date such as `Sun, 09 Sep 2001 01:46:40 GMT`.
pub type DateText = [u8; 29];

/// One worker's cached date, reformatted whenever the second changes in either direction.
pub struct Date {
    expires: Cell<Option<Instant>>,
    second: Cell<u64>,
    text: Cell<DateText>,
}

impl Date {
    pub fn new() -> Date {
        Date { expires: Cell::new(None), second: Cell::new(u64::MAX), text: Cell::default() }
    }

    /// The Unix time in seconds.
    pub fn second(&self, now: Instant) -> i64 {
        self.refresh(now, SystemTime::now);
        i64::try_from(self.second.get()).unwrap_or(i64::MAX)
    }

    pub fn text(&self, now: Instant) -> DateText {
        self.refresh(now, SystemTime::now);
        self.text.get()
    }

    fn refresh(&self, now: Instant, wall_clock: impl FnOnce() -> SystemTime) {
        if self.expires.get().is_some_and(|expires| now < expires) {
            return;
        }
        self.expires.set(Some(now + READ_INTERVAL));
        let second = wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        if self.second.replace(second) != second {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
            self.text.set(text.as_bytes().try_into().expect("HTTP dates have a fixed length"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_date_follows_a_clock_that_is_set_back() {
        let date = Date::new();
        let mut now = Instant::now();
        let mut at = |seconds| {
            now += READ_INTERVAL;
            date.refresh(now, || UNIX_EPOCH + Duration::from_secs(seconds));
            String::from_utf8(date.text(now + READ_INTERVAL / 2).to_vec()).unwrap()
        };
        assert_eq!(at(1_000_000_000), "Sun, 09 Sep 2001 01:46:40 GMT");
        assert_eq!(at(1_000_000_001), "Sun, 09 Sep 2001 01:46:41 GMT");
        assert_eq!(at(999_999_999), "Sun, 09 Sep 2001 01:46:39 GMT");
    }
}
