//! What the tests of this crate share: seeds, and histories in a short notation.
#![allow(dead_code, reason = "each test program uses its own part")]

use evenkeel_history::{Consistency, History, Image, Outcome, Request};

/// The seed in `EVENKEEL_SEED`, or `otherwise`; printed either way.
pub fn seed(otherwise: u64) -> u64 {
    let seed =
        std::env::var("EVENKEEL_SEED").ok().map(|text| text.parse().expect("EVENKEEL_SEED is a number"));
    let seed = seed.unwrap_or(otherwise);
    println!("seed={seed}");
    seed
}

pub const GET: Request = Request::Get { consistency: Consistency::Strong };
pub const ABSENT: Outcome = Outcome::Ok { returned: Some(Image::Absent) };
pub const OK: Outcome = Outcome::Ok { returned: None };

pub fn saw(value: i64) -> Outcome {
    Outcome::Ok { returned: Some(Image::Value(value)) }
}

pub fn put(value: i64) -> Request {
    Request::Put { value }
}

/// A history of one key, of operations `(client, invoked, ended, request, outcome)`.
pub fn history(operations: &[(u64, u64, u64, Request, Outcome)]) -> History {
    let mut history = History::new();
    add(&mut history, "k", operations);
    history
}

pub fn add(history: &mut History, key: &str, operations: &[(u64, u64, u64, Request, Outcome)]) {
    for &(client, invoked, ended, request, outcome) in operations {
        let id = history.invoke(invoked, client, key, request);
        history.respond(ended, id, outcome).expect("a test writes right lines");
    }
}
