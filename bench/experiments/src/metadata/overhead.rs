//! The throughput cost of per-request route lookups: GetItem over HTTP with 64 in flight, against an earlier build
//! whose routers preloaded all routes. Clients, router and nodes share this machine's CPUs.

use crate::error::BenchError;
use crate::harness::DataDirectory;
use crate::native::Access;
use crate::pairs::{Comparison, SideResult, Sides};
use crate::report::Goal;
use std::path::Path;

const CONNECTIONS: u32 = 64;
/// Minimum throughput relative to the earlier build.
const RATIO_MIN: f64 = 0.90;

/// Measures both builds alternately.
pub fn measure(against: &Path, data: &DataDirectory) -> Result<Comparison, BenchError> {
    let sides = Sides::start(against, data, &[], &[])?;
    sides.compare(Access::Get, CONNECTIONS, SideResult::per_second)
}

pub fn aim(Comparison { before, now, ratio, low, high }: Comparison) -> Goal {
    let name = format!(
        "GetItem over HTTP/s at {CONNECTIONS} in flight: {now:.0}, before {before:.0}, ratio {ratio:.3} ({low:.3} to \
         {high:.3}), at least"
    );
    Goal::at_least(name, ratio, RATIO_MIN)
}
