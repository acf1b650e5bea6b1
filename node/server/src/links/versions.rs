//! The version of log entries on which two cores settle when they join: the lower one of those in which their logs are
//! written.

use super::Links;
use super::limits::RENEW_PAUSE;
use evenkeel_host::Runtime;
use evenkeel_model::NodeId;
use evenkeel_quic::CloseCode;
use evenkeel_storage::{LOG_VERSION, LOG_VERSION_MIN};

impl Links {
    /// The log of this core is written in this version from now on. Others hear of it when they join again, so the links
    /// are made anew: one after the other, for what is lost with a link is repeated.
    pub fn write_log_in(&self, version: u16) {
        if self.log_version.replace(version) >= version || self.up_count() == 0 {
            return;
        }
        let links: Vec<_> = self.links.borrow().values().cloned().collect();
        let (this, runtime) = (self.this.clone(), self.core.runtime());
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

    /// The version of log entries for this core and one whose program reads `lowest` and whose log is in `written`, or
    /// what is to be done first.
    pub(super) fn common_version(&self, other: NodeId, lowest: u16, written: u16) -> Result<u16, String> {
        let (own, present) = (self.own.node, self.log_version.get());
        common_version(lowest, written, present).ok_or_else(|| {
            if common_version(lowest, written, LOG_VERSION).is_some() {
                return format!(
                    "node {other} requires log format {lowest} or newer, but node {own} still writes format \
                     {present}; run `evenkeel rollout --finish` before you upgrade further"
                );
            }
            let older = if written < LOG_VERSION { other } else { own };
            format!(
                "node {own} reads log entries of versions {LOG_VERSION_MIN} to {LOG_VERSION}, and node {other} of versions \
                 {lowest} to {written}; upgrade node {older}"
            )
        })
    }
}

/// The lower one of two versions in which logs are written, if the program of the other core reads `lowest` to
/// `written`.
pub(super) fn common_version(lowest: u16, written: u16, own: u16) -> Option<u16> {
    let common = written.min(own);
    (common >= lowest.max(LOG_VERSION_MIN)).then_some(common)
}
