//! Restore points, point-in-time recovery and table restores, with the catalogue leader failing at any moment.

use crate::control::cluster::archive::{LOADING, MISSING};
use crate::control::cluster::{Cluster, REPLACE_AFTER, SECOND, TestPartition, place, zone};
use crate::control::features::table_command;
use crate::harness::{on_demand_table, received};
use evenkeel_control::ControlError;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{
    PartitionRow, Restored, TableRow, TableStatus, loaders, origin_key, partitions_prefix, table_key,
};
use evenkeel_model::{
    Attributes, BackupKind, Generation, ItemView, Part, PartitionId, TableId, Timestamp, key,
};
use evenkeel_partition::RangeRequest;
use evenkeel_wire::Frame;
use evenkeel_wire::message::{
    Recovery, RecoveryChange, RestoreTable, SettingsChange, ShardWishes, SplitReason, SplitRequest,
    TableRestorePoint, WaitCause,
};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const TABLE: &str = "orders";
const COPY: &str = "orders-again";
const RESTORED: Restored = Restored { source: TableId(1), at_ms: 7 };

/// Nodes that keep an archive, and a table with a partition for each.
fn with_table(nodes: u32) -> Cluster {
    let cluster = Cluster::new(nodes, 3);
    cluster.topic.archive.is_enabled.set(true);
    cluster.pass(3 * SECOND);
    cluster.create_table(TABLE);
    let are_led = |cluster: &Cluster| cluster.groups().len() == 1 + nodes as usize;
    assert!(cluster.until(TIMEOUT, are_led).is_some());
    cluster
}

/// The catalogue's confirmed leader, if any.
fn catalogue(cluster: &Cluster) -> Option<Rc<TestPartition>> {
    cluster.machine(cluster.led_by(PartitionId::CATALOGUE)?).serving(PartitionId::CATALOGUE)
}

fn attributes(stored: &[u8]) -> Attributes {
    ItemView::check(stored).unwrap().to_attributes()
}

fn table(cluster: &Cluster, name: &str) -> Option<TableRow> {
    let stored = cluster.run(catalogue(cluster)?.get(&table_key(name))).ok()??;
    Some(TableRow::from_attributes(&attributes(&stored)).unwrap())
}

fn is_open(cluster: &Cluster, name: &str) -> bool {
    table(cluster, name).is_some_and(|table| table.status == TableStatus::Active)
}

/// The rows of restored or restoring partitions; `None` if the catalogue has no leader.
fn begun(cluster: &Cluster) -> Option<Vec<PartitionRow>> {
    let lower = partitions_prefix();
    let upper = key::successor(&lower).unwrap();
    let request = RangeRequest {
        lower: &lower,
        upper: Some(&upper),
        items_max: 1000,
        bytes_max: 1 << 20,
        ..RangeRequest::all()
    };
    let page = cluster.run(catalogue(cluster)?.range(request)).ok()?;
    let rows = page.items.iter().map(|(_, row)| PartitionRow::from_attributes(&attributes(row)).unwrap());
    Some(rows.filter(|row| row.generation == Generation::WITH_CONTENT).collect())
}

fn cut(cluster: &Cluster) -> TableRestorePoint {
    cluster.run(cluster.control().cut_table(TABLE, None, TIMEOUT)).unwrap()
}

/// The request to restore a table from these parts.
fn order(name: &str, parts: &[Part]) -> Frame {
    let table = on_demand_table(name);
    let (settings, features, parts) = (SettingsChange::default(), Vec::new(), parts.to_vec());
    let order = RestoreTable { table, settings, features, restored: RESTORED, parts };
    received(&order)
}

fn restore(
    cluster: &Cluster,
    name: &str,
    parts: &[Part],
    max_wait: Duration,
) -> Result<TableRow, ControlError> {
    let order = order(name, parts);
    let order = &table_command(&order);
    let row = cluster.run(cluster.control().run_table_command(order, max_wait))?;
    Ok(TableRow::from_attributes(&attributes(&row)).unwrap())
}

fn recovery(cluster: &Cluster, change: Option<RecoveryChange>) -> Result<Recovery, String> {
    let control = cluster.control();
    cluster.run(control.change_recovery(TABLE, change, SECOND)).map_err(|error| error.to_string())
}

