//! This program beside an earlier one: each runs a cluster all the time, and they are measured in turn. So a machine whose
//! speed drifts affects both alike, and each pair gives a ratio of its own. Shared machines drift within a second, so a
//! pair is made of many short turns.

use crate::error::BenchError;
use crate::http;
use crate::items::Versions;
use crate::load::Lasting;
use crate::native::{self, Access};
use crate::program::Cluster;
use crate::quick::temporary_directory;
use crate::report::median;
use evenkeel_client::ClientConfig;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

const PHASE: &str = "pairs";
/// How many there are.
pub const PAIRS: usize = 15;
/// So many ratios are left out at either end. With a certainty of 96 % the true median lies between the others: the
/// chance that at most three of 15 lie on one side of it is that of at most three heads in 15 throws.
const LEFT_OUT: usize = 3;
/// The turns that each side has in a pair, and how long one lasts.
const TURNS: usize = 20;
const TURN: Duration = Duration::from_millis(150);

/// A cluster with all items.
struct Side {
    cluster: Cluster,
    config: ClientConfig,
    versions: Arc<Versions>,
}

/// Both programs.
pub struct Sides {
    before: Side,
    now: Side,
    /// Deleted when the clusters have ended.
    _directory: TempDir,
}

/// What a side has done in a pair.
#[derive(Clone, Copy, Debug, Default)]
pub struct Done {
    successes: u64,
    seconds: f64,
    /// Also in the turns of the other side, or work that is put off would be free.
    processor_time: Duration,
}

/// A figure of both, as medians, and its ratio.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Compared {
    /// The figure of the earlier program.
    pub before: f64,
    /// That of this one.
    pub now: f64,
    /// The median of now / before.
    pub ratio: f64,
    /// Where the true median of the ratios begins.
    pub low: f64,
    /// Where it ends.
    pub high: f64,
}

impl Side {
    fn start(program: &Path, data: &Path, arguments: &[&str]) -> Result<Side, BenchError> {
        let cluster = Cluster::start(program, data, arguments)?;
        let versions = Arc::new(Versions::new());
        let config = native::config(&data.join("client.toml"))?;
        native::prepare(&config, &versions)?;
        Ok(Side { cluster, config, versions })
    }

    /// Asks over HTTP for one turn, with so many connections, each with one request at a time.
    fn take_turn(&self, access: Access, connections: u32, done: &mut Done) -> Result<(), BenchError> {
        let (address, lasting) = (self.cluster.address, Lasting::Time(TURN));
        let measured = http::measure(address, access, connections, lasting, &self.versions)?;
        if let Some(reason) = measured.faults().into_iter().next() {
            return Err(BenchError::Phase { phase: PHASE, reason });
        }
        done.successes += measured.successes;
        done.seconds += measured.successes as f64 / measured.per_second;
        Ok(())
    }
}

impl Done {
    /// Requests a second, in its own turns.
    pub fn per_second(self) -> f64 {
        self.successes as f64 / self.seconds
    }

    /// The processor time that nodes and router have taken for a request, in microseconds.
    pub fn cost_us(self) -> f64 {
        self.processor_time.as_secs_f64() * 1e6 / self.successes as f64
    }
}

impl Sides {
    /// Starts both, each as processes and with more arguments of its own.
    ///
    /// # Errors
    /// See [`BenchError`].
    pub fn start(
        against: &Path,
        data: Option<&Path>,
        before: &[&str],
        now: &[&str],
    ) -> Result<Sides, BenchError> {
        let directory = temporary_directory(data)?;
        println!("measuring in {}", directory.path().display());
        let own = std::env::current_exe().map_err(BenchError::in_phase(PHASE))?;
        let start = |program: &Path, name: &str, more: &[&str]| {
            Side::start(program, &directory.path().join(name), &[&["--processes"], more].concat())
        };
        let (before, now) = (start(against, "before", before)?, start(&own, "now", now)?);
        Ok(Sides { before, now, _directory: directory })
    }

    /// Gives the table of this program a global index that holds whole items.
    ///
    /// # Errors
    /// If the cluster refuses.
    pub fn add_index(&self) -> Result<(), BenchError> {
        native::add_index(&self.now.config)
    }

    /// Gives both the same load in turn, and compares a figure of what they have done.
    ///
    /// # Errors
    /// If a cluster cannot be reached, or an answer is wrong.
    pub fn compare(
        &self,
        access: Access,
        connections: u32,
        figure: fn(Done) -> f64,
    ) -> Result<Compared, BenchError> {
        let mut figures = Vec::new();
        for _ in 0..PAIRS {
            figures.push(self.pair(access, connections)?.map(figure).into());
        }
        Ok(Compared::of(&figures))
    }

    /// What the earlier program and this one do in one pair.
    fn pair(&self, access: Access, connections: u32) -> Result<[Done; 2], BenchError> {
        let (sides, mut done) = ([&self.before, &self.now], [Done::default(); 2]);
        let taken = [self.before.cluster.processor_time()?, self.now.cluster.processor_time()?];
        for turn in 0..TURNS {
            // Each side is the first one in every other turn.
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

impl Compared {
    /// Sums up pairs, before and now. There are [`PAIRS`] of them.
    pub fn of(figures: &[(f64, f64)]) -> Compared {
        let mut ratios: Vec<f64> = figures.iter().map(|(before, now)| now / before).collect();
        ratios.sort_by(f64::total_cmp);
        let (low, high) = (ratios[LEFT_OUT], ratios[ratios.len() - 1 - LEFT_OUT]);
        let middle = |figures: Vec<f64>| median(figures).unwrap_or_default();
        let (before, now): (Vec<f64>, Vec<f64>) = figures.iter().copied().unzip();
        Compared { before: middle(before), now: middle(now), ratio: middle(ratios), low, high }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_certain_but_for_three_pairs_at_either_end() {
        // Ratios from 0.93 to 1.07.
        let figures: Vec<(f64, f64)> = (0..PAIRS).map(|pair| (100.0, 93.0 + pair as f64)).collect();
        let expected = Compared { before: 100.0, now: 100.0, ratio: 1.0, low: 0.96, high: 1.04 };
        assert_eq!(Compared::of(&figures), expected);
    }
}
