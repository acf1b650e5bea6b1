//! Capped exponential backoff. It only computes delays: the caller adds jitter and waits.

use std::ops::Add;
use std::time::Duration;

/// A delay that doubles up to a limit. `T` is a duration or a number of ticks, and must hold twice the limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Backoff<T = Duration> {
    delay: T,
    max: T,
}

impl<T: Copy + Ord + Add<Output = T>> Backoff<T> {
    /// Starts at `first` and grows to `max`.
    pub const fn new(first: T, max: T) -> Backoff<T> {
        Backoff { delay: first, max }
    }

    /// The current delay.
    pub fn delay(&self) -> T {
        self.delay
    }

    /// Doubles the delay, up to the limit.
    pub fn grow(&mut self) {
        self.delay = (self.delay + self.delay).min(self.max);
    }

    /// The delay after this many more doublings, for callers that count their failures.
    pub fn delay_after(mut self, doublings: u32) -> T {
        // Any delay has reached its limit by then.
        for _ in 0..doublings.min(u128::BITS) {
            self.grow();
        }
        self.delay.min(self.max)
    }

    /// Returns the current delay, and doubles it for the next call.
    pub fn next_delay(&mut self) -> T {
        let delay = self.delay;
        self.grow();
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_limit() {
        let mut backoff = Backoff::new(10, 50);
        assert_eq!([(); 5].map(|()| backoff.next_delay()), [10, 20, 40, 50, 50]);
        assert_eq!(
            [0, 2, 3, u32::MAX].map(|count| Backoff::new(10, 50).delay_after(count)),
            [10, 40, 50, 50]
        );
    }
}
