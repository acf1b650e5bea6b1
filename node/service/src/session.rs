//! How connections begin, and how requests are carried out on them: the same on cores of nodes and in metadata servers.

use crate::service::{Unanswered, malformed};
use evenkeel_driver::GlommioRuntime;
use evenkeel_host::Runtime;
use evenkeel_model::ClusterId;
use evenkeel_wire::frame::{common_version, versions};
use evenkeel_wire::message::Hello;
use evenkeel_wire::{Frame, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, RefusalCode, decode};
use std::task::{Context, Waker};

/// Settles on a protocol version with whoever has opened a connection.
///
/// # Errors
/// Why the two cannot work together.
pub fn settle(own: ClusterId, frame: &Frame) -> Result<u16, Unanswered> {
    let hello = decode::<Hello>(frame).map_err(malformed)?;
    let mismatch = |message: String| Unanswered::new(RefusalCode::Mismatch, message);
    if let Some(asked) =
        hello.cluster.as_ref().map(|asked| u128::from(asked.0)).filter(|asked| *asked != own.0)
    {
        return Err(mismatch(format!("this server belongs to cluster {own}, not to {asked:032x}")));
    }
    let (lowest, highest) = (u16::from(hello.version_min), u16::from(hello.version_max));
    common_version(versions(), lowest..=highest).ok_or_else(|| mismatch(no_common_version(lowest, highest)))
}

/// Says that a program which speaks these versions is too old for this one, or too new.
fn no_common_version(lowest: u16, highest: u16) -> String {
    let older = if highest < PROTOCOL_VERSION_MIN { "the client" } else { "the server" };
    format!(
        "the server supports protocol versions {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION}, and the client \
         supports {lowest} to {highest}; upgrade {older}"
    )
}

/// Answers a request in this turn. If it has to wait, it goes on in a task of its own.
pub fn answer_at_once(runtime: GlommioRuntime, answering: impl Future<Output = ()> + 'static) {
    let mut answering = Box::pin(answering);
    if answering.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
        runtime.spawn(answering);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_shares_no_version_is_told_which_side_to_upgrade() {
        let (before, later) = (PROTOCOL_VERSION_MIN - 1, PROTOCOL_VERSION + 1);
        let ours = format!(
            "the server supports protocol versions {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION}, and "
        );
        let cases = [(before, "the client"), (later, "the server")];
        for (version, older) in cases {
            let theirs = format!("the client supports {version} to {version}; upgrade {older}");
            assert_eq!(no_common_version(version, version), format!("{ours}{theirs}"));
        }
    }
}
