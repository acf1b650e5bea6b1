//! One search: bounds from codes, the candidates that they leave, and the best rows so far.

use crate::Metric;
use crate::block::{Block, Corrections};
use crate::kernels::{ENTRY_MAX, LANES, dot, look_up, rotate};
use fearless_simd::{Level, dispatch, f32x16, prelude::*};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::rc::Rc;

/// The width of the error bounds, in standard deviations. A row that only just belongs in the result is missed with a
/// probability of 1 %, and a nearer one more rarely.
const DEVIATIONS: f64 = 2.3;
/// The standard deviation of an estimated cosine, times the root of the code's bits: `sqrt(pi / 2 - 1)`.
const SIGN_NOISE: f64 = 0.7555;
/// The relative error of terms that are stored as `f32`.
const ROUNDING: f64 = 2e-7;

/// A row of the result.
#[derive(Clone, Debug)]
pub struct Hit {
    /// The distance, or the dot product.
    pub score: f64,
    pub key: Rc<[u8]>,
    /// What the caller keeps of the row. It is freed when better rows displace the hit.
    pub item: Option<Box<[u8]>>,
    loss: f64,
}

/// The query as seen from one centre. A row's loss is `base + weight * product - reach * length * cosine`, with its
/// [`Corrections`]. Only the cosine between the residuals of query and row is estimated.
#[derive(Default)]
struct Estimator {
    centre: Rc<[f64]>,
    base: f64,
    weight: f64,
    reach: f64,
    /// For every four components of the query's direction, their rounded product with each combination of signs.
    tables: Vec<[u8; 16]>,
    /// The product with a whole code is `sum of entries * step - offset`.
    step: f32,
    offset: f32,
    /// Bounds on the error of a cosine: from keeping only signs, and from rounding the tables.
    sign_error: f64,
    table_error: f64,
}

impl Estimator {
    fn new(metric: Metric, query: &[f64], centre: &Rc<[f64]>) -> Estimator {
        let (along, weight, factor) = match metric {
            Metric::Euclidean => (1.0, 1.0, 2.0),
            Metric::Cosine => (1.0, -1.0, 1.0),
            Metric::DotProduct => {
                // The query may have any length. Its part along the centre needs no estimate.
                let along = dot(query, centre) / dot(centre, centre).max(f64::MIN_POSITIVE);
                (along, -along, 1.0)
            }
        };
        let (length, direction) =
            rotate(query.iter().zip(centre.iter()).map(|(x, c)| x - along * c).collect());
        let fours = direction.as_chunks::<4>().0;
        let largest = fours.iter().map(|four| four.iter().map(|x| x.abs()).sum()).fold(1e-9, f32::max);
        let step = 2.0 * largest / f32::from(ENTRY_MAX);
        let table = |four: &[f32; 4]| {
            std::array::from_fn(|signs| {
                let product: f32 =
                    (0..4).map(|at| if signs >> at & 1 == 1 { four[at] } else { -four[at] }).sum();
                ((product + largest) / step + 0.5) as u8
            })
        };
        Estimator {
            centre: Rc::clone(centre),
            base: metric.loss(query, centre),
            weight,
            reach: factor * length,
            tables: fours.iter().map(table).collect(),
            step,
            offset: largest * fours.len() as f32,
            sign_error: DEVIATIONS * SIGN_NOISE / (direction.len() as f64).sqrt(),
            // Rounding has a standard deviation of 0.18 steps, for any number of tables.
            table_error: 0.6 * f64::from(step),
        }
    }

    /// Collects the slots that a coarse bound does not put beyond `limit`, with their estimated cosines.
    #[inline(always)]
    fn scan<S: Simd>(&self, simd: S, block: &Block, limit: f64, found: &mut Vec<(u16, f32)>) {
        let limit = (limit - self.base) as f32;
        let error = (self.sign_error + self.table_error) as f32;
        let groups = block.codes.chunks_exact(block.code_bytes()).zip(&block.corrections);
        for (group, (codes, Corrections { length, scale, product, live })) in groups.enumerate() {
            let sums = look_up(simd, codes, &self.tables);
            let mut floats = [0.0; LANES];
            floats.iter_mut().zip(&sums).for_each(|(float, sum)| *float = f32::from(*sum));
            for start in [0, 16, 32, 48] {
                let lanes = start..start + 16;
                let cosines = (f32x16::from_slice(simd, &floats[lanes.clone()]) * self.step - self.offset)
                    * f32x16::from_slice(simd, &scale[lanes.clone()]);
                let lower = f32x16::from_slice(simd, &product[lanes.clone()]) * self.weight as f32
                    - f32x16::from_slice(simd, &length[lanes]) * self.reach as f32 * (cosines + error);
                // Negated, so that NaN passes.
                let mut passed = !(lower.simd_gt(limit).to_bitmask() as u16) & (live >> start) as u16;
                while passed != 0 {
                    let lane = passed.trailing_zeros() as usize;
                    found.push(((group * LANES + start + lane) as u16, cosines[lane]));
                    passed &= passed - 1;
                }
            }
        }
    }

    /// The least and the greatest loss that a row is likely to have.
    fn bounds(&self, block: &Block, slot: usize, cosine: f64) -> (f64, f64) {
        let corrections = &block.corrections[slot / LANES];
        let lane = slot % LANES;
        let known = self.weight * f64::from(corrections.product[lane]);
        let reach = self.reach * f64::from(corrections.length[lane]);
        let rounding = ROUNDING * (known.abs() + reach);
        if !rounding.is_finite() {
            return (f64::NEG_INFINITY, f64::INFINITY);
        }
        let lower = self.base + known - reach * self.cosine_max(cosine) - rounding;
        (lower, self.base + known + reach * self.cosine_max(-cosine) + rounding)
    }

