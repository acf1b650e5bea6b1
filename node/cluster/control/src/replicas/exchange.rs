//! Checks a peer's row and merges it into the local one. No I/O.

use super::membership::{Exit, adopt, expel, is_invited};
use super::progress::record_peer;
use evenkeel_model::catalogue::global::{Fault, FaultKind, GlobalTableRow, Link};
use evenkeel_wire::phrase;

/// A peer's row, if it has one.
pub(super) type Response = Result<Option<GlobalTableRow>, Fault>;

/// One call to a peer.
pub(super) struct Exchange<'a> {
    /// The local row before the call. The response is at least as new as what it says about the peer.
    pub before: &'a GlobalTableRow,
    pub peer: u64,
    pub response: Response,
}

impl Exchange<'_> {
    /// Updates the row from the response. `checks_counters` is false only in a mutant.
    pub fn absorb(&self, row: &mut GlobalTableRow, now_ms: u64, checks_counters: bool) -> Option<Exit> {
        let link = row.link(self.peer).filter(|_| !row.expelled.contains(&self.peer))?;
        if let Some(reason) = self.exclusion(row, link, checks_counters) {
            return Some(if row.is_backfilled { Exit::Fence(reason) } else { Exit::Delete });
        }
        let checked = self.check(row, &link.region, checks_counters);
        if let Ok(Some(theirs)) = checked {
            if theirs.descriptor.revision > row.descriptor.revision {
                adopt(row, theirs.descriptor.clone(), now_ms);
            }
            expel(row, &theirs.expelled);
            record_peer(row, theirs, now_ms);
        }
        row.links.iter_mut().find(|link| link.peer == self.peer)?.fault = checked.err();
        None
    }

    /// The peer region's row, if it belongs to the same global table.
    fn related(&self) -> Option<&GlobalTableRow> {
        self.response
            .as_ref()
            .ok()?
            .as_ref()
            .filter(|theirs| theirs.descriptor.id == self.before.descriptor.id)
    }

    /// Why the response shows that the local replica is no member any more.
    fn exclusion(&self, row: &GlobalTableRow, link: &Link, checks_counters: bool) -> Option<String> {
        let region = &link.region;
        let removed = || Some(format!("region {region} reports that this replica was removed"));
        if self
            .response
            .as_ref()
            .is_err_and(|fault| fault.kind == FaultKind::Denied && phrase::is_region_removed(&fault.message))
        {
            return removed();
        }
        let theirs = self.related()?;
        let is_dropped = row.own < theirs.descriptor.next_id && theirs.descriptor.member(row.own).is_none();
        if is_dropped || theirs.expelled.contains(&row.own) {
            return removed();
        }
        let remembered = theirs.link(row.own).filter(|_| theirs.own == self.peer)?.peer_counter;
        (checks_counters && remembered > link.counter)
            .then(|| format!("this cluster was rolled back: region {region} has seen a later state of it"))
    }

    /// The peer's row if it can be trusted; `None` if the peer is still to be created.
    fn check(
        &self,
        row: &GlobalTableRow,
        region: &str,
        checks_counters: bool,
    ) -> Result<Option<&GlobalTableRow>, Fault> {
        self.response.as_ref().map_err(Fault::clone)?;
        let fault = |kind, what: &str| {
            let command = format!("evenkeel region remove {region} --table {}", row.name());
            let message = format!("region {region} {what}; remove the replica with `{command}`");
            Err(Fault { kind, message })
        };
        let Some(theirs) = self.related().filter(|theirs| theirs.own == self.peer) else {
            return if is_invited(self.before, self.peer) {
                Ok(None)
            } else {
                fault(FaultKind::Absent, "no longer has its replica")
            };
        };
        let remembered = self.before.link(self.peer).map_or(0, |link| link.peer_counter);
        if checks_counters && theirs.link(row.own).map_or(0, |link| link.counter) < remembered {
            return fault(FaultKind::RolledBack, "was rolled back and has lost writes");
        }
        let is_ahead =
            theirs.descriptor.descends_from(&row.descriptor) && theirs.descriptor.member(row.own).is_some();
        if !is_ahead && !row.descriptor.descends_from(&theirs.descriptor) {
            return fault(FaultKind::Forked, "has a different history of the global table");
        }
        Ok(Some(theirs))
    }
}
