//! The stored forms that the test of generated losses has in play.
//!
//! `recover` reads disks without the code that serves them, so a new form can break it unnoticed. Each of these therefore
//! fails the test until it is added here and to [the workload](super::model): an entry in the manual's table of WAL
//! versions, a kind of page or of system row, and a field of a ledger row.

use evenkeel_model::catalogue::features::ledger::LedgerRow;
use evenkeel_model::system_rows::SystemRow;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const VERSIONS: &str = include_str!("../../../../docs/internals/versions.md");
const BLOCK_BYTES: usize = 4096;
const PAGE_MAGIC: [u8; 4] = 0x454B_5047_u32.to_le_bytes();

/// What WAL versions have added, and the workload stores.
const IN_PLAY: [&str; 9] = [
    "table features",
    "short starts",
    "manifest deltas",
    "shared images",
    "smaller stream records",
    "compressed leaves",
    "runs",
    "compact items",
    "blind runs",
];

/// The other additions, each with the reason why the workload lacks it.
const LEFT_OUT: [(&str, &str); 13] = [
    ("packed rows", "no release since 0.4.0 writes them"),
    ("splits", "the tests of `recover::ranges` have survivors that disagree about them"),
    ("a resuming scrub", "only a running node reads its position"),
    ("the return of disk space", "it changes only free pages"),
    ("shared replication frames", "they are not stored"),
    ("vector indexes", "they are hidden tables, like the workload's global index"),
    ("followers' reports of free memtable space", "they are not stored"),
    ("recovery from full disks", "only a running node reads reservations"),
    ("tables that stay closed during an import", "the plan leaves them out, with a note"),
    ("a region's record of its peers' removed machines", "pairings are not recovered"),
    ("the table in the record of a dropped replica", "a dropped replica is no source"),
    ("tokens that are bound to their writes", "the outcomes of writes are not recovered"),
    ("timelines", "they change only the folder of the archive, and `timelines.rs` recovers from a later one"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageForm {
    Leaf,
    RunLeaf,
    Inner,
    Stack,
    BlindStack,
}

/// The first block of a page, which may be free.
#[derive(Debug)]
pub struct Page {
    pub form: PageForm,
    pub file: PathBuf,
    offset: u64,
}

impl Page {
    /// Overwrites the block, and returns what it held.
    pub fn replace(&self, block: &[u8]) -> Vec<u8> {
        let file = File::options().read(true).write(true).open(&self.file).expect("it was read before");
        let mut old = vec![0; BLOCK_BYTES];
        file.read_exact_at(&mut old, self.offset).expect("it was read before");
        file.write_all_at(block, self.offset).expect("the node has stopped");
        old
    }

    pub fn erase(&self) -> Vec<u8> {
        self.replace(&[0; BLOCK_BYTES])
    }
}

/// The pages of a shard's trees. Encryption leaves the start of their headers readable.
pub fn pages(shard: &Path) -> Vec<Page> {
    let file = shard.join("pages.dat");
    let content = fs::read(&file).expect("every shard has one");
    let blocks = content.chunks(BLOCK_BYTES).enumerate().filter(|(_, block)| block.starts_with(&PAGE_MAGIC));
    let page = |(index, block): (usize, &[u8])| {
        let form = match block[4..8] {
            [1 | 2, 0, 1, 0] => PageForm::Leaf,
            [1 | 2, 0, 3, 0] => PageForm::RunLeaf,
            [1, 0, 2, 1..=8] => PageForm::Inner,
            [1, 0, 2, 254] => PageForm::BlindStack,
            [1, 0, 2, 255] => PageForm::Stack,
            ref header => panic!("add the page of version, kind and level {header:?} to this test"),
        };
        Page { form, file: file.clone(), offset: (index * BLOCK_BYTES) as u64 }
    };
    blocks.map(page).collect()
}

/// Checks that the workload has written all forms of pages, and that no other stored form is unknown here.
pub fn assert_all_in_play(pages: &[Page]) {
    use PageForm::{BlindStack, Inner, Leaf, RunLeaf, Stack};
    let found = BTreeSet::from_iter(pages.iter().map(|page| page.form));
    assert_eq!(found, [Leaf, RunLeaf, Inner, Stack, BlindStack].into());

    let known = IN_PLAY.into_iter().chain(LEFT_OUT.map(|(form, _)| form));
    assert_eq!(documented_forms(), known.collect(), "add each new stored form to this test");

    for kind in (0..=u8::MAX).filter_map(SystemRow::from_byte) {
        match kind {
            // The stream, the global index, transactions with tokens, and TTL.
            SystemRow::Head | SystemRow::Change | SystemRow::Cursor => {}
            SystemRow::Prepared | SystemRow::Token | SystemRow::Due => {}
            // Global tables need a second cluster. Their rows are skipped by their keys, as tokens and due times are.
            SystemRow::Purge | SystemRow::Tombstone => {}
        }
    }
    // Rows with participants come from a router's first transactions, and rows without from the later ones.
    let _ = |LedgerRow { id: _, state: _, groups: _, time: _, gone_at: _ }| ();
}

/// The entries of the table of WAL versions, without their links.
fn documented_forms() -> BTreeSet<&'static str> {
    let rows = VERSIONS.lines().skip_while(|line| !line.starts_with("| WAL version |")).skip(2);
    let cells = rows.map_while(|row| row.split('|').nth(2));
    let entries = cells.flat_map(|cell| cell.trim().split(", "));
    entries
        .map(|entry| entry.split_once("](").map_or(entry, |(text, _)| text.trim_start_matches('[')))
        .collect()
}
