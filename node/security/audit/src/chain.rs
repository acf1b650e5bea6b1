//! Trails: numbered events, each of which contains the hash of the one before.
//!
//! A line ends with `,"trail":T,"sequenceNumber":N,"previousHash":P,"hash":H}`. `H` is the SHA-256 of the line up to
//! `,"hash"`. The first event has the number 1 and an empty `P`.

use crate::event::Trail;
use evenkeel_model::hex::Hex;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use std::fmt;

const HASH_FIELD: &str = ",\"hash\":";

/// The state of a trail in the catalogue. Events are given by number, 0 being none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The last event.
    pub last: u64,
    /// Its hash.
    pub hash: String,
    /// The last event that was deleted from the catalogue.
    pub trimmed: u64,
    /// The last event that was copied to the archive.
    pub archived: u64,
    /// The size of the events in the catalogue.
    pub bytes: u64,
}

impl Head {
    /// Appends an encoded event to the chain, and returns its line with the newline.
    pub fn append(&mut self, trail: Trail, event: &str) -> String {
        self.last += 1;
        let fields = event.strip_suffix('}').expect("an event is an object");
        let Head { last, hash, .. } = &self;
        let hashed = format!(r#"{fields},"trail":"{trail}","sequenceNumber":{last},"previousHash":"{hash}""#);
        self.hash = sha256(&hashed);
        let line = format!("{hashed}{HASH_FIELD}\"{}\"}}\n", self.hash);
        self.bytes += line.len() as u64;
        line
    }

    /// Encodes it as JSON.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }

    pub fn decode(json: &str) -> Option<Head> {
        evenkeel_json::from_str(json).ok()
    }
}

fn sha256(text: &str) -> String {
    Hex(digest(&SHA256, text.as_bytes()).as_ref()).to_string()
}

/// A line's position in its chain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Link {
    /// The event's number.
    pub sequence_number: u64,
    /// The hash of the event before.
    pub previous_hash: String,
    /// Its own hash.
    pub hash: String,
}

impl Link {
    /// `None` unless the line matches its hash.
    pub fn of(line: &str) -> Option<Link> {
        let (hashed, rest) = line.rsplit_once(HASH_FIELD)?;
        evenkeel_json::from_str(line).ok().filter(|_| rest == format!("\"{}\"}}", sha256(hashed)))
    }
}

/// The name of an archive object within its trail's folder. Objects of two leaders may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectName {
    /// Its first event.
    pub first: u64,
    /// Its last event.
    pub last: u64,
    /// When it was written, in milliseconds since the Unix epoch.
    pub written_ms: u64,
}

impl ObjectName {
    /// Parses a name, with or without its folder.
    pub fn parse(name: &str) -> Option<ObjectName> {
        let mut numbers = name.rsplit('/').next()?.strip_suffix(".jsonl")?.splitn(3, '-');
        let mut number = || numbers.next()?.parse().ok();
        Some(ObjectName { first: number()?, last: number()?, written_ms: number()? })
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:020}-{:020}-{}.jsonl", self.first, self.last, self.written_ms)
    }
}

/// Checks a copy of a trail, part by part.
#[derive(Debug, Default)]
pub struct Verifier {
    /// The last event seen. Set it to start later than at event 1.
    pub last: u64,
    /// Its hash, if it is intact.
    pub hash: Option<String>,
    /// An event's number and hash according to another copy.
    pub anchor: Option<(u64, String)>,
    /// The number of intact events.
    pub verified: u64,
    pub problems: Vec<String>,
}

impl Verifier {
    /// Checks a part that should consist of the events `first..=last`.
    pub fn check(&mut self, place: &str, first: u64, last: u64, lines: &str) {
        self.expect_up_to(place, first.saturating_sub(1));
        let mut lines = lines.split_terminator('\n');
        let checked = (first..=last).try_for_each(|number| {
            self.check_line(number, lines.next()).map_err(|problem| format!("event {number} {problem}"))
        });
        let extra = lines.next().map(|_| format!("unexpected text after event {last}"));
        self.problems.extend(checked.err().or(extra).map(|problem| format!("{place}: {problem}")));
        self.skip_to(last);
    }

