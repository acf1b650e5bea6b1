//! Checks the memtable against an ordered map, with interleaved pins and folding.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn bytes(text: &str) -> Rc<[u8]> {
    Rc::from(text.as_bytes())
}

fn put(memtable: &mut Memtable, key: &str, image: &str) {
    memtable.change(bytes(key), Some(bytes(image)));
}

fn delete(memtable: &mut Memtable, key: &str) {
    memtable.change(bytes(key), None);
}

type Items = Vec<(Vec<u8>, Vec<u8>)>;

/// The items of a range that deletions do not hide.
fn items<'a>(range: impl Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)>) -> Items {
    range.filter_map(|(key, held)| Some((key.to_vec(), held.as_ref()?.to_vec()))).collect()
}

fn pinned_items(pinned: &Pinned) -> Items {
    items(pinned.range(&[], None))
}

#[test]
fn a_pinned_state_does_not_see_later_changes() {
    let mut memtable = Memtable::default();
    put(&mut memtable, "a", "1");
    put(&mut memtable, "b", "2");
    let pinned = memtable.pin(Slot(2)).unwrap();
    put(&mut memtable, "a", "3");
    delete(&mut memtable, "b");
    assert_eq!(pinned_items(&pinned), [(b"a".to_vec(), b"1".to_vec()), (b"b".to_vec(), b"2".to_vec())]);
    assert_eq!(pinned.slot(), Slot(2));
    assert_eq!(memtable.get(b"a"), Some(&Some(bytes("3"))));
    assert_eq!(memtable.get(b"b"), Some(&None), "the tree need not be asked");
    assert_eq!(memtable.get(b"c"), None);
}

#[test]
fn frozen_generations_are_limited_and_shared_by_pins_of_the_same_state() {
    let mut memtable = Memtable::default();
    let mut pins = Vec::new();
    for round in 0..FROZEN_GENERATIONS_MAX {
        put(&mut memtable, "a", &round.to_string());
        pins.push(memtable.pin(Slot(round as u64)).unwrap());
        pins.push(memtable.pin(Slot(round as u64)).unwrap());
    }
    put(&mut memtable, "b", "2");
    assert_eq!(memtable.pin(Slot(9)).unwrap_err(), TooManyFrozen { max: FROZEN_GENERATIONS_MAX });
    drop(pins);
    put(&mut memtable, "c", "2");
    assert!(memtable.pin(Slot(10)).is_ok());
}

#[test]
fn released_generations_fold_into_one_without_tombstones() {
    let mut memtable = Memtable::default();
    for index in 0..100 {
        put(&mut memtable, &format!("{index:03}"), "x");
    }
    let pinned = memtable.pin(Slot(100)).unwrap();
    for index in 0..90 {
        delete(&mut memtable, &format!("{index:03}"));
    }
    assert_eq!(memtable.len(), 190);
    drop(pinned);
    for _ in 0..40 {
        put(&mut memtable, "zzz", "y");
    }
    assert_eq!(memtable.len(), 11);
    assert!(memtable.frozen.is_empty());
}

#[test]
fn a_pinned_state_shows_only_what_belongs_to_the_memtable() {
    let mut memtable = Memtable::default();
    for key in ["a", "b", "c", "d"] {
        put(&mut memtable, key, key);
    }
    memtable.bounds = KeyBounds { lower: bytes("b"), upper: Some(bytes("d")) };
    let pinned = memtable.pin(Slot(4)).unwrap();
    let keys = |lower: &str, upper: Option<&str>| {
        let items = items(pinned.range(lower.as_bytes(), upper.map(str::as_bytes)));
        items.into_iter().map(|(key, _)| key[0]).collect::<Vec<u8>>()
    };
    assert_eq!((keys("", None), keys("", Some("c"))), (b"bc".to_vec(), b"b".to_vec()));
    assert_eq!((keys("c", Some("z")), keys("d", None)), (b"c".to_vec(), Vec::new()));
}

#[test]
fn split_children_share_old_data_and_change_independently() {
    let mut parent = Memtable::default();
    for index in 0..100 {
        put(&mut parent, &format!("{index:03}"), "old");
    }
    let bytes_before = parent.bytes();
    let early = parent.pin(Slot(100)).unwrap();
    delete(&mut parent, "010");
    let [mut left, mut right] = parent.split(b"050");
    assert!(left.bytes() + right.bytes() <= bytes_before + entry_bytes(b"010", None));
    assert_eq!((left.len(), left.counts_over(Counts::default()).items), (50, 49));
    drop(early);
    // Writes are never folded into generations that the sibling can see.
    for index in 0..100 {
        let half = if index < 50 { &mut left } else { &mut right };
        put(half, &format!("{index:03}"), "new");
    }
    let new = |numbers: std::ops::Range<u32>| -> Items {
        numbers.map(|index| (format!("{index:03}").into_bytes(), b"new".to_vec())).collect()
    };
    let pinned = [left.pin(Slot(150)).unwrap(), right.pin(Slot(150)).unwrap()];
    assert_eq!(pinned.each_ref().map(pinned_items), [new(0..50), new(50..100)]);
    // Each child is independent once the shared generations are flushed.
    left.flushed(&pinned[0]);
    left.unshare();
    assert_eq!((left.len(), left.bounds().clone()), (0, KeyBounds::default()));
    assert_eq!(right.get(b"070"), Some(&Some(bytes("new"))));
}

