//! Errors on request, with which `evenkeel dev` exercises an application's retries.
//!
//! Only a program that starts a router in its own process can enable them. No file, variable or flag of
//! `evenkeel router` leads here.
//!
//! All workers share one counter per rule, and the decision is a hash of the seed and that counter. So the same sequence
//! of requests gets the same errors on any connections. A request that gets an error has had no effect.

use evenkeel_dynamodb::Operation;
use evenkeel_dynamodb::operation::Class;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use xxhash_rust::xxh3::xxh3_128_with_seed;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    Throttle,
    Internal,
    Conflict,
    Unprocessed,
}

const KINDS: [(&str, FaultKind); 4] = [
    ("throttle", FaultKind::Throttle),
    ("500", FaultKind::Internal),
    ("conflict", FaultKind::Conflict),
    ("unprocessed", FaultKind::Unprocessed),
];

impl FaultKind {
    /// Whether DynamoDB can answer this operation so.
    fn is_possible(self, operation: Operation) -> bool {
        match self {
            FaultKind::Throttle | FaultKind::Internal => true,
            FaultKind::Conflict => {
                let is_write = matches!(operation.class(), Class::WritesItems | Class::Statements);
                is_write && operation != Operation::BatchWriteItem || operation == Operation::TransactGetItems
            }
            FaultKind::Unprocessed => {
                matches!(operation, Operation::BatchWriteItem | Operation::BatchGetItem)
            }
        }
    }
}

/// Whether an operation reads or writes a table's items, and so uses its throughput.
pub(crate) fn is_on_items(operation: Operation) -> bool {
    matches!(operation.class(), Class::ReadsItems | Class::WritesItems | Class::Statements)
        && operation != Operation::GetRecords
}

/// One `KIND=SHARE[,OPERATION...][,seed=N]`.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct InjectionRule {
    kind: FaultKind,
    /// From 0 to 1.
    share: f64,
    operations: Vec<Operation>,
    seed: u64,
}

impl FromStr for InjectionRule {
    type Err = String;

    fn from_str(text: &str) -> Result<InjectionRule, String> {
        let mut parts = text.split(',').map(str::trim);
        let (name, share) = parts
            .next()
            .and_then(|first| first.split_once('='))
            .ok_or("expected KIND=SHARE[,OPERATION...][,seed=N], such as throttle=10%,PutItem")?;
        let Some(&(_, kind)) = KINDS.iter().find(|(known, _)| *known == name) else {
            return Err(format!("{name:?} is not one of {}", KINDS.map(|(known, _)| known).join(", ")));
        };
        let share = parse_share(share)?;
        let possible = || Operation::ALL.iter().copied().filter(|operation| kind.is_possible(*operation));
        let mut operations = Vec::new();
        let mut seed = None;
        for part in parts {
            if let Some(number) = part.strip_prefix("seed=") {
                let number = number.parse().map_err(|_| format!("seed {number:?} is not a whole number"))?;
                if seed.replace(number).is_some() {
                    return Err("the seed is given twice".to_owned());
                }
                continue;
            }
            let operation = parse_operation(part)?;
            if !kind.is_possible(operation) {
                let names = possible().map(Operation::name).collect::<Vec<_>>().join(", ");
                return Err(format!("{name} does not apply to {part}, only to {names}"));
            }
            operations.push(operation);
        }
        if operations.is_empty() {
            operations.extend(possible().filter(|operation| is_on_items(*operation)));
        }
        Ok(InjectionRule { kind, share, operations, seed: seed.unwrap_or(0) })
    }
}

fn parse_share(text: &str) -> Result<f64, String> {
    let share = match text.strip_suffix('%') {
        Some(percent) => percent.parse::<f64>().map(|percent| percent / 100.0),
        None => text.parse(),
    };
    match share {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err(format!("share {text:?} is not from 0% to 100%, or from 0 to 1")),
    }
}

fn parse_operation(name: &str) -> Result<Operation, String> {
    let found = Operation::ALL.iter().copied().find(|operation| operation.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        format!("{name:?} is neither an operation, such as PutItem, nor seed=N; repeat the option for another kind")
    })
}

/// Decides which requests fail.
#[derive(Debug)]
#[non_exhaustive]
pub struct Injector {
    /// Each rule, and the number of requests for its operations so far.
    rules: Vec<(InjectionRule, AtomicU64)>,
}

