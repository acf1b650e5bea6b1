//! Power cuts while a checkpoint rewrites pending entries, which random runs rarely reach.

use super::common::*;
use evenkeel_host::{
    Mutant, Runtime,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_storage::mutants::{REWRITE_NOT_AWAITED, SUPERSEDED_RECORDS_REPLAYED};
use std::time::Duration;

/// Enough for two segments, and for several frames when they are rewritten.
const ENTRIES: u64 = 10;

fn recover(disk: &MemoryDisk) -> Result<(), String> {
    let opened = open(&TestRuntime::new(2), &disk.cut_power(|_, _, _| false), config());
    match opened.map_err(|error| format!("cannot open: {error}"))?.1.partitions[0].last_slot.0 {
        ENTRIES => Ok(()),
        slot => Err(format!("entries are lost after slot {slot}")),
    }
}

/// Recovers after each WAL write of the checkpoint, and after the release of the first segment.
fn cut_power_at_every_write(mutants: &'static [Mutant]) -> Result<(), String> {
    let (runtime, disk, engine) = started_with(config());
    runtime.set_mutants(mutants);
    for slot in 1..=ENTRIES {
        runtime.block_on(&disk, engine.append_next(P1, put(slot, "k", &[1; 3000])).unwrap()).unwrap();
    }
    disk.set_automatic(false);
    let owner = engine.clone();
    runtime.spawn(async move {
        owner.trees().checkpoint(P1, &[]).await.unwrap();
        owner.committer().commit_checkpoint().await.unwrap();
    });
    runtime.run_ready();
    while disk.complete_oldest() {
        runtime.run_ready();
        recover(&disk)?;
    }
    runtime.pass(&disk, Duration::from_secs(2));
    recover(&disk)
}

#[test]
fn rewritten_entries_survive_a_power_cut_at_every_write() {
    assert_eq!(cut_power_at_every_write(&[]), Ok(()));
    for (mutant, violation) in
        [(&[REWRITE_NOT_AWAITED], "entries are lost"), (&[SUPERSEDED_RECORDS_REPLAYED], "cannot open")]
    {
        let result = cut_power_at_every_write(mutant);
        assert!(result.as_ref().is_err_and(|error| error.starts_with(violation)), "{mutant:?}: {result:?}");
    }
}
