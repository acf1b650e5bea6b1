//! Scripted archive tests, each with the mutant that it must detect.
//!
//! Random seeds check the archive under all faults, but often recover from these mutants or mask them.

use evenkeel_archive::names::{Folder, SnapshotName};
use evenkeel_archive::{RebuildLimit, StoreProxy, mutants};
use evenkeel_history::Request;
use evenkeel_host::Mutant;
use evenkeel_host::memory::StoreFaults;
use evenkeel_model::Slot;
use evenkeel_sim::CoreAddr;
use evenkeel_sim::items::{VALUE, number_in};
use evenkeel_sim::scripted::maintenance::Maintenance;
use evenkeel_sim::scripted::{KEYS, ScriptedCluster};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// Long enough for a cluster to do whatever it still had to.
const SETTLE: Duration = Duration::from_secs(10);
/// The first key of the partition under test.
const KEY: usize = 0;
/// A value not written elsewhere.
const ODD: i64 = 987_654_321;

/// Checks that a scenario passes, and fails with this mutant.
fn passes_unless(mutant: &'static [Mutant; 1], script: fn(&'static [Mutant]) -> bool) {
    assert!(script(&[]), "it fails without a mutant");
    let [Mutant(name)] = mutant;
    assert!(!script(mutant), "mutant not caught: {name}");
}

/// A cluster whose archive has all that was written.
fn archived(mutants: &'static [Mutant]) -> ScriptedCluster {
    let mut scene = ScriptedCluster::new(mutants);
    scene.write_all(0);
    scene.until_archived();
    scene.pass(SETTLE);
    scene
}

fn leader(scene: &mut ScriptedCluster) -> CoreAddr {
    scene.until("that there is a leader", |scene| scene.leader(KEY).is_some());
    scene.leader(KEY).expect("nothing has happened since")
}

#[test]
fn an_item_that_a_bug_has_changed_is_found_named_and_repaired() {
    // With two of three replicas changed, only the archive can overrule the majority.
    for count in [1, 2] {
        let mut scene = archived(&[]);
        let copies = scene.copies(KEY);
        let wrong: Vec<(CoreAddr, u32)> =
            copies.iter().rev().take(count).map(|(place, copy)| (*place, copy.member)).collect();
        wrong.iter().for_each(|(place, _)| scene.tamper(*place, KEY));
        // Replicas are compared only after a write.
        scene.write(KEY + 1, 7);
        scene.until("that it is named", |scene| {
            let found = scene.divergent(KEY);
            found.len() == count && wrong.iter().all(|(_, member)| found.contains(member))
        });
        scene.until("that it is repaired", |scene| {
            wrong.iter().all(|(place, _)| scene.repaired(*place) > 0) && scene.is_synced(KEY)
        });
        assert_eq!((scene.read(KEY), scene.read(KEY + 1)), (0, 7));
        let names = scene.archive().store().names();
        let kept = names.iter().filter(|name| name.contains("/kept/base/"));
        assert_eq!(kept.count(), count, "what was replaced is kept");
        scene.until_archived();
    }
}

/// A leader accepts a write that is never replicated.
fn unchosen_is_not_archived(mutants: &'static [Mutant]) -> bool {
    let mut scene = archived(mutants);
    let leader = leader(&mut scene);
    for node in (0..3).filter(|node| *node != leader.node) {
        scene.crash(node, 60 * SECOND);
    }
    scene.submit(leader, KEY, Request::Put { value: ODD });
    let is_odd = |image: &[u8]| number_in(image, VALUE).is_some_and(|value| i64::try_from(value) == Ok(ODD));
    let is_archived = |scene: &ScriptedCluster| {
        let rebuilt = scene.archive().rebuild(&scene.wanted(KEY, RebuildLimit::End));
        rebuilt.is_ok_and(|(_, items)| items.iter().any(|item| is_odd(&item.image)))
    };
    !scene.reaches(SETTLE, is_archived)
}

#[test]
fn an_entry_is_archived_once_it_is_chosen() {
    passes_unless(&[mutants::UNCHOSEN_SENT], unchosen_is_not_archived);
}

