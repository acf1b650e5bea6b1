//! Tests of `routes`.

use evenkeel_sim::cluster::{CLIENTS_TABLE, Catalogue, PlannedPartition, Shape, Table};
use evenkeel_sim::routes::{Part, Routes};
use std::collections::BTreeSet;

const TABLE: u64 = 7;

fn shape() -> Shape {
    Shape {
        nodes: 3,
        cores: 1,
        partitions: 3,
        keys: 2,
        segments: (0, 0),
        cache_bytes: 0,
        padding_bytes: 0,
        items: None,
        is_encrypted: false,
        hides_pauses: false,
        round_trips_ms: None,
        link_bytes_per_second: None,
        region: None,
        throttle: evenkeel_sim::cluster::Throttle::None,
    }
}

/// A catalogue with these partitions of the clients' table, each from one key up to another.
fn catalogue(parts: &[(usize, Option<usize>, Option<usize>)]) -> Catalogue {
    let encoded = |key: usize| shape().encoded(key);
    let planned = |&(partition, from, to): &(usize, Option<usize>, Option<usize>)| {
        let lower = from.map_or(Vec::new(), encoded);
        let part = Part { table: TABLE, lower, upper: to.map(encoded), ..Part::default() };
        (partition, PlannedPartition { part, members: Vec::new(), is_made: true, is_splitting: false })
    };
    let mut catalogue = Catalogue::default();
    catalogue.tables.insert(CLIENTS_TABLE, Table { id: TABLE, is_ready: true });
    catalogue.partitions.extend(parts.iter().map(planned));
    catalogue
}

fn owners(parts: &[(usize, Option<usize>, Option<usize>)]) -> Vec<usize> {
    Routes::read(&shape(), &catalogue(parts)).unwrap().owners
}

#[test]
fn keys_belong_to_children_as_soon_as_these_are_listed() {
    assert_eq!(owners(&[(4, None, Some(2)), (5, Some(2), None)]), [4, 4, 5, 5, 5, 5]);
    let split = [(4, None, Some(2)), (6, Some(2), Some(3)), (7, Some(3), None)];
    assert_eq!(owners(&split), [4, 4, 6, 7, 7, 7]);
    let both = [(5, Some(2), None)].into_iter().chain(split).collect::<Vec<_>>();
    assert_eq!(owners(&both), owners(&split), "the catalogue was read while it changed");
    let routes = Routes::read(&shape(), &catalogue(&both)).unwrap();
    assert_eq!(routes.first_keys(), [0, 2, 3]);
    assert_eq!(routes.partitions(), &BTreeSet::from([4, 6, 7]));
}

#[test]
fn a_key_with_no_owner_or_two_is_reported() {
    let read = |parts: &[_]| Routes::read(&shape(), &catalogue(parts));
    for parts in [
        &[(4, Some(1), None)][..],
        &[],
        &[(4, None, Some(2)), (5, Some(3), None)],
        &[(4, None, Some(3)), (5, Some(2), None)],
        &[(4, None, Some(2)), (5, Some(2), Some(5))],
    ] {
        assert!(read(parts).is_err(), "{parts:?}");
    }
    assert_eq!(Routes::read(&shape(), &Catalogue::default()), Ok(Routes::default()));
}

#[test]
fn only_partitions_of_one_table_share_keys() {
    let part = |table, lower: u8, upper: Option<u8>| Part {
        table,
        lower: vec![lower],
        upper: upper.map(|upper| vec![upper]),
        ..Part::default()
    };
    let whole = part(1, 4, Some(8));
    for (other, shares) in [
        (part(1, 4, Some(6)), true),
        (part(1, 7, None), true),
        (part(1, 8, None), false),
        (part(1, 2, Some(4)), false),
        (part(2, 4, Some(8)), false),
    ] {
        assert_eq!((whole.overlaps(&other), other.overlaps(&whole)), (shares, shares), "{other:?}");
    }
    assert!(whole.owns(&[4]) && whole.owns(&[7, 9]) && !whole.owns(&[8]) && !whole.owns(&[3, 9]));
}
