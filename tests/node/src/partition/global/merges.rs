//! The greater version wins, on every write path and for items of any size.

use super::*;
use evenkeel_host::Runtime;
use evenkeel_model::changes::{self, FeedPosition};
use evenkeel_model::compact::Format;
use evenkeel_model::item::HEADER_BYTES;
use evenkeel_model::{AttributeValue, TableId};
use evenkeel_partition::{WriteOptions, mutants};

async fn feed(partition: &TestPartition, after: Slot) -> Vec<Rc<[u8]>> {
    let page = partition.changelog().changes(FeedPosition::first_of(after.next()), 1000, usize::MAX).await;
    page.unwrap().rows.into_iter().map(|(_, image)| image).collect()
}

fn parse(image: &[u8]) -> changes::Change<'_> {
    changes::Change::parse(image).unwrap().1
}

#[test]
fn the_replica_id_breaks_a_tie() {
    check_rule(&[mutants::VERSION_TIE_KEPT], async |partition| {
        partition.put(&key(1), &item("local")).await.unwrap();
        let time = scan(partition).await[0].version.time.0;
        assert_eq!(merge(partition, 1, time - 1, None).await.unwrap(), Merged { applied: 0, conflicts: 1 });
        merge(partition, 1, time, Some(&item("remote"))).await.unwrap();
        read(partition, 1).await.unwrap() == "remote"
    });
}

#[test]
fn every_write_path_exceeds_a_future_version_without_moving_the_clock() {
    check_rule(&[mutants::LOCAL_WRITE_BLIND], async |partition| {
        let (future, old, new) = (partition.wall_ns() + HOUR_NS, item("old"), item("new"));
        let options = WriteOptions::default();
        for sort in 0..24 {
            merge(partition, sort, future, (sort & 1 == 0).then_some(&old[..])).await.unwrap();
            let (key, change) = (key(sort), if sort & 2 == 0 { Change::Put(&new) } else { Change::Delete });
            match sort / 4 {
                0 => drop(partition.try_write(&key, change, &options).unwrap().propose().unwrap()),
                1 => drop(partition.write(&key, change, options).await.unwrap()),
                2 => drop(add_one(partition, &key, options).await.unwrap()),
                3 => partition.global().rewrite(&key).await.unwrap(),
                path => {
                    prepare(partition, sort, change, path == 4).await.unwrap();
                    commit(partition, sort).await;
                }
            }
        }
        assert!(partition.last_timestamp().0 < future);
        let content = |row: &VersionedRow| {
            (row.key.clone(), row.version, row.item.as_ref().map(|item| item[HEADER_BYTES..].to_vec()))
        };
        let (stored, sent) = (scan(partition).await, outgoing(partition).await);
        assert!(stored.len() == 24 && stored.iter().map(content).eq(sent.iter().map(content)));
        sent.iter().all(|row| row.version == Version { time: Timestamp(future + 1), replica: OWN })
    });
}

#[test]
fn a_leader_whose_clock_jumps_ahead_does_not_win_later_conflicts() {
    for (mutants, applied) in [(&[][..], 1), (&[mutants::LOCAL_CLOCK_TRUSTED][..], 0)] {
        let (mut world, leader) = start(expiry(), mutants);
        let (shard, runtime) = (world.shard(leader), world.runtime.clone());
        let origin = runtime.wall_ns() - runtime.now_ns();
        world
            .runtime
            .spawn(async move { shard.monitor_clock(async |_| Some(origin + runtime.now_ns())).await });
        world.pass(SECOND);
        world.runtime.jump_wall(HOUR_NS.cast_signed());
        on_leader(&mut world, async |partition| partition.put(&key(1), &item("a")).await.unwrap());
        world.pass(SECOND);
        let now = origin + world.runtime.now_ns();
        let merged = on_leader(&mut world, async move |partition| merge(partition, 1, now, None).await);
        assert_eq!(merged.unwrap().applied, applied);
    }
}

#[test]
fn writes_that_change_nothing_are_sent_but_not_streamed() {
    check_rule(&[mutants::NOOP_WRITE_NOT_REPLICATED], async |partition| {
        partition.put(&key(1), &item("a")).await.unwrap();
        partition.put(&key(1), &item("a")).await.unwrap();
        partition.delete(&key(2)).await.unwrap();
        assert_eq!(feed(partition, Slot(0)).await.iter().filter(|image| parse(image).stream > 0).count(), 1);
        outgoing(partition).await.len() == 3
    });
}

#[test]
fn merges_commute_and_ordered_versions_all_reach_the_stream() {
    on_leader(&mut start(expiry(), &[]).0, async |partition| {
        let versions = [Some(item("first")), None, Some(item("last"))];
        for (sort, order) in (0..).zip([[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]]) {
            let key = key(sort);
            let row = |at: usize| RemoteRow {
                key: &key,
                version: remote(at as u64 + 1),
                item: versions[at].as_deref(),
            };
            let batch = batch(order.map(row).into());
            partition.global().merge(&batch).await.unwrap();
            assert_eq!(partition.global().merge(&batch).await.unwrap(), Merged::default());
            assert_eq!(read(partition, sort).await.unwrap(), "last");
        }
        assert_eq!(
            feed(partition, Slot(0)).await.iter().filter(|image| parse(image).key == key(0)).count(),
            3
        );
        assert_eq!(outgoing(partition).await, []);
    });
}

#[test]
fn a_page_of_merged_rows_reports_the_size_of_its_changes() {
    on_leader(&mut start(expiry(), &[]).0, async |partition| {
        let before = partition.applied();
        merge(partition, 1, 1, Some(&item(&"x".repeat(50_000)))).await.unwrap();
        partition.put(&key(2), &item("a")).await.unwrap();
        let page = partition.global().outgoing(tenure(partition), before, 1, usize::MAX).await.unwrap();
        assert!(page.rows.is_empty() && page.change_bytes > Some(50_000));
    });
}

