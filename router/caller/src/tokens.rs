//! Idempotency tokens, so that a retried write is applied once.
//!
//! A client is one session, with numbered writes. Each write also carries the lowest number still awaiting a response,
//! and the cluster discards the outcomes of lower ones.

use crate::lock;
use evenkeel_wire::message::WriteToken;
use std::collections::VecDeque;
use std::sync::Mutex;

/// Tracks a client's in-flight writes.
pub struct Tokens {
    session: u128,
    window: Mutex<Window>,
}

/// Completion flags from `lowest`, the oldest in-flight write, to the newest. The operation timeout bounds its length.
struct Window {
    lowest: u64,
    answered: VecDeque<bool>,
}

/// The token of a write in flight.
pub struct TokenGuard<'a> {
    tokens: &'a Tokens,
    token: WriteToken,
}

impl Tokens {
    /// `session` must be unique among all clients.
    pub fn new(session: u128) -> Tokens {
        // Starts at 1: 0 means that a session does not track responses.
        Tokens { session, window: Mutex::new(Window { lowest: 1, answered: VecDeque::new() }) }
    }

    /// Issues a token, which is retired when the returned value is dropped.
    pub fn begin(&self) -> TokenGuard<'_> {
        let mut window = lock(&self.window);
        let sequence = window.lowest + window.answered.len() as u64;
        window.answered.push_back(false);
        let token = WriteToken { session: self.session, sequence, lowest: window.lowest };
        TokenGuard { tokens: self, token }
    }
}

impl TokenGuard<'_> {
    pub fn token(&self) -> WriteToken {
        self.token
    }
}

impl Drop for TokenGuard<'_> {
    fn drop(&mut self) {
        let mut window = lock(&self.tokens.window);
        let at = (self.token.sequence - window.lowest) as usize;
        window.answered[at] = true;
        while window.answered.front() == Some(&true) {
            window.answered.pop_front();
            window.lowest += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_rise_and_the_lowest_is_the_oldest_without_an_answer() {
        let tokens = Tokens::new(7);
        let numbers = |named: &TokenGuard<'_>| (named.token().sequence, named.token().lowest);
        let first = tokens.begin();
        let second = tokens.begin();
        let third = tokens.begin();
        assert_eq!([&first, &second, &third].map(numbers), [(1, 1), (2, 1), (3, 1)]);
        drop(second);
        assert_eq!(numbers(&tokens.begin()), (4, 1));
        drop(first);
        assert_eq!(numbers(&tokens.begin()), (5, 3));
        drop(third);
        let last = tokens.begin();
        assert_eq!((numbers(&last), last.token().session), ((6, 6), 7));
        assert_eq!(lock(&tokens.window).answered.len(), 1);
    }
}