/// During a store outage, a leader's unreplicated entry is overwritten. When the store returns, it is the only node
/// left.
fn the_last_node_archives_what_it_has_learned(mutants: &'static [Mutant]) -> bool {
    let mut scene = archived(mutants);
    scene.set_down(true);
    let leader = leader(&mut scene);
    scene.cut_off(leader.node);
    scene.submit(leader, KEY, Request::Put { value: ODD });
    scene.until("that another one leads", |scene| scene.leader(KEY).is_some_and(|now| now != leader));
    scene.write(KEY, 5);
    scene.join();
    scene.until("that all have it", |scene| scene.is_synced(KEY));
    let slot = Slot(scene.copies(KEY)[0].1.applied);
    for node in (0..3).filter(|node| *node != leader.node) {
        scene.crash(node, 120 * SECOND);
    }
    scene.set_down(false);
    let is_there = |scene: &ScriptedCluster| {
        scene.archive().rebuild(&scene.wanted(KEY, RebuildLimit::Slot(slot))).is_ok()
    };
    scene.reaches(60 * SECOND, is_there)
}

#[test]
fn an_entry_that_has_lost_its_slot_blocks_nothing() {
    passes_unless(&[mutants::RIVAL_KEPT], the_last_node_archives_what_it_has_learned);
}

/// All nodes crash, first one by one and then together, before uploading the writes of a store outage.
fn unsent_data_is_sent_after_a_restart(mutants: &'static [Mutant]) -> bool {
    let mut scene = archived(mutants);
    scene.set_down(true);
    (1..=5).for_each(|round| scene.write_all(100 * round));
    // An idle partition pins the WAL regardless of the archive. Startup flushes all partitions, so the second start
    // does not need it. An archiver reads the WAL only if another node has kept running.
    for node in (0..3).chain(0..3) {
        scene.crash(node, SECOND);
        scene.pass(SETTLE);
    }
    for _ in 0..2 {
        (0..3).for_each(|node| scene.crash(node, SECOND));
        scene.pass(SETTLE);
    }
    scene.set_down(false);
    scene.until_archived();
    scene.archive().gaps().is_empty()
}

#[test]
fn the_log_stays_until_the_archive_has_it() {
    passes_unless(&[mutants::WAL_RELEASED_EARLY], unsent_data_is_sent_after_a_restart);
}

/// A partition's archive is lost and restarts from a divergent leader.
fn divergence_is_outvoted(mutants: &'static [Mutant]) -> bool {
    let mut scene = archived(mutants);
    scene.set_down(true);
    let folder = scene.wanted(KEY, RebuildLimit::End).folder;
    let store = scene.archive().store().clone();
    let lost = store.names().into_iter().filter(|name| name.starts_with(&folder.to_string()));
    assert!(lost.filter(|name| store.lose(name)).count() > 0);
    // The next leader did not upload it, and checks the archive once replicas agree on a new write.
    scene.hand_over(KEY);
    scene.write(KEY + 2, 9);
    scene.pass(SETTLE);
    let leader = leader(&mut scene);
    scene.tamper(leader, KEY);
    scene.set_down(false);
    scene.until("that the archive begins anew", |scene| has_unsure_base(scene, folder));
    scene.write(KEY + 1, 7);
    scene.until("that copies are compared", |scene| !scene.divergent(KEY).is_empty());
    scene.until("that they are repaired", |scene| scene.is_synced(KEY));
    scene.read(KEY) == 0
}

/// Whether a partition's archive has a snapshot that derives from a single replica.
fn has_unsure_base(scene: &ScriptedCluster, folder: Folder) -> bool {
    let names = scene.archive().store().names();
    let mut bases = names.iter().filter(|name| name.starts_with(&folder.bases()));
    bases.any(|name| SnapshotName::parse(name).is_some_and(|base| !base.is_verified))
}

#[test]
fn an_unverified_snapshot_does_not_arbitrate() {
    passes_unless(&[mutants::UNCONFIRMED_TRUSTED], divergence_is_outvoted);
}

#[test]
fn a_table_is_restored_while_a_zone_is_away_and_gets_its_third_copies_later() {
    let mut scene = archived(&[]);
    scene.crash(2, 200 * SECOND);
    scene.pass(SETTLE);
    scene.restore();
    let has_two = |scene: &ScriptedCluster| scene.is_restored() && scene.restored_replicas() == 2;
    assert!(scene.reaches(60 * SECOND, has_two), "it waits for the third node");
    scene.until("that the third copies are made", |scene| scene.restored_replicas() == 3);
    assert!(scene.reaches(SETTLE, ScriptedCluster::is_restored));
}

