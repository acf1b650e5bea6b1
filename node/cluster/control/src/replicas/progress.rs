//! Watermarks, and what follows from them: the horizon, resync rounds, and when a replica starts and ends. No I/O.
//!
//! `None` is the least `Option`, so a minimum of watermarks is unknown if any of them is.

use super::membership::{Exit, is_lost};
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::global::{GlobalTableRow, Link, MemberState, Verification};
use evenkeel_model::global::{Peer, ReplicaId, ReplicationConfig};
use evenkeel_wire::message::{CatchUp, PeerReport};

/// A new replica moves its clock forward by at most this much. Transactions carry that time to other tables, which cannot
/// be restored to the period that it skips.
const CLOCK_STEP_MS_MAX: u64 = 150_000;
/// The watermark of an idle partition can be this old without any write being behind it.
const IDLE_LAG_MS_MAX: u64 = 1000;

/// The configuration for the table's partitions.
pub(super) fn config(row: &GlobalTableRow) -> ReplicationConfig {
    let peer =
        |link: &Link| Peer { replica: ReplicaId(link.peer), region: link.region.clone(), round: link.round };
    ReplicationConfig {
        version: row.version,
        global_table: row.descriptor.id,
        replica: ReplicaId(row.own),
        epoch: row.descriptor.epoch,
        peers: row.links.iter().map(peer).collect(),
        is_serving: row.is_backfilled && !row.is_fenced() && row.local().state != MemberState::Deleting,
        closed: if row.is_backfilled { row.serves_after } else { Timestamp(0) },
        horizon: row.horizon,
    }
}

/// Raises the row's version if its partitions must acknowledge the change.
pub(super) fn count_change(old: &GlobalTableRow, row: &mut GlobalTableRow, now_ms: u64) {
    let is_changed = ReplicationConfig { horizon: old.horizon, ..config(row) } != config(old);
    // The acknowledgements tell a leaving replica the time of its last write.
    if is_changed || row.local().state.is_leaving() != old.local().state.is_leaving() {
        // Time-based, so that a catalogue that lost its last writes never reuses a version.
        row.version = now_ms.max(old.version + 1);
    }
}

/// Whether a change lets this or another replica take its next step.
pub(super) fn has_news(old: &GlobalTableRow, new: &GlobalTableRow) -> bool {
    let milestones = |row: &GlobalTableRow| {
        let links = row.links.iter().map(|link| (link.outbound.is_some(), link.fault.is_some()));
        ([row.descriptor.revision, row.version, row.delivered, row.applied], links.collect::<Vec<_>>())
    };
    milestones(old) != milestones(new) || old.expelled != new.expelled
}

/// Records the progress in a peer's row.
pub(super) fn record_peer(row: &mut GlobalTableRow, theirs: &GlobalTableRow, now_ms: u64) {
    if !row.is_backfilled {
        row.serves_after = row.serves_after.max(theirs.horizon);
    }
    let Some(link) = row.links.iter_mut().find(|link| link.peer == theirs.own) else { return };
    (link.contact_ms, link.peer_clock_ms) = (now_ms, theirs.clock_ms);
    // It rises only after a comparison, so a cluster that was rolled back cannot catch up unnoticed.
    link.counter += 1;
    link.peer_revision = link.peer_revision.max(theirs.descriptor.revision);
    link.peer_applied = link.peer_applied.max(theirs.applied);
    link.peer_expelled.clone_from(&theirs.expelled);
    let Some(reverse) = theirs.link(row.own) else { return };
    link.peer_counter = link.peer_counter.max(reverse.counter);
    if theirs.descriptor.epoch == row.descriptor.epoch {
        link.inbound = link.inbound.max(reverse.outbound);
        link.received = link.received.max(link.inbound);
        link.peer_watermark = link.peer_watermark.max(least(theirs, |link| link.outbound));
    }
    link.is_resyncing_inbound = Some(link.inbound.is_none() || reverse.outbound.is_none());
    link.inbound_lag_ms = Some(reverse.lag_ms.max(lag_ms(link.received, theirs.measured_ms)));
}

/// The age of a watermark, by the clock of the region that wrote it.
fn lag_ms(watermark: Option<Timestamp>, now_ms: u64) -> u64 {
    let age_ms = watermark.map(|time| now_ms.saturating_sub(time.0 / 1_000_000));
    age_ms.filter(|&age_ms| age_ms > IDLE_LAG_MS_MAX).unwrap_or(0)
}

/// A peer that does not respond may have taken writes ever since its last watermark.
pub(super) fn age_interrupted_links(row: &mut GlobalTableRow, now_ms: u64) {
    for link in row.links.iter_mut().filter(|link| link.fault.is_some()) {
        link.inbound_lag_ms =
            Some(lag_ms(link.received, now_ms.saturating_add_signed(link.clock_offset_ms())));
    }
}

