//! Command-line syntax of workloads, keys and sizes: `ycsb-a`, `get=90,put=10`; `zipfian:0.9`; `100..4096`.

use crate::operation::{Kind, Sizes};
use crate::plan::{Keys, Workload};
use std::str::FromStr;

/// YCSB's default.
const EXPONENT: f64 = 0.99;
/// Largest item, by DynamoDB's rules.
const ITEM_BYTES_MAX: u32 = 400 * 1024;
/// Maximum items per query or scan, as in YCSB.
const RANGE_ITEMS_MAX: u32 = 100;
/// DynamoDB's limit for a batch write.
const BATCH_ITEMS: u32 = 25;

/// A YCSB workload (Cooper et al., "Benchmarking cloud serving systems with YCSB", 2010).
struct Ycsb {
    name: &'static str,
    kinds: &'static [(Kind, u32)],
    keys: Keys,
    /// Percentage of puts that insert new items.
    inserts_percent: u32,
}

const fn ycsb(name: &'static str, kinds: &'static [(Kind, u32)], keys: Keys, inserts_percent: u32) -> Ycsb {
    Ycsb { name, kinds, keys, inserts_percent }
}

const ZIPFIAN: Keys = Keys::Zipfian { exponent: EXPONENT };
const LATEST: Keys = Keys::Latest { exponent: EXPONENT };

const YCSB: [Ycsb; 6] = [
    ycsb("ycsb-a", &[(Kind::Get, 50), (Kind::Put, 50)], ZIPFIAN, 0),
    ycsb("ycsb-b", &[(Kind::Get, 95), (Kind::Put, 5)], ZIPFIAN, 0),
    ycsb("ycsb-c", &[(Kind::Get, 100)], ZIPFIAN, 0),
    ycsb("ycsb-d", &[(Kind::Get, 95), (Kind::Put, 5)], LATEST, 100),
    ycsb("ycsb-e", &[(Kind::Query, 95), (Kind::Put, 5)], ZIPFIAN, 100),
    ycsb("ycsb-f", &[(Kind::Get, 50), (Kind::ReadModifyWrite, 50)], ZIPFIAN, 0),
];

impl FromStr for Workload {
    type Err = String;

    /// Parses a YCSB workload name, or weighted operation kinds, which use uniform keys.
    fn from_str(text: &str) -> Result<Workload, String> {
        let (kinds, keys, inserts_percent) = match YCSB.iter().find(|known| known.name == text) {
            Some(known) => (known.kinds.to_vec(), known.keys, known.inserts_percent),
            None if text.contains('=') => (weights(text)?, Keys::Uniform, 0),
            None => {
                let names = YCSB.map(|known| known.name).join(", ");
                return Err(format!("unknown workload {text:?}; use {names}, or a mix like get=90,put=10"));
            }
        };
        Ok(Workload::Mix {
            kinds,
            keys,
            inserts_percent,
            range_items_max: RANGE_ITEMS_MAX,
            batch_items: BATCH_ITEMS,
        })
    }
}

/// `get=90,put=10`
fn weights(text: &str) -> Result<Vec<(Kind, u32)>, String> {
    let mut kinds: Vec<(Kind, u32)> = Vec::new();
    for part in text.split(',') {
        let (kind, weight) =
            part.split_once('=').ok_or_else(|| format!("{part:?} has no weight; write it like get=90"))?;
        let (kind, weight): (Kind, u32) = (kind.trim().parse()?, number(weight)?);
        if kinds.iter().any(|(known, _)| *known == kind) {
            return Err(format!("{kind} has two weights"));
        }
        kinds.push((kind, weight));
    }
    kinds.retain(|(_, weight)| *weight > 0);
    if kinds.is_empty() { Err("all weights are 0".to_owned()) } else { Ok(kinds) }
}

/// The syntax of key distributions.
const KEYS: &str = "uniform, zipfian, zipfian:0.9, latest, sequential, and hot:20:80 for 80 % of the operations on \
                    20 % of the items";

impl FromStr for Keys {
    type Err = String;

    fn from_str(text: &str) -> Result<Keys, String> {
        match text.split(':').collect::<Vec<&str>>()[..] {
            ["uniform"] => Ok(Keys::Uniform),
            ["sequential"] => Ok(Keys::Sequential),
            ["zipfian"] => Ok(ZIPFIAN),
            ["zipfian", given] => Ok(Keys::Zipfian { exponent: exponent(given)? }),
            ["latest"] => Ok(LATEST),
            ["latest", given] => Ok(Keys::Latest { exponent: exponent(given)? }),
            ["hot", items, operations] => {
                let (items_percent, operations_percent) = (percent(items)?, percent(operations)?);
                Ok(Keys::HotSpot { items_percent, operations_percent })
            }
            _ => Err(format!("unknown key distribution {text:?}; available: {KEYS}")),
        }
    }
}

