//! Paired comparison of this build with an earlier one. Both clusters run throughout and are measured alternately, so
//! machine drift affects both alike and each pair gives one ratio. Shared machines drift within a second, so a pair
//! consists of many short turns.

use crate::error::{BenchError, InPhase};
use crate::harness::DataDirectory;
use crate::http;
use crate::load::RunLength;
use crate::native::{self, Access, Preloaded};
use crate::program::Cluster;
use crate::report::median;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

const PHASE: &str = "pairs";
/// Number of paired measurements.
pub const PAIRS: usize = 15;
/// Ratios trimmed from each end. The rest span a 96 % confidence interval of the median, by the sign test (at most
/// three heads in 15 tosses).
const TRIMMED: usize = 3;
/// The turns that each side has in a pair, and how long one lasts.
const TURNS: usize = 20;
const TURN: Duration = Duration::from_millis(150);

/// A preloaded cluster.
struct Side {
    cluster: Cluster,
    table: Preloaded,
}

/// The clusters of both builds.
pub struct Sides {
    before: Side,
    now: Side,
    /// Deleted when the clusters have ended.
    _directory: TempDir,
}

/// One side's results in a pair.
#[derive(Clone, Copy, Debug, Default)]
pub struct SideResult {
    successes: u64,
    seconds: f64,
    /// Includes the other side's turns, so that deferred work is counted.
    processor_time: Duration,
}

/// A metric's median for both builds, and their ratio.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Comparison {
    /// The earlier build's median.
    pub before: f64,
    /// This build's median.
    pub now: f64,
    /// The median of now / before.
    pub ratio: f64,
    /// Lower confidence bound of the ratio.
    pub low: f64,
    /// Upper confidence bound.
    pub high: f64,
}

impl Side {
    fn start(program: &Path, data: &Path, arguments: &[&str]) -> Result<Side, BenchError> {
        let cluster = Cluster::start(program, data, arguments)?;
        Ok(Side { cluster, table: Preloaded::create(&data.join("client.toml"))? })
    }

    /// Runs one turn of closed-loop HTTP load.
    fn take_turn(&self, access: Access, connections: u32, done: &mut SideResult) -> Result<(), BenchError> {
        let (address, lasting) = (self.cluster.address, RunLength::Time(TURN));
        let measured = http::measure(address, access, connections, lasting, &self.table.versions)?
            .checked()
            .phase(PHASE)?;
        done.successes += measured.successes;
        done.seconds += measured.successes as f64 / measured.per_second;
        Ok(())
    }
}

impl SideResult {
    /// Requests per second during this side's turns.
    pub fn per_second(self) -> f64 {
        self.successes as f64 / self.seconds
    }

    /// Node and router CPU time per request, in microseconds.
    pub fn cost_us(self) -> f64 {
        self.processor_time.as_secs_f64() * 1e6 / self.successes as f64
    }
}

impl Sides {
    /// Starts both multi-process clusters, each with its own extra arguments.
    pub fn start(
        against: &Path,
        data: &DataDirectory,
        before: &[&str],
        now: &[&str],
    ) -> Result<Sides, BenchError> {
        let directory = data.create()?;
        let own = crate::binary::evenkeel();
        let start = |program: &Path, name: &str, more: &[&str]| {
            Side::start(program, &directory.path().join(name), &[&["--processes"], more].concat())
        };
        let (before, now) = (start(against, "before", before)?, start(&own, "now", now)?);
        Ok(Sides { before, now, _directory: directory })
    }

    /// Adds a global index that projects all attributes to this build's table.
    pub fn add_index(&self) -> Result<(), BenchError> {
        native::add_index(&self.now.table.config)
    }

    /// Alternates the same load between both builds and compares a metric.
    ///
    /// # Errors
    /// If a cluster is unreachable or a response is incorrect.
    pub fn compare(
        &self,
        access: Access,
        connections: u32,
        figure: fn(SideResult) -> f64,
    ) -> Result<Comparison, BenchError> {
        let mut figures = Vec::new();
        for _ in 0..PAIRS {
            figures.push(self.pair(access, connections)?.map(figure).into());
        }
        Ok(Comparison::of(&figures))
    }

    /// Measures one pair: the earlier build, and this one.
    fn pair(&self, access: Access, connections: u32) -> Result<[SideResult; 2], BenchError> {
        let (sides, mut done) = ([&self.before, &self.now], [SideResult::default(); 2]);
        let taken = [self.before.cluster.processor_time()?, self.now.cluster.processor_time()?];
        for turn in 0..TURNS {
            // Alternate which side goes first.
            for side in [turn % 2, (turn + 1) % 2] {
                sides[side].take_turn(access, connections, &mut done[side])?;
            }
        }
        for (side, taken) in taken.into_iter().enumerate() {
            done[side].processor_time = sides[side].cluster.processor_time()?.saturating_sub(taken);
        }
        Ok(done)
    }
}

impl Comparison {
    /// Sums up pairs, before and now. There are [`PAIRS`] of them.
    pub fn of(figures: &[(f64, f64)]) -> Comparison {
        let mut ratios: Vec<f64> = figures.iter().map(|(before, now)| now / before).collect();
        ratios.sort_by(f64::total_cmp);
        let (low, high) = (ratios[TRIMMED], ratios[ratios.len() - 1 - TRIMMED]);
        let middle = |figures: Vec<f64>| median(figures).unwrap_or_default();
        let (before, now): (Vec<f64>, Vec<f64>) = figures.iter().copied().unzip();
        Comparison { before: middle(before), now: middle(now), ratio: middle(ratios), low, high }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confidence_bounds_trim_three_pairs_at_each_end() {
        // Ratios from 0.93 to 1.07.
        let figures: Vec<(f64, f64)> = (0..PAIRS).map(|pair| (100.0, 93.0 + pair as f64)).collect();
        let expected = Comparison { before: 100.0, now: 100.0, ratio: 1.0, low: 0.96, high: 1.04 };
        assert_eq!(Comparison::of(&figures), expected);
    }
}
