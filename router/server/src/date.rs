//! The `Date` response header.
//!
//! The HTTP library's cached date never moves backwards. After the clock is set back, clients that correct their skew
//! from this header would sign with a time that is rejected.

use hyper::header::HeaderValue;
use std::cell::{Cell, RefCell};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// One worker's cached date, reformatted whenever the second changes in either direction.
pub struct Date {
    second: Cell<u64>,
    value: RefCell<HeaderValue>,
}

impl Date {
    /// A date that has not been written yet.
    pub fn new() -> Date {
        Date { second: Cell::new(u64::MAX), value: RefCell::new(HeaderValue::from_static("")) }
    }

    /// The header value for this time.
    pub fn at(&self, now: SystemTime) -> HeaderValue {
        let second = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        if self.second.replace(second) != second {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
            *self.value.borrow_mut() = HeaderValue::try_from(text).expect("a date is letters and digits");
        }
        self.value.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_date_follows_a_clock_that_is_set_back() {
        let date = Date::new();
        let at = |seconds| date.at(UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(at(1_000_000_000), "Sun, 09 Sep 2001 01:46:40 GMT");
        assert_eq!(at(1_000_000_001), "Sun, 09 Sep 2001 01:46:41 GMT");
        assert_eq!(at(999_999_999), "Sun, 09 Sep 2001 01:46:39 GMT");
    }
}
