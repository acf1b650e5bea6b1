//! Decides whether a shard is an outlier among its peers, with hysteresis. A round is one second.

use evenkeel_model::NodeId;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_wire::message::Performance;

/// Figures below these are never a reason to move.
pub(super) const READ_US_MIN: u64 = 20_000;
pub(super) const WRITE_US_MIN: u64 = 50_000;
pub(super) const LOSS_PERCENT_MIN: u8 = 5;
/// An outlier's figure is this many times its peers' median.
const FACTOR: u64 = 8;
/// A shard is slow once its rounds as an outlier exceed its normal rounds by this many.
const OUTLIER_ROUNDS: u32 = 4;
/// Consecutive normal rounds until it has recovered. Each relapse doubles them.
const RECOVERY_ROUNDS_MIN: u32 = 15;
const RECOVERY_ROUNDS_MAX: u32 = 480;
/// Relapses are forgotten after this many normal rounds.
const FORGOTTEN_ROUNDS: u32 = 2 * RECOVERY_ROUNDS_MAX;

/// The upper median of at least two figures. One peer cannot show which side is at fault.
fn median(figures: impl Iterator<Item = u64>) -> Option<u64> {
    let mut figures: Vec<u64> = figures.collect();
    figures.sort_indirect();
    (figures.len() >= 2).then(|| figures[figures.len() / 2])
}

pub(super) fn loss_to(from: &Performance, node: NodeId) -> u8 {
    from.loss.iter().find(|(to, _)| *to == node).map_or(0, |(_, percent)| *percent)
}

/// Why a shard's drive is an outlier in this round, if it is.
pub(super) fn drive_outlier(own: &Performance, peers: &SortedMap<NodeId, Performance>) -> Option<String> {
    let latency = |what: &str, least_us: u64, figure: fn(&Performance) -> Option<u64>| {
        let own_us = figure(own)?;
        let usual_us = median(peers.values().filter_map(figure))?;
        (own_us >= least_us.max(usual_us.saturating_mul(FACTOR))).then(|| {
            format!(
                "{what} take {} ms, against {:.1} ms on other nodes",
                own_us / 1000,
                usual_us as f64 / 1e3
            )
        })
    };
    latency("drive reads", READ_US_MIN, |of| of.read_us)
        .or_else(|| latency("WAL writes", WRITE_US_MIN, |of| of.write_us))
}

/// The same for the network of a shard of `node`.
pub(super) fn loss_outlier(
    node: NodeId,
    own: &Performance,
    peers: &SortedMap<NodeId, Performance>,
) -> Option<String> {
    let best =
        |peer: &Performance| peer.loss.iter().filter(|path| path.0 != node).map(|path| path.1.into()).min();
    let usual = median(peers.values().filter_map(best))?;
    let least = (usual * FACTOR).max(LOSS_PERCENT_MIN.into());
    let paths = peers.iter().map(|(id, peer)| u64::from(loss_to(own, *id).max(loss_to(peer, node))));
    let lossy: Vec<u64> = paths.filter(|percent| *percent >= least).collect();
    let percent = median(lossy.iter().copied()).filter(|_| lossy.len() * 2 > peers.len())?;
    Some(format!("it loses {percent}% of its packets, against {usual}% between other nodes"))
}

/// Whether a shard counts as slow.
#[derive(Default)]
pub(super) struct Verdict {
    reason: Option<String>,
    score: u32,
    normal_rounds: u32,
    recovery_rounds: u32,
}

impl Verdict {
    /// Why it is slow, if it is.
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// Records a round.
    pub fn record(&mut self, outlier: Option<String>) {
        if outlier.is_none() {
            (self.score, self.normal_rounds) =
                (self.score.saturating_sub(1), self.normal_rounds.saturating_add(1));
            self.reason.take_if(|_| self.normal_rounds >= self.recovery_rounds);
            if self.normal_rounds == FORGOTTEN_ROUNDS {
                self.recovery_rounds = 0;
            }
            return;
        }
        (self.score, self.normal_rounds) = ((self.score + 1).min(OUTLIER_ROUNDS), 0);
        if self.score == OUTLIER_ROUNDS && std::mem::replace(&mut self.reason, outlier).is_none() {
            self.recovery_rounds = (2 * self.recovery_rounds).clamp(RECOVERY_ROUNDS_MIN, RECOVERY_ROUNDS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evaluate(nodes: impl IntoIterator<Item = Performance>) -> Option<String> {
        let mut peers: SortedMap<_, _> = (0..).map(NodeId).zip(nodes).collect();
        let own = peers.remove(&NodeId(0)).unwrap();
        drive_outlier(&own, &peers).or_else(|| loss_outlier(NodeId(0), &own, &peers))
    }

    #[test]
    fn a_drive_is_an_outlier_only_if_it_is_slow_and_most_others_are_not() {
        let reads = |all: &[u64]| {
            evaluate(all.iter().map(|&us| Performance { read_us: Some(us), ..Default::default() }))
        };
        assert_eq!(
            reads(&[800_000, 100, 200]).unwrap(),
            "drive reads take 800 ms, against 0.2 ms on other nodes"
        );
        assert!(reads(&[800_000, 700_000, 100, 100, 100]).is_some());
        for all in
            [&[800_000, 300_000, 200_000][..], &[9_000, 100, 100], &[800_000, 100], &[800_000, 700_000, 1]]
        {
            assert_eq!(reads(all), None, "{all:?}");
        }
    }

    #[test]
    fn loss_in_either_direction_is_blamed_on_the_node_that_all_lossy_paths_share() {
        let is_blamed = |matrix: [[u8; 3]; 3]| {
            let row = |(from, row): (u32, [u8; 3])| Performance {
                loss: (0..).map(NodeId).zip(row).filter(|(to, _)| to.0 != from).collect(),
                ..Default::default()
            };
            evaluate((0..).zip(matrix).map(row)).is_some()
        };
        assert!(is_blamed([[0, 20, 20], [0; 3], [0; 3]]));
        assert!(is_blamed([[0; 3], [20, 0, 0], [20, 0, 0]]));
        assert!(!is_blamed([[0, 20, 0], [20, 0, 20], [0, 20, 0]]), "another node is at fault");
        assert!(!is_blamed([[0, 20, 0], [20, 0, 0], [0; 3]]), "one path");
        assert!(!is_blamed([[20; 3]; 3]), "all paths");
    }

    #[test]
    fn brief_trouble_is_ignored_and_each_relapse_doubles_the_recovery() {
        let mut verdict = Verdict::default();
        for round in 0..100 {
            verdict.record((round % 6 < 3).then(String::new));
            assert_eq!(verdict.reason(), None);
        }
        for rounds in [15, 30, 60] {
            for _ in 0..OUTLIER_ROUNDS {
                verdict.record(Some("slow".to_owned()));
            }
            for _ in 0..rounds {
                assert_eq!(verdict.reason(), Some("slow"));
                verdict.record(None);
            }
            assert_eq!(verdict.reason(), None);
        }
    }
}
