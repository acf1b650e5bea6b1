//! Capacity units, in which throughput is provisioned, charged and limited.
//!
//! Source: "DynamoDB read and write operations" in its developer guide. A read costs one unit per 4 KiB, or half if
//! eventually consistent. A write costs one unit per KiB of the larger of the old and new item, even if its condition
//! fails. A missing item costs as much as the smallest one.

use rkyv::{Archive, Deserialize, Serialize};
use std::ops::{Add, AddAssign, Neg, Sub, SubAssign};

/// Bytes that one read unit pays for.
pub const READ_UNIT_BYTES: u64 = 4096;
/// Bytes that one write unit pays for.
pub const WRITE_UNIT_BYTES: u64 = 1024;

/// Capacity units in millionths, so that whole units per second times microseconds is exact. May be negative, because
/// some requests are charged after execution. Arithmetic saturates.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub struct Units(pub i64);

impl Units {
    /// None.
    pub const ZERO: Units = Units(0);
    /// One unit.
    pub const ONE: Units = Units(1_000_000);
    /// Effectively unlimited.
    pub const MAX: Units = Units(i64::MAX);

    /// This many whole units.
    pub fn whole(units: u64) -> Units {
        Units(i64::try_from(units).unwrap_or(i64::MAX).saturating_mul(Units::ONE.0))
    }

    /// The units accrued in `span_us` microseconds at `self` per second.
    pub fn in_span(self, span_us: u64) -> Units {
        let quick = i64::try_from(span_us).ok().and_then(|span_us| self.0.checked_mul(span_us));
        if let Some(product) = quick {
            return Units(product / 1_000_000);
        }
        let most = if self.0 < 0 { i64::MIN } else { i64::MAX };
        Units(i64::try_from(i128::from(self.0) * i128::from(span_us) / 1_000_000).unwrap_or(most))
    }

    /// As a float, for display and metrics.
    pub fn as_f64(self) -> f64 {
        self.0 as f64 / Units::ONE.0 as f64
    }
}

impl Add for Units {
    type Output = Units;

    fn add(self, other: Units) -> Units {
        Units(self.0.saturating_add(other.0))
    }
}

impl Sub for Units {
    type Output = Units;

    fn sub(self, other: Units) -> Units {
        Units(self.0.saturating_sub(other.0))
    }
}

impl Neg for Units {
    type Output = Units;

    fn neg(self) -> Units {
        Units::ZERO - self
    }
}

impl AddAssign for Units {
    fn add_assign(&mut self, other: Units) {
        *self = *self + other;
    }
}

impl SubAssign for Units {
    fn sub_assign(&mut self, other: Units) {
        *self = *self - other;
    }
}

impl std::iter::Sum for Units {
    fn sum<I: Iterator<Item = Units>>(units: I) -> Units {
        units.fold(Units::ZERO, Units::add)
    }
}

impl From<&ArchivedUnits> for Units {
    fn from(archived: &ArchivedUnits) -> Units {
        Units(archived.0.into())
    }
}

/// Units of reads and of writes.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Of reads.
    pub reads: Units,
    /// Of writes.
    pub writes: Units,
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        self.reads += other.reads;
        self.writes += other.writes;
    }
}

impl From<&ArchivedUsage> for Usage {
    fn from(archived: &ArchivedUsage) -> Usage {
        Usage { reads: (&archived.reads).into(), writes: (&archived.writes).into() }
    }
}

/// What it costs to read this many bytes of items.
pub fn read_units(bytes: u64, consistent: bool) -> Units {
    let units = Units::whole(bytes.div_ceil(READ_UNIT_BYTES).max(1));
    if consistent { units } else { Units(units.0 / 2) }
}

/// What it costs to write an item, if the larger one of the old and the new item has this many bytes.
pub fn write_units(bytes: u64) -> Units {
    Units::whole(bytes.div_ceil(WRITE_UNIT_BYTES).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_costs_match_the_dynamodb_guide() {
        let halves = |units: Units| units.0 * 2 / Units::ONE.0;
        for (bytes, consistent, eventual) in
            [(0, 2, 1), (1, 2, 1), (4096, 2, 1), (4097, 4, 2), (400 << 10, 200, 100)]
        {
            let costs = [true, false].map(|is_consistent| halves(read_units(bytes, is_consistent)));
            assert_eq!(costs, [consistent, eventual], "{bytes}");
        }
        for (bytes, units) in [(0, 1), (1, 1), (1024, 1), (1025, 2), (400 << 10, 400)] {
            assert_eq!(write_units(bytes), Units::whole(units), "{bytes}");
        }
    }

    #[test]
    fn a_rate_times_a_span_is_exact_and_never_overflows() {
        assert_eq!(Units::whole(3).in_span(1), Units(3));
        assert_eq!(Units::whole(3).in_span(2_500_000), Units(7_500_000));
        assert_eq!(Units::MAX.in_span(u64::MAX), Units::MAX);
        assert_eq!((-Units::MAX).in_span(u64::MAX), Units(i64::MIN));
        assert_eq!(Units::whole(u64::MAX) + Units::ONE, Units::MAX);
    }
}
