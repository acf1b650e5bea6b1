//! Manifests with valid checksums are rejected, or account for every block consistently.

#![no_main]

use evenkeel_storage::space::manifest::{MANIFEST_MAGIC, MANIFEST_VERSION, Manifest};
use libfuzzer_sys::fuzz_target;

const SEQUENCE: u64 = 7;

fuzz_target!(|data: &[u8]| {
    let _ = Manifest::decode(data, SEQUENCE, 1 << 20);
    let Some((blocks_total, rest)) = data.split_first_chunk::<3>() else { return };
    let blocks_total =
        u64::from(blocks_total[0]) | u64::from(blocks_total[1]) << 8 | u64::from(blocks_total[2]) << 16;
    let mut bytes = Vec::new();
    bytes.extend(MANIFEST_MAGIC.to_le_bytes());
    bytes.extend(MANIFEST_VERSION.to_le_bytes());
    bytes.extend(SEQUENCE.to_le_bytes());
    bytes.extend(blocks_total.to_le_bytes());
    bytes.extend(rest);
    let Ok(decoded) = Manifest::decode(&bytes, SEQUENCE, blocks_total) else { return };
    assert!(decoded.manifest.partitions.windows(2).all(|pair| pair[0].id < pair[1].id));
    for root in decoded.manifest.partitions.iter().filter_map(|partition| partition.root) {
        let extent = root.page.extent;
        assert!(extent.first_block + u64::from(extent.blocks) <= blocks_total);
        assert!(!decoded.free.overlaps(&extent.into()));
    }
});
