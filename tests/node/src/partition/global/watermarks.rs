//! A watermark never passes a write that its peer has not acknowledged.

use super::*;
use evenkeel_partition::{WriteOptions, mutants};

async fn end_resync(partition: &TestPartition) {
    partition.global().save_progress(tenure(partition), LINK, |peer| peer.resync = None).await.unwrap();
}

async fn watermark(partition: &TestPartition, acknowledged: Slot) -> Option<Timestamp> {
    partition.global().watermark(tenure(partition), LINK, acknowledged).await.unwrap()
}

#[test]
fn pending_writes_commits_and_a_slow_successor_are_all_after_the_watermark() {
    let (mut world, leader) = start(expiry(), &[]);
    let reported = on_leader(&mut world, async |partition| {
        assert_eq!(watermark(partition, partition.applied()).await, None);
        prepare(partition, 1, Change::Delete, false).await.unwrap();
        end_resync(partition).await;
        partition.try_write(&key(2), Change::Delete, &WriteOptions::default()).unwrap().propose().unwrap();
        let reported = watermark(partition, partition.applied()).await.unwrap();
        partition.global().close_time(tenure(partition)).await.unwrap();
        reported
    });
    world.crash(leader);
    world.runtime.jump_wall(-HOUR_NS.cast_signed());
    on_leader(&mut world, async move |partition| {
        let held = watermark(partition, Slot(0)).await.unwrap();
        commit(partition, 1).await;
        let sent = outgoing(partition).await;
        assert!(sent.len() == 2 && reported <= held && sent.iter().all(|row| row.version.time > held));
        assert!(watermark(partition, partition.applied()).await >= Some(sent[1].version.time));
    });
}

#[test]
fn the_left_child_answers_for_changes_from_before_a_split() {
    let (mut world, _) = start(expiry(), &[]);
    on_leader(&mut world, async |partition| {
        end_resync(partition).await;
        partition.put(&key(7), &item("right")).await.unwrap();
    });
    split(&mut world, 4);
    let (left, right) = (half(&mut world, 0), half(&mut world, 1));
    run(&mut world, left, async move |left| {
        left.global().close_time(tenure(left)).await.unwrap();
        right.delete(&key(8)).await.unwrap();
        for (child, sort) in [(left, 7), (&*right, 8)] {
            let sent = outgoing(child).await;
            assert_eq!((sent.len(), sent[0].key.to_vec()), (1, key(sort)));
            assert_eq!(watermark(child, Slot(0)).await, Some(Timestamp(sent[0].version.time.0 - 1)));
        }
    });
}

#[test]
fn a_new_epoch_or_round_drops_the_backlog_and_starts_a_resync() {
    check_rule(&[mutants::NO_RESYNC_ON_REMOVAL], async |partition| {
        let (global, mut old, mut resyncs) = (partition.global(), LINK, true);
        for (version, link) in [(2, Link { round: 1, ..LINK }), (3, Link { round: 1, epoch: 2, ..LINK })] {
            global
                .save_progress(tenure(partition), old, |peer| (peer.resync, peer.notes) = (None, vec![7]))
                .await
                .unwrap();
            partition.delete(&key(1)).await.unwrap();
            let mut config = ReplicationConfig { version, epoch: link.epoch, ..config() };
            config.peers[0].round = link.round;
            global.configure(&config).await.unwrap();
            assert!(is_busy(&global.save_progress(tenure(partition), old, |peer| peer.resync = None).await));
            assert_eq!(global.state().unwrap().progress[0].notes, [7]);
            resyncs &=
                global.watermark(tenure(partition), link, partition.applied()).await.unwrap().is_none();
            resyncs &= global.trim_limit() > Some(global.outgoing_end());
            old = link;
        }
        resyncs
    });
}

#[test]
fn a_drain_waits_for_prepared_transactions() {
    on_leader(&mut start(expiry(), &[]).0, async |partition| {
        end_resync(partition).await;
        prepare(partition, 1, Change::Delete, false).await.unwrap();
        let draining = ReplicationConfig { version: 2, is_serving: false, ..config() };
        assert!(is_busy(&partition.global().configure(&draining).await));
        commit(partition, 1).await;
        let last_write = Some(partition.global().configure(&draining).await.unwrap());
        assert!(watermark(partition, Slot(0)).await < last_write);
        assert!(watermark(partition, partition.applied()).await >= last_write);
    });
}
