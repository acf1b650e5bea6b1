//! Log entry version negotiation: joining cores use the lower of their WAL format versions.

use super::Links;
use super::limits::RENEW_PAUSE;
use evenkeel_host::Runtime;
use evenkeel_model::{NodeId, ShardAddr};
use evenkeel_quic::CloseCode;
use evenkeel_storage::{LOG_VERSION, LOG_VERSION_MIN};

impl Links {
    /// Sets this core's WAL format version. Peers learn it on joining, so all links reconnect: one at a time, because a
    /// link's lost messages must be retransmitted.
    pub fn set_log_version(&self, version: u16) {
        if self.log_version.replace(version) >= version || self.up_count() == 0 {
            return;
        }
        let links: Vec<_> = self.links.borrow().values().cloned().collect();
        let this = self.this.clone();
        let runtime = self.core.runtime();
        runtime.spawn(async move {
            for link in links {
                if this.upgrade().is_none_or(|links| links.closed.get()) {
                    return;
                }
                let is_behind = link.log_version.get() < version;
                if let Some(up) = link.up.borrow().as_ref().filter(|_| is_behind) {
                    up.connection.close(CloseCode::Unwanted, "switched to a newer log format");
                }
                runtime.sleep(RENEW_PAUSE).await;
            }
        });
    }

    /// The log entry version to use with a peer that reads `lowest` and writes `written`, or the upgrade step required
    /// first. That is logged once, because the operator must take it.
    pub(super) fn negotiate(&self, peer: ShardAddr, lowest: u16, written: u16) -> Result<u16, String> {
        let version = self.common_version(peer.node, lowest, written);
        let was_incompatible = self.link(peer).is_incompatible.replace(version.is_err());
        if let Err(reason) = &version
            && !was_incompatible
        {
            tracing::warn!(%peer, "cannot replicate: {reason}");
        }
        version
    }

    fn common_version(&self, other: NodeId, lowest: u16, written: u16) -> Result<u16, String> {
        let own = self.own.node;
        let present = self.log_version.get();
        common_version(lowest, written, present).ok_or_else(|| {
            if written < LOG_VERSION_MIN {
                return format!(
                    "node {other} has WAL version {written}, but node {own} replicates only with version \
                     {LOG_VERSION_MIN} or newer; stop all nodes of earlier releases, then start them with {}, which \
                     migrates their data",
                    env!("CARGO_PKG_VERSION")
                );
            }
            if common_version(lowest, written, LOG_VERSION).is_some() {
                return format!(
                    "node {other} requires log format {lowest} or newer, but node {own} still writes format \
                     {present}; run `evenkeel rollout --finish` before you upgrade further"
                );
            }
            format!(
                "node {own} reads log entries of versions {LOG_VERSION_MIN} to {LOG_VERSION}, and node {other} of versions \
                 {lowest} to {written}; upgrade node {own}"
            )
        })
    }
}

/// The lower of the two WAL versions, given that the peer reads `lowest` to `written`.
pub(super) fn common_version(lowest: u16, written: u16, own: u16) -> Option<u16> {
    let common = written.min(own);
    (common >= lowest.max(LOG_VERSION_MIN)).then_some(common)
}
