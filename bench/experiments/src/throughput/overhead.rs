//! The overhead of metering and admission control: total server CPU time per 1 KiB GetItem and PutItem, against an
//! earlier build. Also measures a global index's overhead on PutItem.

use crate::error::BenchError;
use crate::harness::DataDirectory;
use crate::native::Access;
use crate::pairs::{Comparison, SideResult, Sides};
use crate::report::Goal;
use std::path::Path;

const CONNECTIONS: u32 = 16;
/// Maximum cost per request, relative to the earlier build.
const OVERHEAD_MAX: f64 = 1.02;
/// Maximum relative cost of a PutItem with an index that projects all attributes.
const INDEX_OVERHEAD_MAX: f64 = 2.0;
const OPERATIONS: [(&str, Access); 2] = [("GetItem", Access::Get), ("PutItem", Access::Put)];

/// Measures both and prints how they differ.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if requests cost too much more.
pub fn run(against: &Path, data: &DataDirectory, has_index: bool) -> Result<(), BenchError> {
    const COUNTS: &[&str] = &["--throttle"];
    let before = if has_index { COUNTS } else { &[] };
    let sides = Sides::start(against, data, before, COUNTS)?;
    let (operations, overhead_max) =
        if has_index { (&OPERATIONS[1..], INDEX_OVERHEAD_MAX) } else { (&OPERATIONS[..], OVERHEAD_MAX) };
    if has_index {
        sides.add_index()?;
    }
    let mut faults = Vec::new();
    for &(name, access) in operations {
        let aim = evaluate(name, sides.compare(access, CONNECTIONS, SideResult::cost_us)?, overhead_max);
        println!("{aim}");
        if !aim.met {
            faults.push(aim.to_string());
        }
    }
    BenchError::check(faults)
}

fn evaluate(name: &str, cost: Comparison, overhead_max: f64) -> Goal {
    let Comparison { before, now, ratio, low, high } = cost;
    let name = format!(
        "CPU time per {name}: {now:.1} us, before {before:.1} us, ratio {ratio:.3} ({low:.3} to {high:.3}); \
         upper bound at most"
    );
    Goal::at_most(name, high, overhead_max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pairs::PAIRS;

    #[test]
    fn the_upper_end_of_the_median_counts() {
        // Ratios from 0.93 to 1.07, with a confidence interval of 0.96 to 1.04.
        let costs = |more: f64| -> Vec<(f64, f64)> {
            (0..PAIRS).map(|pair| (100.0, 93.0 + pair as f64 + more)).collect()
        };
        let same = evaluate("GetItem", Comparison::of(&costs(0.0)), OVERHEAD_MAX);
        assert!(!same.met && same.name.contains("ratio 1.000 (0.960 to 1.040)"), "{same}");
        assert!(evaluate("GetItem", Comparison::of(&costs(-2.5)), OVERHEAD_MAX).met);
    }
}
