//! Key distributions.

use crate::random::Random;

/// The Zipfian exponent; YCSB's default.
const SKEW: f64 = 0.99;

/// A distribution over item numbers.
#[derive(Clone, Debug)]
pub struct Keys {
    numbers: Vec<u32>,
    /// Cumulative probabilities.
    parts: Vec<f64>,
}

impl Keys {
    pub fn uniform(numbers: Vec<u32>) -> Keys {
        Keys::weighted(numbers, |_| 1.0)
    }

    /// A Zipfian distribution, with the first item most popular.
    pub fn zipfian(numbers: Vec<u32>) -> Keys {
        Keys::weighted(numbers, |rank| rank.powf(-SKEW))
    }

    fn weighted(numbers: Vec<u32>, weight: impl Fn(f64) -> f64) -> Keys {
        assert!(!numbers.is_empty(), "a load is on something");
        let weights = (1..=numbers.len()).map(|rank| weight(rank as f64));
        let sums = weights.scan(0.0, |sum, weight| {
            *sum += weight;
            Some(*sum)
        });
        let mut parts: Vec<f64> = sums.collect();
        let all = parts[parts.len() - 1];
        parts.iter_mut().for_each(|part| *part /= all);
        Keys { numbers, parts }
    }

    /// The number of the next item.
    pub fn draw(&self, random: &mut Random) -> u32 {
        // A float holds 53 bits.
        let at = (random.bits() >> 11) as f64 / (1u64 << 53) as f64;
        // The last cumulative probability is 1, and `at` is less.
        self.numbers[self.parts.partition_point(|part| *part <= at)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(keys: &Keys, draws: u32) -> Vec<u32> {
        let mut random = Random(1);
        let mut counts = vec![0; keys.numbers.len()];
        (0..draws).for_each(|_| counts[keys.draw(&mut random) as usize] += 1);
        counts
    }

    #[test]
    fn items_follow_their_distribution() {
        let uniform = counts(&Keys::uniform((0..10).collect()), 100_000);
        assert!(uniform.iter().all(|count| (9_500..10_500).contains(count)), "{uniform:?}");
        let skewed = counts(&Keys::zipfian((0..1_000).collect()), 100_000);
        // By the formula 12.9 % and 6.5 %.
        assert!((12_400..13_400).contains(&skewed[0]) && (6_100..6_900).contains(&skewed[1]), "{skewed:?}");
        assert_eq!(counts(&Keys::uniform(vec![0]), 10), [10]);
    }
}
