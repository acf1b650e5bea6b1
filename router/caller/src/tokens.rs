//! Idempotency tokens, so that a retried write is applied once.
//!
//! A client numbers its writes within a session. Each write also carries the lowest number still awaiting a response,
//! and the cluster discards the outcomes of lower ones.
//!
//! Clones of a machine snapshot start with one session, but at most one of them can keep its connections. So the
//! transport [renews](Tokens::renew) the session whenever it loses or makes a connection, and a write draws its token
//! only when it is first sent.

use crate::lock;
use evenkeel_wire::message::WriteToken;
use std::collections::VecDeque;
use std::sync::{Mutex, OnceLock};
use xxhash_rust::xxh3::xxh3_128;

/// Tracks a client's in-flight writes.
pub struct Tokens {
    window: Mutex<Window>,
}

/// Completion flags from `lowest`, the oldest in-flight write, to the newest. The operation timeout bounds its length.
#[derive(Clone)]
struct Window {
    /// The session of new writes. The numbers continue across sessions.
    session: u128,
    lowest: u64,
    answered: VecDeque<bool>,
}

/// The token of a write in flight.
pub struct TokenGuard<'a> {
    tokens: &'a Tokens,
    token: OnceLock<WriteToken>,
}

impl Tokens {
    /// `session` must be unique among all clients.
    pub fn new(session: u128) -> Tokens {
        // Starts at 1: 0 means that a session does not track responses.
        Tokens { window: Mutex::new(Window { session, lowest: 1, answered: VecDeque::new() }) }
    }

    /// The session of new writes.
    pub fn session(&self) -> u128 {
        lock(&self.window).session
    }

    /// Gives new writes another session, which differs between clones if `entropy` does.
    pub fn renew(&self, entropy: u128) {
        let mut window = lock(&self.window);
        window.session = mix(window.session, entropy);
    }

    /// An id that differs between clones if `entropy` or their sessions do.
    pub fn unique_id(&self, entropy: u128) -> u128 {
        mix(entropy, self.session())
    }

    /// Begins a write, whose token is retired when the returned value is dropped.
    pub fn begin(&self) -> TokenGuard<'_> {
        TokenGuard { tokens: self, token: OnceLock::new() }
    }

    fn draw(&self) -> WriteToken {
        let mut window = lock(&self.window);
        let sequence = window.lowest + window.answered.len() as u64;
        window.answered.push_back(false);
        WriteToken { session: window.session, sequence, lowest: window.lowest }
    }
}

/// What a snapshot of the machine does, for the simulator.
impl Clone for Tokens {
    fn clone(&self) -> Tokens {
        Tokens { window: Mutex::new(lock(&self.window).clone()) }
    }
}

fn mix(first: u128, second: u128) -> u128 {
    xxh3_128([first, second].map(u128::to_le_bytes).as_flattened())
}

impl TokenGuard<'_> {
    /// The first call draws the token.
    pub fn token(&self) -> WriteToken {
        *self.token.get_or_init(|| self.tokens.draw())
    }
}

impl Drop for TokenGuard<'_> {
    fn drop(&mut self) {
        let Some(token) = self.token.get() else { return };
        let mut window = lock(&self.tokens.window);
        let at = (token.sequence - window.lowest) as usize;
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

    #[test]
    fn only_a_write_that_was_sent_keeps_its_session() {
        let tokens = Tokens::new(7);
        let clone = tokens.clone();
        let sent = tokens.begin();
        let unsent = tokens.begin();
        let token = sent.token();
        tokens.renew(1);
        clone.renew(2);
        assert_eq!(sent.token(), token);
        assert_eq!(unsent.token(), WriteToken { session: tokens.session(), sequence: 2, lowest: 1 });
        assert!(![7, clone.session()].contains(&tokens.session()));
        assert_ne!(tokens.unique_id(3), clone.unique_id(3));
    }
}