#[test]
fn a_remote_row_waits_for_a_transaction() {
    check_rule(&[mutants::MERGE_IGNORES_LOCK], async |partition| {
        prepare(partition, 1, Change::Put(&item("local")), false).await.unwrap();
        let future = partition.wall_ns() + HOUR_NS;
        let early = merge(partition, 1, future, None).await;
        let step = async |commits: bool| {
            if commits {
                commit(partition, 1).await;
            } else {
                assert!(merge(partition, 1, future, None).await.is_ok());
            }
        };
        evenkeel_host::join::at_most(2, [step(false), step(true)]).await;
        matches!(early, Err(MergeError::Write(WriteError::Conflict))) && read(partition, 1).await.is_none()
    });
}

#[test]
fn other_memberships_and_invalid_rows_are_rejected() {
    check_rule(&[mutants::EPOCH_IGNORED], async |partition| {
        let (key, value) = (key(1), item("a"));
        let row = RemoteRow { key: &key, version: remote(5), item: Some(&value) };
        let tombstone = evenkeel_model::global::tombstone_key(&key);
        for invalid in [
            RemoteRow { key: &[99], ..row },
            RemoteRow { key: &tombstone, ..row },
            RemoteRow { item: Some(b"junk"), ..row },
            RemoteRow { version: remote(u64::MAX), ..row },
        ] {
            assert!(matches!(
                partition.global().merge(&batch(vec![row, invalid])).await,
                Err(MergeError::Write(_))
            ));
        }
        let (valid, mut rejects) = (|| batch(vec![row]), true);
        for other in [
            RemoteBatch { epoch: 0, ..valid() },
            RemoteBatch { epoch: 2, ..valid() },
            RemoteBatch { sender: ReplicaId(4), ..valid() },
            RemoteBatch { global_table: 8, ..valid() },
        ] {
            rejects &= matches!(partition.global().merge(&other).await, Err(MergeError::Epoch { own: 1 }));
        }
        rejects && read(partition, 1).await.is_none()
    });
}

#[test]
fn a_row_that_loses_to_an_unchosen_write_is_not_acknowledged() {
    let (mut world, leader) = start(expiry(), &[]);
    world.cut_off(leader, true);
    let partition = world.partition(leader);
    partition.try_write(&key(1), Change::Delete, &WriteOptions::default()).unwrap().propose().unwrap();
    let merged = world.run(5 * SECOND, async move { merge(&partition, 1, 5, None).await });
    assert!(!matches!(merged, Some(Ok(_))));
}

#[test]
fn index_key_types_and_sizes_never_reject_a_remote_item() {
    let (mut world, _) = start(by_group(9), &[]);
    on_leader(&mut world, async |partition| {
        assert_eq!(merge(partition, 1, 1, Some(&item_of(&[("group", number(1))]))).await.unwrap().applied, 1);
        let (keys, large): (Vec<_>, _) = ((2..10).map(key).collect(), item(&"x".repeat(409_000)));
        let rows = keys.iter().map(|key| RemoteRow { key, version: remote(1), item: Some(&large) });
        assert_eq!(partition.global().merge(&batch(rows.collect())).await.unwrap().applied, 8);
        let rows = keys.iter().map(|key| RemoteRow { key, version: remote(2), item: None });
        assert_eq!(partition.global().merge(&batch(rows.collect())).await.unwrap().applied, 8);
    });
}

#[test]
fn the_largest_items_of_version_1_are_merged_with_complete_records_and_resynced_one_per_page() {
    on_leader(&mut start(by_group(9), &[]).0, async |partition| {
        let sent = archive_of(&[("list", AttributeValue::L(vec![number(0); 204_000]))]);
        let (item, before) = (Format::Compact.convert(&sent), partition.applied());
        for number in [1, 2] {
            merge(partition, number, 1, Some(&sent)).await.unwrap();
        }
        assert_eq!(parse(&feed(partition, before).await[0]).new.unwrap().len(), item.len());
        let page = partition.global().scan(&[], None, 10, item.len() / 2).await.unwrap();
        assert!(page.rows.len() == 1 && page.next.is_some());
        assert!(page.rows[0].item.as_ref().unwrap()[HEADER_BYTES..] == item[HEADER_BYTES..]);
    });
}

#[test]
fn a_merge_applies_the_tombstones_beside_a_put_that_does_not_fit() {
    on_leader(&mut start(by_group(7), &[]).0, async |partition| {
        let indexed = item_of(&[("group", AttributeValue::S("a".to_owned()))]);
        let now = partition.wall_ns();
        merge(partition, 2, now, Some(&indexed)).await.unwrap();
        partition.changelog().record_full(TableId(7), true);
        let keys = [key(1), key(2)];
        let both = batch(vec![
            RemoteRow { key: &keys[0], version: remote(now + 1), item: Some(&indexed) },
            RemoteRow { key: &keys[1], version: remote(now + 1), item: None },
        ]);
        let merged = partition.global().merge(&both).await;
        assert!(matches!(merged, Err(MergeError::Write(WriteError::IndexFull(_)))), "{merged:?}");
        for key in &keys {
            assert!(partition.get(key).await.unwrap().is_none());
        }
        // A later tombstone defeats the put, which then needs no space.
        merge(partition, 1, now + 2, None).await.unwrap();
        assert_eq!(partition.global().merge(&both).await.unwrap(), Merged::default());
    });
}