#[derive(Clone, Debug)]
enum Step {
    Put(u8, u8),
    Delete(u8),
    Pin,
    Unpin(usize),
    Merge(usize),
    Range(u8, Option<u8>, bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0u8..40, any::<u8>()).prop_map(|(key, image)| Step::Put(key, image)),
        4 => (0u8..40).prop_map(Step::Delete),
        1 => Just(Step::Pin),
        2 => any::<usize>().prop_map(Step::Unpin),
        1 => any::<usize>().prop_map(Step::Merge),
        2 => (0u8..45, prop::option::of(0u8..45), any::<bool>()).prop_map(|(a, b, r)| Step::Range(a, b, r)),
    ]
}

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Overlays memtable entries on the same range of a tree.
fn over<'a>(
    tree: &Model,
    held: impl Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)>,
    lower: &[u8],
    upper: Option<&[u8]>,
    reverse: bool,
) -> Items {
    let inside = |key: &[u8]| key >= lower && upper.is_none_or(|upper| key < upper);
    let mut all: Model =
        tree.iter().filter(|(key, _)| inside(key)).map(|(key, image)| (key.clone(), image.clone())).collect();
    for (key, held) in held {
        match held {
            Some(image) => drop(all.insert(key.to_vec(), image.to_vec())),
            None => drop(all.remove(&key[..])),
        }
    }
    let all = all.into_iter();
    if reverse { all.rev().collect() } else { all.collect() }
}

proptest! {
    #[test]
    fn a_memtable_behaves_like_a_map(steps in prop::collection::vec(step(), 1..300)) {
        let mut memtable = Memtable::default();
        let mut model = Model::new();
        let mut tree = Model::new();
        let mut pins: Vec<(Pinned, Model)> = Vec::new();
        for step in steps {
            match step {
                Step::Put(key, image) => {
                    memtable.change(Rc::from([key]), Some(Rc::from([image])));
                    model.insert(vec![key], vec![image]);
                }
                Step::Delete(key) => {
                    memtable.change(Rc::from([key]), None);
                    model.remove(&vec![key]);
                }
                Step::Merge(index) => {
                    if !pins.is_empty() {
                        let (pinned, _) = pins.swap_remove(index % pins.len());
                        if memtable.holds(&pinned) {
                            for (key, held) in pinned.range(&[], None) {
                                match held {
                                    Some(image) => drop(tree.insert(key.to_vec(), image.to_vec())),
                                    None => drop(tree.remove(&key[..])),
                                }
                            }
                            memtable.flushed(&pinned);
                            // An earlier pin would need the earlier tree.
                            pins.clear();
                        }
                    }
                }
                Step::Pin => {
                    if let Ok(pinned) = memtable.pin(Slot(0)) {
                        pins.push((pinned, model.clone()));
                    }
                }
                Step::Unpin(index) => {
                    if !pins.is_empty() {
                        pins.swap_remove(index % pins.len());
                    }
                }
                Step::Range(lower, upper, reverse) => {
                    let lower = [lower];
                    let upper = upper.map(|upper| [upper]);
                    let end = upper.as_ref().map(|upper| upper.as_slice());
                    let found = over(&tree, memtable.range(&lower, end, reverse), &lower, end, reverse);
                    let inside = |key: &Vec<u8>| key.as_slice() >= &lower[..] && end.is_none_or(|end| key.as_slice() < end);
                    let mut expected: Items =
                        model.iter().filter(|(key, _)| inside(key)).map(|(k, v)| (k.clone(), v.clone())).collect();
                    if reverse {
                        expected.reverse();
                    }
                    prop_assert_eq!(found, expected);
                }
            }
            for key in 0..40u8 {
                let found = match memtable.get(&[key]) {
                    Some(held) => held.as_ref().map(|image| image.to_vec()),
                    None => tree.get(&vec![key]).cloned(),
                };
                prop_assert_eq!(found, model.get(&vec![key]).cloned());
            }
            let taken: u64 = memtable
                .newest_first()
                .flat_map(|generation| generation.slice(&[], None).expect("a range"))
                .map(|(key, held)| entry_bytes(key.bytes(), held.as_deref()))
                .sum();
            prop_assert_eq!(memtable.bytes(), taken);
        }
        for (pinned, at_pin) in pins {
            let found = over(&tree, pinned.range(&[], None), &[], None, false);
            prop_assert_eq!(found, at_pin.into_iter().collect::<Items>());
        }
    }
}
