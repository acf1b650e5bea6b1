//! The timeline that an archiver writes, and the claim under which it does.
//!
//! A cluster claims its timeline anew whenever all of its nodes have stopped. A claim with a higher number than ours
//! therefore comes from a copy of our disks, or from a later start that this shard has missed. Either way it stops, and
//! the control plane tells the two apart.

use crate::context::ArchiveContext;
use crate::{mutants, names};
use bytes::Bytes;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::ClusterId;
use evenkeel_model::catalogue::timelines::Timeline;
use evenkeel_wire::message::TimelineClaim;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::sync::Mutex;

/// Uploads share a listing of the claims that began at most this long before them.
const LISTING_VALID_NS: u64 = 100_000_000;
const CLAIMED: &str = "it records a start that these disks do not know, so they were rolled back or copied";

pub(crate) struct ClaimState {
    pub current: Cell<TimelineClaim>,
    /// Whether the control plane has let it write. It then keeps its claim for good.
    pub is_granted: Cell<bool>,
    /// What it has found of another history under this claim.
    pub divergence: RefCell<Option<String>>,
    /// Why the control plane lets no shard write.
    pub stop_reason: RefCell<Option<String>>,
    /// The object of a claim, once the store has listed it. One with the same number and another nonce is not ours.
    listed: RefCell<Option<(TimelineClaim, String)>>,
    /// When the last successful listing began.
    listed_ns: Mutex<Option<u64>>,
}

impl ClaimState {
    pub fn new(cluster: ClusterId) -> ClaimState {
        ClaimState {
            current: Cell::new(TimelineClaim { timeline: Timeline::first(cluster), number: 0 }),
            is_granted: Cell::new(false),
            divergence: RefCell::default(),
            stop_reason: RefCell::default(),
            listed: RefCell::default(),
            listed_ns: Mutex::default(),
        }
    }
}

impl<D: Disk, R: Runtime> ArchiveContext<D, R> {
    /// The id that its objects' names begin with.
    pub(crate) fn timeline(&self) -> ClusterId {
        self.claim.current.get().timeline.id
    }

    /// Why nothing is uploaded, if that is a fault.
    pub(crate) fn failure(&self) -> Option<String> {
        let stopped = self.claim.stop_reason.borrow().clone();
        let diverged = || {
            Some(format!("the archive holds another history: {}", self.claim.divergence.borrow().as_ref()?))
        };
        stopped.or_else(diverged).or_else(|| Some(self.store_proxy.failing()?.1))
    }

    /// Ends all writes under a claim, because its timeline holds another history.
    pub(crate) fn diverge(&self, claim: TimelineClaim, evidence: String) {
        if claim != self.claim.current.get() {
            return;
        }
        self.claim.divergence.borrow_mut().get_or_insert(evidence);
        if self.claim.is_granted.get() {
            self.closing.close();
        }
    }

    /// Precedes each upload, and fails if the timeline has been claimed again.
    pub(crate) async fn check_claim(&self) -> Result<(), ObjectError> {
        if !self.claim.is_granted.get() {
            return Ok(());
        }
        let requested_ns = self.runtime.now_ns();
        let mut listed_ns = self.claim.listed_ns.lock().await;
        if listed_ns.is_none_or(|listed_ns| listed_ns + LISTING_VALID_NS < requested_ns) {
            let began_ns = self.runtime.now_ns();
            self.find_other_claims(self.claim.current.get()).await?;
            *listed_ns = Some(began_ns);
        }
        let is_diverged = self.claim.divergence.borrow().is_some();
        if is_diverged {
            Err(ObjectError::Transient("the timeline is being changed".to_owned()))
        } else {
            Ok(())
        }
    }

    /// Ends all writes if the store has a later claim, or a second one with this number. The latter appears when a store
    /// is mounted again over the empty directory in which a cluster was formed under its id.
    pub(crate) async fn find_other_claims(&self, claim: TimelineClaim) -> Result<(), ObjectError> {
        let numbered = names::claims_from(self.cluster, claim.timeline.id, claim.number);
        for name in self.claims_from(claim).await? {
            let mut listed = self.claim.listed.borrow_mut();
            listed.take_if(|(earlier, _)| *earlier != claim);
            let is_own =
                name.starts_with(&numbered) && listed.get_or_insert_with(|| (claim, name.clone())).1 == name;
            if !is_own {
                self.diverge(claim, CLAIMED.to_owned());
            }
        }
        Ok(())
    }

    /// Stores a claim, and then looks for others. Of two copies that do so at once, at least one finds the other's.
    pub(crate) async fn store_claim(&self, claim: TimelineClaim, nonce: u64) -> Result<(), ObjectError> {
        let own = names::claim(self.cluster, claim.timeline.id, claim.number, nonce);
        self.store_proxy.put(own.clone(), Bytes::new()).await?;
        if self.claims_from(claim).await?.iter().any(|name| *name != own) {
            self.diverge(claim, CLAIMED.to_owned());
        }
        Ok(())
    }

    /// The claims with this number or a higher one.
    async fn claims_from(&self, claim: TimelineClaim) -> Result<Vec<String>, ObjectError> {
        if self.runtime.mutant_enabled(mutants::CLAIMS_IGNORED) {
            return Ok(Vec::new());
        }
        let folder = names::claims(self.cluster, claim.timeline.id);
        let after = names::claims_from(self.cluster, claim.timeline.id, claim.number);
        let listed = self.store_proxy.list(folder, after).await?;
        Ok(listed.objects.into_iter().map(|object| object.name).collect())
    }

    /// Lists a later timeline in the cluster's folder. Every archiver does, because the store may have been replaced.
    pub(crate) async fn record_timeline(&self) {
        let timeline = self.claim.current.get().timeline;
        if timeline.is_first() {
            return;
        }
        while self.store_proxy.put(names::timeline(self.cluster, timeline), Bytes::new()).await.is_err() {
            self.runtime.sleep(Duration::from_nanos(self.pause_ns())).await;
        }
    }
}
