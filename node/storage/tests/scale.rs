//! The costs of checkpoints, starts, snapshots and the scrub follow what has changed, not what is stored.

use crate::common::{shard::Shard, *};
use evenkeel_host::{FileId, Runtime, memory::TestRuntime};
use evenkeel_model::PartitionId;
use evenkeel_storage::{Child, EngineConfig, LogRead, OpenError, mutants::PIN_LOST_IN_SPLIT};
use std::time::Duration;

const SEGMENT_BYTES: u64 = 2 << 20;

fn retaining(segments: u64) -> EngineConfig {
    let mut config = config();
    config.wal.segment_bytes = SEGMENT_BYTES;
    config.wal.wal_bytes_max = segments * SEGMENT_BYTES;
    config.wal.retains = true;
    config.wal.frame_bytes_max = 256 << 10;
    config
}

#[test]
fn a_checkpoint_writes_what_has_changed() {
    for partitions in [40, 400] {
        let shard = Shard::new(retaining(16));
        for id in (1..=partitions).map(PartitionId) {
            shard.put(id, 0, 10);
            shard.run(shard.engine.trees().checkpoint(id, b"")).unwrap();
        }
        shard.engine.write_memo(&[7; 1000]);
        shard.commit();
        let written = || shard.engine.statistics().checkpoint_bytes;
        let mut sizes = [(); 60].map(|()| {
            let before = written();
            shard.fill(P1, 2);
            written() - before
        });
        sizes.sort_unstable();
        assert!(sizes[50] < 400 && sizes.iter().sum::<u64>() < 60 * 6000, "{sizes:?}");
        let restarted = shard.restarted();
        let state =
            |shard: &Shard| (shard.items(P1), shard.engine.memo(), shard.engine.pages().used().used_blocks);
        assert!(state(&restarted) == state(&shard));
    }
}

#[test]
fn the_choice_of_flushes_yields_among_many_partitions() {
    let shard = Shard::new(retaining(4));
    for id in 1..=600 {
        shard.put(PartitionId(id), 0, 10);
    }
    assert!(!is_due(&shard.engine), "one poll is not enough");
    assert!(shard.run(shard.engine.schedule().checkpoints_due()).unwrap().len() > 400);
}

#[test]
fn a_start_reads_little_of_a_retained_wal_despite_overwrites_and_a_quiet_partition() {
    for puts in [20, 200] {
        let shard = Shard::new(EngineConfig { memtable_bytes_max: 1 << 20, ..retaining(24) });
        shard.start_flushing();
        shard.put(P2, 0, 10);
        for put in 1..=puts {
            shard.put(P1, put % 2, 150_000);
            if put % 20 == 0 {
                shard.pass(1);
                let restarted = shard.restarted();
                let before = shard.engine.statistics();
                let read = restarted.disk.bytes_read();
                assert!(read <= 2 * before.memtable_bytes_max + 2 * SEGMENT_BYTES, "{read} after {put} puts");
                assert!(restarted.engine.statistics().startup_read_bytes.abs_diff(read) < 100_000);
                assert!([P1, P2].iter().all(|&id| restarted.items(id) == shard.items(id)));
            }
        }
        let restarted = shard.restarted().restarted();
        let mut records = 0;
        let read = restarted.run(restarted.engine.wal().read_log(0, u64::MAX, |_, _| records += 1));
        assert!(matches!(read, LogRead::Upto(_)) && records >= puts.min(110), "{records}");
    }
}

#[test]
fn the_padding_of_lone_puts_forces_no_flush() {
    let shard = Shard::new(EngineConfig { memtable_bytes_max: 16 << 20, ..retaining(24) });
    shard.start_flushing();
    for key in 0..2500 {
        shard.put(P1, key, 200);
    }
    assert!(shard.engine.statistics().frame_bytes > 4 * SEGMENT_BYTES);
    assert_eq!(shard.engine.flush_counts().flushes, 0);
}

#[test]
fn a_short_start_notices_the_loss_of_a_segments_first_frame_or_all_of_it() {
    for is_committed in [false, true] {
        let shard = Shard::new(retaining(16));
        shard.fill(P1, 2);
        if !is_committed {
            shard.engine.stop_checkpoints();
        }
        for key in 0..16 {
            shard.put(P1, key, 150_000);
        }
        assert!(is_loss_noticed(&shard, if is_committed { SEGMENT_BYTES as usize } else { 150_000 }, 0));
    }
}

/// Opens a copy of the disk, with the start of the last WAL file written overwritten by `byte`.
fn is_loss_noticed(shard: &Shard, bytes: usize, byte: u8) -> bool {
    shard.pass(1);
    let file = shard.disk.history().last().expect("frames were written").file;
    let disk = shard.disk.power_off();
    let mut content = disk.content(file);
    content[..bytes].fill(byte);
    disk.set_content(file, content);
    matches!(open(&TestRuntime::new(2), &disk, shard.config.clone()), Err(OpenError::Corrupt { .. }))
}

#[test]
fn a_short_start_notices_a_large_loss_before_the_segments_checkpoint() {
    let shard = Shard::new(retaining(16));
    shard.fill(P1, 2);
    shard.engine.stop_checkpoints();
    for key in 0..22 {
        shard.put(P1, key, 150_000);
    }
    assert!(is_loss_noticed(&shard, 1 << 20, 0) && is_loss_noticed(&shard, 1 << 20, 0xFF));
}

