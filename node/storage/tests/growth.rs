//! Tests of how large the page file becomes.

use crate::common::*;
use evenkeel_host::{BLOCK_BYTES, FileId};
use evenkeel_model::Slot;
use evenkeel_storage::{Operation, limits::FIRST_PAGE_FILE_BYTES};
use std::rc::Rc;

const ENTRIES: u64 = 40;
const ITEMS_PER_ENTRY: u64 = 10;

#[test]
fn flushes_reuse_released_pages_without_an_explicit_commit() {
    let (runtime, disk, engine) = started_with(config());
    let mut slot = 0;
    let mut once = 0;
    for round in 0..12u8 {
        for number in 0..ENTRIES {
            slot += 1;
            let put = |item| Operation::Put {
                key: Rc::from(format!("key {:05}", number * ITEMS_PER_ENTRY + item).as_bytes()),
                image: Rc::from([round; 1000]),
            };
            let written = engine.append_next(P1, entry(slot, (0..ITEMS_PER_ENTRY).map(put).collect()));
            runtime.block_on(&disk, written.unwrap()).unwrap();
        }
        engine.apply_to(P1, Slot(slot));
        runtime.block_on(&disk, engine.trees().checkpoint(P1, &[])).unwrap();
        if round == 0 {
            once = engine.pages().used().used_blocks;
        }
    }
    let length = disk.content(FileId::Pages).len() as u64;
    let most = FIRST_PAGE_FILE_BYTES + 5 * once * BLOCK_BYTES as u64;
    assert!(length <= most, "{length} bytes for {once} blocks of content");
}
