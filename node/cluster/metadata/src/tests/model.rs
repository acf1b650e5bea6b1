//! Checks a map against a plain list under random table creations, splits, leader changes and drops.

use super::{PARTS, follow, place, put_partition, put_table};
use crate::Map;
use evenkeel_model::catalogue::{partition_key, table_key};
use evenkeel_model::{Ballot, PartitionId, TableId};
use evenkeel_wire::message::PartitionLocation;
use proptest::prelude::*;

const NAMES: [&str; 4] = ["berths", "boats", "buoys", "captains"];

/// An event on a table. Splits and route updates apply to the partition that owns a key.
#[derive(Clone, Copy, Debug)]
enum Event {
    Made,
    Dropped,
    Split,
    Led { version: u32 },
}

#[derive(Clone, Debug, PartialEq)]
struct ModelEntry {
    table: u64,
    id: u64,
    lower: Vec<u8>,
    version: u32,
}

/// What the map should hold.
#[derive(Default)]
struct List {
    tables: [Option<u64>; NAMES.len()],
    partitions: Vec<ModelEntry>,
    last_id: u64,
}

impl List {
    /// The last partition of a table that matches the predicate.
    fn last(&self, table: u64, is_wanted: impl Fn(&[u8]) -> bool) -> Option<&ModelEntry> {
        let own = self.partitions.iter().filter(|listed| listed.table == table && is_wanted(&listed.lower));
        own.max_by(|one, other| one.lower.cmp(&other.lower))
    }

    fn fresh_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn add(&mut self, map: &mut Map, table: u64, lower: &[u8]) {
        let id = self.fresh_id();
        let version = 0;
        put_partition(map, table, id, lower);
        self.partitions.push(ModelEntry { table, id, lower: lower.to_vec(), version });
    }

    fn remove(&mut self, map: &mut Map, is_over: impl Fn(&ModelEntry) -> bool) {
        let over = self.partitions.extract_if(.., |listed| is_over(listed));
        for listed in over {
            map.remove(&partition_key(PartitionId(listed.id)));
        }
    }

    /// Applies an event to the list and the map.
    fn change(&mut self, map: &mut Map, event: Event, name: usize, key: &[u8]) {
        let former = self.tables[name];
        let owner = former.and_then(|table| self.last(table, |lower| lower <= key)).cloned();
        match (event, owner) {
            (Event::Made, _) => {
                let table = self.fresh_id();
                self.tables[name] = Some(table);
                self.add(map, table, b"");
                put_table(map, table, NAMES[name]);
                self.remove(map, |listed| Some(listed.table) == former);
            }
            (Event::Dropped, Some(owner)) => {
                self.tables[name] = None;
                map.remove(&table_key(NAMES[name]));
                self.remove(map, |listed| listed.table == owner.table);
            }
            (Event::Split, Some(owner)) if owner.lower != key => {
                self.add(map, owner.table, &owner.lower);
                self.add(map, owner.table, key);
                self.remove(map, |listed| listed.id == owner.id);
            }
            (Event::Led { version }, Some(owner)) => {
                let known = map.owner(TableId(owner.table), key).unwrap();
                let mut word = known.word;
                (word.version, word.ballot) = (version, Ballot { round: 1, replica: 2 });
                let is_new =
                    map.merge_route(&PartitionLocation { word, copies: vec![place(version)], ..known });
                assert_eq!(is_new, version > owner.version);
                let listed = self.partitions.iter_mut().find(|listed| listed.id == owner.id);
                listed.unwrap().version = version.max(owner.version);
            }
            (Event::Dropped | Event::Split | Event::Led { .. }, _) => {}
        }
    }

    fn check(&self, map: &Map, keys: &[Vec<u8>]) {
        let found = |found: Option<PartitionLocation>| {
            found.map(|PartitionLocation { table, lower, word, .. }| ModelEntry {
                table: table.0,
                id: word.partition.0,
                lower,
                version: word.version,
            })
        };
        for table in self.tables.iter().copied().flatten() {
            for key in keys.iter().map(Vec::as_slice) {
                let owner = self.last(table, |lower| lower <= key);
                assert_eq!(found(map.owner(TableId(table), key)).as_ref(), owner);
                let below = self.last(table, |lower| lower < key);
                assert_eq!(found(map.below(TableId(table), Some(key))).as_ref(), below);
            }
            assert_eq!(found(map.below(TableId(table), None)).as_ref(), self.last(table, |_| true));
            self.check_order(map, table, keys);
        }
        let tables = self.tables.iter().flatten().count();
        assert_eq!((map.table_count(), map.partition_count()), (tables, self.partitions.len()));
    }

    /// Checks exact, successor and range queries at these keys.
    fn check_order(&self, map: &Map, table: u64, keys: &[Vec<u8>]) {
        let own = self.partitions.iter().filter(|listed| listed.table == table);
        let mut begins: Vec<&[u8]> = own.map(|listed| listed.lower.as_slice()).collect();
        begins.sort_unstable();
        let table = TableId(table);
        let begin = |found: PartitionLocation| found.lower;
        for (key, upper) in keys.iter().zip(keys.iter().skip(1)).step_by(8) {
            let at = begins.partition_point(|begin| *begin < key.as_slice());
            let is_there = begins.get(at) == Some(&key.as_slice());
            let (owned, above) = begins.split_at(at + usize::from(is_there));
            assert_eq!(map.get(table, key).is_some(), is_there);
            assert_eq!(map.ceiling(table, key).map(begin).as_deref(), begins.get(at).copied());
            assert_eq!(map.above(table, key).map(begin).as_deref(), above.first().copied());
            let with_prefix = above.iter().take_while(|begin| begin.starts_with(key));
            let expected = owned.last().into_iter().chain(with_prefix).copied();
            assert!(map.with_prefix(table, key).map(begin).eq(expected));
            if key < upper {
                let below = above.iter().take_while(|begin| **begin < upper.as_slice());
                let expected = owned.last().into_iter().chain(below).copied();
                assert!(map.between(table, key, Some(upper)).map(begin).eq(expected));
            }
        }
    }
}

fn events() -> impl Strategy<Value = Vec<(Event, usize, Vec<u8>)>> {
    let event = prop_oneof![
        1 => Just(Event::Made),
        1 => Just(Event::Dropped),
        30 => Just(Event::Split),
        10 => (1u32..9).prop_map(|version| Event::Led { version }),
    ];
    // A small alphabet, so that many keys are prefixes of each other.
    let key = prop::collection::vec(prop::sample::select(vec![0u8, 1, 7, 128, 255]), 0..6);
    prop::collection::vec((event, 0..NAMES.len(), key), 1..300)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_map_matches_the_model_and_a_follower_converges(past in events()) {
        let mut list = List::default();
        let mut map = Map::new();
        let mut follower = Map::new();
        let keys: Vec<Vec<u8>> = past.iter().map(|(_, _, key)| key.clone()).collect();
        for (at, (event, name, key)) in past.into_iter().enumerate() {
            list.change(&mut map, event, name, &key);
            if at % 100 == 50 {
                follow(&mut follower, &map);
                list.check(&follower, &keys);
            }
        }
        list.check(&map, &keys);
        follow(&mut follower, &map);
        list.check(&follower, &keys);
        prop_assert_eq!(follow(&mut follower, &map), PARTS.len(), "equal maps ask once for each part");
    }
}
