//! Detects a partition's hot keys and decides whether a split would help.
//!
//! One key is sampled per fixed amount of load: a few hundred per ten seconds, kept in arrival order. A key's samples
//! are thus proportional to its load, regardless of the number of keys. The sampling interval is randomized because
//! clients may access keys periodically.

use crate::allocation::per_second;
use evenkeel_host::random::Random;
use evenkeel_model::Units;
use evenkeel_model::cold::IndirectSort;
use evenkeel_wire::message::{HotKey, Remedy};

const SAMPLES_MAX: usize = 512;
/// Target sample count under steady load.
const SAMPLES_WANTED: i64 = 400;
/// Sampled keys are truncated to this length.
const KEY_BYTES_MAX: usize = 120;
/// The minimum load of a request: an eventually consistent read of a small item.
const STEP_MIN: Units = Units(Units::ONE.0 / 6);
/// A partition below this percentage of its cap needs no action.
const HIGH_PERCENT: i64 = 70;
const HOT_KEYS_MAX: usize = 10;
/// Minimum share of the load for a key to be reported.
const HOT_PERMILLE_MIN: u64 = 10;
/// A key sampled less often than this may be noise.
const HOT_STEPS_MIN: u64 = 3;

/// Samples the keys requested from a partition. Times are monotonic microseconds.
pub struct Heat {
    samples: Vec<Sample>,
    /// The load that one sample step represents.
    step: Units,
    /// Load remaining until the next sample.
    until: Units,
    /// The load since `began_us`.
    load: Units,
    began_us: u64,
    /// Whether the load was high at the last analysis.
    was_high: bool,
    random: Random,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeatAnalysis {
    pub remedy: Remedy,
    /// The first key of the right child, if the partition should split.
    pub key: Option<Vec<u8>>,
    /// The hottest keys, hottest first.
    pub keys: Vec<HotKey>,
}

struct Sample {
    start: [u8; KEY_BYTES_MAX],
    bytes: u8,
    is_whole: bool,
    /// The load it represents.
    steps: u32,
}

impl Sample {
    fn new(key: &[u8], steps: u32) -> Sample {
        let bytes = key.len().min(KEY_BYTES_MAX);
        let mut start = [0; KEY_BYTES_MAX];
        start[..bytes].copy_from_slice(&key[..bytes]);
        Sample { start, bytes: bytes as u8, is_whole: bytes == key.len(), steps }
    }

    /// The key, possibly truncated.
    fn key(&self) -> &[u8] {
        &self.start[..usize::from(self.bytes)]
    }
}

impl Heat {
    /// Creates an empty sampler and preallocates all its memory.
    pub fn new(now_us: u64) -> Heat {
        Heat {
            samples: Vec::with_capacity(SAMPLES_MAX),
            step: STEP_MIN,
            until: STEP_MIN,
            load: Units::ZERO,
            began_us: now_us,
            was_high: false,
            random: Random(now_us),
        }
    }

    /// Records the load of a request for `key`.
    pub fn record(&mut self, key: &[u8], load: Units) {
        self.load += load;
        self.until -= load;
        if self.until > Units::ZERO {
            return;
        }
        assert!(self.step >= STEP_MIN, "the sampling interval has a lower bound");
        let whole = -self.until.0 / self.step.0;
        self.until.0 += whole * self.step.0;
        let mut steps = u32::try_from(whole).unwrap_or(u32::MAX);
        while self.until <= Units::ZERO {
            steps = steps.saturating_add(1);
            self.until.0 += self.step.0 / 2 + self.random.below(self.step.0.cast_unsigned()).cast_signed();
        }
        if self.samples.len() == SAMPLES_MAX {
            self.downsample();
        }
        assert!(steps > 0 && self.samples.len() < SAMPLES_MAX, "a sample has weight and fits the buffer");
        self.samples.push(Sample::new(key, steps));
    }

    /// Downsamples to free space: each step now represents more load.
    fn downsample(&mut self) {
        let Heat { samples, step, random, .. } = self;
        while samples.len() == SAMPLES_MAX {
            step.0 *= 2;
            samples.retain_mut(|sample| {
                let is_rounded_up = sample.steps % 2 == 1 && random.below(2) == 1;
                sample.steps = sample.steps / 2 + u32::from(is_rounded_up);
                sample.steps > 0
            });
        }
    }

