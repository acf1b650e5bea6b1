//! Probe requests and their expected responses.
//!
//! A canary writes increasing numbers to its own items, so it knows what reads may return. Each item has at most one
//! operation in flight.

use evenkeel_availability::{CANARY_TABLE, READS, WRITES};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Items that a canary writes in turn.
const ITEMS: usize = 64;
/// How long an abandoned write may still take effect. Routers time out much earlier.
const WRITE_DELAY_MAX: Duration = Duration::from_secs(60);

/// Probe kinds, used in rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One item is put.
    Put,
    /// A strongly consistent read of the last item put.
    Get,
    /// An eventually consistent read of that item.
    GetAny,
    /// Two items are put.
    PutBatch,
    /// A strongly consistent read of four items.
    GetBatch,
}

impl Kind {
    /// The kind of probe `number`, chosen so that every router sees every kind.
    pub fn of(number: u64, routers: usize) -> Kind {
        let all = [Kind::Put, Kind::Get, Kind::GetAny, Kind::PutBatch, Kind::GetBatch];
        all[(number / routers.max(1) as u64 % all.len() as u64) as usize]
    }

    /// The index into (read, write) counter pairs.
    pub fn way(self) -> usize {
        match self {
            Kind::Put | Kind::PutBatch => WRITES,
            Kind::Get | Kind::GetAny | Kind::GetBatch => READS,
        }
    }

    /// Its name in the API.
    pub fn operation(self) -> &'static str {
        match self {
            Kind::Put => "PutItem",
            Kind::Get | Kind::GetAny => "GetItem",
            Kind::PutBatch => "BatchWriteItem",
            Kind::GetBatch => "BatchGetItem",
        }
    }

    fn items(self) -> usize {
        match self {
            Kind::Put | Kind::Get | Kind::GetAny => 1,
            Kind::PutBatch => 2,
            Kind::GetBatch => 4,
        }
    }
}

/// An in-flight probe.
#[derive(Debug)]
pub struct Probe {
    pub kind: Kind,
    /// The request's JSON.
    pub body: String,
    /// The items, and the numbers that are written to them.
    items: Vec<(usize, u64)>,
}

/// The items of a canary, and what they must hold.
#[derive(Debug)]
pub struct ExpectedItems {
    name: String,
    /// The start time, and the base above which numbers are written.
    began: Instant,
    before: u64,
    items: Vec<Item>,
    /// The item that is put next.
    next: usize,
}

#[derive(Clone, Debug)]
struct Item {
    is_in_use: bool,
    /// The last number written, whatever the outcome.
    last: u64,
    /// The expected number, or absence of the item; `None` until known.
    holds: Option<Option<u64>>,
    /// Writes with an unknown outcome, and until when they may take effect.
    in_doubt: Vec<(u64, Instant)>,
}

impl ExpectedItems {
    /// Creates the named canary's state. All numbers exceed `before`, which must exceed those of earlier incarnations.
    pub fn new(name: &str, before: u64, now: Instant) -> ExpectedItems {
        let item = Item { is_in_use: false, last: before, holds: None, in_doubt: Vec::new() };
        ExpectedItems { name: name.to_owned(), began: now, before, items: vec![item; ITEMS], next: 0 }
    }

    /// The next probe of a kind; `None` if too many items are in use.
    pub fn next_probe(&mut self, kind: Kind) -> Option<Probe> {
        let ahead = (0..ITEMS).map(|step| (self.next + step) % ITEMS);
        let back = (1..=ITEMS).map(|step| (self.next + ITEMS - step) % ITEMS);
        let order: Vec<usize> = if kind.way() == WRITES { ahead.collect() } else { back.collect() };
        let free = order.into_iter().filter(|item| !self.items[*item].is_in_use);
        let chosen: Vec<usize> = free.take(kind.items()).collect();
        if chosen.len() < kind.items() {
            return None;
        }
        if let (WRITES, Some(last)) = (kind.way(), chosen.last()) {
            self.next = (last + 1) % ITEMS;
        }
        let mut items = Vec::with_capacity(chosen.len());
        for place in chosen {
            let item = &mut self.items[place];
            item.is_in_use = true;
            item.last += u64::from(kind.way() == WRITES);
            items.push((place, item.last));
        }
        Some(Probe { kind, body: self.body(kind, &items).to_string(), items })
    }

