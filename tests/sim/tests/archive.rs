//! Archives where nothing else goes wrong: each test tells a story, and names the mistake that would spoil it.
//!
//! Random seeds show that an archive is whole after everything that may happen. Many a mistake they would get over, or hide
//! behind another fault. Here each of these shows.

use evenkeel_archive::names::{Folder, SnapshotName};
use evenkeel_archive::{RebuildLimit, StoreProxy, mutants};
use evenkeel_history::Request;
use evenkeel_host::Mutant;
use evenkeel_model::Slot;
use evenkeel_sim::CoreAddr;
use evenkeel_sim::items::{VALUE, number_in};
use evenkeel_sim::scripted::{KEYS, ScriptedCluster};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
/// Long enough for a cluster to do whatever it still had to.
const REST: Duration = Duration::from_secs(10);
/// The first key of the partition that all stories are about.
const KEY: usize = 0;
/// A value that nobody writes otherwise.
const ODD: i64 = 987_654_321;

/// Checks that a story ends well, and does not if this mistake is made.
fn ends_well_unless(mutant: &'static [Mutant; 1], story: fn(&'static [Mutant]) -> bool) {
    assert!(story(&[]), "it ends badly without a mistake");
    let [Mutant(name)] = mutant;
    assert!(!story(mutant), "nobody notices this: {name}");
}

/// A cluster whose archive has all that was written.
fn archived(mutants: &'static [Mutant]) -> ScriptedCluster {
    let mut scene = ScriptedCluster::new(mutants);
    scene.write_all(0);
    scene.until_archived();
    scene.pass(REST);
    scene
}

fn leader(scene: &mut ScriptedCluster) -> CoreAddr {
    scene.until("that somebody leads", |scene| scene.leader(KEY).is_some());
    scene.leader(KEY).expect("nothing has happened since")
}

#[test]
fn an_item_that_a_bug_has_changed_is_found_named_and_repaired() {
    // If it has changed two of three copies, most are wrong, and only the archive knows better.
    for count in [1, 2] {
        let mut scene = archived(&[]);
        let copies = scene.copies(KEY);
        let wrong: Vec<(CoreAddr, u32)> =
            copies.iter().rev().take(count).map(|(place, copy)| (*place, copy.member)).collect();
        wrong.iter().for_each(|(place, _)| scene.falsify(*place, KEY));
        // Copies are compared when somebody has written.
        scene.write(KEY + 1, 7);
        scene.until("that it is named", |scene| {
            let found = scene.found_wrong(KEY);
            found.len() == count && wrong.iter().all(|(_, member)| found.contains(member))
        });
        scene.until("that it is repaired", |scene| {
            wrong.iter().all(|(place, _)| scene.repaired(*place) > 0) && scene.is_level(KEY)
        });
        assert_eq!((scene.read(KEY), scene.read(KEY + 1)), (0, 7));
        let names = scene.archive().store().names();
        let kept = names.iter().filter(|name| name.contains("/kept/base/"));
        assert_eq!(kept.count(), count, "what was replaced is kept");
        scene.until_archived();
    }
}

/// A leader takes a write of which nobody else hears.
fn what_is_not_chosen_stays_here(mutants: &'static [Mutant]) -> bool {
    let mut scene = archived(mutants);
    let leader = leader(&mut scene);
    for node in (0..3).filter(|node| *node != leader.node) {
        scene.crash(node, 60 * SECOND);
    }
    scene.tell(leader, KEY, Request::Put { value: ODD });
    let is_odd = |image: &[u8]| number_in(image, VALUE).is_some_and(|value| i64::try_from(value) == Ok(ODD));
    let is_archived = |scene: &ScriptedCluster| {
        let rebuilt = scene.archive().rebuild(&scene.wanted(KEY, RebuildLimit::End));
        rebuilt.is_ok_and(|(_, items)| items.iter().any(|item| is_odd(&item.image)))
    };
    !scene.comes(REST, is_archived)
}

#[test]
fn an_entry_is_archived_once_it_is_chosen() {
    ends_well_unless(&[mutants::UNCHOSEN_SENT], what_is_not_chosen_stays_here);
}

/// A leader has taken a write of which nobody else heard, and then learned what came in its place. Meanwhile the store is
/// away, and when it is back, no other node is there.
fn the_last_node_archives_what_it_has_learned(mutants: &'static [Mutant]) -> bool {
    let mut scene = archived(mutants);
    scene.set_away(true);
    let leader = leader(&mut scene);
    scene.cut_off(leader.node);
    scene.tell(leader, KEY, Request::Put { value: ODD });
    scene.until("that another one leads", |scene| scene.leader(KEY).is_some_and(|now| now != leader));
    scene.write(KEY, 5);
    scene.join();
    scene.until("that all have it", |scene| scene.is_level(KEY));
    let slot = Slot(scene.copies(KEY)[0].1.applied);
    for node in (0..3).filter(|node| *node != leader.node) {
        scene.crash(node, 120 * SECOND);
    }
    scene.set_away(false);
    let is_there = |scene: &ScriptedCluster| {
        scene.archive().rebuild(&scene.wanted(KEY, RebuildLimit::Slot(slot))).is_ok()
    };
    scene.comes(60 * SECOND, is_there)
}

