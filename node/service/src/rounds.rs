//! When periodic work runs within a round.

use evenkeel_host::Runtime;
use std::time::Duration;

/// Delays after the start of a round, at which heartbeats are sent. They keep the loops from running in one piece, and
/// are few because each wakes an idle core.
pub(crate) const METERS_PHASE: Duration = Duration::from_millis(2);
pub(crate) const REPORTS_PHASE: Duration = Duration::from_millis(4);
pub(crate) const METRICS_PHASE: Duration = Duration::from_millis(6);

/// Sleeps until `phase` after the start of the next round.
pub(crate) async fn until_phase(runtime: &impl Runtime, period: Duration, phase: Duration) {
    runtime.until_round(period).await;
    runtime.sleep(phase).await;
}
