//! Decides which timeline of the archive the shards write. A shard that has started writes none until it is told.
//!
//! ```text
//!            ┌─ some shard still writes, so the disks were not replaced ─┐
//! Compare ───┴─► Claim ──► Confirm ──────────────────────────────────────┴─► Write
//!                  ▲
//!                  └── a new timeline ◄── any shard finds another history, in any phase
//! ```
//!
//! - All partitions are compared before any is written, because a rollback may show in only one of them.
//! - The claim finds a copy of the disks that has not uploaded anything yet, and stops one that still runs.
//! - The second comparison finds what that one uploaded before it stopped.
//!
//! Until the cluster has adopted the formats, it makes no claims, and another history stops all archiving.

use super::BackupController;
use crate::catalogue::Tenure;
use crate::catalogue::view::Subset;
use crate::error::ControlError;
use crate::limits::{GROUPS_AT_ONCE, TIMELINE_COMPARISON_TIMEOUT};
use crate::members::CallError;
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::timelines::{LINEAGE_SETTING, Lineage};
use evenkeel_model::catalogue::{SecurityRow, TableStatus};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{ClusterId, PartitionId, ShardAddr};
use evenkeel_wire::message::{FollowTimeline, TimelineClaim, TimelineStanding, TimelineStep};
use std::collections::BTreeSet;
use std::time::Duration;

/// The first WAL version with which a cluster stores claims and later timelines.
const TIMELINES_FROM: u16 = 11;

/// What one survey passes on to the next.
#[derive(Default)]
pub(super) struct TimelineChoice {
    phase: Phase,
    /// When the first comparison began.
    compared_since_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// This node does not archive, or has not looked yet.
    #[default]
    Idle,
    Compare,
    Claim {
        nonce: u64,
    },
    Confirm,
    Write,
    Stopped,
}

impl TimelineChoice {
    pub fn is_in_progress(&self) -> bool {
        matches!(self.phase, Phase::Compare | Phase::Claim { .. } | Phase::Confirm)
    }
}

#[derive(Default)]
struct Responses {
    standings: Vec<TimelineStanding>,
    /// Whether a shard cannot compare its partitions: it has no archive, or runs an earlier release.
    has_refusal: bool,
}