#[test]
fn an_entry_that_has_lost_its_slot_is_in_nobodys_way() {
    ends_well_unless(&[mutants::RIVAL_KEPT], the_last_node_archives_what_it_has_learned);
}

/// All nodes end twice before they have sent what was written while the store was away.
fn what_nobody_has_sent_is_sent_after_a_restart(mutants: &'static [Mutant]) -> bool {
    let mut scene = archived(mutants);
    scene.set_away(true);
    (1..=5).for_each(|round| scene.write_all(100 * round));
    // A partition that nobody writes to keeps the log behind its last records, whatever the archive needs. After a start all
    // partitions are merged, so the next start needs nothing of this.
    for _ in 0..2 {
        (0..3).for_each(|node| scene.crash(node, SECOND));
        scene.pass(REST);
    }
    scene.set_away(false);
    scene.until_archived();
    scene.archive().gaps().is_empty()
}

#[test]
fn the_log_stays_until_the_archive_has_it() {
    ends_well_unless(&[mutants::LET_GO_EARLY], what_nobody_has_sent_is_sent_after_a_restart);
}

/// The archive of a partition is lost, and begins anew with what its leader holds, which is wrong.
fn a_wrong_copy_is_outvoted(mutants: &'static [Mutant]) -> bool {
    let mut scene = archived(mutants);
    scene.set_away(true);
    let folder = scene.wanted(KEY, RebuildLimit::End).folder;
    let store = scene.archive().store().clone();
    let lost = store.names().into_iter().filter(|name| name.starts_with(&folder.to_string()));
    assert!(lost.filter(|name| store.lose(name)).count() > 0);
    // The next leader has not sent it. When copies agree on what is written now, it wants to see that in the archive.
    scene.hand_over(KEY);
    scene.write(KEY + 2, 9);
    scene.pass(REST);
    let leader = leader(&mut scene);
    scene.falsify(leader, KEY);
    scene.set_away(false);
    scene.until("that the archive begins anew", |scene| has_unsure_base(scene, folder));
    scene.write(KEY + 1, 7);
    scene.until("that copies are compared", |scene| !scene.found_wrong(KEY).is_empty());
    scene.until("that they are repaired", |scene| scene.is_level(KEY));
    scene.read(KEY) == 0
}

/// Whether the archive of a partition has a base that goes back to one copy.
fn has_unsure_base(scene: &ScriptedCluster, folder: Folder) -> bool {
    let names = scene.archive().store().names();
    let mut bases = names.iter().filter(|name| name.starts_with(&folder.bases()));
    bases.any(|name| SnapshotName::parse(name).is_some_and(|base| !base.is_sure))
}

#[test]
fn a_base_that_nothing_has_confirmed_is_no_judge() {
    ends_well_unless(&[mutants::UNCONFIRMED_TRUSTED], a_wrong_copy_is_outvoted);
}

#[test]
fn a_table_is_restored_while_a_zone_is_away_and_gets_its_third_copies_later() {
    let mut scene = archived(&[]);
    scene.crash(2, 200 * SECOND);
    scene.pass(REST);
    scene.restore();
    let has_two = |scene: &ScriptedCluster| scene.is_restored() && scene.restored_copies() == 2;
    assert!(scene.comes(60 * SECOND, has_two), "it waits for the third node");
    scene.until("that the third copies are made", |scene| scene.restored_copies() == 3);
    assert!(scene.comes(REST, ScriptedCluster::is_restored));
}

/// A partition was split before the time from which on everything can be restored.
fn children_outlive_the_whole(mutants: &'static [Mutant]) -> bool {
    const DAY_MS: u64 = 24 * 3600 * 1000;
    let mut scene = archived(mutants);
    let halves = [KEY, KEY + KEYS / 2];
    scene.split(halves[1]);
    scene.write_all(100);
    scene.until_archived();
    scene.pass(REST);
    // What could be restored until lately stays a day longer.
    let from_ms = scene.wall_ns() / 1_000_000 + DAY_MS;
    let collected = scene
        .archive()
        .ask(async |store_proxy: StoreProxy| store_proxy.collect_garbage(Vec::new(), from_ms).await);
    assert!(collected.is_ok(), "{collected:?}");
    halves.into_iter().all(|key| scene.comes(SECOND, |scene| scene.is_archived(key)))
}

#[test]
fn a_partition_that_was_split_stays_until_its_children_can_do_without() {
    ends_well_unless(&[mutants::PARENT_COLLECTED], children_outlive_the_whole);
}
