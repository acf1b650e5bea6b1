//! The work of a search, as it counts against its partition's limit.
//!
//! Read units by size would overcharge large rows tenfold and undercharge small ones. These weights follow the CPU times
//! in `docs/vectors.md`. A unit takes about 8 µs, so the default limit is reached at half a core, while other tenants
//! can still be served.

use evenkeel_model::Units;
use std::rc::Rc;

/// Decoding, preparing the query and responding.
const REQUEST: Units = Units(16 * Units::ONE.0);
const CODE_BYTES_PER_UNIT: i64 = 16 << 10;
/// A row costs one unit besides its size.
const ROW_BYTES_PER_UNIT: i64 = 64 << 10;

/// The work of one request, and where in the key range it was done.
#[derive(Debug, Default)]
pub struct SearchCost {
    /// Codes and rows in key order. A split divides this work.
    scan: Units,
    /// Each child of a split would read about as many.
    candidates: Units,
    /// One of the scanned keys, drawn in proportion to the work.
    sample: Option<Rc<[u8]>>,
}

impl SearchCost {
    /// In read units.
    pub fn units(&self) -> Units {
        REQUEST + self.scan + self.candidates
    }

    /// A random key of the scan, if a split inside the range would relieve each child of at least a quarter of the work.
    pub fn divisible_at(&self) -> Option<&[u8]> {
        if self.scan < REQUEST + self.candidates {
            return None;
        }
        self.sample.as_deref()
    }

    pub(super) fn add_candidate(&mut self, row_bytes: usize) {
        self.candidates += row_units(row_bytes);
    }

    pub(super) fn add_row(&mut self, key: &Rc<[u8]>, row_bytes: usize, random: u64) {
        if self.add_scan(row_units(row_bytes), random) {
            self.sample = Some(Rc::clone(key));
        }
    }

    /// `random_key` draws one of their keys. It is called only if there are any.
    pub(super) fn add_codes<'k>(
        &mut self,
        code_bytes: usize,
        random: u64,
        random_key: impl FnOnce() -> Option<&'k [u8]>,
    ) {
        if self.add_scan(Units(code_bytes as i64 * Units::ONE.0 / CODE_BYTES_PER_UNIT), random) {
            self.sample = random_key().map(Rc::from);
        }
    }

    /// Returns whether this work replaces the sample.
    fn add_scan(&mut self, units: Units, random: u64) -> bool {
        self.scan += units;
        units > Units::ZERO && random % self.scan.0.cast_unsigned() < units.0.cast_unsigned()
    }
}

fn row_units(bytes: usize) -> Units {
    Units::ONE + Units(bytes as i64 * Units::ONE.0 / ROW_BYTES_PER_UNIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_divides_a_search_only_if_it_mostly_scans() {
        for (codes, candidates, units, is_divisible) in
            [(0, 64, 81, false), (10_000, 64, 110, false), (40_000, 64, 198, true)]
        {
            let mut cost = SearchCost::default();
            cost.add_codes(codes * 48, 7, || Some(&b"key"[..]));
            for _ in 0..candidates {
                cost.add_candidate(1536);
            }
            assert_eq!((cost.units().0 / Units::ONE.0, cost.divisible_at().is_some()), (units, is_divisible));
        }
        let mut cost = SearchCost::default();
        for id in 0..120u8 {
            cost.add_row(&Rc::from(vec![id]), 100 << 10, 0);
        }
        assert_eq!((cost.units().0 / Units::ONE.0, cost.divisible_at()), (323, Some(&[119][..])));
    }
}
