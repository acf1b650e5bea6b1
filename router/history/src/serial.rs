//! Serializability of operations on several keys: is there one order of them in which each would have seen and left what it
//! did?
//!
//! Whoever records the history knows in which order the versions of each key came, and which operations have made and read
//! them. Then there is nothing to search for (Adya, "Weak Consistency", 1999): an operation comes before another one if it
//! has made the version that the other one has read or replaced, or has read the version that the other one has replaced.
//! An order exists if and only if no operation comes before itself.
//!
//! Operations on a single key can never close such a circle, so they may be left out.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// The versions of a key, oldest first.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Chain {
    /// The key.
    pub key: String,
    /// What is known of each; those that no operation has made or read may be missing.
    pub versions: Vec<Version>,
}

/// Who has to do with a version of a key.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Version {
    /// The operation that has made it; nothing if that one does not matter.
    pub writer: Option<u64>,
    /// The operations that have read it.
    pub readers: Vec<u64>,
}

/// What an operation has done with a key before another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    /// It has made what the other one has read.
    MadeWhatIsRead,
    /// It has made something that the other one has replaced.
    Replaced,
    /// It has read what the other one has replaced.
    ReadBefore,
}

/// Why an operation comes before another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    /// The operation.
    pub operation: u64,
    /// What it has done before the next one.
    pub way: Way,
    /// With which key.
    pub key: String,
}

/// Operations each of which comes before the next one, and the last one before the first. So they have no order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Circle {
    /// As few steps as there are from one of the operations back to itself.
    pub steps: Vec<Step>,
}

/// For each operation those that come behind it, and why.
type Behind<'a> = BTreeMap<u64, BTreeMap<u64, (Way, &'a str)>>;

/// The shortest circle of operations that have no order; nothing if all of them have one.
pub fn circle(chains: &[Chain]) -> Option<Circle> {
    let mut behind = Behind::new();
    for chain in chains {
        follow(chain, &mut behind);
    }
    let circles = behind.keys().filter_map(|&operation| way_back(operation, &behind));
    circles.min_by_key(|circle| circle.steps.len())
}

/// Takes note of who comes behind whom because of one key.
fn follow<'a>(chain: &'a Chain, behind: &mut Behind<'a>) {
    let mut note = |one: u64, other: u64, way: Way| {
        if one != other {
            behind.entry(one).or_default().entry(other).or_insert((way, chain.key.as_str()));
        }
    };
    let (mut writer, mut readers) = (None, Vec::new());
    for version in &chain.versions {
        if let Some(next) = version.writer {
            writer.into_iter().for_each(|before| note(before, next, Way::Replaced));
            readers.drain(..).for_each(|reader| note(reader, next, Way::ReadBefore));
            writer = Some(next);
        }
        for &reader in &version.readers {
            writer.into_iter().for_each(|before| note(before, reader, Way::MadeWhatIsRead));
            readers.push(reader);
        }
    }
}

/// The shortest way from an operation back to itself.
fn way_back(first: u64, behind: &Behind<'_>) -> Option<Circle> {
    let (mut from, mut next) = (BTreeMap::new(), VecDeque::from([first]));
    while let Some(operation) = next.pop_front() {
        for &other in behind.get(&operation).into_iter().flat_map(BTreeMap::keys) {
            if from.contains_key(&other) {
                continue;
            }
            from.insert(other, operation);
            if other == first {
                return Some(circle_of(first, &from, behind));
            }
            next.push_back(other);
        }
    }
    None
}

fn circle_of(first: u64, from: &BTreeMap<u64, u64>, behind: &Behind<'_>) -> Circle {
    let (mut steps, mut other) = (Vec::new(), first);
    loop {
        let operation = from[&other];
        let (way, key) = behind[&operation][&other];
        steps.push(Step { operation, way, key: key.to_owned() });
        if operation == first {
            steps.reverse();
            return Circle { steps };
        }
        other = operation;
    }
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Way::MadeWhatIsRead => "wrote what the next one read",
            Way::Replaced => "wrote what the next one replaced",
            Way::ReadBefore => "read what the next one replaced",
        })
    }
}

impl fmt::Display for Circle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "dependency cycle:")?;
        for Step { operation, way, key } in &self.steps {
            write!(f, " operation {operation} {way} under key {key:?};")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key with its versions, each with its writer and its readers. Writer 0 is none that matters.
    fn chain(key: &str, versions: &[(u64, &[u64])]) -> Chain {
        let version = |&(writer, readers): &(u64, &[u64])| Version {
            writer: Some(writer).filter(|&writer| writer != 0),
            readers: readers.to_vec(),
        };
        Chain { key: key.to_owned(), versions: versions.iter().map(version).collect() }
    }

    fn operations(chains: &[Chain]) -> Vec<u64> {
        let circle = circle(chains);
        circle.map_or(Vec::new(), |circle| circle.steps.iter().map(|step| step.operation).collect())
    }

    #[test]
    fn a_reader_that_saw_half_of_a_transaction_has_no_place() {
        let whole = [chain("x", &[(0, &[]), (1, &[2])]), chain("y", &[(0, &[]), (1, &[2])])];
        let half = [chain("x", &[(0, &[2]), (1, &[])]), chain("y", &[(0, &[]), (1, &[2])])];
        assert_eq!(circle(&whole), None);
        assert_eq!(operations(&half), [1, 2]);
        let text = circle(&half).unwrap().to_string();
        assert!(text.ends_with(
            "operation 1 wrote what the next one read under key \"y\"; operation 2 read what the next one \
             replaced under key \"x\";"
        ));
    }

    #[test]
    fn two_that_each_overlook_the_other_have_no_order() {
        let skewed = [chain("x", &[(0, &[2]), (1, &[])]), chain("y", &[(0, &[1]), (2, &[])])];
        assert_eq!(operations(&skewed), [1, 2]);
        let in_turn = [chain("x", &[(0, &[]), (1, &[2])]), chain("y", &[(0, &[1]), (2, &[])])];
        assert_eq!(circle(&in_turn), None);
        let crossed = [chain("x", &[(1, &[]), (2, &[])]), chain("y", &[(2, &[]), (0, &[]), (1, &[])])];
        assert_eq!(operations(&crossed), [1, 2], "others may have written between them");
    }

    #[test]
    fn the_shortest_circle_is_shown() {
        let long = [
            chain("a", &[(1, &[]), (2, &[])]),
            chain("b", &[(2, &[]), (3, &[])]),
            chain("c", &[(3, &[]), (1, &[])]),
        ];
        assert_eq!(operations(&long), [1, 2, 3]);
        let with_short = [&long[..], &[chain("d", &[(3, &[]), (2, &[])])]].concat();
        assert_eq!(operations(&with_short), [2, 3]);
    }

    #[test]
    fn whatever_was_done_one_after_the_other_has_an_order() {
        // Operation n reads one of four keys and writes two.
        let mut chains: Vec<Chain> = (0..4).map(|key| chain(&key.to_string(), &[(0, &[])])).collect();
        for operation in 1..200_u64 {
            let key = |step: u64| usize::try_from(operation.wrapping_mul(0x9E37_79B9) >> step & 3).unwrap();
            let read = chains[key(7)].versions.last_mut().unwrap();
            read.readers.push(operation);
            for at in [key(11), key(11) ^ 1] {
                chains[at].versions.push(Version { writer: Some(operation), readers: Vec::new() });
            }
        }
        assert_eq!(circle(&chains), None);
    }
}