/// Kills the catalogue leader and restarts it later.
fn lose_leader(cluster: &mut Cluster) {
    let leader = cluster.leader(PartitionId::CATALOGUE);
    cluster.kill(leader);
    cluster.pass(SECOND);
    cluster.start(leader);
}

/// Whether the new table is active and has each partition once, with three replicas in three zones.
fn is_restored(cluster: &Cluster, partitions: usize) -> bool {
    let (Some(rows), groups) = (begun(cluster), cluster.groups()) else { return false };
    let is_whole = |row: &PartitionRow| {
        let zones = groups.get(&row.id).into_iter().flatten().map(|descriptor| zone(descriptor.place.node));
        zones.collect::<BTreeSet<_>>().len() == 3
    };
    is_open(cluster, COPY) && rows.len() == partitions && rows.iter().all(is_whole)
}

#[test]
fn every_partition_is_in_a_cut_once() {
    let cluster = with_table(3);
    let archive = &cluster.topic.archive;
    let ids: Vec<PartitionId> = cluster.groups().into_keys().skip(1).collect();
    archive.stalled.borrow_mut().insert(ids[1]);
    let (control, made) = (cluster.control(), Rc::new(RefCell::new(None)));
    let result = made.clone();
    cluster.runtime.spawn(async move {
        let cut = control.cut_table(TABLE, None, TIMEOUT).await;
        result.replace(Some(cut));
    });
    cluster.pass(SECOND);
    assert!(made.borrow().is_none());

    // One partition that the restore point already covers, and the one that it does not.
    for id in &ids[..2] {
        let key = [cluster.row(*id).unwrap().lower, vec![5]].concat();
        let split_request =
            SplitRequest { partition: *id, generation: Generation(1), key, reason: SplitReason::Traffic };
        cluster
            .control()
            .handle_split_requests(&ShardWishes { place: place(1), requests: vec![split_request] })
            .unwrap();
        assert!(cluster.until(TIMEOUT, |cluster| cluster.row(*id).is_none()).is_some());
    }
    assert!(cluster.until(TIMEOUT, |_| made.borrow().is_some()).is_some());
    let TableRestorePoint { time, parts, .. } = made.take().unwrap().unwrap();
    assert_eq!((parts.len(), parts[0].lower.is_empty(), &parts[3].upper), (4, true, &None));
    assert!(parts.windows(2).all(|pair| pair[0].upper.as_ref() == Some(&pair[1].lower)), "{parts:?}");
    let sources: Vec<PartitionId> = parts.iter().map(|part| part.source.partition).collect();
    assert_eq!((sources[0], sources[3]), (ids[0], ids[2]));
    assert!(!sources.contains(&ids[1]), "its halves were asked");
    assert!(sources.iter().all(|id| archive.taken.borrow().contains(&(*id, time))));
}

#[test]
fn a_slow_restore_point_reports_why_and_survives_failover() {
    let mut cluster = with_table(3);
    let last = cluster.groups().into_keys().next_back().unwrap();
    cluster.topic.archive.stalled.borrow_mut().insert(last);
    let late = cluster.run(cluster.control().cut_table(TABLE, Some(Timestamp(5)), SECOND)).unwrap_err();
    assert!(matches!(&late, ControlError::InProgress(text) if text.contains("it is being sent")), "{late}");
    lose_leader(&mut cluster);
    cluster.topic.archive.stalled.borrow_mut().clear();
    let made = cluster.run(cluster.control().cut_table(TABLE, Some(Timestamp(5)), TIMEOUT)).unwrap();
    assert_eq!((made.time, made.parts.len()), (Timestamp(5), 3));

    let ahead = Some(Timestamp(cluster.runtime.wall_ns() + 10_000_000_000));
    let refused = cluster.run(cluster.control().cut_table(TABLE, ahead, SECOND));
    assert!(matches!(refused, Err(ControlError::Invalid(_))), "{refused:?}");
    cluster.topic.archive.is_enabled.set(false);
    let refused = cluster.run(cluster.control().cut_table(TABLE, None, SECOND));
    assert!(matches!(refused, Err(ControlError::NoArchive(_))), "{refused:?}");
}

