//! A partition that resumes from a replica which is behind its archive.

use super::world::*;
use evenkeel_archive::{ArchiverError, RebuildLimit};
use evenkeel_host::memory::StoreFaults;
use evenkeel_model::Timestamp;

/// Returns the only core that is left, and a time at which the table had an item that this core lacks.
fn resume_behind_the_archive(world: &mut World) -> (usize, Timestamp) {
    world.topic.store.set_faults(StoreFaults::default());
    (0..5).for_each(|_| world.write(11, "kept"));
    world.pass(SECOND);
    let last = (world.owner(11).0 + 1) % 3;
    world.crash(last);
    (0..40).for_each(|_| world.write(12, "lost"));
    let time = world.now();
    world.archive_up_to(11, time);
    (0..3).filter(|core| *core != last).for_each(|core| world.crash(core));
    world.pass(SECOND);
    world.start(last);
    world.run(world.shard(last).resume_alone(ID, GENERATION)).unwrap();
    (last, time)
}

#[test]
fn an_accepted_loss_leaves_a_gap_and_keeps_the_lost_writes_restorable() {
    // The new log ends before the archive's end, or after it.
    for count in [1, 60] {
        let mut world = World::without_checks(count);
        let (last, time) = resume_behind_the_archive(&mut world);
        let archiver = world.core(last).archiver.clone();
        archiver.accept_loss(ID);
        world.set_down();
        let in_gap = world.now();
        (0..count).for_each(|_| world.write(13, "new"));
        world.write(14, "new");
        world.topic.store.set_faults(StoreFaults::default());
        world.until_archived();
        let now = world.now();
        world.archive_up_to(11, now);
        let items =
            |time| world.rebuild(&wanted(&world.owner(11).1, RebuildLimit::Time(time))).unwrap().items;
        assert_eq!([items(time), items(now)], [2, 3]);
        assert!(matches!(
            world.run(archiver.reject_gap(TABLE, in_gap, false)),
            Err(ArchiverError::Failed(_))
        ));
    }
}

#[test]
fn otherwise_the_leader_finds_another_history_and_uploads_nothing() {
    for (count, evidence) in [(1, "beyond the leader's log"), (60, "another entry")] {
        let mut world = World::without_checks(count);
        resume_behind_the_archive(&mut world);
        let names = world.topic.store.names();
        world.set_down();
        (0..count).for_each(|_| world.write(13, "new"));
        world.topic.store.set_faults(StoreFaults::default());
        world.pass(60 * SECOND);
        assert!(world.divergence().is_some_and(|found| found.contains(evidence)), "{:?}", world.divergence());
        assert_eq!(world.topic.store.names(), names);
    }
}