    fn place(&self, item: usize) -> String {
        format!("{}-{item}", self.name)
    }

    fn body(&self, kind: Kind, items: &[(usize, u64)]) -> Value {
        let key = |item: usize| json!({ "place": { "S": self.place(item) }, "name": { "S": "probe" } });
        let whole = |&(item, number): &(usize, u64)| {
            let mut whole = key(item);
            whole["number"] = json!({ "N": number.to_string() });
            whole
        };
        let put = |item: &(usize, u64)| json!({ "PutRequest": { "Item": whole(item) } });
        match kind {
            Kind::Put => json!({ "TableName": CANARY_TABLE, "Item": whole(&items[0]) }),
            Kind::Get | Kind::GetAny => {
                json!({ "TableName": CANARY_TABLE, "Key": key(items[0].0), "ConsistentRead": kind == Kind::Get })
            }
            Kind::PutBatch => {
                json!({ "RequestItems": { CANARY_TABLE: items.iter().map(put).collect::<Value>() } })
            }
            Kind::GetBatch => {
                let keys: Value = items.iter().map(|(item, _)| key(*item)).collect();
                json!({ "RequestItems": { CANARY_TABLE: { "Keys": keys, "ConsistentRead": true } } })
            }
        }
    }

    /// Checks and records a response.
    ///
    /// # Errors
    /// If no correct store could return it.
    pub fn verify(&mut self, probe: &Probe, answer: &Value, now: Instant) -> Result<(), String> {
        let mut checked = Ok(());
        for &(place, number) in &probe.items {
            let name = self.place(place);
            let is_begun = now.saturating_duration_since(self.began) < WRITE_DELAY_MAX;
            let item = &mut self.items[place];
            item.is_in_use = false;
            item.in_doubt.retain(|(_, until)| *until > now);
            let found = match probe.kind {
                Kind::Put | Kind::PutBatch => {
                    item.holds = Some(Some(number));
                    continue;
                }
                Kind::Get | Kind::GetAny => number_in(&answer["Item"]),
                Kind::GetBatch => {
                    let rows = answer["Responses"][CANARY_TABLE].as_array();
                    rows.into_iter().flatten().find(|row| row["place"]["S"] == *name).and_then(number_in)
                }
            };
            // A write from the previous incarnation may also arrive late.
            let is_late = found.is_some_and(|found| {
                item.in_doubt.iter().any(|(number, _)| *number == found) || is_begun && found <= self.before
            });
            let is_correct = match probe.kind {
                // A replica may be behind the first write, and never ahead of the last one.
                Kind::GetAny => found.is_none_or(|found| found <= item.last),
                _ => is_late || item.holds.is_none_or(|holds| holds == found),
            };
            if !is_correct {
                let (holds, found) = (shown(item.holds.flatten()), shown(found));
                checked = Err(format!("{:?} of {name} returned {found}, expected {holds}", probe.kind));
            }
            if probe.kind != Kind::GetAny {
                item.holds = Some(found);
            }
        }
        checked
    }

    /// Records an abandoned operation, whose writes may have taken effect or still may.
    pub fn abandon(&mut self, probe: &Probe, now: Instant) {
        for &(place, number) in &probe.items {
            let item = &mut self.items[place];
            item.is_in_use = false;
            if probe.kind.way() == WRITES {
                item.in_doubt.retain(|(_, until)| *until > now);
                item.in_doubt.push((number, now + WRITE_DELAY_MAX));
            }
        }
    }
}

/// Whether a batch response has unprocessed items that need a retry.
pub fn is_partial(answer: &Value) -> bool {
    let is_left = |name: &str| answer[name].as_object().is_some_and(|tables| !tables.is_empty());
    is_left("UnprocessedItems") || is_left("UnprocessedKeys")
}

fn number_in(row: &Value) -> Option<u64> {
    row["number"]["N"].as_str()?.parse().ok()
}