#[test]
fn a_restored_table_is_active_once_fully_replicated() {
    let cluster = with_table(3);
    let (archive, parts) = (&cluster.topic.archive, cut(&cluster).parts);
    archive.is_slow.set(true);
    let begins = restore(&cluster, COPY, &parts, SECOND).unwrap();
    assert_eq!((begins.status, begins.settings.restored), (TableStatus::Creating, Some(RESTORED)));
    cluster.pass(3 * SECOND);
    let state = || cluster.run(cluster.control().poll_restore(COPY)).unwrap();
    let now = state();
    assert_eq!((now.partitions, now.loaded, now.whole), (3, 0, 0));
    assert_eq!((now.bytes_done, now.bytes), (120_000_000, 300_000_000), "{LOADING}");
    let lines = cluster.run(cluster.control().describe_cluster()).unwrap().waiting;
    let line = "table orders-again is being restored: 0 of 3 partitions loaded, 0 replicated";
    assert!(lines.iter().any(|waits| waits == line), "{lines:?}");

    archive.is_slow.set(false);
    assert!(cluster.until(TIMEOUT, |cluster| is_open(cluster, COPY)).is_some());
    let rows = begun(&cluster).unwrap();
    let is_whole = |row: &PartitionRow| {
        let zones = row.replicas.iter().map(|descriptor| zone(descriptor.place.node));
        zones.collect::<BTreeSet<_>>().len() == 3
    };
    assert!(rows.len() == 3 && rows.iter().all(is_whole), "{rows:?}");
    assert_eq!((state().partitions, state().whole), (3, 3));
    let mut ranges: Vec<_> = rows.iter().map(|row| (row.lower.clone(), row.upper.clone())).collect();
    ranges.sort();
    assert!(parts.iter().map(|part| (part.lower.clone(), part.upper.clone())).eq(ranges));
    let catalogue = catalogue(&cluster).unwrap();
    for row in rows {
        assert!(cluster.run(catalogue.get(&origin_key(row.id))).unwrap().is_none());
    }
}

#[test]
fn a_restore_survives_catalogue_failover() {
    // From the first rows to the last member.
    for milliseconds in [1, 2, 3, 5, 8, 20, 1500, 4000] {
        let mut cluster = with_table(3);
        let parts = cut(&cluster).parts;
        let begins = restore(&cluster, COPY, &parts, Duration::ZERO).unwrap();
        assert_eq!(begins.status, TableStatus::Creating);
        cluster.pass(Duration::from_millis(milliseconds));
        lose_leader(&mut cluster);
        let is_over = |cluster: &Cluster| is_restored(cluster, 3);
        assert!(cluster.until(TIMEOUT, is_over).is_some(), "after {milliseconds} ms");
    }
}

#[test]
fn nothing_is_left_of_a_restore_whose_leader_was_lost_before_its_table_had_a_row() {
    for microseconds in [200, 600, 1000, 1500, 2000, 3000] {
        let mut cluster = with_table(3);
        let parts = cut(&cluster).parts;
        let (control, order) = (cluster.control(), order(COPY, &parts));
        cluster.runtime.spawn(async move {
            // Its leader is lost, so there may never be an answer.
            drop(control.run_table_command(&table_command(&order), TIMEOUT).await);
        });
        cluster.pass(Duration::from_micros(microseconds));
        lose_leader(&mut cluster);
        let is_settled = |cluster: &Cluster| match table(cluster, COPY) {
            Some(_) => is_restored(cluster, 3),
            None => begun(cluster).is_some_and(|rows| rows.is_empty()),
        };
        assert!(cluster.until(TIMEOUT, is_settled).is_some(), "after {microseconds} µs");
    }
}

/// A node that does not lead the catalogue.
fn follower(cluster: &Cluster) -> u32 {
    let leader = cluster.leader(PartitionId::CATALOGUE);
    (1..=3).find(|node| *node != leader).unwrap()
}

