//! Compares one key range of two replicas at a horizon, while both take writes.
//!
//! Both have every version up to the horizon. Keys that neither has written since must be equal, and only the sum of
//! their hashes is exchanged. The other keys are listed; where they differ, a write is in flight.

use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::compact::Format;
use evenkeel_model::item::HEADER_BYTES;
use evenkeel_partition::{Partition, VersionedRow};
use evenkeel_wire::message::{DifferingKey, DigestRange, RangeDigest, RowDigest};
use std::borrow::Cow;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_seed};

/// The result for one range.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Comparison {
    /// Local items compared.
    pub items: u64,
    /// The newest version time of each key that was left out.
    pub in_flight: Vec<Timestamp>,
    pub differences: Vec<DifferingKey>,
}

/// Hashes items in version 1, so that the digests depend on neither the stored format nor the release.
pub(crate) async fn digest_rows<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    runtime: &R,
    rows: Vec<VersionedRow>,
) -> Vec<RowDigest> {
    let mut digests = Vec::with_capacity(rows.len());
    for mut row in rows {
        runtime.yield_if_due().await;
        if let Some(item) = &row.item
            && let Cow::Owned(converted) = partition.convert_in_turn(Format::Archive, item).await
        {
            row.item = Some(converted.into());
        }
        digests.push(digest_row(&row));
    }
    digests
}

/// The hash is part of the protocol. It omits the item's header, whose slot is regional.
fn digest_row(row: &VersionedRow) -> RowDigest {
    let version = xxh3_64_with_seed(&row.version.time.0.to_le_bytes(), row.version.replica.0);
    let seed = xxh3_64_with_seed(&row.key, version);
    let hash = row.item.as_ref().map(|item| xxh3_128_with_seed(&item[HEADER_BYTES..], seed));
    RowDigest { key: row.key.to_vec(), time: row.version.time, hash }
}

/// The receiver's half: the sum, and the rows that are listed instead.
pub(crate) fn summarize(mut rows: Vec<RowDigest>, request: &DigestRange) -> (u128, Vec<RowDigest>) {
    let is_summed = |row: &mut RowDigest| {
        request.time.is_some_and(|time| row.time <= time) && request.listed.binary_search(&row.key).is_err()
    };
    let sum = rows.extract_if(.., is_summed).filter_map(|row| row.hash).fold(0, u128::wrapping_add);
    (sum, rows)
}

