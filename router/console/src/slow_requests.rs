//! Slow and traced requests, and their latency breakdown.

use crate::json_view;
use evenkeel_client_core::{Client, Error, SlowRecord, Stage, TracePart};
use serde_json::{Value, json};

const REQUESTS: u32 = 20;

/// A latency breakdown in nanoseconds. The parts sum to the sender's total.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct TimeBreakdown {
    router: u64,
    /// On the network, or in nodes that recorded no trace.
    network: u64,
    /// In nodes, excluding disk time.
    node: u64,
    /// Until a write was durable on a quorum.
    disks: u64,
}

/// The requests that took longest.
///
/// # Errors
/// Those of [`Client::slowest`].
pub async fn slowest(client: &Client) -> Result<Value, Error> {
    Ok(client.slowest(REQUESTS).await?.iter().map(json_view::slow_request).collect())
}

/// The trace of one request.
///
/// # Errors
/// Those of [`Client::find_trace`].
pub async fn trace(client: &Client, id: &str) -> Result<Value, Error> {
    let parts = client.find_trace(id).await?.parts;
    let TimeBreakdown { router, network, node, disks } = breakdown(&parts);
    Ok(json!({
        "parts": parts.iter().map(json_view::part).collect::<Vec<_>>(),
        "spent_ns": { "router": router, "network": network, "node": node, "disks": disks },
    }))
}

/// Derives the breakdown from the step texts written by `client::trace` and `server::service::trace`. Times of
/// concurrent nodes are summed, up to the time available.
fn breakdown(parts: &[TracePart]) -> TimeBreakdown {
    let mut breakdown = TimeBreakdown::default();
    let Some((origin, nodes)) = parts.split_first().filter(|(origin, _)| origin.is_origin) else {
        return breakdown;
    };
    if let Some(record) = origin.steps.first().and_then(|step| SlowRecord::parse(&step.what)) {
        for (stage, time) in record.times.iter() {
            *match stage {
                Stage::RouterQueue | Stage::Credit | Stage::Other => &mut breakdown.router,
                Stage::Network | Stage::Retries => &mut breakdown.network,
                Stage::PageRead | Stage::Wal | Stage::Quorum => &mut breakdown.disks,
                _ => &mut breakdown.node,
            } += time.as_nanos() as u64;
        }
        return breakdown;
    }
    let mut since_ns = 0;
    let mut awaited = 0u32;
    for step in &origin.steps {
        let took_ns = step.after_ns.saturating_sub(since_ns);
        if awaited > 0 {
            breakdown.network += took_ns;
        } else {
            breakdown.router += took_ns;
        }
        since_ns = step.after_ns;
        match step.what.as_str() {
            what if what.ends_with(" is asked") => awaited += 1,
            "it has answered" | "another node leads" => awaited = awaited.saturating_sub(1),
            what if what.starts_with("no answer that can be used") => awaited = awaited.saturating_sub(1),
            _ => {}
        }
    }
    for part in nodes {
        let after_ns = |begins: &str| {
            let step = part.steps.iter().find(|step| step.what.starts_with(begins));
            step.map(|step| step.after_ns)
        };
        let written = after_ns("it goes to the log").zip(after_ns("most members have it"));
        let disks = written.map_or(0, |(from_ns, until_ns)| until_ns.saturating_sub(from_ns));
        let here = part.steps.last().map_or(0, |step| step.after_ns).min(breakdown.network);
        breakdown.network -= here;
        breakdown.disks += disks.min(here);
        breakdown.node += here.saturating_sub(disks);
    }
    breakdown
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::TraceStep;

    fn part(place: &str, is_origin: bool, steps: &[(u64, &str)]) -> TracePart {
        let step = |&(after_ns, what): &(u64, &str)| TraceStep { after_ns, what: what.to_owned() };
        TracePart { place: place.to_owned(), is_origin, began_us: 7, steps: steps.iter().map(step).collect() }
    }

    #[test]
    fn all_the_time_of_a_request_is_accounted_for() {
        let router = part(
            "router web:8000",
            true,
            &[
                (10, "PutItem has arrived, 61 bytes"),
                (30, "node 1, shard 0 at db1:7101 is asked"),
                (130, "another node leads"),
                (140, "node 2, shard 0 at db2:7101 is asked"),
                (940, "it has answered"),
                (1000, "answered with status 200"),
            ],
        );
        let node = part(
            "node 2, shard 0",
            false,
            &[
                (0, "request received"),
                (50, "it goes to the log, at slot 7, and to the other members"),
                (400, "durable on node 2"),
                (600, "most members have it: it is chosen and applied"),
                (700, "response sent, 90 bytes"),
            ],
        );
        let whole = breakdown(&[router.clone(), node.clone()]);
        assert_eq!(whole, TimeBreakdown { router: 100, network: 200, node: 150, disks: 550 });
        assert_eq!(
            breakdown(&[router]),
            TimeBreakdown { router: 100, network: 900, ..TimeBreakdown::default() }
        );
        assert_eq!(
            breakdown(&[node]),
            TimeBreakdown::default(),
            "without its origin nobody knows how long it took"
        );
    }
}