#[test]
fn a_restore_that_has_begun_with_three_zones_waits_for_the_one_that_is_lost_and_says_so() {
    let mut cluster = with_table(3);
    let parts = cut(&cluster).parts;
    cluster.topic.archive.is_slow.set(true);
    restore(&cluster, COPY, &parts, Duration::ZERO).unwrap();
    assert!(begun(&cluster).unwrap().iter().all(|row| row.founders.len() == 1));
    let away = follower(&cluster);
    cluster.kill(away);
    cluster.topic.archive.is_slow.set(false);
    let says_why = |cluster: &Cluster| {
        let state = cluster.run(cluster.control().poll_restore(COPY));
        let why = "replication requires running nodes in 3 zones";
        state.is_ok_and(|state| state.waits.iter().any(|waits| waits == why))
    };
    assert!(cluster.until(REPLACE_AFTER / 2, says_why).is_some());
    assert!(!is_open(&cluster, COPY), "one disk would have all there is");
    cluster.start(away);
    assert!(cluster.until(TIMEOUT, |cluster| is_restored(cluster, 3)).is_some());
}

/// Whether these nodes have replicas of all restored partitions, with their initial data.
fn have_replicas(cluster: &Cluster, nodes: &[u32]) -> bool {
    let has_copy = |node: u32, row: &PartitionRow| {
        cluster.machine(node).serving(row.id).is_some_and(|copy| copy.serves_eventual())
    };
    begun(cluster).is_some_and(|rows| rows.iter().all(|row| nodes.iter().all(|node| has_copy(*node, row))))
}

#[test]
fn a_table_is_restored_while_a_zone_is_away_and_gets_its_third_copies_when_that_is_back() {
    let mut cluster = with_table(3);
    let parts = cut(&cluster).parts;
    let away = follower(&cluster);
    let others: Vec<u32> = (1..=3).filter(|node| *node != away).collect();
    cluster.kill(away);
    cluster.pass(3 * SECOND);
    cluster.topic.archive.is_slow.set(true);
    let begins = restore(&cluster, COPY, &parts, 3 * SECOND).unwrap();
    assert_eq!(begins.status, TableStatus::Creating);
    cluster.topic.archive.is_slow.set(false);
    // After much longer, the node would be treated as lost.
    assert!(cluster.until(REPLACE_AFTER / 2, |cluster| is_open(cluster, COPY)).is_some());
    assert!(have_replicas(&cluster, &others), "a majority has all there is");
    let rows = begun(&cluster).unwrap();
    let lacks = |row: &PartitionRow| {
        let unmade = row.replicas.iter().filter(|descriptor| row.unmade.contains(&descriptor.member));
        unmade.map(|descriptor| descriptor.place).eq([place(away)])
    };
    assert!(rows.len() == 3 && rows.iter().all(lacks), "{rows:?}");

    cluster.start(away);
    assert!(cluster.until(TIMEOUT, |cluster| have_replicas(cluster, &[1, 2, 3])).is_some());
    let are_noted = |rows: Vec<PartitionRow>| rows.iter().all(|row| row.unmade.is_empty());
    let is_over = |cluster: &Cluster| is_restored(cluster, 3) && begun(cluster).is_some_and(are_noted);
    assert!(cluster.until(TIMEOUT, is_over).is_some(), "{:?}", begun(&cluster));
}

#[test]
fn a_restore_with_two_zones_survives_catalogue_failover() {
    for milliseconds in [1, 5, 20, 1000, 2000] {
        let mut cluster = with_table(3);
        let parts = cut(&cluster).parts;
        let away = follower(&cluster);
        cluster.kill(away);
        cluster.pass(3 * SECOND);
        restore(&cluster, COPY, &parts, Duration::ZERO).unwrap();
        cluster.pass(Duration::from_millis(milliseconds));
        lose_leader(&mut cluster);
        let is_open = |cluster: &Cluster| is_open(cluster, COPY);
        assert!(cluster.until(TIMEOUT, is_open).is_some(), "after {milliseconds} ms");
        cluster.start(away);
        let is_whole = |cluster: &Cluster| is_restored(cluster, 3) && have_replicas(cluster, &[1, 2, 3]);
        assert!(cluster.until(TIMEOUT, is_whole).is_some(), "after {milliseconds} ms");
    }
}

