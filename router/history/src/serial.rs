//! A serializability checker for multi-key operations.
//!
//! The recorder knows each key's version order, and which operations wrote and read each version, so no search is
//! needed (Adya, "Weak Consistency", 1999). An operation precedes another if it wrote a version that the other read or
//! replaced, or read a version that the other replaced. A serial order exists if and only if this graph is acyclic.
//!
//! Single-key operations cannot close a cycle, and may be omitted.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// The versions of a key, oldest first.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Chain {
    pub key: String,
    /// The versions; those that no operation wrote or read may be omitted.
    pub versions: Vec<Version>,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Version {
    /// The writer; `None` if it is irrelevant.
    pub writer: Option<u64>,
    pub readers: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dependency {
    /// Write-read: it wrote what the other read.
    WriteRead,
    /// Write-write: it wrote what the other replaced.
    WriteWrite,
    /// Read-write: it read what the other replaced.
    ReadWrite,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    pub operation: u64,
    pub kind: Dependency,
    pub key: String,
}

/// A dependency cycle, which proves that no serial order exists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cycle {
    /// The shortest path from one operation back to itself.
    pub steps: Vec<Step>,
}

/// Each operation's successors, with the dependency.
type Successors<'a> = BTreeMap<u64, BTreeMap<u64, (Dependency, &'a str)>>;

/// The shortest dependency cycle; `None` if the history is serializable.
pub fn cycle(chains: &[Chain]) -> Option<Cycle> {
    let mut behind = Successors::new();
    for chain in chains {
        add_edges(chain, &mut behind);
    }
    let circles = behind.keys().filter_map(|&operation| cycle_through(operation, &behind));
    circles.min_by_key(|cycle| cycle.steps.len())
}

fn add_edges<'a>(chain: &'a Chain, behind: &mut Successors<'a>) {
    let mut note = |one: u64, other: u64, kind: Dependency| {
        if one != other {
            behind.entry(one).or_default().entry(other).or_insert((kind, chain.key.as_str()));
        }
    };
    let mut writer = None;
    let mut readers = Vec::new();
    for version in &chain.versions {
        if let Some(next) = version.writer {
            if let Some(before) = writer {
                note(before, next, Dependency::WriteWrite);
            }
            for reader in readers.drain(..) {
                note(reader, next, Dependency::ReadWrite);
            }
            writer = Some(next);
        }
        for &reader in &version.readers {
            if let Some(before) = writer {
                note(before, reader, Dependency::WriteRead);
            }
            readers.push(reader);
        }
    }
}

/// The shortest cycle through an operation.
fn cycle_through(first: u64, behind: &Successors<'_>) -> Option<Cycle> {
    let mut from = BTreeMap::new();
    let mut next = VecDeque::from([first]);
    while let Some(operation) = next.pop_front() {
        for &other in behind.get(&operation).into_iter().flat_map(BTreeMap::keys) {
            if from.contains_key(&other) {
                continue;
            }
            from.insert(other, operation);
            if other == first {
                return Some(cycle_of(first, &from, behind));
            }
            next.push_back(other);
        }
    }
    None
}

fn cycle_of(first: u64, from: &BTreeMap<u64, u64>, behind: &Successors<'_>) -> Cycle {
    let mut steps = Vec::new();
    let mut other = first;
    loop {
        let operation = from[&other];
        let (kind, key) = behind[&operation][&other];
        steps.push(Step { operation, kind, key: key.to_owned() });
        if operation == first {
            steps.reverse();
            return Cycle { steps };
        }
        other = operation;
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Dependency::WriteRead => "wrote what the next one read",
            Dependency::WriteWrite => "wrote what the next one replaced",
            Dependency::ReadWrite => "read what the next one replaced",
        })
    }
}

impl fmt::Display for Cycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "dependency cycle:")?;
        for Step { operation, kind, key } in &self.steps {
            write!(f, " operation {operation} {kind} under key {key:?};")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key's versions, as writer and readers. Writer 0 is irrelevant.
    fn chain(key: &str, versions: &[(u64, &[u64])]) -> Chain {
        let version = |&(writer, readers): &(u64, &[u64])| Version {
            writer: Some(writer).filter(|&writer| writer != 0),
            readers: readers.to_vec(),
        };
        Chain { key: key.to_owned(), versions: versions.iter().map(version).collect() }
    }

    fn operations(chains: &[Chain]) -> Vec<u64> {
        let cycle = cycle(chains);
        cycle.map_or(Vec::new(), |cycle| cycle.steps.iter().map(|step| step.operation).collect())
    }

    #[test]
    fn fractured_read_is_not_serializable() {
        let whole = [chain("x", &[(0, &[]), (1, &[2])]), chain("y", &[(0, &[]), (1, &[2])])];
        let half = [chain("x", &[(0, &[2]), (1, &[])]), chain("y", &[(0, &[]), (1, &[2])])];
        assert_eq!(cycle(&whole), None);
        assert_eq!(operations(&half), [1, 2]);
        let text = cycle(&half).unwrap().to_string();
        assert!(text.ends_with(
            "operation 1 wrote what the next one read under key \"y\"; operation 2 read what the next one \
             replaced under key \"x\";"
        ));
    }

    #[test]
    fn write_skew_is_not_serializable() {
        let skewed = [chain("x", &[(0, &[2]), (1, &[])]), chain("y", &[(0, &[1]), (2, &[])])];
        assert_eq!(operations(&skewed), [1, 2]);
        let in_turn = [chain("x", &[(0, &[]), (1, &[2])]), chain("y", &[(0, &[1]), (2, &[])])];
        assert_eq!(cycle(&in_turn), None);
        let crossed = [chain("x", &[(1, &[]), (2, &[])]), chain("y", &[(2, &[]), (0, &[]), (1, &[])])];
        assert_eq!(operations(&crossed), [1, 2], "others may have written between them");
    }

    #[test]
    fn shortest_cycle_is_reported() {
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
    fn serial_histories_are_serializable() {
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
        assert_eq!(cycle(&chains), None);
    }
}
