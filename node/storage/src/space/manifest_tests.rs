//! Manifest format tests: golden bytes, round trips and rejection of malformed input.

use super::*;
use proptest::prelude::*;

const BLOCKS: u64 = 4096;

fn partition(id: u64, meta: &[u8], root: bool) -> ManifestRow {
    let root = root.then_some(RootReference {
        key_id: 0,
        page: PageReference {
            extent: Extent { first_block: 64 + id, blocks: 1 },
            checksum: 0x7172_7374_7576_7778,
        },
        height: 2,
        item_count: 0x8182_8384,
        item_bytes: 0x9192_9394_9596,
        hash_sum: 0xA0A1_A2A3_A4A5_A6A7_A8A9_AAAB_ACAD_AEAF,
    });
    let state = root.map(|_| StateReference {
        key_id: 0,
        page: PageReference {
            extent: Extent { first_block: 200 + id, blocks: 2 },
            checksum: 0xB1B2_B3B4_B5B6_B7B8,
        },
        bytes: 5000,
    });
    ManifestRow {
        id: PartitionId(id),
        generation: Generation(0x2122_2324),
        kind: MemberKind::Storage,
        meta: Rc::from(meta),
        applied: Slot(0x3132_3334_3536_3738),
        state,
        promised: Ballot { round: 0x4142_4344_4546_4748, replica: 0x4950_5152 },
        timestamp: Timestamp(0x5152_5354_5556_5758),
        checksum: 0x6061_6263_6465_6667_6869_6A6B_6C6D_6E6F,
        log: LogPosition { segment: 0x1112_1314, frame: 0x0102_0304 },
        root,
        is_damaged: false,
    }
}

/// An allocator with a commit in progress and three free extents.
fn extents() -> Extents {
    let mut free = ExtentSet::new();
    for run in [100..110, 300..700, 4000..BLOCKS] {
        free.insert(run);
    }
    let mut extents = Extents::new(BLOCKS, free, 6);
    extents.begin_checkpoint();
    extents
}

fn manifest() -> Manifest {
    Manifest {
        log_frame: 0xD8D7_D6D5_D4D3_D2D1,
        may_lack_replicas: false,
        history: History::default(),
        memo: Rc::default(),
        bookmarks: None,
        partitions: vec![partition(7, b"meta", true), partition(9, b"", false)],
    }
}

#[test]
fn the_bytes_of_version_2_are_frozen() {
    let bytes = manifest().encode(7, &extents());
    let golden = "54434b45020000000700000000000000\
                  00100000000000000200000000000000\
                  d1d2d3d4d5d6d7d8\
                  07000000000000002423222104000000\
                  38373635343332314847464544434241\
                  52515049141312110403020100000000\
                  58575655545352516f6e6d6c6b6a6968\
                  67666564636261604700000000000000\
                  01000000000000007877767574737271\
                  02000000000000008483828100000000\
                  9695949392910000afaeadacabaaa9a8\
                  a7a6a5a4a3a2a1a0cf00000000000000\
                  0200000000000000b8b7b6b5b4b3b2b1\
                  8813000000000000\
                  6d657461\
                  09000000000000002423222100000000\
                  38373635343332314847464544434241\
                  52515049141312110403020100000000\
                  58575655545352516f6e6d6c6b6a6968\
                  6766656463626160\
                  00000000000000000000000000000000\
                  00000000000000000000000000000000\
                  00000000000000000000000000000000\
                  00000000000000000000000000000000\
                  00000000000000000000000000000000\
                  00000000000000000000000000000000\
                  03640abe019003e41960";
    let hex: String = evenkeel_model::hex::Hex(&bytes).to_string();
    assert_eq!(hex, golden);
}

#[test]
fn losses_make_another_version_with_flags_in_fields_that_were_zero() {
    let intact = manifest().encode(7, &extents());
    let mut damaged = manifest();
    damaged.may_lack_replicas = true;
    damaged.partitions[0].is_damaged = true;
    let mut bytes = damaged.encode(7, &extents());
    assert_eq!(Manifest::decode(&bytes, 7, BLOCKS).unwrap().manifest, damaged);
    assert_eq!([bytes[4], bytes[28], bytes[55]], [3, 1, 0x80]);
    bytes[4] = 2;
    bytes[28] = 0;
    bytes[55] = 0;
    assert_eq!(bytes, intact);
    for (at, flag, what) in [(28, 1, "flags"), (55, 0x80, "meta bytes")] {
        let mut bytes = intact.clone();
        bytes[at] = flag;
        assert_eq!(Manifest::decode(&bytes, 7, BLOCKS).unwrap_err().what, what, "version 2 has none");
    }
}

#[test]
fn a_partition_that_keeps_only_its_log_makes_version_5_with_a_flag() {
    let before = Manifest { memo: Rc::from(*b"memo"), ..manifest() };
    let mut logs = before.clone();
    logs.partitions[1].kind = MemberKind::Log;
    let mut bytes = logs.encode(7, &extents());
    assert_eq!(Manifest::decode(&bytes, 7, BLOCKS).unwrap().manifest, logs);
    let flag_at = HEADER_BYTES + PARTITION_BYTES + 4 + 15;
    assert_eq!([bytes[4], bytes[flag_at]], [5, 0x40]);
    bytes[4] = 4;
    bytes[flag_at] = 0;
    assert_eq!(bytes, before.encode(7, &extents()));
    bytes[flag_at] = 0x40;
    assert_eq!(Manifest::decode(&bytes, 7, BLOCKS).unwrap_err().what, "meta bytes", "version 4 has none");
}