#[test]
fn a_restore_with_two_zones_survives_losing_a_loading_node() {
    let mut cluster = with_table(6);
    let parts = cut(&cluster).parts;
    let away = follower(&cluster);
    [away, away + 3].into_iter().for_each(|node| cluster.kill(node));
    cluster.pass(3 * SECOND);
    cluster.topic.archive.is_slow.set(true);
    restore(&cluster, COPY, &parts, Duration::ZERO).unwrap();
    let rows = begun(&cluster).unwrap();
    let holds = |node: &u32| {
        rows.iter().any(|row| loaders(&row.founders).iter().any(|one| one.place == place(*node)))
    };
    // It does not hold the catalogue.
    let lost = (4..=6).filter(|node| *node != away + 3).find(holds).unwrap();
    cluster.kill(lost);
    let has_moved = |cluster: &Cluster| begun(cluster).is_some_and(|rows| rows.len() > 6);
    assert!(cluster.until(REPLACE_AFTER + TIMEOUT, has_moved).is_some());
    cluster.topic.archive.is_slow.set(false);
    assert!(cluster.until(TIMEOUT, |cluster| is_open(cluster, COPY)).is_some());

    [away, away + 3, lost].into_iter().for_each(|node| cluster.start(node));
    let is_over = |cluster: &Cluster| is_restored(cluster, 6);
    assert!(cluster.until(TIMEOUT, is_over).is_some(), "{:?}", begun(&cluster));
}

#[test]
fn a_lost_initial_member_is_replaced_elsewhere() {
    let mut cluster = with_table(6);
    let parts = cut(&cluster).parts;
    cluster.topic.archive.is_slow.set(true);
    restore(&cluster, COPY, &parts, Duration::ZERO).unwrap();
    let rows = begun(&cluster).unwrap();
    assert_eq!(rows.len(), 6);
    // It does not hold the catalogue.
    let holds = |node: &u32| rows.iter().any(|row| row.replicas[0].place == place(*node));
    let lost = (4..=6).find(holds).unwrap();
    cluster.kill(lost);
    let has_moved = |cluster: &Cluster| begun(cluster).is_some_and(|rows| rows.len() > 6);
    assert!(cluster.until(REPLACE_AFTER + TIMEOUT, has_moved).is_some());
    cluster.topic.archive.is_slow.set(false);
    assert!(cluster.until(TIMEOUT, |cluster| is_open(cluster, COPY)).is_some());
    assert!(table(&cluster, COPY).unwrap().is_split, "its partitions do not stand in a row");

    cluster.start(lost);
    let is_over = |cluster: &Cluster| is_restored(cluster, 6);
    assert!(cluster.until(TIMEOUT, is_over).is_some(), "{:?}", begun(&cluster));
}

#[test]
fn a_possibly_forgotten_initial_member_restarts_under_another_id() {
    let cluster = with_table(3);
    let parts = cut(&cluster).parts;
    cluster.topic.archive.is_slow.set(true);
    restore(&cluster, COPY, &parts, Duration::ZERO).unwrap();
    let lost = begun(&cluster).unwrap().swap_remove(0);
    let at = lost.replicas[0].place;
    let is_seen_to = |cluster: &Cluster| cluster.run(cluster.control().rejoin(at, 7)).unwrap();
    assert!(cluster.until(TIMEOUT, is_seen_to).is_some());
    cluster.topic.archive.is_slow.set(false);
    assert!(cluster.until(TIMEOUT, |cluster| is_restored(cluster, 3)).is_some());
    assert!(!cluster.has_row(lost.id));
}

#[test]
fn a_restored_table_is_deleted_if_the_archive_lacks_its_data() {
    let cluster = with_table(3);
    let parts = cut(&cluster).parts;
    cluster.topic.archive.is_lost.set(true);
    restore(&cluster, COPY, &parts, SECOND).unwrap();
    let is_gone = |cluster: &Cluster| {
        table(cluster, COPY).is_none() && begun(cluster).is_some_and(|rows| rows.is_empty())
    };
    assert!(cluster.until(TIMEOUT, is_gone).is_some());
    let state = cluster.run(cluster.control().poll_restore(COPY)).unwrap();
    assert_eq!(state.waits, [format!("the restore was aborted: {MISSING}")]);

    cluster.topic.archive.is_lost.set(false);
    restore(&cluster, COPY, &parts, SECOND).unwrap();
    assert!(cluster.until(TIMEOUT, |cluster| is_restored(cluster, 3)).is_some());
}