fn exponent(text: &str) -> Result<f64, String> {
    let given = text.parse().ok().filter(|given: &f64| *given > 0.0 && *given < 1.0);
    given.ok_or_else(|| format!("the exponent {text:?} is not between 0 and 1"))
}

fn percent(text: &str) -> Result<f64, String> {
    let given = text.parse().ok().filter(|given: &f64| *given > 0.0 && *given <= 100.0);
    given.ok_or_else(|| format!("{text:?} is not a percentage between 0 and 100"))
}

impl FromStr for Sizes {
    type Err = String;

    /// `1024`, `100..4096`, or sizes with their weights: `100:90,4096:10`.
    fn from_str(text: &str) -> Result<Sizes, String> {
        if let Some((least, most)) = text.split_once("..") {
            let (least, most) = (size(least)?, size(most)?);
            if least > most {
                return Err(format!("{least} is more than {most}"));
            }
            return Ok(Sizes::Between(least, most));
        }
        if !text.contains(':') {
            return size(text).map(Sizes::Fixed);
        }
        let sizes = text.split(',').map(|part| {
            let (bytes, weight) = part
                .split_once(':')
                .ok_or_else(|| format!("{part:?} has no weight; write it like 100:90,4096:10"))?;
            Ok((size(bytes)?, number(weight)?))
        });
        let sizes = sizes.collect::<Result<Vec<(u32, u32)>, String>>()?;
        if sizes.iter().all(|(_, weight)| *weight == 0) {
            return Err("all weights are 0".to_owned());
        }
        Ok(Sizes::Weighted(sizes))
    }
}

fn size(text: &str) -> Result<u32, String> {
    let given = number(text)?;
    if !(1..=ITEM_BYTES_MAX).contains(&given) {
        return Err(format!("items have 1 to {ITEM_BYTES_MAX} bytes, not {given}"));
    }
    Ok(given)
}

fn number(text: &str) -> Result<u32, String> {
    text.trim().parse().map_err(|_| format!("{text:?} is not an integer"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_are_known_by_their_names_or_written_as_weights() {
        let mix = |text: &str| match text.parse::<Workload>() {
            Ok(Workload::Mix { kinds, keys, inserts_percent, .. }) => (kinds, keys, inserts_percent),
            other => panic!("{text}: {other:?}"),
        };
        assert_eq!(mix("ycsb-a"), (vec![(Kind::Get, 50), (Kind::Put, 50)], ZIPFIAN, 0));
        assert_eq!(mix("ycsb-d"), (vec![(Kind::Get, 95), (Kind::Put, 5)], LATEST, 100));
        assert_eq!(mix("ycsb-e"), (vec![(Kind::Query, 95), (Kind::Put, 5)], ZIPFIAN, 100));
        let own = vec![(Kind::GetAny, 9), (Kind::BatchPut, 1)];
        assert_eq!(mix("get-any=9,batch-put=1,scan=0"), (own, Keys::Uniform, 0));
    }

    #[test]
    fn keys_and_sizes_are_read() {
        for (text, keys) in [
            ("uniform", Keys::Uniform),
            ("zipfian", Keys::Zipfian { exponent: 0.99 }),
            ("zipfian:0.5", Keys::Zipfian { exponent: 0.5 }),
            ("latest:0.9", Keys::Latest { exponent: 0.9 }),
            ("hot:20:80", Keys::HotSpot { items_percent: 20.0, operations_percent: 80.0 }),
            ("sequential", Keys::Sequential),
        ] {
            assert_eq!(text.parse(), Ok(keys));
        }
        for (text, sizes) in [
            ("1024", Sizes::Fixed(1024)),
            ("100..4096", Sizes::Between(100, 4096)),
            ("100:90,4096:10", Sizes::Weighted(vec![(100, 90), (4096, 10)])),
        ] {
            assert_eq!(text.parse(), Ok(sizes));
        }
    }

    #[test]
    fn invalid_input_is_rejected_with_a_reason() {
        let workload = |text: &str| text.parse::<Workload>().unwrap_err();
        let keys = |text: &str| text.parse::<Keys>().unwrap_err();
        let sizes = |text: &str| text.parse::<Sizes>().unwrap_err();
        for (refused, reason) in [
            (workload("ycsb-z"), "use ycsb-a, ycsb-b"),
            (workload("get=90,put"), "\"put\" has no weight"),
            (workload("get=90,gets=1"), "unknown operation \"gets\""),
            (workload("get=90,get=1"), "get has two weights"),
            (workload("get=-1"), "not an integer"),
            (workload("get=0"), "all weights are 0"),
            (keys("zipf"), "available: uniform, zipfian"),
            (keys("zipfian:1"), "between 0 and 1"),
            (keys("hot:20"), "on 20 % of the items"),
            (keys("hot:0:80"), "not a percentage"),
            (sizes("0"), "1 to 409600 bytes"),
            (sizes("9..3"), "9 is more than 3"),
            (sizes("100:90,50"), "\"50\" has no weight"),
            (sizes("100:0"), "all weights are 0"),
            (sizes("1k"), "not an integer"),
        ] {
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