    fn check_line(&mut self, number: u64, line: Option<&str>) -> Result<(), &'static str> {
        let link = Link::of(line.ok_or("is missing")?).ok_or("does not match its hash")?;
        if link.sequence_number != number {
            return Err("is missing or out of order");
        }
        let contradicts = |known: u64, hash: &String| match number.checked_sub(known) {
            Some(0) => *hash != link.hash,
            Some(1) => *hash != link.previous_hash,
            _ => false,
        };
        if self.hash.as_ref().is_some_and(|hash| contradicts(self.last, hash)) {
            return Err("does not continue the chain");
        }
        if self.anchor.as_ref().is_some_and(|(known, hash)| contradicts(*known, hash)) {
            return Err("differs between the cluster and the archive");
        }
        if number > self.last {
            (self.last, self.hash, self.verified) = (number, Some(link.hash), self.verified + 1);
        }
        Ok(())
    }

    /// Reports the events up to this one that have not been seen.
    pub fn expect_up_to(&mut self, place: &str, last: u64) {
        if last > self.last {
            self.problems.push(format!("events {} to {last} are missing before {place}", self.last + 1));
        }
        self.skip_to(last);
    }

    /// Continues after this event without checking the earlier ones.
    pub fn skip_to(&mut self, last: u64) {
        if last > self.last {
            (self.last, self.hash) = (last, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Event;

    fn chain(name: &str) -> [String; 4] {
        let mut head = Head::default();
        let mut event = Event::default();
        event.add_parameter("a", name);
        event.add_parameter("hash", "a parameter may have any name");
        [(); 4].map(|()| head.append(Trail::Data, &event.clone().encode()))
    }

    fn problems(parts: &[(u64, u64, &[&str])]) -> String {
        let mut verifier = Verifier::default();
        for (first, last, lines) in parts {
            verifier.check("x", *first, *last, &lines.concat());
        }
        verifier.expect_up_to("the end", 4);
        verifier.problems.join("; ")
    }

    #[test]
    fn overlaps_pass_and_every_other_difference_is_found() {
        let [a, b, c, d] = &chain("ann");
        let other = chain("bob");
        assert_eq!(problems(&[(1, 2, &[a, b]), (1, 3, &[a, b, c]), (4, 4, &[d])]), "");
        assert_eq!(problems(&[(3, 4, &[c, d])]), "events 1 to 2 are missing before x");
        assert_eq!(problems(&[(1, 3, &[a, b, c])]), "events 4 to 4 are missing before the end");
        assert_eq!(problems(&[(1, 4, &[a, b, c])]), "x: event 4 is missing");
        assert_eq!(problems(&[(1, 4, &[a, c, b, d])]), "x: event 2 is missing or out of order");
        assert_eq!(problems(&[(1, 4, &[a, b, c, d, d])]), "x: unexpected text after event 4");
        assert_eq!(problems(&[(1, 4, &[&other[0], b, c, d])]), "x: event 2 does not continue the chain");
        for at in 0..d.len() {
            let mut changed = d.clone().into_bytes();
            changed[at] ^= 1;
            assert_ne!(problems(&[(1, 4, &[a, b, c, str::from_utf8(&changed).unwrap()])]), "", "byte {at}");
        }
    }

    #[test]
    fn a_rewritten_chain_differs_from_its_anchor() {
        let anchor = Some((2, Link::of(chain("ann")[1].trim_end()).unwrap().hash));
        for (name, problem_count) in [("ann", 0), ("bob", 1)] {
            let mut verifier = Verifier { last: 2, anchor: anchor.clone(), ..Verifier::default() };
            verifier.check("x", 3, 4, &chain(name)[2..].concat());
            assert_eq!(verifier.problems.len(), problem_count);
        }
    }
}