#[test]
fn a_restore_requires_a_free_name_complete_data_and_an_archive() {
    let cluster = with_table(3);
    let parts = cut(&cluster).parts;
    let refused = |name: &str, parts: &[Part]| restore(&cluster, name, parts, SECOND).unwrap_err();
    assert!(matches!(refused(TABLE, &parts), ControlError::Exists(name) if name == TABLE));
    assert!(matches!(refused(COPY, &parts[1..]), ControlError::Invalid(_)));
    assert!(matches!(refused(COPY, &[]), ControlError::Invalid(_)));
    cluster.topic.archive.is_enabled.set(false);
    assert!(matches!(refused(COPY, &parts), ControlError::NoArchive(_)));
    assert!(begun(&cluster).unwrap().is_empty() && table(&cluster, COPY).is_none());
}

#[test]
fn a_table_is_restorable_once_all_partitions_are_archived() {
    let mut cluster = with_table(3);
    let last = cluster.groups().into_keys().next_back().unwrap();
    let off = Recovery {
        table: table(&cluster, TABLE).unwrap().id,
        days: None,
        earliest_ms: None,
        latest_ms: None,
    };
    assert_eq!(recovery(&cluster, None), Ok(off));
    cluster.topic.archive.stalled.borrow_mut().insert(last);
    let begins = recovery(&cluster, Some(RecoveryChange::On(Some(7))));
    assert_eq!(begins, Ok(Recovery { days: Some(7), ..off }));
    lose_leader(&mut cluster);
    cluster.topic.archive.stalled.borrow_mut().clear();
    let begins = |now: Recovery| now.earliest_ms.is_some() && now.earliest_ms <= now.latest_ms;
    let has_begun = |cluster: &Cluster| recovery(cluster, None).is_ok_and(begins);
    assert!(cluster.until(TIMEOUT, has_begun).is_some(), "the next leader goes on");
    let since_ms = recovery(&cluster, None).unwrap().earliest_ms;
    let longer = recovery(&cluster, Some(RecoveryChange::On(None))).unwrap();
    assert_eq!((longer.days, longer.earliest_ms), (Some(7), since_ms), "what was there stays");
    let key = evenkeel_model::catalogue::recovery_key(off.table);
    let has_row = |cluster: &Cluster| cluster.run(catalogue(cluster).unwrap().get(&key)).unwrap().is_some();
    assert!(has_row(&cluster));

    assert_eq!(recovery(&cluster, Some(RecoveryChange::Off)), Ok(off));
    cluster.pass(SECOND);
    let again = recovery(&cluster, Some(RecoveryChange::On(None))).unwrap();
    assert!(again.days == Some(35) && again.earliest_ms > since_ms, "{again:?}");
    let wrong = recovery(&cluster, Some(RecoveryChange::On(Some(36)))).unwrap_err();
    assert!(wrong.contains("1 to 35 days"), "{wrong}");
    cluster.run(cluster.control().delete_table(TABLE, TIMEOUT)).unwrap();
    assert!(!has_row(&cluster));
}

#[test]
fn a_restored_table_has_partitions_for_its_throughput() {
    let cluster = with_table(3);
    let (table, parts, mut settings) =
        (on_demand_table(COPY), cut(&cluster).parts, SettingsChange::default());
    settings.warm.write_units = Some(6000);
    let order = RestoreTable { table, settings, features: Vec::new(), restored: RESTORED, parts };
    let order = received(&order);
    cluster.run(cluster.control().run_table_command(&table_command(&order), SECOND)).unwrap();
    assert!(cluster.until(TIMEOUT, |cluster| is_restored(cluster, 6)).is_some());
}

/// A cluster whose table has point-in-time recovery.
fn with_recovery() -> Cluster {
    let cluster = with_table(3);
    recovery(&cluster, Some(RecoveryChange::On(None))).unwrap();
    cluster
}

/// One attempt of a call that deletes the table.
fn delete(cluster: &Cluster, call: u64) -> Result<(), ControlError> {
    cluster.run(cluster.control().delete_table_in_call(TABLE, Some(call), 3 * SECOND)).map(drop)
}

