//! What a leader records when its archive seems to lack something.

use super::world::*;
use super::{NEW, new_row};
use evenkeel_archive::names::{GapName, LogName, gaps};
use evenkeel_archive::{RebuildLimit, mutants};
use evenkeel_host::Mutant;
use evenkeel_host::memory::StoreFaults;
use evenkeel_model::{Generation, Source, Timestamp};
use evenkeel_wire::message::{CheckArchive, HoleSearch, SurveyArchive};

/// Whether a restored partition that takes writes reports a gap while its first snapshot is slow.
fn slow_restore_has_gap(latency_ms: u64, mutants: &'static [Mutant]) -> bool {
    let world = World::without_checks(latency_ms);
    world.topic.store.set_faults(StoreFaults::default());
    world.write_all("wanted");
    world.runtime.set_mutants(mutants);
    let time = world.now();
    let source = Source { cluster: CLUSTER, table: TABLE, partition: world.archive_up_to(30, time), time };
    let archiver = world.core(1).archiver.clone();
    world.wait_for("the restore", |_| archiver.loads.begin_with_content(&new_row(), &source).is_ok());
    world
        .topic
        .store
        .set_faults(StoreFaults { latency_ns: latency_ms * 1_000_000, ..StoreFaults::default() });
    let restored = world.shard(1).serving(NEW, Generation::WITH_CONTENT).unwrap();
    world.wait_for("a leader", |_| restored.serves());
    // No shard has the entries before a restored partition's first one.
    let mut survey = SurveyArchive::default();
    for _ in 0..60 {
        world.run(restored.put(&[26], &item("new"))).unwrap();
        let holes = world.run(archiver.surveys.respond(&survey)).holes;
        survey.holes = holes.into_iter().map(|hole| (hole, HoleSearch::Unheld)).collect();
        world.pass(SECOND / 10);
    }
    world.pass(60 * SECOND);
    world.gap_count() > 0
}

#[test]
fn a_slow_restore_has_no_gap() {
    let has_gap = |mutants| [300, 700, 1000, 2000].into_iter().any(|ms| slow_restore_has_gap(ms, mutants));
    assert!(!has_gap(&[]));
    assert!(has_gap(&[mutants::CLOSED_HOLE_RESEEDED]), "mutant not caught");
}

/// Three rounds of writes that only the archive still has. Returns a time after each, and the last log object by then.
fn archived_rounds(world: &World) -> [(Timestamp, String); 3] {
    world.topic.store.set_faults(StoreFaults::default());
    let rounds = ["first", "second", "third"].map(|text| {
        world.write_all(text);
        world.pass(SECOND);
        let time = world.now();
        world.archive_up_to(11, time);
        let names = world.topic.store.names();
        (time, names.into_iter().rfind(|name| name.starts_with(&folder(ID).logs())).unwrap())
    });
    world.pass(60 * SECOND);
    rounds
}

/// Has the leader check a time, and waits for longer than it waits for other replicas.
fn check(world: &World, time: Timestamp, reads_content: bool) {
    let check = CheckArchive { partition: ID, generation: GENERATION, time: Some(time), reads_content };
    world.core(world.owner(11).0).archiver.repairs.start(check).unwrap();
    world.pass(60 * SECOND);
}

fn recorded_gaps(world: &World) -> Vec<GapName> {
    let names = world.topic.store.names().into_iter().filter(|name| name.starts_with(&gaps(CLUSTER, TABLE)));
    names.filter_map(|name| GapName::parse(&name)).collect()
}

#[test]
fn a_reported_hole_becomes_one_gap_that_has_exactly_the_lost_times() {
    for (round, is_corrupt) in [(0, false), (1, false), (2, false), (0, true), (1, true), (2, true)] {
        println!("round {round}, corrupt: {is_corrupt}");
        let world = World::without_checks(1);
        let rounds = archived_rounds(&world);
        let (time, log) = &rounds[round];
        let names = world.topic.store.names();
        check(&world, *time, true);
        assert_eq!(world.topic.store.names(), names, "a false report writes nothing");

        assert!(if is_corrupt { world.topic.store.damage(log, 900) } else { world.topic.store.lose(log) });
        (0..2).for_each(|_| check(&world, *time, is_corrupt));
        let [gap] = recorded_gaps(&world)[..] else { panic!("{:?}", recorded_gaps(&world)) };
        assert_eq!(world.gap_count(), 1);
        let leader = world.owner(11).1;
        for (time, _) in &rounds {
            let is_restored = world.rebuild(&wanted(&leader, RebuildLimit::Time(*time))).is_ok();
            assert_eq!(is_restored, !(gap.from..gap.to).contains(time), "{time:?} and {gap:?}");
        }
        world.write_all("later");
        world.until_archived();
    }
}

#[test]
fn a_hole_before_the_newest_snapshot_ends_there() {
    let world = World::without_checks(1);
    let [(early, early_log), _, (late, late_log)] = archived_rounds(&world);
    assert!(world.topic.store.lose(&late_log));
    check(&world, late, false);
    world.write_all("after the snapshot");
    world.until_archived();
    let snapshots =
        || world.topic.store.names().iter().filter(|name| name.starts_with(&folder(ID).bases())).count();
    assert!(world.topic.store.lose(&early_log));
    check(&world, early, false);
    let [earlier, later] = recorded_gaps(&world)[..] else { panic!("{:?}", recorded_gaps(&world)) };
    assert!(earlier.from < LogName::parse(&early_log).unwrap().time && earlier.to == later.to);
    assert_eq!(snapshots(), 1);
}
