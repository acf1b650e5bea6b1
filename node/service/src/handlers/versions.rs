//! Protocol and WAL format versions, for rolling upgrades.

use crate::context::ShardContext;
use crate::response::{Rejection, Response, reply};
use evenkeel_host::{Disk, Runtime};
use evenkeel_storage::{AdoptError, LOG_VERSION, Refused};
use evenkeel_wire::message::{AdoptFormats, AskVersions, Done, Versions};
use evenkeel_wire::{Cause, Frame, decode};
use std::time::Duration;

/// Polling interval until the WAL has a file for its next segment.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

// Nodes report the WAL version that they write. Clients infer the one that they can read from the request version.
const _: () =
    assert!(LOG_VERSION == 11, "raise `REQUESTS.highest` with each WAL version, then update this check");

pub(super) fn versions<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    decode::<AskVersions>(frame)?;
    let mut versions = Versions::own(context.shard.log_version());
    if let Some(build) = &context.node.build {
        versions.program.extend(["+", build]);
    }
    Ok(reply(&frame.header, &versions))
}

/// Switches the WAL to the latest format, then notifies the other cores.
pub(super) async fn adopt_formats<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    decode::<AdoptFormats>(frame)?;
    let adopting = async {
        loop {
            match context.shard.adopt_log_version().await {
                Err(AdoptError::Refused(refused)) if refused.is_busy() => {
                    context.runtime.sleep(POLL_INTERVAL).await;
                }
                settled => return settled,
            }
        }
    };
    let timeout = Duration::from_micros(frame.header.timeout_us) / 2;
    let adopted = context.runtime.within(timeout, adopting).await;
    adopted.unwrap_or(Err(AdoptError::Refused(Refused::SegmentNotReady))).map_err(|error| {
        let cause = match error {
            AdoptError::Refused(_) => Cause::WalSegmentNotReady,
            AdoptError::Log(_) => Cause::WalFailed,
        };
        Rejection::new(cause, format!("cannot switch to the latest log format yet: {error}"))
    })?;
    context.transport.announce_log_version(context.shard.log_version());
    Ok(reply(&frame.header, &Done {}))
}