#[test]
fn a_table_with_recovery_is_deleted_only_after_its_backup() {
    let cluster = with_recovery();
    let (archive, id) = (&cluster.topic.archive, table(&cluster, TABLE).unwrap().id);
    archive.is_lost.set(true);
    let failed = delete(&cluster, 1).unwrap_err();
    assert!(
        matches!(&failed, ControlError::NoFinalBackup { is_pending: false, reason, .. } if reason == MISSING)
    );
    archive.is_lost.set(false);

    // A call gives up while the store is slow.
    archive.stalled.borrow_mut().extend(cluster.groups().into_keys().next_back());
    let pending = delete(&cluster, 2).unwrap_err();
    assert!(matches!(pending, ControlError::NoFinalBackup { is_pending: true, .. }), "{pending}");
    assert!(pending.to_string().contains("it is being sent"), "{pending}");
    cluster.pass(2 * SECOND);
    archive.stalled.borrow_mut().clear();
    cluster.pass(SECOND);
    assert!(is_open(&cluster, TABLE) && archive.backups.borrow().is_empty());

    delete(&cluster, 3).unwrap();
    let [backup] = &archive.backups.take()[..] else { panic!("one backup is expected") };
    assert_eq!((backup.name.as_str(), backup.kind), ("orders$DeletedTableBackup", BackupKind::System));
    assert_eq!((backup.parts.len(), backup.parts[0].source.table), (3, id));
    assert_eq!((backup.expires_ms.unwrap() - backup.id.ms) / 86_400_000, 35);
    assert!(table(&cluster, TABLE).is_none());

    cluster.create_table(TABLE);
    delete(&cluster, 4).unwrap();
    assert!(archive.backups.borrow().is_empty(), "the new table has no recovery");
}

#[test]
fn only_the_call_that_began_a_slow_backup_relies_on_it() {
    for next_call in [1, 2] {
        let cluster = with_recovery();
        let archive = &cluster.topic.archive;
        archive.stalled.borrow_mut().extend(cluster.groups().into_keys().next_back());
        delete(&cluster, 1).unwrap_err();
        archive.stalled.borrow_mut().clear();
        cluster.pass(SECOND / 2);
        assert_eq!(archive.backups.borrow().len(), 1);
        // Another call's backup must have the writes up to now.
        let now = Timestamp(cluster.runtime.wall_ns());
        delete(&cluster, next_call).unwrap();
        assert_eq!(archive.backups.borrow().last().unwrap().time >= now, next_call == 2);
    }
}

#[test]
fn nodes_without_an_archive_are_reported_and_prevent_deletion_until_recovery_is_disabled() {
    for lacks_on_leader in [true, false] {
        let mut cluster = with_recovery();
        lose_leader(&mut cluster);
        cluster.pass(10 * SECOND);
        let (control, leader) = (cluster.control(), cluster.leader(PartitionId::CATALOGUE));
        let node = if lacks_on_leader { leader } else { leader % 3 + 1 };
        cluster.topic.archive.lacking.borrow_mut().insert(node);
        assert!(cluster.until(TIMEOUT, |_| control.overview().unwrap().is_archive_missing).is_some());
        let waits = || cluster.run(control.describe_waits()).unwrap().lines;
        let [(cause, line)] = &waits()[..] else { panic!("{:?}", waits()) };
        assert_eq!(*cause, WaitCause::MissingArchive as u16);
        assert!(
            line.contains(&format!("table orders, but there is no [archive] section on node {node};")),
            "{line}"
        );

        let state = recovery(&cluster, None).unwrap();
        assert_eq!((state.days, state.latest_ms.is_none()), (Some(35), lacks_on_leader));
        let rejected = delete(&cluster, 1).unwrap_err();
        assert!(matches!(&rejected, ControlError::Invalid(text) if text.contains("[archive]")), "{rejected}");
        assert_eq!(recovery(&cluster, Some(RecoveryChange::Off)).unwrap().days, None);
        assert_eq!(waits(), []);
        assert!(recovery(&cluster, Some(RecoveryChange::On(None))).unwrap_err().contains("[archive]"));
        delete(&cluster, 2).unwrap();
    }
}

#[test]
fn enabling_recovery_starts_an_on_demand_archive() {
    let cluster = with_table(3);
    cluster.topic.archive.is_idle.set(true);
    cluster.pass(10 * SECOND);
    assert!(cluster.topic.archive.is_idle.get());
    recovery(&cluster, Some(RecoveryChange::On(None))).unwrap();
    assert!(!cluster.topic.archive.is_idle.get());
}
