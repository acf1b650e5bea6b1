//! Request ids: 52 letters and digits that no other request has.

use evenkeel_host::random::Random;
use evenkeel_process::system::random;

/// Generates request IDs from a random seed. They are unlikely to repeat, but not secret.
pub struct RequestIds {
    random: Random,
}

const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ012345";
pub const LENGTH: usize = 52;

pub type RequestId = [u8; LENGTH];

impl RequestIds {
    pub fn new() -> RequestIds {
        RequestIds { random: Random(random()) }
    }

    pub fn next(&mut self) -> RequestId {
        let mut id = [0; LENGTH];
        for group in id.chunks_mut(12) {
            let mut bits = self.random.bits();
            for byte in group {
                *byte = ALPHABET[(bits & 31) as usize];
                bits >>= 5;
            }
        }
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_52_letters_and_digits_and_differ() {
        let mut ids = RequestIds { random: Random(7) };
        let seen: std::collections::HashSet<[u8; LENGTH]> = (0..1000).map(|_| ids.next()).collect();
        assert_eq!(seen.len(), 1000);
        assert!(seen.iter().flatten().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit()));
    }
}