    /// The hottest keys since the last analysis, hottest first.
    pub fn keys(&self) -> Vec<HotKey> {
        hottest(&self.samples)
    }

    /// Analyses the load since the last call. `cap` is the partition's limit per second. Call every ten seconds.
    pub fn analyze(&mut self, cap: Units, now_us: u64) -> HeatAnalysis {
        let load = per_second(self.load, now_us.saturating_sub(self.began_us));
        let is_high = load.0.saturating_mul(100) >= cap.0.saturating_mul(HIGH_PERCENT);
        let (remedy, key) = match (is_high, self.was_high) {
            (false, _) => (Remedy::NotNeeded, None),
            (true, false) => (Remedy::Watched, None),
            (true, true) => self.remedy(),
        };
        let keys = self.keys();
        self.step = Units(self.load.0 / SAMPLES_WANTED).max(STEP_MIN);
        self.until = self.step;
        (self.load, self.began_us, self.was_high) = (Units::ZERO, now_us, is_high);
        self.samples.clear();
        HeatAnalysis { remedy, key, keys }
    }

    fn remedy(&self) -> (Remedy, Option<Vec<u8>>) {
        match middle(&self.samples) {
            None => (Remedy::OneKey, None),
            Some(_) if is_sequential(&self.samples) => (Remedy::Moves, None),
            Some(key) => (Remedy::Split, Some(key.to_vec())),
        }
    }
}

fn steps<'a>(samples: impl IntoIterator<Item = &'a Sample>) -> u64 {
    samples.into_iter().map(|sample| u64::from(sample.steps)).sum()
}

/// The keys in sorted order, each with the total load of its samples.
fn by_key<'a>(samples: impl IntoIterator<Item = &'a Sample>) -> Vec<(&'a Sample, u64)> {
    let mut all: Vec<(&Sample, u64)> =
        samples.into_iter().map(|sample| (sample, u64::from(sample.steps))).collect();
    all.sort_indirect_by(|(one, _), (other, _)| one.key().cmp(other.key()));
    all.dedup_by(|(later, more), (first, steps)| {
        let is_same = later.key() == first.key();
        *steps += if is_same { *more } else { 0 };
        is_same
    });
    all
}

/// The load-weighted median key. `None` if every key leaves less than a quarter of the load on one side.
fn middle(samples: &[Sample]) -> Option<&[u8]> {
    let all = by_key(samples);
    let total = steps(samples);
    let mut before = 0u64;
    let mut best: Option<(u64, &[u8])> = None;
    for (sample, steps) in &all {
        let least = before.min(total - before);
        if least * 4 >= total && best.is_none_or(|(most, _)| least > most) {
            best = Some((least, sample.key()));
        }
        before += steps;
    }
    best.map(|(_, key)| key)
}

/// Whether access is sequential: keys requested early are rarely requested again.
fn is_sequential(samples: &[Sample]) -> bool {
    let mut passed = 0;
    let total = steps(samples);
    let at = samples.iter().position(|sample| {
        passed += u64::from(sample.steps);
        passed * 2 >= total
    });
    let (first, second) = samples.split_at(at.map_or(0, |at| at + 1));
    let keys = by_key(first);
    let load = steps(first);
    let mut before = 0;
    // The keys in the middle, with four fifths of the load.
    let inside = keys.iter().filter(|(_, steps)| {
        before += steps;
        before * 10 > load && (before - steps) * 10 < load * 9
    });
    let inside: Vec<&[u8]> = inside.map(|(sample, _)| sample.key()).collect();
    let (Some(&least), Some(&greatest)) = (inside.first(), inside.last()) else { return false };
    let is_there = |sample: &&Sample| (least..=greatest).contains(&sample.key());
    steps(second.iter().filter(is_there)) * 10 < steps(second)
}