    /// Solves `cosine - sign_error * sine = estimate`. The error shrinks with the angle, which spares most reads if
    /// neighbours are much nearer than the centre.
    fn cosine_max(&self, estimate: f64) -> f64 {
        let estimate = (estimate + self.table_error).clamp(-1.0, 1.0);
        let spread = 1.0 + self.sign_error * self.sign_error;
        (estimate + self.sign_error * (spread - estimate * estimate).sqrt()) * spread.recip()
    }
}

/// The state of a search for the `top_k` nearest rows. The caller offers each key at most once.
pub struct Search {
    metric: Metric,
    query: Vec<f64>,
    top_k: usize,
    estimator: Estimator,
    /// The least `top_k` upper bounds, ascending.
    upper_bounds: Vec<f64>,
    /// Unread rows, as [`ordered`] lower bound, index into `blocks` and slot. Few are read, so keys are not copied.
    candidates: BinaryHeap<Reverse<(i64, u32, u16)>>,
    blocks: Vec<Rc<Block>>,
    hits: Vec<Hit>,
}

impl Search {
    pub fn new(metric: Metric, query: &[f32], top_k: usize) -> Search {
        assert!(top_k > 0);
        let (estimator, upper_bounds, candidates, blocks, hits) = Default::default();
        Search {
            metric,
            query: metric.widen(query),
            top_k,
            estimator,
            upper_bounds,
            candidates,
            blocks,
            hits,
        }
    }

    fn exact_limit(&self) -> f64 {
        self.hits.get(self.top_k - 1).map_or(f64::INFINITY, |hit| hit.loss)
    }

    /// The loss beyond which a row is not in the result.
    fn limit(&self) -> f64 {
        self.exact_limit().min(self.upper_bounds.get(self.top_k - 1).copied().unwrap_or(f64::INFINITY))
    }

    /// Scans the rows with these ranks. Returns the slots that may be in the result, with their estimates.
    pub fn scan(&mut self, block: &Block, ranks: Range<usize>) -> Vec<(u16, f32)> {
        if !Rc::ptr_eq(&self.estimator.centre, &block.centre().point) {
            self.estimator = Estimator::new(self.metric, &self.query, &block.centre().point);
        }
        let mut found = Vec::with_capacity(LANES);
        let limit = self.limit();
        dispatch!(Level::new(), simd => self.estimator.scan(simd, block, limit, &mut found));
        if ranks.len() < block.row_count() {
            let mut is_wanted = vec![false; block.corrections.len() * LANES];
            for slot in &block.order[ranks] {
                is_wanted[usize::from(*slot)] = true;
            }
            found.retain(|(slot, _)| is_wanted[usize::from(*slot)]);
        }
        found
    }

    /// Makes a candidate of a result of the latest scan. If the row is certain to exist and to pass the filter, it also
    /// rules out rows that are further away.
    pub fn propose(&mut self, block: &Rc<Block>, (slot, estimate): (u16, f32), is_certain: bool) {
        let (lower, upper) = self.estimator.bounds(block, slot.into(), estimate.into());
        let limit = self.limit();
        if lower < limit {
            if self.blocks.last().is_none_or(|last| !Rc::ptr_eq(last, block)) {
                self.blocks.push(Rc::clone(block));
            }
            self.candidates.push(Reverse((ordered(lower), self.blocks.len() as u32 - 1, slot)));
        }
        if is_certain && upper < limit {
            self.upper_bounds.insert(self.upper_bounds.partition_point(|bound| *bound < upper), upper);
            self.upper_bounds.truncate(self.top_k);
        }
    }

    /// An upper bound on the rows that must be read.
    pub fn candidate_count(&self) -> usize {
        self.candidates.len()
    }

    /// The most promising key to read, until none can improve the result.
    pub fn next_candidate(&mut self) -> Option<Rc<[u8]>> {
        let Reverse((lower, block, slot)) = self.candidates.pop()?;
        if lower > ordered(self.exact_limit()) {
            self.candidates.clear();
            return None;
        }
        Some(self.blocks[block as usize].row(slot).0.into())
    }

    /// Ranks a row by its exact distance. Returns its hit, if it is among the best so far.
    pub fn rank(&mut self, key: &Rc<[u8]>, vector: &[f32]) -> Option<&mut Hit> {
        let loss = self.metric.loss(&self.query, &self.metric.widen(vector));
        let at = self.hits.partition_point(|hit| (hit.loss, &hit.key) < (loss, key));
        if at >= self.top_k {
            return None;
        }
        self.hits.truncate(self.top_k - 1);
        self.hits.insert(at, Hit { score: self.metric.score(loss), key: Rc::clone(key), item: None, loss });
        self.hits.get_mut(at)
    }

    /// The best rows so far, best first.
    pub fn hits_mut(&mut self) -> &mut [Hit] {
        &mut self.hits
    }

    /// Whether rows were ruled out in favour of candidates that were gone when they were read.
    pub fn is_short(&self) -> bool {
        self.hits.len() < self.top_k && self.upper_bounds.len() == self.top_k
    }

    /// The result, best first.
    pub fn into_hits(self) -> Vec<Hit> {
        self.hits
    }
}

/// An integer that sorts like the number.
fn ordered(number: f64) -> i64 {
    let magnitude = number.abs().to_bits() as i64;
    if number < 0.0 { -magnitude } else { magnitude }
}