#[test]
fn a_short_start_notices_a_large_loss_in_the_first_segment_of_a_run() {
    let shard = Shard::new(retaining(16));
    shard.fill(P1, 2);
    let shard = shard.restarted();
    for key in 0..9 {
        shard.put(P1, key, 150_000);
    }
    assert!(is_loss_noticed(&shard, 1 << 20, 0));
}

#[test]
fn entries_that_stay_pending_do_not_fill_a_small_wal() {
    let shard = Shard::new(retaining(4));
    shard.start_flushing();
    shard.put(P2, 0, 10);
    for slot in 2..5 {
        let entry = put(slot, "pending", &vec![1; 100_000]);
        shard.run(shard.engine.append_next(P2, entry).unwrap()).unwrap();
    }
    for key in 0..80 {
        shard.put(P1, key % 2, 150_000);
        shard.pass(1);
    }
    assert_eq!(shard.restarted().engine.end(P2), shard.engine.end(P2));
}

#[test]
fn a_bookmark_is_renewed_when_its_segment_is_released() {
    let shard = Shard::new(retaining(4));
    for key in 0..20 {
        shard.put(P1, key, 150_000);
    }
    for key in 0..10 {
        shard.put(P2, key, 150_000);
    }
    shard.fill(P1, 2);
    shard.pass(1);
    assert!(is_due(&shard.engine));
    shard.commit();
    assert!(!is_due(&shard.engine));
}

#[test]
fn a_corrupt_segment_is_not_retained() {
    let shard = Shard::new(retaining(16));
    for key in 0..16 {
        shard.put(P1, key, 150_000);
    }
    shard.fill(P1, 2);
    shard.disk.rot(FileId::Segment(0), 50_000, 0);
    for expected in [1, 0] {
        shard.run(shard.engine.scrubber().scrub_once(1 << 30, |_| ()));
        assert_eq!(shard.engine.scrubber().scrub_counts().bad_frames, expected);
        shard.put(P1, 0, 10);
    }
}

#[test]
fn a_snapshot_holds_only_the_pages_of_its_partition() {
    for rewrites in [3, 30] {
        let shard = Shard::new(retaining(16));
        shard.fill(P1, 20);
        let pinned = shard.engine.reader().pin(P1).unwrap();
        let before = shard.run(pinned.items_from(b"", usize::MAX)).unwrap();
        shard.fill(P1, 20);
        for _ in 0..rewrites {
            shard.fill(P2, 20);
        }
        shard.commit();
        assert!((20..40).contains(&shard.engine.pages().used().pinned_blocks));
        assert!(shard.run(pinned.items_from(b"", usize::MAX)).unwrap() == before);
    }
}

#[test]
fn a_snapshot_holds_its_pages_after_children_have_inherited_them() {
    for mutants in [&[][..], &[PIN_LOST_IN_SPLIT]] {
        let shard = Shard::new(retaining(16));
        shard.runtime.set_mutants(mutants);
        shard.fill(P1, 200);
        let pinned = shard.engine.reader().pin(P1).unwrap();
        let children = [P2, PartitionId(9)].map(|id| Child { id, generation: G1, meta: b"" });
        shard.run(shard.engine.split(P1, b"00090", children).unwrap()).unwrap();
        let parent = shard.engine.trees().pending_tree_splits()[0].parent;
        shard.run(shard.engine.trees().split_tree(parent, &[[].into(), [].into()])).unwrap();
        for _ in 0..3 {
            shard.fill(P2, 180);
        }
        assert_eq!(shard.run(pinned.items_from(b"", usize::MAX)).is_ok(), mutants.is_empty());
    }
}

/// Scrubs ten blocks per second, and returns the rounds completed.
fn scrub(shard: &Shard, seconds: u64) -> u64 {
    let scrub = shard.engine.scrubber().scrub(|| 40_960, |fault| panic!("{fault}"));
    shard.run(shard.runtime.within(Duration::from_secs(seconds), scrub));
    shard.engine.scrubber().scrub_counts().rounds
}

#[test]
fn a_scrub_round_completes_across_stops_and_crashes() {
    for (is_stopped, seconds) in [(true, 4), (false, 7)] {
        let mut shard = Shard::new(retaining(64));
        shard.fill(P1, 100);
        shard.fill(P2, 100);
        let restarts = (0..20).find(|_| {
            shard = shard.restarted();
            shard.start_flushing();
            let rounds = scrub(&shard, seconds);
            if is_stopped {
                shard.run(shard.engine.close()).unwrap();
            }
            rounds > 0
        });
        // Trees and WAL take 20 seconds each.
        assert!(restarts.is_some_and(|restarts| (restarts + 1) * seconds >= 40), "{restarts:?}");
    }
}

#[test]
fn the_scrub_replaces_a_corrupt_manifest() {
    let shard = Shard::new(config());
    for _ in 0..3 {
        shard.fill(P1, 2);
    }
    let full =
        shard.disk.content(FileId::Pages).chunks(4096).position(|block| block.starts_with(b"TCKE\x06"));
    shard.disk.rot(FileId::Pages, full.unwrap() as u64 * 4096 + 50, 0);
    assert!(matches!(
        open(&TestRuntime::new(2), &shard.disk.power_off(), config()),
        Err(OpenError::Corrupt { .. })
    ));
    shard.start_flushing();
    scrub(&shard, 10);
    assert!(shard.restarted().items(P1) == shard.items(P1));
}
