//! Calls to other regions, and the path of a change through the ordering replica.
//!
//! The region that takes a request validates it and computes the next descriptor. The ordering replica stores that by
//! compare-and-swap, so a repeated proposal has no second effect.

use super::exchange::{Exchange, Response};
use super::membership::{self, HISTORY_MARGIN};
use super::{ReplicaController, capacity, template};
use crate::error::ControlError;
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::catalogue::global::{
    Descriptor, Fault, FaultKind, GlobalTableRow, HISTORY_MAX, Member, MemberState,
};
use evenkeel_model::catalogue::pairing::PLAINTEXT_REGION_PREFIX;
use evenkeel_wire::message::{RegionError, ReplicaReply, ReplicaRequest};
use evenkeel_wire::{Cause, phrase};
use std::time::Duration;

/// How many revisions a member may fall behind. The rest of the history is left for removals.
const REVISIONS_BEHIND_MAX: u64 = HISTORY_MAX as u64 - 4 * HISTORY_MARGIN;
/// A call gets this long even near the deadline. A shorter timeout would blame a healthy region.
const CALL_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The pause between a request's attempts or polls.
const POLL_PAUSE: Duration = Duration::from_millis(25);

/// When a request must respond, in nanoseconds of the monotonic clock.
#[derive(Clone, Copy)]
pub(super) struct Deadline(u64);

