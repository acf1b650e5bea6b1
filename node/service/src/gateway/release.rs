//! Refuses a region whose release is too old, in both directions. Replication then pauses as during an outage.
//!
//! Gateways of release 0.4.0 report no version, so the handshake is a probe: every release rejects [`AskVersions`] from
//! another region, and only those up to 0.3.0 name no cause. The probe needs a table that both pairings allow.

use super::Gateway;
use super::call::Call;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ClusterId;
use evenkeel_model::catalogue::pairing::Pairings;
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::message::{AskVersions, RegionError};
use evenkeel_wire::{Refusal, encode, frame};
use std::cell::RefCell;
use std::rc::Rc;

/// A refused region is probed again after this time.
const PROBE_INTERVAL_NS: u64 = 1_000_000_000;

#[derive(Clone)]
enum Release {
    Supported,
    /// With the table of the probe, which pings lack.
    Old {
        probed_ns: u64,
        table: String,
    },
}

/// What probes have found.
#[derive(Default)]
pub(super) struct Releases(RefCell<SortedMap<ClusterId, Release>>);

impl Releases {
    pub(super) fn record_supported(&self, cluster: ClusterId) {
        self.0.borrow_mut().insert(cluster, Release::Supported);
    }

    pub(super) fn is_supported(&self, cluster: ClusterId) -> bool {
        matches!(self.0.borrow().get(&cluster), Some(Release::Supported))
    }

    pub(super) fn is_old(&self, cluster: ClusterId) -> bool {
        matches!(self.0.borrow().get(&cluster), Some(Release::Old { .. }))
    }
}

impl<D: Disk, R: Runtime> Gateway<D, R> {
    /// Probes a region, if that is due. An error means that the probe has failed.
    pub(super) async fn probe_release(
        self: &Rc<Self>,
        pairings: &Pairings,
        region: &str,
        table: Option<&str>,
    ) -> Result<(), RegionError> {
        let cluster = pairings.peers[region].cluster;
        let probed_ns = self.context.runtime.now_ns();
        let known = self.releases.0.borrow().get(&cluster).cloned();
        let table = match (known, table) {
            (Some(Release::Supported), _) | (None, None) => return Ok(()),
            (Some(Release::Old { probed_ns: last_ns, .. }), _) if probed_ns < last_ns + PROBE_INTERVAL_NS => {
                return Ok(());
            }
            (_, Some(table)) => table.to_owned(),
            (Some(Release::Old { table, .. }), None) => table,
        };
        let probe =
            Call { table: Some(table.clone()), request: encode(&AskVersions {}, 0, 0), ..Call::ping(region) };
        let response = self.send_unchecked(pairings, probe).await?;
        if frame::open_exact(response).is_ok_and(|response| Refusal::lacks_cause(&response)) {
            self.releases.0.borrow_mut().insert(cluster, Release::Old { probed_ns, table });
        } else {
            self.releases.record_supported(cluster);
        }
        Ok(())
    }
}

/// The error that both regions report.
pub(super) fn too_old(pairings: &Pairings, region: &str) -> RegionError {
    RegionError::Denied(format!(
        "region {region} runs release 0.3.0 or earlier, but release {} in region {} works only with 0.4.0 or later; \
         replication resumes once {region} is upgraded",
        env!("CARGO_PKG_VERSION"),
        pairings.name().unwrap_or_default()
    ))
}
