//! What it costs that each request asks for its way: GetItem over HTTP, 64 in flight, beside an earlier program whose
//! routers knew all ways beforehand. Clients, router and nodes share the processors of this machine.

use crate::error::BenchError;
use crate::native::Access;
use crate::pairs::{Compared, Done, Sides};
use crate::report::Aim;
use std::path::Path;

const CONNECTIONS: u32 = 64;
/// What is left of the earlier throughput at least.
const LEFT_MIN: f64 = 0.90;

/// Measures both programs in turn.
///
/// # Errors
/// See [`BenchError`].
pub fn measure(against: &Path, data: Option<&Path>) -> Result<Compared, BenchError> {
    let sides = Sides::start(against, data, &[], &[])?;
    sides.compare(Access::Get, CONNECTIONS, Done::per_second)
}

/// What is aimed at.
pub fn aim(Compared { before, now, ratio, low, high }: Compared) -> Aim {
    let name = format!(
        "GetItem over HTTP/s at {CONNECTIONS} in flight: {now:.0}, before {before:.0}, ratio {ratio:.3} ({low:.3} to \
         {high:.3}), at least"
    );
    Aim::at_least(name, ratio, LEFT_MIN)
}