impl ReplicaController<'_> {
    pub(super) fn deadline(self, max_wait: Duration) -> Deadline {
        Deadline(self.runtime.now_ns() + max_wait.as_nanos() as u64)
    }

    pub(super) fn left(self, deadline: Deadline) -> Duration {
        Duration::from_nanos(deadline.0.saturating_sub(self.runtime.now_ns()))
    }

    fn call_timeout(self, deadline: Deadline) -> Duration {
        Duration::from_millis(self.left(deadline).as_millis() as u64).max(CALL_TIMEOUT_MIN)
    }

    /// Sleeps briefly. Returns false instead if the request must respond.
    pub(super) async fn pause(self, deadline: Deadline) -> bool {
        let has_time = self.left(deadline) > POLL_PAUSE && !self.control.is_closing();
        if has_time {
            self.runtime.sleep(POLL_PAUSE).await;
        }
        has_time
    }

    /// Calls another region and returns its row.
    pub(super) async fn call(
        self,
        region: &str,
        table: &str,
        request: ReplicaRequest,
        timeout: Duration,
    ) -> Response {
        let unreachable = |message| Fault { kind: FaultKind::Unreachable, message };
        let regions = self.regions().map_err(|error| unreachable(error.to_string()))?;
        let rejected =
            if matches!(request, ReplicaRequest::Invite) { FaultKind::Absent } else { FaultKind::Denied };
        match regions.call(region, table, request, timeout).await {
            Ok(ReplicaReply::Row(None)) => Ok(None),
            Ok(ReplicaReply::Row(Some(item))) => GlobalTableRow::decode(&item)
                .filter(|row| {
                    row.local().region == region && template::validate(&row.descriptor, table).is_ok()
                })
                .map(Some)
                .ok_or_else(|| {
                    unreachable(format!("region {region} sent an invalid description of table {table}"))
                }),
            Ok(ReplicaReply::Rejected(message)) => Err(Fault { kind: rejected, message }),
            Err(RegionError::Denied(message)) => Err(Fault { kind: FaultKind::Denied, message }),
            Err(error) => Err(unreachable(error.to_string())),
        }
    }

    pub(super) async fn exchange(
        self,
        before: &GlobalTableRow,
        peer: u64,
        request: ReplicaRequest,
        timeout: Duration,
    ) -> Exchange<'_> {
        let region = &before.link(peer).expect("every peer has a link").region;
        Exchange { before, peer, response: self.call(region, before.name(), request, timeout).await }
    }

    /// Reads the rows of these peers, and returns the updated local one.
    pub(super) async fn refresh(
        self,
        row: &GlobalTableRow,
        includes: impl Fn(u64) -> bool,
        deadline: Deadline,
    ) -> Result<GlobalTableRow, ControlError> {
        let peers = row.peers().map(|peer| peer.id).filter(|id| includes(*id) && !row.expelled.contains(id));
        let exchanges = all(
            peers.map(|peer| self.exchange(row, peer, ReplicaRequest::Read, self.call_timeout(deadline)))
        )
        .await;
        self.advance(row, &exchanges, |_| ()).await
    }

    /// Asks the included members, which may be local, whether they can play their part in a descriptor.
    pub(super) async fn check_members(
        self,
        next: &Descriptor,
        includes: impl Fn(&Member) -> bool,
        deadline: Deadline,
    ) -> Result<(), ControlError> {
        // In a cluster without encryption, SSESpecification was accepted without effect and binds no other region.
        let next = Descriptor { has_sse: next.has_sse && self.is_encrypted().await?, ..next.clone() };
        let local = self.regions()?.local_region();
        let table = &next.template.name;
        let check = async |member: &Member| {
            if local.as_ref() == Some(&member.region) {
                // An earlier request of another region is not the cause of what follows.
                self.replicas.authorized.borrow_mut().remove(table);
                return self.check_descriptor(&next).await;
            }
            let has_sse = next.has_sse || self.must_encrypt(member).await?;
            let check = self.encode_check(&Descriptor { has_sse, ..next.clone() }, false);
            self.check_region(&member.region, table, check, deadline).await
        };
        all(next.members.iter().filter(|member| includes(member)).map(check)).await.into_iter().collect()
    }

    /// Whether a member is a new copy of data that this region encrypts, and the operator has not accepted plaintext there.
    async fn must_encrypt(self, member: &Member) -> Result<bool, ControlError> {
        if member.state != MemberState::Joining {
            return Ok(false);
        }
        let nodes = self.control.registry().node_encryption().await?;
        Ok(nodes.iter().any(|(_, is_encrypted)| *is_encrypted)
            && self
                .catalogue
                .security(&format!("{PLAINTEXT_REGION_PREFIX}{}", member.region))
                .await?
                .is_none())
    }

    pub(super) async fn check_region(
        self,
        region: &str,
        table: &str,
        check: Vec<u8>,
        deadline: Deadline,
    ) -> Result<(), ControlError> {
        let response =
            self.call(region, table, ReplicaRequest::Check(check), self.call_timeout(deadline)).await;
        response.map(drop).map_err(|fault| unavailable(table, region, &fault))
    }

    /// Applies `edit` to the latest descriptor of a global table, and has the result ordered. Returns the new row.
    pub(super) async fn change_descriptor(
        self,
        name: &str,
        deadline: Deadline,
        edit: impl AsyncFn(&GlobalTableRow, &mut Descriptor) -> Result<(), ControlError>,
    ) -> Result<GlobalTableRow, ControlError> {
        loop {
            let known = self.row(name).await?;
            let row = self.refresh(&known, |peer| peer == membership::orderer(&known).id, deadline).await?;
            if !row.is_global() {
                // The client's retry takes the path of ordinary tables.
                return Err(ControlError::InProgress(format!(
                    "table {name} has just lost its last other replica"
                )));
            }
            let mut next = capacity::effective(&row);
            check_orderer(&row)?;
            edit(&row, &mut next).await?;
            // If the edit undoes a raise, the local table must still follow.
            next.settings_version += u64::from(row.raised.is_some());
            if next == row.descriptor {
                return Ok(row);
            }
            template::count_change(&row.descriptor, &mut next);
            if let Some(ordered) = self.propose(&row, next, self.call_timeout(deadline)).await? {
                return self.forget_raised(&row, ordered).await;
            }
            if !self.pause(deadline).await {
                return Err(ControlError::Busy(format!(
                    "global table {name} is being changed; retry shortly"
                )));
            }
        }
    }

    /// Submits an edited copy of a row's descriptor. Returns the new row, or `None` if another change came first.
    pub(super) async fn propose(
        self,
        row: &GlobalTableRow,
        next: Descriptor,
        timeout: Duration,
    ) -> Result<Option<GlobalTableRow>, ControlError> {
        let next = membership::seal(row, next);
        let orderer = membership::orderer(row);
        template::validate(&next, row.name())?;
        let updated = if orderer.id == row.own {
            self.update(row, |row| membership::accept(row, next.clone(), self.control.now_ms())).await?
        } else {
            let exchange =
                self.exchange(row, orderer.id, ReplicaRequest::Propose(next.encode()), timeout).await;
            if let Err(fault) = &exchange.response {
                tracing::info!(table = row.name(), "a change is unconfirmed: {}", fault.message);
                return Err(ControlError::Busy(format!(
                    "region {} did not confirm the change to global table {}, which may still take effect; see \
                     `evenkeel region status`",
                    orderer.region,
                    row.name()
                )));
            }
            self.advance(row, &[exchange], |_| ()).await?
        };
        Ok(updated.descriptor.descends_from(&next).then_some(updated))
    }

    /// Like [`change_descriptor`](Self::change_descriptor), but an edit that only raises capacity needs no other region.
    pub(super) async fn change_settings(
        self,
        name: &str,
        deadline: Deadline,
        edit: impl AsyncFn(&GlobalTableRow, &mut Descriptor) -> Result<(), ControlError>,
    ) -> Result<GlobalTableRow, ControlError> {
        let error = match self.change_descriptor(name, deadline, &edit).await {
            Ok(row) => return Ok(row),
            Err(error) => error,
        };
        let known = self.row(name).await?;
        if known.link(membership::orderer(&known).id).is_none_or(|link| link.fault.is_none()) {
            return Err(error);
        }
        let mut next = capacity::effective(&known);
        edit(&known, &mut next).await?;
        if capacity::raise(known.descriptor.clone(), &next, known.own) != next {
            return Err(error);
        }
        let next = Some(next);
        let store = |row: &mut GlobalTableRow| {
            if row.raised == known.raised {
                row.raised.clone_from(&next);
            }
        };
        Some(self.update(&known, store).await?).filter(|row| row.raised == next).ok_or(error)
    }

    /// Has the raised capacity ordered, now that the ordering replica is back.
    pub(super) async fn share_raised_capacity(
        self,
        name: &str,
        timeout: Duration,
    ) -> Result<(), ControlError> {
        let unchanged = async |_: &GlobalTableRow, _: &mut Descriptor| Ok(());
        self.change_descriptor(name, self.deadline(timeout), unchanged).await.map(drop)
    }

    /// Drops the raise in `before`, which the descriptor of `ordered` includes or supersedes.
    async fn forget_raised(
        self,
        before: &GlobalTableRow,
        ordered: GlobalTableRow,
    ) -> Result<GlobalTableRow, ControlError> {
        let Some(shared) = &before.raised else { return Ok(ordered) };
        self.update(&ordered, |row| drop(row.raised.take_if(|raised| *raised == *shared))).await
    }
}