/// The hottest keys, hottest first.
fn hottest(samples: &[Sample]) -> Vec<HotKey> {
    let mut all = by_key(samples);
    let total = steps(samples);
    all.retain(|(_, steps)| *steps >= HOT_STEPS_MIN && steps * 1000 >= total * HOT_PERMILLE_MIN);
    all.sort_indirect_by_key(|(_, steps)| std::cmp::Reverse(*steps));
    let hot = |(sample, steps): &(&Sample, u64)| HotKey {
        key: sample.key().to_vec(),
        is_whole: sample.is_whole,
        permille: (steps * 1000 / total) as u16,
    };
    all.iter().take(HOT_KEYS_MAX).map(hot).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_US: u64 = 10_000_000;
    const CAP: Units = Units(1_000_000_000);

    /// Runs a ten-second window at `rate` requests per second, with keys and loads from `call`.
    fn window(heat: &mut Heat, number: u64, rate: u64, call: impl Fn(u64) -> (Vec<u8>, u64)) -> HeatAnalysis {
        for turn in number * rate * 10..(number + 1) * rate * 10 {
            let (key, load) = call(turn);
            heat.record(&key, Units::whole(load));
        }
        heat.analyze(CAP, (number + 1) * WINDOW_US)
    }

    /// The result of the second consecutive window.
    fn second(rate: u64, call: impl Fn(u64) -> (Vec<u8>, u64)) -> HeatAnalysis {
        let mut heat = Heat::new(0);
        window(&mut heat, 0, rate, &call);
        window(&mut heat, 1, rate, &call)
    }

    /// Keys all over the range.
    fn scattered(turn: u64) -> Vec<u8> {
        turn.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes().to_vec()
    }

    #[test]
    fn remedies_match_the_decision_table() {
        let one_key = |turn: u64| if turn % 10 < 7 { vec![0x80] } else { scattered(turn) };
        type Case<'a> = (&'static str, u64, &'a dyn Fn(u64) -> Vec<u8>, Remedy);
        let cases: [Case<'_>; 4] = [
            ("under 70 % of the cap", 690, &scattered, Remedy::NotNeeded),
            ("a key that takes 70 %", 800, &one_key, Remedy::OneKey),
            ("keys in their order", 800, &|turn: u64| turn.to_be_bytes().to_vec(), Remedy::Moves),
            ("keys all over the range", 800, &scattered, Remedy::Split),
        ];
        for (what, rate, key, expected) in cases {
            let found = second(rate, |turn| (key(turn), 1));
            assert_eq!(found.remedy, expected, "{what}");
            assert_eq!(found.key.is_some(), expected == Remedy::Split, "{what}");
        }
    }

    #[test]
    fn only_sustained_load_triggers_a_remedy() {
        let mut heat = Heat::new(0);
        let remedies = [800, 800, 100, 800, 800].into_iter().zip(0..);
        let remedies = remedies
            .map(|(rate, number)| window(&mut heat, number, rate, |turn| (scattered(turn), 1)).remedy);
        let expected = [Remedy::Watched, Remedy::Split, Remedy::NotNeeded, Remedy::Watched, Remedy::Split];
        assert_eq!(remedies.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_split_bisects_the_load_and_not_the_range() {
        let found = second(900, |turn| (scattered(turn), 1));
        assert!((0x60..0xA0).contains(&found.key.unwrap()[0]), "it is even");
        let uneven = |turn: u64| match turn % 4 {
            0 => scattered(turn),
            _ => [&[0x10][..], &scattered(turn)].concat(),
        };
        let key = second(900, |turn| (uneven(turn), 1)).key.unwrap();
        assert_eq!(key[0], 0x10, "three quarters are there");
    }

    #[test]
    fn periodic_access_does_not_bias_sampling() {
        let found = second(800, |turn| (vec![(turn % 2) as u8], 1));
        let [one, other] = &found.keys[..] else { panic!("two keys: {found:?}") };
        assert!(one.permille < 600 && other.permille > 400 && one.is_whole, "{found:?}");
        assert_eq!((found.remedy, found.key), (Remedy::Split, Some(vec![1])));
    }

    #[test]
    fn a_request_counts_by_its_load() {
        let found =
            second(500, |turn| if turn.is_multiple_of(100) { (vec![7], 99) } else { (scattered(turn), 1) });
        assert_eq!((found.keys[0].key.as_slice(), found.remedy), (&[7][..], Remedy::Split));
        assert!((400..600).contains(&found.keys[0].permille), "{found:?}");
    }

    #[test]
    fn long_keys_are_sampled_by_prefix() {
        let long = |turn: u64| [vec![9; KEY_BYTES_MAX], scattered(turn)].concat();
        let found = second(800, |turn| (long(turn), 1));
        assert_eq!(found.remedy, Remedy::OneKey, "they look alike");
        let expected = HotKey { key: vec![9; KEY_BYTES_MAX], is_whole: false, permille: 1000 };
        assert_eq!(found.keys, [expected]);
    }
}
