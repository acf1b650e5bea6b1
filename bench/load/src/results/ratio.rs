//! Ratios with bootstrap confidence intervals.
//!
//! The interval covers 95 % of the resampled ratios and assumes no distribution (Efron, "Bootstrap methods: another
//! look at the jackknife", 1979). It is deterministic for given samples.

use super::median;
use crate::random::Random;
use evenkeel_model::cold::IndirectSort;
use std::fmt;

const RESAMPLES: usize = 1_000;
const SEED: u64 = 32;
/// Fewer samples are inconclusive: all could fall on one side by chance.
const SAMPLES_MIN: usize = 6;

/// A metric after a change, relative to before.
#[derive(Clone, Copy, PartialEq, Debug)]
#[non_exhaustive]
pub struct Ratio {
    /// The ratio of medians, or for pairs the median ratio; NaN without samples.
    pub median: f64,
    /// Lower 95 % confidence bound; 0 with too few samples.
    pub low: f64,
    /// Upper confidence bound; infinite with too few samples.
    pub high: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Verdict {
    /// All of the interval is worse by more than the threshold.
    Worse,
    /// All of it is better by more than the threshold.
    Better,
    /// All of it is within the threshold.
    Same,
    /// More samples are needed.
    Unclear,
    /// A value is a lower bound that allows no verdict, however many samples there are.
    Unknown,
}

impl Ratio {
    /// Classifies the ratio, ignoring changes within `threshold` (0.05 for 5 %).
    pub fn verdict(self, is_more_better: bool, threshold: f64) -> Verdict {
        let (least, most) = (1.0 - threshold, 1.0 + threshold);
        match (self.high < least, self.low > most) {
            (false, false) if self.low >= least && self.high <= most => Verdict::Same,
            (false, false) => Verdict::Unclear,
            (_, is_more) if is_more == is_more_better => Verdict::Better,
            _ => Verdict::Worse,
        }
    }
}

/// As a change in percent, with its interval if there is one.
impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [median, low, high] = [self.median, self.low, self.high].map(|ratio| (ratio - 1.0) * 100.0);
        write!(f, "{median:+.1} %")?;
        if high.is_finite() { write!(f, " ({low:+.1} % to {high:+.1} %)") } else { Ok(()) }
    }
}

/// Compares paired (before, after) samples.
pub fn paired(pairs: &[(f64, f64)]) -> Ratio {
    let ratios = pairs.iter().map(|(before, after)| after / before);
    let ratios: Vec<f64> = ratios.filter(|ratio| !ratio.is_nan()).collect();
    let mut random = Random(SEED);
    let again = || median(resample(&ratios, &mut random));
    ratio(ratios.len(), median(ratios.clone()), again)
}

/// Compares independent samples of two runs.
pub fn unpaired(before: &[f64], after: &[f64]) -> Ratio {
    unpaired_by(median, before, after)
}

/// Compares another statistic of independent samples than their median.
pub fn unpaired_by(statistic: fn(Vec<f64>) -> Option<f64>, before: &[f64], after: &[f64]) -> Ratio {
    let of = |before: Vec<f64>, after: Vec<f64>| Some(statistic(after)? / statistic(before)?);
    let mut random = Random(SEED);
    let again = || of(resample(before, &mut random), resample(after, &mut random));
    ratio(before.len().min(after.len()), of(before.to_vec(), after.to_vec()), again)
}

fn ratio(count: usize, median: Option<f64>, again: impl FnMut() -> Option<f64>) -> Ratio {
    let median = median.unwrap_or(f64::NAN);
    if count < SAMPLES_MIN {
        return Ratio { median, low: 0.0, high: f64::INFINITY };
    }
    let mut drawn: Vec<f64> = std::iter::repeat_with(again).take(RESAMPLES).flatten().collect();
    drawn.sort_indirect_by(f64::total_cmp);
    Ratio { median, low: drawn[RESAMPLES / 40], high: drawn[RESAMPLES - 1 - RESAMPLES / 40] }
}

/// Resamples with replacement.
fn resample(figures: &[f64], random: &mut Random) -> Vec<f64> {
    let one = |_: &f64| figures[random.uniform(figures.len() as u64) as usize];
    figures.iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Random samples between 95 and 105.
    fn figures(seed: u64, count: usize) -> Vec<f64> {
        let mut random = Random(seed);
        (0..count).map(|_| 95.0 + random.uniform(10_000) as f64 / 1_000.0).collect()
    }

    #[test]
    fn changes_are_detected_and_noise_is_not() {
        for seed in 0..20 {
            let (before, after) = (figures(seed, 60), figures(seed + 100, 60));
            let slower: Vec<f64> = after.iter().map(|figure| figure * 1.2).collect();
            assert_eq!(unpaired(&before, &after).verdict(false, 0.05), Verdict::Same, "seed={seed}");
            let found = unpaired(&before, &slower);
            assert_eq!(found.verdict(false, 0.05), Verdict::Worse, "seed={seed}: {found:?}");
            assert_eq!(found.verdict(true, 0.05), Verdict::Better, "seed={seed}: {found:?}");
            assert!(found.low <= found.median && found.median <= found.high, "seed={seed}: {found:?}");
        }
    }

    #[test]
    fn pairs_show_small_changes_in_noisy_figures() {
        let pairs: Vec<(f64, f64)> = figures(1, 10)
            .iter()
            .zip(1..)
            .map(|(one, at)| (one * f64::from(at), one * f64::from(at) * 0.9))
            .collect();
        let found = paired(&pairs);
        assert!((0.899..0.901).contains(&found.median), "{found:?}");
        assert_eq!(
            (found.verdict(true, 0.05), found.verdict(false, 0.05)),
            (Verdict::Worse, Verdict::Better)
        );
    }

    #[test]
    fn few_samples_are_inconclusive() {
        let (few, more) = (figures(1, SAMPLES_MIN - 1), [1.0; SAMPLES_MIN]);
        let found = unpaired(&few, &more);
        assert_eq!(
            (found.low, found.high, found.verdict(false, 0.05)),
            (0.0, f64::INFINITY, Verdict::Unclear)
        );
        assert!(paired(&[]).median.is_nan() && paired(&[(0.0, 0.0)]).median.is_nan());
        assert_eq!(unpaired(&more, &more), Ratio { median: 1.0, low: 1.0, high: 1.0 });
    }

    #[test]
    fn ratios_print_as_percent_changes() {
        let shown = |median, low, high| Ratio { median, low, high }.to_string();
        assert_eq!(shown(1.25, 0.995, 1.5), "+25.0 % (-0.5 % to +50.0 %)");
        assert_eq!(shown(0.5, 0.0, f64::INFINITY), "-50.0 %");
    }
}