#[test]
fn runs_and_memo_follow_the_partitions_in_version_4() {
    let before = manifest().encode(7, &extents());
    let sessions =
        vec![Session { id: 0x0102_0304, first: 1, last: 8 }, Session { id: 0x0506_0708, first: 9, last: 9 }];
    let with_history = Manifest { history: History(sessions), memo: Rc::from(*b"memo"), ..manifest() };
    let bytes = with_history.encode(7, &extents());
    assert_eq!(Manifest::decode(&bytes, 7, BLOCKS).unwrap().manifest, with_history);
    let golden = "0200000004000000\
                  040302010000000001000000000000000800000000000000\
                  080706050000000009000000000000000900000000000000\
                  6d656d6f";
    let at = HEADER_BYTES + 2 * PARTITION_BYTES + 4;
    let end = bytes.len() - (before.len() - at);
    assert_eq!(evenkeel_model::hex::Hex(&bytes[at..end]).to_string(), golden);
    assert_eq!((bytes[4], &bytes[5..at], &bytes[end..]), (4, &before[5..at], &before[at..]));
}

#[test]
fn a_zero_padded_manifest_round_trips() {
    let mut bytes = manifest().encode(7, &extents());
    bytes.resize(bytes.len() + 5000, 0);
    let decoded = Manifest::decode(&bytes, 7, BLOCKS).unwrap();
    assert_eq!(decoded.manifest, manifest());
    assert_eq!(decoded.free.iter().collect::<Vec<_>>(), [100..110, 300..700, 4000..BLOCKS]);
    for (sequence, blocks) in [(8, BLOCKS), (7, BLOCKS + 1)] {
        assert!(Manifest::decode(&bytes, sequence, blocks).is_err());
    }
    let last = bytes.len() - 1;
    bytes[last] = 1;
    assert_eq!(Manifest::decode(&bytes, 7, BLOCKS).unwrap_err().what, "trailing bytes of the manifest");
}

#[test]
fn a_manifest_that_contradicts_itself_is_refused() {
    let good = manifest().encode(7, &extents());
    let twice = {
        let mut bytes = good.clone();
        bytes[212] = 7;
        bytes
    };
    assert_eq!(Manifest::decode(&twice, 7, BLOCKS).unwrap_err().what, "order of partitions");
    let mut rooted = partition(100, b"", true);
    rooted.root.as_mut().unwrap().page.extent.first_block = 105;
    let free_root = Manifest { partitions: vec![rooted], ..Manifest::default() }.encode(7, &extents());
    assert_eq!(Manifest::decode(&free_root, 7, BLOCKS).unwrap_err().what, "free extent");
    for length in 0..good.len() {
        assert!(Manifest::decode(&good[..length], 7, BLOCKS).is_err(), "{length} bytes of it");
    }
}

prop_compose! {
    fn partitions()(
        partitions in prop::collection::vec((0u64..3000, prop::collection::vec(any::<u8>(), 0..40), any::<[bool; 3]>()), 0..12),
        log_frame in any::<u64>(),
        may_lack_replicas in any::<bool>(),
        sessions in prop::collection::vec(any::<[u64; 3]>(), 0..4),
        memo in prop::collection::vec(any::<u8>(), 0..40),
    ) -> Manifest {
        let by_id: std::collections::BTreeMap<_, _> = partitions
            .into_iter()
            .map(|(id, meta, [root, is_damaged, is_log])| {
                let kind = if is_log { MemberKind::Log } else { MemberKind::Storage };
                (id, ManifestRow { is_damaged, kind, ..partition(id, &meta, root) })
            })
            .collect();
        let sessions = sessions.into_iter().map(|[id, first, last]| Session { id, first, last }).collect();
        let history = History(sessions);
        let memo = Rc::from(memo);
        Manifest { log_frame, may_lack_replicas, history, memo, bookmarks: None, partitions: by_id.into_values().collect() }
    }
}

proptest! {
    #[test]
    fn any_manifest_survives_the_round_trip(manifest in partitions()) {
        let free = { let mut free = ExtentSet::new(); free.insert(3500..3600); free };
        let mut extents = Extents::new(BLOCKS, free.clone(), 6);
        extents.begin_checkpoint();
        let bytes = manifest.encode(7, &extents);
        let mut body = EncodedManifest::new(&manifest);
        manifest.encode_body(&mut body).for_each(drop);
        prop_assert!(bytes.len() <= body.bytes() + extents.encoded_free_bytes_max(0));
        prop_assert_eq!(Manifest::decode(&bytes, 7, BLOCKS), Ok(DecodedManifest { manifest, free }));
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes: Vec<u8>, head in any::<bool>()) {
        let mut all = if head { manifest().encode(7, &extents())[..32].to_vec() } else { Vec::new() };
        all.extend(bytes);
        let _ = Manifest::decode(&all, 7, BLOCKS);
    }

    #[test]
    fn flipped_bits_never_panic_and_what_is_still_read_is_what_is_written(
        bit_flips in prop::collection::vec((0usize..320, 0u32..8), 1..4),
    ) {
        let mut bytes = manifest().encode(7, &extents());
        for (at, bit) in bit_flips {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1 << bit;
            }
        }
        if let Ok(decoded) = Manifest::decode(&bytes, 7, BLOCKS) {
            // No byte is ignored: whatever is read differently is also written differently.
            let mut extents = Extents::new(BLOCKS, decoded.free, 6);
            extents.begin_checkpoint();
            prop_assert_eq!(decoded.manifest.encode(7, &extents), bytes);
        }
    }
}
