//! An independent verifier of replica contents.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_partition::{Answer, Verifier};
use evenkeel_storage::Engine;
use evenkeel_storage::tree::compare::KeyRange;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const KEYS: u8 = 100;

/// A verifier that treats one core's data as correct.
#[derive(Default)]
struct TestVerifier {
    right: RefCell<Option<Engine<MemoryDisk, TestRuntime>>>,
    preserve: Cell<u64>,
}

impl Verifier for TestVerifier {
    fn hash_at<'a>(
        &'a self,
        row: &'a PartitionRow,
        point: Slot,
        _: &'a KeyRange,
    ) -> Answer<'a, Option<u128>> {
        let right = self.right.borrow();
        let known = right.as_ref().and_then(|engine| engine.trees().last_consistency_point(row.id));
        let sure = known.filter(|known| known.slot == point).and_then(|known| known.content_hash);
        Box::pin(std::future::ready(sure))
    }

    fn preserve<'a>(&'a self, _row: &'a PartitionRow) -> Answer<'a, ()> {
        self.preserve.set(self.preserve.get() + 1);
        Box::pin(std::future::ready(()))
    }
}

fn filled(seed: u64) -> (World, Rc<TestVerifier>, usize) {
    println!("seed={seed}");
    let judge = Rc::new(TestVerifier::default());
    let mut world = World::with_verifier(seed, 1 << 20, Some(judge.clone()));
    let leader = world.leader();
    for number in 0..KEYS {
        let (partition, item) = (world.partition(leader), item(&"x".repeat(300)));
        let key = [11 + number % 8, number];
        world.run(5 * SECOND, async move { partition.put(&key, &item).await }).unwrap().unwrap();
    }
    world.settle(&[0, 1, 2]);
    (world, judge, leader)
}

#[test]
fn one_correct_replica_against_two() {
    for seed in seeds(9) {
        let (mut world, judge, leader) = filled(seed);
        // The leader itself in every third seed.
        let right = (leader + (seed % 3) as usize) % 3;
        let wrong = [(right + 1) % 3, (right + 2) % 3];
        let (_, items) = world.content(right);
        // Members may also be compared while this is being done.
        judge.right.replace(Some(world.engine(right).clone()));
        // Both get the same wrong item, so the majority is wrong.
        wrong.into_iter().for_each(|core| world.tamper(core, &items[50].0, &items[51].1));
        // A leader that such a comparison found wrong has stepped down, and starts no other.
        try_begin_comparison(&mut world, leader);
        let are_repaired =
            |world: &World| wrong.into_iter().all(|core| world.shard(core).repaired_count() > 0);
        assert!(world.until(60 * SECOND, are_repaired), "{:?}", world.partition(leader).scrub().comparison());
        world.settle(&[0, 1, 2]);
        assert!(world.content(wrong[0]).1 == items, "what is right was replaced");
        assert!(judge.preserve.get() >= 2, "what was wrong is kept first");
    }
}

#[test]
fn replicas_that_agree_at_a_consistency_point_are_reported_once() {
    let (mut world, _, leader) = filled(1);
    begin_comparison(&mut world, leader);
    assert!(world.until(60 * SECOND, |world| world.partition(leader).scrub().comparison().is_over));
    let agreed = world.shard(leader).take_agreements();
    let [agreed] = &agreed[..] else { panic!("{agreed:?}") };
    assert_eq!((agreed.partition, agreed.generation, agreed.copies), (ID, GENERATION, 3));
    let point = world.partition(leader).report().point.unwrap();
    assert_eq!((agreed.point, Some(agreed.content_hash)), (point.slot, point.content_hash));
    assert_eq!(world.shard(leader).take_agreements(), []);

    let (mut world, leader) = World::with_leader(1);
    begin_comparison(&mut world, leader);
    assert!(world.until(60 * SECOND, |world| world.partition(leader).scrub().comparison().is_over));
    assert_eq!(world.shard(leader).take_agreements(), [], "it was not requested");
}
