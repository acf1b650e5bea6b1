//! Rows in the form in which other regions get them.

use bytes::Bytes;
use evenkeel_partition::VersionedRow;
use evenkeel_wire::encode;
use evenkeel_wire::message::{MergeRows, ReplicaLink, ReplicatedRow};

/// Maximum key and item bytes of a request with several rows: half the limit of a message between regions.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// Encodes rows in as few requests as hold them. With items of version 1, even those of one log entry may need several.
pub(crate) fn merge_requests(link: ReplicaLink, mut rows: &[VersionedRow], is_resync: bool) -> Vec<Bytes> {
    let mut requests = Vec::new();
    while !rows.is_empty() {
        let mut bytes = 0;
        let fitting = rows.iter().take_while(|row| {
            bytes += row.key.len() + row.item.as_deref().map_or(0, <[u8]>::len);
            bytes <= REQUEST_BYTES_MAX
        });
        let (part, rest) = rows.split_at(fitting.count().max(1));
        let part = part.iter().map(|row| ReplicatedRow {
            key: &row.key,
            time: row.version.time,
            replica: row.version.replica.0,
            item: row.item.as_deref(),
        });
        requests.push(encode(&MergeRows { link, is_resync, rows: part.collect() }, 0, 0));
        rows = rest;
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::global::Version;
    use evenkeel_wire::{decode, frame};

    #[test]
    fn large_rows_are_divided_among_requests_in_order() {
        let rows =
            [(0, 1), (1, 2), (2, 6), (3, 3), (4, 0)].map(|(key, mebibytes): (u8, usize)| VersionedRow {
                key: [key].into(),
                version: Version::default(),
                item: Some(vec![0; mebibytes << 20].into()),
            });
        let keys = |request| -> Vec<u8> {
            decode::<MergeRows>(&frame::open(request).unwrap())
                .unwrap()
                .rows
                .iter()
                .map(|row| row.key[0])
                .collect()
        };
        let requests = merge_requests(ReplicaLink::default(), &rows, false);
        assert_eq!(requests.into_iter().map(keys).collect::<Vec<_>>(), [vec![0, 1], vec![2], vec![3, 4]]);
        assert!(merge_requests(ReplicaLink::default(), &[], false).is_empty());
    }
}
