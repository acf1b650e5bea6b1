//! A partition's descendants are found by following its splits.

use super::history::{CLUSTER, Fixture, History, random_table, whole};
use evenkeel_archive::{RebuildError, children};
use evenkeel_host::memory::{Random, seeds};
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::PartitionRow;

#[test]
fn the_children_of_a_partition_are_those_that_were_not_split_again() {
    for seed in seeds(20) {
        let (random, fixture) = (&mut Random(seed), Fixture::new(seed));
        let table = random_table(random, 9);
        for history in &table {
            let (steps, half) = (history.steps.len(), history.steps.len() / 2);
            fixture.put([history.log_of(0, half), history.log_of(half, steps)]);
            if random.once_in(2) {
                fixture.put(history.base(random.below(steps as u64) as usize, 1, true));
            }
        }
        let mut expected: Vec<&PartitionRow> =
            table.iter().filter(|history| !history.is_over).map(|history| &history.row).collect();
        expected.sort_by(|one, other| one.lower.cmp(&other.lower));
        let found = fixture.run(children(&fixture.store, CLUSTER, whole(1))).unwrap();
        assert_eq!(found.iter().collect::<Vec<_>>(), expected, "seed={seed}");
    }
}

#[test]
fn a_corrupt_split_entry_counts_only_if_another_object_has_it() {
    let (fixture, mut history) = (Fixture::new(1), History::new(whole(1)));
    history.write(Timestamp(1), &[], &[]);
    let halves = history.split(vec![7], [2, 3]).map(|half| half.row);
    let (name, object) = history.log_of(1, 2);
    fixture.put([(name.clone(), object)]);
    assert!(fixture.store.damage(&name, 4321));
    let find = || fixture.run(children(&fixture.store, CLUSTER, whole(1)));
    assert!(matches!(find(), Err(RebuildError::Corrupt { name: corrupt, .. }) if corrupt == name));
    fixture.put([history.log_of(0, 2)]);
    assert_eq!(find().unwrap(), halves);
}
