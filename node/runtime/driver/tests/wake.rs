//! A sleeping core wakes without waiting for a scheduler tick.

use crate::{directory, on_a_core};
use evenkeel_driver::{DiskConfig, IoBackend};
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Unpaced};
use std::time::Duration;

const WAKE_UPS: usize = 100;
/// The only time limit in all tests. It is far above what a busy machine needs, and far below the delay of a kernel
/// that wakes late.
const MEDIAN_MAX: Duration = Duration::from_millis(2);

async fn assert_prompt(mut measure: impl AsyncFnMut() -> Duration) {
    let mut times = Vec::new();
    for _ in 0..WAKE_UPS {
        times.push(measure().await);
    }
    times.sort_unstable();
    assert!(times[WAKE_UPS / 2] < MEDIAN_MAX, "the median is {:?}", times[WAKE_UPS / 2]);
}

fn a_packet_wakes_a_sleeping_core(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        let mut alarm = core.alarm().unwrap();
        assert_prompt(async || alarm.ring().await.unwrap().elapsed()).await;
    });
}

fn a_write_after_a_packet_wakes_a_sleeping_core(backend: IoBackend) {
    on_a_core(backend, |core| async move {
        let directory = directory();
        let mut alarm = core.alarm().unwrap();
        let disk = core.open_disk(directory.path(), DiskConfig::default()).await.unwrap();
        disk.create(FileId::Pages, BLOCK_BYTES as u64, &Unpaced).await.unwrap();
        let measure = async || {
            let sent = alarm.ring().await.unwrap();
            disk.write(FileId::Pages, 0, disk.buffer(BLOCK_BYTES)).await.unwrap();
            sent.elapsed()
        };
        assert_prompt(measure).await;
    });
}

tests![a_packet_wakes_a_sleeping_core, a_write_after_a_packet_wakes_a_sleeping_core];