fn shown(number: Option<u64>) -> String {
    number.map_or_else(|| "nothing".to_owned(), |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The response of a store that holds `number`.
    fn holding(number: u64) -> Value {
        json!({ "Item": { "number": { "N": number.to_string() } } })
    }

    fn put(expected: &mut ExpectedItems) -> Probe {
        expected.next_probe(Kind::Put).unwrap()
    }

    #[test]
    fn a_strong_read_that_is_older_than_the_last_write_is_wrong() {
        let now = Instant::now();
        let (mut expected, later) = (ExpectedItems::new("db1", 100, now), now + 2 * WRITE_DELAY_MAX);
        for round in 0..2 {
            for _ in 0..ITEMS {
                let probe = put(&mut expected);
                assert_eq!(probe.items[0].1, 101 + round);
                expected.verify(&probe, &json!({}), now).unwrap();
            }
        }
        let mut read = |kind, answer: &Value, at| {
            let probe = expected.next_probe(kind).unwrap();
            assert_eq!(probe.items[0].0, ITEMS - 1, "the item that was put last");
            expected.verify(&probe, answer, at)
        };
        read(Kind::Get, &holding(102), now).unwrap();
        read(Kind::GetAny, &holding(101), now).unwrap();
        read(Kind::GetAny, &json!({}), now).unwrap();
        read(Kind::GetAny, &holding(103), now).unwrap_err();
        let wrong = read(Kind::Get, &holding(101), now).unwrap_err();
        assert_eq!(wrong, "Get of db1-63 returned 101, expected 102");
        read(Kind::Get, &holding(7), now).unwrap();
        read(Kind::Get, &json!({}), later).unwrap_err();
        read(Kind::Get, &holding(7), later).unwrap_err();
    }

    #[test]
    fn an_unknown_write_outcome_allows_both_values() {
        let now = Instant::now();
        let mut expected = ExpectedItems::new("db1", 0, now);
        // All items hold 1, and a write of 2 to the last one was given up.
        (0..2 * ITEMS).for_each(|number| match put(&mut expected) {
            probe if number < ITEMS => expected.verify(&probe, &json!({}), now).unwrap(),
            probe => expected.abandon(&probe, now),
        });
        let mut read = |number, at| {
            let probe = expected.next_probe(Kind::Get).unwrap();
            expected.verify(&probe, &holding(number), at)
        };
        read(1, now).unwrap();
        read(2, now).unwrap();
        read(2, now).unwrap();
        let much_later = now + 2 * WRITE_DELAY_MAX;
        read(2, much_later).unwrap();
        read(1, much_later).unwrap_err();
    }

    #[test]
    fn batch_results_are_matched_by_key() {
        let now = Instant::now();
        let mut expected = ExpectedItems::new("db1", 0, now);
        for _ in 0..2 {
            let probe = expected.next_probe(Kind::PutBatch).unwrap();
            let request: Value = serde_json::from_str(&probe.body).unwrap();
            assert_eq!(request["RequestItems"][CANARY_TABLE].as_array().unwrap().len(), 2);
            expected.verify(&probe, &json!({ "UnprocessedItems": {} }), now).unwrap();
        }
        let row = |item: usize| json!({ "place": { "S": format!("db1-{item}") }, "number": { "N": "1" } });
        let mut read = |rows: Vec<Value>| {
            let probe = expected.next_probe(Kind::GetBatch).unwrap();
            expected.verify(&probe, &json!({ "Responses": { CANARY_TABLE: rows } }), now)
        };
        read((0..4).map(row).collect()).unwrap();
        let missing = read((0..3).map(row).collect()).unwrap_err();
        assert_eq!(missing, "GetBatch of db1-3 returned nothing, expected 1");
        assert!(is_partial(&json!({ "UnprocessedKeys": { CANARY_TABLE: {} } })));
        assert!(!is_partial(&json!({ "UnprocessedKeys": {}, "Responses": {} })));
    }

    #[test]
    fn items_in_use_are_left_alone_and_routers_see_every_kind() {
        let mut expected = ExpectedItems::new("db1", 0, Instant::now());
        let probes: Vec<_> = (0..=ITEMS / 4).map(|_| expected.next_probe(Kind::GetBatch)).collect();
        assert_eq!(probes.iter().flatten().count(), ITEMS / 4);
        let kinds = |router: u64| (0..5).map(|turn| Kind::of(3 * turn + router, 3)).collect::<Vec<_>>();
        assert_eq!(kinds(0), [Kind::Put, Kind::Get, Kind::GetAny, Kind::PutBatch, Kind::GetBatch]);
        assert_eq!(kinds(0), kinds(2));
    }
}