/// Fails unless a change can be ordered now.
pub(super) fn check_orderer(row: &GlobalTableRow) -> Result<(), ControlError> {
    let name = row.name();
    for link in &row.links {
        let region = &link.region;
        if row.expelled.contains(&link.peer) {
            return Err(ControlError::Busy(format!(
                "the replica of table {name} in {region} is being removed; see `evenkeel region status`"
            )));
        }
        if let Some(fault) = link.fault.as_ref().filter(|_| link.peer == membership::orderer(row).id) {
            return Err(unavailable(name, region, fault));
        }
        if row.descriptor.revision.saturating_sub(link.peer_revision) >= REVISIONS_BEHIND_MAX {
            return Err(ControlError::Busy(format!(
                "region {region} has missed {REVISIONS_BEHIND_MAX} changes to global table {name}; wait for it, or \
                 remove it with `evenkeel region remove {region}`"
            )));
        }
    }
    Ok(())
}

/// The error of a request that needs a region with this fault.
pub(super) fn unavailable(table: &str, region: &str, fault: &Fault) -> ControlError {
    if fault.kind != FaultKind::Unreachable {
        // A region's `ReplicaReply` has only text.
        let message = fault.message.clone();
        return match phrase::cause_in_region(&message) {
            Cause::ReplicaDenied => ControlError::ReplicaDenied(message),
            Cause::UpgradeUnfinished => ControlError::UpgradeUnfinished(message),
            _ => ControlError::Invalid(message),
        };
    }
    // The cause may contain gateway addresses, which are not for users.
    tracing::info!(table, region, "a change was rejected: {}", fault.message);
    ControlError::Busy(format!(
        "this change to table {table} needs region {region}, which is unreachable or busy. Retry later, or see \
         `evenkeel region status`, and `evenkeel region remove` if the region is lost"
    ))
}

/// The error of a failed local pairing check.
pub(super) fn unpaired(error: RegionError) -> ControlError {
    match error {
        RegionError::Denied(message) => ControlError::Invalid(message),
        other => ControlError::InProgress(other.to_string()),
    }
}
