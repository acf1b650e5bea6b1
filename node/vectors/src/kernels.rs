//! The inner loops, compiled for each instruction set and selected at run time. All sets give the same results.

use fearless_simd::{Level, dispatch, prelude::*, u8x16, u8x64, u16x32};
use std::f32::consts::FRAC_1_SQRT_2;

/// The number of codes that are stored interleaved and scanned together.
pub(crate) const LANES: usize = 64;
/// The error of an estimate falls with the root of the code's length, so short vectors are padded.
const BITS_MIN: usize = 128;
const BITS_MAX: usize = 4096;
/// The largest entry of a look-up table.
pub(crate) const ENTRY_MAX: u8 = 63;
const _: () = assert!(BITS_MAX / 4 * ENTRY_MAX as usize <= u16::MAX as usize, "a code's sum fits its lane");

/// Pseudorandom signs, scaled so that a butterfly keeps lengths. Codes are never stored or sent, so these may change.
static SIGNS: [f32; 2 * BITS_MAX] = {
    let mut signs = [0.0; 2 * BITS_MAX];
    let mut state = 1u64;
    let mut at = 0;
    while at < signs.len() {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        signs[at] = if state >> 63 == 0 { FRAC_1_SQRT_2 } else { -FRAC_1_SQRT_2 };
        at += 1;
    }
    signs
};

pub(crate) fn code_bytes(dimensions: usize) -> usize {
    assert!(dimensions <= BITS_MAX, "{dimensions} dimensions");
    dimensions.max(BITS_MIN).div_ceil(8)
}

pub(crate) fn dot(one: &[f64], other: &[f64]) -> f64 {
    dispatch!(Level::new(), _ => sum_of(one, other, |x, y| x * y))
}

pub(crate) fn squared_distance(one: &[f64], other: &[f64]) -> f64 {
    dispatch!(Level::new(), _ => sum_of(one, other, |x, y| (x - y) * (x - y)))
}

#[inline(always)]
fn sum_of(one: &[f64], other: &[f64], term: impl Fn(f64, f64) -> f64) -> f64 {
    assert_eq!(one.len(), other.len());
    let (one, one_rest) = one.as_chunks::<16>();
    let (other, other_rest) = other.as_chunks::<16>();
    // The compiler may not reorder a floating-point sum, so the lanes are spelled out.
    let mut sums = [0.0; 16];
    for (x, y) in one.iter().zip(other) {
        for lane in 0..16 {
            sums[lane] += term(x[lane], y[lane]);
        }
    }
    sums.iter().sum::<f64>() + one_rest.iter().zip(other_rest).map(|(x, y)| term(*x, *y)).sum::<f64>()
}

/// Scales a vector to unit length, unless it is zero. Returns its former length.
pub(crate) fn normalise(vector: &mut [f64]) -> f64 {
    let length = dot(vector, vector).sqrt();
    let scale = if length > 0.0 { length.recip() } else { 0.0 };
    for x in vector.iter_mut() {
        *x *= scale;
    }
    length
}

/// The length of a vector, and its direction after a fixed pseudorandom rotation.
pub(crate) fn rotate(mut vector: Vec<f64>) -> (f64, Vec<f32>) {
    let length = normalise(&mut vector);
    let bits = 8 * code_bytes(vector.len());
    let mut from = vec![0.0; bits];
    let mut to = vec![0.0; bits];
    from.iter_mut().zip(vector).for_each(|(narrow, wide)| *narrow = wide as f32);
    // Half of the stages spread each component over all others. The rest make the result look Gaussian.
    for signs in SIGNS.windows(bits).step_by(149).take(2 * bits.ilog2() as usize + 2) {
        dispatch!(Level::new(), _ => butterflies(&from, signs, &mut to));
        std::mem::swap(&mut from, &mut to);
    }
    (length, from)
}

/// One stage of a Hadamard transform with random signs, in a form that works for any even length.
#[inline(always)]
fn butterflies(from: &[f32], signs: &[f32], to: &mut [f32]) {
    let half = from.len() / 2;
    let signed = |start: usize| from[start..].iter().zip(&signs[start..]).map(|(x, sign)| x * sign);
    for ((x, y), pair) in signed(0).zip(signed(half)).zip(to.as_chunks_mut().0) {
        *pair = [x + y, x - y];
    }
}

/// For each of [`LANES`] interleaved codes, the sum of the table entries that its half bytes select.
#[inline(always)]
pub(crate) fn look_up<S: Simd>(simd: S, codes: &[[u8; LANES]], tables: &[[u8; 16]]) -> [u16; LANES] {
    let mut both = u16x32::splat(simd, 0);
    let mut odd = u16x32::splat(simd, 0);
    for (bytes, [low, high]) in codes.iter().zip(tables.as_chunks().0) {
        let bytes = u8x64::from_slice(simd, bytes);
        let low = u8x64::block_splat(u8x16::from_slice(simd, low));
        let high = u8x64::block_splat(u8x16::from_slice(simd, high));
        let shifted: u8x64<S> = (bytes.bitcast::<u16x32<S>>() >> 4).bitcast();
        let entries =
            low.swizzle_dyn_within_blocks(bytes & 15) + high.swizzle_dyn_within_blocks(shifted & 15);
        // Adding pairs of bytes as one wrapping number is cheaper than widening them.
        let pairs: u16x32<S> = entries.bitcast();
        both += pairs;
        odd += pairs >> 8;
    }
    let even = both - (odd << 8);
    let mut sums = [0; LANES];
    even.zip_low(odd).store_slice(&mut sums[..LANES / 2]);
    even.zip_high(odd).store_slice(&mut sums[LANES / 2..]);
    sums
}