/// A partition was split before the recovery window began.
fn children_outlive_parent(mutants: &'static [Mutant]) -> bool {
    const DAY_MS: u64 = 24 * 3600 * 1000;
    let mut scene = archived(mutants);
    let halves = [KEY, KEY + KEYS / 2];
    scene.split(halves[1]);
    scene.write_all(100);
    scene.until_archived();
    scene.pass(SETTLE);
    // Data is retained for a day after it leaves the window.
    let from_ms = scene.wall_ns() / 1_000_000 + DAY_MS;
    let collected = scene.archive().ask(async |store_proxy: StoreProxy| {
        store_proxy.collect_garbage(evenkeel_sim::archives::CLUSTER, Vec::new(), from_ms).await
    });
    assert!(collected.is_ok(), "{collected:?}");
    halves.into_iter().all(|key| scene.reaches(SECOND, |scene| scene.is_archived(key)))
}

#[test]
fn a_partition_that_was_split_stays_until_its_children_can_do_without() {
    passes_unless(&[mutants::PARENT_COLLECTED], children_outlive_parent);
}

#[test]
fn every_time_is_restored_exactly_after_random_maintenance() {
    let seeds = std::env::var("EVENKEEL_MAINTENANCE_SEEDS").map_or(3, |count| count.parse().unwrap());
    for seed in 0..seeds {
        println!("seed={seed}");
        let mut cluster = Maintenance::new(seed, &[]);
        (0..6).for_each(|_| cluster.step());
        assert_eq!(cluster.restore(10), 0, "no write was lost, so there is no gap");
        assert_eq!(cluster.timeline_count(), 1);
        (0..3).for_each(|_| cluster.change_history());
        for _ in 0..2 {
            cluster.lose_object();
            cluster.check_histories();
        }
    }
}

/// The archive shows the undone write in one partition only, and the nodes have not restarted since the snapshot.
fn a_rollback_adds_nothing_to_its_timeline(mutants: &'static [Mutant]) -> bool {
    let mut cluster = Maintenance::new(1, mutants);
    cluster.back_up();
    let disks = cluster.copy_disks();
    cluster.write(1);
    cluster.upload_writes();
    cluster.set_store(away());
    let before = cluster.first_timeline();
    let mut cluster = cluster.start_copy(Some(&disks));
    cluster.write(10);
    cluster.back_up();
    cluster.timeline_count() == 2 && cluster.first_timeline() == before
}

#[test]
fn all_partitions_are_compared_before_any_is_uploaded() {
    passes_unless(&[mutants::TIMELINE_NOT_COMPARED], a_rollback_adds_nothing_to_its_timeline);
}

/// Two copies with the same random state find the store at the same moment, when neither has uploaded anything.
fn copies_stay_apart(mutants: &'static [Mutant]) -> bool {
    let mut cluster = Maintenance::new(1, mutants);
    cluster.back_up();
    let disks = cluster.copy_disks();
    cluster.set_store(away());
    let mut copies = [(); 2].map(|()| cluster.start_copy(Some(&disks)));
    copies.iter_mut().for_each(|copy| copy.write(5));
    copies[0].set_store(StoreFaults { latency_ns: 2_000_000_000, ..StoreFaults::default() });
    for _ in 0..1000 {
        copies.iter_mut().for_each(|copy| copy.pass(SECOND / 10));
    }
    copies.iter_mut().for_each(Maintenance::back_up);
    copies[0].timeline() != copies[1].timeline() && copies[0].are_histories_apart()
}

#[test]
fn two_copies_of_the_same_disks_end_in_different_timelines() {
    passes_unless(&[mutants::CLAIMS_IGNORED], copies_stay_apart);
}

#[test]
fn a_running_cluster_and_a_copy_of_it_end_in_different_timelines() {
    let mut cluster = Maintenance::new(2, &[]);
    cluster.back_up();
    let disks = cluster.copy_disks();
    let mut copy = cluster.start_copy(Some(&disks));
    for each in [&mut copy, &mut cluster] {
        each.write(5);
        each.back_up();
    }
    assert_ne!(cluster.timeline(), copy.timeline());
    assert!(cluster.are_histories_apart());
}