impl BackupController<'_> {
    /// See [`crate::Control::lineage`].
    pub(crate) async fn lineage(self) -> Result<Lineage, ControlError> {
        let setting = self.catalogue.security(LINEAGE_SETTING).await?;
        Lineage::of(self.control.cluster, setting.as_ref()).map_err(|error| {
            ControlError::Invalid(format!("the setting {LINEAGE_SETTING} is malformed: {error}"))
        })
    }

    /// Proceeds as far as it can without waiting. Returns whether the shards write the same timeline as before.
    pub(super) async fn choose_timeline(
        self,
        tenure: Tenure,
        choice: &mut TimelineChoice,
    ) -> Result<bool, ControlError> {
        let was_writing = choice.phase == Phase::Write;
        let mut has_changed = false;
        while let Some(next) = self.take_step(tenure, choice).await? {
            has_changed = true;
            choice.phase = next;
        }
        Ok(was_writing && !has_changed)
    }

    /// Returns the next phase, if this one is over.
    async fn take_step(
        self,
        tenure: Tenure,
        choice: &mut TimelineChoice,
    ) -> Result<Option<Phase>, ControlError> {
        let mut lineage = self.lineage().await?;
        let has_timelines = self.control.shard.log_version() >= TIMELINES_FROM;
        if lineage.divergence.is_some() && has_timelines {
            return self.branch(tenure, lineage).await.map(Some);
        }
        let step = match (&lineage.divergence, choice.phase) {
            (Some(evidence), Phase::Stopped) => TimelineStep::Stop(stop_reason(evidence)),
            (Some(_), _) => return Ok(Some(Phase::Stopped)),
            (None, Phase::Idle | Phase::Stopped) => return Ok(Some(Phase::Compare)),
            (None, Phase::Compare | Phase::Confirm) => TimelineStep::Compare,
            (None, Phase::Claim { nonce }) => TimelineStep::Claim(nonce),
            (None, Phase::Write) => TimelineStep::Write,
        };
        self.catalogue.check(tenure)?;
        let claim = TimelineClaim { timeline: lineage.current, number: lineage.claim };
        let responses = self.order(&FollowTimeline { claim, step }).await;
        let standings = &responses.standings;
        let divergence = standings.iter().find_map(|standing| standing.divergence.clone());
        if let Some(evidence) = divergence.filter(|_| lineage.divergence.is_none()) {
            tracing::error!(timeline = %lineage.current.id, "the archive holds another history: {evidence}");
            // It must be durable: once the logs have grown past the archive, the evidence looks like a hole.
            lineage.divergence = Some(evidence);
            self.put_lineage(tenure, &lineage).await?;
            return Ok(Some(Phase::Stopped));
        }
        let is_done = !standings.is_empty() && standings.iter().all(|standing| !standing.is_pending);
        let phase = choice.phase;
        Ok(match phase {
            Phase::Compare if standings.iter().any(|standing| standing.is_writing) => Some(Phase::Write),
            Phase::Compare | Phase::Confirm
                if !is_done || !self.are_all_compared(&responses, choice).await? =>
            {
                None
            }
            Phase::Compare if has_timelines => Some(self.claim(tenure, lineage).await?),
            Phase::Compare | Phase::Confirm => Some(Phase::Write),
            Phase::Claim { .. } => is_done.then_some(Phase::Confirm),
            Phase::Idle | Phase::Write | Phase::Stopped => None,
        })
    }

    async fn order(self, order: &FollowTimeline) -> Responses {
        let own = self.control.own;
        let mut places = vec![own];
        if !matches!(order.step, TimelineStep::Claim(_)) {
            let is_reachable = |at: &ShardAddr| at.node == own.node || !self.control.is_offline(at.node);
            places.extend(self.running_shards().into_iter().filter(|at| *at != own).filter(is_reachable));
        }
        let calls = places.into_iter().map(|at| self.control.members.follow_timeline(at, order));
        let mut responses = Responses::default();
        for response in at_most(GROUPS_AT_ONCE, calls).await {
            match response {
                Ok(standing) => responses.standings.push(standing),
                Err(CallError::Refused { .. }) => responses.has_refusal = true,
                // Its partitions remain to be compared.
                Err(_) => {}
            }
        }
        responses
    }

    /// Whether every partition is compared, or the others have had their time. A partition without a quorum must not
    /// keep all tables from being archived, and is compared before its next upload.
    async fn are_all_compared(
        self,
        responses: &Responses,
        choice: &mut TimelineChoice,
    ) -> Result<bool, ControlError> {
        let now_ns = self.runtime.now_ns();
        let waited = Duration::from_nanos(now_ns - *choice.compared_since_ns.get_or_insert(now_ns));
        if responses.has_refusal || waited >= TIMELINE_COMPARISON_TIMEOUT {
            return Ok(true);
        }
        let compared: BTreeSet<PartitionId> = responses
            .standings
            .iter()
            .flat_map(|standing| standing.compared.iter().copied())
            .collect_by_insert();
        let view = self.catalogue.view().await?;
        let is_active = |table| view.status(table) == Some(TableStatus::Active);
        for row in view.rows(Subset::All) {
            if is_active(row.table) && !compared.contains(&row.id) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn branch(self, tenure: Tenure, mut lineage: Lineage) -> Result<Phase, ControlError> {
        let id = ClusterId(u128::from(self.unique()) << 64 | u128::from(self.unique()));
        let left = lineage.current.id;
        lineage.branch(id, self.control.now_ms());
        let phase = self.claim(tenure, lineage).await?;
        tracing::warn!(timeline = %id, %left, "the archive continues on a new timeline");
        Ok(phase)
    }

    /// Takes the next number. It is durable before the store has it, so this history never finds a claim beyond its own.
    async fn claim(self, tenure: Tenure, mut lineage: Lineage) -> Result<Phase, ControlError> {
        lineage.claim += 1;
        self.put_lineage(tenure, &lineage).await?;
        Ok(Phase::Claim { nonce: self.unique() })
    }

    /// A number that even a copy with the same random state does not draw, unless it does so in the same nanosecond.
    fn unique(self) -> u64 {
        self.runtime.random() ^ self.runtime.wall_ns()
    }

    async fn put_lineage(self, tenure: Tenure, lineage: &Lineage) -> Result<(), ControlError> {
        let previous = self.catalogue.security(LINEAGE_SETTING).await?.map_or(0, |row| row.revision);
        let revision = self.control.now_ms().max(previous + 1);
        let row = SecurityRow { name: LINEAGE_SETTING.to_owned(), revision, value: lineage.encode() };
        self.catalogue.put_security(tenure, &row).await
    }
}

fn stop_reason(evidence: &str) -> String {
    format!(
        "nothing is archived, because the archive holds another history of this cluster: {evidence}. Run `evenkeel \
         rollout --finish`, after which the cluster begins a new timeline"
    )
}
