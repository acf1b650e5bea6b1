//! The number of partitions that a table starts with.

use evenkeel_model::Part;
use evenkeel_model::catalogue::{TableRow, Throughput, WARM_ON_DEMAND};

/// Throughput per initial partition, as in DynamoDB. It is far below a partition's limit, which leaves room for skew.
const UNITS_PER_PARTITION: Throughput = Throughput { read_units: 3000, write_units: 1000 };
/// An on-demand table gets a partition per core up to this many, so that it uses all of a small cluster.
const ON_DEMAND_MAX: usize = 12;
/// More partitions per core would spread the load no further.
const PER_CORE_MAX: usize = 4;
/// Bounds of that limit for the whole cluster.
const LIMIT_MIN: usize = 64;
const LIMIT_MAX: usize = 4096;

/// The partitions of a new, empty table in a cluster with this many cores.
pub(crate) fn initial_partitions(table: &TableRow, cores: usize) -> usize {
    let least = if table.throughput.is_none() { cores.min(ON_DEMAND_MAX) } else { 1 };
    partitions_for_throughput(table, cores).max(least)
}

/// The partitions that a table's provisioned or requested warm throughput calls for.
pub(crate) fn partitions_for_throughput(table: &TableRow, cores: usize) -> usize {
    let warm = table.warm();
    if table.throughput.is_none() && warm == WARM_ON_DEMAND {
        return 1;
    }
    let reads = warm.read_units.div_ceil(UNITS_PER_PARTITION.read_units);
    let writes = warm.write_units.div_ceil(UNITS_PER_PARTITION.write_units);
    reads.max(writes).clamp(1, (cores * PER_CORE_MAX).clamp(LIMIT_MIN, LIMIT_MAX) as u64) as usize
}

/// Divides the ranges of a restored table until none has much more than 1/`count` of the hash space.
pub(crate) fn subdivide(parts: &[Part], count: usize) -> Vec<Part> {
    let hash =
        |bound: &[u8]| u64::from_be_bytes(std::array::from_fn(|at| bound.get(at).copied().unwrap_or(0)));
    let share = u64::MAX / count as u64;
    let mut divided = Vec::new();
    for part in parts {
        let start = hash(&part.lower);
        let width = part.upper.as_deref().map_or(u64::MAX, hash).saturating_sub(start);
        // The last of several even ranges is slightly wider.
        let pieces = width.saturating_sub(u32::MAX.into()).div_ceil(share);
        let mut lower = part.lower.clone();
        for piece in 1..pieces {
            let upper = (start + width / pieces * piece).to_be_bytes().to_vec();
            divided.push(Part { lower, upper: Some(upper.clone()), source: part.source });
            lower = upper;
        }
        divided.push(Part { lower, ..part.clone() });
    }
    divided
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{KeyAttribute, KeySchema, KeyType, Source, key};

    #[test]
    fn the_count_follows_provisioned_or_warm_throughput() {
        for (provisioned, warm_writes, counts) in [
            (None, None, [3, 12, 12]),
            (None, Some(4000), [3, 12, 12]),
            (None, Some(40_000), [40; 3]),
            (Some((5, 5)), None, [1; 3]),
            (Some((9001, 5)), None, [4; 3]),
            (Some((5, 5)), Some(7000), [7; 3]),
            (Some((5, u64::MAX)), None, [64, 144, 4096]),
        ] {
            let schema =
                KeySchema { partition: KeyAttribute { name: "k".into(), key_type: KeyType::S }, sort: None };
            let throughput =
                provisioned.map(|(read_units, write_units)| Throughput { read_units, write_units });
            let mut table = crate::table_spec::new_table("orders".into(), schema, throughput, 1);
            table.settings.warm.write_units = warm_writes;
            assert_eq!([3, 36, 9600].map(|cores| initial_partitions(&table, cores)), counts, "{table:?}");
        }
    }

    #[test]
    fn restored_ranges_are_divided_only_for_more_throughput() {
        let (cluster, table, partition, time) = Default::default();
        let whole =
            Part { lower: Vec::new(), upper: None, source: Source { cluster, table, partition, time } };
        let seven = subdivide(&[whole], 7);
        assert!(seven.iter().map(|part| &part.lower).eq(&key::even_bounds(7)));
        for (count, expected) in [(1, 7), (7, 7), (8, 14), (21, 21)] {
            let parts = subdivide(&seven, count);
            assert_eq!((parts.len(), &parts[expected - 1].upper), (expected, &None));
            assert!(parts.windows(2).all(|pair| pair[0].upper.as_ref() == Some(&pair[1].lower)));
        }
    }
}
