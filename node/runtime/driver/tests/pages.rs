//! Page file tests on a real file system.

use crate::{directory, on_a_core};
use evenkeel_driver::{Core, DiskConfig, IoBackend, SyncStrategy};
use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::{ClusterId, NodeId, ShardId};
use evenkeel_storage::space::{Manifest, PageKind, PageReference, Pages, PagesConfig};
use std::{path::PathBuf, time::Instant};

const PAGES: usize = 400;

fn config() -> PagesConfig {
    PagesConfig {
        cluster: ClusterId(7),
        node: NodeId(1),
        shard: ShardId(0),
        first_bytes: 2 * 1024 * 1024,
        step_bytes: 2 * 1024 * 1024,
        bytes_max: 64 * 1024 * 1024,
        cache_bytes: 1024 * 1024,
    }
}

fn bytes(number: usize) -> Vec<u8> {
    (0..2 * BLOCK_BYTES).map(|at| (at * 31 + number) as u8).collect()
}

async fn write_and_checkpoint(core: Core, path: PathBuf) -> Vec<PageReference> {
    let disk = core.open_disk(&path, DiskConfig { strategy: Some(SyncStrategy::Linked) }).await.unwrap();
    let (pages, opened) = Pages::open(disk, core.runtime(), config()).await.unwrap();
    assert_eq!(opened.sequence, 0);
    let start = Instant::now();
    let mut batch = pages.batch();
    let mut references = Vec::new();
    for number in 0..PAGES {
        references.push(batch.write(&bytes(number), PageKind::Leaf).await.unwrap());
    }
    let mut finished = vec![batch.finish().await.unwrap()];
    let written = start.elapsed();
    let start = Instant::now();
    assert_eq!(pages.commit_checkpoint(&Manifest::default(), &mut finished).await, Ok(1));
    println!(
        "{PAGES} pages written in {written:?}, checkpoint in {:?}: {:?}",
        start.elapsed(),
        pages.write_counts()
    );
    assert!(pages.write_counts().growths > 0);
    pages.close().await;
    references
}

async fn read_back(core: Core, path: PathBuf, references: Vec<PageReference>) {
    let disk = core.open_disk(&path, DiskConfig { strategy: Some(SyncStrategy::Linked) }).await.unwrap();
    let (pages, opened) = Pages::open(disk, core.runtime(), config()).await.unwrap();
    assert_eq!((opened.sequence, opened.copies_repaired), (1, 0));
    assert_eq!(pages.used().used_blocks, 2 * PAGES as u64 + pages.manifest_blocks());
    let start = Instant::now();
    for (number, reference) in references.iter().enumerate() {
        let page = pages.read(*reference, PageKind::Leaf).await.unwrap();
        assert_eq!(page[..], bytes(number));
        assert_eq!(page.as_ptr() as usize % BLOCK_BYTES, 0, "handed out as the device wrote it");
    }
    println!("{PAGES} pages read in {:?}", start.elapsed());
    let counts = pages.cache_counts();
    assert_eq!(counts.device_reads, PAGES as u64);
    pages.close().await;
    assert!(counts.evictions > 0 && counts.bytes <= config().cache_bytes);
}

fn a_checkpoint_is_read_back_by_the_same_or_another_backend(backend: IoBackend) {
    let others = [IoBackend::Portable, IoBackend::Buffered].into_iter().filter(|other| *other != backend);
    for (writer, reader) in
        others.flat_map(|other| [(backend, other), (other, backend)]).chain([(backend, backend)])
    {
        let directory = directory();
        let path = directory.path().to_owned();
        let references = on_a_core(writer, move |core| write_and_checkpoint(core, path));
        let path = directory.path().to_owned();
        on_a_core(reader, move |core| read_back(core, path, references));
    }
}

tests![a_checkpoint_is_read_back_by_the_same_or_another_backend];