/// Adds a table to the answer of whether applications should return to this region. Exchanges before `since_ms` are too
/// old to tell.
pub(super) fn add_catch_up(total: &mut CatchUp, row: &GlobalTableRow, lag_ms_max: u64, since_ms: u64) {
    total.is_behind |= row.is_fenced();
    let is_active = |id| row.descriptor.member(id).is_some_and(|member| member.state == MemberState::Active);
    for link in row.links.iter().filter(|link| is_active(row.own) && is_active(link.peer) && !is_lost(link)) {
        if link.fault.is_none() {
            total.is_behind |= link.contact_ms < since_ms
                || link.awaits_dropped_writes()
                || link.inbound_lag_ms > Some(lag_ms_max);
        } else if !total.interrupted.contains(&link.region) {
            total.interrupted.push(link.region.clone());
        }
    }
}

/// The least watermark of all links, if each has one.
pub(super) fn least(row: &GlobalTableRow, watermark: fn(&Link) -> Option<Timestamp>) -> Option<Timestamp> {
    row.links.iter().map(watermark).min().flatten()
}

/// The least watermark of all ordered pairs of replicas in this epoch.
pub(super) fn horizon(row: &GlobalTableRow) -> Option<Timestamp> {
    least(row, |link| link.outbound.min(link.peer_watermark))
}

/// Lets a new replica serve once it has a watermark from every other. It has then seen each one's last horizon from before
/// this epoch, and only has to write above those. No single fast clock can raise them.
pub(super) fn finish_backfill(row: &mut GlobalTableRow, now_ms: u64) {
    let is_waiting = !row.is_backfilled && row.local().state == MemberState::Joining;
    let is_clock_near = row.serves_after.0 / 1_000_000 <= now_ms + CLOCK_STEP_MS_MAX;
    row.is_backfilled |= is_waiting && is_clock_near && least(row, |link| link.inbound).is_some();
}

/// How the local replica ends, if it is time. The last replica is never deleted as a side effect.
pub(super) fn exit(row: &GlobalTableRow) -> Option<Exit> {
    let state = row.local().state;
    let mut peers = row.links.iter().filter(|link| !is_lost(link)).peekable();
    let is_drained = |link: &Link| {
        let watermark =
            if state == MemberState::Deleting { link.outbound } else { link.outbound.min(link.inbound) };
        row.drain_to.is_some() && watermark >= row.drain_to && link.peer_revision >= row.descriptor.revision
    };
    let orphaned =
        |when: &str| Exit::Detach(Some(format!("all other replicas were lost while this one was {when}")));
    match state {
        MemberState::Active => None,
        MemberState::Joining => (!row.is_global()).then(|| orphaned("being created, so it may lack items")),
        MemberState::Deleting if !row.is_backfilled => Some(Exit::Delete),
        MemberState::Deleting if peers.peek().is_none() => Some(orphaned("being deleted")),
        MemberState::Deleting => peers.all(is_drained).then_some(Exit::Delete),
        MemberState::Disassociating => peers.all(is_drained).then_some(Exit::Detach(None)),
    }
}

/// The sum of the partitions' reports about one peer, for one epoch and round.
#[derive(Default)]
pub(super) struct LinkTotals {
    watermark: Option<Timestamp>,
    /// How many partitions have reported, and how many of them have completed a comparison.
    reported: usize,
    verified: usize,
    lag_ms: u64,
    backlog_bytes: u64,
    conflicts: u64,
    is_overflowing: bool,
    error: Option<String>,
    verification: Verification,
}

impl LinkTotals {
    pub fn add(&mut self, report: &PeerReport) {
        self.watermark =
            if self.reported == 0 { report.watermark } else { self.watermark.min(report.watermark) };
        self.reported += 1;
        self.lag_ms = self.lag_ms.max(report.lag_ms);
        self.backlog_bytes = self.backlog_bytes.saturating_add(report.backlog_bytes);
        self.conflicts += report.conflicts;
        self.is_overflowing |= report.is_overflowing;
        self.error = self.error.take().or_else(|| report.error.clone());
        let (Some(part), total) = (&report.verification, &mut self.verification) else { return };
        total.items += part.items;
        total.differences += part.differences;
        if part.finished_ms > 0 {
            total.finished_ms =
                if self.verified == 0 { part.finished_ms } else { total.finished_ms.min(part.finished_ms) };
            self.verified += 1;
        }
    }

    /// Updates a link of a table with this many partitions.
    pub fn record(self, link: &mut Link, partition_count: usize, now_ms: u64) {
        if self.reported == 0 {
            return;
        }
        if self.reported == partition_count {
            link.outbound = link.outbound.max(self.watermark);
        }
        link.sent = link.sent.max(link.outbound);
        if self.is_overflowing {
            (link.round, link.outbound) = (link.round + 1, None);
        }
        link.lag_ms = self.lag_ms.max(lag_ms(link.sent, now_ms));
        (link.backlog_bytes, link.error) = (self.backlog_bytes, self.error);
        link.conflicts = link.conflicts.max(self.conflicts);
        // One partition can show a difference, but it takes all to show that there is none.
        if self.verified == partition_count {
            link.verification = Some(self.verification);
        } else if self.verification.differences > 0 {
            link.verification = Some(Verification { finished_ms: now_ms, ..self.verification });
        }
    }
}
