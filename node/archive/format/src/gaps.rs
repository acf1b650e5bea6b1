//! Gaps: time ranges to which a table cannot be restored.

use crate::names::{GapName, gaps};
use evenkeel_host::{ObjectError, ObjectListing};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::time::time_text;
use evenkeel_model::{ClusterId, TableId};
use std::fmt;

const NS_PER_MS: u64 = 1_000_000;
const MS_PER_SECOND: u64 = 1000;

/// A time range, in Unix milliseconds.
pub type Span = (u64, u64);

/// The nearest restorable times around a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The last time before the gap and the first after it.
    pub span: Span,
    /// The same in whole seconds, which most clients use.
    pub seconds: Span,
}

impl Gap {
    /// The gap that contains a time, if any. Gaps of different partitions may overlap.
    pub fn at(gaps: &[Span], at_ms: u64) -> Option<Gap> {
        let around = |ms: u64| gaps.iter().find(|(from_ms, to_ms)| (from_ms + 1..*to_ms).contains(&ms));
        let out_of = |unit_ms: u64| {
            let mut before_ms = at_ms;
            let mut after_ms = at_ms;
            while let Some((from_ms, _)) = around(before_ms) {
                before_ms = from_ms - from_ms % unit_ms;
            }
            while let Some((_, to_ms)) = around(after_ms) {
                after_ms = to_ms.next_multiple_of(unit_ms);
            }
            (before_ms, after_ms)
        };
        around(at_ms).map(|_| Gap { span: out_of(1), seconds: out_of(MS_PER_SECOND) })
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to, before, behind] =
            [self.span.0, self.span.1, self.seconds.0, self.seconds.1].map(time_text);
        write!(f, "lasts from '{from}' to '{to}'; ")?;
        match self.seconds.0 {
            // Nothing was archived before.
            0 => write!(f, "the earliest restorable time is '{behind}'"),
            _ => write!(f, "the nearest restorable times are '{before}' and '{behind}'"),
        }
    }
}

/// The lost periods that reach into a recovery window, merged and in order. The time before an archive began is not lost.
pub fn losses_since(earliest_ms: u64, mut spans: Vec<Span>) -> Vec<Span> {
    spans.retain(|&(from_ms, to_ms)| from_ms > 0 && to_ms > earliest_ms);
    spans.sort_indirect();
    let mut merged: Vec<Span> = Vec::new();
    for (from_ms, to_ms) in spans {
        match merged.last_mut() {
            Some((_, end_ms)) if from_ms <= *end_ms => *end_ms = to_ms.max(*end_ms),
            _ => merged.push((from_ms, to_ms)),
        }
    }
    merged
}

impl GapName {
    /// From the last restorable millisecond before the gap to the first after it.
    pub fn span(&self) -> Span {
        (self.from.0 / NS_PER_MS, self.to.0.div_ceil(NS_PER_MS))
    }
}

/// A table's gaps, each from the last restorable time before it to the first after it. `list` lists a folder after a
/// given name.
pub async fn gap_spans(
    (cluster, table): (ClusterId, TableId),
    list: impl AsyncFn(String, String) -> Result<ObjectListing, ObjectError>,
) -> Result<Vec<Span>, ObjectError> {
    let folder = gaps(cluster, table);
    let mut after = String::new();
    let mut gap_spans = Vec::new();
    loop {
        let listed = list(folder.clone(), after).await?;
        let names = listed.objects.iter().filter_map(|object| GapName::parse(&object.name));
        gap_spans.extend(names.map(|gap| gap.span()));
        match listed.objects.into_iter().next_back().filter(|_| listed.more) {
            Some(last) => after = last.name,
            None => return Ok(gap_spans),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_in_a_gap_is_refused_with_the_nearest_seconds_that_can_be_restored() {
        let gaps = [(0, 5_000), (20_500, 30_200), (30_100, 40_700), (40_900, 41_500)];
        for at_ms in [5_000, 20_500, 40_700, 40_900, 41_500, 90_000] {
            assert_eq!(Gap::at(&gaps, at_ms), None, "{at_ms}");
        }
        for at_ms in [20_501, 30_200, 40_699] {
            let gap = Gap::at(&gaps, at_ms).unwrap();
            assert_eq!(gap, Gap { span: (20_500, 40_700), seconds: (20_000, 42_000) }, "{at_ms}");
        }
        let text = Gap::at(&gaps, 30_000).unwrap().to_string();
        assert!(text.contains("from '1970-01-01T00:00:20.500Z' to '1970-01-01T00:00:40.700Z'"), "{text}");
        assert!(text.ends_with("are '1970-01-01T00:00:20.000Z' and '1970-01-01T00:00:42.000Z'"), "{text}");
        let first = Gap::at(&gaps, 1).unwrap().to_string();
        assert!(first.ends_with("the earliest restorable time is '1970-01-01T00:00:05.000Z'"));
    }
}