#[test]
fn a_second_claim_with_the_same_number_ends_all_writes_to_its_timeline() {
    let mut cluster = Maintenance::new(2, &[]);
    cluster.back_up();
    cluster.add_rival_claim();
    cluster.pass(SECOND);
    let before = cluster.first_timeline();
    cluster.write(5);
    cluster.back_up();
    assert_eq!((cluster.timeline_count(), cluster.first_timeline()), (2, before));
}

#[test]
fn a_restart_of_all_nodes_continues_the_timeline() {
    let mut cluster = Maintenance::new(3, &[]);
    for faults in [StoreFaults::default(), away()] {
        cluster.set_store(faults);
        cluster.write(5);
        let disks = cluster.copy_disks();
        // Nothing of the time after the snapshot gets into the store.
        cluster.set_store(away());
        cluster = cluster.start_copy(Some(&disks));
        cluster.write(5);
        cluster.back_up();
    }
    cluster.check_histories();
    assert_eq!((cluster.timeline_count(), cluster.has_gaps()), (1, false));
}

/// A cluster with writes that only the current replicas have.
fn with_unarchived_writes(faults: StoreFaults, mutants: &'static [Mutant]) -> Maintenance {
    let mut cluster = Maintenance::new(1, mutants);
    cluster.set_store(faults);
    cluster.lengthen_log(KEY);
    cluster.write(5);
    cluster
}

fn away() -> StoreFaults {
    StoreFaults { is_away: true, ..StoreFaults::default() }
}

fn drains_without_a_gap(mutants: &'static [Mutant]) -> bool {
    let mut cluster = with_unarchived_writes(away(), mutants);
    cluster.drain(KEY, 3);
    cluster.restore(3) == 0
}

#[test]
fn a_drain_waits_for_the_archive() {
    passes_unless(&[mutants::LEAVES_UNFLUSHED], drains_without_a_gap);
}

fn replaces_without_a_gap(mutants: &'static [Mutant]) -> bool {
    let mut cluster = with_unarchived_writes(away(), mutants);
    cluster.replace(KEY, 3, true);
    cluster.restore(3) == 0
}

#[test]
fn a_replacement_is_complete_once_the_archive_reaches_it() {
    passes_unless(&[mutants::HANDOVER_IGNORED], replaces_without_a_gap);
}

/// Two replicas are replaced during an outage of the store, and a new one may lead.
fn the_last_holder_fills_the_hole(mutants: &'static [Mutant]) -> bool {
    let mut cluster = with_unarchived_writes(away(), mutants);
    cluster.replace(KEY, 2, false);
    cluster.lead_by_new_replica(KEY);
    cluster.restore(3) == 0
}

#[test]
fn a_partition_is_not_reseeded_while_a_replica_has_its_entries() {
    passes_unless(&[mutants::HOLDER_SILENT], the_last_holder_fills_the_hole);
}

#[test]
fn repair_ignores_the_store_and_a_real_loss_is_reseeded_at_once() {
    let mut cluster = with_unarchived_writes(away(), &[]);
    cluster.lose_all_machines();
    let age_ms = |cluster: &mut Maintenance| cluster.restorable(true).tables[0].known_age_ms();
    assert_eq!(age_ms(&mut cluster), None, "no running node has seen the store");
    assert!(cluster.wait_reason().unwrap().contains("not archived up to that time yet: "));
    cluster.check_claim();
    cluster.set_store(StoreFaults::default());
    cluster.pass(2 * SETTLE);
    assert!(cluster.has_gaps(), "without a backup that asks for it");
    cluster.write(1);
    assert_eq!(cluster.restore(20), 1);
    assert!(age_ms(&mut cluster).is_some_and(|age_ms| age_ms < 2000), "an idle table is current");
}

fn a_lost_object_is_uploaded_again(mutants: &'static [Mutant]) -> bool {
    let mut cluster = with_unarchived_writes(StoreFaults::default(), mutants);
    cluster.lose_newest_log(KEY);
    cluster.pass(2 * SETTLE);
    cluster.restore(10) == 0
}

#[test]
fn a_reported_hole_is_no_gap_while_a_follower_has_its_entries() {
    passes_unless(&[mutants::LOSS_NOT_SEARCHED], a_lost_object_is_uploaded_again);
}