impl Injector {
    pub fn new(rules: &[InjectionRule]) -> Injector {
        Injector { rules: rules.iter().map(|rule| (rule.clone(), AtomicU64::new(0))).collect() }
    }

    /// The fault for the next request. Of the rules that select it, the first applies.
    pub(crate) fn draw(&self, operation: Operation) -> Option<Fault> {
        let mut fault = None;
        for (position, (rule, requests)) in (0u64..).zip(&self.rules) {
            if !rule.operations.contains(&operation) {
                continue;
            }
            // With the position, rules that have the same seed select independently.
            let input = [position, requests.fetch_add(1, Ordering::Relaxed)].map(u64::to_le_bytes);
            let hash = xxh3_128_with_seed(input.as_flattened(), rule.seed);
            let fraction = f64::from(hash as u32) / (f64::from(u32::MAX) + 1.0);
            if fraction < rule.share {
                fault.get_or_insert(Fault { kind: rule.kind, choice: (hash >> 64) as u32 });
            }
        }
        fault
    }
}

/// What is injected into one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub kind: FaultKind,
    /// Random bits that select among the request's items.
    choice: u32,
}

impl Fault {
    /// Selects one of `count` items.
    pub fn pick(self, count: usize) -> usize {
        (self.choice & 0xFFFF) as usize % count
    }

    /// Whether this item of a batch stays unprocessed. Some do, but never all, as in DynamoDB.
    pub fn withholds(self, index: usize, count: usize) -> bool {
        if self.kind != FaultKind::Unprocessed || count < 2 {
            return false;
        }
        let withheld = 1 + (self.choice >> 16) as usize % (count - 1);
        (index + self.pick(count)) % count < withheld
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draws(rules: &[&str], operation: Operation) -> Vec<Option<Fault>> {
        let rules: Vec<InjectionRule> = rules.iter().map(|rule| rule.parse().unwrap()).collect();
        let injector = Injector::new(&rules);
        (0..2000).map(|_| injector.draw(operation)).collect()
    }

    #[test]
    fn a_seed_selects_a_repeatable_share_of_the_chosen_operations() {
        let puts = |rule| draws(&[rule], Operation::PutItem);
        assert_eq!(puts("500=25%,seed=7"), puts("500=0.25,PutItem,seed=7"));
        assert_ne!(puts("500=25%,seed=7"), puts("500=25%,seed=8"));
        let count = |rule| puts(rule).iter().flatten().count();
        assert!((430..570).contains(&count("500=25%")));
        assert_eq!(["500=0", "500=1", "500=1,GetItem", "unprocessed=1"].map(count), [0, 2000, 0, 0]);
        assert!(draws(&["throttle=1"], Operation::CreateTable).iter().all(Option::is_none));
        let both = draws(&["500=50%", "throttle=50%"], Operation::PutItem);
        assert!((1400..1600).contains(&both.iter().flatten().count()));
    }

    #[test]
    fn some_items_of_a_batch_are_withheld_but_never_all() {
        for fault in draws(&["unprocessed=1"], Operation::BatchGetItem).into_iter().flatten() {
            assert!(!fault.withholds(0, 1));
            for count in [2, 3, 25, 100] {
                let withheld = (0..count).filter(|index| fault.withholds(*index, count)).count();
                assert!((1..count).contains(&withheld), "{withheld} of {count}");
            }
        }
    }

    #[test]
    fn a_rule_that_cannot_work_is_rejected_with_the_reason() {
        for (rule, reason) in [
            ("throttle", "expected KIND=SHARE"),
            ("slow=1", "not one of throttle, 500, conflict, unprocessed"),
            ("500=10", "not from 0% to 100%"),
            ("500=NaN", "not from 0% to 100%"),
            ("500=1,Put", "neither an operation"),
            ("500=1,seed=-1", "not a whole number"),
            ("500=1,seed=1,seed=2", "twice"),
            ("unprocessed=1,PutItem", "only to BatchGetItem, BatchWriteItem"),
            ("conflict=1,GetItem", "does not apply to GetItem"),
            ("conflict=1,BatchWriteItem", "does not apply"),
        ] {
            let error = rule.parse::<InjectionRule>().unwrap_err();
            assert!(error.contains(reason), "{rule}: {error}");
        }
    }
}
