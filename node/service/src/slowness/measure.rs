//! Turns a shard's running totals into the figures of one round.

use crate::transport::Path;
use evenkeel_host::histogram::{BOUNDS_US, HistogramSnapshot};
use evenkeel_model::NodeId;
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::message::Performance;

/// A drive that completes this many reads in a round is busy, not slow: its load would follow the leaders.
const BUSY_READS: u64 = 2_000;
/// The same for the bytes that a shard sends, whose losses are then due to congestion.
const BUSY_BYTES: u64 = 8 << 20;
/// Fewer packets give no figure. Heartbeats alone are more.
const PACKETS_MIN: u64 = 4;

/// The totals at the end of a round.
#[derive(Default)]
pub(super) struct Totals {
    pub reads: HistogramSnapshot,
    pub writes: HistogramSnapshot,
    pub paths: Vec<Path>,
}

impl Totals {
    pub fn is_drive_busy(&self, before: &Totals) -> bool {
        self.reads.count() - before.reads.count() >= BUSY_READS
    }

    pub fn since(&self, before: &Totals) -> Performance {
        Performance {
            read_us: median_us(&before.reads, &self.reads),
            write_us: median_us(&before.writes, &self.writes),
            loss: self.loss_since(before),
        }
    }

    fn loss_since(&self, before: &Totals) -> Vec<(NodeId, u8)> {
        let before: SortedMap<u64, &Path> = before.paths.iter().map(|path| (path.connection, path)).collect();
        let mut nodes = SortedMap::new();
        let mut bytes = 0;
        for path in &self.paths {
            let Some(before) = before.get(&path.connection) else { continue };
            let (sent, lost) = nodes.entry(path.to.node).or_insert((0, 0));
            *sent += path.sent_packets.saturating_sub(before.sent_packets);
            *lost += path.lost_packets.saturating_sub(before.lost_packets);
            bytes += path.sent_bytes.saturating_sub(before.sent_bytes);
        }
        let percent =
            |sent: u64, lost: u64| if bytes < BUSY_BYTES { (100 * lost / sent).min(100) as u8 } else { 0 };
        nodes.retain(|_, (sent, _)| *sent >= PACKETS_MIN);
        nodes.into_iter().map(|(node, (sent, lost))| (node, percent(sent, lost))).collect()
    }
}

/// The middle of the bucket that holds the median of the new observations.
fn median_us(before: &HistogramSnapshot, now: &HistogramSnapshot) -> Option<u64> {
    let count = now.count() - before.count();
    let mut seen = 0;
    let bucket = now.buckets.iter().zip(before.buckets).position(|(now, before)| {
        seen += now - before;
        seen > 0 && 2 * seen >= count
    })?;
    Some(BOUNDS_US[bucket.saturating_sub(1)].midpoint(BOUNDS_US[bucket.min(BOUNDS_US.len() - 1)]))
}
