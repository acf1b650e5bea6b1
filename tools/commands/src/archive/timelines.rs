//! Which timeline of a cluster a command reads.

use super::{Archive, shown_moment};
use crate::error::{CommandError, failure};
use crate::output::eprint;
use evenkeel_archive::timelines::timelines_of;
use evenkeel_archive::{RebuildError, Watermarks};
use evenkeel_model::catalogue::timelines::Timeline;
use evenkeel_model::{ClusterId, Timestamp};
use std::fmt;

const NS_PER_MS: u64 = 1_000_000;

/// A timeline, and when it was written.
struct Period {
    timeline: Timeline,
    /// By its watermarks; `None` if those are damaged.
    until: Option<Timestamp>,
}

impl Period {
    fn began(&self) -> Timestamp {
        Timestamp(self.timeline.began_ms.saturating_mul(NS_PER_MS))
    }

    fn may_reach(&self, time: Timestamp) -> bool {
        self.until.is_none_or(|until| until >= time)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let began = if self.timeline.is_first() {
            "the cluster's start".to_owned()
        } else {
            shown_moment(self.began())
        };
        let until = self.until.filter(|until| *until > Timestamp(0));
        // Watermarks trail the uploads by a few seconds.
        let until = until.map_or_else(
            || "an unknown time".to_owned(),
            |until| format!("at least {}", shown_moment(until)),
        );
        write!(f, "{}, written from {began} to {until}", self.timeline.id)
    }
}

/// The last timeline that had begun by a time, unless another one was written beside it.
fn choose(periods: &[Period], at: Option<Timestamp>) -> Option<Timeline> {
    let index = periods.iter().rposition(|period| at.is_none_or(|at| period.began() <= at))?;
    let chosen = &periods[index];
    let contested = at.unwrap_or(chosen.began());
    let has_rival = periods[..index].iter().any(|earlier| earlier.may_reach(contested));
    (!has_rival).then_some(chosen.timeline)
}

impl Archive {
    /// Turns to the `wanted` timeline, or else to the one that has a time, by default the newest.
    ///
    /// # Errors
    /// There is no such timeline, or the choice is the operator's.
    pub async fn follow(
        mut self,
        wanted: Option<ClusterId>,
        at: Option<Timestamp>,
    ) -> Result<Archive, CommandError> {
        let timelines = timelines_of(&self.store, self.cluster).await?;
        if timelines.len() == 1 && wanted.is_none_or(|id| id == self.cluster) {
            return Ok(self);
        }
        let mut periods = Vec::new();
        for timeline in timelines {
            let until = match Watermarks::read(&self.store, timeline.id).await {
                Err(RebuildError::Corrupt { .. }) => None,
                read => Some(read?.map(|watermarks| watermarks.written_until()).unwrap_or_default()),
            };
            periods.push(Period { timeline, until });
        }
        let list: String = periods.iter().map(|period| format!("\n  {period}")).collect();
        let cluster = self.cluster;
        self.timeline = match wanted {
            Some(id) => {
                let found = periods.iter().map(|period| period.timeline).find(|timeline| timeline.id == id);
                found.ok_or_else(|| failure!("cluster {cluster} has no timeline {id}; it has these:{list}"))?
            }
            None => choose(&periods, at).ok_or_else(|| {
                failure!(
                    "copies of cluster {cluster} have written several timelines at the same time; choose one with \
                     --timeline:{list}"
                )
            })?,
        };
        eprint(format_args!("following timeline {}; cluster {cluster} has these:{list}", self.timeline.id));
        Ok(self)
    }

    /// Rejects a restore point from before the timeline: some partition has no snapshot in it yet.
    pub fn check_begun(&self, complete: Option<Timestamp>) -> Result<(), CommandError> {
        let Timeline { id, began_ms } = self.timeline;
        if self.timeline.is_first() || complete.is_some_and(|time| time.0 / NS_PER_MS >= began_ms) {
            return Ok(());
        }
        Err(failure!(
            "timeline {id} has no time yet that is complete for all tables; choose an earlier one with --timeline, or \
             give --salvage to restore what it has"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_selects_its_timeline_unless_two_were_written_then() {
        let chosen = |spans_ms: &[(u64, Option<u64>)], at_ms: Option<u64>| {
            let time = |ms: u64| Timestamp(ms * NS_PER_MS);
            let period = |(id, &(began_ms, until_ms)): (u128, &(u64, Option<u64>))| Period {
                timeline: Timeline { id: ClusterId(id), began_ms },
                until: until_ms.map(time),
            };
            let periods: Vec<Period> = (0..).zip(spans_ms).map(period).collect();
            choose(&periods, at_ms.map(time)).map(|timeline| timeline.id.0)
        };
        let times = [None, Some(10), Some(25), Some(45)];
        let rolled_back = [(0, Some(15)), (20, Some(50))];
        assert_eq!(times.map(|at| chosen(&rolled_back, at)), [Some(1), Some(0), Some(1), Some(1)]);
        let copied = [(0, Some(30)), (20, Some(50))];
        assert_eq!(times.map(|at| chosen(&copied, at)), [None, Some(0), None, Some(1)]);
        let damaged = [(0, None), (20, Some(50))];
        assert_eq!(times.map(|at| chosen(&damaged, at)), [None, Some(0), None, None]);
    }
}