/// The sender's half, for the keys that the response covers. `None` if the sums differ.
pub(crate) fn compare(
    local: &[RowDigest],
    request: &DigestRange,
    remote: &RangeDigest,
    horizon: Timestamp,
) -> Option<Comparison> {
    let mut pairs: SortedMap<&[u8], [Option<&RowDigest>; 2]> =
        remote.rows.iter().map(|row| (row.key.as_slice(), [None, Some(row)])).collect();
    let mut result = Comparison::default();
    let mut sum = 0u128;
    for row in local.iter().take_while(|row| remote.next.as_ref().is_none_or(|next| row.key < *next)) {
        if request.time.is_none_or(|time| row.time > time) || pairs.contains_key(row.key.as_slice()) {
            pairs.entry(&row.key).or_default()[0] = Some(row);
        } else if let Some(hash) = row.hash {
            sum = sum.wrapping_add(hash);
            result.items += 1;
        }
    }
    for (key, pair) in pairs {
        // A tombstone equals no row: replicas purge at different times.
        let [local, remote] = pair.map(|row| row.filter(|row| row.hash.is_some()));
        let newest = pair.iter().flatten().map(|row| row.time).max().unwrap_or_default();
        if local != remote {
            if newest > horizon {
                result.in_flight.push(newest);
                continue;
            }
            let [local, remote] = [local, remote].map(|row| row.map(|row| row.time));
            result.differences.push(DifferingKey { key: key.to_vec(), local, remote });
        }
        result.items += u64::from(local.is_some());
    }
    (sum == remote.sum).then_some(result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::global::{ReplicaId, Version};
    use evenkeel_model::{AttributeValue, Attributes, compact, encode_item};
    use evenkeel_partition::testing::{GENERATION, WHOLE, with_partition};
    use evenkeel_wire::message::ReplicaLink;

    const HORIZON: Timestamp = Timestamp(10);

    /// Key, version time, replica and value.
    type Row = (u8, u64, u64, Option<u8>);

    fn digests(rows: &[Row], header: u8) -> Vec<RowDigest> {
        let digest = |&(key, time, replica, value): &Row| {
            let version = Version { time: Timestamp(time), replica: ReplicaId(replica) };
            let item = value.map(|value| [&[header; HEADER_BYTES][..], &[value]].concat().into());
            digest_row(&VersionedRow { key: [key].into(), version, item })
        };
        rows.iter().map(digest).collect()
    }

    fn exchange(
        local: &[Row],
        remote: &[Row],
        time: Option<Timestamp>,
        next: Option<u8>,
    ) -> Option<Comparison> {
        let local = digests(local, 1);
        let listed = local.iter().filter(|row| row.time > HORIZON).map(|row| row.key.clone()).collect();
        let request =
            DigestRange { link: ReplicaLink::default(), lower: Vec::new(), upper: None, time, listed };
        let (sum, rows) = summarize(digests(remote, 2), &request);
        let response = RangeDigest { next: next.map(|key| vec![key]), purged: HORIZON, sum, rows };
        compare(&local, &request, &response, HORIZON)
    }

    #[test]
    fn a_key_differs_only_if_both_states_are_within_the_horizon() {
        let mut states = vec![None];
        for (time, replica) in [(9, 1), (10, 1), (10, 2), (11, 1), (12, 2)] {
            states.extend([None, Some(1), Some(2)].map(|value| Some((5, time, replica, value))));
        }
        for pair in states.iter().flat_map(|&one| states.iter().map(move |&other| [one, other])) {
            let is_equal = pair[0].filter(|row| row.3.is_some()) == pair[1].filter(|row| row.3.is_some());
            let is_newer = pair.iter().flatten().any(|row| row.1 > HORIZON.0);
            let [local, remote] = pair.map(|row| [&[(1, 3, 1, Some(7))], row.as_slice()].concat());
            let listed = exchange(&local, &remote, None, None).unwrap();
            let expected = [!is_equal && is_newer, !is_equal && !is_newer].map(usize::from);
            assert_eq!([listed.in_flight.len(), listed.differences.len()], expected, "{pair:?}");
            let summed = exchange(&local, &remote, Some(HORIZON), None);
            assert_eq!(summed, listed.differences.is_empty().then_some(listed), "{pair:?}");
        }
    }

    #[test]
    fn both_item_formats_have_the_digest_of_version_1() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let shard = with_partition(&runtime, &disk);
        let partition = shard.serving(WHOLE, GENERATION).unwrap();
        let item =
            Attributes::from_iter([("quantities", AttributeValue::Ns(vec![7u64.into(), 900u64.into()]))]);
        let rows = [encode_item(&item), compact::encode(&item)].map(|item| VersionedRow {
            key: [1].into(),
            version: Version::default(),
            item: Some(item.into()),
        });
        let expected = vec![digest_row(&rows[0]); 2];
        assert_eq!(runtime.block_on(&disk, digest_rows(&partition, &runtime, rows.into())), expected);
    }

    #[test]
    fn swapped_values_change_the_sum() {
        let rows = |one, other| [(1, 3, 1, Some(one)), (2, 3, 1, Some(other))];
        assert_eq!(exchange(&rows(1, 2), &rows(2, 1), Some(HORIZON), None), None);
    }

    #[test]
    fn keys_beyond_a_partial_response_are_not_compared() {
        let rows = [(1, 3, 1, Some(1)), (2, 3, 1, Some(1))];
        let expected = Comparison { items: 1, ..Comparison::default() };
        assert_eq!(exchange(&rows, &rows[..1], Some(HORIZON), Some(2)), Some(expected));
    }
}
